//! The state of a session, a transaction and a statement, as the executor and SQL functions see it.
//!
//! A [`StatementContext`] is created for each statement. It shares the [`SessionState`], which lasts as long as the
//! session, and the [`TopLevel`], which lasts for one attempt of the client's statement.

pub(crate) mod attempts;
pub(crate) mod audit;
mod cursor_rows;
pub(crate) mod cursors;
pub(crate) mod deferred;
pub(crate) mod descriptors;
mod new_keys;
pub(crate) mod read_points;
pub(crate) mod routine_runner;
pub(crate) mod routine_state;
mod seeded_random;
mod session_state;
mod table_owner;
mod transaction_chain;
pub(crate) mod waits;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use quorate_levels::Feature;
use quorate_sql_catalog::row_identifiers::{RowIdentifiers, next_xmin};
use quorate_sql_types::extended::xid::Xid;

pub(crate) use routine_runner::{RoutineRunner, TriggerCall};
pub(crate) use routine_state::{Nesting, RoutineState, TopLevel, Variant};
pub(crate) use session_state::SessionState;
pub(crate) use transaction_chain::TransactionChain;

use self::deferred::Deferred;
use self::seeded_random::SeededRandom;
use self::waits::{Request, Waits};
use super::build_progress::Build;
use crate::bind::binder::Binder;
use crate::cancel::CancelHandle;
use crate::catalog::definition::qualified_name;
use crate::catalog::{Catalog, OutdatedObject, Rights, SearchPath, Table, oids, permission_denied};
use crate::context::{
    CatalogInfo, Endpoints, EvalContext, GridCall, SequenceCall, SessionCall, SessionInfo, SideEffects,
};
use crate::corrections::Semantics;
use crate::databases::{Ctype, DatabaseInfo, Stemmers};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::keywords::quote_ident;
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::qualified::without_database;
use crate::parse::{Positions, SetScope, stored};
use crate::replication::{ReplicationCall, SlotStatus};
use crate::session_registry::Lock;
use crate::settings::{DEFAULT_SEARCH_PATH, Settings, SettingsSnapshot, check_privilege};
use crate::statistics::advice::PlacementAdvice;
use crate::statistics::{DatabaseCounters, SessionActivity, StatementStats, TableCounters};
use crate::storage::{Database, with_retries};
use crate::table_statistics::{Purpose, TableStatistics};
use crate::types::{EnumLabel, Type};
use crate::value::Value;
use crate::virtual_tables::{self, IndexBuildProgress, Resolved, Selection, VirtualTable};

/// The session as one statement sees it. Cloning is cheap, because most fields are shared.
#[derive(Clone)]
pub struct StatementContext {
    /// When the transaction began.
    pub transaction_timestamp: i64,
    /// When the statement arrived.
    pub statement_timestamp: i64,
    /// How values are read and printed, with the transaction's `now`.
    pub format: FormatSettings,
    /// All settings.
    pub settings: SettingsSnapshot,
    /// The session's user and database.
    pub identity: Arc<Identity>,
    /// The catalog that the statement uses.
    pub catalog: Arc<Catalog>,
    /// The session's database.
    pub database: Arc<dyn Database>,
    pub(crate) read_only: bool,
    pub(crate) cancel: CancelHandle,
    pub(crate) session_state: Arc<SessionState>,
    pub(crate) top_level: Arc<TopLevel>,
    pub(crate) nesting: Nesting,
    /// The requests to other instances and their results. Set only while a built-in function or system table is
    /// evaluated again because it [has to wait for other instances](waits).
    pub(crate) waits: Option<Arc<Mutex<Waits>>>,
}

/// The properties of a session that never change.
pub struct Identity {
    /// The name of the user who logged in.
    pub user: String,
    /// The name of the database.
    pub database: String,
    /// `pg_backend_pid()`.
    pub process_id: i32,
    /// The OID of the role that the client authenticated as.
    pub(crate) authenticated_role: OnceLock<u32>,
    pub(crate) system_user: OnceLock<String>,
    pub(crate) endpoints: OnceLock<Endpoints>,
    rights: Mutex<Option<CachedRights>>,
}

/// The session authorization and the role that were set, and the rights that follow from them.
type CachedRights = ([Option<String>; 2], Arc<Rights>);

impl Identity {
    pub(crate) fn new(user: String, database: String, process_id: i32) -> Identity {
        Identity {
            user,
            database,
            process_id,
            authenticated_role: OnceLock::new(),
            system_user: OnceLock::new(),
            endpoints: OnceLock::new(),
            rights: Mutex::default(),
        }
    }

    /// The session's current rights, as `role` if one is set. Errors: see [`Rights::of_session`].
    pub(crate) fn rights(&self, database: &dyn Database, role: Option<&str>) -> Result<Arc<Rights>, Error> {
        self.rights_as(database, None, role)
    }

    /// The rights under the session authorization and the role in `settings`.
    pub(crate) fn current_rights(
        &self,
        database: &dyn Database,
        settings: &SettingsSnapshot,
    ) -> Result<Arc<Rights>, Error> {
        let Some(staged) = settings.staged_roles() else {
            return self.rights_as(database, settings.authorization(), settings.role());
        };
        let rights = Rights::of_session(
            Arc::new(staged.applied_to(&database.roles())),
            &self.user,
            self.authenticated_role.get().copied(),
            None,
        )?;
        Ok(Arc::new(rights.with_authorization(settings.authorization())?.with_role(settings.role())?))
    }

    fn rights_as(&self, database: &dyn Database, user: Option<&str>, role: Option<&str>) -> Result<Arc<Rights>, Error> {
        let (roles, mut cached) = (database.roles(), self.rights.lock());
        if let Some((_, rights)) = cached.as_ref().filter(|(names, rights)| {
            names[0].as_deref() == user && names[1].as_deref() == role && Arc::ptr_eq(&rights.roles, &roles)
        }) {
            return Ok(rights.clone());
        }
        let rights = Rights::of_session(roles, &self.user, self.authenticated_role.get().copied(), None)?;
        let rights = Arc::new(rights.with_authorization(user)?.with_role(role)?);
        *cached = Some(([user, role].map(|name| name.map(str::to_owned)), rights.clone()));
        Ok(rights)
    }

    /// The rights that the last statement ran with. A failure may have rolled back a SET ROLE since.
    pub(crate) fn last_rights(&self) -> Option<Arc<Rights>> {
        self.rights.lock().as_ref().map(|(_, rights)| rights.clone())
    }
}

impl EvalContext for StatementContext {
    fn transaction_timestamp(&self) -> i64 {
        self.transaction_timestamp
    }

    fn statement_timestamp(&self) -> i64 {
        self.statement_timestamp
    }

    fn format(&self) -> &FormatSettings {
        &self.format
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.top_level.settings.changed_snapshot().as_ref().unwrap_or(&self.settings).get(name)
    }

    fn has_icu_provider(&self) -> bool {
        self.database.has_icu_provider()
    }

    fn default_collation(&self) -> Option<Arc<str>> {
        self.database.default_collation()
    }

    fn ctype(&self) -> Ctype {
        self.database.ctype()
    }

    fn stemmers(&self) -> Stemmers {
        self.database.stemmers()
    }

    fn grid_semantics(&self) -> Semantics {
        Semantics::of_level(self.database.feature_level())
    }

    fn random(&self) -> f64 {
        self.session_state.seeded_random.lock().as_mut().map_or_else(rand::random, SeededRandom::draw)
    }

    fn set_seed(&self, seed: f64) {
        *self.session_state.seeded_random.lock() = Some(SeededRandom::new(seed));
    }
}

impl SessionInfo for StatementContext {
    fn database(&self) -> &str {
        &self.identity.database
    }

    fn database_oid(&self) -> u32 {
        let own = self.database.database_names().into_iter().find(|(_, name)| *name == self.identity.database);
        own.map_or(oids::DATABASE, |(number, _)| oids::database(number))
    }

    fn databases(&self) -> Result<Vec<(DatabaseInfo, Option<String>)>, Error> {
        let Some(databases) = self.database.databases() else {
            return Ok(vec![(DatabaseInfo::new(self.database_oid(), self.database()), None)]);
        };
        let source = databases.clone();
        let owners = self.awaited(Request::DatabaseOwners, async move |_| Ok(source.owners().await))?;
        let mut owners = owners.unwrap_or_default();
        let with_owner = |info: DatabaseInfo| {
            let owner = owners.remove(&info.oid);
            (DatabaseInfo { oid: oids::database(info.oid), ..info }, owner)
        };
        Ok(databases.list().into_iter().map(with_owner).collect())
    }

    fn user(&self) -> &str {
        let definer = self.nesting.definer.as_ref().map(|rights| rights.user.as_str());
        definer.or(self.settings.role()).unwrap_or(self.session_user())
    }

    fn system_user(&self) -> Option<&str> {
        self.identity.system_user.get().map(String::as_str)
    }

    fn session_user(&self) -> &str {
        self.settings.authorization().unwrap_or(&self.identity.user)
    }

    fn rights(&self) -> Result<Arc<Rights>, Error> {
        match &self.nesting.definer {
            Some(rights) => Ok(rights.clone()),
            None => self.identity.current_rights(&*self.database, &self.settings),
        }
    }

    fn search_path(&self) -> Result<SearchPath<'_>, Error> {
        let mut setting = self.settings.search_path();
        // Earlier releases ignore the setting, and no schema but `public` can exist until the upgrade is finalized.
        if setting != DEFAULT_SEARCH_PATH && self.database.feature_level() < Feature::Descriptors.level() {
            let names = crate::parse::stored::identifiers(setting, ',');
            if names.iter().any(|name| !name.is_empty()) && !names.iter().any(|name| name == "public") {
                setting = DEFAULT_SEARCH_PATH;
            }
        }
        Ok(SearchPath { setting, rights: self.rights()? })
    }

    fn prepared_statements(&self) -> Vec<(String, crate::context::PreparedStatement)> {
        self.session_state.prepared.lock().clone().into_iter().collect()
    }

    fn cursors(&self) -> Vec<(String, crate::context::OpenCursor)> {
        self.session_state.routines.open_cursors()
    }

    fn written_xmin(&self) -> Option<Xid> {
        Some(Xid(match self.session_state.xmin.load(Ordering::Relaxed) {
            0 => {
                let xmin = next_xmin();
                self.session_state.xmin.store(xmin, Ordering::Relaxed);
                xmin
            }
            xmin => xmin,
        }))
    }

    fn cursor_key(&self, cursor: &str, table: &crate::catalog::Table) -> Result<Arc<[u8]>, Error> {
        self.session_state.routines.cursor_key(cursor, table, &self.catalog)
    }

    fn row_identifiers(&self) -> Option<&Mutex<RowIdentifiers>> {
        self.session_state.has_transaction_state.store(true, Ordering::Relaxed);
        Some(&self.session_state.row_identifiers)
    }

    fn exported_snapshot(&self) -> Option<String> {
        self.session_state.exported_snapshot.lock().clone()
    }

    fn backend_pid(&self) -> i32 {
        self.identity.process_id
    }

    fn endpoints(&self) -> Option<Endpoints> {
        self.identity.endpoints.get().copied()
    }

    fn current_query(&self) -> Option<String> {
        self.session_state.coordination.registry_entry.activity().text().map(str::to_owned)
    }

    fn trigger_depth(&self) -> u32 {
        self.nesting.trigger_depth
    }

    fn version(&self) -> String {
        let version = self.settings.get("server_version").unwrap_or_default();
        format!("PostgreSQL {version} on {}-{}", std::env::consts::ARCH, std::env::consts::OS)
    }
}

impl SideEffects for StatementContext {
    fn change_setting(&self, name: &str, value: &str, local: bool) -> Result<String, Error> {
        check_privilege(name, &*self.rights()?)?;
        let (name, scope) = (name.to_lowercase(), if local { SetScope::Local } else { SetScope::Session });
        self.refuse_identity_change(&name)?;
        Ok(self
            .change_settings(|settings| settings.set_text(scope, &name, Some(value)))?
            .get(&name)
            .unwrap_or_default())
    }

    fn sequence(&self, call: SequenceCall) -> Result<Value, Error> {
        let (sequences, database) = (&self.session_state.sequences, &*self.database);
        let find = |oid| {
            self.catalog.sequence_by_id(oid).ok_or_else(|| {
                let name = self.relation_name(oid).unwrap_or_else(|| oid.to_string());
                Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence"))
            })
        };
        self.check_sequence_privilege(&call)?;
        let number = match call {
            SequenceCall::Next(oid) if self.read_only && !find(oid)?.is_temporary() => {
                return Err(Error::read_only("nextval()"));
            }
            SequenceCall::Set(oid, ..) if self.read_only && !find(oid)?.is_temporary() => {
                return Err(Error::read_only("setval()"));
            }
            SequenceCall::Next(oid) => {
                let sequence = find(oid)?;
                // If this call is evaluated again (see `waits`), its value comes from the request below. It must not
                // also take one from the cache.
                if !self.is_retry()
                    && let Some(number) = sequences.try_next(database, sequence)?
                {
                    return Ok(number.into());
                }
                let sequence = sequence.clone();
                self.awaited(Request::Call, async move |this| {
                    this.session_state.sequences.next(&*this.database, &sequence).await
                })?
            }
            SequenceCall::Set(oid, value, called) => {
                let sequence = find(oid)?.clone();
                let set = async move |this: Self| {
                    this.session_state.sequences.set(&*this.database, &sequence, value, called).await
                };
                self.awaited(Request::Call, set)?.map(|()| value)
            }
            SequenceCall::Current(oid) => Some(sequences.current(find(oid)?)?),
            SequenceCall::Last => Some(sequences.last(&self.catalog)?),
            SequenceCall::Position(oid, even_if_not_called) => {
                let sequence = find(oid)?.clone();
                let read =
                    async move |this: Self| this.session_state.sequences.position(&*this.database, &sequence).await;
                let position = self.awaited(Request::SequencePosition(oid), read)?;
                position.and_then(|(last, called)| (called || even_if_not_called).then_some(last))
            }
        };
        Ok(number.into())
    }

    fn call_routine(&self, call: &crate::context::RoutineCall, arguments: Vec<Value>) -> Result<Vec<Value>, Error> {
        self.session_state.runner.call_without_tables(call, arguments, self)
    }

    fn call_session(&self, call: SessionCall<'_>) -> Result<Value, Error> {
        self.session_state.coordination.call_local(call)
    }

    fn call_grid(&self, call: GridCall) -> Result<Value, Error> {
        let rights = self.rights()?;
        let run = async move |this: Self| {
            this.session_state.coordination.call(call, &rights, this.settings.lock_timeout()).await
        };
        Ok(self.awaited(Request::Call, run)?.into())
    }

    fn call_replication(&self, call: ReplicationCall) -> Result<Vec<crate::value::Row>, Error> {
        let SessionState { holds_tables, xmin, .. } = &*self.session_state;
        let has_written = holds_tables.load(Ordering::Relaxed) || xmin.load(Ordering::Relaxed) != 0;
        let run = async move |this: Self| {
            this.session_state.coordination.call_replication(call, has_written, Arc::new(this.clone())).await
        };
        self.awaited(Request::Call, run).map(Option::unwrap_or_default)
    }
}

impl CatalogInfo for StatementContext {
    fn table_scans(&self, oid: u32) -> Result<u64, Error> {
        Ok(virtual_tables::Gateways::tables(self)?.get(&oid).map_or(0, |used| used.scans))
    }

    fn has_system_row(&self, catalog: &str, oid: u32) -> Result<bool, Error> {
        Ok(self.system_column(catalog, None, "oid")?.contains(&Value::Oid(oid)))
    }

    fn system_column(&self, catalog: &str, key: Option<(&str, &Value)>, column: &str) -> Result<Vec<Value>, Error> {
        let missing = || Error::internal(format!("{catalog}.{column} is missing"));
        let table = VirtualTable::find(None, catalog).ok_or_else(missing)?;
        let position = |column| table.columns().iter().position(|(name, _)| *name == column).ok_or_else(missing);
        let Some((key, value)) = key else {
            return Ok(self.virtual_rows(&table, &[position(column)?], None)?.concat());
        };
        let wanted = [position(key)?, position(column)?];
        let rows = self.virtual_rows(&table, &wanted, table.select(&self.catalog, wanted[0], value).as_ref())?;
        Ok(rows.into_iter().filter(|row| row[0] == *value).filter_map(|mut row| row.pop()).collect())
    }

    fn system_rows(&self, catalog: &str) -> Result<Vec<crate::value::Row>, Error> {
        let table =
            VirtualTable::find(None, catalog).ok_or_else(|| Error::internal(format!("{catalog} is missing")))?;
        self.virtual_rows(&table, &Vec::from_iter(0..table.columns().len()), None)
    }

    fn relation_oid(&self, name: &str) -> Result<Option<u32>, Error> {
        let mut parts = stored::name_parts(without_database(name, self.database())?);
        let (relation, schema, path) = (parts.pop().unwrap_or_default(), parts.pop(), self.search_path()?);
        path.require_usage(&self.catalog, schema.as_deref())?;
        Ok(virtual_tables::resolve(&self.catalog, &path, schema.as_deref(), &relation).map(Resolved::regclass))
    }

    fn relation_name(&self, oid: u32) -> Option<String> {
        let (schema, name) = virtual_tables::relation_name(&self.catalog, oid)?;
        Some(if self.relation_is_visible(oid)? { quote_ident(&name) } else { qualified_name(schema, &name) })
    }

    fn relation_is_visible(&self, oid: u32) -> Option<bool> {
        let (schema, name) = virtual_tables::relation_name(&self.catalog, oid)?;
        let found = virtual_tables::resolve(&self.catalog, &self.search_path().ok()?, None, &name);
        // Compare schemas instead of OIDs, because primary keys in one schema may share a name.
        let found = found.and_then(|found| virtual_tables::relation_name(&self.catalog, found.oid()));
        Some(found.is_some_and(|(found, _)| found == schema))
    }

    fn deparse(&self, table: &Table, text: &str, ty: Option<&Type>, pretty: bool) -> String {
        let text = self.binder().with_visible_names(text);
        self.binder().deparse(table, &text, ty, pretty).unwrap_or(text)
    }

    fn deparse_trigger_condition(&self, table: &Table, text: &str, pretty: bool) -> String {
        let text = self.binder().with_visible_names(text);
        self.binder().deparse_trigger_condition(table, &text, pretty).unwrap_or_else(|| format!("({text})"))
    }

    fn view_definition(&self, view: &Table, pretty: bool, width: Option<usize>) -> Option<String> {
        self.binder().print_view(view, pretty, width)
    }

    fn routine_body(&self, routine: &crate::catalog::Routine) -> Result<crate::parse::ddl::RoutineBody, Error> {
        crate::planner::sql_routine::definition::Definition::new(routine, &self.catalog, self).current_body()
    }

    fn policy_definition(&self, table: &Table, condition: &crate::catalog::PolicyCondition) -> Option<String> {
        self.binder().print_policy(table, condition)
    }

    fn table_statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        if table.is_temporary() {
            return self.session_state.temporary.statistics(table);
        }
        self.database.table_statistics(table)
    }

    fn displayed_statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        if table.is_temporary() {
            return self.session_state.temporary.statistics(table);
        }
        self.database.gateways().session_registry().table_statistics.get(table.storage_id, Purpose::Display)
    }

    fn sampled_statistics(&self, table: &Table) -> Result<Arc<TableStatistics>, Error> {
        let table =
            self.catalog.table_by_id(table.id).ok_or_else(|| Error::internal("a sampled table is missing"))?.clone();
        let sample = self.awaited(Request::TableSample(table.id), async move |this| {
            if table.is_temporary() {
                this.session_state.temporary.sample(&table).await
            } else {
                crate::sampling::recent_statistics(&*this.database, &table).await
            }
        })?;
        Ok(sample.unwrap_or_default())
    }

    fn outdated_objects(&self) -> Vec<OutdatedObject> {
        self.binder().outdated_objects()
    }

    fn is_uncommitted_label(&self, oid: u32, label: &EnumLabel) -> bool {
        let labels = self.session_state.new_labels();
        !labels.is_empty() && labels.contains(&(oid, label.sort_key.clone()))
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(&self.catalog)
    }
}

impl virtual_tables::Gateways for StatementContext {
    fn sessions(&self) -> Result<Vec<SessionActivity>, Error> {
        self.awaited(Request::Sessions, async |this| Ok(this.session_state.coordination.sessions().await))
            .map(Option::unwrap_or_default)
    }

    fn grid_sessions(&self) -> Result<Vec<SessionActivity>, Error> {
        self.awaited(Request::GridSessions, async |this| Ok(this.session_state.coordination.grid_sessions().await))
            .map(Option::unwrap_or_default)
    }

    fn encryption(&self) -> Result<Vec<crate::statistics::SessionEncryption>, Error> {
        self.awaited(Request::Encryption, async |this| Ok(this.session_state.coordination.encryption().await))
            .map(Option::unwrap_or_default)
    }

    fn progress(&self) -> Result<Vec<crate::statistics::SessionProgress>, Error> {
        self.awaited(Request::Progress, async |this| Ok(this.session_state.coordination.progress().await))
            .map(Option::unwrap_or_default)
    }

    fn session_defaults(&self) -> Result<Vec<crate::session_registry::SessionDefault>, Error> {
        self.awaited(Request::SessionDefaults, async |this| this.session_state.coordination.stored_defaults().await)
            .map(Option::unwrap_or_default)
    }

    fn replicas(&self) -> Result<Vec<crate::storage::ReplicaInfo>, Error> {
        self.awaited(Request::Replicas, async |this| Ok(this.database.gateways().replicas().await))
            .map(Option::unwrap_or_default)
    }

    fn replication_slots(&self) -> Result<Vec<SlotStatus>, Error> {
        self.awaited(Request::ReplicationSlots, async |this| this.session_state.coordination.feed().list_slots().await)
            .map(Option::unwrap_or_default)
    }

    fn locks(&self) -> Result<Vec<Lock>, Error> {
        self.awaited(Request::Locks, async |this| Ok(this.session_state.coordination.locks().await))
            .map(Option::unwrap_or_default)
    }

    fn statements(&self) -> Result<Vec<StatementStats>, Error> {
        self.awaited(Request::Statements, async |this| Ok(this.session_state.coordination.statements().await))
            .map(Option::unwrap_or_default)
    }

    fn database_usage(&self) -> Result<DatabaseCounters, Error> {
        self.awaited(Request::DatabaseCounters, async |this| {
            Ok(this.session_state.coordination.database_counters().await)
        })
        .map(Option::unwrap_or_default)
    }

    fn placement_advice(&self) -> Result<Vec<PlacementAdvice>, Error> {
        let advise = async |this: Self| {
            crate::advisor::advise(
                &*this.database,
                &this.catalog,
                &this.session_state.coordination,
                &crate::advisor::Constraints::NONE,
            )
            .await
        };
        self.awaited(Request::PlacementAdvice, advise).map(Option::unwrap_or_default)
    }

    fn tables(&self) -> Result<BTreeMap<u32, TableCounters>, Error> {
        self.awaited(Request::TableCounters, async |this| Ok(this.session_state.coordination.table_counters().await))
            .map(Option::unwrap_or_default)
    }
}

impl StatementContext {
    /// The number of trigger functions in progress.
    pub fn trigger_depth(&self) -> u32 {
        self.nesting.trigger_depth
    }

    /// Changes the settings for the rest of the top-level statement, and for the session if that statement succeeds.
    pub(super) fn change_settings(
        &self,
        change: impl FnOnce(&mut Settings) -> Result<(), Error>,
    ) -> Result<SettingsSnapshot, Error> {
        let change = |settings: &mut Settings| {
            let was_deferrable = settings.modes().deferrable;
            change(settings)?;
            if settings.modes().deferrable == was_deferrable {
                return Ok(());
            }
            let message = "SET TRANSACTION [NOT] DEFERRABLE must be called before any query";
            Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message))
        };
        self.top_level.settings.change(change, |old, new| {
            let name = if new.authorization() != old.authorization() {
                "session_authorization"
            } else if new.role() != old.role() {
                "role"
            } else {
                return Ok(());
            };
            self.refuse_identity_change(name)?;
            self.identity.current_rights(&*self.database, new).map(drop)
        })
    }

    /// Fails with 42501 if a SECURITY DEFINER routine sets the role or the session user, even to its current value.
    pub(super) fn refuse_identity_change(&self, name: &str) -> Result<(), Error> {
        if self.nesting.definer.is_some() && matches!(name, "role" | "session_authorization") {
            return Err(permission_denied(format!("cannot set parameter \"{name}\" within security-definer function")));
        }
        Ok(())
    }

    pub(super) fn count(&self, table: &Table, used: TableCounters) {
        if table.is_temporary() {
            return;
        }
        *self.session_state.coordination.registry_entry.activity().tables.entry(table.id).or_default() += used;
    }

    pub(super) fn count_index_scan(&self, table: &Table, index: u32) {
        if !table.is_temporary() {
            self.session_state.coordination.registry_entry.activity().tables.entry(index).or_default().scans += 1;
        }
    }

    /// Fails with 42501 unless the user has the privileges for this sequence function.
    fn check_sequence_privilege(&self, call: &SequenceCall) -> Result<(), Error> {
        let (oid, privileges) = match *call {
            SequenceCall::Next(oid) => (oid, Privileges::USAGE | Privileges::UPDATE),
            SequenceCall::Set(oid, ..) => (oid, Privileges::UPDATE),
            SequenceCall::Position(oid, true) => (oid, Privileges::SELECT),
            SequenceCall::Current(oid) | SequenceCall::Position(oid, false) => {
                (oid, Privileges::USAGE | Privileges::SELECT)
            }
            SequenceCall::Last => match self.session_state.sequences.last_sequence() {
                Some(oid) => (oid, Privileges::USAGE | Privileges::SELECT),
                None => return Ok(()),
            },
        };
        let rights = self.rights()?;
        let Some(sequence) = self.catalog.sequence_by_id(oid).filter(|_| !rights.is_superuser) else { return Ok(()) };
        // The right to write a table includes the use of its identity sequences.
        let can_write_table =
            |(table, _): (&Table, _)| rights.has(&table.acl, Privileges::INSERT | Privileges::UPDATE, |_| true);
        // A historical transaction has an old catalog, but current privileges apply. The gateway's cached catalog has
        // the current privileges, because the transaction has just refreshed that cache.
        let newer = Some(self.database.cached_catalog())
            .filter(|newer| self.read_only && !sequence.is_temporary() && newer.version() > self.catalog.version());
        let acl = newer.as_ref().unwrap_or(&self.catalog).acl_of(oid).cloned().unwrap_or_default();
        rights.require(&acl, privileges, ObjectKind::Sequence, &sequence.name).or_else(|refusal| {
            let is_identity_use = matches!(call, SequenceCall::Next(_))
                && self.catalog.identity_of(sequence).is_some_and(can_write_table);
            if is_identity_use { Ok(()) } else { Err(refusal) }
        })
    }

    /// Fails with 3D000 or 0A000 unless `name` is the session's database. Each database stores its own properties.
    pub(crate) fn require_own_database(&self, name: &str) -> Result<(), Error> {
        if name == self.identity.database {
            Ok(())
        } else if self.database.database_names().iter().any(|(_, known)| known == name) {
            Err(Error::unsupported(
                "changing another database",
                format!("Connect to database \"{name}\" and run the statement there."),
            ))
        } else {
            Err(Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist")))
        }
    }

    /// A binder for expressions that are bound during execution, such as defaults and checks.
    pub(super) fn binder(&self) -> Binder<'_> {
        Binder::new(&self.catalog, self, Positions::NONE, &[])
    }

    /// The bytes that work outside a plan may hold before it spills.
    pub(super) fn spill_threshold(&self) -> usize {
        self.settings.work_memory().unwrap_or(usize::MAX).min(self.session_state.work_memory)
    }

    pub(super) fn deferred(&self) -> MutexGuard<'_, Deferred> {
        self.session_state.deferred()
    }

    /// The `wanted` columns of a system table, for the selected objects or for all. Some system tables have to
    /// [wait for other instances](waits).
    pub(super) fn virtual_rows(
        &self,
        table: &VirtualTable,
        wanted: &[usize],
        selection: Option<&Selection>,
    ) -> Result<Vec<crate::value::Row>, Error> {
        let estimated_rows = |table: u32| {
            let cache = &self.database.gateways().session_registry().table_statistics;
            Some(
                cache.get(self.catalog.table_by_id(table)?.storage_id, crate::table_statistics::Purpose::Display)?.rows,
            )
        };
        let builds = || {
            let all = self.awaited(Request::IndexBuilds, async |this| {
                with_retries(|| Build::all_with_rates(&*this.database)).await
            })?;
            Ok(all
                .unwrap_or_default()
                .into_iter()
                .map(|(Build { table, index, process_id, rows_done, .. }, rows_per_second)| IndexBuildProgress {
                    table,
                    index,
                    process_id: process_id.max(0),
                    rows_done,
                    rows_per_second,
                    rows: estimated_rows(table).map_or(0, |rows| rows_done.max(rows as u64)),
                })
                .collect())
        };
        let sources = virtual_tables::TableContext {
            context: self,
            builds: &builds,
            gateways: self,
            epochs: &|| {
                self.awaited(Request::Epochs, async |this| this.database.history().epochs().await)
                    .map(Option::unwrap_or_default)
            },
            catalog: &self.catalog,
            selection,
            settings: &self.settings,
            database: &self.identity.database,
            rights: &*self.rights()?,
        };
        table.rows(&sources, wanted)
    }
}
