//! Sets up the demo once its processes run: the grid, the database and the sample schema.
//!
//! Every step first checks whether it is done, so an interrupted setup resumes at the next start.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use quorate_platform::{Pause, RetryPolicy, retry};
use quorate_proto::Refused;
use quorate_proto::admin::{
    AdminClient, DatabaseStatus, DbCreateRequest, DbOpenRequest, DbStatusRequest, GridCreateRequest, GridDisplayRequest,
};
use tokio::net::TcpStream;
use tokio_postgres::NoTls;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::DATABASE;
use super::layout::Layout;

/// The timeout of the whole setup. Restarting a large database takes longest, because each instance replays its log.
const SETUP_TIMEOUT: Duration = Duration::from_secs(180);
/// The polling interval for a step in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The tables of a new demo.
const SAMPLE: &str = include_str!("sample.sql");

/// Creates what is missing, and returns when every gateway serves SQL.
pub async fn bring_up(layout: &mut Layout) -> anyhow::Result<()> {
    let until = Instant::now() + SETUP_TIMEOUT;
    let mut admin = Admin::connect(layout)?;
    if !layout.is_complete() {
        create_grid(&mut admin, layout, until).await.context("create the grid")?;
    }
    open_database(&mut admin, layout, until).await.with_context(|| format!("open the database {DATABASE}"))?;
    if !layout.is_complete() {
        with_retries(until, || load_sample(layout)).await.context("load the sample tables")?;
        layout.set_complete()?;
    }
    for instance in layout.instances() {
        with_retries(until, || ping(instance.sql_port)).await.with_context(|| format!("ask {}", instance.name))?;
    }
    Ok(())
}

/// A refusal with its advice.
fn refused(status: &Status) -> anyhow::Error {
    let refused = Refused::from_status(status);
    if refused.hint.is_empty() { anyhow::anyhow!("{refused}") } else { anyhow::anyhow!("{refused}. {}", refused.hint) }
}

/// A client of the admin service, through any instance that responds.
struct Admin {
    clients: Vec<AdminClient<Channel>>,
}

impl Admin {
    fn connect(layout: &Layout) -> anyhow::Result<Admin> {
        let client = |address: String| {
            let endpoint = Endpoint::from_shared(format!("http://{address}")).context("form an address")?;
            Ok(AdminClient::new(endpoint.timeout(REQUEST_TIMEOUT).connect_lazy()))
        };
        let clients =
            layout.instances().iter().map(|instance| client(instance.peer_address())).collect::<anyhow::Result<_>>()?;
        Ok(Admin { clients })
    }

    /// Retries a request, each time at another instance, until it has a definite result.
    async fn call<T>(
        &mut self,
        until: Instant,
        mut request: impl AsyncFnMut(&mut AdminClient<Channel>) -> Result<T, Status>,
    ) -> Result<T, Status> {
        loop {
            let asked = request(&mut self.clients[0]).await;
            match asked {
                // The request failed or its outcome is unknown. Every request here is idempotent.
                Err(status)
                    if matches!(
                        status.code(),
                        Code::Unavailable | Code::Aborted | Code::DeadlineExceeded | Code::Cancelled
                    ) && Instant::now() < until =>
                {
                    self.clients.rotate_left(1);
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                response => return response,
            }
        }
    }
}

/// Creates the grid once all instances are reachable, and waits until all have joined.
async fn create_grid(admin: &mut Admin, layout: &Layout, until: Instant) -> anyhow::Result<()> {
    for instance in layout.instances() {
        while let Err(error) = TcpStream::connect(instance.peer_address()).await {
            if Instant::now() >= until {
                return Err(error).with_context(|| format!("reach {} at {}", instance.name, instance.peer_address()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let request = GridCreateRequest { name: DATABASE.to_owned(), k: layout.k() };
    let created = admin.call(until, async |client| client.grid_create(request.clone()).await).await;
    match created {
        // If the grid exists, an earlier attempt created it and then lost the response or was interrupted.
        Err(status) if status.code() != Code::AlreadyExists => return Err(refused(&status)),
        _ => {}
    }
    // Instances without management join by themselves once there is a grid.
    loop {
        let shown = admin.call(until, async |client| client.grid_display(GridDisplayRequest {}).await).await;
        let members = shown.map_err(|status| refused(&status))?.into_inner().instances.len();
        if members == layout.instances().len() {
            return Ok(());
        }
        ensure!(Instant::now() < until, "only {members} of {} instances have joined", layout.instances().len());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn open_database(admin: &mut Admin, layout: &Layout, until: Instant) -> anyhow::Result<()> {
    if status(admin, until).await?.is_none() {
        let request = DbCreateRequest {
            database: DATABASE.to_owned(),
            replica_sets: Some(layout.replica_sets()),
            ..DbCreateRequest::default()
        };
        let created = admin.call(until, async |client| client.db_create(request.clone()).await).await;
        if let Err(status) = created
            && status.code() != Code::AlreadyExists
        {
            return Err(refused(&status));
        }
    }
    let mut opened = false;
    loop {
        let found = status(admin, until).await?.context("the database is missing although it was created")?;
        if found.open == "open" && found.replica_sets.iter().all(|set| set.available && set.leader != 0) {
            return Ok(());
        }
        if found.wanted == "loaded" && found.load.starts_with("loaded") && !opened {
            let request = DbOpenRequest { database: DATABASE.to_owned() };
            let asked = admin.call(until, async |client| client.db_open(request.clone()).await).await;
            // A refusal here is a race with a change of state; the next poll of the status decides.
            opened = asked.is_ok();
        }
        if Instant::now() >= until {
            bail!("it is {}, {}, {}; {}", found.create, found.load, found.open, found.verdict);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn status(admin: &mut Admin, until: Instant) -> anyhow::Result<Option<DatabaseStatus>> {
    let request = DbStatusRequest { database: Some(DATABASE.to_owned()) };
    let asked = admin.call(until, async |client| client.db_status(request.clone()).await).await;
    match asked {
        Ok(reply) => Ok(reply.into_inner().databases.into_iter().next()),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(refused(&status)),
    }
}

/// Loads the sample tables in one transaction. If they exist, an earlier attempt has lost its response.
async fn load_sample(layout: &Layout) -> Result<(), tokio_postgres::Error> {
    let client = connect(&layout.url()).await?;
    match client.batch_execute(SAMPLE).await {
        Err(error) if error.code() == Some(&tokio_postgres::error::SqlState::DUPLICATE_TABLE) => Ok(()),
        done => done,
    }
}

async fn ping(sql_port: u16) -> Result<(), tokio_postgres::Error> {
    let client = connect(&format!("postgres://127.0.0.1:{sql_port}/{DATABASE}")).await?;
    client.batch_execute("SELECT 1").await
}

async fn connect(url: &str) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
    // The driver's default is the name of the process's user, which many containers lack.
    let (client, connection) = url.parse::<tokio_postgres::Config>()?.user("quorate").connect(NoTls).await?;
    tokio::spawn(async move {
        // Its error, if any, reaches the client too.
        let _ = connection.await;
    });
    Ok(client)
}

/// Retries the errors of a grid that is still electing its leaders, but not those of an invalid statement.
async fn with_retries<F>(until: Instant, attempt: impl FnMut() -> F) -> anyhow::Result<()>
where
    F: Future<Output = Result<(), tokio_postgres::Error>>,
{
    let timeout = Some(until.saturating_duration_since(Instant::now()));
    let policy = RetryPolicy { pause: Pause::Fixed(POLL_INTERVAL), timeout, ..RetryPolicy::UNLIMITED };
    // No SQLSTATE: no connection. Class 40: a conflict. 57P03: not open yet. 58000: a set without a leader.
    let is_transient = |error: &tokio_postgres::Error| {
        error.code().is_none_or(|code| code.code().starts_with("40") || ["57P03", "58000"].contains(&code.code()))
    };
    retry(policy, is_transient, attempt).await.map_err(|error| match error.as_db_error() {
        Some(refused) => anyhow::anyhow!("{} ({})", refused.message(), refused.code().code()),
        None => error.into(),
    })
}
