//! The stored progress of an online index build. System tables show it, and [`super::maintenance`] advances it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::storage::system_rows::{BUILDS_PLACEMENT, INDEX_BUILDS, decode};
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
    /// The key at which the scan of the table resumes.
    pub(crate) from: Option<Bytes>,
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
        let (mut transaction, mut builds) = (begin_builder(database)?, Vec::new());
        let mut pages = Scan::of_prefix(BUILDS_PLACEMENT, crate::key::storage_prefix(INDEX_BUILDS).to_vec()).pages();
        while let Some(page) = pages.next(&mut *transaction).await? {
            builds.extend(page.iter().map(|row| decode(&row.value)));
        }
        builds.into_iter().collect()
    }
}
