//! The losses that `dbStatus` and the dry runs of a recovery have predicted, and their comparison with the real ones.
//!
//! A prediction is wrong if it omits a loss, and also if it states one that does not happen. Only its estimates, and
//! what it calls possible, may differ.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use quorate_proto::admin::{DatabaseStatus, Loss, TableGap, TableRows};

use crate::inventory::{Contents, Inventory, LATE, ROWS};

#[derive(Debug, Default)]
pub(crate) struct Forecast {
    /// The status before the first command, if it could name tables.
    pub status: Option<DatabaseStatus>,
    pub eviction: Option<Loss>,
    pub revival: Option<Loss>,
}

/// One table's rows.
#[derive(Debug)]
struct Outcome {
    before: u64,
    lost: u64,
    /// Of the [`ROWS`] old ones.
    old_lost: u64,
}

fn check_eviction(said: &TableRows, outcome: &Outcome, is_counted: bool, is_even: bool) -> bool {
    match (said.home_slot, said.at_least) {
        (Some(_), at_least) => outcome.lost == outcome.before && (at_least || said.rows == outcome.lost),
        (None, true) => !is_counted,
        (None, false) if is_counted => said.rows == outcome.lost,
        (None, false) => !is_even || said.rows.abs_diff(outcome.lost) * 2 <= outcome.before,
    }
}

fn check_gap(gap: &TableGap, outcome: &Outcome, is_alone: bool, is_even: bool) -> bool {
    match (gap.certain, gap.whole) {
        (false, _) => true,
        (true, true) => outcome.old_lost == ROWS as u64,
        (true, false) => !(is_alone && is_even) || outcome.old_lost < ROWS as u64,
    }
}

impl Forecast {
    fn losses(&self) -> impl Iterator<Item = &Loss> {
        self.eviction.iter().chain(&self.revival)
    }

    /// `late_ms` is a time before the late rows were written, unless the clocks are too far apart to tell.
    pub(crate) fn check_rows(
        &self,
        inventory: &Inventory,
        (before, after): (&Contents, &Contents),
        late_ms: Option<i64>,
    ) -> anyhow::Result<()> {
        let revived = || self.revival.iter().flat_map(|loss| &loss.replica_sets);
        for (table, rows) in before {
            ensure!(after[table].is_subset(rows), "table {table} has rows that were never written");
            let lost = Vec::from_iter(rows.difference(&after[table]));
            let old_lost = lost.iter().filter(|id| ***id < LATE).count() as u64;
            let outcome = Outcome { before: rows.len() as u64, lost: lost.len() as u64, old_lost };
            let wrong = |what: &str| format!("{what}: table {table}, {outcome:?}\n{self:#?}");
            let is_even = inventory.even.contains(table);

            let evicted = self.eviction.as_ref().and_then(|loss| loss.tables.iter().find(|it| it.table == *table));
            let is_unknown = self.eviction.as_ref().is_some_and(|loss| !loss.tables_message.is_empty());
            let gaps = Vec::from_iter(revived().flat_map(|set| &set.table_gaps).filter(|gap| gap.table == *table));
            let evicts_rows = is_unknown || evicted.is_some_and(|it| it.rows > 0 || it.at_least);
            if !evicts_rows && gaps.is_empty() {
                ensure!(outcome.old_lost == 0, wrong("old rows are lost that no dry run named"));
                let is_behind = revived().any(|set| late_ms.is_none_or(|late| set.complete_ms < late));
                ensure!(outcome.lost == 0 || is_behind, wrong("rows are lost although every copy was complete"));
            }
            if let Some((loss, said)) = self.eviction.as_ref().zip(evicted).filter(|_| self.revival.is_none()) {
                let is_counted = loss.replica_sets.iter().all(|set| set.since_ms == 0);
                ensure!(check_eviction(said, &outcome, is_counted, is_even), wrong("the eviction's count is wrong"));
            }
            let is_alone = gaps.len() == 1 && self.eviction.is_none();
            ensure!(gaps.iter().all(|gap| check_gap(gap, &outcome, is_alone, is_even)), wrong("a gap is overstated"));
            if self.losses().all(|loss| loss.no_table_has_rows) {
                ensure!(outcome.lost == 0, wrong("no table was said to have rows there"));
            }
            if let Some(status) = &self.status {
                let is_whole = status.unavailable_tables.contains(table);
                let is_named = is_whole || status.partly_unavailable_tables.contains(table);
                ensure!(is_named || outcome.lost == 0, wrong("the status did not name a table that lost rows"));
                let is_kept = self.revival.is_none() && outcome.lost < outcome.before;
                ensure!(!(is_whole && is_kept), wrong("the status placed a table in the evicted replica sets"));
            }
        }
        Ok(())
    }

    /// `notes` are those of the finished recovery.
    pub(crate) fn check_sequences(
        &self,
        (before, after): (&BTreeMap<String, i64>, &BTreeMap<String, i64>),
        notes: &[String],
    ) -> anyhow::Result<()> {
        let predicted = BTreeSet::from_iter(self.losses().flat_map(|loss| loss.unbounded_sequences.clone()));
        let reported = names_in(notes, "may repeat values");
        if self.losses().all(|loss| loss.sequences_message.is_empty()) {
            ensure!(predicted == reported, "the result names the sequences {reported:?}\n{self:#?}");
        }
        for (name, last) in before {
            ensure!(after[name] > *last || reported.contains(name), "{name} repeats {}\n{self:#?}", after[name]);
        }
        Ok(())
    }

    pub(crate) fn check_slots(&self, lost: &BTreeSet<String>, notes: &[String]) -> anyhow::Result<()> {
        for loss in self.losses().take(1).filter(|loss| loss.sequences_message.is_empty()) {
            ensure!(loss.replication_slots.iter().eq(lost), "the slots {lost:?} are lost\n{self:#?}");
        }
        if let Some(status) = &self.status {
            let named = names_in(&status.warnings, "replication slots");
            ensure!(named == *lost, "the slots {lost:?} are lost, but the status named {named:?}");
        }
        ensure!(names_in(notes, "replication slots") == *lost, "the slots {lost:?} are lost, but not in {notes:?}");
        Ok(())
    }

    /// The advised command that restores a backup.
    pub(crate) fn restore_command(&self) -> Option<&str> {
        self.losses().find_map(|loss| loss.backup.as_ref()?.command.strip_prefix("quorate-admin "))
    }
}

/// The list after the last colon of the line that contains `words`.
fn names_in(lines: &[String], words: &str) -> BTreeSet<String> {
    let lists = lines.iter().filter(|line| line.contains(words)).filter_map(|line| line.rsplit_once(": "));
    lists.flat_map(|(_, list)| list.split(", ")).map(str::to_owned).collect()
}
