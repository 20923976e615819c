//! A GIN index in a grid: built beside a writer, searched across replica sets, and moved with its rows.

use std::time::Duration;

use quorate_tests::grid::{DATABASE, Grid};
use quorate_tests::sql::Session;
use serde_json::Value;

const ROWS: i64 = 2000;
/// A search reads the first page of each term, and the rows that it finds.
const READ_MAX: u64 = 300;

async fn check_searches(session: &mut Session) {
    for condition in ["@> '{0,1777}'", "@> '{-1,-8}'", "&& '{-3,5,-100}'", "@> '{0}'", "@> (SELECT '{}'::int[])"] {
        let count = |tags| format!("SELECT count(*) || ' ' || sum(id) FROM t WHERE {tags} {condition}");
        let scanned = session.value(&count("tags[:]")).await.unwrap();
        assert_eq!(session.value(&count("tags")).await.unwrap(), scanned, "{condition}");
    }
    let json = session.value("EXPLAIN (ANALYZE, FORMAT JSON) SELECT * FROM t WHERE tags @> '{0,1777}'").await.unwrap();
    let plan = serde_json::from_str::<Value>(&json).unwrap()[0].take();
    assert!(plan["Rows Read"].as_u64().unwrap() <= READ_MAX, "{plan:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_agree_with_scans_after_an_online_build_and_a_redistribution() {
    let grid = Grid::start().await;
    let (mut session, mut writer) = (grid.session(1), grid.session(2));
    let table = format!(
        "CREATE TABLE t (id int PRIMARY KEY, tags int[]);
         INSERT INTO t SELECT g, ARRAY[0, g, -1 - g % 5, -6 - g % 7] FROM generate_series(1, {ROWS}) g"
    );
    session.batch(&table).await.unwrap();
    let writes = async {
        for id in 1..=40 {
            writer.batch(&format!("UPDATE t SET tags = tags[:3] || -100 WHERE id = {}", id * 47)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let (built, ()) = tokio::join!(session.batch("CREATE INDEX ON t USING gin (tags)"), writes);
    built.unwrap();
    check_searches(&mut session).await;
    grid.admin().must(&format!("dbDistribute {DATABASE} -replicaSets 1 -apply")).await;
    check_searches(&mut session).await;
    grid.finish().await;
}
