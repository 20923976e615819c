//! Creates indexes and fills them.

use std::sync::Arc;

use quorate_levels::Feature;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::Editor;
use crate::bind::name_scope::Clause;
use crate::catalog::{Index, IndexKey, Role, Table, TermKind, check_key_types};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::dml::exclusion::Exclusion;
use crate::exec::maintenance::disk_space::require_space;
use crate::exec::maintenance::index_build::{ExternalSort, replacement};
use crate::exec::maintenance::old_rows::reword_for_existing_row;
use crate::exec::query::source::FoundRow;
use crate::logical::expression::Scope;
use crate::logical::target::BoundIndex;
use crate::parse::TableName;
use crate::parse::ddl::{AccessMethod, IndexDefinition, IndexElement, Indexed, Timing};
use crate::physical::access::Access;
use crate::statistics::IndexCommand;
use crate::storage::{Isolation, Placement, Scan};
use crate::types::Type;
use crate::virtual_tables::operator_class_name;

/// A table with fewer rows is indexed within the statement. That blocks writers for less time than the second catalog
/// change of an online build would.
const SMALL_TABLE: usize = 500;

/// A checksum of index entries that does not depend on their order.
#[derive(Default, PartialEq)]
struct EntryChecksum(u128);

impl EntryChecksum {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_add(xxh3_128_with_seed(key, xxh3_64(value)));
    }
}

/// The notice to send if an index is stored differently than in PostgreSQL, for example a GiST index as a B-tree.
fn substitute_method_notice(index: &Index) -> Option<String> {
    let served = match index.method.kind {
        method if method.is_for_vectors() => "stores nothing: searches are exact, and scan the table",
        _ if index.stores_nothing() => "stores nothing: its definition is kept, and queries scan the table",
        AccessMethod::Btree | AccessMethod::Gin => return None,
        _ if index.is_inverted() => "is stored as an inverted index, like a GIN index",
        _ => "is stored as a B-tree",
    };
    Some(format!("{} index \"{}\" {served}", index.method.kind.name(), index.name))
}

/// Refuses the clauses that the index's access method does not support.
fn check_method(index: &Index) -> Result<(), Error> {
    use AccessMethod::{Btree, Gist, Hash, SpGist};
    let method = index.method.kind;
    let clauses = [
        (index.unique, "unique indexes"),
        (index.global, "global indexes"),
        (!index.include.is_empty() && !matches!(method, Gist | SpGist), "included columns"),
        (index.keys.len() > 1 && (matches!(method, Hash | SpGist) || method.is_for_vectors()), "multicolumn indexes"),
        (index.keys.iter().any(|part| part.descending), "ASC/DESC options"),
        (index.keys.iter().any(|part| part.nulls_first), "NULLS FIRST/LAST options"),
    ];
    match clauses.into_iter().find(|(is_used, _)| *is_used && method != Btree) {
        Some((_, clause)) => {
            let message = format!("access method \"{}\" does not support {clause}", method.name());
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
        None => Ok(()),
    }
}

impl Editor<'_> {
    pub(super) async fn create_index(
        &mut self,
        table: &TableName,
        name: Option<&str>,
        if_not_exists: bool,
        definition: &IndexDefinition,
    ) -> Result<(), Error> {
        let table = self.table(self.find_stored_table(table)?);
        let index = self.new_index(&table, name, Role::Plain, definition).await?;
        if self.is_name_available(&table.schema, &index.name, if_not_exists)? {
            if let Some(message) = substitute_method_notice(&index) {
                self.notice("00000", message);
            }
            self.add_index(table, index).await
        } else {
            Ok(())
        }
    }

    pub(super) async fn new_index(
        &mut self,
        table: &Table,
        name: Option<&str>,
        role: Role,
        definition: &IndexDefinition,
    ) -> Result<Index, Error> {
        let id = self.transaction.catalog().new_storage_id().await?;
        let column = |name: &str| table.find_column(name).map(|position| table.columns[position].id);
        let to_store = |text: &str| self.context.binder().to_store(table, Clause::Index, text);
        let part = |IndexElement { indexed, collation, class, descending, nulls_first }: IndexElement| {
            let indexed = match indexed {
                Indexed::Column(name) => Indexed::Column(column(&name)?),
                Indexed::Expression(text) => Indexed::Expression(to_store(&text)?),
            };
            Ok(IndexKey {
                indexed,
                ty: Type::Unknown,
                descending,
                nulls_first,
                class,
                order: self.declared_order(collation)?,
            })
        };
        let mut index = Index {
            id,
            storage_id: id,
            name: String::new(),
            role,
            unique: definition.unique,
            nulls_not_distinct: definition.nulls_not_distinct,
            timing: Timing::NotDeferrable,
            global: definition.global,
            keys: definition.keys.iter().cloned().map(part).collect::<Result<_, Error>>()?,
            include: definition.include.iter().map(|(name, _)| column(name)).collect::<Result<_, _>>()?,
            predicate: definition.predicate.as_deref().map(to_store).transpose()?,
            building: false,
            is_newer_than_snapshot: false,
            statistics: None,
            semantics: Default::default(),
            replaces: None,
            method: definition.method.clone(),
            exclusion: Vec::new(),
            temporal_role: None,
            placement: None,
            has_interval_keys: false,
        };
        index.renew_storage(id, self.semantics);
        let columns: Vec<String> = index.attributes(table).into_iter().map(|(name, _)| name).collect();
        let label = match role {
            Role::Unique => "key",
            Role::Exclusion => "excl",
            _ => "idx",
        };
        let default_name = || self.choose_name(table, &columns, label);
        let index = self.typed_index(table, Index { name: name.map_or_else(default_name, str::to_owned), ..index })?;
        Ok(self.with_current_keys(index))
    }

    /// An index that is about to get new storage, with the best form of keys that the feature level allows.
    pub(super) fn with_current_keys(&self, index: Index) -> Index {
        let is_allowed = self.context.database.feature_level() >= Feature::IntervalKeys.level();
        Index { has_interval_keys: is_allowed && index.suits_interval_keys(), ..index }
    }

    /// Checks an index against `table`, and resolves the types and collations of its keys.
    pub(super) fn typed_index(&self, table: &Table, mut index: Index) -> Result<Index, Error> {
        let mut binder = self.context.binder().for_table(table, Clause::Index);
        for part in &mut index.keys {
            part.ty = match &part.indexed {
                Indexed::Column(id) => table.layout[*id].clone(),
                Indexed::Expression(text) => binder.stored(text).and_then(|typed| binder.resolve_unknown(typed))?.ty,
            };
        }
        self.resolve_classes(&mut index)?;
        let is_ordered =
            index.method.kind == AccessMethod::Btree && index.role != Role::Exclusion && index.role != Role::Anchor;
        for part in &mut index.keys {
            let is_bytewise = part.class.as_ref().is_some_and(|class| class.contains("_pattern_ops"));
            part.order.collation =
                self.key_collation(table, &part.indexed, &part.order)?.filter(|_| is_ordered && !is_bytewise);
        }
        super::exclusions::check_operators(&index)?;
        // An inverted index splits the values of these columns into terms, so the values are never encoded as keys.
        let is_split =
            |part: &IndexKey| index.is_inverted() && matches!(index.term_kind(part), None | Some(TermKind::Lexemes));
        check_key_types(
            "an index",
            index.keys.iter().map(|part| if is_split(part) { &Type::Bytea } else { &part.ty }),
        )?;
        let bound = binder.bound_index(table, &index)?;
        for (what, expressions) in [("expression", &bound.keys[..]), ("predicate", bound.predicate.as_slice())] {
            if !index.semantics.apply(|| expressions.iter().all(|expr| expr.is_immutable())) {
                let message = format!("functions in index {what} must be marked IMMUTABLE");
                return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
        }
        Ok(index)
    }

    /// Checks an index against its access method, and clears default operator classes.
    fn resolve_classes(&self, index: &mut Index) -> Result<(), Error> {
        let class = |method, part: &IndexKey| match (method, &part.class) {
            (AccessMethod::Btree, Some(written)) => operator_class_name(written.clone(), &part.ty),
            (AccessMethod::Btree, None) => Ok(None),
            _ => self.context.catalog.stored_operator_class(method, part),
        };
        let classes = |index: &Index| {
            check_method(index)?;
            index.keys.iter().map(|part| class(index.method.kind, part)).collect::<Result<Vec<_>, Error>>()
        };
        // Released versions treat `USING hash` as btree, so every valid btree definition must stay valid with
        // `USING hash`.
        if index.method.kind == AccessMethod::Hash && (!self.allows_descriptors() || classes(index).is_err()) {
            index.method = Default::default();
        }
        let classes = classes(index)?;
        index.keys.iter_mut().zip(classes).for_each(|(part, class)| part.class = class);
        Ok(())
    }

    /// Saves a table with a new index, and fills the index or schedules its build.
    pub(super) async fn add_index(&mut self, mut table: Table, mut index: Index) -> Result<(), Error> {
        index.building =
            !index.is_checked_by_scan() && !index.stores_nothing() && self.should_build_online(&table).await?;
        table.indexes.push(index.clone());
        self.save(table.clone())?;
        if !index.building {
            return self.fill(&table, &index, IndexCommand::Create).await;
        }
        self.begin_build(table.id, index.id).await
    }

    /// Whether an online build is possible, and the table is large enough for one. The rows are counted at a separate
    /// snapshot, because correctness does not depend on the count.
    pub(super) async fn should_build_online(&mut self, table: &Table) -> Result<bool, Error> {
        let Some(mut snapshot) = self.snapshot()? else { return Ok(false) };
        let mut pages = Scan { limit: Some(SMALL_TABLE as u64), ..Scan::of_all(table, table.storage_id) }.pages();
        let mut rows = 0;
        while rows < SMALL_TABLE {
            match pages.next(&mut *snapshot).await {
                Ok(Some(page)) => rows += page.len(),
                Ok(None) => return Ok(false),
                // After a retryable error, assume that the table is busy, and build online.
                Err(error) if error.is_retryable() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Writes all entries of an empty index.
    async fn fill(&mut self, table: &Table, index: &Index, command: IndexCommand) -> Result<(), Error> {
        if self.created == Some(table.id) || index.stores_nothing() {
            return Ok(());
        }
        let filled = Box::pin(self.write_entries(table, index, command)).await;
        self.end_progress();
        filled.map_err(|error| reword_for_existing_row(table, error))
    }

    async fn write_entries(&mut self, table: &Table, index: &Index, command: IndexCommand) -> Result<(), Error> {
        let context = self.context.for_table(table, &self.context.catalog)?.into_owned();
        let bound = context.binder().bound_index(table, index)?;
        let (mut rows, mut sort) =
            (self.rows_with_writers_blocked(table).await?, ExternalSort::new(&self.context, usize::MAX));
        let entries = |found: FoundRow| bound.entries(table, &Scope::of(&context), &found.key, &found.row);
        let source = (&Arc::new(table.clone()), Placement::of_all(table));
        Box::pin(require_space(source, table, &entries, self.transaction)).await?;
        self.begin_progress(table, Some(command));
        let may_query_older_rows = self.context.settings.isolation() == Isolation::RepeatableRead
            && !self.single_statement
            && !table.is_temporary()
            && index.role != Role::Anchor;
        let mut checksum = may_query_older_rows.then(EntryChecksum::default);
        while let Some(page) = rows.next(self.transaction).await? {
            let (row_count, mut entry_count) = (page.len(), 0);
            for found in page {
                for entry in entries(found)? {
                    entry_count += 1;
                    checksum.iter_mut().for_each(|checksum| checksum.add(&entry.key, &entry.value));
                    sort.push(entry.placement, &entry.key, &entry.value, entry.exclusive);
                }
            }
            self.report_indexed(row_count, entry_count);
            self.spill_or_flush(&mut sort).await?;
        }
        self.write_sorted(&mut sort).await?;
        if checksum.is_some() && checksum != self.checksum_in_snapshot(table, &bound, &context).await? {
            self.edit(table.id, |table| {
                table.indexes.iter_mut().filter(|it| it.id == index.id).for_each(|it| it.is_newer_than_snapshot = true);
            })?;
        }
        if index.role == Role::Exclusion {
            return Exclusion::new(table, index, &self.context)?.check_all(self.transaction).await;
        }
        if index.timing == Timing::NotDeferrable {
            return Ok(());
        }
        let (mut pages, mut before) =
            (Scan { ordered: true, ..Scan::of_all(table, index.storage_id) }.pages(), Vec::new());
        while let Some(page) = pages.next(self.transaction).await? {
            for entry in page {
                if std::mem::replace(&mut before, index.values(&entry.key)?) == before && index.is_full_key(&before) {
                    return Err(table.duplicate_key(&entry.key));
                }
            }
        }
        Ok(())
    }

    /// The checksum of the entries of the rows that the transaction's queries see. `None` if one cannot be computed.
    async fn checksum_in_snapshot(
        &mut self,
        table: &Table,
        bound: &BoundIndex,
        context: &StatementContext,
    ) -> Result<Option<EntryChecksum>, Error> {
        let (access, mut checksum) = (Access::whole_rows(Arc::new(table.clone())), EntryChecksum::default());
        let mut pages = Scan { client: true, ..Scan::of_all(table, table.storage_id) }.pages();
        while let Some(page) = pages.next(self.transaction).await? {
            for stored in page {
                let entries = FoundRow::new(&access, stored)
                    .and_then(|found| bound.entries(table, &Scope::of(context), &found.key, &found.row));
                let Ok(entries) = entries else { return Ok(None) };
                entries.iter().for_each(|entry| checksum.add(&entry.key, &entry.value));
            }
        }
        Ok(Some(checksum))
    }

    /// REINDEX INDEX CONCURRENTLY. It builds a replacement online, unless the index was not built that way either.
    pub(super) async fn reindex_concurrently(&mut self, name: &TableName) -> Result<(), Error> {
        let catalog = self.catalog();
        let Some((table, old)) = catalog.index(self.find(name)?.1) else {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not an index", name.name)));
        };
        if table.is_partitioned() {
            let hint = "Rebuild the index of each partition.";
            return Err(Error::unsupported("REINDEX CONCURRENTLY for a partitioned index", hint));
        }
        if old.building || table.indexes.iter().any(|other| other.replaces == Some(old.id)) {
            return Err(Error::new(SqlState::OBJECT_IN_USE, format!("index \"{}\" is being built", old.name))
                .with_hint("Retry when the build no longer appears in pg_stat_progress_create_index."));
        }
        let new = self.with_current_keys(old.into_owned());
        let is_replaceable =
            matches!(new.role, Role::Plain | Role::Unique) && !new.is_checked_by_scan() && !new.stores_nothing();
        if !is_replaceable || !self.should_build_online(table).await? {
            return self.reindex(name).await;
        }
        let id = self.transaction.catalog().new_storage_id().await?;
        let new = replacement(new, id, self.semantics, table, &catalog);
        self.edit(table.id, |table| table.indexes.push(new))?;
        self.begin_build(table.id, id).await
    }

    /// REINDEX of one index, or of all of a table.
    pub(super) async fn reindex(&mut self, name: &TableName) -> Result<(), Error> {
        let catalog = self.catalog();
        let named = catalog.index(self.find(name)?.1);
        let id = named.as_ref().map_or_else(|| self.find_stored_table(name), |(table, _)| Ok(table.id))?;
        for (position, old) in self.table(id).indexes.into_iter().enumerate() {
            let is_named = |named: &Index| named.id == old.id || (named.is_row_index() && old.role == Role::Anchor);
            // Skip a replacement index that is being built online. It is listed in the table only until its build ends.
            if old.replaces.is_none() && named.as_ref().is_none_or(|(_, named)| is_named(named)) {
                let mut index = self.with_current_keys(Index { building: false, ..old });
                index.renew_storage(self.transaction.catalog().new_storage_id().await?, self.semantics);
                self.edit(id, |table| table.indexes[position] = index.clone())?;
                let table = self.table(id);
                self.fill(&table, &index, IndexCommand::Reindex(index.id)).await?;
            }
        }
        Ok(())
    }
}
