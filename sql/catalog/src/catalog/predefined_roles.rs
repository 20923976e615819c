//! PostgreSQL's predefined roles, as far as they have a meaning here.
//!
//! They are not stored, and cannot be changed: only their members' roles name them. No other role's name begins with
//! `pg_`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::GridRole;

/// Has SELECT on all relations, and USAGE on all schemas.
pub const READ_ALL_DATA: &str = "pg_read_all_data";
/// Has INSERT, UPDATE and DELETE on all relations, and USAGE on all schemas.
pub const WRITE_ALL_DATA: &str = "pg_write_all_data";
/// Sees the statements of all sessions.
pub const READ_ALL_STATS: &str = "pg_read_all_stats";
/// Cancels and terminates all sessions but those of superusers.
pub const SIGNAL_BACKEND: &str = "pg_signal_backend";
// These add nothing: every role sees all settings, and no function scans tables for statistics.
const READ_ALL_SETTINGS: &str = "pg_read_all_settings";
const STAT_SCAN_TABLES: &str = "pg_stat_scan_tables";

pub(super) static ROLES: LazyLock<BTreeMap<String, GridRole>> = LazyLock::new(|| {
    let role = |name: &str, oid: u32, member_of: &[&str]| {
        let member_of = member_of.iter().map(|role| ((*role).to_owned(), false)).collect();
        (name.to_owned(), GridRole { oid, inherits: true, member_of, ..GridRole::default() })
    };
    BTreeMap::from([
        role("pg_monitor", 3373, &[READ_ALL_SETTINGS, READ_ALL_STATS, STAT_SCAN_TABLES]),
        role(READ_ALL_SETTINGS, 3374, &[]),
        role(READ_ALL_STATS, 3375, &[]),
        role(STAT_SCAN_TABLES, 3377, &[]),
        role(SIGNAL_BACKEND, 4200, &[]),
        role(READ_ALL_DATA, 6181, &[]),
        role(WRITE_ALL_DATA, 6182, &[]),
    ])
});

pub fn contains(name: &str) -> bool {
    ROLES.contains_key(name)
}
