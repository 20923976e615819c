//! Compiled patterns: each thread's cache of them, the choice of their syntax, and searches.

use std::cell::RefCell;

use quorate_sql_types::corrections::Correction;

use super::dfa::{Dfa, Scanner};
use super::nfa::Nfa;
use super::options::Options;
use super::search::{Match, Search};
use super::{rust, syntax};
use crate::cancel::check_interrupt;
use crate::databases::Ctype;
use crate::error::{Error, SqlState};

type Result<T> = std::result::Result<T, Error>;

const CACHED_PATTERNS_MAX: usize = 16;
/// The limit for the NFA states of a thread's patterns, apart from the one in use.
const CACHED_STATES_MAX: usize = 100_000;

/// A search of the `regex` crate cannot be interrupted, so a long one hands the thread's other tasks to another thread.
/// The first number is the threshold for the product of the lengths of text and pattern. The second is the minimum
/// length that is assumed for a pattern.
const LONG_SEARCH: (usize, usize) = (1 << 20, 64);
/// The length that a pattern with counted repetitions is taken to have.
const COUNTED_LENGTH: usize = 1 << 10;

/// Both compilers recurse, to at most 250 levels of nesting. This much stack is enough for one level.
const STACK_PER_LEVEL: usize = 32 << 10;
const LEVELS_MAX: usize = 256;

/// The syntaxes that the active semantics accept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntaxes {
    Rust,
    Postgres,
    Both,
}

impl Syntaxes {
    fn active() -> Syntaxes {
        if Correction::RustPatterns.is_active() {
            Syntaxes::Both
        } else if uses_old_semantics() {
            Syntaxes::Rust
        } else {
            Syntaxes::Postgres
        }
    }
}

enum Compiled {
    Postgres(Box<(Nfa, Dfa)>),
    Rust(regex::Regex),
}

impl Compiled {
    fn new(syntaxes: Syntaxes, ctype: Ctype, pattern: &str, flags: &str) -> Result<Compiled> {
        let in_rust = |pattern| rust::compile(ctype, pattern, flags).map(Compiled::Rust);
        match (syntaxes, rust::without_prefix(pattern, flags)) {
            (Syntaxes::Rust, _) => in_rust(pattern),
            (Syntaxes::Both, Some(body)) => in_rust(body),
            _ => match compile(ctype, pattern, flags) {
                Ok(nfa) => {
                    let dfa = Dfa::new(&nfa);
                    Ok(Compiled::Postgres(Box::new((nfa, dfa))))
                }
                // Rust would take a misspelled `[:digits:]` for a set of letters. `[:^digit:]` is its negated class.
                Err(error) if error.message.ends_with(syntax::BAD_CLASS) && !pattern.contains("[:^") => Err(error),
                Err(error) if syntaxes == Syntaxes::Both && error.code == SqlState::INVALID_REGULAR_EXPRESSION => {
                    in_rust(pattern).or(Err(error))
                }
                Err(error) => Err(error),
            },
        }
    }
}

struct Entry {
    syntaxes: Syntaxes,
    pattern: String,
    flags: String,
    ctype: Ctype,
    compiled: Compiled,
}

/// Runs `compile` with enough stack for the pattern, however little the caller has left.
pub(super) fn with_stack_for<T>(pattern: &str, compile: impl FnOnce() -> T) -> T {
    let levels = pattern.matches(['(', '*', '+', '?', '{']).take(LEVELS_MAX).count();
    let bytes = (levels + 4) * STACK_PER_LEVEL;
    stacker::maybe_grow(bytes, bytes, compile)
}

/// Compiles a pattern in PostgreSQL's syntax.
pub(super) fn compile(ctype: Ctype, pattern: &str, flags: &str) -> Result<Nfa> {
    let (options, body) = Options::read(pattern, flags)?;
    with_stack_for(body, || Nfa::new(syntax::parse(body, options, ctype)?, ctype, options.ignores_case))
}

/// Whether an index or constraint from before the correction is being evaluated.
pub(super) fn uses_old_semantics() -> bool {
    !Correction::RegularExpressions.is_active()
}

/// A pattern applied to a text.
pub(super) struct Matcher<'a> {
    text: &'a str,
    engine: Engine<'a>,
    /// The byte at which the next search begins; `None` after the last match.
    position: Option<usize>,
}

enum Engine<'a> {
    Postgres(Search<'a>),
    Rust(&'a regex::Regex),
}

impl Matcher<'_> {
    pub fn is_rust(&self) -> bool {
        matches!(self.engine, Engine::Rust(_))
    }

    pub fn is_match(&mut self) -> Result<bool> {
        match &mut self.engine {
            Engine::Postgres(search) => search.is_match(),
            Engine::Rust(regex) => Ok(regex.is_match(self.text)),
        }
    }

    /// Makes the next search begin after this many characters of the text.
    pub fn skip(&mut self, characters: usize) {
        self.position = self.text.char_indices().map(|(at, _)| at).chain([self.text.len()]).nth(characters);
    }

    /// The next match. An empty one may directly follow one that is not empty.
    pub fn next_match(&mut self, wants_groups: bool) -> Result<Option<Match>> {
        let Some(from) = self.position else { return Ok(None) };
        let found = match &mut self.engine {
            Engine::Postgres(search) => search.find(from, wants_groups)?,
            Engine::Rust(regex) => check_interrupt().map(|()| rust::find(regex, self.text, from))?,
        };
        self.position = found.as_ref().and_then(|Match { whole, .. }| match whole.is_empty() {
            true => self.text[whole.end..].chars().next().map(|c| whole.end + c.len_utf8()),
            false => Some(whole.end),
        });
        Ok(found)
    }
}

/// Calls `search` with a matcher for the pattern and text. It must not use another pattern meanwhile.
pub(super) fn with_matcher<T>(
    ctype: Ctype,
    text: &str,
    pattern: &str,
    flags: &str,
    search: impl FnOnce(&mut Matcher<'_>) -> Result<T>,
) -> Result<T> {
    thread_local! {
        /// The most recently used entry comes first.
        static CACHE: RefCell<Vec<Entry>> = const { RefCell::new(Vec::new()) };
    }
    CACHE.with_borrow_mut(|cache| {
        let result = match lookup(cache, ctype, pattern, flags)? {
            Compiled::Postgres(compiled) => {
                let engine = Engine::Postgres(Search::new(Scanner::new(&compiled.0, &mut compiled.1, text)?));
                search(&mut Matcher { text, engine, position: Some(0) })
            }
            Compiled::Rust(regex) => {
                let run = || search(&mut Matcher { text, engine: Engine::Rust(regex), position: Some(0) });
                let least = if pattern.contains('{') { COUNTED_LENGTH } else { LONG_SEARCH.1 };
                let steps = text.len().saturating_mul(pattern.len().max(least));
                if steps < LONG_SEARCH.0 { run() } else { quorate_budget::run_blocking(run) }
            }
        };
        check_interrupt().and(result)
    })
}

fn lookup<'a>(cache: &'a mut Vec<Entry>, ctype: Ctype, pattern: &str, flags: &str) -> Result<&'a mut Compiled> {
    let syntaxes = Syntaxes::active();
    let position = cache.iter().position(|entry| {
        (&*entry.pattern, &*entry.flags, entry.ctype) == (pattern, flags, ctype) && entry.syntaxes == syntaxes
    });
    if let Some(position) = position {
        cache[..=position].rotate_right(1);
    } else {
        let compiled = Compiled::new(syntaxes, ctype, pattern, flags)?;
        let mut states = 0;
        cache.truncate(CACHED_PATTERNS_MAX - 1);
        cache.retain(|entry| {
            if let Compiled::Postgres(compiled) = &entry.compiled {
                states += compiled.0.states;
            }
            states <= CACHED_STATES_MAX
        });
        cache.insert(0, Entry { syntaxes, pattern: pattern.to_owned(), flags: flags.to_owned(), ctype, compiled });
    }
    Ok(&mut cache[0].compiled)
}
