//! The management group of this instance, and what ties the instance to the active member wherever that is.
//!
//! `machine` is the replicated state, `group` its running member and what it hears of the instances, `agent` the conversation of every instance with the active
//! one, `founding` how instances that belong to no grid yet come to one, `gathering` who may found one together. `kept` holds the newest orders,
//! `seat` runs a member while they say so, `survey` finds newer ones where no manager brings them. `bootstrap_mark`
//! remembers outside the data directory that the instance has belonged to a grid.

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
