//! What the operators' service needs of this instance, in a grid or not.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use quorate_async_trait::async_trait;
use quorate_management::model::backup::{self, BackupLocation};
use quorate_management::model::descriptor::GridDescriptor;
use quorate_management::model::distribution::Progress;
use quorate_management::model::generation::Position;
use quorate_management::model::{Database, SetId};
use quorate_management::service::LiveView;
use quorate_management::service::messages::{InstanceRequest, InstanceResponse};
use quorate_management::service::survey::Survey;
use quorate_management::service::{BackupPort, BackupRun, Depth, LossScope, Port, PortError, SetContents, SetHashes};
use quorate_management::{Command, InstanceNumber, Millis, Model, Refused, Reply};
use quorate_platform::Socket;
use quorate_proto::admin as pb;
use quorate_raft::peers::Peers;
use quorate_sql::exec::{IndexReport, OrphanReport};
use quorate_tls::Credentials;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};
use uuid::Uuid;

use super::Running;
use super::databases::KnownDatabases;
use super::directory::{DataDirectory, Membership};
use super::{backups, inquiry, verify};
use crate::config::check::{self, Checked};
use crate::management::founding::{self, Founders, Founding};
use crate::management::group::{ManagementGroup, now_ms};

/// How long the first election of a new grid may take.
const FOUNDING_MAX: Duration = Duration::from_secs(20);

/// The port.
pub(crate) struct OperatorPort {
    pub peers: Peers,
    pub founding: Arc<Founding>,
    pub databases: Arc<KnownDatabases>,
    pub directory: Arc<DataDirectory>,
    /// If other instances are called with TLS.
    pub credentials: Option<Arc<Credentials>>,
    pub running: watch::Receiver<Option<Arc<Running>>>,
    /// It belonged to a grid when it was started, so that while nothing runs it is starting.
    pub member: bool,
}

impl OperatorPort {
    fn running(&self) -> Option<Arc<Running>> {
        self.running.borrow().clone()
    }

    fn member(&self) -> Option<Arc<ManagementGroup>> {
        self.running()?.seat.member()
    }

    /// What runs, or why nothing does.
    fn in_grid(&self) -> Result<Arc<Running>, PortError> {
        self.running().ok_or_else(|| if self.is_member() { not_running() } else { self.no_grid().into() })
    }

    /// The refusal of an instance that is in no grid.
    fn no_grid(&self) -> Refused {
        let was_member = self.founding.mark().path().is_some() || self.peers.early_caller().is_some();
        if was_member { Refused::EmptyDirectory } else { Refused::NoGrid }
    }

    /// Whether the instance is in a grid, which it may have joined since it was started.
    pub(super) fn is_member(&self) -> bool {
        self.member || self.founding.is_member()
    }

    /// Makes a grid of these instances, which are numbered from 1 in their order.
    pub(super) async fn create_grid_of(
        &self,
        founders: Founders,
        name: String,
        k: u32,
    ) -> Result<Arc<Model>, PortError> {
        let Founders { instances, level, former_members, .. } = founders;
        let membership = Membership {
            uuid: Uuid::new_v4(),
            name,
            k,
            instance: 0,
            founders: instances,
            level,
            later_managers: Vec::new(),
            replaces_lost_grid: !former_members.is_empty(),
        };
        // The model decides whether such a grid can be; asked before anybody is bound to it.
        let trial = Command::CreateGrid {
            uuid: membership.uuid,
            name: membership.name.clone(),
            k,
            instances: membership.founders.clone(),
            level,
            at_ms: now_ms(),
        };
        Model::default().apply(&trial).map_err(PortError::Refused)?;
        let own = self.founding.spec().identity;
        let mut missed = Ok(());
        for (number, founder) in (1..).zip(&membership.founders) {
            let membership = Membership { instance: number, ..membership.clone() };
            if founder.identity != own {
                // Whoever was told goes on with it, so the others have to hear of it too; who is missed here asks for its place.
                let told = founding::found(&self.peers, &founder.peer_address, membership).await;
                missed = missed.and(told.map_err(|error| PortError::Unknown(format!("{error:#}"))));
            }
        }
        let number =
            (1..).zip(&membership.founders).find(|(_, founder)| founder.identity == own).map(|(number, _)| number);
        let instance =
            number.ok_or_else(|| PortError::Failed("this instance is not among its management_peers".into()))?;
        self.founding.found(Membership { instance, ..membership }).map_err(PortError::Failed)?;
        missed?;
        tokio::time::timeout(FOUNDING_MAX, self.founded())
            .await
            .map_err(|_| PortError::Unknown("the management group has not elected an active instance in time".into()))?
    }

    async fn founded(&self) -> Result<Arc<Model>, PortError> {
        let mut running = self.running.clone();
        let group = {
            let running = running.wait_for(Option::is_some).await;
            let running = running.map_err(|_| PortError::Failed("the instance is stopping".into()))?;
            running.as_ref().and_then(|running| running.seat.member())
        };
        let Some(group) = group else { return Err(PortError::Failed("this instance has no management role".into())) };
        let mut model = group.watch();
        let model = model.wait_for(|model| model.grid.is_some()).await;
        model.map(|model| model.clone()).map_err(|_| PortError::Failed("the instance is stopping".into()))
    }
}

/// The management member, or where to look for one.
fn managing(running: &Running) -> Result<Arc<ManagementGroup>, PortError> {
    running.seat.member().ok_or_else(|| PortError::NotActive { active: running.seat.manager_address() })
}

/// Nothing was decided, and asking again soon helps.
fn not_running() -> PortError {
    PortError::NoMajority("this instance is starting or stopping".into())
}

#[async_trait]
impl Port for OperatorPort {
    async fn read(&self) -> Result<Arc<Model>, PortError> {
        let Some(running) = self.running() else {
            return match self.no_grid() {
                _ if self.is_member() => Err(not_running()),
                Refused::NoGrid => Ok(Arc::new(Model::default())),
                refused => Err(refused.into()),
            };
        };
        managing(&running)?.read().await
    }

    async fn propose(&self, command: Command) -> Result<Result<Reply, Refused>, PortError> {
        let Some(running) = self.running() else {
            return if self.is_member() { Err(not_running()) } else { Ok(Err(self.no_grid())) };
        };
        managing(&running)?.decide(command).await
    }

    fn last_known(&self) -> Option<Arc<Model>> {
        self.member().map(|group| group.last_known()).filter(|model| model.grid.is_some())
    }

    fn at_hand(&self) -> Result<Arc<Model>, PortError> {
        let ordered =
            self.in_grid()?.seat.orders().and_then(|orders| Some(Arc::new(Model::clone(orders.model.as_ref()?))));
        let newest = ordered.into_iter().chain(self.last_known()).max_by_key(|model| (model.era, model.sequence));
        newest.ok_or_else(|| {
            PortError::Failed("this instance has no information about its grid yet; ask a management instance".into())
        })
    }

    async fn check_configurations(&self, model: &Model) -> pb::ConfigCheckReply {
        let (answers, silent) =
            quorate_management::service::inquiry::ask_all(self, model, &InstanceRequest::Configuration).await;
        let mut all = Vec::new();
        for (instance, answer) in answers {
            let InstanceResponse::Configuration(text) = answer else { continue };
            let keys = text.and_then(|text| text.parse().map_err(|error: toml::de::Error| error.to_string()));
            let mut own = Checked::new(instance.full_name(), keys);
            if let Some(config) = own.config.as_ref().filter(|config| !config.moved && own.wrong.is_empty()) {
                let differences = super::description::differences(config, &instance.spec).into_iter();
                let told = |(key, known, now): (&str, _, _)| {
                    (
                        key.to_owned(),
                        format!("the instance would not start with the value {now}; set it back to {known}"),
                    )
                };
                own.wrong.extend(differences.map(told));
            }
            all.push(own);
        }
        check::together(&mut all).await;
        let findings = all.iter().flat_map(|own| {
            own.wrong.iter().cloned().map(|(key, text)| pb::Finding { instance: own.label.clone(), key, text })
        });
        let warnings = check::warnings(&all, model.instances.len());
        pb::ConfigCheckReply { checked: all.len() as u32, findings: findings.collect(), silent, warnings }
    }

    fn live(&self) -> LiveView {
        match self.member() {
            Some(group) => group.live(),
            None => LiveView { now_ms: now_ms(), ..LiveView::default() },
        }
    }

    fn now_ms(&self) -> Millis {
        now_ms()
    }

    async fn create_grid(&self, name: String, k: u32) -> Result<Arc<Model>, PortError> {
        if let Some(running) = self.running() {
            return Err(PortError::Refused(Refused::GridExists(running.membership.name.clone())));
        }
        if self.is_member() {
            return Err(not_running());
        }
        if !self.founding.spec().management {
            return Err(PortError::Failed(
                "this instance has no management role; ask one of its management_peers".into(),
            ));
        }
        let founders = self.founding.gather(&self.peers, &name).await.map_err(PortError::Failed)?;
        self.create_grid_of(founders, name, k).await
    }

    fn instance(&self) -> InstanceNumber {
        self.peers.identity().instance
    }

    async fn survey(&self) -> Result<Survey, PortError> {
        self.in_grid()?.seat.survey().await
    }

    async fn hand_over(&self, member: u64) -> Result<(), PortError> {
        managing(&*self.in_grid()?)?.hand_over(member).await
    }

    async fn begin_era(&self, newest: Position) -> Result<(), PortError> {
        self.in_grid()?.seat.begin_era(newest).await
    }

    async fn ask_instance(
        &self,
        instance: InstanceNumber,
        question: InstanceRequest,
    ) -> Result<InstanceResponse, String> {
        let running = self.running().ok_or("the instance is starting")?;
        if instance == running.membership.instance {
            return inquiry::answer(&running, &self.databases, &question).await;
        }
        inquiry::ask(&running.peers, instance, &question).await
    }

    async fn sessions(&self, database: &str) -> Result<u32, PortError> {
        match self.member() {
            Some(group) => group.sessions(database).await,
            None => Err(PortError::NotActive { active: None }),
        }
    }

    async fn verify(&self, model: &Model, database: &Database) -> Result<Vec<SetHashes>, PortError> {
        let running = self.running().ok_or(PortError::Refused(Refused::NoGrid))?;
        let known = self.databases.find(&database.name);
        let known =
            known.ok_or_else(|| PortError::Failed(format!("database {} is not known here yet", database.name)))?;
        Ok(verify::verify(&running, known.router(), model, database).await)
    }

    async fn verify_indexes(&self, database: &Database) -> Result<Vec<pb::IndexVerification>, String> {
        let known = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        let reports = known.verify_indexes().await.map_err(|error| error.message.clone())?;
        let told = |IndexReport { table, index, entries, missing, surplus }| pb::IndexVerification {
            table,
            index,
            entries,
            missing,
            surplus,
        };
        Ok(reports.into_iter().map(told).collect())
    }

    async fn advise(&self, database: &Database, sets: Option<NonZeroU16>) -> Result<pb::DbAdviseReply, String> {
        let known = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        known.placement_advice(sets).await.map_err(|error| error.message.clone())
    }

    async fn orphans(&self, database: &Database, delete: bool) -> Result<Vec<pb::Orphans>, String> {
        let known = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        let reports = known.orphans(delete).await.map_err(|error| error.message.clone())?;
        let told = |OrphanReport { table, constraint, parent, rows, examples }| pb::Orphans {
            table,
            constraint,
            parent,
            rows,
            examples,
        };
        Ok(reports.into_iter().map(told).collect())
    }

    async fn owners(&self, database: &Database, set: SetId) -> Result<Vec<SetId>, String> {
        let known = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        known.owners(set).await.map_err(|error| error.message.clone())
    }

    async fn census(&self, database: &Database, set: SetId) -> Result<Vec<pb::TableRows>, String> {
        let known = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        known.census(set).await.map_err(|error| error.message.clone())
    }

    async fn contents(&self, database: &Database, scope: &LossScope) -> Result<SetContents, String> {
        let known = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        known.contents(scope).await.map_err(|error| error.message.clone())
    }

    fn progress(&self, database: &Database) -> Option<Progress> {
        self.running()?.distributor.progress(database)
    }

    async fn connect(&self, endpoint: Endpoint, address: &str) -> Result<Channel, tonic::transport::Error> {
        let (Some(credentials), address) = (self.credentials.clone(), address.to_owned()) else {
            let address = address.to_owned();
            return quorate_proto::connect_by(endpoint, move || Socket::connect(address.clone())).await;
        };
        quorate_proto::connect_by(endpoint, move || credentials.clone().dial(address.clone())).await
    }

    fn takes(&self, proof: &quorate_management::model::keys::Credential) -> bool {
        let orders = self.running().and_then(|running| running.seat.orders());
        orders.as_ref().and_then(|orders| orders.model.as_ref()).is_none_or(|model| model.takes(proof))
    }

    fn audit(&self, entry: &str) {
        // A full disk must not keep the operator out who comes to help.
        if let Err(error) = quorate_budget::aside(|| self.directory.audit(entry)) {
            tracing::warn!(error = format!("{error:#}"), entry, "the audit log cannot be written");
        }
    }
}

/// Runs work on a repository, and words its errors and panics for the operator.
async fn with_repository<T>(work: impl Future<Output = Result<T, quorate_backup::Error>>) -> Result<T, String> {
    backups::catch_panic(work).await.map_err(|error| error.to_string())
}

fn stored_backup(name: quorate_backup::Name) -> pb::StoredBackup {
    let time_ms = name.time_ms.try_into().unwrap_or(0);
    pb::StoredBackup { name: name.to_string(), epoch: name.epoch, time_ms, full: name.is_full }
}

#[async_trait]
impl BackupPort for OperatorPort {
    async fn epochs(&self, database: &Database) -> Result<pb::DbEpochsReply, String> {
        let known = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        let status = known.epoch_status().await.map_err(|error| error.message.clone())?;
        Ok(pb::DbEpochsReply { database: database.name.clone(), ..status })
    }

    async fn probe(&self, place: &BackupLocation, must_delete: bool) -> Result<(), String> {
        with_repository(async { backups::open(place).await?.probe(must_delete).await }).await
    }

    async fn stored(&self, place: &BackupLocation, depth: Depth) -> Result<Vec<BackupRun>, String> {
        let runs = with_repository(async {
            let repository = backups::open(place).await?;
            let names = match depth {
                Depth::Latest => Vec::from_iter(repository.latest().await?),
                Depth::All => repository.list().await?,
            };
            repository.origins(&names).await
        });
        let runs = runs.await?.into_iter().map(|(origin, names)| BackupRun {
            identity: origin.as_ref().and_then(backups::identity_of),
            backups: names.into_iter().map(stored_backup).collect(),
        });
        Ok(runs.collect())
    }

    async fn origin(&self, place: &BackupLocation, backup: &str) -> Result<backup::Origin, String> {
        let manifest = async { backups::open(place).await?.manifest(backups::name_of(backup)?).await };
        let quorate_backup::Manifest { origin, epoch, .. } = with_repository(manifest).await?;
        let replica_sets = u32::try_from(epoch.sets.len()).unwrap_or(u32::MAX);
        Ok(backup::Origin { lineage: origin.lineage, locale: backups::locale_of(&origin)?, replica_sets })
    }

    async fn description(&self, place: &BackupLocation) -> Result<Option<GridDescriptor>, String> {
        let stored = with_repository(async { backups::open(place).await?.description().await }).await?;
        stored.map(|bytes| GridDescriptor::decode(&bytes).map_err(|error| error.to_string())).transpose()
    }

    async fn folders(&self, location: &str) -> Result<Vec<String>, String> {
        with_repository(quorate_backup::Repository::folders(location)).await
    }

    async fn delete(
        &self,
        place: &BackupLocation,
        only: Option<&[String]>,
        before: Option<Millis>,
        is_dry_run: bool,
    ) -> Result<Vec<pb::StoredBackup>, String> {
        let before = before.map(|time| u64::try_from(time).unwrap_or(0));
        let only = only.map(|names| names.iter().filter_map(|name| name.parse().ok()).collect());
        let deleted = with_repository(async {
            backups::open(place).await?.delete_backups(only.as_ref(), before, is_dry_run).await
        });
        Ok(deleted.await?.into_iter().map(stored_backup).collect())
    }

    fn job_progress(&self, run: u64) -> Option<backup::Progress> {
        self.running()?.backups.progress(run)
    }
}
