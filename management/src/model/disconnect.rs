//! Disconnecting the sessions of a database: what the operator asked for, and which instances have done it.
//!
//! The wish is recorded, so that it survives the active management instance. Every instance acts once on each wish and reports
//! when none of the sessions concerned is left. A process that was started anew has none of them, so its start counts as done; one
//! that is down is waited for by nobody, and acts when it turns out to have been cut off only. A newer wish replaces an older one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::{InstanceNumber, Millis};

/// How much regard is paid to the sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DisconnectMode {
    /// A session ends when its open transaction does; sessions without one stay.
    Transactional,
    /// Transactions are rolled back and all sessions end, each told why.
    Immediate,
    /// As immediate, and connections are cut without a word, for clients that take nothing any more.
    Abort,
}

impl DisconnectMode {
    /// The word of commands and displays.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Transactional => "transactional",
            Self::Immediate => "immediate",
            Self::Abort => "abort",
        }
    }
}

/// A wish to disconnect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnect {
    /// Sequence of the change that recorded it: tells wishes apart.
    pub number: u64,
    /// How.
    pub mode: DisconnectMode,
    /// When it was recorded.
    pub since_ms: Millis,
    /// What became of it on each instance that the grid had then.
    pub instances: BTreeMap<InstanceNumber, Progress>,
}

/// What became of a wish on one instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// Sessions concerned may be left.
    Disconnecting,
    /// None is left.
    Disconnected {
        /// How many were ended; `None` when they ended with their process.
        sessions: Option<u32>,
        /// Since when.
        at_ms: Millis,
    },
}

impl Disconnect {
    /// Whether this instance has still to act.
    #[must_use]
    pub fn is_pending(&self, instance: InstanceNumber) -> bool {
        self.instances.get(&instance) == Some(&Progress::Disconnecting)
    }
}
