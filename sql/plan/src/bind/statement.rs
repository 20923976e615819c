//! Binds a whole statement.

use std::sync::Arc;

use super::binder::Binder;
use super::privileges::PrivilegeScope;
use super::queries::with::materialization::WithOwner;
use super::writes::copy::bind_copy;
use super::writes::create_as::table_query;
use crate::context::RoutineCall;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::query::BoundQuery;
use crate::logical::statement::BoundStatement;
use crate::parse::privileges::Privileges;
use crate::parse::{Parsed, Statement, TableLock, TableName};

/// A bound statement, with the parts that a utility statement needs planned.
pub(crate) struct BoundCommand {
    pub(crate) statement: BoundStatement,
    /// The query of CREATE TABLE AS, of SELECT INTO or of a materialized view.
    pub(crate) table_query: Option<BoundQuery>,
    /// The procedure and the arguments of CALL.
    pub(crate) call: Option<(Arc<RoutineCall>, Vec<Expr>)>,
}

impl Binder<'_> {
    /// Binds a statement. Its subqueries, CTEs and dependencies are left in the binder.
    pub(crate) fn command(&mut self, parsed: &Parsed) -> Result<BoundCommand, Error> {
        self.laziness.is_read_only = matches!(&*parsed.statement, Statement::Query(_)) && !parsed.statement.may_write();
        self.resolve_parameter_types()?;
        for clause in parsed.positions.as_of() {
            self.bind_as_of(&clause.expr)?;
        }
        let mut syntax = &*parsed.statement;
        if let Statement::With(with, change) = syntax {
            if with.recursive && matches!(**change, Statement::Merge(_)) {
                return Err(Error::syntax("WITH RECURSIVE is not supported for MERGE statement"));
            }
            self.bind_with(with, WithOwner::Change(change), true)?;
            syntax = change;
        }
        let planned = match syntax {
            Statement::Query(query) => Some(BoundStatement::Select(self.top_query(query)?)),
            Statement::Copy(copy) => Some(bind_copy(self, copy)?),
            Statement::SetConstraints { names, .. } => {
                self.dependencies.shows_catalog = !names.is_empty();
                None
            }
            Statement::Lock(lock) => {
                self.require_lock_privileges(&lock.tables, lock.mode)?;
                None
            }
            other => self.row_change(other)?,
        };
        Ok(BoundCommand {
            statement: planned.unwrap_or_else(|| BoundStatement::Utility(parsed.statement.clone())),
            table_query: table_query(self, syntax)?,
            call: if let Statement::Call(call) = syntax { Some(self.bind_call_statement(call)?) } else { None },
        })
    }

    fn require_lock_privileges(&mut self, tables: &[TableName], mode: TableLock) -> Result<(), Error> {
        let changes = Privileges::UPDATE | Privileges::DELETE | Privileges::TRUNCATE | Privileges::MAINTAIN;
        let privileges = match mode {
            TableLock::AccessShare => Privileges::SELECT | Privileges::MAINTAIN,
            TableLock::RowExclusive => changes | Privileges::INSERT,
            _ => changes,
        };
        for name in tables {
            let table = self.table(name)?;
            self.require_privilege(&table, privileges, PrivilegeScope::Table);
        }
        Ok(())
    }
}
