//! The statements to run in the target: the dump's, in load order, without the objects that the user skips.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_128;

use crate::dump::Entry;
use crate::error::Error;
use crate::session::identifier;
use crate::settings::Setting;
use crate::source::Source;
use crate::tokens::Token;

/// The label of all large objects together.
pub(crate) const LARGE_OBJECTS: &str = "LARGE OBJECTS";
/// The kind of the steps that copy a setting of the server or of a role.
pub(crate) const SETTING: &str = "SETTING";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    BeforeRows,
    /// The `SET` statements for each session that runs the later phases.
    Settings,
    /// Builds that need only their own table, so that different tables can be indexed at the same time.
    Indexes,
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
    /// In [`Phase::Indexes`], the source OID of the table, or of the root of its partition tree.
    pub(crate) table: Option<String>,
    /// If the target refuses it, it is left out with a warning.
    pub(crate) is_optional: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
    /// The labels of the omitted objects.
    pub(crate) skipped: Vec<String>,
    /// The entry IDs of the relations that the steps create, by their source OIDs.
    relations: BTreeMap<String, u32>,
}

impl Plan {
    /// `database` is the name of the database in which the steps will run.
    pub(crate) fn new(entries: Vec<Entry>, source: &Source, database: &str, skip: &[String]) -> Result<Plan, Error> {
        let database = identifier(database);
        let entries = entries.into_iter().map(|entry| retarget(entry, &source.name, &database));
        let mut plan = Plan::select(link_owned_sequences(entries.collect()), skip);
        plan.separate_indexes(&source.roots);
        plan.add_settings(&source.settings.carried, &database, skip);
        plan.skipped.extend(skip.iter().find(|label| *label == LARGE_OBJECTS).cloned());
        match skip.iter().find(|label| !plan.skipped.contains(label)) {
            Some(label) => Err(Error::Invalid(format!("--skip {label:?} matches no object; copy a name from --check"))),
            None => Ok(plan),
        }
    }

    /// Settings come first, so that those of the dump override them.
    fn add_settings(&mut self, settings: &[Setting], database: &str, skip: &[String]) {
        let mut steps = Vec::new();
        for setting in settings {
            if skip.contains(&setting.label()) {
                self.skipped.push(setting.label());
                continue;
            }
            let name = Vec::from_iter(setting.name.split('.').map(identifier)).join(".");
            let set = format!("SET {name} = {}", setting.argument());
            let step = |sql, phase, is_optional| Step {
                label: setting.label(),
                kind: SETTING.to_owned(),
                sql,
                phase,
                creates: None,
                dependencies: Vec::new(),
                table: None,
                is_optional,
            };
            if !setting.is_dumped {
                let role = setting.role.as_ref().map(|role| format!("ROLE {} IN ", identifier(role)));
                let sql = format!("ALTER {}DATABASE {database} {set}", role.unwrap_or_default());
                steps.push(step(sql, Phase::BeforeRows, !setting.is_required()));
            }
            // Rows are copied with fixed settings.
            if setting.changes_values() {
                steps.push(step(set, Phase::Settings, true));
            }
        }
        self.steps.splice(0..0, steps);
        self.steps.sort_by_key(|step| step.phase);
    }

    /// A view in a dependency cycle is dumped as a placeholder of NULLs, and later a rule with its query. Without the
    /// rule the view is skipped too, which can affect further views.
    fn select(entries: Vec<Entry>, skip: &[String]) -> Plan {
        let plan = Plan::select_once(entries.clone(), skip);
        let views = plan.skipped.iter().filter_map(|label| view_of_rule(label));
        let views = Vec::from_iter(views.filter(|view| !skip.contains(view)));
        if views.is_empty() { plan } else { Plan::select(entries, &[skip, &views].concat()) }
    }

    fn select_once(entries: Vec<Entry>, skip: &[String]) -> Plan {
        let (mut plan, mut skipped_ids) = (Plan::default(), BTreeSet::new());
        let tables = entries.iter().filter(|entry| entry.kind == "TABLE");
        let tables = BTreeMap::from_iter(tables.map(|table| (table.id, format!("{} ", table.name))));
        for entry in entries {
            let label = format!("{} {}", entry.kind, entry.name);
            // Rows and access rules are never lost as a side effect of skipping, for example, a function.
            let follows = match entry.kind.as_str() {
                "TABLE" => false,
                // A policy also depends on the tables that it reads. Its name starts with that of its own table.
                "POLICY" => {
                    let is_own = |id: &&u32| tables.get(*id).is_some_and(|table| entry.name.starts_with(table));
                    let own = Vec::from_iter(entry.dependencies.iter().filter(is_own));
                    !own.is_empty() && own.into_iter().all(|id| skipped_ids.contains(id))
                }
                _ => entry.dependencies.iter().any(|id| skipped_ids.contains(id)),
            };
            let is_skipped = follows || skip.contains(&label);
            // The statements of these entries do not depend on each other.
            let is_list = matches!(entry.kind.as_str(), "ACL" | "DEFAULT ACL" | "DATABASE PROPERTIES");
            if is_skipped {
                plan.skipped.push(label);
                skipped_ids.insert(entry.id);
                continue;
            }
            // Adding a primary key rewrites a table, so it is added while the table is empty.
            let is_key =
                entry.kind == "CONSTRAINT" && entry.statements.iter().any(|sql| sql.contains(" PRIMARY KEY ("));
            let phase = if entry.is_post_data && !is_key { Phase::AfterRows } else { Phase::BeforeRows };
            plan.relations.extend(entry.relation.map(|oid| (oid, entry.id)));
            for (index, sql) in entry.statements.into_iter().enumerate() {
                let is_first = index == 0 && !is_list;
                let label = if is_first { label.clone() } else { format!("{label} #{}", index + 1) };
                if skip.contains(&label) {
                    plan.skipped.push(label);
                    continue;
                }
                let Some(sql) = without_internal_option(sql) else { continue };
                let mut dependencies = entry.dependencies.clone();
                dependencies.extend((!is_first).then_some(entry.id));
                let creates = is_first.then_some(entry.id);
                // A replica identity affects no result, and a grid whose upgrade is not finalized refuses it.
                let is_optional = !is_first && sql.starts_with("ALTER TABLE ") && sql.contains(" REPLICA IDENTITY ");
                plan.steps.push(Step {
                    label,
                    kind: entry.kind.clone(),
                    sql,
                    phase,
                    creates,
                    dependencies,
                    table: None,
                    is_optional,
                });
            }
        }
        plan.steps.sort_by_key(|step| step.phase);
        plan
    }

    /// Whether a table or sequence of the source is part of the migration.
    pub(crate) fn creates(&self, oid: &str) -> bool {
        self.relations.contains_key(oid)
    }

    /// The label of a relation of the source.
    pub(crate) fn label_of(&self, oid: &str) -> Option<&str> {
        let id = *self.relations.get(oid)?;
        self.steps.iter().find(|step| step.creates == Some(id)).map(|step| step.label.as_str())
    }

    /// Equal for two runs that create the same schema. `database` is the run's own name for it.
    pub(crate) fn fingerprint(&self, database: &str, locale: &str) -> u128 {
        let steps = self.steps.iter().map(|step| format!("\0{:?} {}", step.phase, step.sql.replace(database, "")));
        xxh3_128((locale.to_owned() + &String::from_iter(steps)).as_bytes())
    }

    /// Moves index builds to their own phase. `roots` maps the OID of each table to that of its topmost parent.
    fn separate_indexes(&mut self, roots: &BTreeMap<String, String>) {
        let tables = BTreeMap::from_iter(self.relations.iter().filter_map(|(oid, id)| Some((*id, roots.get(oid)?))));
        // The table of each entry that is built early, and `None` for the other entries that follow the rows.
        let mut late = BTreeMap::new();
        // Once an index of a table has to wait, the table's later ones do too, which keeps their order.
        let mut held_back = BTreeSet::new();
        for step in self.steps.iter_mut().filter(|step| step.phase == Phase::AfterRows) {
            let Some(id) = step.creates else { continue };
            let own = step.dependencies.iter().find_map(|id| tables.get(id).copied());
            let is_build = matches!(step.kind.as_str(), "INDEX" | "CONSTRAINT") && !step.sql.ends_with(" NOT VALID;");
            if is_build && step.dependencies.iter().any(|id| late.get(id).is_some_and(|table| *table != own)) {
                held_back.extend(own);
            }
            let table = own.filter(|table| is_build && !held_back.contains(table));
            if table.is_some() {
                (step.phase, step.table) = (Phase::Indexes, table.cloned());
            }
            late.insert(id, table);
        }
        self.steps.sort_by_key(|step| step.phase);
    }
}

/// Removes `pg_attver` from the options that a statement sets for a column. Returns `None` if no option is left.
///
/// Some servers keep it there for their own use. Only their own pg_dump hides it, and no server accepts it.
fn without_internal_option(sql: String) -> Option<String> {
    if !sql.starts_with("ALTER ") || !sql.contains("pg_attver") {
        return Some(sql);
    }
    let tokens = crate::tokens::split(&sql);
    let is_start = |tokens: &&[Token]| {
        tokens[0].is_any_of(&["column"]) && tokens[2].is_any_of(&["set"]) && tokens[3].is_symbol('(')
    };
    let start = tokens.windows(4).find(is_start).map(|tokens| tokens[3].span.end);
    let Some((start, options)) = start.and_then(|start| Some((start, sql[start..].strip_suffix(");")?))) else {
        return Some(sql);
    };
    let kept = Vec::from_iter(options.split(", ").filter(|option| !option.starts_with("pg_attver=")));
    (!kept.is_empty()).then(|| format!("{}{});", &sql[..start], kept.join(", ")))
}

/// Makes `ALTER SEQUENCE … OWNED BY` depend on its table, which a dump does not record.
fn link_owned_sequences(mut entries: Vec<Entry>) -> Vec<Entry> {
    let name_after = |entry: &Entry, keyword: &str| {
        let tokens = crate::tokens::split(entry.statements.first()?);
        let start = tokens.iter().position(|token| token.is_any_of(&[keyword]))?;
        let [schema, _, table] = tokens.get(start + 1..start + 4)? else { return None };
        Some((schema.name()?.to_owned(), table.name()?.to_owned()))
    };
    let tables = entries.iter().filter(|entry| matches!(entry.kind.as_str(), "TABLE" | "FOREIGN TABLE"));
    let tables = BTreeMap::from_iter(tables.filter_map(|table| Some((name_after(table, "table")?, table.id))));
    for entry in entries.iter_mut().filter(|entry| entry.kind == "SEQUENCE OWNED BY") {
        let table = name_after(entry, "by").and_then(|name| tables.get(&name));
        entry.dependencies.extend(table);
    }
    entries
}

/// The label of the view whose query has this label.
pub(crate) fn view_of_rule(label: &str) -> Option<String> {
    Some(format!("VIEW {}", label.strip_prefix("RULE ")?.strip_suffix(" _RETURN")?))
}

/// Points the statements about the database itself at the staging database.
fn retarget(mut entry: Entry, source: &str, staging: &str) -> Entry {
    let is_property = matches!(entry.kind.as_str(), "ACL" | "COMMENT" | "SECURITY LABEL");
    if entry.kind.starts_with("DATABASE") || (is_property && entry.name.starts_with("DATABASE ")) {
        // Whether pg_dump quotes a name depends on the keywords of its own version.
        let spellings = [identifier(source), source.to_owned()].map(|name| format!(" DATABASE {name} "));
        let new = format!(" DATABASE {staging} ");
        // A template could not be dropped after a failure.
        entry.statements.retain(|sql| !sql.starts_with("CREATE ") && !sql.ends_with(" IS_TEMPLATE = true;"));
        // The original statement is never run: it would change another database.
        let rewrite = |sql: &String| {
            let (_, old) = spellings.iter().filter_map(|old| Some((sql.find(old.as_str())?, old))).min()?;
            Some(sql.replacen(old.as_str(), &new, 1))
        };
        entry.statements = entry.statements.iter().filter_map(rewrite).collect();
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
    fn skipping_cascades_to_dependents_except_tables_and_policies() {
        let plan = |skip: &str| {
            let entries = vec![
                entry(1, "FUNCTION", &[], &["CREATE"]),
                entry(2, "TABLE", &[1], &["CREATE", "ALTER"]),
                entry(3, "INDEX", &[1, 2], &["CREATE"]),
                Entry { name: "n2 p".to_owned(), ..entry(4, "POLICY", &[1, 2], &["CREATE"]) },
                entry(5, "CONSTRAINT", &[2], &["ADD CONSTRAINT k PRIMARY KEY (id);"]),
            ];
            let plan = Plan::select(entries, &[skip.to_owned()]);
            (Vec::from_iter(plan.steps.iter().map(|step| step.label.as_str())).join(", "), plan.creates("2"))
        };
        assert_eq!(plan("FUNCTION n1"), ("TABLE n2, TABLE n2 #2, CONSTRAINT n5, POLICY n2 p".into(), true));
        assert_eq!(plan("TABLE n2"), ("FUNCTION n1".into(), false));
        assert_eq!(plan("TABLE n2 #2"), ("FUNCTION n1, TABLE n2, CONSTRAINT n5, INDEX n3, POLICY n2 p".into(), true));
    }

    #[test]
    fn the_internal_option_of_a_column_is_left_out() {
        let set = |options| format!("ALTER TABLE ONLY s.t ALTER COLUMN \"SET (pg_attver=1\" SET ({options});");
        let default = "ALTER TABLE ONLY s.t ALTER COLUMN a SET DEFAULT ('pg_attver=1');";
        let statements = ["CREATE", &set("pg_attver=1"), &set("pg_attver=2, n_distinct=5"), default];
        let plan = Plan::select(vec![entry(1, "TABLE", &[], &statements)], &[]);
        assert_eq!(Vec::from_iter(plan.steps.iter().map(|step| &step.sql)), ["CREATE", &set("n_distinct=5"), default]);
    }

    #[test]
    fn a_skipped_table_no_longer_owns_its_sequence() {
        let entries = link_owned_sequences(vec![
            entry(1, "TABLE", &[], &["CREATE UNLOGGED TABLE s.\"a.b\" (id integer);"]),
            entry(2, "SEQUENCE OWNED BY", &[], &["ALTER SEQUENCE s.q OWNED BY s.\"a.b\".id;"]),
        ]);
        assert_eq!(Plan::select(entries, &["TABLE n1".to_owned()]).skipped, ["TABLE n1", "SEQUENCE OWNED BY n2"]);
    }

    #[test]
    fn only_builds_that_need_nothing_but_their_table_run_in_parallel() {
        let entries = vec![
            entry(1, "TABLE", &[], &["CREATE"]),
            entry(2, "TABLE", &[], &["CREATE"]),
            entry(3, "TABLE", &[], &["CREATE"]),
            entry(4, "INDEX", &[1], &["CREATE"]),
            entry(5, "INDEX", &[2, 4], &["CREATE"]),
            entry(6, "CONSTRAINT", &[3], &["ADD NOT NULL a NOT VALID;"]),
            entry(7, "INDEX", &[3, 4], &["CREATE"]),
            entry(8, "FK CONSTRAINT", &[1, 2], &["ADD"]),
        ];
        let mut plan = Plan::select(entries, &[]);
        plan.separate_indexes(&[("1", "1"), ("2", "1"), ("3", "3")].map(|(a, b)| (a.to_owned(), b.to_owned())).into());
        let builds = plan.steps.iter().filter(|step| step.phase == Phase::Indexes);
        let builds = Vec::from_iter(builds.map(|step| (step.label.as_str(), step.table.as_deref())));
        assert_eq!(builds, [("INDEX n4", Some("1")), ("INDEX n5", Some("1"))]);
    }

    #[test]
    fn statements_about_the_database_go_to_the_staging_database() {
        let statements = ["CREATE DATABASE shop WITH x;", "ALTER ROLE a IN DATABASE shop SET b TO ' DATABASE shop ';"];
        let entry = retarget(entry(1, "DATABASE", &[], &statements), "shop", "\"new\"");
        assert_eq!(entry.statements, ["ALTER ROLE a IN DATABASE \"new\" SET b TO ' DATABASE shop ';"]);
    }

    #[test]
    fn a_policy_stays_when_a_table_that_it_reads_is_skipped() {
        let policy = Entry { name: "n1 p".to_owned(), ..entry(3, "POLICY", &[1, 2], &["CREATE"]) };
        let entries = vec![entry(1, "TABLE", &[], &["CREATE"]), entry(2, "TABLE", &[], &["CREATE"]), policy];
        assert_eq!(Plan::select(entries, &["TABLE n2".to_owned()]).skipped, ["TABLE n2"]);
    }

    #[test]
    fn a_view_is_skipped_with_its_query() {
        for skip in ["RULE n2 _RETURN", "FUNCTION n1"] {
            let entries = vec![
                entry(1, "FUNCTION", &[], &["CREATE"]),
                entry(2, "VIEW", &[], &["CREATE"]),
                entry(3, "VIEW", &[2], &["CREATE"]),
                Entry { name: "n2 _RETURN".to_owned(), ..entry(4, "RULE", &[1, 2], &["REPLACE"]) },
            ];
            assert!(Plan::select(entries, &[skip.to_owned()]).steps.iter().all(|step| step.kind == "FUNCTION"));
        }
    }

    #[test]
    fn materialized_views_are_refreshed_in_the_time_zone_of_the_source() {
        let after_rows = |skip: &[String]| {
            let refresh = entry(1, "MATERIALIZED VIEW DATA", &[], &["REFRESH"]);
            let mut plan = Plan::select(vec![refresh], skip);
            let zone = Setting { name: "TimeZone".into(), value: "Asia/Tokyo".into(), ..Setting::default() };
            plan.add_settings(&[zone], "d", skip);
            Vec::from_iter(plan.steps.into_iter().filter(|step| step.phase > Phase::BeforeRows).map(|step| step.sql))
        };
        assert_eq!(after_rows(&[]), ["SET \"TimeZone\" = 'Asia/Tokyo'", "REFRESH"]);
        assert_eq!(after_rows(&["SETTING TimeZone".to_owned()]), ["REFRESH"]);
    }

    #[test]
    fn the_name_of_the_database_is_found_with_and_without_quotes() {
        let statements = ["ALTER DATABASE json OWNER TO a;", "ALTER DATABASE \"json\" OWNER TO a;"];
        let entry = retarget(entry(1, "DATABASE", &[], &statements), "json", "new");
        assert_eq!(entry.statements, ["ALTER DATABASE new OWNER TO a;"; 2]);
    }
}
