//! Replaces a refused table in the scratch database with as much of it as the target accepts.
//!
//! This finds every refused column, constraint and option of the table, and lets its indexes, triggers and views be
//! tried too. A stand-in exists only in the scratch database.

use quorate_shell::wire::Report;

use super::attempt;
use crate::error::Error;
use crate::session::Session;
use crate::tokens::{self, Token};

/// The keywords that end a column's type.
const COLUMN_OPTIONS: &[&str] = &["collate", "constraint", "default", "generated", "not"];

/// A column or a table constraint.
#[derive(Debug, PartialEq)]
struct Element<'a> {
    sql: &'a str,
    column: Option<Column<'a>>,
}

#[derive(Debug, PartialEq)]
struct Column<'a> {
    name: String,
    spelling: &'a str,
    name_and_type: &'a str,
}

/// A `CREATE TABLE` statement.
#[derive(Debug, PartialEq)]
struct Definition<'a> {
    head: &'a str,
    elements: Vec<Element<'a>>,
    /// The clauses after the list, such as `PARTITION BY`.
    options: &'a str,
}

impl<'a> Element<'a> {
    fn new(sql: &'a str, tokens: &[Token]) -> Option<Element<'a>> {
        let (first, last) = (tokens.first()?, tokens.last()?);
        let up_to = |end: usize| sql[first.span.start..end].trim_end();
        let options = tokens.iter().find(|token| token.is_any_of(COLUMN_OPTIONS));
        let column = first.name().filter(|_| !first.is_any_of(COLUMN_OPTIONS)).map(|name| Column {
            name: name.to_owned(),
            spelling: up_to(first.span.end),
            name_and_type: up_to(options.map_or(last.span.end, |token| token.span.start)),
        });
        Some(Element { sql: up_to(last.span.end), column })
    }
}

impl<'a> Definition<'a> {
    fn parse(sql: &'a str) -> Option<Definition<'a>> {
        let tokens = tokens::split(sql);
        let open = tokens.iter().position(|token| token.is_symbol('('))?;
        let (mut elements, mut start, mut depth) = (Vec::new(), open + 1, 0);
        for (at, token) in tokens.iter().enumerate().skip(open) {
            depth += i32::from(token.is_symbol('(') || token.is_symbol('['));
            depth -= i32::from(token.is_symbol(')') || token.is_symbol(']'));
            if depth == 0 || (depth == 1 && token.is_symbol(',')) {
                elements.extend(Element::new(sql, &tokens[start..at]));
                start = at + 1;
            }
            if depth == 0 {
                let options = sql[token.span.end..].trim_end_matches(';').trim();
                return Some(Definition { head: &sql[..tokens[open].span.start], elements, options });
            }
        }
        None
    }

    fn statement(&self, elements: &[String], options: &str) -> String {
        let elements = Vec::from_iter(elements.iter().map(String::as_str).filter(|sql| !sql.is_empty()));
        format!("{}({}) {options}", self.head, elements.join(", "))
    }
}

/// A column, constraint or option that the target refuses.
pub(super) struct RefusedPart {
    pub(super) sql: String,
    pub(super) report: Report,
}

pub(super) struct StubTable {
    pub(super) refused: Vec<RefusedPart>,
    /// The columns whose type was replaced by `text`.
    pub(super) retyped: Vec<String>,
    /// The table lacks its partitioning or its other options.
    pub(super) lacks_options: bool,
}

/// Whether a statement names one of the columns.
pub(super) fn mentions(sql: &str, columns: &[String]) -> bool {
    tokens::split(sql).iter().filter_map(Token::name).any(|name| columns.iter().any(|column| column == name))
}

async fn probe(session: &mut Session, sql: &str) -> Result<Option<Report>, Error> {
    super::statement_error(session.try_and_roll_back(sql, None).await)
}

/// Creates the stand-in for the table that `sql` defines. Returns `None` if not even a simplified table is accepted.
pub(super) async fn create(session: &mut Session, sql: &str) -> Result<Option<StubTable>, Error> {
    let Some(table) = Definition::parse(sql) else { return Ok(None) };
    if probe(session, &table.statement(&["x text".to_owned()], "")).await?.is_some() {
        return Ok(None);
    }
    let mut stub = StubTable { refused: Vec::new(), retyped: Vec::new(), lacks_options: false };
    // All types come first, because a generated column may refer to a later column.
    let mut accepted = Vec::new();
    for element in &table.elements {
        let Some(column) = &element.column else {
            accepted.push(String::new());
            continue;
        };
        let mut sql = column.name_and_type.to_owned();
        if let Some(report) = probe(session, &table.statement(std::slice::from_ref(&sql), "")).await? {
            let sql = std::mem::replace(&mut sql, format!("{} text", column.spelling));
            stub.refused.push(RefusedPart { sql, report });
            stub.retyped.push(column.name.clone());
        }
        accepted.push(sql);
    }
    if probe(session, &table.statement(&accepted, "")).await?.is_some() {
        return Ok(None);
    }
    for (at, element) in table.elements.iter().enumerate() {
        if accepted[at] == element.sql || mentions(element.sql, &stub.retyped) {
            continue;
        }
        let simpler = std::mem::replace(&mut accepted[at], element.sql.to_owned());
        if let Some(report) = probe(session, &table.statement(&accepted, "")).await? {
            let sql = std::mem::replace(&mut accepted[at], simpler);
            // The probe lacks inherited columns.
            if report.code() != "42703" {
                stub.refused.push(RefusedPart { sql, report });
            }
        }
    }
    if let Some(report) = attempt(session, &table.statement(&accepted, table.options)).await? {
        stub.lacks_options = true;
        if !mentions(table.options, &stub.retyped) {
            stub.refused.push(RefusedPart { sql: table.options.to_owned(), report });
        }
        if attempt(session, &table.statement(&accepted, "")).await?.is_some() {
            return Ok(None);
        }
    }
    Ok(Some(stub))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_splits_into_columns_constraints_and_options() {
        let sql = "CREATE TABLE s.\"t(\" (\n \"A b\" numeric(9,2)[] DEFAULT ARRAY[1, 2] NOT NULL,\n c xml,\n \
                   CONSTRAINT k CHECK ((c <> '),'))\n)\nPARTITION BY LIST (c);";
        let table = Definition::parse(sql).unwrap();
        assert_eq!((table.head, table.options), ("CREATE TABLE s.\"t(\" ", "PARTITION BY LIST (c)"));
        let types = Vec::from_iter(table.elements.iter().map(|it| Some(it.column.as_ref()?.name_and_type)));
        assert_eq!(types, [Some("\"A b\" numeric(9,2)[]"), Some("c xml"), None]);
        assert_eq!(table.elements[2].sql, "CONSTRAINT k CHECK ((c <> '),'))");
        assert!(mentions(table.elements[0].sql, &["A b".to_owned()]) && !mentions("'c'", &["c".to_owned()]));
    }
}
