//! CREATE TABLE (LIKE …). Turns the source's columns, constraints and indexes into definitions, as if the statement had
//! listed them.

use std::collections::BTreeMap;

use crate::catalog::{Column, Constraint, Index, IndexKey, Part, Role, Table};
use crate::error::Error;
use crate::exec::ddl::Editor;
use crate::parse::ddl::{
    ColumnDefinition, ConstraintDefinition, CreateTable, IndexDefinition, IndexElement, Indexed, Like, LikeOption,
    Rule, SequenceOptions, ValueSource,
};
use crate::parse::privileges::Privileges;
use crate::parse::type_references;

/// Each LIKE clause with the table that it names.
type Sources<'c> = Vec<(&'c Like, Table)>;

impl Editor<'_> {
    /// All columns of a new table, with the copied ones in the places of their LIKE clauses.
    pub(super) fn expand_likes<'c>(
        &self,
        create: &'c CreateTable,
    ) -> Result<(Vec<ColumnDefinition>, Sources<'c>), Error> {
        let (mut columns, mut sources, mut written) = (Vec::new(), Vec::new(), 0);
        for like in &create.likes {
            let source = self.table(self.find_table_or_view(&like.source)?);
            self.require_on_table(&source, Privileges::SELECT)?;
            columns.extend_from_slice(&create.columns[written..like.columns_before]);
            written = like.columns_before;
            columns.extend(source.columns.iter().map(|column| ColumnDefinition {
                name: column.name.clone(),
                position: None,
                ty: column.domain.map_or_else(|| column.ty.clone(), type_references::by_oid),
                collation: column.collation.as_deref().map(str::to_owned),
                not_null: column.not_null,
                value_source: self.copied_default(like, &source, column),
            }));
            sources.push((like, source));
        }
        columns.extend_from_slice(&create.columns[written..]);
        Ok((columns, sources))
    }

    fn copied_default(&self, like: &Like, source: &Table, column: &Column) -> Option<ValueSource> {
        let text = self.with_session_names(column.default.as_ref()?);
        let (option, value_source) = match column.generated {
            None => (LikeOption::Defaults, ValueSource::Default(text)),
            Some(kind) if column.is_identity() => {
                let sequence = self.context.catalog.sequence_of(source, column)?;
                let options = SequenceOptions {
                    increment: Some(sequence.params.increment),
                    min: Some(Some(sequence.params.min)),
                    max: Some(Some(sequence.params.max)),
                    start: Some(sequence.start),
                    cache: Some(sequence.params.cache),
                    cycle: Some(sequence.params.cycle),
                    ..Default::default()
                };
                (LikeOption::Identity, ValueSource::Identity(kind, Box::new(options)))
            }
            Some(_) => (LikeOption::Generated, ValueSource::Stored(text)),
        };
        like.included.contains(&option).then_some(value_source)
    }

    /// Rewrites the names in a stored expression for this session's search path.
    fn with_session_names(&self, text: &str) -> String {
        self.context.binder().with_visible_names(text)
    }

    pub(super) async fn copy_parts(&mut self, id: u32, like: &Like, source: &Table) -> Result<(), Error> {
        let (table, mut copies) = (self.table(id), Vec::new());
        for column in &source.columns {
            copies.push((Part::Column(column.id), Part::Column(table.columns[table.find_column(&column.name)?].id)));
        }
        for check in source.checks.iter().filter(|_| like.included.contains(&LikeOption::Constraints)) {
            let (name, rule) = (Some(check.name.clone()), Rule::Check(self.with_session_names(&check.expression)));
            let (is_private, is_unenforced) =
                (source.inheritance.private_checks.contains(&check.id), check.is_unenforced);
            let definition = ConstraintDefinition {
                is_no_inherit: is_private,
                is_unenforced,
                ..ConstraintDefinition::plain(name, rule)
            };
            self.add_constraint(id, &definition).await?;
            let copy = self.table(id).find_constraint(&check.name)?.id();
            copies.push((Part::Constraint(check.id), Part::Constraint(copy)));
        }
        let mut placements = BTreeMap::new();
        let indexes: Vec<_> = source.visible_indexes().filter(|index| !index.building).collect();
        for index in indexes.into_iter().filter(|_| like.included.contains(&LikeOption::Indexes)) {
            let before: Vec<u32> = self.table(id).visible_indexes().map(|index| index.id).collect();
            self.copy_index(id, source, &index).await?;
            if let Some(copy) = self.table(id).visible_indexes().find(|index| !before.contains(&index.id)) {
                placements.extend(index.placement.map(|placement| (copy.id, placement)));
                copies.push((Part::Index(index.id), Part::Index(copy.id)));
                copies.push((
                    Part::Constraint(Constraint::Key(index).id()),
                    Part::Constraint(Constraint::Key(copy).id()),
                ));
            }
        }
        // As in ALTER INDEX, an index of a temporary or partitioned table has no placement. The new index is empty, so
        // no entries have to move.
        if !placements.is_empty() && !table.is_temporary() && !table.is_partitioned() {
            let set_placement =
                |index: &mut Index| index.placement = placements.get(&index.id).copied().or(index.placement);
            self.edit(id, |table| table.indexes.iter_mut().for_each(set_placement))?;
        }
        if !like.included.contains(&LikeOption::Comments) {
            return Ok(());
        }
        let comments = copies.into_iter().filter_map(|(from, to)| Some((to, source.comments.get(&from)?.clone())));
        self.edit(id, |table| table.comments.extend(comments))
    }

    async fn copy_index(&mut self, id: u32, source: &Table, index: &Index) -> Result<(), Error> {
        let name_of = |column: usize| (source.column_by_id(column).name.clone(), None);
        let element = |key: &IndexKey| IndexElement {
            indexed: match &key.indexed {
                Indexed::Column(column) => Indexed::Column(name_of(*column).0),
                Indexed::Expression(text) => Indexed::Expression(self.with_session_names(text)),
            },
            collation: key.order.written.clone(),
            class: key.class.clone(),
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        let definition = IndexDefinition {
            method: index.method.clone(),
            unique: index.unique,
            nulls_not_distinct: index.nulls_not_distinct,
            global: index.global,
            keys: index.written_order().into_iter().map(|i| &index.keys[i]).map(element).collect(),
            include: index.include.iter().copied().map(name_of).collect(),
            predicate: index.predicate.as_deref().map(|text| self.with_session_names(text)),
        };
        let rule = match index.role {
            Role::Primary => {
                let columns = index.keys.iter().filter_map(IndexKey::column).map(name_of).collect();
                Rule::PrimaryKey { columns, include: Vec::new() }
            }
            Role::Exclusion if index.temporal_role.is_some() => {
                Rule::TemporalKey { is_primary: index.declared_role() == Role::Primary, index: definition }
            }
            Role::Exclusion => {
                let operators = index.written_order().into_iter().map(|i| index.exclusion[i].symbol.clone());
                Rule::Exclude(definition, operators.collect())
            }
            Role::Unique => Rule::Unique(definition),
            Role::Plain | Role::Anchor => {
                let table = self.table(id);
                let copy = self.new_index(&table, None, Role::Plain, &definition).await?;
                return self.add_index(table, copy).await;
            }
        };
        self.add_constraint(
            id,
            &ConstraintDefinition { timing: index.timing, ..ConstraintDefinition::plain(None, rule) },
        )
        .await
    }
}
