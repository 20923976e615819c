//! TCP between the hosts, with the behavior of Linux.
//!
//! Each write is one segment. A connection delivers its segments in order. A lost segment stalls the connection, and is
//! retransmitted with exponential backoff. A closed socket answers data with a reset, and a machine without power
//! answers nothing. Acknowledgements are not modelled, so a link can fail in one direction only.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _};
use std::io::{self, ErrorKind, Read as _};
use std::net::{Shutdown, SocketAddr};
use std::ops::RangeInclusive;
use std::task::Waker;

use rand::RngExt as _;
use rand::rngs::StdRng;

/// The most bytes that are sent and not yet read.
const WINDOW: usize = 1 << 20;
/// The first and the longest retransmission timeout, in milliseconds.
const RETRANSMISSION: RangeInclusive<u64> = 200..=120_000;

/// The path from one host to another.
#[derive(Clone, Debug)]
pub struct Link {
    /// In milliseconds, chosen for each segment. At least 1.
    pub latency: RangeInclusive<u64>,
    /// The share of segments that are lost, from 0 to 1.
    pub loss: f64,
    /// Larger segments are lost, as with a wrong MTU.
    pub segment_bytes_max: usize,
    /// A firewall answers every segment with a reset.
    pub rejects: bool,
}

impl Default for Link {
    fn default() -> Link {
        Link { latency: 1..=1, loss: 0.0, segment_bytes_max: usize::MAX, rejects: false }
    }
}

/// A connection's number, and 0 for the caller's end or 1 for the other.
pub(crate) type EndId = (u64, usize);

/// A host's number, and that of a process on it.
pub(crate) type ProcessId = (usize, u32);

enum Payload {
    Data(Vec<u8>),
    Fin,
    Reset,
}

impl Payload {
    fn len(&self) -> usize {
        if let Payload::Data(bytes) = self { bytes.len() } else { 0 }
    }
}

struct Segment {
    sent: u64,
    due: u64,
    payload: Payload,
}

/// One end of a connection.
pub(crate) struct End {
    owner: ProcessId,
    outgoing: VecDeque<Segment>,
    outgoing_bytes: usize,
    timeout: u64,
    received: VecDeque<u8>,
    pub is_read_closed: bool,
    is_write_closed: bool,
    is_reset: bool,
    is_closed: bool,
    pub reader: Option<Waker>,
    pub writer: Option<Waker>,
}

impl End {
    fn new(owner: ProcessId) -> End {
        End {
            owner,
            outgoing: VecDeque::new(),
            outgoing_bytes: 0,
            timeout: *RETRANSMISSION.start(),
            received: VecDeque::new(),
            is_read_closed: false,
            is_write_closed: false,
            is_reset: false,
            is_closed: false,
            reader: None,
            writer: None,
        }
    }

    pub(crate) fn is_readable(&self) -> bool {
        !self.received.is_empty() || self.is_read_closed
    }

    fn wake(&mut self) {
        [self.reader.take(), self.writer.take()].into_iter().flatten().for_each(Waker::wake);
    }

    fn reset(&mut self) {
        (self.is_reset, self.is_read_closed, self.is_write_closed) = (true, true, true);
        (self.outgoing, self.outgoing_bytes) = (VecDeque::new(), 0);
        self.wake();
    }
}

/// A listening socket.
pub(crate) struct Port {
    owner: ProcessId,
    pub backlog: VecDeque<(EndId, SocketAddr)>,
    pub waker: Option<Waker>,
}

/// The result of one attempt to connect.
pub(crate) enum Handshake {
    Established(EndId),
    Refused,
    Lost,
}

pub(crate) struct Network {
    pub now: u64,
    /// A link that is not listed is sound.
    pub links: BTreeMap<(usize, usize), Link>,
    pub without_power: BTreeSet<usize>,
    pub ports: BTreeMap<(usize, u16), Port>,
    /// Covers the time and connection of every delivery. Not its content or size: RocksDB's files hold random ids, and
    /// their checksums travel as varints.
    pub trace: DefaultHasher,
    ends: BTreeMap<EndId, End>,
    /// The ends that have outgoing segments.
    sending: BTreeSet<EndId>,
    connections: u64,
    rng: StdRng,
}

fn peer((connection, side): EndId) -> EndId {
    (connection, 1 - side)
}

impl Network {
    pub(crate) fn new(rng: StdRng) -> Network {
        Network {
            now: 0,
            links: BTreeMap::new(),
            without_power: BTreeSet::new(),
            ports: BTreeMap::new(),
            trace: DefaultHasher::new(),
            ends: BTreeMap::new(),
            sending: BTreeSet::new(),
            connections: 0,
            rng,
        }
    }

    pub(crate) fn link(&self, from: usize, to: usize) -> Link {
        self.links.get(&(from, to)).cloned().unwrap_or_default()
    }

    pub(crate) fn latency(&mut self, from: usize, to: usize) -> u64 {
        let latency = self.link(from, to).latency;
        self.rng.random_range(latency).max(1)
    }

    fn loses(&mut self, from: usize, to: usize, bytes: usize) -> bool {
        let link = self.link(from, to);
        self.without_power.contains(&to) || bytes > link.segment_bytes_max || self.rng.random_bool(link.loss)
    }

    /// Port 0 stands for any free one. Returns the port.
    pub(crate) fn listen(&mut self, owner: ProcessId, port: u16) -> io::Result<u16> {
        let is_free = |port: &u16| !self.ports.contains_key(&(owner.0, *port));
        // Not the lowest free one: callers of a closed port should not reach its successor.
        let first = self.rng.random_range(10_000..30_000);
        let port = if port == 0 { (first..u16::MAX).find(is_free) } else { Some(port).filter(is_free) };
        let port = port.ok_or(ErrorKind::AddrInUse)?;
        self.ports.insert((owner.0, port), Port { owner, backlog: VecDeque::new(), waker: None });
        Ok(port)
    }

    pub(crate) fn stop_listening(&mut self, owner: ProcessId, port: u16) {
        if self.ports.get(&(owner.0, port)).is_some_and(|port| port.owner == owner)
            && let Some(port) = self.ports.remove(&(owner.0, port))
        {
            port.backlog.into_iter().for_each(|(end, _)| self.close(end));
        }
    }

    pub(crate) fn connect(&mut self, caller: ProcessId, from: SocketAddr, to: usize, port: u16) -> Handshake {
        if self.link(caller.0, to).rejects {
            return Handshake::Refused;
        }
        if self.loses(caller.0, to, 0) || self.loses(to, caller.0, 0) {
            return Handshake::Lost;
        }
        let Some(port) = self.ports.get_mut(&(to, port)) else { return Handshake::Refused };
        self.connections += 1;
        let own = (self.connections, 0);
        self.ends.extend([(own, End::new(caller)), (peer(own), End::new(port.owner))]);
        port.backlog.push_back((peer(own), from));
        port.waker.take().into_iter().for_each(Waker::wake);
        Handshake::Established(own)
    }

    /// `None` once it is closed.
    pub(crate) fn end(&mut self, id: EndId) -> Option<&mut End> {
        self.ends.get_mut(&id).filter(|end| !end.is_closed)
    }

    /// The bytes that a write may take; `None` if a write would fail.
    pub(crate) fn window(&self, id: EndId) -> Option<usize> {
        let end = self.ends.get(&id).filter(|end| !end.is_write_closed)?;
        Some(WINDOW.saturating_sub(end.outgoing_bytes + self.ends[&peer(id)].received.len()))
    }

    pub(crate) fn write(&mut self, id: EndId, bytes: &[u8]) -> io::Result<usize> {
        match self.window(id).ok_or(ErrorKind::BrokenPipe)?.min(bytes.len()) {
            0 if bytes.is_empty() => Ok(0),
            0 => Err(ErrorKind::WouldBlock.into()),
            count => {
                self.send(id, Payload::Data(bytes[..count].to_vec()));
                Ok(count)
            }
        }
    }

    pub(crate) fn peek(&mut self, id: EndId, buffer: &mut [u8]) -> io::Result<usize> {
        let end = self.end(id).ok_or(ErrorKind::NotConnected)?;
        match (end.received.is_empty(), end.is_reset, end.is_read_closed) {
            (false, ..) => (&*end.received.make_contiguous()).read(buffer),
            (true, true, _) => Err(ErrorKind::ConnectionReset.into()),
            (true, false, true) => Ok(0),
            (true, false, false) => Err(ErrorKind::WouldBlock.into()),
        }
    }

    pub(crate) fn read(&mut self, id: EndId, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.peek(id, buffer)?;
        self.end(id).into_iter().for_each(|end| drop(end.received.drain(..count)));
        self.end(peer(id)).and_then(|end| end.writer.take()).into_iter().for_each(Waker::wake);
        Ok(count)
    }

    pub(crate) fn shutdown(&mut self, id: EndId, how: Shutdown) {
        let Some(end) = self.end(id) else { return };
        end.is_read_closed |= how != Shutdown::Write;
        end.wake();
        if how != Shutdown::Read && !std::mem::replace(&mut end.is_write_closed, true) {
            self.send(id, Payload::Fin);
        }
    }

    pub(crate) fn close(&mut self, id: EndId) {
        let Some(end) = self.end(id) else { return };
        if end.received.is_empty() {
            self.shutdown(id, Shutdown::Both);
        } else {
            self.send(id, Payload::Reset);
        }
        self.forget(id);
    }

    /// Closes an end without telling its peer.
    fn forget(&mut self, id: EndId) {
        if let Some(end) = self.end(id) {
            (end.is_closed, end.is_write_closed, end.received) = (true, true, VecDeque::new());
        }
        if self.ends.get(&peer(id)).is_some_and(|end| end.is_closed) {
            self.ends.retain(|(connection, _), _| *connection != id.0);
        }
    }

    /// Closes the sockets of a process that has ended. It has sent nothing from the time `since` on.
    pub(crate) fn close_all(&mut self, process: ProcessId, since: u64) {
        self.ports.retain(|_, port| port.owner != process);
        let mut owned = Vec::new();
        for (id, end) in self.ends.iter_mut().filter(|(_, end)| end.owner == process) {
            end.outgoing.retain(|segment| segment.sent < since);
            end.outgoing_bytes = end.outgoing.iter().map(|segment| segment.payload.len()).sum();
            owned.push((*id, end.received.is_empty()));
        }
        for (id, has_read_all) in owned {
            // Its FIN may be among the segments that were removed.
            self.send(id, if has_read_all { Payload::Fin } else { Payload::Reset });
            self.forget(id);
        }
    }

    pub(crate) fn cut_power(&mut self, host: usize) {
        self.without_power.insert(host);
        for end in self.ends.values_mut().filter(|end| end.owner.0 == host) {
            (end.outgoing, end.outgoing_bytes) = (VecDeque::new(), 0);
        }
    }

    /// Resets both ends of every connection between two hosts.
    pub(crate) fn reset_between(&mut self, one: usize, other: usize) {
        let hosts = |id: &EndId| (self.ends[id].owner.0, self.ends[&peer(*id)].owner.0);
        let chosen: Vec<EndId> = self.ends.keys().filter(|id| hosts(id) == (one, other)).copied().collect();
        for id in chosen.into_iter().flat_map(|id| [id, peer(id)]) {
            self.ends.entry(id).and_modify(End::reset);
        }
    }

    fn send(&mut self, id: EndId, payload: Payload) {
        let Some((end, other)) = self.ends.get(&id).zip(self.ends.get(&peer(id))) else { return };
        let due = self.now + self.latency(end.owner.0, other.owner.0);
        self.ends.entry(id).and_modify(|end| {
            end.outgoing_bytes += payload.len();
            end.outgoing.push_back(Segment { sent: self.now, due, payload });
        });
        self.sending.insert(id);
    }

    /// Advances the time by one step, and delivers the segments that are due.
    pub(crate) fn step(&mut self) {
        self.now += 1;
        for id in std::mem::take(&mut self.sending) {
            while self.transmit(id).is_some() {}
            if self.ends.get(&id).is_some_and(|end| !end.outgoing.is_empty()) {
                self.sending.insert(id);
            }
        }
    }

    /// Transmits the first outgoing segment of an end. `None` if no segment has arrived.
    fn transmit(&mut self, id: EndId) -> Option<()> {
        let end = self.ends.get(&id)?;
        let bytes = end.outgoing.front().filter(|segment| segment.due <= self.now)?.payload.len();
        let (from, to) = (end.owner.0, self.ends[&peer(id)].owner.0);
        let (is_rejected, is_lost) = (self.link(from, to).rejects, self.loses(from, to, bytes));
        let end = self.ends.get_mut(&id)?;
        if is_rejected {
            end.reset();
            return None;
        }
        if is_lost {
            end.outgoing.front_mut()?.due = self.now + end.timeout;
            end.timeout = (end.timeout * 2).min(*RETRANSMISSION.end());
            return None;
        }
        let payload = end.outgoing.pop_front()?.payload;
        (end.timeout, end.outgoing_bytes) = (*RETRANSMISSION.start(), end.outgoing_bytes - bytes);
        (self.now, id).hash(&mut self.trace);
        let receiver = self.ends.get_mut(&peer(id))?;
        match payload {
            Payload::Data(_) if receiver.is_closed || receiver.is_reset => self.send(peer(id), Payload::Reset),
            Payload::Data(bytes) => receiver.received.extend(bytes),
            Payload::Fin => receiver.is_read_closed = true,
            Payload::Reset => receiver.reset(),
        }
        self.ends.get_mut(&peer(id))?.reader.take().into_iter().for_each(Waker::wake);
        Some(())
    }
}
