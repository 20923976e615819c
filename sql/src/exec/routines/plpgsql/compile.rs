//! Compiles a PL/pgSQL body: parses it, resolves its variables' types, and refuses statements that PL/pgSQL cannot run.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::catalog::{Routine, SignatureType, undefined_schema};
use crate::collation::require_icu_collation;
use crate::context::{RoutineCall, SessionInfo as _};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::routines::NestedStatement;
use crate::functions::routine_signature;
use crate::parse::ddl::{self, PseudoType, RoutineBody};
use crate::parse::plpgsql::{
    self, Parameter, Program, RoutineKind, Signature, Slot, TypeClass, Variable, VariableConflict, VariableType,
};
use crate::parse::{Statement, is_byte_order};
use crate::types::{Extended, Field, Type};
use crate::virtual_tables::{Resolved, resolve};

/// The variables of a trigger function, by slot.
pub(super) const TRIGGER_VARIABLES: [&str; 12] = [
    "new",
    "old",
    "tg_name",
    "tg_when",
    "tg_level",
    "tg_op",
    "tg_relid",
    "tg_relname",
    "tg_table_name",
    "tg_table_schema",
    "tg_nargs",
    "tg_argv",
];

/// The type of a variable, field or array element. If that type is a domain, also the domain's id.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DeclaredType {
    pub ty: Type,
    pub domain: Option<u32>,
}

impl DeclaredType {
    pub(super) const fn plain(ty: Type) -> DeclaredType {
        DeclaredType { ty, domain: None }
    }

    fn parameter(&self, name: &str) -> Parameter {
        let class = match &self.ty {
            ty if ty.is_record() => TypeClass::Composite,
            Type::Extended(Extended::Refcursor, _) => TypeClass::Cursor,
            _ => TypeClass::Scalar,
        };
        Parameter { name: name.to_owned(), class }
    }
}

pub(super) struct Embedded {
    pub statement: NestedStatement,
    pub text: Arc<str>,
}

/// A planned conversion from one type to another.
pub(super) type Conversion = (Type, DeclaredType, Arc<NestedStatement>);

/// A body that is ready to run, for one combination of argument types or, in a trigger function, for one table.
pub(super) struct Compiled {
    /// The routine's name in CONTEXT lines.
    pub name: String,
    pub program: Program,
    /// The declared type of each variable, by slot.
    pub declared: Vec<DeclaredType>,
    /// The collation of the call.
    pub collation: Option<Arc<str>>,
    /// The embedded statements and expressions, indexed by `SqlId`.
    pub embedded: Vec<Embedded>,
    /// The slots that the caller fills. For a trigger: only those whose names occur in the body.
    pub inputs: Vec<Slot>,
    pub outputs: Vec<Slot>,
    /// Whether the output parameters are returned as a record. False for a function with a single output parameter.
    pub returns_outputs_as_record: bool,
    /// The row type of a trigger's table.
    pub row_type: Type,
    pub conflict: VariableConflict,
    pub print_strict_params: bool,
    pub conversions: Mutex<Vec<Conversion>>,
}

pub(super) fn body_of(routine: &Routine) -> Result<&str, Error> {
    match &routine.body {
        RoutineBody::Text(body) => Ok(body),
        _ => Err(Error::new(SqlState::new("42P13"), "inline SQL function body only valid for language SQL")),
    }
}

/// The concrete type that replaces a polymorphic one while a body is validated.
fn placeholder_type(ty: &SignatureType) -> Type {
    match ty.polymorphic() {
        Some(PseudoType::AnyArray | PseudoType::AnyCompatibleArray) => Type::Int32.array(),
        Some(PseudoType::AnyRange | PseudoType::AnyCompatibleRange) => Extended::Int4Range.ty(),
        _ => Type::Int32,
    }
}

fn signature_without_parameters<'a>(name: &'a str, kind: RoutineKind, context: &'a StatementContext) -> Signature<'a> {
    Signature {
        name,
        kind,
        returns_void: false,
        returns_set: false,
        has_out_parameters: false,
        parameters: &[],
        implicit: &[],
        database: Some(context.database()),
    }
}

impl Compiled {
    pub(super) fn of_call(call: &RoutineCall, context: &StatementContext) -> Result<Compiled, Error> {
        let (routine, mut inputs) = (&call.routine, call.argument_types.iter());
        let mut outputs = match call.result_type.fields().filter(|_| returns_outputs_as_record(routine)) {
            Some(fields) => Vec::from_iter(fields.iter().map(|field| &field.ty)).into_iter(),
            None => vec![&call.result_type].into_iter(),
        };
        let actual = routine.parameters.iter().map(|parameter| {
            let input = if parameter.mode.is_input() { inputs.next() } else { None };
            let output = if parameter.mode.is_output() { outputs.next() } else { None };
            input.or(output).map_or_else(|| placeholder_type(&parameter.ty), Type::base)
        });
        let compiled = Compiled::of_routine(routine, actual.collect(), call.result_type.base(), context)?;
        Ok(Compiled { collation: call.collation.clone(), ..compiled })
    }

    /// Compiles a routine only to check its definition. The argument types and a trigger's table are not known yet.
    pub(super) fn of_definition(routine: &Routine, context: &StatementContext) -> Result<Compiled, Error> {
        if routine.returns_trigger() {
            return Compiled::of_trigger(routine, Type::RECORD, context);
        }
        let examples = routine.parameters.iter().map(|parameter| placeholder_type(&parameter.ty)).collect();
        Compiled::of_routine(routine, examples, placeholder_type(&routine.result), context)
    }

    /// `actual` and `result` are the concrete types for polymorphic parameters and a polymorphic result.
    fn of_routine(
        routine: &Routine,
        actual: Vec<Type>,
        result: Type,
        context: &StatementContext,
    ) -> Result<Compiled, Error> {
        let (mut provided, mut parameters, mut implicit) = (Vec::new(), Vec::new(), Vec::new());
        for (parameter, actual) in routine.parameters.iter().zip(actual) {
            let (ty, domain) = parameter.ty.resolved(&context.catalog).unwrap_or((actual, None));
            let declared = DeclaredType { ty, domain };
            parameters.push(declared.parameter(parameter.name.as_deref().unwrap_or_default()));
            provided.push(declared);
        }
        let has_out_parameters = routine.outputs().next().is_some();
        if routine.result.polymorphic().is_some() && !has_out_parameters {
            let declared = DeclaredType::plain(result);
            implicit.push(declared.parameter("$0"));
            provided.push(declared);
        }
        let kind = match routine.kind {
            ddl::RoutineKind::Procedure => RoutineKind::Procedure,
            _ => RoutineKind::Function,
        };
        let signature = Signature {
            returns_void: routine.result == SignatureType::BuiltIn(Type::Void),
            returns_set: routine.returns_set,
            has_out_parameters,
            parameters: &parameters,
            implicit: &implicit,
            ..signature_without_parameters(&routine.name, kind, context)
        };
        let slots = || 0..routine.parameters.len();
        Ok(Compiled {
            name: routine_signature(context, routine)?,
            inputs: slots().filter(|slot| routine.parameters[*slot].mode.is_input()).collect(),
            outputs: slots().filter(|slot| routine.parameters[*slot].mode.is_output()).collect(),
            returns_outputs_as_record: returns_outputs_as_record(routine),
            ..Compiled::new(body_of(routine)?, &signature, provided, context)?
        })
    }

    pub(super) fn of_trigger(routine: &Routine, row_type: Type, context: &StatementContext) -> Result<Compiled, Error> {
        let provided = TRIGGER_VARIABLES.map(|name| {
            DeclaredType::plain(match name {
                "new" | "old" => Type::RECORD,
                "tg_when" | "tg_level" | "tg_op" => Type::Text,
                "tg_relid" => Type::Oid,
                "tg_nargs" => Type::Int32,
                "tg_argv" => Type::Text.array(),
                _ => Type::Name,
            })
        });
        let implicit = Vec::from_iter(provided.iter().zip(TRIGGER_VARIABLES).map(|(ty, name)| ty.parameter(name)));
        let signature = signature_without_parameters(&routine.name, RoutineKind::Trigger, context);
        let body = body_of(routine)?;
        let folded = body.to_ascii_lowercase();
        // An identifier with Unicode escapes (`U&"..."`) could name any of the trigger variables.
        let may_be_used = |slot: &Slot| folded.contains(TRIGGER_VARIABLES[*slot]) || folded.contains("u&\"");
        Ok(Compiled {
            name: routine_signature(context, routine)?,
            inputs: (0..TRIGGER_VARIABLES.len()).filter(may_be_used).collect(),
            row_type,
            ..Compiled::new(body, &Signature { implicit: &implicit, ..signature }, provided.into(), context)?
        })
    }

    pub(super) fn of_block(code: &str, context: &StatementContext) -> Result<Compiled, Error> {
        let signature = signature_without_parameters("inline_code_block", RoutineKind::DoBlock, context);
        Compiled::new(code, &signature, Vec::new(), context)
    }

    /// `declared` has the types of the parameters and the implicit variables.
    fn new(
        body: &str,
        signature: &Signature<'_>,
        mut declared: Vec<DeclaredType>,
        context: &StatementContext,
    ) -> Result<Compiled, Error> {
        let program = plpgsql::parse(body, signature).map_err(|error| error.within_query(body, 0))?;
        for sql in &program.sql {
            refuse_statement(&sql.parsed.statement).map_err(|error| error.at(sql.position).within_query(body, 0))?;
        }
        declared.push(DeclaredType::plain(Type::Bool));
        for variable in &program.variables[declared.len()..] {
            let near = |error: Error| {
                let (name, line) = (signature.name, variable.line);
                error.with_context(format!("compilation of PL/pgSQL function \"{name}\" near line {line}"))
            };
            let ty = variable_type(variable, &declared, context).map_err(near)?;
            check_collation(variable, &ty, context.database.default_collation().is_some()).map_err(near)?;
            declared.push(ty);
        }
        let setting = |name| context.settings.get(name).unwrap_or_default();
        let conflict = match setting("plpgsql.variable_conflict").as_str() {
            "use_variable" => VariableConflict::UseVariable,
            "use_column" => VariableConflict::UseColumn,
            _ => VariableConflict::Error,
        };
        let embedded = |sql: &plpgsql::Sql| Embedded {
            statement: NestedStatement::new(sql.parsed.clone()),
            text: sql.text.as_str().into(),
        };
        Ok(Compiled {
            name: signature.name.to_owned(),
            declared,
            collation: None,
            embedded: program.sql.iter().map(embedded).collect(),
            inputs: Vec::new(),
            outputs: Vec::new(),
            returns_outputs_as_record: false,
            row_type: Type::RECORD,
            conflict: program.variable_conflict.unwrap_or(conflict),
            print_strict_params: program.print_strict_params.unwrap_or(setting("plpgsql.print_strict_params") == "on"),
            conversions: Mutex::default(),
            program,
        })
    }
}

fn returns_outputs_as_record(routine: &Routine) -> bool {
    routine.outputs().count() > usize::from(routine.kind == ddl::RoutineKind::Function)
}

pub(super) fn is_transaction_command(statement: &Statement) -> bool {
    use Statement::{Begin, Commit, Release, Rollback, RollbackTo, Savepoint};
    matches!(statement, Begin(..) | Commit { .. } | Rollback { .. } | Savepoint(_) | Release(_) | RollbackTo(_))
}

/// Fails with 0A000 for statements that need the client or its session, or that control the transaction.
pub(super) fn refuse_statement(statement: &Statement) -> Result<(), Error> {
    let message = match statement {
        Statement::Copy(_) => "cannot COPY to/from client in PL/pgSQL",
        _ if is_transaction_command(statement) => "unsupported transaction command in PL/pgSQL",
        Statement::SetTransaction { .. } | Statement::SetSnapshot(_) => "SET TRANSACTION is not supported in PL/pgSQL",
        Statement::Discard(_) => "DISCARD and CLOSE ALL are not supported in PL/pgSQL",
        Statement::Prepare { .. } | Statement::Deallocate(_) => "prepared statements are not supported in PL/pgSQL",
        _ => return Ok(()),
    };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

fn variable_type(
    variable: &Variable,
    earlier: &[DeclaredType],
    context: &StatementContext,
) -> Result<DeclaredType, Error> {
    let VariableType::ArrayOf(element) = &variable.ty else {
        return single_type(variable, &variable.ty, earlier, context);
    };
    match single_type(variable, element, earlier, context)? {
        DeclaredType { domain: Some(_), .. } => Err(Error::unsupported("an array of a domain", "Use its base type.")),
        DeclaredType { ty, .. } => Ok(DeclaredType::plain(if ty.element().is_some() { ty } else { ty.array() })),
    }
}

fn single_type(
    variable: &Variable,
    written: &VariableType,
    earlier: &[DeclaredType],
    context: &StatementContext,
) -> Result<DeclaredType, Error> {
    Ok(match written {
        VariableType::ArrayOf(_) => return Err(Error::internal("the element of an array type is an array")),
        VariableType::Provided | VariableType::OfValue => DeclaredType::plain(Type::Unknown),
        VariableType::Record => DeclaredType::plain(Type::RECORD),
        VariableType::Refcursor => DeclaredType::plain(Extended::Refcursor.ty()),
        VariableType::Named(ty @ (Type::Void | Type::Unknown)) => {
            let message = format!("variable \"{}\" has pseudo-type {}", variable.name, ty.plain_name());
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        VariableType::Named(ty) => match context.binder().catalog_type(ty)? {
            Some(found) => {
                DeclaredType { ty: found.value_type(), domain: found.domain().map(|domain| domain.shape.id) }
            }
            None => DeclaredType::plain(ty.clone()),
        },
        VariableType::OfVariable(slot, fields) => {
            fields.iter().try_fold(earlier[*slot].clone(), |row, field| field_type(&row.ty, field, context))?
        }
        VariableType::OfColumn(parts) => {
            let (relation, column) = parts.split_at(parts.len() - 1);
            field_type(&relation_type(relation, context)?, &column[0], context)?
        }
        VariableType::RowOf(parts) => DeclaredType::plain(relation_type(parts, context)?),
    })
}

fn field_type(row: &Type, name: &str, context: &StatementContext) -> Result<DeclaredType, Error> {
    let mut fields = row.fields().unwrap_or_default().iter().zip(context.catalog.field_domains(row));
    match fields.find(|(field, _)| field.name == name) {
        Some((field, (_, domain))) => Ok(DeclaredType { ty: field.ty.clone(), domain }),
        None => Err(Error::syntax(format!("invalid type name \"{}.{name}%TYPE\"", row.plain_name()))
            .with_detail(format!("There is no column \"{name}\"."))),
    }
}

/// The row type of a table, a view, a system table or a composite type.
fn relation_type(parts: &[String], context: &StatementContext) -> Result<Type, Error> {
    let missing = || Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", parts.join(".")));
    let (schema, name) = match parts {
        [name] => (None, name),
        [schema, name] => (Some(schema.as_str()), name),
        [database, schema, name] if database == context.database() => (Some(schema.as_str()), name),
        _ => return Err(missing()),
    };
    let (catalog, path) = (&context.catalog, context.search_path()?);
    if let Some(schema) = schema.filter(|schema| catalog.schema_oid(schema).is_none()) {
        return Err(undefined_schema(schema));
    }
    path.require_usage(catalog, schema)?;
    match resolve(catalog, &path, schema, name) {
        Some(Resolved::System(table)) => {
            Ok(Type::record(table.columns().into_iter().map(|(name, ty)| Field::new(name, ty)).collect()))
        }
        _ => {
            let found = catalog.find_type(&path, schema, name, &mut Vec::new()).ok();
            found.map(|found| found.value_type()).filter(Type::is_record).ok_or_else(missing)
        }
    }
}

/// Refuses a variable that is declared with another order than the default, which release 0.4 could not run.
fn check_collation(variable: &Variable, declared: &DeclaredType, has_icu_default: bool) -> Result<(), Error> {
    let Some(name) = variable.collation.last() else { return Ok(()) };
    if !declared.ty.element().unwrap_or(&declared.ty).is_string() {
        let message = format!("collations are not supported by type {}", declared.ty.plain_name());
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
    }
    if name == "default" || (is_byte_order(name) && !has_icu_default) {
        return Ok(());
    }
    if is_byte_order(name) {
        let hint = "Write COLLATE in the expressions that use it.";
        return Err(Error::unsupported("a variable in byte order under a default collation", hint));
    }
    require_icu_collation(name)?;
    Err(Error::unsupported("a variable with an ICU collation", "Write COLLATE in the expressions that use it."))
}
