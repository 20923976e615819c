//! The modes of reads and row locks, from which a transaction derives what its isolation level requires.

/// How a read treats the rows it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// The commit relies on the rows at every level. For constraints and system rows. Below SERIALIZABLE, the newest
    /// values are read.
    Validated,
    /// The rows are for the statement's client. Below SERIALIZABLE, they are read in its read view and not validated at
    /// the commit.
    Client,
    /// For keys that must be unused. As `Validated`, but the keys are locked if the transaction should wait for a
    /// concurrent writer instead of failing.
    UniqueCheck,
    /// As `UniqueCheck`, for unique keys that the transaction has just removed.
    UniqueRemoval,
    /// Locks the keys at their leaders, and then reads the newest values. At REPEATABLE READ, a value that is newer
    /// than the snapshot is error 40001.
    Lock(RowLock),
}

impl ReadMode {
    /// For rows that are about to change.
    pub const EXCLUSIVE: ReadMode = ReadMode::Lock(RowLock::EXCLUSIVE);
}

/// PostgreSQL's row lock modes, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    /// Conflicts with [`LockStrength::Update`].
    KeyShare,
    /// Conflicts with writers.
    Share,
    /// Conflicts with all modes but [`LockStrength::KeyShare`]. An UPDATE takes it.
    NoKeyUpdate,
    /// Conflicts with all modes. A DELETE takes it, and so does a change of a referenced key.
    Update,
    /// As [`LockStrength::Update`], for a row that gets another primary key.
    Move,
}

impl LockStrength {
    /// The locking clause that requests this mode.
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
    /// The action if another transaction has locked a row.
    pub if_locked: IfLocked,
    /// Below SERIALIZABLE, a key without a row need not be waited for or locked.
    pub only_existing_rows: bool,
    /// A locking clause or LOCK TABLE requests the lock, so the commit must fail if it is lost.
    pub is_explicit: bool,
    /// The client has chosen the order of the rows. Below SERIALIZABLE, none is held during a wait for an earlier one.
    pub in_order: bool,
    /// At READ COMMITTED, a row that has got another key since the statement found it is error 40001, so that a retry
    /// finds it again. Needs `only_existing_rows`.
    pub follows_moves: bool,
    /// The statement names the keys, and has not read their rows. At REPEATABLE READ and in a cursor, a row that the
    /// snapshot lacks then counts as absent. Needs `only_existing_rows`.
    pub is_unread: bool,
}

impl RowLock {
    /// For a key that is about to be written, whether or not it has a row.
    pub const EXCLUSIVE: RowLock = RowLock {
        strength: LockStrength::NoKeyUpdate,
        if_locked: IfLocked::Wait,
        only_existing_rows: false,
        is_explicit: false,
        in_order: false,
        follows_moves: false,
        is_unread: false,
    };

    /// For rows that a statement has named or found.
    pub const fn of_rows(strength: LockStrength) -> RowLock {
        RowLock { strength, only_existing_rows: true, follows_moves: true, ..RowLock::EXCLUSIVE }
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

/// The action if another transaction has locked a row. If a query specifies several, the last variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IfLocked {
    /// Wait for the lock.
    Wait,
    /// Treat the row as absent.
    Skip,
    /// Fail with 55P03.
    Fail,
}
