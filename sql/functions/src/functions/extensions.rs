//! The functions of the built-in extensions `uuid-ossp`, `pgcrypto` and `citext`.

use super::registry::definition::Definition;

pub(super) const DEFINITIONS: &[Definition] = &[];
