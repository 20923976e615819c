//! sysbench's OLTP scripts with their own schema: a serial key and a secondary index.

use quorate_tests::grid::{DATABASE, Grid, SETTLE};
use tokio::process::Command;

async fn sysbench(port: u16, script: &str, command: &str) {
    let mut sysbench = Command::new("sysbench");
    sysbench.args([
        "--db-driver=pgsql",
        "--pgsql-host=127.0.0.1",
        "--pgsql-user=quorate",
        "--threads=2",
        "--events=60",
        "--time=0",
    ]);
    sysbench
        .args([format!("--pgsql-port={port}"), format!("--pgsql-db={DATABASE}"), format!("oltp_{script}")])
        .arg(command);
    let output = tokio::time::timeout(SETTLE, sysbench.kill_on_drop(true).output())
        .await
        .expect(script)
        .expect("sysbench is installed");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !printed.contains("FATAL"), "{script} {command}: {printed}");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs sysbench"]
    async fn the_oltp_scripts_of_sysbench_run() {
        let grid = Grid::start().await;
        let ports = grid.gateways().ports;
        sysbench(ports[0], "read_write", "prepare").await;
        for (script, port) in
            ["point_select", "read_only", "read_write", "write_only", "update_index", "update_non_index"]
                .iter()
                .zip(ports.iter().cycle())
        {
            sysbench(*port, script, "run").await;
        }
        // Serial keys may have gaps, which the scripts that delete and insert fill.
        let rows = async || grid.session(1).number("SELECT count(*) FROM sbtest1").await.unwrap();
        let before = rows().await;
        sysbench(ports[0], "insert", "run").await;
        assert!(before >= 10_000 && rows().await == before + 60, "{before} rows before");
        sysbench(ports[0], "delete", "run").await;
        grid.finish().await;
    }
}
