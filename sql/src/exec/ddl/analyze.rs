//! ANALYZE: samples tables and their indexes. Table statistics stay in this gateway's memory, and index statistics are
//! stored in the catalog.

use std::sync::Arc;

use super::Editor;
use crate::catalog::{ObjectDescriptor, Role};
use crate::error::Error;
use crate::parse::TableName;
use crate::sampling::{self, TransactionSource};
use crate::storage::Transaction;
use crate::table_statistics::Origin;

impl Editor<'_> {
    /// Analyzes the named tables, or all. A column list is checked, but all columns are sampled.
    pub(super) async fn analyze(&mut self, targets: &[(TableName, Vec<String>)]) -> Result<(), Error> {
        let mut named = Vec::new();
        for (name, columns) in targets {
            let table = self.table(self.find_table_or_view(name)?);
            columns.iter().try_for_each(|column| table.find_column(column).map(drop))?;
            named.push(table.id);
            named.extend(self.context.catalog.descendants_of(&table).iter().map(|partition| partition.id));
        }
        if self.context.read_only {
            self.notice("00000", "ANALYZE does not store statistics in a read-only transaction".to_owned());
        }
        let mut snapshot = self.snapshot()?;
        let origin = Origin::Manual { uncommitted: self.transaction.has_written() };
        for old in self
            .catalog()
            .tables()
            .filter(|table| table.has_storage())
            .filter(|table| named.is_empty() || named.contains(&table.id))
        {
            if !self.rights.maintains(&old.acl) && !self.rights.owns(&self.context.catalog.acl().database) {
                if !named.is_empty() {
                    self.notice(
                        "00000",
                        format!("skipping \"{}\": only the table or database owner can analyze it", old.name),
                    );
                }
                continue;
            }
            let transaction: &mut dyn Transaction = match &mut snapshot {
                Some(snapshot) if !old.is_temporary() => &mut **snapshot,
                _ => self.transaction,
            };
            let mut source = TransactionSource::new(transaction, old);
            let estimates = sampling::table_statistics(old, &mut source).await?;
            let mut table = (**old).clone();
            for index in &mut table.indexes {
                if !self.context.read_only && !index.building && index.role != Role::Anchor {
                    index.statistics = sampling::index_statistics(index, &mut source).await?.map(Arc::new);
                }
            }
            match old.is_temporary() {
                true => self.context.session_state.temporary.store_statistics(old, estimates),
                false => sampling::store(&*self.context.database, old, estimates, origin),
            }
            // New statistics do not change the table's version.
            if table != **old {
                self.context.catalog = Arc::new(self.context.catalog.with(ObjectDescriptor::Table(table)));
            }
        }
        Ok(())
    }
}
