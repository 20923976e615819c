//! Partitioned tables in plans: the tree of partitions, the routing of rows, and the constraint of one partition.
//!
//! The binder treats a partitioned table like any other, so privileges and policies are its own, and expressions are
//! over its columns. The optimizer replaces each scan of it by scans of its leaves ([`pruning`]).

pub(crate) mod pruning;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use super::expression::{Expr, Scope};
use super::statement::InsertRows;
use super::target::{BoundIndex, Target};
use crate::catalog::{Partitioning, Table, show_values};
use crate::error::{Error, SqlState};
use crate::value::{Row, Value};

/// A partitioned table with its key bound over the whole rows of some table of the same tree.
#[derive(Debug)]
pub(crate) struct BoundKey {
    pub(crate) table: Arc<Table>,
    pub(crate) partitioning: Arc<Partitioning>,
    pub(crate) parts: Vec<Expr>,
}

impl BoundKey {
    fn values(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Row, Error> {
        self.parts.iter().map(|part| part.eval(scope, row)).collect()
    }
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) key: BoundKey,
    /// One for each partition.
    pub(crate) children: Vec<Child>,
}

#[derive(Debug)]
pub(crate) enum Child {
    /// By its index in [`PartitionTree::leaves`].
    Leaf(usize),
    /// By its index in [`PartitionTree::nodes`].
    Node(usize),
    /// A leaf that none of the statement's rows belongs in.
    Unused,
}

/// All levels of partitions below one table. Keys are bound over that table's whole rows.
#[derive(Debug, Default)]
pub struct PartitionTree {
    /// The first is the table itself. Empty for inheritance, where the first leaf is the table and gets new rows.
    pub(crate) nodes: Vec<Node>,
    /// The partitions that store rows, in the order of their bounds.
    pub leaves: Vec<Arc<Table>>,
}

impl PartitionTree {
    /// The index of the leaf for a whole row.
    ///
    /// # Errors
    /// 23514 if there is none.
    pub fn route(&self, scope: &Scope<'_>, row: &[Value]) -> Result<usize, Error> {
        let Some(mut node) = self.nodes.first() else { return Ok(0) };
        loop {
            let values = node.key.values(scope, row)?;
            match node.key.partitioning.find(&values)?.map(|ordinal| &node.children[ordinal]) {
                Some(Child::Leaf(leaf)) => return Ok(*leaf),
                Some(Child::Node(next)) => node = &self.nodes[*next],
                Some(Child::Unused) => return Err(Error::internal("a row belongs in a partition that was pruned")),
                None => return Err(no_partition(&node.key, &values)),
            }
        }
    }

    /// Keeps only the leaves for these rows, if their partition keys are constants, and returns whether it has. A row
    /// that cannot be routed is left for the execution to report.
    pub(crate) fn prune_for(&mut self, rows: &InsertRows, scope: &Scope<'_>) -> bool {
        let key_columns = Vec::from_iter(self.nodes.iter().flat_map(|node| &node.key.parts).flat_map(Expr::columns));
        let leaf_of = |row: usize| {
            let values = rows.row(row).enumerate().map(|(column, expr)| match expr {
                _ if !key_columns.contains(&column) => Some(Value::Null),
                Expr::Constant(value) => Some(value.clone()),
                _ => None,
            });
            self.route(scope, &values.collect::<Option<Row>>()?).ok()
        };
        // An expression may call a routine, which cannot run while a statement is planned.
        if self.nodes.is_empty() || self.nodes.iter().flat_map(|node| &node.key.parts).any(Expr::must_await) {
            return false;
        }
        let Some(used) = (0..rows.count()).map(leaf_of).collect::<Option<BTreeSet<usize>>>() else { return false };
        let used = Vec::from_iter(used);
        self.leaves = used.iter().map(|leaf| self.leaves[*leaf].clone()).collect();
        for child in self.nodes.iter_mut().flat_map(|node| &mut node.children) {
            if let Child::Leaf(leaf) = child {
                *child = used.binary_search(leaf).map_or(Child::Unused, Child::Leaf);
            }
        }
        true
    }
}

fn no_partition(BoundKey { table, partitioning, .. }: &BoundKey, values: &[Value]) -> Error {
    let names = Vec::from_iter(partitioning.keys.iter().map(|key| key.text(table, &str::to_owned))).join(", ");
    Error::new(SqlState::CHECK_VIOLATION, format!("no partition of relation \"{}\" found for row", table.name))
        .with_detail(format!("Partition key of the failing row contains ({names}) = ({}).", show_values(values)))
        .with_table(&*table.schema.name, &table.name)
}

/// The condition for the rows of a partition: each ancestor must route them towards it. Empty for other tables.
#[derive(Debug, Default)]
pub struct PartitionConstraint {
    /// Each ancestor with the id of its partition on the way down.
    pub(crate) levels: Vec<(BoundKey, u32)>,
}

impl PartitionConstraint {
    /// Whether a whole row belongs in the partition.
    pub fn contains(&self, scope: &Scope<'_>, row: &[Value]) -> Result<bool, Error> {
        for (key, child) in self.levels.iter().rev() {
            let found = key.partitioning.find(&key.values(scope, row)?)?;
            if found.map(|ordinal| key.partitioning.partitions[ordinal].table) != Some(*child) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Target {
    /// 23514 if the table is a partition that a whole row does not belong in.
    #[inline]
    pub fn check_partition(&self, scope: &Scope<'_>, row: &[Value]) -> Result<(), Error> {
        if self.partition_constraint.levels.is_empty() || self.partition_constraint.contains(scope, row)? {
            return Ok(());
        }
        let message = format!("new row for relation \"{}\" violates partition constraint", self.table.name);
        Err(Error::new(SqlState::CHECK_VIOLATION, message)
            .with_detail(format!("Failing row contains ({}).", show_values(row)))
            .with_table(&*self.table.schema.name, &self.table.name))
    }

    /// Whether its changes go through triggers or partitions, which must be prepared before the first row.
    pub fn needs_preparation(&self) -> bool {
        self.triggers.is_some() || self.routing.is_some()
    }
}

/// The leaves of a partitioned table that a statement may write. Each is bound when the first row reaches it.
#[derive(Debug)]
pub struct Routing {
    pub tree: PartitionTree,
    /// The table that the statement names.
    pub(crate) root: Arc<Table>,
    /// The positions in `root` of the columns that the statement assigns.
    pub(crate) assigned: Vec<usize>,
    pub(crate) arbiters: Arbiters,
    /// The tree has only the leaves that the statement's rows are known to reach.
    pub(crate) is_pruned: bool,
    /// One for each leaf of the tree.
    pub(crate) leaves: Vec<OnceLock<LeafTarget>>,
}

impl Routing {
    /// The leaf with this index, if it is bound.
    pub fn bound_leaf(&self, index: usize) -> Option<&LeafTarget> {
        self.leaves[index].get()
    }

    /// Whether an UPDATE or DELETE may move a row to another leaf, by its SET clause or by a trigger.
    pub(crate) fn may_move_rows(&self) -> bool {
        // A routine may be declared immutable although it is not.
        let may_change = |key: &Expr| key.must_await() || key.columns().iter().any(|it| self.assigned.contains(it));
        self.tree.nodes.iter().flat_map(|node| &node.key.parts).any(may_change)
            || self.tree.leaves.iter().any(|leaf| !leaf.triggers.is_empty())
    }
}

/// The indexes of a leaf that decide ON CONFLICT.
#[derive(Debug)]
pub(crate) enum Arbiters {
    /// All that can, because the clause names none.
    Any,
    /// The leaf indexes that are attached to these indexes of the named table.
    Of(Vec<u32>),
}

/// A leaf that is written through its ancestor.
#[derive(Debug)]
pub struct LeafTarget {
    pub target: Arc<Target>,
    /// They replace those of the statement's ON CONFLICT, whose expressions stay over the rows of the ancestor.
    pub arbiters: Vec<BoundIndex>,
    /// The position in the leaf of each column of the ancestor; `None` if they have the same columns in one order.
    pub(crate) positions: Option<Vec<usize>>,
}

impl LeafTarget {
    /// Reorders a whole row of the ancestor for the leaf. Columns that only the leaf has are NULL.
    pub fn to_leaf(&self, row: Row) -> Row {
        if self.positions.is_none() {
            return row;
        }
        self.with_ancestor_values(vec![Value::Null; self.target.table.columns.len()], row)
    }

    /// Whether it is a child by inheritance with more columns than its ancestor.
    pub fn has_own_columns(&self) -> bool {
        self.positions.as_ref().is_some_and(|positions| positions.len() < self.target.table.columns.len())
    }

    /// A whole row of the leaf, `own`, with the values of a whole row of the ancestor.
    pub fn with_ancestor_values(&self, mut own: Row, row: Row) -> Row {
        let Some(positions) = &self.positions else { return row };
        positions.iter().zip(row).for_each(|(position, value)| own[*position] = value);
        own
    }

    /// Reorders a whole row of the leaf for the ancestor.
    pub fn to_ancestor(&self, row: &[Value]) -> Row {
        match &self.positions {
            Some(positions) => positions.iter().map(|position| row[*position].clone()).collect(),
            None => row.to_vec(),
        }
    }
}
