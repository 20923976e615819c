//! Clients that lock one row, and then read and write another without a lock (rule 33, explicit locks).
//!
//! The locked row, the *mutex*, never changes, so validating it cannot reveal a lost lock. The commit does not validate
//! the reads of the other row, but the history records them. So the history is serializable only if no transaction
//! commits after losing its lock.

use std::sync::Arc;

use super::history::Key;
use super::workload::{Session, locate};
use super::world::{Feature, KEYS_PER_SET, World, writer_of};
use crate::coordinator::{LockParams, LockResult, Options, TxnError};
use crate::protocol::{LockMode, Span};

const MUTEX: Key = 1;
/// The keys that the mutex protects: one in the mutex's replica set, for one-phase commits, and one in another set.
const PROTECTED: [Key; 2] = [0, KEYS_PER_SET + 1];

/// Runs one random transaction. No other kind of client may run in the same simulation, since it would write the keys
/// without the lock.
pub(super) async fn transaction(world: &Arc<World>, gateway: usize) {
    let mut session = Session::begin(world, gateway, Options { detects_deadlocks: true, ..Options::default() });
    if world.has(Feature::NewIds) {
        session.txn.allow_new_id();
    }
    let ended = if world.rng.chance(65) { write(&mut session).await } else { read(&mut session).await };
    session.end(ended).await;
}

/// Locks the mutex row. Returns `false` if the row was skipped, as with SKIP LOCKED.
async fn lock(session: &mut Session, mode: LockMode) -> Result<bool, TxnError> {
    let ((set, key), skip_locked) = (locate(MUTEX), session.world.rng.chance(15));
    let locked = session
        .txn
        .lock(set, &[key], LockParams { mode, skip_locked, is_explicit: true, ..LockParams::default() })
        .await?;
    Ok(locked != [LockResult::Skipped])
}

/// Reads like a READ COMMITTED statement, and then pauses.
async fn read_in_view(session: &mut Session, key: Key) -> Result<(), TxnError> {
    let ((set, bytes), mut view) = (locate(key), session.txn.read_view());
    let rows = session.txn.get_in(&mut view, set, &[bytes]).await?;
    view.validate().await?;
    session.record_read(key, writer_of(rows[0].as_ref()));
    tokio::time::sleep(session.world.rng.ms(0, 60)).await;
    Ok(())
}

async fn write(session: &mut Session) -> Result<(), TxnError> {
    let key = *session.world.rng.pick(&PROTECTED);
    if lock(session, LockMode::Removal).await? {
        read_in_view(session, key).await?;
        session.write(key, false).await?;
    }
    Ok(())
}

/// Reads each key twice, under a lock that only has to keep the writers out.
async fn read(session: &mut Session) -> Result<(), TxnError> {
    let modes = [Some(LockMode::Exclusive), Some(LockMode::Shared), Some(LockMode::KeyShare), None];
    let is_held = match *session.world.rng.pick(&modes) {
        Some(mode) => lock(session, mode).await?,
        None => {
            let (set, key) = locate(MUTEX);
            // Like the range of a table lock, this range begins before the first row's key.
            let span = Span::range(key.slice(..2), crate::protocol::next_key(&key));
            session.txn.lock_range_explicitly(set, span, LockMode::Shared).await?;
            true
        }
    };
    for key in PROTECTED.repeat(2).into_iter().filter(|_| is_held) {
        read_in_view(session, key).await?;
    }
    Ok(())
}
