//! `test_decoding`: one line of text for each change of any table.

use std::sync::Arc;

use quorate_replication::command::Options;

use super::{Environment, Message, Plugin, RowChange, boolean_option, is_number, unknown_option};
use crate::catalog::Table;
use crate::catalog::definition::qualified_name;
use crate::error::Error;
use crate::keywords::quote_ident;
use crate::types::{Extended, Type};
use crate::value::Value;
use crate::virtual_tables::declared_type;

#[derive(Default)]
pub(super) struct TestDecoding {
    has_xids: bool,
    has_timestamps: bool,
    skips_empty: bool,
    is_binary: bool,
    has_begun: bool,
}

/// The columns of a row, each after a space. An old row is written without its NULLs.
fn row_text(table: &Table, row: &[Value], is_old: bool, env: &Environment<'_>) -> Result<String, Error> {
    let mut line = String::new();
    for (column, value) in table.columns.iter().zip(row).filter(|(_, value)| !(is_old && value.is_null())) {
        let literal = match (value, &column.ty) {
            (Value::Null, _) => "null".to_owned(),
            (Value::Bool(value), _) if column.domain.is_none() => value.to_string(),
            (_, ty @ Type::Extended(Extended::Bit | Extended::VarBit, _)) if column.domain.is_none() => {
                format!("B'{}'", env.text(value, ty))
            }
            (_, ty) if is_number(column) => env.text(value, ty),
            (_, ty) => format!("'{}'", env.text(value, ty).replace('\'', "''")),
        };
        line += &format!(" {}[{}]:{literal}", quote_ident(&column.name), env.type_name(declared_type(column).0, None)?);
    }
    Ok(line)
}

fn name_of(table: &Table) -> String {
    qualified_name(&table.schema.name, &table.name)
}

impl TestDecoding {
    pub(super) fn new(options: &Options) -> Result<TestDecoding, Error> {
        let (mut plugin, mut without_effect) = (TestDecoding { has_xids: true, ..TestDecoding::default() }, false);
        for (name, value) in options {
            let flag = match name.as_str() {
                "include-xids" => &mut plugin.has_xids,
                "include-timestamp" => &mut plugin.has_timestamps,
                "skip-empty-xacts" => &mut plugin.skips_empty,
                "force-binary" => &mut plugin.is_binary,
                "only-local" | "include-rewrites" | "stream-changes" => &mut without_effect,
                _ => return Err(unknown_option(name, value.as_deref())),
            };
            *flag = boolean_option(name, value.as_deref())?;
        }
        Ok(plugin)
    }

    fn with_xid(&self, word: &str, env: &Environment<'_>) -> String {
        if self.has_xids { format!("{word} {}", env.header.xid) } else { word.to_owned() }
    }

    fn send_begin(&mut self, env: &mut Environment<'_>) {
        if !std::mem::replace(&mut self.has_begun, true) {
            env.send(self.with_xid("BEGIN", env));
        }
    }
}

impl Plugin for TestDecoding {
    fn is_binary(&self) -> bool {
        self.is_binary
    }

    fn begin(&mut self, env: &mut Environment<'_>) -> Result<(), Error> {
        self.has_begun = false;
        if !self.skips_empty {
            self.send_begin(env);
        }
        Ok(())
    }

    fn change(&mut self, table: &Arc<Table>, change: RowChange, env: &mut Environment<'_>) -> Result<(), Error> {
        let text = |row: &[Value], is_old| row_text(table, row, is_old, env);
        let line = match change {
            RowChange::Insert(new) => format!("INSERT:{}", text(&new, false)?),
            RowChange::Update(None, new) => format!("UPDATE:{}", text(&new, false)?),
            RowChange::Update(Some(old), new) => {
                format!("UPDATE: old-key:{} new-tuple:{}", text(&old, true)?, text(&new, false)?)
            }
            RowChange::Delete(Some(old)) => format!("DELETE:{}", text(&old, true)?),
            RowChange::Delete(None) => "DELETE: (no-tuple-data)".to_owned(),
        };
        self.send_begin(env);
        env.send(format!("table {}: {line}", name_of(table)));
        Ok(())
    }

    fn truncate(
        &mut self,
        tables: &[&Arc<Table>],
        cascade: bool,
        restart_identity: bool,
        env: &mut Environment<'_>,
    ) -> Result<(), Error> {
        let flags = match (restart_identity, cascade) {
            (false, false) => "(no-flags)",
            (true, false) => "restart_seqs",
            (false, true) => "cascade",
            (true, true) => "restart_seqs cascade",
        };
        self.send_begin(env);
        env.send(format!(
            "table {}: TRUNCATE: {flags}",
            Vec::from_iter(tables.iter().map(|it| name_of(it))).join(", ")
        ));
        Ok(())
    }

    fn message(&mut self, message: &Message<'_>, env: &mut Environment<'_>) -> Result<(), Error> {
        let Message { is_transactional, prefix, content } = *message;
        if is_transactional {
            self.send_begin(env);
        }
        let (flag, size) = (u8::from(is_transactional), content.len());
        env.send(
            [format!("message: transactional: {flag} prefix: {prefix}, sz: {size} content:").as_bytes(), content]
                .concat(),
        );
        Ok(())
    }

    fn commit(&mut self, env: &mut Environment<'_>) -> Result<(), Error> {
        if self.has_begun {
            let time = if self.has_timestamps { format!(" (at {})", env.commit_time()) } else { String::new() };
            env.send(self.with_xid("COMMIT", env) + &time);
        }
        Ok(())
    }
}
