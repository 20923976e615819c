//! REINDEX TABLE CONCURRENTLY. Each index is rebuilt by a statement of its own, so those before an error stay rebuilt.

use std::sync::Arc;

use super::Session;
use super::prepared::{CompiledStatement, parse_single};
use super::statement::CommitMode;
use super::streams::Execution;
use crate::bind::names::find_table;
use crate::catalog::definition::qualified_name;
use crate::context::SessionInfo as _;
use crate::error::Error;
use crate::parse::TableName;

impl Session {
    /// Rebuilds the indexes of a table, or those of its partitions.
    pub(super) async fn reindex_table_concurrently(
        &mut self,
        name: &TableName,
        compiled: &Arc<CompiledStatement>,
        commit_mode: CommitMode,
    ) -> Result<Execution, Error> {
        // The statement itself only checks the name and the privileges, and brings the cached catalog up to date.
        let execution = self.run_planned(compiled, Vec::new(), commit_mode).await?;
        let context = self.internal_context();
        let table = find_table(&context.catalog, &context, name)?;
        let tables = if table.is_partitioned() { context.catalog.partitions_of(table) } else { vec![table] };
        let mut indexes = Vec::new();
        for table in tables.into_iter().filter(|table| !table.is_partitioned()) {
            let built = table.visible_indexes().filter(|index| !index.building);
            indexes.extend(built.map(|index| qualified_name(&table.schema.name, &index.name)));
        }
        for index in indexes {
            let parsed = parse_single(&format!("REINDEX INDEX CONCURRENTLY {index}"), context.database())?;
            let parsed = parsed.ok_or_else(|| Error::internal("REINDEX was parsed as no statement"))?;
            self.run_planned(&Arc::new(CompiledStatement::new(parsed, &[])), Vec::new(), commit_mode).await?;
        }
        Ok(execution)
    }
}
