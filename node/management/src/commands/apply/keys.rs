//! Records the certificate keys of instances, and revocations.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::keys::Change;
use crate::commands::refusal::Refused;
use crate::commands::roles::AccessError;
use crate::commands::validation::require_level;
use crate::model::{Millis, Model};

/// How many recent keys are kept per instance. They are sent with every desired state.
const KEYS_PER_INSTANCE_MAX: usize = 8;

impl Model {
    pub(crate) fn change_keys(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require_level("Revoking a certificate", Feature::CertificateRevocation.level(), self.level)?;
        let text = match change {
            Change::Used(instance, key) => {
                let known = self.instances.get(instance).ok_or_else(|| Refused::NoInstance(instance.to_string()))?;
                let used = self.keys.used.entry(*instance).or_default();
                used.retain(|earlier| earlier != key);
                used.push(key.clone());
                used.drain(..used.len().saturating_sub(KEYS_PER_INSTANCE_MAX));
                format!("instance {} uses key {key}", known.full_name())
            }
            Change::Revoke(key) => {
                if let Some(user) = self.user_of(key) {
                    return Err(AccessError::KeyInUse(user).into());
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
    use crate::commands::roles;
    use crate::model::keys::Credential;
    use crate::model::roles::Role;
    use crate::testing::grid;

    #[test]
    fn a_key_is_refused_once_its_last_instance_is_deleted() {
        let mut model = Model { level: Feature::CertificateRevocation.level(), ..grid(3, 1) };
        for (instance, key) in [(1, "own"), (2, "old"), (2, "shared"), (3, "shared")] {
            model.change_keys(&model.change_for_key(instance, key).unwrap(), 0).unwrap();
        }
        assert_eq!(model.change_for_key(2, "shared"), None);
        for (gone, refused) in [(2, &["old"][..]), (3, &["old", "shared"])] {
            model.instances.remove(&gone);
            assert_eq!(Vec::from_iter(model.refused_keys()), refused);
        }
        assert_eq!(model.change_for_key(1, "old"), None, "nothing makes it count again");
    }

    #[test]
    fn a_password_credential_is_invalid_once_its_role_has_changed() {
        let mut model = Model { level: Feature::CertificateRevocation.level(), ..grid(1, 1) };
        let change = |model: &mut Model, name: &str, role| {
            let (version, roles) = (model.roles.version, [(name.to_owned(), role)].into());
            model.change_roles(&roles::Change::Replace { version, roles, by: String::new() }, 0).unwrap();
            Credential::Password("ann".to_owned(), model.roles.version)
        };
        let first = change(&mut model, "ann", Some(Role::default()));
        change(&mut model, "bob", Some(Role::default()));
        assert!(model.accepts_credential(&first));
        let second = change(&mut model, "ann", Some(Role { login: true, ..Role::default() }));
        assert!(!model.accepts_credential(&first) && model.accepts_credential(&second));
        change(&mut model, "ann", None);
        assert!(!model.accepts_credential(&second));
    }
}
