//! Replica sets as Raft groups: storage, networking and liveness around openraft's consensus core.
//!
//! Each instance has one [`RaftHost`]. It holds the shared [`log`], the connections to the [`peers`], and a [`Group`]
//! for each element (replica) on the instance. An element is a [`StateMachine`] that applies opaque commands. This
//! crate knows nothing of SQL or transactions.
//!
//! Unless read leases are enabled, safety does not depend on clocks. Reads need a quorum check
//! ([`Group::confirm_leadership`]), and timeouts only decide when to try something. If a replica can no longer be
//! trusted, the process aborts ([`fatal()`]) and its supervisor restarts it.
//!
//! The modules are declared in layers, lowest first. A module uses only those in earlier groups.

use std::io::Write as _;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;

mod backoff;
mod codec;
mod commit_updates;
mod failover;
mod fast_failover;
mod group;
mod host;
mod host_health;
mod leadership;
mod leadership_drain;
mod lease;
pub mod log;
mod machine;
mod members;
mod network;
#[cfg(test)]
mod openraft_suite;
pub mod peers;
mod proposal_window;
mod quiescence;
mod quorum_loss;
mod read_index;
mod slow_disk;
mod snapshot;
mod survivor_bootstrap;
mod tick;
pub mod types;
mod witness;

pub use failover::{Failover, Trigger};
pub use group::{COMMAND_BYTES_MAX, Group, GroupOptions, NOT_PROPOSED, OutcomeUnknown, QUORUM_WAIT};
pub use host::{RaftHost, RaftTimeouts};
pub use machine::{CommittedEntry, StateMachine, StateMachineError};
pub use network::FIRST_FREE_SERVICE;
pub use snapshot::{FREE_SPACE_MIN, SnapshotProgress};
pub use survivor_bootstrap::{UnappliedEntries, bootstrap_raft_state};
pub use tick::{IDLE_TICK, aligned_tick};
pub use types::{ElementId, GroupId, InstanceId, Member};

/// The tracing target of the event that [`fatal`] logs. The subscriber must write the event before it returns, but must
/// not block indefinitely.
pub const FATAL: &str = "fatal";

/// Aborts the process because a replica can no longer be trusted: its disk failed, or a consensus invariant is broken.
/// Every acknowledged write is on the disks of a quorum, and continuing could lose it.
pub fn fatal(why: &str) -> ! {
    tracing::error!(target: FATAL, why, "fatal error: this instance is shutting down to protect the data");
    if !tracing::enabled!(target: FATAL, tracing::Level::ERROR) {
        // There is no subscriber, as in tests.
        drop(writeln!(std::io::stderr(), "quorate: fatal: {why}"));
    }
    std::process::abort();
}

/// Aborts the process if `work` panics. Use it for work that must not stop halfway while the process continues.
pub fn abort_on_panic<T>(what: &'static str, work: impl Future<Output = T>) -> impl Future<Output = T> {
    // An async block would store `work` twice, and copy it.
    AssertUnwindSafe(work).catch_unwind().map(move |ended| ended.unwrap_or_else(|_| fatal(what)))
}

/// A guard that aborts the process if its thread panics. The synchronous counterpart of [`abort_on_panic`].
pub(crate) struct AbortOnPanic(pub &'static str);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fatal(self.0);
        }
    }
}
