//! The state of a `dbDisconnect` request on each instance.
//!
//! The request is replicated, so it survives a management failover. Each instance acts on it once and then reports. A
//! restarted instance counts as done. An instance that is down is not waited for, and acts if it was only partitioned.
//! A newer request replaces an older one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::{InstanceNumber, Millis};

/// The way in which sessions are ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DisconnectMode {
    /// A session ends when its open transaction does; sessions without one stay.
    Transactional,
    /// Transactions are rolled back and all sessions end with an error message.
    Immediate,
    /// Like `Immediate`, but connections are closed without a message, for clients that have stopped reading.
    Abort,
}

impl DisconnectMode {
    /// The name used in commands and output.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Transactional => "transactional",
            Self::Immediate => "immediate",
            Self::Abort => "abort",
        }
    }
}

/// A request to disconnect sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnect {
    /// The sequence of the change that recorded the request, which identifies it.
    pub number: u64,
    /// How the sessions are ended.
    pub mode: DisconnectMode,
    /// When it was recorded.
    pub since_ms: Millis,
    /// The progress on each instance that the grid had then.
    pub instances: BTreeMap<InstanceNumber, Progress>,
}

/// The progress of a request on one instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// Affected sessions may remain.
    Disconnecting,
    /// No affected session remains.
    Disconnected {
        /// How many were ended; `None` when they ended with their process.
        sessions: Option<u32>,
        /// Since when.
        at_ms: Millis,
    },
}

impl Disconnect {
    /// Whether this instance has not acted on the request yet.
    #[must_use]
    pub fn is_pending(&self, instance: InstanceNumber) -> bool {
        self.instances.get(&instance) == Some(&Progress::Disconnecting)
    }
}
