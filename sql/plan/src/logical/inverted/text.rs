//! The searches for lexemes and trigrams.

use super::search::{Part, TermQuery};
use super::{Term, prefix_range};
use crate::error::Error;
use crate::extended::text_search::{Node, Operator, TsQuery};
use crate::functions::is_postgres_regex;
use crate::functions::trigram::{Trigram, like_trigrams, trigrams};

/// A subquery whose ANDs and ORs alternate more often than this is left to the recheck.
const DEPTH_MAX: usize = 16;
/// Similarities are compared as rounded single-precision numbers.
const ROUNDING: f64 = 1.0 - 1e-6;

pub(super) fn trigram_terms(trigrams: Vec<Trigram>) -> Vec<Term> {
    trigrams.into_iter().map(Term::from).collect()
}

/// A chain of ANDs or of ORs.
struct Chain {
    is_or: bool,
    operands: Vec<TermQuery>,
    depth: usize,
}

impl Chain {
    fn of(query: TermQuery) -> Chain {
        Chain { is_or: false, operands: vec![query], depth: 0 }
    }

    fn finish(self) -> TermQuery {
        match self.is_or {
            _ if self.depth > DEPTH_MAX => TermQuery::Everything,
            true => TermQuery::any(self.operands),
            false => TermQuery::all(self.operands),
        }
    }

    fn join(is_or: bool, left: Chain, right: Chain) -> Chain {
        let [mut long, mut short] = [left, right].map(|chain| match chain.is_or == is_or {
            true => chain,
            false => Chain { is_or, depth: chain.depth + 1, operands: vec![chain.finish()] },
        });
        if long.operands.len() < short.operands.len() {
            std::mem::swap(&mut long, &mut short);
        }
        long.operands.append(&mut short.operands);
        Chain { depth: long.depth.max(short.depth), ..long }
    }
}

/// A LIKE pattern that escapes with a backslash, and matches the same texts.
fn with_backslashes(pattern: &str, escape: Option<char>) -> String {
    let (mut characters, mut out) = (pattern.chars(), String::with_capacity(pattern.len()));
    while let Some(character) = characters.next() {
        match character {
            _ if Some(character) == escape => out.extend(characters.next().into_iter().flat_map(|next| ['\\', next])),
            '\\' => out.push_str("\\\\"),
            _ => out.push(character),
        }
    }
    out
}

/// A LIKE pattern that matches at least the texts that a regular expression matches. It keeps the ASCII letters and
/// digits that every match has, up to the first bracket expression, bound or unusual escape.
fn regex_as_like(regex: &str) -> String {
    let mut out = String::from("%");
    if regex.contains(['|', '(']) || regex.starts_with("***") || !is_postgres_regex(regex, "") {
        return out;
    }
    let mut characters = regex.chars();
    while let Some(character) = characters.next() {
        if matches!(character, '*' | '?' | '{') {
            out.pop();
        }
        let is_simple = match character {
            '[' | '{' => false,
            '\\' => characters.next().is_some_and(|next| next.is_ascii_punctuation() || "dswDSWmMyY".contains(next)),
            _ => true,
        };
        if !is_simple {
            break;
        }
        out.push(if character.is_ascii_alphanumeric() { character } else { '%' });
    }
    out + "%"
}

impl Part<'_> {
    /// Positions, weights and negations are left to the recheck.
    pub(super) fn text_query(&self, query: &TsQuery) -> Result<TermQuery, Error> {
        let chain = query.fold(|node: Node<'_, Result<Chain, Error>>| match node {
            Node::Term(term) if term.is_prefix => {
                prefix_range(self.index, self.number, term.text.as_bytes()).map(TermQuery::Range).map(Chain::of)
            }
            Node::Term(term) => self.term(term.text.as_bytes()).map(Chain::of),
            Node::Not(_) => Ok(Chain::of(TermQuery::Everything)),
            Node::Binary(operator, left, right) => Ok(Chain::join(matches!(operator, Operator::Or), left?, right?)),
        });
        Ok(chain.transpose()?.map_or(TermQuery::NOTHING, Chain::finish))
    }

    pub(super) fn like_query(&self, pattern: &str, escape: Option<char>) -> Result<TermQuery, Error> {
        self.each(trigram_terms(like_trigrams(&with_backslashes(pattern, escape)))).map(TermQuery::all)
    }

    pub(super) fn regex_query(&self, regex: &str) -> Result<TermQuery, Error> {
        self.like_query(&regex_as_like(regex), None)
    }

    /// The rows that have at least `share` of the trigrams of a text. No kind of similarity exceeds that share.
    pub(super) fn similarity_query(&self, text: &str, share: f64) -> Result<TermQuery, Error> {
        let terms = self.each(trigram_terms(trigrams(text)))?;
        Ok(TermQuery::at_least((share * terms.len() as f64 * ROUNDING).ceil() as usize, terms))
    }
}
