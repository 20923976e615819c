//! Keys, spans of keys, and writes. Keys are ordered by their bytes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[cfg(doc)]
use super::{LockMode, Refusal};

/// Whether this is a system key, such as a catalog row's. Many commits read these keys and few write them.
///
/// While a system key is locked, commits that have read it are refused, and the lock request waits for the commits in
/// progress. Otherwise the writer would conflict with some reader at every attempt.
pub fn is_system_key(key: &[u8]) -> bool {
    key.starts_with(&[0; 3])
}

/// The span of all system keys.
pub(crate) static SYSTEM_ROWS: Span =
    Span { start: Bytes::from_static(&[0; 3]), end: Some(Bytes::from_static(&[0, 0, 1])) };

/// The leading bytes that all keys of one table or index share.
pub(crate) fn table_prefix(key: &[u8]) -> &[u8] {
    &key[..key.len().min(4)]
}

/// The smallest key that is greater than `key`.
#[must_use]
pub fn next_key(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

/// A single key, or all keys of `[start, end)`. A read of a span also covers the keys that have no row.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    /// First key.
    pub start: Bytes,
    /// First key after the span; `None` for the single key `start`.
    pub end: Option<Bytes>,
}

impl Span {
    /// The span of one key.
    pub fn key(key: Bytes) -> Self {
        Span { start: key, end: None }
    }

    /// The span of all keys of `[start, end)`.
    pub fn range(start: Bytes, end: Bytes) -> Self {
        Span { start, end: Some(end) }
    }

    /// The span of all keys that begin with `prefix`; an empty one if all its bytes are 0xFF.
    pub fn prefix(prefix: Bytes) -> Self {
        let last = prefix.iter().rposition(|byte| *byte != 0xFF);
        let end = last.map_or_else(|| prefix.clone(), |last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
        Span::range(prefix, end)
    }

    /// The span from the first to the last of these ascending keys; `None` if there are none.
    pub fn covering(keys: &[Bytes]) -> Option<Self> {
        Some(Span::range(keys.first()?.clone(), next_key(keys.last()?)))
    }

    /// An empty span that encodes a [`LockMode::KeyShare`] lock in a prepare record, so that later leaders keep it.
    pub(crate) fn key_share(key: Bytes) -> Self {
        Span { start: key, end: Some(Bytes::new()) }
    }

    pub(crate) fn is_key_share(&self) -> bool {
        self.end.as_ref().is_some_and(Bytes::is_empty)
    }

    /// Whether the span holds this key.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            None => self.start == key,
            Some(end) => self.start.as_ref() <= key && key < end.as_ref(),
        }
    }

    /// Whether some key lies in both spans.
    pub fn overlaps(&self, other: &Span) -> bool {
        match (&self.end, &other.end) {
            (None, _) => other.contains(&self.start),
            (_, None) => self.contains(&other.start),
            (Some(end), Some(other_end)) => {
                self.start < *other_end && other.start < *end && self.start < *end && other.start < *other_end
            }
        }
    }
}

/// One buffered write. The writes of one message name each key at most once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// Row key.
    pub key: Bytes,
    /// New value; `None` deletes.
    pub value: Option<Bytes>,
    /// The key must be absent at validation. Otherwise the transaction is refused with [`Refusal::Duplicate`].
    pub insert: bool,
}
