//! A local mock of the part of S3 that backups need, with injectable faults. It checks no signatures.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use url::Url;

const BUCKET: &str = "bucket";
/// The objects in one page of a listing. Few, so that listings have several pages.
const LISTED_MAX: usize = 3;
/// The response timeout for the clients of [`S3::location`].
const TIMEOUT: Duration = Duration::from_secs(2);

/// How a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    /// The request is served normally.
    Good,
    /// 503, and nothing is done.
    Failing,
    /// 403, and nothing is done.
    Denying,
    /// The request takes effect, but gets no response.
    Slow,
    /// The request takes effect, and the connection ends in the middle of the response.
    CutOff,
}

#[derive(Debug, Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    /// Taken in turn, round and round.
    behaviors: Vec<Behavior>,
    served: Vec<Behavior>,
}

/// See the module's text. It ends when it is dropped.
#[derive(Debug)]
pub struct S3 {
    port: u16,
    state: Arc<Mutex<State>>,
    _server: JoinSet<()>,
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("nobody panics with the lock")
}

impl S3 {
    /// With one empty bucket.
    ///
    /// # Panics
    /// When no port is to be had.
    pub async fn start() -> S3 {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("some port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let (state, mut server) = (Arc::<Mutex<State>>::default(), JoinSet::new());
        let shared = state.clone();
        server.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, shared.clone()));
                while connections.try_join_next().is_some() {}
            }
        });
        S3 { port, state, _server: server }
    }

    /// As `dbBackup -to` takes it. Without signatures no credentials are looked for anywhere.
    #[must_use]
    pub fn location(&self) -> String {
        format!("{}&skip_signature=true&timeout={}s", self.signed_location(), TIMEOUT.as_secs())
    }

    /// Its URL.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// A location for which requests are signed. The instances need static keys, or they look for credentials.
    #[must_use]
    pub fn signed_location(&self) -> String {
        format!("s3://{BUCKET}/backups?endpoint={}", self.endpoint())
    }

    /// Requests are served in these ways in turn from now on.
    pub fn set_behaviors(&self, behaviors: &[Behavior]) {
        lock(&self.state).behaviors = behaviors.to_vec();
    }

    /// Whether some request was served in this way.
    #[must_use]
    pub fn has_served(&self, behavior: Behavior) -> bool {
        lock(&self.state).served.contains(&behavior)
    }

    /// All objects, by key.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        lock(&self.state).objects.clone()
    }

    /// Writes an object behind the clients' backs.
    pub fn put(&self, key: &str, content: Bytes) {
        lock(&self.state).objects.insert(key.to_owned(), content);
    }
}

/// Serves one request per connection.
async fn serve(mut stream: TcpStream, state: Arc<Mutex<State>>) -> anyhow::Result<()> {
    let (method, url, body, from, must_create) = request(&mut stream).await?;
    let (behavior, (mut status, mut body)) = {
        let mut state = lock(&state);
        let turn = state.served.len().checked_rem(state.behaviors.len());
        let behavior = turn.map_or(Behavior::Good, |turn| state.behaviors[turn]);
        state.served.push(behavior);
        let answer = match behavior {
            Behavior::Failing => error(503, "SlowDown"),
            Behavior::Denying => error(403, "AccessDenied"),
            _ if must_create && state.objects.contains_key(&url.path()[BUCKET.len() + 2..]) => {
                error(412, "PreconditionFailed")
            }
            _ => respond(&mut state.objects, &method, &url, body),
        };
        (behavior, answer)
    };
    // The client requests the truncated part again.
    let range = from.filter(|from| status == 200 && *from < body.len()).map(|from| {
        let range = format!("Content-Range: bytes {from}-{}/{}\r\n", body.len() - 1, body.len());
        (status, body) = (206, body.slice(from..));
        range
    });
    let head = format!(
        "HTTP/1.1 {status} -\r\nConnection: close\r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n{}Content-Length: {}\r\n\r\n",
        range.unwrap_or_default(),
        body.len()
    );
    if method == "HEAD" {
        body.clear();
    }
    let whole = [head.as_bytes(), &body].concat();
    match behavior {
        Behavior::Slow => drop(stream.read(&mut [0]).await),
        Behavior::CutOff => stream.write_all(&whole[..whole.len() - body.len().div_ceil(2).max(1)]).await?,
        _ => stream.write_all(&whole).await?,
    }
    Ok(())
}

/// Method, address, body, the first byte that is wanted, and whether the object must not exist.
async fn request(stream: &mut TcpStream) -> anyhow::Result<(String, Url, Bytes, Option<usize>, bool)> {
    let mut read = Vec::new();
    loop {
        ensure!(stream.read_buf(&mut read).await? > 0, "the client has left");
        let mut headers = [httparse::EMPTY_HEADER; 32];
        let mut request = httparse::Request::new(&mut headers);
        let httparse::Status::Complete(head) = request.parse(&read)? else { continue };
        let header = |name| {
            let found = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
            str::from_utf8(found.value).ok()
        };
        let length: usize = header("content-length").unwrap_or("0").parse()?;
        let from = header("range").and_then(|range| range.strip_prefix("bytes=")?.split_once('-')?.0.parse().ok());
        if read.len() >= head + length {
            let url = Url::parse("http://s3")?.join(request.path.context("no path")?)?;
            let (method, must_create) = (request.method.context("no method")?, header("if-none-match") == Some("*"));
            return Ok((method.to_owned(), url, read[head..].to_vec().into(), from, must_create));
        }
        read.reserve(head + length - read.len());
    }
}

fn error(status: u16, code: &str) -> (u16, Bytes) {
    (status, format!("<Error><Code>{code}</Code></Error>").into())
}

fn respond(objects: &mut BTreeMap<String, Bytes>, method: &str, url: &Url, body: Bytes) -> (u16, Bytes) {
    let Some(key) = url.path()[1..].strip_prefix(BUCKET) else { return error(404, "NoSuchBucket") };
    let option = |name| url.query_pairs().find(|(other, _)| other == name).unwrap_or_default().1.into_owned();
    match (method, key.trim_start_matches('/')) {
        ("GET", "") if option("delimiter") == "/" => (200, list_folders(objects, &option("prefix")).into()),
        ("GET", "") => {
            let from = option("continuation-token").max(option("start-after") + "\0");
            (200, list(objects, &option("prefix"), &from).into())
        }
        ("GET" | "HEAD", key) => {
            objects.get(key).map_or_else(|| error(404, "NoSuchKey"), |object| (200, object.clone()))
        }
        ("PUT", key) => {
            objects.insert(key.to_owned(), body);
            (200, Bytes::new())
        }
        ("DELETE", key) => {
            objects.remove(key);
            (204, Bytes::new())
        }
        ("POST", "") => {
            let (asked, mut deleted) = (String::from_utf8_lossy(&body), String::new());
            for (key, _) in asked.split("<Key>").skip(1).filter_map(|rest| rest.split_once("</Key>")) {
                objects.remove(key);
                let _ = write!(deleted, "<Deleted><Key>{key}</Key></Deleted>");
            }
            (200, format!("<DeleteResult>{deleted}</DeleteResult>").into())
        }
        _ => error(501, "NotImplemented"),
    }
}

fn list(objects: &BTreeMap<String, Bytes>, prefix: &str, from: &str) -> String {
    let mut fitting = objects.iter().filter(|(key, _)| key.starts_with(prefix) && key.as_str() >= from);
    let mut listed = String::new();
    for (key, object) in fitting.by_ref().take(LISTED_MAX) {
        let (size, time) = (object.len(), "2026-01-01T00:00:00Z");
        let _ = write!(
            listed,
            "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>"
        );
    }
    listed.extend(fitting.next().map(|(key, _)| format!("<NextContinuationToken>{key}</NextContinuationToken>")));
    format!("<ListBucketResult>{listed}</ListBucketResult>")
}

/// The response to a listing with the delimiter `/`.
fn list_folders(objects: &BTreeMap<String, Bytes>, prefix: &str) -> String {
    let folders = objects.keys().filter_map(|key| Some(key.strip_prefix(prefix)?.split_once('/')?.0));
    let mut listed = String::new();
    for folder in std::collections::BTreeSet::from_iter(folders) {
        let _ = write!(listed, "<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>");
    }
    format!("<ListBucketResult>{listed}</ListBucketResult>")
}
