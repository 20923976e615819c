//! [`Group`], the handle of one element (one replica) of a Raft group. Modules in higher layers add methods for leases,
//! leadership transfers and membership changes. `startup` creates the handle.
//!
//! [`Group::propose`] queues a command. A task batches the queued commands into one entry, and passes it to openraft
//! with the term in which they were validated. Once a quorum has the entry, it is committed and applied, and the
//! proposer gets the state machine's reply. A proposal without a reply is [`OutcomeUnknown`]: it may have been
//! committed, or may be committed later.

pub(crate) mod host;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, Raft, RaftMetrics};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::commit_gate::CommitGate;
use crate::commit_updates::CommitUpdateRequests;
use crate::failover::FailoverTracker;
use crate::group::host::RaftHost;
use crate::leadership::Leadership;
use crate::liveness_state::{LastAcknowledgement, Quiescence};
use crate::log::GroupLog;
use crate::machine::{self, Adapter, DurableState};
use crate::read_index::Voters;
use crate::snapshot::{IncomingSnapshots, OutgoingSnapshots, SnapshotProgress};
use crate::state_machine::StateMachine;
use crate::types::{ElementId, GroupId, InstanceId, Member, StoredMembership, Types};

/// How long to wait for an operation that needs a quorum, before the caller rechecks or retries.
pub const QUORUM_WAIT: Duration = Duration::from_secs(5);

pub(crate) type RaftHandle = Raft<Types, Adapter>;

/// An entry takes no further commands once it has this many bytes.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

/// The largest command that callers may propose, in bytes. An entry holds up to [`BATCH_BYTES`] plus one command, and
/// an append holds up to [`BATCH_BYTES`] plus one entry. The append must still fit into a message, or the group would
/// be stuck on an entry that it cannot send.
pub const COMMAND_BYTES_MAX: usize = 48 << 20;
const _: () = assert!(COMMAND_BYTES_MAX + 4 * BATCH_BYTES < crate::peers::MESSAGE_BYTES_MAX);

/// A follower's response to its leader counts as recent for this long.
const RECENT_CONTACT: Duration = Duration::from_secs(1);

/// A proposal got no reply, so it may or may not be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the outcome of the proposal is unknown")]
pub struct OutcomeUnknown;

/// The reply to a command that Raft rejected: the command is in no log, and never will be. A state machine's replies
/// are never empty.
pub const NOT_PROPOSED: Bytes = Bytes::new();

/// The parameters for starting an element.
pub struct GroupOptions {
    /// The group that the element belongs to.
    pub id: GroupId,
    /// The element's id.
    pub element: ElementId,
    /// The directory for snapshots in transit, which is deleted when the element starts. It must be on the same file
    /// system as the state machine's store.
    pub scratch: PathBuf,
    /// The state machine that applies committed entries.
    pub machine: Arc<dyn StateMachine>,
}

/// A handle to one running element. Clones refer to the same element.
#[derive(Clone)]
pub struct Group {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) id: GroupId,
    pub(crate) element: ElementId,
    pub(crate) raft: RaftHandle,
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) log: GroupLog,
    pub(crate) host: RaftHost,
    /// The members that are witnesses, as set by [`Group::set_witnesses`].
    pub(crate) witnesses: Mutex<Vec<ElementId>>,
    pub(crate) incoming_snapshots: IncomingSnapshots,
    pub(crate) outgoing_snapshots: Arc<OutgoingSnapshots>,
    /// The directory for the checkpoints of outgoing snapshots.
    pub(crate) outgoing_directory: PathBuf,
    /// The member that last received a copy for its repair, and when. Locked while a copy is sent.
    pub(crate) last_repair: tokio::sync::Mutex<Option<(ElementId, tokio::time::Instant)>>,
    pub(crate) failover_tracker: Arc<FailoverTracker>,
    pub(crate) acknowledged: LastAcknowledgement,
    pub(crate) quiescence: Arc<Quiescence>,
    /// `None` unless read leases are enabled on this instance.
    pub(crate) leases: Option<Arc<Leases>>,
    pub(crate) short_leases: ShortLeases,
    pub(crate) commit_requests: Arc<CommitUpdateRequests>,
    pub(crate) durable: DurableState,
    /// Held during a flush and purge, so that only one runs at a time.
    pub(crate) purging: tokio::sync::Mutex<()>,
    pub(crate) proposals: mpsc::UnboundedSender<Proposal>,
    /// Caches the voters of openraft's newest membership.
    pub(crate) voters: Mutex<Option<(Arc<StoredMembership>, Arc<Voters>)>>,
    pub(crate) leader: watch::Sender<Option<ElementId>>,
    /// Set when this element first receives a leader's commit index after starting.
    pub(crate) first_leader_contact: OnceLock<FirstLeaderContact>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

/// The read lease state of one element, both as the holder of a lease and as the leader that grants leases.
#[derive(Default)]
pub(crate) struct Leases {
    pub(crate) held: Mutex<Option<Lease>>,
    pub(crate) renewal_requested: Notify,
    pub(crate) gate: CommitGate,
}

#[derive(Clone, Copy)]
pub(crate) struct Lease {
    /// The leader and its term.
    pub(crate) vote: (ElementId, u64),
    /// The leader's last log index at the grant. Later entries are committed only once this element has them.
    pub(crate) grant_index: u64,
    pub(crate) requested_at: tokio::time::Instant,
}

/// A leader's state for its short lease.
#[derive(Default)]
pub(crate) struct ShortLeases {
    pub(crate) held: Mutex<Option<ShortLease>>,
    pub(crate) renewal_requested: Notify,
    requests: Mutex<ShortLeaseRequests>,
}

#[derive(Default)]
struct ShortLeaseRequests {
    last: Option<tokio::time::Instant>,
    paused_until: Option<tokio::time::Instant>,
}

pub(crate) struct ShortLease {
    pub(crate) term: u64,
    pub(crate) voters: Arc<Voters>,
    /// By the monotonic clock and by the wall clock.
    pub(crate) requested_at: (tokio::time::Instant, std::time::SystemTime),
}

impl ShortLeases {
    /// Records a request at `now`, unless requests are paused.
    pub(crate) fn may_request(&self, now: tokio::time::Instant) -> bool {
        let requests = &mut *self.requests.lock();
        let is_allowed = requests.paused_until < Some(now);
        requests.last = requests.last.max(is_allowed.then_some(now));
        is_allowed
    }

    /// Pauses requests, and returns the time of the last one.
    pub(crate) fn pause_until(&self, until: tokio::time::Instant) -> Option<tokio::time::Instant> {
        let requests = &mut *self.requests.lock();
        requests.paused_until = Some(until);
        requests.last
    }
}

pub(crate) struct FirstLeaderContact {
    /// The leader's commit index at that time.
    committed: u64,
    /// This element's last log index at that time.
    last_index: u64,
}

pub(crate) struct Proposal {
    pub(crate) term: u64,
    pub(crate) command: Bytes,
    pub(crate) reply: oneshot::Sender<Bytes>,
}

impl Group {
    /// The id of the group.
    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// The id of this element.
    pub fn element(&self) -> ElementId {
        self.inner.element
    }

    /// Writes the group's initial membership. Several members may call this with the same membership, because they
    /// write the same entry. Returns `false` if this element already has entries or has already voted.
    pub async fn initialize(&self, members: BTreeMap<ElementId, Member>) -> Result<bool, std::io::Error> {
        use openraft::errors::{InitializeError, RaftError};
        match self.inner.raft.initialize(members).await {
            Ok(()) => Ok(true),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(error) => Err(std::io::Error::other(format!("initialise {}: {error}", self.inner.id))),
        }
    }

    /// Proposes a command that was validated in `term`. Commands enter the log in the order of the calls. An error
    /// means that the outcome is unknown. The command must not exceed [`COMMAND_BYTES_MAX`], which is not checked here.
    pub fn propose(
        &self,
        term: u64,
        command: Bytes,
    ) -> impl Future<Output = Result<Bytes, OutcomeUnknown>> + Send + use<> {
        let (reply, replied) = oneshot::channel();
        self.propose_to(term, command, reply);
        async move { replied.await.ok().filter(|reply| *reply != NOT_PROPOSED).ok_or(OutcomeUnknown) }
    }

    /// Like [`Group::propose`], but replies through the caller's channel. The reply is the state machine's, or
    /// [`NOT_PROPOSED`]. If the channel is dropped instead, the outcome is unknown.
    pub fn propose_to(&self, term: u64, command: Bytes, reply: oneshot::Sender<Bytes>) {
        // A group that was shut down drops the proposal, and the reply channel with it.
        drop(self.inner.proposals.send(Proposal { term, command, reply }));
    }

    /// The term in which this element leads. `None` until it has applied its first entry of that term.
    pub fn term(&self) -> Option<u64> {
        self.inner.leadership.term()
    }

    /// The last known leader and its instance. This may be out of date.
    pub fn leader_hint(&self) -> Option<(ElementId, InstanceId)> {
        let leader = (*self.inner.leader.borrow())?;
        let instance = self.inner.voters().instances.get(&leader).copied()?;
        Some((leader, instance))
    }

    /// The last known leader's instance, and the time since its last contact. `None` if this element leads or has never
    /// known a leader.
    pub fn leader_silence(&self) -> Option<(InstanceId, Duration)> {
        self.inner.failover_tracker.silence()
    }

    /// Whether this element has recently received a message from its leader or, if it leads, from a quorum.
    pub fn has_recent_contact(&self) -> bool {
        let Inner { raft, element, failover_tracker, leader, quiescence, .. } = &*self.inner;
        // After this long without contact, an election would have begun.
        let limit = 2 * self.inner.leader_lease();
        let leader = *leader.borrow();
        match leader {
            None => false,
            Some(leader) if leader != *element => {
                failover_tracker.silence().is_some_and(|(_, silence)| silence < limit)
            }
            Some(_) if self.voters().is_quorum_where(|voter| voter == *element) => true,
            Some(_) if quiescence.time_since_quorum().is_some_and(|ago| ago < limit) => true,
            Some(_) => raft.metrics().borrow_watched().last_quorum_acked.is_some_and(|at| at.elapsed() < limit),
        }
    }

    /// Watches the leader as this element sees it.
    pub fn watch_leader(&self) -> watch::Receiver<Option<ElementId>> {
        self.inner.leader.subscribe()
    }

    /// Runs a quorum check. Returns whether this element led in `term` at some moment after the call began.
    pub async fn confirm_leadership(&self, term: u64) -> bool {
        let Inner { id, element, leadership, host, .. } = &*self.inner;
        if !leadership.votes_for_itself(term) {
            return false;
        }
        host.quorum_checker().check(*id, *element, term, self.inner.voters(), leadership.clone()).await
    }

    /// This element's current vote: the candidate and the term.
    pub fn vote(&self) -> Option<(ElementId, u64)> {
        self.inner.leadership.vote()
    }

    /// A quorum check without messages. The caller has observed that `voter` had [voted](Group::vote) for this element
    /// in `term`. Returns `true` if that vote and this element's own form a quorum, which proves that this element led
    /// at the time of the observation.
    pub fn is_confirmed_by(&self, term: u64, voter: ElementId) -> bool {
        let is_approved = |element| element == self.inner.element || element == voter;
        self.inner.voters().is_quorum_where(is_approved) && self.inner.leadership.votes_for_itself(term)
    }

    /// Tells the follower on `instance` without delay when entries up to `index` commit, because a reader there is
    /// about to wait for them. Otherwise a follower that [may lag](StateMachine::may_lag) learns that from a later
    /// heartbeat or append.
    pub fn request_commit_update(&self, instance: InstanceId, index: u64) {
        self.inner.commit_requests.for_instance(instance).raise(index);
    }

    /// Makes the next appends to the follower on `instance` carry the current commit index, because a reader on that
    /// instance may soon read from the follower.
    pub fn request_eager_commit_updates(&self, instance: InstanceId) {
        self.inner.commit_requests.for_instance(instance).note_reader();
    }

    /// Watches the index of the last entry applied here.
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.inner.leadership.watch_applied()
    }

    /// The highest term that this element has seen.
    pub fn current_term(&self) -> u64 {
        self.inner.raft.metrics().borrow_watched().current_term
    }

    /// Whether this element is a voter, as opposed to a learner.
    pub fn is_voter(&self) -> bool {
        let own = self.inner.element;
        self.inner.raft.metrics().borrow_watched().membership_config.voter_ids().any(|voter| voter == own)
    }

    /// Whether this element is a voter in the newest membership, and that membership is committed. During joint
    /// consensus, it must be in both sets of voters.
    pub fn is_committed_voter(&self) -> bool {
        let newest = self.inner.raft.metrics().borrow_watched().membership_config.clone();
        let applied = *self.watch_applied().borrow();
        newest.log_id().as_ref().is_some_and(|id| id.index <= applied)
            && newest.membership().get_joint_config().iter().all(|voters| voters.contains(&self.inner.element))
    }

    /// The progress of the snapshots that this element receives.
    pub fn snapshot_progress(&self) -> SnapshotProgress {
        self.inner.incoming_snapshots.progress()
    }

    /// Index of the last entry in this element's log.
    pub fn last_index(&self) -> u64 {
        self.inner.log.last_index().unwrap_or(0)
    }

    /// How many entries this element must still apply to catch up after a start. `None` until it leads or has received
    /// a leader's commit index.
    ///
    /// The target is fixed at that first contact: the leader's commit index or the end of the local log, whichever is
    /// higher. The local log alone is not enough, because it may end long before the first entry that the leader's log
    /// still has. Later entries do not count, so that an element that keeps up becomes ready under load too.
    pub fn entries_to_catch_up(&self) -> Option<u64> {
        let Some(FirstLeaderContact { committed, last_index: first_last_index }) =
            self.inner.first_leader_contact.get()
        else {
            return self.term().map(|_| 0);
        };
        // Uncommitted entries may have been truncated since the first contact.
        let target_index = (*committed).max(self.last_index().min(*first_last_index));
        Some(target_index.saturating_sub(*self.watch_applied().borrow()))
    }

    /// The voters and learners of the newest membership that this element knows.
    pub fn members(&self) -> BTreeMap<ElementId, Member> {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        metrics.membership_config.nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    pub(crate) fn voters(&self) -> Arc<Voters> {
        self.inner.voters()
    }

    /// Flushes the state machine and purges the log, except for the last `keep` flushed entries and the entries that
    /// the receiver of a snapshot will need. Returns once the purge has begun, and fails if that takes longer than
    /// [`QUORUM_WAIT`].
    pub async fn flush_and_purge(&self, keep: u64) -> Result<(), std::io::Error> {
        self.flush_and_purge_up_to(keep, None).await
    }

    /// Like [`Group::flush_and_purge`], but entries up to `purgeable` are purged even if they are among the last
    /// `keep`.
    pub async fn flush_and_purge_up_to(&self, keep: u64, purgeable: Option<u64>) -> Result<(), std::io::Error> {
        let Inner { id, raft, machine, log, outgoing_snapshots: outgoing, durable, purging, .. } = &*self.inner;
        let fail = |e: &dyn std::fmt::Display| std::io::Error::other(format!("flush {id}: {e}"));
        let _purge_guard = purging.lock().await;
        let flushing = machine.clone();
        let token = self.inner.tasks.token();
        let state = quorate_platform::spawn_blocking(move || {
            let _token = token;
            machine::flush(flushing.as_ref())
        });
        // A store that cannot flush must not keep acknowledging writes.
        let state = state.await?.unwrap_or_else(|error| crate::fatal(&format!("flush {id}: {error}")));
        let Some(last) = state.0.as_ref().map(|id| id.index) else { return Ok(()) };
        *durable.lock() = Some(state);
        let replicated = raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
        let matched = |element| replicated.get(&element)?.as_ref().map(|id| id.index);
        let needed = outgoing.log_needed_from(last, matched).unwrap_or(u64::MAX);
        let Some(upto) = last.checked_sub(keep).max(purgeable).map(|upto| upto.min(last).min(needed)) else {
            return Ok(());
        };
        if log.purged_index() >= Some(upto) {
            return Ok(());
        }
        raft.trigger().snapshot().await.map_err(|e| fail(&e))?;
        let is_known = |m: &RaftMetrics<Types>| m.snapshot.as_ref().is_some_and(|id| id.index >= last);
        raft.wait(Some(QUORUM_WAIT)).metrics(is_known, "flushed state is known").await.map_err(|e| fail(&e))?;
        raft.trigger().purge_log(upto).await.map_err(|e| fail(&e))?;
        tracing::debug!(group = %id, upto, "the log was purged");
        Ok(())
    }

    /// Stops the element. After this returns, it no longer proposes, votes or applies. The caller closes the state
    /// machine.
    pub async fn shut_down(&self) {
        self.inner.stop.cancel();
        self.inner.leadership.end(self.inner.machine.as_ref());
        self.inner.host.unregister_group(self.inner.id);
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(group = %self.inner.id, %error, "Raft did not end cleanly");
        }
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }
}

impl Inner {
    /// How long an acknowledged heartbeat keeps the leader's authority valid (`election_max`).
    pub(crate) fn leader_lease(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }

    /// Records a leader's commit index for [`Group::entries_to_catch_up`]. Only the first call has an effect.
    pub(crate) fn record_leader_commit(&self, committed: u64) {
        self.first_leader_contact
            .get_or_init(|| FirstLeaderContact { committed, last_index: self.log.last_index().unwrap_or(0) });
    }

    /// Whether this element follows `leader`, and has received a leader's commit index since it started.
    pub(crate) fn is_following(&self, leader: ElementId) -> bool {
        self.first_leader_contact.get().is_some() && *self.leader.borrow() == Some(leader)
    }

    /// The newest membership in the log.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    /// The voters as openraft sees them now. A quorum check must not use an older membership.
    pub(crate) fn voters(&self) -> Arc<Voters> {
        let newest = self.membership();
        let mut known = self.voters.lock();
        if let Some((membership, voters)) = &*known
            && Arc::ptr_eq(membership, &newest)
        {
            return voters.clone();
        }
        let membership = newest.membership();
        let voters = Arc::new(Voters {
            configs: membership.get_joint_config().clone(),
            instances: membership.nodes().map(|(id, member)| (*id, member.instance)).collect(),
        });
        *known = Some((newest, voters.clone()));
        voters
    }
}

/// Whether a member has responded to its leader within [`RECENT_CONTACT`].
pub(crate) fn responded_recently(metrics: &RaftMetrics<Types>, member: ElementId) -> bool {
    let responded_at = metrics.heartbeat.as_ref().and_then(|responded_at| responded_at.get(&member)?.as_ref());
    responded_at.is_some_and(|responded_at| responded_at.elapsed() <= RECENT_CONTACT)
}

/// The last index that the leader knows to be on a member's disk.
pub(crate) fn matched(metrics: &RaftMetrics<Types>, member: ElementId) -> Option<u64> {
    Some(metrics.replication.as_ref()?.get(&member)?.as_ref()?.index)
}
