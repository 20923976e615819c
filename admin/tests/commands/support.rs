//! A grid whose management group is one in-memory model, served to the tool. The tests supply the data instances'
//! reports.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::{Command as Process, Output, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_management::commands::{Command, ElementReport, Refused, Reply};
use quorate_management::model::backup::BackupLocation;
use quorate_management::model::generation::Position;
use quorate_management::model::lifecycle::Status;
use quorate_management::model::{Database, InstanceSpec, Millis, Model};
use quorate_management::service::messages::{InstanceRequest, InstanceResponse, SurvivingCopy, TransactionLocks};
use quorate_management::service::peer_poll::PeerPoll;
use quorate_management::service::{
    AdminService, BackupPort, BackupRun, Depth, LossScope, Port, PortError, SetContents, SetHashes,
};
use quorate_management::service::{LiveView, ReportProgress, Unreachable};
use quorate_proto::admin as pb;
use quorate_proto::admin::AdminServer;
use tokio_stream::wrappers::TcpListenerStream;
use uuid::Uuid;

/// 2018-02-22 07:37:25 in Los Angeles.
pub const THEN: Millis = 1_519_313_845_000;
/// Three seconds later.
pub const NOW: Millis = THEN + 3000;

/// A management group of one.
#[derive(Default)]
pub struct Group {
    pub model: Mutex<Model>,
    pub live: Mutex<LiveView>,
    /// The sequence that every instance has received; `None` means the latest.
    pub received_sequence: Mutex<Option<u64>>,
    /// An error that every read and proposal returns.
    pub injected_error: Mutex<Option<PortError>>,
    /// Sessions of every database.
    pub sessions: Mutex<u32>,
    /// Hash of every element that differs from the others of its set.
    pub hashes: Mutex<BTreeMap<u64, Result<String, String>>>,
    /// A verification waits for this lock once it has hashed a quarter of the rows.
    pub hashing: tokio::sync::Mutex<()>,
    pub indexes: Mutex<Vec<pb::IndexVerification>>,
    /// Statuses that the data instances report at the next read.
    pub script: Mutex<Vec<Status>>,
    /// How long a session takes to end.
    pub termination_delay: Mutex<Duration>,
    /// Sessions of instance 3, each in a transaction that waits for the one before it.
    pub waiting_sessions: Mutex<Vec<pb::Connection>>,
}

pub fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Group {
    pub fn apply(&self, command: &Command) -> Result<Reply, Refused> {
        lock(&self.model).apply(command)
    }

    /// Every element reaches this status.
    pub fn all_report(&self, status: Status) {
        let reports: Vec<_> = lock(&self.model)
            .elements
            .values()
            .map(|element| {
                // A repeated failure keeps its attempt number.
                let failed_at = if element.status == status { element.failed_at } else { Some(element.attempt) };
                let failed_at = failed_at.filter(|_| status.is_failed());
                (
                    element.instance,
                    ElementReport {
                        element: element.number,
                        status,
                        message: String::new(),
                        failed_at,
                        recovery_state: None,
                    },
                )
            })
            .collect();
        for (instance, report) in reports {
            let elements = vec![report];
            let command = Command::ReportElements { instance, incarnation: 1, elements, at_ms: THEN };
            assert_eq!(self.apply(&command), Ok(Reply::Reported { refused: Vec::new() }));
        }
    }

    pub fn report(&self, instance: u32, element: u64, status: Status, message: &str) {
        let failed_at = status.is_failed().then(|| lock(&self.model).elements[&element].attempt);
        let elements =
            vec![ElementReport { element, status, message: message.to_owned(), failed_at, recovery_state: None }];
        let command = Command::ReportElements { instance, incarnation: 1, elements, at_ms: THEN };
        assert_eq!(self.apply(&command), Ok(Reply::Reported { refused: Vec::new() }));
    }

    /// Makes an instance unreachable, as detected one second ago.
    pub fn lose(&self, instance: u32) {
        let lost = Unreachable { reason: "connection refused".to_owned(), since_ms: NOW - 1000 };
        lock(&self.live).unreachable.insert(instance, lost);
    }

    fn check_injected_error(&self) -> Result<(), PortError> {
        lock(&self.injected_error).clone().map_or(Ok(()), Err)
    }
}

/// Features that need other processes are tested with real grids.
fn no_peers_error() -> PortError {
    PortError::Failed("there are no other processes".to_owned())
}

#[quorate_async_trait::async_trait]
impl Port for Group {
    async fn connect(
        &self,
        endpoint: tonic::transport::Endpoint,
        _: &str,
    ) -> Result<tonic::transport::Channel, tonic::transport::Error> {
        endpoint.connect().await
    }

    fn accepts_credential(&self, credential: &quorate_management::model::keys::Credential) -> bool {
        unreachable!("the service is not behind its guard here: {credential:?}");
    }

    async fn audit(&self, entry: &str) {
        unreachable!("the service is not behind its guard here: {entry}");
    }

    async fn read(&self) -> Result<Arc<Model>, PortError> {
        self.check_injected_error()?;
        let next = lock(&self.script).pop();
        if let Some(status) = next {
            self.all_report(status);
        }
        Ok(Arc::new(lock(&self.model).clone()))
    }

    async fn propose(&self, command: Command) -> Result<Result<Reply, Refused>, PortError> {
        self.check_injected_error()?;
        Ok(self.apply(&command))
    }

    fn last_known(&self) -> Option<Arc<Model>> {
        Some(Arc::new(lock(&self.model).clone()))
    }

    fn local_model(&self) -> Result<Arc<Model>, PortError> {
        Ok(Arc::new(lock(&self.model).clone()))
    }

    async fn check_configurations(&self, _: &Model) -> pb::ConfigCheckReply {
        unreachable!("the instances have no files here");
    }

    fn live(&self) -> LiveView {
        let mut live = lock(&self.live).clone();
        live.now_ms = NOW;
        live.active = Some(1);
        live.acknowledged_sequence = lock(&self.received_sequence).unwrap_or(u64::MAX);
        let model = lock(&self.model);
        for database in model.databases.values() {
            for set in &database.sets {
                live.leaders.insert((database.number, set.id), set.preferred_leader);
            }
        }
        live
    }

    fn now_ms(&self) -> Millis {
        NOW
    }

    async fn create_grid(&self, name: String, k: u32) -> Result<Arc<Model>, PortError> {
        let instances = (1..=3).map(spec).collect();
        let command = Command::CreateGrid { uuid: Uuid::from_u128(7), name, k, instances, level: 1, at_ms: THEN };
        self.apply(&command).map_err(PortError::Refused)?;
        for instance in 1..=3 {
            let up = Command::InstanceUp { instance, incarnation: 1, start: None, at_ms: THEN };
            self.apply(&up).map_err(PortError::Refused)?;
        }
        Ok(Arc::new(lock(&self.model).clone()))
    }

    async fn orphans(&self, _: &Database, _: bool) -> Result<Vec<pb::Orphans>, String> {
        Err(no_peers_error().to_string())
    }

    async fn slot_owners(&self, _: &Database, _: u32) -> Result<Vec<u32>, String> {
        Err(no_peers_error().to_string())
    }

    async fn count_rows(&self, _: &Database, _: u32) -> Result<Vec<pb::TableRows>, String> {
        Err(no_peers_error().to_string())
    }

    async fn contents(&self, _: &Database, _: &LossScope) -> Result<SetContents, String> {
        Err(no_peers_error().to_string())
    }

    fn progress(&self, _: &Database) -> Option<quorate_management::model::distribution::Progress> {
        None
    }

    fn instance(&self) -> u32 {
        1
    }

    async fn poll_peers(&self) -> Result<PeerPoll, PortError> {
        Err(no_peers_error())
    }

    async fn transfer_leadership(&self, _member: u64) -> Result<(), PortError> {
        Err(no_peers_error())
    }

    async fn begin_generation(&self, _newest: Position) -> Result<(), PortError> {
        Err(no_peers_error())
    }

    /// Instance 1 has three sessions, 2 does not respond, and 3 has none. Each reports the recorded state of its
    /// elements.
    async fn query_instance(&self, instance: u32, request: InstanceRequest) -> Result<InstanceResponse, String> {
        match (instance, request) {
            (2, _) => Err("no answer within 2 s".to_owned()),
            (_, InstanceRequest::SessionsOfRole { .. } | InstanceRequest::Registries { .. }) => {
                Err("only sessions send this".to_owned())
            }
            (1, InstanceRequest::Sessions { .. }) => {
                let session = pb::Connection {
                    process_id: 16,
                    user: "ann".to_owned(),
                    application_name: "psql".to_owned(),
                    client: "10.0.0.9:40000".to_owned(),
                    since_ms: THEN,
                    state: "idle".to_owned(),
                    ..Default::default()
                };
                let working = pb::Connection {
                    process_id: 17,
                    state: "idle in transaction".to_owned(),
                    transaction: "4.17.5".to_owned(),
                    transaction_since_ms: THEN,
                    transaction_id: 700,
                    ..session.clone()
                };
                let waiting = pb::Connection {
                    process_id: 18,
                    state: "active".to_owned(),
                    transaction: "4.18.2".to_owned(),
                    transaction_since_ms: THEN + 1000,
                    transaction_id: 701,
                    ..session.clone()
                };
                Ok(InstanceResponse::Sessions(vec![session, working, waiting]))
            }
            // Set 1 is led by instance 1, and 2 by instance 3, where a transaction of instance 2 is prepared.
            (1, InstanceRequest::Locks { .. }) => {
                let holding = |transaction, holds, waits_for| TransactionLocks {
                    replica_set: 1,
                    transaction,
                    gateway: 1,
                    holds,
                    prepared_ms: None,
                    waits_for,
                };
                Ok(InstanceResponse::Locks(vec![holding(700, true, Vec::new()), holding(701, false, vec![700])]))
            }
            (_, InstanceRequest::Locks { .. }) => {
                let holding = |transaction, gateway, prepared_ms| TransactionLocks {
                    replica_set: 2,
                    transaction,
                    gateway,
                    holds: true,
                    prepared_ms,
                    waits_for: Vec::new(),
                };
                // A transaction that was prepared just now has a session that has moved on, or that began after the
                // sessions were queried.
                let holdings = [holding(700, 1, None), holding(900, 2, Some(1500)), holding(901, 2, Some(20))];
                let waiting_sessions = lock(&self.waiting_sessions);
                let waiting = waiting_sessions.iter().map(|session| TransactionLocks {
                    waits_for: vec![session.transaction_id - 1],
                    ..holding(session.transaction_id, 3, None)
                });
                Ok(InstanceResponse::Locks(holdings.into_iter().chain(waiting).collect()))
            }
            (_, InstanceRequest::Sessions { .. }) => {
                Ok(InstanceResponse::Sessions(lock(&self.waiting_sessions).clone()))
            }
            (_, InstanceRequest::EndTransaction { incarnation, process_id, transaction, .. }) => {
                let delay = *lock(&self.termination_delay);
                tokio::time::sleep(delay).await;
                Ok(InstanceResponse::Ended((instance, incarnation, process_id, transaction) == (1, 4, 17, 5)))
            }
            (_, InstanceRequest::Stop { .. } | InstanceRequest::Failovers | InstanceRequest::Configuration) => {
                Err(no_peers_error().to_string())
            }
            (_, InstanceRequest::SlotSizes { .. }) => Ok(InstanceResponse::SlotSizes(Vec::new())),
            (_, InstanceRequest::SurvivingCopies { .. }) => {
                let model = lock(&self.model);
                let hosted = model.elements.values().filter(|element| element.instance == instance);
                let remains =
                    hosted.map(|copy| SurvivingCopy { element: copy.number, last: (3, 121), ..Default::default() });
                Ok(InstanceResponse::SurvivingCopies(remains.collect()))
            }
            (_, InstanceRequest::Elements { .. }) => {
                let model = lock(&self.model);
                let hosted = model.elements.values().filter(|element| element.instance == instance);
                let details = hosted.map(|element| pb::ElementDetails {
                    number: element.number,
                    reported: element.status.as_str().to_owned(),
                    role: if element.number == 1 { "leader" } else { "follower" }.to_owned(),
                    term: 3,
                    applied: 120,
                    last: 121,
                    prepared: u32::from(element.number == 1),
                    prepared_ms: 61_000,
                    staged: 0,
                    bytes: 5 << 20,
                    ..Default::default()
                });
                Ok(InstanceResponse::Elements(details.collect()))
            }
        }
    }

    async fn sessions(&self, _database: &str) -> Result<u32, PortError> {
        Ok(*lock(&self.sessions))
    }

    async fn verify(
        &self,
        _model: &Model,
        database: &Database,
        _request: &pb::DbVerifyRequest,
        report: ReportProgress<'_>,
    ) -> Result<Vec<SetHashes>, PortError> {
        report(0.25);
        drop(self.hashing.lock().await);
        let changed = lock(&self.hashes);
        let sets = database.sets.iter().map(|set| SetHashes {
            set: set.id,
            index: 40 + u64::from(set.id),
            hashes: set
                .members
                .iter()
                .map(|member| (*member, changed.get(member).cloned().unwrap_or_else(|| Ok(format!("{:016x}", set.id)))))
                .collect(),
            message: String::new(),
            resumed_rows: 0,
        });
        Ok(sets.collect())
    }

    async fn advise(&self, _: &Database, _: Option<std::num::NonZeroU16>) -> Result<pb::DbAdviseReply, String> {
        Ok(pb::DbAdviseReply::default())
    }

    async fn verify_indexes(
        &self,
        _database: &Database,
        _: ReportProgress<'_>,
    ) -> Result<Vec<pb::IndexVerification>, String> {
        Ok(lock(&self.indexes).clone())
    }
}

pub fn spec(number: u32) -> InstanceSpec {
    InstanceSpec {
        host: format!("host{number}"),
        name: "instance1".to_owned(),
        identity: Uuid::from_u128(u128::from(number)),
        sql_address: format!("10.0.0.{number}:7500"),
        peer_address: format!("10.0.0.{number}:7510"),
        data_space_group: None,
        data: true,
        management: true,
        single_host: false,
    }
}

/// A served management group and its address.
pub struct Grid {
    pub group: Arc<Group>,
    pub at: String,
    pub runtime: tokio::runtime::Runtime,
}

impl Grid {
    /// Without a grid yet.
    pub fn uncreated() -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let group = Arc::new(Group::default());
        let at = runtime.block_on(serve(&group));
        Self { group, at: at.to_string(), runtime }
    }

    /// Three instances, k = 3.
    pub fn created() -> Self {
        let grid = Self::uncreated();
        assert_eq!(grid.run("gridCreate grid1 -k 3").code, 0);
        grid
    }

    /// With `database1`, three replica sets, open.
    pub fn open() -> Self {
        let grid = Self::created();
        assert_eq!(grid.run("dbCreate database1 -replica-sets 3").code, 0);
        grid.group.all_report(Status::Loaded);
        assert_eq!(grid.run("dbOpen database1").code, 0);
        grid.group.all_report(Status::Opened);
        grid
    }

    pub fn run(&self, line: &str) -> Ended {
        run(&format!("--at {} {line}", self.at))
    }
}

pub async fn serve(group: &Arc<Group>) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let service = AdminServer::new(AdminService::new(group.clone()));
    let serving =
        tonic::transport::Server::builder().add_service(service).serve_with_incoming(TcpListenerStream::new(listener));
    tokio::spawn(serving);
    address
}

#[derive(Debug)]
pub struct Ended {
    pub code: i32,
    pub out: String,
    pub err: String,
}

fn process(line: &str) -> Process {
    let mut process = Process::new(env!("CARGO_BIN_EXE_quorate-admin"));
    process.args(line.split_whitespace()).env("TZ", "America/Los_Angeles").env_remove("QUORATE_AT");
    process
}

/// Starts the tool; its output is for the caller to read.
pub fn start(line: &str) -> std::process::Child {
    process(line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the tool can be run")
}

pub fn run(line: &str) -> Ended {
    let output: Output = process(line).output().expect("the tool can be run");
    Ended {
        code: output.status.code().expect("it was not killed"),
        out: String::from_utf8(output.stdout).expect("text"),
        err: String::from_utf8(output.stderr).expect("text"),
    }
}

#[quorate_async_trait::async_trait]
impl BackupPort for Group {
    async fn epochs(&self, _: &Database) -> Result<pb::DbEpochsReply, String> {
        Err(no_peers_error().to_string())
    }

    async fn probe(&self, _: &BackupLocation, _: bool) -> Result<(), String> {
        Err(no_peers_error().to_string())
    }

    async fn stored(&self, _: &BackupLocation, _: Depth) -> Result<Vec<BackupRun>, String> {
        Err(no_peers_error().to_string())
    }

    async fn origin(&self, _: &BackupLocation, _: &str) -> Result<quorate_management::model::backup::Origin, String> {
        Err(no_peers_error().to_string())
    }

    async fn full_backup_bytes(&self, _: &BackupLocation, _: &str, _: &[String]) -> Result<u64, String> {
        Err(no_peers_error().to_string())
    }

    async fn restored_tables(
        &self,
        _: &BackupLocation,
        _: &str,
        _: &[String],
    ) -> Result<(Vec<String>, Vec<String>), String> {
        Err(no_peers_error().to_string())
    }

    async fn description(
        &self,
        _: &BackupLocation,
    ) -> Result<Option<quorate_management::model::descriptor::GridDescriptor>, String> {
        Err(no_peers_error().to_string())
    }

    async fn folders(&self, _: &str) -> Result<Vec<String>, String> {
        Err(no_peers_error().to_string())
    }

    async fn delete(
        &self,
        _: &BackupLocation,
        _: Option<&[String]>,
        _: Option<Millis>,
        _: bool,
    ) -> Result<Vec<pb::StoredBackup>, String> {
        Err(no_peers_error().to_string())
    }

    async fn unshipped_rows(&self, _: &Model, _: &Database, _: &[u8]) -> Result<pb::DbStandbyReply, String> {
        Err(no_peers_error().to_string())
    }

    fn job_progress(&self, _: u64) -> Option<quorate_management::model::backup::Progress> {
        None
    }
}
