//! The task that batches a group's queued proposals into entries, and delivers the replies.
//!
//! Commands keep their order, and an entry contains only commands that were validated in the same term.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::vote::RaftLeaderIdExt;
use tokio::sync::{mpsc, oneshot};

use crate::group::{BATCH_BYTES, Inner, NOT_PROPOSED, Proposal};
use crate::proposal_window::{ProposalWindow, STUCK_AFTER};
use crate::tick::aligned_tick;
use crate::types::{Batch, LeaderId, Types};

/// The limit on the commands in one entry.
const BATCH_COMMANDS: usize = 512;

pub(crate) async fn batch_proposals(inner: Arc<Inner>, mut queue: mpsc::UnboundedReceiver<Proposal>) {
    let Inner { raft, stop, .. } = &*inner;
    let mut in_flight = FuturesUnordered::new();
    let mut waiting: Vec<Proposal> = Vec::new();
    let mut window = ProposalWindow::default();
    // One timer serves many entries, because setting a timer costs a system call.
    let mut timer = std::pin::pin!(aligned_tick(STUCK_AFTER));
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
            // While `window` allows no further entry in flight, new proposals need not wake this thread.
            taken = queue.recv_many(&mut waiting, BATCH_COMMANDS), if in_flight.len() < window.size() => {
                if taken == 0 {
                    return;
                }
            }
            Some(began) = in_flight.next() => window.end(began, Instant::now()),
            () = &mut timer, if window.size() == 1 && !in_flight.is_empty() => {
                timer.set(aligned_tick(STUCK_AFTER));
                window.check_stuck(Instant::now());
            }
            () = stop.cancelled() => return,
        }
    }
}

/// Sends the replies to the proposers. Dropping a sender instead tells its proposer that the outcome is unknown.
fn deliver_replies(result: Option<ClientWriteResult<Types>>, term: u64, replies: Vec<oneshot::Sender<Bytes>>) {
    match result {
        // The state machine has become a witness since the proposal, so only other members know the results.
        Some(Ok(response)) if response.data.0.is_empty() => {}
        Some(Ok(response)) => {
            let applied_in = response.log_id.committed_leader_id().term;
            assert_eq!(applied_in, term, "a command is applied only in the term in which it was validated");
            assert_eq!(response.data.0.len(), replies.len(), "each command has one reply");
            for (reply, bytes) in replies.into_iter().zip(response.data.0) {
                debug_assert_ne!(bytes, NOT_PROPOSED, "a state machine's reply is never empty");
                drop(reply.send(bytes));
            }
        }
        // openraft returns this error only before it appends the entry, when this element does not lead or its leader
        // lease has expired. An entry that was appended and then truncated gets `LogEntryDiscarded` instead, and may
        // still be committed.
        Some(Err(ClientWriteError::ForwardToLeader(_))) => {
            replies.into_iter().for_each(|reply| drop(reply.send(NOT_PROPOSED)));
        }
        Some(Err(_)) | None => {}
    }
}
