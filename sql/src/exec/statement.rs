//! The steps that top-level statements and statements inside routines share: authorization, validation of the
//! catalog, and execution.

mod explain;

use std::sync::Arc;

use self::explain::explain_analyze;
use super::build_progress::Build;
use super::context::StatementContext;
use super::ddl;
use super::dml::copy::{CopyInState, CopyOutState};
use super::dml::deferred::set_constraints;
use super::dml::merge::merge;
use super::dml::parts::run_parts;
use super::dml::returned_rows::ReturnedRows;
use super::dml::write::{Written, change, insert};
use super::query::{Frame, Reader, Run, SelectStream, evaluate};
use super::rows::memory;
use super::table_locks::lock_tables;
use crate::catalog::{Catalog, Rights, permission_denied};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::privileges::Privileges;
use crate::parse::{Role, SetDefault, SetValue, Statement};
use crate::physical::statement::{Body, InsertSource};
use crate::plan::Plan;
use crate::response::{CommandTag, Notice};
use crate::settings::check_privilege;
use crate::storage::{
    Database, Durability, TableAccess, Transaction, TransactionOptions, current_catalog, with_retries,
};
use crate::value::{Row, Value};

#[derive(Clone, Copy)]
pub(crate) struct Mode {
    /// The statement is its whole transaction.
    pub single_statement: bool,
    /// An earlier attempt hit a serialization conflict.
    pub is_retry: bool,
    pub start: Start,
}

/// How much of a query [`perform`] runs before it returns.
#[derive(Clone, Copy)]
pub(crate) enum Start {
    /// Runs the query until its rows take more than this many bytes.
    Buffered(usize),
    /// Runs only the query's init plans. The field is the number of rows that the caller expects to read; `None` for
    /// all.
    Lazy(Option<u64>),
}

/// The result of one attempt to run a statement.
pub(crate) enum Outcome {
    /// The first result rows, and the stream of the remaining ones, if any.
    Rows(Vec<Row>, Option<Box<SelectStream>>),
    /// All result rows of a finished statement, such as those of RETURNING, and its command tag.
    Written(Vec<Row>, CommandTag),
    /// The same, if not all rows fit into memory.
    Spilled(Box<ReturnedRows>, CommandTag),
    Done(CommandTag),
    /// The statement is complete except for an index, which is built after the commit.
    Building(CommandTag, Build),
    CopyIn(Box<CopyInState>),
    CopyOut(Box<CopyOutState>),
}

impl Outcome {
    fn of_write(command: &'static str, written: Written) -> Outcome {
        let tag = CommandTag::counted(command, written.count);
        if written.rows.spilled.is_some() {
            Outcome::Spilled(Box::new(written.rows), tag)
        } else {
            Outcome::Written(written.rows.first, tag)
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        matches!(
            self,
            Outcome::Rows(_, None)
                | Outcome::Written(..)
                | Outcome::Spilled(..)
                | Outcome::Done(_)
                | Outcome::Building(..)
        )
    }
}

pub(crate) async fn latest_catalog(database: &dyn Database) -> Result<Arc<Catalog>, Error> {
    with_retries(|| async {
        let mut transaction = database.begin(&TransactionOptions { read_only: true, ..Default::default() })?;
        let catalog = current_catalog(&mut *transaction).await?;
        transaction.commit().await.map(|()| catalog)
    })
    .await
}

/// Fails with 42501 unless `rights` allow the plan. Current privileges apply even to a historical read.
pub(crate) async fn authorize(
    plan: &Plan,
    rights: &Rights,
    is_historical: bool,
    context: &StatementContext,
) -> Result<(), Error> {
    let latest = if is_historical { Some(latest_catalog(&*context.database).await?) } else { None };
    let latest = latest.map(|stored| context.session_state.temporary.merge(stored));
    plan.required_privileges
        .iter()
        .try_for_each(|required| required.check(rights, latest.as_deref().unwrap_or(&context.catalog)))?;
    let Some(latest) = latest else { return Ok(()) };
    plan.require_current_policies(rights, &context.catalog, &latest, context.nesting.is_historical)
}

/// Whether the result of planning is still valid. If not, the statement must be planned with the transaction's new
/// catalog.
pub(crate) async fn confirm_catalog(
    planned: &Result<Arc<Plan>, Error>,
    transaction: &mut dyn Transaction,
) -> Result<bool, Error> {
    if let Ok(plan) = planned
        && plan.effects.writes_or_locks()
    {
        transaction.table_locks().uses_rows(&plan.written_tables, &plan.locked_tables);
    }
    if let Ok(plan) = planned
        && !transaction.table_locks().try_acquire_tables(&plan.tables, table_access(plan))
        && transaction.table_locks().acquire_tables(&plan.tables, table_access(plan)).await?
    {
        return Ok(false);
    }
    match planned {
        // COPY receives its data only once, so it cannot be retried with another catalog.
        Ok(plan) if matches!(plan.body, Body::CopyIn(_)) => Box::pin(confirm_catalog_for_copy(plan, transaction)).await,
        Ok(plan) if !plan.shows_catalog => Ok(true),
        // A planning error, or a result that shows the catalog's contents, must not come from an outdated catalog.
        _ => transaction.catalog().is_current().await,
    }
}

/// Whether a top-level statement may access tables that its plan does not list, at a point when it can no longer be
/// retried. That point comes when COPY has consumed its input, a query has returned rows, a procedure has committed, or
/// a routine has left a cursor open.
pub(crate) fn outlives_retries(plan: &Plan) -> bool {
    matches!(plan.body, Body::CopyIn(_)) || plan.effects.nests_statements()
}

fn table_access(plan: &Plan) -> TableAccess {
    match (plan.effects.writers > 0 || plan.effects.is_utility, plan.effects.locks) {
        (true, _) => TableAccess::Write,
        (false, true) => TableAccess::Lock,
        (false, false) => TableAccess::Read,
    }
}

/// COPY cannot be retried if it conflicts with DDL later, so it waits now for any DDL on the tables that its foreign
/// keys reference.
async fn confirm_catalog_for_copy(plan: &Plan, transaction: &mut dyn Transaction) -> Result<bool, Error> {
    let keys = plan.tables.iter().flat_map(|table| &table.foreign_keys);
    keys.for_each(|key| transaction.table_locks().uses_parent(key.parent));
    Ok(!transaction.table_locks().acquire_tables(&[], TableAccess::Write).await?
        && transaction.catalog().is_newest().await?)
}

/// Makes the transaction validate the parts of the catalog that a plan depends on.
pub(crate) fn declare_dependencies(plan: &Plan, transaction: &mut dyn Transaction) {
    for table in &plan.tables {
        transaction.catalog().uses_table(table);
    }
    for row in plan.names.rows() {
        transaction.catalog().uses_catalog_row(row);
    }
}

/// Fails with 25006 for a write in a read-only transaction or database.
pub(crate) fn check_writable(plan: &Plan, context: &StatementContext) -> Result<(), Error> {
    match plan.effects.read_only_refusal {
        Some(command) if context.read_only => Err(Error::read_only(command)),
        Some(command) if context.database.durability() == Durability::ReadOnly => {
            Err(Durability::read_only_error(command))
        }
        _ => Ok(()),
    }
}

/// Validates the reads behind an error that may depend on data. If they are stale, returns the serialization failure
/// instead, because the error might not arise on current data.
pub(crate) async fn validate_error(error: Error, transaction: &mut dyn Transaction) -> Error {
    // Transaction, system and limit errors do not depend on the data read, so they need no validation. A corruption
    // error does need it: a row that is newer than the plan's table definition looks damaged.
    if matches!(error.code.class(), "53" | "57")
        || error.code == SqlState::LOCK_NOT_AVAILABLE
        || (error.ends_transaction() && error.code != SqlState::DATA_CORRUPTED)
    {
        return error;
    }
    // A row with a newly added enum label looks damaged too. Validation at READ COMMITTED does not detect that change,
    // so check the catalog directly.
    if error.code == SqlState::DATA_CORRUPTED && matches!(transaction.catalog().is_newest().await, Ok(false)) {
        return Error::serialization_failure("the catalog was changed by a concurrent transaction");
    }
    match transaction.validate().await {
        Ok(()) => error,
        Err(stale) => stale,
    }
}

/// Removes the column values from a constraint violation error if they come from a table that the user may not read.
pub(crate) fn redact_error(error: &mut Error, catalog: &Catalog, rights: Option<&Rights>) {
    let Some(name) = error.table.as_ref().filter(|_| error.code.class() == "23") else { return };
    // A table that this catalog lacks was created by the user's own transaction.
    let table = error.schema.as_ref().and_then(|schema| catalog.table(schema, name));
    let keys =
        table.iter().flat_map(|table| &table.foreign_keys).filter(|key| error.constraint.as_ref() == Some(&key.name));
    let mut shown = keys.filter_map(|key| catalog.table_by_id(key.parent)).chain(table);
    let mut may_read = |rights: &Rights| shown.all(|table| rights.has(&table.acl, Privileges::SELECT, |_| false));
    match rights {
        Some(rights) if may_read(rights) => catalog.hide_protected_values(error, rights),
        _ => error.detail = None,
    }
}

async fn prepare_sequences(run: &Run, mode: Mode, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let (plan, sequences, database) = (&run.plan, &run.context.session_state.sequences, &*run.context.database);
    let only_inserts = matches!(plan.body, Body::Insert(_)) && plan.effects.is_single_change && !plan.shows_catalog;
    sequences.invalidate_epochs();
    plan.sequences.iter().for_each(|sequence| transaction.catalog().uses_sequence(sequence));
    if !plan.sequences.is_empty() && !transaction.table_locks().try_acquire_tables(&[], TableAccess::Read) {
        transaction.table_locks().acquire_tables(&[], TableAccess::Read).await?;
    }
    if let Body::Insert(insert) = &plan.body
        && let InsertSource::Rows(rows) = &insert.source
        && !plan.effects.calls_routines
    {
        sequences.expect_rows(rows.count());
    }
    for sequence in &plan.sequences {
        if only_inserts && mode.single_statement && !mode.is_retry && !plan.effects.calls_routines {
            sequences.assume_epoch(database, sequence, transaction);
        }
        // An exhausted sequence is reported only when a row needs a value.
        if !run.context.read_only
            && let Err(error) = sequences.prepare(database, sequence).await
            && error.code != SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Runs a plan: a query up to its first rows, and anything else but COPY to completion.
pub(crate) async fn perform(
    run: &mut Run,
    mode: Mode,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<Outcome, Error> {
    if run.plan.table_query.is_some() {
        super::ddl::create_as::become_view_owner(run)?;
    }
    if run.plan.effects.calls_routines {
        run.ensure_read_point(transaction);
    }
    run.context.session_state.sequences.end_batches();
    if !run.plan.sequences.is_empty() || run.plan.shows_catalog {
        Box::pin(prepare_sequences(run, mode, transaction)).await?;
    }
    if let Some(explanation) = run.plan.analyze {
        let database = run.context.database.clone();
        let rows = Box::pin(explain_analyze(explanation, run, &*database, transaction)).await?;
        return Ok(Outcome::Written(rows, CommandTag::plain("EXPLAIN")));
    }
    if run.has_parts() {
        let database = run.context.database.clone();
        let written = Box::pin(run_parts(run, &*database, transaction)).await?;
        if !matches!(run.plan.body, Body::CopyOut(..) | Body::Utility(_)) {
            return Ok(Outcome::of_write(run.plan.body.command(), written));
        }
    } else if !run.plan.init_plans.is_empty() {
        let database = run.context.database.clone();
        Box::pin(run.run_init_plans(&*database, transaction)).await?;
    }
    let plan = run.plan.clone();
    match &plan.body {
        Body::Select(select) => {
            let (frame, mut reader) = (Frame::new(run), Reader::Direct(transaction));
            let bytes_max = match mode.start {
                Start::Buffered(bytes) => bytes,
                Start::Lazy(rows) => {
                    return Ok(Outcome::Rows(Vec::new(), Some(Box::new(SelectStream::start(select, &frame, rows)?))));
                }
            };
            let mut stream = SelectStream::start(select, &frame, None)?;
            let mut rows = Vec::new();
            let mut buffered = 0;
            loop {
                let Some(batch) = stream.pull(select, &frame, &mut reader, usize::MAX).await? else {
                    return Ok(Outcome::Rows(rows, None));
                };
                buffered += memory(&batch);
                if rows.is_empty() {
                    rows = batch;
                } else {
                    rows.extend(batch);
                }
                if stream.is_done() {
                    return Ok(Outcome::Rows(rows, None));
                }
                if buffered > bytes_max {
                    return Ok(Outcome::Rows(rows, Some(Box::new(stream))));
                }
            }
        }
        Body::Insert(plan) => {
            let written = Box::pin(insert(plan, run, transaction, None)).await?;
            Ok(Outcome::of_write("INSERT", written))
        }
        Body::Change(update) => {
            let written = Box::pin(change(update, run, transaction, None)).await?;
            Ok(Outcome::of_write(plan.body.command(), written))
        }
        Body::Merge(plan) => {
            let written = Box::pin(merge(plan, run, transaction, None)).await?;
            Ok(Outcome::of_write("MERGE", written))
        }
        Body::CopyIn(plan) => Ok(Outcome::CopyIn(Box::new(CopyInState::new(plan, run)?))),
        Body::CopyOut(plan, options, table) => {
            Ok(Outcome::CopyOut(Box::new(CopyOutState::new(plan, options, *table, run)?)))
        }
        Body::Explain(lines) => Ok(Outcome::Written(run.plan.explain_result(lines)?, CommandTag::plain("EXPLAIN"))),
        Body::Utility(statement) => match &**statement {
            Statement::Ddl(statement) => {
                // The query of CREATE TABLE AS runs after the catalog was changed.
                run.context.nesting.within_ddl |= plan.table_query.is_none();
                Ok(
                    match Box::pin(ddl::run_statement(statement, mode.single_statement, run, transaction, notices))
                        .await?
                    {
                        (tag, Some(build)) => Outcome::Building(tag, build),
                        (tag, None) => Outcome::Done(tag),
                    },
                )
            }
            Statement::SetConstraints { names, deferred } => {
                Box::pin(set_constraints(names, *deferred, &run.context, transaction)).await?;
                Ok(Outcome::Done(CommandTag::plain("SET CONSTRAINTS")))
            }
            Statement::Lock(statement) => {
                Box::pin(lock_tables(statement, run, transaction)).await?;
                Ok(Outcome::Done(CommandTag::plain("LOCK TABLE")))
            }
            Statement::SetDefault(statement) => {
                Box::pin(set_default(statement, &run.context, transaction)).await?;
                Ok(Outcome::Done(CommandTag::plain(statement.tag)))
            }
            Statement::Call(_) => {
                Ok(Outcome::Written(Box::pin(call_statement(run, transaction)).await?, CommandTag::plain("CALL")))
            }
            Statement::Do(body) => {
                run.context.session_state.runner.run_block(body, &run.context, transaction).await?;
                Ok(Outcome::Done(CommandTag::plain("DO")))
            }
            _ => Err(Error::internal("a statement of the session was planned")),
        },
    }
}

/// ALTER DATABASE and ALTER ROLE. Errors: 42501, 3D000, 0A000 for another database, and those of SET.
async fn set_default(
    statement: &SetDefault,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    statement.database.iter().try_for_each(|name| context.require_own_database(name))?;
    let role = match &statement.role {
        Role::All => None,
        Role::Current => Some(context.user()),
        Role::Named(name) => Some(&**name),
    };
    let rights = context.rights()?;
    if let Some(role) = role.filter(|_| statement.value != Some(SetValue::Default)) {
        rights.for_role(role)?;
    }
    match role {
        Some(role) if role == rights.user || rights.manages(role) => {}
        Some(role) => return Err(permission_denied(format!("permission denied to alter role \"{role}\""))),
        None if rights.is_superuser => {}
        None => {
            let catalog = current_catalog(transaction).await?;
            rights.require_owner(&catalog.acl().database, "database", &context.identity.database)?;
        }
    }
    // A default for `role` that applies to all roles would choose the role of every user, or lock them out.
    if role.is_none() && statement.name.as_deref() == Some("role") && !rights.is_superuser {
        return Err(permission_denied(
            "must be superuser to set a default for parameter \"role\" that applies to all roles",
        ));
    }
    let (name, settings) = (statement.name.as_deref(), &context.settings);
    name.into_iter().try_for_each(|name| check_privilege(name, &rights))?;
    let value = match (name, &statement.value) {
        (Some(name), Some(SetValue::Values(parts))) => Some(settings.as_default(name, parts)?),
        (Some(name), None) => Some(settings.current_as_default(name)?),
        _ => None,
    };
    context.session_state.coordination.change_default(role, name, value, rights.is_superuser, transaction).await
}

/// CALL. Returns the row of the output parameters, if there are any.
async fn call_statement(run: &Run, transaction: &mut dyn Transaction) -> Result<Vec<Row>, Error> {
    let (procedure, arguments) = run.plan.call.as_ref().ok_or_else(|| Error::internal("CALL has no procedure"))?;
    let arguments = evaluate::values(arguments, &[], run, transaction).await?;
    let result = run.context.session_state.runner.call(procedure, arguments, &run.context, transaction).await?.pop();
    Ok(match (&run.plan.columns, result) {
        (None, _) => Vec::new(),
        (Some(_), Some(Value::Record(record))) => vec![record.values().to_vec()],
        (Some(_), _) => {
            return Err(Error::new(SqlState::new("P0001"), "procedure returned null record"));
        }
    })
}
