//! `CREATE`, `DROP` and `ALTER DATABASE` on a real grid, also when instances are killed meanwhile.

use std::time::Duration;

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{Gateways, PASSWORD, Session};
use quorate_tests::wait::eventually;
use tokio::process::Command;

/// A session in a database at one instance.
fn connect(grid: &Grid, database: &str, instance: usize) -> Session {
    Gateways { database: database.to_owned(), ..grid.gateways() }.only(instance - 1)
}

async fn value(grid: &Grid, database: &str, instance: usize, sql: &str) -> String {
    connect(grid, database, instance).value(sql).await.unwrap()
}

/// Runs one of PostgreSQL's client programs. Gives its output, or what it wrote to standard error if it failed.
async fn client(grid: &Grid, instance: usize, user: &str, line: &[&str]) -> Result<String, String> {
    let port = grid.gateways().ports[instance - 1].to_string();
    let mut command = Command::new(line[0]);
    command.args(["-h", "127.0.0.1", "-p", &port, "-U", user]).args(&line[1..]).env("PGPASSWORD", PASSWORD);
    let output = tokio::time::timeout(SETTLE, command.kill_on_drop(true).output()).await.unwrap().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

async fn psql(grid: &Grid, user: &str, database: &str, sql: &str) -> Result<String, String> {
    client(grid, 1, user, &["psql", "-XAtq", "-v", "VERBOSITY=verbose", "-d", database, "-c", sql]).await
}

async fn assert_refused(grid: &Grid, user: &str, database: &str, sql: &str, expected: &str) {
    let error = psql(grid, user, database, sql).await.expect_err(sql);
    assert!(error.contains(expected), "{sql}: {error}");
}

/// Waits until management knows only these databases, which means that the files of all others are destroyed.
async fn await_only(grid: &Grid, expected: &[&str]) {
    eventually("dropped databases are destroyed", SETTLE, async || {
        let databases = grid.admin().display().await?.databases;
        anyhow::ensure!(databases == expected, "there are {databases:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL's client programs"]
async fn a_parallel_dump_shows_the_snapshot_that_another_gateway_has_exported() {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let (mut exporter, folder) = (grid.session(1), tempfile::tempdir().unwrap());
    let schema = "CREATE TABLE a (id serial PRIMARY KEY, note text); CREATE TABLE b (id int REFERENCES a); \
                  INSERT INTO a (note) VALUES ('before'); INSERT INTO b VALUES (1)";
    exporter.batch(schema).await.unwrap();
    exporter.batch("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
    let snapshot = exporter.value("SELECT pg_export_snapshot()").await.unwrap();
    grid.session(3).batch("UPDATE a SET note = 'after'; DROP TABLE b").await.unwrap();
    let dump = async |name: &str, options: &[&str]| {
        let path = folder.path().join(name).display().to_string();
        let line = [&["pg_dump", "--format=directory", "--jobs=2", "--file", &path, "demo"], options].concat();
        client(&grid, 2, "quorate", &line).await.unwrap();
        client(&grid, 2, "quorate", &["pg_restore", "--file=-", &path]).await.unwrap()
    };
    let (old, new) = (dump("old", &["--snapshot", &snapshot]).await, dump("new", &[]).await);
    assert!(old.contains("1\tbefore") && old.contains("COPY public.b (id) FROM stdin;\n1\n"), "{old}");
    assert!(new.contains("1\tafter") && new.contains("setval('public.a_id_seq'") && !new.contains("public.b"), "{new}");
    assert_eq!(exporter.value("SELECT note FROM a").await.unwrap(), "before");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn collation_and_stemmers_hold_at_all_gateways_and_in_copies() {
    let grid = Grid::start().await;
    let mut admin = grid.session(1);
    for (options, code) in [
        ("LOCALE_PROVIDER icu", "22023"),
        ("ICU_LOCALE 'sv'", "42P17"),
        ("STEMMERS 16", "22023"),
        ("LOCALE_PROVIDER icu ICU_LOCALE 'no such'", "42704"),
    ] {
        assert_eq!(admin.refused(&format!("CREATE DATABASE bad {options}")).await, code, "{options}");
    }
    admin.batch("CREATE DATABASE sv LOCALE 'sv_SE.UTF-8' STEMMERS 18").await.unwrap();
    let schema = "CREATE TABLE t (word text PRIMARY KEY); INSERT INTO t VALUES ('Zoo'), ('äng'), ('apa'), ('Bil')";
    connect(&grid, "sv", 2).batch(schema).await.unwrap();
    assert_eq!(admin.refused("CREATE DATABASE bad TEMPLATE sv LOCALE_PROVIDER icu ICU_LOCALE 'de'").await, "22023");
    assert_eq!(admin.refused("CREATE DATABASE bad TEMPLATE sv STEMMERS 15").await, "22023");
    admin.batch("CREATE DATABASE copy TEMPLATE sv").await.unwrap();
    let page = "SELECT string_agg(word, ' ') FROM (SELECT word FROM t WHERE word > 'b' ORDER BY word LIMIT 3) s";
    assert_eq!(value(&grid, "copy", 3, page).await, "Bil Zoo äng");
    let stemmed = "SELECT word || current_setting('quorate.stemmers') FROM t \
                   WHERE to_tsvector('english', word || ' added') @@ 'add & bil'::tsquery";
    assert_eq!(value(&grid, "copy", 2, stemmed).await, "Bil18");
    let versions = "SELECT count(datcollversion) FROM pg_database";
    assert_eq!(value(&grid, "copy", 1, versions).await, "2");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL's client programs"]
async fn a_database_is_created_renamed_and_dropped_at_all_gateways() {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let createdb =
        ["createdb", "-E", "UTF8", "-T", "template0", "-l", "C", "-D", "pg_default", "-S", "wal_log", "shop"];
    client(&grid, 1, "quorate", &createdb).await.unwrap();
    for instance in [3, 2, 1] {
        assert_eq!(value(&grid, "shop", instance, "SHOW default_transaction_isolation").await, "read committed");
    }
    let listed = client(&grid, 2, "quorate", &["psql", "-XAtl"]).await.unwrap();
    let listed = Vec::from_iter(listed.lines().map(|line| line.split("||").next().unwrap()));
    let plain = |name| format!("{name}|quorate|UTF8|C|C.UTF-8");
    let shop = "shop|quorate|UTF8|C|C".to_owned();
    assert_eq!(listed, [plain("demo"), plain("postgres"), shop, plain("template0"), plain("template1")]);

    let (mut admin, mut user) = (connect(&grid, "postgres", 1), connect(&grid, "shop", 3));
    user.batch("CREATE TABLE log (n int); INSERT INTO log VALUES (1)").await.unwrap();
    for (sql, code) in [
        ("CREATE DATABASE shop", "42P04"),
        ("CREATE DATABASE postgres", "42P04"),
        ("CREATE DATABASE \"a b\"", "42602"),
        ("CREATE DATABASE x TEMPLATE missing", "3D000"),
        ("CREATE DATABASE x OWNER missing", "42704"),
        ("CREATE DATABASE x TEMPLATE shop LC_CTYPE 'C.UTF-8'", "22023"),
        ("SELECT 1; CREATE DATABASE x", "25001"),
        ("DROP DATABASE missing", "3D000"),
        ("DROP DATABASE postgres", "55006"),
        ("DROP DATABASE template1", "42809"),
        ("DROP DATABASE shop", "55006"),
        ("ALTER DATABASE shop RENAME TO demo", "42P04"),
        ("CREATE TABLE t (n int)", "25006"),
        ("SELECT pg_advisory_lock(1)", "0A000"),
    ] {
        assert_eq!(admin.refused(sql).await, code, "{sql}");
    }
    admin.batch("BEGIN").await.unwrap();
    assert_eq!(admin.refused("DROP DATABASE shop").await, "25001");
    admin.batch("ROLLBACK").await.unwrap();
    assert_eq!(user.refused("DROP DATABASE shop WITH (FORCE)").await, "55006");
    assert_eq!(user.refused("ALTER DATABASE shop RENAME TO store").await, "0A000");
    assert_eq!(user.refused("DROP DATABASE postgres").await, "0A000");
    assert_eq!(connect(&grid, "template0", 1).refused("SELECT 1").await, "55000");

    user.disconnect();
    admin.batch("ALTER DATABASE shop RENAME TO store").await.unwrap();
    assert_eq!(user.refused("SELECT 1").await, "3D000");
    // The same gateway must not give out the hidden row id of the first row again.
    let mut user = connect(&grid, "store", 3);
    user.batch("INSERT INTO log VALUES (2)").await.unwrap();
    assert_eq!(user.number("SELECT sum(n) FROM log").await.unwrap(), 3);

    admin.batch("DROP DATABASE store WITH (FORCE)").await.unwrap();
    admin.batch("DROP DATABASE IF EXISTS store").await.unwrap();
    assert!(user.batch("SELECT * FROM log").await.is_err());
    assert_eq!(connect(&grid, "store", 2).refused("SELECT 1").await, "3D000");

    grid.session(2).batch("ALTER DATABASE demo SET default_transaction_isolation = 'repeatable read'").await.unwrap();
    grid.session(2).batch("CREATE DATABASE store").await.unwrap();
    assert_eq!(value(&grid, "store", 3, "SHOW default_transaction_isolation").await, "repeatable read");
    assert_eq!(connect(&grid, "store", 3).refused("SELECT * FROM log").await, "42P01");
    client(&grid, 3, "quorate", &["dropdb", "store"]).await.unwrap();
    await_only(&grid, &["demo"]).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_template_is_copied_with_its_rows_indexes_and_sequences() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let schema = "CREATE TABLE item (id serial PRIMARY KEY, name text UNIQUE); CREATE TABLE log (n int); \
        INSERT INTO item (name) SELECT 'item ' || i FROM generate_series(1, 500) i; INSERT INTO log VALUES (1); \
        ALTER DATABASE demo SET default_transaction_isolation = 'repeatable read'; \
        ALTER DATABASE demo SET lock_timeout = '7s'; REVOKE CONNECT ON DATABASE demo FROM PUBLIC";
    session.batch(schema).await.unwrap();
    assert_eq!(connect(&grid, "postgres", 2).refused("CREATE DATABASE copy TEMPLATE demo").await, "55006");
    session.batch("CREATE DATABASE copy WITH TEMPLATE demo").await.unwrap();

    let mut copy = connect(&grid, "copy", 1);
    assert_eq!(copy.refused("INSERT INTO item (name) VALUES ('item 7')").await, "23505");
    assert!(copy.number("INSERT INTO item (name) VALUES ('new') RETURNING id").await.unwrap() > 500);
    copy.batch("INSERT INTO log VALUES (2)").await.unwrap();
    let state = "SELECT concat_ws(', ', (SELECT count(*) FROM item), (SELECT sum(n) FROM log), \
        current_setting('default_transaction_isolation'), current_setting('lock_timeout'), \
        has_database_privilege('public', current_database(), 'connect'))";
    assert_eq!(value(&grid, "copy", 3, state).await, "501, 3, repeatable read, 0, t");
    assert_eq!(value(&grid, "demo", 3, state).await, "500, 1, repeatable read, 7s, f");
    assert_eq!(grid.admin().status("copy").await.unwrap().replica_sets.len(), 3);
    grid.admin().must("dbVerify copy").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lc_ctype_c_holds_in_filters_and_indexes_and_after_a_restore() {
    let grid = Grid::start_with(Options { instances: 2, k: 1, replica_sets: 1, ..Options::default() }).await;
    grid.session(1).batch("CREATE DATABASE ascii TEMPLATE template0 LC_CTYPE 'C'").await.unwrap();
    let schema = "CREATE TABLE word (id int PRIMARY KEY, text text); CREATE UNIQUE INDEX ON word (lower(text)); \
        INSERT INTO word VALUES (1, 'Äb'), (2, 'äb'), (3, 'Ab')";
    assert_eq!(grid.session(1).refused(schema).await, "23505");
    connect(&grid, "ascii", 1).batch(schema).await.unwrap();
    let backups = tempfile::tempdir().unwrap();
    grid.admin().must(&format!("dbBackup ascii -to {}", backups.path().display())).await;
    grid.admin().must(&format!("dbRestore ascii -from {} -as restored", backups.path().display())).await;
    grid.admin().must("dbOpen restored -wait").await;
    grid.session(1).batch("CREATE DATABASE copy TEMPLATE ascii").await.unwrap();

    for database in ["ascii", "restored", "copy"] {
        let mut session = connect(&grid, database, 2);
        assert_eq!(session.value("SHOW lc_ctype").await.unwrap(), "C");
        let cases =
            "SELECT concat_ws(' ', upper('äa'), lower('ÄA'), initcap('äa aäa'), regexp_replace('äa', '\\w', '_'))";
        assert_eq!(session.value(cases).await.unwrap(), "äA Äa äA AäA ä_");
        for (filter, expected) in [
            ("lower(text) = 'Äb'", 1),
            ("upper(text) = 'äB'", 2),
            ("text ILIKE 'äB'", 2),
            ("text ILIKE 'ä%' ESCAPE '!'", 2),
            ("text ~* '^äB'", 2),
            ("text ~ '^\\w+$'", 3),
        ] {
            let pushed_down = format!("SELECT sum(id) FROM word WHERE {filter}");
            assert_eq!(session.number(&pushed_down).await.unwrap(), expected, "{database}: {filter}");
            let joined =
                format!("SELECT sum(id) FROM word JOIN generate_series(1, 3) i ON i = id AND (i = 0 OR {filter})");
            assert_eq!(session.number(&joined).await.unwrap(), expected, "{database}: {filter}");
        }
        assert_eq!(session.refused("INSERT INTO word VALUES (4, 'ÄB')").await, "23505");
        grid.admin().must(&format!("dbVerify {database}")).await;
    }
    grid.finish().await;
}

/// Waits until instance 2 shows this owner of `shop`. It shows a cached owner if the catalog takes a second to read.
async fn await_owner(grid: &Grid, database: &str, expected: &str) {
    eventually(&format!("{expected} owns the database"), SETTLE, async || {
        let query = "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = 'shop'";
        let owner = connect(grid, database, 2).value(query).await?;
        anyhow::ensure!(owner == expected, "{owner} does");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL's client programs"]
async fn createdb_and_ownership_decide_who_may_manage_a_database() {
    let grid = Grid::start_with(Options { instances: 2, k: 1, replica_sets: 1, ..Options::default() }).await;
    grid.secure().await;
    let roles = format!("CREATE USER ann CREATEDB PASSWORD '{PASSWORD}'; CREATE USER bob PASSWORD '{PASSWORD}'");
    eventually("the password is known", SETTLE, async || {
        let secured = psql(&grid, "quorate", "postgres", "SELECT count(*) FROM pg_roles WHERE oid >= 16384").await;
        anyhow::ensure!(secured.as_deref() == Ok("1"), "{secured:?}");
        Ok(())
    })
    .await;
    psql(&grid, "quorate", "postgres", &roles).await.unwrap();
    let creators = "SELECT rolname FROM pg_roles WHERE rolcreatedb AND NOT rolsuper";
    assert_eq!(psql(&grid, "bob", "postgres", creators).await.unwrap(), "ann");

    psql(&grid, "ann", "postgres", "CREATE DATABASE shop CONNECTION LIMIT 1").await.unwrap();
    await_owner(&grid, "demo", "ann").await;
    psql(&grid, "ann", "shop", "CREATE TABLE t (n int)").await.unwrap();
    for (user, sql, expected) in [
        ("bob", "CREATE DATABASE x", "42501: permission denied to create database"),
        ("ann", "CREATE DATABASE x OWNER bob", "42501: must be member of role \"bob\""),
        ("ann", "CREATE DATABASE x TEMPLATE demo", "42501: permission denied to copy database \"demo\""),
        ("bob", "DROP DATABASE shop", "42501: must be owner of database shop"),
        ("bob", "ALTER DATABASE shop RENAME TO x", "42501: must be owner of database shop"),
        ("bob", "ALTER DATABASE shop CONNECTION LIMIT 9", "42501: must be owner of database shop"),
        ("bob", "ALTER DATABASE shop OWNER TO bob", "42501: must be owner of database shop"),
        ("bob", "ALTER DATABASE shop SET lock_timeout = 1", "42501: must be owner of database shop"),
        ("quorate", "DROP ROLE ann", "2BP01"),
    ] {
        assert_refused(&grid, user, "postgres", sql, expected).await;
    }
    // Everybody has CONNECT, so as in PostgreSQL this only warns.
    psql(&grid, "bob", "postgres", "GRANT ALL ON DATABASE shop TO bob").await.unwrap();
    assert_refused(&grid, "bob", "shop", "CREATE SCHEMA mine", "42501").await;

    let mut superuser = connect(&grid, "shop", 2);
    superuser.batch("SELECT 1").await.unwrap();
    assert_refused(&grid, "ann", "shop", "SELECT 1", "too many connections for database \"shop\"").await;
    assert_refused(&grid, "ann", "postgres", "DROP DATABASE shop (FORCE)", "42501: must be a superuser").await;
    superuser.disconnect();

    psql(&grid, "ann", "postgres", "ALTER DATABASE shop IS_TEMPLATE true CONNECTION LIMIT -1").await.unwrap();
    assert_refused(&grid, "ann", "postgres", "DROP DATABASE shop", "42809").await;
    let change = "ALTER DATABASE shop IS_TEMPLATE false; REVOKE CONNECT ON DATABASE shop FROM PUBLIC; \
        ALTER DATABASE shop SET lock_timeout = '7s'; ALTER DATABASE shop OWNER TO bob";
    psql(&grid, "quorate", "postgres", change).await.unwrap();
    await_owner(&grid, "postgres", "bob").await;
    assert_eq!(psql(&grid, "bob", "shop", "SHOW lock_timeout").await.unwrap(), "7s");
    assert_refused(&grid, "ann", "shop", "SELECT 1", "permission denied for database shop").await;
    assert_refused(&grid, "bob", "postgres", "ALTER DATABASE shop RENAME TO x", "permission denied to rename").await;
    assert_refused(&grid, "bob", "postgres", "ALTER DATABASE shop OWNER TO bob", "permission denied to change").await;
    // She owns no database any more, but a table in one.
    assert_refused(&grid, "quorate", "postgres", "DROP ROLE ann", "2BP01").await;
    psql(&grid, "bob", "postgres", "DROP DATABASE shop").await.unwrap();
    grid.finish().await;
}

/// Waits until `copy` is complete at every gateway, or gone with its files. Returns whether it is complete.
async fn await_complete_or_gone(grid: &Grid) -> bool {
    eventually("the database is whole or gone", SETTLE, async || {
        let databases = grid.admin().display().await?.databases;
        let exists = databases == ["copy", "demo"];
        anyhow::ensure!(exists || databases == ["demo"], "there are {databases:?}");
        for instance in 1..=grid.size() {
            match connect(grid, "copy", instance).number("SELECT count(*) FROM item WHERE name > ''").await {
                Ok(rows) => {
                    assert_eq!(rows, 2000, "a client saw an incomplete copy");
                    anyhow::ensure!(exists, "instance {instance} still has it");
                }
                Err(failure) => {
                    assert_ne!(failure.code(), Some("42P01"), "a client saw an incomplete copy");
                    anyhow::ensure!(!exists && failure.code() == Some("3D000"), "instance {instance}: {failure}");
                }
            }
        }
        Ok(exists)
    })
    .await
}

async fn await_databases(grid: &Grid, condition: impl Fn(&[String]) -> bool) {
    eventually("management has recorded the statement", SETTLE, async || {
        anyhow::ensure!(condition(&grid.admin().display().await?.databases));
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_during_create_or_drop_leaves_the_database_complete_or_gone() {
    let mut grid = Grid::start_with(Options { replica_sets: 2, ..Options::default() }).await;
    let schema = "CREATE TABLE item (id int PRIMARY KEY, name text UNIQUE); \
        INSERT INTO item SELECT i, 'item ' || i FROM generate_series(1, 2000) i";
    grid.session(1).batch(schema).await.unwrap();

    // The active manager dies in the last commit of the copy, so its successor must discard the rows.
    grid.kill(1);
    grid.restart_with(1, &["gateway.after_first_prepare=exit".to_owned()]);
    grid.settled().await;
    let switch = ["mgmtActiveSwitch", "localhost.instance1"];
    eventually("instance 1 is the active manager", SETTLE, async || grid.admin().run(&switch).await.done()).await;
    assert_eq!(connect(&grid, "postgres", 2).refused("CREATE DATABASE copy TEMPLATE demo").await, "58000");
    grid.instance(1).await_exit(SETTLE).await;
    grid.restart(1);
    grid.settled().await;
    assert!(!await_complete_or_gone(&grid).await);

    // Instance 2 is the client's gateway. The delays spread the kills over the phases of the statement, and every
    // outcome must satisfy the assertions.
    let rounds: [(&[usize], u64); 4] = [(&[1], 700), (&[2], 0), (&[3], 400), (&[1, 2, 3], 600)];
    for (victims, delay) in rounds {
        for (sql, creates) in [("CREATE DATABASE copy TEMPLATE demo", true), ("DROP DATABASE copy", false)] {
            let mut session = connect(&grid, "postgres", 2);
            let statement = tokio::spawn(async move { session.batch(sql).await });
            await_databases(&grid, |databases| {
                statement.is_finished() || databases.contains(&"copy".into()) == creates
            })
            .await;
            tokio::time::sleep(Duration::from_millis(if creates { delay } else { 0 })).await;
            victims.iter().for_each(|victim| grid.kill(*victim));
            victims.iter().for_each(|victim| grid.restart(*victim));
            let answer = tokio::time::timeout(SETTLE, statement).await.expect("the statement ends").unwrap();
            grid.settled().await;
            let exists = await_complete_or_gone(&grid).await;
            match answer {
                Ok(()) => assert_eq!(exists, creates, "{sql} succeeded"),
                Err(failure) if failure.code().is_some() => assert_ne!(exists, creates, "{sql}: {failure}"),
                Err(_) => {}
            }
            if exists != creates {
                connect(&grid, "postgres", 2).batch(sql).await.unwrap();
                assert_eq!(await_complete_or_gone(&grid).await, creates);
            }
        }
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_creation_that_is_canceled_leaves_nothing() {
    let mut grid =
        Grid::start_with(Options { instances: 2, managers: Some(1), k: 1, replica_sets: 1, ..Options::default() })
            .await;
    grid.kill(2);
    let mut session = connect(&grid, "postgres", 1);
    session.batch("SET statement_timeout = '2s'").await.unwrap();
    assert_eq!(session.refused("CREATE DATABASE shop").await, "57014");
    session.batch("RESET statement_timeout").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM pg_database WHERE datname LIKE 'shop%'").await.unwrap(), 0);
    grid.restart(2);
    await_only(&grid, &["demo"]).await;
    connect(&grid, "postgres", 1).batch("CREATE DATABASE shop").await.unwrap();
    grid.finish().await;
}

/// Below feature level 3, `postgres` lists the databases and the statements are refused.
pub(super) async fn assert_level_3_is_needed(gateways: Gateways) {
    let mut session = Gateways { database: "postgres".to_owned(), ..gateways }.session(0);
    assert_eq!(
        session.number("SELECT count(*) FROM pg_database WHERE datname IN ('demo', 'postgres')").await.unwrap(),
        2
    );
    for sql in ["CREATE DATABASE x", "DROP DATABASE IF EXISTS x", "ALTER DATABASE demo RENAME TO x"] {
        assert_eq!(session.refused(sql).await, "0A000", "{sql}");
    }
}
