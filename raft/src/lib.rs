//! Replica sets as Raft groups: what of Raft is ours around openraft's core.
//!
//! One [`RaftHost`] an instance holds the shared [`log`], the [`peers`] and a [`Group`] for each element. Elements are [`StateMachine`]s over
//! opaque commands; this crate knows nothing of SQL or transactions.
//!
//! Unless leases are asked for, it relies on nobody's clock: reads are proved by asking a quorum ([`Group::confirm_leadership`]), timeouts only decide when to try something.
//! What can no longer be trusted ends the process ([`fatal`]); its supervisor starts it again.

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

/// Target of the event with which [`fatal`] says why the process ends. Whoever writes the log has to have written it when the event returns, and must
/// not wait for that for ever.
pub const FATAL: &str = "fatal";

/// Ends the process because a replica can no longer be trusted: its disk failed, or an invariant of consensus is broken. Whatever
/// was acknowledged is on the disks of a quorum; going on could lose it.
pub fn fatal(why: &str) -> ! {
    tracing::error!(target: FATAL, why, "fatal error: this instance is shutting down to protect the data");
    if !tracing::enabled!(target: FATAL, tracing::Level::ERROR) {
        // Nobody writes a log, as in tests.
        drop(writeln!(std::io::stderr(), "quorate: fatal: {why}"));
    }
    std::process::abort();
}

/// Work that must not stop half way while the rest of the process goes on: a panic in it ends the process.
pub fn abort_on_panic<T>(what: &'static str, work: impl Future<Output = T>) -> impl Future<Output = T> {
    // An async block would hold the work twice, and copy it.
    AssertUnwindSafe(work).catch_unwind().map(move |ended| ended.unwrap_or_else(|_| fatal(what)))
}

/// Ends the process if the thread that holds it panics: what it does must not stop half way while the rest goes on.
pub(crate) struct AbortOnPanic(pub &'static str);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fatal(self.0);
        }
    }
}
