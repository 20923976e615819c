//! CREATE TABLE AS and SELECT INTO: CREATE TABLE with the query's columns, then a streaming INSERT … SELECT.

mod materialized;

use std::sync::Arc;

pub(crate) use materialized::{become_view_owner, fill_view};

use crate::bind::expressions::collation::stored_collation;
use crate::catalog::Table;
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::ddl;
use crate::exec::dml::write::insert;
use crate::exec::query::Run;
use crate::logical::expression::Expr;
use crate::parse::ddl::{Change, ColumnDefinition, ConstraintDefinition, CreateTable, DistributeBy, Rule};
use crate::parse::{Ddl, TableName, type_references};
use crate::physical::select::SelectPlan;
use crate::physical::statement::{InsertPlan, InsertSource};
use crate::response::{CommandTag, Notice};
use crate::storage::Transaction;

const TAG: &str = "CREATE TABLE AS";

pub(crate) async fn run(
    create: &CreateTable,
    query: &SelectPlan,
    run: &Run,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<CommandTag, Error> {
    let statement =
        Ddl { tag: TAG, concurrently: false, change: Change::CreateTable(definition(create, query, &run.context)?) };
    let earlier = notices.len();
    ddl::run(&statement, false, &run.context, transaction, notices).await?;
    let context = StatementContext { catalog: transaction.catalog().read().await?, ..run.context.clone() };
    require_same_tables(run, &context, None)?;
    let is_skipped = notices[earlier..].iter().any(|notice| notice.code == SqlState::DUPLICATE_TABLE.as_str());
    if is_skipped && run.plan.effects.writers > 0 {
        let feature = "skipping CREATE TABLE IF NOT EXISTS with a data-modifying statement in WITH";
        return Err(Error::unsupported(feature, "The table exists. Use INSERT ... SELECT."));
    }
    if is_skipped || create.query.as_ref().is_some_and(|source| !source.with_data) {
        return Ok(CommandTag::plain(TAG));
    }
    let count = insert_all(new_table(&create.name, &context)?, query, &context, run, transaction).await?;
    Ok(CommandTag::counted("SELECT", count))
}

/// Fails with 40001 if a table of the query has changed. The query was planned and authorized before this statement's
/// DDL switched the transaction to the newest catalog.
fn require_same_tables(run: &Run, after: &StatementContext, except: Option<u32>) -> Result<(), Error> {
    let mut used = run.plan.tables.iter().filter(|used| Some(used.id) != except);
    if used.any(|used| after.catalog.table_by_id(used.id) != run.context.catalog.table_by_id(used.id)) {
        return Err(Error::serialization_failure("a table of the query was changed by a concurrent transaction"));
    }
    Ok(())
}

fn new_table<'c>(name: &TableName, context: &'c StatementContext) -> Result<&'c Arc<Table>, Error> {
    let first_on_path = context.search_path()?.effective(&context.catalog, false).into_iter().next();
    let table = name.schema.clone().or(first_on_path).and_then(|schema| context.catalog.table(&schema, &name.name));
    table.ok_or_else(|| Error::internal("a new table is not in the catalog"))
}

/// Inserts the rows of the query, and returns their number.
async fn insert_all(
    table: &Arc<Table>,
    query: &SelectPlan,
    context: &StatementContext,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<u64, Error> {
    let source = InsertSource::Query(Box::new(query.clone()), (0..query.columns.len()).map(Expr::Column).collect());
    let mut target = context.binder().target(table.clone())?;
    // Skip the domain checks. The query's values already have their domain types, and may legitimately violate the
    // constraints because of an outer join or a NOT VALID check.
    Arc::get_mut(&mut target).ok_or_else(|| Error::internal("a new target is shared"))?.domain_checks.clear();
    let plan = InsertPlan { target, source, reads_target: false, upsert: None, checks: Vec::new(), returning: None };
    Ok(insert(&plan, run, transaction, None).await?.count)
}

/// The equivalent plain CREATE TABLE.
fn definition(create: &CreateTable, query: &SelectPlan, context: &StatementContext) -> Result<CreateTable, Error> {
    let names = create.query.as_ref().map_or(&[][..], |source| &source.column_names);
    if names.len() > query.columns.len() {
        return Err(Error::syntax("too many column names were specified"));
    }
    let mut plain = CreateTable { query: None, ..create.clone() };
    for (ordinal, column) in query.columns.iter().enumerate() {
        let name = names.get(ordinal).map_or(&column.name, |(name, _)| name).clone();
        // A domain cannot have an ICU collation.
        let domain = column.domain.filter(|_| column.collation.as_deref().is_none_or(crate::parse::is_byte_order));
        plain.columns.push(ColumnDefinition {
            name,
            position: None,
            ty: domain.map_or_else(|| column.ty.clone(), type_references::by_oid),
            collation: stored_collation(column, context)?,
            not_null: false,
            value_source: None,
        });
    }
    // Make the DISTRIBUTE BY HASH columns the primary key. Rows can be distributed only by key columns, and this
    // statement has no other way to declare a key.
    if let Some(DistributeBy::Hash(columns)) = &create.distribute_by {
        let rule = Rule::PrimaryKey { columns: columns.clone(), include: Vec::new() };
        plain.constraints.push(ConstraintDefinition::plain(None, rule));
    }
    Ok(plain)
}
