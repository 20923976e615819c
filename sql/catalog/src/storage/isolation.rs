//! What a transaction is told of its statements and their reads, so that it can keep its isolation level.

use std::any::Any;
use std::time::Duration;

use super::Isolation;

/// How a read treats the rows it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// The commit relies on them at every level: for constraints and for the system's own rows. Below serializable they are the newest.
    Snapshot,
    /// They are for the statement's client: below serializable at the moment that it sees, and not validated at the commit.
    Client,
    /// Keys that have to be free. As `Snapshot`, but locked where the transaction should wait for a rival rather than lose to it.
    Claim,
    /// Lock the keys at their leaders first and read the newest values. At REPEATABLE READ one that is newer than the snapshot is 40001.
    Lock(RowLock),
}

impl ReadMode {
    /// For rows that are about to change.
    pub const EXCLUSIVE: ReadMode = ReadMode::Lock(RowLock::EXCLUSIVE);
}

/// How rows are locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowLock {
    /// Only against writers.
    pub shared: bool,
    /// What becomes of a row that another transaction holds.
    pub if_locked: IfLocked,
}

impl RowLock {
    /// As UPDATE locks.
    pub const EXCLUSIVE: RowLock = RowLock { shared: false, if_locked: IfLocked::Wait };
}

/// What becomes of a row that another transaction holds. Where a query says several, the last of these counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IfLocked {
    /// It is waited for.
    Wait,
    /// It counts as absent.
    Skip,
    /// 55P03.
    Fail,
}

/// A statement that begins.
#[derive(Clone, Copy, Debug)]
pub struct StatementOptions {
    /// The level of its transaction; that of the first statement counts.
    pub isolation: Isolation,
    /// After so long a wait for a lock is 55P03.
    pub lock_timeout: Option<Duration>,
    /// It is the whole transaction.
    pub alone: bool,
    /// It has lost a race before.
    pub repeated: bool,
    /// It only locks tables, and does not fix the moment that a transaction sees.
    pub locks_tables: bool,
}

/// The moment that a statement under way sees; only its transaction can look into it.
pub type DetachedView = Box<dyn Any + Send + Sync>;
