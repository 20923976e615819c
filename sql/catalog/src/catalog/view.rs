//! Views. A view is a [`Table`] with a query; only a materialized one has rows and indexes.

use super::Table;
use crate::parse::ddl::{CheckOption, RelationKind};

/// The query and options of a view. Its dependencies are those of [`Part::Query`](super::Part::Query).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub query: String,
    pub is_materialized: bool,
    /// False for a materialized view WITH NO DATA.
    pub is_populated: bool,
    pub check_option: Option<CheckOption>,
    pub security_barrier: Option<bool>,
    pub security_invoker: Option<bool>,
}

impl View {
    /// `pg_class.reloptions`.
    pub fn options(&self) -> Vec<String> {
        let flags = [("security_barrier", self.security_barrier), ("security_invoker", self.security_invoker)];
        let check = self
            .check_option
            .map(|option| format!("check_option={}", if option == CheckOption::Local { "local" } else { "cascaded" }));
        flags.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?))).chain(check).collect()
    }
}

impl Table {
    /// Table, view or materialized view.
    pub fn kind(&self) -> RelationKind {
        match &self.view {
            None => RelationKind::Table,
            Some(view) if view.is_materialized => RelationKind::MaterializedView,
            Some(_) => RelationKind::View,
        }
    }

    /// False for a plain view.
    pub fn has_storage(&self) -> bool {
        self.kind() != RelationKind::View
    }
}
