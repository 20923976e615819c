//! `tableoid` of a table with partitions or children. The value is computed: a row is always in the leaf that its
//! partition key leads to, and the storage id in a row's key identifies the child.

use std::sync::Arc;

use super::system_columns::stable_call;
use crate::bind::binder::Binder;
use crate::bind::binder::TypedExpr;
use crate::catalog::Catalog;
use crate::catalog::Table;
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::Body;
use crate::logical::expression::Expr;
use crate::types::Type;
use crate::value::Value;

/// The arguments are, for each partitioned table from the top down: its OID, the length of its key, and the key.
fn leaf_oid(context: &dyn EvalContext, mut arguments: &[Value]) -> Result<Value, Error> {
    let mut found = arguments.first().cloned().unwrap_or(Value::Null);
    while let [Value::Oid(oid), Value::Int64(length), rest @ ..] = arguments {
        let (key, rest) = rest.split_at(*length as usize);
        arguments = rest;
        if found == Value::Oid(*oid) {
            let partitioning = context.catalog().and_then(|catalog| catalog.table_by_id(*oid)?.partitioning.as_ref());
            let Some(partitioning) = partitioning else { return Ok(Value::Null) };
            found = partitioning.find(key)?.map_or(Value::Null, |at| Value::Oid(partitioning.partitions[at].table));
        }
    }
    Ok(found)
}

/// The arguments are a row's key, and then the storage id and the OID of each table that may hold it.
fn oid_by_storage(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let [Value::Bytes(key), tables @ ..] = arguments else { return Ok(Value::Null) };
    let storage = crate::key::storage_id(key).map(Value::Oid);
    Ok(tables.chunks(2).find(|pair| Some(&pair[0]) == storage.as_ref()).map_or(Value::Null, |pair| pair[1].clone()))
}

/// The OID of the table or child table that holds the row with `key`.
pub(super) fn child_table_oid(catalog: &Catalog, table: &Table, key: (Expr, Type)) -> TypedExpr {
    let tables = [table].into_iter().chain(catalog.child_tables_of(table).into_iter().map(|child| &**child));
    let ids = tables.flat_map(|table| [table.storage_id, table.id]);
    let arguments = [key].into_iter().chain(ids.map(|id| (Expr::Constant(Value::Oid(id)), Type::Oid)));
    stable_call("table_of_row", arguments.collect(), Type::Oid, Body::Code(oid_by_storage))
}

impl Binder<'_> {
    /// The OID of the leaf that holds a row, over the whole rows of a partitioned table.
    pub(crate) fn leaf_oid(&self, table: &Arc<Table>) -> Result<Expr, Error> {
        let mut arguments = Vec::new();
        for node in self.partition_tree(self.catalog, table)?.nodes {
            arguments.push((Expr::Constant(Value::Oid(node.key.table.id)), Type::Oid));
            arguments.push((Expr::Constant(Value::Int64(node.key.parts.len() as i64)), Type::Int64));
            let types = node.key.partitioning.keys.iter().map(|key| key.ty.base());
            arguments.extend(node.key.parts.into_iter().zip(types));
        }
        let mut call = stable_call("partition_of_row", arguments, Type::Oid, Body::Code(leaf_oid)).expr;
        if let Expr::Function(function, _) = &mut call {
            function.strict = false;
        }
        Ok(call)
    }
}
