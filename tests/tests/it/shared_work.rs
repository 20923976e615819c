//! Large joins, index builds, moves, restores and verifications run on the instances that hold the rows.

use std::time::Duration;

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

use crate::backups::{destroy, open, take_backup};
use crate::probes::{listen, metric};

const ORDERS: i64 = 20_000;
const NUMBERS: i64 = 300_000;
const JOIN: &str =
    "SELECT region, count(*), sum(price + total) FROM orders JOIN items USING (id) GROUP BY 1 ORDER BY 1";
const BULK_LOADED: &str = "quorate_bulk_loaded_rows_total";

async fn load_orders(session: &mut Session) {
    for sql in [
        "CREATE TABLE orders (id int PRIMARY KEY, region int, total int, note text) DISTRIBUTE BY HASH (id)",
        "CREATE TABLE items (id int, line int, price int, PRIMARY KEY (id, line)) DISTRIBUTE BY HASH (id)",
        &format!("INSERT INTO orders SELECT i, i % 5, i % 100, md5(i::text) FROM generate_series(1, {ORDERS}) i"),
        "INSERT INTO items SELECT id, line, id % 10 FROM orders, generate_series(1, 2) line",
        "ANALYZE",
    ] {
        session.batch(sql).await.unwrap();
    }
}

async fn load_numbers(session: &mut Session) {
    session.batch("CREATE TABLE numbers (id int PRIMARY KEY, n int) DISTRIBUTE BY HASH (id)").await.unwrap();
    session.batch(&format!("INSERT INTO numbers SELECT i, -i FROM generate_series(1, {NUMBERS}) i")).await.unwrap();
}

/// Three instances with one unreplicated set each, so that all traffic between them is rows or requests.
async fn unreplicated_grid() -> Grid {
    Grid::start_with(Options { k: 1, proxied: true, ..Options::slow_elections() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_colocated_join_sends_no_rows_to_the_gateway() {
    let grid = unreplicated_grid().await;
    let mut session = grid.session(1);
    load_orders(&mut session).await;
    let bytes_of = async |sql: &str| {
        let (mut session, before) = (grid.session(1), grid.network().bytes_sent());
        let rows = session.rows(sql).await.unwrap();
        (rows, grid.network().bytes_sent() - before)
    };
    let (wanted, at_gateway) = bytes_of(&format!("SET quorate.join_pushdown = off; {JOIN}")).await;
    // Each instance also samples the new tables once, in the background.
    eventually("only groups travel", SETTLE, async || {
        let (rows, bytes) = bytes_of(JOIN).await;
        assert_eq!(rows, wanted);
        let plan = grid.session(1).rows(&format!("EXPLAIN ANALYZE {JOIN}")).await?;
        ensure!(format!("{plan:?}").contains("scan items, look up orders"), "{plan:?}");
        ensure!(bytes < 30_000 && at_gateway > 5 * bytes, "{bytes} bytes, and {at_gateway} for a join at the gateway");
        Ok(())
    })
    .await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_serializable_join_conflicts_with_a_change_of_a_joined_row() {
    let grid = Grid::start_with(Options::slow_elections()).await;
    let (mut reader, mut writer) = (grid.session(1), grid.session(2));
    load_orders(&mut reader).await;
    reader.batch("CREATE TABLE totals (n bigint)").await.unwrap();
    let join = "SELECT sum(total) FROM orders JOIN items USING (id) WHERE region = 1";
    let plan = reader.rows(&format!("EXPLAIN ANALYZE {join}")).await.unwrap();
    assert!(format!("{plan:?}").contains("scan items, look up orders"), "{plan:?}");
    for (id, conflicts) in [(11, true), (12, false)] {
        reader.batch(&format!("BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO totals {join}")).await.unwrap();
        writer.batch(&format!("UPDATE orders SET total = total + 1 WHERE id = {id}")).await.unwrap();
        let failure = reader.batch("COMMIT").await.err();
        assert_eq!(failure.as_ref().and_then(|it| it.code()), conflicts.then_some("40001"), "order {id}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joins_stay_right_beside_own_writes_and_while_slots_move() {
    let grid = Grid::start_with(Options::slow_elections()).await;
    let mut session = grid.session(1);
    load_orders(&mut session).await;
    let wanted = session.rows(JOIN).await.unwrap();
    // Enough rows to be staged, and then too few.
    for change in ["UPDATE orders SET total = -1, note = repeat(note, 9)", "DELETE FROM orders WHERE id = 5"] {
        session.batch(&format!("BEGIN; {change}")).await.unwrap();
        let changed = session.rows(JOIN).await.unwrap();
        assert_ne!(changed, wanted);
        assert_eq!(session.rows(&format!("SET LOCAL quorate.join_pushdown = off; {JOIN}")).await.unwrap(), changed);
        session.batch("ROLLBACK").await.unwrap();
    }
    let (moved, done) = (grid.admin().must("dbDistribute demo -replicaSets 4 -apply"), std::cell::Cell::new(false));
    let read = async {
        while !done.get() {
            match session.rows(JOIN).await {
                Err(failure) if failure.is_retryable() => {}
                rows => assert_eq!(rows.unwrap(), wanted),
            }
        }
    };
    tokio::join!(read, async { (moved.await, done.set(true)) });
    assert_eq!(grid.session(3).rows(JOIN).await.unwrap(), wanted);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_leader_builds_its_part_of_an_index_and_loads_a_share_of_a_restore() {
    let (mut grid, folder) = (Grid::start_with(Options::slow_elections()).await, tempfile::tempdir().unwrap());
    let (addresses, location) = (listen(&mut grid).await, folder.path().display());
    grid.await_leaders_spread().await;
    let (mut session, loaded) = (grid.session(1), async || metric(&addresses, BULK_LOADED).await.unwrap());
    load_orders(&mut session).await;
    session.batch("CREATE INDEX ON orders (note)").await.unwrap();
    let built = loaded().await;
    assert!(built.iter().all(|count| (ORDERS as u64 / 4..ORDERS as u64 / 2).contains(count)), "{built:?}");
    assert_eq!(session.refused("CREATE UNIQUE INDEX ON items (id, price)").await, "23505");
    assert_eq!(session.refused("CREATE INDEX ON orders ((1 / (id - 777)))").await, "22012");
    grid.verify().await;

    // Rows that do not compress, so that the backup has several shares.
    let noise = vec!["md5(random()::text)"; 32].join(" || ");
    session.batch(&format!("CREATE TABLE wide AS SELECT id, {noise} AS v FROM orders")).await.unwrap();
    let digest = "SELECT count(*), sum(hashtext(v || note)) FROM wide JOIN orders USING (id)";
    let wanted = session.rows(digest).await.unwrap();
    take_backup(&grid, &format!("dbBackup demo -to {location}")).await;
    session.batch("DELETE FROM items WHERE id > 10").await.unwrap();
    take_backup(&grid, &format!("dbBackup demo -to {location} -incremental")).await;
    destroy(&grid).await;
    let before = loaded().await;
    grid.admin().must(&format!("dbRestore demo -from {location} -replicaSets 3")).await;
    open(&grid).await;
    let loaders = loaded().await.iter().zip(&before).filter(|(after, before)| after > before).count();
    assert!(loaders >= 2, "{loaders} instances have loaded rows");
    assert_eq!(grid.session(2).rows(digest).await.unwrap(), wanted);
    assert_eq!(grid.session(2).number("SELECT count(*) FROM items").await.unwrap(), 20);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_leader_loads_its_share_of_a_global_index_and_of_a_moved_table() {
    let mut grid = Grid::start_with(Options { k: 1, ..Options::slow_elections() }).await;
    let addresses = listen(&mut grid).await;
    let (mut session, loaded) = (grid.session(1), async || metric(&addresses, BULK_LOADED).await.unwrap());
    load_orders(&mut session).await;
    let digest = "SELECT count(*), sum(hashtext(id || note)) FROM orders";
    let wanted = session.rows(digest).await.unwrap();
    assert_eq!(session.refused("CREATE UNIQUE INDEX ON orders ((id % 19999))").await, "23505");
    let assert_shared = async |sql: &str, entries: u64| {
        let before = loaded().await;
        grid.session(1).batch(sql).await.unwrap();
        let shares = Vec::from_iter(loaded().await.iter().zip(before).map(|(after, before)| after - before));
        assert!(shares.iter().all(|share| *share > entries / 4), "{sql}: {shares:?}");
    };
    assert_shared("CREATE UNIQUE INDEX ON orders (note)", ORDERS as u64).await;
    session.batch("ALTER TABLE orders DISTRIBUTE BY HOME (0)").await.unwrap();
    assert_eq!(session.rows(digest).await.unwrap(), wanted);
    assert_shared("ALTER TABLE orders DISTRIBUTE BY HASH (id)", 2 * ORDERS as u64).await;
    assert_eq!(session.rows(digest).await.unwrap(), wanted);
    assert_eq!(session.refused("INSERT INTO orders VALUES (0, 0, 0, md5('7'))").await, "23505");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_leaders_copy_the_moving_slots_of_a_large_table() {
    let mut grid = Grid::start_with(Options { k: 1, ..Options::slow_elections() }).await;
    let addresses = listen(&mut grid).await;
    load_numbers(&mut grid.session(1)).await;
    grid.admin().must("dbDistribute demo -replicaSets 6 -apply").await;
    let copied = metric(&addresses, BULK_LOADED).await.unwrap();
    assert!(copied.iter().filter(|rows| **rows > 0).count() >= 2, "{copied:?}");
    let sum = "SELECT sum(n) FROM numbers WHERE n = -id";
    assert_eq!(grid.session(2).number(sum).await.unwrap(), -NUMBERS * (NUMBERS + 1) / 2);
    grid.finish().await;
}

/// A sample costs the same in any grid, so one for each instance would limit the gain from more hosts.
#[tokio::test(flavor = "multi_thread")]
async fn the_leaders_of_a_divided_build_do_not_sample_its_table() {
    let grid = unreplicated_grid().await;
    // That instance also samples for the placement advisor.
    let gateway = grid.leader(1).await;
    let mut session = grid.session(gateway);
    load_orders(&mut session).await;
    session.batch("CREATE INDEX ON orders (note)").await.unwrap();
    session.batch("CREATE GLOBAL INDEX ON orders (total)").await.unwrap();
    for worker in (1..=3).filter(|number| *number != gateway) {
        let samples = async |table: &str| {
            let query = format!("SELECT autoanalyze_count FROM pg_stat_user_tables WHERE relname = '{table}'");
            grid.session(worker).number(&query).await
        };
        // The query requests a sample, which follows any that the builds have requested.
        eventually("another table is sampled", SETTLE, async || {
            ensure!(samples("items").await? > 0);
            Ok(())
        })
        .await;
        assert_eq!(samples("orders").await.unwrap(), 0, "instance {worker}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_divided_verification_sends_only_digests_and_finds_a_wrong_entry() {
    let grid = unreplicated_grid().await;
    let mut session = grid.session(1);
    load_numbers(&mut session).await;
    session.batch("CREATE UNIQUE INDEX sound ON numbers (n)").await.unwrap();
    let verify = async |wanted: &[(&str, u64, u64, u64)]| {
        let before = grid.network().bytes_sent();
        let verified = grid.admin().verify("demo").await?;
        ensure!(verified.identical && verified.indexes_message.is_empty(), "{verified:?}");
        let found = verified.indexes.iter().map(|it| (&it.index[..], it.entries, it.missing, it.surplus));
        assert_eq!(Vec::from_iter(found), wanted);
        Ok(grid.network().bytes_sent() - before)
    };
    let sound = ("sound", NUMBERS as u64, 0, 0);
    // The rows and entries on other instances take over 7 MB. A few pages show that the table is large.
    eventually("only digests are sent", SETTLE, async || {
        let bytes = verify(&[sound]).await?;
        ensure!(bytes < 3_000_000, "{bytes} bytes");
        Ok(())
    })
    .await;
    let unsound = "
        CREATE FUNCTION unsteady(id int) RETURNS float8 IMMUTABLE LANGUAGE sql AS
            'SELECT CASE WHEN $1 = 777 THEN random() ELSE 0 END';
        CREATE INDEX unsound ON numbers (unsteady(id)) WHERE id <= 1000";
    session.batch(unsound).await.unwrap();
    eventually("the indexes are compared", SETTLE, async || verify(&[sound, ("unsound", 1000, 1, 1)]).await).await;
    session.batch("DROP INDEX unsound").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_divided_build_survives_the_death_of_a_worker_and_of_its_session() {
    build_under_kills("").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_that_crosses_sets_survives_the_death_of_a_worker_and_of_its_session() {
    build_under_kills("UNIQUE").await;
}

async fn build_under_kills(kind: &'static str) {
    for victim in [2, 1] {
        let mut grid = Grid::start().await;
        grid.await_leaders_spread().await;
        let mut session = grid.session(1);
        load_orders(&mut session).await;
        // Each part takes a few seconds.
        let gate = "CREATE FUNCTION gate(id int) RETURNS int IMMUTABLE LANGUAGE sql AS
            'SELECT $1 FROM (SELECT CASE WHEN $1 % 5000 < 20 THEN pg_sleep(0.1) END) s'";
        session.batch(gate).await.unwrap();
        let mut watcher = grid.session(3);
        let build =
            tokio::spawn(async move { session.batch(&format!("CREATE {kind} INDEX i ON orders (gate(id))")).await });
        eventually("the build has begun", SETTLE, async || {
            let begun = "SELECT count(*) FROM pg_stat_progress_create_index WHERE tuples_done > 0";
            ensure!(grid.session(3).number(begun).await? == 1);
            Ok(())
        })
        .await;
        grid.kill(victim);
        assert!(build.await.unwrap().is_ok() || victim == 1);
        eventually("the index is valid", Duration::from_secs(120), async || {
            let valid = "SELECT count(*) FROM pg_index WHERE indexrelid = 'i'::regclass AND indisvalid";
            ensure!(grid.session(3).number(valid).await? == 1);
            Ok(())
        })
        .await;
        assert_eq!(watcher.number("SELECT id FROM orders WHERE gate(id) = 12345").await.unwrap(), 12345);
        grid.restart(victim);
        grid.settled().await;
        grid.finish().await;
    }
}

mod long {
    use quorate_tests::ports::Ports;

    use super::*;
    use crate::probes::listen_at;

    /// The most rows that one instance handles for a join, an index build and a restore.
    async fn largest_shares(instances: usize) -> [u64; 3] {
        let options =
            Options { instances, managers: Some(3), k: 1, replica_sets: instances as u32, ..Options::slow_elections() };
        let (mut grid, folder) = (Grid::start_with(options).await, tempfile::tempdir().unwrap());
        // The grid's own block of ports is too small.
        let mut ports = Ports::reserve();
        let addresses = Vec::from_iter((0..instances).map(|_| format!("127.0.0.1:{}", ports.take())));
        let (addresses, location) = (listen_at(&mut grid, addresses).await, folder.path().display());
        // Rows that hardly compress, so that each instance gets several shares of the restore.
        let noise = vec!["md5(random()::text)"; 32].join(" || ");
        for sql in [
            "CREATE TABLE orders (id int PRIMARY KEY, region int, total int, note text) DISTRIBUTE BY HASH (id)",
            "CREATE TABLE items (id int, line int, price int, PRIMARY KEY (id, line)) DISTRIBUTE BY HASH (id)",
            &format!("INSERT INTO orders SELECT i, i % 5, i % 100, {noise} FROM generate_series(1, 400000) i"),
            "INSERT INTO items SELECT id, line, id % 10 FROM generate_series(1, 30000) id, generate_series(1, 2) line",
            "ANALYZE",
        ] {
            grid.session(1).batch(sql).await.unwrap();
        }
        let joined = largest_share(&addresses, "quorate_pushdown_rows_total", grid.session(1).batch(JOIN)).await;
        let built =
            largest_share(&addresses, BULK_LOADED, grid.session(1).batch("CREATE INDEX ON orders (total)")).await;
        let digest = "SELECT count(*), sum(hashtext(note)) FROM orders";
        let wanted = grid.session(1).rows(digest).await.unwrap();
        // Shares have equal bytes, so only rows of one size can be compared by their number.
        grid.session(1).batch("DROP INDEX orders_total_idx; DROP TABLE items").await.unwrap();
        take_backup(&grid, &format!("dbBackup demo -to {location}")).await;
        destroy(&grid).await;
        let restore = format!("dbRestore demo -from {location} -replicaSets {instances}");
        let restored = largest_share(&addresses, BULK_LOADED, grid.admin().must(&restore)).await;
        open(&grid).await;
        assert_eq!(grid.session(2).rows(digest).await.unwrap(), wanted);
        joined.1.and(built.1).unwrap();
        grid.finish().await;
        [joined.0, built.0, restored.0]
    }

    /// The most that a counter grows on one instance during `work`, and the result of that.
    async fn largest_share<T>(addresses: &[String], counter: &str, work: impl Future<Output = T>) -> (u64, T) {
        let before = metric(addresses, counter).await.unwrap();
        let result = work.await;
        let after = metric(addresses, counter).await.unwrap();
        (after.iter().zip(before).map(|(after, before)| after - before).max().unwrap(), result)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn four_times_the_instances_handle_a_third_of_the_rows_each() {
        let (few, many) = (largest_shares(3).await, largest_shares(12).await);
        assert!(few.iter().zip(many).all(|(few, many)| many > 0 && *few >= 3 * many), "{few:?} and {many:?}");
    }
}
