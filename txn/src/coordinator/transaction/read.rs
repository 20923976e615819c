//! Reads at the transaction's snapshot, or at that of one of its views.
//!
//! A mere reader asks the leader what a replica must have applied, together with all other sessions, and reads at this
//! instance's own element. Whoever writes anyway waits for no element: unless its own is known to have the rows, it asks the leader for them, without
//! proof, since commit validates.
//!
//! Futures are as large as their largest branch and are copied at every level, so what a plain read does not come to is boxed.

use bytes::Bytes;

use super::{Part, Transaction, View};
use crate::clock::Timestamp;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::lane::Want;
use crate::coordinator::shared::unexpected;
use crate::protocol::{
    LogIndex, Operation, ReadAnswer, ReadOp, ReadResult, Reply, Search, SetId, UNSETTLED, is_system_key,
};
use crate::traits::LocalReads;

/// How often one read moves the snapshot past uncertain versions before it gives up (40001).
const MOVES_MAX: usize = 100;

/// What to scan: the rows of `[start, end)`.
#[derive(Clone, Debug)]
pub struct ScanRange {
    /// First key.
    pub start: Bytes,
    /// First key after the range.
    pub end: Bytes,
    /// Descending order.
    pub reverse: bool,
    /// The most stored rows of the page, at least 1; own writes come on top.
    pub rows_max: u32,
    /// Ends the page once so many bytes are in it.
    pub bytes_max: u32,
    /// Run over the rows where they are, unless the transaction has written into the range.
    pub program: Option<ScanProgram>,
    /// Only rows that meet it matter to the reader: see [`Search`]. Heeded from feature level 2 on, and not in views.
    pub condition: Option<Bytes>,
}

/// A program for a scan ([`Programs`](crate::traits::Programs)), and the bounds of a page for which it is run.
#[derive(Clone, Debug)]
pub struct ScanProgram {
    /// The program.
    pub code: Bytes,
    /// The most rows that it is run over, at least 1.
    pub rows_max: u32,
    /// Ends the page once it has met so many bytes.
    pub bytes_max: u32,
}

/// A piece of a scan, own writes included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys and values, in the order asked for.
    pub rows: Vec<(Bytes, Bytes)>,
    /// What the program gave, if it was run, or what it says is wrong with the first row; then there are no rows.
    pub output: Option<Result<Bytes, Bytes>>,
    /// Where the next page goes on: its `start`, or descending its `end`. `None`: the range is complete.
    pub resume: Option<Bytes>,
}

fn covers((low, high): &(Bytes, Bytes), read: &ReadOp) -> bool {
    match read {
        ReadOp::Get { key } => low <= key && key <= high,
        ReadOp::Scan { start, end, .. } => start <= high && low < end,
    }
}

fn is_of_system(read: &ReadOp) -> bool {
    matches!(read, ReadOp::Get { key } if is_system_key(key))
}

pub(super) fn value_of(result: ReadResult) -> Result<Option<Bytes>, TxnError> {
    match result {
        ReadResult::Value(value) => Ok(value),
        page => Err(TxnError::Fatal(format!("a value was expected, {page:?} came"))),
    }
}

impl Transaction {
    /// Reads keys of one set at the snapshot, own writes included; one answer a key.
    pub async fn get(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        self.usable()?;
        self.get_to_check(set, keys).await
    }

    /// Whether the value of a key is one that this transaction has written and still holds.
    pub fn writes(&self, set: SetId, key: &[u8]) -> bool {
        let part = self.parts.iter().find(|part| part.link.set == set);
        part.is_some_and(|part| part.writes.get(key).is_some())
    }

    /// [`Transaction::get`], even after a failure within a large change: to find out whether the error itself stands. Only for keys that the
    /// transaction does not write.
    pub fn get_to_check<'a>(
        &'a mut self,
        set: SetId,
        keys: &'a [Bytes],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, TxnError>> + 'a {
        self.get_by(None, set, keys)
    }

    pub(super) async fn get_by(
        &mut self,
        view: Option<&mut View>,
        set: SetId,
        keys: &[Bytes],
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        let at = self.part(set);
        let own = &self.parts[at].writes;
        let reads: Vec<ReadOp> =
            keys.iter().filter(|key| own.get(key).is_none()).map(|key| ReadOp::Get { key: key.clone() }).collect();
        if self.staging.is_some() && self.staged(at, &reads) {
            Box::pin(self.await_staging()).await?;
        }
        let (reader, its) = self.reader(view, at);
        let mut results = reader.read(its, &reads).await?.into_iter();
        for read in reads {
            if let ReadOp::Get { key } = read {
                reader.parts[its].spans.point(key);
            }
        }
        let part = &self.parts[at];
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            if let Some(own) = part.writes.get(key) {
                values.push(own.clone());
                continue;
            }
            let result = results.next().ok_or_else(|| TxnError::Fatal("a read was answered in part".into()))?;
            values.push(value_of(result)?);
        }
        Ok(values)
    }

    /// Reads a piece of a range of one set at the snapshot, own writes included. What it covered is validated with the rest.
    pub async fn scan(&mut self, set: SetId, range: &ScanRange) -> Result<Page, TxnError> {
        self.scan_by(None, set, range).await
    }

    pub(super) async fn scan_by(
        &mut self,
        view: Option<&mut View>,
        set: SetId,
        range: &ScanRange,
    ) -> Result<Page, TxnError> {
        self.usable()?;
        if range.start >= range.end {
            return Ok(Page::default());
        }
        let at = self.part(set);
        let mut read = ReadOp::Scan {
            start: range.start.clone(),
            end: range.end.clone(),
            reverse: range.reverse,
            rows_max: range.rows_max.max(1),
            bytes_max: range.bytes_max,
            program: None,
        };
        let is_staged = self.staged(at, std::slice::from_ref(&read));
        if is_staged {
            Box::pin(self.await_staging()).await?;
        }
        // A program must neither meet a row that an own write hides, nor miss one that it makes.
        let touched = is_staged || self.parts[at].writes.touch(&range.start, &range.end);
        if let (false, Some(wanted), ReadOp::Scan { rows_max, bytes_max, program, .. }) =
            (touched, &range.program, &mut read)
        {
            (*rows_max, *bytes_max, *program) = (wanted.rows_max.max(1), wanted.bytes_max, Some(wanted.code.clone()));
        }
        let (reader, its) = self.reader(view, at);
        let (rows, output, resume) = match reader.read(its, std::slice::from_ref(&read)).await?.pop() {
            Some(ReadResult::Page { rows, resume }) => (rows, None, resume),
            Some(ReadResult::Output { result, resume }) => (Vec::new(), Some(result), resume),
            other => return Err(TxnError::Fatal(format!("a page was expected, {other:?} came"))),
        };
        let (start, end) = match (&resume, range.reverse) {
            (None, _) => (&range.start, &range.end),
            (Some(resume), false) => (&range.start, resume),
            (Some(resume), true) => (resume, &range.end),
        };
        let spans = &mut reader.parts[its].spans;
        match range.condition.clone().filter(|_| reader.options.queues) {
            Some(condition) => spans.search(Search { start: start.clone(), end: end.clone(), condition }),
            None => spans.range(start.clone(), end.clone()),
        }
        let rows = if output.is_some() { rows } else { self.parts[at].writes.merge(rows, start, end, range.reverse) };
        Ok(Page { rows, output, resume })
    }

    /// Takes a cut through these sets, which are all that take part in commits, read or not, as the snapshot: what is read at it needs no validation,
    /// however much is written meanwhile (rule 17). For transactions that only read; to be called before anything is read. `false` if
    /// no cut can be had now, for instance because a set has no leader: then the transaction reads as any other does.
    pub async fn take_cut(&mut self, sets: &[SetId]) -> Result<bool, TxnError> {
        self.usable()?;
        if self.snapshot.is_some() || self.writing() || self.options.shared_locks {
            return Ok(false);
        }
        let Some(cut) = Box::pin(self.shared.cut(sets)).await? else { return Ok(false) };
        self.set_snapshot(cut.snapshot);
        self.cut = Some(cut);
        Ok(true)
    }

    pub(super) async fn read(&mut self, at: usize, reads: &[ReadOp]) -> Result<Vec<ReadResult>, TxnError> {
        if reads.is_empty() {
            return Ok(Vec::new());
        }
        if self.options.shared_locks {
            Box::pin(self.lock_shared(at, reads)).await?;
        }
        if self.is_local && self.origin != Some(self.parts[at].link.set) {
            Box::pin(self.leave_local_snapshot()).await?;
        }
        if self.would_miss_acknowledged(at, reads) {
            Box::pin(self.pass(self.acknowledged)).await?;
        }
        self.validated = false;
        let mut results = Vec::new();
        let mut moves = 0;
        while results.len() < reads.len() {
            let left = &reads[results.len()..];
            let answer = match self.read_once(at, left).await {
                // The clock of this set may be far ahead of the one that gave the snapshot. Then beginning anew would end the same way.
                Err(TxnError::Retry { cause: RetryCause::SnapshotTooOld, .. }) if moves == 0 && self.cut.is_none() => {
                    moves += 1;
                    results.clear();
                    Box::pin(self.catch_up(self.parts[at].link.set)).await?;
                    continue;
                }
                answer => answer?,
            };
            match answer {
                ReadAnswer::Rows(rows) if results.is_empty() && rows.len() == reads.len() => results = rows,
                ReadAnswer::Rows(rows) if (1..=left.len()).contains(&rows.len()) => results.extend(rows),
                ReadAnswer::Rows(rows) => {
                    return Err(TxnError::Fatal(format!(
                        "{} reads were answered by {} results",
                        left.len(),
                        rows.len()
                    )));
                }
                ReadAnswer::Uncertain(_) if moves == MOVES_MAX => return Err(TxnError::conflict()),
                ReadAnswer::Uncertain(to) => {
                    moves += 1;
                    // Moving validates what was read before this call only.
                    results.clear();
                    Box::pin(self.pass(to)).await?;
                }
            }
        }
        Ok(results)
    }

    /// A snapshot stays below what is in flight where it comes from, and so perhaps below what another set has committed since. Validation would
    /// find that out, but a client must not lose against its own last transaction. The system's rows change too seldom to be worth a message.
    fn would_miss_acknowledged(&self, at: usize, reads: &[ReadOp]) -> bool {
        self.snapshot.is_some_and(|snapshot| snapshot < self.acknowledged)
            && self.origin.is_some_and(|origin| origin != self.parts[at].link.set)
            && self.cut.is_none()
            && !reads.iter().all(is_of_system)
    }

    pub(super) fn moved_from(&self, to: Timestamp) -> Result<Timestamp, TxnError> {
        let below = |from: &Timestamp| *from < to;
        self.snapshot.filter(below).ok_or_else(|| TxnError::Fatal(format!("{:?} was to move to {to}", self.snapshot)))
    }

    /// Moves the snapshot past an uncertain version (rule 3).
    async fn pass(&mut self, to: Timestamp) -> Result<(), TxnError> {
        self.moved_from(to)?;
        if self.staging.is_none() && self.parts.iter().all(|part| part.spans.is_empty()) {
            // Nothing depends on the old one. It still shows all that was acknowledged when the transaction began.
            self.set_snapshot(to);
            for part in &mut self.parts {
                part.index = None;
            }
            return Ok(());
        }
        self.raise(to).await
    }

    async fn read_once(&mut self, at: usize, reads: &[ReadOp]) -> Result<ReadAnswer, TxnError> {
        if self.past {
            return Box::pin(self.read_at_epoch(at, reads)).await.map_err(TxnError::at_epoch);
        }
        if let Some(index) = self.cut_index(at) {
            return Box::pin(self.read_at_cut(at, index, reads)).await;
        }
        let writing = self.writing();
        if self.staged(at, reads) {
            return Box::pin(self.read_at_leader(at, reads, writing)).await;
        }
        let Some(local) = self.shared.sets.local(self.parts[at].link.set) else {
            return Box::pin(self.read_at_leader(at, reads, writing)).await;
        };
        if !writing {
            self.ask_index(at).await?;
        }
        let (Some(snapshot), Some(index)) = (self.snapshot, self.index_for(at, reads)) else {
            return Box::pin(self.read_at_leader(at, reads, writing)).await;
        };
        if self.origin != Some(self.parts[at].link.set) {
            self.unproven = true;
        }
        let has_rows = if writing { local.applied() >= index } else { self.reaches(at, &*local, index).await };
        if has_rows && let Some(answer) = local.read(snapshot, false, reads) {
            return Ok(answer);
        }
        Box::pin(self.read_at_leader(at, reads, writing)).await
    }

    /// What a replica must have applied to answer these reads at the snapshot, if that is known.
    fn index_for(&self, at: usize, reads: &[ReadOp]) -> Option<LogIndex> {
        let part = &self.parts[at];
        let enough =
            part.system_index.filter(|(up_to, _)| self.snapshot <= Some(*up_to) && reads.iter().all(is_of_system));
        enough.map(|(_, index)| index).or(part.index)
    }

    /// Whether this instance's own element has applied an entry, or does so in a moment. One that did not is not waited for again for a while: it
    /// may be cut off from its leader, or be far behind.
    async fn reaches(&self, at: usize, local: &dyn LocalReads, index: LogIndex) -> bool {
        if local.applied() >= index {
            return true;
        }
        let link = &self.parts[at].link;
        if link.lags() {
            return false;
        }
        let patience = self.shared.config.follower_lag;
        let reached = local.reached(index, patience).await;
        if !reached {
            link.lagged(patience);
        }
        reached
    }

    /// What an element of the set must have applied to be read at the cut, if the snapshot is one.
    fn cut_index(&self, at: usize) -> Option<LogIndex> {
        self.cut.as_ref()?.indexes.get(&self.parts[at].link.set).copied()
    }

    async fn read_at_epoch(&mut self, at: usize, reads: &[ReadOp]) -> Result<ReadAnswer, TxnError> {
        let index = match self.parts[at].index {
            Some(index) => index,
            // Any leader that has come past the epoch names a position that covers it: there is nothing to prove.
            None => self.shared.snapshot(&self.parts[at].link, Want { at: self.snapshot, proof: false }).await?.index,
        };
        self.parts[at].index = Some(index);
        self.read_at_cut(at, index, reads).await
    }

    async fn read_at_cut(&mut self, at: usize, mut index: LogIndex, reads: &[ReadOp]) -> Result<ReadAnswer, TxnError> {
        let Some(snapshot) = self.snapshot else { return Err(TxnError::Fatal("a cut without a snapshot".into())) };
        if self.staged(at, reads) {
            // What was staged after the cut lies behind the cut's position in the log.
            index = self.shared.snapshot(&self.parts[at].link, Want { at: Some(snapshot), proof: true }).await?.index;
        } else if let Some(local) = self.shared.sets.local(self.parts[at].link.set)
            && self.reaches(at, &*local, index).await
            && let Some(answer) = local.read(snapshot, true, reads)
        {
            return Ok(answer);
        }
        let patience = self.patience(self.shared.config.lock_timeout);
        let read = Operation::ReadCut { at: snapshot, index, patience, reads: reads.to_vec() };
        match self.shared.ask(&self.parts[at].link, self.txn(), read).await? {
            Reply::Read { results, .. } => Ok(ReadAnswer::Rows(results)),
            other => Err(unexpected("Read", &other)),
        }
    }

    /// Whether a read at the set must be proven now, being proven so far; if not, everything will have to be validated.
    fn proof(&mut self, at: usize, writing: bool) -> bool {
        let first = self.snapshot.is_none() || self.origin == Some(self.parts[at].link.set);
        let proof = first && !self.unproven && !writing;
        self.unproven |= !proof;
        proof
    }

    /// Learns what a replica must have applied to be read at the snapshot, which is a new one if there is none yet.
    async fn ask_index(&mut self, at: usize) -> Result<(), TxnError> {
        if self.snapshot.is_some() && self.parts[at].index.is_some() {
            return Ok(());
        }
        let want = Want { at: self.snapshot, proof: self.proof(at, false) };
        let Part { link, index, .. } = &mut self.parts[at];
        let lane = if want.at.is_none() && want.proof { &link.fresh } else { &link.moved };
        let given = lane.take(&self.shared, link, want).await?;
        *index = Some(given.index);
        if want.at.is_none() {
            self.origin = Some(link.set);
            self.set_snapshot(given.snapshot);
        }
        Ok(())
    }

    async fn read_at_leader(&mut self, at: usize, reads: &[ReadOp], writing: bool) -> Result<ReadAnswer, TxnError> {
        // A leader of the past may not have what this transaction staged, and commit does not validate own writes.
        let proof = self.proof(at, writing) || self.staged(at, reads);
        let patience = self.patience(self.shared.config.lock_timeout);
        let read = Operation::Read { at: self.snapshot, proof, patience, reads: reads.to_vec() };
        match self.shared.ask(&self.parts[at].link, self.txn(), read).await? {
            Reply::Read { snapshot, index, results } => {
                if self.snapshot.is_none() {
                    self.origin = Some(self.parts[at].link.set);
                    self.set_snapshot(snapshot);
                }
                // An earlier one covers the snapshot too, and the own element may never catch up with the newest.
                if index != UNSETTLED {
                    self.parts[at].index.get_or_insert(index);
                }
                Ok(ReadAnswer::Rows(results))
            }
            Reply::Uncertain(to) => Ok(ReadAnswer::Uncertain(to)),
            other => Err(unexpected("Read", &other)),
        }
    }

    /// Moves the snapshot up to what a set has now, if everything read so far is unchanged.
    pub async fn catch_up(&mut self, set: SetId) -> Result<(), TxnError> {
        let at = self.part(set);
        self.unproven = true;
        let link = &self.parts[at].link;
        let now = self.shared.snapshot(link, Want { at: None, proof: false }).await?;
        match self.snapshot {
            Some(snapshot) if now.snapshot <= snapshot => {}
            Some(_) => {
                self.raise(now.snapshot).await?;
                self.parts[at].index = Some(now.index);
            }
            None => {
                self.origin = Some(link.set);
                self.set_snapshot(now.snapshot);
                self.parts[at].index = Some(now.index);
            }
        }
        Ok(())
    }

    /// Whether something that the read covers was staged by this transaction before.
    pub(super) fn staged(&self, at: usize, reads: &[ReadOp]) -> bool {
        self.parts[at].staged_keys.as_ref().is_some_and(|keys| reads.iter().any(|read| covers(keys, read)))
    }
}
