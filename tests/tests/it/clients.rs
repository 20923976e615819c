//! Tests `docs/getting-started/client-failover.md`: clients get past a lost instance and never wait indefinitely.

use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::namespaces::Hosts;
use quorate_tests::wait::{Stalls, eventually};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio_postgres::{Client, NoTls};

use super::drivers;

/// Debian's directory of Go libraries.
const GO_PATH: &str = "/usr/share/gocode";

const ENDLESS: &str = "SELECT count(*) FROM generate_series(1, 1000000000000)";

/// The language, the file, and the code that completes the page's lines to a program.
const FRAMES: [[&str; 4]; 4] = [
    ["python", "example.py", "", ""],
    ["sh", "example.sh", "", ""],
    ["js", "example.js", "(async () => {\n", "})();\n"],
    [
        "java",
        "Example.java",
        "import java.sql.*;\nclass Example {\npublic static void main(String[] arguments) throws Exception {\n",
        "}\n}\n",
    ],
];
const GO_FRAME: [&str; 4] = [
    "go",
    "example.go",
    "package main\nimport (\"context\"; \"log\"; \"net\"; \"time\"; \"github.com/jackc/pgx/v4\")\nfunc main() {\n",
    "}\n",
];

async fn run_example(grid: &Grid, [language, file, before, behind]: [&str; 4]) -> Output {
    let page = include_str!("../../../docs/getting-started/client-failover.md");
    let mut text = drivers::examples(page, language)[0].to_owned();
    for (host, port) in ["alpha", "beta", "gamma"].into_iter().zip(grid.gateways().ports) {
        text = text.replace(&format!("{host}:7500"), &format!("127.0.0.1:{port}"));
    }
    let file = grid.folder().join(file);
    std::fs::write(&file, [before, &text, behind].concat()).unwrap();
    let is_driver = !["sh", "go"].contains(&language);
    let mut command = if is_driver { drivers::command(&[file.to_str().unwrap()]) } else { Command::new(language) };
    if !is_driver {
        command.args((language == "go").then_some("run")).arg(file);
        command.envs([("GO111MODULE", "off"), ("CGO_ENABLED", "0"), ("GOPATH", GO_PATH)]);
    }
    tokio::time::timeout(2 * SETTLE, command.kill_on_drop(true).output()).await.unwrap().unwrap()
}

/// Runs the examples on a new grid whose first instance is lost.
async fn run_examples_with_a_lost_instance(frames: &[[&str; 4]]) -> Grid {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let mut session = grid.session(2);
    session
        .batch("CREATE TABLE account (id int PRIMARY KEY, balance int); INSERT INTO account VALUES (1, 0)")
        .await
        .unwrap();
    grid.kill(1);
    for (done, &frame) in (1..).zip(frames) {
        let output = run_example(&grid, frame).await;
        assert!(output.status.success(), "{}: {output:?}", frame[0]);
        assert_eq!(session.number("SELECT balance FROM account").await.unwrap(), done, "{}", frame[0]);
    }
    grid
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go and pgx"]
async fn the_pgx_example_fails_over_from_a_lost_instance() {
    run_examples_with_a_lost_instance(&[GO_FRAME]).await.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the client drivers"]
async fn t106_t110_the_examples_fail_over_and_give_up_when_no_instance_is_left() {
    let mut grid = run_examples_with_a_lost_instance(&FRAMES).await;
    (2..=3).for_each(|number| grid.kill(number));
    let printed = String::from_utf8(run_example(&grid, FRAMES[0]).await.stderr).unwrap();
    assert!(printed.contains("Connection refused") && printed.ends_with("gave up after 8 attempts\n"), "{printed}");
    grid.finish().await;
}

async fn connect(ports: &[u16]) -> anyhow::Result<Client> {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let url = format!("postgres://app@{}/demo?target_session_attrs=read-write", hosts.join(","));
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn t107_t108_t109_three_hundred_clients_of_a_killed_instance_get_errors_and_fail_over_under_load() {
    let mut grid = Grid::start_with(Options { config: "max_connections = 400".to_owned(), ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    let (ports, mut clients) = (grid.gateways().ports, Vec::new());
    for _ in 0..300 {
        clients.push(connect(&ports).await.unwrap());
    }
    let (stalls, began) = (Stalls::watch(), Instant::now());
    grid.kill(1);
    let go_on = async |(id, client): (u32, &Client)| {
        assert!(client.batch_execute("SELECT 1").await.is_err(), "a session has been moved behind its client's back");
        let insert = format!("INSERT INTO t VALUES ({id}) ON CONFLICT DO NOTHING");
        eventually("a client works again", SETTLE, async || Ok(connect(&ports).await?.batch_execute(&insert).await?))
            .await;
    };
    join_all((0..).zip(&clients).map(go_on)).await;
    let (took, stalled) = (began.elapsed(), stalls.total());
    println!("all worked again after {took:?}");
    assert!(took < Duration::from_secs(5) + stalled, "{took:?}, of which the machine stood still for {stalled:?}");
    assert_eq!(grid.session(3).number("SELECT count(*) FROM t").await.unwrap(), 300);
    assert!(connect(&ports[..1]).await.is_err());
    grid.finish().await;
}

/// Seconds until the next keep-alive of the connection that the server at this port has with a client's port.
fn next_probe(server: u16, client: i64) -> anyhow::Result<u64> {
    let (sockets, ends) = (std::fs::read_to_string("/proc/net/tcp")?, format!(":{server:04X} 0100007F:{client:04X} "));
    let timer = sockets.lines().find(|line| line.contains(&ends)).and_then(|line| line.split_whitespace().nth(5));
    let ticks = timer.and_then(|timer| timer.strip_prefix("02:")).with_context(|| format!("its timer is {timer:?}"))?;
    Ok(u64::from_str_radix(ticks, 16)? / 100)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL's client programs"]
async fn t111_t113_t114_timeouts_and_keep_alives_are_set_per_connection() {
    let mut grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let (mut session, mut other, port) = (grid.session(1), grid.session(1), grid.instance(1).sql_port);
    assert_eq!(session.value("SELECT set_config('tcp_keepalives_idle', '2500ms', false)").await.unwrap(), "2");
    assert_eq!(session.refused("SET tcp_keepalives_idle = '1d'").await, "22023");
    session
        .batch("SET tcp_keepalives_idle = '1h'; SET tcp_keepalives_interval = 20; SET tcp_keepalives_count = 3")
        .await
        .unwrap();
    for (session, seconds) in [(&mut session, 3000..=3600), (&mut other, 0..=60)] {
        let own =
            session.number("SELECT client_port FROM pg_stat_activity WHERE pid = pg_backend_pid()").await.unwrap();
        let next = eventually("the socket is idle", SETTLE, async || next_probe(port, own)).await;
        assert!(seconds.contains(&next), "{next} s");
    }

    assert_eq!(session.refused(&format!("SET statement_timeout = 100; {ENDLESS}")).await, "57014");
    grid.instance(1).signal("STOP");
    let waited =
        Command::new("psql").arg(format!("postgres://127.0.0.1:{port}/demo?connect_timeout=2")).output().await.unwrap();
    grid.instance(1).signal("CONT");
    assert!(String::from_utf8_lossy(&waited.stderr).contains("timeout expired"), "{waited:?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the right to create network namespaces"]
async fn t112_both_ends_of_a_silent_connection_find_it_dead() {
    let hosts = Hosts::make(&["server", "laptop"]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let start = format!(
        "quorate start --exit-with-parent --insecure --host server --sql-listen 10.0.0.1:7500 --data '{}/data'",
        folder.path().display()
    );
    let mut server = hosts.command("server", &start).stderr(Stdio::null()).spawn().unwrap();
    let run = async |line: &str| {
        eventually(line, SETTLE, async || {
            let output = hosts.command("server", line).output().await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        })
        .await;
    };
    for line in ["gridCreate g -k 1", "dbCreate demo -wait", "dbOpen demo -wait"] {
        run(&format!("quorate-admin {line}")).await;
    }
    let mut psql = hosts.enter("laptop");
    psql.args(["psql", "-qAt", "postgres://app@10.0.0.1:7500/demo?keepalives_idle=1&keepalives_interval=1&keepalives_count=2&tcp_user_timeout=3000"]);
    let settings = "SET tcp_keepalives_idle = 1; SET tcp_keepalives_interval = 1; SET tcp_keepalives_count = 2";
    psql.args(["-c", settings, "-c", "SELECT pg_try_advisory_lock(1)", "-c", ENDLESS]);
    let mut psql = psql.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    assert_eq!(BufReader::new(psql.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap(), "t");
    let holds_if =
        |condition: &str| format!("quorate sql postgres://10.0.0.1:7500/demo -c \"SELECT 1 / ({condition})::int\"");
    run(&holds_if(&format!("SELECT count(*) FROM pg_stat_activity WHERE query = '{ENDLESS}'"))).await;
    hosts.cut(0).unwrap();
    let ended = tokio::time::timeout(SETTLE / 2, psql.wait_with_output()).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&ended.stderr).contains("timed out"), "{ended:?}");
    run(&holds_if("pg_try_advisory_lock(1)")).await;
    server.kill().await.unwrap();
}
