//! Lets built-in functions and system tables wait for other instances without holding a thread.
//!
//! Functions and system tables are synchronous code. That code requests a value from other instances through
//! [`StatementContext::awaited`]. The executor may run the code several times. Each run is an *attempt*, and must have
//! no effects besides its requests:
//!
//! ```text
//! attempt → it needs no wait, as with a cached sequence value? → done
//!         → attempt that records its requests and gets placeholders → await them → attempt that gets their results
//! ```
//!
//! Each request is awaited once, however often the attempt is retried.

use std::any::Any;
use std::collections::HashMap;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::StatementContext;
use crate::error::Error;

/// Identifies a request within one attempt.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Request {
    /// The attempt's only call with an effect, such as `nextval()`, an advisory lock or a signal.
    Call,
    SequencePosition(u32),
    TableSample(u32),
    DatabaseOwners,
    Sessions,
    GridSessions,
    Encryption,
    Progress,
    SessionDefaults,
    Locks,
    Statements,
    TableCounters,
    DatabaseCounters,
    PlacementAdvice,
    IndexBuilds,
    Epochs,
    ReplicationSlots,
    Replicas,
}

pub(crate) type Response = Box<dyn Any + Send>;
pub(crate) type Wait = BoxFuture<'static, Result<Response, Error>>;

/// The requests and responses that the retries of an attempt share.
#[derive(Default)]
pub(crate) struct Waits {
    /// `None` for a request that is still `pending`.
    pub responses: HashMap<Request, Option<Response>>,
    pub pending: Vec<(Request, Wait)>,
}

impl StatementContext {
    pub(crate) fn is_retry(&self) -> bool {
        self.waits.is_some()
    }

    /// The result of `work`. `None` means that the attempt will be retried, so the caller may use a placeholder.
    pub(super) fn awaited<T, F>(&self, request: Request, work: impl FnOnce(Self) -> F) -> Result<Option<T>, Error>
    where
        T: Clone + Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let Some(waits) = &self.waits else {
            let feature = "a function that waits for other instances in this expression";
            return Err(Error::unsupported(feature, "Compute its value in a separate statement."));
        };
        let mut waits = waits.lock();
        if let Some(response) = waits.responses.get(&request) {
            let typed = |response: &Response| response.downcast_ref().cloned().expect("a request has one result type");
            return Ok(response.as_ref().map(typed));
        }
        let work = work(StatementContext { waits: None, ..self.clone() });
        waits.pending.push((request, work.map(|result| result.map(|value| Box::new(value) as Response)).boxed()));
        waits.responses.insert(request, None);
        Ok(None)
    }
}
