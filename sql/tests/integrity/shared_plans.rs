//! Simple queries that differ only in constants share a plan, and behave as if they did not.

use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;

use super::{run, session};

const SCHEMA: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE TABLE item (id int PRIMARY KEY, name varchar(5), code char(3), small smallint, price numeric(5, 2),
        ratio real, day date, at timestamptz(0), mood mood, doc jsonb, count positive, span interval year);
    CREATE TABLE part (item int, number serial, note text, PRIMARY KEY (item, number));
    CREATE INDEX ON item (small) WHERE name = 'a';
    INSERT INTO item (id, name, code, small, price, ratio, day, mood)
        SELECT g, chr(97 + g % 3), 'x', g, g / 2.0, 0.1, '2026-01-02', 'sad' FROM generate_series(-5, 20) g;
    INSERT INTO part (item, note) SELECT g % 10, 'n' || g FROM generate_series(1, 30) g";

/// Each replaces `?` in the statements below.
const CONSTANTS: &[&str] = &[
    "1",
    "2",
    "3",
    "-4",
    "0",
    "007",
    "70000",
    "2147483647",
    "-2147483648",
    "2147483648",
    "3000000000",
    "-3000000000",
    "99999999999999999999",
    "0.1",
    "1.50",
    "1.0",
    "-0.0",
    "2.555",
    "1234.5",
    "1e1",
    ".5",
    "'a'",
    "'b'",
    "'c'",
    "''",
    "'x  '",
    "'it''s'",
    "'too long'",
    "'é'",
    "'5'",
    "' 6 '",
    "'1.5'",
    "'glad'",
    "'2026-01-02'",
    "'2026-02-30'",
    "'2026-01-02 10:00:00.6+01'",
    "'{\"a\": 1}'",
    "'-- 1'",
    "'$1'",
    "'a\\'",
    "E'a'",
    "'a'\n'b'",
    "'a' COLLATE \"C\"",
    "'1'::int",
    "1 /* 2 */",
    "NULL",
];

const STATEMENTS: &[&str] = &[
    "SELECT * FROM item WHERE id = ?",
    " select name = ?, id from item where id=1 ; ",
    "SELECT id, current_query() FROM item WHERE id = 1 AND code = ?",
    "SELECT id FROM item WHERE id = 1 AND ratio = ? OR id = 2 AND price >= ?",
    "SELECT ratio = ?, price < ? FROM item WHERE id = 3",
    "SELECT id FROM item WHERE id = 3 AND name::int > 1 AND price = ?",
    "SELECT id FROM item WHERE id = 3 AND name::int > 1 AND ratio = ?",
    "SELECT day = ? FROM item WHERE id = 3",
    "SELECT mood <> ? FROM item WHERE id = 3",
    "SELECT id FROM item WHERE small = 3 AND name = ?",
    "SELECT id = ? FROM item WHERE id = 1 GROUP BY id = ? ORDER BY 1",
    "SELECT id, name FROM item WHERE id = 1 ORDER BY ?",
    "SELECT note FROM item i JOIN part p ON p.item = i.id WHERE i.id = ? ORDER BY 1 LIMIT 2",
    "SELECT missing FROM item WHERE id = ?",
    "UPDATE item SET name = ? WHERE id = 99",
    "UPDATE item SET name = ? WHERE id = 1 RETURNING name",
    "UPDATE item SET code = ? WHERE id = 1 RETURNING code",
    "UPDATE item SET small = small + ? WHERE id = 2 RETURNING small",
    "UPDATE item SET price = ? WHERE id = 1 RETURNING price",
    "UPDATE item SET at = ? WHERE id = 1 RETURNING at",
    "UPDATE item SET doc = ? WHERE id = 1 RETURNING doc",
    "UPDATE item SET span = ? WHERE id = 1 RETURNING span",
    "UPDATE item SET count = ? WHERE id = 99",
    "INSERT INTO part (item, note) VALUES (?, 'p'), (1, ?) RETURNING *",
    "INSERT INTO item (id, count) VALUES (1, ?) ON CONFLICT (id) DO UPDATE SET name = ? RETURNING name",
    "DELETE FROM part WHERE item = ? RETURNING *",
];

async fn new_session(setting: &str) -> Session {
    let mut session = session(MemoryDatabase::default());
    run(&mut session, &format!("{SCHEMA}; SET quorate.share_plans = {setting}")).await.unwrap();
    session
}

fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(test);
}

#[test]
fn sharing_changes_no_row_and_no_error() {
    block_on(async {
        let (mut sharing, mut plain) = (new_session("on").await, new_session("off").await);
        let mut failures = Vec::new();
        for sql in STATEMENTS.iter().flat_map(|sql| CONSTANTS.iter().map(|constant| sql.replace('?', constant))) {
            // The debug form has the type of each value, and the position of an error.
            let expected = format!("{:?}", run(&mut plain, &sql).await);
            let found = format!("{:?}", run(&mut sharing, &sql).await);
            if found != expected {
                failures.push(format!("{sql}\n{found}\ninstead of\n{expected}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
        assert!(sharing.shared_plan_uses() > 150, "{}", sharing.shared_plan_uses());
        assert_eq!(plain.shared_plan_uses(), 0);
    });
}

#[test]
fn only_short_statements_share_a_plan() {
    block_on(async {
        let mut session = new_session("on").await;
        // The first query of a shape is planned as it was written.
        for (uses, sql) in [
            (9, "SELECT * FROM item WHERE id = ?"),
            (9, "SELECT * FROM item i JOIN part p ON p.item = i.id WHERE i.id = ? ORDER BY number LIMIT 5"),
            (9, "UPDATE item SET small = small - ?, name = '?' WHERE id = ?"),
            (9, "INSERT INTO part (item, note) VALUES (?, '?');"),
            (9, "DELETE FROM part WHERE item = ?"),
            (0, "SELECT * FROM item WHERE price = ?"),
            (0, "SELECT * FROM item WHERE id > ?"),
        ] {
            let before = session.shared_plan_uses();
            for n in 0..10 {
                run(&mut session, &sql.replace('?', &n.to_string())).await.expect(sql);
            }
            assert_eq!(session.shared_plan_uses() - before, uses, "{sql}");
        }

        run(&mut session, "ALTER TABLE item DROP COLUMN doc; CREATE ROLE bob").await.unwrap();
        assert_eq!(run(&mut session, "SELECT * FROM item WHERE id = 11").await.unwrap()[0].len(), 11);
        run(&mut session, "SET ROLE bob").await.unwrap();
        let refusal = run(&mut session, "SELECT * FROM item WHERE id = 12").await.unwrap_err();
        assert_eq!(refusal.code.as_str(), "42501");
    });
}
