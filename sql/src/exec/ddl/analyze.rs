//! ANALYZE: statistics of each index, from one pass over its entries. A table without indexes leaves the planner no choice, and stays as it is.

use std::sync::Arc;

use super::Editor;
use crate::catalog::{Description, Index, Role, Statistics, Table};
use crate::error::Error;
use crate::key::STORAGE_ID_LENGTH;
use crate::parse::TableName;
use crate::storage::{Scan, Transaction};

/// An index keeps at least half as many quantiles, if it has that many entries.
const QUANTILES_MAX: usize = 32;

impl Editor<'_> {
    pub(super) async fn analyze(&mut self, names: &[TableName]) -> Result<(), Error> {
        let named = names.iter().map(|name| self.find_table(name)).collect::<Result<Vec<_>, _>>()?;
        if self.context.read_only {
            self.notice("00000", "ANALYZE does not store statistics in a read-only transaction".to_owned());
            return Ok(());
        }
        let mut snapshot = self.snapshot()?;
        for old in self.catalog().tables() {
            if !self.rights.owns(&old.acl) && !self.rights.owns(&self.context.catalog.acl().database) {
                if named.contains(&old.id) {
                    self.notice(
                        "00000",
                        format!("skipping \"{}\": only the table or database owner can analyze it", old.name),
                    );
                }
                continue;
            }
            let mut table = (**old).clone();
            for index in &mut table.indexes {
                if (named.is_empty() || named.contains(&old.id)) && !index.building && index.role != Role::Anchor {
                    index.statistics = match &mut snapshot {
                        Some(snapshot) => statistics(old, index, &mut **snapshot).await?,
                        None => statistics(old, index, self.transaction).await?,
                    };
                }
            }
            // Its version stays.
            if table != **old {
                self.context.catalog = Arc::new(self.context.catalog.with(Description::Table(table)));
            }
        }
        Ok(())
    }
}

/// `None` for so few entries that they say nothing of those to come.
async fn statistics(
    table: &Table,
    index: &Index,
    transaction: &mut dyn Transaction,
) -> Result<Option<Arc<Statistics>>, Error> {
    let mut found = Statistics { entries: 0, distinct: vec![0; index.keys.len()], quantiles: Vec::new() };
    let (mut before, mut distance) = (Vec::new(), 1);
    let mut pages = Scan { ordered: true, ..Scan::of_all(table, index.storage_id) }.pages();
    while let Some(page) = pages.next(transaction).await? {
        for entry in page {
            let values = index.values(&entry.key)?;
            let same = values.iter().zip(&before).take_while(|(now, before)| now == before).count();
            found.distinct[same..].iter_mut().for_each(|count| *count += 1);
            before = values;
            if found.entries.is_multiple_of(distance) {
                found
                    .quantiles
                    .push(entry.key[STORAGE_ID_LENGTH..].iter().copied().take(Statistics::QUANTILE_BYTES).collect());
            }
            if found.quantiles.len() > QUANTILES_MAX {
                (found.quantiles, distance) = (found.quantiles.into_iter().step_by(2).collect(), distance * 2);
            }
            found.entries += 1;
        }
    }
    Ok((distance > 1).then(|| Arc::new(found)))
}
