//! Functions, operators and casts for enums.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
