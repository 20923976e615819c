//! Derives the topology, the limits, the workloads and the faults of a run from its seed.
//!
//! Each seed enables a few things only, so that one fault cannot mask the effects of another in every run.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use clap::builder::{BoolishValueParser, PossibleValuesParser};
use quorate_node::config::Config;
use quorate_torture::check::Model;
use quorate_torture::placement::Placement;
use quorate_torture::workload::{self, Kind};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::disasters::Disaster;
use crate::faults::Fault;
use crate::operations::Operation;

/// Hosts and copies of each row. With two copies, each replica set also has a witness.
const TOPOLOGIES: [(usize, usize); 8] = [(3, 3), (3, 3), (3, 3), (3, 2), (4, 2), (4, 3), (5, 3), (6, 3)];

/// Configuration keys with an extreme value, each of which a seed may choose.
const LIMITS: [(&str, &str); 8] = [
    ("log_retention_time", "1s"),
    ("history_retention", "15s"),
    ("epoch_interval", "100ms"),
    ("in_doubt_patience", "20ms"),
    ("deadlock_timeout", "10ms"),
    ("drain_timeout", "200ms"),
    ("read_lease", "on"),
    ("leaders_follow_load", "off"),
];

/// Options that replace a seed's choices.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Instead of the seed's choice")]
pub(crate) struct Overrides {
    /// Number of hosts
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(3..=9))]
    hosts: Option<u8>,
    /// Copies of each row
    #[arg(short, value_name = "N", value_parser = clap::value_parser!(u8).range(2..=3))]
    k: Option<u8>,
    /// Number of replica sets
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32))]
    replica_sets: Option<u8>,
    /// Workloads of quorate-torture
    #[arg(long, value_name = "NAME,…", value_delimiter = ',',
        value_parser = PossibleValuesParser::new(workload::ALL.iter().map(|kind| kind.name)))]
    workloads: Vec<String>,
    /// Busy clients per workload; the same number of slow clients is added
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    clients: Option<u8>,
    /// Isolation level
    #[arg(long, value_name = "LEVEL")]
    model: Option<Model>,
    /// The workloads' quorate.leader_lease
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    leader_lease: Option<bool>,
    /// Where the rows of the workloads' tables lie
    #[arg(long, value_name = "MODE")]
    placement: Option<Placement>,
    /// Episodes, each "none" or names of faults and at most one operation joined by +. An unknown name lists them
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    faults: Vec<String>,
    /// Duration of each episode
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    fault_time: Option<Duration>,
    /// The loss of data at the end
    #[arg(long, value_name = "NAME")]
    disaster: Option<Disaster>,
    /// A configuration key of every instance
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Failpoint to set in every instance, such as rule.fsync=break
    #[arg(long, value_name = "NAME=ACTION")]
    pub failpoint: Vec<String>,
}

/// Faults that strike together, and what the operator does meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Episode {
    pub faults: Vec<Fault>,
    /// Each fault chooses a host of its own.
    pub is_scattered: bool,
    pub operation: Option<Operation>,
    pub length: Duration,
}

pub(crate) struct Plan {
    pub seed: u64,
    pub hosts: usize,
    pub k: usize,
    pub replica_sets: usize,
    /// The grid forms itself, instead of by `gridCreate`.
    pub bootstraps: bool,
    /// A second database gets no requests while faults strike.
    pub has_idle_database: bool,
    /// Configuration keys and their values.
    pub settings: BTreeMap<String, String>,
    /// Of the links between sound hosts, in milliseconds.
    pub latency: RangeInclusive<u64>,
    pub workloads: Vec<&'static Kind>,
    pub clients: usize,
    pub model: Model,
    pub leader_lease: bool,
    pub placement: Placement,
    pub episodes: Vec<Episode>,
    pub disaster: Disaster,
}

/// The spelling of a value on the command line.
pub(crate) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

pub(crate) fn pick<T: Clone>(values: &[T], rng: &mut StdRng) -> T {
    values[rng.random_range(0..values.len())].clone()
}

impl Episode {
    fn random(rng: &mut StdRng) -> Episode {
        let count = pick(&[1, 1, 1, 2, 2, 3], rng);
        Episode {
            faults: Fault::random_choices().sample(rng, count).copied().collect(),
            is_scattered: count > 1 && rng.random(),
            operation: rng.random_ratio(1, 3).then(|| pick(Operation::value_variants(), rng)),
            length: Duration::from_millis(pick(&[300, 1500, 3000, 6500, 6500, 12_000], rng)),
        }
    }

    fn parse(text: &str, length: Duration) -> anyhow::Result<Episode> {
        let mut episode = Episode { length, ..Episode::default() };
        for word in text.split('+').filter(|word| *word != "none") {
            if let Ok(fault) = Fault::from_str(word, false) {
                episode.faults.push(fault);
                continue;
            }
            let names = Fault::value_variants().iter().map(name).chain(Operation::value_variants().iter().map(name));
            let operation = Operation::from_str(word, false)
                .map_err(|_| anyhow::anyhow!("unknown fault {word:?}; use {}", Vec::from_iter(names).join(", ")))?;
            ensure!(episode.operation.replace(operation).is_none(), "{text} has two operations; put a comma between");
        }
        Ok(episode)
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.operation.iter().map(name).chain(self.faults.iter().map(name)));
        f.write_str(&if names.is_empty() { "none".to_owned() } else { names.join("+") })
    }
}

impl Plan {
    pub(crate) fn new(seed: u64, overrides: &Overrides) -> anyhow::Result<Plan> {
        // Every choice is drawn even if it is overridden, so that an override changes no other choice.
        let rng = &mut StdRng::seed_from_u64(seed);
        let (hosts, k) = pick(&TOPOLOGIES, rng);
        let (hosts, k) = (overrides.hosts.map_or(hosts, usize::from), overrides.k.map_or(k, usize::from));
        let (workloads, episodes) = (rng.random_range(1..=2), rng.random_range(2..=4));
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        let mut plan = Plan {
            seed,
            hosts,
            k,
            replica_sets: overrides.replica_sets.map_or(pick(&[1, 2, 2, 3, 3, 4], rng), usize::from),
            bootstraps: rng.random(),
            settings: LIMITS.into_iter().filter(|_| rng.random_ratio(1, 3)).map(owned).collect(),
            latency: pick(&[1..=1, 1..=3, 2..=10], rng),
            workloads: Vec::from_iter(workload::ALL.iter().filter(|kind| !kind.is_heavy))
                .sample(rng, workloads)
                .copied()
                .collect(),
            clients: overrides.clients.map_or(3, usize::from),
            model: overrides.model.unwrap_or(pick(Model::value_variants(), rng)),
            leader_lease: overrides.leader_lease.unwrap_or(seed % 2 == 1),
            placement: overrides.placement.unwrap_or(pick(Placement::value_variants(), rng)),
            episodes: (0..episodes).map(|_| Episode::random(rng)).collect(),
            disaster: overrides.disaster.unwrap_or(pick(Disaster::random_choices(), rng)),
            has_idle_database: rng.random(),
        };
        for setting in &overrides.set {
            let pair = setting.split_once('=').with_context(|| format!("--set {setting} is not KEY=VALUE"))?;
            plan.settings.extend([owned(pair)]);
        }
        if !overrides.workloads.is_empty() {
            let is_named = |kind: &&Kind| overrides.workloads.iter().any(|name| name == kind.name);
            plan.workloads = workload::ALL.iter().filter(is_named).collect();
        }
        if !overrides.faults.is_empty() {
            let parse = |text: &String| Episode::parse(text, Duration::from_millis(6500));
            plan.episodes = overrides.faults.iter().map(parse).collect::<anyhow::Result<_>>()?;
        }
        for episode in &mut plan.episodes {
            episode.length = overrides.fault_time.unwrap_or(episode.length);
        }
        let mut keys = toml::toml! { single_host = true data = "data" };
        keys.extend(plan.keys());
        Config::from_table(&keys, None)?;
        Ok(plan)
    }

    /// Whether the grid begins at the previous feature level.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.episodes.iter().any(|episode| episode.operation == Some(Operation::Finalize))
    }

    pub(crate) fn has_fault(&self, is_wanted: impl Fn(Fault) -> bool) -> bool {
        self.episodes.iter().flat_map(|episode| &episode.faults).copied().any(is_wanted)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = (String, toml::Value)> {
        let scrubs = self.has_fault(Fault::rots).then(|| ("scrub_interval".to_owned(), "1s".into()));
        let rebuilds = self.has_fault(|it| it == Fault::LogRot).then(|| ("rebuild_if_empty".to_owned(), true.into()));
        scrubs
            .into_iter()
            .chain(rebuilds)
            .chain(self.settings.iter().map(|(key, value)| (key.clone(), value.as_str().into())))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { seed, hosts, k, replica_sets, .. } = self;
        let workloads = Vec::from_iter(self.workloads.iter().map(|kind| kind.name)).join(",");
        let episodes = Vec::from_iter(self.episodes.iter().map(Episode::to_string)).join(",");
        write!(f, "run {seed} --hosts {hosts} -k {k} --replica-sets {replica_sets} --workloads {workloads}")?;
        write!(f, " --model {} --placement {}", name(&self.model), name(&self.placement))?;
        write!(f, " --leader-lease {}", if self.leader_lease { "on" } else { "off" })?;
        write!(f, " --faults {episodes} --disaster {}", name(&self.disaster))?;
        self.settings.iter().try_for_each(|(key, value)| write!(f, " --set {key}={value}"))
    }
}
