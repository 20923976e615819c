//! Iterates over the pages of a scan.

use super::{Placement, Scan, ScanCursor, StoredRow, Transaction};
use crate::catalog::Table;
use crate::error::Error;
use crate::key;

impl Scan {
    /// An unordered scan of all keys that begin with `prefix`.
    pub fn of_prefix(placement: Placement, prefix: Vec<u8>) -> Scan {
        let range = key::prefix_range(prefix.into());
        Scan {
            placement,
            range,
            ordered: false,
            reverse: false,
            limit: None,
            pushdown: None,
            condition: None,
            joined: None,
            short: false,
            client: false,
        }
    }

    /// A scan of all rows of a table, or all entries of one of its indexes, selected by storage id.
    pub fn of_all(table: &Table, storage_id: u32) -> Scan {
        Scan::of_prefix(Placement::of_all(table), key::storage_prefix(storage_id).to_vec())
    }

    pub fn pages(self) -> Pages {
        Pages { scan: self, from: None, done: false }
    }
}

pub struct Pages {
    scan: Scan,
    from: Option<ScanCursor>,
    done: bool,
}

impl Pages {
    pub fn is_done(&self) -> bool {
        self.done
    }

    /// The next rows, at least one; `None` at the end.
    pub async fn next(&mut self, transaction: &mut dyn Transaction) -> Result<Option<Vec<StoredRow>>, Error> {
        while !self.done {
            if self.from.is_some() {
                // Pages may come from memory without a wait; let interrupts be seen.
                crate::cancel::yield_now().await;
            }
            let page = transaction.scan(&self.scan, self.from.take()).await?;
            (self.done, self.from) = (page.next.is_none(), page.next);
            if !page.rows.is_empty() {
                // If the caller wants another page, it has discarded some rows, so the limit was too low.
                self.scan.limit = self.scan.limit.map(|limit| limit.saturating_mul(4));
                return Ok(Some(page.rows));
            }
        }
        Ok(None)
    }
}
