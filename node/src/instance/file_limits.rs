//! Divides the process's limit on open files and sockets.
//!
//! Running out only refuses a client, but a store that cannot open a file ends the instance. So the limit is raised to
//! the maximum, and half of it is reserved for stores, the log, peers and temporary files.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The maximum number of pending connections of each kind.
const PENDING_CONNECTIONS_MAX: usize = 100;

/// The maximum number of files that a store keeps open: a terabyte, in files of the usual size.
const STORE_FILES_MAX: usize = 16 << 10;

/// Stores get half of the reserve, divided by this number of elements. More elements rarely all reach their limits.
const ELEMENTS: usize = 8;

/// The shares of the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLimits {
    /// The limit of the whole process.
    limit: usize,
    /// The maximum number of SQL sessions.
    pub sessions: usize,
    /// The limit on each of: SQL connections during startup, unidentified connections to the peer port, and operators.
    pub pending_connections: usize,
    /// Files that each element's store may keep open.
    pub store: usize,
}

impl FileLimits {
    /// Raises the process's limit as far as possible, and divides it.
    pub fn acquire() -> Self {
        let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, hard)| {
            // Some systems refuse the hard limit if it is "unlimited".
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

    /// An error with its remedy, if this many sessions do not fit.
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

    /// Names the limit on sessions, for the error of a refused client.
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
        // The recommended limit is enough, and the shares fit into any limit.
        assert_eq!(FileLimits::divide(2600).too_many_sessions(1000), None);
        assert!(
            (0..2000)
                .map(FileLimits::divide)
                .all(|shares| shares.sessions + 3 * shares.pending_connections <= shares.limit / 2)
        );
    }
}
