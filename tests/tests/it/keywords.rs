//! A keyword of the parser library or of PostgreSQL works as a name wherever PostgreSQL accepts it as one.

use std::collections::BTreeSet;

use quorate_tests::grid::{Grid, Options};
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::{Failure, Session};

/// Statements with `@` for the word, and the words that need quotes or AS there only in Quorate.
const USES: &[(&str, &str)] = &[
    (r#"SELECT @, s.@, @ + 1, abs(@) FROM (SELECT 7 AS "@") s WHERE @ IN (7) GROUP BY @ ORDER BY @"#, ""),
    (r#"SELECT DISTINCT @[1] FROM (SELECT ARRAY[7] AS "@") s WHERE NOT @ IS NULL"#, ""),
    (r#"SELECT "@" FROM (SELECT 7 AS @) s"#, ""),
    (
        r#"SELECT s."@" FROM (SELECT 7 @) s, (SELECT 8 @, a @ FROM numbers) u"#,
        "analyze and between collate end ilike in is lateral like or select",
    ),
    (
        "SELECT @.a, (SELECT @.* FROM numbers @), (SELECT b FROM (SELECT 8) @ (b)) FROM numbers @ JOIN numbers u ON true",
        "",
    ),
    ("UPDATE numbers @ SET a = 8 WHERE @.a = 7; DELETE FROM numbers @ RETURNING @.a", ""),
    ("WITH @ AS (SELECT 7) SELECT * FROM @", ""),
    (
        "CREATE TEMP TABLE @ (@ int CHECK (@ > 0)); INSERT INTO @ (@) VALUES (7); UPDATE @ SET @ = @ + 1; \
         SELECT @ FROM @; DELETE FROM @ RETURNING @",
        "",
    ),
    (
        "CREATE FUNCTION @(bool, int) RETURNS int RETURN 7; SELECT @(true, 1), f FROM @(true, 1) f",
        "ceil floor openjson substr",
    ),
    ("DO $$ DECLARE @ int[] := '{7}'; BEGIN IF @[1] > 0 THEN @ := @ || 8; END IF; ASSERT @ = '{7,8}'; END $$", ""),
];

async fn answer(session: &mut Session, statements: &str) -> Result<Vec<Vec<Option<String>>>, Failure> {
    let rows = session.rows(&format!("BEGIN; {statements}; ROLLBACK")).await;
    if rows.is_err() {
        session.batch("ROLLBACK").await.unwrap();
    }
    rows
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn keywords_of_other_dialects_are_names() {
    let words = "anti asof connect format global match_condition match_recognize open output partition pivot prewhere \
                 qualify semi set settings top trim unpivot";
    compare(|word| words.split(' ').any(|listed| listed == word)).await;
}

async fn compare(is_selected: impl Fn(&str) -> bool) {
    let options = Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() };
    let (grid, postgres) = tokio::join!(Grid::start_with(options), Postgres::start());
    let (mut ours, mut theirs) = (grid.session(1), postgres.gateways().session(0));
    for session in [&mut ours, &mut theirs] {
        session.batch("CREATE TEMP TABLE numbers AS SELECT 7 AS a").await.unwrap();
    }
    let listed = theirs.rows("SELECT word FROM pg_get_keywords()").await.unwrap();
    let mut words = BTreeSet::from_iter(listed.into_iter().flatten().flatten());
    words.extend(sqlparser::keywords::ALL_KEYWORDS.iter().map(|word| word.to_lowercase()));
    words.retain(|word| is_selected(word));

    let mut report = Vec::new();
    for (template, known) in USES {
        let (mut accepted, mut different) = (0, Vec::new());
        for word in &words {
            let statements = template.replace('@', word);
            let Ok(expected) = answer(&mut theirs, &statements).await else { continue };
            accepted += 1;
            match answer(&mut ours, &statements).await {
                Ok(rows) if rows == expected => {}
                Ok(rows) => report.push(format!("{statements}: {rows:?} instead of {expected:?}")),
                Err(_) => different.push(word.as_str()),
            }
        }
        assert!(accepted > words.len() / 2, "PostgreSQL rejects {template}");
        if different != Vec::from_iter(known.split_whitespace().filter(|word| is_selected(word))) {
            report.push(format!("{template}: refused with {}", different.join(" ")));
        }
    }
    assert!(report.is_empty(), "{}", report.join("\n"));
    let policy = "CREATE TABLE k (top int); CREATE POLICY p ON k USING (EXISTS (SELECT top FROM k settings))";
    ours.batch(policy).await.unwrap();
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn all_keywords_are_names_as_in_postgresql() {
        compare(|_| true).await;
    }
}
