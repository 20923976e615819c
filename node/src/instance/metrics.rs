//! What an instance says of itself to machines: whether it is ready, and its figures in Prometheus' text format. Nothing here asks another instance.

use std::fmt::Display;
use std::sync::Arc;

use quorate_gateway::Gateway;
use quorate_gateway::metrics::BOUNDS;
use quorate_management::Status;
use quorate_management::orders::Goal;
use quorate_management::status::LiveView;
use quorate_proto::admin::{DatabaseStatus, ElementDetails};
use quorate_tls::Credentials;
use tokio::sync::watch;

use super::Running;
use super::directory::{DataDirectory, bytes_of};
use super::disk::Room;
use super::presence::{Phase, Probed};
use crate::management::founding::Founding;

/// What is looked at.
pub(super) struct Observed {
    pub running: watch::Receiver<Option<Arc<Running>>>,
    pub gateway: Arc<Gateway>,
    pub directory: Arc<DataDirectory>,
    pub credentials: Option<Arc<Credentials>>,
    pub queries: Arc<quorate_query::Engine>,
    /// These two say whether it belongs to a grid while nothing runs.
    pub founding: Arc<Founding>,
    pub was_member: bool,
    pub consensus: tokio::runtime::Handle,
}

#[derive(Default)]
struct Text(String);

impl Text {
    /// Each sample is what follows the name, such as its labels, and a value.
    fn family<V: Display>(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        samples: impl IntoIterator<Item = (String, V)>,
    ) {
        self.0 += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        self.0.extend(samples.into_iter().map(|(labels, value)| format!("{name}{labels} {value}\n")));
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "counter", help, [(String::new(), value)]);
    }

    fn gauge(&mut self, name: &str, help: &str, value: Option<impl Display>) {
        self.family(name, "gauge", help, value.map(|value| (String::new(), value)));
    }
}

/// A number of bytes in `/proc/self/status`.
pub(super) fn of_process(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kilobytes = status.lines().find_map(|line| line.strip_prefix(field))?.trim().strip_suffix(" kB")?;
    kilobytes.parse::<u64>().ok().map(|kilobytes| kilobytes << 10)
}

pub(super) fn processor_seconds() -> Option<f64> {
    let usage = nix::sys::resource::getrusage(nix::sys::resource::UsageWho::RUSAGE_SELF).ok()?;
    Some(
        [usage.user_time(), usage.system_time()]
            .iter()
            .map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6)
            .sum(),
    )
}

impl Observed {
    /// Ready is an instance that is in a grid, does not drain, and whose elements of loaded databases have caught up and know their leaders: it takes
    /// clients, and the next instance can be stopped.
    pub(super) fn why_not_ready(&self) -> Option<String> {
        let Some(running) = self.running.borrow().clone() else {
            return Some("it is starting or stopping, or belongs to no grid yet".to_owned());
        };
        let Some(orders) = running.seat.orders() else {
            return Some("it has not heard from management yet".to_owned());
        };
        if running.stop.drained.is_cancelled() {
            return Some("it drains".to_owned());
        }
        let reports = running.elements.reports();
        orders.elements.iter().filter(|order| matches!(order.goal, Goal::Open | Goal::Loaded)).find_map(|order| {
            let status = reports.iter().find(|report| report.element == order.element).map(|report| report.status);
            let group = running.elements.serving(order.database, order.set).and_then(|element| element.group());
            let why = match status {
                Some(Status::Loaded | Status::Opened)
                    if group.as_ref().is_none_or(|group| group.leader_hint().is_some()) =>
                {
                    return None;
                }
                Some(Status::Loaded | Status::Opened) => "without a leader",
                other => other.map_or("not made yet", Status::word),
            };
            Some(format!("element {} of database {} is {why}", order.element, order.database_name))
        })
    }

    /// Answers only if consensus gets something done, and after it has read from each store.
    pub(super) async fn probe(&self) -> Probed {
        let mut fault = self.consensus.spawn(async {}).await.err().map(|error| error.to_string());
        let (running, reason) = (self.running.borrow().clone(), self.why_not_ready());
        let state = match &running {
            None if self.was_member || self.founding.is_member() => Phase::Starting,
            None => Phase::Waiting,
            Some(running) if running.stop.drained.is_cancelled() => Phase::Stopping,
            Some(_) if reason.is_some() => Phase::Loading,
            Some(running) if running.elements.reports().iter().any(|it| it.status == Status::Opened) => Phase::Opened,
            Some(_) => Phase::Loaded,
        };
        if let Some(running) = running {
            let groups = running.raft.groups().into_iter().map(|group| group.id());
            let mut elements = groups.filter_map(|id| running.elements.serving(id.database, id.set));
            // Behind all rows, so that it costs the same whatever they are.
            fault = fault.or_else(|| {
                elements.find_map(|element| Some(element.replica().first_key(&[0xff; 4]).err()?.to_string()))
            });
        }
        Probed { pid: std::process::id(), state, reason, fault }
    }

    /// Asks the file system.
    pub(super) fn metrics(&self) -> String {
        let mut text = Text::default();
        let version = format!("{{version=\"{}\"}}", env!("CARGO_PKG_VERSION"));
        text.family("quorate_build_info", "gauge", "The version of the program.", [(version, 1)]);
        text.gauge("quorate_ready", "1 if /ready says so.", Some(u8::from(self.why_not_ready().is_none())));
        self.of_sessions(&mut text);
        self.of_elements(&mut text);
        self.of_grid(&mut text);
        text.gauge("quorate_memory_bytes", "What counts against memory_limit.", Some(quorate_budget::in_use()));
        text.gauge("quorate_memory_limit_bytes", "memory_limit.", Some(quorate_budget::limit()));
        text.gauge("quorate_spilled_bytes", "What queries have on disk.", Some(self.queries.spilled()));
        text.gauge(
            "process_open_fds",
            "Open files and sockets.",
            std::fs::read_dir("/proc/self/fd").ok().map(Iterator::count),
        );
        text.gauge("quorate_log_size_bytes", "Files of the shared log.", Some(bytes_of(&self.directory.log())));
        text.gauge(
            "quorate_disk_available_bytes",
            "Room in the file system of the data directory.",
            self.directory.room(),
        );
        let ends = self.credentials.as_ref().map(|credentials| credentials.ends());
        text.gauge("quorate_certificate_expiry_timestamp_seconds", "When clients stop taking the certificate.", ends);
        text.gauge("process_resident_memory_bytes", "Resident memory.", of_process("VmRSS:"));
        let seconds = processor_seconds().map(|seconds| (String::new(), seconds));
        text.family("process_cpu_seconds_total", "counter", "Processor time, in user and system mode.", seconds);
        text.0
    }

    fn of_sessions(&self, text: &mut Text) {
        let metrics = self.gateway.metrics();
        text.gauge("quorate_sessions", "Sessions of SQL.", Some(self.gateway.connection_count()));
        text.gauge("quorate_sessions_limit", "max_connections.", Some(self.gateway.connections_max()));
        let open: Vec<_> = self.gateway.connections().into_iter().filter_map(|session| session.transaction).collect();
        text.gauge("quorate_open_transactions", "Sessions that are in one.", Some(open.len()));
        let oldest = open.iter().filter_map(|open| open.since.elapsed().ok()).max().unwrap_or_default();
        text.gauge("quorate_oldest_transaction_seconds", "The age of the oldest of them.", Some(oldest.as_secs_f64()));
        text.counter(
            "quorate_slow_statements_total",
            "Those that took as long as slow_statement.",
            metrics.slow_statements().0,
        );
        let ((counts, time), mut so_far) = (metrics.requests(), 0);
        let bounds = BOUNDS.iter().map(|micros| (*micros as f64 / 1e6).to_string()).chain(["+Inf".to_owned()]);
        let buckets = bounds.zip(counts).map(|(bound, count)| {
            so_far += count;
            (format!("_bucket{{le=\"{bound}\"}}"), so_far.to_string())
        });
        let mut samples: Vec<_> = buckets.collect();
        samples
            .extend([("_sum".to_owned(), time.as_secs_f64().to_string()), ("_count".to_owned(), so_far.to_string())]);
        text.family(
            "quorate_request_duration_seconds",
            "histogram",
            "Simple queries and executions of statements.",
            samples,
        );
        let by_code = |(code, count)| (format!("{{sqlstate=\"{code}\"}}"), count);
        text.family(
            "quorate_errors_total",
            "counter",
            "Statements that failed.",
            metrics.errors().into_iter().map(by_code),
        );
        let refusals = metrics.refusals().into_iter().map(by_code);
        text.family("quorate_refused_connections_total", "counter", "Connections that got no session.", refusals);
    }

    /// What management has last told this instance.
    fn of_grid(&self, text: &mut Text) {
        let Some(running) = self.running.borrow().clone() else { return };
        let disk = running.elements.disk();
        text.counter(
            "quorate_failovers_total",
            "Times that it took over from a leader who had not asked for it.",
            running.failovers.unplanned(),
        );
        let flags = [
            (
                "quorate_management_available",
                "1 if an active management instance takes its reports.",
                running.seat.active().is_some(),
            ),
            (
                "quorate_disk_short",
                "1 while the disk is down to its reserve, and clients can only delete.",
                disk.room() == Room::Short,
            ),
            (
                "quorate_compactions_put_off",
                "1 while they wait, since it leads in the place of another.",
                disk.is_put_off(),
            ),
        ];
        flags.into_iter().for_each(|(name, help, is)| text.gauge(name, help, Some(u8::from(is))));
        let orders = running.seat.orders();
        let Some(model) = orders.as_ref().and_then(|orders| orders.model.as_ref()) else { return };
        // Names of hosts and instances have nothing that needs escaping either.
        let up = model.instances.values().map(|it| (format!("{{name=\"{}\"}}", it.full_name()), u8::from(it.up)));
        text.family("quorate_instance_up", "gauge", "1 if management takes it to run.", up);
        let live = LiveView { now_ms: crate::management::group::now_ms(), ..LiveView::default() };
        let databases = quorate_management::status::all_statuses(model, &live).unwrap_or_default();
        let mut each = |name, help, value: fn(&DatabaseStatus) -> usize| {
            text.family(
                name,
                "gauge",
                help,
                databases.iter().map(|it| (format!("{{database=\"{}\"}}", it.name), value(it))),
            );
        };
        each("quorate_database_unavailable_replica_sets", "Those without a majority, unless it is unloaded.", |it| {
            it.replica_sets.iter().filter(|set| !set.available && it.wanted != "unloaded").count()
        });
        each("quorate_database_failed_elements", "Those of its replica sets at which a step has failed.", |it| {
            it.elements.iter().filter(|element| element.replica_set != 0 && element.status.ends_with("failed")).count()
        });
        each(
            "quorate_database_warnings",
            "Those of dbStatus, such as of backups that have failed or are too old.",
            |it| it.warnings.len(),
        );
    }

    fn of_elements(&self, text: &mut Text) {
        let Some(running) = self.running.borrow().clone() else { return };
        let Some(orders) = running.seat.orders() else { return };
        let mut all = Vec::new();
        for database in &orders.databases {
            for details in running.elements.details(database.number) {
                let set =
                    database.sets.iter().find(|set| set.members.iter().any(|member| member.element == details.number));
                // Names of databases have nothing that needs escaping.
                let (name, number) = (&database.name, set.map_or(0, |set| set.number));
                let labels = format!("{{database=\"{name}\",replica_set=\"{number}\",element=\"{}\"}}", details.number);
                all.push((labels, details));
            }
        }
        let mut each = |name, help, value: fn(&ElementDetails) -> u64| {
            text.family(name, "gauge", help, all.iter().map(|(labels, details)| (labels.clone(), value(details))));
        };
        each("quorate_element_leader", "1 if it leads its replica set.", |details| (details.role == "leader").into());
        each("quorate_element_term", "Rises with every election.", |details| details.term);
        each("quorate_element_applied_index", "The last entry of the log that is in its store.", |details| {
            details.applied
        });
        each("quorate_element_prepared_transactions", "Those that wait for their outcome.", |details| {
            details.prepared.into()
        });
        each("quorate_element_oldest_prepared_seconds", "For how long the oldest has.", |details| {
            details.prepared_ms / 1000
        });
        each("quorate_element_size_bytes", "Files of its store.", |details| details.bytes);
        each("quorate_element_unapplied_entries", "Entries of its log that are not in its store yet.", |details| {
            details.last.saturating_sub(details.applied)
        });
    }
}
