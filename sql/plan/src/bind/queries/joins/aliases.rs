//! Aliases of joins: `(a JOIN b ON …) AS j (columns)` and `a JOIN b USING (…) AS j`.
//!
//! An alias only names columns. The join stays a part of its level, so it is planned like one without an alias. The
//! first form hides all names inside it by clearing them.

use std::ops::Range;

use sqlparser::ast;

use crate::bind::level::{JoinAlias, Level, Star};
use crate::error::{Error, SqlState};
use crate::parse::fold;

fn contains(outer: &Range<usize>, inner: &Range<usize>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

impl Level {
    /// Names the join of `relations`, whose columns are `star`. Returns the columns under their new names.
    pub(super) fn name_join(
        &mut self,
        alias: &ast::TableAlias,
        relations: Range<usize>,
        star: &[Star],
    ) -> Result<Vec<Star>, Error> {
        let name = fold(&alias.name);
        if alias.columns.len() > star.len() {
            let (available, specified) = (star.len(), alias.columns.len());
            let message = format!(
                "join expression \"{name}\" has {available} columns available but {specified} columns specified"
            );
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        let mut columns = self.with_names(star);
        columns.iter_mut().zip(&alias.columns).for_each(|((name, _), written)| *name = fold(&written.name));
        self.push_alias(JoinAlias { name, relations, columns, hides_relations: true, hidden: Vec::new() });
        Ok(self.joined_columns(self.join_aliases.len() - 1))
    }

    /// Names the columns that USING has merged.
    pub(super) fn name_using(&mut self, alias: &ast::Ident, relations: Range<usize>, merged: &[Star]) {
        let (name, columns) = (fold(alias), self.with_names(merged));
        self.push_alias(JoinAlias { name, relations, columns, hides_relations: false, hidden: Vec::new() });
    }

    fn with_names(&self, star: &[Star]) -> Vec<(String, Star)> {
        star.iter().map(|star| (self.star_name(*star).to_owned(), *star)).collect()
    }

    pub(crate) fn push_alias(&mut self, mut alias: JoinAlias) {
        self.swap_hidden_names(&mut alias);
        self.join_aliases.push(alias);
    }

    /// Removes the last alias, and restores the names that it has hidden.
    pub(crate) fn pop_alias(&mut self) -> Option<JoinAlias> {
        let mut alias = self.join_aliases.pop()?;
        self.swap_hidden_names(&mut alias);
        Some(alias)
    }

    fn swap_hidden_names(&mut self, alias: &mut JoinAlias) {
        if !alias.hides_relations {
            return;
        }
        let mut stored = std::mem::take(&mut alias.hidden).into_iter();
        for relation in &mut self.relations[alias.relations.clone()] {
            let (name, schema) = stored.next().unwrap_or_default();
            let name = std::mem::replace(&mut relation.alias, name);
            alias.hidden.push((name, std::mem::replace(&mut relation.schema, schema)));
        }
        for inner in self.join_aliases.iter_mut().filter(|inner| contains(&alias.relations, &inner.relations)) {
            alias.hidden.push((std::mem::replace(&mut inner.name, stored.next().unwrap_or_default().0), None));
        }
    }

    pub(crate) fn is_behind_alias(&self, relation: usize) -> bool {
        self.join_aliases.iter().any(|alias| alias.hides_relations && alias.relations.contains(&relation))
    }

    /// The aliases that names may mean, with their indexes.
    pub(crate) fn visible_aliases(&self) -> impl Iterator<Item = (usize, &JoinAlias)> {
        let aliases = self.join_aliases.iter().enumerate();
        aliases.filter(|(_, alias)| !alias.name.is_empty() && contains(&self.visible(), &alias.relations))
    }

    pub(crate) fn join_named(&self, name: &str) -> Option<usize> {
        self.visible_aliases().find(|(_, alias)| alias.name == name).map(|(join, _)| join)
    }

    /// The columns of `name.*`, if that is the alias of a join.
    pub(crate) fn columns_of_join(&self, name: &ast::ObjectName) -> Option<Vec<Star>> {
        let [name] = &name.0[..] else { return None };
        Some(self.joined_columns(self.join_named(&fold(name.as_ident()?))?))
    }

    pub(crate) fn joined_columns(&self, join: usize) -> Vec<Star> {
        let alias = &self.join_aliases[join];
        let star = |column| if alias.hides_relations { Star::Joined { join, column } } else { alias.columns[column].1 };
        (0..alias.columns.len()).map(star).collect()
    }

    /// 42712 if the relations from `first` on, or their joins, have a duplicate name. The names within an alias are
    /// checked before it hides them.
    pub(super) fn require_unique_names(&self, first: usize) -> Result<(), Error> {
        let relations = self.relations[first..].iter().map(|relation| (&relation.alias, relation.schema.as_ref()));
        let aliases = self.join_aliases.iter().filter(|alias| alias.relations.start >= first);
        let names = relations.chain(aliases.map(|alias| (&alias.name, None))).filter(|(name, _)| !name.is_empty());
        for (at, (name, schema)) in names.clone().enumerate() {
            // Only tables of different schemas may share a name.
            let collides = |(other, of): (&String, Option<&String>)| {
                other == name && (of == schema || of.is_none() || schema.is_none())
            };
            if names.clone().take(at).any(collides) {
                let message = format!("table name \"{name}\" specified more than once");
                return Err(Error::new(SqlState::DUPLICATE_ALIAS, message));
            }
        }
        Ok(())
    }
}
