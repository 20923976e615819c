//! Prints FROM, with the names that [`super::names`] has chosen.

use std::ops::Range;

use sqlparser::ast::{self, JoinConstraint, TableFactor};

use super::names::{alias_in, alias_of, merged_in};
use super::{STEP, quoted_list};
use crate::bind::level::Star;
use crate::bind::name_scope::Clause;
use crate::bind::queries::joins::join_kind;
use crate::keywords::quote_ident;
use crate::logical::relational::JoinKind;
use crate::parse::fold;
use crate::print::definitions::{Precedence, Printer};

impl Printer<'_> {
    pub(super) fn append_from(&mut self, from: &[ast::TableWithJoins], text: &mut String) -> Option<()> {
        let mut next = 0;
        for (at, item) in from.iter().enumerate() {
            let item = self.joined(item, &mut next)?;
            if at == 0 { *text += &(self.clause(" FROM ", 2) + &item) } else { self.append_wrapped(text, &item, false) }
        }
        Some(())
    }

    /// `next` is the index of the item's first relation, and is advanced past its last.
    pub(super) fn joined(&mut self, item: &ast::TableWithJoins, next: &mut usize) -> Option<String> {
        let first = *next;
        let mut text = self.factor(&item.relation, next)?;
        for join in &item.joins {
            let (kind, constraint) = join_kind(&join.join_operator).ok()?;
            let mut right = self.factor(&join.relation, next)?;
            if self.pretty && matches!(join.relation, TableFactor::NestedJoin { alias: None, .. }) {
                right = format!("({right})");
            }
            let (relations, names) = (first..*next, self.layout.as_ref()?.levels.last()?);
            let merged = merged_in(&self.binder.level, &relations);
            let using = quoted_list(merged.into_iter().filter_map(|at| names.columns.get(&Star::Merged(at))));
            let condition = match constraint {
                JoinConstraint::On(on) => {
                    let on =
                        self.within_item(relations.clone(), relations, |it| it.condition(on, Precedence::Lowest))?;
                    if self.pretty { format!(" ON {on}") } else { format!(" ON ({on})") }
                }
                JoinConstraint::UsingAlias(_, alias) => format!(" USING ({using}) AS {}", quote_ident(&fold(alias))),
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

    /// Prints with these relations in scope, and only the first `aliases` aliases of joins in effect.
    pub(super) fn with_scope<T>(
        &mut self,
        relations: Range<usize>,
        aliases: usize,
        print: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let level = &mut self.binder.level;
        let around = std::mem::replace(&mut level.scope, Clause::Output.with_relations(relations));
        let later = Vec::from_iter((aliases..level.join_aliases.len()).filter_map(|_| level.pop_alias()));
        let printed = print(self);
        later.into_iter().rev().for_each(|alias| self.binder.level.push_alias(alias));
        self.binder.level.scope = around;
        printed
    }

    /// Prints a part of the item of FROM that has the relations `item`, with the names that were in effect there.
    fn within_item<T>(&mut self, item: Range<usize>, visible: Range<usize>, print: impl FnOnce(&mut Self) -> T) -> T {
        let is_earlier = |it: &Range<usize>| it.end < item.end || (it.end == item.end && it.start > item.start);
        let level = &mut self.binder.level;
        let aliases = level.join_aliases.partition_point(|alias| is_earlier(&alias.relations));
        let later = level.merged.split_off(level.merged.partition_point(|merged| is_earlier(&merged.relations)));
        let printed = self.with_scope(visible, aliases, print);
        self.binder.level.merged.extend(later);
        printed
    }

    fn aliased_join(&mut self, item: &ast::TableWithJoins, next: &mut usize) -> Option<String> {
        let first = *next;
        let inside = self.joined(item, next)?;
        let join = alias_in(&self.binder.level, &(first..*next), true)?;
        let names = self.layout.as_ref()?.levels.last()?.joins.get(&join)?;
        let text = if self.pretty { format!("({inside})") } else { inside };
        let columns = if names.needs_columns { format!("({})", quoted_list(&names.columns)) } else { String::new() };
        Some(format!("{text} {}{columns}", quote_ident(&names.alias)))
    }

    fn factor(&mut self, factor: &TableFactor, next: &mut usize) -> Option<String> {
        let at = *next;
        let ordinality = |is_there: &bool| if *is_there { " WITH ORDINALITY" } else { "" };
        let source = match factor {
            TableFactor::NestedJoin { table_with_joins, alias: None } => return self.joined(table_with_joins, next),
            TableFactor::NestedJoin { table_with_joins, .. } => return self.aliased_join(table_with_joins, next),
            TableFactor::Table { args: None, inheritance: Some(ast::TableInheritance::Only { .. }), .. } => {
                format!("ONLY {}", self.layout().levels.last()?.relations[at].source)
            }
            TableFactor::Table { args: None, .. } => self.layout().levels.last()?.relations[at].source.clone(),
            TableFactor::Derived { lateral, subquery, .. } => {
                self.within_item(at..at + 1, 0..if *lateral { at } else { 0 }, |printer| {
                    printer.subquery(subquery, true)
                })?
            }
            TableFactor::Table { name, args: Some(ast::TableFunctionArgs { args, .. }), with_ordinality, .. }
            | TableFactor::Function { name, args, with_ordinality, .. } => {
                self.within_item(at..at + 1, 0..at, |printer| printer.table_function(name, args))?
                    + ordinality(with_ordinality)
            }
            TableFactor::UNNEST { array_exprs, with_ordinality, .. } => {
                let arrays = self.within_item(at..at + 1, 0..at, |printer| printer.plain_list(array_exprs))?;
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
        if let TableFactor::Table { sample: Some(sample), .. } = factor {
            let (method, percentage, seed) = crate::bind::queries::sample::sample_parts(sample)?;
            text += &format!(" TABLESAMPLE {method} ({})", self.plain_list(std::slice::from_ref(percentage))?);
            text.extend(seed.map(|seed| format!(" REPEATABLE ({seed})")));
        }
        Some(text)
    }

    /// The printed name of the innermost visible relation or join with this name.
    pub(super) fn item_name(&self, name: &[ast::Ident]) -> Option<String> {
        let (alias, schema) = name.split_last().map(|(alias, rest)| (fold(alias), rest.last().map(fold)))?;
        (0..=self.binder.outer.len()).rev().find_map(|depth| {
            let level = self.binder.outer.get(depth).unwrap_or(&self.binder.level);
            let names = self.layout.as_ref()?.levels.get(depth)?;
            let is_named = |at: &usize| {
                level.relations[*at].alias == alias && (schema.is_none() || level.relations[*at].schema == schema)
            };
            level.nameable(true).find(is_named).map(|relation| names.alias(relation)).or_else(|| {
                let join = level.join_named(&alias)?;
                Some(quote_ident(names.joins.get(&join).map_or(&alias, |join| &join.alias)))
            })
        })
    }
}
