//! The effects of a plan besides its result. They decide how the session runs it.

use crate::bind::binder::Binder;
use crate::catalog::{Catalog, Part, Table};
use crate::parse::Statement;
use crate::parse::ddl::{Change, RoutineVolatility};
use crate::physical::statement::Body;

/// The effects of a statement with all its parts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// The number of its parts that change rows.
    pub writers: usize,
    /// The command that a read-only transaction refuses it as. Changes of temporary tables do not count.
    pub read_only_refusal: Option<&'static str>,
    /// It is a utility statement or a plain EXPLAIN.
    pub is_utility: bool,
    /// It is one INSERT, UPDATE or DELETE.
    pub is_single_change: bool,
    /// FOR UPDATE or FOR SHARE locks rows anywhere in it.
    pub locks: bool,
    /// It may wait for an advisory lock.
    pub may_wait: bool,
    /// It signals other sessions, which cannot be rolled back.
    pub signals: bool,
    /// It draws from sequences.
    pub uses_sequences: bool,
    /// It calls user-defined routines.
    pub calls_routines: bool,
    /// One of them is STABLE, and may read any table.
    pub calls_stable: bool,
    /// One of them is VOLATILE, or a trigger may fire. Then it may do anything that a statement can.
    pub calls_volatile: bool,
}

impl Effects {
    /// The effects of plain EXPLAIN, which runs nothing.
    pub(crate) fn of_explain() -> Effects {
        Effects { is_utility: true, ..Effects::default() }
    }

    /// `bodies` are those of the statement's parts, and its own `body`.
    pub(crate) fn of(body: &Body, bodies: &[&Body], binder: &Binder<'_>) -> Effects {
        let targets = || bodies.iter().filter_map(|body| body.target());
        let (writers, locks) = (targets().count(), binder.locking > 0);
        let writes_stored = targets().any(|table| !table.is_temporary());
        let locks_stored = locks && binder.tables.iter().any(|table| !table.is_temporary());
        let read_only_refusal = match body {
            Body::Utility(statement) => match &**statement {
                Statement::Ddl(ddl) if !matches!(ddl.change, Change::Analyze(_)) => Some(ddl.tag),
                Statement::SetDefault(statement) => Some(statement.tag),
                _ => None,
            },
            Body::Select(_) | Body::CopyOut(..) if locks_stored && !writes_stored => Some("SELECT FOR UPDATE"),
            _ => (writes_stored || locks_stored).then(|| body.command()),
        };
        let mut called = Vec::from_iter(binder.routines.iter().map(|routine| routine.volatility));
        if binder.catalog.has_routines() {
            bodies.iter().for_each(|body| add_implied_calls(body, binder.catalog, &mut called));
        }
        let runs_code = matches!(body, Body::Utility(it) if matches!(**it, Statement::Call(_) | Statement::Do(_)));
        let calls_volatile = runs_code || called.contains(&RoutineVolatility::Volatile);
        Effects {
            writers,
            read_only_refusal,
            is_utility: matches!(body, Body::Utility(_)),
            is_single_change: writers == 1 && matches!(body, Body::Insert(_) | Body::Change(_)),
            locks,
            may_wait: binder.may_wait || calls_volatile,
            signals: binder.signals,
            uses_sequences: !binder.sequences.is_empty(),
            calls_routines: runs_code || !called.is_empty(),
            calls_stable: called.contains(&RoutineVolatility::Stable),
            calls_volatile,
        }
    }

    /// Whether it does nothing but read. Other effects of built-in functions are up to the transaction.
    pub fn is_read_only(&self) -> bool {
        !self.writes_or_locks() && !self.calls_volatile
    }

    /// Whether the statement itself does more than read, whatever its routines do.
    pub fn writes_or_locks(&self) -> bool {
        self.writers > 0 || self.is_utility || self.locks
    }

    /// Whether a query must compute a row only when it is fetched.
    pub fn has_effects_per_row(&self) -> bool {
        self.locks || self.calls_volatile
    }

    /// Whether statements inside its routines may use tables.
    pub fn nests_statements(&self) -> bool {
        self.calls_stable || self.calls_volatile
    }

    /// Whether it locks rows only to change them, and leaves no trace when it is retried.
    pub fn is_plain_change(&self) -> bool {
        self.is_single_change
            && !(self.locks || self.may_wait || self.signals || self.uses_sequences || self.calls_stable)
    }
}

/// Adds the routines that a body calls without naming them: triggers, and those in defaults and constraints.
fn add_implied_calls(body: &Body, catalog: &Catalog, called: &mut Vec<RoutineVolatility>) {
    if let Body::Utility(statement) = body
        && matches!(&**statement, Statement::Ddl(ddl) if matches!(ddl.change, Change::Truncate { .. }))
    {
        called.push(RoutineVolatility::Volatile);
    }
    let Some(target) = body.target() else { return };
    let only_inserts = matches!(body, Body::CopyIn(_)) || matches!(body, Body::Insert(it) if it.upsert.is_none());
    let mut changed: Vec<&Table> = vec![target];
    changed.extend(catalog.descendants_of(target).into_iter().map(|partition| &**partition));
    let mut next = 0;
    while let Some(table) = changed.get(next).copied() {
        next += 1;
        called.extend((!table.triggers.is_empty()).then_some(RoutineVolatility::Volatile));
        // UPDATE binds the defaults that it uses itself.
        let is_evaluated = |part: &Part| match part {
            Part::Default(_) => !matches!(body, Body::Change(_)),
            part => matches!(part, Part::Constraint(_)),
        };
        let used = table.uses.iter().filter(|(part, _)| is_evaluated(part));
        called.extend(used.filter_map(|(_, used)| catalog.routine(used.object)).map(|routine| routine.volatility));
        // Referential actions change the children.
        for reference in table.references.iter().filter(|_| !only_inserts) {
            if changed.iter().all(|known| known.id != reference.child) {
                changed.extend(catalog.table_by_id(reference.child).map(|child| &**child));
            }
        }
    }
}
