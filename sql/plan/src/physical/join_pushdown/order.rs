//! Chooses the driving table of a flattened join, and the method and position of every other relation.
//!
//! The largest table that reaches all others drives. Lookups come before broadcasts, which then have more of their
//! keys.

use super::flatten::{FlatJoin, Id, Mask, Relation, key_column};
use super::{JoinMethod, JoinPushdown, JoinStep, JoinedRelation, JoinedTable, SCAN_COST_MIN};
use crate::catalog::Distribution;
use crate::logical::conditions::{is_row_independent, same};
use crate::logical::expression::Expr;
use crate::physical::access::{Path, RangePath};
use crate::physical::operator::JoinType;
use crate::physical::pushdown::Pushdown;
use crate::physical::select::SelectPlan;
use crate::storage::Placement;

/// Lookups in no order cost a few times as much as probes of a hash table. They replace one only from this many driving
/// rows on, where it matters more that all hosts share the work.
const UNORDERED_ROWS_MIN: f64 = 4e6;
/// A semi or anti join may search this many rows for each driving row, on average.
const SEARCHED_ROWS_MAX: f64 = 64.0;
/// The most that a broadcast may cost, as a share of the driving scan. One that turns out too large is computed again.
const BROADCAST_COST_SHARE: f64 = 0.5;

pub(super) fn choose<'p>(flat: &FlatJoin<'p>, is_forced: bool) -> Option<JoinPushdown<'p>> {
    let cost = |position: &usize| flat.relations[*position].plan.estimates.source.total;
    let mut drivers = Vec::from_iter((0..flat.relations.len()).filter(|it| is_forced || cost(it) >= SCAN_COST_MIN));
    drivers.sort_by(|a, b| cost(b).total_cmp(&cost(a)));
    drivers.into_iter().find_map(|driver| Builder::new(flat, driver, is_forced)?.build())
}

/// The steps so far from one driving table.
struct Builder<'f, 'p> {
    flat: &'f FlatJoin<'p>,
    driver: JoinedTable<'p>,
    driving_relation: &'f Relation<'p>,
    range: &'p RangePath,
    is_forced: bool,
    joined: Mask,
    /// By id: its ordinal in the combined row, once its relation is joined.
    ordinals: Vec<Option<usize>>,
    /// By class: its first column to be joined. Each later one is compared with it.
    representatives: Vec<Option<Id>>,
    width: usize,
    steps: Vec<JoinStep<'p>>,
    covered: Vec<&'p SelectPlan>,
}

/// A relation's own columns, each with a joined column that it must equal.
type Equalities = Vec<(Id, Id)>;

/// The id of a column of the relation's table, by its position there.
fn id_of(relation: &Relation<'_>, position: usize) -> Option<Id> {
    let (table, ordinals) = relation.table.as_ref()?;
    Some(relation.ids.start + ordinals.iter().position(|ordinal| table.access.columns[*ordinal] == position)?)
}

impl<'f, 'p> Builder<'f, 'p> {
    fn new(flat: &'f FlatJoin<'p>, position: usize, is_forced: bool) -> Option<Self> {
        let relation = &flat.relations[position];
        let (driver, ordinals) = relation.table.as_ref().filter(|_| relation.requires == 0)?;
        let Path::Range(range) = &driver.access.path else { return None };
        // A plan above may rely on the order of any relation, and only the driving one could keep it.
        let is_ordered = |it: &Relation<'_>| it.lookup.is_none() && it.table.iter().any(|(it, _)| it.access.ordered);
        if flat.relations.iter().any(is_ordered) {
            return None;
        }
        let mut builder = Builder {
            flat,
            driver: *driver,
            driving_relation: relation,
            range,
            is_forced,
            joined: 0,
            ordinals: vec![None; flat.id_count()],
            representatives: vec![None; flat.id_count()],
            width: 0,
            steps: Vec::new(),
            covered: [&flat.covered[..], &[relation.plan]].concat(),
        };
        builder.add_columns(relation, ordinals.iter().copied(), driver.access.columns.len());
        builder.add_conditions(position, &[])?;
        Some(builder)
    }

    fn build(mut self) -> Option<JoinPushdown<'p>> {
        let flat = self.flat;
        for _ in 1..flat.relations.len() {
            let joined = self.joined;
            let is_ready =
                |position: &usize| joined & (1 << position) == 0 && flat.relations[*position].requires & !joined == 0;
            let ready = Vec::from_iter((0..flat.relations.len()).filter(is_ready));
            let has_joined = ready.iter().any(|position| self.add_lookup(*position).is_some())
                || ready.iter().any(|position| self.add_broadcast(*position).is_some());
            has_joined.then_some(())?;
        }
        let mut first_equal = Vec::from_iter(0..self.width);
        for id in 0..flat.id_count() {
            first_equal[self.ordinals[id]?] = self.ordinals[self.representatives[flat.class(id)]?]?;
        }
        let columns = flat.columns.iter().map(|expr| self.bound(expr)).collect::<Option<_>>()?;
        let Builder { driver, steps, width, covered, .. } = self;
        Some(JoinPushdown { driver, steps, width, columns, stages: Pushdown::default(), covered, first_equal })
    }

    /// An expression over the combined row; `None` if one of its columns is not joined yet.
    fn bound(&self, expr: &Expr) -> Option<Expr> {
        let (mut expr, mut is_complete) = (expr.clone(), true);
        expr.rewrite(&mut |part| {
            let Expr::Column(id) = part else { return None };
            is_complete &= self.ordinals[*id].is_some();
            self.ordinals[*id].map(Expr::Column)
        });
        is_complete.then_some(expr)
    }

    fn equalities(&self, relation: &Relation<'_>) -> Equalities {
        if relation.requires != 0 {
            return relation.keys.clone();
        }
        relation.ids.clone().filter_map(|id| Some((id, self.representatives[self.flat.class(id)]?))).collect()
    }

    /// Whether `value` is equal to the driving table's column at `position` in every row that reaches a later step.
    fn equals_driving_column(&self, value: &Expr, position: usize) -> bool {
        let ids = key_column(value).zip(id_of(self.driving_relation, position));
        ids.is_some_and(|(a, b)| self.flat.class(a) == self.flat.class(b))
    }

    fn add_lookup(&mut self, position: usize) -> Option<()> {
        let relation = &self.flat.relations[position];
        let (table, ordinals) = relation.table.as_ref()?;
        let (key_columns, mut unused) = (table.access.table.key_columns(), self.equalities(relation));
        let keys = match (&relation.lookup, &table.access.path) {
            (Some(keys), _) => keys.clone(),
            (None, Path::Range(range)) => {
                let mut take = |column: &usize| {
                    let own = id_of(relation, *column)?;
                    Some(Expr::Column(unused.remove(unused.iter().position(|(id, _)| *id == own)?).1))
                };
                let joined = Vec::from_iter(key_columns[range.prefix.len()..].iter().map_while(&mut take));
                (!joined.is_empty()).then(|| [range.prefix.clone(), joined].concat())?
            }
            _ => return None,
        };
        let is_bounded = keys.len() == key_columns.len()
            || (matches!(relation.join_type, JoinType::Semi | JoinType::Anti) && self.may_search(relation, &keys));
        let is_cheap = relation.lookup.is_some()
            || self.follows_driving_order(&keys)
            || self.is_forced
            || (!relation.may_broadcast && self.driving_relation.plan.estimates.source.rows >= UNORDERED_ROWS_MIN);
        (is_bounded && is_cheap && self.is_colocated(relation, &keys, &unused)?).then_some(())?;

        let (own, has_own_range) = (relation.ids.clone(), relation.lookup.is_none());
        let keys = keys.iter().map(|key| self.bound(key)).collect::<Option<_>>()?;
        let later_steps = self.flat.conditions.iter().map(|(_, condition)| condition);
        let others = self.flat.relations.iter().flat_map(|it| it.on.iter().chain(it.lookup.iter().flatten()));
        let mut is_used = vec![has_own_range; own.len()];
        for expr in later_steps.chain(others).chain(&self.flat.columns) {
            expr.columns().into_iter().filter(|id| own.contains(id)).for_each(|id| is_used[id - own.start] = true);
        }
        let is_key = |id: Id| {
            (0..self.flat.id_count()).any(|other| other != id && self.flat.class(other) == self.flat.class(id))
                || self.flat.relations.iter().flat_map(|it| &it.keys).any(|(_, outer)| *outer == id)
        };
        let projection = (0..own.len()).filter(|at| is_used[*at] || is_key(own.start + at)).map(|at| ordinals[at]);
        let method = JoinMethod::Lookup { table: *table, projection: projection.collect(), has_own_range };
        let checked = self.equalities(relation);
        let offset = self.add_columns(relation, ordinals.iter().copied(), table.access.columns.len());
        self.covered.push(relation.plan);
        self.add_join(position, (method, offset), keys, (&checked, &unused))
    }

    /// Whether a search of all rows with this key prefix is affordable for each driving row. A hash join reads each row
    /// once, so lookups replace it only if no two driving rows have the same prefix.
    fn may_search(&self, relation: &Relation<'_>, keys: &[Expr]) -> bool {
        let driving_key = self.driver.access.table.key_columns();
        let is_in_prefix = |column: &usize| keys.iter().any(|key| self.equals_driving_column(key, *column));
        let is_distinct = !driving_key.is_empty() && driving_key[self.range.prefix.len()..].iter().all(is_in_prefix);
        let is_short = relation.plan.estimates.source.total <= SEARCHED_ROWS_MAX * self.driving_cost();
        self.is_forced || relation.lookup.is_some() || (is_distinct && is_short)
    }

    fn driving_cost(&self) -> f64 {
        self.driving_relation.plan.estimates.source.total
    }

    /// Whether the keys ascend as the driving table is scanned, so that the lookups are one pass over their table.
    fn follows_driving_order(&self, keys: &[Expr]) -> bool {
        let (fixed, rest) = self.driver.access.table.key_columns().split_at(self.range.prefix.len());
        let is_fixed = |key: &&Expr| {
            is_row_independent(key) || fixed.iter().any(|column| self.equals_driving_column(key, *column))
        };
        let (mut varying, mut rest) = (keys.iter().filter(|key| !is_fixed(key)), rest.iter());
        varying.all(|key| rest.next().is_none_or(|column| self.equals_driving_column(key, *column)))
            && !self.driver.access.table.key_columns().is_empty()
    }

    /// Whether every match is in the replica set of its driving row.
    fn is_colocated(&self, relation: &Relation<'_>, keys: &[Expr], unused: &[(Id, Id)]) -> Option<bool> {
        let (table, driving) = (&relation.table.as_ref()?.0.access.table, &self.driver.access.table);
        let (Distribution::Hash(own), Distribution::Hash(other), None, None) =
            (&table.distribution, &driving.distribution, table.home, driving.home)
        else {
            let placement = Placement::of_all(table);
            return Some(placement == Placement::Duplicate || (table.home.is_some() && table.home == driving.home));
        };
        let is_equal = |(part, (own, other)): (usize, (&usize, &usize))| {
            let key = table.key_columns().iter().position(|column| column == own).and_then(|at| keys.get(at));
            let fixed = self.range.slot.as_ref().map(|values| &values[part]);
            let mut checked = unused.iter().filter(|(id, _)| Some(*id) == id_of(relation, *own));
            key.is_some_and(|key| self.equals_driving_column(key, *other) || fixed.is_some_and(|it| same(it, key)))
                || checked.any(|(_, outer)| self.equals_driving_column(&Expr::Column(*outer), *other))
        };
        Some(own.len() == other.len() && own.iter().zip(other).enumerate().all(is_equal))
    }

    fn add_broadcast(&mut self, position: usize) -> Option<()> {
        let relation = &self.flat.relations[position];
        let is_cheap =
            self.is_forced || relation.plan.estimates.result.total <= BROADCAST_COST_SHARE * self.driving_cost();
        let equalities =
            Some(self.equalities(relation)).filter(|it| relation.may_broadcast && is_cheap && !it.is_empty())?;
        let key_ordinals = equalities.iter().map(|(own, _)| own - relation.ids.start).collect();
        let keys =
            equalities.iter().map(|(_, outer)| self.ordinals[*outer].map(Expr::Column)).collect::<Option<_>>()?;
        let offset = self.add_columns(relation, 0..relation.ids.len(), relation.ids.len());
        let method = JoinMethod::Broadcast { plan: relation.plan, key_ordinals };
        self.add_join(position, (method, offset), keys, (&equalities, &Vec::new()))
    }

    /// Appends `width` columns to the combined row, among which the relation's ids have these ordinals. Returns the
    /// offset.
    fn add_columns(&mut self, relation: &Relation<'_>, ordinals: impl Iterator<Item = usize>, width: usize) -> usize {
        let offset = self.width;
        relation.ids.clone().zip(ordinals).for_each(|(id, ordinal)| self.ordinals[id] = Some(offset + ordinal));
        self.width += width;
        offset
    }

    /// The step enforces all of `equalities`. Its keys do not cover the `unused` ones among them.
    fn add_join(
        &mut self,
        position: usize,
        (method, offset): (JoinMethod<'p>, usize),
        keys: Vec<Expr>,
        (equalities, unused): (&Equalities, &Equalities),
    ) -> Option<()> {
        let relation = &self.flat.relations[position];
        let equal = unused.iter().map(|(a, b)| self.ordinals[*a].zip(self.ordinals[*b])).collect::<Option<_>>();
        let on = relation.on.iter().map(|condition| self.bound(condition)).collect::<Option<_>>();
        let (equal, on) = equal.zip(on).expect("a relation is joined after those that its condition refers to");
        self.steps.push(JoinStep::Join(JoinedRelation {
            join_type: relation.join_type,
            method,
            offset,
            keys,
            equal,
            on,
        }));
        self.add_conditions(position, if relation.requires == 0 { equalities } else { &[] })
            .expect("a condition waits for its relations");
        Some(())
    }

    /// Adds the equalities and conditions that the relation at `position` completes, except those that are `enforced`.
    fn add_conditions(&mut self, position: usize, enforced: &[(Id, Id)]) -> Option<()> {
        let (flat, before) = (self.flat, self.joined);
        self.joined |= 1 << position;
        for id in flat.relations[position].ids.clone() {
            let representative = *self.representatives[flat.class(id)].get_or_insert(id);
            if representative != id && !enforced.contains(&(id, representative)) {
                self.steps.push(JoinStep::Equal(self.ordinals[id]?, self.ordinals[representative]?));
            }
        }
        for (mask, condition) in &flat.conditions {
            if mask & !self.joined == 0 && mask & !before != 0 {
                self.steps.push(JoinStep::Filter(self.bound(condition)?));
            }
        }
        Some(())
    }
}
