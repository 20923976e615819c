//! Scans of partitioned tables. Each leaf that constants do not exclude gets its own access path.

use std::sync::Arc;

use super::Optimizer;
use super::build::PhysicalPlan;
use super::implied::implied_conditions;
use super::rel::{Id, Key};
use super::search::Requirements;
use crate::catalog::Table;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::partitions::PartitionTree;
use crate::logical::partitions::pruning::Pruning;
use crate::logical::query::SortKey;
use crate::physical::access::Access;
use crate::physical::estimate::Estimate;
use crate::physical::operator::{Operator, PartitionScan};
use crate::physical::select::Source;

/// The same columns of a leaf.
fn leaf_access(access: &Access, leaf: &Arc<Table>) -> Result<Access, Error> {
    let positions = leaf.positions_of(&access.table)?;
    let columns = access.columns.iter().map(|column| positions[*column]).collect();
    Ok(Access { as_of: access.as_of.clone(), ..Access::all_rows(leaf.clone()).with_columns(columns) })
}

impl Optimizer<'_, '_> {
    /// As [`Optimizer::plan_scan`], for any table.
    pub(super) fn plan_table(
        &mut self,
        access: &Access,
        columns: &[Id],
        conditions: &[Expr],
        required: &Requirements<'_>,
    ) -> Result<Option<PhysicalPlan>, Error> {
        if !access.table.is_partitioned() {
            return Ok(self.plan_scan(access, columns, conditions, required));
        }
        let as_of = access.as_of.as_ref().map(|as_of| as_of.catalog());
        let tree = Arc::new(self.binder.partition_tree(as_of.as_ref().unwrap_or(self.binder.catalog), &access.table)?);
        let mut bound: Vec<Expr> = conditions.iter().map(|condition| self.bind(condition, columns)).collect();
        bound.extend(implied_conditions(&bound));
        let pruning = Arc::new(Pruning::new(tree.clone(), &access.columns, &bound));
        let leaves = pruning.planned_leaves();
        self.scanned_partitions.extend(leaves.iter().map(|leaf| tree.leaves[*leaf].id));
        match leaves[..] {
            [] => {
                let (source, layout) = (Source::Values(Arc::default()), columns.to_vec());
                Ok(Some(PhysicalPlan {
                    ordered: required.order.len(),
                    ..self.of_source(source, layout, Estimate::default(), 0.0)
                }))
            }
            [leaf] => Ok(self.plan_scan(&leaf_access(access, &tree.leaves[leaf])?, columns, conditions, required)),
            _ => self.plan_leaves((&tree, pruning, leaves), access, columns, conditions, required),
        }
    }

    /// Appends the scans of several leaves, or merges them if an order is needed for a LIMIT.
    fn plan_leaves(
        &mut self,
        (tree, pruning, leaves): (&PartitionTree, Arc<Pruning>, Vec<usize>),
        access: &Access,
        columns: &[Id],
        conditions: &[Expr],
        required: &Requirements<'_>,
    ) -> Result<Option<PhysicalPlan>, Error> {
        let keys = required.order.iter().map(|key| match key.expr {
            Expr::Column(column) if columns.contains(&column) && required.goal.is_some() => {
                Some(Key { column, descending: key.descending, nulls_first: key.nulls_first })
            }
            _ => None,
        });
        let Some(keys) = keys.collect::<Option<Vec<Key>>>() else { return Ok(None) };
        let required = &required.with_columns(keys.iter().map(|key| key.column));
        let layout: Vec<Id> = columns.iter().copied().filter(|id| required.columns.contains(id)).collect();
        let (mut scans, mut sorted) = (Vec::with_capacity(leaves.len()), 0);
        for leaf in &leaves {
            crate::cancel::check_interrupt()?;
            let access = leaf_access(access, &tree.leaves[*leaf])?;
            let scan = match self.plan_scan(&access, columns, conditions, required) {
                Some(scan) if scan.ordered >= keys.len() => scan,
                Some(scan) => self.sort_incrementally(scan, required.order, &keys),
                None => {
                    sorted += 1;
                    let unordered =
                        self.plan_scan(&access, columns, conditions, &required.all_rows(required.columns.clone()));
                    self.add_sort(
                        unordered.ok_or_else(|| Error::internal("a partition has no plan"))?,
                        &keys,
                        required.goal,
                    )
                }
            };
            scans.push(self.arrange(scan, &layout));
        }
        if sorted == scans.len() {
            return Ok(None);
        }
        let share =
            if pruning.chooses_one() { 1.0 / access.table.partitions().len().min(scans.len()) as f64 } else { 1.0 };
        let sum = |part: fn(Estimate) -> f64| share * scans.iter().map(|scan| part(scan.estimate())).sum::<f64>();
        let startup = if keys.is_empty() { scans[0].estimate().startup } else { sum(|it| it.startup) };
        let estimate = Estimate { rows: sum(|it| it.rows), startup, total: sum(|it| it.total).max(startup) };
        let ordinals = scans[0].ordinals_of(keys.iter().map(|key| key.column));
        let key = |(key, ordinal): (&Key, usize)| SortKey {
            ordinal,
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        let scan = PartitionScan {
            table: access.table.clone(),
            plans: scans.into_iter().map(|scan| scan.plan).collect(),
            leaves,
            pruning,
            order: keys.iter().zip(ordinals).map(key).collect(),
        };
        Ok(Some(PhysicalPlan {
            ordered: keys.len(),
            ..self.of_operator(Operator::Partitions(scan), layout, estimate, 0.0)
        }))
    }
}
