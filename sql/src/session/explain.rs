//! EXPLAIN EXECUTE, which explains a statement that the session has prepared.

use std::sync::Arc;

use super::Session;
use super::prepared::{CompiledStatement, Prepared};
use super::statement::CommitMode;
use super::streams::Execution;
use crate::error::{Error, SqlState};
use crate::parse::{Explain, Parsed, Statement};
use crate::print::explain::columns;
use crate::types::Type;

/// Describes EXPLAIN EXECUTE, whose columns do not depend on the prepared statement.
pub(super) fn prepare(explain: &Explain, parsed: &Parsed, types: &[Option<Type>]) -> Prepared {
    let compiled = Some(Arc::new(CompiledStatement::new(parsed.clone(), types)));
    Prepared { compiled, parameters: Vec::new(), columns: Some(columns(explain.options)) }
}

impl Session {
    pub(super) async fn explain_execute(
        &mut self,
        explain: &Explain,
        compiled: &CompiledStatement,
        commit_mode: CommitMode,
    ) -> Result<Execution, Error> {
        let Statement::Execute { name, .. } = &*explain.statement else {
            return Err(Error::internal("EXPLAIN names no prepared statement"));
        };
        let (prepared, values) =
            Box::pin(self.execute_arguments(&explain.statement, &compiled.parsed.positions)).await?;
        let Some(inner) = prepared.compiled.as_ref().filter(|inner| inner.parsed.statement.is_query_or_dml()) else {
            let message = format!("prepared statement \"{name}\" is not a query, INSERT, UPDATE or DELETE");
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        };
        let statement =
            Statement::Explain(Explain { options: explain.options, statement: inner.parsed.statement.clone() });
        self.run_planned(&Arc::new(inner.for_inner(Arc::new(statement))), values, commit_mode).await
    }
}
