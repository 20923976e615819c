//! Binds calls of the large object functions. They read and write tables, so they are planned like VOLATILE routines.

use std::sync::Arc;

use crate::bind::binder::{Binder, TypedExpr};
use crate::catalog::Routine;
use crate::context::RoutineCall;
use crate::error::Error;
use crate::functions::{FunctionSig, Procedure};
use crate::logical::expression::Expr;
use crate::logical::routine_call::Callee;

impl Binder<'_> {
    /// Whether the statement may contain a call of a routine. Takes constant time.
    pub(crate) fn may_call_routines(&self) -> bool {
        self.catalog.has_routines() || !self.dependencies.routines.is_empty()
    }

    /// The `arguments` have the types of the function's parameters.
    pub(super) fn large_object_call(
        &mut self,
        procedure: &Procedure,
        function: FunctionSig,
        arguments: Vec<Expr>,
    ) -> Result<TypedExpr, Error> {
        // A writer learns of the calls in a table's definition from the catalog, which has only users' routines.
        if self.mode.is_in_default
            || (self.mode.records_literals && !self.mode.records_names && self.mode.variables.is_none())
        {
            let feature = format_args!("{}() in the definition of a table or a domain", function.name);
            return Err(Error::unsupported(feature, "Call it from a function of your own."));
        }
        let routine = Arc::new(Routine::built_in(procedure.oid(), &function.name, function.result.clone()));
        self.dependencies.routines.push(routine.clone());
        let call = RoutineCall {
            routine,
            argument_types: function.arguments,
            collation: None,
            result_type: function.result.clone(),
            columns: Vec::new(),
        };
        Ok(TypedExpr::new(Callee::Routine(call).call_with(arguments), function.result))
    }
}
