//! A grid enables TLS and rotates its certificates while it serves.

use anyhow::ensure;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;
use quorate_tls::{Credentials, Kind, authority};

use crate::access::secured_grid;

async fn start_bank(grid: &Grid) -> Bank {
    Bank::create(&grid.gateways(), 100).await.unwrap();
    Bank::start_retrying(&grid.gateways(), 100, 2, 1, 5)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grid_goes_from_plain_to_tls_instance_by_instance() {
    let mut grid = Grid::start_with(Options { config: "peer_tls = 'off'".to_owned(), ..Options::default() }).await;
    let bank = start_bank(&grid).await;
    for number in 1..=3 {
        let certificates = grid.issue_certificates(Kind::Instance, &format!("instance{number}"));
        grid.reconfigure(number, "certificates", certificates.to_str().unwrap()).await;
    }
    for step in ["accept", "prefer", "require"] {
        for number in 1..=3 {
            grid.reconfigure(number, "peer_tls", step).await;
            bank.progress(10).await;
        }
        grid.set_operator_certificates(Some(grid.issue_certificates(Kind::Operator, step)));
    }
    assert_eq!(grid.admin().with_certificates(None).run(&["gridDisplay"]).await.code, 1);
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_and_their_authority_change_under_load() {
    let mut grid = secured_grid(Options::default()).await;
    let bank = start_bank(&grid).await;
    let (signer, all) = (grid.folder().join("authority"), grid.folder().join("certificates"));
    let pass_on = |names: &[&str]| {
        for name in names {
            std::fs::copy(signer.join("ca.crt"), all.join(name).join("ca.crt")).unwrap();
        }
    };
    let until = async |grid: &Grid, name: &str, is_taken: bool| {
        eventually(&format!("{name} is taken: {is_taken}"), SETTLE, async || {
            for number in 1..=3 {
                let ended = grid.admin_at(number).with_certificates(Some(&all.join(name))).run(&["gridDisplay"]).await;
                ensure!((ended.code == 0) == is_taken, "{ended:?}");
            }
            Ok(())
        })
        .await;
    };
    let instances = ["instance1", "instance2", "instance3"];
    authority::renew(&signer).unwrap();
    pass_on(&instances);
    pass_on(&["operator"]);
    grid.set_operator_certificates(Some(grid.issue_certificates(Kind::Operator, "new")));
    until(&grid, "new", true).await;
    let keys =
        instances.map(|name| Credentials::open(&grid.issue_certificates(Kind::Instance, name)).unwrap().subject().key);
    eventually("the new keys are in use", SETTLE, async || {
        let events = grid.admin().must("gridEvents").await;
        ensure!(keys.iter().all(|key| events.contains(key)), "{events}");
        Ok(())
    })
    .await;
    until(&grid, "operator", true).await;
    authority::retire(&signer).unwrap();
    pass_on(&instances);
    until(&grid, "operator", false).await;
    bank.progress(20).await;
    let states = bank.finish().await.unwrap().states.lock().unwrap().clone();
    assert!(states.iter().all(|state| state == "40001"), "{states:?}");
    assert!(grid.admin().run(&["gridRevoke", &keys[0]]).await.err.starts_with("Error 73"));
    // So that all connections are new.
    (1..=2).for_each(|number| grid.kill(number));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs libfaketime"]
async fn a_clock_that_jumps_ten_years_stops_nothing() {
    let mut grid = secured_grid(Options::default()).await;
    let clock = grid.folder().join("clock");
    std::fs::write(&clock, "+0").unwrap();
    let restart = |grid: &mut Grid, number| {
        grid.kill(number);
        let mut command = grid.instance(number).command();
        command.env("LD_PRELOAD", quorate_torture::grid::faketime().unwrap()).env("FAKETIME_TIMESTAMP_FILE", &clock);
        command.env("FAKETIME_CACHE_DURATION", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        grid.instance(number).start_as(command);
    };
    (1..=3).for_each(|number| restart(&mut grid, number));
    grid.settled().await;
    let bank = start_bank(&grid).await;
    std::fs::write(&clock, "+10y").unwrap();
    // The operator's certificate is over, as the instances see it; passwords have no dates.
    grid.set_operator_certificates(Some(grid.folder().join("authority")));
    eventually("dbStatus warns", SETTLE, async || {
        let status = grid.admin().run(&["dbStatus"]).await.done()?;
        ensure!(status.contains("The certificate of localhost.instance2 has expired"), "{status}");
        Ok(())
    })
    .await;
    for number in 1..=2 {
        restart(&mut grid, number);
        grid.settled().await;
        bank.progress(20).await;
    }
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_deleted_instance_cannot_join() {
    let mut grid =
        secured_grid(Options { instances: 2, managers: Some(1), k: 1, replica_sets: 1, ..Options::default() }).await;
    let old = grid.folder().join("certificates/instance2");
    grid.admin().must("instanceDelete localhost.instance2 -apply -wait").await;
    assert!(grid.instance(2).await_exit(SETTLE).await.success());
    eventually("its certificate gives no commands", SETTLE, async || {
        ensure!(grid.admin().with_certificates(Some(&old)).run(&["gridDisplay"]).await.code == 1);
        Ok(())
    })
    .await;
    std::fs::remove_dir_all(grid.instance(2).data()).unwrap();
    grid.restart(2);
    eventually("it says what is missing", SETTLE, async || {
        ensure!(grid.log_text(2).lines().any(|line| line.contains("WARN") && line.contains("needs a new certificate")));
        Ok(())
    })
    .await;
    assert_eq!(grid.admin().display().await.unwrap().instances.len(), 1);
    grid.issue_certificates(Kind::Instance, "instance2");
    grid.await_all_joined().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_is_warned_before_the_certificate_expires() {
    let grid = secured_grid(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    for (days, is_warned) in [(10, true), (40, false)] {
        let (directory, validity) = (grid.folder().join(format!("days{days}")), authority::for_days(days));
        let request = authority::Request { kind: Kind::Operator, name: "ann", addresses: &[], validity };
        authority::issue(&grid.folder().join("authority"), &request, &directory).unwrap();
        let ended = grid.admin().with_certificates(Some(&directory)).run(&["gridDisplay"]).await;
        assert_eq!((ended.code, ended.err.contains("Your certificate expires on")), (0, is_warned), "{ended:?}");
    }
    grid.finish().await;
}
