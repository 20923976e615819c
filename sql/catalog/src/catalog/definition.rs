//! Prints catalog objects as SQL, like PostgreSQL's `pg_get_*def` functions.

pub use super::schema::qualified_name;
use super::{Catalog, Constraint, Index, Role, Table};
use crate::keywords::quote_ident;
use crate::parse::ddl::{Action, Indexed, Timing, option_list};
use crate::parse::stored;

/// Prints a stored expression over the table at hand.
pub type Deparse<'a> = &'a dyn Fn(&str) -> String;

/// The names of columns as SQL writes them, by their ids: `a, "B"`.
pub fn column_list(table: &Table, ids: &[usize]) -> String {
    ids.iter().map(|id| quote_ident(&table.column_by_id(*id).name)).collect::<Vec<_>>().join(", ")
}

/// Each part of an index's key, without its order, then each column of INCLUDE.
pub fn index_columns(table: &Table, index: &Index, show: Deparse<'_>) -> Vec<String> {
    let parts = index.keys.iter().map(|part| match &part.indexed {
        Indexed::Column(id) => column_list(table, &[*id]),
        Indexed::Expression(text) => match show(text) {
            shown if stored::is_call(&shown) && !shown.starts_with("ROW(") => shown,
            shown => format!("({shown})"),
        },
    });
    parts.chain(index.include.iter().map(|id| column_list(table, &[*id]))).collect()
}

fn word(there: bool, word: &str) -> &str {
    if there { word } else { "" }
}

/// `before (a, b)`, or nothing without columns.
fn column_clause(before: &str, table: &Table, ids: &[usize]) -> String {
    if ids.is_empty() { String::new() } else { format!("{before} ({})", column_list(table, ids)) }
}

/// The table's name, with its schema unless the session finds it without.
fn table_name(table: &Table, is_visible: bool) -> String {
    if is_visible { quote_ident(&table.name) } else { qualified_name(&table.schema.name, &table.name) }
}

/// `USING method (…)` and the clauses before WHERE. `operator` gives the text after the key at an index.
fn index_body(table: &Table, index: &Index, show: Deparse<'_>, operator: &dyn Fn(usize) -> String) -> String {
    let shown = index_columns(table, index, show);
    let parts = index.written_order().into_iter().map(|at| {
        let part = &index.keys[at];
        let class = part.class.as_ref().map(|class| format!(" {class}")).unwrap_or_default();
        let order = match (part.descending, part.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        };
        format!("{}{}{class}{order}{}", shown[at], part.order.clause(), operator(at))
    });
    format!(
        "USING {} ({}){}{}{}",
        index.method.kind.name(),
        parts.collect::<Vec<_>>().join(", "),
        column_clause(" INCLUDE", table, &index.include),
        word(index.nulls_not_distinct, " NULLS NOT DISTINCT"),
        word(!index.method.options.is_empty(), &format!(" WITH {}", option_list(&index.method.options))),
    )
}

/// `CREATE INDEX …`
pub fn index_definition(table: &Table, index: &Index, omits_schema: bool, show: Deparse<'_>) -> String {
    format!(
        "CREATE {}INDEX {} ON {}{} {}{}",
        word(index.is_declared_unique(), "UNIQUE "),
        quote_ident(&index.name),
        word(table.is_partitioned(), "ONLY "),
        table_name(table, omits_schema),
        index_body(table, index, show, &|_| String::new()),
        index.predicate.as_ref().map(|predicate| format!(" WHERE {}", show(predicate))).unwrap_or_default(),
    )
}

/// The text after a constraint's name. `is_visible` tells whether a table's unqualified name means that table.
pub fn constraint_definition(
    catalog: &Catalog,
    table: &Table,
    constraint: &Constraint<'_>,
    show: Deparse<'_>,
    is_visible: &dyn Fn(u32) -> bool,
) -> String {
    let mut text = constraint.kind().to_owned();
    match constraint {
        Constraint::Key(index) if index.temporal_role.is_some() => {
            text += &format!(" ({} WITHOUT OVERLAPS)", column_list(table, &constraint.columns(table)));
            text += &column_clause(" INCLUDE", table, &index.include);
        }
        Constraint::Key(index) if index.role == Role::Exclusion => {
            text +=
                &format!(" {}", index_body(table, index, show, &|at| format!(" WITH {}", index.exclusion[at].symbol)));
            text.extend(index.predicate.as_ref().map(|predicate| format!(" WHERE ({})", show(predicate))));
        }
        Constraint::Key(index) => {
            text += &column_clause(
                word(index.nulls_not_distinct, " NULLS NOT DISTINCT"),
                table,
                &constraint.columns(table),
            );
            text += &column_clause(" INCLUDE", table, &index.include);
        }
        Constraint::Trigger(_) => {}
        Constraint::NotNull { column, .. } => text += &format!(" {}", column_list(table, &[*column])),
        Constraint::Check(check) => {
            text += &format!(" ({})", show(&check.expression));
            text += word(table.inheritance.private_checks.contains(&check.id), " NO INHERIT");
        }
        Constraint::Foreign(key) => {
            text += &column_clause("", table, &key.columns);
            if let Some(parent) = catalog.table_by_id(key.parent) {
                let name = table_name(parent, is_visible(parent.id));
                text += &format!(" REFERENCES {name}({})", column_list(parent, &key.referenced));
            }
            text += word(key.match_full, " MATCH FULL");
            for (event, action) in [("UPDATE", key.on_update), ("DELETE", key.on_delete)] {
                text += word(action != Action::NoAction, &format!(" ON {event} {}", action.words()));
            }
            text += &column_clause("", table, &key.set_on_delete);
        }
    }
    text += word(constraint.timing() != Timing::NotDeferrable, " DEFERRABLE");
    text += word(constraint.timing() == Timing::InitiallyDeferred, " INITIALLY DEFERRED");
    text + if constraint.is_enforced() { word(!constraint.is_valid(), " NOT VALID") } else { " NOT ENFORCED" }
}
