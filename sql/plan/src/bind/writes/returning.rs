//! Binds RETURNING, with the old and the new version of the row and `merge_action()`.
//!
//! The two versions are the last relations of the level. They are copies of the target's relation, so naming their
//! columns needs the same privileges and policies. Only a qualified name or a whole-row reference can mean them.

use sqlparser::ast::SelectItem;

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::Relation;
use crate::bind::name_scope::Clause;
use crate::bind::queries::output::Output;
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::logical::statement::Returning;
use crate::parse::split_returning;
use crate::types::Type;
use crate::value::Value;

impl Binder<'_> {
    /// Whether a name is that of a relation of the statement.
    fn is_relation_name(&self, name: &str) -> bool {
        self.level.is_visible(None, name)
    }

    /// Whether a name is that of a routine's variable, or qualifies one that is named like a column of the target.
    fn is_variable_name(&self, name: &str) -> bool {
        self.visible_variables().is_some_and(|variables| {
            let qualifies = |column: &str| variables.resolve(&[name.to_owned(), column.to_owned()]).is_some();
            variables.resolve(&[name.to_owned()]).is_some()
                || self.level.relations[0].shown_columns().iter().any(|column| qualifies(&column.name))
        })
    }

    /// Makes the level that of RETURNING, and returns the items after its WITH. A version whose default name has
    /// another meaning gets no name.
    pub(crate) fn enter_returning<'i>(&mut self, items: &'i [SelectItem]) -> Result<&'i [SelectItem], Error> {
        let (aliases, items) = split_returning(items)?;
        let mut given = aliases.iter().flatten();
        if let Some(name) = given.find(|name| self.is_relation_name(name) || aliases[0] == aliases[1]) {
            let message = format!("table name \"{name}\" specified more than once");
            return Err(Error::new(SqlState::DUPLICATE_ALIAS, message));
        }
        let is_free = |name: &&str| {
            !self.is_relation_name(name)
                && !self.is_variable_name(name)
                && aliases.iter().flatten().all(|it| it != name)
        };
        let defaults = ["old", "new"].map(|name| Some(name).filter(is_free).unwrap_or_default());
        let level = &mut self.level;
        let first = level.relations.len();
        for (alias, default) in aliases.into_iter().zip(defaults) {
            let alias = alias.unwrap_or_else(|| default.to_owned());
            level.relations.push(Relation { alias, schema: None, ..level.relations[0].clone() });
        }
        level.row_versions = first..first + 2;
        level.nullable.extend(first..first + 2);
        if level.is_of_merge {
            // The columns of the source come first in `*`.
            level.star.rotate_left(level.relations[0].visible_columns().len());
        }
        Ok(items)
    }

    /// Binds RETURNING over the columns that the level uses. The target has `width` columns.
    pub(super) fn returning(&mut self, items: &[SelectItem], width: usize) -> Result<Returning, Error> {
        let mut output = Output::default();
        for item in self.enter_returning(items)? {
            self.in_scope(Clause::Returning, |binder| binder.select_item(item, &mut output))?;
        }
        let (level, mut versions_at) = (&self.level, None);
        for expr in &mut output.exprs {
            expr.map_columns(&mut |ordinal| {
                let used = level.used[ordinal];
                let Some(version) = used.relation.checked_sub(level.row_versions.start) else { return ordinal };
                *versions_at.insert(level.used.len()) + version * (width + 1) + used.column.min(width)
            });
        }
        let input = self.returning_input(width, &[], versions_at);
        Ok(Returning { output: output.exprs, columns: output.columns.into(), versions_at, input })
    }

    /// As [`Returning::input`]. `joined` has the ordinals in the level of the columns of other relations.
    fn returning_input(&self, width: usize, joined: &[usize], versions_at: Option<usize>) -> Vec<Type> {
        let whole = || self.level.relations[0].columns[..width].iter().map(|column| column.ty.clone());
        let mut types = Vec::from_iter(whole().chain(joined.iter().map(|it| self.level.column_at(*it).1.ty.clone())));
        // An upsert has the value of `xmax` after the row.
        types.resize(versions_at.unwrap_or(types.len().max(width + 1)), Type::Int64);
        if versions_at.is_some() {
            types.extend(whole().chain([Type::Bool]).chain(whole()).chain([Type::Bool]));
        }
        types
    }

    /// Makes RETURNING refer to the whole row, followed by the columns of other relations. Returns their ordinals in
    /// the level.
    pub(super) fn map_joined_columns(&self, returning: &mut Returning, width: usize) -> Vec<usize> {
        let mut beside: Vec<usize> = Vec::new();
        for expr in &mut returning.output {
            expr.map_columns(&mut |ordinal| {
                if returning.versions_at.is_some_and(|first| ordinal >= first) {
                    return ordinal;
                }
                let used = self.level.used[ordinal];
                if used.relation == 0 {
                    return used.column;
                }
                let known = beside.iter().position(|other| *other == ordinal).unwrap_or(beside.len());
                beside.extend((known == beside.len()).then_some(ordinal));
                width + known
            });
        }
        returning.input = self.returning_input(width, &beside, returning.versions_at);
        beside
    }

    /// `merge_action()`, which follows from the versions that the row has.
    pub(crate) fn merge_action(&mut self) -> Result<TypedExpr, Error> {
        let admits = |level: &crate::bind::level::Level| level.is_of_merge && !level.row_versions.is_empty();
        if self.outer.iter().any(admits) {
            return Err(Error::unsupported("merge_action() in a subquery", "Call it outside the subquery."));
        }
        if !admits(&self.level) {
            return Err(Error::syntax("MERGE_ACTION() can only be used in the RETURNING list of a MERGE command"));
        }
        let word = |word: &str| Expr::Constant(Value::text(word));
        let branches = self.level.row_versions.clone().zip(["INSERT", "DELETE"]).map(|(version, action)| {
            let operand = Box::new(Expr::Column(self.level.presence_ordinal(version)));
            (Expr::IsNull { operand, negated: false }, word(action))
        });
        Ok(TypedExpr::new(Expr::Case { branches: branches.collect(), otherwise: Box::new(word("UPDATE")) }, Type::Text))
    }
}
