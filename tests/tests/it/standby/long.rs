//! The time limits of standbys, on grids of three instances.

use std::time::Duration;

use super::*;
use crate::pgbench::pgbench;

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_pauses_writes_for_less_than_15_seconds() {
    let pause = roles::switch_there_and_back(Options::slow_elections()).await;
    println!("writes paused for {pause:?}");
    assert!(pause < Duration::from_secs(15));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_takes_less_than_30_seconds() {
    let duration = roles::fail_over(Options::slow_elections()).await;
    println!("the promotion took {duration:?}");
    assert!(duration < Duration::from_secs(30));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pgbench"]
async fn the_lag_stays_below_5_seconds_at_a_third_of_the_highest_pgbench_rate() {
    let (mut primary, standby) = two_grids(Options::slow_elections(), one_instance(1)).await;
    let folder = tempfile::tempdir().unwrap();
    let location = folder.path().display().to_string();
    pgbench(&mut primary, 1, &["-i", "-q", "-I", "dtpg", "-s", "1"]).await;
    let options = ["-n", "-c", "4", "--max-tries", "1000"];
    let printed = pgbench(&mut primary, 1, &[&options[..], &["-T", "5"]].concat()).await;
    let highest: f64 = printed.split("tps = ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
    create_standby(&primary, &standby, &location).await;
    let mut load = tokio::process::Command::new("pgbench");
    load.args(["-h", "127.0.0.1", "-U", "quorate", "-p", &primary.instance(1).sql_port.to_string()]).args(options);
    let mut load =
        load.args(["-T", "600", "-R", &(highest / 3.0).to_string(), "demo"]).kill_on_drop(true).spawn().unwrap();
    await_caught_up(&primary, &standby).await;

    let has_ended = AtomicBool::new(false);
    let observer = async {
        let (mut session, mut worst) = (standby.session(1), 0);
        let sums = "SELECT (SELECT sum(tbalance) FROM pgbench_tellers) - (SELECT sum(bbalance) FROM pgbench_branches)";
        while !has_ended.load(Ordering::Relaxed) {
            worst = standby.status().await.unwrap().standby.unwrap().lag_ms.unwrap().max(worst);
            match session.number(sums).await {
                Ok(difference) => assert_eq!(difference, 0),
                Err(failure) => assert!(failure.is_retryable(), "{failure}"),
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        worst
    };
    let operator = async {
        for change in [
            "ALTER TABLE pgbench_tellers ADD note text",
            "CREATE INDEX ON pgbench_history (aid)",
            "ALTER TABLE pgbench_branches DUPLICATE",
        ] {
            eventually(change, SETTLE, async || Ok(primary.session(1).batch(change).await?)).await;
            await_caught_up(&primary, &standby).await;
        }
        super::distribute(&primary, 4).await;
        await_caught_up(&primary, &standby).await;
        // At this bandwidth, it takes longer than the lag may be.
        primary.admin().must("dbBackup demo -bandwidth 1").await;
        take_backup(&primary, &format!("dbBackup demo -to {location}")).await;
        await_caught_up(&primary, &standby).await;
        has_ended.store(true, Ordering::Relaxed);
    };
    let (worst, ()) = tokio::join!(observer, operator);
    assert!(load.try_wait().unwrap().is_none(), "pgbench has ended");
    load.kill().await.unwrap();
    println!("the lag was at most {worst} ms, at a third of {highest} transactions a second");
    assert!(worst < 5000);
    tokio::join!(primary.finish(), standby.finish());
}
