//! Types that tools meet in PostgreSQL's catalog and that do not exist here: `int2vector` and `oidvector`, for which arrays stand in, and `json`, for
//! which text does. In queries of the catalog they behave as the tools expect.

use sqlparser::ast;

use super::binder::{Binder, Typed};
use super::expression::Expr;
use super::joins::rows;
use super::select::{SelectPlan, Source};
use crate::answer::Column;
use crate::error::Error;
use crate::parse::fold;
use crate::types::Type;
use crate::value::Value;

/// PostgreSQL's OID of `json`, whose text and binary forms are those of text.
pub(super) const JSON: u32 = 114;

/// `pg_index`'s vectors are known by their names, which queries pass on with a prefix at most.
fn is_vector(name: &str) -> bool {
    ["indkey", "indoption", "indclass", "indcollation"].iter().any(|vector| name.ends_with(vector))
}

fn items(query: &ast::Query) -> &[ast::SelectItem] {
    query.body.as_select().map_or(&[], |select| &select.projection)
}

fn is_json(expr: &ast::Expr) -> bool {
    use ast::SelectItem::{ExprWithAlias, UnnamedExpr};

    match expr {
        ast::Expr::Function(call) => call.name.to_string().eq_ignore_ascii_case("json_build_object"),
        ast::Expr::Case { conditions, .. } => conditions.iter().all(|branch| is_json(&branch.result)),
        ast::Expr::Subquery(query) => {
            matches!(items(query), [UnnamedExpr(expr) | ExprWithAlias { expr, .. }] if is_json(expr))
        }
        _ => false,
    }
}

impl Binder<'_> {
    /// Whether it is a vector, whose first element is number 0.
    pub(super) fn counts_from_zero(&self, array: &Typed) -> bool {
        let Expr::Column(place) = array.expr else { return false };
        let (relation, column) = self.level.column_at(place);
        self.shows_catalog && relation.table == 0 && is_vector(&column.name)
    }

    /// Plans a query whose rows go to the client: vectors as their text, `1 2`, and JSON under its own type.
    pub(super) fn answer(&mut self, query: &ast::Query) -> Result<SelectPlan, Error> {
        let plan = self.query(query)?;
        if !self.shows_catalog || !self.tables.is_empty() {
            return Ok(plan);
        }
        let (mut columns, mut output) = (plan.columns.to_vec(), Vec::new());
        for (place, column) in columns.iter_mut().enumerate() {
            let mut value = Typed::new(Expr::Column(place), column.ty.clone());
            if is_vector(&column.name) && column.ty.element().is_some() {
                value = self
                    .call("array_to_string", vec![value, Typed::new(Expr::Constant(Value::text(" ")), Type::Text)])?;
                *column = Column::plain(column.name.clone(), Type::Text);
            }
            let gives_json = |item: &ast::SelectItem| matches!(item, ast::SelectItem::ExprWithAlias { expr, alias } if fold(alias) == column.name && is_json(expr));
            if items(query).iter().any(gives_json) {
                column.announced = Some(JSON);
            }
            output.push(value.expr);
        }
        if output.iter().all(|expr| matches!(expr, Expr::Column(_))) {
            return Ok(SelectPlan { columns: columns.into(), ..plan });
        }
        Ok(SelectPlan {
            output,
            ..rows(Source::Subquery(Box::new(plan), (0..columns.len()).collect()), Vec::new(), columns)
        })
    }
}
