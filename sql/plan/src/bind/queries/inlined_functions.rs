//! Inlines a set-returning SQL function in FROM: its query becomes a subquery, so that conditions can move into it.
//!
//! As in PostgreSQL, that applies to a function whose call has no effect of its own: it is not volatile, strict or
//! SECURITY DEFINER, and has no SET clause. Its arguments must be the same for the whole statement.

use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::collation::Collation;
use crate::bind::expressions::routine_lookup::BoundRoutine;
use crate::bind::level::Level;
use crate::bind::mode::{BindMode, InlinedArguments, Variables};
use crate::bind::name_scope::Clause;
use crate::bind::privileges::CheckedAs;
use crate::bind::routine_result::{ResultRule, ResultType};
use crate::bind::views::pinned::with_oids;
use crate::catalog::Routine;
use crate::error::{Error, SqlState};
use crate::logical::conditions::is_row_independent;
use crate::logical::expression::Expr;
use crate::logical::relational::Node;
use crate::logical::routine_call::is_volatile;
use crate::parse::ddl::{Language, RoutineBody};
use crate::parse::{Parsed, Positions, Statement, fold, parse_in};
use crate::types::Type;
use crate::value::Value;

/// A statement that has expanded this many views and functions calls further functions instead.
const EXPANSIONS_MAX: usize = 200;
/// The same for their nesting.
const DEPTH_MAX: usize = 10;

/// Makes the binder treat a query as part of a routine. Its parameters are in [`BindMode::inlined`] instead.
struct NoVariables {
    is_standard: bool,
}

impl Variables for NoVariables {
    fn resolve(&self, _parts: &[String]) -> Option<(usize, usize)> {
        None
    }

    fn ty(&self, _slot: usize) -> Type {
        Type::Unknown
    }

    fn value(&self, _slot: usize) -> Value {
        Value::Null
    }

    fn has_qualified_names(&self) -> bool {
        self.is_standard
    }
}

/// The statement of a body that has only one.
fn only_statement(routine: &Routine, database: &str) -> Option<Parsed> {
    let (text, database) = match (&routine.body, &routine.names[..]) {
        (RoutineBody::Text(text), _) => (text.clone(), database),
        (RoutineBody::Atomic(texts), [names]) => (with_oids(texts.first()?, names).ok()?, names.database.as_str()),
        _ => return None,
    };
    let [parsed] = <[Parsed; 1]>::try_from(parse_in(&text, Some(database)).ok()?).ok()?;
    parsed.positions.as_of().is_empty().then_some(parsed)
}

impl Binder<'_> {
    fn may_inline(&self, BoundRoutine { call, arguments }: &BoundRoutine) -> bool {
        let (routine, mode, views) = (&call.routine, &self.mode, &self.views);
        let has_effect =
            is_volatile(routine) || routine.is_strict || routine.is_security_definer || !routine.settings.is_empty();
        let declared = routine.parameters.iter().map(|parameter| &parameter.ty).chain([&routine.result]);
        let has_domains = declared.filter_map(|ty| ty.resolved(self.catalog)).any(|(_, domain)| domain.is_some());
        let is_constant =
            |it: &Expr| is_row_independent(it) && !it.is_relational() && it.min_referenced_level().is_none();
        // A definition depends on the function alone, and must be valid even if the function's body is not.
        let is_definition = mode.is_describe_only || mode.fills_materialized_view || mode.records_literals;
        (routine.language == Language::Sql && routine.returns_set && !has_effect && !has_domains)
            && !matches!(call.result_type, Type::Void | Type::Record(None))
            && (arguments.iter().all(is_constant) && !call.argument_types.iter().any(Type::is_record))
            && !(is_definition || views.keeps_calls || mode.invoker.is_some() || mode.as_of.is_some())
            && self.outer.last().is_none_or(|level| level.locked.is_empty())
            && (views.open.len() < DEPTH_MAX && views.expansions < EXPANSIONS_MAX && !views.open.contains(&routine.id))
    }

    /// The rows of the function's query, and the expression that makes a result of each. `None` if it must be called.
    pub(super) fn inlined_function(&mut self, bound: &BoundRoutine) -> Result<Option<(Node, Expr)>, Error> {
        let routine = &bound.call.routine;
        let parsed = self.may_inline(bound).then(|| only_statement(routine, self.context.database())).flatten();
        let Some(Statement::Query(query)) = parsed.as_ref().map(|parsed| &*parsed.statement) else { return Ok(None) };
        if !self.only_reads(bound, query) {
            return Ok(None);
        }
        self.require_execute(routine);
        self.function_query(bound, query).map(Some)
    }

    /// Whether the query is valid, and can neither write nor lock rows. Otherwise it is the call that must fail.
    fn only_reads(&self, BoundRoutine { call, arguments }: &BoundRoutine, query: &ast::Query) -> bool {
        let mut trial = Binder::new(self.catalog, self.context, Positions::NONE, &[]);
        trial.views.keeps_calls = true;
        let unknown = Expr::Coalesce(vec![Expr::Constant(Value::Null)]);
        let bound = BoundRoutine { call: call.clone(), arguments: vec![unknown; arguments.len()] };
        trial.function_query(&bound, query).is_ok()
            && !trial.effects.writes_or_locks()
            && !trial.dependencies.routines.iter().any(|routine| is_volatile(routine))
    }

    fn function_query(&mut self, bound: &BoundRoutine, query: &ast::Query) -> Result<(Node, Expr), Error> {
        let routine = &bound.call.routine;
        self.count_expansion()?;
        let (pinned, is_standard) = (routine.names.first().cloned(), !routine.names.is_empty());
        let values = bound.arguments.iter().zip(&bound.call.argument_types);
        let inlined = InlinedArguments {
            routine: pinned.as_ref().map_or(&routine.name, |names| &names.routine).clone(),
            names: routine.inputs().map(|parameter| parameter.name.clone()).collect(),
            values: values.map(|(value, ty)| (value.clone(), ty.clone())).collect(),
            collation: bound.call.collation.clone(),
        };
        let variables: &'static dyn Variables =
            if is_standard { &NoVariables { is_standard: true } } else { &NoVariables { is_standard: false } };
        let mode = BindMode {
            positions: Positions::NONE,
            variables: Some(variables),
            inlined: Some(Arc::new(inlined)),
            pinned,
            checked_as: CheckedAs::Caller,
            ..BindMode::default()
        };
        self.views.open.push(routine.id);
        let rows =
            self.in_own_scope(Level::new(None, Clause::From), mode, |binder| binder.recurse(|it| it.query(query)));
        self.views.open.pop();
        let (rows, ty) = (rows?, bound.call.result_type.clone());
        let result = ResultType { ty, domain: None, field_domains: Vec::new(), rule: ResultRule::Function };
        let value = self.routine_result(&result, Some(&rows.columns))?;
        Ok((rows.into_node(), value))
    }

    /// The arguments of the inlined function whose query is being bound.
    pub(crate) fn inlined_arguments(&self) -> Option<Arc<InlinedArguments>> {
        self.mode.inlined.clone().filter(|_| !self.mode.binds_stored_text)
    }

    /// A name in the query of an inlined function. A column hides a parameter.
    pub(crate) fn column_or_argument(
        &mut self,
        inlined: &InlinedArguments,
        parts: &[ast::Ident],
    ) -> Result<TypedExpr, Error> {
        let name = match parts {
            [name] => Some(fold(name)),
            [routine, name] if fold(routine) == inlined.routine => Some(fold(name)),
            _ => None,
        };
        let slot = inlined.names.iter().position(|own| own.is_some() && *own == name);
        match (self.relation_column(parts), slot) {
            (Err(error), Some(slot))
                if [SqlState::UNDEFINED_COLUMN, SqlState::UNDEFINED_TABLE].contains(&error.code) =>
            {
                inlined.numbered(slot + 1)
            }
            (column, _) => column,
        }
    }
}

impl InlinedArguments {
    /// `$number`, which counts from 1.
    pub(crate) fn numbered(&self, number: usize) -> Result<TypedExpr, Error> {
        let missing = || Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${number}"));
        let (value, ty) = self.values.get(number - 1).ok_or_else(missing)?;
        let collation = Collation::of_column(self.collation.as_ref()).for_result_type(ty);
        Ok(TypedExpr { collation, ..TypedExpr::new(value.clone(), ty.clone()) })
    }
}
