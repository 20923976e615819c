//! Functions, operators and casts for `jsonpath`.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
