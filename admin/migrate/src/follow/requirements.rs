//! Checks the requirements of a live migration and of reverse replication. No check leaves a change on either server.

use quorate_replication::pgoutput::Cell;

use super::batch::Batch;
use super::catalog::{Catalog, StoredTable};
use super::{APPLY_SETTINGS, Migration, reverse};
use crate::Args;
use crate::check::{Findings, skip_option};
use crate::dump::OWN_OBJECT_PREFIX;
use crate::error::Error;
use crate::plan::Plan;
use crate::session::{Session, identifier};
use crate::source::{RELATIONS, Source};
use crate::terminal::print_line;

/// The first version that publishes TRUNCATE and lets a session set `wal_sender_timeout`.
const OLDEST_VERSION: u32 = 12;
/// The migration's own slot, and a temporary one for the snapshot that a cutover verifies.
const SLOTS_NEEDED: u32 = 2;

/// The unvalidated constraints of domains, for each column that holds values of such a domain at any depth: the
/// table's OID and name, the constraint's label in a dump, its name, and a query that finds a violation.
const UNVALIDATED_DOMAINS: &str = "WITH RECURSIVE part (id, name, type, query) AS (
        SELECT attrelid, attname, atttypid,
            format('SELECT %I AS value FROM ONLY %s', attname, attrelid::regclass) COLLATE \"C\"
        FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        WHERE relkind = 'r' AND attnum > 0 AND NOT attisdropped
            AND EXISTS (SELECT FROM pg_constraint WHERE contypid <> 0 AND NOT convalidated)
        UNION ALL
        SELECT id, name, inner_type, format('SELECT %s AS value FROM (%s) AS part WHERE %s', value, query, condition)
        FROM part JOIN pg_type t ON t.oid = type, LATERAL (
            SELECT typbasetype, 'value', 'true' WHERE typtype = 'd'
            UNION ALL SELECT typelem, 'unnest(value)', 'true' WHERE typtype = 'b' AND typlen = -1 AND typelem <> 0
            UNION ALL SELECT atttypid, format('(value).%I', attname), 'num_nulls(value) = 0' FROM pg_attribute
                WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped
        ) AS step (inner_type, value, condition))
    SELECT id, id::regclass, format('CHECK CONSTRAINT %s.%s %s', nspname, typname, conname),
        format('%I of the domain %s in the column %I', conname, type::regtype, name),
        format('SELECT FROM (%s) AS part WHERE NOT (%s) LIMIT 1', query, pg_get_expr(conbin, 0))
    FROM part JOIN pg_constraint ON contypid = type JOIN pg_type t ON t.oid = type
        JOIN pg_namespace n ON n.oid = typnamespace
    WHERE contype = 'c' AND NOT convalidated ORDER BY 2, 3";

/// A reason why the changes of a table cannot be sent or applied.
pub(super) struct Unmet {
    pub(super) oid: String,
    pub(super) object: String,
    reason: String,
    remedy: String,
}

impl std::fmt::Display for Unmet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}; {}", self.object, self.reason, self.remedy)
    }
}

/// Adds the reasons why the source cannot be followed, and with `--reverse` why it cannot follow the grid.
pub(crate) async fn check(args: &Args, plan: &Plan, source: &mut Source, findings: &mut Findings) -> Result<(), Error> {
    let mut refuse = |object: &str, reason: &str, remedy: &str| {
        findings.refuse(format!("Following {object}"), reason.to_owned(), remedy.to_owned());
    };
    if source.major_version < OLDEST_VERSION {
        refuse("the source", &format!("it needs PostgreSQL {OLDEST_VERSION} or later"), "migrate without --follow");
        return Ok(());
    }
    let server = format!(
        "SELECT current_setting('wal_level') = 'logical' AND NOT pg_is_in_recovery(),
            current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots
                WHERE NOT starts_with(slot_name, '{OWN_OBJECT_PREFIX}')) >= {SLOTS_NEEDED},
            pg_has_role(datdba, 'USAGE') FROM pg_database WHERE datname = current_database()"
    );
    let session = &mut source.session;
    let [is_logical, has_slots, owns_database] = session.row(&server).await?;
    if is_logical != "t" {
        let remedy = "connect to the primary; run ALTER SYSTEM SET wal_level = logical there, and restart it";
        refuse("the source", "it is no primary with wal_level = logical", remedy);
    }
    if has_slots != "t" {
        refuse("with a slot", "two free replication slots are needed", "raise max_replication_slots, and restart");
    }
    if owns_database != "t" {
        refuse("to a cutover", "only the owner can close the database", "connect as its owner, or as a superuser");
    }
    let mut unmet = unpublishable_tables(session, false).await?;
    if !args.no_row_check {
        let is_read = |oid: &str| source.tables.iter().any(|table| table.oid == oid && !table.hides_rows);
        unmet.extend(violated_domains(plan, session, is_read).await?);
    }
    for table in unmet.iter().filter(|table| plan.creates(&table.oid)) {
        refuse(&table.object, &table.reason, &table.remedy);
    }
    for step in plan.steps.iter().filter(|step| step.kind == "TRIGGER" && step.sql.starts_with("ALTER TABLE ")) {
        if step.sql.contains(" ENABLE ALWAYS TRIGGER ") || step.sql.contains(" ENABLE REPLICA TRIGGER ") {
            let remedy = format!("pass {}, and enable it after the cutover", skip_option(&step.label));
            refuse(&step.label, "the trigger would fire for the changes that are applied", &remedy);
        }
    }
    if args.reverse {
        for unmet in unmet_for_way_back(session, |oid| plan.creates(oid)).await? {
            findings.refuse(format!("The way back for {}", unmet.object), unmet.reason, unmet.remedy);
        }
        findings.warnings.extend(encoding_warning(session).await?);
    }
    Ok(())
}

/// The tables that cannot be added to a publication, or whose updates would then fail.
pub(super) async fn unpublishable_tables(session: &mut Session, is_grid: bool) -> Result<Vec<Unmet>, Error> {
    // From version 18 on, PostgreSQL's identity must not contain a generated column that is not published.
    let tables = format!(
        "SELECT c.oid, name, relpersistence = 'u', is_full_usable, relreplident = 'f' AND is_full_usable
            OR EXISTS (SELECT FROM pg_index
                WHERE indrelid = c.oid AND indimmediate AND indisvalid
                AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
                AND NOT EXISTS (SELECT FROM pg_attribute
                    WHERE attrelid = c.oid AND attnum = ANY (indkey) AND attgenerated <> '')),
            pg_has_role(relowner, 'USAGE')
        FROM {RELATIONS} JOIN pg_class r ON r.oid = c.oid,
            LATERAL (SELECT {is_grid} OR current_setting('server_version_num')::int < 180000
                OR NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''))
                AS identity (is_full_usable)
        WHERE c.relkind = 'r' ORDER BY 2"
    );
    let mut unmet = Vec::new();
    for [oid, name, is_unlogged, is_full_usable, has_identity, is_owned] in session.rows_with_retries(&tables).await? {
        let (reason, remedy) = if is_unlogged == "t" && !is_grid {
            let remedy = format!("run ALTER TABLE {name} SET LOGGED, or leave the table out with --skip");
            ("the changes of an unlogged table are not in the WAL", remedy)
        } else if has_identity != "t" {
            let remedy = match is_full_usable.as_str() {
                "t" => format!("add a primary key, or run ALTER TABLE {name} REPLICA IDENTITY FULL"),
                _ => "give it a primary key without generated columns, and REPLICA IDENTITY DEFAULT".to_owned(),
            };
            ("it has no usable replica identity, so its updates and deletes would fail once it is published", remedy)
        } else if is_owned != "t" {
            ("only its owner can publish it", "connect as its owner, or as a superuser".to_owned())
        } else {
            continue;
        };
        unmet.push(Unmet { oid, object: name, reason: reason.to_owned(), remedy });
    }
    Ok(unmet)
}

/// PostgreSQL checks a domain only in the columns that an update assigns, but the follower writes whole rows.
async fn violated_domains(
    plan: &Plan,
    session: &mut Session,
    is_read: impl Fn(&str) -> bool,
) -> Result<Vec<Unmet>, Error> {
    let mut unmet = Vec::new();
    for [oid, object, label, constraint, query] in session.rows(UNVALIDATED_DOMAINS).await? {
        if plan.creates(&oid)
            && is_read(&oid)
            && !plan.skipped.contains(&label)
            && !session.with_default_search_path(async |session| session.query(&query).await).await?.is_empty()
        {
            let reason =
                format!("rows violate the NOT VALID constraint {constraint}, so no update of them could be applied");
            let remedy = format!("correct these rows; or pass {}, and add it after the cutover", skip_option(&label));
            unmet.push(Unmet { oid, object, reason, remedy });
        }
    }
    Ok(unmet)
}

/// The triggers and rules that would fire for the changes that are applied to this database.
pub(super) async fn firing_triggers(session: &mut Session) -> Result<Vec<Unmet>, Error> {
    let query = format!(
        "SELECT c.oid, name, kind, quote_ident(own_name) FROM {RELATIONS} JOIN (
            SELECT tgrelid, 'TRIGGER', tgname, tgenabled FROM pg_trigger
            UNION ALL SELECT ev_class, 'RULE', rulename, ev_enabled FROM pg_rewrite) AS t (id, kind, own_name, mode)
            ON id = c.oid
        WHERE relkind = 'r' AND mode IN ('A', 'R') ORDER BY 2, 4"
    );
    let unmet = |[oid, table, kind, name]: [String; 4]| Unmet {
        oid,
        object: format!("{kind} {name} of {table}"),
        reason: "it is enabled ALWAYS or for REPLICA, so it would fire for the changes that are applied".to_owned(),
        remedy: format!("run ALTER TABLE {table} ENABLE {kind} {name} on the server that they are applied to"),
    };
    Ok(session.rows_with_retries(&query).await?.into_iter().map(unmet).collect())
}

/// The reasons why PostgreSQL cannot take the changes of the tables with these OIDs.
async fn unmet_for_way_back(postgres: &mut Session, is_copied: impl Fn(&str) -> bool) -> Result<Vec<Unmet>, Error> {
    let mut unmet = firing_triggers(postgres).await?;
    unmet.retain(|trigger| is_copied(&trigger.oid));
    if postgres.row("SHOW is_superuser").await? != ["on"] {
        unmet.push(Unmet {
            oid: String::new(),
            object: "your role".to_owned(),
            reason: "--reverse writes to the closed source".to_owned(),
            remedy: "connect there as a superuser".to_owned(),
        });
    }
    Ok(unmet)
}

async fn encoding_warning(postgres: &mut Session) -> Result<Option<String>, Error> {
    let [encoding] = postgres.row("SHOW server_encoding").await?;
    let refused = match encoding.as_str() {
        "UTF8" => return Ok(None),
        "SQL_ASCII" => "text that fits a varchar(n) or char(n) in characters, but not in bytes",
        _ => "characters that this encoding lacks",
    };
    Ok(Some(format!(
        "PostgreSQL's database has the encoding {encoding}, and the grid's has UTF8. The grid accepts {refused}. Such \
         a row stops the way back until you correct it in the grid and pass --recopy."
    )))
}

/// Fails unless the copy can publish each of its tables, and PostgreSQL can apply an update to it.
pub(super) async fn try_way_back(migration: &Migration<'_>) -> Result<(), Error> {
    print_line("Trying the way back: one row of each table is written in the source, and rolled back");
    let (mut postgres, mut grid) = (reverse::connect(migration.from).await?, migration.connect_to_target().await?);
    let (in_postgres, in_grid) = tokio::try_join!(Catalog::read(&mut postgres), Catalog::read(&mut grid))?;
    let tables = Vec::from_iter(in_grid.pairs(&in_postgres).filter(|(table, _)| !table.is_sequence));
    let refusal = |cause: String| Error::Invalid(format!("the way back would fail. {cause}. Or omit --reverse"));
    let is_copied = |oid: &str| tables.iter().any(|(_, original)| original.is_some_and(|it| it.oid == oid));
    let unmet = unmet_for_way_back(&mut postgres, is_copied).await?;
    let mut causes = Vec::from_iter(unmet.iter().map(|unmet| format!("In PostgreSQL, {unmet}")));
    let unpublishable = unpublishable_tables(&mut grid, true).await?;
    let unpublishable = unpublishable.iter().filter(|unmet| tables.iter().any(|(table, _)| table.oid == unmet.oid));
    causes.extend(unpublishable.map(|unmet| format!("In the copy, {unmet}")));
    grid.close().await;
    if !causes.is_empty() {
        return Err(refusal(causes.join(". ")));
    }
    if let Some(warning) = encoding_warning(&mut postgres).await? {
        print_line(&format!("Warning: {warning}"));
    }
    postgres.query(APPLY_SETTINGS).await?;
    postgres.use_default_search_path().await?;
    for (table, original) in tables {
        postgres.query("BEGIN").await?;
        let tried = try_update(table, original, &mut postgres).await;
        postgres.query("ROLLBACK").await?;
        match tried.map_err(|error| if let Error::ChangeRefused { cause, .. } = error { *cause } else { error }) {
            // The row may be older than a NOT VALID constraint, and a table without a key has it twice.
            Err(error) if !error.code().is_some_and(|code| code.starts_with("23")) => {
                return Err(refusal(format!("An update of {} cannot be applied: {error}. Correct that", table.name)));
            }
            _ => {}
        }
    }
    postgres.close().await;
    Ok(())
}

/// Applies an update of the grid's `table` that changes nothing. Only a row that is not locked is taken.
async fn try_update(table: &StoredTable, original: Option<&StoredTable>, postgres: &mut Session) -> Result<(), Error> {
    let columns = table.published_columns();
    let batch = original.and_then(|original| Batch::new(original, &columns, table.identity().as_deref()));
    let batch = batch.ok_or_else(|| Error::Invalid("PostgreSQL lacks the table, or a column of it".to_owned()))?;
    // The prefix tells an empty text from NULL.
    let value = |name: &&str| {
        format!("CASE pg_catalog.num_nulls({0}) WHEN 0 THEN pg_catalog.concat('=', {0}) END", identifier(name))
    };
    let values = Vec::from_iter(columns.iter().map(value)).join(", ");
    let query = format!("SELECT {values} FROM ONLY {} LIMIT 1 FOR UPDATE SKIP LOCKED", batch.table());
    let cell = |text: &String| text.strip_prefix('=').map_or(Cell::Null, |text| Cell::Text(text.to_owned().into()));
    let row = postgres.query(&query).await?.pop().map(|row| row.iter().map(cell).collect());
    batch.try_update(row, postgres).await
}
