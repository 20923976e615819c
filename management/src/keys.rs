//! Which keys of certificates count no more, although their authority is trusted: those of instances that have left, and those that were revoked.
//!
//! Only refusals are recorded, never permissions: an instance that is behind with its orders keeps no member out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::command::{Refused, Reply};
use crate::era::ERAS_LEVEL;
use crate::model::{InstanceNumber, Millis, Model};
use crate::roles::Objection;
use crate::upgrade::require;

/// Keys that are remembered of one instance, the newest: they travel with all orders.
const REMEMBERED: usize = 8;

/// Keys, by their fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Keys {
    /// Those that each instance has used, the newest last; also after it has left.
    used: BTreeMap<InstanceNumber, Vec<String>>,
    revoked: BTreeSet<String>,
}

/// A change of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// An instance uses this one now.
    Used(InstanceNumber, String),
    /// An operator wants it refused.
    Revoke(String),
}

/// How a caller has shown who it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Proof {
    /// By the certificate of this key.
    Key(String),
    /// By the password of a role, at this [version](crate::roles::Roles::version) of the roles.
    Password(String, u64),
}

impl Keys {
    pub(crate) fn is_empty(&self) -> bool {
        self.used.is_empty() && self.revoked.is_empty()
    }

    fn present(&self, instance: InstanceNumber) -> Option<&str> {
        self.used.get(&instance)?.last().map(String::as_str)
    }
}

impl Model {
    /// What is to be recorded when an instance says that it uses this key.
    #[must_use]
    pub fn news_of_key(&self, instance: InstanceNumber, key: &str) -> Option<Change> {
        let is_news = self.instances.contains_key(&instance) && self.keys.present(instance) != Some(key);
        (is_news && self.level >= ERAS_LEVEL && !self.refused_keys().contains(key))
            .then(|| Change::Used(instance, key.to_owned()))
    }

    /// The keys that open no door. One that instances share counts as long as one of them is there.
    #[must_use]
    pub fn refused_keys(&self) -> BTreeSet<String> {
        let of_gone = self.keys.used.iter().filter(|(instance, _)| !self.instances.contains_key(instance));
        let of_gone = of_gone.flat_map(|(_, keys)| keys).filter(|key| self.user_of(key).is_none());
        of_gone.chain(&self.keys.revoked).cloned().collect()
    }

    /// Whether a proof that was good still is.
    #[must_use]
    pub fn takes(&self, proof: &Proof) -> bool {
        match proof {
            Proof::Key(key) => !self.refused_keys().contains(key),
            Proof::Password(role, version) => self.roles.all.get(role).is_some_and(|role| role.changed <= *version),
        }
    }

    fn user_of(&self, key: &str) -> Option<String> {
        let user = self.instances.values().find(|instance| self.keys.present(instance.number) == Some(key));
        user.map(|instance| instance.full_name())
    }

    pub(crate) fn change_keys(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require("Revoking a certificate", ERAS_LEVEL, self.level)?;
        let text = match change {
            Change::Used(instance, key) => {
                let known = self.instances.get(instance).ok_or_else(|| Refused::NoInstance(instance.to_string()))?;
                let used = self.keys.used.entry(*instance).or_default();
                used.retain(|earlier| earlier != key);
                used.push(key.clone());
                used.drain(..used.len().saturating_sub(REMEMBERED));
                format!("instance {} uses key {key}", known.full_name())
            }
            Change::Revoke(key) => {
                if let Some(user) = self.user_of(key) {
                    return Err(Objection::KeyInUse(user).into());
                }
                self.keys.revoked.insert(key.clone());
                format!("key {key} revoked")
            }
        };
        Ok(self.changed(at, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roles::{self, Role};
    use crate::testing::grid;

    #[test]
    fn keys_go_with_the_last_instance_that_uses_them() {
        let mut model = Model { level: ERAS_LEVEL, ..grid(3, 1) };
        for (instance, key) in [(1, "own"), (2, "old"), (2, "shared"), (3, "shared")] {
            model.change_keys(&model.news_of_key(instance, key).unwrap(), 0).unwrap();
        }
        assert_eq!(model.news_of_key(2, "shared"), None);
        for (gone, refused) in [(2, &["old"][..]), (3, &["old", "shared"])] {
            model.instances.remove(&gone);
            assert_eq!(Vec::from_iter(model.refused_keys()), refused);
        }
        assert_eq!(model.news_of_key(1, "old"), None, "nothing makes it count again");
    }

    #[test]
    fn a_password_proves_nothing_once_its_role_has_changed() {
        let mut model = Model { level: ERAS_LEVEL, ..grid(1, 1) };
        let change = |model: &mut Model, name: &str, role| {
            let (version, roles) = (model.roles.version, [(name.to_owned(), role)].into());
            model.change_roles(&roles::Change::Replace { version, roles, by: String::new() }, 0).unwrap();
            Proof::Password("ann".to_owned(), model.roles.version)
        };
        let first = change(&mut model, "ann", Some(Role::default()));
        change(&mut model, "bob", Some(Role::default()));
        assert!(model.takes(&first));
        let second = change(&mut model, "ann", Some(Role { login: true, ..Role::default() }));
        assert!(!model.takes(&first) && model.takes(&second));
        change(&mut model, "ann", None);
        assert!(!model.takes(&second));
    }
}
