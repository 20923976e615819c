//! The entry point of DDL. It determines whether a statement concerns temporary objects. If so, the transaction takes
//! new object ids from the session's temporary range, and leaves the stored catalog unchanged.

use super::create_as;
use super::views::is_promoted_to_temporary;
use crate::catalog::temporary::{SCHEMA_ID, cross_schema_move_error};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::build_progress::Build;
use crate::exec::context::StatementContext;
use crate::exec::ddl;
use crate::exec::dml::triggers::truncate::Truncation;
use crate::exec::query::Run;
use crate::parse::ddl::{
    AlterOperation, Change, CommentTarget, CreateTable, RoutineStatement, TriggerAction, TypeStatement, ValueSource,
    is_temporary_schema,
};
use crate::parse::privileges::Privileges;
use crate::parse::{Ddl, TableName, stored, type_references};
use crate::response::{CommandTag, Notice};
use crate::storage::{Declarations, Transaction};
use crate::temporary::DdlScope;
use crate::virtual_tables::resolve;

/// Whether a change affects only performance, so that it can yield to concurrent writers.
fn is_background_work(change: &Change) -> bool {
    match change {
        Change::AlterTable { operations, .. } => {
            matches!(operations[..], [AlterOperation::Distribute(_) | AlterOperation::DistributeIndex(_)])
        }
        other => matches!(other, Change::CreateIndex { .. }),
    }
}

/// Runs a DDL statement. Returns its command tag, and the build that has to run after the commit, if any.
pub(crate) async fn run_statement(
    statement: &Ddl,
    single_statement: bool,
    run: &Run,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<(CommandTag, Option<Build>), Error> {
    let (context, store) = (&run.context, &run.context.session_state.temporary);
    let scope = if creates_temporary(&statement.change, context)? {
        require_temporary_privilege(context, transaction).await?;
        store.create_schema();
        let is_local = match &statement.change {
            Change::CreateTable(create) => !names_other_objects(create),
            other => matches!(other, Change::CreateSequence { .. }),
        };
        DdlScope { temporary_ids: true, is_local }
    } else {
        scope_of_existing(&statement.change, context)?
    };
    let truncation = match &statement.change {
        Change::Truncate { .. } => Some(Box::pin(Truncation::begin(&statement.change, run, transaction)).await?),
        _ => None,
    };
    let is_concurrent = statement.concurrently || statement.change.detaches_concurrently().is_some();
    if single_statement && (is_concurrent || is_background_work(&statement.change)) {
        transaction.statement().declare(Declarations { yields_to_writers: true, ..Default::default() });
    }
    store.set_scope(scope);
    let result = match (&statement.change, &run.plan.table_query) {
        (Change::CreateTable(create), Some(query)) => {
            create_as::run(create, query, run, transaction, notices).await.map(|tag| (tag, None))
        }
        (_, Some(query)) => {
            Box::pin(create_as::fill_view(statement, query, run, transaction, notices)).await.map(|tag| (tag, None))
        }
        // Online builds and snapshots opened outside this transaction cannot see temporary tables.
        _ => ddl::run(statement, single_statement && !scope.temporary_ids, context, transaction, notices)
            .await
            .map(|build| (CommandTag::plain(statement.tag), build)),
    };
    store.set_scope(DdlScope::default());
    store.collect_garbage();
    if let (Some(truncation), Ok(_)) = (truncation, &result) {
        Box::pin(truncation.end(&statement.change, run, transaction)).await?;
    }
    result
}

/// Whether a statement creates a temporary relation, type or routine.
pub(crate) fn creates_temporary(change: &Change, context: &StatementContext) -> Result<bool, Error> {
    let name = match change {
        Change::CreateTable(CreateTable { name, .. })
        | Change::CreateSequence { name, .. }
        | Change::Type(TypeStatement::Create(name, _)) => name,
        Change::Routine(RoutineStatement::Create(create)) => &create.name,
        Change::CreateView(create) if is_promoted_to_temporary(create, context) => return Ok(true),
        Change::CreateView(create) => &create.name,
        _ => return Ok(false),
    };
    Ok(context.search_path()?.creates_temporary(&context.catalog, name.schema.as_deref()))
}

fn names_other_objects(create: &CreateTable) -> bool {
    let mut value_sources = create.columns.iter().filter_map(|column| column.value_source.as_ref());
    !create.likes.is_empty()
        || create.columns.iter().any(|column| type_references::name_of(&column.ty).is_some())
        || value_sources.any(
            |value_source| matches!(value_source, ValueSource::Default(text) if !stored::relations(text).is_empty()),
        )
}

async fn require_temporary_privilege(
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    context.refuse_if_restricted("create temporary table")?;
    let rights = context.rights()?;
    if rights.is_superuser {
        return Ok(());
    }
    let mut catalog = transaction.catalog().read().await?;
    while !transaction.catalog().is_newest().await? {
        catalog = transaction.catalog().read().await?;
    }
    if rights.has(&catalog.acl().database, Privileges::TEMPORARY, |_| false) {
        return Ok(());
    }
    let message = format!("permission denied to create temporary tables in database \"{}\"", context.database());
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
}

fn scope_of_existing(change: &Change, context: &StatementContext) -> Result<DdlScope, Error> {
    let (catalog, path) = (&context.catalog, context.search_path()?);
    let is_temporary = |name: &TableName| {
        let found = resolve(catalog, &path, name.schema.as_deref(), &name.name);
        found.and_then(|found| catalog.relation_schema(found.oid())).is_some_and(|schema| schema.id == SCHEMA_ID)
    };
    let is_local = match change {
        // These statements may also name permanent objects, so they need the current catalog.
        Change::Trigger { table, action: TriggerAction::Create(_), .. } | Change::Policy { table, .. } => {
            return Ok(DdlScope { temporary_ids: is_temporary(table), is_local: false });
        }
        Change::Trigger { table, .. } | Change::Refresh { name: table, .. } => is_temporary(table),
        Change::SetSchema { name, to, .. } if is_temporary(name) || is_temporary_schema(to) => {
            return Err(cross_schema_move_error());
        }
        Change::CreateIndex { table: name, .. }
        | Change::AlterTable { name, .. }
        | Change::AlterSequence { name, .. }
        | Change::Rename { name, .. }
        | Change::Reindex { name, .. }
        | Change::Comment(
            CommentTarget::Relation(_, name) | CommentTarget::Column(name, _) | CommentTarget::Constraint(name, _),
            _,
        ) => is_temporary(name),
        Change::Drop { names, .. } | Change::Truncate { names, .. } => names.iter().all(is_temporary),
        Change::Analyze(it) => !it.tables.is_empty() && it.tables.iter().all(|(name, _)| is_temporary(name)),
        _ => false,
    };
    Ok(DdlScope { temporary_ids: is_local, is_local })
}
