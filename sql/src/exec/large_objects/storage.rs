//! Reads and writes the [tables of large objects](crate::catalog::large_objects), through nested SQL statements.
//!
//! An object is one row of metadata, and pages of up to 2 KiB as in PostgreSQL. Bytes below the object's size that no
//! page has are zeros. Every writer updates the metadata first, so the writers of one object take turns, and no page
//! outlives its object. A read takes metadata and pages from one statement, and so from one snapshot.

use quorate_levels::Feature;

use crate::catalog::large_objects::{OBJECTS, SCHEMA, decode_acl, encode_acl};
use crate::catalog::oids::FIRST_USER_OBJECT;
use crate::catalog::{Acl, Catalog};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::query::source::TableRows;
use crate::physical::access::Access;
use crate::storage::Transaction;
use crate::types::Type;
use crate::value::{Array, Row, Value};

const PAGE_BYTES: i64 = 2048;
/// The size of the largest object, whose page numbers still fit into `int4`.
pub(super) const SIZE_MAX: i64 = i32::MAX as i64 * PAGE_BYTES;
/// The length of the largest `bytea`.
const READ_BYTES_MAX: i64 = (1 << 30) - 5;
/// The number of pages that one statement writes.
const BATCH_PAGES: usize = 512;
/// The number of random OIDs that are tried for a new object.
const OID_ATTEMPTS: usize = 100;

/// An object and its pages hash to the same slot.
const DEFINITIONS: [&str; 3] = [
    "CREATE SCHEMA IF NOT EXISTS pg_large_objects",
    "CREATE TABLE IF NOT EXISTS pg_large_objects.objects (loid oid PRIMARY KEY, acl bytea NOT NULL, \
     size int8 NOT NULL, version int8 NOT NULL, has_comment bool NOT NULL) DISTRIBUTE BY HASH (loid)",
    "CREATE TABLE IF NOT EXISTS pg_large_objects.pages (loid oid, pageno int4, data bytea NOT NULL, \
     PRIMARY KEY (loid, pageno)) DISTRIBUTE BY HASH (loid)",
];

pub(crate) struct Metadata {
    pub acl: Acl,
    pub(super) size: i64,
    /// Identifies the transaction that last changed the content.
    pub(super) version: i64,
}

impl Metadata {
    fn of(row: &[Value]) -> Result<Metadata, Error> {
        match row {
            [acl, Value::Int64(size), Value::Int64(version)] => {
                Ok(Metadata { acl: decode_acl(acl)?, size: *size, version: *version })
            }
            _ => Err(Error::corrupted("the metadata of a large object is damaged")),
        }
    }
}

/// 42704.
pub(crate) fn undefined(oid: u32) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("large object {oid} does not exist"))
}

fn page_number(position: i64) -> Value {
    Value::Int32(i32::try_from(position / PAGE_BYTES).unwrap_or(i32::MAX))
}

fn lacks_tables(error: &Error) -> bool {
    [SqlState::UNDEFINED_TABLE, SqlState::INVALID_SCHEMA_NAME].contains(&error.code)
}

/// The first of `roles` that owns a large object or has a privilege on one. Works without a statement.
pub(crate) async fn find_named_role<'r>(
    roles: &[&'r String],
    catalog: &Catalog,
    transaction: &mut dyn Transaction,
) -> Result<Option<&'r String>, Error> {
    let Some(table) = catalog.table(SCHEMA, OBJECTS).filter(|_| !roles.is_empty()) else { return Ok(None) };
    let mut rows = TableRows::new(Access::whole_rows(table.clone()));
    while let Some(page) = rows.next(transaction).await? {
        for found in page {
            let acl = decode_acl(&found.row[1])?;
            if let Some(role) = roles.iter().find(|role| acl.names(role)) {
                return Ok(Some(role));
            }
        }
    }
    Ok(None)
}

/// The large objects as one statement sees them. No method checks privileges.
pub(crate) struct Storage<'a> {
    context: &'a StatementContext,
    transaction: &'a mut dyn Transaction,
    /// Reads use the snapshot of the calling statement, and not the newest. Nothing can be written then.
    pub(super) shares_snapshot: bool,
}

impl<'a> Storage<'a> {
    pub(crate) fn new(context: &'a StatementContext, transaction: &'a mut dyn Transaction) -> Self {
        Storage { context, transaction, shares_snapshot: false }
    }

    async fn run(&mut self, sql: &str, parameters: Row) -> Result<Vec<Row>, Error> {
        self.context
            .session_state
            .runner
            .run_internal(sql, parameters, self.shares_snapshot, self.context, self.transaction)
            .await
    }

    /// As [`Self::run`], with no rows if the database has never had a large object.
    async fn find(&mut self, sql: &str, parameters: Row) -> Result<Vec<Row>, Error> {
        self.run(sql, parameters).await.or_else(|error| if lacks_tables(&error) { Ok(Vec::new()) } else { Err(error) })
    }

    /// Runs a statement on one object that returns a row. Errors: 42704.
    async fn change(&mut self, oid: u32, sql: &str, others: Row) -> Result<Row, Error> {
        self.find(sql, [vec![Value::Oid(oid)], others].concat()).await?.pop().ok_or_else(|| undefined(oid))
    }

    fn own_version(&self) -> Value {
        Value::Int64(self.context.session_state.routines.state().descriptors.own_version())
    }

    pub(crate) async fn metadata(&mut self, oid: u32) -> Result<Option<Metadata>, Error> {
        let sql = "SELECT acl, size, version FROM pg_large_objects.objects WHERE loid = $1";
        self.find(sql, vec![Value::Oid(oid)]).await?.first().map(|row| Metadata::of(row)).transpose()
    }

    /// Creates an empty object, and returns its OID. For 0 that is a random one, so that creators do not conflict.
    pub(super) async fn create(&mut self, wanted: u32, acl: &Acl) -> Result<u32, Error> {
        let sql =
            "INSERT INTO pg_large_objects.objects VALUES ($1, $2, 0, $3, false) ON CONFLICT DO NOTHING RETURNING 1";
        for _ in 0..OID_ATTEMPTS {
            // Some drivers keep an OID in a signed integer.
            let oid = if wanted == 0 { rand::random_range(FIRST_USER_OBJECT..1 << 31) } else { wanted };
            match self.run(sql, vec![Value::Oid(oid), encode_acl(acl), self.own_version()]).await {
                Err(error) if lacks_tables(&error) => self.create_tables().await?,
                Err(error) => return Err(error),
                Ok(rows) if !rows.is_empty() => return Ok(oid),
                Ok(_) if wanted == 0 => {}
                Ok(_) => {
                    let index = "pg_largeobject_metadata_oid_index";
                    let message = format!("duplicate key value violates unique constraint \"{index}\"");
                    return Err(Error::new(SqlState::UNIQUE_VIOLATION, message)
                        .with_detail(format!("Key (oid)=({oid}) already exists."))
                        .with_constraint(index));
                }
            }
        }
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "could not find a free OID for a large object")
            .with_hint("Delete unused large objects with lo_unlink."))
    }

    async fn create_tables(&mut self) -> Result<(), Error> {
        let (level, needed) = (self.context.database.feature_level(), Feature::LargeObjects.level());
        if level < needed {
            let message = format!(
                "a large object needs feature level {needed}, and this grid works at level {level} until its upgrade \
                 is finalized"
            );
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("quorate-admin gridUpgrade"));
        }
        for definition in DEFINITIONS {
            self.run(definition, Vec::new()).await?;
        }
        Ok(())
    }

    pub(super) async fn unlink(&mut self, oid: u32) -> Result<(), Error> {
        let sql = "SELECT has_comment FROM pg_large_objects.objects WHERE loid = $1 FOR UPDATE";
        if self.change(oid, sql, Vec::new()).await? == [Value::Bool(true)] {
            self.run(&format!("COMMENT ON LARGE OBJECT {oid} IS NULL"), Vec::new()).await?;
        }
        self.run("DELETE FROM pg_large_objects.objects WHERE loid = $1", vec![Value::Oid(oid)]).await?;
        self.run("DELETE FROM pg_large_objects.pages WHERE loid = $1", vec![Value::Oid(oid)]).await.map(drop)
    }

    /// Up to `length` bytes from `start` on; `None` if there is no such object.
    pub(super) async fn read(
        &mut self,
        oid: u32,
        start: i64,
        length: i64,
    ) -> Result<Option<(Metadata, Vec<u8>)>, Error> {
        let sql = "SELECT NULL::int4, acl, size, version FROM pg_large_objects.objects WHERE loid = $1 UNION ALL \
                   SELECT pageno, data, 0, 0 FROM pg_large_objects.pages WHERE loid = $1 AND pageno BETWEEN $2 AND $3";
        let last = (start + length.min(READ_BYTES_MAX) - 1).max(start);
        let rows = self.find(sql, vec![Value::Oid(oid), page_number(start), page_number(last)]).await?;
        let Some(metadata) = rows.iter().find(|row| row[0].is_null()) else { return Ok(None) };
        let metadata = Metadata::of(&metadata[1..])?;
        let length = length.min(metadata.size - start).max(0);
        if length > READ_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "large object read request is too large")
                .with_hint("Read it in parts of less than 1 GiB."));
        }
        quorate_budget::admit(length as usize)?;
        let mut data = vec![0; length as usize];
        for row in &rows {
            if let [Value::Int32(number), Value::Bytes(page), ..] = &row[..] {
                copy_overlap(page, i64::from(*number) * PAGE_BYTES, &mut data, start);
            }
        }
        Ok(Some((metadata, data)))
    }

    /// The stored bytes of the page that contains a position.
    async fn page(&mut self, oid: u32, position: i64) -> Result<Vec<u8>, Error> {
        let sql = "SELECT data FROM pg_large_objects.pages WHERE loid = $1 AND pageno = $2";
        Ok(match self.run(sql, vec![Value::Oid(oid), page_number(position)]).await?.concat().pop() {
            Some(Value::Bytes(page)) => page.to_vec(),
            _ => Vec::new(),
        })
    }

    /// Inserts or replaces pages, each given with the position of its first byte.
    async fn put_pages(&mut self, oid: u32, pages: Vec<(i64, Vec<u8>)>) -> Result<(), Error> {
        let sql = "INSERT INTO pg_large_objects.pages SELECT $1, * FROM unnest($2, $3) \
                   ON CONFLICT (loid, pageno) DO UPDATE SET data = excluded.data";
        let (numbers, data) = pages.into_iter().map(|(at, page)| (page_number(at), Value::Bytes(page.into()))).unzip();
        let (numbers, data) = (Array::new(Type::Int32, numbers), Array::new(Type::Bytea, data));
        self.run(sql, vec![Value::Oid(oid), numbers.into(), data.into()]).await.map(drop)
    }

    pub(super) async fn write(&mut self, oid: u32, start: i64, data: &[u8]) -> Result<(), Error> {
        let end = start + data.len() as i64;
        if data.is_empty() {
            return Ok(());
        }
        if end > SIZE_MAX {
            let message = format!("invalid large object write request size: {}", data.len());
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let sql = "UPDATE pg_large_objects.objects SET size = greatest(size, $2), version = $3 WHERE loid = $1 \
                   RETURNING size";
        let has_more = self.change(oid, sql, vec![Value::Int64(end), self.own_version()]).await? != [Value::Int64(end)];
        let mut pages = Vec::new();
        for at in (start - start % PAGE_BYTES..end).step_by(PAGE_BYTES as usize) {
            let keeps_bytes = at < start || (has_more && end < at + PAGE_BYTES);
            let mut page = if keeps_bytes { self.page(oid, at).await? } else { Vec::new() };
            page.resize(page.len().max((end - at).min(PAGE_BYTES) as usize), 0);
            copy_overlap(data, start, &mut page, at);
            pages.push((at, page));
            if pages.len() == BATCH_PAGES || at + PAGE_BYTES >= end {
                self.put_pages(oid, std::mem::take(&mut pages)).await?;
            }
        }
        Ok(())
    }

    /// Shortens an object, or extends it with zeros.
    pub(super) async fn truncate(&mut self, oid: u32, size: i64) -> Result<(), Error> {
        let sql = "UPDATE pg_large_objects.objects SET size = $2, version = $3 WHERE loid = $1 RETURNING 1";
        self.change(oid, sql, vec![Value::Int64(size), self.own_version()]).await?;
        let sql = "DELETE FROM pg_large_objects.pages WHERE loid = $1 AND pageno > $2";
        self.run(sql, vec![Value::Oid(oid), page_number(size)]).await?;
        let mut last = self.page(oid, size).await?;
        last.resize((size % PAGE_BYTES) as usize, 0);
        self.put_pages(oid, vec![(size, last)]).await
    }

    /// Locks an object, and returns its privileges. Errors: 42704.
    pub(crate) async fn lock_acl(&mut self, oid: u32) -> Result<Acl, Error> {
        let sql = "SELECT acl FROM pg_large_objects.objects WHERE loid = $1 FOR UPDATE";
        decode_acl(&self.change(oid, sql, Vec::new()).await?[0])
    }

    pub(crate) async fn set_acl(&mut self, oid: u32, acl: &Acl) -> Result<(), Error> {
        let sql = "UPDATE pg_large_objects.objects SET acl = $2 WHERE loid = $1";
        self.run(sql, vec![Value::Oid(oid), encode_acl(acl)]).await.map(drop)
    }

    /// Records whether the catalog has a comment on an object, which [`Self::unlink`] then removes.
    pub(crate) async fn set_has_comment(&mut self, oid: u32, has_comment: bool) -> Result<(), Error> {
        let sql = "UPDATE pg_large_objects.objects SET has_comment = $2 WHERE loid = $1";
        self.run(sql, vec![Value::Oid(oid), Value::Bool(has_comment)]).await.map(drop)
    }

    /// Applies `change` to the privileges of all objects, and deletes those for which it returns `None`. Returns the
    /// OIDs of the deleted objects that have a comment.
    pub(crate) async fn change_all(&mut self, change: impl Fn(Acl) -> Option<Acl>) -> Result<Vec<u32>, Error> {
        let mut commented = Vec::new();
        for old in self.find("SELECT DISTINCT acl FROM pg_large_objects.objects", Vec::new()).await?.concat() {
            match change(decode_acl(&old)?).as_ref().map(encode_acl) {
                Some(new) if new == old => {}
                Some(new) => {
                    self.run("UPDATE pg_large_objects.objects SET acl = $2 WHERE acl = $1", vec![old, new]).await?;
                }
                None => {
                    let sql = "DELETE FROM pg_large_objects.objects WHERE acl = $1 RETURNING loid, has_comment";
                    for row in self.run(sql, vec![old]).await? {
                        self.run("DELETE FROM pg_large_objects.pages WHERE loid = $1", row[..1].to_vec()).await?;
                        if let [Value::Oid(oid), Value::Bool(true)] = row[..] {
                            commented.push(oid);
                        }
                    }
                }
            }
        }
        Ok(commented)
    }
}

/// Copies the bytes that two parts of an object have in common. Each comes with the position of its first byte.
fn copy_overlap(from: &[u8], from_start: i64, to: &mut [u8], to_start: i64) {
    let start = from_start.max(to_start);
    let end = (from_start + from.len() as i64).min(to_start + to.len() as i64);
    if start < end {
        let range = |origin: i64| (start - origin) as usize..(end - origin) as usize;
        to[range(to_start)].copy_from_slice(&from[range(from_start)]);
    }
}
