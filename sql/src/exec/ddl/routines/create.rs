//! Creating functions and procedures: the rules for signatures, and for replacing a routine.

use super::{DUPLICATE_FUNCTION, invalid_definition};
use crate::catalog::{Estimate, ObjectDescriptor, Routine, RoutineParameter, SignatureType};
use crate::error::{Error, SqlState};
use crate::exec::ddl::Editor;
use crate::functions::routine_signature;
use crate::parse::ddl::{
    CreateRoutine, Language, Parallel, ParameterMode, PseudoType, RoutineBody, RoutineKind, RoutineVolatility,
    WrittenType,
};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::planner::sql_routine;
use crate::types::Type;

/// The maximum number of input parameters, as in PostgreSQL.
const MAX_INPUTS: usize = 100;

fn check_order(kind: RoutineKind, earlier: &[RoutineParameter], new: &RoutineParameter) -> Result<(), Error> {
    let (is_input, is_procedure) = (new.mode.is_input(), kind == RoutineKind::Procedure);
    let (after_variadic, after_default) =
        (earlier.iter().any(|it| it.mode == ParameterMode::Variadic), earlier.iter().any(|it| it.default.is_some()));
    let overlaps = |other: &RoutineParameter| {
        other.name == new.name && (is_input && other.mode.is_input() || new.mode.is_output() && other.mode.is_output())
    };
    Err(invalid_definition(match &new.name {
        _ if after_variadic && is_input => "VARIADIC parameter must be the last input parameter".to_owned(),
        _ if after_variadic && is_procedure => "VARIADIC parameter must be the last parameter".to_owned(),
        Some(name) if earlier.iter().any(overlaps) => format!("parameter name \"{name}\" used more than once"),
        _ if new.default.is_some() && !is_input => "only input parameters can have default values".to_owned(),
        _ if after_default && is_input && new.default.is_none() => {
            "input parameters after one with a default value must also have defaults".to_owned()
        }
        _ if after_default && !is_input && is_procedure => {
            "procedure OUT parameters cannot appear after one with a default value".to_owned()
        }
        _ => return Ok(()),
    }))
}

/// Checks the use of pseudo-types.
fn check_signature(routine: &Routine) -> Result<(), Error> {
    if routine.inputs().count() > MAX_INPUTS {
        return Err(Error::new(
            SqlState::TOO_MANY_ARGUMENTS,
            format!("functions cannot have more than {MAX_INPUTS} arguments"),
        ));
    }
    let inputs = Vec::from_iter(routine.inputs().filter_map(|parameter| parameter.ty.polymorphic()));
    let mut results = routine
        .outputs()
        .map(|parameter| &parameter.ty)
        .chain([&routine.result])
        .filter_map(SignatureType::polymorphic);
    if let Some(result) = results.find(|result| !inputs.iter().any(|input| result.follows_from(*input))) {
        let sources =
            Vec::from_iter(PseudoType::ALL.iter().filter(|entry| result.follows_from(entry.0)).map(|entry| entry.1));
        return Err(invalid_definition("cannot determine result data type").with_detail(format!(
            "A result of type {} requires at least one input of type {}.",
            result.name(),
            sources.join(" or ")
        )));
    }
    if !inputs.is_empty() && !matches!(routine.body, RoutineBody::Text(_)) {
        return Err(invalid_definition("SQL function with unquoted function body cannot have polymorphic arguments"));
    }
    let is_sql = routine.language == Language::Sql;
    for parameter in routine.inputs() {
        let name = match &parameter.ty {
            SignatureType::Pseudo(PseudoType::Trigger) => "trigger",
            SignatureType::BuiltIn(Type::Void) => "void",
            SignatureType::BuiltIn(Type::Unknown) => "unknown",
            SignatureType::BuiltIn(Type::Record(_)) if is_sql => "record",
            _ => continue,
        };
        return Err(if is_sql {
            invalid_definition(format!("SQL functions cannot have arguments of type {name}"))
        } else {
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("PL/pgSQL functions cannot accept type {name}"))
        });
    }
    if routine.returns_trigger() && is_sql {
        return Err(invalid_definition("SQL functions cannot return type trigger"));
    }
    if routine.returns_trigger() && !routine.parameters.is_empty() {
        return Err(invalid_definition("trigger functions cannot have declared arguments")
            .with_hint("The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead."));
    }
    Ok(())
}

impl Editor<'_> {
    pub(super) async fn create_routine(&mut self, create: &CreateRoutine) -> Result<(), Error> {
        let (schema, kind) = (self.creation_schema(create.name.schema.as_deref())?, create.kind);
        self.require_descriptors(if kind == RoutineKind::Function { "CREATE FUNCTION" } else { "CREATE PROCEDURE" })?;
        let (mut parameters, mut uses) = (Vec::new(), Vec::new());
        for written in &create.parameters {
            let mut parameter = RoutineParameter {
                name: written.name.clone(),
                mode: written.mode.unwrap_or(ParameterMode::In),
                ty: self.usable_type(&written.ty)?,
                default: written.default.clone(),
            };
            let ty = parameter.ty.resolved(&self.context.catalog).map(|(ty, _)| ty);
            let is_array = ty.as_ref().is_some_and(|ty| ty.element().is_some())
                || matches!(parameter.ty, SignatureType::Pseudo(PseudoType::AnyArray | PseudoType::AnyCompatibleArray));
            if parameter.mode == ParameterMode::Variadic && !is_array {
                return Err(invalid_definition("VARIADIC parameter must be an array"));
            }
            check_order(kind, &parameters, &parameter)?;
            if let Some(text) = &mut parameter.default {
                let (stored, used) = self.context.binder().parameter_default_to_store(text, ty.as_ref())?;
                *text = stored;
                uses.extend(used);
            }
            parameters.push(parameter);
        }
        let mut routine = Routine {
            id: 0,
            name: create.name.name.clone(),
            acl: self.new_acl(ObjectKind::Function, Some(&schema)),
            schema,
            comments: Default::default(),
            kind,
            result: self.result_type(create, &parameters)?,
            parameters,
            returns_set: create.returns_set,
            language: create.language,
            body: create.body.clone(),
            names: Vec::new(),
            volatility: RoutineVolatility::Volatile,
            is_strict: false,
            is_leakproof: false,
            is_security_definer: false,
            parallel: Parallel::Unsafe,
            cost: Estimate(100.0),
            rows: Estimate(if create.returns_set { 1000.0 } else { 0.0 }),
            settings: Vec::new(),
            uses,
            composition: None,
        };
        self.apply_options(&mut routine, &create.options)?;
        self.store_new_routine(&mut routine, create.or_replace).await?;
        self.validate_body(&mut routine)?;
        self.invalidate_dependents(routine.id)
    }

    /// Checks the signature, and adds the routine to the catalog or replaces its earlier version.
    pub(in crate::exec::ddl) async fn store_new_routine(
        &mut self,
        routine: &mut Routine,
        or_replace: bool,
    ) -> Result<(), Error> {
        check_signature(routine)?;
        match self.find_same_signature(routine, &routine.schema, &routine.name) {
            None => routine.id = self.transaction.catalog().new_storage_id().await?,
            Some(_) if !or_replace => {
                return Err(Error::new(
                    DUPLICATE_FUNCTION,
                    format!("function \"{}\" already exists with same argument types", routine.name),
                ));
            }
            Some(old) => {
                self.check_replacement(&old, routine)?;
                (routine.id, routine.acl, routine.comments) = (old.id, old.acl.clone(), old.comments.clone());
            }
        }
        // Store the routine before its body is validated, because the body may call the routine itself.
        let before = self.catalog();
        self.store(ObjectDescriptor::Routine(Box::new(routine.clone())));
        if before.routines_in(routine.schema.id, &routine.name).any(|other| other.id != routine.id) {
            self.follow_changes(&before, [routine.id])?;
        }
        Ok(())
    }

    /// Checks the body of a routine that is already in the catalog. Dumps turn off `check_function_bodies`, which skips
    /// the check for a body that is a string literal.
    fn validate_body(&mut self, routine: &mut Routine) -> Result<(), Error> {
        let catalog = self.catalog();
        if !matches!(routine.body, RoutineBody::Text(_)) {
            sql_routine::validate(routine, &catalog, &self.context)?;
            if !self.can_pin_bodies() {
                routine.names.clear();
            }
            self.store(ObjectDescriptor::Routine(Box::new(routine.clone())));
            return Ok(());
        }
        if !self.context.settings.check_function_bodies() {
            return Ok(());
        }
        let mut context = self.context.clone();
        context.settings = context.settings.with_clauses(&routine.settings)?;
        match routine.language {
            Language::Sql => sql_routine::validate(routine, &catalog, &context),
            Language::Plpgsql => context.session_state.runner.validate_plpgsql(routine, &context),
        }
    }

    /// Resolves a type. Fails with 42501 unless the user has USAGE on it.
    pub(in crate::exec::ddl) fn usable_type(&self, written: &WrittenType) -> Result<SignatureType, Error> {
        let ty = self.signature_type(written)?;
        if let Some(definition) = ty.definition(&self.context.catalog).and_then(|found| found.definition()) {
            self.rights.require(&definition.shape.acl, Privileges::USAGE, ObjectKind::Type, &definition.shape.name)?;
        }
        Ok(ty)
    }

    fn result_type(&self, create: &CreateRoutine, parameters: &[RoutineParameter]) -> Result<SignatureType, Error> {
        let outputs = Vec::from_iter(parameters.iter().filter(|parameter| parameter.mode.is_output()));
        let implied = match (create.kind, &outputs[..]) {
            (RoutineKind::Function, []) => None,
            (RoutineKind::Function, [only]) => Some(only.ty.clone()),
            (RoutineKind::Procedure, []) => Some(SignatureType::BuiltIn(Type::Void)),
            _ => Some(SignatureType::BuiltIn(Type::Record(None))),
        };
        match (create.result.as_ref().map(|written| self.usable_type(written)).transpose()?, implied) {
            (Some(written), Some(implied)) if written.oid() != implied.oid() => Err(invalid_definition(format!(
                "function result type must be {} because of OUT parameters",
                self.type_text(&implied)?
            ))),
            (written, implied) => {
                written.or(implied).ok_or_else(|| invalid_definition("function result type must be specified"))
            }
        }
    }

    /// Refuses a replacement that could break existing callers.
    fn check_replacement(&self, old: &Routine, new: &Routine) -> Result<(), Error> {
        self.require_routine_owner(old)?;
        if old.is_range_constructor() {
            return Err(Error::unsupported("replacing the constructor of a range type", "Choose another name."));
        }
        let word = old.kind.word();
        if old.kind != new.kind {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, "cannot change routine kind").with_detail(format!(
                "\"{}\" is {} {word}.",
                old.name,
                if old.composition.is_some() { "an" } else { "a" }
            )));
        }
        let columns = |routine: &Routine| Vec::from_iter(routine.outputs().map(|it| (it.name.clone(), it.ty.oid())));
        let defaults = |routine: &Routine| routine.inputs().filter(|it| it.default.is_some()).count();
        let renamed =
            old.inputs().zip(new.inputs()).find_map(|(old, new)| old.name.as_ref().filter(|_| old.name != new.name));
        let changes_result = (old.result.oid(), old.returns_set) != (new.result.oid(), new.returns_set);
        let error = if changes_result && old.kind == RoutineKind::Procedure {
            invalid_definition("cannot change whether a procedure has output parameters")
        } else if changes_result {
            invalid_definition("cannot change return type of existing function")
        } else if old.result == SignatureType::BuiltIn(Type::Record(None)) && columns(old) != columns(new) {
            invalid_definition("cannot change return type of existing function")
                .with_detail("Row type defined by OUT parameters is different.")
        } else if let Some(name) = renamed {
            invalid_definition(format!("cannot change name of input parameter \"{name}\""))
        } else if defaults(new) < defaults(old) {
            invalid_definition("cannot remove parameter defaults from existing function")
        } else {
            return Ok(());
        };
        Err(error.with_hint(format!(
            "Use DROP {} {} first.",
            word.to_uppercase(),
            routine_signature(&self.context, old)?
        )))
    }
}
