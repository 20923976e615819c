//! Defines EXCLUDE constraints. [`crate::exec::exclusion`] enforces them.

use quorate_levels::Feature;

use super::Editor;
use crate::catalog::{ExclusionOperator, Index, Role, Table};
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, resolve_binary};
use crate::parse::ddl::{AccessMethod, IndexDefinition, Timing};
use crate::types::Type;

/// Checks that the operators of an exclusion constraint exist for its keys, are commutative, and suit its method.
pub(super) fn check_operators(index: &Index) -> Result<(), Error> {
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
    pub(super) async fn add_exclusion(
        &mut self,
        table: Table,
        name: Option<&str>,
        (definition, symbols): (&IndexDefinition, &[String]),
        timing: Timing,
    ) -> Result<(), Error> {
        self.require_level(Feature::ExclusionConstraints.level(), "EXCLUDE")?;
        if table.is_partitioned() {
            let message = "exclusion constraints are not supported on partitioned tables";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let index = self.new_index(&table, name, Role::Exclusion, definition).await?;
        let operators =
            symbols.iter().cloned().zip(0..).map(|(symbol, position)| ExclusionOperator { symbol, position });
        let mut parts = Vec::from_iter(index.keys.iter().cloned().zip(operators));
        parts.sort_by_key(|(_, operator)| operator.symbol != "=");
        let (keys, exclusion) = parts.into_iter().unzip();
        let index = Index { keys, exclusion, timing, ..index };
        check_operators(&index)?;
        self.add_index(table, index).await
    }
}
