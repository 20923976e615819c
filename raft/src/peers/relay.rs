//! Relays calls through a third instance when two instances cannot reach each other, but both reach the rest.
//!
//! Such a partial partition comes from a missing route, a firewall rule or a one-way link. It would block every
//! transaction that needs both instances, and their locks would block others. The general remedy is an overlay network
//! over the connected instances. See Alfatafta et al., "Toward a Generic Fault Tolerance Technique for Partial Network
//! Partitioning", OSDI 2020.
//!
//! The relay calls the target directly, never through another relay, so there are no loops. The caller tries another
//! relay only if the previous one certainly did not send the request. So a relayed request arrives at most once, like a
//! direct one.

use std::future::ready;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::{CallError, Class, Peers, ServiceId, mtu_probe};
use crate::types::InstanceId;

/// The service number of the relay. The service is built in, and is not registered.
pub(super) const SERVICE: ServiceId = 15;

/// The number of relays to try for one call.
const RELAYS_MAX: usize = 4;

/// A message longer than this is sent only after the relay has confirmed that it reaches the target. During a search
/// for a leader, relayed calls are made many times a second, and most of them fail.
const UNCHECKED_BYTES_MAX: usize = 16 << 10;

/// After a peer has responded through a relay, how long to wait before concluding that the direct connection is at
/// fault. The peer may only have been paused. It then responds on all connections at about the same time, in any order.
const DIRECT_RESPONSE_LAG: Duration = Duration::from_millis(200);

/// The size of the target and the service number that precede a relayed message.
const HEADER_BYTES: usize = 5;

/// The query that asks whether the relay has an inbound connection from the target, instead of an outbound one to it.
const INCOMING: &[u8] = b"<";

/// The first byte of a relay's refusal, which encodes how the relay's call to the target failed.
const NOT_SENT: u8 = b'n';
const LOST: u8 = b'l';
const REFUSED: u8 = b'r';

/// Calls `to` through a relay. Returns `direct_error`, the error of the direct call, if no relay reaches `to`.
///
/// Both hops use only established connections, because waiting for a new one would take longer than finding another
/// leader.
pub(super) async fn call(
    peers: &Peers,
    to: InstanceId,
    service: ServiceId,
    message: &Bytes,
    direct_error: CallError,
) -> Result<Bytes, CallError> {
    let own = peers.identity().instance;
    let known: Vec<InstanceId> = peers.shared.addresses.read().keys().copied().collect();
    let mut others: Vec<InstanceId> =
        known.into_iter().filter(|other| *other != to && *other != own && peers.is_connected(*other)).collect();
    if others.is_empty() {
        return Err(direct_error);
    }
    // Different pairs start with different relays, so that no instance carries all relayed traffic.
    others.sort_unstable_by_key(|other| other.wrapping_sub(own.max(to)));
    let request = envelope(to, service, message);
    for other in others.into_iter().take(RELAYS_MAX) {
        if message.len() > UNCHECKED_BYTES_MAX && reaches(peers, (other, Class::Bulk), to).await != Some(true) {
            continue;
        }
        match peers.call(other, Class::Bulk, SERVICE, request.clone()).await {
            Ok(response) => return Ok(response),
            Err(CallError::NotSent { .. }) => {}
            Err(CallError::Lost { reason, .. }) => return Err(CallError::Lost { to, reason }),
            Err(CallError::Refused { message, .. }) => match message.as_bytes().first() {
                Some(&REFUSED) => return Err(CallError::Refused { to, message: message[1..].to_owned() }),
                Some(&LOST) => return Err(CallError::Lost { to, reason: message[1..].to_owned() }),
                _ => {}
            },
        }
    }
    Err(direct_error)
}

/// Whether a peer responds through a relay. If it does and the direct connection is still stalled, that connection is
/// at fault, and its calls need not wait for [`SILENCE_MAX`](super::SILENCE_MAX).
pub(super) async fn responds_via_relay(peers: Peers, to: InstanceId) -> bool {
    let direct_error = CallError::NotSent { to, reason: "the connection has stalled".into() };
    // A refusal also counts as a response, because a peer that runs an older binary refuses the probe.
    let response = call(&peers, to, mtu_probe::SERVICE, &Bytes::new(), direct_error.clone()).await;
    let responds = matches!(response, Ok(_) | Err(CallError::Refused { .. }));
    if responds {
        tokio::time::sleep(DIRECT_RESPONSE_LAG).await;
        // Notify the peer. The fault may be on its side, and its own connections may not have stalled.
        let (sender, message) = (peers.clone(), mtu_probe::relay_fallback_message(peers.identity().instance));
        peers.spawn_until_shutdown(
            async move { drop(call(&sender, to, mtu_probe::SERVICE, &message, direct_error).await) },
        );
    }
    responds
}

/// Asks the instance `other` whether it has a connection to `to`. `None` if `other` is unreachable. The query also
/// makes `other` connect, if it has never tried.
pub(super) async fn reaches(peers: &Peers, other: (InstanceId, Class), to: InstanceId) -> Option<bool> {
    query_connection(peers, other, to, &[]).await
}

/// Asks the instance `other` whether it has an inbound connection from `from`. An older binary treats this as
/// [`reaches`].
pub(super) async fn has_connection_from(peers: &Peers, other: InstanceId, from: InstanceId) -> Option<bool> {
    // Failovers wait for the answer, so it must not queue behind SQL requests.
    query_connection(peers, (other, Class::Consensus), from, INCOMING).await
}

async fn query_connection(
    peers: &Peers,
    (other, class): (InstanceId, Class),
    about: InstanceId,
    query: &[u8],
) -> Option<bool> {
    match peers.call(other, class, SERVICE, envelope(about, SERVICE, query)).await {
        Ok(_) => Some(true),
        Err(CallError::Refused { .. }) => Some(false),
        Err(_) => None,
    }
}

/// Forwards a request to its target. A request for the relay service itself is not forwarded: it only asks whether
/// there is a connection.
pub(super) fn forward(peers: Peers, mut message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
    if message.len() < HEADER_BYTES {
        return ready(Err(refusal(NOT_SENT, "the message is cut short"))).boxed();
    }
    let (to, service) = (message.get_u32(), message.get_u8());
    let asks_incoming = service == SERVICE && message == INCOMING;
    let is_connected = if asks_incoming { peers.incoming().borrow().contains_key(&to) } else { peers.is_connected(to) };
    if !is_connected {
        return ready(Err(refusal(NOT_SENT, "no connection from here either"))).boxed();
    }
    if service == SERVICE {
        return ready(Ok(Bytes::new())).boxed();
    }
    async move {
        peers.call(to, Class::Bulk, service, message).await.map_err(|error| match error {
            CallError::NotSent { reason, .. } => refusal(NOT_SENT, &reason),
            CallError::Lost { reason, .. } => refusal(LOST, &reason),
            CallError::Refused { message, .. } => refusal(REFUSED, &message),
        })
    }
    .boxed()
}

fn envelope(to: InstanceId, service: ServiceId, message: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_BYTES + message.len());
    out.put_u32(to);
    out.put_u8(service);
    out.put_slice(message);
    out.freeze()
}

fn refusal(outcome: u8, text: &str) -> String {
    format!("{}{text}", char::from(outcome))
}
