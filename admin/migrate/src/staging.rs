//! The database that a run fills under a temporary name.
//!
//! The name is a prefix derived from the final name, plus a suffix unique to the run. So a later run finds leftovers,
//! and no run can publish another's database. Only databases with that prefix are ever dropped.
//!
//! A run takes a leftover over by renaming it, which fails while any session uses it. The leftover's progress is
//! recorded in the names of empty schemas, which also hold the plan's fingerprint. They are dropped before publication.

use std::sync::Arc;
use std::time::SystemTime;

use quorate_shell::wire::Target;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::Error;
use crate::locale::Locale;
use crate::retry::{Backoff, OUTCOME_UNKNOWN};
use crate::session::{Session, identifier};
use crate::terminal::print_line;

pub(crate) const SIDE: &str = "target";
/// Leaves space for the rest of a temporary name within an identifier.
const NAME_PREFIX_CHARS: usize = 24;
const IDENTIFIER_BYTES: usize = 63;
const DATABASES: &str = "SELECT datname FROM pg_catalog.pg_database";

/// How far a run has come. Each state includes the former.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The tables exist, and can be emptied and filled. Some indexes may exist.
    Loading,
    /// Triggers, foreign keys and policies may exist too, so rows can no longer be copied.
    Finishing,
}

impl Progress {
    fn marker(self, fingerprint: u128) -> String {
        format!(
            "quorate_migrate_{fingerprint:032x}_{}",
            if self == Progress::Loading { "loading" } else { "finishing" }
        )
    }
}

#[derive(Clone)]
pub(crate) struct Staging {
    /// Has the final name.
    target: Target,
    prefix: String,
    name: String,
    may_exist: bool,
    /// The database has a record of its progress.
    is_resumable: bool,
    /// Locked while the database gets its name. A DROP DATABASE before its end would find nothing to drop.
    creation: Arc<Mutex<()>>,
}

impl Staging {
    pub(crate) fn new(target: Target) -> Staging {
        let short_hash = |text: &str| format!("{:08x}", xxh3_64(text.as_bytes()) >> 32);
        let start = String::from_iter(target.database.chars().take(NAME_PREFIX_CHARS));
        let prefix = format!("{start}_incomplete_{}", short_hash(&target.database));
        let name = prefix.clone() + &short_hash(&format!("{} {:?}", std::process::id(), SystemTime::now()));
        Staging { target, prefix, name, may_exist: false, is_resumable: false, creation: Arc::default() }
    }

    /// The temporary name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The grid, with the final name.
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// The name of the complete copy while it follows the source. A run without `--follow` leaves it alone.
    pub(crate) fn following_name(&self) -> String {
        let (start, hash) = self.prefix.rsplit_once("_incomplete_").unwrap_or_default();
        format!("{start}_following_{hash}")
    }

    pub(crate) async fn databases(&self) -> Result<Vec<String>, Error> {
        Ok(self.administer(DATABASES).await?.concat())
    }

    /// Drops the databases that killed runs have left behind.
    pub(crate) async fn drop_leftovers(&self) -> Result<(), Error> {
        for leftover in self.leftovers(&self.databases().await?) {
            self.administer(&format!("DROP DATABASE IF EXISTS {}", identifier(leftover))).await?;
        }
        Ok(())
    }

    async fn connect_to(&self, database: &str) -> Result<Session, Error> {
        let mut target = self.target.clone();
        database.clone_into(&mut target.database);
        Session::open(&target, SIDE).await
    }

    /// Opens a session with the database's own default settings.
    pub(crate) async fn connect(&self) -> Result<Session, Error> {
        self.connect_to(&self.name).await
    }

    /// Opens a further session for loading. The settings that were copied from the source must not restrict it.
    pub(crate) async fn connect_to_load(&self) -> Result<Session, Error> {
        self.connect_to_write(&self.name).await
    }

    /// The same for any database of the grid.
    pub(crate) async fn connect_to_write(&self, database: &str) -> Result<Session, Error> {
        let mut session = self.connect_to(database).await?;
        session.query("SET ROLE NONE; SET default_transaction_read_only = off").await?;
        session.apply_settings().await?;
        Ok(session)
    }

    pub(crate) fn is_resumable(&self) -> bool {
        self.is_resumable
    }

    /// Runs a statement in the maintenance database. A session kept open could time out during a long copy.
    pub(crate) async fn administer(&self, sql: &str) -> Result<Vec<Vec<String>>, Error> {
        let mut session = self.connect_to("postgres").await?;
        let result = session.query(sql).await;
        session.close().await;
        result
    }

    /// The staging databases of other runs with the same final name.
    fn leftovers<'a>(&self, databases: &'a [String]) -> Vec<&'a String> {
        let is_suffix = |suffix: &str| {
            self.prefix.len() + suffix.len() == self.name.len() && suffix.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        databases.iter().filter(|name| name.strip_prefix(&self.prefix).is_some_and(is_suffix)).collect()
    }

    /// Verifies that the final name is valid and free.
    pub(crate) async fn prepare(&self, is_check: bool) -> Result<(), Error> {
        let name = &self.target.database;
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-');
        if !name.chars().all(is_allowed) || name.starts_with('-') || name.len() > IDENTIFIER_BYTES {
            return Err(Error::Invalid(format!(
                "a database name has up to {IDENTIFIER_BYTES} ASCII letters, digits, \"_\" and \"-\"; end the target \
                 URL with another name than {name:?}"
            )));
        }
        let databases = self.databases().await?;
        if databases.contains(name) {
            let why = format!("the target already has a database {name:?}; drop it, or end the URL with another name");
            if !is_check {
                return Err(Error::Invalid(why));
            }
            print_line(&format!("Warning: {why}"));
        }
        Ok(())
    }

    /// Takes over a leftover that was made by the same plan, and drops all others.
    pub(crate) async fn resume(&mut self, fingerprint: u128) -> Result<Option<(Session, Progress)>, Error> {
        let databases = self.databases().await?;
        let mut resumed = None;
        for leftover in self.leftovers(&databases) {
            // The session of a concurrent run protects its database from both statements.
            let result = if resumed.is_some() {
                self.administer(&format!("DROP DATABASE IF EXISTS {}", identifier(leftover))).await.map(drop)
            } else {
                (self.may_exist, self.is_resumable) = (true, true);
                let rename = format!("ALTER DATABASE {} RENAME TO {}", identifier(leftover), identifier(&self.name));
                self.create_uninterrupted(rename).await.inspect_err(|_| self.is_resumable = false)
            };
            result.map_err(|error| match error.code() {
                Some("55006") => Error::Invalid(format!(
                    "{leftover} is in use, probably by another migration to {:?}, or by the last statement of a \
                     killed one; wait for that to end",
                    self.target.database
                )),
                _ => error,
            })?;
            if resumed.is_none() {
                resumed = self.inspect(fingerprint).await?;
                if resumed.is_some() {
                    print_line(&format!("Resuming {leftover}, which an earlier run left behind"));
                    continue;
                }
                self.discard().await?;
            }
            print_line(&format!("Dropped {leftover}, which an earlier run left behind"));
        }
        Ok(resumed)
    }

    /// Reads the progress of the database, if it can be resumed.
    async fn inspect(&self, fingerprint: u128) -> Result<Option<(Session, Progress)>, Error> {
        // A run may have been killed before the database was usable.
        let Ok(mut session) = self.connect_to_load().await else { return Ok(None) };
        let schemas = session.query("SELECT nspname FROM pg_catalog.pg_namespace").await?.concat();
        let is_reached = |progress: &Progress| schemas.contains(&progress.marker(fingerprint));
        match [Progress::Finishing, Progress::Loading].into_iter().find(is_reached) {
            Some(progress) if session.await_abandoned_builds().await? => Ok(Some((session, progress))),
            _ => {
                session.close().await;
                Ok(None)
            }
        }
    }

    pub(crate) async fn record(
        &mut self,
        session: &mut Session,
        fingerprint: u128,
        progress: Progress,
    ) -> Result<(), Error> {
        session.run_ddl(&format!("CREATE SCHEMA IF NOT EXISTS {}", progress.marker(fingerprint)), false).await?;
        self.is_resumable = true;
        Ok(())
    }

    pub(crate) async fn erase_progress(&mut self, session: &mut Session, fingerprint: u128) -> Result<(), Error> {
        let markers = [Progress::Loading, Progress::Finishing].map(|progress| progress.marker(fingerprint));
        self.is_resumable = false;
        session.run_ddl(&format!("DROP SCHEMA IF EXISTS {}", markers.join(", ")), false).await
    }

    /// Creates or renames the database in a task that goes on after Ctrl-C, as the server does.
    async fn create_uninterrupted(&self, sql: String) -> Result<(), Error> {
        let (staging, guard) = (self.clone(), Arc::clone(&self.creation).lock_owned().await);
        let task = tokio::spawn(async move {
            let _guard = guard;
            staging.administer(&sql).await.map(drop)
        });
        task.await.map_err(|error| Error::Invalid(error.to_string()))?
    }

    /// Creates the database and connects to it. Also returns the closest locale that the target accepted.
    pub(crate) async fn create(&mut self, wanted: &Locale) -> Result<(Session, Locale), Error> {
        self.may_exist = true;
        let create = format!("CREATE DATABASE {} TEMPLATE template0", identifier(&self.name));
        let mut choices = wanted.choices().into_iter().peekable();
        let mut chosen = Locale::default();
        while let Some(locale) = choices.next() {
            match self.create_uninterrupted(create.clone() + &locale.options()).await {
                Err(error)
                    if choices.peek().is_some()
                        && matches!(error.code(), Some("0A000" | "42704" | "42809" | "22023" | "42601")) => {}
                created => {
                    chosen = created.map(|()| locale)?;
                    break;
                }
            }
        }
        let mut session = self.connect().await?;
        session.apply_settings().await?;
        Ok((session, chosen))
    }

    /// Drops the database, unless it was published.
    pub(crate) async fn discard(&mut self) -> Result<(), Error> {
        self.is_resumable = false;
        if self.may_exist {
            drop(self.creation.lock().await);
            self.administer(&format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", identifier(&self.name))).await?;
            self.may_exist = false;
        }
        Ok(())
    }

    /// Gives the database a name that outlasts the run. Fails if the name was taken meanwhile.
    pub(crate) async fn publish(&mut self, name: &str) -> Result<(), Error> {
        let rename = format!("ALTER DATABASE {} RENAME TO {}", identifier(&self.name), identifier(name));
        let mut backoff = Backoff::new();
        while let Err(error) = self.administer(&rename).await {
            if matches!(error.code(), None | Some(OUTCOME_UNKNOWN)) {
                return Err(Error::Invalid(format!("{error}; if the database {name:?} exists now, it is complete")));
            }
            backoff.pause(error).await?;
        }
        self.may_exist = false;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leftovers_of_the_same_name_are_touched() {
        let staging = |name: &str| Staging::new(format!("postgres://ann@127.0.0.1/{name}").parse().unwrap());
        let own = staging("shop");
        let databases =
            [staging("shop").name, staging("shop2").name, format!("{}_keep_it", own.prefix), "shop".to_owned()];
        assert_eq!(own.leftovers(&databases), [&databases[0]]);
    }
}
