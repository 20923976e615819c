//! Fills a materialized view, for CREATE and REFRESH.
//!
//! A plain refresh writes all rows into new storage, as TRUNCATE and INSERT would. A concurrent one leaves the catalog
//! alone and writes only the differences, so readers neither wait nor retry. The DDL lock on the view orders refreshes.

use std::collections::HashMap;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use super::{insert_all, new_table, require_same_tables};
use crate::bind::names::find_table;
use crate::cancel::{check_interrupt, yield_now};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::context::routine_state::Restricted;
use crate::exec::ddl;
use crate::exec::dml::input_spool::InputSpool;
use crate::exec::dml::write::Changes;
use crate::exec::query::source::TableRows;
use crate::exec::query::{Run, SelectStream};
use crate::logical::target::Target;
use crate::parse::ddl::Change;
use crate::parse::{Ddl, Statement};
use crate::physical::access::Access;
use crate::physical::select::SelectPlan;
use crate::physical::statement::Body;
use crate::response::{CommandTag, Notice};
use crate::storage::Transaction;
use crate::value::Row;

/// Makes a statement that fills a materialized view run as the view's owner. Call it before anything is evaluated.
pub(crate) fn become_view_owner(run: &mut Run) -> Result<(), Error> {
    let Body::Utility(statement) = &run.plan.body else { return Ok(()) };
    let Statement::Ddl(statement) = &**statement else { return Ok(()) };
    let (caller, context) = (run.context.rights()?, &mut run.context);
    let (owner, refreshed) = match &statement.change {
        Change::CreateView(_) => (caller.clone(), None),
        Change::Refresh { name, .. } => {
            let table = find_table(&context.catalog, &*context, name)?;
            caller.require_maintainer(&table.acl, table.kind().word(), &table.name)?;
            (Arc::new(caller.for_role(table.acl.owner.as_deref().unwrap_or(caller.first_superuser()))?), Some(table.id))
        }
        _ => return Ok(()),
    };
    context.nesting.definer = Some(owner);
    context.nesting.restricted =
        Some(Arc::new(Restricted { caller, settings: context.top_level.settings.mark(), refreshed }));
    Ok(())
}

/// Runs CREATE or REFRESH MATERIALIZED VIEW with data, after [`become_view_owner`].
pub(crate) async fn fill_view(
    statement: &Ddl,
    query: &SelectPlan,
    run: &Run,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<CommandTag, Error> {
    let before = run.context.nesting.restricted.as_ref().ok_or_else(|| Error::internal("a view has no owner"))?;
    // Resolve the view's name as the calling user, not as the view's owner.
    let mut caller = run.context.clone();
    caller.nesting.definer = Some(before.caller.clone());
    let filled = fill(statement, query, &caller, run, transaction, notices).await;
    run.context.top_level.settings.restore(before.settings.clone());
    filled
}

async fn fill(
    statement: &Ddl,
    query: &SelectPlan,
    caller: &StatementContext,
    run: &Run,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<CommandTag, Error> {
    let earlier = notices.len();
    ddl::run(statement, false, caller, transaction, notices).await?;
    let context = StatementContext { catalog: transaction.catalog().read().await?, ..caller.clone() };
    match &statement.change {
        Change::Refresh { name, concurrently, .. } => {
            let planned = find_table(&caller.catalog, caller, name)?;
            let table = find_table(&context.catalog, &context, name)?;
            if planned.acl.owner != table.acl.owner {
                return Err(Error::serialization_failure(
                    "the owner of the materialized view was changed by a concurrent transaction",
                ));
            }
            // A materialized view cannot be replaced, so the same id means the same query.
            require_same_tables(run, &context, (planned.id == table.id).then_some(table.id))?;
            if *concurrently {
                write_differences(context.binder().target(table.clone())?, query, run, transaction).await?;
            } else {
                insert_all(table, query, &context, run, transaction).await?;
            }
            Ok(CommandTag::plain(statement.tag))
        }
        Change::CreateView(create) => {
            if notices[earlier..].iter().any(|notice| notice.code == SqlState::DUPLICATE_TABLE.as_str()) {
                return Ok(CommandTag::plain(statement.tag));
            }
            require_same_tables(run, &context, None)?;
            let count = insert_all(new_table(&create.name, &context)?, query, &context, run, transaction).await?;
            Ok(CommandTag::counted("SELECT", count))
        }
        _ => Err(Error::internal("a statement fills no view")),
    }
}

async fn write_differences(
    target: Arc<Target>,
    query: &SelectPlan,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    // Rows are compared in their stored form, which also works for types without equality.
    let digest = |row: &Row| target.codec.encode(row).map(|stored| xxh3_128(&stored));
    let stored_rows = || TableRows::new(Access::whole_rows(target.table.clone()));
    // For each digest, the number of stored rows that the query has not returned yet.
    let mut obsolete: HashMap<u128, u64> = HashMap::new();
    let mut stored = stored_rows();
    while let Some(page) = stored.next(transaction).await? {
        for found in page {
            *obsolete.entry(digest(&found.row)?).or_default() += 1;
        }
        quorate_budget::check()?;
        check_interrupt()?;
    }
    let (mut added, mut stream) = (InputSpool::default(), SelectStream::new(query, run)?);
    while let Some(rows) = stream.next(query, run, transaction).await? {
        for row in rows {
            if !take_one(&mut obsolete, digest(&row)?) {
                added.push(row, run)?;
            }
        }
        yield_now().await;
    }
    let (mut changes, mut stored) = (Changes::new(target.clone(), None, run), stored_rows());
    while !obsolete.is_empty()
        && let Some(page) = stored.next(transaction).await?
    {
        for found in page {
            if take_one(&mut obsolete, digest(&found.row)?) {
                changes.change_row(Some(found), None, Row::new(), transaction).await?;
            }
        }
        check_interrupt()?;
    }
    for part in added.into_parts()? {
        for row in part.rows()? {
            check_interrupt()?;
            changes.change_row(None, Some(row), Row::new(), transaction).await?;
        }
    }
    changes.finish(transaction, None).await.map(drop)
}

/// Removes one occurrence from a multiset; false if it has none.
fn take_one(counts: &mut HashMap<u128, u64>, digest: u128) -> bool {
    match counts.remove(&digest) {
        Some(count @ 2..) => counts.insert(digest, count - 1).is_none(),
        found => found.is_some(),
    }
}
