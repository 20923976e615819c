//! Storage options that are recorded only so that catalogs and dumps show them. Below feature level 3 they are accepted
//! and not recorded.

use crate::catalog::Sequence;
use crate::error::{Error, SqlState};
use crate::exec::ddl::Editor;

impl Editor<'_> {
    /// SET UNLOGGED or SET LOGGED, which also applies to the table's sequences. A logged table may not reference an
    /// unlogged one, because PostgreSQL could not restore a dump of such a table.
    pub(super) fn set_unlogged(&mut self, id: u32, is_unlogged: bool) -> Result<(), Error> {
        let table = self.table(id);
        if !self.allows_descriptors() || table.is_temporary() || table.is_unlogged == is_unlogged {
            return Ok(());
        }
        if !table.memberships.is_empty() {
            let message =
                format!("cannot change table \"{}\" to unlogged because it is part of a publication", table.name);
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("Unlogged relations cannot be replicated."));
        }
        let (related, change) = match is_unlogged {
            true => {
                (Vec::from_iter(table.references.iter().map(|it| it.child)), "unlogged because it references logged")
            }
            false => {
                (Vec::from_iter(table.foreign_keys.iter().map(|it| it.parent)), "logged because it references unlogged")
            }
        };
        let mut others = related.into_iter().filter(|other| *other != id).map(|other| self.table(other));
        if let Some(other) = others.find(|other| other.is_unlogged != is_unlogged) {
            let message = format!("could not change table \"{}\" to {change} table \"{}\"", table.name, other.name);
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        for sequence in self.catalog().owned_sequences(id) {
            self.save_sequence(Sequence { is_unlogged, ..self.sequence(sequence.id) });
        }
        self.edit(id, |table| table.is_unlogged = is_unlogged)
    }

    pub(super) fn set_column_options(
        &mut self,
        id: u32,
        column: &str,
        changes: &[(String, Option<String>)],
    ) -> Result<(), Error> {
        let position = self.table(id).find_column(column)?;
        if !self.allows_descriptors() {
            return Ok(());
        }
        self.edit(id, |table| change_options(&mut table.columns[position].options, changes))
    }

    /// Sets and resets storage parameters. A partitioned table has none, because PostgreSQL could not restore a dump of
    /// such a table.
    pub(super) fn set_options(&mut self, id: u32, changes: &[(String, Option<String>)]) -> Result<(), Error> {
        if !self.allows_descriptors() || self.table(id).is_partitioned() {
            return Ok(());
        }
        self.edit(id, |table| change_options(&mut table.options, changes))
    }
}

/// Applies changes to a list of `name=value`. A change without a value removes its option.
pub(super) fn change_options(options: &mut Vec<String>, changes: &[(String, Option<String>)]) {
    for (name, value) in changes {
        options.retain(|option| option.split('=').next() != Some(name.as_str()));
        options.extend(value.iter().map(|value| format!("{name}={value}")));
    }
}
