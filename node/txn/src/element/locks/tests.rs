//! Tests of the lock table by itself.

use super::*;

impl LockTable {
    fn lock(&mut self, now: Duration, txn: TxnId, wait_policy: &WaitPolicy, key: &Bytes) -> Acquisition {
        self.lock_key(now, txn, wait_policy, key, LockMode::Exclusive)
    }

    pub(super) fn expire(&mut self, now: Duration, deadlock_timeout: Duration, is_committing: &dyn Fn(TxnId) -> bool) {
        self.expire_within(.., now, deadlock_timeout, is_committing);
    }
}

const TIMEOUT: Duration = Duration::from_millis(100);

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn wait_policy(age: u64, holds_locks: bool) -> WaitPolicy {
    WaitPolicy { txn: None, age, holds_locks, limit_ms: 5000 }
}

fn k() -> Bytes {
    Bytes::from_static(b"k")
}

fn poll_grant(acquired: &mut Acquisition) -> Option<GrantResult> {
    match acquired {
        Acquisition::Granted => Some(Ok(())),
        Acquisition::Queued(receiver) => receiver.try_recv().ok(),
    }
}

#[test]
fn key_locks_are_granted_in_arrival_order() {
    let mut locks = LockTable::default();
    assert_eq!(poll_grant(&mut locks.lock(ms(0), TxnId(1), &wait_policy(1, false), &k())), Some(Ok(())));
    let mut second = locks.lock(ms(0), TxnId(2), &wait_policy(2, false), &k());
    let mut third = locks.lock(ms(0), TxnId(3), &wait_policy(0, false), &k());
    assert_eq!(poll_grant(&mut second), None);
    assert_eq!(
        poll_grant(&mut locks.lock(ms(1), TxnId(1), &wait_policy(1, false), &k())),
        Some(Ok(())),
        "it holds it already"
    );
    locks.release(ms(1), TxnId(1));
    assert_eq!((poll_grant(&mut second), poll_grant(&mut third)), (Some(Ok(())), None));
    assert_eq!(locks.write_blocker(&k(), TxnId(3)), Some(TxnId(2)));
    locks.release(ms(2), TxnId(2));
    assert_eq!(poll_grant(&mut third), Some(Ok(())));
    locks.release(ms(3), TxnId(3));
    assert!(locks.keys.is_empty() && locks.owners.is_empty() && locks.queued.is_empty());
}

#[test]
fn a_lock_holder_bypasses_waiters_that_it_blocks_through_a_span_lock() {
    for is_held_at_first in [false, true] {
        let (mut locks, other) = (LockTable::default(), Bytes::from_static(b"m"));
        locks.lock(ms(0), TxnId(1), &wait_policy(1, false), &other);
        if is_held_at_first {
            locks.lock(ms(0), TxnId(4), &wait_policy(4, false), &k());
        }
        let span = Span::range(Bytes::from_static(b"a"), Bytes::from_static(b"z"));
        let mut shared = locks.lock_shared(ms(0), TxnId(2), &wait_policy(2, false), &span);
        let mut behind = locks.lock(ms(0), TxnId(3), &wait_policy(3, false), &k());
        let mut awaited = locks.lock(ms(0), TxnId(1), &wait_policy(1, false), &k());
        locks.release(ms(1), TxnId(4));
        assert_eq!(
            (poll_grant(&mut awaited), poll_grant(&mut shared), poll_grant(&mut behind)),
            (Some(Ok(())), None, None)
        );
    }
}

#[test]
fn waiters_wait_longer_for_a_committing_holder() {
    let span = || Span::range(Bytes::from_static(b"a"), Bytes::from_static(b"z"));
    let mut locks = LockTable::default();
    locks.lock(ms(0), TxnId(1), &wait_policy(1, true), &k());
    let mut second = locks.lock(ms(0), TxnId(2), &wait_policy(2, true), &k());
    let mut shared = locks.lock_shared(ms(0), TxnId(3), &wait_policy(3, true), &span());
    let is_committing = |txn| txn == TxnId(1);
    locks.expire(ms(999), TIMEOUT, &is_committing);
    assert_eq!((poll_grant(&mut second), poll_grant(&mut shared)), (None, None));
    locks.expire(ms(1000), TIMEOUT, &is_committing);
    assert_eq!(
        (poll_grant(&mut second), poll_grant(&mut shared)),
        (Some(Err(Some(TxnId(1)))), Some(Err(Some(TxnId(1)))))
    );
}

#[test]
fn deadlock_through_a_span_lock_aborts_the_youngest() {
    let span = || Span::range(Bytes::from_static(b"a"), Bytes::from_static(b"m"));
    let outside = Bytes::from_static(b"x");
    let mut locks = LockTable::default();
    locks.lock_shared(ms(0), TxnId(1), &wait_policy(1, false), &span());
    locks.lock(ms(0), TxnId(2), &wait_policy(2, false), &outside);
    let mut older = locks.lock(ms(0), TxnId(1), &wait_policy(1, true), &outside);
    let mut younger = locks.lock(ms(0), TxnId(2), &wait_policy(2, true), &k());
    locks.expire(ms(99), TIMEOUT, &|_| false);
    assert_eq!((poll_grant(&mut older), poll_grant(&mut younger)), (None, None));
    locks.expire(ms(100), TIMEOUT, &|_| false);
    assert_eq!((poll_grant(&mut older), poll_grant(&mut younger)), (None, Some(Err(Some(TxnId(1))))));
    // A span that waits behind an earlier request for one of its keys can be part of a cycle too.
    locks.release(ms(100), TxnId(2));
    let mut first = locks.lock(ms(100), TxnId(3), &wait_policy(3, false), &k());
    let mut shared = locks.lock_shared(ms(100), TxnId(4), &wait_policy(4, true), &span());
    locks.expire(ms(199), TIMEOUT, &|_| false);
    assert_eq!((poll_grant(&mut first), poll_grant(&mut shared)), (None, None));
    locks.expire(ms(200), TIMEOUT, &|_| false);
    assert_eq!((poll_grant(&mut first), poll_grant(&mut shared)), (None, Some(Err(None))));
}

#[test]
fn deadlock_timeout_aborts_only_younger_waiters_that_hold_locks() {
    let mut locks = LockTable::default();
    locks.lock(ms(0), TxnId(1), &wait_policy(10, true), &k());
    let mut younger = locks.lock(ms(0), TxnId(2), &wait_policy(11, true), &k());
    let mut older = locks.lock(ms(0), TxnId(3), &wait_policy(9, true), &k());
    let mut free = locks.lock(ms(0), TxnId(4), &wait_policy(12, false), &k());
    locks.expire(ms(99), TIMEOUT, &|_| false);
    assert_eq!(poll_grant(&mut younger), None);
    locks.expire(ms(100), TIMEOUT, &|_| false);
    assert_eq!(poll_grant(&mut younger), Some(Err(Some(TxnId(1)))));
    assert_eq!((poll_grant(&mut older), poll_grant(&mut free)), (None, None));
    locks.expire(ms(5000), TIMEOUT, &|_| false);
    assert_eq!(poll_grant(&mut older), Some(Err(Some(TxnId(1)))), "the limit ends any wait");
}

#[test]
fn queue_progress_resets_the_deadlock_timeout() {
    let mut locks = LockTable::default();
    locks.lock(ms(0), TxnId(1), &wait_policy(1, true), &k());
    let _second = locks.lock(ms(0), TxnId(2), &wait_policy(2, true), &k());
    let mut third = locks.lock(ms(0), TxnId(3), &wait_policy(3, true), &k());
    locks.release(ms(90), TxnId(1));
    locks.expire(ms(110), TIMEOUT, &|_| false);
    assert_eq!(poll_grant(&mut third), None);
    locks.expire(ms(190), TIMEOUT, &|_| false);
    assert_eq!(poll_grant(&mut third), Some(Err(Some(TxnId(2)))));
}

#[test]
fn duplicate_requests_are_both_granted() {
    let mut locks = LockTable::default();
    locks.lock(ms(0), TxnId(1), &wait_policy(1, false), &k());
    let mut first = locks.lock(ms(0), TxnId(2), &wait_policy(2, false), &k());
    let mut other = locks.lock(ms(0), TxnId(3), &wait_policy(3, false), &k());
    let mut again = locks.lock(ms(0), TxnId(2), &wait_policy(2, false), &k());
    locks.release(ms(1), TxnId(1));
    assert_eq!(
        (poll_grant(&mut first), poll_grant(&mut again), poll_grant(&mut other)),
        (Some(Ok(())), Some(Ok(())), None)
    );
    locks.release(ms(2), TxnId(2));
    assert_eq!(poll_grant(&mut other), Some(Ok(())));
}

#[test]
fn a_lock_holder_bypasses_waiters_that_it_blocks() {
    let (mut locks, policy) = (LockTable::default(), wait_policy(1, false));
    locks.lock_key(ms(0), TxnId(1), &policy, &k(), LockMode::Shared);
    let mut writer = locks.lock(ms(0), TxnId(2), &policy, &k());
    let mut reader = locks.lock_key(ms(0), TxnId(3), &policy, &k(), LockMode::Shared);
    let waits: Vec<_> = locks.wait_graph().iter().map(|wait| (wait.txn.0, wait.holder.0)).collect();
    assert_eq!(waits, [(2, 1), (3, 2)]);
    assert_eq!(locks.first_blocker(TxnId(1), &k(), LockMode::Exclusive), None);
    assert_eq!(locks.first_blocker(TxnId(4), &k(), LockMode::Shared), Some(TxnId(2)));
    assert_eq!(poll_grant(&mut locks.lock(ms(0), TxnId(1), &policy, &k())), Some(Ok(())), "it shared the key");
    let all = Span::range(Bytes::from_static(b"a"), Bytes::from_static(b"z"));
    let mut table = locks.lock_shared(ms(0), TxnId(4), &policy, &all);
    let further = Bytes::from_static(b"m");
    assert_eq!(poll_grant(&mut locks.lock(ms(0), TxnId(1), &policy, &further)), Some(Ok(())), "the span waits for it");
    locks.release(ms(1), TxnId(1));
    assert_eq!((poll_grant(&mut writer), poll_grant(&mut reader), poll_grant(&mut table)), (Some(Ok(())), None, None));
}

#[test]
fn the_four_row_lock_modes_conflict_as_in_postgresql() {
    let modes = [LockMode::KeyShare, LockMode::Shared, LockMode::Exclusive, LockMode::Removal];
    for (held, conflicts) in modes.into_iter().zip(["...x", "..xx", ".xxx", "xxxx"]) {
        for (wanted, conflict) in modes.into_iter().zip(conflicts.chars()) {
            let mut locks = LockTable::default();
            locks.lock_key(ms(0), TxnId(1), &wait_policy(1, false), &k(), held);
            let mut second = locks.lock_key(ms(0), TxnId(2), &wait_policy(2, false), &k(), wanted);
            assert_eq!(locks.wait_graph().len(), usize::from(conflict == 'x'), "{wanted:?} after {held:?}");
            locks.release(ms(1), TxnId(1));
            assert_eq!(poll_grant(&mut second), Some(Ok(())), "{wanted:?} after {held:?}");
            locks.release(ms(2), TxnId(2));
            assert!(locks.keys.is_empty() && locks.owners.is_empty() && locks.queued.is_empty());
        }
    }
}

#[test]
fn key_share_upgrade_bypasses_a_waiting_removal() {
    for mode in [LockMode::Shared, LockMode::Exclusive, LockMode::Removal] {
        let mut locks = LockTable::default();
        locks.lock_key(ms(0), TxnId(1), &wait_policy(1, false), &k(), LockMode::KeyShare);
        let mut removal = locks.lock_key(ms(0), TxnId(2), &wait_policy(2, false), &k(), LockMode::Removal);
        let mut stronger = locks.lock_key(ms(0), TxnId(1), &wait_policy(1, false), &k(), mode);
        assert_eq!((poll_grant(&mut stronger), poll_grant(&mut removal)), (Some(Ok(())), None), "{mode:?}");
        locks.release(ms(1), TxnId(1));
        assert_eq!(poll_grant(&mut removal), Some(Ok(())));
    }
}

#[test]
fn cancelled_waiter_is_skipped() {
    let mut locks = LockTable::default();
    locks.lock(ms(0), TxnId(1), &wait_policy(1, false), &k());
    drop(locks.lock(ms(0), TxnId(2), &wait_policy(2, false), &k()));
    let mut third = locks.lock(ms(0), TxnId(3), &wait_policy(3, false), &k());
    locks.release(ms(1), TxnId(1));
    assert_eq!(poll_grant(&mut third), Some(Ok(())));
}

#[test]
fn span_locks_block_writers_and_wait_for_key_holders() {
    let mut locks = LockTable::default();
    let span = Span::range(Bytes::from_static(b"a"), Bytes::from_static(b"z"));
    locks.lock(ms(0), TxnId(1), &wait_policy(1, false), &k());
    let mut shared = locks.lock_shared(ms(0), TxnId(2), &wait_policy(2, false), &span);
    let mut writer = locks.lock(ms(0), TxnId(3), &wait_policy(3, false), &Bytes::from_static(b"b"));
    assert_eq!(
        (poll_grant(&mut shared), poll_grant(&mut writer)),
        (None, None),
        "a later writer queues behind a waiting reader"
    );
    locks.release(ms(1), TxnId(1));
    assert_eq!((poll_grant(&mut shared), poll_grant(&mut writer)), (Some(Ok(())), None));
    assert_eq!(locks.write_blocker(&Bytes::from_static(b"c"), TxnId(3)), Some(TxnId(2)));
    let mut other = locks.lock_shared(ms(1), TxnId(4), &wait_policy(4, false), &Span::key(Bytes::from_static(b"c")));
    assert_eq!(poll_grant(&mut other), Some(Ok(())), "readers share");
    locks.release(ms(2), TxnId(2));
    assert_eq!(poll_grant(&mut writer), Some(Ok(())));
}

#[test]
fn imported_locks_keep_their_lock_session() {
    let key = |name: &'static str| Bytes::from_static(name.as_bytes());
    let (mut old, policy) = (LockTable::default(), wait_policy(1, false));
    let held = [
        ("a", LockMode::Exclusive),
        ("b", LockMode::Removal),
        ("c", LockMode::KeyShare),
        ("d", LockMode::Shared),
        ("e", LockMode::Guard),
    ];
    for (name, mode) in held {
        old.lock_key(ms(0), TxnId(1), &policy, &key(name), mode);
    }
    assert!(old.lock_in_bulk(TxnId(1), 1, &[key("r1"), key("r2")], LockMode::Removal));
    old.lock(ms(0), TxnId(2), &policy, &key("x"));
    let _waiting = old.lock(ms(0), TxnId(3), &policy, &key("a"));
    let lock_session = old.lock_session(TxnId(1), 7);

    let mut new = LockTable::default();
    old.export(|txn| txn != TxnId(2)).into_iter().for_each(|locks| new.import(locks));
    for name in ["a", "b", "c", "d", "e", "r1", "r2", "r3"] {
        for mode in [LockMode::KeyShare, LockMode::Shared, LockMode::Exclusive, LockMode::Removal] {
            let holders = [&old, &new].map(|locks| locks.first_blocker(TxnId(9), &key(name), mode));
            assert_eq!(holders[0], holders[1], "{mode:?} on {name}");
        }
    }
    assert!(new.holds_guard(TxnId(1), &key("e")) && new.holder(&key("x")).is_none());
    assert_eq!(new.lock_session(TxnId(1), 8), lock_session);
    new.release(ms(1), TxnId(1));
    assert!(new.keys.is_empty() && new.spans.is_empty() && new.guards.is_empty() && new.holder(&key("r1")).is_none());
}

#[test]
fn expiring_one_key_leaves_other_queues_unchanged() {
    let mut locks = LockTable::default();
    let mut waiters = [k(), Bytes::from_static(b"m")].map(|key| {
        locks.lock(ms(0), TxnId(1), &wait_policy(1, false), &key);
        locks.lock(ms(0), TxnId(2), &wait_policy(2, false), &key)
    });
    locks.expire_within(k()..=k(), ms(5000), TIMEOUT, &|_| false);
    assert_eq!(waiters.each_mut().map(poll_grant), [Some(Err(Some(TxnId(1)))), None]);
}

#[test]
fn a_released_range_admits_its_waiters_and_another_range_stays() {
    let (mut locks, range) = (LockTable::default(), |start, end| Span::range(Bytes::from(start), Bytes::from(end)));
    for span in [range("a", "m"), range("m", "z")] {
        assert_eq!(poll_grant(&mut locks.lock_shared(ms(0), TxnId(1), &wait_policy(1, false), &span)), Some(Ok(())));
    }
    let mut waiters = [k(), Bytes::from("x")].map(|key| locks.lock(ms(0), TxnId(2), &wait_policy(2, false), &key));
    let release = crate::protocol::LockRelease { number: 1, ranges: vec![range("a", "m")], ..Default::default() };
    locks.release_once(ms(1), TxnId(1), &release);
    assert_eq!(waiters.each_mut().map(poll_grant), [Some(Ok(())), None]);
}

#[test]
fn a_table_share_conflicts_only_with_transactions_that_do_not_pass_it() {
    let (mut locks, policy) = (LockTable::default(), wait_policy(1, false));
    let (passing, sharer, writer) = (TxnId(1), TxnId(2), TxnId(3));
    let [first, second, third] = ["k1", "k2", "k3"].map(Bytes::from);
    locks.pass_table_shares(passing);
    locks.lock(ms(0), passing, &policy, &first);
    assert_eq!(poll_grant(&mut locks.lock_key(ms(0), sharer, &policy, &k(), LockMode::TableShare)), Some(Ok(())));
    let mut moved = LockTable::default();
    locks.export(|_| true).into_iter().for_each(|exported| moved.import(exported));
    for locks in [&mut locks, &mut moved] {
        locks.pass_table_shares(passing);
        assert_eq!(poll_grant(&mut locks.lock(ms(0), passing, &policy, &second)), Some(Ok(())));
        assert_eq!(locks.write_blocker(&second, passing), Some(sharer));
        assert_eq!(poll_grant(&mut locks.lock(ms(0), writer, &policy, &third)), None);
        assert_eq!(poll_grant(&mut locks.lock_shared(ms(0), sharer, &policy, &Span::prefix(k()))), None);
        locks.check();
    }
}
