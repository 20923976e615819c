//! The record of a migration, in the schema `quorate_migrate` of the database that the changes are applied to.
//!
//! `progress` has one row. Its position changes in the same transaction as the rows that it describes, and only for the
//! run that it names, so no change is applied twice and a second follower stops the first. `fact` describes the
//! start of the migration, and the relations that belong to it now. Only a run with the migration's lock changes it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_replication::Lsn;
use quorate_replication::pgoutput::Relation;
use xxhash_rust::xxh3::xxh3_64;

use super::publisher::Publisher;
use super::schema::{CutoverSchemas, Schema};
use crate::Args;
use crate::dump::Entry;
use crate::error::{DDL_NOT_REPLICATED, Error};
use crate::plan::{LARGE_OBJECTS, Phase, Plan};
use crate::session::{Session, literal};
use crate::source::{RELATIONS, Source};

pub(super) const ERASE: &str = "DROP SCHEMA IF EXISTS quorate_migrate CASCADE";
/// The facts in one INSERT.
const FACTS_PER_INSERT: usize = 500;

/// The facts of a migration.
#[derive(Default)]
pub(super) struct State {
    /// The name of the replication slot and of the publication.
    pub(super) slot: String,
    /// By kind and name.
    facts: BTreeMap<(String, String), String>,
}

/// Changes to the facts: new values by kind and name, and `None` for the facts to remove.
#[derive(Clone, Default)]
pub(super) struct Update(BTreeMap<(String, String), Option<String>>);

impl Update {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn set(&mut self, kind: &str, name: &str, value: Option<&str>) {
        self.0.insert((kind.to_owned(), name.to_owned()), value.map(str::to_owned));
    }

    /// Makes a table or sequence with this definition part of the migration.
    pub(super) fn adopt(&mut self, oid: &str, definition: &str) {
        self.set("copied", oid, Some(""));
        self.set("definition", oid, Some(definition));
    }

    pub(super) fn forget(&mut self, oid: &str) {
        for kind in ["copied", "definition", "stale"] {
            self.set(kind, oid, None);
        }
    }

    /// A stale table has to be copied again, and its changes are dropped until then.
    pub(super) fn set_stale(&mut self, oid: &str, is_stale: bool) {
        self.set("stale", oid, is_stale.then_some(""));
    }

    /// Records the schemas with which later ones are compared.
    pub(super) fn set_baseline(&mut self, source: &Schema, target: &Schema) {
        for (kind, schema) in [("schema", source), ("target schema", target)] {
            schema.0.iter().for_each(|(name, sum)| self.set(kind, name, Some(sum)));
        }
    }

    /// Records the copy's own `default_transaction_read_only`, which is empty if it has none.
    pub(super) fn set_read_only_setting(&mut self, value: &str) {
        self.set("target", "read only", Some(value));
    }
}

fn upserts<'a>(facts: impl Iterator<Item = (&'a (String, String), &'a String)>) -> Vec<String> {
    let rows = facts.map(|((kind, name), value)| format!("({}, {}, {})", literal(kind), literal(name), literal(value)));
    let upsert = |rows: &[String]| {
        format!(
            "INSERT INTO quorate_migrate.fact VALUES {} ON CONFLICT (kind, name) DO UPDATE SET value = excluded.value",
            rows.join(", ")
        )
    };
    Vec::from_iter(rows).chunks(FACTS_PER_INSERT).map(upsert).collect()
}

/// The OID of each table and sequence, with its name and columns in the form of [`definition_of`].
pub(super) async fn read_definitions(source: &mut Session) -> Result<BTreeMap<String, String>, Error> {
    let query = format!(
        "SELECT c.oid, (SELECT nspname || '.' || relname FROM pg_class r JOIN pg_namespace n ON n.oid = relnamespace
                WHERE r.oid = c.oid)
            || coalesce((SELECT string_agg(format(' %s:%s:%s', attname, atttypid, atttypmod), '' ORDER BY attnum)
                FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''), '')
        FROM {RELATIONS} WHERE relkind IN ('r', 'S') AND NOT starts_with(name, 'quorate_migrate.')"
    );
    Ok(source.rows::<2>(&query).await?.into_iter().map(Into::into).collect())
}

fn definition_of(relation: &Relation) -> String {
    let columns = relation.columns.iter().map(|it| format!(" {}:{}:{}", it.name, it.type_oid, it.modifier));
    format!("{}.{}{}", relation.schema, relation.name, String::from_iter(columns))
}

/// A checksum for each object of a dump. The database's own properties are left out, since a cutover changes them.
fn checksums(entries: &[Entry]) -> BTreeMap<String, String> {
    let mut sums = BTreeMap::<_, u64>::new();
    for entry in entries.iter().filter(|entry| !entry.kind.starts_with("DATABASE")) {
        let sum = sums.entry(format!("{} {}", entry.kind, entry.name)).or_default();
        *sum = sum.wrapping_add(xxh3_64(entry.statements.concat().as_bytes()));
    }
    sums.into_iter().map(|(label, sum)| (label, sum.to_string())).collect()
}

impl State {
    /// Reads the facts at the snapshot of the copy.
    pub(super) async fn read(
        args: &Args,
        plan: &Plan,
        entries: &[Entry],
        source: &mut Source,
        publisher: &mut Publisher,
    ) -> Result<State, Error> {
        let mut state = State { slot: publisher.slot.clone(), ..State::default() };
        state.add("source", "slot", publisher.slot.clone());
        state.add("source", "identity", publisher.identity().await?);
        let options = [
            ("no_large_objects", plan.skipped.iter().any(|label| label == LARGE_OBJECTS)),
            ("no_owner", args.no_owner),
            ("no_privileges", args.no_privileges),
            ("accept_recomputed", args.accept_recomputed),
        ];
        options
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .for_each(|(name, _)| state.add("option", name, String::new()));
        checksums(entries).into_iter().for_each(|(label, sum)| state.add("object", &label, sum));
        for (oid, definition) in read_definitions(&mut source.session).await? {
            if plan.creates(&oid) {
                state.add("copied", &oid, String::new());
            }
            state.add("definition", &oid, definition);
        }
        let refreshes =
            plan.steps.iter().filter(|it| it.phase == Phase::Settings || it.kind == "MATERIALIZED VIEW DATA");
        refreshes.enumerate().for_each(|(n, step)| state.add("refresh", &format!("{n:09}"), step.sql.clone()));
        Ok(state)
    }

    /// The facts of the reverse direction, from the `grid`'s complete copy. `reopen_sql` reopens PostgreSQL's database.
    pub(super) async fn reversed(
        &self,
        args: &Args,
        grid: &mut Publisher,
        postgres: Schema,
        refreshes: &[String],
        reopen_sql: &str,
    ) -> Result<State, Error> {
        let mut state = State { slot: grid.slot.clone(), ..State::default() };
        state.add("source", "slot", grid.slot.clone());
        state.add("target", "reopening", reopen_sql.to_owned());
        self.all("option").into_iter().for_each(|(name, value)| state.add("option", &name, value));
        refreshes.iter().enumerate().for_each(|(n, sql)| state.add("refresh", &format!("{n:09}"), sql.clone()));
        for (oid, definition) in read_definitions(&mut grid.session).await? {
            state.add("copied", &oid, String::new());
            state.add("definition", &oid, definition);
        }
        for (name, sum) in Schema::read(&mut grid.session, &self.options(args)).await?.0 {
            state.add("schema", &name, sum);
        }
        for (name, sum) in postgres.into_printed().0 {
            state.add("target schema", &name, sum);
        }
        Ok(state)
    }

    /// In the opposite direction, the statements that reopen PostgreSQL's database.
    pub(super) fn target_reopen_sql(&self) -> &str {
        self.get("target", "reopening").map_or("", String::as_str)
    }

    /// In the opposite direction, the schemas at the cutover.
    pub(super) fn schemas(&self) -> CutoverSchemas {
        CutoverSchemas { grid: Schema(self.all("schema")), postgres: Schema(self.all("target schema")) }
    }

    /// The schemas of the source and of the copy when that was made. Release 0.4 recorded none.
    pub(super) fn baseline(&self) -> [Schema; 2] {
        ["schema", "target schema"].map(|kind| Schema(self.all(kind)))
    }

    /// The result of [`Update::set_read_only_setting`].
    pub(super) fn read_only_setting(&self) -> Option<&String> {
        self.get("target", "read only")
    }

    pub(super) fn definition(&self, oid: &str) -> Option<&String> {
        self.get("definition", oid)
    }

    /// The result of [`set_pause_checksum`].
    pub(super) fn pause_checksum(&self) -> Option<String> {
        self.get("pause", "checksum").cloned()
    }

    pub(super) fn table_name<'a>(&'a self, oid: &'a str) -> &'a str {
        self.get("definition", oid).and_then(|definition| definition.split(' ').next()).unwrap_or(oid)
    }

    fn add(&mut self, kind: &str, name: &str, value: String) {
        self.facts.insert((kind.to_owned(), name.to_owned()), value);
    }

    fn get(&self, kind: &str, name: &str) -> Option<&String> {
        self.facts.get(&(kind.to_owned(), name.to_owned()))
    }

    /// The names and values of one kind.
    fn all(&self, kind: &str) -> BTreeMap<String, String> {
        let facts = self.facts.range((kind.to_owned(), String::new())..).take_while(|((own, _), _)| own == kind);
        facts.map(|((_, name), value)| (name.clone(), value.clone())).collect()
    }

    /// Creates the record. The copy has all transactions before `position`.
    pub(super) async fn store(&self, target: &mut Session, position: Lsn) -> Result<(), Error> {
        let schema = format!(
            "CREATE SCHEMA quorate_migrate;
            CREATE TABLE quorate_migrate.fact (kind text, name text, value text, PRIMARY KEY (kind, name));
            CREATE TABLE quorate_migrate.progress (id int PRIMARY KEY, position text, run int8, reopen text);
            INSERT INTO quorate_migrate.progress VALUES (1, '{position}', 0, '')"
        );
        target.run_ddl(&schema, false).await?;
        for insert in upserts(self.facts.iter()) {
            target.run_ddl(&insert, false).await?;
        }
        Ok(())
    }

    /// Changes facts here and in the record, in one transaction. The caller holds the migration's lock.
    pub(super) async fn update(&mut self, target: &mut Session, changes: Update) -> Result<(), Error> {
        let removed = changes.0.iter().filter(|(_, value)| value.is_none()).map(|((kind, name), _)| {
            format!("DELETE FROM quorate_migrate.fact WHERE kind = {} AND name = {}", literal(kind), literal(name))
        });
        let added = upserts(changes.0.iter().filter_map(|(key, value)| Some((key, value.as_ref()?))));
        target.run_ddl(&Vec::from_iter(removed.chain(added)).join("; "), false).await?;
        for (key, value) in changes.0 {
            match value {
                Some(value) => self.facts.insert(key, value),
                None => self.facts.remove(&key),
            };
        }
        Ok(())
    }

    pub(super) async fn exists(target: &mut Session) -> Result<bool, Error> {
        Ok(target.value_with_retries("SELECT to_regclass('quorate_migrate.fact') IS NOT NULL").await? == "t")
    }

    pub(super) async fn load(target: &mut Session) -> Result<State, Error> {
        let rows = target.rows_with_retries("SELECT kind, name, value FROM quorate_migrate.fact").await?;
        let facts = rows.into_iter().map(|[kind, name, value]| ((kind, name), value)).collect();
        let state = State { facts, ..State::default() };
        Ok(State { slot: state.get("source", "slot").cloned().unwrap_or_default(), ..state })
    }

    pub(super) async fn erase(target: &mut Session) -> Result<(), Error> {
        target.run_ddl(ERASE, false).await
    }

    /// The command line, with the options of the first run that affect comparisons.
    pub(super) fn options(&self, args: &Args) -> Args {
        let is_set = |name| self.get("option", name).is_some();
        Args {
            no_owner: is_set("no_owner"),
            no_privileges: is_set("no_privileges"),
            accept_recomputed: args.accept_recomputed || is_set("accept_recomputed"),
            ..args.clone()
        }
    }

    /// Whether a table or sequence of the source is part of the migration.
    pub(super) fn is_copied(&self, oid: &str) -> bool {
        self.get("copied", oid).is_some()
    }

    /// Whether the changes of a table are applied.
    pub(super) fn is_followed(&self, oid: &str) -> bool {
        self.is_copied(oid) && self.get("stale", oid).is_none()
    }

    /// The OIDs of the tables and sequences that are part of the migration.
    pub(super) fn copied(&self) -> Vec<String> {
        self.all("copied").into_keys().collect()
    }

    /// The OIDs of the tables that have to be copied again.
    pub(super) fn stale(&self) -> Vec<String> {
        self.all("stale").into_keys().collect()
    }

    /// The statements that refresh the materialized views of the start, after some that change settings.
    pub(super) fn refreshes(&self) -> Vec<String> {
        self.all("refresh").into_values().collect()
    }

    pub(super) async fn require_source(&self, publisher: &mut Publisher) -> Result<(), Error> {
        let (expected, found) = (self.get("source", "identity"), publisher.identity().await?);
        if expected == Some(&found) {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "this migration was started from another source: {}, not {found}; correct --from",
            expected.map_or("", String::as_str)
        )))
    }

    /// Whether a table of the stream has its recorded name and columns.
    pub(super) fn has_same_columns(&self, relation: &Relation) -> bool {
        self.definition(&relation.oid.to_string()) == Some(&definition_of(relation))
    }

    /// The labels of the objects in which a dump differs from that of the copy's snapshot.
    pub(super) fn changed_objects(&self, entries: &[Entry]) -> BTreeSet<String> {
        let (before, now) = (self.all("object"), checksums(entries));
        before.keys().chain(now.keys()).filter(|label| before.get(*label) != now.get(*label)).cloned().collect()
    }

    /// Whether the dump of the copy's snapshot has an object.
    pub(super) fn had_object(&self, label: &str) -> bool {
        self.get("object", label).is_some()
    }

    /// Fails if the source has large objects that it may not leave behind.
    pub(super) async fn require_no_large_objects(&self, source: &mut Session, args: &Args) -> Result<(), Error> {
        // On the way back, `--skip` has covered only those of PostgreSQL, and not those that the grid has got since.
        let is_reversed = self.get("target", "reopening").is_some();
        let may_stay = match is_reversed {
            true => !args.cutback || args.accept_difference.iter().any(|name| name == LARGE_OBJECTS),
            false => self.get("option", "no_large_objects").is_some(),
        };
        if may_stay || source.row("SELECT EXISTS (SELECT FROM pg_largeobject_metadata)").await? != ["t"] {
            return Ok(());
        }
        Err(Error::Invalid(match is_reversed {
            true => format!(
                "the grid has large objects, which are not copied to PostgreSQL; copy them with pg_dump, and add \
                 --accept-difference '{LARGE_OBJECTS}'"
            ),
            false => format!(
                "the source now has large objects, which are not copied; move them to bytea columns, or start over \
                 with --skip '{LARGE_OBJECTS}'"
            ),
        }))
    }

    /// Fails unless the tables and sequences with these OIDs still have their recorded names and columns.
    pub(super) async fn require_same_relations(&self, oids: &[String], source: &mut Session) -> Result<(), Error> {
        let found = read_definitions(source).await?;
        match oids.iter().find(|oid| found.get(*oid) != self.definition(oid)) {
            Some(oid) => Err(Error::Invalid(format!(
                "the relation {} was altered or dropped during this run. {DDL_NOT_REPLICATED}; make the same change on \
                 both servers, and try again",
                self.table_name(oid)
            ))),
            None => Ok(()),
        }
    }

    /// Notices what a [`Schema`] does not show: large objects, and relations that were replaced by equal ones.
    pub(super) async fn require_same_tables(&self, source: &mut Session, args: &Args) -> Result<(), Error> {
        self.require_no_large_objects(source, args).await?;
        self.require_same_relations(&self.copied(), source).await
    }
}

pub(super) fn first_difference<'a>(
    a: &'a BTreeMap<String, String>,
    b: &'a BTreeMap<String, String>,
) -> Option<(&'a String, &'a String)> {
    a.iter().chain(b).find(|(name, _)| a.get(*name) != b.get(*name))
}

/// Makes the caller the only run that may apply changes, and returns its number.
pub(super) async fn take_over(target: &mut Session) -> Result<String, Error> {
    target.value_with_retries("UPDATE quorate_migrate.progress SET run = run + 1 RETURNING run").await
}

/// The position that the copy has reached. Waits for a commit whose outcome was unknown.
pub(super) async fn position(target: &mut Session, run: &str) -> Result<Lsn, Error> {
    let query = format!("UPDATE quorate_migrate.progress SET run = run WHERE run = {run} RETURNING position");
    let [position] = target.rows(&query).await?.pop().ok_or(Error::TakenOver)?;
    Ok(Lsn::parse(&position)?)
}

/// Records a new position in the open transaction. Returns false if another run or attempt has changed the record.
pub(super) async fn advance(target: &mut Session, run: &str, from: Lsn, to: Lsn) -> Result<bool, Error> {
    let update = format!(
        "UPDATE quorate_migrate.progress SET position = '{to}' WHERE run = {run} AND position = '{from}' RETURNING id"
    );
    Ok(!target.query(&update).await?.is_empty())
}

/// The statements that reopen the source, if a cutover may have closed it; else an empty text.
pub(super) async fn reopen_sql(target: &mut Session) -> Result<String, Error> {
    target.value_with_retries("SELECT reopen FROM quorate_migrate.progress").await
}

/// Records the checksum of the closed source's catalog, for a run that has to complete this cutover.
pub(super) async fn set_pause_checksum(target: &mut Session, checksum: &str) -> Result<(), Error> {
    let upsert = format!(
        "INSERT INTO quorate_migrate.fact VALUES ('pause', 'checksum', {})
        ON CONFLICT (kind, name) DO UPDATE SET value = excluded.value",
        literal(checksum)
    );
    target.run_ddl(&upsert, false).await
}

pub(super) async fn set_reopen_sql(target: &mut Session, sql: &str) -> Result<(), Error> {
    target.run_ddl(&format!("UPDATE quorate_migrate.progress SET reopen = {}", literal(sql)), false).await
}
