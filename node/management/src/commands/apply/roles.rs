//! Changes SQL roles, and turns on password authentication.

use quorate_levels::Feature;

use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::roles::{AccessError, Change};
use crate::commands::validation::require_level;
use crate::model::roles::{ROLES_MAX, Role, Roles};
use crate::model::{Millis, Model, NAME_BYTES_MAX};

impl Model {
    pub(crate) fn change_roles(&mut self, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require_level("A role", Feature::Roles.level(), self.level)?;
        let mut roles = self.roles.clone();
        let text = match change {
            Change::Replace { version, .. } if *version != roles.version => return Err(AccessError::Outdated.into()),
            Change::Replace { roles: changed, by, .. } => {
                for (name, role) in changed {
                    match role {
                        Some(role) => {
                            // A restore may bring attributes that older members would not record.
                            let mut role = role.clone();
                            role.connection_limit.take_if(|_| self.level < Feature::RoleConnectionLimits.level());
                            role.settings.retain(|_, _| self.level >= Feature::RoleSettings.level());
                            roles.put(name, role);
                        }
                        None => drop(roles.all.remove(name)),
                    }
                }
                format!("roles {:?} changed by {by:?}", Vec::from_iter(changed.keys().take(10)))
            }
            Change::Secure { superuser, verifier, seed } => {
                let is_reserved = superuser.starts_with("pg_") || ["public", "none"].contains(&&**superuser);
                if is_reserved || !(1..=NAME_BYTES_MAX).contains(&superuser.len()) {
                    let why = format!("it must have 1 to {NAME_BYTES_MAX} bytes and must not be reserved");
                    return Err(Refused::WrongName { what: "Role".to_owned(), name: superuser.clone(), why });
                }
                let known = roles.all.get(superuser).cloned().unwrap_or(Role { inherits: true, ..Role::default() });
                let verifier = Some(verifier.clone());
                roles.put(superuser, Role { superuser: true, login: true, verifier, valid_until: None, ..known });
                roles.local_console_login |= roles.seed.is_none() && self.level >= Feature::LocalConsoleLogin.level();
                roles.seed.get_or_insert_with(|| seed.clone());
                format!("password authentication is required; superuser {superuser:?} has a new password")
            }
        };
        // The limit does not apply to `gridSecure`, so an operator can always gain access.
        if roles.all.len() > ROLES_MAX.max(self.roles.all.len()) && matches!(change, Change::Replace { .. }) {
            return Err(AccessError::TooMany.into());
        }
        let reply = self.changed(at, text);
        self.roles = Roles { version: self.sequence, ..roles };
        Ok(reply)
    }
}
