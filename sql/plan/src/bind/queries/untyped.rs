//! Output columns that are untyped literals or parameters, and get their type from the other arm of a set operation.
//!
//! Such a column is first bound as text. A literal is converted afterwards. If a parameter gets another type, the whole
//! statement is bound again with that type, because the plan of the arm expects text.

use std::collections::BTreeMap;

use crate::bind::binder::{Binder, Typed};
use crate::cast::CastContext;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::types::Type;

/// The ordinals of the columns, each with the index of its parameter if it is one.
pub(crate) type UntypedColumns = BTreeMap<usize, Option<usize>>;

impl Binder<'_> {
    /// Adds an output column to `untyped` if nothing but the select list has given it a type.
    pub(crate) fn note_untyped(&self, value: &Typed, ordinal: usize, untyped: &mut UntypedColumns) {
        let parameter = match value.expr {
            Expr::Constant(_) if value.ty == Type::Unknown => None,
            Expr::Parameter(n) if self.parameters.get(n) == Some(&None) => Some(n),
            Expr::Parameter(n) if untyped.values().any(|earlier| *earlier == Some(n)) => Some(n),
            _ => return,
        };
        untyped.insert(ordinal, parameter);
    }

    /// The untyped columns of the arm that was bound last. Their parameters are without a type again.
    pub(crate) fn take_untyped(&mut self) -> UntypedColumns {
        let untyped = std::mem::take(&mut self.untyped);
        for n in untyped.values().flatten() {
            self.parameters[*n] = None;
        }
        untyped
    }

    /// Gives the parameters among those columns the `types` of the set operation, unless the other arm has typed them.
    pub(crate) fn type_untyped(&mut self, untyped: &UntypedColumns, types: &[Type]) -> Result<(), Error> {
        for (ordinal, n) in untyped.iter().filter_map(|(ordinal, n)| Some((*ordinal, (*n)?))) {
            let ty = types.get(ordinal).unwrap_or(&Type::Text);
            self.coerce(Typed::new(Expr::Parameter(n), Type::Unknown), ty, CastContext::Explicit)?;
            self.has_retyped_parameters |= self.parameters[n] != Some(Type::Text);
        }
        Ok(())
    }
}
