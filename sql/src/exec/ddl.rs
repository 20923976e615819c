//! Runs statements that change the catalog. Each edits a copy, which then replaces the transaction's catalog.
//!
//! A statement that must read a table's rows first [blocks its writers](crate::storage::TableLocks::block_writers). A
//! statement that is alone in its transaction avoids blocking them where possible. Such a statement builds indexes and
//! converts columns after its commit (see [`Build`]), and it validates and analyzes at a separate snapshot.
//!
//! After an error the transaction has to be rolled back, at least to a savepoint.

mod analyze;
mod attributes;
mod casts;
mod collations;
mod columns;
mod comments;
mod constraints;
pub(crate) mod create_as;
mod domains;
mod drop;
mod exclusions;
mod extensions;
mod fixed_objects;
mod grants;
mod indexes;
mod inheritance;
mod large_objects;
mod locks;
mod names;
mod partitions;
mod placement;
mod policies;
mod privileges;
mod progress;
mod publications;
mod ranges;
mod rewrite;
pub(crate) mod roles;
mod routines;
mod schemas;
pub(crate) mod scope;
mod sequences;
mod tables;
mod text_search;
mod triggers;
mod typed_tables;
mod types;
mod user_collations;
mod user_types;
mod views;

use std::sync::Arc;

use quorate_levels::Feature;

pub(crate) use scope::run_statement;

use super::build_progress::Build;
use super::context::StatementContext;
use super::query::source::TableRows;
use crate::catalog::{Catalog, Object, ObjectDescriptor, Rights, Sequence, Table, TypeDefinition};
use crate::context::{EvalContext as _, SessionInfo as _};
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::parse::Ddl;
use crate::parse::ddl::Change;
use crate::physical::access::Access;
use crate::response::Notice;
use crate::storage::{Declarations, Transaction, TransactionOptions, current_catalog, locked_catalog};

/// Runs a DDL statement. `single_statement` means that it is alone in its transaction. Returns the build that has to
/// run after the commit, if any.
pub(crate) async fn run(
    ddl: &Ddl,
    single_statement: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
    notices: &mut Vec<Notice>,
) -> Result<Option<Build>, Error> {
    if context.session_state.has_deferred_work() {
        Box::pin(super::dml::deferred::run_deferred_checks_early(context, transaction)).await?;
    }
    // An outdated catalog must not decide whether a table exists.
    let is_read_only = context.read_only;
    let catalog =
        if is_read_only { current_catalog(transaction).await? } else { locked_catalog(transaction, &[]).await? };
    context.session_state.sequences.invalidate_epochs();
    let published_stamp = catalog.stamp();
    let context = StatementContext { catalog, ..context.clone() };
    let rights = context.rights()?;
    let semantics = context.grid_semantics();
    let mut editor = Editor {
        context,
        rights,
        semantics,
        transaction,
        notices,
        published_stamp,
        single_statement,
        created: None,
        build: None,
        blocking_work: None,
    };
    editor.lock_targets(ddl).await?;
    let before = editor.catalog();
    if let Some(kind) = ddl.altered_view_kind() {
        editor.require_kind(kind, &ddl.change)?;
    }
    match &ddl.change {
        Change::CreateTable(create) => editor.create_table(create).await?,
        Change::CreateIndex { table, name, if_not_exists, index, .. } => {
            editor.create_index(table, name.as_deref(), *if_not_exists, index).await?
        }
        Change::CreateSequence { name, if_not_exists, options } => {
            editor.create_sequence(name, *if_not_exists, options).await?
        }
        Change::AlterTable { name, if_exists, operations } => editor.alter_table(name, *if_exists, operations).await?,
        Change::AlterSequence { name, if_exists, options } => {
            editor.alter_named_sequence(name, *if_exists, options).await?
        }
        Change::Rename { name, if_exists, to } => editor.rename(name, *if_exists, to)?,
        Change::Drop { kind, names, if_exists, cascade } => {
            editor.drop_relations(*kind, names, *if_exists, *cascade)?
        }
        Change::Truncate { names, only, restart_identity, cascade } => {
            editor.truncate(names, only, *restart_identity, *cascade).await?
        }
        // The session goes on with each index.
        Change::Reindex { name, is_table: true } if ddl.concurrently => drop(editor.find_stored_table(name)?),
        Change::Reindex { name, .. } if ddl.concurrently => Box::pin(editor.reindex_concurrently(name)).await?,
        Change::Reindex { name, .. } => editor.reindex(name).await?,
        Change::Hint { feature, table } => {
            if let Some(name) = table {
                let table = editor.table(editor.find_stored_table(name)?);
                super::table_locks::wait_for_maintenance_lock(&table, editor.transaction).await?;
            }
            editor.notice_ignored(feature);
        }
        Change::DropFixed { objects, if_exists } => editor.drop_fixed_objects(objects, *if_exists)?,
        Change::Analyze(names) => editor.analyze(&names.tables).await?,
        Change::Grant(grant) => Box::pin(editor.grant(grant)).await?,
        Change::Owner(owned, to) => Box::pin(editor.change_owner(owned, to)).await?,
        Change::DropOwned { roles, cascade } => editor.drop_owned_by(roles, *cascade).await?,
        Change::CreateSchema { name, if_not_exists, owner, elements } => {
            editor.create_schema(name.as_deref(), *if_not_exists, owner.as_ref(), elements).await?
        }
        Change::RenameSchema { name, to } => editor.rename_schema(name, to)?,
        Change::DropSchemas { names, if_exists, cascade } => editor.drop_schemas(names, *if_exists, *cascade).await?,
        Change::SetSchema { kind, name, if_exists, to } => editor.set_schema(*kind, name, *if_exists, to)?,
        Change::Comment(target, text) => Box::pin(editor.comment(target, text.as_deref())).await?,
        Change::Type(statement) => Box::pin(editor.type_statement(statement)).await?,
        Change::Routine(statement) => Box::pin(editor.routine_statement(statement)).await?,
        Change::Trigger { table, name, action } => Box::pin(editor.trigger_statement(table, name, action)).await?,
        Change::Policy { table, name, action } => Box::pin(editor.policy_statement(table, name, action)).await?,
        Change::Publication(statement) => Box::pin(editor.publication_statement(statement)).await?,
        Change::Collation(statement) => Box::pin(editor.collation_statement(statement)).await?,
        Change::Cast(statement) => Box::pin(editor.cast_statement(statement)).await?,
        Change::TextSearch(statement) => Box::pin(editor.text_search_statement(statement)).await?,
        Change::CreateView(create) => Box::pin(editor.create_view(create)).await?,
        Change::Refresh { name, concurrently, with_data } => editor.refresh(name, *concurrently, *with_data).await?,
    }
    Box::pin(editor.maintain_partitions(ddl, &before)).await?;
    editor.forget_dropped_children(&before)?;
    editor.keep_routine_bodies(&before)?;
    editor.refuse_pending_events(ddl, &before)?;
    editor.publish().await?;
    Ok(editor.build)
}

struct Editor<'a> {
    /// The statement's context. Its catalog includes the edits so far.
    context: StatementContext,
    rights: Arc<Rights>,
    /// The version of operator and function behavior that new objects record in the catalog.
    semantics: Semantics,
    transaction: &'a mut dyn Transaction,
    notices: &'a mut Vec<Notice>,
    /// The [`Catalog::stamp`] of the transaction's catalog. An edited catalog with another stamp must be published.
    published_stamp: u64,
    /// The statement is alone in its transaction.
    single_statement: bool,
    /// The table that this statement creates, and that therefore has no rows.
    created: Option<u32>,
    build: Option<Build>,
    blocking_work: Option<progress::BlockingWork>,
}

impl Editor<'_> {
    fn catalog(&self) -> Arc<Catalog> {
        self.context.catalog.clone()
    }

    /// An editable copy of a table, or of a type's *shape*: the [`Table`] that holds its attributes and constraints.
    fn table(&self, id: u32) -> Table {
        self.context.catalog.object(id).and_then(Object::shape).expect("ids come from this catalog").clone()
    }

    fn sequence(&self, id: u32) -> Sequence {
        (**self.context.catalog.sequence_by_id(id).expect("ids come from this catalog")).clone()
    }

    fn save(&mut self, mut table: Table) -> Result<(), Error> {
        let old = self.context.catalog.table_by_id(table.id);
        if let Some(old) = old.filter(|old| self.cancels_move(old)) {
            // Cancel the table's automatic move, unless only privileges or comments change. Cancelling waits for the
            // table's writers, and those two kinds of change must not wait.
            if **old != (Table { acl: old.acl.clone(), comments: old.comments.clone(), ..table.clone() }) {
                table.shadow_table.take_if(|shadow_table| shadow_table.is_automatic());
            }
        } else if let Some(change) = old.and_then(|old| old.shadow_table.as_ref()) {
            let message =
                format!("table \"{}\" cannot be altered while {} is in progress", table.name, change.description());
            return Err(Error::new(SqlState::OBJECT_IN_USE, message)
                .with_hint("Retry when the change no longer appears in pg_stat_progress_create_index."));
        } else if self.cancels_move(&table) {
            // `table` was copied before the statement cancelled the move, whose shadow rows are outdated now.
            table.shadow_table = None;
        }
        table.column_feature_of_level_3().map_or(Ok(()), |feature| self.require_descriptors(feature))?;
        table.version += 1;
        table.check()?;
        self.record_uses(&mut table);
        table.prune_comments();
        let is_captured = self.context.catalog.captures_changes() && table.is_publishable();
        self.store(match self.context.catalog.type_definition(table.id) {
            Some(old) => ObjectDescriptor::Type(TypeDefinition { shape: table, kind: old.kind.clone() }),
            None => ObjectDescriptor::Table(Table { is_captured, ..table }),
        });
        Ok(())
    }

    fn record_uses(&self, table: &mut Table) {
        if self.allows_descriptors() || self.context.catalog.has_routines() {
            self.context.binder().record_uses(table);
        }
    }

    fn edit(&mut self, id: u32, change: impl FnOnce(&mut Table)) -> Result<(), Error> {
        let mut table = self.table(id);
        change(&mut table);
        self.save(table)
    }

    fn save_sequence(&mut self, mut sequence: Sequence) {
        self.place_counter(&mut sequence);
        self.store(ObjectDescriptor::Sequence(sequence));
    }

    fn edit_sequence(&mut self, id: u32, change: impl FnOnce(&mut Sequence)) {
        let mut sequence = self.sequence(id);
        change(&mut sequence);
        sequence.version += 1;
        self.save_sequence(sequence);
    }

    fn store(&mut self, descriptor: ObjectDescriptor) {
        self.context.catalog = Arc::new(self.context.catalog.with(descriptor));
    }

    /// Whether the grid has reached the feature level that added schemas, comments and other catalog descriptors.
    fn allows_descriptors(&self) -> bool {
        self.context.database.feature_level() >= Feature::Descriptors.level()
    }

    /// Whether every instance of the grid supports a feature.
    fn allows(&self, feature: Feature) -> bool {
        self.context.database.feature_level() >= feature.level()
    }

    /// Fails with 0A000 unless `allows_descriptors` is true. `feature` names the SQL feature in the message.
    fn require_descriptors(&self, feature: &str) -> Result<(), Error> {
        self.require_level(Feature::Descriptors.level(), feature)
    }

    /// Fails with 0A000 if the grid's feature level is below `needed`.
    fn require_level(&self, needed: u32, feature: &str) -> Result<(), Error> {
        let level = self.context.database.feature_level();
        if level >= needed {
            return Ok(());
        }
        let message = format!(
            "{feature} needs feature level {needed}, and this grid works at level {level} until its upgrade \
             is finalized"
        );
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("quorate-admin gridUpgrade"))
    }

    /// Replaces the transaction's catalog with the edited one.
    async fn publish(&mut self) -> Result<(), Error> {
        if std::mem::replace(&mut self.published_stamp, self.context.catalog.stamp()) == self.published_stamp {
            return Ok(());
        }
        let catalog = self.catalog();
        self.transaction.catalog().alter(catalog).await
    }

    async fn rows_with_writers_blocked(&mut self, table: &Table) -> Result<TableRows, Error> {
        self.block_writers(table).await?;
        Ok(TableRows::new(Access::whole_rows(Arc::new(table.clone()))))
    }

    async fn block_writers(&mut self, table: &Table) -> Result<(), Error> {
        // The transaction needs the new catalog to name the constraint in a duplicate key error. Publishing now also
        // makes a definition that the grid cannot store fail before writers are blocked.
        self.publish().await?;
        self.transaction.table_locks().block_writers(table).await
    }

    /// A read-only transaction that cannot conflict with writers. `None` unless the statement is alone in its
    /// transaction, because the snapshot would miss the uncommitted changes of earlier statements.
    fn snapshot(&self) -> Result<Option<Box<dyn Transaction>>, Error> {
        let mut snapshot =
            self.single_statement.then(|| self.context.database.begin(&TransactionOptions::default())).transpose()?;
        snapshot.iter_mut().for_each(|snapshot| snapshot.statement().declare(Declarations::read_only_block()));
        Ok(snapshot)
    }

    /// As [`Self::snapshot`], but also available in a transaction block that has changed neither rows nor this table so
    /// far.
    async fn snapshot_of(&mut self, table: u32) -> Result<Option<Box<dyn Transaction>>, Error> {
        if self.single_statement || self.transaction.has_written() {
            return self.snapshot();
        }
        let mut snapshot = self.context.database.begin(&TransactionOptions::default())?;
        snapshot.statement().declare(Declarations::read_only_block());
        let committed = current_catalog(&mut *snapshot).await?;
        Ok((committed.table_by_id(table) == self.context.catalog.table_by_id(table)).then_some(snapshot))
    }

    fn notice(&mut self, code: &'static str, message: String) {
        self.notices.push(Notice { severity: "NOTICE", code, message: message.into(), hint: None });
    }

    /// Sends a notice that a clause or statement was skipped because it only tunes PostgreSQL.
    fn notice_ignored(&mut self, feature: &str) {
        self.notice("00000", format!("{feature} has no effect, and is not kept"));
    }

    /// Turns the error for a missing object into a notice, if the statement has IF EXISTS.
    fn if_exists<T>(&mut self, has_clause: bool, found: Result<T, Error>) -> Result<Option<T>, Error> {
        match found {
            Err(error) if has_clause && error.code != SqlState::INSUFFICIENT_PRIVILEGE => {
                self.notice("00000", format!("{}, skipping", error.message));
                Ok(None)
            }
            found => found.map(Some),
        }
    }
}
