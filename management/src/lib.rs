//! The management group's mind: what a grid consists of, what operators want of it, and how far it has come.
//!
//! Everything here is a pure function of the commands in the management group's Raft log; sockets, disks, clocks and Raft
//! itself are the server's. In reading order:
//!
//! - [`lifecycle`]: statuses of elements, and which changes are allowed
//! - [`model`]: the replicated state, and what always holds of it
//! - [`command`]: what can be asked, answered and refused
//! - `apply`, `report`: how a command changes the state
//! - [`disconnect`]: wishes to end sessions
//! - [`layout`]: where elements go
//! - [`orders`]: what each data instance is told
//! - [`repair`]: what the active management instance does by itself
//! - [`upgrade`]: how programs of neighbouring versions work in one grid
//! - [`managers`]: who is in the management group; [`era`]: how it begins anew when its majority is lost
//! - [`topology`]: instances that come and go, and elements that move
//! - [`distribution`]: more and fewer replica sets, and new ones for those that are lost
//! - [`backup`]: backups and restores
//! - [`databases`]: databases that SQL sessions create, rename and drop
//! - [`roles`]: the roles of SQL; [`keys`]: certificates that count no more
//! - [`relocation`]: instances under other names and addresses
//! - [`survey`], [`examine`]: what the instances say of management, and what to do about it
//! - [`status`]: what operators are told
//! - [`inquiry`]: what only the instances themselves can tell operators
//! - [`failovers`]: what they have seen of changes of leaders
//! - [`snapshot`]: the state as bytes
//! - [`service`]: the operators' gRPC service over a running group, behind a trait
//!
//! The way of a `dbOpen`: the service proposes [`Command::OpenDatabase`]; once it is committed, every management instance
//! applies it and the database's target is *open*. The active one sends [`orders::Orders`] to the data instances; each opens
//! its elements and sends an [`InstanceReport`]; [`Model::news`] makes commands of what is new; when they are applied,
//! `dbStatus` shows `opened`. Every arrow may be repeated or lost: targets, orders and reports are levels, not edges.

mod apply;
pub mod backup;
pub mod command;
pub mod databases;
pub mod disconnect;
pub mod distribution;
pub mod durability;
pub mod era;
pub mod examine;
pub mod failovers;
pub mod inquiry;
pub mod keys;
pub mod layout;
pub mod lifecycle;
pub mod managers;
pub mod model;
pub mod old_copy;
pub mod orders;
pub mod relocation;
pub mod repair;
mod report;
pub mod roles;
pub mod service;
pub mod snapshot;
pub mod status;
pub mod survey;
#[cfg(test)]
mod testing;
pub mod topology;
pub mod upgrade;

pub use apply::NAME_BYTES_MAX;
pub use command::{Command, ElementReport, Refused, Reply};
pub use disconnect::DisconnectMode;
pub use lifecycle::{Status, Target};
pub use model::{DatabaseNumber, ElementNumber, Instance, InstanceNumber, InstanceSpec, Millis, Model, SetId};
pub use report::InstanceReport;
pub use snapshot::DecodeError;
pub use upgrade::FeatureLevel;
