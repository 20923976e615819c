//! Runs the SQL examples of the README, the tutorial and the SQL reference, and compares the results with those shown.
//!
//! The ```` ```sql ```` blocks of a page run in order, in one session. All pages share a grid, and each page starts
//! without the tables of the previous one. A statement ends at a line that ends with a semicolon. Its result follows in
//! lines that start with a space, `-` or `(`: the rows as psql prints them, or `-- error SQLSTATE: message`. A
//! statement without such lines must succeed.

use quorate_tests::grid::Grid;
use quorate_tests::sql::Session;
use tokio_postgres::types::Type;

/// The pages whose examples run on the demo's sample database.
const DEMO_PAGES: [&str; 2] = ["README.md", "docs/getting-started/tutorial.md"];
const DEMO_SAMPLE: &str = include_str!("../../../node/src/demo/sample.sql");

/// A statement of the document with its answer.
struct Example {
    line: usize,
    statement: String,
    expected: Vec<String>,
}

fn examples(text: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let (mut inside, mut complete) = (false, true);
    for (number, line) in (1..).zip(text.lines()) {
        if line.starts_with("```") {
            assert!(complete, "line {number}: a statement is not ended");
            inside = line == "```sql";
            continue;
        }
        if !inside || line.is_empty() {
            continue;
        }
        if complete && line.starts_with([' ', '-', '(']) {
            examples.last_mut().unwrap().expected.push(line.trim_end().to_owned());
            continue;
        }
        if complete {
            examples.push(Example { line: number, statement: String::new(), expected: Vec::new() });
        }
        let statement = &mut examples.last_mut().unwrap().statement;
        statement.push_str(line);
        statement.push('\n');
        // A semicolon inside a dollar-quoted body does not end the statement.
        complete = line.ends_with(';') && statement.matches("$$").count().is_multiple_of(2);
    }
    examples
}

async fn run_statement(session: &mut Session, statement: &str) -> Vec<String> {
    let refused = |error: &tokio_postgres::Error| {
        let db = error.as_db_error().expect("the server says why");
        vec![format!("-- error {}: {}", db.code().code(), db.message())]
    };
    let client = session.client().await.unwrap();
    let columns = match client.prepare(statement).await {
        Ok(prepared) => prepared
            .columns()
            .iter()
            .map(|column| {
                let numbers =
                    [Type::INT2, Type::INT4, Type::INT8, Type::NUMERIC, Type::FLOAT4, Type::FLOAT8, Type::OID];
                (column.name().to_owned(), numbers.contains(column.type_()))
            })
            .collect::<Vec<_>>(),
        Err(error) => return refused(&error),
    };
    let messages = match client.simple_query(statement).await {
        Ok(messages) => messages,
        Err(error) => return refused(&error),
    };
    if columns.is_empty() {
        return Vec::new();
    }
    let rows: Vec<Vec<String>> = messages
        .iter()
        .filter_map(|message| match message {
            tokio_postgres::SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|n| row.get(n).unwrap_or_default().to_owned()).collect())
            }
            _ => None,
        })
        .collect();
    aligned(&columns, &rows)
}

/// The rows as psql prints them, without blanks at the ends of lines.
fn aligned(columns: &[(String, bool)], rows: &[Vec<String>]) -> Vec<String> {
    let length = |text: &str| text.chars().count();
    let width = |n: usize| rows.iter().map(|row| length(&row[n])).chain([length(&columns[n].0)]).max().unwrap();
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let line = |cells: Vec<String>| cells.join("|").trim_end().to_owned();
    let mut lines = vec![line(columns.iter().zip(&widths).map(|((name, _), w)| format!(" {name:^w$} ")).collect())];
    lines.push(widths.iter().map(|width| "-".repeat(width + 2)).collect::<Vec<_>>().join("+"));
    for row in rows {
        let cell = |((value, (_, number)), w): ((&String, &(String, bool)), &usize)| {
            if *number { format!(" {value:>w$} ") } else { format!(" {value:<w$} ") }
        };
        lines.push(line(row.iter().zip(columns).zip(&widths).map(cell).collect()));
    }
    lines.push(if rows.len() == 1 { "(1 row)".to_owned() } else { format!("({} rows)", rows.len()) });
    lines
}

/// The pages of the SQL reference, relative to the repository.
fn reference_pages() -> Vec<String> {
    let names = std::fs::read_dir("../docs/sql").unwrap().map(|entry| entry.unwrap().file_name());
    let mut pages: Vec<String> = names.map(|name| format!("docs/sql/{}", name.to_str().unwrap())).collect();
    pages.retain(|page| page.ends_with(".md"));
    pages.sort();
    pages
}

async fn drop_all_tables(session: &mut Session) {
    for row in session.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public'").await.unwrap() {
        session.batch(&format!("DROP TABLE IF EXISTS {} CASCADE", row[0].as_deref().unwrap())).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sql_examples_of_the_manual_give_the_results_shown() {
    let grid = Grid::start().await;
    let (mut report, mut total) = (String::new(), 0);
    for page in DEMO_PAGES.map(str::to_owned).into_iter().chain(reference_pages()) {
        let examples = examples(&std::fs::read_to_string(format!("../{page}")).unwrap());
        let mut session = grid.session(1);
        if DEMO_PAGES.contains(&page.as_str()) {
            assert!(!examples.is_empty(), "no examples were found in {page}");
            session.batch(DEMO_SAMPLE).await.unwrap();
        }
        total += examples.len();
        for Example { line, statement, expected: shown } in examples {
            let given = run_statement(&mut session, &statement).await;
            let agrees =
                if shown.is_empty() { !given.iter().any(|line| line.starts_with("-- error")) } else { given == shown };
            if !agrees {
                report += &format!("{page}:{line}: {statement}{}\n", given.join("\n"));
            }
        }
        // An example that went wrong may have left its transaction open.
        session.batch("ROLLBACK").await.unwrap();
        drop_all_tables(&mut session).await;
    }
    assert!(report.is_empty(), "{report}");
    assert!(total > 70, "only {total} examples were found");
    grid.finish().await;
}
