//! Triggers, which are parts of their table or view.

use super::{BuiltInTrigger, Catalog, Table, Trigger};
use crate::error::{Error, SqlState};
use crate::parse::ddl::TriggerState;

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
