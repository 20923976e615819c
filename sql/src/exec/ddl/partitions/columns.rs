//! Keeps the columns of each partition the same as its parent's.

use super::{invalid_table, wrong_type};
use crate::catalog::{Column, Table};
use crate::error::{Error, SqlState};
use crate::exec::ddl::Editor;
use crate::parse::ddl::{AlterOperation, ColumnChange, ColumnDefinition, Indexed, ValueSource};
use crate::parse::type_references;

/// Fails unless `child` has exactly the columns of `parent`, in any order.
pub(super) fn require_same_columns(parent: &Table, child: &Table) -> Result<(), Error> {
    let mismatch = |message: String| Error::new(SqlState::DATATYPE_MISMATCH, message);
    if let Some(extra) = child.columns.iter().find(|column| parent.column(&column.name).is_none()) {
        let (table, column) = (&child.name, &extra.name);
        return Err(mismatch(format!(
            "table \"{table}\" contains column \"{column}\" not found in parent \"{}\"",
            parent.name
        ))
        .with_detail("The new partition may contain only the columns present in parent."));
    }
    require_parent_columns(parent, child)
}

/// Fails unless `child` has the columns of `parent`, in any order.
pub(in crate::exec::ddl) fn require_parent_columns(parent: &Table, child: &Table) -> Result<(), Error> {
    let mismatch = |message: String| Error::new(SqlState::DATATYPE_MISMATCH, message);
    for column in &parent.columns {
        let name = &column.name;
        let missing = || mismatch(format!("child table is missing column \"{name}\""));
        let own = &child.columns[child.column(name).ok_or_else(missing)?];
        let differs = |what| format!("child table \"{}\" has different {what} for column \"{name}\"", child.name);
        if (&own.ty, own.domain) != (&column.ty, column.domain) {
            return Err(mismatch(differs("type")));
        }
        if own.collation != column.collation {
            return Err(Error::new(SqlState::new("42P21"), differs("collation")));
        }
        if column.not_null && !own.not_null {
            return Err(mismatch(format!("column \"{name}\" in child table must be marked NOT NULL")));
        }
        match (column.generation(), own.generation()) {
            (Some(_), None) => {
                return Err(mismatch(format!("column \"{name}\" in child table must be a generated column")));
            }
            (None, Some(_)) if parent.is_partitioned() => {
                return Err(mismatch(format!("column \"{name}\" in child table must not be a generated column")));
            }
            _ => {}
        }
    }
    Ok(())
}

impl Editor<'_> {
    /// The definition of a column as a partition or child table inherits it. The identity property is not inherited.
    pub(in crate::exec::ddl) fn inherited_column(&self, column: &Column) -> ColumnDefinition {
        let text = column.default.as_ref().filter(|_| !column.is_identity());
        let text = text.map(|text| self.context.binder().with_visible_names(text));
        ColumnDefinition {
            name: column.name.clone(),
            position: None,
            ty: column.domain.map_or_else(|| column.ty.clone(), type_references::by_oid),
            collation: column.collation.as_deref().map(str::to_owned),
            not_null: column.not_null,
            value_source: text.map(if column.generated.is_some() { ValueSource::Stored } else { ValueSource::Default }),
        }
    }

    /// The columns of a new partition or typed table: those of its parent or type, with the listed `options`.
    pub(in crate::exec::ddl) fn partition_columns(
        &self,
        parent: &Table,
        options: &[ColumnDefinition],
    ) -> Result<Vec<ColumnDefinition>, Error> {
        let mut columns = Vec::from_iter(parent.columns.iter().map(|column| self.inherited_column(column)));
        for (index, option) in options.iter().enumerate() {
            if options[..index].iter().any(|earlier| earlier.name == option.name) {
                let message = format!("column \"{}\" specified more than once", option.name);
                return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
            }
            let missing =
                || Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{}\" does not exist", option.name));
            let column = &mut columns[parent.column(&option.name).ok_or_else(missing)?];
            column.not_null |= option.not_null;
            match (&option.value_source, &column.value_source) {
                (None, _) => {}
                (Some(ValueSource::Default(_)), None | Some(ValueSource::Default(_)))
                | (Some(ValueSource::Stored(_)), Some(ValueSource::Stored(_))) => {
                    column.value_source.clone_from(&option.value_source)
                }
                _ => {
                    let feature = "an identity or generated column in PARTITION OF or OF";
                    return Err(Error::unsupported(feature, "Declare it in the partitioned table, or use LIKE."));
                }
            }
        }
        Ok(columns)
    }

    /// Fails with 42P16 if a column is part of the partition key. `verb` is "drop" or "alter", for the message.
    pub(in crate::exec::ddl) fn refuse_partition_key(&self, id: u32, name: &str, verb: &str) -> Result<(), Error> {
        let table = self.table(id);
        let is_used = table.partitioning.iter().flat_map(|it| &it.keys).any(|key| match &key.source {
            Indexed::Column(id) => table.column_by_id(*id).name == name,
            Indexed::Expression(text) => table.columns_in(text).iter().any(|used| used == name),
        });
        if !is_used {
            return Ok(());
        }
        Err(invalid_table(format!(
            "cannot {verb} column \"{name}\" because it is part of the partition key of relation \"{}\"",
            table.name
        )))
    }

    /// Refuses an action that would make the columns of the named table differ from its parent's or its partitions'.
    pub(in crate::exec::ddl) fn check_partition_tree(
        &self,
        table: &Table,
        operation: &AlterOperation,
        only: bool,
    ) -> Result<(), Error> {
        let (catalog, is_partition) = (self.catalog(), table.parent.is_some());
        let (name, verb) = match operation {
            AlterOperation::AddColumn { .. } if is_partition => {
                return Err(wrong_type("cannot add column to a partition"));
            }
            AlterOperation::AddColumn { column, .. } => {
                if matches!(column.value_source, Some(ValueSource::Identity(..))) && !table.partitions().is_empty() {
                    return Err(invalid_table("cannot recursively add identity column to table that has child tables"));
                }
                (&column.name, "add")
            }
            AlterOperation::DropColumn { name, .. } => (name, "drop"),
            AlterOperation::AlterType(change) => (&change.column, "alter"),
            AlterOperation::AlterColumn(name, ColumnChange::DropExpression { .. } | ColumnChange::SetExpression(_)) => {
                (name, "alter")
            }
            AlterOperation::AlterColumn(name, ColumnChange::Rename(_)) => (name, "rename"),
            AlterOperation::AlterColumn(name, ColumnChange::NotNull(false)) => {
                let parent = catalog.parent_of(table);
                if parent.is_some_and(|parent| parent.column(name).is_some_and(|i| parent.columns[i].not_null)) {
                    return Err(invalid_table(format!("column \"{name}\" is marked NOT NULL in parent table")));
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        if is_partition && table.column(name).is_some() {
            return Err(invalid_table(format!("cannot {verb} inherited column \"{name}\"")));
        }
        if only && !table.partitions().is_empty() {
            let message =
                format!("cannot {verb} column \"{name}\" of only the partitioned table when partitions exist");
            return Err(invalid_table(message).with_hint("Do not specify the ONLY keyword."));
        }
        if let AlterOperation::AlterType(_) | AlterOperation::DropColumn { .. } = operation {
            let mut ids = [table.id].into_iter().chain(catalog.descendants_of(table).into_iter().map(|it| it.id));
            ids.try_for_each(|id| self.refuse_partition_key(id, name, verb))?;
        }
        Ok(())
    }

    /// The action to run on a table's partitions after `operation` has run on the table; `None` if they need none.
    /// `old` is the table before the operation.
    pub(in crate::exec::ddl) fn inherited_operation(
        &self,
        old: &Table,
        operation: &AlterOperation,
    ) -> Option<AlterOperation> {
        match operation {
            AlterOperation::AddColumn { column, .. } if old.column(&column.name).is_none() => {
                let new = self.table(old.id);
                let column = self.inherited_column(&new.columns[new.column(&column.name)?]);
                Some(AlterOperation::AddColumn { column, constraints: Vec::new(), if_not_exists: true })
            }
            AlterOperation::AlterType(_)
            | AlterOperation::AlterColumn(
                _,
                ColumnChange::Rename(_)
                | ColumnChange::Default(_)
                | ColumnChange::NotNull(_)
                | ColumnChange::DropExpression { .. }
                | ColumnChange::SetExpression(_),
            ) => Some(operation.clone()),
            _ => None,
        }
    }
}
