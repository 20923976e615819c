//! The uses of pg_dump after the copy. A dump shows every kind of object, but only for PostgreSQL, and it locks all
//! tables. So `schema.sql` decides whether the copy has a change, and a dump only finds those that it cannot see.

use std::collections::BTreeSet;

use super::Migration;
use super::schema::{Schema, names_and_options};
use super::state::{State, Update};
use crate::copy;
use crate::dump::{self, Entry};
use crate::error::Error;
use crate::session::literal;
use crate::terminal::print_line;

/// The first words of the kinds of entries that `schema.sql` describes, with their comments.
const COMPARABLE_KINDS: [&str; 22] = [
    "ACL",
    "CAST",
    "CHECK",
    "COLUMN",
    "CONSTRAINT",
    "DATABASE",
    "DEFAULT",
    "DOMAIN",
    "EXTENSION",
    "FK",
    "FUNCTION",
    "INDEX",
    "MATERIALIZED",
    "POLICY",
    "PROCEDURE",
    "ROW",
    "SCHEMA",
    "SEQUENCE",
    "TABLE",
    "TRIGGER",
    "TYPE",
    "VIEW",
];
const REFRESH: &str = "REFRESH MATERIALIZED VIEW ";

pub(super) async fn read(migration: &Migration<'_>, state: &State) -> Result<Vec<Entry>, Error> {
    let args = state.options(migration.args);
    let source = copy::open_source(&args, migration.from, None).await?;
    let entries = dump::read(&args, migration.from, &source).await;
    source.session.close().await;
    entries
}

/// Whether a change to the entry with this label shows in a [`Schema`], unless it only concerns storage.
fn is_comparable(label: &str) -> bool {
    let (kind, name) = label.split_once(' ').unwrap_or_default();
    match kind {
        // Such as `public.COLUMN t.a` or `SCHEMA s`.
        "COMMENT" => {
            let commented = name.split(' ').next().and_then(|word| word.rsplit('.').next());
            commented.is_some_and(|kind| COMPARABLE_KINDS.contains(&kind))
        }
        "PUBLICATION" => name.starts_with("TABLE"),
        "TEXT" => ["SEARCH CONFIGURATION ", "SEARCH DICTIONARY "].iter().any(|kind| name.starts_with(kind)),
        "RULE" => name.ends_with(" _RETURN"),
        kind => COMPARABLE_KINDS.contains(&kind),
    }
}

/// The labels of the privileges on built-in objects and on members of extensions, which a [`Schema`] lacks. A dump has
/// no entry for the objects themselves.
fn foreign_privileges(entries: &[Entry]) -> BTreeSet<String> {
    let objects = entries.iter().filter(|entry| !matches!(entry.kind.as_str(), "SCHEMA" | "EXTENSION"));
    let objects = BTreeSet::from_iter(objects.map(|entry| entry.id));
    let is_foreign = |entry: &&Entry| {
        entry.kind == "ACL"
            && !["SCHEMA ", "DATABASE "].iter().any(|kind| entry.name.starts_with(kind))
            && !entry.dependencies.iter().any(|id| objects.contains(id))
    };
    entries.iter().filter(is_foreign).map(|entry| format!("ACL {}", entry.name)).collect()
}

/// Fails at a change that a [`Schema`] does not show, unless it is accepted. Returns a warning of the accepted ones.
pub(super) fn require_comparable(
    migration: &Migration<'_>,
    state: &State,
    entries: &[Entry],
) -> Result<Option<String>, Error> {
    let foreign = foreign_privileges(entries);
    let changed = state.changed_objects(entries).into_iter().filter(|it| !is_comparable(it) || foreign.contains(it));
    let changed = Vec::from_iter(changed.map(|label| format!("definition of {label}")));
    let lacking = changed.iter().filter(|name| !migration.args.accept_difference.contains(name));
    let lacking = BTreeSet::from_iter(lacking.map(String::as_str));
    if !lacking.is_empty() {
        let (names, options) = names_and_options(&lacking);
        return Err(Error::ChangedInDump { names, options });
    }
    Ok((!changed.is_empty()).then(|| format!("these changes are accepted unchecked: the {}", changed.join("; the "))))
}

/// The statements that refresh the target's materialized views, in the order of PostgreSQL's present `entries`.
pub(super) async fn refreshes(
    migration: &Migration<'_>,
    state: &State,
    entries: &[Entry],
) -> Result<Vec<String>, Error> {
    let (recorded, mut statements): (Vec<_>, Vec<_>) =
        state.refreshes().into_iter().partition(|sql| sql.starts_with(REFRESH));
    let mut target = migration.connect_to_target().await?;
    for entry in entries.iter().filter(|entry| entry.kind == "MATERIALIZED VIEW DATA") {
        let is_new = !state.had_object(&format!("{} {}", entry.kind, entry.name));
        // The others were skipped.
        for sql in entry.statements.iter().filter(|sql| is_new || recorded.contains(sql)) {
            let name = sql.strip_prefix(REFRESH).unwrap_or(sql).trim_end_matches(';');
            let exists = format!("SELECT to_regclass({}) IS NOT NULL", literal(name));
            statements.extend((target.value_with_retries(&exists).await? == "t").then(|| sql.clone()));
        }
    }
    target.close().await;
    Ok(statements)
}

/// Records the schemas of a migration that release 0.4 has begun.
pub(super) async fn record_missing_baseline(migration: &Migration<'_>, state: &mut State) -> Result<(), Error> {
    if !state.baseline()[0].0.is_empty() {
        return Ok(());
    }
    let options = state.options(migration.args);
    let mut publisher = migration.connect_to_publisher(state).await?;
    // A change after this is either in the dump or a later difference.
    let source = Schema::read(&mut publisher.session, &options).await?;
    publisher.close().await;
    let is_unchanged = state.changed_objects(&read(migration, state).await?).is_empty();
    if !is_unchanged {
        print_line("The source's schema has changed, so each difference from the copy counts as a change.");
    }
    let (mut target, mut update) = (migration.connect_to_target().await?, Update::default());
    let copy = Schema::read(&mut target, &options).await?;
    update.set_baseline(if is_unchanged { &source } else { &copy }, &copy);
    state.update(&mut target, update).await?;
    target.close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_that_the_catalog_query_lacks_are_not_comparable() {
        for label in ["FK CONSTRAINT s.t k", "VIEW s.v", "COMMENT s.COLUMN t.a", "COMMENT SCHEMA s", "RULE s.v _RETURN"]
        {
            assert!(is_comparable(label), "{label}");
        }
        assert!(is_comparable("CAST CAST (a AS b)") && is_comparable("TEXT SEARCH CONFIGURATION s.c"));
        for label in ["STATISTICS s.x", "TEXT SEARCH PARSER s.p", "COMMENT s.COLLATION c", "RULE s.t keep"] {
            assert!(!is_comparable(label), "{label}");
        }
    }
}
