//! No client can fill the disk of an instance, and the space of dropped or deleted data is reclaimed.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{Session, with_retries};
use quorate_tests::wait::eventually;

use crate::witnesses::await_verdict;

const MIB: u64 = 1 << 20;

/// Long enough for the youngest garbage, an epoch and a compaction.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(120);

const ENDLESS_SORT: &str = "SELECT repeat(md5(g::text), 30) FROM generate_series(1, 100000000000) g ORDER BY -g";

/// About a MiB of rows that do not compress, with keys in no order.
fn insert_mib(table: &str) -> String {
    let noise = vec!["md5(random()::text)"; 32].join(" || ");
    format!("INSERT INTO {table} SELECT gen_random_uuid(), {noise} FROM generate_series(1, 1000)")
}

async fn must(session: &mut Session, sql: &str) {
    let session = tokio::sync::Mutex::new(session);
    with_retries(SETTLE, async || session.lock().await.batch(sql).await).await.unwrap();
}

/// Bytes of the stores' tables below a directory.
fn stored_bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| stored_bytes(&entry.path())).sum(),
        Err(_) if path.extension().is_some_and(|it| it == "sst") => path.metadata().map_or(0, |file| file.len()),
        Err(_) => 0,
    }
}

async fn until_stored(data: &Path, what: &str, mib: impl std::ops::RangeBounds<u64>) {
    eventually(what, RECLAIM_TIMEOUT, async || {
        let found = stored_bytes(&data.join("elements")) / MIB;
        ensure!(mib.contains(&found), "{} has {found} MiB", data.display());
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_spills_no_more_than_its_limit() {
    let config = "memory_limit = '128MiB'\nspill_limit = '32MiB'".to_owned();
    let mut grid =
        Grid::start_with(Options { config, instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let mut session = grid.session(1);
    assert_eq!(session.refused(ENDLESS_SORT).await, "53100");
    let fits = "SELECT g FROM generate_series(1, 2000000) g ORDER BY -g OFFSET 1999999";
    assert_eq!(session.number(fits).await.unwrap(), 1, "what it had taken is free again");

    grid.configure(1, "spill_limit", "1MiB");
    crate::logins::reload(&mut grid, "the configuration was reloaded").await;
    eventually("the new limit applies", SETTLE, async || {
        ensure!(grid.session(1).number(fits).await.is_err_and(|failure| failure.code() == Some("53100")));
        Ok(())
    })
    .await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_database_reclaims_the_space_of_deleted_rows() {
    let config = "log_retention_time = '1s'\nhistory_retention = '0s'".to_owned();
    let options = Options { config, instances: 1, k: 1, replica_sets: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let (mut session, data) = (grid.session(1), grid.instance(1).data());
    must(&mut session, "CREATE TABLE t (id uuid PRIMARY KEY, v text)").await;
    for _ in 0..6 {
        must(&mut session, &insert_mib("t")).await;
    }
    until_stored(&data, "all is flushed", 5..).await;
    must(&mut session, "CALL epoch_create()").await;
    must(&mut session, "DELETE FROM t WHERE id >= '20000000-0000-0000-0000-000000000000'").await;
    until_stored(&data, "only an eighth is left", ..2).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_nearly_full_disk_of_three_stops_no_insert_but_two_do() {
    let mut grid = Grid::start().await;
    must(&mut grid.session(1), "CREATE TABLE t (id serial PRIMARY KEY)").await;
    let insert = "INSERT INTO t SELECT FROM generate_series(1, 20)";
    for (number, refusal) in [(3, None), (2, Some("53100"))] {
        grid.kill(number);
        grid.configure(number, "disk_reserve", "1000000GiB");
        grid.restart(number);
        await_verdict(&grid, if refusal.is_none() { "writes continue" } else { "accept only reads and deletes" }).await;
        for gateway in 1..=3 {
            eventually(&format!("instance{gateway} answers an insert with {refusal:?}"), SETTLE, async || {
                let failure = grid.session(gateway).batch(insert).await.err();
                ensure!(failure.as_ref().map(|it| it.code().unwrap_or_default()) == refusal, "{failure:?}");
                Ok(())
            })
            .await;
        }
    }
    for number in [2, 3] {
        grid.kill(number);
        grid.configure(number, "disk_reserve", "1MiB");
    }
    grid.expect_error("nearly full");
    grid.finish().await;
}

mod long {
    use super::*;
    use crate::distribution::assert_admin_refused;

    #[tokio::test(flavor = "multi_thread")]
    async fn dropped_data_is_readable_at_old_epochs_and_then_reclaimed() {
        let config = "log_retention_time = '1s'".to_owned();
        let mut grid = Grid::start_with(Options { config, replica_sets: 1, ..Options::default() }).await;
        let mut session = grid.session(1);
        for (table, mib) in [("dropped", 10), ("kept", 4), ("truncated", 10), ("rewritten", 2)] {
            must(&mut session, &format!("CREATE TABLE {table} (id uuid PRIMARY KEY, v text, n integer DEFAULT 1)"))
                .await;
            for _ in 0..mib {
                must(&mut session, &insert_mib(table)).await;
            }
        }
        must(&mut session, "CREATE INDEX wide ON kept (v); CREATE INDEX narrow ON kept (n)").await;
        until_stored(&grid.instance(1).data(), "all is flushed", 26..).await;
        let epoch = session.value("CALL epoch_create()").await.unwrap();
        for change in
            ["DROP TABLE dropped", "DROP INDEX wide", "TRUNCATE truncated", "ALTER TABLE rewritten ALTER n TYPE text"]
        {
            must(&mut session, change).await;
        }
        must(&mut session, "INSERT INTO truncated VALUES (gen_random_uuid())").await;
        let past = format!("SELECT count(*) FROM dropped AS OF SYSTEM TIME {epoch}");
        assert_eq!(session.number(&past).await.unwrap(), 10_000);

        for number in 1..=3 {
            grid.kill(number);
        }
        for number in 1..=3 {
            grid.configure(number, "history_retention", "0s");
            grid.restart(number);
        }
        grid.settled().await;
        for number in 1..=3 {
            until_stored(&grid.instance(number).data(), "only what is in use is left", ..10).await;
        }
        let mut session = grid.session(1);
        assert_eq!(session.refused(&past).await, "72000");
        for (table, rows) in [("kept", 4000), ("kept WHERE n = 1", 4000), ("truncated", 1), ("rewritten", 2000)] {
            assert_eq!(session.number(&format!("SELECT count(*) FROM {table}")).await.unwrap(), rows, "{table}");
        }
        grid.finish().await;
    }

    /// A file system of 1 GiB for the third instance, whose default reserve is therefore 256 MiB.
    struct SmallDisk {
        data: PathBuf,
        /// Stands for other programs' files.
        ballast: File,
    }

    impl SmallDisk {
        async fn mount(grid: &mut Grid) -> SmallDisk {
            let command = grid.instance(3).command_in_file_system(1024).expect("a file system can be mounted");
            grid.kill(3);
            let process = grid.instance(3).start_as(command);
            grid.settled().await;
            let data = PathBuf::from(format!("/proc/{process}/root{}", grid.instance(3).data().display()));
            SmallDisk { ballast: File::create(data.join("ballast")).unwrap(), data }
        }

        /// Makes exactly this much space available.
        fn leave(&self, mib: u64) {
            let has = self.ballast.metadata().unwrap().len();
            let size = has + quorate_files::disk_space(&self.data).unwrap().available - mib * MIB;
            self.ballast.set_len(size).unwrap();
            nix::fcntl::posix_fallocate(&self.ballast, 0, size.try_into().unwrap()).unwrap();
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs the right to mount a file system: make test-long runs it"]
    async fn a_small_disk_refuses_a_restore_and_a_redistribution() {
        let config = "disk_reserve = '32MiB'\nlog_retention_time = '1s'".to_owned();
        let mut grid = Grid::start_with(Options { config, replica_sets: 1, ..Options::default() }).await;
        let (disk, mut session) = (SmallDisk::mount(&mut grid).await, grid.session(1));
        for table in ["t", "small"] {
            let create = format!("CREATE TABLE {table} (id uuid PRIMARY KEY, v text) DISTRIBUTE BY HOME (0)");
            must(&mut session, &create).await;
        }
        must(&mut session, "INSERT INTO small VALUES (gen_random_uuid())").await;
        for _ in 0..16 {
            must(&mut session, &insert_mib("t")).await;
        }
        let location = tempfile::tempdir().unwrap();
        grid.admin().must(&format!("dbBackup demo -to {}", location.path().display())).await;
        until_stored(&disk.data, "all is flushed", 15..).await;

        // Copies leave 256 MiB free.
        let restore = |name: &str| format!("dbRestore demo -from {} -as {name}", location.path().display());
        for refused in [restore("copy"), restore("copy -table t")] {
            disk.leave(200);
            assert_admin_refused(&grid, &refused, "cannot hold the backup; localhost.instance3 would receive").await;
        }
        let distribute = "dbDistribute demo -replicaSets 2 -dryRun";
        disk.leave(262);
        assert!(!grid.admin().must(distribute).await.contains("Warning"), "the tables' slot stays");
        disk.leave(262);
        grid.admin().must(&restore("part -table small")).await;

        disk.ballast.set_len(0).unwrap();
        must(&mut session, "ALTER TABLE t DISTRIBUTE BY HASH").await;
        until_stored(&disk.data, "both versions of the table are flushed", 30..).await;
        disk.leave(200);
        let shortage = "cannot hold the moving rows; localhost.instance3 would receive";
        assert_admin_refused(&grid, "dbDistribute demo -replicaSets 2 -apply", shortage).await;
        let forced = grid.admin().must(&format!("{distribute} -force")).await;
        assert!(forced.contains("equally large, localhost.instance3 would receive"), "{forced}");

        disk.ballast.set_len(0).unwrap();
        assert!(!grid.admin().must(distribute).await.contains("Warning"));
        grid.admin().must(&restore("copy")).await;
        grid.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs the right to mount a file system: make test-long runs it"]
    async fn a_small_disk_refuses_the_builds_and_rewrites_that_do_not_fit_whatever_the_statistics_say() {
        let config = "log_retention_time = '1s'".to_owned();
        let mut grid = Grid::start_with(Options { config, ..Options::default() }).await;
        let (disk, mut loader) = (SmallDisk::mount(&mut grid).await, grid.session(1));
        let setup = "CREATE TABLE t (id int PRIMARY KEY, gone int, v text) DISTRIBUTE BY HASH (id);
            ALTER TABLE t DROP gone; INSERT INTO t VALUES (0, '');
            CREATE TABLE copied (LIKE t INCLUDING ALL) DUPLICATE";
        must(&mut loader, setup).await;
        // Only the loader's gateway learns that the table grows.
        for gateway in [2, 3] {
            must(&mut grid.session(gateway), "ANALYZE t").await;
        }
        let noise = vec!["md5(random()::text)"; 32].join(" || ");
        must(&mut loader, &format!("INSERT INTO t SELECT i, {noise} FROM generate_series(1, 24000) i")).await;
        must(&mut loader, "INSERT INTO copied SELECT * FROM t WHERE id <= 8000").await;
        until_stored(&disk.data, "all is flushed", 45..).await;

        // An instance measures its disk only periodically, and its compactions take and free space. So a statement is
        // repeated until it is refused. Otherwise it divides by zero before it has written much.
        let await_refusal = async |statement: &str| {
            eventually(&format!("{statement} is refused"), SETTLE, async || {
                disk.leave(262);
                let failure = grid.session(3).batch(statement).await.err().context("it has succeeded")?;
                ensure!(failure.code() == Some("53100") && failure.to_string().contains("or rewrite"), "{failure}");
                Ok(())
            })
            .await;
        };
        let (index, conversion) = ("(v, (1 / (id % 100)))", "ALTER v TYPE bytea USING (v || 1 / (id % 100))::bytea");
        for statement in [
            format!("CREATE INDEX ON t {index}"),
            format!("CREATE INDEX ON t {index} WHERE id > 2000"),
            format!("CREATE INDEX ON copied {index}"),
            format!("ALTER TABLE t {conversion}"),
            format!("BEGIN; CREATE INDEX ON t {index}"),
            format!("BEGIN; ALTER TABLE t {conversion}"),
            "BEGIN; ALTER TABLE t ADD n int DEFAULT 1 / (0 * random())::int".to_owned(),
        ] {
            await_refusal(&statement).await;
        }
        let await_tight_disk = async || await_refusal(&format!("BEGIN; CREATE INDEX ON t {index}")).await;
        for statement in [
            "CREATE INDEX ON t (v) WHERE id < 1000",
            "BEGIN; CREATE INDEX ON t (rpad(left(v, 1), 1000, 'x')); ROLLBACK",
            "BEGIN; ALTER TABLE t ALTER v TYPE int USING length(v); ROLLBACK",
            "BEGIN; ALTER TABLE t DROP v, ADD n int DEFAULT random(); ROLLBACK",
            "BEGIN; DELETE FROM t WHERE id > 100; CREATE INDEX ON t (v); ROLLBACK",
        ] {
            eventually(&format!("{statement} fits"), SETTLE, async || {
                await_tight_disk().await;
                Ok(grid.session(3).batch(statement).await?)
            })
            .await;
        }
        eventually("the instance refuses to read its part of another gateway's build", SETTLE, async || {
            grid.session(2).batch("DROP INDEX IF EXISTS divided").await?;
            await_tight_disk().await;
            let built = grid.session(2).batch("CREATE INDEX divided ON t (v)").await;
            ensure!(built.as_ref().is_err_and(|it| it.to_string().contains("or rewrite")), "{built:?}");
            Ok(())
        })
        .await;
        disk.ballast.set_len(0).unwrap();
        grid.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn a_small_disk_cannot_be_filled_by_clients_and_its_space_is_reclaimed() {
        // Of two copies, neither can be spared. The first instance has their witnesses.
        let mut grid = Grid::start_with(Options {
            managers: Some(1),
            dedicated: true,
            k: 2,
            replica_sets: 2,
            ..Options::default()
        })
        .await;
        let disk = SmallDisk::mount(&mut grid).await;
        let data = disk.data.clone();
        let mut session = grid.session(2);
        must(
            &mut session,
            "CREATE TABLE t (id uuid PRIMARY KEY, v text); CREATE TABLE u (id uuid PRIMARY KEY, v text)",
        )
        .await;
        assert_eq!(grid.session(3).refused(ENDLESS_SORT).await, "53100");
        assert!(!grid.log_text(3).contains("nearly full"), "a query has kept others from writing");

        for (table, mib) in [("t", 70), ("u", 20)] {
            for _ in 0..mib {
                must(&mut session, &insert_mib(table)).await;
            }
        }
        // Other files take so much space that none of the following steps restores the reserve.
        let leave = |mib| disk.leave(mib);
        leave(150);
        await_verdict(&grid, "the disk of instance localhost.instance3 is nearly full").await;
        eventually("a gateway elsewhere refuses", SETTLE, async || {
            let refusal =
                grid.session(2).batch("INSERT INTO u VALUES (gen_random_uuid())").await.err().context("it is taken")?;
            ensure!(
                refusal.code() == Some("53100") && refusal.to_string().contains("localhost.instance3"),
                "{refusal}"
            );
            Ok(())
        })
        .await;
        until_stored(&data, "all is flushed", 85..).await;

        leave(300);
        await_verdict(&grid, "healthy").await;
        let mut builder = grid.session(3);
        // A compaction may have freed enough for the builds since.
        leave(300);
        let refusal = builder.batch("CREATE INDEX ON t (reverse(v)) INCLUDE (v)").await.unwrap_err();
        assert!(refusal.to_string().contains("not enough disk space to index"), "{refusal}");
        for copy in ["ALTER TABLE t DUPLICATE", "BEGIN; ALTER TABLE t DUPLICATE"] {
            let refusal = grid.session(3).batch(copy).await.unwrap_err();
            assert!(refusal.to_string().contains("not enough disk space to index or rewrite"), "{refusal}");
        }
        // A compaction takes about 70 MiB while it runs.
        leave(350);
        must(&mut builder, "BEGIN; ALTER TABLE t ALTER v TYPE int USING length(v); ROLLBACK").await;
        must(&mut builder, "CREATE UNIQUE INDEX small ON t (left(v, 16)); DROP INDEX small").await;

        leave(150);
        await_verdict(&grid, "nearly full").await;
        must(&mut session, "DELETE FROM t").await;
        must(&mut session, "DROP TABLE u").await;
        until_stored(&data, "both have given their room back", ..15).await;

        leave(400);
        await_verdict(&grid, "healthy").await;
        must(&mut session, "CREATE TABLE loaded (id int PRIMARY KEY, v text)").await;
        let noise = vec!["md5(random()::text)"; 32].join(" || ");
        let load = format!("BEGIN; INSERT INTO loaded SELECT i, {noise} FROM generate_series(1, 40000) i");
        eventually("a load is taken", SETTLE, async || {
            let mut loader = grid.session(2);
            loader.batch(&load).await?;
            until_stored(&data, "the load's files are there", 30..).await;
            leave(150);
            await_verdict(&grid, "nearly full").await;
            // Lets the compaction end that the lack of space has started. It shows no sign.
            tokio::time::sleep(Duration::from_secs(5)).await;
            Ok(loader.batch("ROLLBACK").await?)
        })
        .await;
        until_stored(&data, "the load has given its room back", ..15).await;

        leave(400);
        await_verdict(&grid, "healthy").await;
        let insert = insert_mib("t");
        eventually("rows are taken again", SETTLE, async || Ok(grid.session(2).batch(&insert).await?)).await;
        let refusal = loop {
            match session.batch(&insert).await {
                Err(failure) if failure.code() == Some("53100") => break failure,
                other => assert!(grid.instance(3).is_running(), "{other:?}"),
            }
        };
        assert!(refusal.to_string().contains("nearly full"), "{refusal}");
        disk.ballast.set_len(0).unwrap();
        await_verdict(&grid, "healthy").await;
        grid.finish().await;
    }
}
