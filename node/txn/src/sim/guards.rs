//! Clients that rely on locks instead of validation (rule 31, guards), and leadership transfers that pass the locks on.
//!
//! Two keys act as the parent row and the child row of a foreign key. The history records even unvalidated reads as
//! reads of their transaction. The history is therefore serializable only if every guard and key-share lock was held
//! until its transaction ended, or the transaction detected that it had lost the lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::history::Key;
use super::log::SimSet;
use super::workload::{Session, locate};
use super::world::{Feature, KEYS_PER_SET, World, writer_of};
use crate::coordinator::{KeyCheck, LockParams, LockResult, Options, TxnError};
use crate::protocol::LockMode;

const PARENT: Key = 1;
const CHILD: Key = KEYS_PER_SET + 1;
/// The key that `share_parent` writes while it holds a key-share lock on the parent.
const OTHER: Key = KEYS_PER_SET;

/// Runs one random transaction. No other kind of client may run in the same simulation, since it would write the keys
/// without their locks.
pub(super) async fn transaction(world: &Arc<World>, gateway: usize) {
    let mut session = Session::begin(world, gateway, Options { detects_deadlocks: true, ..Options::default() });
    if world.has(Feature::NewIds) {
        session.txn.allow_new_id();
    }
    let ended = match world.rng.below(3) {
        0 => change_parent(&mut session).await,
        1 => change_child(&mut session).await,
        _ if world.has(Feature::FastPaths) && world.rng.chance(70) => insert_child(&mut session).await,
        _ => share_parent(&mut session).await,
    };
    session.end(ended).await;
}

async fn pause(session: &Session) {
    tokio::time::sleep(session.world.rng.ms(0, 60)).await;
}

async fn lock_parent(session: &mut Session, mode: LockMode) -> Result<(), TxnError> {
    let (set, key) = locate(PARENT);
    let params = LockParams { mode, is_explicit: mode == LockMode::KeyShare, ..LockParams::default() };
    if let Some(LockResult::Value(row)) = session.txn.lock(set, &[key], params).await?.pop() {
        session.record_read(PARENT, writer_of(row.as_ref()));
    }
    Ok(())
}

async fn change_parent(session: &mut Session) -> Result<(), TxnError> {
    let ((parents, parent), (children, child)) = (locate(PARENT), locate(CHILD));
    // Take the guard first, so that the row's lock belongs to the guard's lock session (an unbroken period of holding
    // locks in one set).
    session.txn.guard(&[(parents, vec![parent])]).await?;
    lock_parent(session, LockMode::Removal).await?;
    let mut view = session.txn.read_view();
    let rows = session.txn.get_in(&mut view, children, &[child]).await?;
    view.validate().await?;
    session.record_read(CHILD, writer_of(rows[0].as_ref()));
    pause(session).await;
    session.write(PARENT, false).await
}

async fn change_child(session: &mut Session) -> Result<(), TxnError> {
    session.read(PARENT).await?;
    session.write(CHILD, false).await
}

async fn share_parent(session: &mut Session) -> Result<(), TxnError> {
    lock_parent(session, LockMode::KeyShare).await?;
    pause(session).await;
    // The locked parent is not in the read set, so the snapshot can advance even if the parent has changed.
    session.txn.advance_to_latest(locate(OTHER).0).await?;
    session.write(OTHER, false).await
}

/// Like `share_parent`, but the parent's check travels with the lock on a new key in the same set.
async fn insert_child(session: &mut Session) -> Result<(), TxnError> {
    let (set, parent) = locate(PARENT);
    let check = KeyCheck { set, rows: vec![parent.clone()], reads: vec![parent] };
    // Few keys, so that some requests wait for their lock and leave the check out.
    let new_key = Bytes::from(vec![b'n', session.world.rng.below(3) as u8]);
    session.txn.announce_checks(vec![check.clone()]);
    session.txn.lock_get(set, &[new_key]).await?;
    if session.world.rng.chance(20) {
        session.txn.release_checks_ahead().await?;
    }
    let rows = session.txn.check_keys(&[check]).await?;
    session.record_read(PARENT, writer_of(rows[0][0].as_ref()));
    pause(session).await;
    session.txn.advance_to_latest(locate(OTHER).0).await?;
    session.write(OTHER, false).await
}

/// Transfers the leadership of a set again and again. The exported locks may be lost, and a transfer may be late or
/// abandoned.
pub(super) async fn transfer(world: Arc<World>, set: Arc<SimSet>) {
    let rng = &world.rng;
    let is_healed = || world.network.healed.load(Ordering::Relaxed);
    while !is_healed() {
        tokio::time::sleep(rng.ms(5, 120)).await;
        if is_healed() {
            break;
        }
        let from = set.leader();
        let (old, to) = (set.process(from), (from + rng.within(1, set.replicas() - 1)) % set.replicas());
        let export = old.run(old.element.export_locks()).await.flatten();
        tokio::time::sleep(if rng.chance(80) { rng.ms(0, 5) } else { rng.ms(0, 200) }).await;
        if let Some(export) = export.filter(|_| rng.chance(90)) {
            set.element(to).receive_locks(&export);
        }
        if !set.stalled() && (is_healed() || rng.chance(97)) {
            set.change_leader(to, rng.below(set.in_flight() + 1));
            if is_healed() {
                world.heal();
            }
        }
    }
}
