//! Chooses names for the relations and columns of FROM that are unambiguous under the current catalog.
//!
//! Renames and new columns can make names collide, or separate the two sides of USING. As in PostgreSQL, the columns
//! of USING are named first, from the outermost join inwards. Any other name that collides then gets a number, and its
//! relation or join gets a list of column aliases.

use std::collections::HashMap;
use std::ops::Range;

use sqlparser::ast::{self, TableFactor};

use crate::bind::level::{Level, Star};
use crate::keywords::quote_ident;
use crate::parse::MAX_NAME_BYTES;
use crate::print::definitions::Printer;
use crate::virtual_tables::relation_name;

/// The printed names of one query level.
#[derive(Default)]
pub(super) struct LevelNames {
    pub(super) relations: Vec<ItemNames>,
    /// By their indexes in the binder's level.
    pub(super) joins: HashMap<usize, ItemNames>,
    pub(super) columns: HashMap<Star, String>,
    /// For each column of USING, the column that it is printed as.
    origins: Vec<Option<Star>>,
    /// The names of USING that no other column of the level may have.
    reserved: Vec<String>,
}

/// The names of a relation, or of a join with an alias.
#[derive(Default)]
pub(super) struct ItemNames {
    /// The name of its table, view or CTE, qualified and quoted as needed.
    pub(super) source: String,
    pub(super) alias: String,
    pub(super) needs_alias: bool,
    pub(super) columns: Vec<String>,
    pub(super) needs_columns: bool,
}

/// An item of FROM.
struct Item<'f> {
    relations: Range<usize>,
    kind: ItemKind<'f>,
    /// The names of USING in the joins above it.
    reserved: Vec<String>,
}

enum ItemKind<'f> {
    Relation(&'f TableFactor),
    /// The alias has the number of column names that were written.
    Join {
        sides: Box<[Item<'f>; 2]>,
        alias: Option<(usize, usize)>,
    },
}

/// A column of an item, and whether it was added after the view was created.
type ItemColumn = (Star, bool);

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

pub(super) fn alias_of(factor: &TableFactor) -> Option<&ast::TableAlias> {
    match factor {
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::NestedJoin { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. } => alias.as_ref(),
        _ => None,
    }
}

/// The columns of USING that the join of these relations has.
pub(super) fn merged_in(level: &Level, relations: &Range<usize>) -> Vec<usize> {
    (0..level.merged.len()).filter(|at| level.merged[*at].relations == *relations).collect()
}

/// The index of the alias that the join of these relations has after its parentheses, or after USING.
pub(super) fn alias_in(level: &Level, relations: &Range<usize>, hides_relations: bool) -> Option<usize> {
    level.join_aliases.iter().position(|it| it.relations == *relations && it.hides_relations == hides_relations)
}

impl<'f> Item<'f> {
    fn of_joins(item: &'f ast::TableWithJoins, first: usize, level: &Level) -> Item<'f> {
        item.joins.iter().fold(Item::of_factor(&item.relation, first, level), |left, join| {
            let right = Item::of_factor(&join.relation, left.relations.end, level);
            let relations = first..right.relations.end;
            let kind = ItemKind::Join { sides: Box::new([left, right]), alias: None };
            Item { relations, kind, reserved: Vec::new() }
        })
    }

    fn of_factor(factor: &'f TableFactor, first: usize, level: &Level) -> Item<'f> {
        let TableFactor::NestedJoin { table_with_joins, alias: written } = factor else {
            return Item { relations: first..first + 1, kind: ItemKind::Relation(factor), reserved: Vec::new() };
        };
        let mut item = Item::of_joins(table_with_joins, first, level);
        if let (ItemKind::Join { alias, .. }, Some(written)) = (&mut item.kind, written) {
            *alias = alias_in(level, &item.relations, true).map(|join| (join, written.columns.len()));
        }
        item
    }
}

impl LevelNames {
    /// The names of a level whose only relation is this table.
    pub(super) fn of_table(table: &crate::catalog::Table) -> LevelNames {
        let names: Vec<String> = table.columns.iter().map(|column| column.name.clone()).collect();
        let columns = (0..).map(|column| Star::Column { relation: 0, column }).zip(names.clone()).collect();
        let (source, alias) = (quote_ident(&table.name), table.name.clone());
        let relation = ItemNames { source, alias, columns: names, ..ItemNames::default() };
        LevelNames { relations: vec![relation], columns, ..LevelNames::default() }
    }

    pub(super) fn alias(&self, relation: usize) -> String {
        quote_ident(&self.relations[relation].alias)
    }

    /// The text that refers to a column, and the name that it gives to a result.
    pub(super) fn reference(&self, column: Star) -> Option<(String, String)> {
        let name = self.columns.get(&column)?.clone();
        let item = match column {
            Star::Column { relation, .. } => &self.relations[relation],
            Star::Joined { join, .. } => self.joins.get(&join)?,
            Star::Merged(merged) => {
                return self.origins[merged].map_or(Some((quote_ident(&name), name)), |origin| self.reference(origin));
            }
        };
        Some((format!("{}.{}", quote_ident(&item.alias), quote_ident(&name)), name))
    }

    pub(super) fn has_alias(&self, alias: &String) -> bool {
        self.relations.iter().chain(self.joins.values()).any(|item| item.alias == *alias)
    }

    /// Names the columns of USING, on both sides of each join. With `is_global` they are unique in the whole level.
    fn name_using(&mut self, item: &mut Item<'_>, level: &Level, is_global: bool) {
        let ItemKind::Join { sides, alias } = &mut item.kind else { return };
        let mut reserved = item.reserved.clone();
        for (column, merged) in merged_in(level, &item.relations).into_iter().enumerate() {
            let shown = alias.map_or(Star::Merged(merged), |(join, _)| Star::Joined { join, column });
            let name = self.columns.get(&shown).cloned().unwrap_or_else(|| {
                unique(level.star_name(shown), |name| reserved.contains(name) || self.reserved.contains(name))
            });
            let same = [shown, Star::Merged(merged)].into_iter().chain(level.merged[merged].sides);
            self.columns.extend(same.map(|star| (star, name.clone())));
            self.reserved.extend(is_global.then(|| name.clone()));
            reserved.push(name);
        }
        for side in sides.iter_mut() {
            side.reserved.clone_from(&reserved);
            self.name_using(side, level, is_global);
        }
    }

    /// Names those of an item's columns that USING has not named. Each has the name that it should keep if it can.
    fn name_columns(&mut self, item: &Item<'_>, columns: &[(Star, String)]) {
        let mut taken = Vec::from_iter(columns.iter().filter_map(|(star, _)| self.columns.get(star).cloned()));
        taken.extend(item.reserved.iter().chain(&self.reserved).cloned());
        for (star, wanted) in columns {
            let name = self.columns.entry(*star).or_insert_with(|| unique(wanted, |name| taken.contains(name)));
            taken.push(name.clone());
        }
    }
}

impl Printer<'_> {
    /// Chooses the names of the level whose FROM clause the binder has just bound.
    pub(super) fn name_relations(&mut self, from: &[ast::TableWithJoins]) -> Option<()> {
        let level = &self.binder.level;
        let origins = level.merged.iter().map(|merged| merged.origin).collect();
        let (mut names, mut items) = (LevelNames { origins, ..LevelNames::default() }, Vec::<Item<'_>>::new());
        // Such a column is printed without a qualifier.
        let is_global =
            level.merged.iter().any(|it| it.origin.is_none() && alias_in(level, &it.relations, true).is_none());
        for written in from {
            let mut item = Item::of_joins(written, items.last().map_or(0, |last| last.relations.end), level);
            names.name_using(&mut item, level, is_global);
            items.push(item);
        }
        for item in &items {
            self.name_item(item, &mut names)?;
        }
        *self.layout().levels.last_mut()? = names;
        Some(())
    }

    /// Names the old and the new row of RETURNING. Returns the WITH clause that gives these names, if one is needed.
    pub(super) fn name_row_versions(&mut self) -> Option<String> {
        let (level, mut options) = (&self.binder.level, Vec::new());
        let names = self.layout.as_mut()?.levels.last_mut()?;
        for (relation, word) in level.row_versions.clone().zip(["OLD", "NEW"]) {
            let written = &level.relations[relation].alias;
            let alias = if written.is_empty() { String::new() } else { unique(written, |it| names.has_alias(it)) };
            if !alias.is_empty() && alias != word.to_lowercase() {
                options.push(format!("{word} AS {}", quote_ident(&alias)));
            }
            let columns = (0..).map(|column| Star::Column { relation, column });
            names.columns.extend(columns.zip(names.relations.first()?.columns.iter().cloned()));
            names.relations.push(ItemNames { alias, ..ItemNames::default() });
        }
        Some(if options.is_empty() { String::new() } else { format!("WITH ({}) ", options.join(", ")) })
    }

    fn free_alias(&self, wanted: &str, names: &LevelNames) -> Option<String> {
        let around = self.layout.as_ref()?.levels.split_last()?.1;
        Some(unique(wanted, |alias| around.iter().chain([names]).any(|level| level.has_alias(alias))))
    }

    /// Names an item and everything in it, and returns its columns.
    fn name_item(&mut self, item: &Item<'_>, names: &mut LevelNames) -> Option<Vec<ItemColumn>> {
        let (sides, alias) = match &item.kind {
            ItemKind::Relation(factor) => return self.name_relation(item, factor, names),
            ItemKind::Join { sides, alias } => (sides, alias),
        };
        let (left, right) = (self.name_item(&sides[0], names)?, self.name_item(&sides[1], names)?);
        let level = &self.binder.level;
        let merged = merged_in(level, &item.relations);
        let is_kept = |(star, _): &ItemColumn| !merged.iter().any(|at| level.merged[*at].sides.contains(star));
        let own = merged.iter().map(|at| (Star::Merged(*at), false));
        let below = Vec::from_iter(own.chain(left.into_iter().chain(right).filter(is_kept)));
        let Some((join, written)) = *alias else { return Some(below) };
        // The old columns come first in the binder's numbering, and have the first choice of names.
        let mut order = Vec::from_iter(0..below.len());
        order.sort_by_key(|at| below[*at].1);
        let (mut shown, mut wanted) = (below.clone(), Vec::new());
        for (column, at) in order.into_iter().enumerate() {
            let star = Star::Joined { join, column };
            let name = if column < written { level.star_name(star) } else { names.columns.get(&below[at].0)? };
            wanted.push((star, name.to_owned()));
            shown[at].0 = star;
        }
        names.name_columns(item, &wanted);
        let list = |columns: &[ItemColumn]| Vec::from_iter(columns.iter().map(|(star, _)| names.columns[star].clone()));
        let (columns, real) = (list(&shown), list(&below));
        let alias = self.with_scope(item.relations.clone(), join + 1, |printer| {
            printer.free_alias(&printer.binder.level.join_aliases[join].name, names)
        })?;
        let needs_columns = columns != real;
        names.joins.insert(join, ItemNames { alias, needs_alias: true, columns, needs_columns, ..Default::default() });
        Some(shown)
    }

    fn name_relation(
        &mut self,
        item: &Item<'_>,
        factor: &TableFactor,
        names: &mut LevelNames,
    ) -> Option<Vec<ItemColumn>> {
        let relation = item.relations.start;
        let mut own = self.with_scope(item.relations.clone(), 0, |printer| printer.current_names(relation, factor))?;
        let alias = self.free_alias(&own.alias, names)?;
        (own.needs_alias, own.alias) = (own.needs_alias || alias != own.alias, alias);
        let stars = (0..own.columns.len()).map(|column| Star::Column { relation, column });
        names.name_columns(item, &Vec::from_iter(stars.clone().zip(own.columns.iter().cloned())));
        let columns = Vec::from_iter(stars.clone().map(|star| names.columns[&star].clone()));
        (own.needs_columns, own.columns) = (own.needs_columns || columns != own.columns, columns);
        names.relations.push(own);
        Some(stars.map(|star| (star, self.binder.level.star_name(star).is_empty())).collect())
    }

    /// The names that a relation would have if nothing collided.
    fn current_names(&self, at: usize, factor: &TableFactor) -> Option<ItemNames> {
        let (relation, alias, ctes) = (&self.binder.level.relations[at], alias_of(factor), &self.layout.as_ref()?.ctes);
        let aliased = alias.map_or(0, |alias| alias.columns.len());
        let own_columns = relation.columns.iter().filter(|column| column.number >= 0);
        let mut names = ItemNames {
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
            return Some(ItemNames { source: quote_ident(&name.name), ..names });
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
}
