//! Changes of roles that a transaction has made, and that only its session sees until it commits.

use std::collections::BTreeMap;

use super::{GridRole, Roles};
use crate::error::Error;

/// New roles get their OIDs at the commit. Until then they are numbered from here on.
const FIRST_PROVISIONAL_OID: u32 = 0xFFF0_0000;

/// By name, each changed role as it was in the grid and as it is to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StagedRoles(BTreeMap<String, [Option<GridRole>; 2]>);

impl StagedRoles {
    /// The roles of the grid as the transaction sees them.
    pub fn applied_to(&self, roles: &Roles) -> Roles {
        let mut seen = roles.clone();
        for (oid, (name, [_, new])) in (FIRST_PROVISIONAL_OID..).zip(&self.0) {
            match new {
                Some(new) => seen
                    .all
                    .insert(name.clone(), GridRole { oid: if new.oid == 0 { oid } else { new.oid }, ..new.clone() }),
                None => seen.all.remove(name),
            };
        }
        seen
    }

    /// Adds the difference between two states that the transaction has seen.
    pub fn add(&mut self, old: &Roles, new: &Roles) {
        for name in old.all.keys().chain(new.all.keys()).filter(|name| old.all.get(*name) != new.all.get(*name)) {
            let mut role = new.all.get(name).cloned();
            role.iter_mut().filter(|role| role.oid >= FIRST_PROVISIONAL_OID).for_each(|role| role.oid = 0);
            self.0.entry(name.clone()).or_insert_with(|| [old.all.get(name).cloned(), None])[1] = role;
        }
    }

    /// The roles to store in place of `current`.
    ///
    /// # Errors
    /// 40001 if another session has changed one of them, or a role that a membership names.
    pub fn to_store(&self, current: &Roles) -> Result<BTreeMap<String, Option<GridRole>>, Error> {
        let result = self.applied_to(current);
        let is_unchanged = self.0.iter().all(|(name, [old, _])| current.all.get(name) == old.as_ref());
        let is_dropped = |name: &String| result.get(name).is_none();
        let is_in_cycle = |name: &String| {
            result
                .get(name)
                .is_some_and(|role| role.member_of.keys().any(|of| result.memberships_of(of, false).contains(name)))
        };
        if !is_unchanged
            || self.0.keys().any(is_in_cycle)
            || result.all.values().any(|role| role.member_of.keys().any(is_dropped))
        {
            return Err(Error::serialization_failure("a role was changed by a concurrent transaction"));
        }
        let changed = self.0.iter().filter(|(_, [old, new])| old != new);
        Ok(changed.map(|(name, [_, new])| (name.clone(), new.clone())).collect())
    }

    /// The changes that undo these, after they were stored and became `current`.
    pub fn reversed(&self, current: &Roles) -> StagedRoles {
        let reverse = |(name, [old, _]): (&String, &[Option<GridRole>; 2])| {
            let now = current.all.get(name).cloned();
            // An OID is never given twice.
            let oid = now.as_ref().map_or(0, |role| role.oid);
            (name.clone(), [now, old.clone().map(|old| GridRole { oid, ..old })])
        };
        StagedRoles(self.0.iter().map(reverse).collect())
    }
}
