//! Estimates how much of a backup a restore of some of its tables writes.
//!
//! A manifest does not say which keys a chunk has, so a sample of the chunks is read.

use futures::{StreamExt as _, TryStreamExt as _};

use crate::Error;
use crate::manifest::Chunk;
use crate::restore::{Chain, is_within};

/// The most chunks that an estimate reads, and how many at once.
const SAMPLED_CHUNKS_MAX: usize = 32;
const READS_MAX: usize = 4;
/// The share of the kept records in a sample is lowered by this many standard errors.
const STANDARD_ERRORS: f64 = 2.0;

impl Chain {
    /// A low estimate of the compressed size of those records of the full backup that a restore
    /// [keeps](Chain::retain_extents).
    ///
    /// # Errors
    /// Any that names an object.
    pub async fn kept_bytes(&self) -> Result<u64, Error> {
        let mut sample = Vec::from_iter(&self.full().chunks);
        // The order of the hashes is unrelated to that of the keys.
        sample.sort_unstable_by_key(|chunk| chunk.hash);
        sample.truncate(SAMPLED_CHUNKS_MAX);
        let reads = Vec::from_iter(sample.iter().map(|chunk| self.kept_bytes_of(chunk)));
        let kept: Vec<f64> = futures::stream::iter(reads).buffer_unordered(READS_MAX).try_collect().await?;
        let chunks = self.full().chunks.len();
        Ok((low_mean(&kept, chunks) * chunks as f64) as u64)
    }

    async fn kept_bytes_of(&self, chunk: &Chunk) -> Result<f64, Error> {
        let mut records = self.repository.chunk(chunk).await?;
        let count = records.len();
        records.retain(|record| is_within(&self.newest().extents, record));
        if records.len() == count || records.is_empty() {
            return Ok(if records.is_empty() { 0.0 } else { chunk.bytes as f64 });
        }
        // The tables of a chunk may compress very differently.
        let content =
            Vec::from_iter(records.iter().flat_map(|it| it.key.iter().chain(it.value.iter().flatten())).copied());
        Ok(zstd::bulk::compress(&content, crate::seal::LEVEL).map_or(0, |packed| packed.len()) as f64)
    }
}

/// A lower bound on the mean of `count` numbers, from a sample of them.
fn low_mean(sample: &[f64], count: usize) -> f64 {
    let size = sample.len().max(1) as f64;
    let mean = sample.iter().sum::<f64>() / size;
    let variance = sample.iter().map(|number| (number - mean).powi(2)).sum::<f64>() / size;
    let unsampled = (1.0 - size / count.max(1) as f64).max(0.0);
    (mean - STANDARD_ERRORS * (variance / size * unsampled).sqrt()).max(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_in_few_sampled_chunks_does_not_count_as_large() {
        let sample = |kept| Vec::from_iter((0..32).map(|number| if number < kept { 32.0 } else { 0.0 }));
        assert_eq!(low_mean(&sample(2), 32), 2.0, "all chunks were read");
        assert_eq!(low_mean(&sample(2), 10_000), 0.0);
        assert!((10.0..16.0).contains(&low_mean(&sample(16), 10_000)));
        assert_eq!(low_mean(&[], 0), 0.0);
    }
}
