//! The server: joins consensus, transactions, SQL and management into instances of a grid.
//!
//! - [`cli`]: the command line; [`certificates`]: `quorate cert`; [`init`]: `quorate init`
//! - [`config`]: the configuration keys, re-exported from `quorate-config`
//! - [`instance`]: one instance from its data directory to its listeners; the only place that knows every part
//! - [`management`]: the member of the management group, and reports to the active one
//! - [`demo`]: a whole grid on one machine
//! - [`signals`]: signals that must not end a server
//! - [`metrics`]: the name and help of every metric
//! - [`logging`]: the process's non-blocking log; [`log_filter`]: aliases in `QUORATE_LOG`

pub mod certificates;
pub mod cli;
pub mod demo;
pub mod init;
pub mod instance;
pub mod log_filter;
pub mod logging;
pub mod management;
pub mod metrics;
#[cfg(test)]
mod reference;
pub mod signals;

pub use quorate_config as config;

/// Whether this is the quick build, which is not optimized and has debug assertions.
const IS_QUICK_BUILD: bool = cfg!(debug_assertions);
