//! Instances ask each other about management, past the managers: for operators, and to find orders that no manager brings.
//!
//! An instance asks when it starts and while nobody takes its reports; the active manager asks those who do not report to it. Whoever finds a newer
//! state takes it over. So a new era reaches all that reach anybody who knows it, the managers of the old one too, and an instance that was away finds
//! managers that were none when it left. Only what was applied is passed on, which a majority has agreed to.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use quorate_levels::Feature;
use quorate_management::model::generation::Position;
use quorate_management::model::managers::Stage;
use quorate_management::service::PortError;
use quorate_management::service::survey::{ManagementState, Survey, SurveyResponse, SurveyedInstance};
use quorate_management::{InstanceNumber, Model};
use quorate_raft::QUORUM_WAIT;
use quorate_raft::peers::{CallError, Class, Identity, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::founding;
use super::group::now_ms;
use super::seat::Seat;

/// Questions about management.
pub const SERVICE: u8 = 48;

/// How long an instance may take to answer; and how long a start waits for that.
const ANSWER_MAX: Duration = Duration::from_secs(2);
const START_MAX: Duration = Duration::from_secs(1);

/// Between two looks for a newer state, and how many instances are asked in each.
const LOOK: Duration = quorate_raft::CALM.saturating_mul(2);
const ASKED_AT_ONCE: usize = 8;

/// A connection that failed is tried again within this time: an instance that has just come back is not to be taken for lost.
const REDIAL: Duration = Duration::from_millis(300);

/// Between two looks whether a new era has begun to decide.
const BEGUN_AGAIN: Duration = Duration::from_millis(20);

#[derive(Debug, Serialize, Deserialize)]
enum Ask {
    /// Answered by a [`ManagementState`].
    Standing,
    /// Answered by the model, if there is a newer one.
    NewerThan(Position),
    /// An era begins with this.
    Take(Box<Model>),
    /// Who asks is at this address now. Management may need it there for the majority that records that.
    Moved(String),
}

/// Answers other instances.
pub struct Receiver {
    /// Who answers.
    pub seat: Weak<Seat>,
    /// Where: not beside consensus.
    pub runtime: tokio::runtime::Handle,
}

impl Service for Receiver {
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let seat = self.seat.clone();
        let answer = self.runtime.spawn(async move {
            let seat = seat.upgrade().ok_or("the instance is stopping")?;
            let answer =
                match serde_json::from_slice(&message).map_err(|error| format!("decode a question: {error}"))? {
                    Ask::Standing => serde_json::to_vec(&seat.standing().await),
                    Ask::NewerThan(known) => serde_json::to_vec(&seat.model_after(known)),
                    Ask::Moved(address) => {
                        seat.surroundings.raft.peers().set_address(from.instance, &address);
                        serde_json::to_vec(&())
                    }
                    Ask::Take(model) => {
                        seat.surroundings.orders.take_model(&model);
                        serde_json::to_vec(&())
                    }
                };
            answer.map(Bytes::from).map_err(|error| error.to_string())
        });
        Box::pin(async move { answer.await.unwrap_or_else(|error| Err(format!("the answer failed: {error}"))) })
    }
}

impl Seat {
    async fn standing(&self) -> ManagementState {
        let mut position = self.surroundings.orders.position();
        let mut member = None;
        if let Some(running) = self.member() {
            member = Some(running.standing().await);
            position = position.max(running.last_known().position());
        }
        let seated = self.managers().contains(&self.surroundings.membership.instance);
        ManagementState {
            position,
            seated,
            room: self.surroundings.directory.room(),
            stopping: self.surroundings.raft.is_retiring(),
            reports_to: *self.reports_to.lock(),
            member,
        }
    }

    /// The newest model here, if it is newer than `known`.
    fn model_after(&self, known: Position) -> Option<Model> {
        let (orders, applied) = (self.surroundings.orders.newest(), self.member().map(|member| member.last_known()));
        let ordered = orders.as_ref().and_then(|orders| orders.model.as_deref());
        let newest = ordered.into_iter().chain(applied.as_deref()).max_by_key(|model| model.position())?;
        (newest.level >= Feature::ManagementGenerations.level() && newest.position() > known).then(|| newest.clone())
    }

    /// The answer of another instance, or what can be told without.
    async fn ask<T: DeserializeOwned>(&self, to: InstanceNumber, ask: &Ask) -> Result<T, SurveyResponse> {
        let message = Bytes::from(serde_json::to_vec(ask).expect("a question has no unserialisable parts"));
        match tokio::time::timeout(ANSWER_MAX, self.surroundings.raft.peers().call(to, Class::Bulk, SERVICE, message))
            .await
        {
            Ok(Ok(bytes)) => serde_json::from_slice(&bytes).map_err(|_| SurveyResponse::Alive),
            Ok(Err(CallError::Refused { .. })) => Err(SurveyResponse::Alive),
            Ok(Err(_)) | Err(_) => Err(SurveyResponse::Silent),
        }
    }

    /// Takes over the state of an instance, which may be this one, if it is newer than `known`.
    async fn learn_from(&self, instance: InstanceNumber, known: Position) {
        let model = match instance == self.surroundings.membership.instance {
            true => self.model_after(known),
            false => self.ask(instance, &Ask::NewerThan(known)).await.unwrap_or(None),
        };
        if let Some(model) = model {
            self.surroundings.orders.take_model(&model);
        }
    }

    /// The other instances whose programs may be able to pass orders on.
    fn informants(&self) -> Vec<InstanceNumber> {
        let levels = self.surroundings.raft.peers().levels();
        let mut others: Vec<_> = self.surroundings.raft.peers().addresses().into_keys().collect();
        // The upgrade may have been finalised while this instance was away.
        others.retain(|other| {
            *other != self.surroundings.membership.instance
                && levels.get(other).is_none_or(|level| *level >= Feature::ManagementGenerations.level())
        });
        others.sort_unstable();
        others
    }

    /// Before a member or an element is started: instances that come back together must not go on with an era, or a replica set, that is over.
    pub async fn look_for_news(&self) {
        if self.surroundings.orders.newest().is_none() {
            return;
        }
        let known = self.surroundings.orders.position();
        // Those who did not answer the introduction a moment ago are not waited for again.
        let met = self.surroundings.raft.peers().levels();
        let asked = self.informants().into_iter().filter(|other| met.contains_key(other));
        drop(tokio::time::timeout(START_MAX, join_all(asked.map(|other| self.learn_from(other, known)))).await);
    }

    /// Looks for a newer state wherever there may be one, and says where this instance has moved; runs until it is dropped.
    pub async fn look_out(self: Arc<Self>) {
        for round in 0.. {
            quorate_raft::beat(LOOK).await;
            if let Some(here) = self.unrecorded_move() {
                let news = Ask::Moved(here.peer_address);
                join_all(self.informants().into_iter().map(|other| self.ask::<()>(other, &news))).await;
            }
            let reports_to = *self.reports_to.lock();
            let mut asked = self.informants();
            match (reports_to, self.member()) {
                (None, _) => {}
                (Some(_), Some(member)) if member.group().term().is_some() => {
                    asked.retain(|other| !member.hears(*other))
                }
                (Some(_), _) => continue,
            }
            let known = self.surroundings.orders.position();
            let some = asked.chunks(ASKED_AT_ONCE).nth(round % asked.len().div_ceil(ASKED_AT_ONCE).max(1));
            join_all(some.into_iter().flatten().map(|other| self.learn_from(*other, known))).await;
        }
    }

    /// While no manager answers, finds out who is at the `configured` addresses: all that the orders name may have been replaced, or have moved.
    /// Whatever level is known here, since the upgrade may have been finalised meanwhile. Runs until it is dropped.
    pub async fn look_around(self: Arc<Self>, configured: Vec<String>) {
        let peers = self.surroundings.raft.peers();
        let watch = async |address: String| loop {
            quorate_raft::beat(LOOK).await;
            if self.reports_to.lock().is_none()
                && let Some(instance) = founding::member_at(peers, &address).await
                && (!peers.addresses().contains_key(&instance) || peers.unreachable(instance) == Some(true))
            {
                peers.set_address(instance, &address);
            }
        };
        join_all(configured.into_iter().map(watch)).await;
    }

    async fn hear(&self, instance: InstanceNumber) -> SurveyResponse {
        if instance == self.surroundings.membership.instance {
            return SurveyResponse::Standing(self.standing().await);
        }
        if self.surroundings.raft.peers().unreachable(instance) == Some(true) {
            tokio::time::sleep(REDIAL).await;
        }
        self.ask(instance, &Ask::Standing).await.map_or_else(|heard| heard, SurveyResponse::Standing)
    }

    /// Asks all instances, also those that only a newer state names, which is taken over.
    pub async fn survey(&self) -> Result<Survey, PortError> {
        let kept = &self.surroundings.orders;
        let mut heard = BTreeMap::new();
        let orders = loop {
            let orders = kept.newest().ok_or_else(|| {
                PortError::NoMajority("this instance has not received any state from management yet".into())
            })?;
            let unasked: Vec<_> = orders
                .instances
                .iter()
                .map(|known| known.number)
                .filter(|number| !heard.contains_key(number))
                .collect();
            if unasked.is_empty() {
                break orders;
            }
            heard.extend(
                join_all(unasked.into_iter().map(|number| async move { (number, self.hear(number).await) })).await,
            );
            for (number, heard) in &heard {
                if matches!(heard, SurveyResponse::Standing(standing) if standing.position > kept.position()) {
                    self.learn_from(*number, kept.position()).await;
                }
            }
        };
        let model = orders.model.as_deref();
        let seats = model.map(Model::seats).unwrap_or_default();
        let instances = orders.instances.iter().map(|known| SurveyedInstance {
            number: known.number,
            name: known.name.clone(),
            address: known.peer_address.clone(),
            seat: known.management.then(|| seats.get(&known.number).map_or(Stage::Voting, |seat| seat.stage)),
            meant_to_manage: model
                .and_then(|model| model.instances.get(&known.number))
                .is_some_and(|known| known.spec.management),
            leaving: model.is_some_and(|model| model.topology.wanted.leaving.contains(&known.number)),
            heard: heard.remove(&known.number).unwrap_or(SurveyResponse::Silent),
        });
        Ok(Survey { position: orders.position(), level: orders.level, instances: instances.collect() })
    }

    /// Begins the era after that of `newest`, and waits until this instance decides in it. Once it is in the orders it goes on by itself.
    pub async fn begin_era(&self, newest: Position) -> Result<(), PortError> {
        let model = self
            .model_after(Position::default())
            .filter(|model| model.era == newest.era && model.sequence >= newest.sequence);
        let mut model = model.ok_or_else(|| {
            PortError::Failed("the newest state changed, or could not be fetched; repeat the command".into())
        })?;
        if let Some(member) = self.member() {
            model.events.clone_from(&member.last_known().events);
        }
        let first = model.succession(self.surroundings.membership.instance, now_ms())?;
        self.surroundings.orders.begin_era(&first)?;
        let (era, news) = (first.era, Ask::Take(Box::new(first)));
        join_all(self.informants().into_iter().map(|other| self.ask::<()>(other, &news))).await;
        let begun = async {
            while self.member().is_none_or(|member| member.last_known().era != era) {
                tokio::time::sleep(BEGUN_AGAIN).await;
            }
        };
        tokio::time::timeout(QUORUM_WAIT, begun).await.map_err(|_| {
            PortError::Unknown(format!("era {era} is recorded but not active yet, or a higher era has superseded it"))
        })
    }
}
