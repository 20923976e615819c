//! Binds COPY, and checks the columns that its options and its WHERE clause name.

use sqlparser::ast;

use super::changes::copied_columns;
use crate::bind::binder::Binder;
use crate::bind::level::{Level, Relation};
use crate::bind::name_scope::Clause;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::format::copy::CopyOptions;
use crate::logical::expression::Expr;
use crate::logical::statement::BoundStatement;
use crate::parse::{Copy, CopyRelation};

pub(crate) fn bind_copy(binder: &mut Binder<'_>, copy: &Copy) -> Result<BoundStatement, Error> {
    let options = &copy.options;
    let (query, table) = match &copy.relation {
        CopyRelation::Table { name, columns } if copy.from => {
            let mut plan = binder.copy_in(name, columns, options)?;
            let table = &plan.target.table;
            let copied: Vec<_> = plan.columns.iter().map(|column| &*table.columns[*column].name).collect();
            check_forced_columns(options, Some(table), &copied)?;
            // Domains are checked when the row is written, which is too late to skip it.
            if options.skips_invalid_rows && plan.target.domain_checks.iter().any(|(at, _)| plan.columns.contains(at)) {
                let feature = "ON_ERROR ignore for a column of a domain with constraints";
                return Err(Error::unsupported(feature, "Copy into a table with the base type first."));
            }
            plan.filter = copy.filter.as_ref().map(|filter| bind_filter(binder, table, filter)).transpose()?;
            return Ok(BoundStatement::CopyIn(Box::new(plan)));
        }
        CopyRelation::Table { name, columns } => (binder.copy_table(name, columns)?, Some(binder.table(name)?)),
        CopyRelation::Query(query) => (binder.utility_query(query)?, None),
    };
    let copied: Vec<_> = query.columns.iter().map(|column| &*column.name).collect();
    check_forced_columns(options, table.as_deref(), &copied)?;
    Ok(BoundStatement::CopyOut(Box::new(query), options.clone(), table.map(|table| table.id)))
}

fn check_forced_columns(options: &CopyOptions, table: Option<&Table>, copied: &[&str]) -> Result<(), Error> {
    for (option, names) in [
        ("FORCE_QUOTE", &options.force_quote),
        ("FORCE_NOT_NULL", &options.force_not_null),
        ("FORCE_NULL", &options.force_null),
    ] {
        if let Some(table) = table {
            copied_columns(table, &names.iter().map(|name| (name.clone(), None)).collect::<Vec<_>>())?;
        }
        if let Some(name) = names.iter().find(|name| !copied.contains(&name.as_str())) {
            return Err(if table.is_some() {
                let message = format!("{option} column \"{name}\" not referenced by COPY");
                Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)
            } else {
                Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
            });
        }
    }
    Ok(())
}

/// The WHERE clause of COPY FROM, over a whole row.
fn bind_filter(binder: &mut Binder<'_>, table: &Table, filter: &ast::Expr) -> Result<Expr, Error> {
    binder.level = Level::new(Some(Relation::of_table(table, None)), Clause::Where);
    binder.level.use_all();
    let typed = binder.expression(filter)?;
    if typed.expr.is_relational() || !binder.init_plans.is_empty() {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in COPY FROM WHERE condition"));
    }
    let filter = binder.condition(typed, "WHERE")?;
    // The condition is evaluated before generated columns are computed.
    let mut generated = None;
    filter.walk(&mut |part| {
        if let Expr::Column(column) = part {
            generated = generated.or(table.columns.get(*column).filter(|column| column.generation().is_some()));
        }
    });
    let Some(column) = generated else { return Ok(filter) };
    let message = "generated columns are not supported in COPY FROM WHERE conditions";
    Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)
        .with_detail(format!("Column \"{}\" is a generated column.", column.name)))
}
