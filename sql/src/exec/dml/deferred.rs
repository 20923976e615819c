//! SET CONSTRAINTS, and running the constraint checks and triggers that a transaction has deferred.

use std::collections::BTreeMap;

use crate::cancel::{check_interrupt, yield_now};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::context::deferred::ConstraintCheck;
use crate::exec::query::evaluate::placeholder_run;
use crate::exec::rows::BATCH_ROWS;
use crate::parse::TableName;
use crate::parse::ddl::Timing;
use crate::storage::Transaction;

/// SET CONSTRAINTS; an empty `names` means ALL. Errors: 42704, 42809, and violations of the constraints that become
/// immediate.
pub(crate) async fn set_constraints(
    names: &[TableName],
    deferred: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if names.is_empty() {
        context.deferred().set_all(deferred);
    }
    let (catalog, path) = (&context.catalog, context.search_path()?);
    for TableName { schema, name, .. } in names {
        path.require_usage(catalog, schema.as_deref())?;
        let schemas = schema.clone().map_or_else(|| path.effective(catalog, true), |schema| vec![schema]);
        let mut found =
            schemas.iter().filter_map(|schema| Some(catalog.constraints_named(catalog.schema(schema)?.id, name)));
        let named = found.find(|named| !named.is_empty()).unwrap_or_default();
        if named.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("constraint \"{name}\" does not exist")));
        }
        if deferred && named.iter().any(|constraint| constraint.timing() == Timing::NotDeferrable) {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("constraint \"{name}\" is not deferrable")));
        }
        let ids = named.iter().flat_map(|constraint| catalog.with_inherited_constraints(constraint.id()));
        context.deferred().set_each(ids, deferred);
    }
    run_deferred(false, context, transaction).await
}

/// Runs the pending foreign key checks of child rows early, and leaves pending only the values that have no parent row.
/// This function runs before DDL, which may change the referenced tables.
pub(crate) async fn run_deferred_checks_early(
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let open: Vec<(usize, ConstraintCheck)> =
        context.deferred().open_checks().filter(|(_, it)| !it.is_from_parent).map(|(i, it)| (i, it.clone())).collect();
    let (mut positions, mut merged) = (Vec::new(), BTreeMap::<u32, ConstraintCheck>::new());
    for (position, mut constraint_check) in open {
        positions.push(position);
        let values = std::mem::take(&mut constraint_check.values);
        merged.entry(constraint_check.constraint).or_insert(constraint_check).values.extend(values);
    }
    let (before, mut remaining) =
        (merged.values().map(|constraint_check| constraint_check.values.len()).sum::<usize>(), Vec::new());
    for mut constraint_check in merged.into_values() {
        constraint_check.narrow(context, transaction).await?;
        remaining.extend((!constraint_check.values.is_empty()).then_some(constraint_check));
    }
    if remaining.iter().map(|constraint_check| constraint_check.values.len()).sum::<usize>() == before {
        return Ok(());
    }
    let mut deferred = context.deferred();
    deferred.clear(positions);
    remaining.into_iter().try_for_each(|constraint_check| deferred.queue_check(constraint_check))
}

/// Fires the pending triggers, including those that they queue in turn. Deferred ones fire only if `all` is set.
async fn fire_events(all: bool, context: &StatementContext, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let mut next = context.deferred().take_event(0, all);
    if next.is_none() {
        return Ok(());
    }
    let mut run = placeholder_run(context)?;
    while let Some((position, event)) = next {
        check_interrupt()?;
        // An earlier trigger may have run DDL.
        run.context.catalog = transaction.catalog().read().await?;
        event.fire(&run, transaction).await?;
        if position.is_multiple_of(BATCH_ROWS) {
            yield_now().await;
        }
        next = context.deferred().take_event(position, all);
    }
    Ok(())
}

/// Runs the pending triggers and checks. Deferred ones run only if `all` is set. Errors: 23503, 23505, and those of
/// triggers.
pub(crate) async fn run_deferred(
    all: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    Box::pin(fire_events(all, context, transaction)).await?;
    // The checks of one constraint are merged, because each search for child rows may need a table scan.
    let mut due: BTreeMap<(u32, bool), ConstraintCheck> = BTreeMap::new();
    let mut positions = Vec::new();
    {
        let deferred = context.deferred();
        for (position, constraint_check) in deferred.open_checks() {
            if !all && deferred.defers(constraint_check, &context.catalog) {
                continue;
            }
            positions.push(position);
            let merged = due
                .entry((constraint_check.constraint, constraint_check.is_from_parent))
                .or_insert(ConstraintCheck { values: Vec::new(), ..*constraint_check });
            merged.values.extend_from_slice(&constraint_check.values);
        }
    }
    for mut constraint_check in due.into_values() {
        constraint_check.narrow(context, transaction).await?;
        constraint_check.report_violation(false, context, transaction).await?;
    }
    context.deferred().clear(positions);
    Ok(())
}
