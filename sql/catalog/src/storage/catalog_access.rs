//! How a transaction reads and changes the catalog, and declares the parts of it that statements rely on.

use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::Transaction;
use crate::catalog::{Catalog, Sequence, Table};
use crate::error::Error;

/// The catalog as one transaction sees it.
#[async_trait]
pub trait CatalogAccess: Send {
    /// The catalog at the transaction's snapshot, with its own DDL applied. The first call may return a cached catalog;
    /// results based on it are validated like any other read. An implementation that finds its cache outdated
    /// refreshes it, so that a retry does not fail again.
    async fn read(&mut self) -> Result<Arc<Catalog>, Error>;
    /// Whether the catalog read last is the true one at the snapshot. If not, read it and plan again. Call this before
    /// reporting an error that depends on the catalog, such as "does not exist".
    async fn is_current(&mut self) -> Result<bool, Error>;
    /// Whether the catalog read last is the newest that this transaction can have. If not, read it and plan again. The
    /// commit does not rely on the result. For statements that cannot be retried if the catalog proves outdated.
    async fn is_newest(&mut self) -> Result<bool, Error>;
    /// Before DDL: waits for other DDL on these objects, blocks further DDL on them, and makes [`Self::read`] return
    /// the newest catalog with the transaction's own changes. From feature level 3 on, the commit does not rely on
    /// the whole catalog.
    async fn lock_objects(&mut self, objects: &[u32]) -> Result<(), Error>;
    /// Replaces the catalog by `new`, which is derived from it, within this transaction. Needs every replica set.
    /// Waits for other DDL that changes the same objects or names, and fails with 40001 if that commits.
    async fn alter(&mut self, new: Arc<Catalog>) -> Result<(), Error>;
    /// An id for a new or rewritten object. No other transaction commits the same id.
    async fn new_storage_id(&mut self) -> Result<u32, Error>;
    /// Declares that the statement relies on this version of a table, before any of its rows is read or written. If
    /// the table has changed, a later read, `validate` or `commit` fails with 40001, even if no key of the table is
    /// touched. DDL need not call this: [`Self::alter`] and [`super::TableLocks::block_writers`] cover it.
    fn uses_table(&mut self, table: &Table);
    /// As [`Self::uses_table`], for a sequence.
    fn uses_sequence(&mut self, sequence: &Sequence);
    /// As [`Self::uses_table`], for a catalog row that decided how a name was resolved. The row may be absent.
    fn uses_catalog_row(&mut self, id: u32);
    /// As [`Self::uses_table`], for another row that every replica set has. The statement relies on this value.
    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>);
    /// Ends a statement whose result is sent before the commit. If it read no row, its tables may be checked now. A
    /// 40001 here allows a retry; at the commit, the client would already have a result from an outdated catalog.
    /// Also reports a duplicate among the keys that it has inserted without a lookup (23505).
    async fn validate_tables(&mut self) -> Result<(), Error>;
}

/// The true catalog of a transaction, which relies on all of it from then on.
pub async fn current_catalog(transaction: &mut dyn Transaction) -> Result<Arc<Catalog>, Error> {
    loop {
        let catalog = transaction.catalog().read().await?;
        if transaction.catalog().is_current().await? {
            return Ok(catalog);
        }
    }
}

/// The catalog for DDL on these objects; see [`CatalogAccess::lock_objects`].
pub async fn locked_catalog(transaction: &mut dyn Transaction, objects: &[u32]) -> Result<Arc<Catalog>, Error> {
    transaction.catalog().lock_objects(objects).await?;
    transaction.catalog().read().await
}
