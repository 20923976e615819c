//! Turns a reader's events into calls of an output plugin, with decoded rows.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_replication::Lsn;
use quorate_replication::command::Options;

use super::Feed;
use super::plugins::{self, Environment, Message, Output, Plugin, RowChange};
use super::position::Header;
use super::reader::Event;
use crate::catalog::{Catalog, Table};
use crate::context::EvalContext;
use crate::error::Error;
use crate::logical::target::codec;
use crate::row::RowCodec;
use crate::storage::changes::Entry;
use crate::value::Row;

/// A table with the codec of its stored rows, and the ids of its columns.
struct TableCodec(Arc<Table>, RowCodec, Vec<usize>);

impl TableCodec {
    fn decode(&self, stored: &Bytes) -> Result<Row, Error> {
        let mut row = Vec::with_capacity(self.2.len());
        self.1.decode_columns(stored, &self.2, &mut row).map(|()| row)
    }
}

pub(super) struct Decoder {
    feed: Feed,
    /// The consumer's session, whose settings format the values.
    context: Arc<dyn EvalContext>,
    plugin: Box<dyn Plugin>,
    /// Transactions that commit before this LSN are skipped.
    start: Lsn,
    /// The transaction being decoded, and whether the plugin's `begin` was called for it.
    open: Option<(Header, bool)>,
    /// The [`Catalog::stamp`] of the catalog that `layouts` and the plugin's caches belong to.
    stamp: u64,
    layouts: HashMap<u32, TableCodec>,
    pub output: Output,
}

fn table_of(catalog: &Catalog, id: u32) -> Result<&Arc<Table>, Error> {
    catalog.table_by_id(id).ok_or_else(|| Error::corrupted(format!("a change record names the unknown table {id}")))
}

impl Decoder {
    /// Errors: 22023 and 0A000 for the plugin's options.
    pub(super) fn new(
        feed: &Feed,
        context: Arc<dyn EvalContext>,
        plugin: &str,
        options: &Options,
        start: Lsn,
    ) -> Result<Decoder, Error> {
        let (plugin, output) = (plugins::create(plugin, options)?, Output::default());
        Ok(Decoder {
            feed: feed.clone(),
            context,
            plugin,
            start,
            open: None,
            stamp: 0,
            layouts: HashMap::new(),
            output,
        })
    }

    pub(super) fn is_binary(&self) -> bool {
        self.plugin.is_binary()
    }

    /// Adds the plugin's messages for an event to the output.
    pub(super) fn decode(&mut self, event: Event, catalog: &Arc<Catalog>) -> Result<(), Error> {
        let (entry, (header, has_begun)) = match (event, &mut self.open) {
            (Event::Begin(header), open) => {
                *open = (header.commit >= self.start).then_some((header, false));
                return Ok(());
            }
            (_, None) => return Ok(()),
            (Event::Entry(lsn, entry), Some(open)) => (Some((lsn, entry)), open),
            (Event::Commit, Some(open)) => (None, open),
        };
        if std::mem::replace(&mut self.stamp, catalog.stamp()) != self.stamp {
            self.layouts.clear();
            self.plugin.forget_catalog();
        }
        let (context, database, output) = (&*self.context, &*self.feed.database, &mut self.output);
        let mut env = Environment { context, database, catalog, header: *header, lsn: header.first, output };
        if let Some((_, Entry::Message { is_transactional: false, prefix, content })) = &entry {
            // A non-transactional message is the only entry of its record.
            (env.lsn, env.header.xid, self.open) = (env.header.end, 0, None);
            return self.plugin.message(&Message { is_transactional: false, prefix, content }, &mut env);
        }
        if !std::mem::replace(has_begun, true) {
            self.plugin.begin(&mut env)?;
        }
        let Some((lsn, entry)) = entry else {
            env.lsn = header.end;
            return self.plugin.commit(&mut env);
        };
        env.lsn = lsn;
        let (id, old, new, is_insert) = match &entry {
            Entry::Insert { table, new } => (*table, None, Some(new), true),
            Entry::Update { table, old, new } => (*table, old.as_ref(), Some(new), false),
            Entry::Delete { table, old } => (*table, old.as_ref(), None, false),
            Entry::Truncate { tables, cascade, restart_identity } => {
                let tables = tables.iter().map(|id| table_of(catalog, *id)).collect::<Result<Vec<_>, _>>()?;
                return self.plugin.truncate(&tables, *cascade, *restart_identity, &mut env);
            }
            Entry::Message { prefix, content, .. } => {
                return self.plugin.message(&Message { is_transactional: true, prefix, content }, &mut env);
            }
            Entry::Catalog { .. } => return Ok(()),
        };
        let layout = match self.layouts.entry(id) {
            std::collections::hash_map::Entry::Occupied(occupied) => occupied.into_mut(),
            std::collections::hash_map::Entry::Vacant(vacant) => {
                let table = table_of(catalog, id)?;
                vacant.insert(TableCodec(table.clone(), codec(table), table.columns.iter().map(|it| it.id).collect()))
            }
        };
        let old = old.map(|row| layout.decode(row)).transpose()?;
        let change = match new.map(|row| layout.decode(row)).transpose()? {
            Some(new) if is_insert => RowChange::Insert(new),
            Some(new) => RowChange::Update(old, new),
            None => RowChange::Delete(old),
        };
        self.plugin.change(&layout.0, change, &mut env)
    }
}
