//! Repairs the sequences whose counters were in a replica set that was lost.
//!
//! A sequence's stored *bound* is a limit on the values that it has issued. A repaired sequence continues beyond both
//! that bound and the values in the columns that use it. Only a bound stored in an intact replica set proves that no
//! value repeats. The columns cannot prove that: rows may have been lost or deleted, and other systems may still hold
//! their ids. Without such a bound, the repair reports the sequence to the operator.
//!
//! The repair writes no bound, so that a retry reports the same sequences.

use crate::catalog::{Sequence, SequenceParams};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::query::source::TableRows;
use crate::key::SLOTS;
use crate::physical::access::Access;
use crate::sequences::{Bound, has_counter_in, restore};
use crate::storage::{Database, Declarations, TransactionOptions, current_catalog};
use crate::value::Value;

/// Repairs the sequences whose counters were in `lost` slots. Returns notes for the operator.
pub(crate) async fn sequences(
    lost: &(dyn Fn(u16) -> bool + Sync),
    context: &StatementContext,
) -> Result<Vec<String>, Error> {
    let database = &*context.database;
    let catalog = current_catalog(&mut *database.begin(&TransactionOptions::default())?).await?;
    // Only the loss of a replica set can lose a reserved range of values. A rollback to the database's last epoch
    // cannot, because a range is used only after an epoch includes its reservation.
    let has_lost_ranges = database.sequences().has_lost_replica_set();
    // A replica set that was restarted from a surviving replica is not intact: its bounds may be as stale as its
    // counters.
    let has_intact_set = !(0..SLOTS).all(lost);
    let (mut unbounded, mut exhausted) = (Vec::new(), Vec::new());
    for sequence in catalog.sequences().filter(|sequence| has_counter_in(sequence, lost)) {
        // Restore the counter first, so that no gateway uses more of its cached range while the columns are read.
        restore(database, sequence, None).await?;
        let steps @ SequenceParams { increment, min, max, cycle, .. } = sequence.params;
        let stored = if has_lost_ranges { database.sequences().sequence_bound(sequence.counter).await? } else { None };
        let stored = stored.map(|stored| Bound::decode(stored, steps));
        let bound = stored.filter(|bound| !bound.is_past_the_end(steps));
        let (beginning, end) = if increment > 0 { (min, max) } else { (max, min) };
        // After ALTER SEQUENCE, the bound may lie outside MINVALUE and MAXVALUE.
        let from = bound.map_or(beginning, |bound| bound.value.clamp(min, max));
        let value = furthest_in_columns(database, sequence, from).await?;
        restore(database, sequence, Some(Bound { epoch: stored.map_or(0, |bound| bound.epoch), value })).await?;
        if has_lost_ranges && !(has_intact_set && bound.is_some()) {
            unbounded.push(sequence.qualified_name());
        } else if value == end && !cycle {
            exhausted.push(sequence.qualified_name());
        }
    }
    let notes = [
        (
            unbounded,
            "These sequences may repeat values, because no intact replica set had a bound for them. Use setval to \
             move each beyond the last value that it gave out",
        ),
        (
            exhausted,
            "These sequences are at the end of their range, because their last values are unknown. Extend the range, \
             or use setval",
        ),
    ];
    let notes = notes.into_iter().filter(|(names, _)| !names.is_empty()).map(|(mut names, text)| {
        names.sort_unstable();
        format!("{text}: {}", names.join(", "))
    });
    Ok(notes.collect())
}

/// The furthest value in the sequence's direction, among `from` and the values of the columns that use the sequence or
/// reference such a column.
async fn furthest_in_columns(database: &dyn Database, sequence: &Sequence, from: i64) -> Result<i64, Error> {
    let SequenceParams { increment, min, max, .. } = sequence.params;
    let mut snapshot = database.begin(&TransactionOptions::default())?;
    snapshot.statement().declare(Declarations::read_only_block());
    let (catalog, mut furthest) = (current_catalog(&mut *snapshot).await?, from);
    for table in catalog.tables() {
        let mut positions: Vec<usize> =
            (0..table.columns.len()).filter(|position| table.columns[*position].uses_sequence(sequence)).collect();
        // Include referencing columns, so that a new parent row cannot reuse the key of a lost one that has children.
        for key in &table.foreign_keys {
            let link = catalog.link(table.id, key.id)?;
            let pairs = key.columns.iter().zip(&key.referenced);
            let referencing =
                pairs.filter(|(_, referenced)| link.parent.column_by_id(**referenced).uses_sequence(sequence));
            positions.extend(referencing.map(|(column, _)| table.position(*column)));
        }
        positions.sort_unstable();
        positions.dedup();
        if positions.is_empty() {
            continue;
        }
        let mut rows = TableRows::new(Access::whole_rows(table.clone()).with_columns(positions));
        while let Some(page) = rows.next(&mut *snapshot).await? {
            let values = page.iter().flat_map(|found| &found.row).filter_map(Value::as_i64);
            let values = values.filter(|value| (min..=max).contains(value));
            furthest = values.fold(furthest, if increment > 0 { i64::max } else { i64::min });
        }
    }
    Ok(furthest)
}
