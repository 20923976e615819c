//! Receives the log events of all instances: writes `grid.log`, feeds the Raft checks, and counts rare paths.
//!
//! A panic, a logged error or a failed Raft check ends the run at once.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use parking_lot::Mutex;
use quorate_simulator::Host;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::raft_checks::{GroupHistory, Vote};

/// The target of the Raft log's trace events.
const RAFT_LOG: &str = "quorate_raft::log";

/// The beginnings of log messages that a sweep must reach.
pub(crate) const RARE_PATHS: &[&str] = &[
    "entries truncated",
    "installing a copy",
    "group removed",
    "resolved a transaction in doubt",
    "discarded an incomplete write",
    "handing over leadership",
    "leaders keep changing",
    "large packets to or from another instance are lost",
    "no replica set can be reached",
    "retrying the distribution",
    "upgrade finalized",
    "the machine stopped at durability 0",
    "management was recovered by force",
    "partial results were read",
    "recovery after the loss of a replica set",
    "settled a transaction that has lost a participant",
];

/// The beginnings of the errors that report a damaged store or log, and the ends of the messages about their repairs.
const DAMAGE: [&str; 2] = ["files lost or damaged", "The Raft log of this instance is damaged"];
const REPAIRS: [&str; 2] = ["repaired from a sound copy", "removed the files of the replaced instance"];

#[derive(Default)]
struct State {
    groups: BTreeMap<u64, GroupHistory>,
    rare_paths: BTreeMap<String, u64>,
    expects_damage: bool,
    repairs: u64,
}

static STATE: Mutex<State> =
    Mutex::new(State { groups: BTreeMap::new(), rare_paths: BTreeMap::new(), expects_damage: false, repairs: 0 });

struct Observer {
    /// Unbuffered, so that it is complete however the process ends.
    log: File,
    logs_raft: bool,
}

/// Observes all that happens in this process from now on.
pub(crate) fn install(directory: &Path, filter: Option<&str>) -> anyhow::Result<()> {
    let more = filter.map(|filter| format!(",{filter}")).unwrap_or_default();
    let targets: Targets =
        format!("info,openraft=off,{RAFT_LOG}=trace,quorate_txn::element::doubt=debug{more}").parse()?;
    let observer = Observer { log: File::create(directory.join("grid.log"))?, logs_raft: more.contains(RAFT_LOG) };
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(targets).with(observer))?;
    std::panic::set_hook(Box::new(|panic| fail(&format!("{panic}\n{}", std::backtrace::Backtrace::capture()))));
    Ok(())
}

fn fail(problem: &str) -> ! {
    println!("FAILED: {problem}");
    std::process::exit(1);
}

/// A host has lost its disk, and may vote anew under another identity.
pub(crate) fn forget_votes(host: Host) {
    STATE.lock().groups.values_mut().for_each(|group| group.forget_vote(host.number()));
}

/// From now on, a report of a damaged store or log does not fail the run.
pub(crate) fn expect_damage() {
    STATE.lock().expects_damage = true;
}

/// The number of damaged stores and logs that were repaired.
pub(crate) fn repairs() -> u64 {
    STATE.lock().repairs
}

/// Whether every kind of event has reached the Raft checks, which know the events only by their messages.
pub(crate) fn has_checked_raft() -> bool {
    STATE.lock().groups.values().any(GroupHistory::has_seen_all)
}

/// How often each of [`RARE_PATHS`] was reached, if at all.
pub(crate) fn rare_paths() -> BTreeMap<String, u64> {
    STATE.lock().rare_paths.clone()
}

#[derive(Default)]
struct Fields {
    message: String,
    others: String,
    numbers: BTreeMap<&'static str, u64>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => write!(self.others, " {name}={value:?}").unwrap_or(()),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.numbers.insert(field.name(), value);
        self.record_debug(field, &value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.numbers.insert(field.name(), value.into());
        self.record_debug(field, &value);
    }
}

impl State {
    fn check_raft(&mut self, host: usize, fields: &Fields) -> anyhow::Result<()> {
        let number = |name| fields.numbers.get(name).copied().unwrap_or(0);
        let (group, id) = (self.groups.entry(number("group")).or_default(), (number("index"), number("term")));
        let vote = Vote { term: number("term"), leader: number("leader"), is_committed: number("committed") == 1 };
        match fields.message.as_str() {
            "vote saved" => group.vote_saved(host, vote)?,
            "vote loaded" => group.vote_loaded(host, vote)?,
            "group removed" => group.forget_vote(host),
            "entry appended" => group.appended(id, number("checksum"), number("previous_term"))?,
            "entry committed" => group.committed(id)?,
            _ => {}
        }
        Ok(())
    }
}

impl<S: Subscriber> Layer<S> for Observer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // A crashed process may still run, but its actions have no effect.
        let Some(host) = Host::current() else { return };
        let (mut fields, level, target) = (Fields::default(), event.metadata().level(), event.metadata().target());
        event.record(&mut fields);
        let is_raft_trace = *level == Level::TRACE && target.starts_with(RAFT_LOG);
        let line = || {
            let (time, Fields { message, others, .. }) = (quorate_simulator::now().as_secs_f64(), &fields);
            let who = if host == Host::DRIVER { "test".to_owned() } else { crate::grid::host_name(host) };
            format!("{time:8.3} {who:5} {level:5} {message}{others}\n")
        };
        if !is_raft_trace || self.logs_raft {
            // The run's result does not depend on its log.
            drop((&self.log).write_all(line().as_bytes()));
        }
        let mut state = STATE.lock();
        if let Some(path) = RARE_PATHS.iter().find(|path| fields.message.starts_with(**path)) {
            *state.rare_paths.entry((*path).to_owned()).or_default() += 1;
        }
        state.repairs += u64::from(REPAIRS.iter().any(|text| fields.message.ends_with(text)));
        let is_damage = DAMAGE.iter().any(|text| fields.message.starts_with(text));
        if *level == Level::ERROR && !(state.expects_damage && is_damage) {
            fail(&line());
        }
        if is_raft_trace && let Err(error) = state.check_raft(host.number(), &fields) {
            fail(&format!("{error}\n{}", line()));
        }
    }
}
