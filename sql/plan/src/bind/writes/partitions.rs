//! Binds partition keys, and the leaves of a partitioned table that is written.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use sqlparser::ast;

use super::upsert::refuse_deferrable;
use crate::bind::binder::Binder;
use crate::bind::name_scope::Clause;
use crate::catalog::{Catalog, Partitioning, Table};
use crate::corrections::{Correction, Semantics};
use crate::error::Error;
use crate::logical::conditions::same;
use crate::logical::expression::{Expr, Scope};
use crate::logical::partitions::{
    Arbiters, BoundKey, Child, LeafTarget, Node, PartitionConstraint, PartitionTree, Routing,
};
use crate::logical::query::BoundSource;
use crate::logical::statement::InsertRows;
use crate::logical::target::{BoundIndex, Target};
use crate::parse::ddl::Indexed;

/// Whether ONLY precedes the name of a table.
pub(crate) fn is_only(factor: &ast::TableFactor) -> bool {
    matches!(factor, ast::TableFactor::Table { inheritance: Some(ast::TableInheritance::Only { .. }), .. })
}

impl Binder<'_> {
    /// The rows that the name of a table refers to: those of its child tables too, unless it follows ONLY. After ONLY,
    /// a partitioned table has no partitions and so no rows.
    pub(crate) fn apply_only(&mut self, table: Arc<Table>, is_only: bool) -> Arc<Table> {
        if is_only {
            let Some(partitioning) = table.partitioning.as_deref() else { return table };
            let partitioning = Some(Arc::new(Partitioning { partitions: Vec::new(), ..partitioning.clone() }));
            return Arc::new(Table { partitioning, ..Table::clone(&table) });
        }
        for child in self.catalog.child_tables_of(&table) {
            match self.dependencies.tables.iter().any(|known| known.id == child.id) {
                true => self.dependencies.duplicate_tables.extend([child.id]),
                false => {
                    self.dependencies.tables.push(child.clone());
                    self.dependencies.implicit_child_tables.push(child.id);
                }
            }
        }
        self.catalog.with_children(table)
    }

    /// [`Binder::apply_only`] for a scan, which may be of a historical snapshot.
    pub(crate) fn apply_only_for_scan(&mut self, source: &mut BoundSource, is_only: bool) {
        let BoundSource::Table(scan) = source else { return };
        scan.table = match scan.as_of.as_ref().filter(|_| !is_only) {
            Some(as_of) => as_of.catalog().with_children(scan.table.clone()),
            None => self.apply_only(scan.table.clone(), is_only),
        };
    }

    fn bound_key(&self, table: &Arc<Table>, rows: &Table) -> Result<BoundKey, Error> {
        let partitioning =
            table.partitioning.clone().ok_or_else(|| Error::internal("a parent has no partition key"))?;
        let parts = partitioning.keys.iter().map(|key| match &key.source {
            Indexed::Column(id) => rows.find_column(&table.column_by_id(*id).name).map(Expr::Column),
            // Rows stay in their partitions, so a key keeps the meaning with which they were routed.
            Indexed::Expression(text) => Semantics::before(Correction::SubstrPositions)
                .apply(|| Ok(self.for_table(rows, Clause::Index).stored(text)?.expr)),
        });
        Ok(BoundKey { table: table.clone(), parts: parts.collect::<Result<_, _>>()?, partitioning })
    }

    /// The tree below a partitioned table of `catalog`, which may be a historical one.
    pub(crate) fn partition_tree(&self, catalog: &Catalog, root: &Arc<Table>) -> Result<PartitionTree, Error> {
        if root.is_union_of_children() {
            return Ok(PartitionTree {
                nodes: Vec::new(),
                leaves: catalog.partitions_of(root).into_iter().cloned().collect(),
            });
        }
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
    pub fn routed_target(&self, table: Arc<Table>) -> Result<Arc<Target>, Error> {
        self.routed_target_for(table, None, Arbiters::Of(Vec::new()))
    }

    /// With the `rows` of an INSERT, it may leave out the partitions that they do not reach.
    pub(crate) fn routed_target_for(
        &self,
        table: Arc<Table>,
        rows: Option<&InsertRows>,
        arbiters: Arbiters,
    ) -> Result<Arc<Target>, Error> {
        if !table.is_partitioned() {
            return self.target(table);
        }
        let (assigned, mut tree) = (self.assigned_columns.borrow().clone(), self.partition_tree(self.catalog, &table)?);
        let is_pruned = rows.is_some_and(|rows| tree.prune_for(rows, &Scope::of(self.context)));
        let leaves = tree.leaves.iter().map(|_| OnceLock::new()).collect();
        let routing = Routing { tree, root: table.clone(), assigned, arbiters, is_pruned, leaves };
        let target = Arc::into_inner(self.target(table)?).ok_or_else(|| Error::internal("a new target is shared"))?;
        Ok(Arc::new(Target { routing: Some(Arc::new(routing)), ..target }))
    }

    /// The leaf with this index, which is bound unless it was before. The plan must be valid for this binder's catalog.
    pub fn leaf_target<'r>(&self, routing: &'r Routing, index: usize) -> Result<&'r LeafTarget, Error> {
        if let Some(bound) = routing.bound_leaf(index) {
            return Ok(bound);
        }
        let leaf = &routing.tree.leaves[index];
        let positions = leaf.positions_of(&routing.root)?;
        self.assigned_columns.replace(routing.assigned.iter().map(|column| positions[*column]).collect());
        let bound = LeafTarget {
            target: self.target(leaf.clone())?,
            arbiters: self.leaf_arbiters(routing, leaf)?,
            positions: Some(positions).filter(|it| !it.iter().copied().eq(0..leaf.columns.len())),
        };
        Ok(routing.leaves[index].get_or_init(|| bound))
    }

    fn leaf_arbiters(&self, routing: &Routing, leaf: &Arc<Table>) -> Result<Vec<BoundIndex>, Error> {
        let is_arbiter = |index: u32| {
            let Arbiters::Of(named) = &routing.arbiters else { return true };
            let tables = std::iter::once(leaf).chain(self.catalog.ancestors_of(leaf));
            let mut below = tables.take_while(|table| table.id != routing.root.id);
            below.try_fold(index, |index, table| table.inherited_from(index)).is_some_and(|it| named.contains(&it))
        };
        let indexes = leaf.visible_indexes().filter(|it| it.can_arbitrate() && is_arbiter(it.id));
        let arbiters: Vec<BoundIndex> = indexes.map(|it| self.bound_index(leaf, &it)).collect::<Result<_, _>>()?;
        refuse_deferrable(&arbiters).map(|()| arbiters)
    }

    /// Whether the statement reads a table that shares rows with `table`.
    pub(crate) fn reads_rows_of(&self, table: &Table) -> bool {
        self.reads_table(table)
            || (table.is_in_inheritance_tree() && self.dependencies.duplicate_tables.contains(&table.id))
            || self.catalog.ancestors_of(table).chain(self.catalog.descendants_of(table)).any(|it| self.reads_table(it))
    }

    /// Adds the partitions that the plan relies on to its tables: the `leaves` that it scans or may
    /// write, or all if it `takes_all`.
    pub(crate) fn use_partitions(&mut self, leaves: &HashSet<u32>, takes_all: bool) {
        if !self.dependencies.tables.iter().any(|table| table.is_partitioned()) {
            return;
        }
        let mut known = HashSet::<u32>::from_iter(self.dependencies.tables.iter().map(|table| table.id));
        for named in self.dependencies.tables.clone() {
            let is_duplicate = self.dependencies.duplicate_tables.contains(&named.id);
            for partition in self.catalog.descendants_of(&named) {
                if takes_all || partition.is_partitioned() || leaves.contains(&partition.id) {
                    let is_new = known.insert(partition.id);
                    self.dependencies.tables.extend(is_new.then(|| partition.clone()));
                    self.dependencies.duplicate_tables.extend((is_duplicate || !is_new).then_some(partition.id));
                }
            }
        }
    }

    /// Whether two stored conditions mean the same over the rows of `table`.
    pub fn is_same_condition(&self, table: &Table, texts: [&str; 2]) -> bool {
        let bound = texts.map(|text| self.for_table(table, Clause::Check).stored_condition(text));
        texts[0] == texts[1] || matches!(&bound, [Ok(first), Ok(second)] if same(first, second))
    }
}
