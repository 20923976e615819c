//! Introductions: what two instances tell each other first on every connection between them.
//!
//! Handshake and frames stay as they are, so that programs of different ages understand each other. Whatever is newer is said here, in JSON
//! whose unknown fields are ignored. Whoever answers that there is no such service, or begins with another request, runs a program of
//! [`FIRST_LEVEL`] and is spoken with all the same.
//!
//! Two things rest on it. The grid may have been upgraded to a *feature level* at which older programs cannot work. And a process may run on
//! an old copy of its data directory, in which votes and entries are missing that the others count on. An instance counts its starts, but a
//! copy goes on counting from where it was made; so each start also draws a random number. Everybody remembers the newest start of each other,
//! and says it. A process that is told of a start that its own directory has not seen is *overtaken*, and ends before anything else is exchanged.
//! So is one whose log has gone back within a start (see the `marks` module).
//!
//! A start is remembered only when its process goes on after it was told what is known of it, and a process asks everybody before it does
//! anything else ([`Peers::enter`](super::Peers::enter)). Else a copy that ends in a moment would be remembered, and the right directory refused in its place.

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
use super::marks::{Mark, Marks};
use super::{Identity, SILENCE_MAX, ServiceId, Shared};
use crate::types::InstanceId;

/// The number of this service; members of a grid have it without registering it.
pub(super) const SERVICE: ServiceId = 14;

/// Largest introduction in bytes.
const BYTES_MAX: usize = 64 << 10;

/// How an older program says that it knows no introductions.
const NO_SERVICE: &str = "there is no service";

/// One start of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// How many starts the data directory counts, with this one.
    pub incarnation: u32,
    /// Drawn at random for this start; `None` where nobody has said it.
    #[serde(default)]
    pub number: Option<u64>,
}

/// Draws the number of a start.
#[must_use]
pub fn draw_start() -> u64 {
    // The lower half has two fixed bits.
    Uuid::new_v4().as_u64_pair().1
}

/// What is said, by the caller and in the answer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(default)]
struct Introduction {
    /// Version of the program, for people.
    program: String,
    /// The highest feature level at which the program can work.
    level: u32,
    /// The start of who speaks.
    incarnation: u32,
    start: Option<u64>,
    /// The newest start of the other that is known here.
    knows: Option<Start>,
    /// How far the log of the other is known to have been written.
    #[serde(skip_serializing_if = "Option::is_none")]
    mark: Option<Mark>,
    /// Who speaks still asks around whether it may start at all: nothing is served yet.
    asks: bool,
    /// Why nothing else will be served.
    refusal: Option<String>,
}

impl Default for Introduction {
    fn default() -> Self {
        Self {
            program: String::new(),
            level: FIRST_LEVEL,
            incarnation: 0,
            start: None,
            knows: None,
            mark: None,
            asks: false,
            refusal: None,
        }
    }
}

impl Introduction {
    fn frame(&self, kind: Kind, call: u64) -> BytesMut {
        let message = Bytes::from(serde_json::to_vec(self).expect("an introduction has no unserialisable parts"));
        let mut out = BytesMut::new();
        Frame { kind, service: SERVICE, call, message }.put(&mut out);
        out
    }

    fn decode(message: &[u8]) -> Result<Self, io::Error> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, format!("decode an introduction: {error}"));
        serde_json::from_slice(message).map_err(invalid)
    }
}

/// Who is at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) instance: InstanceId,
    /// Its start; callers without introductions say the incarnation alone, and whom we call nothing.
    start: Option<Start>,
    level: u32,
}

impl Peer {
    fn silent(from: Identity) -> Self {
        let start = Start { incarnation: from.incarnation, number: None };
        Self { instance: from.instance, start: Some(start), level: FIRST_LEVEL }
    }
}

/// Why two instances do not speak with each other.
#[derive(Debug, thiserror::Error)]
pub(super) enum Apart {
    /// There is no connection, or nothing is served yet.
    #[error(transparent)]
    Lost(#[from] io::Error),
    /// The peer refuses us.
    #[error("{0}")]
    Refused(String),
    /// We refuse the peer.
    #[error("{0}")]
    Unwanted(String),
}

/// What is known of the other instances, and of the starts of this one.
pub(super) struct Acquaintances {
    own: Start,
    /// Numbers of the starts of this data directory, by incarnation; those of old ones may be missing.
    starts: BTreeMap<u32, u64>,
    state: Mutex<State>,
    overtaken: watch::Sender<bool>,
    pub(super) marks: Arc<Marks>,
}

#[derive(Default)]
struct State {
    peers: HashMap<InstanceId, Known>,
    required: u32,
    asks: bool,
}

#[derive(Clone, Copy, Default)]
struct Known {
    newest: Option<Start>,
    level: Option<u32>,
    /// The incarnation of a caller that did not introduce itself: it is refused in the handshake, which is where such programs hear of it.
    silent: Option<u32>,
}

impl State {
    fn know(&mut self, instance: InstanceId, start: Start) -> bool {
        let newest = &mut self.peers.entry(instance).or_default().newest;
        let before = newest.replace(newer(*newest, start));
        *newest != before
    }
}

impl Acquaintances {
    /// The number of the current start is drawn if `starts` has none.
    pub(super) fn new(incarnation: u32, mut starts: BTreeMap<u32, u64>) -> Self {
        let number = *starts.entry(incarnation).or_insert_with(draw_start);
        Self {
            own: Start { incarnation, number: Some(number) },
            starts,
            state: Mutex::default(),
            marks: Arc::default(),
            overtaken: watch::channel(false).0,
        }
    }

    pub(super) fn own(&self) -> Start {
        self.own
    }

    pub(super) fn overtaken(&self) -> watch::Receiver<bool> {
        self.overtaken.subscribe()
    }

    /// While this instance asks around, others hear what is known here and nothing else.
    pub(super) fn set_asks(&self, asks: bool) {
        self.state.lock().asks = asks;
    }

    pub(super) fn require(&self, level: u32) {
        let mut state = self.state.lock();
        state.required = state.required.max(level);
        self.marks.are_sent.store(state.required >= Feature::LogMarks.level(), atomic::Ordering::Relaxed);
    }

    pub(super) fn levels(&self) -> HashMap<InstanceId, u32> {
        self.state.lock().peers.iter().filter_map(|(peer, known)| Some((*peer, known.level?))).collect()
    }

    /// Takes note of what others know of this instance; `false` if it is overtaken.
    pub(super) fn hear(&self, newest: Option<Start>, mark: Option<Mark>) -> bool {
        if mark.is_some_and(|mark| self.marks.falls_short_of(mark))
            || newest.is_some_and(|newest| is_overtaken(self.own.incarnation, &self.starts, newest))
        {
            self.overtaken.send_replace(true);
        }
        !*self.overtaken.borrow()
    }

    /// Takes note of an instance's newest start. Of two with the same incarnation this one counts. Says whether it is news.
    pub(super) fn know(&self, instance: InstanceId, start: Start) -> bool {
        self.state.lock().know(instance, start)
    }

    /// Takes note of a peer that goes on although it knows what is known of it here, or says why it may not. Says whether that is news.
    pub(super) fn learn(&self, peer: &Peer) -> Result<bool, String> {
        let mut state = self.state.lock();
        match self.objection_at(&state, peer) {
            Some(objection) => Err(objection),
            None => Ok(peer.start.is_some_and(|start| state.know(peer.instance, start))),
        }
    }

    /// Why nothing may be exchanged with a peer.
    pub(super) fn objection(&self, peer: &Peer) -> Option<String> {
        self.objection_at(&self.state.lock(), peer)
    }

    fn objection_at(&self, state: &State, peer: &Peer) -> Option<String> {
        let Peer { instance, start, level } = *peer;
        if *self.overtaken.borrow() {
            return Some("this instance was started on an old copy of its data directory and is shutting down".into());
        }
        let newest = state.peers.get(&instance).and_then(|known| known.newest);
        if let (Some(start), Some(newest)) = (start, newest)
            && is_over(start, newest)
        {
            return Some(format!(
                "instance {instance} runs on an old copy of its data directory: start it on the most recent copy"
            ));
        }
        (level < state.required).then(|| {
            format!(
                "instance {instance} supports only feature level {level}, but this grid has been upgraded to level {}: \
                 install the newer version there",
                state.required
            )
        })
    }

    /// Why a caller is refused that has not introduced itself before, and would not do so now.
    pub(super) fn objection_to_silent(&self, from: Identity) -> Option<String> {
        let silent = self.state.lock().peers.get(&from.instance).and_then(|known| known.silent);
        (silent == Some(from.incarnation)).then(|| self.objection(&Peer::silent(from))).flatten()
    }

    fn introduction(&self, to: InstanceId, refusal: Option<String>) -> Introduction {
        let state = self.state.lock();
        Introduction {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            level: NEWEST_LEVEL,
            incarnation: self.own.incarnation,
            start: self.own.number,
            knows: state.peers.get(&to).and_then(|known| known.newest),
            mark: self.marks.of(to),
            asks: state.asks,
            refusal,
        }
    }

    /// Takes note of the level that a peer says, whether it may go on or not.
    fn note_level(&self, peer: &Peer) {
        let mut state = self.state.lock();
        let known = state.peers.entry(peer.instance).or_default();
        if let (Some(start), Some(newest)) = (peer.start, known.newest)
            && is_over(start, newest)
        {
            return;
        }
        known.level = Some(peer.level);
        if let Some(Start { incarnation, number: None }) = peer.start {
            known.silent = Some(incarnation);
        }
    }
}

/// The newer one of two starts of an instance.
fn newer(known: Option<Start>, told: Start) -> Start {
    let Some(known) = known else { return told };
    match told.incarnation.cmp(&known.incarnation) {
        Ordering::Greater => told,
        Ordering::Equal if told.number.is_some() => told,
        _ => known,
    }
}

/// Whether a start is not the newest one of its instance. The newest one is known with its number if it introduced itself, which it always does then.
fn is_over(start: Start, newest: Start) -> bool {
    match start.incarnation.cmp(&newest.incarnation) {
        Ordering::Less => true,
        Ordering::Equal => newest.number.is_some() && newest.number != start.number,
        Ordering::Greater => false,
    }
}

/// Whether a directory with these starts lacks the newest one that others know. What older programs have written has no numbers.
fn is_overtaken(incarnation: u32, starts: &BTreeMap<u32, u64>, newest: Start) -> bool {
    let differs = |number| starts.get(&newest.incarnation).is_some_and(|own| *own != number);
    newest.incarnation > incarnation || newest.number.is_some_and(differs)
}

/// Introduces us to the peer that we have connected to.
pub(super) async fn introduce(
    shared: &Shared,
    stream: &mut Stream,
    buffer: &mut BytesMut,
    to: InstanceId,
) -> Result<Peer, Apart> {
    let known = &shared.acquaintances;
    stream.write_all(&known.introduction(to, None).frame(Kind::Request, 0)).await?;
    let answer = Frame::read(stream, buffer, BYTES_MAX).await?;
    let peer = if answer.kind == Kind::Answer {
        let told = Introduction::decode(&answer.message)?;
        shared.hear(told.knows, told.mark);
        if let Some(refusal) = told.refusal {
            return Err(Apart::Refused(refusal));
        }
        if told.asks {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "it is being started").into());
        }
        let start = Start { incarnation: told.incarnation, number: told.start };
        Peer { instance: to, start: Some(start), level: told.level }
    } else {
        let refusal = String::from_utf8_lossy(&answer.message).into_owned();
        if !refusal.starts_with(NO_SERVICE) {
            return Err(Apart::Refused(refusal));
        }
        Peer { instance: to, start: None, level: FIRST_LEVEL }
    };
    known.note_level(&peer);
    known.objection(&peer).map_or(Ok(peer), |objection| Err(Apart::Unwanted(objection)))
}

/// Lets a caller introduce itself. What follows in `buffer` is for others.
pub(super) async fn meet(
    shared: &Shared,
    stream: &mut Stream,
    buffer: &mut BytesMut,
    from: Identity,
) -> Result<Peer, Apart> {
    let meeting = tokio::time::timeout(SILENCE_MAX, speak(shared, stream, buffer, from));
    meeting.await.map_err(io::Error::from)?
}

async fn speak(shared: &Shared, stream: &mut Stream, buffer: &mut BytesMut, from: Identity) -> Result<Peer, Apart> {
    let known = &shared.acquaintances;
    let begins = loop {
        match Frame::begins_request(buffer, SERVICE) {
            Some(begins) => break begins,
            None => fill(stream, buffer).await?,
        }
    };
    if !begins {
        let peer = Peer::silent(from);
        known.note_level(&peer);
        return known.objection(&peer).map_or(Ok(peer), |objection| Err(Apart::Unwanted(objection)));
    }
    let request = Frame::read(stream, buffer, BYTES_MAX).await?;
    let told = Introduction::decode(&request.message)?;
    shared.hear(told.knows, told.mark);
    let start = Start { incarnation: from.incarnation, number: told.start };
    let peer = Peer { instance: from.instance, start: Some(start), level: told.level };
    known.note_level(&peer);
    let answer = known.introduction(from.instance, known.objection(&peer));
    stream.write_all(&answer.frame(Kind::Answer, request.call)).await?;
    if let Some(refusal) = answer.refusal {
        return Err(Apart::Unwanted(refusal));
    }
    if answer.asks {
        return Err(io::Error::new(io::ErrorKind::NotConnected, "this instance is being started").into());
    }
    // Callers that go on say something at once; one that was overtaken, or only asked, has gone.
    while buffer.is_empty() {
        fill(stream, buffer).await?;
    }
    Ok(peer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(incarnation: u32, number: u64) -> Start {
        Start { incarnation, number: Some(number) }
    }

    fn unnumbered(incarnation: u32) -> Start {
        Start { incarnation, number: None }
    }

    /// A start whose directory has these starts meets peers that know another one as the newest: whether it finds itself overtaken, and whether they
    /// take it for over.
    fn judge(starts: &[(u32, u64)], newest: Option<Start>) -> (bool, bool) {
        let own = Acquaintances::new(starts.last().unwrap().0, starts.iter().copied().collect());
        let others = Acquaintances::new(1, BTreeMap::new());
        if let Some(newest) = newest {
            others.know(3, newest);
        }
        let peer = Peer { instance: 3, start: Some(own.own()), level: NEWEST_LEVEL };
        (!own.hear(newest, None), others.objection(&peer).is_some())
    }

    #[test]
    fn only_the_newest_copy_of_a_directory_goes_on() {
        let starts = [(4, 40), (5, 50), (6, 60)];
        for (what, starts, newest, expected) in [
            ("first contact", &starts[..], None, (false, false)),
            ("the same start", &starts[..], Some(start(6, 60)), (false, false)),
            ("restarted", &starts[..], Some(start(5, 50)), (false, false)),
            ("restarted several times", &starts[..], Some(start(4, 40)), (false, false)),
            ("a copy made before the last start", &[(4, 40), (5, 51)], Some(start(5, 50)), (true, true)),
            ("a copy that is two starts old", &[(4, 40), (5, 51)], Some(start(6, 60)), (true, true)),
            // Its incarnation looks like that of a later start.
            ("a copy started twice while cut off", &[(4, 40), (5, 51), (6, 61)], Some(start(5, 50)), (true, false)),
            ("a peer that knows the incarnation alone", &starts[..], Some(unnumbered(6)), (false, false)),
            ("the same, and there was a later start", &starts[..], Some(unnumbered(7)), (true, true)),
            ("a directory that an older program has used last", &[(7, 70)], Some(start(5, 50)), (false, false)),
        ] {
            assert_eq!(judge(starts, newest), expected, "{what}");
        }
    }

    #[test]
    fn a_peer_without_introductions_is_judged_by_its_incarnation() {
        let known = Acquaintances::new(1, BTreeMap::new());
        let silent = |incarnation| Peer::silent(Identity { grid: Uuid::nil(), instance: 3, incarnation });
        assert_eq!(known.learn(&silent(5)), Ok(true));
        assert_eq!(known.learn(&silent(5)), Ok(false), "it has another connection");
        assert!(known.learn(&silent(4)).unwrap_err().contains("old copy of its data directory"));
        assert_eq!(known.learn(&Peer { start: Some(start(6, 60)), ..silent(6) }), Ok(true), "the newer program");
        assert!(known.learn(&silent(6)).is_err(), "the newer program would have said its number");
        assert_eq!(known.learn(&silent(7)), Ok(true), "the older one again");
        assert_eq!(known.learn(&Peer { start: None, ..silent(7) }), Ok(false), "called, it says nothing at all");
    }

    #[test]
    fn what_the_grid_has_recorded_is_believed() {
        let known = Acquaintances::new(1, BTreeMap::new());
        assert!(known.know(3, unnumbered(5)));
        assert!(known.know(3, start(5, 51)), "whoever came first");
        assert!(!known.know(3, unnumbered(5)));
        assert!(known.know(3, start(5, 50)));
        let peer = |number| Peer { instance: 3, start: Some(start(5, number)), level: NEWEST_LEVEL };
        assert_eq!((known.objection(&peer(50)), known.objection(&peer(51)).is_some()), (None, true));
    }

    #[test]
    fn whoever_cannot_work_at_the_level_is_refused_by_name() {
        let known = Acquaintances::new(1, BTreeMap::new());
        let peer = Peer { instance: 3, start: None, level: 1 };
        assert_eq!(known.objection(&peer), None);
        known.require(2);
        known.require(1);
        let refusal = "instance 3 supports only feature level 1, but this grid has been upgraded to level 2: \
                       install the newer version there";
        assert_eq!(known.objection(&peer).as_deref(), Some(refusal));
        assert_eq!(known.objection(&Peer { level: 2, ..peer }), None);
        assert_eq!(known.objection(&Peer { level: 3, ..peer }), None);
    }

    #[test]
    fn introductions_may_say_more_or_less() {
        let told =
            Introduction::decode(br#"{"level":7,"start":9,"knows":{"incarnation":4,"since":1},"hobby":"chess"}"#);
        let told = told.unwrap();
        assert_eq!((told.level, told.start, told.knows), (7, Some(9), Some(unnumbered(4))));
        let told = Introduction::decode(b"{}").unwrap();
        assert_eq!((told.level, told.start, told.knows, told.refusal), (FIRST_LEVEL, None, None, None));
        assert!(Introduction::decode(b"hello").is_err());
    }
}
