//! Random triggers fire for the same rows, with the same transition tables, as in PostgreSQL.
//!
//! Each seed draws the actions of the foreign keys and a set of triggers, and runs every statement once. The order of
//! rows is unspecified, so events are compared as sorted lists. `QUORATE_RUNS` sets the number of seeds.

use std::fmt::Write as _;

use futures::SinkExt as _;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::Session;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// The argument of `note` says which transition tables its trigger has.
const LOG: &str = "CREATE TABLE log (event text);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE gone text; come text;
    BEGIN
        IF TG_ARGV[0] LIKE '%OLD%' THEN SELECT string_agg(o::text, '' ORDER BY o::text) INTO gone FROM o; END IF;
        IF TG_ARGV[0] LIKE '%NEW%' THEN SELECT string_agg(n::text, '' ORDER BY n::text) INTO come FROM n; END IF;
        INSERT INTO log VALUES (concat_ws(' ', TG_TABLE_NAME, TG_NAME, 'old', OLD, 'new', NEW, '[', gone, '>', come));
        IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;
        RETURN NEW;
    END $$";

/// Each `?` is a random referential action. Actions move rows between the partitions of `moving`.
const SCHEMA: &str = "CREATE TABLE ref (id int PRIMARY KEY);
    CREATE TABLE plain (id int PRIMARY KEY, a int REFERENCES ref ON UPDATE ? ON DELETE ?,
        b int DEFAULT 9 REFERENCES ref ON UPDATE ? ON DELETE ?, v int, sum int GENERATED ALWAYS AS (a + b) STORED);
    CREATE TABLE parent (id int PRIMARY KEY, a int REFERENCES ref ON UPDATE ? ON DELETE ?, b int, v int);
    CREATE TABLE child (own int DEFAULT 7, PRIMARY KEY (id), FOREIGN KEY (b) REFERENCES ref ON UPDATE ? ON DELETE ?)
        INHERITS (parent);
    CREATE TABLE grandchild () INHERITS (child);
    CREATE TABLE low (v int, b int, a int, id int NOT NULL);
    CREATE TABLE split (id int PRIMARY KEY, a int REFERENCES ref ON UPDATE ? ON DELETE ?,
        b int REFERENCES ref ON UPDATE ? ON DELETE ?, v int) PARTITION BY RANGE (id);
    ALTER TABLE split ATTACH PARTITION low FOR VALUES FROM (0) TO (3);
    CREATE TABLE middle PARTITION OF split FOR VALUES FROM (3) TO (100) PARTITION BY RANGE (id);
    CREATE TABLE high PARTITION OF middle DEFAULT;
    ALTER TABLE middle ADD FOREIGN KEY (v) REFERENCES ref ON UPDATE ? ON DELETE ?;
    CREATE TABLE moving (id int, a int REFERENCES ref ON UPDATE ? ON DELETE ?, b int, v int) PARTITION BY LIST (a);
    CREATE TABLE first PARTITION OF moving FOR VALUES IN (1, 2);
    CREATE TABLE rest PARTITION OF moving DEFAULT;
    INSERT INTO ref VALUES (1), (2), (3), (4), (8), (9);
    INSERT INTO plain VALUES (1, 1, 1, 8), (2, 1, 2, 8), (3, 3, 3, 8), (4, 2, NULL, 2);
    INSERT INTO parent SELECT id, a, b, v FROM plain WHERE id < 3;
    INSERT INTO child SELECT id, a, b, v FROM plain WHERE id = 3;
    INSERT INTO grandchild SELECT id, a, b, v FROM plain WHERE id = 4;
    INSERT INTO split SELECT id, a, b, v FROM plain;
    INSERT INTO moving SELECT id, a, b, v FROM plain;";

/// Each table, and whether its row triggers may have transition tables.
const TABLES: [(&str, bool); 11] = [
    ("plain", true),
    ("parent", true),
    ("child", false),
    ("grandchild", false),
    ("split", false),
    ("low", false),
    ("middle", false),
    ("high", false),
    ("moving", false),
    ("first", false),
    ("rest", false),
];

/// `@` is a table, and `#` one of its descendants or else itself.
const CHANGES: [&str; 10] = [
    "INSERT INTO @ (id, a) VALUES (0, 1), (7, 3)",
    "UPDATE @ SET v = 9",
    "UPDATE @ SET id = id + 10 WHERE id <> 2",
    "DELETE FROM @ WHERE id <> 2",
    "DELETE FROM @ WHERE false",
    "INSERT INTO @ (id, a) VALUES (1, 2), (7, 3) ON CONFLICT (id) DO UPDATE SET a = excluded.a",
    "MERGE INTO @ t USING (VALUES (1), (2), (3), (4), (7)) s (id) ON t.id = s.id WHEN MATCHED AND s.id % 2 = 0 \
     THEN DELETE WHEN MATCHED THEN UPDATE SET v = 9 WHEN NOT MATCHED THEN INSERT (id) VALUES (s.id)",
    "COPY @ (id, a) FROM STDIN",
    "WITH other AS (UPDATE # SET b = 8 WHERE id = 3) UPDATE @ SET b = 9 WHERE id <> 3",
    "WITH other AS (DELETE FROM @ WHERE id <> 3) DELETE FROM # WHERE id = 3",
];

/// No row references two of the keys that one statement changes, since the order of those is unspecified.
const CASCADES: [&str; 6] = [
    "UPDATE ref SET id = id + 10 WHERE id IN (1, 3)",
    "UPDATE ref SET id = 12 WHERE id = 2",
    "UPDATE ref SET id = 14 WHERE id = 4",
    "DELETE FROM ref WHERE id IN (1, 3)",
    "DELETE FROM ref WHERE id = 2",
    "DELETE FROM ref WHERE id = 4",
];

fn random_schema(rng: &mut StdRng) -> String {
    let mut parts = SCHEMA.split('?');
    let mut sql = parts.next().unwrap().to_owned();
    for part in parts {
        write!(sql, "{}{part}", ["CASCADE", "CASCADE", "SET NULL", "SET DEFAULT"].choose(rng).unwrap()).unwrap();
    }
    for (table, has_row_transitions) in TABLES {
        for event in ["INSERT", "UPDATE", "UPDATE OF", "DELETE"] {
            for (time, level) in [("BEFORE", "ROW"), ("AFTER", "ROW"), ("BEFORE", "STATEMENT"), ("AFTER", "STATEMENT")]
            {
                let may_collect = time == "AFTER" && (level == "STATEMENT" || has_row_transitions);
                let transitions = match event {
                    _ if !may_collect || rng.random_bool(0.2) => "",
                    "INSERT" => "REFERENCING NEW TABLE AS n",
                    "UPDATE" => "REFERENCING OLD TABLE AS o NEW TABLE AS n",
                    "DELETE" => "REFERENCING OLD TABLE AS o",
                    _ => "",
                };
                // With several updates in a statement, PostgreSQL tests only the first or the last for these columns.
                let event = event.replace("OF", if time == "BEFORE" { "OF a" } else { "OF b" });
                if rng.random_bool(if time == "AFTER" { 0.6 } else { 0.3 }) {
                    let name = format!("\"{time} {event} {level} of {table}\"");
                    let call = format!("FOR EACH {level} EXECUTE FUNCTION note('{transitions}')");
                    write!(sql, "CREATE TRIGGER {name} {time} {event} ON {table} {transitions} {call};").unwrap();
                }
            }
        }
    }
    sql
}

/// The sorted events of a statement, which is rolled back, or its SQLSTATE.
async fn events(session: &mut Session, statement: &str) -> Result<Vec<String>, String> {
    session.batch("SAVEPOINT before").await.unwrap();
    let mut done = Ok(());
    if statement.starts_with("COPY") {
        let mut sink = std::pin::pin!(session.client().await.unwrap().copy_in(statement).await.unwrap());
        sink.send(&b"0\t1\n7\t3\n"[..]).await.unwrap();
        sink.finish().await.unwrap();
    } else {
        done = session.batch(statement).await.map_err(|failure| failure.code().unwrap().to_owned());
    }
    let rows = if done.is_ok() { session.rows("TABLE log").await.unwrap() } else { Vec::new() };
    session.batch("ROLLBACK TO before").await.unwrap();
    let mut events = Vec::from_iter(rows.into_iter().flatten().flatten());
    events.sort();
    done.map(|()| events)
}

/// The events that occur more often in `one` than in `other`.
fn surplus<'a>(one: &'a [String], other: &[String]) -> Vec<&'a String> {
    let count = |all: &[String], event: &String| all.iter().filter(|it| *it == event).count();
    one.iter().filter(|event| count(one, event) > count(other, event)).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn random_triggers_see_the_same_rows_as_in_postgresql() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let postgres = Postgres::start().await;
    let (mut ours, mut theirs) = (grid.session(1), postgres.gateways().session(0));
    let mut statements = Vec::from(CASCADES.map(str::to_owned));
    for (table, descendant) in [("plain", "plain"), ("parent", "child"), ("split", "high")] {
        statements.extend(CHANGES.map(|change| change.replace('@', table).replace('#', descendant)));
    }
    let (mut report, mut compared) = (String::new(), 0);
    for seed in 0..std::env::var("QUORATE_RUNS").map_or(3, |runs| runs.parse().unwrap()) {
        let schema = format!("BEGIN; {LOG}; {}", random_schema(&mut StdRng::seed_from_u64(seed)));
        ours.batch(&schema).await.unwrap();
        theirs.batch(&schema).await.unwrap();
        for statement in &statements {
            let (here, there) = (events(&mut ours, statement).await, events(&mut theirs, statement).await);
            compared += there.as_ref().unwrap().len();
            match (here, there) {
                (Ok(here), Ok(there)) if here == there => {}
                (Ok(here), Ok(there)) => {
                    let (extra, missing) = (surplus(&here, &there), surplus(&there, &here));
                    writeln!(report, "seed {seed}: {statement}\n  extra: {extra:?}\n  missing: {missing:?}").unwrap();
                }
                (here, _) => writeln!(report, "seed {seed}: {statement}\n  {here:?}").unwrap(),
            }
        }
        ours.batch("ROLLBACK").await.unwrap();
        theirs.batch("ROLLBACK").await.unwrap();
    }
    assert!(report.is_empty(), "{report}");
    assert!(compared > 200, "only {compared} events were compared");
    grid.finish().await;
}
