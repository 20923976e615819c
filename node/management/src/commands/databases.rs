//! The commands behind `CREATE`, `ALTER` and `DROP DATABASE`.

use serde::{Deserialize, Serialize};

use super::grid_restore::GridRestore;
use crate::model::options::{Options, RequestId};
use crate::model::{DatabaseNumber, Isolation};

/// A database to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// Its name.
    pub name: String,
    /// See [`Creation::owner`](crate::model::options::Creation::owner).
    pub owner: Option<String>,
    /// See [`Creation::template`](crate::model::options::Creation::template). The copy takes its isolation level and
    /// its number of replica sets.
    pub template: Option<DatabaseNumber>,
    /// The default isolation level, unless there is a template.
    pub isolation: Option<Isolation>,
    /// The other options.
    pub options: Options,
    /// Whether `SEQUENCES` is `ordered`, if the statement says so. Needs feature level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_ordered_sequences: Option<bool>,
    /// Whether `PLACEMENT` is `auto`, if the statement says so. Needs feature level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_auto_placement: Option<bool>,
}

/// A change of a database. `Claim` and `Complete` come from the active manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Begins a creation.
    Create {
        /// The statement.
        request: RequestId,
        /// The new database.
        definition: Definition,
        /// The user, for the events.
        by: String,
    },
    /// Reserves the copying for one task. Aborts the creation if another has begun.
    Claim {
        /// The statement.
        request: RequestId,
        /// The task.
        worker: u64,
    },
    /// Opens the database, unless its creation has ended.
    Complete {
        /// The statement.
        request: RequestId,
    },
    /// Destroys the database, unless its creation has ended.
    Abort {
        /// The statement.
        request: RequestId,
        /// For the client.
        reason: String,
    },
    /// Destroys a database in any state, and frees its name at once.
    Drop {
        /// Its number.
        database: DatabaseNumber,
        /// The user, for the events.
        by: String,
    },
    /// Renames a database.
    Rename {
        /// Its number.
        database: DatabaseNumber,
        /// The new name.
        name: String,
        /// The user, for the events.
        by: String,
    },
    /// Sets the options that are given.
    Alter {
        /// Its number.
        database: DatabaseNumber,
        /// `CONNECTION LIMIT`; -1 for none.
        connection_limit: Option<i32>,
        /// `IS_TEMPLATE`.
        is_template: Option<bool>,
        /// `ALLOW_CONNECTIONS`.
        allows_connections: Option<bool>,
        /// Whether `SEQUENCES` is `ordered`. Needs feature level 4.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        has_ordered_sequences: Option<bool>,
        /// Whether `PLACEMENT` is `auto`. Needs feature level 4.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        has_auto_placement: Option<bool>,
        /// The user, for the events.
        by: String,
    },
    /// Creates the databases and roles of a lost grid, for `gridRestore`.
    RestoreGrid(Box<GridRestore>),
}
