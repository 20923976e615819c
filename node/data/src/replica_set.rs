//! Replica sets: routing requests to their leaders, and the lifecycle, membership and leadership of this instance's
//! elements.

pub(crate) mod context;
pub(crate) mod elements;
mod followers;
mod leadership;
mod maintenance;
mod membership;
mod repair;
pub(crate) mod router;
mod run_to_completion;
mod survivor_bootstrap;
