//! Finds rows that the target will refuse: oversized rows and index keys, rows that satisfy a constraint or a partition
//! bound only in the source's collation, and rows for which a routine does not find an object.
//!
//! The source selects suspects in one scan of each table that can have any. The target then judges them: each is copied
//! into the scratch database and rolled back. So a reported row is certain to fail, whatever the target's limits are.

use quorate_shell::wire::Report;

use super::{Findings, skip_option, statement_error};
use crate::error::{Error, describe, is_undefined_name};
use crate::locale::{Collation, Locale};
use crate::plan::Plan;
use crate::rows::{key_of, without_last_fields};
use crate::session::{Session, identifier, literal};
use crate::source::{Source, Table};

/// A quarter of the target's limits, because a value can be larger than its text.
const SUSPECT_ROW_BYTES: usize = 4 << 20;
const SUSPECT_KEY_BYTES: usize = 2 << 10;
/// The most rows that are tried for one rule.
const TRIALS_MAX: usize = 10;

/// The size of a value's text. For strings and `bytea` it is read without fetching the value.
const SIZE: &str = "CASE WHEN atttypid IN ('text'::regtype, 'varchar'::regtype, 'bytea'::regtype)
    THEN 'coalesce(octet_length(%s), 0)::int8' ELSE 'coalesce(octet_length((%s)::text), 0)::int8' END";
/// Whether the column `a` can be long.
const IS_UNBOUNDED: &str = "a.attlen = -1 AND a.atttypid <> 'numeric'::regtype
    AND NOT (a.atttypid IN ('varchar'::regtype, 'bpchar'::regtype) AND a.atttypmod BETWEEN 0 AND 260)";
const DEFAULT_COLLATION: u32 = 100;

/// A condition that every row of a table must meet in the target.
struct Rule {
    /// Names a constraint or a bound. For a limit, the target's error names the index.
    subject: String,
    /// True for a suspect.
    condition: String,
    /// For a limit, the size to compare with it. Empty for a constraint.
    size: String,
}

/// Whether an expression may compare by order. `<>`, `->`, `@>` and the like do not.
fn compares_order(expression: &str) -> bool {
    [" < ", " <= ", " > ", " >= ", "LEAST(", "GREATEST("].iter().any(|operator| expression.contains(operator))
}

async fn size_rules(session: &mut Session, table: &Table) -> Result<Vec<Rule>, Error> {
    let oid = &table.oid;
    // A row without out-of-line values is far below the limit, even if it is compressed.
    let query = format!(
        "SELECT '', string_agg(format({SIZE}, quote_ident(attname)), ' + '), 'true', {SUSPECT_ROW_BYTES}
        FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid
        WHERE c.oid = {oid} AND attnum > 0 AND NOT attisdropped AND attlen = -1
            AND pg_relation_size(nullif(reltoastrelid, 0)) > 0 HAVING count(*) > 0
        UNION ALL
        SELECT '',
            string_agg(format({SIZE}, pg_get_indexdef(indexrelid, n::int, false)), ' + '),
            coalesce(pg_get_expr(indpred, indrelid), 'true'), {SUSPECT_KEY_BYTES}
        FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_am m ON m.oid = relam
            CROSS JOIN unnest(indkey::int2[]) WITH ORDINALITY AS k (number, n)
            LEFT JOIN pg_attribute a ON attrelid = indrelid AND attnum = number
        WHERE indrelid = {oid} AND amname <> 'gin' AND (number = 0 OR {IS_UNBOUNDED}) GROUP BY indexrelid, 3"
    );
    let rule = |[subject, size, predicate, limit]: [String; 4]| Rule {
        subject,
        condition: format!("CASE WHEN {predicate} THEN {size} > {limit} END"),
        size,
    };
    Ok(session.rows(&query).await?.into_iter().map(rule).collect())
}

async fn order_rules(session: &mut Session, table: &Table) -> Result<Vec<Rule>, Error> {
    let oid = &table.oid;
    let collated =
        format!("pg_attribute WHERE attrelid = {oid} AND NOT attisdropped AND attcollation = {DEFAULT_COLLATION}");
    let query = format!(
        "WITH RECURSIVE typed (name, type) AS (SELECT attname, atttypid FROM {collated}
            UNION SELECT name, typbasetype FROM typed JOIN pg_type t ON t.oid = type AND typtype = 'd')
        SELECT 'the constraint ' || quote_ident(conname), pg_get_expr(conbin, conrelid) FROM pg_constraint
        WHERE conrelid = {oid} AND contype = 'c' AND convalidated AND conkey && ARRAY(SELECT attnum FROM {collated})
        UNION ALL
        SELECT 'the partition bound', pg_get_partition_constraintdef({oid}) WHERE EXISTS (SELECT FROM {collated})
        UNION ALL
        SELECT format('the constraint %I of column %I', conname, name),
            format('SELECT %s FROM (SELECT %I AS value) AS domain', pg_get_expr(conbin, 0), name)
        FROM typed JOIN pg_constraint ON contypid = type AND contype = 'c' AND convalidated"
    );
    let rules = session.rows(&query).await?.into_iter().filter(|[_, test]| compares_order(test));
    Ok(rules.map(|[subject, test]| Rule { subject, condition: format!("NOT ({test})"), size: String::new() }).collect())
}

/// The order of text in the target, from the source's point of view.
enum TargetOrder {
    Same,
    /// That of this collation.
    Like(String),
    /// The source has no such collation.
    Unknown,
}

impl TargetOrder {
    async fn find(source: &mut Source, chosen: &Locale) -> Result<TargetOrder, Error> {
        let own = &source.locale.collation;
        // The grid sorts by ICU's rules even under the name of a system locale.
        if *own == chosen.collation && !matches!(own, Some(Collation::System(_))) {
            return Ok(TargetOrder::Same);
        }
        for name in chosen.collations_in_postgres() {
            let query = format!(
                "SELECT FROM pg_collation WHERE collname = {} AND collnamespace = 'pg_catalog'::regnamespace
                    AND (collprovider <> 'i' OR getdatabaseencoding() <> 'SQL_ASCII')",
                literal(&name)
            );
            if !source.session.query(&query).await?.is_empty() {
                return Ok(TargetOrder::Like(name));
            }
        }
        Ok(TargetOrder::Unknown)
    }
}

/// The rules that have suspects, each with their number and the addresses of those to try.
async fn find(
    session: &mut Session,
    table: &Table,
    order: &TargetOrder,
    findings: &mut Findings,
) -> Result<Vec<(Rule, usize, Vec<String>)>, Error> {
    let mut rules = size_rules(session, table).await?;
    let mut collation = "default";
    match order {
        TargetOrder::Same => {}
        TargetOrder::Like(name) => {
            collation = name;
            rules.extend(order_rules(session, table).await?);
        }
        TargetOrder::Unknown => findings.warnings.extend(order_rules(session, table).await?.iter().map(|rule| {
            format!(
                "{} of {} was not checked in Quorate's order, because the source has no ICU collation to try it in.",
                rule.subject, table.name
            )
        })),
    }
    if rules.is_empty() {
        return Ok(Vec::new());
    }
    let [in_target_order] = session
        .row(&format!(
            "SELECT format('(SELECT ctid, tableoid, %s FROM ONLY %s) AS %I', string_agg(format(CASE attcollation
                WHEN {DEFAULT_COLLATION} THEN '%1$I COLLATE %2$s AS %1$I' ELSE '%I' END, attname, {}),
                ', ' ORDER BY attnum), c.oid::regclass, relname)
            FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
            WHERE c.oid = {} AND attnum > 0 AND NOT attisdropped GROUP BY c.oid, relname",
            literal(&identifier(collation)),
            table.oid
        ))
        .await?;
    session.with_default_search_path(async |session| scan(session, &in_target_order, rules).await).await
}

async fn scan(session: &mut Session, from: &str, rules: Vec<Rule>) -> Result<Vec<(Rule, usize, Vec<String>)>, Error> {
    let counts = Vec::from_iter(rules.iter().map(|rule| format!("count(*) FILTER (WHERE {})", rule.condition)));
    let counts = session.query(&format!("SELECT {} FROM {from}", counts.join(", "))).await?.concat();
    let mut found = Vec::new();
    for (rule, count) in rules.into_iter().zip(counts) {
        if let Ok(count @ 1..) = count.parse() {
            let order = if rule.size.is_empty() { "ctid".to_owned() } else { format!("{} DESC", rule.size) };
            let condition = &rule.condition;
            let query = format!("SELECT ctid FROM {from} WHERE {condition} ORDER BY {order} LIMIT {TRIALS_MAX}");
            let addresses = session.query(&query).await?.concat();
            found.push((rule, count, addresses));
        }
    }
    Ok(found)
}

/// Tries the row at a `ctid`, and returns its key with the target's error.
async fn try_row(
    table: &Table,
    address: &str,
    source: &mut Session,
    target: &mut Session,
) -> Result<Option<(String, Report)>, Error> {
    source.send(&table.copy_out(&format!("WHERE ctid = {}", literal(address)))).await?;
    let (mut data, mut key) = (Vec::new(), None);
    while let Some(row) = source.next_copy_row().await? {
        data = [without_last_fields(&row, table.generated_columns.len()), b"\n"].concat();
        key = key_of(table, &row);
    }
    let report = statement_error(target.try_and_roll_back(&table.copy_in(), Some(&data)).await)?;
    Ok(report.map(|report| (key.unwrap_or_else(|| format!("ctid '{address}'")), report)))
}

/// Tries one row of each table whose constraints, indexes or columns can call a routine of the database.
pub(super) async fn try_routines(
    plan: &Plan,
    source: &mut Source,
    target: &mut Session,
    findings: &mut Findings,
) -> Result<(), Error> {
    let calling = "WITH caller AS (SELECT classid, objid FROM pg_depend
            WHERE refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass) AND deptype = 'n')
        SELECT conrelid FROM pg_constraint c JOIN caller ON (classid, objid) = (c.tableoid, c.oid)
        UNION SELECT attrelid FROM pg_constraint c JOIN caller ON (classid, objid) = (c.tableoid, c.oid)
            JOIN pg_attribute ON atttypid = contypid
        UNION SELECT adrelid FROM pg_attrdef d JOIN caller ON (classid, objid) = (d.tableoid, d.oid)
        UNION SELECT coalesce(indrelid, objid) FROM caller LEFT JOIN pg_index ON indexrelid = objid
            WHERE classid = 'pg_class'::regclass";
    let session = &mut source.session;
    let calling = session.query(calling).await?.concat();
    let tables = source.tables.iter().filter(|it| calling.contains(&it.oid) && plan.creates(&it.oid) && !it.hides_rows);
    for table in tables {
        for [address] in session.rows(&format!("SELECT ctid FROM ONLY {} LIMIT 1", table.name)).await? {
            let refusal = try_row(table, &address, session, target).await?;
            if let Some((_, report)) = refusal.filter(|(_, report)| is_undefined_name(report.code())) {
                let reason = format!("a routine that runs for each row fails: {}", describe(&report));
                let remedy = "qualify the names in its body, or run ALTER FUNCTION … SET search_path in the source; \
                              if Quorate lacks the object, rewrite the routine";
                findings.refuse(format!("Rows of {}", table.name), reason, remedy.to_owned());
            }
        }
    }
    Ok(())
}

/// Checks the rows of all tables. The scratch database must have its indexes, but no trigger or foreign key yet.
pub(super) async fn run(
    plan: &Plan,
    source: &mut Source,
    chosen: &Locale,
    target: &mut Session,
    findings: &mut Findings,
) -> Result<(), Error> {
    let order = TargetOrder::find(source, chosen).await?;
    let session = &mut source.session;
    session.query("SAVEPOINT suspects").await?;
    for table in source.tables.iter().filter(|table| plan.creates(&table.oid) && !table.hides_rows) {
        let found = match find(session, table, &order, findings).await {
            Err(Error::Statement { report, .. }) => {
                session.query("ROLLBACK TO suspects").await?;
                findings.warnings.push(format!("the rows of {} were not checked: {}", table.name, describe(&report)));
                continue;
            }
            found => found?,
        };
        // An oversized row can be a suspect for several rules.
        let mut reported = Vec::new();
        for (rule, count, mut addresses) in found {
            let is_limit = !rule.size.is_empty();
            let untried = count - addresses.len();
            addresses.retain(|address| !reported.contains(address));
            let (mut keys, mut first_report, mut has_passed) = (Vec::new(), None, false);
            for address in addresses {
                match try_row(table, &address, session, target).await? {
                    Some((key, report)) if report.code() == if is_limit { "54000" } else { "23514" } => {
                        keys.push(key);
                        first_report.get_or_insert(report);
                        reported.push(address);
                    }
                    _ => has_passed = true,
                }
                // The others are smaller.
                if is_limit && has_passed {
                    break;
                }
            }
            let Some(report) = first_report else { continue };
            if untried > 0 && !(is_limit && has_passed) {
                keys.push(format!("and up to {untried} more"));
            }
            let (cause, advice) = if is_limit {
                (
                    "over a limit".to_owned(),
                    "shorten or delete these values in the source, or drop an index that holds them",
                )
            } else {
                (
                    format!("{} holds in the source's collation, but not in Quorate's order", rule.subject),
                    "change the rule or these rows in the source (a table's CHECK can instead use an ICU collation)",
                )
            };
            // The error's detail would quote the whole row.
            let message = report.field(b'M').unwrap_or_default();
            let reason = format!("{cause}: {message} ({})\n  Rows:   {}", report.code(), keys.join("; "));
            let skip =
                plan.label_of(&table.oid).map(|label| format!("; or leave the table out with {}", skip_option(label)));
            findings.refuse(format!("Rows of {}", table.name), reason, format!("{advice}{}", skip.unwrap_or_default()));
        }
    }
    session.query("RELEASE suspects").await.map(drop)
}
