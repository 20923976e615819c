//! Replays traces under an assignment of layouts, and adds up the requests and the work of each replica set.
//!
//! The unit of work is one read request at a leader. The weights are rough ratios of message counts. If a trace does
//! not determine a replica set, such as that of an index entry, the set is chosen pseudo-randomly. The seed is the
//! trace's position, so that equal input gives equal costs.

use super::groups::{Assignment, Group, Layout, is_member, is_write, part_slot};
use crate::catalog::{Index, IndexPlacement, Table};
use crate::statistics::advice::PredictedCost;
use crate::statistics::traces::{AccessKind, KEY_COLUMNS_MAX, TracedAccess};

/// The work per replica set of a read that goes to all sets, including taking its global read snapshot.
const FAN_OUT_WORK: f64 = 2.0;
/// The work of a statement that reads only duplicated rows, from a replica set on its own instance.
const LOCAL_READ_WORK: f64 = 0.5;
const ONE_PHASE_WORK: f64 = 4.0;
/// The work of a two-phase commit in each participant.
const TWO_PHASE_WORK: f64 = 6.0;
/// A scan of this many rows costs as much as a request.
const ROWS_PER_REQUEST: f64 = 200.0;
/// The rows that a read with a LIMIT is assumed to return.
const LIMITED_ROWS: f64 = 20.0;
/// The work that gateways and followers do per unit of work at a leader. It is spread evenly over all instances.
const SHARED_WORK: f64 = 1.6;

/// The distribution map.
pub(super) struct ReplicaSets {
    /// The ordinal of each slot's set.
    pub(super) owners: Vec<usize>,
    pub(super) count: usize,
}

impl ReplicaSets {
    pub(super) fn new(owners: Vec<usize>) -> ReplicaSets {
        ReplicaSets { count: owners.iter().fold(0, |last, set| last.max(*set)) + 1, owners }
    }

    pub(super) fn owner(&self, slot: u16) -> usize {
        self.owners[usize::from(slot) % self.owners.len()]
    }
}

/// Hashes two numbers, with the finalizer of `SplitMix64`.
pub(super) fn mix(first: u64, second: u64) -> u64 {
    let mut bits = first.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ second;
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The total cost of some traces, each multiplied by its sampling weight.
#[derive(Clone)]
pub(super) struct Load {
    /// The work of each replica set.
    pub(super) work: Vec<f64>,
    transactions: f64,
    requests: f64,
    two_phase: f64,
}

impl Load {
    pub(super) fn total(&self) -> f64 {
        self.work.iter().sum()
    }

    fn busiest(&self) -> f64 {
        self.work.iter().copied().fold(0.0, f64::max)
    }

    /// The work that this load adds to the busiest instance. `other_work`, the total of all other groups, is assumed
    /// to fill the least busy sets first.
    pub(super) fn peak_load(&self, other_work: f64) -> f64 {
        let (own, other_work) = (self.total() / self.work.len() as f64, other_work / self.work.len() as f64);
        self.busiest().max(own + other_work) - other_work + SHARED_WORK * own
    }

    /// This load with the `old` cost of some of its traces replaced by their `new` one.
    pub(super) fn replacing(&self, old: &Load, new: &Load) -> Load {
        Load {
            work: (0..self.work.len()).map(|set| self.work[set] - old.work[set] + new.work[set]).collect(),
            transactions: self.transactions,
            requests: self.requests - old.requests + new.requests,
            two_phase: self.two_phase - old.two_phase + new.two_phase,
        }
    }

    pub(super) fn predicted(&self) -> PredictedCost {
        let rounded = |value: f64| (value * 100.0).round() / 100.0;
        PredictedCost {
            requests: rounded(self.requests / self.transactions),
            two_phase: rounded(self.two_phase / self.transactions),
            busiest_set: rounded(self.busiest() / self.total()),
        }
    }
}

/// The replica sets that a read goes to, or that take part in a commit.
#[derive(Default)]
struct Targets {
    is_all: bool,
    sets: Vec<usize>,
}

impl Targets {
    /// `None` stands for all sets.
    fn add(&mut self, set: Option<usize>) {
        match set {
            Some(set) if !self.sets.contains(&set) => self.sets.push(set),
            Some(_) => {}
            None => self.is_all = true,
        }
    }

    fn count(&self, sets: &ReplicaSets) -> usize {
        if self.is_all { sets.count } else { self.sets.len() }
    }

    fn charge(&self, work: f64, load: &mut Load) {
        if self.is_all {
            load.work.iter_mut().for_each(|sum| *sum += work);
        } else {
            self.sets.iter().for_each(|set| load.work[*set] += work);
        }
    }
}

/// The number of a table's indexes whose entries would lie apart from their rows, excluding those that the group models
/// separately (see [`is_member`]). Compare [`Index::is_global`].
fn global_indexes(table: &Table, layout: &Layout) -> usize {
    let has_part =
        |index: &Index, part: usize| index.key_position(table.columns[table.key_columns()[part]].id).is_some();
    let is_global = |index: &&Index| match layout {
        Layout::Home(_) | Layout::Duplicate => false,
        _ if index.placement.is_some() => true,
        Layout::Hash(parts) if parts.iter().all(|part| has_part(index, *part)) => index.global,
        Layout::Hash(_) | Layout::RowId => index.global || index.unique,
    };
    table.indexes.iter().filter(|index| !is_member(index)).filter(is_global).count()
}

/// The slot of an access, if its trace determines it. The slot of a multi-column key cannot be computed from the traced
/// hashes of its columns.
pub(super) fn slot_of(access: &TracedAccess, layout: &Layout) -> Option<u16> {
    match layout {
        Layout::Home(slot) => Some(*slot),
        Layout::Hash(parts) => match parts[..] {
            [part] if part < KEY_COLUMNS_MAX => part_slot(access, part),
            _ => None,
        },
        Layout::RowId | Layout::Duplicate => None,
    }
}

/// The replica set that an access goes to, if the layout and the access's key determine a single one.
fn set_of(access: &TracedAccess, layout: &Layout, sets: &ReplicaSets) -> Option<usize> {
    match layout {
        Layout::Home(slot) => Some(sets.owner(*slot)),
        Layout::Hash(parts) => {
            let mut slots = parts.iter().map(|part| part_slot(access, *part));
            let first = slots.next()??;
            Some(sets.owner(slots.try_fold(first, |hash, slot| Some(mix(hash.into(), slot?.into()) as u16))?))
        }
        Layout::RowId | Layout::Duplicate => None,
    }
}

/// The replica sets that a read through an index with its own placement visits, for the rows and for the index entries.
/// A `None` item stands for all sets.
fn placed_read(
    group: &Group,
    access: &TracedAccess,
    assignment: &Assignment,
    sets: &ReplicaSets,
    mut draw: impl FnMut() -> Option<usize>,
) -> Option<Vec<Option<usize>>> {
    let layout = &assignment.tables[access.table as usize];
    let read = access.index.filter(|_| layout.is_hashed())?;
    let entries = match assignment.indexes[read.id as usize]? {
        IndexPlacement::Home(slot) => Some(sets.owner(slot)),
        IndexPlacement::Hash(1) => read.leading.map(|slot| sets.owner(slot)),
        IndexPlacement::Hash(_) => draw().filter(|_| access.kind == AccessKind::EntryLookup),
    };
    let found = if read.leading.is_some() { group.indexes[read.id as usize].rows_per_value } else { f64::INFINITY };
    let rows = match (read.is_covering, read.is_limited) {
        (true, _) => 0.0,
        (false, true) => found.min(LIMITED_ROWS),
        // Cap the rows at three per replica set: that many already reach nearly all sets.
        (false, false) => found.min(3.0 * sets.count as f64),
    };
    let own = set_of(access, layout, sets);
    Some((0..rows.ceil() as usize).map(|_| own.or_else(&mut draw)).chain([entries]).collect())
}

fn replay(group: &Group, trace: usize, assignment: &Assignment, sets: &ReplicaSets, load: &mut Load) {
    let (accesses, weight) = (&group.traces[trace].accesses, f64::from(group.traces[trace].weight));
    let any_set = |draw: usize| sets.owner(mix(trace as u64, draw as u64) as u16);
    let layout_of = |access: &TracedAccess| &assignment.tables[access.table as usize];
    let own_set = |access: &TracedAccess| set_of(access, layout_of(access), sets);
    // Reads of duplicate tables and writes of rows without a key go to a set that the transaction uses anyway.
    let mut writes = accesses.iter().filter(|access| is_write(access)).chain(accesses);
    let reused_set = writes.find_map(own_set).unwrap_or_else(|| any_set(0));
    let (mut participants, mut draws) = (Targets::default(), 1..);
    let mut draw = || draws.next().map(any_set);
    let reads_duplicate = |it: &TracedAccess| *layout_of(it) == Layout::Duplicate && !is_write(it) && !it.is_validated;
    // The reads of one statement in one table share their requests.
    let steps = accesses.chunk_by(|a, b| a.statement == b.statement).flat_map(|statement| {
        let is_local_read = statement.iter().all(reads_duplicate);
        statement.chunk_by(|a, b| a.table == b.table).map(move |step| (step, is_local_read))
    });
    for (step, is_local_read) in steps {
        let (member, layout) = (&group.members[step[0].table as usize], layout_of(&step[0]));
        let (mut read_targets, mut is_placed) = (Targets::default(), false);
        for access in step {
            let set = match layout {
                Layout::Duplicate if is_write(access) => None,
                Layout::Duplicate => Some(reused_set),
                Layout::RowId if is_write(access) => Some(reused_set),
                _ => own_set(access),
            };
            if is_write(access) {
                participants.add(set);
                if access.kind == AccessKind::InsertOrDelete && layout.is_hashed() {
                    (0..global_indexes(&member.table, layout)).for_each(|_| participants.add(draw()));
                    for placement in assignment.indexes[member.indexes.clone()].iter().flatten() {
                        let home = if let IndexPlacement::Home(slot) = placement { Some(*slot) } else { None };
                        participants.add(home.map(|slot| sets.owner(slot)).or_else(&mut draw));
                    }
                }
                continue;
            }
            let placed = placed_read(group, access, assignment, sets, &mut draw);
            is_placed |= placed.is_some();
            // An indirect read visits two replica sets: first the index entry's, then the row's.
            let is_indirect = set.is_none() && access.kind == AccessKind::EntryLookup;
            for set in placed.unwrap_or_else(|| if is_indirect { vec![draw(), draw()] } else { vec![set] }) {
                read_targets.add(set);
                if access.is_validated {
                    participants.add(set);
                }
            }
        }
        let (count, is_scan) =
            (read_targets.count(sets) as f64, step.iter().any(|access| access.kind == AccessKind::Scan));
        let scanned = if is_scan { member.rows / ROWS_PER_REQUEST / count } else { 0.0 };
        if is_local_read {
            // Clients are assumed to use all instances alike.
            load.work.iter_mut().for_each(|sum| *sum += weight * (scanned + LOCAL_READ_WORK) / sets.count as f64);
        } else {
            let fans_out = read_targets.is_all || (is_placed && count > 1.0);
            read_targets.charge(weight * (scanned + if fans_out { FAN_OUT_WORK } else { 1.0 }), load);
        }
        load.requests += weight * count;
    }
    load.transactions += weight;
    if !accesses.iter().any(is_write) {
        return;
    }
    if let count @ 2.. = participants.count(sets) {
        participants.charge(weight * TWO_PHASE_WORK, load);
        load.requests += weight * 2.0 * count as f64;
        load.two_phase += weight;
    } else {
        participants.charge(weight * ONE_PHASE_WORK, load);
        load.requests += weight;
    }
}

fn of_traces(group: &Group, traces: impl Iterator<Item = usize>, layouts: &Assignment, sets: &ReplicaSets) -> Load {
    let mut load = Load { work: vec![0.0; sets.count], transactions: 0.0, requests: 0.0, two_phase: 0.0 };
    traces.for_each(|trace| replay(group, trace, layouts, sets, &mut load));
    load
}

pub(super) fn of_group(group: &Group, layouts: &Assignment, sets: &ReplicaSets) -> Load {
    of_traces(group, 0..group.traces.len(), layouts, sets)
}

pub(super) fn of_trace(group: &Group, trace: usize, layouts: &Assignment, sets: &ReplicaSets) -> Load {
    of_traces(group, std::iter::once(trace), layouts, sets)
}

/// The load of the traces that use one table of the group.
pub(super) fn of_member(group: &Group, member: usize, layouts: &Assignment, sets: &ReplicaSets) -> Load {
    of_traces(group, group.members[member].traces.iter().copied(), layouts, sets)
}

/// Each replica set's fraction of the work of all groups.
pub(super) fn shares(groups: &[Group], layouts: &[Assignment], sets: &ReplicaSets) -> Vec<f64> {
    let loads = Vec::from_iter(groups.iter().zip(layouts).map(|(group, layouts)| of_group(group, layouts, sets)));
    let total: f64 = loads.iter().map(Load::total).sum();
    (0..sets.count).map(|set| loads.iter().map(|load| load.work[set]).sum::<f64>() / total).collect()
}
