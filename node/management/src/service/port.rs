//! The traits through which the service reaches the Raft group, other instances and backup locations.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

use quorate_async_trait::async_trait;
use quorate_proto::admin as pb;
use thiserror::Error;
use tonic::transport::{Channel, Endpoint};

use super::live::LiveView;
use super::messages::{InstanceRequest, InstanceResponse};
use super::peer_poll::PeerPoll;
use crate::commands::{Command, Refused, Reply};
use crate::model::backup::{BackupLocation, Origin, Progress};
use crate::model::backup_identity::DatabaseIdentity;
use crate::model::descriptor::GridDescriptor;
use crate::model::distribution;
use crate::model::generation::Position;
use crate::model::{Database, ElementNumber, InstanceNumber, Millis, Model, SetId};

/// Receives the estimated fraction of some work that is done.
pub type ReportProgress<'a> = &'a (dyn Fn(f64) + Sync);

/// Why a request to the management group failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PortError {
    /// Another instance is the active manager. Nothing was proposed.
    #[error("another management instance is active")]
    NotActive {
        /// Its address for operators, if one is known.
        active: Option<String>,
    },
    /// Nothing was proposed, because no majority responds. Contains details such as the missing instances; may be
    /// empty.
    #[error("{0}")]
    NoMajority(String),
    /// A command was proposed, and its outcome is unknown.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// A refusal that was found before anything was proposed.
    #[error("{0}")]
    Refused(#[from] Refused),
    /// Any other failure. Nothing was decided.
    #[error("{0}")]
    Failed(String),
}

/// Hashes of a replica set's elements at one position of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetHashes {
    /// The set.
    pub set: SetId,
    /// The position; 0 when none could be agreed on.
    pub index: u64,
    /// Each element's hash in hexadecimal, or why there is none.
    pub hashes: BTreeMap<ElementNumber, Result<String, String>>,
    /// Why the set could not be compared; empty when it was.
    pub message: String,
    /// The number of first rows that the hashes leave out, because an interrupted verification has compared them.
    pub resumed_rows: u64,
}

/// The replica sets that remain after a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossScope {
    /// An available set, in which the catalog is read.
    pub source: SetId,
    /// The sets that keep their data.
    pub kept: Vec<SetId>,
    /// The available sets in which the bounds of sequences are read.
    pub bounds_in: Vec<SetId>,
}

/// The objects that depend on the lost replica sets. Each list is ordered by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetContents {
    /// The tables whose home is in a lost set.
    pub whole_tables: Vec<String>,
    /// The tables that have a share of their rows in the lost sets.
    pub hashed_tables: Vec<String>,
    /// The tables that are being moved or rewritten into a lost set. Their writers write there too.
    pub moving_tables: Vec<String>,
    /// The sequences whose counters are in a lost set, and for which no bound was found.
    pub unbounded_sequences: Vec<String>,
    /// The valid replication slots. The loss of any set ends them all.
    pub replication_slots: Vec<String>,
}

impl SetContents {
    pub(super) fn has_no_tables(&self) -> bool {
        self.whole_tables.is_empty() && self.hashed_tables.is_empty()
    }
}

/// A running management group, as the service sees it. Implemented by the server.
#[async_trait]
pub trait Port: BackupPort + 'static {
    /// The newest state, after a quorum check that this instance still leads the group.
    async fn read(&self) -> Result<Arc<Model>, PortError>;

    /// Proposes a command and waits until it is applied here.
    async fn propose(&self, command: Command) -> Result<Result<Reply, Refused>, PortError>;

    /// The newest locally known state, without a quorum check. `None` if there is none.
    fn last_known(&self) -> Option<Arc<Model>>;

    /// The same, or else the model from this instance's desired state, which has no events.
    fn local_model(&self) -> Result<Arc<Model>, PortError>;

    /// Validates the configurations of all instances, individually and together.
    async fn check_configurations(&self, model: &Model) -> pb::ConfigCheckReply;

    /// The current observations of this instance.
    fn live(&self) -> LiveView;

    /// Milliseconds since 1970-01-01 UTC.
    fn now_ms(&self) -> Millis;

    /// Creates the grid: collects the instances that are waiting to join one, bootstraps the management group and
    /// proposes [`Command::CreateGrid`]. Fails if this instance is already in a grid.
    async fn create_grid(&self, name: String, k: u32) -> Result<Arc<Model>, PortError>;

    /// The number of this instance; 0 before it is in a grid.
    fn instance(&self) -> InstanceNumber;

    /// Polls all instances for their management state, and adopts the newest state that any has.
    async fn poll_peers(&self) -> Result<PeerPoll, PortError>;

    /// Transfers leadership to this member of the management group, and waits until it is active.
    async fn transfer_leadership(&self, member: u64) -> Result<(), PortError>;

    /// Begins the generation after that of `newest`, from a state that is no older, and waits until this instance is
    /// active in it.
    async fn begin_generation(&self, newest: Position) -> Result<(), PortError>;

    /// Queries an instance for its local state.
    async fn query_instance(
        &self,
        instance: InstanceNumber,
        request: InstanceRequest,
    ) -> Result<InstanceResponse, String>;

    /// The number of a database's sessions on all running instances, once each has reported its count.
    async fn sessions(&self, database: &str) -> Result<u32, PortError>;

    /// Compares all replicas of a database.
    async fn verify(
        &self,
        model: &Model,
        database: &Database,
        request: &pb::DbVerifyRequest,
        report: ReportProgress<'_>,
    ) -> Result<Vec<SetHashes>, PortError>;

    /// Compares the indexes of a database with their tables, or says why it cannot.
    async fn verify_indexes(
        &self,
        database: &Database,
        report: ReportProgress<'_>,
    ) -> Result<Vec<pb::IndexVerification>, String>;

    /// The placement advisor's proposals, for the database's replica sets or for this number of them. The reply lacks
    /// its name and time.
    async fn advise(&self, database: &Database, sets: Option<NonZeroU16>) -> Result<pb::DbAdviseReply, String>;

    /// The child rows without parents, by foreign key; they are deleted on request.
    async fn orphans(&self, database: &Database, delete: bool) -> Result<Vec<pb::Orphans>, String>;

    /// The set of each slot according to the stored map, which is read in an available set.
    async fn slot_owners(&self, database: &Database, set: SetId) -> Result<Vec<SetId>, String>;

    /// Counts the rows of each hashed table that an available set owns, within a few seconds.
    async fn count_rows(&self, database: &Database, set: SetId) -> Result<Vec<pb::TableRows>, String>;

    /// The tables and sequences that depend on the replica sets which `scope` does not keep.
    async fn contents(&self, database: &Database, scope: &LossScope) -> Result<SetContents, String>;

    /// This instance's progress towards the database's goal.
    fn progress(&self, database: &Database) -> Option<distribution::Progress>;

    /// Connects to the service of another instance, `HOST:PORT`.
    async fn connect(&self, endpoint: Endpoint, address: &str) -> Result<Channel, tonic::transport::Error>;

    /// [`Model::accepts_credential`], using the newest local model.
    fn accepts_credential(&self, credential: &crate::model::keys::Credential) -> bool;

    /// Adds a line to the audit log, and waits a limited time for the disk.
    async fn audit(&self, entry: &str);
}

/// Which backups of a folder are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Only the latest, which takes few requests.
    Latest,
    /// All.
    All,
}

/// Consecutive backups of one database.
#[derive(Clone, Debug)]
pub struct BackupRun {
    /// `None` if the manifest is damaged or needs another key.
    pub identity: Option<DatabaseIdentity>,
    /// The oldest first.
    pub backups: Vec<pb::StoredBackup>,
}

/// The service's access to epochs and backups. Errors are for operators.
#[async_trait]
pub trait BackupPort: Send + Sync {
    /// The epochs of a database that is loaded.
    async fn epochs(&self, database: &Database) -> Result<pb::DbEpochsReply, String>;

    /// Finds out whether backups can be written to a place, and deleted if `must_delete`.
    async fn probe(&self, place: &BackupLocation, must_delete: bool) -> Result<(), String>;

    /// The backups at a place, the oldest first.
    async fn stored(&self, place: &BackupLocation, depth: Depth) -> Result<Vec<BackupRun>, String>;

    /// Reads the manifest of a backup.
    async fn origin(&self, place: &BackupLocation, backup: &str) -> Result<Origin, String>;

    /// The compressed size of the full backup with which the chain of a backup begins. If `tables` are named, a low
    /// estimate of their part of it, which reads a sample of the backup.
    async fn full_backup_bytes(&self, place: &BackupLocation, backup: &str, tables: &[String]) -> Result<u64, String>;

    /// The tables that a restore of those with these names from a backup includes, and the partial ones among them.
    /// Fails if one does not exist.
    async fn restored_tables(
        &self,
        place: &BackupLocation,
        backup: &str,
        names: &[String],
    ) -> Result<(Vec<String>, Vec<String>), String>;

    /// The description of the grid that is stored at a place.
    async fn description(&self, place: &BackupLocation) -> Result<Option<GridDescriptor>, String>;

    /// The names of the folders at a location.
    async fn folders(&self, location: &str) -> Result<Vec<String>, String>;

    /// Deletes the backups before a time, or all, and returns them. `only` limits it to the backups with these names.
    async fn delete(
        &self,
        place: &BackupLocation,
        only: Option<&[String]>,
        before: Option<Millis>,
        is_dry_run: bool,
    ) -> Result<Vec<pb::StoredBackup>, String>;

    /// A page of the rows that a superseded primary has changed since the backup that its successor continues.
    async fn unshipped_rows(
        &self,
        model: &Model,
        database: &Database,
        cursor: &[u8],
    ) -> Result<pb::DbStandbyReply, String>;

    /// This instance's progress on a job.
    fn job_progress(&self, run: u64) -> Option<Progress>;
}
