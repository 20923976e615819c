//! The grid's roles as this instance's sessions see them, and the way by which they change them.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use quorate_management::roles as recorded;
use quorate_sql::catalog::{GridRole, Roles, RolesChange};
use quorate_sql::error::Error;
use quorate_sql::parse::Verifier;
use tokio::sync::watch;

/// Has management make a change, and waits a moment for all instances to hear of it.
pub type Propose = Box<dyn Fn(recorded::Change) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// Those of the newest orders.
#[derive(Default)]
pub struct KnownRoles {
    newest: watch::Sender<Arc<Roles>>,
    propose: OnceLock<Propose>,
}

impl KnownRoles {
    /// Says how changes are made; once.
    pub fn connect(&self, propose: Propose) {
        assert!(self.propose.set(propose).is_ok(), "an instance enters its grid once");
    }

    /// As they are now.
    pub fn get(&self) -> Arc<Roles> {
        self.newest.borrow().clone()
    }

    /// Takes over those of newer orders.
    pub fn take(&self, roles: &recorded::Roles) {
        if roles.version == self.get().version {
            return;
        }
        let known = |role: &recorded::Role| GridRole {
            oid: role.oid,
            superuser: role.superuser,
            creates_roles: role.creates_roles,
            creates_databases: role.creates_databases,
            login: role.login,
            inherits: role.inherits,
            verifier: role.verifier.as_ref().and_then(|text| Verifier::read(&text.0)),
            valid_until: role.valid_until,
            member_of: role.member_of.clone(),
        };
        let all = roles.all.iter().map(|(name, role)| (name.clone(), known(role))).collect();
        let seed = roles.seed.as_ref().map(|seed| seed.0.clone().into_bytes());
        self.newest.send_replace(Arc::new(Roles { version: roles.version, all, seed }));
    }

    /// Completes once they are of this version at least.
    pub async fn reach(&self, version: u64) {
        // The sender is here.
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
            login: role.login,
            inherits: role.inherits,
            verifier: role.verifier.map(|verifier| recorded::Secret(verifier.text())),
            valid_until: role.valid_until,
            member_of: role.member_of,
        };
        let roles = roles.into_iter().map(|(name, role)| (name, role.map(to_record))).collect();
        let propose = self.propose.get().ok_or_else(|| Error::retry("the instance is starting"))?;
        propose(recorded::Change::Replace { version, roles, by }).await
    }
}
