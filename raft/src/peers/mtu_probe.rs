//! Finds the peers with which small messages pass and large ones do not, as with a wrong MTU.
//!
//! TCP hides such a fault: a connection stalls at its first large message, and the next one works until it meets one
//! too. Nothing is sent while all connections make progress. A stall starts an examination of that peer and a few
//! others, and makes the stalled peer examine its own. A peer is *lossy* if it keeps answering small probes while a
//! large one stays unanswered. A peer that answers nothing is not lossy: elections and relays already deal with it.
//!
//! Calls go around a lossy peer if they can. An instance with which most responding peers are lossy is *impaired*,
//! and gives up its leaderships. So does one that is *flapping*: its connections to several peers have lately stalled
//! although others reached those peers. A wrong finding costs only speed.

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

/// Echoes its message. Members of a grid have it without registering it.
pub(super) const SERVICE: ServiceId = 13;

/// The message that asks its receiver to examine its own peers.
const PROBE_YOUR_PEERS: &[u8] = b"?";

/// Begins the message that names an instance which has given up its connection to the receiver for a detour.
const DETOUR: &[u8] = b"!";

/// More than a jumbo frame.
static LARGE_PROBE: [u8; 12 << 10] = [0; 12 << 10];

/// A peer is lossy if it answers this many small probes in a row, with these pauses, before the large one.
const SMALL_PROBES: usize = 4;
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// A peer that takes longer for a small probe is slow or silent, and not lossy.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
const RESEND_PAUSE: Duration = Duration::from_millis(30);
/// The number of unsuspected peers in an examination. They show on which side the fault is.
const CONTROL_PEERS: usize = 3;
/// The pause between two examinations while any peer is lossy.
const REPROBE_INTERVAL: Duration = Duration::from_secs(2);

/// For this long, a connection that was given up for a detour is a sign of flapping.
const DETOUR_WINDOW: Duration = Duration::from_secs(10);

/// The results of the examinations.
#[derive(Default)]
pub(super) struct MtuProbeResults {
    state: Mutex<State>,
    wanted: Notify,
}

#[derive(Default)]
struct State {
    /// The peers whose connections have stalled since the last examination began.
    suspects: BTreeSet<InstanceId>,
    lossy: BTreeSet<InstanceId>,
    is_impaired: bool,
    /// When a connection to or from a peer was last given up for a detour.
    detours: BTreeMap<InstanceId, Instant>,
}

impl MtuProbeResults {
    /// A connection to this peer has stalled.
    pub(super) fn suspect(&self, peer: InstanceId) {
        self.state.lock().suspects.insert(peer);
        self.wanted.notify_one();
    }

    /// A connection with this peer has stalled, while a third instance reaches both.
    pub(super) fn note_detour(&self, peer: InstanceId) {
        self.state.lock().detours.insert(peer, Instant::now());
    }

    /// The service's answer.
    pub(super) fn echo(&self, message: Bytes) -> Bytes {
        if message == PROBE_YOUR_PEERS {
            self.wanted.notify_one();
        } else if let Some(Ok(peer)) = message.strip_prefix(DETOUR).map(<[u8; 4]>::try_from) {
            self.note_detour(InstanceId::from_be_bytes(peer));
        }
        message
    }
}

pub(super) fn detour_message(own: InstanceId) -> Bytes {
    [DETOUR, &own.to_be_bytes()].concat().into()
}

/// Whether a probe reached its peer and came back. An older binary refuses it, which shows as much of the way there.
async fn has_response(call: Call) -> Result<(), ()> {
    if matches!(call.await, Ok(_) | Err(CallError::Refused { .. })) { Ok(()) } else { Err(()) }
}

/// Repeats a probe whose connection breaks, which shows nothing about the size of packets.
async fn probe_until_response(link: &Link, probe: Bytes) {
    while has_response(link.send(SERVICE, probe.clone())).await.is_err() {
        sleep(RESEND_PAUSE).await;
    }
}

impl Peers {
    /// The peers with which large messages are lost.
    pub fn lossy(&self) -> BTreeSet<InstanceId> {
        self.shared.mtu_probes.state.lock().lossy.clone()
    }

    /// Whether large messages to or from a peer are lost.
    pub fn is_lossy(&self, peer: InstanceId) -> bool {
        self.shared.mtu_probes.state.lock().lossy.contains(&peer)
    }

    /// Whether large messages are lost with most of the examined peers that answered. If there is only one peer, the
    /// fault could be on either side, and neither is impaired.
    pub fn is_impaired(&self) -> bool {
        self.shared.mtu_probes.state.lock().is_impaired
    }

    /// Whether the links to several peers have lately failed. With only one, the fault could be on either side.
    pub(crate) fn is_flapping(&self) -> bool {
        let detours = &mut self.shared.mtu_probes.state.lock().detours;
        detours.retain(|_, at| at.elapsed() < DETOUR_WINDOW);
        detours.len() >= 2
    }

    /// Whether a peer is lossy; `None` if it does not answer small probes either.
    async fn probe_peer(&self, peer: InstanceId, address: String, is_suspect: bool) -> Option<bool> {
        // A connection is of no more use once it has stalled.
        let [small, large] = [(); 2].map(|()| Link::open(&self.shared, peer, Class::Consensus, address.clone()));
        let passes = async {
            probe_until_response(&large, Bytes::from_static(&LARGE_PROBE)).await;
            Some(false)
        };
        let is_alive = async {
            for number in 0..SMALL_PROBES {
                if number > 0 {
                    sleep(PROBE_PAUSE).await;
                }
                let probe = Bytes::from_static(if is_suspect && number == 0 { PROBE_YOUR_PEERS } else { b"" });
                // The handshake of a new connection may itself be too large.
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
            is_lossy = passes => is_lossy,
            is_lossy = is_alive => is_lossy,
        }
    }

    /// Examines the peers whenever there is a reason. Never returns.
    pub(crate) async fn run_mtu_probes(self) {
        let mtu_probes = &self.shared.mtu_probes;
        for round in 0_u32.. {
            if self.lossy().is_empty() {
                mtu_probes.wanted.notified().await;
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
            // Its calls end as lost now, and are sent again another way.
            self.shared.links.lock().remove(&(peer, Class::Bulk));
        }
        for &peer in before.difference(&lossy) {
            tracing::info!(peer, "large packets to and from another instance are no longer found to be lost");
        }
    }
}
