//! The source database: one read-only transaction, whose snapshot pg_dump shares, and the facts read from its catalog.

use std::collections::{BTreeMap, BTreeSet};

use quorate_shell::wire::Target;

use crate::dump::OWN_OBJECT_PREFIX;
use crate::error::Error;
use crate::locale::{Collation, Locale};
use crate::session::{Session, literal};
use crate::settings::Settings;

pub(crate) const SIDE: &str = "source";
const OLDEST_VERSION: u32 = 10;
/// The sequences that are read or set in one round trip.
const SEQUENCES_PER_BATCH: usize = 100;

/// The relations that pg_dump includes, as `c`, with their qualified names.
pub(crate) const RELATIONS: &str = "(SELECT c.oid, c.relkind, c.reltuples, c.relpages, c.reltoastrelid,
        format('%I.%I', n.nspname, c.relname) AS name
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname <> 'information_schema' AND n.nspname !~ '^pg_' AND NOT EXISTS
        (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')) AS c";

/// The objects whose owners lack privileges on them: a relation's OID, the description, the owner and the privileges.
const REVOKED_FROM_OWNERS: &str = r#"SELECT CASE WHEN class = 'pg_class'::regclass THEN id END,
        pg_describe_object(class, id, 0), rolname, string_agg(usual.privilege_type, ', ' ORDER BY usual.privilege_type)
    FROM (SELECT tableoid, oid, relowner, relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END FROM pg_class
        UNION ALL SELECT tableoid, oid, proowner, proacl, 'f' FROM pg_proc
        UNION ALL SELECT tableoid, oid, nspowner, nspacl, 'n' FROM pg_namespace
        UNION ALL SELECT tableoid, oid, typowner, typacl, 'T' FROM pg_type
        UNION ALL SELECT tableoid, oid, datdba, datacl, 'd' FROM pg_database WHERE datname = current_database()
        UNION ALL SELECT tableoid, oid, defaclrole, defaclacl, replace(defaclobjtype::text, 'S', 's')
            FROM pg_default_acl WHERE defaclnamespace = 0) AS object (class, id, owner, acl, kind)
        JOIN pg_roles r ON r.oid = owner, aclexplode(acldefault(kind::"char", owner)) AS usual
    WHERE acl IS NOT NULL AND NOT rolsuper AND usual.grantee = owner AND NOT EXISTS
        (SELECT FROM unnest(acl) AS item, aclexplode(ARRAY[item]) AS held
        WHERE held.grantee IN (0, owner) AND held.privilege_type = usual.privilege_type)
    GROUP BY class, id, rolname ORDER BY 2"#;

/// A table is read in the same order each time, which lets a resumed run keep the first part of it.
const STABLE_ORDER: &str = "SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('synchronize_seqscans', 'max_parallel_workers_per_gather')";
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY";

/// Each table with its topmost parent.
const ROOTS: &str = "WITH RECURSIVE tree (id, root) AS (SELECT oid, oid FROM pg_class
            WHERE relkind IN ('r', 'p') AND oid NOT IN (SELECT inhrelid FROM pg_inherits)
        UNION SELECT inhrelid, root FROM tree JOIN pg_inherits ON inhparent = id)
    SELECT id, min(root) FROM tree GROUP BY id";

/// A table that stores rows. A partitioned table is copied through its partitions.
pub(crate) struct Table {
    pub(crate) oid: String,
    /// Qualified and quoted, like the columns.
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
    /// Empty if their values are not compared.
    pub(crate) generated_columns: Vec<String>,
    /// The columns of the primary key.
    pub(crate) key: Vec<String>,
    /// The approximate size.
    pub(crate) pages: i64,
    pub(crate) estimated_rows: i64,
    /// Policies limit the rows that the connected role can read.
    pub(crate) hides_rows: bool,
}

impl Table {
    /// The columns in the order of [`Table::copy_out`].
    pub(crate) fn compared_columns(&self) -> impl Iterator<Item = &String> {
        self.columns.iter().chain(&self.generated_columns)
    }

    /// Whether a field of [`Table::copy_out`] belongs to the primary key.
    pub(crate) fn is_key(&self, field: usize) -> bool {
        self.compared_columns().nth(field).is_some_and(|column| self.key.contains(column))
    }

    pub(crate) fn copy_out(&self, filter: &str) -> String {
        let columns = Vec::from_iter(self.compared_columns().map(String::as_str)).join(", ");
        format!("COPY (SELECT {columns} FROM ONLY {} {filter}) TO STDOUT", self.name)
    }

    pub(crate) fn copy_in(&self) -> String {
        let columns = if self.columns.is_empty() { String::new() } else { format!("({})", self.columns.join(", ")) };
        format!("COPY {} {columns} FROM STDIN", self.name)
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence {
    pub(crate) oid: String,
    pub(crate) name: String,
    pub(crate) last_value: String,
    pub(crate) is_called: bool,
}

/// Gives sequences of the target the positions of these.
pub(crate) async fn set_sequences(sequences: &[&Sequence], target: &mut Session) -> Result<(), Error> {
    for chunk in sequences.chunks(SEQUENCES_PER_BATCH) {
        let set = |it: &&Sequence| {
            format!("SELECT pg_catalog.setval({}, {}, {});", literal(&it.name), it.last_value, it.is_called)
        };
        target
            .value_with_retries(&String::from_iter(chunk.iter().map(set)))
            .await
            .map_err(|error| error.for_object("sequences"))?;
    }
    Ok(())
}

pub(crate) struct Source {
    pub(crate) session: Session,
    pub(crate) snapshot: String,
    pub(crate) major_version: u32,
    pub(crate) name: String,
    pub(crate) locale: Locale,
    /// The new database is to sort as this one does.
    pub(crate) keeps_collation: bool,
    pub(crate) has_standard_strings: bool,
    pub(crate) settings: Settings,
    /// The result of [`REVOKED_FROM_OWNERS`].
    pub(crate) revoked_from_owners: Vec<[String; 4]>,
    pub(crate) has_large_objects: bool,
    pub(crate) tables: Vec<Table>,
    /// The result of [`ROOTS`].
    pub(crate) roots: BTreeMap<String, String>,
    pub(crate) sequences: Vec<Sequence>,
}

impl Source {
    /// The locale that the new database should have.
    pub(crate) fn wanted_locale(&self) -> Locale {
        Locale { collation: self.locale.collation.clone().filter(|_| self.keeps_collation), ..self.locale.clone() }
    }

    /// Opens another session that reads `snapshot`. The session holds no locks yet.
    pub(crate) async fn join(from: &Target, snapshot: &str) -> Result<Session, Error> {
        let mut session = Session::open(from, SIDE).await?;
        session.apply_settings().await?;
        session.query(STABLE_ORDER).await?;
        session.query(&format!("{BEGIN}; SET TRANSACTION SNAPSHOT {}", literal(snapshot))).await?;
        Ok(session)
    }

    /// Begins the transaction, with a new snapshot or with one that a replication slot has exported.
    pub(crate) async fn open(from: &Target, exported: Option<&str>) -> Result<Source, Error> {
        let mut session = Session::open(from, SIDE).await?;
        let defaults = "SELECT current_setting('server_version_num'), current_setting('standard_conforming_strings')";
        let [version, standard_strings] = session.row(defaults).await?;
        let major_version = version.parse().unwrap_or(0) / 10_000;
        if major_version < OLDEST_VERSION {
            return Err(Error::Invalid(format!("the source must run PostgreSQL {OLDEST_VERSION} or later")));
        }
        let mut settings = Settings::read(&mut session).await?;
        settings.keep_version_at_least(major_version);
        session.apply_settings().await?;
        session.query(STABLE_ORDER).await?;

        // TRUNCATE and table rewrites ignore snapshots, so the locks come first. LOCK does not take the snapshot.
        let tables = format!("SELECT oid, name FROM {RELATIONS} WHERE relkind IN ('r', 'p')");
        let locked = session.rows(&tables).await?;
        let locks = locked.iter().map(|[_, name]| format!("LOCK TABLE ONLY {name} IN ACCESS SHARE MODE;"));
        session.query(&format!("{BEGIN}; {}", String::from_iter(locks))).await?;
        if let Some(exported) = exported {
            session.query(&format!("SET TRANSACTION SNAPSHOT {}", literal(exported))).await?;
        }
        let [snapshot] = session.row("SELECT pg_export_snapshot()").await?;
        verify_locked(&locked, &session.rows(&tables).await?)?;

        // The catalog's columns for locales differ between versions, so the order itself is tested.
        let database = "SELECT datname, datctype,
                coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', datcollate::text),
                coalesce(to_jsonb(d) ->> 'datlocprovider', 'c'),
                'B'::text < 'a'::text AND 'a c'::text < 'ab'::text, EXISTS (SELECT FROM pg_largeobject_metadata)
            FROM pg_database d WHERE datname = current_database()";
        let [name, ctype, collation, provider, sorts_by_bytes, has_large_objects] = session.row(database).await?;
        // These providers classify all of Unicode, whatever `datctype` says.
        let is_unicode = provider == "i" || (provider == "b" && collation != "C");
        let ctype = if is_unicode && matches!(&ctype[..], "C" | "POSIX") { "C.UTF-8".to_owned() } else { ctype };
        let collation = if provider == "i" { Collation::Icu(collation) } else { Collation::System(collation) };
        Ok(Source {
            tables: read_tables(&mut session).await?,
            roots: session.rows(ROOTS).await?.into_iter().map(|[table, root]| (table, root)).collect(),
            sequences: read_sequences(&mut session).await?,
            revoked_from_owners: session.rows(REVOKED_FROM_OWNERS).await?,
            session,
            snapshot,
            major_version,
            name,
            locale: Locale {
                ctype: Some(ctype),
                collation: (sorts_by_bytes != "t").then_some(collation),
                has_newer_stemmers: major_version >= 18,
            },
            keeps_collation: true,
            has_standard_strings: standard_strings == "on",
            settings,
            has_large_objects: has_large_objects == "t",
        })
    }
}

/// Refuses a snapshot with a table that appeared while the locks were awaited. Both lists hold OIDs and names.
fn verify_locked(locked: &[[String; 2]], in_snapshot: &[[String; 2]]) -> Result<(), Error> {
    let locked = BTreeSet::from_iter(locked);
    match in_snapshot.iter().find(|table| !locked.contains(table)) {
        Some([_, name]) => Err(Error::Invalid(format!(
            "the table {name} was created or renamed while the source was being locked; stop schema changes there, \
             and retry"
        ))),
        None => Ok(()),
    }
}

pub(crate) async fn read_tables(session: &mut Session) -> Result<Vec<Table>, Error> {
    // `attgenerated` exists from version 12.
    let query = format!(
        "SELECT c.oid, name, reltuples::int8, row_security_active(c.oid), quote_ident(attname),
            to_jsonb(a) ->> 'attgenerated', relpages::int8 + coalesce((SELECT relpages FROM pg_class
                WHERE oid = c.reltoastrelid), 0),
            EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p' AND attnum = ANY (conkey))
        FROM {RELATIONS} LEFT JOIN pg_attribute a ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        WHERE relkind = 'r' ORDER BY attnum"
    );
    let mut tables = BTreeMap::new();
    for [oid, name, estimate, hides_rows, column, generated, pages, is_key] in session.rows(&query).await? {
        let table = tables.entry(name.clone()).or_insert_with(|| Table {
            oid,
            name,
            columns: Vec::new(),
            generated_columns: Vec::new(),
            key: Vec::new(),
            pages: pages.parse().unwrap_or(0),
            estimated_rows: estimate.parse().unwrap_or(0),
            hides_rows: hides_rows == "t",
        });
        table.key.extend((is_key == "t").then(|| column.clone()));
        let columns = if generated.is_empty() { &mut table.columns } else { &mut table.generated_columns };
        columns.extend(Some(column).filter(|column| !column.is_empty()));
    }
    Ok(tables.into_values().collect())
}

/// The stored `tsvector` columns: each with its table's OID, its name, and whether it is generated.
pub(crate) async fn read_tsvector_columns(session: &mut Session) -> Result<Vec<[String; 3]>, Error> {
    let query = format!(
        "SELECT c.oid, format('%s.%I', name, attname), to_jsonb(a) ->> 'attgenerated' <> ''
        FROM {RELATIONS} JOIN pg_attribute a ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
        WHERE relkind = 'r' AND 'tsvector'::regtype IN (t.oid, typbasetype, typelem) ORDER BY 2"
    );
    session.rows(&query).await
}

/// A warning that names the database's logical replication slots, except those of migrations.
pub(crate) async fn slot_warning(session: &mut Session) -> Result<Option<String>, Error> {
    let query = format!(
        "SELECT slot_name FROM pg_replication_slots
        WHERE database = current_database() AND NOT temporary AND slot_name::text !~ '^{OWN_OBJECT_PREFIX}' ORDER BY 1"
    );
    let slots = session.query(&query).await?.concat();
    Ok((!slots.is_empty()).then(|| {
        format!(
            "replication slots do not move, so the consumers of these get no changes from the new database: {}. Let \
             each read its last changes, give it a slot in the new database before applications write there, and drop \
             the old slot, which retains WAL.",
            slots.join(", ")
        )
    }))
}

/// Sequences ignore snapshots. Read after the snapshot, each is at or beyond every value in the copied rows.
pub(crate) async fn read_sequences(session: &mut Session) -> Result<Vec<Sequence>, Error> {
    let mut sequences = Vec::new();
    let listed = session.rows::<2>(&format!("SELECT oid, name FROM {RELATIONS} WHERE relkind = 'S'")).await?;
    for chunk in listed.chunks(SEQUENCES_PER_BATCH) {
        let queries = chunk.iter().map(|[_, name]| format!("SELECT last_value, is_called FROM {name};"));
        for ([oid, name], [last_value, is_called]) in chunk.iter().zip(session.rows(&String::from_iter(queries)).await?)
        {
            sequences.push(Sequence { oid: oid.clone(), name: name.clone(), last_value, is_called: is_called == "t" });
        }
    }
    Ok(sequences)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_without_a_lock_is_refused() {
        let table = |oid: &str, name: &str| [oid.to_owned(), name.to_owned()];
        let locked = [table("1", "a"), table("2", "b")];
        assert!(verify_locked(&locked, &[table("2", "b"), table("1", "a")]).is_ok());
        assert!(verify_locked(&locked, &[table("1", "a"), table("2", "b"), table("3", "c")]).is_err());
    }
}
