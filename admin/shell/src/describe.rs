//! The catalog queries behind `\d` and its relatives, one file in `describe/queries` for each.
//!
//! A query is a template. A line that ends with `-- +` is sent only for the command's `+` form. `{filter}` stands for
//! the conditions of a [`pattern`], and `{oid}` for the described object. Text from the user is inserted last and only
//! as a string constant, so it is never read as SQL or as a placeholder.

pub(crate) mod pattern;

use self::pattern::Pattern;
use crate::error::Error;
use crate::variables::literal;

macro_rules! query {
    ($name:literal) => {
        include_str!(concat!("describe/queries/", $name, ".sql"))
    };
}

/// The columns to which a pattern applies.
#[derive(Clone, Copy)]
enum Scope {
    /// The objects have only a name, in this column.
    Global(&'static str),
    /// The objects are in the schema `n.nspname`. `visible` holds for those that the search path finds.
    Schema { name: &'static str, visible: &'static str },
}

const RELATION: Scope = Scope::Schema { name: "c.relname", visible: "pg_catalog.pg_table_is_visible(c.oid)" };
const FUNCTION: Scope = Scope::Schema { name: "p.proname", visible: "pg_catalog.pg_function_is_visible(p.oid)" };
const TYPE: Scope = Scope::Schema { name: "t.typname", visible: "pg_catalog.pg_type_is_visible(t.oid)" };

const NO_SYSTEM_SCHEMA: &str = "n.nspname !~ '^pg_(catalog$|toast)' AND n.nspname <> 'information_schema'";

/// A command that lists objects.
pub(crate) struct List {
    pub names: &'static [&'static str],
    pub title: Option<&'static str>,
    query: &'static str,
    scope: Scope,
    /// Selects the command's objects among those of the query.
    condition: &'static str,
    /// Hides system objects, unless there is a pattern or an `S`.
    user_objects: &'static str,
}

const fn in_schemas(names: &'static [&'static str], title: &'static str, query: &'static str, scope: Scope) -> List {
    List { names, title: Some(title), query, scope, condition: "true", user_objects: NO_SYSTEM_SCHEMA }
}

const fn global(names: &'static [&'static str], title: &'static str, query: &'static str, name: &'static str) -> List {
    List { user_objects: "true", ..in_schemas(names, title, query, Scope::Global(name)) }
}

const fn relations(names: &'static [&'static str], condition: &'static str) -> List {
    List { condition, ..in_schemas(names, "List of relations", query!("relations"), RELATION) }
}

pub(crate) const LISTS: &[List] = &[
    relations(&["d"], "c.relkind IN ('r', 'p', 'v', 'm', 'S')"),
    relations(&["dv"], "c.relkind = 'v'"),
    relations(&["dm"], "c.relkind = 'm'"),
    relations(&["ds"], "c.relkind = 'S'"),
    List { title: None, ..in_schemas(&["dt"], "", query!("tables"), RELATION) },
    in_schemas(&["di"], "List of relations", query!("indexes"), RELATION),
    in_schemas(&["dp", "z"], "Access privileges", query!("privileges"), RELATION),
    in_schemas(&["df"], "List of functions", query!("functions"), FUNCTION),
    in_schemas(&["dT"], "List of data types", query!("types"), TYPE),
    in_schemas(&["dD"], "List of domains", query!("domains"), TYPE),
    List {
        user_objects: "n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'",
        ..global(&["dn"], "List of schemas", query!("schemas"), "n.nspname")
    },
    List {
        user_objects: "r.rolname !~ '^pg_'",
        ..global(&["du", "dg"], "List of roles", query!("roles"), "r.rolname")
    },
    global(&["drds"], "List of settings", query!("role_settings"), "r.rolname"),
    global(&["dx"], "List of installed extensions", query!("extensions"), "e.extname"),
    List { title: None, ..global(&["l", "list"], "", query!("databases"), "d.datname") },
];

/// Finds the relations of `\d PATTERN`: OID, kind and title.
const MATCHES: List = in_schemas(&[], "", query!("matches"), RELATION);

/// The letters that may follow a command's name.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Modifiers {
    /// `+`
    pub is_verbose: bool,
    /// `S`
    pub has_system: bool,
}

impl Modifiers {
    /// Splits the modifiers off a command's name.
    pub(crate) fn split(command: &str) -> (&str, Modifiers) {
        let (name, letters) = command.split_at(command.trim_end_matches(['+', 'S']).len());
        (name, Modifiers { is_verbose: letters.contains('+'), has_system: letters.contains('S') })
    }

    fn select(self, template: &str) -> String {
        template
            .lines()
            .filter(|line| self.is_verbose || !line.ends_with("-- +"))
            .flat_map(|line| [line, "\n"])
            .collect()
    }
}

impl List {
    pub(crate) fn find(name: &str) -> Option<&'static List> {
        LISTS.iter().find(|list| list.names.contains(&name))
    }

    pub(crate) fn query(&self, pattern: Option<&Pattern>, modifiers: Modifiers) -> Result<String, Error> {
        let mut conditions = vec![self.condition.to_owned()];
        conditions.extend((pattern.is_none() && !modifiers.has_system).then(|| self.user_objects.to_owned()));
        let matches = |column: &str, regex: &str| format!("{column} ~ {}", literal(regex));
        let name = match (self.scope, pattern.and_then(|pattern| pattern.schema.as_deref())) {
            (Scope::Global(_), Some(_)) => {
                return Err(Error::Invalid("these objects have no schema; put a name with a dot in quotes".to_owned()));
            }
            (Scope::Global(name), None) => name,
            (Scope::Schema { name, visible }, schema) => {
                conditions.push(schema.map_or_else(|| visible.to_owned(), |schema| matches("n.nspname", schema)));
                name
            }
        };
        conditions.extend(pattern.map(|pattern| matches(name, &pattern.name)));
        Ok(modifiers.select(self.query).replace("{filter}", &conditions.join(" AND ")))
    }
}

pub(crate) fn matches_query(pattern: &Pattern) -> Result<String, Error> {
    MATCHES.query(Some(pattern), Modifiers::default())
}

/// The queries that describe a relation of a `relkind`. The first gives the table. The others give the lines below it,
/// each with the heading that it belongs under, if any.
pub(crate) fn relation_queries(oid: u32, kind: &str, modifiers: Modifiers) -> String {
    let queries: &[&str] = match kind {
        "i" | "I" => &[query!("index")],
        "S" => &[query!("sequence")],
        "c" => &[query!("columns")],
        _ => &[query!("columns"), query!("table_details")],
    };
    modifiers.select(&queries.concat()).replace("{oid}", &oid.to_string())
}

pub(crate) fn grid_query(modifiers: Modifiers) -> &'static str {
    if modifiers.is_verbose { query!("replicas") } else { query!("replica_sets") }
}

pub(crate) fn function_definition_query(name: &str) -> String {
    let cast = if name.contains('(') { "regprocedure" } else { "regproc" };
    format!("SELECT pg_catalog.pg_get_functiondef({}::pg_catalog.{cast}::pg_catalog.oid)", literal(name))
}

/// Gives no row for a relation that is not a view.
pub(crate) fn view_definition_query(name: &str) -> String {
    query!("view_definition").replace("{oid}", &format!("{}::pg_catalog.regclass", literal(name)))
}
