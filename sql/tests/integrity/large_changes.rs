//! The rows that a statement keeps for its CTEs, its triggers and the commit spill to disk, and give the same results.

use std::sync::Arc;

use futures::executor::block_on;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::scratch::Scratch;
use quorate_sql::session::Session;

use super::{YieldingTimer, run, scratch, session_with_memory};

const TABLES: &str = "
    CREATE TABLE t (id int PRIMARY KEY, n int, note text);
    INSERT INTO t SELECT i, i, md5(i::text) FROM generate_series(1, 3000) i;
    CREATE TABLE log (at serial PRIMARY KEY, what text, id int);
    CREATE FUNCTION log_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO log (what, id) VALUES (TG_NAME, coalesce(NEW.n - OLD.n, 0) + coalesce(OLD.id, NEW.id));
        RETURN NEW;
    END $$";

struct Fixture {
    scratch: Arc<Scratch>,
    session: Session,
}

impl Fixture {
    /// A session with 64 KiB of work memory.
    fn new(tables: &str) -> Fixture {
        let scratch = scratch();
        let session = session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 64 << 10);
        let mut fixture = Fixture { scratch, session };
        fixture.outcome(tables).unwrap();
        fixture
    }

    /// The last row's first value, or the SQLSTATE.
    fn outcome(&mut self, sql: &str) -> Result<String, String> {
        let rows = block_on(run(&mut self.session, sql)).map_err(|error| error.code.to_string())?;
        Ok(rows.last().and_then(|row| row[0].as_str()).unwrap_or_default().to_owned())
    }

    /// Checks that a script needs the disk, and what it gives with one.
    fn check(&mut self, sql: &str, wanted: Result<&str, &str>) {
        for (limit, wanted) in [(0, Err("53100")), (u64::MAX, wanted)] {
            self.scratch.limit_spill(limit);
            assert_eq!(self.outcome(&format!("BEGIN; {sql}")).as_deref().map_err(String::as_str), wanted, "{sql}");
            self.outcome("ROLLBACK").unwrap();
            assert_eq!(self.scratch.spilled(), 0, "{sql}");
        }
    }
}

#[test]
fn the_rows_of_a_data_modifying_cte_spill() {
    let mut fixture = Fixture::new(TABLES);
    let deleted = "WITH d AS (DELETE FROM t RETURNING *)";
    let archive = format!("{deleted} INSERT INTO log (what, id) SELECT note, id FROM d");
    let archived = "SELECT count(*) || ' ' || sum(id) FROM log WHERE what = md5(id::text)";
    fixture.check(&format!("{archive}; {archived}"), Ok("3000 4501500"));
    let read_twice = "SELECT (SELECT count(*) FROM d) || ' ' || (SELECT max(n) FROM d)";
    fixture.check(&format!("{deleted} {read_twice}"), Ok("3000 3000"));
    fixture.check(&format!("{deleted} SELECT note FROM d WHERE id = 3000"), Ok("e93028bdc1aacdfb3687181f2031765d"));
    let analyzed = block_on(run(&mut fixture.session, &format!("EXPLAIN ANALYZE {deleted} SELECT * FROM d"))).unwrap();
    assert!(format!("{:?}", analyzed[0]).contains("rows=3000"), "{analyzed:?}");
}

#[test]
fn a_row_that_another_part_has_changed_is_recognized_after_its_key_has_spilled() {
    let mut fixture = Fixture::new(TABLES);
    let parts = "CREATE TRIGGER b BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION log_row();
        WITH d AS (DELETE FROM t WHERE id <= 2990 RETURNING 1) UPDATE t SET n = 0 WHERE (SELECT count(*) FROM d) > 0;
        SELECT count(*) || ' ' || sum(n) FROM t";
    fixture.check(parts, Ok("10 0"));
}

#[test]
fn transition_tables_spill() {
    let mut fixture = Fixture::new(&format!(
        "{TABLES};
         CREATE FUNCTION log_sums() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             INSERT INTO log (what) SELECT (SELECT coalesce(sum(n), 0) FROM gone WHERE note = md5(id::text)) || ' ' || count(*)
                 || ' ' || coalesce(sum(n), 0) FROM added;
             RETURN NULL;
         END $$;
         CREATE TRIGGER a AFTER UPDATE ON t REFERENCING OLD TABLE gone NEW TABLE added EXECUTE FUNCTION log_sums()"
    ));
    fixture.check("UPDATE t SET n = 2; SELECT what FROM log", Ok("4501500 3000 6000"));
    assert_eq!(fixture.outcome("UPDATE t SET n = 2 WHERE id < 0; SELECT what FROM log").unwrap(), "0 0 0");
}

#[test]
fn deferred_trigger_events_spill_and_fire_once_in_order() {
    let trigger = |name: &str| {
        format!(
            "CREATE CONSTRAINT TRIGGER {name} AFTER INSERT OR UPDATE OR DELETE ON t INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION log_row()"
        )
    };
    let mut fixture = Fixture::new(&format!("{TABLES}; {}; {}", trigger("a"), trigger("b")));
    // Small statements, so that only the transaction's queue can spill.
    let each = |change: &str, first: u32, last: u32| {
        format!("DO $$ BEGIN FOR i IN {first}..{last} LOOP {change} WHERE id = i; END LOOP; END $$")
    };
    let script = [
        &each("UPDATE t SET n = n + 10000", 1, 600),
        "SAVEPOINT s",
        &each("DELETE FROM t", 1, 600),
        "SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK TO s",
        &each("DELETE FROM t", 601, 900),
        "SET CONSTRAINTS b IMMEDIATE; INSERT INTO t VALUES (-1, 0, ''); SET CONSTRAINTS ALL IMMEDIATE",
        "SET CONSTRAINTS ALL IMMEDIATE; SELECT string_agg(what || id, ' ' ORDER BY at) FROM log",
    ];
    let events = |name| (10_001..=10_600).chain(601..=900).chain([-1]).map(move |id| format!("{name}{id}"));
    fixture.check(&script.join("; "), Ok(&Vec::from_iter(events("b").chain(events("a"))).join(" ")));
}

#[test]
fn values_that_wait_for_a_constraint_check_spill() {
    let mut fixture = Fixture::new(
        "CREATE TABLE parent (id int PRIMARY KEY);
         CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent INITIALLY DEFERRED);
         CREATE TABLE list (id int PRIMARY KEY, next int REFERENCES list);
         CREATE TABLE pairs (id int PRIMARY KEY, n int UNIQUE INITIALLY DEFERRED)",
    );
    let check = "SET CONSTRAINTS ALL IMMEDIATE; SELECT 'passed'";
    let children = |count| format!("INSERT INTO child SELECT i, i FROM generate_series(1, {count}) i");
    let parents = "INSERT INTO parent SELECT id FROM child";
    let undone = "SAVEPOINT s; INSERT INTO child SELECT -i, -i FROM generate_series(1, 3000) i; ROLLBACK TO s";
    fixture.check(&format!("{}; {undone}; {parents}; {check}", children(25_000)), Ok("passed"));
    fixture.check(&format!("{}; {parents} WHERE id <> 24000; {check}", children(25_000)), Err("23503"));
    // A rollback makes the values pending again.
    let passed = format!("SAVEPOINT s; {parents}; {check}; ROLLBACK TO s");
    fixture.check(&format!("{}; {passed}; {check}", children(3000)), Err("23503"));
    // Each row references one that the statement writes much later.
    let list = |rows| format!("INSERT INTO list SELECT i, least(i + 24000, 48000) FROM generate_series(1, {rows}) i");
    fixture.check(&format!("{}; {check}", list(48_000)), Ok("passed"));
    fixture.check(&list(24_000), Err("23503"));
    let pairs = "INSERT INTO pairs SELECT i, i / 2 FROM generate_series(2, 3001) i";
    fixture.check(&format!("{pairs}; UPDATE pairs SET n = id; {check}"), Ok("passed"));
    fixture.check(&format!("{pairs}; UPDATE pairs SET n = -id WHERE id < 3000; {check}"), Err("23505"));
}

#[test]
fn the_keys_that_an_upsert_has_written_spill() {
    let mut fixture = Fixture::new(&format!(
        "{TABLES};
         CREATE TABLE p (id int PRIMARY KEY, n int) PARTITION BY HASH (id);
         CREATE TABLE p0 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 0);
         CREATE TABLE p1 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 1);
         INSERT INTO p SELECT id, n FROM t"
    ));
    for table in ["t", "p"] {
        // The ids from 2,001 to 4,000, and then `last`.
        let upsert = |last: u32, action: &str| {
            format!(
                "INSERT INTO {table} (id, n) SELECT CASE WHEN i > 4000 THEN {last} ELSE i END, -i
                     FROM generate_series(2001, 4001) i ON CONFLICT (id) DO {action};
                 SELECT count(*) || ' ' || count(*) FILTER (WHERE n = -id) FROM {table}"
            )
        };
        fixture.check(&upsert(4001, "UPDATE SET n = excluded.n"), Ok("4001 2001"));
        for repeated in [2001, 3001, 4000] {
            fixture.check(&upsert(repeated, "UPDATE SET n = excluded.n"), Err("21000"));
        }
        fixture.check(&upsert(3001, "NOTHING"), Ok("4000 1000"));
    }
}
