//! The port for probes and for Prometheus: `/live`, `/ready` and `/metrics`. It only shows, and asks nobody who they are.
//!
//! A connection carries one request. Whoever is slow or one too many is cut off, the oldest first, so that a probe always finds room.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::metrics::Observed;

const CONNECTIONS_MAX: usize = 32;
const REQUEST_BYTES_MAX: usize = 16 << 10;
const EXCHANGE_MAX: Duration = Duration::from_secs(10);

/// Serves until it is dropped.
pub(super) async fn serve(listener: TcpListener, observed: Arc<Observed>) {
    let mut connections: VecDeque<AbortOnDropHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            // Out of file descriptors, most likely: without a pause this would spin.
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= CONNECTIONS_MAX {
            connections.pop_front();
        }
        let exchange = tokio::time::timeout(EXCHANGE_MAX, exchange(stream, observed.clone()));
        connections.push_back(AbortOnDropHandle::new(tokio::spawn(async move {
            if let Ok(Err(error)) = exchange.await {
                tracing::debug!(%from, %error, "request by HTTP failed");
            }
        })));
    }
}

/// Method and path; `None` for what is no request.
async fn request(stream: &mut TcpStream) -> io::Result<Option<(String, String)>> {
    let mut input = Vec::with_capacity(1024);
    while input.len() < REQUEST_BYTES_MAX && stream.read_buf(&mut input).await? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; 100];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&input) {
            Ok(httparse::Status::Partial) => {}
            Ok(httparse::Status::Complete(_)) => {
                let path = request.path.and_then(|path| path.split('?').next());
                return Ok(request.method.zip(path).map(|(method, path)| (method.to_owned(), path.to_owned())));
            }
            Err(_) => break,
        }
    }
    Ok(None)
}

async fn exchange(mut stream: TcpStream, observed: Arc<Observed>) -> io::Result<()> {
    let request = request(&mut stream).await?;
    let request = request.as_ref().map(|(method, path)| (method.as_str(), path.as_str()));
    let (status, body) = match request {
        Some(("GET" | "HEAD", "/live")) => ("200 OK", "live\n".to_owned()),
        Some(("GET" | "HEAD", "/ready")) => match observed.why_not_ready() {
            None => ("200 OK", "ready\n".to_owned()),
            Some(why) => ("503 Service Unavailable", format!("{why}\n")),
        },
        // Sizes are asked of the file system.
        Some(("GET" | "HEAD", "/metrics")) => {
            ("200 OK", tokio::task::spawn_blocking(move || observed.metrics()).await?)
        }
        Some(("GET" | "HEAD", _)) => ("404 Not Found", "there are /live, /ready and /metrics\n".to_owned()),
        Some(_) => ("405 Method Not Allowed", "only GET and HEAD\n".to_owned()),
        None => ("400 Bad Request", "this port speaks HTTP\n".to_owned()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {}\r\nAllow: GET, HEAD\r\nConnection: close\r\n\r\n",
        body.len()
    );
    let body = if matches!(request, Some(("HEAD", _))) { "" } else { &body };
    stream.write_all((head + body).as_bytes()).await?;
    stream.shutdown().await
}
