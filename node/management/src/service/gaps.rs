//! The old rows that the surviving copy of a replica set lacks, because it missed their move into that set.
//!
//! A revived database takes the newest catalog and distribution map that any copy has. Those decide which rows belong
//! to the set. Duplicated tables are never affected, because they are taken from the same copy as the catalog.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::admin as pb;

use super::messages::{StoredTable, SurvivingCopy, TablePlacement};
use crate::model::{Database, DistributionMap, ElementNumber, SetId, id_of};

/// The gaps of one surviving copy.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// For operators.
    pub(super) texts: Vec<String>,
    pub(super) tables: Vec<pb::TableGap>,
}

/// The part of a table that lies in `slots`, of `all` slots; `None` if it has no rows there.
fn part_in(table: &StoredTable, slots: &BTreeSet<usize>, all: usize, is_certain: bool) -> Option<pb::TableGap> {
    let (whole, certain) = match table.placement {
        Some(TablePlacement::Duplicate | TablePlacement::NoRows) => return None,
        Some(TablePlacement::Home(slot)) => slots.contains(&usize::from(slot)).then_some((true, is_certain))?,
        _ if slots.is_empty() => return None,
        Some(TablePlacement::Hashed) => (slots.len() == all, is_certain),
        None => (true, false),
    };
    Some(pb::TableGap { table: table.name.clone(), whole, certain })
}

fn describe(gap: &pb::TableGap, cause: &str) -> String {
    let rows = match (gap.whole, gap.certain) {
        (true, true) => "all rows",
        (true, false) => "up to all rows",
        (false, true) => "this replica set's share of the rows",
        (false, false) => "up to this replica set's share of the rows",
    };
    format!("{rows} of table {:?}, {cause}", gap.table)
}

/// The gaps of `survivor` in `set`, as far as the copies in `all` reveal them.
pub(super) fn find(
    database: &Database,
    set: SetId,
    survivor: &SurvivingCopy,
    all: &BTreeMap<ElementNumber, SurvivingCopy>,
) -> Gaps {
    let slots_in = |owners: &[SetId]| {
        BTreeSet::from_iter((0..).zip(owners).filter(|(_, owner)| id_of(**owner) == id_of(set)).map(|(slot, _)| slot))
    };
    let newest_map = all.values().filter_map(|copy| copy.map.as_ref()).max().map(|(_, owners)| owners);
    let owned = slots_in(newest_map.unwrap_or(&database.map.slots));
    let known = match (&survivor.map, newest_map) {
        (Some((_, owners)), _) => slots_in(owners),
        (None, Some(_)) => {
            let (sets, slots) = (database.distribution.first_sets, database.distribution.first_slots.as_deref());
            slots_in(&DistributionMap::first_of(sets.unwrap_or(1), slots).slots)
        }
        (None, None) => owned.clone(),
    };
    let (missed, slot_count, mut gaps) = (&owned - &known, database.map.slots.len(), Gaps::default());
    for (id, own) in &survivor.tables {
        let newest = all.values().filter_map(|copy| copy.tables.get(id)).max_by_key(|it| it.version).unwrap_or(own);
        if newest.version > own.version && newest.storage_id != own.storage_id {
            // A copy that saw the rewrite begin may have received any of its rows.
            let gap = part_in(newest, &owned, slot_count, own.shadow_storage_id != Some(newest.storage_id));
            gaps.texts.extend(gap.iter().map(|gap| describe(gap, "which was rewritten, moved or truncated later")));
            gaps.tables.extend(gap);
        } else if let Some(gap) = part_in(newest, &missed, slot_count, !survivor.has_moving_slots) {
            // The line about the slots covers the hashed tables.
            let is_at_home = matches!(newest.placement, Some(TablePlacement::Home(_)));
            gaps.texts.extend(is_at_home.then(|| describe(&gap, "whose home moved to it later")));
            gaps.tables.push(gap);
        }
    }
    gaps.texts.extend((!missed.is_empty()).then(|| format!("rows of {} slots, which moved to it later", missed.len())));
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::loaded;

    fn copy(version: u32, storage_id: u32, placement: Option<TablePlacement>) -> SurvivingCopy {
        let table = StoredTable { name: "sale".to_owned(), version, storage_id, placement, shadow_storage_id: None };
        SurvivingCopy { tables: [(1000, table)].into(), ..SurvivingCopy::default() }
    }

    #[test]
    fn a_table_that_moved_later_loses_none_a_share_or_all_of_its_rows() {
        let model = loaded(3, 3, Some(2));
        let database = &model.databases[&1];
        let home = |set| TablePlacement::Home(database.map.slots.iter().position(|it| *it == set).unwrap() as u16);
        let mut behind = copy(1, 1000, Some(TablePlacement::Hashed));
        let text = |behind: &_, newer| find(database, 1, behind, &[(4, newer)].into()).texts.concat();
        assert_eq!(text(&behind, copy(2, 1000, Some(home(1)))), "", "its move has only begun");
        assert_eq!(text(&behind, copy(3, 1001, Some(home(2)))), "");
        assert_eq!(text(&behind, copy(3, 1001, Some(TablePlacement::Duplicate))), "");
        assert!(text(&behind, copy(3, 1001, Some(home(1)))).starts_with("all rows of table \"sale\""));
        assert!(text(&behind, copy(3, 1001, Some(TablePlacement::Hashed))).starts_with("this replica set's share"));
        assert!(text(&behind, copy(3, 1001, None)).starts_with("up to all rows"), "release 0.4 sends no placement");
        behind.tables.get_mut(&1000).unwrap().shadow_storage_id = Some(1001);
        assert!(text(&behind, copy(3, 1001, Some(home(1)))).starts_with("up to all rows"));
    }

    #[test]
    fn slots_that_came_to_a_set_later_are_named_with_the_tables_at_home_there() {
        let mut model = loaded(3, 3, Some(2));
        let slot = model.databases[&1].map.slots.iter().position(|set| *set == 2).unwrap();
        model.database_mut(1).distribution.first_sets = Some(2);
        let behind = copy(1, 1000, Some(TablePlacement::Home(slot as u16)));
        let ahead = SurvivingCopy { map: Some((2, vec![1; 4096])), ..behind.clone() };
        let all = [(1, behind.clone()), (4, ahead.clone())].into();
        assert_eq!(
            find(&model.databases[&1], 1, &behind, &all).texts,
            ["all rows of table \"sale\", whose home moved to it later", "rows of 2048 slots, which moved to it later"]
        );
        assert!(find(&model.databases[&1], 1, &ahead, &all).texts.is_empty());
    }
}
