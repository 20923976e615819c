//! Handles the Raft requests that other instances send to the elements on this one.
//!
//! A request names both a group and an element. The request is refused if this instance now hosts a different element
//! of that group.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest};
use tokio::time::Instant;

use crate::codec::{self, WireAppendResponse, WireTransferRequest, WireVoteRequest, WireVoteResponse};
use crate::failover::Trigger;
use crate::group::Group;
use crate::group::host::Groups;
use crate::liveness::slow_disk;
use crate::machine;
use crate::messages::service;
use crate::peers::{Identity, Service};
use crate::read_index::VoteQuery;
use crate::types::{GroupId, InstanceId, Types};

/// Routes one kind of Raft message from peers to the element that it addresses.
pub(crate) struct RaftService {
    pub(crate) kind: u8,
    pub(crate) groups: Arc<Groups>,
}

impl Service for RaftService {
    fn call(&self, from: Identity, mut message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if message.remaining() < 16 {
            return refuse("message is cut short".into());
        }
        let number = message.get_u64();
        let id = GroupId { database: (number >> 32) as u32, set: number as u32 };
        let element = message.get_u64();
        let Some(group) = self.groups.read().get(&id).cloned() else {
            return refuse(format!("{id} does not run here"));
        };
        if group.element() != element {
            return refuse(format!("{id} has element {} here, not {element}", group.element()));
        }
        match self.kind {
            service::APPEND => Box::pin(append(group, from.instance, message)),
            service::VOTE => Box::pin(vote(group, message, false)),
            service::PRE_VOTE => Box::pin(vote(group, message, true)),
            service::TRANSFER => Box::pin(transfer(group, message)),
            service::DURABLE_INDEX => Box::pin(std::future::ready(Ok(codec::to_bytes(&group.durable_index())))),
            service::LEASE => Box::pin(std::future::ready(group.handle_lease_request(&message))),
            service::SHORT_LEASE => Box::pin(std::future::ready(group.handle_short_lease_request(&message))),
            service::REPAIR => Box::pin(group.handle_repair_request(from.instance, message)),
            service::LEADER_STATE => {
                group.inner.machine.import_leader_state(&message);
                Box::pin(std::future::ready(Ok(Bytes::new())))
            }
            _ => Box::pin(install(group, message)),
        }
    }
}

fn refuse(text: String) -> BoxFuture<'static, Result<Bytes, String>> {
    Box::pin(futures::future::ready(Err(text)))
}

async fn append(group: Group, from: InstanceId, message: Bytes) -> Result<Bytes, String> {
    let (request, mark) = codec::decode_append(message).map_err(|e| e.to_string())?;
    let marks = group.inner.host.peers().log_marks();
    marks.note(from, mark);
    if let Some(committed) = own_term_commit(&request) {
        group.inner.record_leader_commit(committed);
    }
    let arrived = Instant::now();
    let (ack, term) = (slow_disk::acknowledged_position(&request), request.vote.leader_id.term);
    let last = request.last_log_id();
    let write_duration = || group.inner.host.log().current_write_duration();
    // A timer costs a system call. Set it only for an empty append that arrives during a log write. Only such an append
    // can be answered without waiting for the disk, by repeating an earlier acknowledgement (see `slow_disk`).
    let may_wait = request.entries.is_empty() && write_duration().is_some();
    let can_repeat_ack = async {
        tokio::time::sleep(slow_disk::APPEND_WAIT).await;
        ack.is_some_and(|ack| group.inner.acknowledged.covers(ack, group.vote(), write_duration()))
    };
    let response = tokio::select! {
        biased;
        response = group.inner.raft.append_entries(request) => response.map_err(|e| e.to_string())?,
        true = can_repeat_ack, if may_wait => Ok(last),
    };
    if let Some(ack) = ack.filter(|_| response == Ok(last)) {
        group.inner.acknowledged.note(ack);
    }
    if !matches!(response, Err(AppendError::HigherVote(_))) {
        group.inner.failover_tracker.record_contact(term, arrived);
        group.inner.wake_follower();
    }
    Ok(codec::encode_with_log_mark(marks.own(), &WireAppendResponse::new(response, last)))
}

/// The leader's commit index, if it covers everything that was committed before the leader's election. That holds once
/// the leader has committed an entry of its own term. Until then the leader sends the commit index that it knew as a
/// follower, or none.
fn own_term_commit(request: &AppendEntriesRequest<Types>) -> Option<u64> {
    let last = request.leader_commit.as_ref()?;
    (last.committed_leader_id().term == request.vote.leader_id.term).then_some(last.index)
}

async fn vote(group: Group, message: Bytes, is_pre_vote: bool) -> Result<Bytes, String> {
    let request = WireVoteRequest::decode(&message, group.inner.log.issued_vote()).map_err(|e| e.to_string())?;
    let response = match is_pre_vote {
        true if group.inner.refuses_pre_vote() => return Err("the group has a leader".to_owned()),
        true => group.inner.raft.pre_vote(request).await,
        false => group.inner.raft.vote(request).await,
    };
    Ok(codec::encode_with_log_mark(
        group.inner.host.peers().log_marks().own(),
        &WireVoteResponse::from(&response.map_err(|e| e.to_string())?),
    ))
}

async fn transfer(group: Group, message: Bytes) -> Result<Bytes, String> {
    let wire_request: WireTransferRequest =
        codec::from_bytes(&message, "transfer request").map_err(|e| e.to_string())?;
    let request =
        TransferLeaderRequest::new(wire_request.from.into(), wire_request.to, wire_request.last.map(Into::into));
    group.inner.failover_tracker.record_trigger(Trigger::LeadershipTransfer);
    let response = group.inner.raft.handle_transfer_leader(request).await.map_err(|e| e.to_string())?;
    Ok(codec::to_bytes(&response.is_ok()))
}

async fn install(group: Group, message: Bytes) -> Result<Bytes, String> {
    let inner = group.inner.clone();
    inner
        .incoming_snapshots
        .handle(message, group.is_witness(), async |vote, directory, state| {
            tracing::info!(group = %group.id(), element = group.element(), "installing a copy");
            let snapshot = machine::received_snapshot(&vote, directory, state).map_err(|e| e.to_string())?;
            let response = group.inner.raft.install_full_snapshot(vote.into(), snapshot).await;
            Ok((&response.map_err(|e| e.to_string())?.vote).into())
        })
        .await
}

/// Answers the vote queries of other instances' quorum checks.
pub(crate) struct VoteQueryService {
    pub(crate) groups: Arc<Groups>,
}

impl VoteQueryService {
    fn holds_vote(&self, query: &VoteQuery) -> bool {
        let groups = self.groups.read();
        let group = groups.get(&query.group);
        group.is_some_and(|g| g.element() == query.voter && g.inner.leadership.votes_for(query.leader, query.term))
    }
}

impl Service for VoteQueryService {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let response = codec::from_bytes::<Vec<VoteQuery>>(&message, "probe")
            .map(|queries| codec::to_bytes(&queries.iter().map(|q| self.holds_vote(q)).collect::<Vec<bool>>()))
            .map_err(|e| e.to_string());
        Box::pin(futures::future::ready(response))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::RaftVote;

    #[test]
    fn a_leaders_commit_index_counts_once_it_has_committed_in_its_own_term() {
        let committed = |leader_commit| {
            let vote = RaftVote::new_committed(7, 3);
            own_term_commit(&AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit })
        };
        assert_eq!(committed(None), None, "the leader was just elected");
        assert_eq!(committed(Some(codec::log_id(5, 90))), None, "the commit index is from an earlier term");
        assert_eq!(committed(Some(codec::log_id(7, 120))), Some(120));
    }
}
