//! Converts the row of a child table or a partition to the row type of an ancestor, whose columns it has by name.

use super::records::{construct, field};
use crate::bind::binder::{Binder, TypedExpr};
use crate::catalog::{Catalog, Object, Table};
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::types::Type;
use crate::value::Value;

/// The table whose row type this is.
fn table_of<'c>(catalog: &'c Catalog, ty: &Type) -> Option<&'c Table> {
    let found = catalog.type_by_oid(ty.oid()).filter(|found| !found.is_array)?;
    if let Object::Table(table) = found.object { Some(table) } else { None }
}

/// Whether `ancestor` is the row type of a table from which the table with the row type `child` inherits.
pub(super) fn is_row_of_descendant(catalog: &Catalog, child: &Type, ancestor: &Type) -> bool {
    let (Type::User(_), Type::User(_)) = (child, ancestor) else { return false };
    let (Some(child), Some(ancestor)) = (table_of(catalog, child), table_of(catalog, ancestor)) else { return false };
    let (mut unvisited, mut seen) = (vec![child], std::collections::BTreeSet::new());
    while let Some(table) = unvisited.pop() {
        let parents = table.inheritance.parents.iter().copied().chain(table.parent.iter().map(|link| link.table));
        unvisited
            .extend(parents.filter(|id| seen.insert(*id)).filter_map(|id| catalog.table_by_id(id)).map(|it| &**it));
    }
    seen.contains(&ancestor.id)
}

impl Binder<'_> {
    /// `row` as a value of type `ancestor`, for which [`is_row_of_descendant`] holds.
    pub(super) fn as_row_of_ancestor(&mut self, row: &TypedExpr, ancestor: &Type) -> Result<TypedExpr, Error> {
        self.require_level_to_store(feature_level::PARENT_ROW_CASTS, "a cast to the row type of a parent table")?;
        // Each field evaluates the row again.
        if row.expr.is_volatile() {
            return Err(Error::unsupported(
                "converting a volatile expression to the row type of a parent table",
                "Compute the row in FROM.",
            ));
        }
        self.depend_on_rows(table_of(self.catalog, &row.ty).map(|table| table.id));
        let own = row.ty.fields().unwrap_or_default();
        let items = ancestor.fields().unwrap_or_default().iter().map(|wanted| {
            let index = own.iter().position(|it| it.name == wanted.name && it.ty == wanted.ty)?;
            Some(field(row, index).expr)
        });
        let items =
            items.collect::<Option<_>>().ok_or_else(|| Error::internal("a row lacks a column of its parent"))?;
        let is_present = Expr::IsNull { operand: Box::new(row.expr.clone()), negated: true };
        let branches = vec![(is_present, construct(ancestor.clone(), items).expr)];
        let value = Expr::Case { branches, otherwise: Box::new(Expr::Constant(Value::Null)) };
        Ok(TypedExpr { collation: row.collation.clone(), ..TypedExpr::new(value, ancestor.clone()) })
    }
}
