//! Tests of the commands that query the instances' live state.

use quorate_management::model::lifecycle::Status;
use quorate_proto::admin as pb;

use crate::support::{Grid, lock};

#[test]
fn replicas_are_compared() {
    let grid = Grid::open();
    let same = grid.run("dbVerify database1");
    assert_eq!((same.code, same.err.as_str()), (0, ""));
    let table = "\
Database database1 verification as of Thu Feb 22 07:37:28 PST 2018

RS Index Elem Host  Instance  Hash             Message
-- ----- ---- ----- --------- ---------------- -------
 1    41    1 host1 instance1 0000000000000001
";
    assert!(same.out.starts_with(table), "{}", same.out);
    assert!(same.out.ends_with("\nAll replicas of 3 replica sets are identical\n"), "{}", same.out);

    lock(&grid.group.hashes).insert(5, Ok("00000000deadbeef".to_owned()));
    lock(&grid.group.hashes).insert(9, Err("its instance is down".to_owned()));
    let differs = grid.run("dbVerify database1");
    assert_eq!(differs.code, 1);
    assert_eq!(
        differs.err,
        "Error : replicas differ in replica set 2; not every replica could be compared in replica set 3\n  \
         This is a bug. Keep the data directories of all instances, and report it\n  \
         The table shows why a replica returned no hash; run dbVerify -resume when its instance is back\n"
    );
    let json: serde_json::Value = serde_json::from_str(&grid.run("dbVerify database1 --json").out).expect("JSON");
    assert_eq!(json["identical"], false);
    assert_eq!(json["replica_sets"][0]["identical"], true);
}

#[test]
fn a_long_verification_shows_its_progress_and_ends_with_its_client() {
    let grid = Grid::open();
    let _held = grid.group.hashing.blocking_lock();
    let mut verifying = crate::support::start(&format!("--at {} dbVerify database1", grid.at));
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(verifying.stderr.take().expect("piped")));
    let line = lines.nth(1).expect("two lines").expect("text");
    assert!(line.starts_with("  replicas: 25 % compared, about ") && line.ends_with(" s left"), "{line}");

    verifying.kill().expect("it is running");
    verifying.wait().expect("it ends");
    let ended = async {
        let mut client = quorate_proto::admin::AdminClient::connect(format!("http://{}", grid.at)).await.expect("up");
        let request = quorate_proto::admin::DbVerifyRequest { database: "database1".to_owned(), ..Default::default() };
        while !client.db_verify_progress(request.clone()).await.expect("a reply").into_inner().phase.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let limit = std::time::Duration::from_secs(60);
    grid.runtime.block_on(async { tokio::time::timeout(limit, ended).await }).expect("the verification is cancelled");
}

#[test]
fn an_index_that_contradicts_its_table_is_named() {
    let grid = Grid::open();
    let index =
        quorate_proto::admin::IndexVerification { table: "t".to_owned(), index: "i".to_owned(), ..Default::default() };
    lock(&grid.group.indexes).push(index);
    assert!(grid.run("dbVerify database1").out.ends_with("are identical\n1 index agrees with its table\n"));
    lock(&grid.group.indexes)[0].missing = 2;
    let wrong = grid.run("dbVerify database1");
    assert_eq!(wrong.code, 1);
    assert!(
        wrong.err.contains(r#"index "i" does not match table "t" (entries missing: 2, surplus: 0)"#),
        "{}",
        wrong.err
    );
}

#[test]
fn sessions_and_their_transactions_are_listed() {
    let grid = Grid::open();
    assert_eq!(
        grid.run("dbStatus database1 -connections").out,
        "\
Database database1: healthy

Database database1 connections as of Thu Feb 22 07:37:28 PST 2018

Host  Instance  PID User Application Client         State               Connected since     TransID  Transaction since
----- --------- --- ---- ----------- -------------- ------------------- ------------------- -------- -------------------
host1 instance1  16 ann  psql        10.0.0.9:40000 idle                2018-02-22 07:37:25
host1 instance1  17 ann  psql        10.0.0.9:40000 idle in transaction 2018-02-22 07:37:25 1.4.17.5 2018-02-22 07:37:25
host1 instance1  18 ann  psql        10.0.0.9:40000 active              2018-02-22 07:37:25 1.4.18.2 2018-02-22 07:37:26

host2.instance1 did not answer: no answer within 2 s
"
    );
    assert_eq!(
        grid.run("xactList database1").out,
        "\
Database database1 open transactions as of Thu Feb 22 07:37:28 PST 2018

TransID  TxID Host  Instance  PID User Application Client         State               Since               Age     Replica sets Waits for Blocks
-------- ---- ----- --------- --- ---- ----------- -------------- ------------------- ------------------- ------- ------------ --------- --------
          900 host2 instance1                                     in doubt                                        2
1.4.17.5  700 host1 instance1  17 ann  psql        10.0.0.9:40000 idle in transaction 2018-02-22 07:37:25 0:00:03 1 2                    1.4.18.2
1.4.18.2  701 host1 instance1  18 ann  psql        10.0.0.9:40000 active              2018-02-22 07:37:26 0:00:02              1.4.17.5

host2.instance1 did not answer: no answer within 2 s
"
    );
    let ended = grid.run("xactRollback database1 1.4.17.5");
    assert_eq!(
        (ended.code, ended.out.as_str()),
        (
            0,
            "The session of transaction 1.4.17.5 was terminated; the transaction is rolled back unless it was already committing\n"
        )
    );
    assert_eq!(grid.run("xactRollback database1 700").code, 0, "an error names the transaction by this number");
    for absent in ["1.4.17.6", "1.3.17.5", "9.1.1.1", "1", "900", "1.2.3.x"] {
        let ended = grid.run(&format!("xactRollback database1 {absent}"));
        let text = format!(
            "Error 27: Database database1 has no open transaction {absent}\n  \
             List the open transactions: quorate-admin xactList database1\n"
        );
        assert_eq!((ended.code, ended.err), (1, text));
    }
    let silent = grid.run("xactRollback database1 2.1.1.1");
    assert_eq!(
        (silent.code, silent.err.as_str()),
        (1, "Error : instance host2.instance1 was not reached: no answer within 2 s\n")
    );
    assert_eq!(grid.run("xactList other").err.lines().next(), Some("Error 2: Database other does not exist"));
}

fn session(number: u32) -> pb::Connection {
    pb::Connection {
        process_id: number as i32,
        user: "u".repeat(63),
        application_name: "a".repeat(63),
        client: "10.0.0.9:40000".to_owned(),
        state: "active".to_owned(),
        transaction: format!("7.{number}.1"),
        transaction_id: 10_000 + u64::from(number),
        ..Default::default()
    }
}

#[test]
fn many_sessions_are_listed() {
    let grid = Grid::open();
    *lock(&grid.group.waiting_sessions) = (1..=25_000).map(session).collect();
    let listed = grid.run("dbStatus database1 -connections");
    assert_eq!((listed.code, listed.out.matches(" active ").count()), (0, 25_001), "{}", listed.err);
    let waiting = grid.run("xactList database1").out;
    let ninth = waiting.lines().find(|line| line.starts_with("3.7.9.1 ")).expect("it is listed");
    assert!(ninth.split_whitespace().rev().take(3).eq(["3.7.10.1", "3.7.8.1", "2"]), "{ninth}");
    // A client of an older version takes 4 MiB, and asks for no more.
    let reply = grid.runtime.block_on(async {
        let mut client = pb::AdminClient::connect(format!("http://{}", grid.at)).await.expect("connects");
        let request = pb::DbConnectionsRequest { database: "database1".to_owned(), ..Default::default() };
        client.db_connections(request).await.expect("an answer that it takes").into_inner()
    });
    let left_out = reply.silent.iter().find(|silence| silence.left_out > 0).expect("some are left out");
    assert_eq!((left_out.host.as_str(), reply.connections.len() + left_out.left_out as usize), ("host3", 25_003));
}

#[test]
fn control_characters_from_users_are_escaped() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1 -replica-sets 1").code, 0);
    let name = "\x1b[2J\r\nmine\u{9b}H";
    *lock(&grid.group.waiting_sessions) = vec![pb::Connection { user: name.to_owned(), ..session(1) }];
    grid.group.report(2, 2, Status::CreateFailed, name);
    for line in ["dbStatus database1 -connections", "xactList database1", "gridEvents", "dbStatus database1 -element"] {
        let shown = grid.run(line).out;
        assert!(shown.contains(r"\u{1b}[2J\r\nmine\u{9b}H"), "{line}: {shown}");
        assert!(!shown.contains(|character: char| character.is_control() && character != '\n'), "{line}: {shown:?}");
    }
    let json = grid.run("--json xactList database1").out;
    assert!(!json.contains(|character: char| character.is_control() && character != '\n'), "{json:?}");
    let exact: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    let users: Vec<_> =
        exact["connections"].as_array().expect("a list").iter().map(|session| &session["user"]).collect();
    assert!(users.iter().any(|user| *user == name), "{users:?}");
}

#[test]
fn details_show_the_instances_reports() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1 -replica-sets 1").code, 0);
    grid.group.all_report(Status::Loaded);
    assert_eq!(
        grid.run("dbStatus database1 -details").out,
        "\
Database database1: healthy, not open
  Next: quorate-admin dbOpen database1

Database database1 element details as of Thu Feb 22 07:37:28 PST 2018

Elem Host  Instance  Recorded Reported Role     Term Applied Last In doubt    Staged Size     Message
---- ----- --------- -------- -------- -------- ---- ------- ---- ----------- ------ -------- -------
   1 host1 instance1 loaded   loaded   leader      3     120  121 1 (0:01:01)      0 5120 KiB
   2 host2 instance1 loaded
   3 host3 instance1 loaded   loaded   follower    3     120  121           0      0 5120 KiB

host2.instance1 did not answer: no answer within 2 s
"
    );
}

#[test]
fn load_readiness_shows_which_sets_a_load_recovers() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1 -replica-sets 1").code, 0);
    grid.group.all_report(Status::Loaded);
    assert_eq!(grid.run("dbUnload database1").code, 0);
    grid.group.all_report(Status::Unloaded);
    let ready = grid.run("dbStatus database1 -loadReadiness").out;
    assert_eq!(
        ready,
        "\
Database database1: unloaded
  Next: quorate-admin dbLoad database1

Database database1 load readiness as of Thu Feb 22 07:37:28 PST 2018

All replica sets can be loaded

RS DS Elem Host  Instance  Up Status   Can load Message
-- -- ---- ----- --------- -- -------- -------- -------
 1  1    1 host1 instance1 Y  unloaded Y
    2    2 host2 instance1 Y  unloaded Y
    3    3 host3 instance1 Y  unloaded Y
"
    );
    for instance in [2, 3] {
        grid.group.lose(instance);
    }
    let short = grid.run("dbStatus database1 -loadReadiness").out;
    assert!(short.contains("Replica set 1 cannot be loaded: 1 of 3 elements are loadable, 2 are needed\n"), "{short}");
    assert!(short.contains("    2    2 host2 instance1 N  down     N        connection refused\n"), "{short}");
    // There is nothing in memory to be compared.
    assert_eq!(
        grid.run("dbVerify database1").err,
        "Error 13: Database database1 is not loaded\n  Load it first: quorate-admin dbLoad database1\n"
    );
}

#[test]
fn events_show_changes_and_their_causes() {
    let grid = Grid::created();
    assert_eq!(grid.run("dbCreate database1 -replica-sets 1").code, 0);
    grid.group.report(2, 2, Status::CreateFailed, "no space left on the disk");
    let shown = grid.run("gridEvents --last 3");
    assert_eq!(shown.code, 0, "{shown:?}");
    assert_eq!(
        shown.out,
        "\
Grid events as of Thu Feb 22 07:37:28 PST 2018

Date/Time of Event  Seq Event
------------------- --- -----------------------------------------------------------------------------------------------------
2018-02-22 07:37:28   8 database database1 defined with 1 replica set
2018-02-22 07:37:25   9 database database1, element 2 on host2.instance1: uncreated → creating
2018-02-22 07:37:25   9 database database1, element 2 on host2.instance1: creating → create failed: no space left on the disk
"
    );
    let all: Vec<String> = grid.run("gridEvents").out.lines().map(str::to_owned).collect();
    assert!(all.iter().any(|line| line.ends_with("instance host1.instance1 is up (incarnation 1)")), "{all:#?}");
    assert_eq!(grid.run("gridEvents --last 0").code, 2);
    let json: serde_json::Value = serde_json::from_str(&grid.run("--json gridEvents --last 1").out).expect("JSON");
    assert_eq!(json["events"].as_array().map(Vec::len), Some(1));
}

#[test]
fn xact_rollback_waits_for_a_session_that_is_slow_to_end() {
    let grid = Grid::open();
    *lock(&grid.group.termination_delay) = std::time::Duration::from_millis(2200);
    let ended = grid.run("xactRollback database1 700");
    assert_eq!(ended.code, 0, "{ended:?}");
}
