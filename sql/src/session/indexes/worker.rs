//! Runs passes of [divided index builds](super::parts) for sessions on any gateway.
//!
//! A pass works only while a request for its next steps is being served. A build that is cancelled, or whose session
//! dies, therefore stops after the current request without any message, and its idle passes are dropped later.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::pass::Pass;
use crate::error::Error;
use crate::exec::Build;
use crate::exec::maintenance::index_build::TablePart;
use crate::pushdown_plan::encode_error;
use crate::session::Session;
use crate::storage::{Gateways, Placement};

/// A request is answered after this much work.
const WORK_TIME: Duration = Duration::from_millis(500);
/// A pass without a request for this long is dropped, with its snapshot and its temporary file.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub(super) struct PassSpec {
    /// Its position is that of the part.
    pub build: Build,
    pub part: TablePart,
    pub runs_max: usize,
}

/// The wire format of a request, from feature level 5 on.
#[derive(Serialize, Deserialize)]
pub(super) struct StepRequest {
    /// Identifies the pass.
    id: u64,
    /// Counts its requests. A repeated one must not be served, because the rows in its first response may be lost.
    number: u64,
    /// Only in the first request.
    spec: Option<PassSpec>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum StepResponse {
    /// As a [`super::pass::PassStep`], with the slot of each row.
    Worked {
        rows_to_lock: Vec<(u16, Bytes)>,
        rows_done: u64,
        end: Option<Option<Bytes>>,
    },
    /// The pass cannot begin, or has been dropped.
    Unavailable,
    Failed(Vec<u8>),
}

impl StepRequest {
    pub(super) fn first(spec: PassSpec) -> StepRequest {
        StepRequest { id: rand::random(), number: 0, spec: Some(spec) }
    }

    pub(super) fn next(&self) -> StepRequest {
        StepRequest { id: self.id, number: self.number + 1, spec: None }
    }

    pub(super) async fn send(&self, gateways: &dyn Gateways, gateway: u32) -> Option<StepResponse> {
        postcard::from_bytes(&gateways.request_build_step(gateway, &postcard::to_allocvec(self).ok()?).await?).ok()
    }
}

/// The passes of one database that wait for their next request at this gateway.
#[derive(Default)]
pub struct BuildWorker {
    /// By the id and number of that request.
    idle: Mutex<BTreeMap<(u64, u64), (RunningPass, Instant)>>,
}

struct RunningPass {
    pass: Pass,
    session: Session,
}

impl BuildWorker {
    /// Serves a request of [`Gateways::request_build_step`]. `None` if it is malformed. Each pass has an internal
    /// session from `new_session`.
    pub fn serve<'a>(
        &'a self,
        request: &'a [u8],
        new_session: &'a (dyn Fn() -> Result<Session, Error> + Sync),
    ) -> BoxFuture<'a, Option<Bytes>> {
        Box::pin(async move {
            let response = self.work(postcard::from_bytes(request).ok()?, new_session).await;
            let response = response.unwrap_or_else(|error| StepResponse::Failed(encode_error(&error)));
            postcard::to_allocvec(&response).ok().map(Bytes::from)
        })
    }

    /// Drops the passes that have been abandoned.
    pub fn drop_idle_passes(&self) {
        let expired = Vec::from_iter(self.idle.lock().extract_if(.., |_, (_, since)| since.elapsed() >= IDLE_TIME_MAX));
        drop(expired);
    }

    /// Whether no pass is waiting.
    pub fn is_empty(&self) -> bool {
        self.idle.lock().is_empty()
    }

    async fn work(
        &self,
        StepRequest { id, number, spec }: StepRequest,
        new_session: &(dyn Fn() -> Result<Session, Error> + Sync),
    ) -> Result<StepResponse, Error> {
        let running = match spec {
            Some(PassSpec { build, part, runs_max }) => {
                let session = new_session()?;
                let context = session.internal_context();
                Pass::begin(&build, Some(part), runs_max, &context).await?.map(|pass| RunningPass { pass, session })
            }
            None => self.idle.lock().remove(&(id, number)).map(|(running, _)| running),
        };
        let Some(mut running) = running else { return Ok(StepResponse::Unavailable) };
        let (database, timer) = (running.session.database.clone(), running.session.environment.timer.clone());
        let began = Instant::now();
        let step = loop {
            let step = running.pass.step(&*database, &*timer).await?;
            if step.end.is_some() || !step.rows_to_lock.is_empty() || began.elapsed() >= WORK_TIME {
                break step;
            }
        };
        let with_slot = |(placement, key)| match placement {
            Placement::Slot(slot) => Ok((slot, key)),
            _ => Err(Error::internal("a row of a hashed table has no slot")),
        };
        let rows_to_lock = step.rows_to_lock.into_iter().map(with_slot).collect::<Result<_, _>>()?;
        if step.end.is_none() {
            self.idle.lock().insert((id, number + 1), (running, Instant::now()));
        }
        Ok(StepResponse::Worked { rows_to_lock, rows_done: step.rows_done, end: step.end })
    }
}
