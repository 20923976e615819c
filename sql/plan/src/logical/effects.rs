//! The effects of a statement besides its result. They decide how the session runs it.

/// The effects of a statement with all its parts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// The number of its parts that change rows.
    pub writers: usize,
    /// The command that a read-only transaction refuses it as. Changes of temporary tables do not count.
    pub read_only_refusal: Option<&'static str>,
    /// The statement is a utility statement or a plain EXPLAIN.
    pub is_utility: bool,
    /// The statement is one INSERT, UPDATE or DELETE.
    pub is_single_change: bool,
    /// FOR UPDATE or FOR SHARE locks rows anywhere in it.
    pub locks: bool,
    /// The statement may wait for an advisory lock.
    pub may_wait: bool,
    /// The statement signals other sessions, which cannot be rolled back.
    pub signals: bool,
    /// The statement uses sequences.
    pub uses_sequences: bool,
    /// The statement calls user-defined routines.
    pub calls_routines: bool,
    /// One of them is STABLE, and may read any table.
    pub calls_stable: bool,
    /// One of them is VOLATILE, or a trigger may fire. Then it may do anything that a statement can.
    pub calls_volatile: bool,
}

impl Effects {
    /// Whether it does nothing but read. Other effects of built-in functions are up to the transaction.
    pub fn is_read_only(&self) -> bool {
        !self.writes_or_locks() && !self.calls_volatile
    }

    /// Whether the statement itself does more than read, whatever its routines do.
    pub fn writes_or_locks(&self) -> bool {
        self.writers > 0 || self.is_utility || self.locks
    }

    /// Whether a query must compute a row only when it is fetched.
    pub fn has_effects_per_row(&self) -> bool {
        self.locks || self.calls_volatile
    }

    /// Whether statements inside its routines may use tables.
    pub fn nests_statements(&self) -> bool {
        self.calls_stable || self.calls_volatile
    }

    /// Whether it locks rows only to change them, and leaves no trace when it is retried.
    pub fn is_plain_change(&self) -> bool {
        self.is_single_change
            && !(self.locks || self.may_wait || self.signals || self.uses_sequences || self.calls_stable)
    }
}
