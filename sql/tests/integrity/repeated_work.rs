//! Reports do not repeat work: a correlated join is not quadratic, and equal groupings are computed once.

use std::sync::Arc;

use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;

use super::reports::{answer, in_session};
use super::rows_read::analyze;
use super::{YieldingTimer, run, session_with_memory};

/// Each part is offered by three suppliers, and each offer was sold twice. Few suppliers offer a rare part.
const OFFERS: &str = "
    CREATE TABLE supplier (id int PRIMARY KEY, region int);
    CREATE TABLE part (id int PRIMARY KEY, name text);
    CREATE TABLE offer (part int, supplier int, stock int, PRIMARY KEY (part, supplier));
    CREATE TABLE sale (id int PRIMARY KEY, part int, supplier int, quantity int);
    CREATE INDEX ON sale (part);
    INSERT INTO supplier SELECT g, g % 10 FROM generate_series(0, 999) g;
    INSERT INTO part SELECT g, CASE WHEN g % 41 = 0 THEN 'rare' ELSE 'usual' END || g FROM generate_series(1, 2000) g;
    INSERT INTO offer SELECT g, (g + n * 337) % 1000, g % 7 FROM generate_series(1, 2000) g, generate_series(1, 3) n;
    INSERT INTO sale SELECT row_number() OVER (), part, supplier, n FROM offer, generate_series(1, 2) n";

async fn create_offers(session: &mut Session) {
    run(session, OFFERS).await.unwrap();
    run(session, "ANALYZE").await.unwrap();
}

/// The rows that a query reads and its plan. It must have the same answer as `reference`.
async fn checked_plan(session: &mut Session, sql: &str, reference: &str) -> (u64, String) {
    assert_eq!(answer(session, sql).await.unwrap(), answer(session, reference).await.unwrap(), "{sql}");
    analyze(session, sql).await
}

#[test]
fn a_correlated_join_does_not_pair_every_outer_row_with_every_inner_row() {
    in_session(async |session| {
        create_offers(session).await;
        let rare = "offer o JOIN part p ON p.id = o.part WHERE name LIKE 'rare%'";
        let unsold = "stock > (SELECT sum(quantity) FROM sale WHERE part = o.part AND supplier = o.supplier)";
        let rare_ids = "SELECT id FROM part WHERE name LIKE 'rare%'";
        for (condition, arithmetic) in [
            (format!("id IN (SELECT supplier FROM offer o WHERE part IN ({rare_ids}) AND {unsold})"), "count(*) > 0"),
            (format!("EXISTS (SELECT FROM {rare} AND supplier = s.id AND stock > 3)"), "count(*) > 0"),
            (format!("NOT EXISTS (SELECT FROM {rare} AND supplier = s.id AND {unsold})"), "count(*) = 0"),
            (format!("(id < 0 OR EXISTS (SELECT FROM {rare} AND supplier = s.id AND stock > 3))"), "count(*) > 0"),
            (format!("(SELECT count(*) FROM {rare} AND supplier = s.id AND {unsold}) = 1"), "count(*) = 1"),
        ] {
            // The first run does not use the kept rows, so it gets a supplier who has a match.
            let sql = format!("SELECT id FROM supplier s WHERE region = 3 AND id >= 43 AND {condition} ORDER BY id");
            let reference = format!(
                "SELECT s FROM generate_series(43, 999, 10) s WHERE (SELECT {arithmetic} \
                 FROM generate_series(41, 2000, 41) g, generate_series(1, 3) n \
                 WHERE (g + n * 337) % 1000 = s AND g % 7 > 3) ORDER BY s"
            );
            let (_, plan) = checked_plan(session, &sql, &reference).await;
            let loops = |text: &str| text.split(')').next().unwrap().parse::<u64>().unwrap();
            let most = plan.split("loops=").skip(1).map(loops).max().unwrap();
            assert!(most <= 1000, "96 suppliers have 576 offers, and there are 48 rare parts:\n{plan}");
        }
    });
}

#[test]
fn conditions_that_can_fail_stay_behind_their_guards() {
    in_session(async |session| {
        create_offers(session).await;
        let inverse = "CREATE FUNCTION inverse(n int) RETURNS int STABLE LANGUAGE plpgsql \
            AS 'BEGIN RETURN 1 / n; END'";
        run(session, inverse).await.unwrap();
        for (subquery, total) in [
            // The division fails only for supplier 4, who is in another region.
            ("offer o JOIN part p ON p.id = o.part AND p.id / (o.supplier - 4) < 9999 WHERE o.supplier = s.id", 600),
            // It fails only for the offers of part 1, which is not among those looked up.
            ("part p JOIN offer o ON o.part = p.id WHERE p.id = s.id AND stock / (o.part - 1) >= 0", 300),
            // The subquery is false where the call would fail.
            (
                "(SELECT * FROM offer o WHERE (SELECT o.stock > 0 FROM part WHERE id = o.part)) o \
                 WHERE o.supplier = s.id AND inverse(stock) >= 0",
                516,
            ),
        ] {
            let sql = format!("SELECT sum((SELECT count(*) FROM {subquery})) FROM supplier s WHERE region = 3");
            checked_plan(session, &sql, &format!("SELECT {total}::numeric")).await;
        }
    });
}

#[test]
fn materialized_rows_skip_their_subplans_only_if_they_fit_in_memory() {
    in_session(async |session| {
        create_offers(session).await;
        run(session, "ALTER TABLE offer ADD note text").await.unwrap();
        let sql = "EXPLAIN SELECT (SELECT max(note) FROM offer o WHERE o.supplier = s.id \
            AND stock > (SELECT length(name) FROM part WHERE id = o.part)) FROM supplier s WHERE region = 3";
        for (width, keeps_all_rows) in [(1, true), (2000, false)] {
            run(session, &format!("UPDATE offer SET note = repeat('x', {width})")).await.unwrap();
            run(session, "ANALYZE offer").await.unwrap();
            let plan = answer(session, sql).await.unwrap();
            let (_, kept) = plan.split_once("Materialize").expect(&plan);
            assert_eq!(!kept.contains("Evaluate subplans"), keeps_all_rows, "{plan}");
        }
    });
}

#[test]
fn a_correlated_join_that_outgrows_its_memory_has_the_same_answer() {
    let outcome = async |work_memory| {
        let session =
            &mut session_with_memory(MemoryDatabase::default(), super::scratch(), Arc::new(YieldingTimer), work_memory);
        create_offers(session).await;
        // The statistics still describe short names.
        run(session, "UPDATE part SET name = name || repeat('x', 20000) WHERE name LIKE 'rare%'").await.unwrap();
        let sql = "SELECT id, (SELECT left(max(name), 8) FROM offer o JOIN part p ON p.id = o.part \
            WHERE name LIKE 'rare%' AND supplier = s.id \
            AND stock > (SELECT sum(quantity) FROM sale WHERE part = o.part AND supplier = o.supplier)) \
            FROM supplier s WHERE region = 3 ORDER BY id";
        let (read, plan) = analyze(session, sql).await;
        let (_, kept) = plan.split_once("Materialize").expect(&plan);
        assert!(kept.contains(" join"), "{plan}");
        (answer(session, sql).await.unwrap(), read, plan)
    };
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let (expected, read_once, _) = outcome(64 << 20).await;
        assert!(expected.contains("rare"), "{expected}");
        let (spilled, read, plan) = outcome(256 << 10).await;
        assert!(spilled == expected && plan.contains("Spilled: "), "{plan}");
        assert!(read <= 2 * read_once, "{read_once} rows were read with enough memory:\n{plan}");
    });
}

#[test]
fn equal_groupings_read_their_table_once() {
    in_session(async |session| {
        create_offers(session).await;
        let totals = "SELECT supplier, sum(quantity * part) total FROM sale GROUP BY supplier";
        run(session, &format!("CREATE VIEW totals AS {totals}; CREATE TABLE stored AS {totals}")).await.unwrap();
        for query in [
            "SELECT * FROM totals WHERE total = (SELECT max(total) FROM totals t WHERE supplier >= 0 OR total > 0)",
            "SELECT * FROM totals WHERE total > 20000 \
             UNION ALL (SELECT * FROM totals ORDER BY 2, 1 LIMIT 3) ORDER BY 1",
            "SELECT a.*, b.* FROM totals a JOIN totals b ON a.total = b.total + 18 ORDER BY 1, 3",
        ] {
            for sql in [query.to_owned(), format!("WITH totals AS ({totals}) {query}")] {
                let (read, plan) = checked_plan(session, &sql, &query.replace("totals", "stored")).await;
                assert_eq!(read, 12_000, "{plan}");
            }
        }
        for (other, total) in [
            ("sum(quantity) FROM sale WHERE quantity > 1", 12_000),
            ("sum(quantity) FROM sale WHERE id > 12000 OR quantity = 1", 6000),
            ("sum(DISTINCT quantity) FROM sale", 3),
            ("sum(supplier) FROM sale", 5_994_000),
            ("sum(stock) FROM offer", 18_000),
            ("count(quantity) FROM sale", 12_000),
        ] {
            let sql = format!("SELECT (SELECT sum(quantity) FROM sale), (SELECT {other})");
            let (_, plan) = checked_plan(session, &sql, &format!("SELECT 18000::int8, {total}::int8")).await;
            assert!(!plan.contains("Shared result"), "{plan}");
        }
    });
}

#[test]
fn a_list_of_varchar_from_a_subquery_is_not_converted_or_compared_for_each_row() {
    in_session(async |session| {
        let lists = "CREATE TABLE k AS SELECT g::varchar AS name FROM generate_series(1, 5000) g";
        run(session, lists).await.unwrap();
        let mut fastest = async |list: &str, is_true: &str| {
            let sql = format!("SELECT count(*) FROM k WHERE (name NOT IN (SELECT {list} FROM k)) {is_true}");
            let mut least = std::time::Duration::MAX;
            for _ in 0..3 {
                let started = std::time::Instant::now();
                assert_eq!(answer(session, &sql).await.unwrap(), "[[Int64(0)]]");
                least = least.min(started.elapsed());
            }
            least
        };
        // No counter shows conversions. One for each pair of rows would take several hundred times as long.
        let at_gateway = "= (random() < 2)";
        let reference = fastest("name::text", at_gateway).await;
        for time in [fastest("name", at_gateway).await, fastest("name::text", "").await] {
            assert!(time < 30 * reference, "{time:?} against {reference:?}");
        }
    });
}

#[test]
fn a_running_user_defined_aggregate_adds_each_row_once() {
    in_session(async |session| {
        let setup = "CREATE SEQUENCE calls;
            CREATE FUNCTION plus(bigint, int) RETURNS bigint STRICT LANGUAGE sql AS $$SELECT $1 + $2 + 0 * nextval('calls')$$;
            CREATE AGGREGATE total(int) (SFUNC = plus, STYPE = bigint, INITCOND = '0')";
        run(session, setup).await.unwrap();
        let differences = |window| {
            format!(
                "SELECT count(*) FROM (SELECT total(n) OVER w AS own, sum(n) OVER w FROM generate_series(1, 300) g,
                    nullif(g % 7, 3) n WINDOW w AS ({window})) t WHERE own <> coalesce(sum, 0)"
            )
        };
        for window in ["ORDER BY g", "PARTITION BY g % 3 ORDER BY g / 10", "PARTITION BY g / 100"] {
            run(session, "ALTER SEQUENCE calls RESTART").await.unwrap();
            assert_eq!(answer(session, &differences(window)).await.unwrap(), "[[Int64(0)]]", "{window}");
            assert_eq!(answer(session, "SELECT currval('calls')").await.unwrap(), "[[Int64(257)]]", "{window}");
        }
        let moving = differences("ORDER BY g ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING");
        assert_eq!(answer(session, &moving).await.unwrap(), "[[Int64(0)]]");
    });
}

#[test]
fn row_addresses_select_rows_without_a_scan() {
    in_session(async |session| {
        let setup = "CREATE TABLE plain (n int); CREATE TABLE parted (n int) PARTITION BY HASH (n);
            CREATE TABLE even PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
            CREATE TABLE odd PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 1);
            INSERT INTO plain SELECT generate_series(1, 200); INSERT INTO parted TABLE plain";
        run(session, setup).await.unwrap();
        for table in ["plain", "parted"] {
            let fetch = format!("BEGIN; DECLARE k CURSOR FOR SELECT * FROM {table} WHERE n = 7 FOR UPDATE; FETCH k");
            run(session, &fetch).await.unwrap();
            let ctid = run(session, &format!("SELECT ctid::text FROM {table} WHERE n = 9")).await.unwrap();
            for condition in ["CURRENT OF k".to_owned(), format!("ctid = '{}'", ctid[0][0].as_str().unwrap())] {
                let (read, plan) = analyze(session, &format!("DELETE FROM {table} WHERE {condition}")).await;
                assert!(read <= 6, "{plan}");
            }
            let sum = |blocks| format!("SELECT sum(n) FROM {table} WHERE ctid BETWEEN {blocks}");
            assert_eq!(analyze(session, &sum("'(0,0)' AND '(1000,0)'")).await.0, 0);
            let rest = answer(session, &sum("'(1000,0)' AND '(4294967295,0)'")).await;
            assert_eq!(rest.unwrap(), "[[Int64(20084)]]");
            run(session, "COMMIT").await.unwrap();
        }
    });
}

#[test]
fn a_stable_function_of_a_view_runs_only_for_the_rows_that_pass_a_subquery() {
    in_session(async |session| {
        let setup = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 100);
            CREATE SEQUENCE calls;
            CREATE FUNCTION counted(n int) RETURNS int STABLE LANGUAGE sql AS $$SELECT n + 0 * nextval('calls')$$;
            CREATE VIEW v AS SELECT id, counted(id) AS n FROM t";
        run(session, setup).await.unwrap();
        let last = "SELECT n FROM v WHERE NOT EXISTS (SELECT FROM t WHERE id = v.id + 1)";
        assert_eq!(answer(session, last).await.unwrap(), "[[Int32(100)]]");
        assert_eq!(answer(session, "SELECT currval('calls')").await.unwrap(), "[[Int64(1)]]");
    });
}
