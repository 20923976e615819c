//! The body of a routine in LANGUAGE sql: its statements, its parameters as they see them, and the checks at creation.
//!
//! Names in a body in a string are resolved at each call. An SQL-standard body is stored with the schema of every
//! relation, routine and user-defined type, so the caller's search path does not affect it. From feature level 4 on it
//! also has [pinned names](definition).

pub mod definition;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use definition::Definition;

use crate::bind::routine_result::{ResultRule, ResultType};
use crate::bind::variables::{RoutineScope, Variables};
use crate::bind::views::pinned::with_oids;
use crate::catalog::definition::qualified_name;
use crate::catalog::{Address, Catalog, PinnedNames, Routine};
use crate::context::{EvalContext, RoutineCall};
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, listed_operators};
use crate::parse::ddl::{RoutineBody, RoutineKind, is_temporary_schema};
use crate::parse::qualify::{with_operator_schemas, with_schemas};
use crate::parse::{Parsed, Statement, parse_in};
use crate::plan::Plan;
use crate::types::{Field, Type};
use crate::value::Value;
use crate::virtual_tables::relation_name;

/// `RETURN expression` runs as a query. Both words are of the same length.
const RETURN: &str = "RETURN";
const SELECT: &str = "SELECT";

/// One statement of a body.
#[derive(Debug)]
pub struct BodyStatement {
    pub parsed: Parsed,
    /// The text that its positions refer to.
    pub text: Arc<str>,
}

/// The input parameters of one call. A column hides a parameter of the same name.
#[derive(Clone, Copy)]
pub struct Parameters<'a> {
    routine: &'a Routine,
    types: &'a [Type],
    values: &'a [Value],
    collation: Option<&'a Arc<str>>,
    /// The pinned names of the statement that is being bound.
    names: Option<&'a Arc<PinnedNames>>,
    /// While a new SQL-standard body is bound: the schema of the unqualified name at each position.
    found: Option<&'a Mutex<BTreeMap<u32, String>>>,
    is_only_checked: bool,
}

impl<'a> Parameters<'a> {
    /// `values` may be empty if no statement is going to run.
    pub fn new(routine: &'a Routine, types: &'a [Type], values: &'a [Value]) -> Parameters<'a> {
        Parameters { routine, types, values, collation: None, names: None, found: None, is_only_checked: false }
    }

    /// The parameters of a call that is about to run.
    pub fn of_call(call: &'a RoutineCall, values: &'a [Value]) -> Parameters<'a> {
        Parameters {
            collation: call.collation.as_ref(),
            ..Parameters::new(&call.routine, &call.argument_types, values)
        }
    }

    /// As the statement with this index sees them.
    #[must_use]
    pub fn in_statement(self, index: usize) -> Parameters<'a> {
        Parameters { names: self.routine.names.get(index), ..self }
    }

    fn named(&self, name: &str) -> Option<usize> {
        self.routine.inputs().position(|parameter| parameter.name.as_deref() == Some(name))
    }

    fn numbered(&self, name: &str) -> Option<usize> {
        name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1).filter(|slot| *slot < self.types.len())
    }
}

impl Variables for Parameters<'_> {
    fn resolve(&self, parts: &[String]) -> Option<(usize, usize)> {
        let first = parts.first()?;
        let routine = self.names.map_or(&self.routine.name, |names| &names.routine);
        match parts.get(1).filter(|_| first == routine).and_then(|name| self.named(name)) {
            Some(slot) => Some((slot, 2)),
            None => Some((self.numbered(first).or_else(|| self.named(first))?, 1)),
        }
    }

    fn ty(&self, slot: usize) -> Type {
        self.types[slot].clone()
    }

    fn value(&self, slot: usize) -> Value {
        self.values.get(slot).cloned().unwrap_or(Value::Null)
    }

    fn call_collation(&self) -> Option<&Arc<str>> {
        self.collation
    }

    fn has_qualified_names(&self) -> bool {
        self.found.is_none() && is_standard(self.routine)
    }

    fn pinned_names(&self) -> Option<&Arc<PinnedNames>> {
        self.names
    }

    fn is_only_checked(&self) -> bool {
        self.is_only_checked
    }

    fn found_on_path(&self, position: Option<u32>, schema: &str) {
        if let Some(found) = self.found {
            found.lock().insert(position.unwrap_or(0), schema.to_owned());
        }
    }
}

fn is_standard(routine: &Routine) -> bool {
    !matches!(routine.body, RoutineBody::Text(_))
}

/// The text with `SELECT` in place of a leading `RETURN`.
fn as_query(text: &str) -> String {
    match text.split_at_checked(RETURN.len()) {
        Some((word, rest)) if word.eq_ignore_ascii_case(RETURN) => format!("{SELECT}{rest}"),
        _ => text.to_owned(),
    }
}

/// The text of each statement of an SQL-standard body, or of a whole body in a string.
fn texts(body: &RoutineBody) -> Vec<String> {
    match body {
        RoutineBody::Text(text) => vec![text.clone()],
        RoutineBody::Return(expression) => vec![format!("{SELECT} {expression}")],
        RoutineBody::Atomic(statements) => statements.iter().map(|text| as_query(text)).collect(),
    }
}

/// 0A000 for a statement that the body cannot contain.
fn check_allowed(routine: &Routine, parsed: &Parsed) -> Result<(), Error> {
    let statement = &*parsed.statement;
    let command = match statement {
        _ if !parsed.positions.as_of().is_empty() => "AS OF SYSTEM TIME",
        Statement::Begin(_, command) => *command,
        Statement::Commit { .. } => "COMMIT",
        Statement::PrepareTransaction => "PREPARE TRANSACTION",
        Statement::Rollback { .. } | Statement::RollbackTo(_) => "ROLLBACK",
        Statement::Savepoint(_) => "SAVEPOINT",
        Statement::Release(_) => "RELEASE",
        Statement::SetTransaction { .. } | Statement::SetSnapshot(_) => "SET TRANSACTION",
        Statement::Copy(_) => "COPY",
        Statement::Prepare { .. } | Statement::Execute { .. } | Statement::Deallocate(_) => "a prepared statement",
        Statement::Declare(_) | Statement::Fetch(_) => "a cursor",
        Statement::Discard(_) => "DISCARD",
        Statement::Vacuum(_) => "VACUUM",
        Statement::ReindexAll { .. } => "REINDEX",
        Statement::Checkpoint => "CHECKPOINT",
        Statement::Role(statement) => statement.tag,
        Statement::Database(_) => "managing databases",
        Statement::CreateEpoch => "epoch_create()",
        _ if statement.is_query_or_dml() || !is_standard(routine) => return Ok(()),
        _ => {
            let hint = "Write the body as a string constant.";
            return Err(Error::unsupported("a utility statement in an unquoted SQL function body", hint));
        }
    };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{command} is not allowed in an SQL function")))
}

/// Parses the body.
///
/// # Errors
/// 42601; 0A000 for a statement that it cannot contain.
pub fn statements(routine: &Routine, database: &str) -> Result<Vec<BodyStatement>, Error> {
    let mut statements = Vec::new();
    for (index, text) in texts(&routine.body).into_iter().enumerate() {
        let (text, database): (Arc<str>, _) = match routine.names.get(index) {
            Some(names) => (with_oids(&text, names)?.into(), names.database.as_str()),
            None => (text.into(), database),
        };
        for parsed in parse_in(&text, Some(database)).map_err(|error| error.within_query(&text, 0))? {
            check_allowed(routine, &parsed)?;
            statements.push(BodyStatement { parsed, text: text.clone() });
        }
    }
    Ok(statements)
}

/// The conversion of the last statement's rows to `ty`; `None` if the routine returns nothing.
///
/// # Errors
/// 42P13 if the last statement is a utility, or if there is none.
pub fn result_type(
    routine: &Routine,
    ty: &Type,
    statements: &[BodyStatement],
    catalog: &Catalog,
) -> Result<Option<ResultType>, Error> {
    if *ty == Type::Void {
        return Ok(None);
    }
    // The caller of a function checks the domains of its result.
    let (rule, field_domains) = match routine.kind {
        RoutineKind::Function | RoutineKind::Aggregate | RoutineKind::Operator => (ResultRule::Function, Vec::new()),
        RoutineKind::Procedure => {
            (ResultRule::Procedure, routine.outputs().map(|output| output.ty.resolved(catalog)?.1).collect())
        }
    };
    let result = ResultType { ty: ty.clone(), domain: None, field_domains, rule };
    match statements.last() {
        Some(last) if last.parsed.statement.is_query_or_dml() => Ok(Some(result)),
        _ => Err(result.no_rows_error()),
    }
}

/// The types of the inputs and of the result; `None` if they depend on the call.
fn declared_types(routine: &Routine, catalog: &Catalog) -> Option<(Vec<Type>, Type)> {
    let inputs = routine.inputs().map(|input| Some(input.ty.resolved(catalog)?.0)).collect::<Option<_>>()?;
    let mut fields = Vec::new();
    for (n, output) in (1..).zip(routine.outputs()) {
        let name = output.name.clone().unwrap_or_else(|| format!("column{n}"));
        fields.push(Field::new(name, output.ty.resolved(catalog)?.0));
    }
    let is_record = fields.len() > usize::from(routine.kind == RoutineKind::Function);
    Some((inputs, if is_record { Type::record(fields) } else { routine.result.resolved(catalog)?.0 }))
}

/// A statement of a body after binding.
struct Bound {
    text: Arc<str>,
    uses: Vec<Address>,
    /// As [`Parameters::found`].
    found: BTreeMap<u32, String>,
}

/// Binds all statements but the utilities. With `is_new`, names are resolved as the session would resolve them.
fn bind(
    routine: &Routine,
    catalog: &Arc<Catalog>,
    context: &dyn EvalContext,
    is_new: bool,
) -> Result<Vec<Bound>, Error> {
    let statements = statements(routine, context.database())?;
    let Some((types, result)) = declared_types(routine, catalog) else { return Ok(Vec::new()) };
    let (result, count) = (result_type(routine, &result, &statements, catalog)?, statements.len());
    let mut bound = Vec::with_capacity(count);
    for (number, BodyStatement { parsed, text }) in (1..).zip(statements) {
        if !parsed.statement.is_query_or_dml()
            && !matches!(*parsed.statement, Statement::Call(_) | Statement::Explain(_))
        {
            continue;
        }
        let found = Mutex::default();
        let variables = Parameters {
            found: is_new.then_some(&found),
            is_only_checked: true,
            ..Parameters::new(routine, &types, &[]).in_statement(number - 1)
        };
        let scope = RoutineScope { variables: &variables, result: result.as_ref().filter(|_| number == count) };
        let plan = Plan::in_routine(&parsed, catalog, context, scope).map_err(|error| error.within_query(&text, 0))?;
        refuse_outputs(&plan)?;
        let (uses, found) = (plan.nested.map(|nested| nested.uses).unwrap_or_default(), found.lock().clone());
        bound.push(Bound { text, uses, found });
    }
    Ok(bound)
}

/// Checks that a statement does not call a procedure whose results it could not pass on.
///
/// # Errors
/// 0A000.
pub fn refuse_outputs(plan: &Plan) -> Result<(), Error> {
    if plan.call.is_none() || plan.columns.is_none() {
        return Ok(());
    }
    let message = "calling procedures with output arguments is not supported in SQL functions";
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// The other objects that a stored SQL-standard body uses.
///
/// # Errors
/// Name and type errors in the body.
pub fn uses(routine: &Routine, catalog: &Arc<Catalog>, context: &dyn EvalContext) -> Result<Vec<Address>, Error> {
    let used = bind(routine, catalog, context, false)?.into_iter().flat_map(|bound| bound.uses);
    Ok(used.filter(|used| used.object != routine.id).collect())
}

/// The relations among the pinned names of a body. Binding does not report those that are only `regclass` literals.
pub fn pinned_relations(routine: &Routine, catalog: &Catalog) -> Vec<Address> {
    let relations = routine.names.iter().flat_map(|names| &names.relations);
    relations.filter(|it| catalog.object(it.oid).is_some()).map(|it| Address::whole(it.oid)).collect()
}

/// The schema of the user-defined operators with this symbol among `uses`, if every occurrence of the symbol can be
/// given that schema. A built-in symbol may mean both kinds, and has another precedence than `OPERATOR(…)`.
fn operator_schema(symbol: &str, uses: &[Address], catalog: &Catalog) -> Option<String> {
    let routines = uses.iter().filter_map(|used| catalog.routine(used.object));
    let mut schemas = routines.filter(|it| it.kind == RoutineKind::Operator && it.name == symbol).map(|it| &it.schema);
    let first = schemas.next()?;
    let is_built_in = !matches!(BinaryOp::from_symbol(symbol), None | Some(BinaryOp::Other(_)))
        || listed_operators().iter().any(|it| it.name == symbol);
    (!is_built_in && schemas.all(|other| other == first)).then(|| first.name.to_string())
}

/// Checks the body of a new routine, which is in the catalog. An SQL-standard body gets qualified and pinned names, and
/// literals that every session parses identically. The objects that it uses are added to [`Routine::uses`].
///
/// # Errors
/// Syntax, name and type errors in the body; 42P13 for a result of another type; 0A000 for an unsupported statement.
pub fn validate(routine: &mut Routine, catalog: &Arc<Catalog>, context: &dyn EvalContext) -> Result<(), Error> {
    let bound = bind(routine, catalog, context, true).map_err(|error| match error.internal_position {
        Some(_) => error,
        None => error.with_context(format!("SQL function \"{}\"", routine.name)),
    })?;
    let relation = |name: &str| {
        let (schema, name) = relation_name(catalog, context.relation_oid(name).ok()??)?;
        Some(qualified_name(schema, &name))
    };
    let (written, is_expression) = match &mut routine.body {
        RoutineBody::Text(_) => return Ok(()),
        RoutineBody::Return(text) => (std::slice::from_mut(text), true),
        RoutineBody::Atomic(texts) => (&mut texts[..], false),
    };
    for (written, Bound { text, uses, found }) in written.iter_mut().zip(&bound) {
        let qualified = with_schemas(text, found, relation)?;
        let mut qualified = with_operator_schemas(&qualified, &|symbol| operator_schema(symbol, uses, catalog))?;
        if is_expression {
            qualified.replace_range(..=SELECT.len(), "");
        } else if **text != **written {
            qualified.replace_range(..SELECT.len(), RETURN);
        }
        *written = qualified;
    }
    if bind(routine, catalog, context, true)?.iter().any(|bound| !bound.found.is_empty()) {
        let feature = "this form of an unqualified name in an unquoted SQL function body";
        return Err(Error::unsupported(
            feature,
            "Write the schema of each function and relation, and operators as OPERATOR(schema.+).",
        ));
    }
    routine.body = Definition::new(routine, catalog, context).body_with_fixed_literals()?;
    routine.names = Definition::new(routine, catalog, context).current_names()?;
    let mut used = uses(routine, catalog, context)?;
    used.extend(pinned_relations(routine, catalog));
    let is_temporary = |used: &Address| {
        catalog.object(used.object).and_then(|object| object.schema()).is_some_and(|it| is_temporary_schema(&it.name))
    };
    if !is_temporary_schema(&routine.schema.name) && used.iter().any(is_temporary) {
        let feature = "a temporary object in the unquoted body of a permanent routine";
        return Err(Error::unsupported(
            feature,
            "Write the body as a string constant, or create the routine in pg_temp.",
        ));
    }
    routine.uses.extend(used);
    routine.uses.sort_unstable();
    routine.uses.dedup();
    Ok(())
}
