//! The data plane of an instance: joins SQL, transactions and Raft.
//!
//! A request flows down through these layers, and a layer uses only the layers below it:
//!
//! | Layer | Responsibility |
//! |---|---|
//! | [`tasks`] | Opens a database; background tasks, backups, restores and slot moves |
//! | [`sql`] | The database as the SQL engine sees it, now or at an epoch |
//! | [`transaction`] | A session's transaction: catalog validation, isolation, reads and writes by slot |
//! | [`database`] | State that a database's sessions share: catalog cache, coordinator, epochs, roles |
//! | [`replica_set`] | Routing to leaders; lifecycle, membership and leadership of the local elements |
//! | [`store`] | One element's store as a Raft state machine, system rows, disk space |
//!
//! The declarations below are in the reverse order, the lowest layer first. `tests/tests/tidy.rs` enforces it.

mod store;

mod replica_set;

mod database;

mod transaction;

mod sql;

mod tasks;

pub use database::gateways::SERVICE as GATEWAY_SERVICE;
pub use database::roles::{Propose, RoleCache};
pub use database::state::SharedState;
pub use replica_set::context::{ElementContext, ElementPaths};
pub use replica_set::elements::{Elements, RouterLookup};
pub use replica_set::router::remote_scan::{SERVICE as SCAN_SERVICE, ScanReceiver};
pub use replica_set::router::{Receiver, Router, SERVICE as LEADER_SERVICE};
pub use sql::builtin::{BuiltinDatabase, list as builtin_databases};
pub use sql::database::Database;
pub use store::disk::{Disk, SpaceLevel};
pub use store::element::{Element, OpenError, TransactionSettings};
pub use store::pushdown::totals as pushdown_totals;
pub use tasks::backup::{BackupSource, RestoreDestination};
pub use tasks::statistics::totals as sampling_totals;
pub use tasks::table_restore::TableSelection;
