//! The state that all sessions of one database share at a gateway: the catalog cache, the transaction coordinator,
//! epochs and roles.
//!
//! [`state`] defines it. [`epochs`], [`gateways`], [`outcomes`], [`sequence_bounds`] and [`storage_ids`] add methods
//! to it.

pub(crate) mod blocked_tables;
pub(crate) mod bulk_steps;
pub(crate) mod confirmed_catalogs;
pub(crate) mod durability;
pub(crate) mod epochs;
pub(crate) mod errors;
pub(crate) mod gateways;
pub(crate) mod optimistic_policy;
mod outcomes;
pub(crate) mod roles;
pub(crate) mod sequence_bounds;
pub(crate) mod state;
mod storage_ids;
pub(crate) mod table_locks;
