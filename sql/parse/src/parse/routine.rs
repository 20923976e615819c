//! The grammar of CREATE, ALTER and DROP for functions and procedures, of DO and of CALL.

use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::adapter::strings::text_of;
use super::ddl::{
    Change, CreateRoutine, Language, Parallel, ParameterDefinition, ParameterMode, PseudoType, RoutineAction,
    RoutineBody, RoutineKind, RoutineName, RoutineOptions, RoutineStatement, RoutineVolatility, SettingClause,
    WrittenType,
};
use super::type_references::{name_of, type_or_reference};
use super::{ParseError, Reader, SetValue, Statement, TableName, fold, is_word};
use crate::error::{Error, SqlState};

const INVALID_FUNCTION_DEFINITION: SqlState = SqlState::new("42P13");

/// Tracks whether the tokens of a statement so far end inside BEGIN ATOMIC, where a semicolon does not end it.
#[derive(Default)]
pub(super) struct AtomicBody {
    scanned: usize,
    is_open: bool,
}

impl AtomicBody {
    /// To be called at each semicolon, with the tokens of the statement before it.
    pub(super) fn contains_end_of(&mut self, tokens: &[TokenWithSpan]) -> bool {
        if !tokens.first().is_some_and(|first| is_word(first, "CREATE")) {
            return false;
        }
        let is_routine =
            || tokens.iter().take(4).any(|token| is_word(token, "FUNCTION") || is_word(token, "PROCEDURE"));
        let mut last = &tokens[self.scanned..];
        if !self.is_open {
            let opens = |pair: &[TokenWithSpan]| is_word(&pair[0], "BEGIN") && is_word(&pair[1], "ATOMIC");
            let Some(at) = tokens.windows(2).position(opens).filter(|_| is_routine()) else { return false };
            last = &tokens[at + 2..];
        }
        // Only the END of the body can begin a statement.
        let is_open = !last.first().is_some_and(|first| is_word(first, "END"));
        *self = AtomicBody { scanned: if is_open { tokens.len() + 1 } else { 0 }, is_open };
        is_open
    }
}

fn set_once<T>(option: &mut Option<T>, value: T) -> Result<bool, ParseError> {
    match option.replace(value) {
        Some(_) => Err(Error::syntax("conflicting or redundant options").into()),
        None => Ok(true),
    }
}

fn invalid(message: &str) -> ParseError {
    Error::new(INVALID_FUNCTION_DEFINITION, message).into()
}

fn language(name: &str) -> Result<Language, Error> {
    match name {
        "sql" => Ok(Language::Sql),
        "plpgsql" => Ok(Language::Plpgsql),
        "c" | "internal" | "plperl" | "plperlu" | "plpython3u" | "pltcl" | "plv8" => {
            Err(Error::unsupported(format_args!("LANGUAGE {name}"), "Use sql or plpgsql."))
        }
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("language \"{name}\" does not exist"))),
    }
}

impl Reader<'_> {
    pub(super) fn peek_routine(&self) -> bool {
        ["FUNCTION", "PROCEDURE", "ROUTINE", "AGGREGATE", "OPERATOR"].iter().any(|word| self.peek_word(word))
    }

    /// Consumes the word for a kind of routine, or ROUTINE.
    pub(super) fn routine_kind(&mut self) -> Option<RoutineKind> {
        let kind = [RoutineKind::Function, RoutineKind::Procedure, RoutineKind::Aggregate, RoutineKind::Operator]
            .into_iter()
            .find(|kind| self.peek_word(kind.word()));
        self.parser.next_token();
        kind
    }

    /// The rest of a statement that begins with `first`, at the kind of routine, with its command tag.
    pub(super) fn routine_statement(
        &mut self,
        first: &str,
        or_replace: bool,
    ) -> Result<(&'static str, Change), ParseError> {
        if first == "CREATE" && self.peek_word("ROUTINE") {
            return self.unexpected();
        }
        let kind = self.routine_kind();
        if kind == Some(RoutineKind::Operator) && (self.peek_word("CLASS") || self.peek_word("FAMILY")) {
            return Err(Error::unsupported("a user-defined operator class or family", "").into());
        }
        let (tags, statement) = match (first, kind) {
            ("CREATE", Some(RoutineKind::Aggregate)) => {
                return Ok((
                    "CREATE AGGREGATE",
                    Change::Routine(RoutineStatement::CreateAggregate(self.create_aggregate(or_replace)?.into())),
                ));
            }
            ("CREATE", Some(RoutineKind::Operator)) if or_replace => return self.unexpected(),
            ("CREATE", Some(RoutineKind::Operator)) => {
                return Ok((
                    "CREATE OPERATOR",
                    Change::Routine(RoutineStatement::CreateOperator(self.create_operator()?.into())),
                ));
            }
            ("CREATE", Some(kind)) => (
                &["CREATE FUNCTION", "CREATE PROCEDURE"][..],
                RoutineStatement::Create(Box::new(self.create_routine(kind, or_replace)?)),
            ),
            ("ALTER", _) => (
                &["ALTER FUNCTION", "ALTER PROCEDURE", "ALTER AGGREGATE", "ALTER OPERATOR", "ALTER ROUTINE"][..],
                RoutineStatement::Alter(self.routine_name(kind)?, self.routine_action()?),
            ),
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(|it| it.routine_name(kind))?);
                (
                    &["DROP FUNCTION", "DROP PROCEDURE", "DROP AGGREGATE", "DROP OPERATOR", "DROP ROUTINE"][..],
                    RoutineStatement::Drop { names, if_exists, cascade: self.cascade() },
                )
            }
        };
        Ok((tags[kind.map_or(4, |kind| kind as usize)], Change::Routine(statement)))
    }

    /// `[schema.]name`. Unlike a table, a routine may be named `left` or `like`.
    pub(super) fn function_name(&mut self) -> Result<TableName, ParseError> {
        let mut name = self.parser.parse_object_name(false)?;
        if let Some(ast::ObjectNamePart::Identifier(first)) = name.0.first_mut()
            && first.quote_style.is_none()
            && matches!(crate::keywords::class(&fold(first)), Some(crate::keywords::Class::FunctionOrTypeName))
        {
            (first.value, first.quote_style) = (fold(first), Some('"'));
        }
        Ok(TableName::new(&name, self.positions)?)
    }

    pub(super) fn routine_name(&mut self, kind: Option<RoutineKind>) -> Result<RoutineName, ParseError> {
        if kind == Some(RoutineKind::Operator) {
            return self.operator_name();
        }
        let name = self.function_name()?;
        if kind == Some(RoutineKind::Aggregate) {
            return Ok(RoutineName { name, kind, parameters: Some(self.aggregate_parameters()?) });
        }
        let parameters = self.peek_parenthesis().then(|| self.optional_list(Self::parameter)).transpose()?;
        Ok(RoutineName { name, kind, parameters })
    }

    fn parameter_mode(&mut self) -> Option<ParameterMode> {
        if self.words(&["IN", "OUT"]) {
            return Some(ParameterMode::InOut);
        }
        let mode = [ParameterMode::In, ParameterMode::Out, ParameterMode::InOut, ParameterMode::Variadic]
            .into_iter()
            .find(|mode| self.word(mode.word()))?;
        // VARIADIC was rewritten as a named argument.
        let _ = self.parser.consume_token(&Token::RArrow);
        Some(mode)
    }

    /// Whether a parameter's name comes next, and not its type.
    fn peek_parameter_name(&mut self) -> bool {
        if !matches!(self.parser.peek_nth_token_ref(1).token, Token::Word(_)) {
            return false;
        }
        let start = self.parser.index();
        let is_type = self.parser.parse_data_type().is_ok()
            && (self.peek_word("DEFAULT")
                || matches!(self.parser.peek_token_ref().token, Token::Comma | Token::RParen | Token::Eq));
        self.rewind(start);
        !is_type
    }

    fn rewind(&mut self, index: usize) {
        while self.parser.index() > index {
            self.parser.prev_token();
        }
    }

    pub(super) fn parameter(&mut self) -> Result<ParameterDefinition, ParseError> {
        let mode = self.parameter_mode();
        let name = self.peek_parameter_name().then(|| self.identifier()).transpose()?;
        let mode = mode.or_else(|| self.parameter_mode());
        Ok(ParameterDefinition { name, mode, ty: self.written_type()?, default: None })
    }

    pub(super) fn written_type(&mut self) -> Result<WrittenType, ParseError> {
        let start = self.parser.index();
        if let Ok(mut name) = self.parser.parse_object_name(false)
            && name.0.len() > 1
            && self.parser.consume_token(&Token::Mod)
        {
            self.expect_word("TYPE")?;
            let column = name.0.pop().and_then(|part| part.as_ident().map(fold)).unwrap_or_default();
            return Ok(WrittenType::OfColumn(TableName::new(&name, self.positions)?, column));
        }
        self.rewind(start);
        let ty = type_or_reference(&self.parser.parse_data_type()?)?;
        if let Some((None | Some("pg_catalog"), name)) = name_of(&ty).filter(|_| ty.element().is_none()) {
            if let Some(pseudo) = PseudoType::named(name) {
                return Ok(WrittenType::Pseudo(pseudo));
            }
            if matches!(
                name,
                "any" | "internal" | "cstring" | "event_trigger" | "anymultirange" | "anycompatiblemultirange"
            ) {
                return Err(Error::unsupported(format_args!("type {name} in the signature of a routine"), "").into());
            }
        }
        Ok(WrittenType::Named(ty))
    }

    fn create_routine(&mut self, kind: RoutineKind, or_replace: bool) -> Result<CreateRoutine, ParseError> {
        let name = self.function_name()?;
        let mut parameters = self.optional_list(|reader| {
            let parameter = reader.parameter()?;
            let has_default = reader.word("DEFAULT") || reader.parser.consume_token(&Token::Eq);
            Ok(ParameterDefinition {
                default: has_default.then(|| reader.stored_expression()).transpose()?,
                ..parameter
            })
        })?;
        let (mut result, mut returns_set) = (None, false);
        if kind == RoutineKind::Function && !is_word(self.parser.peek_nth_token_ref(1), "NULL") && self.word("RETURNS")
        {
            if self.word("TABLE") {
                if parameters.iter().any(|parameter| parameter.mode.is_some_and(ParameterMode::is_output)) {
                    return Err(Error::syntax("OUT and INOUT arguments aren't allowed in TABLE functions").into());
                }
                let column = |reader: &mut Self| {
                    Ok(ParameterDefinition {
                        name: Some(reader.identifier()?),
                        mode: Some(ParameterMode::Table),
                        ty: reader.written_type()?,
                        default: None,
                    })
                };
                parameters.extend(self.in_parentheses(|reader| reader.list(column))?);
                returns_set = true;
            } else {
                (returns_set, result) = (self.word("SETOF"), Some(self.written_type()?));
            }
        }
        let (mut options, mut written, mut text) = (RoutineOptions::default(), None, None);
        loop {
            if self.word("LANGUAGE") {
                set_once(&mut written, self.language_name()?)?;
            } else if self.word("AS") {
                set_once(&mut text, self.list(Self::string)?)?;
            } else if self.peek_word("WINDOW") && kind == RoutineKind::Procedure {
                return Err(invalid("invalid attribute in procedure definition"));
            } else if !self.routine_option(&mut options)? {
                break;
            }
        }
        let standard = self.standard_body()?;
        let language = match written {
            Some(name) => language(&name)?,
            None if standard.is_some() => Language::Sql,
            None => return Err(invalid("no language specified")),
        };
        let body = match (text, standard) {
            (Some(_), Some(_)) => return Err(invalid("duplicate function body specified")),
            (None, None) => return Err(invalid("no function body specified")),
            (None, Some(_)) if language != Language::Sql => {
                return Err(invalid("inline SQL function body only valid for language SQL"));
            }
            (None, Some(body)) => body,
            (Some(texts), None) if texts.len() > 1 => {
                return Err(invalid(&format!("only one AS item needed for language \"{}\"", language.name())));
            }
            (Some(texts), None) => RoutineBody::Text(texts.concat()),
        };
        Ok(CreateRoutine { name, kind, or_replace, parameters, result, returns_set, language, body, options })
    }

    fn language_name(&mut self) -> Result<String, ParseError> {
        if matches!(self.parser.peek_token_ref().token, Token::Word(_)) { self.identifier() } else { self.string() }
    }

    fn string(&mut self) -> Result<String, ParseError> {
        if text_of(&self.parser.peek_token_ref().token).is_some() { self.text() } else { self.unexpected() }
    }

    /// `RETURN expression` or `BEGIN ATOMIC … END`, if one comes next.
    fn standard_body(&mut self) -> Result<Option<RoutineBody>, ParseError> {
        if self.word("RETURN") {
            let start = self.position();
            self.parser.parse_expr()?;
            return Ok(Some(RoutineBody::Return(self.written_since(start))));
        }
        if !self.words(&["BEGIN", "ATOMIC"]) {
            return Ok(None);
        }
        let mut statements = Vec::new();
        while !self.word("END") {
            let start = self.position();
            if self.parser.consume_token(&Token::SemiColon) {
                continue;
            }
            while self.parser.peek_token_ref().token != Token::SemiColon {
                if self.at_end() {
                    return self.unexpected();
                }
                self.parser.next_token();
            }
            statements.push(self.written_since(start));
        }
        Ok(Some(RoutineBody::Atomic(statements)))
    }

    /// Reads an option if one comes next.
    fn routine_option(&mut self, options: &mut RoutineOptions) -> Result<bool, ParseError> {
        let volatilities = [
            ("IMMUTABLE", RoutineVolatility::Immutable),
            ("STABLE", RoutineVolatility::Stable),
            ("VOLATILE", RoutineVolatility::Volatile),
        ];
        if let Some((_, volatility)) = volatilities.into_iter().find(|(word, _)| self.word(word)) {
            set_once(&mut options.volatility, volatility)
        } else if self.word("STRICT") || self.words(&["RETURNS", "NULL", "ON", "NULL", "INPUT"]) {
            set_once(&mut options.is_strict, true)
        } else if self.words(&["CALLED", "ON", "NULL", "INPUT"]) {
            set_once(&mut options.is_strict, false)
        } else if self.word("LEAKPROOF") {
            set_once(&mut options.is_leakproof, true)
        } else if self.words(&["NOT", "LEAKPROOF"]) {
            set_once(&mut options.is_leakproof, false)
        } else if self.word("SECURITY") || self.words(&["EXTERNAL", "SECURITY"]) {
            let is_definer = self.word("DEFINER");
            if !is_definer {
                self.expect_word("INVOKER")?;
            }
            set_once(&mut options.is_security_definer, is_definer)
        } else if self.word("PARALLEL") {
            let parallel = self.parallel()?;
            set_once(&mut options.parallel, parallel)
        } else if self.word("COST") {
            set_once(&mut options.cost, self.positive("COST")?)
        } else if self.word("ROWS") {
            set_once(&mut options.rows, self.positive("ROWS")?)
        } else if self.word("RESET") {
            options.settings.push(
                self.setting_or_all()?
                    .map_or(SettingClause::ResetAll, |name| SettingClause::Set(name, SetValue::Default)),
            );
            Ok(true)
        } else if self.word("SET") {
            options.settings.push(self.setting_clause()?);
            Ok(true)
        } else if let Some(word) =
            ["WINDOW", "SUPPORT", "TRANSFORM", "DEPENDS"].into_iter().find(|word| self.peek_word(word))
        {
            Err(Error::unsupported(format_args!("the option {word} of a routine"), "").into())
        } else {
            Ok(false)
        }
    }

    pub(super) fn parallel(&mut self) -> Result<Parallel, ParseError> {
        Ok(match &self.identifier()?[..] {
            "safe" => Parallel::Safe,
            "restricted" => Parallel::Restricted,
            "unsafe" => Parallel::Unsafe,
            _ => return Err(Error::syntax("parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE").into()),
        })
    }

    fn positive(&mut self, option: &str) -> Result<f32, ParseError> {
        let number = self.setting_value()?.parse().ok().filter(|number: &f32| number.is_finite() && *number > 0.0);
        Ok(number.ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("{option} must be positive")))?)
    }

    fn setting_clause(&mut self) -> Result<SettingClause, ParseError> {
        let (start, name) = (self.parser.index(), self.setting_name()?);
        if self.words(&["FROM", "CURRENT"]) {
            return Ok(SettingClause::FromCurrent(name));
        }
        self.rewind(start);
        let Statement::Set { name, value, .. } = self.set()? else { return self.unexpected() };
        Ok(SettingClause::Set(name, value))
    }

    fn routine_action(&mut self) -> Result<RoutineAction, ParseError> {
        Ok(if self.words(&["RENAME", "TO"]) {
            RoutineAction::Rename(self.identifier()?)
        } else if self.words(&["SET", "SCHEMA"]) {
            RoutineAction::SetSchema(self.identifier()?)
        } else if self.words(&["OWNER", "TO"]) {
            RoutineAction::Owner(self.role_name()?)
        } else {
            let mut options = RoutineOptions::default();
            if !self.routine_option(&mut options)? {
                return self.unexpected();
            }
            while self.routine_option(&mut options)? {}
            self.word("RESTRICT");
            RoutineAction::Options(options)
        })
    }

    /// DO, its first word already read.
    pub(super) fn do_block(&mut self) -> Result<Statement, ParseError> {
        let (mut written, mut body) = (None, None);
        while !self.at_end() {
            if self.word("LANGUAGE") {
                set_once(&mut written, self.language_name()?)?;
            } else {
                set_once(&mut body, self.string()?)?;
            }
        }
        let body = body.ok_or_else(|| Error::syntax("no inline code specified"))?;
        if written.as_deref().map(language).transpose()? == Some(Language::Sql) {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "language \"sql\" does not support inline code execution",
            )
            .into());
        }
        Ok(Statement::Do(body))
    }

    /// CALL, its first word already read.
    pub(super) fn call(&mut self) -> Result<Statement, ParseError> {
        let start = self.parser.index();
        if self.word("epoch_create") && self.parser.consume_tokens(&[Token::LParen, Token::RParen]) {
            return Ok(Statement::CreateEpoch);
        }
        self.rewind(start);
        let name = self.parser.parse_object_name(false)?;
        match self.parser.parse_function(name)? {
            ast::Expr::Function(call) => Ok(Statement::Call(Box::new(call))),
            _ => self.unexpected(),
        }
    }
}
