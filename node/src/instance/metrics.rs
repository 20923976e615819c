//! What an instance says of itself to machines: whether it is ready, and its figures in Prometheus' text format. Nothing here asks another instance.

use std::fmt::Display;
use std::sync::Arc;

use quorate_gateway::Gateway;
use quorate_gateway::metrics::BOUNDS;
use quorate_management::Status;
use quorate_management::orders::Goal;
use quorate_proto::admin::ElementDetails;
use quorate_tls::Credentials;
use tokio::sync::watch;

use super::Running;
use super::directory::{DataDirectory, bytes_of};

/// What is looked at.
pub(super) struct Observed {
    pub running: watch::Receiver<Option<Arc<Running>>>,
    pub gateway: Arc<Gateway>,
    pub directory: Arc<DataDirectory>,
    pub credentials: Option<Arc<Credentials>>,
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

    fn gauge(&mut self, name: &str, help: &str, value: Option<impl Display>) {
        self.family(name, "gauge", help, value.map(|value| (String::new(), value)));
    }
}

/// A number of bytes in `/proc/self/status`.
fn of_process(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kilobytes = status.lines().find_map(|line| line.strip_prefix(field))?.trim().strip_suffix(" kB")?;
    kilobytes.parse::<u64>().ok().map(|kilobytes| kilobytes << 10)
}

fn processor_seconds() -> Option<f64> {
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

    /// Asks the file system.
    pub(super) fn metrics(&self) -> String {
        let mut text = Text::default();
        let version = format!("{{version=\"{}\"}}", env!("CARGO_PKG_VERSION"));
        text.family("quorate_build_info", "gauge", "The version of the program.", [(version, 1)]);
        text.gauge("quorate_ready", "1 if /ready says so.", Some(u8::from(self.why_not_ready().is_none())));
        self.of_sessions(&mut text);
        self.of_elements(&mut text);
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
        each("quorate_element_size_bytes", "Files of its store.", |details| details.bytes);
        each("quorate_element_unapplied_entries", "Entries of its log that are not in its store yet.", |details| {
            details.last.saturating_sub(details.applied)
        });
    }
}
