//! `ts_headline`: chooses the excerpts of a document that PostgreSQL 15 chooses, and marks the matching words.
//!
//! A cover is a range of tokens that satisfies the query. An excerpt is a cover cut or extended to a good length.

use std::cmp::Reverse;

use super::analyzer::Analyzer;
use super::headline_options::Options;
use super::matching::Occurrences;
use super::tokens::{Kind, Token};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::extended::text_search::TsQuery;

/// Refuses a headline that long markers have inflated beyond any use.
pub(super) fn limit_size(headline: &str) -> Result<(), Error> {
    match headline.len() > 64 << 20 {
        true => Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the headline is larger than 64 MB")),
        false => Ok(()),
    }
}

/// A token of the document. One that matches several terms is repeated for each, and so counts as several words.
#[derive(Clone, Copy)]
struct Entry<'a> {
    token: Token<'a>,
    is_match: bool,
    is_repeat: bool,
    is_shown: bool,
}

/// The first and last entry of a range.
type Span = (usize, usize);

struct Document<'a> {
    entries: Vec<Entry<'a>>,
    /// For each index, the numbers of words and of matches before it.
    totals: Vec<(i64, i64)>,
    occurrences: Occurrences,
    options: &'a Options,
}

/// The headline of a text.
pub(super) fn headline(
    analyzer: &Analyzer<'_>,
    text: &str,
    query: &TsQuery,
    options: &Options,
) -> Result<String, Error> {
    let mut document = Document::new(analyzer, text, query, options)?;
    let Some(last) = document.entries.len().checked_sub(1) else { return Ok(String::new()) };
    if options.highlight_all && options.max_fragments == 0 {
        document.show((0, last));
        return document.print();
    }
    let covers = document.covers(query)?;
    if covers.is_empty() || options.max_fragments < 0 {
        let end = (0..last).find(|end| document.words((0, *end)) >= options.min_words);
        document.show((0, end.unwrap_or(last)));
    } else if options.max_fragments == 0 {
        document.show_best_excerpt(&covers);
    } else {
        document.show_fragments(&covers)?;
    }
    document.print()
}

impl<'a> Document<'a> {
    fn new(analyzer: &Analyzer<'_>, text: &'a str, query: &TsQuery, options: &'a Options) -> Result<Self, Error> {
        let (mut entries, mut occurrences) = (Vec::new(), Occurrences(vec![Vec::new(); query.terms().count()]));
        analyzer.for_each_word(text, 0, |word| {
            let mut entry = Entry { token: word.token, is_match: false, is_repeat: false, is_shown: false };
            if let Some(lexeme) = &word.lexeme {
                for (term, found) in query.terms().rev().zip(occurrences.0.iter_mut().rev()) {
                    if if term.is_prefix { lexeme.starts_with(&*term.text) } else { *lexeme == *term.text } {
                        found.push((entries.len(), word.position));
                        (entry.is_repeat, entry.is_match) = (entry.is_match, true);
                        entries.push(entry);
                    }
                }
            }
            entries.extend((!entry.is_match).then_some(entry));
            super::limit_occurrences(entries.len())
        })?;
        let running = entries.iter().scan((0, 0), |(words, matches), entry| {
            let kind = entry.token.kind;
            *words += i64::from(!matches!(kind, Kind::Blank | Kind::Tag) && !kind.has_parts());
            *matches += i64::from(entry.is_match && !entry.is_repeat);
            Some((*words, *matches))
        });
        let totals = std::iter::once((0, 0)).chain(running).collect();
        Ok(Document { entries, totals, occurrences, options })
    }

    fn words(&self, (first, last): Span) -> i64 {
        self.totals[last + 1].0 - self.totals[first].0
    }

    fn matches(&self, (first, last): Span) -> i64 {
        self.totals[last + 1].1 - self.totals[first].1
    }

    fn is_match(&self, index: usize) -> bool {
        self.matches((index, index)) > 0
    }

    /// Whether an excerpt may begin or end here: at a match, or at a word that is neither short nor a number.
    fn is_good_end(&self, index: usize) -> bool {
        use Kind::{Decimal, Scientific, SignedInteger, UnsignedInteger, Version};
        let Token { kind, text } = self.entries[index].token;
        let is_number = matches!(kind, Scientific | Version | Decimal | SignedInteger | UnsignedInteger);
        let is_word = kind.is_indexed() && !kind.has_parts() && !is_number;
        self.is_match(index) || (is_word && text.len() as i64 > self.options.short_word)
    }

    /// The shortest cover that begins at each match. Covers far longer than an excerpt are not searched for.
    fn covers(&self, query: &TsQuery) -> Result<Vec<Span>, Error> {
        let longest = (self.options.max_words * 10).max(100).saturating_mul(self.options.max_fragments.max(1));
        let hits = Vec::from_iter((0..self.entries.len()).filter(|index| self.entries[*index].is_match));
        let mut covers = Vec::new();
        for (n, &first) in hits.iter().enumerate() {
            for &last in hits[n..].iter().take_while(|last| ((*last - first) as i64) < longest) {
                if self.occurrences.satisfy(query, first..=last)? {
                    covers.push((first, last));
                    break;
                }
            }
        }
        Ok(covers)
    }

    /// The first index at which the range from `first` has the maximum number of words, but at most `last`.
    fn full_at(&self, (first, last): Span) -> usize {
        let limit = self.totals[first].0 + self.options.max_words;
        first + self.totals[first + 1..=last].partition_point(|(words, _)| *words < limit)
    }

    /// Fits a cover to the wanted number of words. Returns the excerpt and its number of matches.
    fn excerpt(&self, (first, last): Span) -> (Span, i64) {
        let Options { min_words, max_words, .. } = *self.options;
        let mut end = self.full_at((first, last));
        if self.words((first, end)) >= max_words {
            // PostgreSQL begins one token past the end when it looks for a better end.
            let (mut words, mut index) = (max_words, last.min(end + 1));
            let matches = self.matches((first, end));
            while words > min_words && index > first && !self.is_good_end(index) {
                words -= self.words((index, index));
                index -= 1;
                end = index;
            }
            return ((first, end), matches);
        }
        let is_complete = |span: Span, at: usize| {
            self.words(span) >= max_words || (self.words(span) >= min_words && self.is_good_end(at))
        };
        let final_index = self.entries.len() - 1;
        let end = (last..final_index).find(|end| is_complete((first, *end), *end)).unwrap_or(final_index);
        let start = match self.words((first, end)) < min_words {
            true => (0..first).rfind(|start| is_complete((*start, end), *start)).unwrap_or(0),
            false => first,
        };
        ((start, end), self.matches((start, end)))
    }

    /// Shows the first excerpt that is best by these criteria: it has its whole cover, most matches, and a good end.
    fn show_best_excerpt(&mut self, covers: &[Span]) {
        let rated = covers.iter().map(|cover| {
            let (span, matches) = self.excerpt(*cover);
            (span, Reverse((span.1 >= cover.1, matches, self.is_good_end(span.1))))
        });
        if let Some((best, _)) = rated.min_by_key(|(_, rating)| *rating) {
            self.show(best);
        }
    }

    /// Cuts a cover into pieces that begin and end with a match, and gives each with its numbers of matches and words.
    fn split(&self, (mut first, last): Span, pieces: &mut Vec<(Span, i64, i64)>) {
        while first <= last {
            first = (first..last).find(|index| self.is_match(*index)).unwrap_or(last);
            let full = self.full_at((first, last));
            let (mut end, mut words) = (last, self.words((first, full)));
            if full + 1 < last {
                end = (first..=full + 1).rfind(|index| self.is_match(*index)).unwrap_or(first);
                words -= self.words((end + 1, full + 1));
            }
            pieces.push(((first, end), self.matches((first, full)), words));
            first = end + 1;
        }
    }

    /// Extends a piece on both sides up to the maximum number of words, without reaching into another fragment.
    fn stretch(&self, (first, last): Span, mut words: i64) -> Span {
        let max_words = self.options.max_words;
        let (mut start, mut end) = (first, last);
        let added_before = |start: usize| self.totals[first].0 - self.totals[start].0;
        while start > 0 && added_before(start) < (max_words - words) / 2 && !self.entries[start - 1].is_shown {
            start -= 1;
        }
        start = (start..first).find(|index| self.is_good_end(*index)).unwrap_or(first);
        words += added_before(start);
        while words < max_words && self.entries.get(end + 1).is_some_and(|entry| !entry.is_shown) {
            end += 1;
            words += self.words((end, end));
        }
        (start, (last + 1..=end).rfind(|index| self.is_good_end(*index)).unwrap_or(last))
    }

    /// Shows the pieces with most matches, and among those the shortest, that do not overlap.
    fn show_fragments(&mut self, covers: &[Span]) -> Result<(), Error> {
        let mut pieces = Vec::new();
        for cover in covers {
            check_interrupt()?;
            self.split(*cover, &mut pieces);
            super::limit_occurrences(pieces.len())?;
        }
        pieces.sort_by_key(|(_, matches, words)| (Reverse(*matches), *words));
        let mut shown: Vec<Span> = Vec::new();
        for (piece, _, words) in pieces {
            check_interrupt()?;
            if shown.len() as i64 == self.options.max_fragments {
                break;
            }
            if shown.iter().all(|other| piece.1 < other.0 || piece.0 > other.1) {
                let fragment = self.stretch(piece, words);
                self.show(fragment);
                shown.push(fragment);
            }
        }
        Ok(())
    }

    fn show(&mut self, (first, last): Span) {
        self.entries[first..=last].iter_mut().for_each(|entry| entry.is_shown = !entry.is_repeat);
    }

    fn print(&self) -> Result<String, Error> {
        let (mut out, mut is_first, mut follows_gap) = (String::new(), true, false);
        for entry in self.entries.iter().filter(|entry| !entry.is_repeat) {
            if !entry.is_shown {
                follows_gap = true;
                continue;
            }
            if follows_gap && !is_first {
                out.push_str(&self.options.delimiter);
            }
            (is_first, follows_gap) = (false, false);
            match entry.token.kind {
                Kind::Tag if !self.options.highlight_all => out.push(' '),
                kind if kind.has_parts() => {}
                _ if entry.is_match => out.extend([&self.options.start, entry.token.text, &self.options.stop]),
                _ => out.push_str(entry.token.text),
            }
            limit_size(&out)?;
        }
        Ok(out)
    }
}
