//! Token rewrites for PostgreSQL syntax that `sqlparser` rejects.
//!
//! A rewrite keeps the meaning and the source positions of what it touches, and takes time linear in the statement.
//! The test at the end fails once the library accepts a form: delete its rewrite then.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use super::marker::Marker;
use super::strings;
use super::words::{first_word, is_word, keyword};

/// Whether a locking clause is FOR NO KEY UPDATE or FOR KEY SHARE, and the names after its OF, if it has any.
pub fn split_lock_clause(clause: &sqlparser::ast::LockClause) -> (bool, Option<&[sqlparser::ast::ObjectNamePart]>) {
    match clause.of.as_ref().map(|names| &names.0[..]) {
        Some([first, names @ ..]) if first.as_ident().is_some_and(|name| Marker::KeyLock.is_name(name)) => {
            (true, Some(names).filter(|names| !names.is_empty()))
        }
        names => (false, names),
    }
}

/// Whether a token after `AS (` is a column's name, and not the start of a statement.
fn is_column_name(token: &TokenWithSpan) -> bool {
    use Keyword as K;
    matches!(token.token, Token::Word(_))
        && !matches!(
            keyword(token),
            K::SELECT | K::WITH | K::VALUES | K::TABLE | K::INSERT | K::UPDATE | K::DELETE | K::MERGE
        )
}

/// Whether a token is a cast or a comparison.
fn takes_row(token: &Token) -> bool {
    matches!(token, Token::DoubleColon | Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq)
}

/// Whether the statement may store its text in the catalog, where instances of the previous release must parse it.
fn is_stored(tokens: &[TokenWithSpan]) -> bool {
    matches!(first_word(tokens), Keyword::CREATE | Keyword::ALTER)
}

fn ends_with_insert_target(tokens: &[TokenWithSpan]) -> bool {
    let name = match tokens {
        [.., _, period, _] if period.token == Token::Period => 3,
        _ => 1,
    };
    matches!(tokens.split_at(tokens.len().saturating_sub(name)).0, [.., insert, into]
        if keyword(insert) == Keyword::INSERT && keyword(into) == Keyword::INTO)
}

/// Appends the next token of a statement, rewriting it or the tokens before it.
pub(in crate::parse) fn append(tokens: &mut Vec<TokenWithSpan>, mut token: TokenWithSpan) {
    strings::normalize_token(&mut token, tokens);
    let weaker: &[Keyword] = match keyword(&token) {
        Keyword::UPDATE => &[Keyword::FOR, Keyword::NO, Keyword::KEY],
        Keyword::SHARE => &[Keyword::FOR, Keyword::KEY],
        _ => &[],
    };
    // `FOR NO KEY UPDATE OF a` becomes `FOR UPDATE OF "".a`, and likewise `FOR KEY SHARE`.
    if !weaker.is_empty() && ends_with(tokens, weaker) {
        tokens.truncate(tokens.len() + 1 - weaker.len());
        let added = [Token::make_keyword("OF"), Marker::KeyLock.token()].map(|it| TokenWithSpan::new(it, token.span));
        tokens.push(token);
        return tokens.extend(added);
    }
    if keyword(&token) == Keyword::OF
        && tokens.last().is_some_and(|last| Marker::KeyLock.is_token(&last.token))
        && ends_with_locked_names(tokens)
    {
        token.token = Token::Period;
    }
    let span = token.span;
    match (&tokens[..], &token.token) {
        // `$1.*` becomes `($1).*`.
        ([.., parameter, period], Token::Mul)
            if matches!(parameter.token, Token::Placeholder(_))
                && period.token == Token::Period
                && !is_stored(tokens) =>
        {
            let (at, span) = (tokens.len() - 2, parameter.span);
            tokens.insert(at + 1, TokenWithSpan::new(Token::RParen, span));
            tokens.insert(at, TokenWithSpan::new(Token::LParen, span));
            token.token = Marker::AllFields.token();
        }
        // The query `TABLE ONLY t` becomes `SELECT * FROM ONLY t`. So does `TABLE t` where the library would take it
        // for an alias.
        ([before @ .., table], Token::Word(_))
            if keyword(table) == Keyword::TABLE
                && (keyword(&token) == Keyword::ONLY || ends_with_insert_target(before))
                && !is_stored(tokens)
                && !matches!(first_word(tokens), Keyword::LOCK | Keyword::TRUNCATE) =>
        {
            let span = table.span;
            tokens.pop();
            let words = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            tokens.extend(words.map(|word| TokenWithSpan::new(word, span)));
        }
        // `(record).*` becomes the selection of a field named `*`.
        ([.., close, period], Token::Mul)
            if matches!(close.token, Token::RParen | Token::RBracket) && period.token == Token::Period =>
        {
            token.token = Marker::AllFields.token();
        }
        // The library ends a select item or an argument at `relation.*`, so an operator after it needs parentheses.
        ([.., name, period, star], next)
            if star.token == Token::Mul
                && period.token == Token::Period
                && matches!(name.token, Token::Word(_))
                && (keyword(&token) == Keyword::IS || takes_row(next)) =>
        {
            let mut first = tokens.len() - 3;
            while let [.., qualifier, period] = &tokens[..first]
                && period.token == Token::Period
                && matches!(qualifier.token, Token::Word(_))
            {
                first -= 2;
            }
            tokens.insert(first, TokenWithSpan::new(Token::LParen, tokens[first].span));
            tokens.push(TokenWithSpan::new(Token::RParen, span));
        }
        // `VARIADIC array` becomes the named argument `VARIADIC => array`.
        ([.., before, marker], next)
            if matches!(before.token, Token::LParen | Token::Comma)
                && is_word(marker, "VARIADIC")
                && *next != Token::RArrow =>
        {
            let last = tokens.len() - 1;
            tokens[last].token = Marker::Variadic.token();
            tokens.push(TokenWithSpan::new(Token::RArrow, span));
        }
        // `function() AS (column type, …)` gets an empty alias.
        ([.., close, word, open, column], Token::Word(_))
            if close.token == Token::RParen
                && keyword(word) == Keyword::AS
                && open.token == Token::LParen
                && is_column_name(column) =>
        {
            tokens.insert(tokens.len() - 2, TokenWithSpan::new(Token::make_word("", Some('"')), span));
        }
        _ => {}
    }
    if token.token == Token::Comma && ends_with_locked_names(tokens) {
        // The library takes one name after FOR UPDATE OF, so `a, b` becomes `a.b`. The binder splits it again.
        token.token = Token::Period;
    } else if let Some((operator, sign)) = split_sign(&token.token) {
        let Span { start, end } = token.span;
        let between = Location { column: end.column.saturating_sub(1), ..end };
        tokens.push(TokenWithSpan::new(operator, Span::new(start, between)));
        token = TokenWithSpan::new(sign, Span::new(between, end));
    }
    tokens.push(token);
}

/// Rewrites `FETCH FIRST count ROWS ONLY` as `LIMIT count`. The library accepts only a bare literal as the count, and
/// no FETCH after FOR UPDATE.
pub(super) fn fetch_as_limit(tokens: &mut Vec<TokenWithSpan>) {
    // The FETCH clauses whose end is still to come, with their parenthesis depth.
    let mut open: Vec<(usize, isize)> = Vec::new();
    let (mut depth, mut dropped) = (0, false);
    for at in 1..tokens.len() {
        depth += isize::from(tokens[at].token == Token::LParen) - isize::from(tokens[at].token == Token::RParen);
        match (keyword(&tokens[at - 1]), keyword(&tokens[at])) {
            (Keyword::FETCH, Keyword::FIRST | Keyword::NEXT) => open.push((at - 1, depth)),
            (Keyword::ROW | Keyword::ROWS, end @ (Keyword::ONLY | Keyword::WITH)) => {
                let Some((fetch, _)) = open.pop_if(|(_, opened_at)| *opened_at == depth) else { continue };
                // LIMIT has no WITH TIES, and PERCENT is refused by name.
                if end == Keyword::WITH || keyword(&tokens[at - 2]) == Keyword::PERCENT {
                    continue;
                }
                let has_count = fetch + 2 < at - 1;
                tokens[fetch].token = Token::make_keyword("LIMIT");
                tokens[fetch + 1].token = if has_count { Token::EOF } else { Token::Number("1".to_owned(), false) };
                (tokens[at - 1].token, tokens[at].token) = (Token::EOF, Token::EOF);
                dropped = true;
            }
            _ => {}
        }
    }
    if dropped {
        tokens.retain(|token| token.token != Token::EOF);
    }
}

fn ends_with(tokens: &[TokenWithSpan], words: &[Keyword]) -> bool {
    tokens.len() >= words.len() && tokens[tokens.len() - words.len()..].iter().map(keyword).eq(words.iter().copied())
}

/// Whether the tokens end with `FOR UPDATE OF` or `FOR SHARE OF` and a list of names.
fn ends_with_locked_names(mut tokens: &[TokenWithSpan]) -> bool {
    // Bounded, because this runs at every comma.
    for _ in 0..64 {
        let [before @ .., TokenWithSpan { token: Token::Word(_), .. }] = tokens else { return false };
        match before {
            [rest @ .., TokenWithSpan { token: Token::Period, .. }] => tokens = rest,
            _ => {
                return [Keyword::UPDATE, Keyword::SHARE]
                    .iter()
                    .any(|how| ends_with(before, &[Keyword::FOR, *how, Keyword::OF]));
            }
        }
    }
    false
}

/// Splits a token such as the `>-` of `a>-1` into its operator and the operand's sign. In PostgreSQL an operator can
/// end in a sign only if it contains one of the characters listed here.
fn split_sign(token: &Token) -> Option<(Token, Token)> {
    let Token::CustomBinaryOperator(text) = token else { return None };
    if text.contains(['~', '!', '@', '#', '%', '^', '&', '|', '`', '?']) {
        return None;
    }
    let (operator, sign) = match text.strip_suffix('-') {
        Some(operator) => (operator, Token::Minus),
        None => (text.strip_suffix('+')?, Token::Plus),
    };
    let operator = match operator {
        ">" => Token::Gt,
        ">=" => Token::GtEq,
        "<>" => Token::Neq,
        "-" => Token::Minus,
        "+" => Token::Plus,
        "*" => Token::Mul,
        "/" => Token::Div,
        "<<" => Token::ShiftLeft,
        ">>" => Token::ShiftRight,
        "->" => Token::Arrow,
        "->>" => Token::LongArrow,
        _ => return None,
    };
    Some((operator, sign))
}

#[cfg(test)]
mod tests {
    use sqlparser::dialect::PostgreSqlDialect;
    use sqlparser::parser::Parser;

    use crate::parse::{Statement, parse};

    #[test]
    fn each_rewrite_is_right_and_still_needed() {
        for (written, meant) in [
            ("SELECT a FROM t FOR NO KEY UPDATE", r#"SELECT a FROM t FOR UPDATE OF """#),
            ("SELECT a FROM t, u FOR KEY SHARE OF t, u", r#"SELECT a FROM t, u FOR SHARE OF "".t.u"#),
            ("SELECT a FROM t, u FOR UPDATE OF t, u", "SELECT a FROM t, u FOR UPDATE OF t.u"),
            ("SELECT (a).*, (b)[1].*", r#"SELECT (a)."*", (b)[1]."*""#),
            ("SELECT $1.*", r#"SELECT ($1)."*""#),
            ("SELECT f(1, variadic a)", "SELECT f(1, VARIADIC => a)"),
            ("SELECT * FROM f(1) AS (a INT)", r#"SELECT * FROM f(1) AS "" (a INT)"#),
            ("SELECT a>-1", "SELECT a > -1"),
            ("SELECT a FROM t FETCH FIRST (2) ROWS ONLY", "SELECT a FROM t LIMIT (2)"),
            ("SELECT a FROM t OFFSET 1 ROW FETCH NEXT ($1) ROWS ONLY", "SELECT a FROM t LIMIT ($1) OFFSET 1 ROW"),
            ("SELECT a FROM t FOR UPDATE FETCH FIRST ROW ONLY", "SELECT a FROM t LIMIT 1 FOR UPDATE"),
            ("SELECT a FETCH FIRST (SELECT 2 FETCH NEXT ROW ONLY) ROWS ONLY", "SELECT a LIMIT (SELECT 2 LIMIT 1)"),
        ] {
            let Statement::Query(query) = &*parse(written).unwrap()[0].statement else { panic!("{written}") };
            assert_eq!(query.to_string(), meant);
            let plain = Parser::parse_sql(&PostgreSqlDialect {}, written).map(|statements| statements[0].to_string());
            let is_understood = plain.is_ok_and(|plain| plain == meant || plain == written);
            assert!(!is_understood, "the library now accepts this, so its rewrite can go: {written}");
        }
    }
}
