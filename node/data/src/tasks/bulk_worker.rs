//! Serves the steps of index builds, verifications and slot moves that any instance drives.

use std::sync::Arc;
use std::time::Duration;

use quorate_platform::OnPanic;
use quorate_sql::session::{CancelHandle, IndexWorker};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::task::AbortOnDropHandle;

use crate::database::bulk_steps::BulkStep;
use crate::database::gateways::{INDEX_TAG, MOVE_TAG};
use crate::database::state::{Access, DatabaseState};
use crate::sql::database::{Database, internal_session};

/// The interval of checks for abandoned passes of index builds.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the task that serves the steps, each on a core of its own.
pub(super) fn spawn(database: &Arc<DatabaseState>) -> JoinHandle<()> {
    let (requests, own) = (database.bulk_steps.take_receiver(), database.clone());
    database.tasks.spawn("index_build_parts", OnPanic::EndTask, async move {
        let Some(mut requests) = requests else { return };
        let (worker, mut steps) = (Arc::new(IndexWorker::default()), JoinSet::new());
        loop {
            // An idle instance must not wake for this task.
            let is_in_use = !steps.is_empty() || !worker.is_empty();
            tokio::select! {
                biased;
                request = requests.recv() => {
                    let Some(step) = request else { return };
                    steps.spawn(serve_step(step, worker.clone(), own.clone()));
                }
                // A step that has panicked sends no response, so its sender tries again.
                Some(_) = steps.join_next() => {}
                () = tokio::time::sleep(SWEEP_INTERVAL), if is_in_use => {}
            }
            worker.drop_idle_passes();
        }
    })
}

/// Serves a request for as long as its sender waits. An index expression may never yield, so it runs in another task.
async fn serve_step((request, mut respond): BulkStep, worker: Arc<IndexWorker>, database: Arc<DatabaseState>) {
    let cancel = CancelOnDrop(CancelHandle::default());
    let work = async move {
        match request.split_first()? {
            (&INDEX_TAG, request) => worker.serve(request, &|| internal_session(&database, Access::Open)).await,
            (&MOVE_TAG, request) => Database::with_tasks(database, Vec::new()).serve_move_step(request).await,
            _ => None,
        }
    };
    let work = AbortOnDropHandle::new(tokio::spawn(cancel.0.clone().run_cancellable(work)));
    tokio::select! {
        biased;
        response = work => drop(respond.send(response.ok().flatten())),
        () = respond.closed() => {}
    }
}

struct CancelOnDrop(CancelHandle);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
