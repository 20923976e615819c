//! A TCP proxy that injects network faults and counts requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_platform::{Listener, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::sync::watch;

/// How a proxy treats its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Open,
    /// Existing connections break, and new ones break immediately.
    Cut,
    /// Connections stay open and accept bytes, but deliver nothing.
    Frozen,
    /// Imitates a wrong MTU: a connection stalls permanently at its first request that is larger than a packet.
    LargePacketLoss,
    /// All data is delayed by at least 100 ms.
    Slow,
}

const PACKET_BYTES: usize = 1400;

struct Shared {
    target: Mutex<Option<SocketAddr>>,
    mode: watch::Sender<Mode>,
    /// Requests forwarded, by service.
    requests: [AtomicU64; 256],
    connections: AtomicU64,
    open: AtomicU64,
    /// A service, and a countdown of its requests. The connection is cut when the count reaches zero.
    cut_at: Mutex<Option<(u8, u64)>>,
    /// The service whose next response is to be lost.
    unanswered: Mutex<Option<u8>>,
}

/// A proxy. Its address stays the same when its target changes.
pub struct Proxy {
    pub address: String,
    shared: Arc<Shared>,
    accepting: tokio::task::JoinHandle<()>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.shared.mode.send_replace(Mode::Cut);
    }
}

impl Proxy {
    pub async fn start() -> Self {
        let listener = Listener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let shared = Arc::new(Shared {
            target: Mutex::new(None),
            mode: watch::channel(Mode::Open).0,
            requests: [const { AtomicU64::new(0) }; 256],
            connections: AtomicU64::new(0),
            open: AtomicU64::new(0),
            cut_at: Mutex::new(None),
            unanswered: Mutex::new(None),
        });
        let accepting = tokio::spawn(accept(listener, shared.clone()));
        Self { address, shared, accepting }
    }

    /// Sets the address that connections are forwarded to. With `None`, new connections are closed at once.
    pub fn set_target(&self, target: Option<SocketAddr>) {
        *self.shared.target.lock() = target;
    }

    pub fn set(&self, mode: Mode) {
        self.shared.mode.send_replace(mode);
    }

    /// Drops the `count`th request to `service` from now on, and cuts its connection.
    pub fn cut_at(&self, service: u8, count: u64) {
        *self.shared.cut_at.lock() = Some((service, count));
    }

    /// Whether the cut requested by [`Proxy::cut_at`] has happened.
    pub fn has_cut(&self) -> bool {
        self.shared.cut_at.lock().is_none()
    }

    /// Changes the call number of the next request to `service`, so that the caller ignores the response.
    pub fn lose_next_response(&self, service: u8) {
        *self.shared.unanswered.lock() = Some(service);
    }

    pub fn requests(&self, service: u8) -> u64 {
        self.shared.requests[usize::from(service)].load(Ordering::SeqCst)
    }

    /// The total number of connections, and the number that are open now.
    pub fn connections(&self) -> (u64, u64) {
        (self.shared.connections.load(Ordering::SeqCst), self.shared.open.load(Ordering::SeqCst))
    }
}

async fn accept(listener: Listener, shared: Arc<Shared>) {
    while let Ok((caller, _)) = listener.accept().await {
        let target = *shared.target.lock();
        let Some(target) = target else { continue };
        if *shared.mode.borrow() == Mode::Cut {
            continue;
        }
        let shared = shared.clone();
        tokio::spawn(async move {
            let Ok(called) = Socket::connect(target.to_string()).await else { return };
            caller.set_nodelay(true).unwrap();
            shared.connections.fetch_add(1, Ordering::SeqCst);
            shared.open.fetch_add(1, Ordering::SeqCst);
            let ((from_caller, to_caller), (from_called, to_called)) = (split(caller), split(called));
            let mut mode = shared.mode.subscribe();
            let cut = async move { drop(mode.wait_for(|mode| *mode == Mode::Cut).await) };
            tokio::select! {
                () = forward(from_caller, to_called, &shared, true) => {}
                () = forward(from_called, to_caller, &shared, false) => {}
                () = cut => {}
            }
            shared.open.fetch_sub(1, Ordering::SeqCst);
        });
    }
}

async fn forward(mut from: ReadHalf<Socket>, mut to: WriteHalf<Socket>, shared: &Shared, counts: bool) {
    let mut mode = shared.mode.subscribe();
    let mut buffer = vec![0; 64 << 10];
    let mut frames = Frames::default();
    loop {
        let length = match from.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(length) => length,
        };
        // Check the mode after reading, so that data sent after a mode change is always subject to it.
        match mode.wait_for(|mode| *mode != Mode::Frozen).await {
            Ok(now) if *now != Mode::Cut => {}
            _ => return,
        }
        if *mode.borrow() == Mode::Slow {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        if counts && length > PACKET_BYTES && *mode.borrow() == Mode::LargePacketLoss {
            return std::future::pending().await;
        }
        if counts && !frames.take(&mut buffer[..length], shared) {
            return;
        }
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

impl Shared {
    /// Counts a request. Returns `false` if the connection must be cut at this request.
    fn count(&self, service: u8) -> bool {
        self.requests[usize::from(service)].fetch_add(1, Ordering::SeqCst);
        let mut cut_at = self.cut_at.lock();
        if let Some((of, left)) = cut_at.as_mut()
            && *of == service
        {
            *left -= 1;
            if *left == 0 {
                *cut_at = None;
                return false;
            }
        }
        true
    }
}

/// Parses the stream of a connection: a 35-byte hello, then frames that begin with a length (4), kind (1) and service
/// (1).
#[derive(Default)]
struct Frames {
    seen: usize,
    head: Vec<u8>,
    /// Bytes of the current frame still to come.
    rest: usize,
    /// Whether to change the next byte, which is the first of the call number.
    is_misnumbered: bool,
}

const HELLO: usize = 35;

impl Frames {
    fn take(&mut self, mut bytes: &mut [u8], shared: &Shared) -> bool {
        let hello = HELLO.saturating_sub(self.seen).min(bytes.len());
        self.seen += hello;
        bytes = &mut bytes[hello..];
        while !bytes.is_empty() {
            if self.rest > 0 {
                bytes[0] ^= u8::from(std::mem::take(&mut self.is_misnumbered));
                let skip = self.rest.min(bytes.len());
                self.rest -= skip;
                bytes = &mut bytes[skip..];
                continue;
            }
            self.head.push(bytes[0]);
            bytes = &mut bytes[1..];
            if self.head.len() == 6 {
                let length = u32::from_be_bytes([self.head[0], self.head[1], self.head[2], self.head[3]]);
                let (kind, service) = (self.head[4], self.head[5]);
                self.head.clear();
                self.rest = length as usize - 2;
                self.is_misnumbered = kind == 0 && shared.unanswered.lock().take_if(|of| *of == service).is_some();
                if kind == 0 && !shared.count(service) {
                    return false;
                }
            }
        }
        true
    }
}
