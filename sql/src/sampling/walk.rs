//! A weighted sample of a key range, from short range reads and without knowing its size (stochastic enumeration).
//!
//! Each round reads a few rows at one end of every range that has unread rows, and splits the rest of the range midway
//! between its first and last key. When there are too many ranges, one of two neighbours is chosen at random and takes
//! over the weight of the other. The weights of the rows read therefore add up to an unbiased estimate of the row
//! count, and the ranges stay spread over the whole key space. A round reads a fixed number of rows, and a table that
//! is twice as large takes one more round.
//!
//! Known limit: if one key prefix among many thousands holds most rows, the walk can miss it and count too few.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Probe, Source};
use crate::cancel::{check_interrupt, yield_now};
use crate::error::Error;
use crate::key;
use crate::storage::{RangeRows, StoredRow};

/// The rows and bytes that one round aims to read.
const ROUND_ROWS: usize = 2048;
const ROUND_BYTES: usize = 2 << 20;
/// The first round reads few rows, because their width is not known yet.
const FIRST_ROUND_ROWS: usize = 32;
/// Ends the walk in a degenerate key space. Evenly spread keys need about 30 rounds for a billion rows.
const ROUNDS_MAX: usize = 64;
/// The number of open ranges; the minimum applies to very wide rows.
const RANGES_MAX: usize = 256;
const RANGES_MIN: usize = 8;
/// The rows and bytes that are kept for estimating columns.
const SAMPLE_ROWS: usize = 4096;
const SAMPLE_BYTES: usize = 8 << 20;
/// Rows are kept in blocks of neighbours, which show how often a value changes from one row to the next.
const BLOCK_ROWS: usize = 8;

/// Consecutive rows of one partition, in key order. Never empty.
pub(super) struct Block {
    partition: usize,
    pub(super) rows: Vec<StoredRow>,
    /// The number of table rows that each row of the block represents.
    pub(super) weight: f64,
}

#[derive(Default)]
pub(super) struct Sample {
    /// The estimated number of rows, and the bytes of all their keys and of all their values.
    pub(super) rows: f64,
    pub(super) key_bytes: f64,
    pub(super) value_bytes: f64,
    /// Ordered by partition and key.
    pub(super) blocks: Vec<Block>,
    /// The first and the last row of each partition, which often hold a column's minimum and maximum.
    pub(super) edges: Vec<StoredRow>,
}

/// A range that has unread rows.
struct OpenRange {
    probe: Probe,
    weight: f64,
    /// The range's first and last key, if known. The probe reads from an end whose key is unknown.
    first: Option<Bytes>,
    last: Option<Bytes>,
}

/// Keeps the blocks with the highest random priority (priority sampling), so that heavy blocks are the likeliest.
#[derive(Default)]
struct Reservoir {
    /// Keyed by the bits of the priority, which sort as the positive number does, and a serial number.
    blocks: BTreeMap<(u64, usize), Block>,
    offered: usize,
    rows: usize,
    bytes: usize,
    /// The highest priority that was dropped.
    threshold: f64,
}

fn size(rows: &[StoredRow]) -> usize {
    rows.iter().map(|row| row.key.len() + row.value.len()).sum()
}

/// A copy that does not keep a whole response buffer alive.
fn detached(row: &StoredRow) -> StoredRow {
    StoredRow { key: Bytes::copy_from_slice(&row.key), value: Bytes::copy_from_slice(&row.value) }
}

impl Reservoir {
    fn offer(&mut self, partition: usize, rows: &[StoredRow], weight: f64, rng: &mut StdRng) {
        let priority = weight / (1.0 - rng.random::<f64>());
        if priority <= self.threshold {
            return;
        }
        self.offered += 1;
        self.rows += rows.len();
        self.bytes += size(rows);
        let block = Block { partition, rows: rows.iter().map(detached).collect(), weight };
        self.blocks.insert((priority.to_bits(), self.offered), block);
        while (self.rows > SAMPLE_ROWS || self.bytes > SAMPLE_BYTES)
            && self.blocks.len() > 1
            && let Some(((priority, _), dropped)) = self.blocks.pop_first()
        {
            self.threshold = f64::from_bits(priority);
            self.rows -= dropped.rows.len();
            self.bytes -= size(&dropped.rows);
        }
    }

    fn into_blocks(self) -> Vec<Block> {
        let reweighted = |block: Block| Block { weight: block.weight.max(self.threshold), ..block };
        let mut blocks: Vec<Block> = self.blocks.into_values().map(reweighted).collect();
        blocks.sort_by(|a, b| (a.partition, &a.rows[0].key).cmp(&(b.partition, &b.rows[0].key)));
        blocks
    }
}

struct Walk {
    rng: StdRng,
    sample: Sample,
    reservoir: Reservoir,
    rows_read: usize,
    bytes_read: usize,
}

/// Samples the rows under a storage id.
pub(super) async fn sample(storage_id: u32, source: &mut dyn Source) -> Result<Sample, Error> {
    let whole = key::prefix_range(Bytes::copy_from_slice(&key::storage_prefix(storage_id)));
    let root = |(partition, weight)| OpenRange {
        probe: Probe { partition, range: whole.clone(), reverse: false },
        weight,
        first: None,
        last: None,
    };
    let mut open: Vec<OpenRange> = source.weights().into_iter().enumerate().map(root).collect();
    let mut walk = Walk {
        rng: StdRng::seed_from_u64(storage_id.into()),
        sample: Sample::default(),
        reservoir: Reservoir::default(),
        rows_read: 0,
        bytes_read: 0,
    };
    for round in 0..ROUNDS_MAX {
        if open.is_empty() {
            break;
        }
        let width = walk.bytes_read / walk.rows_read.max(1);
        let round_rows = if round == 0 { FIRST_ROUND_ROWS } else { ROUND_ROWS.min(ROUND_BYTES / width.max(1)) };
        open = downsample(open, (round_rows / 2).clamp(RANGES_MIN, RANGES_MAX), &mut walk.rng);
        let probes: Vec<Probe> = open.iter().map(|range| range.probe.clone()).collect();
        // Each probe reads one extra row, which stays in its range as the new first or last key.
        let results = source.read(&probes, (round_rows / open.len()).max(1) as u32 + 1).await?;
        let mut next = Vec::with_capacity(2 * open.len());
        for (range, result) in open.into_iter().zip(results) {
            let probe = &range.probe;
            let is_edge = if probe.reverse { probe.range.end == whole.end } else { probe.range.start == whole.start };
            walk.sample.edges.extend(result.rows.first().filter(|_| is_edge).map(detached));
            if result.complete && probe.range == whole {
                walk.sample.edges.extend(result.rows.last().map(detached));
            }
            if let Some(rest) = walk.consume(range, result) {
                rest.split_into(&mut next);
            }
        }
        open = next;
        yield_now().await;
        check_interrupt()?;
    }
    Ok(Sample { blocks: walk.reservoir.into_blocks(), ..walk.sample })
}

impl Walk {
    /// Counts the rows that a probe found, and returns the rest of its range.
    fn consume(&mut self, mut range: OpenRange, RangeRows { mut rows, complete }: RangeRows) -> Option<OpenRange> {
        if !complete && let Some(reached) = rows.last().map(|row| row.key.clone()) {
            // The last row stays in the range, unless it is the only row read: the range must always shrink.
            let stays = rows.len() > 1;
            rows.truncate(rows.len() - usize::from(stays));
            let boundary = if stays == range.probe.reverse { key_after(&reached) } else { reached.clone() };
            if range.probe.reverse {
                (range.probe.range.end, range.last) = (boundary, Some(reached));
            } else {
                (range.probe.range.start, range.first) = (boundary, Some(reached));
            }
        }
        if range.probe.reverse {
            rows.reverse();
        }
        let (bytes, key_bytes) = (size(&rows), rows.iter().map(|row| row.key.len()).sum::<usize>());
        self.rows_read += rows.len();
        self.bytes_read += bytes;
        self.sample.rows += range.weight * rows.len() as f64;
        self.sample.key_bytes += range.weight * key_bytes as f64;
        self.sample.value_bytes += range.weight * (bytes - key_bytes) as f64;
        for block in rows.chunks(BLOCK_ROWS) {
            self.reservoir.offer(range.probe.partition, block, range.weight, &mut self.rng);
        }
        (!complete && !range.probe.range.is_empty()).then_some(range)
    }
}

impl OpenRange {
    /// Appends the range's two halves to `out`, or the whole range while its first or last key is unknown.
    fn split_into(mut self, out: &mut Vec<OpenRange>) {
        let middle = self.first.as_ref().zip(self.last.as_ref()).and_then(|(first, last)| between(first, last));
        let Some(middle) = middle.filter(|middle| self.probe.range.start < *middle && *middle < self.probe.range.end)
        else {
            self.probe.reverse = self.first.is_some();
            out.push(self);
            return;
        };
        let OpenRange { probe: Probe { partition, range, .. }, weight, first, last } = self;
        let lower = Probe { partition, range: range.start..middle.clone(), reverse: true };
        let upper = Probe { partition, range: middle..range.end, reverse: false };
        out.push(OpenRange { probe: lower, weight, first, last: None });
        out.push(OpenRange { probe: upper, weight, first: None, last });
    }
}

/// The smallest key above `key`.
fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// A key above `first` and not above `last`, halfway between them in the first byte that differs.
fn between(first: &[u8], last: &[u8]) -> Option<Bytes> {
    let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let high = *last.get(common).filter(|_| first < last)?;
    let middle = first.get(common).map_or(high, |low| low + (high - low).div_ceil(2));
    Some([&last[..common], &[middle]].concat().into())
}

/// Keeps `limit` ranges. One range of each group of neighbours is chosen by weight, and gets the group's weight.
fn downsample(ranges: Vec<OpenRange>, limit: usize, rng: &mut StdRng) -> Vec<OpenRange> {
    let count = ranges.len();
    if count <= limit {
        return ranges;
    }
    let mut kept: Vec<OpenRange> = Vec::with_capacity(limit);
    for (position, range) in ranges.into_iter().enumerate() {
        let Some(chosen) = kept.get_mut(position * limit / count) else {
            kept.push(range);
            continue;
        };
        let weight = chosen.weight + range.weight;
        if rng.random::<f64>() * weight < range.weight {
            *chosen = range;
        }
        chosen.weight = weight;
    }
    kept
}
