//! Runs the golden scripts of `sql/testscripts` on a real instance, and compares with the output that they record for
//! the in-memory database. `sql/tests/scripts.rs` describes the commands.
//!
//! Each script gets its own grid, because roles belong to the grid. `QUORATE_SCRIPT=testscripts/schema` limits the run
//! to one folder or file. A script ends at its first command in [`MEMORY_ONLY`]. These blocks run without a comparison:
//!
//! - those with `lose` or a tagged `bind`, which need the session's internals;
//! - those with `EXPLAIN`, because an instance samples tables in the background, so its plans depend on timing;
//! - those in `tests/golden_differences.txt`, which gives a reason for each.

use std::collections::HashMap;
use std::error::Error;
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use futures::StreamExt as _;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::{ErrorFields, Message};
use postgres_protocol::message::frontend;
use quorate_tests::grid::{Grid, Options, SETTLE};
use tokio_postgres::fallible_iterator::FallibleIterator as _;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Commands that change the in-memory database or its sessions for the rest of a script, as no client can.
const MEMORY_ONLY: [&str; 7] = ["as", "cancelled", "collation", "icu_locale", "placement", "secure", "stemmers"];
/// In the output of a block, exempts it from the comparison.
const SKIPPED: &str = "(skipped)";

/// A session, which renders the server's messages as the in-memory runner does.
struct Client {
    stream: TcpStream,
    input: BytesMut,
    output: BytesMut,
    status: u8,
    copy_data: Vec<String>,
    copy_fails: bool,
}

fn fields(mut fields: ErrorFields<'_>) -> Result<HashMap<u8, String>> {
    let mut found = HashMap::new();
    while let Some(field) = fields.next()? {
        found.insert(field.type_(), String::from_utf8_lossy(field.value_bytes()).into_owned());
    }
    Ok(found)
}

impl Client {
    fn connect(port: u16) -> Result<Client> {
        let (stream, input, mut output) = (TcpStream::connect(("127.0.0.1", port))?, BytesMut::new(), BytesMut::new());
        stream.set_read_timeout(Some(SETTLE))?;
        let parameters = [("user", "ann"), ("database", "test"), ("application_name", "scripts")];
        frontend::startup_message(parameters, &mut output)?;
        let mut client = Client { stream, input, output, status: 0, copy_data: Vec::new(), copy_fails: false };
        client.exchange()?;
        Ok(client)
    }

    fn receive(&mut self) -> Result<Message> {
        self.stream.write_all(&self.output.split())?;
        loop {
            if let Some(message) = Message::parse(&mut self.input)? {
                return Ok(message);
            }
            let mut buffer = [0; 8192];
            match self.stream.read(&mut buffer)? {
                0 => return Err("the server closed the connection".into()),
                length => self.input.extend_from_slice(&buffer[..length]),
            }
        }
    }

    /// Sends the queued messages, and renders the responses up to ReadyForQuery.
    fn exchange(&mut self) -> Result<String> {
        let (mut notices, mut out, mut parameters) = (String::new(), String::new(), String::new());
        loop {
            match self.receive()? {
                Message::RowDescription(body) => {
                    let names: Vec<_> = body.fields().map(|field| Ok(field.name())).collect()?;
                    writeln!(out, "{}", names.join(" | "))?;
                }
                Message::DataRow(row) => {
                    let text = |range| String::from_utf8_lossy(&row.buffer()[range]);
                    let values: Vec<_> = row.ranges().map(|range| Ok(range.map_or("∅".into(), text))).collect()?;
                    writeln!(out, "{}", values.join(" | "))?;
                }
                Message::CommandComplete(body) => writeln!(out, "→ {}", body.tag()?)?,
                Message::EmptyQueryResponse => writeln!(out, "→ empty")?,
                Message::CopyData(body) => out += &String::from_utf8_lossy(body.data()),
                Message::CopyInResponse(_) => {
                    for piece in std::mem::take(&mut self.copy_data) {
                        frontend::CopyData::new(piece.as_bytes())?.write(&mut self.output);
                    }
                    if std::mem::take(&mut self.copy_fails) {
                        frontend::copy_fail("the script gave up", &mut self.output)?;
                    } else {
                        frontend::copy_done(&mut self.output);
                    }
                }
                Message::ErrorResponse(body) => {
                    let error = fields(body.fields())?;
                    let position = error.get(&b'P').map(|at| format!(" (at {at})")).unwrap_or_default();
                    writeln!(out, "error {}: {}{position}", error[&b'C'], error[&b'M'])?;
                    for (letter, name) in [(b'D', "detail"), (b'H', "hint"), (b'W', "context")] {
                        error.get(&letter).map(|text| writeln!(out, "  {name}: {text}")).transpose()?;
                    }
                }
                Message::NoticeResponse(body) => {
                    let notice = fields(body.fields())?;
                    writeln!(notices, "{} {}: {}", notice[&b'S'], notice[&b'C'], notice[&b'M'])?;
                }
                Message::ParameterStatus(body) => {
                    writeln!(parameters, "ParameterStatus {} = {}", body.name()?, body.value()?)?;
                }
                Message::ReadyForQuery(body) => {
                    self.status = body.status();
                    return Ok(notices + &out + &parameters);
                }
                _ => {}
            }
        }
    }

    fn execute(&mut self, values: &[String]) -> Result<String> {
        let encode = |value: &String, buffer: &mut BytesMut| {
            if value == "NULL" {
                return Ok(IsNull::Yes);
            }
            buffer.extend_from_slice(value.as_bytes());
            Ok(IsNull::No)
        };
        frontend::bind("", "script", [], values, encode, [], &mut self.output).map_err(|_| "too many values")?;
        frontend::describe(b'P', "", &mut self.output)?;
        frontend::execute("", 0, &mut self.output)?;
        frontend::sync(&mut self.output);
        self.exchange()
    }
}

struct Runner {
    port: u16,
    clients: HashMap<Option<String>, Client>,
    has_ended: bool,
}

impl goldenscript::Runner for Runner {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, context: &goldenscript::Context) -> Result<String> {
        self.has_ended |= MEMORY_ONLY.contains(&&*command.name);
        if self.has_ended || command.name == "lose" {
            return Ok(SKIPPED.to_owned());
        }
        if command.name == "gateway" || !self.clients.contains_key(&context.prefix) {
            self.clients.insert(context.prefix.clone(), Client::connect(self.port)?);
        }
        let client = self.clients.get_mut(&context.prefix).unwrap();
        let mut parser = command.consume_args();
        let arguments = Vec::from_iter(std::iter::from_fn(|| parser.next_pos().map(str::to_owned)));
        match (&*command.name, client.status) {
            ("gateway" | "sync", _) => {}
            ("data", _) => client.copy_data = arguments,
            ("fail", _) => client.copy_fails = true,
            ("status", b'I') => return Ok("idle".to_owned()),
            ("status", b'T') => return Ok("in a block".to_owned()),
            ("status", _) => return Ok("in a failed block".to_owned()),
            ("bind", _) => {
                frontend::close(b'S', "script", &mut client.output)?;
                frontend::parse("script", &arguments[0], [], &mut client.output)?;
                let out = client.execute(&arguments[1..])?;
                return Ok(if context.tags.is_empty() { out } else { SKIPPED.to_owned() });
            }
            ("rebind", _) => return client.execute(&arguments),
            (sql, _) => {
                frontend::query(sql, &mut client.output)?;
                let out = client.exchange()?;
                return Ok(if sql.to_uppercase().contains("EXPLAIN ") { SKIPPED.to_owned() } else { out });
            }
        }
        Ok(String::new())
    }
}

/// Returns the script with the output of a new instance.
async fn run_on_instance(path: &Path) -> String {
    let script = std::fs::read_to_string(path).unwrap();
    // The scripts name epochs by number, so there must be no periodic ones.
    let config = "epoch_interval = '8760h'".to_owned();
    let mut grid =
        Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, config, ..Options::default() }).await;
    grid.admin().must("dbCreate test --replica-sets 3 --wait").await;
    grid.admin().must("dbOpen test --wait").await;
    let mut runner = Runner { port: grid.instance(1).sql_port, clients: HashMap::new(), has_ended: false };
    let output = tokio::task::spawn_blocking(move || goldenscript::generate(&mut runner, &script)).await.unwrap();
    let output = output.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    grid.finish().await;
    output
}

/// The lines of a block, without what differs by design. An instance names the other party of a serialization conflict,
/// may describe a result's columns before the statement fails, and returns unordered rows as its replica sets respond.
fn comparable(block: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = Vec::new();
    for line in block.lines() {
        let is_error = |line: &str| line.starts_with("error ") || line.contains(": error ");
        if is_error(line) {
            lines.pop_if(|last| !is_error(last) && !["→", "  ", "---"].iter().any(|mark| last.contains(mark)));
        }
        let end = ["error 40001", "detail: TT005"].iter().find_map(|start| Some(line.find(start)? + start.len()));
        lines.push(&line[..end.unwrap_or(line.len())]);
    }
    if !block.to_uppercase().contains("ORDER BY") {
        // A result's rows lie between two command tags.
        let output = lines.iter().position(|line| *line == "---").unwrap_or(0);
        lines[output..].split_mut(|line| line.contains('→')).for_each(<[&str]>::sort_unstable);
    }
    lines
}

fn find_scripts(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| find_scripts(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn an_instance_gives_the_recorded_output() {
        let selected = std::env::var("QUORATE_SCRIPT").ok();
        let mut paths = find_scripts(&Path::new("../sql").join(selected.as_deref().unwrap_or("testscripts")));
        paths.sort();
        let list = std::fs::read_to_string("golden_differences.txt").unwrap();
        let mut unused: Vec<_> =
            list.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": ")).collect();
        let (mut report, mut compared, mut blocks) = (String::new(), 0, 0);
        // Most of a script's time goes to waiting for its grid.
        let mut runs = futures::stream::iter(&paths).map(|path| run_on_instance(path)).buffered(4);
        for path in &paths {
            let (recorded, actual) = (std::fs::read_to_string(path).unwrap(), runs.next().await.unwrap());
            // No block's output has an empty line, so the two texts split alike.
            for (recorded, actual) in recorded.split("\n\n").zip(actual.split("\n\n")) {
                blocks += 1;
                let entry = unused.iter().position(|(name, start)| path.ends_with(name) && recorded.starts_with(start));
                if entry.map(|at| unused.remove(at)).is_some() || actual.contains(SKIPPED) {
                    continue;
                }
                compared += 1;
                let (expected, found) = (comparable(recorded), comparable(actual));
                if let Some(at) = (0..expected.len().max(found.len())).find(|&at| expected.get(at) != found.get(at)) {
                    let excerpt = |lines: &[&str]| lines[at..lines.len().min(at + 3)].join("\n    ");
                    writeln!(report, "{}: {}", path.display(), expected[0]).unwrap();
                    writeln!(report, "  recorded:\n    {}\n  instance:\n    {}", excerpt(&expected), excerpt(&found))
                        .unwrap();
                }
            }
        }
        println!("{compared} of {blocks} blocks in {} scripts were compared", paths.len());
        assert!(report.is_empty(), "{report}");
        if selected.is_none() {
            assert!(unused.is_empty(), "these listed blocks do not exist: {unused:?}");
            assert!(compared >= 900 && compared * 5 >= blocks * 4, "too few blocks were compared");
        }
    }
}
