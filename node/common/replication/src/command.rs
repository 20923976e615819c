//! The commands of a replication connection, in the syntax of PostgreSQL 15 and in the older one.

use crate::Lsn;

/// The options of an output plugin: names with optional values.
pub type Options = Vec<(String, Option<String>)>;

/// The use of the snapshot at which a new slot starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotUse {
    /// Other sessions can import it until this one runs its next command.
    Export,
    /// The open transaction reads at it.
    Use,
    /// None.
    Nothing,
}

/// A replication command.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are the command's arguments")]
pub enum Command {
    /// `IDENTIFY_SYSTEM`
    IdentifySystem,
    /// `CREATE_REPLICATION_SLOT`
    CreateSlot { name: String, plugin: String, is_temporary: bool, snapshot: SnapshotUse },
    /// `DROP_REPLICATION_SLOT`
    DropSlot { name: String, waits: bool },
    /// `START_REPLICATION`
    Start { slot: String, position: Lsn, options: Options },
}

/// The reason why a replication command cannot be run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The command is malformed.
    #[error("syntax error in replication command: expected {expected}, found {found}")]
    Syntax {
        /// The valid continuations.
        expected: &'static str,
        /// The token, in quotes, or the end.
        found: String,
    },
    /// PostgreSQL has this feature, and Quorate does not.
    #[error("{0} is not supported")]
    Unsupported(&'static str),
}

const PHYSICAL: CommandError = CommandError::Unsupported("physical replication");
const TWO_PHASE: CommandError = CommandError::Unsupported("decoding prepared transactions (two_phase)");
/// Longer tokens are cut in error messages.
const SHOWN_CHARACTERS_MAX: usize = 80;

#[derive(Clone, Copy)]
struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    /// The next token with its quotes; empty at the end. A quote that is never closed is a token of its own.
    fn peek(self) -> &'a str {
        let text = self.0.trim_start();
        let is_word = |character: char| character.is_alphanumeric() || "_$/".contains(character);
        let length = match text.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let mut end = 0;
                while text[end..].starts_with(quote) {
                    let Some(inner) = text[end + 1..].find(quote) else { return &text[..1] };
                    end += inner + 2;
                }
                end
            }
            Some(first) if !is_word(first) => first.len_utf8(),
            _ => text.find(|character| !is_word(character)).unwrap_or(text.len()),
        };
        &text[..length]
    }

    fn advance(&mut self) {
        self.0 = &self.0.trim_start()[self.peek().len()..];
    }

    fn accept(&mut self, word: &str) -> bool {
        let is_next = self.peek().eq_ignore_ascii_case(word);
        if is_next {
            self.advance();
        }
        is_next
    }

    fn unexpected(self, expected: &'static str) -> CommandError {
        let found = match self.peek() {
            "" => "the end of the command".to_owned(),
            token => format!("{:?}", String::from_iter(token.chars().take(SHOWN_CHARACTERS_MAX))),
        };
        CommandError::Syntax { expected, found }
    }

    fn expect(&mut self, word: &'static str) -> Result<(), CommandError> {
        if self.accept(word) { Ok(()) } else { Err(self.unexpected(word)) }
    }

    /// The next token if it is a word, or in these quotes.
    fn text(&mut self, quote: &str) -> Option<String> {
        let token = self.peek();
        let text = match token.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote)) {
            Some(inner) => inner.replace(&quote.repeat(2), quote),
            None if token.starts_with(|first: char| first.is_alphanumeric() || first == '_') => token.to_lowercase(),
            None => return None,
        };
        self.advance();
        Some(text)
    }

    fn name(&mut self, expected: &'static str) -> Result<String, CommandError> {
        self.text("\"").ok_or_else(|| self.unexpected(expected))
    }

    /// An optional list in parentheses.
    fn options(&mut self) -> Result<Options, CommandError> {
        let mut options = Vec::new();
        if !self.accept("(") {
            return Ok(options);
        }
        loop {
            options.push((self.name("the name of an option")?, self.text("'")));
            if !self.accept(",") {
                return self.expect(")").map(|()| options);
            }
        }
    }

    fn create_slot(&mut self) -> Result<Command, CommandError> {
        let (name, is_temporary) = (self.name("a slot name")?, self.accept("TEMPORARY"));
        if self.accept("PHYSICAL") {
            return Err(PHYSICAL);
        }
        self.expect("LOGICAL")?;
        let (plugin, mut snapshot) = (self.name("the name of an output plugin")?, SnapshotUse::Export);
        let older = [
            ("EXPORT_SNAPSHOT", "snapshot", "export"),
            ("NOEXPORT_SNAPSHOT", "snapshot", "nothing"),
            ("USE_SNAPSHOT", "snapshot", "use"),
            ("TWO_PHASE", "two_phase", "true"),
        ];
        let mut options = self.options()?;
        while let Some((_, name, value)) = older.into_iter().find(|(word, ..)| self.accept(word)) {
            options.push((name.to_owned(), Some(value.to_owned())));
        }
        for (name, value) in options {
            snapshot = match (name.as_str(), value.as_deref()) {
                ("snapshot", Some("export")) => SnapshotUse::Export,
                ("snapshot", Some("use")) => SnapshotUse::Use,
                ("snapshot", Some("nothing")) => SnapshotUse::Nothing,
                // Every slot survives a failover.
                ("failover", _) | ("two_phase", Some("false" | "off" | "0")) => snapshot,
                ("two_phase", _) => return Err(TWO_PHASE),
                _ => return Err(Tokens(&name).unexpected("FAILOVER, or SNAPSHOT with 'export', 'use' or 'nothing'")),
            };
        }
        Ok(Command::CreateSlot { name, plugin, is_temporary, snapshot })
    }

    fn start(&mut self) -> Result<Command, CommandError> {
        let slot = self.accept("SLOT").then(|| self.name("a slot name")).transpose()?;
        if self.accept("PHYSICAL") || Lsn::parse(self.peek()).is_ok() {
            return Err(PHYSICAL);
        }
        let slot = slot.ok_or_else(|| self.unexpected("SLOT"))?;
        self.expect("LOGICAL")?;
        let position = Lsn::parse(self.peek()).map_err(|_| self.unexpected("a position such as 0/0"))?;
        self.advance();
        Ok(Command::Start { slot, position, options: self.options()? })
    }
}

impl Command {
    /// Reads the text of a query. `None` if it is no replication command, and so may be SQL.
    pub fn parse(text: &str) -> Result<Option<Command>, CommandError> {
        let mut tokens = Tokens(text);
        let command = if tokens.accept("IDENTIFY_SYSTEM") {
            Command::IdentifySystem
        } else if tokens.accept("CREATE_REPLICATION_SLOT") {
            tokens.create_slot()?
        } else if tokens.accept("DROP_REPLICATION_SLOT") {
            Command::DropSlot { name: tokens.name("a slot name")?, waits: tokens.accept("WAIT") }
        } else if tokens.accept("START_REPLICATION") {
            tokens.start()?
        } else if tokens.accept("ALTER_REPLICATION_SLOT") {
            return Err(CommandError::Unsupported("ALTER_REPLICATION_SLOT"));
        } else {
            let physical = ["BASE_BACKUP", "READ_REPLICATION_SLOT", "TIMELINE_HISTORY", "UPLOAD_MANIFEST"];
            return if physical.iter().any(|word| tokens.accept(word)) { Err(PHYSICAL) } else { Ok(None) };
        };
        tokens.accept(";");
        if tokens.peek().is_empty() { Ok(Some(command)) } else { Err(tokens.unexpected("the end of the command")) }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const START: &str = r#"START_REPLICATION SLOT "s""1" LOGICAL 1/A (proto_version '3', "Names" '"p",''q''r', x);"#;

    #[test]
    fn both_syntaxes_are_read() {
        let create = |is_temporary, snapshot| {
            Ok(Some(Command::CreateSlot { name: "s".into(), plugin: "pgoutput".into(), is_temporary, snapshot }))
        };
        let parse = |rest| Command::parse(&format!("CREATE_REPLICATION_SLOT {rest}"));
        assert_eq!(parse(r#""s" LOGICAL "pgoutput""#), create(false, SnapshotUse::Export));
        assert_eq!(parse("S TEMPORARY LOGICAL pgoutput USE_SNAPSHOT"), create(true, SnapshotUse::Use));
        assert_eq!(parse("s LOGICAL pgoutput ( SNAPSHOT 'nothing', FAILOVER)"), create(false, SnapshotUse::Nothing));
        let options = [("proto_version", Some("3")), ("Names", Some("\"p\",'q'r")), ("x", None)];
        let options = options.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).into();
        let start = Command::Start { slot: "s\"1".into(), position: Lsn(0x1_0000_000A), options };
        assert_eq!(Command::parse(START), Ok(Some(start)));
        assert_eq!(Command::parse("SELECT 'IDENTIFY_SYSTEM"), Ok(None));
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, message) in [
            ("START_REPLICATION 0/0", "physical replication is not supported"),
            ("CREATE_REPLICATION_SLOT s LOGICAL pgoutput TWO_PHASE", "(two_phase) is not supported"),
            ("START_REPLICATION SLOT s LOGICAL 0", "expected a position such as 0/0, found \"0\""),
            ("START_REPLICATION SLOT s LOGICAL 0/0 (a 'b", "expected ), found \"'\""),
            ("DROP_REPLICATION_SLOT", "expected a slot name, found the end of the command"),
        ] {
            let error = Command::parse(text).unwrap_err().to_string();
            assert!(error.ends_with(message), "{error}");
        }
    }

    #[test]
    fn corrupt_commands_cause_no_panic() {
        let (mut random, mut refused) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..5000 {
            let mut text = Vec::from_iter(START.chars().take(random.random_range(20..200)));
            for _ in 0..3 {
                let at = random.random_range(18..text.len());
                text[at] = ['"', '\'', '(', ')', ',', ' ', 'ä', '€', ';'][random.random_range(0..9)];
            }
            refused += usize::from(Command::parse(&String::from_iter(text)).is_err());
        }
        assert!(refused > 1000);
    }
}
