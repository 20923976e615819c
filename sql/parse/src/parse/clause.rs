//! Clauses that `sqlparser` reads and this product does not have: refused by name, never ignored.

use sqlparser::ast::{GroupByExpr, LimitClause, OrderByOptions, OrderBySort, Query, Select, SelectFlavor, SetExpr};

use crate::error::Error;

fn first(refused: &[(bool, &str, &str)]) -> Result<(), Error> {
    match refused.iter().find(|(present, ..)| *present) {
        Some((_, feature, hint)) => Err(Error::unsupported(feature, *hint)),
        None => Ok(()),
    }
}

/// Refuses the clauses of a query that PostgreSQL does not have, or that are not supported. Subqueries are checked when
/// they are planned.
///
/// # Errors
/// 0A000 with the clause's name.
pub fn refuse_clauses(query: &Query) -> Result<(), Error> {
    let limit_by =
        matches!(&query.limit_clause, Some(LimitClause::LimitOffset { limit_by, .. }) if !limit_by.is_empty());
    first(&[
        (query.fetch.as_ref().is_some_and(|fetch| fetch.percent), "FETCH ... PERCENT", "Use LIMIT."),
        (query.for_clause.is_some(), "FOR XML or JSON", ""),
        (
            query.settings.is_some() || query.format_clause.is_some() || !query.pipe_operators.is_empty() || limit_by,
            "this clause",
            "",
        ),
    ])?;
    match &*query.body {
        SetExpr::Select(select) => refuse_select_clauses(select),
        SetExpr::SetOperation { .. } | SetExpr::Values(_) | SetExpr::Query(_) | SetExpr::Table(_) => Ok(()),
        SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_) => {
            let hint = "Put it into a WITH clause of the top-level statement.";
            Err(Error::unsupported("a data-modifying statement in a subquery", hint))
        }
    }
}

/// The direction of one ORDER BY key.
#[derive(Clone, Copy, Debug)]
pub struct SortOrder {
    pub descending: bool,
    pub nulls_first: bool,
    /// The key is sorted in byte order, whatever its collation.
    pub is_bytewise: bool,
}

/// Resolves the options of an ORDER BY key, with PostgreSQL's defaults.
///
/// # Errors
/// 0A000 for USING with an operator other than `<`, `>`, `~<~` and `~>~`.
pub fn sort_order(options: &OrderByOptions) -> Result<SortOrder, Error> {
    let (descending, is_bytewise) = match &options.sort {
        None | Some(OrderBySort::Asc) => (false, false),
        Some(OrderBySort::Desc) => (true, false),
        Some(OrderBySort::Using(operator)) => match operator.to_string().trim_start_matches("pg_catalog.") {
            "<" => (false, false),
            ">" => (true, false),
            "~<~" => (false, true),
            "~>~" => (true, true),
            other => return Err(Error::unsupported(format_args!("ORDER BY ... USING {other}"), "Use ASC or DESC.")),
        },
    };
    Ok(SortOrder { descending, nulls_first: options.nulls_first.unwrap_or(descending), is_bytewise })
}

fn refuse_select_clauses(select: &Select) -> Result<(), Error> {
    let modified = match &select.group_by {
        GroupByExpr::All(_) => true,
        GroupByExpr::Expressions(_, modifiers) => !modifiers.is_empty(),
    };
    if select.into.is_some() {
        return Err(Error::syntax("SELECT ... INTO is not allowed here"));
    }
    first(&[
        (select.qualify.is_some(), "QUALIFY", ""),
        (modified, "this form of GROUP BY", "Name the columns, or use ROLLUP, CUBE or GROUPING SETS."),
        (!select.lateral_views.is_empty(), "LATERAL VIEW", ""),
        (select.top.is_some(), "TOP", "Use LIMIT."),
        (
            select.exclude.is_some()
                || select.select_modifiers.is_some()
                || select.prewhere.is_some()
                || !select.connect_by.is_empty()
                || !select.cluster_by.is_empty()
                || !select.distribute_by.is_empty()
                || !select.sort_by.is_empty()
                || select.value_table_mode.is_some()
                || !matches!(select.flavor, SelectFlavor::Standard),
            "this clause of SELECT",
            "",
        ),
    ])
}
