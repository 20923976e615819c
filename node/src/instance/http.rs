//! The port for HTTP. `/live`, `/ready`, `/state` and `/metrics` are for anybody; the console is for this machine, and for operators elsewhere. It only shows.
//!
//! A connection carries one request, with or without TLS. Whoever is slow or one too many is cut off, the oldest first, so that a probe always finds room.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_tls::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::console::{self, Console};
use super::door::TLS_HANDSHAKE;

const CONNECTIONS_MAX: usize = 32;
const REQUEST_BYTES_MAX: usize = 16 << 10;
const EXCHANGE_MAX: Duration = Duration::from_secs(10);

const TEXT: &str = "text/plain; version=0.0.4";
const JSON: &str = "application/json";

/// Serves until it is dropped.
pub(super) async fn serve(listener: TcpListener, console: Arc<Console>) {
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
        let exchange = tokio::time::timeout(EXCHANGE_MAX, exchange(stream, from, console.clone()));
        connections.push_back(AbortOnDropHandle::new(tokio::spawn(async move {
            if let Ok(Err(error)) = exchange.await {
                tracing::debug!(%from, %error, "request by HTTP failed");
            }
        })));
    }
}

struct Request {
    method: String,
    path: String,
    host: String,
    /// Role and password.
    login: Option<(String, String)>,
}

/// `None` for what is no request.
async fn request(stream: &mut Stream) -> io::Result<Option<Request>> {
    let mut input = Vec::with_capacity(1024);
    while input.len() < REQUEST_BYTES_MAX && stream.read_buf(&mut input).await? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; 100];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&input) {
            Ok(httparse::Status::Partial) => {}
            Ok(httparse::Status::Complete(_)) => {
                let header = |name: &str| {
                    request.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value)
                };
                let login = || {
                    let plain = String::from_utf8(
                        BASE64_STANDARD.decode(header("authorization")?.strip_prefix(b"Basic ")?).ok()?,
                    )
                    .ok()?;
                    plain.split_once(':').map(|(role, password)| (role.to_owned(), password.to_owned()))
                };
                return Ok(Some(Request {
                    method: request.method.unwrap_or_default().to_owned(),
                    path: request.path.and_then(|path| path.split('?').next()).unwrap_or_default().to_owned(),
                    host: String::from_utf8_lossy(header("host").unwrap_or_default()).into_owned(),
                    login: login(),
                }));
            }
            Err(_) => break,
        }
    }
    Ok(None)
}

/// Whether a request is meant for this machine. Under any other name a foreign page could have its visitor's browser read the console.
fn is_local(host: &str, from: IpAddr) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(host, |(name, _)| name);
    let is_loopback =
        name == "localhost" || name.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    is_loopback && from.to_canonical().is_loopback()
}

struct Answer {
    status: &'static str,
    kind: &'static str,
    /// Whole lines.
    headers: String,
    body: String,
}

fn answer(status: &'static str, kind: &'static str, body: impl Into<String>) -> Answer {
    Answer { status, kind, headers: String::new(), body: body.into() + "\n" }
}

/// What is said to one who may not see the console.
async fn refusal(request: &Request, from: IpAddr, is_encrypted: bool, console: &Console) -> Option<Answer> {
    let config = &console.config;
    if is_local(&request.host, from)
        || (config.without_tls && config.without_passwords && config.peer_tls != crate::config::PeerTls::Require)
    {
        return None;
    }
    if !is_encrypted && !config.without_tls {
        let way = if config.certificates.is_some() { "use https://" } else { "configure certificates" };
        return Some(answer("403 Forbidden", TEXT, format!("the console requires TLS except on localhost: {way}")));
    }
    match &request.login {
        Some((role, password)) if console.observed.gateway.is_viewer(role, password, from).await => None,
        _ => Some(Answer {
            headers: "WWW-Authenticate: Basic realm=\"Quorate\", charset=\"UTF-8\"\r\n".to_owned(),
            ..answer(
                "401 Unauthorized",
                TEXT,
                "log in as a superuser or a member of quorate_viewer; passwords work after quorate-admin gridSecure",
            )
        }),
    }
}

async fn respond(request: &Request, from: IpAddr, is_encrypted: bool, console: Arc<Console>) -> io::Result<Answer> {
    if !["GET", "HEAD"].contains(&&*request.method) {
        return Ok(answer("405 Method Not Allowed", TEXT, "only GET and HEAD"));
    }
    if ["/", "/console/grid", "/console/work"].contains(&&*request.path)
        && let Some(refusal) = refusal(request, from, is_encrypted, &console).await
    {
        return Ok(refusal);
    }
    Ok(match &*request.path {
        "/live" => answer("200 OK", TEXT, "live"),
        "/ready" => match console.observed.why_not_ready() {
            None => answer("200 OK", TEXT, "ready"),
            Some(why) => answer("503 Service Unavailable", TEXT, why),
        },
        "/state" => answer("200 OK", JSON, serde_json::to_string(&console.observed.probe().await)?),
        // Sizes are asked of the file system.
        "/metrics" => {
            answer("200 OK", TEXT, tokio::task::spawn_blocking(move || console.observed.metrics()).await?.trim_end())
        }
        "/" => {
            let nonce = hex::encode(rand::random::<[u8; 16]>());
            let sources =
                format!("script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src data:");
            let headers = format!("Content-Security-Policy: default-src 'none'; {sources}; frame-ancestors 'none'\r\n");
            Answer { headers, ..answer("200 OK", "text/html", console::page(&nonce)) }
        }
        "/console/grid" => answer("200 OK", JSON, console.grid().await.to_string()),
        "/console/work" => answer("200 OK", JSON, console.work().await.to_string()),
        _ => answer("404 Not Found", TEXT, "not found; available paths: /, /live, /ready, /state and /metrics"),
    })
}

async fn exchange(socket: TcpStream, from: SocketAddr, console: Arc<Console>) -> io::Result<()> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    let credentials = console.observed.credentials.as_ref().filter(|_| first == [TLS_HANDSHAKE]);
    let is_encrypted = credentials.is_some();
    let mut stream = match credentials {
        Some(credentials) => credentials.accept_browser(socket).await?,
        None => socket.into(),
    };
    let request = request(&mut stream).await?;
    let Answer { status, kind, headers, body } = match &request {
        Some(request) => respond(request, from.ip(), is_encrypted, console).await?,
        None => answer("400 Bad Request", TEXT, "this port speaks HTTP"),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}; charset=utf-8\r\nContent-Length: {}\r\n{headers}\
         Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nAllow: GET, HEAD\r\nConnection: close\r\n\r\n",
        body.len()
    );
    let body = if request.is_some_and(|request| request.method == "HEAD") { "" } else { &body };
    stream.write_all((head + body).as_bytes()).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_local_by_its_origin_and_by_the_name_that_it_was_sent_to() {
        let (here, there) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1]));
        for host in ["localhost", "localhost:7520", "127.0.0.1:7520", "[::1]", "[::1]:7520"] {
            assert!(is_local(host, here) && !is_local(host, there), "{host}");
        }
        for host in ["", "example.com:7520", "localhost.example.com", "127.0.0.1.example.com:1"] {
            assert!(!is_local(host, here), "{host}");
        }
    }
}
