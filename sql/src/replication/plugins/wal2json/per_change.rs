//! Format 2 of `wal2json`: one JSON object for each change.

use std::sync::Arc;

use super::super::{Environment, Message, Plugin, RowChange};
use super::{Config, Members, content_of, default_of, primary_key, quoted};
use crate::catalog::Table;
use crate::error::Error;
use crate::value::Value;

pub(super) struct PerChange(pub Config);

fn object(members: &Members) -> String {
    format!("{{{}}}", Vec::from_iter(members.iter().map(|(name, value)| format!("\"{name}\":{value}"))).join(","))
}

impl PerChange {
    fn send(&self, action: &str, rest: Members, env: &mut Environment<'_>) {
        let (config, is_boundary) = (&self.0, matches!(action, "B" | "C"));
        let in_transaction = |value: String| if env.header.xid == 0 { "null".to_owned() } else { value };
        let lsn = if is_boundary { env.header.commit } else { env.lsn };
        let members = [
            Some(("action", quoted(action))),
            config.has("include-xids").then(|| ("xid", in_transaction(env.header.xid.to_string()))),
            config.has("include-timestamp").then(|| ("timestamp", in_transaction(quoted(&env.commit_time())))),
            config.has("include-origin").then(|| ("origin", in_transaction("0".to_owned()))),
            config.has("include-lsn").then(|| ("lsn", quoted(&lsn.to_string()))),
            (config.has("include-lsn") && is_boundary).then(|| ("nextlsn", quoted(&env.header.end.to_string()))),
        ];
        env.send(object(&members.into_iter().flatten().chain(rest).collect()));
    }

    /// A JSON array of the columns at `positions`. The columns of a new row have more attributes.
    fn columns(
        &self,
        table: &Table,
        positions: &[usize],
        row: Option<&[Value]>,
        is_new: bool,
        env: &Environment<'_>,
    ) -> Result<String, Error> {
        let config = &self.0;
        let describe = |position: &usize| {
            let column = &table.columns[*position];
            let members = [
                Some(("name", quoted(&column.name))),
                config.has("include-types").then(|| config.type_name(column, env)).transpose()?.map(|it| ("type", it)),
                config.has("include-type-oids").then(|| ("typeoid", super::declared_type(column).0.to_string())),
                row.map(|row| ("value", config.value(column, &row[*position], env))),
                (is_new && config.has("include-not-null")).then(|| ("optional", (!column.not_null).to_string())),
                (is_new && config.has("include-column-positions")).then(|| ("position", column.number().to_string())),
                (is_new && config.has("include-default")).then(|| ("default", default_of(table, column, env))),
            ];
            Ok(object(&members.into_iter().flatten().collect()))
        };
        Ok(format!("[{}]", positions.iter().map(describe).collect::<Result<Vec<_>, Error>>()?.join(",")))
    }

    fn send_boundary(&self, action: &str, env: &mut Environment<'_>) {
        if self.0.has("include-transaction") {
            self.send(action, Vec::new(), env);
        }
    }
}

impl Plugin for PerChange {
    fn is_binary(&self) -> bool {
        false
    }

    fn begin(&mut self, env: &mut Environment<'_>) -> Result<(), Error> {
        self.send_boundary("B", env);
        Ok(())
    }

    fn change(&mut self, table: &Arc<Table>, change: RowChange, env: &mut Environment<'_>) -> Result<(), Error> {
        let Some(described) = self.0.describe(table, &change) else { return Ok(()) };
        let mut members = self.0.names(table);
        if let Some(new) = described.new {
            members.push(("columns", self.columns(table, &Vec::from_iter(0..new.len()), Some(new), true, env)?));
        }
        if let Some((old, identity)) = &described.old {
            members.push(("identity", self.columns(table, identity, Some(old), false, env)?));
        }
        if self.0.has("include-pk") {
            members.push(("pk", self.columns(table, &primary_key(table), None, false, env)?));
        }
        self.send(&described.action[..1].to_uppercase(), members, env);
        Ok(())
    }

    fn truncate(&mut self, tables: &[&Arc<Table>], _: bool, _: bool, env: &mut Environment<'_>) -> Result<(), Error> {
        for table in tables.iter().filter(|table| self.0.includes("truncate", table)) {
            self.send("T", self.0.names(table), env);
        }
        Ok(())
    }

    fn message(&mut self, message: &Message<'_>, env: &mut Environment<'_>) -> Result<(), Error> {
        if self.0.includes_prefix(message.prefix) {
            self.send("M", content_of(message), env);
        }
        Ok(())
    }

    fn commit(&mut self, env: &mut Environment<'_>) -> Result<(), Error> {
        self.send_boundary("C", env);
        Ok(())
    }
}
