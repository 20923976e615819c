//! The called side of a peer connection. It validates the caller, and dispatches its requests to the services.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quorate_tls::Stream;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::frame::{
    CLASS_SINGLE_CALL, Frame, Hello, Kind, READ_BYTES, READ_RESERVE, WriteBuffer, write_hello_response,
    yield_to_ready_tasks,
};
use super::handshake::{self, HandshakeError, Peer};
use super::{Identity, MESSAGE_BYTES_MAX, Peers, SILENCE_MAX, Shared, WIRE_VERSION, mtu_probe, non_members, relay};
use crate::tick::aligned_tick;
use crate::types::InstanceId;

/// The time that a caller has to send its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on requests in progress on one connection. At the limit, reading pauses until some complete.
const CALLS_MAX: usize = 16_384;

/// The limit on buffered response bytes for a peer that does not read them. At the limit, reading pauses.
const OUT_BYTES_MAX: usize = 64 << 20;

/// The refusal from an instance that has not joined a grid yet. Callers retry it without the long back-off.
pub(super) const NO_GRID: &str = "this instance does not belong to a grid yet";

/// Serves a connection until it closes. `end` is cancelled if the peer is refused later.
pub(super) async fn serve(
    shared: &Arc<Shared>,
    mut stream: Stream,
    address: SocketAddr,
    end: &CancellationToken,
) -> Result<(), io::Error> {
    stream.socket().set_nodelay(true)?;
    let hello = tokio::time::timeout(HELLO_TIMEOUT, Hello::read(&mut stream)).await.map_err(io::Error::from)??;
    let own = *shared.identity.read();
    let admission = match hello {
        Err(version) => Err(format!("this instance speaks wire version {WIRE_VERSION}, not {version}")),
        Ok(hello) if hello.class == CLASS_SINGLE_CALL => match shared.non_member_permits.try_acquire() {
            Ok(permit) => Ok((hello, Some(permit))),
            Err(_) => Err("too many connections from instances that have not joined the grid: try again".to_owned()),
        },
        Ok(hello) if own.grid.is_nil() => {
            if !hello.from.grid.is_nil() {
                *shared.caller_before_join.lock() = Some((hello.from, Instant::now()));
            }
            Err(NO_GRID.to_owned())
        }
        Ok(hello) => {
            match check_identity(&own, &hello).or_else(|| shared.registry.refusal_without_handshake(hello.from)) {
                Some(refusal) => Err(refusal),
                None => Ok((hello, None)),
            }
        }
    };
    write_hello_response(&mut stream, admission.as_ref().err().map(String::as_str)).await?;
    let hello = match admission {
        Ok((hello, None)) => hello,
        Ok((hello, Some(_permit))) => return non_members::serve(shared, stream, hello.from).await,
        Err(reason) => {
            warn_refused(shared, address, &reason);
            return Ok(());
        }
    };
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    let peer = match handshake::accept(shared, &mut stream, &mut buffer, hello.from).await {
        Ok(peer) => peer,
        Err(HandshakeError::Disconnected(error)) => return Err(error),
        Err(HandshakeError::RefusedByPeer(reason) | HandshakeError::RefusedLocally(reason)) => {
            warn_refused(shared, address, &reason);
            return Ok(());
        }
    };
    // Register before admitting the peer, so that a concurrent `drop_refused_connections` sees this connection.
    let _registration = Registration::new(shared, peer, end);
    if let Err(reason) = shared.admit(&peer) {
        warn_refused(shared, address, &reason);
        return Ok(());
    }
    run_connection(shared, stream, buffer, hello.from).await
}

pub(super) fn warn_refused(shared: &Shared, address: SocketAddr, reason: &str) {
    if shared.identity.read().grid.is_nil() {
        // Before it joins a grid, this instance cannot know who should be calling. The caller logs its own warning.
        tracing::debug!(%address, reason, "refused a peer connection");
    } else if let Some(tries) = shared.warnings.count(&address.ip().to_string(), reason) {
        tracing::warn!(%address, reason, tries, "refused a peer connection");
    }
}

/// Keeps an inbound connection registered until it is dropped.
struct Registration<'a> {
    shared: &'a Shared,
    instance: InstanceId,
    number: u64,
}

impl<'a> Registration<'a> {
    fn new(shared: &'a Shared, peer: Peer, end: &CancellationToken) -> Self {
        let instance = peer.instance;
        let number = shared.inbound.lock().insert(peer, end.clone());
        shared.incoming.send_modify(|peers| *peers.entry(instance).or_default() += 1);
        Self { shared, instance, number }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.shared.inbound.lock().remove(self.number);
        self.shared.incoming.send_modify(|peers| {
            if let Some(count) = peers.get_mut(&self.instance) {
                *count -= 1;
                if *count == 0 {
                    peers.remove(&self.instance);
                }
            }
        });
    }
}

/// The inbound connections, each with the token that closes it.
#[derive(Default)]
pub(super) struct InboundConnections {
    open: HashMap<u64, (Peer, CancellationToken)>,
    last: u64,
}

impl InboundConnections {
    fn insert(&mut self, peer: Peer, end: CancellationToken) -> u64 {
        self.last += 1;
        self.open.insert(self.last, (peer, end));
        self.last
    }

    fn remove(&mut self, number: u64) {
        self.open.remove(&number);
    }

    /// Closes the connections of the peers that do not satisfy `is_admitted`.
    pub(super) fn retain(&self, is_admitted: impl Fn(&Peer) -> bool) {
        self.open.values().filter(|(peer, _)| !is_admitted(peer)).for_each(|(_, end)| end.cancel());
    }
}

fn check_identity(own: &Identity, hello: &Hello) -> Option<String> {
    if hello.from.grid != own.grid {
        return Some(format!("this instance belongs to grid {}, not to {}", own.grid, hello.from.grid));
    }
    if hello.to != own.instance {
        return Some(format!("this is instance {}, not instance {}", own.instance, hello.to));
    }
    None
}

async fn run_connection(
    shared: &Arc<Shared>,
    stream: Stream,
    mut buffer: BytesMut,
    from: Identity,
) -> Result<(), io::Error> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut out = WriteBuffer::default();
    let mut responses: FuturesUnordered<PendingResponse> = FuturesUnordered::new();
    let mut timer = std::pin::pin!(aligned_tick(SILENCE_MAX / 4));
    let mut last_activity = Instant::now();
    loop {
        while responses.len() < CALLS_MAX
            && let Some(frame) = Frame::take(&mut buffer)?
        {
            if let Some(response) = dispatch(shared, from, frame, &mut out) {
                responses.push(response);
            }
        }
        buffer.reserve(READ_RESERVE);
        let may_read = responses.len() < CALLS_MAX && out.len() < OUT_BYTES_MAX;
        tokio::select! {
            written = out.write(&mut writer), if !out.is_empty() => written?,
            read = reader.read_buf(&mut buffer), if may_read => {
                if read? == 0 {
                    return Ok(());
                }
                last_activity = Instant::now();
            }
            Some(frame) = responses.next() => {
                out.put(&frame);
                yield_to_ready_tasks().await;
                while let Some(Some(frame)) = responses.next().now_or_never() {
                    out.put(&frame);
                }
            }
            () = &mut timer => {
                timer.set(aligned_tick(SILENCE_MAX / 4));
                // A live peer constantly sends requests or pings. Without this timeout, a partitioned peer's connection
                // would stay open.
                if !may_read {
                    last_activity = Instant::now();
                } else if last_activity.elapsed() > SILENCE_MAX {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, format!("instance {} is silent", from.instance)));
                }
            }
        }
    }
}

/// A request in progress.
struct PendingResponse {
    service: u8,
    call: u64,
    work: BoxFuture<'static, Result<Bytes, String>>,
}

impl Future for PendingResponse {
    type Output = Frame;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Frame> {
        // Bypass tokio's cooperative budget. If the budget were used up, this request would not start, and later ones
        // could overtake it.
        let work = std::pin::pin!(tokio::task::unconstrained(&mut self.work));
        let Poll::Ready(result) = work.poll(context) else { return Poll::Pending };
        Poll::Ready(response_frame(self.service, self.call, result))
    }
}

/// Starts a request by polling it once, so that requests start in their order of arrival. A response that is already
/// ready goes straight to `out`.
fn dispatch(shared: &Arc<Shared>, from: Identity, frame: Frame, out: &mut WriteBuffer) -> Option<PendingResponse> {
    let Frame { kind, service, call, message } = frame;
    match kind {
        Kind::Request => {
            let handler = shared.services.read().get(&service).cloned();
            let work = match handler {
                Some(handler) => handler.call(from, message),
                None if service == relay::SERVICE => relay::forward(Peers { shared: shared.clone() }, message),
                None if service == mtu_probe::SERVICE => {
                    Box::pin(std::future::ready(Ok(shared.mtu_probes.handle_request(message))))
                }
                None => refused(format!("there is no service {service} here")),
            };
            let mut response = PendingResponse { service, call, work };
            match Pin::new(&mut response).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(frame) => out.put(&frame),
                Poll::Pending => return Some(response),
            }
        }
        Kind::Ping => out.put(&Frame { kind: Kind::Pong, service, call, message: Bytes::new() }),
        Kind::Response | Kind::Refusal | Kind::Pong => {}
    }
    None
}

fn refused(text: String) -> BoxFuture<'static, Result<Bytes, String>> {
    Box::pin(std::future::ready(Err(text)))
}

fn response_frame(service: u8, call: u64, result: Result<Bytes, String>) -> Frame {
    match result {
        Ok(message) if message.len() > MESSAGE_BYTES_MAX => {
            let text = format!("the answer of service {service} has {} bytes", message.len());
            Frame { kind: Kind::Refusal, service, call, message: text.into() }
        }
        Ok(message) => Frame { kind: Kind::Response, service, call, message },
        Err(text) => Frame { kind: Kind::Refusal, service, call, message: text.into() },
    }
}
