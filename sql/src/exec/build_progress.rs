//! The stored progress of an online index build. System tables show it, and [`super::maintenance`] advances it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::storage::system_rows::{BUILDS_PLACEMENT, INDEX_BUILDS, decode};
use crate::storage::{Database, Scan, Transaction, TransactionOptions};

/// How far the build of an index has come. Stored as long as it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    pub(crate) table: u32,
    /// The index's id, or the successor's storage id.
    pub(crate) index: u32,
    /// Of the session that began it; 0 once a deputy has gone on, and [`ABANDONED`] if only the rollback remains.
    pub(crate) process_id: i32,
    pub(crate) rows_done: u64,
    /// Where the scan of the table goes on.
    pub(crate) from: Option<Bytes>,
}

/// The youngest of all, so that it is the builder who gives way when locks are waited for.
pub(crate) fn begin_builder(database: &dyn Database) -> Result<Box<dyn Transaction>, Error> {
    database.begin(&TransactionOptions { retry_age: Some(u64::MAX), ..Default::default() })
}

impl Build {
    /// All that are under way.
    pub(crate) async fn all(database: &dyn Database) -> Result<Vec<Build>, Error> {
        let (mut transaction, mut builds) = (begin_builder(database)?, Vec::new());
        let mut pages = Scan::of_prefix(BUILDS_PLACEMENT, crate::key::storage_prefix(INDEX_BUILDS).to_vec()).pages();
        while let Some(page) = pages.next(&mut *transaction).await? {
            builds.extend(page.iter().map(|row| decode(&row.value)));
        }
        builds.into_iter().collect()
    }
}
