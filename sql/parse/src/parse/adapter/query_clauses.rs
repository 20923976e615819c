//! Token rewrites for ROWS FROM, GROUP BY DISTINCT, and the optional words ALL and ASYMMETRIC.
//!
//! `ROWS FROM (f() AS (a int), g())` becomes a call of [`Marker::RowsFrom`] with the arguments `f()::TABLE(a int)` and
//! `g()`. GROUP BY DISTINCT gets [`Marker::DistinctSets`] as its first key. The pass takes linear time.

use sqlparser::ast::{self, DataType, Expr, FunctionArg, FunctionArgExpr};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::words::{is_word, keyword};
use crate::parse::{Positions, START};

/// The current clause at one level of parentheses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Within {
    From,
    RowsFrom,
    Other,
}

fn is_rows_from(tokens: &[TokenWithSpan]) -> bool {
    matches!(tokens, [rows, from, open, ..]
        if keyword(rows) == Keyword::ROWS && keyword(from) == Keyword::FROM && open.token == Token::LParen)
}

/// The name of the clause that the tokens may begin with.
fn clause_at(tokens: &[TokenWithSpan]) -> Option<&'static str> {
    match (keyword(tokens.first()?), &tokens[1..]) {
        (Keyword::ROWS, _) if is_rows_from(tokens) => Some("ROWS FROM"),
        (Keyword::BETWEEN, [next, ..]) if is_word(next, "SYMMETRIC") => Some("BETWEEN SYMMETRIC"),
        (Keyword::BETWEEN, [next, ..]) if is_word(next, "ASYMMETRIC") => Some("BETWEEN ASYMMETRIC"),
        (Keyword::GROUP, [by, next, _, ..]) if keyword(by) == Keyword::BY => match keyword(next) {
            Keyword::DISTINCT => Some("GROUP BY DISTINCT"),
            Keyword::ALL => Some("GROUP BY ALL"),
            _ => None,
        },
        _ => None,
    }
}

/// A clause in `text` that leaves no trace in the syntax tree, and that binaries below feature level 5 cannot parse.
pub fn expanded_clause(text: &str) -> Option<&'static str> {
    let tokens = super::tokenize(text, START, &Positions::new(text)).ok()?;
    (0..tokens.len()).filter_map(|at| clause_at(&tokens[at..])).find(|clause| *clause != "ROWS FROM")
}

pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    if !(0..tokens.len()).any(|at| clause_at(&tokens[at..]).is_some()) {
        return;
    }
    let mut rest = std::mem::take(tokens).into_iter();
    let (mut within, mut outer, mut begins_item) = (Within::Other, Vec::new(), false);
    loop {
        let is_rows_from = begins_item && is_rows_from(rest.as_slice());
        let Some(token) = rest.next() else { return };
        let span = token.span;
        let earlier =
            |back: usize| tokens.len().checked_sub(back).map_or(Keyword::NoKeyword, |at| keyword(&tokens[at]));
        let (previous, follows_group_by) = (earlier(1), (earlier(2), earlier(1)) == (Keyword::GROUP, Keyword::BY));
        let was_item = std::mem::take(&mut begins_item);
        let mut replace = |with: &[Token]| tokens.extend(with.iter().map(|it| TokenWithSpan::new(it.clone(), span)));
        match (keyword(&token), &token.token) {
            _ if is_rows_from => {
                replace(&[Marker::RowsFrom.token(), Token::LParen]);
                rest.nth(1);
                outer.push(std::mem::replace(&mut within, Within::RowsFrom));
                continue;
            }
            (Keyword::AS, _) if within == Within::RowsFrom => {
                replace(&[Token::DoubleColon, Token::make_keyword("TABLE")]);
                // `compat::append` has put an empty alias before the list.
                let next = rest.as_slice().first().map(|it| &it.token);
                if matches!(next, Some(Token::Word(word)) if word.value.is_empty()) {
                    rest.next();
                }
                continue;
            }
            (Keyword::DISTINCT, _) if follows_group_by => {
                replace(&[Marker::DistinctSets.token(), Token::Comma]);
                continue;
            }
            (Keyword::ALL, _) if follows_group_by && !rest.as_slice().is_empty() => continue,
            _ if previous == Keyword::BETWEEN && is_word(&token, "ASYMMETRIC") => continue,
            (Keyword::FROM, _) if previous == Keyword::DISTINCT => {}
            (Keyword::FROM | Keyword::USING | Keyword::JOIN, _) => (within, begins_item) = (Within::From, true),
            (Keyword::LATERAL, _) => begins_item = true,
            (Keyword::SELECT, _) => within = Within::Other,
            (_, Token::Comma) => begins_item = within == Within::From,
            (_, Token::LParen) => {
                outer.push(std::mem::replace(&mut within, Within::Other));
                begins_item = was_item;
            }
            (_, Token::RParen) => within = outer.pop().unwrap_or(Within::Other),
            _ => {}
        }
        tokens.push(token);
    }
}

/// Whether GROUP BY has DISTINCT, and its keys.
pub fn split_distinct(keys: &[Expr]) -> (bool, &[Expr]) {
    match keys {
        [first, keys @ ..] if Marker::DistinctSets.is_expr(first) => (true, keys),
        _ => (false, keys),
    }
}

/// Whether the call of a function in FROM stands for ROWS FROM.
pub fn is_rows_from_call(name: &ast::ObjectName) -> bool {
    matches!(&name.0[..], [ast::ObjectNamePart::Identifier(name)] if Marker::RowsFrom.is_name(name))
}

/// A function of ROWS FROM.
pub struct RowsFromItem<'a> {
    /// Its name.
    pub name: &'a ast::ObjectName,
    /// Its arguments.
    pub arguments: &'a [FunctionArg],
    /// Its column definition list, which may be empty.
    pub columns: Vec<ast::TableAliasColumnDef>,
}

/// The function that an argument of [`Marker::RowsFrom`] stands for; `None` if it is not a plain call.
pub fn rows_from_item(argument: &FunctionArg) -> Option<RowsFromItem<'_>> {
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(item)) = argument else { return None };
    let (call, columns) = match item {
        Expr::Cast { expr, data_type: DataType::Table(Some(columns)), .. } => (&**expr, &columns[..]),
        other => (other, &[][..]),
    };
    let Expr::Function(call) = call else { return None };
    let ast::FunctionArguments::List(list) = &call.args else { return None };
    let is_plain = (call.over.is_none() && call.filter.is_none() && call.within_group.is_empty())
        && (list.duplicate_treatment.is_none() && list.clauses.is_empty())
        && columns.iter().all(|column| column.options.is_empty());
    let definition =
        |it: &ast::ColumnDef| ast::TableAliasColumnDef { name: it.name.clone(), data_type: Some(it.data_type.clone()) };
    let columns = columns.iter().map(definition).collect();
    is_plain.then_some(RowsFromItem { name: &call.name, arguments: &list.args, columns })
}

#[cfg(test)]
mod tests {
    use crate::parse::{Statement, parse};

    #[test]
    fn only_the_clauses_are_rewritten() {
        for (written, meant) in [
            ("SELECT * FROM t, ROWS FROM (f() AS (a INT), g())", "SELECT * FROM t, ROWS FROM(f()::TABLE(a INT), g())"),
            ("SELECT a, rows FROM (f(1) x CROSS JOIN t)", "SELECT a, rows FROM (f(1) x CROSS JOIN t)"),
            ("SELECT a IS DISTINCT FROM rows FROM (SELECT 1) s", "SELECT a IS DISTINCT FROM rows FROM (SELECT 1) s"),
            ("SELECT 1 FROM t GROUP BY ALL a", "SELECT 1 FROM t GROUP BY a"),
            ("SELECT a BETWEEN ASYMMETRIC 1 AND 2", "SELECT a BETWEEN 1 AND 2"),
            ("SELECT a BETWEEN SYMMETRIC 2 AND 1", "SELECT (a BETWEEN 2 AND 1 OR a BETWEEN 1 AND 2)"),
        ] {
            let Statement::Query(query) = &*parse(written).unwrap()[0].statement else { panic!("{written}") };
            assert_eq!(query.to_string(), meant);
        }
    }

    #[test]
    fn nested_symmetric_ranges_are_refused_before_they_grow_exponentially() {
        let nested = (0..40).fold("true".to_owned(), |inner, _| format!("true BETWEEN SYMMETRIC true AND ({inner})"));
        assert_eq!(parse(&format!("SELECT {nested}")).map(drop).unwrap_err().code.as_str(), "54001");
        let chained = format!("SELECT true{}", " BETWEEN SYMMETRIC true AND true".repeat(40));
        assert_eq!(parse(&chained).map(drop).unwrap_err().code.as_str(), "54001");
    }
}
