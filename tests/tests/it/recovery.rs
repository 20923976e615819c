//! Automatic recovery from lost files, lagging instances, failures in several replica sets, and broken links. No
//! operator acts, and sessions see at most a 40001.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use quorate_proto::admin::DatabaseStatus;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::sql::{Failure, with_retries};
use quorate_tests::wait::{Stalls, eventually};

const ACCOUNTS: i64 = 60;
/// The fraction of their usual pace that transfers keep while an element is rebuilt.
const PACE_MIN: f64 = 0.5;

/// The line of a configuration that lets the log go soonest.
const RETENTION: &str = "log_retention_time = \"1s\"";

/// The errors that clients have received so far.
fn states(bank: &Bank) -> BTreeSet<String> {
    bank.counts.states.lock().unwrap().clone()
}

fn number_of(instance: &str) -> usize {
    instance.trim_start_matches("instance").parse().unwrap()
}

/// The instances that hold elements of this set.
fn instances_of(status: &DatabaseStatus, set: u32) -> Vec<usize> {
    let of_set = status.elements.iter().filter(|element| element.replica_set == set);
    of_set.map(|element| number_of(&element.instance)).collect()
}

/// Waits until the status shows two elements as down, and the database as still loaded. The active management instance
/// may have been killed, and the next one first needs a report from every instance.
async fn await_two_down(grid: &Grid) {
    eventually("two elements are down, and no more", SETTLE, async || {
        let status = grid.status().await?;
        let down = status.elements.iter().filter(|element| element.status == "down").count();
        anyhow::ensure!((down, status.load.as_str()) == (2, "loaded-functional"), "{down}: {}", status.verdict);
        Ok(())
    })
    .await;
}

/// Waits for a gap between the flushes to these files, which happen every 30 s: an instance exits if its files vanish
/// during a flush.
async fn between_flushes(element: &Path) {
    eventually("its last flush is neither new nor old", SETTLE, async || {
        let newest =
            data_files(element)?.into_iter().map(|file| file.metadata()?.modified()).collect::<Result<Vec<_>, _>>()?;
        let age = newest.into_iter().max().context("nothing was flushed yet")?.elapsed()?;
        anyhow::ensure!((2..24).contains(&age.as_secs()), "{age:?} ago");
        Ok(())
    })
    .await;
}

/// The files in which an element keeps its rows.
pub(super) fn data_files(element: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let current = std::fs::read_to_string(element.join("CURRENT"))?;
    let files = std::fs::read_dir(element.join(current.trim()))?.map(|entry| Ok(entry?.path()));
    let files = files.collect::<anyhow::Result<Vec<_>>>()?;
    Ok(files.into_iter().filter(|file| file.extension().is_some_and(|extension| extension == "sst")).collect())
}

/// Deletes a directory in which a server goes on making files.
async fn delete(place: &Path) {
    eventually("the directory is deleted", SETTLE, async || match std::fs::remove_dir_all(place) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    })
    .await;
}

/// The number of element copies that the whole grid has started.
fn copies_sent(grid: &Grid) -> usize {
    (1..=grid.size()).map(|number| grid.log_text(number).matches("sending a copy").count()).sum()
}

/// The replica sets of which this instance has let log entries go.
fn purged_sets(grid: &Grid, number: usize) -> BTreeSet<String> {
    let log = grid.log_text(number);
    let purges = log.lines().filter(|line| line.contains("the log was purged"));
    let groups = purges.filter_map(|line| line.split("group=").nth(1)?.split(" upto=").next());
    groups.filter(|group| group.contains("replica set")).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_vanish_during_a_flush_fail_their_element_and_not_the_instance() {
    // No other element can take over, so this one continues until it needs a new file: for a periodic flush, or because
    // its buffers are full.
    for (config, rows) in [(RETENTION, 10), ("", 2000)] {
        let options = Options { instances: 1, k: 1, replica_sets: 2, config: config.to_owned(), ..Options::default() };
        let mut grid = Grid::start_with(options).await;
        let mut bystander = grid.session(1);
        bystander.batch("CREATE TABLE t (v text) DUPLICATE; SET application_name = 'still here'").await.unwrap();
        let lost = grid.status().await.unwrap().elements[0].number;
        delete(&grid.instance(1).data().join("elements").join(lost.to_string())).await;
        let insert = format!("INSERT INTO t SELECT repeat('x', 5000) FROM generate_series(1, {rows})");
        eventually("that element alone has failed", SETTLE, async || {
            let written = grid.session(1).batch(&insert).await;
            let elements = grid.status().await?.elements;
            let is_right = |number, status: &str| status == if number == lost { "load failed" } else { "opened" };
            anyhow::ensure!(elements.iter().all(|it| is_right(it.number, &it.status)), "{written:?} {elements:?}");
            Ok(())
        })
        .await;
        assert_eq!(bystander.value("SHOW application_name").await.unwrap(), "still here");
        assert!(grid.instance(1).is_running());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn t39_t41_t55_t56_t57_d07_an_element_that_was_away_catches_up_from_the_log_and_serves_again() {
    let mut grid = Grid::start().await;
    grid.session(1).batch("CREATE TABLE before (id bigint PRIMARY KEY)").await.unwrap();
    let away = grid.leader(2).await;
    let here = away % 3 + 1;
    grid.kill(away);
    let handed_over = |grid: &Grid| {
        let others = (1..=3).filter(|number| *number != away);
        others.map(|number| grid.log_text(number).matches("handing over leadership").count()).sum::<usize>()
    };
    let handed_before = handed_over(&grid);
    let mut session = grid.session(here);
    // Changes of tables and rows go on without it.
    with_retries(SETTLE, || async {
        let mut session = grid.session(here);
        session
            .batch("CREATE TABLE IF NOT EXISTS meanwhile (id bigint PRIMARY KEY, v text) DISTRIBUTE BY HASH (id)")
            .await
    })
    .await
    .unwrap();
    for first in (0..4000).step_by(400) {
        let last = first + 400;
        session
            .batch(&format!(
                "INSERT INTO meanwhile SELECT i, md5(i::text) FROM generate_series({first} + 1, {last}) AS g(i)"
            ))
            .await
            .unwrap();
    }
    session.batch("DROP TABLE before").await.unwrap();
    grid.restart(away);
    let returned = eventually("its elements are open again", SETTLE, async || {
        let status = grid.status().await?;
        let mut its = status.elements.iter().filter(|element| number_of(&element.instance) == away);
        anyhow::ensure!(its.all(|element| element.status == "opened"), "{:?}", status.verdict);
        Ok(status)
    })
    .await;
    for element in returned.elements.iter().filter(|element| number_of(&element.instance) == away) {
        assert_eq!(element.message, "caught up from the log", "{element:?}");
    }
    assert_eq!(copies_sent(&grid), 0, "nobody copied anything");
    grid.await_leaders_spread().await;
    // The instance returns as a follower, and leads its share again only after the interim leader has transferred it.
    assert!(handed_over(&grid) > handed_before, "nobody handed over leadership");
    grid.settled().await;
    grid.verify().await;
    // The element is a full member again: with another one down, every majority needs it.
    grid.kill(here);
    let mut session = grid.session(away);
    assert_eq!(session.number("SELECT count(*) FROM meanwhile").await.unwrap(), 4000);
    assert_eq!(session.refused("SELECT * FROM before").await, "42P01");
    session.batch("INSERT INTO meanwhile VALUES (0, 'again')").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t73_t79_lagging_elements_recover_from_the_newest_one() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    let newest = grid.leader(1).await;
    let (older, oldest) = (newest % 3 + 1, (newest + 1) % 3 + 1);
    grid.kill(oldest);
    let mut session = grid.session(newest);
    for id in 1..=50 {
        with_retries(SETTLE, || async { grid.session(newest).batch(&format!("INSERT INTO t VALUES ({id})")).await })
            .await
            .unwrap();
    }
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 50);
    grid.kill(older);
    grid.kill(newest);
    // The element that lacks the rows cannot continue alone, and reports that.
    grid.restart(oldest);
    eventually("its SQL port says that it is not there yet", SETTLE, async || {
        match grid.session(oldest).number("SELECT count(*) FROM t").await {
            Err(Failure::Refused(Some(code), _)) if code.code() == "58000" || code.code() == "57P03" => Ok(()),
            other => anyhow::bail!("{other:?}"),
        }
    })
    .await;
    grid.restart(newest);
    eventually("both are open, with all rows", SETTLE, async || {
        let count = grid.session(oldest).number("SELECT count(*) FROM t").await?;
        anyhow::ensure!(count == 50, "{count} rows");
        Ok(())
    })
    .await;
    grid.restart(older);
    grid.settled().await;
    grid.verify().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t42_d08_failures_in_several_replica_sets_at_once_and_again() {
    let mut grid = Grid::start_with(Options { instances: 6, replica_sets: 2, ..Options::default() }).await;
    let status = grid.status().await.unwrap();
    let (first, second) = (instances_of(&status, 1), instances_of(&status, 2));
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    // Each client insists on its transfer, so that no set is passed over.
    let bank = Bank::start_retrying(&gateways, ACCOUNTS, 6, 1, 41);
    bank.progress(100).await;
    // The leaders of both sets, and after their return the leaders of then.
    for _ in 0..2 {
        let victims = [grid.leader(1).await, grid.leader(2).await];
        assert!(first.contains(&victims[0]) && second.contains(&victims[1]), "{victims:?}");
        for victim in victims {
            grid.kill(victim);
        }
        let read = bank.counts.totals.load(Ordering::Relaxed);
        bank.progress(150).await;
        eventually("all rows are read", SETTLE, async || {
            // The first read may have started earlier.
            anyhow::ensure!(bank.counts.totals.load(Ordering::Relaxed) >= read + 2, "{:?}", bank.counts);
            Ok(())
        })
        .await;
        await_two_down(&grid).await;
        for victim in victims {
            grid.restart(victim);
        }
        grid.settled().await;
    }
    bank.progress(100).await;
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn d08_the_successor_of_a_lost_leader_may_be_lost_too() {
    let mut grid = Grid::start_with(Options { instances: 5, k: 5, replica_sets: 1, ..Options::default() }).await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let bank = Bank::start(&gateways, ACCOUNTS, 4, 1, 42);
    bank.progress(100).await;
    let mut lost = Vec::new();
    for _ in 0..2 {
        let victim = eventually("another one leads", SETTLE, async || {
            let leader = grid.leader(1).await;
            anyhow::ensure!(!lost.contains(&leader), "still {leader}");
            Ok(leader)
        })
        .await;
        grid.kill(victim);
        lost.push(victim);
        bank.progress(100).await;
    }
    await_two_down(&grid).await;
    lost.iter().for_each(|number| grid.restart(*number));
    grid.settled().await;
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t18_an_open_transaction_whose_link_breaks_is_rolled_back_and_its_retry_succeeds() {
    let mut grid = Grid::start_with(Options { proxied: true, ..Options::default() }).await;
    // Each instance leads a set, so that the transaction needs the link.
    grid.await_leaders_spread().await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v bigint) DISTRIBUTE BY HASH (id)").await.unwrap();
    session.batch("INSERT INTO t SELECT i, 0 FROM generate_series(1, 12) AS g(i)").await.unwrap();
    session.batch("BEGIN; UPDATE t SET v = v + 1").await.unwrap();
    // The block goes on while the link is cut.
    let network = grid.network();
    let (next, broken) = tokio::join!(session.batch("UPDATE t SET v = v + 1"), async {
        let broken = tokio::time::timeout(SETTLE, network.break_all(&[(1, 2)])).await.expect("all connections end");
        network.heal();
        broken
    });
    assert!(broken[0] > 0, "no connection was there to be broken");
    let outcome = match next {
        Ok(()) => session.batch("COMMIT").await,
        refused => refused,
    };
    if let Err(failure) = outcome {
        assert!(failure.is_retryable(), "{failure}");
        session.batch("ROLLBACK").await.unwrap();
        with_retries(SETTLE, || async {
            let mut session = grid.session(1);
            session.batch("BEGIN; UPDATE t SET v = v + 1; UPDATE t SET v = v + 1; COMMIT").await
        })
        .await
        .unwrap();
    }
    assert_eq!(session.number("SELECT sum(v) FROM t").await.unwrap(), 24, "once, not twice and not half");
    for number in 1..=3 {
        assert!(grid.instance(number).is_running(), "instance{number} ended");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t18_a_disconnected_transaction_that_others_overtook_is_refused_and_its_retry_succeeds() {
    let grid = Grid::start_with(Options { proxied: true, ..Options::default() }).await;
    grid.await_leaders_spread().await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v bigint) DISTRIBUTE BY HASH (id)").await.unwrap();
    session.batch("INSERT INTO t SELECT i, 0 FROM generate_series(1, 12) AS g(i)").await.unwrap();
    session.batch("BEGIN; UPDATE t SET v = v + 1; SELECT * FROM t FOR UPDATE").await.unwrap();
    grid.set_all_links(1, Link::Silent);
    // The others have a majority of each set. The locks of an unreachable gateway expire soon.
    with_retries(SETTLE, || async { grid.session(2).batch("UPDATE t SET v = v + 10").await }).await.unwrap();
    grid.network().heal();
    grid.settled().await;
    assert_eq!(session.refused("COMMIT").await, "40001");
    with_retries(SETTLE, || async { grid.session(1).batch("UPDATE t SET v = v + 1").await }).await.unwrap();
    assert_eq!(grid.session(3).number("SELECT sum(v) FROM t").await.unwrap(), 132, "nothing of the first try is there");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t27_an_outage_of_five_seconds_heals_without_an_operator() {
    let grid = Grid::start_with(Options { proxied: true, ..Options::default() }).await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let isolated = grid.leader(1).await;
    let bank = Bank::start(&gateways, ACCOUNTS, 6, 1, 51);
    bank.progress(100).await;
    let healed = Instant::now() + Duration::from_secs(5);
    grid.set_all_links(isolated, Link::Silent);
    bank.progress(20).await;
    tokio::time::sleep_until(healed.into()).await;
    grid.network().heal();
    grid.settled().await;
    bank.progress(100).await;
    bank.finish().await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn t17_t102_a_stopped_instance_refuses_connections_and_clients_reach_the_next() {
    let mut grid = Grid::start().await;
    grid.kill(1);
    let (stalls, start) = (Stalls::watch(), Instant::now());
    let failure = grid.session(1).number("SELECT 1").await.unwrap_err();
    let waited = start.elapsed();
    assert!(failure.code().is_none() && waited < Duration::from_secs(1) + stalls.total(), "{waited:?}: {failure}");
    // A driver that knows several hosts, the first of which is dead.
    let mut config = tokio_postgres::Config::new();
    config.user("quorate").dbname("demo").connect_timeout(Duration::from_secs(2));
    for port in grid.gateways().ports {
        config.host("127.0.0.1").port(port);
    }
    let (stalls, start) = (Stalls::watch(), Instant::now());
    let (client, connection) = config.connect(tokio_postgres::NoTls).await.unwrap();
    let driver = tokio::spawn(connection);
    assert_eq!(client.query_one("SELECT 1::bigint", &[]).await.unwrap().get::<_, i64>(0), 1);
    let took = start.elapsed();
    assert!(took < Duration::from_secs(2) + stalls.total(), "it took {took:?}");
    drop(client);
    driver.await.unwrap().unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t14_t15_t16_t20_t22_an_instance_that_ends_itself_costs_others_a_retry_at_most() {
    let mut grid = Grid::start().await;
    let gateways = grid.gateways();
    Bank::create(&gateways, ACCOUNTS).await.unwrap();
    let mut session = grid.session(1);
    session.batch("CREATE TABLE quiet (id bigint PRIMARY KEY, v bigint) DISTRIBUTE BY HASH (id)").await.unwrap();
    session.batch("INSERT INTO quiet SELECT i, 0 FROM generate_series(1, 20) AS g(i)").await.unwrap();
    // After a panic in an element's work, its state cannot be trusted, so the process exits.
    let broken = grid.leader(2).await;
    grid.kill(broken);
    grid.expect_error("shutting down to protect the data");
    grid.expect_error("panicked at");
    grid.restart_with(broken, &["element.after_prepare=panic".to_owned()]);
    grid.settled().await;
    grid.await_leaders_spread().await;
    let survivors: Vec<usize> = (1..=3).filter(|number| *number != broken).collect();
    let others = quorate_tests::sql::Gateways {
        ports: survivors.iter().map(|number| gateways.ports[number - 1]).collect(),
        ..gateways.clone()
    };
    let mut single = grid.session(survivors[0]);
    // Each transfer is retried until it commits, a bounded number of times.
    let bank = Bank::start_retrying(&others, ACCOUNTS, 4, 1, 61);
    assert!(!grid.instance(broken).await_exit(SETTLE).await.success());
    let (stalls, ended) = (Stalls::watch(), Instant::now());
    let before = bank.committed();
    // The gateway itself retries single statements.
    if let Err(failure) = single.batch("UPDATE quiet SET v = v + 1").await {
        assert!(failure.is_retryable(), "{failure}");
        single.batch("UPDATE quiet SET v = v + 1").await.expect("once is enough");
    }
    assert_eq!(single.number("SELECT sum(v) FROM quiet").await.unwrap(), 20);
    bank.progress(1).await;
    let stalled = ended.elapsed();
    let limit = Duration::from_secs(2) + stalls.total();
    assert!(bank.committed() > before && stalled < limit, "others stood still for {stalled:?}, of {limit:?}");
    grid.restart(broken);
    grid.settled().await;
    grid.await_leaders_spread().await;
    bank.progress(100).await;
    // The same voter fails again, silently. Its groups continue with the two others.
    grid.kill(broken);
    bank.progress(100).await;
    grid.restart(broken);
    grid.settled().await;
    bank.progress(100).await;
    let refusals = states(&bank);
    assert!(refusals.iter().all(|state| state == "40001"), "others saw more than a retry: {refusals:?}");
    let counts = bank.finish().await.unwrap();
    assert_eq!(counts.unknown.load(Ordering::Relaxed), 0, "others were told every outcome");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starting_instance_bootstraps_no_second_grid() {
    let mut grid = Grid::start().await;
    // A member waits a while for a frozen one when it starts.
    grid.instance(2).signal("STOP");
    grid.kill(1);
    grid.restart(1);
    let ended = eventually("it decides", SETTLE, async || {
        let ended = grid.admin_at(1).run(&["gridCreate", "test"]).await;
        anyhow::ensure!(ended.code != 3, "{ended:?}");
        Ok(ended)
    })
    .await;
    assert!(ended.err.starts_with("Error 3"), "{ended:?}");
    grid.instance(2).signal("CONT");
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn t58_t59_t60_deleting_the_files_of_running_elements_under_load_does_not_affect_clients() {
        let mut grid = Grid::start_with(Options { config: RETENTION.to_owned(), ..Options::default() }).await;
        let gateways = grid.gateways();
        Bank::create(&gateways, ACCOUNTS).await.unwrap();
        // Some MiB in each replica set, so that a new element costs its source something.
        grid.session(1)
            .batch(
                "CREATE TABLE ballast (id bigint PRIMARY KEY, v text) DISTRIBUTE BY HASH (id); \
                 INSERT INTO ballast SELECT i, repeat(md5(i::text), 8) FROM generate_series(1, 100000) AS g(i)",
            )
            .await
            .unwrap();
        // Whichever element leads when the files are lost, its log no longer begins with the first entry.
        eventually("the log of every element is purged", SETTLE, async || {
            for number in 1..=3 {
                let purged = purged_sets(&grid, number);
                anyhow::ensure!(purged.len() == 3, "instance{number} let go of the logs of {purged:?}");
            }
            Ok(())
        })
        .await;
        // Now with the default retention. With the short one, stores are flushed every second, perhaps between the loss
        // of files and its detection, and a leader whose flush fails does not transfer its leadership.
        for number in 1..=3 {
            grid.instance(number).signal("TERM");
        }
        for number in 1..=3 {
            assert!(grid.instance(number).await_exit(Duration::from_secs(30)).await.success());
            let file = grid.instance(number).data().with_file_name("quorate.toml");
            let text = std::fs::read_to_string(&file).unwrap();
            let usual: Vec<&str> = text.lines().filter(|line| *line != RETENTION).collect();
            assert_eq!(usual.len() + 1, text.lines().count(), "{text}");
            std::fs::write(&file, usual.join("\n")).unwrap();
        }
        for number in 1..=3 {
            grid.restart(number);
        }
        grid.settled().await;
        grid.expect_error("the files of a running element are gone");
        grid.expect_error("files lost or damaged");
        let bank = Bank::start(&gateways, ACCOUNTS, 6, 2, 31);
        bank.progress(100).await;
        // The transfer rate during each rebuild, relative to the rate before it. The machine has random slow moments,
        // but a real cost of losing a follower or a leader shows in both attempts.
        let mut paces = [(false, 0.0_f64), (true, 0.0)];
        // A follower's files, then a leader's. Each is retried once if it was too slow.
        for leads in [false, true, false, true] {
            if paces[usize::from(leads)].1 > PACE_MIN {
                continue;
            }
            let (begin, before) = (Instant::now(), bank.committed());
            bank.progress(1000).await;
            let usual = (bank.committed() - before) as f64 / begin.elapsed().as_secs_f64();
            let status = grid.status().await.unwrap();
            let lost = status.elements.iter().find(|element| element.leader == leads).unwrap().clone();
            let place = grid.instance(number_of(&lost.instance)).data().join("elements").join(lost.number.to_string());
            let mut holder = grid.session(number_of(&lost.instance) % 3 + 1);
            holder
                .batch("SET application_name = 'holder'; BEGIN; UPDATE ballast SET v = '' WHERE id = 1")
                .await
                .unwrap();
            let copies = copies_sent(&grid);
            between_flushes(&place).await;
            let (begin, before) = (Instant::now(), bank.committed());
            delete(&place).await;
            let new = eventually("another element has taken its place", Duration::from_secs(60), async || {
                let status = grid.status().await?;
                let of_set = status.elements.iter().filter(|element| element.replica_set == lost.replica_set);
                let mut here = of_set.filter(|element| element.instance == lost.instance);
                let new = here.find(|element| element.number > lost.number && element.status == "opened");
                new.cloned().with_context(|| {
                    let seen = status.elements.iter().map(|e| (&e.instance, e.number, &e.status, &e.message));
                    format!("{:?}", seen.collect::<Vec<_>>())
                })
            })
            .await;
            let pace = (bank.committed() - before) as f64 / begin.elapsed().as_secs_f64() / usual;
            let best = &mut paces[usize::from(leads)].1;
            *best = best.max(pace);
            assert_eq!(new.message, "caught up from a copy and the log", "{new:?}");
            assert!(copies_sent(&grid) > copies, "a copy was sent");
            // Nobody's open transaction delays a copy; it is found and ended all the same.
            let list = grid.admin().run(&["xactList", DATABASE]).await.done().unwrap();
            let open = list.lines().find(|line| line.contains("holder")).unwrap_or_else(|| panic!("{list}"));
            assert!(open.contains("idle in transaction"), "{open}");
            grid.admin().run(&["xactRollback", DATABASE, open.split(' ').next().unwrap()]).await.done().unwrap();
            grid.settled().await;
            assert!(!place.exists(), "the lost element's directory is not made again");
            bank.progress(100).await;
        }
        assert!(
            paces.iter().all(|(_, best)| *best > PACE_MIN),
            "transfers during rebuilds came at these parts of the usual pace at best, by whether a leader was lost: {paces:?}"
        );
        let refusals = states(&bank);
        assert!(refusals.iter().all(|state| state == "40001"), "a session saw more than a retry: {refusals:?}");
        let counts = bank.finish().await.unwrap();
        assert_eq!(counts.unknown.load(Ordering::Relaxed), 0, "every outcome was known");
        grid.finish().await;
    }
}
