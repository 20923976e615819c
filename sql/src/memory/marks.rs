//! Marks of a transaction in memory, each with a copy of all writes, and the read views of nested statements.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{MemoryTransaction, lock};
use crate::error::Error;
use crate::key;
use crate::storage::{DetachedReadView, Isolation, WriteMark};

type Writes = BTreeMap<(usize, Bytes), Option<Bytes>>;

pub(super) struct Marked {
    pub mark: WriteMark,
    storage_ids: Vec<u32>,
    writes: Writes,
    log_length: usize,
}

impl Marked {
    fn watches(&self, key: &[u8]) -> bool {
        self.storage_ids.contains(&WriteMark::ALL_STORAGE)
            || key::storage_id(key).is_some_and(|id| self.storage_ids.contains(&id))
    }
}

impl MemoryTransaction {
    pub(super) fn begin_nested_read_view(&mut self) -> Option<DetachedReadView> {
        if self.isolation != Some(Isolation::ReadCommitted) || self.historical_catalog.is_some() {
            return None;
        }
        let now = lock(&self.database.state).clock;
        Some(Box::new(self.read_view.replace(now)))
    }

    pub(super) fn add_mark(&mut self, storage_ids: &[u32]) -> WriteMark {
        let (mark, writes, log_length) = (WriteMark::unique(), self.writes.clone(), self.log.len());
        self.marks.push(Marked { mark, storage_ids: storage_ids.to_vec(), writes, log_length });
        mark
    }

    /// The writes that a read of this key sees.
    pub(super) fn visible_writes(&self, client: bool, key: &[u8]) -> &Writes {
        let marked = self.marks.iter().find(|it| client && Some(it.mark) == self.read_mark && it.watches(key));
        marked.map_or(&self.writes, |marked| &marked.writes)
    }

    pub(super) fn is_logged_since(&self, mark: WriteMark, key: &Bytes) -> Result<bool, Error> {
        let marked = self.marks.iter().find(|it| it.mark == mark).ok_or_else(|| Error::internal("no such mark"))?;
        Ok(marked.watches(key) && self.log.iter().skip(marked.log_length).any(|written| written == key))
    }
}
