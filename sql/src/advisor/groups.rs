//! Splits the traced tables into groups that share no transaction, and lists the layouts that each table and index
//! could have. A *trace* records the accesses of one sampled transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::Constraints;
use super::cost::mix;
use crate::catalog::{Distribution, HOME_SLOT, Index, IndexPlacement, SLOTS, Table};
use crate::statistics::traces::{AccessKind, IndexRead, KEY_COLUMNS_MAX, Trace, TracedAccess};
use crate::table_statistics::TableStatistics;

/// A table can be hashed by some of its key columns if they have this many distinct values per replica set.
const VALUES_PER_SET: f64 = 2.0;
/// The size of the largest table that may be duplicated.
const DUPLICATE_BYTES_MAX: i64 = 64 << 20;
/// A table is not duplicated if more than this fraction of its transactions write it.
const DUPLICATE_WRITES_MAX: f64 = 0.01;
/// The minimum number of replica sets for proposing an index placement. With fewer, reads would gain too little.
const INDEX_SETS_MIN: usize = 6;

/// How a table's rows are distributed over the replica sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Home(u16),
    /// Hashed by the columns at these positions of the table's row key.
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

    /// Whether the rows are spread over the replica sets by a hash. Index placements apply only to such tables.
    pub(super) fn is_hashed(&self) -> bool {
        matches!(self, Layout::Hash(_) | Layout::RowId)
    }

    pub(super) fn home(&self) -> Option<u16> {
        if let Layout::Home(slot) = self { Some(*slot) } else { None }
    }
}

/// A table in a group.
pub(super) struct Member {
    pub(super) table: Arc<Table>,
    pub(super) rows: f64,
    pub(super) current: Layout,
    /// The table's possible layouts. The last is the hash of its whole key. Empty if the table cannot move.
    pub(super) choices: Vec<Layout>,
    /// The positions in [`Group::traces`] of the traces that use this table.
    pub(super) traces: Vec<usize>,
    /// The positions of the table's indexes in `Group::indexes`.
    pub(super) indexes: Range<usize>,
}

/// An index of a table in a group. Its entries are stored with their rows, unless the index has its own placement.
pub(super) struct MemberIndex {
    /// The position of the index's table in `Group::members`.
    pub(super) member: usize,
    pub(super) index: Index,
    /// The average number of rows per distinct value of the index's first column.
    pub(super) rows_per_value: f64,
    /// The index's possible placements. A hash placement comes first. Empty if a user has chosen a placement.
    pub(super) choices: Vec<IndexPlacement>,
}

/// Whether the advisor models this index's placement separately from its table's, as a [`MemberIndex`].
pub(super) fn is_member(index: &Index) -> bool {
    index.is_placeable() && !index.unique && !index.global && !index.building
}

/// Tables that transactions use together. The group's traces identify tables and indexes by their positions in
/// `members` and `indexes`, instead of by id.
#[derive(Default)]
pub(super) struct Group {
    pub(super) members: Vec<Member>,
    pub(super) indexes: Vec<MemberIndex>,
    pub(super) traces: Vec<Trace>,
}

/// The layouts of a group's members and the placements of its indexes, in the group's order.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) tables: Vec<Layout>,
    pub(super) indexes: Vec<Option<IndexPlacement>>,
}

/// The slot of the value that an access gives for the key column at position `part`. A trace records only
/// `KEY_COLUMNS_MAX` columns, so later columns use the slot of the last recorded one.
pub(super) fn part_slot(access: &TracedAccess, part: usize) -> Option<u16> {
    access.key[part.min(KEY_COLUMNS_MAX - 1)]
}

pub(super) fn is_write(access: &TracedAccess) -> bool {
    matches!(access.kind, AccessKind::Update | AccessKind::InsertOrDelete)
}

impl Group {
    pub(super) fn current(&self) -> Assignment {
        Assignment {
            tables: self.members.iter().map(|member| member.current.clone()).collect(),
            indexes: self.indexes.iter().map(|it| it.index.placement).collect(),
        }
    }

    /// The accesses to a member, each with its weight.
    fn accesses(&self, member: usize) -> impl Iterator<Item = (&TracedAccess, f64)> {
        self.members[member].traces.iter().map(|ordinal| &self.traces[*ordinal]).flat_map(move |trace| {
            let own = trace.accesses.iter().filter(move |access| access.table as usize == member);
            own.map(|access| (access, f64::from(trace.weight)))
        })
    }

    /// The fraction of a member's accesses that give values for the key columns at the positions `parts`.
    pub(super) fn share_with_key(&self, member: usize, parts: &[usize]) -> f64 {
        let binds = |access| parts.iter().all(|part| part_slot(access, *part).is_some());
        let bound: f64 = self.accesses(member).filter(|(access, _)| binds(access)).map(|(_, weight)| weight).sum();
        bound / self.accesses(member).map(|(_, weight)| weight).sum::<f64>()
    }

    /// The fraction of a member's transactions that write it.
    fn write_share(&self, member: usize) -> f64 {
        let (mut writing, mut all) = (0.0, 0.0);
        for trace in self.members[member].traces.iter().map(|ordinal| &self.traces[*ordinal]) {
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
        let Member { table, current, .. } = &self.members[member];
        if table.view.is_some() || !(constraints.may_move)(table, estimates) {
            return Vec::new();
        }
        let (key, needed, mut choices) = (table.key_columns(), VALUES_PER_SET * sets as f64, Vec::new());
        if current.home().is_some() || estimates.table_bytes() <= constraints.home_bytes_max {
            choices.push(Layout::Home(self.members.iter().find_map(|it| it.current.home()).unwrap_or(HOME_SLOT)));
        }
        if constraints.may_duplicate
            && estimates.table_bytes() <= DUPLICATE_BYTES_MAX
            && self.write_share(member) <= DUPLICATE_WRITES_MAX
        {
            choices.push(Layout::Duplicate);
        }
        let values = |part: &usize| estimates.columns.get(&table.columns[key[*part]].id).map_or(1.0, |it| it.distinct);
        // The statistics of a nearly empty table, such as a queue, do not show how many distinct values it gets, so any
        // key columns qualify. The traces would still reveal a skew.
        let spreads =
            |parts: &Vec<usize>| estimates.rows < needed || parts.iter().map(values).product::<f64>() >= needed;
        let columns = (0..key.len()).filter(|_| key.len() > 1).map(|part| vec![part]);
        let prefixes = (2..key.len()).map(|length| Vec::from_iter(0..length));
        choices.extend(columns.chain(prefixes).filter(spreads).map(Layout::Hash));
        choices.push(if key.is_empty() { Layout::RowId } else { Layout::Hash(Vec::from_iter(0..key.len())) });
        choices
    }

    fn index_choices(&self, ordinal: usize, estimates: &TableStatistics, sets: usize) -> Vec<IndexPlacement> {
        let MemberIndex { member, index, .. } = &self.indexes[ordinal];
        if sets < INDEX_SETS_MIN || index.placement.is_some() {
            return Vec::new();
        }
        let reads =
            || self.accesses(*member).filter_map(|(access, _)| access.index).filter(|it| it.id as usize == ordinal);
        // The replica set that stores a very common value would take more than its share of the writes.
        let spreads = index.keys[0].column().and_then(|id| estimates.columns.get(&id)).is_some_and(|column| {
            column.distinct >= VALUES_PER_SET * sets as f64
                && column.most_common.first().is_none_or(|(_, share)| share * sets as f64 <= 1.0)
        });
        let hash = (spreads && reads().any(|read| read.leading.is_some())).then_some(IndexPlacement::Hash(1));
        let has_ranges = reads().any(|read| read.leading.is_none() && read.is_limited);
        hash.into_iter()
            .chain(has_ranges.then(|| IndexPlacement::Home(mix(index.id.into(), 0) as u16 % SLOTS)))
            .collect()
    }
}

/// Maps each table's id to its group, which is identified by the lowest table id in it.
fn connected_components(traces: &[Trace]) -> BTreeMap<u32, u32> {
    let mut neighbors: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for pair in traces.iter().flat_map(|trace| trace.accesses.iter().map(|it| (trace.accesses[0].table, it.table))) {
        neighbors.entry(pair.0).or_default().insert(pair.1);
        neighbors.entry(pair.1).or_default().insert(pair.0);
    }
    let mut roots = BTreeMap::new();
    for &root in neighbors.keys() {
        if !roots.contains_key(&root) {
            let group = quorate_platform::reachable([root], |table| neighbors[&table].iter().copied());
            roots.extend(group.into_iter().map(|table| (table, root)));
        }
    }
    roots
}

/// Splits `traces` into groups that share no table. No trace may be empty, and `tables` must contain every table that
/// the traces use.
pub(super) fn split(
    traces: Vec<Trace>,
    tables: &BTreeMap<u32, (Arc<Table>, Arc<TableStatistics>)>,
    sets: usize,
    constraints: &Constraints<'_>,
) -> Vec<Group> {
    let (roots, mut groups, mut positions) =
        (connected_components(&traces), BTreeMap::<u32, Group>::new(), BTreeMap::new());
    let mut index_positions = BTreeMap::new();
    for (id, (table, estimates)) in tables {
        let Group { members, indexes, .. } = groups.entry(roots[id]).or_default();
        let (member, first_index, rows) = (members.len(), indexes.len(), estimates.rows);
        positions.insert(*id, member);
        for index in table.indexes.iter().filter(|index| is_member(index)) {
            index_positions.insert((*id, index.id), indexes.len() as u32);
            let column = index.keys[0].column().and_then(|id| estimates.columns.get(&id));
            let rows_per_value = rows / column.map_or(1.0, |column| column.distinct.max(1.0));
            indexes.push(MemberIndex { member, index: index.clone(), rows_per_value, choices: Vec::new() });
        }
        let (table, current, indexes) = (table.clone(), Layout::of(table), first_index..indexes.len());
        members.push(Member { table, rows, current, choices: Vec::new(), traces: Vec::new(), indexes });
    }
    for mut trace in traces {
        let group = groups.entry(roots[&trace.accesses[0].table]).or_default();
        for access in &mut trace.accesses {
            let position = positions[&access.table];
            let renamed =
                |read: IndexRead| Some(IndexRead { id: *index_positions.get(&(access.table, read.id))?, ..read });
            access.index = access.index.and_then(renamed);
            access.table = position as u32;
            let used_by = &mut group.members[position].traces;
            if used_by.last() != Some(&group.traces.len()) {
                used_by.push(group.traces.len());
            }
        }
        group.traces.push(trace);
    }
    for group in groups.values_mut() {
        for ordinal in 0..group.members.len() {
            let estimates = &tables[&group.members[ordinal].table.id].1;
            group.members[ordinal].choices = group.choices(ordinal, estimates, sets, constraints);
            for index in group.members[ordinal].indexes.clone().filter(|_| constraints.may_place_indexes) {
                group.indexes[index].choices = group.index_choices(index, estimates, sets);
            }
        }
    }
    groups.into_values().collect()
}
