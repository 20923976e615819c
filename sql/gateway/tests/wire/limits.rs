//! Limits and termination: too many sessions, oversized messages, client disconnects and shutdown.

use std::time::Duration;

use quorate_gateway::{Config, TerminationReason};
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;

use crate::support::{Raw, Server, TEST_TIMEOUT, message, query};

#[tokio::test]
async fn a_session_beyond_the_limit_is_refused_until_another_ends() {
    let server = Server::with(Config { max_connections: 2, ..Config::default() }).await;
    let first = server.client().await;
    let _second = server.client().await;
    let error = tokio_postgres::connect(&server.url(), NoTls).await.err().expect("refused");
    assert_eq!(error.code(), Some(&SqlState::TOO_MANY_CONNECTIONS));
    // A cancel request needs no session.
    first.cancel_token().cancel_query(NoTls).await.expect("taken");
    drop(first);
    server.sessions(1).await;
    server.client().await.query("SELECT 1", &[]).await.expect("room again");
}

#[tokio::test]
async fn a_message_at_the_limit_passes_and_one_beyond_ends_the_session() {
    let server = Server::with(Config { message_bytes_max: 1000, ..Config::default() }).await;
    let text = |length: usize| format!("SELECT '{}'", "x".repeat(length - 4 - 9 - 1));
    let mut raw = server.raw().await;
    let message = query(&text(1000));
    assert_eq!(message.len(), 1001);
    raw.send(&message).await;
    let kinds: String = raw.until_ready().await.iter().map(|response| response.kind).collect();
    assert_eq!(kinds, "TDCZ");
    raw.send(&query(&text(1001))).await;
    let responses = raw.until_ready().await;
    assert_eq!(responses[0].field('C').as_deref(), Some("54000"));
    assert_eq!(responses[0].field('S').as_deref(), Some("FATAL"));
    assert!(raw.next().await.is_none());
    // Larger than the socket buffers. Drivers read nothing until they have sent everything.
    let error = server.client().await.batch_execute(&text(16 << 20)).await.expect_err("too long");
    assert_eq!(error.code(), Some(&SqlState::PROGRAM_LIMIT_EXCEEDED), "{error:?}");
}

#[tokio::test]
async fn an_oversized_row_is_an_error_and_the_session_continues() {
    let server = Server::start().await;
    let client = server.client().await;
    let sql = format!("SELECT {} FROM repeat('x', 8 << 20) x", ["x"; 260].join(", "));
    assert_eq!(
        client.batch_execute(&sql).await.expect_err("too large").code(),
        Some(&SqlState::PROGRAM_LIMIT_EXCEEDED)
    );
    client.query("SELECT 1", &[]).await.expect("it goes on");
}

#[tokio::test]
async fn a_connection_without_a_startup_message_times_out() {
    let server = Server::with(Config { startup_timeout: Duration::from_millis(50), ..Config::default() }).await;
    let mut raw = Raw::connect(server.address).await;
    let responses = raw.until_ready().await;
    assert_eq!(responses[0].field('C').as_deref(), Some("08P01"));
}

#[tokio::test]
async fn stalled_startups_do_not_block_new_sessions() {
    let server = Server::with(Config { startup_timeout: 10 * TEST_TIMEOUT, ..Config::default() }).await;
    let mut silent = Vec::new();
    for _ in 0..320 {
        silent.push(Raw::connect(server.address).await);
    }
    server.client().await.query("SELECT 1", &[]).await.expect("there is room");
    assert_eq!(silent[0].until_ready().await[0].field('C').as_deref(), Some("53300"));
}

#[tokio::test]
async fn idle_timeouts_end_a_session() {
    let server = Server::start().await;
    for (texts, code) in [
        (&["SET idle_session_timeout = 50"][..], "57P05"),
        (&["SET idle_in_transaction_session_timeout = 50", "BEGIN"], "25P03"),
        (&["SET idle_in_transaction_session_timeout = 50", "BEGIN; SELECT 1/0"], "25P03"),
    ] {
        let mut raw = server.raw().await;
        for text in texts {
            raw.send(&query(text)).await;
            raw.until_ready().await;
        }
        let end = raw.until_ready().await;
        assert_eq!(
            (end[0].field('C').as_deref(), end[0].field('S').as_deref()),
            (Some(code), Some("FATAL")),
            "{texts:?}"
        );
    }
}

#[tokio::test]
async fn a_disconnect_rolls_back_the_transaction() {
    let server = Server::start().await;
    let witness = server.client().await;
    witness.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await.expect("made");
    for terminate in [true, false] {
        let mut raw = server.raw().await;
        raw.send(&query("BEGIN; INSERT INTO t VALUES (1)")).await;
        raw.until_ready().await;
        if terminate {
            raw.send(&message('X', b"")).await;
        }
        drop(raw);
        server.sessions(1).await;
        let row = witness.query_one("SELECT count(*) FROM t", &[]).await.expect("runs");
        assert_eq!(row.get::<_, i64>(0), 0);
    }
}

#[tokio::test]
async fn a_disconnect_cancels_the_running_statement() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    raw.send(&query("SELECT count(*) FROM generate_series(1, 100000000000)")).await;
    server.busy().await;
    drop(raw);
    server.sessions(0).await;
}

#[tokio::test]
async fn a_client_that_does_not_read_does_not_block_shutdown() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    raw.send(&query("SELECT * FROM generate_series(1, 100000000)")).await;
    server.busy().await;
    server.stop().await;
}

#[tokio::test]
async fn sessions_get_an_error_when_the_gateway_stops() {
    let server = Server::start().await;
    let (mut idle, mut working) = (server.raw().await, server.raw().await);
    working.send(&query("SELECT count(*) FROM generate_series(1, 100000000000)")).await;
    server.busy().await;
    let address = server.address;
    server.stop().await;
    for raw in [&mut idle, &mut working] {
        let responses = raw.until_ready().await;
        let last = responses.last().expect("a final_messages");
        assert_eq!((last.field('C').as_deref(), last.field('S').as_deref()), (Some("57P01"), Some("FATAL")));
    }
    assert!(tokio::net::TcpStream::connect(address).await.is_err(), "nobody listens any more");
}

#[tokio::test]
async fn a_databases_sessions_can_be_disconnected() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    assert_eq!(server.gateway.disconnect_all("other", TerminationReason::AdminShutdown).await, 0);
    let gone = server.gateway.disconnect_all("demo", TerminationReason::AdminShutdown);
    let count = tokio::time::timeout(TEST_TIMEOUT, gone).await.expect("they go");
    assert_eq!(count, 1);
    assert_eq!(server.gateway.connection_count(), 0);
    assert_eq!(raw.until_ready().await[0].field('C').as_deref(), Some("57P01"));
    // The gateway keeps serving.
    server.raw().await;
}

#[tokio::test]
async fn sessions_can_be_disconnected_after_their_transactions() {
    let server = Server::start().await;
    let (mut idle, mut working) = (server.raw().await, server.raw().await);
    working.send(&query("BEGIN")).await;
    working.until_ready().await;
    let open: Vec<_> = server.gateway.connections().into_iter().filter_map(|info| info.transaction).collect();
    assert!(matches!(&open[..], [block] if block.number == 1 && !block.failed), "{open:?}");
    let gateway = server.gateway.clone();
    let leaving = tokio::spawn(async move { gateway.disconnect_after_transactions("demo").await });
    while !server.gateway.connections().iter().any(|info| info.leaving) {
        tokio::task::yield_now().await;
    }
    working.send(&query("SELECT 1")).await;
    assert_eq!(working.until_ready().await.last().expect("an answer").kind, 'Z', "its transaction goes on");
    working.send(&query("COMMIT")).await;
    let responses = working.until_ready().await;
    assert_eq!(responses[0].kind, 'C', "the commit is answered before the end");
    let final_messages = working.until_ready().await;
    assert_eq!(final_messages.last().and_then(|last| last.field('C')).as_deref(), Some("57P01"));
    let count = tokio::time::timeout(TEST_TIMEOUT, leaving).await.expect("it goes").expect("no panic");
    assert_eq!((count, server.gateway.connection_count()), (1, 1));
    idle.send(&query("SELECT 1")).await;
    assert_eq!(idle.until_ready().await.last().expect("an answer").kind, 'Z', "a session without a transaction stays");
}

#[tokio::test]
async fn leftover_data_of_a_failed_copy_starts_no_transaction() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    for text in ["CREATE TABLE t (id int PRIMARY KEY)", "SET idle_session_timeout = 1000"] {
        raw.send(&query(text)).await;
        raw.until_ready().await;
    }
    raw.send(&[query("COPY t FROM STDIN"), message('d', b"x\n")].concat()).await;
    assert!(raw.until_ready().await.iter().any(|response| response.kind == 'E'));
    // Sent by clients that have not received the error yet.
    raw.send(&[message('d', b"2\n"), message('c', b"")].concat()).await;
    let end = raw.until_ready().await;
    assert_eq!(end[0].field('C').as_deref(), Some("57P05"), "it is idle");
}

#[tokio::test]
async fn a_client_that_does_not_read_can_be_disconnected() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    let gone = server.gateway.disconnect_all("demo", TerminationReason::ConnectionCut);
    assert_eq!(tokio::time::timeout(TEST_TIMEOUT, gone).await.expect("they go"), 1);
    assert!(raw.next().await.is_none(), "not a word");
}

#[tokio::test]
async fn an_operator_can_end_one_transaction() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    let process_id = server.gateway.connections()[0].process_id;
    raw.send(&query("BEGIN")).await;
    raw.until_ready().await;
    assert!(!server.gateway.end_transaction("demo", process_id, 2).await, "not this one");
    assert!(!server.gateway.end_transaction("other", process_id, 1).await, "not in this database");
    assert!(server.gateway.end_transaction("demo", process_id, 1).await);
    let responses = raw.until_ready().await;
    assert_eq!(responses[0].field('C').as_deref(), Some("57P01"));
    assert_eq!(responses[0].field('D').as_deref(), Some("An operator rolled its transaction back."));
}

#[tokio::test]
async fn a_cancel_request_with_a_wrong_key_does_nothing() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    let process_id = server.gateway.connections()[0].process_id;
    let mut stranger = Raw::connect(server.address).await;
    let mut packet = 16u32.to_be_bytes().to_vec();
    packet.extend_from_slice(&80877102u32.to_be_bytes());
    packet.extend_from_slice(&process_id.to_be_bytes());
    packet.extend_from_slice(&0i32.to_be_bytes());
    stranger.send(&packet).await;
    assert!(stranger.next().await.is_none(), "closed without a word");
    raw.send(&query("SELECT 1")).await;
    assert_eq!(raw.until_ready().await.len(), 4);
}

#[tokio::test]
async fn draining_ends_sessions_between_their_transactions_and_takes_no_new_ones() {
    let server = Server::start().await;
    let (mut working, mut idle) = (server.raw().await, server.raw().await);
    working.send(&query("BEGIN")).await;
    working.until_ready().await;
    let draining = async {
        let mut pace = tokio::time::interval(Duration::from_millis(10));
        while !server.gateway.drain() {
            pace.tick().await;
        }
    };
    let clients = async {
        assert_eq!(idle.until_ready().await[0].field('C').as_deref(), Some("57P01"));
        let mut late = Raw::connect(server.address).await;
        late.start(&[("user", "u"), ("database", "demo")]).await;
        assert_eq!(late.until_ready().await[0].field('C').as_deref(), Some("57P03"));
        working.send(&[query("COMMIT"), query("SELECT 1")].concat()).await;
        assert_eq!(working.until_ready().await[0].kind, 'C');
        assert_eq!(working.until_ready().await[0].field('C').as_deref(), Some("57P01"), "nothing more is begun");
    };
    tokio::time::timeout(TEST_TIMEOUT, async { tokio::join!(draining, clients) }).await.expect("all leave");
}
