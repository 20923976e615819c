//! The calling side of a peer connection. It connects, reconnects, and matches responses to calls.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use quorate_platform::Socket;
use quorate_tls::{Protocol, Stream};
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::frame::{
    Frame, Hello, Kind, READ_BYTES, READ_RESERVE, WriteBuffer, read_hello_response, yield_to_ready_tasks,
};
use super::handshake::{self, HandshakeError, Peer};
use super::{CallError, Class, MESSAGE_BYTES_MAX, Peers, SILENCE_MAX, Shared, relay, server};
use crate::tick::{IDLE_TICK, aligned_tick};
use crate::types::InstanceId;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(250);
/// The longest pause between attempts while either side refuses the other. Only an operator can fix that.
const RETRY_REFUSED: Duration = Duration::from_secs(1);
/// How often the link checks for silence, and sends a ping if one is needed.
const PING_INTERVAL: Duration = IDLE_TICK.saturating_mul(2);
/// On a slow but healthy link, a message longer than this can delay a ping in the socket's buffer.
const LONG_MESSAGE_BYTES: usize = 32 << 10;

/// The calls that await responses. Frames are queued and calls are failed under this lock, so a call that failed with
/// `NotSent` is never sent later.
#[derive(Default)]
struct Calls {
    waiting: HashMap<u64, oneshot::Sender<Result<Bytes, CallError>>>,
    last: u64,
    connected: bool,
    /// The peer, as identified by the handshake.
    peer: Option<Peer>,
    /// While the link is down: why the connection broke or the last attempt to connect failed.
    down_reason: Option<String>,
    closed: bool,
}

/// One connection to a peer. Dropping it ends its task.
pub(super) struct Link {
    to: InstanceId,
    queue: mpsc::UnboundedSender<Frame>,
    calls: Arc<Mutex<Calls>>,
    _stop: DropGuard,
}

impl Link {
    pub(super) fn open(shared: &Arc<Shared>, to: InstanceId, class: Class, address: String) -> Self {
        let (queue, frames) = mpsc::unbounded_channel();
        let calls = Arc::<Mutex<Calls>>::default();
        let stop = shared.stop.child_token();
        let hello = Hello { class: Hello::class(class), from: *shared.identity.read(), to };
        let task = LinkTask { to, address, hello, calls: calls.clone(), shared: Arc::downgrade(shared) };
        let run = task.run(frames, stop.clone());
        match shared.bulk_runtime.get().filter(|_| class == Class::Bulk) {
            Some(runtime) => drop(shared.tasks.spawn_on(run, runtime)),
            None => shared.spawn(run),
        }
        Self { to, queue, calls, _stop: stop.drop_guard() }
    }

    pub(super) fn is_down(&self) -> bool {
        self.calls.lock().down_reason.is_some()
    }

    pub(super) fn peer(&self) -> Option<Peer> {
        self.calls.lock().peer
    }

    /// Whether the peer has accepted the connection and it is still open.
    pub(super) fn is_connected(&self) -> bool {
        self.calls.lock().connected
    }

    /// Queues a request. While the peer is known to be down, requests fail at once.
    pub(super) fn send(&self, service: u8, message: Bytes) -> Call {
        let to = self.to;
        let refuse = |reason: &str| Call::failed(CallError::NotSent { to, reason: reason.to_owned() });
        if message.len() > MESSAGE_BYTES_MAX {
            return refuse(&format!("the message has {} bytes", message.len()));
        }
        let mut calls = self.calls.lock();
        if calls.closed {
            return refuse("this instance is shutting down");
        }
        if let Some(reason) = &calls.down_reason {
            return refuse(&format!("the last attempt to connect failed: {reason}"));
        }
        calls.last += 1;
        let call = calls.last;
        if self.queue.send(Frame { kind: Kind::Request, service, call, message }).is_err() {
            return refuse("this instance is shutting down");
        }
        let (response, response_rx) = oneshot::channel();
        calls.waiting.insert(call, response);
        drop(calls);
        Call { state: State::Waiting { to, number: call, calls: self.calls.clone(), response_rx } }
    }
}

/// The future of a call's response. Dropping it abandons the call, but the peer may still receive the request.
#[must_use = "a call's answer says whether it was sent"]
pub struct Call {
    state: State,
}

enum State {
    Failed(Option<CallError>),
    Waiting {
        to: InstanceId,
        number: u64,
        calls: Arc<Mutex<Calls>>,
        response_rx: oneshot::Receiver<Result<Bytes, CallError>>,
    },
}

impl Call {
    pub(super) fn failed(error: CallError) -> Self {
        Self { state: State::Failed(Some(error)) }
    }
}

impl Future for Call {
    type Output = Result<Bytes, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.state {
            State::Failed(error) => Poll::Ready(Err(error.take().expect("a future is not polled after its end"))),
            State::Waiting { to, response_rx, .. } => Pin::new(response_rx).poll(context).map(|response| {
                response.unwrap_or_else(|_| Err(CallError::Lost { to: *to, reason: "the connection has ended".into() }))
            }),
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let State::Waiting { number, calls, response_rx, .. } = &self.state
            && !response_rx.is_terminated()
        {
            calls.lock().waiting.remove(number);
        }
    }
}

struct LinkTask {
    to: InstanceId,
    address: String,
    hello: Hello,
    calls: Arc<Mutex<Calls>>,
    shared: Weak<Shared>,
}

/// The pause before the next attempt to connect. It grows while attempts keep failing in the same way. It resets when
/// handshake refusals begin or end, so the link reconnects quickly once a refused peer restarts.
struct ReconnectBackoff {
    next: Duration,
    refused: bool,
}

impl ReconnectBackoff {
    const fn new(refused: bool) -> Self {
        Self { next: RETRY_FIRST, refused }
    }

    fn next_pause(&mut self, refused: bool) -> Duration {
        if refused != self.refused {
            *self = Self::new(refused);
        }
        let last = if refused { RETRY_REFUSED } else { RETRY_MAX };
        let pause = self.next;
        self.next = (pause * 2).min(last);
        pause
    }
}

impl LinkTask {
    async fn run(self, mut frames: mpsc::UnboundedReceiver<Frame>, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.stay_connected(&mut frames) => {}
        }
        self.calls.lock().closed = true;
        self.fail_calls(&mut frames, "this instance is shutting down", |to, reason| CallError::Lost { to, reason });
    }

    async fn stay_connected(&self, frames: &mut mpsc::UnboundedReceiver<Frame>) {
        let mut pause = ReconnectBackoff::new(false);
        loop {
            let mut buffer = BytesMut::with_capacity(READ_BYTES);
            let refused = match self.connect_and_admit(&mut buffer).await {
                Ok(stream) => {
                    let since = Instant::now();
                    {
                        let mut calls = self.calls.lock();
                        (calls.connected, calls.down_reason) = (true, None);
                    }
                    let reason = match self.run_connection(stream, buffer, frames).await {
                        Ok(()) => return,
                        Err(error) => error.to_string(),
                    };
                    tracing::debug!(peer = self.to, %reason, "connection lost");
                    // The connection may have stalled, and then broken before a ping could detect the stall.
                    if !self.calls.lock().waiting.is_empty()
                        && let Some(shared) = self.shared.upgrade()
                    {
                        shared.mtu_probes.suspect(self.to);
                    }
                    self.fail_calls(frames, &reason, |to, reason| CallError::Lost { to, reason });
                    if since.elapsed() > RETRY_MAX {
                        // The connection worked for a while, so reconnect at once.
                        pause = ReconnectBackoff::new(false);
                        continue;
                    }
                    false
                }
                Err(failure) => {
                    // None of the queued requests was sent.
                    self.fail_calls(frames, &failure.to_string(), |to, reason| CallError::NotSent { to, reason });
                    self.warn_refused(&failure);
                    matches!(failure, HandshakeError::RefusedByPeer(reason) | HandshakeError::RefusedLocally(reason) if reason != server::NO_GRID)
                }
            };
            tokio::time::sleep(pause.next_pause(refused)).await;
        }
    }

    /// Connects, performs the handshake and admits the peer.
    async fn connect_and_admit(&self, buffer: &mut BytesMut) -> Result<Stream, HandshakeError> {
        // If `Peers` has been dropped, this connection is no longer needed.
        let shared = self.shared.upgrade().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected))?;
        let on_accepted = || {
            shared.exited.send_if_modified(|exited| exited.remove(&self.to));
        };
        let (stream, peer) = connect_with_handshake(&shared, &self.address, &self.hello, buffer, on_accepted)
            .await
            .inspect_err(|failure| {
                if let HandshakeError::Disconnected(error) = failure
                    && error.kind() == io::ErrorKind::ConnectionRefused
                {
                    shared.exited.send_if_modified(|exited| exited.insert(self.to));
                }
            })?;
        // Set the peer before admitting it, so that a concurrent `drop_refused_connections` sees this connection.
        self.calls.lock().peer = Some(peer);
        shared.admit(&peer).map_err(HandshakeError::RefusedLocally)?;
        Ok(stream)
    }

    fn warn_refused(&self, failure: &HandshakeError) {
        let (what, reason) = match failure {
            HandshakeError::Disconnected(_) => return,
            HandshakeError::RefusedByPeer(reason) => ("another instance refused the connection", reason),
            HandshakeError::RefusedLocally(reason) => ("refused to connect to another instance", reason),
        };
        if let Some(shared) = self.shared.upgrade()
            && let Some(tries) = shared.warnings.count(&self.address, reason)
        {
            tracing::warn!(peer = self.to, address = self.address, reason, tries, "{what}");
        }
    }

    /// Carries calls until the connection breaks (`Err`) or the link is dropped (`Ok`).
    async fn run_connection(
        &self,
        stream: Stream,
        mut buffer: BytesMut,
        frames: &mut mpsc::UnboundedReceiver<Frame>,
    ) -> Result<(), io::Error> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut out = WriteBuffer::default();
        let mut ping = std::pin::pin!(aligned_tick(PING_INTERVAL));
        let mut last_activity = Instant::now();
        // A ping's call number is its send time in microseconds since `opened`. The pong echoes it.
        let opened = last_activity;
        let measures_latency = self.hello.class == Hello::class(Class::Consensus);
        let mut has_sent_since_tick = false;
        // When the oldest unanswered ping was sent.
        let mut ping_sent_at: Option<Instant> = None;
        // Checks whether the peer responds through a third instance (a relay). Runs only while the oldest unanswered
        // ping is overdue.
        let mut relay_probe: Option<BoxFuture<'static, bool>> = None;
        // When a long message was last taken from the queue, or partly written.
        let mut long_message_sent_at: Option<Instant> = None;
        // `unpinged_bytes` counts the bytes sent since the last ping. `bytes_ahead` has, for each unanswered ping, the
        // bytes sent between the previous ping and that one.
        let (mut unpinged_bytes, mut bytes_ahead) = (0, VecDeque::new());
        loop {
            buffer.reserve(READ_RESERVE);
            tokio::select! {
                written = out.write(&mut writer), if !out.is_empty() => {
                    written?;
                    // A peer that keeps reading a long message is alive. Short messages prove nothing, because they fit
                    // into the socket buffers of a hung peer.
                    if !out.is_empty() {
                        last_activity = Instant::now();
                        (long_message_sent_at, relay_probe) = (Some(last_activity), None);
                    }
                }
                read = reader.read_buf(&mut buffer) => {
                    if read? == 0 {
                        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the peer closed the connection"));
                    }
                    (last_activity, relay_probe) = (Instant::now(), None);
                    while let Some(frame) = Frame::take(&mut buffer)? {
                        if frame.kind == Kind::Pong
                            && let Some(bytes) = bytes_ahead.pop_front()
                            && let Some(shared) = self.shared.upgrade()
                        {
                            let sent = opened + Duration::from_micros(frame.call).min(last_activity - opened);
                            shared.latencies.note(self.to, sent, bytes);
                        }
                        self.complete_call(frame);
                    }
                }
                frame = frames.recv(), if !out.is_full() => {
                    let Some(frame) = frame else { return Ok(()) };
                    has_sent_since_tick = true;
                    let mut bytes = frame.message.len();
                    out.put(&frame);
                    yield_to_ready_tasks().await;
                    while !out.is_full() && let Ok(frame) = frames.try_recv() {
                        bytes += frame.message.len();
                        out.put(&frame);
                    }
                    unpinged_bytes += bytes;
                    if bytes > LONG_MESSAGE_BYTES {
                        long_message_sent_at = Some(Instant::now());
                    }
                }
                Some(responds) = OptionFuture::from(relay_probe.as_mut()) => {
                    if responds {
                        if let Some(shared) = self.shared.upgrade() {
                            shared.mtu_probes.note_relay_fallback(self.to);
                        }
                        return Err(io::Error::new(io::ErrorKind::TimedOut, "stalled, while a third instance reaches the peer"));
                    }
                    relay_probe = None;
                }
                () = &mut ping => {
                    ping.set(aligned_tick(PING_INTERVAL));
                    if last_activity.elapsed() > SILENCE_MAX {
                        return Err(io::Error::new(io::ErrorKind::TimedOut, format!("silent for {SILENCE_MAX:?}")));
                    }
                    ping_sent_at.take_if(|at| *at <= last_activity);
                    if ping_sent_at.is_some() && let Some(shared) = self.shared.upgrade() {
                        shared.mtu_probes.suspect(self.to);
                        let may_be_draining = long_message_sent_at.is_some_and(|at| at.elapsed() < SILENCE_MAX);
                        if relay_probe.is_none() && !may_be_draining && self.hello.class == Hello::class(Class::Bulk) {
                            relay_probe = Some(relay::responds_via_relay(Peers { shared }, self.to).boxed());
                        }
                    }
                    // Ping an idle connection even if the peer is responsive: the peer closes silent connections.
                    let needs_ping = !std::mem::take(&mut has_sent_since_tick) || last_activity.elapsed() > PING_INTERVAL / 2;
                    if needs_ping {
                        ping_sent_at.get_or_insert_with(Instant::now);
                    }
                    if needs_ping || measures_latency {
                        bytes_ahead.extend(measures_latency.then(|| std::mem::take(&mut unpinged_bytes)));
                        let call = opened.elapsed().as_micros() as u64;
                        out.put(&Frame { kind: Kind::Ping, service: 0, call, message: Bytes::new() });
                    }
                }
            }
        }
    }

    fn complete_call(&self, frame: Frame) {
        let result = match frame.kind {
            Kind::Response => Ok(frame.message),
            Kind::Refusal => {
                Err(CallError::Refused { to: self.to, message: String::from_utf8_lossy(&frame.message).into_owned() })
            }
            Kind::Request | Kind::Ping | Kind::Pong => return,
        };
        let caller = self.calls.lock().waiting.remove(&frame.call);
        if let Some(caller) = caller {
            drop(caller.send(result));
        }
    }

    /// Fails all sent and queued calls. New calls fail until the link reconnects.
    fn fail_calls(
        &self,
        frames: &mut mpsc::UnboundedReceiver<Frame>,
        reason: &str,
        error: impl Fn(InstanceId, String) -> CallError,
    ) {
        let mut calls = self.calls.lock();
        (calls.connected, calls.peer, calls.down_reason) = (false, None, Some(reason.to_owned()));
        while frames.try_recv().is_ok() {}
        let waiting = std::mem::take(&mut calls.waiting);
        drop(calls);
        for (_, caller) in waiting {
            drop(caller.send(Err(error(self.to, reason.to_owned()))));
        }
    }
}

/// Connects as a member of the grid, and performs the handshake.
pub(super) async fn connect_with_handshake(
    shared: &Shared,
    address: &str,
    hello: &Hello,
    buffer: &mut BytesMut,
    on_accepted: impl FnOnce(),
) -> Result<(Stream, Peer), HandshakeError> {
    let mut stream = connect(shared, address, hello, on_accepted).await.map_err(|error| match error.kind() {
        // TLS reports `InvalidData` when either side rejects a certificate.
        io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData => {
            HandshakeError::RefusedByPeer(error.to_string())
        }
        _ => HandshakeError::Disconnected(error),
    })?;
    let handshake = handshake::initiate(shared, &mut stream, buffer, hello.to);
    let peer = tokio::time::timeout(CONNECT_TIMEOUT, handshake).await.map_err(io::Error::from)??;
    Ok((stream, peer))
}

/// Connects and sends the hello. Calls `on_accepted` once the TCP connection is established, even if the hello is then
/// refused.
pub(super) async fn connect(
    shared: &Shared,
    address: &str,
    hello: &Hello,
    on_accepted: impl FnOnce(),
) -> Result<Stream, io::Error> {
    let attempt = async {
        let socket = Socket::connect(address).await?;
        on_accepted();
        let mut stream = match shared.credentials.get() {
            Some(credentials) => credentials.connect(socket, Protocol::Peer).await?,
            None => socket.into(),
        };
        hello.write(&mut stream).await?;
        read_hello_response(&mut stream).await?;
        Ok(stream)
    };
    tokio::time::timeout(CONNECT_TIMEOUT, attempt).await.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {CONNECT_TIMEOUT:?}")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_back_off_further_after_refusals_and_reset_after_a_restart() {
        let mut pause = ReconnectBackoff::new(false);
        let mut wait = |refused: bool, times: usize| -> Vec<u128> {
            (0..times).map(|_| pause.next_pause(refused).as_millis()).collect()
        };
        assert_eq!(wait(false, 6), [20, 40, 80, 160, 250, 250]);
        assert_eq!(wait(true, 8), [20, 40, 80, 160, 320, 640, 1000, 1000]);
        assert_eq!(wait(false, 2), [20, 40], "its process has ended");
        assert_eq!(wait(true, 2), [20, 40]);
    }
}
