//! Triggers, which are parts of their table or view.

use super::{Catalog, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{Timing, TriggerEvent, TriggerState, TriggerTime};

/// A trigger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trigger {
    /// Its OID.
    pub id: u32,
    pub name: String,
    pub time: TriggerTime,
    /// Sorted.
    pub events: Vec<TriggerEvent>,
    /// The ids of the columns of UPDATE OF.
    pub columns: Vec<usize>,
    pub for_each_row: bool,
    /// Of a constraint trigger.
    pub constraint: Option<Timing>,
    /// The table after FROM, of a constraint trigger.
    pub referenced: Option<u32>,
    pub old_table: Option<String>,
    pub new_table: Option<String>,
    /// WHEN, as a stored expression over OLD and NEW.
    pub condition: Option<String>,
    /// The id of its routine.
    pub function: u32,
    pub arguments: Vec<String>,
    pub state: TriggerState,
}

/// A trigger function that is no object of the catalog. Its number is its OID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuiltInTrigger {
    /// Skips an update that changes nothing.
    SuppressRedundantUpdates = 1291,
    /// Computes a `tsvector` column with the configuration that an argument names.
    UpdateVector = 3752,
    /// The same with the configuration in a column.
    UpdateVectorByColumn = 3753,
}

impl BuiltInTrigger {
    /// All of them.
    pub const ALL: [BuiltInTrigger; 3] =
        [BuiltInTrigger::SuppressRedundantUpdates, BuiltInTrigger::UpdateVector, BuiltInTrigger::UpdateVectorByColumn];

    /// The name of the function.
    pub fn name(self) -> &'static str {
        match self {
            BuiltInTrigger::SuppressRedundantUpdates => "suppress_redundant_updates_trigger",
            BuiltInTrigger::UpdateVector => "tsvector_update_trigger",
            BuiltInTrigger::UpdateVectorByColumn => "tsvector_update_trigger_column",
        }
    }
}

impl Trigger {
    /// Its function, if that is built in.
    pub fn built_in(&self) -> Option<BuiltInTrigger> {
        BuiltInTrigger::ALL.into_iter().find(|function| *function as u32 == self.function)
    }

    /// Whether it fires in a session whose `session_replication_role` is `replica`, or is not.
    pub fn is_enabled(&self, is_replica: bool) -> bool {
        match self.state {
            TriggerState::Origin => !is_replica,
            TriggerState::Replica => is_replica,
            TriggerState::Always => true,
            TriggerState::Disabled => false,
        }
    }
}

impl Table {
    /// A trigger by its name.
    ///
    /// # Errors
    /// 42704.
    pub fn find_trigger(&self, name: &str) -> Result<&Trigger, Error> {
        self.triggers.iter().find(|trigger| trigger.name == name).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("trigger \"{name}\" for table \"{}\" does not exist", self.name),
            )
        })
    }
}

impl Catalog {
    /// A trigger by its OID.
    pub fn trigger(&self, oid: u32) -> Option<(&Table, &Trigger)> {
        let table = self.table_by_id(*self.parts.get(&oid)?)?;
        Some((table, table.triggers.iter().find(|trigger| trigger.id == oid)?))
    }
}
