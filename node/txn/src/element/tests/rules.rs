//! Tests the rules of `docs/internals/transactions.md` that a replica set implements.

use super::*;
use crate::protocol::{LeaderCheck, LockMode, LockRequest, NO_INDEX, Outcome};

fn prepared(result: Result<Reply, Failure>) -> Timestamp {
    match result {
        Ok(Reply::Prepared(at)) => at,
        other => panic!("{other:?}"),
    }
}

fn committed(result: Result<Reply, Failure>) -> Timestamp {
    match result {
        Ok(Reply::Committed(at)) => at,
        other => panic!("{other:?}"),
    }
}

fn resolve(txn: u64, at: Timestamp) -> Operation {
    Operation::Resolve { txn: id(txn), outcome: Outcome::Committed(at) }
}

#[tokio::test]
async fn rule_1_a_snapshot_shows_one_state_while_commits_are_in_flight() {
    let set = TestSet::new();
    set.put(1, "k", "old").await;
    set.snapshot().await;
    set.hold_proposals(true);
    let writing = set.send(commit(1, 2, Timestamp::ZERO, &[], &[("k", Some("new"))]));
    set.run_until_idle().await;
    let (at, _) = set.snapshot().await;
    assert_eq!(set.get_at(at, "k").await, Ok(Some(b("old"))));
    set.hold_proposals(false);
    set.run_until_idle().await;
    let written = committed(writing.await.unwrap().result);
    assert!(written > at, "the commit in flight was promised to lie above the snapshot");
    assert_eq!(set.get_at(at, "k").await, Ok(Some(b("old"))), "the same snapshot shows the same state later");
    assert_eq!(set.get("k").await, Some(b("new")));
}

#[tokio::test]
async fn rule_1_disabled_lets_a_snapshot_show_two_states() {
    let set = TestSet::with(1, &Arc::default(), with_faults(|faults| faults.unsafe_snapshots = true));
    set.put(1, "k", "old").await;
    set.snapshot().await;
    set.hold_proposals(true);
    let _writing = set.send(commit(1, 2, Timestamp::ZERO, &[], &[("k", Some("new"))]));
    set.run_until_idle().await;
    let (at, _) = set.snapshot().await;
    assert_eq!(set.get_at(at, "k").await, Ok(Some(b("old"))));
    set.apply_proposals().await;
    assert_eq!(set.get_at(at, "k").await, Ok(Some(b("new"))), "this is the anomaly that the rule prevents");
}

#[tokio::test]
async fn rule_2_a_prepare_is_answered_when_applied_and_holds_its_keys_until_the_outcome_is_known() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let preparing = set.send(prepare(1, 1, Timestamp::ZERO, &["r"], &[("k", Some("v"))]));
    set.run_until_idle().await;
    assert!(!preparing.is_finished());
    // The prepare holds its keys and spans even while it is in flight.
    assert!(is_conflict(&set.call(commit(1, 2, Timestamp::ZERO, &[], &[("k", Some("x"))])).await));
    set.hold_proposals(false);
    set.run_until_idle().await;
    let at = prepared(preparing.await.unwrap().result);
    assert!(is_conflict(&set.call(commit(1, 3, Timestamp::ZERO, &[], &[("k", Some("x"))])).await));
    assert!(is_conflict(&set.call(commit(1, 4, Timestamp::ZERO, &[], &[("r", Some("x"))])).await));
    let outcome = at.plus(Duration::from_secs(1));
    assert_eq!(set.call(resolve(1, outcome)).await, Ok(Reply::Resolved(Outcome::Committed(outcome))));
    let next = committed(set.call(commit(1, 5, Timestamp::ZERO, &[], &[("r", Some("x"))])).await);
    assert!(next > outcome, "what follows an outcome lies above it");
}

/// T1 blind-writes A1 and B1, and prepares only at A. The reader R takes its snapshot at set A and reads A2. T2 writes
/// A2, and T3 writes B1. Then T1 prepares at B and commits, and R reads A1.
#[tokio::test]
async fn rule_3_a_version_prepared_before_a_snapshot_and_known_after_it_is_uncertain() {
    let (a, b1) = (TestSet::new(), TestSet::with(2, &Arc::default(), options()));
    let at_a = prepared(a.call(prepare(1, 1, Timestamp::ZERO, &[], &[("A1", Some("T1"))])).await);
    let (snapshot, _) = a.snapshot().await;
    assert!(at_a < snapshot);
    assert_eq!(a.get_at(snapshot, "A2").await, Ok(None));
    a.put(2, "A2", "T2").await;
    let t3 = b1.put(3, "B1", "T3").await;
    let at_b = prepared(b1.call(prepare(1, 1, Timestamp::ZERO, &[], &[("B1", Some("T1"))])).await);
    assert!(at_b > t3);
    let outcome = at_a.max(at_b);
    let reading = a.send(read(Some(snapshot), "A1"));
    a.run_until_idle().await;
    assert!(!reading.is_finished(), "the intent has to be waited for");
    a.call(resolve(1, outcome)).await.unwrap();
    a.run_until_idle().await;
    let moved = match reading.await.unwrap().result {
        Ok(Reply::Uncertain(moved)) => moved,
        other => panic!("R must not see T1 at its snapshot: {other:?}"),
    };
    assert!(moved > snapshot && moved >= outcome);
    // R's earlier read of A2 is outdated, so its snapshot cannot advance.
    let raise = Operation::Validate {
        txn: None,
        snapshot,
        spans: spans(&["A2"]),
        advance_to: Some(moved),
        leader_check: LeaderCheck::Quorum,
    };
    assert!(is_conflict(&a.call(raise).await));
    // The leader itself advances the snapshot of a reader that has read nothing yet.
    assert_eq!(a.get("A1").await, Some(b("T1")));
}

#[tokio::test]
async fn rule_3_holds_although_the_commit_timestamp_lies_below_the_snapshot() {
    let set = TestSet::new();
    let at = prepared(set.call(prepare(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await);
    let (snapshot, _) = set.snapshot().await;
    set.call(resolve(1, at)).await.unwrap();
    assert!(matches!(set.get_at(snapshot, "k").await, Err(Ok(moved)) if moved > snapshot));
    let broken = TestSet::with(1, &Arc::default(), with_faults(|faults| faults.ignore_uncertainty = true));
    let at = prepared(broken.call(prepare(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await);
    let (snapshot, _) = broken.snapshot().await;
    broken.call(resolve(1, at)).await.unwrap();
    assert_eq!(broken.get_at(snapshot, "k").await, Ok(Some(b("v"))), "this is what the rule prevents");
}

#[tokio::test]
async fn rule_4_a_new_leader_starts_above_all_promised_timestamps() {
    let mut set = TestSet::new();
    set.advance(1500);
    let (promised, _) = set.snapshot().await;
    // The new leader's clock is far behind, and no entry has a timestamp near the promised one.
    set.time.physical.store(START_MS - 3_600_000, Ordering::Relaxed);
    set.crash(2);
    let at = committed(set.call(commit(2, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await);
    assert!(at > promised);
}

#[tokio::test]
async fn rule_4_nothing_above_the_horizon_is_promised() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let foreign = Timestamp::from_ms(START_MS + 60_000);
    let waiting = set.send(Operation::Snapshot { at: Some(foreign), leader_check: LeaderCheck::Skip });
    set.run_until_idle().await;
    assert!(!waiting.is_finished(), "the horizon has to be replicated first");
    set.apply_proposals().await;
    assert!(matches!(waiting.await.unwrap().result, Ok(Reply::Snapshot { snapshot, .. }) if snapshot == foreign));
}

#[tokio::test]
async fn rule_4_a_horizon_that_was_lost_within_a_term_is_proposed_again() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let foreign = Timestamp::from_ms(START_MS + 60_000);
    let waiting = set.send(Operation::Snapshot { at: Some(foreign), leader_check: LeaderCheck::Skip });
    set.run_until_idle().await;
    set.lose_proposals();
    set.hold_proposals(false);
    for _ in 0..20 {
        set.advance(50);
        set.run_until_idle().await;
    }
    assert!(waiting.is_finished(), "a second later");
    assert!(matches!(waiting.await.unwrap().result, Ok(Reply::Snapshot { snapshot, .. }) if snapshot == foreign));
}

#[tokio::test]
async fn rejected_proposal_blocks_no_writer_and_can_be_resent() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let write = || commit(1, 2, Timestamp::ZERO, &[], &[("k", Some("v"))]);
    let refused = set.send(write());
    set.run_until_idle().await;
    set.reject_proposals();
    assert_eq!(refused.await.unwrap().result, Err(Failure::NotLeader { hint: None }));
    set.hold_proposals(false);
    committed(set.call(commit(1, 3, Timestamp::ZERO, &[], &[("k", Some("other"))])).await);
    committed(set.call(write()).await);
    set.advance(50);
    set.run_until_idle().await;
    assert_eq!(set.get("k").await, Some(b("v")));
}

#[tokio::test]
async fn rule_5_a_foreign_snapshot_advances_the_clock() {
    let set = TestSet::new();
    let foreign = Timestamp::from_ms(START_MS + 60_000);
    assert!(set.call(Operation::Snapshot { at: Some(foreign), leader_check: LeaderCheck::Skip }).await.is_ok());
    assert_eq!(set.get_at(foreign, "k").await, Ok(None));
    assert!(set.put(1, "k", "v").await > foreign);
    assert_eq!(set.get_at(foreign, "k").await, Ok(None));
}

#[tokio::test]
async fn rule_5_a_writer_waits_only_for_entries_that_concern_its_keys_or_the_system() {
    let cases = [
        (2, "\0\0\0table", "other", false),
        (2, "other", "k", true),
        (2, "k", "other", true),
        (2, "other", "\0\0\0table", true),
        (1, "other", "other", true),
    ];
    for (level, relied_on, written, waits) in cases {
        let set = TestSet::new();
        set.element.raise_level(level);
        set.element.tick();
        set.run_until_idle().await;
        let (snapshot, _) = set.snapshot().await;
        set.hold_proposals(true);
        let _in_flight = set.send(commit(1, 1, snapshot, &[relied_on], &[(written, Some("v"))]));
        set.run_until_idle().await;

        let (at, wait_policy) =
            (Some(snapshot.plus(Duration::from_millis(1))), WaitPolicy { holds_locks: true, ..wait_policy(Some(2)) });
        let lock = LockRequest { wait_policy, keys: vec![b("k")], mode: LockMode::Exclusive, skip_locked: false, at };
        let requests = [
            set.send(Operation::LockRows(Box::new(lock))),
            set.send(Operation::Read {
                at,
                leader_check: LeaderCheck::Skip,
                wait_policy,
                reads: vec![ReadOp::Get { key: b("k") }],
            }),
            set.send(Operation::Validate {
                txn: wait_policy.txn,
                snapshot,
                spans: spans(&["k"]),
                advance_to: at,
                leader_check: LeaderCheck::Skip,
            }),
        ];
        let reader = set.send(read(at, "k"));
        set.run_until_idle().await;
        assert!(!reader.is_finished(), "a mere reader needs an index");
        assert!(requests.iter().all(|response| response.is_finished() != waits), "{written:?} at level {level}");

        set.hold_proposals(false);
        set.apply_proposals().await;
        for response in requests {
            match response.await.unwrap().result {
                Ok(Reply::LockedRows { index, .. } | Reply::Read { index, .. } | Reply::Valid { index }) => {
                    assert_eq!(index == NO_INDEX, !waits)
                }
                other => assert!(written == "k" && is_conflict(&other), "{other:?}"),
            }
        }
        assert!(Some(set.put(3, "later", "v").await) > at);
    }
}

#[tokio::test]
async fn rule_6_a_lost_commit_has_no_outcome_until_a_refusal_is_logged() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let lost = set.send(commit(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))]));
    set.run_until_idle().await;
    set.hold_proposals(false);
    set.start_term(2);
    set.run_until_idle().await;
    assert_eq!(lost.await.unwrap().result, Err(Failure::Unknown));
    assert_eq!(set.status(1, false).await, TxnStatus::Absent);
    assert_eq!(set.status(1, true).await, TxnStatus::Ended(Outcome::Aborted));
    let late = set.call(commit(2, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await;
    assert_eq!(late, Err(Failure::Refused(Refusal::Aborted)), "the refusal is in the log");
    assert_eq!(set.get("k").await, None);
}

#[tokio::test]
async fn rule_6_a_resent_commit_returns_the_recorded_result() {
    let set = TestSet::new();
    let (snapshot, _) = set.snapshot().await;
    let first = committed(set.call(commit(1, 1, snapshot, &["k"], &[("k", Some("v"))])).await);
    set.start_term(2);
    // Validating the resent commit again would find a conflict with its own write.
    assert_eq!(committed(set.call(commit(2, 1, snapshot, &["k"], &[("k", Some("v"))])).await), first);
    assert_eq!(committed(set.call(commit(1, 1, snapshot, &["k"], &[("k", Some("v"))])).await), first);
}

#[tokio::test]
async fn rule_7_requests_fail_if_their_quorum_check_fails() {
    let set = TestSet::new();
    let (snapshot, _) = set.snapshot().await;
    set.put(9, "there", "v").await;
    set.confirms_leadership(false);
    let validate = |is_checked| Operation::Validate {
        txn: None,
        snapshot,
        spans: spans(&["k"]),
        advance_to: None,
        leader_check: LeaderCheck::Quorum.only_if(is_checked),
    };
    let not_leader = Err(Failure::NotLeader { hint: None });
    assert_eq!(set.call(validate(true)).await, not_leader);
    assert!(set.call(validate(false)).await.is_ok());
    assert_eq!(set.call(Operation::Snapshot { at: None, leader_check: LeaderCheck::Quorum }).await, not_leader);
    assert_eq!(set.call(read(None, "k")).await, not_leader);
    // A duplicate-key refusal depends on data, so it needs the quorum check too.
    let write = vec![insert("there", "v")];
    let duplicate =
        Operation::Commit { term: 1, txn: id(1), snapshot: Timestamp::ZERO, reads: Vec::new(), writes: write };
    assert_eq!(set.call(duplicate).await, not_leader);
}

#[tokio::test]
async fn rule_7_a_replica_reads_only_after_applying_the_read_index() {
    let set = TestSet::new();
    set.put(1, "k", "v").await;
    let (snapshot, index) = set.snapshot().await;
    let reads = [ReadOp::Get { key: b("k") }];
    let follower = open(1, &MemoryDisk::new(), &set.time, &options());
    let wait_policy = wait_policy(None);
    let mut reading = Box::pin(follower.read_at(snapshot, index, &wait_policy, &reads));
    assert!(futures::poll!(&mut reading).is_pending());
    let entries = set.log.inner.lock().entries.clone();
    for entry in &entries {
        assert!(follower.applied() < index && futures::poll!(&mut reading).is_pending());
        follower.apply(std::slice::from_ref(entry), Bytes::new()).unwrap();
        if entry.index == index {
            break;
        }
    }
    let rows = crate::protocol::ReadResponse::Rows(vec![ReadResult::Value(Some(b("v")))]);
    assert_eq!(reading.await, Ok(rows));
}

#[tokio::test]
async fn rule_8_a_commit_message_is_executed_once_and_only_in_its_term() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let (first, second) = (
        set.send(commit(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])),
        set.send(commit(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])),
    );
    set.run_until_idle().await;
    assert_eq!(set.proposed(), 1, "the duplicate waits for the first");
    set.apply_proposals().await;
    set.hold_proposals(false);
    let first = first.await.unwrap().result;
    assert_eq!(first, second.await.unwrap().result);
    assert_eq!(set.call(commit(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await, first);
    // Refusals are remembered, although by now the transaction would be valid.
    set.call(prepare(1, 2, Timestamp::ZERO, &[], &[("p", Some("v"))])).await.unwrap();
    let refused = set.call(commit(1, 3, Timestamp::ZERO, &[], &[("p", Some("v"))])).await;
    assert!(is_conflict(&refused));
    set.call(Operation::Resolve { txn: id(2), outcome: Outcome::Aborted }).await.unwrap();
    assert_eq!(set.call(commit(1, 3, Timestamp::ZERO, &[], &[("p", Some("v"))])).await, refused);
    // A request for another term is refused. If the request's term is newer, the leader responds that it no longer
    // leads.
    let other = set.call(commit(2, 4, Timestamp::ZERO, &[], &[("k", Some("v"))])).await;
    assert_eq!(other, Err(Failure::NotLeader { hint: None }));
    let other = set.call(commit(2, 3, Timestamp::ZERO, &[], &[("p", Some("v"))])).await;
    assert_eq!(other, Err(Failure::NotLeader { hint: None }), "its own refusal says nothing of a later term");
    set.start_term(3);
    let other = set.call(commit(2, 4, Timestamp::ZERO, &[], &[("k", Some("v"))])).await;
    assert_eq!(other, Err(Failure::Refused(Refusal::WrongTerm)));
}

#[tokio::test]
async fn rule_8_the_first_prepare_record_wins() {
    let set = TestSet::new();
    let first = prepared(set.call(prepare(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await);
    assert_eq!(prepared(set.call(prepare(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await), first);
    set.start_term(2);
    assert_eq!(prepared(set.call(prepare(2, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await), first);
}

#[tokio::test]
async fn rule_9_a_command_from_another_term_is_ignored() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let _old = set.send(commit(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))]));
    set.run_until_idle().await;
    let command = set.log.inner.lock().in_flight[0].1.clone();
    set.start_term(2);
    // The consensus layer carries the old command over into an entry of the new term.
    let index = set.log.inner.lock().entries.len() as LogIndex + 1;
    let entry = AppliedEntry { index, term: 2, commands: vec![command] };
    set.log.inner.lock().entries.push(entry.clone());
    set.element.apply(&[entry], Bytes::new()).unwrap();
    set.hold_proposals(false);
    assert_eq!(set.get("k").await, None);
    assert_eq!(set.status(1, false).await, TxnStatus::Absent);
}

#[tokio::test]
async fn rule_9_a_new_leader_starts_above_logged_outcomes() {
    let mut set = TestSet::new();
    let at = prepared(set.call(prepare(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))])).await);
    let outcome = at.plus(Duration::from_secs(3600));
    set.call(resolve(1, outcome)).await.unwrap();
    set.crash(2);
    assert!(committed(set.call(commit(2, 2, Timestamp::ZERO, &[], &[("k", Some("w"))])).await) > outcome);
}

#[tokio::test]
async fn rule_10_outcomes_below_the_watermark_are_reported_as_forgotten() {
    let mut set = TestSet::new();
    set.put(5, "k", "v").await;
    assert!(matches!(set.status(5, false).await, TxnStatus::Ended(Outcome::Committed(_))));
    set.send_from(gateway(1, 1, 6), Operation::Heartbeat);
    set.run_until_idle().await;
    set.advance(1500);
    set.run_until_idle().await;
    assert_eq!(set.status(5, true).await, TxnStatus::Forgotten);
    let late = set.call(commit(1, 4, Timestamp::ZERO, &[], &[("k", Some("late"))])).await;
    assert_eq!(late, Err(Failure::Refused(Refusal::Forgotten)), "also an id that was never heard of here");
    // The outcome record is dropped only once the watermark is on disk.
    set.element.compact().unwrap();
    assert!(set.element.store.outcome(id(5)).unwrap().is_some());
    set.element.flush().unwrap();
    set.element.compact().unwrap();
    assert!(set.element.store.outcome(id(5)).unwrap().is_none());
    set.crash(2);
    assert_eq!(set.status(5, true).await, TxnStatus::Forgotten);
    let late = set.call(commit(2, 5, Timestamp::ZERO, &[], &[("k", Some("late"))])).await;
    assert_eq!(late, Err(Failure::Refused(Refusal::Forgotten)), "under any leader");
    assert_eq!(set.get("k").await, Some(b("v")));
}

#[tokio::test]
async fn rule_10_a_dead_gateway_cannot_commit() {
    let set = TestSet::new();
    set.send_from(gateway(1, 2, 0), Operation::Heartbeat);
    set.run_until_idle().await;
    set.advance(1500);
    set.run_until_idle().await;
    let late = set.call(commit(1, 7, Timestamp::ZERO, &[], &[("k", Some("late"))])).await;
    assert_eq!(late, Err(Failure::Refused(Refusal::Aborted)));
    assert_eq!(set.status(7, true).await, TxnStatus::Ended(Outcome::Aborted));
}

#[tokio::test]
async fn rule_12_the_first_snapshot_after_idling_stays_readable() {
    let set = TestSet::new();
    let idle = async |seconds| {
        for _ in 0..seconds {
            set.advance(1000);
            set.run_until_idle().await;
        }
    };
    set.put(1, "k", "1").await;
    idle(30).await;
    // Take a snapshot, so that the last log entry is an extension of the horizon.
    set.snapshot().await;
    idle(60).await;
    let (first, _) = set.snapshot().await;
    set.put(2, "k", "2").await;
    idle(4).await;
    assert_eq!(set.get_at(first, "k").await, Ok(Some(b("1"))));
}

#[tokio::test]
async fn rule_12_reads_and_validations_below_the_threshold_are_refused() {
    let set = TestSet::new();
    set.put(1, "k", "1").await;
    let (old, _) = set.snapshot().await;
    let keep = Sender::Gateway(GatewayStatus {
        gateway: GatewayId::new(2, 1),
        watermark: TxnId::new(GatewayId::new(2, 1), 0),
        oldest_snapshot: Some(old),
    });
    set.put(2, "k", "2").await;
    set.send_from(keep, Operation::Heartbeat);
    for _ in 0..20 {
        set.advance(1000);
        set.run_until_idle().await;
    }
    assert_eq!(set.get_at(old, "k").await, Ok(Some(b("1"))), "an open snapshot holds the threshold back");
    let done = gateway(2, 1, 0);
    set.send_from(done, Operation::Heartbeat);
    for _ in 0..20 {
        set.advance(1000);
        set.run_until_idle().await;
    }
    let too_old = Failure::Refused(Refusal::SnapshotTooOld);
    assert_eq!(set.get_at(old, "k").await, Err(Err(too_old.clone())));
    assert_eq!(set.call(commit(1, 3, old, &["k"], &[("k", Some("3"))])).await, Err(too_old.clone()));
    let validate = Operation::Validate {
        txn: None,
        snapshot: old,
        spans: spans(&["k"]),
        advance_to: None,
        leader_check: LeaderCheck::Skip,
    };
    assert_eq!(set.call(validate).await, Err(too_old));
    assert_eq!(set.get("k").await, Some(b("2")));
    let before = set.proposed();
    for _ in 0..30 {
        set.advance(1000);
        set.run_until_idle().await;
    }
    let after = set.proposed();
    assert!(after - before <= 6, "an idle set writes nothing once its horizon is not needed: {}", after - before);
}

#[tokio::test]
async fn rule_13_locks_refuse_commits_and_lock_holders_time_out_on_intents() {
    let set = TestSet::new();
    let lock = Operation::Lock { wait_policy: wait_policy(Some(1)), keys: vec![b("k")] };
    set.call(lock).await.unwrap();
    assert!(is_conflict(&set.call(commit(1, 2, Timestamp::ZERO, &[], &[("k", Some("v"))])).await));
    set.call(prepare(1, 3, Timestamp::ZERO, &[], &[("p", Some("v"))])).await.unwrap();
    let mut waiting = wait_policy(Some(1));
    waiting.holds_locks = true;
    let reads = vec![ReadOp::Get { key: b("p") }];
    let reading = set.send(Operation::Read {
        at: None,
        leader_check: LeaderCheck::Skip,
        wait_policy: waiting,
        reads: reads.clone(),
    });
    let patient =
        set.send(Operation::Read { at: None, leader_check: LeaderCheck::Skip, wait_policy: wait_policy(None), reads });
    set.run_until_idle().await;
    // A prepared transaction cannot be in a deadlock, so the wait for it is longer.
    set.advance(900);
    set.run_until_idle().await;
    assert!(!reading.is_finished());
    set.advance(100);
    set.run_until_idle().await;
    let timeout = Refusal::LockTimeout { key: b("p"), holder: Some(id(3)) };
    assert_eq!(reading.await.unwrap().result, Err(Failure::Refused(timeout)));
    assert!(!patient.is_finished());
    set.advance(5000);
    set.run_until_idle().await;
    assert!(matches!(patient.await.unwrap().result, Err(Failure::Blocked { participants, .. }) if participants == [2]));
}

#[tokio::test]
async fn rule_15_timestamps_keep_increasing_with_a_wrong_clock() {
    let set = TestSet::new();
    set.put(1, "k", "1").await;
    set.time.physical.store(u64::MAX, Ordering::Relaxed);
    let high = set.put(2, "k", "2").await;
    assert!(high.ms() < START_MS + 10_000, "a reading outside the range is ignored");
    set.time.physical.store(crate::clock::PHYSICAL_MS_MAX, Ordering::Relaxed);
    let higher = set.put(3, "k", "3").await;
    set.time.physical.store(0, Ordering::Relaxed);
    assert!(set.put(4, "k", "4").await > higher);
    assert_eq!(set.get("k").await, Some(b("4")));
    let absurd = Operation::Snapshot { at: Some(Timestamp(u64::MAX)), leader_check: LeaderCheck::Skip };
    assert!(matches!(set.call(absurd).await, Err(Failure::Refused(Refusal::Limit(_)))));
}

#[tokio::test]
async fn snapshots_rarely_propose_a_new_horizon() {
    let set = TestSet::new();
    set.snapshot().await;
    let before = set.proposed();
    for _ in 0..100 {
        set.snapshot().await;
        set.advance(10);
    }
    assert!(set.proposed() - before <= 2, "{} proposals for a second of reads", set.proposed() - before);
}

#[tokio::test]
async fn validation_finds_changed_keys_and_ranges_in_memory_and_below_its_floor() {
    for recent_commits_max in [1000, 1] {
        let options = Options { recent_commits_max, ..options() };
        let set = TestSet::with(1, &Arc::default(), options);
        set.put(1, "b", "1").await;
        let (snapshot, _) = set.snapshot().await;
        set.put(2, "c", "2").await;
        set.put(3, "z", "2").await;
        let validate = |spans| Operation::Validate {
            txn: None,
            snapshot,
            spans,
            advance_to: None,
            leader_check: LeaderCheck::Quorum,
        };
        assert!(is_conflict(&set.call(validate(vec![Span::range(b("b"), b("d"))])).await));
        assert!(is_conflict(&set.call(validate(spans(&["c"]))).await));
        assert!(set.call(validate(vec![Span::range(b("a"), b("c"))])).await.is_ok());
        assert!(set.call(validate(spans(&["b", "d"]))).await.is_ok());
        let (later, _) = set.snapshot().await;
        let raise = Operation::Validate {
            txn: None,
            snapshot,
            spans: spans(&["b", "d"]),
            advance_to: Some(later.plus(Duration::from_millis(500))),
            leader_check: LeaderCheck::Quorum,
        };
        assert!(set.call(raise).await.is_ok());
        assert!(set.put(4, "b", "3").await > later.plus(Duration::from_millis(500)), "what was raised stays true");
    }
}

#[tokio::test]
async fn an_insert_is_refused_when_the_key_exists_when_it_is_validated() {
    let set = TestSet::new();
    let inserting = |txn, key| Operation::Commit {
        term: 1,
        txn: id(txn),
        snapshot: Timestamp::ZERO,
        reads: Vec::new(),
        writes: vec![insert(key, "v")],
    };
    assert!(set.call(inserting(1, "k")).await.is_ok());
    let duplicate = Err(Failure::Refused(Refusal::Duplicate { key: b("k") }));
    assert_eq!(set.call(inserting(2, "k")).await, duplicate);
    set.call(commit(1, 3, Timestamp::ZERO, &[], &[("k", None)])).await.unwrap();
    assert!(set.call(inserting(4, "k")).await.is_ok(), "a deleted row is no duplicate");
}

async fn freeze(set: &TestSet) -> (Term, u64, Timestamp) {
    match set.call(Operation::Freeze { first: false }).await {
        Ok(Reply::Frozen { term, freeze_id: freeze, at }) => (term, freeze, at),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn rule_17_writers_wait_during_a_freeze_and_commit_above_the_snapshot() {
    let set = TestSet::new();
    let before = set.put(1, "k", "old").await;
    let (term, freeze, at) = freeze(&set).await;
    assert!(at >= before);
    let writing = set.send(commit(1, 2, Timestamp::ZERO, &[], &[("k", Some("new"))]));
    let preparing = set.send(prepare(1, 3, Timestamp::ZERO, &[], &[("l", Some("new"))]));
    set.run_until_idle().await;
    assert!(!writing.is_finished() && !preparing.is_finished());
    assert_eq!(set.get("k").await, Some(b("old")), "readers go on");
    // Another set's clock is ahead.
    let global_snapshot = at.plus(Duration::from_secs(60));
    let index = match set.call(Operation::Unfreeze { term, freeze_id: freeze, at: Some(global_snapshot) }).await {
        Ok(Reply::Snapshot { snapshot, index }) if snapshot == global_snapshot => index,
        other => panic!("{other:?}"),
    };
    set.run_until_idle().await;
    assert!(committed(writing.await.unwrap().result) > global_snapshot);
    assert!(prepared(preparing.await.unwrap().result) > global_snapshot);
    let read = Operation::ReadAtGlobalSnapshot {
        at: global_snapshot,
        index,
        wait_policy: wait_policy(None),
        reads: vec![ReadOp::Get { key: b("k") }],
    };
    let rows = vec![ReadResult::Value(Some(b("old")))];
    assert_eq!(set.call(read).await, Ok(Reply::Read { snapshot: global_snapshot, index, results: rows }));
}

#[tokio::test]
async fn rule_17_nothing_is_in_flight_when_a_set_is_frozen() {
    let set = TestSet::new();
    set.hold_proposals(true);
    let writing = set.send(commit(1, 1, Timestamp::ZERO, &[], &[("k", Some("v"))]));
    set.run_until_idle().await;
    let freezing = set.send(Operation::Freeze { first: true });
    set.run_until_idle().await;
    assert!(!freezing.is_finished());
    set.hold_proposals(false);
    set.run_until_idle().await;
    let written = committed(writing.await.unwrap().result);
    let frozen = freezing.await.unwrap().result;
    assert!(matches!(frozen, Ok(Reply::Frozen { at, .. }) if at >= written), "{frozen:?}");
}

#[tokio::test]
async fn rule_17_a_global_snapshot_needs_an_unbroken_freeze_under_one_leader() {
    let set = TestSet::new();
    let refused = Err(Failure::Refused(Refusal::NotFrozen));
    let global_snapshot =
        |(term, freeze, at): (Term, u64, Timestamp)| Operation::Unfreeze { term, freeze_id: freeze, at: Some(at) };
    let first = freeze(&set).await;
    set.start_term(2);
    assert_eq!(set.call(global_snapshot(first)).await, refused, "the new leader knows of no freeze");
    let second = freeze(&set).await;
    set.confirms_leadership(false);
    assert_eq!(set.call(global_snapshot(second)).await, Err(Failure::NotLeader { hint: None }), "it may be deposed");
    set.confirms_leadership(true);
    let third = freeze(&set).await;
    let writing = set.send(commit(2, 1, Timestamp::ZERO, &[], &[("k", Some("v"))]));
    set.run_until_idle().await;
    assert!(!writing.is_finished());
    set.advance(200);
    set.run_until_idle().await;
    committed(writing.await.unwrap().result);
    assert_eq!(set.call(global_snapshot(third)).await, refused, "a writer has passed");
}
