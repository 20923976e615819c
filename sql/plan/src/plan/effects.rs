//! Completes the [`Effects`] that the binder has collected with those of the finished plan.

use crate::bind::binder::Binder;
use crate::catalog::{Catalog, Part, Table};
use crate::logical::effects::Effects;
use crate::parse::Statement;
use crate::parse::ddl::{Change, RoutineVolatility};
use crate::physical::statement::Body;

impl Effects {
    /// The effects of plain EXPLAIN, which runs nothing.
    pub(crate) fn of_explain() -> Effects {
        Effects { is_utility: true, ..Effects::default() }
    }

    /// `bodies` are those of the statement's parts, and its own `body`.
    pub(crate) fn of(body: &Body, bodies: &[&Body], binder: &Binder<'_>) -> Effects {
        let targets = || bodies.iter().filter_map(|body| body.target());
        let (writers, locks) = (targets().count(), binder.effects.locks);
        let writes_stored = targets().any(|table| !table.is_temporary());
        let locks_stored = locks && binder.dependencies.tables.iter().any(|table| !table.is_temporary());
        let read_only_refusal = match body {
            Body::Utility(statement) => match &**statement {
                Statement::Ddl(ddl) if !matches!(ddl.change, Change::Analyze(_)) => Some(ddl.tag),
                Statement::SetDefault(statement) => Some(statement.tag),
                _ => None,
            },
            Body::Select(_) | Body::CopyOut(..) if locks_stored && !writes_stored => Some("SELECT FOR UPDATE"),
            _ => (writes_stored || locks_stored).then(|| body.command()),
        };
        let mut called = Vec::from_iter(binder.dependencies.routines.iter().map(|routine| routine.volatility));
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
            may_wait: binder.effects.may_wait || calls_volatile,
            signals: binder.effects.signals,
            uses_sequences: !binder.sequences.is_empty(),
            calls_routines: runs_code || !called.is_empty(),
            calls_stable: called.contains(&RoutineVolatility::Stable),
            calls_volatile,
        }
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
