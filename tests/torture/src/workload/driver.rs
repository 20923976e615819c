//! Runs the clients of one workload. Each stays with its gateway whatever happens to it, and every attempt is recorded.

use std::cell::RefCell;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::future::{LocalBoxFuture, try_join_all};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_postgres::Config;
use tokio_postgres::error::SqlState;
use tokio_util::sync::CancellationToken;

use super::{Table, Workload, history_file};
use crate::check::Model;
use crate::client::{Client, Failure, Protocol};
use crate::history::{Clock, Operation, Outcome, Record};

/// Before a client tries again where it was not served.
const PAUSE: Duration = Duration::from_millis(100);
/// How long each of the final operations is retried.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that all workloads of a run share.
pub struct RunContext {
    /// The current gateways; never empty.
    pub gateways: watch::Receiver<Vec<Config>>,
    /// The statements that begin each session. See [`Client::settings`].
    pub settings: Vec<String>,
    /// The model that histories will be checked against.
    pub model: Model,
    /// Clients are spread over these; never none.
    pub protocols: Vec<Protocol>,
    /// Whether the database has indexes, constraints, sequences and joins.
    pub has_indexes: bool,
    /// The number of busy clients of each workload. There are as many slow ones.
    pub clients: usize,
    /// The seed of the clients' random choices.
    pub seed: u64,
    /// Where the histories go.
    pub directory: PathBuf,
    /// Cancelled after the final healing.
    pub stop: CancellationToken,
}

impl RunContext {
    fn gateway_of(&self, client: usize) -> usize {
        client % self.gateways.borrow().len()
    }

    /// Neighbouring gateways, and the clients of one gateway, use different protocols.
    fn protocol_of(&self, client: usize) -> Protocol {
        let turn = self.gateway_of(client) + client / self.gateways.borrow().len();
        self.protocols[turn % self.protocols.len()]
    }

    /// A session at the gateway of this client.
    pub async fn connect(
        &self,
        client: usize,
        protocol: Protocol,
        is_slow: bool,
        rng: &mut StdRng,
    ) -> Result<Client, Failure> {
        let gateway = self.gateways.borrow()[self.gateway_of(client)].clone();
        Client::connect(&gateway, &self.settings, protocol, is_slow, StdRng::from_rng(rng)).await
    }
}

/// Works until the run is over, and then does the last reads. Fails if those do, or if the history cannot be written.
pub type Clients<'a> = Box<dyn FnOnce(Clock) -> LocalBoxFuture<'a, anyhow::Result<()>> + 'a>;

pub(super) async fn prepare<W: Workload>(context: &RunContext) -> anyhow::Result<Clients<'_>> {
    let table = Table::new(W::NAME, context.has_indexes, context.model);
    let mut rng = StdRng::seed_from_u64(context.seed);
    let mut client = context.connect(0, Protocol::Simple, false, &mut rng).await?;
    for statement in [W::drop_tables(&table)].into_iter().chain(W::create(&table)) {
        client.execute(&statement).await.context(statement)?;
    }
    let history = RefCell::new(BufWriter::new(File::create(history_file(&context.directory, W::NAME))?));
    Ok(Box::new(move |clock| {
        Box::pin(async move {
            let driver = Driver::<W> { context, clock, table, workload: RefCell::default(), history };
            try_join_all((0..2 * context.clients).map(|number| driver.work(number, StdRng::from_rng(&mut rng))))
                .await?;
            let finished = driver.finish(rng).await;
            driver.history.into_inner().flush()?;
            finished.with_context(|| format!("in the end of {}", W::NAME))
        })
    }))
}

struct Driver<'a, W> {
    context: &'a RunContext,
    clock: Clock,
    table: Table,
    workload: RefCell<W>,
    history: RefCell<BufWriter<File>>,
}

impl<W: Workload> Driver<'_, W> {
    async fn work(&self, number: usize, mut rng: StdRng) -> anyhow::Result<()> {
        let context = self.context;
        while !context.stop.is_cancelled() {
            let gateway = context.gateway_of(number);
            let connected =
                context.connect(number, context.protocol_of(number), number >= context.clients, &mut rng).await;
            if let Err(failure @ Failure { state: Some(SqlState::TOO_MANY_CONNECTIONS), .. }) = &connected {
                crate::progress::print_progress(format_args!(
                    "a client of {} gives up: {:?}; use fewer --clients",
                    W::NAME,
                    failure.text
                ));
                break;
            }
            if let Ok(mut client) = connected {
                while context.stop.run_until_cancelled(client.maybe_pause()).await.is_some()
                    && gateway == context.gateway_of(number)
                {
                    let action = self.workload.borrow_mut().next(&mut rng);
                    let Err(failure) = self.attempt(action, &mut client, number, gateway).await? else { continue };
                    if !client.recover(&failure).await {
                        break;
                    }
                    if failure.state.is_some_and(|state| state.code().starts_with("58")) {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// A database that refuses everything shows no anomaly, so every gateway has to write once more. Then all is read.
    async fn finish(&self, mut rng: StdRng) -> anyhow::Result<()> {
        let (gateways, mut client) = (self.context.gateways.borrow().len(), None);
        for gateway in (0..gateways).rev() {
            client = None;
            let next = |rng: &mut StdRng| self.workload.borrow_mut().next(rng);
            let written = self.retry_until_acknowledged(gateway, &mut client, &mut rng, next, W::has_written).await;
            written.with_context(|| format!("gateway {} writes nothing", gateway + 1))?;
        }
        let last = self.workload.borrow().final_reads();
        for action in last {
            self.retry_until_acknowledged(0, &mut client, &mut rng, |_| action.clone(), |_| true)
                .await
                .context("a last read fails")?;
        }
        Ok(())
    }

    /// Tries the `next` operations at a gateway until one is acknowledged that `suffices`.
    async fn retry_until_acknowledged(
        &self,
        gateway: usize,
        kept: &mut Option<Client>,
        rng: &mut StdRng,
        next: impl Fn(&mut StdRng) -> W::Action,
        suffices: fn(&W::Action) -> bool,
    ) -> anyhow::Result<()> {
        let (began, mut failure) = (Instant::now(), Failure::declined("no statement has an effect"));
        while began.elapsed() < FINISH_TIMEOUT {
            let result = match kept {
                Some(client) => self.attempt(next(rng), client, gateway, gateway).await?.map(|done| suffices(&done)),
                None => self
                    .context
                    .connect(gateway, Protocol::Simple, false, rng)
                    .await
                    .map(|client| *kept = Some(client))
                    .map(|()| false),
            };
            match result {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(newest) => {
                    (failure, *kept) = (newest, None);
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        Err(failure.into())
    }

    async fn attempt(
        &self,
        request: W::Action,
        client: &mut Client,
        number: usize,
        gateway: usize,
    ) -> anyhow::Result<Result<W::Action, Failure>> {
        let (mut what, begin, paused) = (request.clone(), self.clock.now(), client.paused);
        let result = W::perform(&mut what, &self.table, client).await;
        let (result, statements) = client.finish_operation(result).await;
        let failure = result.as_ref().err();
        let record = Record {
            operation: Operation {
                what,
                begin,
                end: self.clock.now(),
                outcome: failure.map_or(Outcome::Ok, |failure| failure.outcome),
            },
            request,
            client: number,
            gateway: gateway + 1,
            paused: (client.paused - paused).as_nanos().try_into()?,
            statements,
            state: failure.and_then(|failure| Some(failure.state.as_ref()?.code().to_owned())),
            error: failure.map(Failure::to_string),
        };
        writeln!(self.history.borrow_mut(), "{}", serde_json::to_string(&record)?).context("write the history")?;
        Ok(result.map(|()| record.operation.what))
    }
}
