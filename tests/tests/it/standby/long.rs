//! The time limits of standbys, on grids of three instances, and their monitoring.

use std::time::Duration;

use super::*;
use crate::console::Browser;
use crate::pgbench::pgbench;
use crate::probes::alerts::{query, start_prometheus};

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and Prometheus"]
async fn the_console_and_the_alerts_report_lag_damage_and_a_superseded_primary() {
    let ((mut east, mut west), folder) =
        (two_grids(one_instance(1), one_instance(1)).await, tempfile::tempdir().unwrap());
    let (location, address) = (folder.path().display().to_string(), format!("127.0.0.1:{}", east.port()));
    create_standby(&east, &west, &location).await;
    let targets = [crate::probes::listen(&mut east).await, crate::probes::listen(&mut west).await].concat();
    let (_prometheus, mut browser) = (start_prometheus(east.folder(), &address, &targets), Browser::open(&targets[1]));
    let await_alert = async |name: &str, is_firing: bool| {
        eventually(name, 2 * SETTLE, async || {
            let alerts = query(&address, &format!("ALERTS{{alertname='{name}', alertstate='firing'}}")).await?;
            ensure!(alerts.len() == usize::from(is_firing), "{alerts:?}");
            Ok(())
        })
        .await;
    };
    browser.await_text("body", &format!("Standby of {location}: following")).await;
    east.admin().must("dbBackup demo -pause").await;
    await_alert("QuorateStandbyBehind", true).await;
    browser.await_text("body", "s behind: its primary may be down").await;
    east.admin().must("dbBackup demo -resume").await;
    await_alert("QuorateStandbyBehind", false).await;

    west.kill(1);
    let manifests = folder.path().join("demo/backups");
    let old_manifests = faults::files(&manifests);
    faults::ship(&east, "INSERT INTO mark DEFAULT VALUES").await;
    for manifest in &faults::files(&manifests) - &old_manifests {
        std::fs::write(manifest, "damaged").unwrap();
    }
    west.restart(1);
    await_alert("QuorateStandbyStopped", true).await;
    browser.await_text("body", "the standby has stopped").await;
    west.admin().must("dbPromote demo -force -yes").await;
    await_alert("QuoratePrimarySuperseded", true).await;
    await_alert("QuorateStandbyStopped", false).await;
    browser.close().await;
    tokio::join!(east.finish(), west.finish());
}
