//! The query of CREATE TABLE AS and SELECT INTO. It is bound and optimized like a statement of its own.

use super::Body;
use super::binder::Binder;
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
    query_of(statement).map(|source| binder.utility_query(&source.query).map(Body::Select)).transpose()
}

/// The optimized query. WITH NO DATA evaluates none of its subqueries.
pub(super) fn finish(binder: &mut Binder<'_>, statement: &Statement, body: Option<Body>) -> Option<Box<SelectPlan>> {
    let Body::Select(plan) = body? else { return None };
    if !query_of(statement)?.with_data {
        binder.prerequisites.clear();
    }
    Some(Box::new(plan))
}
