//! The HTTP listener. The health probes, `/state` and `/metrics` are public; the read-only console needs
//! [access](console::access).
//!
//! A connection carries one request, with or without TLS. Slow and surplus connections are closed, the oldest first,
//! so that a probe always gets through.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use quorate_platform::{Listener, Socket};
use quorate_supervisor::operator::TLS_HANDSHAKE;
use quorate_tls::Stream;
use serde::Serialize;
use tokio_util::task::AbortOnDropHandle;

use super::console::access::Refusal;
use super::console::{self, Console};

const CONNECTIONS_MAX: usize = 32;
const REQUEST_BYTES_MAX: usize = 16 << 10;
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const LIVE_TIMEOUT: Duration = Duration::from_secs(4);

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Serves until the future is dropped.
pub(super) async fn serve(listener: Listener, console: Arc<Console>) {
    let warner = console.clone();
    let _warning = AbortOnDropHandle::new(tokio::spawn(async move { warner.log_login_warning().await }));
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
        let exchange = tokio::time::timeout(EXCHANGE_TIMEOUT, exchange(stream, from, console.clone()));
        connections.push_back(AbortOnDropHandle::new(tokio::spawn(async move {
            if let Ok(Err(error)) = exchange.await {
                tracing::debug!(%from, %error, "request by HTTP failed");
            }
        })));
    }
}

#[derive(Clone)]
struct Connection {
    console: Arc<Console>,
    from: IpAddr,
    is_encrypted: bool,
}

async fn exchange(socket: Socket, from: SocketAddr, console: Arc<Console>) -> io::Result<()> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    let credentials = console.monitor.credentials.as_ref().filter(|_| first == [TLS_HANDSHAKE]);
    let is_encrypted = credentials.is_some();
    let stream: Stream = match credentials {
        Some(credentials) => credentials.accept_browser(socket).await?,
        None => socket.into(),
    };
    let service = TowerToHyperService::new(routes(Connection { console, from: from.ip(), is_encrypted }));
    let mut builder = Builder::new(TokioExecutor::new()).http1_only();
    builder.http1().keep_alive(false).half_close(true).title_case_headers(true).max_buf_size(REQUEST_BYTES_MAX);
    builder.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

fn routes(connection: Connection) -> Router {
    let paths = "not found; available paths: /, /live, /ready, /serving, /leader/DATABASE, /state and /metrics";
    Router::new()
        .route("/", get(page))
        .route("/console/grid", get(async |State(it): State<Connection>| json(&it.console.grid().await)))
        .route("/console/work", get(async |State(it): State<Connection>| json(&it.console.activity().await)))
        .route("/console/placement", get(async |State(it): State<Connection>| json(&it.console.placement().await)))
        // This guards only the routes above it.
        .route_layer(middleware::from_fn_with_state(connection.clone(), guard))
        .route("/live", get(live))
        .route(
            "/ready",
            get(async |State(it): State<Connection>| probe_response("ready", it.console.monitor.why_not_ready())),
        )
        .route(
            "/serving",
            get(async |State(it): State<Connection>| probe_response("serving", it.console.monitor.why_not_serving())),
        )
        .route("/leader/{database}", get(leader))
        .route("/state", get(async |State(it): State<Connection>| json(&it.console.monitor.probe().await)))
        .route("/metrics", get(metrics))
        .fallback(async move || text(StatusCode::NOT_FOUND, paths))
        .method_not_allowed_fallback(async || text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD"))
        .layer(middleware::map_response(add_common_headers))
        .with_state(connection)
}

async fn add_common_headers(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn guard(State(connection): State<Connection>, request: Request, next: Next) -> Response {
    let (Connection { console, from, is_encrypted }, (head, body)) = (connection, request.into_parts());
    match console.admit(&head, from, is_encrypted).await {
        Ok(()) => next.run(Request::from_parts(head, body)).await,
        Err(Refusal::NeedsTls) => {
            let remedy = if console.config.certificates.is_some() { "use https://" } else { "configure certificates" };
            text(StatusCode::FORBIDDEN, &format!("the console requires TLS except on localhost: {remedy}"))
        }
        Err(Refusal::NeedsLogin) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"Quorate\", charset=\"UTF-8\"")];
            let remedy =
                "log in as a superuser or a member of quorate_viewer; passwords work after quorate-admin gridSecure";
            (challenge, text(StatusCode::UNAUTHORIZED, remedy)).into_response()
        }
    }
}

async fn page() -> Response {
    let nonce = hex::encode(rand::random::<[u8; 16]>());
    let sources = format!("script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src data:");
    let policy = [(header::CONTENT_SECURITY_POLICY, format!("default-src 'none'; {sources}; frame-ancestors 'none'"))];
    (policy, respond(StatusCode::OK, "text/html; charset=utf-8", &console::page(&nonce))).into_response()
}

fn probe_response(word: &str, why_not: Option<String>) -> Response {
    why_not.map_or_else(|| text(StatusCode::OK, word), |why| text(StatusCode::SERVICE_UNAVAILABLE, &why))
}

async fn leader(State(connection): State<Connection>, Path(database): Path<String>) -> Response {
    probe_response("leader", connection.console.monitor.why_not_leading(&database))
}

/// Depends on no other instance, since a restart would not bring a majority back.
async fn live(State(connection): State<Connection>) -> Response {
    let probed = tokio::time::timeout(LIVE_TIMEOUT, connection.console.monitor.probe()).await;
    probe_response(
        "live",
        probed.map_or_else(|_| Some("the consensus threads do not respond".to_owned()), |it| it.fault),
    )
}

async fn metrics(State(connection): State<Connection>) -> Response {
    // Reading sizes from the file system blocks.
    match quorate_platform::spawn_blocking(move || connection.console.monitor.metrics()).await {
        Ok(metrics) => text(StatusCode::OK, metrics.trim_end()),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

fn respond(status: StatusCode, content_type: &'static str, body: &str) -> Response {
    (status, [(header::CONTENT_TYPE, content_type)], format!("{body}\n")).into_response()
}

fn text(status: StatusCode, body: &str) -> Response {
    respond(status, TEXT, body)
}

fn json(value: &impl Serialize) -> Response {
    match serde_json::to_string(value) {
        Ok(body) => respond(StatusCode::OK, "application/json; charset=utf-8", &body),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}
