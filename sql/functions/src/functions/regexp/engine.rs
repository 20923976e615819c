//! Compiled patterns: each thread's cache of them, and searches with the engine of the active semantics.

use std::cell::RefCell;

use quorate_sql_types::corrections::Correction;

use super::dfa::{Dfa, Scanner};
use super::nfa::Nfa;
use super::options::Options;
use super::search::{Match, Search};
use super::{released, syntax};
use crate::cancel::check_interrupt;
use crate::databases::Ctype;
use crate::error::Error;

type Result<T> = std::result::Result<T, Error>;

const CACHED_PATTERNS_MAX: usize = 16;
/// The limit for the NFA states of a thread's patterns, apart from the one in use.
const CACHED_STATES_MAX: usize = 100_000;

/// A search of the released engine cannot be interrupted. If the text's length times the pattern's reaches the first
/// number, other sessions get their own thread meanwhile. A pattern counts as no shorter than the second.
const LONG_SEARCH: (usize, usize) = (1 << 20, 64);

enum Compiled {
    Current(Box<(Nfa, Dfa)>),
    Released(regex::Regex),
}

struct Entry {
    pattern: String,
    flags: String,
    ctype: Ctype,
    compiled: Compiled,
}

pub(super) fn compile(ctype: Ctype, pattern: &str, flags: &str) -> Result<Nfa> {
    let (options, body) = Options::read(pattern, flags)?;
    Nfa::new(syntax::parse(body, options, ctype)?, ctype, options.ignores_case)
}

/// Whether an index or constraint from before the correction is being evaluated.
pub(super) fn is_released() -> bool {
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
    Current(Search<'a>),
    Released(&'a regex::Regex),
}

impl Matcher<'_> {
    pub fn is_match(&mut self) -> Result<bool> {
        match &mut self.engine {
            Engine::Current(search) => search.is_match(),
            Engine::Released(regex) => Ok(regex.is_match(self.text)),
        }
    }

    /// Makes the next search begin after so many characters of the text.
    pub fn skip(&mut self, characters: usize) {
        self.position = self.text.char_indices().map(|(at, _)| at).chain([self.text.len()]).nth(characters);
    }

    /// The next match. An empty one may directly follow one that is not empty.
    pub fn next_match(&mut self, wants_groups: bool) -> Result<Option<Match>> {
        let Some(from) = self.position else { return Ok(None) };
        let found = match &mut self.engine {
            Engine::Current(search) => search.find(from, wants_groups)?,
            Engine::Released(regex) => check_interrupt().map(|()| released::find(regex, self.text, from))?,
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
            Compiled::Current(compiled) => {
                let engine = Engine::Current(Search::new(Scanner::new(&compiled.0, &mut compiled.1, text)?));
                search(&mut Matcher { text, engine, position: Some(0) })
            }
            Compiled::Released(regex) => {
                let run = || search(&mut Matcher { text, engine: Engine::Released(regex), position: Some(0) });
                let steps = text.len().saturating_mul(pattern.len().max(LONG_SEARCH.1));
                if steps < LONG_SEARCH.0 { run() } else { quorate_budget::aside(run) }
            }
        };
        check_interrupt().and(result)
    })
}

fn lookup<'a>(cache: &'a mut Vec<Entry>, ctype: Ctype, pattern: &str, flags: &str) -> Result<&'a mut Compiled> {
    let is_released = is_released();
    let position = cache.iter().position(|entry| {
        (&*entry.pattern, &*entry.flags, entry.ctype) == (pattern, flags, ctype)
            && matches!(entry.compiled, Compiled::Released(_)) == is_released
    });
    if let Some(position) = position {
        cache[..=position].rotate_right(1);
    } else {
        let compiled = if is_released {
            Compiled::Released(released::compile(ctype, pattern, flags)?)
        } else {
            let nfa = compile(ctype, pattern, flags)?;
            let dfa = Dfa::new(&nfa);
            Compiled::Current(Box::new((nfa, dfa)))
        };
        let mut states = 0;
        cache.truncate(CACHED_PATTERNS_MAX - 1);
        cache.retain(|entry| {
            if let Compiled::Current(compiled) = &entry.compiled {
                states += compiled.0.states;
            }
            states <= CACHED_STATES_MAX
        });
        cache.insert(0, Entry { pattern: pattern.to_owned(), flags: flags.to_owned(), ctype, compiled });
    }
    Ok(&mut cache[0].compiled)
}
