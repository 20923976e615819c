//! The gateway's part of CREATE, DROP and ALTER DATABASE: sends a change to the active manager, waits for the outcome,
//! and then waits until every running instance has applied it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use quorate_async_trait::async_trait;
use quorate_management::commands::databases::{Change, Definition};
use quorate_management::model::Isolation;
use quorate_management::model::{Outcome, options as recorded};
use quorate_management::planning::desired_state::DesiredState;
use quorate_management::service::ACTIVE_TIMEOUT;
use quorate_management::service::messages::{self as questions, InstanceRequest};
use quorate_management::{InstanceNumber, Refused};
use quorate_sql::databases::{DatabaseInfo, Locale};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::storage::databases::{DatabaseChange, DatabaseResponse, DatabaseSessions, Databases, NewDatabase};
use quorate_sql::storage::{self, Database};
use tokio::time::{Instant, sleep, timeout};

use super::databases::DatabaseRegistry;
use super::instance_query;
use super::roles::{Request, Response, SessionChanges};

/// The polling interval for this instance's desired state.
const POLL: Duration = Duration::from_millis(20);
/// The pause before a request is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The timeout for listing an instance's sessions, and for reading a database's owner.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an instance that is recorded as up may take to learn of a change.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a creation is awaited while no management instance is active.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(30);

/// The databases of the grid for the sessions of this instance.
pub(super) struct DatabaseChanges {
    pub changes: SessionChanges,
    pub registry: Weak<DatabaseRegistry>,
}

fn unknown_outcome(name: &str) -> Error {
    let message = format!("the outcome for database \"{name}\" is unknown: the management instances do not answer");
    Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message).with_hint("Check pg_database.")
}

fn refusal(refused: &Refused) -> Error {
    let (code, message) = match refused {
        Refused::DatabaseExists(name) => (SqlState::DUPLICATE_DATABASE, format!("database \"{name}\" already exists")),
        Refused::NoDatabase(_) => {
            return Error::new(SqlState::INVALID_CATALOG_NAME, "the database was dropped concurrently");
        }
        Refused::WrongName { name, why, .. } => {
            (SqlState::INVALID_NAME, format!("invalid database name \"{name}\": {why}"))
        }
        Refused::NeedsLevel { .. } => (SqlState::FEATURE_NOT_SUPPORTED, refused.to_string()),
        _ => (SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, refused.to_string()),
    };
    let error = Error::new(code, message);
    match refused.hint() {
        hint if hint.is_empty() || code == SqlState::DUPLICATE_DATABASE => error,
        hint => error.with_hint(hint),
    }
}

fn definition(
    NewDatabase { info, owner, template, isolation, has_ordered_sequences, has_auto_placement }: NewDatabase,
) -> Definition {
    let default = Locale::default();
    let locale = recorded::Locale {
        collate: Some(info.locale.collate).filter(|name| *name != default.collate),
        ctype: Some(info.locale.ctype).filter(|name| *name != default.ctype),
        icu: info.locale.icu,
        collation_version: info.locale.collation_version,
        stemmers: (info.locale.stemmers != default.stemmers).then(|| info.locale.stemmers.number()),
    };
    let options = recorded::Options {
        locale,
        connection_limit: info.connection_limit,
        is_template: info.is_template,
        refuses_connections: !info.allows_connections,
        ..recorded::Options::default()
    };
    let isolation = match isolation {
        storage::Isolation::ReadCommitted => Some(Isolation::ReadCommitted),
        storage::Isolation::RepeatableRead => Some(Isolation::RepeatableRead),
        storage::Isolation::Serializable => None,
    };
    Definition { name: info.name, owner, template, isolation, options, has_ordered_sequences, has_auto_placement }
}

impl DatabaseChanges {
    fn desired_state(&self) -> Option<Arc<DesiredState>> {
        self.changes.management.upgrade()?.desired_state()
    }

    /// Numbers and names of the instances that are not recorded as down.
    fn running_instances(&self) -> BTreeMap<InstanceNumber, String> {
        let (desired_state, own) = (self.desired_state(), self.changes.peers.identity().instance);
        let instances = desired_state
            .iter()
            .flat_map(|desired_state| &desired_state.model)
            .flat_map(|model| model.instances.values());
        let running = instances.filter(|instance| instance.up || instance.number == own);
        running.map(|instance| (instance.number, instance.full_name())).collect()
    }

    /// Sends a change to the active manager, and returns a sequence number of the model that includes it. All changes
    /// are idempotent, so one whose outcome is unknown is sent again.
    async fn propose(&self, name: &str, change: Change) -> Result<u64, Error> {
        let (deadline, mut may_be_applied) = (Instant::now() + 2 * ACTIVE_TIMEOUT, false);
        loop {
            match self.changes.send_to_active(Request::ChangeDatabase(change.clone())).await {
                Response::Done(sequence) => return Ok(sequence),
                Response::Refused(refused) => return Err(refusal(&refused)),
                Response::Unknown => may_be_applied = true,
                Response::Unavailable => {}
            }
            if Instant::now() >= deadline {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        let message = "databases cannot be changed while a majority of the management instances is unavailable";
        let unavailable = Error::new(SqlState::SYSTEM_ERROR, message).with_hint("quorate-admin mgmtExamine");
        Err(if may_be_applied { unknown_outcome(name) } else { unavailable })
    }

    /// Waits until each instance has the desired state of this sequence, or is recorded as down.
    async fn wait_for_propagation(&self, sequence: u64) {
        let notify = async |instance| {
            while self.running_instances().contains_key(&instance) {
                let response =
                    timeout(2 * RESPONSE_TIMEOUT, self.changes.send(instance, Request::AwaitDesiredState(sequence)))
                        .await;
                if matches!(response, Ok(Response::Done(_))) {
                    break;
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        drop(timeout(ANNOUNCE_TIMEOUT, join_all(self.running_instances().into_keys().map(notify))).await);
    }

    /// Waits for the end of a creation that the model recorded at `sequence`. Returns the sequence number at which the
    /// end was seen, and the reason if the creation failed. `None` if management has been unavailable for too long.
    async fn outcome(&self, request: recorded::RequestId, sequence: u64) -> Option<(u64, Option<String>)> {
        let mut managed_at = Instant::now();
        while managed_at.elapsed() < MANAGER_TIMEOUT {
            if let Some(model) = self.desired_state()?.model.as_ref().filter(|model| model.sequence >= sequence) {
                match model.creation_outcome(request) {
                    Outcome::Pending => {}
                    Outcome::Created => return Some((model.sequence, None)),
                    Outcome::Failed(reason) => return Some((model.sequence, Some(reason.to_owned()))),
                }
            }
            if self.changes.management.upgrade()?.active().is_some() {
                managed_at = Instant::now();
            }
            sleep(POLL).await;
        }
        None
    }

    /// The sessions that `request` lists at another instance, or that are `chosen` at this one.
    async fn sessions_at(
        &self,
        instance: InstanceNumber,
        request: &InstanceRequest,
        chosen: impl Fn(&quorate_gateway::ConnectionInfo) -> bool,
    ) -> Option<Vec<(i32, String)>> {
        if instance == self.changes.peers.identity().instance {
            let local = self.registry.upgrade()?.connections_where(chosen);
            return Some(local.into_iter().map(|session| (session.process_id, session.user)).collect());
        }
        let query = instance_query::query_with_relay(&self.changes.peers, instance, request);
        let response = timeout(RESPONSE_TIMEOUT, query).await;
        let Ok(Ok(questions::InstanceResponse::Sessions(remote))) = response else { return None };
        Some(remote.into_iter().map(|session| (session.process_id, session.user)).collect())
    }
}

#[async_trait]
impl Databases for DatabaseChanges {
    fn list(&self) -> Vec<DatabaseInfo> {
        self.registry.upgrade().map(|registry| registry.list()).unwrap_or_default()
    }

    async fn owners(&self) -> BTreeMap<u32, String> {
        let registry = self.registry.upgrade();
        let owner = async |info: DatabaseInfo| {
            Some((info.oid, registry.as_ref()?.by_number(info.oid)?.owner(RESPONSE_TIMEOUT).await?))
        };
        join_all(self.list().into_iter().map(owner)).await.into_iter().flatten().collect()
    }

    fn open(&self, name: &str) -> Result<Arc<dyn Database>, Error> {
        let stopping = || Error::new(SqlState::CANNOT_CONNECT_NOW, "the instance is shutting down");
        quorate_gateway::Databases::open(&*self.registry.upgrade().ok_or_else(stopping)?, name)
    }

    async fn sessions(&self, name: &str) -> DatabaseSessions {
        let instances = self.running_instances();
        let request = InstanceRequest::Sessions { database: name.to_owned() };
        let ask = |instance| self.sessions_at(instance, &request, |session| session.database == name);
        let responses = join_all(instances.keys().copied().map(ask)).await;
        let mut found = DatabaseSessions::default();
        for (instance, response) in instances.into_values().zip(responses) {
            match response {
                Some(sessions) => found.sessions.extend(sessions),
                None => found.unreachable = Some(instance),
            }
        }
        found
    }

    async fn sessions_of_role(&self, role: &str) -> Vec<i32> {
        let request = InstanceRequest::SessionsOfRole { role: role.to_owned() };
        let ask = |instance| self.sessions_at(instance, &request, |session| session.user == role);
        let responses = join_all(self.running_instances().into_keys().map(ask)).await;
        responses.into_iter().flatten().flatten().map(|(process_id, _)| process_id).collect()
    }

    async fn request_all_registries(&self, request: &[u8]) -> Vec<Option<Vec<DatabaseResponse>>> {
        let (peers, query) = (&self.changes.peers, &InstanceRequest::Registries { request: request.to_vec() });
        let ask = |instance| async move {
            if instance == peers.identity().instance {
                return Some(self.registry.upgrade()?.request_registries(request).await);
            }
            match timeout(2 * RESPONSE_TIMEOUT, instance_query::query_with_relay(peers, instance, query)).await {
                Ok(Ok(questions::InstanceResponse::Registries(responses))) => Some(responses),
                _ => None,
            }
        };
        let model = self.desired_state();
        let all = model.iter().flat_map(|desired_state| &desired_state.instances).map(|instance| instance.number);
        join_all(all.collect::<Vec<_>>().into_iter().map(ask)).await
    }

    async fn create(&self, new: NewDatabase, by: &str, interrupt: BoxFuture<'_, Error>) -> Result<(), Error> {
        let (request, name) = (rand::random(), new.info.name.clone());
        let create = Change::Create { request, definition: definition(new), by: by.to_owned() };
        let sequence = self.propose(&name, create).await?;
        let (outcome, interrupted) = tokio::select! {
            outcome = self.outcome(request, sequence) => (outcome, None),
            error = interrupt => {
                // The creation may have been completed just before, and then the statement succeeds.
                let abort = Change::Abort { request, reason: "the statement was canceled".to_owned() };
                let sequence = self.propose(&name, abort).await.map_err(|_| unknown_outcome(&name))?;
                (self.outcome(request, sequence).await, Some(error))
            }
        };
        let (sequence, failure) = outcome.ok_or_else(|| unknown_outcome(&name))?;
        let Some(reason) = failure else {
            self.wait_for_propagation(sequence).await;
            return Ok(());
        };
        Err(interrupted.unwrap_or_else(|| {
            Error::new(SqlState::SYSTEM_ERROR, format!("could not create database \"{name}\": {reason}"))
                .with_hint("Nothing was created. Check the grid with quorate-admin dbStatus, then retry.")
        }))
    }

    async fn change(&self, info: &DatabaseInfo, change: DatabaseChange, by: &str) -> Result<(), Error> {
        if info.is_builtin {
            let message = format!("the built-in database \"{}\" cannot be dropped or altered", info.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let (database, by) = (info.oid, by.to_owned());
        let change = match change {
            DatabaseChange::Drop => Change::Drop { database, by },
            DatabaseChange::Rename(name) => Change::Rename { database, name, by },
            DatabaseChange::Options(options) => Change::Alter {
                database,
                connection_limit: options.connection_limit,
                is_template: options.is_template,
                allows_connections: options.allows_connections,
                has_ordered_sequences: options.has_ordered_sequences,
                has_auto_placement: options.has_auto_placement,
                by,
            },
        };
        self.wait_for_propagation(self.propose(&info.name, change).await?).await;
        Ok(())
    }
}
