//! The running statement of a transaction: its options, its declarations and its read view.

use std::any::Any;
use std::time::Duration;

use quorate_async_trait::async_trait;

use super::{ExcludedReaders, Isolation};
use crate::error::Error;

/// The options of a statement that are known before it is planned.
#[derive(Clone, Copy, Debug)]
pub struct StatementOptions {
    /// The transaction's isolation level. Only the first statement's value counts.
    pub isolation: Isolation,
    /// A longer wait for a lock fails with 55P03.
    pub lock_timeout: Option<Duration>,
    /// The statement is the whole transaction.
    pub single_statement: bool,
    /// An earlier attempt hit a serialization conflict.
    pub is_retry: bool,
    /// The statement only locks tables, and does not fix the transaction's snapshot.
    pub locks_tables: bool,
    /// `quorate.row_locks` is `strict`.
    pub strict_locks: bool,
    /// `quorate.table_locks` is `postgresql`.
    pub readers_lock: bool,
    /// `quorate.leader_lease` is on.
    pub accepts_leases: bool,
}

/// The extent of a transaction that only reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOnlyScope {
    /// One statement.
    Statement,
    /// A READ ONLY block, whose client decides when it ends.
    Block,
}

/// Facts about the running statement. They become known at different times, so there may be several declarations. A
/// field that is `None` or false changes nothing.
#[derive(Clone, Debug, Default)]
pub struct Declarations {
    /// The transaction will only read, so it may get a snapshot that no writer can invalidate. This does no harm if it
    /// comes after the first read, or proves wrong.
    pub read_only: Option<ReadOnlyScope>,
    /// The statement locks rows only to change them. If it can be retried automatically, its first attempt need not
    /// wait for those locks.
    pub is_plain_change: bool,
    /// The statement reads only the tables passed to [`super::CatalogAccess::uses_table`], so its snapshot need not
    /// involve all replica sets.
    pub planned_tables_only: bool,
    /// Whether reads may omit the rows of replica sets that are down, instead of failing. Every statement declares
    /// this, and that marks the end of its planning.
    pub allows_partial: Option<bool>,
    /// The statement's DDL waits for open writers without making new ones wait.
    pub yields_to_writers: bool,
    /// The readers that the statement's DDL waits for, and that then wait for it.
    pub excluded_readers: Option<ExcludedReaders>,
    /// The savepoint that was just created serves only to retry the statement. Storage may give it up to save memory.
    pub has_retry_savepoint: bool,
}

impl Declarations {
    /// See [`Self::has_retry_savepoint`].
    pub fn retry_savepoint() -> Declarations {
        Declarations { has_retry_savepoint: true, ..Declarations::default() }
    }

    /// The transaction is a READ ONLY block.
    pub fn read_only_block() -> Declarations {
        Declarations { read_only: Some(ReadOnlyScope::Block), ..Declarations::default() }
    }
}

/// The read view of a suspended or outer statement. Only its own transaction knows the type.
pub type DetachedReadView = Box<dyn Any + Send + Sync>;

/// The statement that [`super::Transaction::begin_statement`] began.
#[async_trait]
pub trait StatementControl: Send {
    /// Adds to the statement's declarations.
    fn declare(&mut self, declarations: Declarations);
    /// Replaces [`StatementOptions::lock_timeout`] for the rest of the statement.
    fn set_lock_timeout(&mut self, timeout: Option<Duration>);
    /// Whether the statement is retried automatically instead of waiting for locks, so that their order does not
    /// matter. A call before its first read by key may make it so.
    fn is_optimistic(&mut self) -> bool;
    /// Whether the statement may update scanned rows without row locks. If another transaction has locked one of them,
    /// the statement fails instead of waiting. True only if it can be retried automatically; the retry takes locks.
    fn may_skip_locks(&self) -> bool;
    /// The replica sets whose rows were omitted since the last call, by the numbers that operators see. An evicted set
    /// is 0.
    fn take_skipped_sets(&mut self) -> Vec<u32>;
    /// Below SERIALIZABLE, checks that a completed statement has read one consistent snapshot.
    async fn end(&mut self) -> Result<(), Error>;
    /// Prepares the retry of a statement whose writes were rolled back, also after 40001. Fails if the transaction
    /// cannot continue.
    async fn restart(&mut self) -> Result<(), Error>;
    /// At READ COMMITTED, takes out the read view of a statement that is suspended, since others may run meanwhile.
    /// 40001 if the statement should be retried.
    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error>;
    /// Exchanges a detached read view with the transaction's current one.
    fn swap_read_view(&mut self, view: &mut dyn Any);
    /// At READ COMMITTED, before a statement inside a routine: begins a new read view, and returns the previous one.
    /// `None` at the other levels.
    fn renew_read_view(&mut self) -> Option<DetachedReadView>;
    /// Directly after [`Self::renew_read_view`]: a constraint will rely on the new view, so it must not use a lease.
    fn refuse_leases_in_view(&mut self) {}
}
