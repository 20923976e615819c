//! Chooses what Tab offers, from the tokens around the cursor.
//!
//! The statement is unfinished, so it is not parsed: the token before the word decides the kind of name, and the tables
//! are those after `FROM`, `JOIN` and the like anywhere in the statement.

use super::SqlContext;
use super::keywords::{CLAUSES, OBJECTS, OPERANDS, STATEMENTS, TYPES, is_keyword};
use super::names::{Lookup, Name, Names};
use crate::describe::Modifiers;
use crate::lexer::{self, Kind, Token};
use crate::output::layout::{FORMATS, OPTIONS};

const BEFORE_TABLE: &str = "from join update into table truncate references copy only view analyze vacuum lock";
/// These end the list of tables after `FROM`.
const AFTER_TABLES: &str = "where select set group order having limit returning values union except intersect window";
const TABLE_KINDS: &str = "rpvmS";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Completion {
    /// The key stands for itself.
    Tab,
    File,
    /// Replacements for the text between `start` and the cursor.
    Words {
        start: usize,
        words: Vec<String>,
    },
}

/// `None` if the names are not available.
type Load<'a> = &'a dyn Fn(&Lookup) -> Option<Vec<Name>>;

/// The beginning of a word, before the cursor.
struct Partial<'a> {
    text: &'a str,
    /// The name before a dot.
    qualifier: Option<Token<'a>>,
    load: Load<'a>,
}

fn is_name(token: &Token<'_>) -> bool {
    matches!(token.kind, Kind::Word | Kind::QuotedName)
}

/// The name that a word or a quoted name stands for. The closing quote may be missing.
fn fold(text: &str) -> String {
    match text.strip_prefix('"') {
        Some(quoted) => quoted.strip_suffix('"').unwrap_or(quoted).replace("\"\"", "\""),
        None => text.to_ascii_lowercase(),
    }
}

fn starting_with<'a>(prefix: &str, words: impl Iterator<Item = &'a str>, suffix: &str) -> Vec<String> {
    words.filter(|word| word.starts_with(prefix)).map(|word| format!("{word}{suffix}")).collect()
}

impl Partial<'_> {
    /// In the case in which the user has begun the word.
    fn keywords(&self, lists: &[&str]) -> Vec<String> {
        let words = lists.iter().flat_map(|list| list.split(' '));
        let words = starting_with(&self.text.to_ascii_uppercase(), words, " ");
        let is_lower = self.text.starts_with(|c: char| c.is_ascii_lowercase());
        words.into_iter().map(|word| if is_lower { word.to_ascii_lowercase() } else { word }).collect()
    }

    fn names(&self, names: Names, suffix: &str) -> Option<Vec<String>> {
        let is_function = matches!(names, Names::Functions { .. });
        let names = (self.load)(&Lookup { names, prefix: fold(self.text) })?;
        let written = |name: Name| match name {
            Name { plain, .. } if self.text.starts_with('"') => format!("\"{}\"{suffix}", plain.replace('"', "\"\"")),
            // A function such as `left` needs no quotes, although its name is a keyword.
            Name { plain, .. } if is_function && plain.bytes().all(|byte| byte.is_ascii_lowercase()) => plain + suffix,
            Name { quoted, .. } => quoted + suffix,
        };
        Some(names.into_iter().map(written).collect())
    }

    fn schema(&self) -> Option<String> {
        self.qualifier.map(|schema| fold(schema.text))
    }

    /// Objects in schemas, or else the schemas themselves.
    fn objects(&self, names: Names, suffix: &str) -> Option<Vec<String>> {
        let objects = self.names(names, suffix)?;
        if self.qualifier.is_some() {
            Some(objects)
        } else {
            Some([objects, self.names(Names::Schemas, ".")?].concat())
        }
    }

    fn relations(&self, kinds: &'static str) -> Option<Vec<String>> {
        self.objects(Names::Relations { schema: self.schema(), kinds }, " ")
    }

    fn functions(&self, suffix: &str) -> Option<Vec<String>> {
        self.objects(Names::Functions { schema: self.schema() }, suffix)
    }

    fn columns(&self, tables: Vec<String>) -> Option<Vec<String>> {
        if tables.is_empty() { Some(Vec::new()) } else { self.names(Names::Columns { tables }, "") }
    }
}

pub(super) fn complete(context: &SqlContext, line: &str, cursor: usize, load: Load<'_>) -> Completion {
    let typed = format!("{}\n{}", context.pending, &line[..cursor]);
    let all: Vec<Token<'_>> = lexer::Lexer::default().tokens(&typed).collect();
    let current_line = &typed[typed.rfind('\n').map_or(0, |at| at + 1)..];
    let (before, text) = match all.split_last() {
        Some((last, before)) if is_name(last) && last.text.len() <= current_line.len() => (before, last.text),
        _ => (&all[..], ""),
    };
    let (before, qualifier) = match before {
        [before @ .., qualifier, dot] if dot.is(".") && is_name(qualifier) => (before, Some(*qualifier)),
        _ => (before, None),
    };
    let partial = Partial { text, qualifier, load };
    let line_start = all.iter().rposition(|token| token.text.contains('\n')).unwrap_or(0);
    let command = all[line_start..].iter().rposition(|token| token.is("\\"));
    let (length, words) = if before.last().is_some_and(|token| token.is(":")) {
        (text.len(), Some(starting_with(text, context.variables.iter().map(String::as_str), "")))
    } else if let Some(at) = command {
        let command: String = all[line_start + at + 1..].iter().map(|token| token.text).collect();
        match complete_command(&command, &partial, &context.variables) {
            Some(found) => found,
            None => return Completion::File,
        }
    } else if current_line.trim().is_empty()
        || all.last().is_some_and(|it| matches!(it.kind, Kind::String | Kind::Comment))
    {
        return Completion::Tab;
    } else {
        let statement = before.rsplit(|token| token.is(";")).next().unwrap_or_default();
        let before = Vec::from_iter(statement.iter().copied().filter(|token| !token.is_blank()));
        let after = Vec::from_iter(lexer::significant(&line[cursor..]).take_while(|token| !token.is(";")));
        complete_sql(&before, &after, &partial)
    };
    let mut words = words.unwrap_or_default();
    words.sort();
    words.dedup();
    Completion::Words { start: cursor.saturating_sub(length), words }
}

/// The length of the text to replace, and the candidates.
type Candidates = (usize, Option<Vec<String>>);

/// `command` is the text after the backslash. `None` if the argument is a file.
fn complete_command(command: &str, partial: &Partial<'_>, variables: &[String]) -> Option<Candidates> {
    let Some((name, arguments)) = command.split_once(' ') else {
        let names = crate::HELP.split('\\').skip(1).filter_map(|text| text.split([' ', ',', '\n']).next());
        return Some((command.len(), Some(starting_with(command, names, " "))));
    };
    let among = |list: &str| Some(starting_with(partial.text, list.split(' '), " "));
    let earlier = Vec::from_iter(arguments.strip_suffix(partial.text).unwrap_or(arguments).split_whitespace());
    let words = match (Modifiers::split(name).0, earlier.as_slice()) {
        ("i" | "ir" | "include" | "o" | "out" | "g" | "gx" | "w" | "e" | "edit" | "cd" | "!", _) => return None,
        ("copy", [.., last]) if ["from", "to"].iter().any(|word| word.eq_ignore_ascii_case(last)) => return None,
        ("copy", [_, _, ..]) => return None,
        ("d", _) => partial.relations("rpvmSiIc"),
        ("dt", _) => partial.relations("rp"),
        ("dv" | "sv", _) => partial.relations("v"),
        ("dm", _) => partial.relations("m"),
        ("di", _) => partial.relations("iI"),
        ("ds", _) => partial.relations("S"),
        ("dp" | "z" | "copy", _) => partial.relations(TABLE_KINDS),
        ("df" | "sf", _) => partial.functions(""),
        ("dn", []) => partial.names(Names::Schemas, " "),
        ("du" | "dg" | "drds", []) | ("c" | "connect", [_]) => partial.names(Names::Roles, " "),
        ("c" | "connect" | "l", []) => partial.names(Names::Databases, " "),
        ("set" | "unset", []) => among(&variables.join(" ")),
        ("pset", []) => among(OPTIONS),
        ("pset", ["format"]) => among(FORMATS),
        ("x", []) => among("auto off on"),
        ("t" | "timing", []) => among("off on"),
        _ => None,
    };
    Some((partial.text.len(), words))
}

fn complete_sql(before: &[Token<'_>], after: &[Token<'_>], partial: &Partial<'_>) -> Candidates {
    let tables = || tables_of(&[before, &[Token { kind: Kind::Number, text: "0" }], after].concat());
    let words = match before {
        [] => Some(partial.keywords(&[STATEMENTS])),
        [first] if first.is_one_of("create alter drop") => Some(partial.keywords(&[OBJECTS])),
        [first] if first.is("explain") => Some(partial.keywords(&[STATEMENTS])),
        [first] if first.is_one_of("set show reset") => {
            // The name of a setting may have a dot, and needs no quotes.
            let prefix = partial.qualifier.map_or(String::new(), |it| format!("{}.", it.text)) + partial.text;
            let names = (partial.load)(&Lookup { names: Names::Settings, prefix: prefix.to_ascii_lowercase() });
            return (prefix.len(), names.map(|names| names.into_iter().map(|name| name.plain + " ").collect()));
        }
        _ if expects_table(before) => partial.relations(TABLE_KINDS),
        [first, .., last] if first.is_one_of("alter drop") && last.is("index") => partial.relations("iI"),
        [.., last] if last.is("sequence") => partial.relations("S"),
        [.., last] if last.is_one_of("call function procedure") => partial.functions("("),
        [.., last] if last.is("schema") => partial.names(Names::Schemas, " "),
        [.., last] if last.is_one_of("role user") => partial.names(Names::Roles, " "),
        [.., last] if last.is("database") => partial.names(Names::Databases, " "),
        [.., last] if last.is("::") => Some(partial.keywords(&[TYPES])),
        _ if partial.qualifier.is_some() => {
            let named = tables().into_iter().filter(|table| Some(&table.alias) == partial.schema().as_ref());
            match Vec::from_iter(named.map(|table| table.name)) {
                tables if tables.is_empty() => partial.functions("("),
                tables => partial.columns(tables),
            }
        }
        [.., last] if ends_operand(*last) => {
            let is_definition = before[0].is_one_of("create alter");
            Some(partial.keywords(if is_definition { &[CLAUSES, OPERANDS, TYPES] } else { &[CLAUSES, "NOT"] }))
        }
        [.., last] if last.is_one_of("insert delete group order inner left right full primary foreign distribute") => {
            Some(partial.keywords(&[CLAUSES]))
        }
        _ => partial.columns(tables().into_iter().map(|table| table.name).collect()).and_then(|columns| {
            if !columns.is_empty() || partial.text.is_empty() {
                return Some(columns);
            }
            let keywords = partial.keywords(&[OPERANDS, CLAUSES]);
            if keywords.is_empty() { partial.functions("(") } else { Some(keywords) }
        }),
    };
    (partial.text.len(), words)
}

/// Whether an operator or a clause follows the token, and not a name.
fn ends_operand(token: Token<'_>) -> bool {
    match token.kind {
        Kind::Word => !is_keyword(token) || token.is_one_of("null true false end asc desc key"),
        Kind::Symbol => token.is_one_of(") ] *"),
        _ => true,
    }
}

fn expects_table(before: &[Token<'_>]) -> bool {
    match before {
        [.., previous, last] if last.is("update") && previous.is_one_of("do for on") => false,
        [first, .., last] if last.is("on") => first.is_one_of("grant revoke") || before.iter().any(|it| it.is("index")),
        [.., last] if last.is(",") => {
            let clause = before.iter().rfind(|token| token.is_one_of("from (") || token.is_one_of(AFTER_TABLES));
            clause.is_some_and(|clause| clause.is("from"))
        }
        _ => before.last().is_some_and(|last| last.is_one_of(BEFORE_TABLE)),
    }
}

struct TableReference {
    /// As it is written.
    name: String,
    /// The name that qualifies its columns.
    alias: String,
}

fn tables_of(tokens: &[Token<'_>]) -> Vec<TableReference> {
    let reference = |at: usize| {
        let (name, table, rest) = match &tokens[at..] {
            [schema, dot, table, rest @ ..] if dot.is(".") => (format!("{}.{}", schema.text, table.text), table, rest),
            [table, rest @ ..] => (table.text.to_owned(), table, rest),
            [] => return None,
        };
        let alias = rest.iter().find(|token| !token.is("as")).filter(|token| is_name(token) && !is_keyword(**token));
        is_name(table).then(|| TableReference { name, alias: fold(alias.unwrap_or(table).text) })
    };
    (1..tokens.len())
        .filter(|at| is_name(&tokens[*at]) && expects_table(&tokens[..*at]))
        .filter_map(reference)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::names::Session;

    fn catalog(lookup: &Lookup) -> Option<Vec<Name>> {
        let columns = |table: &String| match table.as_str() {
            "part" => &["name", "order_id"][..],
            "shop.sale" => &["net"],
            _ => &[],
        };
        let names = match &lookup.names {
            Names::Relations { schema: None, .. } => vec!["part", "Odd Name"],
            Names::Relations { schema: Some(schema), .. } if schema == "shop" => vec!["sale"],
            Names::Columns { tables } => tables.iter().flat_map(columns).copied().collect(),
            Names::Functions { .. } => vec!["lower"],
            Names::Schemas => vec!["shop"],
            Names::Settings => vec!["quorate.placement"],
            _ => Vec::new(),
        };
        let quoted = |name: &str| if name.contains(' ') { format!("\"{name}\"") } else { name.to_owned() };
        let names = names.into_iter().filter(|name| name.starts_with(&lookup.prefix));
        Some(names.map(|name| Name { plain: name.to_owned(), quoted: quoted(name) }).collect())
    }

    /// Completes at the `|`. Lines before the last are the pending statement.
    fn completion(text: &str) -> Completion {
        let (pending, line) = text.rsplit_once('\n').unwrap_or(("", text));
        let session = Session { target: crate::DEFAULT_URL.parse().unwrap(), server: 0, search_path: None };
        let variables = vec!["limit".to_owned()];
        let context = SqlContext { pending: pending.to_owned(), lexer: Default::default(), variables, session };
        complete(&context, &line.replace('|', ""), line.find('|').unwrap(), &catalog)
    }

    #[test]
    fn the_place_in_the_statement_chooses_the_candidates() {
        for (text, start, words) in [
            ("sel|", 0, &["select "][..]),
            ("SELECT 1; UPD|", 10, &["UPDATE "]),
            ("select * fr|", 9, &["from "]),
            ("select * from |", 14, &["\"Odd Name\" ", "part ", "shop."]),
            ("select * from part, shop.s|", 25, &["sale "]),
            ("table \"O|", 6, &["\"Odd Name\" "]),
            ("select n| from part join shop.sale s on true", 7, &["name", "net"]),
            ("select s.| from part, shop.sale as s", 9, &["net"]),
            ("update part\nset or|", 4, &["order_id"]),
            ("insert into part (name, o|", 24, &["order_id"]),
            ("select 1 from part where name = 'a' ord|", 36, &["order "]),
            ("select low|", 7, &["lower("]),
            ("select :l|", 8, &["limit"]),
            ("show quorate.p|", 5, &["quorate.placement "]),
            ("\\wat|", 1, &["watch "]),
            ("\\d+ p|", 4, &["part "]),
            ("\\pset format j|", 13, &["json "]),
        ] {
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!(completion(text), Completion::Words { start, words }, "{text}");
        }
        assert_eq!(completion("\\i a/b|"), Completion::File);
    }

    #[test]
    fn a_tab_in_a_string_or_an_indentation_is_a_tab() {
        for text in ["select 'a|", "select $$\nsel|", "select\n  |", "-- a|"] {
            assert_eq!(completion(text), Completion::Tab, "{text}");
        }
    }
}
