//! Layer 4: the operators' gRPC service and the status reports.
//!
//! This is the only layer that does I/O, all of it through the [`Port`] trait, which the server implements.

mod access;
mod admin;
mod backup;
mod backup_lookup;
mod backup_schedule;
mod caller;
mod calls;
mod contents;
mod disk_space;
mod distribution;
pub mod examine;
pub mod failovers;
mod gaps;
mod guard;
pub mod instance_query;
mod live;
mod loss;
mod managers;
mod map_summary;
pub mod messages;
pub mod peer_poll;
mod port;
mod rebuild;
mod refusal;
mod restore;
mod standby;
pub mod status;
mod stop;
mod switch;
mod topology;
pub mod upgrade;
mod verification;
mod verify_progress;
mod versions;

pub use admin::{ACTIVE_TIMEOUT, AdminService};
pub use caller::{AccessLevel, Caller};
pub use guard::AuthorizedService;
pub use live::{LiveView, SILENT, SlotReport, Unreachable};
pub use port::{BackupPort, BackupRun, Depth, LossScope, Port, PortError, ReportProgress, SetContents, SetHashes};
pub use rebuild::Rebuilder;
