//! The bounds of a coordinator, named in one place.

use std::time::Duration;

use tokio::time::Instant;

use crate::failpoint::is_rule_disabled;

/// Bounds of a coordinator.
#[derive(Clone, Debug)]
pub struct Config {
    /// How long a replica set may be without a reachable leader before operations on it fail (58000), and how long a lost
    /// commit is asked after before its outcome is called unknown (40003).
    pub replica_set_timeout: Duration,
    /// How long one message may take beyond what its receiver was allowed to wait; then its answer counts as lost.
    pub response_timeout: Duration,
    /// How long a locked key or an unresolved intent is waited for (40001).
    pub lock_timeout: Duration,
    /// When a transaction that waits for a lock first looks whether it is in a deadlock.
    pub deadlock_timeout: Duration,
    /// How long a read waits for this instance's own element to catch up before it goes to the leader.
    pub follower_lag: Duration,
    /// How long a set may take to freeze for a cut before the others are thawed again.
    pub freeze_timeout: Duration,
    /// Between two signs of life to a set where locks are held. Leaders drop the locks of a silent gateway.
    pub heartbeat: Duration,
    /// Between two signs of life to every other set; they carry the watermark and the oldest snapshot.
    pub heartbeat_idle: Duration,
    /// When those are due next, given the time and their interval. Coordinators that agree on it share one wake-up.
    pub next_idle_heartbeat: fn(Instant, Duration) -> Instant,
    /// The most that one transaction buffers, in bytes; then even what a savepoint takes back streams to its sets as staged batches.
    pub transaction_memory: usize,
    /// Bytes of one staged batch, at most [`STAGED_BATCH_BYTES_MAX`](crate::protocol::STAGED_BATCH_BYTES_MAX).
    pub staged_batch: usize,
    /// Outcomes and unlocks that are on their way to one set at a time.
    pub outcomes_in_flight: usize,
    /// Requests to at least so many sets are sent with one message per instance. Fewer gain more from sharing their
    /// snapshot requests with other sessions.
    pub batch_sets_min: usize,
    /// How long such a message may take before its requests are sent one by one, which finds new leaders.
    pub batch_timeout: Duration,
    /// The runtime of lower priority on which scans read ahead. Without one they use the caller's.
    pub background: Option<tokio::runtime::Handle>,
    /// Called when work behind the sessions has panicked: outcomes would not be told any more, so the process must end.
    pub on_panic: fn(&str),
    #[doc(hidden)]
    pub faults: InjectedFaults,
}

/// Rules left out, to prove that tests notice. All false in every real coordinator.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct InjectedFaults {
    /// Answer from several sets, or without proof, without validation (rules 7 and 11).
    pub skip_validation: bool,
    /// Report an unknown outcome as failed (rule 6).
    pub unknown_as_failed: bool,
    /// Acknowledge a commit when one participant of several has refused.
    pub early_ack: bool,
    /// Take the snapshot up past uncertain versions without looking at what was read before (rule 3).
    pub advance_unvalidated: bool,
    /// Take the highest of the sets' timestamps for a cut without freezing them (rule 17).
    pub skip_freeze: bool,
    /// A partial cut freezes only the sets that it reads (rule 17).
    pub skip_participant_freeze: bool,
    /// Call a transaction finished although its outcome is not told everywhere (rule 10).
    pub early_watermark: bool,
    /// Repeat a commit that lost with its writes alone, without reading again.
    pub retry_without_reading: bool,
    /// Call an epoch complete that only its first set has marked (rule 20).
    pub mark_first_set_only: bool,
    /// Give out what a view has read in several sets without validation (rule 22).
    pub skip_view_validation: bool,
    /// Lock a row that is newer than the view which it must be seen in (rule 22).
    pub lock_newer_rows: bool,
    /// Trust in locks: do not validate what was read under them (rule 22).
    pub skip_locked_validation: bool,
    /// Never find a deadlock (rule 13).
    pub ignore_deadlocks: bool,
    /// Forget that a key was read once it is staged, without validating it then (rule 26).
    pub skip_staged_validation: bool,
    /// Keep the results of a batch's other sets when one set moves the snapshot (rule 3).
    pub keep_stale_batch: bool,
    /// Keep the locks of a parallel round while waiting for a lock in an earlier set (rule 13).
    pub ignore_lock_order: bool,
    /// Look for changes of scanned rows only from the transaction's snapshot on, although the view is older (rule 30).
    pub ignore_view_snapshot: bool,
    /// Commit although an explicit lock was lost, if its row is unchanged (rule 33).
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
