//! The check that this instance's disk can hold the records that an index build or a rewrite derives from a table.
//!
//! Their size is estimated from a new sample of the rows, so the check needs no statistics, and cannot be misled by
//! stale ones or by untypical first rows. The sample is taken only if the disk is small beside the table.
//!
//! Every uncertainty lowers the estimate, since SQL has no way to override a refusal.

use std::sync::Arc;

use crate::cancel::yield_now;
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::query::source::FoundRow;
use crate::logical::target::Record;
use crate::physical::access::Access;
use crate::sampling::{self, TransactionSource};
use crate::storage::{BuildSize, Placement, StoredRow, Transaction};

/// A disk that can hold a result of this size needs no estimate.
const GENEROUS: BuildSize = BuildSize { ratio: 16.0, bytes: f64::INFINITY };
/// At this level, Zstandard compresses about as much as the stores do with new records.
const COMPRESSION_LEVEL: i32 = -1;
/// Records are compressed in pieces of at least the size of the stores' blocks.
const PIECE_BYTES: usize = 4 << 10;
/// An estimate is lowered by this many standard errors.
const STANDARD_ERRORS: f64 = 2.0;

/// Computes the records of a row. It must have no side effects. A row for which it fails counts as having none.
pub(crate) type Derive<'a> = &'a (dyn Fn(FoundRow) -> Result<Vec<Record>, Error> + Sync);

/// Fails with 53100 if this instance clearly cannot hold its share of the records of all rows of `source`. The records
/// follow the placement of `destination`. Only the rows in `sampled` are read: the whole table, or one replica set.
pub(crate) async fn require_space(
    (source, sampled): (&Arc<Table>, Placement),
    destination: &Table,
    derive: Derive<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if source.is_temporary() || transaction.index_builds().require_space(source, destination, GENEROUS).is_ok() {
        return Ok(());
    }
    let is_whole = sampled == Placement::of_all(source);
    let parts = if is_whole { 1 } else { transaction.index_builds().slots_by_set().len() };
    let blocks = sampling::row_blocks(source, &mut TransactionSource::validated(transaction, sampled)).await?;
    let size = estimate(blocks, &Access::whole_rows(source.clone()), derive).await?;
    let size = BuildSize { bytes: size.bytes * parts as f64, ..size };
    transaction.index_builds().require_space(source, destination, size)
}

/// Each block of rows comes with the number of such blocks that it stands for.
async fn estimate(blocks: Vec<(Vec<StoredRow>, f64)>, access: &Access, derive: Derive<'_>) -> Result<BuildSize, Error> {
    let (mut row_bytes, mut plain) = (0.0, Total::default());
    // The estimated bytes of all records before the piece, and what those compress to.
    let (mut unpacked, mut packed) = (0.0, 0.0);
    let (mut piece, count) = (Vec::new(), blocks.len());
    for (done, (rows, weight)) in (1..).zip(blocks) {
        let start = piece.len();
        for stored in rows {
            row_bytes += weight * (stored.key.len() + stored.value.len()) as f64;
            for record in derive(FoundRow::new(access, stored)?).unwrap_or_default() {
                piece.extend_from_slice(&record.key);
                piece.extend_from_slice(&record.value);
            }
        }
        plain.add(piece.len() - start, weight);
        if piece.len() >= PIECE_BYTES || done == count {
            let length = zstd::bulk::compress(&piece, COMPRESSION_LEVEL).map_or(0, |it| it.len().min(piece.len()));
            packed += (plain.sum - unpacked) * length as f64 / piece.len().max(1) as f64;
            unpacked = plain.sum;
            piece.clear();
        }
        yield_now().await;
    }
    let bytes = plain.lower_bound() * packed / unpacked.max(1.0);
    Ok(BuildSize { ratio: plain.lower_bound() / row_bytes.max(1.0), bytes })
}

/// A sum that is estimated from a weighted sample (Horvitz-Thompson).
#[derive(Default)]
struct Total {
    sum: f64,
    variance: f64,
}

impl Total {
    fn add(&mut self, bytes: usize, weight: f64) {
        self.sum += weight * bytes as f64;
        self.variance += weight * (weight - 1.0).max(0.0) * (bytes as f64).powi(2);
    }

    fn lower_bound(&self) -> f64 {
        (self.sum - STANDARD_ERRORS * self.variance.sqrt()).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_sampled_blocks_do_not_stand_for_a_large_result() {
        let estimate = |blocks, weight| {
            let mut total = Total::default();
            (0..blocks).for_each(|_| total.add(100, weight));
            total.lower_bound()
        };
        assert_eq!(estimate(3, 1.0), 300.0, "all rows were read");
        assert_eq!(estimate(3, 1000.0), 0.0);
        assert!((36e6..40e6).contains(&estimate(400, 1000.0)));
    }
}
