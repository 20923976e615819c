//! The bound of a sequence: a value beyond all that were drawn, which survives the loss of the counter's replica set.
//!
//! Every replica set keeps a bound for each counter. A gateway raises the bounds well ahead of the ranges that it
//! reserves, so the bounds are rarely written. That distance is the *headroom*. The bound in a set that is down stays
//! valid until half of the headroom has been drawn.
//!
//! A counter has its own epoch number, unrelated to database epochs. Within one such epoch a bound only advances.
//! `setval` and CYCLE begin a new epoch, whose bound replaces all earlier ones.

use quorate_levels::Feature;

use crate::catalog::SequenceParams;
use crate::storage::{BoundRequest, Database};

/// The number of values by which a bound is raised beyond the counter. Restoring a lost counter skips up to this many.
const HEADROOM: i64 = 1 << 20;
/// The headroom holds at least this many ranges of the size that CACHE requests.
const HEADROOM_RANGES: i64 = 4;
/// The headroom is at most `1 / SHARE` of the sequence's remaining values, so that restoring a lost counter leaves most
/// of them.
const SHARE: i128 = 16;

/// A sequence's value within one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bound {
    pub(crate) epoch: u64,
    pub(crate) value: i64,
}

/// The bits to flip in a value, so that later values of the sequence are greater as unsigned numbers.
fn order_mask(steps: SequenceParams) -> u64 {
    if steps.increment > 0 { 1 << 63 } else { !(1 << 63) }
}

impl Bound {
    fn encode(self, steps: SequenceParams) -> u128 {
        u128::from(self.epoch) << 64 | u128::from(self.value as u64 ^ order_mask(steps))
    }

    pub(crate) fn decode(stored: u128, steps: SequenceParams) -> Bound {
        Bound { epoch: (stored >> 64) as u64, value: (stored as u64 ^ order_mask(steps)) as i64 }
    }

    /// Whether the sequence's range has been narrowed to end before this bound, so that a lost counter cannot be
    /// restored from the bound.
    pub(crate) fn is_past_the_end(self, steps: SequenceParams) -> bool {
        if steps.increment > 0 { self.value > steps.max } else { self.value < steps.min }
    }

    /// The request that keeps the stored bounds ahead of this position.
    pub(super) fn request(self, steps: SequenceParams) -> BoundRequest {
        let end = if steps.increment > 0 { steps.max } else { steps.min };
        let share = (i128::from(end) - i128::from(self.value)) / i128::from(steps.increment) / SHARE;
        let headroom_max = HEADROOM.max(steps.cache.saturating_mul(HEADROOM_RANGES));
        let headroom = i64::try_from(share).unwrap_or(i64::MAX).clamp(0, headroom_max);
        // Wrapping arithmetic is exact here: the product may overflow, but the sum is within the sequence's range.
        let ahead = |count: i64| Bound { value: self.value.wrapping_add(count.wrapping_mul(steps.increment)), ..self };
        let [needed, threshold, target] = [0, headroom / 2, headroom].map(|count| ahead(count).encode(steps));
        BoundRequest { needed, threshold, target }
    }
}

/// Whether a lost counter can be restored from this stored bound.
pub fn is_usable_bound(stored: u128, steps: SequenceParams) -> bool {
    !Bound::decode(stored, steps).is_past_the_end(steps)
}

/// Raises the stored bounds, unless the feature level still allows older gateways, which do not maintain bounds.
pub(super) async fn raise(database: &dyn Database, counter: u128, request: BoundRequest) {
    if database.feature_level() >= Feature::SequenceBounds.level() {
        database.sequences().raise_sequence_bound(counter, request).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_lies_ahead_in_step_with_the_sequence_and_leaves_most_of_its_range() {
        for (min, max) in [(1, 3), (1, 32_767), (-1000, 1000), (i64::MIN, i64::MAX)] {
            for increment in [1, -1, 7, -7, i64::MAX, i64::MIN] {
                for (value, cache) in [(min, 1), (min + 1, i64::MAX), (max - 1, 1000), (max, 1)] {
                    let steps = SequenceParams { increment, min, max, cycle: false, cache };
                    let position = Bound { epoch: 3, value };
                    let BoundRequest { needed, threshold, target } = position.request(steps);
                    assert!(needed <= threshold && threshold <= target, "{steps:?} at {value}");
                    assert_eq!(Bound::decode(needed, steps), position);
                    let skipped = i128::from(Bound::decode(target, steps).value) - i128::from(value);
                    let left = i128::from(if increment > 0 { max } else { min }) - i128::from(value);
                    assert!(skipped % i128::from(increment) == 0 && skipped.abs() <= left.abs() / 16);
                    assert!(skipped.signum() * left.signum() >= 0, "{steps:?} at {value}");
                    assert!([min, max].iter().all(|value| Bound { epoch: 4, value: *value }.encode(steps) > target));
                }
            }
        }
    }
}
