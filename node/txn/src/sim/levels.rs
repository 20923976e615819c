//! Clients at the weaker isolation levels (rule 22).
//!
//! What such a transaction locks, checks and writes is one line of the history, and each of its views another; all of them together have to be
//! strictly serializable. So no update is lost, and every view is one moment that is not stale. At REPEATABLE READ the view's line also gets the rows
//! that were locked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::batches;
use super::history::{Key, Record, Told, Value};
use super::workload::{Session, place};
use super::world::{Feature, KEYS_A_SET, World, begun, writer_of};
use crate::coordinator::{LockLimit, Locked, Locking, Options, ScanRange, TxnError, View};
use crate::protocol::{LockMode, SetId};

/// The search for an order takes a bounded number of lines.
const VIEWS_MAX: u64 = 20;

/// A view and what was seen in it.
struct Look {
    view: View,
    invoke: u64,
    reads: BTreeMap<Key, Value>,
}

pub(super) async fn transaction(world: &Arc<World>, gateway: usize) {
    let mut session = Session::begin(world, gateway, Options { queues: true, ..Options::default() });
    let rng = &world.rng;
    session.txn.set_lock_limit(if rng.chance(90) { LockLimit::Unbounded } else { LockLimit::Given(rng.ms(0, 50)) });
    if world.has(Feature::NewIds) {
        session.txn.allow_new_id();
    }
    if rng.chance(60) {
        let ended = read_committed(&mut session).await;
        session.end(ended).await;
        return;
    }
    let mut look = Look::new(&mut session);
    let mut locked = BTreeMap::new();
    let ended = repeatable_read(&mut session, &mut look, &mut locked).await;
    if session.end(ended).await {
        for (key, value) in locked {
            look.note(world, key, value);
        }
        look.record(world);
    }
}

async fn read_committed(session: &mut Session) -> Result<(), TxnError> {
    let world = Arc::clone(&session.world);
    let rng = &world.rng;
    for _ in 0..rng.within(1, 4) {
        let key = *rng.pick(&world.keys());
        match rng.below(10) {
            0..=3 => {
                let mut look = Look::new(session);
                let seen = async {
                    if rng.chance(30) {
                        look.take_cut(&world).await?;
                    }
                    look.statement(session).await
                };
                // The transaction outlives a view that fails.
                if seen.await.is_ok() {
                    look.record(&world);
                }
            }
            // As a constraint does.
            4 if world.has(Feature::Batches) => {
                session.txn.catch_up_with(&Vec::from_iter(world.sets.iter().map(|set| set.set))).await?;
                session.read_batch().await?;
            }
            4 => {
                session.txn.catch_up(place(key).0).await?;
                session.read(key).await?;
            }
            5..=7 if world.has(Feature::Batches) => {
                for key in batches::lock(session).await? {
                    if rng.chance(60) {
                        session.write(key, false).await?;
                    }
                }
            }
            _ => drop(change(session, key, None).await?),
        }
        tokio::time::sleep(rng.ms(0, 20)).await;
    }
    Ok(())
}

async fn repeatable_read(
    session: &mut Session,
    look: &mut Look,
    locked: &mut BTreeMap<Key, Value>,
) -> Result<(), TxnError> {
    let world = Arc::clone(&session.world);
    look.take_cut(&world).await?;
    look.statement(session).await?;
    for _ in 0..world.rng.within(1, 3) {
        tokio::time::sleep(world.rng.ms(0, 20)).await;
        let key = *world.rng.pick(&world.keys());
        if world.rng.chance(40) {
            look.statement(session).await?;
        } else if let Some(value) = change(session, key, Some(&look.view)).await? {
            locked.insert(key, value);
        }
    }
    Ok(())
}

/// Locks a key in some way, and mostly writes it. Gives what others had left there, unless that was a deletion, which may be forgotten.
async fn change(session: &mut Session, key: Key, seen_in: Option<&View>) -> Result<Option<Value>, TxnError> {
    let (rng, (set, bytes)) = (Arc::clone(&session.world.rng), place(key));
    let mode =
        *rng.pick(&[LockMode::Shared, LockMode::Unlocked, LockMode::Exclusive, LockMode::Removal, LockMode::Move]);
    let how = Locking { mode, skip: mode != LockMode::Unlocked && rng.chance(20), seen_in, ..Locking::default() };
    let Some(Locked::Value(value)) = session.txn.lock(set, &[bytes], how).await?.pop() else { return Ok(None) };
    let (value, is_own) = (writer_of(value.as_ref()), own(session, key).is_some());
    session.saw(key, value);
    if mode.is_exclusive() && rng.chance(80) {
        session.write(key, false).await?;
    }
    Ok((!is_own && value.is_some()).then_some(value))
}

fn own(session: &Session, key: Key) -> Option<Value> {
    session.writes.iter().rfind(|(written, _)| *written == key).map(|(_, value)| *value)
}

impl Look {
    fn new(session: &mut Session) -> Look {
        Look { view: session.txn.view(), invoke: session.world.event(), reads: BTreeMap::new() }
    }

    async fn take_cut(&mut self, world: &World) -> Result<bool, TxnError> {
        self.view.take_cut(&world.sets.iter().map(|set| set.set).collect::<Vec<SetId>>()).await
    }

    /// Reads some keys, and takes note of them once that may be given out.
    async fn statement(&mut self, session: &mut Session) -> Result<(), TxnError> {
        let world = Arc::clone(&session.world);
        let mut seen = Vec::new();
        for key in world.rng.sample(&world.keys(), world.rng.within(1, 3)) {
            if world.has(Feature::Batches) && world.rng.chance(50) {
                seen.extend(batches::read(&world, &mut session.txn, Some(&mut self.view)).await?);
                continue;
            }
            let (set, bytes) = place(key);
            let value = if world.rng.chance(70) {
                session.txn.get_in(&mut self.view, set, &[bytes]).await?.remove(0)
            } else {
                let (start, end) = (place(key - key % KEYS_A_SET).1, Bytes::from(vec![b'k', set as u8]));
                let range = ScanRange {
                    start,
                    end,
                    reverse: false,
                    rows_max: 9,
                    bytes_max: 1 << 20,
                    program: None,
                    condition: None,
                };
                let page = session.txn.scan_in(&mut self.view, set, &range).await?;
                page.rows.into_iter().find(|(found, _)| *found == bytes).map(|(_, value)| value)
            };
            seen.push((key, writer_of(value.as_ref())));
        }
        self.view.validate().await?;
        for (key, value) in seen {
            match own(session, key) {
                None => self.note(&world, key, value),
                // Writes that were staged may be lost with a gateway that was silent for long; then there is no commit.
                Some(_) => session.saw(key, value),
            }
        }
        Ok(())
    }

    fn note(&mut self, world: &World, key: Key, value: Value) {
        if let Some(before) = self.reads.insert(key, value).filter(|before| *before != value) {
            world.complain(format!("a view shows {before:?}, then {value:?} at {key}"));
        }
    }

    fn record(self, world: &World) {
        if world.views.fetch_add(1, Ordering::Relaxed) < VIEWS_MAX {
            let mut history = world.history.lock();
            let begun = begun(history.len() as u32 + 1, self.invoke);
            history.push(Record { respond: world.event(), told: Told::Committed, reads: self.reads, ..begun });
        }
    }
}
