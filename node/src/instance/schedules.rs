//! The task that starts scheduled backups while this instance is the active manager.

use std::sync::Arc;

use quorate_management::service::AdminService;
use quorate_platform::{OnPanic, Tasks};

use super::port::OperatorPort;

pub(super) fn start(tasks: &Tasks, port: Arc<OperatorPort>) {
    let tick = |_: &_| quorate_raft::aligned_tick(quorate_raft::IDLE_TICK);
    tasks.every(
        "backup_schedules",
        OnPanic::EndTask,
        (AdminService::new(port.clone()), port),
        tick,
        |(service, port)| {
            Box::pin(async {
                let active = port.running.borrow().as_ref().and_then(|running| running.management.active_member());
                let Some(active) = active else { return Ok(()) };
                service.start_scheduled_backups(&active.last_known()).await
            })
        },
    );
}
