//! Runs the commands that look at the catalog, with the queries of [`crate::describe`], and prints their results.

use super::Shell;
use super::statement::Table;
use crate::arguments::Arguments;
use crate::describe::pattern::Pattern;
use crate::describe::{self, List, Modifiers};
use crate::error::Error;
use crate::output::layout::{Expanded, Layout};
use crate::output::printer::Printer;

/// The lines below a relation's columns, from rows of a heading and a line.
fn detail_lines(tables: impl Iterator<Item = Table>) -> Vec<String> {
    let (mut lines, mut current) = (Vec::new(), None);
    for row in tables.flat_map(|table| table.rows) {
        let Ok([heading, Some(line)]) = <[_; 2]>::try_from(row) else { continue };
        if heading != current {
            lines.extend(heading.clone());
            current = heading;
        }
        lines.push(if current.is_some() { format!("    {line}") } else { line });
    }
    lines
}

/// Numbers the lines as errors do: those of a function from the start of its body.
fn numbered(definition: &str, is_function: bool) -> String {
    let begins_body = |line: &str| ["AS ", "BEGIN ", "RETURN "].iter().any(|start| line.starts_with(start));
    let first = definition.lines().position(|line| !is_function || begins_body(line)).unwrap_or(0);
    let line = |(at, line): (usize, &str)| {
        format!("{:<7} {line}\n", at.checked_sub(first).map(|number| (number + 1).to_string()).unwrap_or_default())
    };
    definition.lines().enumerate().map(line).collect()
}

impl Shell {
    /// Fails for a command that is none of these.
    pub(super) async fn describe(&mut self, command: &str, arguments: &Arguments) -> Result<(), Error> {
        let (name, modifiers) = Modifiers::split(command);
        if let ("sf" | "sv", Some(object)) = (name, &arguments.rest) {
            return self.show_definition(name, object.trim_end_matches(';'), modifiers).await;
        }
        if name == "grid" {
            return self.print_list(describe::grid_query(modifiers), None).await;
        }
        let unknown = || Error::Invalid(format!("invalid command \\{command}\nTry \\? for help."));
        let list = List::find(name).ok_or_else(unknown)?;
        if arguments.words.iter().skip(1).any(|word| word != ";") {
            return Err(Error::Invalid(format!(
                "\\{command} takes one pattern; put a name with spaces in double quotes"
            )));
        }
        let text = arguments.word(0).map(|text| text.trim_end_matches(';')).filter(|text| !text.is_empty());
        let pattern = text.map(|text| Pattern::parse(text, &self.target.database)).transpose()?;
        match (name, text, pattern) {
            ("d", Some(text), Some(pattern)) => self.describe_relations(text, &pattern, modifiers).await,
            (.., pattern) => self.print_list(&list.query(pattern.as_ref(), modifiers)?, list.title).await,
        }
    }

    fn render(&self, table: Table, layout: Layout, footer: Option<Vec<String>>, text: &mut Vec<u8>) {
        let mut printer = Printer::new(table.columns, layout, text);
        for row in &table.rows {
            printer.row(row.iter().map(|value| value.as_deref().map(str::as_bytes)), text);
        }
        printer.finish(footer, self.output.screen_size().map(|(_, width)| width), text);
    }

    async fn print_list(&mut self, query: &str, title: Option<&str>) -> Result<(), Error> {
        let mut text = Vec::new();
        for table in self.query(query).await? {
            self.render(table, Layout { title: title.map(str::to_owned), ..self.layout.clone() }, None, &mut text);
        }
        self.page(&text);
        Ok(())
    }

    async fn describe_relations(
        &mut self,
        written: &str,
        pattern: &Pattern,
        modifiers: Modifiers,
    ) -> Result<(), Error> {
        let matches = self.query(&describe::matches_query(pattern)?).await?.pop().map(|table| table.rows);
        let matches = matches.filter(|rows| !rows.is_empty());
        let matches = matches.ok_or_else(|| Error::Invalid(format!("Did not find any table named \"{written}\".")))?;
        let mut text = Vec::new();
        for row in matches {
            let Ok([Some(oid), Some(kind), title]) = <[_; 3]>::try_from(row) else { continue };
            let oid = oid.parse().map_err(|_| Error::Invalid(format!("the server sent the invalid OID {oid}")))?;
            let mut tables = self.query(&describe::relation_queries(oid, &kind, modifiers)).await?.into_iter();
            if let Some(columns) = tables.next() {
                let layout = Layout { title, expanded: Expanded::Off, ..self.layout.clone() };
                self.render(columns, layout, Some(detail_lines(tables)), &mut text);
            }
            if self.monitor.is_interrupted() {
                return Ok(());
            }
        }
        self.page(&text);
        Ok(())
    }

    async fn show_definition(&mut self, command: &str, object: &str, modifiers: Modifiers) -> Result<(), Error> {
        if object.is_empty() {
            return Err(Error::Invalid(format!("\\{command}: a name is missing")));
        }
        let is_function = command == "sf";
        let query = if is_function { describe::function_definition_query } else { describe::view_definition_query };
        let definition = self.query(&query(object)).await?.pop().and_then(|mut table| table.rows.pop()?.pop()?);
        let kind = if is_function { "function with a definition in SQL" } else { "view" };
        let definition = definition.ok_or_else(|| Error::Invalid(format!("{object} is not a {kind}")))?;
        let text = if modifiers.is_verbose {
            numbered(&definition, is_function)
        } else {
            format!("{}\n", definition.trim_end_matches('\n'))
        };
        self.page(text.as_bytes());
        Ok(())
    }
}
