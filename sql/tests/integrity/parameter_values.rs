//! Prepared statements are planned with the values of their parameters where those matter, and only there.

use std::sync::Arc;

use quorate_sql::error::Error;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::{Execution, Prepared, Row, Session};
use quorate_sql::value::Value;

use super::rows_read::analyze;
use super::{run, session};

/// Of 4,000 orders, 8 are pending and half belong to tenant 0. Of 2,000 jobs, 100 are ready.
const SHOP: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, ref text UNIQUE, tenant int, usr int, status text, created int);
    CREATE TABLE line (orders int, number int, quantity int, PRIMARY KEY (orders, number));
    CREATE TABLE job (id int PRIMARY KEY, state text, run_at int);
    CREATE TABLE person (id int PRIMARY KEY, boss int);
    INSERT INTO orders SELECT g, 'r' || g, g % 2 * (g % 400), g % 1000,
        CASE g % 500 WHEN 0 THEN 'pending' ELSE 'done' END, g FROM generate_series(1, 4000) g;
    INSERT INTO line SELECT g, 1, g % 7 FROM generate_series(1, 4000) g;
    INSERT INTO job SELECT g, CASE g % 20 WHEN 0 THEN 'ready' ELSE 'done' END, g FROM generate_series(1, 2000) g;
    INSERT INTO person SELECT g, (g + 1) % 1000 FROM generate_series(0, 999) g;
    CREATE INDEX ON orders (status);
    CREATE INDEX ON orders (tenant);
    CREATE INDEX ON orders (usr);
    CREATE INDEX ON orders (created);
    CREATE INDEX ON job (run_at) WHERE state = 'ready'";

const NEWEST: &str = "SELECT * FROM orders WHERE tenant = $1 ORDER BY created DESC LIMIT 20";
const QUEUE: &str = "SELECT * FROM job WHERE state = $1 ORDER BY run_at LIMIT 5";
const SEARCH: &str = "SELECT * FROM orders WHERE ($1::int IS NULL OR usr = $1) AND ($2::text IS NULL OR status = $2)";

fn with_shop(test: impl AsyncFnOnce(&mut Session)) {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let mut session = session(MemoryDatabase::default());
        run(&mut session, SHOP).await.unwrap();
        // A sample of uncommitted rows has no values.
        run(&mut session, "ANALYZE").await.unwrap();
        test(&mut session).await;
    });
}

/// Runs a statement as the extended protocol does.
async fn execute(session: &mut Session, statement: &Arc<Prepared>, values: &[Value]) -> Result<Vec<Row>, Error> {
    let (mut execution, mut rows) = (session.execute(statement, values.to_vec(), true).await?, Vec::new());
    while let Execution::Rows(stream) = &mut execution
        && let Some(batch) = stream.next(session, usize::MAX).await?
    {
        rows.extend(batch);
    }
    session.sync().await?;
    Ok(rows)
}

fn int(value: i32) -> Value {
    Value::Int32(value)
}

fn literal(value: &Value) -> String {
    match (value.as_i64(), value.as_str()) {
        (Some(number), _) => number.to_string(),
        (_, Some(text)) => format!("'{text}'"),
        _ => "NULL".to_owned(),
    }
}

/// The rows that EXECUTE of `sql` reads, and its plan.
async fn analyze_execute(session: &mut Session, sql: &str, values: &[Value]) -> (u64, String) {
    run(session, &format!("DEALLOCATE ALL; PREPARE s AS {sql}")).await.expect(sql);
    analyze(session, &format!("EXECUTE s({})", values.iter().map(literal).collect::<Vec<_>>().join(", "))).await
}

#[test]
fn statements_read_what_their_values_need() {
    with_shop(async |session| {
        let joins: String = (1..11).map(|n| format!(" JOIN person p{n} ON p{n}.id = p{}.boss", n - 1)).collect();
        let long_join = format!("SELECT o.id FROM orders o JOIN person p0 ON p0.id = o.usr{joins} WHERE status = $1");
        let lines = "SELECT sum(quantity) FROM orders o JOIN line l ON l.orders = o.id WHERE created >= $1";
        let page = "SELECT * FROM orders WHERE usr < 20 ORDER BY created LIMIT $1";
        let cases = [
            (20, "SELECT * FROM orders WHERE status = $1", vec![Value::text("pending")]),
            (120, &long_join, vec![Value::text("pending")]),
            (250, NEWEST, vec![int(0)]),
            (50, NEWEST, vec![int(7)]),
            (110, QUEUE, vec![Value::text("ready")]),
            (10, SEARCH, vec![int(7), Value::Null]),
            (20, SEARCH, vec![Value::Null, Value::text("pending")]),
            (50, lines, vec![int(3990)]),
            (200, page, vec![Value::Int64(1)]),
            (10, "SELECT * FROM orders WHERE usr = coalesce($1, usr)", vec![int(7)]),
            (10, "SELECT * FROM orders WHERE CASE WHEN $1 < 0 THEN true ELSE usr = $1 END", vec![int(7)]),
            (20, "UPDATE orders SET usr = usr WHERE $1::int IS NULL OR usr = $1", vec![int(7)]),
        ];
        let mut failures = Vec::new();
        for (most, sql, values) in cases {
            let (read, plan) = analyze_execute(session, sql, &values).await;
            if !(1..=most).contains(&read) {
                failures.push(format!("{sql}\nread {read} rows, and may read {most}:\n{plan}"));
            }
            let statement = session.prepare(&format!("EXPLAIN ANALYZE {sql}"), &[]).await.expect(sql);
            let lines = execute(session, &statement, &values).await.expect(sql);
            let reads = format!("Storage Reads: rows={read} ");
            assert!(lines.iter().any(|line| line[0].as_str().unwrap().contains(&reads)), "{sql}: {lines:?}");
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));

        run(session, "SET plan_cache_mode = force_generic_plan").await.unwrap();
        assert_eq!(analyze_execute(session, QUEUE, &[Value::text("ready")]).await.0, 2000);
        run(session, "SET plan_cache_mode = force_custom_plan").await.unwrap();
        let (read, plan) = analyze_execute(session, QUEUE, &[Value::text("ready")]).await;
        assert!(read <= 110 && !plan.contains("$1"), "{plan}");
    });
}

/// The number of plans that are made while `sql` is prepared, and then runs with the values for each of 20 numbers.
async fn times_planned(session: &mut Session, sql: &str, values: fn(i32) -> Vec<Value>) -> u64 {
    let statement = session.prepare(sql, &[]).await.expect(sql);
    for n in 0..20 {
        execute(session, &statement, &values(n)).await.expect(sql);
    }
    statement.times_planned()
}

#[test]
fn similar_values_share_a_plan() {
    fn status(n: i32) -> Value {
        Value::text(if n % 2 == 0 { "pending" } else { "done" })
    }
    with_shop(async |session| {
        type Values = fn(i32) -> Vec<Value>;
        let key_read = "SELECT * FROM orders WHERE id = $1";
        let cases: [(u64, &str, Values); 11] = [
            (1, key_read, |n| vec![int(n)]),
            (1, "SELECT * FROM orders WHERE id = $1 AND ($2::text IS NULL OR status = $2)", |n| {
                vec![int(n), status(n)]
            }),
            (1, "SELECT * FROM orders WHERE ref = $1 AND status = $2", |n| vec![Value::text("r1"), status(n)]),
            (1, "UPDATE orders SET usr = usr WHERE id = $1 AND status = $2", |n| vec![int(n), status(n)]),
            (1, "SELECT * FROM orders o JOIN line l ON l.orders = o.id WHERE o.id = $1", |n| vec![int(n)]),
            (1, "SELECT * FROM person p JOIN orders o ON o.id = p.boss WHERE p.id = $1 AND status = $2", |n| {
                vec![int(n), status(n)]
            }),
            (1, "SELECT * FROM orders WHERE usr = $1", |n| vec![int(n)]),
            (2, NEWEST, |n| vec![int(n)]),
            (2, "SELECT * FROM orders WHERE created >= $1", |n| vec![int(3980 + n)]),
            (2, QUEUE, |n| vec![Value::text(if n % 2 == 0 { "ready" } else { "done" })]),
            (2, SEARCH, |n| vec![int(n), Value::Null]),
        ];
        let mut failures = Vec::new();
        for (expected, sql, values) in cases {
            let planned = times_planned(session, sql, values).await;
            if planned != expected {
                failures.push(format!("{sql} was planned {planned} times instead of {expected}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
        run(session, "SET plan_cache_mode = force_custom_plan").await.unwrap();
        assert_eq!(times_planned(session, key_read, |n| vec![int(n)]).await, 21);
    });
}

/// Runs one prepared statement with all `values` in each mode, and compares the rows or errors.
async fn assert_modes_agree(session: &mut Session, sql: &str, values: &[Vec<Value>]) {
    let (statement, mut outcomes) = (session.prepare(sql, &[]).await.expect(sql), Vec::new());
    for mode in ["force_generic_plan", "auto", "force_custom_plan"] {
        run(session, &format!("SET plan_cache_mode = {mode}")).await.unwrap();
        for (n, values) in values.iter().enumerate() {
            let outcome = execute(session, &statement, values).await.map_err(|error| error.to_string());
            let outcome = outcome.map(|mut rows| {
                rows.sort();
                rows
            });
            match outcomes.get(n) {
                Some(generic) => assert_eq!(outcome, *generic, "{sql} with {values:?} in mode {mode}"),
                None => outcomes.push(outcome),
            }
        }
    }
}

#[test]
fn a_plan_is_never_used_for_values_that_it_does_not_suit() {
    with_shop(async |session| {
        let states = [Value::text("ready"), Value::text("done"), Value::Null, Value::text("ready")].map(|it| vec![it]);
        assert_modes_agree(session, QUEUE, &states).await;
        assert_modes_agree(session, "SELECT count(*) FROM job WHERE state IN ($1, 'ready')", &states).await;
        run(session, "CREATE INDEX ON person (boss) WHERE id > 990").await.unwrap();
        let numbers = [int(995), int(0), Value::Null, int(-1), int(990), int(989)].map(|it| vec![it]);
        for sql in [
            "SELECT * FROM person WHERE id > $1 ORDER BY boss LIMIT 3",
            "SELECT count(*) FROM person WHERE $1::int IS NULL OR boss = $1",
            "SELECT count(*) FROM person WHERE NOT ($1 > 0 AND boss <> $1)",
            "SELECT count(*) FROM person WHERE 1 / $1 = 0 OR boss = 1",
            "SELECT count(*) FROM person WHERE boss = coalesce($1, boss)",
            "SELECT count(*) FROM person WHERE CASE WHEN $1 = 0 THEN boss = 1 WHEN $1 > 0 THEN boss = 2 END",
            "SELECT $1::int, id FROM person WHERE boss < 9 ORDER BY $1::int, id DESC LIMIT 2",
            "SELECT id FROM person WHERE boss < 9 ORDER BY id LIMIT $1::int OFFSET $1::int % 3",
            "SELECT count(b.id) FROM person a LEFT JOIN person b ON $1 > 0 AND b.id = a.boss WHERE a.id < 5",
            "SELECT count(*) FROM person a FULL JOIN person b ON b.id = a.boss AND $1 > 0",
            "SELECT id, (SELECT count(*) FROM person b WHERE b.id = a.boss AND ($1 > 0 OR b.id = 2)) FROM person a \
             WHERE id < 3",
            "WITH c AS MATERIALIZED (SELECT * FROM person WHERE $1 < 0 OR boss = $1) SELECT count(*) FROM c",
        ] {
            assert_modes_agree(session, sql, &numbers).await;
        }

        let statement = session.prepare(QUEUE, &[]).await.unwrap();
        run(session, "RESET plan_cache_mode").await.unwrap();
        let ready = execute(session, &statement, &states[0]).await.unwrap();
        run(session, &format!("DROP INDEX job_run_at_idx; DELETE FROM job WHERE id = {}", literal(&ready[0][0])))
            .await
            .unwrap();
        assert_eq!(execute(session, &statement, &states[0]).await.unwrap()[0], ready[1]);
    });
}

#[test]
fn privileges_and_policies_hold_for_all_values() {
    with_shop(async |session| {
        let setup = "CREATE ROLE bob; GRANT SELECT ON job TO bob; ALTER TABLE job ENABLE ROW LEVEL SECURITY;
            CREATE POLICY late ON job USING (run_at > 1950)";
        run(session, setup).await.unwrap();
        let (queue, search) = (session.prepare(QUEUE, &[]).await.unwrap(), session.prepare(SEARCH, &[]).await.unwrap());
        let (ready, user) = ([Value::text("ready")], [int(7), Value::Null]);
        assert_eq!(execute(session, &queue, &ready).await.unwrap().len(), 5);
        assert_eq!(execute(session, &search, &user).await.unwrap().len(), 4);
        run(session, "SET ROLE bob").await.unwrap();
        for mode in ["auto", "force_custom_plan"] {
            run(session, &format!("SET plan_cache_mode = {mode}")).await.unwrap();
            assert_eq!(execute(session, &queue, &ready).await.unwrap().len(), 3);
            assert_eq!(execute(session, &search, &user).await.unwrap_err().code.to_string(), "42501");
        }
        // The division fails for a hidden row.
        let leaky = "SELECT count(*) FROM job WHERE $1::int IS NULL OR 1 / (run_at - $1) = 0";
        let statement = session.prepare(leaky, &[]).await.unwrap();
        run(session, "RESET plan_cache_mode").await.unwrap();
        assert_eq!(execute(session, &statement, &[int(5)]).await.unwrap(), [[Value::Int64(50)]]);
    });
}

#[test]
fn a_regular_expression_in_a_parameter_uses_an_index_if_it_has_a_prefix() {
    with_shop(async |session| {
        let sql = "SELECT * FROM orders WHERE ref ~ $1";
        let (read, plan) = analyze_execute(session, sql, &[Value::text("^r399")]).await;
        assert!(read <= 22, "{plan}");
        for (pattern, matches) in [("r399", 11), ("^r399", 11), ("^r3|^r4", 1223), ("399$", 4), ("^r400", 2)] {
            assert_eq!(run(session, &format!("EXECUTE s('{pattern}')")).await.unwrap().len(), matches, "{pattern}");
        }
    });
}

#[test]
fn statements_in_routines_are_planned_with_the_values_of_their_variables() {
    with_shop(async |session| {
        let routines = "
            CREATE FUNCTION counted(wanted text) RETURNS bigint LANGUAGE sql
                AS 'SELECT count(created) FROM orders WHERE status = wanted';
            CREATE FUNCTION found(who int, wanted text) RETURNS bigint LANGUAGE plpgsql AS $$
            DECLARE total bigint := 0; one record;
            BEGIN
                FOR one IN SELECT * FROM orders WHERE (who IS NULL OR usr = who) AND (wanted IS NULL OR status = wanted)
                LOOP total := total + 1; END LOOP;
                RETURN total;
            END $$";
        run(session, routines).await.unwrap();
        for (call, count, most) in [
            ("counted('done')", 3992, 8000),
            ("counted('pending')", 8, 20),
            ("found(7, NULL)", 4, 20),
            ("found(NULL, 'pending')", 8, 20),
            ("found(NULL, NULL)", 4000, 4000),
            ("found(8, NULL)", 4, 20),
        ] {
            let sql = format!("SELECT {call}");
            assert_eq!(super::reports::answer(session, &sql).await.unwrap(), format!("[[Int64({count})]]"), "{call}");
            let (read, plan) = analyze(session, &sql).await;
            assert!((count..=most).contains(&read), "{call} read {read} rows:\n{plan}");
        }
    });
}
