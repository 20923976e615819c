//! Functions, operators and casts for `inet`, `cidr`, `macaddr` and `macaddr8`.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
