//! The stored history of a run: for each workload, one line of JSON per operation, and one [`RunMetadata`] for
//! everything else.
//!
//! All times are nanoseconds on one [`Clock`]. An operation's times enclose all of its messages, so a stall of this
//! process can hide an anomaly, but never invent one.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::Instant;

use anyhow::Context as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::check::Model;

/// The monotonic time since it was made.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Default for Clock {
    fn default() -> Clock {
        Clock(Instant::now())
    }
}

impl Clock {
    /// In nanoseconds.
    pub fn now(self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).expect("a run takes less than 584 years")
    }
}

/// Nanoseconds as seconds.
pub fn seconds(time: u64) -> f64 {
    time as f64 / 1e9
}

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The operation was acknowledged.
    Ok,
    /// The operation certainly had no effect.
    Refused,
    /// The operation may take effect at any moment after its begin, or never.
    Unknown,
}

/// One operation of one client, as checkers see it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Operation<T> {
    /// The operation, with its result.
    pub what: T,
    /// When it was sent.
    pub begin: u64,
    /// When its response arrived, or its client gave up.
    pub end: u64,
    /// How it ended.
    pub outcome: Outcome,
}

impl<T> Operation<T> {
    /// A copy with another representation of the operation.
    pub fn with<U>(&self, what: U) -> Operation<U> {
        Operation { what, begin: self.begin, end: self.end, outcome: self.outcome }
    }
}

/// The acknowledged operations, each with its place in the history.
pub fn acknowledged<T>(history: &[Operation<T>]) -> impl Iterator<Item = (usize, &T)> {
    history.iter().enumerate().filter(|(_, done)| done.outcome == Outcome::Ok).map(|(at, done)| (at, &done.what))
}

/// A line of a history. Lines are in the order of their ends.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record<T> {
    /// An operation as the checkers see it.
    #[serde(flatten)]
    pub operation: Operation<T>,
    /// The operation as it was requested, without its result.
    pub request: T,
    /// From 0, in each workload.
    pub client: usize,
    /// From 1.
    pub gateway: usize,
    /// The part of its time that the client spent in deliberate pauses.
    #[serde(default)]
    pub paused: u64,
    /// The statements that were sent.
    pub statements: Vec<String>,
    /// The SQLSTATE, if the server gave one.
    pub state: Option<String>,
    /// Why it was not acknowledged.
    pub error: Option<String>,
}

/// The lines of a history, one at a time. Errors name file and line.
pub fn read<T: DeserializeOwned>(file: &Path) -> anyhow::Result<impl Iterator<Item = anyhow::Result<T>>> {
    let lines = BufReader::new(File::open(file).with_context(|| format!("open {}", file.display()))?).lines();
    Ok(lines.zip(1..).map(move |(line, number)| {
        let parsed = line.and_then(|line| Ok(serde_json::from_str(&line)?));
        parsed.with_context(|| format!("line {number} of {} is no operation", file.display()))
    }))
}

/// The facts about a run other than its operations.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RunMetadata {
    /// The command that repeats the run.
    pub command: String,
    /// The model that the histories are checked against.
    #[serde(default)]
    pub model: Model,
    /// Their names, and the bytes of their histories.
    pub workloads: Vec<(String, u64)>,
    /// The names of the requested faults.
    pub faults: Vec<String>,
    /// How many there were from the beginning to the end.
    pub gateways: usize,
    /// When the clients were told to stop.
    pub end: u64,
    /// In the order of time.
    pub episodes: Vec<Episode>,
    /// Whenever they were seen to have changed: the time, and for each replica set the instance that leads it.
    pub leaders: Vec<(u64, Vec<Option<usize>>)>,
    /// Failures that no history shows: a crash, a grid that did not recover, or replicas that differ.
    #[serde(rename = "troubles")]
    pub problems: Vec<String>,
}

impl RunMetadata {
    /// The file's name in the directory of a run.
    pub const FILE: &str = "run.json";
}

/// Faults that were injected together.
#[derive(Debug, Serialize, Deserialize)]
pub struct Episode {
    /// As in `--faults`.
    pub name: String,
    /// A description of the fault and its target.
    pub detail: String,
    /// When they were injected.
    pub begin: u64,
    /// When the healing began.
    pub end: u64,
    /// When the grid was healthy again, if ever.
    pub recovered: Option<u64>,
}
