//! The multi-version store of one element.
//!
//! It holds the effects of a replica set's log, and the log position that they reflect. Both change in one atomic
//! batch, so a store always represents a prefix of the log. After a restart, the log is replayed from the last flushed
//! position, and commands that the store already has are skipped (see [`ReplicatedState::applied`]).
//!
//! [`record`] describes the on-disk format, [`versions`] how rows are read, and [`thresholds`] what compaction drops.
//! [`ledger`] tracks epochs, [`backlog`] committed writes that are not installed yet, [`gaps`] the ranges that scans
//! may skip, [`journal`] the keys that have changed since an epoch, and [`loads`] the rows that arrive as files.
//! [`resident`] keeps hot rows in memory, and [`replaced`] encodes the versions that a commit overwrites.

pub(crate) mod backlog;
pub(crate) mod changes;
mod error;
mod gaps;
mod join;
pub(crate) mod journal;
pub(crate) mod kv;
pub(crate) mod ledger;
pub(crate) mod loads;
mod outcome_filter;
mod pace;
mod page;
pub(crate) mod predicates;
pub(crate) mod record;
pub(crate) mod replaced;
mod resident;
mod resolving;
pub(crate) mod rocks;
pub(crate) mod staged;
pub(crate) mod thresholds;
pub(crate) mod versions;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::{FIRST_LEVEL, NEWEST_LEVEL};

use crate::clock::Timestamp;
use crate::codec::{self, DecodeError, Reader};
use crate::protocol::{GatewayId, LogIndex, Outcome, SetReplacement, TxnId};
use backlog::{Backlog, PREFIX_BACKLOG, SharedBacklog};
pub use changes::compared_rows;
pub use error::StoreError;
use gaps::Gaps;
use journal::{Journal, PREFIX_JOURNAL, Windows};
use kv::{Batch, Family, InitStore, KeyRange, Kv, MemoryDisk, MemoryKv};
use ledger::EpochLedger;
use loads::{Loads, PREFIX_ABORTED_LOAD, PREFIX_COMMITTED_LOAD, PREFIX_OPEN_LOAD};
use outcome_filter::OutcomeFilter;
pub use pace::Pace;
use record::{OutcomeKind, PrepareRecord, StagedRecord};
use resident::ResidentPool;
use resolving::ResolvingKv;
use rocks::RocksKv;
pub use rocks::{StoreMemory, limit_compactions, verify_files};
use thresholds::{DurableThresholds, Thresholds};

/// First bytes of the value of `format` in `meta`.
const MAGIC: &[u8; 8] = b"QUORELEM";

const KEY_FORMAT: &[u8] = b"format";
const KEY_RAFT_STATE: &[u8] = b"raft_state";
const KEY_POSITION: &[u8] = b"position";
const KEY_THRESHOLDS: &[u8] = b"thresholds";
const KEY_SET_REPLACEMENTS: &[u8] = b"successions";
const KEY_RELEASED: &[u8] = b"released";
const KEY_REVOKED: &[u8] = b"revoked";
const PREFIX_WATERMARK: u8 = b'F';
const PREFIX_INCARNATION: u8 = b'S';
const PREFIX_STAGED: u8 = b'T';

/// The location of a store.
#[derive(Clone)]
pub enum StoreLocation {
    /// In a directory, with its share of the process's memory.
    Directory {
        /// The directory. Missing parents are created.
        path: PathBuf,
        /// Caches and write buffers.
        memory: StoreMemory,
        /// Create the store if the directory is missing or empty.
        create: bool,
    },
    /// In memory, for simulations. Flushed data stays on the given disk.
    Memory(MemoryDisk),
}

/// The state that results from the log, apart from rows, prepare records and outcomes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicatedState {
    /// The index of the last complete entry in the store. It may be ahead of the stored Raft state, because one apply
    /// call can write several batches. A replay skips the entries up to here.
    pub(crate) applied: LogIndex,
    /// How many commands of the next entry are in the store too.
    pub(crate) partial_commands: u32,
    /// The highest timestamp in the log, outcomes included.
    pub(crate) max_timestamp: Timestamp,
    /// The feature level at which the log is applied. Apply's behavior may depend on this, but never on the binary's
    /// version.
    pub(crate) level: u32,
    /// The highest snapshot timestamp that a leader may give to a reader.
    pub(crate) horizon: Timestamp,
    /// Reads and validations below this timestamp are refused.
    pub(crate) gc_threshold: Timestamp,
    /// Each gateway's low watermark. The outcomes of its transactions with ids below the watermark may be dropped.
    pub(crate) watermarks: BTreeMap<GatewayId, TxnId>,
    /// The highest known incarnation of each instance. Processes with a lower incarnation have ended.
    pub(crate) incarnations: BTreeMap<u32, u32>,
    /// Transactions that stage writes here, prepared ones included.
    pub(crate) staged: BTreeMap<TxnId, StagedRecord>,
    /// Ended transactions whose staged writes are not yet installed or dropped.
    pub(crate) backlog: Backlog,
    pub(crate) loads: Loads,
    /// Prepare timestamps of prepared transactions.
    pub(crate) prepared: BTreeMap<TxnId, Timestamp>,
    /// The replica sets that were removed or replaced.
    pub(crate) set_replacements: Vec<SetReplacement>,
    /// The outcomes of multi-set commits above this timestamp are kept for lagging replicas.
    pub(crate) outcomes_released: Timestamp,
    /// The timestamp of the last abort of a transaction that involved a lost replica set. That transaction's writes may
    /// have been read at any lower snapshot (rule 28, early lock release).
    pub(crate) last_orphan_abort: Timestamp,
    pub(crate) ledger: EpochLedger,
    /// The approximate bytes of rows that were replaced or deleted since the first epoch was marked. It only helps the
    /// leader decide how long to keep old versions, because it can differ between elements after a crash within a large
    /// transaction.
    pub(crate) superseded_bytes: u64,
    /// The journal's state, while a hold keeps an epoch readable (see `ledger`). It may differ between elements, and
    /// never affects a command's result.
    pub(crate) journal: Option<Journal>,
}

impl ReplicatedState {
    /// The log index that covers everything in the store, including a partly applied entry.
    pub(crate) fn covering_index(&self) -> LogIndex {
        self.applied + u64::from(self.partial_commands > 0)
    }

    /// Whether the transaction is below its gateway's watermark, so that its outcome may have been dropped.
    pub(crate) fn is_forgotten(&self, txn: TxnId) -> bool {
        self.watermarks.get(&txn.gateway()).is_some_and(|below| txn < *below)
    }

    /// Whether the gateway process is known to have ended.
    pub(crate) fn is_gateway_dead(&self, gateway: GatewayId) -> bool {
        self.incarnations.get(&gateway.instance()).is_some_and(|running| gateway.incarnation() < *running)
    }

    pub(crate) fn thresholds(&self) -> Thresholds {
        Thresholds {
            gc_threshold: self.gc_threshold,
            pinned: self.ledger.pinned(),
            watermarks: self.watermarks.clone(),
            outcomes_released: self.outcomes_released,
            aborted_loads: self.loads.aborted.keys().copied().collect(),
            level: self.level,
        }
    }
}

pub(crate) struct Store {
    kv: Arc<dyn Kv>,
    /// The same object as `kv`.
    resolving: Arc<ResolvingKv>,
    path: PathBuf,
    durable_thresholds: Arc<DurableThresholds>,
    outcome_filter: OutcomeFilter,
    gaps: Gaps,
    backlog: SharedBacklog,
    windows: Windows,
}

pub(crate) struct OpenedStore {
    pub(crate) store: Store,
    pub(crate) replicated: ReplicatedState,
    pub(crate) prepared: Vec<(TxnId, PrepareRecord)>,
    pub(crate) raft_state: Option<Bytes>,
}

impl Store {
    pub(crate) fn open(location: &StoreLocation) -> Result<OpenedStore, StoreError> {
        let durable = Arc::new(DurableThresholds::default());
        let (kv, path): (Arc<dyn Kv>, PathBuf) = match location {
            StoreLocation::Directory { path, memory, create } => {
                let init: Option<InitStore<'_>> = if *create { Some(&|kv| kv.write(&initial_batch())) } else { None };
                (Arc::new(RocksKv::open(path, memory, &durable, init)?), path.clone())
            }
            StoreLocation::Memory(disk) => {
                let is_new = disk.is_empty();
                let kv = MemoryKv::open(disk, &durable);
                if is_new {
                    kv.write(&initial_batch())?;
                    kv.flush()?;
                }
                (Arc::new(kv), PathBuf::from("(memory)"))
            }
        };
        let (outcome_filter, gaps, backlog, windows) = Default::default();
        let pool = match location {
            StoreLocation::Directory { memory, .. } => memory.resident_pool().clone(),
            StoreLocation::Memory(_) => Arc::new(ResidentPool::tiny()),
        };
        let resolving = Arc::new(ResolvingKv::new(kv, &pool, path.clone()));
        let store = Store {
            kv: resolving.clone(),
            resolving,
            path,
            durable_thresholds: durable,
            outcome_filter,
            gaps,
            backlog,
            windows,
        };
        let level = store.read_format()?;
        let (replicated, prepared) = store.load(level)?;
        store.durable_thresholds.set(replicated.thresholds());
        store.load_outcome_filter()?;
        if replicated.journal.is_none() {
            store.remove_ended_journal()?;
        }
        store.set_backlog(&replicated.backlog);
        store.resolving.set_open_loads(&replicated.loads.open);
        let raft_state = store.get(Family::Meta, KEY_RAFT_STATE)?;
        Ok(OpenedStore { store, replicated, prepared, raft_state })
    }

    fn read_format(&self) -> Result<u32, StoreError> {
        let foreign = |cause: &str| StoreError::Foreign { path: self.path.clone(), cause: cause.to_owned() };
        let format = self.get(Family::Meta, KEY_FORMAT)?.ok_or_else(|| foreign("it has no format record"))?;
        let (magic, version) =
            format.split_at_checked(MAGIC.len()).ok_or_else(|| foreign("its format record is short"))?;
        if magic != MAGIC {
            return Err(foreign("its format record is not ours"));
        }
        let version = u32::from_be_bytes(version.try_into().map_err(|_| foreign("its format record is cut"))?);
        if !(FIRST_LEVEL..=NEWEST_LEVEL).contains(&version) {
            return Err(StoreError::Version { path: self.path.clone(), found: version });
        }
        Ok(version)
    }

    fn load_position(&self, replicated: &mut ReplicatedState) -> Result<(), StoreError> {
        let meta = |_: DecodeError| self.malformed(Family::Meta);
        let Some(mut reader) = self.get(Family::Meta, KEY_POSITION)?.map(Reader::new) else { return Ok(()) };
        replicated.applied = reader.u64().map_err(meta)?;
        replicated.partial_commands = reader.u32().map_err(meta)?;
        replicated.max_timestamp = reader.timestamp().map_err(meta)?;
        if !reader.is_empty() {
            replicated.superseded_bytes = reader.varint().map_err(meta)?;
        }
        if !reader.is_empty() {
            let since = reader.timestamp().map_err(meta)?;
            replicated.journal = Some(Journal { since, bytes: reader.varint().map_err(meta)? });
        }
        Ok(())
    }

    fn load(&self, level: u32) -> Result<(ReplicatedState, Vec<(TxnId, PrepareRecord)>), StoreError> {
        let meta = |_: DecodeError| self.malformed(Family::Meta);
        let mut replicated = ReplicatedState { level, ledger: self.ledger()?, ..ReplicatedState::default() };
        self.load_position(&mut replicated)?;
        if let Some(value) = self.get(Family::Meta, KEY_THRESHOLDS)? {
            let mut reader = Reader::new(value);
            replicated.horizon = reader.timestamp().map_err(meta)?;
            replicated.gc_threshold = reader.timestamp().map_err(meta)?;
        }
        if let Some(value) = self.get(Family::Meta, KEY_SET_REPLACEMENTS)? {
            replicated.set_replacements = record::read_set_replacements(&mut Reader::new(value)).map_err(meta)?;
        }
        if let Some(value) = self.get(Family::Meta, KEY_REVOKED)? {
            replicated.last_orphan_abort = Reader::new(value).timestamp().map_err(meta)?;
        }
        if let Some(value) = self.get(Family::Meta, KEY_RELEASED)? {
            replicated.outcomes_released = Reader::new(value).timestamp().map_err(meta)?;
        }
        let mut visit = |key: &[u8], value: &[u8]| {
            let damaged = || self.malformed(Family::Meta);
            match key.split_first() {
                Some((&PREFIX_WATERMARK, rest)) => {
                    let gateway = GatewayId(u32::from_be_bytes(rest.try_into().map_err(|_| damaged())?));
                    let below = record::decode_txn(value).ok_or_else(damaged)?;
                    replicated.watermarks.insert(gateway, below);
                }
                Some((&PREFIX_INCARNATION, rest)) => {
                    let instance = u32::from_be_bytes(rest.try_into().map_err(|_| damaged())?);
                    let incarnation = u32::from_be_bytes(value.try_into().map_err(|_| damaged())?);
                    replicated.incarnations.insert(instance, incarnation);
                }
                Some((&PREFIX_STAGED, rest)) => {
                    let txn = record::decode_txn(rest).ok_or_else(damaged)?;
                    let staged = StagedRecord::decode(Bytes::copy_from_slice(value)).map_err(|_| damaged())?;
                    replicated.staged.insert(txn, staged);
                }
                Some((&PREFIX_BACKLOG, rest)) => {
                    let txn = record::decode_txn(rest).ok_or_else(damaged)?;
                    replicated.backlog.insert(txn, postcard::from_bytes(value).map_err(|_| damaged())?);
                }
                Some((&PREFIX_OPEN_LOAD, rest)) => {
                    let txn = record::decode_txn(rest).ok_or_else(damaged)?;
                    replicated.loads.open.insert(txn, postcard::from_bytes(value).map_err(|_| damaged())?);
                }
                Some((&PREFIX_ABORTED_LOAD, rest)) => {
                    let txn = record::decode_txn(rest).ok_or_else(damaged)?;
                    let at = u64::from_be_bytes(value.try_into().map_err(|_| damaged())?);
                    replicated.loads.aborted.insert(txn, Timestamp(at));
                }
                _ => {}
            }
            Ok(ControlFlow::Continue(()))
        };
        // Skip the journal and the committed loads, which can be many.
        self.kv.scan(Family::Meta, KeyRange::default().split(&[PREFIX_JOURNAL]).0, &mut visit)?;
        self.kv.scan(Family::Meta, KeyRange::default().split(&[PREFIX_COMMITTED_LOAD + 1]).1, &mut visit)?;
        let mut prepared = Vec::new();
        self.kv.scan(Family::Prepared, KeyRange::default(), &mut |key, value| {
            let txn = record::decode_txn(key).ok_or_else(|| self.malformed(Family::Prepared))?;
            let record = self.decode_prepared(Bytes::copy_from_slice(value))?;
            replicated.prepared.insert(txn, record.at);
            prepared.push((txn, record));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((replicated, prepared))
    }

    /// Makes all earlier writes durable. `replicated` must be a state that these writes include.
    pub(crate) fn flush(&self, replicated: &ReplicatedState) -> Result<(), StoreError> {
        self.kv.flush()?;
        self.durable_thresholds.set(replicated.thresholds());
        Ok(())
    }

    pub(crate) fn checkpoint(&self, target: &Path) -> Result<(), StoreError> {
        self.kv.checkpoint(target)
    }

    pub(crate) fn compact(&self) -> Result<(), StoreError> {
        self.kv.compact()
    }

    pub(crate) fn write(&self, batch: Batch) -> Result<(), StoreError> {
        self.write_through_caches(batch, &[], |batch| self.kv.write(&batch))
    }

    fn write_through_caches(
        &self,
        batch: Batch,
        committed_loads: &[Range<Bytes>],
        write: impl FnOnce(Batch) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.outcome_filter.record(&batch);
        self.gaps.wrap_write(batch, committed_loads, write)
    }

    /// Passes the newest version of a row to `found`, and returns whether there is one.
    fn version(&self, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError> {
        if let Some(backlog) = self.backlog()
            && let Some(version) = self.backlog_version(&backlog, key)?
        {
            found(&version);
            return Ok(true);
        }
        self.kv.get(Family::Rows, key, found)
    }

    pub(crate) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let mut value = None;
        self.kv.get(family, key, &mut |found| value = Some(Bytes::copy_from_slice(found)))?;
        Ok(value)
    }

    pub(crate) fn outcome(&self, txn: TxnId) -> Result<Option<Outcome>, StoreError> {
        Ok(self.outcome_with_kind(txn)?.map(|(outcome, _)| outcome))
    }

    pub(crate) fn outcome_with_kind(&self, txn: TxnId) -> Result<Option<(Outcome, OutcomeKind)>, StoreError> {
        if !self.outcome_filter.may_contain(txn) {
            return Ok(None);
        }
        let mut outcome = None;
        self.kv.get(Family::Outcomes, &record::txn_key(txn), &mut |value| {
            outcome = Some(record::decode_stored_outcome(value))
        })?;
        outcome.transpose().map_err(|_| self.malformed(Family::Outcomes))
    }

    pub(crate) fn prepared(&self, txn: TxnId) -> Result<Option<PrepareRecord>, StoreError> {
        self.get(Family::Prepared, &record::txn_key(txn))?.map(|value| self.decode_prepared(value)).transpose()
    }

    fn decode_prepared(&self, value: Bytes) -> Result<PrepareRecord, StoreError> {
        PrepareRecord::decode_from(&mut Reader::new(value)).map_err(|_| self.malformed(Family::Prepared))
    }

    pub(crate) fn malformed(&self, family: Family) -> StoreError {
        StoreError::Record { path: self.path.clone(), family: family.name() }
    }

    pub(crate) fn kv(&self) -> &Arc<dyn Kv> {
        &self.kv
    }
}

fn initial_batch() -> Batch {
    let mut batch = Batch::default();
    batch.put_format(FIRST_LEVEL);
    batch
}

/// Writes to the `meta` family.
impl Batch {
    pub(crate) fn put_format(&mut self, version: u32) {
        self.put(Family::Meta, KEY_FORMAT, [MAGIC.as_slice(), &version.to_be_bytes()].concat());
    }

    pub(crate) fn put_raft_state(&mut self, raft_state: Bytes) {
        self.put(Family::Meta, KEY_RAFT_STATE, raft_state);
    }

    pub(crate) fn put_position(&mut self, replicated: &ReplicatedState) {
        let mut value = Vec::with_capacity(32);
        value.extend_from_slice(&replicated.applied.to_be_bytes());
        codec::put_varint(&mut value, u64::from(replicated.partial_commands));
        codec::put_timestamp(&mut value, replicated.max_timestamp);
        if replicated.superseded_bytes > 0 || replicated.journal.is_some() {
            codec::put_varint(&mut value, replicated.superseded_bytes);
        }
        if let Some(Journal { since, bytes }) = replicated.journal {
            codec::put_timestamp(&mut value, since);
            codec::put_varint(&mut value, bytes);
        }
        self.put(Family::Meta, KEY_POSITION, value);
    }

    pub(crate) fn put_thresholds(&mut self, replicated: &ReplicatedState) {
        let mut value = Vec::with_capacity(16);
        codec::put_timestamp(&mut value, replicated.horizon);
        codec::put_timestamp(&mut value, replicated.gc_threshold);
        self.put(Family::Meta, KEY_THRESHOLDS, value);
    }

    pub(crate) fn put_watermark(&mut self, gateway: GatewayId, below: TxnId) {
        self.put(Family::Meta, prefixed(PREFIX_WATERMARK, &gateway.0.to_be_bytes()), record::txn_key(below));
    }

    pub(crate) fn put_set_replacements(&mut self, set_replacements: &[SetReplacement]) {
        let mut value = Vec::new();
        record::put_set_replacements(&mut value, set_replacements);
        self.put(Family::Meta, KEY_SET_REPLACEMENTS, value);
    }

    pub(crate) fn put_outcomes_released(&mut self, up_to: Timestamp) {
        self.put(Family::Meta, KEY_RELEASED, up_to.0.to_be_bytes());
    }

    pub(crate) fn put_last_orphan_abort(&mut self, at: Timestamp) {
        self.put(Family::Meta, KEY_REVOKED, at.0.to_be_bytes());
    }

    pub(crate) fn put_incarnation(&mut self, instance: u32, incarnation: u32) {
        self.put(Family::Meta, prefixed(PREFIX_INCARNATION, &instance.to_be_bytes()), incarnation.to_be_bytes());
    }

    pub(crate) fn put_staged_record(&mut self, txn: TxnId, staged: &StagedRecord) {
        self.put(Family::Meta, prefixed(PREFIX_STAGED, &record::txn_key(txn)), staged.encode());
    }

    pub(crate) fn delete_staged_record(&mut self, txn: TxnId) {
        self.delete(Family::Meta, prefixed(PREFIX_STAGED, &record::txn_key(txn)));
    }
}

fn prefixed(prefix: u8, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + rest.len());
    key.push(prefix);
    key.extend_from_slice(rest);
    key
}
