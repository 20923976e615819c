//! Prints FROM, and chooses names for its relations and columns that are unambiguous under the present catalog.
//!
//! Renames and new columns can make names collide, or separate the two sides of USING. As in PostgreSQL, the later
//! name then gets a number, and its relation gets a list of column aliases.

use sqlparser::ast::{self, JoinConstraint, TableFactor};

use super::{STEP, quoted_list};
use crate::keywords::quote_ident;
use crate::parse::{MAX_NAME_BYTES, fold};
use crate::plan::deparse::{Printer, Rank};
use crate::plan::joins::join_kind;
use crate::plan::level::Star;
use crate::plan::name_scope::Clause;
use crate::plan::relational::JoinKind;
use crate::virtual_tables::relation_name;

/// The printed names of one query level.
#[derive(Default)]
pub(super) struct LevelNames {
    relations: Vec<RelationNames>,
    /// For each column of USING, its name and the column that it is printed as.
    merged: Vec<(String, Option<(usize, usize)>)>,
}

struct RelationNames {
    /// The name of its table, view or CTE, qualified and quoted as needed.
    source: String,
    alias: String,
    needs_alias: bool,
    columns: Vec<String>,
    needs_columns: bool,
}

impl LevelNames {
    /// The names of a level whose only relation is this table.
    pub(super) fn of_table(table: &crate::catalog::Table) -> LevelNames {
        let columns = table.columns.iter().map(|column| column.name.clone()).collect();
        let (source, alias) = (quote_ident(&table.name), table.name.clone());
        let relation = RelationNames { source, alias, needs_alias: false, columns, needs_columns: false };
        LevelNames { relations: vec![relation], merged: Vec::new() }
    }

    pub(super) fn alias(&self, relation: usize) -> String {
        quote_ident(&self.relations[relation].alias)
    }

    /// The text that refers to a column, and the name that it gives to a result.
    pub(super) fn reference(&self, column: Star) -> (String, String) {
        match column {
            Star::Column { relation, column } => {
                let name = &self.relations[relation].columns[column];
                (format!("{}.{}", self.alias(relation), quote_ident(name)), name.clone())
            }
            Star::Merged(merged) => match &self.merged[merged] {
                (_, Some((relation, column))) => self.reference(Star::Column { relation: *relation, column: *column }),
                (name, None) => (quote_ident(name), name.clone()),
            },
        }
    }
}

/// `name`, with the first number that makes it free.
fn unique(name: &str, is_taken: impl Fn(&String) -> bool) -> String {
    let (mut candidate, mut number) = (name.to_owned(), 0);
    while is_taken(&candidate) {
        number += 1;
        let suffix = format!("_{number}");
        candidate = format!("{}{suffix}", &name[..name.floor_char_boundary(MAX_NAME_BYTES - suffix.len())]);
    }
    candidate
}

/// The items of FROM that are relations, in the binder's order.
fn leaves<'f>(item: &'f ast::TableWithJoins, found: &mut Vec<&'f TableFactor>) {
    for factor in std::iter::once(&item.relation).chain(item.joins.iter().map(|join| &join.relation)) {
        match factor {
            TableFactor::NestedJoin { table_with_joins, .. } => leaves(table_with_joins, found),
            leaf => found.push(leaf),
        }
    }
}

fn alias_of(factor: &TableFactor) -> Option<&ast::TableAlias> {
    match factor {
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. } => alias.as_ref(),
        _ => None,
    }
}

impl Printer<'_> {
    /// Chooses the names of the level whose FROM clause the binder has just bound.
    pub(super) fn name_relations(&mut self, from: &[ast::TableWithJoins]) -> Option<()> {
        let mut factors = Vec::new();
        from.iter().for_each(|item| leaves(item, &mut factors));
        let mut names = LevelNames { relations: Vec::new(), merged: self.using_names() };
        let around = self.layout.as_ref()?.levels.split_last()?.1;
        for (at, factor) in factors.into_iter().enumerate() {
            let mut own = self.present_names(at, factor)?;
            let taken = || around.iter().chain([&names]).flat_map(|level| &level.relations);
            let alias = unique(&own.alias, |alias| taken().any(|other| other.alias == *alias));
            (own.needs_alias, own.alias) = (own.needs_alias || alias != own.alias, alias);
            self.make_columns_unique(at, &mut own, &names);
            names.relations.push(own);
        }
        *self.layout().levels.last_mut()? = names;
        Some(())
    }

    /// A column of USING that is printed without a qualifier needs a name that is unique in the level.
    fn has_bare_using_column(&self) -> bool {
        self.binder.level.merged.iter().any(|merged| merged.origin.is_none())
    }

    fn using_names(&self) -> Vec<(String, Option<(usize, usize)>)> {
        let (merged, is_global) = (&self.binder.level.merged, self.has_bare_using_column());
        let mut order = Vec::from_iter(0..merged.len());
        order.sort_by_key(|at| (merged[*at].relations.start, std::cmp::Reverse(merged[*at].relations.end)));
        let mut names = vec![String::new(); merged.len()];
        for (done, at) in order.iter().enumerate() {
            let (own, earlier) = (&merged[*at], &order[..done]);
            let is_above = |other: &usize| merged[*other].relations.contains(&own.relations.start);
            let absorbing = earlier.iter().find(|other| own.hides.iter().all(|it| merged[**other].hides.contains(it)));
            names[*at] = match absorbing {
                Some(other) => names[*other].clone(),
                None => unique(&own.name, |name| {
                    earlier.iter().any(|it| (is_global || is_above(it)) && names[*it] == *name)
                }),
            };
        }
        names.into_iter().zip(merged.iter().map(|merged| merged.origin)).collect()
    }

    /// The names that a relation would have if nothing collided.
    fn present_names(&self, at: usize, factor: &TableFactor) -> Option<RelationNames> {
        let (relation, alias, ctes) = (&self.binder.level.relations[at], alias_of(factor), &self.layout.as_ref()?.ctes);
        let aliased = alias.map_or(0, |alias| alias.columns.len());
        let own_columns = relation.columns.iter().filter(|column| column.number >= 0);
        let mut names = RelationNames {
            source: String::new(),
            alias: relation.alias.clone(),
            needs_alias: true,
            columns: own_columns.map(|column| column.name.clone()).collect(),
            needs_columns: aliased > 0 || !matches!(factor, TableFactor::Derived { .. }),
        };
        let TableFactor::Table { name, args: None, .. } = factor else { return Some(names) };
        let name = self.binder.table_name(name).ok()?;
        (names.needs_alias, names.needs_columns) = (alias.is_some(), aliased > 0);
        if name.schema.is_none() && ctes.contains(&name.name) {
            return Some(RelationNames { source: quote_ident(&name.name), ..names });
        }
        let pinned = self.binder.pinned_relation(&name)?;
        let (schema, present) = relation_name(self.binder.catalog, pinned.oid)?;
        names.source = match ctes.contains(&present) {
            true => format!("{}.{}", quote_ident(schema), quote_ident(&present)),
            false => self.binder.context.relation_name(pinned.oid)?,
        };
        if alias.is_none() {
            names.alias = present;
        }
        let columns = self.binder.catalog.table_by_id(pinned.oid).map_or(&[][..], |table| &table.columns);
        for (name, column) in names.columns.iter_mut().zip(columns) {
            if !pinned.columns.iter().take(aliased).any(|it| it.id as usize == column.id) {
                name.clone_from(&column.name);
            }
        }
        Some(names)
    }

    fn make_columns_unique(&self, at: usize, own: &mut RelationNames, level: &LevelNames) {
        let (merged, is_global) = (self.binder.level.merged.iter().zip(&level.merged), self.has_bare_using_column());
        let reserved = Vec::from_iter(merged.clone().filter(|(it, _)| is_global || it.relations.contains(&at)));
        for column in 0..own.columns.len() {
            let name = match merged.clone().find(|(it, _)| it.hides.contains(&(at, column))) {
                Some((_, (name, _))) => name.clone(),
                None => unique(&own.columns[column], |name| {
                    own.columns[..column].contains(name) || reserved.iter().any(|(_, (using, _))| using == name)
                }),
            };
            own.needs_columns |= name != own.columns[column];
            own.columns[column] = name;
        }
    }

    pub(super) fn append_from(&mut self, from: &[ast::TableWithJoins], text: &mut String) -> Option<()> {
        let mut next = 0;
        for (at, item) in from.iter().enumerate() {
            let item = self.joined(item, &mut next)?;
            if at == 0 { *text += &(self.clause(" FROM ", 2) + &item) } else { self.append_wrapped(text, &item, false) }
        }
        Some(())
    }

    /// `next` is the index of the item's first relation, and is advanced past its last.
    fn joined(&mut self, item: &ast::TableWithJoins, next: &mut usize) -> Option<String> {
        let first = *next;
        let mut text = self.factor(&item.relation, next)?;
        for join in &item.joins {
            let (kind, constraint) = join_kind(&join.join_operator).ok()?;
            let mut right = self.factor(&join.relation, next)?;
            if self.pretty && matches!(join.relation, TableFactor::NestedJoin { .. }) {
                right = format!("({right})");
            }
            let merged = self.binder.level.merged.iter().zip(&self.layout.as_ref()?.levels.last()?.merged);
            let using = quoted_list(merged.filter(|(it, _)| it.relations == (first..*next)).map(|(_, (name, _))| name));
            let condition = match constraint {
                JoinConstraint::On(on) => {
                    let on = self.seeing(first..*next, |printer| printer.condition(on, Rank::Loose))?;
                    if self.pretty { format!(" ON {on}") } else { format!(" ON ({on})") }
                }
                _ if !using.is_empty() => format!(" USING ({using})"),
                _ if kind == JoinKind::Inner => String::new(),
                _ => " ON TRUE".to_owned(),
            };
            let word = match kind {
                JoinKind::Inner if condition.is_empty() => " CROSS JOIN ",
                JoinKind::Inner => " JOIN ",
                JoinKind::Left => " LEFT JOIN ",
                JoinKind::Right => " RIGHT JOIN ",
                JoinKind::Full => " FULL JOIN ",
            };
            text = format!("{text}{}{right}{condition}", self.line(word, -STEP, STEP, 4));
            if !self.pretty {
                text = format!("({text})");
            }
        }
        Some(text)
    }

    fn seeing<T>(&mut self, relations: std::ops::Range<usize>, print: impl FnOnce(&mut Self) -> T) -> T {
        let around = std::mem::replace(&mut self.binder.level.scope, Clause::Output.seeing(relations));
        let printed = print(self);
        self.binder.level.scope = around;
        printed
    }

    fn factor(&mut self, factor: &TableFactor, next: &mut usize) -> Option<String> {
        let at = *next;
        let ordinality = |is_there: &bool| if *is_there { " WITH ORDINALITY" } else { "" };
        let source = match factor {
            TableFactor::NestedJoin { table_with_joins, .. } => return self.joined(table_with_joins, next),
            TableFactor::Table { args: None, .. } => self.layout().levels.last()?.relations[at].source.clone(),
            TableFactor::Derived { lateral, subquery, .. } => {
                self.seeing(0..if *lateral { at } else { 0 }, |printer| printer.subquery(subquery, true))?
            }
            TableFactor::Table { name, args: Some(ast::TableFunctionArgs { args, .. }), with_ordinality, .. }
            | TableFactor::Function { name, args, with_ordinality, .. } => {
                self.seeing(0..at, |printer| printer.table_function(name, args))? + ordinality(with_ordinality)
            }
            TableFactor::UNNEST { array_exprs, with_ordinality, .. } => {
                let arrays = self.seeing(0..at, |printer| printer.plain_list(array_exprs))?;
                format!("unnest({arrays}){}", ordinality(with_ordinality))
            }
            _ => return None,
        };
        *next += 1;
        let is_lateral =
            self.binder.level.lateral.contains(&at) || matches!(factor, TableFactor::Derived { lateral: true, .. });
        let mut text = if is_lateral { format!("LATERAL {source}") } else { source };
        let definitions = alias_of(factor).map_or(&[][..], |alias| &alias.columns);
        let types = definitions.iter().filter_map(|column| column.data_type.as_ref());
        let types = types.map(|ty| self.written_type(ty)).collect::<Option<Vec<_>>>()?;
        let names = &self.layout.as_ref()?.levels.last()?.relations[at];
        if names.needs_alias || names.needs_columns {
            text += &format!(" {}", quote_ident(&names.alias));
        }
        if names.needs_columns {
            let column = |(at, name): (usize, &String)| match types.get(at) {
                Some(ty) => format!("{} {ty}", quote_ident(name)),
                None => quote_ident(name),
            };
            text += &format!("({})", Vec::from_iter(names.columns.iter().enumerate().map(column)).join(", "));
        }
        Some(text)
    }

    /// The level, counted from the outermost, and the index there of the innermost visible relation with this name.
    pub(super) fn find_relation(&self, name: &[ast::Ident]) -> Option<(usize, usize)> {
        let (alias, schema) = name.split_last().map(|(alias, rest)| (fold(alias), rest.last().map(fold)))?;
        (0..=self.binder.outer.len()).rev().find_map(|depth| {
            let level = self.binder.outer.get(depth).unwrap_or(&self.binder.level);
            let is_named = |at: &usize| {
                level.relations[*at].alias == alias && (schema.is_none() || level.relations[*at].schema == schema)
            };
            Some((depth, level.visible().find(is_named)?))
        })
    }
}
