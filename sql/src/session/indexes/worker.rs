//! Runs passes of [divided index builds](super::parts), and scans of verifications, for sessions on any gateway.
//!
//! A pass works only while a request for it is being served. A build that is cancelled, or whose session dies,
//! therefore stops after the current request without any message, and its idle passes are dropped later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::pass::{Pass, Role};
use super::requests::{PassSpec, Request, Response};
use crate::error::Error;
use crate::exec::maintenance::index_build::EntryBatch;
use crate::exec::maintenance::verify::DigestScan;
use crate::pushdown_plan::encode_error;
use crate::session::Session;
use crate::storage::{AsOfTarget, HistoricalSnapshot, Placement};

/// A request is answered after this much work.
const WORK_TIME: Duration = Duration::from_millis(500);
/// A pass without a request for this long is dropped, with its snapshot and its temporary file.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// The passes of one database that wait for their next request at this gateway.
#[derive(Default)]
pub struct IndexWorker {
    /// By the id and number of that request.
    idle: Mutex<BTreeMap<(u64, u64), (SharedPass, Instant)>>,
    /// The epoch of the last verification request, and its time. Opening an epoch may read its whole catalog.
    verified: Mutex<Option<(Arc<dyn HistoricalSnapshot>, Instant)>>,
}

/// Several readers deliver to a loader at once.
type SharedPass = Arc<futures::lock::Mutex<RunningPass>>;

struct RunningPass {
    pass: Pass,
    session: Session,
}

type NewSession<'a> = &'a (dyn Fn() -> Result<Session, Error> + Sync);

impl IndexWorker {
    /// Serves a request of [`Gateways::request_index_step`](crate::storage::Gateways::request_index_step). `None` if it
    /// is malformed. The work runs in internal sessions from `new_session`.
    pub fn serve<'a>(&'a self, request: &'a [u8], new_session: NewSession<'a>) -> BoxFuture<'a, Option<Bytes>> {
        Box::pin(async move {
            let response = match postcard::from_bytes(request).ok()? {
                Request::Step { id, number, spec } => self.step((id, number), spec, new_session).await,
                Request::Deliver(id, batch) => self.deliver(id, batch).await,
                Request::Digest(epoch, scan) => self.digest(epoch, &scan, new_session).await,
                Request::KeepAlive(id) => {
                    self.idle.lock().range_mut((id, 0)..=(id, u64::MAX)).for_each(|(_, pass)| pass.1 = Instant::now());
                    Ok(Response::Done)
                }
            };
            let response = response.unwrap_or_else(|error| Response::Failed(encode_error(&error)));
            postcard::to_vec(&response).ok().map(Bytes::from)
        })
    }

    /// Drops the passes that have been abandoned, and an epoch that is no longer verified.
    pub fn drop_idle_passes(&self) {
        let expired = Vec::from_iter(self.idle.lock().extract_if(.., |_, (_, since)| since.elapsed() >= IDLE_TIME_MAX));
        drop(expired);
        self.verified.lock().take_if(|(_, since)| since.elapsed() >= 4 * WORK_TIME);
    }

    /// Whether there is nothing left to drop.
    pub fn is_empty(&self) -> bool {
        self.idle.lock().is_empty() && self.verified.lock().is_none()
    }

    async fn step(
        &self,
        (id, number): (u64, u64),
        spec: Option<PassSpec>,
        new_session: NewSession<'_>,
    ) -> Result<Response, Error> {
        let begins_loader = spec.as_ref().is_some_and(|spec| matches!(spec.role, Role::Loader));
        let running = match spec {
            Some(PassSpec { build, part, role, runs_max }) => {
                let session = new_session()?;
                let context = session.internal_context();
                let pass = Pass::begin(&build, Some(part), role, runs_max, &context).await?;
                pass.map(|pass| SharedPass::new(RunningPass { pass, session }.into()))
            }
            None => self.idle.lock().remove(&(id, number)).map(|(running, _)| running),
        };
        let Some(running) = running else { return Ok(Response::Unavailable) };
        let response = match begins_loader {
            true => Response::Worked { rows_to_lock: Vec::new(), rows_done: 0, end: None },
            false => running.lock().await.work().await?,
        };
        if matches!(response, Response::Worked { end: None, .. }) {
            self.idle.lock().insert((id, number + 1), (running, Instant::now()));
        }
        Ok(response)
    }

    async fn digest(&self, epoch: u64, scan: &DigestScan, new_session: NewSession<'_>) -> Result<Response, Error> {
        let session = new_session()?;
        let context = session.internal_context();
        let cached = self.verified.lock().clone().filter(|(snapshot, _)| snapshot.epoch() == epoch);
        let snapshot = match cached {
            Some((snapshot, _)) => snapshot,
            None => context.database.history().historical_snapshot(AsOfTarget::Epoch(epoch)).await?,
        };
        *self.verified.lock() = Some((snapshot.clone(), Instant::now()));
        scan.advance_at(&*snapshot, Instant::now() + WORK_TIME, &context).await.map(Response::Digested)
    }

    async fn deliver(&self, id: u64, batch: EntryBatch) -> Result<Response, Error> {
        // A loader receives entries between its first request and its second.
        let loader = self.idle.lock().get_mut(&(id, 1)).map(|(loader, since)| {
            *since = Instant::now();
            loader.clone()
        });
        let Some(loader) = loader else { return Ok(Response::Unavailable) };
        let is_full = loader.lock().await.pass.receive(batch).await?;
        Ok(is_full.map_or(Response::Unavailable, |is_full| Response::Delivered { is_full }))
    }
}

impl RunningPass {
    async fn work(&mut self) -> Result<Response, Error> {
        let (database, timer) = (self.session.database.clone(), self.session.environment.timer.clone());
        let began = Instant::now();
        let step = loop {
            let step = self.pass.step(&*database, &*timer).await?;
            if step.end.is_some() || !step.rows_to_lock.is_empty() || began.elapsed() >= WORK_TIME {
                break step;
            }
        };
        let with_slot = |(placement, key)| match placement {
            Placement::Slot(slot) => Ok((slot, key)),
            _ => Err(Error::internal("a row of a divided build has no slot")),
        };
        let rows_to_lock = step.rows_to_lock.into_iter().map(with_slot).collect::<Result<_, _>>()?;
        Ok(Response::Worked { rows_to_lock, rows_done: step.rows_done, end: step.end })
    }
}
