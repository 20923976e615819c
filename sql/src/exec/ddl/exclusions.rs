//! Defines EXCLUDE constraints and keys WITHOUT OVERLAPS. [`crate::exec::dml::exclusion`] enforces them.

use quorate_levels::Feature;

use super::Editor;
use crate::catalog::{ExclusionOperator, Index, Role, Table};
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, resolve_binary};
use crate::parse::ddl::{AccessMethod, ColumnChange, ConstraintDefinition, IndexDefinition, Indexed};
use crate::types::{Category, Type};

fn require_range(period: &Type) -> Result<(), Error> {
    if period.category() == Category::Range {
        return Ok(());
    }
    let message = format!("the column in WITHOUT OVERLAPS has type {}, which is not a range type", period.plain_name());
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
}

/// Checks that the operators of an exclusion constraint exist for its keys, are commutative, and suit its method.
pub(super) fn check_operators(index: &Index) -> Result<(), Error> {
    index.temporal_role.and(index.keys.last()).map_or(Ok(()), |period| require_range(&period.ty))?;
    let method = index.method.kind;
    let is_spatial = matches!(method, AccessMethod::Gist | AccessMethod::SpGist);
    if index.role == Role::Exclusion && !is_spatial && !matches!(method, AccessMethod::Btree | AccessMethod::Hash) {
        let message = format!("access method \"{}\" does not support exclusion constraints", method.name());
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    for (ExclusionOperator { symbol, .. }, part) in index.exclusion.iter().zip(&index.keys) {
        let missing = || Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {symbol}"));
        let function = resolve_binary(BinaryOp::from_symbol(symbol).ok_or_else(missing)?, &part.ty, &part.ty)?;
        let problem = match symbol.as_str() {
            "=" => continue,
            "<>" | "&&" | "-|-" if is_spatial && function.result == Type::Bool => continue,
            "<>" | "&&" | "-|-" => format!("is not supported by access method \"{}\"", method.name()),
            _ => "is not commutative".to_owned(),
        };
        let message = format!("operator {symbol}({0},{0}) {problem}", part.ty.plain_name());
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message)
            .with_hint("An exclusion constraint can use =, and with gist also <>, && and -|-."));
    }
    Ok(())
}

impl Editor<'_> {
    /// Adds a key WITHOUT OVERLAPS: an exclusion constraint with `&&` for its last column and `=` for the others.
    pub(super) async fn add_temporal_key(
        &mut self,
        id: u32,
        constraint: &ConstraintDefinition,
        definition: &IndexDefinition,
        is_primary: bool,
    ) -> Result<(), Error> {
        self.require_level(Feature::TemporalKeys.level(), "WITHOUT OVERLAPS")?;
        let names = definition.keys.iter().filter_map(|key| match &key.indexed {
            Indexed::Column(name) => Some(name.clone()),
            Indexed::Expression(_) => None,
        });
        let (names, table) = (Vec::from_iter(names), self.table(id));
        if table.is_partitioned() {
            return Err(Error::unsupported(
                "WITHOUT OVERLAPS on a partitioned table",
                "Add the key to each partition.",
            ));
        }
        if let Some(period) = names.last() {
            require_range(&table.columns[table.find_column(period)?].ty)?;
        }
        if is_primary {
            table.require_no_primary_key()?;
            for name in &names {
                Box::pin(self.alter_column(id, name, &ColumnChange::NotNull(true))).await?;
            }
        }
        let (role, name) = match is_primary {
            true => (Role::Primary, self.choose_name(&table, &[], "pkey")),
            false => (Role::Unique, self.choose_name(&table, &names, "key")),
        };
        let (table, name) = (self.table(id), constraint.name.as_ref().unwrap_or(&name));
        let symbols = Vec::from_iter(names.iter().skip(1).map(|_| "=").chain(["&&"]).map(str::to_owned));
        let index = self.exclusion_index(&table, Some(name), definition, &symbols).await?;
        self.add_index(table, Index { timing: constraint.timing, temporal_role: Some(role), ..index }).await
    }

    pub(super) async fn exclusion_index(
        &mut self,
        table: &Table,
        name: Option<&str>,
        definition: &IndexDefinition,
        symbols: &[String],
    ) -> Result<Index, Error> {
        self.require_level(Feature::ExclusionConstraints.level(), "EXCLUDE")?;
        if table.is_partitioned() {
            let message = "exclusion constraints are not supported on partitioned tables";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let index = self.new_index(table, name, Role::Exclusion, definition).await?;
        let operators =
            symbols.iter().cloned().zip(0..).map(|(symbol, position)| ExclusionOperator { symbol, position });
        let mut parts = Vec::from_iter(index.keys.iter().cloned().zip(operators));
        parts.sort_by_key(|(_, operator)| (operator.symbol != "=", operator.symbol != "&&"));
        let (keys, exclusion) = parts.into_iter().unzip();
        let index = self.with_current_keys(Index { keys, exclusion, ..index });
        check_operators(&index).map(|()| index)
    }
}
