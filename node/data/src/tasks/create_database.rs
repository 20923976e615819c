//! Fills a database that `CREATE DATABASE` has defined and no session can see yet: the template's rows, then the owner.
//!
//! A copy is a backup of one epoch that is restored as it is read, without a repository in between.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_backup::{Destination as _, Error as BackupError, Origin, Record, Source as _};
use quorate_management::model::options::RequestId;
use quorate_platform::{Pause, RetryPolicy, retry};
use quorate_sql::catalog::{Rights, oids};
use quorate_sql::error::Error;
use quorate_sql::keywords::quote_ident;
use quorate_sql::session::{Environment, Session};
use quorate_sql::session_registry::SessionDefault;
use quorate_sql::storage::system_rows::{self, SystemRow};
use quorate_sql::storage::{self, Database as _, TransactionOptions};

use super::backup::{BackupSource, RestoreDestination};
use crate::sql::database::Database;

/// Each step is idempotent, and is retried long enough for a replica set to elect a leader or an instance to restart.
const RETRIES: RetryPolicy = RetryPolicy {
    pause: Pause::Fixed(Duration::from_millis(200)),
    timeout: Some(Duration::from_secs(60)),
    ..RetryPolicy::UNLIMITED
};

fn is_unavailable(error: &BackupError) -> bool {
    matches!(error, BackupError::Database(_))
}

/// A copy keeps the template's default isolation level. As in PostgreSQL, it takes none of its other settings.
fn without_settings(mut record: Record) -> Result<Record, BackupError> {
    if let Some(value) = record.value.as_mut().filter(|_| record.key == SystemRow::defaults().key) {
        let mut defaults: Vec<SessionDefault> =
            system_rows::decode(value).map_err(|error| BackupError::Damaged(error.message.clone()))?;
        defaults.retain(|default| default.role.is_none() && default.name == "default_transaction_isolation");
        *value = system_rows::encode(&defaults);
    }
    Ok(record)
}

impl Database {
    fn as_template(&self, request: RequestId) -> BackupSource<'_> {
        let origin = Origin { identity: String::new(), lineage: self.inner.lineage() };
        BackupSource { database: self, origin, hold: request, is_continuous: false }
    }

    /// Copies `template` into this empty database. May be called only once, and must be followed by
    /// [`Database::release_template`] on the template.
    pub fn copy_from<'a>(
        &'a self,
        template: &'a Database,
        request: RequestId,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            let source = template.as_template(request);
            let epoch = retry(RETRIES, is_unavailable, || source.create_epoch()).await?;
            let held = [&epoch];
            if !retry(RETRIES, is_unavailable, || source.hold(&held)).await? {
                return Err(BackupError::EpochGone);
            }
            let view = retry(RETRIES, is_unavailable, || source.view(&epoch)).await?;
            let destination = RestoreDestination::at(self, &epoch, view.layout());
            let (mut cursor, mut end) = (Some(Vec::new()), 0);
            while let Some(from) = cursor {
                let (page, next) = retry(RETRIES, is_unavailable, || view.page(None, &from)).await?;
                let is_slot = |record: &Record| record.key.starts_with(&SystemRow::replication_slot("").key);
                let page = page
                    .into_iter()
                    .filter(|record| !is_slot(record))
                    .map(without_settings)
                    .collect::<Result<Vec<_>, _>>()?;
                let records: Vec<(u64, Record)> = (end..).zip(page).collect();
                (cursor, end) = (next, end + records.len() as u64);
                retry(RETRIES, is_unavailable, || destination.write(records.clone(), end)).await?;
            }
            retry(RETRIES, is_unavailable, || destination.finish(view.catalog())).await
        })
    }

    /// Releases the epoch that a copy of this database has held. After a failure it is kept until it expires.
    pub fn release_template(&self, request: RequestId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.as_template(request).hold(&[]).await {
                tracing::info!(%error, "could not release the epoch of a template; it is kept until it expires");
            }
        })
    }

    /// Gives a new database its owner, and the default privileges on the database in place of its template's.
    pub fn initialize<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        owner: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let is_transient = |error: &Error| matches!(error.code.class(), "40" | "57" | "58" | "08");
            retry(RETRIES, is_transient, || self.try_initialize(name, owner)).await
        })
    }

    async fn try_initialize(self: &Arc<Self>, name: &str, owner: Option<&str>) -> Result<(), Error> {
        let catalog = self.read_current_catalog().await?;
        let (acl, quoted) = (&catalog.acl().database, quote_ident(name));
        let mut statements = vec![
            format!("ALTER DATABASE {quoted} OWNER TO {}", quote_ident(owner.unwrap_or(Rights::SUPERUSERS))),
            format!("REVOKE ALL ON DATABASE {quoted} FROM PUBLIC"),
            format!("GRANT CONNECT, TEMPORARY ON DATABASE {quoted} TO PUBLIC"),
        ];
        statements.extend(catalog.acl().comment.as_ref().map(|_| format!("COMMENT ON DATABASE {quoted} IS NULL")));
        let grantees = acl.grants.iter().filter_map(|granted| granted.grantee.as_deref());
        statements.extend(grantees.map(|role| format!("REVOKE ALL ON DATABASE {quoted} FROM {}", quote_ident(role))));

        let environment = Environment {
            timer: Arc::new(quorate_platform::sleep),
            process_id: 0,
            startup_parameters: Vec::new(),
            work_memory: 0,
            scratch: Arc::default(),
        };
        let mut session = Session::new(self.clone(), Rights::SUPERUSERS.to_owned(), name.to_owned(), environment)?;
        session.authenticated_as(oids::USER);
        let mut script = session.script(&statements.join(";"))?;
        while script.next(&mut session).await?.is_some() {}
        session.close().await;
        Ok(())
    }

    async fn read_current_catalog(&self) -> Result<Arc<quorate_sql::catalog::Catalog>, Error> {
        let mut transaction = self.begin(&TransactionOptions { read_only: true, ..Default::default() })?;
        storage::current_catalog(&mut *transaction).await
    }

    /// The role that owns this database, for display. Waits at most `timeout` for a catalog that is known to be
    /// outdated or was never read.
    pub fn owner(&self, timeout: Duration) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            let refresh = async {
                if self.cached_catalog().version() == 0 {
                    return self.read_current_catalog().await;
                }
                self.begin(&TransactionOptions { read_only: true, ..Default::default() })?.catalog().read().await
            };
            let fresh = match self.inner.is_loaded_at_level_2() {
                true => tokio::time::timeout(timeout, refresh).await.ok().and_then(Result::ok),
                false => None,
            };
            fresh.unwrap_or_else(|| self.cached_catalog()).acl().database.owner.clone()
        })
    }
}
