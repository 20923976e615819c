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

/// Foreign keys can form a cycle, so only this many ancestors of a table are followed.
const ANCESTORS_MAX: usize = 16;

/// Each table's foreign key that is part of its primary key and refers to the largest parent's primary key, as one
/// [`Reference`] per column, in the order of the parent's key. A small parent would spread its children unevenly.
const KEYS_OF_LARGE_PARENTS: &str = "SELECT conrelid, confrelid, quote_ident(own.attname), quote_ident(theirs.attname)
    FROM (SELECT DISTINCT ON (f.conrelid) f.conrelid, f.confrelid, f.conkey, f.confkey, parent_key.conkey AS parent_key
        FROM pg_constraint f JOIN pg_class parent ON parent.oid = f.confrelid
            JOIN pg_constraint own_key ON own_key.conrelid = f.conrelid AND own_key.contype = 'p'
            JOIN pg_constraint parent_key ON parent_key.conrelid = f.confrelid AND parent_key.contype = 'p'
        WHERE f.contype = 'f' AND f.conrelid <> f.confrelid AND parent.reltuples >= 10000 AND f.conkey <@ own_key.conkey
            AND f.confkey <@ parent_key.conkey AND f.confkey @> parent_key.conkey
        ORDER BY f.conrelid, parent.reltuples DESC, f.conname) chosen
    CROSS JOIN unnest(conkey, confkey) AS pair (referring, referenced)
    JOIN pg_attribute own ON own.attrelid = conrelid AND own.attnum = referring
    JOIN pg_attribute theirs ON theirs.attrelid = confrelid AND theirs.attnum = referenced
    ORDER BY conrelid, array_position(parent_key, referenced)";

/// The OIDs of a child and its parent, a column of the child, and the column to which it refers.
type Reference = [String; 4];

/// The columns by which a table is hashed like its parent, which may be hashed like its own. Empty if it has none.
fn columns_like_parent<'a>(table: &str, references: &'a [Reference], ancestors_max: usize) -> Vec<&'a str> {
    let own = Vec::from_iter(references.iter().filter(|[child, ..]| child == table));
    let inherited = match own.first() {
        Some([_, parent, ..]) if ancestors_max > 0 => columns_like_parent(parent, references, ancestors_max - 1),
        _ => Vec::new(),
    };
    let referring = |wanted: &&str| own.iter().copied().find(|[.., referenced]| referenced == wanted);
    let hashed = if inherited.is_empty() { own.clone() } else { inherited.iter().filter_map(referring).collect() };
    hashed.into_iter().map(|[_, _, column, _]| column.as_str()).collect()
}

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
    let references = source.session.rows::<4>(KEYS_OF_LARGE_PARENTS).await?;
    for table in large {
        let columns = columns_like_parent(&table.oid, &references, ANCESTORS_MAX);
        let columns = if columns.is_empty() { String::new() } else { format!(" ({})", columns.join(", ")) };
        let sql = format!("ALTER TABLE {} DISTRIBUTE BY HASH{columns}", table.name);
        print_line(&format!("  {sql}"));
        match target.run_ddl(&sql, false).await {
            // The table can be loaded at home all the same.
            Err(error) if error.code().is_some() && !error.is_temporary() => print_line(&format!("  Skipped: {error}")),
            result => result?,
        }
    }
    Ok(())
}
