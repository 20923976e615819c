//! Inverted indexes change no result, and a selective search does not read more as its table grows.

use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;
use quorate_sql::storage::{Database as _, Extents, Placement, Scan, TransactionOptions, current_catalog};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::rows_read::analyze;
use super::{run, seeds, session};

const COLUMNS: &str = "id int, part int, doc jsonb, tags int[], labels varchar(300)[], body text";
const EXTENSIONS: &str = "CREATE EXTENSION pg_trgm; CREATE EXTENSION btree_gin; CREATE EXTENSION btree_gist";
const INDEXES: &[&str] = &[
    "gin (doc)",
    "gin (doc jsonb_path_ops)",
    "gin ((doc -> 'a'))",
    "gin (doc) WHERE part < 2",
    "gin (tags)",
    "gin (labels)",
    "gin (tags, doc, labels)",
    "btree (part)",
    "gin (part, tags)",
    "gin (to_tsvector('simple', body))",
    "gist (to_tsvector('simple', body), part)",
    "gin (body gin_trgm_ops)",
    "gist (body gist_trgm_ops)",
];

fn connect(database: MemoryDatabase) -> Session {
    session(database)
}

fn pick<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    *all.choose(rng).unwrap()
}

fn list(rng: &mut StdRng, most: usize, separator: &str, one: impl Fn(&mut StdRng) -> String) -> String {
    (0..rng.random_range(0..=most)).map(|_| one(rng)).collect::<Vec<_>>().join(separator)
}

/// Few are frequent and many are rare. The long ones differ only after the length at which terms are hashed.
fn word(rng: &mut StdRng) -> String {
    match rng.random_range(0..10) {
        0 => format!("{}{}", "long".repeat(40), rng.random_range(0..3)),
        1..4 => format!("word{}", rng.random_range(0..40)),
        _ => pick(rng, &["a", "a", "a", "b", "b", "cat", "Cats"]).to_owned(),
    }
}

fn json(rng: &mut StdRng, depth: u32) -> String {
    match rng.random_range(if depth == 0 { 0..2 } else { 0..depth * 3 + 1 }) {
        0 => pick(rng, &["1", "1.0", "10", "0.00", "0", "-1.50", "-1.5", "true", "null", "\"1\""]).to_owned(),
        1 => format!("\"{}\"", word(rng)),
        2 => format!("[{}]", list(rng, 3, ",", |rng| json(rng, depth - 1))),
        _ => format!("{{{}}}", list(rng, 2, ",", |rng| format!("\"{}\":{}", word(rng), json(rng, depth - 1)))),
    }
}

fn numbers(rng: &mut StdRng) -> String {
    let most = pick(rng, &[1, 2, 2, 3, 3, 4, 6, 200]);
    let number = |rng: &mut StdRng| match pick(rng, &[0, 2, 2, 2, 2, 10, 10, 300]) {
        0 => "NULL".to_owned(),
        below => rng.random_range(0..if most > 6 { 300 } else { below }).to_string(),
    };
    format!("'{{{}}}'", list(rng, most, ",", number))
}

fn words(rng: &mut StdRng) -> String {
    format!("'{{{}}}'", list(rng, 3, ",", word))
}

/// The values of `doc`, `tags`, `labels` and `body`.
fn values(rng: &mut StdRng) -> [String; 4] {
    [format!("'{}'", json(rng, 2)), numbers(rng), words(rng), format!("'{}'", list(rng, 5, " ", word))]
        .map(|value| if rng.random_ratio(1, 15) { "NULL".to_owned() } else { value })
}

fn text_query(rng: &mut StdRng, depth: u32) -> String {
    match rng.random_range(if depth == 0 { 0..4 } else { 0..10 }) {
        0 => format!("{}:*", pick(rng, &["w", "word1", "c", "cat", "x", &"long".repeat(40)[..]])),
        1..4 => word(rng),
        4 => format!("!{}", text_query(rng, 0)),
        _ => {
            let operator = pick(rng, &["&", "&", "|", "|", "<->", "<2>", "& !", "| !", "<-> !"]);
            format!("({} {operator} {})", text_query(rng, depth - 1), text_query(rng, depth - 1))
        }
    }
}

fn text_condition(rng: &mut StdRng) -> String {
    let pattern = |rng: &mut StdRng, pieces: &[&str]| list(rng, 4, "", |rng| pick(rng, pieces).to_owned());
    match rng.random_range(0..9) {
        0..3 => format!("to_tsvector('simple', body) @@ to_tsquery('simple', '{}')", text_query(rng, 2)),
        3 | 4 => {
            let pattern = pattern(rng, &["%", "_", " ", "cat", "Cats", "wor", "word1", "a", "\\d", "!d"]);
            format!("body {} '%{pattern}%' {}", pick(rng, &["LIKE", "ILIKE"]), pick(rng, &["", "", "ESCAPE '!'"]))
        }
        5 => {
            let pieces =
                ["cat", "cats?", "wor", "x*", "d+", ".*", "\\d", "\\y", " ", "[ab]", "wordy{0}", "|", "(cat)?"];
            format!("body {} '{}'", pick(rng, &["~", "~*"]), pattern(rng, &pieces))
        }
        6 => format!("'{}' {} body", word(rng), pick(rng, &["%", "<%", "<<%", "%>", "="])),
        _ => format!("body {} '{}'", pick(rng, &["%", "%>", "%>>", "<%"]), list(rng, 3, " ", word)),
    }
}

fn condition(rng: &mut StdRng) -> String {
    let doc = pick(rng, &["doc", "doc", "doc", "doc -> 'a'"]);
    match rng.random_range(0..19) {
        12.. => text_condition(rng),
        0 | 1 => format!("{doc} @> '{}'", json(rng, 2)),
        2 => format!("'{}' <@ ({doc})", json(rng, 1)),
        3 => format!("{doc} ? '{}'", word(rng)),
        4 => format!("{doc} {} {}", pick(rng, &["?|", "?&"]), words(rng)),
        5 | 6 => format!("tags {} {}", pick(rng, &["@>", "@>", "&&", "<@", "="]), numbers(rng)),
        7 => format!("{} {} tags", numbers(rng), pick(rng, &["@>", "&&", "<@"])),
        8 => format!("labels {} (SELECT {}::varchar[])", pick(rng, &["@>", "&&", "<@", "="]), words(rng)),
        9 => format!("body ILIKE ANY (ARRAY['%{}%', '{}%'])", word(rng), word(rng)),
        10 => format!("part = {}", rng.random_range(0..4)),
        _ => format!("({} {} {})", condition(rng), pick(rng, &["OR", "OR", "AND", "AND NOT"]), condition(rng)),
    }
}

/// About the table `TABLE`.
fn statement(rng: &mut StdRng) -> String {
    let filter = (0..pick(rng, &[1, 1, 2, 3])).map(|_| condition(rng)).collect::<Vec<_>>().join(" AND ");
    let [doc, tags, labels, body] = values(rng);
    let some = format!("{filter} AND id % 7 = {} RETURNING id", rng.random_range(0..7));
    match rng.random_range(0..16) {
        0 => format!("UPDATE TABLE SET doc = {doc}, labels = {labels}, body = {body} WHERE {some}"),
        1 => format!("UPDATE TABLE SET tags = tags || {tags}::int[], body = body || ' cat' WHERE {some}"),
        2 => format!("UPDATE TABLE SET {} WHERE {some}", pick(rng, &["part = 3 - part", "id = -id"])),
        3 => format!("DELETE FROM TABLE WHERE id % 5 = 0 AND {some}"),
        4 => format!("SELECT id FROM TABLE WHERE {filter} ORDER BY id DESC LIMIT 3 FOR UPDATE"),
        5 => format!("SELECT count(*) FROM (SELECT FROM TABLE WHERE {filter} LIMIT 40) s"),
        6 => format!(
            "SELECT x.id, y.id FROM TABLE x JOIN TABLE y ON {} WHERE x.id IN (1, 2, {})",
            pick(rng, &["y.doc @> x.doc", "y.tags && x.tags", "x.labels <@ y.labels"]),
            rng.random_range(3..300)
        ),
        _ => format!("SELECT id FROM TABLE WHERE {filter}"),
    }
}

/// Redistribution must keep each entry in the slot of its row.
async fn check_placements(database: &MemoryDatabase) {
    let mut transaction = database.begin(&TransactionOptions::default()).unwrap();
    let catalog = current_catalog(&mut *transaction).await.unwrap();
    let extents = Extents::of(&catalog);
    for (table, index) in catalog.indexes().filter(|(_, index)| index.is_inverted()) {
        let page = Scan::of_all(table, index.storage_id).pages().next(&mut *transaction).await.unwrap();
        for entry in page.into_iter().flatten() {
            let (row_key, _) = quorate_sql::catalog::split_entry_value(&entry.value).unwrap();
            let placement = extents.of_key(&entry.key).unwrap().placement(&entry.key, &entry.value);
            assert_eq!(placement, Placement::of_key(table, &row_key));
        }
    }
}

#[tokio::test]
async fn a_search_finds_the_same_rows_as_a_scan() {
    let (mut asked, mut by_index, mut with_rows) = (0, 0, 0);
    for seed in seeds(10) {
        let (rng, database) = (&mut StdRng::seed_from_u64(seed), MemoryDatabase::new());
        let mut session = connect(database.clone());
        let (kind, end) = [
            ("", ", PRIMARY KEY (id))"),
            ("", ")"),
            ("", ", PRIMARY KEY (id)) DUPLICATE"),
            ("", ", PRIMARY KEY (part, id)) DISTRIBUTE BY HASH (part)"),
            ("TEMP", ", PRIMARY KEY (id))"),
        ][seed as usize % 5];
        // From 500 rows on, an index is built online.
        let rows = (1..pick(rng, &[300, 560])).map(|id| format!("({id}, {}, {})", id % 4, values(rng).join(", ")));
        let mut setup = vec![
            format!("INSERT INTO plain VALUES {}", rows.collect::<Vec<_>>().join(", ")),
            "INSERT INTO indexed SELECT * FROM plain".to_owned(),
        ];
        for index in INDEXES.sample(rng, INDEXES.len() * 2 / 3) {
            setup.insert(pick(rng, &[0, setup.len()]), format!("CREATE INDEX ON indexed USING {index}"));
        }
        setup.insert(0, format!("CREATE TABLE plain ({COLUMNS}); CREATE {kind} TABLE indexed ({COLUMNS}{end}"));
        setup.insert(0, EXTENSIONS.to_owned());
        let rewrite = "ALTER TABLE indexed ALTER tags TYPE int[] USING tags[:]";
        setup.push(pick(rng, &["", "ANALYZE", "REINDEX TABLE indexed", rewrite]).to_owned());
        setup.push(pick(rng, &["", "BEGIN", "BEGIN ISOLATION LEVEL READ COMMITTED"]).to_owned());
        for sql in &setup {
            run(&mut session, sql).await.expect(sql);
        }
        for _ in 0..150 {
            let sql = statement(rng);
            let plan =
                format!("{:?}", run(&mut session, &format!("EXPLAIN {}", sql.replace("TABLE", "indexed"))).await);
            let mut results = Vec::new();
            for table in ["plain", "indexed"] {
                results.push(run(&mut session, &sql.replace("TABLE", table)).await.expect(&sql));
            }
            results.iter_mut().for_each(|rows| rows.sort());
            assert!(results[0] == results[1], "seed {seed}: {sql}\n{plan}\n{results:?}");
            asked += 1;
            by_index += usize::from(plan.contains("Inverted"));
            with_rows += usize::from(plan.contains("Inverted") && !results[0].is_empty());
        }
        run(&mut session, "COMMIT").await.unwrap();
        let reports = session.verify_indexes(&drop).await.unwrap();
        assert!(reports.iter().all(|report| report.missing + report.surplus == 0), "seed {seed}: {reports:?}");
        check_placements(&database).await;
    }
    assert!(
        by_index * 3 > asked && with_rows * 8 > asked,
        "of {asked}, {by_index} searched and {with_rows} found rows"
    );
}

/// Each finds a few rows, and most also name a term that every row has.
const SELECTIVE: &[&str] = &[
    r#"doc @> '{"id": 277}'"#,
    r#"doc @> '{"kind": "x", "id": 277}'"#,
    r#"doc @> '{"kind": "x"}' AND doc ? 'key277'"#,
    r#"doc @> '{"kind": "x", "id": -1}'"#,
    r#"doc @> (SELECT '{"kind": "x", "id": 277}'::jsonb)"#,
    "doc ?& '{kind,key277}'",
    "doc ?| '{key7,key277}'",
    "tags @> '{0,277}'",
    "tags && '{7,277}' AND tags @> '{0}'",
    "tags = '{0,277}'",
    "tags @> '{0,7}' OR doc ? 'key277'",
    "to_tsvector('english', body) @@ to_tsquery('english', 'common & zebras')",
    "to_tsvector('english', body) @@ to_tsquery('english', 'common <-> zeb:* & !horse')",
    "to_tsvector('english', body) @@ to_tsquery('english', 'zebra & c:*')",
    "to_tsvector('english', body) @@ websearch_to_tsquery('english', 'zebra or word7')",
    "body ILIKE '%mon zebra%'",
    "body ~ 'common.*zebra'",
    "body % 'zebra'",
];

#[tokio::test]
async fn a_selective_search_reads_no_more_from_a_table_ten_times_as_large() {
    let mut session = connect(MemoryDatabase::new());
    run(&mut session, EXTENSIONS).await.unwrap();
    for (table, rows) in [("small", 400), ("large", 4000)] {
        let setup = format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, doc jsonb, tags int[], body text);
             CREATE INDEX ON {table} USING gin (doc);
             CREATE INDEX ON {table} USING gin (tags);
             CREATE INDEX ON {table} USING gin (to_tsvector('english', body));
             CREATE INDEX ON {table} USING gin (body gin_trgm_ops);
             INSERT INTO {table} SELECT g, jsonb_build_object('kind', 'x', 'id', g, 'key' || g, true), ARRAY[0, g],
                 CASE g WHEN 277 THEN 'common zebra' ELSE 'common word' || g END FROM generate_series(1, {rows}) g;
             ANALYZE {table}"
        );
        run(&mut session, &setup).await.unwrap();
    }
    for condition in SELECTIVE {
        for statement in ["SELECT * FROM TABLE WHERE", "UPDATE TABLE SET body = body WHERE"] {
            let sql = |table| format!("{} {condition}", statement.replace("TABLE", table));
            let (small, _) = analyze(&mut session, &sql("small")).await;
            let (large, plan) = analyze(&mut session, &sql("large")).await;
            assert!(large <= small, "{}\nread {small} rows, then {large}:\n{plan}", sql("large"));
        }
    }
}

#[tokio::test]
async fn serializable_searches_conflict_with_the_rows_that_they_missed() {
    for (inserted, commits) in [("{1,2}", false), ("{3}", true)] {
        let database = MemoryDatabase::new();
        let (mut first, mut second) = (connect(database.clone()), connect(database));
        let setup = "CREATE TABLE t (id int PRIMARY KEY, tags int[]); CREATE INDEX ON t USING gin (tags);
                     INSERT INTO t SELECT g, '{1}' FROM generate_series(1, 200) g";
        run(&mut first, setup).await.unwrap();
        let search = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT FROM t WHERE tags @> '{1,2}'";
        assert!(run(&mut first, search).await.unwrap().is_empty());
        run(&mut second, &format!("INSERT INTO t VALUES (500, '{inserted}')")).await.unwrap();
        let end = run(&mut first, "INSERT INTO t VALUES (501, '{4}'); COMMIT").await;
        assert_eq!(end.map(drop).map_err(|error| error.is_retryable()), if commits { Ok(()) } else { Err(true) });
    }
}

#[tokio::test]
async fn lost_and_stray_entries_are_reported_and_repaired() {
    let database = MemoryDatabase::new();
    let mut session = connect(database.clone());
    let setup = "CREATE TABLE t (id int PRIMARY KEY, tags int[]); CREATE INDEX ON t USING gin (tags);
                 INSERT INTO t SELECT g, ARRAY[-1, -2, g] FROM generate_series(1, 10) g";
    run(&mut session, setup).await.unwrap();
    let mut transaction = database.begin(&TransactionOptions::default()).unwrap();
    let catalog = current_catalog(&mut *transaction).await.unwrap();
    let (table, index) = catalog.indexes().find(|(_, index)| index.is_inverted()).unwrap();
    let entries = Scan::of_all(table, index.storage_id).pages().next(&mut *transaction).await.unwrap().unwrap();
    for entry in entries {
        let placement = Placement::of_entry(table, &index, &entry.key, &entry.value).unwrap();
        transaction.put(placement, [&entry.key[..], b"x"].concat().into(), Some(entry.value), false).await.unwrap();
        transaction.put(placement, entry.key, None, false).await.unwrap();
    }
    transaction.commit().await.unwrap();
    let report = session.verify_indexes(&drop).await.unwrap().remove(0);
    assert_eq!((report.missing, report.surplus), (30, 30));
    assert_eq!(session.repair_after_loss(&|_| false).await.unwrap(), Vec::<String>::new());
    let report = session.verify_indexes(&drop).await.unwrap().remove(0);
    assert_eq!((report.entries, report.missing, report.surplus), (30, 0, 0));

    // The right keys and the right values, but paired wrongly.
    let mut transaction = database.begin(&TransactionOptions::default()).unwrap();
    let entries = Scan::of_all(table, index.storage_id).pages().next(&mut *transaction).await.unwrap().unwrap();
    for (entry, other) in [(&entries[0], &entries[1]), (&entries[1], &entries[0])] {
        let placement = Placement::of_entry(table, &index, &entry.key, &entry.value).unwrap();
        transaction.put(placement, entry.key.clone(), Some(other.value.clone()), false).await.unwrap();
    }
    transaction.commit().await.unwrap();
    let report = session.verify_indexes(&drop).await.unwrap().remove(0);
    assert_eq!((report.entries, report.missing, report.surplus), (30, 2, 2));
}
