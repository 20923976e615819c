//! Subscripts in the targets of `SET` and in the column list of `INSERT`, which `sqlparser` rejects.
//!
//! The library reads a target as a dotted name, and lets a part of such a name be a call. So `a[1:2]` is rewritten to
//! `a.M(M[1:2])`, where `M` is a word that no SQL text can contain. [`target_subscript`] reads the subscript back.

use sqlparser::ast::{AccessExpr, Expr, FunctionArg, FunctionArgExpr, ObjectNamePart, Subscript};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::words::keyword;

/// The subscript that a part of an assignment's target stands for; `None` if the part is a name.
pub fn target_subscript(part: &ObjectNamePart) -> Option<&Subscript> {
    if let ObjectNamePart::Function(call) = part
        && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = &call.args[..]
        && let Expr::CompoundFieldAccess { access_chain, .. } = argument
        && let [AccessExpr::Subscript(subscript)] = &access_chain[..]
    {
        return Some(subscript);
    }
    None
}

/// The position within a statement, or within one pair of parentheses or brackets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Other,
    /// Between INSERT INTO and the column list or the source.
    InsertTable,
    /// Between UPDATE and SET.
    UpdateTable,
    /// Before the `=` of an assignment.
    SetTarget,
    /// After the `=` of an assignment.
    SetValue,
    /// In a parenthesized list of targets.
    TargetList,
}

/// The state after the token at this index, which is not a parenthesis or bracket.
fn advance(state: State, tokens: &[TokenWithSpan], at: usize) -> State {
    use Keyword as K;
    let previous = at.checked_sub(1).map(|before| &tokens[before]);
    if previous.is_some_and(|previous| previous.token == Token::Period) {
        return state;
    }
    let follows = |word| previous.is_some_and(|previous| keyword(previous) == word);
    let precedes_parenthesis = tokens.get(at + 1).is_some_and(|next| next.token == Token::LParen);
    match (state, &tokens[at].token, keyword(&tokens[at])) {
        (State::SetTarget, Token::Eq, _) => State::SetValue,
        (State::SetValue, Token::Comma, _) | (State::UpdateTable, _, K::SET) => State::SetTarget,
        (State::SetValue, _, K::FROM | K::WHERE | K::RETURNING) if !follows(K::DISTINCT) => State::Other,
        (State::InsertTable | State::TargetList, _, K::SELECT | K::WITH | K::TABLE | K::DEFAULT) => State::Other,
        (State::InsertTable | State::TargetList, _, K::VALUES) if precedes_parenthesis && !follows(K::INTO) => {
            State::Other
        }
        (State::Other, _, K::INTO) if follows(K::INSERT) => State::InsertTable,
        (State::Other, _, K::UPDATE) if !follows(K::ON) && !follows(K::FOR) => State::UpdateTable,
        _ => state,
    }
}

/// Rewrites the subscripts of all targets, in time linear in the statement.
pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    // The states around the open parentheses and brackets.
    let mut enclosing = Vec::new();
    let mut state = State::Other;
    // The indexes of the opening and closing brackets of targets.
    let mut brackets = Vec::new();
    let is_target = |state| matches!(state, State::SetTarget | State::TargetList);
    for (at, token) in tokens.iter().enumerate() {
        match token.token {
            Token::LParen => {
                let opens_list = matches!(state, State::InsertTable | State::SetTarget);
                enclosing.push(if matches!(state, State::InsertTable | State::TargetList) {
                    State::Other
                } else {
                    state
                });
                state = if opens_list { State::TargetList } else { State::Other };
            }
            Token::LBracket => {
                brackets.extend(is_target(state).then_some(at));
                enclosing.push(std::mem::replace(&mut state, State::Other));
            }
            Token::RParen | Token::RBracket => {
                state = enclosing.pop().unwrap_or(State::Other);
                brackets.extend((token.token == Token::RBracket && is_target(state)).then_some(at));
            }
            _ => state = advance(state, tokens, at),
        }
    }
    if brackets.is_empty() {
        return;
    }
    let mut brackets = brackets.into_iter().peekable();
    for (at, token) in std::mem::take(tokens).into_iter().enumerate() {
        let span = token.span;
        let added = |token| TokenWithSpan::new(token, span);
        match brackets.next_if_eq(&at) {
            None => tokens.push(token),
            Some(_) if token.token == Token::RBracket => tokens.extend([token, added(Token::RParen)]),
            Some(_) => {
                let marker = Marker::Subscript.token();
                tokens.extend([Token::Period, marker.clone(), Token::LParen, marker].map(added));
                tokens.push(token);
            }
        }
    }
}
