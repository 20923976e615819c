//! Feature levels, and the level at which each feature begins.
//!
//! A feature level names a set of on-disk and wire formats. The grid works at one level, and a binary supports every
//! level up to its newest. During a rolling upgrade all instances use the grid's level, so a downgrade is possible
//! until an operator finalizes the upgrade.
//!
//! The level of a released feature never changes. SQL types, functions and corrected results record their levels with
//! their declarations.

/// The number of a feature level, from 1.
pub type FeatureLevel = u32;

/// The level of release 0.1, whose binaries and files name no level.
pub const FIRST_LEVEL: FeatureLevel = 1;

/// The highest level that this version supports. Gate on a [`Feature`], never on this constant: a grid keeps its level,
/// with all its features, until its upgrade is finalized.
pub const NEWEST_LEVEL: FeatureLevel = 5;

macro_rules! features {
    ($($(#[$doc:meta])* $name:ident = $level:literal,)*) => {
        /// A format or behavior that binaries of lower levels do not understand.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $name,)*
        }

        impl Feature {
            /// The lowest level at which a grid may use the feature.
            pub const fn level(self) -> FeatureLevel {
                match self {
                    $(Self::$name => $level,)*
                }
            }
        }

        $(const _: () = assert!(FIRST_LEVEL < $level && $level <= NEWEST_LEVEL);)*
    };
}

features! {
    /// Secondary indexes, constraints and sequences.
    Indexes = 2,
    /// Isolation levels below SERIALIZABLE, their lock queues, and a default level for a database.
    IsolationLevels = 2,
    /// Epochs, and with them durability 0 and the retention of history.
    Epochs = 2,
    /// Backups and restores of one database.
    Backups = 2,
    /// Roles and passwords.
    Roles = 2,
    /// Recorded key fingerprints, and their revocation.
    CertificateRevocation = 2,
    /// Changes of the managers, and desired states that carry the model.
    ManagementGenerations = 2,
    /// Adding, removing, moving and balancing instances; witnesses; pinned leaders.
    TopologyChanges = 2,
    /// Changes of the replica sets of a database.
    Redistribution = 2,
    /// Eviction and revival of replica sets, and the transaction outcomes that are kept for them.
    ReplicaSetLoss = 2,
    /// An instance's start, disk shortage and supervisor in the model.
    InstanceReports = 2,
    /// Log marks between peers, which expose a stale copy of a data directory.
    LogMarks = 2,
    /// The timestamp with which a leader marks a read as unsettled.
    UnsettledReads = 2,
    /// Staged writes that are installed after their outcome.
    DeferredInstall = 2,

    /// Catalog descriptors, and with them schemas, comments, views, routines, triggers and policies.
    Descriptors = 3,
    /// Reads and locks of several rows in one request.
    BatchedRequests = 3,
    /// Rows of more than 1 MiB, and numbers of more than 38 digits in them.
    LargeRows = 3,
    /// CREATE DATABASE and its relatives, database options, and the CREATEDB attribute.
    SqlDatabases = 3,
    /// Grid descriptions in backups, `gridRestore`, and the options and failures of backup jobs.
    GridBackups = 3,
    /// The history of a database's distribution maps.
    DistributionHistory = 3,
    /// A login to the console is required on the local machine too.
    LocalConsoleLogin = 3,
    /// A replica set accepts writes while a minority of its disks is full.
    ToleratedFullDisks = 3,

    /// The four row lock modes, guards, and the release of locks at a savepoint.
    RowLockModes = 4,
    /// DDL waits for open writers, and READ COMMITTED blocks validate markers instead of catalog rows.
    TableLocks = 4,
    /// Sequences whose values increase across instances, and the database option that selects them.
    OrderedSequences = 4,
    /// Tables that lie whole in one slot, the database option that selects them, and changes of a distribution.
    HomePlacement = 4,
    /// Read snapshots that freeze only some replica sets.
    PartialSnapshots = 4,
    /// `ALTER INDEX … DISTRIBUTE BY`.
    IndexPlacement = 4,
    /// A leader passes its locks to the successor of a leadership transfer.
    LockTransfer = 4,
    /// Gateways report the requests and two-phase commits of each statement.
    StatementRequests = 4,
    /// A continuous grid backup is recorded, and starts a job for each new database.
    ContinuousGridBackups = 4,
    /// A renamed database keeps its backup folder between jobs. Older binaries take a folder's name for the database's.
    StableBackupFolders = 4,
    /// Pinned names for the `RETURN` and `BEGIN ATOMIC` bodies of routines. Older binaries would bind the text alone.
    PinnedBodies = 4,
    /// EXCLUDE constraints.
    ExclusionConstraints = 4,
    /// Privileges that the owner of an object has revoked from itself.
    WithheldPrivileges = 4,
    /// Members of PostgreSQL's predefined roles.
    PredefinedRoles = 4,
    /// Databases whose text search has the stemmers of PostgreSQL 18.
    NewerStemmers = 4,
    /// Publications, replica identities, the REPLICATION attribute, change records and replication slots.
    LogicalReplication = 4,
    /// `COMMENT ON DATABASE`.
    DatabaseComments = 4,
    /// `xmin`: every writer stores a version in its rows.
    RowVersions = 4,
    /// The default collation of a database, and keys that are stored in the order of a collation.
    Collations = 4,
    /// The `jsonpath` methods that convert an item, such as `.integer()`.
    JsonPathConversions = 4,
    /// Triggers that call `tsvector_update_trigger` or `tsvector_update_trigger_column`.
    TextSearchTriggers = 4,
    /// Primary keys and unique constraints WITHOUT OVERLAPS.
    TemporalKeys = 4,
    /// Checks and foreign keys that are NOT ENFORCED.
    UnenforcedConstraints = 4,
    /// The names of NOT NULL constraints.
    NotNullNames = 4,
    /// Grant options, grantors other than the owner, and the MAINTAIN privilege.
    GrantOptions = 4,
    /// User-defined aggregates and operators.
    AggregatesAndOperators = 4,
    /// Foreign keys that reference a partitioned table.
    PartitionedReferences = 4,
    /// Tables that inherit from others, and NO INHERIT checks.
    Inheritance = 4,
    /// Idle Raft groups share one heartbeat for each pair of instances.
    SharedHeartbeats = 4,
    /// The leaders of replica sets upload their own backup chunks.
    ReplicaUploads = 4,
    /// `dbDistribute -slots`.
    SlotMoves = 4,

    /// Sorted files in the log, and indirect versions in the stores. Older binaries can decode neither.
    Ingestion = 5,
    /// The lowest level of a large store is compressed with Zstandard, which older binaries lack.
    ZstandardStores = 5,
    /// New databases spread their tables by size. Older binaries would drop that option from the model.
    SpreadBySize = 5,
    /// A restored database groups its slots as its backup does. Older binaries would assume another first map.
    RestoredSlots = 5,
    /// Instances take steps of builds, moves, restores and verifications, and measure slots. Older binaries know no
    /// such request.
    SharedBulkWork = 5,
    /// Replicas keep the position of `dbVerify`, and hash from there. Older binaries know no such request.
    ResumedVerification = 5,
    /// Replicas run joins. Older binaries know neither the request nor its plan.
    JoinPushdown = 5,
    /// A pushdown plan may follow a mask of slots. Older binaries cannot decode such a plan.
    SlotMasks = 5,
    /// Every gateway reports the progress of its sessions. Older binaries do not answer.
    SessionProgress = 5,
    /// Reads that accept a leader's short lease. Older binaries cannot decode such a request.
    ShortLeases = 5,
    /// A change of a row's key leaves a tombstone beside the old key. Older binaries ask the row's leader instead.
    MoveTombstones = 5,
    /// Every replica set keeps a bound on the values of each sequence. Older binaries would draw values beyond it.
    SequenceBounds = 5,
    /// Transition tables on a partitioned table whose foreign keys have actions. Older binaries would leave them empty.
    CascadeTransitionTables = 5,
    /// Indexes that store ranges under interval keys. Older binaries would write other entries.
    IntervalKeys = 5,
    /// Columns whose byte order says which letters have a case. Older binaries would take it for an ICU collation.
    CaseRules = 5,
    /// Leaders tell whether a key has lost its row since a snapshot. Older binaries do not know the request.
    KeyHistory = 5,
    /// LOCK TABLE in EXCLUSIVE mode keeps out shared row locks. Older binaries do not know that DDL lock.
    ExclusiveTableLocks = 5,
    /// CREATE COLLATION. Older binaries cannot decode its descriptor.
    UserCollations = 5,
    /// `money`, `point`, `xml` and the multirange types. Older binaries cannot decode a descriptor that has one.
    MoreTypes = 5,
    /// LOCK TABLE in SHARE mode admits FOR UPDATE. Older binaries do not know that mode of the leaders' locks.
    TableShares = 5,
    /// CREATE TYPE AS RANGE. Older binaries cannot decode the descriptors of the types and their constructors.
    UserRanges = 5,
    /// The options of a grid. Older binaries would drop them from the model.
    GridOptions = 5,
    /// The CONNECTION LIMIT of a role. Older binaries would drop it, and cannot list a role's sessions.
    RoleConnectionLimits = 5,
    /// The elements of a dead instance are rebuilt automatically. Older binaries cannot decode the commands.
    AutomaticRebuild = 5,
    /// Sessions are listed and signalled across databases. Older binaries do not know the request.
    GridActivity = 5,
    /// Settings of a role that hold in all databases. Older binaries would drop them from the model.
    RoleSettings = 5,
    /// Schedules of grid backups. Older binaries would drop them from the model.
    BackupSchedules = 5,
    /// Scrubs, and the repair of a damaged store in place. Older binaries know neither their requests nor their files.
    DamageRepair = 5,
    /// CREATE CAST. Older binaries cannot decode its descriptor.
    UserCasts = 5,
    /// User-defined text search configurations and dictionaries. Older binaries cannot decode their descriptors.
    UserTextSearch = 5,
    /// Tables of a composite type. Older binaries would let their columns differ from its attributes.
    TypedTables = 5,
    /// Large objects. Older binaries would show and publish their tables, and cannot decode their comments.
    LargeObjects = 5,
    /// Restores of single tables. Older binaries would drop the tables from the job, and restore all.
    TableRestores = 5,
    /// Standby databases, and continuous backups whose chain of increments is never interrupted. Older binaries can
    /// decode neither the commands nor the flags of the distribution map.
    Standbys = 5,
    /// A commit carries the versions that it replaces. Older binaries cannot decode that command.
    ReplacedVersions = 5,
    /// An insert's lock request also checks its foreign keys. Older binaries do not know that request.
    ChecksWithInserts = 5,
}
