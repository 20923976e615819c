//! A replica set dies during a commit, and leaves a transaction in doubt in the others.

use std::time::Duration;

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

/// Far below the 30 s for which a read waits for an intent.
const READ_TIMEOUT: Duration = Duration::from_secs(12);

async fn ids(session: &mut Session, sql: &str) -> Vec<i64> {
    let rows = tokio::time::timeout(READ_TIMEOUT, session.rows(sql)).await.expect(sql).expect(sql);
    rows.iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect()
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn partial_results_omit_rows_in_doubt_and_decide_nothing() {
        let config = "replica_set_timeout = '2s'".to_owned();
        let mut grid = Grid::start_with(Options { managers: Some(1), k: 1, config, ..Options::default() }).await;
        for table in ["t", "idle"] {
            let rows = format!("INSERT INTO {table} SELECT g, 0 FROM generate_series(1, 90) g");
            grid.session(1).batch(&format!("CREATE TABLE {table} (id int PRIMARY KEY, v int); {rows}")).await.unwrap();
        }
        grid.kill(3);
        grid.restart_with(3, &["element.after_prepare=exit".to_owned()]);
        grid.settled().await;
        grid.session(1).batch("UPDATE t SET v = 1 WHERE id % 3 <> 0").await.unwrap_err();

        let mut session = grid.session(2);
        session.batch("SET partial_results = on").await.unwrap();
        let available = ids(&mut session, "SELECT id FROM idle ORDER BY id").await;
        let mut expected: Vec<i64> = available.iter().copied().filter(|id| id % 3 == 0).collect();
        assert_eq!(ids(&mut session, "SELECT count(*) FROM t").await, [expected.len() as i64]);
        assert_eq!(ids(&mut session, "SELECT id FROM t ORDER BY id").await, expected);
        let in_doubt = available.iter().find(|id| *id % 3 != 0).unwrap();
        assert!(ids(&mut session, &format!("SELECT id FROM t WHERE id = {in_doubt}")).await.is_empty());
        session.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
        expected.reverse();
        assert_eq!(ids(&mut session, "SELECT id FROM t ORDER BY id DESC").await, expected);

        let eviction = eventually("dbStatus names the eviction", SETTLE, async || {
            let steps = grid.status().await?.next_steps;
            let named = steps.iter().find_map(|step| step.split_once("permanently lost: quorate-admin "));
            named.map(|(_, command)| command.to_owned()).ok_or_else(|| anyhow::anyhow!("{steps:?}"))
        })
        .await;
        let prompt = grid.admin().run(&eviction.split(' ').collect::<Vec<_>>()).await;
        let shown = format!("{}{}", prompt.out, prompt.err);
        assert!(shown.contains("idle") && !shown.contains("could not be counted"), "{shown}");

        grid.restart(3);
        let sum = eventually("the transaction is decided", SETTLE, async || {
            Ok(grid.session(1).number("SELECT sum(v) FROM t").await?)
        });
        assert_eq!(sum.await, 60, "all participants had prepared");
        grid.finish().await;
    }
}
