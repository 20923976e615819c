//! Calls by way of a third instance, for two that cannot speak to each other although both speak to the rest.
//!
//! Such partial partitions (a route that is missing, a firewall rule, a link that carries one direction only) would otherwise stop every
//! transaction that needs the pair, and with the locks that it keeps the work of the others. An overlay over the instances that are still
//! connected is the general remedy: Alfatafta et al., "Toward a Generic Fault Tolerance Technique for Partial Network Partitioning", OSDI 2020.
//!
//! The third instance calls the target directly and never passes on to a fourth, so nothing goes round in circles. A call is made through
//! another third instance only if the one before it certainly did not send it: it reaches the target at most once, as a direct one does.

use std::future::ready;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::{CallError, Class, Peers, ServiceId, mtu_probe};
use crate::types::InstanceId;

/// The number of this service; members of a grid have it without registering it.
pub(super) const SERVICE: ServiceId = 15;

/// Third instances that are tried for one call.
const RELAYS_MAX: usize = 4;

/// Before a longer message is sent to a third instance, that one is asked whether it reaches the target: while a leader is looked for, this
/// happens many times a second, and mostly in vain.
const UNCHECKED_BYTES_MAX: usize = 16 << 10;

/// A peer that resumes after a pause answers on all connections at about the same time, in any order.
const DIRECT_RESPONSE_LAG: Duration = Duration::from_millis(200);

/// Target and service in front of a message.
const HEADER_BYTES: usize = 5;

/// The message that asks about connections from the target instead of to it.
const INCOMING: &[u8] = b"<";

/// First byte of a refusal: what became of the call between the third instance and the target.
const NOT_SENT: u8 = b'n';
const LOST: u8 = b'l';
const REFUSED: u8 = b'r';

/// Calls `to` through others. `direct` is why it could not be called directly, and what is returned if nobody else can reach it.
///
/// Only connections that stand are used, at both ends: to wait until one is made would take longer than to find another leader.
pub(super) async fn call(
    peers: &Peers,
    to: InstanceId,
    service: ServiceId,
    message: &Bytes,
    direct: CallError,
) -> Result<Bytes, CallError> {
    let own = peers.identity().instance;
    let known: Vec<InstanceId> = peers.shared.addresses.read().keys().copied().collect();
    let mut others: Vec<InstanceId> =
        known.into_iter().filter(|other| *other != to && *other != own && peers.is_connected(*other)).collect();
    if others.is_empty() {
        return Err(direct);
    }
    // Each pair begins with another one, so that no instance carries what all others lack.
    others.sort_unstable_by_key(|other| other.wrapping_sub(own.max(to)));
    let passed = envelope(to, service, message);
    for other in others.into_iter().take(RELAYS_MAX) {
        if message.len() > UNCHECKED_BYTES_MAX && reaches(peers, (other, Class::Bulk), to).await != Some(true) {
            continue;
        }
        match peers.call(other, Class::Bulk, SERVICE, passed.clone()).await {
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
    Err(direct)
}

/// Whether a peer answers by way of a third instance. A direct connection that is still stalled when this returns
/// `true` is at fault itself, and its calls need not wait for [`REPORT_TIMEOUT`](super::SILENCE_MAX).
pub(super) async fn responds_via_relay(peers: Peers, to: InstanceId) -> bool {
    let direct = CallError::NotSent { to, reason: "the connection has stalled".into() };
    // An older binary refuses the probe.
    let response = call(&peers, to, mtu_probe::SERVICE, &Bytes::new(), direct.clone()).await;
    let responds = matches!(response, Ok(_) | Err(CallError::Refused { .. }));
    if responds {
        tokio::time::sleep(DIRECT_RESPONSE_LAG).await;
        // The fault may be the peer's, and its own connections need not have stalled at the same time.
        let (sender, notice) = (peers.clone(), mtu_probe::detour_message(peers.identity().instance));
        peers.run(async move { drop(call(&sender, to, mtu_probe::SERVICE, &notice, direct).await) });
    }
    responds
}

/// Whether another instance has a connection to `to`; `None` if it does not say. One that was not wanted there so far is begun.
pub(super) async fn reaches(peers: &Peers, other: (InstanceId, Class), to: InstanceId) -> Option<bool> {
    query_connection(peers, other, to, &[]).await
}

/// Whether `from` has a connection to another instance, as that instance sees it. An older binary answers as to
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

/// What the third instance does. A message for this service itself asks whether it reaches the target.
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
