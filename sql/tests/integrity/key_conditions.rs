//! Conditions that are not plain comparisons with a key still select few rows of an index, and lose none.

use quorate_sql::session::Session;

use super::reports::{answer, in_session};
use super::rows_read::analyze;
use super::run;

/// Ten orders a day, for 200 days up to today.
const ORDERS: &str = "
    CREATE EXTENSION ltree;
    CREATE TABLE orders (id int PRIMARY KEY, created timestamptz, local timestamp, day date, weight real, ref text,
        code char(8), label name, path ltree, host inet, net cidr, status text);
    INSERT INTO orders SELECT g, at, at, at, g, 'R' || g, 'R' || g, 'R' || g, ('r.a' || g / 100 || '.b' || g / 10)::ltree,
        inet '10.0.0.0' + g, inet '10.0.0.0' + g, 'done'
        FROM generate_series(1, 2000) g, LATERAL (SELECT current_date - (2000 - g) * interval '144 minutes') t (at);
    CREATE INDEX ON orders (created); CREATE INDEX ON orders (local); CREATE INDEX ON orders (day);
    CREATE INDEX ON orders (weight); CREATE INDEX ON orders (ref); CREATE INDEX ON orders (code);
    CREATE INDEX ON orders (label DESC); CREATE INDEX ON orders USING gist (path);
    CREATE INDEX ON orders (host); CREATE INDEX ON orders (net)";

/// Each with the number of rows that match it.
const CONDITIONS: &[(u64, &str)] = &[
    (1, "created >= current_date"),
    (21, "created >= current_date - interval '2 days'"),
    (10, "created >= current_date - 9 AND created < current_date - 9 + 1"),
    (2, "created IN (current_date - 1, current_date - 2)"),
    (2, "created = ANY (ARRAY[current_date - 1, current_date - 2])"),
    (0, "local > now()"),
    (1, "local > now() - interval '90 days' AND local >= current_date::timestamp"),
    (11, "current_date - 1 <= local"),
    (1, "local = (current_date - 1)::timestamptz"),
    (11, "day > now() - interval '2 days'"),
    (10, "day = (current_date - 1)::timestamp"),
    (10, "day = (current_date - 1)::timestamptz"),
    (2, "local > now() OR id IN (1, 2)"),
    (1, "weight = 7"),
    (2, "weight > 1998.5"),
    (3, "NOT (id < 1998)"),
    (1, "NOT (local < current_date)"),
    (1, "7 IS NULL OR id = 7"),
    (1, "7 + 0 IS NULL OR id = 7 + 0"),
    (1, "nullif(btrim('R7'), '') IS NULL OR ref = 'R7'"),
    (1, "coalesce('2024-12-13'::timestamptz, NULL) IS NULL OR created = '2024-12-13'"),
    (1, "'2024-12-13'::timestamptz IS NULL OR created = '2024-12-13'"),
    (1, "(NULL::text IS NULL OR status = NULL) AND (7 IS NULL OR weight = 7)"),
    (11, "ref ~ '^R123'"),
    (10, "ref ~ '^R123\\d$'"),
    (11, "starts_with(ref, 'R123')"),
    (11, "ref ^@ 'R123'"),
    (11, "code LIKE 'R123%'"),
    (11, "label LIKE 'R123%'"),
    (10, "path <@ 'r.a1.b12'"),
    (10, "'r.a1.b12' @> path"),
    (10, "path @> 'r.a1.b12.c'"),
    (10, "path ~ 'r.a1.b12.*'"),
    (16, "host <<= '10.0.1.16/28'"),
    (16, "'10.0.1.16/28' >> net"),
    (2, "net IN ('10.0.0.7'::inet, '10.0.0.8'::inet)"),
    (0, "id IS NULL"),
    (0, "false AND status = 'done'"),
    (0, "current_setting('TimeZone') = 'none' AND status = 'done'"),
    (0, "EXISTS (SELECT FROM orders WHERE id = 0) AND status = 'done'"),
];

#[test]
fn conditions_read_about_as_many_rows_as_they_match() {
    in_session(async |session| {
        // The counts depend on the time, which must not change while the test runs.
        run(session, &ORDERS.replace("current_date", "date '2024-12-13'")).await.unwrap();
        run(session, "ANALYZE").await.unwrap();
        let mut failures = Vec::new();
        for (matches, condition) in CONDITIONS {
            let condition = condition.replace("current_date", "date '2024-12-13'");
            let condition = condition.replace("now()", "timestamptz '2024-12-13 09:30'");
            let count = answer(session, &format!("SELECT count(status) FROM orders WHERE {condition}")).await;
            assert_eq!(count, Ok(format!("[[Int64({matches})]]")), "{condition}");
            for (entries_and_rows, sql) in [
                (2, format!("SELECT * FROM orders WHERE {condition}")),
                (3, format!("SELECT * FROM orders JOIN (SELECT id FROM orders) o USING (id) WHERE {condition}")),
                (4, format!("UPDATE orders SET status = status WHERE {condition}")),
            ] {
                let (read, plan) = analyze(session, &sql).await;
                if read > entries_and_rows * matches + 2 {
                    failures.push(format!("{sql}\nread {read} rows for {matches}:\n{plan}"));
                }
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    });
}

#[test]
fn networks_use_their_index_although_they_are_compared_as_addresses() {
    in_session(async |session| {
        run(session, ORDERS).await.unwrap();
        run(session, "ANALYZE").await.unwrap();
        let sql = "SELECT EXISTS (SELECT FROM orders a JOIN orders b ON b.net = a.net WHERE a.net = '10.0.7.7')";
        let (read, plan) = analyze(session, sql).await;
        assert!(read <= 4, "{plan}");
        let largest = "SELECT max(net) = '10.0.7.208' FROM orders";
        assert_eq!(answer(session, largest).await.unwrap(), "[[Bool(true)]]");
        let (read, plan) = analyze(session, largest).await;
        assert!(read <= 101, "{plan}");
    });
}

#[test]
fn dates_and_timestamps_are_joined_by_hash_or_index_and_prune_partitions() {
    in_session(async |session| {
        run(session, ORDERS).await.unwrap();
        run(session, "ANALYZE").await.unwrap();
        for (left, right) in [("day", "created"), ("created", "day"), ("local", "created"), ("day", "local")] {
            let join = format!("SELECT count(*) FROM orders a JOIN orders b ON a.{left} = b.{right}");
            let (_, plan) = analyze(session, &join).await;
            assert!(plan.contains("Hash Cond"), "{plan}");
            let (read, plan) = analyze(session, &format!("{join} WHERE a.id = 1000")).await;
            assert!(read <= 25, "{plan}");
        }
        let partitions = "CREATE TABLE events (at timestamp) PARTITION BY RANGE (at);
            CREATE TABLE old PARTITION OF events FOR VALUES FROM (MINVALUE) TO ('2020-01-01');
            CREATE TABLE new PARTITION OF events DEFAULT;
            INSERT INTO events SELECT date '2019-01-01' - g FROM generate_series(1, 100) g;
            INSERT INTO events VALUES ('infinity')";
        run(session, partitions).await.unwrap();
        for now in ["current_date", "now()"] {
            let (read, plan) = analyze(session, &format!("SELECT * FROM events WHERE at > {now}")).await;
            assert_eq!(read, 1, "{plan}");
        }
    });
}

/// `IS TRUE` hides a condition from all rules, so that it is evaluated for each row as it is written.
async fn assert_same_rows(session: &mut Session, from: &str, condition: &str) {
    let count = async |session: &mut Session, condition: &str| {
        answer(session, &format!("SELECT count(*), sum(t.id) FROM {from} WHERE {condition}")).await.expect(condition)
    };
    let expected = count(session, &format!("({condition}) IS TRUE")).await;
    assert_eq!(count(session, condition).await, expected, "{condition} in {from}");
}

#[test]
fn comparisons_across_clock_changes_find_the_same_rows_through_an_index() {
    // An hour is skipped, an hour is repeated, midnight is skipped, and a whole day is skipped.
    let changes = [
        ("America/New_York", "2024-03-10 02:00"),
        ("America/New_York", "2024-11-03 01:00"),
        ("America/Sao_Paulo", "2018-11-04 00:00"),
        ("Pacific/Apia", "2011-12-30 00:00"),
    ];
    for (zone, change) in changes {
        in_session(async |session| {
            let tables = format!(
                "SET TimeZone = '{zone}';
                CREATE TABLE t (id serial PRIMARY KEY, d date, l timestamp, z timestamptz);
                INSERT INTO t (d, l, z) SELECT at, at, '{change}'::timestamptz + (at - '{change}')
                    FROM unnest(ARRAY[-24, -1, -0.5, 0, 0.5, 1, 1.5, 2, 24, 24.5, 48]) hours,
                    LATERAL (SELECT timestamp '{change}' + hours * interval '1 hour') q (at);
                INSERT INTO t (d, l, z) VALUES ('infinity', 'infinity', 'infinity'), (NULL, NULL, NULL),
                    ('-infinity', '-infinity', '-infinity'), ('300000-01-01', '294276-12-01', '294276-12-01');
                CREATE INDEX ON t (d); CREATE INDEX ON t (l DESC); CREATE INDEX ON t (z)"
            );
            run(session, &tables).await.unwrap();
            for (key, other) in [("d", "l"), ("d", "z"), ("l", "d"), ("l", "z"), ("z", "d"), ("z", "l")] {
                for op in ["=", "<", "<=", ">", ">="] {
                    let found = |condition: &str| {
                        format!(
                            "SELECT (SELECT array_agg(id ORDER BY id) FROM t WHERE {condition}) FROM t o ORDER BY id"
                        )
                    };
                    let condition = format!("t.{key} {op} o.{other}");
                    let expected = answer(session, &found(&format!("({condition}) IS TRUE"))).await.unwrap();
                    assert_eq!(answer(session, &found(&condition)).await.unwrap(), expected, "{condition} in {zone}");
                    for id in [3, 5, 6, 7, 9, 12, 15] {
                        let condition = format!("t.{key} {op} (SELECT {other} FROM t WHERE id = {id})");
                        assert_same_rows(session, "t", &condition).await;
                    }
                }
                assert_same_rows(session, "t, t o", &format!("t.{key} = o.{other}")).await;
                let list = format!("t.{key} = ANY ((SELECT array_agg({other}) FROM t WHERE id % 2 = 1)::_)");
                let element = [("d", "date[]"), ("l", "timestamp[]"), ("z", "timestamptz[]")];
                let ty = element.iter().find(|(column, _)| *column == other).unwrap().1;
                assert_same_rows(session, "t", &list.replace("::_", &format!("::{ty}"))).await;
            }
        });
    }
}

#[test]
fn patterns_find_the_same_rows_through_an_index() {
    let texts = "'', 'a', 'a ', 'a b', 'ab', 'abb', 'abc', 'a.c', 'a|b', 'ac', 'b', 'Ab', 'é', NULL";
    let regexes = [
        "^ab",
        "^ab*",
        "^ab?c",
        "^ab{0}",
        "^ab+",
        "^a\\.c",
        "^a\\.?",
        "^a.c",
        "^ab|b",
        "^a(b|c)",
        "^ab(?#x)*",
        "^a[bc]",
        "^a\\w",
        "^a $",
        "^a b",
        "^é",
        "(?i)^ab",
        "^",
    ];
    let on_texts = regexes.map(|regex| format!("k ~ '{regex}'")).into_iter();
    let on_texts = on_texts.chain(["a", "a ", "a_", ""].map(|prefix| format!("k LIKE '{prefix}%'")));
    let on_texts = Vec::from_iter(on_texts.chain(["a", "a ", ""].map(|prefix| format!("starts_with(k, '{prefix}')"))));
    let paths = "'', 'a', 'a.b', 'a.b.c', 'a.bb', 'a-', 'a-.b', 'aa', 'b', NULL";
    let on_paths = ["", "a", "a.b", "a.b.c.d", "c"].map(|path| [format!("k <@ '{path}'"), format!("k @> '{path}'")]);
    let queries = ["a.*", "a.b", "a.b*", "a.b|bb", "a.!b", "A@.b", "*.b", "a.b{0,1}"].map(|it| format!("k ~ '{it}'"));
    let on_paths = [on_paths.concat(), queries.to_vec()].concat();
    let hosts =
        "'10.0.0.0/8', '10.0.0.0/24', '10.0.0.0', '10.0.0.7/24', '10.0.0.255', '10.0.1.0', '9.255.255.255', '::1'";
    let networks = ["10.0.0.0/24", "10.0.0.9/24", "10.0.0.255", "0.0.0.0/0", "::/0"];
    let on_hosts = networks.map(|it| [format!("k <<= '{it}'"), format!("k << '{it}'")]).concat();
    let cases = [
        ("text", texts, &on_texts),
        ("varchar(4)", texts, &on_texts),
        ("char(4)", texts, &on_texts),
        ("name", texts, &on_texts),
        ("ltree", paths, &on_paths),
        ("inet", hosts, &on_hosts),
        ("cidr", &hosts.replace("'10.0.0.7/24', ", ""), &on_hosts),
    ];
    for (ty, values, conditions) in cases {
        for direction in ["ASC", "DESC"] {
            in_session(async |session| {
                let table = format!(
                    "CREATE EXTENSION ltree; CREATE TABLE t (id serial PRIMARY KEY, k {ty});
                    INSERT INTO t (k) SELECT unnest(ARRAY[{values}]::{ty}[]); CREATE INDEX ON t (k {direction})"
                );
                run(session, &table).await.unwrap();
                for condition in conditions {
                    assert_same_rows(session, "t", condition).await;
                }
            });
        }
    }
}
