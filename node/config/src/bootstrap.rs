//! The keys with which a grid bootstraps itself. They have no effect on an existing grid.

use std::path::PathBuf;

/// The values of `bootstrap_isolation`, as `quorate-admin dbCreate` spells them.
pub const ISOLATION_LEVELS: [&str; 3] = ["serializable", "repeatableRead", "readCommitted"];

/// The `bootstrap_` keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bootstrap {
    /// The number of copies of every row. `None` leaves the grid to an operator.
    pub k: Option<u32>,
    /// The name of the first superuser.
    pub superuser: String,
    /// The file with its password. `None` leaves the grid without passwords.
    pub password_file: Option<PathBuf>,
    /// The name of the first database.
    pub database: Option<String>,
    /// Its default isolation level, one of [`ISOLATION_LEVELS`].
    pub isolation: String,
}

impl Bootstrap {
    pub(super) fn validate(&self, has_grid_name: bool, rule: &mut dyn FnMut(&'static str, bool, String)) {
        let is_used = self.password_file.is_some() || self.database.is_some();
        rule("bootstrap_k", self.k.is_some() || !is_used, "missing: the other bootstrap keys need it".to_owned());
        rule("bootstrap_k", matches!(self.k, None | Some(1 | 2 | 3 | 5)), "must be 1, 2, 3 or 5".to_owned());
        rule("grid", self.k.is_none() || has_grid_name, "missing: bootstrap_k needs the name of the grid".to_owned());
        let name = self.superuser.as_str();
        rule(
            "bootstrap_superuser",
            name.len() <= 63 && !name.starts_with("pg_") && !["public", "none"].contains(&name),
            "must have at most 63 bytes, and must not be public, none, or begin with pg_".to_owned(),
        );
    }
}
