//! The console: one page, and the three documents that it polls. `grid` has the health, `work` the present and recent
//! activity, and `placement` the placement advisor's proposals.
//!
//! The instance that serves it asks all others itself, and judges by the model at hand as the active manager would. So it shows a failure at once, that of
//! the active manager too, and goes on without any majority. It shows no row, and no constant of a statement.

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
use quorate_management::service::{failovers, inquiry};
use quorate_management::{InstanceNumber, Model};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Class, Identity, Service};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::inquiry::millis;
use super::metrics::Observed;
use super::port::OperatorPort;
use crate::config::Config;
use crate::management::agent::Report;
use crate::management::group::now_ms;
use crate::management::view::{Heard, view};
use history::{History, Sample};

/// Asks an instance for its [`Pulse`]. The message is one byte: 1 for the long one.
pub(super) const SERVICE: u8 = FIRST_FREE_SERVICE + 7;

/// How long an instance may take for it.
const ANSWER_MAX: Duration = Duration::from_millis(1500);
/// How long the placement advisor may take for a database.
const ADVICE_MAX: Duration = Duration::from_secs(3);
/// Lines of each list.
const SHOWN: usize = 30;

/// The page; its style and script carry `nonce`.
pub(super) fn page(nonce: &str) -> String {
    let style = format!("<style nonce=\"{nonce}\">\n{}</style>", include_str!("console/style.css"));
    let script = format!("<script nonce=\"{nonce}\">\n{}</script>", include_str!("console/script.js"));
    include_str!("console/page.html").replace("<!-- style -->", &style).replace("<!-- script -->", &script)
}

/// What an instance says of itself. The lists are only in the long one.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Pulse {
    report: Option<Report>,
    /// Where its own console is.
    http: Option<String>,
    now: Sample,
    history: Vec<Sample>,
    slow: Vec<Value>,
    events: Vec<quorate_management::model::Event>,
}

/// That of one instance. It answers other instances' also without a port of its own.
pub(super) struct Console {
    pub config: Config,
    pub observed: Observed,
    port: Arc<OperatorPort>,
    history: History,
}

/// Answers other instances.
pub(super) struct Receiver(pub Weak<Console>, pub tokio::runtime::Handle);

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let console = self.0.clone();
        let answer = self.1.spawn(async move {
            let pulse = console.upgrade().ok_or("the instance is stopping")?.pulse(message[..] == [1]);
            serde_json::to_vec(&pulse).map(Bytes::from).map_err(|error| error.to_string())
        });
        Box::pin(async move { answer.await.unwrap_or_else(|error| Err(error.to_string())) })
    }
}

impl Console {
    pub(super) fn new(config: Config, observed: Observed, port: Arc<OperatorPort>) -> Arc<Console> {
        Arc::new(Console { history: History::new(&observed.gateway), config, observed, port })
    }

    /// Takes samples until it is dropped.
    pub(super) async fn keep_history(self: Arc<Self>) {
        self.history.keep(&self.observed.gateway).await;
    }

    fn pulse(&self, is_long: bool) -> Pulse {
        let (gateway, running) = (&self.observed.gateway, self.observed.running.borrow().clone());
        let pulse = Pulse {
            report: running.and_then(|running| running.seat.last_report()),
            http: self.config.http_listen.as_ref().map(ToString::to_string),
            now: self.history.now(gateway),
            ..Pulse::default()
        };
        if !is_long {
            return pulse;
        }
        let slow = gateway.metrics().slow_statements().1.into_iter().take(SHOWN).map(|slow| {
            let (statement, usage) = (&slow.statement, slow.statement.usage);
            json!({
                "at_ms": millis(slow.at), "user": slow.user, "database": slow.database, "failed": slow.has_failed, "text": statement.text,
                "ms": statement.duration.as_secs_f64() * 1e3, "cpu_ms": usage.processor.as_secs_f64() * 1e3, "spilled": usage.spilled,
            })
        });
        let events = self.port.last_known().map(|model| model.events.iter().rev().take(SHOWN).cloned().collect());
        Pulse { history: self.history.all(), slow: slow.collect(), events: events.unwrap_or_default(), ..pulse }
    }

    /// The model at hand, what is seen of it now, and what those say that answer.
    async fn look(&self, is_long: bool) -> Result<(Arc<Model>, LiveView, BTreeMap<InstanceNumber, Pulse>), String> {
        let model = self.port.at_hand().map_err(|error| error.to_string())?;
        let ask = async |instance: InstanceNumber| {
            if instance == self.port.instance() {
                return Ok(self.pulse(is_long));
            }
            let answer = self.port.peers.call(instance, Class::Bulk, SERVICE, vec![u8::from(is_long)].into());
            // One that is known to be down must not hold up the news of the next.
            let limit = if model.instances[&instance].up { ANSWER_MAX } else { ANSWER_MAX / 15 };
            match tokio::time::timeout(limit, answer).await.map_err(|_| SILENT)? {
                Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
                // An older program.
                Err(quorate_raft::peers::CallError::Refused { .. }) => Ok(Pulse::default()),
                Err(_) => Err("no connection to the instance"),
            }
        };
        let (mut pulses, mut heard, mut unreachable) = (BTreeMap::new(), HashMap::new(), BTreeMap::new());
        for (instance, answer) in model.instances.keys().zip(join_all(model.instances.keys().map(|it| ask(*it))).await)
        {
            match answer {
                Ok(mut pulse) => {
                    heard.extend(pulse.report.take().map(|report| (*instance, Heard { at: Instant::now(), report })));
                    pulses.insert(*instance, pulse);
                }
                Err(reason) => {
                    drop(unreachable.insert(*instance, Unreachable { reason: reason.to_owned(), since_ms: 0 }))
                }
            }
        }
        let active = self.observed.running.borrow().as_ref().and_then(|running| running.seat.active());
        let live = LiveView {
            active: active.filter(|active| pulses.contains_key(active)),
            ..view(&model, &heard, unreachable)
        };
        Ok((model, live, pulses))
    }

    fn unknown(&self, why: impl ToString) -> Value {
        json!({ "as_of_ms": now_ms(), "own": format!("{}.{}", self.config.host, self.config.instance), "unknown": why.to_string() })
    }

    pub(super) async fn grid(&self) -> Value {
        let (model, live, pulses) = match self.look(false).await {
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
                "load": pulses.iter().map(|(number, it)| (number, json!({ "http": it.http, "now": it.now }))).collect::<BTreeMap<_, _>>(),
            }),
            (Err(why), _) | (_, Err(why)) => self.unknown(why),
        }
    }

    pub(super) async fn placement(&self) -> Value {
        let model = match self.port.at_hand() {
            Ok(model) => model,
            Err(why) => return self.unknown(why),
        };
        let open = model.databases.values().filter(|it| it.target == Target::Open && !it.is_hidden());
        let advice = open.map(async |database| {
            let advice = tokio::time::timeout(ADVICE_MAX, self.port.advise(database, None)).await;
            let (groups, slots) = advice.ok().and_then(Result::ok).map(|it| (it.groups, it.slots)).unzip();
            json!({ "name": database.name, "groups": groups, "slots": slots })
        });
        json!({ "as_of_ms": now_ms(), "databases": join_all(advice).await })
    }

    pub(super) async fn work(&self) -> Value {
        let (model, live, mut pulses) = match self.look(true).await {
            Ok(seen) => seen,
            Err(why) => return self.unknown(why),
        };
        // Nobody waits for the others a second time.
        let mut model = Arc::unwrap_or_clone(model);
        model.instances.retain(|number, _| pulses.contains_key(number));
        let (port, model) = (&*self.port, &model);
        let open = async |name: &str| {
            let reply =
                inquiry::with_holdings(port, model, inquiry::connections(port, model, name).await.ok()?).await.ok()?;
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
        let events = pulses
            .values_mut()
            .map(|pulse| std::mem::take(&mut pulse.events))
            .max_by_key(|events| events.first().map(|it| it.sequence));
        let instances = pulses.iter().map(|(number, it)| json!({ "number": number, "name": model.instances[number].full_name(), "history": it.history, "slow": it.slow }));
        json!({
            "as_of_ms": live.now_ms,
            "instances": instances.collect::<Vec<_>>(),
            "open": transactions.len(),
            "transactions": transactions[..transactions.len().min(SHOWN)],
            "failovers": failovers::log(port, model, SHOWN as u32).await.failovers,
            "events": events,
        })
    }
}
