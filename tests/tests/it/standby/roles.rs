//! Switchovers and forced promotions.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_proto::admin::DbStandbyReply;
use tokio_postgres::NoTls;

use super::*;

async fn numbers(grid: &Grid, query: &str) -> BTreeSet<i64> {
    let rows = eventually(query, SETTLE, async || Ok(grid.session(1).rows(query).await?)).await;
    rows.iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect()
}

/// Switches there and back while a client with both grids in its URL inserts rows. Returns its longest pause.
pub(super) async fn switch_there_and_back(options: Options) -> Duration {
    let ((mut east, mut west), folder) = (two_grids(options.clone(), options).await, tempfile::tempdir().unwrap());
    east.session(1).batch(ALL_KINDS).await.unwrap();
    east.session(1).batch("CREATE TABLE item (id bigserial PRIMARY KEY); CREATE ROLE early").await.unwrap();
    create_standby(&east, &west, &folder.path().display().to_string()).await;
    let (at_east, at_west, ports) =
        (address(&mut east), address(&mut west), [&east, &west].map(|it| it.gateways().ports[0]));
    let url = format!(
        "postgres://quorate@127.0.0.1:{},127.0.0.1:{}/demo?target_session_attrs=read-write",
        ports[0], ports[1]
    );
    let (acknowledged, has_ended) = (Mutex::new(Vec::<(i64, Instant)>::new()), AtomicBool::new(false));
    let client = async {
        while !has_ended.load(Ordering::Relaxed) {
            if let Ok((client, connection)) = tokio_postgres::connect(&url, NoTls).await {
                tokio::spawn(connection);
                while !has_ended.load(Ordering::Relaxed) {
                    match client.query_one("INSERT INTO item DEFAULT VALUES RETURNING id", &[]).await {
                        Ok(row) => acknowledged.lock().unwrap().push((row.get(0), Instant::now())),
                        Err(error) => assert_ne!(error.code().map(|code| code.code()), Some("23505")),
                    }
                    // Only the server may make this client look for the new primary.
                    if client.is_closed() {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let await_commits = async || {
        let wanted = acknowledged.lock().unwrap().len() + 10;
        eventually("the client commits", SETTLE, async || {
            ensure!(acknowledged.lock().unwrap().len() >= wanted);
            Ok(())
        })
        .await;
    };
    let operator = async {
        let changes = ["CREATE ROLE clerk LOGIN; GRANT early TO clerk", "DROP ROLE early; CREATE TABLE late (n int)"];
        for ((from, to), change) in [(&east, &at_west), (&west, &at_east)].into_iter().zip(changes) {
            await_commits().await;
            for statement in change.split(';') {
                from.session(1).batch(statement).await.unwrap();
            }
            from.admin().must(&format!("dbSwitchover demo -to {to}")).await;
            from.admin().must(&format!("dbSwitchover demo -to {to}")).await;
        }
        await_commits().await;
        has_ended.store(true, Ordering::Relaxed);
    };
    tokio::join!(client, operator);
    await_caught_up(&east, &west).await;
    let (acknowledged, stored) = (acknowledged.into_inner().unwrap(), numbers(&east, "SELECT id FROM item").await);
    assert!(acknowledged.iter().all(|(id, _)| stored.contains(id)));
    assert_eq!(checksums(&east).await, checksums(&west).await);
    for query in ["SELECT rolname, rolcanlogin FROM pg_roles ORDER BY 1", "SELECT last_value FROM parent_id_seq"] {
        assert_eq!(east.session(1).rows(query).await.unwrap(), west.session(1).rows(query).await.unwrap(), "{query}");
    }
    // A standby counts the values that the primary's gateways have reserved as used.
    let drawn = "SELECT last_value FROM item_id_seq";
    assert!(west.session(1).number(drawn).await.unwrap() >= east.session(1).number(drawn).await.unwrap());
    assert!(acknowledged.is_sorted_by(|earlier, later| earlier.0 < later.0));
    let roles = "SELECT string_agg(rolname, ' ') FROM pg_roles WHERE rolname IN ('clerk', 'early')";
    assert_eq!(east.session(1).value(roles).await.unwrap(), "clerk");
    let listed = east.admin().must(&format!("--json dbRestore demo -from {} -list", folder.path().display())).await;
    let stored = serde_json::from_str::<quorate_proto::admin::DbBackupReply>(&listed).unwrap().stored;
    assert_eq!(stored.iter().filter(|backup| backup.full).count(), 1, "a switchover needs no new copy");

    // One chain of backups runs through all three lineages.
    east.admin().must(&format!("dbRestore demo -from {} -as again", folder.path().display())).await;
    east.admin().must("dbOpen again -wait").await;
    let mut again = quorate_tests::sql::Gateways { database: "again".to_owned(), ..east.gateways() }.only(0);
    let items = "SELECT count(*), sum(id) FROM item";
    assert_eq!(again.rows(items).await.unwrap(), east.session(1).rows(items).await.unwrap());
    tokio::join!(east.finish(), west.finish());
    acknowledged.windows(2).map(|pair| pair[1].1 - pair[0].1).max().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_there_and_back_loses_nothing_and_clients_follow() {
    println!("writes paused for {:?}", switch_there_and_back(one_instance(2)).await);
}

/// Kills a busy primary, promotes its standby, and lets the old primary rejoin. Returns how long the promotion took.
pub(super) async fn fail_over(options: Options) -> Duration {
    let ((mut east, west), folder) = (two_grids(options.clone(), options).await, tempfile::tempdir().unwrap());
    let mut session = east.session(1);
    session.batch("CREATE TABLE item (id bigserial PRIMARY KEY, note text UNIQUE)").await.unwrap();
    session.batch("CREATE TABLE fixed AS SELECT generate_series(1, 3) AS n").await.unwrap();
    create_standby(&east, &west, &folder.path().display().to_string()).await;
    let (mut commits, mut shipped) = (Vec::new(), BTreeSet::new());
    let deadline = Instant::now() + 2 * SETTLE;
    while shipped.len() < 20 || !commits.len().is_multiple_of(50) {
        assert!(Instant::now() < deadline, "the standby has {} of {} rows", shipped.len(), commits.len());
        let (began, insert) = (now_ms(), format!("INSERT INTO item (note) VALUES ('n{}') RETURNING id", commits.len()));
        commits.push((session.number(&insert).await.unwrap(), began, now_ms()));
        shipped = numbers(&west, "SELECT id FROM item").await;
    }
    east.admin().must("dbBackup demo -pause").await;
    let last = session.number("INSERT INTO item (note) VALUES ('a \"last\", row') RETURNING id").await.unwrap();
    session.batch("DELETE FROM fixed WHERE n = 1; UPDATE fixed SET n = 20 WHERE n = 2").await.unwrap();
    session.batch("CREATE TABLE unshipped AS SELECT -7 AS n, '=1+1' AS cell").await.unwrap();
    let namesakes = "CREATE SCHEMA a; CREATE TABLE a.b AS SELECT 1 AS n; CREATE TABLE \"a.b\" AS SELECT 2 AS n";
    session.batch(namesakes).await.unwrap();
    (1..=east.size()).for_each(|number| east.kill(number));

    let began = Instant::now();
    let output = west.admin().run(&["--json", "dbPromote", "demo", "-force", "-yes"]).await;
    let duration = began.elapsed();
    assert!(output.err.contains("with the commits up to "), "{}", output.err);
    let time = serde_json::from_str::<DbStandbyReply>(&output.done().unwrap()).unwrap().promoted_ms;
    let kept = numbers(&west, "SELECT id FROM item").await;
    for (id, began, acknowledged) in &commits {
        assert!(if kept.contains(id) { *began <= time } else { *acknowledged >= time }, "row {id}");
    }
    let next = west.session(1).number("INSERT INTO item (note) VALUES ('new') RETURNING id").await.unwrap();
    assert!(next > last, "a sequence value is used twice");
    west.session(1).batch("CREATE TABLE successor AS SELECT 'x' AS name").await.unwrap();

    east.restart_with(1, &["standby.rejoined=exit".to_owned()]);
    (2..=east.size()).for_each(|number| east.restart(number));
    await_superseded(&east).await;
    east.settled().await;
    assert_admin_refused(&east, "dbPromote demo -force -yes", "superseded").await;
    let saved = east.folder().join("saved");
    let rejoin = format!("dbStandby demo -rejoin {}", saved.display());
    // The instance may end before it responds.
    east.admin().run(&["dbStandby", "demo", "-rejoin", saved.to_str().unwrap(), "-nowait"]).await;
    if east.size() == 1 {
        east.instance(1).await_exit(SETTLE).await;
    }
    east.kill(1);
    east.restart(1);
    east.settled().await;
    east.admin().must(&rejoin).await;
    let exports = Vec::from_iter(std::fs::read_dir(&saved).unwrap().map(|entry| entry.unwrap().path()));
    let lines = |table: &str| {
        let text = std::fs::read_to_string(exports[0].join(format!("{table}.csv"))).unwrap();
        BTreeSet::from_iter(text.lines().skip(1).map(|line| line.replace('"', "")))
    };
    let lost = commits.iter().enumerate().filter(|(_, (id, ..))| !kept.contains(id));
    let lost = lost.map(|(n, (id, ..))| format!("insert,{id},n{n}")).chain([format!("insert,{last},a last, row")]);
    assert_eq!((exports.len(), lines("item")), (1, lost.collect()));
    assert_eq!(Vec::from_iter(lines("fixed")), ["delete,1", "update,20"]);
    assert_eq!(Vec::from_iter(lines("unshipped")), ["insert,-7,'=1+1"]);
    assert_eq!(Vec::from_iter(lines("a.b")), ["insert,1"]);
    assert_eq!(Vec::from_iter(lines("%22%public%22%.%22%a.b%22%")), ["insert,2"]);
    await_caught_up(&west, &east).await;
    assert_eq!(checksums(&east).await, checksums(&west).await);
    assert_eq!(numbers(&east, "SELECT id FROM item WHERE note = 'a \"last\", row'").await, BTreeSet::new());

    west.admin().must(&format!("dbSwitchover demo -to {}", address(&mut east))).await;
    await_caught_up(&east, &west).await;
    tokio::join!(east.finish(), west.finish());
    duration
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_has_the_commits_up_to_its_time_and_the_old_primary_exports_the_rest() {
    println!("the promotion took {:?}", fail_over(one_instance(2)).await);
}
