//! The record of a database's evictions, revivals and rollbacks.
//!
//! Backup retention uses it to keep the last backup before each loss, and `dbStatus` to warn of orphaned rows. It is
//! written from feature level 3 on.

use serde::{Deserialize, Serialize};

use super::ids::{Millis, SetId};

/// See the module comment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// The times at which replica sets were given up.
    pub loss_times: Vec<Millis>,
    /// Replica sets that were removed after all their rows had moved.
    pub drained: Vec<SetId>,
    /// Replica sets that ended when the whole database was rolled back to an epoch. Written from feature level 4 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<SetId>,
    /// Set by a recovery, until a check finds no child rows without parents.
    pub orphans: Option<Orphans>,
}

/// The state of a database's foreign keys after a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Orphans {
    /// They have not been checked.
    Unchecked,
    /// The last check found this many child rows without parents.
    Found(u64),
}

impl History {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn warning(&self, database: &str) -> Option<String> {
        let command = format!("quorate-admin dbVerify {database} -orphans");
        Some(match self.orphans? {
            Orphans::Unchecked => format!("a recovery may have left child rows without parents; check: {command}"),
            Orphans::Found(1) => format!("1 child row has no parent; list it: {command}"),
            Orphans::Found(rows) => format!("{rows} child rows have no parent; list them: {command}"),
        })
    }
}
