//! The part of a database's status that concerns replica sets without a majority: their tables, and a restore.
//!
//! A restore loses recent commits in every table, so it is not advised if the lost sets are known to hold no table.

use super::view::DatabaseView;
use crate::model::lifecycle::Target;
use crate::model::{Database, Model, ReplicaSet, SetId};
use crate::service::live::LiveView;
use crate::service::port::SetContents;

/// The most tables that one warning names.
const TABLES_NAMED: usize = 10;

/// The replica sets of a database that have no majority, and their contents.
pub(in crate::service) struct Outage {
    pub(in crate::service) sets: Vec<SetId>,
    pub(in crate::service) contents: SetContents,
}

/// The replica sets that should be loaded, and have too few running voters for a majority.
pub(in crate::service) fn lost_sets(model: &Model, live: &LiveView, database: &Database) -> Vec<SetId> {
    DatabaseView { model, live, database }.lost_sets()
}

impl DatabaseView<'_> {
    pub(super) fn lost_sets(&self) -> Vec<SetId> {
        let is_lost = |set: &&ReplicaSet| {
            let voters = self.model.members(set).filter(|member| self.is_up(member.instance) && member.can_vote());
            self.database.target >= Target::Loaded && voters.count() * 2 <= set.members.len()
        };
        self.database.sets.iter().filter(is_lost).map(|set| set.id).collect()
    }

    fn lost_set_numbers(&self) -> String {
        let numbers = self.lost_sets().into_iter().filter_map(|set| self.database.number_of(set));
        Vec::from_iter(numbers.map(|number| number.to_string())).join(", ")
    }

    /// Names the tables that have rows in the lost sets, or says that there are none.
    pub(super) fn table_warnings(&self, contents: &SetContents) -> Vec<String> {
        if contents.has_no_tables() {
            let sets = self.lost_set_numbers();
            return vec![format!("no table has rows in replica set {sets}, so no restore is needed")];
        }
        let lists = [("unavailable", &contents.whole_tables), ("partly unavailable", &contents.hashed_tables)];
        let warnings = lists.into_iter().filter(|(_, tables)| !tables.is_empty()).map(|(state, tables)| {
            let (named, others) = tables.split_at(tables.len().min(TABLES_NAMED));
            let more = match others.len() {
                0 => String::new(),
                count => format!(" and {count} more; -json lists all"),
            };
            format!("tables that are {state}: {}{more}", named.join(", "))
        });
        warnings.collect()
    }

    /// Names the table moves that wait for the lost sets. Ending one changes the catalog, which needs every set.
    pub(super) fn move_warning(contents: &SetContents) -> Option<String> {
        let names = contents.moving_tables.join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "writes to these tables can fail, because they are being moved into a replica set without a majority: \
                 {names}; a move continues when that set returns, and an eviction or a revival rolls it back"
            )
        })
    }

    /// Names the replication slots that any remedy but a restart would end.
    pub(super) fn slot_warning(contents: &SetContents) -> Option<String> {
        let names = contents.replication_slots.join(", ");
        (!names.is_empty())
            .then(|| format!("an eviction or a revival would invalidate these replication slots: {names}"))
    }

    /// Compares a restore of the latest backup with the other remedies. `contents` is `None` if it is unknown.
    pub(super) fn restore_advice(&self, contents: Option<&SetContents>) -> Option<String> {
        let (job, _) = self.database.backups.sources().max_by_key(|(_, current_ms)| *current_ms)?;
        let sets = self.lost_set_numbers();
        (!sets.is_empty() && !contents.is_some_and(SetContents::has_no_tables)).then(|| {
            format!(
                "an eviction loses all rows in replica set {sets}, and a revival the commits that its copy lacks; a \
                 restore instead loses every commit since the backup, in all tables: {}",
                job.request.location.restore_command(&self.database.name)
            )
        })
    }
}
