//! Tests of the connections between instances: identity, ordering, timeouts, relays and the errors of failed calls.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_raft::peers::{
    CallError, Class, Identity, MESSAGE_BYTES_MAX, PREFACE, Peers, SILENCE_MAX, Service, WIRE_VERSION,
};
use quorate_raft::{FIRST_FREE_SERVICE, InstanceId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use crate::simulate;
use crate::support::{Grid, Mode, Proxy, until};

pub const ECHO: u8 = FIRST_FREE_SERVICE;
const SILENT: u8 = FIRST_FREE_SERVICE + 1;
pub const OPEN: u8 = FIRST_FREE_SERVICE + 2;

pub const GRID: Uuid = Uuid::from_u128(0xabcd);

/// The number that [`EchoService`] does not answer.
const UNANSWERED: u64 = u64::MAX;

/// Records and echoes the numbers that it receives. It delays multiples of three, and refuses numbers that end in 999.
#[derive(Default)]
pub struct EchoService {
    pub arrived: Mutex<Vec<u64>>,
}

impl Service for EchoService {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let number = u64::from_be_bytes(message[..].try_into().expect("a number"));
        self.arrived.lock().push(number);
        Box::pin(async move {
            if number == UNANSWERED {
                std::future::pending::<()>().await;
            }
            if number % 3 == 0 {
                tokio::task::yield_now().await;
            }
            match number % 1000 {
                999 => Err(format!("{number} is refused")),
                _ => Ok(message),
            }
        })
    }
}

struct SilentService;

impl Service for SilentService {
    fn call(&self, _from: Identity, _message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(std::future::pending())
    }
}

struct OpenService;

impl Service for OpenService {
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(async move { Ok(Bytes::from([&from.instance.to_be_bytes()[..], &message].concat())) })
    }

    fn allows_non_members(&self) -> bool {
        true
    }
}

pub fn identity(instance: InstanceId) -> Identity {
    Identity { grid: GRID, instance, incarnation: 1 }
}

/// Starts an instance that listens on a new address.
async fn serve(identity: Identity) -> (Peers, Arc<EchoService>, std::net::SocketAddr) {
    let peers = Peers::new(identity);
    let (echo, address) = listen(&peers).await;
    (peers, echo, address)
}

/// Registers the test services with `peers`, and accepts connections on a new address.
pub async fn listen(peers: &Peers) -> (Arc<EchoService>, std::net::SocketAddr) {
    let echo = Arc::new(EchoService::default());
    peers.register(ECHO, echo.clone());
    peers.register(SILENT, Arc::new(SilentService));
    peers.register(OPEN, Arc::new(OpenService));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let accepting = peers.clone();
    tokio::spawn(async move {
        while let Ok((stream, from)) = listener.accept().await {
            let peers = accepting.clone();
            tokio::spawn(async move { peers.accept(stream, from).await });
        }
    });
    (echo, address)
}

pub fn number(number: u64) -> Bytes {
    Bytes::from(number.to_be_bytes().to_vec())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn requests_arrive_in_order_and_responses_reach_their_callers() {
    let (_called, echo, address) = serve(identity(2)).await;
    let caller = Peers::new(identity(1));
    caller.set_address(2, &address.to_string());
    let count = 20_000;
    let calls: Vec<_> = (0..count).map(|n| caller.send(2, Class::Consensus, ECHO, number(n))).collect();
    for (n, response) in (0..count).zip(join_all(calls).await) {
        match n % 1000 {
            999 => assert_eq!(response, Err(CallError::Refused { to: 2, message: format!("{n} is refused") })),
            _ => assert_eq!(response, Ok(number(n))),
        }
    }
    assert_eq!(*echo.arrived.lock(), (0..count).collect::<Vec<u64>>());
    let response = caller.call(2, Class::Bulk, 99, Bytes::new()).await;
    assert!(response.unwrap_err().to_string().contains("there is no service 99 here"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_pair_has_two_connections_in_each_direction() {
    let grid = Grid::with_sets(2).await;
    grid.propose(crate::support::SET, 1).await;
    for from in 1..=3 {
        for to in (1..=3).filter(|to| *to != from) {
            for class in [Class::Consensus, Class::Bulk] {
                let calls = (0..50).map(|_| grid.running(from).peers.send(to, class, 200, Bytes::new()));
                for response in join_all(calls.collect::<Vec<_>>()).await {
                    assert!(matches!(response, Err(CallError::Refused { .. })), "{response:?}");
                }
            }
        }
    }
    for (pair, link) in &grid.links {
        assert_eq!(link.connections(), (2, 2), "{pair:?}");
    }
    for instance in 1..=3 {
        let incoming = grid.running(instance).peers.incoming().borrow().clone();
        let expected = (1..=3).filter(|i| *i != instance).map(|i| (i, 2)).collect();
        assert_eq!(incoming, expected);
    }
    grid.stop().await;
}

/// Sends a hand-written hello, and returns the text of the refusal.
async fn hello(address: std::net::SocketAddr, version: u16, grid: Uuid, to: InstanceId) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut out = PREFACE.to_vec();
    out.extend(version.to_be_bytes());
    out.push(0);
    out.extend(grid.as_bytes());
    out.extend(1u32.to_be_bytes());
    out.extend(1u32.to_be_bytes());
    out.extend(to.to_be_bytes());
    stream.write_all(&out).await.unwrap();
    assert_eq!(stream.read_u16().await.unwrap(), WIRE_VERSION, "the response carries the version");
    let mut text = vec![0; usize::from(stream.read_u16().await.unwrap())];
    stream.read_exact(&mut text).await.unwrap();
    String::from_utf8(text).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn non_members_are_refused_with_a_reason() {
    let (called, _echo, address) = serve(identity(2)).await;
    let other = Uuid::from_u128(0x1234);
    assert_eq!(hello(address, WIRE_VERSION, GRID, 2).await, "");
    let refusal = hello(address, WIRE_VERSION, other, 2).await;
    assert_eq!(refusal, format!("this instance belongs to grid {GRID}, not to {other}"));
    assert_eq!(hello(address, WIRE_VERSION, GRID, 7).await, "this is instance 2, not instance 7");
    assert_eq!(hello(address, 9, GRID, 2).await, format!("this instance speaks wire version {WIRE_VERSION}, not 9"));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    assert_eq!(stream.read(&mut [0; 10]).await.unwrap_or(0), 0, "another protocol gets no response");

    // The same refusals through `Peers`: the caller gets the reason.
    for (caller, to, reason) in [
        (Identity { grid: other, ..identity(1) }, 2, "belongs to grid"),
        (identity(1), 7, "this is instance 2, not instance 7"),
    ] {
        let caller = Peers::new(caller);
        caller.set_address(to, &address.to_string());
        let response = caller.call(to, Class::Bulk, ECHO, number(1)).await;
        assert!(matches!(&response, Err(CallError::NotSent { reason: r, .. }) if r.contains(reason)), "{response:?}");
        assert_eq!(caller.unreachable(to), Some(true));
        caller.shut_down().await;
    }
    assert!(called.incoming().borrow().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_open_services_respond_before_the_grid_exists() {
    let (called, _echo, address) = serve(Identity { grid: Uuid::nil(), instance: 0, incarnation: 1 }).await;
    let non_member = Peers::new(Identity { grid: Uuid::nil(), instance: 0, incarnation: 0 });
    let address = address.to_string();
    let response = non_member.call_address(&address, OPEN, Bytes::from_static(b"hi")).await.unwrap();
    assert_eq!(response, &b"\0\0\0\0hi"[..]);
    let error = non_member.call_address(&address, ECHO, number(1)).await.unwrap_err();
    assert!(error.to_string().contains("is for members of the grid"), "{error}");
    let member = Peers::new(identity(1));
    member.set_address(2, &address);
    let error = member.call(2, Class::Bulk, OPEN, Bytes::new()).await.unwrap_err();
    assert!(error.to_string().contains("does not belong to a grid yet"), "{error}");
    // After the instance joins, members can call it, and non-members are still restricted.
    called.set_identity(identity(2));
    until("the instance accepts members", || member.unreachable(2) == Some(false)).await;
    member.call(2, Class::Bulk, ECHO, number(1)).await.unwrap();
    assert!(non_member.call_address(&address, ECHO, number(1)).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_hung_peer_is_detected_and_does_not_stall_calls_to_other_peers() {
    let (hung, _, hung_address) = serve(identity(2)).await;
    let (_healthy, _, healthy_address) = serve(identity(3)).await;
    let proxy = Proxy::start().await;
    proxy.set_target(Some(hung_address));
    let caller = Peers::new(identity(1));
    caller.set_address(2, &proxy.address);
    caller.set_address(3, &healthy_address.to_string());
    caller.call(2, Class::Consensus, ECHO, number(1)).await.unwrap();
    until("the connection is registered", || hung.incoming().borrow().get(&1) == Some(&1)).await;
    // A slow response does not break the connection, as long as the peer answers pings.
    let slow = caller.send(2, Class::Consensus, SILENT, Bytes::new());
    let waited = tokio::time::timeout(SILENCE_MAX + Duration::from_secs(1), slow).await;
    assert!(waited.is_err(), "the call is pending, and the connection stays open");

    proxy.set(Mode::Frozen);
    let began = Instant::now();
    let call = tokio::spawn(caller.send(2, Class::Consensus, ECHO, number(2)));
    let mut slowest = Duration::ZERO;
    while !call.is_finished() {
        let asked = Instant::now();
        caller.call(3, Class::Consensus, ECHO, number(4)).await.unwrap();
        slowest = slowest.max(asked.elapsed());
        assert!(began.elapsed() < 3 * SILENCE_MAX, "the hung peer is not noticed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let response = call.await.unwrap();
    // Both sides have a silence timeout, and the first one to expire closes the connection.
    assert!(matches!(&response, Err(CallError::Lost { to: 2, .. })), "{response:?}");
    assert!(began.elapsed() > SILENCE_MAX - Duration::from_secs(1), "the timeout did not expire early");
    assert!(slowest < SILENCE_MAX / 2, "the other peer answered within {slowest:?}");
    assert_eq!(caller.unreachable(2), Some(true));
    assert!(matches!(caller.call(2, Class::Consensus, ECHO, number(5)).await, Err(CallError::NotSent { .. })));
    // The called side drops the silent connection too.
    until("the called side notices", || hung.incoming().borrow().is_empty()).await;
    proxy.set(Mode::Open);
    until("the link is back", || caller.unreachable(2) == Some(false)).await;
    caller.call(2, Class::Consensus, ECHO, number(7)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_call_to_a_peer_that_accepts_but_stays_silent_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let caller = Peers::new(identity(1));
    caller.set_address(2, &listener.local_addr().unwrap().to_string());
    let response = tokio::time::timeout(2 * SILENCE_MAX, caller.call(2, Class::Consensus, ECHO, number(1))).await;
    assert!(matches!(response, Ok(Err(CallError::NotSent { .. }))), "{response:?}");
    assert!(matches!(caller.call(9, Class::Bulk, ECHO, number(1)).await, Err(CallError::NotSent { to: 9, .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_call_that_was_not_sent_never_arrives() {
    let (_called, echo, address) = serve(identity(2)).await;
    let proxy = Proxy::start().await;
    proxy.set_target(Some(address));
    let caller = Peers::new(identity(1));
    caller.set_address(2, &proxy.address);
    let stop = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let callers: Vec<_> = (0..4u64)
        .map(|worker| {
            let (caller, stop) = (caller.clone(), stop.clone());
            tokio::spawn(async move {
                let (mut n, mut not_sent, mut answered) = (worker << 32, Vec::new(), Vec::new());
                while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                    let calls: Vec<_> =
                        (n..n + 20).map(|n| (n, caller.send(2, Class::Consensus, ECHO, number(n)))).collect();
                    n += 20;
                    for (n, call) in calls {
                        match call.await {
                            Err(CallError::NotSent { .. }) => not_sent.push(n),
                            Ok(_) => answered.push(n),
                            Err(_) => {}
                        }
                    }
                    tokio::task::yield_now().await;
                }
                (not_sent, answered)
            })
        })
        .collect();
    let mut cuts = 0;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(3) {
        until("the connection is up", || proxy.connections().1 > 0).await;
        proxy.set(Mode::Cut);
        cuts += 1;
        until("the connection is down", || caller.unreachable(2) == Some(true)).await;
        proxy.set(Mode::Open);
    }
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    proxy.set(Mode::Open);
    let (mut not_sent, mut answered) = (0, 0);
    let ends = join_all(callers).await;
    let arrived = echo.arrived.lock().clone();
    let known: HashSet<u64> = arrived.iter().copied().collect();
    assert_eq!(known.len(), arrived.len(), "nothing arrives twice");
    for end in ends {
        let (none, some) = end.unwrap();
        assert!(none.iter().all(|n| !known.contains(n)), "what was not sent did not arrive");
        assert!(some.iter().all(|n| known.contains(n)));
        not_sent += none.len();
        answered += some.len();
    }
    assert!(cuts > 5 && not_sent > 100 && answered > 100, "{cuts} cuts, {not_sent} not sent, {answered} answered");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn calls_end_with_the_connection_and_with_the_instance() {
    let (called, _, address) = serve(identity(2)).await;
    let caller = Peers::new(identity(1));
    caller.set_address(2, &address.to_string());
    let waiting: Vec<_> = (0..10).map(|_| caller.send(2, Class::Bulk, SILENT, Bytes::new())).collect();
    caller.call(2, Class::Bulk, ECHO, number(1)).await.unwrap();
    called.shut_down().await;
    for call in join_all(waiting).await {
        assert!(matches!(call, Err(CallError::Lost { to: 2, .. })), "{call:?}");
    }
    let (_other, _, address) = serve(Identity { incarnation: 2, ..identity(2) }).await;
    caller.set_address(2, &address.to_string());
    caller.call(2, Class::Bulk, ECHO, number(2)).await.expect("another address is another connection");
    let waiting = caller.send(2, Class::Bulk, SILENT, Bytes::new());
    caller.shut_down().await;
    assert!(matches!(waiting.await, Err(CallError::Lost { .. })));
    assert!(matches!(caller.call(2, Class::Bulk, ECHO, number(3)).await, Err(CallError::NotSent { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn messages_above_the_size_limit_are_refused() {
    let (_called, _, address) = serve(identity(2)).await;
    let caller = Peers::new(identity(1));
    caller.set_address(2, &address.to_string());
    let largest = Bytes::from(vec![3; MESSAGE_BYTES_MAX]);
    let response = caller.call(2, Class::Bulk, OPEN, largest.slice(4..)).await.unwrap();
    assert_eq!(response.len(), MESSAGE_BYTES_MAX);
    let response = caller.call(2, Class::Bulk, OPEN, largest.clone()).await;
    assert!(
        matches!(response, Err(CallError::Refused { .. })),
        "an answer above the limit is an error, not a broken connection"
    );
    let response = caller.call(2, Class::Bulk, OPEN, Bytes::from(vec![0; MESSAGE_BYTES_MAX + 1])).await;
    assert!(matches!(response, Err(CallError::NotSent { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_relayed_call_reaches_its_target_at_most_once() {
    let (target, echo, address) = serve(identity(2)).await;
    let (relay, _, relay_address) = serve(identity(3)).await;
    // The caller's address for its peer refuses connections.
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let caller = Peers::new(identity(1));
    caller.set_address(2, &closed);
    let alone = caller.call_with_relay(2, ECHO, number(1)).await;
    assert!(matches!(alone, Err(CallError::NotSent { to: 2, .. })), "{alone:?}");

    caller.set_address(3, &relay_address.to_string());
    caller.call(3, Class::Bulk, ECHO, number(1)).await.unwrap();
    let unknown = caller.call_with_relay(2, ECHO, number(2)).await;
    assert!(matches!(unknown, Err(CallError::NotSent { to: 2, .. })), "the relay has no address either: {unknown:?}");
    relay.set_address(2, &address.to_string());
    relay.call(2, Class::Bulk, ECHO, number(0)).await.unwrap();
    assert_eq!(caller.call_with_relay(2, ECHO, number(3)).await, Ok(number(3)));
    let refused = caller.call_with_relay(2, ECHO, number(999)).await;
    assert_eq!(refused, Err(CallError::Refused { to: 2, message: "999 is refused".into() }));
    assert_eq!(*echo.arrived.lock(), [0, 3, 999]);
    // A long message is relayed too.
    let long = Bytes::from(vec![7; 1 << 20]);
    let response = caller.call_with_relay(2, OPEN, long.clone()).await.unwrap();
    assert!(
        response.ends_with(&long) && response.starts_with(&3_u32.to_be_bytes()),
        "the third instance is the one that calls"
    );

    // A call that is in progress when the target stops may have been received.
    let waiting = tokio::spawn({
        let caller = caller.clone();
        async move { caller.call_with_relay(2, ECHO, number(UNANSWERED)).await }
    });
    until("the request is relayed", || echo.arrived.lock().last() == Some(&UNANSWERED)).await;
    target.shut_down().await;
    let lost = waiting.await.unwrap();
    assert!(matches!(lost, Err(CallError::Lost { to: 2, .. })), "{lost:?}");
}

#[test]
fn a_silent_link_is_bypassed_early_but_a_peer_that_pauses_is_waited_for() {
    simulate(async || {
        let grid = Grid::start(3).await;
        let caller = &grid.running(1).peers;
        for instance in 1..=3 {
            grid.running(instance).peers.register(ECHO, Arc::new(EchoService::default()));
        }
        for (from, to) in [(1, 2), (1, 3), (3, 2)] {
            grid.running(from).peers.call(to, Class::Bulk, ECHO, number(1)).await.unwrap();
        }
        grid.isolate(2, Mode::Frozen);
        let resume = async {
            tokio::time::sleep(SILENCE_MAX * 2 / 3).await;
            grid.links[&(3, 2)].set(Mode::Open);
            tokio::time::sleep(Duration::from_millis(100)).await;
            grid.isolate(2, Mode::Open);
        };
        assert_eq!(tokio::join!(caller.call_with_relay(2, ECHO, number(2)), resume).0, Ok(number(2)));

        // On a slow link, a long message takes time to drain.
        grid.links[&(1, 2)].set(Mode::Frozen);
        let drain = async {
            tokio::time::sleep(SILENCE_MAX * 2 / 3).await;
            grid.links[&(1, 2)].set(Mode::Open);
        };
        grid.running(2).peers.register(OPEN, Arc::new(OpenService));
        assert!(tokio::join!(caller.call_with_relay(2, OPEN, vec![0; 40 << 10].into()), drain).0.is_ok());
        tokio::time::sleep(SILENCE_MAX).await;

        grid.links[&(1, 2)].set(Mode::Frozen);
        let began = Instant::now();
        let lost = caller.call_with_relay(2, ECHO, number(4)).await;
        assert!(matches!(lost, Err(CallError::Lost { to: 2, .. })), "{lost:?}");
        assert_eq!(caller.call_with_relay(2, ECHO, number(5)).await, Ok(number(5)));
        assert!(began.elapsed() < SILENCE_MAX * 2 / 3, "{:?}", began.elapsed());
        grid.stop().await;
    });
}
