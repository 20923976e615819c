//! The default settings of new sessions, from ALTER DATABASE and ALTER ROLE … SET. They are stored in one row, which is
//! duplicated in every replica set.
//!
//! A gateway caches them for a few seconds, or until it is notified of a change, so that a new connection needs no
//! read. It keeps using the cached settings for as long as the row cannot be read.

use std::time::Duration;

use super::Coordination;
use crate::cancel::with_timeout;
use crate::error::{Error, SqlState};
use crate::session_registry::SessionDefault;
use crate::settings::needs_superuser;
use crate::storage::system_rows::{SystemRow, encode};
use crate::storage::{Declarations, ReadMode, Transaction, with_retries};

const CACHE_SECONDS: i64 = 5;
/// How long a new session waits for the row.
const READ_TIMEOUT: Duration = Duration::from_millis(1500);
const BYTES_MAX: usize = 512 << 10;

impl Coordination {
    /// The default settings for a user, in the order in which they apply. Also puts the session under its database's
    /// memory quota.
    pub(crate) async fn defaults(&self, user: &str) -> Vec<(String, String)> {
        let (registry, now) = (self.database.gateways().session_registry(), self.timer.now().timestamp());
        let (read_at, changes) = {
            let cache = registry.defaults();
            (cache.read_at, cache.changes)
        };
        let is_old = read_at.is_none_or(|at| !(at..at + CACHE_SECONDS).contains(&now));
        if is_old && self.database.require_feature("a default").is_ok() {
            let read = with_timeout(&*self.timer, READ_TIMEOUT, with_retries(|| self.read_defaults()))
                .await
                .and_then(Result::ok);
            let mut cache = registry.defaults();
            if cache.changes == changes && (read.is_some() || read_at.is_some()) {
                cache.read_at = Some(now);
            }
            // If the defaults changed during this read, do not overwrite newer ones that another session has cached.
            if let Some(read) = read.filter(|_| cache.changes == changes || cache.read_at.is_none()) {
                cache.all = read;
            }
        }
        let cache = registry.defaults();
        let of = |role| cache.all.iter().filter(move |it| it.role.as_deref() == role).map(|it| (&it.name, &it.value));
        registry.memory_quota.join(crate::settings::quota("quorate.memory_quota", &cache.all));
        let roles = self.database.roles();
        // With legacy settings, ALTER ROLE … RESET cannot remove these, so they must not apply.
        let role = roles.all.get(user).filter(|_| roles.enforces_settings);
        let in_all_databases = role.into_iter().flat_map(|role| &role.settings);
        let chosen = of(None).chain(in_all_databases).chain(of(Some(user)));
        let chosen = chosen.map(|(name, value)| (name.clone(), value.clone()));
        self.database.initial_settings().into_iter().chain(chosen).collect()
    }

    /// All committed defaults, not from the cache.
    pub(crate) async fn stored_defaults(&self) -> Result<Vec<SessionDefault>, Error> {
        match self.database.require_feature("a default") {
            Ok(()) => with_retries(|| self.read_defaults()).await,
            Err(_) => Ok(Vec::new()),
        }
    }

    async fn read_defaults(&self) -> Result<Vec<SessionDefault>, Error> {
        let mut transaction = self.begin()?;
        // The row is duplicated in every replica set, so any set that responds can serve the read.
        transaction.statement().declare(Declarations { allows_partial: Some(true), ..Default::default() });
        let all = SystemRow::defaults().read(ReadMode::Validated, &mut *transaction).await?;
        transaction.commit().await.map(|()| all.unwrap_or_default())
    }

    /// Sets or removes a default for one role or for all. Without a `name`, removes all settings that the user may
    /// change.
    pub(crate) async fn change_default(
        &self,
        role: Option<&str>,
        name: Option<&str>,
        value: Option<String>,
        is_superuser: bool,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        self.database.require_feature("SET in ALTER DATABASE or ALTER ROLE")?;
        let row = SystemRow::defaults();
        let mut all: Vec<SessionDefault> = row.read(ReadMode::EXCLUSIVE, transaction).await?.unwrap_or_default();
        let is_enforced = self.database.roles().enforces_settings;
        let is_changed =
            |stored: &str| name.map_or(is_superuser || !needs_superuser(stored, is_enforced), |name| stored == name);
        all.retain(|default| default.role.as_deref() != role || !is_changed(&default.name));
        let role = role.map(str::to_owned);
        all.extend(name.zip(value).map(|(name, value)| SessionDefault { role, name: name.to_owned(), value }));
        let value = encode(&all);
        if value.len() > BYTES_MAX {
            let message = format!(
                "settings stored by ALTER DATABASE and ALTER ROLE cannot exceed {} KiB in total",
                BYTES_MAX >> 10
            );
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Remove some with ALTER DATABASE ... RESET or ALTER ROLE ... RESET."));
        }
        self.state().changes_defaults = true;
        row.write(Some(value), transaction).await
    }
}
