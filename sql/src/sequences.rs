//! A session's use of sequences: `nextval`, `setval` and related functions.
//!
//! Gateways reserve ranges of values from a stored [`counter`], so no value is returned twice. `setval` and CYCLE begin
//! a new *epoch* of the sequence (unrelated to the database's epochs). A session draws only from a range whose epoch
//! was the newest at some time during the statement. The session checks that with a read at a leader. An INSERT that
//! can be retried automatically skips this read: its transaction validates the epoch together with the catalog.
//!
//! A range is reserved before each statement that is known to need one ([`SessionSequences::prepare`]), so `nextval`
//! waits only when that range runs out.
//!
//! If the database uses [`ordered`] sequences, all gateways share one range for each sequence with `CACHE 1`, instead
//! of reserving their own.
//!
//! Every replica set keeps a [`bound`] of each counter, so that no value is reused after the counter's set is lost.

mod bound;
mod counter;
mod ordered;
mod temporary;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use bound::Bound;
pub use bound::is_usable_bound;
pub use counter::{has_counter_in, renew_bound, skip_headroom};
pub(crate) use counter::{position, restore};
use ordered::Batch;
pub use ordered::serve;
use parking_lot::{Mutex, MutexGuard};

use crate::catalog::{Catalog, Sequence};
use crate::error::{Error, SqlState};
use crate::storage::system_rows::{SystemRow, encode};
use crate::storage::{Database, SequenceRange, Transaction};

#[derive(Debug, Default)]
pub(crate) struct SessionSequences {
    state: Mutex<SequenceState>,
    /// False only if `state` has no `batches` and its `expected_rows` is 0. Most statements check only this flag.
    has_batches: AtomicBool,
}

#[derive(Debug, Default)]
struct SequenceState {
    /// By counter id: the lowest sequence epoch that the session may draw from.
    epochs: HashMap<u128, u64>,
    /// By sequence: `currval`.
    current: HashMap<u32, i64>,
    /// The sequence of `lastval`.
    last: Option<u32>,
    /// By counter: `last_value` and `is_called` of temporary sequences.
    temporary: HashMap<u128, (i64, bool)>,
    /// By counter: the values reserved from ordered sequences.
    batches: HashMap<u128, Batch>,
    /// The number of rows that the running statement inserts, if known in advance; otherwise 0.
    expected_rows: i64,
}

impl SequenceState {
    fn record_value(&mut self, sequence: &Sequence, number: i64) -> i64 {
        self.current.insert(sequence.id, number);
        self.last = Some(sequence.id);
        number
    }
}

fn can_draw_from(range: &SequenceRange, sequence: &Sequence, epoch: u64) -> bool {
    range.used < range.size && range.epoch >= epoch && range.steps == sequence.params
}

impl SessionSequences {
    fn state(&self) -> MutexGuard<'_, SequenceState> {
        self.state.lock()
    }

    /// Makes the next draw from each sequence check its epoch again.
    pub(crate) fn invalidate_epochs(&self) {
        self.state().epochs.clear();
    }

    /// Whether [`SessionSequences::return_unused`] may have anything to do.
    pub(crate) fn has_batches(&self) -> bool {
        self.has_batches.load(Ordering::Relaxed)
    }

    /// Called before each statement, including nested ones. A statement must not use values of ordered sequences that
    /// were reserved before it began: the session may since have waited for a lock, while other sessions drew later
    /// values.
    pub(crate) fn end_batches(&self) {
        if self.has_batches() {
            let mut state = self.state();
            state.expected_rows = 0;
            state.batches.values_mut().for_each(Batch::end);
        }
    }

    /// Makes the running statement reserve `rows` values of each ordered sequence with its first request.
    pub(crate) fn expect_rows(&self, rows: usize) {
        if rows > 1 {
            self.state().expected_rows = i64::try_from(rows).unwrap_or(i64::MAX);
            self.has_batches.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the reserved values that were not used, so that they leave no gap.
    pub(crate) async fn return_unused(&self, database: &dyn Database) {
        self.end_batches();
        self.has_batches.store(false, Ordering::Relaxed);
        let batches = std::mem::take(&mut self.state().batches);
        for batch in batches.into_values() {
            batch.return_unused(database).await;
        }
    }

    /// DISCARD SEQUENCES.
    pub(crate) fn discard(&self) {
        let mut state = self.state();
        *state = SequenceState { temporary: std::mem::take(&mut state.temporary), ..SequenceState::default() };
    }

    /// Assumes that the epoch of the gateway's range is the newest. `transaction` fails with 40001 if it is not.
    pub(crate) fn assume_epoch(&self, database: &dyn Database, sequence: &Sequence, transaction: &mut dyn Transaction) {
        if sequence.is_temporary() || ordered::applies_to(database, sequence) {
            return;
        }
        let range = *database.sequences().sequence_ranges().for_counter(sequence.counter).range();
        // A sequence with CYCLE may end its epoch in this very statement.
        if let Some(SequenceRange { epoch, .. }) =
            range.filter(|range| range.used < range.size && !sequence.params.cycle)
        {
            transaction
                .catalog()
                .expect_row(SystemRow::sequence_epoch(sequence.counter).key, (epoch > 0).then(|| encode(&epoch)));
            self.state().epochs.insert(sequence.counter, epoch);
        }
    }

    /// Makes sure that the gateway has a value for this session, though another session may take it first. Errors:
    /// 2200H, and the errors of transactions.
    pub(crate) async fn prepare(&self, database: &dyn Database, sequence: &Sequence) -> Result<(), Error> {
        if sequence.is_temporary() || ordered::applies_to(database, sequence) {
            return Ok(());
        }
        let state = self.state().epochs.get(&sequence.counter).copied();
        let epoch = match state {
            Some(epoch) => epoch,
            None => Box::pin(counter::epoch(database, sequence)).await?,
        };
        self.state().epochs.insert(sequence.counter, epoch);
        let cache = database.sequences().sequence_ranges().for_counter(sequence.counter);
        let has_one = || cache.range().is_some_and(|range| can_draw_from(&range, sequence, epoch));
        if !has_one() {
            let _refill_guard = cache.refill_lock.lock().await;
            if !has_one() {
                let old = cache.range().take();
                let new = Box::pin(counter::reserve_range(database, sequence, old, None)).await?;
                *cache.range() = Some(new);
            }
        }
        Ok(())
    }

    /// `nextval` without waiting; `None` if no reserved value is available.
    pub(crate) fn try_next(&self, database: &dyn Database, sequence: &Sequence) -> Result<Option<i64>, Error> {
        if sequence.is_temporary() {
            return self.state().next_temporary(sequence).map(Some);
        }
        if ordered::applies_to(database, sequence) {
            let mut state = self.state();
            let number = state.batches.get_mut(&sequence.counter).and_then(|batch| batch.next(sequence));
            return Ok(number.map(|number| state.record_value(sequence, number)));
        }
        Ok(self.draw(database, sequence))
    }

    /// `nextval`.
    pub(crate) async fn next(&self, database: &dyn Database, sequence: &Sequence) -> Result<i64, Error> {
        loop {
            match self.try_next(database, sequence)? {
                Some(number) => return Ok(number),
                None if ordered::applies_to(database, sequence) => return self.draw_batch(database, sequence).await,
                None => self.prepare(database, sequence).await?,
            }
        }
    }

    async fn draw_batch(&self, database: &dyn Database, sequence: &Sequence) -> Result<i64, Error> {
        let (previous, count) = {
            let mut state = self.state();
            (state.batches.remove(&sequence.counter), state.expected_rows)
        };
        let (number, batch) = Box::pin(Batch::draw(database, sequence, previous, count)).await?;
        self.has_batches.store(true, Ordering::Relaxed);
        let mut state = self.state();
        state.batches.insert(sequence.counter, batch);
        Ok(state.record_value(sequence, number))
    }

    fn draw(&self, database: &dyn Database, sequence: &Sequence) -> Option<i64> {
        let mut state = self.state();
        let epoch = *state.epochs.get(&sequence.counter)?;
        let cache = database.sequences().sequence_ranges().for_counter(sequence.counter);
        let mut range = cache.range();
        let range = range.as_mut().filter(|range| can_draw_from(range, sequence, epoch))?;
        let number = range.value(range.used);
        range.used += 1;
        Some(state.record_value(sequence, number))
    }

    /// `setval`. Errors: 22003, and the errors of transactions.
    pub(crate) async fn set(
        &self,
        database: &dyn Database,
        sequence: &Sequence,
        value: i64,
        called: bool,
    ) -> Result<(), Error> {
        let (min, max) = (sequence.params.min, sequence.params.max);
        if !(min..=max).contains(&value) {
            let message =
                format!("setval: value {value} is out of bounds for sequence \"{}\" ({min}..{max})", sequence.name);
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        if sequence.is_temporary() {
            self.state().temporary.insert(sequence.counter, (value, called));
        } else {
            self.state().batches.remove(&sequence.counter);
            let epoch = counter::set(database, sequence, value, called).await?;
            database
                .sequences()
                .sequence_ranges()
                .for_counter(sequence.counter)
                .range()
                .take_if(|range| range.epoch < epoch);
            self.state().epochs.insert(sequence.counter, epoch);
        }
        if called {
            self.state().current.insert(sequence.id, value);
        }
        Ok(())
    }

    /// `last_value` and `is_called`.
    pub(crate) async fn position(&self, database: &dyn Database, sequence: &Sequence) -> Result<(i64, bool), Error> {
        if sequence.is_temporary() {
            return Ok(self.state().temporary_position(sequence));
        }
        if !ordered::applies_to(database, sequence) {
            return position(database, sequence).await;
        }
        self.return_unused(database).await;
        ordered::position(database, sequence).await
    }

    /// `currval`. Errors: 55000.
    pub(crate) fn current(&self, sequence: &Sequence) -> Result<i64, Error> {
        self.state()
            .current
            .get(&sequence.id)
            .copied()
            .ok_or_else(|| undefined(&format!("currval of sequence \"{}\"", sequence.name)))
    }

    /// `lastval`. Errors: 55000.
    pub(crate) fn last(&self, catalog: &Catalog) -> Result<i64, Error> {
        let last = self.last_sequence().and_then(|id| catalog.sequence_by_id(id));
        self.current(last.ok_or_else(|| undefined("lastval"))?)
    }

    /// The OID of the sequence that `lastval` reads.
    pub(crate) fn last_sequence(&self) -> Option<u32> {
        self.state().last
    }
}

fn undefined(what: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("{what} is not yet defined in this session"))
}
