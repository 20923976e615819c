//! `time with time zone`.

use super::Codecs;

pub(super) const CODECS: Codecs = &[];
