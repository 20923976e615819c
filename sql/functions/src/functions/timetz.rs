//! Functions, operators and casts for `time with time zone`.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
