//! Keeps `QUORATE_LOG` filters for `quorate_node` effective for the crates that hold the rest of the server.

/// Each crate, and the target that released versions logged its events under.
const ALIASES: [(&str, &str); 3] = [
    ("quorate_data", "quorate_node::data"),
    ("quorate_supervisor", "quorate_node::supervise"),
    ("quorate_files", "quorate_node::files"),
];

/// Adds a directive for each crate whose alias a directive of `filter` covers. The last directive for a target wins,
/// so the result is ordered: derived from `quorate_node`, derived from an alias, and then `filter` itself.
pub fn expand(filter: &str) -> String {
    let derive = |name: &str, alias: &str| {
        let suffixes = filter.split(',').filter_map(|directive| directive.trim().strip_prefix(alias));
        let whole_targets = suffixes.filter(|suffix| suffix.is_empty() || suffix.starts_with('='));
        whole_targets.map(|suffix| format!("{name}{suffix},")).collect::<String>()
    };
    ALIASES.iter().flat_map(|(name, alias)| [derive(name, "quorate_node"), derive(name, alias)]).collect::<String>()
        + filter
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::EnvFilter;

    use super::*;

    /// Whether the data plane and the supervisor log at level DEBUG.
    fn debug_enabled(filter: &str) -> [bool; 2] {
        let subscriber = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(expand(filter))).finish();
        tracing::subscriber::with_default(subscriber, || {
            [
                tracing::enabled!(target: "quorate_data::store", Level::DEBUG),
                tracing::enabled!(target: "quorate_supervisor", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn filters_for_the_node_cover_the_data_plane_and_the_supervisor() {
        assert_eq!(debug_enabled("info,quorate_node=debug"), [true, true]);
        assert_eq!(debug_enabled("quorate_node::data=debug,quorate_node=warn"), [true, false]);
        assert_eq!(debug_enabled("quorate_data=info,quorate_node=debug"), [false, true]);
        assert_eq!(debug_enabled("info,quorate_node::instance=debug"), [false, false]);
    }
}
