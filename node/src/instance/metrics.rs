//! Health probes, and metrics in the Prometheus text format. Nothing here sends a request to another instance.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_data::{ElementPaths as _, SpaceLevel};
use quorate_files::bytes_of;
use quorate_gateway::Gateway;
use quorate_gateway::metrics::BOUNDS;
use quorate_management::model::{DAMAGED, PARTLY_UNREADABLE};
use quorate_management::planning::desired_state::{DesiredState, Goal};
use quorate_management::service::{LiveView, SlotReport, status};
use quorate_management::{Instance, Status, Target};
use quorate_platform::{TaskStatus, Tasks};
use quorate_proto::admin::{DatabaseStatus, ElementDetails, Standby};
use quorate_tls::Credentials;
use tokio::sync::watch;

use super::databases::DatabaseRegistry;
use super::directory::DataDirectory;
use super::presence::{Phase, ProbeResponse};
use super::services::Services;
use crate::config::Config;
use crate::management::bootstrap_protocol::BootstrapService;
use crate::metrics::{self, Metric};

/// The parts of the instance that probes and metrics read.
pub(super) struct Monitor {
    pub running: watch::Receiver<Option<Arc<Services>>>,
    pub gateway: Arc<Gateway>,
    pub databases: Arc<DatabaseRegistry>,
    pub directory: Arc<DataDirectory>,
    pub credentials: Option<Arc<Credentials>>,
    pub scratch: Arc<quorate_sql::scratch::Scratch>,
    /// With `was_member`, shows whether the instance belongs to a grid while its services are not running.
    pub bootstrap_service: Arc<BootstrapService>,
    pub was_member: bool,
    pub config: Config,
    pub consensus: tokio::runtime::Handle,
    /// The groups of tasks that belong to no database.
    pub tasks: [Tasks; 2],
}

#[derive(Default)]
struct Text(String);

impl Text {
    /// Each sample is the text after the name, such as the labels, and a value.
    fn family<V: Display>(&mut self, metric: Metric, samples: impl IntoIterator<Item = (String, V)>) {
        let Metric { name, kind, help, .. } = metric;
        self.0 += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        self.0.extend(samples.into_iter().map(|(labels, value)| format!("{name}{labels} {value}\n")));
    }

    fn counter(&mut self, metric: Metric, value: u64) {
        self.family(metric, [(String::new(), value)]);
    }

    fn gauge(&mut self, metric: Metric, value: Option<impl Display>) {
        self.family(metric, value.map(|value| (String::new(), value)));
    }
}

/// A number of bytes in `/proc/self/status`.
pub(super) fn process_status_bytes(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kilobytes = status.lines().find_map(|line| line.strip_prefix(field))?.trim().strip_suffix(" kB")?;
    kilobytes.parse::<u64>().ok().map(|kilobytes| kilobytes << 10)
}

pub(super) fn cpu_seconds() -> Option<f64> {
    let usage = nix::sys::resource::getrusage(nix::sys::resource::UsageWho::RUSAGE_SELF).ok()?;
    Some(
        [usage.user_time(), usage.system_time()]
            .iter()
            .map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6)
            .sum(),
    )
}

impl Monitor {
    /// The running services and the desired state, or the reason why the whole instance refuses clients.
    fn in_service(&self) -> Result<(Arc<Services>, Arc<DesiredState>), &'static str> {
        let running = self.running.borrow().clone().ok_or("it is starting or stopping, or belongs to no grid yet")?;
        let desired_state = running.management.desired_state().ok_or("it has not heard from management yet")?;
        if running.stop.drained.is_cancelled() {
            return Err("it is draining");
        }
        // With one lossy peer and no other that responds, both ends are impaired, and this may be the healthy one.
        if running.peers.is_impaired() && running.peers.lossy().len() >= 2 {
            return Err("large packets between it and most other instances are lost");
        }
        if desired_state
            .model
            .as_ref()
            .is_some_and(|model| super::bootstrap::is_unfinished(&self.config, &running.membership, model))
        {
            return Err("the bootstrap of the grid has not finished");
        }
        Ok((running, desired_state))
    }

    /// `None` if clients should be routed to this instance. One replica set without a leader does not count, since it
    /// affects every instance alike.
    pub(super) fn why_not_serving(&self) -> Option<String> {
        let is_cut_off = || self.databases.is_cut_off().then_some("it cannot reach any replica set");
        self.in_service().err().or_else(is_cut_off).map(str::to_owned)
    }

    /// `None` if the instance is serving and leads the database's home slot. That leader serves clients fastest if the
    /// tables are stored there.
    pub(super) fn why_not_leading(&self, database: &str) -> Option<String> {
        let leads = self.databases.find(database).is_some_and(|database| database.leads_home());
        self.why_not_serving()
            .or_else(|| (!leads).then(|| "it does not lead slot 0 of a database with this name".to_owned()))
    }

    /// `None` if the instance is serving, is not being rebuilt, and its elements of loaded databases have caught up and
    /// are in contact with their leaders. The next instance can then be stopped.
    pub(super) fn why_not_ready(&self) -> Option<String> {
        let (running, desired_state) = match self.in_service() {
            Ok(found) => found,
            Err(why) => return Some(why.to_owned()),
        };
        if desired_state.model.as_ref().is_some_and(|model| model.is_being_rebuilt(running.membership.instance)) {
            return Some("it is being rebuilt; see quorate-admin gridBalance".to_owned());
        }
        let reports = running.elements.reports();
        let of_element = desired_state
            .elements
            .iter()
            .filter(|desired| matches!(desired.goal, Goal::Open | Goal::Loaded))
            .find_map(|desired| {
                let report = reports.iter().find(|report| report.element == desired.element);
                let group = running.elements.serving(desired.database, desired.set).and_then(|element| element.group());
                let why = match report.map(|report| report.status) {
                    _ if report.is_some_and(|report| report.message.starts_with(DAMAGED)) => "damaged",
                    Some(Status::Loaded | Status::Opened)
                        if group.as_ref().is_none_or(|group| group.has_recent_contact()) =>
                    {
                        return None;
                    }
                    Some(Status::Loaded | Status::Opened) => "without a leader",
                    other => other.map_or("not created yet", Status::as_str),
                };
                Some(format!("element {} of database {} is {why}", desired.element, desired.database_name))
            });
        of_element.or_else(|| self.why_not_serving())
    }

    /// Returns only after the consensus runtime has run a task, and each store has served a read.
    pub(super) async fn probe(&self) -> ProbeResponse {
        let mut fault = self.consensus.spawn(async {}).await.err().map(|error| error.to_string());
        let (running, reason) = (self.running.borrow().clone(), self.why_not_ready());
        let state = match &running {
            None if self.was_member || self.bootstrap_service.is_member() => Phase::Starting,
            None => Phase::Waiting,
            Some(running) if running.stop.drained.is_cancelled() => Phase::Stopping,
            Some(_) if reason.is_some() => Phase::Loading,
            Some(running) if running.elements.reports().iter().any(|it| it.status == Status::Opened) => Phase::Opened,
            Some(_) => Phase::Loaded,
        };
        if let Some(running) = running {
            let groups = running.raft.groups().into_iter().map(|group| group.id());
            let mut elements = groups.filter_map(|id| running.elements.serving(id.database, id.set));
            fault = fault.or_else(|| elements.find_map(|element| Some(element.probe().err()?.to_string())));
        }
        ProbeResponse { pid: std::process::id(), state, reason, fault }
    }

    /// Renders all metrics. Blocks on the file system.
    pub(super) fn metrics(&self) -> String {
        let mut text = Text::default();
        let version = format!("{{version=\"{}\"}}", env!("CARGO_PKG_VERSION"));
        text.family(metrics::BUILD_INFO, [(version, 1)]);
        text.gauge(metrics::READY, Some(u8::from(self.why_not_ready().is_none())));
        self.write_sessions(&mut text);
        self.write_elements(&mut text);
        self.write_grid(&mut text);
        self.write_standbys(&mut text);
        self.write_slots(&mut text);
        self.write_tasks(&mut text);
        text.gauge(metrics::MEMORY, Some(quorate_budget::in_use()));
        text.gauge(metrics::MEMORY_LIMIT, Some(quorate_budget::limit()));
        text.gauge(metrics::SPILLED, Some(self.scratch.spilled()));
        text.counter(metrics::ONE_PHASE_COMMITS, quorate_txn::coordinator::totals::ONE_PHASE_COMMITS.get());
        text.counter(metrics::TWO_PHASE_COMMITS, quorate_txn::coordinator::totals::TWO_PHASE_COMMITS.get());
        text.counter(metrics::BULK_LOADED, quorate_txn::coordinator::totals::BULK_LOADED.get());
        text.counter(metrics::BACKUP_UPLOADED, quorate_backup::uploaded_bytes());
        text.counter(metrics::INGESTED, quorate_txn::element::ingested_rows());
        text.counter(metrics::COMPARED_ROWS, quorate_txn::store::compared_rows());
        let (pushdown_rows, parallel_rows) = quorate_data::pushdown_totals();
        text.counter(metrics::PUSHDOWN_ROWS, pushdown_rows);
        text.counter(metrics::PUSHDOWN_PARALLEL_ROWS, parallel_rows);
        let (samples, sampling_time) = quorate_data::sampling_totals();
        text.counter(metrics::TABLE_SAMPLES, samples);
        text.family(metrics::TABLE_SAMPLING, [(String::new(), sampling_time.as_secs_f64())]);
        text.gauge(metrics::OPEN_FILES, std::fs::read_dir("/proc/self/fd").ok().map(Iterator::count));
        text.gauge(metrics::LOG_SIZE, Some(bytes_of(&self.directory.log())));
        let log_damage = quorate_raft::log::recorded_damage(&self.directory.log());
        text.gauge(metrics::LOG_DAMAGED, Some(u8::from(log_damage.is_some())));
        let scrub_interval = Some(self.config.scrub_interval).filter(|interval| !interval.is_zero());
        text.gauge(metrics::SCRUB_INTERVAL, scrub_interval.map(|interval| interval.as_secs_f64()));
        text.gauge(metrics::DISK_AVAILABLE, self.directory.disk_space());
        let ends = self.credentials.as_ref().map(|credentials| credentials.expires_at());
        text.gauge(metrics::CERTIFICATE_EXPIRY, ends);
        text.gauge(metrics::RESIDENT_MEMORY, process_status_bytes("VmRSS:"));
        let seconds = cpu_seconds().map(|seconds| (String::new(), seconds));
        text.family(metrics::CPU, seconds);
        text.0
    }

    fn write_sessions(&self, text: &mut Text) {
        let counters = self.gateway.metrics();
        text.gauge(metrics::SESSIONS, Some(self.gateway.connection_count()));
        text.gauge(metrics::SESSIONS_LIMIT, Some(self.gateway.connections_max()));
        let open: Vec<_> = self.gateway.connections().into_iter().filter_map(|session| session.transaction).collect();
        text.gauge(metrics::OPEN_TRANSACTIONS, Some(open.len()));
        let oldest = open.iter().filter_map(|open| open.since.elapsed().ok()).max().unwrap_or_default();
        text.gauge(metrics::OLDEST_TRANSACTION, Some(oldest.as_secs_f64()));
        text.counter(metrics::SLOW_STATEMENTS, counters.slow_statements().0);
        let ((counts, time), mut so_far) = (counters.requests(), 0);
        let bounds = BOUNDS.iter().map(|micros| (*micros as f64 / 1e6).to_string()).chain(["+Inf".to_owned()]);
        let buckets = bounds.zip(counts).map(|(bound, count)| {
            so_far += count;
            (format!("_bucket{{le=\"{bound}\"}}"), so_far.to_string())
        });
        let mut samples: Vec<_> = buckets.collect();
        samples
            .extend([("_sum".to_owned(), time.as_secs_f64().to_string()), ("_count".to_owned(), so_far.to_string())]);
        text.family(metrics::REQUEST_DURATION, samples);
        let by_code = |(code, count)| (format!("{{sqlstate=\"{code}\"}}"), count);
        text.family(metrics::ERRORS, counters.errors().into_iter().map(by_code));
        let refusals = counters.refusals().into_iter().map(by_code);
        text.family(metrics::REFUSED_CONNECTIONS, refusals);
    }

    /// The state of the grid. Without an active manager the model is stale, so connections are used instead.
    fn write_grid(&self, text: &mut Text) {
        let Some(running) = self.running.borrow().clone() else { return };
        let disk = running.elements.disk();
        text.counter(metrics::REPAIRS, running.elements.repairs());
        text.counter(metrics::FAILOVERS, running.failovers.unplanned());
        let is_current = running.management.active().is_some();
        let flags = [
            (metrics::MANAGEMENT_AVAILABLE, is_current),
            (metrics::DISK_SHORT, disk.space_level() == SpaceLevel::Short),
            (metrics::COMPACTIONS_DEFERRED, disk.is_deferred()),
        ];
        flags.into_iter().for_each(|(metric, is)| text.gauge(metric, Some(u8::from(is))));
        let manager = running.management.active_member();
        let warnings = manager.map(|manager| status::warnings(&manager.last_known(), &manager.live()).len());
        text.gauge(metrics::GRID_WARNINGS, warnings);
        let desired_state = running.management.desired_state();
        let Some(model) = desired_state.as_ref().and_then(|desired_state| desired_state.model.as_ref()) else { return };
        let incoming = running.peers.incoming().borrow().clone();
        let is_up = |instance: &Instance| match instance.number {
            _ if is_current => Some(instance.up),
            number if number == running.membership.instance || incoming.contains_key(&number) => Some(true),
            number => running.peers.unreachable(number).map(|is_unreachable| !is_unreachable),
        };
        // Names of hosts and instances need no escaping.
        let label = |instance: &Instance| format!("{{name=\"{}\"}}", instance.full_name());
        let up = model.instances.values().filter_map(|instance| Some((label(instance), u8::from(is_up(instance)?))));
        text.family(metrics::INSTANCE_UP, up);
        let label = |database: &str| format!("{{database=\"{database}\"}}");
        if !is_current {
            let is_down = |member| is_up(&model.instances[&model.elements[member].instance]) == Some(false);
            let unavailable = model.databases.values().map(|database| {
                let sets = database.sets.iter().filter(|_| database.target >= Target::Loaded);
                let lost =
                    sets.filter(|set| set.members.iter().filter(|it| is_down(*it)).count() * 2 >= set.members.len());
                (label(&database.name), lost.count())
            });
            return text.family(metrics::UNAVAILABLE_REPLICA_SETS, unavailable);
        }
        let live = LiveView { now_ms: crate::management::group::now_ms(), ..LiveView::default() };
        let databases = status::all_statuses(model, &live).unwrap_or_default();
        let mut each = |metric, value: fn(&DatabaseStatus) -> usize| {
            text.family(metric, databases.iter().map(|it| (label(&it.name), value(it))));
        };
        each(metrics::UNAVAILABLE_REPLICA_SETS, |it| {
            it.replica_sets.iter().filter(|set| !set.available && it.wanted != "unloaded").count()
        });
        each(metrics::FAILED_ELEMENTS, |it| {
            it.elements.iter().filter(|element| element.replica_set != 0 && element.status.ends_with("failed")).count()
        });
        each(metrics::DATABASE_WARNINGS, |it| it.warnings.len());
    }

    fn write_tasks(&self, text: &mut Text) {
        let own = self.tasks.iter().map(|tasks| (String::new(), tasks.statuses()));
        let mut all = Vec::new();
        for (database, statuses) in own.chain(self.databases.task_statuses()) {
            all.extend(
                statuses
                    .into_iter()
                    .map(|(task, status)| (format!("{{task=\"{task}\",database=\"{database}\"}}"), status)),
            );
        }
        let mut each = |metric, time: fn(&TaskStatus) -> Option<SystemTime>| {
            let seconds = |status| Some(time(status)?.duration_since(UNIX_EPOCH).ok()?.as_secs_f64());
            text.family(metric, all.iter().filter_map(|(labels, status)| Some((labels.clone(), seconds(status)?))));
        };
        each(metrics::TASK_LAST_SUCCESS, |status| status.last_success);
        each(metrics::TASK_LAST_FAILURE, |status| status.last_failure);
    }

    fn write_standbys(&self, text: &mut Text) {
        let manager = self.running.borrow().as_ref().and_then(|running| running.management.active_member());
        let databases = manager.and_then(|it| status::all_statuses(&it.last_known(), &it.live()).ok());
        let databases = databases.unwrap_or_default();
        let mut each = |metric, value: fn(&Standby) -> Option<f64>| {
            let sample =
                |it: &DatabaseStatus| Some((format!("{{database=\"{}\"}}", it.name), value(it.standby.as_ref()?)?));
            text.family(metric, databases.iter().filter_map(sample));
        };
        each(metrics::STANDBY_LAG, |standby| standby.lag_ms.map(|lag| lag as f64 / 1000.0));
        each(metrics::STANDBY_STOPPED, |standby| Some(u8::from(standby.state == "stopped").into()));
        each(metrics::STANDBY_SUPERSEDED, |standby| Some(u8::from(standby.state == "superseded").into()));
    }

    fn write_slots(&self, text: &mut Text) {
        let mut all = Vec::new();
        for (_, database, slots) in self.databases.slots() {
            // Names of slots need no escaping.
            all.extend(
                slots.into_iter().map(|slot| (format!("{{database=\"{database}\",slot=\"{}\"}}", slot.name), slot)),
            );
        }
        let mut each = |metric, value: fn(&SlotReport) -> Option<u64>| {
            text.family(metric, all.iter().filter_map(|(labels, slot)| Some((labels.clone(), value(slot)?))));
        };
        each(metrics::SLOT_RETAINED, |slot| Some(slot.retained_bytes));
        each(metrics::SLOT_LIMIT, |slot| slot.bytes_max);
        each(metrics::SLOT_ACTIVE, |slot| Some(slot.is_active.into()));
        each(metrics::SLOT_LOST, |slot| Some(slot.loss.is_some().into()));
    }

    fn write_elements(&self, text: &mut Text) {
        let Some(running) = self.running.borrow().clone() else { return };
        text.gauge(metrics::STORE_OVERHEAD, Some(running.elements.store_overhead_bytes()));
        text.gauge(metrics::RESIDENT_ROWS, Some(running.elements.resident_bytes()));
        let quiescent = running.raft.groups().iter().filter(|group| group.is_quiescent()).count();
        text.gauge(metrics::QUIESCENT_ELEMENTS, Some(quiescent));
        let Some(desired_state) = running.management.desired_state() else { return };
        let mut all = Vec::new();
        for database in &desired_state.databases {
            for details in running.elements.details(database.number) {
                let set =
                    database.sets.iter().find(|set| set.members.iter().any(|member| member.element == details.number));
                // Names of databases need no escaping.
                let (name, number) = (&database.name, set.map_or(0, |set| set.number));
                let labels = format!("{{database=\"{name}\",replica_set=\"{number}\",element=\"{}\"}}", details.number);
                all.push((labels, details));
            }
        }
        let loaded = all.iter().filter(|(_, details)| !details.role.is_empty());
        let age =
            |details: &ElementDetails| Some(super::scrub::age(&self.directory.element(details.number))?.as_secs());
        text.family(
            metrics::ELEMENT_SCRUB_AGE,
            loaded.filter_map(|(labels, details)| Some((labels.clone(), age(details)?))),
        );
        let mut each = |metric, value: fn(&ElementDetails) -> u64| {
            text.family(metric, all.iter().map(|(labels, details)| (labels.clone(), value(details))));
        };
        each(metrics::ELEMENT_LEADER, |details| (details.role == "leader").into());
        each(metrics::ELEMENT_DAMAGED, |details| {
            [DAMAGED, PARTLY_UNREADABLE].iter().any(|it| details.message.starts_with(it)).into()
        });
        each(metrics::ELEMENT_TERM, |details| details.term);
        each(metrics::ELEMENT_APPLIED_INDEX, |details| details.applied);
        each(metrics::ELEMENT_PREPARED, |details| details.prepared.into());
        each(metrics::ELEMENT_OLDEST_PREPARED, |details| details.prepared_ms / 1000);
        each(metrics::ELEMENT_SIZE, |details| details.bytes);
        each(metrics::ELEMENT_DEAD, |details| details.dead_bytes);
        each(metrics::ELEMENT_UNAPPLIED_ENTRIES, |details| details.last.saturating_sub(details.applied));
    }
}
