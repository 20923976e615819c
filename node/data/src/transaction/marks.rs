//! Write marks. The coordinator keeps them, and each read tells it which one applies.

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::storage::{WriteMark, WriteMarks};

use super::SessionTransaction;

impl WriteMarks for SessionTransaction {
    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark {
        let mark = WriteMark::unique();
        let prefix = |id: &u32| match *id {
            WriteMark::ALL_STORAGE => Bytes::new(),
            id => Bytes::copy_from_slice(&quorate_sql::key::storage_prefix(id)),
        };
        let scratch = self.database.scratch.get().cloned().unwrap_or_default();
        self.txn.mark(mark.0, storage_ids.iter().map(prefix).collect(), scratch);
        mark
    }

    fn drop_mark(&mut self, mark: WriteMark) {
        self.read_mark.take_if(|current| *current == mark);
        self.txn.read_as_of(None);
        self.txn.drop_mark(mark.0);
    }

    fn read_as_of(&mut self, mark: Option<WriteMark>) {
        self.read_mark = mark;
    }

    fn read_mark(&mut self) -> Option<WriteMark> {
        self.read_mark
    }

    fn are_costly(&mut self) -> bool {
        self.txn.are_marks_costly()
    }

    fn written_since(&mut self, mark: WriteMark, key: &Bytes) -> Result<bool, Error> {
        self.txn.written_since(mark.0, key).map_err(self.fail())
    }
}
