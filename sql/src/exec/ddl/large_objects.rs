//! The statements about the owners, privileges and comments of large objects.
//!
//! Owners and privileges are in the objects' rows. Comments are in the catalog, where `pg_description` finds them.

use super::Editor;
use crate::catalog::large_objects::SCHEMA;
use crate::catalog::{Acl, Part};
use crate::error::Error;
use crate::exec::large_objects::storage::{Storage, undefined};
use crate::parse::privileges::{Grant, ObjectKind};

impl Editor<'_> {
    fn large_objects(&mut self) -> Storage<'_> {
        Storage::new(&self.context, self.transaction)
    }

    /// Locks an object that the user owns, and returns its privileges. Only an owner may wait for the lock.
    async fn lock_owned_large_object(&mut self, oid: u32) -> Result<Acl, Error> {
        let (rights, name) = (self.rights.clone(), oid.to_string());
        let metadata = self.large_objects().metadata(oid).await?.ok_or_else(|| undefined(oid))?;
        rights.require_owner(&metadata.acl, "large object", &name)?;
        let acl = self.large_objects().lock_acl(oid).await?;
        rights.require_owner(&acl, "large object", &name).map(|()| acl)
    }

    pub(super) async fn grant_on_large_objects(&mut self, grant: &Grant, oids: &[u32]) -> Result<(), Error> {
        for &oid in oids {
            let mut old = self.large_objects().metadata(oid).await?.ok_or_else(|| undefined(oid))?.acl;
            // A user who can change nothing gets an error or a warning, and must not block the object's writers.
            let may_change = self.rights.may_grant(&old, ObjectKind::LargeObject.privileges(), |_| false);
            if may_change {
                old = self.large_objects().lock_acl(oid).await?;
            }
            let new = self.changed_acl(grant, (&old, ObjectKind::LargeObject, &oid.to_string()), None)?;
            if may_change {
                self.large_objects().set_acl(oid, &new).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn change_large_object_owner(&mut self, oid: u32, owner: Option<String>) -> Result<(), Error> {
        let mut acl = self.lock_owned_large_object(oid).await?;
        if acl.owner != owner {
            acl.change_owner(owner);
        }
        self.large_objects().set_acl(oid, &acl).await
    }

    pub(super) async fn comment_on_large_object(&mut self, oid: u32, text: Option<&str>) -> Result<(), Error> {
        self.lock_owned_large_object(oid).await?;
        self.large_objects().set_has_comment(oid, text.is_some()).await?;
        self.set_large_object_comments(&[oid], text)
    }

    fn set_large_object_comments(&mut self, oids: &[u32], text: Option<&str>) -> Result<(), Error> {
        let Some(schema) = self.context.catalog.schema(SCHEMA) else {
            // The statement has found the objects in a newer catalog than its own.
            return oids.first().map_or(Ok(()), |_| Err(Error::serialization_failure("the catalog has changed")));
        };
        self.edit_schema(schema.id, |schema| {
            for part in oids.iter().copied().map(Part::LargeObject) {
                match text {
                    Some(text) => schema.comments.insert(part, text.to_owned()),
                    None => schema.comments.remove(&part),
                };
            }
        })
    }

    /// The part of REASSIGN OWNED that concerns large objects.
    pub(super) async fn reassign_large_objects(&mut self, roles: &[String], to: &Option<String>) -> Result<(), Error> {
        if self.context.catalog.schema(SCHEMA).is_none() {
            return Ok(());
        }
        let reassigned = |mut acl: Acl| {
            if acl.is_owned_by(roles) && acl.owner != *to {
                acl.change_owner(to.clone());
            }
            Some(acl)
        };
        self.large_objects().change_all(reassigned).await.map(drop)
    }

    /// The part of DROP OWNED that concerns large objects.
    pub(super) async fn drop_owned_large_objects(&mut self, roles: &[String]) -> Result<(), Error> {
        if self.context.catalog.schema(SCHEMA).is_none() {
            return Ok(());
        }
        let rights = self.rights.clone();
        let remaining = |mut acl: Acl| {
            if rights.owns(&acl) {
                acl.revoke_all(roles);
            }
            Some(acl).filter(|acl| !acl.is_owned_by(roles))
        };
        let commented = self.large_objects().change_all(remaining).await?;
        self.set_large_object_comments(&commented, None)
    }
}
