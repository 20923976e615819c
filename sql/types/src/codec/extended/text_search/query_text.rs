//! Parses and prints queries: the text format of `tsquery`, and the syntax of web search engines.

use super::scanner::Scanner;
use super::{Item, Operator, Position, QueryBuilder, Term, TsQuery, is_letter, is_space, write_quoted};
use crate::error::Error;

/// The syntax of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// The text format of `tsquery`.
    Standard,
    /// Words, `"quoted phrases"`, `or` and `-`. Every text is valid.
    Web,
}

enum Token {
    Item(Item),
    Open,
    Close,
    End,
}

fn is_operator(c: char) -> bool {
    matches!(c, '!' | '&' | '|' | '(' | ')' | '<')
}

fn precedence(item: &Item) -> u8 {
    match item {
        Item::Binary(Operator::Or) => 1,
        Item::Binary(Operator::And) => 2,
        Item::Binary(Operator::Phrase(_)) => 3,
        Item::Not => 4,
        Item::Term(_) => 5,
    }
}

fn standard_operand(scanner: &mut Scanner<'_>) -> Result<Token, Error> {
    scanner.skip_spaces();
    match scanner.peek() {
        None => return Ok(Token::End),
        Some(':') => return Err(scanner.syntax_error()),
        _ if scanner.eat('!') => return Ok(Token::Item(Item::Not)),
        _ if scanner.eat('(') => return Ok(Token::Open),
        _ => {}
    }
    let mut term = Term { text: scanner.word(is_operator)?.into(), is_prefix: false, weights: 0 };
    if scanner.eat(':') {
        let marks = scanner.take_while(|c| c == '*' || Position::weight_of(c).is_some());
        term.is_prefix = marks.contains('*');
        term.weights = marks.chars().filter_map(Position::weight_of).fold(0, |all, weight| all | (1 << weight));
    }
    Ok(Token::Item(Item::Term(term)))
}

fn standard_operator(scanner: &mut Scanner<'_>) -> Result<Token, Error> {
    scanner.skip_spaces();
    let operator = match scanner.advance() {
        None => return Ok(Token::End),
        Some(')') => return Ok(Token::Close),
        Some('&') => Operator::And,
        Some('|') => Operator::Or,
        Some('<') => {
            let digits = if scanner.eat('-') { "1" } else { scanner.take_while(|c| c.is_ascii_digit()) };
            if digits.is_empty() || !scanner.eat('>') {
                return Err(scanner.syntax_error());
            }
            Operator::phrase(digits.parse().unwrap_or(i64::MAX))?
        }
        Some(_) => return Err(scanner.syntax_error()),
    };
    Ok(Token::Item(Item::Binary(operator)))
}

fn web_operand(scanner: &mut Scanner<'_>) -> Token {
    scanner.take_while(|c| is_space(c) || is_operator(c));
    let start = scanner.rest;
    let text = match scanner.advance() {
        None => return Token::End,
        Some('-') => return Token::Item(Item::Not),
        Some('"') => {
            let phrase = scanner.take_while(|c| c != '"');
            scanner.advance();
            phrase
        }
        Some(_) => {
            scanner.take_while(|c| !is_space(c) && !is_operator(c) && c != '"' && c != ':');
            &start[..start.len() - scanner.rest.len()]
        }
    };
    Token::Item(Item::Term(Term { text: text.into(), is_prefix: false, weights: 0 }))
}

fn web_operator(scanner: &mut Scanner<'_>) -> Token {
    scanner.take_while(|c| is_space(c) || is_operator(c));
    if scanner.rest.is_empty() {
        return Token::End;
    }
    // `or` is an operator only as a whole word that something follows.
    if let Some((word, rest)) = scanner.rest.split_at_checked(2).filter(|(word, _)| word.eq_ignore_ascii_case("or")) {
        let mut following = rest.chars();
        let ends_word = |c: char| !matches!(c, '-' | '_' | '0'..='9') && !is_letter(c);
        if following.next().is_some_and(ends_word) && !following.all(is_space) {
            scanner.rest = &scanner.rest[word.len()..];
            return Token::Item(Item::Binary(Operator::Or));
        }
    }
    Token::Item(Item::Binary(Operator::And))
}

/// Parses a query. `add_operand` gets each operand as it is written, and must add one subtree to the builder.
///
/// # Errors
/// 42601 for invalid syntax, 22023 for an invalid distance, and 54000 if the query is too large.
pub fn parse_query(
    text: &str,
    syntax: Syntax,
    mut add_operand: impl FnMut(Term, &mut QueryBuilder) -> Result<(), Error>,
) -> Result<TsQuery, Error> {
    let (mut scanner, mut builder) = (Scanner::new(text, "tsquery"), QueryBuilder::default());
    // The operators that wait for their right operand, and where each open parenthesis begins among them.
    let (mut waiting, mut groups) = (Vec::<Item>::new(), Vec::new());
    let mut expects_operand = true;
    loop {
        let token = match (syntax, expects_operand) {
            (Syntax::Standard, true) => standard_operand(&mut scanner)?,
            (Syntax::Standard, false) => standard_operator(&mut scanner)?,
            (Syntax::Web, true) => web_operand(&mut scanner),
            (Syntax::Web, false) => web_operator(&mut scanner),
        };
        match token {
            Token::Item(Item::Term(term)) => {
                add_operand(term, &mut builder)?;
                expects_operand = false;
            }
            Token::Item(Item::Not) => waiting.push(Item::Not),
            Token::Item(operator) => {
                let floor = groups.last().copied().unwrap_or(0);
                while waiting.len() > floor {
                    let Some(last) = waiting.pop_if(|last| precedence(last) >= precedence(&operator)) else { break };
                    builder.push(last)?;
                }
                waiting.push(operator);
                expects_operand = true;
            }
            Token::Open => groups.push(waiting.len()),
            Token::Close => {
                let floor = groups.pop().ok_or_else(|| scanner.syntax_error())?;
                waiting.drain(floor..).rev().try_for_each(|operator| builder.push(operator))?;
            }
            Token::End => break,
        }
        if waiting.len().max(groups.len()) > super::MAX_TOTAL_BYTES {
            return Err(super::query::too_large());
        }
    }
    if expects_operand {
        if syntax == Syntax::Standard && !(waiting.is_empty() && groups.is_empty()) {
            return Err(scanner.error("no operand"));
        }
        builder.push_stop_word();
    }
    if !groups.is_empty() {
        return Err(scanner.syntax_error());
    }
    waiting.into_iter().rev().try_for_each(|operator| builder.push(operator))?;
    builder.finish()
}

/// A part of the output that is still to be printed.
enum Pending {
    /// A subtree, which needs parentheses if its operator's precedence is below the second number.
    Subtree(usize, u8),
    Operator(Operator),
    Close,
}

pub(super) fn print(query: &TsQuery) -> String {
    let (items, starts, mut out) = (query.items(), query.subtree_starts(), String::new());
    let mut pending = Vec::from_iter(items.len().checked_sub(1).map(|root| Pending::Subtree(root, 0)));
    while let Some(next) = pending.pop() {
        match next {
            Pending::Close => out.push_str(" )"),
            Pending::Operator(Operator::And) => out.push_str(" & "),
            Pending::Operator(Operator::Or) => out.push_str(" | "),
            Pending::Operator(Operator::Phrase(1)) => out.push_str(" <-> "),
            Pending::Operator(Operator::Phrase(distance)) => out.push_str(&format!(" <{distance}> ")),
            Pending::Subtree(index, least) => {
                let own = precedence(&items[index]);
                if own < least {
                    out.push_str("( ");
                    pending.push(Pending::Close);
                }
                match &items[index] {
                    Item::Term(term) => print_term(term, &mut out),
                    Item::Not => {
                        out.push('!');
                        pending.push(Pending::Subtree(index - 1, own));
                    }
                    Item::Binary(operator) => pending.extend([
                        // Phrases are not associative.
                        Pending::Subtree(index - 1, own + u8::from(matches!(operator, Operator::Phrase(_)))),
                        Pending::Operator(*operator),
                        Pending::Subtree(starts[index - 1] - 1, own),
                    ]),
                }
            }
        }
    }
    out
}

fn print_term(term: &Term, out: &mut String) {
    write_quoted(&term.text, out);
    if term.is_prefix || term.weights != 0 {
        out.push_str(if term.is_prefix { ":*" } else { ":" });
        let weights = (0..4).rev().filter(|weight| term.weights & (1 << weight) != 0);
        out.extend(weights.map(|weight| Position::new(1, weight).letter()));
    }
}
