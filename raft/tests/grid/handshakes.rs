//! Tests of the handshake: peers of different versions, and processes on stale copies of a data directory.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use bytes::Bytes;
use quorate_levels::{FIRST_LEVEL, NEWEST_LEVEL};
use quorate_raft::peers::{CallError, Class, Identity, PREFACE, Peers, WIRE_VERSION};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::peers::{ECHO, GRID, OPEN, identity, listen, number};
use crate::support::{eventually, until};

const HANDSHAKE: u8 = 14;

/// The length of a hello after the preface and the version.
const HELLO_REST: usize = 29;

const CONSENSUS: u8 = 0;
const SINGLE_CALL: u8 = 2;

const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;
const REFUSAL: u8 = 2;
const PING: u8 = 3;
const PONG: u8 = 4;

/// A hand-written peer connection that imitates a binary of another version.
struct RawConnection(TcpStream);

impl RawConnection {
    /// Sends a hello from instance 1 to instance 2. The error is the text of the refusal.
    async fn connect(address: SocketAddr, class: u8, incarnation: u32) -> Result<Self, String> {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut out = PREFACE.to_vec();
        out.extend(WIRE_VERSION.to_be_bytes());
        out.push(class);
        out.extend(GRID.as_bytes());
        [1, incarnation, 2].into_iter().for_each(|number| out.extend(number.to_be_bytes()));
        stream.write_all(&out).await.unwrap();
        assert_eq!(stream.read_u16().await.unwrap(), WIRE_VERSION);
        let mut refusal = vec![0; usize::from(stream.read_u16().await.unwrap())];
        stream.read_exact(&mut refusal).await.unwrap();
        if refusal.is_empty() { Ok(Self(stream)) } else { Err(String::from_utf8(refusal).unwrap()) }
    }

    async fn send(&mut self, kind: u8, service: u8, message: &[u8]) {
        let mut out = (message.len() as u32 + 10).to_be_bytes().to_vec();
        out.extend([kind, service]);
        out.extend(7_u64.to_be_bytes());
        out.extend(message);
        self.0.write_all(&out).await.unwrap();
    }

    /// The kind, service, call number and message of the next frame. `None` if the connection has closed.
    async fn receive(&mut self) -> Option<(u8, u8, u64, Vec<u8>)> {
        let length = self.0.read_u32().await.ok()? as usize;
        let (kind, service, call) =
            (self.0.read_u8().await.ok()?, self.0.read_u8().await.ok()?, self.0.read_u64().await.ok()?);
        let mut message = vec![0; length - 10];
        self.0.read_exact(&mut message).await.ok()?;
        Some((kind, service, call, message))
    }

    async fn call(&mut self, service: u8, message: &[u8]) -> Option<(u8, Vec<u8>)> {
        self.send(REQUEST, service, message).await;
        let (kind, from, _, response) = self.receive().await?;
        assert_eq!(from, service);
        Some((kind, response))
    }

    async fn handshake(&mut self, handshake: &Value) -> Value {
        let (kind, response) = self.call(HANDSHAKE, handshake.to_string().as_bytes()).await.unwrap();
        assert_eq!(kind, RESPONSE);
        serde_json::from_slice(&response).unwrap()
    }
}

/// Starts an imitation of a binary of the first feature level. It refuses the handshake, and echoes all other requests.
async fn start_level_1_peer() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut hello = [0; PREFACE.len() + 2 + HELLO_REST];
                stream.read_exact(&mut hello).await.unwrap();
                stream.write_all(&[0, WIRE_VERSION as u8, 0, 0]).await.unwrap();
                let mut wire = RawConnection(stream);
                while let Some((kind, service, call, message)) = wire.receive().await {
                    let (kind, message) = match kind {
                        PING => (PONG, message),
                        _ if service == HANDSHAKE => (REFUSAL, b"there is no service 14 here".to_vec()),
                        _ => (RESPONSE, message),
                    };
                    let mut out = (message.len() as u32 + 10).to_be_bytes().to_vec();
                    out.extend([kind, service]);
                    out.extend(call.to_be_bytes());
                    out.extend(message);
                    wire.0.write_all(&out).await.unwrap();
                }
            });
        }
    });
    address
}

fn refusal(call: &Result<Bytes, CallError>) -> &str {
    match call {
        // A call on a link that is already down gets the reason with a prefix.
        Err(CallError::NotSent { reason, .. }) => {
            reason.strip_prefix("the last attempt to connect failed: ").unwrap_or(reason)
        }
        other => panic!("it should not have been sent: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_level_1_binary_is_called_and_served_until_the_grid_is_upgraded() {
    let peers = Peers::new(identity(2));
    let (echo, address) = listen(&peers).await;
    peers.set_address(3, &start_level_1_peer().await.to_string());
    assert_eq!(peers.levels(), HashMap::new(), "no peer has connected yet");
    assert_eq!(peers.call(3, Class::Bulk, ECHO, number(5)).await, Ok(number(5)));
    let mut old = RawConnection::connect(address, CONSENSUS, 1).await.unwrap();
    assert_eq!(old.call(ECHO, &number(1)).await, Some((RESPONSE, number(1).to_vec())));
    assert_eq!(peers.levels(), HashMap::from([(1, FIRST_LEVEL), (3, FIRST_LEVEL)]));

    peers.require_level(FIRST_LEVEL + 1);
    assert_eq!(old.receive().await, None, "its connection ends");
    let text = |instance| {
        format!(
            "instance {instance} supports only feature level 1, but this grid has been upgraded to level 2: \
             install the newer version there"
        )
    };
    assert_eq!(RawConnection::connect(address, CONSENSUS, 1).await.err(), Some(text(1)), "the hello is refused");
    until("the connection to instance 3 ends", || peers.unreachable(3) != Some(false)).await;
    assert_eq!(refusal(&peers.call(3, Class::Bulk, ECHO, number(6)).await), text(3));
    // A restarted peer may have been upgraded, so its hello is accepted once more.
    let mut older = RawConnection::connect(address, CONSENSUS, 2).await.unwrap();
    assert_eq!(older.call(ECHO, &number(2)).await, None);
    assert_eq!(RawConnection::connect(address, CONSENSUS, 2).await.err(), Some(text(1)));
    let mut newer = RawConnection::connect(address, CONSENSUS, 3).await.unwrap();
    let response = newer.handshake(&json!({"program": "9.1", "level": 7, "start": 30, "of": "the future"})).await;
    assert_eq!((&response["level"], &response["refusal"]), (&json!(NEWEST_LEVEL), &Value::Null));
    assert_eq!(newer.call(ECHO, &number(3)).await, Some((RESPONSE, number(3).to_vec())));
    assert_eq!(peers.levels(), HashMap::from([(1, 7), (3, FIRST_LEVEL)]));
    assert_eq!(*echo.arrived.lock(), [1, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn both_sides_report_that_a_binary_is_too_old() {
    let (upgraded, other) = (Peers::new(identity(1)), Peers::new(identity(2)));
    let ((_, upgraded_at), (echo, other_at)) = (listen(&upgraded).await, listen(&other).await);
    upgraded.set_address(2, &other_at.to_string());
    other.set_address(1, &upgraded_at.to_string());
    upgraded.call(2, Class::Consensus, ECHO, number(1)).await.unwrap();
    other.call(1, Class::Consensus, ECHO, number(1)).await.unwrap();
    upgraded.require_level(NEWEST_LEVEL);
    upgraded.call(2, Class::Consensus, ECHO, number(2)).await.expect("the peer supports this level");
    upgraded.require_level(NEWEST_LEVEL + 1);
    until("it is cut off", || other.unreachable(1) == Some(true) && upgraded.incoming().borrow().is_empty()).await;
    let required = NEWEST_LEVEL + 1;
    let text = format!(
        "instance 2 supports only feature level {NEWEST_LEVEL}, but this grid has been upgraded to level {required}"
    );
    for call in [other.call(1, Class::Bulk, ECHO, number(3)), upgraded.call(2, Class::Bulk, ECHO, number(3))] {
        let call = call.await;
        assert!(refusal(&call).starts_with(&text), "{call:?}");
    }
    assert_eq!(*echo.arrived.lock(), [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_peer_with_another_wire_version_is_refused_without_affecting_members() {
    let peers = Peers::new(identity(2));
    let (_, address) = listen(&peers).await;
    let member = Peers::new(identity(1));
    member.set_address(2, &address.to_string());
    member.call(2, Class::Bulk, ECHO, number(1)).await.unwrap();
    // This peer responds in the format of an unknown wire version.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    member.set_address(3, &listener.local_addr().unwrap().to_string());
    let newer = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&[0, 9, 0, 0, 1, 2, 3]).await.unwrap();
        stream
    });
    assert_eq!(refusal(&member.call(3, Class::Bulk, ECHO, number(1)).await), "it speaks wire version 9");
    drop(newer.await.unwrap());
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&[&PREFACE[..], &[0, 9], &[0xff; 500]].concat()).await.unwrap();
    assert_eq!(stream.read_u16().await.unwrap(), WIRE_VERSION);
    let mut text = vec![0; usize::from(stream.read_u16().await.unwrap())];
    stream.read_exact(&mut text).await.unwrap();
    assert_eq!(String::from_utf8(text).unwrap(), format!("this instance speaks wire version {WIRE_VERSION}, not 9"));
    assert_eq!(peers.incoming().borrow().clone(), HashMap::from([(1, 1)]));
    member.call(2, Class::Bulk, ECHO, number(2)).await.unwrap();
}

/// Creates a process of instance 3. `starts` lists its incarnations, each with the random number that identifies that
/// start. The last is the current incarnation.
fn third_instance<const N: usize>(starts: [(u32, u64); N]) -> (Peers, Identity) {
    let member = Identity { incarnation: starts[N - 1].0, ..identity(3) };
    let non_member = Identity { grid: uuid::Uuid::nil(), instance: 0, ..member };
    (Peers::with_starts(non_member, BTreeMap::from(starts)), member)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_process_on_a_stale_directory_copy_is_refused_before_any_request() {
    // `first` will see the latest start of instance 3. `second` will know nothing about it.
    let (first, second) = (Peers::new(identity(1)), Peers::new(identity(2)));
    let ((first_echo, first_at), (second_echo, second_at)) = (listen(&first).await, listen(&second).await);
    let set_addresses = |peers: &Peers| {
        peers.set_address(1, &first_at.to_string());
        peers.set_address(2, &second_at.to_string());
    };
    let (last, member) = third_instance([(4, 40), (5, 50)]);
    set_addresses(&last);
    assert!(last.check_startup(member).await);
    last.call(1, Class::Bulk, ECHO, number(1)).await.unwrap();
    last.shut_down().await;

    for copy in [vec![(4, 40), (5, 51)], vec![(4, 40), (5, 51), (6, 61)]] {
        let twice = copy.len() == 3;
        let (copy, member) =
            if twice { third_instance([copy[0], copy[1], copy[2]]) } else { third_instance([copy[0], copy[1]]) };
        let (copy_echo, copy_at) = listen(&copy).await;
        set_addresses(&copy);
        assert!(!copy.check_startup(member).await, "started twice: {twice}");
        copy.await_stale_copy().await;
        for to in [1, 2] {
            let call = copy.call(to, Class::Consensus, ECHO, number(2)).await;
            assert!(refusal(&call).contains("old copy of its data directory"), "{call:?}");
        }
        for peers in [&first, &second] {
            peers.set_address(3, &copy_at.to_string());
            let call = peers.call(3, Class::Consensus, ECHO, number(2)).await;
            assert!(refusal(&call).contains("old copy of its data directory"), "{call:?}");
        }
        assert!(copy_echo.arrived.lock().is_empty());
        copy.shut_down().await;
    }
    // The correct directory is accepted, also by the peer that did not know it.
    let (next, member) = third_instance([(4, 40), (5, 50), (6, 60)]);
    set_addresses(&next);
    assert!(next.check_startup(member).await);
    for to in [1, 2] {
        next.call(to, Class::Consensus, ECHO, number(3)).await.unwrap();
    }
    assert_eq!((first_echo.arrived.lock().clone(), second_echo.arrived.lock().clone()), (vec![1, 3], vec![3]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_stale_directory_copy_is_detected_after_an_isolated_start() {
    let first = Peers::new(identity(1));
    let (echo, address) = listen(&first).await;
    let (copy, member) = third_instance([(5, 51)]);
    let (copy_echo, copy_at) = listen(&copy).await;
    assert!(copy.check_startup(member).await, "no peer is known");
    // The stale copy is accepted until the grid's record of the real start arrives.
    first.set_address(3, &copy_at.to_string());
    first.call(3, Class::Bulk, ECHO, number(1)).await.unwrap();
    copy.set_address(1, &address.to_string());
    copy.call(1, Class::Bulk, ECHO, number(1)).await.unwrap();
    first.record_start(3, 5, None);
    first.call(3, Class::Bulk, ECHO, number(2)).await.expect("the incarnation alone proves nothing");
    first.record_start(3, 5, Some(50));
    copy.await_stale_copy().await;
    until("it is cut off", || first.incoming().borrow().is_empty()).await;
    let call = first.call(3, Class::Bulk, ECHO, number(3)).await;
    assert!(refusal(&call).contains("old copy of its data directory"), "{call:?}");
    assert_eq!((echo.arrived.lock().clone(), copy_echo.arrived.lock().clone()), (vec![1], vec![1, 2]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn non_member_calls_are_limited_and_do_not_block_members() {
    let peers = Peers::new(identity(2));
    let (_, address) = listen(&peers).await;
    // Announce a frame that exceeds the size limit.
    let mut oversized = RawConnection::connect(address, SINGLE_CALL, 0).await.unwrap();
    oversized.0.write_all(&(2_u32 << 20).to_be_bytes()).await.unwrap();
    assert_eq!(oversized.receive().await, None);
    let caller = Peers::new(identity(1));
    let long = caller.call_address(&address.to_string(), OPEN, Bytes::from(vec![0; 2 << 20])).await.unwrap_err();
    assert!(long.to_string().contains("too long for a single call"), "{long}");

    let mut silent = Vec::new();
    let refused = loop {
        match RawConnection::connect(address, SINGLE_CALL, 0).await {
            Ok(non_member) => silent.push(non_member),
            Err(refusal) => break refusal,
        }
        assert!(silent.len() < 1000, "the connections are not limited");
    };
    assert!(refused.ends_with("try again"), "{refused}");
    caller.set_address(2, &address.to_string());
    caller.call(2, Class::Bulk, ECHO, number(1)).await.expect("members connect at any time");
    silent.pop();
    let address = address.to_string();
    let hello = async || caller.call_address(&address, OPEN, Bytes::from_static(b"hi")).await.ok();
    eventually("a connection is accepted again", hello).await;
}
