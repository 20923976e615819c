//! Logical replication beside a real PostgreSQL: the same messages, and the manual's commands with its programs.

use std::collections::HashMap;

use anyhow::ensure;
use bytes::Bytes;
use quorate_replication::pgoutput::Message;
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::{Gateways, Session};
use quorate_tests::wait::eventually;

use super::single;

const SCHEMA: &str = r#"
    CREATE TYPE mood AS ENUM ('ok', 'sad'); CREATE DOMAIN short AS varchar(9); CREATE TYPE pair AS (a int, b text);
    CREATE TABLE typed (id int PRIMARY KEY, a bool, b int2, c int8, d float4, e float8, f numeric(9, 3), g text,
        h varchar(5), i char(3), j bytea, k date, l time, m timetz, n timestamp(2), o timestamptz, p interval, q uuid,
        r json, s jsonb, t inet, u macaddr, v bit(3), w int4range, x int[], y tsvector, z pg_lsn, o2 oid, n2 name,
        twice int GENERATED ALWAYS AS (id * 2) STORED);
    CREATE TABLE own (id int PRIMARY KEY, m mood, s short, p pair, ms mood[]);
    CREATE TABLE parent (id int PRIMARY KEY, code int NOT NULL, note text);
    CREATE UNIQUE INDEX by_code ON parent (code); ALTER TABLE parent REPLICA IDENTITY USING INDEX by_code;
    CREATE TABLE child (parent int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE, n numeric);
    ALTER TABLE child REPLICA IDENTITY FULL;
    CREATE TABLE event (id int, day int, what text, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
    CREATE TABLE early PARTITION OF event FOR VALUES FROM (0) TO (5);
    CREATE TABLE late (what text, day int NOT NULL, id int NOT NULL); ALTER TABLE event ATTACH PARTITION late DEFAULT;
    CREATE PUBLICATION everything FOR ALL TABLES;
    CREATE PUBLICATION root FOR TABLE event (id, day) WHERE (id < 100) WITH (publish_via_partition_root);
    CREATE PUBLICATION low FOR TABLE parent (code, note) WHERE (code < 10);
    CREATE PUBLICATION inserts FOR TABLE parent (code, note), own WITH (publish = 'insert')"#;

const CHANGES: [&str; 16] = [
    r#"INSERT INTO typed VALUES (1, true, 2, 3, 1.5, 1e100, 1.2, 'ä', 'b', 'c', '\x00ff', '2020-02-29', '01:02:03',
        '01:02+03', '2020-01-01 01:02:03.456', '2020-01-01Z', '1 year 2 days', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11',
        '{"b": 1,"a":2}', '{"b": 1,"a":2}', '10.0.0.1/8', '08:00:2b:01:02:03', '101', '[1,5]', '{{1,NULL}}', 'a:1 b',
        '1/F', 7, 'n')"#,
    "INSERT INTO typed (id) VALUES (2); UPDATE typed SET id = 3 WHERE id = 1; DELETE FROM typed WHERE id = 2",
    "INSERT INTO own VALUES (1, 'sad', 's', (1, 'x y'), '{ok}'); UPDATE own SET m = 'ok'",
    "INSERT INTO parent VALUES (1, 1, 'a'), (2, 20, 'b'); INSERT INTO child VALUES (1, 1.50), (2, NULL)",
    "UPDATE parent SET note = 'c' WHERE id = 1; UPDATE parent SET id = 3 WHERE id = 2",
    // One row leaves the filtered rows, and one enters them.
    "UPDATE parent SET code = 30 WHERE id = 1; UPDATE parent SET code = 2 WHERE id = 3",
    "DELETE FROM parent WHERE id = 3",
    "INSERT INTO event VALUES (1, 1, 'a'); INSERT INTO event VALUES (2, 7, 'b'); INSERT INTO event VALUES (200, 1, 'c')",
    "UPDATE event SET day = 8 WHERE id = 1; UPDATE event SET what = 'd' WHERE id = 2",
    "TRUNCATE early",
    "TRUNCATE event",
    "SELECT pg_logical_emit_message(true, 'prefix', 'within'); UPDATE own SET s = NULL",
    "SELECT pg_logical_emit_message(false, 'prefix', 'alone')",
    "ALTER TABLE own DROP p, ADD n int DEFAULT 4; UPDATE own SET m = 'sad'",
    "ALTER PUBLICATION low SET TABLE parent (code, note) WHERE (code > 10); UPDATE parent SET note = 'e'",
    "TRUNCATE parent RESTART IDENTITY CASCADE",
];

async fn servers() -> (Postgres, Grid) {
    tokio::join!(Postgres::start_with(&["wal_level=logical"]), Grid::start_with(single()))
}

/// The messages without positions, times and OIDs. Definitions appear where they are used, since a server may repeat
/// them.
async fn messages(session: &mut Session, options: &str) -> Vec<String> {
    let query = format!(
        "SELECT data FROM pg_logical_slot_peek_binary_changes('s', NULL, NULL, 'proto_version', '1', {options})"
    );
    let (mut relations, mut types, mut lines) = (HashMap::new(), HashMap::new(), Vec::new());
    for row in session.client().await.unwrap().query(&query, &[]).await.unwrap() {
        match Message::decode(Bytes::from(row.get::<_, Vec<u8>>(0))).unwrap() {
            Message::Begin { .. } => lines.push("begin".to_owned()),
            Message::Commit { .. } => lines.push("commit".to_owned()),
            Message::Type { oid, schema, name } => drop(types.insert(oid, format!("{schema}.{name}"))),
            Message::Relation(relation) => {
                let columns = Vec::from_iter(relation.columns.iter().map(|column| {
                    let ty = types.get(&column.type_oid).cloned().unwrap_or(column.type_oid.to_string());
                    (column.name.clone(), column.is_identity, ty, column.modifier)
                }));
                let definition = format!("{}.{} {} {columns:?}", relation.schema, relation.name, relation.identity);
                relations.insert(relation.oid, definition);
            }
            Message::Change { relation, change, is_whole } => {
                lines.push(format!("{} {is_whole} {change:?}", relations[&relation]));
            }
            Message::Truncate { relations: oids, cascade, restart_identity } => {
                let tables = Vec::from_iter(oids.iter().map(|oid| &relations[oid]));
                lines.push(format!("truncate {tables:?} {cascade} {restart_identity}"));
            }
            Message::Logical { is_transactional, prefix, content, .. } => {
                lines.push(format!("{is_transactional} {prefix} {content:?}"));
            }
            Message::Origin { .. } => panic!("nothing has an origin"),
        }
    }
    lines
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn pgoutput_messages_match_postgresql() {
    let (postgres, grid) = servers().await;
    let mut sessions = [postgres.gateways().only(0), grid.session(1)];
    for sql in [SCHEMA, "SELECT pg_create_logical_replication_slot('s', 'pgoutput')"].into_iter().chain(CHANGES) {
        for session in &mut sessions {
            session.batch(sql).await.expect(sql);
        }
    }
    let [theirs, ours] = &mut sessions;
    for options in ["'everything'", "'root'", "'low'", "'Low, \"inserts\"'", "'everything', 'binary', 'true'"] {
        let options = format!("'publication_names', {options}");
        let (mut expected, mut found) = (messages(theirs, &options).await, messages(ours, &options).await);
        // The binary format of an array has the OID of its element type.
        [&mut expected, &mut found]
            .into_iter()
            .for_each(|lines| lines.retain(|it| !(it.contains("own") && it.contains("Binary"))));
        assert!(expected.len() > 8, "{options}: {expected:?}");
        expected.iter().zip(&found).for_each(|(expected, found)| assert_eq!(found, expected, "{options}"));
        assert_eq!(found.len(), expected.len(), "{options}");
    }
    // A transactional message follows the row changes of its transaction here.
    let options = "'publication_names', 'root', 'messages', 'true'";
    assert_eq!(messages(ours, options).await, messages(theirs, options).await);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_commands_of_the_manual_stream_changes_out() {
    let (postgres, grid) = servers().await;
    let page = std::fs::read_to_string("../docs/operating/streaming.md").unwrap();
    let blocks = Vec::from_iter(page.split("```sh\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)));
    let url = |gateways: Gateways| format!("postgres://quorate@127.0.0.1:{}/demo", gateways.ports[0]);
    let run = async |block: &str| {
        let mut shell = tokio::process::Command::new("bash");
        shell
            .args(["-euo", "pipefail", "-c", block])
            .env("GRID", url(grid.gateways()))
            .env("REPLICA", url(postgres.gateways()));
        let output = tokio::time::timeout(2 * SETTLE, shell.kill_on_drop(true).output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{block}{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let [prepare, watch, subscribe, unsubscribe] = blocks[..] else { panic!("the page has {} blocks", blocks.len()) };
    run(prepare).await;
    let shown = page.split_once("```text\n").unwrap().1.split_once("```").unwrap().0;
    assert!(run(watch).await.contains(shown));
    run(subscribe).await;
    grid.session(1)
        .batch("INSERT INTO orders VALUES (2, 'cake'); UPDATE orders SET item = 'coffee' WHERE id = 1")
        .await
        .unwrap();
    eventually("the subscriber has the rows", SETTLE, async || {
        let items =
            postgres.gateways().only(0).value("SELECT concat(string_agg(item, ' ' ORDER BY id)) FROM orders").await?;
        ensure!(items == "coffee cake", "{items}");
        Ok(())
    })
    .await;
    run(unsubscribe).await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM pg_replication_slots").await.unwrap(), 0);
    grid.finish().await;
}
