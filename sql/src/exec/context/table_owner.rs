//! Runs the functions in a table's stored expressions as the table's owner during maintenance.
//!
//! The owner has chosen those functions, so they must not get the privileges of a superuser who rebuilds an index, nor
//! those of the instance's own sessions.

use std::borrow::Cow;
use std::sync::Arc;

use super::{StatementContext, TopLevel};
use crate::catalog::{Catalog, Table, permission_denied};
use crate::context::SessionInfo as _;
use crate::error::Error;

impl StatementContext {
    /// The context for evaluating the index expressions and checks of `table` as its owner. Functions are looked up in
    /// `catalog`. Settings that they change do not affect the session.
    pub(crate) fn for_table(&self, table: &Table, catalog: &Arc<Catalog>) -> Result<Cow<'_, Self>, Error> {
        if !catalog.has_routines() {
            return Ok(Cow::Borrowed(self));
        }
        let (rights, mut context) = (self.rights()?, self.clone());
        // A restored table may have an owner that does not exist in this grid.
        let owner = rights.for_role(table.acl.owner.as_deref().unwrap_or(rights.first_superuser()));
        context.nesting.definer = Some(Arc::new(owner.or_else(|_| rights.for_role("public"))?));
        context.top_level = Arc::new(TopLevel::new(self.top_level.settings.mark()));
        context.catalog = catalog.clone();
        Ok(Cow::Owned(context))
    }
}

impl StatementContext {
    /// Fails with 42501 while a materialized view is filled.
    pub(crate) fn refuse_if_restricted(&self, action: &str) -> Result<(), Error> {
        match self.nesting.restricted {
            Some(_) => Err(permission_denied(format!("cannot {action} within security-restricted operation"))),
            None => Ok(()),
        }
    }
}
