//! Splits the traced tables into groups that share no transaction, and lists the layouts that each table could have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Constraints;
use crate::catalog::{Distribution, HOME_SLOT, Table};
use crate::statistics::traces::{AccessKind, KEY_COLUMNS_MAX, Trace, TracedAccess};
use crate::table_statistics::TableStatistics;

/// A part of a key can spread a table if it has this many values for each replica set.
const VALUES_PER_SET: f64 = 2.0;
/// A larger table is not duplicated.
const DUPLICATE_BYTES_MAX: i64 = 64 << 20;
/// Nor is one that more than this fraction of its transactions write.
const DUPLICATE_WRITES_MAX: f64 = 0.01;
/// A larger table that has spread is not gathered in one replica set.
const GATHER_BYTES_MAX: i64 = 1 << 30;

/// Where a table's rows are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Home(u16),
    /// With positions in the table's row key.
    Hash(Vec<usize>),
    RowId,
    Duplicate,
}

impl Layout {
    fn of(table: &Table) -> Layout {
        let part = |column: &usize| table.key_columns().iter().position(|key| key == column);
        match (table.home, &table.distribution) {
            (Some(slot), _) => Layout::Home(slot),
            (None, Distribution::Hash(columns)) => Layout::Hash(columns.iter().filter_map(part).collect()),
            (None, Distribution::RowId) => Layout::RowId,
            (None, Distribution::Duplicate) => Layout::Duplicate,
        }
    }

    pub(super) fn home(&self) -> Option<u16> {
        if let Layout::Home(slot) = self { Some(*slot) } else { None }
    }
}

/// A table in a group.
pub(super) struct Member {
    pub(super) table: Arc<Table>,
    pub(super) rows: f64,
    pub(super) present: Layout,
    /// The layouts that it could be given, the hash of its whole key last. Empty if it cannot move.
    pub(super) choices: Vec<Layout>,
    /// The positions of the group's traces that use it.
    pub(super) traces: Vec<usize>,
}

/// Tables that transactions use together. In its traces, a table is named by its position in `members`.
#[derive(Default)]
pub(super) struct Group {
    pub(super) members: Vec<Member>,
    pub(super) traces: Vec<Trace>,
}

/// The slot of one part of an access's key. Parts that were not recorded go with the last one that was.
pub(super) fn part_slot(access: &TracedAccess, part: usize) -> Option<u16> {
    access.key[part.min(KEY_COLUMNS_MAX - 1)]
}

pub(super) fn is_write(access: &TracedAccess) -> bool {
    matches!(access.kind, AccessKind::Update | AccessKind::InsertOrDelete)
}

impl Group {
    pub(super) fn present(&self) -> Vec<Layout> {
        self.members.iter().map(|member| member.present.clone()).collect()
    }

    /// The accesses to a member, each with its weight.
    fn accesses(&self, member: usize) -> impl Iterator<Item = (&TracedAccess, f64)> {
        self.members[member].traces.iter().map(|at| &self.traces[*at]).flat_map(move |trace| {
            let own = trace.accesses.iter().filter(move |access| access.table as usize == member);
            own.map(|access| (access, f64::from(trace.weight)))
        })
    }

    /// The fraction of a member's accesses that bind these parts of its key.
    pub(super) fn share_binding(&self, member: usize, parts: &[usize]) -> f64 {
        let binds = |access| parts.iter().all(|part| part_slot(access, *part).is_some());
        let bound: f64 = self.accesses(member).filter(|(access, _)| binds(access)).map(|(_, weight)| weight).sum();
        bound / self.accesses(member).map(|(_, weight)| weight).sum::<f64>()
    }

    /// The fraction of a member's transactions that write it.
    fn share_writing(&self, member: usize) -> f64 {
        let (mut writing, mut all) = (0.0, 0.0);
        for trace in self.members[member].traces.iter().map(|at| &self.traces[*at]) {
            all += f64::from(trace.weight);
            if trace.accesses.iter().any(|access| access.table as usize == member && is_write(access)) {
                writing += f64::from(trace.weight);
            }
        }
        writing / all
    }

    fn choices(
        &self,
        member: usize,
        estimates: &TableStatistics,
        sets: usize,
        constraints: &Constraints<'_>,
    ) -> Vec<Layout> {
        let Member { table, present, .. } = &self.members[member];
        if table.view.is_some() || !(constraints.may_move)(table, estimates) {
            return Vec::new();
        }
        let (key, needed, mut choices) = (table.key_columns(), VALUES_PER_SET * sets as f64, Vec::new());
        if present.home().is_some() || estimates.table_bytes() <= GATHER_BYTES_MAX {
            choices.push(Layout::Home(self.members.iter().find_map(|it| it.present.home()).unwrap_or(HOME_SLOT)));
        }
        if constraints.may_duplicate
            && estimates.table_bytes() <= DUPLICATE_BYTES_MAX
            && self.share_writing(member) <= DUPLICATE_WRITES_MAX
        {
            choices.push(Layout::Duplicate);
        }
        let values = |part: &usize| estimates.columns.get(&table.columns[key[*part]].id).map_or(1.0, |it| it.distinct);
        // A nearly empty table, such as a queue, shows nothing about its values. The traces still show a skew.
        let spreads =
            |parts: &Vec<usize>| estimates.rows < needed || parts.iter().map(values).product::<f64>() >= needed;
        let columns = (0..key.len()).filter(|_| key.len() > 1).map(|part| vec![part]);
        let prefixes = (2..key.len()).map(|length| Vec::from_iter(0..length));
        choices.extend(columns.chain(prefixes).filter(spreads).map(Layout::Hash));
        choices.push(if key.is_empty() { Layout::RowId } else { Layout::Hash(Vec::from_iter(0..key.len())) });
        choices
    }
}

/// Each table's group, named by the least id in it.
fn connect(traces: &[Trace]) -> BTreeMap<u32, u32> {
    let mut neighbors: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for pair in traces.iter().flat_map(|trace| trace.accesses.iter().map(|it| (trace.accesses[0].table, it.table))) {
        neighbors.entry(pair.0).or_default().insert(pair.1);
        neighbors.entry(pair.1).or_default().insert(pair.0);
    }
    let mut roots = BTreeMap::new();
    for &root in neighbors.keys() {
        let mut next = vec![root];
        while let Some(table) = next.pop() {
            if let std::collections::btree_map::Entry::Vacant(entry) = roots.entry(table) {
                entry.insert(root);
                next.extend(&neighbors[&table]);
            }
        }
    }
    roots
}

/// The groups of `traces`, none of which is empty. `tables` has every table that they name.
pub(super) fn split(
    traces: Vec<Trace>,
    tables: &BTreeMap<u32, (Arc<Table>, Arc<TableStatistics>)>,
    sets: usize,
    constraints: &Constraints<'_>,
) -> Vec<Group> {
    let (roots, mut groups, mut positions) = (connect(&traces), BTreeMap::<u32, Group>::new(), BTreeMap::new());
    for (id, (table, estimates)) in tables {
        let members = &mut groups.entry(roots[id]).or_default().members;
        positions.insert(*id, members.len());
        let (present, rows) = (Layout::of(table), estimates.rows);
        members.push(Member { table: table.clone(), rows, present, choices: Vec::new(), traces: Vec::new() });
    }
    for mut trace in traces {
        let group = groups.entry(roots[&trace.accesses[0].table]).or_default();
        for access in &mut trace.accesses {
            let position = positions[&access.table];
            access.table = position as u32;
            let used_by = &mut group.members[position].traces;
            if used_by.last() != Some(&group.traces.len()) {
                used_by.push(group.traces.len());
            }
        }
        group.traces.push(trace);
    }
    for group in groups.values_mut() {
        for at in 0..group.members.len() {
            group.members[at].choices = group.choices(at, &tables[&group.members[at].table.id].1, sets, constraints);
        }
    }
    groups.into_values().collect()
}
