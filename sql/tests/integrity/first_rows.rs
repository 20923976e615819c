//! A query that returns only its first rows stops reading early, also below windows, DISTINCT, groups and unions.

use super::reports::{answer, in_session};
use super::rows_read::analyze;
use super::run;

/// `day` has five rows for each value.
const TABLES: &str = "
    CREATE TABLE a (id int PRIMARY KEY, day int, status text, n int);
    CREATE TABLE b (LIKE a INCLUDING ALL);
    CREATE TABLE p (id int, day int) PARTITION BY RANGE (id);
    CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (MINVALUE) TO (1000);
    CREATE TABLE p2 PARTITION OF p DEFAULT;
    CREATE INDEX ON a (day); CREATE INDEX ON b (day); CREATE INDEX ON b (status); CREATE INDEX ON p (day);
    INSERT INTO a SELECT g, g / 5, 'done', g % 7 FROM generate_series(1, 2000) g;
    INSERT INTO b SELECT id, day + 9, status, n FROM a;
    INSERT INTO p SELECT id, day FROM a;
    CREATE VIEW ab AS SELECT * FROM a UNION ALL SELECT * FROM b;
    ANALYZE";

/// Each with the rows that it may read. `[…]` marks the part that is computed completely for the reference answer.
const QUERIES: &[(u64, &str)] = &[
    (150, "SELECT day, rn FROM [SELECT *, row_number() OVER (ORDER BY day DESC) rn FROM a] q WHERE rn <= 10"),
    (150, "SELECT day, rn FROM [SELECT *, row_number() OVER (ORDER BY day) rn FROM a] q WHERE rn BETWEEN 7 AND 3 + 6"),
    (150, "SELECT sum(id), max(r) FROM [SELECT *, rank() OVER (ORDER BY day DESC) r FROM a] q WHERE 8 > r"),
    (150, "SELECT count(*) FROM [SELECT *, rank() OVER (ORDER BY day) r FROM a] q WHERE r = -1"),
    (150, "SELECT day, s FROM [SELECT *, sum(n) OVER (ORDER BY day) s FROM a] q ORDER BY day LIMIT 6"),
    (150, "SELECT id, s FROM [SELECT *, sum(n) OVER (ORDER BY day) s FROM a] q ORDER BY day, id DESC LIMIT 3 OFFSET 3"),
    (150, "SELECT id, l FROM [SELECT *, lag(n) OVER (ORDER BY id) l FROM a] q ORDER BY id LIMIT 5"),
    (150, "SELECT day, m FROM [SELECT *, max(n) OVER (PARTITION BY day) m FROM a] q ORDER BY day DESC LIMIT 3"),
    (
        150,
        "SELECT day, l FROM [SELECT *, lead(n) OVER (PARTITION BY day ORDER BY id) l FROM a] q ORDER BY day, id LIMIT 6",
    ),
    (
        150,
        "SELECT day, sum(m) OVER (ORDER BY day) FROM [SELECT *, max(n) OVER (PARTITION BY day) m FROM a] q \
         ORDER BY day LIMIT 6",
    ),
    (
        150,
        "SELECT day, sum(r) OVER (ORDER BY day) FROM [SELECT *, row_number() OVER (ORDER BY day, id) r FROM a] q \
         ORDER BY day LIMIT 6",
    ),
    (150, "SELECT rn FROM [SELECT row_number() OVER () rn FROM a] q LIMIT 5"),
    (150, "SELECT count(*) FROM (SELECT id FROM [SELECT *, max(n) OVER (PARTITION BY status) FROM b] q LIMIT 5) q"),
    (150, "SELECT EXISTS (SELECT m FROM [SELECT max(n) OVER (PARTITION BY status) m FROM b] q)"),
    (150, "SELECT DISTINCT status FROM [TABLE a] q LIMIT 1"),
    (150, "SELECT DISTINCT status FROM [TABLE ab] q LIMIT 1"),
    (150, "SELECT count(*) FROM (SELECT DISTINCT day FROM [TABLE ab] q LIMIT 5) q"),
    (150, "SELECT DISTINCT upper(status) FROM [TABLE ab] q LIMIT 1"),
    (150, "SELECT count(*) FROM (SELECT DISTINCT n FROM [TABLE ab] q LIMIT 5 OFFSET 2) q"),
    (150, "SELECT count(*) FROM (SELECT DISTINCT id FROM [TABLE p] q LIMIT 5) q"),
    (150, "SELECT count(*) FROM (SELECT * FROM [SELECT n FROM a UNION SELECT n FROM b] q LIMIT 5) q"),
    (150, "SELECT DISTINCT status FROM [SELECT a.status FROM a JOIN b USING (id)] q LIMIT 1"),
    (150, "SELECT count(*) FROM (SELECT DISTINCT day FROM [SELECT a.day FROM a JOIN b USING (id)] q LIMIT 3) q"),
    (4000, "SELECT DISTINCT status FROM [SELECT a.status FROM a JOIN b USING (id)] q LIMIT 2"),
    (4000, "SELECT DISTINCT status FROM [TABLE ab] q LIMIT 2"),
    (150, "SELECT count(*) FROM (SELECT day, max(n) FROM [TABLE a] q GROUP BY day LIMIT 3) q"),
    (220, "SELECT max(day) FROM [TABLE ab] q"),
    (220, "SELECT day, rn FROM [SELECT *, row_number() OVER (ORDER BY day DESC) rn FROM ab] q WHERE rn <= 60"),
    (400, "SELECT day FROM [SELECT ab.day FROM ab JOIN a USING (id)] q ORDER BY day LIMIT 50"),
    (
        2200,
        "SELECT day, rn FROM [SELECT day, rank() OVER (ORDER BY day) rn FROM (SELECT day FROM a UNION ALL SELECT n FROM b) u] q WHERE rn < 3",
    ),
    (440, "SELECT min(day), max(day) FROM [TABLE ab] q"),
    (300, "SELECT * FROM [TABLE p] q ORDER BY day DESC, id LIMIT 5 OFFSET 5"),
    // Reading an index would fetch most rows one by one.
    (2000, "SELECT count(*) FROM (SELECT max(n) FROM [TABLE a] q GROUP BY day HAVING count(*) > 5 LIMIT 3) q"),
    (2000, "SELECT c FROM [SELECT max(n) OVER (PARTITION BY status) c FROM b] q LIMIT 3"),
    // These depend on later rows.
    (2000, "SELECT id, l FROM [SELECT *, lead(n) OVER (ORDER BY id) l FROM a] q ORDER BY id LIMIT 5"),
    (2000, "SELECT id, l FROM [SELECT *, lag(n, -1) OVER (ORDER BY id) l FROM a] q ORDER BY id LIMIT 5"),
    (2000, "SELECT id, rn FROM [SELECT *, row_number() OVER (ORDER BY id) rn FROM a] q ORDER BY id DESC LIMIT 5"),
    (2000, "SELECT c FROM [SELECT count(*) OVER () c FROM a] q LIMIT 1"),
    (2000, "SELECT c FROM [SELECT row_number() OVER (ORDER BY id) rn, count(*) OVER () c FROM a] q WHERE rn = 1"),
    (2000, "SELECT count(*) FROM [SELECT dense_rank() OVER (ORDER BY day) r FROM a] q WHERE r <= 3"),
    (2000, "SELECT count(*) FROM [SELECT row_number() OVER (PARTITION BY day) r FROM a] q WHERE r <= 1"),
];

#[test]
fn first_rows_need_only_a_part_of_the_input() {
    in_session(async |session| {
        run(session, TABLES).await.unwrap();
        let mut failures = Vec::new();
        for (most, template) in QUERIES {
            let (before, rest) = template.split_once('[').unwrap();
            let (part, after) = rest.split_once(']').unwrap();
            let sql = format!("{before}({part}){after}");
            let reference = format!("WITH whole AS MATERIALIZED ({part}) {before}whole{after}");
            assert_eq!(answer(session, &sql).await.expect(&sql), answer(session, &reference).await.unwrap(), "{sql}");
            let (read, plan) = analyze(session, &sql).await;
            if read > *most {
                failures.push(format!("{sql}\nread {read} rows, and may read {most}:\n{plan}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    });
}
