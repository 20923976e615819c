//! The order and the methods of joins.
//!
//! Plans are left-deep. From each possible first relation, the cheapest next join is added greedily, as a nested loop
//! (a lookup join, if an index serves the condition) or as a hash join. The cheapest complete order wins. The search
//! compares estimates, and only the winner is built.

use std::collections::HashMap;
use std::rc::Rc;

use super::Optimizer;
use super::access_paths::SHIPPED_ROW;
use super::build::{HASH_BUILD, HASH_PROBE, PhysicalPlan, ROW};
use super::join_graph::{JoinGraph, Mask, Relation};
use super::rel::{Columns, Rel};
use super::rewrite::replace;
use super::search::Requirements;
use super::subplans::RUN;
use crate::error::Error;
use crate::logical::conditions::conjunction;
use crate::logical::expression::Expr;
use crate::physical::access::Path;
use crate::physical::estimate::Estimate;
use crate::physical::join_filter::{column_of, reaches_scan};
use crate::physical::operator::{HashJoin, JoinSide, JoinType, NestedLoop, Operator};
use crate::physical::select::{SelectPlan, Source};

/// The number of first relations to try: those with the fewest rows.
const STARTS_MAX: usize = 8;
/// Later joins may drop rows, so under a LIMIT a join expects this many times the rows that are required.
const GOAL_SLACK: f64 = 3.0;
/// The cost that each row of an intermediate result is expected to cause in later joins.
const LATER_COST: f64 = 5.0;
/// Where the alternative is a scan that costs more than this, each lookup of a range costs this much more: it seeks in
/// every replica set, and misses the CPU caches. Smaller tables keep their lookups, which conflict with fewer writers.
const LARGE_SCAN: f64 = 25_000.0;
const LARGE_TABLE_SEEK: f64 = 20.0;
/// The most rows whose keys are expected to fit in a key filter.
const FILTER_KEYS_MAX: f64 = 500_000.0;
/// The cost of the first page of a scan. A hash join reads an inner side that is cheaper before its outer side, because
/// either may be empty and make the other one needless.
const FIRST_PAGE: f64 = 4096.0;

/// A relation that is filtered by its join condition, with the columns of the outer row as arguments.
struct Lookup {
    rel: Rel,
    plan: PhysicalPlan,
}

#[derive(Clone)]
enum Method {
    NestedLoop(Rc<Lookup>),
    /// `swapped`: the rows joined so far go into the hash table, not the new relation.
    Hash {
        plan: Rc<PhysicalPlan>,
        swapped: bool,
        /// The estimate of the new relation, if the keys of the rows joined so far filter its scan.
        filtered: Option<Estimate>,
    },
}

/// Joining one more relation.
#[derive(Clone)]
struct Step {
    relation: usize,
    method: Method,
    /// The conditions of the graph that an inner join checks.
    on: Vec<usize>,
    /// The conditions of the graph that are checked after the join.
    after: Vec<usize>,
    /// Of the join and all before it, without `after`.
    estimate: Estimate,
}

/// The first relation of a join order.
struct Start {
    relation: usize,
    plan: PhysicalPlan,
    /// The relation, if it is a semi join that begins with its distinct values.
    distinct: Option<usize>,
}

/// The search over one graph, with the plans of its relations so far.
struct JoinSearch<'g> {
    graph: &'g JoinGraph,
    required: &'g Requirements<'g>,
    /// The columns that are needed above the join or in it.
    columns: Columns,
    /// By relation.
    full_plans: HashMap<usize, Rc<PhysicalPlan>>,
    /// By relation, conditions, and the order of magnitude of the number of runs.
    lookups: HashMap<(usize, Vec<usize>, i32), Rc<Lookup>>,
}

impl JoinGraph {
    fn exprs(&self, conditions: &[usize]) -> Vec<Expr> {
        conditions.iter().map(|ordinal| self.conditions[*ordinal].expr.clone()).collect()
    }

    /// The whole condition of a step.
    fn on(&self, relation: usize, conditions: &[usize]) -> Vec<Expr> {
        self.relations[relation].on.iter().cloned().chain(self.exprs(conditions)).collect()
    }

    /// The conditions that can be checked with the relations `joined` and could not with those of `before`.
    fn new_conditions(&self, before: Option<Mask>, joined: Mask, distinct: Option<usize>) -> Vec<usize> {
        let mut classes = Vec::new();
        let is_new = |ordinal: &usize| {
            let condition = &self.conditions[*ordinal];
            let is_new = condition.relations & !joined == 0
                && before.is_none_or(|before| condition.relations & !before != 0)
                && condition.for_distinct.is_none_or(|relation| distinct == Some(relation))
                && condition.class.is_none_or(|class| !classes.contains(&class));
            classes.extend(condition.class.filter(|_| is_new));
            is_new
        };
        (0..self.conditions.len()).filter(is_new).collect()
    }
}

/// After conditions whose selectivity is not known.
fn filtered(estimate: Estimate, conditions: &[usize]) -> Estimate {
    if conditions.is_empty() { estimate } else { Estimate { rows: estimate.rows / 2.0, ..estimate } }
}

impl Optimizer<'_, '_> {
    /// Plans a join, or a filter over one.
    pub(super) fn plan_join(&mut self, rel: &Rel, required: &Requirements<'_>) -> Result<Option<PhysicalPlan>, Error> {
        // Without a LIMIT, sorting the result is as good as reading the first relation in order.
        if !required.order.is_empty() && required.goal.is_none() {
            return Ok(None);
        }
        let (join, above) = match rel {
            Rel::Filter { input, conditions } => (&**input, &conditions[..]),
            other => (other, &[][..]),
        };
        if let Rel::Join { left, right, join_type: JoinType::Full, on } = join {
            if !required.order.is_empty() {
                return Ok(None);
            }
            let joined = self.plan_full_join(left, right, on, &required.with_columns(self.uses(above)))?;
            return self.add_conditions(joined, above, required).map(Some);
        }
        let graph = &self.join_graph(rel);
        let mut columns =
            required.with_columns(self.uses(graph.conditions.iter().map(|it| &it.expr).chain(&graph.last))).columns;
        for relation in &graph.relations {
            columns.extend(self.uses(&relation.on).into_iter().chain(self.free_columns(&relation.rel)));
        }
        let mut search = JoinSearch { graph, required, columns, full_plans: HashMap::new(), lookups: HashMap::new() };
        let starts = self.starts(&mut search)?;
        let is_correlated =
            |this: &Self, start: &Start| !this.free_columns(&graph.relations[start.relation].rel).is_empty();
        let prefers_correlated = required.goal.is_some()
            && required.order.is_empty()
            && starts.iter().any(|start| is_correlated(self, start));
        let mut best: Option<(f64, bool, Start, Vec<Step>)> = None;
        for start in starts {
            if best.is_some() && !self.has_search_budget() {
                break;
            }
            let (steps, estimate) = self.steps_from(&start, &mut search)?;
            // A run without a match reads all of an uncorrelated first relation. Counting on an early match would risk
            // quadratic time.
            let reads_all = prefers_correlated && !is_correlated(self, &start);
            let cost = if reads_all { estimate.total } else { estimate.cost_of(required.goal) };
            if best.as_ref().is_none_or(|(least, ..)| cost < *least) {
                best = Some((cost, reads_all, start, steps));
            }
        }
        let Some((_, reads_all, start, steps)) = best else { return Ok(None) };
        let mut joined = self.build(start, steps, graph, required)?;
        if reads_all {
            joined.plan.estimates.result.startup = joined.estimate().total;
        }
        Ok(Some(joined))
    }

    fn starts(&mut self, search: &mut JoinSearch<'_>) -> Result<Vec<Start>, Error> {
        let (required, mut starts) = (search.required, Vec::new());
        for (ordinal, relation) in search.graph.relations.iter().enumerate() {
            if !starts.is_empty() && !self.has_search_budget() {
                break;
            }
            if let Some(distinct) = relation.distinct.as_ref().filter(|_| required.order.is_empty()) {
                let plan = self.plan_unordered(distinct, &required.all_rows(search.columns.clone()))?;
                starts.push(Start { relation: ordinal, plan, distinct: Some(ordinal) });
            }
            let order = self.order_within(required.order, &relation.columns);
            if relation.join_type != JoinType::Inner
                || relation.requires != 0
                || order.is_empty() != required.order.is_empty()
            {
                continue;
            }
            let plan = match required.goal {
                Some(_) => self.plan(
                    &relation.rel,
                    &Requirements { columns: search.columns.clone(), order, ..required.clone() },
                )?,
                None => Some(PhysicalPlan::clone(&*self.full_plan(ordinal, search)?)),
            };
            starts.extend(plan.map(|plan| Start { relation: ordinal, plan, distinct: None }));
        }
        if starts.len() > STARTS_MAX {
            starts.sort_by(|a, b| a.plan.estimate().rows.total_cmp(&b.plan.estimate().rows));
            starts.truncate(STARTS_MAX);
        }
        Ok(starts)
    }

    fn full_plan(&mut self, relation: usize, search: &mut JoinSearch<'_>) -> Result<Rc<PhysicalPlan>, Error> {
        if let Some(plan) = search.full_plans.get(&relation) {
            return Ok(plan.clone());
        }
        let required = search.required.all_rows(search.columns.clone());
        let plan = Rc::new(self.plan_unordered(&search.graph.relations[relation].rel, &required)?);
        search.full_plans.insert(relation, plan.clone());
        Ok(plan)
    }

    fn lookup(
        &mut self,
        relation: usize,
        on: &[usize],
        runs: f64,
        search: &mut JoinSearch<'_>,
    ) -> Result<Rc<Lookup>, Error> {
        let loops = search.required.loops_for(runs);
        let key = (relation, on.to_vec(), loops.map_or(0, |loops| loops.log10() as i32));
        if let Some(lookup) = search.lookups.get(&key) {
            return Ok(lookup.clone());
        }
        let own = &search.graph.relations[relation];
        let rel = if self.rel_is_volatile(&own.rel) && self.free_columns(&own.rel).is_empty() {
            let whole = self.full_plan(relation, search)?;
            self.run_once(PhysicalPlan::clone(&whole))
        } else {
            own.rel.clone()
        };
        let rel = self.filter(rel, search.graph.on(relation, on));
        let required = match own.join_type {
            JoinType::Semi | JoinType::Anti => {
                Requirements { columns: Columns::new(), order: &[], goal: Some(1.0), loops }
            }
            _ => Requirements { columns: search.columns.clone(), order: &[], goal: None, loops },
        };
        let lookup = Rc::new(Lookup { plan: self.plan_unordered(&rel, &required)?, rel });
        search.lookups.insert(key, lookup.clone());
        Ok(lookup)
    }

    /// The greedy join order that begins with `start`, and its estimate.
    fn steps_from(&mut self, start: &Start, search: &mut JoinSearch<'_>) -> Result<(Vec<Step>, Estimate), Error> {
        let graph = search.graph;
        let (mut joined, mut steps): (Mask, _) = (1 << start.relation, Vec::new());
        let mut estimate = start.plan.estimate();
        while steps.len() + 1 < graph.relations.len() {
            let mut best: Option<((bool, f64), Step)> = None;
            for (ordinal, relation) in graph.relations.iter().enumerate() {
                if joined & (1 << ordinal) != 0 || relation.requires & !joined != 0 {
                    continue;
                }
                let step = self.step(ordinal, joined, estimate, start.distinct, search)?;
                let after = filtered(step.estimate, &step.after);
                let is_product = step.on.is_empty() && relation.requires == 0 && after.rows > estimate.rows * 2.0;
                let wanted = active_fraction(estimate, search.required) * after.rows;
                let rank = (is_product, after.cost_of(Some(wanted)) + wanted * LATER_COST);
                if best.as_ref().is_none_or(|(least, _)| rank < *least) {
                    best = Some((rank, step));
                }
                if !self.has_search_budget() && !is_product {
                    break;
                }
            }
            let (_, step) = best.ok_or_else(|| Error::internal("the relations of a join depend on each other"))?;
            joined |= 1 << step.relation;
            estimate = filtered(step.estimate, &step.after);
            steps.push(step);
        }
        Ok((steps, estimate))
    }

    /// The cheapest way to join the relation at `ordinal` to the `joined` ones, whose estimate is `outer`.
    fn step(
        &mut self,
        ordinal: usize,
        joined: Mask,
        outer: Estimate,
        distinct: Option<usize>,
        search: &mut JoinSearch<'_>,
    ) -> Result<Step, Error> {
        let (graph, required) = (search.graph, search.required);
        let relation = &graph.relations[ordinal];
        let (on, after): (Vec<usize>, Vec<usize>) =
            graph.new_conditions(Some(joined), joined | 1 << ordinal, distinct).into_iter().partition(|condition| {
                relation.join_type == JoinType::Inner && !self.has_subquery(&graph.conditions[*condition].expr)
            });
        let conditions = graph.on(ordinal, &on);
        let can_hash = !relation.is_lateral && !conditions.iter().any(|condition| self.has_subquery(condition));
        let fraction = active_fraction(outer, required);
        // An estimate of less than one row is not a guarantee.
        let outer_rows = outer.rows.max(1.0);
        let result_rows = |matches: f64| {
            outer.rows
                * match relation.join_type {
                    JoinType::Semi => matches.min(1.0),
                    JoinType::Anti => (1.0 - matches).max(0.1),
                    JoinType::Inner => matches,
                    _ => matches.max(1.0),
                }
        };
        let least_matches = match self.composite_key_selectivity(graph, ordinal, joined, &conditions) {
            Some(selectivity) if can_hash => self.full_plan(ordinal, search)?.estimate().rows * selectivity,
            _ => 0.0,
        };
        let (mut options, mut matches) = (Vec::new(), None);
        if !can_hash || (self.has_search_budget() && !conditions.is_empty() && !self.rel_is_volatile(&relation.rel)) {
            let lookup = self.lookup(ordinal, &on, outer_rows * fraction, search)?;
            let inner = lookup.plan.estimate();
            let goal = matches!(relation.join_type, JoinType::Semi | JoinType::Anti).then_some(1.0);
            let total = outer.total + outer_rows * (RUN + inner.cost_of(goal));
            let startup = outer.startup + inner.startup * (outer_rows * fraction).max(1.0);
            let estimate =
                Estimate { rows: result_rows(inner.rows.max(least_matches)), startup: startup.min(total), total };
            matches = Some(inner.rows);
            options.push((estimate, Method::NestedLoop(lookup)));
        }
        if can_hash {
            let plan = self.full_plan(ordinal, search)?;
            let inner = plan.estimate();
            let matches =
                matches.unwrap_or_else(|| inner.rows * self.selectivity(&conditions, &plan.layout, inner.rows));
            let matches = matches.max(least_matches);
            let has_keys = conditions.iter().any(|condition| self.hash_key(condition, &relation.columns).is_some());
            let (rows, pairs) = (result_rows(matches), outer_rows * if has_keys { matches } else { inner.rows });
            let cost = |probe: Estimate, build: Estimate| {
                let built = build.total + build.rows * HASH_BUILD;
                Estimate {
                    rows,
                    startup: probe.startup + built,
                    total: probe.total + built + probe.rows * HASH_PROBE + pairs * ROW,
                }
            };
            let is_filterable = outer.rows <= FILTER_KEYS_MAX && self.accepts_key_filter(&plan, &conditions, relation);
            let passing = (outer_rows * matches).min(inner.rows);
            let total = (inner.total - (inner.rows - passing) * SHIPPED_ROW).max(inner.startup);
            let filtered = is_filterable.then_some(Estimate { rows: passing, total, ..inner });
            if let (true, Some((estimate, Method::NestedLoop(lookup)))) =
                (inner.total > LARGE_SCAN, options.first_mut())
                && is_filterable
                && matches!(&lookup.plan.plan.source, Source::Table(access) if !matches!(access.path, Path::Keys(_)))
            {
                estimate.total += outer_rows * LARGE_TABLE_SEEK;
            }
            // These joins cannot swap their sides, so they read their outer rows ahead to filter the inner side.
            let reads_ahead = matches!(relation.join_type, JoinType::Semi | JoinType::Anti)
                && required.goal.is_none()
                && outer.rows < inner.rows;
            let own = filtered.filter(|_| reads_ahead);
            let method = |swapped, filtered| Method::Hash { plan: plan.clone(), swapped, filtered };
            options.push((cost(outer, own.unwrap_or(inner)), method(false, own)));
            if required.order.is_empty() && matches!(relation.join_type, JoinType::Inner | JoinType::Left) {
                options.push((cost(filtered.unwrap_or(inner), outer), method(true, filtered)));
            }
        }
        let cost = |estimate: &Estimate| estimate.cost_of(Some(estimate.rows.max(f64::MIN_POSITIVE) * fraction));
        let best = options.into_iter().min_by(|a, b| cost(&a.0).total_cmp(&cost(&b.0)));
        let (estimate, method) = best.ok_or_else(|| Error::internal("a join has no method"))?;
        Ok(Step { relation: ordinal, method, on, after, estimate })
    }

    /// Whether the plan of a relation is a long scan that one of the join's keys can filter.
    fn accepts_key_filter(&self, plan: &PhysicalPlan, conditions: &[Expr], relation: &Relation) -> bool {
        let keys = conditions.iter().filter_map(|condition| self.hash_key(condition, &relation.columns));
        let mut ordinals = keys.filter_map(|(own, _)| plan.ordinal_of(column_of(own)?));
        matches!(plan.plan.source, Source::Table(_))
            && plan.plan.is_streaming()
            && ordinals.any(|ordinal| reaches_scan(&plan.plan, ordinal))
    }

    fn build(
        &mut self,
        start: Start,
        steps: Vec<Step>,
        graph: &JoinGraph,
        required: &Requirements<'_>,
    ) -> Result<PhysicalPlan, Error> {
        let first = graph.exprs(&graph.new_conditions(None, 1 << start.relation, start.distinct));
        let mut outer = self.add_conditions(start.plan, &first, required)?;
        for Step { relation, method, on, after, estimate } in steps {
            let (join_type, on) = (graph.relations[relation].join_type, graph.on(relation, &on));
            let joined = match method {
                Method::NestedLoop(lookup) => self.nested_loop(outer, &lookup, join_type, estimate),
                Method::Hash { plan, swapped, filtered } => {
                    let mut plan = PhysicalPlan::clone(&plan);
                    if let Some(filtered) = filtered {
                        // The cost of the source decides whether a filter is sent, so it stays.
                        (plan.plan.estimates.source.rows, plan.plan.estimates.result) = (filtered.rows, filtered);
                    }
                    if swapped {
                        let join_type = if join_type == JoinType::Left { JoinType::Right } else { join_type };
                        self.hash_join((plan, outer), join_type, &on, estimate, JoinSide::Outer)
                    } else {
                        let side = if filtered.is_some() { JoinSide::Inner } else { JoinSide::Outer };
                        self.hash_join((outer, plan), join_type, &on, estimate, side)
                    }
                }
            };
            outer = self.add_conditions(joined, &graph.exprs(&after), required)?;
        }
        self.add_conditions(outer, &graph.last, required)
    }

    fn nested_loop(
        &mut self,
        outer: PhysicalPlan,
        lookup: &Lookup,
        join_type: JoinType,
        estimate: Estimate,
    ) -> PhysicalPlan {
        let is_filter = matches!(join_type, JoinType::Semi | JoinType::Anti);
        let added = if is_filter { Vec::new() } else { lookup.plan.layout.clone() };
        let memory = outer.memory + lookup.plan.memory;
        let inner = self.correlated(lookup.plan.clone(), &lookup.rel, &outer.layout);
        let is_lazy = inner.is_sequential || outer.plan.is_volatile() || self.rel_is_volatile(&lookup.rel);
        let join = |outer| Operator::NestedLoop(NestedLoop { outer, inner, join_type, is_lazy });
        PhysicalPlan { memory, ..self.over(outer, added, estimate, join) }
    }

    /// The scan of `side` is filtered by the keys of the other side, where that is possible.
    fn hash_join(
        &mut self,
        (outer, inner): (PhysicalPlan, PhysicalPlan),
        join_type: JoinType,
        on: &[Expr],
        estimate: Estimate,
        side: JoinSide,
    ) -> PhysicalPlan {
        let inner_columns = inner.layout.iter().copied().collect();
        let both = [&outer.layout[..], &inner.layout].concat();
        let (mut outer_keys, mut inner_keys, mut rest) = (Vec::new(), Vec::new(), Vec::new());
        for condition in on {
            match self.hash_key(condition, &inner_columns) {
                Some((own, other)) => {
                    inner_keys.push(self.bind(own, &inner.layout));
                    outer_keys.push(self.bind(other, &outer.layout));
                }
                None => rest.push(self.bind(condition, &both)),
            }
        }
        let reaches =
            |plan: &SelectPlan, keys: &[Expr]| keys.iter().filter_map(column_of).any(|at| reaches_scan(plan, at));
        let is_filtered = match (side, join_type) {
            (JoinSide::Outer, JoinType::Inner | JoinType::Semi | JoinType::Right) => {
                reaches(&outer.plan, &outer_keys) && !inner.plan.is_volatile()
            }
            (JoinSide::Inner, JoinType::Semi | JoinType::Anti) => {
                reaches(&inner.plan, &inner_keys) && !outer.plan.is_volatile()
            }
            _ => false,
        };
        let filtered = is_filtered.then_some(side);
        let builds_first = match filtered {
            Some(side) => side == JoinSide::Outer,
            None => {
                !join_type.keeps_outer()
                    && inner.estimate().total <= FIRST_PAGE.min(outer.estimate().total)
                    && !inner.plan.is_volatile()
                    && !outer.plan.is_volatile()
            }
        };
        let memory = outer.memory + inner.memory + self.bytes(&inner);
        let added = if matches!(join_type, JoinType::Semi | JoinType::Anti) { Vec::new() } else { inner.layout };
        let (inner, condition, keeps_order) = (inner.plan, conjunction(rest), outer.ordered > 0);
        let join = |outer| {
            Operator::HashJoin(HashJoin {
                outer,
                inner,
                outer_keys,
                inner_keys,
                condition,
                join_type,
                filtered,
                builds_first,
                keeps_order,
            })
        };
        PhysicalPlan { memory, ..self.over(outer, added, estimate, join) }
    }

    fn plan_full_join(
        &mut self,
        left: &Rel,
        right: &Rel,
        on: &[Expr],
        required: &Requirements<'_>,
    ) -> Result<PhysicalPlan, Error> {
        let (mut sides, mut on) = ([left.clone(), right.clone()], on.to_vec());
        // A hash join runs no subqueries, so each is computed on the side that it refers to.
        let columns = [left.columns(), right.columns()];
        let mut is_refused = false;
        for condition in &mut on {
            condition.rewrite(&mut |part| {
                let (used, Expr::Column(id)) = (&self.subquery_in(part)?.uses, part) else { return None };
                let Some(side) = (0..2).find(|side| used.is_disjoint(&columns[1 - side])) else {
                    is_refused = true;
                    return None;
                };
                let computed = self.new_column("", &self.columns[*id].ty.clone());
                replace(&mut sides[side], |rel| rel.map(vec![(computed, part.clone())]));
                Some(Expr::Column(computed))
            });
        }
        if is_refused {
            let feature = "a subquery that refers to both sides in the condition of a FULL JOIN";
            return Err(Error::unsupported(feature, "Use a LEFT JOIN, and add the other rows with UNION ALL."));
        }
        let whole = required.all_rows(required.with_columns(self.uses(&on)).columns);
        let (outer, inner) = (self.plan_unordered(&sides[0], &whole)?, self.plan_unordered(&sides[1], &whole)?);
        let (probe, build) = (outer.estimate(), inner.estimate());
        let built = build.total + build.rows * HASH_BUILD;
        let total = probe.total + built + probe.rows * HASH_PROBE;
        let estimate = Estimate { rows: probe.rows.max(build.rows), startup: probe.startup + built, total };
        Ok(self.hash_join((outer, inner), JoinType::Full, &on, estimate, JoinSide::Outer))
    }
}

/// The fraction of the `outer` rows that are expected to be read.
fn active_fraction(outer: Estimate, required: &Requirements<'_>) -> f64 {
    required.goal.map_or(1.0, |goal| (goal * GOAL_SLACK / outer.rows.max(1.0)).min(1.0))
}
