//! How instances come to a grid: they are gathered by `gridCreate` ([`super::gathering`]), or join one that exists.
//!
//! Until then an instance waits, says so, and answers only these messages, to anybody who reaches it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_levels::{FIRST_LEVEL, Feature, FeatureLevel, NEWEST_LEVEL};
use quorate_management::planning::desired_state::{DesiredState, orders};
use quorate_management::planning::old_copy::OldCopyError;
use quorate_management::{Command, InstanceSpec, Refused, Reply};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{Identity, Peers, Service};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;
use uuid::Uuid;

use super::bootstrap_mark::BootstrapMark;
use super::gathering;
use super::group::{ManagementGroup, now_ms};
use super::seat::Seat;
use crate::instance::directory::Membership;

/// Gathering and joining.
pub const SERVICE: u8 = FIRST_FREE_SERVICE + 2;

/// How long an instance may take to answer; to let one in takes a round of consensus.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// A management instance says again and again that it waits with this one; after so long without that it does not any more, as when its
/// configuration was corrected.
const WAITS_FOR: Duration = Duration::from_secs(15);

/// So many of them are remembered; a grid has at most five.
const WAITING_MAX: usize = 64;

/// How the refusal of a question begins that an instance does not know.
const NOT_UNDERSTOOD: &str = "decode a message";

#[derive(Debug, Serialize, Deserialize)]
enum Ask {
    /// Who are you?
    Hello,
    /// The same, of a management instance that waits to be gathered with this one. Older instances do not know it.
    Waiting(InstanceSpec),
    /// You are in this grid now.
    Found(Membership),
    /// Let me in.
    Join(Newcomer),
    /// Which instance of which grid are you? Older instances refuse the question.
    Place,
    /// May the instance with this data directory go on with an old copy of it? Only the active manager answers.
    GoBack(Uuid),
}

/// An instance that wants to be let in.
#[derive(Debug, Serialize, Deserialize)]
struct Newcomer {
    #[serde(flatten)]
    spec: InstanceSpec,
    /// The newest feature level that its program knows.
    #[serde(default = "first_level")]
    level: FeatureLevel,
}

fn first_level() -> FeatureLevel {
    FIRST_LEVEL
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Hello {
        spec: InstanceSpec,
        grid: Option<String>,
        wants: Option<String>,
        #[serde(default = "first_level")]
        level: FeatureLevel,
        /// Older instances do not say.
        #[serde(default)]
        management_peers: Option<Vec<String>>,
        #[serde(default)]
        has_mark: bool,
        #[serde(default)]
        mark_error: Option<String>,
    },
    Done,
    Joined(Membership),
    Place {
        grid: Uuid,
        instance: u32,
    },
    /// The active manager, who lets instances in, has this address. Not said to programs of feature level 1.
    Elsewhere(String),
    /// The newest orders for an old copy.
    GoBack(Result<Box<DesiredState>, OldCopyError>),
    /// The grid does not take this instance as it is.
    Refused(Refused),
}

/// Who waits at an address.
#[derive(Clone, Debug)]
pub struct Greeting {
    /// What it says of itself.
    pub spec: InstanceSpec,
    /// The grid it is in already.
    pub grid: Option<String>,
    /// The only grid that its configuration lets it into.
    pub wants: Option<String>,
    /// The newest feature level that its program knows.
    pub level: FeatureLevel,
    /// Those whom it names, itself included, if it says so.
    pub management_peers: Option<Vec<String>>,
    /// Its bootstrap mark shows that it has belonged to the grid that it `wants`.
    pub has_mark: bool,
    /// Why it cannot check for that mark.
    pub mark_error: Option<String>,
}

/// The instances that can create a grid together.
pub struct Founders {
    /// In the order of `management_peers`.
    pub instances: Vec<InstanceSpec>,
    /// The newest feature level that all their binaries know.
    pub level: FeatureLevel,
    /// The names of those that have belonged to an earlier grid of this name.
    pub former_members: Vec<String>,
    /// An error for each that cannot check whether it has.
    pub mark_errors: Vec<String>,
}

/// This instance's part.
pub struct Founding {
    spec: InstanceSpec,
    wants: Option<String>,
    management_peers: Vec<String>,
    mark: Arc<BootstrapMark>,
    state: Mutex<State>,
    /// The addresses of management instances that wait for a grid with this one, by their identity, and when they last said so.
    waiting: Mutex<BTreeMap<Uuid, (String, Instant)>>,
}

enum State {
    /// In no grid; whoever waits for one is told through the sender.
    Waiting(Option<oneshot::Sender<Membership>>),
    /// In a grid, perhaps with a management member.
    Member(Membership, Weak<Seat>),
}

impl Founding {
    /// An instance that waits, perhaps for a grid of this name only; the receiver resolves when it is taken into a grid.
    pub fn waiting(
        spec: InstanceSpec,
        wants: Option<String>,
        management_peers: Vec<String>,
        mark: Arc<BootstrapMark>,
    ) -> (Arc<Self>, oneshot::Receiver<Membership>) {
        let (found, founded) = oneshot::channel();
        let (state, waiting) = (Mutex::new(State::Waiting(Some(found))), Mutex::default());
        (Arc::new(Self { spec, wants, management_peers, mark, state, waiting }), founded)
    }

    /// The instance is a member now.
    pub fn joined(&self, membership: Membership, seat: &Arc<Seat>) {
        *self.state.lock() = State::Member(membership, Arc::downgrade(seat));
    }

    /// What this instance says of itself.
    pub fn spec(&self) -> &InstanceSpec {
        &self.spec
    }

    /// This instance's bootstrap mark.
    pub fn mark(&self) -> &Arc<BootstrapMark> {
        &self.mark
    }

    /// What this instance says to whoever asks.
    fn greeting(&self) -> Greeting {
        let grid = match &*self.state.lock() {
            State::Waiting(_) => None,
            State::Member(membership, _) => Some(membership.name.clone()),
        };
        let (management_peers, has_mark) = (Some(self.management_peers.clone()), self.mark.path().is_some());
        Greeting {
            spec: self.spec.clone(),
            grid,
            wants: self.wants.clone(),
            level: NEWEST_LEVEL,
            management_peers,
            has_mark,
            mark_error: self.mark.read_error(),
        }
    }

    /// The instances that are to create a grid of this name, this one included.
    ///
    /// # Errors
    /// Who cannot, and what to do: nobody is bound to anything yet.
    pub async fn gather(&self, peers: &Peers, name: &str) -> Result<Founders, String> {
        let ask = |address: String| async move {
            // It need not reach itself.
            let greeting =
                if address == self.spec.peer_address { Ok(self.greeting()) } else { hello(peers, &address).await };
            (address, greeting)
        };
        let named = self.management_peers.iter().cloned();
        let others: Vec<String> = {
            let mut waiting = self.waiting.lock();
            waiting.retain(|_, (_, said)| said.elapsed() < WAITS_FOR);
            waiting.values().map(|(address, _)| address.clone()).collect()
        };
        let others = others.into_iter().filter(|address| !self.management_peers.contains(address));
        let (answers, others) = tokio::join!(join_all(named.map(ask)), join_all(others.map(ask)));
        // Of those who named this instance, only they count who still wait.
        let waiting = others.into_iter().filter_map(|(address, greeting)| Some((address, greeting.ok()?))).collect();
        let greetings = || answers.iter().filter_map(|(_, greeting)| greeting.as_ref().ok());
        let level = greetings().map(|greeting| greeting.level).min();
        let marked = greetings().filter(|greeting| greeting.has_mark);
        let former_members = marked.map(|greeting| gathering::full_name(&greeting.spec)).collect();
        let mark_error = |greeting: &Greeting| {
            Some(format!("{} {}", gathering::full_name(&greeting.spec), greeting.mark_error.as_ref()?))
        };
        let mark_errors = greetings().filter_map(mark_error).collect();
        let instances = gathering::founders(name, &self.spec, answers, waiting)?;
        let level_max = if quorate_txn::failpoint::holds("grid.level") { NEWEST_LEVEL - 1 } else { NEWEST_LEVEL };
        Ok(Founders { instances, level: level.unwrap_or(FIRST_LEVEL).min(level_max), former_members, mark_errors })
    }

    /// Whether this instance is in a grid.
    pub fn is_member(&self) -> bool {
        matches!(&*self.state.lock(), State::Member(..))
    }

    /// Takes this instance into a grid.
    pub fn found(&self, membership: Membership) -> Result<(), String> {
        match &mut *self.state.lock() {
            State::Waiting(found) => match found.take() {
                Some(found) => drop(found.send(membership)),
                None => return Err("this instance is joining a grid".into()),
            },
            State::Member(known, _) if known.uuid == membership.uuid => {}
            State::Member(known, _) => return Err(format!("this instance belongs to grid {}", known.name)),
        }
        Ok(())
    }

    async fn answer(&self, ask: Ask) -> Result<Answer, String> {
        let hello = |Greeting { spec, grid, wants, level, management_peers, has_mark, mark_error }| Answer::Hello {
            spec,
            grid,
            wants,
            level,
            management_peers,
            has_mark,
            mark_error,
        };
        match ask {
            Ask::Hello => Ok(hello(self.greeting())),
            Ask::Waiting(spec) => {
                if !self.is_member() {
                    let mut waiting = self.waiting.lock();
                    waiting.retain(|_, (_, said)| said.elapsed() < WAITS_FOR);
                    if waiting.len() < WAITING_MAX {
                        waiting.insert(spec.identity, (spec.peer_address, Instant::now()));
                    }
                }
                Ok(hello(self.greeting()))
            }
            Ask::Place => match &*self.state.lock() {
                State::Member(known, _) => Ok(Answer::Place { grid: known.uuid, instance: known.instance }),
                State::Waiting(_) => Err("this instance belongs to no grid yet".into()),
            },
            Ask::GoBack(directory) => {
                let seat = match &*self.state.lock() {
                    State::Member(_, seat) => seat.upgrade(),
                    State::Waiting(_) => None,
                };
                let seat = seat.ok_or("this instance is not running in a grid")?;
                if let Some(active) = seat.active_elsewhere() {
                    return Ok(Answer::Elsewhere(active));
                }
                let group = seat.member().ok_or("this instance is not a management instance")?;
                let model = group.read().await.map_err(|error| error.to_string())?;
                let instance = model.may_go_back(directory);
                Ok(Answer::GoBack(
                    instance.and_then(|own| orders(&model, own).map(Box::new).ok_or(OldCopyError::Unknown)),
                ))
            }
            Ask::Found(membership) => self.found(membership).map(|()| Answer::Done),
            Ask::Join(Newcomer { spec, level }) => {
                let (mut membership, seat) = match &*self.state.lock() {
                    State::Member(membership, seat) => (membership.clone(), seat.upgrade()),
                    State::Waiting(_) => return Err("this instance manages no grid yet".into()),
                };
                let seat = seat.ok_or("this instance is stopping")?;
                // Managers change, and configurations that name them do not.
                if let Some(active) =
                    seat.active_elsewhere().filter(|_| level >= Feature::ManagementGenerations.level())
                {
                    return Ok(Answer::Elsewhere(active));
                }
                let group = seat.member().ok_or("this instance is not a management instance")?;
                let model = group.last_known();
                let later = model.management().filter(|manager| {
                    !membership.first_managers().any(|first| first == (manager.number, &manager.spec.peer_address))
                });
                membership.later_managers =
                    later.map(|manager| (manager.number, manager.spec.peer_address.clone())).collect();
                let required = model.level;
                if level < required {
                    let why =
                        format!("it supports feature level {level}, but the grid is at level {required}: upgrade it");
                    return Ok(Answer::Refused(Refused::UnfitInstance {
                        name: format!("{}.{}", spec.host, spec.name),
                        why,
                    }));
                }
                let is_founder = membership.founders.iter().any(|founder| founder.identity == spec.identity);
                if spec.management && (is_founder || required < Feature::ManagementGenerations.level()) {
                    return place_of_founder(membership, &spec, &group).map(Answer::Joined);
                }
                let outcome = group.propose(Command::RegisterInstance { spec, at_ms: now_ms() }).await;
                verdict(outcome.map_err(|error| error.to_string())?, membership)
            }
        }
    }
}

/// The place of a management instance that was gathered and never heard of it.
fn place_of_founder(
    membership: Membership,
    spec: &InstanceSpec,
    group: &ManagementGroup,
) -> Result<Membership, String> {
    let place = (1..).zip(&membership.founders).find(|(_, founder)| founder.identity == spec.identity);
    let instance = place
        .map(|(number, _)| number)
        .ok_or("only the instances that created the grid can join it as management instances")?;
    // One that has run in the grid and knows nothing of it has lost its votes.
    let known = group.last_known().instances.get(&instance).map_or(0, |known| known.incarnation);
    if known > 0 {
        return Err("this instance has already run in the grid".into());
    }
    Ok(Membership { instance, ..membership })
}

/// What an instance is told that asked to be let in. An error means that it asks again.
fn verdict(outcome: Result<Reply, Refused>, membership: Membership) -> Result<Answer, String> {
    match outcome {
        Ok(Reply::Registered { instance, .. }) => Ok(Answer::Joined(Membership { instance, ..membership })),
        Ok(reply) => Err(format!("unexpected reply: {reply:?}")),
        // The managers have found each other; that there is a grid is the first thing that they record.
        Err(Refused::NoGrid) => Err("the grid is being created".into()),
        Err(refused) => Ok(Answer::Refused(refused)),
    }
}

/// The service over it.
pub struct Receiver(pub Arc<Founding>);

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let founding = self.0.clone();
        Box::pin(async move {
            let ask = serde_json::from_slice(&message).map_err(|e| format!("{NOT_UNDERSTOOD}: {e}"))?;
            let answer = founding.answer(ask).await?;
            serde_json::to_vec(&answer).map(Bytes::from).map_err(|e| e.to_string())
        })
    }

    fn open_to_strangers(&self) -> bool {
        true
    }
}

async fn ask(peers: &Peers, address: &str, ask: &Ask) -> anyhow::Result<Answer> {
    let message = serde_json::to_vec(ask).context("encode a message")?;
    let answer = tokio::time::timeout(ANSWER_MAX, peers.call_address(address, SERVICE, message.into()));
    let bytes = answer.await.with_context(|| format!("wait for the instance at {address}"))?;
    let bytes = bytes.with_context(|| format!("ask the instance at {address}"))?;
    serde_json::from_slice(&bytes).with_context(|| format!("decode the response of the instance at {address}"))
}

async fn ask_active(peers: &Peers, address: &str, wish: &Ask) -> anyhow::Result<Answer> {
    match ask(peers, address, wish).await? {
        Answer::Elsewhere(active) => ask(peers, &active, wish).await,
        answer => Ok(answer),
    }
}

async fn greet(peers: &Peers, address: &str, with: &Ask) -> anyhow::Result<Greeting> {
    match ask(peers, address, with).await? {
        Answer::Hello { spec, grid, wants, level, management_peers, has_mark, mark_error } => {
            Ok(Greeting { spec, grid, wants, level, management_peers, has_mark, mark_error })
        }
        answer => anyhow::bail!("unexpected answer of the instance at {address}: {answer:?}"),
    }
}

/// Asks who waits at an address.
pub async fn hello(peers: &Peers, address: &str) -> anyhow::Result<Greeting> {
    greet(peers, address, &Ask::Hello).await
}

/// The same, and tells that this management instance waits to be gathered with that one.
pub async fn wait_with(peers: &Peers, address: &str, own: &InstanceSpec) -> anyhow::Result<Greeting> {
    match greet(peers, address, &Ask::Waiting(own.clone())).await {
        // An older instance answers, and does not know the question.
        Err(error) if format!("{error:#}").contains(NOT_UNDERSTOOD) => hello(peers, address).await,
        greeting => greeting,
    }
}

/// The number of the instance at an address, if one of this grid answers there.
pub async fn member_at(peers: &Peers, address: &str) -> Option<u32> {
    match ask(peers, address, &Ask::Place).await {
        Ok(Answer::Place { grid, instance }) if grid == peers.identity().grid => Some(instance),
        _ => None,
    }
}

/// The orders with which an old copy of a data directory may go on; `None` if no active manager is reached by this address.
pub async fn go_back(peers: &Peers, address: &str, directory: Uuid) -> Option<Result<Box<DesiredState>, OldCopyError>> {
    match ask_active(peers, address, &Ask::GoBack(directory)).await {
        Ok(Answer::GoBack(verdict)) => Some(verdict),
        _ => None,
    }
}

/// Takes the instance at an address into a grid.
pub async fn found(peers: &Peers, address: &str, membership: Membership) -> anyhow::Result<()> {
    match ask(peers, address, &Ask::Found(membership)).await? {
        Answer::Done => Ok(()),
        answer => anyhow::bail!("unexpected answer of the instance at {address}: {answer:?}"),
    }
}

/// Asks the instance at an address to be let into its grid; the inner error is the grid's final word.
pub async fn join(peers: &Peers, address: &str, spec: &InstanceSpec) -> anyhow::Result<Result<Membership, Refused>> {
    let wish = Ask::Join(Newcomer { spec: spec.clone(), level: NEWEST_LEVEL });
    match ask_active(peers, address, &wish).await? {
        Answer::Joined(membership) => Ok(Ok(membership)),
        Answer::Refused(refused) => Ok(Err(refused)),
        answer => anyhow::bail!("unexpected answer of the instance at {address}: {answer:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_instances_are_understood_and_understand() {
        let spec = serde_json::json!({
            "host": "a", "name": "b", "identity": Uuid::nil(), "sql_address": "a:1", "peer_address": "a:2",
            "data_space_group": null, "data": true, "management": true, "single_host": false,
        });
        let old = serde_json::json!({ "Hello": { "spec": spec, "grid": null, "wants": null } });
        let answer = serde_json::from_value(old).expect("an older answer");
        assert!(matches!(answer, Answer::Hello { management_peers: None, has_mark: false, .. }), "{answer:?}");
        assert_eq!(serde_json::to_value(Ask::Hello).expect("encodes"), "Hello");
    }

    #[test]
    fn whoever_asks_before_the_grid_is_recorded_asks_again() {
        let membership = || Membership {
            uuid: Uuid::nil(),
            name: "g".into(),
            k: 3,
            instance: 1,
            founders: Vec::new(),
            level: 1,
            later_managers: Vec::new(),
            replaces_lost_grid: false,
        };
        let early = verdict(Err(Refused::NoGrid), membership());
        assert_eq!(early.unwrap_err(), "the grid is being created");
        let refused = verdict(Err(Refused::NoInstance("a.b".into())), membership());
        assert!(matches!(refused, Ok(Answer::Refused(Refused::NoInstance(_)))), "{refused:?}");
    }
}
