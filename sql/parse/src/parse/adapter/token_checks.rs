//! Checks that need only the tokens, and run before parsing.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::words::keyword;
use crate::error::{Error, SqlState};

/// The most operators between two commas. Each is a level of the syntax tree, which is walked recursively.
pub(in crate::parse) const MAX_OPERATORS: usize = 1000;

/// How often the library may parse a subquery because of the joins around it, and how many tokens it may parse in total
/// for that.
const MAX_REPARSES: usize = 1000;
const MAX_REPARSED_TOKENS: usize = 10_000_000;

/// Refuses chains like `1 + 1 + 1 + ...` of any length: they would make a tree that is too deep to walk.
///
/// # Errors
/// 54001.
pub(super) fn refuse_long_chains(tokens: &[TokenWithSpan]) -> Result<(), Error> {
    // Operators so far at each level of parentheses; a comma resets the count.
    let mut chains = vec![Chain::default()];
    let mut total = 0;
    // The binder reads the operands of AND and OR in a loop, so only the limit in `depth` applies to them. But earlier
    // releases, which count them, must be able to read every stored definition.
    let is_definition = matches!(tokens.first().map(keyword), Some(Keyword::CREATE | Keyword::ALTER));
    let mut previous = None;
    for token in tokens {
        let chain = chains.last_mut().expect("the outermost level stays");
        let before = chain.depth();
        // The parts of CASE lie side by side, like the items of a list. Earlier releases added up their operators.
        let is_label =
            previous.replace(token).is_some_and(|it| it.token == Token::Period || keyword(it) == Keyword::AS);
        let word = if is_definition || is_label { Keyword::NoKeyword } else { keyword(token) };
        match &token.token {
            Token::LParen | Token::LBracket => {
                chains.push(Chain::default());
                continue;
            }
            Token::RParen | Token::RBracket => {
                if chains.len() > 1 {
                    total -= before;
                    chains.pop();
                }
                continue;
            }
            _ if word == Keyword::CASE => {
                chains.push(Chain { is_case: true, ..Chain::default() });
                continue;
            }
            _ if chain.is_case && word == Keyword::END => {
                total -= before;
                chains.pop();
                continue;
            }
            _ if chain.is_case && matches!(word, Keyword::WHEN | Keyword::THEN | Keyword::ELSE) => chain.operators = 0,
            Token::Comma => *chain = Chain::default(),
            Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::Placeholder(_)
            | Token::Period => {}
            Token::Word(_) if super::words::is_isnull(token) => chain.operators += 1,
            Token::Word(word) => match word.keyword {
                Keyword::AND | Keyword::OR => {
                    chain.connectives += usize::from(is_definition);
                    chain.operators = 0;
                }
                Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT => chain.connectives += 1,
                Keyword::IS
                | Keyword::NOT
                | Keyword::LIKE
                | Keyword::ILIKE
                | Keyword::IN
                | Keyword::BETWEEN
                | Keyword::COLLATE
                | Keyword::AT
                | Keyword::NOTNULL => chain.operators += 1,
                _ => {}
            },
            _ => chain.operators += 1,
        }
        total = total + chain.depth() - before;
        if total > MAX_OPERATORS {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the statement is nested too deeply")
                .with_detail(format!("An expression has more than {MAX_OPERATORS} operators.")));
        }
    }
    Ok(())
}

/// Operators of one level of parentheses since the last comma, or of one part of CASE.
#[derive(Default)]
struct Chain {
    is_case: bool,
    /// Set operations, and AND and OR where they count.
    connectives: usize,
    /// The others, since the last AND or OR.
    operators: usize,
}

impl Chain {
    /// How many levels of the syntax tree it can make.
    fn depth(&self) -> usize {
        self.connectives + self.operators
    }
}

/// Parentheses, and how often the library reads what is in them when it reads them once.
struct Group {
    /// They may be a relation, or begin one.
    relation: bool,
    /// They are the first in others, and a query begins in them.
    first: bool,
    /// The parse count of the leading query, if that has parentheses of its own; otherwise 1.
    parse_count: usize,
    /// Of the most read part of that query, when that is read once.
    max_in_query: usize,
    /// Of the most read part of everything else.
    max_elsewhere: usize,
}

impl Group {
    fn new(relation: bool, first: bool) -> Group {
        Group { relation, first, parse_count: 1, max_in_query: 1, max_elsewhere: 1 }
    }

    /// Of the most read part of all.
    fn max_parse_count(&self) -> usize {
        self.parse_count.saturating_mul(self.max_in_query).max(self.max_elsewhere)
    }

    /// Takes over what is known of parentheses in these.
    fn add_inner(&mut self, inner: &Group) {
        if !(inner.first && inner.relation) {
            self.max_elsewhere = self.max_elsewhere.max(inner.max_parse_count());
            return;
        }
        self.parse_count = inner.parse_count + 1;
        if inner.parse_count == 1 {
            self.max_in_query = inner.max_elsewhere;
        } else {
            self.max_in_query = inner.max_in_query;
            self.max_elsewhere = self.max_elsewhere.max(inner.max_elsewhere);
        }
    }
}

/// Refuses a statement that exceeds [`MAX_REPARSES`]. Parentheses may contain a subquery or joins, and the library
/// tries one and then the other. So in `(((SELECT …) a JOIN b) JOIN c)` the subquery is parsed three times, and one
/// that is nested in it in the same way nine times.
///
/// # Errors
/// 54001.
pub(in crate::parse) fn refuse_excessive_reparsing(tokens: &[TokenWithSpan]) -> Result<(), Error> {
    let keyword = |index: usize| match &tokens[index].token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    };
    // Where a query begins, parentheses in front of it included.
    let mut query = vec![false; tokens.len() + 1];
    for (index, token) in tokens.iter().enumerate().rev() {
        query[index] = match token.token {
            Token::LParen => query[index + 1],
            _ => matches!(
                keyword(index),
                Keyword::SELECT
                    | Keyword::WITH
                    | Keyword::VALUES
                    | Keyword::TABLE
                    | Keyword::INSERT
                    | Keyword::UPDATE
                    | Keyword::DELETE
                    | Keyword::MERGE
            ),
        };
    }
    let allowed = MAX_REPARSES.min(4 + MAX_REPARSED_TOKENS / tokens.len().max(1));
    let mut groups = vec![Group::new(false, false)];
    let close = |groups: &mut Vec<Group>| {
        let Some(group) = groups.pop() else { return Ok(()) };
        if group.max_parse_count() > allowed {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the statement is nested too deeply")
                .with_detail("Too many nested parenthesized joins begin with a subquery.")
                .with_hint("Move the subqueries into a WITH clause."));
        }
        if let Some(around) = groups.last_mut() {
            around.add_inner(&group);
        }
        Ok(())
    };
    for (index, token) in tokens.iter().enumerate() {
        match token.token {
            Token::LParen => {
                let before = index.checked_sub(1).map(|before| &tokens[before].token);
                let first = before == Some(&Token::LParen);
                let relation = match before {
                    Some(Token::LParen) => groups.last().is_some_and(|around| around.relation),
                    Some(Token::Comma) => true,
                    Some(Token::Word(word)) => matches!(
                        word.keyword,
                        Keyword::FROM
                            | Keyword::JOIN
                            | Keyword::APPLY
                            | Keyword::STRAIGHT_JOIN
                            | Keyword::USING
                            | Keyword::UPDATE
                            | Keyword::INTO
                            | Keyword::MERGE
                    ),
                    _ => false,
                };
                groups.push(Group::new(relation, first && query[index]));
            }
            Token::RParen if groups.len() > 1 => close(&mut groups)?,
            _ => {}
        }
    }
    // The library also parses parentheses that are never closed.
    while !groups.is_empty() {
        close(&mut groups)?;
    }
    Ok(())
}

/// Finds a word that the library would misread: a clause's keyword where an operand is required (`SELECT 1 + FROM t`),
/// or a table name after INSERT without INTO.
pub(in crate::parse) fn misplaced_word(tokens: &[TokenWithSpan]) -> Option<&TokenWithSpan> {
    if let [first, second, ..] = tokens
        && keyword(first) == Keyword::INSERT
        && keyword(second) != Keyword::INTO
    {
        return Some(second);
    }
    let (_, pair) = tokens.windows(2).enumerate().find(|(at, pair)| {
        // No `*`, which may be all columns.
        let wants_operand = matches!(
            pair[0].token,
            Token::Plus
                | Token::Minus
                | Token::Div
                | Token::Mod
                | Token::Eq
                | Token::Neq
                | Token::Lt
                | Token::Gt
                | Token::LtEq
                | Token::GtEq
        ) || matches!(pair[0].token, Token::StringConcat | Token::Comma);
        let clause = match &pair[1].token {
            Token::Word(word) if word.quote_style.is_none() => matches!(
                word.keyword,
                Keyword::FROM
                    | Keyword::WHERE
                    | Keyword::GROUP
                    | Keyword::ORDER
                    | Keyword::HAVING
                    | Keyword::LIMIT
                    | Keyword::OFFSET
                    | Keyword::UNION
            ),
            _ => false,
        };
        // `ORDER BY a USING <` ends with an operator.
        wants_operand && clause && at.checked_sub(1).is_none_or(|before| keyword(&tokens[before]) != Keyword::USING)
    })?;
    Some(&pair[1])
}
