//! Data directories and backups that released versions wrote open with all their rows, and take writes.
//!
//! The fixtures are checked in under `tests/formats`, with the script that made them, so these tests run in every
//! clone.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use quorate_config::single_host::InstanceConfig;
use quorate_proto::admin::GridUpgradeReply;
use quorate_tests::admin::Admin;
use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::instance::Instance;
use quorate_tests::ports::Ports;
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;
use tempfile::TempDir;

/// The feature level of this build.
pub(super) const NEWEST_LEVEL: u32 = 5;

fn fixture(release: &str, file: &str) -> PathBuf {
    Path::new("formats").join(release).join(file)
}

fn unpack(release: &str, archive: &str) -> TempDir {
    let (folder, archive) = (tempfile::tempdir().unwrap(), fixture(release, archive));
    let status = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(folder.path()).status().unwrap();
    assert!(status.success(), "tar unpacks {}", archive.display());
    folder
}

/// Compares the rows with those that the release itself returned.
async fn assert_rows(session: &mut Session, release: &str) {
    let expected = std::fs::read_to_string(fixture(release, "rows.txt")).unwrap();
    let mut found = Vec::new();
    for query in expected.lines().filter_map(|line| line.strip_prefix("> ")) {
        found.push(format!("> {query}"));
        for row in session.rows(query).await.unwrap_or_else(|failure| panic!("{query}: {failure}")) {
            found.push(Vec::from_iter(row.iter().map(|value| value.as_deref().unwrap_or("<null>"))).join("|"));
        }
    }
    assert!(!found.is_empty());
    assert_eq!(found.join("\n"), expected.trim_end());
}

/// Writes to the tables of `format1.sql`.
async fn write_format_1(session: &mut Session) {
    assert_eq!(session.refused("INSERT INTO account (id) VALUES (12)").await, "23505");
    assert_eq!(session.refused("INSERT INTO keyed SELECT * FROM keyed WHERE note = 'note 4'").await, "23505");
    assert_eq!(session.refused("INSERT INTO country VALUES ('fr', NULL)").await, "23502");
    assert_eq!(session.number("INSERT INTO account (id) VALUES (22) RETURNING tier").await.unwrap(), 7);
    assert_eq!(session.number("UPDATE account SET balance = 5 WHERE id = 12 RETURNING tier").await.unwrap(), 7);
    assert_eq!(session.rows("DELETE FROM keyed WHERE name = 'name 1' RETURNING note").await.unwrap().len(), 3);
    session.batch("INSERT INTO heap SELECT * FROM heap").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM heap").await.unwrap(), 18);
}

/// Writes to the tables of `format2.sql`: their constraints hold, and their sequences continue.
async fn write_format_2(session: &mut Session) {
    for (statement, code) in [
        ("INSERT INTO customer (email) VALUES ('USER3@example.com')", "23505"),
        ("INSERT INTO customer (country) VALUES ('xx')", "23503"),
        ("INSERT INTO customer (age) VALUES (-1)", "23514"),
        ("DELETE FROM country", "23503"),
    ] {
        assert_eq!(session.refused(statement).await, code, "{statement}");
    }
    assert_eq!(session.number("INSERT INTO customer (age) VALUES (2) RETURNING months").await.unwrap(), 24);
    assert!(session.number("INSERT INTO purchase (customer) VALUES (1) RETURNING id").await.unwrap() > 20);
    assert!(session.number("SELECT nextval('ticket')").await.unwrap() > 1000);
    session.batch("DELETE FROM customer WHERE id = 4").await.unwrap();
    assert_eq!(session.number("SELECT count(*) FROM purchase").await.unwrap(), 19);
}

/// Writes to the objects of `format3.sql`: types and views check the rows, and triggers and policies apply.
async fn write_format_3(session: &mut Session) {
    for (statement, code) in [
        ("INSERT INTO shop.item (id, name) VALUES (7, 'NAME1')", "23505"),
        ("INSERT INTO shop.item (id, code) VALUES (7, '7')", "23514"),
        ("UPDATE shop.unsold SET state = 'sold'", "44000"),
        ("DROP TYPE shop.state", "2BP01"),
    ] {
        assert_eq!(session.refused(statement).await, code, "{statement}");
    }
    for statement in [
        "CALL shop.sell(3)",
        "UPDATE shop.item SET code = 'item44', title = 'runs', doc = '{}' WHERE id = 4",
        "DELETE FROM shop.item WHERE id = 5",
        "REFRESH MATERIALIZED VIEW shop.total",
        "CREATE ROLE visitor",
    ] {
        session.batch(statement).await.unwrap_or_else(|failure| panic!("{statement}: {failure}"));
    }
    assert_eq!(session.number("SELECT count(*) FROM shop.audit_low").await.unwrap(), 4);
    assert_eq!(session.number("SELECT count FROM shop.total WHERE state = 'sold'").await.unwrap(), 1);
    session.batch("SET ROLE visitor").await.unwrap();
    assert_eq!(session.number("SELECT sum(id) FROM shop.item WHERE words @@ 'run'").await.unwrap(), 10);
    session.batch("RESET ROLE").await.unwrap();
}

/// Writes to the objects of `format4.sql`: their constraints, triggers and privileges apply.
pub(super) async fn write_format_4(session: &mut Session) {
    for (statement, code) in [
        ("INSERT INTO hotel.room (name) VALUES ('Äpfel')", "23505"),
        ("INSERT INTO hotel.booking VALUES (1, '[4,6)')", "23P01"),
        ("INSERT INTO hotel.rate VALUES (1, '[9,11)', 1)", "23P01"),
        ("INSERT INTO hotel.staff VALUES (100, 'Cy')", "23514"),
        ("INSERT INTO hotel.payment VALUES (2)", "23503"),
        ("SET LOCAL ROLE manager; UPDATE hotel.payment SET bill = 1", "42501"),
        ("REVOKE SELECT ON hotel.guest FROM manager", "2BP01"),
    ] {
        assert_eq!(session.refused(statement).await, code, "{statement}");
    }
    let insert = "INSERT INTO hotel.room (name, beds) VALUES ('suites', -1) RETURNING id";
    assert!(session.number(insert).await.unwrap() > 3);
    assert_eq!(session.number("SELECT beds FROM hotel.room WHERE words @@ 'suit'").await.unwrap(), -1);
    for statement in [
        "DELETE FROM hotel.bill WHERE id = 11",
        "UPDATE hotel.staff SET name = upper(name)",
        "UPDATE hotel.guest SET years = 50 WHERE id = 7",
        "SET LOCAL quorate.postgres_version = 18; ALTER TABLE hotel.room DROP CONSTRAINT has_name",
    ] {
        session.batch(statement).await.unwrap_or_else(|failure| panic!("{statement}: {failure}"));
    }
    assert_eq!(session.number("SELECT hotel.product(bill) FROM hotel.payment").await.unwrap(), 1);
    assert_eq!(session.value("SELECT name FROM hotel.cook").await.unwrap(), "BOB");
    assert_eq!(session.number("SET LOCAL ROLE clerk; SELECT hotel.oldest()").await.unwrap(), 50);
}

/// The database of `collated.sql` finds and orders its keys by its default collation.
async fn write_collated(gateways: Gateways) {
    let gateways = Gateways { database: "collated".to_owned(), ..gateways };
    eventually("the database is open", SETTLE, async || Ok(gateways.only(0).batch("TABLE word").await?)).await;
    let mut session = gateways.only(0);
    assert_eq!(session.refused("INSERT INTO word VALUES ('Äpfel')").await, "23505");
    session.batch("INSERT INTO word VALUES ('Öl')").await.unwrap();
    let words = "SELECT string_agg(word, ' ' ORDER BY word) FROM word WHERE word > 'a'";
    assert_eq!(session.value(words).await.unwrap(), "Äpfel boxes Öl Zebra");
}

/// This build, running on the data directory of a release.
struct Reopened {
    instance: Instance,
    admin: Admin,
    session: Session,
    /// The peer address that the directory records. Bound here so that the instance reaches no other process there.
    _recorded: TcpListener,
    _ports: Ports,
    _folder: TempDir,
}

impl Reopened {
    async fn start(release: &str) -> Reopened {
        let (folder, mut ports) = (unpack(release, "data.tar.gz"), Ports::reserve());
        let (data, sql_port, peer_port) = (folder.path().join("data"), ports.take(), ports.take());
        let identity: serde_json::Value =
            serde_json::from_slice(&std::fs::read(data.join("identity")).unwrap()).unwrap();
        // A directory of format 1 cannot change its addresses, but the instance may listen on others.
        let [sql_address, peer_address] =
            ["sql_address", "peer_address"].map(|key| identity["spec"][key].as_str().unwrap().to_owned());
        let recorded =
            eventually("the recorded address is free", SETTLE, async || Ok(TcpListener::bind(&peer_address)?)).await;
        let config = InstanceConfig {
            instance: "instance1".to_owned(),
            data,
            sql_listen: format!("127.0.0.1:{sql_port}"),
            peer_listen: format!("127.0.0.1:{peer_port}"),
            peer_address: peer_address.clone(),
            management: true,
            management_peers: vec![peer_address],
            extra: toml::Table::from_iter([("sql_address".to_owned(), sql_address.into())]),
        };
        let mut reopened = Reopened {
            instance: Instance::new(1, sql_port, peer_port, folder.path().to_owned(), &config.to_toml()),
            admin: Admin::new([peer_port]),
            session: Gateways { ports: vec![sql_port], database: DATABASE.to_owned() }.only(0),
            _recorded: recorded,
            _ports: ports,
            _folder: folder,
        };
        reopened.restart().await;
        reopened
    }

    async fn restart(&mut self) {
        self.instance.kill();
        self.session.disconnect();
        self.instance.start(&[]);
        eventually("the database is open", SETTLE, async || {
            let status = self.admin.status(DATABASE).await;
            let is_open = status.is_ok_and(|status| status.settled && status.open == "open");
            ensure!(is_open && self.instance.start_is_recorded()?, "{}", self.instance.log_text());
            Ok(())
        })
        .await;
    }

    async fn level(&self, arguments: &str) -> u32 {
        serde_json::from_str::<GridUpgradeReply>(&self.admin.must(&format!("--json {arguments}")).await).unwrap().level
    }

    fn gateways(&self) -> Gateways {
        Gateways { ports: vec![self.instance.sql_port], database: DATABASE.to_owned() }
    }

    /// The previous release could not use this table of a newer backup, and the grid may still go back to it.
    async fn assert_restore_refused(&self, table: &str, level: u32) {
        let newer = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
        newer.session(1).batch(table).await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let location = folder.path().display().to_string();
        newer.admin().must(&format!("dbBackup demo -to {location}")).await;
        let refused = self.admin.run(&["dbRestore", "demo", "-from", &location, "-as", "newer"]).await;
        assert!(refused.code == 1 && refused.err.contains(&format!("needs feature level {level}")), "{refused:?}");
        newer.finish().await;
    }

    async fn assert_below_level_3(&mut self) {
        for statement in ["CREATE SCHEMA moved", "COMMENT ON TABLE typed IS 'x'", "ALTER SCHEMA public RENAME TO moved"]
        {
            assert_eq!(self.session.refused(statement).await, "0A000", "{statement}");
        }
        // The releases ignore the search path, and its schema cannot be created yet.
        self.session.batch("SET search_path = app; SELECT FROM typed; RESET search_path").await.unwrap();
        crate::databases::assert_level_3_is_needed(self.gateways()).await;
    }

    /// Finalizes the upgrade, builds an index on old rows, and checks that a crash loses nothing.
    async fn finalize(mut self) {
        let oids = "SELECT oid, relname FROM pg_class WHERE relnamespace = 2200 AND relkind <> 'i' ORDER BY oid";
        let old_oids = self.session.rows(oids).await.unwrap();
        let gateways = self.gateways();
        assert_eq!(self.level("gridUpgrade -finalize").await, NEWEST_LEVEL);
        eventually("the gateway knows the level", SETTLE, async || {
            Ok(gateways.only(0).batch("CREATE INDEX ON typed (bounded, exact, day)").await?)
        })
        .await;
        // Every old row is rewritten as a descriptor.
        for (from, to) in [("public", "moved"), ("moved", "public")] {
            eventually("the schema is renamed", SETTLE, async || {
                Ok(gateways.only(0).batch(&format!("ALTER SCHEMA {from} RENAME TO {to}")).await?)
            })
            .await;
        }
        self.restart().await;
        assert_eq!(self.session.rows(oids).await.unwrap(), old_oids);
        assert_eq!(self.level("gridUpgrade").await, NEWEST_LEVEL);
        assert_eq!(self.session.number("SELECT id FROM typed WHERE bounded = 'Grüße'").await.unwrap(), 1);
        assert_eq!(self.session.number("SELECT balance FROM account WHERE id = 12").await.unwrap(), 5);
        self.admin.must("dbVerify demo").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_format_1_opens() {
    let mut reopened = Reopened::start("496a7fb").await;
    assert_rows(&mut reopened.session, "496a7fb").await;
    write_format_1(&mut reopened.session).await;
    assert_eq!(reopened.level("gridUpgrade").await, 1);
    reopened.assert_below_level_3().await;
    reopened.finalize().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_format_2_opens() {
    let mut reopened = Reopened::start("83fbcf3").await;
    assert_rows(&mut reopened.session, "83fbcf3").await;
    write_format_1(&mut reopened.session).await;
    write_format_2(&mut reopened.session).await;
    assert_eq!(reopened.level("gridUpgrade").await, 2);
    reopened.assert_restore_refused("CREATE TABLE documents (doc jsonb)", 3).await;
    reopened.assert_below_level_3().await;
    reopened.finalize().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_format_3_opens() {
    let mut reopened = Reopened::start("848f68a").await;
    assert_rows(&mut reopened.session, "848f68a").await;
    write_format_1(&mut reopened.session).await;
    write_format_2(&mut reopened.session).await;
    write_format_3(&mut reopened.session).await;
    assert_eq!(reopened.level("gridUpgrade").await, 3);
    assert_eq!(reopened.session.number("SELECT count(*) FROM quorate_outdated_objects").await.unwrap(), 0);
    reopened.assert_restore_refused("CREATE TABLE t (s text); CREATE INDEX ON t (substr(s, '2'))", 5).await;
    reopened.finalize().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_format_4_opens() {
    let mut reopened = Reopened::start("1ce2ff3").await;
    let session = &mut reopened.session;
    assert_rows(session, "1ce2ff3").await;
    let changes = "SELECT data FROM pg_logical_slot_get_changes('fixture', NULL, NULL) WHERE data LIKE 'table %'";
    let changes = Vec::from_iter(session.rows(changes).await.unwrap().into_iter().flatten().flatten());
    assert_eq!(changes[0], "table hotel.guest: UPDATE: id[integer]:3 city[text]:'city 0' years[integer]:40");
    assert_eq!(changes[changes.len() - 1], "table public.heap: INSERT: n[integer]:99 note[text]:'from the log'");
    for (query, expected) in [
        ("SHOW quorate.placement", "auto"),
        ("SHOW quorate.sequences", "ordered"),
        ("SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'demo'", "A fixture"),
        ("SET LOCAL ROLE auditor; SELECT count(*) FROM hotel.rate", "2"),
    ] {
        assert_eq!(session.value(query).await.unwrap(), expected, "{query}");
    }
    write_format_1(session).await;
    write_format_2(session).await;
    write_format_3(session).await;
    write_format_4(session).await;
    assert_eq!(session.number("SELECT count(*) FROM quorate_outdated_objects").await.unwrap(), 0);
    write_collated(reopened.gateways()).await;
    assert_eq!(reopened.level("gridUpgrade").await, 4);
    reopened.assert_restore_refused("CREATE TABLE t (r int4range); CREATE INDEX ON t USING gist (r)", 5).await;
    reopened.finalize().await;
}

async fn restore(release: &str, format: u32) {
    let folder = unpack(release, "backup.tar.gz");
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let location = folder.path().join("backup");
    grid.admin().must(&format!("dbRestore demo -from {} -as restored -replicaSets 3", location.display())).await;
    grid.admin().must("dbOpen restored -wait").await;
    let mut session = Gateways { database: "restored".to_owned(), ..grid.gateways() }.only(0);
    if format >= 4 {
        session.batch("CREATE ROLE manager; CREATE ROLE clerk").await.unwrap();
    }
    assert_rows(&mut session, release).await;
    write_format_1(&mut session).await;
    write_format_2(&mut session).await;
    if format >= 3 {
        write_format_3(&mut session).await;
    }
    if format >= 4 {
        write_format_4(&mut session).await;
        grid.admin().must(&format!("dbRestore collated -from {}", location.display())).await;
        grid.admin().must("dbOpen collated -wait").await;
        write_collated(grid.gateways()).await;
    }
    grid.admin().must("dbVerify restored").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_2_is_restored() {
    restore("83fbcf3", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_3_is_restored() {
    restore("848f68a", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_4_is_restored() {
    restore("1ce2ff3", 4).await;
}
