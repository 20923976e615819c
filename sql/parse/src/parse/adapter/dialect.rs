//! PostgreSQL's dialect, with PostgreSQL's operator precedence, and limits where the library takes exponential time.
//!
//! The library backtracks: it parses a text as one construct, and again as another if that fails. Nested constructs of
//! this kind are parsed 2ⁿ times, so thirty levels would occupy a thread permanently. One of them (expressions as
//! argument names) is switched off here. For the others, parsed operands are counted, and a statement is refused if it
//! has far more of them than tokens. Joins are checked earlier ([`super::token_checks`]), because they can be nested
//! without any operand.

use std::any::TypeId;
use std::cell::Cell;

use sqlparser::ast::{self, BinaryOperator, CastKind, Expr, Ident, InTarget, ObjectNamePart, UnaryOperator};
use sqlparser::dialect::{BindPlaceholderStyle, Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::string_calls;
use super::syntax::DeepCopy;
use super::words::{is_isnull, is_word, keyword};
use crate::keywords;

fn peek_at_local(parser: &Parser) -> bool {
    parser.peek_keyword(Keyword::AT) && is_word(parser.peek_nth_token_ref(1), "LOCAL")
}

/// `value AT LOCAL` as the call that it stands for.
fn at_local(parser: &mut Parser, value: &Expr) -> Expr {
    (0..2).for_each(|_| parser.advance_token());
    let args = vec![ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(value.deep_copy()))];
    let list = ast::FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() };
    let name = vec![Ident::new("pg_catalog"), Ident::new("timezone")];
    Expr::Function(super::sql_json::call_of(name, ast::FunctionArguments::List(list)))
}

/// Marks words as names where the library would take them for keywords without asking the dialect. `TOP 10` and
/// `WITH ROLLUP` stay, to be refused by name.
pub(super) fn unreserve_names(tokens: &mut [TokenWithSpan]) {
    use Keyword as K;
    let mut before = K::NoKeyword;
    for at in 0..tokens.len() {
        let next = tokens.get(at + 1).map_or(&Token::EOF, |next| &next.token);
        let (own, after) = (keyword(&tokens[at]), tokens.get(at + 1).map(keyword));
        let is_name = match own {
            K::TOP => !matches!(next, Token::Number(..)),
            K::CUBE | K::ROLLUP | K::UNNEST => before != K::WITH && *next != Token::LParen,
            K::DIRECTORY | K::LOCAL => before == K::INTO && !matches!(after, Some(K::TEMP | K::TEMPORARY)),
            K::RECURSIVE => after == Some(K::AS) || *next == Token::LParen,
            K::REPLACE => before == K::UPDATE,
            _ => false,
        };
        if is_name && let Token::Word(word) = &mut tokens[at].token {
            word.keyword = K::NoKeyword;
        }
        before = own;
    }
}

/// Makes ordinary operators of those that the library splits, such as `<+>`, `*=` and `?@>`, and of `<=>`, which it
/// ranks as a comparison.
pub(super) fn repair_operators(tokens: &mut Vec<TokenWithSpan>) {
    let mut has_joined = false;
    for at in 0..tokens.len() {
        // In `a.*=b.*`, the star belongs to the operand.
        let is_star_operator = tokens[at].token == Token::Mul && at > 0 && tokens[at - 1].token != Token::Period;
        match &mut tokens[at..] {
            [only, ..] if only.token == Token::Spaceship => only.token = Token::CustomBinaryOperator("<=>".to_owned()),
            [first, second, third, ..]
                if (&first.token, &second.token, &third.token) == (&Token::Lt, &Token::Plus, &Token::Gt)
                    && (first.span.end, second.span.end) == (second.span.start, third.span.start) =>
            {
                (first.token, first.span.end) = (Token::CustomBinaryOperator("<+>".to_owned()), third.span.end);
                (second.token, third.token, has_joined) = (Token::EOF, Token::EOF, true);
            }
            [first, second, ..]
                if (matches!(
                    (&first.token, &second.token),
                    (Token::DoubleEq, Token::Eq) | (Token::Mul, Token::Mul)
                ) || (is_star_operator && is_comparison(&second.token)))
                    && first.span.end == second.span.start =>
            {
                (first.token, first.span.end) =
                    (Token::CustomBinaryOperator(format!("{first}{second}")), second.span.end);
                (second.token, has_joined) = (Token::EOF, true);
            }
            [first, second, ..]
                if first.token == Token::Question
                    && matches!(second.token, Token::AtArrow | Token::ArrowAt | Token::AtSign | Token::Tilde)
                    && first.span.end == second.span.start =>
            {
                (first.token, first.span.end) = (Token::CustomBinaryOperator(format!("?{second}")), second.span.end);
                (second.token, has_joined) = (Token::EOF, true);
            }
            _ => {}
        }
    }
    if has_joined {
        tokens.retain(|token| token.token != Token::EOF);
    }
}

fn is_comparison(token: &Token) -> bool {
    matches!(token, Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq)
}

/// Whether PostgreSQL lets the word name a column or a table.
fn is_name(token: &TokenWithSpan) -> bool {
    matches!(&token.token, Token::Word(word) if keywords::can_name_a_table(&word.value))
}

/// Whether the token can follow an item of a select list, and cannot begin an operand.
fn ends_select_item(token: &TokenWithSpan) -> bool {
    use Keyword as K;
    matches!(token.token, Token::Comma | Token::RParen | Token::EOF)
        || matches!(
            keyword(token),
            K::FROM | K::INTO | K::WHERE | K::GROUP | K::HAVING | K::WINDOW | K::ON | K::RETURNING
        )
        || continues_query(keyword(token))
}

/// Whether an operator of another dialect, or the word OPERATOR, comes next as a column alias.
fn peek_operator_as_alias(parser: &Parser) -> bool {
    use Keyword as K;
    let word = keyword(parser.peek_token_ref());
    matches!(word, K::DIV | K::GLOB | K::MATCH | K::MEMBER | K::OPERATOR | K::REGEXP | K::RLIKE | K::XOR)
        && ends_select_item(parser.peek_nth_token_ref(1))
}

/// Whether the SET that was just read begins the assignments of an UPDATE.
fn begins_assignments(parser: &Parser) -> bool {
    let is_boundary = |token: &&TokenWithSpan| {
        token.token == Token::Comma
            || matches!(keyword(token), Keyword::UPDATE | Keyword::FROM | Keyword::JOIN | Keyword::USING)
    };
    // The token directly before SET belongs to the table, whichever word it is.
    let mut earlier = (0..parser.get_current_index().saturating_sub(1)).rev().map(|at| parser.token_at(at));
    parser.peek_nth_token_ref(1).token == Token::Eq || earlier.find(is_boundary).map(keyword) == Some(Keyword::UPDATE)
}

/// A column named `trim` or `exists`. It is quoted, because release 0.3 could not read it in a stored expression.
fn column_named_as_call(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    if !matches!(keyword(parser.peek_token_ref()), Keyword::TRIM | Keyword::EXISTS) || is_parenthesis(parser, 1) {
        return None;
    }
    let quoted = |name: Ident| Ident::with_quote_and_span('"', name.span, name.value.to_ascii_lowercase());
    Some(parser.parse_identifier().map(quoted).map(Expr::Identifier))
}

/// `NOT exists`, where `exists` is a column. The library expects a subquery.
fn peek_negated_column(parser: &Parser) -> bool {
    parser.peek_keyword(Keyword::NOT)
        && keyword(parser.peek_nth_token_ref(1)) == Keyword::EXISTS
        && !is_parenthesis(parser, 2)
}

/// `left OPERATOR(schema.op) ANY (…)`, and the same with ALL, which the library refuses.
fn quantified_operator(parser: &mut Parser, left: &Expr) -> Option<Result<Expr, ParserError>> {
    let token = |n| &parser.peek_nth_token_ref(n).token;
    let keyword = |n| if let Token::Word(word) = token(n) { word.keyword } else { Keyword::NoKeyword };
    if keyword(0) != Keyword::OPERATOR || *token(1) != Token::LParen {
        return None;
    }
    let end = if *token(3) == Token::Period { 5 } else { 3 };
    let quantifier = keyword(end + 1);
    if *token(end) != Token::RParen
        || !matches!(quantifier, Keyword::ANY | Keyword::SOME | Keyword::ALL)
        || *token(end + 2) != Token::LParen
    {
        return None;
    }
    let compare_op = match token(end - 1) {
        Token::Eq => BinaryOperator::Eq,
        Token::Neq => BinaryOperator::NotEq,
        _ => BinaryOperator::PGCustomBinaryOperator((2..end).step_by(2).map(|n| token(n).to_string()).collect()),
    };
    let is_query = matches!(keyword(end + 3), Keyword::SELECT | Keyword::WITH | Keyword::VALUES);
    (0..end + 3).for_each(|_| parser.advance_token());
    let right = if is_query { parser.parse_query().map(Expr::Subquery) } else { parser.parse_expr() };
    Some(right.and_then(|right| {
        parser.expect_token(&Token::RParen)?;
        let (left, right) = (Box::new(left.deep_copy()), Box::new(right));
        Ok(match quantifier {
            Keyword::ALL => Expr::AllOp { left, compare_op, right },
            _ => Expr::AnyOp { left, compare_op, right, is_some: quantifier == Keyword::SOME },
        })
    }))
}

/// `INTERVAL(p) 'text'` as the cast that it stands for. The library would drop the precision.
fn interval_with_precision(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    let token = |n| &parser.peek_nth_token_ref(n).token;
    let is_keyword =
        |n, keywords: &[Keyword]| matches!(token(n), Token::Word(word) if keywords.contains(&word.keyword));
    let fields = [Keyword::YEAR, Keyword::MONTH, Keyword::DAY, Keyword::HOUR, Keyword::MINUTE, Keyword::SECOND];
    if !is_keyword(0, &[Keyword::INTERVAL])
        || !matches!((token(1), token(2), token(3)), (Token::LParen, Token::Number(..), Token::RParen))
    {
        return None;
    }
    if is_keyword(5, &fields) {
        return Some(parser.expected("no field after INTERVAL(p)", parser.peek_nth_token(5)));
    }
    Some(parser.parse_data_type().and_then(|data_type| {
        let expr = Box::new(Expr::Value(parser.parse_value()?));
        Ok(Expr::Cast { kind: CastKind::Cast, expr, data_type, format: None })
    }))
}

/// Whether the word may follow a query in parentheses: an operator between queries, or a clause for all of them.
fn continues_query(word: Keyword) -> bool {
    matches!(
        word,
        Keyword::UNION
            | Keyword::INTERSECT
            | Keyword::EXCEPT
            | Keyword::ORDER
            | Keyword::LIMIT
            | Keyword::OFFSET
            | Keyword::FETCH
            | Keyword::FOR
    )
}

/// The kind of token that follows a pair of parentheses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterParentheses {
    /// A token that continues a parenthesized query.
    Query,
    Parenthesis,
    Other,
}

fn is_parenthesis(parser: &Parser, ahead: usize) -> bool {
    parser.peek_nth_token_ref(ahead).token == Token::LParen
}

/// Whether `ANY (` or the like was just read: these parentheses are the operator's own.
fn is_after_any(parser: &Parser) -> bool {
    parser.get_current_token().token == Token::LParen
        && matches!(&parser.get_previous_token().token, Token::Word(word) if matches!(word.keyword, Keyword::ANY | Keyword::ALL | Keyword::SOME))
}

/// Whether a query begins. `values` alone may be a column.
fn begins_query(parser: &Parser) -> bool {
    match &parser.peek_token_ref().token {
        Token::Word(word) if word.quote_style.is_none() => {
            matches!(word.keyword, Keyword::SELECT | Keyword::WITH)
                || word.keyword == Keyword::VALUES && is_parenthesis(parser, 1)
        }
        _ => false,
    }
}

/// How often each token may be parsed as the start of an operand, on average. The base budget is added to that.
const PARSES_PER_TOKEN: usize = 16;
const BASE_PARSE_BUDGET: usize = 10_000;
/// This many tokens of lookahead count as one parsed operand.
const LOOKAHEAD_PER_PARSE: usize = 64;
/// How many joins of a statement may nest without parentheses, and the stack that one more level needs.
const NESTED_JOINS_MAX: usize = 100;
const NESTED_JOIN_STACK: usize = 64 << 10;

/// The maximum nesting of parentheses and subqueries.
pub(super) const MAX_NESTING: usize = 150;

/// The dialect of one statement.
#[derive(Debug)]
pub(in crate::parse) struct QuorateDialect {
    postgresql: PostgreSqlDialect,
    /// How many more operands may be read.
    parse_budget: Cell<usize>,
    /// The joins parsed so far.
    joins: Cell<usize>,
    /// Set if parsing was stopped for lack of memory.
    pub(in crate::parse) exhausted: Cell<Option<quorate_budget::Exhausted>>,
}

impl QuorateDialect {
    /// The dialect for a statement with this many tokens.
    pub(in crate::parse) fn new(tokens: usize) -> QuorateDialect {
        let left = Cell::new(tokens.saturating_mul(PARSES_PER_TOKEN).saturating_add(BASE_PARSE_BUDGET));
        QuorateDialect {
            postgresql: PostgreSqlDialect {},
            parse_budget: left,
            joins: Cell::new(0),
            exhausted: Cell::new(None),
        }
    }

    pub(in crate::parse) fn parser(&self, tokens: Vec<TokenWithSpan>) -> Parser<'_> {
        Parser::new(self).with_recursion_limit(MAX_NESTING).with_tokens_with_locations(tokens)
    }

    /// BETWEEN SYMMETRIC as two ranges, as in PostgreSQL. The copy of the operands counts as parsing them again.
    fn between_symmetric(&self, parser: &mut Parser, operand: &Expr, negated: bool) -> Result<Expr, ParserError> {
        let first = parser.parse_between(operand.deep_copy(), negated)?;
        let (mut second, mut size) = (first.deep_copy(), 0);
        super::syntax::rewrite_expressions(&mut second, &mut |_| size += 1);
        let left = self.parse_budget.get().checked_sub(size);
        self.parse_budget.set(left.unwrap_or(0));
        left.ok_or(ParserError::RecursionLimitExceeded)?;
        if let Expr::Between { low, high, .. } = &mut second {
            std::mem::swap(low, high);
        }
        let op = if negated { BinaryOperator::And } else { BinaryOperator::Or };
        Ok(Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(first), op, right: Box::new(second) })))
    }

    /// Classifies the token after the parentheses that open this many tokens ahead. Reads no further than that token.
    fn peek_after_parentheses(&self, parser: &mut Parser, ahead: usize) -> AfterParentheses {
        let (mut read, mut open) = (0, 0);
        loop {
            parser.advance_token();
            read += 1;
            match parser.get_current_token().token {
                Token::LParen if read > ahead => open += 1,
                Token::RParen if read > ahead => open -= 1,
                Token::EOF => break,
                _ => {}
            }
            if read > ahead && open == 0 {
                break;
            }
        }
        let behind = match &parser.peek_token_ref().token {
            Token::RParen => AfterParentheses::Parenthesis,
            Token::Word(word) if continues_query(word.keyword) => AfterParentheses::Query,
            _ => AfterParentheses::Other,
        };
        for _ in 0..read {
            parser.prev_token();
        }
        self.parse_budget.set(self.parse_budget.get().saturating_sub(read / LOOKAHEAD_PER_PARSE));
        behind
    }
}

macro_rules! as_postgresql {
    ($($question:ident)*) => {
        $(fn $question(&self) -> bool {
            self.postgresql.$question()
        })*
    };
}

impl Dialect for QuorateDialect {
    fn dialect(&self) -> TypeId {
        self.postgresql.dialect()
    }

    fn supports_named_fn_args_with_expr_name(&self) -> bool {
        false
    }

    /// [`super::numbers`] has made them decimal.
    fn supports_non_decimal_integer_literals(&self) -> bool {
        false
    }

    /// COPY data arrives in protocol messages. Text after `COPY … FROM STDIN;` is more statements.
    fn supports_copy_from_stdin_data(&self) -> bool {
        false
    }

    /// `f(a AS b)` is valid only in XML functions, which we do not have.
    fn supports_aliased_function_args(&self) -> bool {
        false
    }

    /// False enables `a JOIN b JOIN c ON … ON …`. The library calls this once for each join and then recurses without a
    /// limit, so the form is switched off, and becomes a syntax error, before the stack can overflow.
    fn supports_left_associative_joins_without_parens(&self) -> bool {
        self.joins.set(self.joins.get() + 1);
        self.joins.get() > NESTED_JOINS_MAX || stacker::remaining_stack().is_some_and(|left| left < NESTED_JOIN_STACK)
    }

    /// After a select list without FROM, the library would take the first word of these clauses for an alias.
    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        let begins_clause = match keyword {
            Keyword::FOR => true,
            Keyword::ON => parser.peek_keyword(Keyword::CONFLICT),
            Keyword::WINDOW => is_word(parser.peek_nth_token_ref(1), "AS"),
            _ => false,
        };
        // The library also reserves the clauses of other dialects. Of these, MINUS works as EXCEPT.
        let is_label =
            |parser: &Parser| ends_select_item(parser.peek_token_ref()) && is_name(parser.get_current_token());
        !begins_clause && (self.postgresql.is_column_alias(keyword, parser) || is_label(parser))
    }

    fn is_identifier_generating_function_name(&self, name: &Ident, _: &[ObjectNamePart]) -> bool {
        Marker::Subscript.is_name(name)
    }

    fn is_table_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        match keyword {
            Keyword::SET => !begins_assignments(parser),
            _ => self.postgresql.is_table_alias(keyword, parser) || is_name(parser.get_current_token()),
        }
    }

    fn supports_string_literal_column_alias(&self, explicit: bool) -> bool {
        self.postgresql.supports_string_literal_column_alias(explicit)
    }

    fn supports_string_literal_table_alias(&self, explicit: bool) -> bool {
        self.postgresql.supports_string_literal_table_alias(explicit)
    }

    fn is_interval_qualifier(&self, keyword: Keyword) -> bool {
        self.postgresql.is_interval_qualifier(keyword)
    }

    fn is_custom_type_typed_string(&self, first: Keyword, qualified: bool) -> bool {
        self.postgresql.is_custom_type_typed_string(first, qualified)
    }

    fn ordered_bind_placeholder_style(&self) -> Option<BindPlaceholderStyle> {
        self.postgresql.ordered_bind_placeholder_style()
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        self.postgresql.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        self.postgresql.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        self.postgresql.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        self.postgresql.is_identifier_part(ch)
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        self.postgresql.is_reserved_for_identifier(keyword)
    }

    fn is_custom_operator_part(&self, ch: char) -> bool {
        self.postgresql.is_custom_operator_part(ch)
    }

    /// A sign binds tighter than any binary operator. Other prefix operators bind as loosely as operators without a
    /// precedence of their own.
    ///
    /// Nested opening parentheses begin a subquery if the inner ones are continued as a query. The library recognizes a
    /// subquery only at SELECT.
    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        if let Err(exhausted) = quorate_budget::check() {
            self.exhausted.set(Some(exhausted));
            self.parse_budget.set(0);
        }
        match self.parse_budget.get().checked_sub(1) {
            Some(left) => self.parse_budget.set(left),
            // The only error after which the library does not backtrack.
            None => return Some(Err(ParserError::RecursionLimitExceeded)),
        }
        // The library would read `path @ q` as the name of a type before a placeholder.
        if parser.peek_nth_token_ref(1).token == Token::AtSign && is_name(parser.peek_token_ref()) {
            return Some(parser.parse_identifier().map(Expr::Identifier));
        }
        // `LIKE ALL (` is the call of a function to the library, and `ANY (VALUES` of another.
        if is_after_any(parser) && begins_query(parser) {
            return Some(parser.parse_query().map(Expr::Subquery));
        }
        if is_parenthesis(parser, 0) {
            if is_after_any(parser) && self.peek_after_parentheses(parser, 0) == AfterParentheses::Query {
                return Some(parser.parse_query().map(Expr::Subquery));
            }
            let is_values = is_word(parser.peek_nth_token_ref(1), "VALUES") && is_parenthesis(parser, 2);
            if is_values
                || is_parenthesis(parser, 1) && self.peek_after_parentheses(parser, 1) == AfterParentheses::Query
            {
                parser.advance_token();
                let query = parser.parse_query();
                return Some(query.and_then(|query| {
                    parser.expect_token(&Token::RParen)?;
                    Ok(Expr::Subquery(query))
                }));
            }
        }
        if let Some(form) = super::sql_json::parse(parser) {
            return Some(form);
        }
        if let Some(literal) = interval_with_precision(parser) {
            return Some(literal);
        }
        if let Some(call) = string_calls::parse(parser).or_else(|| column_named_as_call(parser)) {
            return Some(call);
        }
        // A column of this name, unless a literal follows.
        if matches!(&parser.peek_token_ref().token, Token::Word(word) if word.keyword == Keyword::INTERVAL && word.quote_style.is_none())
            && !matches!(
                parser.peek_nth_token_ref(1).token,
                Token::SingleQuotedString(_)
                    | Token::EscapedStringLiteral(_)
                    | Token::DollarQuotedString(_)
                    | Token::UnicodeStringLiteral(_)
                    | Token::LParen
            )
        {
            return Some(parser.parse_identifier().map(Expr::Identifier));
        }
        let (op, precedence) = match parser.peek_token_ref().token {
            Token::Word(_) if peek_negated_column(parser) => (UnaryOperator::Not, Precedence::UnaryNot),
            Token::Minus => (UnaryOperator::Minus, Precedence::AtTz),
            Token::Plus => (UnaryOperator::Plus, Precedence::AtTz),
            Token::Tilde => (UnaryOperator::BitwiseNot, Precedence::PgOther),
            Token::AtSign => (UnaryOperator::PGAbs, Precedence::PgOther),
            Token::PGSquareRoot => (UnaryOperator::PGSquareRoot, Precedence::PgOther),
            Token::DoubleExclamationMark => (UnaryOperator::PGPrefixFactorial, Precedence::PgOther),
            Token::PGCubeRoot => (UnaryOperator::PGCubeRoot, Precedence::PgOther),
            _ => return None,
        };
        parser.advance_token();
        let operand = parser.parse_subexpr(self.prec_value(precedence));
        Some(operand.map(|operand| Expr::UnaryOp { op, expr: Box::new(operand) }))
    }

    /// The library takes an IN list that begins with a subquery for that subquery.
    fn parse_infix(&self, parser: &mut Parser, expr: &Expr, precedence: u8) -> Option<Result<Expr, ParserError>> {
        if parser.consume_token(&Token::AtSign) {
            let (left, op) = (Box::new(expr.deep_copy()), BinaryOperator::Custom("@".to_owned()));
            return Some(parser.parse_subexpr(precedence).map(|right| Expr::BinaryOp {
                left,
                op,
                right: Box::new(right),
            }));
        }
        if is_isnull(parser.peek_token_ref()) {
            parser.advance_token();
            return Some(Ok(Expr::IsNull(Box::new(expr.deep_copy()))));
        }
        if peek_at_local(parser) {
            return Some(Ok(at_local(parser, expr)));
        }
        if let Some(quantified) = quantified_operator(parser, expr) {
            return Some(quantified);
        }
        let negated = parser.peek_keyword(Keyword::NOT);
        let word = usize::from(negated);
        if keyword(parser.peek_nth_token_ref(word)) == Keyword::BETWEEN
            && is_word(parser.peek_nth_token_ref(word + 1), "SYMMETRIC")
        {
            (0..word + 2).for_each(|_| parser.advance_token());
            return Some(self.between_symmetric(parser, expr, negated));
        }
        if matches!(&parser.peek_nth_token_ref(word).token, Token::Word(word) if word.keyword == Keyword::IN)
            && is_parenthesis(parser, word + 1)
            && is_parenthesis(parser, word + 2)
            && self.peek_after_parentheses(parser, word + 2) == AfterParentheses::Other
        {
            (0..word + 2).for_each(|_| parser.advance_token());
            let list = parser.parse_comma_separated(Parser::parse_expr);
            return Some(list.and_then(|list| {
                parser.expect_token(&Token::RParen)?;
                Ok(Expr::In { expr: Box::new(expr.deep_copy()), target: InTarget::List(list), negated, global: false })
            }));
        }
        None
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        if string_calls::peek_similar_clause(parser) || peek_operator_as_alias(parser) {
            return Some(Ok(self.prec_unknown()));
        }
        if Marker::JsonMember.is_token(&parser.peek_token_ref().token) {
            return Some(Ok(self.prec_unknown() + 1));
        }
        if is_isnull(parser.peek_token_ref()) {
            return Some(Ok(self.prec_value(Precedence::Is)));
        }
        if parser.peek_token_ref().token == Token::AtSign {
            return Some(Ok(self.prec_value(Precedence::PgOther)));
        }
        if peek_at_local(parser) {
            return Some(Ok(self.prec_value(Precedence::AtTz)));
        }
        self.postgresql.get_next_precedence(parser)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            // The library parses subscripts at this precedence, and they can be any expression.
            Precedence::Colon => self.prec_unknown(),
            _ => self.postgresql.prec_value(precedence),
        }
    }

    as_postgresql! {
        supports_unicode_string_literal
        supports_filter_during_aggregation
        supports_group_by_expr
        allow_extract_custom
        allow_extract_single_quotes
        supports_create_index_with_clause
        supports_explain_with_utility_options
        supports_listen_notify
        supports_factorial_operator
        supports_bitwise_shift_operators
        supports_comment_on
        supports_load_extension
        supports_named_fn_args_with_colon_operator
        supports_empty_projections
        supports_nested_comments
        supports_string_escape_constant
        supports_numeric_literal_underscores
        supports_array_typedef_with_brackets
        supports_geometric_types
        supports_set_names
        supports_alter_column_type_using
        supports_notnull_operator
        supports_interval_options
        supports_insert_table_alias
        supports_create_table_like_parenthesized
        supports_select_wildcard_with_alias
        supports_comma_separated_trim
        supports_xml_expressions
        supports_comment_optimizer_hint
        supports_cte_materialization
        supports_drop_group
        supports_alter_user_as_alter_role
        supports_create_group
        supports_create_role_if_not_exists
        supports_sql_option_without_value
        supports_exclude_constraint
        supports_tilde_like_match_operator
        supports_comparison_in_between_low_bound
        supports_named_fn_args_with_assignment_operator
        supports_order_by_using_operator
        supports_add_column_if_not_exists
        supports_attach_partition_of
        supports_detach_partition_of
        supports_table_inheritance_markers
        supports_column_generic_options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_parse_as_in_the_plain_dialect() {
        for text in [
            "WITH w AS MATERIALIZED (SELECT 1), v AS NOT MATERIALIZED (SELECT 2) SELECT * FROM w, v",
            "SELECT a ~~ 'x', a !~~* 'y', b BETWEEN 1 AND 2, c IS DISTINCT FROM d AND e",
            "SELECT a::text COLLATE \"C\", TRIM(BOTH FROM a), name 'x', interval '1' day FROM ONLY t ORDER BY a USING >",
            "SELECT * FROM a LEFT JOIN b JOIN c ON b.x = c.x ON a.x = b.x JOIN d start USING (x)",
            "INSERT INTO t AS u (a) OVERRIDING SYSTEM VALUE VALUES ($1)",
        ] {
            let ours = Parser::parse_sql(&QuorateDialect::new(text.len()), text);
            assert_eq!(ours.unwrap(), Parser::parse_sql(&PostgreSqlDialect {}, text).unwrap(), "{text}");
        }
    }

    #[test]
    fn a_clause_may_follow_a_select_list_directly() {
        for text in ["INSERT INTO t SELECT a, 1 ON CONFLICT (a) DO NOTHING", "SELECT count(*) OVER w WINDOW w AS ()"] {
            assert!(crate::parse::parse(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn joins_nested_without_parentheses_cannot_overflow_the_stack() {
        let nested = |depth| format!("SELECT * FROM t{}{}", " JOIN t".repeat(depth), " ON true".repeat(depth));
        assert!(crate::parse::parse(&nested(5)).is_ok());
        assert!(crate::parse::parse(&nested(5000)).is_err());
        assert!(crate::parse::parse(&format!("SELECT * FROM t{}", " JOIN t ON true".repeat(500))).is_ok());
    }
}
