//! Tests that reads do not depend on how much of the backlog is installed (rule 24, staged write visibility). The
//! *backlog* holds the staged writes of ended transactions. *Installing* moves the committed ones into the rows.

use quorate_levels::Feature;

use super::*;
use crate::protocol::{LeaderCheck, Outcome};
use crate::rng::Rng;

type Rows = BTreeMap<Bytes, Bytes>;

const KEYS: usize = 120;

fn key(number: usize) -> Bytes {
    format!("k{number:05}").into()
}

impl TestSet {
    async fn with_backlog(install_writes: u32) -> TestSet {
        let set = TestSet::with(1, &Arc::default(), Options { install_writes, ..options() });
        set.element.raise_level(Feature::DeferredInstall.level());
        set.tick().await;
        set
    }

    async fn tick(&self) {
        self.advance(1);
        self.run_until_idle().await;
    }

    async fn commit_staged(&self, term: Term, txn: u64, writes: Vec<Write>) {
        let (txn, snapshot, reads) = (id(txn), Timestamp::ZERO, Vec::new());
        let prepare = Operation::Prepare { term, txn, snapshot, reads, writes, staged: 1, participants: vec![1] };
        let Ok(Reply::Prepared(at)) = self.call(prepare).await else { panic!("{txn:?} is not prepared") };
        self.call(Operation::Resolve { txn, outcome: Outcome::Committed(at) }).await.unwrap();
    }

    async fn rows_at(&self, at: Timestamp, mut range: [Bytes; 2], reverse: bool, rows_max: u32) -> Vec<(Bytes, Bytes)> {
        let mut all = Vec::new();
        loop {
            let [start, end] = range.clone();
            let reads = vec![ReadOp::Scan { start, end, reverse, rows_max, bytes_max: 1 << 20, pushdown: None }];
            let read = self
                .call(Operation::Read {
                    at: Some(at),
                    leader_check: LeaderCheck::Skip,
                    wait_policy: wait_policy(None),
                    reads,
                })
                .await;
            let Ok(Reply::Read { mut results, .. }) = read else { panic!("{read:?}") };
            let ReadResult::Page { rows, resume } = results.remove(0) else { panic!("no page") };
            all.extend(rows);
            match resume {
                Some(resume) => range[usize::from(reverse)] = resume,
                None => return all,
            }
        }
    }
}

#[tokio::test]
async fn the_outcome_of_a_large_transaction_installs_nothing_and_others_commit_between_its_chunks() {
    let set = TestSet::with_backlog(100).await;
    let rows = (0..1000).map(|number| Write { key: key(number), value: Some(b("large")), insert: true });
    set.call(Operation::Stage { term: 1, txn: id(1), batch: 0, writes: Arc::new(rows.collect()) }).await.unwrap();
    set.commit_staged(1, 1, Vec::new()).await;
    let installed = |number| set.element.store.get(crate::store::kv::Family::Rows, &key(number)).unwrap().is_some();
    assert!(!installed(0) && set.get("k00999").await == Some(b("large")));
    let again = vec![insert("k00500", "again")];
    let again = Operation::Commit { term: 1, txn: id(2), snapshot: Timestamp::ZERO, reads: Vec::new(), writes: again };
    assert_eq!(set.call(again).await, Err(Failure::Refused(Refusal::Duplicate { key: key(500) })));
    for chunk in 0..10 {
        assert!(set.element.status().backlog == 1 && !installed(chunk * 100 + 1));
        set.put(3 + chunk as u64, "k00950", "small").await;
        set.tick().await;
    }
    assert_eq!((set.element.status().backlog, set.get("k00950").await), (0, Some(b("small"))));
    assert_eq!(set.hash(1).await.rows, 1000);
}

/// Overlapping large transactions commit and roll back, mixed with small ones and with crashes. Snapshots are compared
/// with a plain map.
#[tokio::test]
async fn snapshots_are_independent_of_install_progress() {
    for seed in 0..12 {
        let (rng, mut term) = (Rng::new(seed), 1);
        let mut set = TestSet::with_backlog([0, 1, 7][seed as usize % 3]).await;
        let (mut rows, mut past) = (Rows::new(), Vec::new());
        let mut open: Vec<(u64, Vec<Write>)> = Vec::new();
        for txn in 1..250 {
            let is_free = |key: &Bytes| open.iter().flat_map(|(_, writes)| writes).all(|write| write.key != *key);
            let (first, limit) = (rng.below(KEYS), *rng.pick(&[1, 5, KEYS]));
            let keys = (first..KEYS.min(first + limit)).map(key).filter(|key| is_free(key) && rng.chance(70));
            let value = || rng.chance(75).then(|| Bytes::from(txn.to_string()));
            let writes: Vec<Write> = keys.map(|key| Write { key, value: value(), insert: false }).collect();
            let committed = match rng.below(10) {
                0..4 if !writes.is_empty() && open.len() < 3 => {
                    set.call(Operation::Stage { term, txn: id(txn), batch: 0, writes: Arc::new(writes.clone()) })
                        .await
                        .unwrap();
                    open.push((txn, writes));
                    Vec::new()
                }
                0..7 if !open.is_empty() => {
                    let (large, staged) = open.swap_remove(rng.below(open.len()));
                    let last = vec![Write { value: value(), ..rng.pick(&staged).clone() }];
                    if rng.chance(25) {
                        set.call(Operation::Unlock { txn: id(large) }).await.unwrap();
                        Vec::new()
                    } else {
                        set.commit_staged(term, large, last.clone()).await;
                        [staged, last].concat()
                    }
                }
                7 if rng.chance(30) => {
                    term += 1;
                    set.crash(term);
                    Vec::new()
                }
                7 => {
                    set.element.flush().unwrap();
                    Vec::new()
                }
                _ => {
                    let (snapshot, reads) = (Timestamp::ZERO, Vec::new());
                    set.call(Operation::Commit { term, txn: id(txn), snapshot, reads, writes: writes.clone() })
                        .await
                        .unwrap();
                    writes
                }
            };
            for Write { key, value, .. } in committed {
                match value {
                    Some(value) => rows.insert(key, value),
                    None => rows.remove(&key),
                };
            }
            set.tick().await;
            past.push((set.snapshot().await.0, rows.clone()));
            for (at, rows) in [rng.pick(&past), &past[past.len() - 1]] {
                let (start, reverse) = (rng.below(KEYS), rng.chance(50));
                let range = [key(start), key(start + 1 + rng.below(KEYS))];
                let mut wanted =
                    Vec::from_iter(rows.clone().into_iter().filter(|(key, _)| (&range[0]..&range[1]).contains(&key)));
                if reverse {
                    wanted.reverse();
                }
                assert_eq!(
                    set.rows_at(*at, range, reverse, *rng.pick(&[3, 1000])).await,
                    wanted,
                    "seed {seed}, step {txn}"
                );
                let reads = vec![ReadOp::Get { key: key(start) }];
                let read = set
                    .call(Operation::Read {
                        at: Some(*at),
                        leader_check: LeaderCheck::Skip,
                        wait_policy: wait_policy(None),
                        reads,
                    })
                    .await;
                let wanted = [ReadResult::Value(rows.get(&key(start)).cloned())];
                assert!(
                    matches!(&read, Ok(Reply::Read { results, .. }) if *results == wanted),
                    "seed {seed}: {read:?}"
                );
            }
        }
        assert_eq!((set.hash(1).await.rows, set.element.status().backlog), (rows.len() as u64, 0), "seed {seed}");
    }
}

#[tokio::test]
async fn low_disk_space_defers_installs_that_need_history() {
    let set = TestSet::with_backlog(100).await;
    set.put(1, "deleted", "old").await;
    set.element.set_low_on_disk(true);
    for (txn, write) in [(2, ("added", Some("new"))), (3, ("deleted", None))] {
        set.call(Operation::Stage { term: 1, txn: id(txn), batch: 0, writes: Arc::new(writes(&[write])) })
            .await
            .unwrap();
        set.commit_staged(1, txn, Vec::new()).await;
    }
    set.tick().await;
    assert_eq!(set.element.status().backlog, 2);
    assert!(set.call(Operation::Checkpoint { nonce: 1 }).await.is_err(), "it would install all");
    // The GC threshold rises, and then each transaction is installed by one tick.
    set.advance(60_000);
    set.run_until_idle().await;
    set.tick().await;
    set.tick().await;
    assert_eq!(
        (set.element.status().backlog, set.get("deleted").await, set.get("added").await),
        (0, None, Some(b("new")))
    );
    let (history, all) = (crate::store::kv::Family::History, crate::store::kv::KeyRange::default());
    set.element.store.kv().scan(history, all, &mut |key, _| panic!("{key:?} was kept")).unwrap();
}

#[tokio::test]
async fn page_with_own_staged_writes_scans_a_bounded_part_of_the_backlog() {
    let (set, many) = (TestSet::with_backlog(0).await, 3 * crate::store::staged::FOREIGN_STAGED_MAX);
    let rows = (0..many).map(|number| Write { key: key(number), value: Some(b("large")), insert: true });
    set.call(Operation::Stage { term: 1, txn: id(1), batch: 0, writes: Arc::new(rows.collect()) }).await.unwrap();
    set.commit_staged(1, 1, Vec::new()).await;
    set.call(Operation::Stage { term: 1, txn: id(2), batch: 0, writes: Arc::new(vec![insert("k99999", "own")]) })
        .await
        .unwrap();
    let (mut from, mut pages) = (Some(b("k")), Vec::new());
    while let Some(start) = from {
        let scan =
            ReadOp::Scan { start, end: b("l"), reverse: false, rows_max: u32::MAX, bytes_max: 1 << 20, pushdown: None };
        let read = set
            .call(Operation::Read {
                at: None,
                leader_check: LeaderCheck::Skip,
                wait_policy: wait_policy(Some(2)),
                reads: vec![scan],
            })
            .await;
        let Ok(Reply::Read { mut results, .. }) = read else { panic!("{read:?}") };
        let ReadResult::Page { rows, resume } = results.remove(0) else { panic!("no page") };
        pages.push(rows.len());
        from = resume;
    }
    assert_eq!(pages, [many / 3, many / 3, many / 3, 1]);
}
