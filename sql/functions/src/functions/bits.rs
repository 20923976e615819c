//! Functions, operators and casts for `bit` and `bit varying`.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
