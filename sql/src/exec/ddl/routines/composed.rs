//! CREATE AGGREGATE and CREATE OPERATOR: routines that are made of functions, and have no body of their own.

use std::sync::Arc;

use quorate_levels::Feature;

use super::invalid_definition;
use crate::catalog::{
    Address, AggregateDefinition, Composition, Estimate, Routine, RoutineParameter, SignatureType, SupportingFunction,
};
use crate::error::Error;
use crate::exec::ddl::Editor;
use crate::parse::TableName;
use crate::parse::ddl::{
    CreateAggregate, CreateOperator, Language, Parallel, ParameterMode, RoutineBody, RoutineKind, RoutineVolatility,
};
use crate::parse::privileges::{ObjectKind, Privileges};

impl Editor<'_> {
    /// Finds a function that an aggregate or operator calls, and its result type. Errors: 42883, 42501.
    fn supporting_function(
        &self,
        name: &TableName,
        parameters: &[&SignatureType],
        uses: &mut Vec<Address>,
    ) -> Result<(SupportingFunction, SignatureType), Error> {
        let (function, result) = self.context.binder().find_supporting_function(name, parameters)?;
        if let Some(routine) = self.context.catalog.routine(function.oid).filter(|_| function.built_in.is_none()) {
            self.rights.require(&routine.acl, Privileges::EXECUTE, ObjectKind::Function, &routine.name)?;
            uses.push(Address::whole(routine.id));
        }
        Ok((function, result))
    }

    pub(in crate::exec::ddl) fn composed_routine(
        &self,
        name: &TableName,
        (parameters, result): (Vec<RoutineParameter>, SignatureType),
        composition: Composition,
        uses: Vec<Address>,
    ) -> Result<Routine, Error> {
        let schema = self.creation_schema(name.schema.as_deref())?;
        let mut acl = self.new_acl(ObjectKind::Function, Some(&schema));
        let kind = match composition {
            Composition::Operator(_) => RoutineKind::Operator,
            Composition::Aggregate(_) => RoutineKind::Aggregate,
            Composition::RangeConstructor => RoutineKind::Function,
        };
        if kind == RoutineKind::Operator {
            // An operator has an owner, and no privileges.
            acl.grants.clear();
        }
        Ok(Routine {
            id: 0,
            name: name.name.clone(),
            acl,
            schema,
            comments: Default::default(),
            kind,
            parameters,
            result,
            returns_set: false,
            language: Language::Sql,
            body: RoutineBody::Text("aggregate_dummy".to_owned()),
            names: Vec::new(),
            volatility: RoutineVolatility::Immutable,
            is_strict: false,
            is_leakproof: false,
            is_security_definer: false,
            parallel: Parallel::Unsafe,
            cost: Estimate(1.0),
            rows: Estimate(0.0),
            settings: Vec::new(),
            uses,
            composition: Some(composition),
        })
    }

    pub(super) async fn create_aggregate(&mut self, create: &CreateAggregate) -> Result<(), Error> {
        self.require_level(Feature::AggregatesAndOperators.level(), "CREATE AGGREGATE")?;
        let mut parameters = Vec::new();
        for written in &create.parameters {
            let mode = written.mode.unwrap_or(ParameterMode::In);
            if mode.is_output() {
                return Err(invalid_definition("aggregates cannot have output arguments"));
            }
            if mode == ParameterMode::Variadic {
                return Err(Error::unsupported("a VARIADIC aggregate", "Pass an array."));
            }
            let ty = self.usable_type(&written.ty)?;
            parameters.push(RoutineParameter { name: written.name.clone(), mode, ty, default: None });
        }
        let state = self.usable_type(&create.state)?;
        let mut uses = Vec::from_iter(state.definition(&self.context.catalog).map(|it| Address::whole(it.object.id())));
        let all = Vec::from_iter([&state].into_iter().chain(parameters.iter().map(|parameter| &parameter.ty)));
        let (transition, _) = self.supporting_function(&create.transition, &all, &mut uses)?;
        let of_finalizer = if create.has_extra_arguments { &all[..] } else { &all[..1] };
        let finalizer = create.finalizer.as_ref().map(|name| self.supporting_function(name, of_finalizer, &mut uses));
        let (finalizer, result) = finalizer.transpose()?.unzip();
        let result = result.unwrap_or_else(|| state.clone());
        let (initial, has_extra_arguments) = (create.initial.clone(), create.has_extra_arguments);
        let definition = AggregateDefinition { transition, state, initial, finalizer, has_extra_arguments };
        let composition = Composition::Aggregate(definition.clone());
        let mut routine = self.composed_routine(&create.name, (parameters, result), composition, uses)?;
        routine.parallel = create.parallel;
        self.context.binder().try_aggregate(&Arc::new(routine.clone()), &definition)?;
        self.store_new_routine(&mut routine, create.or_replace).await?;
        create.hints.iter().for_each(|hint| self.notice_ignored(hint));
        self.invalidate_dependents(routine.id)
    }

    pub(super) async fn create_operator(&mut self, create: &CreateOperator) -> Result<(), Error> {
        self.require_level(Feature::AggregatesAndOperators.level(), "CREATE OPERATOR")?;
        let [left, right] = [self.usable_type(&create.operands[0])?, self.usable_type(&create.operands[1])?];
        let name = match &create.name.name[..] {
            "!=" => TableName { name: "<>".to_owned(), ..create.name.clone() },
            _ => create.name.clone(),
        };
        if self.context.binder().has_built_in_operator(&name.name, [&left, &right])? {
            let feature = format!("replacing the built-in operator {} for these types", name.name);
            return Err(Error::unsupported(feature, "Choose another symbol, or call the function."));
        }
        let mut uses = Vec::new();
        let (function, result) = self.supporting_function(&create.function, &[&left, &right], &mut uses)?;
        let parameters =
            [left, right].map(|ty| RoutineParameter { name: None, mode: ParameterMode::In, ty, default: None });
        let mut routine =
            self.composed_routine(&name, (parameters.into(), result), Composition::Operator(function), uses)?;
        self.store_new_routine(&mut routine, false).await.map_err(|mut error| {
            if error.code == super::DUPLICATE_FUNCTION {
                error.message = format!("operator {} already exists", name.name);
            }
            error
        })?;
        create.hints.iter().for_each(|hint| self.notice_ignored(hint));
        Ok(())
    }
}
