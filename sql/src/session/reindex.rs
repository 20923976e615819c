//! The forms of REINDEX that take several transactions: TABLE CONCURRENTLY, SCHEMA and DATABASE. Each index or table is
//! rebuilt by a statement of its own, so those before an error stay rebuilt.

use std::sync::Arc;

use super::Session;
use super::prepared::{CompiledStatement, parse_single};
use super::statement::CommitMode;
use super::streams::Execution;
use crate::bind::names::find_table;
use crate::catalog::definition::qualified_name;
use crate::catalog::{Table, undefined_schema};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::{ReindexScope, TableName};
use crate::response::CommandTag;

impl Session {
    /// Rebuilds the indexes of a table, or those of its partitions. As in PostgreSQL, it returns when the blocks that
    /// had locked the table have ended.
    pub(super) async fn reindex_table_concurrently(
        &mut self,
        name: &TableName,
        compiled: &Arc<CompiledStatement>,
        commit_mode: CommitMode,
    ) -> Result<Execution, Error> {
        let mut deadline = self.deadline();
        // The statement itself only checks the name and the privileges, and brings the cached catalog up to date.
        let execution = self.run_planned(compiled, Vec::new(), commit_mode).await?;
        let context = self.internal_context();
        let table = find_table(&context.catalog, &context, name)?;
        let tables = if table.is_partitioned() { context.catalog.partitions_of(table) } else { vec![table] };
        for statement in tables.into_iter().filter(|it| !it.is_partitioned()).flat_map(|it| statements_for(it, true)) {
            self.run_reindex(&statement).await?;
        }
        if context.settings.readers_lock() {
            self.wait_for_lockers(table, deadline.as_mut()).await?;
        }
        Ok(execution)
    }

    /// REINDEX SCHEMA and DATABASE. Skips the tables that the user may not maintain, and those dropped meanwhile.
    ///
    /// # Errors
    /// 25001, 3F000, 42501; 0A000 or 3D000 for another database.
    pub(super) async fn reindex_all(&mut self, scope: &ReindexScope, concurrently: bool) -> Result<Execution, Error> {
        let command = if matches!(scope, ReindexScope::Schema(_)) { "REINDEX SCHEMA" } else { "REINDEX DATABASE" };
        self.refuse_in_block(command)?;
        if self.in_implicit_block || self.open.as_ref().is_some_and(|open| open.statement_count > 0) {
            let message = format!("{command} cannot run inside a transaction block");
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        for table in self.tables_to_reindex(scope).await? {
            self.await_table_locks(std::slice::from_ref(&table)).await?;
            // The table may have been renamed since it was listed.
            let Some(table) = self.current_catalog().await?.table_by_id(table.id).cloned() else { continue };
            for statement in statements_for(&table, concurrently) {
                if let Err(error) = self.run_reindex(&statement).await
                    && (error.code == SqlState::QUERY_CANCELED
                        || self.current_catalog().await?.table_by_id(table.id).is_some())
                {
                    return Err(error);
                }
            }
        }
        Ok(Execution::Done(CommandTag::plain("REINDEX")))
    }

    async fn tables_to_reindex(&mut self, scope: &ReindexScope) -> Result<Vec<Arc<Table>>, Error> {
        let catalog = self.current_catalog().await?;
        let context = self.session_context().for_statement(&catalog, self.now());
        let rights = context.rights()?;
        let schema = match scope {
            ReindexScope::Schema(name) => {
                let schema = catalog.schema(name).ok_or_else(|| undefined_schema(name))?;
                rights.require_owner(&schema.acl, "schema", name)?;
                Some(name)
            }
            ReindexScope::Database(name) => {
                name.iter().try_for_each(|name| context.require_own_database(name))?;
                rights.require_owner(&catalog.acl().database, "database", context.database())?;
                None
            }
        };
        let is_in_scope = |table: &Table| schema.map_or(!table.is_temporary(), |name| *table.schema.name == **name);
        let is_wanted = |table: &&Arc<Table>| {
            table.has_storage() && !table.is_partitioned() && is_in_scope(table) && rights.maintains(&table.acl)
        };
        let mut tables = Vec::from_iter(catalog.tables().filter(is_wanted).cloned());
        tables.sort_unstable_by_key(|table| table.id);
        Ok(tables)
    }

    async fn run_reindex(&mut self, statement: &str) -> Result<(), Error> {
        let parsed = parse_single(statement, self.internal_context().database())?;
        let parsed = parsed.ok_or_else(|| Error::internal("REINDEX was parsed as no statement"))?;
        self.run_planned(&Arc::new(CompiledStatement::new(parsed, &[])), Vec::new(), CommitMode::Commit).await.map(drop)
    }
}

/// The statements that rebuild the indexes of a table with storage.
fn statements_for(table: &Table, concurrently: bool) -> Vec<String> {
    if !concurrently {
        return vec![format!("REINDEX TABLE {}", qualified_name(&table.schema.name, &table.name))];
    }
    let built = table.visible_indexes().filter(|index| !index.building);
    built
        .map(|index| format!("REINDEX INDEX CONCURRENTLY {}", qualified_name(&table.schema.name, &index.name)))
        .collect()
}
