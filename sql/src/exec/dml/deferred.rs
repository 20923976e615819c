//! SET CONSTRAINTS, and running the constraint checks and triggers that a transaction has deferred.

use super::parent_keys::ParentKeys;
use crate::cancel::{check_interrupt, yield_now};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::context::deferred::OpenCheck;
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
    let open = Vec::from_iter(context.deferred().open_checks().filter(|open| !open.check.is_from_parent));
    for open in open {
        let remaining = narrow(&open, context, transaction).await?;
        if remaining.as_parents().len() < open.positions.len() {
            context.deferred().complete_check(&open);
            open.check.defer(remaining.as_parents(), context)?;
        }
    }
    Ok(())
}

/// The queued values that may violate their constraint.
async fn narrow(
    open: &OpenCheck,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<ParentKeys, Error> {
    let mut positions = open.positions.clone();
    let next_batch = || context.deferred().next_values(&open.check, &mut positions);
    open.check.narrow_batches(next_batch, context, transaction).await
}

/// Fires the pending triggers, including those that they queue in turn. Deferred ones fire only if `all` is set.
async fn fire_events(all: bool, context: &StatementContext, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let mut next = context.deferred().next_events(0, all)?;
    if next.is_none() {
        return Ok(());
    }
    let mut run = placeholder_run(context)?;
    while let Some((first, events)) = next {
        for (position, event) in (first..).zip(&events) {
            check_interrupt()?;
            if context.deferred().take_event(position, event, all) {
                // An earlier trigger may have run DDL.
                run.context.catalog = transaction.catalog().read().await?;
                event.fire(&run, transaction).await?;
            }
            if position.is_multiple_of(BATCH_ROWS) {
                yield_now().await;
            }
        }
        next = context.deferred().next_events(first + events.len(), all)?;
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
    let due = {
        let deferred = context.deferred();
        Vec::from_iter(deferred.open_checks().filter(|open| all || !deferred.defers(&open.check, &context.catalog)))
    };
    for open in &due {
        let remaining = narrow(open, context, transaction).await?;
        open.check.report_violation(remaining.as_parents(), false, context, transaction).await?;
    }
    due.iter().for_each(|open| context.deferred().complete_check(open));
    Ok(())
}
