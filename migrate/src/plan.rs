//! The statements to run in the target: the dump's, in load order, without the objects that the user skips.

use std::collections::{BTreeMap, BTreeSet};

use crate::Error;
use crate::dump::Entry;
use crate::session::{identifier, literal};
use crate::source::Source;

/// The label of all large objects together.
pub(crate) const LARGE_OBJECTS: &str = "LARGE OBJECTS";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    BeforeRows,
    AfterRows,
}

/// One statement.
#[derive(Debug)]
pub(crate) struct Step {
    /// Names the step in reports and in `--skip`.
    pub(crate) label: String,
    pub(crate) kind: String,
    pub(crate) sql: String,
    pub(crate) phase: Phase,
    /// The ID of the entry whose object this statement creates. Later statements of an entry have none.
    pub(crate) creates: Option<u32>,
    pub(crate) dependencies: Vec<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
    /// The labels of the omitted objects.
    pub(crate) skipped: Vec<String>,
    /// The source OIDs of the relations that the steps create.
    relations: BTreeSet<String>,
}

impl Plan {
    /// `database` is the name of the database in which the steps will run.
    pub(crate) fn new(entries: Vec<Entry>, source: &Source, database: &str, skip: &[String]) -> Result<Plan, Error> {
        let database = identifier(database);
        // They come first, so that the source database's own settings override them.
        let mut all = vec![setting(&database, "default_transaction_isolation", &source.isolation)];
        if !matches!(source.time_zone.as_str(), "UTC" | "Etc/UTC" | "GMT") {
            all.push(setting(&database, "TimeZone", &source.time_zone));
        }
        all.extend(entries.into_iter().map(|entry| retarget(entry, &source.quoted_name, &database)));
        let mut plan = Plan::select(all, skip);
        plan.skipped.extend(skip.iter().find(|label| *label == LARGE_OBJECTS).cloned());
        match skip.iter().find(|label| !plan.skipped.contains(label)) {
            Some(label) => Err(Error::Invalid(format!("--skip {label:?} matches no object; copy a name from --check"))),
            None => Ok(plan),
        }
    }

    fn select(entries: Vec<Entry>, skip: &[String]) -> Plan {
        let (mut plan, mut skipped_kinds) = (Plan::default(), BTreeMap::<u32, String>::new());
        for entry in entries {
            let label = format!("{} {}", entry.kind, entry.name);
            // Rows and access rules are never lost as a side effect of skipping, for example, a function.
            let follows = |kind: &String| match entry.kind.as_str() {
                "TABLE" => false,
                "POLICY" => kind == "TABLE",
                _ => true,
            };
            let is_skipped =
                skip.contains(&label) || entry.dependencies.iter().filter_map(|id| skipped_kinds.get(id)).any(follows);
            // The statements of these entries do not depend on each other.
            let is_list = matches!(entry.kind.as_str(), "ACL" | "DEFAULT ACL" | "DATABASE PROPERTIES");
            if is_skipped {
                plan.skipped.push(label);
                skipped_kinds.insert(entry.id, entry.kind);
                continue;
            }
            // Adding a primary key rewrites a table, so it is added while the table is empty.
            let is_key =
                entry.kind == "CONSTRAINT" && entry.statements.iter().any(|sql| sql.contains(" PRIMARY KEY ("));
            let phase = if entry.is_post_data && !is_key { Phase::AfterRows } else { Phase::BeforeRows };
            plan.relations.extend(entry.relation);
            for (index, sql) in entry.statements.into_iter().enumerate() {
                let is_first = index == 0 && !is_list;
                let label = if is_first { label.clone() } else { format!("{label} #{}", index + 1) };
                if skip.contains(&label) {
                    plan.skipped.push(label);
                    continue;
                }
                let mut dependencies = entry.dependencies.clone();
                dependencies.extend((!is_first).then_some(entry.id));
                let creates = is_first.then_some(entry.id);
                plan.steps.push(Step { label, kind: entry.kind.clone(), sql, phase, creates, dependencies });
            }
        }
        plan.steps.sort_by_key(|step| step.phase);
        plan
    }

    /// Whether a table or sequence of the source is part of the migration.
    pub(crate) fn creates(&self, oid: &str) -> bool {
        self.relations.contains(oid)
    }
}

fn setting(database: &str, name: &str, value: &str) -> Entry {
    let statements = vec![format!("ALTER DATABASE {database} SET {name} = {}", literal(value))];
    Entry { kind: "SETTING".to_owned(), name: name.to_owned(), statements, ..Entry::default() }
}

/// Points the statements about the database itself at the staging database.
fn retarget(mut entry: Entry, source: &str, staging: &str) -> Entry {
    let is_property = matches!(entry.kind.as_str(), "ACL" | "COMMENT" | "SECURITY LABEL");
    if entry.kind.starts_with("DATABASE") || (is_property && entry.name.starts_with("DATABASE ")) {
        let (old, new) = (format!(" DATABASE {source} "), format!(" DATABASE {staging} "));
        // A template could not be dropped after a failure.
        entry.statements.retain(|sql| !sql.starts_with("CREATE ") && !sql.ends_with(" IS_TEMPLATE = true;"));
        // The original statement is never run: it would change another database.
        entry.statements.retain(|sql| sql.contains(&old));
        entry.statements.iter_mut().for_each(|sql| *sql = sql.replacen(&old, &new, 1));
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(id: u32, kind: &str, dependencies: &[u32], statements: &[&str]) -> Entry {
        Entry {
            id,
            relation: (kind == "TABLE").then(|| id.to_string()),
            kind: kind.to_owned(),
            name: format!("n{id}"),
            dependencies: dependencies.to_vec(),
            is_post_data: !matches!(kind, "TABLE" | "FUNCTION"),
            statements: statements.iter().map(|sql| (*sql).to_owned()).collect(),
        }
    }

    #[test]
    fn skipping_takes_dependents_along_but_no_table_or_policy() {
        let plan = |skip: &str| {
            let entries = vec![
                entry(1, "FUNCTION", &[], &["CREATE"]),
                entry(2, "TABLE", &[1], &["CREATE", "ALTER"]),
                entry(3, "INDEX", &[1, 2], &["CREATE"]),
                entry(4, "POLICY", &[1, 2], &["CREATE"]),
                entry(5, "CONSTRAINT", &[2], &["ADD CONSTRAINT k PRIMARY KEY (id);"]),
            ];
            let plan = Plan::select(entries, &[skip.to_owned()]);
            (Vec::from_iter(plan.steps.iter().map(|step| step.label.as_str())).join(", "), plan.creates("2"))
        };
        assert_eq!(plan("FUNCTION n1"), ("TABLE n2, TABLE n2 #2, CONSTRAINT n5, POLICY n4".into(), true));
        assert_eq!(plan("TABLE n2"), ("FUNCTION n1".into(), false));
        assert_eq!(plan("TABLE n2 #2"), ("FUNCTION n1, TABLE n2, CONSTRAINT n5, INDEX n3, POLICY n4".into(), true));
    }

    #[test]
    fn statements_about_the_database_go_to_the_staging_database() {
        let statements = ["CREATE DATABASE shop WITH x;", "ALTER ROLE a IN DATABASE shop SET b TO ' DATABASE shop ';"];
        let entry = retarget(entry(1, "DATABASE", &[], &statements), "shop", "\"new\"");
        assert_eq!(entry.statements, ["ALTER ROLE a IN DATABASE \"new\" SET b TO ' DATABASE shop ';"]);
    }
}
