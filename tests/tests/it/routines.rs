//! Views, routines, triggers and policies in a grid: across gateways and replica sets, under retries, and after
//! failures. The golden scripts cover their SQL semantics.

use std::time::Duration;

use futures::future::join_all;
use quorate_tests::grid::{DATABASE, Grid, SETTLE};
use quorate_tests::sql::Session;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, NoTls};

const CLIENTS: usize = 6;
const CALLS: usize = 10;
const LEVELS: [&str; 2] = ["read committed", "serializable"];

const NOTES: &str = "
    CREATE TABLE note (id int PRIMARY KEY, author text, body text);
    INSERT INTO note SELECT i, CASE WHEN i <= 4 THEN 'reader' ELSE 'other' END, '' FROM generate_series(1, 30) AS g(i);
    CREATE FUNCTION inner_version() RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1';
    CREATE FUNCTION outer_version() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN inner_version(); END';
    CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.body := upper(NEW.body); RETURN NEW; END';
    CREATE VIEW newest AS SELECT max(id) AS id FROM note;
    CREATE MATERIALIZED VIEW note_count AS SELECT count(*) AS n FROM note;
    CREATE ROLE reader;
    GRANT SELECT, UPDATE ON note TO reader";
const NEW_VERSION: &str = "CREATE OR REPLACE FUNCTION inner_version() RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2'";
const TRIGGER: &str = "CREATE TRIGGER shout BEFORE UPDATE ON note FOR EACH ROW EXECUTE FUNCTION shout()";
const POLICY: &str =
    "CREATE POLICY own ON note USING (author = current_user); ALTER TABLE note ENABLE ROW LEVEL SECURITY";
const EDIT: &str = "UPDATE note SET body = 'hello' WHERE id = 1 RETURNING body";

const COUNTER: &str = "
    CREATE TABLE counter (id int PRIMARY KEY, n int, caller text);
    INSERT INTO counter VALUES (1, 0, '');
    CREATE TABLE audit (caller text, n int);
    CREATE FUNCTION log_change() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO audit VALUES (NEW.caller, NEW.n);
        RAISE NOTICE '%', NEW.caller;
        RETURN NULL;
    END $$;
    CREATE TRIGGER log_change AFTER UPDATE ON counter FOR EACH ROW EXECUTE FUNCTION log_change();
    CREATE FUNCTION add_one(tag text) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
        UPDATE counter SET n = n + 1, caller = tag WHERE id = 1;
    END $$";

const MEMBERS: &str = "
    CREATE TABLE member (id int PRIMARY KEY, code int UNIQUE);
    INSERT INTO member SELECT i, i FROM generate_series(1, 30) AS g(i);
    CREATE FUNCTION enroll(first_id int, fresh int, last_code int) RETURNS int LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO member SELECT i, i FROM generate_series(first_id + 1, first_id + fresh) AS g(i);
        INSERT INTO member VALUES (first_id, last_code);
        RETURN 1;
    EXCEPTION WHEN unique_violation THEN
        RETURN 0;
    END $$";

const TALLY: &str = "
    CREATE TABLE tally (id int PRIMARY KEY, n int);
    CREATE FUNCTION upsert(wanted int) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
        LOOP
            UPDATE tally SET n = n + 1 WHERE id = wanted;
            EXIT WHEN FOUND;
            BEGIN
                INSERT INTO tally VALUES (wanted, 1);
                RETURN;
            EXCEPTION WHEN unique_violation THEN
                NULL;
            END;
        END LOOP;
    END $$";

const RUNAWAYS: &str = "
    CREATE FUNCTION spin() RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
        LOOP
            BEGIN
                LOOP END LOOP;
            EXCEPTION WHEN OTHERS THEN
                NULL;
            END;
        END LOOP;
    END $$;
    CREATE FUNCTION descend(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN descend(n + 1) + 1; END';
    CREATE TABLE echo (n int);
    CREATE FUNCTION echo_again() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO echo VALUES (NEW.n + 1);
        RETURN NULL;
    END $$;
    CREATE TRIGGER again AFTER INSERT ON echo FOR EACH ROW EXECUTE FUNCTION echo_again()";

#[tokio::test(flavor = "multi_thread")]
async fn definitions_reach_cached_plans_at_once_and_survive_kills_and_a_restore() {
    let (mut grid, folder) = (Grid::start().await, tempfile::tempdir().unwrap());
    let (mut owner, mut reader) = (grid.session(1), grid.session(2));
    owner.batch(NOTES).await.unwrap();
    reader.batch("SET ROLE reader").await.unwrap();
    let client = reader.client().await.unwrap();
    for (query, change, before, after) in [
        ("SELECT inner_version() || ' ' || outer_version()", NEW_VERSION, "1 1", "2 2"),
        (EDIT, TRIGGER, "hello", "HELLO"),
        ("SELECT count(*)::text FROM note", POLICY, "30", "4"),
    ] {
        let prepared = client.prepare(query).await.unwrap();
        for _ in 0..3 {
            assert_eq!(client.query_one(&prepared, &[]).await.unwrap().get::<_, String>(0), before, "{query}");
        }
        owner.batch(change).await.unwrap();
        assert_eq!(client.query_one(&prepared, &[]).await.unwrap().get::<_, String>(0), after, "{change}");
    }
    owner.batch("INSERT INTO note VALUES (31, 'other', '')").await.unwrap();

    (1..=3).for_each(|number| grid.kill(number));
    (1..=3).for_each(|number| grid.restart(number));
    grid.settled().await;
    assert_definitions_work(grid.session(3)).await;

    let location = folder.path().display();
    grid.admin().must(&format!("dbBackup demo -to {location}")).await;
    for line in ["dbClose demo -wait", "dbUnload demo -force -wait", "dbDestroy demo -wait"] {
        grid.admin().must(line).await;
    }
    grid.admin().must(&format!("dbRestore demo -from {location}")).await;
    grid.admin().must("dbOpen demo -wait").await;
    grid.settled().await;
    assert_definitions_work(grid.session(2)).await;
    grid.finish().await;
}

async fn assert_definitions_work(mut session: Session) {
    assert_eq!(session.number("SELECT outer_version()").await.unwrap(), 2);
    assert_eq!(session.number("SELECT id FROM newest").await.unwrap(), 31);
    assert_eq!(session.number("SELECT n FROM note_count").await.unwrap(), 30, "it was not refreshed");
    for needed in ["DROP TABLE note", "DROP FUNCTION shout()"] {
        assert_eq!(session.refused(needed).await, "2BP01", "{needed}");
    }
    session.batch("SET ROLE reader").await.unwrap();
    assert_eq!(session.value(EDIT).await.unwrap(), "HELLO");
    assert_eq!(session.number("SELECT count(*) FROM note").await.unwrap(), 4);
}

/// The parts share a grid, because starting one takes longer than they do.
#[tokio::test(flavor = "multi_thread")]
async fn routines_take_effect_exactly_once_and_obey_limits() {
    let grid = Grid::start().await;
    for definitions in [COUNTER, MEMBERS, TALLY, RUNAWAYS] {
        grid.session(1).batch(definitions).await.unwrap();
    }
    for level in LEVELS {
        retries_leave_one_audit_row_and_one_notice(&grid, level).await;
        handlers_catch_duplicates_in_any_replica_set(&grid, level).await;
        concurrent_upserts_lose_nothing(&grid, level).await;
    }
    runaway_routines_are_stopped(&grid).await;
    grid.finish().await;
}

fn set_isolation(level: &str) -> String {
    format!("SET default_transaction_isolation = '{level}'")
}

async fn retries_leave_one_audit_row_and_one_notice(grid: &Grid, level: &str) {
    let mut session = grid.session(1);
    session.batch("UPDATE counter SET n = 0; DELETE FROM audit").await.unwrap();
    let mut acknowledged = join_all((0..CLIENTS).map(|number| increment(grid, level, number))).await.concat();
    acknowledged.sort();
    let rows = session.rows("SELECT caller FROM audit").await.unwrap();
    let mut audited: Vec<String> = rows.into_iter().flatten().flatten().collect();
    audited.sort();
    assert_eq!(audited, acknowledged, "{level}");
    for query in ["SELECT n FROM counter", "SELECT count(DISTINCT n) FROM audit"] {
        assert_eq!(session.number(query).await.unwrap(), (CLIENTS * CALLS) as i64, "{level}: {query}");
    }
}

/// Calls `add_one` until `CALLS` calls are acknowledged, checks their notices, and returns their tags.
async fn increment(grid: &Grid, level: &str, number: usize) -> Vec<String> {
    let address = format!("host=127.0.0.1 port={} user=quorate dbname={DATABASE}", grid.gateways().ports[number % 3]);
    let (client, mut connection) = tokio_postgres::connect(&address, NoTls).await.unwrap();
    let listener = tokio::spawn(async move {
        let mut notices = Vec::new();
        while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
            if let AsyncMessage::Notice(notice) = message {
                notices.push(notice.message().to_owned());
            }
        }
        notices
    });
    client.batch_execute(&set_isolation(level)).await.unwrap();
    let (mut acknowledged, mut refused) = (Vec::new(), Vec::new());
    while acknowledged.len() < CALLS {
        let tag = format!("{number}.{}", acknowledged.len() + refused.len());
        match client.batch_execute(&format!("SELECT add_one('{tag}')")).await {
            Ok(()) => acknowledged.push(tag),
            // The server has used up its own retries. The last attempt may have sent its notice.
            Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) && refused.len() < 100 => {
                refused.push(tag);
            }
            Err(error) => panic!("{level}: {error:?}"),
        }
    }
    drop(client);
    let mut notices = listener.await.unwrap();
    notices.retain(|tag| !refused.contains(tag));
    assert_eq!(notices, acknowledged, "{level}");
    acknowledged
}

async fn handlers_catch_duplicates_in_any_replica_set(grid: &Grid, level: &str) {
    let mut session = grid.session(2);
    session.batch(&set_isolation(level)).await.unwrap();
    for (query, enrolled) in [
        // Thirty keys cover all replica sets: first of the primary key, then of the global unique index.
        ("SELECT sum(enroll(i, 0, -i)) FROM generate_series(1, 30) AS g(i)", 0),
        ("SELECT sum(enroll(100, 0, i)) FROM generate_series(1, 30) AS g(i)", 0),
        // The handler rolls back the 1,000 rows of its own block, and none from before it.
        ("SELECT enroll(1000, 1000, 7)", 0),
        ("SELECT enroll(3000, 1000, 3000) + enroll(5000, 1000, 3500)", 1),
    ] {
        assert_eq!(session.number(query).await.unwrap(), enrolled, "{level}: {query}");
    }
    let kept = "SELECT count(*) || ' ' || min(id) || ' ' || max(id) FROM member WHERE id > 30";
    assert_eq!(grid.session(3).value(kept).await.unwrap(), "1001 3000 4000", "{level}");
    session.batch("DELETE FROM member WHERE id > 30").await.unwrap();
}

async fn concurrent_upserts_lose_nothing(grid: &Grid, level: &str) {
    let merge = "MERGE INTO tally t USING (VALUES (?)) s (id) ON t.id = s.id
        WHEN MATCHED THEN UPDATE SET n = t.n + 1 WHEN NOT MATCHED THEN INSERT VALUES (s.id, 1)";
    // As in PostgreSQL, MERGE may collide with a concurrent insert. The function must catch that.
    for (template, retryable) in [("SELECT upsert(?)", &["40001"][..]), (merge, &["40001", "23505"][..])] {
        let client = async |number: usize| {
            let mut session = grid.session(number % 3 + 1);
            session.batch(&set_isolation(level)).await.unwrap();
            for id in 0..CALLS {
                let statement = template.replace('?', &id.to_string());
                while let Err(failure) = session.batch(&statement).await {
                    let may_retry = failure.code().is_some_and(|code| retryable.contains(&code));
                    assert!(may_retry, "{level}: {statement}: {failure}");
                }
            }
        };
        tokio::time::timeout(SETTLE, join_all((0..CLIENTS).map(client))).await.expect("all upserts finish");
        let mut session = grid.session(1);
        let counts = session.rows("DELETE FROM tally RETURNING n").await.unwrap();
        assert_eq!(counts, vec![vec![Some(CLIENTS.to_string())]; CALLS], "{level}: {template}");
    }
}

async fn runaway_routines_are_stopped(grid: &Grid) {
    let mut session = grid.session(1);
    let backend = session.number("SELECT pg_backend_pid()").await.unwrap();
    for recursion in ["SELECT descend(0)", "INSERT INTO echo VALUES (0)"] {
        assert_eq!(session.refused(recursion).await, "54001", "{recursion}");
    }
    session.batch("SET statement_timeout = '200ms'").await.unwrap();
    let timed_out = tokio::time::timeout(SETTLE, session.refused("SELECT spin()")).await;
    assert_eq!(timed_out.expect("the timeout ends the loop"), "57014");
    session.batch("SET statement_timeout = 0").await.unwrap();

    let mut spinner = grid.session(1);
    let cancel = spinner.client().await.unwrap().cancel_token();
    // A cancel request that arrives before the statement has no effect, so it is repeated.
    let canceling = async {
        for _ in 0..300 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            cancel.cancel_query(NoTls).await.unwrap();
        }
    };
    tokio::select! {
        code = spinner.refused("SELECT spin()") => assert_eq!(code, "57014"),
        () = canceling => panic!("the loop ignores cancel requests"),
    }
    assert_eq!(session.number("SELECT pg_backend_pid()").await.unwrap(), backend, "the session survives");
    assert_eq!(session.number("SELECT count(*) FROM echo").await.unwrap(), 0);
}
