//! Flipped bytes in stores and logs: they end no process, fail no commit, and are repaired without an operator.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use anyhow::{Context as _, ensure};
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

use super::probes::{listen, metric};
use super::recovery::data_files;

const ROWS: i64 = 10_000;
const ACCOUNTS: i64 = 60;
const SCRUBS: &str = "scrub_interval = \"1s\"\nscrub_cpu_percent = 100\n";
const REPAIRED: &str = "was repaired from a sound copy";

/// One replica set whose elements have the numbers of their instances.
async fn with_rows(options: Options) -> Grid {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..options }).await;
    grid.expect_error("files lost or damaged");
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY, v text)").await.unwrap();
    for last in (1000..=ROWS).step_by(1000) {
        let rows = format!("SELECT i, md5(i::text) || md5((-i)::text) FROM generate_series({last} - 999, {last}) g(i)");
        session.batch(&format!("INSERT INTO t {rows}")).await.unwrap();
    }
    Bank::create(&grid.gateways(), ACCOUNTS).await.unwrap();
    grid
}

/// The same, stopped. So its rows are in files, and neither in the cache nor in the log.
async fn filled(options: Options) -> Grid {
    let config = format!("log_retention_time = \"1s\"\n{}", options.config);
    let mut grid = with_rows(Options { config, ..options }).await;
    for number in 1..=grid.size() {
        eventually("the log is purged", SETTLE, async || {
            ensure!(grid.log_text(number).contains("the log was purged"));
            Ok(())
        })
        .await;
    }
    stop(&mut grid).await;
    grid
}

async fn stop(grid: &mut Grid) {
    (1..=grid.size()).for_each(|number| grid.instance(number).close_stdin());
    for number in 1..=grid.size() {
        assert!(grid.instance(number).await_exit(SETTLE).await.success());
    }
}

fn start(grid: &mut Grid) {
    (1..=grid.size()).for_each(|number| grid.restart(number));
}

fn flip(file: &Path, at: u64) -> std::io::Result<()> {
    let (file, mut byte) = (std::fs::File::options().read(true).write(true).open(file)?, [0]);
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[!byte[0]], at)
}

/// Flips a byte in the largest of `files`, and returns that file.
fn damage_largest(files: Vec<PathBuf>, percent: u64) -> anyhow::Result<PathBuf> {
    let sizes = files.into_iter().map(|file| Ok((file.metadata()?.len(), file)));
    let (bytes, file) = sizes.collect::<std::io::Result<Vec<_>>>()?.into_iter().max().context("no file")?;
    flip(&file, bytes * percent / 100)?;
    Ok(file)
}

fn element(grid: &mut Grid, number: usize) -> PathBuf {
    grid.instance(number).data().join("elements").join(number.to_string())
}

/// Damages the rows of `t` in an instance's element, at a place that differs between instances.
async fn damage_rows(grid: &mut Grid, number: usize) -> PathBuf {
    let element = element(grid, number);
    // A compaction may remove a file meanwhile.
    eventually("a byte is flipped", SETTLE, async || damage_largest(data_files(&element)?, 20 * number as u64)).await
}

fn files_in(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let files = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| is_wanted(file.file_name().unwrap().to_str().unwrap())).collect()
}

async fn await_log(grid: &Grid, number: usize, text: &str) {
    eventually(&format!("instance{number} logs: {text}"), SETTLE, async || {
        ensure!(grid.log_text(number).contains(text));
        Ok(())
    })
    .await;
}

async fn await_removal(file: &Path) {
    eventually("the damaged file is removed", SETTLE, async || {
        ensure!(!file.exists());
        Ok(())
    })
    .await;
}

async fn await_verdict(grid: &Grid, text: &str) -> quorate_proto::admin::DatabaseStatus {
    eventually(text, SETTLE, async || {
        let status = grid.status().await?;
        ensure!(status.verdict.contains(text), "{}", status.verdict);
        Ok(status)
    })
    .await
}

/// No process has ended, no element was replaced, and all rows are there.
async fn assert_repaired_in_place(mut grid: Grid) {
    assert!((1..=3).all(|number| grid.instance(number).is_running()));
    grid.settled().await;
    assert_eq!(Vec::from_iter(grid.status().await.unwrap().elements.iter().map(|it| it.number)), [1, 2, 3]);
    for number in 1..=3 {
        let sum = grid.session(number).number("SELECT sum(length(v)) FROM t").await.unwrap();
        assert_eq!(sum, 64 * ROWS);
        assert!(!element(&mut grid, number).join("DAMAGED").exists());
    }
    grid.finish().await;
}

async fn assert_no_commit_failed(bank: Bank) {
    bank.progress(30).await;
    let refusals = bank.counts.states.lock().unwrap().clone();
    assert!(refusals.iter().all(|state| state == "40001"), "{refusals:?}");
    assert_eq!(bank.finish().await.unwrap().unknown.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_damaged_followers_are_named_by_verify_and_repaired() {
    let mut grid = filled(Options::default()).await;
    let files = [damage_rows(&mut grid, 2).await, damage_rows(&mut grid, 3).await];
    start(&mut grid);
    eventually("SQL is served", SETTLE, async || Ok(grid.session(1).number("SELECT 1").await?)).await;
    let bank = Bank::start(&grid.gateways(), ACCOUNTS, 3, 1, 7);
    bank.progress(10).await;
    let verified = grid.admin().run(&["dbVerify", DATABASE]).await;
    for (number, file) in (2..).zip(files) {
        await_log(&grid, number, REPAIRED).await;
        // The element's background work may have found the block first.
        let name = file.file_name().unwrap().to_str().unwrap();
        assert!(grid.log_text(number).contains(name), "{name}");
        let is_named = ["damaged: ", "partly unreadable: "].iter().any(|text| verified.out.contains(text));
        assert!(verified.code == 0 || is_named, "{}", verified.out);
        await_removal(&file).await;
    }
    assert_no_commit_failed(bank).await;
    assert_repaired_in_place(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_reads_a_damaged_block_hands_over_and_the_query_succeeds() {
    let mut grid = filled(Options::default()).await;
    damage_rows(&mut grid, 1).await;
    start(&mut grid);
    grid.settled().await;
    grid.await_leaders_spread().await;
    let bank = Bank::start(&grid.gateways(), ACCOUNTS, 3, 1, 8);
    bank.progress(10).await;
    assert_eq!(grid.session(1).number("SELECT sum(length(v)) FROM t").await.unwrap(), 64 * ROWS);
    await_log(&grid, 1, REPAIRED).await;
    assert_no_commit_failed(bank).await;
    assert_repaired_in_place(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_that_meet_a_damaged_block_while_applying_do_not_diverge() {
    let mut grid = filled(Options::default()).await;
    damage_rows(&mut grid, 2).await;
    damage_rows(&mut grid, 3).await;
    start(&mut grid);
    grid.settled().await;
    grid.await_leaders_spread().await;
    let mut session = grid.session(1);
    for last in (500..=ROWS).step_by(500) {
        session.batch(&format!("UPDATE t SET v = upper(v) WHERE id BETWEEN {last} - 499 AND {last}")).await.unwrap();
    }
    await_log(&grid, 2, REPAIRED).await;
    await_log(&grid, 3, REPAIRED).await;
    assert_repaired_in_place(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_finds_damage_in_the_leader_and_a_follower_under_load() {
    let mut grid = filled(Options { config: SCRUBS.to_owned(), ..Options::default() }).await;
    start(&mut grid);
    let addresses = listen(&mut grid).await;
    grid.await_leaders_spread().await;
    let bank = Bank::start(&grid.gateways(), ACCOUNTS, 3, 1, 9);
    bank.progress(10).await;
    let mut files = [damage_rows(&mut grid, 1).await, damage_rows(&mut grid, 2).await];
    for (number, file) in (1..).zip(&mut files) {
        for _ in 0..5 {
            await_removal(file).await;
            // A compaction may have read the block just before the flip, and then removes the file as well.
            if grid.log_text(number).contains("the element needs a repair") {
                break;
            }
            *file = damage_rows(&mut grid, number).await;
        }
        await_log(&grid, number, REPAIRED).await;
    }
    assert_no_commit_failed(bank).await;
    eventually("every element is sound, and was scrubbed lately", SETTLE, async || {
        let (ages, damaged) = (
            metric(&addresses, "quorate_element_scrub_age_seconds").await?,
            metric(&addresses, "quorate_element_damaged").await?,
        );
        ensure!(ages.iter().all(|age| (1..6).contains(age)) && damaged == [0; 3], "{ages:?} {damaged:?}");
        Ok(())
    })
    .await;
    assert_eq!(metric(&addresses, "quorate_repairs_total").await.unwrap(), [1, 1, 0]);
    let events = grid.admin().must("gridEvents").await;
    assert!(["instance1", "instance2"].iter().all(|name| events.contains(&format!("{name} is damaged: "))), "{events}");
    assert_repaired_in_place(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_repairs_a_copy_whose_hash_is_outvoted() {
    let mut grid = filled(Options { config: SCRUBS.to_owned(), ..Options::default() }).await;
    (1..=2).for_each(|number| grid.restart(number));
    grid.restart_with(3, &["element.hash=fail".to_owned()]);
    await_log(&grid, 3, "differ from those of the other copies").await;
    await_log(&grid, 3, REPAIRED).await;
    assert!((1..=2).all(|number| !grid.log_text(number).contains(REPAIRED)));
    assert_repaired_in_place(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_stores_that_cannot_be_opened_vote_and_keep_their_files_until_the_sound_copy_returns() {
    let mut grid = filled(Options::default()).await;
    let manifests = [2, 3].map(|number| {
        let store = data_files(&element(&mut grid, number)).unwrap()[0].with_file_name("");
        damage_largest(files_in(&store, |name| name.starts_with("MANIFEST")), 30).unwrap()
    });
    (2..=3).for_each(|number| grid.restart(number));
    await_log(&grid, 2, "cannot repair the element yet").await;
    eventually("both run without their stores", SETTLE, async || {
        let status = grid.status().await?;
        let mut damaged = status.elements[1..].iter();
        ensure!(damaged.all(|it| it.status == "opened" && it.message.starts_with("damaged: ")), "{status:?}");
        ensure!(!status.replica_sets[0].available);
        Ok(())
    })
    .await;
    assert!(manifests.iter().all(|file| file.exists()));
    grid.restart(1);
    await_log(&grid, 2, REPAIRED).await;
    await_log(&grid, 3, REPAIRED).await;
    assert_repaired_in_place(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_three_damaged_copies_the_status_names_the_backup_and_no_file_is_removed() {
    let mut grid = filled(Options::default()).await;
    start(&mut grid);
    grid.settled().await;
    let backups = grid.folder().join("backups").display().to_string();
    std::fs::create_dir(&backups).unwrap();
    grid.admin().must(&format!("dbBackup {DATABASE} -to {backups} -wait")).await;
    stop(&mut grid).await;
    let mut files = Vec::new();
    for number in 1..=3 {
        files.push(damage_rows(&mut grid, number).await);
        grid.configure(number, "scrub_interval", "1s");
    }
    start(&mut grid);
    let status = await_verdict(&grid, "every copy of replica set 1 is damaged").await;
    let restore = status.next_steps.iter().find_map(|step| step.split_once("quorate-admin dbRestore")).unwrap().1;
    assert!(restore.contains(&backups) && files.iter().all(|file| file.exists()), "{status:?}");
    grid.admin().must(&format!("dbRestore{restore} -wait")).await;
    assert!((1..=3).all(|number| grid.instance(number).is_running() && !grid.log_text(number).contains(REPAIRED)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_reports_damage_in_the_only_copy_and_leaves_it_in_use() {
    // Frequent flushes would leave small files, whose compaction could find the damage first.
    let mut grid = with_rows(Options { instances: 1, k: 1, ..Options::default() }).await;
    stop(&mut grid).await;
    damage_rows(&mut grid, 1).await;
    grid.configure(1, "scrub_interval", "1s");
    start(&mut grid);
    let status = await_verdict(&grid, "every copy of replica set 1 is damaged").await;
    assert!(status.elements[0].message.starts_with("partly unreadable: "), "{status:?}");
    assert_ne!(grid.admin().run(&["dbVerify", "demo"]).await.code, 0);
    assert_eq!(grid.session(1).number("SELECT length(v) FROM t WHERE id = 1").await.unwrap(), 64);
    assert!(grid.session(1).number("SELECT sum(length(v)) FROM t").await.is_err());
    assert!(grid.instance(1).is_running());
}

#[tokio::test(flavor = "multi_thread")]
async fn before_an_upgrade_is_finalized_a_damaged_element_is_replaced() {
    let failpoints = Vec::from_iter((1..=3).map(|number| (number, "grid.level=hold".to_owned())));
    let mut grid = filled(Options { failpoints, ..Options::default() }).await;
    assert!(files_in(&element(&mut grid, 3), |name| ["POSITION", "SCRUBBED"].contains(&name)).is_empty());
    damage_rows(&mut grid, 3).await;
    start(&mut grid);
    eventually("a new element has taken its place", SETTLE, async || {
        grid.admin().run(&["dbVerify", DATABASE]).await;
        ensure!(grid.status().await?.elements.iter().any(|it| it.number == 4 && it.status == "opened"));
        Ok(())
    })
    .await;
    assert!(grid.instance(3).is_running());
    grid.finish().await;
}

/// The third instance has replaced itself, and is good for a majority.
async fn assert_rebuilds_itself(mut grid: Grid) {
    await_log(&grid, 3, "removed the files of the replaced instance").await;
    assert!(grid.instance(3).is_running());
    grid.settled().await;
    grid.verify().await;
    grid.kill(1);
    eventually("two instances serve", SETTLE, async || {
        ensure!(grid.session(3).number("SELECT count(*) FROM t").await? == ROWS);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_whose_log_cannot_be_opened_rebuilds_itself_once_a_majority_runs() {
    let mut grid = filled(Options { config: "rebuild_if_empty = true".to_owned(), ..Options::default() }).await;
    let data = grid.instance(3).data();
    let wal = files_in(&data.join("log"), |name| name.ends_with(".log")).into_iter().max().unwrap();
    flip(&wal, 100).unwrap();
    grid.restart(3);
    await_log(&grid, 3, "cannot rebuild this instance yet").await;
    assert!(wal.exists());
    (1..=2).for_each(|number| grid.restart(number));
    assert_rebuilds_itself(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_whose_scrub_finds_its_log_damaged_rebuilds_itself() {
    // The log keeps the rows, so its table has many blocks.
    let config = format!("{SCRUBS}rebuild_if_empty = true\nlog_retention_time = '1h'");
    let mut grid = with_rows(Options { config, ..Options::default() }).await;
    stop(&mut grid).await;
    // Opening the log turns its WAL into a table.
    start(&mut grid);
    grid.settled().await;
    let tables =
        files_in(&grid.instance(3).data().join("log"), |name| name.ends_with(".sst") || name.ends_with(".blob"));
    damage_largest(tables, 50).unwrap();
    assert_rebuilds_itself(grid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_during_the_drain_for_a_damaged_log_stops_the_instance() {
    let config = "rebuild_if_empty = true\ndrain_timeout = '10min'".to_owned();
    let mut grid = Grid::start_with(Options { config, replica_sets: 1, ..Options::default() }).await;
    grid.expect_error("The Raft log of this instance is damaged");
    let mut open = grid.session(3);
    open.batch("BEGIN; SELECT 1").await.unwrap();
    std::fs::write(grid.instance(3).data().join("log/DAMAGED"), "a test").unwrap();
    await_log(&grid, 3, "draining").await;
    grid.instance(3).signal("TERM");
    await_log(&grid, 3, "received SIGTERM").await;
    drop(open);
    assert!(grid.instance(3).await_exit(SETTLE).await.success());
    assert!(!grid.log_text(3).contains("asking for the replacement"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sound_copy_behind_the_logs_of_the_damaged_ones_is_not_promised_as_their_repair() {
    let mut grid = with_rows(Options { config: "log_retention_time = '1s'".to_owned(), ..Options::default() }).await;
    grid.kill(1);
    let purges = |grid: &Grid, number| grid.log_text(number).matches("the log was purged").count();
    let before = [2, 3].map(|number| (number, purges(&grid, number)));
    // The first purges keep the entries of the last seconds.
    eventually("the others purge what the first lacks", 2 * SETTLE, async || {
        grid.session(2).batch("UPDATE t SET v = v WHERE id = 1").await?;
        ensure!(before.iter().all(|(number, count)| purges(&grid, *number) >= count + 6));
        Ok(())
    })
    .await;
    for number in [2, 3] {
        grid.kill(number);
        std::fs::write(element(&mut grid, number).join("DAMAGED"), "a test").unwrap();
    }
    start(&mut grid);
    let status = await_verdict(&grid, "has fallen too far behind").await;
    assert!(!status.replica_sets[0].available && status.health == "DatabaseDown", "{status:?}");
    assert!(status.next_steps.iter().any(|step| step.contains("no backup of this database")), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn sampling_for_compactions_leaves_the_only_copy_in_use() {
    let mut grid = with_rows(Options { instances: 1, k: 1, ..Options::default() }).await;
    stop(&mut grid).await;
    // With this much damage, some sample meets it.
    for percent in 20..60 {
        damage_largest(data_files(&element(&mut grid, 1)).unwrap(), percent).unwrap();
    }
    start(&mut grid);
    let status = await_verdict(&grid, "every copy of replica set 1 is damaged").await;
    assert!(status.elements[0].message.starts_with("partly unreadable: "), "{status:?}");
    assert_eq!(grid.session(1).number("SELECT length(v) FROM t WHERE id = 1").await.unwrap(), 64);
}
