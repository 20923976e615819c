//! Tests that no read depends on whether a batch was ingested as a sorted file (rule 34, ingested files).

use std::ops::{ControlFlow, Range};

use quorate_levels::Feature;

use super::*;
use crate::protocol::{BACKFILL_WRITES_MAX, Backfill, EpochOperation, EpochReply, Hold, LeaderCheck, Outcome};
use crate::rng::Rng;
use crate::store::kv::{Family, KeyRange};
use crate::store::record::split_indirect;

type Rows = BTreeMap<Bytes, Bytes>;

fn key(number: usize) -> Bytes {
    format!("k{number:05}").into()
}

fn rows(numbers: Range<usize>, value: &'static str) -> Vec<Write> {
    numbers.map(|number| Write { key: key(number), value: Some(b(value)), insert: false }).collect()
}

fn change(rows: &mut Rows, writes: &[Write]) {
    for Write { key, value, .. } in writes {
        match value {
            Some(value) => rows.insert(key.clone(), value.clone()),
            None => rows.remove(key),
        };
    }
}

impl TestSet {
    async fn with_files(options: Options) -> TestSet {
        let set = TestSet::with(1, &Arc::default(), Options { file_bytes_min: 0, ..options });
        set.element.raise_level(Feature::Ingestion.level());
        set.advance_seconds(0).await;
        set
    }

    fn term(&self) -> Term {
        self.log.term().unwrap()
    }

    async fn stage_batch(&self, txn: u64, batch: u32, writes: Vec<Write>) -> Result<Reply, Failure> {
        self.call(Operation::Stage { term: self.term(), txn: id(txn), batch, writes: Arc::new(writes) }).await
    }

    async fn commit_batches(&self, txn: u64, staged: u32, writes: Vec<Write>) {
        let (term, txn, snapshot, reads) = (self.term(), id(txn), Timestamp::ZERO, Vec::new());
        let prepare = Operation::Prepare { term, txn, snapshot, reads, writes, staged, participants: vec![1] };
        let Ok(Reply::Prepared(at)) = self.call(prepare).await else { panic!("{txn:?} is not prepared") };
        self.call(Operation::Resolve { txn, outcome: Outcome::Committed(at) }).await.unwrap();
    }

    /// All rows that `txn` sees at a snapshot, read in pages.
    async fn rows_for(&self, txn: Option<u64>, at: Option<Timestamp>, reverse: bool, rows_max: u32) -> Rows {
        let (mut range, mut all) = ([b("k"), b("l")], Vec::new());
        loop {
            let [start, end] = range.clone();
            let reads = vec![ReadOp::Scan { start, end, reverse, rows_max, bytes_max: 1 << 20, pushdown: None }];
            let read = self
                .call(Operation::Read { at, leader_check: LeaderCheck::Skip, wait_policy: wait_policy(txn), reads })
                .await;
            let Ok(Reply::Read { mut results, .. }) = read else { panic!("{read:?}") };
            let ReadResult::Page { rows, resume } = results.remove(0) else { panic!("no page") };
            all.extend(rows);
            let Some(resume) = resume else { break };
            range[usize::from(reverse)] = resume;
        }
        assert!(all.is_sorted_by(|a, b| a.0 != b.0 && (a.0 > b.0) == reverse));
        all.into_iter().collect()
    }

    fn indirect_versions(&self) -> usize {
        let mut count = 0;
        let mut visit = |_: &[u8], version: &[u8]| {
            count += usize::from(split_indirect(version).is_some());
            Ok(ControlFlow::Continue(()))
        };
        self.element.store.unresolved().scan(Family::Rows, KeyRange::default(), &mut visit).unwrap();
        count
    }

    fn backfill(&self, txn: u64, snapshot: Timestamp, writes: Vec<Write>) -> tokio::task::JoinHandle<Response> {
        let request = Backfill { txn: id(txn), snapshot, guard: (b("guard"), b("on")), writes: Arc::new(writes) };
        self.send(Operation::Backfill(Box::new(request)))
    }
}

/// Transactions stage files and ordinary batches over each other's and their own keys, and commit or roll back, between
/// flushes and crashes. Their own reads and old snapshots are compared with plain maps.
async fn run_random_loads(seed: u64, options: Options) -> Result<usize, String> {
    const KEYS: usize = 1500;
    let rng = Rng::new(seed);
    let mut set = TestSet::with_files(Options { install_writes: [0, 5, 500][seed as usize % 3], ..options }).await;
    let (mut committed, mut past, mut indirect) = (Rows::new(), Vec::new(), 0);
    let mut open: Vec<(u64, Vec<Vec<Write>>)> = Vec::new();
    for step in 1..60 {
        let chosen = rng.below(open.len() + usize::from(open.len() < 3));
        if chosen == open.len() {
            open.push((step, Vec::new()));
        }
        let others = open.iter().filter(|(txn, _)| *txn != open[chosen].0).flat_map(|(_, batches)| batches.concat());
        let taken = BTreeSet::from_iter(others.map(|write| write.key));
        let own = open[chosen].1.last().filter(|_| rng.chance(40)).map(|batch| &rng.pick(batch).key);
        let first = own.map_or(rng.below(KEYS), |key| str::from_utf8(&key[1..]).unwrap().parse().unwrap());
        let (keys, deletes) = ((first..first + *rng.pick(&[1, 5, 150])).map(key), rng.chance(30));
        let value = || (!deletes || rng.chance(50)).then(|| Bytes::from(step.to_string()));
        let keys = keys.filter(|key| !taken.contains(key) && rng.chance(90));
        let writes = Vec::from_iter(keys.map(|key| Write { key, value: value(), insert: false }));
        let (txn, batches) = (open[chosen].0, open[chosen].1.len() as u32);
        match rng.below(10) {
            0..5 if !writes.is_empty() => {
                set.stage_batch(txn, batches, writes.clone()).await.unwrap();
                open[chosen].1.push(writes);
            }
            0..7 => {
                set.commit_batches(txn, batches, writes.clone()).await;
                change(&mut committed, &[open.swap_remove(chosen).1.concat(), writes].concat());
            }
            7 => drop((set.call(Operation::Unlock { txn: id(txn) }).await.unwrap(), open.swap_remove(chosen))),
            8 => set.crash(set.term() + 1),
            _ => drop(set.element.flush().unwrap()),
        }
        set.advance(1);
        set.run_until_idle().await;
        indirect = indirect.max(set.indirect_versions());
        past.push((set.snapshot().await.0, committed.clone()));
        let mut reads = vec![(None, rng.pick(&past).clone()), (None, past[past.len() - 1].clone())];
        if let Some((txn, batches)) = open.get(chosen) {
            reads.push((Some(*txn), past[past.len() - 1].clone()));
            change(&mut reads[2].1.1, &batches.concat());
        }
        for (txn, (at, wanted)) in reads {
            if set.rows_for(txn, Some(at), rng.chance(50), *rng.pick(&[70, 5000])).await != wanted {
                return Err(format!("seed {seed}, step {step}, transaction {txn:?}"));
            }
        }
    }
    let hash = set.hash(1).await;
    let is_equal = hash.rows == committed.len() as u64 && set.rows_for(None, None, false, 5000).await == committed;
    if is_equal { Ok(indirect) } else { Err(format!("seed {seed}, at the end")) }
}

#[tokio::test]
async fn reads_are_independent_of_ingestion() {
    let mut indirect = 0;
    for seed in 0..24 {
        indirect += run_random_loads(seed, options()).await.unwrap();
    }
    assert!(indirect > 24 * 100, "only {indirect} rows came in files");
}

#[tokio::test]
async fn each_broken_rule_of_ingestion_changes_a_read() {
    for faults in [with_faults(|f| f.ingest_over_versions = true), with_faults(|f| f.keep_replaced_load_entries = true)]
    {
        let mut seed = 0;
        while run_random_loads(seed, faults.clone()).await.is_ok() {
            seed += 1;
            assert!(seed < 24, "not noticed: {:?}", faults.faults);
        }
    }
}

#[tokio::test]
async fn a_load_blocks_other_writers_and_leaves_no_work_after_its_commit() {
    let set = TestSet::with_files(options()).await;
    set.stage_batch(1, 0, rows(0..500, "loaded")).await.unwrap();
    assert!(is_conflict(&set.stage_batch(2, 0, rows(499..600, "other")).await));
    assert!(is_conflict(&set.call(commit(1, 3, Timestamp::ZERO, &[], &[("k00007", Some("other"))])).await));
    set.stage_batch(4, 0, rows(500..600, "beside")).await.unwrap();
    let again = vec![insert("k00007", "again")];
    assert_eq!(set.stage_batch(4, 1, again.clone()).await.map_err(|it| is_conflict(&Err(it))), Err(true));
    set.commit_batches(1, 1, Vec::new()).await;
    assert_eq!((set.element.status().backlog, set.get("k00499").await), (0, Some(b("loaded"))));
    assert_eq!(set.stage_batch(5, 0, again).await, Err(Failure::Refused(Refusal::Duplicate { key: key(7) })));
}

#[tokio::test]
async fn a_file_of_inserts_is_refused_for_a_key_of_its_own_load_or_a_committed_one() {
    let inserts = |numbers| Vec::from_iter(rows(numbers, "new").into_iter().map(|it| Write { insert: true, ..it }));
    let duplicate = Err(Failure::Refused(Refusal::Duplicate { key: key(499) }));
    let set = TestSet::with_files(options()).await;
    set.stage_batch(1, 0, inserts(0..500)).await.unwrap();
    assert_eq!(set.stage_batch(1, 1, inserts(499..1000)).await, duplicate);
    set.call(Operation::Unlock { txn: id(1) }).await.unwrap();
    set.stage_batch(2, 0, inserts(0..500)).await.unwrap();
    set.commit_batches(2, 1, Vec::new()).await;
    assert_eq!(set.stage_batch(3, 0, inserts(499..1000)).await, duplicate);
}

#[tokio::test]
async fn a_load_of_two_tables_does_not_reach_into_the_table_between_them() {
    let set = TestSet::with_files(options()).await;
    set.stage_batch(1, 0, rows(10_000..30_000, "between")).await.unwrap();
    set.commit_batches(1, 1, Vec::new()).await;
    set.stage_batch(2, 0, rows(0..10, "table")).await.unwrap();
    set.stage_batch(2, 1, rows(50_000..50_010, "index")).await.unwrap();
    let first_staged = |keys: Range<usize>| {
        set.element.store.find_staged_in_span(&Span::range(key(keys.start), key(keys.end)), &|_| true).unwrap()
    };
    assert_eq!([first_staged(10..50_000), first_staged(10..60_000)], [None, Some((key(50_000), id(2)))]);
}

#[tokio::test]
async fn an_aborted_load_can_be_repeated_and_is_compacted_away() {
    let set = TestSet::with_files(options()).await;
    set.stage_batch(1, 0, rows(0..500, "aborted")).await.unwrap();
    set.call(Operation::Unlock { txn: id(1) }).await.unwrap();
    set.stage_batch(2, 0, rows(0..200, "repeated")).await.unwrap();
    set.commit_batches(2, 1, Vec::new()).await;
    assert_eq!((set.indirect_versions(), set.element.status().backlog), (500, 0));
    set.element.flush().unwrap();
    set.element.compact().unwrap();
    assert_eq!((set.indirect_versions(), set.rows_for(None, None, false, 5000).await.len()), (200, 200));
}

/// The pages of an increment with a load, which has one file before 1,900 older rows and `later_files` after them.
async fn pages_of_increment(later_files: usize) -> usize {
    let key = |number: usize| Bytes::from(format!("keys{number:05}"));
    let rows = |numbers: Range<usize>, value| {
        Vec::from_iter(numbers.map(|number| Write { key: key(number), value: Some(b(value)), insert: false }))
    };
    let set = TestSet::with_files(options()).await;
    set.stage_batch(1, 0, rows(100..2000, "old")).await.unwrap();
    set.commit_batches(1, 1, Vec::new()).await;
    set.stage_batch(2, 0, rows(0..100, "new")).await.unwrap();
    let since = set.epoch(1).await;
    let hold = Hold { epochs: vec![since], until: Timestamp(u64::MAX >> 1), tracks_changes: true };
    set.epoch_operation(EpochOperation::Hold(7, hold)).await;
    // The journal begins with the hold.
    let since = set.epoch(2).await;
    for (batch, file) in (1..).zip(rows(2000..2100, "new").chunks(100 / later_files)) {
        set.stage_batch(2, batch, file.to_vec()).await.unwrap();
    }
    set.commit_batches(2, 1 + later_files as u32, Vec::new()).await;
    let (at, mut from, mut changed, mut pages) = (set.epoch(3).await, Some(b("k")), Vec::new(), 0);
    while let Some(start) = from {
        let changes = EpochOperation::Changes { since: Some(since), at, start, end: b("l") };
        let Ok(Reply::Epochs(reply)) = set.call(Operation::Epochs(changes.into())).await else { panic!("no reply") };
        let EpochReply::Changes(page) = *reply else { panic!("no page") };
        changed.extend(page.changes.into_iter().map(|change| change.key));
        (from, pages) = (page.resume, pages + 1);
    }
    assert_eq!(changed, Vec::from_iter((0..100).chain(2000..2100).map(key)));
    pages
}

#[tokio::test]
async fn an_incremental_backup_finds_a_load_in_the_journal() {
    let pages = pages_of_increment(1).await;
    assert!((2..20).contains(&pages), "a scan of all rows takes one page, and the journal {pages}");
    let pages = pages_of_increment(2).await;
    assert!(pages > 100, "merged ranges include the older rows, and no request examines many: {pages} pages");
}

#[tokio::test]
async fn a_large_backfill_is_one_file_that_leaves_out_used_keys_and_delays_their_writers() {
    let (set, count) = (TestSet::with_files(options()).await, BACKFILL_WRITES_MAX + 2);
    set.put(1, "guard", "on").await;
    let (before, _) = set.snapshot().await;
    set.put(2, "k00003", "used").await;
    set.hold_proposals(true);
    let backfill = set.backfill(3, before, rows(0..count, "entry"));
    set.run_until_idle().await;
    let writer = set.send(commit(1, 4, Timestamp::ZERO, &[], &[("k00004", None)]));
    set.run_until_idle().await;
    assert!(!writer.is_finished());
    set.hold_proposals(false);
    set.run_until_idle().await;
    assert_eq!(backfill.await.unwrap().result, Ok(Reply::Backfilled { skipped: vec![3] }));
    assert!(matches!(writer.await.unwrap().result, Ok(Reply::Committed(_))));
    assert_eq!((set.indirect_versions(), set.get_at(before, "k00005").await), (count - 2, Ok(None)));
    let values = [set.get("k00003").await, set.get("k00004").await, set.get("k00005").await];
    assert_eq!(values, [Some(b("used")), None, Some(b("entry"))]);
}

#[tokio::test]
async fn a_batch_waits_while_the_backlog_lags() {
    let set =
        TestSet::with_files(Options { install_writes: 0, backlog_wait_max: Duration::from_secs(1), ..options() }).await;
    let deletion = |txn: u64| vec![Write { key: key(txn as usize), value: None, insert: false }];
    for txn in 1..=16 {
        set.stage_batch(txn, 0, deletion(txn)).await.unwrap();
        set.commit_batches(txn, 1, Vec::new()).await;
    }
    let batch = set.send(Operation::Stage { term: 1, txn: id(17), batch: 0, writes: Arc::new(deletion(17)) });
    set.put(18, "small", "commits").await;
    assert!(!batch.is_finished());
    set.advance_seconds(1).await;
    assert_eq!(batch.await.unwrap().result, Ok(Reply::Done));
}
