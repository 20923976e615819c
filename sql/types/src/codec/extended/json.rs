//! `json`, `jsonb` and `jsonpath`.

use super::Codecs;

pub(super) const CODECS: Codecs = &[];
