//! Format 1 of `wal2json`: one JSON object for each transaction. This format omits TRUNCATE.

use std::sync::Arc;

use super::super::{Environment, Message, Plugin, RowChange};
use super::{Config, Members, content_of, default_of, primary_key, quoted};
use crate::catalog::{Column, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::ReplicaIdentity;
use crate::value::Value;

/// The size of the largest message that clients accept.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

pub(super) struct PerTransaction {
    config: Config,
    is_pretty: bool,
    /// The part of the object that has not been sent.
    text: String,
    has_changes: bool,
}

impl PerTransaction {
    pub(super) fn new(config: Config) -> PerTransaction {
        PerTransaction { is_pretty: config.has("pretty-print"), config, text: String::new(), has_changes: false }
    }

    /// A line break and the indentation for `depth`; empty without `pretty-print`.
    fn line(&self, depth: usize) -> String {
        if self.is_pretty { format!("\n{}", "\t".repeat(depth)) } else { String::new() }
    }

    /// The members of an object at nesting level `depth`, without its braces.
    fn members(&self, members: &Members, depth: usize) -> String {
        let (line, space) = (self.line(depth + 1), if self.is_pretty { " " } else { "" });
        Vec::from_iter(members.iter().map(|(name, value)| format!("{line}\"{name}\":{space}{value}"))).join(",")
    }

    fn object(&self, members: &Members, depth: usize) -> String {
        format!("{{{}{}}}", self.members(members, depth), self.line(depth))
    }

    fn array(&self, table: &Table, positions: &[usize], item: impl Fn(usize, &Column) -> String) -> String {
        let items = Vec::from_iter(positions.iter().map(|ordinal| item(*ordinal, &table.columns[*ordinal])));
        format!("[{}]", items.join(if self.is_pretty { ", " } else { "," }))
    }

    /// The arrays of the names, types and type OIDs of some columns, under these three `keys`.
    fn definitions(
        &self,
        keys: [&'static str; 3],
        table: &Table,
        positions: &[usize],
        env: &Environment<'_>,
    ) -> Result<Members, Error> {
        let config = &self.config;
        let mut members = vec![(keys[0], self.array(table, positions, |_, column| quoted(&column.name)))];
        if config.has("include-types") {
            let name = |column| match config.has("include-typmod") {
                true => config.type_name(column, env),
                false => Ok(quoted(&env.internal_type_name(config.type_of(column).0).1)),
            };
            let names = table.columns.iter().map(name).collect::<Result<Vec<_>, _>>()?;
            members.push((keys[1], self.array(table, positions, |ordinal, _| names[ordinal].clone())));
        }
        if config.has("include-type-oids") && !keys[2].is_empty() {
            members.push((keys[2], self.array(table, positions, |_, column| config.type_of(column).0.to_string())));
        }
        Ok(members)
    }

    fn new_row(&self, table: &Table, row: &[Value], env: &Environment<'_>) -> Result<Members, Error> {
        let (config, all) = (&self.config, Vec::from_iter(0..row.len()));
        let mut members = self.definitions(["columnnames", "columntypes", "columntypeoids"], table, &all, env)?;
        if config.has("include-column-positions") {
            members.push(("columnpositions", self.array(table, &all, |_, column| column.number().to_string())));
        }
        if config.has("include-not-null") {
            members.push(("columnoptionals", self.array(table, &all, |_, column| (!column.not_null).to_string())));
        }
        if config.has("include-default") {
            members.push(("columndefaults", self.array(table, &all, |_, column| default_of(table, column, env))));
        }
        members.push((
            "columnvalues",
            self.array(table, &all, |position, column| config.value(column, &row[position], env)),
        ));
        Ok(members)
    }

    fn open(&mut self, mut members: Members) {
        members.push(("change", "[".to_owned()));
        (self.text, self.has_changes) = (format!("{{{}", self.members(&members, 0)), false);
    }

    fn add(&mut self, change: &Members) -> Result<(), Error> {
        let comma = if std::mem::replace(&mut self.has_changes, true) { "," } else { "" };
        self.text += &format!("{}{comma}{}", self.line(2), self.object(change, 2));
        if self.text.len() > MESSAGE_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a transaction is too large for one JSON object")
                .with_hint("Use the option format-version 2, or write-in-chunks."));
        }
        Ok(quorate_budget::admit(self.text.len())?)
    }

    fn send_chunk(&mut self, env: &mut Environment<'_>) {
        if self.config.has("write-in-chunks") {
            env.send(std::mem::take(&mut self.text).trim_start_matches('\n').to_owned());
        }
    }

    fn close(&mut self, env: &mut Environment<'_>) {
        let text = std::mem::take(&mut self.text) + &self.line(1) + "]" + &self.line(0) + "}";
        env.send(text.strip_prefix('\n').map(str::to_owned).unwrap_or(text));
    }
}

impl Plugin for PerTransaction {
    fn is_binary(&self) -> bool {
        false
    }

    fn begin(&mut self, env: &mut Environment<'_>) -> Result<(), Error> {
        let members = [
            self.config.has("include-xids").then(|| ("xid", env.header.xid.to_string())),
            self.config.has("include-lsn").then(|| ("nextlsn", quoted(&env.header.end.to_string()))),
            self.config.has("include-timestamp").then(|| ("timestamp", quoted(&env.commit_time()))),
            self.config.has("include-origin").then(|| ("origin", "0".to_owned())),
        ];
        self.open(members.into_iter().flatten().collect());
        self.send_chunk(env);
        Ok(())
    }

    fn change(&mut self, table: &Arc<Table>, change: RowChange, env: &mut Environment<'_>) -> Result<(), Error> {
        let Some(described) = self.config.describe(table, &change) else { return Ok(()) };
        let mut members = [vec![("kind", quoted(described.action))], self.config.names(table)].concat();
        if let Some(new) = described.new {
            members.extend(self.new_row(table, new, env)?);
        }
        if self.config.has("include-pk")
            && table.primary_key.is_some()
            && table.replica_identity == ReplicaIdentity::Default
        {
            let mut key = self.definitions(["pknames", "pktypes", ""], table, &primary_key(table), env)?;
            key.resize(2, ("pktypes", "[]".to_owned()));
            members.push(("pk", self.object(&key, 3)));
        }
        if let Some((old, mut identity)) = described.old {
            identity.retain(|position| !old[*position].is_null());
            let mut key = self.definitions(["keynames", "keytypes", "keytypeoids"], table, &identity, env)?;
            let value = |position: usize, column: &Column| self.config.value(column, &old[position], env);
            key.push(("keyvalues", self.array(table, &identity, value)));
            members.push(("oldkeys", self.object(&key, 3)));
        }
        self.add(&members)?;
        self.send_chunk(env);
        Ok(())
    }

    fn truncate(&mut self, _: &[&Arc<Table>], _: bool, _: bool, _: &mut Environment<'_>) -> Result<(), Error> {
        Ok(())
    }

    fn message(&mut self, message: &Message<'_>, env: &mut Environment<'_>) -> Result<(), Error> {
        if !self.config.includes_prefix(message.prefix) {
            return Ok(());
        }
        if !message.is_transactional {
            self.open(Vec::new());
        }
        self.add(&[vec![("kind", quoted("message"))], content_of(message)].concat())?;
        if message.is_transactional {
            self.send_chunk(env)
        } else {
            self.close(env)
        }
        Ok(())
    }

    fn commit(&mut self, env: &mut Environment<'_>) -> Result<(), Error> {
        self.close(env);
        Ok(())
    }
}
