//! Sends a query's reads to its transaction, directly or through a batcher.
//!
//! A correlated plan runs once per outer row. The runs for a batch of outer rows are polled together, each with a
//! [`Reader::Batched`]. When all of them wait, their reads go to storage as one `get` and one `scan_ranges`, so a join
//! takes a few round trips per batch, whatever the shape of its inner plan. Batchers nest.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::cte::{self, CteRequest};
use super::{Run, evaluate};
use crate::error::Error;
use crate::exec::context::waits::{Response, Wait};
use crate::exec::profile::Meter;
use crate::logical::routine_call::Callee;
use crate::storage::{Placement, RangeRows, RangeScan, ReadMode, Scan, ScanCursor, ScanPage, Transaction};
use crate::value::{Row, Value};

/// The limit on the keys or ranges of one request to storage.
pub(crate) const KEYS_AT_ONCE: usize = 1000;
/// The most rows that a batched request reads from one range. The rest of a longer range is read by a separate scan.
pub(super) const RANGE_ROWS: u32 = 128;
/// If the runs keep yielding, the batcher polls them this many times before it lets other tasks run.
const POLLS_MAX: usize = 8;

type Keys = Vec<(Placement, Bytes)>;
type Values = Vec<Option<Bytes>>;
type Reply<T> = oneshot::Sender<T>;
type ScanRequest = (Scan, Option<ScanCursor>, Option<Meter>, Reply<ScanPage>);

/// Where a query sends its reads.
pub enum Reader<'a> {
    /// To the transaction.
    Direct(&'a mut dyn Transaction),
    /// To a batcher, which sends them together with those of other runs.
    Batched(&'a Batcher),
    /// To another reader, counting the rows for EXPLAIN ANALYZE.
    Metered(Box<Reader<'a>>, Meter),
}

impl<'a> Reader<'a> {
    /// A reader of `transaction`, which counts its rows if there is a `meter`.
    pub(crate) fn of(transaction: &'a mut dyn Transaction, meter: Option<&Meter>) -> Reader<'a> {
        Reader::Direct(transaction).with(meter)
    }

    fn with(self, meter: Option<&Meter>) -> Reader<'a> {
        match meter {
            Some(meter) => Reader::Metered(Box::new(self), meter.clone()),
            None => self,
        }
    }

    /// The reader for a table: `historical` if the table is read AS OF SYSTEM TIME, and otherwise this one.
    pub(super) fn or_historical<'s>(&'s mut self, historical: &'s mut Option<Box<dyn Transaction>>) -> Reader<'s> {
        match (historical, self) {
            (historical, Reader::Metered(inner, meter)) => {
                Reader::Metered(Box::new(inner.or_historical(historical)), meter.clone())
            }
            (Some(historical), _) => Reader::Direct(&mut **historical),
            (None, own) => own.metered(None),
        }
    }

    /// The same reader, which also counts its rows if there is a `meter`.
    pub(super) fn metered(&mut self, meter: Option<&Meter>) -> Reader<'_> {
        let own = match self {
            Reader::Direct(transaction) => Reader::Direct(&mut **transaction),
            Reader::Batched(batcher) => Reader::Batched(batcher),
            Reader::Metered(inner, meter) => inner.metered(Some(meter)),
        };
        own.with(meter)
    }

    /// The transaction, unless the reads go to a batcher.
    pub(super) fn transaction(&mut self) -> Option<&mut dyn Transaction> {
        match self {
            Reader::Direct(transaction) => Some(&mut **transaction),
            Reader::Batched(_) => None,
            Reader::Metered(inner, _) => inner.transaction(),
        }
    }

    fn is_batched(&self) -> bool {
        match self {
            Reader::Direct(_) => false,
            Reader::Batched(_) => true,
            Reader::Metered(inner, _) => inner.is_batched(),
        }
    }

    /// Adds `rows` returned rows to `meter`. The transaction's read totals are collected immediately, because the
    /// transaction of a table that is read AS OF SYSTEM TIME lasts for only one read.
    fn count(&mut self, meter: &Meter, rows: usize) {
        meter.read(rows as u64);
        if let Reader::Direct(transaction) = self {
            meter.collect_reads(&mut **transaction);
        }
    }

    /// Reads the values of `keys`. Where possible it returns the transaction's own future, so that a point read does
    /// not pay for a wrapper.
    pub(crate) fn get<'f>(
        &'f mut self,
        keys: &'f [(Placement, Bytes)],
        mode: ReadMode,
    ) -> BoxFuture<'f, Result<Values, Error>> {
        match self {
            Reader::Direct(transaction) => {
                if !matches!(mode, ReadMode::Lock(_)) || transaction.marks().read_mark().is_none() {
                    return transaction.get(keys, mode);
                }
                // As in PostgreSQL, a statement cannot lock a row that it has changed itself.
                Box::pin(async move {
                    let mut values = transaction.get(keys, mode).await?;
                    for ((_, key), value) in keys.iter().zip(&mut values) {
                        if is_self_modified(*transaction, key)? {
                            *value = None;
                        }
                    }
                    Ok(values)
                })
            }
            Reader::Batched(batcher) => {
                Box::pin(batcher.enqueue(move |queue, reply| queue.gets.push((keys.to_vec(), mode, reply))))
            }
            Reader::Metered(inner, meter) => Box::pin(async move {
                let values = inner.get(keys, mode).await?;
                inner.count(meter, values.iter().flatten().count());
                Ok(values)
            }),
        }
    }

    /// Calls a routine in the transaction.
    pub(crate) fn call<'f>(
        &'f mut self,
        callee: &'f Arc<Callee>,
        arguments: Row,
        run: &'f Run,
    ) -> BoxFuture<'f, Result<Value, Error>> {
        match self {
            Reader::Direct(transaction) => evaluate::call(callee, arguments, run, &mut **transaction),
            Reader::Batched(batcher) => {
                Box::pin(batcher.enqueue(move |queue, reply| queue.calls.push((callee.clone(), arguments, reply))))
            }
            Reader::Metered(inner, _) => inner.call(callee, arguments, run),
        }
    }

    /// Awaits an asynchronous request that a built-in function has made. The request may hold a lock that other runs
    /// need, so it must not stall when its own run is no longer polled. For a batched run, the batcher therefore awaits
    /// it.
    pub(super) fn wait(&mut self, wait: Wait) -> BoxFuture<'_, Result<Response, Error>> {
        match self {
            Reader::Direct(_) => wait,
            Reader::Batched(batcher) => Box::pin(batcher.enqueue(move |queue, reply| queue.waits.push((wait, reply)))),
            Reader::Metered(inner, _) => inner.wait(wait),
        }
    }

    /// Computes further rows of one of the statement's CTEs. The CTE's query always reads the transaction directly,
    /// outside any batched run, so suspending or dropping a run cannot interrupt it.
    pub(super) fn advance_cte<'f>(
        &'f mut self,
        index: usize,
        request: CteRequest,
        run: &'f Run,
    ) -> BoxFuture<'f, Result<(), Error>> {
        match self {
            Reader::Direct(_) => Box::pin(cte::advance(index, request, run, self)),
            Reader::Batched(batcher) => {
                Box::pin(batcher.enqueue(move |queue, reply| queue.ctes.push((index, request, reply))))
            }
            Reader::Metered(inner, _) => inner.advance_cte(index, request, run),
        }
    }

    /// Only storage knows how many rows a pushed-down filter dropped, so the `meter` goes with the request.
    async fn scan(&mut self, scan: &Scan, from: Option<ScanCursor>, meter: Option<Meter>) -> Result<ScanPage, Error> {
        match (self, meter) {
            (Reader::Direct(transaction), None) => transaction.scan(scan, from).await,
            (Reader::Direct(transaction), Some(meter)) => {
                meter.collect_reads(&mut **transaction);
                let page = transaction.scan(scan, from).await?;
                meter.read(meter.collect_reads(&mut **transaction));
                Ok(page)
            }
            (Reader::Batched(batcher), meter) => {
                batcher.enqueue(|queue, reply| queue.scans.push((scan.clone(), from, meter, reply))).await
            }
            (Reader::Metered(inner, meter), _) => Box::pin(inner.scan(scan, from, Some(meter.clone()))).await,
        }
    }

    pub(crate) async fn scan_ranges(&mut self, scan: RangeScan) -> Result<Vec<RangeRows>, Error> {
        match self {
            Reader::Direct(transaction) => transaction.scan_ranges(&scan).await,
            Reader::Batched(batcher) => batcher.enqueue(|queue, reply| queue.ranges.push((scan, reply))).await,
            Reader::Metered(inner, meter) => {
                let ranges = Box::pin(inner.scan_ranges(scan)).await?;
                inner.count(meter, ranges.iter().map(|range| range.rows.len()).sum());
                Ok(ranges)
            }
        }
    }
}

/// The requests that wait to be sent.
#[derive(Default)]
struct Queue {
    gets: Vec<(Keys, ReadMode, Reply<Values>)>,
    ranges: Vec<(RangeScan, Reply<Vec<RangeRows>>)>,
    scans: Vec<ScanRequest>,
    calls: Vec<(Arc<Callee>, Row, Reply<Value>)>,
    waits: Vec<(Wait, Reply<Response>)>,
    ctes: Vec<(usize, CteRequest, Reply<()>)>,
}

/// Collects the reads of concurrent runs.
#[derive(Default)]
pub struct Batcher(Mutex<Queue>);

/// A waker that records whether the runs were woken while they were being polled.
struct WakeFlag {
    woken: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Relaxed);
        self.task.wake_by_ref();
    }
}

impl Batcher {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock()
    }

    async fn enqueue<T>(&self, enqueue: impl FnOnce(&mut Queue, oneshot::Sender<T>)) -> Result<T, Error> {
        let (reply, replied) = oneshot::channel();
        enqueue(&mut self.queue(), reply);
        replied.await.map_err(|_| Error::internal("a batched read was not answered"))
    }

    /// Polls `runs`, which read through this batcher, to their end.
    pub(super) async fn drive<T>(
        &self,
        runs: impl Future<Output = Result<T, Error>>,
        run: &Run,
        reader: &mut Reader<'_>,
    ) -> Result<T, Error> {
        let mut runs = pin!(runs);
        loop {
            let finished = poll_fn(|context| {
                let flag = Arc::new(WakeFlag { woken: AtomicBool::new(false), task: context.waker().clone() });
                let waker = Waker::from(flag.clone());
                for _ in 0..POLLS_MAX {
                    if let Poll::Ready(result) = runs.as_mut().poll(&mut Context::from_waker(&waker)) {
                        return Poll::Ready(Some(result));
                    }
                    if !flag.woken.swap(false, Ordering::Relaxed) {
                        let queue = self.queue();
                        let is_idle = queue.gets.is_empty()
                            && queue.ranges.is_empty()
                            && queue.scans.is_empty()
                            && queue.calls.is_empty()
                            && queue.waits.is_empty()
                            && queue.ctes.is_empty();
                        return if is_idle { Poll::Pending } else { Poll::Ready(None) };
                    }
                }
                Poll::Pending
            });
            match finished.await {
                Some(result) => return result,
                None => self.flush(run, reader).await?,
            }
        }
    }

    /// Sends the queued requests. A run may have been dropped meanwhile, so a reply without a receiver is no error.
    async fn flush(&self, run: &Run, reader: &mut Reader<'_>) -> Result<(), Error> {
        let calls = std::mem::take(&mut self.queue().calls);
        let ctes = std::mem::take(&mut self.queue().ctes);
        let waits = std::mem::take(&mut self.queue().waits);
        if !calls.is_empty() || !ctes.is_empty() || !waits.is_empty() {
            // Queued reads are postponed, so that the reads which follow these calls can join their batch.
            for (wait, reply) in waits {
                drop(reply.send(reader.wait(wait).await?));
            }
            for (callee, arguments, reply) in calls {
                drop(reply.send(reader.call(&callee, arguments, run).await?));
            }
            for (index, request, reply) in ctes {
                reader.advance_cte(index, request, run).await?;
                let _is_received = reply.send(());
            }
            return Ok(());
        }
        let (mut gets, mut ranges) = {
            let mut queue = self.queue();
            (std::mem::take(&mut queue.gets), std::mem::take(&mut queue.ranges))
        };
        if gets.is_empty() && ranges.is_empty() {
            // Pages are large. The newest request goes first, so one long scan finishes before the next takes memory.
            let Some((scan, from, meter, reply)) = self.queue().scans.pop() else { return Ok(()) };
            drop(reply.send(reader.scan(&scan, from, meter).await?));
        }
        while let Some((first, _)) = ranges.first() {
            let template = RangeScan { ranges: Vec::new(), ..*first };
            let shape = |scan: &RangeScan| (scan.reverse, scan.rows_max, scan.short);
            let alike: Vec<_> = ranges.extract_if(.., |(scan, _)| shape(scan) == shape(&template)).collect();
            let all: Vec<_> = alike.iter().flat_map(|(scan, _)| scan.ranges.iter().cloned()).collect();
            let mut results = Vec::with_capacity(all.len());
            for chunk in all.chunks(KEYS_AT_ONCE) {
                results.extend(reader.scan_ranges(RangeScan { ranges: chunk.to_vec(), ..template }).await?);
            }
            let mut results = results.into_iter();
            for (scan, reply) in alike {
                drop(reply.send(results.by_ref().take(scan.ranges.len()).collect()));
            }
        }
        while let Some(&(_, mode, _)) = gets.first() {
            let alike: Vec<_> = gets.extract_if(.., |(_, other, _)| *other == mode).collect();
            let all: Keys = alike.iter().flat_map(|(keys, ..)| keys.iter().cloned()).collect();
            let mut values = Vec::with_capacity(all.len());
            for chunk in all.chunks(KEYS_AT_ONCE) {
                values.extend(reader.get(chunk, mode).await?);
            }
            let mut values = values.into_iter();
            for (keys, _, reply) in alike {
                drop(reply.send(values.by_ref().take(keys.len()).collect()));
            }
        }
        Ok(())
    }
}

/// The position in one range of keys.
pub(crate) struct RangeReader {
    pub(crate) scan: Scan,
    from: Option<ScanCursor>,
    /// Whether the range's first page may be read together with those of other ranges.
    may_batch: bool,
    /// The value of [`Scan::short`] to use if the first page is read in a batch.
    pub(super) is_short_in_batch: bool,
    done: bool,
}

impl RangeReader {
    pub(crate) fn new(scan: Scan, may_batch: bool) -> RangeReader {
        RangeReader {
            may_batch: may_batch && scan.client,
            is_short_in_batch: scan.short,
            scan,
            from: None,
            done: false,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.done
    }

    /// Whether the next page is read together with those of other ranges.
    pub(super) fn is_batched(&self, reader: &Reader<'_>) -> bool {
        self.may_batch && reader.is_batched()
    }

    /// Builds the request for the first rows of each of `ranges`, with the options of `scan`.
    pub(crate) fn batch(scan: &Scan, ranges: Vec<(Placement, std::ops::Range<Bytes>)>) -> RangeScan {
        let rows_max = scan.limit.map_or(RANGE_ROWS, |limit| limit.clamp(1, RANGE_ROWS.into()) as u32);
        RangeScan { ranges, reverse: scan.reverse, rows_max, short: scan.short, client: scan.client }
    }

    /// Advances past rows that were read from the beginning of the range.
    pub(crate) fn skip(&mut self, first: &RangeRows) {
        (self.may_batch, self.done) = (false, first.complete);
        self.grow_page_size();
        match first.rows.last().filter(|_| !first.complete) {
            Some(last) if self.scan.reverse => self.scan.range.end = last.key.clone(),
            Some(last) => self.scan.range.start = [&last.key[..], &[0]].concat().into(),
            None => {}
        }
        self.done |= self.scan.range.is_empty();
    }

    /// Raises the row limit of the next page, which is requested only if the last page had too few rows.
    fn grow_page_size(&mut self) {
        self.scan.limit = self.scan.limit.map(|limit| limit.saturating_mul(4));
    }

    /// The next page, which may be empty; `None` at the end.
    pub(crate) async fn next(&mut self, reader: &mut Reader<'_>) -> Result<Option<ScanPage>, Error> {
        if self.done {
            return Ok(None);
        }
        if self.is_batched(reader) {
            let batch = RangeReader::batch(&self.scan, vec![(self.scan.placement, self.scan.range.clone())]);
            let first = Box::pin(reader.scan_ranges(RangeScan { short: self.is_short_in_batch, ..batch }))
                .await?
                .pop()
                .unwrap_or_default();
            self.skip(&first);
            return Ok(Some(ScanPage { rows: first.rows, output: None, next: None }));
        }
        if self.from.is_some() {
            // Yield to check for interrupts, because a scan whose pages come from memory would never wait.
            crate::cancel::yield_now().await;
        }
        let mut page = reader.scan(&self.scan, self.from.take(), None).await?;
        (self.may_batch, self.done, self.from) = (false, page.next.is_none(), page.next.take());
        self.grow_page_size();
        Ok(Some(page))
    }
}

/// Whether the transaction has written `key` since its read mark, the point after which its own writes are hidden from
/// its reads. False if no mark is set.
pub(crate) fn is_self_modified(transaction: &mut dyn Transaction, key: &bytes::Bytes) -> Result<bool, Error> {
    let marks = transaction.marks();
    marks.read_mark().map_or(Ok(false), |mark| marks.written_since(mark, key))
}
