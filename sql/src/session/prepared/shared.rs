//! One plan for simple queries that differ only in constants.
//!
//! Such a query runs the plan of its [`Shape`], with its constants as the parameters, and is not even parsed. That is
//! only a short cut for short statements. After any error, and wherever the constants might give a better plan, the
//! query is parsed and planned as it was written. Errors of planning therefore always come from the client's text.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::CompiledStatement;
use super::shape::Shape;
use crate::cast::{CastContext, resolve_cast};
use crate::context::EvalContext;
use crate::error::Error;
use crate::exec::StatementContext;
use crate::logical::expression::Scope;
use crate::parse::{Parsed, Source};
use crate::plan::Plan;
use crate::session::Session;
use crate::settings::PlanCacheMode;
use crate::types::{Category, Type};
use crate::value::Value;

/// The statement of a shape.
#[derive(Debug)]
pub(super) struct SharedStatement {
    statement: CompiledStatement,
    /// That of one query with this shape. All have the same fingerprint.
    source: Source,
    /// Planning has failed, which it would probably do again.
    has_failed: AtomicBool,
    /// The executions that have used its plans.
    uses: AtomicU64,
}

/// A query that has the shape of a [`SharedStatement`].
#[derive(Debug)]
pub(super) struct SharingQuery {
    shared: Arc<SharedStatement>,
    text: Box<str>,
    constants: Vec<Value>,
}

impl SharedStatement {
    /// For the `shape` of the query `sql`; `None` if it cannot be shared.
    pub(super) fn new(shape: &Shape, sql: &str, database: &str) -> Option<Arc<SharedStatement>> {
        let parse = |text: &str| super::parse_single(text, database).ok().flatten();
        let (written, parsed) = (parse(sql)?, parse(&shape.text)?);
        (parsed.statement.is_query_or_dml() && parsed.positions.as_of().is_empty()).then(|| {
            Arc::new(SharedStatement {
                statement: CompiledStatement::new(parsed, &shape.parameter_types()),
                source: written.source.with_other_constants(statement_text(sql)),
                has_failed: AtomicBool::new(false),
                uses: AtomicU64::new(0),
            })
        })
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.has_failed.load(Ordering::Relaxed)
    }

    /// The statement for a query of this shape. It has the shape's syntax tree, which tells the kind of statement.
    pub(super) fn for_query(self: Arc<Self>, sql: &str, constants: Vec<Value>) -> CompiledStatement {
        let source = Arc::new(self.source.with_other_constants(statement_text(sql)));
        let Parsed { statement, positions, .. } = &self.statement.parsed;
        let parsed = Parsed { statement: statement.clone(), positions: positions.clone(), source };
        CompiledStatement {
            counters: self.statement.counters.clone(),
            sharing: Some(SharingQuery { shared: self, text: sql.into(), constants }),
            ..CompiledStatement::new(parsed, &[])
        }
    }
}

/// A text with one statement, without the blanks and the semicolon around that.
fn statement_text(sql: &str) -> &str {
    sql.trim().trim_end_matches(';').trim_end()
}

/// The value of a constant for a parameter of type `ty`; `None` if that might differ from the value of the literal.
fn parameter_value(constant: &Value, ty: &Type, context: &dyn EvalContext) -> Option<Value> {
    let is_plain = match ty {
        _ if !matches!(constant, Value::Text(_)) => return Some(constant.clone()),
        Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Bytea | Type::Uuid | Type::Bool => true,
        Type::Int16 | Type::Int32 | Type::Int64 | Type::Float4 | Type::Float8 | Type::Numeric(_) => true,
        Type::Date | Type::Timestamp(_) | Type::TimestampTz(_) => true,
        _ => *ty == Type::JSON || *ty == Type::JSONB || ty.category() == Category::Enum,
    };
    let cast = is_plain.then(|| resolve_cast(&Type::Unknown, ty, CastContext::Implicit).ok())??;
    cast.apply(context, constant.clone()).ok()
}

impl SharingQuery {
    /// The query as it was written.
    ///
    /// # Errors
    /// The parser's errors.
    pub(super) fn parse(&self, database: &str) -> Result<Parsed, Error> {
        super::parse_single(&self.text, database)?.ok_or_else(|| Error::internal("a shared query has no statement"))
    }

    /// The shared plan and the values of its parameters; `None` if the query must be planned as it was written.
    pub(super) fn plan(&self, context: &StatementContext) -> Option<(Arc<Plan>, Vec<Value>)> {
        let SharedStatement { statement, has_failed, uses, .. } = &*self.shared;
        let is_enabled = context.settings.shares_plans() && context.settings.plan_cache_mode() == PlanCacheMode::Auto;
        if !is_enabled || !self.shared.is_usable() {
            return None;
        }
        let Ok(generic) = statement.plan(&context.catalog, context, &[]) else {
            has_failed.store(true, Ordering::Relaxed);
            return None;
        };
        if generic.parameters.len() != self.constants.len()
            || !generic.may_stand_for_constants()
            || !generic.may_be_short()
        {
            return None;
        }
        let values = self.constants.iter().zip(&generic.parameters).map(|(it, ty)| parameter_value(it, ty, context));
        let values = values.collect::<Option<Vec<Value>>>()?;
        let plan = statement.plan_for_values(generic, &values, context, &[]).ok()?;
        if !plan.is_short() || !plan.can_store(&Scope { parameters: &values, ..Scope::of(context) }) {
            return None;
        }
        uses.fetch_add(1, Ordering::Relaxed);
        Some((plan, values))
    }
}

impl Session {
    /// The number of times that simple queries have run one of the shared plans that are now cached.
    pub fn shared_plan_uses(&self) -> u64 {
        let shared = self.cache.shapes.values().filter_map(|entry| entry.value.as_ref());
        shared.map(|shared| shared.uses.load(Ordering::Relaxed)).sum()
    }
}
