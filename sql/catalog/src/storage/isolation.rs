//! What a transaction is told of its statements and their reads, so that it can keep its isolation level.

/// How a read treats the rows it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// The commit relies on them at every level: for constraints and for the system's own rows. Below serializable they are the newest.
    Validated,
    /// They are for the statement's client: below serializable at the moment that it sees, and not validated at the commit.
    Client,
    /// Keys that have to be free. As `Validated`, but locked where the transaction should wait for a rival rather than lose to it.
    UniqueCheck,
    /// As `UniqueCheck`, for unique keys that the transaction has just removed.
    UniqueRemoval,
    /// Lock the keys at their leaders first and read the newest values. At REPEATABLE READ one that is newer than the snapshot is 40001.
    Lock(RowLock),
}

impl ReadMode {
    /// For rows that are about to change.
    pub const EXCLUSIVE: ReadMode = ReadMode::Lock(RowLock::EXCLUSIVE);
}

/// PostgreSQL's row lock modes, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    /// Against [`LockStrength::Update`].
    KeyShare,
    /// Against writers.
    Share,
    /// Against all but [`LockStrength::KeyShare`]. An UPDATE takes it.
    NoKeyUpdate,
    /// Against all. A DELETE takes it, and so does a change of a referenced key.
    Update,
    /// As [`LockStrength::Update`], for a row that gets another primary key.
    Move,
}

impl LockStrength {
    /// The locking clause that asks for it.
    pub fn clause(self) -> &'static str {
        match self {
            LockStrength::KeyShare => "FOR KEY SHARE",
            LockStrength::Share => "FOR SHARE",
            LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
            LockStrength::Update | LockStrength::Move => "FOR UPDATE",
        }
    }
}

/// How rows are locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowLock {
    /// The mode.
    pub strength: LockStrength,
    /// What becomes of a row that another transaction holds.
    pub if_locked: IfLocked,
    /// Below SERIALIZABLE, a key without a row need not be waited for or locked.
    pub only_existing_rows: bool,
    /// A locking clause or LOCK TABLE asks for it, so the commit must fail if it is lost.
    pub is_explicit: bool,
}

impl RowLock {
    /// For a key that is about to be written, whether or not it has a row.
    pub const EXCLUSIVE: RowLock = RowLock {
        strength: LockStrength::NoKeyUpdate,
        if_locked: IfLocked::Wait,
        only_existing_rows: false,
        is_explicit: false,
    };

    /// For rows that a statement has named or found.
    pub const fn of_rows(strength: LockStrength) -> RowLock {
        RowLock { strength, if_locked: IfLocked::Wait, only_existing_rows: true, is_explicit: false }
    }

    /// As UPDATE or DELETE locks its rows.
    pub const fn for_change(deletes: bool) -> RowLock {
        RowLock::of_rows(if deletes { LockStrength::Update } else { LockStrength::NoKeyUpdate })
    }

    /// Whether several transactions can hold it at once.
    pub fn is_shared(self) -> bool {
        self.strength <= LockStrength::Share
    }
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
