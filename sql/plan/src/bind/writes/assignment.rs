//! The assignments of UPDATE: single columns, and several at once from a row of values or a subquery.

pub(crate) mod target;

mod parts;

use std::borrow::Cow;

use sqlparser::ast::{self, SetExpr};
use target::AssignmentTarget;

use crate::bind::binder::{Binder, TypedExpr, strip_parentheses};
use crate::bind::mode::BindMode;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::init_plan::BoundInitPlan;
use crate::logical::volatile::is_volatile;
use crate::parse::parse_expression;
use crate::parse::syntax::DeepCopy;

impl Binder<'_> {
    /// One of several columns that a subquery gives.
    pub(crate) fn assigned_of_row(&mut self, value: &ast::Expr, target: &AssignmentTarget) -> Result<Expr, Error> {
        let refusal = || {
            Error::unsupported(
                "a multiple-column assignment from a volatile subquery",
                "Assign the columns one by one.",
            )
        };
        let typed = self.non_volatile_column(value)?.ok_or_else(refusal)?;
        self.assign_to(typed, target)
    }

    /// The columns of a subquery that is compared with a row of `width` values.
    pub(crate) fn subquery_row(&mut self, query: &ast::Query, width: usize) -> Result<Vec<TypedExpr>, Error> {
        let problem = match width_of(&query.body) {
            Some(given) if given == width => None,
            Some(given) => {
                Some(Error::syntax(format!("subquery has too {} columns", if given < width { "few" } else { "many" })))
            }
            None => Some(Error::unsupported("comparing a row with SELECT *", "Name the columns.")),
        };
        problem.map_or(Ok(()), Err)?;
        let refusal = || Error::unsupported("comparing a row with a volatile subquery", "Put the subquery in FROM.");
        // Each column binds the subquery again, so nesting would take exponential time.
        if self.mode.is_in_compared_subquery {
            return Err(Error::unsupported(
                "nesting comparisons of a row with a subquery",
                "Put the subquery in FROM.",
            ));
        }
        self.in_mode(BindMode { is_in_compared_subquery: true, ..self.mode.clone() }, |binder| {
            let bind = |ordinal| binder.non_volatile_column(&column_of(query, ordinal, width)?)?.ok_or_else(refusal);
            (0..width).map(bind).collect()
        })
    }

    /// Binds one column of a subquery; `None` if it is volatile, because each column runs the subquery again.
    fn non_volatile_column(&mut self, value: &ast::Expr) -> Result<Option<TypedExpr>, Error> {
        let (before, ctes) = (self.init_plans.len(), self.ctes.len());
        let typed = self.expression(value)?;
        let differs = |first: &BoundInitPlan| first.query().is_some_and(|plan| plan.is_volatile());
        let may_differ = is_volatile(&typed.expr)
            || self.init_plans[before..].iter().any(differs)
            || self.ctes[ctes..].iter().any(|cte| cte.plan.is_volatile());
        Ok((!may_differ).then_some(typed))
    }
}

/// The columns of one assignment with their values: `a = 1`, `(a, b) = (1, 2)`, or `(a, b) = (SELECT …)`.
pub(crate) fn assigned_pairs(
    assignment: &ast::Assignment,
) -> Result<Vec<(&ast::ObjectName, Cow<'_, ast::Expr>)>, Error> {
    let names = match &assignment.target {
        ast::AssignmentTarget::ColumnName(name) => return Ok(vec![(name, Cow::Borrowed(&assignment.value))]),
        ast::AssignmentTarget::Tuple(names) => names,
    };
    match (strip_parentheses(&assignment.value), &assignment.value) {
        (ast::Expr::Tuple(values), _) if values.len() == names.len() => {
            Ok(names.iter().zip(values.iter().map(Cow::Borrowed)).collect())
        }
        (ast::Expr::Tuple(_), _) => Err(wrong_width()),
        (ast::Expr::Subquery(query), _) => (0..names.len())
            .map(|ordinal| Ok((&names[ordinal], Cow::Owned(column_of(query, ordinal, names.len())?))))
            .collect(),
        (ast::Expr::Function(row), _) if row.name.to_string().eq_ignore_ascii_case("row") => match &row.args {
            ast::FunctionArguments::List(list) if list.args.len() == names.len() => {
                let values = list.args.iter().map(|argument| match argument {
                    ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(value)) => Ok(Cow::Borrowed(value)),
                    _ => Err(Error::syntax(format!("syntax error at or near \"{argument}\""))),
                });
                names.iter().zip(values).map(|(name, value)| Ok((name, value?))).collect()
            }
            _ => Err(wrong_width()),
        },
        _ => Err(Error::unsupported(
            "a source for a multiple-column UPDATE item that is neither a sub-SELECT nor a ROW() expression",
            "",
        )),
    }
}

fn wrong_width() -> Error {
    Error::syntax("number of columns does not match number of values")
}

/// One column of a query that has `width` of them, as a subquery that gives one value.
fn column_of(query: &ast::Query, ordinal: usize, width: usize) -> Result<ast::Expr, Error> {
    match width_of(&query.body) {
        Some(given) if given != width => return Err(wrong_width()),
        Some(_) => {}
        None => return Err(Error::unsupported("a multiple-column assignment from SELECT *", "Name the columns.")),
    }
    let names: Vec<String> = (0..width).map(|n| format!("c{n}")).collect();
    // Each copy reads all columns, so that all get the same plan and choose the same row among ties.
    let reads_all = String::from_iter(names.iter().map(|name| format!("WHEN {name} IS NULL THEN c{ordinal} ")));
    let value = format!("CASE {reads_all} ELSE c{ordinal} END");
    let text = format!("(SELECT {value} FROM (SELECT 1) AS source ({}))", names.join(", "));
    let mut made = parse_expression(&text)?;
    if let ast::Expr::Subquery(outer) = &mut made
        && let SetExpr::Select(select) = &mut *outer.body
        && let Some(ast::TableFactor::Derived { subquery, .. }) = select.from.first_mut().map(|from| &mut from.relation)
    {
        **subquery = query.deep_copy();
        return Ok(made);
    }
    Err(Error::internal("a subquery was read as something else"))
}

/// Whether the text of a query shows that it has more than one column.
pub(crate) fn has_several_columns(query: &ast::Query) -> bool {
    width_of(&query.body).is_some_and(|width| width > 1)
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
