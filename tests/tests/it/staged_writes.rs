//! Transactions that exceed the gateway's buffer, and stage their rows at the replica sets before the commit. Whichever
//! instance crashes, all of their rows or none are there afterwards, in line with the client's outcome.

use std::time::Duration;

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Failure;
use quorate_tests::wait::eventually;
use quorate_torture::history::Outcome;

const ROWS: i64 = 30_000;

async fn grid() -> Grid {
    let options = Options { config: "transaction_memory = \"1MiB\"".to_owned(), ..Options::default() };
    let grid = Grid::start_with(options).await;
    grid.session(1)
        .batch("CREATE TABLE big (id bigint, round bigint, v text, PRIMARY KEY (round, id)) DISTRIBUTE BY HASH (id)")
        .await
        .unwrap();
    grid
}

/// Crashes an instance at a failpoint while a large INSERT runs through the gateway `through`. Returns the number of
/// its rows that are there afterwards, and the client's outcome.
async fn crash(grid: &mut Grid, round: i64, victim: usize, through: usize, failpoint: &str) -> (i64, Outcome) {
    grid.kill(victim);
    grid.restart_with(victim, &[format!("{failpoint}=exit")]);
    grid.settled().await;
    grid.await_leaders_spread().await;
    let insert = format!(
        "INSERT INTO big SELECT i, {round}, 'long enough that all of them are more than a gateway keeps' \
         FROM generate_series(1, {ROWS}) AS g(i)"
    );
    let client_result = match grid.session(through).batch(&insert).await {
        Ok(()) => Outcome::Ok,
        Err(Failure::Refused(..)) => Outcome::Refused,
        Err(Failure::Unknown(_)) => Outcome::Unknown,
    };
    let status = grid.instance(victim).await_exit(Duration::from_secs(20)).await;
    assert!(!status.success(), "{failpoint} did not end instance{victim} by force");
    grid.restart(victim);
    grid.settled().await;
    let mut counts = Vec::new();
    for number in 1..=3 {
        let count = format!("SELECT count(*) FROM big WHERE round = {round}");
        counts.push(grid.session(number).number(&count).await.unwrap());
    }
    assert!(counts.iter().all(|count| *count == counts[0]), "{failpoint}: gateways disagree: {counts:?}");
    match client_result {
        Outcome::Ok => assert_eq!(counts[0], ROWS, "{failpoint}: acknowledged"),
        Outcome::Refused => assert_eq!(counts[0], 0, "{failpoint}: refused"),
        Outcome::Unknown => assert!(counts[0] == 0 || counts[0] == ROWS, "{failpoint}: {} of {ROWS} rows", counts[0]),
    }
    (counts[0], client_result)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_dies_while_it_stages_leaves_nothing() {
    let mut grid = grid().await;
    let (count, client_result) = crash(&mut grid, 1, 2, 2, "gateway.after_stage").await;
    assert_eq!((count, client_result), (0, Outcome::Unknown));
    // The staged rows are dropped, and do not block an insert of the same rows.
    let again = "INSERT INTO big SELECT i, 1, 'x' FROM generate_series(1, 30000) AS g(i)";
    eventually("the dead gateway's rows are dropped", SETTLE, async || match grid.session(1).batch(again).await {
        // An earlier attempt succeeded, and its response was lost.
        Err(failure) if failure.code() == Some("23505") => Ok(()),
        outcome => Ok(outcome?),
    })
    .await;
    assert_eq!(grid.session(3).number("SELECT count(*) FROM big WHERE v = 'x'").await.unwrap(), ROWS);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_dies_after_all_prepared_has_committed_what_it_staged() {
    let mut grid = grid().await;
    assert_eq!(crash(&mut grid, 1, 2, 2, "gateway.after_prepares").await.0, ROWS);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_set_that_loses_its_leader_while_rows_are_staged_or_installed_keeps_all_or_none() {
    let mut grid = grid().await;
    let (count, client_result) = crash(&mut grid, 1, 3, 1, "element.while_installing").await;
    assert_eq!((count, client_result), (ROWS, Outcome::Ok), "all had prepared");
    crash(&mut grid, 2, 3, 1, "element.after_stage").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_through_a_volatile_function_is_staged() {
    let config = "transaction_memory = '1MiB'".to_owned();
    let grid = Grid::start_with(Options { config, instances: 1, k: 1, replica_sets: 2, ..Options::default() }).await;
    let mut session = grid.session(1);
    let setup = "CREATE TABLE w (id int PRIMARY KEY, s text); CREATE TABLE log (id int); \
        INSERT INTO w SELECT i, lpad('', 1000) FROM generate_series(1, 8000) i; \
        CREATE FUNCTION f(id int, s text) RETURNS text LANGUAGE plpgsql AS \
        $$ BEGIN IF id % 1000 = 0 THEN INSERT INTO log VALUES (id); END IF; RETURN s || 'x'; END $$";
    session.batch(setup).await.unwrap();
    session.batch("UPDATE w SET s = f(id, s)").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM w WHERE length(s) = 1001").await.unwrap(), 8000);
    assert_eq!(session.number("SELECT count(*) FROM log").await.unwrap(), 8);
    grid.finish().await;
}
