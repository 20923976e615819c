//! `inet`, `cidr`, `macaddr` and `macaddr8`.

use super::Codecs;

pub(super) const CODECS: Codecs = &[];
