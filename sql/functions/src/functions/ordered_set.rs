//! Ordered-set aggregates, which take their input from WITHIN GROUP.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
