//! The console: one page, and the three documents that it polls. `grid` has the health, `activity` the current and
//! recent activity, and `placement` the placement advisor's proposals.
//!
//! The serving instance queries all others itself, and evaluates its local model as the active manager would. So the
//! console shows a failure at once, even that of the active manager, and works without a majority. It shows no rows and
//! no constants of statements.

pub(super) mod access;
mod history;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use quorate_management::model::lifecycle::Target;
use quorate_management::service::Port as _;
use quorate_management::service::{LiveView, SILENT, Unreachable, status};
use quorate_management::service::{failovers, instance_query};
use quorate_management::{InstanceNumber, Model};
use quorate_platform::{OnPanic, Tasks};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Class, Identity, Service};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::instance_query::millis;
use super::metrics::Monitor;
use super::port::OperatorPort;
use crate::config::Config;
use crate::management::agent::Report;
use crate::management::group::now_ms;
use crate::management::live_view::{ReceivedReport, live_view};
use history::{History, Sample};

/// Requests an [`InstanceSummary`]. The message is one byte: 1 for the long form.
pub(super) const SERVICE: u8 = FIRST_FREE_SERVICE + 7;

/// The timeout for that request.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long the placement advisor may take for a database.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum length of each list.
const LIST_LINES_MAX: usize = 30;

/// The page; its style and script carry `nonce`.
pub(super) fn page(nonce: &str) -> String {
    let style = format!("<style nonce=\"{nonce}\">\n{}</style>", include_str!("console/style.css"));
    let script = format!("<script nonce=\"{nonce}\">\n{}</script>", include_str!("console/script.js"));
    include_str!("console/page.html").replace("<!-- style -->", &style).replace("<!-- script -->", &script)
}

/// An instance's report to the console. Only the long form has the lists.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct InstanceSummary {
    report: Option<Report>,
    /// The address of the instance's own console.
    http: Option<String>,
    now: Sample,
    history: Vec<Sample>,
    slow: Vec<Value>,
    events: Vec<quorate_management::model::Event>,
}

/// The console of one instance. It responds to other instances even if it has no HTTP port.
pub(super) struct Console {
    pub config: Config,
    pub monitor: Monitor,
    port: Arc<OperatorPort>,
    history: History,
}

/// Serves the consoles of other instances.
pub(super) struct Receiver(pub Weak<Console>, pub tokio::runtime::Handle);

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let console = self.0.clone();
        let response = self.1.spawn(async move {
            let summary = console.upgrade().ok_or("the instance is stopping")?.summary(message[..] == [1]);
            serde_json::to_vec(&summary).map(Bytes::from).map_err(|error| error.to_string())
        });
        Box::pin(async move { response.await.unwrap_or_else(|error| Err(error.to_string())) })
    }
}

impl Console {
    pub(super) fn new(config: Config, monitor: Monitor, port: Arc<OperatorPort>) -> Arc<Console> {
        Arc::new(Console { history: History::new(&monitor.gateway), config, monitor, port })
    }

    /// Starts the task that samples the load.
    pub(super) fn record_history(self: Arc<Self>, tasks: &Tasks) {
        let tick = |_: &_| quorate_raft::aligned_tick(history::SAMPLE_INTERVAL);
        tasks.every("load_history", OnPanic::EndTask, self, tick, |this| {
            Box::pin(async { this.history.take_sample(&this.monitor.gateway) })
        });
    }

    fn summary(&self, is_long: bool) -> InstanceSummary {
        let (gateway, running) = (&self.monitor.gateway, self.monitor.running.borrow().clone());
        let summary = InstanceSummary {
            report: running.and_then(|running| running.management.last_report()),
            http: self.config.http_listen.as_ref().map(ToString::to_string),
            now: self.history.now(gateway),
            ..InstanceSummary::default()
        };
        if !is_long {
            return summary;
        }
        let slow = gateway.metrics().slow_statements().1.into_iter().take(LIST_LINES_MAX).map(|slow| {
            let (statement, usage) = (&slow.statement, slow.statement.usage);
            json!({
                "at_ms": millis(slow.at), "user": slow.user, "database": slow.database, "failed": slow.has_failed, "text": statement.text,
                "ms": statement.duration.as_secs_f64() * 1e3, "cpu_ms": usage.cpu_time.as_secs_f64() * 1e3, "spilled": usage.spilled,
            })
        });
        let events =
            self.port.last_known().map(|model| model.events.iter().rev().take(LIST_LINES_MAX).cloned().collect());
        InstanceSummary {
            history: self.history.all(),
            slow: slow.collect(),
            events: events.unwrap_or_default(),
            ..summary
        }
    }

    /// Returns the local model, a live view of it, and the summaries of the instances that respond.
    async fn collect(
        &self,
        is_long: bool,
    ) -> Result<(Arc<Model>, LiveView, BTreeMap<InstanceNumber, InstanceSummary>), String> {
        let model = self.port.local_model().map_err(|error| error.to_string())?;
        let ask = async |instance: InstanceNumber| {
            if instance == self.port.instance() {
                return Ok(self.summary(is_long));
            }
            let response = self.port.peers.call(instance, Class::Bulk, SERVICE, vec![u8::from(is_long)].into());
            // An instance that is known to be down must not delay the news of the next failure.
            let limit = if model.instances[&instance].up { RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT / 15 };
            match tokio::time::timeout(limit, response).await.map_err(|_| SILENT)? {
                Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
                // An older version does not have this service.
                Err(quorate_raft::peers::CallError::Refused { .. }) => Ok(InstanceSummary::default()),
                Err(_) => Err("no connection to the instance"),
            }
        };
        let (mut summaries, mut received, mut unreachable) = (BTreeMap::new(), HashMap::new(), BTreeMap::new());
        for (instance, response) in
            model.instances.keys().zip(join_all(model.instances.keys().map(|it| ask(*it))).await)
        {
            match response {
                Ok(mut summary) => {
                    received.extend(
                        summary.report.take().map(|report| (*instance, ReceivedReport { at: Instant::now(), report })),
                    );
                    summaries.insert(*instance, summary);
                }
                Err(reason) => {
                    drop(unreachable.insert(*instance, Unreachable { reason: reason.to_owned(), since_ms: 0 }))
                }
            }
        }
        let active = self.monitor.running.borrow().as_ref().and_then(|running| running.management.active());
        let live = LiveView {
            active: active.filter(|active| summaries.contains_key(active)),
            ..live_view(&model, &received, unreachable)
        };
        Ok((model, live, summaries))
    }

    fn unknown(&self, why: impl ToString) -> Value {
        json!({ "as_of_ms": now_ms(), "own": format!("{}.{}", self.config.host, self.config.instance), "unknown": why.to_string() })
    }

    pub(super) async fn grid(&self) -> Value {
        let (model, live, summaries) = match self.collect(false).await {
            Ok(seen) => seen,
            Err(why) => return self.unknown(why),
        };
        match (status::grid_display(&model, &live), status::all_statuses(&model, &live)) {
            (Ok(grid), Ok(databases)) => json!({
                "as_of_ms": live.now_ms,
                "own": format!("{}.{}", self.config.host, self.config.instance),
                "grid": grid,
                "databases": databases,
                "warnings": status::warnings(&model, &live).into_iter().chain(self.login_warning()).collect::<Vec<_>>(),
                "load": summaries.iter().map(|(number, it)| (number, json!({ "http": it.http, "now": it.now }))).collect::<BTreeMap<_, _>>(),
            }),
            (Err(why), _) | (_, Err(why)) => self.unknown(why),
        }
    }

    pub(super) async fn placement(&self) -> Value {
        let model = match self.port.local_model() {
            Ok(model) => model,
            Err(why) => return self.unknown(why),
        };
        let open = model.databases.values().filter(|it| it.target == Target::Open && !it.is_hidden());
        let advice = open.map(async |database| {
            let advice = tokio::time::timeout(ADVICE_TIMEOUT, self.port.advise(database, None)).await;
            let (groups, slots) = advice.ok().and_then(Result::ok).map(|it| (it.groups, it.slots)).unzip();
            json!({ "name": database.name, "groups": groups, "slots": slots })
        });
        json!({ "as_of_ms": now_ms(), "databases": join_all(advice).await })
    }

    pub(super) async fn activity(&self) -> Value {
        let (model, live, mut summaries) = match self.collect(true).await {
            Ok(seen) => seen,
            Err(why) => return self.unknown(why),
        };
        // Do not wait a second time for the instances that did not respond.
        let mut model = Arc::unwrap_or_clone(model);
        model.instances.retain(|number, _| summaries.contains_key(number));
        let (port, model) = (&*self.port, &model);
        let open = async |name: &str| {
            let reply =
                instance_query::with_locks(port, model, instance_query::connections(port, model, name).await.ok()?)
                    .await
                    .ok()?;
            let open = reply.connections.into_iter().filter(|it| !it.transaction.is_empty() || it.transaction_id != 0);
            Some(open.map(|connection| (name.to_owned(), connection)).collect::<Vec<_>>())
        };
        let mut transactions = join_all(model.databases.values().map(|database| open(&database.name)))
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect::<Vec<_>>();
        transactions.sort_by_key(|(_, open)| (open.blocks.is_empty(), open.transaction_since_ms));
        let events = summaries
            .values_mut()
            .map(|summary| std::mem::take(&mut summary.events))
            .max_by_key(|events| events.first().map(|it| it.sequence));
        let instances = summaries.iter().map(|(number, it)| json!({ "number": number, "name": model.instances[number].full_name(), "history": it.history, "slow": it.slow }));
        json!({
            "as_of_ms": live.now_ms,
            "instances": instances.collect::<Vec<_>>(),
            "open": transactions.len(),
            "transactions": transactions[..transactions.len().min(LIST_LINES_MAX)],
            "failovers": failovers::log(port, model, LIST_LINES_MAX as u32).await.failovers,
            "events": events,
        })
    }
}
