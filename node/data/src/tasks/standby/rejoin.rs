//! The rows that a superseded primary has changed since the *common epoch*, the last that its successor has: their
//! export, and the transaction that reverts them. Both compare two epochs, so they cost only what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_backup::{self as backup, Error, Position, Record, View as _};
use quorate_proto::admin as pb;
use quorate_sql::catalog::{Catalog, Table};
use quorate_sql::format::{FormatSettings, to_text};
use quorate_sql::key::storage_id;
use quorate_sql::logical::target::codec;
use quorate_sql::value::Value;
use quorate_txn::protocol::SetId;

use super::change::StandbyChange;
use crate::database::state::DatabaseState;
use crate::sql::database::Database;
use crate::store::catalog::{CatalogSnapshot, MAP, table_key};
use crate::tasks::backup::{BackupView, failed, from_backup_epoch};
use crate::tasks::distribution::VERSION_GAP_AFTER_LOSS;

/// A changed row, and its value at the common epoch.
type ChangedRow = (Record, Option<Bytes>);

/// The database now, and at the common epoch.
struct Comparison<'a> {
    now: BackupView<'a>,
    common: BackupView<'a>,
    since: &'a backup::Epoch,
}

fn expired(error: Error) -> Error {
    match error {
        Error::EpochGone => Error::Discontinued("the last epoch that the new primary has is no longer kept".to_owned()),
        other => other,
    }
}

impl<'a> Comparison<'a> {
    /// The database must be read-only.
    async fn new(inner: &'a DatabaseState, since: &'a backup::Epoch) -> Result<Comparison<'a>, Error> {
        let view = async |epoch| {
            let catalog_snapshot = inner.catalog_snapshot_at(&epoch).await.map_err(failed).map_err(expired)?;
            Ok::<_, Error>(BackupView { inner, epoch, catalog_snapshot })
        };
        let now = view(inner.create_epoch().await.map_err(failed)?).await?;
        let common = view(from_backup_epoch(since)).await?;
        let new_ids = now.catalog_snapshot.version.next_storage_id - common.catalog_snapshot.version.next_storage_id;
        if !now.catalog_snapshot.map.continues(&common.catalog_snapshot.map) || new_ids > VERSION_GAP_AFTER_LOSS {
            let why = "its replica sets or very many of its objects have changed since the promotion";
            return Err(Error::Discontinued(why.to_owned()));
        }
        Ok(Comparison { now, common, since })
    }

    /// A page of the rows that `view` shows as changed.
    async fn page(&self, view: &BackupView<'_>, cursor: &[u8]) -> Result<(Vec<ChangedRow>, Option<Vec<u8>>), Error> {
        let (records, next) = view.page(Some(self.since), cursor).await.map_err(expired)?;
        let mut by_set = BTreeMap::<SetId, Vec<Record>>::new();
        for record in records {
            let set = record.slot.map_or(view.epoch.sets[0], |slot| view.catalog_snapshot.map.owner(slot));
            by_set.entry(set).or_default().push(record);
        }
        let (mut reader, mut rows) = (view.inner.coordinator.begin_at(&self.common.epoch), Vec::new());
        for (set, records) in by_set {
            let keys = Vec::from_iter(records.iter().map(|record| record.key.clone()));
            let old = reader.get(set, &keys).await.map_err(|error| expired(view.inner.backup_error(error)))?;
            rows.extend(records.into_iter().zip(old));
        }
        Ok((rows, next))
    }
}

/// An apostrophe marks text that a spreadsheet would evaluate, as in `dbExport -spreadsheet`.
fn csv_field(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
        && !text.parse::<f64>().is_ok_and(f64::is_finite);
    let text =
        &if is_formula || text.starts_with(['\'', '\t', '\r', '\n']) { format!("'{text}") } else { text.to_owned() };
    let needs_quotes = text.is_empty() || text.contains([',', '"', '\n', '\r']);
    if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.clone() }
}

fn csv_line(first: &str, others: impl Iterator<Item = String>) -> String {
    Vec::from_iter([first.to_owned()].into_iter().chain(others)).join(",") + "\n"
}

/// Differs between any two tables, unlike the display names of `a.b` and `public."a.b"`.
fn unique_name(table: &Table) -> String {
    let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    match [&*table.schema.name, &*table.name].iter().any(|name| name.contains(['.', '"'])) {
        true => format!("{}.{}", quoted(&table.schema.name), quoted(&table.name)),
        false => table.display_name(),
    }
}

/// Changed rows of one table as CSV. A deleted row has its old values, and any other its new ones.
fn to_csv(table: &Table, rows: &[ChangedRow]) -> Result<pb::UnshippedRows, Error> {
    let (row_codec, format) = (codec(table), FormatSettings::default());
    let (ids, mut csv) = (Vec::from_iter(table.columns.iter().map(|column| column.id)), String::new());
    for (record, old) in rows {
        let (change, stored) = match (&record.value, old) {
            (Some(new), None) => ("insert", new),
            (Some(new), Some(_)) => ("update", new),
            (None, Some(old)) => ("delete", old),
            (None, None) => continue,
        };
        let mut values = Vec::new();
        row_codec.decode_columns(stored, &ids, &mut values).map_err(failed)?;
        let field = |value: &Value| {
            if matches!(value, Value::Null) { String::new() } else { csv_field(&to_text(value, &format)) }
        };
        csv += &csv_line(change, values.iter().map(field));
    }
    let header = csv_line("quorate_change", table.columns.iter().map(|column| csv_field(&column.name)));
    Ok(pb::UnshippedRows { table: unique_name(table), header, csv, rows: rows.len() as u64 })
}

/// Names the tables whose definitions differ. A truncated or rewritten table is among them.
fn schema_note(before: &Catalog, after: &Catalog) -> Option<String> {
    let definition =
        |catalog: &Catalog, id| catalog.table_by_id(id).map(|table| Table { version: 0, ..Table::clone(table) });
    let changed =
        before.tables().chain(after.tables()).filter(|it| definition(before, it.id) != definition(after, it.id));
    let names = Vec::from_iter(BTreeSet::from_iter(changed.map(|table| unique_name(table))));
    (!names.is_empty()).then(|| {
        format!(
            "These tables were created, altered, rewritten, truncated or dropped, which is undone too: {}",
            names.join(", ")
        )
    })
}

impl Database {
    /// A page of the rows of users' tables that have changed since the common epoch. The first cursor is empty.
    pub fn unshipped_rows<'a>(
        &'a self,
        since: &'a backup::Epoch,
        cursor: &'a [u8],
    ) -> BoxFuture<'a, Result<pb::DbStandbyReply, Error>> {
        Box::pin(async move {
            let comparison = Comparison::new(&self.inner, since).await?;
            let (mut rows, next) = comparison.page(&comparison.now, cursor).await?;
            rows.sort_by(|(left, _), (right, _)| left.key.cmp(&right.key));
            let (before, after) =
                (&comparison.common.catalog_snapshot.catalog, &comparison.now.catalog_snapshot.catalog);
            let tables = BTreeMap::from_iter(after.tables().map(|table| (Some(table.storage_id), table)));
            let mut unshipped = Vec::new();
            for rows in rows.chunk_by(|(left, _), (right, _)| storage_id(&left.key) == storage_id(&right.key)) {
                unshipped.extend(tables.get(&storage_id(&rows[0].0.key)).map(|table| to_csv(table, rows)).transpose()?);
            }
            let notes = Vec::from_iter(cursor.is_empty().then(|| schema_note(before, after)).flatten());
            Ok(pb::DbStandbyReply { unshipped, cursor: next.unwrap_or_default(), notes, ..Default::default() })
        })
    }

    /// Reverts a read-only database to the common epoch, at which it equals `position`, unless it has a position.
    pub fn rejoin<'a>(
        &'a self,
        serial: u64,
        position: Position,
        since: &'a backup::Epoch,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let comparison = Comparison::new(&self.inner, since).await?;
            let mut change = StandbyChange::begin(&self.inner, Some(serial)).await?;
            if change.row.position.is_some() {
                return Ok(());
            }
            // The tables that existed then, also those dropped since. The rows of newer ones are dropped with them.
            let (then, map) = (&comparison.common.catalog_snapshot, &comparison.now.catalog_snapshot.map);
            let rows = Vec::from_iter(
                then.rows.iter().filter(|(id, _)| **id != MAP).map(|(id, row)| (table_key(*id), row.clone())),
            );
            let catalog_snapshot = Arc::new(CatalogSnapshot::new(then.version, rows, map).map_err(failed)?);
            let view = BackupView { inner: &self.inner, epoch: comparison.now.epoch.clone(), catalog_snapshot };
            let mut cursor = Some(Vec::new());
            while let Some(from) = cursor {
                let rows;
                (rows, cursor) = comparison.page(&view, &from).await?;
                change.write(rows.into_iter().map(|(record, value)| Record { value, ..record }).collect()).await?;
            }
            // A gateway may still have the row of a table that has been dropped meanwhile.
            change.replace_catalog(comparison.common.catalog(), &BTreeSet::new(), VERSION_GAP_AFTER_LOSS)?;
            change.begin_following(position);
            change.commit_durably().await
        })
    }
}
