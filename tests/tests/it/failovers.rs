//! Changes of leaders can be asked for, and looked up afterwards; what would keep one from happening is found beforehand.

use anyhow::{Context as _, ensure};
use quorate_proto::admin::{Failover, FailoverLogReply};
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

/// Waits for the record of a change of the first set's leader.
async fn recorded(grid: &Grid, from: usize, after_term: u64) -> Failover {
    eventually("the failover is on record", SETTLE, async || {
        let reply: FailoverLogReply =
            serde_json::from_str(&grid.admin().run(&["failoverLog", "--json"]).await.done()?)?;
        let old = format!("localhost.instance{from}");
        let is_it = |it: &&Failover| it.group_name == "demo/1" && it.old_leader == old && it.term > after_term;
        reply
            .failovers
            .iter()
            .filter(|it| it.result == "serving")
            .rfind(is_it)
            .cloned()
            .with_context(|| format!("{reply:?}"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn d06_d09_d12_a_failover_is_on_record_with_its_steps_when_the_old_leader_is_gone() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let old = grid.leader(1).await;
    grid.session(old).batch("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1)").await.unwrap();
    grid.instance(old).signal("STOP");
    let silent = recorded(&grid, old, 0).await;
    assert_eq!(silent.trigger, "silence");
    assert!(
        silent.detection_ms >= Some(300) && silent.election_ms.is_some() && silent.takeover_ms.is_some(),
        "{silent:?}"
    );
    eventually("the new leader serves", SETTLE, async || {
        Ok(grid.session(old % 3 + 1).batch("UPDATE t SET n = 2").await?)
    })
    .await;
    // It wakes up believing that it leads.
    grid.instance(old).signal("CONT");
    assert_eq!(
        eventually("it serves", SETTLE, async || Ok(grid.session(old).number("SELECT n FROM t WHERE id = 1").await?))
            .await,
        2
    );

    grid.settled().await;
    grid.leaders_spread().await;
    let back = recorded(&grid, silent.new_leader["localhost.instance".len()..].parse().unwrap(), silent.term).await;
    grid.kill(old);
    let ended = recorded(&grid, old, back.term).await;
    assert!(ended.at_ms > silent.at_ms && ended.new_leader != ended.old_leader, "{ended:?}");

    // Neither the new leader nor a majority is needed to read it.
    grid.kill(ended.new_leader["localhost.instance".len()..].parse().unwrap());
    let screen = grid.admin().must("failoverLog").await;
    let has = |words: &[&str]| screen.lines().any(|line| words.iter().all(|word| line.contains(word)));
    assert!(
        has(&[
            "Date/Time",
            "Trigger",
            "Old leader",
            "New leader",
            "Term",
            "Detect ms",
            "Elect ms",
            "Serve ms",
            "Result"
        ]),
        "{screen}"
    );
    assert!(has(&["demo/1", &ended.old_leader, &ended.new_leader, &format!(" {} ", ended.term)]), "{screen}");
    assert!(has(&["Warning:", &ended.old_leader, "did not answer"]), "{screen}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn d02_d03_s24_each_instance_in_turn_is_made_the_only_leader() {
    let mut grid = Grid::start().await;
    assert!(grid.admin().run(&["gridCreate", "test", "-k", "3"]).await.err.starts_with("Error 3: "));
    Bank::create(&grid.gateways(), 30).await.unwrap();
    let bank = Bank::start(&grid.gateways(), 30, 3, 1, 6);
    for number in 1..=3 {
        let name = format!("instance{number}");
        let lines: String =
            (1..=3).map(|set| format!("Replica set {set} of database demo is led by localhost.{name}\n")).collect();
        assert_eq!(grid.admin().must(&format!("dbSwitch demo localhost.{name}")).await, lines);
        grid.admin_at(number).must("mgmtActiveSwitch").await;
        bank.progress(20).await;
        eventually("each group has one leader", SETTLE, async || {
            let (status, display) = (grid.status().await?, grid.admin().display().await?);
            let leaders: Vec<_> = status.elements.iter().filter(|it| it.leader).map(|it| &it.instance).collect();
            ensure!(
                leaders == [&name; 3] && display.instances.iter().filter(|it| it.active).count() == 1,
                "{leaders:?}"
            );
            Ok(())
        })
        .await;
    }
    bank.finish().await.unwrap();
    grid.kill(1);
    let refused = grid.admin().run(&["dbSwitch", "demo", "localhost.instance1"]).await;
    assert!(refused.err.starts_with("Error 82: Instance localhost.instance1 cannot lead now: it "), "{refused:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn d10_all_that_is_wrong_in_the_files_of_a_running_grid_is_told_at_once() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    assert_eq!(grid.admin().must("configCheck").await, "Configuration: correct on 3 instances\n");
    let taken = format!("127.0.0.1:{}", grid.instance(1).sql_port);
    grid.configure(2, "memory_limt", "1GiB");
    grid.configure(2, "heartbeat", "fast");
    grid.configure(3, "sql_listen", &taken);
    let ended = grid.admin().run(&["configCheck"]).await;
    assert!(ended.code == 1 && ended.out.starts_with("Configuration: the following keys are incorrect\n"), "{ended:?}");
    assert!(ended.err.starts_with("Error 83: ") && ended.err.contains("Correct the files"), "{ended:?}");
    for words in [
        ["instance2", "memory_limt", "memory_limit"],
        ["instance2", "heartbeat", "fast"],
        ["instance3", "sql_address", "would not start with the value"],
    ] {
        assert!(ended.out.lines().any(|line| words.iter().all(|word| line.contains(word))), "{words:?}: {}", ended.out);
    }
    grid.finish().await;
}
