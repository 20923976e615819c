//! Signals that an instance and a supervisor ignore.
//!
//! Operators send SIGHUP to make a server reload its configuration, and log rotation tools send it or SIGUSR1 or
//! SIGUSR2. Their default action ends the process without a message, and systemd does not restart it after SIGHUP.

use anyhow::Context as _;
use tokio::signal::unix::{SignalKind, signal};

/// Logs `kind` and otherwise ignores it from now on. Must be called within a runtime.
///
/// # Errors
/// If the handler cannot be installed.
pub fn ignore(kind: SignalKind, name: &'static str) -> anyhow::Result<()> {
    let mut received = signal(kind).with_context(|| format!("install the handler for {name}"))?;
    tokio::spawn(async move {
        while received.recv().await.is_some() {
            tracing::warn!("received {name} and ignored it: to reload its configuration, send an instance SIGHUP");
        }
    });
    Ok(())
}
