//! A query does not read the tables, or call the functions, on which its result does not depend.

use quorate_sql::session::Session;

use super::reports::{answer, in_session};
use super::rows_read::analyze;
use super::run;

/// `team` has one row for each `id` and `code`, and two for each value of `pair`, `partly` and `amount`.
const TABLES: &str = "
    CREATE TABLE player (id int PRIMARY KEY, team int, score int, status text, name bpchar);
    CREATE TABLE team (id int PRIMARY KEY, code varchar UNIQUE, pair int, partly int, amount numeric);
    CREATE INDEX ON player (team); CREATE INDEX ON player (status); CREATE INDEX ON player (name);
    CREATE UNIQUE INDEX ON team (partly) WHERE id <= 500;
    CREATE UNIQUE INDEX ON team (pair, code);
    INSERT INTO player SELECT g, g, g * 7 % 2000, 'done', 'p' || g FROM generate_series(1, 2000) g;
    INSERT INTO team SELECT g, g, g % 500, g % 500, round(g % 500, g / 501) FROM generate_series(1, 1000) g;
    CREATE FUNCTION counted(v int) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN
        PERFORM set_config('test.calls', (current_setting('test.calls')::int + 1)::text, false); RETURN v; END $$;
    CREATE FUNCTION changing(v int) RETURNS int VOLATILE LANGUAGE plpgsql AS 'BEGIN RETURN counted(v); END';
    CREATE VIEW scored AS SELECT id, team, score, status, counted(score) AS points FROM player;
    SET test.calls = 0;
    ANALYZE";

/// Checks the answer of each query, which is one integer, and the most rows that it may read.
fn assert_reads(queries: &[(i64, u64, &str)]) {
    in_session(async |session| {
        run(session, TABLES).await.unwrap();
        let mut failures = Vec::new();
        for (expected, most, sql) in queries {
            let value = run(session, sql).await.expect(sql)[0][0].as_i64();
            let (read, plan) = analyze(session, sql).await;
            if value != Some(*expected) || read > *most {
                failures.push(format!("{sql}\nreturned {value:?} and read {read}, not {expected} and {most}:\n{plan}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    });
}

/// The answer of a query, and the number of times that it has called `counted`.
async fn with_calls(session: &mut Session, sql: &str) -> (String, i64) {
    run(session, "SET test.calls = 0").await.unwrap();
    let rows = answer(session, sql).await.expect(sql);
    (rows, run(session, "SELECT current_setting('test.calls')::int").await.unwrap()[0][0].as_i64().unwrap())
}

#[test]
fn an_unused_left_join_is_removed_if_it_cannot_repeat_rows() {
    assert_reads(&[
        (2000, 2000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.id = p.team"),
        (2000, 2000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.code = p.status AND t.pair > 3"),
        (
            2000,
            2000,
            "SELECT count(*) FROM player p LEFT JOIN team t ON t.id = p.team LEFT JOIN team u ON u.id = t.pair",
        ),
        (
            2000,
            2000,
            "SELECT count(*) FROM player LEFT JOIN (SELECT pair, sum(id) FROM team GROUP BY 1) t ON pair = team",
        ),
        (
            1,
            2,
            "SELECT count(*) FROM (SELECT p.*, code FROM player p LEFT JOIN team t ON t.id = team) v WHERE team = 7",
        ),
        (1, 150, "SELECT count(*) FROM (SELECT DISTINCT status FROM player LEFT JOIN team ON pair = team LIMIT 1) q"),
        // These joins repeat rows, or are read.
        (2499, 3000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.pair = p.team"),
        (2499, 3000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.partly = p.team"),
        (2499, 3000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.id % 500 = p.team"),
        (2499, 3000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.pair = p.team AND t.id = t.id + 0"),
        (2499, 3000, "SELECT count(*) FROM player LEFT JOIN (SELECT DISTINCT pair, id FROM team) t ON pair = team"),
        (1000, 3000, "SELECT count(t.id) FROM player p LEFT JOIN team t ON t.id = p.team"),
        (1000, 3000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.id = p.team WHERE t.id IS NULL"),
        (1000, 3000, "SELECT count(*) FROM player p LEFT JOIN team t ON t.id = p.team, generate_series(t.id, t.id)"),
    ]);
}

#[test]
fn distinct_stops_early_over_groups_windows_and_calls_that_it_does_not_read() {
    assert_reads(&[
        (1, 150, "SELECT count(*) FROM (SELECT DISTINCT status FROM scored LIMIT 1) q"),
        (
            1,
            150,
            "SELECT count(*) FROM (SELECT DISTINCT status FROM (SELECT status, max(id) FROM player GROUP BY status, team) g \
             WHERE status = 'done' LIMIT 1) q",
        ),
        (
            1,
            150,
            "SELECT count(*) FROM (SELECT DISTINCT status FROM (SELECT *, rank() OVER (ORDER BY team) FROM player) w \
             LIMIT 1) q",
        ),
        // The grouping keeps only one of 1 and 1.0.
        (
            500,
            1000,
            "SELECT count(*) FROM (SELECT DISTINCT amount::text FROM (SELECT amount FROM team GROUP BY 1) g) q",
        ),
    ]);
}

#[test]
fn a_join_with_an_empty_side_does_not_read_the_other_side() {
    let never = "current_setting('TimeZone') = 'none'";
    assert_reads(&[
        (0, 0, "SELECT count(*) FROM player p JOIN team t ON t.amount = p.id WHERE p.team IS NULL"),
        (
            0,
            2,
            "SELECT count(*) FROM player p JOIN team t ON t.amount = p.id WHERE p.team = 7 AND p.status = 'done' AND score < 0",
        ),
        (
            0,
            0,
            &format!(
                "SELECT count(*) FROM team JOIN (SELECT DISTINCT score FROM player WHERE {never}) p ON score = amount"
            ),
        ),
        (
            0,
            0,
            &format!(
                "SELECT count(*) FROM (SELECT DISTINCT ON (score) * FROM player) p JOIN team ON score = amount WHERE {never}"
            ),
        ),
        (
            1000,
            1000,
            &format!(
                "SELECT count(*) FROM team LEFT JOIN (SELECT * FROM player WHERE {never} LIMIT 5) p ON score = amount"
            ),
        ),
        (1000, 1000, &format!("SELECT count(*) FROM team, (SELECT count(*) FROM player WHERE {never}) p")),
    ]);
}

#[test]
fn a_false_condition_without_columns_keeps_the_subquery_of_in_from_running() {
    let (never, absent) = ("current_setting('TimeZone') = 'none'", "EXISTS (SELECT FROM team WHERE id = 0)");
    let changed = |statement: &str| format!("WITH c AS ({statement} RETURNING 1) SELECT count(*) FROM c");
    assert_reads(&[
        (0, 0, &format!("SELECT count(*) FROM player WHERE {never} AND team NOT IN (SELECT id FROM team)")),
        (0, 0, &format!("SELECT count(*) FROM player WHERE NOT (team IN (SELECT id FROM team)) AND {absent}")),
        (1000, 3000, &format!("SELECT count(*) FROM player WHERE team NOT IN (SELECT id FROM team) AND NOT {absent}")),
        (1000, 3000, &format!("SELECT count(*) FROM player WHERE team NOT IN (SELECT id FROM team) OR {absent}")),
        (0, 0, &changed(&format!("DELETE FROM player WHERE team IN (SELECT id FROM team) AND {never}"))),
        (
            2,
            1010,
            &changed(&format!(
                "UPDATE player SET score = 0 WHERE NOT {never} AND id IN (SELECT id FROM team WHERE amount = 7)"
            )),
        ),
    ]);
}

#[test]
fn the_calls_of_a_view_run_only_for_the_rows_of_a_limit() {
    in_session(async |session| {
        run(session, TABLES).await.unwrap();
        for (calls, template) in [
            (10, "SELECT points, counted(id) FROM V ORDER BY score DESC LIMIT 5"),
            (5, "SELECT points + 1 FROM V WHERE score % 2 = 0 ORDER BY score DESC LIMIT 5 OFFSET 3"),
            (5, "SELECT points, code FROM V LEFT JOIN team t ON t.id = team ORDER BY score DESC LIMIT 5"),
            (5, "SELECT points, code FROM team t JOIN V ON t.id = team ORDER BY score DESC LIMIT 5"),
            (2000, "SELECT id FROM V ORDER BY points + 1 DESC LIMIT 5"),
            (2000, "SELECT id FROM V WHERE points < 7 ORDER BY score DESC LIMIT 5"),
            (
                2000,
                "SELECT t.id, points FROM team t LEFT JOIN V ON score = t.id + 1997 ORDER BY t.amount, t.id LIMIT 9",
            ),
        ] {
            let sql = template.replace(" V ", " scored ");
            let reference = format!("WITH whole AS MATERIALIZED (TABLE scored) {}", template.replace(" V ", " whole "));
            let (rows, called) = with_calls(session, &sql).await;
            assert_eq!(rows, with_calls(session, &reference).await.0, "{sql}");
            assert!(called <= calls, "{called} calls: {sql}");
        }
        let volatile = "SELECT c + 1 FROM (SELECT score, changing(id) c FROM player) v ORDER BY score LIMIT 5";
        assert_eq!(with_calls(session, volatile).await.1, 2000);
    });
}

#[test]
fn a_volatile_condition_is_checked_only_until_the_first_rows_are_found() {
    in_session(async |session| {
        run(session, TABLES).await.unwrap();
        let passing = "FROM player WHERE changing(id) % 2 = 1";
        let max = with_calls(session, &format!("SELECT max(team) {passing}")).await;
        assert_eq!(max, ("[[Int32(1999)]]".to_owned(), 2));
        let ranked =
            format!("SELECT id FROM (SELECT id, row_number() OVER (ORDER BY team) r {passing}) q WHERE r <= 2");
        assert_eq!(with_calls(session, &ranked).await, ("[[Int32(1)], [Int32(3)]]".to_owned(), 3));
        // Two searches would check some rows twice.
        assert_eq!(with_calls(session, &format!("SELECT min(team), max(team) {passing}")).await.1, 2000);
    });
}

#[test]
fn a_pattern_passes_distinct_on_unless_it_sees_trailing_blanks() {
    let names = "SELECT count(*) FROM (SELECT DISTINCT ON (name) * FROM player ORDER BY name, id) v WHERE name";
    assert_reads(&[(11, 25, &format!("{names} LIKE 'p123%'")), (11, 25, &format!("{names} ~ '^p123'"))]);
    in_session(async |session| {
        run(session, TABLES).await.unwrap();
        run(session, "INSERT INTO player (id, name) VALUES (3000, 'p123 ')").await.unwrap();
        run(session, &format!("PREPARE matching AS {names} LIKE $1")).await.unwrap();
        for (pattern, matches) in [("p123%", 11), ("p123 %", 0), ("p123_%", 10), ("p123_", 10), ("p123%", 11)] {
            for sql in [format!("{names} LIKE '{pattern}'"), format!("EXECUTE matching ('{pattern}')")] {
                assert_eq!(answer(session, &sql).await, Ok(format!("[[Int64({matches})]]")), "{sql}");
            }
        }
        assert_eq!(answer(session, &format!("{names} ~ '^p123.'")).await.unwrap(), "[[Int64(10)]]");
        assert!(analyze(session, "EXECUTE matching ('p123%')").await.0 <= 25);
    });
}
