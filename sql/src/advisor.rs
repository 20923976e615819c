//! The placement advisor: proposes distributions that lower the load of the busiest instance.
//!
//! It replays the gateways' [sampled transactions](crate::statistics::traces) under other placements. [`groups`] finds
//! the tables that are used together and the possible layouts of each. [`cost`] estimates the cost of one assignment of
//! layouts to tables, and [`search`] picks an assignment. [`slots`] evens out the load of tables that are spread over
//! the replica sets. These four modules are pure functions of the traces and the table statistics, and do not use the
//! names of tables or columns. [`size`] needs no traces: it hashes a table that is too large for its home. The advisor
//! itself changes nothing, and no result of a statement depends on it.

mod cost;
mod groups;
mod search;
pub(crate) mod size;
mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use quorate_levels::Feature;

use self::cost::ReplicaSets;
use self::groups::{Group, Layout, MemberIndex};
use crate::catalog::definition::{column_list, qualified_name};
use crate::catalog::{Catalog, HOME_SLOT, IndexKey, IndexPlacement, SLOTS, Table};
use crate::coordination::Coordination;
use crate::error::Error;
use crate::sampling::recent_statistics;
use crate::statistics::advice::{PlacementAdvice, SlotAdvice};
use crate::statistics::traces::{ACCESSES_MAX, Trace};
use crate::storage::Database;
use crate::table_statistics::{Purpose, TableStatistics};

/// The minimum number of traces (sampled transactions) for any advice. Fewer would not represent the database's
/// workload.
const TRACES_MIN: usize = 100;
/// The limit on sampled accesses for advice on slot moves. It is higher than `ACCESSES_MAX`, because that advice
/// replays each trace only once, and needs many traces for each slot.
const SLOT_ACCESSES_MAX: usize = 8 * ACCESSES_MAX;

/// Restricts what the advisor may propose.
pub(crate) struct Constraints<'a> {
    /// The number of replica sets of equal size to advise for; `None` for the database's current replica sets.
    pub(crate) sets: Option<NonZeroU16>,
    pub(crate) may_duplicate: bool,
    pub(crate) may_place_indexes: bool,
    /// The size of the largest distributed table that may be moved into one replica set.
    pub(crate) home_bytes_max: i64,
    pub(crate) may_move: &'a (dyn Fn(&Table, &TableStatistics) -> bool + Sync),
}

impl Constraints<'_> {
    /// No restrictions. Used for advice that a person reviews before it is applied.
    pub(crate) const NONE: Constraints<'static> = Constraints {
        sets: None,
        may_duplicate: true,
        may_place_indexes: true,
        home_bytes_max: 1 << 30,
        may_move: &|_, _| true,
    };
}

/// The replica sets, and the groups of tables that the sampled transactions use together. The sample is thinned to
/// about `accesses_max` accesses. `None` with a single replica set, too few traces or too low a feature level.
async fn sampled_groups(
    database: &dyn Database,
    catalog: &Catalog,
    coordination: &Coordination,
    constraints: &Constraints<'_>,
    accesses_max: usize,
) -> Result<Option<(ReplicaSets, Vec<Group>)>, Error> {
    let even = |sets: NonZeroU16| (0..SLOTS).map(|slot| usize::from(slot % sets)).collect();
    let sets = ReplicaSets::new(constraints.sets.map_or_else(|| database.slot_owners(), even));
    if sets.count == 1 || database.feature_level() < Feature::HomePlacement.level() {
        return Ok(None);
    }
    let traces = usable_traces(coordination.traces().await, catalog, accesses_max);
    if traces.len() < TRACES_MIN {
        return Ok(None);
    }
    let ids = BTreeSet::from_iter(traces.iter().flat_map(|trace| &trace.accesses).map(|access| access.table));
    let mut tables = BTreeMap::new();
    for table in ids.into_iter().filter_map(|id| catalog.table_by_id(id)) {
        let estimates =
            match database.gateways().session_registry().table_statistics.get(table.storage_id, Purpose::Display) {
                Some(cached) => cached,
                None => recent_statistics(database, table).await?,
            };
        tables.insert(table.id, (table.clone(), estimates));
    }
    let groups = groups::split(traces, &tables, sets.count, constraints);
    Ok(Some((sets, groups)))
}

/// The slot moves that even out the load of the replica sets, with the tables as they are placed now.
pub(crate) async fn advise_slots(
    database: &dyn Database,
    catalog: &Catalog,
    coordination: &Coordination,
) -> Result<Option<SlotAdvice>, Error> {
    let fixed = Constraints { may_place_indexes: false, may_move: &|_, _| false, ..Constraints::NONE };
    let sampled = sampled_groups(database, catalog, coordination, &fixed, SLOT_ACCESSES_MAX).await?;
    let Some((sets, groups)) = sampled else { return Ok(None) };
    let of_indexes = catalog.tables().flat_map(|table| &table.indexes).filter_map(|index| match index.placement? {
        IndexPlacement::Home(slot) => Some(slot),
        IndexPlacement::Hash(_) => None,
    });
    let homes = catalog.tables().filter_map(|table| table.home).chain(of_indexes).chain([HOME_SLOT]).collect();
    Ok(slots::propose(&groups, &homes, &sets).await)
}

/// The proposed placement changes, ordered by group of tables.
pub(crate) async fn advise(
    database: &dyn Database,
    catalog: &Catalog,
    coordination: &Coordination,
    constraints: &Constraints<'_>,
) -> Result<Vec<PlacementAdvice>, Error> {
    let sampled = sampled_groups(database, catalog, coordination, constraints, ACCESSES_MAX).await?;
    let Some((sets, groups)) = sampled else { return Ok(Vec::new()) };
    let proposals = search::propose(&groups, &sets).await;
    let current = Vec::from_iter(groups.iter().map(Group::current));
    let shares = [&current, &proposals].map(|layouts| cost::shares(&groups, layouts, &sets));
    let mut advice = Vec::new();
    let changed = groups.iter().zip(&proposals).filter(|(group, layouts)| group.current() != **layouts);
    for (number, (group, layouts)) in (1..).zip(changed) {
        let [now, after] = [&group.current(), layouts].map(|it| cost::of_group(group, it, &sets).predicted());
        let tables = layouts.tables.iter().enumerate().filter(|(ordinal, it)| group.members[*ordinal].current != **it);
        let tables = tables.map(|(ordinal, layout)| {
            let table = &group.members[ordinal].table;
            let statement =
                format!("ALTER TABLE {} {}", qualified_name(&table.schema.name, &table.name), clause(table, layout));
            (ordinal, (statement, reason(group, ordinal, layout, &shares, &sets)))
        });
        let indexes = group.indexes.iter().zip(&layouts.indexes).filter(|(it, new)| it.index.placement != **new);
        let indexes = indexes.filter_map(|(index, new)| Some((index.member, index_advice(group, index, (*new)?))));
        // Indexes come first: while a table is not hashed yet, its indexes can be placed without a rebuild.
        for (ordinal, (statement, reason)) in indexes.chain(tables) {
            let table = &group.members[ordinal].table;
            advice.push(PlacementAdvice {
                group: number,
                table: table.id,
                schema: (*table.schema.name).to_owned(),
                name: table.name.clone(),
                statement,
                reason,
                samples: u32::try_from(group.traces.len()).unwrap_or(u32::MAX),
                now,
                after,
            });
        }
    }
    Ok(advice)
}

/// Drops accesses to tables that no longer store rows, and thins the traces to about `accesses_max` accesses.
fn usable_traces(mut traces: Vec<Trace>, catalog: &Catalog, accesses_max: usize) -> Vec<Trace> {
    let stores_rows = |id| catalog.table_by_id(id).is_some_and(|it| it.has_storage() && !it.is_partitioned());
    traces.iter_mut().for_each(|trace| trace.accesses.retain(|access| stores_rows(access.table)));
    traces.retain(|trace| !trace.accesses.is_empty());
    // The advice must not depend on the order in which the gateways have responded.
    traces.sort_by(|a, b| a.accesses.cmp(&b.accesses));
    let step = traces.iter().map(|trace| trace.accesses.len()).sum::<usize>().div_ceil(accesses_max);
    traces.into_iter().step_by(step.max(1)).collect()
}

fn key_list(table: &Table, parts: &[usize]) -> String {
    column_list(table, &Vec::from_iter(parts.iter().map(|part| table.columns[table.key_columns()[*part]].id)))
}

fn clause(table: &Table, layout: &Layout) -> String {
    match layout {
        Layout::Home(slot) => format!("DISTRIBUTE BY HOME ({slot})"),
        Layout::Hash(parts) => format!("DISTRIBUTE BY HASH ({})", key_list(table, parts)),
        Layout::RowId => "DISTRIBUTE BY HASH".to_owned(),
        Layout::Duplicate => "DUPLICATE".to_owned(),
    }
}

/// The statement that places an index, and its reason.
fn index_advice(group: &Group, member: &MemberIndex, placement: IndexPlacement) -> (String, String) {
    let (table, index) = (&group.members[member.member].table, &member.index);
    let (clause, reads) = match placement {
        IndexPlacement::Hash(parts) => {
            let columns = column_list(table, &Vec::from_iter(index.keys[..parts].iter().filter_map(IndexKey::column)));
            (format!("HASH ({columns})"), format!("name ({columns})"))
        }
        IndexPlacement::Home(slot) => (format!("HOME ({slot})"), "take the first entries of a range".to_owned()),
    };
    (
        format!("ALTER INDEX {} DISTRIBUTE BY {clause}", qualified_name(&table.schema.name, &index.name)),
        format!("Its reads {reads}, and will find their entries in one replica set. Writes will need that set too"),
    )
}

/// Explains why `layout` is proposed for the group's table `ordinal`. `shares` has each replica set's share of the
/// database's work, now and after all changes.
fn reason(group: &Group, ordinal: usize, layout: &Layout, shares: &[Vec<f64>; 2], sets: &ReplicaSets) -> String {
    let member = &group.members[ordinal];
    match layout {
        Layout::Hash(parts) => {
            let (percent, columns) = (100.0 * group.share_with_key(ordinal, parts), key_list(&member.table, parts));
            format!("{percent:.0} % of its accesses name ({columns}), and go to one replica set")
        }
        Layout::RowId => "It has no key, so new rows go where their transaction writes anyway".to_owned(),
        Layout::Duplicate => "It is small and rarely written. Writes will need every replica set".to_owned(),
        Layout::Home(new) => match member.current.home() {
            Some(old) => format!(
                "Its replica set has {:.0} % of the database's work. The new one will have {:.0} %",
                100.0 * shares[0][sets.owner(old)],
                100.0 * shares[1][sets.owner(*new)]
            ),
            None => "Its transactions need fewer requests if it lies in one replica set".to_owned(),
        },
    }
}
