//! Unmodified pgbench: it loads in one transaction, runs its three scripts, and its balances agree afterwards, even if
//! instances are killed during the run.

use std::process::Stdio;
use std::time::Duration;

use quorate_tests::grid::{DATABASE, Grid};
use quorate_tests::sql::Session;
use tokio::process::Command;

/// pgbench on one gateway, to its end.
pub(super) async fn pgbench(grid: &mut Grid, number: usize, arguments: &[&str]) -> String {
    let mut command = Command::new("pgbench");
    command.args(["-h", "127.0.0.1", "-U", "quorate", "-p", &grid.instance(number).sql_port.to_string()]);
    command.args(arguments).arg(DATABASE).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(Duration::from_secs(300), command.output())
        .await
        .expect("pgbench ends")
        .expect("pgbench is installed");
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "pgbench {arguments:?}: {printed}");
    printed
}

async fn assert_balances_agree(session: &mut Session) -> i64 {
    let accounts = session.number("SELECT sum(abalance) FROM pgbench_accounts").await.unwrap();
    for sum in
        ["sum(tbalance) FROM pgbench_tellers", "sum(bbalance) FROM pgbench_branches", "sum(delta) FROM pgbench_history"]
    {
        assert_eq!(session.number(&format!("SELECT {sum}")).await.unwrap(), accounts, "{sum} against the accounts");
    }
    session.number("SELECT count(*) FROM pgbench_history").await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pgbench"]
async fn pgbench_loads_runs_and_balances() {
    let mut grid = Grid::start().await;
    pgbench(&mut grid, 1, &["-i", "-q", "-I", "dtpg", "-s", "2"]).await;
    assert_eq!(grid.session(2).number("SELECT count(*) FROM pgbench_accounts").await.unwrap(), 200_000);
    for (gateway, script) in [(1, "select-only"), (2, "simple-update"), (3, "tpcb-like")] {
        let printed = pgbench(
            &mut grid,
            gateway,
            &["-n", "-M", "prepared", "-c", "8", "-j", "2", "-T", "5", "--max-tries", "0", "-b", script],
        )
        .await;
        assert!(printed.contains("number of failed transactions: 0 "), "{script}: {printed}");
    }
    // simple-update leaves tellers and branches alone, so the books only balance without its rows.
    let mut session = grid.session(1);
    session
        .batch("TRUNCATE pgbench_history; UPDATE pgbench_accounts SET abalance = 0 WHERE abalance <> 0")
        .await
        .unwrap();
    session.batch("UPDATE pgbench_tellers SET tbalance = 0; UPDATE pgbench_branches SET bbalance = 0").await.unwrap();
    pgbench(&mut grid, 2, &["-n", "-M", "extended", "-c", "8", "-j", "2", "-t", "100", "--max-tries", "1000"]).await;
    assert_eq!(assert_balances_agree(&mut session).await, 800);
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs pgbench"]
    async fn balances_agree_after_each_other_instance_is_killed_mid_run() {
        let mut grid = Grid::start().await;
        pgbench(&mut grid, 1, &["-i", "-q", "-I", "dtpg", "-s", "1"]).await;
        let port = grid.instance(1).sql_port.to_string();
        let mut command = Command::new("pgbench");
        command.args([
            "-h",
            "127.0.0.1",
            "-U",
            "quorate",
            "-p",
            &port,
            "-n",
            "-M",
            "prepared",
            "-c",
            "8",
            "-j",
            "2",
            "-T",
            "25",
            "--max-tries",
            "0",
            DATABASE,
        ]);
        let running = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("pgbench is installed");
        for number in [2, 3] {
            tokio::time::sleep(Duration::from_secs(4)).await;
            grid.kill(number);
            grid.restart(number);
            grid.settled().await;
        }
        let output = tokio::time::timeout(Duration::from_secs(60), running.wait_with_output())
            .await
            .expect("pgbench ends")
            .unwrap();
        let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{printed}");
        let done = printed
            .split("actually processed: ")
            .nth(1)
            .and_then(|rest| rest.split_whitespace().next())
            .expect("pgbench says how many");
        let done: i64 = done.trim_end_matches(|mark: char| !mark.is_ascii_digit()).parse().unwrap();
        let rows = assert_balances_agree(&mut grid.session(3)).await;
        assert!(rows >= done, "{done} transactions were acknowledged, {rows} are there");
        assert!(
            rows <= done + 8,
            "at most one transaction of each client is unknown: {done} acknowledged, {rows} there"
        );
        grid.finish().await;
    }
}
