//! `bit` and `bit varying`.

use super::Codecs;

pub(super) const CODECS: Codecs = &[];
