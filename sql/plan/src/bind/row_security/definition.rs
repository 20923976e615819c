//! The stored form of a policy's conditions. Like the query of a view, their text never changes, and its names are
//! pinned to objects.

use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::Binder;
use crate::bind::expressions::text_results::or_with_text_results;
use crate::bind::level::{Level, Relation};
use crate::bind::mode::BindMode;
use crate::bind::name_scope::Clause;
use crate::bind::privileges::CheckedAs;
use crate::bind::views::pinned::restore_literals;
use crate::catalog::{Address, Part, PinnedColumn, PinnedName, PolicyCondition, Table};
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::parse::{Positions, parse_expression, stored};

impl Level {
    /// The level of a policy's condition. Its one relation is `table`, under the names that it had in `pinned`.
    pub(crate) fn of_policy(table: &Table, pinned: &PinnedName) -> Level {
        let mut relation = Relation::of_table(table, None);
        (relation.alias, relation.schema) = (pinned.name.clone(), Some(pinned.schema.clone()));
        relation.is_pinned = true;
        for (column, own) in relation.columns.iter_mut().zip(&table.columns) {
            let then = pinned.columns.iter().find(|it| it.id as usize == own.id);
            column.name = then.map(|it| it.name.clone()).unwrap_or_default();
        }
        let mut level = Level::new(Some(relation), Clause::Policy);
        level.use_all();
        level
    }
}

impl Binder<'_> {
    /// USING or WITH CHECK as it is stored.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn policy_to_store(&self, table: &Table, text: &str) -> Result<PolicyCondition, Error> {
        let column = |it: &crate::catalog::Column| PinnedColumn { id: it.id as u32, name: it.name.clone() };
        let pinned = PinnedName {
            qualifier: None,
            name: table.name.clone(),
            oid: table.id,
            schema: table.schema.name.to_string(),
            columns: table.columns.iter().map(column).collect(),
        };
        let bind = || {
            self.pin_names(parse_expression(text)?, &Positions::new(text), |binder, parsed| {
                binder.require_known_syntax(text)?;
                binder.level = Level::of_policy(table, &pinned);
                binder.policy_condition(parsed)
            })
        };
        let (_, names, _) = or_with_text_results(bind).map_err(|mut error| {
            error.position = None;
            error
        })?;
        Ok(PolicyCondition { text: text.to_owned(), names, table: pinned, has_subquery: stored::has_subquery(text) })
    }

    /// The objects that a stored condition of a policy uses.
    ///
    /// # Errors
    /// The errors of binding.
    pub fn policy_uses(mut self, table: &Table, condition: &PolicyCondition) -> Result<Vec<Address>, Error> {
        self.mode.is_describe_only = true;
        let positions = self.stored_policy(table, condition, CheckedAs::Invoker)?.columns();
        let own = |position: usize| Address { object: table.id, part: Part::Column(table.columns[position].id) };
        let names = &condition.names;
        let types = names.types.iter().map(|it| it.oid).chain(names.literals.iter().filter_map(|it| it.user_type));
        let types = types.filter_map(|oid| Some(self.catalog.type_by_oid(oid)?.object.id()));
        let objects = names.relations.iter().chain(&names.routines).map(|it| it.oid).chain(types);
        let objects = objects.filter(|id| self.catalog.object(*id).is_some()).map(Address::whole);
        Ok(positions.into_iter().map(own).chain(objects).chain(self.uses()).collect())
    }

    /// Binds a stored condition over the whole rows of `table`. It sees no name of the statement, and reads no
    /// historical snapshot.
    pub(super) fn stored_policy(
        &mut self,
        table: &Table,
        condition: &PolicyCondition,
        role: CheckedAs,
    ) -> Result<Expr, Error> {
        let parsed = parse_condition(condition)?;
        let (level, names) = (Level::of_policy(table, &condition.table), Arc::new(condition.names.clone()));
        let bind = |binder: &mut Self| {
            let mut bound = binder.recurse(|binder| binder.policy_condition(&parsed))?;
            if !binder.mode.is_describe_only {
                binder.hoist_calls(&mut bound);
            }
            Ok(bound)
        };
        let mode = BindMode { as_of: None, ..self.mode.clone() };
        self.in_mode(mode, |binder| binder.in_stored_query(level, &names, role, bind))
    }

    fn policy_condition(&mut self, parsed: &ast::Expr) -> Result<Expr, Error> {
        let typed = self.expression(parsed)?;
        self.condition(typed, "POLICY")
    }
}

/// A stored condition, ready to be bound with its pinned names.
pub(crate) fn parse_condition(condition: &PolicyCondition) -> Result<ast::Expr, Error> {
    let mut parsed = parse_expression(&condition.text)?;
    restore_literals(&mut parsed, &Positions::new(&condition.text), &condition.names);
    Ok(parsed)
}
