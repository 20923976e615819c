//! Implements the interface through which the admin service uses this instance, whether or not it is in a grid.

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
use quorate_management::service::peer_poll::PeerPoll;
use quorate_management::service::{
    BackupPort, BackupRun, Depth, LossScope, Port, PortError, ReportProgress, SetContents, SetHashes,
};
use quorate_management::{Command, InstanceNumber, Millis, Model, Refused, Reply};
use quorate_platform::Socket;
use quorate_proto::admin as pb;
use quorate_raft::peers::Peers;
use quorate_sql::audit::AuditLog as _;
use quorate_sql::exec::{IndexReport, OrphanReport};
use quorate_tls::Credentials;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};
use uuid::Uuid;

use super::databases::DatabaseRegistry;
use super::directory::{DataDirectory, GridMembership};
use super::services::Services;
use super::{backups, instance_query, verify};
use crate::config::check::{self, CheckedConfig};
use crate::management::bootstrap_protocol::{self, BootstrapService, InitialInstances};
use crate::management::group::{ManagementGroup, now_ms};

/// How long the first election of a new grid may take.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(20);

/// This instance's implementation of [`Port`] and [`BackupPort`].
pub(crate) struct OperatorPort {
    pub peers: Peers,
    pub bootstrap_service: Arc<BootstrapService>,
    pub databases: Arc<DatabaseRegistry>,
    pub directory: Arc<DataDirectory>,
    /// Set if calls to other instances use TLS.
    pub credentials: Option<Arc<Credentials>>,
    pub running: watch::Receiver<Option<Arc<Services>>>,
    /// The instance belonged to a grid when the process started. Without running services it is then still starting.
    pub member: bool,
}

impl OperatorPort {
    fn running(&self) -> Option<Arc<Services>> {
        self.running.borrow().clone()
    }

    fn member(&self) -> Option<Arc<ManagementGroup>> {
        self.running()?.management.member()
    }

    /// The running services, or the reason why there are none.
    fn in_grid(&self) -> Result<Arc<Services>, PortError> {
        self.running().ok_or_else(|| if self.is_member() { not_running() } else { self.no_grid().into() })
    }

    /// The refusal of an instance that is in no grid.
    fn no_grid(&self) -> Refused {
        let was_member = self.bootstrap_service.mark().path().is_some() || self.peers.caller_before_join().is_some();
        if was_member { Refused::EmptyDirectory } else { Refused::NoGrid }
    }

    /// Whether the instance is in a grid, which it may have joined since it was started.
    pub(super) fn is_member(&self) -> bool {
        self.member || self.bootstrap_service.is_member()
    }

    /// Creates a grid of these instances, which are numbered from 1 in their order.
    pub(super) async fn create_grid_of(
        &self,
        initial_instances: InitialInstances,
        name: String,
        k: u32,
    ) -> Result<Arc<Model>, PortError> {
        let InitialInstances { instances, level, former_members, .. } = initial_instances;
        let membership = GridMembership {
            uuid: Uuid::new_v4(),
            name,
            k,
            instance: 0,
            initial_instances: instances,
            level,
            later_managers: Vec::new(),
            replaces_lost_grid: !former_members.is_empty(),
        };
        // Validate the grid against the model before any instance is bound to it.
        let trial = Command::CreateGrid {
            uuid: membership.uuid,
            name: membership.name.clone(),
            k,
            instances: membership.initial_instances.clone(),
            level,
            at_ms: now_ms(),
        };
        Model::default().apply(&trial).map_err(PortError::Refused)?;
        let own = self.bootstrap_service.spec().identity;
        let mut missed = Ok(());
        for (number, initial) in (1..).zip(&membership.initial_instances) {
            let membership = GridMembership { instance: number, ..membership.clone() };
            if initial.identity != own {
                // Instances that have their membership proceed with it, so continue after an error. One that is missed
                // here requests its membership itself.
                let sent = bootstrap_protocol::send_membership(&self.peers, &initial.peer_address, membership).await;
                missed = missed.and(sent.map_err(|error| PortError::Unknown(format!("{error:#}"))));
            }
        }
        let number = (1..)
            .zip(&membership.initial_instances)
            .find(|(_, initial)| initial.identity == own)
            .map(|(number, _)| number);
        let instance =
            number.ok_or_else(|| PortError::Failed("this instance is not among its management_peers".into()))?;
        self.bootstrap_service
            .accept_membership(GridMembership { instance, ..membership })
            .map_err(PortError::Failed)?;
        missed?;
        tokio::time::timeout(BOOTSTRAP_TIMEOUT, self.wait_for_bootstrap())
            .await
            .map_err(|_| PortError::Unknown("the management group has not elected an active instance in time".into()))?
    }

    async fn wait_for_bootstrap(&self) -> Result<Arc<Model>, PortError> {
        let mut running = self.running.clone();
        let group = {
            let running = running.wait_for(Option::is_some).await;
            let running = running.map_err(|_| PortError::Failed("the instance is stopping".into()))?;
            running.as_ref().and_then(|running| running.management.member())
        };
        let Some(group) = group else { return Err(PortError::Failed("this instance has no management role".into())) };
        let mut model = group.watch();
        let model = model.wait_for(|model| model.grid.is_some()).await;
        model.map(|model| model.clone()).map_err(|_| PortError::Failed("the instance is stopping".into()))
    }
}

/// The local management member, or an error that names a manager.
fn require_member(running: &Services) -> Result<Arc<ManagementGroup>, PortError> {
    running.management.member().ok_or_else(|| PortError::NotActive { active: running.management.manager_address() })
}

/// An error that means: nothing was decided, and a retry may succeed soon.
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
        require_member(&running)?.read().await
    }

    async fn propose(&self, command: Command) -> Result<Result<Reply, Refused>, PortError> {
        let Some(running) = self.running() else {
            return if self.is_member() { Err(not_running()) } else { Ok(Err(self.no_grid())) };
        };
        require_member(&running)?.propose_if_active(command).await
    }

    fn last_known(&self) -> Option<Arc<Model>> {
        self.member().map(|group| group.last_known()).filter(|model| model.grid.is_some())
    }

    fn local_model(&self) -> Result<Arc<Model>, PortError> {
        let desired = self
            .in_grid()?
            .management
            .desired_state()
            .and_then(|desired_state| Some(Arc::new(Model::clone(desired_state.model.as_ref()?))));
        let newest =
            desired.into_iter().chain(self.last_known()).max_by_key(|model| (model.generation, model.sequence));
        newest.ok_or_else(|| {
            PortError::Failed("this instance has no information about its grid yet; ask a management instance".into())
        })
    }

    async fn check_configurations(&self, model: &Model) -> pb::ConfigCheckReply {
        let (responses, silent) =
            quorate_management::service::instance_query::query_all(self, model, &InstanceRequest::Configuration).await;
        let mut all = Vec::new();
        for (instance, response) in responses {
            let InstanceResponse::Configuration(text) = response else { continue };
            let keys = text.and_then(|text| text.parse().map_err(|error: toml::de::Error| error.to_string()));
            let mut own = CheckedConfig::new(instance.full_name(), keys);
            if let Some(config) = own.config.as_ref().filter(|config| !config.moved && own.errors.is_empty()) {
                let differences = super::instance_spec::differences(config, &instance.spec).into_iter();
                let describe = |(key, recorded, now): (&str, _, _)| {
                    (
                        key.to_owned(),
                        format!("the instance would not start with the value {now}; set it back to {recorded}"),
                    )
                };
                own.errors.extend(differences.map(describe));
            }
            all.push(own);
        }
        check::cross_check(&mut all).await;
        let findings = all.iter().flat_map(|own| {
            own.errors.iter().cloned().map(|(key, text)| pb::Finding { instance: own.label.clone(), key, text })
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
        if !self.bootstrap_service.spec().management {
            return Err(PortError::Failed(
                "this instance has no management role; ask one of its management_peers".into(),
            ));
        }
        let initial_instances =
            self.bootstrap_service.check_peers(&self.peers, &name).await.map_err(PortError::Failed)?;
        self.create_grid_of(initial_instances, name, k).await
    }

    fn instance(&self) -> InstanceNumber {
        self.peers.identity().instance
    }

    async fn poll_peers(&self) -> Result<PeerPoll, PortError> {
        self.in_grid()?.management.poll_peers().await
    }

    async fn transfer_leadership(&self, member: u64) -> Result<(), PortError> {
        require_member(&*self.in_grid()?)?.transfer_leadership(member).await
    }

    async fn begin_generation(&self, newest: Position) -> Result<(), PortError> {
        self.in_grid()?.management.begin_generation(newest).await
    }

    async fn query_instance(
        &self,
        instance: InstanceNumber,
        request: InstanceRequest,
    ) -> Result<InstanceResponse, String> {
        let running = self.running().ok_or("the instance is starting")?;
        if instance == running.membership.instance {
            return instance_query::handle(&running, &self.databases, &request).await;
        }
        instance_query::query(&running.peers, instance, &request).await
    }

    async fn sessions(&self, database: &str) -> Result<u32, PortError> {
        match self.member() {
            Some(group) => group.sessions(database).await,
            None => Err(PortError::NotActive { active: None }),
        }
    }

    async fn verify(
        &self,
        model: &Model,
        database: &Database,
        request: &pb::DbVerifyRequest,
        report: ReportProgress<'_>,
    ) -> Result<Vec<SetHashes>, PortError> {
        let running = self.running().ok_or(PortError::Refused(Refused::NoGrid))?;
        let handle = self.databases.find(&database.name);
        let handle =
            handle.ok_or_else(|| PortError::Failed(format!("database {} is not known here yet", database.name)))?;
        Ok(verify::verify(&running, handle.router(), model, database, request, report).await)
    }

    async fn verify_indexes(
        &self,
        database: &Database,
        report: ReportProgress<'_>,
    ) -> Result<Vec<pb::IndexVerification>, String> {
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        let reports = handle.verify_indexes(report).await.map_err(|error| error.message.clone())?;
        let describe = |IndexReport { table, index, entries, missing, surplus }| pb::IndexVerification {
            table,
            index,
            entries,
            missing,
            surplus,
        };
        Ok(reports.into_iter().map(describe).collect())
    }

    async fn advise(&self, database: &Database, sets: Option<NonZeroU16>) -> Result<pb::DbAdviseReply, String> {
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        handle.placement_advice(sets).await.map_err(|error| error.message.clone())
    }

    async fn orphans(&self, database: &Database, delete: bool) -> Result<Vec<pb::Orphans>, String> {
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        let reports = handle.orphans(delete).await.map_err(|error| error.message.clone())?;
        let describe = |OrphanReport { table, constraint, parent, rows, examples }| pb::Orphans {
            table,
            constraint,
            parent,
            rows,
            examples,
        };
        Ok(reports.into_iter().map(describe).collect())
    }

    async fn slot_owners(&self, database: &Database, set: SetId) -> Result<Vec<SetId>, String> {
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        handle.slot_owners_in(set).await.map_err(|error| error.message.clone())
    }

    async fn count_rows(&self, database: &Database, set: SetId) -> Result<Vec<pb::TableRows>, String> {
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        handle.count_table_rows(set).await.map_err(|error| error.message.clone())
    }

    async fn contents(&self, database: &Database, scope: &LossScope) -> Result<SetContents, String> {
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        handle.contents_at_risk(scope).await.map_err(|error| error.message.clone())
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

    fn accepts_credential(&self, credential: &quorate_management::model::keys::Credential) -> bool {
        let desired_state = self.running().and_then(|running| running.management.desired_state());
        desired_state
            .as_ref()
            .and_then(|desired_state| desired_state.model.as_ref())
            .is_none_or(|model| model.accepts_credential(credential))
    }

    async fn audit(&self, entry: &str) {
        self.directory.audit().push(entry);
        self.directory.audit().sync().await;
    }
}

/// Runs work on a repository, and turns its errors and panics into messages for the operator.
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
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        let status = handle.epoch_status().await.map_err(|error| error.message.clone())?;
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

    async fn full_backup_bytes(&self, place: &BackupLocation, backup: &str, tables: &[String]) -> Result<u64, String> {
        with_repository(async {
            let (repository, name) = (backups::open(place).await?, backups::name_of(backup)?);
            if tables.is_empty() {
                return Ok(repository.manifest(name).await?.full_backup_bytes());
            }
            let mut chain = quorate_backup::Chain::of(&repository, name).await?;
            quorate_data::TableSelection::of(&chain, tables).await?.limit(&mut chain);
            chain.kept_bytes().await
        })
        .await
    }

    async fn restored_tables(
        &self,
        place: &BackupLocation,
        backup: &str,
        names: &[String],
    ) -> Result<(Vec<String>, Vec<String>), String> {
        let selected = async {
            let chain = quorate_backup::Chain::of(&backups::open(place).await?, backups::name_of(backup)?).await?;
            let selection = quorate_data::TableSelection::of(&chain, names).await?;
            Ok((selection.names(), selection.partial_names()))
        };
        with_repository(selected).await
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

    async fn unshipped_rows(
        &self,
        model: &Model,
        database: &Database,
        cursor: &[u8],
    ) -> Result<pb::DbStandbyReply, String> {
        let handle = self.databases.find(&database.name).ok_or("the database is not known here yet")?;
        let standby = database.backups.standby.as_ref().ok_or("the database is the primary")?;
        let origin = backups::origin_of(model, database);
        with_repository(super::standbys::unshipped_rows(&handle, &origin, standby, cursor)).await
    }

    fn job_progress(&self, run: u64) -> Option<backup::Progress> {
        self.running()?.backups.progress(run)
    }
}
