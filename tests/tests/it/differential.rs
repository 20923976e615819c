//! The same statements on a grid and on PostgreSQL: the same rows, types and SQLSTATEs, or a reason why not.
//!
//! The statements are in `tests/differential/*.sql`, one per line, with ⏎ for a newline. Lines that begin with `--` are
//! comments. After `-- differs: REASON`, the results of the next statement must differ. After `-- shape: REASON`, only
//! the column names and the number of rows must agree, since values such as OIDs are each server's own. Rows are
//! compared in order if the statement ends with its own ORDER BY, and otherwise in any order. For PostgreSQL,
//! DISTRIBUTE BY and GLOBAL are removed.
//!
//! Queries over stored tables run a second time with each table behind a join, so that nothing is pushed down. The
//! results must be the same.
//!
//! Queries and row changes outside blocks also run once for each of their constants, with an untyped parameter in its
//! place. Those runs are rolled back.
//!
//! One test also changes the distribution of the tables between the statements.

use std::fmt::Write as _;
use std::ops::Range;

use quorate_tests::grid::{Grid, Options};
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::{Failure, Session};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// A server's response to a statement.
#[derive(Debug, PartialEq, Eq)]
enum StatementResult {
    /// Names and type OIDs of the columns, and the rows as text.
    Rows(Vec<(String, u32)>, Vec<Vec<Option<String>>>),
    /// The SQLSTATE; for a constraint that is violated, the message, its name and the detail besides.
    Refused(String),
}

impl StatementResult {
    /// Names of the columns and the number of rows, or the error without its detail.
    fn shape(&self) -> Result<(Vec<&str>, usize), &str> {
        match self {
            StatementResult::Rows(columns, rows) => Ok((columns.iter().map(|(name, _)| &**name).collect(), rows.len())),
            StatementResult::Refused(text) => Err(text.split(']').next().unwrap_or_default()),
        }
    }
}

async fn run_statement(session: &mut Session, statement: &str) -> StatementResult {
    let described = match session.client().await.unwrap().prepare(statement).await {
        Ok(prepared) => {
            prepared.columns().iter().map(|column| (column.name().to_owned(), column.type_().oid())).collect()
        }
        Err(error) => {
            return StatementResult::Refused(error.code().map(|code| code.code().to_owned()).unwrap_or_default());
        }
    };
    match session.rows(statement).await {
        Ok(mut rows) => {
            let text = statement.to_lowercase();
            let ordered = text.rfind("order by").is_some_and(|at| !text[at..].contains(')'));
            if !ordered {
                rows.sort();
            }
            StatementResult::Rows(described, rows)
        }
        Err(Failure::Refused(_, text)) if text.starts_with("23") => StatementResult::Refused(text),
        Err(failure) => StatementResult::Refused(failure.code().unwrap_or_default().to_owned()),
    }
}

/// The strings and numbers of a statement.
fn constants(statement: &str) -> Vec<Range<usize>> {
    let (mut found, mut start) = (Vec::new(), 0);
    while let Some(first) = statement[start..].chars().next() {
        let mut is_quoted = false;
        let length = statement[start..].find(|c: char| {
            is_quoted ^= c == '\'';
            !(is_quoted || c.is_alphanumeric() || "'_.$".contains(c))
        });
        let end = length.map_or(statement.len(), |length| start + length.max(first.len_utf8()));
        if first == '\'' || first.is_ascii_digit() {
            found.push(start..end);
        }
        start = end;
    }
    found
}

/// Whether a parameter can replace the constant that follows this text. It would leave the order open in place of a
/// column number, and cannot select an arbiter index.
fn allows_parameter(before: &str) -> bool {
    let before = before.to_uppercase();
    let after = |words: &str| before.rsplit_once(words).map(|(_, rest)| rest);
    !after("ORDER BY ").is_some_and(|keys| keys.is_empty() || (keys.ends_with(", ") && !keys.contains('(')))
        && after("ON CONFLICT").is_none_or(|clause| clause.contains(" DO "))
}

/// The sorted rows or the SQLSTATE of a statement with one parameter. Fails if it cannot be prepared.
async fn run_with_parameter(session: &mut Session, statement: &str, literal: &str) -> Result<StatementResult, Failure> {
    session.batch(&format!("PREPARE variant AS {statement}")).await?;
    let answer = match session.rows(&format!("BEGIN; EXECUTE variant({literal})")).await {
        Ok(mut rows) => {
            rows.sort();
            StatementResult::Rows(Vec::new(), rows)
        }
        Err(failure) => StatementResult::Refused(failure.code().unwrap_or_default().to_owned()),
    };
    session.batch("ROLLBACK; DEALLOCATE variant").await.unwrap();
    Ok(answer)
}

/// Replaces each constant by a parameter where PostgreSQL accepts one. Returns the number of comparisons.
async fn compare_parameters(ours: &mut Session, theirs: &mut Session, statement: &str, report: &mut String) -> usize {
    let mut compared = 0;
    for at in constants(statement).into_iter().filter(|at| allows_parameter(&statement[..at.start])) {
        let (variant, constant) = (format!("{}$1{}", &statement[..at.start], &statement[at.end..]), &statement[at]);
        let literal = if constant.starts_with('\'') { constant.to_owned() } else { format!("'{constant}'") };
        let Ok(there) = run_with_parameter(theirs, &variant, &literal).await else { continue };
        let here = run_with_parameter(ours, &variant, &literal).await;
        let here =
            here.unwrap_or_else(|failure| StatementResult::Refused(failure.code().unwrap_or_default().to_owned()));
        compared += 1;
        if here != there {
            writeln!(report, "{variant} with {literal}\n  here:       {here:?}\n  PostgreSQL: {there:?}").unwrap();
        }
    }
    compared
}

fn without_placement(statement: &str) -> String {
    statement.split(" DISTRIBUTE BY ").next().unwrap_or_default().replace("CREATE GLOBAL ", "CREATE ")
}

/// The tables that the scripts make.
const TABLES: [&str; 7] = ["sale", "shop", "emp", "dept", "refund", "sp", "sq"];

/// A query with each table of its FROM behind a join that changes nothing, so that the gateway does all the work.
/// `None` for what has no such table.
fn wrap_in_joins(statement: &str) -> Option<String> {
    if !(statement.starts_with("SELECT") || statement.starts_with("WITH")) || statement.contains(" FOR ") {
        return None;
    }
    let words: Vec<&str> = statement.split(' ').collect();
    let mut out = Vec::with_capacity(words.len());
    let mut found = false;
    for (n, word) in words.iter().enumerate() {
        let (name, rest) = word.split_at(word.find([',', ')', '.', ';', '(']).unwrap_or(word.len()));
        let of_from = n > 0 && matches!(words[n - 1], "FROM" | "JOIN");
        if !of_from || !TABLES.contains(&name) || rest.starts_with('.') {
            out.push((*word).to_owned());
            continue;
        }
        found = true;
        // The scripts write keywords in capitals and names in small letters.
        let next = words.get(n + 1).filter(|_| rest.is_empty());
        let named =
            next.is_some_and(|next| *next == "AS" || next.starts_with(|first: char| first.is_ascii_lowercase()));
        let alias = if named { String::new() } else { format!(" AS {name}") };
        out.push(format!("(SELECT {name}.* FROM {name} CROSS JOIN (VALUES (1)) AS one (one)){alias}{rest}"));
    }
    found.then(|| out.join(" "))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn results_match_postgresql() {
    let twice = compare_scripts("differential", Options::default(), Variation::Parameters).await;
    assert!(twice > 150, "{twice} queries were asked in both ways");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn schemas_work_as_in_postgresql_over_several_replica_sets() {
    compare_scripts("differential/schemas", Options::default(), Variation::None).await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Variation {
    None,
    /// Statements also run with a parameter in place of each constant.
    Parameters,
    /// Tables start at home. Each statement outside a block follows a move of a table that it names.
    Moves,
}

/// Gives one of the statement's tables a random distribution. Returns whether it names any.
async fn move_a_table(session: &mut Session, statement: &str, rng: &mut StdRng) -> Result<bool, Failure> {
    const CLAUSES: [&str; 4] = ["DISTRIBUTE BY HASH", "DUPLICATE", "DISTRIBUTE BY HOME (1)", "DISTRIBUTE BY DEFAULT"];
    let tables = "SELECT relname, oid::regclass FROM pg_class JOIN quorate_tables USING (oid) \
        WHERE relkind = 'r' AND relpersistence = 'p' ORDER BY 1";
    let mut tables = session.rows(tables).await?;
    let words = || statement.split(|c: char| !c.is_alphanumeric() && c != '_');
    tables.retain(|row| words().any(|word| row[0].as_deref() == Some(word)));
    let Some(table) = tables.choose(rng) else { return Ok(false) };
    session.batch(&format!("ALTER TABLE {} {}", table[1].as_ref().unwrap(), CLAUSES.choose(rng).unwrap())).await?;
    Ok(true)
}

/// Runs the scripts of a directory on both servers. Returns the number of queries that also ran behind joins.
async fn compare_scripts(directory: &str, options: Options, variation: Variation) -> usize {
    let mut scripts: Vec<_> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
        .collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    let grid = Grid::start_with(options).await;
    let postgres = Postgres::start().await;
    let (mut ours, mut theirs) = (grid.session(1), postgres.gateways().session(0));
    let (mut report, mut compared, mut twice) = (String::new(), 0, 0);
    let (mut with_parameters, mut is_in_block) = (0, false);
    let (uses_parameters, has_moves) = (variation == Variation::Parameters, variation == Variation::Moves);
    let (mut moves, mut rng) = (0, StdRng::seed_from_u64(1));
    if has_moves {
        ours.batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    }
    for script in scripts {
        let (mut reason, mut shape) = (None, false);
        let in_blocks = script.ends_with("savepoints.sql");
        // Drivers read `pg_description`, which has a marker for a table's distribution.
        let can_move = has_moves && !in_blocks && !script.ends_with("drivers.sql");
        for (number, line) in (1..).zip(std::fs::read_to_string(&script).unwrap().lines()) {
            if let Some(why) = line.strip_prefix("-- differs: ") {
                reason = Some(why.to_owned());
            }
            shape |= line.starts_with("-- shape: ");
            if line.is_empty() || line.starts_with("--") {
                continue;
            }
            let line = &*line.replace('⏎', "\n");
            let starts_with = |words: &[&str]| words.iter().any(|word| line.to_uppercase().starts_with(word));
            is_in_block = starts_with(&["BEGIN", "START", "ROLLBACK TO"])
                || (is_in_block && !starts_with(&["COMMIT", "ROLLBACK", "END"]));
            let can_be_prepared = starts_with(&["SELECT", "WITH", "VALUES", "(", "INSERT", "UPDATE", "DELETE"]);
            if uses_parameters && can_be_prepared && !(in_blocks || is_in_block || shape || reason.is_some()) {
                with_parameters += compare_parameters(&mut ours, &mut theirs, line, &mut report).await;
            }
            if can_move && !is_in_block && !starts_with(&["COMMIT", "ROLLBACK", "END"]) {
                match move_a_table(&mut ours, line, &mut rng).await {
                    Ok(has_moved) => moves += usize::from(has_moved),
                    Err(failure) => writeln!(report, "the move before {line}\n  failed: {failure}").unwrap(),
                }
            }
            let (here, there) =
                (run_statement(&mut ours, line).await, run_statement(&mut theirs, &without_placement(line)).await);
            compared += 1;
            let place = format!("{}:{number}", script.file_name().unwrap().to_string_lossy());
            // An error aborts the transaction block, so such a statement does not run again.
            let again = matches!(here, StatementResult::Rows(..)) || !in_blocks;
            if let Some(other) = wrap_in_joins(line).filter(|_| again) {
                let again = run_statement(&mut ours, &other).await;
                twice += 1;
                if again != here {
                    writeln!(report, "{place}: {line}\n  as written:   {here:?}\n  behind joins: {again:?}").unwrap();
                }
            }
            let same = if std::mem::take(&mut shape) { here.shape() == there.shape() } else { here == there };
            match (same, reason.take()) {
                (true, None) | (false, Some(_)) => {}
                (true, Some(why)) => writeln!(report, "{place}: {line}\n  does not differ any more: {why}").unwrap(),
                (false, None) => {
                    writeln!(report, "{place}: {line}\n  here:       {here:?}\n  PostgreSQL: {there:?}").unwrap();
                }
            }
        }
    }
    assert!(report.is_empty(), "of {compared} statements:\n{report}");
    assert!(!uses_parameters || with_parameters > 300, "{with_parameters} statements were compared with a parameter");
    assert!(!has_moves || moves > 300, "{moves} distributions were set");
    grid.finish().await;
    twice
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs PostgreSQL"]
    async fn schemas_work_as_in_postgresql_in_one_replica_set() {
        compare_scripts(
            "differential/schemas",
            Options { replica_sets: 1, ..Options::default() },
            Variation::Parameters,
        )
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs PostgreSQL"]
    async fn table_moves_between_statements_change_no_result() {
        for directory in ["differential", "differential/schemas"] {
            compare_scripts(directory, Options::default(), Variation::Moves).await;
        }
    }
}
