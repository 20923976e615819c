//! With more instances than copies, a replica set that loses its majority makes only its own rows unavailable.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::sql::Session;
use quorate_tests::wait::{Stalls, eventually};
use tokio_postgres::SimpleQueryMessage;

const ROWS: i64 = 16;
/// The set that is lost.
const LOST: u32 = 2;
/// If none of a set's members is listening, the error comes within this time.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);
/// The first query over all sets also finds out that there is no common snapshot of them to be had.
const FIRST_REFUSED_WITHIN: Duration = Duration::from_millis(1500);

/// The instances that hold elements of this set.
async fn instances_of(grid: &Grid, set: u32) -> Vec<usize> {
    let status = grid.status().await.unwrap();
    let of_set = status.elements.iter().filter(|element| element.replica_set == set);
    of_set.map(|element| element.instance.trim_start_matches("instance").parse().unwrap()).collect()
}

/// Returns the first value of a statement's first row, or an empty string without one. `None` if it was refused because
/// the set is lost. That error must name the set's number, give a remedy, and come within `limit`.
async fn try_query(session: &mut Session, sql: &str, limit: Duration) -> Option<String> {
    let client = session.client().await.unwrap();
    let (stalls, start) = (Stalls::watch(), Instant::now());
    let answer = client.simple_query(sql).await;
    let took = start.elapsed();
    let error = match answer {
        Ok(messages) => {
            let value = messages.iter().find_map(|message| match message {
                SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
                _ => None,
            });
            return Some(value.unwrap_or_default());
        }
        Err(error) => error,
    };
    let db_error = error.as_db_error().unwrap_or_else(|| panic!("{sql}: {error:?}"));
    assert_eq!(db_error.code().code(), "58000", "{sql}: {db_error:?}");
    assert_eq!(db_error.message(), format!("replica set {LOST} is down"), "{sql}");
    assert!(db_error.detail().is_some_and(|detail| detail.starts_with("TT-03723")), "{sql}: {db_error:?}");
    let advice = format!("Roll back, and retry after replica set {LOST} has recovered");
    assert!(db_error.hint().is_some_and(|hint| hint.starts_with(&advice)), "{sql}: {db_error:?}");
    assert!(took < limit + stalls.total(), "{sql}: it took {took:?}, the machine {:?}", stalls.total());
    None
}

/// The rows that can be read one by one through this instance; every other is refused.
async fn readable(grid: &Grid, through: usize) -> BTreeSet<i64> {
    let mut session = grid.session(through);
    let mut found = BTreeSet::new();
    for id in 1..=ROWS {
        let sql = format!("SELECT v FROM t WHERE id = {id}");
        if let Some(value) = try_query(&mut session, &sql, REFUSED_WITHIN).await {
            assert_eq!(value, (id * 10).to_string(), "{sql}");
            found.insert(id);
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn t65_t66_t68_t69_t70_a_lost_replica_set_makes_only_its_own_rows_unavailable() {
    let mut grid = Grid::start_with(Options { instances: 6, k: 3, replica_sets: 2, ..Options::default() }).await;
    let (here, there) = (instances_of(&grid, 1).await, instances_of(&grid, LOST).await);
    assert!(here.len() == 3 && there.len() == 3 && here.iter().all(|n| !there.contains(n)), "{here:?}, {there:?}");
    let mut session = grid.session(here[0]);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v bigint) DISTRIBUTE BY HASH (id)").await.unwrap();
    session.batch(&format!("INSERT INTO t SELECT i, i * 10 FROM generate_series(1, {ROWS}) AS g(i)")).await.unwrap();
    // The surviving gateways differ in the set from which they read the catalog first. All of them cache this table.
    let staying = [here[0], here[1], here[2], there[2]];
    for number in staying {
        grid.session(number).batch("SELECT * FROM t LIMIT 0").await.unwrap();
    }
    // Management instances are numbered from 1. A majority of the six must survive, so the set loses two of its three.
    grid.kill(there[0]);
    grid.kill(there[1]);
    eventually("the status says that the set is down", SETTLE, async || {
        let status = grid.status().await?;
        let named = status.verdict.contains(&format!("replica set {LOST}"));
        anyhow::ensure!(status.health != "Normal" && named, "{}", status.verdict);
        Ok(())
    })
    .await;
    let found = readable(&grid, here[0]).await;
    assert!(!found.is_empty() && found.len() < ROWS as usize, "rows of one set of two: {found:?}");
    assert_eq!(readable(&grid, there[2]).await, found, "the survivor of the lost set is as good a gateway");
    // A statement that touches no row needs no particular set.
    for number in staying {
        grid.session(number).batch("EXPLAIN SELECT * FROM t").await.unwrap();
        assert_eq!(grid.session(number).refused("INSERT INTO t VALUES (NULL)").await, "23502");
    }
    // Writes succeed wherever reads do. A statement that touches both sets is refused as a whole.
    for id in 1..=ROWS {
        let outcome = try_query(&mut session, &format!("UPDATE t SET v = v WHERE id = {id}"), REFUSED_WITHIN).await;
        assert_eq!(outcome.is_some(), found.contains(&id), "{id}");
    }
    assert_eq!(try_query(&mut session, "UPDATE t SET v = v + 1", REFUSED_WITHIN).await, None);
    for limit in [FIRST_REFUSED_WITHIN, REFUSED_WITHIN] {
        assert_eq!(try_query(&mut session, "SELECT sum(v) FROM t", limit).await, None);
    }
    // A table lives in all sets: none can be made now.
    assert_eq!(try_query(&mut session, "CREATE TABLE u (id bigint PRIMARY KEY)", REFUSED_WITHIN).await, None);
    // Any statement that only reads and writes rows of the other set still works.
    let (one, two) = (found.first().unwrap(), found.last().unwrap());
    session
        .batch(&format!("UPDATE t SET v = v + (SELECT 0 * v FROM t WHERE id = {one}) WHERE id = {two}"))
        .await
        .unwrap();
    session.batch(&format!("DELETE FROM t WHERE id = {one}")).await.unwrap();
    session.batch(&format!("INSERT INTO t SELECT {one}, {one} * v / {two} FROM t WHERE id = {two}")).await.unwrap();
    for number in [there[0], there[1]] {
        grid.restart(number);
    }
    grid.settled().await;
    assert_eq!(session.refused("SELECT * FROM u").await, "42P01", "the refused table left nothing behind");
    session.batch("CREATE TABLE u (id bigint PRIMARY KEY)").await.unwrap();
    assert_eq!(readable(&grid, here[1]).await.len(), ROWS as usize);
    assert_eq!(session.number("SELECT sum(v) FROM t").await.unwrap(), ROWS * (ROWS + 1) / 2 * 10);
    grid.admin().run(&["dbVerify", DATABASE]).await.done().unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn t143_a_host_that_drops_packets_delays_only_statements_that_need_it() {
    let config = "replica_set_timeout = '1s'".to_owned();
    let grid = Grid::start_with(Options {
        instances: 2,
        managers: Some(1),
        k: 1,
        replica_sets: 2,
        proxied: true,
        config,
        ..Options::default()
    })
    .await;
    crate::topology::fill(&grid, "t", ROWS as u32).await;
    grid.network().break_all(&[(1, 2)]).await;
    grid.set_all_links(2, Link::Silent);
    let stalls = Stalls::watch();
    let reads = (1..=ROWS).map(|id| {
        let mut session = grid.session(1);
        async move {
            let start = Instant::now();
            let found =
                try_query(&mut session, &format!("SELECT id FROM t WHERE id = {id}"), Duration::from_secs(4)).await;
            found.map(|_| start.elapsed())
        }
    });
    let served: Vec<Duration> =
        reads.collect::<tokio::task::JoinSet<_>>().join_all().await.into_iter().flatten().collect();
    assert!((1..ROWS as usize).contains(&served.len()), "{served:?}");
    assert!(served.iter().all(|took| *took < REFUSED_WITHIN / 2 + stalls.total()), "{served:?}");
    grid.finish().await;
}
