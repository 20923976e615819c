//! The grid's roles as this instance's sessions see and change them.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use quorate_management::model::roles as recorded;
use quorate_sql::catalog::{GridRole, Roles, RolesChange};
use quorate_sql::error::Error;
use quorate_sql::parse::Verifier;
use tokio::sync::watch;

/// Proposes a change to management, and briefly waits for all instances to learn of it.
pub type Propose =
    Box<dyn Fn(quorate_management::commands::roles::Change) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// The roles of the newest desired state.
#[derive(Default)]
pub struct RoleCache {
    newest: watch::Sender<Arc<Roles>>,
    propose: OnceLock<Propose>,
}

impl RoleCache {
    /// Sets how changes are proposed. Must be called only once.
    pub fn connect(&self, propose: Propose) {
        assert!(self.propose.set(propose).is_ok(), "an instance enters its grid once");
    }

    /// The current roles.
    pub fn get(&self) -> Arc<Roles> {
        self.newest.borrow().clone()
    }

    /// Adopts the roles of a newer desired state.
    pub fn take(&self, roles: &recorded::Roles, enforces_settings: bool) {
        let known = self.get();
        if (roles.version, enforces_settings) == (known.version, known.enforces_settings) {
            return;
        }
        let to_grid_role = |role: &recorded::Role| GridRole {
            oid: role.oid,
            superuser: role.superuser,
            creates_roles: role.creates_roles,
            creates_databases: role.creates_databases,
            bypasses_row_security: role.bypasses_row_security,
            replicates: role.replicates,
            login: role.login,
            connection_limit: role.connection_limit,
            inherits: role.inherits,
            verifier: role.verifier.as_ref().and_then(|text| Verifier::read(&text.0)),
            valid_until: role.valid_until,
            member_of: role.member_of.clone(),
            settings: role.settings.clone(),
        };
        let all = roles.all.iter().map(|(name, role)| (name.clone(), to_grid_role(role))).collect();
        let seed = roles.seed.as_ref().map(|seed| seed.0.clone().into_bytes());
        self.newest.send_replace(Arc::new(Roles { version: roles.version, all, seed, enforces_settings }));
    }

    /// Completes once the roles have at least this version.
    pub async fn reach(&self, version: u64) {
        // Cannot fail, since `self` owns the sender.
        drop(self.newest.subscribe().wait_for(|roles| roles.version >= version).await);
    }

    /// See [`quorate_sql::storage::Database::change_roles`].
    pub(crate) async fn change(&self, RolesChange { version, roles, by }: RolesChange) -> Result<(), Error> {
        let to_record = |role: GridRole| recorded::Role {
            oid: role.oid,
            changed: 0,
            superuser: role.superuser,
            creates_roles: role.creates_roles,
            creates_databases: role.creates_databases,
            bypasses_row_security: role.bypasses_row_security,
            replicates: role.replicates,
            login: role.login,
            connection_limit: role.connection_limit,
            inherits: role.inherits,
            verifier: role.verifier.map(|verifier| recorded::Secret(verifier.text())),
            valid_until: role.valid_until,
            member_of: role.member_of,
            settings: role.settings,
        };
        let roles = roles.into_iter().map(|(name, role)| (name, role.map(to_record))).collect();
        let propose = self.propose.get().ok_or_else(|| Error::serialization_failure("the instance is starting"))?;
        propose(quorate_management::commands::roles::Change::Replace { version, roles, by }).await
    }
}
