//! Resolves calls of user-defined routines: the name, the overload, the arguments and the result type.
//!
//! Stored expressions name a routine with its schema, and a built-in function without one.

use std::sync::Arc;

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::calls::Arguments;
use super::domains::Declaration;
use super::parent_rows::is_row_of_descendant;
use super::text_results::or_with_text_results;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::mode::BindMode;
use crate::bind::name_scope::Clause;
use crate::bind::outputs::Reference;
use crate::cast::CastContext;
use crate::catalog::definition::qualified_name;
use crate::catalog::{Catalog, Routine, RoutineParameter, SignatureType};
use crate::context::RoutineCall;
use crate::error::{Error, SqlState};
use crate::functions::{
    Bindings, Call, ChosenOverload, Declared, Overload, OverloadParameter, Procedure, Pseudo, choose_routine,
    is_aggregate, is_function, resolve_call, undefined_function,
};
use crate::logical::expression::Expr;
use crate::logical::routine_call::Callee;
use crate::parse::ddl::{ParameterMode, PseudoType, RoutineBody, RoutineKind};
use crate::parse::{fold, parse_expression};
use crate::types::{Field, Type};
use crate::value::Value;

/// Forms of the grammar that look like calls.
const KEYWORDS: [&str; 6] = ["array", "coalesce", "greatest", "grouping", "least", "nullif"];

/// The name in a call, and the functions that it may mean.
#[derive(Default)]
pub(crate) struct FunctionName {
    pub schema: Option<String>,
    pub name: String,
    pub(super) position: Option<u32>,
    pub routines: Vec<Arc<Routine>>,
    /// Its schema rules out built-in functions.
    pub(super) excludes_built_ins: bool,
}

impl FunctionName {
    pub(crate) fn built_in(name: &str) -> FunctionName {
        FunctionName { name: name.to_owned(), ..FunctionName::default() }
    }

    /// With a schema, it can mean only these routines.
    pub(super) fn of_routines(schema: Option<&str>, name: &str, routines: Vec<Arc<Routine>>) -> FunctionName {
        FunctionName {
            schema: schema.map(str::to_owned),
            routines,
            excludes_built_ins: schema.is_some(),
            ..FunctionName::built_in(name)
        }
    }

    fn written(&self) -> String {
        self.schema.as_ref().map_or_else(|| self.name.clone(), |schema| format!("{schema}.{}", self.name))
    }
}

/// A call whose result is not yet checked against domains.
pub(crate) struct BoundRoutine {
    pub call: RoutineCall,
    pub(crate) arguments: Vec<Expr>,
}

/// The meaning of a call.
pub(crate) enum Resolution {
    Routine(BoundRoutine),
    /// No routine is meant. The arguments are as they were.
    BuiltIn(Arguments),
}

/// The declared type and the domain of a parameter or result.
pub(super) fn declared_type(ty: &SignatureType, catalog: &Catalog) -> Result<(Declared, Option<u32>), Error> {
    let pseudo = match (ty, ty.resolved(catalog)) {
        (_, Some((Type::Record(None), _))) => Pseudo::Record,
        (_, Some((ty, None))) => return Ok((Declared::Exact(ty.base()), None)),
        (_, Some((ty, domain))) => return Ok((Declared::Exact(ty), domain)),
        (SignatureType::Pseudo(pseudo), None) => match pseudo {
            PseudoType::AnyElement => Pseudo::Element,
            PseudoType::AnyArray => Pseudo::Array,
            PseudoType::AnyNonArray => Pseudo::NonArray,
            PseudoType::AnyEnum => Pseudo::Enum,
            PseudoType::AnyRange => Pseudo::Range,
            PseudoType::AnyCompatible => Pseudo::Compatible,
            PseudoType::AnyCompatibleArray => Pseudo::CompatibleArray,
            PseudoType::AnyCompatibleNonArray => Pseudo::CompatibleNonArray,
            PseudoType::AnyCompatibleRange => Pseudo::CompatibleRange,
            PseudoType::Trigger => {
                let message = "trigger functions can only be called as triggers";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        },
        _ => return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {} does not exist", ty.oid()))),
    };
    Ok((Declared::Pseudo(pseudo), None))
}

/// The parameters that take arguments. CALL also has placeholders for OUT parameters.
fn passed_parameters(routine: &Routine, kind: RoutineKind) -> Vec<&RoutineParameter> {
    let has_placeholder = |mode| kind == RoutineKind::Procedure && mode == ParameterMode::Out;
    routine.parameters.iter().filter(|it| it.mode.is_input() || has_placeholder(it.mode)).collect()
}

/// The OID of the type or domain that makes `argument` match its parameter exactly; `None` if it does, or if no
/// cast can do that without changing the result.
fn exact_type(parameter: &Declared, domain: Option<u32>, argument: &TypedExpr) -> Option<u32> {
    let Declared::Exact(ty) = parameter else { return None };
    let is_exact = argument.ty.same_base(ty) && argument.declaration.domain() == domain;
    // An explicit cast truncates a string that is too long for a domain or a field, where the implicit one fails.
    let may_truncate = *ty != ty.base()
        || (ty.element().unwrap_or(ty).is_record() && argument.ty != Type::Unknown && argument.ty != *ty);
    (!is_exact && !may_truncate).then(|| domain.unwrap_or(ty.oid()))
}

/// A polymorphic type as the arguments determine it.
fn require_polymorphic_type(ty: Option<Type>) -> Result<Type, Error> {
    let message = "could not determine polymorphic type because input has type unknown";
    ty.ok_or_else(|| Error::new(SqlState::DATATYPE_MISMATCH, message))
}

/// Rewords an error of overload resolution for CALL.
fn reword_for_procedure(mut error: Error) -> Error {
    error.message = error.message.replacen("function", "procedure", 1);
    error.hint = error.hint.take().map(|hint| hint.replace("function", "procedure"));
    error
}

/// 42809 for a function where a procedure is `expected`, or the reverse.
fn wrong_kind(name: &FunctionName, call: Call<'_>, expected: RoutineKind) -> Error {
    let (problem, hint) = match expected {
        RoutineKind::Procedure => ("is not a procedure", "To call a function, use SELECT."),
        _ => ("is a procedure", "To call a procedure, use CALL."),
    };
    let types = Vec::from_iter(call.types.iter().map(Type::plain_name)).join(", ");
    Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{}({types}) {problem}", name.written())).with_hint(hint)
}

/// The arguments of a call that has none of the clauses of aggregates and window functions.
fn plain_arguments(call: &ast::Function) -> Option<&[FunctionArg]> {
    let FunctionArguments::List(list) = &call.args else { return None };
    let is_plain = call.over.is_none()
        && call.filter.is_none()
        && call.null_treatment.is_none()
        && call.within_group.is_empty()
        && list.duplicate_treatment.is_none()
        && list.clauses.is_empty()
        && !matches!(&list.args[..], [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]);
    is_plain.then_some(&list.args)
}

impl Binder<'_> {
    /// Looks up the name in a call.
    pub(crate) fn called_name(&mut self, written: &ast::ObjectName) -> Result<FunctionName, Error> {
        let (schema, last) = match &written.0[..] {
            _ if !self.catalog.has_routines() => (None, None),
            [name] => (None, name.as_ident()),
            [schema, name] => (schema.as_ident().map(fold), name.as_ident()),
            _ => (None, None),
        };
        let is_keyword = |name: &ast::Ident| name.quote_style.is_none() && KEYWORDS.contains(&fold(name).as_str());
        if let Some(last) = last.filter(|name| schema.is_some() || !is_keyword(name)) {
            let name = fold(last);
            let routines = self.routines_named(schema.as_deref(), &name)?;
            if !routines.is_empty() {
                let position = written.0[0].as_ident().and_then(|first| self.position_of(first));
                let excludes_built_ins = self.function_name(written).is_err();
                return Ok(FunctionName { schema, name, position, routines, excludes_built_ins });
            }
        }
        Ok(FunctionName { name: self.function_name(written)?, ..FunctionName::default() })
    }

    /// The routines that a name may mean. If there are any, the plan relies on them.
    pub(super) fn routines_named(&mut self, schema: Option<&str>, name: &str) -> Result<Vec<Arc<Routine>>, Error> {
        if let Some(pinned) = self.pinned_routines(schema, name) {
            return Ok(pinned.into_iter().cloned().collect());
        }
        let (catalog, mut rows) = (self.catalog, Vec::new());
        let found: Vec<Arc<Routine>> = match schema {
            Some(schema) if self.has_qualified_names() => {
                catalog.schema(schema).into_iter().flat_map(|it| catalog.routines_in(it.id, name)).cloned().collect()
            }
            None if self.has_qualified_names() && is_function(name) => Vec::new(),
            _ => catalog
                .find_routines(&self.tracked_search_path()?, schema, name, &mut rows)?
                .into_iter()
                .cloned()
                .collect(),
        };
        if !found.is_empty() {
            self.depend_on_rows(rows);
        }
        Ok(found)
    }

    /// Makes a plan that calls a built-in function notice a new routine that would be chosen instead. That takes an
    /// argument of another type than its parameter, or a search path that does not begin with `pg_catalog`.
    pub(crate) fn depend_on_overloads(&mut self, name: &str, is_exact: bool) -> Result<(), Error> {
        if self.mode.binds_stored_text || (is_exact && !self.context.search_path()?.setting.contains("pg_catalog")) {
            return Ok(());
        }
        let mut rows = Vec::new();
        self.catalog.find_routines(&self.tracked_search_path()?, None, name, &mut rows)?;
        self.depend_on_rows(rows);
        Ok(())
    }

    /// Binds a call whose name has routines. `None` if it has the syntax or the arguments of a built-in aggregate.
    pub(crate) fn routine_or_function(
        &mut self,
        name: &FunctionName,
        call: &ast::Function,
    ) -> Result<Option<TypedExpr>, Error> {
        if self.calls_defined_aggregate(name, call)? {
            return match &call.over {
                Some(over) => self.window(&name.name, call, over, Some(name)),
                None => self.aggregate(&name.name, call, Some(name)),
            }
            .map(Some);
        }
        let Some(written) = plain_arguments(call) else {
            if name.excludes_built_ins || (call.over.is_some() && !is_aggregate(&name.name)) {
                let message = format!("{} is not a window function nor an aggregate function", name.written());
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            return Ok(None);
        };
        let (init_plans, showed_catalog) = (self.init_plans.len(), self.dependencies.shows_catalog);
        let arguments = self.arguments(written)?;
        match self.resolve_routine(name, arguments, RoutineKind::Function)? {
            Resolution::Routine(bound) => self.routine_value(bound).map(Some),
            Resolution::BuiltIn(_) if is_aggregate(&name.name) => {
                self.init_plans.truncate(init_plans);
                Ok(None)
            }
            Resolution::BuiltIn(bound) if name.name == "nextval" && bound.is_positional() => {
                self.next_value(bound.values, showed_catalog).map(Some)
            }
            Resolution::BuiltIn(bound) => self.named_call(&name.name, bound).map(Some),
        }
    }

    /// Whether the arguments of a call choose a user-defined aggregate.
    fn calls_defined_aggregate(&mut self, name: &FunctionName, call: &ast::Function) -> Result<bool, Error> {
        let FunctionArguments::List(list) = &call.args else { return Ok(false) };
        if name.routines.iter().all(|routine| routine.kind != RoutineKind::Aggregate) {
            return Ok(false);
        }
        let init_plans = self.init_plans.len();
        let arguments = match &list.args[..] {
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] => Vec::new().into(),
            written => self.arguments(written)?,
        };
        let found = self.resolve_routine(name, arguments, RoutineKind::Function)?;
        self.init_plans.truncate(init_plans);
        Ok(matches!(found, Resolution::Routine(bound) if bound.call.routine.kind == RoutineKind::Aggregate))
    }

    /// `value.name` as the call of a routine; `None` if none fits. Stored expressions cannot use this notation.
    pub(crate) fn attribute_call(&mut self, name: &str, value: TypedExpr) -> Result<Option<TypedExpr>, Error> {
        if !self.catalog.has_routines() || self.mode.records_literals {
            return Ok(None);
        }
        let name = FunctionName { routines: self.routines_named(None, name)?, ..FunctionName::built_in(name) };
        match self.resolve_routine(&name, vec![value].into(), RoutineKind::Function)? {
            Resolution::Routine(bound) => self.routine_value(bound).map(Some),
            Resolution::BuiltIn(_) => Ok(None),
        }
    }

    /// `relation.name` as the call of a routine on the whole row, or else the `error` of looking for that column.
    pub(crate) fn row_attribute(&mut self, parts: &[ast::Ident], error: Error) -> Result<TypedExpr, Error> {
        let ([relation, name], SqlState::UNDEFINED_COLUMN) = (parts, error.code) else { return Err(error) };
        let Some(row) = self.whole_row(None, &fold(relation), self.position_of(relation)) else { return Err(error) };
        self.attribute_call(&fold(name), row)?.ok_or(error)
    }

    /// Binds CALL. The arguments are those of the input parameters.
    ///
    /// # Errors
    /// 42883, 42725, 42809 for a function, 0A000 for a subquery.
    pub fn bind_call_statement(&mut self, call: &ast::Function) -> Result<(Arc<RoutineCall>, Vec<Expr>), Error> {
        let position = call.name.0.first().and_then(|part| self.position_of(part.as_ident()?));
        let located = |error: Error| if error.position.is_some() { error } else { error.located(position) };
        let name = self.called_name(&call.name).map_err(|error| located(reword_for_procedure(error)))?;
        let written = plain_arguments(call).ok_or_else(|| Error::syntax("invalid syntax in CALL"))?;
        let init_plans = self.init_plans.len();
        let arguments = self.in_scope(Clause::Call, |binder| binder.arguments(written))?;
        if self.init_plans.len() > init_plans || arguments.values.iter().any(|it| it.expr.is_relational()) {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in CALL argument"));
        }
        match self.resolve_routine(&name, arguments, RoutineKind::Procedure).map_err(located)? {
            Resolution::Routine(BoundRoutine { call, arguments }) => Ok((Arc::new(call), arguments)),
            Resolution::BuiltIn(given) => {
                let types = Vec::from_iter(given.values.iter().map(|value| value.ty.clone()));
                let call = Call { types: &types, names: &given.names, is_variadic: given.is_variadic };
                let is_built_in = is_aggregate(&name.name) || resolve_call(&name.name, call, &|_| true).is_ok();
                Err(located(match is_built_in {
                    true => wrong_kind(&name, call, RoutineKind::Procedure),
                    false => reword_for_procedure(undefined_function(&name.written(), call)),
                }))
            }
        }
    }

    /// Chooses among the routines and the built-in functions of a name.
    pub(crate) fn resolve_routine(
        &mut self,
        name: &FunctionName,
        given: Arguments,
        kind: RoutineKind,
    ) -> Result<Resolution, Error> {
        if name.routines.is_empty() {
            return Ok(Resolution::BuiltIn(given));
        }
        let catalog: &Catalog = self.catalog;
        let path = if name.schema.is_none() { self.tracked_search_path()?.searched(catalog) } else { Vec::new() };
        let rank = |schema: &str| path.iter().position(|listed| listed == schema).unwrap_or(0);
        let mut overloads = Vec::with_capacity(name.routines.len());
        for routine in &name.routines {
            let (own, mut parameters) = (passed_parameters(routine, kind), Vec::new());
            for parameter in &own {
                let (ty, domain) = declared_type(&parameter.ty, catalog)?;
                let has_default = parameter.default.is_some();
                parameters.push(OverloadParameter { name: parameter.name.as_deref(), ty, domain, has_default });
            }
            let is_variadic = own.last().is_some_and(|last| last.mode == ParameterMode::Variadic);
            overloads.push(Overload { parameters, is_variadic, rank: rank(&routine.schema.name) });
        }
        let types = Vec::from_iter(given.values.iter().map(|value| value.ty.clone()));
        let domains = Vec::from_iter(given.values.iter().map(|value| value.declaration.domain()));
        let call = Call { types: &types, names: &given.names, is_variadic: given.is_variadic };
        // A pinned routine was chosen when its caller was defined.
        let lists_built_ins =
            name.schema.is_some() || (self.mode.pinned.is_none() && self.tracked_search_path()?.lists_built_ins());
        let built_in_rank = |found: &Procedure| {
            let yields = found.is_newer_than_extension() || (!lists_built_ins && found.yields_to_routines());
            let is_candidate = self.is_installed(found) && !yields;
            (is_candidate && !name.excludes_built_ins).then(|| rank("pg_catalog"))
        };
        let reworded = |error| if kind == RoutineKind::Procedure { reword_for_procedure(error) } else { error };
        let chosen = choose_routine(&name.name, call, &domains, &overloads, &built_in_rank).map_err(reworded)?;
        let takes_casts = |types: &[Type], is_cast: &[bool]| {
            let found = choose_routine(&name.name, Call { types, ..call }, &domains, &overloads, &built_in_rank);
            matches!(found, Ok(ChosenOverload::Routine { arguments, .. })
            if arguments.iter().zip(types).zip(is_cast).all(|(((_, parameter), ty), is_cast)| {
                !is_cast || matches!(parameter, Declared::Exact(exact) if exact.same_base(ty))
            }))
        };
        let is_built_in = || is_aggregate(&name.name) || resolve_call(&name.name, call, &|_| true).is_ok();
        if matches!(chosen, ChosenOverload::Nothing)
            && let Some(types) = self.implicit_targets(&types, &takes_casts)
            && (name.excludes_built_ins || !is_built_in())
        {
            let values = self.all_implicitly_cast(given.values, &types)?;
            return self.resolve_routine(name, Arguments { values, ..given }, kind);
        }
        // A built-in function of that name may take the row as it is.
        if matches!(chosen, ChosenOverload::Nothing)
            && (name.excludes_built_ins || crate::functions::overloads(&name.name).is_empty())
            && let Some(values) = self.with_parent_rows(&given.values, &overloads)?
        {
            return self.resolve_routine(name, Arguments { values, ..given }, kind);
        }
        match chosen {
            ChosenOverload::Nothing if name.excludes_built_ins => {
                Err(reworded(undefined_function(&name.written(), call)))
            }
            ChosenOverload::Nothing | ChosenOverload::BuiltIn => Ok(Resolution::BuiltIn(given)),
            ChosenOverload::Routine { index, .. } if !name.routines[index].kind.is_named_by(Some(kind)) => {
                Err(wrong_kind(name, call, kind))
            }
            ChosenOverload::Routine { index, arguments, is_spread } => {
                let routine = &name.routines[index];
                self.depend_on_routine(routine, name.position);
                if name.schema.is_none() {
                    self.found_on_path(name.position, &routine.schema.name);
                }
                self.record_reference(name.position, || {
                    let own = passed_parameters(routine, kind);
                    let casts = arguments.iter().zip(&given.values).map(|((at, ty), value)| {
                        exact_type(ty, own[*at].ty.resolved(catalog).and_then(|(_, domain)| domain), value)
                    });
                    Reference::Call(routine.id, casts.collect())
                });
                let values = arguments.into_iter().zip(given.values).map(|((at, ty), value)| (at, ty, value));
                self.bind_routine(routine, values.collect(), is_spread).map(Resolution::Routine)
            }
        }
    }

    /// The arguments with the rows of child tables converted, where the overloads take the row type of exactly one
    /// ancestor. `None` if there is no such argument.
    fn with_parent_rows(
        &mut self,
        values: &[TypedExpr],
        overloads: &[Overload<'_>],
    ) -> Result<Option<Vec<TypedExpr>>, Error> {
        let (mut converted, catalog) = (None, self.catalog);
        for (at, value) in values.iter().enumerate() {
            let declared = overloads.iter().flat_map(|overload| &overload.parameters);
            let types = Vec::from_iter(
                declared.filter_map(|it| if let Declared::Exact(ty) = &it.ty { Some(ty) } else { None }),
            );
            let mut ancestors = types.iter().filter(|ty| is_row_of_descendant(catalog, &value.ty, ty));
            if let Some(ancestor) = ancestors.next().filter(|first| ancestors.all(|other| other == *first))
                && !types.contains(&&value.ty)
            {
                converted.get_or_insert_with(|| values.to_vec())[at] = self.as_row_of_ancestor(value, ancestor)?;
            }
        }
        Ok(converted)
    }

    fn depend_on_routine(&mut self, routine: &Arc<Routine>, position: Option<u32>) {
        let catalog = self.catalog;
        let types = routine.parameters.iter().map(|parameter| &parameter.ty).chain([&routine.result]);
        let definitions = types.filter_map(|ty| Some(ty.definition(catalog)?.object.id()));
        self.depend_on_rows(definitions.chain([routine.id]));
        self.dependencies.routines.push(routine.clone());
        // Views and policies keep their text, and pin routines by OID.
        if let Some(at) = position.filter(|_| self.mode.records_literals && !self.mode.records_names) {
            self.recorded.literals.push((at, Value::text(qualified_name(&routine.schema.name, &routine.name))));
        }
    }

    /// Each of `values` has the index of its parameter and the type that is declared for it.
    fn bind_routine(
        &mut self,
        routine: &Arc<Routine>,
        mut values: Vec<(usize, Declared, TypedExpr)>,
        is_spread: bool,
    ) -> Result<BoundRoutine, Error> {
        let (catalog, parameters) = (self.catalog, passed_parameters(routine, routine.kind));
        let given = values.len();
        // As in PostgreSQL, an SQL-standard body has got its collations when it was created.
        let takes_collation = matches!(routine.body, RoutineBody::Text(_)) || routine.composition.is_some();
        let passed = Vec::from_iter(values.iter().map(|(_, _, value)| value).filter(|_| takes_collation));
        let collation = self.collation_of_call(&passed);
        for (at, parameter) in parameters.iter().enumerate() {
            if let Some(text) = parameter.default.as_ref().filter(|_| values.iter().all(|(own, ..)| *own != at)) {
                values.push((at, declared_type(&parameter.ty, catalog)?.0, self.parameter_default(text)?));
            }
        }
        // Defaults of other types have an assignment cast, and take no part in resolving polymorphic types.
        let polymorphic = values.iter().filter(|(_, ty, _)| matches!(ty, Declared::Pseudo(_)));
        let bindings = Bindings::of(polymorphic.map(|(_, ty, value)| (ty, &value.ty))).ok_or_else(|| {
            Error::new(SqlState::DATATYPE_MISMATCH, "arguments of polymorphic parameters are not all alike")
        })?;
        let mut converted: Vec<Vec<(Expr, Type)>> = vec![Vec::new(); parameters.len()];
        for (n, (at, declared, value)) in values.into_iter().enumerate() {
            let ty = match require_polymorphic_type(bindings.argument_type(&declared, &value.ty))? {
                Type::Record(None) if value.ty.is_record() => value.ty.clone(),
                ty => ty,
            };
            // A domain's base type may have a modifier, which takes an assignment cast.
            let context = if n < given && ty == ty.base() { CastContext::Implicit } else { CastContext::Assignment };
            converted[at].push((self.coerce(value, &ty, context)?, ty));
        }
        let (mut arguments, mut argument_types) = (Vec::new(), Vec::new());
        for (parameter, mut own) in parameters.iter().zip(converted).filter(|(it, _)| it.mode.is_input()) {
            let (value, ty) = if is_spread && parameter.mode == ParameterMode::Variadic {
                let element = own[0].1.clone();
                (Expr::Array(element.clone(), own.into_iter().map(|(value, _)| value).collect()), element.array())
            } else {
                own.swap_remove(0)
            };
            arguments.push(match declared_type(&parameter.ty, catalog)?.1 {
                Some(domain) => self.checked_by_domain(value, &ty, domain)?,
                None => value,
            });
            argument_types.push(ty);
        }
        let resolved = |ty: &SignatureType| require_polymorphic_type(bindings.resolve(&declared_type(ty, catalog)?.0));
        let mut fields = Vec::new();
        for (n, output) in (1..).zip(routine.outputs()) {
            fields.push(Field::new(output.name.clone().unwrap_or_else(|| format!("column{n}")), resolved(&output.ty)?));
        }
        let is_record = fields.len() > usize::from(routine.kind == RoutineKind::Function);
        let result = if is_record { Type::record(fields) } else { resolved(&routine.result)? };
        let call = RoutineCall {
            routine: routine.clone(),
            argument_types,
            collation,
            result_type: Type::Void,
            columns: Vec::new(),
        };
        Ok(BoundRoutine { call: call.returning(result), arguments })
    }

    /// Binds the stored default of a parameter. Its positions mean nothing in the current text.
    fn parameter_default(&mut self, text: &str) -> Result<TypedExpr, Error> {
        let mode = BindMode { binds_stored_text: true, records_literals: false, ..self.mode.clone() };
        let bound = self.in_mode(mode, |binder| {
            let mut parsed = parse_expression(text)?;
            binder.pin_relations(&mut parsed);
            binder.in_scope(Clause::Default.with_relations(0..0), |binder| {
                or_with_text_results(|| binder.expression(&parsed))
            })
        });
        bound.map(|value| TypedExpr { at: None, ..value }).map_err(|mut error| {
            error.position = None;
            error
        })
    }

    /// The result of a call, checked against its domains. A set is an array of its rows.
    pub(crate) fn result_of_call(
        &mut self,
        BoundRoutine { call, arguments }: BoundRoutine,
    ) -> Result<TypedExpr, Error> {
        let (routine, ty) = (call.routine.clone(), call.result_type.clone());
        if routine.composition.is_some() && !routine.is_range_constructor() {
            return Err(Error::new(SqlState::GROUPING_ERROR, "aggregate functions are not allowed in this place"));
        }
        let domain_of = |ty: &SignatureType| ty.resolved(self.catalog).and_then(|(_, domain)| domain);
        let domain = domain_of(&routine.result);
        let outputs = Vec::from_iter(routine.outputs().map(|output| domain_of(&output.ty)));
        let value = Callee::Routine(call).call_with(arguments);
        let value = self.with_checked_result(value, (&ty, domain), &outputs, routine.returns_set)?;
        Ok(TypedExpr { declaration: Declaration::of(domain), ..TypedExpr::new(value, ty) })
    }

    /// If `call` is bound to a routine: its name for the session, and the type of each positional argument.
    pub(crate) fn called_routine(&self, call: &ast::Function, mut bound: &Expr) -> Option<(String, Vec<Type>)> {
        let (resolved, arguments) = loop {
            bound = match bound {
                Expr::Call(callee, arguments) => match &**callee {
                    Callee::Routine(resolved) if resolved.routine.is_built_in() => return None,
                    Callee::Routine(resolved) => break (resolved, arguments),
                    Callee::Aggregate(fold) => return Some((self.routine_name(&fold.routine)?, Vec::new())),
                    _ => arguments.first()?,
                },
                Expr::Function(check, arguments) if matches!(check.body, crate::functions::Body::Check(_)) => {
                    &arguments[0]
                }
                _ => return None,
            };
        };
        let (routine, mut types) = (&resolved.routine, resolved.argument_types.clone());
        if let (Some(ParameterMode::Variadic), Some(Expr::Array(element, _))) =
            (routine.inputs().last().map(|last| last.mode), arguments.last())
        {
            types.pop();
            types.resize(plain_arguments(call)?.len(), element.clone());
        }
        // A cast to the base type could select another overload.
        for (ty, parameter) in types.iter_mut().zip(routine.inputs()) {
            if parameter.ty.definition(self.catalog).is_some_and(|found| found.domain().is_some()) {
                *ty = Type::Unknown;
            }
        }
        types.truncate(plain_arguments(call).map_or(usize::MAX, |arguments| arguments.len()));
        Some((self.routine_name(routine)?, types))
    }

    /// The name of a routine as the session must write it.
    fn routine_name(&self, routine: &Routine) -> Option<String> {
        let is_visible = self.catalog.routine_is_visible(&self.context.search_path().ok()?, routine);
        let name = if is_visible {
            crate::keywords::quote_ident(&routine.name)
        } else {
            qualified_name(&routine.schema.name, &routine.name)
        };
        Some(name)
    }

    fn routine_value(&mut self, bound: BoundRoutine) -> Result<TypedExpr, Error> {
        let returns_set = bound.call.routine.returns_set;
        if returns_set {
            self.check_srf_call(&bound.arguments)?;
        }
        let result = self.result_of_call(bound)?;
        Ok(if returns_set { self.element_of(result.expr, result.ty) } else { result })
    }
}
