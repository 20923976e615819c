//! Single calls from processes that may not belong to the grid. They are used to bootstrap a grid and to join one.
//!
//! Any client that reaches the port can make such a call, so these calls are strictly limited: one short request for
//! each connection, a deadline for the whole exchange, and few connections at once. Members' connections do not count
//! against these limits.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_tls::Stream;
use tokio::io::AsyncWriteExt as _;

use super::frame::{CLASS_SINGLE_CALL, Frame, Hello, Kind};
use super::{Identity, Shared, link};

/// The largest request, in bytes. The full list of a grid's initial members is smaller.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The deadline for the request and response that follow the handshake. It is long enough for the round of consensus
/// that admits a new instance.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const CONCURRENT_CALLS_MAX: usize = 64;

pub(super) async fn call(shared: &Shared, address: &str, service: u8, message: Bytes) -> Result<Bytes, io::Error> {
    if message.len() > MESSAGE_BYTES_MAX {
        let text = format!("a message of {} bytes is too long for a single call", message.len());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let from = *shared.identity.read();
    let mut stream = link::connect(shared, address, &Hello { class: CLASS_SINGLE_CALL, from, to: 0 }, || {}).await?;
    let mut out = BytesMut::new();
    Frame { kind: Kind::Request, service, call: 1, message }.put(&mut out);
    stream.write_all(&out).await?;
    stream.flush().await?;
    let response = Frame::read(&mut stream, &mut BytesMut::new(), super::MESSAGE_BYTES_MAX).await?;
    match response.kind {
        Kind::Response => Ok(response.message),
        _ => Err(io::Error::other(String::from_utf8_lossy(&response.message).into_owned())),
    }
}

/// Serves one call, and closes the connection.
pub(super) async fn serve(shared: &Shared, mut stream: Stream, from: Identity) -> Result<(), io::Error> {
    let exchange = async {
        let request = Frame::read(&mut stream, &mut BytesMut::new(), MESSAGE_BYTES_MAX).await?;
        let Frame { service, call, message, .. } = request;
        let handler = shared.services.read().get(&service).cloned();
        let result = match handler {
            Some(handler) if handler.allows_non_members() => handler.call(from, message).await,
            Some(_) => Err(format!("service {service} is for members of the grid")),
            None => Err(format!("there is no service {service} here")),
        };
        let (kind, message) = match result {
            Ok(message) => (Kind::Response, message),
            Err(text) => (Kind::Refusal, text.into()),
        };
        let mut out = BytesMut::new();
        Frame { kind, service, call, message }.put(&mut out);
        stream.write_all(&out).await?;
        stream.shutdown().await
    };
    tokio::time::timeout(EXCHANGE_TIMEOUT, exchange).await.map_err(io::Error::from)?
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpStream};
    use uuid::Uuid;

    use super::*;
    use crate::peers::Peers;

    #[tokio::test(start_paused = true)]
    async fn a_silent_non_member_is_disconnected_after_the_exchange_timeout() {
        let non_member = Identity { grid: Uuid::nil(), instance: 0, incarnation: 1 };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (caller, called) = tokio::join!(TcpStream::connect(address), listener.accept());
        let began = tokio::time::Instant::now();
        let ended = serve(&Peers::new(non_member).shared, called.unwrap().0.into(), non_member).await;
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(began.elapsed() < EXCHANGE_TIMEOUT + Duration::from_secs(1), "{:?}", began.elapsed());
        assert_eq!(caller.unwrap().read(&mut [0; 10]).await.unwrap(), 0, "the connection has ended");
    }
}
