//! `pgoutput`: the changes of some publications, as they were defined when each change was made.
//!
//! No protocol version streams a transaction in parts. A transaction without published changes is not sent.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_replication::Lsn;
use quorate_replication::command::Options;
use quorate_replication::pgoutput::{self, Cell, Change, Relation};

use super::{Environment, Message, Plugin, RowChange, boolean_option, invalid_option, invalid_value};
use crate::bind::binder::Binder;
use crate::bind::name_scope::Clause;
use crate::catalog::{Membership, PublishedActions, PublishedAs, Table};
use crate::error::{Error, SqlState};
use crate::format::encode_binary;
use crate::logical::expression::{Expr, Scope};
use crate::parse::ddl::ReplicaIdentity;
use crate::parse::{Positions, stored};
use crate::value::{Row, Value};
use crate::virtual_tables::declared_type;

/// The rows that are published for one kind of change.
#[derive(Default)]
struct RowFilter {
    has_all: bool,
    /// Unless `has_all` is set, a row is published if it passes one of these filters.
    filters: Vec<Expr>,
}

impl RowFilter {
    fn has(&self, row: &[Value], env: &Environment<'_>) -> Result<bool, Error> {
        let mut has = self.has_all;
        for filter in &self.filters {
            has = has || filter.eval(&Scope::of(env.context), row)? == Value::Bool(true);
        }
        Ok(has)
    }
}

/// How the changes of one table are published.
struct PublishedTable {
    /// The table that the messages name: the changed table, or the ancestor that it is published as.
    named: Arc<Table>,
    /// Set for a partition that is published as its ancestor: the position in the partition of each column of `named`.
    positions: Option<Vec<usize>>,
    /// The positions in `named` of the columns that are sent.
    columns: Vec<usize>,
    inserts: RowFilter,
    updates: RowFilter,
    deletes: RowFilter,
    truncates: bool,
    /// The consumer has the current Relation message.
    is_described: bool,
}

#[derive(Default)]
pub(super) struct PgOutput {
    publications: Vec<String>,
    is_binary: bool,
    has_messages: bool,
    has_begun: bool,
    tables: HashMap<u32, Option<PublishedTable>>,
    /// The last Relation message for each table.
    described: HashMap<u32, Relation>,
}

fn sent_columns(table: &Table, membership: Option<&Membership>) -> Vec<usize> {
    let is_listed = |id| membership.is_none_or(|it| it.columns.is_empty() || it.columns.contains(&id));
    (0..table.columns.len())
        .filter(|ordinal| table.columns[*ordinal].generation().is_none() && is_listed(table.columns[*ordinal].id))
        .collect()
}

fn relation(table: &Table, columns: impl Iterator<Item = usize>) -> Relation {
    let identity = table.identity_columns().unwrap_or_default();
    let column = |ordinal: usize| {
        let (type_oid, modifier) = declared_type(&table.columns[ordinal]);
        pgoutput::Column {
            name: table.columns[ordinal].name.clone(),
            is_identity: identity.contains(&ordinal),
            type_oid,
            modifier,
        }
    };
    Relation {
        oid: table.id,
        schema: table.schema.name.to_string(),
        name: table.name.clone(),
        identity: table.replica_identity.letter().as_bytes()[0],
        columns: columns.map(column).collect(),
    }
}

fn send(message: &pgoutput::Message, lsn: Lsn, env: &mut Environment<'_>) {
    env.send_at(lsn, message.encode());
}

impl PublishedTable {
    fn new(
        table: &Table,
        all: &[(PublishedActions, PublishedAs<'_>)],
        env: &Environment<'_>,
    ) -> Result<Option<PublishedTable>, Error> {
        let Some((_, topmost)) = all.iter().max_by_key(|(_, published)| published.height) else { return Ok(None) };
        let named = topmost.table;
        let positions =
            (topmost.height > 0).then(|| named.columns.iter().map(|it| table.find_column(&it.name)).collect());
        let mut new = PublishedTable {
            named: named.clone(),
            positions: positions.transpose()?,
            columns: sent_columns(named, topmost.membership),
            inserts: RowFilter::default(),
            updates: RowFilter::default(),
            deletes: RowFilter::default(),
            truncates: topmost.height == 0 && all.iter().any(|(actions, _)| actions.truncate),
            is_described: false,
        };
        for (actions, published) in all {
            // The column lists and row filters of partitions below `named` do not apply.
            let membership = if published.height == topmost.height { published.membership } else { topmost.membership };
            if sent_columns(named, membership) != new.columns {
                let name = format!("{}.{}", named.schema.name, named.name);
                let message =
                    format!("cannot use different column lists for table \"{name}\" in different publications");
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            let mut binder =
                Binder::new(env.catalog, env.context, Positions::NONE, &[]).for_table(named, Clause::Where);
            let filter =
                membership.and_then(|it| it.filter.as_deref()).map(|it| binder.stored_condition(it)).transpose()?;
            let kinds = [
                (actions.insert, &mut new.inserts),
                (actions.update, &mut new.updates),
                (actions.delete, &mut new.deletes),
            ];
            for (_, rows) in kinds.into_iter().filter(|(is_published, _)| *is_published) {
                rows.has_all |= filter.is_none();
                rows.filters.extend(filter.clone());
            }
        }
        Ok(Some(new))
    }

    /// Converts a change to the columns of `named`, and applies the row filters. An update becomes an insert if only
    /// the new row passes them, and a delete if only the old row does.
    fn filtered(&self, change: RowChange, env: &Environment<'_>) -> Result<Option<RowChange>, Error> {
        let named = |row: Row| match &self.positions {
            Some(positions) => positions.iter().map(|ordinal| row[*ordinal].clone()).collect(),
            None => row,
        };
        Ok(match change {
            RowChange::Insert(new) => {
                let new = named(new);
                self.inserts.has(&new, env)?.then_some(RowChange::Insert(new))
            }
            RowChange::Update(old, new) => {
                let (old, new) = (old.map(named), named(new));
                match (self.updates.has(old.as_ref().unwrap_or(&new), env)?, self.updates.has(&new, env)?) {
                    (true, true) => Some(RowChange::Update(old, new)),
                    (true, false) => Some(RowChange::Delete(old)),
                    (false, true) => Some(RowChange::Insert(new)),
                    (false, false) => None,
                }
            }
            RowChange::Delete(Some(old)) => {
                let old = named(old);
                self.deletes.has(&old, env)?.then_some(RowChange::Delete(Some(old)))
            }
            RowChange::Delete(None) => None,
        })
    }

    fn cells(&self, row: &[Value], is_binary: bool, env: &Environment<'_>) -> Result<Vec<Cell>, Error> {
        let charset = env.context.format().client_encoding;
        let cell = |position: &usize| {
            let (value, ty, mut binary) = (&row[*position], &self.named.columns[*position].ty, BytesMut::new());
            if value.is_null() {
                return Ok(Cell::Null);
            }
            // A type without a binary format is sent as text.
            if is_binary && encode_binary(value, ty, &mut binary).is_ok() {
                return charset.encode_binary_tail(ty, 0, &mut binary).map(|()| Cell::Binary(binary.freeze()));
            }
            let mut text = env.encode_text(value, ty);
            charset.encode_tail(0, &mut text).map(|()| Cell::Text(text.freeze()))
        };
        self.columns.iter().map(cell).collect()
    }
}

impl PgOutput {
    pub(super) fn new(options: &Options) -> Result<PgOutput, Error> {
        let (mut plugin, mut version) = (PgOutput::default(), 0);
        for (name, value) in options {
            let value = value.as_deref();
            match name.as_str() {
                "proto_version" => {
                    version = value.and_then(|it| it.parse().ok()).ok_or_else(|| invalid_value(name, value))?
                }
                "publication_names" => plugin.publications = stored::identifiers(value.unwrap_or_default(), ','),
                "binary" => plugin.is_binary = boolean_option(name, value)?,
                "messages" => plugin.has_messages = boolean_option(name, value)?,
                "streaming" if value == Some("parallel") => {}
                "streaming" => drop(boolean_option(name, value)?),
                // No change has an origin.
                "origin" if matches!(value, Some("any" | "none")) => {}
                "two_phase" if !boolean_option(name, value)? => {}
                "origin" | "two_phase" => {
                    let feature = format!("the pgoutput option {name} '{}'", value.unwrap_or_default());
                    return Err(Error::unsupported(feature, "Leave the option out."));
                }
                _ => return Err(invalid_option(format!("unrecognized pgoutput option: {name}"))),
            }
        }
        if !(1..=4).contains(&version) {
            let message = format!("client sent proto_version={version} but we only support protocols 1 to 4");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        plugin.publications.retain(|name| !name.is_empty());
        if plugin.publications.is_empty() {
            Err(invalid_option("publication_names parameter missing"))
        } else {
            Ok(plugin)
        }
    }

    /// Makes sure that `tables` has an entry for a table.
    fn look_up(&mut self, table: &Arc<Table>, env: &Environment<'_>) -> Result<(), Error> {
        if self.tables.contains_key(&table.id) {
            return Ok(());
        }
        let mut all = Vec::new();
        for name in &self.publications {
            // The publication may have had another name when the change was made. As in PostgreSQL 18, changes from
            // before its creation are not published.
            let publication = match env.catalog.find_publication(name) {
                Ok(publication) => Some(publication),
                Err(_) => env.catalog.publication_by_id(env.database.cached_catalog().find_publication(name)?.id),
            };
            all.extend(publication.and_then(|it| Some((it.actions, env.catalog.published_as(it, table)?))));
        }
        self.tables.insert(table.id, PublishedTable::new(table, &all, env)?);
        Ok(())
    }

    fn send_begin(&mut self, env: &mut Environment<'_>) {
        if !std::mem::replace(&mut self.has_begun, true) {
            let header = env.header;
            send(&pgoutput::Message::Begin { commit: header.commit, time: header.time, xid: header.xid }, env.lsn, env);
        }
    }

    /// Sends the definitions that the consumer needs for a change of a published table.
    fn describe(&mut self, table: &Table, env: &mut Environment<'_>) {
        self.send_begin(env);
        let Some(Some(published)) = self.tables.get_mut(&table.id) else { return };
        if std::mem::replace(&mut published.is_described, true) {
            return;
        }
        let columns = || published.columns.iter().copied();
        let partition = published.positions.as_ref().map(|positions| {
            let own = std::collections::BTreeSet::from_iter(columns().map(|ordinal| positions[ordinal]));
            (table, relation(table, own.into_iter()))
        });
        for (table, relation) in
            [(&*published.named, relation(&published.named, columns()))].into_iter().chain(partition)
        {
            if self.described.get(&table.id) == Some(&relation) {
                continue;
            }
            for column in relation.columns.iter().filter(|column| env.catalog.type_by_oid(column.type_oid).is_some()) {
                // A domain is sent with the name of its base type.
                let base = table.column(&column.name).map_or(column.type_oid, |it| table.columns[it].ty.oid());
                let (schema, name) = env.internal_type_name(base);
                send(&pgoutput::Message::Type { oid: column.type_oid, schema, name }, Lsn(0), env);
            }
            send(&pgoutput::Message::Relation(relation.clone()), Lsn(0), env);
            self.described.insert(table.id, relation);
        }
    }
}

impl Plugin for PgOutput {
    fn is_binary(&self) -> bool {
        true
    }

    fn forget_catalog(&mut self) {
        self.tables.clear();
    }

    fn begin(&mut self, _: &mut Environment<'_>) -> Result<(), Error> {
        self.has_begun = false;
        Ok(())
    }

    fn change(&mut self, table: &Arc<Table>, change: RowChange, env: &mut Environment<'_>) -> Result<(), Error> {
        self.look_up(table, env)?;
        let Some(Some(published)) = self.tables.get(&table.id) else { return Ok(()) };
        let cells = |row: Row| published.cells(&row, self.is_binary, env);
        let change = match published.filtered(change, env)? {
            Some(RowChange::Insert(new)) => Change::Insert { new: cells(new)? },
            Some(RowChange::Update(old, new)) => Change::Update { old: old.map(cells).transpose()?, new: cells(new)? },
            Some(RowChange::Delete(Some(old))) => Change::Delete { old: cells(old)? },
            Some(RowChange::Delete(None)) | None => return Ok(()),
        };
        let (relation, is_whole) = (published.named.id, published.named.replica_identity == ReplicaIdentity::Full);
        self.describe(table, env);
        send(&pgoutput::Message::Change { relation, change, is_whole }, env.lsn, env);
        Ok(())
    }

    fn truncate(
        &mut self,
        tables: &[&Arc<Table>],
        cascade: bool,
        restart_identity: bool,
        env: &mut Environment<'_>,
    ) -> Result<(), Error> {
        let mut relations = Vec::new();
        for table in tables {
            self.look_up(table, env)?;
            if matches!(self.tables.get(&table.id), Some(Some(published)) if published.truncates) {
                self.describe(table, env);
                relations.push(table.id);
            }
        }
        if !relations.is_empty() {
            send(&pgoutput::Message::Truncate { relations, cascade, restart_identity }, env.lsn, env);
        }
        Ok(())
    }

    fn message(&mut self, message: &Message<'_>, env: &mut Environment<'_>) -> Result<(), Error> {
        if !self.has_messages {
            return Ok(());
        }
        let (is_transactional, prefix, content) =
            (message.is_transactional, message.prefix.to_owned(), message.content.clone());
        if is_transactional {
            self.send_begin(env);
        }
        send(&pgoutput::Message::Logical { is_transactional, position: env.lsn, prefix, content }, env.lsn, env);
        Ok(())
    }

    fn commit(&mut self, env: &mut Environment<'_>) -> Result<(), Error> {
        if self.has_begun {
            let header = env.header;
            send(
                &pgoutput::Message::Commit { commit: header.commit, end: header.end, time: header.time },
                env.lsn,
                env,
            );
        }
        Ok(())
    }
}
