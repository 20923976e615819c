//! The one port for operators and peers: the first bytes of a connection say which it is.
//!
//! Peers are served on the runtime of consensus, operators' gRPC on the other one. Clients of SQL that come here are told where to go.
//!
//! However many connections come, they leave room for the instance's files and its peers: there is a limit to operators, and one to connections that have not
//! said what they are. Peers do that at once, so it is the one silent for longest that has to go.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_management::service::{AdminService, Port};
use quorate_proto::admin::AdminServer;
use quorate_raft::peers::{HELLO_BYTES, PREFACE, Peers, is_partial_hello};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// A connection that has not said what it is within this time is closed.
const SPEAK_WITHIN: Duration = Duration::from_secs(10);

/// An operator's connection is looked after so often, and closed when it does not answer for so long.
const ALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));

/// Accepts until `stop`; returns once operators' requests have ended. There may be `most` operators, and as many connections that have not said what
/// they are.
pub async fn serve<P: Port>(
    listener: std::net::TcpListener,
    consensus: tokio::runtime::Handle,
    peers: Peers,
    port: Arc<P>,
    sql_address: Arc<str>,
    most: usize,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (operators, accepted) = mpsc::channel(16);
    let accepting = consensus.spawn(accept(listener, peers, operators, sql_address, most, stop.clone()));
    // A socket is driven by the runtime that registers it, so it is registered here.
    let incoming = ReceiverStream::new(accepted)
        .map(|(stream, place)| Ok::<_, io::Error>(Operator { stream: TcpStream::from_std(stream?)?, _place: place }));
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(ALIVE.0))
        .http2_keepalive_timeout(Some(ALIVE.1))
        .add_service(AdminServer::new(AdminService::new(port)))
        .serve_with_incoming_shutdown(incoming, stop.cancelled_owned())
        .await?;
    accepting.await??;
    Ok(())
}

async fn accept(
    listener: std::net::TcpListener,
    peers: Peers,
    operators: mpsc::Sender<(io::Result<std::net::TcpStream>, OwnedSemaphorePermit)>,
    sql_address: Arc<str>,
    most: usize,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let places = Arc::new(Semaphore::new(most));
    // Each lasts until its connection has said what it is; if it goes before, so does the connection.
    let mut silent: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    loop {
        let (stream, from) = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Out of file descriptors, most likely: without a pause this would spin.
                    tracing::error!(%error, "accept a connection of a peer or an operator");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            },
        };
        silent.retain(|waits| !waits.is_closed());
        if silent.len() >= most {
            silent.pop_front();
        }
        let (waits, sent_away) = oneshot::channel();
        silent.push_back(waits);
        let (peers, operators, sql_address) = (peers.clone(), operators.clone(), sql_address.clone());
        let places = places.clone();
        tokio::spawn(async move {
            let identified = tokio::select! {
                identified = tokio::time::timeout(SPEAK_WITHIN, identify(stream, &sql_address)) => identified,
                _ = sent_away => return tracing::debug!(%from, "too many connections say nothing, this one for longest"),
            };
            match identified {
                Ok(Ok(Some((Caller::Peer, stream)))) => peers.accept(stream, from).await,
                Ok(Ok(Some((Caller::Operator, stream)))) => match places.try_acquire_owned() {
                    // The other runtime must drive the operators' sockets.
                    Ok(place) => drop(operators.send((stream.into_std(), place)).await),
                    Err(_) => drop(tokio::time::timeout(REFUSED_WITHIN, refuse_operator(stream, most)).await),
                },
                Ok(Ok(None)) => {}
                Ok(Err(error)) => tracing::debug!(%from, %error, "connection ended before it said what it is"),
                Err(_) => tracing::debug!(%from, "connection did not say what it is"),
            }
        });
    }
}

/// Who may call here.
#[derive(Debug, PartialEq, Eq)]
enum Caller {
    Peer,
    Operator,
}

/// What a client of HTTP/2 sends first. Its server waits for all of it without a limit.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Finds out who calls. A client of SQL hears where to go, and there is nothing else to say to it, nor anything to others.
async fn identify(stream: TcpStream, sql_address: &str) -> io::Result<Option<(Caller, TcpStream)>> {
    let mut room = [0; HELLO_BYTES];
    Ok(match peek(&stream, &mut room).await? {
        first if first.starts_with(PREFACE) => Some((Caller::Peer, stream)),
        first if first.starts_with(HTTP2_PREFACE) => Some((Caller::Operator, stream)),
        // It begins with the length of its first message.
        [0, ..] => {
            point_to_sql(stream, sql_address).await?;
            None
        }
        _ => None,
    })
}

/// An operator's connection, which takes one of the places for them.
struct Operator {
    stream: TcpStream,
    _place: OwnedSemaphorePermit,
}

impl Connected for Operator {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for Operator {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Operator {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// How long an operator who is refused may take to hear it.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);

/// Tells an operator's tool in HTTP/2 that there are too many: an empty SETTINGS frame, which comes first on any connection, and a GOAWAY frame that names
/// no request as taken, the reason ENHANCE_YOUR_CALM, and a text.
async fn refuse_operator(mut stream: TcpStream, most: usize) -> io::Result<()> {
    let text = format!("this instance serves {most} operators at a time: end some, or ask another instance");
    let mut frames = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
    frames.extend_from_slice(&(text.len() as u32 + 8).to_be_bytes()[1..]);
    frames.extend_from_slice(&[7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 11]);
    frames.extend_from_slice(text.as_bytes());
    stream.write_all(&frames).await?;
    stream.shutdown().await?;
    // What it sends must be read, or the operating system takes back what it was told.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

/// Between two looks at a client that has begun to speak.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Looks at the first bytes without taking them, until whoever serves the connection would not have to wait for more.
async fn peek<'a>(stream: &TcpStream, room: &'a mut [u8]) -> io::Result<&'a [u8]> {
    loop {
        let seen = stream.peek(room).await?;
        if seen == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let is_partial_preface = seen < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&room[..seen]);
        if !is_partial_preface && !is_partial_hello(&room[..seen]) {
            return Ok(&room[..seen]);
        }
        // What has come stays readable: only time brings more.
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Requests for encryption, which come before the first message of a session.
const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;

/// Tells a client of SQL which port is meant for it, in its own protocol.
async fn point_to_sql(mut stream: TcpStream, sql_address: &str) -> Result<(), io::Error> {
    loop {
        let length = stream.read_u32().await?;
        if !(8..=10_000).contains(&length) {
            return Ok(());
        }
        let request = stream.read_u32().await?;
        let mut rest = vec![0; length as usize - 8];
        stream.read_exact(&mut rest).await?;
        if !matches!(request, SSL_REQUEST | GSS_REQUEST) {
            break;
        }
        stream.write_all(b"N").await?;
    }
    let fields = format!(
        "SFATAL\0VFATAL\0C08P01\0Mthis is the port for quorate-admin and for other instances\0HSQL is served at {sql_address}.\0\0"
    );
    let mut answer = vec![b'E'];
    answer.extend_from_slice(&(fields.len() as u32 + 4).to_be_bytes());
    answer.extend_from_slice(fields.as_bytes());
    stream.write_all(&answer).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_raft::peers::WIRE_VERSION;

    use super::*;

    /// What is made of a connection that has sent this; `None` while more is waited for.
    async fn taken_for(sent: &[u8]) -> Option<Option<Caller>> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut caller = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected");
        caller.write_all(sent).await.expect("sent");
        let (called, _) = listener.accept().await.expect("accepted");
        called.readable().await.expect("it has come");
        let identified = tokio::task::unconstrained(identify(called, "")).now_or_never()?;
        Some(identified.expect("it is open").map(|(caller, _)| caller))
    }

    #[tokio::test]
    async fn a_connection_counts_as_silent_until_its_opening_is_whole() {
        let mut hello = [&PREFACE[..], &WIRE_VERSION.to_be_bytes()].concat();
        hello.resize(HELLO_BYTES, 0);
        let of_another_version = [&PREFACE[..], &[1, 9]].concat();
        for (opening, caller) in
            [(&hello[..], Caller::Peer), (&of_another_version, Caller::Peer), (HTTP2_PREFACE, Caller::Operator)]
        {
            for length in 1..opening.len() {
                assert_eq!(taken_for(&opening[..length]).await, None, "{length} bytes of a {caller:?}");
            }
            assert_eq!(taken_for(opening).await, Some(Some(caller)));
        }
        assert_eq!(taken_for(b"G").await, Some(None));
    }
}
