//! The built-in range types.

use super::Codecs;

pub(super) const CODECS: Codecs = &[];
