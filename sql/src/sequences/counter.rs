//! The stored counter of a sequence, changed by small transactions of its own.
//!
//! A gateway reserves a *range* of values by advancing the counter. The range is used only after that commit was
//! acknowledged, and at durability 0 only once a database epoch (a recovery point) contains the commit. A range whose
//! commit has an unknown outcome becomes a gap.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::bound::{self, Bound};
use crate::catalog::{Sequence, SequenceParams};
use crate::error::{Error, SqlState};
use crate::storage::system_rows::{SystemRow, encode};
use crate::storage::{
    BoundRequest, Database, Durability, Placement, ReadMode, SequenceRange, Transaction, TransactionOptions,
    current_catalog, with_retries,
};

/// If a range is used up within this time, the next one is twice as large. Otherwise the next one has a single value.
/// At an interactive pace, values are therefore in order across all gateways.
const GROWTH_WINDOW: Duration = Duration::from_millis(500);
pub(super) const RANGE_MAX: i64 = 1 << 14;
/// The minimum size of a range at durability 0, where each reservation has to create a database epoch.
const UNSYNCED_RANGE_MIN: i64 = 1 << 12;
/// A gateway reserves at most `1 / SHARE` of the remaining values, so that other gateways do not run out while it has
/// plenty.
const SHARE: i128 = 256;

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Counter {
    last: i64,
    /// `is_called`: `last` has been used. Otherwise it is the next value.
    called: bool,
    epoch: u64,
    /// Counts the writes of the counter. A write is not counted if the gateway that serves an ordered sequence only
    /// continues its own range.
    serial: u64,
}

impl Counter {
    /// Reads the counter. If the gateway's `own` range was the last one reserved, its unused values count as free.
    async fn read(
        sequence: &Sequence,
        own: Option<SequenceRange>,
        mode: ReadMode,
        transaction: &mut dyn Transaction,
    ) -> Result<Counter, Error> {
        let stored = SystemRow::counter(sequence.counter).read(mode, transaction).await?;
        let counter =
            stored.unwrap_or(Counter { last: sequence.first.0, called: sequence.first.1, epoch: 0, serial: 0 });
        Ok(match own.filter(|own| own.serial == counter.serial) {
            Some(own) => Counter { last: own.value((own.used - 1).max(0)), called: own.used > 0, ..counter },
            None => counter,
        })
    }

    /// Begins a new epoch of the sequence (unrelated to database epochs), which invalidates the ranges of all gateways.
    async fn next_epoch(&mut self, sequence: &Sequence, transaction: &mut dyn Transaction) -> Result<(), Error> {
        self.epoch += 1;
        let row = SystemRow::sequence_epoch(sequence.counter);
        // The lock blocks the transactions that depend on the old epoch. Otherwise they could starve this one.
        row.read::<u64>(ReadMode::EXCLUSIVE, transaction).await?;
        row.write(Some(encode(&self.epoch)), transaction).await
    }

    async fn commit(self, sequence: &Sequence, transaction: Box<dyn Transaction>) -> Result<(), Error> {
        Counter { serial: self.serial + 1, ..self }.store(sequence, transaction).await
    }

    async fn store(self, sequence: &Sequence, mut transaction: Box<dyn Transaction>) -> Result<(), Error> {
        SystemRow::counter(sequence.counter).write(Some(encode(&self)), &mut *transaction).await?;
        transaction.commit().await
    }
}

/// The sequence's newest epoch. `setval` and CYCLE each begin a new one.
pub(super) async fn epoch(database: &dyn Database, sequence: &Sequence) -> Result<u64, Error> {
    with_retries(|| async {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        let epoch = SystemRow::sequence_epoch(sequence.counter).read(ReadMode::Validated, &mut *transaction).await?;
        transaction.commit().await.map(|()| epoch.unwrap_or(0))
    })
    .await
}

/// The stored `last_value` and `is_called`, and the counter's `serial`.
pub(super) async fn stored(database: &dyn Database, sequence: &Sequence) -> Result<((i64, bool), u64), Error> {
    read(database, sequence, || None).await.map(|counter| ((counter.last, counter.called), counter.serial))
}

/// `last_value` and `is_called`, as far as this gateway knows.
pub(crate) async fn position(database: &dyn Database, sequence: &Sequence) -> Result<(i64, bool), Error> {
    let own = || *database.sequences().sequence_ranges().for_counter(sequence.counter).range();
    read(database, sequence, own).await.map(|counter| (counter.last, counter.called))
}

async fn read(
    database: &dyn Database,
    sequence: &Sequence,
    own: impl Fn() -> Option<SequenceRange>,
) -> Result<Counter, Error> {
    with_retries(|| async {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        let counter = Counter::read(sequence, own(), ReadMode::Validated, &mut *transaction).await?;
        transaction.commit().await.map(|()| counter)
    })
    .await
}

/// Reserves the next range in place of `old`, which must no longer be drawn from. The gateway that serves an ordered
/// sequence passes the number of values that the drawing gateway has `requested`.
pub(super) async fn reserve_range(
    database: &dyn Database,
    sequence: &Sequence,
    old: Option<SequenceRange>,
    requested: Option<i64>,
) -> Result<SequenceRange, Error> {
    let steps @ SequenceParams { increment, min, max, cycle, cache } = sequence.params;
    let (beginning, end, limit) = if increment > 0 { (min, max, "maximum") } else { (max, min, "minimum") };
    let quickly_used =
        old.filter(|old| (old.used == old.size || requested.is_some()) && old.reserved_at.elapsed() < GROWTH_WINDOW);
    let size_min = if database.durability() == Durability::Synced { cache } else { cache.max(UNSYNCED_RANGE_MIN) };
    let wanted = quickly_used
        .map_or(1, |old| old.size.saturating_mul(2).min(RANGE_MAX))
        .max(size_min)
        .max(requested.unwrap_or(1));
    let range = with_retries(|| async {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        let mut counter = Counter::read(sequence, old, ReadMode::EXCLUSIVE, &mut *transaction).await?;
        let next = counter.last.checked_add(if counter.called { increment } else { 0 });
        let first = match next.filter(|next| (min..=max).contains(next)) {
            Some(next) => next,
            None if cycle => {
                if let Some(error) = cycle_error(sequence, &mut *transaction).await? {
                    return Ok(Err(error));
                }
                counter.next_epoch(sequence, &mut *transaction).await.map(|()| beginning)?
            }
            None => {
                transaction.validate().await?;
                let message = format!("nextval: reached {limit} value of sequence \"{}\" ({end})", sequence.name);
                return Err(Error::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message));
            }
        };
        let share = (i128::from(end) - i128::from(first)) / i128::from(increment) / SHARE;
        let size = i64::try_from(share).unwrap_or(i64::MAX).clamp(1, wanted);
        let continues = requested.is_some() && old.is_some_and(|old| old.serial == counter.serial);
        counter.serial += u64::from(!continues);
        let Counter { epoch, serial, .. } = counter;
        let range = SequenceRange { steps, epoch, serial, first, size, used: 0, reserved_at: Instant::now() };
        (counter.last, counter.called) = (range.value(size - 1), true);
        match counter.store(sequence, transaction).await {
            Err(error) if error.code == SqlState::STATEMENT_COMPLETION_UNKNOWN => Err(Error::serialization_failure(
                format!("could not allocate values from sequence \"{}\"", sequence.name),
            )),
            committed => committed.map(|()| Ok(range)),
        }
    })
    .await??;
    let reached = Bound { epoch: range.epoch, value: range.value(range.size - 1) };
    bound::raise(database, sequence.counter, reached.request(steps)).await;
    if database.durability() != Durability::Synced {
        database.history().create_epoch().await?;
    }
    Ok(range)
}

/// Checks that the sequence may cycle. Advancing under outdated or uncommitted options leaves a gap at worst, but
/// cycling under them would return values twice.
async fn cycle_error(sequence: &Sequence, transaction: &mut dyn Transaction) -> Result<Option<Error>, Error> {
    let catalog = current_catalog(transaction).await?;
    let other = catalog
        .sequence_by_id(sequence.id)
        .filter(|committed| committed.counter == sequence.counter && committed.params != sequence.params);
    Ok(other.map(|committed| {
        if committed.version >= sequence.version {
            return Error::serialization_failure(format!(
                "sequence \"{}\" was changed by a concurrent transaction",
                sequence.name
            ));
        }
        let message = format!("sequence \"{}\" cannot cycle until its ALTER SEQUENCE is committed", sequence.name);
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Commit first, or add RESTART to the ALTER SEQUENCE.")
    }))
}

/// Sets the counter, and returns the new epoch.
pub(super) async fn set(database: &dyn Database, sequence: &Sequence, last: i64, called: bool) -> Result<u64, Error> {
    let epoch = with_retries(|| async {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        let mut counter =
            Counter { last, called, ..Counter::read(sequence, None, ReadMode::EXCLUSIVE, &mut *transaction).await? };
        counter.next_epoch(sequence, &mut *transaction).await?;
        counter.commit(sequence, transaction).await.map(|()| counter.epoch)
    })
    .await?;
    bound::raise(database, sequence.counter, Bound { epoch, value: last }.request(sequence.params)).await;
    Ok(epoch)
}

/// Reads a counter, and raises its *bound* (a value beyond all that were drawn) in the background, in each replica set
/// where the bound is missing or too low.
///
/// # Errors
/// Fails if the transaction that reads the counter fails.
pub async fn renew_bound(database: &dyn Database, sequence: &Sequence) -> Result<(), Error> {
    let Counter { epoch, last, .. } = read(database, sequence, || None).await?;
    let request = Bound { epoch, value: last }.request(sequence.params);
    bound::raise(database, sequence.counter, BoundRequest { needed: 0, ..request }).await;
    Ok(())
}

/// Advances counters by the headroom of their bounds, past the values that a lost primary may have drawn since its last
/// backup. No gateway may hold a range of them.
///
/// # Errors
/// Fails if the transaction fails.
pub async fn skip_headroom(database: &dyn Database, sequences: &[Sequence]) -> Result<(), Error> {
    with_retries(|| async {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        for sequence in sequences {
            let counter = Counter::read(sequence, None, ReadMode::Validated, &mut *transaction).await?;
            let request = Bound { epoch: counter.epoch, value: counter.last }.request(sequence.params);
            let last = Bound::decode(request.target, sequence.params).value;
            let skipped = Counter { last, serial: counter.serial + 1, ..counter };
            SystemRow::counter(sequence.counter).write(Some(encode(&skipped)), &mut *transaction).await?;
        }
        transaction.commit().await
    })
    .await
}

/// Whether the sequence's counter is stored in one of these slots.
pub fn has_counter_in(sequence: &Sequence, slots: &dyn Fn(u16) -> bool) -> bool {
    matches!(SystemRow::counter(sequence.counter).placement, Placement::Slot(slot) if slots(slot))
}

/// Repairs a counter that was lost, or has lost its last writes: invalidates the ranges of all gateways, and continues
/// after the position `taken`. Skips one more range, because open transactions may have drawn values that are not
/// stored in any table yet.
pub(crate) async fn restore(database: &dyn Database, sequence: &Sequence, taken: Option<Bound>) -> Result<(), Error> {
    let SequenceParams { increment, min, max, .. } = sequence.params;
    with_retries(|| async {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        let mut counter = Counter::read(sequence, None, ReadMode::EXCLUSIVE, &mut *transaction).await?;
        let stored_epoch =
            SystemRow::sequence_epoch(sequence.counter).read(ReadMode::EXCLUSIVE, &mut *transaction).await?;
        counter.epoch = counter.epoch.max(stored_epoch.unwrap_or(0)).max(taken.map_or(0, |taken| taken.epoch));
        counter.next_epoch(sequence, &mut *transaction).await?;
        // Skip past the serials of lost writes, so that no gateway mistakes the next write for the one that reserved
        // its range.
        counter.serial = counter.serial.max(counter.epoch << 40);
        if let Some(Bound { value: taken, .. }) = taken {
            let (last, end) =
                if increment > 0 { (taken.max(counter.last), max) } else { (taken.min(counter.last), min) };
            let share = (i128::from(end) - i128::from(last)) / i128::from(increment) / SHARE;
            let gap = i64::try_from(share).unwrap_or(i64::MAX).clamp(0, RANGE_MAX.max(sequence.params.cache));
            (counter.last, counter.called) = (last.wrapping_add(gap.wrapping_mul(increment)), true);
        }
        counter.commit(sequence, transaction).await
    })
    .await
}
