//! Tests that the first attempt at a request agrees with the general path.

use super::*;
use crate::protocol::{LockMode, LockOptions, LockRequest, Outcome};
use crate::rng::Rng;

const KEYS: [&str; 4] = ["a", "b", "c", "\0\0\0system"];

fn random_operation(rng: &Rng, txn: u64) -> Operation {
    let (key, value) = (*rng.pick(&KEYS), rng.chance(70).then_some("v"));
    let request = LockRequest {
        wait_policy: WaitPolicy { limit_ms: 0, ..wait_policy(Some(txn)) },
        keys: rng.sample(&KEYS, rng.within(1, 2)).into_iter().map(b).collect(),
        mode: *rng.pick(&[LockMode::Exclusive, LockMode::Exclusive, LockMode::Removal, LockMode::KeyShare]),
        skip_locked: false,
        at: None,
    };
    let options = LockOptions { existing_only: rng.chance(50), ..LockOptions::default() };
    match rng.below(12) {
        0..3 => Operation::LockRows(Box::new(request)),
        3..6 => Operation::LockKeys(Box::new((request, options))),
        6 => Operation::Snapshot { at: None, leader_check: *rng.pick(&[LeaderCheck::Skip, LeaderCheck::Quorum]) },
        7 | 8 => commit(1, txn, Timestamp::ZERO, &[], &[(key, value)]),
        9 => prepare(1, txn, Timestamp::ZERO, &[], &[(key, value)]),
        10 => Operation::Resolve { txn: id(txn), outcome: Outcome::Aborted },
        _ => Operation::Unlock { txn: id(txn) },
    }
}

/// The numbers of lock sessions and the timestamps of snapshots may differ.
fn describe(response: Response) -> String {
    let values = |rows: &[Option<crate::protocol::LockedRow>]| {
        Vec::from_iter(rows.iter().map(|row| row.as_ref().map(|row| (row.value.clone(), row.writer))))
    };
    match response.result {
        Ok(Reply::LockedRows { rows, .. }) => format!("rows {:?}", values(&rows)),
        Ok(Reply::LockedKeys(locked)) => format!("keys {:?} {}", values(&locked.rows), locked.lock_session.is_some()),
        Ok(reply) => format!("{:?}", std::mem::discriminant(&reply)),
        Err(failure) => format!("{failure:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_gives_the_same_responses_with_and_without_first_attempts() {
    let mut served = 0;
    for seed in 0..30 {
        let rng = Rng::new(seed);
        let sets = [true, false]
            .map(|serves_at_once| TestSet::with(1, &Arc::default(), Options { serves_at_once, ..options() }));
        for step in 0..60 {
            let (operation, mut responses) = (random_operation(&rng, step / 6 + rng.within(1, 3) as u64), Vec::new());
            for set in &sets {
                let request = Request::new(gateway(1, 1, 0), Timestamp::ZERO, operation.clone());
                if let Some(response) = set.element.serve_at_once(&request) {
                    served += 1;
                    responses.push(describe(response));
                    continue;
                }
                let response = set.send(operation.clone());
                set.run_until_idle().await;
                while !response.is_finished() {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    set.advance(100);
                    set.run_until_idle().await;
                }
                responses.push(describe(response.await.unwrap()));
            }
            assert_eq!(responses[0], responses[1], "seed {seed}, step {step}: {operation:?}");
        }
    }
    assert!(served > 100, "{served}");
}

#[tokio::test]
async fn a_snapshot_that_needs_a_quorum_check_is_not_served_at_once() {
    let set = TestSet::new();
    set.snapshot().await;
    for (leader_check, is_served) in
        [(LeaderCheck::Skip, true), (LeaderCheck::Quorum, false), (LeaderCheck::Lease, false)]
    {
        let request = Request::new(gateway(1, 1, 0), Timestamp::ZERO, Operation::Snapshot { at: None, leader_check });
        assert_eq!(set.element.serve_at_once(&request).is_some(), is_served, "{leader_check:?}");
    }
}

#[tokio::test]
async fn a_row_that_changes_between_its_read_and_its_lock_is_left_to_the_general_path() {
    let set = TestSet::new();
    set.put(1, "a", "old").await;
    let (wait_policy, keys) = (wait_policy(Some(9)), vec![b("a")]);
    let request = LockRequest { wait_policy, keys, mode: LockMode::Exclusive, skip_locked: false, at: None };
    for (txn, changed, is_applied, is_locked) in [(2, "a", true, false), (3, "a", false, false), (4, "b", true, true)] {
        set.snapshot().await;
        let (read_at, rows) = set.element.read_before_locking(&request, false).unwrap();
        set.hold_proposals(!is_applied);
        let committed = set.send(commit(1, txn, Timestamp::ZERO, &[], &[(changed, Some("new"))]));
        set.run_until_idle().await;
        let reply = set.element.lock_if_unchanged(&request, None, read_at, rows);
        assert_eq!((reply.is_some(), set.element.status().locking), (is_locked, usize::from(is_locked)), "{txn}");
        if let Some((_, Reply::LockedRows { snapshot, index, .. })) = reply {
            assert!(index == set.element.applied() && snapshot >= set.element.state.lock().max_timestamp);
        }
        set.hold_proposals(false);
        set.apply_proposals().await;
        assert!(committed.await.unwrap().result.is_ok());
    }
}
