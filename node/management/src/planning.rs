//! Layer 3: pure functions that derive the next commands, and each instance's desired state, from the model.
//!
//! No plan is stored. A new active manager computes the same plan from the same model, and continues.

pub(crate) mod backup_names;
pub mod bootstrap;
pub mod desired_state;
pub(crate) mod editing;
pub mod grid_restore;
pub mod old_copy;
pub mod planner;
pub mod repair;
pub mod reports;
