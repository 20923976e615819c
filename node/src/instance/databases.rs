//! The registry of the databases in this instance's desired state.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, RwLock};
use quorate_data::{BuiltinDatabase, Database, Elements, RoleCache, Router, SharedState, builtin_databases};
use quorate_gateway::{ConnectionInfo, Databases, Gateway, TerminationReason};
use quorate_levels::FeatureLevel;
use quorate_management::model::durability::Attempt;
use quorate_management::model::standby::StandbyReport;
use quorate_management::planning::desired_state::{DatabaseDirectory, DesiredState};
use quorate_management::service::SlotReport;
use quorate_management::{DatabaseNumber, DisconnectMode};
use quorate_platform::{OnPanic, TaskStatus, Tasks};
use quorate_raft::peers::{Identity, Peers, Service};
use quorate_sql::audit::AuditLog;
use quorate_sql::databases::{DatabaseInfo, Locale};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::storage;
use quorate_txn::clock::Clock;
use quorate_txn::coordinator::Config;
use quorate_txn::protocol::GatewayId;
use quorate_txn::traits::SetRouter;
use tokio::sync::watch;

/// The services that the databases of one gateway process use.
pub struct Dependencies {
    /// The id of this process.
    pub gateway: GatewayId,
    /// The connections to other instances.
    pub peers: Peers,
    /// This instance's elements.
    pub elements: Arc<Elements>,
    /// The instance's clock.
    pub clock: Arc<Clock>,
    /// The limits and timeouts of transactions.
    pub config: Config,
    /// The interval of periodic epochs; zero disables them.
    pub epoch_interval: Duration,
}

/// The databases, by name.
#[derive(Default)]
pub struct DatabaseRegistry {
    state: RwLock<State>,
    gateway: OnceLock<Weak<Gateway>>,
    /// The built-in databases in use. Each session has its own.
    builtins: Mutex<Vec<(u32, String, Weak<BuiltinDatabase>)>>,
    /// The latest disconnect request of each database and, once it is complete, the number of sessions that it ended.
    disconnects: Arc<Mutex<BTreeMap<DatabaseNumber, Disconnect>>>,
}

struct Disconnect {
    request: u64,
    ended: Option<u32>,
}

#[derive(Default)]
struct State {
    /// The instance belonged to a grid when it started.
    member: bool,
    dependencies: Option<Dependencies>,
    routers: HashMap<u32, Arc<Router>>,
    by_name: HashMap<String, DatabaseEntry>,
    /// The databases that sessions can see, built-in ones included, by name.
    listed: Vec<DatabaseInfo>,
    /// The grid's feature level, for sessions of built-in databases.
    level: watch::Sender<FeatureLevel>,
    shared: SharedState,
    /// Whether a desired state has arrived since the process started. Until then no database is known.
    has_desired_state: bool,
    /// The instance is stopping, and has closed its databases.
    closed: bool,
    /// No replica set of any open database can be reached.
    is_cut_off: bool,
}

struct DatabaseEntry {
    number: u32,
    open: bool,
    loaded: bool,
    database: Arc<Database>,
}

impl DatabaseRegistry {
    /// An empty registry. `member` is set if the instance belongs to a grid, which it is about to rejoin.
    pub fn new(member: bool) -> Self {
        Self { state: RwLock::new(State { member, ..State::default() }), ..Self::default() }
    }

    /// Called when the instance has joined its grid.
    pub fn join(&self, dependencies: Dependencies) {
        self.state.write().dependencies = Some(dependencies);
    }

    /// Sets the gateway whose sessions use the databases, their scratch space and the audit log. Called once.
    pub fn serve(&self, gateway: &Arc<Gateway>, scratch: Arc<quorate_sql::scratch::Scratch>, audit: Arc<dyn AuditLog>) {
        let shared = &self.state.read().shared;
        let first = self.gateway.set(Arc::downgrade(gateway)).is_ok()
            && shared.scratch.set(scratch).is_ok()
            && shared.audit.set(audit).is_ok();
        assert!(first, "databases are served by one gateway");
    }

    fn gateway(&self) -> Option<Arc<Gateway>> {
        self.gateway.get().and_then(Weak::upgrade)
    }

    /// The number of sessions of each database that has any.
    pub fn sessions(&self) -> Vec<(String, u32)> {
        let mut counts = BTreeMap::new();
        for connection in self.gateway().iter().flat_map(|gateway| gateway.connections()) {
            *counts.entry(connection.database).or_default() += 1;
        }
        counts.into_iter().collect()
    }

    /// Ends the sessions of a database that `is` in a new state.
    fn disconnect(&self, database: &str, is: &'static str) {
        let Some(gateway) = self.gateway() else { return };
        if gateway.connections().iter().any(|connection| connection.database == database) {
            let database = database.to_owned();
            tokio::spawn(async move {
                let ended = gateway.disconnect_all(&database, TerminationReason::AdminShutdown).await;
                tracing::info!(database, sessions = ended, "sessions ended, since the database is {is}");
            });
        }
    }

    /// Executes a disconnect request, unless it was executed before. Must be called within a tokio runtime.
    fn apply_disconnect(&self, database: &str, number: DatabaseNumber, (request, mode): (u64, DisconnectMode)) {
        let mut disconnects = self.disconnects.lock();
        if disconnects.get(&number).is_some_and(|entry| entry.request >= request) {
            return;
        }
        disconnects.insert(number, Disconnect { request, ended: None });
        let Some(gateway) = self.gateway() else { return };
        let (disconnects, database) = (self.disconnects.clone(), database.to_owned());
        tokio::spawn(async move {
            let ended = match mode {
                DisconnectMode::Transactional => gateway.disconnect_after_transactions(&database).await,
                DisconnectMode::Immediate => gateway.disconnect_all(&database, TerminationReason::AdminShutdown).await,
                DisconnectMode::Abort => gateway.disconnect_all(&database, TerminationReason::ConnectionCut).await,
            };
            tracing::info!(database, sessions = ended, mode = mode.as_str(), "sessions disconnected by an operator");
            if let Some(entry) = disconnects.lock().get_mut(&number).filter(|entry| entry.request == request) {
                entry.ended = Some(u32::try_from(ended).unwrap_or(u32::MAX));
            }
        });
    }

    /// The completed disconnect requests: the database, the request's number, and the number of sessions ended.
    pub fn disconnected(&self) -> Vec<(DatabaseNumber, u64, u32)> {
        let disconnects = self.disconnects.lock();
        disconnects
            .iter()
            .filter_map(|(number, entry)| entry.ended.map(|ended| (*number, entry.request, ended)))
            .collect()
    }

    /// The result of the last attempt at an epoch here, for each database that is not at durability 1.
    pub fn epoch_attempts(&self) -> Vec<(DatabaseNumber, Attempt)> {
        let state = self.state.read();
        state.by_name.values().filter_map(|entry| Some((entry.number, entry.database.last_epoch_attempt()?))).collect()
    }

    /// The replication slots that this instance maintains, with the number and name of their database.
    pub fn slots(&self) -> Vec<(DatabaseNumber, String, Vec<SlotReport>)> {
        let state = self.state.read();
        let all = state.by_name.iter().map(|(name, entry)| (entry.number, name, entry.database.replication_slots()));
        all.filter(|(.., slots)| !slots.is_empty()).map(|(number, name, slots)| (number, name.clone(), slots)).collect()
    }

    /// The progress of the standbys that this instance works on.
    pub fn standbys(&self) -> Vec<(DatabaseNumber, StandbyReport)> {
        let state = self.state.read();
        state.by_name.values().filter_map(|entry| Some((entry.number, entry.database.standby_report()?))).collect()
    }

    /// The statuses of the background tasks of each database, by its name.
    pub fn task_statuses(&self) -> BTreeMap<String, BTreeMap<&'static str, TaskStatus>> {
        self.state.read().by_name.iter().map(|(name, entry)| (name.clone(), entry.database.task_statuses())).collect()
    }

    /// The sessions of a database.
    pub fn connections(&self, database: &str) -> Vec<ConnectionInfo> {
        self.connections_where(|connection| connection.database == database)
    }

    /// The sessions that are `chosen`, in any database.
    pub fn connections_where(&self, chosen: impl Fn(&ConnectionInfo) -> bool) -> Vec<ConnectionInfo> {
        let all = self.gateway().map(|gateway| gateway.connections()).unwrap_or_default();
        all.into_iter().filter(chosen).collect()
    }

    /// Passes a request that does not wait to the session registries of all databases.
    pub async fn request_registries(&self, request: &[u8]) -> Vec<storage::databases::DatabaseResponse> {
        let mut all: Vec<(u32, String, Arc<dyn storage::Database>)> = Vec::new();
        for (name, entry) in &self.state.read().by_name {
            all.push((entry.number, name.clone(), entry.database.clone()));
        }
        for (oid, name, database) in &*self.builtins.lock() {
            all.extend(database.upgrade().map(|database| (*oid, name.clone(), database as Arc<dyn storage::Database>)));
        }
        let mut responses = Vec::new();
        for (oid, name, database) in all {
            let response = database.gateways().session_registry().handle_request(request).await;
            responses.extend(response.map(|response| (oid, name, response.into())));
        }
        responses
    }

    /// A session's current or last statement, without its constants.
    pub fn statement_of(&self, process_id: i32) -> String {
        self.gateway().map(|gateway| gateway.statement_of(process_id)).unwrap_or_default()
    }

    /// Ends a session if it is in this transaction.
    pub async fn end_transaction(&self, database: &str, process_id: i32, transaction: u64) -> bool {
        match self.gateway() {
            Some(gateway) => gateway.end_transaction(database, process_id, transaction).await,
            None => false,
        }
    }

    /// The number of this start of the instance; 0 before it has joined a grid.
    pub fn incarnation(&self) -> u32 {
        self.state.read().dependencies.as_ref().map_or(0, |dependencies| dependencies.gateway.incarnation())
    }

    /// The router to a database's replica sets. It is created on first use.
    pub fn sets(self: &Arc<Self>, database: u32) -> Arc<dyn SetRouter> {
        self.state.write().router(database)
    }

    /// A weak handle for objects that the registry owns.
    pub fn downgrade(self: &Arc<Self>) -> Weak<Self> {
        Arc::downgrade(self)
    }

    /// Adopts the databases of a desired state, except after shutdown. Must be called within a tokio runtime.
    pub fn apply_desired_state(&self, desired_state: &DesiredState) {
        let mut state = self.state.write();
        if state.closed {
            return;
        }
        state.has_desired_state = true;
        if let Some(model) = &desired_state.model {
            if model.roles.seed.is_some() && state.shared.roles.get().seed.is_none() {
                // These sessions were trusted without a password. One that escapes this can run no statement.
                self.gateway().iter().for_each(|gateway| gateway.end_all());
            }
            state.shared.roles.take(&model.roles, model.options.enforces_settings);
        }
        // The name may belong to another database by now.
        let stays =
            |name: &str, number| desired_state.databases.iter().any(|is| is.name == name && is.number == number);
        let mut gone = Vec::new();
        for (name, entry) in Vec::from_iter(state.by_name.extract_if(|name, entry| !stays(name, entry.number))) {
            gone.push(name);
            // A renamed database keeps its coordinator, which must never give out a transaction id twice.
            if let Some(renamed) = desired_state.databases.iter().find(|directory| directory.number == entry.number) {
                state.by_name.insert(renamed.name.clone(), entry);
            }
        }
        state.routers.retain(|number, router| {
            Arc::strong_count(router) > 1 || desired_state.databases.iter().any(|directory| directory.number == *number)
        });
        let instances = || desired_state.instances.iter().map(|instance| instance.number).collect();
        let mut demoted = Vec::new();
        for directory in &desired_state.databases {
            let router = state.router(directory.number);
            router.set_directory(directory);
            router.set_instance_names(&desired_state.instances);
            router.set_departed(desired_state.model.iter().flat_map(|model| model.topology.departed.keys().copied()));
            if let Some(entry) = state.by_name.get_mut(&directory.name).filter(|entry| entry.number == directory.number)
            {
                (entry.open, entry.loaded) = (directory.open, directory.loaded);
                if directory.is_standby && !storage::Database::is_standby(&*entry.database) {
                    demoted.push(&directory.name);
                }
                entry.database.set_directory(directory, desired_state.level);
                entry.database.set_gateways(instances());
                continue;
            }
            let dependencies = state.dependencies.as_ref().expect("orders come to members of a grid only");
            let (clock, config, all) = (
                dependencies.clock.clone(),
                (dependencies.config.clone(), dependencies.epoch_interval),
                state.shared.clone(),
            );
            let database = Arc::new(Database::new(
                directory,
                dependencies.gateway,
                desired_state.level,
                router,
                all,
                clock,
                config,
            ));
            database.set_gateways(instances());
            let (open, loaded) = (directory.open, directory.loaded);
            let entry = DatabaseEntry { number: directory.number, open, loaded, database };
            state.by_name.insert(directory.name.clone(), entry);
        }
        state.listed = listing(desired_state);
        *state.shared.all_databases.write() = state.listed.iter().map(|info| (info.oid, info.name.clone())).collect();
        state.level.send_replace(desired_state.level);
        drop(state);
        self.disconnects.lock().retain(|number, _| desired_state.databases.iter().any(|entry| entry.number == *number));
        for directory in &desired_state.databases {
            if let Some(request) = directory.disconnect {
                self.apply_disconnect(&directory.name, directory.number, request);
            }
        }
        let unloaded =
            desired_state.databases.iter().filter(|directory| !directory.loaded).map(|directory| &directory.name);
        unloaded.chain(&gone).for_each(|name| self.disconnect(name, "unloaded"));
        // Clients look for the new primary only when they connect.
        demoted.into_iter().for_each(|name| self.disconnect(name, "no longer the primary"));
    }

    /// Whether no replica set of any open database can be reached from here.
    pub fn is_cut_off(&self) -> bool {
        self.state.read().is_cut_off
    }

    /// Starts the task that keeps [`Self::is_cut_off`] up to date.
    pub fn watch_reachability(self: Arc<Self>, tasks: &Tasks) {
        let tick = |this: &Arc<Self>| {
            quorate_raft::aligned_tick(if this.is_cut_off() {
                quorate_raft::IDLE_TICK / 6
            } else {
                2 * quorate_raft::IDLE_TICK
            })
        };
        tasks.every("reachability", OnPanic::EndTask, self, tick, |this| Box::pin(this.check_reachability()));
    }

    async fn check_reachability(&self) {
        let routers: Vec<Arc<Router>> = {
            let state = self.state.read();
            state
                .by_name
                .values()
                .filter(|it| it.open)
                .filter_map(|it| state.routers.get(&it.number))
                .cloned()
                .collect()
        };
        let mut responses: FuturesUnordered<_> = routers.iter().map(|router| router.reaches_any_set()).collect();
        let mut is_cut_off = !routers.is_empty();
        while is_cut_off && let Some(is_reached) = responses.next().await {
            is_cut_off = !is_reached;
        }
        if is_cut_off != self.is_cut_off() {
            self.state.write().is_cut_off = is_cut_off;
            match is_cut_off {
                true => tracing::warn!("no replica set can be reached, so new sessions are refused"),
                false => tracing::info!("a replica set can be reached again"),
            }
        }
    }

    /// The grid's roles.
    pub fn role_cache(&self) -> Arc<RoleCache> {
        self.state.read().shared.roles.clone()
    }

    /// A database by name, open or not.
    pub fn find(&self, name: &str) -> Option<Arc<Database>> {
        self.state.read().by_name.get(name).map(|entry| entry.database.clone())
    }

    /// A database by number, in any state.
    pub fn by_number(&self, number: DatabaseNumber) -> Option<Arc<Database>> {
        self.state.read().by_name.values().find(|entry| entry.number == number).map(|entry| entry.database.clone())
    }

    /// The databases that sessions can see, by name.
    pub fn list(&self) -> Vec<DatabaseInfo> {
        self.state.read().listed.clone()
    }

    /// Sets the handler for statements that create and change databases. Called once, before any desired state.
    pub fn connect(&self, databases: Arc<dyn storage::databases::Databases>) {
        assert!(self.state.read().shared.databases.set(databases).is_ok(), "an instance enters its grid once");
    }

    /// Ends the databases' background work.
    pub async fn shut_down(&self) {
        let databases: Vec<_> = {
            let mut state = self.state.write();
            state.closed = true;
            state.routers.clear();
            state.by_name.drain().map(|(_, entry)| entry.database).collect()
        };
        for database in databases {
            database.shut_down().await;
        }
    }
}

fn listing(desired_state: &DesiredState) -> Vec<DatabaseInfo> {
    let describe = |DatabaseDirectory { number, name, options, .. }: &DatabaseDirectory| {
        let (locale, default) = (options.locale.clone(), Locale::default());
        DatabaseInfo {
            locale: Locale {
                collate: locale.collate.unwrap_or(default.collate),
                ctype: locale.ctype.unwrap_or(default.ctype),
                icu: locale.icu,
                collation_version: locale.collation_version,
                stemmers: quorate_sql::databases::Stemmers::of(locale.stemmers),
            },
            connection_limit: options.connection_limit,
            is_template: options.is_template,
            allows_connections: !options.refuses_connections,
            ..DatabaseInfo::new(*number, name)
        }
    };
    let mut all: Vec<DatabaseInfo> = desired_state
        .databases
        .iter()
        .filter(|directory| !directory.is_hidden)
        .map(describe)
        .chain(builtin_databases())
        .collect();
    // The sort is stable, so a real database hides the built-in one of its name.
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all.dedup_by(|later, earlier| later.name == earlier.name);
    all
}

impl State {
    /// Fails with 57P03 unless the databases and roles are known.
    fn admit(&self) -> Result<(), Error> {
        let (message, hint) = if self.closed {
            ("the instance is shutting down", "Connect to another instance.")
        } else if self.dependencies.is_none() && !self.member {
            (
                "this instance does not belong to a grid yet",
                "A new grid needs quorate-admin gridCreate. If this instance had data, see quorate-admin dbStatus.",
            )
        } else if !self.has_desired_state {
            (
                "this instance is starting and does not know its databases yet",
                "Try again in a moment, or connect to another instance.",
            )
        } else {
            return Ok(());
        };
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint(hint))
    }

    fn router(&mut self, database: u32) -> Arc<Router> {
        let dependencies = self.dependencies.as_ref().expect("databases exist in a grid only");
        let (peers, elements) = (dependencies.peers.clone(), dependencies.elements.clone());
        self.routers.entry(database).or_insert_with(|| Arc::new(Router::new(database, peers, &elements))).clone()
    }
}

/// Serves the requests of other gateways' sessions.
pub struct SessionRequestReceiver(pub Weak<DatabaseRegistry>);

impl Service for SessionRequestReceiver {
    fn call(&self, _from: Identity, mut message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let database = self
            .0
            .upgrade()
            .zip(message.try_get_u32().ok())
            .and_then(|(databases, number)| databases.by_number(number));
        Box::pin(async move {
            let database = database.ok_or("the database is not known here")?;
            database.handle_session_request(&message).await.ok_or_else(|| "there is no answer".to_owned())
        })
    }
}

impl Databases for DatabaseRegistry {
    fn roles(&self) -> Result<Arc<quorate_sql::catalog::Roles>, Error> {
        let state = self.state.read();
        state.admit().map(|()| state.shared.roles.get())
    }

    fn admit_client(&self, database: &str) -> Result<(), Error> {
        let state = self.state.read();
        // A built-in database needs no replica set, and lets an operator drop or create others.
        if !state.is_cut_off || state.listed.iter().any(|info| info.name == database && info.is_builtin) {
            return Ok(());
        }
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "this instance cannot reach a majority of any replica set")
            .with_hint("Connect to another instance. quorate-admin dbStatus shows which instances are down."))
    }

    fn is_led_elsewhere(&self, database: &str) -> bool {
        self.state.read().by_name.get(database).is_some_and(|entry| entry.open && entry.database.is_led_elsewhere())
    }

    fn gateway_number(&self) -> u32 {
        self.state.read().dependencies.as_ref().map_or(0, |dependencies| dependencies.gateway.instance())
    }

    fn open(&self, name: &str) -> Result<Arc<dyn storage::Database>, Error> {
        let state = self.state.read();
        state.admit()?;
        let listed = state.listed.iter().find(|info| info.name == name);
        if let Some(info) = listed.filter(|info| info.is_builtin) {
            let database = Arc::new(BuiltinDatabase::new(state.shared.clone(), state.level.subscribe()));
            let mut builtins = self.builtins.lock();
            builtins.retain(|(.., database)| database.strong_count() > 0);
            builtins.push((info.oid, info.name.clone(), Arc::downgrade(&database)));
            return Ok(database);
        }
        let Some(entry) = listed.and_then(|_| state.by_name.get(name)) else {
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
                .with_hint("quorate-admin dbStatus lists the databases."));
        };
        if !entry.open {
            let (state, command) = match entry.loaded {
                true => ("open", format!("quorate-admin dbOpen {name} opens it")),
                false => (
                    "loaded",
                    format!("quorate-admin dbLoad {name} loads it, then quorate-admin dbOpen {name} opens it"),
                ),
            };
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, format!("database \"{name}\" is not {state}"))
                .with_hint(format!("{command}; quorate-admin dbStatus {name} shows its state.")));
        }
        Ok(entry.database.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_before_startup_completes_gets_the_reason() {
        let message = |member| {
            let refused = DatabaseRegistry::new(member).open("demo").err().expect("nothing can be opened yet");
            assert_eq!(refused.code, SqlState::CANNOT_CONNECT_NOW);
            refused.message.clone()
        };
        assert_eq!(message(false), "this instance does not belong to a grid yet");
        assert_eq!(message(true), "this instance is starting and does not know its databases yet");
    }
}
