//! The single path by which rows change.
//!
//! INSERT, UPDATE, DELETE, COPY and table rewrites pass the whole old and new row to [`RowWriter::change`]. It computes
//! generated columns, evaluates checks, maintains index entries, and records the work for [`super::integrity`]. A row's
//! placement follows from its key alone ([`Placement::of_key`]).
//!
//! In a transaction block, the keys of an INSERT are looked up before they are written, so that the statement that
//! causes a duplicate also reports it. Below SERIALIZABLE the lookup also locks them. Only the first rows are looked
//! up, and a statement that commits by itself first tries without any lookup. The leaders then refuse an existing key
//! when the write reaches them ([`Transaction::put`]). In a block, storage checks the rest when the statement ends.
//!
//! After an error, some of the statement's rows may have been written. The transaction must be rolled back, at least to
//! a savepoint.

mod postponed;

use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::Feature;
use quorate_sql_types::extended::xid::Xid;

use self::postponed::{PostponedWrites, write_reuse_tombstone};
use super::change_capture::{ChangeCapture, check_publications};
use super::exclusion::group_lock;
use super::integrity::PendingConstraintChecks;
use super::row_limits;
use crate::catalog::{Check, Index, Role, Table, show_values};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::query::evaluate::StoredEvaluator;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::FoundRow;
use crate::exec::rows::{BATCH_BYTES, is_identical};
use crate::key;
use crate::logical::expression::{Expr, Scope};
use crate::logical::target::{BoundIndex, Record, ShadowTarget, Target};
use crate::statistics::TableCounters;
use crate::storage::{Isolation, LockStrength, Placement, ReadMode, RowKind, RowLock, Transaction};
use crate::value::{Row, Value};

/// The number of rows that are looked up and written together, unless they reach [`BATCH_BYTES`] first.
const CHUNK_ROWS: u64 = 500;
/// The number of a statement's rows that are looked up before they are written.
const CHECKED_ROWS: u64 = 2 * CHUNK_ROWS;
/// Below SERIALIZABLE, the lookups lock the keys, and go on for this many rows. A bulk load is faster without them, and
/// its reads would be merged into ranges that conflict with other inserts.
const LOCKED_ROWS: u64 = 10 * CHECKED_ROWS;
/// The parents of up to this many inserted rows are checked in the round trip that locks their keys.
const ANNOUNCED_ROWS_MAX: u64 = 32;
/// Changed entries of unique indexes are buffered until the end of their statement, or until they take this many bytes.
const UNIQUE_ENTRY_BYTES_MAX: usize = 16 << 20;

/// The component that detects a duplicate key of an inserted row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyCheck {
    /// The statement looks up its keys. At SERIALIZABLE it may leave those of later rows to storage.
    Statement,
    /// Storage detects all duplicates, which saves a read.
    Storage,
}

type KeyedRow<'a> = (&'a [u8], &'a [Value]);

#[derive(Clone, Copy, PartialEq)]
enum ChangeKind {
    Inserted,
    /// The row keeps its key.
    Updated,
    /// The row gets another key, or is deleted.
    Moved,
}

/// Changes the rows of one table for one statement, which is complete only after [`RowWriter::finish`].
pub(crate) struct RowWriter {
    target: Arc<Target>,
    /// How many more inserted rows will have their keys looked up before they are written.
    lookups_left: u64,
    /// How often `lookups_left` may still start over for [`LOCKED_ROWS`].
    renewals_left: u64,
    /// Whether `lookups_left` always starts over when it runs out.
    checks_all: bool,
    /// Inserted rows and their index entries, buffered so that their keys are looked up together.
    inserted: PostponedWrites,
    /// Rows whose key changes, with their entries. They are written after all old rows were deleted, so that `SET id =
    /// id + 1` neither reads them again nor reports false duplicates.
    moved: PostponedWrites,
    /// Unique entries of updated rows, which are also buffered to avoid false duplicates.
    unique_entries: PostponedWrites,
    /// Below SERIALIZABLE: the keys of removed unique entries, up to `KEYS_AT_ONCE`. They are locked, so that a
    /// transaction which inserts the same key waits instead of making this transaction's commit fail.
    removed_unique_keys: Vec<(Placement, Bytes)>,
    /// Updated rows whose primary key or referenced key has changed. They need a stronger lock than the UPDATE took.
    with_new_keys: Vec<(Placement, Bytes)>,
    pending_checks: PendingConstraintChecks,
    counters: TableCounters,
    evaluator: StoredEvaluator,
    /// Set while a replication slot may need the changes.
    capture: Option<Box<ChangeCapture>>,
    /// Whether rows are copied unchanged. Generated columns and checks are then skipped, because their results may have
    /// changed since the row was written.
    keeps_values: bool,
}

impl RowWriter {
    /// Records that the row which was just deleted moves to another partition, as `new`.
    pub(super) fn note_move(&mut self, old: &[Value], new: &[Value], context: &StatementContext) -> Result<(), Error> {
        self.pending_checks.note_move(&self.target.table, old, new, context)
    }

    pub(crate) fn new(target: Arc<Target>, check: KeyCheck) -> RowWriter {
        // A generated row id is always unique.
        let may_be_taken = target.table.primary_key.is_some() || target.table.indexes.iter().any(|index| index.unique);
        let lookups_left = if check == KeyCheck::Statement && may_be_taken { CHECKED_ROWS } else { 0 };
        let (inserted, moved, unique_entries, pending_checks) = Default::default();
        RowWriter {
            capture: target.table.is_captured.then(|| Box::new(ChangeCapture::new(&target.table))),
            target,
            lookups_left,
            renewals_left: LOCKED_ROWS / CHECKED_ROWS - 1,
            checks_all: false,
            inserted,
            moved,
            unique_entries,
            removed_unique_keys: Vec::new(),
            with_new_keys: Vec::new(),
            pending_checks,
            counters: TableCounters::default(),
            evaluator: StoredEvaluator::default(),
            keeps_values: false,
        }
    }

    /// A writer that copies the table's own rows to new storage. The copies are not captured for logical replication.
    pub(crate) fn for_rewrite(target: Arc<Target>, keeps_values: bool) -> RowWriter {
        RowWriter { capture: None, keeps_values, ..RowWriter::new(target, KeyCheck::Storage) }
    }

    /// Declares that the statement may interleave inserts with updates or deletes.
    pub(super) fn allow_mixed_changes(&mut self) {
        self.capture.iter_mut().for_each(|capture| capture.keys.tracks_inserts = true);
    }

    /// Extends [`KeyCheck::Statement`] to all rows, so that no AFTER trigger acts on a duplicate.
    pub(super) fn check_all_keys(&mut self) {
        self.checks_all = true;
    }

    /// Replaces `old` by `new`. Without an old row this inserts, and without a new one it deletes. Rows have all
    /// columns of the table, with its order and types. Generated columns are filled in here.
    ///
    /// # Errors
    /// 23502, 23514, 54000; 23505, perhaps for an earlier row.
    pub(crate) async fn change(
        &mut self,
        old: Option<&FoundRow>,
        mut new: Option<&mut [Value]>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let target = self.target.clone();
        let table = &target.table;
        let is_whole = |row: &[Value]| row.len() == table.columns.len();
        assert!(
            old.is_none_or(|old| is_whole(&old.row)) && new.as_deref().is_none_or(is_whole),
            "rows that change are whole"
        );
        let before = old.map(|old| &old.row[..]);
        match &mut new {
            // A new primary key may have made columns NOT NULL.
            Some(new) if self.keeps_values => check_not_null(table, new)?,
            Some(new) if target.must_await => Box::pin(self.complete(before, new, context, transaction)).await?,
            Some(new) => complete(&target, &Scope::of(context), before, new)?,
            None => {}
        }
        let new = new.as_deref();
        let count = match (old, new) {
            (None, _) => &mut self.counters.inserted,
            (_, None) => &mut self.counters.deleted,
            _ => &mut self.counters.updated,
        };
        *count += 1;
        if *count == 1 && old.is_some() && context.catalog.has_publications() {
            check_publications(&context.catalog, table, new.is_none())?;
        }
        crate::exec::query::tracing::trace_change(table, before, new, context);
        quorate_budget::check()?;
        if let Some(old) = old {
            context.session_state.cursor_rows.note_change(&old.key);
        }
        let loses_referenced_key = self.pending_checks.note(table, before, new, context)?;
        let (change_kind, record) = match (old, new) {
            (Some(old), Some(new)) if table.key_columns().iter().all(|column| old.row[*column] == new[*column]) => {
                let value = encode(&target, (&old.key, new), None, context)?;
                (
                    ChangeKind::Updated,
                    Some(Record { placement: old.placement, key: old.key.clone(), value, exclusive: false }),
                )
            }
            _ => (
                old.map_or(ChangeKind::Inserted, |_| ChangeKind::Moved),
                new.map(|new| new_row(&target, new, context, transaction)).transpose()?,
            ),
        };
        if let (Some(old), Some(_)) = (old, new)
            && (loses_referenced_key || (change_kind == ChangeKind::Moved && !transaction.statement().may_skip_locks()))
            && context.database.feature_level() >= Feature::RowLockModes.level()
        {
            self.with_new_keys.push((old.placement, old.key.clone()));
            if self.with_new_keys.len() == KEYS_AT_ONCE {
                Box::pin(self.lock_changed_keys(transaction)).await?;
            }
        }
        let captured = self.capture.is_some().then(|| new.zip(record.as_ref().map(|record| record.value.clone())));
        if let (ChangeKind::Moved, Some(old)) = (change_kind, old) {
            self.capture.iter_mut().for_each(|capture| capture.keys.note_freed(&old.key));
            transaction.put(old.placement, old.key.clone(), None, false).await?;
            if new.is_some() {
                self.write_move_tombstone(old, context, transaction).await?;
            }
        }
        let key = record
            .as_ref()
            .filter(|_| !target.indexes.is_empty() || target.shadow_target.is_some())
            .map(|record| record.key.clone());
        if let Some(record) = record {
            if record.exclusive {
                context.session_state.routines.note_new_key(&record.key);
            }
            self.put(record, change_kind, transaction).await?;
        }
        if !target.indexes.is_empty() {
            let old = old.map(|old| (&old.key[..], &old.row[..]));
            Box::pin(self.change_entries(&target, [old, key.as_deref().zip(new)], change_kind, context, transaction))
                .await?;
        }
        if let Some(shadow) = &target.shadow_target {
            Box::pin(self.change_shadow_row(shadow, old, key.as_deref().zip(new), change_kind, context, transaction))
                .await?;
        }
        if let (Some(capture), Some(new)) = (&mut self.capture, captured) {
            Box::pin(capture.log(&target, before, new, context, transaction)).await?;
        }
        if change_kind == ChangeKind::Moved {
            self.moved.spill_if_large(context)?;
        }
        if change_kind == ChangeKind::Inserted && self.lookups_left > 0 {
            self.lookups_left -= 1;
            if self.lookups_left.is_multiple_of(CHUNK_ROWS) || self.inserted.bytes > BATCH_BYTES {
                self.inserted.write(table, transaction).await?;
            }
            // Keep looking up keys under a savepoint or an exception handler. They can recover from a duplicate key
            // only if the statement reports it, not the commit.
            let may_recover = context.nesting.in_subtransaction || context.nesting.has_client_savepoint;
            // Below SERIALIZABLE, another writer of an unlocked key would fail the commit instead of waiting.
            let must_lock = || self.renewals_left > 0 && context.settings.isolation() != Isolation::Serializable;
            if self.lookups_left == 0 && (self.checks_all || may_recover || must_lock()) {
                (self.lookups_left, self.renewals_left) = (CHECKED_ROWS, self.renewals_left.saturating_sub(1));
            }
        }
        // Pruning the pending constraint checks, to limit their memory, reads the table and cannot see buffered rows.
        // So inserted rows are written first, and while moved rows are buffered, the checks spill instead.
        if self.pending_checks.needs_pruning() {
            if self.moved.bytes > 0 {
                return self.pending_checks.postpone(context);
            }
            self.inserted.write(table, transaction).await?;
            Box::pin(self.pending_checks.prune(table.id, context, transaction)).await?;
        }
        Ok(())
    }

    /// Computes the generated columns of a whole row.
    pub(super) fn generate(&self, row: &mut [Value], context: &StatementContext) -> Result<(), Error> {
        generate(&self.target, &Scope::of(context), row)
    }

    /// As [`complete`], for checks that may call routines.
    pub(crate) async fn complete(
        &mut self,
        old: Option<&[Value]>,
        row: &mut [Value],
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (target, scope) = (&*self.target, Scope::of(context));
        generate(target, &scope, row)?;
        for check in due_domain_checks(target, old, row) {
            self.evaluator.value(check, row, context, transaction).await?;
        }
        check_not_null(&target.table, row)?;
        for (check, condition) in target.table.checks.iter().zip(&target.checks) {
            let holds = if condition.must_await() {
                self.evaluator.value(condition, row, context, transaction).await?
            } else {
                check.semantics.or_on_invalid_regex(|| condition.eval(&scope, row))?
            };
            if holds == Value::Bool(false) {
                return Err(violation(&target.table, check, row));
            }
        }
        target.check_partition(&scope, row)
    }

    async fn change_shadow_row(
        &mut self,
        shadow: &ShadowTarget,
        old: Option<&FoundRow>,
        new: Option<KeyedRow<'_>>,
        change_kind: ChangeKind,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        // A row that cannot be converted has no shadow row.
        let before = old.and_then(|old| shadow_row(shadow, (&old.key, &old.row), None, context).ok());
        let after = new.map(|new| shadow_row(shadow, new, None, context)).transpose()?;
        if let (ChangeKind::Moved, Some((record, _))) = (change_kind, &before) {
            transaction.put(record.placement, record.key.clone(), None, false).await?;
        }
        if let Some((record, _)) = &after {
            self.put(record.clone(), change_kind, transaction).await?;
        }
        let rows =
            [&before, &after].map(|shadow_row| shadow_row.as_ref().map(|(record, row)| (&record.key[..], &row[..])));
        self.change_entries(&shadow.target, rows, change_kind, context, transaction).await
    }

    async fn change_entries(
        &mut self,
        target: &Target,
        [old, new]: [Option<KeyedRow<'_>>; 2],
        change_kind: ChangeKind,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let scope = Scope::of(context);
        for bound in &target.indexes {
            if let (ChangeKind::Updated, Some((_, old)), Some((_, new))) = (change_kind, old, new)
                && bound.is_unaffected(old, new)
            {
                continue;
            }
            let (table, index) = (&target.table, &bound.index);
            if index.is_inverted() {
                Box::pin(self.change_inverted(table, bound, [old, new], change_kind, &scope, transaction)).await?;
                continue;
            }
            let before = match old.map(|(key, row)| bound.entry(table, &scope, key, row)) {
                // A row that predates the index may be one whose entry cannot be computed.
                Some(Err(_)) if index.building => None,
                before => before.transpose()?.flatten(),
            };
            let after = new.map(|(key, row)| bound.entry(table, &scope, key, row)).transpose()?.flatten();
            if before == after {
                continue;
            }
            if let Some(capture) = self.capture.as_mut().filter(|_| index.role == Role::Exclusion) {
                capture.keys.note_exclusion(before.is_none() && change_kind == ChangeKind::Inserted, after.is_none());
            }
            if let Some(before) = before {
                let is_below_serializable = context.settings.isolation() != Isolation::Serializable;
                if is_below_serializable
                    && before.exclusive
                    && index.role != Role::Anchor
                    && self.removed_unique_keys.len() < KEYS_AT_ONCE
                {
                    self.removed_unique_keys.push((before.placement, before.key.clone()));
                }
                if is_below_serializable
                    && index.role == Role::Exclusion
                    && self.removed_unique_keys.len() < KEYS_AT_ONCE
                {
                    let values = index.values(&before.key)?;
                    let lock = index.is_full_key(&values).then(|| group_lock(table, index, &values)).transpose()?;
                    self.removed_unique_keys.extend(lock.filter(|lock| !self.removed_unique_keys.contains(lock)));
                }
                self.capture
                    .iter_mut()
                    .filter(|_| before.exclusive)
                    .for_each(|capture| capture.keys.note_freed(&before.key));
                remove(index, before, is_below_serializable, transaction).await?;
            }
            let Some(mut after) = after else { continue };
            if index.is_checked_by_scan()
                && let values = index.values(&after.key)?
                && index.is_full_key(&values)
            {
                self.pending_checks.note_values(index.id, values);
            }
            // An anchor index is a hidden copy of the rows' keys for foreign keys to refer to. The row's key is already
            // checked for duplicates.
            after.exclusive &= index.role != Role::Anchor;
            self.put(after, change_kind, transaction).await?;
        }
        if self.unique_entries.bytes > UNIQUE_ENTRY_BYTES_MAX {
            self.unique_entries.write(&self.target.table, transaction).await?;
        }
        Ok(())
    }

    /// Writes only those entries of an inverted index that differ between the two rows.
    async fn change_inverted(
        &mut self,
        table: &Table,
        bound: &BoundIndex,
        [old, new]: [Option<KeyedRow<'_>>; 2],
        change_kind: ChangeKind,
        scope: &Scope<'_>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if let (ChangeKind::Updated, Some((_, old)), Some((_, new))) = (change_kind, old, new)
            && bound.has_same_texts(old, new)
        {
            return Ok(());
        }
        let entries =
            |row: Option<KeyedRow<'_>>| row.map_or(Ok(Vec::new()), |(key, row)| bound.entries(table, scope, key, row));
        let before = match entries(old) {
            // A row that predates the index may be one whose entries cannot be computed.
            Err(_) if bound.index.building => Vec::new(),
            before => before?,
        };
        let after = entries(new)?;
        let lacks = |entries: &[Record], entry: &Record| entries.binary_search_by(|it| it.key.cmp(&entry.key)).is_err();
        for entry in &before {
            if lacks(&after, entry) {
                transaction.put(entry.placement, entry.key.clone(), None, false).await?;
            }
        }
        for entry in after {
            if lacks(&before, &entry) {
                self.put(entry, change_kind, transaction).await?;
            }
        }
        Ok(())
    }

    async fn put(
        &mut self,
        record: Record,
        change_kind: ChangeKind,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if let Some(capture) = self.capture.as_mut().filter(|_| record.exclusive) {
            capture.keys.note_taken(&record.key, change_kind == ChangeKind::Inserted);
        }
        match change_kind {
            ChangeKind::Inserted if self.lookups_left > 0 => self.inserted.push(record),
            ChangeKind::Updated if record.exclusive => self.unique_entries.push(record),
            ChangeKind::Moved => self.moved.push(record),
            ChangeKind::Inserted | ChangeKind::Updated => {
                write_reuse_tombstone(&self.target.table, &record, transaction).await?;
                transaction.put(record.placement, record.key, Some(record.value), record.exclusive).await?
            }
        }
        Ok(())
    }

    /// Records that a row gets another key, for the statements and cursors that have found it under this one.
    pub(super) async fn write_move_tombstone(
        &self,
        old: &FoundRow,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let tombstone = key::move_tombstone(&old.key);
        context.session_state.routines.note_new_key(&tombstone);
        if self.target.table.is_temporary() || context.database.feature_level() < Feature::MoveTombstones.level() {
            return Ok(());
        }
        transaction.put(old.placement, tombstone, None, false).await
    }

    /// Locks and marks a row that moves to another partition like one whose primary key changes.
    pub(super) async fn lock_for_move(
        &mut self,
        old: &FoundRow,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        self.write_move_tombstone(old, context, transaction).await?;
        if !transaction.statement().may_skip_locks()
            && context.database.feature_level() >= Feature::RowLockModes.level()
        {
            self.with_new_keys.push((old.placement, old.key.clone()));
        }
        if self.with_new_keys.len() == KEYS_AT_ONCE { self.lock_changed_keys(transaction).await } else { Ok(()) }
    }

    /// Locks the rows with changed keys, which waits for transactions that hold them FOR KEY SHARE.
    async fn lock_changed_keys(&mut self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let mode = ReadMode::Lock(RowLock { strength: LockStrength::Move, ..RowLock::EXCLUSIVE });
        transaction.get(&std::mem::take(&mut self.with_new_keys), mode).await.map(drop)
    }

    /// Writes the buffered rows and entries, so that a routine can see them.
    pub(super) async fn write_buffered(&mut self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        // If rows are written one by one, as for a trigger, each lookup is a round trip.
        self.renewals_left = 0;
        if !self.with_new_keys.is_empty() {
            Box::pin(self.lock_changed_keys(transaction)).await?;
        }
        if !self.removed_unique_keys.is_empty() && !transaction.statement().is_optimistic() {
            transaction.get(&std::mem::take(&mut self.removed_unique_keys), ReadMode::UniqueRemoval).await?;
        }
        for buffer in [&mut self.inserted, &mut self.moved, &mut self.unique_entries] {
            if buffer.bytes > 0 {
                buffer.write(&self.target.table, transaction).await?;
            }
        }
        if let Some(capture) = self.capture.as_mut().filter(|capture| capture.has_buffered_changes()) {
            Box::pin(capture.flush(self.target.table.id, transaction)).await?;
        }
        Ok(())
    }

    /// Writes the buffered rows and entries, and returns the constraint checks for the caller to run.
    pub(crate) async fn flush(&mut self, transaction: &mut dyn Transaction) -> Result<PendingConstraintChecks, Error> {
        self.write_buffered(transaction).await?;
        Ok(std::mem::take(&mut self.pending_checks))
    }

    /// Lets storage check the parents of a few inserted rows while it looks up their keys. The caller must flush and
    /// enforce the constraints next.
    pub(super) fn announce_parent_checks(
        &self,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let only_inserts = self.counters.updated == 0 && self.counters.deleted == 0;
        if !self.pending_checks.is_empty()
            && only_inserts
            && self.counters.inserted <= ANNOUNCED_ROWS_MAX
            && self.inserted.has_unique_keys()
            && transaction.row_locks().can_check_parents_ahead()
        {
            let checks = self.pending_checks.leading_parent_checks(&self.target.table, context)?;
            transaction.row_locks().expect_parents(checks);
        }
        Ok(())
    }

    /// As [`RowWriter::flush`], for a statement: it also counts the changes. Returns the table's id too.
    pub(super) async fn finish_part(
        &mut self,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(u32, PendingConstraintChecks), Error> {
        context.count(&self.target.table, std::mem::take(&mut self.counters));
        Ok((self.target.table.id, self.flush(transaction).await?))
    }

    /// Writes the buffered rows and entries, and enforces foreign keys. No triggers fire.
    ///
    /// # Errors
    /// 23505, 23503.
    pub(crate) async fn finish(
        &mut self,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let changed = self.finish_part(context, transaction).await?;
        if changed.1.is_empty() {
            return Ok(());
        }
        Box::pin(PendingConstraintChecks::enforce_constraints(vec![changed], None, context, transaction)).await
    }
}

/// Removes an index entry.
///
/// While the index is being built, the stored unique entry may belong to another row with the same key. That entry
/// stays, since the builder would otherwise miss the duplicate.
///
/// The delete is written even if the entry does not exist yet, so that the index builder detects that the row has
/// changed (rule 29, bulk backfill). The lock on the entry's key keeps the builder from writing the entry meanwhile,
/// which would fail this transaction.
async fn remove(
    index: &Index,
    entry: Record,
    is_below_serializable: bool,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if index.building && entry.exclusive {
        let lock = if is_below_serializable { ReadMode::UniqueCheck } else { ReadMode::EXCLUSIVE };
        let stored = transaction.get(&[(entry.placement, entry.key.clone())], lock).await?;
        if stored.into_iter().flatten().any(|value| value != entry.value) {
            return Ok(());
        }
    }
    transaction.put(entry.placement, entry.key, None, false).await
}

/// Converts a row into its copy in the shadow table, and returns the copy both encoded and decoded. `xmin` is the row's
/// version, or `None` if this transaction wrote the row.
pub(crate) fn shadow_row(
    shadow: &ShadowTarget,
    (key, old): KeyedRow<'_>,
    xmin: Option<Xid>,
    context: &StatementContext,
) -> Result<(Record, Row), Error> {
    let (table, scope, mut row) = (&shadow.target.table, Scope::of(context), old.to_vec());
    if let Some((column, value)) = &shadow.conversion {
        shadow.semantics.apply(|| {
            row[*column] = value.eval(&scope, old)?;
            complete(&shadow.target, &scope, None, &mut row)
        })?;
    }
    let key = table.shadow_key(key);
    Ok((
        Record {
            placement: Placement::of_key(table, &key)?,
            value: encode(&shadow.target, (&key, &row), xmin, context)?,
            key,
            exclusive: false,
        },
        row,
    ))
}

fn new_row(
    target: &Target,
    row: &[Value],
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Record, Error> {
    let table = &target.table;
    let key = match table.primary_key {
        Some(_) => table.key_of(row)?,
        None => {
            let id = transaction.new_row_id(if table.home.is_some() { RowKind::HomeTable } else { RowKind::Table });
            [&key::storage_prefix(table.storage_id)[..], &id].concat().into()
        }
    };
    key::check_length(key.len(), format_args!("the primary key of a row of \"{}\"", table.name))?;
    Ok(Record {
        placement: Placement::of_key(table, &key)?,
        value: encode(target, (&key, row), None, context)?,
        key,
        exclusive: table.primary_key.is_some(),
    })
}

/// Computes the generated columns of a whole row, and checks the constraints on that row alone. Errors: 23502, 23514.
pub(crate) fn complete(
    target: &Target,
    scope: &Scope<'_>,
    old: Option<&[Value]>,
    row: &mut [Value],
) -> Result<(), Error> {
    generate(target, scope, row)?;
    due_domain_checks(target, old, row).try_for_each(|check| check.value(scope, row).map(drop))?;
    check_not_null(&target.table, row)?;
    for (check, condition) in target.table.checks.iter().zip(&target.checks) {
        if check.semantics.or_on_invalid_regex(|| condition.value(scope, row)?.as_bool())? == Some(false) {
            return Err(violation(&target.table, check, row));
        }
    }
    target.check_partition(scope, row)
}

/// The domain checks of the columns that get a new value. Unchanged values are skipped, because they may violate a NOT
/// VALID constraint.
fn due_domain_checks<'a>(
    target: &'a Target,
    old: Option<&'a [Value]>,
    new: &'a [Value],
) -> impl Iterator<Item = &'a Expr> {
    let is_kept = move |column: usize| old.is_some_and(|old| is_identical(&old[column], &new[column]));
    target.domain_checks.iter().filter(move |(column, _)| !is_kept(*column)).map(|(_, check)| check)
}

fn generate(target: &Target, scope: &Scope<'_>, row: &mut [Value]) -> Result<(), Error> {
    let grid = scope.context.grid_semantics();
    row_limits::round_wide_numbers(row, grid);
    for (position, expr) in &target.generated {
        row[*position] = target.table.columns[*position].semantics.or_on_invalid_regex(|| expr.eval(scope, row))?;
        row_limits::round_wide_numbers(&mut row[*position..=*position], grid);
    }
    Ok(())
}

fn with_failing_row(error: Error, row: &[Value]) -> Error {
    error.with_detail(format!("Failing row contains ({}).", show_values(row)))
}

fn check_not_null(table: &Table, row: &[Value]) -> Result<(), Error> {
    let Some((column, _)) = table.columns.iter().zip(row).find(|(column, value)| column.not_null && value.is_null())
    else {
        return Ok(());
    };
    let message =
        format!("null value in column \"{}\" of relation \"{}\" violates not-null constraint", column.name, table.name);
    let error = Error::new(SqlState::NOT_NULL_VIOLATION, message).with_table(&*table.schema.name, &table.name);
    Err(with_failing_row(error.with_column(&column.name), row))
}

fn violation(table: &Table, check: &Check, row: &[Value]) -> Error {
    let message = format!("new row for relation \"{}\" violates check constraint \"{}\"", table.name, check.name);
    with_failing_row(table.violation(SqlState::CHECK_VIOLATION, &check.name, message), row)
}

/// Encodes a row for storage. Without `xmin`, it gets the transaction's version.
pub(crate) fn encode(
    target: &Target,
    (key, row): KeyedRow<'_>,
    xmin: Option<Xid>,
    context: &StatementContext,
) -> Result<Bytes, Error> {
    let (Target { table, codec, .. }, level) = (target, context.database.feature_level());
    let xmin = if level >= Feature::RowVersions.level() { xmin.or_else(|| context.written_xmin()) } else { None };
    let encoded = if table.layout.len() == table.columns.len() {
        codec.encode_version(row, xmin)?
    } else {
        // Dropped columns keep their positions in stored rows.
        let mut whole = vec![Value::Null; table.layout.len()];
        for (column, value) in table.columns.iter().zip(row) {
            whole[column.id] = value.clone();
        }
        codec.encode_version(&whole, xmin)?
    };
    row_limits::check(table, row, key.len() + encoded.len() - xmin.map_or(0, |_| size_of::<Xid>()), level)?;
    Ok(encoded)
}
