//! ON CONFLICT: the arbiter indexes, and the action for a conflicting row.

use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::Binder;
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::bind::privileges::{PrivilegeScope, ReferencedColumns};
use crate::catalog::{Constraint, Table};
use crate::error::{Error, SqlState};
use crate::logical::conditions::{conjuncts, same};
use crate::logical::expression::Expr;
use crate::logical::implication::implies;
use crate::logical::statement::BoundUpsert;
use crate::logical::target::BoundIndex;
use crate::parse::ddl::{IndexDefinition, Indexed, Timing};
use crate::parse::privileges::Privileges;
use crate::parse::stored;

pub(crate) fn refuse_deferrable(arbiters: &[BoundIndex]) -> Result<(), Error> {
    if arbiters.iter().any(|arbiter| arbiter.index.timing != Timing::NotDeferrable) {
        let message = "ON CONFLICT does not support deferrable unique constraints as arbiters";
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    Ok(())
}

/// A conflict target with other names for its columns. See [`stored::with_columns`] for `row`.
pub(crate) fn with_columns_renamed(
    written: &IndexDefinition,
    row: Option<&str>,
    new_name: &dyn Fn(&str) -> Result<String, Error>,
) -> Result<IndexDefinition, Error> {
    let rename = |text: &mut String| {
        let mut failure = None;
        *text = stored::with_columns(text, row, &mut |name| new_name(name).map_err(|error| failure = Some(error)).ok());
        failure.map_or(Ok(()), Err)
    };
    let mut target = written.clone();
    for key in &mut target.keys {
        match &mut key.indexed {
            Indexed::Column(name) => *name = new_name(name)?,
            Indexed::Expression(text) => rename(text)?,
        }
    }
    target.predicate.iter_mut().try_for_each(rename)?;
    Ok(target)
}

impl Binder<'_> {
    pub(crate) fn upsert(
        &mut self,
        table: &Arc<Table>,
        alias: Option<String>,
        conflict: &ast::OnConflict,
        inferred: Option<&IndexDefinition>,
    ) -> Result<BoundUpsert, Error> {
        let unique = table
            .visible_indexes()
            .filter(|index| index.can_arbitrate() && self.catalog.is_index_complete(table, index.id));
        let mut arbiters = unique.map(|index| self.bound_index(table, &index)).collect::<Result<Vec<_>, _>>()?;
        // Whether a row conflicts reveals the values in the columns of the conflict target.
        let target_columns = ReferencedColumns::default();
        self.require_privilege(table, Privileges::SELECT, PrivilegeScope::OnlyColumns(target_columns.clone()));
        match (&conflict.conflict_target, inferred, &conflict.action) {
            (Some(ast::ConflictTarget::OnConstraint(name)), ..) => {
                let Constraint::Key(index) = table.find_constraint(&self.table_name(name)?.name)? else {
                    return Err(Error::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        "constraint in ON CONFLICT clause has no associated index",
                    ));
                };
                arbiters.retain(|arbiter| arbiter.index.id == index.id);
                target_columns.record(arbiters.iter().flat_map(|arbiter| &arbiter.keys).flat_map(Expr::columns));
            }
            (_, Some(inferred), _) => target_columns.record(self.keep_inferred(table, inferred, &mut arbiters)?),
            (_, None, ast::OnConflictAction::DoNothing) => {}
            (_, None, ast::OnConflictAction::DoUpdate(_)) => {
                let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
                return Err(Error::syntax(message).with_hint("For example, ON CONFLICT (column_name)."));
            }
        }
        if arbiters.is_empty() && (inferred.is_some() || conflict.conflict_target.is_some()) {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        refuse_deferrable(&arbiters)?;
        let ast::OnConflictAction::DoUpdate(update) = &conflict.action else {
            return Ok(BoundUpsert { arbiters, new_row: None, filter: None });
        };
        if arbiters.iter().any(|arbiter| !arbiter.index.unique) {
            let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        self.level = Level::new(Some(self.written_relation(table, alias)), Clause::Set);
        self.level.use_all();
        let excluded = self.written_relation(table, Some("excluded".to_owned()));
        self.level.relations.push(excluded);
        for column in 0..table.columns.len() {
            self.level.hidden_ordinal(1, column, None);
        }
        let new_row = self.new_row(table, &update.assignments, None)?;
        let filter = update.selection.as_ref().map(|filter| self.bind_condition(filter, Clause::Where)).transpose()?;
        if self.level.uses_key() {
            return Err(Error::unsupported("this system column in ON CONFLICT", "Use UPDATE."));
        }
        Ok(BoundUpsert { arbiters, new_row: Some(new_row), filter })
    }

    /// Keeps the indexes that have these keys in any order, and a predicate that follows from the one given. Returns
    /// the columns that the keys and the predicate name.
    fn keep_inferred(
        &self,
        table: &Table,
        inferred: &IndexDefinition,
        indexes: &mut Vec<BoundIndex>,
    ) -> Result<Vec<usize>, Error> {
        let mut binder = self.for_table(table, Clause::Index);
        let keys = inferred.keys.iter().map(|key| match &key.indexed {
            Indexed::Column(name) => table.find_column(name).map(Expr::Column),
            Indexed::Expression(text) => Ok(binder.stored(&self.to_store(table, Clause::Index, text)?)?.expr),
        });
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let given = conjuncts(
            inferred
                .predicate
                .as_ref()
                .map(|text| binder.stored_condition(&self.to_store(table, Clause::Index, text)?))
                .transpose()?,
        );
        let within = |some: &[Expr], all: &[Expr]| some.iter().all(|key| all.iter().any(|other| same(key, other)));
        indexes.retain(|index| index.index.unique);
        indexes.retain(|index| {
            let fits = |index: &BoundIndex| {
                within(&keys, &index.keys) && within(&index.keys, &keys) && implies(&given, &index.predicate)
            };
            // An outdated index is bound with its own semantics, and its definition still selects it.
            fits(index)
                || (index.outdated_by(table).is_some()
                    && self.bind_index(table, &index.index).is_ok_and(|it| fits(&it)))
        });
        Ok(keys.iter().chain(&given).flat_map(Expr::columns).collect())
    }
}
