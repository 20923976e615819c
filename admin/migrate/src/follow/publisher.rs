//! The source as a publisher: its publication and slot, and the closing of its database at cutover.
//!
//! All statements that change the source are in this file. After a cutover with `--reverse`, the grid is the source.

use std::time::Duration;

use quorate_replication::Lsn;
use quorate_shell::wire::Target;
use xxhash_rust::xxh3::xxh3_64;

use crate::dump::OWN_OBJECT_PREFIX;
use crate::error::Error;
use crate::session::{Session, identifier, literal};
use crate::source::SIDE;
use crate::staging;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STARTUP_TIME: Duration = Duration::from_millis(200);
const LOCK_ATTEMPTS: u32 = 150;

/// The name of a new migration's slot and publication.
pub(super) fn slot_name(from: &Target, to: &Target) -> String {
    let servers = String::from_iter(to.servers.iter().map(|server| format!("{server} ")));
    format!("{OWN_OBJECT_PREFIX}{:016x}", xxh3_64(format!("{servers}{} {}", to.database, from.database).as_bytes()))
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

    /// Adds a table to the publication, unless it is there.
    pub(super) async fn add_table(&mut self, oid: &str, name: &str) -> Result<(), Error> {
        let query = format!(
            "SELECT count(*) FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
            WHERE pubname = {} AND prrelid = {oid}",
            literal(&self.slot)
        );
        if self.session.value_with_retries(&query).await? == "0" {
            self.session.query(&format!("ALTER PUBLICATION {} ADD TABLE ONLY {name}", identifier(&self.slot))).await?;
        }
        Ok(())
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
