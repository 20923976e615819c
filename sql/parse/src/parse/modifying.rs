//! INSERT, UPDATE, DELETE and MERGE where the library parses them as a query: in WITH and in COPY.

use sqlparser::ast::{self, SetExpr};

use super::syntax::DeepCopy;
use super::{Insert, Statement, parse, stored};
use crate::error::Error;

/// The statement that a query [is](super::is_modifying), without its WITH clause.
///
/// # Errors
/// 42601.
pub fn modifying_statement(query: &ast::Query) -> Result<Statement, Error> {
    match &*query.body {
        SetExpr::Insert(ast::Statement::Insert(syntax)) => {
            let mut insert = Insert { syntax: syntax.deep_copy(), arbiter: None };
            // The library has parsed the conflict target, which the planner needs as an index definition.
            if let Some(ast::OnInsert::OnConflict(conflict)) = &syntax.on
                && let Some(ast::ConflictTarget::Columns { columns, predicate }) = &conflict.conflict_target
            {
                let columns = columns.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
                let predicate =
                    predicate.as_ref().map(|it| format!("WHERE {}", stored::text(it.deep_copy()))).unwrap_or_default();
                let text = format!("INSERT INTO t VALUES (0) ON CONFLICT ({columns}) {predicate} DO NOTHING");
                let alone = parse(&text).map_err(|mut error| {
                    error.position = None;
                    error
                })?;
                if let Some(Statement::Insert(alone)) = alone.first().map(|parsed| &*parsed.statement) {
                    insert.arbiter.clone_from(&alone.arbiter);
                }
            }
            Ok(Statement::Insert(Box::new(insert)))
        }
        SetExpr::Update(ast::Statement::Update(update)) => Ok(Statement::Update(Box::new(update.deep_copy()))),
        SetExpr::Delete(ast::Statement::Delete(delete)) => Ok(Statement::Delete(Box::new(delete.deep_copy()))),
        SetExpr::Merge(ast::Statement::Merge(merge)) => {
            Ok(Statement::Merge(Box::new(super::Merge::of_syntax(merge.deep_copy())?)))
        }
        _ => Err(Error::internal("the query modifies no data")),
    }
}
