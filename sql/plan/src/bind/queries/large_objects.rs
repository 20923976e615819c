//! Binds `pg_largeobject` and `pg_largeobject_metadata`, the system tables whose rows are stored.

use std::sync::Arc;

use crate::bind::binder::Binder;
use crate::catalog::Table;
use crate::catalog::large_objects::{OBJECTS, PAGES, SCHEMA, decode_acl};
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::{Body, FunctionEval, FunctionSig, Volatility};
use crate::logical::expression::Expr;
use crate::logical::query::{BoundQuery, BoundScan, BoundSource};
use crate::parse::privileges::ObjectKind;
use crate::response::Column;
use crate::types::Type;
use crate::value::{Array, Value};
use crate::virtual_tables::VirtualTable;

/// The position of the privileges in the table of objects.
const ACL: usize = 1;

fn owner(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    Ok(Value::Oid(context.rights()?.displayed_owner(decode_acl(&arguments[0])?.owner.as_deref()).0))
}

fn items(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let (acl, rights) = (decode_acl(&arguments[0])?, context.rights()?);
    let items = acl.items(rights.displayed_owner(acl.owner.as_deref()).1, Ok(ObjectKind::LargeObject));
    if items.is_empty() && acl.withheld.is_empty() {
        return Ok(Value::Null);
    }
    Ok(Array::new(Type::Text, items.into_iter().map(Value::from).collect()).into())
}

/// A column that is computed from the stored privileges. It depends on the roles, so it is never pushed down.
fn of_acl(column: &Column, code: FunctionEval) -> Expr {
    let function = FunctionSig::new(&column.name, vec![Type::Bytea], column.ty.clone(), Body::Code(code));
    Expr::Function(Box::new(FunctionSig { volatility: Volatility::Stable, ..function }), vec![Expr::Column(ACL)])
}

impl Binder<'_> {
    /// The rows of `system`, which are stored in `table`.
    pub(super) fn large_object_rows(&mut self, system: VirtualTable, table: &Arc<Table>) -> BoundSource {
        // `lo_get` reads both tables as the calling statement sees them, so its mark must cover both.
        let catalog = self.catalog;
        [OBJECTS, PAGES].iter().filter_map(|name| catalog.table(SCHEMA, name)).for_each(|it| self.depend_on_table(it));
        let columns: Arc<[Column]> = system.columns().into_iter().map(|(name, ty)| Column::plain(name, ty)).collect();
        let scan = |columns| BoundSource::Table(Box::new(BoundScan::all_rows(table.clone()).with_columns(columns)));
        if table.name == PAGES {
            return BoundQuery::of_source(scan(vec![0, 1, 2]), columns).into_source();
        }
        let output = vec![Expr::Column(0), of_acl(&columns[1], owner), of_acl(&columns[2], items)];
        BoundQuery { output, ..BoundQuery::of_source(scan(vec![0, ACL]), columns) }.into_source()
    }
}
