//! The storage of a [`SpilledList`](crate::logical::spilled_list::SpilledList).
//!
//! The values are spooled in their order. The first search also builds a [`DiskTable`] of them, so a list that is only
//! converted, or only read as keys, does without one.

use std::sync::OnceLock;

use quorate_budget::run_blocking;

use super::operator::{DiskTable, DiskTableBuilder};
use crate::error::Error;
use crate::exec::spill::{SpillContext, Spool, StatementSpace};
use crate::logical::spilled_list::ListFile;
use crate::value::{Row, Value};

pub(super) struct SpooledList {
    space: StatementSpace,
    /// One row for each value.
    rows: Spool,
    has_null: bool,
    table: OnceLock<Result<DiskTable, Error>>,
}

impl SpooledList {
    pub(super) fn new(context: &impl SpillContext) -> SpooledList {
        let space = StatementSpace::like(context);
        SpooledList { rows: Spool::on_disk(space.spool_space()), space, has_null: false, table: OnceLock::new() }
    }

    pub(super) fn extend(&mut self, values: impl IntoIterator<Item = Value>) -> Result<(), Error> {
        self.rows.extend(values.into_iter().inspect(|value| self.has_null |= value.is_null()).map(|value| vec![value]))
    }

    /// Reads all values at once. An expression cannot yield, so other tasks move to another thread meanwhile.
    fn for_each_batch(&self, mut visit: impl FnMut(Vec<Value>) -> Result<(), Error>) -> Result<(), Error> {
        run_blocking(|| {
            let mut position = 0;
            while position < self.count() {
                let batch = self.batch(position)?;
                position += batch.len();
                visit(batch)?;
            }
            Ok(())
        })
    }

    fn build_table(&self) -> Result<DiskTable, Error> {
        let (mut builder, space) = (DiskTableBuilder::new(0, 1), &self.space);
        self.for_each_batch(|batch| batch.into_iter().try_for_each(|value| builder.push(Row::new(), &[value], space)))?;
        run_blocking(|| builder.finish(space))
    }
}

impl ListFile for SpooledList {
    fn count(&self) -> usize {
        self.rows.len()
    }

    fn batch(&self, position: usize) -> Result<Vec<Value>, Error> {
        Ok(self.rows.read(position)?.into_owned().into_iter().flatten().collect())
    }

    fn has(&self, value: &Value) -> Result<Option<bool>, Error> {
        let table = self.table.get_or_init(|| self.build_table()).as_ref().map_err(Error::clone)?;
        let is_found = table.contains(vec![value.clone()])?;
        Ok((is_found || !self.has_null).then_some(is_found))
    }

    fn map(&self, convert: &dyn Fn(Vec<Value>) -> Result<Vec<Value>, Error>) -> Result<Box<dyn ListFile>, Error> {
        let mut converted = SpooledList::new(&self.space);
        self.for_each_batch(|batch| converted.extend(convert(batch)?))?;
        Ok(Box::new(converted))
    }
}
