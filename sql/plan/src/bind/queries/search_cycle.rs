//! SEARCH and CYCLE: the columns that they add to a recursive CTE.
//!
//! The recursive term passes on the added columns of the row that it has read from the work table. A projection above
//! each term then computes the values of the new row.

use sqlparser::ast::{self, SetExpr, TableFactor};

use super::recursion::RecursiveUnion;
use crate::bind::binder::Binder;
use crate::bind::level::UNEXPANDED;
use crate::error::{Error, SqlState};
use crate::logical::query::BoundQuery;
use crate::parse::cte_clauses::{Cycle, SearchAndCycle};
use crate::parse::syntax::DeepCopy;
use crate::parse::{Statement, fold, parse};
use crate::response::Column;

/// The name by which a projection reads its term.
const TERM: &str = "term";

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The names of the added columns, each with its name in messages.
fn added_columns(clauses: &SearchAndCycle) -> Vec<(&'static str, &str)> {
    let sequence = clauses.search.iter().map(|search| ("search sequence", search.sequence.as_str()));
    let cycle =
        clauses.cycle.iter().flat_map(|it| [("cycle mark", it.mark.as_str()), ("cycle path", it.path.as_str())]);
    sequence.chain(cycle).collect()
}

fn check_names(clauses: &SearchAndCycle, columns: &[Column]) -> Result<(), Error> {
    let exists = |name: &str| columns.iter().any(|column| column.name == name);
    let search = clauses.search.iter().map(|search| ("search", &search.columns));
    for (clause, names) in search.chain(clauses.cycle.iter().map(|cycle| ("cycle", &cycle.columns))) {
        for (n, name) in names.iter().enumerate() {
            if !exists(name) {
                return Err(Error::syntax(format!("{clause} column \"{name}\" not in WITH query column list")));
            }
            if names[..n].contains(name) {
                let message = format!("{clause} column \"{name}\" specified more than once");
                return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
            }
        }
    }
    let added = added_columns(clauses);
    for (n, (kind, name)) in added.iter().enumerate() {
        if exists(name) {
            return Err(Error::syntax(format!("{kind} column name \"{name}\" already used in WITH query column list")));
        }
        if let Some((other, _)) = added[..n].iter().find(|(_, other)| other == name) {
            return Err(Error::syntax(format!("{other} column name and {kind} column name are the same")));
        }
    }
    Ok(())
}

/// The SQL text of the added columns' values.
fn values(clauses: &SearchAndCycle, is_first: bool) -> String {
    let list = |names: &[String]| Vec::from_iter(names.iter().map(|name| quoted(name))).join(", ");
    let path = |name: &str, keys: &str| match is_first {
        true => format!("ARRAY[ROW({keys})]"),
        false => format!("{} || ARRAY[ROW({keys})]", quoted(name)),
    };
    let mut values = Vec::new();
    if let Some(search) = &clauses.search {
        let keys = list(&search.columns);
        values.push(match (search.is_depth_first, is_first) {
            (true, _) => path(&search.sequence, &keys),
            (false, true) => format!("ROW(0::bigint, {keys})"),
            (false, false) => format!("ROW(({}).f1 + 1, {keys})", quoted(&search.sequence)),
        });
    }
    if let Some(Cycle { columns, value, default, path: name, .. }) = &clauses.cycle {
        let keys = list(columns);
        let is_cycle = if is_first { "false".to_owned() } else { format!("ROW({keys}) = ANY ({})", quoted(name)) };
        values.push(format!("CASE WHEN {is_cycle} THEN {value} ELSE {default} END"));
        values.push(path(name, &keys));
    }
    Vec::from_iter(
        values.iter().zip(added_columns(clauses)).map(|(value, (_, name))| format!("{value} AS {}", quoted(name))),
    )
    .join(", ")
}

fn without_parentheses(mut body: &mut SetExpr) -> &mut SetExpr {
    loop {
        match body {
            SetExpr::Query(query) => body = &mut query.body,
            other => return other,
        }
    }
}

/// The name that qualifies the columns of the relation `wanted`, if this item of FROM reads it directly.
fn alias_of(item: &ast::TableWithJoins, wanted: &str) -> Option<ast::Ident> {
    item.joins.iter().map(|join| &join.relation).chain([&item.relation]).find_map(|factor| match factor {
        TableFactor::Table { name, alias, args: None, .. } => {
            let name = name.0.first()?.as_ident().filter(|first| name.0.len() == 1 && fold(first) == wanted)?;
            Some(alias.as_ref().map_or(name, |alias| &alias.name).clone())
        }
        TableFactor::NestedJoin { table_with_joins, alias: None } => alias_of(table_with_joins, wanted),
        _ => None,
    })
}

/// The recursive term of the CTE `name`, with the work table's added columns after its select list.
pub(crate) fn step_with_work_columns(
    clauses: &SearchAndCycle,
    name: &str,
    union: &RecursiveUnion<'_>,
) -> Result<SetExpr, Error> {
    let message = |rule: &str| format!("with a SEARCH or CYCLE clause, the {rule}");
    if matches!(union.first, SetExpr::SetOperation { .. }) {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message("left side of the UNION must be a SELECT")));
    }
    let mut step = union.step.deep_copy();
    let is_shadowed = matches!(&step, SetExpr::Query(query)
        if query.with.iter().flat_map(|with| &with.cte_tables).any(|cte| fold(&cte.alias.name) == name));
    let SetExpr::Select(select) = without_parentheses(&mut step) else {
        return Err(Error::syntax(message("right side of the UNION must be a SELECT")));
    };
    let Some(alias) = select.from.iter().find_map(|item| alias_of(item, name)).filter(|_| !is_shadowed) else {
        let rule =
            format!("recursive reference to WITH query \"{name}\" must be at the top level of its right-hand SELECT");
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message(&rule)));
    };
    for (_, column) in added_columns(clauses) {
        let column = ast::Expr::CompoundIdentifier(vec![alias.clone(), ast::Ident::with_quote('"', column)]);
        select.projection.push(ast::SelectItem::UnnamedExpr(column));
    }
    Ok(step)
}

impl Binder<'_> {
    /// Binds `SELECT list FROM term rest`.
    fn select_from_term(
        &mut self,
        term: BoundQuery,
        columns: &[Column],
        list: &str,
        rest: &str,
    ) -> Result<BoundQuery, Error> {
        let planned = parse(&format!("SELECT {list} FROM {TERM} {rest}")).and_then(|parsed| {
            let Some(Statement::Query(query)) = parsed.first().map(|parsed| &*parsed.statement) else {
                return Err(Error::internal("a query was expected"));
            };
            self.with_named_plan(TERM, term, columns, |binder| binder.arm(&query.body))
        });
        planned.map_err(|mut error| {
            error.position = None;
            error.message = error.message.replacen("CASE types", "CYCLE types", 1);
            error
        })
    }

    /// The non-recursive term with the added columns, which are also appended to `columns`.
    pub(crate) fn first_with_added(
        &mut self,
        clauses: &SearchAndCycle,
        first: BoundQuery,
        columns: &mut Vec<Column>,
    ) -> Result<BoundQuery, Error> {
        check_names(clauses, columns)?;
        let plan = self.select_from_term(first, columns, &format!("*, {}", values(clauses, true)), "")?;
        let own = columns.len();
        columns.extend(plan.columns[own..].iter().cloned());
        Ok(plan)
    }

    /// The columns of the work table.
    pub(crate) fn work_columns(clauses: Option<&SearchAndCycle>, columns: &[Column]) -> Vec<Column> {
        let mut columns = columns.to_vec();
        let count = clauses.map_or(0, |clauses| added_columns(clauses).len());
        columns.iter_mut().rev().take(count).for_each(|column| column.column_no = UNEXPANDED);
        columns
    }

    /// The rows of [`step_with_work_columns`] with their own values in the added columns. A row that closes a cycle has
    /// no successors.
    pub(crate) fn step_with_added(
        &mut self,
        clauses: &SearchAndCycle,
        step: BoundQuery,
        columns: &[Column],
    ) -> Result<BoundQuery, Error> {
        let filter = clauses.cycle.as_ref().map(|it| format!("WHERE {} <> {}", quoted(&it.mark), it.value));
        let list = format!("*, {}", values(clauses, false));
        self.select_from_term(step, &Self::work_columns(Some(clauses), columns), &list, &filter.unwrap_or_default())
    }
}
