//! The handshake: the first request on every connection between two members of a grid.
//!
//! The formats of the *hello* (the bytes that open a connection) and of frames never change, so that different versions
//! can communicate. Newer information goes into the handshake, which is JSON whose unknown fields are ignored. A peer
//! that lacks this service, or that begins with another request, runs a binary of [`FIRST_LEVEL`]. Such a peer is still
//! served.
//!
//! The handshake detects two problems:
//!
//! - The peer's binary is too old for the grid's *feature level*.
//! - A process runs on a *stale copy* of its data directory, which lacks votes and entries that other instances rely
//!   on.
//!
//! An instance counts its starts, and that count is its *incarnation*. A stale copy continues from its old count and
//! can repeat an incarnation, so each start also gets a random number. Every instance remembers the newest start of
//! each peer, and sends that start back to the peer in the handshake. If a process receives a start that its directory
//! has not recorded, it runs on a stale copy, and exits before it exchanges anything else. The same applies if its log
//! was rolled back (see `log_marks`).
//!
//! Peers record a start only if the started process keeps using the connection after the handshake. A starting process
//! also asks all peers whether it is stale before it does anything else (see
//! [`Peers::check_startup`](super::Peers::check_startup)). Otherwise the peers would record a stale copy that is about
//! to exit, and then refuse the correct directory.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::{Arc, atomic};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_levels::{FIRST_LEVEL, Feature, NEWEST_LEVEL};
use quorate_tls::Stream;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use uuid::Uuid;

use super::frame::{Frame, Kind, fill};
use super::log_marks::LogMarks;
use super::{Identity, SILENCE_MAX, ServiceId, Shared};
use crate::types::{InstanceId, LogMark};

/// The service number of the handshake. The service is built in, and is not registered.
pub(super) const SERVICE: ServiceId = 14;

/// The largest handshake message, in bytes.
const BYTES_MAX: usize = 64 << 10;

/// The beginning of an older binary's refusal when it lacks the handshake service.
const NO_SERVICE: &str = "there is no service";

/// One start of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessStart {
    /// The number of starts that the data directory has seen, including this one.
    pub incarnation: u32,
    /// A random number that identifies this start. `None` if it is not known.
    #[serde(default)]
    pub number: Option<u64>,
}

/// Generates the random number of a start.
#[must_use]
pub fn random_start_number() -> u64 {
    // This half of a random UUID has only two fixed bits.
    Uuid::new_v4().as_u64_pair().1
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(default)]
struct Handshake {
    /// The sender's version, for display only.
    #[serde(rename = "program")]
    version: String,
    /// The highest feature level that the sender supports.
    level: u32,
    /// The sender's incarnation. The next field, `start`, is the random number of the sender's current start.
    incarnation: u32,
    start: Option<u64>,
    /// The receiver's newest start that the sender knows.
    #[serde(rename = "knows")]
    known_start: Option<ProcessStart>,
    /// The receiver's highest log mark (count of durable log writes) that the sender knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    mark: Option<LogMark>,
    /// Whether the sender is still running its startup check, and so serves no requests yet.
    #[serde(rename = "asks")]
    is_starting: bool,
    /// Why the sender refuses the connection, if it does.
    refusal: Option<String>,
}

impl Default for Handshake {
    fn default() -> Self {
        Self {
            version: String::new(),
            level: FIRST_LEVEL,
            incarnation: 0,
            start: None,
            known_start: None,
            mark: None,
            is_starting: false,
            refusal: None,
        }
    }
}

impl Handshake {
    fn frame(&self, kind: Kind, call: u64) -> BytesMut {
        let message = Bytes::from(serde_json::to_vec(self).expect("a handshake is always serializable"));
        let mut out = BytesMut::new();
        Frame { kind, service: SERVICE, call, message }.put(&mut out);
        out
    }

    fn decode(message: &[u8]) -> Result<Self, io::Error> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, format!("decode a handshake: {error}"));
        serde_json::from_slice(message).map_err(invalid)
    }
}

/// The process at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) instance: InstanceId,
    /// The peer's current start. If the peer sent no handshake, an inbound connection knows only the incarnation, and
    /// an outbound one has `None`.
    start: Option<ProcessStart>,
    level: u32,
}

impl Peer {
    fn without_handshake(from: Identity) -> Self {
        let start = ProcessStart { incarnation: from.incarnation, number: None };
        Self { instance: from.instance, start: Some(start), level: FIRST_LEVEL }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// The connection failed, or one side is still starting.
    #[error(transparent)]
    Disconnected(#[from] io::Error),
    #[error("{0}")]
    RefusedByPeer(String),
    #[error("{0}")]
    RefusedLocally(String),
}

/// The known starts and feature levels of the peers, and this instance's own starts.
pub(super) struct PeerRegistry {
    own: ProcessStart,
    /// The random numbers of this data directory's starts, by incarnation. Old ones may be missing.
    starts: BTreeMap<u32, u64>,
    state: Mutex<State>,
    is_stale_copy: watch::Sender<bool>,
    pub(super) marks: Arc<LogMarks>,
}

#[derive(Default)]
struct State {
    peers: HashMap<InstanceId, PeerRecord>,
    required_level: u32,
    is_starting: bool,
}

#[derive(Clone, Copy, Default)]
struct PeerRecord {
    newest: Option<ProcessStart>,
    level: Option<u32>,
    /// The incarnation of a caller that sent no handshake. If that caller must be refused, the refusal goes into the
    /// response to its next hello, because such an old binary reports no other refusals.
    incarnation_without_handshake: Option<u32>,
}

impl State {
    fn record_start(&mut self, instance: InstanceId, start: ProcessStart) -> bool {
        let newest = &mut self.peers.entry(instance).or_default().newest;
        let before = newest.replace(newer_start(*newest, start));
        *newest != before
    }
}

impl PeerRegistry {
    /// Generates the current start's random number if `starts` lacks it.
    pub(super) fn new(incarnation: u32, mut starts: BTreeMap<u32, u64>) -> Self {
        let number = *starts.entry(incarnation).or_insert_with(random_start_number);
        Self {
            own: ProcessStart { incarnation, number: Some(number) },
            starts,
            state: Mutex::default(),
            marks: Arc::default(),
            is_stale_copy: watch::channel(false).0,
        }
    }

    pub(super) fn own_start(&self) -> ProcessStart {
        self.own
    }

    pub(super) fn watch_stale_copy(&self) -> watch::Receiver<bool> {
        self.is_stale_copy.subscribe()
    }

    /// While this instance is starting, it answers handshakes but serves no requests.
    pub(super) fn set_starting(&self, is_starting: bool) {
        self.state.lock().is_starting = is_starting;
    }

    pub(super) fn require_level(&self, level: u32) {
        let mut state = self.state.lock();
        state.required_level = state.required_level.max(level);
        self.marks.is_enabled.store(state.required_level >= Feature::LogMarks.level(), atomic::Ordering::Relaxed);
    }

    pub(super) fn levels(&self) -> HashMap<InstanceId, u32> {
        self.state.lock().peers.iter().filter_map(|(peer, known)| Some((*peer, known.level?))).collect()
    }

    /// Compares a peer's record of this instance with the local one. Returns `false` if this process runs on a stale
    /// copy.
    pub(super) fn check_own_start(&self, newest: Option<ProcessStart>, mark: Option<LogMark>) -> bool {
        if mark.is_some_and(|mark| self.marks.is_rolled_back(mark))
            || newest.is_some_and(|newest| is_stale_copy(self.own.incarnation, &self.starts, newest))
        {
            self.is_stale_copy.send_replace(true);
        }
        !*self.is_stale_copy.borrow()
    }

    /// Records an instance's newest start, replacing one with the same incarnation. Returns whether the record changed.
    pub(super) fn record_start(&self, instance: InstanceId, start: ProcessStart) -> bool {
        self.state.lock().record_start(instance, start)
    }

    /// Records the start of a peer that has continued after the handshake, and returns whether the record changed.
    /// Fails with the reason if the peer must be refused.
    pub(super) fn admit(&self, peer: &Peer) -> Result<bool, String> {
        let mut state = self.state.lock();
        match self.refusal_in(&state, peer) {
            Some(reason) => Err(reason),
            None => Ok(peer.start.is_some_and(|start| state.record_start(peer.instance, start))),
        }
    }

    /// The reason to refuse the peer, if there is one.
    pub(super) fn refusal(&self, peer: &Peer) -> Option<String> {
        self.refusal_in(&self.state.lock(), peer)
    }

    fn refusal_in(&self, state: &State, peer: &Peer) -> Option<String> {
        let Peer { instance, start, level } = *peer;
        if *self.is_stale_copy.borrow() {
            return Some("this instance was started on an old copy of its data directory and is shutting down".into());
        }
        let newest = state.peers.get(&instance).and_then(|known| known.newest);
        if let (Some(start), Some(newest)) = (start, newest)
            && is_superseded(start, newest)
        {
            return Some(format!(
                "instance {instance} runs on an old copy of its data directory: start it on the most recent copy"
            ));
        }
        (level < state.required_level).then(|| {
            format!(
                "instance {instance} supports only feature level {level}, but this grid has been upgraded to level {}: \
                 install the newer version there",
                state.required_level
            )
        })
    }

    /// The reason to refuse a caller that is known to send no handshake, if there is one.
    pub(super) fn refusal_without_handshake(&self, from: Identity) -> Option<String> {
        let without_handshake =
            self.state.lock().peers.get(&from.instance).and_then(|known| known.incarnation_without_handshake);
        (without_handshake == Some(from.incarnation)).then(|| self.refusal(&Peer::without_handshake(from))).flatten()
    }

    fn handshake_for(&self, to: InstanceId, refusal: Option<String>) -> Handshake {
        let state = self.state.lock();
        Handshake {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            level: NEWEST_LEVEL,
            incarnation: self.own.incarnation,
            start: self.own.number,
            known_start: state.peers.get(&to).and_then(|known| known.newest),
            mark: self.marks.received_from(to),
            is_starting: state.is_starting,
            refusal,
        }
    }

    /// Records a peer's feature level, even if the peer is refused for that level.
    fn note_level(&self, peer: &Peer) {
        let mut state = self.state.lock();
        let known = state.peers.entry(peer.instance).or_default();
        if let (Some(start), Some(newest)) = (peer.start, known.newest)
            && is_superseded(start, newest)
        {
            return;
        }
        known.level = Some(peer.level);
        if let Some(ProcessStart { incarnation, number: None }) = peer.start {
            known.incarnation_without_handshake = Some(incarnation);
        }
    }
}

fn newer_start(known: Option<ProcessStart>, received: ProcessStart) -> ProcessStart {
    let Some(known) = known else { return received };
    match received.incarnation.cmp(&known.incarnation) {
        Ordering::Greater => received,
        Ordering::Equal if received.number.is_some() => received,
        _ => known,
    }
}

/// Whether `start` belongs to a different process than `newest`, and is not later. A process that once sent its random
/// number always sends it, so a missing number counts as a different one.
fn is_superseded(start: ProcessStart, newest: ProcessStart) -> bool {
    match start.incarnation.cmp(&newest.incarnation) {
        Ordering::Less => true,
        Ordering::Equal => newest.number.is_some() && newest.number != start.number,
        Ordering::Greater => false,
    }
}

/// Whether a directory with these `starts` lacks the `newest` start that a peer knows. Starts by older binaries have no
/// random number.
fn is_stale_copy(incarnation: u32, starts: &BTreeMap<u32, u64>, newest: ProcessStart) -> bool {
    let differs = |number| starts.get(&newest.incarnation).is_some_and(|own| *own != number);
    newest.incarnation > incarnation || newest.number.is_some_and(differs)
}

/// Performs the handshake on an outbound connection.
pub(super) async fn initiate(
    shared: &Shared,
    stream: &mut Stream,
    buffer: &mut BytesMut,
    to: InstanceId,
) -> Result<Peer, HandshakeError> {
    let registry = &shared.registry;
    stream.write_all(&registry.handshake_for(to, None).frame(Kind::Request, 0)).await?;
    let response = Frame::read(stream, buffer, BYTES_MAX).await?;
    let peer = if response.kind == Kind::Response {
        let received = Handshake::decode(&response.message)?;
        shared.check_own_start(received.known_start, received.mark);
        if let Some(refusal) = received.refusal {
            return Err(HandshakeError::RefusedByPeer(refusal));
        }
        if received.is_starting {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "it is being started").into());
        }
        let start = ProcessStart { incarnation: received.incarnation, number: received.start };
        Peer { instance: to, start: Some(start), level: received.level }
    } else {
        let refusal = String::from_utf8_lossy(&response.message).into_owned();
        if !refusal.starts_with(NO_SERVICE) {
            return Err(HandshakeError::RefusedByPeer(refusal));
        }
        Peer { instance: to, start: None, level: FIRST_LEVEL }
    };
    registry.note_level(&peer);
    registry.refusal(&peer).map_or(Ok(peer), |reason| Err(HandshakeError::RefusedLocally(reason)))
}

/// Performs the handshake on an inbound connection. Any further bytes stay in `buffer`.
pub(super) async fn accept(
    shared: &Shared,
    stream: &mut Stream,
    buffer: &mut BytesMut,
    from: Identity,
) -> Result<Peer, HandshakeError> {
    let handshake = tokio::time::timeout(SILENCE_MAX, respond(shared, stream, buffer, from));
    handshake.await.map_err(io::Error::from)?
}

async fn respond(
    shared: &Shared,
    stream: &mut Stream,
    buffer: &mut BytesMut,
    from: Identity,
) -> Result<Peer, HandshakeError> {
    let registry = &shared.registry;
    let is_handshake = loop {
        match Frame::begins_request(buffer, SERVICE) {
            Some(is_handshake) => break is_handshake,
            None => fill(stream, buffer).await?,
        }
    };
    if !is_handshake {
        let peer = Peer::without_handshake(from);
        registry.note_level(&peer);
        return registry.refusal(&peer).map_or(Ok(peer), |reason| Err(HandshakeError::RefusedLocally(reason)));
    }
    let request = Frame::read(stream, buffer, BYTES_MAX).await?;
    let received = Handshake::decode(&request.message)?;
    shared.check_own_start(received.known_start, received.mark);
    let start = ProcessStart { incarnation: from.incarnation, number: received.start };
    let peer = Peer { instance: from.instance, start: Some(start), level: received.level };
    registry.note_level(&peer);
    let response = registry.handshake_for(from.instance, registry.refusal(&peer));
    stream.write_all(&response.frame(Kind::Response, request.call)).await?;
    if let Some(refusal) = response.refusal {
        return Err(HandshakeError::RefusedLocally(refusal));
    }
    if response.is_starting {
        return Err(io::Error::new(io::ErrorKind::NotConnected, "this instance is being started").into());
    }
    // A caller that goes on to use the connection sends a frame at once. A stale copy, or a caller that only ran its
    // startup check, disconnects.
    while buffer.is_empty() {
        fill(stream, buffer).await?;
    }
    Ok(peer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(incarnation: u32, number: u64) -> ProcessStart {
        ProcessStart { incarnation, number: Some(number) }
    }

    fn unnumbered(incarnation: u32) -> ProcessStart {
        ProcessStart { incarnation, number: None }
    }

    /// Simulates a handshake between a process with these `starts` and a peer that knows `newest`. Returns whether the
    /// process detects that it is a stale copy, and whether the peer refuses it.
    fn detect_stale_copy(starts: &[(u32, u64)], newest: Option<ProcessStart>) -> (bool, bool) {
        let own = PeerRegistry::new(starts.last().unwrap().0, starts.iter().copied().collect());
        let others = PeerRegistry::new(1, BTreeMap::new());
        if let Some(newest) = newest {
            others.record_start(3, newest);
        }
        let peer = Peer { instance: 3, start: Some(own.own_start()), level: NEWEST_LEVEL };
        (!own.check_own_start(newest, None), others.refusal(&peer).is_some())
    }

    #[test]
    fn only_the_newest_copy_of_a_directory_is_accepted() {
        let starts = [(4, 40), (5, 50), (6, 60)];
        for (what, starts, newest, expected) in [
            ("first contact", &starts[..], None, (false, false)),
            ("the same start", &starts[..], Some(start(6, 60)), (false, false)),
            ("restarted", &starts[..], Some(start(5, 50)), (false, false)),
            ("restarted several times", &starts[..], Some(start(4, 40)), (false, false)),
            ("a copy made before the last start", &[(4, 40), (5, 51)], Some(start(5, 50)), (true, true)),
            ("a copy that is two starts old", &[(4, 40), (5, 51)], Some(start(6, 60)), (true, true)),
            // The peer does not refuse this one, because its incarnation looks like a later start.
            ("a copy started twice while cut off", &[(4, 40), (5, 51), (6, 61)], Some(start(5, 50)), (true, false)),
            ("a peer that knows the incarnation alone", &starts[..], Some(unnumbered(6)), (false, false)),
            ("the same, and there was a later start", &starts[..], Some(unnumbered(7)), (true, true)),
            ("a directory last used by an older binary", &[(7, 70)], Some(start(5, 50)), (false, false)),
        ] {
            assert_eq!(detect_stale_copy(starts, newest), expected, "{what}");
        }
    }

    #[test]
    fn a_peer_without_a_handshake_is_checked_by_its_incarnation() {
        let registry = PeerRegistry::new(1, BTreeMap::new());
        let without_handshake =
            |incarnation| Peer::without_handshake(Identity { grid: Uuid::nil(), instance: 3, incarnation });
        assert_eq!(registry.admit(&without_handshake(5)), Ok(true));
        assert_eq!(registry.admit(&without_handshake(5)), Ok(false), "it has another connection");
        assert!(registry.admit(&without_handshake(4)).unwrap_err().contains("old copy of its data directory"));
        assert_eq!(
            registry.admit(&Peer { start: Some(start(6, 60)), ..without_handshake(6) }),
            Ok(true),
            "the newer binary"
        );
        assert!(registry.admit(&without_handshake(6)).is_err(), "the newer binary would have sent its number");
        assert_eq!(registry.admit(&without_handshake(7)), Ok(true), "the older binary again");
        assert_eq!(
            registry.admit(&Peer { start: None, ..without_handshake(7) }),
            Ok(false),
            "an outbound peer without a handshake reports no start"
        );
    }

    #[test]
    fn the_start_recorded_by_the_grid_takes_precedence() {
        let registry = PeerRegistry::new(1, BTreeMap::new());
        assert!(registry.record_start(3, unnumbered(5)));
        assert!(registry.record_start(3, start(5, 51)), "the first process that connected");
        assert!(!registry.record_start(3, unnumbered(5)));
        assert!(registry.record_start(3, start(5, 50)));
        let peer = |number| Peer { instance: 3, start: Some(start(5, number)), level: NEWEST_LEVEL };
        assert_eq!((registry.refusal(&peer(50)), registry.refusal(&peer(51)).is_some()), (None, true));
    }

    #[test]
    fn a_peer_below_the_required_feature_level_is_refused() {
        let registry = PeerRegistry::new(1, BTreeMap::new());
        let peer = Peer { instance: 3, start: None, level: FIRST_LEVEL };
        assert_eq!(registry.refusal(&peer), None);
        registry.require_level(FIRST_LEVEL + 1);
        registry.require_level(FIRST_LEVEL);
        let refusal = "instance 3 supports only feature level 1, but this grid has been upgraded to level 2: \
                       install the newer version there";
        assert_eq!(registry.refusal(&peer).as_deref(), Some(refusal));
        assert_eq!(registry.refusal(&Peer { level: FIRST_LEVEL + 1, ..peer }), None);
        assert_eq!(registry.refusal(&Peer { level: NEWEST_LEVEL, ..peer }), None);
    }

    #[test]
    fn a_handshake_may_have_unknown_or_missing_fields() {
        let received =
            Handshake::decode(br#"{"level":7,"start":9,"knows":{"incarnation":4,"since":1},"hobby":"chess"}"#);
        let received = received.unwrap();
        assert_eq!((received.level, received.start, received.known_start), (7, Some(9), Some(unnumbered(4))));
        let received = Handshake::decode(b"{}").unwrap();
        assert_eq!(
            (received.level, received.start, received.known_start, received.refusal),
            (FIRST_LEVEL, None, None, None)
        );
        assert!(Handshake::decode(b"hello").is_err());
    }
}
