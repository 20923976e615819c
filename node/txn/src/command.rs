//! The commands in a replica set's log, the results of applying them, and the encoding of both.
//!
//! Every command carries the term in which it was validated, and is ignored if its log entry has another term (rule 9,
//! term fencing). A command also carries a timestamp. The timestamps of applied commands increase along the log.

use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::clock::Timestamp;
use crate::codec::{self, DecodeError, Reader};
use crate::protocol::{Epoch, GatewayId, Hold, Outcome, SetReplacement, Term, TxnId};
use crate::store::loads::SortedFile;
use crate::store::record::{self, LoggedWrite, PrepareRecord};

/// Version of the encoding; the first byte of every command.
const COMMAND_VERSION: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoggedCommand {
    pub(crate) term: Term,
    pub(crate) at: Timestamp,
    pub(crate) command: Command,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// A validated single-set transaction. It commits at the command's timestamp.
    Commit {
        txn: TxnId,
        writes: Vec<LoggedWrite>,
        /// The [versions that the writes replace](crate::store::replaced), from feature level 5 on.
        replaced: Option<Bytes>,
    },
    /// This set's validated part of a transaction. The record has the command's timestamp.
    Prepare {
        txn: TxnId,
        record: PrepareRecord,
    },
    /// A batch of a large transaction's writes.
    Stage {
        txn: TxnId,
        batch: u32,
        writes: Vec<LoggedWrite>,
    },
    /// New rows as a sorted file: the staged batch with this number, or without one a whole transaction, which commits
    /// at the command's timestamp.
    Ingest {
        txn: TxnId,
        batch: Option<u32>,
        file: SortedFile,
    },
    Resolve {
        txn: TxnId,
        outcome: Outcome,
    },
    /// Abort the transaction unless it is prepared or ended.
    Refuse {
        txn: TxnId,
    },
    /// Raises thresholds. With no threshold to raise, the command is a no-op.
    Maintenance(Maintenance),
    /// Makes each replica hash its rows at this log position, for `dbVerify`.
    Checkpoint {
        nonce: u64,
    },
    /// Raises the feature level at which later commands are applied. No effect if the level is already this high.
    RaiseLevel {
        level: u32,
    },
    /// The full list of ended (removed or lost) replica sets. Ignored unless it is longer than the stored list.
    ReplaceSets(Vec<SetReplacement>),
    /// The outcome of a transaction that has lost a participant. Ignored unless the stored list of ended sets still has
    /// `replacement_count` entries, as it had when the outcome was decided.
    ResolveOrphan {
        txn: TxnId,
        replacement_count: usize,
        outcome: Outcome,
    },
    /// The outcomes of commits at or below this timestamp need not be kept for lagging replicas.
    ReleaseOutcomes {
        up_to: Timestamp,
    },
    /// Marks a global snapshot that is to become an epoch.
    MarkEpoch(Epoch),
    /// Records that all sets of the epoch have marked it.
    CompleteEpoch(Epoch),
    /// Sets or replaces the [`Hold`] with this id, which keeps epochs readable.
    HoldEpochs(u64, Hold),
    /// Processes the backlog (staged writes of ended transactions): installs at most `writes` of this transaction's
    /// writes as rows, or drops them if it aborted.
    Install {
        txn: TxnId,
        writes: u32,
    },
    /// Removes the rows of these ranges, unless a timestamp before `since` can still be read.
    Discard {
        since: Timestamp,
        ranges: Vec<Range<Bytes>>,
    },
}

/// Thresholds to raise. A threshold that is already higher stays unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Maintenance {
    /// The highest snapshot that a leader may issue. A new leader starts above it (rule 4, timestamp horizon).
    pub(crate) horizon: Timestamp,
    /// The lowest timestamp that can be read.
    pub(crate) gc_threshold: Timestamp,
    pub(crate) watermarks: Vec<(GatewayId, TxnId)>,
    /// Running gateway processes. Lower incarnations of the same instances have ended.
    pub(crate) incarnations: Vec<GatewayId>,
}

impl LoggedCommand {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        out.push(COMMAND_VERSION);
        codec::put_varint(&mut out, self.term);
        codec::put_timestamp(&mut out, self.at);
        match &self.command {
            Command::Commit { txn, writes, replaced } => {
                put_kind(&mut out, if replaced.is_some() { 41 } else { 1 }, *txn);
                record::put_writes(&mut out, writes);
                replaced.iter().for_each(|replaced| codec::put_bytes(&mut out, replaced));
            }
            Command::Prepare { txn, record } => {
                put_kind(&mut out, 2, *txn);
                record.encode_to(&mut out);
            }
            Command::Stage { txn, batch, writes } => {
                put_kind(&mut out, 3, *txn);
                codec::put_varint(&mut out, u64::from(*batch));
                record::put_writes(&mut out, writes);
            }
            Command::Resolve { txn, outcome } => {
                put_kind(&mut out, 4, *txn);
                out.extend_from_slice(&record::encode_outcome(*outcome));
            }
            Command::Refuse { txn } => put_kind(&mut out, 5, *txn),
            Command::Maintenance(maintenance) => {
                out.push(6);
                codec::put_timestamp(&mut out, maintenance.horizon);
                codec::put_timestamp(&mut out, maintenance.gc_threshold);
                codec::put_list(&mut out, &maintenance.watermarks, |out, (gateway, below)| {
                    codec::put_varint(out, u64::from(gateway.0));
                    codec::put_varint(out, below.0);
                });
                codec::put_list(&mut out, &maintenance.incarnations, |out, gateway| {
                    codec::put_varint(out, u64::from(gateway.0))
                });
            }
            Command::Checkpoint { nonce } => {
                out.push(7);
                codec::put_varint(&mut out, *nonce);
            }
            Command::RaiseLevel { level } => {
                out.push(8);
                codec::put_varint(&mut out, u64::from(*level));
            }
            Command::ReplaceSets(set_replacements) => {
                out.push(32);
                record::put_set_replacements(&mut out, set_replacements);
            }
            Command::ResolveOrphan { txn, replacement_count, outcome } => {
                put_kind(&mut out, 33, *txn);
                codec::put_varint(&mut out, *replacement_count as u64);
                out.extend_from_slice(&record::encode_outcome(*outcome));
            }
            Command::ReleaseOutcomes { up_to } => {
                out.push(34);
                codec::put_timestamp(&mut out, *up_to);
            }
            Command::MarkEpoch(epoch) => put_postcard(&mut out, 35, epoch),
            Command::CompleteEpoch(epoch) => put_postcard(&mut out, 36, epoch),
            Command::HoldEpochs(name, hold) => put_postcard(&mut out, 37, &(name, hold)),
            Command::Discard { since, ranges } => put_postcard(&mut out, 38, &(since, ranges)),
            Command::Install { txn, writes } => {
                put_kind(&mut out, 39, *txn);
                codec::put_varint(&mut out, u64::from(*writes));
            }
            Command::Ingest { txn, batch, file } => {
                put_kind(&mut out, 40, *txn);
                codec::put_varint(&mut out, batch.map_or(0, |batch| u64::from(batch) + 1));
                [&file.first, &file.last, &file.bytes].into_iter().for_each(|bytes| codec::put_bytes(&mut out, bytes));
            }
        }
        out.into()
    }

    pub(crate) fn decode(input: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(input);
        if reader.byte()? != COMMAND_VERSION {
            return Err(DecodeError);
        }
        let (term, at) = (reader.varint()?, reader.timestamp()?);
        let kind = reader.byte()?;
        let txn = |reader: &mut Reader| reader.u64().map(TxnId);
        let command = match kind {
            1 | 41 => Command::Commit {
                txn: txn(&mut reader)?,
                writes: record::read_writes(&mut reader)?,
                replaced: (kind == 41).then(|| reader.bytes()).transpose()?,
            },
            2 => Command::Prepare { txn: txn(&mut reader)?, record: PrepareRecord::decode_from(&mut reader)? },
            3 => Command::Stage {
                txn: txn(&mut reader)?,
                batch: reader.u32()?,
                writes: record::read_writes(&mut reader)?,
            },
            4 => {
                let txn = txn(&mut reader)?;
                let outcome = record::decode_outcome(&reader.rest())?;
                return Ok(LoggedCommand { term, at, command: Command::Resolve { txn, outcome } });
            }
            5 => Command::Refuse { txn: txn(&mut reader)? },
            6 => Command::Maintenance(Maintenance {
                horizon: reader.timestamp()?,
                gc_threshold: reader.timestamp()?,
                watermarks: reader.list(|reader| Ok((GatewayId(reader.u32()?), TxnId(reader.varint()?))))?,
                incarnations: reader.list(|reader| reader.u32().map(GatewayId))?,
            }),
            7 => Command::Checkpoint { nonce: reader.varint()? },
            8 => Command::RaiseLevel { level: reader.u32()? },
            32 => Command::ReplaceSets(record::read_set_replacements(&mut reader)?),
            33 => {
                let (txn, replacement_count) = (txn(&mut reader)?, reader.u32()? as usize);
                let outcome = record::decode_outcome(&reader.rest())?;
                return Ok(LoggedCommand {
                    term,
                    at,
                    command: Command::ResolveOrphan { txn, replacement_count, outcome },
                });
            }
            34 => Command::ReleaseOutcomes { up_to: reader.timestamp()? },
            35 => Command::MarkEpoch(read_postcard(&mut reader)?),
            36 => Command::CompleteEpoch(read_postcard(&mut reader)?),
            37 => read_postcard(&mut reader).map(|(name, hold)| Command::HoldEpochs(name, hold))?,
            38 => read_postcard(&mut reader).map(|(since, ranges)| Command::Discard { since, ranges })?,
            39 => Command::Install { txn: txn(&mut reader)?, writes: reader.u32()? },
            40 => Command::Ingest {
                txn: txn(&mut reader)?,
                batch: reader.u32()?.checked_sub(1),
                file: SortedFile { first: reader.bytes()?, last: reader.bytes()?, bytes: reader.bytes()? },
            },
            _ => return Err(DecodeError),
        };
        if reader.is_empty() { Ok(LoggedCommand { term, at, command }) } else { Err(DecodeError) }
    }
}

/// Whether a command may be acknowledged before its fsync at durability 0. True for the commands of transactions, from
/// `Commit` to `Refuse` (rule 21, recovery at durability 0).
#[must_use]
pub fn may_skip_fsync(command: &Bytes) -> bool {
    let mut reader = Reader::new(command.clone());
    let head = reader.byte().and_then(|_| reader.varint()).and_then(|_| reader.timestamp());
    matches!(head.and_then(|_| reader.byte()), Ok(1..=5 | 40 | 41))
}

fn put_kind(out: &mut Vec<u8>, kind: u8, txn: TxnId) {
    out.push(kind);
    out.extend_from_slice(&record::txn_key(txn));
}

fn put_postcard(out: &mut Vec<u8>, kind: u8, value: &impl Serialize) {
    out.push(kind);
    codec::put_bytes(out, &postcard::to_vec(value).expect("it has no unserialisable parts"));
}

fn read_postcard<T: DeserializeOwned>(reader: &mut Reader) -> Result<T, DecodeError> {
    postcard::from_bytes(&reader.bytes()?).map_err(|_| DecodeError)
}

/// The result of applying a command. It is the same on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyResult {
    /// The command had no effect: its entry belongs to another term, or was applied before a restart.
    Ignored,
    Done,
    /// The transaction's outcome, recorded by this command or an earlier one.
    Ended(Outcome),
    /// Prepared at this timestamp, now or before.
    Prepared(Timestamp),
    /// The transaction's id is below its gateway's watermark, so it has finished and its outcome may have been dropped.
    Forgotten,
    /// A `MarkEpoch`, `HoldEpochs` or `Discard` command has not taken effect.
    Declined,
}

impl ApplyResult {
    pub(crate) fn encode(self) -> Bytes {
        let mut out = Vec::with_capacity(10);
        match self {
            ApplyResult::Ignored => out.push(0),
            ApplyResult::Done => out.push(1),
            ApplyResult::Ended(outcome) => {
                out.push(2);
                out.extend_from_slice(&record::encode_outcome(outcome));
            }
            ApplyResult::Prepared(at) => {
                out.push(3);
                codec::put_timestamp(&mut out, at);
            }
            ApplyResult::Forgotten => out.push(4),
            ApplyResult::Declined => out.push(5),
        }
        out.into()
    }

    pub(crate) fn decode(reply: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(reply);
        Ok(match reader.byte()? {
            0 => ApplyResult::Ignored,
            1 => ApplyResult::Done,
            2 => ApplyResult::Ended(record::decode_outcome(&reader.rest())?),
            3 => ApplyResult::Prepared(reader.timestamp()?),
            4 => ApplyResult::Forgotten,
            5 => ApplyResult::Declined,
            _ => return Err(DecodeError),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_round_trip() {
        let write = LoggedWrite { key: Bytes::from_static(b"k"), value: Some(Bytes::from_static(b"v")) };
        let record = PrepareRecord {
            at: Timestamp(5),
            participants: vec![1],
            reads: Vec::new(),
            writes: vec![write.clone()],
            staged: 0,
        };
        let maintenance = Maintenance {
            horizon: Timestamp(3),
            gc_threshold: Timestamp(1),
            watermarks: vec![(GatewayId(1), TxnId(u64::MAX))],
            incarnations: vec![GatewayId(2)],
        };
        let epoch = Epoch { number: 3, at: Timestamp(4), time_ms: 5, sets: vec![1, 300] };
        let file = SortedFile { first: write.key.clone(), last: Bytes::from_static(b"l"), bytes: vec![7; 300].into() };
        for command in [
            Command::Ingest { txn: TxnId(1), batch: Some(0), file: file.clone() },
            Command::Ingest { txn: TxnId(1), batch: None, file },
            Command::Commit { txn: TxnId(1), writes: vec![write.clone()], replaced: None },
            Command::Commit { txn: TxnId(1), writes: vec![write.clone()], replaced: Some(Bytes::from_static(&[1])) },
            Command::Prepare { txn: TxnId(1), record },
            Command::Stage { txn: TxnId(1), batch: 7, writes: vec![write] },
            Command::Resolve { txn: TxnId(1), outcome: Outcome::Committed(Timestamp(3)) },
            Command::Resolve { txn: TxnId(1), outcome: Outcome::Aborted },
            Command::Refuse { txn: TxnId(1) },
            Command::Maintenance(maintenance),
            Command::Checkpoint { nonce: 9 },
            Command::RaiseLevel { level: 2 },
            Command::Install { txn: TxnId(1), writes: 300 },
            Command::ReplaceSets(vec![
                SetReplacement { set: 1, replacement: None },
                SetReplacement { set: 2, replacement: Some(300) },
            ]),
            Command::ResolveOrphan { txn: TxnId(1), replacement_count: 2, outcome: Outcome::Committed(Timestamp(3)) },
            Command::ReleaseOutcomes { up_to: Timestamp(4) },
            Command::MarkEpoch(epoch.clone()),
            Command::CompleteEpoch(epoch.clone()),
            Command::HoldEpochs(7, Hold { epochs: vec![epoch.at], until: Timestamp(9), tracks_changes: true }),
            Command::Discard { since: epoch.at, ranges: vec![Bytes::from_static(b"a")..Bytes::from_static(b"b")] },
        ] {
            let logged = LoggedCommand { term: 3, at: Timestamp(5), command };
            assert_eq!(LoggedCommand::decode(logged.encode()), Ok(logged.clone()));
            let encoded = logged.encode();
            assert_eq!(
                LoggedCommand::decode(encoded.slice(..encoded.len() - 1)),
                Err(DecodeError),
                "{logged:?} cut short"
            );
        }
    }

    #[test]
    fn apply_results_round_trip() {
        for reply in [
            ApplyResult::Ignored,
            ApplyResult::Done,
            ApplyResult::Ended(Outcome::Aborted),
            ApplyResult::Ended(Outcome::Committed(Timestamp(1))),
            ApplyResult::Prepared(Timestamp(2)),
            ApplyResult::Forgotten,
            ApplyResult::Declined,
        ] {
            assert_eq!(ApplyResult::decode(reply.encode()), Ok(reply));
        }
    }
}
