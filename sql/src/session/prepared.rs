//! Prepared statements, their cached plans, and the session's cache of parsed query texts.

mod shape;
mod shared;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_budget::RetainedMemory;
use xxhash_rust::xxh3::xxh3_64;

use self::shape::Shape;
use self::shared::{SharedStatement, SharingQuery};
use crate::catalog::{Catalog, SearchPath};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::exec::StatementContext;
use crate::exec::prepared::reads_dates_alike;
use crate::format::FormatSettings;
use crate::parse::{Parsed, Statement, parse_in};
use crate::physical::statement::Body;
use crate::plan::{Plan, PlanFor};
use crate::planner::PlanInputs;
use crate::response::Column;
use crate::statistics::Counters;
use crate::storage::HistoricalSnapshot;
use crate::types::Type;
use crate::value::Value;

/// The maximum number of cached simple queries, of their shapes, and of cached prepared statements.
const TEXTS_MAX: usize = 256;
/// A cache with at most this many texts is not cleared when memory is short, because it fits into the memory that every
/// session is guaranteed.
const TEXTS_KEPT_UNDER_PRESSURE: usize = 16;
/// The maximum number of remembered hashes of query texts.
const SEEN_MAX: usize = 4 * TEXTS_MAX;
/// Longer texts are not cached: they usually contain data, and are sent only once.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// One parsed statement with its newest generic plan.
#[derive(Debug)]
pub(super) struct CompiledStatement {
    pub(super) parsed: Parsed,
    /// Parameter types that the client gave.
    pub(super) explicit_types: Vec<Option<Type>>,
    /// The result columns that were described to the client of a prepared statement.
    described_columns: Option<Arc<[Column]>>,
    /// Set for a cursor's query. Each result row then ends with the keys of the stored rows that the query locks.
    pub(super) with_row_keys: bool,
    /// The session's settings at PREPARE, which determine how the statement's literals are parsed.
    pub(super) literal_format: Option<FormatSettings>,
    plan: Mutex<Option<(Arc<Plan>, RetainedMemory)>>,
    times_planned: AtomicU64,
    /// Set for a simple query that may run the plan of its shape. `parsed` then has the syntax tree of the shape.
    sharing: Option<SharingQuery>,
    /// The statement's execution statistics, which all queries of one shape share.
    pub(super) counters: Arc<OnceLock<Arc<Counters>>>,
}

impl CompiledStatement {
    pub(super) fn new(parsed: Parsed, explicit: &[Option<Type>]) -> CompiledStatement {
        CompiledStatement {
            parsed,
            explicit_types: explicit.to_vec(),
            described_columns: None,
            with_row_keys: false,
            literal_format: None,
            plan: Mutex::new(None),
            times_planned: AtomicU64::new(0),
            sharing: None,
            counters: Arc::default(),
        }
    }

    /// A nested statement, such as the query of DECLARE, with the same parameter types and reading of literals.
    pub(super) fn for_inner(&self, statement: Arc<Statement>) -> CompiledStatement {
        let parsed = Parsed::inner(statement, self.parsed.positions.clone());
        let literal_format = self.literal_format.clone();
        CompiledStatement { literal_format, ..CompiledStatement::new(parsed, &self.explicit_types) }
    }

    /// Fixes the parameter types and result columns as `plan` has resolved them. Later plans must keep them.
    pub(super) fn with_resolved_types(self, plan: &Plan, format: &FormatSettings) -> CompiledStatement {
        let literal_format = Some(format.clone());
        CompiledStatement {
            explicit_types: plan.declared_parameters(),
            described_columns: plan.columns.clone(),
            literal_format,
            ..self
        }
    }

    /// The settings at PREPARE, if they read dates and times differently from the `present` ones.
    fn format_if_changed(&self, present: &FormatSettings) -> Option<&FormatSettings> {
        self.literal_format.as_ref().filter(|earlier| !reads_dates_alike(earlier, present))
    }

    /// Checks that a plan returns the columns that were described to the client, if any.
    ///
    /// # Errors
    /// 0A000.
    pub(super) fn check_result(&self, plan: &Plan) -> Result<(), Error> {
        match (&self.described_columns, &plan.columns) {
            (Some(described), columns) if !same_wire_columns(described, columns.as_deref().unwrap_or_default()) => {
                Err(Error::changed_result())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn is_query(&self) -> bool {
        match &*self.parsed.statement {
            Statement::Query(query) => query.locks.is_empty() && !self.parsed.statement.may_write(),
            other => matches!(other, Statement::Fetch(_)),
        }
    }

    /// The cached plan, which may be outdated.
    pub(super) fn last_plan(&self) -> Option<Arc<Plan>> {
        self.plan.lock().as_ref().map(|(plan, _)| plan.clone())
    }

    /// The cached plan, if it is valid for `catalog` and `path`.
    pub(super) fn valid_plan(&self, catalog: &Catalog, path: &SearchPath<'_>) -> Option<Arc<Plan>> {
        let cached = self.plan.lock();
        cached.as_ref().map(|(plan, _)| plan).filter(|plan| plan.is_valid_for(catalog, path)).cloned()
    }

    /// Whether the statement would still be given this plan.
    fn is_current(&self, plan: &Plan, catalog: &Catalog, context: &dyn EvalContext) -> bool {
        // A session whose role was dropped has no search path, and must still be able to prepare RESET ROLE.
        context.search_path().is_ok_and(|path| plan.is_valid_for(catalog, &path))
            && plan.has_current_statistics(context)
            && !(plan.reads_literals_at_run && self.format_if_changed(context.format()).is_some())
    }

    fn new_plan(
        &self,
        catalog: &Arc<Catalog>,
        context: &dyn EvalContext,
        as_of_snapshots: &[Arc<dyn HistoricalSnapshot>],
        values: PlanFor<'_>,
        avoids_global_indexes: bool,
    ) -> Result<Plan, Error> {
        self.times_planned.fetch_add(1, Ordering::Relaxed);
        let (parameters, literal_format) = (&self.explicit_types, self.format_if_changed(context.format()));
        let inputs =
            PlanInputs { parameters, as_of_snapshots, literal_format, scope: None, values, avoids_global_indexes };
        let written = self.sharing.as_ref().map(|query| query.parse(context.database())).transpose()?;
        let mut plan = Plan::new(written.as_ref().unwrap_or(&self.parsed), catalog, context, inputs)?;
        if let (true, Body::Select(select)) = (self.with_row_keys, &mut plan.body) {
            select.add_row_keys();
        }
        Ok(plan)
    }

    /// The generic plan for `catalog`: the cached one if it is still valid, or else a new one.
    ///
    /// # Errors
    /// The planner's errors.
    pub(super) fn plan(
        &self,
        catalog: &Arc<Catalog>,
        context: &dyn EvalContext,
        snapshots: &[Arc<dyn HistoricalSnapshot>],
    ) -> Result<Arc<Plan>, Error> {
        if let Some(plan) = self.last_plan().filter(|plan| self.is_current(plan, catalog, context)) {
            return Ok(plan);
        }
        let (plan, memory) =
            RetainedMemory::of(|| self.new_plan(catalog, context, snapshots, PlanFor::AnyValues, false).map(Arc::new));
        let plan = plan?;
        // AS OF SYSTEM TIME may resolve to another snapshot next time, so such a plan is not cached.
        if self.parsed.positions.as_of().is_empty() {
            *self.plan.lock() = Some((plan.clone(), memory));
        }
        Ok(plan)
    }

    /// The plan that the statement shares with others, and its constants as that plan's parameters.
    pub(super) fn shared_plan(&self, context: &StatementContext) -> Option<(Arc<Plan>, Vec<Value>)> {
        self.sharing.as_ref()?.plan(context)
    }

    /// The plan to run with these parameter values. It needs no other privileges than the `generic` one.
    ///
    /// # Errors
    /// The planner's errors.
    pub(super) fn plan_for_values(
        &self,
        generic: Arc<Plan>,
        values: &[Value],
        context: &StatementContext,
        snapshots: &[Arc<dyn HistoricalSnapshot>],
    ) -> Result<Arc<Plan>, Error> {
        // A global index in a replica set that is down would hide rows of the sets that are available.
        if super::statement::may_be_partial(&generic, &context.settings)
            && values.len() >= generic.parameters.len()
            && generic.tables.iter().any(|table| table.indexes.iter().any(|index| index.is_global(table)))
        {
            return self
                .new_plan(&context.catalog, context, snapshots, PlanFor::OnlyValues(values), true)
                .map(Arc::new);
        }
        let is_current = |plan: &Plan| self.is_current(plan, &context.catalog, context);
        let make = |values: PlanFor<'_>| self.new_plan(&context.catalog, context, snapshots, values, false);
        generic.for_values(values, context.settings.plan_cache_mode(), context, &is_current, &make)
    }
}

/// A prepared statement, or the empty one.
#[derive(Debug)]
pub struct Prepared {
    pub(super) compiled: Option<Arc<CompiledStatement>>,
    pub(super) parameters: Vec<Type>,
    pub(super) columns: Option<Arc<[Column]>>,
}

impl Prepared {
    /// The types of the statement's parameters.
    pub fn parameter_types(&self) -> &[Type] {
        &self.parameters
    }

    /// The result columns; `None` if the statement returns no rows.
    pub fn columns(&self) -> Option<&[Column]> {
        self.columns.as_deref()
    }

    /// Whether the cached plan is valid for `catalog` and returns the described columns. A plan that was made after the
    /// columns were described to the client may return different ones.
    pub(super) fn is_valid_for(&self, catalog: &Catalog, path: &SearchPath<'_>) -> bool {
        let plan = self.compiled.as_ref().and_then(|compiled| compiled.valid_plan(catalog, path));
        plan.is_some_and(|plan| match (&plan.columns, &self.columns) {
            (Some(columns), Some(_)) => self.matches_columns(columns),
            (columns, described) => columns.is_none() && described.is_none(),
        })
    }

    /// Whether the statement's literals would be parsed the same under these settings.
    pub(super) fn has_format(&self, format: &FormatSettings) -> bool {
        self.compiled.as_ref().is_none_or(|compiled| compiled.format_if_changed(format).is_none())
    }

    pub(super) fn matches_columns(&self, columns: &[Column]) -> bool {
        same_wire_columns(self.columns.as_deref().unwrap_or_default(), columns)
    }

    /// The number of plans that were made for the statement, including the one that described it.
    pub fn times_planned(&self) -> u64 {
        self.compiled.as_ref().map_or(0, |compiled| compiled.times_planned.load(Ordering::Relaxed))
    }

    /// Whether the query text contained no statement.
    pub fn is_empty(&self) -> bool {
        self.compiled.is_none()
    }

    /// Whether the statement is a read-only query or a FETCH.
    pub fn is_query(&self) -> bool {
        self.compiled.as_ref().is_some_and(|compiled| compiled.is_query())
    }

    /// Whether the statement may change rows that suspended queries have yet to read.
    pub fn may_change(&self) -> bool {
        self.compiled.as_ref().is_some_and(|compiled| compiled.parsed.statement.may_write())
    }
}

/// Whether results of these columns look the same to a client.
fn same_wire_columns(described: &[Column], columns: &[Column]) -> bool {
    // A user-defined type looks the same to a client after it is renamed or gets a new enum label.
    let wire_type = |column: &Column| (column.ty.oid(), column.ty.modifier());
    let alike = |(a, b): (&Column, &Column)| a.name == b.name && (a.ty == b.ty || wire_type(a) == wire_type(b));
    // Usually both are the columns of one plan.
    std::ptr::eq(columns, described) || (columns.len() == described.len() && columns.iter().zip(described).all(alike))
}

type CompiledScript = Arc<[Arc<CompiledStatement>]>;
/// The parameter types that the client declared.
type ParameterTypes = Vec<Option<Type>>;

/// An LRU cache of parsed statements, by query text.
///
/// A text is cached only when it is seen a second time. Otherwise texts with inline data would fill the cache. That
/// matters because the sessions that use the most memory are the first to get out-of-memory errors.
#[derive(Default)]
pub(super) struct Cache {
    scripts: HashMap<Arc<str>, Entry<CompiledScript>>,
    prepared: HashMap<Arc<str>, Entry<(ParameterTypes, Arc<Prepared>)>>,
    /// By [`Shape::text`]; `None` for a shape whose queries cannot share a statement.
    shapes: HashMap<Arc<str>, Entry<Option<Arc<SharedStatement>>>>,
    /// The hashes of the texts that were seen recently.
    seen: HashSet<u64>,
    clock: u64,
}

struct Entry<T> {
    last_used: u64,
    value: T,
}

impl Cache {
    /// The statements of a simple query.
    ///
    /// # Errors
    /// The parser's errors.
    pub(super) fn script(&mut self, sql: &str, database: &str) -> Result<Arc<[Arc<CompiledStatement>]>, Error> {
        self.clear_if_low_on_memory();
        self.clock += 1;
        if let Some(entry) = self.scripts.get_mut(sql) {
            entry.last_used = self.clock;
            return Ok(entry.value.clone());
        }
        let statements: CompiledScript = match self.by_shape(sql, database) {
            Some(statement) => Arc::new([Arc::new(statement)]),
            None => parse_in(sql, Some(database))?
                .into_iter()
                .map(|parsed| Arc::new(CompiledStatement::new(parsed, &[])))
                .collect(),
        };
        if self.should_cache(sql) {
            insert_with_eviction(&mut self.scripts, sql, self.clock, statements.clone());
        }
        Ok(statements)
    }

    /// The statement of a simple query, if an earlier one differed from it at most in constants.
    fn by_shape(&mut self, sql: &str, database: &str) -> Option<CompiledStatement> {
        let shape = (sql.len() <= TEXT_BYTES_MAX).then(|| Shape::of(sql))??;
        let shared = if let Some(entry) = self.shapes.get_mut(shape.text.as_str()) {
            entry.last_used = self.clock;
            entry.value.clone()
        } else if self.should_cache(&shape.text) {
            let shared = SharedStatement::new(&shape, sql, database);
            insert_with_eviction(&mut self.shapes, &shape.text, self.clock, shared.clone());
            shared
        } else {
            None
        };
        Some(shared.filter(|shared| shared.is_usable())?.for_query(sql, shape.constants))
    }

    /// A statement prepared before, from the same text with the same types.
    pub(super) fn prepared(&mut self, sql: &str, types: &[Option<Type>]) -> Option<Arc<Prepared>> {
        self.clear_if_low_on_memory();
        self.clock += 1;
        let entry = self.prepared.get_mut(sql).filter(|entry| entry.value.0 == types)?;
        entry.last_used = self.clock;
        Some(entry.value.1.clone())
    }

    pub(super) fn insert_prepared(&mut self, sql: &str, types: &[Option<Type>], prepared: &Arc<Prepared>) {
        if self.should_cache(sql) {
            insert_with_eviction(&mut self.prepared, sql, self.clock, (types.to_vec(), prepared.clone()));
        }
    }

    fn should_cache(&mut self, sql: &str) -> bool {
        if self.seen.len() >= SEEN_MAX {
            self.seen.clear();
        }
        sql.len() <= TEXT_BYTES_MAX && !self.seen.insert(xxh3_64(sql.as_bytes()))
    }

    /// Clears the cache if the session is close to being refused memory. Must be called before each lookup.
    fn clear_if_low_on_memory(&mut self) {
        let holds_much = self.scripts.len() + self.shapes.len() + self.prepared.len() > TEXTS_KEPT_UNDER_PRESSURE;
        if holds_much && quorate_budget::is_memory_short() {
            self.clear();
        }
    }

    /// DISCARD PLANS.
    pub(super) fn clear(&mut self) {
        self.scripts.clear();
        self.shapes.clear();
        self.prepared.clear();
    }
}

fn insert_with_eviction<T>(entries: &mut HashMap<Arc<str>, Entry<T>>, sql: &str, clock: u64, value: T) {
    if entries.len() >= TEXTS_MAX {
        // Half of the entries are evicted at once, so that the search for the oldest is rare.
        let mut ages: Vec<u64> = entries.values().map(|entry| entry.last_used).collect();
        let middle = ages.len() / 2;
        let (_, median, _) = ages.select_nth_unstable(middle);
        let median = *median;
        entries.retain(|_, entry| entry.last_used > median);
    }
    entries.insert(Arc::from(sql), Entry { last_used: clock, value });
}

/// The only statement of a text, `None` if there is none.
///
/// # Errors
/// 42601 for several.
pub(super) fn parse_single(sql: &str, database: &str) -> Result<Option<Parsed>, Error> {
    let mut statements = parse_in(sql, Some(database))?;
    if statements.len() > 1 {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "cannot insert multiple commands into a prepared statement"));
    }
    Ok(statements.pop())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_keeps_what_is_used() {
        let mut cache = Cache::default();
        for n in 0..TEXTS_MAX * 3 {
            cache.script("select 1", "app").expect("parses");
            for _ in 0..2 {
                cache.script(&format!("select {n} + 1"), "app").expect("parses");
            }
            assert!(cache.scripts.len() <= TEXTS_MAX);
        }
        cache.script("select 2", "app").expect("parses");
        assert!(cache.scripts.contains_key("select 1") && !cache.scripts.contains_key("select 2"));
        for _ in 0..2 {
            cache.script(&format!("select '{}'", "x".repeat(TEXT_BYTES_MAX)), "app").expect("parses");
        }
        assert!(cache.scripts.keys().all(|text| text.len() <= TEXT_BYTES_MAX));
    }
}
