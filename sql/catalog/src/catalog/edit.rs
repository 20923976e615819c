//! Changes of one table's definition, with PostgreSQL's errors.

use std::sync::Arc;

use super::{Column, Distribution, MAX_COLUMNS, PrimaryKey, Table};
use crate::error::{Error, SqlState};
use crate::key;
use crate::parse::ddl::{ColumnDefinition, Indexed, Names};
use crate::types::Type;

/// Most columns of a key or an index.
const KEY_COLUMNS_MAX: usize = 32;

/// The way in which a stored expression is bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpressionKind {
    /// A default or a generated column, which is converted to this type.
    Value(Type),
    /// A check, a row filter, or the key or predicate of an index or a partitioned table.
    OverRow,
    /// WHEN, over OLD and NEW.
    TriggerCondition,
}

impl Table {
    /// Without columns; `id` is its storage id too.
    pub fn new(id: u32, name: &str) -> Table {
        Table {
            id,
            storage_id: id,
            version: 0,
            name: name.to_owned(),
            columns: Vec::new(),
            layout: Vec::new(),
            primary_key: None,
            distribution: Distribution::RowId,
            home: None,
            is_pinned: false,
            indexes: Vec::new(),
            checks: Vec::new(),
            foreign_keys: Vec::new(),
            references: Vec::new(),
            shadow_table: None,
            acl: Default::default(),
            schema: Default::default(),
            comments: Default::default(),
            view: None,
            triggers: Vec::new(),
            policies: Vec::new(),
            row_security: false,
            forces_row_security: false,
            is_unlogged: false,
            options: Vec::new(),
            disabled_foreign_keys: Vec::new(),
            uses: Vec::new(),
            partitioning: None,
            parent: None,
            inheritance: Default::default(),
            not_null_names: Default::default(),
            replica_identity: Default::default(),
            memberships: Vec::new(),
            is_captured: false,
        }
    }

    /// Its stored expressions, always in the same order.
    pub fn expressions_mut(&mut self) -> impl Iterator<Item = (ExpressionKind, &mut String)> {
        fn text<C>(indexed: &mut Indexed<C>) -> Option<&mut String> {
            if let Indexed::Expression(text) = indexed { Some(text) } else { None }
        }
        let of_indexes = self.indexes.iter_mut().flat_map(|index| {
            index.keys.iter_mut().filter_map(|key| text(&mut key.indexed)).chain(&mut index.predicate)
        });
        let partition_keys = self.partitioning.iter_mut().flat_map(|it| &mut Arc::make_mut(it).keys);
        let checks = self.checks.iter_mut().map(|check| &mut check.expression);
        let filters = self.memberships.iter_mut().filter_map(|membership| membership.filter.as_mut());
        let over_row =
            checks.chain(filters).chain(of_indexes).chain(partition_keys.filter_map(|key| text(&mut key.source)));
        let values = self
            .columns
            .iter_mut()
            .filter_map(|column| Some((ExpressionKind::Value(column.ty.clone()), column.default.as_mut()?)));
        let conditions = self.triggers.iter_mut().filter_map(|trigger| trigger.condition.as_mut());
        values
            .chain(over_row.map(|text| (ExpressionKind::OverRow, text)))
            .chain(conditions.map(|text| (ExpressionKind::TriggerCondition, text)))
    }

    /// The positions of the columns of DISTRIBUTE BY HASH; 42P16 unless they are part of the primary key.
    pub fn distribution_columns(&self, names: &Names) -> Result<Vec<usize>, Error> {
        let mut columns = Vec::with_capacity(names.len());
        for (name, position) in names {
            let column =
                self.column(name).ok_or_else(|| missing_key_column(name, "distribution").located(*position))?;
            if !self.key_columns().contains(&column) {
                let error = Error::new(
                    SqlState::INVALID_TABLE_DEFINITION,
                    format!("distribution column \"{name}\" is not part of the primary key"),
                )
                .with_hint(
                    "Add the column to the primary key, because each replica set enforces the key for its own \
                     rows only.",
                );
                return Err(error.located(*position));
            }
            if columns.contains(&column) {
                let error = Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{name}\" appears twice in the distribution key"),
                );
                return Err(error.located(*position));
            }
            columns.push(column);
        }
        Ok(columns)
    }

    /// Adds a column at the end, without its default.
    ///
    /// # Errors
    /// 42701 if there is one of that name, 42P16 for a type that no column may have, 54011 if there are too many,
    /// dropped ones counted.
    pub fn add_column(&mut self, definition: &ColumnDefinition) -> Result<(), Error> {
        if self.layout.len() >= MAX_COLUMNS {
            return Err(Error::new(
                SqlState::TOO_MANY_COLUMNS,
                format!("tables can have at most {MAX_COLUMNS} columns"),
            ));
        }
        if self.column(&definition.name).is_some() {
            let message = if self.version == 0 {
                format!("column \"{}\" specified more than once", definition.name)
            } else {
                format!("column \"{}\" of relation \"{}\" already exists", definition.name, self.name)
            };
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message).located(definition.position));
        }
        if !definition.ty.is_storable() {
            let message = format!("column \"{}\" has pseudo-type {}", definition.name, definition.ty);
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message).located(definition.position));
        }
        self.columns.push(Column {
            id: self.layout.len(),
            name: definition.name.clone(),
            ty: definition.ty.clone(),
            domain: None,
            options: Vec::new(),
            collation: None,
            not_null: definition.not_null,
            default: None,
            missing: None,
            generated: None,
            semantics: Default::default(),
        });
        self.layout.push(definition.ty.clone());
        Ok(())
    }

    /// Declares the primary key, and distributes by it unless the table is duplicated.
    ///
    /// # Errors
    /// 42P16 if there is one already, 42703 and 42701 for its columns.
    pub fn set_primary_key(&mut self, name: String, names: &Names) -> Result<(), Error> {
        self.require_no_primary_key()?;
        let mut columns = Vec::with_capacity(names.len());
        for (name, position) in names {
            let column = self.column(name).ok_or_else(|| missing_key_column(name, "key").located(*position))?;
            if columns.contains(&column) {
                let error = Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{name}\" appears twice in primary key constraint"),
                );
                return Err(error.located(*position));
            }
            columns.push(column);
        }
        check_key_types("a primary key", columns.iter().map(|column| &self.columns[*column].ty))?;
        for column in &columns {
            self.columns[*column].not_null = true;
        }
        if !matches!(self.distribution, Distribution::Duplicate) {
            self.distribution = Distribution::Hash(columns.clone());
        }
        self.primary_key = Some(PrimaryKey { name, columns });
        Ok(())
    }

    /// Removes a column that nothing names any more; stored rows keep its value until they are written again.
    pub fn drop_column(&mut self, column: usize) {
        let id = self.columns.remove(column).id;
        self.acl.grants.retain(|granted| granted.column != Some(id));
        let shift = |positions: &mut Vec<usize>| {
            positions.iter_mut().filter(|position| **position > column).for_each(|position| *position -= 1)
        };
        if let Some(key) = &mut self.primary_key {
            shift(&mut key.columns);
        }
        if let Distribution::Hash(columns) = &mut self.distribution {
            shift(columns);
        }
    }
}

fn missing_key_column(name: &str, what: &str) -> Error {
    Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" named in {what} does not exist"))
}

/// 54011 or 0A000 unless values of these types can make up a key.
pub fn check_key_types<'t>(what: &str, mut types: impl ExactSizeIterator<Item = &'t Type>) -> Result<(), Error> {
    if types.len() > KEY_COLUMNS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("cannot use more than {KEY_COLUMNS_MAX} columns in {what}"),
        ));
    }
    match types.find(|ty| !key::is_supported(ty)) {
        Some(ty) => {
            Err(Error::unsupported(format_args!("{what} column of type {ty}"), "Use a column of a scalar type."))
        }
        None => Ok(()),
    }
}
