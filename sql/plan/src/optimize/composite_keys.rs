//! Estimates joins on a primary key of several columns.
//!
//! Equalities usually count as independent. If they cover such a key, the other side's columns most likely reference
//! it, and hold no more combinations than the key's table has rows. Independence would expect almost no matches.
//!
//! An overestimate would turn later lookups into scans, so any sign that the columns are not such a reference counts.

use super::Optimizer;
use super::join_graph::{JoinGraph, Mask};
use super::rel::{Id, Rel};
use crate::logical::expression::Expr;
use crate::physical::join_filter::column_of;

/// A table with statistics, and its unique keys as far as the query reads their columns.
struct Keys {
    rows: f64,
    primary: Option<Vec<Id>>,
    unique: Vec<Vec<Id>>,
}

impl Optimizer<'_, '_> {
    /// The fraction of the relation `ordinal` that matches one row of the `joined` relations, if its `conditions` are
    /// exactly the equalities with the composite primary key of one of them.
    pub(super) fn composite_key_selectivity(
        &self,
        graph: &JoinGraph,
        ordinal: usize,
        joined: Mask,
        conditions: &[Expr],
    ) -> Option<f64> {
        if conditions.len() < 2 {
            return None;
        }
        let relation = &graph.relations[ordinal];
        let sides = |condition| self.hash_key(condition, &relation.columns);
        let own: Vec<Id> = conditions.iter().map(|condition| column_of(sides(condition)?.0)).collect::<Option<_>>()?;
        let own_keys = self.keys(&relation.rel)?;
        if own_keys.primary.iter().chain(&own_keys.unique).any(|key| covers(&own, key)) {
            return None;
        }
        // Of a class of equal columns, `conditions` may name another member than the key's.
        let all = conditions.iter().chain(graph.conditions.iter().map(|condition| &condition.expr));
        let equated: Vec<Id> = all.filter_map(|condition| column_of(sides(condition)?.1)).collect();
        let others = graph.relations.iter().enumerate().filter(|(other, _)| joined & (1 << other) != 0);
        let referenced = others.filter_map(|(_, other)| self.keys(&other.rel)).filter(|keys| {
            keys.primary.as_ref().is_some_and(|key| key.len() == conditions.len() && covers(&equated, key))
        });
        let rows = referenced.map(|keys| keys.rows).reduce(f64::max)?;
        let distinct = own.iter().map(|id| self.columns[*id].distribution.distinct_values()).fold(1.0, f64::max);
        // A column with clearly more values than the key's table has rows cannot reference it.
        (distinct <= 2.0 * rows).then_some(1.0 / rows)
    }

    fn keys(&self, mut rel: &Rel) -> Option<Keys> {
        while let Rel::Filter { input, .. } = rel {
            rel = input;
        }
        let Rel::Scan { access, columns, .. } = rel else { return None };
        let table = &access.table;
        let id = |position: usize| Some(columns[access.columns.iter().position(|read| *read == position)?]);
        let by_id = |column| id(table.columns.iter().position(|it| it.id == column)?);
        let indexes = table.indexes.iter().filter(|index| index.unique);
        let unique = indexes.filter_map(|it| it.keys.iter().map(|key| by_id(key.column()?)).collect());
        Some(Keys {
            rows: columns.iter().find_map(|id| self.columns[*id].distribution.table_rows())?,
            primary: table.key_columns().iter().map(|position| id(*position)).collect(),
            unique: unique.collect(),
        })
    }
}

fn covers(columns: &[Id], key: &[Id]) -> bool {
    !key.is_empty() && key.iter().all(|id| columns.contains(id))
}
