//! Chooses a statement by its first words, and reads the statements that contain no others.

use super::{
    Accessor, BodyParser, Diagnostic, Raise, RaiseLevel, RaiseOption, RoutineKind, Statement, StatementKind,
    condition_codes, error,
};
use crate::error::{Error, SqlState};

const RAISE_LEVELS: &[(&str, RaiseLevel)] = &[
    ("debug", RaiseLevel::Debug),
    ("log", RaiseLevel::Log),
    ("info", RaiseLevel::Info),
    ("notice", RaiseLevel::Notice),
    ("warning", RaiseLevel::Warning),
    ("exception", RaiseLevel::Exception),
];

const RAISE_OPTIONS: &[(&str, RaiseOption)] = &[
    ("errcode", RaiseOption::Errcode),
    ("message", RaiseOption::Message),
    ("detail", RaiseOption::Detail),
    ("hint", RaiseOption::Hint),
    ("column", RaiseOption::Column),
    ("constraint", RaiseOption::Constraint),
    ("datatype", RaiseOption::Datatype),
    ("table", RaiseOption::Table),
    ("schema", RaiseOption::Schema),
];

const DIAGNOSTICS: &[(&str, Diagnostic)] = &[
    ("row_count", Diagnostic::RowCount),
    ("pg_context", Diagnostic::Context),
    ("pg_exception_context", Diagnostic::ExceptionContext),
    ("pg_exception_detail", Diagnostic::ExceptionDetail),
    ("pg_exception_hint", Diagnostic::ExceptionHint),
    ("returned_sqlstate", Diagnostic::ReturnedSqlstate),
    ("column_name", Diagnostic::ColumnName),
    ("constraint_name", Diagnostic::ConstraintName),
    ("pg_datatype_name", Diagnostic::DatatypeName),
    ("message_text", Diagnostic::MessageText),
    ("table_name", Diagnostic::TableName),
    ("schema_name", Diagnostic::SchemaName),
];

impl BodyParser<'_> {
    /// Whether the next word begins an assignment, which it may do even if it is an unreserved keyword.
    pub(super) fn peek_assignment(&self) -> bool {
        let is_followed = [":=", "=", "[", "."].iter().any(|mark| self.ahead(1).is(mark));
        // `RETURN .5` is not an assignment.
        self.peek_name() && is_followed && (!self.ahead(1).is(".") || self.ahead(2).name().is_some())
    }

    /// One statement with its semicolon; `None` for NULL.
    pub(super) fn statement(&mut self) -> Result<Option<Statement>, Error> {
        let label = self.label()?;
        let mut line = self.peek().line;
        let kind = if self.peek_is_any(&["declare", "begin"]) {
            let block = self.block(label)?;
            line = block.line;
            StatementKind::Block(Box::new(block))
        } else if label.is_some() || self.peek_is_any(&["loop", "while", "for", "foreach"]) {
            self.loop_statement(label)?
        } else if self.eat("null") {
            return self.expect(";").map(|()| None);
        } else {
            self.unlabelled_statement()?
        };
        self.expect(";")?;
        Ok(Some(Statement { line, kind }))
    }

    fn unlabelled_statement(&mut self) -> Result<StatementKind, Error> {
        if self.peek_assignment() {
            self.assignment()
        } else if self.eat("if") {
            self.if_statement()
        } else if self.eat("case") {
            self.case_statement()
        } else if self.peek_is_any(&["exit", "continue"]) {
            self.exit_statement()
        } else if self.peek_is("return") {
            self.return_statement()
        } else if self.eat("raise") {
            self.raise()
        } else if self.eat("assert") {
            let condition = self.expression(&[";", ","])?;
            Ok(StatementKind::Assert { condition, message: self.expression_after(",", &[";"])? })
        } else if self.peek_is("perform") {
            self.perform()
        } else if self.peek_is_any(&["call", "do"]) {
            Ok(StatementKind::Call { is_do: self.peek_is("do"), sql: self.static_query(";")? })
        } else if self.eat("execute") {
            self.execute()
        } else if self.peek_is("get") {
            self.get_diagnostics()
        } else if self.eat("open") {
            self.open()
        } else if self.peek_is_any(&["fetch", "move"]) {
            self.fetch_or_move()
        } else if self.eat("close") {
            self.cursor_variable().map(StatementKind::Close)
        } else if self.peek_is_any(&["commit", "rollback"]) {
            self.end_transaction()
        } else if self.peek_name() {
            self.sql_statement()
        } else {
            Err(self.near("syntax error"))
        }
    }

    fn assignment(&mut self) -> Result<StatementKind, Error> {
        let (slot, used) = self.resolve(&self.dotted_name()).ok_or_else(|| self.unknown_variable())?;
        self.check_assignable(slot, self.position())?;
        self.next += 2 * used - 1;
        let mut path = Vec::new();
        while !self.eat_assignment() {
            if self.eat(".") {
                let field = self.peek().name().ok_or_else(|| self.near("syntax error"))?;
                path.push(Accessor::Field(field.to_owned()));
                self.next += 1;
                continue;
            }
            self.expect("[")?;
            let lower = (!self.peek_is(":")).then(|| self.expression(&["]", ":"])).transpose()?;
            path.push(match (lower, self.eat(":")) {
                (Some(index), false) => Accessor::Index(index),
                _ => Accessor::Slice(lower, (!self.peek_is("]")).then(|| self.expression(&["]"])).transpose()?),
            });
            self.expect("]")?;
        }
        Ok(StatementKind::Assign { slot, path, value: self.expression(&[";"])? })
    }

    fn end_transaction(&mut self) -> Result<StatementKind, Error> {
        self.transaction_control = self.transaction_control.or(Some(self.position()));
        let is_commit = self.one_of(&[("commit", true), ("rollback", false)])?;
        let mut chain = false;
        if self.eat("and") {
            chain = !self.eat("no");
            self.expect("chain")?;
        }
        Ok(if is_commit { StatementKind::Commit { chain } } else { StatementKind::Rollback { chain } })
    }

    fn return_statement(&mut self) -> Result<StatementKind, Error> {
        let (signature, start) = (self.signature, self.position());
        self.expect("return")?;
        let form = self.choice(&[("next", "RETURN NEXT"), ("query", "RETURN QUERY")]);
        if let Some(form) = form.filter(|_| !signature.returns_set) {
            return Err(error("42804", format!("cannot use {form} in a non-SETOF function"), start));
        }
        if form == Some("RETURN QUERY") {
            return self.query(";").map(StatementKind::ReturnQuery);
        }
        let refuse = |code, place: &str| {
            let message = format!("{} cannot have a parameter in {place}", form.unwrap_or("RETURN"));
            Some(error(code, message, self.position()))
        };
        let refusal = if signature.returns_set && form.is_none() {
            refuse("42804", "function returning set").map(|error| error.with_hint("Use RETURN NEXT or RETURN QUERY."))
        } else if signature.has_out_parameters {
            refuse("42804", "function with OUT parameters")
        } else if signature.kind == RoutineKind::Procedure {
            refuse("42601", "a procedure")
        } else if form.is_none() && (signature.returns_void || signature.kind == RoutineKind::DoBlock) {
            refuse("42804", "function returning void")
        } else {
            None
        };
        let value = match refusal {
            Some(_) if self.peek_is(";") => None,
            Some(refusal) => return Err(refusal),
            None => Some(self.expression(&[";"])?),
        };
        Ok(if form.is_some() { StatementKind::ReturnNext(value) } else { StatementKind::Return(value) })
    }

    /// A condition's name or `SQLSTATE 'code'`, with its codes: at least one.
    pub(super) fn condition(&mut self) -> Result<(String, Vec<SqlState>), Error> {
        if self.eat("sqlstate") {
            let text = self.peek().string()?.ok_or_else(|| self.near("syntax error"))?;
            let is_valid = text.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
            let code = SqlState::parse(&text).filter(|_| is_valid).ok_or_else(|| self.near("invalid SQLSTATE code"))?;
            self.next += 1;
            return Ok((text, vec![code]));
        }
        let name = self.name()?;
        let codes: Vec<_> = condition_codes(&name).collect();
        if codes.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized exception condition \"{name}\"")));
        }
        Ok((name, codes))
    }

    fn raise(&mut self) -> Result<StatementKind, Error> {
        if self.peek_is(";") {
            return Ok(StatementKind::Reraise);
        }
        let level = self.choice(RAISE_LEVELS).unwrap_or(RaiseLevel::Exception);
        let mut raise = Raise { level, condition: None, format: None, arguments: Vec::new(), options: Vec::new() };
        if let Some(format) = self.peek().string()? {
            self.next += 1;
            while let Some(argument) = self.expression_after(",", &[";", ",", "using"])? {
                raise.arguments.push(argument);
            }
            if !self.peek_is_any(&[";", "using"]) {
                return Err(self.near("syntax error"));
            }
            let pieces = split_format(&format);
            if pieces.len() != raise.arguments.len() + 1 {
                let amount = if pieces.len() > raise.arguments.len() { "few" } else { "many" };
                return Err(Error::syntax(format!("too {amount} parameters specified for RAISE")));
            }
            raise.format = Some(pieces);
        } else if !self.peek_is("using") {
            let (name, codes) = self.condition()?;
            raise.condition = Some((name, codes[0]));
        }
        if self.eat("using") {
            raise.options = self.list(|parser| {
                let option = parser.choice(RAISE_OPTIONS);
                let option = option.ok_or_else(|| parser.near("unrecognized RAISE statement option"))?;
                if !parser.eat_assignment() {
                    return Err(parser.near("syntax error, expected \"=\""));
                }
                Ok((option, parser.expression(&[";", ","])?))
            })?;
        }
        Ok(StatementKind::Raise(Box::new(raise)))
    }

    fn get_diagnostics(&mut self) -> Result<StatementKind, Error> {
        let start = self.position();
        self.expect("get")?;
        let stacked = self.choice(&[("current", false), ("stacked", true)]).unwrap_or(false);
        self.expect("diagnostics")?;
        let items = self.list(|parser| {
            let (position, target) = (parser.position(), parser.target()?);
            if parser.is_row(&target) || parser.peek_is("[") {
                let name = &parser.variables[target.slot].name;
                return Err(Error::syntax(format!("\"{name}\" is not a scalar variable")).at(position));
            }
            if !parser.eat_assignment() {
                return Err(parser.near("syntax error"));
            }
            let name = parser.peek().text.to_uppercase();
            let item = parser.choice(DIAGNOSTICS).ok_or_else(|| parser.near("unrecognized GET DIAGNOSTICS item"))?;
            if item != Diagnostic::Context && stacked == (item == Diagnostic::RowCount) {
                let area = if stacked { "STACKED" } else { "CURRENT" };
                let message = format!("diagnostics item {name} is not allowed in GET {area} DIAGNOSTICS");
                return Err(Error::syntax(message).at(start));
            }
            Ok((target, item))
        })?;
        Ok(StatementKind::GetDiagnostics { stacked, items })
    }
}

/// The text around the placeholders of a RAISE format.
fn split_format(format: &str) -> Vec<String> {
    let (mut pieces, mut piece) = (Vec::new(), String::new());
    let mut characters = format.chars().peekable();
    while let Some(character) = characters.next() {
        if character == '%' && characters.next_if_eq(&'%').is_none() {
            pieces.push(std::mem::take(&mut piece));
        } else {
            piece.push(character);
        }
    }
    pieces.push(piece);
    pieces
}
