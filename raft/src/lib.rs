//! Replica sets as Raft groups: storage, networking and liveness around openraft's consensus core.
//!
//! Each instance has one [`RaftHost`]. It holds the shared [`log`], the connections to the [`peers`], and a [`Group`]
//! for each element (replica) on the instance. An element is a [`StateMachine`] that applies opaque commands. This
//! crate knows nothing of SQL or transactions.
//!
//! Unless read leases are used, safety does not depend on clocks. Reads need a quorum check
//! ([`Group::confirm_leadership`]), and timeouts only decide when to try something. If a replica can no longer be
//! trusted, the process aborts ([`fatal()`]) and its supervisor restarts it.
//!
//! Two kinds of lease are unrelated. A *read lease* lets an element serve reads without messages (see `lease` and
//! `short_lease`). openraft's *leader lease* lasts `election_max` from an acknowledged heartbeat: meanwhile the leader
//! accepts proposals, and the follower refuses to vote for another candidate.
//!
//! The modules are declared in layers, lowest first, with blank lines between. A module uses only lower layers.

mod fatal;
mod proposal_window;
mod state_machine;
mod tick;
pub mod types;

mod codec;
mod commit_gate;
mod failover;
mod liveness_state;
mod messages;

mod commit_updates;
pub mod log;
mod snapshot;

mod leadership;
pub mod peers;

mod machine;
mod read_index;

mod group;
#[cfg(test)]
mod openraft_suite;
mod survivor_bootstrap;

mod lease;
mod short_lease;
mod witness;

mod liveness;

mod members;
mod network;
mod proposals;

mod repair;

mod services;

mod startup;

pub use failover::{Failover, Trigger};
pub use fatal::{AbortOnPanic, FATAL, abort_on_panic, fatal};
pub use group::host::{RaftHost, RaftTimeouts};
pub use group::{COMMAND_BYTES_MAX, Group, GroupOptions, NOT_PROPOSED, OutcomeUnknown, QUORUM_WAIT};
pub use messages::FIRST_FREE_SERVICE;
pub use repair::FetchedCopy;
pub use snapshot::{FREE_SPACE_MIN, SnapshotProgress};
pub use state_machine::{CommittedEntry, StateMachine, StateMachineError};
pub use survivor_bootstrap::{UnappliedEntries, bootstrap_raft_state};
pub use tick::{IDLE_TICK, aligned_tick};
pub use types::{ElementId, GroupId, InstanceId, Member};
