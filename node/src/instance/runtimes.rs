//! The two runtimes that an instance starts beside the caller's, which serves SQL and operators.
//!
//! Consensus (Raft, peers, apply) has its own, so that a scan cannot depose a leader. Long queries have one of a lower
//! priority, so that they do not delay short ones. In a simulation all three are the caller's.

use std::time::Duration;

use anyhow::Context as _;
use tokio::runtime::{Builder, Handle, Runtime};

use super::watchdog;

/// How long the remaining tasks of a runtime may take to end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Runtimes {
    pub consensus: Handle,
    pub background: Handle,
    /// In the order in which they are shut down.
    owned: Vec<Runtime>,
}

impl Runtimes {
    /// Starts the runtimes, and the watchdog of the caller's.
    pub(super) fn start() -> anyhow::Result<Runtimes> {
        let serving = Handle::current();
        if quorate_platform::is_simulated() {
            return Ok(Runtimes { consensus: serving.clone(), background: serving, owned: Vec::new() });
        }
        // Half of the cores: a group's tasks wake each other constantly, which is cheapest within a thread. One thread
        // is enough, because a long apply is offloaded (`Element::apply`).
        let consensus = Builder::new_multi_thread()
            .worker_threads((quorate_platform::cores() / 2).clamp(1, 8))
            .thread_name("consensus")
            .enable_all()
            .build()
            .context("start the runtime of consensus")?;
        let background = Builder::new_multi_thread()
            .thread_name("background")
            .thread_stack_size(quorate_sql::parse::depth::THREAD_STACK)
            .on_thread_start(quorate_budget::lower_priority)
            .enable_all()
            .build()
            .context("start the runtime of long queries")?;
        consensus.spawn(watchdog::watch(serving));
        Ok(Runtimes {
            consensus: consensus.handle().clone(),
            background: background.handle().clone(),
            owned: vec![background, consensus],
        })
    }

    /// Waits for their tasks: one that still used the log while the process exits would crash it.
    pub(super) async fn shut_down(self) -> anyhow::Result<()> {
        let shut_down = move || self.owned.into_iter().for_each(|runtime| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
        quorate_platform::spawn_blocking(shut_down).await.context("end the runtimes")
    }
}
