//! Large loads, index builds, table and slot moves and restores reach the stores as sorted files, and large tables
//! spread by themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

use crate::backups::{destroy, open, take_backup};
use crate::probes::{listen, metric};
use crate::topology::{await_element_counts, await_topology, load_of};

const ROWS: u64 = 40_000;
const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, n int, v text)";
const DIGEST: &str = "SELECT count(*), sum(id), sum(n), sum(length(v)) FROM t";

fn load(first: u64, last: u64) -> String {
    format!("INSERT INTO t SELECT i, i % 7, repeat(md5(i::text), 4) FROM generate_series({first}, {last}) i")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_an_index_moves_and_a_restore_bypass_the_write_buffers() {
    let (mut grid, folder) = (Grid::start_with(Options::slow_elections()).await, tempfile::tempdir().unwrap());
    let (addresses, location) = (listen(&mut grid).await, folder.path().display());
    let ingested = async || metric(&addresses, "quorate_ingested_rows_total").await.unwrap().iter().sum::<u64>();
    let (mut session, backup) = (grid.session(1), format!("dbBackup demo -to {location} -incremental"));
    session.batch(&format!("{TABLE} DISTRIBUTE BY HOME (0)")).await.unwrap();
    take_backup(&grid, &backup).await;
    let moved = "ALTER TABLE t DISTRIBUTE BY HASH";
    // The last rows of each step may be too few for a file.
    for (step, keys) in [(&*load(1, ROWS), ROWS), ("CREATE INDEX ON t (v)", ROWS), (moved, 2 * ROWS)] {
        let before = ingested().await;
        session.batch(step).await.unwrap();
        let count = ingested().await - before;
        assert!((keys * 9 / 10..=keys).contains(&count), "{step}: {count} of {keys} keys");
        assert!(take_backup(&grid, &backup).await.rows >= keys, "{step}");
    }
    let digest = grid.session(2).rows(DIGEST).await.unwrap();
    assert_eq!(session.number("SELECT id FROM t WHERE v = repeat(md5('77'), 4)").await.unwrap(), 77);
    grid.verify().await;

    let before = ingested().await;
    grid.admin().must("dbDistribute demo -replicaSets 6 -apply").await;
    let count = ingested().await - before;
    assert!((ROWS * 7 / 10..=ROWS * 11 / 10).contains(&count), "{count} keys, of about {ROWS} in the moved slots");
    assert_eq!(grid.session(2).rows(DIGEST).await.unwrap(), digest);
    assert_eq!(session.number("SELECT count(*) FROM t WHERE v > ''").await.unwrap(), ROWS as i64);
    grid.verify().await;

    take_backup(&grid, &format!("dbBackup demo -to {location}")).await;
    destroy(&grid).await;
    let before = ingested().await;
    grid.admin().must(&format!("dbRestore demo -from {location} -replicaSets 2")).await;
    open(&grid).await;
    assert!(ingested().await - before >= 2 * ROWS * 8 / 10, "{} keys", ingested().await - before);
    assert_eq!(grid.session(3).rows(DIGEST).await.unwrap(), digest);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_groups_the_slots_as_its_backup_does_and_can_be_redistributed() {
    let mut grid = Grid::start().await;
    let rows = "SELECT i AS id, i % 7 AS n, md5(i::text) AS v FROM generate_series(1, 300) i";
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int, v text UNIQUE) DISTRIBUTE BY HASH (id)";
    grid.session(1).batch(&format!("{schema}; INSERT INTO t {rows}")).await.unwrap();
    let digest = grid.session(1).rows(DIGEST).await.unwrap();
    grid.admin().must("dbDistribute demo -replicaSets 4 -apply").await;
    // A scan without an order reads one set after the other.
    let groups = "SELECT id, v FROM t";
    let before = grid.session(1).rows(groups).await.unwrap();
    assert!(!before.is_sorted_by_key(|row| row[0].as_deref().unwrap().parse::<u32>().unwrap()));
    let location = grid.folder().join("backups").display().to_string();
    std::fs::create_dir(&location).unwrap();
    take_backup(&grid, &format!("dbBackup demo -to {location}")).await;
    destroy(&grid).await;
    grid.admin().must(&format!("dbRestore demo -from {location}")).await;
    open(&grid).await;
    assert_eq!(grid.session(2).rows(groups).await.unwrap(), before);
    grid.admin().must("dbDistribute demo -replicaSets 5 -apply").await;
    grid.kill(3);
    grid.restart(3);
    grid.settled().await;
    assert_eq!(grid.session(3).rows(DIGEST).await.unwrap(), digest);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_without_a_key_spreads_over_the_sets() {
    let mut grid = Grid::start_with(Options { k: 1, ..Options::slow_elections() }).await;
    let mut session = grid.session(1);
    let rows = "SELECT i AS id, 1 AS n, repeat('x', 4000) AS v FROM generate_series(1, 6000) i";
    session.batch(&format!("CREATE TABLE t (id int, n int, v text); INSERT INTO t {rows}")).await.unwrap();
    grid.kill(3);
    let reachable = "SET partial_results = on; SELECT count(*) FROM t";
    let count =
        eventually("the other sets answer", SETTLE, async || Ok(grid.session(1).number(reachable).await?)).await;
    assert!((2900..4800).contains(&count), "{count} rows are in two of three sets");
    grid.restart(3);
    grid.settled().await;
    let digest = session.rows(DIGEST).await.unwrap();
    assert_eq!(digest, session.rows(&DIGEST.replace("FROM t", &format!("FROM ({rows}) t"))).await.unwrap());
    session.batch("ALTER TABLE t ADD PRIMARY KEY (id)").await.unwrap();
    assert_eq!(grid.session(2).rows(DIGEST).await.unwrap(), digest);
    grid.verify().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn most_of_a_large_load_without_a_key_bypasses_the_write_buffers() {
    let mut grid = Grid::start_with(Options { k: 1, ..Options::slow_elections() }).await;
    let addresses = listen(&mut grid).await;
    let ingested = async || metric(&addresses, "quorate_ingested_rows_total").await.unwrap().iter().sum::<u64>();
    let mut session = grid.session(1);
    let rows = "SELECT i AS id, 1 AS n, repeat('x', 4000) AS v FROM generate_series(1, 20000) i";
    let digest = session.rows(&DIGEST.replace("FROM t", &format!("FROM ({rows}) t"))).await.unwrap();
    for placement in ["", "DISTRIBUTE BY HOME (0)"] {
        let before = ingested().await;
        session.batch(&format!("CREATE TABLE t (id int, n int, v text) {placement}")).await.unwrap();
        session.batch(&format!("BEGIN; INSERT INTO t {rows}; UPDATE t SET n = 0 WHERE id > 19990")).await.unwrap();
        assert_eq!(grid.session(2).number("SELECT count(*) FROM t").await.unwrap(), 0);
        session.batch("UPDATE t SET n = 1 WHERE n = 0; COMMIT").await.unwrap();
        let count = ingested().await - before;
        assert!(count >= 12_000, "{placement}: {count} rows");
        assert_eq!(grid.session(2).rows(DIGEST).await.unwrap(), digest);
        session.batch("DROP TABLE t").await.unwrap();
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_into_one_empty_table_do_not_wait_for_each_other() {
    let grid = Grid::start_with(Options::slow_elections()).await;
    let [mut first, mut second, mut reader] = [1, 2, 3].map(|number| grid.session(number));
    first.batch(&format!("{TABLE} DISTRIBUTE BY HOME (0)")).await.unwrap();
    first.batch("BEGIN").await.unwrap();
    for (session, ids) in [(&mut first, 1..=ROWS), (&mut second, ROWS + 1..=2 * ROWS)] {
        let mut rows = std::pin::pin!(session.client().await.unwrap().copy_in("COPY t FROM STDIN").await.unwrap());
        rows.send(Bytes::from_iter(ids.flat_map(|id| format!("{id}\t0\t{id:0128}\n").into_bytes()))).await.unwrap();
        assert_eq!(rows.finish().await.unwrap(), ROWS);
    }
    assert_eq!(reader.number("SELECT count(*) FROM t").await.unwrap(), ROWS as i64);
    first.batch("UPDATE t SET n = -1 WHERE id <= 10; DELETE FROM t WHERE id = 1; COMMIT").await.unwrap();
    assert_eq!(reader.number("SELECT count(*) FROM t").await.unwrap(), 2 * ROWS as i64 - 1);
    assert_eq!(reader.number("SELECT count(*) FROM t WHERE n = -1").await.unwrap(), 9);
    assert_eq!(second.refused(&load(ROWS / 2, ROWS)).await, "23505");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_gateway_shows_the_progress_of_a_copy_and_cancels_it() {
    let grid = Grid::start().await;
    let (mut copier, mut stranger) = (grid.session(1), grid.session(3));
    copier.batch(&format!("{TABLE}; CREATE ROLE stranger")).await.unwrap();
    let process_id = copier.number("SELECT pg_backend_pid()").await.unwrap();
    let await_progress = async |columns: &str, wanted: &str| {
        let query = format!(
            "SELECT coalesce(string_agg(concat_ws(' ', {columns}), ';'), 'none')
             FROM pg_stat_progress_copy WHERE pid = {process_id}"
        );
        eventually("the progress is shown", SETTLE, async || {
            let shown = grid.session(2).value(&query).await?;
            ensure!(shown == wanted, "{shown}");
            Ok(())
        })
        .await;
    };
    let all = "relid::regclass, command, type, bytes_processed, bytes_total, tuples_processed, tuples_excluded";
    // The driver holds back less than 4 KiB.
    let lines = |first: u32| Bytes::from_iter((first..first + 1000).flat_map(|id| format!("{id}\n").into_bytes()));
    for is_cancelled in [true, false] {
        let client = copier.client().await.unwrap();
        let mut rows = std::pin::pin!(client.copy_in("COPY t (id) FROM STDIN WHERE id % 10 <> 0").await.unwrap());
        await_progress(all, "t COPY FROM PIPE 0 0 0 0").await;
        rows.send(lines(1000)).await.unwrap();
        await_progress(all, "t COPY FROM PIPE 5000 0 900 100").await;
        rows.send(lines(2000)).await.unwrap();
        await_progress(all, "t COPY FROM PIPE 10000 0 1800 200").await;
        let hidden = format!("SELECT count(*) FROM pg_stat_progress_copy WHERE num_nonnulls({all}) = 0");
        assert_eq!(stranger.number(&format!("SET ROLE stranger; {hidden}")).await.unwrap(), 1);
        if is_cancelled {
            grid.session(2).batch(&format!("SELECT pg_cancel_backend({process_id})")).await.unwrap();
        }
        let copied = rows.finish().await.map_err(|error| error.code().map(|code| code.code().to_owned()));
        assert_eq!(copied, if is_cancelled { Err(Some("57014".to_owned())) } else { Ok(1800) });
        await_progress(all, "none").await;
    }

    // More than the sockets hold, so that the COPY waits for its client.
    copier.batch("UPDATE t SET v = repeat('x', 20000)").await.unwrap();
    for (source, table) in [("t", "t"), ("(SELECT * FROM t)", "-")] {
        let data = copier.client().await.unwrap().copy_out(&format!("COPY {source} TO STDOUT")).await.unwrap();
        let columns = "relid::regclass, command, tuples_processed > 0, bytes_processed > 20000 * tuples_processed";
        await_progress(columns, &format!("{table} COPY TO t t")).await;
        assert_eq!(data.count().await, 1800);
        await_progress(all, "none").await;
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_gateway_shows_the_progress_of_a_rewrite_and_cancels_it() {
    let grid = Grid::start().await;
    let (mut session, mut watcher) = (grid.session(1), grid.session(2));
    let setup = "CREATE TABLE t (id int, n int, v text);
        CREATE FUNCTION slow(id int) RETURNS int IMMUTABLE LANGUAGE sql AS
            'SELECT $1 FROM (SELECT CASE WHEN $1 % 50 = 0 THEN pg_sleep(0.1) END) s'";
    session.batch(&format!("{setup}; {}", load(1, ROWS))).await.unwrap();
    session.batch("ANALYZE t").await.unwrap();
    let shown = "SELECT count(*) FROM pg_stat_progress_cluster";
    // Both ways to rewrite: by sorting the stored rows, and row by row.
    for (change, phase) in [("ADD PRIMARY KEY (id)", "%heap%"), ("ALTER n TYPE int8 USING slow(id)", "% s left")] {
        let running = format!(
            "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_progress_cluster WHERE relid = 't'::regclass
             AND phase LIKE '{phase}' AND heap_tuples_written BETWEEN 1 AND heap_tuples_scanned"
        );
        // A rewrite may end unseen, and is then repeated.
        let rewrite = async {
            loop {
                let outcome = session.batch(&format!("BEGIN; ALTER TABLE t {change}; ROLLBACK")).await;
                if let Err(failure) = outcome {
                    break failure;
                }
            }
        };
        let cancel = async {
            loop {
                watcher.number(&running).await.unwrap();
            }
        };
        let cancelled = async {
            tokio::select! { failure = rewrite => failure, never = cancel => never }
        };
        let failure = tokio::time::timeout(SETTLE, cancelled).await.expect("the rewrite is shown");
        assert_eq!(failure.code(), Some("57014"), "{failure:?}");
        session.batch("ROLLBACK").await.unwrap();
        assert_eq!(watcher.number(shown).await.unwrap(), 0);
    }
    let finished = format!("DO $$ BEGIN ALTER TABLE t ADD PRIMARY KEY (id); ASSERT ({shown}) = 0; END $$");
    session.batch(&finished).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_gateway_shows_the_progress_of_a_blocking_index_build_and_cancels_it() {
    let grid = Grid::start().await;
    let (mut session, mut watcher) = (grid.session(1), grid.session(2));
    let slow = "CREATE FUNCTION slow(id int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
        'DECLARE until timestamptz = clock_timestamp() + ''1 ms''; BEGIN
             WHILE clock_timestamp() < until LOOP END LOOP; RETURN id;
         END'";
    session.batch(&format!("{TABLE}; {slow}; {}", load(1, ROWS))).await.unwrap();
    let cancel = eventually("the build shows its time left", SETTLE, async || {
        let running = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_progress_create_index
            WHERE relid = 't'::regclass AND command = 'CREATE INDEX' AND phase LIKE 'building index: about % s left'
            AND tuples_done BETWEEN 1 AND tuples_total";
        ensure!(grid.session(2).number(running).await? == 1);
        Ok(())
    });
    let (built, ()) = tokio::join!(session.batch("BEGIN; CREATE INDEX ON t (slow(id))"), cancel);
    assert_eq!(built.unwrap_err().code(), Some("57014"));
    let shown = "SELECT count(*) FROM pg_stat_progress_create_index";
    assert_eq!(watcher.number(shown).await.unwrap(), 0);
    session.batch("ROLLBACK").await.unwrap();
    session.batch(&format!("DO $$ BEGIN CREATE INDEX ON t (n); ASSERT ({shown}) = 0; END $$")).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_right_after_a_file_leaves_equal_replicas() {
    for (loaded, step) in [(0, &*load(1, ROWS)), (ROWS, "CREATE INDEX IF NOT EXISTS i ON t (v)")] {
        let mut grid = Grid::start_with(Options { power_cuts: true, ..Options::default() }).await;
        let mut session = grid.session(1);
        session.batch(TABLE).await.unwrap();
        // In statements too small for a file, whose replay after the restart would reach the failpoint early.
        for first in (1..=loaded).step_by(500) {
            session.batch(&load(first, first + 499)).await.unwrap();
        }
        grid.kill(3);
        grid.restart_with(3, &["element.after_ingest=exit".to_owned()]);
        grid.settled().await;
        // The instance may lead a replica set, and so fail the statement.
        drop(grid.session(1).batch(step).await);
        grid.instance(3).await_exit(Duration::from_secs(30)).await;
        grid.restart(3);
        grid.settled().await;
        eventually("the step is done", SETTLE, async || match grid.session(1).batch(step).await {
            Err(failure) if failure.code() == Some("23505") => Ok(()),
            result => Ok(result?),
        })
        .await;
        grid.cut_power(&[1, 2, 3]);
        (1..=3).for_each(|number| grid.restart(number));
        grid.settled().await;
        assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), ROWS as i64);
        grid.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_into_an_uncommitted_table_is_not_taken_for_dropped_rows() {
    let config = "history_retention = '0s'".to_owned();
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    let (mut loader, mut other) = (grid.session(1), grid.session(1));
    loader.batch(&format!("BEGIN; {TABLE}; {}", load(1, ROWS))).await.unwrap();
    for step in ["CREATE TABLE u AS SELECT 1", "DROP TABLE u"] {
        other.batch(step).await.unwrap();
    }
    // The search for dropped rows runs every two seconds and shows no sign. Removal waits for the load's snapshot.
    tokio::time::sleep(Duration::from_secs(3)).await;
    loader.batch("COMMIT").await.unwrap();
    eventually("the dropped table is removed", SETTLE, async || {
        ensure!(grid.log_text(1).contains("dropped rows were removed"));
        Ok(())
    })
    .await;
    assert_eq!(other.number("SELECT count(*) FROM t").await.unwrap(), ROWS as i64);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_loads_reach_a_new_replica_and_only_the_committed_one_reaches_a_slot() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::slow_elections() }).await;
    let leader = grid.leader(1).await;
    let (lost, mut session) = (leader % 3 + 1, grid.session(leader));
    session.batch(TABLE).await.unwrap();
    session.batch("SELECT pg_create_logical_replication_slot('s', 'test_decoding')").await.unwrap();
    let (mut kept, mut undone) = (grid.session(leader), grid.session(leader));
    kept.batch(&format!("BEGIN; {}", load(1, ROWS))).await.unwrap();
    undone.batch(&format!("BEGIN; {}", load(ROWS + 1, 2 * ROWS))).await.unwrap();

    grid.kill(lost);
    std::fs::remove_dir_all(grid.instance(lost).data()).unwrap();
    grid.restart(lost);
    grid.instance(lost).await_exit(SETTLE).await;
    let log = grid.log_text(lost);
    let repair = Vec::from_iter(log.rsplit_once("quorate-admin ").unwrap().1.split_whitespace());
    await_topology(&grid, "it is missed", |reply| load_of(reply, lost).status == "down").await;
    grid.admin().run(&repair).await.done().unwrap();
    grid.restart(lost);
    assert_eq!(await_element_counts(&grid).await, [1; 3]);
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 0);

    kept.batch("COMMIT").await.unwrap();
    undone.batch("ROLLBACK").await.unwrap();
    let inserts = "SELECT count(*) FROM pg_logical_slot_get_changes('s', NULL, NULL) WHERE data LIKE 'table%'";
    assert_eq!(session.number(inserts).await.unwrap(), ROWS as i64);
    grid.verify().await;
    grid.admin().must("dbDistribute demo -replicaSets 2 -apply").await;
    assert_eq!(grid.session(lost).number("SELECT count(*) FROM t").await.unwrap(), ROWS as i64);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_more_rows_than_fit_into_work_memory_spill() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 2, ..Options::default() }).await;
    let mut session = grid.session(1);
    session.batch(&format!("{TABLE}; {}; SET work_mem = '64kB'", load(1, 3000))).await.unwrap();
    let twice = "(SELECT id FROM t UNION ALL SELECT id FROM t WHERE id % 2 = 0) s";
    session.batch(&format!("UPDATE t SET n = -abs(t.n) - 1 FROM {twice} WHERE s.id = t.id")).await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t WHERE n = -(id % 7) - 1").await.unwrap(), 3000);
    let merge = |source: &str| format!("MERGE INTO t USING {source} ON s.id = t.id WHEN MATCHED THEN UPDATE SET n = 0");
    for id in [1, 1500, 3000] {
        assert_eq!(session.refused(&merge(&format!("(SELECT id FROM t UNION ALL SELECT {id}) s"))).await, "21000");
    }
    session.batch(&merge("t s")).await.unwrap();
    let returned = session.rows("DELETE FROM t WHERE n = 0 RETURNING id, repeat(v, 100)").await.unwrap();
    let ids =
        BTreeSet::from_iter(returned.iter().filter(|row| row[1].as_ref().unwrap().len() == 12_800).map(|row| &row[0]));
    assert_eq!((returned.len(), ids.len()), (3000, 3000));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_exceed_transaction_memory_although_their_routines_use_the_same_table() {
    let config = "transaction_memory = '1MiB'".to_owned();
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 2, config, ..Options::default() }).await;
    let mut session = grid.session(1);
    let rows = "INSERT INTO t SELECT i, 0, repeat('x', 1500) FROM generate_series(1, 2000) i";
    let setup = "
        CREATE INDEX ON t (n);
        CREATE TABLE calls (id int);
        CREATE FUNCTION f(i int) RETURNS int LANGUAGE plpgsql AS 'BEGIN INSERT INTO calls VALUES (i); RETURN 1; END';
        CREATE FUNCTION newest(i int) RETURNS int VOLATILE LANGUAGE plpgsql AS
            'BEGIN RETURN coalesce((SELECT n FROM t WHERE id = i), 0); END';
        CREATE FUNCTION earlier(i int) RETURNS int STABLE LANGUAGE plpgsql AS
            'BEGIN RETURN (SELECT n FROM t WHERE id = i); END';
        SET work_mem = '64kB'";
    session.batch(&format!("{TABLE}; {setup}")).await.unwrap();
    let twice = "(SELECT 1 + i % 2000 AS id FROM generate_series(0, 3999) i) s";
    // Each change, and the value of `n` that it leaves in every row.
    let changes = [
        ("UPDATE t SET n = n + 1 WHERE f(id) = 1".to_owned(), "1"),
        (format!("UPDATE t SET n = n + f(t.id) FROM {twice} WHERE s.id = t.id"), "2"),
        ("MERGE INTO t USING t s ON s.id = t.id WHEN MATCHED THEN UPDATE SET n = s.n + f(t.id)".to_owned(), "3"),
        ("UPDATE t SET n = id WHERE newest(id) = 3".to_owned(), "id"),
        ("UPDATE t SET n = earlier(2001 - id) WHERE newest(id) = id".to_owned(), "2001 - id"),
        ("UPDATE t SET n = (SELECT count(*) FROM t o WHERE o.n = t.id AND f(0) = 1) - id".to_owned(), "1 - id"),
        (
            "WITH gone AS (DELETE FROM t WHERE id > 1 RETURNING id)
             UPDATE t SET n = (SELECT count(*) FROM gone) + (SELECT sum(o.n + o.id) FROM t o WHERE o.id > t.id)
             WHERE id = 1"
                .to_owned(),
            "2 * 1999",
        ),
    ];
    // In a block, the rows that the changes must still see are themselves staged.
    for (begin, end) in [("BEGIN", "COMMIT"), ("", "")] {
        session.batch(&format!("TRUNCATE t; {begin}")).await.unwrap();
        session.batch(rows).await.unwrap();
        for (change, wanted) in &changes {
            session.batch(change).await.unwrap_or_else(|failure| panic!("{change}: {failure}"));
            let wrong = format!("SELECT count(*) FROM t WHERE n IS DISTINCT FROM {wanted}");
            assert_eq!(session.number(&wrong).await.unwrap(), 0, "{begin} {change}");
        }
        assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 1);
        session.batch(&format!("{end}; SELECT")).await.unwrap();
    }
    session.batch(&format!("TRUNCATE t; {rows}")).await.unwrap();
    session.batch("DELETE FROM t USING t s WHERE s.id = t.id AND newest(s.id) = 0").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 0);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_the_command_that_gives_a_new_instance_data() {
    let mut grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    assert_eq!(grid.status().await.unwrap().next_steps, [""; 0]);
    grid.add_until_up(&[1]).await;
    let steps = grid.status().await.unwrap().next_steps;
    grid.admin().must(steps[0].split_once("quorate-admin ").unwrap().1).await;
    grid.settled().await;
    let status = grid.status().await.unwrap();
    assert_eq!((status.replica_sets.len(), status.next_steps.len()), (2, 0), "{steps:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_table_spreads_by_itself_and_its_child_follows() {
    let grid = Grid::start_with(Options::slow_elections()).await;
    let mut session = grid.session(1);
    session.batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    let mut session = grid.session(1);
    assert_eq!(session.number("SELECT current_setting('quorate.placement_moves_size')::int").await.unwrap(), 1024);
    let children = "SELECT i / 4 + 1, i % 4, repeat(md5(i::text), 4) FROM generate_series(1, 30000) i";
    for statement in [
        TABLE,
        "CREATE TABLE child (id int REFERENCES t, line int, v text, PRIMARY KEY (id, line))",
        "CREATE TABLE pinned (id int, line int, v text, PRIMARY KEY (id, line)) DISTRIBUTE BY HOME (0)",
        "CREATE TABLE small (id int PRIMARY KEY)",
        &load(1, ROWS),
        &format!("INSERT INTO child {children}"),
        &format!("INSERT INTO pinned {children}"),
        "INSERT INTO small VALUES (1)",
        "ALTER DATABASE demo SET quorate.placement_moves_size = 2",
    ] {
        session.batch(statement).await.unwrap();
    }
    let digest = session.rows(DIGEST).await.unwrap();
    let placements = "SELECT string_agg(tablename || ' ' || distribution, '; ' ORDER BY tablename) FROM quorate_tables";
    eventually("the large tables have spread", 2 * SETTLE, async || {
        let found = grid.session(1).rows(placements).await?;
        ensure!(found[0][0].as_deref() == Some("child HASH (id); pinned HOME; small HOME; t HASH (id)"), "{found:?}");
        Ok(())
    })
    .await;
    assert_eq!(grid.session(2).rows(DIGEST).await.unwrap(), digest);
    let rows = crate::distribution::rows_per_set(&grid, "t").await;
    assert!(rows.len() == 3 && rows.iter().all(|count| *count < ROWS / 2), "{rows:?}");
    grid.finish().await;
}
