//! `gridDiagnose` shows the grid's state without its rows, also when the grid is failing.

use quorate_tests::grid::{DATABASE, Grid};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn diagnostics_have_no_rows_or_passwords_and_survive_a_lost_majority() {
    let mut grid = Grid::start().await;
    grid.session(1).batch("CREATE TABLE t (v text PRIMARY KEY); INSERT INTO t VALUES ('private')").await.unwrap();
    grid.session(1).batch("CREATE ROLE ann LOGIN PASSWORD 'private'").await.unwrap();
    let text = grid.admin().must("gridDiagnose").await;
    let document: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(document["dbDetails"][0]["elements"].as_array().unwrap().len(), 9, "{text}");
    assert!(!text.contains("private") && !text.contains("SCRAM-SHA-256$"), "{text}");
    assert!(document["configCheck"]["checked"] == 3, "{text}");

    grid.kill(2);
    grid.kill(3);
    let document: Value = serde_json::from_str(&grid.admin().must("gridDiagnose").await).unwrap();
    assert_eq!(document["dbStatus"]["databases"][0]["name"], DATABASE, "{document}");
    assert!(document["gridBalance"]["error"].is_object(), "{document}");
    grid.finish().await;
}
