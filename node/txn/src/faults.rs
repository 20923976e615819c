//! Switches that disable single protocol rules in an element, to prove that the tests detect the resulting anomaly.

/// Each flag disables one rule. All are false in production.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct InjectedFaults {
    /// Issue a snapshot at the current clock reading although entries at or below it are in flight (rule 1, safe
    /// snapshots).
    pub unsafe_snapshots: bool,
    /// Treat no version as uncertain (rule 3, uncertainty interval).
    pub ignore_uncertainty: bool,
    /// Start a new leader's clock from the log alone, ignoring the horizon (rule 4, timestamp horizon).
    pub ignore_horizon: bool,
    /// Do not advance the clock past a snapshot that another set has issued (rule 5, foreign snapshots).
    pub ignore_foreign_snapshots: bool,
    /// Do not wait for entries in flight below another set's snapshot, whichever keys they write (rule 5, foreign
    /// snapshots).
    pub ignore_in_flight_writes: bool,
    /// After an early lock release, return the row without the previous holder's update (rule 28).
    pub stale_early_release: bool,
    /// Scan rows whose keys contain their commit timestamp, without waiting for prepared writes of such rows (rule 32,
    /// stamped writes).
    pub skip_stamped_wait: bool,
    /// Commit without validating the transaction's read set.
    pub skip_read_validation: bool,
    /// Do not protect a prepared transaction's read set from writers until its outcome is known.
    pub skip_read_locks: bool,
    /// Read the committed versions without waiting for pending intents.
    pub skip_intent_wait: bool,
    /// Let a duplicate prepare replace the first.
    pub replace_first_prepare: bool,
    /// Execute a duplicate of a commit message that was refused or lost (rule 8, at-most-once commit).
    pub execute_duplicates: bool,
    /// Apply commands that were validated in an earlier term (rule 9, term fencing).
    pub skip_term_fencing: bool,
    /// Do not advance the clock past an outcome (rule 2, commit ordering).
    pub skip_outcome_clock: bool,
    /// Report an unknown transaction as aborted without replicating the refusal.
    pub unlogged_refusal: bool,
    /// Validate and read without a quorum check (rule 7, ReadIndex).
    pub skip_quorum_check: bool,
    /// Read and validate below the garbage-collection threshold (rule 12, GC threshold).
    pub ignore_gc_threshold: bool,
    /// Assign timestamps to commits and prepares while frozen (rule 17, global read snapshots).
    pub ignore_freeze: bool,
    /// Confirm a freeze while commits are still in flight (rule 17, global read snapshots).
    pub skip_freeze_drain: bool,
    /// In a partial snapshot, ignore transactions that were resolved while the freeze waited for commands in flight
    /// (rule 17, global read snapshots).
    pub ignore_late_outcomes: bool,
    /// Complete a global snapshot although the freeze has expired, or was another leader's (rule 17, global read
    /// snapshots).
    pub ignore_lost_freeze: bool,
    /// Keep accepting prepares and outcomes of transactions that have lost a participant (rule 18, lost participants).
    pub ignore_orphans: bool,
    /// Resolve transactions that have lost a participant without waiting for all survivors (rule 18, lost
    /// participants).
    pub resolve_orphans_early: bool,
    /// Forget the outcomes of multi-set commits as soon as their gateway has finished them (rule 19, outcome retention
    /// for revived replicas).
    pub forget_outcomes_early: bool,
    /// Drop the versions that pinned epochs need (rule 20).
    pub ignore_pins: bool,
    /// Mark an epoch without waiting for the outcomes of transactions that may belong to it (rule 20).
    pub mark_before_outcomes: bool,
    /// Discard rows that an earlier, still readable timestamp needs (rule 23, reclaiming dropped tables).
    pub discard_early: bool,
    /// Write to a key without installing the version that it has in the backlog (rule 24, staged write visibility).
    pub ignore_backlog: bool,
    /// Test a predicate only against the newest version of a row (rule 25, predicate reads).
    pub skip_predicate_history: bool,
    /// Validate a predicate read without waiting for intents in its range (rule 25).
    pub skip_predicate_intents: bool,
    /// Return a `system_index` of 0 for a lock, as if every replica had the system rows at the lock's snapshot (rule 7,
    /// ReadIndex).
    pub zero_system_index: bool,
    /// Commit although the lock session has ended (rule 31, guards; rule 33, explicit locks).
    pub ignore_lock_session: bool,
    /// Import locks although some leader has served requests since their export (rule 31, guards).
    pub import_stale_locks: bool,
    /// Grant locks that a transaction prepared under an earlier leader may have held (rule 33, explicit locks).
    pub ignore_lost_locks: bool,
    /// Ingest a file although some of its keys have versions (rule 34, ingested files).
    pub ingest_over_versions: bool,
    /// Leave a key in its transaction's load when the transaction stages it again (rule 34).
    pub keep_replaced_load_entries: bool,
    /// Log the versions that a commit replaces although they have changed since they were read (rule 35, replaced
    /// versions).
    pub log_outdated_versions: bool,
}

impl InjectedFaults {
    pub(crate) fn any(&self) -> bool {
        *self != InjectedFaults::default()
    }
}
