//! Divides a long scan of one replica set into parts that are read ahead in parallel.
//!
//! The bounds are interpolated between the scan's position and the last key. That gives uneven parts if the keys are
//! skewed, so the current part is divided again when the later ones have been read. The bounds only guide the
//! read-ahead: the scan still returns every part, in key order.

use std::ops::{Bound, Range, RangeBounds};
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use quorate_txn::coordinator::{Options, ReadAhead, ScanRange};
use quorate_txn::protocol::{ReadOp, ReadResponse, ReadResult, SetId};
use quorate_txn::traits::SetRouter as _;

use crate::database::state::DatabaseState;

/// A part must be expected to have this many pages.
const PART_PAGES_MIN: u128 = 3;
/// The pages between two attempts to divide a scan.
const PAGES_PER_ATTEMPT: u32 = 4;
/// A scan with this many parts left is not divided further.
const POINTS_MAX: usize = 32;
/// How long a leader may take to find the first or last key.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

/// The number of parts that are worth reading at once.
static CORES: LazyLock<usize> = LazyLock::new(|| quorate_platform::cores().min(7));

/// The parts of one scan.
#[derive(Default)]
pub(super) struct Splits {
    /// The ascending keys at which the later parts begin.
    points: Vec<Bytes>,
    /// Where the previous page began.
    previous: Option<Bytes>,
    pages_until_attempt: u32,
}

impl Splits {
    /// The keys that divide `range` beyond `position`, where the next page begins.
    pub(super) async fn advance(
        &mut self,
        (database, set): (&DatabaseState, SetId),
        range: &Range<Bytes>,
        position: &Bytes,
        ahead: &ReadAhead,
    ) -> &[Bytes] {
        self.points.retain(|point| point > position);
        let previous = self.previous.replace(position.clone());
        self.pages_until_attempt = self.pages_until_attempt.saturating_sub(1);
        let part = position.clone()..self.points.first().unwrap_or(&range.end).clone();
        // Dividing a part discards the pages that it has ready.
        let has_idle_core = || ahead.unfinished_ranges(&part.end).is_some_and(|count| count < *CORES);
        if self.pages_until_attempt > 0 || self.points.len() >= POINTS_MAX || !has_idle_core() {
            return &self.points;
        }
        self.pages_until_attempt = PAGES_PER_ATTEMPT;
        let first = match previous {
            None => outermost_key(database, set, range.clone(), false).await,
            known => known,
        };
        if let Some((first, last)) = first.zip(outermost_key(database, set, part, true).await) {
            // One more part than there are cores, since the parts are uneven.
            self.points.splice(..0, interpolate(&first, position, &last, 1 + *CORES as u128));
        }
        &self.points
    }
}

/// The first key of a range, or with `reverse` the last, at any snapshot.
async fn outermost_key(database: &DatabaseState, set: SetId, range: Range<Bytes>, reverse: bool) -> Option<Bytes> {
    let Range { start, end } = range;
    let Some(element) = database.router.local_element(set) else {
        let range = ScanRange { start, end, reverse, rows_max: 1, bytes_max: 1, pushdown: None, predicate: None };
        let mut reader = database.coordinator.begin(Options::default());
        let page = tokio::time::timeout(LOOKUP_TIMEOUT, reader.scan(set, &range)).await.ok()?.ok()?;
        return page.rows.first().map(|(key, _)| Bytes::copy_from_slice(key));
    };
    let read = ReadOp::Scan { start, end, reverse, rows_max: 1, bytes_max: 1, pushdown: None };
    let ReadResponse::Rows(results) = element.read(element.newest_snapshot().0, true, &[read])? else { return None };
    let ReadResult::Page { rows, .. } = results.first()? else { return None };
    rows.iter().next().map(|(key, _)| Bytes::copy_from_slice(key))
}

/// In a key, an integer that is not negative is this tag plus its length, and then its significant bytes.
const INTEGER_TAG: u8 = 0x80;

/// The integer at the start of `rest`, if that looks like one.
fn leading_integer(rest: &[u8]) -> Option<u128> {
    let length = rest.first()?.checked_sub(INTEGER_TAG).filter(|length| *length <= 8)?;
    Some(rest.get(1..=usize::from(length))?.iter().fold(0, |number, byte| number << 8 | u128::from(*byte)))
}

fn integer_bytes(number: u128) -> Vec<u8> {
    let skipped = number.leading_zeros() / 8;
    [&[INTEGER_TAG + 16 - skipped as u8], &number.to_be_bytes()[skipped as usize..]].concat()
}

/// The ascending keys that divide the range from `position` to `last`, given that one page reaches from `first` to
/// `position`. Treats what follows the common prefix as a number: as an integer if the keys differ in an integer's
/// length, which is no digit, and otherwise as the next 16 bytes.
fn interpolate(first: &[u8], position: &[u8], last: &[u8], parts_max: u128) -> Vec<Bytes> {
    if !(first < position && position < last) {
        return Vec::new();
    }
    let bounds = (Bound::Excluded(position), Bound::Excluded(last));
    let prefix = &first[..first.iter().zip(last).take_while(|(one, other)| one == other).count()];
    let rests = [first, position, last].map(|key| &key[prefix.len()..]);
    let digits = |rest: &[u8]| u128::from_be_bytes(std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)));
    let ([first, position, last], bytes): (_, fn(u128) -> Vec<u8>) = match rests.map(leading_integer) {
        [Some(first), Some(position), Some(last)] => ([first, position, last], integer_bytes),
        _ => (rests.map(digits), |number| number.to_be_bytes().to_vec()),
    };
    let (done, left) = (position.saturating_sub(first), last.saturating_sub(position));
    let parts = (left / done.max(1) / PART_PAGES_MIN).min(parts_max);
    let points = (1..parts).map(|part| Bytes::from([prefix, &bytes(position + left / parts * part)].concat()));
    // Bytes that only look like an integer give points anywhere, and one behind the position would repeat rows.
    points.filter(|point| RangeBounds::<[u8]>::contains(&bounds, &point[..])).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn only_a_long_remaining_range_is_split_and_into_even_parts() {
        let key = |number: u32| [&b"table"[..], &number.to_be_bytes()].concat();
        let points = |position, last| {
            let points = interpolate(&key(0), &key(position), &key(last), 3);
            Vec::from_iter(points.iter().map(|point| u32::from_be_bytes(point[5..9].try_into().unwrap())))
        };
        assert_eq!(points(4000, 604_000), [204_000, 404_000]);
        assert_eq!(points(4000, 28_000), [16_000]);
        for (position, last) in [(4000, 20_000), (4000, 4000), (4000, 3000), (0, 9000)] {
            assert_eq!(points(position, last), [0; 0]);
        }
    }

    #[test]
    fn the_points_of_any_keys_ascend_between_the_position_and_the_last_key() {
        assert_eq!(interpolate(&[0x81, 0xF0], &[0x82, 0, 0x10], &[0x82, 1, 0], 3), [""; 0]);
        let (mut rng, mut divided) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..50_000 {
            let mut keys: [Vec<u8>; 3] = std::array::from_fn(|_| {
                let length = rng.random_range(1..5);
                (0..length).map(|_| [0, 1, 0x10, 0x80, 0x81, 0x82, 0x83, 0xF0][rng.random_range(0..8)]).collect()
            });
            keys.sort();
            let points = interpolate(&keys[0], &keys[1], &keys[2], 8);
            let all = [&keys[1][..]].into_iter().chain(points.iter().map(|point| &point[..])).chain([&keys[2][..]]);
            assert!(points.is_empty() || all.is_sorted_by(|a, b| a < b), "{keys:?}: {points:?}");
            divided += usize::from(!points.is_empty());
        }
        assert!(divided > 1000, "{divided}");
    }

    #[test]
    fn integer_keys_of_different_lengths_are_divided_by_value() {
        let key = |number: i64| {
            let mut key = b"table".to_vec();
            quorate_sql::key::encode_value(&quorate_sql::value::Value::Int64(number), &mut key).unwrap();
            key
        };
        assert_eq!(interpolate(&key(1), &key(4000), &key(604_000), 3), [key(204_000), key(404_000)]);
        assert_eq!(interpolate(&key(0), &key(100), &key(90_100), 3), [key(30_100), key(60_100)]);
    }
}
