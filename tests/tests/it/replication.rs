//! Logical replication: a slot's snapshot and stream equal the tables whatever happens to the grid, or the slot says
//! that it is lost.

mod postgres;
mod protocol;

use anyhow::ensure;
use quorate_replication::Lsn;
use quorate_tests::check::bank::Bank;
use quorate_tests::check::mirror::Mirror;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::replication::ReplicationClient;
use quorate_tests::sql::{Session, with_retries};
use quorate_tests::wait::eventually;

use crate::{backups, distribution, durability, probes};

const ACCOUNTS: i64 = 200;
const SLOT: &str = "SELECT lsn FROM pg_create_logical_replication_slot('s', 'test_decoding')";
const COUNT_CHANGES: &str =
    "SELECT count(*) FROM pg_logical_slot_peek_changes('s', NULL, NULL) WHERE data LIKE 'table%'";

/// Random text, which takes its size on disk too.
fn insert_mib(mib: u32) -> String {
    format!(
        "INSERT INTO t SELECT gen_random_uuid(), (SELECT string_agg(md5(random()::text || i || j), '') FROM \
         generate_series(1, 32) j) FROM generate_series(1, {mib} * 1024) i"
    )
}

async fn with_table(options: Options) -> (Grid, Session) {
    let grid = Grid::start_with(options).await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id uuid PRIMARY KEY, v text)").await.unwrap();
    (grid, session)
}

fn single() -> Options {
    Options { instances: 1, k: 1, ..Options::default() }
}

async fn position(session: &mut Session, query: &str) -> Lsn {
    Lsn::parse(&session.value(query).await.unwrap()).unwrap()
}

async fn must(grid: &Grid, sql: &str) {
    with_retries(SETTLE, || async { grid.session(1).batch(sql).await }).await.unwrap();
}

async fn await_warning(grid: &Grid, part: &str) {
    eventually(part, SETTLE, async || {
        let warnings = grid.status().await?.warnings;
        ensure!(warnings.iter().any(|warning| warning.contains(part)), "{warnings:?}");
        Ok(())
    })
    .await;
}

/// Checks that the slot `s` is lost, and that the remedy works. Returns the start of the new slot.
async fn replace_lost_slot(grid: &Grid, cause: &str) -> Lsn {
    await_warning(grid, &format!("replication slot s is lost because {cause}")).await;
    let mut session = grid.session(1);
    assert_eq!(session.value("SELECT wal_status FROM pg_replication_slots").await.unwrap(), "lost");
    let mut consumer = ReplicationClient::connect(grid.gateways().ports[0], "demo").await.unwrap();
    let error = consumer.start("s", Lsn(0), "").await.unwrap_err().to_string();
    assert!(error.starts_with("55000") && error.contains(cause) && error.contains("copy the tables again"), "{error}");
    session.batch("SELECT pg_drop_replication_slot('s')").await.unwrap();
    let start = position(&mut session, SLOT).await;
    session.batch("DELETE FROM t WHERE id = (SELECT id FROM t LIMIT 1)").await.unwrap();
    assert_eq!(session.number(COUNT_CHANGES).await.unwrap(), 1);
    start
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_missing_after_kills_ddl_and_moves_under_load() {
    let mut grid = Grid::start().await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start(&gateways, ACCOUNTS, 2, 0, 65);
    bank.progress(20).await;
    let mut mirror = Mirror::create(&gateways).await;
    mirror.connect(&gateways, 2).await;
    mirror.progress(75).await;

    // It has more bytes than the sockets hold, so the gateway dies in the middle of it.
    must(&grid, "ALTER TABLE account ADD note text").await;
    must(&grid, "INSERT INTO account SELECT -i, 0, repeat('x', 50000) FROM generate_series(1, 300) i").await;
    mirror.follow(|mirror| mirror.unfinished() > 20).await.unwrap();
    grid.kill(3);
    mirror.connect(&gateways, 1).await;
    must(&grid, "DELETE FROM account WHERE id < 0").await;
    must(&grid, "ALTER TABLE account DROP note").await;
    mirror.progress(50).await;
    assert!(mirror.repeated >= 20, "{}", mirror.repeated);
    grid.restart(3);
    grid.settled().await;

    for clause in ["DISTRIBUTE BY HOME (7)", "DISTRIBUTE BY HASH (id)", "ALTER amount TYPE bigint USING amount + 0"] {
        must(&grid, &format!("ALTER TABLE transfer {clause}")).await;
        mirror.progress(20).await;
    }
    // The first redistribution happens under a running stream, and the second moves records that were not read yet.
    for sets in [5, 2] {
        bank.progress(100).await;
        grid.admin().must(&format!("dbDistribute demo -replicaSets {sets} -apply -nowait")).await;
        distribution::await_map(&grid, "it is done", |reply| reply.goal == 0).await;
        bank.progress(50).await;
        if sets == 5 {
            mirror.progress(150).await;
            mirror.disconnect();
        }
    }
    mirror.connect(&gateways, 2).await;
    bank.finish().await.unwrap();
    mirror.compare(&mut grid.session(1)).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_continues_after_a_rollback_at_durability_0() {
    let mut grid = Grid::start_with(Options { power_cuts: true, ..Options::default() }).await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    grid.admin().must("dbDurability demo 0").await;
    let mut mirror = Mirror::create(&gateways).await;
    mirror.connect(&gateways, 0).await;
    let bank = Bank::start(&gateways, ACCOUNTS, 2, 0, 65);
    mirror.progress(300).await;
    grid.cut_power(&[1, 2, 3]);
    drop(bank);
    (1..=3).for_each(|number| grid.restart(number));
    durability::epoch_rollback(&grid).await;
    durability::open(&grid).await;
    assert!(grid.status().await.unwrap().durability.unwrap().went_back.is_some());
    must(&grid, "UPDATE account SET balance = balance + CASE id WHEN 1 THEN 1 ELSE -1 END WHERE id < 3").await;
    mirror.connect(&gateways, 1).await;
    mirror.compare(&mut grid.session(1)).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_retains_too_much_is_reported_and_then_lost() {
    let (mut grid, mut session) = with_table(single()).await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    grid.settled().await;
    session.disconnect();
    session.batch("ALTER DATABASE demo SET max_slot_wal_keep_size = '5MB'").await.unwrap();
    session.batch(SLOT).await.unwrap();
    session.batch(&insert_mib(3)).await.unwrap();
    await_warning(&grid, "replication slot s retains 3 of at most 5 MiB").await;
    assert!(grid.admin().must("dbStatus demo").await.contains("Replication slot s: inactive, 3"));
    let metrics = probes::get(&address, "/metrics").await.unwrap().1;
    assert!(metrics.contains("quorate_replication_slot_retained_bytes{database=\"demo\",slot=\"s\"} 3"), "{metrics}");
    session.batch(&insert_mib(3)).await.unwrap();
    replace_lost_slot(&grid, "it exceeded max_slot_wal_keep_size").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_invalidates_a_lagging_slot_and_still_accepts_deletes() {
    let (mut grid, mut session) = with_table(single()).await;
    session.batch(SLOT).await.unwrap();
    session.batch(&insert_mib(17)).await.unwrap();
    grid.kill(1);
    grid.configure(1, "disk_reserve", "1000000GiB");
    grid.restart(1);
    replace_lost_slot(&grid, "a disk was nearly full").await;
    grid.kill(1);
    grid.configure(1, "disk_reserve", "1MiB");
    grid.expect_error("nearly full");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_eviction_and_a_restore_lose_slots_and_positions_never_repeat() {
    let (grid, mut session) =
        with_table(Options { instances: 2, k: 1, managers: Some(1), replica_sets: 2, ..Options::default() }).await;
    let cause = "the database was restored, or a replica set was evicted or revived";
    session.batch(SLOT).await.unwrap();
    session.batch(&insert_mib(1)).await.unwrap();
    let before = position(&mut session, "SELECT pg_current_wal_lsn()").await;
    grid.admin().must("dbDistribute demo -evict localhost.instance2 -apply -yes").await;
    distribution::await_map(&grid, "it is done", |reply| reply.goal == 0).await;
    assert!(replace_lost_slot(&grid, cause).await > before);

    let location = grid.folder().join("backups");
    std::fs::create_dir(&location).unwrap();
    grid.admin().must(&format!("dbBackup demo -to {}", location.display())).await;
    session.batch("CREATE DATABASE copy TEMPLATE demo").await.unwrap();
    let mut copy = crate::migrate::session(&grid, "copy");
    assert_eq!(copy.number("SELECT count(*) FROM pg_replication_slots").await.unwrap(), 0);
    session.batch(&insert_mib(1)).await.unwrap();
    let before = position(&mut session, "SELECT pg_current_wal_lsn()").await;
    backups::destroy(&grid).await;
    grid.admin().must(&format!("dbRestore demo -from {}", location.display())).await;
    durability::open(&grid).await;
    assert!(replace_lost_slot(&grid, cause).await > before);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn capture_adds_no_request_and_ends_with_the_last_slot() {
    let (grid, mut session) = with_table(single()).await;
    session
        .batch("CREATE TABLE counter (id int PRIMARY KEY, n int); INSERT INTO counter SELECT generate_series(1, 20), 0")
        .await
        .unwrap();
    let mut costs = Vec::new();
    for step in ["SELECT 1", SLOT] {
        session.batch(step).await.unwrap();
        session.batch("UPDATE counter SET n = 0; SELECT pg_stat_statements_reset()").await.unwrap();
        for id in 1..=20 {
            session.batch(&format!("UPDATE counter SET n = n + 1 WHERE id = {id}")).await.unwrap();
        }
        let cost = "SELECT requests / calls, two_phase_commits FROM pg_stat_statements WHERE query LIKE '%n + %'";
        costs.push(session.rows(cost).await.unwrap());
    }
    assert_eq!(costs[0], costs[1]);
    assert_eq!(session.number(COUNT_CHANGES).await.unwrap(), 40);

    session.batch("SELECT pg_drop_replication_slot('s')").await.unwrap();
    eventually("changes are no longer logged", SETTLE, async || {
        let mut session = grid.session(1);
        let before = session.value("SELECT pg_current_wal_lsn()").await?;
        session.batch("UPDATE counter SET n = 0").await?;
        ensure!(session.value("SELECT pg_current_wal_lsn()").await? == before);
        Ok(())
    })
    .await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_appear_while_the_first_slot_is_created_are_captured() {
    let (grid, mut session) = with_table(single()).await;
    session.batch("CREATE UNLOGGED TABLE changed (id int)").await.unwrap();
    let mut blocks = [grid.session(1), grid.session(1)];
    for (block, ddl) in blocks.iter_mut().zip(["CREATE TABLE created (id int)", "ALTER TABLE changed SET LOGGED"]) {
        block.batch(&format!("BEGIN; {ddl}")).await.unwrap();
    }
    let commits = async {
        for block in &mut blocks {
            let is_reserved = "SELECT count(*) FROM pg_replication_slots";
            eventually("the slot is reserved", SETTLE, async || {
                ensure!(grid.session(1).number(is_reserved).await? == 1);
                Ok(())
            })
            .await;
            block.batch("COMMIT").await.unwrap();
        }
    };
    tokio::join!(session.batch(SLOT), commits).0.unwrap();
    session.batch("INSERT INTO changed VALUES (1); INSERT INTO created VALUES (1)").await.unwrap();
    assert_eq!(session.number(COUNT_CHANGES).await.unwrap(), 2);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_role_with_the_attribute_gets_a_replication_connection() {
    let grid = crate::access::secured_grid(single()).await;
    let mut session = grid.session(1);
    let roles = "CREATE ROLE feeder LOGIN REPLICATION PASSWORD 'secret'; CREATE ROLE member LOGIN PASSWORD 'secret' \
        IN ROLE feeder";
    session.batch(roles).await.unwrap();
    let port = grid.gateways().ports[0];
    let login =
        async |role: &str| ReplicationClient::open(&format!("postgres://{role}:secret@127.0.0.1:{port}/demo")).await;
    let refusal = format!("{:#}", login("member").await.err().unwrap());
    assert!(refusal.contains("replication role"), "{refusal}");
    let mut consumer = login("feeder").await.unwrap();
    consumer.run("IDENTIFY_SYSTEM").await.unwrap();

    session.batch("ALTER ROLE feeder NOREPLICATION").await.unwrap();
    let refusal = consumer.run("IDENTIFY_SYSTEM").await.unwrap_err().to_string();
    assert!(refusal.starts_with("42501"), "{refusal}");
    assert!(login("feeder").await.is_err());
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn a_gigabyte_streams_in_little_memory_and_its_record_is_then_removed() {
        let (mut grid, mut session) =
            with_table(Options { instances: 2, k: 1, managers: Some(1), replica_sets: 1, ..Options::default() }).await;
        session.batch(SLOT).await.unwrap();
        session.batch(&format!("BEGIN; {}; COMMIT", vec![insert_mib(64); 16].join("; "))).await.unwrap();
        let size = async |grid: &Grid| {
            let shown = grid.admin().run(&["--json", "dbStatus", "demo", "--details"]).await.done()?;
            let (_, rest) = shown.split_once("\"bytes\":").ok_or_else(|| anyhow::anyhow!("{shown}"))?;
            anyhow::Ok(
                rest.trim_start()
                    .split(|digit: char| !digit.is_ascii_digit())
                    .next()
                    .unwrap_or_default()
                    .parse::<u64>()?,
            )
        };
        let gateway = 3 - grid.leader(1).await;
        grid.kill(gateway);
        grid.restart(gateway);
        grid.settled().await;
        let (memory_before, size_before) = (grid.instance(gateway).peak_memory(), size(&grid).await.unwrap());
        let mut consumer = ReplicationClient::connect(grid.gateways().ports[gateway - 1], "demo").await.unwrap();
        consumer.run("SET wal_sender_timeout = 0").await.unwrap();
        consumer.start("s", Lsn(0), "").await.unwrap();
        let mut changes = 0;
        let end = loop {
            match consumer.next_line().await.unwrap() {
                (end, line) if line.starts_with("COMMIT") => break end,
                (_, line) => changes += u32::from(line.starts_with("table")),
            }
        };
        let growth = grid.instance(gateway).peak_memory() - memory_before;
        println!("the gateway has grown by {} MiB", growth >> 20);
        assert!(changes == 1 << 20 && growth < 128 << 20, "{changes} changes in {growth} bytes");
        consumer.acknowledge(end).await.unwrap();
        eventually("the record's space is free", 6 * SETTLE, async || {
            let now = size(&grid).await?;
            ensure!(now < size_before / 4 * 3, "{now} of {size_before} bytes");
            Ok(())
        })
        .await;
        grid.finish().await;
    }
}
