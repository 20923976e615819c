//! Stamped writes: rows whose keys begin with the commit timestamp of their transaction (rule 32).
//!
//! A transaction writes the [provisional key](unstamped_key), which has zeros in place of the timestamp. Applying the
//! commit replaces them by the commit timestamp. A scan of [`STAMPED_PREFIX`] in all sets therefore finds the rows in
//! an order that respects every conflict. A key that is written with a nonzero timestamp is stored unchanged, so that a
//! copied row keeps its original timestamp. Needs feature level 4.

use bytes::Bytes;

use super::Span;
use crate::clock::Timestamp;

/// The first bytes of all stamped keys.
pub const STAMPED_PREFIX: [u8; 4] = [0, 0, 1, 0];
const PROVISIONAL_PREFIX: [u8; 12] = [0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const AFTER_STAMPED: [u8; 4] = [0, 0, 1, 1];

/// All provisional keys.
pub(crate) static UNSTAMPED: Span = Span {
    start: Bytes::from_static(&PROVISIONAL_PREFIX),
    end: Some(Bytes::from_static(&[0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1])),
};

/// The key to write for a row that is to be stamped. `suffix` must be unique among all transactions.
#[must_use]
pub fn unstamped_key(suffix: &[u8]) -> Bytes {
    [&PROVISIONAL_PREFIX[..], suffix].concat().into()
}

pub(crate) fn is_unstamped(key: &[u8]) -> bool {
    key.starts_with(&PROVISIONAL_PREFIX)
}

/// Replaces the zeros in a provisional key by the commit timestamp. Other keys stay unchanged.
pub(crate) fn stamp(key: &mut Bytes, commit: Timestamp) {
    if let Some(suffix) = key.strip_prefix(&PROVISIONAL_PREFIX) {
        *key = [&STAMPED_PREFIX[..], &commit.0.to_be_bytes(), suffix].concat().into();
    }
}

/// Whether the key is stamped with this commit timestamp.
pub(crate) fn has_stamp(key: &[u8], commit: Timestamp) -> bool {
    key.strip_prefix(&STAMPED_PREFIX).is_some_and(|rest| rest.starts_with(&commit.0.to_be_bytes()))
}

/// Whether a prepared write could get a key in this range.
pub(crate) fn may_hold_stamped(span: &Span) -> bool {
    span.end.as_ref().is_some_and(|end| end[..] > STAMPED_PREFIX[..] && span.start[..] < AFTER_STAMPED[..])
}
