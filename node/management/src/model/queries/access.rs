//! Queries on the validity of certificate keys and passwords.

use std::collections::BTreeSet;

use crate::model::keys::Credential;
use crate::model::state::Model;

impl Model {
    /// The refused keys. A key that instances share stays valid as long as one of them is in the grid.
    #[must_use]
    pub fn refused_keys(&self) -> BTreeSet<String> {
        let of_gone = self.keys.used.iter().filter(|(instance, _)| !self.instances.contains_key(instance));
        let of_gone = of_gone.flat_map(|(_, keys)| keys).filter(|key| self.user_of(key).is_none());
        of_gone.chain(&self.keys.revoked).cloned().collect()
    }

    /// Whether an accepted credential is still valid.
    #[must_use]
    pub fn accepts_credential(&self, credential: &Credential) -> bool {
        match credential {
            Credential::Key(key) => !self.refused_keys().contains(key),
            Credential::Password(role, version) => {
                self.roles.all.get(role).is_some_and(|role| role.changed <= *version)
            }
        }
    }

    pub(crate) fn user_of(&self, key: &str) -> Option<String> {
        let user = self.instances.values().find(|instance| self.keys.current_key(instance.number) == Some(key));
        user.map(|instance| instance.full_name())
    }
}
