//! Detects network paths to peers that carry small packets but lose large ones, as happens with a wrong MTU.
//!
//! TCP hides such a fault: a connection stalls at its first large message, and a new connection works until it carries
//! one too. No probes are sent while all connections make progress. After a stall, this instance probes that peer and a
//! few others, and asks that peer to probe its own peers.
//!
//! - A peer is *lossy* if it keeps answering small probes while a large probe stays unanswered. Calls to it go through
//!   a *relay*, a third instance, if possible. A peer that answers nothing is not lossy, because elections and relays
//!   already handle that case.
//! - An instance is *impaired* if most of its responding peers are lossy.
//! - An instance is *flapping* if its connections to several peers have recently stalled, although a relay reached
//!   those peers. Dropping such a connection in favor of a relay is a *relay fallback*.
//!
//! An impaired or flapping instance gives up its leaderships. A false alarm costs only speed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{join_all, select_ok};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::link::Link;
use super::{Call, CallError, Class, Peers, ServiceId};
use crate::types::InstanceId;

/// The service that echoes a probe. It is built in, and is not registered.
pub(super) const SERVICE: ServiceId = 13;

/// The message that asks its receiver to probe its own peers.
const PROBE_YOUR_PEERS: &[u8] = b"?";

/// The prefix of a message that reports a relay fallback. The sender's instance number follows.
const RELAY_FALLBACK: &[u8] = b"!";

/// Larger than a jumbo frame.
static LARGE_PROBE: [u8; 12 << 10] = [0; 12 << 10];

/// A peer is lossy if it answers this many small probes in a row, `PROBE_PAUSE` apart, before it answers the large one.
const SMALL_PROBES: usize = 4;
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// A peer that takes longer for a small probe is slow or silent, and not lossy.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before resending a probe whose connection broke.
const RESEND_PAUSE: Duration = Duration::from_millis(30);
/// The number of unsuspected peers that each round also probes. Their results show whether the fault is at this
/// instance or at the suspected peer.
const CONTROL_PEERS: usize = 3;
/// The pause between two rounds of probes while any peer is lossy.
const REPROBE_INTERVAL: Duration = Duration::from_secs(2);

/// How long a relay fallback counts as a sign of flapping.
const FLAPPING_WINDOW: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct MtuProbeResults {
    state: Mutex<State>,
    round_requested: Notify,
}

#[derive(Default)]
struct State {
    /// The peers whose connections have stalled since the last round of probes began.
    suspects: BTreeSet<InstanceId>,
    lossy: BTreeSet<InstanceId>,
    is_impaired: bool,
    /// The time of the last relay fallback with each peer, in either direction.
    relay_fallbacks: BTreeMap<InstanceId, Instant>,
}

impl MtuProbeResults {
    /// Records that a connection to `peer` has stalled, and triggers a round of probes.
    pub(super) fn suspect(&self, peer: InstanceId) {
        self.state.lock().suspects.insert(peer);
        self.round_requested.notify_one();
    }

    /// Records that a connection with `peer` has stalled although a third instance reaches both.
    pub(super) fn note_relay_fallback(&self, peer: InstanceId) {
        self.state.lock().relay_fallbacks.insert(peer, Instant::now());
    }

    /// Handles a request to the probe service.
    pub(super) fn handle_request(&self, message: Bytes) -> Bytes {
        if message == PROBE_YOUR_PEERS {
            self.round_requested.notify_one();
        } else if let Some(Ok(peer)) = message.strip_prefix(RELAY_FALLBACK).map(<[u8; 4]>::try_from) {
            self.note_relay_fallback(InstanceId::from_be_bytes(peer));
        }
        message
    }
}

pub(super) fn relay_fallback_message(own: InstanceId) -> Bytes {
    [RELAY_FALLBACK, &own.to_be_bytes()].concat().into()
}

/// Succeeds if the peer responded. An older binary refuses the probe, which also shows that the probe arrived.
async fn has_response(call: Call) -> Result<(), ()> {
    if matches!(call.await, Ok(_) | Err(CallError::Refused { .. })) { Ok(()) } else { Err(()) }
}

/// Resends a probe if its connection breaks, because a broken connection reveals nothing about packet sizes.
async fn probe_until_response(link: &Link, probe: Bytes) {
    while has_response(link.send(SERVICE, probe.clone())).await.is_err() {
        sleep(RESEND_PAUSE).await;
    }
}

impl Peers {
    /// The peers to or from which large messages are lost.
    pub fn lossy(&self) -> BTreeSet<InstanceId> {
        self.shared.mtu_probes.state.lock().lossy.clone()
    }

    /// Whether large messages to or from a peer are lost.
    pub fn is_lossy(&self, peer: InstanceId) -> bool {
        self.shared.mtu_probes.state.lock().lossy.contains(&peer)
    }

    /// Whether most of the probed peers that responded are lossy. With only one peer, the fault could be on either
    /// side, so neither is impaired.
    pub fn is_impaired(&self) -> bool {
        self.shared.mtu_probes.state.lock().is_impaired
    }

    /// Whether there were recent relay fallbacks with several peers. With only one peer, the fault could be on either
    /// side.
    pub(crate) fn is_flapping(&self) -> bool {
        let relay_fallbacks = &mut self.shared.mtu_probes.state.lock().relay_fallbacks;
        relay_fallbacks.retain(|_, at| at.elapsed() < FLAPPING_WINDOW);
        relay_fallbacks.len() >= 2
    }

    /// Whether a peer is lossy; `None` if it does not answer small probes either.
    async fn probe_peer(&self, peer: InstanceId, address: String, is_suspect: bool) -> Option<bool> {
        // Use new connections, because a stalled connection carries nothing more.
        let [small, large] = [(); 2].map(|()| Link::open(&self.shared, peer, Class::Consensus, address.clone()));
        let large_probe = async {
            probe_until_response(&large, Bytes::from_static(&LARGE_PROBE)).await;
            Some(false)
        };
        let small_probes = async {
            for number in 0..SMALL_PROBES {
                if number > 0 {
                    sleep(PROBE_PAUSE).await;
                }
                let probe = Bytes::from_static(if is_suspect && number == 0 { PROBE_YOUR_PEERS } else { b"" });
                // Also try the existing connections, because the handshake of a new one may itself be too large.
                let open_links =
                    [Class::Consensus, Class::Bulk].map(|class| self.send(peer, class, SERVICE, probe.clone()));
                let open_links = open_links.map(|call| has_response(call).boxed());
                let calls = open_links.into_iter().chain([probe_until_response(&small, probe).map(Ok).boxed()]);
                timeout(RESPONSE_TIMEOUT, select_ok(calls)).await.ok()?.ok()?;
            }
            Some(true)
        };
        tokio::select! {
            biased;
            is_lossy = large_probe => is_lossy,
            is_lossy = small_probes => is_lossy,
        }
    }

    /// Probes the peers whenever a connection stalls, a peer requests it, or a peer is still lossy. Never returns.
    pub(crate) async fn run_mtu_probes(self) {
        let mtu_probes = &self.shared.mtu_probes;
        for round in (0..=u32::MAX).cycle() {
            if self.lossy().is_empty() {
                mtu_probes.round_requested.notified().await;
            }
            let (suspects, own) = (std::mem::take(&mut mtu_probes.state.lock().suspects), self.identity().instance);
            let others = self.addresses().into_iter().filter(|(peer, _)| *peer != own);
            let (mut peers, mut others): (Vec<_>, Vec<_>) =
                others.partition(|(peer, _)| suspects.contains(peer) || self.is_lossy(*peer));
            others.sort_unstable();
            let first = own.wrapping_add(round) as usize % others.len().max(1);
            others.rotate_left(first);
            peers.extend(others.into_iter().take(CONTROL_PEERS));
            let probe = |(peer, address): &(InstanceId, String)| {
                self.probe_peer(*peer, address.clone(), suspects.contains(peer))
            };
            let results = join_all(peers.iter().map(probe)).await;
            let lossy = peers.iter().zip(&results).filter(|(_, result)| **result == Some(true));
            self.record(lossy.map(|((peer, _), _)| *peer).collect(), &results);
            sleep(if self.lossy().is_empty() { PROBE_PAUSE } else { REPROBE_INTERVAL }).await;
        }
    }

    fn record(&self, lossy: BTreeSet<InstanceId>, results: &[Option<bool>]) {
        let before = {
            let mut state = self.shared.mtu_probes.state.lock();
            state.is_impaired = results.len() >= 2 && 2 * lossy.len() > results.iter().flatten().count();
            std::mem::replace(&mut state.lossy, lossy.clone())
        };
        for &peer in lossy.difference(&before) {
            tracing::warn!(peer, "large packets to or from another instance are lost: check the MTU and firewalls");
            // Dropping the link fails its calls as lost, so that their callers retry through a relay.
            self.shared.links.lock().remove(&(peer, Class::Bulk));
        }
        for &peer in before.difference(&lossy) {
            tracing::info!(peer, "large packets to and from another instance are no longer found to be lost");
        }
    }
}
