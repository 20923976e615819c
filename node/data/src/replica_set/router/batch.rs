//! Carries requests to several replica sets that one instance leads, in one message (feature level 3).
//!
//! The requests are repeatable and independent. A set that is not loaded or not led there is left to the sender, which
//! then searches for its leader with an ordinary call.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use futures::future::{BoxFuture, join_all};
use quorate_raft::{InstanceId, abort_on_panic};
use quorate_txn::protocol::{Operation, Request, Response, SenderVote, SetId};

use super::{DecodeError, Receiver, Router, SERVE_PANICKED, SERVICE, decode_response, serve};
use crate::store::element::Element;

/// Takes the place of the set in a message's header. No set has this id.
pub(super) const BATCH: SetId = 0;

/// The maximum size of a batch that is decoded on the thread that received it, in bytes.
const INLINE_BATCH_BYTES_MAX: usize = 4096;

/// One request on the wire. A request's own encoding leaves out the sender's vote.
type Item = (SetId, Request, Option<SenderVote>);

impl Router {
    /// See [`quorate_txn::traits::SetRouter::call_batch`].
    pub(super) async fn send_batch(&self, to: InstanceId, requests: Vec<(SetId, Request)>) -> Vec<Option<Response>> {
        if to == self.own {
            // Concurrently, so that their leadership checks share one round of messages.
            let serve = |(set, request)| async move { Some(self.element(set)?.serve(request).await) };
            return abort_on_panic(SERVE_PANICKED, join_all(requests.into_iter().map(serve))).await;
        }
        let Ok(bytes) = self.peers.call_with_relay(to, SERVICE, encode(self.database, &requests)).await else {
            return Vec::new();
        };
        decode_responses(&bytes).unwrap_or_else(|error| {
            tracing::error!(instance = to, %error, "unexpected response from an instance");
            Vec::new()
        })
    }
}

impl Receiver {
    /// Serves a batch. Validations may read ranges from the store, so they stay off the Raft threads.
    pub(super) fn serve_batch(&self, database: u32, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (elements, runs_inline) = (self.elements.clone(), message.len() <= INLINE_BATCH_BYTES_MAX);
        let route = move || {
            let elements = elements.upgrade().ok_or("the instance is stopping")?;
            let requests = decode(&message).map_err(|error| format!("decode a batch: {error}"))?;
            Ok::<_, String>(Vec::from_iter(requests.map(|(set, request)| (elements.serving(database, set), request))))
        };
        let task = match runs_inline.then(&route) {
            Some(Ok(routed)) if routed.iter().all(|(_, it)| matches!(it.operation, Operation::Snapshot { .. })) => {
                return Box::pin(serve_all(routed));
            }
            Some(routed) => self.runtime.spawn(async move { serve_all(routed?).await }),
            None => self.runtime.spawn(async move { serve_all(route()?).await }),
        };
        Box::pin(async move { task.await.unwrap_or_else(|error| Err(format!("the batch failed: {error}"))) })
    }
}

async fn serve_all(requests: Vec<(Option<Arc<Element>>, Request)>) -> Result<Bytes, String> {
    let mut responses = Vec::with_capacity(requests.len());
    for (element, request) in requests {
        // A validation may scan a whole table, so each gets its own task.
        let runs_inline = matches!(request.operation, Operation::Snapshot { .. });
        let response = async move { serve(element?, request).await.ok() };
        responses.push(async move { if runs_inline { response.await } else { tokio::spawn(response).await.ok()? } });
    }
    postcard::to_vec(&join_all(responses).await).map(Bytes::from).map_err(|error| error.to_string())
}

fn encode(database: u32, requests: &[(SetId, Request)]) -> Bytes {
    let mut head = Vec::with_capacity(8 + 128 * requests.len());
    head.put_u32(database);
    head.put_u32(BATCH);
    let items: Vec<_> = requests.iter().map(|(set, request)| (set, request, request.sender_vote)).collect();
    postcard::serialize_with_flavor(&items, head).expect("a request has no unserialisable parts").into()
}

fn decode(message: &[u8]) -> Result<impl Iterator<Item = (SetId, Request)> + use<>, DecodeError> {
    let items: Vec<Item> = postcard::from_bytes(message)?;
    Ok(items.into_iter().map(|(set, request, sender_vote)| (set, Request { sender_vote, ..request })))
}

fn decode_responses(bytes: &[u8]) -> Result<Vec<Option<Response>>, DecodeError> {
    let responses: Vec<Option<&[u8]>> = postcard::from_bytes(bytes)?;
    responses.into_iter().map(|response| response.map(decode_response).transpose()).collect()
}

#[cfg(test)]
mod tests {
    use quorate_txn::clock::Timestamp;
    use quorate_txn::protocol::{Reply, Sender};

    use super::super::encode_response;
    use super::*;

    #[test]
    fn each_request_keeps_its_set_and_its_own_sender_vote() {
        let plain = Request::new(
            Sender::Set(2),
            Timestamp::ZERO,
            Operation::Snapshot { at: None, leader_check: quorate_txn::protocol::LeaderCheck::Quorum },
        );
        let with_vote = |term| Request { sender_vote: Some(SenderVote { voter: 9, leader: 4, term }), ..plain.clone() };
        let requests = [(7, with_vote(1)), (3, plain.clone()), (300, with_vote(2))];
        let message = encode(1, &requests);
        assert_eq!(Vec::from_iter(decode(&message[8..]).unwrap()), requests);
        assert!((8..message.len()).all(|end| decode(&message[8..end]).is_err()), "a truncated batch is refused");
    }

    #[test]
    fn a_missing_response_does_not_shift_the_others() {
        let response = |index| Response { clock: Timestamp::ZERO, term: Some(1), result: Ok(Reply::Valid { index }) };
        let responses = [Some(response(1)), None, Some(response(3))];
        let encoded = responses.clone().map(|response| response.map(|it| encode_response(it).unwrap()));
        assert_eq!(decode_responses(&postcard::to_vec(&encoded[..]).unwrap()).unwrap(), responses);
    }
}
