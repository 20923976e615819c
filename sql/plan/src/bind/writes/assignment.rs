//! The assignments of UPDATE: single columns, and several at once from a row of values or a subquery.

pub(crate) mod target;

mod parts;

use sqlparser::ast;

use crate::bind::binder::{Binder, TypedExpr, strip_parentheses};
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::types::Type;

/// The new values of a row refer to a [shared row](SharedRows) as the column at this ordinal plus its index.
pub(super) const SHARED_ROWS: usize = usize::MAX / 4;

/// The correlated subqueries that give several columns, and must be computed before them.
pub(crate) type SharedRows = Vec<(Expr, Type)>;

pub(super) enum AssignedValue<'a> {
    Written(&'a ast::Expr),
    /// A column of a subquery.
    Bound(TypedExpr),
}

impl Binder<'_> {
    /// The columns of one assignment with their values: `a = 1`, `(a, b) = (1, 2)`, or `(a, b) = (SELECT …)`. Without
    /// `shared`, each column runs a correlated subquery again.
    pub(super) fn assigned_pairs<'a>(
        &mut self,
        assignment: &'a ast::Assignment,
        shared: Option<&mut SharedRows>,
    ) -> Result<Vec<(&'a ast::ObjectName, AssignedValue<'a>)>, Error> {
        let names = match &assignment.target {
            ast::AssignmentTarget::ColumnName(name) => {
                return Ok(vec![(name, AssignedValue::Written(&assignment.value))]);
            }
            ast::AssignmentTarget::Tuple(names) => names,
        };
        let values: Vec<_> = match strip_parentheses(&assignment.value) {
            ast::Expr::Tuple(values) => values.iter().map(AssignedValue::Written).collect(),
            ast::Expr::Subquery(query) => {
                self.assigned_columns(query, shared)?.into_iter().map(AssignedValue::Bound).collect()
            }
            ast::Expr::Function(row) if row.name.to_string().eq_ignore_ascii_case("row") => {
                let ast::FunctionArguments::List(list) = &row.args else { return Err(wrong_width()) };
                let values = list.args.iter().map(|argument| match argument {
                    ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(value)) => Ok(AssignedValue::Written(value)),
                    _ if list.args.len() != names.len() => Err(wrong_width()),
                    _ => Err(Error::syntax(format!("syntax error at or near \"{argument}\""))),
                });
                values.collect::<Result<_, _>>()?
            }
            _ => {
                return Err(Error::unsupported(
                    "a source for a multiple-column UPDATE item that is neither a sub-SELECT nor a ROW() expression",
                    "",
                ));
            }
        };
        if values.len() != names.len() {
            return Err(wrong_width());
        }
        Ok(names.iter().zip(values).collect())
    }

    fn assigned_columns(
        &mut self,
        query: &ast::Query,
        shared: Option<&mut SharedRows>,
    ) -> Result<Vec<TypedExpr>, Error> {
        let mut row = self.row_subquery(query)?;
        if let Some(shared) = shared.filter(|_| row.record.expr.has_subquery()) {
            let subquery = std::mem::replace(&mut row.record.expr, Expr::Column(SHARED_ROWS + shared.len()));
            shared.push((subquery, row.record.ty.clone()));
        }
        if row.may_disagree() {
            let feature = "a multiple-column assignment from a volatile correlated subquery in MERGE or ON CONFLICT";
            return Err(Error::unsupported(feature, "Compute the values in the source of the statement."));
        }
        Ok(row.fields())
    }
}

fn wrong_width() -> Error {
    Error::syntax("number of columns does not match number of values")
}
