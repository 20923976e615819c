//! An operator's gRPC connection. The ports of a supervisor and of an instance accept and refuse it in the same way.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_management::service;
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tonic::transport::server::Connected;

/// The first byte that a TLS client sends.
pub const TLS_HANDSHAKE: u8 = 22;

/// The keepalive interval and timeout of an operator's connection.
pub const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));

/// The time limit for delivering a refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Refuses a connection in HTTP/2: sends the mandatory empty SETTINGS frame, then a GOAWAY frame with no processed
/// stream, the code ENHANCE_YOUR_CALM, and `text`.
pub async fn refuse_operator(mut stream: Stream, text: &str) -> io::Result<()> {
    let mut frames = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
    frames.extend_from_slice(&(text.len() as u32 + 8).to_be_bytes()[1..]);
    frames.extend_from_slice(&[7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 11]);
    frames.extend_from_slice(text.as_bytes());
    let response = async {
        stream.write_all(&frames).await?;
        stream.shutdown().await?;
        // Closing with unread input would reset the connection and discard the refusal.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
    };
    tokio::time::timeout(REFUSAL_TIMEOUT, response).await?
}

/// An operator's connection, which counts against the connection limit.
pub struct Operator {
    /// The socket.
    pub stream: Stream,
    caller: service::Caller,
    _permit: OwnedSemaphorePermit,
}

impl Operator {
    /// Holds `permit` until the connection is dropped.
    pub fn new(stream: Stream, caller: service::Caller, permit: OwnedSemaphorePermit) -> Operator {
        Operator { stream, caller, _permit: permit }
    }
}

impl Connected for Operator {
    type ConnectInfo = service::Caller;

    fn connect_info(&self) -> service::Caller {
        self.caller.clone()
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

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
