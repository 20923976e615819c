//! [`WriteMarks`] for the in-memory database. A mark is a point in a transaction's writes that reads can go back to.
//! Each mark keeps a copy of all writes made before it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::MemoryTransaction;
use crate::error::Error;
use crate::key;
use crate::storage::{WriteMark, WriteMarks};

type Writes = BTreeMap<(usize, Bytes), Option<Bytes>>;

pub(super) struct MarkedWrites {
    pub mark: WriteMark,
    storage_ids: Vec<u32>,
    writes: Writes,
    log_length: usize,
}

impl MarkedWrites {
    fn watches(&self, key: &[u8]) -> bool {
        self.storage_ids.contains(&WriteMark::ALL_STORAGE)
            || key::storage_id(key).is_some_and(|id| self.storage_ids.contains(&id))
    }
}

impl MemoryTransaction {
    /// The writes that a read of this key sees.
    pub(super) fn visible_writes(&self, client: bool, key: &[u8]) -> &Writes {
        let marked = self.marks.iter().find(|it| client && Some(it.mark) == self.read_mark && it.watches(key));
        marked.map_or(&self.writes, |marked| &marked.writes)
    }
}

impl WriteMarks for MemoryTransaction {
    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark {
        let (mark, writes, log_length) = (WriteMark::unique(), self.writes.clone(), self.log.len());
        self.marks.push(MarkedWrites { mark, storage_ids: storage_ids.to_vec(), writes, log_length });
        mark
    }

    fn drop_mark(&mut self, mark: WriteMark) {
        self.read_mark.take_if(|current| *current == mark);
        self.marks.retain(|marked| marked.mark != mark);
    }

    fn read_as_of(&mut self, mark: Option<WriteMark>) {
        self.read_mark = mark;
    }

    fn read_mark(&mut self) -> Option<WriteMark> {
        self.read_mark
    }

    fn written_since(&mut self, mark: WriteMark, key: &Bytes) -> Result<bool, Error> {
        let marked = self.marks.iter().find(|it| it.mark == mark).ok_or_else(|| Error::internal("no such mark"))?;
        Ok(marked.watches(key) && self.log.iter().skip(marked.log_length).any(|written| written == key))
    }
}
