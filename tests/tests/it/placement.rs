//! Tables at home in one replica set, and changes of a table's distribution. `sql/testscripts/schema/placement` tests
//! the statements, and `sql/tests/integrity/races.rs` the moves that are killed.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::SinkExt as _;
use futures::future::join_all;
use quorate_proto::admin::DbDistributeReply;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::{Stalls, eventually};

use crate::distribution::{ALL_KINDS, assert_admin_refused, contents, rows_per_set};
use crate::lost_replica_sets::last_resort_command;
use crate::probes::{get, get_from_host};

/// A grid whose database has automatic placement, and [`ALL_KINDS`]. Only `parent` and `heap` are at home.
async fn with_homes(options: Options) -> Grid {
    let grid = Grid::start_with(options).await;
    let mut session = grid.session(grid.size());
    session.batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    session.batch(ALL_KINDS).await.unwrap();
    grid
}

/// Makes a move of the table wait at the row with this id, until `blocker` rolls back. A backfill locks no rows, but it
/// computes each row's index entries.
async fn stop_backfills_at(blocker: &mut Session, table: &str, id: i32) {
    let gate = format!(
        "CREATE FUNCTION gate(id int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF id <> {id} THEN RETURN id; END IF;
            WHILE EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory'
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))
            LOOP PERFORM pg_sleep(0.05); END LOOP;
            RETURN id;
        END $$"
    );
    for step in [&*gate, &format!("CREATE INDEX ON {table} (gate(id))"), "BEGIN; SELECT pg_advisory_xact_lock(1)"] {
        blocker.batch(step).await.unwrap();
    }
}

/// The tables that the eviction of an instance would lose whole, each with its rows if they were counted.
async fn fully_lost_tables(grid: &Grid, instance: usize) -> Vec<(String, Option<u64>)> {
    let printed =
        grid.admin().must(&format!("--json dbDistribute demo -evict localhost.instance{instance} -dryRun")).await;
    let tables = serde_json::from_str::<DbDistributeReply>(&printed).unwrap().loss.unwrap().tables;
    assert!(tables.iter().any(|lost| lost.table == "child" && lost.home_slot.is_none()), "{tables:?}");
    let whole = tables.into_iter().filter(|lost| !["child", "skewed"].contains(&&*lost.table));
    let whole = whole.inspect(|it| assert_eq!(it.home_slot, Some(0)));
    whole.map(|lost| (lost.table, (!lost.at_least).then_some(lost.rows))).collect()
}

/// The output and the notices of a query that may give a partial result.
async fn query_partial_results(grid: &mut Grid, gateway: usize, query: &str) -> [String; 2] {
    let mut shell = tokio::process::Command::new(quorate_tests::instance::program("quorate"));
    shell.args(["sql", "-qAt", &format!("postgres://127.0.0.1:{}/demo", grid.instance(gateway).sql_port)]);
    let printed = shell.args(["-c", "SET partial_results = on", "-c", query]).output().await.unwrap();
    [printed.stdout, printed.stderr].map(|text| String::from_utf8_lossy(&text).trim().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_home_needs_no_other_set_and_its_eviction_names_its_tables() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, k: 1, ..Options::default() };
    let mut grid = with_homes(options).await;
    let (home, second, third) = (grid.leader(1).await, grid.leader(2).await, grid.leader(3).await);
    // Neither stores rows, so neither is listed.
    let rowless = "CREATE VIEW shown AS TABLE heap; CREATE TABLE split (id int) PARTITION BY RANGE (id)";
    grid.session(home).batch(rowless).await.unwrap();
    grid.session(home).batch("CREATE TABLE skewed (id int PRIMARY KEY) DISTRIBUTE BY HASH (id)").await.unwrap();
    let whole = |rows| vec![("heap".to_owned(), rows), ("parent".to_owned(), rows)];
    assert_eq!(fully_lost_tables(&grid, home).await, whole(Some(300)));
    assert_eq!(fully_lost_tables(&grid, second).await, []);

    // Catalog checks, duplicated parents, unique checks and counters must all stay at the home.
    for gateway in [home, second, third] {
        let down = if gateway == second { third } else { second };
        grid.session(gateway).batch("SELECT FROM parent WHERE id = 1").await.unwrap();
        grid.kill(down);
        let mut session = grid.session(gateway);
        for level in ["SERIALIZABLE", "READ COMMITTED"] {
            let block = format!(
                "BEGIN ISOLATION LEVEL {level}; INSERT INTO parent (email, kind) VALUES ('{gateway} {level}', 1); \
                 UPDATE heap SET n = -n WHERE n = 7; SELECT count(*) FROM parent JOIN kind ON kind = kind.id; COMMIT"
            );
            session.batch(&block).await.unwrap();
        }
        // A move that cannot commit fails before it makes anybody wait, or waits itself.
        session.batch("BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE heap SET n = n WHERE n = 8").await.unwrap();
        let refusal = grid.session(gateway).batch("ALTER TABLE heap DISTRIBUTE BY HASH").await.unwrap_err();
        assert_eq!(refusal.code(), Some("58000"), "{refusal}");
        session.batch("COMMIT").await.unwrap();
        assert_eq!(query_partial_results(&mut grid, gateway, "SELECT count(*) FROM heap").await, ["300", ""]);
        grid.restart(down);
        grid.settled().await;
    }

    grid.kill(home);
    let command = last_resort_command(&grid).await;
    let notice = "NOTICE:  the result is partial: replica set 1 is down";
    assert_eq!(query_partial_results(&mut grid, second, "SELECT n FROM heap").await, ["", notice]);
    assert_eq!(fully_lost_tables(&grid, home).await, whole(None));
    let asked = grid.admin().run(&command.split(' ').collect::<Vec<_>>()).await;
    let screen = format!("{}{}", asked.out, asked.err);
    assert!(screen.lines().any(|line| line.split_whitespace().eq(["heap", "all"])), "{screen}");
    // The set that was counted has none of its rows, which says nothing about the lost one.
    assert!(screen.lines().any(|line| line.starts_with("skewed") && line.contains("possibly all")), "{screen}");
    grid.admin().must(&format!("{command} -yes")).await;
    let mut session = grid.session(second);
    session.batch("INSERT INTO parent (email) VALUES ('1@x')").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM parent").await.unwrap(), 1);
    grid.verify().await;
    grid.lose(home);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_moves_copies_and_restores_carry_a_home_and_the_option() {
    let grid = with_homes(Options { managers: Some(1), k: 1, ..Options::default() }).await;
    let (before, home) = (contents(&grid).await, grid.leader(1).await);
    grid.admin().must(&format!("dbDistribute demo -remove localhost.instance{home} -apply")).await;
    grid.admin().must(&format!("dbDistribute demo -add localhost.instance{home} -apply")).await;
    assert_eq!(contents(&grid).await, before);
    assert_eq!(fully_lost_tables(&grid, home).await, []);

    let backups = tempfile::tempdir().unwrap();
    let location = backups.path().display();
    grid.admin().must(&format!("dbBackup demo -to {location}")).await;
    grid.session(1).batch("ALTER TABLE parent DISTRIBUTE BY HASH").await.unwrap();
    grid.admin().must(&format!("dbBackup demo -to {location}")).await;
    grid.admin().must(&format!("dbRestore demo -from {location} -as restored --replica-sets 2")).await;
    grid.admin().must("dbOpen restored -wait").await;
    let session_in = |database: &str| Gateways { database: database.to_owned(), ..grid.gateways() }.only(0);
    let mut session = grid.session(1);
    assert_eq!(session.refused("CREATE DATABASE copy PLACEMENT random").await, "22023");
    for sql in ["copy TEMPLATE restored", "hashed TEMPLATE restored PLACEMENT hash", "plain"] {
        session.batch(&format!("CREATE DATABASE {sql}")).await.unwrap();
    }
    grid.admin().must("dbCreate usual").await;
    grid.admin().must("dbCreate counted --replica-sets 1").await;
    assert!(grid.admin().must("gridUpgrade -finalize -placement hash").await.ends_with("get PLACEMENT hash\n"));
    grid.admin().must("dbCreate later").await;
    session.batch("CREATE DATABASE last").await.unwrap();
    for database in ["usual", "counted", "later"] {
        grid.admin().must(&format!("dbLoad {database} -wait")).await;
        grid.admin().must(&format!("dbOpen {database} -wait")).await;
    }
    for (database, option) in
        [("plain", "auto"), ("usual", "auto"), ("counted", "hash"), ("later", "hash"), ("last", "hash")]
    {
        assert_eq!(session_in(database).value("SHOW quorate.placement").await.unwrap(), option, "{database}");
    }
    for (database, option) in [("restored", "auto"), ("copy", "auto"), ("hashed", "hash")] {
        let query = "SELECT concat_ws(' ', current_setting('quorate.placement'), (SELECT count(*) FROM heap), \
            (SELECT id FROM parent WHERE email = '77@x'), string_agg(distribution, ' ' ORDER BY tablename)) \
            FROM quorate_tables WHERE tablename IN ('heap', 'parent')";
        assert_eq!(session_in(database).value(query).await.unwrap(), format!("{option} 300 77 HOME HASH (id)"));
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_move_beside_clients_that_never_retry() {
    let grid = with_homes(Options::default()).await;
    let mut admin = grid.session(1);
    let more = "INSERT INTO parent (id, kind) SELECT generate_series(301, 700), 0; \
        ALTER TABLE parent ADD visits int DEFAULT 0; INSERT INTO heap SELECT 1 FROM generate_series(1, 400)";
    admin.batch(more).await.unwrap();
    let has_ended = Cell::new(false);
    let client = async |gateway: usize| {
        let (mut session, mut commits) = (grid.session(gateway), 0);
        while !has_ended.get() {
            let id = commits * 97 % 700 + 1;
            let block = format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE parent SET visits = visits + 1, email = '{id}@y' \
                 WHERE id = {id}; INSERT INTO heap VALUES (0); COMMIT"
            );
            session.batch(&block).await.unwrap();
            commits += 1;
        }
        commits
    };
    // No other client locks these rows.
    let impatient = async {
        let mut session = grid.session(2);
        for n in (2..300).cycle().take_while(|_| !has_ended.get()) {
            let lock = format!("SELECT FROM heap WHERE n = {n} FOR UPDATE NOWAIT");
            session.batch(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {lock}; COMMIT")).await.unwrap();
        }
    };
    let moves = async {
        for clause in ["DISTRIBUTE BY HASH", "DUPLICATE", "DISTRIBUTE BY DEFAULT"] {
            for table in ["parent", "heap"] {
                admin.batch(&format!("ALTER TABLE {table} {clause}")).await.unwrap();
            }
        }
        has_ended.set(true);
    };
    let (commits, (), ()) = tokio::join!(join_all([1, 2, 3].map(client)), impatient, moves);
    let commits: i64 = commits.into_iter().sum();
    assert_eq!(admin.number("SELECT sum(visits) FROM parent").await.unwrap(), commits);
    assert_eq!(admin.number("SELECT count(*) FROM heap").await.unwrap(), 700 + commits);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_take_one_phase_at_home_and_two_after_a_table_has_spread() {
    let mut grid = with_homes(Options { instances: 1, k: 1, ..Options::default() }).await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    grid.settled().await;
    let commits = async || {
        let metrics = get(&address, "/metrics").await.unwrap().1;
        let total = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok()).unwrap();
        ["quorate_one_phase_commits_total ", "quorate_two_phase_commits_total "].map(total)
    };
    let (mut session, mut requests) = (grid.session(1), Vec::new());
    for (clause, phases) in [("DEFAULT", 0), ("HASH", 1)] {
        session.batch(&format!("ALTER TABLE parent DISTRIBUTE BY {clause}")).await.unwrap();
        session.batch("SELECT pg_stat_statements_reset()").await.unwrap();
        let before = commits().await;
        for _ in 0..20 {
            session.batch("UPDATE parent SET kind = (kind + 1) % 5 WHERE id < 30").await.unwrap();
        }
        // Background work commits too, but rarely.
        let after = commits().await;
        assert!(after[phases] - before[phases] >= 20 && after[1 - phases] - before[1 - phases] < 10, "{after:?}");
        let counted = |column| format!("SELECT {column} FROM pg_stat_statements WHERE query LIKE 'UPDATE parent%'");
        assert_eq!(session.number(&counted("two_phase_commits / calls")).await.unwrap(), phases as i64);
        requests.push(session.number(&counted("requests")).await.unwrap());
    }
    assert!(requests[0] >= 20 && requests[1] >= 2 * requests[0], "{requests:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_comes_from_all_gateways_and_gives_tenants_homes_that_commit_in_one_phase() {
    let mut grid = Grid::start_with(Options { instances: 2, managers: Some(1), k: 1, ..Options::default() }).await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    grid.settled().await;
    grid.admin().must("dbCreate second -placement auto -wait").await;
    grid.admin().must("dbOpen second -wait").await;
    let mut shell = tokio::process::Command::new(quorate_tests::instance::program("quorate"));
    shell.args(["sql", "-qAt", &format!("postgres://127.0.0.1:{}/second", grid.instance(1).sql_port)]);
    assert_eq!(shell.args(["-c", "SHOW quorate.placement"]).output().await.unwrap().stdout, b"auto\n");

    let mut sessions = [grid.session(1), grid.session(2)];
    let tables = |tenant| {
        format!(
            "CREATE TABLE a{tenant} (id int PRIMARY KEY) DISTRIBUTE BY HOME (0);
            CREATE TABLE b{tenant} (id int PRIMARY KEY, a int REFERENCES a{tenant}) DISTRIBUTE BY HOME (0)"
        )
    };
    let work = |tenant, id: usize| {
        format!("INSERT INTO a{tenant} VALUES ({id}); INSERT INTO b{tenant} VALUES (-{id}, {id}); TABLE b{tenant}")
    };
    sessions[0].batch(&format!("{}; {}", tables(0), tables(1))).await.unwrap();
    let said = grid.admin().must("dbAdvise demo").await;
    assert!(said.starts_with("No change is proposed") && !said.contains("Advice needs"), "{said}");
    // Neither gateway alone has enough traces.
    for id in 0..110 {
        sessions[id % 2].batch(&work(id % 2, id)).await.unwrap();
    }
    let proposed = "SELECT string_agg(statement, ';') FROM quorate_placement_advice WHERE two_phase_after = 0";
    let proposed = sessions[1].value(proposed).await.unwrap();
    assert_eq!(proposed.matches("DISTRIBUTE BY HOME").count(), 2, "{proposed}");
    let console = get_from_host("localhost", &address, "/console/placement").await.unwrap().1;
    let shown = [grid.admin().must("dbAdvise demo").await, console];
    let as_other_role =
        "CREATE ROLE ann; SET LOCAL ROLE ann; SELECT 1 / (1 - count(*) / 2) FROM quorate_placement_advice";
    sessions[0].batch(as_other_role).await.unwrap();
    for statement in proposed.split(';') {
        assert!(shown.iter().all(|text| text.contains(statement)), "{shown:?}");
        sessions[0].batch(statement).await.unwrap();
    }
    assert_eq!(sessions[1].number("SELECT count(*) FROM quorate_placement_advice").await.unwrap(), 0);

    let two_phase = async || {
        let metrics = get(&address, "/metrics").await.unwrap().1;
        metrics.lines().find_map(|it| it.strip_prefix("quorate_two_phase_commits_total ")?.parse::<u64>().ok()).unwrap()
    };
    let before = two_phase().await;
    for id in 200..220 {
        sessions[0].batch(&work(id % 2, id)).await.unwrap();
    }
    // Background work commits too, but rarely.
    assert!(two_phase().await - before < 5);
    assert_eq!(sessions[1].number("SELECT count(*) FROM (TABLE b0 UNION ALL TABLE b1) b").await.unwrap(), 130);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn advised_slot_moves_separate_tenants_that_share_a_replica_set() {
    let mut grid =
        Grid::start_with(Options { instances: 2, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() })
            .await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    grid.settled().await;
    let mut sessions = [grid.session(1), grid.session(2)];
    let schema = "CREATE TABLE note (tenant int, id int, PRIMARY KEY (tenant, id)) DISTRIBUTE BY HASH (tenant)";
    sessions[0].batch(schema).await.unwrap();
    assert_admin_refused(&grid, "dbDistribute demo -slots 4096=1 -apply", "there is no slot 4096").await;
    assert_admin_refused(&grid, "dbDistribute demo -slots 1=3 -apply", "has no replica set 3").await;
    let crowded = Vec::from_iter((2..4096).map(|slot| format!("{slot}=1"))).join(",");
    assert!(
        grid.admin().must(&format!("dbDistribute demo -slots {crowded}")).await.contains("Pending: -slots 2=1,3=1")
    );
    grid.admin().must("dbDistribute demo -apply").await;
    for id in 0..240 {
        sessions[id / 120].batch(&format!("INSERT INTO note VALUES ({}, {id})", id % 4)).await.unwrap();
    }
    assert_eq!(rows_per_set(&grid, "note").await, [240, 0]);

    let advice = grid.admin().must("dbAdvise demo").await;
    assert!(advice.contains("has 100 % of the work. To lower that to 50 %"), "{advice}");
    let console = get_from_host("localhost", &address, "/console/placement").await.unwrap().1;
    assert!(console.contains(r#""replica_set":2"#), "{console}");
    grid.admin().must(advice.rsplit_once("quorate-admin ").unwrap().1.trim()).await;
    assert_eq!(rows_per_set(&grid, "note").await, [120, 120]);
    for tenant in 0..4 {
        let count = format!("SELECT count(*) FROM note WHERE tenant = {tenant}");
        assert_eq!(sessions[tenant % 2].number(&count).await.unwrap(), 60);
    }
    let advice = grid.admin().must("dbAdvise demo").await;
    assert!(!advice.contains("-slots"), "{advice}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_move_shows_progress_fires_no_trigger_and_outlasts_a_slot_move_and_a_backup() {
    let grid = with_homes(Options { managers: Some(1), k: 1, ..Options::default() }).await;
    let (mut admin, mut mover, mut blocker) = (grid.session(1), grid.session(2), grid.session(3));
    let more = "INSERT INTO parent (id, kind) SELECT generate_series(301, 6000), 0;
        INSERT INTO heap SELECT generate_series(301, 3000);
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
        CREATE TRIGGER refuse BEFORE INSERT OR UPDATE OR DELETE ON parent FOR EACH ROW EXECUTE FUNCTION refuse()";
    admin.batch(more).await.unwrap();
    let (before, backups) = (contents(&grid).await, tempfile::tempdir().unwrap());
    let (location, is_moved) = (backups.path().display(), Cell::new(false));

    stop_backfills_at(&mut blocker, "parent", 5999).await;
    let meanwhile = async {
        await_value(&grid, "SELECT count(*) FROM pg_stat_progress_create_index WHERE tuples_done > 0", "1").await;
        grid.admin().must(&format!("dbBackup demo -to {location}")).await;
        grid.admin().must("dbDistribute demo --replica-sets 2 -apply").await;
        assert_eq!(contents(&grid).await, before);
        assert!(!is_moved.get());
        blocker.batch("ROLLBACK").await.unwrap();
    };
    let moving = async {
        mover.batch("ALTER TABLE parent DISTRIBUTE BY HASH").await.unwrap();
        is_moved.set(true);
    };
    tokio::join!(moving, meanwhile);
    assert_eq!(contents(&grid).await, before);

    admin.batch("ALTER TABLE heap DISTRIBUTE BY HASH").await.unwrap();
    for (table, rows) in [("parent", 6000), ("heap", 3000)] {
        let stored = rows_per_set(&grid, table).await;
        assert!(stored.iter().sum::<u64>() == rows && stored.iter().all(|it| *it > rows / 3), "{table}: {stored:?}");
    }

    grid.admin().must(&format!("dbRestore demo -from {location} -as restored")).await;
    grid.admin().must("dbOpen restored -wait").await;
    let restored = Gateways { database: "restored".to_owned(), ..grid.gateways() };
    let state = "SELECT concat_ws(' ', distribution, (SELECT count(*) FROM parent), \
        (SELECT id FROM parent WHERE email = '77@x')) FROM quorate_tables WHERE tablename = 'parent'";
    eventually("the restored database completes the move", PLACEMENT_TIMEOUT, async || {
        let found = restored.only(0).value(state).await?;
        assert!(found.ends_with(" 6000 77"), "{found}");
        anyhow::ensure!(found.starts_with("HASH (id)"), "{found}");
        Ok(())
    })
    .await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_a_move_into_a_set_that_is_down_and_its_eviction_lets_writes_go_on() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, k: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let (home, third) = (grid.leader(1).await, grid.leader(3).await);
    let (mut blocker, mut mover) = (grid.session(home), grid.session(home));
    let table = "CREATE TABLE sale (id int PRIMARY KEY, n int) DISTRIBUTE BY HOME (0); \
        INSERT INTO sale SELECT generate_series(1, 6000)";
    blocker.batch(table).await.unwrap();
    stop_backfills_at(&mut blocker, "sale", 5999).await;
    let moving = tokio::spawn(async move { mover.batch("ALTER TABLE sale DISTRIBUTE BY HASH").await });
    await_value(&grid, "SELECT count(*) FROM pg_stat_progress_create_index", "1").await;
    grid.lose(third);
    eventually("the status names the move", quorate_tests::grid::SETTLE, async || {
        let warnings = grid.status().await?.warnings.concat();
        anyhow::ensure!(warnings.contains("without a majority: sale;"), "{warnings}");
        Ok(())
    })
    .await;
    drop(blocker);
    grid.admin().must(&format!("{} -yes", last_resort_command(&grid).await)).await;
    assert!(moving.await.unwrap().is_err());
    let update = "WITH changed AS (UPDATE sale SET n = 1 RETURNING id) SELECT count(*) FROM changed";
    assert_eq!(grid.session(home).number(update).await.unwrap(), 6000);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_a_duplicated_table_need_every_set_and_those_with_a_placed_index_need_its_set() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, k: 1, ..Options::default() };
    let mut grid = with_homes(options).await;
    let (home, third) = (grid.leader(1).await, grid.leader(3).await);
    let mut session = grid.session(home);
    let schema = "CREATE TABLE plain (id int PRIMARY KEY, n int) DISTRIBUTE BY HASH (id); CREATE INDEX ON plain (n);
        CREATE TABLE placed (id int PRIMARY KEY, n int) DISTRIBUTE BY HASH (id); CREATE INDEX by_n ON placed (n);
        ALTER INDEX by_n DISTRIBUTE BY HOME (2);
        CREATE TABLE read (id int PRIMARY KEY, n int) DISTRIBUTE BY HASH (id); CREATE INDEX read_n ON read (n);
        ALTER INDEX read_n DISTRIBUTE BY HOME (2); INSERT INTO read SELECT i, i FROM generate_series(1, 1000) g(i)";
    session.batch(schema).await.unwrap();
    grid.kill(third);
    let mut partial = grid.session(home);
    partial.batch("SET partial_results = on").await.unwrap();
    let scanned = partial.number("SELECT count(*) FROM read WHERE n + 0 <= 10").await.unwrap();
    assert!(scanned > 0);
    assert_eq!(partial.number("SELECT count(*) FROM read WHERE n <= 10").await.unwrap(), scanned);
    assert!(partial.number("SELECT max(n) FROM read").await.unwrap() > 990);
    assert_eq!(session.number("SELECT count(*) FROM parent JOIN kind ON kind = kind.id").await.unwrap(), 300);
    assert_eq!(session.refused("INSERT INTO kind VALUES (9, 'new')").await, "58000");
    // Equal keys have equal slots, so both rows belong to the same running set.
    let mut id = 0;
    while session.batch(&format!("INSERT INTO plain VALUES ({id}, 0)")).await.is_err() {
        id += 1;
        assert!(id < 10);
    }
    assert_eq!(session.refused(&format!("INSERT INTO placed VALUES ({id}, 0)")).await, "58000");
    grid.restart(third);
    grid.settled().await;
    assert_eq!(session.number("SELECT (SELECT count(*) FROM kind) + count(*) FROM placed").await.unwrap(), 5);
    grid.finish().await;
}

/// Without a snapshot, the second count would fail with 40001.
async fn assert_reads_one_snapshot(grid: &Grid, gateway: usize, mode: &str, table: &str) {
    let (mut reader, count) = (grid.session(gateway), format!("SELECT count(*) FROM {table}"));
    reader.batch(&format!("BEGIN {mode}")).await.unwrap();
    let before = reader.number(&count).await.unwrap();
    grid.session(gateway).batch("INSERT INTO near VALUES (0); INSERT INTO far VALUES (0)").await.unwrap();
    assert_eq!(reader.number(&count).await.unwrap(), before, "{mode}");
    assert_eq!(reader.number("SELECT count(*) FROM far JOIN zero USING (n)").await.unwrap(), before, "{mode}");
    reader.batch("COMMIT").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_needs_only_the_sets_that_it_can_read() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, k: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let [home, second, third] = [grid.leader(1).await, grid.leader(2).await, grid.leader(3).await];
    let mut session = grid.session(home);
    session.batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    let schema = "CREATE TABLE near (n int); CREATE TABLE far (n int) DISTRIBUTE BY HOME (1);
        CREATE TABLE zero (n int); INSERT INTO zero VALUES (0);
        CREATE TABLE wide (id int PRIMARY KEY, n int); INSERT INTO wide SELECT generate_series(1, 6000), 0";
    session.batch(schema).await.unwrap();

    // A write to a duplicated table reaches every set, and must not make a mere read conflict.
    session.batch("CREATE TABLE copied (n int) DUPLICATE; INSERT INTO copied VALUES (0)").await.unwrap();
    session.batch("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE wide").await.unwrap();
    grid.session(home).batch("UPDATE wide SET n = 0 WHERE id = 1").await.unwrap();
    session.batch("UPDATE copied SET n = 1; COMMIT").await.unwrap();
    session.batch("DROP TABLE copied").await.unwrap();

    grid.kill(third);
    for mode in ["READ ONLY", "ISOLATION LEVEL REPEATABLE READ"] {
        assert_reads_one_snapshot(&grid, home, mode, "near").await;
    }

    // A result of over 4 MiB needs a snapshot, but only of its own table's set.
    grid.kill(second);
    let begin = session.client().await.unwrap().build_transaction();
    let cursor = begin.isolation_level(tokio_postgres::IsolationLevel::ReadCommitted).start().await.unwrap();
    let portal = cursor.bind("SELECT n, repeat('x', 1000) FROM wide", &[]).await.unwrap();
    assert_eq!(cursor.query_portal(&portal, 1).await.unwrap().len(), 1);
    grid.session(home).batch("UPDATE wide SET n = 1").await.unwrap();
    let rest = cursor.query_portal(&portal, 0).await.unwrap();
    assert_eq!((rest.len(), rest.iter().map(|row| row.get::<_, i32>(0)).sum::<i32>()), (5999, 0));
    cursor.commit().await.unwrap();
    [second, third].into_iter().for_each(|number| grid.restart(number));
    grid.finish().await;
}

/// A single run can need more: it reads the catalog again after DDL, or meets a commit of the background work.
async fn fewest_requests(session: &mut Session, query: &str) -> i64 {
    let mut fewest = i64::MAX;
    for _ in 0..20 {
        session.batch("SELECT pg_stat_statements_reset()").await.unwrap();
        session.batch(query).await.unwrap();
        let counted = "SELECT requests FROM pg_stat_statements WHERE query LIKE 'SELECT max%'";
        fewest = fewest.min(session.number(counted).await.unwrap());
    }
    fewest
}

#[tokio::test(flavor = "multi_thread")]
async fn placed_indexes_ask_one_set_and_a_long_scan_at_home_keeps_its_order() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, ..Options::default() }).await;
    let mut session = grid.session(1);
    let schema = "CREATE TABLE post (id int PRIMARY KEY, author int, created int); CREATE INDEX mine ON post (author, created);
        CREATE INDEX newest ON post (created); INSERT INTO post SELECT i, i % 50, i FROM generate_series(1, 900) i;
        CREATE TABLE long (id int PRIMARY KEY) DISTRIBUTE BY HOME (0); INSERT INTO long SELECT generate_series(1, 50000)";
    session.batch(schema).await.unwrap();
    for (index, clause, query) in [
        ("mine", "HASH (author)", "SELECT max(created) FROM post WHERE author = 0"),
        ("newest", "HOME (7)", "SELECT max(created) FROM post"),
    ] {
        let mut requests = Vec::new();
        for clause in ["DEFAULT", clause] {
            session.batch(&format!("ALTER INDEX {index} DISTRIBUTE BY {clause}")).await.unwrap();
            requests.push(fewest_requests(&mut session, query).await);
            assert_eq!(session.number(query).await.unwrap(), 900);
        }
        assert!(requests[0] >= 3 && requests[1] == 1, "{index}: {requests:?}");
    }
    grid.admin().must("dbDistribute demo --replica-sets 2 -apply").await;
    assert_eq!(session.number("SELECT count(*) FROM post WHERE author = 7").await.unwrap(), 18);

    let ids = session.rows("SELECT id FROM long ORDER BY id").await.unwrap();
    assert!(ids.into_iter().eq((1..=50_000).map(|id| vec![Some(id.to_string())])));
    assert_eq!(session.number("SELECT sum(id) FROM long WHERE id % 2 = 0").await.unwrap(), 25_000 * 25_001);
    grid.finish().await;
}

/// Such a gateway does not read the catalog again while lock responses show that the set's system rows are unchanged.
#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_without_an_element_needs_one_request_for_a_write_and_notices_ddl() {
    let grid =
        Grid::start_with(Options { instances: 2, managers: Some(1), k: 1, replica_sets: 1, ..Options::default() })
            .await;
    let holder = grid.leader(1).await;
    let (mut admin, mut session) = (grid.session(holder), grid.session(3 - holder));
    admin.batch("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)").await.unwrap();
    let block = "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = n + 1 WHERE id = 1; COMMIT";
    session.batch(block).await.unwrap();
    admin.batch("SELECT pg_stat_statements_reset()").await.unwrap();
    for _ in 0..20 {
        session.batch(block).await.unwrap();
    }
    let requests = admin.number("SELECT requests FROM pg_stat_statements WHERE query LIKE 'UPDATE t%'").await.unwrap();
    assert!((20..30).contains(&requests), "{requests}");
    admin.batch("ALTER TABLE t ADD CHECK (n <= 21)").await.unwrap();
    assert_eq!(session.refused(block).await, "23514");
    grid.finish().await;
}

const PLACED: &str = "SELECT string_agg(distribution, ', ' ORDER BY tablename) FROM quorate_tables";
const MOVES_OF_SALE: &str = "SELECT count(*) FROM pg_stat_progress_create_index WHERE relid = 'sale'::regclass";
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(120);

async fn await_value(grid: &Grid, query: &str, wanted: &str) {
    eventually(query, PLACEMENT_TIMEOUT, async || {
        let found = grid.session(1).value(query).await?;
        anyhow::ensure!(found == wanted, "{found}");
        Ok(())
    })
    .await;
}

async fn await_log(grid: &Grid, words: &[&str]) {
    eventually(words[0], PLACEMENT_TIMEOUT, async || {
        let logs = (1..=grid.size()).map(|number| grid.log_text(number)).collect::<String>();
        anyhow::ensure!(logs.lines().any(|line| words.iter().all(|word| line.contains(word))));
        Ok(())
    })
    .await;
}

/// Runs `operate` beside clients that never retry, and whose tables the advisor wants to spread. If `is_timed`, none of
/// their transactions may take a second.
async fn with_busy_clients(is_timed: bool, operate: impl AsyncFnOnce(&Grid, &mut Session)) {
    let grid = Grid::start_with(Options { instances: 3, managers: Some(1), k: 1, ..Options::default() }).await;
    let mut admin = grid.session(1);
    admin.batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    let schema = "ALTER DATABASE demo SET default_transaction_isolation = 'read committed';
        ALTER DATABASE demo SET quorate.placement_moves = off;
        ALTER DATABASE demo SET quorate.placement_moves_period = 1;
        ALTER DATABASE demo SET quorate.placement_moves_rate = 1;
        CREATE TABLE shop (id int PRIMARY KEY, sales int); INSERT INTO shop SELECT generate_series(1, 600), 0;
        CREATE TABLE sale (shop int REFERENCES shop, id int, PRIMARY KEY (shop, id));
        INSERT INTO sale SELECT 1 + i % 600, -i FROM generate_series(1, 20000) i;
        CREATE TABLE pinned (id int PRIMARY KEY) DISTRIBUTE BY HOME (0)";
    admin.batch(schema).await.unwrap();
    let (sales, is_done, stalls) = (Cell::new(0), Cell::new(false), Stalls::watch());
    let client = async |gateway: usize| {
        let mut session = grid.session(gateway);
        while !is_done.get() {
            let id = sales.replace(sales.get() + 1);
            let shop = 1 + id * 7 % 600;
            let block = format!(
                "BEGIN; UPDATE shop SET sales = sales + 1 WHERE id = {shop}; INSERT INTO sale VALUES ({shop}, {id});
                SELECT count(*) FROM sale WHERE shop = {shop}; COMMIT"
            );
            let (began, stalled) = (Instant::now(), stalls.total());
            session.batch(&block).await.unwrap();
            let pause = began.elapsed().saturating_sub(stalls.total() - stalled);
            assert!(pause < Duration::from_secs(1) || !is_timed, "a transaction took {pause:?}");
            if id % 8 == 0 {
                session.batch(&format!("INSERT INTO pinned VALUES ({id})")).await.unwrap();
            }
        }
    };
    let operator = async {
        operate(&grid, &mut admin).await;
        is_done.set(true);
    };
    tokio::join!(client(2), client(3), operator);
    let counted = "SELECT concat(sum(sales), ' ', (SELECT count(*) FROM sale WHERE id >= 0)) FROM shop";
    assert_eq!(admin.value(counted).await.unwrap(), format!("{0} {0}", sales.get()));
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn a_busy_database_spreads_by_default_and_no_client_waits_for_a_second() {
        with_busy_clients(true, async |grid, admin| {
            // An open writer makes the first attempt wait for as long as it ever does.
            let mut writer = grid.session(2);
            writer.batch("BEGIN; INSERT INTO sale VALUES (1, -30001)").await.unwrap();
            admin.batch("ALTER DATABASE demo RESET quorate.placement_moves").await.unwrap();
            await_log(grid, &["automatic table moves were interrupted", "lock timeout"]).await;
            writer.batch("COMMIT").await.unwrap();
            await_value(grid, PLACED, "HOME, HASH (shop), HASH (id)").await;
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn a_busy_database_spreads_by_itself_except_while_paused_pinned_or_altered() {
        with_busy_clients(false, async |grid, admin| {
            await_value(grid, "SELECT count(*) FROM quorate_placement_advice WHERE tablename = 'sale'", "1").await;
            assert_eq!(admin.value(PLACED).await.unwrap(), "HOME, HOME, HOME");
            admin.batch("ALTER DATABASE demo SET quorate.placement_moves = on").await.unwrap();
            await_value(grid, MOVES_OF_SALE, "1").await;
            admin.batch("ALTER TABLE sale ADD note text").await.unwrap();
            await_value(grid, PLACED, "HOME, HASH (shop), HASH (id)").await;
            // The advisor's choice forbids no DDL.
            admin
                .batch("ALTER TABLE sale DROP CONSTRAINT sale_pkey; ALTER TABLE sale ALTER shop DROP NOT NULL")
                .await
                .unwrap();
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn an_automatic_move_yields_to_open_writers_and_survives_grants_and_comments() {
        with_busy_clients(false, async |grid, admin| {
            let (mut writer, mut blocker) = (grid.session(2), grid.session(3));
            stop_backfills_at(&mut blocker, "sale", -1).await;
            writer.batch("BEGIN; INSERT INTO sale VALUES (1, -30001)").await.unwrap();
            admin.batch("ALTER DATABASE demo SET quorate.placement_moves = on").await.unwrap();
            await_log(grid, &["automatic table moves were interrupted", "lock timeout"]).await;
            assert_eq!(admin.value(PLACED).await.unwrap(), "HOME, HOME, HOME");

            writer.batch("COMMIT").await.unwrap();
            await_value(grid, MOVES_OF_SALE, "1").await;
            writer.batch("BEGIN; INSERT INTO sale VALUES (1, -30002)").await.unwrap();
            admin.batch("GRANT SELECT ON sale TO PUBLIC").await.unwrap();
            blocker.batch("ROLLBACK").await.unwrap();

            // No attempt to end the move keeps the table's DDL lock while the writer is open.
            await_log(grid, &["could not complete a stalled index build", "lock timeout"]).await;
            admin.batch("COMMENT ON TABLE sale IS 'sales'").await.unwrap();
            assert_eq!(admin.value(MOVES_OF_SALE).await.unwrap(), "1");
            admin.batch("ALTER DATABASE demo SET quorate.placement_moves = off").await.unwrap();
            writer.batch("COMMIT").await.unwrap();
            let sale = "SELECT concat_ws(' ', distribution, obj_description(oid), (SELECT count(*) FROM sale WHERE id < 0), \
                has_table_privilege('public', oid, 'SELECT')) FROM quorate_tables WHERE tablename = 'sale'";
            await_value(grid, sale, "HASH (shop) sales 20002 t").await;
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn an_automatic_move_waits_for_statements_that_cannot_be_retried() {
        for kind in ["cursor", "COPY", "procedure"] {
            with_busy_clients(false, async |grid, admin| {
                let routines = "CREATE FUNCTION sell(id int) RETURNS int LANGUAGE plpgsql
                        AS $$ BEGIN INSERT INTO sale VALUES (1, id); RETURN id; END $$;
                    CREATE FUNCTION on_import() RETURNS trigger LANGUAGE plpgsql
                        AS $$ BEGIN PERFORM sell(NEW.id); RETURN NEW; END $$;
                    CREATE TABLE import (id int) DISTRIBUTE BY HOME (0);
                    CREATE TRIGGER on_import BEFORE INSERT ON import FOR EACH ROW EXECUTE FUNCTION on_import();
                    CREATE PROCEDURE late() LANGUAGE plpgsql AS $$ BEGIN
                        COMMIT;
                        BEGIN INSERT INTO pinned VALUES (-1), (-1); EXCEPTION WHEN unique_violation THEN NULL; END;
                        PERFORM pg_advisory_xact_lock(7), sell(-30001), sell(-30002);
                    END $$;
                    CREATE FUNCTION pins() RETURNS bigint STABLE LANGUAGE plpgsql
                        AS $$ BEGIN RETURN (SELECT count(*) FROM pinned); END $$";
                admin.batch(routines).await.unwrap();
                // A complete statement holds up nothing, although its block stays open.
                let (mut client, mut idle) = (grid.session(2), grid.session(3));
                idle.batch("BEGIN; SELECT pins(), pg_advisory_lock(7)").await.unwrap();
                // No statement has reached `sale` by the time that the move is due.
                let postponed = async {
                    admin.batch("ALTER DATABASE demo SET quorate.placement_moves = on").await.unwrap();
                    await_log(grid, &["automatic table moves were interrupted", "lock timeout"]).await;
                    assert_eq!(admin.value(PLACED).await.unwrap(), "HOME, HOME, HOME, HOME");
                    idle.batch("SELECT pg_advisory_unlock(7)").await.unwrap();
                };
                match kind {
                    "cursor" => {
                        let declare =
                            "BEGIN; DECLARE c CURSOR FOR SELECT sell(-i) FROM generate_series(30001, 30002) i";
                        client.batch(declare).await.unwrap();
                        postponed.await;
                        client.batch("FETCH ALL c; COMMIT").await.unwrap();
                    }
                    "COPY" => {
                        let copy = client.client().await.unwrap().copy_in("COPY import FROM STDIN").await.unwrap();
                        let mut copy = std::pin::pin!(copy);
                        postponed.await;
                        copy.send(&b"-30001\n-30002\n"[..]).await.unwrap();
                        copy.finish().await.unwrap();
                    }
                    _ => tokio::join!(client.batch("CALL late()"), postponed).0.unwrap(),
                }
                await_value(grid, PLACED, "HOME, HOME, HASH (shop), HASH (id)").await;
                assert_eq!(admin.number("SELECT count(*) FROM sale WHERE id < -30000").await.unwrap(), 2);
                idle.batch("COMMIT").await.unwrap();
            })
            .await;
        }
    }
}
