//! Foreign keys are enforced alike whether the removed keys and their children fit into memory or spill.

use std::sync::Arc;

use futures::executor::block_on;
use quorate_sql::memory::MemoryDatabase;

use super::{YieldingTimer, run, scratch, session_with_memory};

/// Parents up to 21,000 have a child each, some have two, and those from 22,001 on have one too.
const TABLES: &str = "
    CREATE TABLE parent (a int, b text, id int PRIMARY KEY, UNIQUE (a, b));
    INSERT INTO parent SELECT i, 'b' || i % 2, i FROM generate_series(1, 23000) i;
    CREATE TABLE child (id int PRIMARY KEY, a int DEFAULT 23000, b text DEFAULT 'b0');
    INSERT INTO child SELECT id, a, b FROM parent WHERE id NOT BETWEEN 21001 AND 22000;
    INSERT INTO child SELECT -id, a, b FROM parent WHERE id <= 500";
const CHILDREN: &str = "SELECT count(*) || ' ' || count(a) || ' ' || count(*) FILTER (WHERE a = abs(id)) FROM child";
const DELETE: &str = "DELETE FROM parent WHERE id <= 22000";
const SHIFT: &str = "UPDATE parent SET a = a + 2 WHERE id <= 21500";

/// Runs statements under a foreign key with these options. `wanted` is their SQLSTATE, or else the number of children,
/// of those with a parent, and of those with their original parent.
fn check(cases: &[(&str, &str, &str)]) {
    let scratch = scratch();
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 64 << 20);
    block_on(run(session, TABLES)).unwrap();
    for (options, sql, wanted) in cases {
        let key = format!("ALTER TABLE child ADD FOREIGN KEY (a, b) REFERENCES parent (a, b) {options}");
        for kb in [0, 64] {
            let script = format!(
                "BEGIN; {key}; SET LOCAL quorate.work_memory = {kb}; {sql}; SET CONSTRAINTS ALL IMMEDIATE; {CHILDREN}"
            );
            let outcome = block_on(run(session, &script)).map_or_else(|it| it.code.to_string(), |it| format!("{it:?}"));
            assert!(outcome.contains(wanted), "{options}; {sql}; {kb} kB: {outcome}");
            block_on(run(session, "ROLLBACK")).unwrap();
            assert_eq!(scratch.spilled(), 0);
        }
    }
}

#[test]
fn actions_reach_every_child_of_many_parents() {
    check(&[
        ("ON DELETE CASCADE", DELETE, "1000 1000 1000"),
        ("ON DELETE SET NULL", DELETE, "22500 1000 1000"),
        ("ON DELETE SET DEFAULT", DELETE, "22500 22500 1000"),
        ("ON DELETE SET DEFAULT", "DELETE FROM parent", "23503"),
        // Few parents, and two actions for each of more children than fit into one chunk.
        (
            "ON DELETE SET NULL (b), ADD FOREIGN KEY (a) REFERENCES parent (id) ON DELETE SET NULL",
            "DELETE FROM parent WHERE id <= 3000; DELETE FROM child WHERE a IS NULL AND b IS NULL",
            "19000 19000 19000",
        ),
        // Each new key is the old key of another parent, whose children must not move twice.
        (
            "ON UPDATE CASCADE",
            "UPDATE parent SET a = a + 2; UPDATE child SET a = a - 2 WHERE a > 4",
            "22500 22500 22496",
        ),
    ]);
}

#[test]
fn checks_find_one_child_among_many_removed_parents() {
    let all_but_one = format!("DELETE FROM child WHERE id <> 20999; {DELETE}");
    let children_first = format!("DELETE FROM child WHERE id <= 22000; {DELETE}");
    let children_last = format!("{DELETE}; DELETE FROM child WHERE id <= 22000");
    let shifted = format!("DELETE FROM parent WHERE id IN (21501, 21502); DELETE FROM child WHERE a <= 2; {SHIFT}");
    check(&[
        ("", &all_but_one, "23503"),
        ("ON DELETE RESTRICT", &all_but_one, "23503"),
        ("DEFERRABLE INITIALLY DEFERRED", &all_but_one, "23503"),
        ("", &children_first, "1000 1000 1000"),
        ("ON DELETE RESTRICT", &children_first, "1000 1000 1000"),
        ("DEFERRABLE INITIALLY DEFERRED", &children_last, "1000 1000 1000"),
        // Other parents take over the removed keys, which only RESTRICT refuses.
        ("", &shifted, "22496 22496 22496"),
        ("ON UPDATE RESTRICT", &shifted, "23503"),
    ]);
}

#[test]
fn removed_keys_beyond_the_work_memory_need_disk_space() {
    let scratch = scratch();
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 64 << 20);
    let key = "ALTER TABLE child ADD FOREIGN KEY (a, b) REFERENCES parent (a, b)";
    block_on(run(session, &format!("{TABLES}; DELETE FROM child; {key}; SET quorate.work_memory = 64"))).unwrap();
    scratch.limit_spill(0);
    assert_eq!(block_on(run(session, DELETE)).unwrap_err().code.to_string(), "53100");
    block_on(run(session, "DELETE FROM parent WHERE id <= 19000")).unwrap();
}

#[test]
fn rows_with_new_primary_keys_spill_until_all_old_keys_are_free() {
    let scratch = scratch();
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 64 << 10);
    for placement in ["", "DUPLICATE"] {
        let shift = format!(
            "CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE) {placement};
             INSERT INTO t SELECT i, i FROM generate_series(1, 3000) i;
             UPDATE t SET id = id + 1"
        );
        block_on(run(session, &shift)).unwrap();
        let collision = block_on(run(session, "UPDATE t SET id = -(id % 2999)")).unwrap_err();
        assert_eq!(collision.code.to_string(), "23505");
        let count = "SELECT count(*) || ' rows' FROM t WHERE id = n + 1 AND n > 0; DROP TABLE t";
        assert!(format!("{:?}", block_on(run(session, count)).unwrap()).contains("3000 rows"), "{placement}");
        assert_eq!(scratch.spilled(), 0);
    }
}

#[test]
fn the_references_of_many_rows_with_new_primary_keys_are_all_checked() {
    let shift =
        |bad: i32| format!("UPDATE child SET id = id + 100000, a = CASE id WHEN {bad} THEN 0 ELSE 2 END, b = 'b0'");
    check(&[("", &shift(0), "22500 22500 0"), ("", &shift(7), "23503"), ("INITIALLY DEFERRED", &shift(7), "23503")]);
}

#[test]
fn rows_that_a_cascade_moves_to_other_partitions_spill() {
    let scratch = scratch();
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 16 << 10);
    let rotate = "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (0), (1), (2), (3);
        CREATE TABLE t (id int, n int REFERENCES parent ON UPDATE CASCADE, PRIMARY KEY (n, id)) PARTITION BY LIST (n);
        CREATE TABLE t01 PARTITION OF t FOR VALUES IN (0, 1); CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2);
        CREATE TABLE t3 (n int NOT NULL, id int NOT NULL); ALTER TABLE t ATTACH PARTITION t3 FOR VALUES IN (3);
        INSERT INTO t SELECT i, i % 4 FROM generate_series(1, 2000) i;
        CREATE TABLE seen (pairs bigint);
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO seen
            SELECT count(*) FROM before b JOIN after a USING (id) WHERE a.n = (b.n + 2) % 4; RETURN NULL; END';
        CREATE TRIGGER see AFTER UPDATE ON t REFERENCING OLD TABLE before NEW TABLE after EXECUTE FUNCTION see();
        UPDATE parent SET id = (id + 2) % 4;
        SELECT count(*) || ' moved, ' || (SELECT sum(pairs) FROM seen) || ' seen' FROM t WHERE n = (id + 2) % 4";
    let outcome = format!("{:?}", block_on(run(session, rotate)).unwrap());
    assert!(outcome.contains("2000 moved, 2000 seen"), "{outcome}");
    assert_eq!(scratch.spilled(), 0);
}
