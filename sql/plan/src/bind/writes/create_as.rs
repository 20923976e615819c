//! The query that fills a new table or a materialized view. It is bound and optimized like a statement of its own.

use crate::bind::binder::Binder;
use crate::bind::mode::BindMode;
use crate::bind::privileges::CheckedAs;
use crate::error::Error;
use crate::logical::query::BoundQuery;
use crate::parse::Statement;
use crate::parse::ddl::{Change, TableQuery};

fn query_of(statement: &Statement) -> Option<&TableQuery> {
    let Statement::Ddl(ddl) = statement else { return None };
    let Change::CreateTable(create) = &ddl.change else { return None };
    create.query.as_ref()
}

/// Binds the statement's query, if it has one.
pub(crate) fn table_query(binder: &mut Binder<'_>, statement: &Statement) -> Result<Option<BoundQuery>, Error> {
    let Statement::Ddl(ddl) = statement else { return Ok(None) };
    let plan = match &ddl.change {
        Change::CreateView(create) if create.is_materialized && create.with_data => {
            binder.view_definition(create)?;
            let mode = BindMode { fills_materialized_view: true, ..binder.mode.clone() };
            Some(binder.in_mode(mode, |binder| binder.query(&create.query))?)
        }
        Change::Refresh { name, with_data: true, .. } => {
            // Other relations are refused when the statement runs.
            let table = binder.table(name)?;
            let Some(view) = table.view.as_ref().filter(|view| view.is_materialized) else { return Ok(None) };
            binder.context.rights()?.require_maintainer(&table.acl, table.kind().word(), &table.name)?;
            let mode = BindMode { invoker: Some(CheckedAs::Owner(table.acl.owner.clone())), ..binder.mode.clone() };
            Some(binder.in_mode(mode, |binder| binder.view_rows(&table, view))?)
        }
        _ => query_of(statement).map(|source| binder.utility_query(&source.query)).transpose()?,
    };
    // WITH NO DATA evaluates none of the subqueries.
    if query_of(statement).is_some_and(|source| !source.with_data) {
        binder.init_plans.clear();
    }
    Ok(plan)
}
