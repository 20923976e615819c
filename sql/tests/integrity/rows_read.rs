//! A statement reads about as many rows as it needs, however an ORM spells it.

use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;
use quorate_sql::value::Value;

use super::{run, session};

/// A shop in which every table has at least 2,000 rows. A customer has two purchases, and a purchase has two lines.
const SHOP: &str = "
    CREATE TABLE customer (id int PRIMARY KEY, email text NOT NULL UNIQUE, region int NOT NULL, referrer int);
    CREATE TABLE product (id int PRIMARY KEY, sku text NOT NULL UNIQUE, price int NOT NULL);
    CREATE TABLE purchase (id int PRIMARY KEY, customer int NOT NULL, day int NOT NULL, total int NOT NULL, note text);
    CREATE TABLE line (purchase int, number int, product int NOT NULL, quantity int NOT NULL,
        PRIMARY KEY (purchase, number));
    CREATE INDEX ON customer (region);
    CREATE INDEX ON product (price);
    CREATE INDEX ON purchase (customer, day);
    CREATE INDEX ON purchase (day);
    CREATE INDEX ON line (product);
    INSERT INTO customer SELECT g, 'c' || g, g / 4, nullif(g / 3, 0) FROM generate_series(1, 2000) g;
    INSERT INTO product SELECT g, 's' || g, g * 7 % 2000 FROM generate_series(1, 2000) g;
    INSERT INTO purchase SELECT g, 1 + g % 2000, g / 5, g % 97 FROM generate_series(1, 4000) g;
    INSERT INTO line SELECT g, n, 1 + (g * 3 + n) % 2000, n FROM generate_series(1, 4000) g, generate_series(1, 2) n;
    ANALYZE";

/// Each with the rows that it may read. A range that a LIMIT cuts short is read a page of 100 rows at a time.
const STATEMENTS: &[(u64, &str)] = &[
    // Derived tables and CTEs.
    (5, "SELECT * FROM (SELECT * FROM purchase) p WHERE customer = 7"),
    (5, "SELECT * FROM (SELECT customer, sum(total) FROM purchase GROUP BY customer) s WHERE customer = 7"),
    (5, "SELECT * FROM (SELECT DISTINCT customer, day FROM purchase) s WHERE customer = 7"),
    (
        5,
        "SELECT * FROM (SELECT customer, rank() OVER (PARTITION BY customer ORDER BY day) FROM purchase) s \
         WHERE customer = 7",
    ),
    (5, "WITH p AS (SELECT * FROM purchase) SELECT * FROM p WHERE id = 7"),
    (
        10,
        "WITH c AS (SELECT id FROM customer WHERE email = 'c7') SELECT p.* FROM purchase p JOIN c ON p.customer = c.id",
    ),
    (120, "SELECT * FROM (SELECT * FROM purchase ORDER BY day DESC LIMIT 5) p JOIN customer c ON c.id = p.customer"),
    (120, "SELECT count(*) FROM (SELECT 1 FROM purchase LIMIT 10) s"),
    (
        10,
        "WITH RECURSIVE up AS (SELECT * FROM customer WHERE id = 1500 UNION ALL SELECT c.* FROM customer c \
         JOIN up ON c.id = up.referrer) SELECT * FROM up",
    ),
    // Set operations.
    (10, "SELECT id FROM purchase WHERE customer = 7 UNION SELECT id FROM purchase WHERE day = 7 ORDER BY 1 LIMIT 3"),
    (5, "SELECT * FROM (SELECT id FROM customer UNION ALL SELECT id FROM product) u WHERE id = 7"),
    (220, "SELECT day FROM purchase UNION ALL SELECT price FROM product ORDER BY 1 LIMIT 5"),
    // LIMIT over grouping and sorting.
    (120, "SELECT customer, count(*) FROM purchase GROUP BY customer ORDER BY customer LIMIT 5"),
    (120, "SELECT DISTINCT day FROM purchase ORDER BY day LIMIT 5"),
    (150, "SELECT DISTINCT ON (customer) * FROM purchase ORDER BY customer, day LIMIT 5"),
    (150, "SELECT * FROM purchase ORDER BY day DESC, total LIMIT 8"),
    (150, "SELECT * FROM purchase ORDER BY day LIMIT 10 OFFSET 20"),
    (150, "SELECT p.id, c.email FROM purchase p LEFT JOIN customer c ON c.id = p.customer ORDER BY p.id DESC LIMIT 10"),
    // Lists of keys.
    (5, "SELECT * FROM line WHERE (purchase, number) IN ((1, 1), (20, 2), (300, 1))"),
    (10, "SELECT * FROM purchase WHERE (customer, day) IN ((8, 1), (9, 1))"),
    (15, "SELECT * FROM purchase WHERE customer = ANY ('{7,8,9}'::int[])"),
    (10, "SELECT * FROM line WHERE purchase IN (1, 2, 3)"),
    (10, "SELECT * FROM (VALUES ('s1', 2), ('s9', 3)) v (sku, n) JOIN product p USING (sku)"),
    (15, "SELECT p.* FROM unnest(ARRAY[7, 8, 9]) u (id) JOIN purchase p ON p.customer = u.id"),
    (20, "SELECT * FROM product WHERE id = ANY (ARRAY(SELECT product FROM line WHERE purchase = 7))"),
    // Subqueries and joins.
    (20, "SELECT * FROM customer c WHERE region = 7 AND NOT EXISTS (SELECT FROM purchase p WHERE p.customer = c.id)"),
    (30, "SELECT c.id FROM customer c LEFT JOIN purchase p ON p.customer = c.id WHERE c.region = 7 AND p.id IS NULL"),
    (20, "SELECT * FROM purchase p WHERE EXISTS (SELECT FROM line l WHERE l.purchase = p.id AND l.product = 7)"),
    (10, "SELECT * FROM purchase p, line l WHERE l.purchase = p.id AND l.purchase = 7"),
    (10, "SELECT * FROM customer c, purchase p, product r WHERE c.id = p.customer AND p.customer = r.id AND r.id = 7"),
    (
        25,
        "SELECT r.sku FROM customer c JOIN purchase p ON p.customer = c.id JOIN line l ON l.purchase = p.id \
         JOIN product r ON r.id = l.product WHERE c.email = 'c7'",
    ),
    (20, "SELECT * FROM line a JOIN line b ON (b.purchase, b.number) = (a.purchase + 1, a.number) WHERE a.product = 7"),
    (
        30,
        "SELECT * FROM customer c JOIN (SELECT customer, sum(total) FROM purchase GROUP BY customer) s ON \
         s.customer = c.id WHERE c.region = 7",
    ),
    (120, "SELECT * FROM line WHERE (purchase, number) > (3000, 1) ORDER BY purchase, number LIMIT 10"),
    // Extremes.
    (100, "SELECT max(day) FROM purchase"),
    (200, "SELECT min(price), max(price) FROM product"),
    (20, "SELECT (SELECT max(day) FROM purchase p WHERE p.customer = c.id) FROM customer c WHERE region = 7"),
    // Changes.
    (20, "UPDATE purchase p SET note = c.email FROM customer c WHERE c.id = p.customer AND c.email = 'c7'"),
    (40, "UPDATE product SET price = 1 WHERE id IN (SELECT product FROM line WHERE purchase = 7)"),
    (20, "DELETE FROM line l USING purchase p WHERE p.id = l.purchase AND p.customer = 70"),
    (30, "DELETE FROM purchase p WHERE day = 90 AND NOT EXISTS (SELECT FROM line l WHERE l.purchase = p.id)"),
];

/// The rows that a statement reads from storage, and its plan.
pub(super) async fn analyze(session: &mut Session, sql: &str) -> (u64, String) {
    let rows = run(session, &format!("EXPLAIN (ANALYZE, TIMING OFF, SUMMARY OFF) {sql}")).await.expect(sql);
    let plan = rows.iter().map(|row| row[0].as_str().unwrap()).collect::<Vec<_>>().join("\n");
    let (_, reads) = plan.split_once("Storage Reads: rows=").unwrap();
    (reads.split(' ').next().unwrap().parse().unwrap(), plan)
}

#[test]
fn statements_read_only_the_rows_that_they_need() {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let mut session = session(MemoryDatabase::default());
        run(&mut session, SHOP).await.unwrap();
        let (read, _) = analyze(&mut session, "SELECT * FROM product WHERE id + price < 0").await;
        assert_eq!(read, 2000, "the rows that a pushed-down filter drops are counted");
        let extremes = "SELECT min(referrer), max(referrer), max(region) FROM (SELECT * FROM customer) c";
        run(&mut session, "CREATE INDEX ON customer (referrer)").await.unwrap();
        assert_eq!(run(&mut session, extremes).await.unwrap(), [[1, 666, 500].map(Value::Int32)]);
        assert!(analyze(&mut session, extremes).await.0 <= 310);
        let mut failures = Vec::new();
        for (most, sql) in STATEMENTS {
            let (read, plan) = analyze(&mut session, sql).await;
            if !(1..=*most).contains(&read) {
                failures.push(format!("{sql}\nread {read} rows, and may read {most}:\n{plan}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    });
}
