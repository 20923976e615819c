//! WHERE CURRENT OF, as a condition on the key of the row that the cursor is positioned on.
//!
//! The cursor is looked up when the statement runs, so a plan does not depend on it.

use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::system_columns::{CURRENT_KEY, row_key, stable_call};
use crate::cast::CastContext;
use crate::catalog::Table;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, Body};
use crate::key;
use crate::logical::expression::Expr;
use crate::parse::fold;
use crate::types::{Extended, Type};
use crate::value::Value;

/// From the name of a cursor, a table's id and an ordinal to that part of the row's key; the whole key for a negative.
fn current_key(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let table = match arguments[1] {
        Value::Oid(id) => context.catalog().and_then(|catalog| catalog.table_by_id(id)),
        _ => None,
    };
    let table = table.ok_or_else(|| Error::internal("the table of WHERE CURRENT OF is gone"))?;
    let Some(cursor) = arguments[0].as_str().filter(|name| !name.is_empty()) else {
        return Err(Error::new(SqlState::INVALID_CURSOR_NAME, "the cursor variable of WHERE CURRENT OF is null"));
    };
    let key = context.cursor_key(cursor, table)?;
    match arguments[2].as_i64().and_then(|ordinal| usize::try_from(ordinal).ok()) {
        // With ONLY, the row may be that of a child.
        Some(_) if key::storage_id(&key) != Some(table.storage_id) => Ok(Value::Null),
        Some(ordinal) => Ok(table.key_values(&key)?.swap_remove(ordinal)),
        None => Ok(Value::Bytes(key)),
    }
}

impl Binder<'_> {
    /// The name of the cursor: the value of a routine's cursor variable, or else the identifier itself.
    pub(super) fn cursor_name(&mut self, cursor: &ast::Ident) -> Result<Expr, Error> {
        let name = fold(cursor);
        let is_cursor = |variables: &&dyn crate::bind::variables::Variables| {
            variables
                .resolve(std::slice::from_ref(&name))
                .is_some_and(|(slot, _)| variables.ty(slot) == Extended::Refcursor.ty())
        };
        if self.visible_variables().filter(is_cursor).is_none() {
            return Ok(Expr::Constant(Value::text(name)));
        }
        let scope = self.level.scope.clause.with_relations(0..0);
        let variable = self.in_scope(scope, |binder| binder.column(std::slice::from_ref(cursor)))?;
        let name = self.coerce(variable, &Type::Text, CastContext::Explicit)?;
        Ok(Expr::Coalesce(vec![name, Expr::Constant(Value::text(""))]))
    }

    /// The condition of an UPDATE or DELETE of `table`, which is the first relation of the level. `name` names the
    /// cursor.
    pub(super) fn current_of(&mut self, name: &Expr, table: &Arc<Table>) -> Result<Expr, Error> {
        if !table.has_storage() || self.level.relations[0].overlay.is_some() {
            return Err(Error::unsupported("WHERE CURRENT OF on a view", "Name the table below it."));
        }
        if self.mode.records_names {
            return Err(Error::unsupported("WHERE CURRENT OF in a BEGIN ATOMIC body", "Write the body as a string."));
        }
        let current = |ordinal: i64, ty: Type| {
            let (table, ordinal) = (Expr::Constant(Value::Oid(table.id)), Expr::Constant(Value::Int64(ordinal)));
            let arguments = vec![(name.clone(), Type::Text), (table, Type::Oid), (ordinal, Type::Int64)];
            stable_call(CURRENT_KEY, arguments, ty, Body::Code(current_key))
        };
        if table.needs_row_key() {
            let key = TypedExpr::new(row_key(self.level.key_ordinal(0), self.reads_xmin), Type::Bytea);
            return Ok(self.binary(BinaryOp::Equal, key, current(-1, Type::Bytea))?.expr);
        }
        let mut conjuncts = Vec::new();
        for (ordinal, position) in (0..).zip(table.key_columns()) {
            let ty = table.columns[*position].ty.base();
            let column = TypedExpr::new(Expr::Column(self.level.hidden_ordinal(0, *position, None)), ty.clone());
            conjuncts.push(self.binary(BinaryOp::Equal, column, current(ordinal, ty))?.expr);
        }
        Ok(Expr::And(conjuncts))
    }
}
