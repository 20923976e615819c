//! This instance's member of the management group, and its connection to the active manager.
//!
//! `machine` is the replicated state, and `group` the running member. `agent` reports to the active manager, and
//! `live_view` summarizes the reports. `desired_state_store` holds the newest desired state, `membership` runs a member
//! while that state assigns one, and `peer_poll` finds newer states when no manager delivers them.
//!
//! `bootstrap_protocol` brings instances into a grid, and `bootstrap_check` validates those that create one.
//! `bootstrap_mark` records outside the data directory that the instance has belonged to a grid.

pub mod agent;
mod bootstrap_check;
pub mod bootstrap_mark;
pub mod bootstrap_protocol;
pub mod desired_state_store;
pub mod group;
pub mod live_view;
pub mod machine;
pub mod membership;
pub mod peer_poll;
