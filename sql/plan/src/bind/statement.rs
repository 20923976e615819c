//! Binds a whole statement.

use std::sync::Arc;

use sqlparser::ast;

use super::binder::Binder;
use super::name_scope::Clause;
use super::privileges::PrivilegeScope;
use super::queries::with::materialization::WithOwner;
use super::writes::copy::bind_copy;
use super::writes::create_as::table_query;
use crate::cast::CastContext;
use crate::context::RoutineCall;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::query::BoundQuery;
use crate::logical::statement::BoundStatement;
use crate::parse::privileges::Privileges;
use crate::parse::{Parsed, Statement, TableLock, TableName};
use crate::types::Type;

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

    /// Binds an argument of EXECUTE for a parameter of type `ty`.
    ///
    /// # Errors
    /// 0A000 for a subquery, a parameter or `nextval()`; the errors of binding.
    pub fn execute_argument(mut self, argument: &ast::Expr, ty: &Type) -> Result<Expr, Error> {
        let typed = self.in_scope(Clause::Execute, |binder| binder.expression(argument))?;
        // A literal of a user-defined type is decoded when the statement is planned.
        let is_literal = typed.ty == Type::Unknown && matches!(ty.element().unwrap_or(ty), Type::User(_));
        let expr = if is_literal { typed.expr } else { self.coerce(typed, ty, CastContext::Assignment)? };
        if !self.init_plans.is_empty() || !self.parameters.is_empty() {
            let hint = "Use constants as the arguments of EXECUTE.";
            return Err(Error::unsupported("a subquery or parameter in EXECUTE", hint));
        }
        if !self.sequences.is_empty() {
            return Err(Error::unsupported("nextval() in EXECUTE", "Put it into the prepared statement."));
        }
        Ok(expr)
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
