//! Switches that disable single protocol rules in an element, to prove that the tests detect the resulting anomaly.

/// Rules left out, to prove that tests notice. All false in every real element.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct InjectedFaults {
    /// Give out the clock as S although entries at or below it are in flight (rule 1).
    pub unsafe_snapshots: bool,
    /// Pass over versions whose prepare is at or below S and whose outcome is above it (rule 3).
    pub ignore_uncertainty: bool,
    /// A new leader starts its clock from its log alone (rule 4).
    pub ignore_horizon: bool,
    /// Do not move the clock past an S issued elsewhere (rule 5).
    pub ignore_foreign_snapshots: bool,
    /// Wait for no entry in flight below such an S, whichever keys it writes (rule 5).
    pub ignore_in_flight_writes: bool,
    /// Give who gets a lock early the row as it was before its last holder (rule 28).
    pub stale_early_release: bool,
    /// Scan stamped rows without waiting for those that are only prepared (rule 32).
    pub skip_stamped_wait: bool,
    /// Commit without checking the spans read.
    pub skip_read_validation: bool,
    /// Forget the spans read once a prepare is validated.
    pub skip_read_locks: bool,
    /// Read below pending intents without waiting.
    pub skip_intent_wait: bool,
    /// A duplicate prepare replaces the first.
    pub replace_first_prepare: bool,
    /// Execute a duplicate of a commit message that was refused or lost (rule 8).
    pub execute_duplicates: bool,
    /// Apply what was validated in an earlier term (rule 9).
    pub skip_term_fencing: bool,
    /// Do not move the clock past an outcome (rule 2).
    pub skip_outcome_clock: bool,
    /// Answer "aborted" for an unknown transaction without replicating the refusal.
    pub unlogged_refusal: bool,
    /// Validate and read without proof of leadership (rule 7).
    pub skip_quorum_check: bool,
    /// Read and validate below the garbage-collection threshold (rule 12).
    pub ignore_gc_threshold: bool,
    /// Give timestamps to commits and prepares while frozen (rule 17).
    pub ignore_freeze: bool,
    /// Answer that all is frozen while commits are in flight (rule 17).
    pub skip_freeze_drain: bool,
    /// In a partial cut, ignore transactions that were resolved while the freeze drained (rule 17).
    pub ignore_late_outcomes: bool,
    /// Take part in a cut although the freeze is over, or was another leader's (rule 17).
    pub ignore_lost_freeze: bool,
    /// Go on preparing, and taking outcomes of, transactions that have lost a participant (rule 18).
    pub ignore_orphans: bool,
    /// Settle those without waiting for all who are left (rule 18).
    pub resolve_orphans_early: bool,
    /// Forget commits in several sets as soon as their gateway has finished them (rule 19).
    pub forget_outcomes_early: bool,
    /// Drop the versions that pinned epochs need (rule 20).
    pub ignore_pins: bool,
    /// Mark an epoch without waiting for the transactions that may lie in it (rule 20).
    pub mark_before_outcomes: bool,
    /// Discard rows that an earlier moment, which can still be read, has (rule 23).
    pub discard_early: bool,
    /// Write to a key without installing the version that it has in the backlog (rule 24).
    pub ignore_backlog: bool,
    /// Ask only the newest version of a row whether it meets the condition of a search (rule 25).
    pub skip_predicate_history: bool,
    /// Let a search hold without waiting for intents in it (rule 25).
    pub skip_predicate_intents: bool,
    /// Say that any replica has the system's rows as they are at a lock's snapshot (rule 7).
    pub zero_system_index: bool,
    /// Commit although a tenure has ended (rules 31 and 33).
    pub ignore_lock_session: bool,
    /// Import locks although their old leader, or another, has served since it exported them (rule 31).
    pub import_stale_locks: bool,
    /// Grant locks that a transaction may have held which was prepared under an earlier leader (rule 33).
    pub ignore_lost_locks: bool,
}

impl InjectedFaults {
    pub(crate) fn any(&self) -> bool {
        *self != InjectedFaults::default()
    }
}
