//! An instance keeps serving in a hostile environment: its log is not read or cannot be written, file descriptors are
//! scarce, it is stopped while it starts, or other users inspect its files.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

/// A grid of one instance with all roles.
async fn single_instance(config: &str) -> Grid {
    Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config: config.to_owned(), ..Options::default() })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_or_closed_log_reader_does_not_stop_an_instance() {
    let mut grid = single_instance("").await;
    grid.session(1).batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    let restart = async |grid: &mut Grid, log: Stdio| {
        let instance = grid.instance(1);
        instance.signal("TERM");
        let status = instance.await_exit(SETTLE).await;
        assert!(status.success(), "{status}");
        let mut command = instance.command();
        command.env("QUORATE_LOG", "trace").stderr(log);
        instance.start_as(command);
    };

    // A reader that hangs.
    restart(&mut grid, Stdio::piped()).await;
    grid.settled().await;
    let mut pipe = BufReader::new(grid.instance(1).take_log_pipe().unwrap());
    // The whole pipe, the line in progress and the queue: more than 2 MiB of the log.
    let mut session = grid.session(1);
    for id in 0..1500 {
        session.batch(&format!("INSERT INTO t VALUES ({id}) -- {}", "x".repeat(1000))).await.unwrap();
    }
    // The reader resumes, and the log reports the dropped lines.
    let lost = move || {
        let mut line = String::new();
        while !line.contains("lines of the log were lost here") {
            line.clear();
            assert!(pipe.read_line(&mut line).unwrap() > 0, "nothing was lost");
        }
        // Here the reader leaves.
    };
    tokio::time::timeout(SETTLE, tokio::task::spawn_blocking(lost)).await.expect("it says so").unwrap();
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 1500);
    session.disconnect();

    // A full disk, from the start on.
    restart(&mut grid, File::options().write(true).open("/dev/full").unwrap().into()).await;
    grid.settled().await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 1500);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_serves_no_requests_exits() {
    let mut grid = single_instance("").await;
    grid.expect_error("were not served");
    grid.kill(1);
    grid.restart_with(1, &["instance.serving=hold".to_owned()]);
    let status = grid.instance(1).await_exit(SETTLE).await;
    assert!(!status.success() && grid.log_text(1).contains("were not served for 10 s"), "{}", grid.log_text(1));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_can_be_stopped_at_any_moment_of_its_start() {
    // Enough elements that some are being opened at most moments.
    let options = Options { instances: 1, k: 1, replica_sets: 8, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let instance = grid.instance(1);
    instance.signal("TERM");
    instance.await_exit(SETTLE).await;
    // Up to 1.3 s in growing steps, so that several fall into the start on a machine of any speed.
    for moment in std::iter::successors(Some(30), |moment| Some(moment * 5 / 4)).take(18) {
        instance.start(&[]);
        // This sleep waits for no condition: it varies the moment of the signal.
        tokio::time::sleep(Duration::from_millis(moment)).await;
        instance.signal("TERM");
        let status = instance.await_exit(SETTLE).await;
        // Before the signal handler is installed, the process has nothing to clean up.
        assert!(status.success() || status.signal() == Some(15), "stopped after {moment} ms: {status}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_beyond_the_open_file_limit_are_refused_and_the_others_served() {
    let mut grid = single_instance("max_connections = 1000").await;
    let instance = grid.instance(1);
    instance.signal("TERM");
    instance.await_exit(SETTLE).await;
    let command = instance.command_with_files(400);
    let (peer_port, sql_port) = (instance.peer_port, instance.sql_port);
    instance.start_as(command);
    grid.settled().await;
    assert!(grid.log_text(1).contains("max_connections is 1000, but only 80 sessions"));

    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    // None of these connections sends anything. Any of them may be refused.
    let idle: Vec<_> = [peer_port, sql_port]
        .into_iter()
        .flat_map(|port| (0..200).map(move |_| TcpStream::connect(("127.0.0.1", port))))
        .collect();
    // Silent connections are closed in favor of active ones, until the descriptors run out.
    let mut others = Vec::new();
    let failure = loop {
        let mut other = grid.session(1);
        match other.number("SELECT 1").await {
            Ok(_) => others.push(other),
            Err(failure) => break failure,
        }
    };
    assert!(failure.code() == Some("53300") && (70..80).contains(&others.len()), "{}: {failure}", others.len());
    for id in 0..50 {
        session.batch(&format!("INSERT INTO t VALUES ({id})")).await.unwrap();
    }
    assert!(grid.admin().run(&["dbStatus"]).await.done().is_ok(), "operators find room beside those who are silent");
    drop((idle, others));
    eventually("there is room again", SETTLE, async || Ok(grid.session(1).number("SELECT 1").await?)).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_users_of_the_host_see_nothing_of_the_data() {
    let mut grid = single_instance("").await;
    grid.session(1).batch("CREATE TABLE t (id bigint PRIMARY KEY)").await.unwrap();
    let data = grid.instance(1).data();
    let mut seen = 0;
    assert_private(&data, &mut seen);
    assert!(seen > 10, "there are stores and a log");
    // As an older version left it.
    std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o755)).unwrap();
    grid.kill(1);
    grid.restart(1);
    grid.settled().await;
    assert_eq!(std::fs::metadata(&data).unwrap().permissions().mode() & 0o777, 0o700);
    grid.finish().await;
}

fn assert_private(path: &Path, seen: &mut usize) {
    // Stores remove files all the time.
    let Ok(metadata) = std::fs::symlink_metadata(path) else { return };
    assert_eq!(metadata.permissions().mode() & 0o077, 0, "{} is open to others", path.display());
    *seen += 1;
    if metadata.is_dir() {
        std::fs::read_dir(path).unwrap().for_each(|entry| assert_private(&entry.unwrap().path(), seen));
    }
}
