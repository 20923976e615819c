//! The locks that make DDL and other statements wait for each other.

use std::sync::Arc;

use quorate_async_trait::async_trait;

use crate::catalog::Table;
use crate::error::Error;
use crate::parse::TableLock;

/// The strongest access of a statement to its tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableAccess {
    /// The statement only reads.
    Read,
    /// The statement has a locking clause, and changes no rows.
    Lock,
    /// The statement changes rows, or is a utility statement.
    Write,
}

/// The tables on which DDL takes PostgreSQL's ACCESS EXCLUSIVE lock, if it changes them incompatibly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ExcludedReaders {
    /// No table.
    #[default]
    None,
    /// The tables with these ids, and any that it drops.
    Of(Vec<u32>),
    /// Every table, as for a statement that drops objects together with their dependents.
    OfAll,
    /// No table, but the transactions that have called [`TableLocks::uses_unplanned_tables`]. For automatic DDL, which
    /// must not make them fail.
    Unplanned,
}

/// The table locks of one transaction.
#[async_trait]
pub trait TableLocks: Send {
    /// Includes the table of this id in the next [`Self::acquire_tables`]. The statement will check foreign keys to it.
    fn uses_parent(&mut self, id: u32);
    /// Declares, for the next [`Self::acquire_tables`], the ids of the tables whose rows the statement may write, and
    /// of those in its locking clauses. It then waits for LOCK TABLE before it reads, and sees what the holder wrote.
    fn uses_rows(&mut self, written: &[u32], locked: &[u32]);
    /// Declares, for the next [`Self::acquire_tables`], that the statement may reach tables beyond its plan when it can
    /// no longer be retried. At READ COMMITTED, automatic moves then wait for the end of the transaction, or for
    /// [`Self::release_unplanned_tables`]. A rollback to a savepoint does not end that.
    fn uses_unplanned_tables(&mut self);
    /// Declares that all statements that have called [`Self::uses_unplanned_tables`] are complete.
    fn release_unplanned_tables(&mut self);
    /// Whether the transaction has DDL, or other DDL may make it wait. Costs nothing.
    fn involves_ddl(&mut self) -> bool;
    /// Does the work of [`Self::acquire_tables`] if that needs no wait, and returns whether it did.
    fn try_acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> bool;
    /// Before a statement that uses these tables. Blocks the writers of those that this transaction has altered. If the
    /// statement writes or locks, waits for other DDL on them, and below SERIALIZABLE makes later DDL wait in turn. The
    /// same applies to the sequences declared so far. `Ok(true)`: read the catalog and plan again.
    async fn acquire_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) -> Result<bool, Error>;
    /// LOCK TABLE, as far as it concerns DDL and the writers below SERIALIZABLE. 55P03 if it would have to wait and may
    /// not `wait`; 40001 if the table was changed meanwhile.
    async fn lock_table(&mut self, table: &Table, mode: TableLock, wait: bool) -> Result<(), Error>;
    /// LOCK TABLE in ACCESS SHARE mode as a query takes it, on which the commit does not rely. Returns false, with
    /// nothing done, if queries take no locks. Errors as of [`Self::lock_table`].
    async fn lock_as_reader(&mut self, table: &Table, wait: bool) -> Result<bool, Error>;
    /// Keeps other users of the table from committing changes until this transaction ends, and makes their earlier
    /// commits visible. DDL that scans the rows needs this to finish despite busy writers, but not to be correct.
    async fn block_writers(&mut self, table: &Table) -> Result<(), Error>;
    /// Waits until the transactions that now hold any lock on a table have ended, without blocking others.
    async fn wait_for_lockers(&mut self, table: &Table) -> Result<(), Error>;
    /// Releases the locks on tables and other objects that were first taken since the savepoint just rolled back to.
    /// If it must keep them, they at least stop excluding readers.
    async fn release_table_locks(&mut self) -> Result<(), Error>;
}

/// For storage without table locks, where a conflict with DDL is found by validation alone.
#[derive(Default)]
pub struct NoTableLocks;

#[async_trait]
impl TableLocks for NoTableLocks {
    fn uses_parent(&mut self, _: u32) {}

    fn uses_rows(&mut self, _: &[u32], _: &[u32]) {}

    fn uses_unplanned_tables(&mut self) {}

    fn release_unplanned_tables(&mut self) {}

    fn involves_ddl(&mut self) -> bool {
        false
    }

    fn try_acquire_tables(&mut self, _: &[Arc<Table>], _: TableAccess) -> bool {
        true
    }

    async fn acquire_tables(&mut self, _: &[Arc<Table>], _: TableAccess) -> Result<bool, Error> {
        Ok(false)
    }

    async fn lock_table(&mut self, _: &Table, _: TableLock, _: bool) -> Result<(), Error> {
        Ok(())
    }

    async fn lock_as_reader(&mut self, _: &Table, _: bool) -> Result<bool, Error> {
        Ok(false)
    }

    async fn block_writers(&mut self, _: &Table) -> Result<(), Error> {
        Ok(())
    }

    async fn wait_for_lockers(&mut self, _: &Table) -> Result<(), Error> {
        Ok(())
    }

    async fn release_table_locks(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
