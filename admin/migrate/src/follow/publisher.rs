//! The source as a publisher: its requirements, its publication and slot, and the closing of its database at cutover.
//!
//! All statements that change the source are in this file. After a cutover with `--reverse`, the grid is the source.

use std::time::Duration;

use quorate_replication::Lsn;
use quorate_shell::wire::Target;
use xxhash_rust::xxh3::xxh3_64;

use crate::check::Findings;
use crate::dump::OWN_OBJECT_PREFIX;
use crate::error::Error;
use crate::plan::Plan;
use crate::session::{Session, identifier, literal};
use crate::source::{RELATIONS, SIDE, Source};
use crate::staging;

/// The first version that publishes TRUNCATE and lets a session set `wal_sender_timeout`.
const OLDEST_VERSION: u32 = 12;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STARTUP_TIME: Duration = Duration::from_millis(200);
const LOCK_ATTEMPTS: u32 = 150;
/// The migration's own slot, and a temporary one for the snapshot that a cutover verifies.
const SLOTS_NEEDED: u32 = 2;

/// The name of a new migration's slot and publication.
pub(super) fn slot_name(from: &Target, to: &Target) -> String {
    let servers = String::from_iter(to.servers.iter().map(|server| format!("{server} ")));
    format!("{OWN_OBJECT_PREFIX}{:016x}", xxh3_64(format!("{servers}{} {}", to.database, from.database).as_bytes()))
}

/// Adds the reasons why the source cannot be followed. Changes nothing.
pub(crate) async fn check(plan: &Plan, source: &mut Source, findings: &mut Findings) -> Result<(), Error> {
    let mut refuse = |object: &str, reason: &str, remedy: &str| {
        findings.refuse(format!("Following {object}"), reason.to_owned(), remedy.to_owned());
    };
    if source.major_version < OLDEST_VERSION {
        refuse("the source", &format!("it needs PostgreSQL {OLDEST_VERSION} or later"), "migrate without --follow");
        return Ok(());
    }
    let server = format!(
        "SELECT current_setting('wal_level') = 'logical' AND NOT pg_is_in_recovery(),
            current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots
                WHERE NOT starts_with(slot_name, '{OWN_OBJECT_PREFIX}')) >= {SLOTS_NEEDED},
            pg_has_role(datdba, 'USAGE') FROM pg_database WHERE datname = current_database()"
    );
    let [is_logical, has_slots, owns_database] = source.session.row(&server).await?;
    if is_logical != "t" {
        let remedy = "connect to the primary; run ALTER SYSTEM SET wal_level = logical there, and restart it";
        refuse("the source", "it is no primary with wal_level = logical", remedy);
    }
    if has_slots != "t" {
        refuse("with a slot", "two free replication slots are needed", "raise max_replication_slots, and restart");
    }
    if owns_database != "t" {
        refuse("to a cutover", "only the owner can close the database", "connect as its owner, or as a superuser");
    }
    let tables = format!(
        "SELECT c.oid, name, relpersistence = 'u', is_full_usable, relreplident = 'f' AND is_full_usable
            OR EXISTS (SELECT FROM pg_index
                WHERE indrelid = c.oid AND indimmediate AND indisvalid
                AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
                AND NOT EXISTS (SELECT FROM pg_attribute
                    WHERE attrelid = c.oid AND attnum = ANY (indkey) AND attgenerated <> '')),
            pg_has_role(relowner, 'USAGE')
        FROM {RELATIONS} JOIN pg_class r ON r.oid = c.oid,
            LATERAL (SELECT {} OR NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''))
                AS identity (is_full_usable)
        WHERE c.relkind = 'r' ORDER BY 2",
        // From version 18 on, an identity must not contain a generated column that is not published.
        source.major_version < 18
    );
    for [oid, name, is_unlogged, is_full_usable, has_identity, is_owned] in source.session.rows(&tables).await? {
        if !plan.creates(&oid) {
            continue;
        }
        if is_unlogged == "t" {
            let remedy = format!("run ALTER TABLE {name} SET LOGGED, or leave the table out with --skip");
            refuse(&name, "the changes of an unlogged table are not in the WAL", &remedy);
        } else if has_identity != "t" {
            let reason =
                "it has no usable replica identity, so its updates and deletes would fail once it is published";
            let remedy = match is_full_usable.as_str() {
                "t" => format!("add a primary key, or run ALTER TABLE {name} REPLICA IDENTITY FULL"),
                _ => "give it a primary key without generated columns, and REPLICA IDENTITY DEFAULT".to_owned(),
            };
            refuse(&name, reason, &remedy);
        } else if is_owned != "t" {
            refuse(&name, "only its owner can publish it", "connect as its owner, or as a superuser");
        }
    }
    for step in plan.steps.iter().filter(|step| step.kind == "TRIGGER" && step.sql.starts_with("ALTER TABLE ")) {
        if step.sql.contains(" ENABLE ALWAYS TRIGGER ") || step.sql.contains(" ENABLE REPLICA TRIGGER ") {
            let remedy = format!("pass --skip {}, and enable it after the cutover", literal(&step.label));
            refuse(&step.label, "the trigger would fire for the changes that are applied", &remedy);
        }
    }
    Ok(())
}

/// A session in the source's database, or in the maintenance database if that is closed.
pub(super) async fn open_any(from: &Target) -> Result<Session, Error> {
    let mut maintenance = from.clone();
    "postgres".clone_into(&mut maintenance.database);
    let mut session = match Session::open(from, SIDE).await {
        Err(Error::Connection { .. }) => Session::open(&maintenance, SIDE).await?,
        opened => opened?,
    };
    session.query("SET default_transaction_read_only = off").await?;
    Ok(session)
}

/// The slots of all migrations from this database.
pub(super) async fn remaining_slots(from: &Target) -> Result<Vec<String>, Error> {
    let query = format!(
        "SELECT slot_name FROM pg_catalog.pg_replication_slots
        WHERE database = {} AND NOT temporary AND slot_name::text ~ '^{OWN_OBJECT_PREFIX}'",
        literal(&from.database)
    );
    let mut session = open_any(from).await?;
    let slots = session.query(&query).await?.concat();
    session.close().await;
    Ok(slots)
}

/// A session that can also stream changes.
pub(super) async fn open_replication(from: &Target, side: &'static str) -> Result<Session, Error> {
    let mut from = from.clone();
    from.is_replication = true;
    let mut session = Session::open(&from, side).await?;
    session.apply_settings().await?;
    // The stream is not read while a large transaction is written, or while tables are verified.
    session.query("SET wal_sender_timeout = 0").await?;
    Ok(session)
}

/// A snapshot that has exactly the transactions which commit before `position`.
pub(super) struct Snapshot {
    pub(super) name: String,
    pub(super) position: Lsn,
    /// The snapshot can be imported while this session is open and idle.
    pub(super) session: Session,
}

/// Creates a slot with this name, or else a temporary one, and returns its snapshot.
pub(super) async fn export_snapshot(from: &Target, side: &'static str, slot: Option<&str>) -> Result<Snapshot, Error> {
    let mut session = open_replication(from, side).await?;
    let [process_id] = session.row("SELECT pg_backend_pid()").await?;
    let slot = slot.map_or_else(|| format!("{OWN_OBJECT_PREFIX}verify_{process_id} TEMPORARY"), identifier);
    let [_, position, name, _] =
        session.row(&format!("CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput EXPORT_SNAPSHOT")).await?;
    Ok(Snapshot { name, position: Lsn::parse(&position)?, session })
}

/// An ordinary session on the source that may write.
pub(super) struct Publisher {
    pub(super) session: Session,
    /// The name of the slot and of the publication.
    pub(super) slot: String,
    process_id: String,
    is_grid: bool,
}

impl Publisher {
    pub(super) async fn connect(from: &Target, slot: String) -> Result<Publisher, Error> {
        Publisher::open(from, SIDE, slot).await
    }

    /// The same for PostgreSQL or the grid, as `side` says.
    pub(super) async fn open(from: &Target, side: &'static str, slot: String) -> Result<Publisher, Error> {
        let mut session = Session::open(from, side).await?;
        session.apply_settings().await?;
        let settings = "SET default_transaction_read_only = off; SET synchronous_commit = local; \
                        SET default_transaction_isolation = 'read committed'";
        session.query(settings).await?;
        let [process_id] = session.row("SELECT pg_backend_pid()").await?;
        Ok(Publisher { session, slot, process_id, is_grid: side == staging::SIDE })
    }

    pub(super) async fn close(self) {
        self.session.close().await;
    }

    /// Names the database and its cluster, whatever address leads there.
    pub(super) async fn identity(&mut self) -> Result<String, Error> {
        let query = "SELECT format('database %s of cluster %s', current_database(), system_identifier)
            FROM pg_control_system()";
        self.session.value_with_retries(query).await
    }

    /// Keeps other runs from copying, cutting over or aborting while this session lasts.
    pub(super) async fn lock(&mut self) -> Result<(), Error> {
        let lock = format!("SELECT pg_try_advisory_lock({})", xxh3_64(self.slot.as_bytes()) >> 1);
        // The session of a run that has just ended may linger.
        for _ in 0..LOCK_ATTEMPTS {
            if self.session.value_with_retries(&lock).await? == "t" {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Error::Invalid("another run of this migration is copying or cutting over; stop it, or wait".to_owned()))
    }

    pub(super) async fn publish(&mut self, tables: &[String]) -> Result<(), Error> {
        let tables =
            if tables.is_empty() { String::new() } else { format!("FOR TABLE ONLY {}", tables.join(", ONLY ")) };
        self.session.query(&format!("CREATE PUBLICATION {} {tables}", identifier(&self.slot))).await.map(drop)
    }

    /// Ends the session that streams from the slot: that of another run, or of a broken connection.
    pub(super) async fn free_slot(&mut self) -> Result<(), Error> {
        let end = format!(
            "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = {} AND active",
            literal(&self.slot)
        );
        self.terminate_all(&end).await
    }

    /// Ends another session of this run, and waits until it is gone.
    pub(super) async fn terminate_session_of(&mut self, other: &Publisher) -> Result<(), Error> {
        self.terminate_all(&format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = {}",
            other.process_id
        ))
        .await
    }

    /// Repeats a query that ends sessions until it finds none.
    async fn terminate_all(&mut self, query: &str) -> Result<(), Error> {
        while !self.session.query(query).await?.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Drops the slot and the publication, if they exist.
    pub(super) async fn remove(&mut self) -> Result<(), Error> {
        let drop_slot = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = {}",
            literal(&self.slot)
        );
        self.free_slot().await?;
        self.session.query(&drop_slot).await?;
        self.session.query(&format!("DROP PUBLICATION IF EXISTS {}", identifier(&self.slot))).await.map(drop)
    }

    pub(super) async fn has_slot(&mut self) -> Result<bool, Error> {
        let query = format!("SELECT count(*) FROM pg_replication_slots WHERE slot_name = {}", literal(&self.slot));
        Ok(self.session.value_with_retries(&query).await? != "0")
    }

    /// Fails unless the slot still has all changes from `position` on. The server would skip a gap without a word.
    pub(super) async fn require_changes_from(&mut self, position: Lsn) -> Result<(), Error> {
        let query = format!(
            "SELECT confirmed_flush_lsn <= '{position}' AND restart_lsn IS NOT NULL
                AND to_jsonb(s) ->> 'wal_status' IS DISTINCT FROM 'lost'
            FROM pg_replication_slots s WHERE slot_name = {}",
            literal(&self.slot)
        );
        if self.session.query(&query).await?.concat() == ["t"] {
            return Ok(());
        }
        Err(Error::Diverged(format!(
            "the replication slot {} no longer has the changes that the copy lacks: it was dropped, read by another \
             client, or exceeded max_slot_wal_keep_size",
            self.slot
        )))
    }

    /// A position behind all commits so far, which the stream is certain to reach.
    pub(super) async fn barrier_lsn(&mut self) -> Result<Lsn, Error> {
        // PostgreSQL's current position may lie in WAL that is not flushed for a long time.
        let position =
            if self.is_grid { "pg_current_wal_lsn()" } else { "pg_logical_emit_message(true, 'quorate_migrate', '')" };
        Ok(Lsn::parse(&self.session.value_with_retries(&format!("SELECT {position}")).await?)?)
    }

    /// The bytes of WAL behind a position, and the seconds since a commit time of the stream.
    pub(super) async fn lag(&mut self, position: Lsn, committed: i64) -> Result<[String; 2], Error> {
        let query = format!(
            "SELECT pg_size_pretty(greatest(pg_current_wal_lsn() - '{position}', 0)),
                round(extract(epoch FROM now() - '2000-01-01 UTC')::numeric - {committed} / 1e6, 1)"
        );
        self.session.row(&query).await
    }

    /// The statements that give the database its present connection limit and access mode back.
    pub(super) async fn reopen_sql(&mut self) -> Result<String, Error> {
        let query = "SELECT format('ALTER DATABASE %1$I CONNECTION LIMIT %2$s; ALTER DATABASE %1$I %3$s', datname,
                datconnlimit, coalesce('SET ' || (SELECT setting FROM pg_db_role_setting, unnest(setconfig) AS setting
                    WHERE setdatabase = d.oid AND setrole = 0
                        AND starts_with(setting, 'default_transaction_read_only=')),
                'RESET default_transaction_read_only'))
            FROM pg_database d WHERE datname = current_database()";
        self.session.value_with_retries(query).await
    }

    /// Runs the result of [`Publisher::reopen_sql`]. The grid takes these statements only one at a time.
    pub(super) async fn reopen(&mut self, reopen_sql: &str) -> Result<(), Error> {
        // The grid's database names contain no semicolon.
        for statement in reopen_sql.splitn(if self.is_grid { 2 } else { 1 }, ';') {
            self.session.query(statement).await?;
        }
        Ok(())
    }

    /// Fails if a session is connected that this role could not end.
    pub(super) async fn require_terminable_sessions(&mut self) -> Result<(), Error> {
        let query = "SELECT string_agg(pid::text, ', ') FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
            WHERE datname = current_database() AND current_setting('is_superuser') = 'off'
                AND (rolsuper OR NOT (pg_has_role(usesysid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE')))";
        let [sessions] = self.session.row(query).await?;
        if sessions.is_empty() {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "your role may not end the source's sessions with the process ids {sessions}; end them, or connect as a \
             superuser"
        )))
    }

    /// The names of the superusers as which other programs are connected, as one text.
    pub(super) async fn connected_superusers(&mut self) -> Result<String, Error> {
        let query = "SELECT string_agg(DISTINCT rolname::text, ', ')
            FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
            WHERE datname = current_database() AND rolsuper
                AND application_name <> current_setting('application_name')";
        self.session.value_with_retries(query).await
    }

    /// The OIDs of the tables in which open transactions have written.
    pub(super) async fn tables_being_written(&mut self) -> Result<Vec<String>, Error> {
        // A statement that is refused as read-only takes the table's lock too, but gets no transaction id. The locks of
        // a prepared transaction have no process.
        let query = "SELECT relation FROM pg_locks
            WHERE locktype = 'relation' AND mode = 'RowExclusiveLock' AND granted
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
                AND (pid IS NULL OR pid IN (SELECT pid FROM pg_locks WHERE locktype = 'transactionid' AND granted))";
        Ok(self.session.rows_with_retries::<1>(query).await?.concat())
    }

    /// Whether the database is as [`Publisher::close_database`] leaves it.
    pub(super) async fn is_closed(&mut self) -> Result<bool, Error> {
        let query = "SELECT datconnlimit = 0 AND EXISTS (SELECT FROM pg_db_role_setting
                WHERE setdatabase = d.oid AND setrole = 0 AND 'default_transaction_read_only=on' = ANY (setconfig))
            FROM pg_database d WHERE datname = current_database()";
        Ok(self.session.value_with_retries(query).await? == "t")
    }

    /// Closes the database to all but superusers, makes their sessions read-only, and ends those of other programs.
    ///
    /// The setting alone would not do: some drivers begin each transaction with READ WRITE.
    pub(super) async fn close_database(&mut self) -> Result<(), Error> {
        let name = identifier(&self.session.value_with_retries("SELECT current_database()").await?);
        for change in ["CONNECTION LIMIT 0", "SET default_transaction_read_only = on"] {
            self.session.query(&format!("ALTER DATABASE {name} {change}")).await?;
        }
        let closed = self.session.value_with_retries("SELECT clock_timestamp()").await?;
        // A role without pg_read_all_stats sees neither the type nor the start of other roles' sessions.
        let end = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database()
                AND usesysid IS NOT NULL AND application_name <> current_setting('application_name')
                AND coalesce(backend_type = 'client backend' AND backend_start <= '{closed}', true)"
        );
        self.terminate_all(&end).await?;
        // A session that was just starting is listed only a moment later.
        tokio::time::sleep(STARTUP_TIME).await;
        self.terminate_all(&end).await?;
        let prepared = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
        match self.session.rows(prepared).await?.pop() {
            Some([name]) => {
                Err(Error::Invalid(format!("the prepared transaction {name:?} is open; end it, and retry")))
            }
            None => Ok(()),
        }
    }
}
