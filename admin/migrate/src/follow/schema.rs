//! Checksums of a database's schema and privileges, read from its catalog by `schema.sql`.
//!
//! Unlike pg_dump, this needs no new connection, so it works in a closed database, and it is quick enough for a pause.
//! The checksums of one server change only through DDL. Some of them are also equal in PostgreSQL and in its copy.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::state::first_difference;
use crate::Args;
use crate::error::{DDL_NOT_REPLICATED, Error};
use crate::session::Session;
use crate::terminal::{option, print_line};

const DEFINITION: &str = "definition";
const PRINTED: &str = "printed definition";
const MAINTAIN: &str = "MAINTAIN privileges";
const OWNER: &str = "owner";
const PRIVILEGES: &str = "privileges";
/// The aspects that PostgreSQL and the grid report alike. They print expressions differently, and only some versions
/// have the privilege MAINTAIN.
const PORTABLE: [&str; 3] = [DEFINITION, OWNER, PRIVILEGES];
/// The objects or roles that a warning names, if they may differ without any change.
const NAMED_MAX: usize = 10;

/// Rows of a role and of one thing that it has, with the role that this thing names, if any.
const ROLE_PRIVILEGES: &str = "SELECT rolname, privilege, rolname FROM pg_roles, LATERAL (VALUES ('', true),
        ('SUPERUSER', rolsuper), ('LOGIN', rolcanlogin), ('BYPASSRLS', rolbypassrls), ('CREATEROLE', rolcreaterole),
        ('the database', oid = (SELECT datdba FROM pg_database WHERE datname = current_database())))
        AS attribute (privilege, is_held) WHERE is_held
    UNION SELECT pg_get_userbyid(member), 'the role ' || pg_get_userbyid(roleid), pg_get_userbyid(roleid)
    FROM pg_auth_members WHERE pg_get_userbyid(member) !~ '^pg_'";

/// A checksum for each aspect of each object, by [`key`].
#[derive(PartialEq, Eq)]
pub(super) struct Schema(pub(super) BTreeMap<String, String>);

/// The record of both servers at the cutover. Both are empty if release 0.4 has made that.
pub(super) struct CutoverSchemas {
    pub(super) grid: Schema,
    /// The result of [`Schema::into_printed`].
    pub(super) postgres: Schema,
}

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

/// Unlike [`listed`], leaves out no name, because the operator has to check each one.
fn all_listed(names: &BTreeSet<&str>) -> String {
    Vec::from_iter(names.iter().copied()).join("; the ")
}

/// The keys in `lacking` for an error, and the options that accept them.
pub(super) fn names_and_options(lacking: &BTreeSet<&str>) -> (String, String) {
    (all_listed(lacking), Vec::from_iter(lacking.iter().map(|name| option("--accept-difference", name))).join(" "))
}

fn refusal(lacking: &BTreeSet<&str>, is_recorded: bool) -> Error {
    let (names, options) = names_and_options(lacking);
    if is_recorded { Error::ChangedInGrid { names, options } } else { Error::DiffersFromGrid { names, options } }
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
                "the {key} changed during this run. {DDL_NOT_REPLICATED}; undo the change or make it on both servers, \
                 and try again"
            ))),
            None => Ok(()),
        }
    }

    /// Keeps only the printed definitions. A cutback compares PostgreSQL's other aspects with the grid's directly.
    pub(super) fn into_printed(mut self) -> Schema {
        self.0.retain(|name, _| aspect_and_object(name).0 == PRINTED);
        self
    }

    pub(super) fn has_same_materialized_views(&self, other: &Schema) -> bool {
        let is_view = |(name, _): &(&String, &String)| aspect_and_object(name).1.starts_with("MATERIALIZED VIEW ");
        self.0.iter().filter(is_view).eq(other.0.iter().filter(is_view))
    }

    fn has_maintain(&self) -> bool {
        self.0.keys().any(|name| aspect_and_object(name).0 == MAINTAIN)
    }

    /// Fails if this schema of the source has changed since the `baseline`, unless the copy is equal in that aspect or
    /// its key is `accepted`. Returns warnings that cover the other differences that have arisen since.
    pub(super) fn require_changes_in_copy(
        &self,
        copy: &Schema,
        [source_before, copy_before]: &[Schema; 2],
        accepted: &[String],
    ) -> Result<Vec<String>, Error> {
        let has_maintain = self.has_maintain();
        let [mut lacking, mut waived, mut only_in_copy] = [const { BTreeSet::new() }; 3];
        for name in self.0.keys().chain(copy.0.keys()) {
            let ((aspect, object), in_source, in_copy) = (aspect_and_object(name), self.0.get(name), copy.0.get(name));
            if in_source == in_copy || (aspect == MAINTAIN && !has_maintain) {
                continue;
            }
            // An object that only one server has is one difference.
            let shown = match [self, copy].map(|schema| schema.0.get_key_value(&key(DEFINITION, object))) {
                [Some((definition, _)), None] | [None, Some((definition, _))] => definition,
                _ => name,
            };
            if in_source != source_before.0.get(name) {
                if accepted.contains(shown) { &mut waived } else { &mut lacking }.insert(shown.as_str());
            } else if in_copy != copy_before.0.get(name) {
                only_in_copy.insert(shown.as_str());
            }
        }
        if !lacking.is_empty() {
            let (names, options) = names_and_options(&lacking);
            return Err(Error::ChangedInSource { names, options });
        }
        let warnings = [
            (waived, "these differences are accepted, and the copy keeps its own version of each"),
            (only_in_copy, "these have changed only in the copy"),
        ];
        let warnings = warnings.iter().filter(|(names, _)| !names.is_empty());
        Ok(warnings.map(|(names, text)| format!("{text}: the {}", all_listed(names))).collect())
    }

    /// Fails if this schema of the grid has changed since the cutover, unless PostgreSQL has the same change or its key
    /// is `accepted`. Returns warnings that cover every such difference that it lets pass.
    ///
    /// A cutover by release 0.4 has recorded no schema. A difference from PostgreSQL then counts as a change, unless it
    /// is an object that `--skip` may have left out, or may come from the printing of expressions.
    pub(super) fn require_changes_in(
        &self,
        postgres: &Schema,
        at_cutover: &CutoverSchemas,
        accepted: &[String],
    ) -> Result<Vec<String>, Error> {
        let is_recorded = !at_cutover.grid.0.is_empty();
        let earlier = if is_recorded { &at_cutover.grid } else { postgres };
        let has_maintain = postgres.has_maintain();
        let [mut lacking, mut waived, mut changed_in_both, mut unsupported, mut uncertain] =
            [const { BTreeSet::new() }; 5];
        for name in self.0.keys().chain(earlier.0.keys()) {
            let (in_grid, in_postgres) = (self.0.get(name), postgres.0.get(name));
            if in_grid == earlier.0.get(name) || in_grid == in_postgres {
                continue;
            }
            let (aspect, object) = aspect_and_object(name);
            let is_in_grid = self.0.contains_key(&key(DEFINITION, object));
            let is_redefined_in_postgres = aspect == PRINTED
                && in_postgres.is_some()
                && !at_cutover.postgres.0.is_empty()
                && in_postgres != at_cutover.postgres.0.get(name);
            if accepted.contains(name) {
                waived.insert(name.as_str());
            } else if !(is_recorded || (PORTABLE.contains(&aspect) && is_in_grid)) {
                uncertain.insert(object);
            } else if is_redefined_in_postgres && is_in_grid {
                // The same statement may be printed differently, so equal checksums cannot be required.
                changed_in_both.insert(name.as_str());
            } else if aspect == MAINTAIN && !has_maintain {
                unsupported.insert(name.as_str());
            } else {
                lacking.insert(name.as_str());
            }
        }
        if !lacking.is_empty() {
            return Err(refusal(&lacking, is_recorded));
        }
        let mut warnings = Vec::new();
        for (names, text) in [
            (waived, "these differences are accepted, and PostgreSQL keeps its own version of each"),
            (
                changed_in_both,
                "these have changed on both servers, which print them differently. Check that PostgreSQL has the same \
                 change as the grid",
            ),
            (unsupported, "these have changed in the grid, but this version of PostgreSQL has no such privilege"),
        ] {
            warnings.extend((!names.is_empty()).then(|| format!("{text}: the {}", all_listed(&names))));
        }
        warnings.extend((!uncertain.is_empty()).then(|| {
            format!(
                "the cutover has recorded no schema, and these objects are missing in the grid or printed differently \
                 there. If you have changed them since, do the same in PostgreSQL: {}",
                listed(&uncertain)
            )
        }));
        Ok(warnings)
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
        print_line(&format!("Warning: changes to roles are not copied, and these differ: {}", listed(&differences)));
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
            (name.replace("printed", PRINTED).replace("maintain", MAINTAIN).replace('/', " of "), sum.to_owned())
        };
        Schema(items.split_whitespace().map(entry).collect())
    }

    /// Both servers had the schema `at_cutover`.
    fn cutback_accepting(grid: &str, postgres: &str, at_cutover: &str, accepted: &[&str]) -> Result<String, Error> {
        let at_cutover = CutoverSchemas { grid: schema(at_cutover), postgres: schema(at_cutover).into_printed() };
        let accepted = Vec::from_iter(accepted.iter().map(ToString::to_string));
        Ok(schema(grid).require_changes_in(&schema(postgres), &at_cutover, &accepted)?.join("\n"))
    }

    fn cutback(grid: &str, postgres: &str, at_cutover: &str) -> Result<String, Error> {
        cutback_accepting(grid, postgres, at_cutover, &[])
    }

    #[test]
    fn a_change_in_the_source_is_accepted_only_if_the_copy_is_equal() {
        let before = ["definition/t=1 printed/t=1 definition/skipped=1", "definition/t=1 printed/t=2"];
        let cutover = |source: &str, copy: &str, accepted: &str| {
            let (baseline, accepted) = (before.map(schema), [accepted.to_owned()]);
            schema(source).require_changes_in_copy(&schema(copy), &baseline, &accepted).map(|all| all.concat())
        };
        let added = |side: usize| format!("{} definition/u=1 printed/u=1 owner/u=1", before[side]);
        assert_eq!(cutover(before[0], before[1], "").unwrap(), "");
        assert_eq!(cutover(&added(0), &(added(1) + " maintain/u=1"), "").unwrap(), "");
        let error = cutover(&added(0), before[1], "").unwrap_err().to_string();
        assert!(error.ends_with("options --accept-difference 'definition of u'"), "{error}");
        assert!(cutover(&added(0), before[1], "definition of u").unwrap().ends_with("each: the definition of u"));
        assert!(cutover(before[0], &added(1), "").unwrap().ends_with("only in the copy: the definition of u"));
        assert!(cutover("definition/t=1 printed/t=3", "definition/t=1 printed/t=4", "").is_err());
        assert!(cutover("", before[1], "").is_err());
    }

    #[test]
    fn only_a_printed_definition_may_change_differently_on_both_servers() {
        let at_cutover = "definition/v=1 printed/v=1 privileges/v=1";
        let grid = "definition/v=1 printed/v=2 privileges/v=1";
        let postgres = "definition/v=1 printed/v=3 privileges/v=1";
        assert!(cutback(grid, postgres, at_cutover).unwrap().ends_with(": the printed definition of v"));
        for (grid, postgres) in [
            (grid, at_cutover),
            (grid, ""),
            ("", postgres),
            ("definition/v=1 printed/v=1 privileges/v=2", "definition/v=1 printed/v=1 privileges/v=3"),
            ("definition/v=2 printed/v=2 privileges/v=1", "definition/v=3 printed/v=3 privileges/v=1"),
        ] {
            assert!(cutback(grid, postgres, at_cutover).is_err(), "{grid}, {postgres}");
        }
    }

    #[test]
    fn maintain_privileges_are_required_only_if_postgresql_has_that_privilege() {
        let (grid, at_cutover) = ("definition/t=1 maintain/t=2", "definition/t=1 maintain/t=1");
        assert!(cutback(grid, "definition/t=1", at_cutover).unwrap().ends_with(": the MAINTAIN privileges of t"));
        assert!(cutback(grid, "definition/t=1 maintain/t=3", at_cutover).is_err());
    }

    #[test]
    fn each_difference_has_to_be_accepted_by_name() {
        let (grid, postgres) = ("definition/t's=1 owner/t's=2 privileges/t's=2", "definition/t's=1 owner/t's=1");
        let names = ["owner of t's", "privileges of t's"];
        for at_cutover in ["", postgres] {
            let error = |accepted| cutback_accepting(grid, postgres, at_cutover, accepted).unwrap_err().to_string();
            let last = r"--accept-difference 'privileges of t'\''s'";
            assert!(error(&[]).ends_with(&format!(r"--accept-difference 'owner of t'\''s' {last}")));
            assert!(error(&names[..1]).ends_with(&format!("add {last}")));
            let warning = cutback_accepting(grid, postgres, at_cutover, &names).unwrap();
            assert!(warning.ends_with(": the owner of t's; the privileges of t's"), "{warning}");
        }
    }

    #[test]
    fn a_change_in_the_grid_is_accepted_only_if_postgresql_has_it() {
        let at_cutover = "definition/t=1 definition/i=1";
        for grid in ["definition/t=2 definition/i=1", "definition/t=1", "definition/t=1 definition/i=1 definition/j=1"]
        {
            assert!(cutback(grid, at_cutover, at_cutover).is_err(), "{grid}");
            assert_eq!(cutback(grid, grid, at_cutover).unwrap(), "", "{grid}");
        }
        assert_eq!(cutback(at_cutover, "definition/t=7 definition/skipped=1", at_cutover).unwrap(), "");
    }

    #[test]
    fn without_a_recorded_schema_only_certain_differences_are_errors() {
        let postgres = "definition/t=1 privileges/t=1 printed/t=1";
        for grid in ["definition/t=1 printed/t=1", "definition/t=1 privileges/t=1 printed/t=1 definition/i=1"] {
            assert!(cutback(grid, postgres, "").is_err(), "{grid}");
        }
        for grid in ["", "definition/t=1 privileges/t=1 printed/t=2"] {
            assert!(cutback(grid, postgres, "").unwrap().ends_with(": t"), "{grid}");
        }
        assert_eq!(cutback(postgres, postgres, "").unwrap(), "");
    }
}
