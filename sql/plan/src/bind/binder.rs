//! The binder's state while it binds one statement, and the resolution of columns, parameters and casts.
//!
//! PostgreSQL's rules: string literals and untyped parameters are `unknown` until an operator, a function or a column
//! gives them a type; a parameter keeps the first type it gets.

use std::sync::Arc;

use sqlparser::ast;
use sqlparser::tokenizer::Location;

use super::chains::ChainDepth;
use super::expressions::conjunct_order::move_safe_first;
use super::init_calls::Laziness;
use super::level::Level;
use super::mode::BindMode;
use super::name_hints::column_hint;
use super::name_scope::{Clause, NameScope};
use super::names::as_table;
use super::outputs::{Dependencies, Recorded};
use super::state::{CteBinding, InlinedCopies, ParameterDomains, RowLiterals, UntypedColumns, ViewState};
pub use super::typed_expr::TypedExpr;
use super::typed_expr::{Collation, Declaration};
use crate::cast::{CastContext, resolve_cast};
use crate::catalog::{Catalog, Sequence, Table, user_type_of};
use crate::context::EvalContext;
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::logical::corrections::parses_identically;
use crate::logical::cte::MaterializedCte;
use crate::logical::effects::Effects;
use crate::logical::expression::Expr;
use crate::logical::init_plan::BoundInitPlan;
use crate::logical::limits::{admit_copy, check_limits, session_memory};
use crate::logical::target::is_unambiguous;
use crate::parse::qualified::{check_parts, follows_database};
use crate::parse::{Positions, TableName, fold};
use crate::storage::HistoricalSnapshot;
use crate::types::{Category, Extended, Type};
use crate::value::Value;

/// The maximum nesting of expressions. It exceeds the parser's limit, including a chain of operators.
const MAX_DEPTH: usize = 1_200;
/// From this depth on, each step checks that its result could be copied. Nested forms such as BETWEEN double it.
const MEASURED_DEPTH: usize = 8;
/// At lower depths, one in this many steps checks the statement's limits.
const STEPS_PER_CHECK: usize = 64;
/// With less stack left than this, the stack grows.
const STACK_LEFT: usize = 256 << 10;
/// The size of each new stack segment.
const STACK_MORE: usize = 2 << 20;
/// The highest parameter number, as in the protocol.
const MAX_PARAMETERS: usize = 65_535;

/// Binds one statement.
pub struct Binder<'a> {
    // Inputs.
    pub catalog: &'a Arc<Catalog>,
    /// The session, for literals whose meaning depends on it.
    pub context: &'a dyn EvalContext,
    /// The snapshots of the AS OF SYSTEM TIME clauses, in their order.
    pub(crate) as_of_snapshots: &'a [Arc<dyn HistoricalSnapshot>],
    /// The settings under which a prepared statement read its literals, if the session's differ now.
    pub(crate) literal_format: Option<&'a FormatSettings>,

    // The current position in the statement.
    pub(crate) mode: BindMode<'a>,
    /// The query level that is being bound.
    pub level: Level,
    /// The enclosing levels, the outermost first.
    pub outer: Vec<Level>,
    /// The CTEs that can be named here, the innermost last.
    pub(crate) visible_ctes: Vec<CteBinding>,
    pub(crate) views: ViewState,
    pub(crate) chain: ChainDepth,
    depth: usize,

    // Outputs.
    /// The types of the parameters, as far as they are known.
    pub parameters: Vec<Option<Type>>,
    pub(crate) parameter_domains: ParameterDomains,
    pub init_plans: Vec<BoundInitPlan>,
    /// The materialized CTEs of the statement.
    pub(crate) ctes: Vec<MaterializedCte>,
    /// The sequences that the statement uses.
    pub sequences: Vec<Arc<Sequence>>,
    pub(crate) dependencies: Dependencies,
    /// The effects that the text shows. The planner adds those of the finished plan.
    pub(crate) effects: Effects,
    pub(crate) recorded: Recorded,
    /// The statement reads `xmin`, so its scans return row addresses instead of keys.
    pub(crate) reads_xmin: bool,
    /// A parameter that was bound as text has got another type, so the statement must be bound again.
    pub(crate) has_retyped_parameters: bool,

    // Working state.
    pub(crate) laziness: Laziness,
    pub(crate) inlined: InlinedCopies,
    /// The columns of the last bound SELECT that are literals or parameters without a type.
    pub(crate) untyped: UntypedColumns,
    pub(crate) row_literals: Vec<RowLiterals>,
    /// The merged collations of the current node's operands so far.
    pub(crate) operand_collation: Collation,
    /// The columns that SET clauses have named since the last [`Binder::target`], if their table has triggers.
    pub(crate) assigned_columns: std::cell::RefCell<Vec<usize>>,
    /// The number of subqueries in FROM so far that have no alias.
    pub(crate) unnamed_subqueries: u32,
    /// The number of recursive queries and local CTEs so far.
    pub(crate) work_table_count: usize,
    steps: usize,
}

impl<'a> Binder<'a> {
    /// A binder for a statement. `parameters` has the types that the client declared.
    pub fn new(
        catalog: &'a Arc<Catalog>,
        context: &'a dyn EvalContext,
        positions: &'a Positions,
        parameters: &[Option<Type>],
    ) -> Binder<'a> {
        Binder {
            catalog,
            context,
            as_of_snapshots: &[],
            literal_format: None,
            mode: BindMode { positions, ..BindMode::default() },
            level: Level::new(None, Clause::From),
            outer: Vec::new(),
            visible_ctes: Vec::new(),
            views: ViewState::default(),
            chain: ChainDepth::default(),
            depth: 0,
            parameters: parameters.to_vec(),
            parameter_domains: ParameterDomains::new(),
            init_plans: Vec::new(),
            ctes: Vec::new(),
            sequences: Vec::new(),
            dependencies: Dependencies::default(),
            effects: Effects::default(),
            recorded: Recorded::default(),
            reads_xmin: false,
            has_retyped_parameters: false,
            laziness: Laziness::default(),
            inlined: InlinedCopies::default(),
            untyped: UntypedColumns::new(),
            row_literals: Vec::new(),
            operand_collation: Collation::default(),
            assigned_columns: Default::default(),
            unnamed_subqueries: 0,
            work_table_count: 0,
            steps: 0,
        }
    }

    /// The types of all parameters.
    ///
    /// # Errors
    /// 42P18 for one whose type nothing gave.
    pub fn parameter_types(&self) -> Result<Vec<Type>, Error> {
        let typed = |(n, ty): (usize, &Option<Type>)| {
            ty.clone().ok_or_else(|| {
                Error::new(
                    SqlState::INDETERMINATE_DATATYPE,
                    format!("could not determine data type of parameter ${}", n + 1),
                )
            })
        };
        self.parameters.iter().enumerate().map(typed).collect()
    }

    /// `error` with the position of `expr`.
    pub fn locate(&self, error: Error, expr: &ast::Expr) -> Error {
        self.locate_at(error, self.position_of_expr(expr))
    }

    /// `error` with a position, if there is one.
    pub fn locate_at(&self, error: Error, position: Option<u32>) -> Error {
        match position {
            Some(position) => error.at(position),
            None => error,
        }
    }

    /// The position of an expression.
    pub fn position_of_expr(&self, expr: &ast::Expr) -> Option<u32> {
        start_of(expr).and_then(|location| self.mode.positions.at(location))
    }

    /// The position of an identifier.
    pub fn position_of(&self, ident: &ast::Ident) -> Option<u32> {
        self.mode.positions.at(ident.span.start)
    }

    /// A table's name as a statement has it.
    ///
    /// # Errors
    /// As [`TableName::new`].
    pub fn table_name(&self, name: &ast::ObjectName) -> Result<TableName, Error> {
        TableName::new(name, self.mode.positions)
    }

    /// The table of this name; it counts as used.
    ///
    /// # Errors
    /// 42P01.
    pub fn table(&mut self, name: &TableName) -> Result<Arc<Table>, Error> {
        let table = as_table(self.catalog, self.resolve(name)?, name)?.clone();
        self.depend_on_table(&table);
        Ok(table)
    }

    /// Records one use of a table by the statement.
    pub(crate) fn depend_on_table(&mut self, table: &Arc<Table>) {
        if self.dependencies.tables.iter().any(|used| used.id == table.id) {
            self.dependencies.duplicate_tables.push(table.id);
            self.dependencies.implicit_child_tables.retain(|id| *id != table.id);
        } else {
            self.dependencies.tables.push(table.clone());
        }
    }

    /// Binds one level deeper in an expression, within the limits on depth and memory.
    ///
    /// # Errors
    /// 54001 at the maximum depth; the errors of [`check_limits`].
    pub fn recurse<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth >= MAX_DEPTH {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the expression is nested too deeply"));
        }
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_CHECK) {
            check_limits()?;
        }
        self.depth += 1;
        let memory = (self.depth >= MEASURED_DEPTH).then(session_memory);
        // Levels take kilobytes, and the stack of a task is not long.
        let result = stacker::maybe_grow(STACK_LEFT, STACK_MORE, || self.with_own_chain(bind));
        self.depth -= 1;
        if let (Some(before), Ok(_)) = (memory, &result) {
            admit_copy(session_memory().saturating_sub(before))?;
        }
        result
    }

    /// Binds in another scope of the current level.
    pub fn in_scope<T>(&mut self, scope: impl Into<NameScope>, bind: impl FnOnce(&mut Self) -> T) -> T {
        let around = std::mem::replace(&mut self.level.scope, scope.into());
        let bound = bind(self);
        self.level.scope = around;
        bound
    }

    /// Binds in another mode, and then restores the current one.
    pub(crate) fn in_mode<T>(&mut self, mode: BindMode<'a>, bind: impl FnOnce(&mut Self) -> T) -> T {
        let around = std::mem::replace(&mut self.mode, mode);
        let bound = bind(self);
        self.mode = around;
        bound
    }

    /// Binds at `level` in another mode, where no relation or CTE of the statement is visible.
    pub(crate) fn in_own_scope<T>(&mut self, level: Level, mode: BindMode<'a>, bind: impl FnOnce(&mut Self) -> T) -> T {
        use std::mem::{replace, take};
        let levels = (replace(&mut self.level, level), take(&mut self.outer));
        let around = (take(&mut self.visible_ctes), take(&mut self.untyped));
        let bound = self.in_mode(mode, bind);
        ((self.level, self.outer), (self.visible_ctes, self.untyped)) = (levels, around);
        bound
    }

    /// Binds at a new query level, which sees the relations in the current level's scope.
    pub(crate) fn nested<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        self.outer.push(std::mem::replace(&mut self.level, Level::new(None, Clause::From)));
        let bound = bind(self);
        self.level = self.outer.pop().expect("it was pushed above");
        bound
    }

    /// A column, or a routine's variable, by its name, perhaps qualified.
    ///
    /// # Errors
    /// 42703, 42P01 for an unknown qualifier, 0A000 for a column of an outer query.
    pub fn column(&mut self, parts: &[ast::Ident]) -> Result<TypedExpr, Error> {
        if let Some(inlined) = self.inlined_arguments() {
            return self.column_or_argument(&inlined, parts);
        }
        match self.visible_variables() {
            Some(variables) => self.column_or_variable(variables, parts),
            None => self.relation_column(parts),
        }
    }

    pub(crate) fn relation_column(&mut self, parts: &[ast::Ident]) -> Result<TypedExpr, Error> {
        let position = parts.first().and_then(|first| self.position_of(first));
        let mut names: Vec<String> = parts.iter().map(fold).collect();
        if matches!(parts, [table, _] if follows_database(table)) {
            names.insert(0, self.context.database().to_owned());
        }
        check_parts(&names, 3).map_err(|error| error.located(position))?;
        let (qualifier, name) = match &names[..] {
            [name] => (None, name),
            [table, name] => (Some((None, table)), name),
            [schema, table, name] => (Some((Some(schema), table)), name),
            _ => return Err(Error::internal("a column reference has no name")),
        };
        if let Some(found) = self.level.find(qualifier, name, position).map_err(|e| self.locate_at(e, position))? {
            return Ok(found);
        }
        let alias = qualifier.map(|(_, table)| table);
        if let Some(found) = self.system_column(0, alias, name, position)? {
            return Ok(found);
        }
        for (levels, outer) in (1..).zip((0..self.outer.len()).rev()) {
            let found = match self.outer[outer].find(qualifier, name, position)? {
                None => self.system_column(levels, alias, name, position)?,
                found => found,
            };
            let Some(mut found) = found else { continue };
            found.expr.increment_levels(0, levels);
            found.expr.columns_to_outer(levels);
            return Ok(found);
        }
        if let Some(row) =
            self.whole_row(qualifier.map(|(_, schema)| schema), name, position).filter(|_| names.len() < 3)
        {
            return Ok(row);
        }
        if self.mode.is_in_default {
            let message = format!("cannot use column reference \"{name}\" in a DEFAULT expression or partition bound");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Write a string in single quotes. To compute a column from others, use GENERATED."));
        }
        let refusal = match qualifier {
            Some((schema, table)) if !self.level.is_visible(schema, table) => self.no_from_entry(table),
            Some((_, table)) => Error::new(SqlState::UNDEFINED_COLUMN, format!("column {table}.{name} does not exist")),
            None => Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")),
        };
        // The relations that a name may refer to here.
        let levels = std::iter::once(&self.level).chain(&self.outer);
        let visible = levels.flat_map(|level| level.relations.get(level.visible()).unwrap_or_default());
        let table = qualifier.map(|(_, table)| table.as_str());
        let refusal = match column_hint(name, table, visible) {
            Some(hint) if refusal.code == SqlState::UNDEFINED_COLUMN => refusal.with_hint(hint),
            _ => refusal,
        };
        Err(self.locate_at(refusal, position))
    }

    /// `$n`.
    ///
    /// # Errors
    /// 42601 for other placeholders, 42P02 for a number out of range.
    pub fn parameter(&mut self, text: &str) -> Result<TypedExpr, Error> {
        let number: usize = text
            .strip_prefix('$')
            .and_then(|digits| digits.parse().ok())
            .ok_or_else(|| Error::syntax(format!("syntax error at or near \"{text}\"")))?;
        if number == 0 || number > MAX_PARAMETERS {
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${number}")));
        }
        if let Some(inlined) = self.inlined_arguments() {
            return inlined.numbered(number);
        }
        if let Some(variables) = self.visible_variables() {
            return self.numbered_variable(variables, number);
        }
        if self.parameters.len() < number {
            self.parameters.resize(number, None);
        }
        let ty = self.parameters[number - 1].clone().unwrap_or(Type::Unknown);
        let mut typed = TypedExpr::new(self.with_checked_fields(Expr::Parameter(number - 1), &ty)?, ty);
        if let Some(id) = self.parameter_domains.get(&(number - 1)) {
            typed.declaration = Declaration::Domain(*id);
        }
        Ok(typed)
    }

    /// Converts `typed` to `target` as far as `context` allows. Literals are parsed by the target's rules; untyped
    /// parameters get its type.
    ///
    /// # Errors
    /// 42846 if there is no such cast; the errors of parsing a literal.
    pub fn coerce(&mut self, mut typed: TypedExpr, target: &Type, context: CastContext) -> Result<Expr, Error> {
        self.read_row_literals(&typed, target)?;
        self.fix_prepared_fields(&mut typed.expr, target);
        let keeps_type = typed.ty == *target;
        let converted = self.convert(typed, target, context)?;
        if keeps_type { Ok(converted) } else { self.with_checked_fields(converted, target) }
    }

    /// As [`Binder::coerce`], without checking the domains of a record's fields.
    fn convert(&mut self, typed: TypedExpr, target: &Type, context: CastContext) -> Result<Expr, Error> {
        let TypedExpr { expr, mut ty, at, .. } = typed;
        self.catalog.require_same_attributes(&ty, target)?;
        self.dependencies.shows_catalog |= matches!(target, Type::Regclass | Type::Regtype) || target.is_named_oid();
        if matches!(ty, Type::Unknown) {
            match expr {
                Expr::Constant(Value::Null) => return Ok(expr),
                Expr::Constant(value) => {
                    let cast = resolve_cast(&Type::Unknown, target, context)?;
                    let is_ambiguous = || !is_unambiguous(&cast, &Expr::Constant(value.clone()));
                    let value = self.as_prepared(&value, target).filter(|_| is_ambiguous()).unwrap_or(value);
                    let read = match cast.apply(self.context, value.clone()) {
                        // Refusing a stored literal that its release accepted would stop all writes to the table.
                        Err(error) if self.mode.binds_stored_text => {
                            let read = Semantics::default().apply(|| cast.apply(self.context, value));
                            return read.map(Expr::Constant).map_err(|_| self.locate_at(error, at));
                        }
                        read => read.map_err(|error| self.locate_at(error, at))?,
                    };
                    if let (true, Some(at)) = (self.mode.records_literals, at)
                        && matches!(
                            target.element().unwrap_or(target).category(),
                            Category::DateTime | Category::Timespan | Category::Range | Category::Multirange
                        )
                        && !(is_unambiguous(&cast, &Expr::Constant(value.clone()))
                            && value
                                .as_str()
                                .is_some_and(|text| parses_identically(text, target, self.context.grid_semantics())))
                    {
                        self.recorded.literals.push((at, read.clone()));
                    }
                    if let (true, Some(at), Some(_)) = (self.mode.records_literals, at, user_type_of(&read)) {
                        self.recorded.literals.push((at, read.clone()));
                    }
                    if *target == Extended::JsonPath.ty() {
                        self.require_level_to_store(read.feature_level(), "this JSON path")?;
                    }
                    self.record_named_object(at, &value, &read, target);
                    return Ok(if cast.is_immutable() {
                        Expr::Constant(read)
                    } else {
                        Expr::Cast(Box::new((cast, Expr::Constant(value))))
                    });
                }
                Expr::Parameter(n) => {
                    // Used twice before its type was known: the first use has resolved it.
                    ty = self.parameters[n]
                        .get_or_insert_with(|| match target {
                            // A relation's name is looked up among the tables that the statement sees, which are not
                            // yet known when the parameter values arrive.
                            Type::Unknown | Type::Regclass => Type::Text,
                            Type::Regtype if context == CastContext::Explicit => Type::Text,
                            Type::Extended(Extended::Regconfig, _)
                                if context == CastContext::Explicit
                                    && self.catalog.text_search_objects().next().is_some() =>
                            {
                                Type::Text
                            }
                            target if target.is_named_oid() => Type::Text,
                            target => target.base(),
                        })
                        .clone();
                }
                _ => ty = Type::Text,
            }
        }
        if ty == *target || matches!(target, Type::Unknown) {
            return Ok(expr);
        }
        if let Some(cast) = self.user_cast(&ty, target, context) {
            return self.apply_user_cast(cast, TypedExpr::new(expr, ty), target, context);
        }
        // The name may be that of a configuration which another gateway has just created.
        self.dependencies.shows_catalog |= ty.is_string() && *target == Extended::Regconfig.ty();
        let mut cast = resolve_cast(&ty, target, context)?;
        if cast.is_identity() {
            return Ok(expr);
        }
        if matches!(self.level.scope.clause, Clause::Index | Clause::Generation) {
            cast = cast.with_iso_dates();
        }
        // A constant is converted once. One that does not fit is left for the rows that need it.
        if let (Expr::Constant(value), true) = (&expr, cast.is_immutable())
            && let Ok(converted) = cast.apply(self.context, value.clone())
        {
            return Ok(Expr::Constant(converted));
        }
        Ok(Expr::Cast(Box::new((cast, expr))))
    }

    /// Converts what is still unknown to text, as the result of a query must be.
    ///
    /// # Errors
    /// None for literals and parameters.
    pub fn resolve_unknown(&mut self, typed: TypedExpr) -> Result<TypedExpr, Error> {
        if !matches!(typed.ty, Type::Unknown) {
            return Ok(typed);
        }
        if let Expr::Parameter(n) = typed.expr
            && let Some(ty) = self.parameters[n].clone()
        {
            return Ok(TypedExpr { ty, ..typed });
        }
        let collation = typed.collation.clone();
        Ok(TypedExpr {
            collation,
            ..TypedExpr::new(self.coerce(typed, &Type::Text, CastContext::Implicit)?, Type::Text)
        })
    }

    /// Converts to boolean, for WHERE and similar clauses.
    ///
    /// # Errors
    /// 42804.
    pub fn condition(&mut self, typed: TypedExpr, clause: &str) -> Result<Expr, Error> {
        match typed.ty {
            Type::Bool => Ok(typed.expr),
            Type::Unknown => self.coerce(typed, &Type::Bool, CastContext::Implicit),
            other => Err(Error::new(
                SqlState::DATATYPE_MISMATCH,
                format!("argument of {clause} must be type boolean, not type {}", other.plain_name()),
            )),
        }
    }

    /// Binds a condition.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn bind_condition(&mut self, expr: &ast::Expr, scope: impl Into<NameScope>) -> Result<Expr, Error> {
        self.in_scope(scope, |binder| {
            let typed = binder.expression(expr)?;
            let clause = binder.level.scope.clause;
            let mut bound = binder.condition(typed, clause.name()).map_err(|error| binder.locate(error, expr))?;
            if matches!(clause, Clause::Where | Clause::Join) {
                binder.hoist_calls(&mut bound);
            }
            if clause == Clause::Where {
                binder.look_up_by_ctid(&mut bound)?;
                move_safe_first(&mut bound);
            }
            Ok(bound)
        })
    }

    /// Converts for storing into a column.
    ///
    /// # Errors
    /// 42804 with PostgreSQL's message.
    pub fn assign(&mut self, typed: TypedExpr, name: &str, target: &Type) -> Result<Expr, Error> {
        let from = typed.ty.clone();
        self.coerce(typed, target, CastContext::Assignment).map_err(|error| {
            if error.code != SqlState::CANNOT_COERCE {
                return error;
            }
            let message = format!(
                "column \"{name}\" is of type {} but expression is of type {}",
                target.plain_name(),
                from.plain_name()
            );
            Error::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression.")
        })
    }
}

/// The expression inside any parentheses.
pub fn strip_parentheses(mut expr: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// Where an expression begins, found along its left side without recursion.
fn start_of(mut expr: &ast::Expr) -> Option<Location> {
    loop {
        expr = match expr {
            ast::Expr::BinaryOp { left, .. } | ast::Expr::AnyOp { left, .. } | ast::Expr::AllOp { left, .. } => left,
            ast::Expr::Nested(inner)
            | ast::Expr::IsNull(inner)
            | ast::Expr::IsNotNull(inner)
            | ast::Expr::IsTrue(inner)
            | ast::Expr::IsNotTrue(inner)
            | ast::Expr::IsFalse(inner)
            | ast::Expr::IsNotFalse(inner)
            | ast::Expr::IsUnknown(inner)
            | ast::Expr::IsNotUnknown(inner)
            | ast::Expr::IsDistinctFrom(inner, _)
            | ast::Expr::IsNotDistinctFrom(inner, _) => inner,
            ast::Expr::UnaryOp { expr, .. }
            | ast::Expr::Cast { expr, .. }
            | ast::Expr::Between { expr, .. }
            | ast::Expr::In { expr, .. }
            | ast::Expr::Like { expr, .. }
            | ast::Expr::ILike { expr, .. }
            | ast::Expr::SimilarTo { expr, .. }
            | ast::Expr::Extract { expr, .. }
            | ast::Expr::Ceil { expr, .. }
            | ast::Expr::Floor { expr, .. }
            | ast::Expr::Position { expr, .. }
            | ast::Expr::Substring { expr, .. }
            | ast::Expr::Trim { expr, .. }
            | ast::Expr::Overlay { expr, .. }
            | ast::Expr::Collate { expr, .. } => expr,
            ast::Expr::AtTimeZone { timestamp, .. } => timestamp,
            ast::Expr::CompoundFieldAccess { root, .. } => root,
            ast::Expr::Interval(interval) => &interval.value,
            ast::Expr::Identifier(ident) => return Some(ident.span.start),
            ast::Expr::CompoundIdentifier(parts) => return parts.first().map(|ident| ident.span.start),
            ast::Expr::Value(value) => return Some(value.span.start),
            ast::Expr::TypedString(typed) => return Some(typed.value.span.start),
            ast::Expr::Function(function) => {
                return function.name.0.first().and_then(|part| part.as_ident()).map(|ident| ident.span.start);
            }
            ast::Expr::Case { case_token, .. } => return Some(case_token.0.span.start),
            ast::Expr::Subquery(query) | ast::Expr::Exists { subquery: query, .. } => match &*query.body {
                ast::SetExpr::Select(select) => return Some(select.select_token.0.span.start),
                _ => return None,
            },
            ast::Expr::Tuple(parts) => parts.first()?,
            ast::Expr::Array(array) => array.elem.first()?,
            ast::Expr::GroupingSets(sets) | ast::Expr::Cube(sets) | ast::Expr::Rollup(sets) => sets.first()?.first()?,
            _ => return None,
        };
    }
}
