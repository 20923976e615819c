//! Token rewrites for the parts of a CTE that `sqlparser` rejects. Each takes time linear in the statement.
//!
//! The library's syntax tree has no field for SEARCH and CYCLE. So they become a further CTE, directly after their own,
//! with a name that no SQL text can contain and one row of VALUES for each clause. [`SearchAndCycle::of`] reads it.

use std::fmt;

use sqlparser::ast::{self, Expr, SetExpr};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::strings::text_of;
use super::syntax::DeepCopy;
use super::words::{is_word, keyword};
use crate::keywords::quote_ident;
use crate::parse::{fold, stored};

/// The longest constant is like `timestamp (3) with time zone '…'`.
const MAX_CONSTANT_TOKENS: usize = 12;

/// `SEARCH { DEPTH | BREADTH } FIRST BY columns SET sequence`.
#[derive(Debug, PartialEq, Eq)]
pub struct Search {
    pub is_depth_first: bool,
    pub columns: Vec<String>,
    pub sequence: String,
}

/// `CYCLE columns SET mark TO value DEFAULT default USING path`.
#[derive(Debug, PartialEq, Eq)]
pub struct Cycle {
    pub columns: Vec<String>,
    pub mark: String,
    /// A constant as SQL text.
    pub value: String,
    /// A constant as SQL text.
    pub default: String,
    pub path: String,
}

/// The clauses after a recursive CTE.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SearchAndCycle {
    pub search: Option<Search>,
    pub cycle: Option<Cycle>,
}

impl SearchAndCycle {
    /// The clauses of the preceding CTE; `None` if this is a real one.
    pub fn of(cte: &ast::Cte) -> Option<SearchAndCycle> {
        let (SetExpr::Values(values), true) = (&*cte.query.body, Marker::SearchOrCycle.is_name(&cte.alias.name)) else {
            return None;
        };
        let name = |expr: &Expr| if let Expr::Value(it) = expr { it.value.clone().into_string() } else { None };
        let names = |exprs: &[Expr]| exprs.iter().filter_map(name).collect();
        let mut clauses = SearchAndCycle::default();
        for row in &values.rows {
            match (name(row.content.first()?)?.as_str(), &row.content[1..]) {
                ("CYCLE", [mark, path, value, default, columns @ ..]) => {
                    let (value, default) = (stored::text(value.deep_copy()), stored::text(default.deep_copy()));
                    let (mark, path) = (name(mark)?, name(path)?);
                    clauses.cycle = Some(Cycle { columns: names(columns), mark, value, default, path });
                }
                (order, [sequence, columns @ ..]) => {
                    let (is_depth_first, sequence) = (order == "DEPTH", name(sequence)?);
                    clauses.search = Some(Search { is_depth_first, columns: names(columns), sequence });
                }
                _ => return None,
            }
        }
        Some(clauses)
    }
}

/// The clauses as SQL text, each after a space.
impl fmt::Display for SearchAndCycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: &[String]| Vec::from_iter(names.iter().map(|name| quote_ident(name))).join(", ");
        if let Some(Search { is_depth_first, columns, sequence }) = &self.search {
            let order = if *is_depth_first { "DEPTH" } else { "BREADTH" };
            write!(f, " SEARCH {order} FIRST BY {} SET {}", list(columns), quote_ident(sequence))?;
        }
        if let Some(Cycle { columns, mark, value, default, path }) = &self.cycle {
            write!(f, " CYCLE {} SET {}", list(columns), quote_ident(mark))?;
            if (value.as_str(), default.as_str()) != ("true", "false") {
                write!(f, " TO {value} DEFAULT {default}")?;
            }
            write!(f, " USING {}", quote_ident(path))?;
        }
        Ok(())
    }
}

/// The tokens after a CTE that are still to be read. An item of a row is a list of tokens.
#[derive(Clone, Copy)]
struct Clauses<'t>(&'t [TokenWithSpan]);

type Item = Vec<Token>;

fn string(text: impl Into<String>) -> Item {
    vec![Token::SingleQuotedString(text.into())]
}

impl Clauses<'_> {
    fn word(&mut self, word: &str) -> Option<()> {
        self.0 = self.0.split_first().filter(|(first, _)| is_word(first, word))?.1;
        Some(())
    }

    fn name(&mut self) -> Option<Item> {
        let (first, rest) = self.0.split_first()?;
        let Token::Word(word) = &first.token else { return None };
        self.0 = rest;
        Some(string(fold(&word.to_ident(first.span))))
    }

    fn names(&mut self) -> Option<Vec<Item>> {
        let mut names = vec![self.name()?];
        while self.0.first().is_some_and(|next| next.token == Token::Comma) {
            self.0 = &self.0[1..];
            names.push(self.name()?);
        }
        Some(names)
    }

    /// A literal, perhaps after the name of a type, and the word that ends it.
    fn constant(&mut self, end: &str) -> Option<Item> {
        let length = self.0.iter().take(MAX_CONSTANT_TOKENS).position(|token| is_word(token, end))?;
        let (literal, ty) = self.0[..length].split_last()?;
        let is_of_type = |it: &TokenWithSpan| {
            matches!(it.token, Token::Word(_) | Token::Period | Token::LParen | Token::Number(..) | Token::RParen)
        };
        let is_plain = matches!(literal.token, Token::Number(..))
            || matches!(keyword(literal), Keyword::TRUE | Keyword::FALSE | Keyword::NULL);
        let is_constant = text_of(&literal.token).is_some() && ty.iter().all(is_of_type) || is_plain && ty.is_empty();
        let item = self.0[..length].iter().map(|it| it.token.clone()).collect();
        self.0 = &self.0[length + 1..];
        is_constant.then_some(item)
    }

    fn search(&mut self) -> Option<Vec<Item>> {
        self.word("SEARCH")?;
        let order = ["DEPTH", "BREADTH"].into_iter().find(|order| self.word(order).is_some())?;
        self.word("FIRST").and_then(|()| self.word("BY"))?;
        let columns = self.names()?;
        self.word("SET")?;
        Some([vec![string(order), self.name()?], columns].concat())
    }

    fn cycle(&mut self) -> Option<Vec<Item>> {
        self.word("CYCLE")?;
        let columns = self.names()?;
        self.word("SET")?;
        let mark = self.name()?;
        let [value, default] = match self.word("TO") {
            Some(()) => [self.constant("DEFAULT")?, self.constant("USING")?],
            None => self.word("USING").map(|()| ["TRUE", "FALSE"].map(|word| vec![Token::make_keyword(word)]))?,
        };
        Some([vec![string("CYCLE"), mark, self.name()?, value, default], columns].concat())
    }

    /// Reads a clause if it is complete, and returns its row.
    fn row(&mut self, read: fn(&mut Self) -> Option<Vec<Item>>) -> Option<Item> {
        let mut ahead = *self;
        let items = read(&mut ahead)?;
        *self = ahead;
        Some([vec![Token::LParen], items.join(&Token::Comma), vec![Token::RParen]].concat())
    }
}

/// The marker CTE for the clauses that `tokens` begin with, and the number of tokens that it replaces.
fn marker_cte(tokens: &[TokenWithSpan]) -> Option<(usize, Vec<Token>)> {
    let mut clauses = Clauses(tokens);
    let rows = Vec::from_iter([clauses.row(Clauses::search), clauses.row(Clauses::cycle)].into_iter().flatten());
    if rows.is_empty() {
        return None;
    }
    let name = Marker::SearchOrCycle.token();
    let start = vec![Token::Comma, name, Token::make_keyword("AS"), Token::LParen, Token::make_keyword("VALUES")];
    Some((tokens.len() - clauses.0.len(), [start, rows.join(&Token::Comma), vec![Token::RParen]].concat()))
}

fn as_sql(token: &TokenWithSpan) -> String {
    match (&token.token, text_of(&token.token)) {
        (_, Some(text)) => format!("'{}'", text.replace('\'', "''")),
        (Token::Word(word), _) if word.quote_style.is_some() => format!("\"{}\"", word.value.replace('"', "\"\"")),
        (other, _) => other.to_string(),
    }
}

/// The number of tokens before the parenthesis that closes the one before them.
fn length_in_parentheses(tokens: &[TokenWithSpan]) -> usize {
    let mut depth = 1;
    let closes = |token: &TokenWithSpan| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        depth == 0
    };
    tokens.iter().position(closes).unwrap_or(tokens.len())
}

/// An open parenthesis.
struct Group {
    may_be_cte: bool,
    has_insert: bool,
}

/// Rewrites SEARCH and CYCLE. The target of ON CONFLICT in a nested INSERT, where the library reads only column names,
/// becomes one word with its text, which [`crate::parse::modifying_statement`] parses.
pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    let may_apply = |pair: &[TokenWithSpan]| match pair[0].token {
        Token::RParen => is_word(&pair[1], "SEARCH") || is_word(&pair[1], "CYCLE"),
        _ => keyword(&pair[0]) == Keyword::CONFLICT,
    };
    if !tokens.windows(2).any(may_apply) {
        return;
    }
    // For each replacement: the index and the number of the old tokens, and the new ones.
    let (mut replacements, mut open, mut at) = (Vec::new(), Vec::<Group>::new(), 0);
    while let Some(token) = tokens.get(at) {
        let before = |distance| at.checked_sub(distance).map_or(Keyword::NoKeyword, |at| keyword(&tokens[at]));
        let (words, rest) = ([before(2), before(1)], &tokens[at + 1..]);
        at += 1;
        let replacement = match token.token {
            Token::LParen => {
                let is_target =
                    words == [Keyword::ON, Keyword::CONFLICT] && open.last().is_some_and(|it| it.has_insert);
                open.push(Group {
                    may_be_cte: matches!(words[1], Keyword::AS | Keyword::MATERIALIZED),
                    has_insert: false,
                });
                is_target.then(|| length_in_parentheses(rest)).filter(|length| *length > 1).map(|length| {
                    let text = Vec::from_iter(rest[..length].iter().map(as_sql)).join(" ");
                    (length, vec![Token::make_word(&text, None)])
                })
            }
            Token::RParen => open.pop().filter(|group| group.may_be_cte).and_then(|_| marker_cte(rest)),
            _ => {
                if let (Some(group), Keyword::INSERT, Keyword::INTO) = (open.last_mut(), words[1], keyword(token)) {
                    group.has_insert = true;
                }
                None
            }
        };
        if let Some((length, new)) = replacement {
            replacements.push((at, length, new));
            at += length;
        }
    }
    if replacements.is_empty() {
        return;
    }
    let (mut old, mut done) = (std::mem::take(tokens).into_iter(), 0);
    for (start, length, new) in replacements {
        tokens.extend(old.by_ref().take(start - done));
        let span = old.as_slice()[0].span;
        old.nth(length - 1);
        tokens.extend(new.into_iter().map(|token| TokenWithSpan::new(token, span)));
        done = start + length;
    }
    tokens.extend(old);
}
