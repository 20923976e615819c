//! Token rewrites for window frames and grouping sets that `sqlparser` rejects or misreads.
//!
//! Each rewrite takes time linear in the statement. The library's syntax tree has no field for a frame's EXCLUDE
//! clause, so the clause becomes a marker at the start of PARTITION BY, which [`FrameExclusion::split`] takes off.

use sqlparser::ast::Expr;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::words::{is_word, keyword};

/// The EXCLUDE clause of a window frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FrameExclusion {
    /// No row is excluded.
    #[default]
    NoOthers,
    /// The current row is excluded.
    CurrentRow,
    /// The current row and its peers are excluded.
    Group,
    /// The peers of the current row are excluded, but not the row itself.
    Ties,
}

/// The text of each marker is the clause as it is written.
const EXCLUSIONS: [(Marker, FrameExclusion); 4] = [
    (Marker::ExcludeNoOthers, FrameExclusion::NoOthers),
    (Marker::ExcludeCurrentRow, FrameExclusion::CurrentRow),
    (Marker::ExcludeGroup, FrameExclusion::Group),
    (Marker::ExcludeTies, FrameExclusion::Ties),
];

impl FrameExclusion {
    /// Splits a parsed PARTITION BY list into the window's EXCLUDE clause and the partition keys.
    pub fn split(partition_by: &[Expr]) -> (FrameExclusion, &[Expr]) {
        if let [first, keys @ ..] = partition_by
            && let Some((_, exclusion)) = EXCLUSIONS.iter().find(|(clause, _)| clause.is_expr(first))
        {
            return (*exclusion, keys);
        }
        (FrameExclusion::NoOthers, partition_by)
    }
}

/// The contents of an open parenthesis.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    /// A window definition. PARTITION BY is, or would be, at the token `clauses`.
    Window {
        clauses: usize,
        in_frame: bool,
    },
    GroupingSets {
        nested: bool,
    },
    Other,
}

/// Rewrites EXCLUDE in frames, frame offsets that begin with a string, and GROUPING SETS within GROUPING SETS.
pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| is_frame_unit(token) || keyword(token) == Keyword::SETS) {
        return;
    }
    let mut open: Vec<Contents> = Vec::new();
    // The tokens to insert before each index, and the indexes of the tokens to remove.
    let (mut inserted, mut removed) = (Vec::new(), Vec::new());
    for at in 1..tokens.len() {
        let previous = keyword(&tokens[at - 1]);
        match (&tokens[at].token, open.last_mut()) {
            (Token::LParen, around) => {
                let contents = contents(tokens, at, around.copied());
                if contents == (Contents::GroupingSets { nested: true }) {
                    removed.extend(at - 2..=at);
                }
                open.push(contents);
            }
            (Token::RParen, _) => {
                removed.extend((open.pop() == Some(Contents::GroupingSets { nested: true })).then_some(at));
            }
            // The library reads an offset that begins with a plain string as an interval, whatever follows.
            (Token::SingleQuotedString(text), Some(Contents::Window { in_frame: true, .. }))
                if is_frame_unit(&tokens[at - 1]) || matches!(previous, Keyword::BETWEEN | Keyword::AND) =>
            {
                tokens[at].token = Token::EscapedStringLiteral(text.clone());
            }
            (_, Some(Contents::Window { clauses, in_frame })) => {
                *in_frame |= is_frame_unit(&tokens[at]);
                if *in_frame
                    && matches!(previous, Keyword::PRECEDING | Keyword::FOLLOWING | Keyword::ROW)
                    && let Some(clause) = exclusion_at(&tokens[at..])
                {
                    removed.extend(at..at + clause.text().split(' ').count());
                    let marker = clause.token();
                    inserted.push(match keyword(&tokens[*clauses]) {
                        Keyword::PARTITION => (*clauses + 2, vec![marker, Token::Comma]),
                        _ => (*clauses, vec![Token::make_keyword("PARTITION"), Token::make_keyword("BY"), marker]),
                    });
                }
            }
            _ => {}
        }
    }
    if removed.is_empty() {
        return;
    }
    inserted.sort_by_key(|(at, _)| *at);
    let (mut inserted, mut removed) = (inserted.into_iter().peekable(), removed.into_iter().peekable());
    for (at, token) in std::mem::take(tokens).into_iter().enumerate() {
        if let Some((_, more)) = inserted.next_if(|(before, _)| *before == at) {
            tokens.extend(more.into_iter().map(|more| TokenWithSpan::new(more, token.span)));
        }
        if removed.next_if_eq(&at).is_none() {
            tokens.push(token);
        }
    }
}

/// Classifies the parenthesis that opens at `at`.
fn contents(tokens: &[TokenWithSpan], at: usize, around: Option<Contents>) -> Contents {
    match keyword(&tokens[at - 1]) {
        Keyword::SETS if at > 2 && keyword(&tokens[at - 2]) == Keyword::GROUPING => {
            let is_item = matches!(tokens[at - 3].token, Token::LParen | Token::Comma);
            Contents::GroupingSets { nested: is_item && matches!(around, Some(Contents::GroupingSets { .. })) }
        }
        Keyword::OVER | Keyword::AS => {
            let begins_clause = |at: &usize| {
                let is_list = |token| matches!(keyword(token), Keyword::PARTITION | Keyword::ORDER);
                tokens.get(*at).is_some_and(|token| is_frame_unit(token) || is_list(token))
            };
            // The name of another window may come first.
            let clauses = [at + 1, at + 2].into_iter().find(begins_clause);
            clauses.map_or(Contents::Other, |clauses| Contents::Window { clauses, in_frame: false })
        }
        _ => Contents::Other,
    }
}

fn is_frame_unit(token: &TokenWithSpan) -> bool {
    matches!(keyword(token), Keyword::ROWS | Keyword::RANGE | Keyword::GROUPS)
}

/// The EXCLUDE clause that the tokens begin with, if it ends the window definition.
fn exclusion_at(tokens: &[TokenWithSpan]) -> Option<Marker> {
    EXCLUSIONS.iter().map(|(clause, _)| *clause).find(|clause| {
        let mut tokens = tokens.iter();
        clause.text().split(' ').all(|word| tokens.next().is_some_and(|token| is_word(token, word)))
            && tokens.next().is_some_and(|token| token.token == Token::RParen)
    })
}

#[cfg(test)]
mod tests {
    use sqlparser::dialect::PostgreSqlDialect;
    use sqlparser::parser::Parser;

    use crate::parse::{Statement, parse};

    #[test]
    fn each_rewrite_is_right_and_still_needed() {
        for (written, meant) in [
            (
                "SELECT f() OVER (w ROWS CURRENT ROW EXCLUDE TIES)",
                "SELECT f() OVER (w PARTITION BY EXCLUDE TIES ROWS CURRENT ROW)",
            ),
            (
                "SELECT 1 FROM t WINDOW w AS (PARTITION BY a ROWS 1 PRECEDING exclude current row)",
                "SELECT 1 FROM t WINDOW w AS (PARTITION BY EXCLUDE CURRENT ROW, a ROWS 1 PRECEDING)",
            ),
            ("SELECT f() OVER (ROWS '1' PRECEDING)", "SELECT f() OVER (ROWS E'1' PRECEDING)"),
            (
                "SELECT 1 FROM t GROUP BY GROUPING SETS (a, GROUPING SETS (GROUPING SETS ((b, c)), ()))",
                "SELECT 1 FROM t GROUP BY GROUPING SETS ((a), (b, c), ())",
            ),
        ] {
            let Statement::Query(query) = &*parse(written).unwrap()[0].statement else { panic!("{written}") };
            assert_eq!(query.to_string(), meant);
            let plain = Parser::parse_sql(&PostgreSqlDialect {}, written).map(|statements| statements[0].to_string());
            assert!(!plain.is_ok_and(|plain| plain == written), "the library now accepts this: {written}");
        }
    }

    #[test]
    fn exclude_must_end_a_frame() {
        for window in ["ORDER BY a EXCLUDE TIES", "ROWS CURRENT ROW EXCLUDE", "ROWS CURRENT ROW EXCLUDE TIES a"] {
            assert!(parse(&format!("SELECT f() OVER ({window})")).is_err(), "{window}");
        }
    }
}
