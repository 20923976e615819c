//! The comparison of all rows before a pause, and the conditions under which its result still holds in the pause.
//!
//! The stream carries later changes only while a table is fully published, and it never carries the rows that DDL
//! writes. Invariant: the versions of the tables are read before the snapshot that is compared, so any such change
//! after the snapshot shows as another version.

use std::collections::BTreeMap;

use super::catalog::is_same_unquoted;
use super::publisher::Publisher;
use super::state::State;
use crate::error::Error;
use crate::rows;
use crate::session::{Session, literal};
use crate::source::{RELATIONS, Table};
use crate::terminal::print_line;

struct Version {
    /// The publication has all changes of all rows and columns.
    is_published: bool,
    /// Changes when the publication is altered, or when the table is added to it again.
    publication: String,
    /// Changes when DDL may have written rows.
    storage: String,
}

/// The versions of the migrated tables, by name.
pub(super) struct Versions {
    publication: String,
    tables: BTreeMap<String, Version>,
}

impl Versions {
    pub(super) async fn read(state: &State, publisher: &mut Publisher) -> Result<Versions, Error> {
        // In PostgreSQL, DDL that writes rows also writes a column's catalog row, unlike TRUNCATE and VACUUM FULL.
        // The grid's catalog rows have no xmin. Row filters and column lists exist from version 15.
        let query = format!(
            "SELECT c.oid, name, coalesce(pubinsert AND pubupdate AND pubdelete AND pubtruncate
                    AND to_jsonb(r) ->> 'prqual' IS NULL AND to_jsonb(r) ->> 'prattrs' IS NULL, false),
                concat_ws(' ', p.xmin, r.oid, r.xmin), storage
            FROM {RELATIONS}
                LEFT JOIN (pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid AND pubname = {})
                    ON prrelid = c.oid
                LEFT JOIN (SELECT attrelid, string_agg(
                        format('%s:%s', attnum, coalesce(a.xmin::text, relfilenode::text)), ' ' ORDER BY attnum)
                    FROM pg_attribute a JOIN pg_class t ON t.oid = attrelid
                    WHERE relkind = 'r' AND attnum > 0 GROUP BY attrelid) AS columns (id, storage) ON id = c.oid
            WHERE c.relkind = 'r'",
            literal(&publisher.slot)
        );
        let mut tables = BTreeMap::new();
        for [oid, name, is_published, publication, storage] in publisher.session.rows_with_retries(&query).await? {
            if state.is_copied(&oid) {
                tables.insert(name, Version { is_published: is_published == "t", publication, storage });
            }
        }
        Ok(Versions { publication: publisher.slot.clone(), tables })
    }

    pub(super) fn as_text(&self) -> String {
        self.tables.iter().flat_map(|(name, it)| [name, "\0", &it.publication, "\0", &it.storage, "\0"]).collect()
    }

    /// Fails unless the stream has had all changes to rows since the `earlier` versions were read.
    pub(super) fn require_published_since(&self, earlier: &Versions) -> Result<(), Error> {
        for (name, version) in &self.tables {
            if !version.is_published || earlier.tables.get(name).is_none_or(|it| it.publication != version.publication)
            {
                return Err(Error::Invalid(format!(
                    "the publication {} was altered, so changes to the table {name} may be missing; make it publish \
                     all changes of the whole table, and try again",
                    self.publication
                )));
            }
        }
        Ok(())
    }
}

/// Removes a table from PostgreSQL's, by its name on either server.
pub(super) fn take_table(in_postgres: &mut Vec<Table>, name: &str) -> Result<Table, Error> {
    let missing = || Error::Invalid(format!("the table {name} was dropped or renamed in PostgreSQL; undo that"));
    let exact = in_postgres.iter().position(|table| table.name == name);
    let position = exact.or_else(|| in_postgres.iter().position(|table| is_same_unquoted(&table.name, name)));
    Ok(in_postgres.swap_remove(position.ok_or_else(missing)?))
}

/// Tables that had the same rows on both servers.
pub(super) struct Comparison {
    pub(super) versions: Versions,
    /// With their names in `versions`.
    tables: Vec<(String, Table)>,
}

impl Comparison {
    /// Compares the tables that have `versions`. `in_postgres` lists PostgreSQL's tables, whichever side that is.
    pub(super) async fn run(
        versions: Versions,
        mut in_postgres: Vec<Table>,
        source: &mut Session,
        target: &mut Session,
    ) -> Result<Comparison, Error> {
        versions.require_published_since(&versions)?;
        let (mut tables, mut row_count) = (Vec::new(), 0);
        for name in versions.tables.keys() {
            let table = take_table(&mut in_postgres, name)?;
            row_count += rows::verify(&table, source, target).await.map_err(|error| match error {
                Error::TableDiffers { .. } => error,
                error => error.for_object(&format!("table {name}")),
            })?;
            tables.push((name.clone(), table));
        }
        print_line(&format!("Tables: {}. Rows: {row_count}. All counts and checksums match.", tables.len()));
        Ok(Comparison { versions, tables })
    }

    /// Compares again the tables whose rows DDL may have written. The source is closed, and the target has caught up.
    pub(super) async fn recompare_altered(
        &self,
        later: &Versions,
        source: &mut Session,
        target: &mut Session,
    ) -> Result<(), Error> {
        for (name, table) in &self.tables {
            let [before, after] = [&self.versions, later].map(|all| all.tables.get(name).map(|it| &it.storage));
            if before != after {
                print_line(&format!("Comparing {name} again, because it was altered meanwhile"));
                rows::verify(table, source, target).await.map_err(|error| match error {
                    Error::TableDiffers { table, cause } => Error::TableDiffers {
                        table,
                        cause: format!("it was rewritten, which logical replication does not carry, and {cause}"),
                    },
                    error => error,
                })?;
            }
        }
        Ok(())
    }
}
