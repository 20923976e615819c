//! Logs a statement's changes to one table in the transaction's change record, for logical replication.
//!
//! A consumer checks unique keys after each change that it applies, whereas Quorate checks them at the statement's end.
//! So from the first change that gives a row a new unique key, changes are buffered. They are then logged in an
//! [`order`] that is valid for the consumer.

mod order;

use std::sync::Arc;

use bytes::Bytes;

use self::order::{KeyChanges, Step};
use crate::catalog::{Catalog, Table};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::rows::is_identical;
use crate::exec::spill::Spool;
use crate::logical::target::Target;
use crate::parse::ddl::ReplicaIdentity;
use crate::storage::Transaction;
use crate::storage::changes::{Entry, append};
use crate::value::{Row, Value};

pub(crate) struct ChangeCapture {
    /// The positions of the replica identity's columns.
    identity: Option<Vec<usize>>,
    pub keys: KeyChanges,
    buffered: Option<Spool>,
}

/// A row change with its encoded rows.
struct Change {
    /// The replica identity of the old row, if the table has one and the change needs it.
    old: Option<Bytes>,
    new: Option<Bytes>,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Insert,
    Delete,
    /// An update whose log entry must include the old replica identity.
    UpdateOfIdentity,
    Update,
}

impl Change {
    const KINDS: [Kind; 4] = [Kind::Insert, Kind::Delete, Kind::UpdateOfIdentity, Kind::Update];

    fn entry(self, table: u32) -> Entry {
        match (self.kind, self.new) {
            (Kind::Insert, Some(new)) => Entry::Insert { table, new },
            (Kind::Delete, _) | (_, None) => Entry::Delete { table, old: self.old },
            (kind, Some(new)) => Entry::Update { table, old: self.old.filter(|_| kind == Kind::UpdateOfIdentity), new },
        }
    }

    fn to_row(&self) -> Row {
        let value = |bytes: &Option<Bytes>| bytes.as_deref().map_or(Value::Null, |it| Value::Bytes(it.to_vec().into()));
        vec![value(&self.old), value(&self.new), Value::Int32(self.kind as i32)]
    }

    fn from_row(row: &[Value]) -> Change {
        let bytes = |value: &Value| if let Value::Bytes(it) = value { Some(Bytes::copy_from_slice(it)) } else { None };
        Change { old: bytes(&row[0]), new: bytes(&row[1]), kind: Change::KINDS[row[2].as_i64().unwrap_or(0) as usize] }
    }
}

impl ChangeCapture {
    pub(crate) fn new(table: &Table) -> ChangeCapture {
        ChangeCapture { identity: table.identity_columns(), keys: KeyChanges::default(), buffered: None }
    }

    /// Logs a change whose unique keys are already recorded in `self.keys`. `new` has all column values of the new row,
    /// and the encoded row.
    pub(super) async fn log(
        &mut self,
        target: &Target,
        old: Option<&[Value]>,
        new: Option<(&[Value], Bytes)>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let (table, may_split) = (&target.table, self.keys.end_change());
        let kind = match (old, &new) {
            (None, _) => Kind::Insert,
            (_, None) => Kind::Delete,
            _ if table.replica_identity == ReplicaIdentity::Full => Kind::UpdateOfIdentity,
            (Some(old), Some((new, _))) => {
                let keeps_identity = self.identity.iter().flatten().all(|i| is_identical(&old[*i], &new[*i]));
                if keeps_identity { Kind::Update } else { Kind::UpdateOfIdentity }
            }
        };
        let old =
            old.zip(self.identity.as_ref()).filter(|_| kind != Kind::Update || may_split).map(|(old, identity)| {
                let mut stored = vec![Value::Null; table.layout.len()];
                identity.iter().for_each(|i| stored[table.columns[*i].id] = old[*i].clone());
                target.codec.encode(&stored)
            });
        let change = Change { old: old.transpose()?, new: new.map(|(_, stored)| stored), kind };
        if !self.keys.must_buffer() {
            return append(transaction, &change.entry(table.id)).await;
        }
        self.buffered.get_or_insert_with(|| context.session_state.cursor_spool()).push(change.to_row())
    }

    pub(super) fn has_buffered_changes(&self) -> bool {
        self.buffered.is_some()
    }

    /// Logs the buffered changes.
    pub(crate) async fn flush(&mut self, table: u32, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let Some(buffered) = self.buffered.take() else { return Ok(()) };
        let mut block = (0, Vec::new());
        for (position, step) in self.keys.take_order() {
            if buffered.resident(position).is_none() && !(block.0..block.0 + block.1.len()).contains(&position) {
                block = buffered.read_block(position)?;
            }
            let change =
                Change::from_row(buffered.resident(position).map_or_else(|| &block.1[position - block.0], |it| &it[0]));
            // Without a replica identity, an update cannot be split into a delete and an insert. It is logged whole.
            let kind = match (step, change.old.is_some(), change.new.is_some()) {
                (Step::Whole, ..) | (Step::Insert, false, _) => change.kind,
                (Step::Delete, true, _) => Kind::Delete,
                (Step::Insert, true, true) => Kind::Insert,
                (Step::Delete, false, _) | (Step::Insert, true, false) => continue,
            };
            append(transaction, &Change { kind, ..change }.entry(table)).await?;
        }
        Ok(())
    }
}

/// Refuses an update or a delete that a subscriber of one of the table's publications could not apply.
///
/// # Errors
/// 55000 without a replica identity, and 42P10 if a row filter or column list does not fit the replica identity.
pub(super) fn check_publications(catalog: &Catalog, table: &Arc<Table>, deletes: bool) -> Result<(), Error> {
    let (verb, noun, gerund) =
        if deletes { ("delete from", "deletes", "deleting from") } else { ("update", "updates", "updating") };
    let refusal = format!("cannot {verb} table \"{}\"", table.name);
    let publications = catalog.publications().filter(|it| if deletes { it.actions.delete } else { it.actions.update });
    for published in publications.filter_map(|publication| catalog.published_as(publication, table)) {
        let identity = table.identity_columns();
        let in_identity = |name: &String| identity.iter().flatten().any(|i| table.columns[*i].name == *name);
        let names = |ids: &[usize]| Vec::from_iter(ids.iter().map(|id| published.table.column_by_id(*id).name.clone()));
        if let Some(membership) = published.membership {
            let (listed, is_full) = (names(&membership.columns), table.replica_identity == ReplicaIdentity::Full);
            let is_listed = |i: &usize| listed.contains(&table.columns[*i].name);
            let detail = if !names(&membership.filter_columns(published.table)).iter().all(in_identity) {
                Some("Column used in the publication WHERE expression is not part of the replica identity.")
            } else if !listed.is_empty() && (is_full || !identity.iter().flatten().all(is_listed)) {
                Some("Column list used by the publication does not cover the replica identity.")
            } else {
                None
            };
            if let Some(detail) = detail {
                return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, refusal).with_detail(detail));
            }
        }
        if identity.is_none() {
            let message = format!("{refusal} because it does not have a replica identity and publishes {noun}");
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint(format!("To enable {gerund} the table, set REPLICA IDENTITY using ALTER TABLE.")));
        }
    }
    Ok(())
}
