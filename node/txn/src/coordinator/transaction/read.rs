//! Reads at the transaction's snapshot, or at that of one of its read views.
//!
//! All results of one call are read at the same snapshot, even if they come from several replica sets. Whenever the
//! snapshot advances, the call starts over in every set. `fetch` decides where each set is read.
//!
//! Rare branches are boxed, because a future is as large as its largest branch and is copied at every call level.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{try_join, try_join_all};

use super::fetch::FetchState;
use super::{ReadView, SetReads, Transaction, TxnPart};
use crate::clock::Timestamp;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::global_snapshot::GlobalSnapshot;
use crate::protocol::{LogIndex, ReadOp, ReadResponse, ReadResult, SetId, WaitPolicy, is_system_key};

/// The most times that one read advances the snapshot past uncertain versions before it gives up (40001).
const ADVANCES_MAX: usize = 100;

/// A scan of the rows of `[start, end)`.
#[derive(Clone, Debug)]
pub struct ScanRange {
    /// First key.
    pub start: Bytes,
    /// First key after the range.
    pub end: Bytes,
    /// Descending order.
    pub reverse: bool,
    /// The most stored rows in the page, at least 1. Buffered writes may add as many again, or a few dozen.
    pub rows_max: u32,
    /// The page ends once it has this many bytes.
    pub bytes_max: u32,
    /// A plan to run at the element, unless the transaction has written into the range.
    pub pushdown: Option<ScanPushdown>,
    /// Only matching rows matter to the reader (see [`crate::protocol::PredicateRead`]). Ignored below feature level 2
    /// and in read views.
    pub predicate: Option<Bytes>,
}

/// A [pushdown plan](crate::traits::PushdownEngine) for a scan, and the limits of its input for one page.
#[derive(Clone, Debug)]
pub struct ScanPushdown {
    /// The encoded plan.
    pub plan: Bytes,
    /// The most input rows, at least 1.
    pub rows_max: u32,
    /// The page ends after this many bytes of input.
    pub bytes_max: u32,
    /// Makes the scan a [join](crate::protocol::JoinRead), which must be forward. Its plan always runs, and sees none
    /// of the transaction's writes, so the caller checks [`Transaction::has_written_in`] before the first page.
    pub joined: Option<Vec<JoinedRange>>,
}

/// A range in which a join looks up rows. Every page depends on all of it.
#[derive(Clone, Debug)]
pub struct JoinedRange {
    /// First key.
    pub start: Bytes,
    /// First key after the range.
    pub end: Bytes,
    /// As [`ScanRange::predicate`].
    pub predicate: Option<Bytes>,
}

/// One page of a scan, including the transaction's own writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys and values in scan order.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The pushdown plan's output, or its error for the first row. If this is set, `rows` is empty.
    pub output: Option<Result<Bytes, Bytes>>,
    /// The next page's `start`, or its `end` in a descending scan. `None` if the range is complete.
    pub resume: Option<Bytes>,
}

/// The reads of one call in one replica set, and their results so far.
pub(super) struct SetRequest<'a> {
    part_id: usize,
    reads: &'a [ReadOp],
    /// This many of the reads must be executed. The others are left out if the response is full.
    required: usize,
    pub(super) results: Vec<ReadResult>,
    /// The state of the last attempt, until `finish_fetch` applies it to the transaction.
    state: Option<FetchState>,
    /// The snapshot must advance to this timestamp (rule 3, uncertainty interval).
    uncertain: Option<Timestamp>,
    /// If set, the read waits at most this long for another transaction's write intent. It then fails with
    /// [`RetryCause::Lock`], which names the intent's key.
    pub(super) intent_wait_ms: Option<u32>,
    /// Hides the transaction's own staged writes.
    pub(super) skips_staged: bool,
}

impl<'a> SetRequest<'a> {
    pub(super) fn new(part_id: usize, reads: &'a [ReadOp], required: usize) -> Self {
        SetRequest {
            part_id,
            reads,
            required,
            results: Vec::new(),
            state: None,
            uncertain: None,
            intent_wait_ms: None,
            skips_staged: false,
        }
    }

    fn is_pending(&self) -> bool {
        self.results.len() < self.required
    }

    /// Makes one attempt. `index` is the snapshot's log index, if it was requested in a batch with other sets.
    async fn attempt(
        &mut self,
        reader: &Transaction,
        wait_policy: WaitPolicy,
        index: Option<LogIndex>,
    ) -> Result<(), TxnError> {
        // Set `holds_locks`, because only then does a timeout report the key of the blocking intent.
        let wait_policy = self.intent_wait_ms.map_or(wait_policy, |limit_ms| WaitPolicy {
            holds_locks: true,
            limit_ms,
            ..wait_policy
        });
        // A replica shows staged writes only to a request that names their transaction.
        let wait_policy = WaitPolicy { txn: wait_policy.txn.filter(|_| !self.skips_staged), ..wait_policy };
        let left = &self.reads[self.results.len()..];
        let fetch = reader.start_fetch(self.part_id, wait_policy, self.state.get_or_insert_default()).with_index(index);
        match fetch.read(left).await? {
            ReadResponse::Rows(rows) if !(1..=left.len()).contains(&rows.len()) => {
                return Err(TxnError::Fatal(format!("{} reads were answered by {} results", left.len(), rows.len())));
            }
            ReadResponse::Rows(rows) if self.results.is_empty() => self.results = rows,
            ReadResponse::Rows(rows) => self.results.extend(rows),
            ReadResponse::Uncertain(to) => self.uncertain = Some(to),
        }
        Ok(())
    }
}

impl TxnPart {
    /// Whether the reads may cover a write that this transaction has staged.
    pub(super) fn has_staged(&self, reads: &[ReadOp]) -> bool {
        self.staged_keys.as_ref().is_some_and(|keys| reads.iter().any(|read| keys.overlaps(read)))
    }

    pub(super) fn has_written_in(&self, start: &Bytes, end: &Bytes) -> bool {
        self.staged_keys.as_ref().is_some_and(|keys| keys.overlaps_range(start, end))
            || self.writes.has_writes_in(start, end)
    }
}

pub(super) fn is_system_read(read: &ReadOp) -> bool {
    matches!(read, ReadOp::Get { key } if is_system_key(key))
}

pub(super) fn value_of(result: ReadResult) -> Result<Option<Bytes>, TxnError> {
    match result {
        ReadResult::Value(value) => Ok(value),
        page => Err(TxnError::Fatal(format!("a value was expected, {page:?} came"))),
    }
}

impl Transaction {
    /// Reads keys of one set at the snapshot, including own writes. Returns one value for each key.
    pub fn get<'a>(
        &'a mut self,
        set: SetId,
        keys: &'a [Bytes],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, TxnError>> + 'a {
        self.get_with_view(None, set, keys, false)
    }

    /// Whether the write buffer holds a write to the key.
    pub fn has_buffered_write(&self, set: SetId, key: &[u8]) -> bool {
        let part_id = self.parts.iter().position(|part| part.link.set == set);
        part_id.is_some_and(|part_id| self.own_write(part_id, key).is_some())
    }

    /// Whether the transaction may have written a key of `[start, end)` in any set.
    pub fn has_written_in(&self, start: &Bytes, end: &Bytes) -> bool {
        self.parts.iter().any(|part| part.has_written_in(start, end))
    }

    /// Whether the write buffer holds a deletion of the key.
    pub fn has_buffered_delete(&self, set: SetId, key: &[u8]) -> bool {
        let part_id = self.parts.iter().position(|part| part.link.set == set);
        part_id.is_some_and(|part_id| self.own_write(part_id, key) == Some(&None))
    }

    /// Like [`Transaction::get`], but allowed after staging has failed, so that the caller can check whether the
    /// staging error is still valid. Only for keys that the transaction does not write.
    pub fn get_after_staging_failure<'a>(
        &'a mut self,
        set: SetId,
        keys: &'a [Bytes],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, TxnError>> + 'a {
        self.get_with_view(None, set, keys, true)
    }

    pub(super) async fn get_with_view(
        &mut self,
        view: Option<&mut ReadView>,
        set: SetId,
        keys: &[Bytes],
        after_staging_failure: bool,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        if !after_staging_failure {
            self.check_usable()?;
        }
        if self.reads_spilled_images() && !after_staging_failure {
            let batch = [SetReads { set, keys: keys.to_vec(), ranges: Vec::new() }];
            return Ok(Box::pin(self.read_batch(view, &batch)).await?.pop().unwrap_or_default().values);
        }
        let part_id = self.part(set);
        self.check_mark(keys.iter())?;
        let reads: Vec<ReadOp> = keys
            .iter()
            .filter(|key| self.own_write(part_id, key).is_none())
            .map(|key| ReadOp::Get { key: key.clone() })
            .collect();
        if self.staging.is_some() && self.parts[part_id].has_staged(&reads) {
            Box::pin(self.await_staging()).await?;
        }
        let (reader, reader_part) = self.reader(view, part_id);
        let results = reader.read(reader_part, &reads).await?;
        for (read, result) in reads.into_iter().zip(&results) {
            if let ReadOp::Get { key } = read {
                reader.record_key(reader_part, key, matches!(result, ReadResult::Value(Some(_))));
            }
        }
        let mut results = results.into_iter();
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            if let Some(own) = self.own_write(part_id, key) {
                values.push(own.clone());
                continue;
            }
            let result = results.next().ok_or_else(|| TxnError::Fatal("a read was answered in part".into()))?;
            values.push(value_of(result)?);
        }
        Ok(values)
    }

    /// Records the read of a key for validation and for the counters.
    pub(super) fn record_key(&mut self, part_id: usize, key: Bytes, exists: bool) {
        self.rows_read += u64::from(exists && !is_system_key(&key));
        self.parts[part_id].read_set.add_key(self.markers.of(&key).unwrap_or(key));
    }

    /// Reads one page of a range in one set at the snapshot, including own writes. The span that it covers joins the
    /// read set.
    pub async fn scan(&mut self, set: SetId, range: &ScanRange) -> Result<Page, TxnError> {
        self.scan_with_view(None, set, range).await
    }

    pub(super) async fn scan_with_view(
        &mut self,
        view: Option<&mut ReadView>,
        set: SetId,
        range: &ScanRange,
    ) -> Result<Page, TxnError> {
        let batch = [SetReads { set, keys: Vec::new(), ranges: vec![range.clone()] }];
        let page = self.read_batch(view, &batch).await?.pop().and_then(|mut results| results.pages.pop());
        page.ok_or_else(|| TxnError::Fatal("a scan was answered without a page".into()))
    }

    /// Takes a global snapshot, at which reads need no validation however much is written meanwhile (rule 17, global
    /// read snapshots). `sets` must be all sets that take part in commits, even those that are not read. For read-only
    /// transactions, before their first read.
    ///
    /// Returns `false` if no snapshot can be taken now, for example because a set has no leader. The transaction then
    /// validates its reads as usual.
    pub async fn take_global_snapshot(&mut self, sets: &[SetId]) -> Result<bool, TxnError> {
        self.take_snapshot_of_sets(sets, false).await
    }

    /// [`Transaction::take_global_snapshot`] of only the sets that will be read, which needs feature level 4. A read in
    /// another set is still correct, but makes the transaction validate all its reads.
    pub async fn take_partial_snapshot(&mut self, sets: &[SetId]) -> Result<bool, TxnError> {
        self.take_snapshot_of_sets(sets, true).await
    }

    /// Whether the transaction could still take a global snapshot.
    pub fn may_take_global_snapshot(&self) -> bool {
        self.snapshot.is_none() && !self.has_writes_or_locks() && !self.options.shared_locks
    }

    async fn take_snapshot_of_sets(&mut self, sets: &[SetId], is_partial: bool) -> Result<bool, TxnError> {
        self.check_usable()?;
        if !self.may_take_global_snapshot() {
            return Ok(false);
        }
        let Some(global_snapshot) = Box::pin(self.shared.request_global_snapshot(sets, is_partial)).await? else {
            return Ok(false);
        };
        self.begin_at_global_snapshot(global_snapshot);
        Ok(true)
    }

    pub(super) fn begin_at_global_snapshot(&mut self, global_snapshot: Arc<GlobalSnapshot>) {
        self.round_trips += if global_snapshot.indexes.len() > 1 { 3 } else { 2 };
        self.set_snapshot(global_snapshot.at);
        self.global_snapshot = Some(global_snapshot);
    }

    pub(super) async fn read(&mut self, part_id: usize, reads: &[ReadOp]) -> Result<Vec<ReadResult>, TxnError> {
        if reads.is_empty() {
            return Ok(Vec::new());
        }
        let mut request = SetRequest::new(part_id, reads, reads.len());
        self.read_sets(std::slice::from_mut(&mut request)).await?;
        Ok(request.results)
    }

    /// Executes the requests, which name different sets, in parallel and at one snapshot. Adds nothing to the read set.
    pub(super) async fn read_sets(&mut self, requests: &mut [SetRequest<'_>]) -> Result<(), TxnError> {
        if self.options.shared_locks {
            Box::pin(self.lock_reads_shared(requests)).await?;
        }
        if self.has_local_snapshot
            && requests.iter().any(|request| self.snapshot_origin != Some(self.parts[request.part_id].link.set))
        {
            return Box::pin(self.read_beyond_local_snapshot(requests)).await;
        }
        self.read_at_snapshot(requests).await
    }

    pub(super) async fn read_at_snapshot(&mut self, requests: &mut [SetRequest<'_>]) -> Result<(), TxnError> {
        if let [first, _, ..] = requests
            && self.snapshot.is_none()
        {
            // Reads in several sets are validated anyway, so the snapshot needs no leadership check.
            Box::pin(self.advance_to_latest(self.parts[first.part_id].link.set)).await?;
        }
        if requests.iter().any(|request| self.would_miss_acknowledged(request.part_id, request.reads)) {
            Box::pin(self.advance_past_uncertain(self.last_acknowledged)).await?;
        }
        self.validated = false;
        let mut max_round_trips = 0;
        for request in requests.iter_mut() {
            if let Some((result, round_trips)) = self.take_prefetched(request.part_id, request.reads) {
                request.results.push(result);
                max_round_trips = max_round_trips.max(round_trips);
            }
        }
        self.round_trips += max_round_trips;
        let mut advances = 0;
        while requests.iter().any(SetRequest::is_pending) {
            let attempt = self.attempt_all(requests).await;
            let uncertain = requests.iter_mut().filter_map(|request| request.uncertain.take()).max();
            match (attempt, uncertain) {
                // This set's GC threshold may be above the snapshot because its clock is far ahead. A retry would fail
                // in the same way, so advance the snapshot instead.
                (Err(TxnError::Retry { cause: RetryCause::SnapshotTooOld, .. }), _)
                    if advances == 0 && self.global_snapshot.is_none() =>
                {
                    let sets: Vec<SetId> =
                        requests.iter().map(|request| self.parts[request.part_id].link.set).collect();
                    Box::pin(self.advance_to_latest_in(&sets)).await?;
                }
                (Err(error), _) => return Err(error),
                (Ok(()), None) => continue,
                (Ok(()), Some(_)) if advances == ADVANCES_MAX => return Err(TxnError::conflict()),
                (Ok(()), Some(to)) => Box::pin(self.advance_past_uncertain(to)).await?,
            }
            advances += 1;
            // The advance has validated only the reads of earlier calls, so this call starts over.
            if !self.shared.config.faults.keep_stale_batch {
                requests.iter_mut().for_each(|request| request.results.clear());
            }
        }
        Ok(())
    }

    async fn lock_reads_shared(&mut self, requests: &[SetRequest<'_>]) -> Result<(), TxnError> {
        let mut in_order: Vec<&SetRequest<'_>> = requests.iter().collect();
        // All transactions lock the sets in the same order, which avoids deadlocks.
        in_order.sort_unstable_by_key(|request| self.parts[request.part_id].link.set);
        for request in in_order {
            self.lock_shared(request.part_id, request.reads).await?;
        }
        Ok(())
    }

    /// Makes one attempt at each pending request. With more than one, the transaction must have its snapshot.
    async fn attempt_all(&mut self, requests: &mut [SetRequest<'_>]) -> Result<(), TxnError> {
        let wait_policy = self.wait_policy(self.shared.config.lock_timeout);
        let attempt = if let [request] = requests {
            request.attempt(self, wait_policy, None).await
        } else {
            Box::pin(self.attempt_in_parallel(requests, wait_policy)).await
        };
        let mut max_round_trips = 0;
        for request in requests {
            if let Some(state) = request.state.take() {
                max_round_trips = max_round_trips.max(state.requests);
                self.parts[request.part_id].was_read = true;
                self.finish_fetch(request.part_id, state);
            }
        }
        self.round_trips += max_round_trips;
        attempt
    }

    /// Attempts the pending requests in parallel. If many sets first need a log index for a local read, those indexes
    /// are requested with one message per instance.
    async fn attempt_in_parallel(
        &self,
        requests: &mut [SetRequest<'_>],
        wait_policy: WaitPolicy,
    ) -> Result<(), TxnError> {
        let sets_min = self.shared.config.batch_sets_min;
        let batches = self.options.batches && requests.len() >= sets_min && !self.has_writes_or_locks();
        let (mut batched, mut others) = (Vec::new(), Vec::new());
        for request in requests.iter_mut().filter(|request| request.is_pending()) {
            let is_batched = batches && self.lacks_index(request.part_id, request.reads);
            if is_batched { batched.push(request) } else { others.push(request) }
        }
        if batched.len() < sets_min {
            others.append(&mut batched);
        }
        let links = batched.iter().map(|request| &*self.parts[request.part_id].link).collect();
        let after_batch = async {
            let mut attempts = Vec::with_capacity(batched.len());
            let indexes = self.shared.snapshots(links, self.snapshot, true).await?;
            for (request, granted) in batched.into_iter().zip(indexes) {
                attempts.push(request.attempt(self, wait_policy, Some(granted.index)));
            }
            try_join_all(attempts).await
        };
        let mut attempts = Vec::with_capacity(others.len());
        for request in others {
            attempts.push(request.attempt(self, wait_policy, None));
        }
        try_join(after_batch, try_join_all(attempts)).await.map(drop)
    }

    /// Whether the snapshot may miss a commit that this gateway has acknowledged. The set that issues a snapshot keeps
    /// it below that set's proposals in flight, so another set may already have committed above the snapshot.
    /// Validation would detect the missed commit, but a client must not conflict with its own previous transaction.
    /// Reads of system rows are exempt: those rows change too rarely to justify an extra message.
    fn would_miss_acknowledged(&self, part_id: usize, reads: &[ReadOp]) -> bool {
        self.snapshot.is_some_and(|snapshot| snapshot < self.last_acknowledged)
            && self.snapshot_origin.is_some_and(|origin| origin != self.parts[part_id].link.set)
            && self.global_snapshot.is_none()
            && !reads.iter().all(is_system_read)
    }

    pub(super) fn snapshot_below(&self, to: Timestamp) -> Result<Timestamp, TxnError> {
        let below = |from: &Timestamp| *from < to;
        self.snapshot.filter(below).ok_or_else(|| TxnError::Fatal(format!("{:?} was to move to {to}", self.snapshot)))
    }

    /// See rule 3 (uncertainty interval).
    async fn advance_past_uncertain(&mut self, to: Timestamp) -> Result<(), TxnError> {
        self.snapshot_below(to)?;
        if self.staging.is_none() && self.parts.iter().all(|part| part.read_set.is_empty()) {
            // Nothing was read, so no validation is needed. The new snapshot still includes everything acknowledged
            // before the transaction began.
            self.set_snapshot(to);
            for part in &mut self.parts {
                part.index = None;
            }
            return Ok(());
        }
        self.advance_snapshot(to).await
    }

    /// Advances the snapshot to a set's current state, if all earlier reads are unchanged.
    pub async fn advance_to_latest(&mut self, set: SetId) -> Result<(), TxnError> {
        self.advance_to_latest_in(&[set]).await
    }

    /// [`Transaction::advance_to_latest`] for several sets in parallel. The snapshot moves at most once.
    pub async fn advance_to_latest_in(&mut self, sets: &[SetId]) -> Result<(), TxnError> {
        let parts: Vec<usize> = sets.iter().map(|set| self.part(*set)).collect();
        self.has_unconfirmed_reads |= !sets.is_empty();
        let links = parts.iter().map(|part_id| &*self.parts[*part_id].link).collect();
        let granted = self.shared.snapshots(links, None, self.options.batches).await?;
        let Some((part_id, latest)) = parts.into_iter().zip(granted).max_by_key(|(_, latest)| latest.snapshot) else {
            return Ok(());
        };
        self.round_trips += 1;
        match self.snapshot {
            Some(snapshot) if latest.snapshot <= snapshot => return Ok(()),
            Some(_) => self.advance_snapshot(latest.snapshot).await?,
            None => {
                self.snapshot_origin = Some(self.parts[part_id].link.set);
                self.set_snapshot(latest.snapshot);
            }
        }
        self.parts[part_id].index = Some(latest.index);
        Ok(())
    }
}
