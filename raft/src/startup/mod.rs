//! Assembles hosts and groups from the lower layers, and starts their tasks.

mod group;
mod host;
