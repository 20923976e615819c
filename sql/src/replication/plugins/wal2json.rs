//! `wal2json`: changes as JSON. This file has the options and the values that its two formats share.

mod per_change;
mod per_transaction;

use quorate_replication::command::Options;

use super::{Environment, Plugin, RowChange, boolean_option, invalid_option, invalid_value, is_number, unknown_option};
use crate::catalog::{Column, Table};
use crate::error::Error;
use crate::value::Value;
use crate::virtual_tables::declared_type;

/// The Boolean options with their defaults.
const FLAGS: [(&str, bool); 17] = [
    ("include-column-positions", false),
    ("include-default", false),
    ("include-domain-data-type", false),
    ("include-lsn", false),
    ("include-not-null", false),
    ("include-origin", false),
    ("include-pk", false),
    ("include-schemas", true),
    ("include-timestamp", false),
    ("include-transaction", true),
    ("include-type-oids", false),
    ("include-types", true),
    ("include-typmod", true),
    ("include-xids", false),
    ("numeric-data-types-as-string", false),
    ("pretty-print", false),
    ("write-in-chunks", false),
];
const ACTIONS: [&str; 4] = ["insert", "update", "delete", "truncate"];

/// A schema and a table; `None` for `*`.
type TablePattern = [Option<String>; 2];

#[derive(Default)]
struct Config {
    /// The Boolean options that are true.
    flags: Vec<&'static str>,
    actions: Option<Vec<String>>,
    filtered_tables: Vec<TablePattern>,
    added_tables: Option<Vec<TablePattern>>,
    filtered_prefixes: Vec<String>,
    added_prefixes: Option<Vec<String>>,
}

/// Splits at a separator, unless a backslash escapes it. The parts keep their backslashes.
fn split_escaped(text: &str, separator: char) -> Vec<&str> {
    let mut is_escaped = false;
    let splits = |character| {
        let was_escaped = std::mem::replace(&mut is_escaped, false);
        is_escaped = character == '\\' && !was_escaped;
        character == separator && !was_escaped
    };
    text.split(splits).collect()
}

fn unescaped(text: &str) -> String {
    let mut characters = text.chars();
    std::iter::from_fn(|| characters.next().and_then(|it| if it == '\\' { characters.next() } else { Some(it) }))
        .collect()
}

fn items(list: Option<&str>) -> Vec<&str> {
    split_escaped(list.unwrap_or_default(), ',').into_iter().map(str::trim).filter(|item| !item.is_empty()).collect()
}

fn table_patterns(name: &str, list: Option<&str>) -> Result<Vec<TablePattern>, Error> {
    let pattern = |item| match split_escaped(item, '.')[..] {
        [schema, table] => Ok([schema, table].map(|part| (part != "*").then(|| unescaped(part)))),
        _ => Err(invalid_value(name, list).with_hint("Write each table as schema.table. Either part may be *.")),
    };
    items(list).into_iter().map(pattern).collect()
}

pub(super) fn create(options: &Options) -> Result<Box<dyn Plugin>, Error> {
    let flags = FLAGS.iter().filter(|(_, default)| *default).map(|(name, _)| *name).collect();
    let (mut config, mut version) = (Config { flags, ..Config::default() }, Some("1"));
    for (name, value) in options {
        let (name, value) = (name.as_str(), value.as_deref());
        let words = || Vec::from_iter(items(value).into_iter().map(unescaped));
        match name {
            "format-version" => version = value,
            "actions" if words().iter().all(|word| ACTIONS.contains(&word.as_str())) => config.actions = Some(words()),
            "actions" => return Err(invalid_value(name, value)),
            "filter-tables" => config.filtered_tables = table_patterns(name, value)?,
            "add-tables" => config.added_tables = Some(table_patterns(name, value)?),
            "filter-msg-prefixes" => config.filtered_prefixes = words(),
            "add-msg-prefixes" => config.added_prefixes = Some(words()),
            // Quorate records no replication origins, so there is nothing to filter.
            "filter-origins" => {}
            _ => {
                let (flag, _) =
                    FLAGS.iter().find(|(flag, _)| *flag == name).ok_or_else(|| unknown_option(name, value))?;
                config.flags.retain(|set| set != flag);
                config.flags.extend(boolean_option(name, value)?.then_some(flag));
            }
        }
    }
    match version {
        Some("1") => Ok(Box::new(per_transaction::PerTransaction::new(config))),
        Some("2") => Ok(Box::new(per_change::PerChange(config))),
        _ => Err(invalid_option("format-version must be 1 or 2")),
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The members of a JSON object, with their values as JSON text.
type Members = Vec<(&'static str, String)>;

/// A row change as both formats describe it.
struct ChangeInfo<'r> {
    action: &'static str,
    new: Option<&'r [Value]>,
    /// The row that has the old replica identity, and the ordinals of the identity's columns.
    old: Option<(&'r [Value], Vec<usize>)>,
}

impl Config {
    fn has(&self, flag: &str) -> bool {
        debug_assert!(FLAGS.iter().any(|(name, _)| *name == flag), "{flag} is no option");
        self.flags.contains(&flag)
    }

    fn includes(&self, action: &str, table: &Table) -> bool {
        let matches = |[schema, name]: &TablePattern| {
            schema.as_ref().is_none_or(|it| **it == *table.schema.name)
                && name.as_ref().is_none_or(|it| *it == table.name)
        };
        self.actions.as_ref().is_none_or(|actions| actions.iter().any(|it| it == action))
            && !self.filtered_tables.iter().any(matches)
            && self.added_tables.as_ref().is_none_or(|added| added.iter().any(matches))
    }

    fn includes_prefix(&self, prefix: &str) -> bool {
        let has = |prefixes: &Vec<String>| prefixes.iter().any(|it| it == prefix);
        !has(&self.filtered_prefixes) && self.added_prefixes.as_ref().is_none_or(has)
    }

    /// `None` for a change that is filtered out, or whose old row cannot be identified.
    fn describe<'r>(&self, table: &Table, change: &'r RowChange) -> Option<ChangeInfo<'r>> {
        let (action, old, new) = match change {
            RowChange::Insert(new) => ("insert", None, Some(new)),
            RowChange::Update(old, new) => ("update", Some(old.as_ref().unwrap_or(new)), Some(new)),
            RowChange::Delete(old) => ("delete", Some(old.as_ref()?), None),
        };
        let old = match old {
            Some(old) => Some((&old[..], table.identity_columns()?)),
            None => None,
        };
        self.includes(action, table).then(|| ChangeInfo { action, new: new.map(|row| &row[..]), old })
    }

    fn names(&self, table: &Table) -> Members {
        let schema = self.has("include-schemas").then(|| ("schema", quoted(&table.schema.name)));
        schema.into_iter().chain([("table", quoted(&table.name))]).collect()
    }

    /// The OID and modifier of the type that a column is described with.
    fn type_of(&self, column: &Column) -> (u32, i32) {
        if self.has("include-domain-data-type") {
            (column.ty.oid(), column.ty.modifier())
        } else {
            declared_type(column)
        }
    }

    fn type_name(&self, column: &Column, env: &Environment<'_>) -> Result<String, Error> {
        let (oid, modifier) = self.type_of(column);
        let name = env.type_name(oid, Some(modifier))?;
        // If the whole name is one quoted identifier, its quotes are removed, so that they are not escaped in JSON.
        Ok(quoted(
            name.strip_prefix('"').and_then(|it| it.strip_suffix('"')).filter(|it| !it.contains('"')).unwrap_or(&name),
        ))
    }

    fn value(&self, column: &Column, value: &Value, env: &Environment<'_>) -> String {
        let text = env.text(value, &column.ty);
        match value {
            Value::Null => "null".to_owned(),
            Value::Bool(value) if column.domain.is_none() => value.to_string(),
            Value::Bytes(_) if column.domain.is_none() => quoted(text.strip_prefix("\\x").unwrap_or(&text)),
            _ if !is_number(column) || self.has("numeric-data-types-as-string") => quoted(&text),
            _ if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => "null".to_owned(),
            _ => text,
        }
    }
}

fn default_of(table: &Table, column: &Column, env: &Environment<'_>) -> String {
    let default = column.default.as_ref().filter(|_| column.generated.is_none());
    default.map_or("null".to_owned(), |text| quoted(&env.context.deparse(table, text, Some(&column.ty), false)))
}

fn primary_key(table: &Table) -> Vec<usize> {
    let mut key = table.declared_key().to_vec();
    key.sort_unstable();
    key
}

fn content_of(message: &super::Message<'_>) -> Members {
    vec![
        ("transactional", message.is_transactional.to_string()),
        ("prefix", quoted(message.prefix)),
        ("content", quoted(&String::from_utf8_lossy(message.content))),
    ]
}
