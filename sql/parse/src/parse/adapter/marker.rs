//! Markers carry syntax for which the library's tree has no field through its parser.
//!
//! A pass writes a marker as a token that the library accepts there, and the pass's file reads it back from the tree.
//! Stored definitions contain some of these texts, so they must not change.

use sqlparser::ast::{Expr, Ident, Value};
use sqlparser::tokenizer::Token;

/// A token that a pass inserts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The field name in `(record).*`.
    AllFields,
    /// The first name after the OF of FOR NO KEY UPDATE or FOR KEY SHARE.
    KeyLock,
    /// The name of the argument after VARIADIC.
    Variadic,
    /// The part of an assignment's target that holds a subscript.
    Subscript,
    /// The name of the CTE that holds the SEARCH and CYCLE clauses of the one before it.
    SearchOrCycle,
    /// The operator in `WHERE CURRENT OF cursor`.
    CurrentOf,
    /// The operator between the key and the value of a JSON member.
    JsonMember,
    /// The start of the arguments of `JSON_TABLE`, which the library reads as a call with one argument.
    JsonTable,
    /// The options of RETURNING WITH.
    ReturningOld,
    ReturningNew,
    /// The EXCLUDE clauses of a window frame.
    ExcludeNoOthers,
    ExcludeCurrentRow,
    ExcludeGroup,
    ExcludeTies,
    /// The name of the call whose arguments are the functions of ROWS FROM.
    RowsFrom,
    /// The first key of GROUP BY DISTINCT.
    DistinctSets,
    /// The prefix of a placeholder that holds a chunk of a long list.
    Chunk,
}

/// The kind of token that a marker is.
enum Form {
    Word,
    QuotedWord,
    Operator,
    Placeholder,
}

impl Marker {
    const fn definition(self) -> (Form, &'static str) {
        match self {
            Marker::AllFields => (Form::QuotedWord, "*"),
            Marker::KeyLock => (Form::QuotedWord, ""),
            Marker::Variadic => (Form::Word, "VARIADIC"),
            Marker::Subscript => (Form::Word, "[]"),
            Marker::SearchOrCycle => (Form::Word, "SEARCH OR CYCLE"),
            Marker::CurrentOf => (Form::Operator, "OF"),
            Marker::JsonMember => (Form::Operator, "VALUE"),
            Marker::JsonTable => (Form::Placeholder, "JSON_TABLE"),
            Marker::ReturningOld => (Form::Placeholder, "OLD"),
            Marker::ReturningNew => (Form::Placeholder, "NEW"),
            Marker::ExcludeNoOthers => (Form::Placeholder, "EXCLUDE NO OTHERS"),
            Marker::ExcludeCurrentRow => (Form::Placeholder, "EXCLUDE CURRENT ROW"),
            Marker::ExcludeGroup => (Form::Placeholder, "EXCLUDE GROUP"),
            Marker::ExcludeTies => (Form::Placeholder, "EXCLUDE TIES"),
            Marker::RowsFrom => (Form::Word, "ROWS FROM"),
            Marker::DistinctSets => (Form::Placeholder, "DISTINCT"),
            Marker::Chunk => (Form::Placeholder, " "),
        }
    }

    pub(super) const fn text(self) -> &'static str {
        self.definition().1
    }

    pub(super) fn token(self) -> Token {
        match self.definition() {
            (Form::Word, text) => Token::make_word(text, None),
            (Form::QuotedWord, text) => Token::make_word(text, Some('"')),
            (Form::Operator, text) => Token::CustomBinaryOperator(text.to_owned()),
            (Form::Placeholder, text) => Token::Placeholder(text.to_owned()),
        }
    }

    pub(super) fn is_token(self, token: &Token) -> bool {
        match (self.definition(), token) {
            ((Form::Word, text), Token::Word(word)) => word.quote_style.is_none() && word.value == text,
            ((Form::QuotedWord, text), Token::Word(word)) => word.value == text,
            ((Form::Operator, text), Token::CustomBinaryOperator(found))
            | ((Form::Placeholder, text), Token::Placeholder(found)) => found == text,
            _ => false,
        }
    }

    /// Whether the library has made `name` of this marker.
    pub fn is_name(self, name: &Ident) -> bool {
        match self.definition() {
            (Form::Word, text) => name.quote_style.is_none() && name.value == text,
            (Form::QuotedWord, text) => name.value == text,
            (Form::Operator | Form::Placeholder, _) => false,
        }
    }

    /// Whether the library has made `expr` of this placeholder.
    pub(super) fn is_expr(self, expr: &Expr) -> bool {
        matches!(expr, Expr::Value(it) if matches!(&it.value, Value::Placeholder(text) if text == self.text()))
    }
}
