//! Subqueries whose rows have several columns: in comparisons with a row, and as the source of several assignments.
//!
//! A subquery that gives one row becomes a scalar subquery of a record, so that all fields come from one run. An
//! uncorrelated one runs once, however often it is used. A correlated one runs again for each copy of its expression.

use sqlparser::ast::{self, SetExpr};

use super::collation::Collation;
use super::records::{construct, field};
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::{OUTER_AGGREGATES, RelationColumn};
use crate::bind::mode::BindMode;
use crate::error::Error;
use crate::functions::BinaryOp;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::init_plan::BoundInitPlan;
use crate::logical::query::BoundQuery;
use crate::logical::relational::{Node, Subquery, SubqueryKind};
use crate::logical::volatile::is_volatile;
use crate::response::Column;
use crate::types::{Field, Type};

/// The only row of a subquery.
pub(crate) struct SubqueryRow {
    /// NULL if there is no row.
    pub record: TypedExpr,
    columns: Vec<Column>,
}

impl SubqueryRow {
    pub(crate) fn fields(&self) -> Vec<TypedExpr> {
        let columns = self.columns.iter().enumerate();
        columns.map(|(index, column)| value_of_column(field(&self.record, index).expr, column)).collect()
    }

    /// Whether the copies of the subquery in [`SubqueryRow::fields`] may give different rows.
    pub(crate) fn may_disagree(&self) -> bool {
        self.record.expr.has_subquery() && is_volatile(&self.record.expr)
    }
}

fn value_of_column(expr: Expr, column: &Column) -> TypedExpr {
    let RelationColumn { ty, collation, declaration, .. } = column.into();
    TypedExpr { collation: Collation::of_column(collation.as_ref()), declaration, ..TypedExpr::new(expr, ty) }
}

fn check_width(given: usize, width: usize) -> Result<(), Error> {
    if given == width {
        return Ok(());
    }
    Err(Error::syntax(format!("subquery has too {} columns", if given < width { "few" } else { "many" })))
}

/// Makes a value of the current row one of the outer row, for a subquery.
fn move_into_subquery(value: &mut Expr) -> Result<(), Error> {
    let mut is_movable = !value.is_volatile();
    value.walk(&mut |part| {
        is_movable &= !matches!(part, Expr::Subquery(_) | Expr::Window(_) | Expr::Element(_) | Expr::Grouping(_));
    });
    if !is_movable {
        let feature = "a volatile or window function, or a correlated subquery, in a row before ANY or ALL";
        return Err(Error::unsupported(feature, "Compute the row in a subquery in FROM."));
    }
    value.increment_levels(1, 1);
    value.columns_to_outer(1);
    value.rewrite(&mut |part| match part {
        Expr::Aggregate(number) => Some(Expr::Outer { levels: 1, ordinal: OUTER_AGGREGATES + number }),
        _ => None,
    });
    Ok(())
}

impl Binder<'_> {
    /// Whether a subquery that is compared with a row has more than one column. A single one is compared as a record.
    pub(super) fn has_several_columns(&mut self, query: &ast::Query) -> Result<bool, Error> {
        if let Some(width) = width_of(&query.body) {
            return Ok(width > 1);
        }
        let init_plans = self.init_plans.len();
        let has_several = self.subquery(query)?.columns.len() > 1;
        self.init_plans[init_plans..].fill_with(|| BoundInitPlan::Unused);
        if has_several {
            self.require_level_to_store(feature_level::ROW_SUBQUERIES, "comparing a row with SELECT *")?;
        }
        Ok(has_several)
    }

    pub(crate) fn row_subquery(&mut self, query: &ast::Query) -> Result<SubqueryRow, Error> {
        let start = self.subquery_start();
        let plan = self.subquery(query)?;
        if plan.is_volatile() {
            self.require_level_to_store(feature_level::ROW_SUBQUERIES, "this subquery of several columns")?;
        }
        let columns = plan.columns.to_vec();
        let fields = (1..).zip(&columns).map(|(n, column)| Field::new(format!("f{n}"), column.ty.clone()));
        let TypedExpr { expr, ty, .. } =
            construct(Type::record(fields.collect::<Vec<_>>()), (0..columns.len()).map(Expr::Column).collect());
        let node = Node::Project { input: Box::new(plan.into_node()), output: vec![(expr, ty.clone())] };
        let records = BoundQuery::of_node(node, [Column::plain("?column?", ty)].into());
        Ok(SubqueryRow { record: self.only_value(records, start), columns })
    }

    /// The columns of a subquery that is compared with a row of `width` values.
    pub(crate) fn compared_row(&mut self, query: &ast::Query, width: usize) -> Result<Vec<TypedExpr>, Error> {
        let hint = "Put the subquery in FROM.";
        // Each column has a copy of the subquery, so nesting would take exponential time.
        if self.mode.is_in_compared_subquery {
            return Err(Error::unsupported("nesting comparisons of a row with a subquery", hint));
        }
        let mode = BindMode { is_in_compared_subquery: true, ..self.mode.clone() };
        let row = self.in_mode(mode, |binder| binder.row_subquery(query))?;
        check_width(row.columns.len(), width)?;
        if row.may_disagree() {
            return Err(Error::unsupported("comparing a row with a volatile correlated subquery", hint));
        }
        Ok(row.fields())
    }

    /// `(values) op ANY (query)` or `ALL`. The subquery makes the comparison for each of its rows.
    pub(super) fn quantified_row(
        &mut self,
        mut values: Vec<TypedExpr>,
        op: BinaryOp,
        query: &ast::Query,
        all: bool,
    ) -> Result<TypedExpr, Error> {
        self.require_level_to_store(feature_level::ROW_SUBQUERIES, "this comparison of a row with ANY or ALL")?;
        let plan = self.subquery(query)?;
        check_width(plan.columns.len(), values.len())?;
        values.iter_mut().try_for_each(|value| move_into_subquery(&mut value.expr))?;
        let columns = plan.columns.iter().enumerate().map(|(n, column)| value_of_column(Expr::Column(n), column));
        let comparison = self.row_comparison(op, values.into_iter().zip(columns).collect())?;
        let plan = Node::Project { input: Box::new(plan.into_node()), output: vec![(comparison.expr, Type::Bool)] };
        let (kind, ty) = (SubqueryKind::Array(Type::Bool), Type::Bool.array());
        let results = TypedExpr::new(Expr::Subquery(Box::new(Subquery { kind, plan, ty: ty.clone() })), ty);
        self.quantified_array(BinaryOp::Equal, TypedExpr::new(Expr::boolean(true), Type::Bool), results, all, false)
    }
}

/// The number of a query's columns; `None` if its text alone does not determine it.
fn width_of(query: &SetExpr) -> Option<usize> {
    match query {
        SetExpr::Select(select) => {
            let plain = |item: &ast::SelectItem| {
                matches!(item, ast::SelectItem::UnnamedExpr(_) | ast::SelectItem::ExprWithAlias { .. })
            };
            select.projection.iter().all(plain).then_some(select.projection.len())
        }
        SetExpr::Query(query) => width_of(&query.body),
        SetExpr::SetOperation { left, .. } => width_of(left),
        SetExpr::Values(values) => values.rows.first().map(|row| row.content.len()),
        _ => None,
    }
}
