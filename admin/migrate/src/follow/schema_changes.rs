//! Changes to the source's schema during a migration, which the operator repeats in the target.
//!
//! A new or altered table joins the migration once the target has one with the same name and columns. It is stale at
//! first, because the stream lacks its earlier rows and those that DDL wrote.
//!
//! Invariant: a cutover or cutback goes on only if the target has every change, or the operator has accepted its lack.

use std::collections::BTreeMap;

use super::catalog::{Catalog, StoredTable};
use super::requirements::{firing_triggers, unpublishable_tables};
use super::schema::Schema;
use super::state::{State, Update, read_definitions};
use super::{Migration, recopy};
use crate::error::Error;
use crate::session::Session;
use crate::terminal::print_line;

/// The part of the source that is read regularly.
#[derive(PartialEq, Eq)]
struct SourceSchema {
    schema: Schema,
    definitions: BTreeMap<String, String>,
    /// The error for large objects, if it has any.
    large_objects: Option<String>,
}

impl SourceSchema {
    async fn read(migration: &Migration<'_>, state: &State, source: &mut Session) -> Result<SourceSchema, Error> {
        // A relation that is created in between is then adopted or a later difference, but never overlooked.
        let schema = Schema::read(source, &state.options(migration.args)).await?;
        let definitions = read_definitions(source).await?;
        let large_objects = match state.require_no_large_objects(source, migration.args).await {
            Err(Error::Invalid(message)) => Some(message),
            result => result.map(|()| None)?,
        };
        Ok(SourceSchema { schema, definitions, large_objects })
    }
}

async fn has_rows(table: &StoredTable, session: &mut Session) -> Result<bool, Error> {
    Ok(!table.is_sequence && !session.query(&format!("SELECT FROM ONLY {} LIMIT 1", table.name)).await?.is_empty())
}

/// Both schemas at one time.
pub(super) struct SchemaChanges {
    source: SourceSchema,
    target: Schema,
    /// Brings the record in line with the relations that both servers have.
    update: Update,
    /// The reasons why other new or altered relations cannot be followed.
    refusals: Vec<String>,
    warnings: Vec<String>,
}

impl SchemaChanges {
    pub(super) async fn read(migration: &Migration<'_>, state: &State) -> Result<SchemaChanges, Error> {
        let mut publisher = migration.connect_to_publisher(state).await?;
        let source = SourceSchema::read(migration, state, &mut publisher.session).await?;
        let changes = SchemaChanges::compare(migration, state, source, &mut publisher.session).await;
        publisher.close().await;
        changes
    }

    /// Reads both schemas again, and returns `None` if neither has changed. Unless `reads_target`, an unchanged source
    /// is enough for that.
    pub(super) async fn read_again(
        &self,
        migration: &Migration<'_>,
        state: &State,
        reads_target: bool,
    ) -> Result<Option<SchemaChanges>, Error> {
        let mut publisher = migration.connect_to_publisher(state).await?;
        // Long DDL in the source must not stall the follower, nor deadlock with this session.
        publisher.session.query("SET lock_timeout = '200ms'").await?;
        let source = SourceSchema::read(migration, state, &mut publisher.session).await?;
        let later = match reads_target || source != self.source {
            true => Some(SchemaChanges::compare(migration, state, source, &mut publisher.session).await?),
            false => None,
        };
        publisher.close().await;
        Ok(later.filter(|later| later.source != self.source || later.target != self.target || later.has_update()))
    }

    async fn compare(
        migration: &Migration<'_>,
        state: &State,
        source: SourceSchema,
        session: &mut Session,
    ) -> Result<SchemaChanges, Error> {
        let mut target = migration.connect_to_target().await?;
        let mut changes = SchemaChanges {
            target: Schema::read(&mut target, &state.options(migration.args)).await?,
            update: Update::default(),
            refusals: Vec::from_iter(source.large_objects.clone()),
            warnings: firing_triggers(&mut target).await?.iter().map(ToString::to_string).collect(),
            source,
        };
        let definitions = &changes.source.definitions;
        state.copied().iter().filter(|oid| !definitions.contains_key(*oid)).for_each(|oid| changes.update.forget(oid));
        // A relation that was skipped stays out, however it changes.
        let is_changed = |oid: &str, definition: &String| {
            state.definition(oid).is_none_or(|recorded| recorded != definition && state.is_copied(oid))
        };
        if definitions.iter().any(|(oid, definition)| is_changed(oid, definition)) {
            let (in_source, in_target) = tokio::try_join!(Catalog::read(session), Catalog::read(&mut target))?;
            let unpublishable = unpublishable_tables(session, migration.is_reversed).await?;
            for (table, copy) in in_source.pairs(&in_target) {
                let (oid, name) = (&table.oid, &table.name);
                let Some(definition) = definitions.get(oid).filter(|it| is_changed(oid, it)) else { continue };
                // The schemas show a new relation that the target lacks.
                if copy.is_none() && !state.is_copied(oid) {
                    continue;
                }
                let Some(copy) = copy.filter(|copy| copy.has_columns_of(table)) else {
                    changes.refusals.push(format!("{name} needs the same name and columns on both servers"));
                    continue;
                };
                if let Some(unmet) = unpublishable.iter().find(|unmet| unmet.oid == *oid) {
                    changes.refusals.push(unmet.to_string());
                } else if migration.is_reversed && !state.is_copied(oid) && has_rows(copy, &mut target).await? {
                    // It may be a table that the migration has skipped, whose rows exist nowhere else.
                    changes.refusals.push(format!(
                        "{name} is new in the grid, and its rows would replace those in PostgreSQL; empty the table \
                         there, or rename it"
                    ));
                } else {
                    changes.update.adopt(oid, definition);
                    changes.update.set_stale(oid, !table.is_sequence);
                }
            }
        }
        target.close().await;
        Ok(changes)
    }

    pub(super) fn source(&self) -> &Schema {
        &self.source.schema
    }

    pub(super) fn has_update(&self) -> bool {
        !self.update.is_empty()
    }

    /// Fails if the target lacks a change. Otherwise returns warnings of the differences that may stay.
    pub(super) fn require_in_target(&self, migration: &Migration<'_>, state: &State) -> Result<Vec<String>, Error> {
        let (schema, accepted) = (&self.source.schema, &migration.args.accept_difference);
        let warnings = match migration.is_reversed {
            true => schema.require_changes_in(&self.target, &state.schemas(), accepted)?,
            false => schema.require_changes_in_copy(&self.target, &state.baseline(), accepted)?,
        };
        if !self.refusals.is_empty() {
            return Err(Error::Invalid(self.refusals.join(". ")));
        }
        Ok([warnings, self.warnings.clone()].concat())
    }

    /// Records the relations that both servers have, and copies all stale tables again. The caller holds the
    /// migration's lock.
    pub(super) async fn adopt(&mut self, migration: &Migration<'_>, state: &mut State, run: &str) -> Result<(), Error> {
        if self.has_update() {
            let mut target = migration.connect_to_apply().await?;
            state.update(&mut target, self.update.clone()).await?;
            self.update = Update::default();
            target.close().await;
        }
        recopy::run(migration, state, run).await
    }

    /// The last check before a pause: fails if the source has changed again. Prints the warnings, and returns the
    /// source's schema.
    pub(super) async fn confirm(&self, migration: &Migration<'_>, state: &State) -> Result<Schema, Error> {
        let later = SchemaChanges::read(migration, state).await?;
        self.source.schema.require_same(&later.source.schema)?;
        if later.has_update() {
            return Err(Error::Invalid("a table or sequence was replaced during this run; try again".to_owned()));
        }
        for warning in later.require_in_target(migration, state)? {
            print_line(&format!("Warning: {warning}"));
        }
        Ok(later.source.schema)
    }
}
