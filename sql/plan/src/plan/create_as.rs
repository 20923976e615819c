//! The query that fills a new table or a materialized view. It is bound and optimized like a statement of its own.

use super::Body;
use super::binder::Binder;
use super::needs::CheckedAs;
use super::select::SelectPlan;
use crate::error::Error;
use crate::parse::Statement;
use crate::parse::ddl::{Change, TableQuery};

fn query_of(statement: &Statement) -> Option<&TableQuery> {
    let Statement::Ddl(ddl) = statement else { return None };
    let Change::CreateTable(create) = &ddl.change else { return None };
    create.query.as_ref()
}

/// Binds the statement's query, if it has one, as the body to optimize.
pub(super) fn bind(binder: &mut Binder<'_>, statement: &Statement) -> Result<Option<Body>, Error> {
    let Statement::Ddl(ddl) = statement else { return Ok(None) };
    let plan = match &ddl.change {
        Change::CreateView(create) if create.is_materialized && create.with_data => {
            binder.view_definition(create)?;
            binder.fills_materialized_view = true;
            Some(binder.query(&create.query)?)
        }
        Change::Refresh { name, with_data: true, .. } => {
            // Other relations are refused when the statement runs.
            let table = binder.table(name)?;
            let Some(view) = table.view.as_ref().filter(|view| view.is_materialized) else { return Ok(None) };
            binder.context.rights()?.require_owner(&table.acl, table.kind().word(), &table.name)?;
            binder.views.invoker = Some(CheckedAs::Owner(table.acl.owner.clone()));
            Some(binder.view_rows(&table, view)?)
        }
        _ => query_of(statement).map(|source| binder.utility_query(&source.query)).transpose()?,
    };
    Ok(plan.map(Body::Select))
}

/// The optimized query. WITH NO DATA evaluates none of its subqueries.
pub(super) fn finish(binder: &mut Binder<'_>, statement: &Statement, body: Option<Body>) -> Option<Box<SelectPlan>> {
    let Body::Select(plan) = body? else { return None };
    if query_of(statement).is_some_and(|source| !source.with_data) {
        binder.prerequisites.clear();
    }
    Some(Box::new(plan))
}
