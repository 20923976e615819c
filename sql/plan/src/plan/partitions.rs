//! Partitioned tables in plans: the tree of partitions, the routing of rows, and the constraint of one partition.
//!
//! The binder treats a partitioned table like any other, so privileges and policies are its own, and expressions are
//! over its columns. The optimizer replaces each scan of it by scans of its leaves ([`pruning`]).

pub mod pruning;
mod tableoid;

use std::collections::HashSet;
use std::sync::Arc;

use sqlparser::ast;

use super::Body;
use super::binder::{Binder, Prerequisite};
use super::expression::{Expr, Scope};
use super::name_scope::Clause;
use super::select::same;
use super::target::{BoundIndex, Target};
use super::upsert::Upsert;
use crate::catalog::{Catalog, Partitioning, Table, show_values};
use crate::corrections::{Correction, Semantics};
use crate::error::{Error, SqlState};
use crate::parse::ddl::Indexed;
use crate::value::{Row, Value};

/// A partitioned table with its key bound over the whole rows of some table of the same tree.
#[derive(Debug)]
struct BoundKey {
    table: Arc<Table>,
    partitioning: Arc<Partitioning>,
    parts: Vec<Expr>,
}

impl BoundKey {
    fn values(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Row, Error> {
        self.parts.iter().map(|part| part.eval(scope, row)).collect()
    }
}

#[derive(Debug)]
struct Node {
    key: BoundKey,
    /// One for each partition.
    children: Vec<Child>,
}

#[derive(Debug)]
enum Child {
    /// By its index in [`PartitionTree::leaves`].
    Leaf(usize),
    /// By its index in [`PartitionTree::nodes`].
    Node(usize),
}

/// All levels of partitions below one table. Keys are bound over that table's whole rows.
#[derive(Debug, Default)]
pub struct PartitionTree {
    /// The first is the table itself.
    nodes: Vec<Node>,
    /// The partitions that store rows, in the order of their bounds.
    pub leaves: Vec<Arc<Table>>,
}

impl PartitionTree {
    /// The index of the leaf for a whole row.
    ///
    /// # Errors
    /// 23514 if there is none.
    pub fn route(&self, scope: &Scope<'_>, row: &[Value]) -> Result<usize, Error> {
        let mut node = &self.nodes[0];
        loop {
            let values = node.key.values(scope, row)?;
            match node.key.partitioning.find(&values)?.map(|ordinal| &node.children[ordinal]) {
                Some(Child::Leaf(leaf)) => return Ok(*leaf),
                Some(Child::Node(next)) => node = &self.nodes[*next],
                None => return Err(no_partition(&node.key, &values)),
            }
        }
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
    levels: Vec<(BoundKey, u32)>,
}

impl PartitionConstraint {
    /// Whether a whole row belongs in the partition.
    pub fn holds(&self, scope: &Scope<'_>, row: &[Value]) -> Result<bool, Error> {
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
        if self.partition_constraint.levels.is_empty() || self.partition_constraint.holds(scope, row)? {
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

/// The leaves of a partitioned table that a statement writes.
#[derive(Debug)]
pub struct Routing {
    pub tree: PartitionTree,
    /// One for each leaf of the tree.
    pub leaves: Vec<LeafTarget>,
}

/// A leaf that is written through its ancestor.
#[derive(Debug)]
pub struct LeafTarget {
    pub target: Arc<Target>,
    /// The position in the leaf of each column of the ancestor; `None` if the order is the same.
    positions: Option<Vec<usize>>,
}

impl LeafTarget {
    /// Reorders a whole row of the ancestor for the leaf.
    pub fn to_leaf(&self, row: Row) -> Row {
        let Some(positions) = &self.positions else { return row };
        let mut reordered = vec![Value::Null; row.len()];
        positions.iter().zip(row).for_each(|(position, value)| reordered[*position] = value);
        reordered
    }

    /// Reorders a whole row of the leaf for the ancestor.
    pub fn to_ancestor(&self, row: &[Value]) -> Row {
        match &self.positions {
            Some(positions) => positions.iter().map(|position| row[*position].clone()).collect(),
            None => row.to_vec(),
        }
    }
}

/// The table that `factor` names: after ONLY, a partitioned table has no partitions and so no rows.
pub(super) fn as_named(table: Arc<Table>, factor: &ast::TableFactor) -> Arc<Table> {
    let is_only =
        matches!(factor, ast::TableFactor::Table { inheritance: Some(ast::TableInheritance::Only { .. }), .. });
    let Some(partitioning) = table.partitioning.as_deref().filter(|_| is_only) else { return table };
    let partitioning = Some(Arc::new(Partitioning { partitions: Vec::new(), ..partitioning.clone() }));
    Arc::new(Table { partitioning, ..Table::clone(&table) })
}

impl Binder<'_> {
    fn bound_key(&self, table: &Arc<Table>, rows: &Table) -> Result<BoundKey, Error> {
        let partitioning =
            table.partitioning.clone().ok_or_else(|| Error::internal("a parent has no partition key"))?;
        let parts = partitioning.keys.iter().map(|key| match &key.source {
            Indexed::Column(id) => rows.find_column(&table.column_by_id(*id).name).map(Expr::Column),
            // Rows stay in their partitions, so a key keeps the meaning with which they were routed.
            Indexed::Expression(text) => Semantics::before(Correction::SubstrPositions)
                .apply(|| Ok(self.over(rows, Clause::Index).stored(text)?.expr)),
        });
        Ok(BoundKey { table: table.clone(), parts: parts.collect::<Result<_, _>>()?, partitioning })
    }

    /// The tree below a partitioned table of `catalog`, which may be a historical one.
    pub(super) fn partition_tree(&self, catalog: &Catalog, root: &Arc<Table>) -> Result<PartitionTree, Error> {
        let mut tree = PartitionTree::default();
        self.add_node(catalog, root, root, &mut tree).map(|_| tree)
    }

    fn add_node(
        &self,
        catalog: &Catalog,
        root: &Table,
        table: &Arc<Table>,
        tree: &mut PartitionTree,
    ) -> Result<usize, Error> {
        let index = tree.nodes.len();
        tree.nodes.push(Node { key: self.bound_key(table, root)?, children: Vec::new() });
        for partition in table.partitions() {
            let missing = || Error::corrupted(format!("a partition of table \"{}\" is not in the catalog", table.name));
            let child = catalog.table_by_id(partition.table).ok_or_else(missing)?;
            let child = if child.is_partitioned() {
                Child::Node(self.add_node(catalog, root, child, tree)?)
            } else {
                tree.leaves.push(child.clone());
                Child::Leaf(tree.leaves.len() - 1)
            };
            tree.nodes[index].children.push(child);
        }
        Ok(index)
    }

    /// The partition constraint of a table, over its whole rows.
    pub fn partition_constraint(&self, table: &Table) -> Result<PartitionConstraint, Error> {
        let (mut levels, mut child) = (Vec::new(), table.id);
        for parent in self.catalog.ancestors_of(table) {
            levels.push((self.bound_key(parent, table)?, std::mem::replace(&mut child, parent.id)));
        }
        Ok(PartitionConstraint { levels })
    }

    /// As [`Binder::target`], for a statement whose rows are routed if the table is partitioned.
    pub(super) fn routed_target(&self, table: Arc<Table>) -> Result<Arc<Target>, Error> {
        if !table.is_partitioned() {
            return self.target(table);
        }
        let (assigned, tree) = (self.assigned_columns.take(), self.partition_tree(self.catalog, &table)?);
        let mut leaves = Vec::with_capacity(tree.leaves.len());
        for leaf in &tree.leaves {
            let positions = leaf.positions_of(&table)?;
            self.assigned_columns.replace(assigned.iter().map(|column| positions[*column]).collect());
            leaves.push(LeafTarget {
                target: self.target(leaf.clone())?,
                positions: Some(positions).filter(|it| !it.is_sorted()),
            });
        }
        self.assigned_columns.replace(assigned);
        let target = Arc::into_inner(self.target(table)?).ok_or_else(|| Error::internal("a new target is shared"))?;
        Ok(Arc::new(Target { routing: Some(Arc::new(Routing { tree, leaves })), ..target }))
    }

    /// ON CONFLICT for each leaf of `target`. Only the arbiters differ; expressions stay over the rows of `target`.
    pub(super) fn leaf_upserts(
        &self,
        target: &Target,
        upsert: &Upsert,
        is_for_any: bool,
    ) -> Result<Vec<Upsert>, Error> {
        let of_leaf = |leaf: &LeafTarget| {
            let table = &leaf.target.table;
            let is_arbiter = |index: u32| {
                let tables = std::iter::once(table).chain(self.catalog.ancestors_of(table));
                let mut below = tables.take_while(|table| table.id != target.table.id);
                let source = below.try_fold(index, |index, table| table.inherited_from(index));
                is_for_any || upsert.arbiters.iter().any(|arbiter| Some(arbiter.index.id) == source)
            };
            let indexes = table.visible_indexes().filter(|it| it.unique && !it.building && is_arbiter(it.id));
            let arbiters: Vec<BoundIndex> = indexes.map(|it| self.bound_index(table, &it)).collect::<Result<_, _>>()?;
            super::upsert::refuse_deferrable(&arbiters)?;
            Ok(Upsert { arbiters, ..upsert.clone() })
        };
        target.routing.iter().flat_map(|routing| &routing.leaves).map(of_leaf).collect()
    }

    /// Whether the statement reads a table that shares rows with `table`.
    pub(super) fn reads_rows_of(&self, table: &Table) -> bool {
        self.reads(table)
            || self.catalog.ancestors_of(table).chain(self.catalog.descendants_of(table)).any(|it| self.reads(it))
    }

    /// Adds the partitions that the plan relies on to its tables: those that it `scans`, and all that it may write.
    pub(super) fn use_partitions(&mut self, body: &Body, scans: &HashSet<u32>) {
        if !self.tables.iter().any(|table| table.is_partitioned()) {
            return;
        }
        let parts = self.prerequisites.iter().filter_map(|it| match it {
            Prerequisite::Part(part) => Some(&part.body),
            _ => None,
        });
        let written = Vec::from_iter(parts.chain([body]).filter_map(Body::target).map(|table| table.id));
        let mut known = HashSet::<u32>::from_iter(self.tables.iter().map(|table| table.id));
        for named in self.tables.clone() {
            let is_repeated = self.repeated_tables.contains(&named.id);
            let takes_all = written.contains(&named.id) || matches!(body, Body::Utility(_));
            for partition in self.catalog.descendants_of(&named) {
                if takes_all || partition.is_partitioned() || scans.contains(&partition.id) {
                    let is_new = known.insert(partition.id);
                    self.tables.extend(is_new.then(|| partition.clone()));
                    self.repeated_tables.extend((is_repeated || !is_new).then_some(partition.id));
                }
            }
        }
    }

    /// Whether two stored conditions mean the same over the rows of `table`.
    pub fn is_same_condition(&self, table: &Table, texts: [&str; 2]) -> bool {
        let bound = texts.map(|text| self.over(table, Clause::Check).stored_condition(text));
        texts[0] == texts[1] || matches!(&bound, [Ok(first), Ok(second)] if same(first, second))
    }
}
