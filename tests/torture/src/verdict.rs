//! The verdict on a run, computed from its directory alone.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::fs::File;
use std::io::BufWriter;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::check::{Anomalies, Model};
use crate::edn::{self, Edn};
use crate::history::{self, Episode, Operation, Outcome, Record, RunMetadata, seconds};
use crate::workload::{self, Kind, history_file};

/// Classes of SQLSTATE that a race or a fault explains. Any other is an anomaly.
const EXPECTED_CLASSES: [&str; 9] = ["02", "08", "23", "40", "53", "55", "57", "58", "72"];

/// The result of checking a run.
pub struct Verdict {
    /// The facts about the run other than its operations.
    pub metadata: RunMetadata,
    /// In the order of their names in the chronicle.
    pub workloads: Vec<WorkloadResult>,
    /// All operations before the final reads, each with its gateway and without its pauses, ordered by their end.
    pub operations: Vec<Operation<usize>>,
    /// For each SQLSTATE: its count, and the first message.
    pub errors: BTreeMap<Option<String>, (u64, String)>,
}

/// The result of checking one workload.
pub struct WorkloadResult {
    /// Its name.
    pub name: &'static str,
    /// Operations before the last reads, by [`Outcome`].
    pub counts: [u64; 3],
    /// The anomalies that were found.
    pub anomalies: Anomalies,
    /// The operations that those name.
    pub shown: HashMap<usize, Record<Value>>,
}

/// How long an episode affected clients, between its start and the next one's, in nanoseconds.
#[derive(Debug, PartialEq, Eq)]
pub struct FaultImpact {
    /// The longest time in which no gateway acknowledged anything.
    pub longest_full_outage: u64,
    /// The longest in which one did not.
    pub longest_gateway_outage: u64,
    /// Operations that ended with an unknown outcome.
    pub unknown: usize,
}

impl Verdict {
    /// Judges a run, and writes its histories as EDN beside them. `model` replaces the one that the run recorded.
    pub fn of(directory: &Path, model: Option<Model>) -> anyhow::Result<Verdict> {
        let file = directory.join(RunMetadata::FILE);
        let read = std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let metadata = read.with_context(|| format!("name the directory of a finished run: {}", file.display()))?;
        let mut verdict = Verdict { metadata, workloads: Vec::new(), operations: Vec::new(), errors: BTreeMap::new() };
        verdict.metadata.model = model.unwrap_or(verdict.metadata.model);
        ensure!(!verdict.metadata.workloads.is_empty(), "{} names no workload", file.display());
        for (name, bytes) in verdict.metadata.workloads.clone() {
            let kind = workload::ALL
                .iter()
                .find(|kind| kind.name == name)
                .with_context(|| format!("there is no workload {name:?}"))?;
            let file = history_file(directory, kind.name);
            verdict.check_workload(kind, &file)?;
            ensure!(
                file.metadata()?.len() == bytes,
                "{} is not as the run left it, with {bytes} bytes",
                file.display()
            );
        }
        verdict.operations.sort_by_key(|operation| operation.end);
        Ok(verdict)
    }

    fn check_workload(&mut self, kind: &Kind, file: &Path) -> anyhow::Result<()> {
        let mut workload_result = WorkloadResult {
            name: kind.name,
            counts: [0; 3],
            anomalies: (kind.check)(file, self.metadata.model)?,
            shown: HashMap::new(),
        };
        let mut edn = Edn::default();
        for (at, record) in history::read::<Record<Value>>(file)?.enumerate() {
            let record = record?;
            edn.add(&record);
            if record.operation.begin < self.metadata.end {
                workload_result.counts[record.operation.outcome as usize] += 1;
                let begin = record.operation.begin.saturating_add(record.paused);
                self.operations.push(Operation { begin, ..record.operation.with(record.gateway) });
            }
            if let Some(error) = &record.error {
                self.errors.entry(record.state.clone()).or_insert_with(|| (0, error.clone())).0 += 1;
                if let Some(state) =
                    record.state.as_ref().filter(|state| !EXPECTED_CLASSES.iter().any(|class| state.starts_with(class)))
                {
                    workload_result.anomalies.record(
                        "strange-error",
                        format!("No race and no fault explains {state}: {error}"),
                        [at],
                    );
                }
            }
            if workload_result.anomalies.0.iter().any(|anomaly| anomaly.operations.contains(&at)) {
                workload_result.shown.insert(at, record);
            }
        }
        if workload_result.counts[Outcome::Ok as usize] == 0 {
            self.metadata.problems.push(format!("no operation of {} succeeded, so nothing is shown", kind.name));
        }
        self.workloads.push(workload_result);
        let file = file.with_extension("edn");
        File::create(&file)
            .and_then(|to| edn.write(BufWriter::new(to)))
            .with_context(|| format!("write {}", file.display()))
    }

    /// Nothing was found.
    pub fn is_good(&self) -> bool {
        self.metadata.problems.is_empty()
            && self.workloads.iter().all(|workload_result| workload_result.anomalies.0.is_empty())
    }

    /// In one line.
    pub fn headline(&self) -> String {
        let mut names: Vec<&str> = self
            .workloads
            .iter()
            .flat_map(|workload_result| &workload_result.anomalies.0)
            .map(|anomaly| &*anomaly.name)
            .collect();
        names.sort_unstable();
        names.dedup();
        match names[..] {
            [] if self.is_good() => "No anomaly found".to_owned(),
            [] => "The run did not end well".to_owned(),
            _ => format!("Anomalies found: {}", names.join(", ")),
        }
    }

    /// A one-line summary of the evidence.
    pub fn run_size(&self) -> String {
        let (operations, faults) = (self.operations.len(), self.metadata.episodes.len());
        format!(
            "{operations} operations and {faults} fault{} in {:.0} s",
            if faults == 1 { "" } else { "s" },
            seconds(self.metadata.end)
        )
    }

    /// Which faults the run was too short for, if any.
    pub fn caveat(&self) -> Option<String> {
        let RunMetadata { faults, episodes, .. } = &self.metadata;
        let left: Vec<&str> = faults
            .iter()
            .filter(|name| episodes.iter().all(|episode| episode.name != **name))
            .map(String::as_str)
            .collect();
        (!left.is_empty()).then(|| format!("Not tried, since the run ended before their turn: {}", left.join(", ")))
    }

    /// Each episode with how it was felt.
    pub fn episodes(&self) -> impl Iterator<Item = (&Episode, FaultImpact)> {
        let RunMetadata { episodes, end, gateways, .. } = &self.metadata;
        let untils = episodes.iter().skip(1).map(|next| next.begin).chain([*end]);
        episodes.iter().zip(untils).map(|(episode, until)| {
            (episode, fault_impact(&self.operations, *gateways, episode.begin, until.max(episode.begin)))
        })
    }
}

fn fault_impact(operations: &[Operation<usize>], gateways: usize, from: u64, until: u64) -> FaultImpact {
    let within = &operations
        [operations.partition_point(|done| done.end < from)..operations.partition_point(|done| done.end <= until)];
    let silence = |gateway: Option<usize>| {
        let answers = within
            .iter()
            .filter(|done| done.outcome == Outcome::Ok && gateway.is_none_or(|gateway| gateway == done.what));
        answers
            .map(|done| done.end)
            .chain([until])
            .fold((from, 0), |(last, longest), time| (time, longest.max(time - last)))
            .1
    };
    FaultImpact {
        longest_full_outage: silence(None),
        longest_gateway_outage: (1..=gateways).map(Some).map(silence).max().unwrap_or(0),
        unknown: within.iter().filter(|done| done.outcome == Outcome::Unknown).count(),
    }
}

/// An operation and its result, truncated to a readable length.
pub fn summary(record: &Record<Value>) -> String {
    let what = &record.operation.what;
    let text = format!("{} {}", edn::text(&what["f"]), edn::text(&what["value"]));
    text.char_indices().nth(400).map_or(text.clone(), |(end, _)| format!("{} …", &text[..end]))
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // These contain text from the servers.
        let plain = |text: &str| text.replace(|c: char| c.is_control() && c != '\n', " ");
        writeln!(f, "{} ({})", self.headline(), self.run_size())?;
        writeln!(f, "Model: {}\n", self.metadata.model)?;
        writeln!(f, "Workload           ok  refused  unknown")?;
        for WorkloadResult { name, counts: [ok, refused, unknown], .. } in &self.workloads {
            writeln!(f, "{name:12} {ok:8} {refused:8} {unknown:8}")?;
        }
        for problem in self.metadata.problems.iter().chain(&self.caveat()) {
            writeln!(f, "\n{}", plain(problem))?;
        }
        for workload_result in &self.workloads {
            for anomaly in &workload_result.anomalies.0 {
                writeln!(f, "\n{} in {}: {}", anomaly.name, workload_result.name, plain(&anomaly.text))?;
                for (step, at) in anomaly.operations.iter().enumerate() {
                    writeln!(f, "  line {}: {}", at + 1, summary(&workload_result.shown[at]))?;
                    anomaly.reasons.get(step).map_or(Ok(()), |reason| writeln!(f, "      {reason}"))?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_as_long_as_nothing_is_acknowledged() {
        use Outcome::{Ok, Refused, Unknown};
        let operations =
            [(1, 5, Ok), (2, 12, Ok), (2, 20, Unknown), (1, 25, Refused), (1, 40, Ok), (1, 60, Ok), (2, 90, Ok)];
        let operations = operations.map(|(what, end, outcome)| Operation { what, begin: 0, end, outcome });
        assert_eq!(
            fault_impact(&operations, 2, 10, 70),
            FaultImpact { longest_full_outage: 28, longest_gateway_outage: 58, unknown: 1 }
        );
    }
}
