//! Tests read-ahead against fake replica sets that count their reads: how far it reads, when it stops, and which
//! prefetched pages it must discard.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use quorate_txn::clock::{Clock, SystemTimeSource, Timestamp};
use quorate_txn::coordinator::{
    Config, Coordinator, Options, Page, ReadAhead, ReadAheadExtent, ScanPushdown, ScanRange, SetReads, Transaction,
    TxnError,
};
use quorate_txn::protocol::{GatewayId, Operation, ReadOp, ReadResult, Reply, Request, Response, SetId, Span};
use quorate_txn::traits::{CallError, RemotePage, RemotePageRequest, SetRouter};

const PAGES: u8 = 100;
const SETS: [SetId; 3] = [1, 2, 3];

/// Fake leaders that return one row per page. The row's value is the timestamp of the snapshot that read it.
#[derive(Default)]
struct Leaders {
    now: AtomicU64,
    /// Pages read, by set.
    reads: [AtomicUsize; 4],
    padding: AtomicUsize,
    down: Mutex<Option<SetId>>,
    validated: Mutex<Vec<(SetId, Span)>>,
    /// The replica that serves the large scans of set 2, and the pages that it was asked for.
    remote: Mutex<Option<Remote>>,
    remote_requests: AtomicUsize,
}

/// A replica that works for 10 ms on a page.
#[derive(Clone, Copy)]
struct Remote {
    delay_ms: u64,
    refuses: bool,
}

fn key(page: u8) -> Bytes {
    Bytes::from(vec![b'k', page])
}

#[async_trait]
impl SetRouter for Leaders {
    async fn call(&self, set: SetId, request: Request) -> Result<Response, CallError> {
        if *self.down.lock() == Some(set) {
            return Err(CallError::Unavailable(set));
        }
        let now = Timestamp(self.now.load(Relaxed));
        let reply = match request.operation {
            Operation::Snapshot { at, .. } => Reply::Snapshot { snapshot: at.unwrap_or(now), index: 1 },
            Operation::Validate { spans, .. } => {
                self.validated.lock().extend(spans.into_iter().map(|span| (set, span)));
                Reply::Valid { index: 1 }
            }
            Operation::Freeze { .. } => Reply::Frozen { term: 1, freeze_id: 1, at: now },
            Operation::Unfreeze { .. } => Reply::Snapshot { snapshot: now, index: 1 },
            Operation::Read { at, reads, .. } => self.read(set, at.unwrap_or(now), &reads),
            Operation::ReadAtGlobalSnapshot { at, reads, .. } => self.read(set, at, &reads),
            _ => Reply::Done,
        };
        Ok(Response { clock: now, term: Some(1), result: Ok(reply) })
    }

    fn scan_instance(&self, set: SetId, _: &[u8], _: &[u8]) -> Option<u32> {
        (set == 2 && self.remote.lock().is_some()).then_some(7)
    }

    async fn scan_at(&self, instance: u32, set: SetId, request: RemotePageRequest) -> Option<RemotePage> {
        assert_eq!((instance, set, request.index), (7, 2, 1));
        self.remote_requests.fetch_add(1, Relaxed);
        let (remote, work) = (self.remote.lock().unwrap(), Duration::from_millis(10));
        tokio::time::sleep(work + Duration::from_millis(remote.delay_ms)).await;
        (!remote.refuses).then(|| RemotePage { result: self.page(request.at, &request.read), read_time: work })
    }
}

impl Leaders {
    fn read(&self, set: SetId, snapshot: Timestamp, reads: &[ReadOp]) -> Reply {
        self.reads[set as usize].fetch_add(1, Relaxed);
        Reply::Read { snapshot, index: 1, results: reads.iter().map(|read| self.page(snapshot, read)).collect() }
    }

    fn page(&self, snapshot: Timestamp, read: &ReadOp) -> ReadResult {
        let ReadOp::Scan { start, pushdown, .. } = read else { panic!("{read:?} is no scan") };
        let resume = (start[1] + 1 < PAGES).then(|| key(start[1] + 1));
        let value = Bytes::from(vec![snapshot.0 as u8; 1 + self.padding.load(Relaxed)]);
        match pushdown {
            Some(_) => ReadResult::Output { result: Ok(value), resume, examined: 1 },
            None => ReadResult::Page { rows: vec![(start.clone(), value)], resume },
        }
    }
}

/// An unordered scan that has read its first page.
struct Scan {
    leaders: Arc<Leaders>,
    txn: Transaction,
    ahead: ReadAhead,
    _coordinator: Coordinator,
}

fn request(set: SetId, page: u8) -> SetReads {
    let pushdown = Some(ScanPushdown { plan: Bytes::from("plan"), rows_max: 9, bytes_max: 9, joined: None });
    let (start, end) = (key(page), key(PAGES));
    let range = ScanRange { start, end, reverse: false, rows_max: 1, bytes_max: 1, pushdown, predicate: None };
    SetReads { set, keys: Vec::new(), ranges: vec![range] }
}

impl Scan {
    async fn begin() -> Scan {
        Scan::begin_at(false).await
    }

    async fn begin_at(is_global_snapshot: bool) -> Scan {
        let leaders = Arc::new(Leaders { now: 1.into(), ..Leaders::default() });
        let clock = Arc::new(Clock::new(Arc::new(SystemTimeSource::new())));
        let coordinator = Coordinator::new(GatewayId::new(1, 1), 1, leaders.clone(), clock, Config::default());
        let mut txn = coordinator.begin(Options::default());
        if is_global_snapshot {
            assert!(txn.take_global_snapshot(&SETS).await.unwrap());
        }
        txn.read_batch(None, &[request(1, 0)]).await.unwrap();
        Scan { leaders, txn, ahead: ReadAhead::default(), _coordinator: coordinator }
    }

    async fn page(&mut self, set: SetId, page: u8) -> Result<Page, TxnError> {
        let later = SETS.into_iter().filter(|later| *later > set).map(|later| request(later, 0));
        let batch = Vec::from_iter([request(set, page)].into_iter().chain(later));
        self.txn.start_read_ahead(None, &mut self.ahead, &batch, ReadAheadExtent::Range);
        self.txn.await_read_ahead(None, &mut self.ahead, &batch[..1]).await;
        Ok(self.txn.read_batch(None, &batch[..1]).await?.remove(0).pages.remove(0))
    }

    /// The number of pages read in each set once the read-ahead tasks are idle. The sleep waits for that, because the
    /// paused clock advances only when all tasks are idle.
    async fn reads(&self) -> [usize; 3] {
        tokio::time::sleep(Duration::from_millis(1)).await;
        SETS.map(|set| self.leaders.reads[set as usize].load(Relaxed))
    }
}

#[tokio::test(start_paused = true)]
async fn all_sets_are_read_ahead_in_proportion_to_the_progress_and_each_page_once() {
    let mut scan = Scan::begin().await;
    scan.page(1, 1).await.unwrap();
    assert_eq!(scan.reads().await, [6, 4, 4]);
    for (set, page) in SETS.into_iter().flat_map(|set| (0..PAGES).map(move |page| (set, page))).skip(2) {
        assert_eq!(scan.page(set, page).await.unwrap().resume, (page + 1 < PAGES).then(|| key(page + 1)));
        if (set, page) == (1, PAGES - 1) {
            assert_eq!(scan.reads().await, [usize::from(PAGES); 3], "small outputs do not wait for the first set");
        }
    }
    assert_eq!(scan.reads().await, [usize::from(PAGES); 3]);
    assert_eq!(scan.txn.take_read_counters().rows, 3 * u64::from(PAGES));
}

#[tokio::test(start_paused = true)]
async fn large_pages_are_bounded_by_their_size_and_a_dropped_scan_reads_no_more() {
    let mut scan = Scan::begin().await;
    scan.leaders.padding.store(8 << 20, Relaxed);
    for page in 1..10 {
        scan.page(1, page).await.unwrap();
    }
    assert_eq!(scan.reads().await, [13, 3, 3]);
    scan.page(1, 10).await.unwrap();
    scan.ahead = ReadAhead::default();
    assert_eq!(scan.reads().await, [13, 3, 3]);
}

#[tokio::test(start_paused = true)]
async fn only_pages_that_were_used_are_validated_and_a_moved_snapshot_discards_the_others() {
    let mut scan = Scan::begin().await;
    assert_eq!(scan.page(1, 1).await.unwrap().output, Some(Ok(Bytes::from(vec![1]))));
    scan.reads().await;
    scan.leaders.now.store(2, Relaxed);
    scan.txn.advance_to_latest(1).await.unwrap();
    assert_eq!(*scan.leaders.validated.lock(), [(1, Span::range(key(0), key(2)))]);
    for (set, page) in [(1, 2), (2, 0)] {
        assert_eq!(scan.page(set, page).await.unwrap().output, Some(Ok(Bytes::from(vec![2]))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_into_a_prefetched_range_is_seen() {
    let mut scan = Scan::begin().await;
    scan.page(1, 1).await.unwrap();
    scan.reads().await;
    scan.txn.put(1, key(2), Some(Bytes::from("own")), false).await.unwrap();
    let page = scan.page(1, 2).await.unwrap();
    assert_eq!((page.output, page.rows), (None, vec![(key(2), Bytes::from("own"))]));
}

#[tokio::test(start_paused = true)]
async fn a_set_that_is_down_fails_the_scan_only_if_it_still_is_when_the_scan_reaches_it() {
    for recovers in [true, false] {
        let mut scan = Scan::begin().await;
        *scan.leaders.down.lock() = Some(2);
        for page in 1..PAGES {
            scan.page(1, page).await.unwrap();
        }
        scan.leaders.down.lock().take_if(|_| recovers);
        assert_eq!(scan.page(2, 0).await.is_ok(), recovers);
    }
}

#[tokio::test(start_paused = true)]
async fn another_replica_is_used_at_a_global_snapshot_as_long_as_it_keeps_up() {
    let all = usize::from(PAGES);
    // Each case ends with the number of pages that are requested from the replica, and the number that it delivers.
    let cases = [
        (true, Remote { delay_ms: 3, refuses: false }, (all, all)),
        (true, Remote { delay_ms: 45, refuses: false }, (4, 3)),
        (true, Remote { delay_ms: 0, refuses: true }, (3, 0)),
        (true, Remote { delay_ms: 60_000, refuses: false }, (1, 0)),
        (false, Remote { delay_ms: 0, refuses: false }, (0, 0)),
    ];
    for (is_global_snapshot, remote, (asked, delivered)) in cases {
        let mut scan = Scan::begin_at(is_global_snapshot).await;
        *scan.leaders.remote.lock() = Some(remote);
        for (set, page) in SETS.into_iter().flat_map(|set| (0..PAGES).map(move |page| (set, page))).skip(1) {
            assert_eq!(scan.page(set, page).await.unwrap().resume, (page + 1 < PAGES).then(|| key(page + 1)));
        }
        assert_eq!(scan.leaders.remote_requests.load(Relaxed), asked);
        assert_eq!(scan.reads().await, [all, all - delivered, all]);
    }
}

#[tokio::test(start_paused = true)]
async fn large_outputs_stay_off_the_network_and_a_slow_replica_is_left_alone_for_a_while() {
    let mut scan = Scan::begin_at(true).await;
    let mut requests_of_a_scan = async |delay_ms, padding, pause| {
        tokio::time::sleep(Duration::from_secs(pause)).await;
        *scan.leaders.remote.lock() = Some(Remote { delay_ms, refuses: false });
        scan.leaders.padding.store(padding, Relaxed);
        scan.ahead = ReadAhead::default();
        for page in 0..PAGES {
            scan.page(2, page).await.unwrap();
        }
        scan.leaders.remote_requests.swap(0, Relaxed)
    };
    assert_eq!(requests_of_a_scan(0, 200_000, 0).await, 3);
    assert_eq!(requests_of_a_scan(60_000, 0, 0).await, 1);
    assert_eq!(requests_of_a_scan(0, 0, 0).await, 0);
    assert_eq!(requests_of_a_scan(0, 0, 5).await, usize::from(PAGES));
}
