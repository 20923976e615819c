//! Functions that describe partitioned tables and their indexes.

use quorate_sql_types::corrections::{Correction, Semantics};

use super::FunctionSig;
use super::catalog::oid;
use crate::catalog::Catalog;
use crate::context::EvalContext;
use crate::error::Error;
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;

/// A table or an index in a partition tree.
struct Member {
    parent: Option<u32>,
    /// `None` for a leaf.
    children: Option<Vec<u32>>,
}

/// `None` for a relation that is neither partitioned nor a partition.
fn member(catalog: &Catalog, oid: u32) -> Option<Member> {
    let (table, parent, children) = match catalog.table_by_id(oid) {
        Some(table) => {
            let children = table.partitions().iter().map(|partition| partition.table).collect();
            (&**table, table.parent.as_ref().map(|parent| parent.table), children)
        }
        None => {
            let (table, _) = catalog.index(oid)?;
            let children = catalog.index_partitions(table, oid).iter().map(|(_, index)| index.id).collect();
            (table, table.inherited_from(oid), children)
        }
    };
    let children = table.is_partitioned().then_some(children);
    (parent.is_some() || children.is_some()).then_some(Member { parent, children })
}

/// The relation itself, its parent, and so on.
fn lineage(context: &dyn EvalContext, relation: &Value) -> Vec<u32> {
    let find = |oid: u32| member(context.catalog()?, oid);
    let first = Some(oid(relation)).filter(|oid| find(*oid).is_some());
    std::iter::successors(first, |oid| find(*oid)?.parent).collect()
}

/// `pg_partition_root(relation)`
pub(super) fn root(context: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    Ok(lineage(context, &a[0]).pop().map_or(Value::Null, Value::Oid))
}

/// `pg_partition_ancestors(relation)`
pub(super) fn ancestors(context: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    Ok(function.set(lineage(context, &a[0]).into_iter().map(Value::Oid).collect()))
}

/// `pg_partition_tree(relation)`: level by level, and the partitions of one table by OID.
pub(super) fn tree(context: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let (mut pending, mut rows) = (std::collections::VecDeque::from([(oid(&a[0]), 0)]), Vec::new());
    while let Some((oid, level)) = pending.pop_front() {
        let Some(Member { parent, children }) = context.catalog().and_then(|it| member(it, oid)) else { continue };
        let parent = parent.map_or(Value::Null, Value::Oid);
        rows.push(vec![Value::Oid(oid), parent, children.is_none().into(), Value::Int32(level)]);
        let mut children = children.unwrap_or_default();
        children.sort_unstable();
        pending.extend(children.into_iter().map(|child| (child, level + 1)));
    }
    Ok(function.rows(rows))
}

/// `pg_get_partkeydef(table)`
pub(super) fn key_definition(context: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let table = context.catalog().and_then(|catalog| catalog.table_by_id(oid(&a[0])));
    // The semantics with which partition keys are bound.
    let semantics = Semantics::before(Correction::SubstrPositions);
    let key = |table: &std::sync::Arc<crate::catalog::Table>| {
        table.partition_key_text(&|text| semantics.apply(|| context.deparse(table, text, None, false)))
    };
    let path = context.search_path()?;
    Ok(table
        .and_then(key)
        .zip(context.catalog())
        .map(|(key, catalog)| catalog.with_visible_collations(key, &path))
        .into())
}

/// `pg_get_partition_constraintdef(table)`
pub(super) fn constraint_definition(context: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let Some(catalog) = context.catalog() else { return Ok(Value::Null) };
    let Some(table) = catalog.table_by_id(oid(&a[0])) else { return Ok(Value::Null) };
    let conditions = catalog.partition_conditions(table, context.format());
    Ok((!conditions.is_empty()).then(|| context.deparse(table, &conditions.join(" AND "), None, false)).into())
}
