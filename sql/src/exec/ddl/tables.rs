//! CREATE TABLE, ALTER TABLE and TRUNCATE, and the order in which their clauses are applied.

mod like;
mod storage_options;

use quorate_levels::Feature;

use super::Editor;
use super::typed_tables::check_typed_table;
use super::views::check_operation;
use crate::catalog::{Distribution, Index, Table};
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::{
    AlterOperation, ColumnChange, ConstraintDefinition, CreateTable, DistributeBy, OnCommit, PartitionAction, Rule,
    SequenceOptions, ValueSource,
};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::storage::changes::{self, Entry};

/// Keys are created before the foreign keys that may reference them.
fn constraint_order(constraint: &ConstraintDefinition) -> u8 {
    match constraint.rule {
        Rule::PrimaryKey { .. } | Rule::PrimaryKeyUsingIndex(_) | Rule::TemporalKey { .. } => 1,
        Rule::Unique(_) | Rule::UniqueUsingIndex(_) | Rule::Exclude(..) | Rule::Check(_) | Rule::NotNull(_) => 2,
        Rule::ForeignKey(_) => 3,
    }
}

impl Editor<'_> {
    pub(super) async fn create_table(&mut self, create: &CreateTable) -> Result<(), Error> {
        let Some(schema) = self.schema_for_new(&create.name, create.if_not_exists)? else { return Ok(()) };
        self.require_unused_type_name(&schema, &create.name.name)?;
        let (mut definitions, likes) = self.expand_likes(create)?;
        let mut parent = None;
        if let Some(of) = &create.partition_of {
            definitions = self.partition_columns(parent.insert(self.find_parent(&of.parent)?), &of.columns)?;
        }
        if let Some(name) = &create.of_type {
            definitions = self.partition_columns(&self.type_for_table(name)?.shape, &create.columns)?;
        }
        let (parents, local_columns) =
            (self.find_parents(create)?, Vec::from_iter(definitions.iter().map(|it| it.name.clone())));
        if !parents.is_empty() {
            definitions = self.merge_columns(&parents, definitions)?;
        }
        let id = self.transaction.catalog().new_storage_id().await?;
        (self.created, self.single_statement) = (Some(id), false);
        let acl = self.new_acl(ObjectKind::Table, Some(&schema));
        let mut table = Table { acl, schema, ..Table::new(id, &create.name.name) };
        table.home = parent.as_ref().map_or_else(|| self.default_home(&table), |parent| parent.home);
        table.is_pinned = parent.as_ref().is_some_and(|parent| parent.is_pinned);
        table.is_unlogged = create.is_unlogged && self.allows_descriptors();
        if self.allows_descriptors() && create.partition_by.is_none() {
            storage_options::change_options(&mut table.options, &create.options);
        }
        match create.on_commit {
            Some(_) if !table.is_temporary() => {
                let message = "ON COMMIT can only be used on temporary tables";
                return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
            }
            Some(action) => self.context.session_state.temporary.set_on_commit(id, action),
            None => {}
        }
        definitions.iter().try_for_each(|column| self.append_column(&mut table, column))?;
        // A default may name the sequence of a later column.
        let mut columns: Vec<_> = definitions.iter().enumerate().collect();
        columns.sort_by_key(|(_, column)| matches!(column.value_source, Some(ValueSource::Default(_))));
        for (position, column) in columns {
            self.set_default_or_generated(&mut table, position, column.value_source.as_ref()).await?;
        }
        self.check_column_expressions(&table)?;
        if let Some(by) = &create.partition_by {
            self.set_partition_key(&mut table, by)?;
        }
        self.save(table)?;
        if let Some(name) = &create.of_type {
            self.set_type_of_table(id, Some(name))?;
        }
        if let Some((parent, of)) = parent.as_ref().zip(create.partition_of.as_ref()) {
            Box::pin(self.attach(parent.id, id, &of.bound)).await?;
        }
        for (like, source) in &likes {
            Box::pin(self.copy_parts(id, like, source)).await?;
        }
        self.add_constraints(id, &create.constraints).await?;
        if !parents.is_empty() {
            Box::pin(self.inherit_at_creation(id, &parents, &local_columns)).await?;
        }
        let mut table = self.table(id);
        let mut home = None;
        let distribution = match &create.distribute_by {
            // A new partition has the columns of its parent in the same positions.
            None => match parent.filter(|parent| parent.distribution != Distribution::RowId) {
                Some(parent) if parent.hash_columns().iter().all(|it| table.key_columns().contains(it)) => {
                    return self.save(Table { distribution: parent.distribution, ..table });
                }
                _ => return Ok(()),
            },
            Some(DistributeBy::Reference(_)) if table.is_partitioned() || parent.is_some() => {
                let hint = "Use DISTRIBUTE BY HASH with the columns of the foreign key.";
                return Err(Error::unsupported("DISTRIBUTE BY REFERENCE for a partitioned table or a partition", hint));
            }
            Some(DistributeBy::Duplicate) => Distribution::Duplicate,
            Some(DistributeBy::Home(slot)) => {
                home = self.explicit_home(&table, *slot)?;
                table.distribution.clone()
            }
            Some(DistributeBy::Hash(columns)) => Distribution::Hash(table.distribution_columns(columns)?),
            Some(DistributeBy::Reference(name)) => {
                let columns;
                (columns, home) = self.distribute_by_reference(&mut table, name.as_deref()).await?;
                Distribution::Hash(columns)
            }
        };
        self.pin_to(&mut table, distribution);
        table.home = home;
        self.save(table)
    }

    pub(super) async fn add_constraints(
        &mut self,
        table: u32,
        constraints: &[ConstraintDefinition],
    ) -> Result<(), Error> {
        let mut constraints: Vec<_> = constraints.iter().collect();
        constraints.sort_by_key(|constraint| constraint_order(constraint));
        for constraint in constraints {
            if let Rule::ForeignKey(key) = &constraint.rule {
                let referenced = self.table(self.find_table(&key.parent)?);
                if referenced.is_partitioned() {
                    self.require_level(
                        Feature::PartitionedReferences.level(),
                        "a foreign key that references a partitioned table",
                    )?;
                }
                self.check_lifetimes(&self.table(table), &referenced)?;
            }
            Box::pin(self.add_constraint(table, constraint)).await?;
        }
        Ok(())
    }

    /// The rows of a foreign key's parent must be visible to the same sessions as the child's, and last as long.
    fn check_lifetimes(&self, child: &Table, parent: &Table) -> Result<(), Error> {
        if child.is_temporary() != parent.is_temporary() || (parent.is_unlogged && !child.is_unlogged) {
            let kind = if child.is_temporary() { "temporary" } else { "permanent" };
            let message = format!("constraints on {kind} tables may reference only {kind} tables");
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        let on_commit = |table: &Table| self.context.session_state.temporary.on_commit(table.id);
        if on_commit(parent) == OnCommit::DeleteRows && on_commit(child) == OnCommit::PreserveRows {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "unsupported ON COMMIT and foreign key combination",
            )
            .with_detail(format!(
                "Table \"{}\" references \"{}\", but they do not have the same ON COMMIT setting.",
                child.name, parent.name
            )));
        }
        Ok(())
    }

    /// DISTRIBUTE BY REFERENCE. Returns the foreign key columns that reference the parent's distribution key, and the
    /// parent's home slot. The columns become part of the row key, and a primary key that lacks them becomes a global
    /// index.
    pub(super) async fn distribute_by_reference(
        &mut self,
        table: &mut Table,
        name: Option<&str>,
    ) -> Result<(Vec<usize>, Option<u16>), Error> {
        let refusal = |needs: &str| {
            Error::new(SqlState::INVALID_TABLE_DEFINITION, format!("DISTRIBUTE BY REFERENCE needs {needs}"))
        };
        let keys: Vec<_> = table
            .foreign_keys
            .iter()
            .filter(|key| key.parent != table.id && name.is_none_or(|name| key.name == name))
            .collect();
        let [key] = keys[..] else {
            return Err(
                refusal("one foreign key to another table").with_hint("Name it: DISTRIBUTE BY REFERENCE (constraint).")
            );
        };
        let parent = self.table(key.parent);
        let own = |hashed: &usize| {
            Some(table.position(key.columns[key.referenced.iter().position(|id| *id == parent.columns[*hashed].id)?]))
        };
        let hash: Option<Vec<usize>> = parent.hash_columns().iter().map(own).collect();
        let hash = hash.filter(|hash| !hash.is_empty()).ok_or_else(|| {
            refusal("a foreign key that references all hash distribution columns of the parent table")
        })?;
        if hash.iter().any(|column| !table.columns[*column].not_null) {
            return Err(refusal("a foreign key whose columns are NOT NULL"));
        }
        if table.primary_key.is_none() {
            return Err(refusal("a primary key"));
        }
        self.extend_row_key(table, &hash).await.map(|()| (hash, parent.home))
    }

    /// Adds to the row key the distribution columns that the primary key lacks.
    pub(super) async fn extend_row_key(&mut self, table: &mut Table, hash: &[usize]) -> Result<(), Error> {
        let (Some(declared), Some(key)) = (table.row_index(), &mut table.primary_key) else { return Ok(()) };
        let lacking: Vec<usize> = hash.iter().copied().filter(|column| !key.columns.contains(column)).collect();
        if !lacking.is_empty() {
            key.columns.splice(0..0, lacking);
            if table.indexes.iter().any(|index| index.role == crate::catalog::Role::Primary) {
                return Ok(());
            }
            // The declared primary key now needs its own index. A self-referencing foreign key may have given the table
            // an *anchor* index, a hidden copy of the row keys. That index already has the right entries.
            let id = match table.indexes.iter().position(|index| index.role == crate::catalog::Role::Anchor) {
                Some(anchor) => table.indexes.remove(anchor).id,
                None => self.transaction.catalog().new_storage_id().await?,
            };
            table.indexes.insert(0, Index { id, storage_id: id, ..declared });
        }
        Ok(())
    }

    pub(super) async fn alter_table(
        &mut self,
        name: &TableName,
        if_exists: bool,
        operations: &[AlterOperation],
    ) -> Result<(), Error> {
        self.refuse_system_table(name)?;
        if self.if_exists(if_exists, self.find(name))?.is_none() {
            return Ok(());
        }
        let rewritten = self.not_null_constraints_as_columns(name, operations);
        let operations = rewritten.as_deref().unwrap_or(operations);
        let (only, operations) = match operations {
            [AlterOperation::Partition(PartitionAction::Only), rest @ ..] => (true, rest),
            [AlterOperation::Partition(action)] => return Box::pin(self.partition_action(name, action)).await,
            [AlterOperation::DistributeIndex(by)] => return Box::pin(self.distribute_index(name, by.as_ref())).await,
            _ => (false, operations),
        };
        // Storage options are also accepted for indexes and sequences, but are ignored there.
        let is_ignored = |operation: &AlterOperation| match operation {
            AlterOperation::SetOptions(_) => self.find_table_or_view(name).is_err(),
            other => matches!(other, AlterOperation::Ignored { column: None }),
        };
        if operations.iter().all(is_ignored) {
            return Ok(());
        }
        let table = self.table(self.find_table_or_view(name)?);
        operations.iter().try_for_each(|operation| check_typed_table(&table, operation))?;
        self.alter_table_by_id(table.id, operations, only).await
    }

    pub(super) async fn alter_table_by_id(
        &mut self,
        id: u32,
        operations: &[AlterOperation],
        only: bool,
    ) -> Result<(), Error> {
        let table = self.table(id);
        let changes_type = operations.iter().any(|operation| matches!(operation, AlterOperation::OfType(Some(_))));
        if changes_type && operations.len() > 1 {
            return Err(Error::unsupported("OF combined with other actions", "Run it as a separate statement."));
        }
        operations.iter().try_for_each(|operation| check_operation(&table, operation))?;
        operations.iter().try_for_each(|operation| self.check_partition_tree(&table, operation, only))?;
        operations.iter().try_for_each(|operation| self.check_allowed_with_children(&table, operation, only))?;
        self.single_statement &= !table.is_partitioned()
            && (!table.has_children() || matches!(operations, [AlterOperation::Distribute(_)]))
            && matches!(
                operations,
                [AlterOperation::AlterType(_)
                    | AlterOperation::AddConstraint(_)
                    | AlterOperation::Distribute(_)
                    | AlterOperation::ValidateConstraint(_)]
            );
        let retypes = operations.iter().any(|operation| matches!(operation, AlterOperation::AlterType(_)));
        // PostgreSQL's order: drops, all type changes together, columns, new constraints, and changes of constraints.
        let pass_of = |operation: &AlterOperation| match operation {
            AlterOperation::DropConstraint { .. } | AlterOperation::AlterType(_) => 0,
            AlterOperation::AlterColumn(
                _,
                ColumnChange::Default(None)
                | ColumnChange::NotNull(false)
                | ColumnChange::DropIdentity { .. }
                | ColumnChange::DropExpression { .. },
            ) if retypes => 0,
            AlterOperation::AlterConstraint { .. }
            | AlterOperation::ValidateConstraint(_)
            | AlterOperation::Distribute(_) => 2,
            _ => 1,
        };
        for pass in 0..3 {
            let operations = operations.iter().filter(|operation| pass_of(operation) == pass).collect();
            if table.has_children() {
                Box::pin(self.alter_with_children(id, operations, only)).await?;
                continue;
            }
            match only || table.partitions().is_empty() {
                true => self.alter_in_one_pass(id, operations).await?,
                false => Box::pin(self.alter_with_partitions(id, operations)).await?,
            }
        }
        Ok(())
    }

    /// Runs one pass of ALTER TABLE on a partitioned table, and repeats its column changes in all its partitions.
    async fn alter_with_partitions(&mut self, id: u32, operations: Vec<&AlterOperation>) -> Result<(), Error> {
        let (catalog, mut old) = (self.catalog(), self.table(id));
        let partitions = catalog.descendants_of(&old);
        let require_owner =
            |editor: &Self, partition: &Table| editor.rights.require_owner(&partition.acl, "table", &partition.name);
        // The partitions drop their columns first, because their defaults may use a sequence that is dropped with the
        // parent's column.
        for operation in &operations {
            if let AlterOperation::DropColumn { name, cascade, .. } = operation
                && let Some(position) = old.column(name)
            {
                old.columns.remove(position);
                for partition in partitions.iter().rev() {
                    require_owner(self, partition)?;
                    self.drop_column(partition.id, name, *cascade).await?;
                }
            }
        }
        self.alter_in_one_pass(id, operations.clone()).await?;
        let inherited = Vec::from_iter(operations.iter().filter_map(|it| self.inherited_operation(&old, it)));
        for partition in partitions.iter().filter(|_| !inherited.is_empty()) {
            require_owner(self, partition)?;
            self.alter_in_one_pass(partition.id, inherited.iter().collect()).await?;
        }
        Ok(())
    }

    pub(super) async fn alter_in_one_pass(&mut self, id: u32, operations: Vec<&AlterOperation>) -> Result<(), Error> {
        let (mut types, mut added) = (Vec::new(), Vec::new());
        for operation in operations {
            match operation {
                AlterOperation::AddColumn { column, constraints, if_not_exists } => {
                    if self.add_column(id, column, *if_not_exists).await? {
                        added.extend_from_slice(constraints);
                    }
                }
                AlterOperation::DropColumn { name, if_exists, cascade } => {
                    if self.if_exists(*if_exists, self.table(id).find_column(name))?.is_some() {
                        self.drop_column(id, name, *cascade).await?;
                    }
                }
                AlterOperation::AlterColumn(name, change) => self.alter_column(id, name, change).await?,
                AlterOperation::AddConstraint(constraint) => added.push(constraint.clone()),
                AlterOperation::AlterType(change) => types.push(change.clone()),
                AlterOperation::DropConstraint { name, if_exists, cascade } => {
                    self.drop_constraint(id, name, *if_exists, *cascade).await?
                }
                AlterOperation::RenameConstraint { from, to } => self.rename_constraint(id, from, to)?,
                AlterOperation::AlterConstraint { name, timing, is_enforced } => {
                    let table = self.table(id);
                    if is_enforced.is_some() && table.inherited_from(table.find_constraint(name)?.id()).is_some() {
                        let message = format!("cannot alter constraint \"{name}\" on relation \"{}\"", table.name);
                        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                            .with_hint("You may alter the constraint it derives from instead."));
                    }
                    Box::pin(self.alter_foreign_key(id, name, *timing, *is_enforced)).await?
                }
                AlterOperation::ValidateConstraint(name) => self.validate_constraint(id, name).await?,
                AlterOperation::SetTriggerState(selection, state) => self.set_trigger_state(id, selection, *state)?,
                AlterOperation::EnableRowSecurity(value) => {
                    self.set_row_security(id, |it| &mut it.row_security, *value)?
                }
                AlterOperation::ForceRowSecurity(value) => {
                    self.set_row_security(id, |it| &mut it.forces_row_security, *value)?
                }
                AlterOperation::ReplicaIdentity(identity) => self.set_replica_identity(id, identity)?,
                AlterOperation::SetViewOptions(options) => self.set_view_options(id, options)?,
                AlterOperation::SetOptions(options) => self.set_options(id, options)?,
                AlterOperation::Distribute(by) => Box::pin(self.distribute(id, by.as_ref())).await?,
                AlterOperation::SetUnlogged(value) => self.set_unlogged(id, *value)?,
                AlterOperation::SetColumnOptions(name, options) => self.set_column_options(id, name, options)?,
                AlterOperation::Inherit(parent) => self.add_parent(id, parent)?,
                AlterOperation::NoInherit(parent) => self.remove_parent(id, parent)?,
                AlterOperation::OfType(name) => self.set_type_of_table(id, name.as_ref())?,
                AlterOperation::ClusterOn(name) => {
                    let table = self.table(id);
                    if table.visible_indexes().all(|index| index.name != *name) {
                        let message = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
                        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
                    }
                    self.notice_ignored("CLUSTER ON");
                }
                AlterOperation::Ignored { column: Some(name) } => drop(self.table(id).find_column(name)?),
                AlterOperation::Ignored { column: None }
                | AlterOperation::Partition(_)
                | AlterOperation::DistributeIndex(_) => {}
            }
        }
        if !types.is_empty() {
            self.change_types(id, &types).await?;
        }
        self.add_constraints(id, &added).await
    }

    pub(super) async fn truncate(
        &mut self,
        names: &[TableName],
        only: &[usize],
        restart_identity: bool,
        cascade: bool,
    ) -> Result<(), Error> {
        let catalog = self.catalog();
        let mut ids = names.iter().map(|name| self.find_table(name)).collect::<Result<Vec<_>, _>>()?;
        if only.iter().any(|i| self.table(ids[*i]).is_partitioned()) {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, "cannot truncate only a partitioned table")
                .with_hint("Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly."));
        }
        // The TRUNCATE privilege on a table also covers its partitions and child tables.
        let (mut done, mut visited, mut covered) = (0, 0, Vec::new());
        let with_children = (0..names.len()).filter(|i| !only.contains(i)).filter_map(|i| catalog.table_by_id(ids[i]));
        for child_table in Vec::from_iter(with_children.flat_map(|table| catalog.child_tables_of(table))) {
            if !ids.contains(&child_table.id) {
                ids.push(child_table.id);
                covered.push(child_table.id);
            }
        }
        while let Some(id) = ids.get(done) {
            let mut table = self.table(*id);
            if !covered.contains(id) {
                self.require_on_table(&table, Privileges::TRUNCATE)?;
            }
            let unvisited = Vec::from_iter(ids[visited..].iter().filter_map(|id| catalog.table_by_id(*id)));
            for partition in unvisited.into_iter().flat_map(|table| catalog.descendants_of(table)) {
                if !ids.contains(&partition.id) {
                    ids.push(partition.id);
                    covered.push(partition.id);
                }
            }
            visited = ids.len();
            for link in catalog.links_to(&table)? {
                let child = &link.child.name;
                if ids.contains(&link.child.id) || (link.key.is_unenforced && !cascade) {
                    continue;
                }
                if !cascade {
                    let message = "cannot truncate a table referenced in a foreign key constraint";
                    return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_detail(format!("Table \"{child}\" references \"{}\".", table.name))
                        .with_hint(format!(
                            "Truncate table \"{child}\" at the same time, or use TRUNCATE ... CASCADE."
                        )));
                }
                self.notice("00000", format!("truncate cascades to table \"{child}\""));
                ids.push(link.child.id);
            }
            self.context.session_state.temporary.use_temporary_ids(table.is_temporary());
            self.renew_storage(&mut table).await?;
            self.save(table)?;
            done += 1;
        }
        let tables = Vec::from_iter(ids.iter().copied().filter(|id| self.table(*id).is_captured));
        if !tables.is_empty() {
            changes::append(self.transaction, &Entry::Truncate { tables, cascade, restart_identity }).await?;
        }
        if restart_identity {
            let owned: Vec<_> = ids.iter().flat_map(|id| catalog.owned_sequences(*id)).collect();
            for sequence in owned {
                self.rights.require_owner(&sequence.acl, "sequence", &sequence.name)?;
                self.alter_sequence(sequence.id, &SequenceOptions { restart: Some(None), ..Default::default() })
                    .await?;
            }
        }
        Ok(())
    }
}
