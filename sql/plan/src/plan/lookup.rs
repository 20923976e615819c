//! Joins by look-up: where few rows of one table are joined to another, only their partners are read of that.
//!
//! The values to look up are worked out before the first row. Whether they are few is seen then, not guessed: if they are not, the table is read as
//! it would be without them. The join itself stays as it is.

use super::access::{Access, KeyValues, Path};
use super::binder::{Binder, Prerequisite};
use super::expression::{Expr, Quantified};
use super::joins::FromTree;
use super::relational::{JoinKind, Node};
use super::select::{SelectPlan, Source};
use crate::functions::{BinaryOp, resolve_binary};

/// Most values that are looked up.
pub const LOOKUPS_MAX: usize = 1000;

impl Path {
    fn values(&self) -> Vec<&KeyValues> {
        match self {
            Path::Keys(columns) => columns.iter().collect(),
            Path::Index(path) => path.equal.iter().flatten().collect(),
            Path::Range(_) => Vec::new(),
        }
    }
}

impl Access {
    fn is_selective(&self) -> bool {
        let by_range = matches!(&self.path, Path::Range(range) if !range.prefix.is_empty() || (range.lower.is_some() && range.upper.is_some()));
        by_range || self.lookup.is_some() || !self.path.values().is_empty()
    }
}

impl Binder<'_> {
    /// Gives tables among `sources` their look-ups; `filters` are the conditions on each alone.
    pub(super) fn plan_lookups(&mut self, tree: &FromTree, sources: &mut [Source], filters: &[Vec<Expr>]) {
        let mut pairs = Vec::new();
        self.equal_columns(tree, &mut pairs);
        // A table that is looked up has few rows, and may lead to the next.
        while let Some(done) =
            pairs.iter().position(|(from, to)| self.plan_lookup(*from, *to, sources, filters).is_some())
        {
            pairs.remove(done);
        }
    }

    /// Pairs of the level's columns such that a row is of no use whose value in the second is none of the first's.
    fn equal_columns(&self, tree: &FromTree, pairs: &mut Vec<(usize, usize)>) {
        let FromTree::Join { left, right, kind, on } = tree else { return };
        self.equal_columns(left, pairs);
        self.equal_columns(right, pairs);
        for condition in on {
            let Expr::Binary(binary) = condition else { continue };
            let (BinaryOp::Equal, Expr::Column(a), Expr::Column(b)) = (binary.0.op, &binary.1, &binary.2) else {
                continue;
            };
            let is_left = |place: usize| left.holds(self.level.used[place].relation);
            let dispensable =
                |to| *kind == JoinKind::Inner || *kind == if is_left(to) { JoinKind::Right } else { JoinKind::Left };
            pairs.extend(
                [(*a, *b), (*b, *a)]
                    .into_iter()
                    .filter(|(from, to)| is_left(*from) != is_left(*to) && dispensable(*to)),
            );
        }
    }

    fn plan_lookup(&mut self, from: usize, to: usize, sources: &mut [Source], filters: &[Vec<Expr>]) -> Option<()> {
        let read = |place: usize, besides: Option<Expr>| {
            let relation = self.level.used[place].relation;
            match &sources[relation] {
                Source::Table(_) => {}
                Source::Subquery(plan, _) if matches!(plan.source, Source::Kept(_)) => {}
                _ => return None,
            }
            let filter = besides.into_iter().chain(filters[relation].iter().cloned()).collect();
            let (Node::Rows(plan), places) = self.leaf(relation, sources[relation].clone(), filter) else {
                return None;
            };
            let access = if let Source::Table(access) = &plan.source { Some(access.clone()) } else { None };
            Some((access, plan, places.iter().position(|used| *used == place)?))
        };
        let (_, driver, at) =
            read(from, None).filter(|(access, ..)| access.as_deref().is_none_or(Access::is_selective))?;
        read(to, None)?.0.filter(|access| !access.is_selective())?;
        let (slot, ty) = (self.prerequisites.len(), driver.columns[at].ty.clone());
        let op = resolve_binary(BinaryOp::Equal, &self.level.column_at(to).1.ty, &ty).ok()?;
        let among = Quantified { op, operand: Expr::Column(to), array: Expr::Slot(slot), all: false, negated: false };
        let path = read(to, Some(Expr::Quantified(Box::new(among))))?.0?.path;
        path.values().iter().find(|values| matches!(values, KeyValues::Array(Expr::Slot(used)) if *used == slot))?;
        let Source::Table(access) = &mut sources[self.level.used[to].relation] else { return None };
        access.lookup = Some((slot, path));
        let values =
            SelectPlan { output: vec![Expr::Column(at)], columns: [driver.columns[at].clone()].into(), ..*driver };
        self.prerequisites.push(Prerequisite::Lookups(Box::new(values), ty));
        Some(())
    }
}
