//! Adds and changes columns.

use super::Editor;
use super::names::expand_whole_row_references;
use crate::bind::name_scope::Clause;
use crate::catalog::{Column, Table};
use crate::error::{Error, SqlState};
use crate::exec::dml::row_limits;
use crate::exec::maintenance::old_rows::contains_nulls;
use crate::exec::query::evaluate::StoredEvaluator;
use crate::format::{FormatSettings, encode_text};
use crate::parse::ddl::{ColumnChange, ColumnDefinition, Generated, SequenceOptions, ValueSource};

fn column_error(code: SqlState, table: &Table, column: &str, what: &str) -> Error {
    Error::new(code, format!("column \"{column}\" of relation \"{}\" {what}", table.name))
}

impl Editor<'_> {
    /// Sets a column's default or generation expression. Call [`Editor::check_column_expressions`] afterwards.
    pub(super) async fn set_default_or_generated(
        &mut self,
        table: &mut Table,
        position: usize,
        value_source: Option<&ValueSource>,
    ) -> Result<(), Error> {
        let column = &mut table.columns[position];
        match value_source {
            None => {}
            Some(ValueSource::Default(text)) => {
                column.default = Some(self.context.binder().default_to_store(text, column)?)
            }
            Some(ValueSource::Stored(text)) => {
                (column.generated, column.semantics) = (Some(Generated::Stored), self.semantics);
                table.columns[position].default =
                    Some(self.context.binder().to_store(table, Clause::Generation, text)?);
            }
            Some(ValueSource::Serial) => {
                self.create_owned_sequence(table, position, &SequenceOptions::default()).await?
            }
            Some(ValueSource::Identity(generated, options)) => {
                column.generated = Some(*generated);
                self.create_owned_sequence(table, position, options).await?;
            }
        }
        Ok(())
    }

    /// Checks that all defaults and generation expressions can be bound.
    pub(super) fn check_column_expressions(&self, table: &Table) -> Result<(), Error> {
        for (position, column) in table.columns.iter().enumerate() {
            self.context.binder().default_of(table, position)?;
            let Some(text) = column.generation() else { continue };
            let expr = self.context.binder().for_table(table, Clause::Generation).stored_value(text, column)?;
            let message = match expr
                .columns()
                .into_iter()
                .map(|used| &table.columns[used])
                .find(|used| used.generation().is_some())
            {
                Some(used) => format!("cannot use generated column \"{}\" in column generation expression", used.name),
                None if !expr.is_immutable() => "generation expression is not immutable".to_owned(),
                None => continue,
            };
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        Ok(())
    }

    /// Returns whether the column was added. Rewrites the table only if the new column's value varies by row, or its
    /// type is a domain.
    pub(super) async fn add_column(
        &mut self,
        id: u32,
        definition: &ColumnDefinition,
        if_not_exists: bool,
    ) -> Result<bool, Error> {
        let mut table = self.table(id);
        let position = table.columns.len();
        if table.row_name() == Some(&definition.name) {
            expand_whole_row_references(&mut table);
        }
        match self.append_column(&mut table, definition) {
            Err(error) if if_not_exists && error.code == SqlState::DUPLICATE_COLUMN => {
                self.notice("42701", format!("{}, skipping", error.message));
                return Ok(false);
            }
            added => added?,
        }
        self.set_default_or_generated(&mut table, position, definition.value_source.as_ref()).await?;
        self.check_column_expressions(&table)?;
        let default = self.context.binder().default_of(&table, position)?;
        let column = &table.columns[position];
        if default.is_volatile() || column.generated.is_some() || column.domain.is_some() {
            return self.rewrite(table, &[(position, default)]).await.map(|()| true);
        }
        let mut value = StoredEvaluator::default().value(&default, &[], &self.context, self.transaction).await?;
        row_limits::round_wide_numbers(std::slice::from_mut(&mut value), self.semantics);
        row_limits::check_value(column, &value, self.context.database.feature_level())?;
        if !value.is_null() {
            let mut text = bytes::BytesMut::new();
            encode_text(&value, &column.ty, &FormatSettings::default(), &mut text);
            table.columns[position].missing = Some(String::from_utf8_lossy(&text).into_owned());
        } else if definition.not_null {
            self.refuse_nulls(&table, position).await?;
        }
        self.save(table).map(|()| true)
    }

    async fn refuse_nulls(&mut self, table: &Table, position: usize) -> Result<(), Error> {
        let mut rows = self.rows_with_writers_blocked(table).await?;
        while let Some(page) = rows.next(self.transaction).await? {
            if page.iter().any(|found| found.row[position].is_null()) {
                return Err(contains_nulls(table, &table.columns[position].name));
            }
        }
        Ok(())
    }

    pub(super) async fn alter_column(&mut self, id: u32, name: &str, change: &ColumnChange) -> Result<(), Error> {
        let (old, mut table) = (self.table(id), self.table(id));
        let position = table.find_column(name)?;
        let (was, column) = (&old.columns[position], &mut table.columns[position]);
        let invalid = |what| column_error(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, &old, name, what);
        let identity = self.identity_sequence(&old, was).ok_or_else(|| invalid("is not an identity column"));
        match change {
            ColumnChange::Rename(to) if old.column(to).is_some() => {
                return Err(column_error(SqlState::DUPLICATE_COLUMN, &old, to, "already exists"));
            }
            ColumnChange::Rename(to) => {
                column.name.clone_from(to);
                let before = self.catalog();
                self.save(table)?;
                return self.follow_changes(&before, [id]);
            }
            ColumnChange::Default(_) | ColumnChange::NotNull(false) if was.is_identity() => {
                return Err(column_error(SqlState::SYNTAX_ERROR, &old, name, "is an identity column"));
            }
            ColumnChange::Default(_) if was.generated.is_some() => {
                return Err(column_error(SqlState::SYNTAX_ERROR, &old, name, "is a generated column"));
            }
            ColumnChange::Default(default) => {
                column.default =
                    default.as_ref().map(|text| self.context.binder().default_to_store(text, was)).transpose()?;
            }
            ColumnChange::NotNull(false)
                if old.key_columns().contains(&position)
                    || old.temporal_primary_key().is_some_and(|key| key.key_position(was.id).is_some()) =>
            {
                return Err(Error::new(
                    SqlState::INVALID_TABLE_DEFINITION,
                    format!("column \"{name}\" is in a primary key"),
                ));
            }
            ColumnChange::NotNull(false)
                if old.identity_index().is_some_and(|it| it.key_position(was.id).is_some()) =>
            {
                let message = format!("column \"{name}\" is in index used as replica identity");
                return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
            }
            ColumnChange::NotNull(not_null) => {
                column.not_null = *not_null;
                if *not_null && !was.not_null {
                    self.refuse_nulls(&old, position).await?;
                }
            }
            ColumnChange::AddIdentity(..) if !was.not_null => {
                return Err(invalid("must be declared NOT NULL before identity can be added"));
            }
            ColumnChange::AddIdentity(..) if was.is_identity() => {
                return Err(invalid("is already an identity column"));
            }
            ColumnChange::AddIdentity(..) if was.default.is_some() => {
                return Err(invalid("already has a default value"));
            }
            ColumnChange::AddIdentity(generated, options) => {
                column.generated = Some(*generated);
                self.create_owned_sequence(&mut table, position, options).await?;
            }
            ColumnChange::SetIdentity(generated, options) => {
                self.alter_sequence(identity?, options).await?;
                column.generated = generated.or(was.generated);
            }
            ColumnChange::DropIdentity { if_exists } => {
                let Some(sequence) = self.if_exists(*if_exists, identity)? else { return Ok(()) };
                (column.default, column.generated) = (None, None);
                self.save(table)?;
                return self.drop_objects(&[sequence], false);
            }
            ColumnChange::SetExpression(text) => {
                was.generation().ok_or_else(|| invalid("is not a generated column"))?;
                self.set_default_or_generated(&mut table, position, Some(&ValueSource::Stored(text.clone()))).await?;
                self.check_column_expressions(&table)?;
                let placeholder = self.context.binder().default_of(&table, position)?;
                Box::pin(self.rewrite(table, &[(position, placeholder)])).await?;
                for (child, key) in super::types::foreign_keys_using(&old, &|ids| ids.contains(&was.id)) {
                    Box::pin(self.check_foreign_key(child, key)).await?;
                }
                return Ok(());
            }
            ColumnChange::DropExpression { if_exists } => {
                if self
                    .if_exists(*if_exists, was.generation().ok_or_else(|| invalid("is not a stored generated column")))?
                    .is_some()
                {
                    (column.default, column.generated) = (None, None);
                }
            }
        }
        self.check_column_expressions(&table)?;
        self.save(table)
    }

    pub(super) fn identity_sequence(&self, table: &Table, column: &Column) -> Option<u32> {
        self.context.catalog.sequence_of(table, column).filter(|_| column.is_identity()).map(|sequence| sequence.id)
    }
}
