//! The tool, run as an operator runs it.

mod change;
mod connect;
mod inspect;
mod status;
mod support;
