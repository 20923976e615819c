//! A resolved call of a user-defined routine. It is defined here so that an [`super::EvalContext`] can run one.

use std::fmt;
use std::sync::Arc;

use crate::catalog::Routine;
use crate::types::Type;

/// A routine with the types that one call gives it.
#[derive(Clone)]
pub struct RoutineCall {
    /// The function or procedure.
    pub routine: Arc<Routine>,
    /// One for each input parameter, in declaration order. A VARIADIC parameter is one array.
    pub argument_types: Vec<Type>,
    /// The collation of the arguments, which the routine's string variables take; `None` for the default.
    pub collation: Option<Arc<str>>,
    /// The type of the result, or of one row of a set.
    pub result_type: Type,
    /// The fields of a composite result, if they are known.
    pub columns: Vec<(String, Type)>,
}

impl RoutineCall {
    /// The same call with another result type.
    pub fn returning(self, result_type: Type) -> RoutineCall {
        let fields = result_type.fields().unwrap_or_default();
        let columns = fields.iter().map(|field| (field.name.clone(), field.ty.clone())).collect();
        RoutineCall { result_type, columns, ..self }
    }
}

/// Expressions are compared by their debug form, so it leaves out the body.
impl fmt::Debug for RoutineCall {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RoutineCall { routine, argument_types, collation, result_type, .. } = self;
        write!(formatter, "Routine({}, {argument_types:?}, {collation:?}, {result_type:?})", routine.id)
    }
}
