//! The commands of a replication connection, and the transfer of a slot between sessions.

use anyhow::ensure;
use quorate_replication::Lsn;
use quorate_replication::stream::Downstream;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::replication::ReplicationClient;
use quorate_tests::wait::eventually;

use super::{single, with_table};

const INSERT: &str = "INSERT INTO t VALUES (gen_random_uuid(), 'a'), (gen_random_uuid(), 'b')";

async fn connect(grid: &Grid, number: usize) -> ReplicationClient {
    ReplicationClient::connect(grid.gateways().ports[number - 1], "demo").await.unwrap()
}

async fn await_value(grid: &Grid, query: &str, expected: &str) {
    eventually(query, SETTLE, async || {
        let found = grid.session(1).value(query).await?;
        ensure!(found == expected, "{found}");
        Ok(())
    })
    .await;
}

/// The positions of the next transaction's messages.
async fn transaction(consumer: &mut ReplicationClient) -> Vec<Lsn> {
    let mut positions = Vec::new();
    loop {
        let (position, line) = consumer.next_line().await.unwrap();
        positions.push(position);
        if line.starts_with("COMMIT") {
            return positions;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_command_gets_an_error_and_the_session_goes_on() {
    let (grid, _) = with_table(single()).await;
    let mut consumer = connect(&grid, 1).await;
    consumer.run("CREATE_REPLICATION_SLOT s TEMPORARY LOGICAL pgoutput (SNAPSHOT 'nothing')").await.unwrap();
    for (command, code) in [
        ("IDENTIFY_SYSTEM now", "42601"),
        ("CREATE_REPLICATION_SLOT", "42601"),
        ("CREATE_REPLICATION_SLOT \"x LOGICAL pgoutput", "42601"),
        ("CREATE_REPLICATION_SLOT \"A b\" LOGICAL pgoutput", "42602"),
        ("CREATE_REPLICATION_SLOT s LOGICAL pgoutput", "42710"),
        ("CREATE_REPLICATION_SLOT x LOGICAL other", "42704"),
        ("CREATE_REPLICATION_SLOT x PHYSICAL", "0A000"),
        ("CREATE_REPLICATION_SLOT x LOGICAL pgoutput (TWO_PHASE)", "0A000"),
        ("CREATE_REPLICATION_SLOT x LOGICAL pgoutput USE_SNAPSHOT", "25001"),
        ("BASE_BACKUP", "0A000"),
        ("DROP_REPLICATION_SLOT x WAIT", "42704"),
        ("START_REPLICATION 0/0", "0A000"),
        ("START_REPLICATION SLOT s LOGICAL 0/zz", "42601"),
        ("START_REPLICATION SLOT x LOGICAL 0/0", "42704"),
        ("START_REPLICATION SLOT s LOGICAL 0/0 (proto_version '9', publication_names 'p')", "0A000"),
        ("START_REPLICATION SLOT s LOGICAL 0/0 (proto_version '1')", "22023"),
        ("START_REPLICATION SLOT s LOGICAL 0/0 (speed)", "22023"),
    ] {
        let error = consumer.run(command).await.unwrap_err().to_string();
        assert!(error.starts_with(code), "{command}: {error}");
    }
    assert_eq!(consumer.run("IDENTIFY_SYSTEM").await.unwrap()[3], "demo");
    assert_eq!(grid.session(1).refused("IDENTIFY_SYSTEM").await, "42601");
    assert_eq!(grid.session(1).refused("SELECT pg_drop_replication_slot('s')").await, "55006");

    // A malformed report ends the session, and its temporary slot with it.
    consumer.start("s", Lsn(0), "(proto_version '1', publication_names 'p')").await.unwrap();
    consumer.send(b"r\x01").await.unwrap();
    while consumer.next().await.is_ok() {}
    await_value(&grid, "SELECT count(*) FROM pg_replication_slots", "0").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_session_at_a_time_streams_from_its_requested_position() {
    let (grid, mut session) = with_table(Options::default()).await;
    let (mut first, mut second) = (connect(&grid, 2).await, connect(&grid, 3).await);
    first.run("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await.unwrap();
    first.run("CREATE_REPLICATION_SLOT s LOGICAL test_decoding (SNAPSHOT 'use')").await.unwrap();
    for _ in 0..3 {
        session.batch(INSERT).await.unwrap();
    }
    assert_eq!(first.run("SELECT count(*), pg_current_xact_id() > '0' FROM t; COMMIT").await.unwrap(), ["0", "t"]);

    first.start("s", Lsn(0), "").await.unwrap();
    let sent = [transaction(&mut first).await, transaction(&mut first).await, transaction(&mut first).await];
    assert!(second.start("s", Lsn(0), "").await.unwrap_err().to_string().starts_with("55006"));
    // A position within a transaction acknowledges only those before it.
    first.acknowledge(sent[1][2]).await.unwrap();
    await_value(
        &grid,
        "SELECT concat(state, ' ', flush_lsn) FROM pg_stat_replication",
        &format!("streaming {}", sent[1][2]),
    )
    .await;
    first.stop().await.unwrap();
    second.start("s", Lsn(0), "").await.unwrap();
    assert_eq!(transaction(&mut second).await, sent[1]);
    second.stop().await.unwrap();
    second.start("s", sent[1][3], "").await.unwrap();
    assert_eq!(transaction(&mut second).await, sent[2]);

    // A position that was not sent cannot be acknowledged.
    second.acknowledge(Lsn(u64::MAX)).await.unwrap();
    second.stop().await.unwrap();
    session.batch(INSERT).await.unwrap();
    second.start("s", Lsn(0), "").await.unwrap();
    assert_eq!(transaction(&mut second).await.len(), 4);
    second.stop().await.unwrap();
    second.run("SET wal_sender_timeout = '2s'").await.unwrap();
    second.start("s", Lsn(0), "").await.unwrap();

    // The drop waits until the silent consumer has been asked for a reply, and then disconnected.
    let silent = async {
        let mut was_asked = false;
        while let Ok(message) = second.next().await {
            was_asked |= matches!(message, Downstream::Keepalive { wants_reply: true, .. });
        }
        was_asked
    };
    let (was_asked, dropped) = tokio::join!(silent, first.run("DROP_REPLICATION_SLOT s WAIT"));
    assert!(was_asked && dropped.is_ok(), "{dropped:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_pauses_with_keepalives_while_a_replica_set_is_down() {
    let options = Options { instances: 2, k: 1, managers: Some(1), replica_sets: 2, ..Options::default() };
    let (mut grid, mut session) = with_table(options).await;
    let (mut consumer, mut temporary) = (connect(&grid, 1).await, connect(&grid, 2).await);
    consumer.run("CREATE_REPLICATION_SLOT s LOGICAL test_decoding").await.unwrap();
    temporary.run("CREATE_REPLICATION_SLOT own TEMPORARY LOGICAL test_decoding").await.unwrap();
    consumer.start("s", Lsn(0), "").await.unwrap();
    session.batch(INSERT).await.unwrap();
    let end = transaction(&mut consumer).await[3];
    grid.kill(2);
    consumer.acknowledge(end).await.unwrap();
    for _ in 0..2 {
        assert_eq!(consumer.next().await.unwrap(), Downstream::Keepalive { sent: end, wants_reply: false });
    }
    grid.restart(2);
    grid.settled().await;
    session.batch(INSERT).await.unwrap();
    assert!(transaction(&mut consumer).await[0] > end);
    await_value(
        &grid,
        "SELECT string_agg(slot_name || ' ' || confirmed_flush_lsn, ', ') FROM pg_replication_slots",
        &format!("s {end}"),
    )
    .await;
    grid.finish().await;
}
