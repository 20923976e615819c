//! CREATE and ALTER SEQUENCE, and the sequences of serial and identity columns.

use super::Editor;
use super::names::of_kind;
use crate::catalog::{Sequence, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{RelationKind, SequenceOptions};
use crate::parse::privileges::ObjectKind;
use crate::parse::{TableName, stored};

fn schema_mismatch() -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "sequence must be in same schema as table it is linked to")
}

impl Editor<'_> {
    pub(super) async fn create_sequence(
        &mut self,
        name: &TableName,
        if_not_exists: bool,
        options: &SequenceOptions,
    ) -> Result<(), Error> {
        let Some(schema) = self.schema_for_new(name, if_not_exists)? else { return Ok(()) };
        let sequence = Sequence::new(self.transaction.catalog().new_storage_id().await?, name.name.clone(), options)?;
        let acl = self.new_acl(ObjectKind::Sequence, Some(&schema));
        self.save_with_owner(Sequence { acl, schema, ..sequence }, options)
    }

    /// Creates a sequence that a column owns, and makes its `nextval` the column's default.
    pub(super) async fn create_owned_sequence(
        &mut self,
        table: &mut Table,
        position: usize,
        options: &SequenceOptions,
    ) -> Result<(), Error> {
        let column = &table.columns[position];
        if !column.ty.is_integer() {
            return Err(Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "identity column type must be smallint, integer, or bigint",
            ));
        }
        let name = match &options.name {
            Some(name) if name.name == table.name => {
                return Err(Error::new(
                    SqlState::DUPLICATE_TABLE,
                    format!("relation \"{}\" already exists", name.name),
                ));
            }
            Some(name) if name.schema.as_ref().is_some_and(|schema| **schema != *table.schema.name) => {
                return Err(schema_mismatch());
            }
            Some(name) => {
                let qualified = TableName { schema: Some(table.schema.name.to_string()), ..name.clone() };
                self.schema_for_new(&qualified, false).map(|_| qualified.name)?
            }
            None => self.choose_name(table, std::slice::from_ref(&column.name), "seq"),
        };
        let options = SequenceOptions { ty: Some(column.ty.clone()), ..options.clone() };
        let sequence = Sequence::new(self.transaction.catalog().new_storage_id().await?, name, &options)?;
        let column = &mut table.columns[position];
        (column.default, column.not_null) = (Some(stored::next_value_of(&table.schema.name, &sequence.name)), true);
        let acl = self.default_acl(ObjectKind::Sequence, Some(&table.schema), table.acl.owner.clone());
        self.save_sequence(Sequence {
            owner: Some((table.id, column.id)),
            is_unlogged: table.is_unlogged,
            acl,
            schema: table.schema.clone(),
            ..sequence
        });
        Ok(())
    }

    pub(super) async fn alter_named_sequence(
        &mut self,
        name: &TableName,
        if_exists: bool,
        options: &SequenceOptions,
    ) -> Result<(), Error> {
        let Some(found) = self.if_exists(if_exists, self.find(name))? else { return Ok(()) };
        self.alter_sequence(of_kind(RelationKind::Sequence, name, found)?, options).await
    }

    pub(super) async fn alter_sequence(&mut self, id: u32, options: &SequenceOptions) -> Result<(), Error> {
        let (old, mut sequence) = (self.sequence(id), self.sequence(id));
        sequence.alter(options)?;
        if options.restart.is_none() && sequence.params != old.params {
            let position = self.context.session_state.sequences.position(&*self.context.database, &old).await?;
            sequence.check_bounds("RESTART", position.0)?;
            // Gateways may still use the old options, and a counter moves in only one direction, so reversing the
            // direction needs a new counter.
            if sequence.params.increment.signum() != old.params.increment.signum() {
                (sequence.counter, sequence.first) = (rand::random(), position);
            }
        }
        self.save_with_owner(sequence, options)
    }

    fn save_with_owner(&mut self, mut sequence: Sequence, options: &SequenceOptions) -> Result<(), Error> {
        if options.name.is_some() {
            return Err(Error::syntax("invalid sequence option SEQUENCE NAME"));
        }
        sequence.is_unlogged = options.is_unlogged.unwrap_or(sequence.is_unlogged) && self.allows_descriptors();
        match &options.owned_by {
            None => {}
            Some(_) if self.context.catalog.identity_of(&sequence).is_some() => {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "cannot change ownership of identity sequence",
                ));
            }
            Some(None) => sequence.owner = None,
            Some(Some((table, column))) => {
                let table = self.table(self.find_table(table)?);
                self.rights.require_owner(&table.acl, "table", &table.name)?;
                if table.schema != sequence.schema {
                    return Err(schema_mismatch());
                }
                sequence.owner = Some((table.id, table.columns[table.find_column(column)?].id));
            }
        }
        self.save_sequence(sequence);
        Ok(())
    }
}
