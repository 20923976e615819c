//! Conditions move into a stable SQL function in FROM, which still behaves like a call.

use quorate_sql::error::SqlState;

use super::reports::{answer, in_session};
use super::rows_read::analyze;
use super::run;

const SETUP: &str = "
    CREATE DOMAIN shop_id AS int CHECK (VALUE >= 0);
    CREATE TABLE item (id int PRIMARY KEY, shop shop_id, name varchar(10));
    INSERT INTO item SELECT g, g % 2, 'n' || g FROM generate_series(1, 500) g;
    CREATE FUNCTION items() RETURNS SETOF item STABLE LANGUAGE sql AS 'SELECT * FROM item';
    CREATE FUNCTION of_shop(shop int, suffix text DEFAULT '!') RETURNS TABLE (id int, label text) STABLE LANGUAGE sql
        AS 'SELECT id, name || $2 FROM items() WHERE shop = of_shop.shop';
    CREATE FUNCTION ids(low int) RETURNS SETOF int STABLE BEGIN ATOMIC SELECT id FROM item WHERE id >= low; END;
    CREATE FUNCTION down(n int) RETURNS SETOF int STABLE LANGUAGE sql
        AS 'SELECT n UNION ALL SELECT d FROM generate_series(1, least(n - 1, 1)) g, down(n - g) d';
    CREATE VIEW odd AS SELECT * FROM of_shop(1)";

#[test]
fn a_condition_on_the_result_uses_the_indexes_of_the_body() {
    in_session(async |session| {
        run(session, SETUP).await.unwrap();
        for (sql, expected) in [
            ("SELECT name FROM items() WHERE id = 7", r#"[[Text("n7")]]"#),
            ("SELECT i::text FROM items() i WHERE id = 7", r#"[[Text("(7,1,n7)")]]"#),
            ("SELECT label FROM of_shop(1) WHERE id IN (7, 8)", r#"[[Text("n7!")]]"#),
            ("SELECT b FROM of_shop(suffix => '?', shop => (SELECT 0)) s (a, b) WHERE a = 8", r#"[[Text("n8?")]]"#),
            ("WITH item AS (SELECT 1) SELECT label FROM odd WHERE id = 9", r#"[[Text("n9!")]]"#),
            ("SELECT i FROM ids(5) i WHERE i < 6", "[[Int32(5)]]"),
            ("SELECT max(id) FROM items() WHERE id < 3", "[[Int32(2)]]"),
        ] {
            assert_eq!(answer(session, sql).await.unwrap(), expected, "{sql}");
            let (read, plan) = analyze(session, sql).await;
            assert!((1..=4).contains(&read), "{plan}");
        }
        let unchecked = "CREATE FUNCTION bad() RETURNS SETOF item STABLE LANGUAGE sql
            AS 'SELECT id, -1, name FROM item'; SELECT * FROM bad()";
        assert_eq!(run(session, unchecked).await.unwrap_err().code, SqlState::CHECK_VIOLATION);
        assert_eq!(answer(session, "SELECT sum(d) FROM down(4) d").await.unwrap(), "[[Int64(10)]]");
    });
}

#[test]
fn an_inlined_function_keeps_its_privileges_and_follows_its_replacement() {
    in_session(async |session| {
        run(session, SETUP).await.unwrap();
        let count = "EXECUTE counted";
        run(session, "PREPARE counted AS SELECT count(*) FROM odd").await.unwrap();
        assert_eq!(answer(session, count).await.unwrap(), "[[Int64(250)]]");
        let replace = "CREATE OR REPLACE FUNCTION items() RETURNS SETOF item STABLE LANGUAGE sql
            AS 'SELECT * FROM item WHERE id < 4'";
        run(session, replace).await.unwrap();
        assert_eq!(answer(session, count).await.unwrap(), "[[Int64(2)]]");

        run(session, "CREATE ROLE reader").await.unwrap();
        run(session, "GRANT SELECT ON odd TO reader").await.unwrap();
        for (change, is_allowed) in [
            ("SELECT", false),
            ("GRANT SELECT ON item TO reader", true),
            ("REVOKE EXECUTE ON FUNCTION items FROM PUBLIC", false),
        ] {
            run(session, &format!("RESET ROLE; {change}; SET ROLE reader")).await.unwrap();
            let refusal = answer(session, count).await.err();
            assert_eq!(refusal, (!is_allowed).then_some(SqlState::INSUFFICIENT_PRIVILEGE), "{change}");
        }
    });
}

#[test]
fn definitions_do_not_depend_on_the_body_of_a_function_that_they_call() {
    in_session(async |session| {
        let setup = "CREATE TABLE t (n int);
            CREATE FUNCTION numbers() RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT n FROM t';
            CREATE VIEW v AS SELECT * FROM numbers() n; CREATE MATERIALIZED VIEW m AS SELECT * FROM numbers() n;
            CREATE FUNCTION total() RETURNS bigint RETURN (SELECT sum(n) FROM numbers() n JOIN v USING (n))";
        run(session, setup).await.unwrap();
        run(session, "DROP TABLE t").await.unwrap();
        assert_eq!(answer(session, "TABLE v").await, Err(SqlState::UNDEFINED_TABLE));
    });
}

#[test]
fn a_stable_function_still_cannot_write_or_lock_rows() {
    in_session(async |session| {
        let setup = "CREATE TABLE t (n int); INSERT INTO t VALUES (1); SET check_function_bodies = off;
            CREATE FUNCTION add() RETURNS int LANGUAGE sql AS 'INSERT INTO t VALUES (2) RETURNING n';
            CREATE VIEW adding AS SELECT add(); CREATE VIEW locking AS SELECT n FROM t FOR UPDATE";
        run(session, setup).await.unwrap();
        for body in ["TABLE adding", "TABLE locking", "WITH gone AS (DELETE FROM t RETURNING n) TABLE gone"] {
            let create = format!("CREATE OR REPLACE FUNCTION f() RETURNS SETOF int STABLE LANGUAGE sql AS '{body}'");
            run(session, &create).await.unwrap();
            assert_eq!(answer(session, "SELECT * FROM f()").await, Err(SqlState::FEATURE_NOT_SUPPORTED), "{body}");
        }
    });
}

#[test]
fn a_function_in_a_policy_may_read_the_table_of_that_policy() {
    in_session(async |session| {
        run(session, "CREATE ROLE writer").await.unwrap();
        let setup = "CREATE TABLE t (n int); INSERT INTO t VALUES (1), (2), (3); GRANT ALL ON t TO writer;
            CREATE FUNCTION low() RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT n FROM t WHERE n < 3';
            CREATE POLICY reads ON t FOR SELECT USING (n > (SELECT 1));
            CREATE POLICY writes ON t FOR UPDATE USING (n IN (SELECT * FROM low()));
            ALTER TABLE t ENABLE ROW LEVEL SECURITY; SET ROLE writer";
        run(session, setup).await.unwrap();
        assert_eq!(answer(session, "UPDATE t SET n = n RETURNING n").await.unwrap(), "[[Int32(2)]]");
    });
}
