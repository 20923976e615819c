//! Tests that commits carry the versions that they replace (rule 35, replaced versions).

use quorate_levels::Feature;

use super::*;
use crate::apply::Applier;
use crate::command::{Command, LoggedCommand};
use crate::store::Store;
use crate::store::kv::{Batch, Family};
use crate::store::record::LoggedWrite;
use crate::store::versions::{ReadAt, RowAt};

async fn set_at(level: u32) -> TestSet {
    with_level(TestSet::new(), level).await
}

async fn with_level(set: TestSet, level: u32) -> TestSet {
    set.element.raise_level(level);
    set.advance(1);
    set.run_until_idle().await;
    set
}

fn commits_with_versions(set: &TestSet) -> Vec<bool> {
    let commands = Vec::from_iter(set.log.inner.lock().entries.iter().flat_map(|entry| entry.commands.clone()));
    let commands = commands.into_iter().map(|command| LoggedCommand::decode(command).unwrap().command);
    commands
        .filter_map(|it| if let Command::Commit { replaced, .. } = it { Some(replaced.is_some()) } else { None })
        .collect()
}

/// Apply would fail on the garbage if it read it.
#[tokio::test]
async fn a_follower_builds_the_history_without_reading_its_rows() {
    let set = set_at(Feature::ReplacedVersions.level()).await;
    let mut expected = Vec::new();
    for (txn, value) in (1..).zip([Some("a first value"), Some("a first valve, longer"), None, Some("again")]) {
        let Ok(Reply::Committed(at)) = set.call(commit(1, txn, Timestamp::ZERO, &[], &[("k", value)])).await else {
            panic!("{txn} has not committed")
        };
        expected.push((at, value.map_or(RowAt::Absent, |value| RowAt::Value(b(value)))));
    }
    let mut follower = Store::open(&StoreLocation::Memory(MemoryDisk::new())).unwrap();
    let entries = set.log.inner.lock().entries.clone();
    for entry in entries.chunks(1) {
        let (mut garbage, faults) = (Batch::default(), InjectedFaults::default());
        garbage.put(Family::Rows, "k", "garbage");
        follower.store.write(garbage).unwrap();
        Applier::new(&follower.store, &mut follower.replicated, &faults)
            .run(entry, b("state"), &mut |_, _| {})
            .unwrap();
    }
    for (snapshot, row) in expected {
        assert_eq!(follower.store.row_at(ReadAt { snapshot, own_txn: None, is_global: false }, b"k").unwrap(), row);
    }
}

#[tokio::test]
async fn versions_are_not_logged_while_older_binaries_may_apply_the_log() {
    let set = set_at(Feature::ReplacedVersions.level() - 1).await;
    set.put(1, "k", "v").await;
    assert_eq!(commits_with_versions(&set), [false]);
}

/// The simulation cannot commit between a leader's read and its validation, so this test is the rule's canary.
#[tokio::test]
async fn a_version_that_changes_after_it_was_read_is_not_logged_and_stays_readable() {
    for is_rule_disabled in [false, true] {
        let options = with_faults(|faults| faults.log_outdated_versions = is_rule_disabled);
        let set = with_level(TestSet::with(1, &Arc::default(), options), Feature::ReplacedVersions.level()).await;
        set.put(1, "k", "first").await;
        let writes = writes(&[("k", Some("third"))]);
        let read = set.element.read_replaced_versions(&writes).unwrap().unwrap();
        let to_log = || set.element.versions_to_log(&mut set.element.state.lock(), &read, &writes);
        set.put(2, "other", "v").await;
        assert!(to_log().is_some());
        let second = set.put(3, "k", "second").await;

        let logged = vec![LoggedWrite { key: b("k"), value: Some(b("third")) }];
        let command = Command::Commit { txn: id(4), writes: logged, replaced: to_log() };
        drop(set.element.lock_leader().unwrap().propose_now(set.element.log().unwrap(), &set.element.clock, command));
        set.apply_proposals().await;
        assert_eq!(set.get("k").await, Some(b("third")));
        assert_eq!(set.get_at(second, "k").await, Ok(Some(b(if is_rule_disabled { "first" } else { "second" }))));
    }
}

#[tokio::test]
async fn versions_are_not_logged_for_keys_that_are_staged_or_may_be_discarded() {
    let set = set_at(Feature::ReplacedVersions.level()).await;
    set.put(1, "k", "first").await;
    let is_logged = |key| {
        let writes = writes(&[(key, Some("new"))]);
        let read = set.element.read_replaced_versions(&writes).unwrap().unwrap();
        set.element.versions_to_log(&mut set.element.state.lock(), &read, &writes).is_some()
    };
    let staged = Arc::new(writes(&[("k", None)]));
    set.call(Operation::Stage { term: 1, txn: id(2), batch: 0, writes: staged }).await.unwrap();
    assert!(!is_logged("k") && is_logged("other"));

    let discard = Command::Discard { since: Timestamp::ZERO, ranges: vec![b("o")..b("p")] };
    drop(set.element.lock_leader().unwrap().propose_now(set.element.log().unwrap(), &set.element.clock, discard));
    assert!(!is_logged("other"));
    set.apply_proposals().await;
    assert!(is_logged("other"));
}

#[tokio::test]
async fn an_insert_is_a_duplicate_only_of_a_live_row() {
    let set = set_at(Feature::ReplacedVersions.level()).await;
    let inserting = |txn| {
        let writes = vec![insert("j", "v"), insert("k", "v")];
        Operation::Commit { term: 1, txn: id(txn), snapshot: Timestamp::ZERO, reads: Vec::new(), writes }
    };
    set.put(1, "k", "v").await;
    assert_eq!(set.call(inserting(2)).await, Err(Failure::Refused(Refusal::Duplicate { key: b("k") })));
    set.call(commit(1, 3, Timestamp::ZERO, &[], &[("k", None)])).await.unwrap();
    assert!(matches!(set.call(inserting(4)).await, Ok(Reply::Committed(_))));
    assert_eq!(commits_with_versions(&set), [true; 3]);
}
