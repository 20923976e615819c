//! The stored progress of an online index build. System tables show it, and [`super::maintenance`] advances it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::storage::system_rows::{BUILDS_PLACEMENT, INDEX_BUILDS, decode, encode};
use crate::storage::{Database, Scan, Transaction, TransactionOptions};

/// The progress of an index build. It is stored until the build ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    pub(crate) table: u32,
    /// The id of the index, or the storage id of the shadow table.
    pub(crate) index: u32,
    /// The process id of the session that began the build. It is 0 once an instance has resumed the build in the
    /// background, and negative if the build was abandoned and awaits its rollback.
    pub(crate) process_id: i32,
    pub(crate) rows_done: u64,
    /// The key at which the scan of the table resumes, or the positions of all parts if the build is divided.
    pub(crate) from: Option<Bytes>,
}

/// Measures how fast a build advances.
pub(crate) struct RateMeter {
    began: Instant,
    rows_before: u64,
}

impl RateMeter {
    /// A shorter time says too little.
    const TIME_MIN: Duration = Duration::from_secs(2);

    pub(crate) fn start(build: &Build) -> RateMeter {
        RateMeter { began: Instant::now(), rows_before: build.rows_done }
    }

    /// The rows per second since the start.
    pub(crate) fn rate(&self, build: &Build) -> Option<u64> {
        let (elapsed, rows) = (self.began.elapsed(), build.rows_done.saturating_sub(self.rows_before));
        (elapsed >= Self::TIME_MIN).then(|| (rows as f64 / elapsed.as_secs_f64()) as u64)
    }
}

/// Begins a transaction that counts as the youngest, so that the builder is the one to abort in a lock conflict.
pub(crate) fn begin_builder(database: &dyn Database) -> Result<Box<dyn Transaction>, Error> {
    database.begin(&builder_options())
}

/// The options of [`begin_builder`].
pub(crate) fn builder_options() -> TransactionOptions {
    TransactionOptions { retry_age: Some(u64::MAX), ..Default::default() }
}

impl Build {
    pub(crate) async fn all(database: &dyn Database) -> Result<Vec<Build>, Error> {
        Ok(Self::all_with_rates(database).await?.into_iter().map(|(build, _)| build).collect())
    }

    /// The stored form. The rows per second follow the build, where releases that do not know them ignore them.
    pub(crate) fn encode_with_rate(&self, rate: Option<u64>) -> Bytes {
        rate.map_or_else(|| encode(self), |rate| encode(&(self, rate)))
    }

    fn decode_with_rate(stored: &[u8]) -> Result<(Build, Option<u64>), Error> {
        Ok((decode(stored)?, decode::<(Build, u64)>(stored).ok().map(|(_, rate)| rate)))
    }

    /// All builds, each with its rows per second if those are known.
    pub(crate) async fn all_with_rates(database: &dyn Database) -> Result<Vec<(Build, Option<u64>)>, Error> {
        let (mut transaction, mut builds) = (begin_builder(database)?, Vec::new());
        let mut pages = Scan::of_prefix(BUILDS_PLACEMENT, crate::key::storage_prefix(INDEX_BUILDS).to_vec()).pages();
        while let Some(page) = pages.next(&mut *transaction).await? {
            builds.extend(page.iter().map(|row| Self::decode_with_rate(&row.value)));
        }
        builds.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_stored_so_that_a_reader_may_ignore_it() {
        let began = Build { table: 1, index: 2, process_id: 3, rows_done: 1000, from: Some("key".into()) };
        let (mut meter, build) = (RateMeter::start(&began), Build { rows_done: 2050, ..began });
        assert_eq!(RateMeter { began: Instant::now() + RateMeter::TIME_MIN, ..meter }.rate(&build), None);
        meter.began -= Duration::from_secs(100);
        for rate in [None, Some(10)] {
            assert_eq!(Build::decode_with_rate(&build.encode_with_rate(rate)).unwrap(), (build.clone(), rate));
        }
        assert!(matches!(meter.rate(&build), Some(9 | 10)));
    }
}
