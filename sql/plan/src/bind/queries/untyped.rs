//! Output columns that are untyped literals or parameters, and get their type from the other arm of a set operation.
//!
//! Such a column is first bound as text. A literal is converted afterwards. If a parameter gets another type, the whole
//! statement is bound again with that type, because the plan of the arm expects text.

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::state::{Untyped, UntypedColumns};
use crate::cast::CastContext;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::types::Type;
use crate::value::Value;

impl Untyped {
    pub(super) fn literal(&self) -> Option<&Value> {
        let Untyped::Literal(typed) = self else { return None };
        if let Expr::Constant(value) = &typed.expr { Some(value) } else { None }
    }

    fn parameter(&self) -> Option<usize> {
        if let Untyped::Parameter(n) = self { Some(*n) } else { None }
    }
}

impl Binder<'_> {
    /// Adds an output column to `untyped` if nothing but the select list has given it a type.
    pub(crate) fn record_untyped(&self, value: &TypedExpr, ordinal: usize, untyped: &mut UntypedColumns) {
        let column = match value.expr {
            Expr::Constant(_) if value.ty == Type::Unknown => Untyped::Literal(Box::new(value.clone())),
            Expr::Parameter(n) if self.parameters.get(n) == Some(&None) => Untyped::Parameter(n),
            Expr::Parameter(n) if untyped.values().any(|it| it.parameter() == Some(n)) => Untyped::Parameter(n),
            _ => return,
        };
        untyped.insert(ordinal, column);
    }

    /// The untyped columns of the arm that was bound last. Their parameters are without a type again.
    pub(crate) fn take_untyped(&mut self) -> UntypedColumns {
        let untyped = std::mem::take(&mut self.untyped);
        for n in untyped.values().filter_map(Untyped::parameter) {
            self.parameters[n] = None;
        }
        untyped
    }

    /// Gives the parameters among those columns the `types` of the set operation, unless the other arm has typed them.
    /// In text that is to be stored, it also records the values of the literals.
    pub(crate) fn type_untyped(&mut self, untyped: &UntypedColumns, types: &[Type]) -> Result<(), Error> {
        for (ordinal, column) in untyped {
            let ty = types.get(*ordinal).unwrap_or(&Type::Text);
            match column {
                Untyped::Parameter(n) => {
                    self.coerce(TypedExpr::new(Expr::Parameter(*n), Type::Unknown), ty, CastContext::Explicit)?;
                    self.has_retyped_parameters |= self.parameters[*n] != Some(Type::Text);
                }
                Untyped::Literal(literal) if self.mode.records_literals => {
                    self.coerce(TypedExpr::clone(literal), ty, CastContext::Implicit)?;
                }
                Untyped::Literal(_) => {}
            }
        }
        Ok(())
    }
}
