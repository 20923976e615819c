//! Owners and privileges, as the catalog stores them.
//!
//! Roles are named, not numbered: they belong to the grid, and a database may be restored in another. An owner has all
//! privileges that it has not revoked from itself. Every other grantor holds a grant option that leads back to it.

use serde::{Deserialize, Serialize};

use crate::keywords::quote_ident;
use crate::parse::privileges::{ObjectKind, Privileges};

/// The owner and the privileges of a table, a sequence, a schema or the database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// `None` if the superusers own it.
    pub owner: Option<String>,
    /// No item is empty or duplicated.
    pub grants: Vec<AclItem>,
    /// The privileges that the owner has revoked from itself.
    #[serde(skip)]
    pub withheld: Privileges,
}

/// The privileges that one role has granted to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclItem {
    /// `None` for PUBLIC.
    pub grantee: Option<String>,
    /// The id of a column; `None` for the whole object.
    pub column: Option<usize>,
    pub privileges: Privileges,
    /// The privileges among those that it may pass on.
    #[serde(skip)]
    pub grantable: Privileges,
    /// The grantor; `None` for the owner.
    #[serde(skip)]
    pub grantor: Option<String>,
}

impl Acl {
    pub fn granted_to_public(privileges: Privileges) -> Acl {
        Acl { grants: vec![AclItem { privileges, ..AclItem::default() }], ..Acl::default() }
    }

    pub fn owned_by(owner: Option<String>) -> Acl {
        Acl { owner, ..Acl::default() }
    }

    /// Applies a GRANT or REVOKE to the owner's own privileges, if it names the owner and the whole object.
    pub fn change_owner_privileges(&mut self, change: &AclItem, gives: bool) {
        if change.grantee.is_some()
            && change.grantee == self.owner
            && change.column.is_none()
            && change.grantor.is_none()
        {
            self.withheld =
                if gives { self.withheld.without(change.privileges) } else { self.withheld | change.privileges };
        }
    }

    pub fn is_empty(&self) -> bool {
        self.owner.is_none() && self.grants.is_empty()
    }

    pub fn grant(&mut self, new: AclItem) {
        let is_same = |known: &&mut AclItem| {
            (&known.grantee, known.column, &known.grantor) == (&new.grantee, new.column, &new.grantor)
        };
        match self.grants.iter_mut().find(is_same) {
            Some(known) => {
                known.privileges = known.privileges | new.privileges;
                known.grantable = known.grantable | new.grantable;
            }
            None => self.grants.push(new),
        }
    }

    /// Takes away the privileges and the grant options of `gone`, on the whole also from each column. The grants
    /// that depend on those stay until [`Acl::drop_abandoned_grants`].
    pub fn revoke(&mut self, gone: &AclItem) {
        for known in &mut self.grants {
            if (&known.grantee, &known.grantor) == (&gone.grantee, &gone.grantor)
                && (gone.column.is_none() || known.column == gone.column)
            {
                known.privileges = known.privileges.without(gone.privileges);
                known.grantable = known.grantable.without(gone.privileges | gone.grantable);
            }
        }
        self.grants.retain(|known| !known.privileges.is_empty());
    }

    /// The privileges that `role` may grant on the whole or on a column by its own grant options.
    pub fn grantable_by(&self, role: &str, column: Option<usize>) -> Privileges {
        let own = self
            .grants
            .iter()
            .filter(|it| it.grantee.as_deref() == Some(role) && (it.column.is_none() || it.column == column));
        own.fold(Privileges::default(), |all, granted| all | granted.grantable)
    }

    /// Removes the privileges whose grantors have lost the grant option. Returns whether there were any.
    pub fn drop_abandoned_grants(&mut self) -> bool {
        // Starting from the owner's grants, so that roles cannot keep an option by granting it to each other.
        let mut supported = self.clone();
        supported
            .grants
            .iter_mut()
            .filter(|it| it.grantor.is_some())
            .for_each(|it| (it.privileges, it.grantable) = Default::default());
        loop {
            let before = supported.clone();
            for (new, old) in supported.grants.iter_mut().zip(&self.grants) {
                if let Some(by) = &old.grantor {
                    let allowed = before.grantable_by(by, old.column);
                    (new.privileges, new.grantable) =
                        (old.privileges.intersection(allowed), old.grantable.intersection(allowed));
                }
            }
            if supported == before {
                break;
            }
        }
        let has_changed = supported != *self;
        supported.grants.retain(|known| !known.privileges.is_empty());
        *self = supported;
        has_changed
    }

    /// Whether it has a part that the formats below feature level 4 lack.
    pub fn needs_level_4(&self) -> bool {
        let is_new = |it: &AclItem| {
            it.grantor.is_some() || !it.grantable.is_empty() || it.privileges.has_any(Privileges::MAINTAIN)
        };
        !self.withheld.is_empty() || self.grants.iter().any(is_new)
    }

    /// The fields that its serde form skips.
    pub(super) fn extension(&self) -> AclExtension {
        (self.withheld, self.grants.iter().map(|it| (it.grantable, it.grantor.clone())).collect())
    }

    /// The reverse of [`Acl::extension`].
    pub(super) fn extend(&mut self, (withheld, grants): AclExtension) {
        self.withheld = withheld;
        self.grants.iter_mut().zip(grants).for_each(|(it, stored)| (it.grantable, it.grantor) = stored);
    }

    /// Whether this ACL may give some role a privilege on the whole object that `other` does not.
    pub fn grants_more_than(&self, other: &Acl, privilege: Privileges) -> bool {
        let holders = |acl: &Acl| -> Vec<Option<String>> {
            let granted = acl.grants.iter().filter(|known| known.privileges.has_any(privilege));
            let owner = acl.owner.clone().filter(|_| !privilege.without(acl.withheld).is_empty());
            granted.map(|known| known.grantee.clone()).chain(owner.map(Some)).collect()
        };
        let left = holders(other);
        !left.contains(&None) && holders(self).iter().any(|holder| !left.contains(holder))
    }

    /// The former owner keeps nothing. The new one gets its privileges, in addition to those granted to it.
    pub fn change_owner(&mut self, owner: Option<String>) {
        let former = std::mem::replace(&mut self.owner, owner);
        for granted in std::mem::take(&mut self.grants) {
            if former.is_none() || granted.grantee != former {
                self.grant(AclItem {
                    grantor: granted.grantor.clone().filter(|by| Some(by) != self.owner.as_ref()),
                    ..granted
                });
            }
        }
        self.grants.clone().iter().for_each(|granted| self.change_owner_privileges(granted, true));
    }

    pub fn is_owned_by(&self, roles: &[String]) -> bool {
        self.owner.as_ref().is_some_and(|owner| roles.contains(owner))
    }

    pub fn revoke_all(&mut self, roles: &[String]) {
        self.grants.retain(|known| known.grantee.as_ref().is_none_or(|to| !roles.contains(to)));
        self.drop_abandoned_grants();
    }

    pub fn names(&self, role: &str) -> bool {
        self.owner.as_deref() == Some(role) || self.grants.iter().any(|known| known.grantee.as_deref() == Some(role))
    }

    /// As PostgreSQL's `aclitem`s, of the whole, where the owner has all of a kind, or of a column.
    pub fn items(&self, owner: &str, of: Result<ObjectKind, usize>) -> Vec<String> {
        let item = |to: Option<&str>, privileges: Privileges, grantable: Privileges, by: &str| {
            let mark =
                |letter| if grantable.letters().contains(letter) { format!("{letter}*") } else { String::from(letter) };
            let letters = String::from_iter(privileges.names().map(|(_, letter)| mark(letter)));
            format!("{}={letters}/{}", to.map(quote_ident).unwrap_or_default(), quote_ident(by))
        };
        let is_listed = |known: &&AclItem| {
            known.grantee.as_deref() != Some(owner)
                || known.grantor.is_some()
                || (of.is_err() && !self.withheld.is_empty())
        };
        let granted = self.grants.iter().filter(|known| known.column == of.err()).filter(is_listed);
        let granted: Vec<String> = granted
            .map(|known| {
                item(
                    known.grantee.as_deref(),
                    known.privileges,
                    known.grantable,
                    known.grantor.as_deref().unwrap_or(owner),
                )
            })
            .collect();
        let own = of.ok().filter(|_| !granted.is_empty() || !self.withheld.is_empty());
        let own = own.map(|kind| kind.privileges().without(self.withheld)).filter(|own| !own.is_empty());
        own.map(|own| item(Some(owner), own, Privileges::default(), owner)).into_iter().chain(granted).collect()
    }
}

/// The privileges on a system table. Only superusers read those with credentials or with users' data.
pub fn system_table_acl(name: &str) -> Acl {
    match name {
        "pg_authid" | "pg_shadow" | "pg_user_mapping" | "pg_largeobject" | "pg_statistic" => Acl::default(),
        _ => Acl::granted_to_public(Privileges::SELECT),
    }
}

/// The withheld privileges of an [`Acl`], and the grant options and the grantor of each grant.
pub(super) type AclExtension = (Privileges, Vec<(Privileges, Option<String>)>);

/// The privileges and properties of the database as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseAcl {
    pub database: Acl,
    /// The privileges on the initial schema while that has no row of its own. The owner is that of the database.
    pub schema: Acl,
    /// The default privileges of new tables and sequences, by owner.
    pub defaults: Vec<(ObjectKind, Acl)>,
    /// COMMENT ON DATABASE.
    #[serde(skip)]
    pub comment: Option<String>,
    /// Transactions log their changes for replication slots. All DDL that creates an object reads this row.
    #[serde(skip)]
    pub captures_changes: bool,
}

impl Default for DatabaseAcl {
    /// As in PostgreSQL 15, every role may connect and look up tables, but not create any.
    fn default() -> DatabaseAcl {
        DatabaseAcl {
            database: Acl::granted_to_public(Privileges::CONNECT | Privileges::TEMPORARY),
            schema: Acl::granted_to_public(Privileges::USAGE),
            defaults: Vec::new(),
            comment: None,
            captures_changes: false,
        }
    }
}

impl DatabaseAcl {
    /// The id of its catalog row, below those of all relations.
    pub const ID: u32 = 1;

    /// Whether it has default privileges for routines, which binaries below feature level 3 cannot decode.
    pub(super) fn names_routines(&self) -> bool {
        self.defaults.iter().any(|(kind, _)| *kind == ObjectKind::Function)
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Acl> {
        [&mut self.database, &mut self.schema].into_iter().chain(self.defaults.iter_mut().map(|(_, acl)| acl))
    }

    /// The fields that its serde form skips, for each [`Acl`] in it; `None` if none needs them.
    pub(super) fn extension(&self) -> Option<Vec<AclExtension>> {
        let all =
            Vec::from_iter([&self.database, &self.schema].into_iter().chain(self.defaults.iter().map(|(_, acl)| acl)));
        (self.comment.is_some() || self.captures_changes || all.iter().any(|acl| acl.needs_level_4()))
            .then(|| all.iter().map(|acl| acl.extension()).collect())
    }

    /// The reverse of [`DatabaseAcl::extension`].
    pub(super) fn extended(mut self, extension: Vec<AclExtension>) -> DatabaseAcl {
        self.all_mut().zip(extension).for_each(|(acl, extension)| acl.extend(extension));
        self
    }

    /// The ACL of a new relation.
    pub fn for_new_relation(&self, kind: ObjectKind, owner: Option<String>) -> Acl {
        let default = self.defaults.iter().find(|(of, acl)| *of == kind && acl.owner == owner);
        default.map_or(Acl::initial(kind, owner), |(_, acl)| acl.clone())
    }
}
