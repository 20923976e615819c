//! Layer 1: the replicated state of the management group, and read-only queries on it.
//!
//! The state changes only through `Model::apply`. It has no clock, network or randomness, so all replicas agree.
//! Field names, variant names and their order are part of the on-disk and wire formats.

pub mod backup;
pub mod backup_identity;
pub mod backup_schedule;
pub(crate) mod database;
pub mod declared_topology;
pub mod descriptor;
pub mod disconnect;
pub mod distribution;
pub mod durability;
pub mod encoding;
pub mod generation;
pub mod grid_options;
pub mod history;
mod ids;
mod instance;
pub mod keys;
pub mod layout;
pub mod level;
pub mod lifecycle;
pub mod managers;
pub mod moves;
pub mod options;
mod queries;
pub mod roles;
pub mod standby;
mod state;
pub mod topology;

pub(crate) use database::reports_damage;
pub use database::{DAMAGED, Database, DistributionMap, Element, PARTLY_UNREADABLE, ReplicaSet};
pub use ids::{
    DatabaseNumber, ElementNumber, ID_BITS, INSTANCES_MAX, InstanceNumber, Millis, NAME_BYTES_MAX, SLOTS, SetId, id_of,
};
pub use instance::{Instance, InstanceSpec, Location};
pub use options::Isolation;
pub use queries::databases::Outcome;
pub use state::{EVENTS_MAX, Event, Grid, Model, NextNumbers};
