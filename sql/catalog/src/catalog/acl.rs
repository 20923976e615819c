//! Owners and privileges, as the catalog stores them.
//!
//! Roles are named, not numbered: they belong to the grid, and a database may be restored in another. Only an owner
//! grants. It has all privileges that it has not revoked from itself.

use serde::{Deserialize, Serialize};

use crate::keywords::quote_ident;
use crate::parse::privileges::{ObjectKind, Privileges};

/// Who may do what with a table, a sequence, the schema or the database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// `None`: it is the superusers'.
    pub owner: Option<String>,
    /// None is empty, and none is there twice.
    pub grants: Vec<Granted>,
    /// The privileges on a relation that its owner has revoked from itself. Only descriptors store them.
    #[serde(skip)]
    pub withheld: Privileges,
}

/// What one role was granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    /// `None` for PUBLIC.
    pub to: Option<String>,
    /// The id of a column; `None` for the whole.
    pub column: Option<usize>,
    pub privileges: Privileges,
}

impl Acl {
    pub fn for_all(privileges: Privileges) -> Acl {
        Acl { grants: vec![Granted { to: None, column: None, privileges }], ..Acl::default() }
    }

    pub fn owned_by(owner: Option<String>) -> Acl {
        Acl { owner, ..Acl::default() }
    }

    /// Applies a GRANT or REVOKE to the owner's own privileges, if it names the owner and the whole object.
    pub fn change_own(&mut self, change: &Granted, gives: bool) {
        if change.to.is_some() && change.to == self.owner && change.column.is_none() {
            self.withheld =
                if gives { self.withheld.without(change.privileges) } else { self.withheld | change.privileges };
        }
    }

    pub fn is_empty(&self) -> bool {
        self.owner.is_none() && self.grants.is_empty()
    }

    pub fn grant(&mut self, new: Granted) {
        match self.grants.iter_mut().find(|known| (&known.to, known.column) == (&new.to, new.column)) {
            Some(known) => known.privileges = known.privileges | new.privileges,
            None => self.grants.push(new),
        }
    }

    /// What is taken away on the whole goes on each column too.
    pub fn revoke(&mut self, gone: &Granted) {
        for known in &mut self.grants {
            if known.to == gone.to && (gone.column.is_none() || known.column == gone.column) {
                known.privileges = known.privileges.without(gone.privileges);
            }
        }
        self.grants.retain(|known| !known.privileges.is_empty());
    }

    /// Whether somebody may have a privilege on the whole by this one, and not by `other`.
    pub fn gives_more(&self, other: &Acl, privilege: Privileges) -> bool {
        let holders = |acl: &Acl| -> Vec<Option<String>> {
            let granted = acl.grants.iter().filter(|known| known.privileges.has_any(privilege));
            let owner = acl.owner.clone().filter(|_| !privilege.without(acl.withheld).is_empty());
            granted.map(|known| known.to.clone()).chain(owner.map(Some)).collect()
        };
        let left = holders(other);
        !left.contains(&None) && holders(self).iter().any(|holder| !left.contains(holder))
    }

    /// The former owner keeps nothing. The new one gets its privileges, in addition to those granted to it.
    pub fn give_to(&mut self, owner: Option<String>) {
        let former = std::mem::replace(&mut self.owner, owner);
        self.revoke_all(former.as_slice());
        self.grants.clone().iter().for_each(|granted| self.change_own(granted, true));
    }

    pub fn is_owned_by(&self, roles: &[String]) -> bool {
        self.owner.as_ref().is_some_and(|owner| roles.contains(owner))
    }

    pub fn revoke_all(&mut self, roles: &[String]) {
        self.grants.retain(|known| known.to.as_ref().is_none_or(|to| !roles.contains(to)));
    }

    pub fn names(&self, role: &str) -> bool {
        self.owner.as_deref() == Some(role) || self.grants.iter().any(|known| known.to.as_deref() == Some(role))
    }

    /// As PostgreSQL's `aclitem`s, of the whole, where the owner has all of a kind, or of a column.
    pub fn items(&self, owner: &str, of: Result<ObjectKind, usize>) -> Vec<String> {
        let item = |to: Option<&str>, privileges: Privileges| {
            format!("{}={}/{}", to.map(quote_ident).unwrap_or_default(), privileges.letters(), quote_ident(owner))
        };
        let is_listed =
            |known: &&Granted| known.to.as_deref() != Some(owner) || (of.is_err() && !self.withheld.is_empty());
        let granted = self.grants.iter().filter(|known| known.column == of.err()).filter(is_listed);
        let granted: Vec<String> = granted.map(|known| item(known.to.as_deref(), known.privileges)).collect();
        let own = of.ok().filter(|_| !granted.is_empty() || !self.withheld.is_empty());
        let own = own.map(|kind| kind.privileges().without(self.withheld)).filter(|own| !own.is_empty());
        own.map(|own| item(Some(owner), own)).into_iter().chain(granted).collect()
    }
}

/// The privileges on a system table. Only superusers read those in which PostgreSQL keeps credentials.
pub fn system_table_acl(name: &str) -> Acl {
    match name {
        "pg_authid" | "pg_shadow" | "pg_user_mapping" => Acl::default(),
        _ => Acl::for_all(Privileges::SELECT),
    }
}

/// What is not about single relations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseAcl {
    pub database: Acl,
    /// The privileges on the initial schema while that has no row of its own. The owner is that of the database.
    pub schema: Acl,
    /// What new tables and sequences begin with, by their owners.
    pub defaults: Vec<(ObjectKind, Acl)>,
}

impl Default for DatabaseAcl {
    /// As PostgreSQL 15: everybody may connect and look for tables, and nobody may make one.
    fn default() -> DatabaseAcl {
        DatabaseAcl {
            database: Acl::for_all(Privileges::CONNECT | Privileges::TEMPORARY),
            schema: Acl::for_all(Privileges::USAGE),
            defaults: Vec::new(),
        }
    }
}

impl DatabaseAcl {
    /// Under which it is stored, below those of all relations.
    pub(super) const ID: u32 = 1;

    /// Whether it has default privileges for routines, which binaries below feature level 3 cannot decode.
    pub(super) fn names_routines(&self) -> bool {
        self.defaults.iter().any(|(kind, _)| *kind == ObjectKind::Function)
    }

    /// That of a new relation.
    pub fn of_new(&self, kind: ObjectKind, owner: Option<String>) -> Acl {
        let default = self.defaults.iter().find(|(of, acl)| *of == kind && acl.owner == owner);
        default.map_or(Acl::initial(kind, owner), |(_, acl)| acl.clone())
    }
}
