//! Finds the runs of list items that can be kept as text, in one pass and without tokenizing.

use std::ops::Range;

use crate::parse::adapter::dialect::MAX_NESTING;
use crate::parse::adapter::strings;

/// A run is cut off once it has this length, which bounds the memory needed to parse it.
const CHUNK_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListKind {
    /// The parenthesized rows of VALUES.
    Rows,
    /// The expressions of `IN (…)` or `ARRAY[…]`.
    Items,
}

/// Whole items of one list, each with the comma after it.
pub(super) type Chunk = (Range<usize>, ListKind);

/// One level of parentheses or brackets.
#[derive(Default)]
struct Level {
    /// The list that is being read at this level.
    list: Option<ListKind>,
    /// The items collected for the next chunk. `None` during the list's first item.
    run: Option<Range<usize>>,
    /// Whether the current item must stay in the syntax tree.
    is_pinned: bool,
    /// Whether the list has had a chunk. The remainder of such a list becomes one too, however short.
    is_long: bool,
}

impl Level {
    /// Ends the current item with the comma that ends at `end`.
    fn end_item(&mut self, end: usize, chunks: &mut Vec<Chunk>) {
        match &mut self.run {
            Some(run) if !self.is_pinned => {
                run.end = end;
                if run.len() < CHUNK_BYTES {
                    return;
                }
                self.is_long = true;
            }
            _ => {}
        }
        self.flush(chunks);
        (self.run, self.is_pinned) = (Some(end..end), false);
    }

    fn end_list(&mut self, chunks: &mut Vec<Chunk>) {
        self.flush(chunks);
        *self = Level::default();
    }

    fn flush(&mut self, chunks: &mut Vec<Chunk>) {
        let run = self.run.take().filter(|run| self.is_long && !run.is_empty());
        chunks.extend(run.zip(self.list));
    }
}

/// The chunks of a text, in order. They do not overlap.
pub(super) fn find(text: &str) -> Vec<Chunk> {
    let (mut chunks, mut levels) = (Vec::new(), vec![Level::default()]);
    let mut previous: &[u8] = b";";
    let (mut is_ddl, mut has_with) = (false, false);
    for range in strings::lexemes(text) {
        let lexeme = &text.as_bytes()[range.clone()];
        let is = |word: &str| lexeme.eq_ignore_ascii_case(word.as_bytes());
        let follows = |word: &str| previous.eq_ignore_ascii_case(word.as_bytes());
        if follows(";") {
            // DDL stores its expressions, and renames inside them by walking the tree.
            (is_ddl, has_with) = (is("CREATE") || is("ALTER"), false);
        }
        let depth = levels.len();
        let level = levels.last_mut().expect("the outermost level is never removed");
        let found = chunks.len();
        match lexeme {
            // The parser refuses this statement anyway.
            b"(" | b"[" if depth > 2 * MAX_NESTING => break,
            b"(" | b"[" => {
                let opens_list = !is_ddl && if is("(") { follows("IN") } else { follows("ARRAY") };
                levels.push(Level { list: opens_list.then_some(ListKind::Items), ..Level::default() });
            }
            b")" | b"]" if depth > 1 => {
                level.end_list(&mut chunks);
                levels.pop();
            }
            b";" => {
                levels.drain(..).for_each(|mut level| level.end_list(&mut chunks));
                levels.push(Level::default());
            }
            // A column named `values` is followed by no row.
            b"," if level.list.is_some() && !follows("VALUES") => level.end_item(range.end, &mut chunks),
            _ if is("VALUES") && !is_ddl => {
                level.end_list(&mut chunks);
                level.list = Some(ListKind::Rows);
            }
            // Any of these at the level of `IN (` makes it a subquery, whose commas separate something else.
            _ if level.list == Some(ListKind::Rows) || ["SELECT", "WITH", "ORDER", "FOR"].into_iter().any(is) => {
                level.end_list(&mut chunks);
            }
            _ => {}
        }
        has_with |= is("WITH");
        // AS OF SYSTEM TIME is found among the statement's tokens, and references to a CTE are counted in its tree.
        // An item that contains a chunk cannot be part of another.
        if is("OF") || (has_with && (is("SELECT") || is("TABLE"))) {
            levels.iter_mut().for_each(|level| level.is_pinned = true);
        } else if chunks.len() > found {
            let enclosing = levels.len().min(depth - 1);
            levels[..enclosing].iter_mut().for_each(|level| level.is_pinned = true);
        }
        previous = lexeme;
    }
    levels.iter_mut().for_each(|level| level.end_list(&mut chunks));
    chunks.sort_unstable_by_key(|(range, _)| range.start);
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text without its chunks; `…` in the pattern stands for many repetitions of `item`.
    fn remainder(pattern: &str, item: &str) -> String {
        let mut text = pattern.replace('…', &item.repeat(10_000));
        for (range, _) in find(&text).into_iter().rev() {
            text.replace_range(range, "");
        }
        text.replace(&item.repeat(10_000), "…")
    }

    #[test]
    fn only_inner_list_items_are_chunked() {
        for (pattern, item, expected) in [
            (
                "INSERT INTO t VALUES (0),…(9) RETURNING (a), (b), c",
                "(1),",
                "INSERT INTO t VALUES (0),(9) RETURNING (a), (b), c",
            ),
            ("SELECT a in (0,…9), ARRAY[0,…9]", "1,", "SELECT a in (0,9), ARRAY[0,9]"),
            ("VALUES (0),(ARRAY[0,…9]),(1),(9)", "1,", "VALUES (0),(ARRAY[0,9]),(1),(9)"),
            ("SELECT a IN (VALUES (0),…(9))", "(1),", "SELECT a IN (VALUES (0),(9))"),
            ("VALUES (0),…((SELECT 1)),…(9)", "(1),", "VALUES (0),(9)"),
            ("WITH w VALUES (0),…((TABLE w)),…(9)", "(1),", "WITH w VALUES (0),((TABLE w)),(9)"),
            ("VALUES (0),…((x AS OF y)),…(9)", "(1),", "VALUES (0),((x AS OF y)),(9)"),
            ("CREATE TABLE t; VALUES (0),…(9", "(1),", "CREATE TABLE t; VALUES (0),(9"),
        ] {
            assert_eq!(remainder(pattern, item), expected);
        }
        for pattern in [
            "SELECT …9",
            "SELECT f(…9)",
            "SELECT values, …9",
            "SELECT a IN (SELECT …9)",
            "SELECT a IN ((SELECT 1) ORDER BY …9)",
            "VALUES (0) ORDER BY …9",
            "CREATE TABLE t (a int CHECK (a IN (…9)))",
            "SELECT 'IN (…9)' -- IN (…9)",
        ] {
            assert_eq!(remainder(pattern, "1,"), pattern);
        }
    }
}
