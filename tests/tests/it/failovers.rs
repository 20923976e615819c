//! Leadership transfers can be requested and looked up afterwards, and obstacles to a failover are reported in advance.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use quorate_proto::admin::{Failover, FailoverLogReply};
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::{Stalls, eventually};

/// Waits for the record of a change of the first set's leader.
async fn await_failover_record(grid: &Grid, from: usize, after_term: u64) -> Failover {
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
    let silent = await_failover_record(&grid, old, 0).await;
    assert_eq!(silent.trigger, "silence");
    assert!(
        silent.detection_ms >= Some(300) && silent.election_ms.is_some() && silent.takeover_ms.is_some(),
        "{silent:?}"
    );
    eventually("the new leader serves", SETTLE, async || {
        Ok(grid.session(old % 3 + 1).batch("UPDATE t SET n = 2").await?)
    })
    .await;
    // The instance resumes and still considers itself the leader.
    grid.instance(old).signal("CONT");
    assert_eq!(
        eventually("it serves", SETTLE, async || Ok(grid.session(old).number("SELECT n FROM t WHERE id = 1").await?))
            .await,
        2
    );

    grid.settled().await;
    grid.await_leaders_spread().await;
    let back =
        await_failover_record(&grid, silent.new_leader["localhost.instance".len()..].parse().unwrap(), silent.term)
            .await;
    grid.kill(old);
    let ended = await_failover_record(&grid, old, back.term).await;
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
async fn d10_config_check_reports_all_errors_of_a_running_grid_at_once() {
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

#[tokio::test(flavor = "multi_thread")]
async fn reads_locks_and_commits_leave_a_frozen_leader_before_their_connection_times_out() {
    /// Connections to a frozen instance are closed after 3 s. A split vote can take as long, hence several rounds.
    const LIMIT: Duration = Duration::from_millis(2500);
    const ROUNDS_MAX: i64 = 5;
    let mut grid = Grid::start_with(Options { instances: 4, replica_sets: 1, ..Options::default() }).await;
    let setup =
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT i, 0 FROM generate_series(1, 14) g(i)";
    grid.session(1).batch(setup).await.unwrap();
    for round in 1..=ROUNDS_MAX {
        grid.await_leaders_spread().await;
        let leader = grid.leader(1).await;
        // Two of these gateways hold a follower, and one holds no element.
        let mut clients = Vec::new();
        for gateway in (1..=4).filter(|gateway| *gateway != leader) {
            for sql in [
                format!("SELECT n FROM t WHERE id = {gateway}"),
                format!("BEGIN; SELECT n FROM t WHERE id = {} FOR UPDATE; COMMIT", 10 + gateway),
                format!("UPDATE t SET n = n + 1 WHERE id = {gateway}"),
                format!("INSERT INTO t VALUES ({}, 1)", 100 * round + gateway as i64),
            ] {
                let mut session = grid.session(gateway);
                session.batch("SELECT n FROM t WHERE id = 1").await.unwrap();
                clients.push((session, sql));
            }
        }
        grid.instance(leader).signal("STOP");
        let (stalls, frozen) = (Stalls::watch(), Instant::now());
        let results = join_all(clients.iter_mut().map(|(session, sql)| session.batch(sql))).await;
        let was_quick = frozen.elapsed() < LIMIT + stalls.total();
        grid.instance(leader).signal("CONT");
        assert!(results.iter().all(Result::is_ok), "{results:?}");

        // The old leader now receives its copies of the commits, and must execute none.
        grid.settled().await;
        assert_eq!(grid.session(leader).number("SELECT sum(n) FROM t").await.unwrap(), 6 * round);
        if was_quick {
            grid.verify().await;
            return grid.finish().await;
        }
    }
    panic!("in each of {ROUNDS_MAX} rounds, a statement waited for over {LIMIT:?}");
}
