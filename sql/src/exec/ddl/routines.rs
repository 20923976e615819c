//! ALTER and DROP for functions and procedures, and finding the routine that a statement names.

mod bodies;
mod composed;
mod create;

use std::sync::Arc;

use super::Editor;
use crate::catalog::{
    Estimate, Object, ObjectDescriptor, Routine, SchemaName, SignatureType, permission_denied, temporary,
};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::ddl::{
    ParameterMode, RoutineAction, RoutineKind, RoutineName, RoutineOptions, RoutineStatement, SettingClause,
    WrittenType, is_temporary_schema,
};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::{SetValue, TableName};
use crate::settings::check_privilege;

const DUPLICATE_FUNCTION: SqlState = SqlState::new("42723");

fn invalid_definition(message: impl Into<String>) -> Error {
    Error::new(SqlState::new("42P13"), message)
}

fn not_a_function(routine: &Routine) -> Error {
    let kind = if routine.kind == RoutineKind::Operator { "operator" } else { "aggregate function" };
    Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is an {kind}", routine.name))
}

pub(super) fn written_name(TableName { schema, name, .. }: &TableName) -> String {
    schema.as_ref().map_or_else(|| name.clone(), |schema| format!("{schema}.{name}"))
}

impl Editor<'_> {
    pub(super) async fn routine_statement(&mut self, statement: &RoutineStatement) -> Result<(), Error> {
        match statement {
            RoutineStatement::Create(create) => self.create_routine(create).await,
            RoutineStatement::CreateAggregate(create) => self.create_aggregate(create).await,
            RoutineStatement::CreateOperator(create) => self.create_operator(create).await,
            RoutineStatement::Alter(name, action) => self.alter_routine(name, action),
            RoutineStatement::Drop { names, if_exists, cascade } => {
                self.drop_routines(names, *if_exists, *cascade).await
            }
        }
    }

    pub(super) fn signature_type(&self, written: &WrittenType) -> Result<SignatureType, Error> {
        let ty = match written {
            WrittenType::Pseudo(pseudo) => return Ok(SignatureType::Pseudo(*pseudo)),
            WrittenType::Named(ty) => ty.clone(),
            WrittenType::OfColumn(table, name) => {
                let table = self.table(self.find_table_or_view(table)?);
                let column = &table.columns[table.find_column(name)?];
                let oid = column.domain.unwrap_or(column.ty.oid());
                if self.context.catalog.type_by_oid(oid).is_some() {
                    return Ok(SignatureType::Defined(oid));
                }
                column.ty.clone()
            }
        };
        Ok(self
            .context
            .binder()
            .catalog_type(&ty)?
            .map_or_else(|| SignatureType::BuiltIn(ty.base()), |found| SignatureType::Defined(found.oid())))
    }

    pub(super) fn type_text(&self, ty: &SignatureType) -> Result<String, Error> {
        Ok(ty.visible_name(&self.context.catalog, &self.context.search_path()?))
    }

    fn type_list<'t>(&self, types: impl Iterator<Item = &'t SignatureType>) -> Result<String, Error> {
        Ok(types.map(|ty| self.type_text(ty)).collect::<Result<Vec<_>, _>>()?.join(", "))
    }

    /// Finds the routine that a statement names. Errors: 42883, 42725, 42809; 42704 for a type; 3F000 and 42501 for the
    /// schema.
    pub(super) fn find_routine(
        &self,
        RoutineName { name, kind, parameters }: &RoutineName,
    ) -> Result<Arc<Routine>, Error> {
        let (path, word, shown) =
            (self.context.search_path()?, kind.map_or("function", RoutineKind::word), written_name(name));
        let mut found =
            self.context.catalog.find_routines(&path, name.schema.as_deref(), &name.name, &mut Vec::new())?;
        let Some(parameters) = parameters else {
            found.retain(|routine| routine.kind.is_named_by(*kind));
            return match found[..] {
                [only] => Ok(only.clone()),
                [] => {
                    Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("could not find a {word} named \"{shown}\"")))
                }
                _ => {
                    let word = kind.map_or("routine", RoutineKind::word);
                    Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("{word} name \"{shown}\" is not unique"))
                        .with_hint(format!("Specify the argument list to select the {word} unambiguously.")))
                }
            };
        };
        let inputs = parameters.iter().filter(|parameter| parameter.mode.is_none_or(ParameterMode::is_input));
        let types = inputs.map(|parameter| self.signature_type(&parameter.ty)).collect::<Result<Vec<_>, _>>()?;
        let oids = Vec::from_iter(types.iter().map(SignatureType::oid));
        // If no parameter has a mode such as IN or OUT, the list may also include a procedure's output parameters.
        let may_list_all =
            *kind != Some(RoutineKind::Function) && parameters.iter().all(|parameter| parameter.mode.is_none());
        let lists_all = |routine: &Routine| {
            may_list_all
                && routine.kind == RoutineKind::Procedure
                && routine.parameters.iter().map(|it| it.ty.oid()).eq(oids.iter().copied())
        };
        found.retain(|routine| routine.input_oids() == oids || lists_all(routine));
        let call = format!("{shown}({})", self.type_list(types.iter())?);
        match found[..] {
            [] => Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("{word} {call} does not exist"))),
            [only] if only.kind.is_named_by(*kind) => Ok(only.clone()),
            [_] => {
                let article = if word.starts_with(['a', 'o']) { "an" } else { "a" };
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{call} is not {article} {word}")))
            }
            _ => Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("{word} name \"{shown}\" is not unique"))),
        }
    }

    fn require_routine_owner(&self, routine: &Routine) -> Result<(), Error> {
        self.rights.require_owner(&routine.acl, routine.kind.word(), &routine.name)
    }

    /// As [`Editor::find_routine`], but fails with 42501 unless the user owns the routine.
    pub(super) fn owned_routine(&self, name: &RoutineName) -> Result<Arc<Routine>, Error> {
        let routine = self.find_routine(name)?;
        self.require_routine_owner(&routine).map(|()| routine)
    }

    /// ALL FUNCTIONS, PROCEDURES or ROUTINES IN SCHEMA.
    pub(super) fn routines_in(&self, kind: Option<RoutineKind>, schemas: &[String]) -> Result<Vec<u32>, Error> {
        let mut ids = Vec::new();
        for name in schemas {
            let schema = self.find_schema(name)?;
            self.rights.require(&schema.acl, Privileges::USAGE, ObjectKind::Schema, name)?;
            for object in self.context.catalog.dependent_objects(schema.id) {
                if let Object::Routine(routine) = object
                    && routine.kind.is_named_by(kind)
                {
                    ids.push(routine.id);
                }
            }
        }
        Ok(ids)
    }

    pub(super) fn edit_routine(&mut self, routine: &Routine, change: impl FnOnce(&mut Routine)) {
        let mut new = routine.clone();
        change(&mut new);
        self.store(ObjectDescriptor::Routine(Box::new(new)));
    }

    /// The routine in `schema` that has this name and the same input types as `routine`.
    fn find_same_signature(&self, routine: &Routine, schema: &SchemaName, name: &str) -> Option<Arc<Routine>> {
        self.context
            .catalog
            .routines_in(schema.id, name)
            .find(|other| other.input_oids() == routine.input_oids())
            .cloned()
    }

    fn apply_options(&self, routine: &mut Routine, options: &RoutineOptions) -> Result<(), Error> {
        let RoutineOptions { volatility, is_strict, is_leakproof, is_security_definer, parallel, cost, rows, settings } =
            options;
        let is_for_functions = volatility.is_some()
            || parallel.is_some()
            || is_strict.or(*is_leakproof).is_some()
            || cost.or(*rows).is_some();
        if is_for_functions && routine.kind == RoutineKind::Procedure {
            return Err(invalid_definition("invalid attribute in procedure definition"));
        }
        if *is_leakproof == Some(true) && !self.rights.is_superuser {
            return Err(permission_denied("only superuser can define a leakproof function"));
        }
        if rows.is_some() && !routine.returns_set {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "ROWS is not applicable when function does not return a set",
            ));
        }
        routine.volatility = volatility.unwrap_or(routine.volatility);
        routine.is_strict = is_strict.unwrap_or(routine.is_strict);
        routine.is_leakproof = is_leakproof.unwrap_or(routine.is_leakproof);
        routine.is_security_definer = is_security_definer.unwrap_or(routine.is_security_definer);
        routine.parallel = parallel.unwrap_or(routine.parallel);
        routine.cost = cost.map_or(routine.cost, Estimate);
        routine.rows = rows.map_or(routine.rows, Estimate);
        for clause in settings {
            let current = &self.context.settings;
            let (name, value) = match clause {
                SettingClause::ResetAll => {
                    routine.settings.clear();
                    continue;
                }
                SettingClause::Set(name, SetValue::Default) => (name, None),
                SettingClause::Set(name, SetValue::Values(parts)) => (name, Some(current.as_default(name, parts)?)),
                SettingClause::FromCurrent(name) => (name, Some(current.current_as_default(name)?)),
            };
            check_privilege(name, &self.rights)?;
            let position = routine.settings.iter().position(|(known, _)| known == name);
            let replaced = position.map_or(routine.settings.len()..routine.settings.len(), |i| i..i + 1);
            routine.settings.splice(replaced, value.map(|value| (name.clone(), value)));
        }
        Ok(())
    }

    fn alter_routine(&mut self, name: &RoutineName, action: &RoutineAction) -> Result<(), Error> {
        let (before, old) = (self.catalog(), self.owned_routine(name)?);
        let mut new = Routine::clone(&old);
        match action {
            RoutineAction::Options(_) if old.is_range_constructor() => {
                return Err(Error::unsupported("changing the constructor of a range type", ""));
            }
            RoutineAction::Options(_) if old.composition.is_some() => return Err(not_a_function(&old)),
            RoutineAction::Rename(_) if old.kind == RoutineKind::Operator => {
                return Err(Error::syntax("an operator cannot be renamed"));
            }
            RoutineAction::Rename(to) => {
                self.creation_schema(Some(&old.schema.name))?;
                new.name.clone_from(to);
            }
            RoutineAction::SetSchema(to) if old.schema.id == temporary::SCHEMA_ID || is_temporary_schema(to) => {
                return Err(temporary::cross_schema_move_error());
            }
            RoutineAction::SetSchema(to) => new.schema = self.creation_schema(Some(to))?,
            RoutineAction::Owner(role) => {
                let owner = self.rights.as_owner(role)?;
                if let (Some(owner), Some(schema), false) =
                    (&owner, before.schema_by_id(old.schema.id), self.rights.is_superuser)
                {
                    self.rights.for_role(owner)?.require(
                        &schema.acl,
                        Privileges::CREATE,
                        ObjectKind::Schema,
                        &schema.name,
                    )?;
                }
                new.acl.change_owner(owner);
            }
            RoutineAction::Options(options) => self.apply_options(&mut new, options)?,
        }
        let is_moved = new.schema != old.schema || matches!(action, RoutineAction::Rename(_));
        if is_moved && self.find_same_signature(&old, &new.schema, &new.name).is_some() {
            let types = self.type_list(old.inputs().map(|parameter| &parameter.ty))?;
            return Err(Error::new(
                DUPLICATE_FUNCTION,
                format!("function {}({types}) already exists in schema \"{}\"", new.name, new.schema.name),
            ));
        }
        self.store(ObjectDescriptor::Routine(Box::new(new)));
        if is_moved { self.follow_changes(&before, [old.id]) } else { self.invalidate_dependents(old.id) }
    }

    async fn drop_routines(&mut self, names: &[RoutineName], if_exists: bool, cascade: bool) -> Result<(), Error> {
        let mut ids = Vec::new();
        for name in names {
            let found = self.find_routine(name);
            let exists = found
                .as_ref()
                .is_err_and(|error| [SqlState::WRONG_OBJECT_TYPE, SqlState::AMBIGUOUS_FUNCTION].contains(&error.code));
            let Some(routine) = self.if_exists(if_exists && !exists, found)? else { continue };
            if routine.kind == RoutineKind::Aggregate && name.kind == Some(RoutineKind::Function) {
                return Err(not_a_function(&routine).with_hint("Use DROP AGGREGATE to drop aggregate functions."));
            }
            // The owner of a schema may drop everything in it.
            if !self.context.catalog.schema_by_id(routine.schema.id).is_some_and(|it| self.rights.owns(&it.acl)) {
                self.require_routine_owner(&routine)?;
            }
            ids.push(routine.id);
        }
        self.drop_with_columns(&ids, cascade).await
    }
}
