//! Finds the functions and relations that PL/pgSQL routines use and the target lacks.
//!
//! Neither server resolves such names before a statement runs, so the bodies are searched here. A name is reported only
//! if the source's catalog has it and the target fails to resolve it. SQL in strings, as for EXECUTE, is not searched.

use std::collections::{BTreeMap, BTreeSet};

use super::statement_error;
use crate::error::Error;
use crate::plan::Step;
use crate::session::Session;
use crate::tokens::{self, Kind, Token};

/// Each function with a query that calls it. A name that is also a type's is usually a cast or a declaration.
const FUNCTIONS: &str = "SELECT proname, nspname, format('SELECT %I.%I(%s)', nspname, proname,
        (SELECT string_agg(CASE typtype WHEN 'p' THEN 'NULL' ELSE 'NULL::' || format_type(id, NULL) END,
            ', ' ORDER BY n)
        FROM unnest(proargtypes::oid[]) WITH ORDINALITY AS argument (id, n) JOIN pg_type t ON t.oid = id))
    FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    WHERE proname NOT IN (SELECT typname FROM pg_type)";
const RELATIONS: &str = "SELECT relname, nspname, format('SELECT 1 FROM %I.%I', nspname, relname)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND relpersistence <> 't'";
const BEFORE_RELATION: &[&str] = &["from", "join", "update", "table", "only", "truncate"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Reference {
    is_call: bool,
    schema: Option<String>,
    name: String,
}

/// The names that a `CREATE FUNCTION` or `CREATE PROCEDURE` in PL/pgSQL seems to call or read.
fn references(definition: &str) -> BTreeSet<Reference> {
    let outer = tokens::split(definition);
    let is_plpgsql = outer.windows(2).any(|pair| pair[0].is_any_of(&["language"]) && pair[1].is_any_of(&["plpgsql"]));
    let body = outer.windows(2).find_map(|pair| match &pair[1].kind {
        Kind::Text(content) if is_plpgsql && pair[0].is_any_of(&["as"]) => Some(&definition[content.clone()]),
        _ => None,
    });
    let tokens = tokens::split(body.unwrap_or_default());
    let reference = |at: usize| {
        let name = tokens[at].name()?.to_owned();
        let (schema, before) = match &tokens[..at] {
            [before @ .., schema, dot] if dot.is_symbol('.') => (Some(schema.name()?.to_owned()), before),
            before => (None, before),
        };
        let follows_any = |keywords| before.last().is_some_and(|token: &Token| token.is_any_of(keywords));
        let is_target = matches!(before, [.., verb, _] if verb.is_any_of(&["insert", "merge"]));
        let is_call = !is_target && tokens.get(at + 1).is_some_and(|next| next.is_symbol('('));
        let is_relation = is_target || follows_any(BEFORE_RELATION) || schema.is_some() || name.starts_with("pg_");
        let is_alias = follows_any(&["as", "with", "recursive"]);
        let is_qualifier = tokens.get(at + 1).is_some_and(|next| next.is_symbol('.'));
        ((is_call || is_relation) && !is_alias && !is_qualifier).then_some(Reference { is_call, schema, name })
    };
    (0..tokens.len()).filter_map(reference).collect()
}

/// Whether the target resolves none of the queries, and there is at least one.
async fn lacks_all(target: &mut Session, queries: &[&String]) -> Result<bool, Error> {
    for query in queries {
        let prepared = target.query(&format!("PREPARE probe AS {query}; DEALLOCATE probe")).await.map(drop);
        let report = statement_error(prepared)?;
        if !report.is_some_and(|report| matches!(report.code(), "42883" | "42P01" | "42704" | "3F000" | "0A000")) {
            return Ok(false);
        }
    }
    Ok(!queries.is_empty())
}

/// Returns a warning for each routine that uses a missing function or relation.
pub(super) async fn warnings(
    routines: &[&Step],
    source: &mut Session,
    target: &mut Session,
) -> Result<Vec<String>, Error> {
    let routines = Vec::from_iter(routines.iter().map(|step| (&step.label, references(&step.sql))));
    let used = BTreeSet::from_iter(routines.iter().flat_map(|(_, references)| references));
    if used.is_empty() {
        return Ok(Vec::new());
    }
    // The schemas and probing queries of the source's objects that the target's catalog does not list.
    let mut unlisted = BTreeMap::<_, Vec<_>>::new();
    for (is_call, in_source, in_target) in [
        (true, FUNCTIONS, "SELECT DISTINCT proname FROM pg_catalog.pg_proc"),
        (false, RELATIONS, "SELECT DISTINCT relname FROM pg_catalog.pg_class"),
    ] {
        let listed = BTreeSet::from_iter(target.query(in_target).await?.concat());
        for [name, schema, query] in source.rows(in_source).await? {
            if !listed.contains(&name) {
                unlisted.entry((is_call, name)).or_default().push((schema, query));
            }
        }
    }
    let mut missing = BTreeSet::new();
    for reference in used {
        let candidates = unlisted.get(&(reference.is_call, reference.name.clone())).into_iter().flatten();
        // The standard's views have common names, and are not on a search path.
        let is_meant =
            |schema: &String| reference.schema.as_ref().map_or(schema != "information_schema", |it| it == schema);
        let queries = Vec::from_iter(candidates.filter(|(schema, _)| is_meant(schema)).map(|(_, query)| query));
        if lacks_all(target, &queries).await? {
            missing.insert(reference);
        }
    }
    let warning = |(label, references): &(&String, BTreeSet<Reference>)| {
        let names = references.iter().filter(|reference| missing.contains(reference)).map(|reference| {
            format!("the {} {}", if reference.is_call { "function" } else { "relation" }, reference.name)
        });
        let names = Vec::from_iter(BTreeSet::from_iter(names)).join(", ");
        (!names.is_empty()).then(|| {
            format!("{label} can be created, but uses {names}, which the new database will lack. Change its body.")
        })
    };
    Ok(routines.iter().filter_map(warning).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_relations_are_found_outside_strings_and_comments() {
        let definition = "CREATE FUNCTION s.f(a text DEFAULT lower('x')) RETURNS void LANGUAGE plpgsql AS $_$ BEGIN
            INSERT INTO log (a) SELECT Crypt('hidden()') FROM t, pg_x JOIN s.\"U\" AS u (b); -- gone()
            SELECT 1 INTO v; END $_$;";
        let found = references(definition).into_iter().map(|it| (it.is_call, it.name));
        let expected = [(false, "log"), (false, "pg_x"), (false, "t"), (false, "U"), (true, "crypt")];
        assert_eq!(Vec::from_iter(found), expected.map(|(is_call, name)| (is_call, name.to_owned())));
        assert!(references(&definition.replace("plpgsql", "sql")).is_empty());
    }
}
