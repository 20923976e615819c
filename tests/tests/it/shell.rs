//! `quorate sql` beside psql on the same grid: both must print the same rows and write the same files.

mod terminal;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quorate_tests::grid::{Grid, Options};
use quorate_tests::instance::program;
use quorate_tests::postgres::Postgres;
use quorate_tests::wait::eventually;
use tokio::process::Command;

/// A generous time limit for one program or one response.
const LIMIT: Duration = Duration::from_secs(120);

async fn small_grid() -> Grid {
    Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await
}

fn url(port: u16, database: &str) -> String {
    format!("postgres://quorate@127.0.0.1:{port}/{database}")
}

fn script(name: &str) -> PathBuf {
    std::path::absolute("tests/it/shell/scripts").unwrap().join(name)
}

fn psql(url: &str) -> Command {
    let mut command = Command::new("psql");
    command.args(["-X", "-v", "ON_ERROR_STOP=1", url]).env("LC_ALL", "C").env("PGCLIENTENCODING", "UTF8");
    command
}

fn shell(url: &str) -> Command {
    let mut command = Command::new(program("quorate"));
    command.args(["sql", url]);
    command
}

/// The standard output of a program, which must succeed.
async fn output(command: &mut Command) -> Vec<u8> {
    let ended = tokio::time::timeout(LIMIT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let ended = ended.expect("the program ends").unwrap();
    assert!(ended.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ended.stderr));
    ended.stdout
}

async fn text(command: &mut Command) -> String {
    String::from_utf8(output(command).await).unwrap()
}

/// Runs a client in an empty directory. Returns its output, and the files that it has written.
async fn output_and_files(command: &mut Command) -> (String, BTreeMap<PathBuf, Vec<u8>>) {
    let folder = tempfile::tempdir().unwrap();
    let printed = text(command.current_dir(&folder)).await;
    let files = std::fs::read_dir(&folder).unwrap().map(Result::unwrap);
    (printed, files.map(|file| (file.file_name().into(), std::fs::read(file.path()).unwrap())).collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs psql"]
async fn scripts_give_the_rows_and_files_that_psql_gives() {
    let grid = small_grid().await;
    let url = url(grid.gateways().ports[0], "demo");
    for (name, files) in [("migration.sql", 6), ("formats.sql", 0)] {
        let mut results = Vec::new();
        for mut client in [psql(&url), shell(&url)] {
            client.args(["-v", "table=odd table", "-v", "note='); \\q :table", "-f"]).arg(script(name));
            results.push(output_and_files(&mut client).await);
        }
        assert!(results[0].0 == results[1].0, "psql:\n{}\nquorate sql:\n{}", results[0].0, results[1].0);
        assert_eq!(results[0].1, results[1].1);
        assert_eq!(results[1].1.len(), files);
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs psql"]
async fn objects_are_described_as_psql_describes_them() {
    let grid = small_grid().await;
    let url = url(grid.gateways().ports[0], "demo");
    output(shell(&url).arg("-f").arg(script("described.sql"))).await;
    let commands =
        r#"d|d public.*a*|d s.*|d child|d costly|d "Odd.Name"|dv|dm|ds *.*|di|df|df s.*|dT|dD|dn|dn+|dx|dp|sf touch"#;
    for command in commands.split('|').chain(["sf+ touch", "sf s.add(int, int)", "sv costly", "sv+ costly"]) {
        let command = format!("\\{command}");
        let ours = text(shell(&url).args(["-c", &command])).await;
        let is_common = |line: &&str| !line.starts_with("Primary key: ") && !line.starts_with("Distribution: ");
        let ours: String = ours.split_inclusive('\n').filter(is_common).collect();
        let theirs = text(psql(&url).args(["-c", &command])).await;
        assert!(ours == theirs, "{command}\npsql:\n{theirs}\nquorate sql:\n{ours}");
    }
    let roles = ["-At", "-c", "\\du"];
    assert_eq!(text(shell(&url).args(roles)).await, text(psql(&url).args(roles)).await);
    for (command, part) in [
        ("\\dt s.*", "Schema|Name|Primary key|Distribution\ns|maker|id|HASH (id)\n(1 row)\n"),
        ("\\l demo", "Name\ndemo\n(1 row)\n"),
        ("\\d+ part", "|In euros\n"),
        ("\\d+ sale", "Partitions:\n    sale_early FOR VALUES FROM (0) TO (10)\n    sale_default DEFAULT\n"),
        ("\\d+ sale_pkey", "Partitions:\n    sale_default_pkey\n"),
        ("\\d+ costly", "View definition:\n SELECT"),
        ("\\dT+", "|mood|sad\nglad|"),
        ("\\df+ s.add", "|volatile|"),
        ("\\di+", "|part|btree|"),
        ("\\dtS+", "|pg_class|"),
        ("\\drds", "clerk|"),
    ] {
        let setting = "ALTER ROLE clerk SET statement_timeout = 1000";
        let printed = text(shell(&url).args(["-Aq", "-c", setting, "-c", command])).await;
        assert!(printed.contains(part), "{command}:\n{printed}");
    }
    grid.finish().await;
}

/// The lines of a database's dump, sorted because rows have no order, and without the key that each run draws.
async fn dumped_lines(url: &str) -> Vec<String> {
    let dump = text(Command::new("pg_dump").arg(url)).await;
    let mut lines = Vec::from_iter(dump.lines().filter(|line| !line.contains("restrict ")).map(str::to_owned));
    lines.sort();
    lines
}

async fn load(mut client: Command, file: &Path, script: &[u8]) {
    std::fs::write(file, script).unwrap();
    output(client.arg("-qf").arg(file)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn dumps_load_as_they_do_through_psql() {
    let (grid, postgres) = (small_grid().await, Postgres::start().await);
    let (ours, theirs) = (grid.gateways().ports[0], postgres.gateways().ports[0]);
    let (project, file) = (Path::new("programs/recipes/pg_dump/project"), grid.folder().join("dump.sql"));
    let odd = r#"CREATE DATABASE "odd-name""#;
    let mut fill = shell(&url(theirs, "demo"));
    output(fill.args(["-c", odd, "-f"]).arg(project.join("roles.sql")).arg("-f").arg(project.join("schema.sql"))).await;
    let table = "CREATE TABLE t (v text DEFAULT 'é'); INSERT INTO t VALUES ('Grüße')";
    output(shell(&url(theirs, "odd-name")).args(["-c", table])).await;

    // The roles, and a database whose name needs a connection string, in an encoding that is not UTF-8.
    let mut dump_all = Command::new("pg_dumpall");
    dump_all.args(["--exclude-database=demo", "--encoding=LATIN1", "-d", &url(theirs, "postgres")]);
    load(shell(&url(ours, "demo")), &file, &output(&mut dump_all).await).await;
    let rows = ["-qAt", "-c", "INSERT INTO t DEFAULT VALUES", "-c", "SELECT v FROM t ORDER BY v"];
    assert_eq!(text(shell(&url(ours, "odd-name")).args(rows)).await, "Grüße\né\n");

    let dump = output(Command::new("pg_dump").arg(url(theirs, "demo"))).await;
    output(shell(&url(ours, "demo")).args(["-c", "CREATE DATABASE control"])).await;
    load(psql(&url(ours, "control")), &file, &dump).await;
    load(shell(&url(ours, "demo")), &file, &dump).await;
    let expected = dumped_lines(&url(ours, "control")).await;
    assert!(expected.iter().any(|line| line.contains("BEGIN ATOMIC")));
    assert_eq!(dumped_lines(&url(ours, "demo")).await, expected);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grid_command_shows_leaders_and_a_dead_instance() {
    let mut grid = Grid::start().await;
    let url = url(grid.gateways().ports[0], "demo");
    let await_sets = async |grid: &Grid, health: &str| {
        eventually(health, LIMIT, async || {
            let printed = shell(&url).args(["-At", "-c", "\\grid"]).output().await?.stdout;
            let printed = String::from_utf8(printed)?;
            anyhow::ensure!(printed.lines().count() == 3, "{printed}");
            for (line, set) in printed.lines().zip(1..) {
                let leader = grid.leader(set).await;
                let is_right =
                    line.starts_with(&format!("{set}|localhost.instance{leader}|")) && line.ends_with(health);
                anyhow::ensure!(is_right, "{printed}");
            }
            Ok(())
        })
        .await;
    };
    await_sets(&grid, "|3 of 3|healthy|").await;
    grid.kill(3);
    await_sets(&grid, "|2 of 3|degraded|localhost.instance3 is unreachable").await;
    grid.restart(3);
    await_sets(&grid, "|3 of 3|healthy|").await;
    grid.finish().await;
}
