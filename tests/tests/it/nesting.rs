//! However often a construct is nested or repeated, the instance answers or refuses, and the session goes on.
//!
//! The files in `nesting/` have one template on each line. Text in `«»` is repeated `{n}` times, with `{i}` counting
//! from 0 and `{j}` from 1. A leading number replaces the file's highest count. `QUORATE_SEED` picks other mixtures.

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{Failure, Session};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const EXPRESSIONS: &str = include_str!("nesting/expressions.txt");
const CONTEXTS: &str = include_str!("nesting/contexts.txt");
const STATEMENTS: &str = include_str!("nesting/statements.txt");
const CHAINS: &str = include_str!("nesting/chains.txt");

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, g int, a int[], j jsonb); \
    INSERT INTO t VALUES (1, 1, '{1}', '{}'), (2, 2, '{1}', '{}'); \
    CREATE TABLE one (id int PRIMARY KEY); INSERT INTO one VALUES (1)";

/// The deepest trees come from counts just below a limit.
const COUNTS: [usize; 4] = [12, 45, 140, 990];

/// The templates of a file, each with its highest count.
fn templates(file: &str, most: usize) -> Vec<(usize, &str)> {
    let lines = file.lines().filter(|line| !line.starts_with("--"));
    lines
        .map(|line| {
            line.split_once(' ').and_then(|(count, rest)| Some((count.parse().ok()?, rest))).unwrap_or((most, line))
        })
        .collect()
}

fn expand(template: &str, count: usize) -> String {
    let mut text = String::new();
    for (at, part) in template.split(['«', '»']).enumerate() {
        if at % 2 == 0 {
            text += &part.replace("{n}", &count.to_string());
        } else if part.contains('{') {
            text.extend((0..count).map(|i| part.replace("{i}", &i.to_string()).replace("{j}", &(i + 1).to_string())));
        } else {
            text += &part.repeat(count);
        }
    }
    text
}

async fn start() -> (Grid, Session) {
    let config = "memory_limit = \"2GiB\"".to_owned();
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    let mut session = grid.session(1);
    session.batch(TABLES).await.unwrap();
    (grid, session)
}

/// Runs statements and undoes them. Returns their SQLSTATE, or "ok".
async fn outcome(session: &mut Session, sql: &str, timeout: &str, description: &str) -> String {
    session.batch(&format!("BEGIN; SET LOCAL statement_timeout = '{timeout}'")).await.expect(description);
    let code = match tokio::time::timeout(SETTLE, session.batch(sql)).await.expect(description) {
        Ok(()) => "ok".to_owned(),
        Err(Failure::Refused(Some(code), _)) if !code.code().starts_with("XX") => code.code().to_owned(),
        Err(failure) => panic!("{description}: {failure}"),
    };
    // The short timeout also applies to the statement that ends it.
    while let Err(failure) = session.batch("ROLLBACK; DEALLOCATE ALL").await {
        assert_eq!(failure.code(), Some("57014"), "{description}: {failure}");
    }
    code
}

#[tokio::test(flavor = "multi_thread")]
async fn constructs_can_be_mixed() {
    let seed = std::env::var("QUORATE_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let (grid, mut session) = start().await;
    let (expressions, mut answered) = (templates(EXPRESSIONS, 0), 0);
    for (_, context) in templates(CONTEXTS, 0).repeat(20) {
        let (mut expression, mut description) = ("g".to_owned(), format!("seed {seed}: {context}"));
        for _ in 0..random.random_range(1..=3) {
            let (template, count) = (expressions.choose(&mut random).unwrap().1, *COUNTS.choose(&mut random).unwrap());
            expression = format!("({})", expand(template, count).replace("{x}", &expression));
            description += &format!("\n{count} × {template}");
        }
        let code = outcome(&mut session, &context.replace("{x}", &expression), "200ms", &description).await;
        answered += usize::from(code == "ok");
    }
    assert!(answered >= 20, "only {answered} statements ran to their end");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_statements_run_up_to_the_limits() {
    let (grid, mut session) = start().await;
    let junctions = format!("SELECT {}true{} UNION SELECT true", "(".repeat(40), "« AND true»)".repeat(40));
    let record = "DO $$ DECLARE r record := ROW(1); BEGIN FOR i IN 1..{n} LOOP SELECT r AS a INTO r; END LOOP;";
    for (template, count, expected) in [
        ("«EXPLAIN »SELECT 1", 10_000, "42601"),
        ("CREATE TABLE u (a int«[]» DEFAULT NULL::int«[]»)", 40_000, "ok"),
        ("SELECT NULL::int«[]» UNION SELECT NULL", 65_000, "ok"),
        ("SELECT NULL::int«[]»", 100_000, "54001"),
        ("SELECT (g«, g») < (1«, 1») FROM t", 3_990, "ok"),
        ("SELECT (g)«.abs» FROM t", 3_990, "ok"),
        ("SELECT (g)«.abs», (g)«.abs» FROM t", 2_100, "ok"),
        ("SELECT ((g)«.abs»)«.abs» FROM t", 2_100, "54001"),
        ("SELECT 1 FROM one«, one t{i}»", 4_000, "54001"),
        (&junctions, 990, "ok"),
        (&format!("{record} PERFORM to_jsonb(r); END $$"), 100, "ok"),
        (&format!("{record} PERFORM r::text; END $$"), 100, "54000"),
        (&format!("{record} PERFORM concat(r); END $$"), 100, "54000"),
        (&format!("{record} RAISE '%', r; END $$"), 100, "54000"),
    ] {
        assert_eq!(outcome(&mut session, &expand(template, count), "0", template).await, expected, "{template}");
    }
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn each_construct_can_be_repeated() {
        let (grid, mut session) = start().await;
        let files = [(EXPRESSIONS, 10_000, "SELECT {x} FROM t"), (STATEMENTS, 10_000, "{x}"), (CHAINS, 140, "{x}")];
        for (file, most, context) in files {
            for (most, template) in templates(file, most) {
                let template = context.replace("{x}", &template.replace("{x}", "g"));
                for count in COUNTS.into_iter().filter(|count| *count < most).chain([most]) {
                    outcome(&mut session, &expand(&template, count), "200ms", &format!("{count} × {template}")).await;
                }
            }
        }
        grid.finish().await;
    }
}
