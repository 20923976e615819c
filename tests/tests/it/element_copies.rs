//! Elements that are too far behind for the log get a snapshot of their leader's store, and then the later entries.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::wait::eventually;

/// The shortest that can be set: log is thinned out once a second.
const RETENTION: &str = "log_retention_time = \"1s\"";

/// A grid with one replica set and a table of this many rows of about 250 bytes that do not compress well.
async fn grid_with_rows(rows: u32, proxied: bool) -> Grid {
    let options = Options { replica_sets: 1, config: RETENTION.to_owned(), proxied, ..Options::default() };
    let grid = Grid::start_with(options).await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v text)").await.unwrap();
    session
        .batch(&format!(
            "INSERT INTO t SELECT i, md5(i::text) || md5((i * 3)::text) || md5((i * 5)::text) || md5((i * 7)::text) \
             || md5((i * 11)::text) || md5((i * 13)::text) || md5((i * 17)::text) FROM generate_series(1, {rows}) AS g(i)"
        ))
        .await
        .unwrap();
    grid
}

/// Writes until the remaining elements have purged their logs beyond every entry that existed at the call. Any of them
/// may become the leader.
async fn write_until_purged(grid: &Grid, away: usize) {
    let left = [away % 3 + 1, (away + 1) % 3 + 1];
    let purges = || left.map(|number| grid.log_text(number).matches("the log was purged").count());
    // Once a second there is a flush, and a purge up to the log's end at one of the two flushes before. So the fourth
    // purge from now reaches at least the log's end at the second flush, and by then something was written.
    let target = purges().map(|count| count + 4);
    eventually("the log is purged", SETTLE, async || {
        grid.session(left[0]).batch("UPDATE t SET v = v WHERE id = 1").await?;
        let purges = purges();
        anyhow::ensure!(purges.iter().zip(target).all(|(count, target)| *count >= target), "{purges:?} of {target:?}");
        Ok(())
    })
    .await;
}

/// The instances that sent a copy, once for each.
fn copies_sent(grid: &Grid) -> Vec<usize> {
    let sent = |number: usize| grid.log_text(number).matches("sending a copy").count();
    (1..=3).flat_map(|number| std::iter::repeat_n(number, sent(number))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_element_that_was_away_longer_than_the_log_is_kept_gets_a_copy() {
    let mut grid = grid_with_rows(1_000, false).await;
    let leader = grid.leader(1).await;
    let away = leader % 3 + 1;
    grid.kill(away);
    let before = copies_sent(&grid).len();
    grid.session(leader).batch("DELETE FROM t WHERE id > 990").await.unwrap();
    write_until_purged(&grid, away).await;
    grid.restart(away);
    eventually("a copy is sent", SETTLE, async || {
        anyhow::ensure!(copies_sent(&grid).len() > before, "none yet");
        Ok(())
    })
    .await;
    grid.settled().await;
    grid.verify().await;
    // The copied element is a full member: without one of the others, it completes the majority and can lead.
    grid.kill(leader);
    eventually("the others go on", SETTLE, async || {
        let mut session = grid.session(away);
        let copied = session.number("SELECT count(*) FROM t WHERE id <= 1000").await?;
        anyhow::ensure!(copied == 990, "{copied} rows");
        match session.batch("INSERT INTO t VALUES (2000, 'x')").await {
            // The first attempt succeeded, and its response was lost.
            Err(failure) if failure.code() == Some("23505") => Ok(()),
            outcome => Ok(outcome?),
        }
    })
    .await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_whose_source_dies_half_way_is_sent_again() {
    const ROWS: u32 = 40_000;
    let mut grid = grid_with_rows(ROWS, true).await;
    let lost = grid.leader(1).await % 3 + 1;
    let others = [lost % 3 + 1, (lost + 1) % 3 + 1];
    let element = {
        let status = grid.status().await.unwrap();
        let name = format!("instance{lost}");
        status.elements.iter().find(|element| element.instance == name).map(|element| element.number).unwrap()
    };
    grid.expect_error("files lost or damaged");
    grid.kill(lost);
    std::fs::remove_dir_all(grid.instance(lost).data().join("elements").join(element.to_string())).unwrap();
    write_until_purged(&grid, lost).await;
    // A copy of some 10 MiB then takes some seconds: half a mebibyte each way and back.
    grid.network().set_between(lost, others, Link::Open(Duration::from_millis(150)));
    grid.restart(lost);
    let source = eventually("a copy is under way", SETTLE, async || {
        copies_sent(&grid).first().copied().ok_or_else(|| anyhow::anyhow!("not yet"))
    })
    .await;
    let whole = grid
        .status()
        .await
        .unwrap()
        .elements
        .iter()
        .any(|e| e.number != element && e.instance == format!("instance{lost}") && e.status == "opened");
    assert!(!whole, "the copy was through before its source could be killed");
    grid.kill(source);
    grid.network().set_between(lost, others, Link::Open(Duration::ZERO));
    // Two of three voters are needed, and the empty element cannot vote. The other one leads once the old source is
    // back, and sends its own copy.
    grid.restart(source);
    eventually("a copy is sent by whoever leads now", SETTLE, async || {
        anyhow::ensure!(copies_sent(&grid).len() > 1, "not yet");
        Ok(())
    })
    .await;
    grid.settled().await;
    for number in 1..=3 {
        assert_eq!(grid.session(number).number("SELECT count(*) FROM t").await.unwrap(), i64::from(ROWS));
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t23_t38_status_shows_the_recovery_progress_of_an_element() {
    let mut grid = grid_with_rows(40_000, true).await;
    let away = grid.leader(1).await % 3 + 1;
    let name = format!("instance{away}");
    grid.kill(away);
    write_until_purged(&grid, away).await;
    // The copy takes seconds until it has been seen, and no time from then on.
    let others: Vec<_> = (1..=3).filter(|number| *number != away).collect();
    let delay = |grid: &Grid, by| grid.network().set_between(away, others.iter().copied(), Link::Open(by));
    delay(&grid, Duration::from_millis(150));
    let before = SystemTime::now();
    grid.restart(away);
    let is_progress = |message: &str| message.starts_with("receiving a copy: ") && message.ends_with(" MiB");
    let (words, progress) = (Mutex::new(Vec::<String>::new()), Mutex::new(BTreeSet::<String>::new()));
    let message = eventually("it is open again", SETTLE, async || {
        let status = grid.status().await?;
        let (its, others): (Vec<_>, Vec<_>) = status.elements.iter().partition(|element| element.instance == name);
        anyhow::ensure!(its.len() == 1, "{its:?}");
        let mut words = words.lock().unwrap();
        if words.last() != Some(&its[0].status) {
            words.push(its[0].status.clone());
        }
        if its[0].status == "loading" {
            let since = UNIX_EPOCH + Duration::from_millis(u64::try_from(its[0].since_ms)?);
            assert!(since >= before && since <= SystemTime::now(), "{:?}", its[0]);
            if others.iter().all(|element| element.status == "opened") {
                if is_progress(&its[0].message) {
                    delay(&grid, Duration::ZERO);
                }
                progress.lock().unwrap().insert(its[0].message.clone());
            }
        }
        anyhow::ensure!(its[0].status == "opened", "{:?}", its[0]);
        Ok(its[0].message.clone())
    })
    .await;
    let (words, progress) = (words.into_inner().unwrap(), progress.into_inner().unwrap());
    assert!(words.iter().any(|word| word == "loading"), "{words:?}");
    assert!(
        progress.iter().any(|message| is_progress(message)),
        "it says how far it is, while the others serve: {progress:?}"
    );
    assert_eq!(message, "caught up from a copy and the log");
    // The event can also be looked up later.
    let events = grid.admin().run(&["gridEvents"]).await.done().unwrap();
    let steps = [": opened → down: ", ": down → loading", ": loading → loaded"];
    let places: Vec<_> = steps.iter().map(|step| events.rfind(&format!("on localhost.{name}{step}"))).collect();
    assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{places:?} in {events}");
    assert!(events.contains(&message), "{events}");
    grid.finish().await;
}
