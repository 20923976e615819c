//! A session's change of the roles: to the active manager, and then to every instance, so that it holds at any gateway when its client is answered.
//!
//! An instance that does not answer in time is passed over; it hears of the change with its next orders.
//! Changes of databases (`database_changes`) use the same service.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use quorate_data::RoleCache;
use quorate_management::commands::databases;
use quorate_management::commands::roles::{AccessError, Change};
use quorate_management::service::{ACTIVE_TIMEOUT, PortError};
use quorate_management::{Command, InstanceNumber, Refused, Reply};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{CallError, Class, Identity, Peers, Service};
use quorate_sql::error::{Error, SqlState};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::management::group::now_ms;
use crate::management::seat::Seat;

pub(super) const SERVICE: u8 = FIRST_FREE_SERVICE + 6;

/// How long an instance may take to hear of a change: several reports.
const NEWS_MAX: Duration = Duration::from_secs(2);
/// How long the active manager may take to decide.
const DECISION_MAX: Duration = Duration::from_secs(10);
const ASK_AGAIN: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(super) enum Ask {
    Decide(Change),
    /// Answered once the roles are of this version.
    Hear(u64),
    /// From feature level 3 on.
    DecideDatabase(databases::Change),
    /// Answered once the desired state of this sequence is in effect. From feature level 3 on.
    HearOrders(u64),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    /// With the version of the roles, which is a sequence of the model.
    Done(u64),
    Refused(Refused),
    /// Nothing was decided.
    NotNow,
    Unknown,
}

/// One instance's part, as the one who asks and as the one who is asked.
#[derive(Clone)]
pub(super) struct SessionChanges {
    pub seat: Weak<Seat>,
    pub roles: Weak<RoleCache>,
    pub peers: Peers,
    /// Where requests are answered: not beside consensus.
    pub runtime: tokio::runtime::Handle,
}

impl SessionChanges {
    /// Errors: 40001 if the roles are others by now, 40003, 53400, 58000.
    pub(super) async fn propose(self, change: Change) -> Result<(), Error> {
        let until = Instant::now() + ACTIVE_TIMEOUT;
        let version = loop {
            match self.ask_active(Ask::Decide(change.clone())).await {
                Answer::Done(version) => break version,
                Answer::NotNow if Instant::now() < until => tokio::time::sleep(ASK_AGAIN).await,
                Answer::NotNow => {
                    let message = "roles cannot be changed while a majority of the management instances is unavailable";
                    return Err(Error::new(SqlState::SYSTEM_ERROR, message).with_hint("quorate-admin mgmtExamine"));
                }
                Answer::Unknown => {
                    let message = "the outcome of the role change is unknown";
                    return Err(
                        Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message).with_hint("Check pg_roles.")
                    );
                }
                Answer::Refused(Refused::Roles(AccessError::Outdated)) => {
                    if let Change::Replace { version, .. } = change {
                        self.answer(Ask::Hear(version + 1)).await;
                    }
                    return Err(Error::retry("the roles were changed by another session"));
                }
                Answer::Refused(refused) => {
                    return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, refused.to_string()));
                }
            }
        };
        let all = self.peers.addresses().into_keys();
        join_all(all.map(|instance| timeout(NEWS_MAX, self.ask(instance, Ask::Hear(version))))).await;
        Ok(())
    }

    /// Asks the active manager, once.
    pub(super) async fn ask_active(&self, ask: Ask) -> Answer {
        let Some(active) = self.seat.upgrade().and_then(|seat| seat.active()) else { return Answer::NotNow };
        timeout(DECISION_MAX, self.ask(active, ask)).await.unwrap_or(Answer::Unknown)
    }

    pub(super) async fn ask(&self, instance: InstanceNumber, ask: Ask) -> Answer {
        if instance == self.peers.identity().instance {
            return self.answer(ask).await;
        }
        let message = serde_json::to_vec(&ask).expect("it has no unserialisable parts");
        match self.peers.call(instance, Class::Bulk, SERVICE, message.into()).await {
            Ok(answer) => serde_json::from_slice(&answer).unwrap_or(Answer::Unknown),
            Err(CallError::NotSent { .. }) => Answer::NotNow,
            Err(CallError::Lost { .. } | CallError::Refused { .. }) => Answer::Unknown,
        }
    }

    async fn answer(&self, ask: Ask) -> Answer {
        let command = match ask {
            Ask::Decide(change) => Command::Roles { change, at_ms: now_ms() },
            Ask::DecideDatabase(change) => Command::Databases { change, at_ms: now_ms() },
            Ask::HearOrders(sequence) => {
                let Some(mut orders) = self.seat.upgrade().map(|seat| seat.watch_orders()) else {
                    return Answer::NotNow;
                };
                let heard = orders.wait_for(|orders| orders.as_ref().is_some_and(|orders| orders.sequence >= sequence));
                let is_heard = timeout(NEWS_MAX, heard).await.is_ok_and(|heard| heard.is_ok());
                return if is_heard { Answer::Done(sequence) } else { Answer::NotNow };
            }
            Ask::Hear(version) => {
                let Some(roles) = self.roles.upgrade() else { return Answer::NotNow };
                return timeout(NEWS_MAX, roles.reach(version))
                    .await
                    .map_or(Answer::NotNow, |()| Answer::Done(version));
            }
        };
        let Some(group) = self.seat.upgrade().and_then(|seat| seat.member()) else { return Answer::NotNow };
        match group.decide(command).await {
            Ok(Ok(Reply::Changed { sequence } | Reply::Already { sequence })) => Answer::Done(sequence),
            Ok(Err(refused)) | Err(PortError::Refused(refused)) => Answer::Refused(refused),
            Err(PortError::NotActive { .. } | PortError::NoMajority(_) | PortError::Failed(_)) => Answer::NotNow,
            Ok(Ok(_)) | Err(PortError::Unknown(_)) => Answer::Unknown,
        }
    }

    /// Makes it the way of `roles`, and the service for others.
    pub(super) fn connect(self, roles: &RoleCache) {
        self.peers.register(SERVICE, Arc::new(self.clone()));
        roles.connect(Box::new(move |change| Box::pin(self.clone().propose(change))));
    }
}

impl Service for SessionChanges {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let this = self.clone();
        let answer = self.runtime.spawn(async move {
            // The library's error may quote what it could not read.
            let ask = serde_json::from_slice(&message).map_err(|_| "a change of roles cannot be decoded")?;
            serde_json::to_vec(&this.answer(ask).await).map(Bytes::from).map_err(|error| error.to_string())
        });
        Box::pin(async move { answer.await.unwrap_or_else(|error| Err(format!("the answer failed: {error}"))) })
    }
}
