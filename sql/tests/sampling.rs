//! Table statistics: the accuracy and cost of samples over seeded data, the cache, and the schedule.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::executor::block_on;
use quorate_async_trait::async_trait;
use quorate_sql::catalog::{Column, Table, testing};
use quorate_sql::error::Error;
use quorate_sql::key;
use quorate_sql::row::RowCodec;
use quorate_sql::sampling::{Budget, Probe, SampleKind, Schedule, Source, table_statistics};
use quorate_sql::storage::{RangeRows, StoredRow};
use quorate_sql::table_statistics::{
    ColumnStatistics, Origin, Purpose, StatisticsCache, Stored, TableStatistics, VALUE_BYTES_MAX,
};
use quorate_sql::types::Type;
use quorate_sql::value::Value;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A table whose rows are computed from their positions, so that it can have any size.
struct Generated<'a> {
    table: Table,
    rows: u64,
    /// Ascending with the position.
    key_of: &'a (dyn Fn(u64) -> Vec<Value> + Sync),
    row_of: &'a (dyn Fn(u64) -> Vec<Value> + Sync),
    /// Cuts some responses short, as storage may.
    truncates: Option<StdRng>,
    rows_read: usize,
    bytes_read: usize,
}

impl<'a> Generated<'a> {
    /// The seed is the storage id, which seeds the sample.
    fn new(
        (seed, rows): (u32, u64),
        types: &[Type],
        key_of: &'a (dyn Fn(u64) -> Vec<Value> + Sync),
        row_of: &'a (dyn Fn(u64) -> Vec<Value> + Sync),
    ) -> Self {
        let mut table = testing::table(seed, "t");
        let column = |(id, ty): (usize, &Type)| Column { id, ty: ty.clone(), ..table.columns[1].clone() };
        table.columns = types.iter().enumerate().map(column).collect();
        (table.layout, table.storage_id) = (types.to_vec(), seed);
        Generated { table, rows, key_of, row_of, truncates: None, rows_read: 0, bytes_read: 0 }
    }

    fn key(&self, position: u64) -> bytes::Bytes {
        key::encode_key(self.table.storage_id, &(self.key_of)(position)).unwrap()
    }

    /// The number of keys below `key`.
    fn position(&self, key: &[u8]) -> u64 {
        let (mut low, mut high) = (0, self.rows);
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if *self.key(middle) < *key { (middle + 1, high) } else { (low, middle) };
        }
        low
    }

    fn sample(&mut self) -> TableStatistics {
        block_on(table_statistics(&self.table.clone(), self)).unwrap()
    }
}

#[async_trait]
impl Source for Generated<'_> {
    fn weights(&self) -> Vec<f64> {
        vec![1.0]
    }

    async fn read(&mut self, probes: &[Probe], rows_max: u32) -> Result<Vec<RangeRows>, Error> {
        let (codec, mut results) = (RowCodec::new(self.table.layout.clone()), Vec::new());
        for probe in probes {
            let (start, end) = (self.position(&probe.range.start), self.position(&probe.range.end));
            let limit = self.truncates.as_mut().and_then(|rng| rng.random_bool(0.3).then(|| rng.random_range(0..3)));
            let count = (end - start).min(limit.unwrap_or(rows_max.into()));
            let positions = (0..count).map(|step| if probe.reverse { end - 1 - step } else { start + step });
            let row = |at| StoredRow { key: self.key(at), value: codec.encode(&(self.row_of)(at)).unwrap() };
            let rows: Vec<StoredRow> = positions.map(row).collect();
            self.rows_read += rows.len();
            self.bytes_read += rows.iter().map(|row| row.value.len()).sum::<usize>();
            results.push(RangeRows { rows, complete: count == end - start && limit.is_none() });
        }
        Ok(results)
    }
}

fn int(number: u64) -> Value {
    Value::Int64(number as i64)
}

fn serial(position: u64) -> Vec<Value> {
    vec![int(position)]
}

fn noise(position: u64, seed: u32) -> u64 {
    xxh3_64_with_seed(&position.to_le_bytes(), seed.into())
}

#[track_caller]
fn assert_within(factor: f64, estimate: f64, truth: f64, subject: &str) {
    assert!(estimate <= truth * factor && truth <= estimate * factor, "{subject}: {estimate} for {truth}");
}

#[test]
fn row_counts_are_close_for_any_shape_of_key_and_reads_are_bounded() {
    type Shape = (&'static str, fn(u64) -> Vec<Value>);
    let shapes: [Shape; 6] = [
        ("serial", serial),
        ("growing gaps", |at| vec![int(at * at)]),
        ("scattered", |at| vec![int((at << 32) + noise(at, 0) % (1 << 32))]),
        ("composite", |at| vec![int(at / 300_000), int(at / 30_000 % 10), int(at / 10 % 3000), int(at % 10)]),
        ("uneven tenants", |at| vec![int(at.isqrt().isqrt()), int(at)]),
        ("text", |at| vec![Value::text(format!("customer-{at:012}@example.org"))]),
    ];
    for (number, (name, key_of)) in (0..).zip(shapes) {
        for (seed, rows) in [(2 * number + 1, 70_000), (2 * number + 2, 200_000_000)] {
            let mut table = Generated::new((seed, rows), &[Type::Int64], &key_of, &serial);
            assert_within(1.5, table.sample().rows, rows as f64, name);
            assert!(table.rows_read < 100_000, "{name}: read {} of {rows} rows", table.rows_read);
        }
    }
}

#[test]
fn small_tables_get_exact_statistics_however_storage_cuts_its_responses() {
    for seed in 1..40 {
        let mut rng = StdRng::seed_from_u64(seed.into());
        let (rows, values) = (rng.random_range(0..1500) >> rng.random_range(0..8), rng.random_range(1..300));
        let value = |at| (at % 7 != 3).then(|| noise(at, seed) % values * (noise(at, seed + 99) % 3));
        let row_of = |at| vec![value(at).map_or(Value::Null, int)];
        let mut table = Generated::new((seed, rows), &[Type::Int64], &serial, &row_of);
        table.truncates = Some(rng);
        let found = table.sample();
        let mut counts = BTreeMap::new();
        (0..rows).filter_map(value).for_each(|value| *counts.entry(int(value)).or_insert(0.0) += 1.0);
        let (column, total) = (&found.columns[&0], rows.max(1) as f64);
        assert_eq!((found.rows, column.distinct), (rows as f64, counts.len() as f64), "seed {seed}");
        assert_eq!(column.null_fraction, (rows as f64 - counts.values().sum::<f64>()) / total, "seed {seed}");
        assert!(column.most_common.is_sorted_by(|a, b| a.1 >= b.1) && column.histogram.is_sorted());
        for (value, fraction) in &column.most_common {
            assert_eq!(counts.remove(value).map(|count| count / total), Some(*fraction), "seed {seed}");
        }
        if counts.len() > 1 {
            assert_eq!(column.histogram.first(), counts.keys().next(), "seed {seed}");
            assert_eq!(column.histogram.last(), counts.keys().last(), "seed {seed}");
        }
    }
}

#[test]
fn columns_are_estimated_well_whether_or_not_they_follow_the_key() {
    const ROWS: u64 = 1_000_000;
    for seed in 1..6 {
        let row_of = |at: u64| {
            let random = noise(at, seed);
            vec![
                int(at),
                int(at / 10),
                int(at / (ROWS / 10)),
                int(random % 1000),
                int(random % 20_000),
                if random % 10 < 9 { int(ROWS) } else { int(at) },
                if at < ROWS / 4 * 3 { Value::Null } else { int(random % 2) },
            ]
        };
        let found = Generated::new((seed, ROWS), &[const { Type::Int64 }; 7], &serial, &row_of).sample();
        for (id, distinct) in [1e6, 1e5, 10.0, 1000.0, 20_000.0, 1e5, 2.0].into_iter().enumerate() {
            assert_within(1.6, found.columns[&id].distinct, distinct, &format!("seed {seed}, column {id}"));
        }
        let [unique, skewed, sparse] = [0, 5, 6].map(|id| &found.columns[&id]);
        assert!(unique.most_common.is_empty() && found.columns[&1].most_common.is_empty());
        assert_eq!((&unique.histogram[0], unique.histogram.last().unwrap()), (&int(0), &int(ROWS - 1)));
        for (position, bound) in unique.histogram.iter().enumerate() {
            let expected = position as f64 / (unique.histogram.len() - 1) as f64;
            assert!((bound.as_i64().unwrap() as f64 / ROWS as f64 - expected).abs() < 0.1, "seed {seed}: {unique:?}");
        }
        assert_eq!(skewed.most_common[0].0, int(ROWS));
        assert_within(1.05, skewed.most_common[0].1, 0.9, "the common value");
        assert_within(1.15, sparse.null_fraction, 0.75, "NULLs");
    }
}

#[test]
fn wide_values_bound_the_bytes_read_and_kept() {
    let row_of = |at: u64| vec![Value::text(format!("{at:09}{}", "é".repeat(50_000)))];
    let mut table = Generated::new((1, 100_000), &[Type::Text], &serial, &row_of);
    let found = table.sample();
    assert_within(2.0, found.rows, 1e5, "rows");
    assert_within(2.0, found.table_bytes() as f64, 1e10, "bytes");
    assert!(table.bytes_read < 100 << 20, "read {} bytes", table.bytes_read);
    assert!(found.columns[&0].histogram.len() > 4 && found.value_bytes() < 32 << 10, "{}", found.value_bytes());
}

fn with_rows(rows: f64) -> TableStatistics {
    TableStatistics { rows, ..TableStatistics::default() }
}

fn automatic() -> Origin {
    Origin::Automatic { started: Instant::now() }
}

#[test]
fn a_scan_requests_a_sample_only_if_the_row_count_is_missing_or_far_too_low() {
    let cache = StatisticsCache::default();
    assert_eq!((cache.rows_for_scan(7, 0), cache.take_requests()), (None, vec![(7, Purpose::Display)]));
    cache.store(7, with_rows(1000.0), automatic());
    assert_eq!((cache.rows_for_scan(7, 1500), cache.take_requests()), (Some(1000.0), vec![]));
    assert_eq!((cache.rows_for_scan(7, 2500), cache.take_requests()), (Some(1000.0), vec![(7, Purpose::Display)]));
}

#[test]
fn the_generation_changes_only_with_a_material_change_or_analyze() {
    let cache = StatisticsCache::default();
    let store = |rows, origin| {
        cache.store(7, with_rows(rows), origin);
        let found = cache.get(7, Purpose::Planning).unwrap();
        (found.generation, found.rows)
    };
    assert!(cache.requested().now_or_never().is_none() && cache.get(7, Purpose::Planning).is_none());
    assert!(cache.requested().now_or_never().is_some());
    assert_eq!((cache.take_requests(), cache.take_requests()), (vec![(7, Purpose::Planning)], vec![]));
    assert_eq!(store(1000.0, automatic()), (1, 1000.0));
    assert_eq!(store(1600.0, automatic()), (1, 1600.0));
    assert_eq!(store(2100.0, automatic()), (2, 2100.0), "small steps add up");
    let earlier = Origin::Automatic { started: Instant::now() - Duration::from_millis(1) };
    assert_eq!(store(2200.0, Origin::Manual { uncommitted: false }), (3, 2200.0));
    assert_eq!(store(5.0, earlier), (3, 2200.0), "an older sample does not replace ANALYZE's");
    assert_eq!(store(9000.0, Origin::Manual { uncommitted: true }), (4, 9000.0));
    assert_eq!(store(2200.0, automatic()), (4, 9000.0), "nor does one that misses its uncommitted rows");
}

#[test]
fn the_least_recently_used_tables_lose_their_values_when_memory_is_short() {
    let cache = StatisticsCache::default();
    let column = ColumnStatistics { histogram: vec![Value::text("x".repeat(1 << 20))], ..Default::default() };
    for storage_id in 0..100 {
        cache.store(
            storage_id,
            TableStatistics { columns: [(0, column.clone())].into(), ..with_rows(5.0) },
            automatic(),
        );
        cache.get(0, Purpose::Planning);
        cache.take_requests();
    }
    let all: Vec<_> = (0..100).map(|storage_id| cache.get(storage_id, Purpose::Display).unwrap()).collect();
    assert!(all.iter().map(|found| found.value_bytes()).sum::<usize>() <= VALUE_BYTES_MAX);
    assert_eq!(
        [0, 1, 99].map(|at| (all[at].rows, all[at].value_bytes() > 0)),
        [(5.0, true), (5.0, false), (5.0, true)]
    );
    cache.retain(|storage_id| storage_id != 99);
    assert!(cache.get(99, Purpose::Display).is_none());
}

#[test]
fn a_table_is_sampled_again_only_while_it_is_used_and_the_database_is_written() {
    let (mut schedule, start) = (Schedule::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    schedule.request(1, Purpose::Display, start);
    schedule.request(2, Purpose::Planning, start);
    assert_eq!(schedule.due(start), [(2, SampleKind::First), (1, SampleKind::Refresh)]);
    schedule.sampled(1, Stored::Changed, 0.0, Some(5), start);
    schedule.sampled(2, Stored::Changed, 500_000.0, Some(5), start);
    assert_eq!((schedule.due(at(10)), schedule.due(at(11))), (vec![], vec![(2, SampleKind::Refresh)]));
    assert!(schedule.skip_if_unchanged(2, Some(5), at(11)));
    assert!(!schedule.skip_if_unchanged(2, Some(6), at(12)) && !schedule.skip_if_unchanged(2, None, at(12)));
    schedule.sampled(2, Stored::Similar, 500_000.0, Some(6), at(12));
    assert_eq!((schedule.due(at(33)).len(), schedule.due(at(34)).len()), (0, 1), "the interval has doubled");
    schedule.sampled(2, Stored::Discarded, 0.0, Some(6), at(34));
    assert!(!schedule.skip_if_unchanged(2, Some(6), at(40)), "a failed sample is retried");
    assert!(!schedule.is_idle(at(59)) && schedule.is_idle(at(60)) && schedule.due(at(60)).is_empty());
}

#[test]
fn a_bulk_write_makes_a_table_due_within_a_second() {
    let (mut schedule, start) = (Schedule::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    schedule.request(1, Purpose::BulkWrite, start);
    assert_eq!(schedule.due(start), [(1, SampleKind::First)]);
    schedule.sampled(1, Stored::Changed, 10_000_000.0, Some(5), start);
    schedule.request(1, Purpose::BulkWrite, at(3));
    assert_eq!((schedule.due(at(3)), schedule.due(at(4))), (vec![], vec![(1, SampleKind::Refresh)]));
}

#[test]
fn routine_samples_take_two_percent_of_the_time_and_never_delay_a_first_sample() {
    let (mut budget, start, step) = (Budget::default(), Instant::now(), Duration::from_millis(100));
    let mut spent = Duration::ZERO;
    for now in (0..36_000).map(|tick| start + step * tick) {
        if budget.allows(SampleKind::Refresh, now) {
            budget.charge(SampleKind::Refresh, Stored::Similar, step, now);
            spent += step;
        }
        assert!(budget.allows(SampleKind::First, now));
    }
    assert_within(1.05, spent.as_secs_f64(), 72.0, "seconds in an hour");
}
