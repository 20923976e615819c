//! The database that a run fills under a temporary name.
//!
//! The name is a prefix derived from the final name, plus a suffix unique to the run. So a later run finds leftovers,
//! and no run can publish another's database. Only databases with that prefix are ever dropped.

use std::sync::Arc;
use std::time::SystemTime;

use quorate_shell::wire::Target;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::retry::{Backoff, OUTCOME_UNKNOWN};
use crate::session::{Session, identifier, literal};
use crate::{Error, say};

pub(crate) const SIDE: &str = "target";
/// Leaves space for the rest of a temporary name within an identifier.
const NAME_PREFIX_CHARS: usize = 24;
const IDENTIFIER_BYTES: usize = 63;

#[derive(Clone)]
pub(crate) struct Staging {
    /// Has the final name.
    target: Target,
    prefix: String,
    name: String,
    may_exist: bool,
    /// Locked while CREATE DATABASE runs. A DROP DATABASE before its end would find nothing to drop.
    creation: Arc<Mutex<()>>,
}

impl Staging {
    pub(crate) fn new(target: Target) -> Staging {
        let short_hash = |text: &str| format!("{:08x}", xxh3_64(text.as_bytes()) >> 32);
        let start = String::from_iter(target.database.chars().take(NAME_PREFIX_CHARS));
        let prefix = format!("{start}_incomplete_{}", short_hash(&target.database));
        let name = prefix.clone() + &short_hash(&format!("{} {:?}", std::process::id(), SystemTime::now()));
        Staging { target, prefix, name, may_exist: false, creation: Arc::default() }
    }

    /// The temporary name.
    pub(crate) fn name(&self) -> &str {
        &self.name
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

    /// Runs a statement in the maintenance database. A session kept open could time out during a long copy.
    async fn administer(&self, sql: &str) -> Result<Vec<Vec<String>>, Error> {
        let mut session = self.connect_to("postgres").await?;
        let result = session.query(sql).await;
        session.close().await;
        result
    }

    /// The staging databases to drop first. A check drops none: a run has no session in its own just before the rename.
    fn leftovers<'a>(&self, databases: &'a [String], is_check: bool) -> Vec<&'a String> {
        let is_suffix = |suffix: &str| {
            self.prefix.len() + suffix.len() == self.name.len() && suffix.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        databases.iter().filter(|name| !is_check && name.strip_prefix(&self.prefix).is_some_and(is_suffix)).collect()
    }

    /// Verifies that the final name is valid and free, and drops the leftovers of killed runs.
    pub(crate) async fn prepare(&self, is_check: bool) -> Result<(), Error> {
        let name = &self.target.database;
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-');
        if !name.chars().all(is_allowed) || name.starts_with('-') || name.len() > IDENTIFIER_BYTES {
            return Err(Error::Invalid(format!(
                "a database name has up to {IDENTIFIER_BYTES} ASCII letters, digits, \"_\" and \"-\"; end the target \
                 URL with another name than {name:?}"
            )));
        }
        let databases = self.administer("SELECT datname FROM pg_catalog.pg_database").await?.concat();
        if databases.contains(name) {
            let why = format!("the target already has a database {name:?}; drop it, or end the URL with another name");
            if !is_check {
                return Err(Error::Invalid(why));
            }
            say(&format!("Warning: {why}"));
        }
        for leftover in self.leftovers(&databases, is_check) {
            // Without FORCE, the session of a concurrent run protects its database.
            match self.administer(&format!("DROP DATABASE IF EXISTS {}", identifier(leftover))).await {
                Err(error) if error.code() == Some("55006") => {
                    return Err(Error::Invalid(format!(
                        "{leftover} is in use, probably by another migration to {name:?}; wait for that to end"
                    )));
                }
                result => result?,
            };
            say(&format!("Dropped {leftover}, which an earlier run left behind"));
        }
        Ok(())
    }

    /// Runs CREATE DATABASE in a task that goes on after Ctrl-C, as the server does.
    async fn create_uninterrupted(&self, sql: String) -> Result<(), Error> {
        let (staging, guard) = (self.clone(), Arc::clone(&self.creation).lock_owned().await);
        let task = tokio::spawn(async move {
            let _guard = guard;
            staging.administer(&sql).await.map(drop)
        });
        task.await.map_err(|error| Error::Invalid(error.to_string()))?
    }

    /// Creates the database and connects to it. Also returns whether the target accepted `ctype`.
    pub(crate) async fn create(&mut self, ctype: &str) -> Result<(Session, bool), Error> {
        self.may_exist = true;
        let create = format!("CREATE DATABASE {} TEMPLATE template0", identifier(&self.name));
        let has_ctype = match self.create_uninterrupted(format!("{create} LC_CTYPE {}", literal(ctype))).await {
            Err(error) if matches!(error.code(), Some("0A000" | "42809" | "22023")) => {
                self.create_uninterrupted(create).await.map(|()| false)
            }
            result => result.map(|()| true),
        }?;
        let mut session = self.connect().await?;
        session.apply_settings().await?;
        Ok((session, has_ctype))
    }

    /// Drops the database, unless it was published.
    pub(crate) async fn discard(&mut self) -> Result<(), Error> {
        if self.may_exist {
            drop(self.creation.lock().await);
            self.administer(&format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", identifier(&self.name))).await?;
            self.may_exist = false;
        }
        Ok(())
    }

    /// Gives the database its final name, and returns that. Fails if the name was taken meanwhile.
    pub(crate) async fn publish(&mut self) -> Result<&str, Error> {
        let name = &self.target.database;
        let rename = format!("ALTER DATABASE {} RENAME TO {}", identifier(&self.name), identifier(name));
        let mut backoff = Backoff::default();
        while let Err(error) = self.administer(&rename).await {
            if matches!(error.code(), None | Some(OUTCOME_UNKNOWN)) {
                return Err(Error::Invalid(format!("{error}; if the database {name:?} exists now, it is complete")));
            }
            backoff.pause(error).await?;
        }
        self.may_exist = false;
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_drops_leftovers_and_only_those_of_its_name() {
        let staging = |name: &str| Staging::new(format!("postgres://ann@127.0.0.1/{name}").parse().unwrap());
        let own = staging("shop");
        let databases =
            [staging("shop").name, staging("shop2").name, format!("{}_keep_it", own.prefix), "shop".to_owned()];
        assert_eq!(own.leftovers(&databases, false), [&databases[0]]);
        assert!(own.leftovers(&databases, true).is_empty());
    }
}
