//! How many files and sockets the process may have open at a time, and who gets them.
//!
//! Whoever is refused one more ends badly: a client is sent away, but a store that cannot open a file ends the instance. So the limit is raised as far as it
//! goes, and half of it is kept from clients, for stores, log, peers and what queries sort on disk.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Connections that have not become sessions, of each kind: more are of no use to anybody.
const PENDING_CONNECTIONS_MAX: usize = 100;

/// Most files that a store keeps open.
const STORE_FILES_MAX: usize = 256;

/// Stores get half of what is kept from clients, shared by so many elements: more of them rarely have as many files as they may.
const ELEMENTS: usize = 8;

/// The shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLimits {
    /// All that the process may have open.
    limit: usize,
    /// Sessions of SQL.
    pub sessions: usize,
    /// Each of: connections of SQL in their opening, connections to the other port that have not said what they want, and operators.
    pub pending_connections: usize,
    /// Files that each element's store may keep open.
    pub store: usize,
}

impl FileLimits {
    /// Has the process take all that it may, and shares it out.
    pub fn acquire() -> Self {
        let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, hard)| {
            // Some systems allow less than the hard limit says when that says "unlimited".
            let raised = [hard, hard.min(10_240)]
                .into_iter()
                .find(|limit| setrlimit(Resource::RLIMIT_NOFILE, *limit, hard).is_ok());
            raised.unwrap_or(soft)
        });
        Self::divide(usize::try_from(limit).unwrap_or(usize::MAX))
    }

    fn divide(limit: usize) -> Self {
        let half = limit / 2;
        let pending_connections = (half / 5).min(PENDING_CONNECTIONS_MAX);
        let store = (half / 2 / ELEMENTS).min(STORE_FILES_MAX);
        Self { limit, sessions: half - 3 * pending_connections, pending_connections, store }
    }

    /// Why there cannot be so many sessions, and what helps.
    pub fn too_many_sessions(&self, sessions: usize) -> Option<String> {
        (sessions > self.sessions).then(|| {
            format!(
                "max_connections is {sessions}, but only {} sessions fit, because this process may open only {} files: \
                 raise its hard limit to {} or more (ulimit -Hn, or LimitNOFILE of a systemd service)",
                self.sessions,
                self.limit,
                2 * (sessions + 3 * PENDING_CONNECTIONS_MAX),
            )
        })
    }

    /// What bounds the number of sessions, for a client that is refused.
    pub fn describe_limit(&self, sessions: usize) -> String {
        match self.too_many_sessions(sessions) {
            Some(_) => format!("limited by its maximum of {} open files", self.limit),
            None => "max_connections".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_file_limits_allow_the_usual_number_of_sessions() {
        assert_eq!(
            FileLimits::divide(1024),
            FileLimits { limit: 1024, sessions: 212, pending_connections: 100, store: 32 }
        );
        assert_eq!(FileLimits::divide(1 << 20).store, STORE_FILES_MAX);
        assert_eq!(FileLimits::divide(1024).too_many_sessions(200), None);
        let error = FileLimits::divide(1024).too_many_sessions(1000).expect("too many");
        assert!(error.contains("only 212 sessions") && error.contains("limit to 2600 or more"), "{error}");
        // What it advises helps, and nothing is too low to be shared.
        assert_eq!(FileLimits::divide(2600).too_many_sessions(1000), None);
        assert!(
            (0..2000)
                .map(FileLimits::divide)
                .all(|shares| shares.sessions + 3 * shares.pending_connections <= shares.limit / 2)
        );
    }
}
