//! The limits and timeouts of a coordinator, and the faults that tests inject into it.

use std::time::Duration;

use tokio::time::Instant;

use crate::failpoint::is_rule_disabled;

/// The limits and timeouts of a coordinator.
#[derive(Clone, Debug)]
pub struct Config {
    /// How long a set may lack a reachable leader before operations on it fail (58000). Also how long the coordinator
    /// queries the outcome of an unanswered commit before reporting it as unknown (40003).
    pub replica_set_timeout: Duration,
    /// How long a response may take beyond the request's wait limit, before it counts as lost.
    pub response_timeout: Duration,
    /// How long a request waits for a lock or an unresolved intent (40001).
    pub lock_timeout: Duration,
    /// How long a transaction waits for a lock before it first checks for a deadlock.
    pub deadlock_timeout: Duration,
    /// How long a read waits for this instance's own element to catch up before it goes to the leader.
    pub follower_lag: Duration,
    /// How long a set may take to freeze for a global snapshot, before the others are unfrozen again.
    pub freeze_timeout: Duration,
    /// The interval of heartbeats to a set where locks are held. Leaders drop the locks of a silent gateway.
    pub heartbeat: Duration,
    /// The interval of heartbeats to the other sets. They carry the gateway's oldest snapshot and its watermark (the id
    /// below which all its transactions are finished).
    pub heartbeat_idle: Duration,
    /// Computes when idle heartbeats are due next, from the current time and their interval. Coordinators that compute
    /// the same instant share one timer wake-up.
    pub next_idle_heartbeat: fn(Instant, Duration) -> Instant,
    /// The most bytes that one transaction buffers. Beyond this, even the writes after a savepoint are staged (sent to
    /// their sets before the commit), so the transaction can no longer roll back to that savepoint.
    pub transaction_memory: usize,
    /// Bytes of one staged batch, at most [`STAGED_BATCH_BYTES_MAX`](crate::protocol::STAGED_BATCH_BYTES_MAX).
    pub staged_batch: usize,
    /// The most outcome and unlock notifications in flight to one set.
    pub outcomes_in_flight: usize,
    /// Requests to at least this many sets are sent with one message per instance. With fewer sets, it is cheaper to
    /// combine snapshot requests with those of other sessions.
    pub batch_sets_min: usize,
    /// How long a batched message to an instance may take. Its requests are then resent one by one, so that each is
    /// routed to its set's current leader.
    pub batch_timeout: Duration,
    /// The low-priority runtime on which scans read ahead. If `None`, they use the caller's runtime.
    pub background: Option<tokio::runtime::Handle>,
    /// Called when a background task has panicked. Outcomes would no longer be delivered, so the process must end.
    pub on_panic: fn(&str),
    #[doc(hidden)]
    pub faults: InjectedFaults,
}

/// Each flag disables one rule, to prove that the tests detect the anomaly. All are false in production.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct InjectedFaults {
    /// Skip the validation of reads that span several sets or had no quorum check (rule 7, ReadIndex; rule 11,
    /// validation before results).
    pub skip_validation: bool,
    /// Report an unknown outcome as failed (rule 6, ambiguous proposals).
    pub unknown_as_failed: bool,
    /// Acknowledge a commit when one participant of several has refused.
    pub early_ack: bool,
    /// Advance the snapshot past uncertain versions without validating earlier reads (rule 3, uncertainty interval).
    pub advance_unvalidated: bool,
    /// Take a global snapshot without freezing the sets (rule 17, global read snapshots).
    pub skip_freeze: bool,
    /// In a partial snapshot, freeze only the sets that are read (rule 17, global read snapshots).
    pub skip_participant_freeze: bool,
    /// Advance the watermark past a transaction before all participants have its outcome (rule 10, outcome retention).
    pub early_watermark: bool,
    /// Retry a conflicting commit with the same writes, without reading again.
    pub retry_without_reading: bool,
    /// Complete an epoch that only its first set has marked (rule 20, epochs).
    pub mark_first_set_only: bool,
    /// Return a read view's results from several sets without validation (rule 22, read views).
    pub skip_view_validation: bool,
    /// Lock a row that is newer than the transaction's read view (rule 22, read views).
    pub lock_newer_rows: bool,
    /// Do not validate rows that were read under a lock (rule 22, read views).
    pub skip_locked_validation: bool,
    /// Never find a deadlock (rule 13, bounded waiting).
    pub ignore_deadlocks: bool,
    /// Drop a staged key from the read set without validating it (rule 26, validation of staged keys).
    pub skip_staged_validation: bool,
    /// Keep the results of a batch's other sets when one set advances the snapshot (rule 3, uncertainty interval).
    pub keep_stale_batch: bool,
    /// After locking in several sets in parallel, keep the locks in later sets while waiting for a lock in an earlier
    /// set (rule 13, bounded waiting).
    pub ignore_lock_order: bool,
    /// Check scanned rows only for changes since the transaction's snapshot, even if an older read view read them (rule
    /// 30, locks on scanned rows).
    pub ignore_view_snapshot: bool,
    /// Commit although an explicit lock was lost, if its row is unchanged (rule 33, explicit locks).
    pub ignore_explicit_locks: bool,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            replica_set_timeout: Duration::from_secs(5),
            response_timeout: Duration::from_secs(3),
            lock_timeout: Duration::from_secs(30),
            deadlock_timeout: Duration::from_millis(100),
            follower_lag: Duration::from_millis(10),
            freeze_timeout: Duration::from_millis(250),
            heartbeat: Duration::from_millis(150),
            heartbeat_idle: Duration::from_secs(1),
            next_idle_heartbeat: |now, interval| now + interval,
            transaction_memory: 64 << 20,
            staged_batch: crate::protocol::STAGED_BATCH_BYTES_MAX,
            outcomes_in_flight: 256,
            batch_sets_min: 4,
            batch_timeout: Duration::from_millis(300),
            background: None,
            on_panic: |what| tracing::error!("{what}"),
            faults: InjectedFaults {
                early_ack: is_rule_disabled("rule.all_prepare"),
                retry_without_reading: is_rule_disabled("rule.read_again"),
                skip_view_validation: is_rule_disabled("rule.view"),
                lock_newer_rows: is_rule_disabled("rule.newer"),
                ignore_explicit_locks: is_rule_disabled("rule.explicit_locks"),
                ..InjectedFaults::default()
            },
        }
    }
}
