//! Checksums of a database's schema and privileges, read from its catalog by `schema.sql`.
//!
//! Unlike pg_dump, this needs no new connection, so it works in a closed database, and it is quick enough for a pause.
//! The checksums of one server change only through DDL. Some of them are also equal in PostgreSQL and in its copy.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::state::{NOT_CARRIED, first_difference};
use crate::session::Session;
use crate::{Args, Error, say};

const DEFINITION: &str = "definition";
const OWNER: &str = "owner";
const PRIVILEGES: &str = "privileges";
/// The aspects that PostgreSQL and the grid report alike. They print expressions differently, and only some versions
/// have the privilege MAINTAIN.
const PORTABLE: [&str; 3] = [DEFINITION, OWNER, PRIVILEGES];
/// The objects or roles that a warning names.
const NAMED_MAX: usize = 10;

/// Rows of a role and of one thing that it has, with the role that this thing names, if any.
const ROLE_PRIVILEGES: &str = "SELECT rolname, privilege, rolname FROM pg_roles, LATERAL (VALUES ('', true),
        ('SUPERUSER', rolsuper), ('LOGIN', rolcanlogin), ('BYPASSRLS', rolbypassrls), ('CREATEROLE', rolcreaterole),
        ('the database', oid = (SELECT datdba FROM pg_database WHERE datname = current_database())))
        AS attribute (privilege, is_held) WHERE is_held
    UNION SELECT pg_get_userbyid(member), 'the role ' || pg_get_userbyid(roleid), pg_get_userbyid(roleid)
    FROM pg_auth_members WHERE pg_get_userbyid(member) !~ '^pg_'";

/// A checksum for each aspect of each object, by [`key`].
pub(super) struct Schema(pub(super) BTreeMap<String, String>);

/// Also names the aspect in messages.
fn key(aspect: &str, object: &str) -> String {
    format!("{aspect} of {object}")
}

fn aspect_and_object(key: &str) -> (&str, &str) {
    key.split_once(" of ").unwrap_or_default()
}

fn listed(names: &BTreeSet<impl AsRef<str>>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let shown = Vec::from_iter(names.iter().take(NAMED_MAX).map(AsRef::as_ref)).join("; ");
    if more == 0 { shown } else { format!("{shown}; and {more} more") }
}

impl Schema {
    /// Leaves out owners and privileges if the migration does not copy them.
    pub(super) async fn read(session: &mut Session, options: &Args) -> Result<Schema, Error> {
        let mut sums = BTreeMap::<_, u64>::new();
        for [aspect, object, text] in session.rows_with_retries(include_str!("schema.sql")).await? {
            if !((options.no_owner && aspect == OWNER) || (options.no_privileges && aspect.ends_with(PRIVILEGES))) {
                // Whether a name is quoted depends on the keywords of the server's version.
                let sum = sums.entry(key(&aspect, &object.replace('"', ""))).or_default();
                *sum = sum.wrapping_add(xxh3_64(text.as_bytes()));
            }
        }
        Ok(Schema(sums.into_iter().map(|(key, sum)| (key, sum.to_string())).collect()))
    }

    pub(super) fn as_text(&self) -> String {
        self.0.iter().flat_map(|(name, sum)| [name, "\0", sum, "\0"]).collect()
    }

    /// Fails unless the same server still has this schema.
    pub(super) fn require_same(&self, later: &Schema) -> Result<(), Error> {
        match first_difference(&self.0, &later.0) {
            Some((key, _)) => Err(Error::Invalid(format!(
                "the {key} changed during this run. {NOT_CARRIED}; undo the change, and try again"
            ))),
            None => Ok(()),
        }
    }

    /// Fails if this schema of the grid has changed since the cutover, unless PostgreSQL has the same change.
    ///
    /// A cutover by release 0.4 has recorded no schema. A difference from PostgreSQL then counts as a change, unless it
    /// may come from `--skip` or from the printing of expressions. Returns a warning about those.
    pub(super) fn require_changes_in(&self, postgres: &Schema, at_cutover: &Schema) -> Result<Option<String>, Error> {
        let (mut uncertain, is_recorded) = (BTreeSet::new(), !at_cutover.0.is_empty());
        let earlier = if is_recorded { at_cutover } else { postgres };
        for name in self.0.keys().chain(earlier.0.keys()) {
            if [earlier, postgres].iter().any(|other| other.0.get(name) == self.0.get(name)) {
                continue;
            }
            let (aspect, object) = aspect_and_object(name);
            if is_recorded || (PORTABLE.contains(&aspect) && self.0.contains_key(&key(DEFINITION, object))) {
                return Err(Error::Invalid(format!(
                    "PostgreSQL lacks a change to the {name}. {NOT_CARRIED}; make the same change in PostgreSQL, or \
                     undo it in the grid, and run --cutback again"
                )));
            }
            uncertain.insert(object);
        }
        Ok((!uncertain.is_empty()).then(|| {
            format!(
                "the cutover has recorded no schema, and these objects are missing in the grid or printed differently \
                 there. If you have changed them since, do the same in PostgreSQL: {}",
                listed(&uncertain)
            )
        }))
    }
}

/// Warns of roles that would gain or lose privileges by the move. Roles belong to a whole server, so they are not
/// copied, and may differ on purpose.
pub(super) async fn warn_of_roles(postgres: &mut Session, grid: &mut Session, options: &Args) -> Result<(), Error> {
    let postgres = BTreeSet::from_iter(postgres.rows_with_retries::<3>(ROLE_PRIVILEGES).await?);
    let grid = BTreeSet::from_iter(grid.rows_with_retries::<3>(ROLE_PRIVILEGES).await?);
    let is_in_both = |role: &String| {
        let existence = [role.clone(), String::new(), role.clone()];
        postgres.contains(&existence) && grid.contains(&existence)
    };
    let mut differences = BTreeSet::new();
    for row @ [role, privilege, other] in postgres.symmetric_difference(&grid) {
        if is_in_both(role) && is_in_both(other) && !(options.no_owner && privilege == "the database") {
            let server = if grid.contains(row) { "the grid" } else { "PostgreSQL" };
            differences.insert(format!("{role} has {privilege} only in {server}"));
        }
    }
    if !differences.is_empty() {
        say(&format!("Warning: changes to roles are not copied, and these differ: {}", listed(&differences)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From `aspect/object=checksum` items.
    fn schema(items: &str) -> Schema {
        let entry = |item: &str| {
            let (name, sum) = item.split_once('=').unwrap();
            (name.replace('/', " of "), sum.to_owned())
        };
        Schema(items.split_whitespace().map(entry).collect())
    }

    fn cutback(grid: &str, postgres: &str, at_cutover: &str) -> Result<Option<String>, Error> {
        schema(grid).require_changes_in(&schema(postgres), &schema(at_cutover))
    }

    #[test]
    fn a_change_in_the_grid_is_accepted_only_if_postgresql_has_it() {
        let at_cutover = "definition/t=1 definition/i=1";
        for grid in ["definition/t=2 definition/i=1", "definition/t=1", "definition/t=1 definition/i=1 definition/j=1"]
        {
            assert!(cutback(grid, at_cutover, at_cutover).is_err(), "{grid}");
            assert_eq!(cutback(grid, grid, at_cutover).unwrap(), None, "{grid}");
        }
        assert_eq!(cutback(at_cutover, "definition/t=7 definition/skipped=1", at_cutover).unwrap(), None);
    }

    #[test]
    fn without_a_recorded_schema_only_certain_differences_are_errors() {
        let postgres = "definition/t=1 privileges/t=1 printed/t=1";
        for grid in ["definition/t=1 printed/t=1", "definition/t=1 privileges/t=1 printed/t=1 definition/i=1"] {
            assert!(cutback(grid, postgres, "").is_err(), "{grid}");
        }
        for grid in ["", "definition/t=1 privileges/t=1 printed/t=2"] {
            assert!(cutback(grid, postgres, "").unwrap().unwrap().ends_with(": t"), "{grid}");
        }
        assert_eq!(cutback(postgres, postgres, "").unwrap(), None);
    }
}
