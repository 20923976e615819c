//! The grammar of CREATE AGGREGATE and CREATE OPERATOR, and of the names that other statements give their objects.

use sqlparser::ast::Expr;
use sqlparser::tokenizer::Token;

use super::adapter::strings::text_of;
use super::ddl::{
    CreateAggregate, CreateOperator, Parallel, ParameterDefinition, RoutineKind, RoutineName, WrittenType,
};
use super::{ParseError, Reader, TableName, is_word};
use crate::error::{Error, SqlState};

/// The options for partial, parallel and moving aggregation, and for the planner's estimates.
const AGGREGATE_HINTS: [&str; 14] = [
    "combinefunc",
    "deserialfunc",
    "finalfunc_modify",
    "mfinalfunc",
    "mfinalfunc_extra",
    "mfinalfunc_modify",
    "minitcond",
    "minvfunc",
    "msfunc",
    "msspace",
    "mstype",
    "serialfunc",
    "sortop",
    "sspace",
];
const OPERATOR_HINTS: [&str; 6] = ["commutator", "hashes", "join", "merges", "negator", "restrict"];

fn required<T>(value: Option<T>, message: &str) -> Result<T, Error> {
    value.ok_or_else(|| Error::new(SqlState::new("42P13"), message))
}

fn unnamed(ty: WrittenType) -> ParameterDefinition {
    ParameterDefinition { name: None, mode: None, ty, default: None }
}

/// Whether a symbol between two operands is read as one binary operator with that symbol.
fn is_one_operator(symbol: &str) -> bool {
    matches!(super::parse_expression(&format!("a {symbol} b")), Ok(Expr::BinaryOp { left, op, right })
   if matches!((&*left, &*right), (Expr::Identifier(_), Expr::Identifier(_))) && op.to_string() == symbol)
}

impl Reader<'_> {
    /// `(*)` or the parameters of an aggregate.
    pub(super) fn aggregate_parameters(&mut self) -> Result<Vec<ParameterDefinition>, ParseError> {
        if self.parser.consume_tokens(&[Token::LParen, Token::Mul, Token::RParen]) {
            return Ok(Vec::new());
        }
        let tokens = (self.parser.index()..).map(|at| self.parser.token_at(at));
        if tokens.take_while(|token| token.token != Token::EOF).any(|token| is_word(token, "ORDER")) {
            return Err(Error::unsupported("a user-defined ordered-set aggregate", "Use ORDER BY in the call.").into());
        }
        self.optional_list(Self::parameter)
    }

    /// Reads `(name [= value], ...)`. `option` is called after each name and its `=`.
    pub(super) fn definition(
        &mut self,
        mut option: impl FnMut(&mut Self, String) -> Result<(), ParseError>,
    ) -> Result<(), ParseError> {
        let item = |reader: &mut Self| {
            let name = reader.identifier()?.to_lowercase();
            let _ = reader.parser.consume_token(&Token::Eq);
            option(reader, name)
        };
        self.in_parentheses(|reader| reader.list(item)).map(drop)
    }

    /// Skips the value of an option.
    fn skip_value(&mut self) {
        let mut depth = 0;
        loop {
            match self.parser.peek_token_ref().token {
                Token::EOF => return,
                Token::Comma | Token::RParen if depth == 0 => return,
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
            self.parser.advance_token();
        }
    }

    /// The name of a function. As in PostgreSQL, a list of types after it means nothing.
    fn supporting_function(&mut self) -> Result<TableName, ParseError> {
        let name = self.function_name()?;
        if self.peek_parenthesis() {
            self.skip_value();
        }
        Ok(name)
    }

    /// The rest of CREATE AGGREGATE, in the current syntax or in the old one with BASETYPE.
    pub(super) fn create_aggregate(&mut self, or_replace: bool) -> Result<CreateAggregate, ParseError> {
        let name = self.function_name()?;
        let is_old = self.parser.peek_nth_token_ref(2).token == Token::Eq;
        let mut parameters = if is_old { None } else { Some(self.aggregate_parameters()?) };
        let (mut transition, mut state, mut initial, mut finalizer) = (None, None, None, None);
        let (mut has_extra_arguments, mut parallel, mut hints) = (false, Parallel::Unsafe, Vec::new());
        self.definition(|reader, option| {
            match &option[..] {
                "sfunc" | "sfunc1" => transition = Some(reader.supporting_function()?),
                "stype" | "stype1" => state = Some(reader.written_type()?),
                "initcond" | "initcond1" => initial = Some(reader.setting_value()?),
                "finalfunc" => finalizer = Some(reader.supporting_function()?),
                "finalfunc_extra" => has_extra_arguments = reader.word("TRUE") || !reader.word("FALSE"),
                "parallel" => parallel = reader.parallel()?,
                "basetype" if is_old => {
                    let is_any =
                        text_of(&reader.parser.peek_token_ref().token).is_some_and(|it| it.eq_ignore_ascii_case("any"));
                    parameters = Some(match is_any {
                        true => reader.text().map(|_| Vec::new())?,
                        false => vec![unnamed(reader.written_type()?)],
                    });
                }
                hint if AGGREGATE_HINTS.contains(&hint) => {
                    reader.skip_value();
                    hints.push(option.to_uppercase());
                }
                _ => return Err(Error::syntax(format!("aggregate attribute \"{option}\" not recognized")).into()),
            }
            Ok(())
        })?;
        Ok(CreateAggregate {
            name,
            or_replace,
            state: required(state, "aggregate stype must be specified")?,
            transition: required(transition, "aggregate sfunc must be specified")?,
            parameters: required(parameters, "aggregate input type must be specified")?,
            initial,
            finalizer,
            has_extra_arguments,
            parallel,
            hints,
        })
    }

    /// `[schema.]symbol`
    fn operator_symbol(&mut self) -> Result<TableName, ParseError> {
        let (position, mut schema) = (self.position(), None);
        if self.parser.peek_nth_token_ref(1).token == Token::Period {
            schema = Some(self.identifier()?);
            self.parser.advance_token();
        }
        let mut name = String::new();
        while !self.peek_parenthesis() && !self.at_end() {
            let part = self.parser.peek_token_ref().token.to_string();
            if !part.chars().all(|character| "+-*/<>=~!@#%^&|`?".contains(character)) {
                break;
            }
            name += &part;
            self.parser.advance_token();
        }
        if name.is_empty() { self.unexpected() } else { Ok(TableName { schema, name, position }) }
    }

    /// `[schema.]symbol (left, right)`
    pub(super) fn operator_name(&mut self) -> Result<RoutineName, ParseError> {
        let name = self.operator_symbol()?;
        let operand = |reader: &mut Self| match reader.word("NONE") {
            true => Ok(None),
            false => reader.written_type().map(|ty| Some(unnamed(ty))),
        };
        let operands = self.in_parentheses(|reader| reader.list(operand))?;
        Ok(RoutineName {
            name,
            kind: Some(RoutineKind::Operator),
            parameters: Some(operands.into_iter().flatten().collect()),
        })
    }

    /// The rest of CREATE OPERATOR.
    pub(super) fn create_operator(&mut self) -> Result<CreateOperator, ParseError> {
        let name = self.operator_symbol()?;
        if !is_one_operator(&name.name) {
            let hint = "Statements read it as other operators. Choose another symbol.";
            return Err(Error::unsupported(format_args!("the operator symbol {}", name.name), hint).into());
        }
        let (mut left, mut right, mut function, mut hints) = (None, None, None, Vec::new());
        self.definition(|reader, option| {
            match &option[..] {
                "leftarg" => left = Some(reader.written_type()?),
                "rightarg" => right = Some(reader.written_type()?),
                "function" | "procedure" => function = Some(reader.function_name()?),
                hint if OPERATOR_HINTS.contains(&hint) => {
                    reader.skip_value();
                    hints.push(option.to_uppercase());
                }
                _ => return Err(Error::syntax(format!("operator attribute \"{option}\" not recognized")).into()),
            }
            Ok(())
        })?;
        let function = required(function, "operator function must be specified")?;
        let right = required(right, "operator right argument type must be specified")?;
        let left = left.ok_or_else(|| Error::unsupported("a user-defined prefix operator", "Call its function."))?;
        Ok(CreateOperator { name, operands: [left, right], function, hints })
    }
}
