//! Picks a *layout* (a distribution) for each table of a *group*: tables that transactions use together. Then picks a
//! replica set for each group that is stored in a single slot.
//!
//! Moving one table of a group rarely helps by itself. The search changes one table or index at a time, so it runs from
//! three starting points: the current layouts, all tables in one home slot, and all tables hashed by the key column
//! that they share. The last is tried with and without index placements. A change must lower the cost by a clear
//! margin, so that sampling noise causes no proposals, and later advice does not reverse advice that was followed.

use std::collections::{BTreeMap, BTreeSet};

use super::cost::{self, Load, ReplicaSets};
use super::groups::{Assignment, Group, Layout, part_slot};
use crate::cancel::yield_now;
use crate::catalog::{HOME_SLOT, IndexPlacement, SLOTS};
use crate::statistics::traces::Trace;

/// The minimum number of traces (sampled transactions) that a group needs before any change is proposed for it.
const TRACES_MIN: usize = 10;
/// A proposal must lower the cost to this fraction of the current cost.
const COST_RATIO_MAX: f64 = 0.8;
/// A table keeps its layout unless a change lowers the cost by at least this factor.
const IMPROVEMENT_MIN: f64 = 1.02;
/// A group's home slot is not moved out of a replica set whose work is at most this multiple of the mean.
const IMBALANCE_MAX: f64 = 1.2;
const ROUNDS_MAX: usize = 4;

/// A change of one table or index, which is named by its position in the group.
enum Change {
    Table(usize, Layout),
    Index(usize, Option<IndexPlacement>),
}

impl Change {
    /// Applies the change, and turns `self` into its inverse.
    fn swap_with(&mut self, assignment: &mut Assignment) {
        match self {
            Change::Table(ordinal, layout) => std::mem::swap(layout, &mut assignment.tables[*ordinal]),
            Change::Index(ordinal, placement) => std::mem::swap(placement, &mut assignment.indexes[*ordinal]),
        }
    }
}

/// An assignment for one group that is being improved.
struct Search<'a> {
    group: &'a Group,
    sets: &'a ReplicaSets,
    /// The work of all other groups.
    other_work: f64,
    layouts: Assignment,
    load: Load,
}

impl<'a> Search<'a> {
    fn new(group: &'a Group, layouts: Assignment, sets: &'a ReplicaSets, other_work: f64) -> Search<'a> {
        Search { group, sets, other_work, load: cost::of_group(group, &layouts, sets), layouts }
    }

    fn peak_load(&self) -> f64 {
        self.load.peak_load(self.other_work)
    }

    /// Applies a change if the peak load is then below `limit`. Returns whether it did.
    fn try_change(&mut self, mut change: Change, limit: f64) -> bool {
        let member = match &change {
            Change::Table(ordinal, layout) if self.layouts.tables[*ordinal] != *layout => *ordinal,
            Change::Index(ordinal, placement) if self.layouts.indexes[*ordinal] != *placement => {
                self.group.indexes[*ordinal].member
            }
            Change::Table(..) | Change::Index(..) => return false,
        };
        let old = cost::of_member(self.group, member, &self.layouts, self.sets);
        change.swap_with(&mut self.layouts);
        let load = self.load.replacing(&old, &cost::of_member(self.group, member, &self.layouts, self.sets));
        let is_kept = load.peak_load(self.other_work) < limit;
        if is_kept {
            self.load = load;
        } else {
            change.swap_with(&mut self.layouts);
        }
        is_kept
    }

    async fn descend(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let mut has_changed = false;
            for (ordinal, member) in self.group.members.iter().enumerate() {
                // Indexes first: until they are placed, a home slot may look better for the table than hashing.
                let indexes = member.indexes.clone().flat_map(|index| {
                    let choices = &self.group.indexes[index].choices;
                    let with_rows = (!choices.is_empty()).then_some(None);
                    choices.iter().copied().map(Some).chain(with_rows).map(move |it| Change::Index(index, it))
                });
                let layouts = member.choices.iter().map(|layout| Change::Table(ordinal, layout.clone()));
                for change in Vec::from_iter(indexes.chain(layouts)) {
                    has_changed |= self.try_change(change, self.peak_load() / IMPROVEMENT_MIN);
                }
                yield_now().await;
            }
            if !has_changed {
                break;
            }
        }
    }

    /// Reverts the changes that gain almost nothing.
    fn prune(&mut self) {
        let limit = self.peak_load() * IMPROVEMENT_MIN;
        for (ordinal, member) in self.group.members.iter().enumerate() {
            self.try_change(Change::Table(ordinal, member.current.clone()), limit);
        }
        for (ordinal, index) in self.group.indexes.iter().enumerate() {
            self.try_change(Change::Index(ordinal, index.index.placement), limit);
        }
    }
}

/// Each table's first choice that is `wanted`, or else its current layout.
fn first_choices(group: &Group, wanted: impl Fn(&Layout) -> bool) -> Vec<Layout> {
    group
        .members
        .iter()
        .map(|it| it.choices.iter().find(|layout| wanted(layout)).unwrap_or(&it.current).clone())
        .collect()
}

/// The slot that key values hash to in the largest number of a trace's tables, such as the slot of a tenant id.
fn common_slot(trace: &Trace) -> Option<u16> {
    let slots = trace.accesses.iter().flat_map(|access| access.key.iter().flatten().map(|slot| (*slot, access.table)));
    let mut tables: BTreeMap<u16, usize> = BTreeMap::new();
    BTreeSet::from_iter(slots).into_iter().for_each(|(slot, _)| *tables.entry(slot).or_default() += 1);
    tables.into_iter().max_by_key(|(_, count)| *count).map(|(slot, _)| slot)
}

/// Hashes each table of the group by the key column whose value most often hashes to a trace's [`common_slot`]. A table
/// without such a column is duplicated if it can be, and else hashed by its whole key.
fn by_common_column(group: &Group) -> Vec<Layout> {
    let common = Vec::from_iter(group.traces.iter().map(common_slot));
    let layouts = group.members.iter().enumerate().map(|(ordinal, member)| {
        let matches = |part: usize| {
            let has_common = |trace: &&usize| {
                let mut own = group.traces[**trace].accesses.iter().filter(|access| access.table as usize == ordinal);
                own.any(|access| part_slot(access, part).is_some_and(|slot| Some(slot) == common[**trace]))
            };
            member.traces.iter().filter(has_common).count()
        };
        let columns = member.choices.iter().rev().filter_map(|layout| match layout {
            Layout::Hash(parts) if parts.len() == 1 => Some((matches(parts[0]), layout)),
            _ => None,
        });
        let best = columns.max_by_key(|(count, _)| *count).filter(|(count, _)| 2 * count > member.traces.len());
        let copied = member.choices.iter().find(|layout| **layout == Layout::Duplicate);
        best.map(|(_, layout)| layout).or(copied).or(member.choices.last()).unwrap_or(&member.current).clone()
    });
    layouts.collect()
}

async fn best_layouts(group: &Group, sets: &ReplicaSets, other_work: f64) -> Assignment {
    let mut best = Search::new(group, group.current(), sets, other_work);
    let mut limit = best.peak_load() * COST_RATIO_MAX;
    let with_tables = |tables| Assignment { tables, ..group.current() };
    let spread = with_tables(by_common_column(group));
    let indexes = group.indexes.iter().map(|it| it.choices.first().copied().or(it.index.placement)).collect();
    let placed = Some(Assignment { indexes, ..spread.clone() }).filter(|placed| *placed != spread);
    let in_one_home = with_tables(first_choices(group, |layout| layout.home().is_some()));
    for start in [group.current(), in_one_home, spread].into_iter().chain(placed) {
        let mut search = Search::new(group, start, sets, other_work);
        search.descend().await;
        search.prune();
        if search.peak_load() < limit {
            limit = search.peak_load() / IMPROVEMENT_MIN;
            best = search;
        }
    }
    best.layouts
}

/// The home slot of a group that lies entirely in one slot, and can move.
fn movable_home(group: &Group, layouts: &[Layout]) -> Option<u16> {
    let can_move = group.traces.len() >= TRACES_MIN && group.members.iter().all(|member| !member.choices.is_empty());
    layouts[0].home().filter(|_| can_move && layouts.iter().all(|layout| *layout == layouts[0]))
}

/// Picks a slot of replica set `set` as the group's home. Groups get different slots, so that a later change of the
/// replica sets can separate them.
fn slot_in(set: usize, group: &Group, sets: &ReplicaSets) -> u16 {
    let first = cost::mix(group.members[0].table.id.into(), 0) as u16 % SLOTS;
    (first..SLOTS).chain(0..first).find(|slot| sets.owner(*slot) == set).unwrap_or(HOME_SLOT)
}

/// Moves homes from overloaded replica sets to the least loaded ones, if that clearly lowers the highest load.
fn balance_homes(groups: &[Group], proposals: &mut [Assignment], sets: &ReplicaSets) {
    let (mut before, mut after, mut homes) = (vec![0.0; sets.count], vec![0.0; sets.count], Vec::new());
    for (ordinal, group) in groups.iter().enumerate() {
        let load = cost::of_group(group, &proposals[ordinal], sets);
        let add_to = |sums: &mut [f64]| sums.iter_mut().zip(&load.work).for_each(|(sum, work)| *sum += work);
        add_to(&mut before);
        match movable_home(group, &proposals[ordinal].tables) {
            Some(slot) => homes.push((ordinal, sets.owner(slot), load.total())),
            None => add_to(&mut after),
        }
    }
    let limit = IMBALANCE_MAX * before.iter().sum::<f64>() / sets.count as f64;
    // Sort into only two classes, heavy groups first. Sorting by exact work would let sampling noise decide which of
    // two similar groups moves.
    homes.sort_by_key(|(_, _, work)| *work < limit / 2.0);
    homes.retain(|&(_, set, work)| {
        let stays = after[set] + work <= limit || after[set] == 0.0;
        after[set] += if stays { work } else { 0.0 };
        !stays
    });
    let mut moves = Vec::new();
    for (ordinal, old, work) in homes {
        let set = (0..sets.count).fold(old, |best, set| if after[set] < after[best] { set } else { best });
        after[set] += work;
        moves.extend((set != old).then_some((ordinal, set)));
    }
    let busiest = |sums: Vec<f64>| sums.into_iter().fold(0.0, f64::max);
    if busiest(after) < COST_RATIO_MAX * busiest(before) {
        for (ordinal, set) in moves {
            proposals[ordinal].tables.fill(Layout::Home(slot_in(set, &groups[ordinal], sets)));
        }
    }
}

pub(super) async fn propose(groups: &[Group], sets: &ReplicaSets) -> Vec<Assignment> {
    let work = Vec::from_iter(groups.iter().map(|group| cost::of_group(group, &group.current(), sets).total()));
    let (total, mut proposals) = (work.iter().sum::<f64>(), Vec::new());
    for (group, own) in groups.iter().zip(work) {
        let has_enough_traces = group.traces.len() >= TRACES_MIN;
        proposals.push(if has_enough_traces { best_layouts(group, sets, total - own).await } else { group.current() });
    }
    balance_homes(groups, &mut proposals, sets);
    proposals
}
