//! The large object functions: their descriptors, privileges and errors. [`storage`] reads and writes the rows.
//!
//! In PostgreSQL, a descriptor that is open only for reading keeps the snapshot of `lo_open`. Here it has none of its
//! own. It remembers the object's version instead, and fails rather than return parts of two versions.

pub(crate) mod storage;

use self::storage::{Metadata, SIZE_MAX, Storage, undefined};
use super::context::StatementContext;
use super::context::descriptors::{Descriptor, Descriptors};
use crate::catalog::{Acl, Rights, permission_denied};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::storage::Transaction;
use crate::value::Value;

/// The flags of `lo_open`.
const INV_WRITE: i32 = 0x2_0000;
const INV_READ: i32 = 0x4_0000;

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn checked_position(position: i64) -> Result<i64, Error> {
    match position {
        0..=SIZE_MAX => Ok(position),
        _ => Err(invalid(format!("invalid large object seek target: {position}"))),
    }
}

/// Fails with 42501 unless the user has a privilege. `pg_read_all_data` and `pg_write_all_data` do not count.
fn require(rights: &Rights, acl: &Acl, privilege: Privileges, oid: u32) -> Result<(), Error> {
    let is_granted = acl.grants.iter().any(|granted| {
        granted.privileges.has_any(privilege) && granted.grantee.as_ref().is_none_or(|to| rights.inherited.contains(to))
    });
    if rights.is_superuser || is_granted || (rights.owns(acl) && !acl.withheld.has_any(privilege)) {
        return Ok(());
    }
    Err(Rights::permission_error(ObjectKind::LargeObject, &oid.to_string()))
}

/// Runs the function `name`. The arguments have its parameter types, and none is NULL.
pub(crate) async fn call(
    name: &str,
    arguments: &[Value],
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Value, Error> {
    use Value::{Bytes, Int32, Int64, Oid};

    let only_reads = matches!(name, "lo_open" | "lo_close" | "lo_get" | "loread")
        || name.starts_with("lo_lseek")
        || name.starts_with("lo_tell");
    if context.read_only && !only_reads {
        return Err(Error::read_only(&format!("{name}()")));
    }
    // A historical snapshot has the privileges of its time, which may have been revoked since.
    if context.nesting.is_historical && !context.rights()?.is_superuser {
        return Err(permission_denied("must be superuser to read large objects AS OF SYSTEM TIME"));
    }
    let mut call = Call { context, storage: Storage::new(context, transaction) };
    let narrowed = |position: i64, number: i32| {
        i32::try_from(position).map(Int32).map_err(|_| {
            let message = format!("{name} result out of range for large-object descriptor {number}");
            Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message).with_hint(format!("Use {name}64."))
        })
    };
    match (name, arguments) {
        ("lo_creat", _) => call.create(0).await.map(Oid),
        ("lo_create", &[Oid(oid)]) => call.create(oid).await.map(Oid),
        ("lo_from_bytea", [Oid(oid), Bytes(data)]) => {
            let oid = call.create(*oid).await?;
            call.storage.write(oid, 0, data).await.map(|()| Oid(oid))
        }
        ("lo_unlink", &[Oid(oid)]) => call.unlink(oid).await.map(|()| Int32(1)),
        ("lo_get", &[Oid(oid)]) => call.get(oid, 0, SIZE_MAX).await,
        ("lo_get", &[_, _, Int32(..0)]) => Err(invalid("requested length cannot be negative".to_owned())),
        ("lo_get", &[Oid(oid), Int64(offset), Int32(length)]) => call.get(oid, offset, length.into()).await,
        ("lo_put", [Oid(oid), Int64(offset), Bytes(data)]) => {
            call.authorized(*oid, true).await?;
            call.storage.write(*oid, checked_position(*offset)?, data).await.map(|()| Value::text(""))
        }
        ("lo_open", &[Oid(oid), Int32(flags)]) => call.open(oid, flags).await.map(Int32),
        ("lo_close", &[Int32(number)]) => call.descriptors(|all| all.close(number)).map(|()| Int32(0)),
        ("loread", &[Int32(number), Int32(length)]) => call.read(number, length.max(0).into()).await,
        ("lowrite", [Int32(number), Bytes(data)]) => call.write(*number, data).await.map(|()| Int32(data.len() as i32)),
        ("lo_lseek", &[Int32(number), Int32(offset), Int32(whence)]) => {
            narrowed(call.seek(number, offset.into(), whence).await?, number)
        }
        ("lo_lseek64", &[Int32(number), Int64(offset), Int32(whence)]) => {
            call.seek(number, offset, whence).await.map(Int64)
        }
        ("lo_tell", &[Int32(number)]) => narrowed(call.descriptor(number)?.position, number),
        ("lo_tell64", &[Int32(number)]) => Ok(Int64(call.descriptor(number)?.position)),
        ("lo_truncate", &[Int32(number), Int32(size)]) => call.truncate(number, size.into()).await.map(|()| Int32(0)),
        ("lo_truncate64", &[Int32(number), Int64(size)]) => call.truncate(number, size).await.map(|()| Int32(0)),
        _ => Err(Error::internal(format!("{name}() was called with unexpected arguments"))),
    }
}

struct Call<'a> {
    context: &'a StatementContext,
    storage: Storage<'a>,
}

impl Call<'_> {
    fn descriptors<T>(&self, work: impl FnOnce(&mut Descriptors) -> T) -> T {
        work(&mut self.context.session_state.routines.state().descriptors)
    }

    fn descriptor(&self, number: i32) -> Result<Descriptor, Error> {
        self.descriptors(|all| all.get(number).copied())
    }

    fn writable_descriptor(&self, number: i32) -> Result<Descriptor, Error> {
        Some(self.descriptor(number)?).filter(|it| it.is_writable).ok_or_else(|| {
            let message = format!("large object descriptor {number} was not opened for writing");
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })
    }

    fn move_to(&self, number: i32, position: i64) -> Result<(), Error> {
        self.descriptors(|all| all.get(number).map(|descriptor| descriptor.position = position))
    }

    async fn create(&mut self, oid: u32) -> Result<u32, Error> {
        let owner = self.context.rights()?.existing_role(&crate::parse::roles::RoleName::Current).ok();
        self.storage.create(oid, &Acl::owned_by(owner)).await
    }

    async fn unlink(&mut self, oid: u32) -> Result<(), Error> {
        let metadata = self.storage.metadata(oid).await?.ok_or_else(|| undefined(oid))?;
        self.context.rights()?.require_owner(&metadata.acl, "large object", &oid.to_string())?;
        self.storage.unlink(oid).await?;
        self.descriptors(|all| all.close_if(|descriptor| descriptor.oid == oid));
        Ok(())
    }

    /// The metadata of an object that the user may read, and if necessary write.
    async fn authorized(&mut self, oid: u32, writes: bool) -> Result<Metadata, Error> {
        let (metadata, rights) =
            (self.storage.metadata(oid).await?.ok_or_else(|| undefined(oid))?, self.context.rights()?);
        require(&rights, &metadata.acl, Privileges::SELECT, oid)?;
        if writes {
            require(&rights, &metadata.acl, Privileges::UPDATE, oid)?;
        }
        Ok(metadata)
    }

    async fn get(&mut self, oid: u32, offset: i64, length: i64) -> Result<Value, Error> {
        // A query that has found the OID in a row must also find the object, even if both were deleted since.
        self.storage.shares_snapshot = true;
        self.authorized(oid, false).await?;
        let (_, data) =
            self.storage.read(oid, checked_position(offset)?, length).await?.ok_or_else(|| undefined(oid))?;
        Ok(Value::Bytes(data.into()))
    }

    async fn open(&mut self, oid: u32, flags: i32) -> Result<i32, Error> {
        if flags & (INV_READ | INV_WRITE) == 0 {
            return Err(invalid(format!("invalid flags for opening a large object: {flags}")));
        }
        let is_writable = flags & INV_WRITE != 0;
        let version = self.authorized(oid, is_writable).await?.version;
        let savepoints = self.context.session_state.routines.savepoint_count();
        Ok(self.descriptors(|all| all.add(Descriptor { oid, position: 0, is_writable, version, savepoints })))
    }

    /// Reads from the position of a descriptor, and returns the object's size too.
    async fn read_at(&mut self, descriptor: Descriptor, length: i64) -> Result<(i64, Vec<u8>), Error> {
        let Descriptor { oid, position, is_writable, version, .. } = descriptor;
        let versions = [version, self.descriptors(Descriptors::own_version)];
        match self.storage.read(oid, position, length).await? {
            Some((metadata, data)) if is_writable || versions.contains(&metadata.version) => Ok((metadata.size, data)),
            None if is_writable => Err(undefined(oid)),
            _ => {
                let message = format!("large object {oid} was changed by a concurrent transaction");
                let mut error =
                    Error::serialization_failure(message).with_hint("Open it again, or read it at REPEATABLE READ.");
                // A retry of the statement would use the same descriptor.
                error.is_raised = true;
                Err(error)
            }
        }
    }

    async fn read(&mut self, number: i32, length: i64) -> Result<Value, Error> {
        let descriptor = self.descriptor(number)?;
        let (_, data) = self.read_at(descriptor, length).await?;
        self.move_to(number, descriptor.position + data.len() as i64)?;
        Ok(Value::Bytes(data.into()))
    }

    async fn write(&mut self, number: i32, data: &[u8]) -> Result<(), Error> {
        let Descriptor { oid, position, .. } = self.writable_descriptor(number)?;
        self.storage.write(oid, position, data).await?;
        self.move_to(number, position + data.len() as i64)
    }

    async fn seek(&mut self, number: i32, offset: i64, whence: i32) -> Result<i64, Error> {
        let descriptor = self.descriptor(number)?;
        let origin = match whence {
            0 => 0,
            1 => descriptor.position,
            2 => self.read_at(descriptor, 0).await?.0,
            _ => return Err(invalid(format!("invalid whence setting: {whence}"))),
        };
        let position = checked_position(origin.saturating_add(offset))?;
        self.move_to(number, position).map(|()| position)
    }

    async fn truncate(&mut self, number: i32, size: i64) -> Result<(), Error> {
        let oid = self.writable_descriptor(number)?.oid;
        if !(0..=SIZE_MAX).contains(&size) {
            return Err(invalid(format!("invalid large object truncation target: {size}")));
        }
        self.storage.truncate(oid, size).await
    }
}
