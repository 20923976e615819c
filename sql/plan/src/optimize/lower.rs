//! From the binder's trees, whose columns are positions, to the logical plan.
//!
//! Operators are built through the rules of [`super::rewrite`], so the result is already rewritten. Afterwards only
//! filters, maps and join conditions contain subqueries.

use std::rc::Rc;

use super::locking_subqueries::with_outer_conditions;
use super::rel::{Branch, Id, Key, LogicalGrouping, LogicalSubquery, Rel};
use super::rewrite::replace;
use super::selectivity::Distribution;
use super::{Optimizer, grow_stack, instants};
use crate::error::{Error, SqlState};
use crate::logical::conditions::{conjuncts, null, same};
use crate::logical::expression::Expr;
use crate::logical::limits::check_limits;
use crate::logical::query::{BoundQuery, BoundSource, SortKey};
use crate::logical::relational::{AggregateCall, JoinKind, Node, SetKind, Subquery, SubqueryKind};
use crate::logical::routine_call::Calls as _;
use crate::logical::volatile::is_volatile;
use crate::physical::access::Access;
use crate::physical::operator::JoinType;
use crate::physical::select::Source;
use crate::types::Type;

/// A relation and the ids of the columns that the bound node has by position.
pub(super) type Lowered = (Rel, Vec<Id>);

/// The names that are visible from outside the node being lowered.
#[derive(Default)]
pub(super) struct Scopes {
    /// The rows of the enclosing queries, innermost last.
    outer: Vec<Vec<Id>>,
    /// The enclosing recursive queries and local CTEs, each with the column that stands for its rows.
    pub work_tables: Vec<(usize, Id)>,
}

fn keys_of(keys: &[SortKey], row: &[Id]) -> Vec<Key> {
    let key =
        |key: &SortKey| Key { column: row[key.ordinal], descending: key.descending, nulls_first: key.nulls_first };
    keys.iter().map(key).collect()
}

/// Puts DISTINCT ON below the functions that follow the sort, as PostgreSQL does.
fn unique_after_sort(sorted: Rel, on: Vec<Id>) -> Rel {
    match sorted {
        Rel::Map { input, values } => unique_after_sort(*input, on).map(values),
        Rel::ProjectSet { input, arrays } => Rel::ProjectSet { input: Box::new(unique_after_sort(*input, on)), arrays },
        sort => Rel::Unique { input: Box::new(sort), on },
    }
}

fn needs_subplan(expr: &Expr) -> bool {
    expr.has_subquery() || expr.must_await()
}

/// Keeps the subqueries and calls in an aggregate's arguments from running for the rows that its FILTER drops.
fn guard<'e>(arguments: impl Iterator<Item = &'e mut Expr>, filter: Option<&Expr>) {
    let Some(filter) = filter.filter(|filter| !is_volatile(filter)) else { return };
    for argument in arguments.filter(|argument| needs_subplan(argument) || argument.is_volatile()) {
        *argument = Expr::Case { branches: vec![(filter.clone(), argument.clone())], otherwise: Box::new(null()) };
    }
}

impl Optimizer<'_, '_> {
    pub(super) fn lower_query(&mut self, plan: &BoundQuery, scopes: &mut Scopes) -> Result<Lowered, Error> {
        if let BoundSource::Relational(node) = &plan.source {
            return self.lower(node, scopes);
        }
        if plan.locks_rows() {
            let columns = plan.columns.iter().map(|column| self.new_column(&column.name, &column.ty)).collect();
            return self.leaf(plan.clone(), columns);
        }
        let (mut rel, mut row) = grow_stack(|| self.lower_source(plan, scopes))?;
        let conditions = self.lower_all(&conjuncts(plan.filter.clone()), &row, scopes)?;
        rel = self.filter(rel, conditions);
        if let Some(grouping) = &plan.grouping {
            let keys: Vec<_> = grouping.keys.iter().cloned().zip(grouping.types.iter().cloned()).collect();
            (rel, row) = self.lower_group((rel, row), &keys, &grouping.aggregates, None, &[], scopes)?;
            let having = self.lower_all(&conjuncts(grouping.having.clone()), &row, scopes)?;
            rel = self.filter(rel, having);
        }
        let types = plan.columns.iter().map(|column| &column.ty).chain(&plan.hidden);
        (rel, row) = self.project((rel, row), plan.output.iter().zip(types), scopes)?;
        for (id, column) in row.iter().zip(plan.columns.iter()) {
            if self.columns[*id].name.is_empty() {
                self.columns[*id].name.clone_from(&column.name);
            }
        }
        if plan.distinct {
            rel = rel.distinct(&row);
        }
        rel = self.sort(rel, keys_of(&plan.order_by, &row));
        row.truncate(plan.columns.len());
        Ok((self.limit(rel, plan.limit.clone(), plan.offset.clone(), Vec::new()), row))
    }

    fn lower_source(&mut self, plan: &BoundQuery, scopes: &mut Scopes) -> Result<Lowered, Error> {
        let columns: Vec<(String, Type)> = match &plan.source {
            BoundSource::Table(scan) => {
                let (wanted, mut scan) = (scan.columns.len(), (**scan).clone());
                let (policies, access) = (scan.take_policies(), Access::of_scan(scan));
                // A partitioned table's statistics describe its own, empty storage.
                let statistics = self.statistics(&access.table).filter(|_| !access.table.is_partitioned());
                let mut columns = Vec::with_capacity(access.columns.len());
                for position in &access.columns {
                    let column = &access.table.columns[*position];
                    let id = self.new_column(&column.name, &column.ty);
                    self.columns[id].distribution =
                        Distribution::of_column(&access.table, *position, statistics.as_ref());
                    self.columns[id].not_null = column.not_null;
                    columns.push(id);
                    self.columns[id].scan = Some(columns[0]);
                }
                columns.extend(access.with_key.then(|| self.new_column("(row key)", &Type::Bytea)));
                let policies = self.lower_all(&policies, &columns, &mut Scopes::default())?;
                let row = [&columns[..wanted], &columns[access.columns.len()..]].concat();
                return Ok((Rel::Scan { access: Rc::new(access), columns, policies }, row));
            }
            BoundSource::Subquery(inner, wanted) => {
                let narrowed = with_outer_conditions(inner, wanted, &plan.filter).map(Box::new);
                let (rel, row) = self.lower_query(narrowed.as_ref().unwrap_or(inner), scopes)?;
                return Ok((rel, wanted.iter().map(|column| row[*column]).collect()));
            }
            BoundSource::Virtual(table, wanted) => {
                let all = table.columns();
                wanted.iter().map(|column| (all[*column].0.to_owned(), all[*column].1.clone())).collect()
            }
            BoundSource::Series(series)
                if [&series.start, &series.stop, &series.step].into_iter().any(Expr::must_await) =>
            {
                return self.lower_function(Expr::Series(series.clone()), &series.ty, scopes);
            }
            BoundSource::Unnest(array, element) if array.must_await() => {
                return self.lower_function((**array).clone(), element, scopes);
            }
            BoundSource::Cte(scan) => scan.described().map(|(name, ty)| (name.to_owned(), ty.clone())).collect(),
            BoundSource::OneRow => Vec::new(),
            BoundSource::Series(series) => vec![("generate_series".to_owned(), series.ty.clone())],
            BoundSource::Unnest(_, element) => vec![("unnest".to_owned(), element.clone())],
            // The binder leaves the columns of VALUES and of an InitPlan's rows as they are.
            _ => plan.columns.iter().map(|column| (column.name.clone(), column.ty.clone())).collect(),
        };
        let ids = columns.iter().map(|(name, ty)| self.new_column(name, ty)).collect::<Vec<_>>();
        self.leaf(BoundQuery::of_source(plan.source.clone(), self.result_columns(&ids)), ids)
    }

    /// The rows of a function in FROM whose evaluation calls a routine.
    fn lower_function(&mut self, array: Expr, element: &Type, scopes: &mut Scopes) -> Result<Lowered, Error> {
        let input = Box::new(Node::Rows(Box::new(BoundQuery::one_row())));
        let (rel, mut row) = self.lower(&Node::ProjectSet { input, arrays: vec![(array, element.clone())] }, scopes)?;
        Ok((rel, row.split_off(row.len() - 1)))
    }

    /// Makes a volatile FILTER a column of the input, so that it can guard the arguments.
    fn compute_filter(
        &mut self,
        filter: &mut Option<Expr>,
        (rel, row): &mut Lowered,
        scopes: &mut Scopes,
    ) -> Result<(), Error> {
        if let Some(filter) = filter.as_mut().filter(|filter| filter.has_effects() || is_volatile(filter)) {
            let (id, value) = (self.new_column("", &Type::Bool), self.lower_expression(filter, row, scopes)?);
            replace(rel, |rel| rel.map(vec![(id, value)]));
            *filter = Expr::Column(row.len());
            row.push(id);
        }
        Ok(())
    }

    fn leaf(&mut self, query: BoundQuery, columns: Vec<Id>) -> Result<Lowered, Error> {
        let is_volatile = query.is_volatile();
        let plan = self.simple_query(query, None)?;
        for id in &columns {
            self.columns[*id].distribution = Distribution::with_distinct(plan.estimates.result.rows);
        }
        match &plan.source {
            Source::Virtual(table, wanted) => self.describe_system_columns(*table, wanted, &columns),
            Source::Cte(scan) => self.describe_cte_columns(scan, &columns),
            _ => {}
        }
        Ok((Rel::Leaf { plan: Rc::new(plan), columns: columns.clone(), is_volatile }, columns))
    }

    fn lower(&mut self, node: &Node, scopes: &mut Scopes) -> Result<Lowered, Error> {
        let lowered = grow_stack(|| self.lower_node(node, scopes))?;
        check_limits().map(|()| lowered)
    }

    fn lower_node(&mut self, node: &Node, scopes: &mut Scopes) -> Result<Lowered, Error> {
        Ok(match node {
            Node::Rows(plan) => self.lower_query(plan, scopes)?,
            Node::Filter { input, conditions } => {
                let (mut rel, row) = self.lower(input, scopes)?;
                let mut conditions = self.lower_all(conditions, &row, scopes)?;
                self.precompute_keys(&mut [&mut rel], &mut conditions)?;
                (self.filter(rel, conditions), row)
            }
            Node::Project { input, output } => {
                let input = self.lower(input, scopes)?;
                self.project(input, output.iter().map(|(expr, ty)| (expr, ty)), scopes)?
            }
            Node::Join { left, right, kind, on } | Node::Lateral { left, right, kind, on } => {
                let (mut left, mut row) = self.lower(left, scopes)?;
                let depth = scopes.outer.len();
                scopes.outer.extend(matches!(node, Node::Lateral { .. }).then(|| row.clone()));
                let (mut right, right_row) = self.lower(right, scopes)?;
                scopes.outer.truncate(depth);
                row.extend(right_row);
                let mut on = self.lower_all(on, &row, scopes)?;
                self.precompute_keys(&mut [&mut left, &mut right], &mut on)?;
                let rel = match kind {
                    JoinKind::Inner => self.join(left, right, JoinType::Inner, on),
                    JoinKind::Left => self.join(left, right, JoinType::Left, on),
                    JoinKind::Right => self.join(right, left, JoinType::Left, on),
                    JoinKind::Full => self.join(left, right, JoinType::Full, on),
                };
                (rel, row)
            }
            Node::ProjectSet { input, arrays } => {
                let (rel, mut row) = self.lower(input, scopes)?;
                let (mut hoisted, mut lowered) = (Vec::new(), Vec::new());
                for (array, element) in arrays {
                    let array = match array {
                        // A series stays incremental.
                        Expr::Series(series) if array.must_await() => {
                            let mut series = series.clone();
                            for bound in [&mut series.start, &mut series.stop, &mut series.step] {
                                *bound = self.lower_hoisted(bound, &row, &mut hoisted, scopes)?;
                            }
                            Expr::Series(series)
                        }
                        _ => self.lower_hoisted(array, &row, &mut hoisted, scopes)?,
                    };
                    lowered.push((self.new_column("", element), array));
                }
                row.extend(lowered.iter().map(|(id, _)| id));
                (Rel::ProjectSet { input: Box::new(rel.map(hoisted)), arrays: lowered }, row)
            }
            Node::Group { input, keys, sets, aggregates, groupings } => {
                let input = self.lower(input, scopes)?;
                self.lower_group(input, keys, aggregates, sets.as_ref(), groupings, scopes)?
            }
            Node::Window { input, calls } => {
                let mut input = self.lower(input, scopes)?;
                let (width, mut calls) = (input.1.len(), calls.clone());
                calls.iter_mut().try_for_each(|call| self.compute_filter(&mut call.filter, &mut input, scopes))?;
                let ((rel, mut row), mut hoisted, mut lowered) = (input, Vec::new(), Vec::new());
                for mut call in calls {
                    guard(call.arguments.iter_mut(), call.filter.as_ref());
                    self.lower_parts(|change| call.expressions(change), &row, &mut hoisted, scopes)?;
                    lowered.push((self.new_column("", &call.ty), call));
                }
                row.truncate(width);
                row.extend(lowered.iter().map(|(id, _)| id));
                (Rel::Window { input: Box::new(rel.map(hoisted)), calls: lowered }, row)
            }
            Node::Distinct { input, on: None } => {
                let (rel, row) = self.lower(input, scopes)?;
                (rel.distinct(&row), row)
            }
            Node::Distinct { input, on: Some((count, keys)) } => self.lower_distinct_on(input, *count, keys, scopes)?,
            Node::Sort { input, keys } => {
                let (rel, row) = self.lower(input, scopes)?;
                (self.sort(rel, keys_of(keys, &row)), row)
            }
            Node::Limit { input, limit, offset, ties } => {
                let (rel, row) = self.lower(input, scopes)?;
                let ties = ties.iter().map(|ordinal| row[*ordinal]).collect();
                let mut count = |count: &Option<Expr>| {
                    count.as_ref().map(|count| self.lower_expression(count, &[], scopes)).transpose()
                };
                let (limit, offset) = (count(limit)?, count(offset)?);
                (self.limit(rel, limit, offset, ties), row)
            }
            Node::Set { .. } => self.lower_set(node, scopes)?,
            Node::Recursive { id, first, step, all } => {
                let first = Box::new(self.branch(first, scopes)?);
                let table = self.new_column("(work table)", &Type::Unknown);
                scopes.work_tables.push((*id, table));
                let step = Box::new(self.branch(step, scopes)?);
                scopes.work_tables.pop();
                let columns = self.columns_like(&first.output, &node.types());
                (Rel::Recursive { first, step, all: *all, table, columns: columns.clone() }, columns)
            }
            Node::With { ctes, input } => self.lower_with(ctes, input, scopes)?,
            Node::WorkTable { id, types } => {
                let Some((_, table)) = scopes.work_tables.iter().rfind(|(known, _)| known == id) else {
                    let message = "recursive reference to a query must not appear within a subquery";
                    return Err(Error::new(SqlState::INVALID_RECURSION, message));
                };
                let columns: Vec<Id> = types.iter().map(|ty| self.new_column("", ty)).collect();
                (Rel::WorkTable { table: *table, columns: columns.clone() }, columns)
            }
        })
    }

    pub(super) fn branch(&mut self, node: &Node, scopes: &mut Scopes) -> Result<Branch, Error> {
        self.lower(node, scopes).map(|(rel, output)| Branch { rel, output })
    }

    /// New columns with the names of `models`.
    fn columns_like(&mut self, models: &[Id], types: &[Type]) -> Vec<Id> {
        models.iter().zip(types).map(|(model, ty)| self.new_column(&self.columns[*model].name.clone(), ty)).collect()
    }

    fn lower_set(&mut self, node: &Node, scopes: &mut Scopes) -> Result<Lowered, Error> {
        let Node::Set { kind, all, left, right } = node else { return self.lower(node, scopes) };
        let (mut pending, mut branches) = (vec![&**right, &**left], Vec::new());
        while let Some(next) = pending.pop() {
            match next {
                // Under a UNION that removes duplicates, it does not matter whether the inner ones do.
                Node::Set { kind: SetKind::Union, all: inner, left, right }
                    if *kind == SetKind::Union && (*inner || !*all) =>
                {
                    pending.extend([&**right, &**left]);
                }
                _ => branches.push(self.branch(next, scopes)?),
            }
        }
        let columns = self.columns_like(&branches[0].output, &right.types());
        let is_union = *kind == SetKind::Union;
        let rel = Rel::Set { kind: *kind, all: *all || is_union, branches, columns: columns.clone() };
        Ok((if is_union && !*all { rel.distinct(&columns) } else { rel }, columns))
    }

    /// The input's first `count` columns are copies of later ones, and `keys` are those of ORDER BY.
    fn lower_distinct_on(
        &mut self,
        input: &Node,
        count: usize,
        keys: &[SortKey],
        scopes: &mut Scopes,
    ) -> Result<Lowered, Error> {
        let Node::Project { input, output } = input else { return Err(Error::internal("DISTINCT ON has no output")) };
        let (copies, output) = output.split_at(count);
        let input = self.lower(input, scopes)?;
        let (rel, row) = self.project(input, output.iter().map(|(expr, ty)| (expr, ty)), scopes)?;
        let original = |(copy, _): &(Expr, Type)| {
            // Prefer the sort key: a volatile expression may appear in the output twice.
            let mut ordinals = keys.iter().map(|key| key.ordinal - count).chain(0..output.len());
            let ordinal = ordinals.find(|ordinal| same(&output[*ordinal].0, copy));
            ordinal.map(|ordinal| row[ordinal]).ok_or_else(|| Error::internal("DISTINCT ON is not in the output"))
        };
        let on = copies.iter().map(original).collect::<Result<Vec<Id>, _>>()?;
        let keys: Vec<SortKey> = keys.iter().map(|key| SortKey { ordinal: key.ordinal - count, ..*key }).collect();
        let (has_order_by, mut keys) = (!keys.is_empty(), keys_of(&keys, &row));
        keys.extend(on.iter().map(|column| Key { column: *column, descending: false, nulls_first: false }));
        let sorted = self.sort(rel, keys);
        Ok((
            if has_order_by { unique_after_sort(sorted, on) } else { Rel::Unique { input: Box::new(sorted), on } },
            row,
        ))
    }

    fn lower_group(
        &mut self,
        mut input: Lowered,
        keys: &[(Expr, Type)],
        aggregates: &[AggregateCall],
        sets: Option<&Vec<Vec<usize>>>,
        groupings: &[Vec<usize>],
        scopes: &mut Scopes,
    ) -> Result<Lowered, Error> {
        let mut aggregates = aggregates.to_vec();
        aggregates.iter_mut().try_for_each(|call| self.compute_filter(&mut call.filter, &mut input, scopes))?;
        let (rel, row) = input;
        let (mut hoisted, mut grouping) = (Vec::new(), LogicalGrouping { sets: sets.cloned(), ..Default::default() });
        for (key, ty) in keys {
            let id = match key {
                Expr::Column(ordinal) if sets.is_none() => row[*ordinal],
                _ => self.new_column("", ty),
            };
            grouping.keys.push((id, self.lower_hoisted(key, &row, &mut hoisted, scopes)?));
        }
        for mut call in aggregates {
            guard(call.arguments.iter_mut().chain(call.order_by.iter_mut().map(|(key, ..)| key)), call.filter.as_ref());
            self.lower_parts(|change| call.expressions(change), &row, &mut hoisted, scopes)?;
            grouping.aggregates.push((self.new_column(&call.function.name, &call.function.result), call));
        }
        for keys in groupings {
            grouping.groupings.push((self.new_column("grouping", &Type::Int32), keys.clone()));
        }
        let row = grouping.columns();
        Ok((Rel::Group { input: Box::new(rel.map(hoisted)), grouping: Box::new(grouping) }, row))
    }

    fn project<'e>(
        &mut self,
        (rel, row): Lowered,
        output: impl Iterator<Item = (&'e Expr, &'e Type)>,
        scopes: &mut Scopes,
    ) -> Result<Lowered, Error> {
        let (mut values, mut columns) = (Vec::new(), Vec::new());
        for (expr, ty) in output {
            columns.push(if let Expr::Column(ordinal) = expr {
                row[*ordinal]
            } else {
                let id = self.new_column("", ty);
                values.push((id, self.lower_expression(expr, &row, scopes)?));
                id
            });
        }
        Ok((rel.map(values), columns))
    }

    /// Lowers, in place, each expression that `parts` visits.
    fn lower_parts(
        &mut self,
        parts: impl FnOnce(&mut dyn FnMut(&mut Expr)),
        row: &[Id],
        hoisted: &mut Vec<(Id, Expr)>,
        scopes: &mut Scopes,
    ) -> Result<(), Error> {
        let mut result = Ok(());
        parts(&mut |expr| match self.lower_hoisted(expr, row, hoisted, scopes) {
            Ok(lowered) => *expr = lowered,
            Err(error) => result = Err(error),
        });
        result
    }

    /// Lowers an expression for an operator that cannot run subqueries: one that has any moves to `hoisted`.
    fn lower_hoisted(
        &mut self,
        expr: &Expr,
        row: &[Id],
        hoisted: &mut Vec<(Id, Expr)>,
        scopes: &mut Scopes,
    ) -> Result<Expr, Error> {
        let lowered = self.lower_expression(expr, row, scopes)?;
        // Volatile functions keep their order: `currval` must follow the `nextval` of its row.
        if !needs_subplan(expr) && (hoisted.is_empty() || !expr.is_volatile()) {
            return Ok(lowered);
        }
        let id = self.new_column("", &Type::Unknown);
        hoisted.push((id, lowered));
        Ok(Expr::Column(id))
    }

    fn lower_all(&mut self, conditions: &[Expr], row: &[Id], scopes: &mut Scopes) -> Result<Vec<Expr>, Error> {
        let mut lowered = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let condition = self.lower_expression(condition, row, scopes)?;
            let parts = self.simplify(conjuncts(Some(condition))).into_iter().flat_map(|part| self.factor(part));
            lowered
                .extend(parts.map(|part| instants::as_hashable(&part).filter(|it| self.may_join(it)).unwrap_or(part)));
        }
        Ok(lowered)
    }

    /// Whether a condition may use the columns of more than one relation.
    fn may_join(&self, condition: &Expr) -> bool {
        let scans = Vec::from_iter(self.uses([condition]).into_iter().map(|id| self.columns[id].scan));
        scans.iter().any(|scan| scan.is_none() || *scan != scans[0])
    }

    pub(super) fn lower_expression(&mut self, expr: &Expr, row: &[Id], scopes: &mut Scopes) -> Result<Expr, Error> {
        let (mut lowered, mut result) = (expr.clone(), Ok(()));
        lowered.rewrite(&mut |part| match part {
            Expr::Column(ordinal) => Some(Expr::Column(row[*ordinal])),
            Expr::Outer { levels, ordinal } => Some(Expr::Column(scopes.outer[scopes.outer.len() - levels][*ordinal])),
            Expr::Subquery(subquery) => Some(match self.lower_subquery(subquery, row, scopes) {
                Ok(id) => Expr::Column(id),
                Err(error) => {
                    result = Err(error);
                    Expr::boolean(false)
                }
            }),
            _ => None,
        });
        result.map(|()| lowered)
    }

    fn lower_subquery(&mut self, subquery: &Subquery, row: &[Id], scopes: &mut Scopes) -> Result<Id, Error> {
        scopes.outer.push(row.to_vec());
        let query = self.branch(&subquery.plan, scopes);
        scopes.outer.pop();
        let Branch { mut rel, mut output } = query?;
        let (mut kind, mut casts) = (subquery.kind.clone(), Vec::new());
        for (member, column) in kind.members_mut().iter_mut().zip(&mut output) {
            member.operand = self.lower_expression(&member.operand, row, scopes)?;
            if let Some(cast) = member.cast.take() {
                let converted = self.new_column("", &cast.to);
                casts.push((converted, Expr::Cast(Box::new((cast, Expr::Column(*column))))));
                *column = converted;
            }
        }
        if matches!(kind, SubqueryKind::Exists) {
            (rel, output) = (self.for_existence(rel), Vec::new());
        }
        let mut query = Branch { rel: rel.map(casts), output };
        self.remove_unused(&mut query);
        let operands = || kind.members().iter().map(|member| &member.operand);
        let uses = &self.free_columns(&query.rel) | &self.uses(operands());
        let is_volatile = self.rel_is_volatile(&query.rel) || operands().any(|operand| self.is_volatile(operand));
        let id = self.new_column("", &subquery.ty);
        self.columns[id].subquery = Some(self.subqueries.len());
        let has_effects = self.binder.may_call_routines()
            && (subquery.plan.has_effects() || operands().any(|operand| self.has_effects(operand)));
        self.subqueries.push(LogicalSubquery { kind, query: Rc::new(query), uses, is_volatile, has_effects });
        Ok(id)
    }
}
