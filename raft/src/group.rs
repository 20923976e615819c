//! [`Group`], the handle of one element (one replica) of a Raft group. Higher modules add methods to it for leases,
//! leadership transfers and membership changes, and `startup` creates it.
//!
//! [`Group::propose`] queues a command. A task batches the queued commands into one entry, and passes it to openraft
//! with the term in which they were validated. Once a quorum has the entry, it is committed and applied, and the
//! proposer gets the state machine's reply. A proposal without a reply is [`OutcomeUnknown`]: it may have been
//! committed, or may be committed later.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::{ClientWriteResult, TransferLeaderRequest};
use openraft::vote::RaftLeaderIdExt;
use openraft::{ChangeMembers, Instant as _, Raft, RaftMetrics};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::commit_updates::CommitUpdateRequests;
use crate::failover::{FailoverTracker, Trigger};
use crate::host::RaftHost;
use crate::leadership::Leadership;
use crate::leadership_drain::{Precheck, Readiness, query_readiness};
use crate::lease::Leases;
use crate::log::GroupLog;
use crate::machine::{self, Adapter, DurableState, StateMachine};
use crate::network::Network;
use crate::proposal_window::{ProposalWindow, STUCK};
use crate::quiescence::Quiescence;
use crate::quorum_loss::QuorumLoss;
use crate::read_index::Voters;
use crate::slow_disk::Acknowledged;
use crate::snapshot::{IncomingSnapshots, OutgoingSnapshots, SnapshotProgress};
use crate::tick;
use crate::types::{Batch, ElementId, GroupId, InstanceId, LeaderId, Member, StoredMembership, Types};

pub(crate) type RaftHandle = Raft<Types, Adapter>;

/// The limits on the commands and bytes in one entry.
const BATCH_COMMANDS: usize = 512;
const BATCH_BYTES: usize = 1 << 20;

/// The largest command, in bytes. An entry can exceed [`BATCH_BYTES`] by one command, and an append can exceed that
/// size by one entry. The append must still fit into a message, or the group would be stuck on an entry that it cannot
/// send.
pub const COMMAND_BYTES_MAX: usize = 48 << 20;
const _: () = assert!(COMMAND_BYTES_MAX + 4 * BATCH_BYTES < crate::peers::MESSAGE_BYTES_MAX);

/// A member counts as up to date if it lags by at most this many entries.
pub(crate) const UP_TO_DATE_LAG_MAX: u64 = 64;
const RECENT_CONTACT: Duration = Duration::from_secs(1);

/// In a fast failover, how long each voter waits for the previous one to win. A few times the duration of an election.
const FAILOVER_TURN: Duration = Duration::from_millis(120);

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
    /// The directory for snapshots in transit. It must be on the same file system as the state machine's store.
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
    id: GroupId,
    element: ElementId,
    pub(crate) raft: RaftHandle,
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) log: GroupLog,
    pub(crate) host: RaftHost,
    /// The members that are witnesses, as set by [`Group::set_witnesses`].
    pub(crate) witnesses: Mutex<Vec<ElementId>>,
    pub(crate) incoming_snapshots: IncomingSnapshots,
    pub(crate) outgoing_snapshots: Arc<OutgoingSnapshots>,
    pub(crate) failover_tracker: Arc<FailoverTracker>,
    pub(crate) acknowledged: Acknowledged,
    pub(crate) quiescence: Arc<Quiescence>,
    /// `None` unless read leases are enabled on this instance.
    pub(crate) leases: Option<Arc<Leases>>,
    commit_requests: Arc<CommitUpdateRequests>,
    durable: DurableState,
    /// Held during a flush and purge, so that only one runs at a time.
    purging: tokio::sync::Mutex<()>,
    proposals: mpsc::UnboundedSender<Proposal>,
    /// Caches the voters of openraft's newest membership.
    voters: Mutex<Option<(Arc<StoredMembership>, Arc<Voters>)>>,
    leader: watch::Sender<Option<ElementId>>,
    /// Set when this element first receives a leader's commit index after starting.
    first_leader_contact: OnceLock<FirstLeaderContact>,
    pub(crate) stop: CancellationToken,
    tasks: TaskTracker,
}

struct FirstLeaderContact {
    /// The leader's commit index at that time.
    committed: u64,
    /// This element's last log index at that time.
    last_index: u64,
}

struct Proposal {
    term: u64,
    command: Bytes,
    reply: oneshot::Sender<Bytes>,
}

impl Group {
    pub(crate) async fn start(host: &RaftHost, options: GroupOptions) -> Result<Self, std::io::Error> {
        let GroupOptions { id, element, scratch, machine } = options;
        drop(std::fs::remove_dir_all(&scratch));
        let log = host.log().group(id)?;
        let applied = machine::decode(machine.raft_state().map_err(|e| std::io::Error::other(e.0))?)?.0;
        let applied = applied.map(|id| id.index);
        if log.purged_index() > applied {
            // The entries in between are gone: the store was lost, or replaced by an older one.
            return Err(std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                format!(
                    "the store of {id} ends at entry {}, but the log begins after entry {}",
                    applied.map_or("none".into(), |index| index.to_string()),
                    log.purged_index().unwrap_or(0)
                ),
            ));
        }
        let leadership = Arc::new(Leadership::new(element, log.clone(), applied.unwrap_or(0)));
        let tasks = TaskTracker::new();
        let outgoing = Arc::new(OutgoingSnapshots::default());
        let adapter = Adapter::open(machine.clone(), leadership.clone(), outgoing.clone(), tasks.token())?;
        let durable = adapter.durable.clone();
        let commit_requests = Arc::<CommitUpdateRequests>::default();
        let leases = host.log().has_leases().then(Arc::<Leases>::default);
        let failover_tracker = Arc::<FailoverTracker>::default();
        let quiescence = Arc::<Quiescence>::default();
        let leader_lease = Duration::from_millis(host.raft_config().election_timeout_max);
        let quorum_loss =
            Arc::new(QuorumLoss { metrics: OnceLock::new(), quiescence: quiescence.clone(), leader_lease });
        let network = Network {
            peers: host.peers().clone(),
            group: id,
            machine: Arc::downgrade(&machine),
            outgoing: outgoing.clone(),
            commit_requests: commit_requests.clone(),
            leases: leases.clone(),
            scratch: scratch.join("outgoing"),
            tasks: tasks.clone(),
            backoff: host.backoff().clone(),
            failover_tracker: failover_tracker.clone(),
            quorum_loss: quorum_loss.clone(),
            leader_lease,
        };
        let raft = Raft::new(element, host.raft_config(), network, log.clone(), adapter)
            .await
            .map_err(|e| std::io::Error::other(format!("start Raft of {id}: {e}")))?;
        quorum_loss.metrics.get_or_init(|| raft.metrics());
        let (proposals, queue) = mpsc::unbounded_channel();
        let inner = Arc::new(Inner {
            id,
            element,
            raft,
            machine,
            leadership,
            log,
            host: host.clone(),
            witnesses: Mutex::default(),
            incoming_snapshots: IncomingSnapshots::new(scratch.join("incoming")),
            outgoing_snapshots: outgoing,
            failover_tracker,
            acknowledged: Acknowledged::default(),
            quiescence,
            leases: leases.clone(),
            commit_requests,
            durable,
            purging: tokio::sync::Mutex::default(),
            proposals,
            voters: Mutex::default(),
            leader: watch::channel(None).0,
            first_leader_contact: OnceLock::new(),
            stop: CancellationToken::new(),
            tasks,
        });
        inner.tasks.spawn(batch_proposals(inner.clone(), queue));
        inner.tasks.spawn(watch_raft_metrics(inner.clone()));
        let heartbeat = Duration::from_millis(inner.raft.config().heartbeat_interval);
        inner
            .tasks
            .spawn(inner.stop.clone().run_until_cancelled_owned(tick::send_heartbeats(inner.clone(), heartbeat)));
        let group = Self { inner };
        if let Some(leases) = leases {
            group
                .inner
                .tasks
                .spawn(group.inner.stop.clone().run_until_cancelled_owned(group.clone().renew_leases(leases)));
        }
        Ok(group)
    }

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
    /// means that the outcome is unknown. A command longer than [`COMMAND_BYTES_MAX`] is never proposed.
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
        // An election would have begun within this time.
        let limit = 2 * self.inner.leader_lease();
        let leader = *leader.borrow();
        match leader {
            None => false,
            Some(leader) if leader != *element => {
                failover_tracker.silence().is_some_and(|(_, silence)| silence < limit)
            }
            Some(_) if self.voters().is_quorum_where(|voter| voter == *element) => true,
            Some(_) if quiescence.confirmed_ago().is_some_and(|ago| ago < limit) => true,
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

    /// A quorum check without messages. The caller has seen `voter` hold its [vote](Group::vote) for this element in
    /// `term`. Returns whether that proves that this element led at that moment, which requires the two votes to be a
    /// quorum.
    pub fn is_confirmed_by(&self, term: u64, voter: ElementId) -> bool {
        let is_approved = |element| element == self.inner.element || element == voter;
        self.inner.voters().is_quorum_where(is_approved) && self.inner.leadership.votes_for_itself(term)
    }

    /// Sends the commit index to the follower on `instance` without delay, up to `index`, because a reader there is
    /// about to wait for it. Otherwise a follower that [may lag](StateMachine::may_lag) gets it with a later heartbeat
    /// or append.
    pub fn request_commit_update(&self, instance: InstanceId, index: u64) {
        self.inner.commit_requests.of(instance).raise(index);
    }

    /// Makes the next appends to the follower on `instance` carry the current commit index, because a reader there may
    /// soon use it.
    pub fn request_eager_commit_updates(&self, instance: InstanceId) {
        self.inner.commit_requests.of(instance).note_use();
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
    /// higher. The local log alone is not enough, because it may end long before the leader's begins. Later entries do
    /// not count, so that an element that keeps up becomes ready under load too.
    pub fn left_to_apply(&self) -> Option<u64> {
        let Some(FirstLeaderContact { committed, last_index: held }) = self.inner.first_leader_contact.get() else {
            return self.term().map(|_| 0);
        };
        // Uncommitted entries may have been truncated since the first contact.
        let wanted = (*committed).max(self.last_index().min(*held));
        Some(wanted.saturating_sub(*self.watch_applied().borrow()))
    }

    /// The voters and learners of the newest membership that this element knows.
    pub fn members(&self) -> BTreeMap<ElementId, Member> {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        metrics.membership_config.nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// The voters of the newest membership that this element knows.
    pub(crate) fn voters(&self) -> Arc<Voters> {
        self.inner.voters()
    }

    /// Transfers leadership to the voter `to`.
    ///
    /// Once the transfer begins, this element accepts no more proposals in this term, even if the target never takes
    /// over. So the transfer is refused unless this element leads and the target is responsive, ready and up to date.
    ///
    /// The error kind is [`ErrorKind::WouldBlock`] if an early retry may succeed, and [`ErrorKind::ResourceBusy`] if
    /// the target is draining or unhealthy.
    pub async fn transfer_leader(&self, to: ElementId) -> Result<(), std::io::Error> {
        self.transfer_leader_if(to, std::future::ready(true).boxed()).await
    }

    /// Like [`Group::transfer_leader`], but awaits `is_approved` after all other checks have passed. If that returns
    /// `false`, the error kind is [`ErrorKind::Interrupted`].
    pub async fn transfer_leader_if(
        &self,
        to: ElementId,
        is_approved: BoxFuture<'_, bool>,
    ) -> Result<(), std::io::Error> {
        self.transfer(to, Precheck::Needed, is_approved).await
    }

    pub(crate) async fn transfer(
        &self,
        to: ElementId,
        precheck: Precheck,
        is_approved: BoxFuture<'_, bool>,
    ) -> Result<(), std::io::Error> {
        if to == self.inner.element {
            return Ok(());
        }
        self.check_transfer_target(to, precheck).await?;
        if self.await_lease_expiry().await {
            self.check_transfer_target(to, precheck).await?;
        }
        if !is_approved.await {
            return Err(ErrorKind::Interrupted.into());
        }
        self.send_leader_state(to).await;
        self.inner.failover_tracker.record_trigger(Trigger::LeadershipTransfer);
        self.inner.quiescence.transferred_in.store(self.term().unwrap_or(0), std::sync::atomic::Ordering::Relaxed);
        self.inner.wake_members().await;
        self.inner.raft.trigger().transfer_leader(to).await.map_err(|e| std::io::Error::other(e.to_string()))
    }

    async fn check_transfer_target(&self, to: ElementId, precheck: Precheck) -> Result<(), std::io::Error> {
        self.inner.wake_members().await;
        let Inner { id, raft, .. } = &*self.inner;
        let refuse = |why: &str| Err(std::io::Error::other(format!("element {to} cannot take over {id}: {why}")));
        let metrics = raft.metrics().borrow_watched().clone();
        let (Some(replication), true) = (&metrics.replication, self.term().is_some()) else {
            return refuse("this element does not lead");
        };
        if !metrics.membership_config.voter_ids().any(|voter| voter == to) {
            return refuse("it is not a voter");
        }
        if self.is_known_witness(to) && !self.needs_witness_to_lead(&metrics) {
            return refuse("it is a witness");
        }
        let instance = self.inner.voters().instances.get(&to).copied();
        let unreachable = instance.is_none_or(|instance| self.inner.host.peers().unreachable(instance) == Some(true));
        if unreachable || !responded_recently(&metrics, to) {
            return refuse("it does not answer");
        }
        let refuse_as = |kind, why| refuse(why).map_err(|error| std::io::Error::new(kind, error));
        if let Some(instance) = instance.filter(|_| !self.is_witness() && precheck == Precheck::Needed) {
            match query_readiness(self.inner.host.peers(), instance).await {
                Some(Readiness::Draining) => return refuse_as(ErrorKind::ResourceBusy, "its instance is stopping"),
                Some(Readiness::Unhealthy) if self.inner.host.is_healthy() => {
                    return refuse_as(
                        ErrorKind::ResourceBusy,
                        "its disk is full, slow or not responding, or its network is impaired",
                    );
                }
                Some(Readiness::Slow)
                    if self.inner.host.is_healthy() && !self.inner.host.is_giving_up_leaderships() =>
                {
                    return refuse_as(
                        ErrorKind::ResourceBusy,
                        "its round trips take longer than the heartbeat interval",
                    );
                }
                Some(Readiness::Ready | Readiness::Unhealthy | Readiness::Slow) => {}
                None => return refuse_as(ErrorKind::WouldBlock, "it does not answer in time"),
            }
        }
        let has = replication.get(&to).and_then(|id| id.as_ref().map(|id| id.index + 1)).unwrap_or(0);
        // A witness cannot send a snapshot, so its target must have the whole log.
        let slack = if self.is_witness() { 0 } else { UP_TO_DATE_LAG_MAX };
        if has + slack < metrics.last_log_index.map_or(0, |index| index + 1) {
            return refuse_as(ErrorKind::WouldBlock, "it has not caught up with the leader");
        }
        Ok(())
    }

    /// Starts an election because the leader's instance is in `gone`. It acts like a leadership transfer to this
    /// element, so voters do not refuse on the grounds of recent contact with the leader.
    ///
    /// To avoid a split vote, the remaining voters take turns in an order that each computes for itself. The next voter
    /// tries if the previous one lost, for example because it lacked entries.
    pub(crate) async fn campaign_after_leader_exit(&self, gone: &BTreeSet<InstanceId>) {
        let Inner { id, element, raft, .. } = &*self.inner;
        let is_left = |voter: &ElementId| {
            let instance = self.inner.voters().instances.get(voter).copied();
            instance.is_some_and(|instance| !gone.contains(&instance))
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let mut left: Vec<ElementId> = metrics.membership_config.voter_ids().filter(is_left).collect();
        if left.is_empty() {
            return;
        }
        self.inner.failover_tracker.record_trigger(Trigger::ProcessEnded);
        if let Some((_, leader)) = self.leader_hint().filter(|(_, leader)| gone.contains(leader)) {
            crate::fast_failover::await_quorum_disconnected(self.inner.host.peers(), self, leader).await;
        }
        let first = id.set as usize % left.len();
        left.rotate_left(first);
        left.sort_by_key(|voter| self.is_known_witness(*voter));
        let Some(turn) = left.iter().position(|voter| voter == element) else { return };
        // A voter cannot campaign while it has promised its vote for a read lease, so the turns begin after that.
        let free =
            self.inner.log.vote_promised_until().map_or(Duration::ZERO, |until| until - tokio::time::Instant::now());
        tokio::time::sleep(free + FAILOVER_TURN * turn as u32).await;
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.current_leader.is_some_and(|leader| is_left(&leader)) {
            return;
        }
        tracing::debug!(group = %id, "the leader's process has ended");
        let request = TransferLeaderRequest::new(metrics.vote, *element, None);
        match raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(group = %id, %error, "cannot succeed the leader now"),
            Err(error) => tracing::warn!(group = %id, %error, "could not start an election after the leader stopped"),
        }
    }

    /// Replaces the member `remove` with the new element `add`, which first joins as a learner and catches up. There is
    /// no time limit. Call it on the leader. It may be cancelled and called again, also with a different new element.
    pub async fn replace_member(
        &self,
        remove: ElementId,
        add: ElementId,
        member: Member,
    ) -> Result<(), std::io::Error> {
        let fail =
            |e: &dyn std::fmt::Display| std::io::Error::other(format!("change members of {}: {e}", self.inner.id));
        let raft = &self.inner.raft;
        self.inner.wake_for_writes().await;
        let joined = raft.add_learner(add, member, false).await.map_err(|e| fail(&e))?.log_id.index;
        let caught_up = |metrics: &RaftMetrics<Types>| {
            let has =
                metrics.replication.as_ref().map(|all| all.get(&add).and_then(|id| id.as_ref()).map(|id| id.index));
            // Without replication metrics, this element no longer leads, and the change below is refused.
            has.is_none_or(|index| index >= Some(joined))
        };
        raft.wait(None).metrics(caught_up, "the new element has caught up").await.map_err(|e| fail(&e))?;
        let change = ChangeMembers::ReplaceAllVoters(
            raft.voter_ids().filter(|id| *id != remove).chain([add]).collect::<BTreeSet<_>>(),
        );
        let changed = raft.change_membership(change, false).await.map_err(|e| fail(&e))?;
        // Replacing the voters does not remove a learner, such as one whose own join was cancelled.
        if changed.membership.is_some_and(|members| members.get_node(&remove).is_some()) {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([remove]));
            raft.change_membership(change, false).await.map_err(|e| fail(&e))?;
        }
        Ok(())
    }

    /// Flushes the state machine and purges the log, except for the last `keep` flushed entries and those that the
    /// receiver of a snapshot will need. Returns once the purge has begun, and fails if that takes longer than
    /// [`QUORUM_WAIT`].
    pub async fn flush_and_purge(&self, keep: u64) -> Result<(), std::io::Error> {
        self.flush_and_purge_up_to(keep, None).await
    }

    /// Like [`Group::flush_and_purge`], but entries up to `purgeable` are purged even if they are among the last
    /// `keep`.
    pub async fn flush_and_purge_up_to(&self, keep: u64, purgeable: Option<u64>) -> Result<(), std::io::Error> {
        let Inner { id, raft, machine, log, outgoing_snapshots: outgoing, durable, purging, .. } = &*self.inner;
        let fail = |e: &dyn std::fmt::Display| std::io::Error::other(format!("flush {id}: {e}"));
        let _alone = purging.lock().await;
        let flushing = machine.clone();
        let token = self.inner.tasks.token();
        let state = quorate_platform::spawn_blocking(move || {
            let _token = token;
            machine::flush(flushing.as_ref())
        });
        // A store that cannot flush must not keep acknowledging writes.
        let state = match state.await? {
            Err(error) if !machine.is_abandoned() => crate::fatal(&format!("flush {id}: {error}")),
            state => state?,
        };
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
        let known = |m: &RaftMetrics<Types>| m.snapshot.as_ref().is_some_and(|id| id.index >= last);
        raft.wait(Some(QUORUM_WAIT)).metrics(known, "flushed state is known").await.map_err(|e| fail(&e))?;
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
    /// Records a leader's commit index for [`Group::left_to_apply`]. Only the first call has an effect.
    pub(crate) fn record_leader_commit(&self, committed: u64) {
        self.first_leader_contact
            .get_or_init(|| FirstLeaderContact { committed, last_index: self.log.last_index().unwrap_or(0) });
    }

    /// Whether this element follows `leader`, and has received a leader's commit index since it started.
    pub(crate) fn has_heard_from(&self, leader: ElementId) -> bool {
        self.first_leader_contact.get().is_some() && *self.leader.borrow() == Some(leader)
    }

    /// The newest membership in the log.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    /// The voters as openraft sees them now. A quorum check must not use an older membership.
    fn voters(&self) -> Arc<Voters> {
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
    let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(&member)?.as_ref());
    heard.is_some_and(|heard| heard.elapsed() <= RECENT_CONTACT)
}

/// Batches queued proposals into entries, and passes them to openraft.
async fn batch_proposals(inner: Arc<Inner>, mut queue: mpsc::UnboundedReceiver<Proposal>) {
    let Inner { raft, stop, .. } = &*inner;
    let mut in_flight = FuturesUnordered::new();
    let mut waiting: Vec<Proposal> = Vec::new();
    let mut window = ProposalWindow::default();
    // One timer serves many entries, because setting a timer costs a system call.
    let mut timer = std::pin::pin!(tick::aligned_tick(STUCK));
    loop {
        while waiting.len() < BATCH_COMMANDS
            && let Ok(proposal) = queue.try_recv()
        {
            waiting.push(proposal);
        }
        if in_flight.is_empty() && !waiting.is_empty() {
            inner.wake_for_writes().await;
        }
        while in_flight.len() < window.size() && !waiting.is_empty() {
            let term = waiting[0].term;
            let mut bytes = 0;
            let count = waiting
                .iter()
                .take(BATCH_COMMANDS)
                .take_while(|p| {
                    let fits = p.term == term && bytes < BATCH_BYTES;
                    bytes += p.command.len();
                    fits
                })
                .count();
            let (commands, replies): (Vec<_>, Vec<_>) = waiting.drain(..count).map(|p| (p.command, p.reply)).unzip();
            let (responder, completed) = ProgressResponder::complete_only();
            let leader = LeaderId::new_committed(term, 0);
            let began = Instant::now();
            window.begin(commands.iter().map(Bytes::len).sum(), began);
            match raft.write(Batch { commands }).with_leader(leader).responder(responder).await {
                Ok(()) => in_flight.push(async move {
                    deliver_replies(completed.await.ok(), term, replies);
                    began
                }),
                Err(error) => tracing::warn!(%error, "Raft is not accepting writes"),
            }
        }
        tokio::select! {
            // While the window is full, new proposals need not wake this thread.
            taken = queue.recv_many(&mut waiting, BATCH_COMMANDS), if in_flight.len() < window.size() => {
                if taken == 0 {
                    return;
                }
            }
            Some(began) = in_flight.next() => window.end(began, Instant::now()),
            () = &mut timer, if window.size() == 1 && !in_flight.is_empty() => {
                timer.set(tick::aligned_tick(STUCK));
                window.check_stuck(Instant::now());
            }
            () = stop.cancelled() => return,
        }
    }
}

/// Sends the replies to the proposers. Dropping a sender instead tells its proposer that the outcome is unknown.
fn deliver_replies(result: Option<ClientWriteResult<Types>>, term: u64, replies: Vec<oneshot::Sender<Bytes>>) {
    match result {
        Some(Ok(response)) => {
            let applied_in = response.log_id.committed_leader_id().term;
            assert_eq!(applied_in, term, "a command is applied only in the term in which it was validated");
            assert_eq!(response.data.0.len(), replies.len(), "one reply a command");
            for (reply, bytes) in replies.into_iter().zip(response.data.0) {
                debug_assert_ne!(bytes, NOT_PROPOSED, "machines reply with something");
                drop(reply.send(bytes));
            }
        }
        // openraft returns this error only before it appends: it does not lead, or its leader lease has expired. An
        // entry that was appended and then truncated gets `LogEntryDiscarded` instead, and may still be committed.
        Some(Err(ClientWriteError::ForwardToLeader(_))) => {
            replies.into_iter().for_each(|reply| drop(reply.send(NOT_PROPOSED)));
        }
        Some(Err(_)) | None => {}
    }
}

/// Follows openraft's state changes, and updates the cached leader, the leadership, quiescence and the failover
/// tracker.
async fn watch_raft_metrics(inner: Arc<Inner>) {
    let (mut metrics, mut applied) = (inner.raft.server_metrics(), inner.leadership.watch_applied());
    let own = (inner.id, inner.host.peers().identity().instance);
    loop {
        {
            let (leads, term) = {
                let now = metrics.borrow_watched();
                (now.current_leader, now.vote.leader_id.term)
            };
            inner.leader.send_if_modified(|leader| {
                let changed = *leader != leads;
                *leader = leads;
                changed
            });
            inner.leadership.refresh(inner.machine.as_ref());
            inner.quiescence.wake_leader(tokio::time::Instant::now());
            inner.wake_follower();
            let leader = leads.and_then(|leader| Some((*inner.voters().instances.get(&leader)?, term)));
            inner
                .failover_tracker
                .observe_leader(own, leader, inner.leadership.term())
                .into_iter()
                .for_each(|seen| inner.host.report_failover(seen));
        }
        tokio::select! {
            Ok(()) = applied.changed(), if inner.failover_tracker.is_taking_over() => {}
            changed = metrics.changed() => if changed.is_err() {
                if !inner.stop.is_cancelled() && !inner.machine.is_abandoned() {
                    crate::fatal(&format!("the Raft task of {} stopped unexpectedly", inner.id));
                }
                return;
            },
            () = inner.stop.cancelled() => return,
        }
    }
}

/// How long to wait for an operation that needs a quorum, before the caller checks the situation again.
pub const QUORUM_WAIT: Duration = Duration::from_secs(5);
