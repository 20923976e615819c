//! Functions, operators and casts for ranges.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
