//! Runs pg_dump and pg_restore, and splits their SQL into the entries of the dump's table of contents.
//!
//! The dump goes through the custom format because only that records dependencies between the dumped entries.

use std::path::Path;
use std::process::Stdio;

use quorate_shell::splitter::{Piece, Splitter};
use quorate_shell::wire::Target;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::Args;
use crate::error::Error;
use crate::source::Source;

/// The first pg_restore that accepts `--file=-`.
const OLDEST_CLIENT: u32 = 12;

/// Begins the names of the publications and replication slots of migrations. They are no part of the schema.
pub(crate) const OWN_OBJECT_PREFIX: &str = "quorate_migrate_";

/// One object, or one property of an object, such as its comment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) id: u32,
    /// The OID in the source, if the object is a relation.
    pub(crate) relation: Option<String>,
    /// Such as `TABLE` or `FK CONSTRAINT`.
    pub(crate) kind: String,
    /// With its schema, and for constraints and the like with its table.
    pub(crate) name: String,
    pub(crate) dependencies: Vec<u32>,
    pub(crate) is_post_data: bool,
    pub(crate) statements: Vec<String>,
}

/// The schema at the source's snapshot, in restore order.
pub(crate) async fn read(args: &Args, from: &Target, source: &Source) -> Result<Vec<Entry>, Error> {
    let needed = source.major_version.max(OLDEST_CLIENT);
    let remedy = format!("install the client programs of PostgreSQL {needed} or later, or pass --pg-dump PATH");
    let pg_restore = args.pg_dump.with_file_name("pg_restore");
    for program in [&args.pg_dump, &pg_restore] {
        let output = run(Command::new(program).arg("--version"), &[]).await;
        let output = output.map_err(|error| Error::Invalid(format!("{error}; {remedy}")))?;
        let version = String::from_utf8_lossy(&output);
        if major_version(&version).is_none_or(|major| major < needed) {
            return Err(Error::Invalid(format!("{} is too old; {remedy}", version.trim())));
        }
    }

    let mut connection = from.clone();
    if !source.has_standard_strings {
        connection.options.get_or_insert_default().push_str(" -c standard_conforming_strings=on");
    }
    let mut pg_dump = Command::new(&args.pg_dump);
    // These two would redirect pg_dump to another server.
    pg_dump.env_remove("PGSERVICE").env_remove("PGHOSTADDR").env_remove("PGPASSWORD");
    pg_dump.envs(connection.libpq_environment(source.session.server()));
    // Unlike --schema-only, the sections include the refresh of materialized views.
    pg_dump.args(["--format=custom", "--section=pre-data", "--section=post-data", "--no-blobs", "--no-password"]);
    let archive = run(pg_dump.args(["--encoding=UTF8", "--snapshot", &source.snapshot]), &[]).await?;

    let mut entries = Vec::<Entry>::new();
    for section in ["pre-data", "post-data"] {
        let mut command = Command::new(&pg_restore);
        command.args(["--file=-", "--verbose", "--create", "--no-tablespaces", "--section", section]);
        command.args(args.no_owner.then_some("--no-owner")).args(args.no_privileges.then_some("--no-privileges"));
        let script = String::from_utf8(run(&mut command, &archive).await?)
            .map_err(|_| Error::Invalid("the source's schema is not valid UTF-8".to_owned()))?;
        // The database's own entries appear in both sections.
        let ids = std::collections::BTreeSet::from_iter(entries.iter().map(|entry| entry.id));
        let new = parse(&script).into_iter().filter(|entry| !ids.contains(&entry.id));
        entries.extend(new.map(|entry| Entry { is_post_data: section == "post-data", ..entry }));
    }
    entries.retain(|entry| !(entry.kind.starts_with("PUBLICATION") && entry.name.contains(OWN_OBJECT_PREFIX)));
    // Otherwise an unknown output format would pass for an empty database.
    let dumped = std::collections::BTreeSet::from_iter(entries.iter().filter_map(|entry| entry.relation.as_ref()));
    match source.tables.iter().find(|table| !dumped.contains(&table.oid)) {
        Some(table) => Err(Error::Invalid(format!("the output of pg_dump lacks the table {}", table.name))),
        None => Ok(entries),
    }
}

/// Reads `pg_dump (PostgreSQL) 15.4 (Debian 15.4-1)` or `pg_dump (PostgreSQL) 18beta1`.
fn major_version(output: &str) -> Option<u32> {
    output.split(|letter: char| !letter.is_ascii_digit()).find(|digits| !digits.is_empty())?.parse().ok()
}

/// Runs a program to its end, and returns its standard output.
async fn run(command: &mut Command, input: &[u8]) -> Result<Vec<u8>, Error> {
    let program = Path::new(command.as_std().get_program()).display().to_string();
    let failed = |error: std::io::Error| Error::Invalid(format!("cannot run {program}: {error}"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(failed)?;
    let stdin = child.stdin.take();
    let feed = async {
        if let Some(mut stdin) = stdin {
            // The exit status reports a program that stopped reading.
            let _ = stdin.write_all(input).await;
        }
    };
    let output = tokio::join!(feed, child.wait_with_output()).1.map_err(failed)?;
    if !output.status.success() {
        return Err(Error::Invalid(format!("{program} failed: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(output.stdout)
}

/// Splits the output of `pg_restore --verbose`. Session settings and psql commands are dropped.
pub(crate) fn parse(script: &str) -> Vec<Entry> {
    let (mut entries, mut splitter) = (Vec::<Entry>::new(), Splitter::default());
    for line in script.split_inclusive('\n') {
        // Only a comment between statements is a header; the body of a function may look like one.
        if let Some(comment) = line.strip_prefix("--").filter(|_| splitter.is_empty()) {
            read_header(comment.trim_start().trim_end_matches('\n'), &mut entries);
            continue;
        }
        for piece in splitter.push(line) {
            match (piece, entries.last_mut()) {
                (Piece::Statement(sql), _) if sql.starts_with("SET ") || sql.starts_with(SET_SEARCH_PATH) => {}
                (Piece::Statement(sql), Some(entry)) => entry.statements.push(sql),
                _ => {}
            }
        }
    }
    entries
}

const SET_SEARCH_PATH: &str = "SELECT pg_catalog.set_config('search_path', '', false)";

fn read_header(comment: &str, entries: &mut Vec<Entry>) -> Option<()> {
    if let Some(rest) = comment.strip_prefix("TOC entry ") {
        let relation = rest.split_once(" (class 1259 OID ").map(|(_, oid)| oid.trim_end_matches(')').to_owned());
        entries.push(Entry { id: rest.split(' ').next()?.parse().ok()?, relation, ..Entry::default() });
    } else if let Some(ids) = comment.strip_prefix("Dependencies: ") {
        entries.last_mut()?.dependencies = ids.split(' ').filter_map(|id| id.parse().ok()).collect();
    } else {
        let (rest, _owner) = comment.strip_prefix("Name: ")?.rsplit_once("; Owner:")?;
        let (rest, schema) = rest.rsplit_once("; Schema: ")?;
        let (name, kind) = rest.rsplit_once("; Type: ")?;
        let entry = entries.last_mut()?;
        kind.clone_into(&mut entry.kind);
        entry.name = if schema == "-" { name.to_owned() } else { format!("{schema}.{name}") };
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_stay_whole_even_if_they_look_like_headers() {
        let quoted = "CREATE FUNCTION s.f() AS $$\r\n-- TOC entry 9 (class 0 OID 0)\nSET a = 1;\nEND;\n$$;";
        let atomic = "CREATE FUNCTION s.g()\n BEGIN ATOMIC\nSELECT 1;\nSELECT 2;\nEND;";
        let script = format!(
            "\\restrict key\nSET row_security = off;\n--\n-- TOC entry 7 (class 1255 OID 70)\n-- Dependencies: 3 4\n\
             -- Name: f(); Type: FUNCTION; Schema: s; Owner: \n--\n\n{quoted}\n\nSET default_tablespace = '';\n\
             -- TOC entry 8 (class 1259 OID 80)\n-- Name: a; Type: b; Type: TABLE; Schema: -; Owner: o\n\
             {atomic}\n\nALTER FUNCTION s.g() OWNER TO o;\n"
        );
        let [first, second] = <[Entry; 2]>::try_from(parse(&script)).unwrap();
        assert_eq!((first.id, &*first.name, &*first.dependencies, first.relation), (7, "s.f()", &[3, 4][..], None));
        assert_eq!(first.statements, [quoted]);
        assert_eq!((&*second.kind, &*second.name, second.relation.as_deref()), ("TABLE", "a; Type: b", Some("80")));
        assert_eq!(second.statements, [atomic, "ALTER FUNCTION s.g() OWNER TO o;"]);
    }

    #[test]
    fn versions_are_read_from_any_build() {
        let outputs = ["pg_dump (PostgreSQL) 15.4 (Debian 15.4-1)", "pg_dump (PostgreSQL) 18beta1", "none"];
        assert_eq!(outputs.map(major_version), [Some(15), Some(18), None]);
    }
}
