//! Enforces EXCLUDE constraints by reading their index.
//!
//! Rows can conflict only if their `=` keys are equal. Such rows form a *group*, whose entries are adjacent in key
//! order. A check scans the group in all replica sets, and that scan joins the transaction's read set for validation.
//! Below SERIALIZABLE, writers also lock the group, so that they wait for each other instead of failing. The group's
//! lock is on a key that belongs to no index entry. Correctness does not depend on that lock.
//!
//! If the next key is a range with `&&`, a check reads only the entries whose interval keys say that they may overlap.
//!
//! An index may [lack interval keys](Index::suits_interval_keys), and always does below feature level 5. If its only
//! key besides the `=` keys is such a range, a check reads the entries next to the new one: ranges sort by their lower
//! bounds, so if any two overlap, two adjacent ones do. The check compares all adjacent pairs of those entries, even if
//! the new entry has since been deleted, because that entry may have hidden a conflict between its neighbours.

use bytes::Bytes;

use crate::catalog::definition::index_columns;
use crate::catalog::{Index, RangeOperator, Table, show_values};
use crate::context::{CatalogInfo as _, SessionInfo as _};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::query::Reader;
use crate::exec::query::index_reader::Entries;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::spill::{Sorter, StatementSpace};
use crate::functions::{BinaryFn, BinaryOp, resolve_binary};
use crate::key;
use crate::logical::query::SortKey;
use crate::parse::privileges::Privileges;
use crate::physical::index_path::Span;
use crate::storage::{Placement, ReadMode, Scan, Transaction};
use crate::types::Category;
use crate::value::{Row, Value};

const EXCLUSION_VIOLATION: SqlState = SqlState::new("23P01");

/// The number of leading keys that are compared with `=`.
fn group_width(index: &Index) -> usize {
    index.exclusion.iter().take_while(|operator| operator.symbol == "=").count()
}

/// The lock key of the group that these values belong to.
pub(super) fn group_lock(table: &Table, index: &Index, values: &[Value]) -> Result<(Placement, Bytes), Error> {
    prefix_lock(table, index, &values[..group_width(index)])
}

/// The lock key that stands for all entries of an index that begin with `group`.
pub(super) fn prefix_lock(table: &Table, index: &Index, group: &[Value]) -> Result<(Placement, Bytes), Error> {
    let placement = match Placement::of_all(table) {
        Placement::AllSlots => Placement::Slot(key::slot(group)?),
        everywhere => everywhere,
    };
    Ok((placement, index.prefix(group)?.into()))
}

/// Takes the locks of [`prefix_lock`], in key order.
pub(super) async fn take_locks(
    mut locks: Vec<(Placement, Bytes)>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    locks.sort_unstable_by(|a, b| a.1.cmp(&b.1));
    locks.dedup();
    for keys in locks.chunks(KEYS_AT_ONCE) {
        transaction.get(keys, ReadMode::UniqueCheck).await?;
    }
    Ok(())
}

/// One exclusion constraint. Its methods take the values of the index's keys, none of which may be NULL.
pub(crate) struct Exclusion<'a> {
    table: &'a Table,
    index: &'a Index,
    context: &'a StatementContext,
    group_width: usize,
    /// The operators of the index keys that follow the `=` keys.
    operators: Vec<BinaryFn>,
}

impl<'a> Exclusion<'a> {
    pub(crate) fn new(table: &'a Table, index: &'a Index, context: &'a StatementContext) -> Result<Self, Error> {
        let group_width = group_width(index);
        let operators = index.exclusion.iter().zip(&index.keys).skip(group_width).map(|(operator, part)| {
            let op = BinaryOp::from_symbol(&operator.symbol).ok_or_else(|| Error::corrupted("unknown operator"))?;
            resolve_binary(op, &part.ty, &part.ty)
        });
        Ok(Exclusion { table, index, context, group_width, operators: operators.collect::<Result<_, _>>()? })
    }

    /// Whether comparing adjacent entries is enough to detect a conflict.
    fn has_adjacent_conflicts(&self) -> bool {
        match &self.operators[..] {
            [] => true,
            [only] if self.index.interval_part().is_none() => {
                let part = &self.index.keys[self.group_width];
                only.op.symbol() == "&&" && part.ty.category() == Category::Range && !part.descending
            }
            _ => false,
        }
    }

    fn conflicts(&self, a: &[Value], b: &[Value]) -> Result<bool, Error> {
        let ((group, a), (other_group, b)) = (a.split_at(self.group_width), b.split_at(self.group_width));
        if group != other_group {
            return Ok(false);
        }
        for (operator, (a, b)) in self.operators.iter().zip(a.iter().zip(b)) {
            if !operator.call(self.context, a, b)?.is_true()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Locks the groups of these values, waiting for other transactions that write to those groups.
    pub(crate) async fn lock(&self, all: &[Row], transaction: &mut dyn Transaction) -> Result<(), Error> {
        let locks = all.iter().map(|values| group_lock(self.table, self.index, values));
        take_locks(locks.collect::<Result<_, _>>()?, transaction).await
    }

    /// Returns the written values that are part of a conflict.
    pub(super) async fn conflicting(
        &self,
        all: Vec<Row>,
        transaction: &mut dyn Transaction,
    ) -> Result<Vec<Row>, Error> {
        self.lock(&all, transaction).await?;
        let mut found = Vec::new();
        for values in all {
            if self.find_conflict(&values, true, transaction).await?.is_some() {
                found.push(values);
            }
        }
        Ok(found)
    }

    /// Finds two conflicting entries that involve `values`. If `is_written` is false, the check acts as if `values`
    /// already had an entry.
    pub(super) async fn find_conflict(
        &self,
        values: &Row,
        is_written: bool,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<[Row; 2]>, Error> {
        // The rows of the running statement count too.
        let mark = transaction.marks().read_mark();
        transaction.marks().read_as_of(None);
        let found = match self.has_adjacent_conflicts() {
            true => self.conflict_of_neighbours(values, is_written, transaction).await,
            false => self.conflict_in_group(values, is_written, transaction).await,
        };
        transaction.marks().read_as_of(mark);
        found
    }

    fn group_scan(&self, values: &[Value]) -> Result<Scan, Error> {
        let group = &values[..self.group_width];
        Ok(Scan::of_prefix(Placement::of_entries(self.table, self.index, group)?, self.index.prefix(group)?))
    }

    /// The values of the first `count` entries of a scan, in key order.
    async fn first(&self, count: usize, scan: Scan, transaction: &mut dyn Transaction) -> Result<Vec<Row>, Error> {
        let mut pages = Scan { ordered: true, short: true, limit: Some(count as u64), ..scan }.pages();
        let mut found = Vec::with_capacity(count);
        while found.len() < count
            && let Some(page) = pages.next(transaction).await?
        {
            for entry in page.iter().take(count - found.len()) {
                found.push(self.index.values(&entry.key)?);
            }
        }
        Ok(found)
    }

    async fn conflict_of_neighbours(
        &self,
        values: &Row,
        is_written: bool,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<[Row; 2]>, Error> {
        let (group, position) = (self.group_scan(values)?, Bytes::from(self.index.prefix(values)?));
        let mut window = Vec::new();
        if !self.operators.is_empty() {
            let before = Scan { range: group.range.start.clone()..position.clone(), reverse: true, ..group.clone() };
            window = self.first(1, before, transaction).await?;
        }
        window.extend((!is_written).then(|| values.clone()));
        let after = Scan { range: position..group.range.end.clone(), ..group };
        window.extend(self.first(1 + usize::from(is_written), after, transaction).await?);
        for pair in window.windows(2) {
            if self.conflicts(&pair[0], &pair[1])? {
                let own = usize::from(pair[1] == *values);
                return Ok(Some([pair[own].clone(), pair[1 - own].clone()]));
            }
        }
        Ok(None)
    }

    async fn conflict_in_group(
        &self,
        values: &Row,
        is_written: bool,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<[Row; 2]>, Error> {
        let group = self.group_scan(values)?;
        let ranges = match self.index.interval_part() {
            Some(at) => self.index.interval_ranges(&values[..at], RangeOperator::Overlaps, &values[at])?,
            None => vec![group.range.clone()],
        };
        let spans = ranges.into_iter().map(|range| Span { placement: group.placement, range, single: false }).collect();
        let mut entries = Entries::new(spans, Scan { short: self.index.interval_part().is_some(), ..group });
        let (mut storage, mut exists, mut other) = (Reader::of(transaction, None), !is_written, None);
        while !(exists && other.is_some())
            && let Some(page) = entries.next(&mut storage).await?
        {
            for entry in page {
                let found = self.index.values(&entry.key)?;
                if !exists && found == *values {
                    exists = true;
                } else if other.is_none() && self.conflicts(values, &found)? {
                    other = Some(found);
                }
            }
        }
        Ok(other.filter(|_| exists).map(|other| [values.clone(), other]))
    }

    /// Checks all entries of a new index. Errors: 23P01.
    pub(crate) async fn check_all(&self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        // Entries under interval keys are not in the order of their values.
        let mut sorter = self.index.interval_part().map(|at| Sorter::new((0..=at).map(SortKey::ascending).collect()));
        let mut pages = Scan { ordered: sorter.is_none(), ..Scan::of_all(self.table, self.index.storage_id) }.pages();
        let session = &self.context.session_state;
        let (mut earlier, space) = (Vec::new(), StatementSpace::new(session.scratch.clone(), session.work_memory));
        while let Some(page) = pages.next(transaction).await? {
            for entry in page {
                let values = self.index.values(&entry.key)?;
                match &mut sorter {
                    _ if !self.index.is_full_key(&values) => {}
                    Some(sorter) => sorter.push(values, &space)?,
                    None => self.check_next(values, &mut earlier)?,
                }
            }
        }
        let Some(mut sorted) = sorter.map(Sorter::finish).transpose()? else { return Ok(()) };
        for count in 1_usize.. {
            let Some(values) = sorted.next_row()? else { break };
            self.check_next(values, &mut earlier)?;
            if count.is_multiple_of(KEYS_AT_ONCE) {
                crate::cancel::yield_now().await;
            }
        }
        Ok(())
    }

    /// Checks the next entry in the order of the values. `earlier` has the entries before it that may still conflict.
    fn check_next(&self, values: Row, earlier: &mut Vec<Row>) -> Result<(), Error> {
        crate::cancel::check_interrupt()?;
        quorate_budget::check()?;
        for other in &*earlier {
            if self.conflicts(other, &values)? {
                let message = format!("could not create exclusion constraint \"{}\"", self.index.name);
                return Err(self.error(message, [other, &values], "key"));
            }
        }
        let is_same_group = |last: &Row| last[..self.group_width] == values[..self.group_width];
        if self.has_adjacent_conflicts() || !earlier.last().is_some_and(is_same_group) {
            earlier.clear();
        } else if let Some(at) = self.index.interval_part() {
            // Later ranges begin no earlier than this one, so a range that has ended before it overlaps none of them.
            for other in std::mem::take(earlier) {
                if self.operators[0].call(self.context, &other[at], &values[at])?.is_true()? {
                    earlier.push(other);
                }
            }
        }
        earlier.push(values);
        Ok(())
    }

    /// Fails with 23P01 if these written values are part of a conflict.
    pub(super) async fn refuse(&self, values: &Row, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let Some([own, other]) = self.find_conflict(values, true, transaction).await? else { return Ok(()) };
        let message = format!("conflicting key value violates exclusion constraint \"{}\"", self.index.name);
        Err(self.error(message, [&own, &other], "existing key"))
    }

    fn error(&self, message: String, keys: [&Row; 2], other: &str) -> Error {
        let (table, order) = (self.table, self.index.written_order());
        let columns = index_columns(table, self.index, &|text| self.context.deparse(table, text, None, true));
        let columns = Vec::from_iter(order.iter().map(|i| columns[*i].as_str())).join(", ");
        let [first, second] = keys.map(|key| show_values(&Vec::from_iter(order.iter().map(|i| key[*i].clone()))));
        let detail = format!("Key ({columns})=({first}) conflicts with {other} ({columns})=({second}).");
        // The other key belongs to a row that the user may not be allowed to read.
        let may_read = self.context.rights().is_ok_and(|rights| {
            rights.is_superuser || (!table.row_security && rights.has(&table.acl, Privileges::SELECT, |_| false))
        });
        let detail = if may_read { detail } else { format!("Key conflicts with {other}.") };
        table.violation(EXCLUSION_VIOLATION, &self.index.name, message).with_detail(detail)
    }
}
