//! The on-disk format of versions, prepare records, outcomes and staged writes.
//!
//! A version keeps up to three timestamps (rule 3, uncertainty interval): of its prepare, its commit, and the
//! application of its outcome in this set. For a single-set commit, all three are the same.
//!
//! | family | key | value |
//! |---|---|---|
//! | rows | row key | version, or indirect version: 4, transaction, value (see [`super::loads`]) |
//! | history | escaped row key, prepare timestamp inverted | timestamp of the next version's commit, version |
//! | prepared | transaction | prepare record |
//! | outcomes | transaction | 0 aborted, or 1 committed and the timestamp; [`OutcomeKind`] is added to the 0 or 1 |
//! | staged | row key | transaction, 0 deletion or 1 and the value |
//! | meta | `format` | magic, version of everything here |
//! | meta | `raft_state` | opaque: applied log id and membership of the consensus layer |
//! | meta | `position` | how far the log is applied (see below) |
//! | meta | `thresholds` | horizon, garbage-collection threshold |
//! | meta | `successions` | the removed or lost sets, each with its replacement or 0 |
//! | meta | `released` | the timestamp up to which multi-set commits may be forgotten |
//! | meta | `revoked` | when a transaction that had lost a participant was last aborted |
//! | meta | `ledger` | the pinned epochs, and the holds that keep epochs readable beyond the retention |
//! | meta | `E`, timestamp | a complete epoch above the GC threshold |
//! | meta | `F`, gateway | its low watermark |
//! | meta | `S`, instance | its highest known incarnation |
//! | meta | `T`, transaction | batches staged, lowest and highest key |
//! | meta | `B`, transaction | backlog entry: the range of its staged writes, and its timestamps if committed |
//! | meta | `O`, transaction | open load: the ranges of its files, and their number |
//! | meta | `K`, transaction | committed load: the head of its versions |
//! | meta | `A`, transaction | aborted load: when it was aborted |
//!
//! `position` holds the index of the last applied entry, the number of commands already applied from the next entry,
//! and the highest timestamp. The count of superseded bytes and the journal's state may follow.
//!
//! History is ordered by *prepare* timestamp, newest first. The version that matters at a snapshot S is the newest with
//! a prepare at or below S. That version either committed at or below S, or is in the reader's uncertainty interval.

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::codec::{self, DecodeError, Reader};
use crate::protocol::{Outcome, SetId, SetReplacement, Span, TxnId};

const DELETED: u8 = 1;
const THREE_TIMESTAMPS: u8 = 2;
const INDIRECT: u8 = 4;

/// The length of a head with three timestamps.
pub(crate) const HEAD_BYTES_MAX: usize = 33;

/// A version without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionHead {
    pub(crate) prepare: Timestamp,
    pub(crate) commit: Timestamp,
    /// When its outcome was applied here: at or above the commit timestamp.
    pub(crate) outcome: Timestamp,
    pub(crate) txn: TxnId,
    pub(crate) deleted: bool,
}

impl VersionHead {
    /// A deletion before all time. It stands for an indirect version whose transaction has not committed.
    pub(crate) const NEVER_WRITTEN: VersionHead = VersionHead {
        prepare: Timestamp::ZERO,
        commit: Timestamp::ZERO,
        outcome: Timestamp::ZERO,
        txn: TxnId(0),
        deleted: true,
    };

    /// The head for a single-set commit.
    pub(crate) fn single(at: Timestamp, txn: TxnId, deleted: bool) -> Self {
        VersionHead { prepare: at, commit: at, outcome: at, txn, deleted }
    }

    /// The timestamp from which the version is certainly visible.
    pub(crate) fn changed_at(&self) -> Timestamp {
        self.commit.max(self.outcome)
    }

    /// Reads the head of an encoded version; `None` if it is malformed.
    #[inline]
    pub(crate) fn decode(version: &[u8]) -> Option<Self> {
        Some(Self::split(version)?.0)
    }

    #[inline]
    pub(crate) fn split(version: &[u8]) -> Option<(Self, &[u8])> {
        let flags = *version.first()?;
        if flags & !(DELETED | THREE_TIMESTAMPS) != 0 {
            return None;
        }
        let u64_at = |at: usize| -> Option<u64> { Some(u64::from_be_bytes(version.get(at..at + 8)?.try_into().ok()?)) };
        let commit = Timestamp(u64_at(1)?);
        let txn = TxnId(u64_at(9)?);
        let (prepare, outcome, length) = if flags & THREE_TIMESTAMPS != 0 {
            (Timestamp(u64_at(17)?), Timestamp(u64_at(25)?), HEAD_BYTES_MAX)
        } else {
            (commit, commit, 17)
        };
        let head = VersionHead { prepare, commit, outcome, txn, deleted: flags & DELETED != 0 };
        Some((head, &version[length..]))
    }

    pub(crate) fn encode(&self, value: Option<&[u8]>) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_BYTES_MAX + value.map_or(0, <[u8]>::len));
        self.encode_to(value, &mut out);
        out
    }

    /// Appends a version; a deleted one has no value.
    pub(crate) fn encode_to(&self, value: Option<&[u8]>, out: &mut Vec<u8>) {
        assert_eq!(self.deleted, value.is_none(), "a deleted version has no value, any other has one");
        assert!(
            self.prepare <= self.commit && self.commit <= self.outcome,
            "prepare, commit and outcome come in this order"
        );
        let single = self.prepare == self.commit && self.commit == self.outcome;
        out.push(u8::from(self.deleted) * DELETED + u8::from(!single) * THREE_TIMESTAMPS);
        codec::put_timestamp(out, self.commit);
        out.extend_from_slice(&self.txn.0.to_be_bytes());
        if !single {
            codec::put_timestamp(out, self.prepare);
            codec::put_timestamp(out, self.outcome);
        }
        out.extend_from_slice(value.unwrap_or_default());
    }
}

/// The bytes before the value in an indirect version.
pub(crate) fn indirect_head(txn: TxnId) -> Vec<u8> {
    [&[INDIRECT][..], &txn_key(txn)].concat()
}

/// The transaction and value of an indirect version; `None` for any other.
#[inline]
pub(crate) fn split_indirect(version: &[u8]) -> Option<(TxnId, &[u8])> {
    let (txn, value) = version.strip_prefix(&[INDIRECT])?.split_first_chunk()?;
    Some((TxnId(u64::from_be_bytes(*txn)), value))
}

/// The prefix that all of a row's versions share in history. Prefixes are ordered like the row keys, and none is a
/// prefix of another.
pub(crate) fn prefix_of_history_key(key: &[u8]) -> &[u8] {
    &key[..key.len().saturating_sub(size_of::<Timestamp>())]
}

/// The key of one older version.
pub(crate) fn history_key(key: &[u8], prepare: Timestamp) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + 18);
    put_history_key(&mut out, key, prepare);
    out
}

pub(crate) fn put_history_key(out: &mut Vec<u8>, key: &[u8], prepare: Timestamp) {
    for byte in key {
        out.push(*byte);
        if *byte == 0 {
            out.push(0xff);
        }
    }
    out.extend_from_slice(&[0, 1]);
    codec::put_timestamp(out, Timestamp(!prepare.0));
}

/// Appends the value of a history entry: the commit timestamp of the next version, then the version itself.
pub(crate) fn put_history_value(out: &mut Vec<u8>, superseded: Timestamp, version: &[u8]) {
    codec::put_timestamp(out, superseded);
    out.extend_from_slice(version);
}

/// The commit timestamp of the version that replaced this history entry.
pub(crate) fn superseded_at(value: &[u8]) -> Option<Timestamp> {
    Some(Timestamp(u64::from_be_bytes(value.get(..8)?.try_into().ok()?)))
}

/// The version in a history entry's value.
pub(crate) fn history_version(value: &[u8]) -> Option<&[u8]> {
    value.get(8..)
}

pub(crate) fn txn_key(txn: TxnId) -> [u8; 8] {
    txn.0.to_be_bytes()
}

/// The inverse of [`txn_key`].
pub(crate) fn decode_txn(key: &[u8]) -> Option<TxnId> {
    Some(TxnId(u64::from_be_bytes(key.try_into().ok()?)))
}

pub(crate) fn encode_outcome(outcome: Outcome) -> Vec<u8> {
    match outcome {
        Outcome::Aborted => vec![0],
        Outcome::Committed(at) => {
            let mut out = vec![1];
            codec::put_timestamp(&mut out, at);
            out
        }
    }
}

pub(crate) fn decode_outcome(value: &[u8]) -> Result<Outcome, DecodeError> {
    decode_stored_outcome(value).map(|(outcome, _)| outcome)
}

/// How an outcome was decided. This determines how long it is kept, and whether it may differ from an outcome that this
/// set receives later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutcomeKind {
    /// No other set needs the outcome once the gateway has finished the transaction.
    Local = 0,
    /// The transaction involved other sets too, whose replicas may lag.
    Distributed = 2,
    /// A participating set was lost, and the outcome was decided without it. That set may have recorded a different
    /// one.
    Orphan = 4,
}

pub(crate) fn encode_stored_outcome(outcome: Outcome, kind: OutcomeKind) -> Vec<u8> {
    let mut out = encode_outcome(outcome);
    out[0] |= kind as u8;
    out
}

pub(crate) fn decode_stored_outcome(value: &[u8]) -> Result<(Outcome, OutcomeKind), DecodeError> {
    let (first, at) = value.split_first().ok_or(DecodeError)?;
    let all = [OutcomeKind::Local, OutcomeKind::Distributed, OutcomeKind::Orphan];
    let kind = all.into_iter().find(|kind| *kind as u8 == first & !1).ok_or(DecodeError)?;
    match (first & 1, at.try_into()) {
        (0, _) if at.is_empty() => Ok((Outcome::Aborted, kind)),
        (1, Ok(at)) => Ok((Outcome::Committed(Timestamp(u64::from_be_bytes(at))), kind)),
        _ => Err(DecodeError),
    }
}

pub(crate) fn put_set_replacements(out: &mut Vec<u8>, set_replacements: &[SetReplacement]) {
    codec::put_list(out, set_replacements, |out, ended| {
        codec::put_varint(out, ended.set.into());
        codec::put_varint(out, ended.replacement.unwrap_or(0).into());
    });
}

pub(crate) fn read_set_replacements(reader: &mut Reader) -> Result<Vec<SetReplacement>, DecodeError> {
    reader.list(|reader| {
        Ok(SetReplacement { set: reader.u32()?, replacement: Some(reader.u32()?).filter(|set| *set > 0) })
    })
}

/// One write as it enters the log and the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoggedWrite {
    pub(crate) key: Bytes,
    pub(crate) value: Option<Bytes>,
}

pub(crate) fn put_writes(out: &mut Vec<u8>, writes: &[LoggedWrite]) {
    codec::put_list(out, writes, |out, write| {
        codec::put_bytes(out, &write.key);
        codec::put_option(out, write.value.as_ref());
    });
}

pub(crate) fn read_writes(reader: &mut Reader) -> Result<Vec<LoggedWrite>, DecodeError> {
    reader.list(|reader| Ok(LoggedWrite { key: reader.bytes()?, value: reader.option()? }))
}

/// The record of a transaction from its prepare to its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PrepareRecord {
    pub(crate) at: Timestamp,
    pub(crate) participants: Vec<SetId>,
    /// Spans read, held as locks until the outcome is known.
    pub(crate) reads: Vec<Span>,
    pub(crate) writes: Vec<LoggedWrite>,
    /// Number of staged batches that belong to it.
    pub(crate) staged: u32,
}

impl PrepareRecord {
    pub(crate) fn encode_to(&self, out: &mut Vec<u8>) {
        codec::put_timestamp(out, self.at);
        codec::put_list(out, &self.participants, |out, set| codec::put_varint(out, u64::from(*set)));
        codec::put_list(out, &self.reads, |out, span| {
            codec::put_bytes(out, &span.start);
            codec::put_option(out, span.end.as_ref());
        });
        put_writes(out, &self.writes);
        codec::put_varint(out, u64::from(self.staged));
    }

    pub(crate) fn decode_from(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(PrepareRecord {
            at: reader.timestamp()?,
            participants: reader.list(Reader::u32)?,
            reads: reader.list(|reader| Ok(Span { start: reader.bytes()?, end: reader.option()? }))?,
            writes: read_writes(reader)?,
            staged: reader.u32()?,
        })
    }
}

pub(crate) fn put_staged(out: &mut Vec<u8>, txn: TxnId, value: Option<&[u8]>) {
    out.extend_from_slice(&txn_key(txn));
    out.push(u8::from(value.is_some()));
    out.extend_from_slice(value.unwrap_or_default());
}

pub(crate) fn decode_staged(entry: &[u8]) -> Result<(TxnId, Option<&[u8]>), DecodeError> {
    let (txn, rest) = entry.split_at_checked(8).ok_or(DecodeError)?;
    let txn = decode_txn(txn).ok_or(DecodeError)?;
    match rest.split_first() {
        Some((0, [])) => Ok((txn, None)),
        Some((1, value)) => Ok((txn, Some(value))),
        _ => Err(DecodeError),
    }
}

/// A transaction that stages writes, as recorded in `meta` and kept in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StagedRecord {
    /// Number of batches so far.
    pub(crate) batches: u32,
    /// Lowest and highest key staged.
    pub(crate) first: Bytes,
    pub(crate) last: Bytes,
}

impl StagedRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        codec::put_varint(&mut out, u64::from(self.batches));
        codec::put_bytes(&mut out, &self.first);
        codec::put_bytes(&mut out, &self.last);
        out
    }

    pub(crate) fn decode(value: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(value);
        Ok(StagedRecord { batches: reader.u32()?, first: reader.bytes()?, last: reader.bytes()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_round_trip() {
        let single = VersionHead::single(Timestamp(9), TxnId(4), false);
        let encoded = single.encode(Some(b"v"));
        assert_eq!(encoded.len(), 18);
        assert_eq!(VersionHead::split(&encoded), Some((single, b"v".as_slice())));
        let (prepare, commit, outcome) = (Timestamp(3), Timestamp(5), Timestamp(8));
        let multi = VersionHead { prepare, commit, outcome, txn: TxnId(4), deleted: true };
        assert_eq!(VersionHead::split(&multi.encode(None)), Some((multi, b"".as_slice())));
        assert_eq!(VersionHead::decode(&multi.encode(None)[..30]), None, "a truncated version is damaged");
    }

    #[test]
    fn history_keeps_keys_apart_and_in_order_newest_version_first() {
        let keys: [&[u8]; 6] = [b"", b"\0", b"\0\0", b"\0\x01", b"a", b"a\0"];
        let mut encoded = Vec::new();
        for key in keys {
            for at in [u64::MAX, 5, 0] {
                encoded.push(history_key(key, Timestamp(at)));
            }
        }
        assert!(encoded.is_sorted());
        for (i, a) in keys.iter().enumerate() {
            for (j, b) in keys.iter().enumerate() {
                assert!(
                    i == j
                        || !history_key(b, Timestamp(5))
                            .starts_with(prefix_of_history_key(&history_key(a, Timestamp(7)))),
                    "{a:?} {b:?}"
                );
            }
        }
    }

    #[test]
    fn prepare_records_round_trip() {
        let record = PrepareRecord {
            at: Timestamp(7),
            participants: vec![1, 300],
            reads: vec![
                Span::key(Bytes::from_static(b"a")),
                Span::range(Bytes::from_static(b"b"), Bytes::from_static(b"c")),
            ],
            writes: vec![LoggedWrite { key: Bytes::from_static(b"k"), value: None }],
            staged: 3,
        };
        let mut out = Vec::new();
        record.encode_to(&mut out);
        assert_eq!(PrepareRecord::decode_from(&mut Reader::new(out.into())), Ok(record));
    }
}
