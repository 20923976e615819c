//! Sends idempotent requests to many replica sets at once, with one message per instance.
//!
//! A batch is only a cheaper way to send its requests. Each request has its own response. Each also carries the Raft
//! vote of this instance's element of the set, which the leader counts towards its quorum check. A request that the
//! batch leaves unanswered is sent again on its own. Batches must therefore not contain commits or lock requests.

use std::sync::atomic::Ordering;

use futures::future::try_join_all;

use super::error::TxnError;
use super::link::SetLink;
use super::shared::CoordinatorState;
use crate::protocol::{Failure, Operation, Reply, TxnId};

pub(crate) type Call<'a> = (&'a SetLink, Operation);

impl CoordinatorState {
    /// [`CoordinatorState::request_with_retry`] for all calls in parallel. The replies have the order of the calls.
    /// `batches` must be false below feature level 3.
    pub(crate) async fn request_all(
        &self,
        txn: Option<TxnId>,
        calls: &[Call<'_>],
        batches: bool,
    ) -> Result<Vec<Reply>, TxnError> {
        if !batches || calls.len() < self.config.batch_sets_min {
            return try_join_all(
                calls.iter().map(|(link, operation)| self.request_with_retry(link, txn, operation.clone())),
            )
            .await;
        }
        let mut routes: Vec<(Option<u32>, usize)> =
            calls.iter().map(|(link, _)| self.router.leader_instance(link.set)).zip(0..).collect();
        routes.sort_unstable();
        let groups = routes.chunk_by(|a, b| a.0.is_some() && a.0 == b.0).map(|group| {
            self.request_at_instance(txn, group[0].0, group.iter().map(|(_, position)| &calls[*position]).collect())
        });
        let replies = try_join_all(groups).await?.into_iter().flatten();
        let mut replies: Vec<(usize, Reply)> = routes.iter().map(|(_, position)| *position).zip(replies).collect();
        replies.sort_unstable_by_key(|(position, _)| *position);
        Ok(replies.into_iter().map(|(_, reply)| reply).collect())
    }

    async fn request_at_instance(
        &self,
        txn: Option<TxnId>,
        instance: Option<u32>,
        calls: Vec<&Call<'_>>,
    ) -> Result<Vec<Reply>, TxnError> {
        let mut replies: Vec<Option<Reply>> = vec![None; calls.len()];
        if let Some(instance) = instance.filter(|_| calls.len() > 1) {
            let (sender, clock) = (self.sender(), self.clock.now());
            let requests = calls
                .iter()
                .map(|(link, operation)| (link.set, self.build_request(link, sender, clock, operation.clone())))
                .collect();
            let responses = tokio::time::timeout(self.config.batch_timeout, self.router.call_batch(instance, requests));
            for (((link, _), reply), response) in
                calls.iter().zip(&mut replies).zip(responses.await.unwrap_or_default())
            {
                let Some(response) = response else { continue };
                link.down.store(false, Ordering::Relaxed);
                self.record_response(link, &response);
                match response.result {
                    Ok(received) => *reply = Some(received),
                    Err(Failure::Refused(refusal)) => return Err(TxnError::refused(refusal, txn)),
                    Err(Failure::NotLeader { .. } | Failure::Unknown | Failure::Blocked { .. }) => {}
                }
            }
        }
        let unanswered = calls.iter().zip(&mut replies).filter(|(_, reply)| reply.is_none());
        let resent = unanswered.map(|((link, operation), reply)| async move {
            *reply = Some(self.request_with_retry(link, txn, operation.clone()).await?);
            Ok::<(), TxnError>(())
        });
        try_join_all(resent.collect::<Vec<_>>()).await?;
        Ok(replies.into_iter().flatten().collect())
    }
}
