//! User-defined aggregates and operators, which are bound as calls of the functions that they are made of.
//!
//! An aggregate collects the arguments of a group, and then folds them. An operator applies only where no built-in one
//! does, so it changes the meaning of no statement that was valid before it.

use std::sync::Arc;

use sqlparser::ast::BinaryOperator;

use super::calls::Arguments;
use super::collation::Collation;
use super::domains::Declaration;
use super::operators::binary_operator;
use super::records::construct;
use super::routine_lookup::{BoundRoutine, FunctionName, Resolution, declared_type};
use crate::bind::binder::{Binder, TypedExpr};
use crate::cast::CastContext;
use crate::catalog::{AggregateDefinition, Composition, Routine, SignatureType, SupportingFunction};
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, Bindings, Call, operator_extension, resolve_binary, resolve_call};
use crate::logical::expression::Expr;
use crate::logical::fold::Fold;
use crate::parse::TableName;
use crate::parse::ddl::{PseudoType, RoutineKind};
use crate::types::{Field, Type};
use crate::value::Value;

/// The schema, if one is written, and the symbol of an operator.
fn written_operator(op: &BinaryOperator) -> (Option<String>, String) {
    let unquoted = |part: &String| match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(name) => name.replace("\"\"", "\""),
        None => part.to_lowercase(),
    };
    let (schema, symbol) = match op {
        BinaryOperator::PGCustomBinaryOperator(parts) => {
            (parts.iter().rev().nth(1).map(unquoted), parts.last().cloned().unwrap_or_default())
        }
        other => (None, other.to_string()),
    };
    (schema, if symbol == "!=" { "<>".to_owned() } else { symbol })
}

impl Binder<'_> {
    /// A value of a type in a signature, with which a definition is checked. Polymorphic types stand for integers.
    fn sample_of(&self, ty: &SignatureType, column: usize) -> Result<TypedExpr, Error> {
        use PseudoType::{AnyArray, AnyCompatible, AnyCompatibleArray, AnyCompatibleNonArray, AnyElement, AnyNonArray};
        let (ty, domain) = match (ty.resolved(self.catalog), ty.polymorphic()) {
            (Some(found), _) => found,
            (_, Some(AnyElement | AnyNonArray | AnyCompatible | AnyCompatibleNonArray)) => (Type::Int32, None),
            (_, Some(AnyArray | AnyCompatibleArray)) => (Type::Int32.array(), None),
            _ => return Err(Error::unsupported("this pseudo-type in an aggregate or operator", "Use anyelement.")),
        };
        Ok(TypedExpr { declaration: Declaration::of(domain), ..TypedExpr::new(Expr::Column(column), ty) })
    }

    /// Finds the function that the definition of an aggregate or operator names, and the type of its result.
    ///
    /// # Errors
    /// 42883, 42725, 42804 for a function that returns a set.
    pub fn find_supporting_function(
        &mut self,
        name: &TableName,
        parameters: &[&SignatureType],
    ) -> Result<(SupportingFunction, SignatureType), Error> {
        let values = parameters.iter().enumerate().map(|(n, ty)| self.sample_of(ty, n));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let schema = name.schema.as_deref().filter(|schema| *schema != "pg_catalog");
        let called = FunctionName::of_routines(schema, &name.name, self.routines_named(schema, &name.name)?);
        let returns_set = || Error::new(SqlState::DATATYPE_MISMATCH, format!("function {} returns a set", name.name));
        let given = match self.resolve_routine(&called, values.into(), RoutineKind::Function)? {
            Resolution::Routine(BoundRoutine { call, .. }) => {
                let routine = &call.routine;
                if routine.composition.is_some() && !routine.is_range_constructor() {
                    return Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("{} is not a function", name.name)));
                }
                let function = SupportingFunction { oid: routine.id, built_in: None };
                return if routine.returns_set { Err(returns_set()) } else { Ok((function, routine.result.clone())) };
            }
            Resolution::BuiltIn(given) => given,
        };
        let types = Vec::from_iter(given.values.iter().map(|value| value.ty.clone()));
        let call = Call { types: &types, names: &[], is_variadic: false };
        let found = resolve_call(&name.name, call, &|found| self.is_installed(found))?;
        if found.procedure.is_some_and(|it| it.returns_set) {
            return Err(returns_set());
        }
        let ty = found.function.result.base();
        let polymorphic = found.procedure.and_then(|it| PseudoType::from_oid(it.result.oid()));
        let result = match polymorphic.filter(|_| parameters.iter().any(|ty| ty.polymorphic().is_some())) {
            Some(pseudo) => SignatureType::Pseudo(pseudo),
            None if self.catalog.type_by_oid(ty.oid()).is_some() => SignatureType::Defined(ty.oid()),
            None => SignatureType::BuiltIn(ty),
        };
        let oid = found.procedure.map_or(0, |it| it.oid());
        Ok((SupportingFunction { oid, built_in: Some(name.name.clone()) }, result))
    }

    /// Binds a new aggregate over sample arguments, to find the mistakes in its definition.
    ///
    /// # Errors
    /// 42804 and 42P13 for types that do not fit, 22P02 for the initial value.
    pub fn try_aggregate(&mut self, routine: &Arc<Routine>, definition: &AggregateDefinition) -> Result<(), Error> {
        let values = routine.inputs().map(|parameter| Ok(self.sample_of(&parameter.ty, 0)?.ty));
        let types = values.collect::<Result<Vec<_>, Error>>()?;
        self.fold(routine, definition, &types, None).map(drop)
    }

    /// Whether a built-in operator with this symbol takes operands of these types.
    ///
    /// # Errors
    /// 0A000 for a pseudo-type that an operator cannot have.
    pub fn has_built_in_operator(&self, symbol: &str, [left, right]: [&SignatureType; 2]) -> Result<bool, Error> {
        let (left, right) = (self.sample_of(left, 0)?.ty, self.sample_of(right, 0)?.ty);
        Ok(BinaryOp::from_symbol(symbol).is_some_and(|op| self.is_built_in_operator(op, &left, &right)))
    }

    /// Databases without `intarray` may have defined its operators themselves.
    fn is_built_in_operator(&self, op: BinaryOp, left: &Type, right: &Type) -> bool {
        const INTARRAY: &str = "intarray";
        resolve_binary(op, left, right).is_ok()
            && (operator_extension(op, left, right) != Some(INTARRAY) || self.catalog.extension(INTARRAY).is_some())
    }

    pub(super) fn call_supporting(
        &mut self,
        function: &SupportingFunction,
        values: Vec<TypedExpr>,
    ) -> Result<TypedExpr, Error> {
        if let Some(name) = &function.built_in {
            return self.call(name, values);
        }
        let missing = || Error::corrupted(format!("function {} is not in the catalog", function.oid));
        let routine = self.catalog.routine(function.oid).ok_or_else(missing)?;
        let name = FunctionName::of_routines(Some(&routine.schema.name), &routine.name, vec![routine.clone()]);
        match self.resolve_routine(&name, values.into(), RoutineKind::Function)? {
            Resolution::Routine(bound) => self.result_of_call(bound),
            Resolution::BuiltIn(_) => Err(missing()),
        }
    }

    /// The fold over arguments of these types, and the type of its result.
    fn fold(
        &mut self,
        routine: &Arc<Routine>,
        definition: &AggregateDefinition,
        types: &[Type],
        collation: Option<&Arc<str>>,
    ) -> Result<(Fold, Type), Error> {
        let parameters = routine.inputs().map(|parameter| Ok(declared_type(&parameter.ty, self.catalog)?.0));
        let parameters = parameters.collect::<Result<Vec<_>, Error>>()?;
        let polymorphic =
            parameters.iter().zip(types).filter(|(it, _)| matches!(it, crate::functions::Declared::Pseudo(_)));
        let of_state = declared_type(&definition.state, self.catalog)?.0;
        let state = Bindings::of(polymorphic).and_then(|bindings| bindings.resolve(&of_state));
        let invalid = |message: &str| Error::new(SqlState::new("42P13"), message);
        let state = state.ok_or_else(|| invalid("cannot determine transition data type"))?;
        let column = |(n, ty): (usize, &Type)| TypedExpr {
            collation: Collation::of_column(collation).for_result_type(ty),
            ..TypedExpr::new(Expr::Column(n), ty.clone())
        };
        let row = [&state].into_iter().chain(types).enumerate().map(column);
        let step = self.call_supporting(&definition.transition, row.collect())?;
        if !step.ty.same_base(&state) {
            let message = format!("return type of the transition function is not {}", state.plain_name());
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let skips_nulls = match (self.catalog.routine(definition.transition.oid), &step.expr) {
            (Some(function), _) if definition.transition.built_in.is_none() => function.is_strict,
            (_, Expr::Function(function, _)) => function.strict,
            _ => false,
        };
        let takes_first = |first: &Type| first.same_base(&state) || (first.is_string() && state.is_string());
        if skips_nulls && definition.initial.is_none() && !types.first().is_some_and(takes_first) {
            return Err(invalid(
                "must not omit initial value when transition function is strict and transition type is not compatible \
                 with input type",
            ));
        }
        let initial = TypedExpr::new(Expr::Constant(definition.initial.as_deref().into()), Type::Unknown);
        let initial = self.coerce(initial, &state, CastContext::Explicit)?;
        let mut finish = column((0, &state));
        if let Some(finalizer) = &definition.finalizer {
            let extra = types.iter().filter(|_| definition.has_extra_arguments);
            let extra = extra.map(|ty| TypedExpr::new(Expr::Coalesce(vec![Expr::Constant(Value::Null)]), ty.clone()));
            finish = self.call_supporting(finalizer, [finish].into_iter().chain(extra).collect())?;
        }
        let (routine, step) = (routine.clone(), step.expr);
        Ok((Fold { routine, initial, step, skips_nulls, finish: finish.expr, is_over_frames: false }, finish.ty))
    }

    /// The row of arguments that a call of a user-defined aggregate collects, its fold, and the type of its result.
    pub(super) fn defined_aggregate(
        &mut self,
        name: &FunctionName,
        given: Arguments,
    ) -> Result<(TypedExpr, Fold, Type), Error> {
        let Resolution::Routine(BoundRoutine { call, arguments }) =
            self.resolve_routine(name, given, RoutineKind::Function)?
        else {
            return Err(Error::internal("an aggregate was resolved differently twice"));
        };
        let definition = call.routine.aggregate().ok_or_else(|| Error::internal("an aggregate has no definition"))?;
        let (fold, ty) = self.fold(&call.routine, definition, &call.argument_types, call.collation.as_ref())?;
        let fields = (1..).zip(&call.argument_types).map(|(n, ty)| Field::new(format!("f{n}"), ty.clone()));
        Ok((construct(Type::record(fields.collect::<Vec<_>>()), arguments), fold, ty))
    }

    /// The user-defined operator for operands that no built-in one takes.
    pub(crate) fn find_operator(
        &mut self,
        op: &BinaryOperator,
        operands: [&TypedExpr; 2],
    ) -> Result<Option<BoundRoutine>, Error> {
        let is_built_in =
            || binary_operator(op).is_ok_and(|op| self.is_built_in_operator(op, &operands[0].ty, &operands[1].ty));
        if !self.catalog.has_routines() || is_built_in() {
            return Ok(None);
        }
        let (schema, symbol) = written_operator(op);
        let mut operators = self.routines_named(schema.as_deref(), &symbol)?;
        operators.retain(|routine| routine.kind == RoutineKind::Operator);
        let name = FunctionName { schema, routines: operators, ..FunctionName::built_in(&symbol) };
        match self.resolve_routine(&name, Vec::from(operands.map(TypedExpr::clone)).into(), RoutineKind::Operator)? {
            Resolution::BuiltIn(_) => Ok(None),
            // The text of a stored expression could not follow a change of the operator's schema.
            Resolution::Routine(_) if self.mode.binds_stored_text => Err(Error::unsupported(
                "a user-defined operator in the definition of a table, index or domain",
                "Call the operator's function instead.",
            )),
            Resolution::Routine(bound) => Ok(Some(bound)),
        }
    }

    /// `left op right` with a built-in or a user-defined operator.
    pub(super) fn any_operator(
        &mut self,
        op: &BinaryOperator,
        left: TypedExpr,
        right: TypedExpr,
    ) -> Result<TypedExpr, Error> {
        let Some(BoundRoutine { call, arguments }) = self.find_operator(op, [&left, &right])? else {
            return self.binary(binary_operator(op)?, left, right);
        };
        let Some(Composition::Operator(function)) = &call.routine.composition else {
            return Err(Error::internal("an operator has no function"));
        };
        let values =
            arguments.into_iter().zip(call.argument_types.clone()).map(|(value, ty)| TypedExpr::new(value, ty));
        self.call_supporting(function, values.collect())
    }
}
