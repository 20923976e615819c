//! Finds the objects that the target refuses, by running the plan in a scratch database without rows.
//!
//! There is no list of supported features here, so the result is right for every version of the target.

mod bodies;
mod stub_table;
mod suspects;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_shell::wire::Report;

use self::stub_table::StubTable;
use crate::Args;
use crate::error::{Error, describe, is_undefined_name};
use crate::locale::Locale;
use crate::plan::{LARGE_OBJECTS, Phase, Plan, Step, view_of_rule};
use crate::session::{Session, identifier};
use crate::source::{Source, read_tsvector_columns, slot_warning};
use crate::staging::Staging;
use crate::terminal::option;

/// The part of a statement that a report quotes.
const EXCERPT_CHARS: usize = 200;
/// The newest PostgreSQL whose stemmers a target can have.
const STEMMER_VERSION: u32 = 18;

struct Refusal {
    label: String,
    reason: String,
    remedy: String,
    /// The labels of objects that fail because this one is missing.
    dependents: Vec<String>,
}

/// The result of a check.
#[derive(Default)]
pub(crate) struct Findings {
    refusals: Vec<Refusal>,
    /// Differences that do not stop a migration.
    pub(crate) warnings: Vec<String>,
    /// For each entry that failed, the refusal that caused it.
    causes: BTreeMap<u32, usize>,
    /// The entries that exist only thanks to a stand-in.
    stubbed: BTreeMap<u32, StubbedObject>,
}

/// A table's stand-in, or an object that is built on one.
#[derive(Clone)]
struct StubbedObject {
    /// The refusal that would make it fail.
    cause: usize,
    retyped: Vec<String>,
    lacks_options: bool,
}

impl StubbedObject {
    /// Whether a statement may have failed only because the stand-in differs from the real table.
    fn may_explain(&self, sql: &str, report: &Report) -> bool {
        stub_table::mentions(sql, &self.retyped)
            || (self.lacks_options && matches!(report.code(), "42809" | "42P17" | "42703" | "42804"))
    }
}

pub(crate) fn skip_option(label: &str) -> String {
    option("--skip", label)
}

/// The start of a statement, on one line. It ends before the first string if that can hold a password.
fn excerpt(kind: &str, sql: &str) -> String {
    let sql = Vec::from_iter(sql.split_whitespace()).join(" ");
    let has_secrets = matches!(kind, "SUBSCRIPTION" | "USER MAPPING" | "SERVER" | "FOREIGN TABLE");
    let secret = sql.find('\'').filter(|_| has_secrets);
    let limit = sql.char_indices().nth(EXCERPT_CHARS).map(|(end, _)| end);
    match secret.into_iter().chain(limit).min() {
        Some(end) => format!("{} …", sql[..end].trim_end()),
        None => sql,
    }
}

fn remedy(step: &Step, report: &Report) -> String {
    let view = view_of_rule(&step.label);
    let advice = match (report.code(), step.kind.as_str()) {
        ("42501", _) => "connect to the grid as a superuser, pass --no-owner and --no-privileges",
        _ if view.is_some() => "change or drop the view in the source",
        _ if step.creates.is_none() => "change this property in the source",
        (_, "INDEX") if !step.sql.starts_with("CREATE UNIQUE") => "replace the index in the source",
        (_, "INDEX" | "CONSTRAINT" | "CHECK CONSTRAINT" | "FK CONSTRAINT" | "TRIGGER" | "RULE") => {
            "rewrite it in the source, or enforce the rule in the application"
        }
        (_, "EXTENSION") => "remove its uses from the source",
        (_, "TABLE") => "change the column or option in the source",
        _ => "change or drop it in the source",
    };
    let loss = if step.kind == "TABLE" && step.creates.is_some() { " and its rows" } else { "" };
    format!("{advice}; or leave it{loss} out with {}", skip_option(view.as_ref().unwrap_or(&step.label)))
}

impl Findings {
    pub(crate) fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    pub(crate) fn refuse(&mut self, label: String, reason: String, remedy: String) -> usize {
        self.refusals.push(Refusal { label, reason, remedy, dependents: Vec::new() });
        self.refusals.len() - 1
    }

    /// Records a statement that succeeded, perhaps only because of a stand-in.
    fn accept(&mut self, step: &Step) {
        if let Some(stubbed_object) = step.dependencies.iter().find_map(|id| self.stubbed.get(id)).cloned() {
            self.refusals[stubbed_object.cause].dependents.push(step.label.clone());
            self.stubbed.extend(step.creates.map(|id| (id, stubbed_object)));
        }
    }

    /// Records the stand-in for the table of `step`, which has failed with `report`.
    fn record_stub(&mut self, step: &Step, report: &Report, stub: StubTable) {
        let Some((id, cause)) = step.creates.and_then(|id| self.causes.remove_entry(&id)) else { return };
        let has_failed_dependency = step.dependencies.iter().any(|id| self.causes.contains_key(id));
        let mut own = (self.refusals[cause].label == step.label).then_some(cause);
        for part in &stub.refused {
            if has_failed_dependency && is_undefined_name(part.report.code()) {
                continue;
            }
            let reason = format!("{}\n  In:     {}", describe(&part.report), excerpt(&step.kind, &part.sql));
            match own {
                // The reason so far quotes the start of the whole statement.
                Some(own) if self.refusals[own].reason.ends_with(&excerpt(&step.kind, &step.sql)) => {
                    let is_same = part.report.field(b'M') == report.field(b'M');
                    let first = &mut self.refusals[own].reason;
                    *first = if is_same { reason } else { format!("{first}\n  Reason: {reason}") };
                }
                Some(own) => self.refusals[own].reason += &format!("\n  Reason: {reason}"),
                None => own = Some(self.refuse(step.label.clone(), reason, remedy(step, &part.report))),
            }
        }
        let StubTable { retyped, lacks_options, .. } = stub;
        self.stubbed.insert(id, StubbedObject { cause: own.unwrap_or(cause), retyped, lacks_options });
    }

    fn add(&mut self, step: &Step, report: &Report) {
        let message = report.field(b'M').unwrap_or_default();
        let role = message.strip_prefix("role \"").and_then(|rest| rest.strip_suffix("\" does not exist"));
        let mut substitutes = step.dependencies.iter().filter_map(|id| self.stubbed.get(id));
        let inherited =
            substitutes.find(|stubbed_object| stubbed_object.may_explain(&step.sql, report)).map(|it| it.cause);
        let cause = step.dependencies.iter().find_map(|id| self.causes.get(id).copied()).or(inherited).or_else(|| {
            let role = role?;
            let label = format!("ROLE {role}");
            Some(self.refusals.iter().position(|refusal| refusal.label == label).unwrap_or_else(|| {
                let remedy = format!(
                    "run CREATE ROLE {} in the grid, with its attributes, password and memberships; or pass \
                     --no-owner and --no-privileges",
                    identifier(role)
                );
                self.refuse(label, "the grid has no such role".to_owned(), remedy)
            }))
        });
        let cause = match cause {
            Some(cause) => {
                self.refusals[cause].dependents.push(step.label.clone());
                cause
            }
            None => {
                let reason = format!("{}\n  In:     {}", describe(report), excerpt(&step.kind, &step.sql));
                self.refuse(step.label.clone(), reason, remedy(step, report))
            }
        };
        self.causes.extend(step.creates.map(|id| (id, cause)));
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Refusal { label, reason, remedy, dependents } in &self.refusals {
            writeln!(f, "\n{label}\n  Reason: {reason}\n  Remedy: {remedy}")?;
            for dependent in dependents {
                writeln!(f, "  Also fails because of this: {dependent}")?;
            }
        }
        for warning in &self.warnings {
            writeln!(f, "\nWarning: {warning}")?;
        }
        write!(f, "\nObjects that Quorate would refuse: {}. Warnings: {}.", self.refusals.len(), self.warnings.len())
    }
}

/// The target's error for a statement. A failure of the grid is an error, not a finding.
fn statement_error(result: Result<(), Error>) -> Result<Option<Report>, Error> {
    match result {
        Err(Error::Statement { report, .. }) if !matches!(report.code().get(..2), Some("08" | "40" | "57" | "58")) => {
            Ok(Some(report))
        }
        result => result.map(|()| None),
    }
}

async fn attempt(session: &mut Session, sql: &str) -> Result<Option<Report>, Error> {
    statement_error(session.run_ddl(sql, false).await)
}

/// Runs steps, and adds the labels of the refused ones to `refused`.
async fn try_steps(
    steps: &[Step],
    session: &mut Session,
    findings: &mut Findings,
    refused: &mut BTreeSet<String>,
) -> Result<(), Error> {
    for step in steps {
        let Some(report) = attempt(session, &step.sql).await? else {
            findings.accept(step);
            continue;
        };
        let is_first = refused.insert(step.label.clone());
        if !step.is_optional {
            findings.add(step, &report);
        } else if is_first {
            findings.warnings.push(format!("{} is not copied: {}", step.label, describe(&report)));
        }
        if step.kind == "TABLE"
            && step.creates.is_some()
            && let Some(stub) = stub_table::create(session, &step.sql).await?
        {
            findings.record_stub(step, &report, stub);
        }
    }
    Ok(())
}

/// Warns of stored lexemes that the target's stemmers may not reproduce.
async fn tsvector_warnings(
    args: &Args,
    plan: &Plan,
    source: &mut Source,
    chosen: &Locale,
) -> Result<Vec<String>, Error> {
    if source.major_version <= STEMMER_VERSION && source.locale.has_newer_stemmers == chosen.has_newer_stemmers {
        return Ok(Vec::new());
    }
    let columns = read_tsvector_columns(&mut source.session).await?;
    let for_generated = if args.accept_recomputed {
        "They are generated, and get Quorate's stems."
    } else {
        "They are generated, so the copy stops if a value differs; pass --accept-recomputed to take Quorate's stems."
    };
    let for_plain = "Searches can miss such rows until you compute these columns again, with UPDATE and to_tsvector.";
    let warning = |(is_generated, remedy)| {
        let names = columns.iter().filter(|[oid, _, generated]| plan.creates(oid) && generated == is_generated);
        let names = Vec::from_iter(names.map(|[_, name, _]| name.as_str())).join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "PostgreSQL {} may stem a few words differently from Quorate, which affects these tsvector columns: \
                 {names}. {remedy}",
                source.major_version
            )
        })
    };
    Ok([("f", for_plain), ("t", for_generated)].into_iter().filter_map(warning).collect())
}

/// Removes the optional steps that the target refuses. Leaves the scratch database for the caller to discard.
pub(crate) async fn run(
    args: &Args,
    plan: &mut Plan,
    source: &mut Source,
    staging: &mut Staging,
) -> Result<Findings, Error> {
    let (mut findings, mut refused) = (Findings::default(), BTreeSet::new());
    let (mut session, locale) = staging.create(&source.wanted_locale()).await?;
    let (early, late) = plan.steps.split_at(plan.steps.partition_point(|step| step.phase < Phase::AfterRows));
    try_steps(early, &mut session, &mut findings, &mut refused).await?;
    if !args.no_row_check {
        let mut target = staging.connect_to_load().await?;
        target.use_default_search_path().await?;
        // The routines of a refused object would be reported a second time.
        if !findings.has_refusals() {
            suspects::try_routines(plan, source, &mut target, &mut findings).await?;
        }
        suspects::run(plan, source, &locale, &mut target, &mut findings).await?;
        target.close().await;
    }
    try_steps(late, &mut session, &mut findings, &mut refused).await?;
    plan.steps.retain(|step| !(step.is_optional && refused.contains(&step.label)));
    findings.warnings.extend_from_slice(&source.settings.warnings);
    for [oid, object, owner, privileges] in &source.revoked_from_owners {
        if oid.is_empty() || plan.creates(oid) {
            findings.warnings.push(format!(
                "{object}: its owner {owner} lacks {privileges} in the source, but an owner has all privileges in \
                 Quorate. To keep the restriction, make another role the owner, and grant {owner} what it needs."
            ));
        }
    }

    // A dump creates routines without looking at their bodies. These need the database's own search path.
    let mut routines = staging.connect().await?;
    session.close().await;
    routines
        .query(
            "SET statement_timeout = 0; SET transaction_timeout = 0; SET ROLE NONE; SET check_function_bodies = on; \
             SET default_transaction_read_only = off",
        )
        .await?;
    let is_created = |step: &&Step| step.creates.is_some_and(|id| !findings.causes.contains_key(&id));
    let created = plan.steps.iter().filter(|step| matches!(step.kind.as_str(), "FUNCTION" | "PROCEDURE"));
    let created = Vec::from_iter(created.filter(is_created));
    for step in &created {
        if let Some(report) = attempt(&mut routines, &step.sql.replacen("CREATE ", "CREATE OR REPLACE ", 1)).await? {
            findings.warnings.push(format!(
                "{} can be created, but may fail when called: {}",
                step.label,
                describe(&report)
            ));
        }
    }
    findings.warnings.extend(bodies::warnings(&created, &mut source.session, &mut routines).await?);
    routines.close().await;

    for table in source.tables.iter().filter(|table| table.hides_rows && plan.creates(&table.oid)) {
        let reason = "row-level security hides rows from the role that reads the source".to_owned();
        let remedy = "connect to the source as a superuser, or as a role with BYPASSRLS".to_owned();
        findings.refuse(format!("Rows of {}", table.name), reason, remedy);
    }
    if source.has_large_objects && !plan.skipped.iter().any(|label| label == LARGE_OBJECTS) {
        let remedy = format!(
            "leave them out with {}, and copy them afterwards with pg_dump --blobs --exclude-schema='*'",
            skip_option(LARGE_OBJECTS)
        );
        findings.refuse(LARGE_OBJECTS.to_owned(), "large objects are not copied".to_owned(), remedy);
    }
    findings.warnings.extend(slot_warning(&mut source.session).await?);
    findings.warnings.extend(source.locale.warnings(&locale));
    findings.warnings.extend(tsvector_warnings(args, plan, source, &locale).await?);
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_quotes_no_connection_string() {
        let sql = "CREATE SUBSCRIPTION s\n CONNECTION 'password=secret' PUBLICATION p;";
        assert_eq!(excerpt("SUBSCRIPTION", sql), "CREATE SUBSCRIPTION s CONNECTION …");
        assert_eq!(excerpt("VIEW", "CREATE VIEW v AS\n SELECT 'a';"), "CREATE VIEW v AS SELECT 'a';");
    }
}
