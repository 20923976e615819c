//! Access control for every port, command and statement. They are taken from the lists in the code, so a new one fails
//! these tests until it is classified here.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use anyhow::ensure;
use quorate_config::KEYS;
use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::sql::PASSWORD;
use quorate_tests::wait::eventually;
use quorate_tls::{Credentials, Kind, Protocol, Stream, TrustRoots, authority};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_postgres::{Client, NoTls};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

pub(super) async fn secured_grid(options: Options) -> Grid {
    let grid = Grid::start_with(Options { tls: true, ..options }).await;
    grid.secure().await;
    grid
}

/// A session, or the SQLSTATE of its refusal.
pub(super) async fn connect(port: u16, user: &str, password: &str) -> Result<Client, String> {
    let settings = format!("host=127.0.0.1 port={port} dbname={DATABASE} user={user} password={password}");
    let refused = |error: tokio_postgres::Error| error.code().unwrap().code().to_owned();
    let (client, connection) = tokio_postgres::connect(&settings, NoTls).await.map_err(refused)?;
    tokio::spawn(connection);
    Ok(client)
}

/// The calls of the contract.
fn calls() -> Vec<&'static str> {
    let lines = include_str!("../../../admin/proto/proto/admin.proto").lines();
    lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()).collect()
}

/// The outcome of a call with an empty request.
async fn call(channel: Channel, name: &str) -> Code {
    let (mut client, path) = (tonic::client::Grpc::new(channel), format!("/quorate.admin.v1.Admin/{name}"));
    if client.ready().await.is_err() {
        return Code::Unavailable;
    }
    let answer = client
        .unary(tonic::Request::new(()), path.parse().unwrap(), tonic_prost::ProstCodec::<(), ()>::default())
        .await;
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// A connection as the holder of a directory would make it; without one, plain.
async fn dial(port: u16, certificates: Option<&Path>, protocol: Protocol) -> std::io::Result<Stream> {
    let socket = TcpStream::connect(("127.0.0.1", port)).await?;
    match certificates {
        None => Ok(socket.into()),
        Some(own) if Credentials::exist_in(own) => {
            Credentials::open(own).unwrap().connect(socket.into(), protocol).await
        }
        Some(own) => TrustRoots::open(own).unwrap().connect(socket.into(), protocol).await,
    }
}

async fn channel(port: u16, certificates: Option<&Path>) -> Option<Channel> {
    let certificates = certificates.map(Path::to_owned);
    let dial = move || {
        let certificates = certificates.clone();
        async move { dial(port, certificates.as_deref(), Protocol::Admin).await }
    };
    quorate_proto::connect_by(Endpoint::from_static("http://localhost"), dial).await.ok()
}

/// Whether a peer's handshake is accepted. It precedes all peer services, and needs the least access.
async fn accepts_peer_handshake(port: u16, certificates: Option<&Path>) -> bool {
    let greet = async {
        let mut stream = dial(port, certificates, Protocol::Peer).await?;
        stream.write_all(&[&b"QRM1\0\x04\x02"[..], &[0; 28]].concat()).await?;
        stream.flush().await?;
        stream.read_u32().await
    };
    greet.await.is_ok_and(|version_and_refusal| version_and_refusal & 0xFFFF == 0)
}

#[test]
fn every_port_listens_on_loopback_unless_configured_otherwise() {
    for key in KEYS.iter().filter(|key| key.name.ends_with("_listen")) {
        assert!(key.default.is_none_or(|address| address.starts_with("127.0.0.1:")), "{}", key.name);
        let address = key.name.replace("listen", "address");
        let address =
            if KEYS.iter().any(|key| key.name == address) { format!("{address} = 'a:1'") } else { String::new() };
        let starts = |more: &str| {
            let probed = if key.name == "supervisor_listen" { "http_listen = '127.0.0.1:2'" } else { "" };
            let text = format!("host = 'a'\ndata = '/d'\n{} = '0.0.0.0:1'\n{address}\n{probed}\n{more}", key.name);
            quorate_config::Config::from_table(&text.parse().unwrap(), None).is_ok()
        };
        let tried = [
            "",
            "without_tls = true",
            "certificates = '/c'\npeer_tls = 'prefer'",
            "certificates = '/c'",
            "insecure = true",
        ];
        let expected = match key.name {
            // Others get no session there before there are passwords.
            "sql_listen" => [false, true, true, true, true],
            "peer_listen" | "supervisor_listen" => [false, false, false, true, true],
            // Naming it is saying so.
            "http_listen" => [true; 5],
            other => panic!("who may use {other}?"),
        };
        assert_eq!(tried.map(starts), expected, "{}", key.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn non_members_are_rejected_and_viewers_are_read_only() {
    const FOR_VIEWERS: &str = "ConfigCheck FailoverLog ModelShow DbAdvise DbBackup DbConnections DbDetails \
        DbDisconnectStatus DbDistribute DbEpochs DbStatus GridBalance GridDisplay GridEvents GridIdentity GridOptions \
        GridUpgrade MgmtStatus DbVerifyProgress DbStandby";
    let mut grid = secured_grid(Options::default()).await;
    let display = grid.admin().display().await.unwrap();
    let active: usize =
        display.instances.iter().find(|it| it.active).unwrap().name["instance".len()..].parse().unwrap();
    let standby = active % 3 + 1;
    let (port, own) = (grid.instance(standby).peer_port, grid.folder().join("authority"));

    let (other, foreign) = (grid.folder().join("other"), grid.folder().join("foreign"));
    authority::create(&other).unwrap();
    let request =
        authority::Request { kind: Kind::Instance, name: "a", addresses: &[], validity: authority::for_days(1) };
    authority::issue(&other, &request, &foreign).unwrap();
    std::fs::write(foreign.join("ca.crt"), [&own, &other].map(|it| std::fs::read(it.join("ca.crt")).unwrap()).concat())
        .unwrap();
    let (client, viewer) =
        (grid.issue_certificates(Kind::Client, "quorate"), grid.issue_certificates(Kind::Viewer, "vera"));
    let revoked = grid.issue_certificates(Kind::Instance, "stolen");
    let open_channel = channel(port, Some(&revoked)).await.unwrap();
    assert!(
        accepts_peer_handshake(port, Some(&revoked)).await
            && call(open_channel.clone(), "GridDisplay").await == Code::Ok
    );
    grid.admin_at(standby).must(&format!("gridRevoke {}", Credentials::open(&revoked).unwrap().subject().key)).await;
    assert_ne!(call(open_channel, "GridDisplay").await, Code::Ok);

    for non_member in [None, Some(&*own), Some(&foreign), Some(&client), Some(&revoked)] {
        assert!(!accepts_peer_handshake(port, non_member).await, "{non_member:?}");
        for name in calls() {
            let Some(channel) = channel(port, non_member).await else { continue };
            let code = call(channel, name).await;
            let is_cut_off =
                [Code::Unknown, Code::Unavailable, Code::Cancelled, Code::ResourceExhausted, Code::Internal];
            assert!(is_cut_off.contains(&code), "{name} of {non_member:?}: {code}");
        }
    }
    assert!(
        !accepts_peer_handshake(port, Some(&viewer)).await
            && !accepts_peer_handshake(port, Some(&grid.issue_certificates(Kind::Operator, "ann"))).await
    );
    let (looking, mut allowed) = (channel(port, Some(&viewer)).await.unwrap(), BTreeSet::new());
    for name in calls() {
        allowed.extend((call(looking.clone(), name).await != Code::PermissionDenied).then_some(name));
    }
    assert_eq!(allowed, FOR_VIEWERS.split_whitespace().collect());
    let vera = grid.admin().with_certificates(Some(&viewer));
    for line in [
        "gridUpgrade -finalize",
        "gridBalance -pause",
        "dbDistribute demo -replicaSets 4",
        "dbBackup demo -to /nowhere",
    ] {
        let refused = vera.run(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(refused.err.starts_with("Error 72"), "{line}: {refused:?}");
    }
    // An instance that was down enforces the revocations made meanwhile.
    let (fired, sleeper) = (grid.issue_certificates(Kind::Operator, "fired"), standby % 3 + 1);
    grid.kill(sleeper);
    grid.admin().must(&format!("gridRevoke {}", Credentials::open(&fired).unwrap().subject().key)).await;
    grid.restart(sleeper);
    eventually("the revoked operator is told", SETTLE, async || {
        let ended = grid.admin_at(sleeper).with_certificates(Some(&fired)).run(&["dbClose", DATABASE]).await;
        ensure!(ended.code == 1 && ended.err.contains("is revoked"), "{ended:?}");
        Ok(())
    })
    .await;
    grid.settled().await;
    let nameless = grid.admin().with_certificates(None).run(&["dbClose", DATABASE]).await;
    assert!(nameless.code == 1 && nameless.err.contains("--certificates"), "{nameless:?}");

    let roles = format!(
        "CREATE ROLE quorate_viewer; CREATE USER vic PASSWORD '{PASSWORD}' IN ROLE quorate_viewer; \
         CREATE USER app PASSWORD '{PASSWORD}'; CREATE USER boss SUPERUSER PASSWORD 'another'"
    );
    for statement in roles.split(';') {
        grid.session(1).batch(statement).await.unwrap();
    }
    let by_password = grid.admin_at(standby).with_certificates(Some(&own));
    by_password.must("--user vic dbStatus").await;
    for (user, why) in [
        ("vic", "Error 72"),
        ("app", "not permitted to administer"),
        ("boss", "authentication failed"),
        ("who", "authentication failed"),
    ] {
        let refused = by_password.run(&["--user", user, "dbClose", DATABASE]).await;
        assert!(refused.code == 1 && refused.err.contains(why), "{user}: {refused:?}");
    }
    by_password.must("--user quorate gridBalance -pause").await;

    let mut audit = |number| std::fs::read_to_string(grid.instance(number).data().join("audit.log")).unwrap();
    let (asked, deciding) = (audit(standby), audit(active));
    let has = |log: &str, words: &[&str]| log.lines().any(|line| words.iter().all(|word| line.contains(word)));
    assert!(has(&asked, &["vera", "db_destroy", "denied"]) && !has(&asked, &["db_status"]), "{asked}");
    assert!(
        has(&deciding, &[r#"role \"quorate\""#, "grid_balance", "accepted", &format!("instance{standby}")]),
        "{deciding}"
    );
    grid.finish().await;
}

/// The variants of an enum, by its source.
fn variants(source: &'static str, name: &str) -> impl Iterator<Item = &'static str> {
    let body = source.split_once(&format!("enum {name} {{\n")).unwrap().1.split_once("\n}").unwrap().0;
    let names =
        body.lines().filter_map(|line| line.strip_prefix("    ")?.split(|letter: char| !letter.is_alphabetic()).next());
    names.filter(|name| !name.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_without_privileges_reads_and_changes_nothing() {
    /// These statements affect only the session, or are open to all roles, as in PostgreSQL.
    const HARMLESS: &str = "SetConstraints Begin Commit Rollback Savepoint Release RollbackTo SetTransaction Reset Show \
        Prepare Deallocate Fetch CloseCursor Discard Vacuum Analyze Hint CreateEpoch Call Do Listen Unlisten Notify \
        SetSnapshot Checkpoint DropFixed PrepareTransaction";
    const REFUSED: &[(&str, &str)] = &[
        ("Query", "SELECT count(*) FROM t"),
        ("Query", "SELECT 1 WHERE EXISTS (SELECT FROM t a JOIN t b USING (id))"),
        ("Query", "SELECT * FROM t AS OF SYSTEM TIME '-0s'"),
        ("Query", "SELECT nextval('s')"),
        ("Query", "SELECT setval('s', 5)"),
        ("Query", "SELECT last_value FROM s"),
        ("Insert", "INSERT INTO t VALUES (2)"),
        ("Update", "UPDATE t SET v = 0"),
        ("Delete", "DELETE FROM t"),
        ("Merge", "MERGE INTO t USING (SELECT 1) one ON true WHEN MATCHED THEN DELETE"),
        ("Query", "WITH gone AS (DELETE FROM t) SELECT 1"),
        ("With", "WITH one AS (SELECT 1) DELETE FROM t"),
        ("Copy", "COPY t TO STDOUT"),
        ("Copy", "COPY t FROM STDIN"),
        ("Explain", "EXPLAIN SELECT * FROM t"),
        ("Execute", "PREPARE p AS SELECT * FROM t; EXECUTE p"),
        ("Declare", "BEGIN; DECLARE c CURSOR FOR SELECT * FROM t; FETCH c"),
        ("Lock", "BEGIN; LOCK t"),
        ("Set", "SET ROLE quorate"),
        ("SetDefault", "ALTER DATABASE demo SET statement_timeout = 1"),
        ("SetDefault", "ALTER ROLE quorate SET statement_timeout = 1"),
        ("Role", "CREATE ROLE more"),
        ("Role", "ALTER ROLE nobody SUPERUSER"),
        ("Role", "ALTER ROLE quorate PASSWORD 'mine'"),
        ("Role", "GRANT quorate TO nobody"),
        ("Role", "DROP ROLE quorate"),
        ("Ddl", "ALTER DATABASE demo OWNER TO nobody"),
        ("CreateTable", "CREATE TABLE more (id int)"),
        ("CreateIndex", "CREATE INDEX CONCURRENTLY ON t (v)"),
        ("CreateSequence", "CREATE SEQUENCE more"),
        ("AlterTable", "ALTER TABLE t DROP v"),
        ("AlterSequence", "ALTER SEQUENCE s RESTART"),
        ("Rename", "ALTER INDEX t_pkey RENAME TO more"),
        ("Drop", "DROP TABLE t"),
        ("Truncate", "TRUNCATE t"),
        ("Reindex", "REINDEX TABLE t"),
        ("ReindexAll", "REINDEX SCHEMA public"),
        ("ReindexAll", "REINDEX DATABASE"),
        ("Grant", "GRANT ALL ON t TO nobody"),
        ("Owner", "ALTER TABLE t OWNER TO nobody"),
        ("Database", "CREATE DATABASE more"),
        ("Database", "DROP DATABASE demo"),
        ("CreateTable", "CREATE TEMP TABLE more AS SELECT * FROM t"),
        ("CreateTable", "CREATE TEMP TABLE more (LIKE t)"),
        ("Explain", "EXPLAIN ANALYZE DELETE FROM t"),
        ("CreateSchema", "CREATE SCHEMA more"),
        ("RenameSchema", "ALTER SCHEMA public RENAME TO more"),
        ("DropSchemas", "DROP SCHEMA public CASCADE"),
        ("SetSchema", "ALTER TABLE t SET SCHEMA public"),
        ("Comment", "COMMENT ON TABLE t IS 'mine'"),
        ("Type", "CREATE TYPE more AS ENUM ()"),
        ("Type", "CREATE DOMAIN more AS int"),
        ("Type", "CREATE EXTENSION citext"),
        ("Type", "ALTER TYPE mood ADD VALUE 'mine'"),
        ("Type", "DROP TYPE mood"),
        ("Collation", "CREATE COLLATION more FROM \"und-x-icu\""),
        ("Cast", "CREATE CAST (text AS mood) WITH INOUT AS IMPLICIT"),
        ("TextSearch", "CREATE TEXT SEARCH CONFIGURATION more (COPY = english)"),
        ("TextSearch", "CREATE TEXT SEARCH DICTIONARY more (TEMPLATE = simple)"),
        ("Type", "CREATE TYPE more AS RANGE (subtype = uuid)"),
        ("Query", "SELECT count(*) FROM t TABLESAMPLE SYSTEM (1)"),
        ("Routine", "CREATE FUNCTION more() RETURNS int LANGUAGE sql AS 'SELECT 1'"),
        ("Trigger", "CREATE TRIGGER more AFTER INSERT ON t EXECUTE FUNCTION more()"),
        ("Trigger", "DROP TRIGGER more ON t"),
        ("Policy", "CREATE POLICY more ON t USING (true)"),
        ("Publication", "CREATE PUBLICATION more FOR TABLE t"),
        ("Publication", "CREATE PUBLICATION more FOR ALL TABLES"),
        ("Query", "SELECT * FROM pg_create_logical_replication_slot('more', 'test_decoding')"),
        ("Query", "SELECT * FROM pg_logical_slot_peek_changes('more', NULL, NULL)"),
        ("CreateView", "CREATE VIEW more AS SELECT 1"),
        ("Refresh", "REFRESH MATERIALIZED VIEW t"),
        ("Set", "SET SESSION AUTHORIZATION quorate"),
        ("Role", "ALTER ROLE nobody BYPASSRLS"),
        ("DropOwned", "DROP OWNED BY quorate"),
    ];
    let statements = variants(include_str!("../../../sql/parse/src/parse/statement.rs"), "Statement");
    let all: BTreeSet<&str> =
        statements.chain(variants(include_str!("../../../sql/parse/src/parse/ddl.rs"), "Change")).collect();
    assert_eq!(all, REFUSED.iter().map(|(kind, _)| *kind).chain(HARMLESS.split_whitespace()).collect());

    let mut grid = secured_grid(Options::default()).await;
    let (mut owner, port) = (grid.session(1), grid.instance(2).sql_port);
    owner
        .batch("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1); CREATE SEQUENCE s")
        .await
        .unwrap();
    owner.batch("CREATE TYPE mood AS ENUM ('glad')").await.unwrap();
    owner.batch("CALL epoch_create()").await.unwrap();
    owner.batch(&format!("CREATE USER nobody PASSWORD '{PASSWORD}'")).await.unwrap();
    let unprivileged = connect(port, "nobody", PASSWORD).await.unwrap();
    let ends =
        async |sql| unprivileged.batch_execute(sql).await.map_err(|error| error.code().unwrap().code().to_owned());
    for (_, sql) in REFUSED {
        assert_eq!(ends(sql).await, Err("42501".to_owned()), "{sql}");
        ends("ROLLBACK").await.unwrap();
    }
    // Everybody has USAGE, so as in PostgreSQL this only warns.
    ends("GRANT CREATE ON SCHEMA public TO PUBLIC").await.unwrap();
    assert_eq!(ends("CREATE TABLE more (id int)").await, Err("42501".to_owned()));

    // An error shows no row to a role that may not read it, though its failure takes that role back.
    owner.batch("ALTER TABLE t ADD CHECK (v > 0); GRANT UPDATE ON t TO nobody").await.unwrap();
    for (role, is_shown) in [("nobody", false), ("NONE", true)] {
        let sql = format!("SET LOCAL ROLE {role}; UPDATE t SET v = 0");
        let refused = owner.client().await.unwrap().batch_execute(&sql).await.unwrap_err();
        assert_eq!(
            refused.as_db_error().map(|it| (it.code().code(), it.detail().is_some())),
            Some(("23514", is_shown))
        );
    }
    owner.batch("GRANT SELECT ON t, s TO nobody").await.unwrap();
    let epoch = owner.value("CALL epoch_create()").await.unwrap();
    owner.batch("REVOKE ALL ON t, s FROM nobody").await.unwrap();
    for relation in ["t", "s"] {
        let past =
            unprivileged.batch_execute(&format!("BEGIN AS OF SYSTEM TIME {epoch}; SELECT * FROM {relation}")).await;
        assert_eq!(past.unwrap_err().code().unwrap().code(), "42501");
        ends("ROLLBACK").await.unwrap();
    }

    // The change applies at another gateway, immediately, and to statements that were prepared before.
    owner.batch("GRANT SELECT ON t TO nobody").await.unwrap();
    let read = unprivileged.prepare("SELECT v FROM t WHERE id = 1").await.unwrap();
    assert_eq!(unprivileged.query_one(&read, &[]).await.unwrap().get::<_, i32>(0), 1);
    owner.batch("REVOKE SELECT ON t FROM nobody").await.unwrap();
    assert_eq!(unprivileged.query_one(&read, &[]).await.unwrap_err().code().unwrap().code(), "42501");
    owner.batch("GRANT SELECT ON t TO PUBLIC").await.unwrap();
    assert_eq!(ends("SELECT * FROM t").await, Ok(()));
    owner.batch("REVOKE USAGE ON SCHEMA public FROM PUBLIC").await.unwrap();
    // As in PostgreSQL, the search path skips a schema that the role may not use.
    assert_eq!(ends("SELECT * FROM t").await, Err("42P01".to_owned()));
    assert_eq!(ends("SELECT * FROM public.t").await, Err("42501".to_owned()));
    owner.batch("DROP ROLE nobody").await.unwrap();
    assert_eq!(ends("SELECT 1").await, Err("28000".to_owned()));
    grid.finish().await;
}

fn assert_lacks(path: &Path, secrets: &[&str]) {
    if path.is_dir() {
        return std::fs::read_dir(path).unwrap().for_each(|entry| assert_lacks(&entry.unwrap().path(), secrets));
    }
    // A file that was deleted meanwhile counts as empty.
    let text = String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    assert!(secrets.iter().all(|secret| !text.contains(secret)), "{}", path.display());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL's client programs"]
async fn clients_authenticate_and_no_secret_is_exposed() {
    let mut grid = Grid::start_with(Options { tls: true, ..Options::default() }).await;
    let port = grid.instance(3).sql_port;
    let trusted = connect(port, "anybody", "x").await.unwrap();
    trusted.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    trusted.batch_execute(&format!("CREATE USER ann PASSWORD '{PASSWORD}'")).await.unwrap();
    grid.secure().await;
    assert!(trusted.batch_execute("SELECT 1").await.is_err());
    let mut superuser = grid.session(1);
    for options in ["mute NOLOGIN", "late LOGIN VALID UNTIL '2001-01-01'"] {
        superuser.batch(&format!("CREATE ROLE {options} PASSWORD '{PASSWORD}'")).await.unwrap();
    }
    (1..=3).for_each(|number| grid.kill(number));
    (1..=3).for_each(|number| grid.restart(number));
    grid.settled().await;
    for (user, password, code) in
        [("ann", "x", "28P01"), (PASSWORD, "x", "28P01"), ("late", PASSWORD, "28P01"), ("mute", PASSWORD, "28000")]
    {
        assert_eq!(connect(port, user, password).await.err().as_deref(), Some(code), "{user}");
    }

    let ann = grid.issue_certificates(Kind::Client, "ann");
    let url = |host, user| {
        format!(
            "postgres://{user}@{host}:{port}/{DATABASE}?sslmode=verify-full&sslrootcert={}",
            ann.join("ca.crt").display()
        )
    };
    let shown = format!("&sslcert={0}/tls.crt&sslkey={0}/tls.key", ann.display());
    let (psql, prompt) =
        (vec!["psql".into(), "-Xw".into()], vec![quorate_tests::instance::program("quorate"), "sql".into()]);
    for (program, url, password, expected) in [
        (&psql, url("localhost", "ann") + "&channel_binding=require", PASSWORD, "ann\n"),
        (&psql, url("localhost", "ann") + &shown, "", "ann\n"),
        (&psql, url("localhost", "quorate") + &shown, "", ""),
        (&prompt, url("localhost", "ann"), PASSWORD, "ann\n"),
        (&prompt, url("localhost", "ann") + &shown, "", "ann\n"),
        (&prompt, url("localhost", "ann") + "&channel_binding=require", PASSWORD, "ann\n"),
        (&prompt, url("localhost", "ann") + "&channel_binding=require&sslmode=disable", PASSWORD, ""),
        (&prompt, url("127.0.0.1", "ann"), PASSWORD, ""),
        (&prompt, url("localhost", "ann") + "&sslnegotiation=direct&channel_binding=require", PASSWORD, "ann\n"),
        (&prompt, format!("postgres://ann@localhost:{port}/{DATABASE}?sslrootcert=system"), PASSWORD, "ann\n"),
        (&prompt, format!("postgres://ann@127.0.0.1:{port}/{DATABASE}?sslrootcert=system"), PASSWORD, ""),
    ] {
        let mut command = tokio::process::Command::new::<&std::path::PathBuf>(&program[0]);
        command.args(&program[1..]).args(["-At", &url, "-c", "SELECT current_user"]).env("PGPASSWORD", password);
        command.env("SSL_CERT_FILE", ann.join("ca.crt"));
        let output = command.stdin(Stdio::null()).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{url}: {output:?}");
    }
    let encryption = "SELECT ssl, version, bits >= 128 AND cipher LIKE 'TLS\\_%', client_dn, issuer_dn IS NULL
        FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    for (options, expected) in [
        ("", "t|TLSv1.3|t||t\n"),
        (shown.as_str(), "t|TLSv1.3|t|/CN=ann|f\n"),
        ("&ssl_max_protocol_version=TLSv1.2", "t|TLSv1.2|f||t\n"),
    ] {
        let mut command = tokio::process::Command::new("psql");
        command.args(["-XwAt", &(url("localhost", "ann") + options), "-c", encryption]).env("PGPASSWORD", PASSWORD);
        let output = command.stdin(Stdio::null()).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{options}: {output:?}");
    }

    let (mut superuser, backup) = (grid.session(1), grid.folder().join("backup"));
    std::fs::create_dir(&backup).unwrap();
    let mut exposed_text = String::new();
    for sql in [
        "ALTER ROLE who PASSWORD '_'",
        "ALTER ROLE ann PASSWORD _",
        "ALTER ROLE ann PASWORD '_'",
        "ALTER ROLE ann PASSWORD '_",
    ] {
        exposed_text += &superuser.batch(&sql.replace('_', PASSWORD)).await.unwrap_err().to_string();
    }
    superuser.batch(&format!("ALTER ROLE ann PASSWORD '{PASSWORD}'")).await.unwrap();
    for line in [
        "--json dbStatus -all -details -connections",
        "--json gridEvents",
        "--json gridDisplay",
        "--json mgmtExamine",
        "gridDiagnose",
    ] {
        exposed_text += &grid.admin().must(line).await;
    }
    exposed_text += &format!("{:?}", superuser.rows("SELECT * FROM pg_authid, pg_shadow").await.unwrap());
    superuser.batch("GRANT SELECT ON t TO ann").await.unwrap();
    superuser.batch("ALTER DATABASE demo SET statement_timeout = '1h'").await.unwrap();
    grid.admin().must(&format!("dbBackup {DATABASE} -to {}", backup.display())).await;
    exposed_text +=
        &grid.admin().run(&["dbBackup", DATABASE, "-to", &format!("none://me:{PASSWORD}@bucket")]).await.err;
    std::fs::write(backup.join("said"), exposed_text).unwrap();
    let key = std::fs::read_to_string(grid.folder().join("certificates/instance1/tls.key")).unwrap();
    let secrets = [PASSWORD, "SCRAM-SHA-256$", key.lines().nth(2).unwrap()];
    assert_lacks(&backup, &secrets);
    for number in 1..=3 {
        let data = grid.instance(number).data();
        assert_lacks(&data, &[secrets[0], secrets[2]]);
        [data.join("audit.log"), data.with_file_name("instance.log")]
            .iter()
            .for_each(|log| assert_lacks(log, &secrets));
    }

    std::fs::remove_file(backup.join("said")).unwrap();
    grid.admin().must(&format!("dbRestore {DATABASE} -from {} -as again", backup.display())).await;
    grid.admin().must("dbOpen again -wait").await;
    let mut restored = quorate_tests::sql::Gateways { database: "again".to_owned(), ..grid.gateways() }.only(0);
    let asked = "SELECT has_table_privilege('ann', 't', 'select') || current_setting('statement_timeout')";
    assert_eq!(restored.value(asked).await.unwrap(), "true1h");
    grid.finish().await;
}
