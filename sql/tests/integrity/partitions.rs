//! A write relies only on the partitions that its rows reach; an INSERT even if its plan cannot tell which those are.

use futures::executor::block_on;
use quorate_sql::memory::MemoryDatabase;

use super::{run, session};

const PARTITIONS: u32 = 4;

/// The partitions whose DDL fails the open transaction of this statement.
async fn relied_on(statement: &str) -> Vec<u32> {
    let mut found = Vec::new();
    for changed in 0..PARTITIONS {
        let memory = MemoryDatabase::new();
        let (mut writer, mut admin) = (session(memory.clone()), session(memory));
        run(&mut writer, "CREATE TABLE t (k int PRIMARY KEY, v int) PARTITION BY LIST (k)").await.unwrap();
        for k in 0..PARTITIONS {
            run(&mut writer, &format!("CREATE TABLE t{k} PARTITION OF t FOR VALUES IN ({k})")).await.unwrap();
        }
        // The second run reuses the plan, and the partition that the first has bound.
        run(&mut writer, "PREPARE one (int) AS INSERT INTO t VALUES ($1, 0)").await.unwrap();
        run(&mut writer, &format!("BEGIN; {statement}; ROLLBACK; BEGIN; {statement}")).await.unwrap();
        run(&mut admin, &format!("ALTER TABLE t{changed} ADD CHECK (v > 0) NOT VALID")).await.unwrap();
        if let Err(error) = run(&mut writer, "COMMIT").await {
            assert!(error.is_retryable(), "{error}");
            found.push(changed);
        }
    }
    found
}

#[test]
fn an_insert_relies_only_on_the_partitions_of_its_rows() {
    for (statement, partitions) in [
        ("INSERT INTO t VALUES (1, 0)", &[1][..]),
        ("INSERT INTO t VALUES ((SELECT 2), 0)", &[2]),
        ("EXECUTE one (3)", &[3]),
        ("INSERT INTO t SELECT generate_series(0, 2, 2), 0", &[0, 2]),
        ("INSERT INTO t SELECT 1, 0 ON CONFLICT (k) DO UPDATE SET v = 0", &[1]),
    ] {
        assert_eq!(block_on(relied_on(statement)), partitions, "{statement}");
    }
}

#[test]
fn an_update_or_delete_relies_on_the_partitions_that_it_scans_unless_rows_may_move() {
    for (statement, partitions) in [
        ("UPDATE t SET v = 1 WHERE k = 1", &[1][..]),
        ("DELETE FROM t WHERE k IN (1, 3)", &[1, 3]),
        ("WITH gone AS (DELETE FROM t WHERE k = 3) UPDATE t SET v = 1 WHERE k = 1", &[1, 3]),
        ("UPDATE t SET k = k + 1 WHERE k = 1", &[0, 1, 2, 3]),
    ] {
        let statement = format!("INSERT INTO t VALUES (1, 0); {statement}");
        assert_eq!(block_on(relied_on(&statement)), partitions, "{statement}");
    }
}

#[test]
fn a_prepared_update_moves_rows_to_a_changed_partition_once_a_trigger_assigns_the_key() {
    let mut session = session(MemoryDatabase::new());
    let mut run = |sql| block_on(run(&mut session, sql)).map(drop).map_err(|error| error.code.as_str().to_owned());
    run("CREATE TABLE t (k int, v int) PARTITION BY LIST (k); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1);
         CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2); INSERT INTO t VALUES (1, 0);
         PREPARE one AS UPDATE t SET v = v + 1 WHERE k = 1; EXECUTE one;
         CREATE FUNCTION move() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.k = 2; RETURN NEW; END';
         CREATE TRIGGER move BEFORE UPDATE ON t1 FOR EACH ROW EXECUTE FUNCTION move()")
    .unwrap();
    run("BEGIN; EXECUTE one; ROLLBACK").unwrap();
    run("ALTER TABLE t2 ADD CHECK (v < 0)").unwrap();
    assert_eq!(run("EXECUTE one"), Err("23514".to_owned()));
}

#[test]
fn a_prepared_insert_follows_the_ddl_of_a_partition() {
    let mut session = session(MemoryDatabase::new());
    let mut run = |sql| block_on(run(&mut session, sql)).map(drop).map_err(|error| error.code.as_str().to_owned());
    run("CREATE TABLE t (k int, v int) PARTITION BY LIST (k); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1);
         PREPARE one (int, int) AS INSERT INTO t VALUES ($1, $2); EXECUTE one (1, 1);
         CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE EXCEPTION ''no''; END'")
    .unwrap();
    for (change, code) in [
        ("CREATE UNIQUE INDEX ON t1 (v)", "23505"),
        ("ALTER TABLE t1 ADD CHECK (v > 1) NOT VALID", "23514"),
        ("CREATE TRIGGER fail BEFORE INSERT ON t1 FOR EACH ROW EXECUTE FUNCTION fail()", "P0001"),
    ] {
        run(change).unwrap();
        assert_eq!(run("EXECUTE one (1, 1)"), Err(code.to_owned()), "{change}");
    }
}
