//! The record of a migration, in the schema `quorate_migrate` of the database that the changes are applied to.
//!
//! `progress` has one row. Its position changes in the same transaction as the rows that it describes, and only for the
//! run that it names, so no change is applied twice and a second follower stops the first. `fact` describes the
//! start of the migration. Only the checksum of a pause is added to it later.

use std::collections::BTreeMap;

use quorate_replication::Lsn;
use quorate_replication::pgoutput::Relation;
use xxhash_rust::xxh3::xxh3_64;

use super::publisher::Publisher;
use super::schema::{CutoverSchemas, Schema};
use crate::Args;
use crate::dump::Entry;
use crate::error::Error;
use crate::plan::{LARGE_OBJECTS, Phase, Plan};
use crate::session::{Session, literal};
use crate::source::{RELATIONS, Source};

pub(super) const DDL_NOT_REPLICATED: &str = "Logical replication does not carry schema changes";
pub(super) const ERASE: &str = "DROP SCHEMA IF EXISTS quorate_migrate CASCADE";
/// The facts in one INSERT.
const FACTS_PER_INSERT: usize = 500;

/// The source at the start of the migration.
#[derive(Default)]
pub(super) struct State {
    /// The name of the replication slot and of the publication.
    pub(super) slot: String,
    /// By kind and name.
    facts: BTreeMap<(String, String), String>,
}

/// The OID of each table and sequence, with its name and columns in the form of [`definition_of`].
async fn read_definitions(source: &mut Session) -> Result<Vec<[String; 2]>, Error> {
    let query = format!(
        "SELECT c.oid, (SELECT nspname || '.' || relname FROM pg_class r JOIN pg_namespace n ON n.oid = relnamespace
                WHERE r.oid = c.oid)
            || coalesce((SELECT string_agg(format(' %s:%s:%s', attname, atttypid, atttypmod), '' ORDER BY attnum)
                FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''), '')
        FROM {RELATIONS} WHERE relkind IN ('r', 'S') AND NOT starts_with(name, 'quorate_migrate.')"
    );
    source.rows(&query).await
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
        for [oid, definition] in read_definitions(&mut source.session).await? {
            if plan.creates(&oid) {
                state.add("copied", &oid, String::new());
            }
            state.add("definition", &oid, definition);
        }
        state.read_keys(&mut source.session).await?;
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
        reopen_sql: &str,
    ) -> Result<State, Error> {
        let mut state = State { slot: grid.slot.clone(), ..State::default() };
        state.add("source", "slot", grid.slot.clone());
        state.add("target", "reopening", reopen_sql.to_owned());
        state.add("option", "no_large_objects", String::new());
        for kind in ["option", "refresh"] {
            self.all(kind).into_iter().for_each(|(name, value)| state.add(kind, &name, value));
        }
        for [oid, definition] in read_definitions(&mut grid.session).await? {
            state.add("copied", &oid, String::new());
            state.add("definition", &oid, definition);
        }
        for (name, sum) in Schema::read(&mut grid.session, &self.options(args)).await?.0 {
            state.add("schema", &name, sum);
        }
        for (name, sum) in postgres.into_printed().0 {
            state.add("target schema", &name, sum);
        }
        state.read_keys(&mut grid.session).await.map(|()| state)
    }

    async fn read_keys(&mut self, source: &mut Session) -> Result<(), Error> {
        let keys = format!(
            "SELECT conrelid, attnum, attname FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid
            AND attnum = ANY (conkey) WHERE contype = 'p' AND NOT condeferrable
            AND conrelid IN (SELECT oid FROM {RELATIONS})"
        );
        for [oid, number, name] in source.rows(&keys).await? {
            self.add(&format!("key {oid}"), &number, name);
        }
        Ok(())
    }

    /// In the opposite direction, the statements that reopen PostgreSQL's database.
    pub(super) fn target_reopen_sql(&self) -> &str {
        self.get("target", "reopening").map_or("", String::as_str)
    }

    /// In the opposite direction, the schemas at the cutover.
    pub(super) fn schemas(&self) -> CutoverSchemas {
        CutoverSchemas { grid: Schema(self.all("schema")), postgres: Schema(self.all("target schema")) }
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
        let row = |((kind, name), value): (&(String, String), &String)| {
            format!("({}, {}, {})", literal(kind), literal(name), literal(value))
        };
        for rows in Vec::from_iter(self.facts.iter().map(row)).chunks(FACTS_PER_INSERT) {
            let insert = format!("INSERT INTO quorate_migrate.fact VALUES {} ON CONFLICT DO NOTHING", rows.join(", "));
            target.run_ddl(&insert, false).await?;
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

    /// The names of the columns of a table's primary key, unless that is deferrable.
    pub(super) fn primary_key(&self, oid: u32) -> Vec<String> {
        self.all(&format!("key {oid}")).into_values().collect()
    }

    /// The statements that refresh all materialized views.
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

    pub(super) fn require_same_relation(&self, relation: &Relation) -> Result<(), Error> {
        if self.get("definition", &relation.oid.to_string()) == Some(&definition_of(relation)) {
            return Ok(());
        }
        Err(Error::Diverged(format!(
            "the table {}.{} was altered. {DDL_NOT_REPLICATED}",
            relation.schema, relation.name
        )))
    }

    pub(super) fn require_same_schema(&self, entries: &[Entry]) -> Result<(), Error> {
        match first_difference(&self.all("object"), &checksums(entries)) {
            Some((label, _)) => {
                Err(Error::Diverged(format!("{label} was created, altered or dropped. {DDL_NOT_REPLICATED}")))
            }
            None => Ok(()),
        }
    }

    /// A quick part of [`State::require_same_schema`], which also notices large objects and replaced tables.
    pub(super) async fn require_same_tables(&self, source: &mut Session) -> Result<(), Error> {
        if self.get("option", "no_large_objects").is_none()
            && source.row("SELECT EXISTS (SELECT FROM pg_largeobject_metadata)").await? == ["t"]
        {
            return Err(Error::Invalid(format!(
                "the source now has large objects, which are not copied; move them to bytea columns, or start over \
                 with --skip '{LARGE_OBJECTS}'"
            )));
        }
        let found = read_definitions(source).await?.into_iter().map(Into::into).collect();
        match first_difference(&self.all("definition"), &found) {
            Some((_, definition)) => {
                let name = definition.split(' ').next().unwrap_or_default();
                Err(Error::Diverged(format!(
                    "the relation {name} was created, altered or dropped. {DDL_NOT_REPLICATED}"
                )))
            }
            None => Ok(()),
        }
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
