//! Hashes the source's large tables in the target while they are still empty, so that their rows are written once, by
//! all replica sets.
//!
//! A table is hashed like a large parent if its primary key includes the foreign key, and otherwise by its whole key.
//! The distribution never affects a result.

use crate::error::Error;
use crate::plan::Plan;
use crate::session::Session;
use crate::source::Source;
use crate::terminal::print_line;

const PAGE_BYTES: i64 = 8 << 10;

/// Each table's foreign key that is part of its primary key and refers to the largest parent's primary key. The columns
/// are in the order of the parent's key. A parent with few rows would spread its children unevenly.
const KEYS_OF_LARGE_PARENTS: &str = "SELECT DISTINCT ON (f.conrelid) f.conrelid,
        (SELECT string_agg(quote_ident(attname), ', ' ORDER BY array_position(parent_key.conkey, referenced))
        FROM unnest(f.conkey, f.confkey) AS pair (own, referenced)
            JOIN pg_attribute ON attrelid = f.conrelid AND attnum = own)
    FROM pg_constraint f JOIN pg_class parent ON parent.oid = f.confrelid
        JOIN pg_constraint own_key ON own_key.conrelid = f.conrelid AND own_key.contype = 'p'
        JOIN pg_constraint parent_key ON parent_key.conrelid = f.confrelid AND parent_key.contype = 'p'
    WHERE f.contype = 'f' AND f.conrelid <> f.confrelid AND parent.reltuples >= 10000 AND f.conkey <@ own_key.conkey
        AND f.confkey <@ parent_key.conkey AND f.confkey @> parent_key.conkey
    ORDER BY f.conrelid, parent.reltuples DESC, f.conname";

/// Does nothing if `size_mib` is 0, or if the target hashes all tables anyway.
pub(crate) async fn spread_large_tables(
    size_mib: u32,
    plan: &Plan,
    source: &mut Source,
    target: &mut Session,
) -> Result<(), Error> {
    let is_large = |pages: i64| size_mib > 0 && pages.saturating_mul(PAGE_BYTES) >= i64::from(size_mib) << 20;
    let large = Vec::from_iter(source.tables.iter().filter(|table| is_large(table.pages) && plan.creates(&table.oid)));
    let placement = "SELECT coalesce(current_setting('quorate.placement', true), 'hash')";
    if large.is_empty() || target.value_with_retries(placement).await? != "auto" {
        return Ok(());
    }
    let keys = source.session.rows::<2>(KEYS_OF_LARGE_PARENTS).await?;
    for table in large {
        let columns = keys.iter().find(|[oid, _]| *oid == table.oid).map(|[_, columns]| format!(" ({columns})"));
        let sql = format!("ALTER TABLE {} DISTRIBUTE BY HASH{}", table.name, columns.unwrap_or_default());
        print_line(&format!("  {sql}"));
        match target.run_ddl(&sql, false).await {
            // The table can be loaded at home all the same.
            Err(error) if error.code().is_some() && !error.is_temporary() => print_line(&format!("  Skipped: {error}")),
            result => result?,
        }
    }
    Ok(())
}
