//! The options of a grid. A grid that is created at feature level 5 starts with them on. An upgraded grid keeps its
//! behavior until an operator changes them.

use serde::{Deserialize, Serialize};

/// See the module comment. The default has all options off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GridOptions {
    /// Whether `log_statement`, `log_min_duration_statement` and `temp_file_limit` take effect, and ALTER ROLE … SET
    /// applies to all databases.
    pub enforces_settings: bool,
    /// The seconds for which an instance must be down before its elements are rebuilt on others; 0 for never.
    pub rebuild_after: u32,
}

impl GridOptions {
    pub(crate) const OF_NEW_GRID: GridOptions = GridOptions { enforces_settings: true, rebuild_after: 300 };

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
