//! `citext`: text that compares without regard to case.

use super::Codecs;

pub(super) const CODECS: Codecs = &[];
