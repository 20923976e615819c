//! Clients at the weaker isolation levels (rule 22, read views).
//!
//! A transaction's locks, checks and writes form one record of the history, and each of its read views forms another
//! record. All records together must be strictly serializable. So no update is lost, and every view is consistent and
//! not stale. At REPEATABLE READ, the view's record also gets the locked rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::batches;
use super::history::{ClientResult, Key, Record, Value};
use super::workload::{Session, locate};
use super::world::{Feature, KEYS_PER_SET, World, new_record, writer_of};
use crate::coordinator::{LockParams, LockResult, LockWaitLimit, Options, ReadView, ScanRange, TxnError};
use crate::protocol::{LockMode, SetId};

/// The most read views in the history, since the checker handles only a limited number of records.
const VIEWS_MAX: u64 = 20;

/// A read view, and the values that were read in it.
struct ViewRecorder {
    view: ReadView,
    invoke: u64,
    reads: BTreeMap<Key, Value>,
}

pub(super) async fn transaction(world: &Arc<World>, gateway: usize) {
    let mut session = Session::begin(world, gateway, Options { detects_deadlocks: true, ..Options::default() });
    let rng = &world.rng;
    session.txn.set_lock_wait_limit(if rng.chance(90) {
        LockWaitLimit::Unbounded
    } else {
        LockWaitLimit::Fixed(rng.ms(0, 50))
    });
    if world.has(Feature::NewIds) {
        session.txn.allow_new_id();
    }
    if rng.chance(60) {
        let ended = read_committed(&mut session).await;
        session.end(ended).await;
        return;
    }
    let mut recorder = ViewRecorder::new(&mut session);
    let mut locked = BTreeMap::new();
    let ended = repeatable_read(&mut session, &mut recorder, &mut locked).await;
    if session.end(ended).await {
        for (key, value) in locked {
            recorder.record_read(world, key, value);
        }
        recorder.record(world);
    }
}

async fn read_committed(session: &mut Session) -> Result<(), TxnError> {
    let world = Arc::clone(&session.world);
    let rng = &world.rng;
    for _ in 0..rng.within(1, 4) {
        let key = *rng.pick(&world.keys());
        match rng.below(10) {
            0..=3 => {
                let mut recorder = ViewRecorder::new(session);
                let seen = async {
                    if rng.chance(30) {
                        recorder.take_global_snapshot(&world).await?;
                    }
                    recorder.statement(session).await
                };
                // The transaction continues even if the reads in the view have failed.
                if seen.await.is_ok() {
                    recorder.record(&world);
                }
            }
            // Read like a constraint check.
            4 if world.has(Feature::Batches) => {
                session.txn.advance_to_latest_in(&Vec::from_iter(world.sets.iter().map(|set| set.set))).await?;
                session.read_batch().await?;
            }
            4 => {
                session.txn.advance_to_latest(locate(key).0).await?;
                session.read(key).await?;
            }
            5..=7 if world.has(Feature::Batches) => {
                for key in batches::lock(session).await? {
                    if rng.chance(60) {
                        session.write(key, false).await?;
                    }
                }
            }
            _ => drop(lock_and_write(session, key, None).await?),
        }
        tokio::time::sleep(rng.ms(0, 20)).await;
    }
    Ok(())
}

async fn repeatable_read(
    session: &mut Session,
    recorder: &mut ViewRecorder,
    locked: &mut BTreeMap<Key, Value>,
) -> Result<(), TxnError> {
    let world = Arc::clone(&session.world);
    recorder.take_global_snapshot(&world).await?;
    recorder.statement(session).await?;
    for _ in 0..world.rng.within(1, 3) {
        tokio::time::sleep(world.rng.ms(0, 20)).await;
        let key = *world.rng.pick(&world.keys());
        if world.rng.chance(40) {
            recorder.statement(session).await?;
        } else if let Some(value) = lock_and_write(session, key, Some(&recorder.view)).await? {
            locked.insert(key, value);
        }
    }
    Ok(())
}

/// Locks a key in a random mode, and usually writes it. Returns the locked value if another transaction wrote it.
/// Returns `None` for a deleted row, because the deletion may be garbage-collected.
async fn lock_and_write(
    session: &mut Session,
    key: Key,
    read_view: Option<&ReadView>,
) -> Result<Option<Value>, TxnError> {
    let (rng, (set, bytes)) = (Arc::clone(&session.world.rng), locate(key));
    let mode =
        *rng.pick(&[LockMode::Shared, LockMode::Unlocked, LockMode::Exclusive, LockMode::Removal, LockMode::Move]);
    let params = LockParams {
        mode,
        skip_locked: mode != LockMode::Unlocked && rng.chance(20),
        read_view,
        ..LockParams::default()
    };
    let Some(LockResult::Value(value)) = session.txn.lock(set, &[bytes], params).await?.pop() else { return Ok(None) };
    let (value, is_own) = (writer_of(value.as_ref()), own_write(session, key).is_some());
    session.record_read(key, value);
    if mode.is_exclusive() && rng.chance(80) {
        session.write(key, false).await?;
    }
    Ok((!is_own && value.is_some()).then_some(value))
}

fn own_write(session: &Session, key: Key) -> Option<Value> {
    session.writes.iter().rfind(|(written, _)| *written == key).map(|(_, value)| *value)
}

impl ViewRecorder {
    fn new(session: &mut Session) -> ViewRecorder {
        ViewRecorder { view: session.txn.read_view(), invoke: session.world.next_event(), reads: BTreeMap::new() }
    }

    async fn take_global_snapshot(&mut self, world: &World) -> Result<bool, TxnError> {
        self.view.take_global_snapshot(&world.sets.iter().map(|set| set.set).collect::<Vec<SetId>>()).await
    }

    /// Reads some keys, and records them once the view is validated.
    async fn statement(&mut self, session: &mut Session) -> Result<(), TxnError> {
        let world = Arc::clone(&session.world);
        let mut seen = Vec::new();
        for key in world.rng.sample(&world.keys(), world.rng.within(1, 3)) {
            if world.has(Feature::Batches) && world.rng.chance(50) {
                seen.extend(batches::read(&world, &mut session.txn, Some(&mut self.view)).await?);
                continue;
            }
            let (set, bytes) = locate(key);
            let value = if world.rng.chance(70) {
                session.txn.get_in(&mut self.view, set, &[bytes]).await?.remove(0)
            } else {
                let (start, end) = (locate(key - key % KEYS_PER_SET).1, Bytes::from(vec![b'k', set as u8]));
                let range = ScanRange {
                    start,
                    end,
                    reverse: false,
                    rows_max: 9,
                    bytes_max: 1 << 20,
                    pushdown: None,
                    predicate: None,
                };
                let page = session.txn.scan_in(&mut self.view, set, &range).await?;
                page.rows.into_iter().find(|(found, _)| *found == bytes).map(|(_, value)| value)
            };
            seen.push((key, writer_of(value.as_ref())));
        }
        self.view.validate().await?;
        for (key, value) in seen {
            match own_write(session, key) {
                None => self.record_read(&world, key, value),
                // A leader may drop the staged writes of a gateway that was silent for too long. Record the read in the
                // transaction, so that the check fails if it commits after missing its own write.
                Some(_) => session.record_read(key, value),
            }
        }
        Ok(())
    }

    fn record_read(&mut self, world: &World, key: Key, value: Value) {
        if let Some(before) = self.reads.insert(key, value).filter(|before| *before != value) {
            world.report_failure(format!("a view shows {before:?}, then {value:?} at {key}"));
        }
    }

    fn record(self, world: &World) {
        if world.views.fetch_add(1, Ordering::Relaxed) < VIEWS_MAX {
            let mut history = world.history.lock();
            let begun = new_record(history.len() as u32 + 1, self.invoke);
            history.push(Record {
                respond: world.next_event(),
                result: ClientResult::Committed,
                reads: self.reads,
                ..begun
            });
        }
    }
}
