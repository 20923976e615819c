//! Ordered sequences: `nextval` returns values in real-time order across all gateways.
//!
//! One gateway, the *server*, holds a range of values that it has reserved from the sequence's stored counter, and
//! allocates batches from that range. Any gateway can become the server by reserving a range, which raises the
//! counter's *serial*, the version number of its stored row. Requests go to the instance that leads the counter's
//! replica set, but only for speed. The order rests on a check by the requesting gateway, the *client*. The check costs
//! no further round trip:
//!
//! ```text
//! client:  ┬ request a batch ──────────────────┬ the batch's serial is lower? → retry with `serial_min`
//!          └ read the counter's stored serial ─┘
//! ```
//!
//! The read is linearizable, so if a new server returned any value before this `nextval` began, the read sees that
//! server's serial.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join;
use serde::{Deserialize, Serialize};

use super::counter::{self, RANGE_MAX};
use crate::catalog::Sequence;
use crate::error::Error;
use crate::storage::system_rows::{SystemRow, decode, encode};
use crate::storage::{Database, Placement, SequenceRange};

/// A statement that has used up a batch gets one that is this many times as large.
const GROWTH: i64 = 4;
/// The unused values of a batch older than this are given back to the server, so that a slow statement's values stay
/// close to those of other statements.
const BATCH_AGE_MAX: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
struct Request {
    sequence: Sequence,
    /// Unused values that the client gives back to the server.
    unused: Option<Allocation>,
    /// The number of values to allocate. 0 requests only the server's position.
    count: i64,
    /// A range with a lower serial is outdated.
    serial_min: u64,
}

/// The values of a range from position `next` to before `end`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Allocation {
    serial: u64,
    first: i64,
    increment: i64,
    next: i64,
    end: i64,
}

impl Allocation {
    fn take(range: &mut SequenceRange, count: i64) -> Allocation {
        let next = range.used;
        range.used += count.min(range.size - next);
        Allocation { serial: range.serial, first: range.first, increment: range.steps.increment, next, end: range.used }
    }

    fn value(&self, position: i64) -> i64 {
        self.first.wrapping_add(position.wrapping_mul(self.increment))
    }
}

/// The values that one statement has reserved. At least one of them is used.
#[derive(Debug)]
pub(super) struct Batch {
    sequence: Sequence,
    left: Allocation,
    used: i64,
    received: Instant,
}

impl Batch {
    /// Reserves values and returns the first. The unused values of `previous` go back to the server. The new batch is
    /// sized by how much of `previous` was used, or by `count` if `previous` is `None` or `end` was called on it.
    pub(super) async fn draw(
        database: &dyn Database,
        sequence: &Sequence,
        previous: Option<Batch>,
        count: i64,
    ) -> Result<(i64, Batch), Error> {
        let count = match previous.as_ref().filter(|batch| batch.used > 0) {
            Some(batch) if batch.has_unused() => batch.used,
            Some(batch) => batch.used.saturating_mul(GROWTH),
            None => count,
        };
        let unused = previous.filter(Batch::has_unused).map(|batch| batch.left);
        let request = Request { sequence: sequence.clone(), unused, count: count.clamp(1, RANGE_MAX), serial_min: 0 };
        let (mut allocated, (_, serial_min)) =
            try_join(send(database, &request), counter::stored(database, sequence)).await?;
        if allocated.is_some_and(|allocated| allocated.serial < serial_min) {
            allocated = send(database, &Request { unused: None, serial_min, ..request }).await?;
        }
        let mut left = allocated.ok_or_else(|| Error::internal("the server of a sequence allotted no value"))?;
        left.next += 1;
        Ok((left.value(left.next - 1), Batch { sequence: sequence.clone(), left, used: 1, received: Instant::now() }))
    }

    /// The next value, unless a new batch is needed.
    pub(super) fn next(&mut self, sequence: &Sequence) -> Option<i64> {
        let is_current = self.used > 0 && self.sequence.params == sequence.params;
        (is_current && self.has_unused() && self.received.elapsed() < BATCH_AGE_MAX).then(|| {
            (self.left.next, self.used) = (self.left.next + 1, self.used + 1);
            self.left.value(self.left.next - 1)
        })
    }

    /// Stops the batch from returning values, because its statement has ended or has started a nested one.
    pub(super) fn end(&mut self) {
        self.used = 0;
    }

    fn has_unused(&self) -> bool {
        self.left.next < self.left.end
    }

    /// Gives the batch's unused values back to the server. They become a gap in the sequence if later values have been
    /// allocated.
    pub(super) async fn return_unused(self, database: &dyn Database) {
        if self.has_unused() {
            let request = Request { sequence: self.sequence, unused: Some(self.left), count: 0, serial_min: 0 };
            drop(send(database, &request).await);
        }
    }
}

pub(super) fn applies_to(database: &dyn Database, sequence: &Sequence) -> bool {
    sequence.params.cache == 1 && !sequence.is_temporary() && database.has_ordered_sequences()
}

/// `last_value` and `is_called`.
pub(super) async fn position(database: &dyn Database, sequence: &Sequence) -> Result<(i64, bool), Error> {
    let request = Request { sequence: sequence.clone(), unused: None, count: 0, serial_min: 0 };
    let (range, (stored, serial)) = try_join(send(database, &request), counter::stored(database, sequence)).await?;
    let current = range.filter(|range| range.serial >= serial);
    Ok(current.map_or(stored, |range| (range.value((range.next - 1).max(0)), range.next > 0)))
}

/// Sends a request to the preferred server. If that fails for any reason, this gateway takes over as the server, and
/// reports its own error if it fails too.
async fn send(database: &dyn Database, request: &Request) -> Result<Option<Allocation>, Error> {
    if let Placement::Slot(slot) = SystemRow::counter(request.sequence.counter).placement
        && let Some(response) = database.gateways().request_sequence_server(slot, &encode(request)).await
    {
        return decode(&response);
    }
    allocate(database, request).await
}

/// Serves another gateway's request about an ordered sequence. `None` after any error.
pub async fn serve(database: &dyn Database, request: &[u8]) -> Option<Bytes> {
    allocate(database, &decode(request).ok()?).await.ok().map(|allocated| encode(&allocated))
}

async fn allocate(database: &dyn Database, request: &Request) -> Result<Option<Allocation>, Error> {
    let Request { sequence, unused, count, serial_min } = request;
    let cache = database.sequences().sequence_ranges().for_counter(sequence.counter);
    if let (Some(unused), Some(range)) = (unused, cache.range().as_mut())
        && (range.serial, range.first, range.used) == (unused.serial, unused.first, unused.end)
    {
        range.used = unused.next;
    }
    if *count == 0 {
        return Ok(cache.range().as_mut().map(|range| Allocation::take(range, 0)));
    }
    let suffices = |range: &&mut SequenceRange| {
        range.serial >= *serial_min && range.steps == sequence.params && range.size - range.used >= *count
    };
    let from_cache = || cache.range().as_mut().filter(suffices).map(|range| Allocation::take(range, *count));
    if let Some(allocated) = from_cache() {
        return Ok(Some(allocated));
    }
    let _refill_guard = cache.refill_lock.lock().await;
    if let Some(allocated) = from_cache() {
        return Ok(Some(allocated));
    }
    let old = cache.range().take();
    let mut new = Box::pin(counter::reserve_range(database, sequence, old, Some(*count))).await?;
    let allocated = Allocation::take(&mut new, *count);
    *cache.range() = Some(new);
    Ok(Some(allocated))
}
