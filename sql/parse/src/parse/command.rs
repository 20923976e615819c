//! The first word decides; the small commands are read here.

use std::sync::Arc;

use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::adapter::strings::text_of;
use super::ddl::{Change, Ddl};
use super::set::{SetScope, SetValue};
use super::statement::{Statement, TransactionModes};
use super::type_references::type_or_reference;
use super::{ParseError, Reader, is_word};
use crate::error::{Error, SqlState};
use crate::format::{IntervalStyle, parse_interval, parse_interval_fields};
use crate::types::IntervalFields;
use crate::value::{Interval, TimeZone, USECS_PER_SEC};

const ROW_CHANGES: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "MERGE"];

impl Reader<'_> {
    /// Parses one statement from its beginning. `tokens` is the whole statement if it begins with EXPLAIN or PREPARE.
    pub(super) fn statement(&mut self, tokens: &[TokenWithSpan]) -> Result<Statement, ParseError> {
        let first = match &self.parser.peek_token_ref().token {
            Token::Word(word) if word.quote_style.is_none() => word.value.to_uppercase(),
            Token::LParen => String::new(),
            _ => return self.unexpected(),
        };
        match first.as_str() {
            "WITH" if self.has_dml_after_with() => return self.dml_with_ctes(),
            "" | "SELECT" | "WITH" | "VALUES" | "TABLE" => return self.query_or_select_into(),
            "INSERT" => return self.insert(),
            "MERGE" => return self.merge(),
            "UPDATE" | "DELETE" => return self.query_or_dml(),
            _ => {}
        }
        self.parser.next_token();
        if first == "DROP"
            && let Some(statement) = self.drop_fixed_objects()?
        {
            return Ok(statement);
        }
        match first.as_str() {
            "BEGIN" => {
                self.optional_work();
                Ok(Statement::Begin(self.transaction_modes()?, "BEGIN"))
            }
            "START" => {
                self.expect_word("TRANSACTION")?;
                Ok(Statement::Begin(self.transaction_modes()?, "START TRANSACTION"))
            }
            "COMMIT" | "END" => Ok(Statement::Commit { chain: self.chain()? }),
            "ROLLBACK" | "ABORT" => {
                self.optional_work();
                if first == "ROLLBACK" && self.word("TO") {
                    return Ok(Statement::RollbackTo(self.savepoint()?));
                }
                Ok(Statement::Rollback { chain: self.and_chain()? })
            }
            "SAVEPOINT" => Ok(Statement::Savepoint(self.identifier()?)),
            "RELEASE" => Ok(Statement::Release(self.savepoint()?)),
            "SET" => self.set(),
            "RESET" => Ok(Statement::Reset(self.setting_or_all()?)),
            "SHOW" => Ok(Statement::Show(self.setting_or_all()?)),
            "GRANT" | "REVOKE" => self.grant(first == "GRANT"),
            "REASSIGN" => self.reassign_owned(),
            "DROP" if self.words(&["OWNED", "BY"]) => self.drop_owned(),
            "CREATE" if ["ROLE", "USER", "GROUP"].iter().any(|word| self.peek_word(word)) => self.create_role(),
            "DROP" if ["ROLE", "USER", "GROUP"].iter().any(|word| self.peek_word(word)) => self.drop_role(),
            "CLUSTER" => self.cluster(),
            "CREATE" if self.word("STATISTICS") => self.create_statistics(),
            "ALTER" if self.word("STATISTICS") => self.alter_statistics(),
            "DROP" if self.word("STATISTICS") => self.drop_statistics(),
            "COMMENT" if self.words(&["ON", "STATISTICS"]) => self.comment_on_statistics(),
            "CREATE" if self.word("DATABASE") => self.create_database(),
            "DROP" if self.word("DATABASE") => self.drop_database(),
            "ALTER" if self.words(&["LARGE", "OBJECT"]) => self.alter_large_object(),
            "ALTER" if self.words(&["DEFAULT", "PRIVILEGES"]) => self.default_privileges(),
            "ALTER" if ["DATABASE", "ROLE", "USER"].iter().any(|word| self.peek_word(word)) => self.set_default(),
            "CREATE" if self.is_table_of_prepared() => self.table_of_prepared(),
            "CREATE" | "ALTER" | "DROP" | "TRUNCATE" | "COMMENT" | "REFRESH" => {
                Ok(Statement::Ddl(Box::new(self.ddl(&first)?)))
            }
            "REINDEX" => self.reindex(),
            "COPY" => self.copy(),
            "EXPLAIN" => self.explain(tokens),
            "PREPARE" if self.transaction_to_prepare() => Ok(Statement::PrepareTransaction),
            "PREPARE" => self.prepare(tokens),
            "EXECUTE" => self.execute(),
            "DEALLOCATE" => {
                self.word("PREPARE");
                Ok(Statement::Deallocate(if self.word("ALL") { None } else { Some(self.identifier()?) }))
            }
            "CHECKPOINT" => Ok(Statement::Checkpoint),
            "CALL" => self.call(),
            "DO" => self.do_block(),
            "DISCARD" => self.discard(),
            "DECLARE" => self.declare(),
            "FETCH" => self.fetch(false),
            "MOVE" => self.fetch(true),
            "CLOSE" if self.word("ALL") => Ok(Statement::Discard("CURSORS")),
            "CLOSE" => Ok(Statement::CloseCursor(self.identifier()?)),
            "UNLISTEN" if self.parser.consume_token(&Token::Mul) => Ok(Statement::Unlisten(None)),
            "UNLISTEN" => Ok(Statement::Unlisten(Some(self.channel()?))),
            "LISTEN" => Ok(Statement::Listen(self.channel()?)),
            "NOTIFY" => self.notify(),
            "LOCK" => self.lock(),
            "VACUUM" => self.maintenance("VACUUM"),
            "ANALYZE" | "ANALYSE" => self.maintenance("ANALYZE"),
            _ => {
                self.parser.prev_token();
                self.unexpected()
            }
        }
    }

    /// Whether INSERT, UPDATE or DELETE follows the queries of the WITH that comes next.
    fn has_dml_after_with(&self) -> bool {
        let mut depth = 0;
        for at in self.parser.index().. {
            match self.parser.token_at(at).token {
                Token::EOF => break,
                Token::LParen => depth += 1,
                Token::RParen => {
                    depth -= 1;
                    let next = self.parser.token_at(at + 1);
                    if depth == 0 && next.token != Token::Comma && !is_word(next, "AS") {
                        return ROW_CHANGES.iter().any(|word| is_word(next, word));
                    }
                }
                _ => {}
            }
        }
        false
    }

    fn dml_with_ctes(&mut self) -> Result<Statement, ParseError> {
        let with_token = self.parser.next_token().into();
        let recursive = self.word("RECURSIVE");
        let cte_tables = self.list(|reader| Ok(reader.parser.parse_cte()?))?;
        if !ROW_CHANGES.iter().any(|word| self.peek_word(word)) {
            return self.unexpected();
        }
        let change = self.statement(&[])?;
        Ok(Statement::With(Box::new(ast::With { with_token, recursive, cte_tables }), Arc::new(change)))
    }

    fn query_or_dml(&mut self) -> Result<Statement, ParseError> {
        match self.parser.parse_statement()? {
            ast::Statement::Update(update) => Ok(Statement::Update(Box::new(update))),
            ast::Statement::Delete(delete) => Ok(Statement::Delete(Box::new(delete))),
            other => Err(Error::unsupported(format_args!("the statement {other}"), "").into()),
        }
    }

    /// Reads `TRANSACTION 'identifier'` if it comes next. A prepared statement may be named `transaction`.
    fn transaction_to_prepare(&mut self) -> bool {
        let next = &self.parser.peek_nth_token_ref(1).token;
        let is_next =
            (*next == Token::EOF || super::adapter::strings::text_of(next).is_some()) && self.word("TRANSACTION");
        if is_next {
            self.parser.advance_token();
        }
        is_next
    }

    fn optional_work(&mut self) {
        let _ = self.word("WORK") || self.word("TRANSACTION");
    }

    /// `[SAVEPOINT] NAME`
    fn savepoint(&mut self) -> Result<String, ParseError> {
        if self.word("SAVEPOINT") && self.at_end() {
            return Ok("savepoint".to_owned());
        }
        self.identifier()
    }

    /// `[WORK | TRANSACTION] [AND [NO] CHAIN]`
    fn chain(&mut self) -> Result<bool, ParseError> {
        self.optional_work();
        self.and_chain()
    }

    /// `[AND [NO] CHAIN]`
    fn and_chain(&mut self) -> Result<bool, ParseError> {
        if !self.word("AND") {
            return Ok(false);
        }
        let chain = !self.word("NO");
        self.expect_word("CHAIN")?;
        Ok(chain)
    }

    fn transaction_modes(&mut self) -> Result<TransactionModes, ParseError> {
        let mut modes = TransactionModes::default();
        while !self.at_end() {
            if self.words(&["ISOLATION", "LEVEL"]) {
                modes.isolation = Some(if self.word("SERIALIZABLE") {
                    "serializable"
                } else if self.words(&["REPEATABLE", "READ"]) {
                    "repeatable read"
                } else if self.words(&["READ", "COMMITTED"]) {
                    "read committed"
                } else if self.words(&["READ", "UNCOMMITTED"]) {
                    "read uncommitted"
                } else {
                    return self.unexpected();
                });
            } else if self.words(&["READ", "ONLY"]) {
                modes.read_only = Some(true);
            } else if self.words(&["READ", "WRITE"]) {
                modes.read_only = Some(false);
            } else if self.words(&["NOT", "DEFERRABLE"]) {
                modes.deferrable = Some(false);
            } else if self.word("DEFERRABLE") {
                modes.deferrable = Some(true);
            } else {
                return self.unexpected();
            }
            let _ = self.parser.consume_token(&Token::Comma);
        }
        Ok(modes)
    }

    /// SET, its first word already read.
    pub(super) fn set(&mut self) -> Result<Statement, ParseError> {
        const CHARACTERISTICS: &[&str] = &["SESSION", "CHARACTERISTICS", "AS", "TRANSACTION"];
        if self.words(CHARACTERISTICS) {
            return Ok(Statement::SetTransaction {
                modes: self.transaction_modes()?,
                defaults: Some(SetScope::Session),
            });
        }
        if self.word("CONSTRAINTS") {
            let names = if self.word("ALL") { Vec::new() } else { self.list(Self::table_name)? };
            let deferred = self.word("DEFERRED");
            if !deferred {
                self.expect_word("IMMEDIATE")?;
            }
            return Ok(Statement::SetConstraints { names, deferred });
        }
        let scope = if self.word("LOCAL") {
            SetScope::Local
        } else {
            if !is_word(self.parser.peek_nth_token_ref(1), "AUTHORIZATION") {
                self.word("SESSION");
            }
            SetScope::Session
        };
        if self.words(&["SESSION", "AUTHORIZATION"]) {
            let value =
                if self.word("DEFAULT") { SetValue::Default } else { SetValue::Values(vec![self.setting_value()?]) };
            return Ok(Statement::Set { scope, name: "session_authorization".to_owned(), value });
        }
        if self.words(CHARACTERISTICS) {
            return Ok(Statement::SetTransaction { modes: self.transaction_modes()?, defaults: Some(scope) });
        }
        if self.word("TRANSACTION") {
            if self.word("SNAPSHOT") {
                return Ok(Statement::SetSnapshot(self.setting_value()?));
            }
            return Ok(Statement::SetTransaction { modes: self.transaction_modes()?, defaults: None });
        }
        if self.words(&["TIME", "ZONE"]) {
            let value = if self.word("LOCAL") || self.word("DEFAULT") {
                SetValue::Default
            } else if self.word("INTERVAL") {
                SetValue::Values(vec![self.offset()?])
            } else {
                SetValue::Values(vec![self.setting_value()?])
            };
            return Ok(Statement::Set { scope, name: "timezone".to_owned(), value });
        }
        if self.word("NAMES") {
            let value = if self.at_end() || self.word("DEFAULT") {
                SetValue::Default
            } else {
                SetValue::Values(vec![self.setting_value()?])
            };
            return Ok(Statement::Set { scope, name: "client_encoding".to_owned(), value });
        }
        let name = self.setting_name()?;
        if !self.word("TO") && !self.parser.consume_token(&Token::Eq) && name != "role" {
            return self.unexpected();
        }
        if self.word("DEFAULT") {
            return Ok(Statement::Set { scope, name, value: SetValue::Default });
        }
        let mut values = vec![self.setting_value()?];
        while self.parser.consume_token(&Token::Comma) {
            values.push(self.setting_value()?);
        }
        Ok(Statement::Set { scope, name, value: SetValue::Values(values) })
    }

    /// The time zone that lies an interval east of Greenwich, by its name.
    fn offset(&mut self) -> Result<String, ParseError> {
        let text = self.setting_value()?;
        let interval = if self.words(&["HOUR", "TO", "MINUTE"]) {
            parse_interval_fields(&text, IntervalFields::HourToMinute)?
        } else if self.word("HOUR") {
            parse_interval_fields(&text, IntervalFields::Hour)?
        } else {
            parse_interval(&text, IntervalStyle::Postgres)?
        };
        let Interval { months, days, micros } = interval;
        let seconds = i32::try_from(micros / USECS_PER_SEC).ok().filter(|_| months == 0 && days == 0);
        match seconds {
            Some(seconds) => Ok(TimeZone::fixed(seconds).name().to_owned()),
            None => {
                let message =
                    "invalid value for parameter \"TimeZone\": the interval must consist of hours and minutes";
                Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).into())
            }
        }
    }

    /// A setting's name in lower case, with its dots.
    pub(super) fn setting_name(&mut self) -> Result<String, ParseError> {
        let mut name = self.identifier()?;
        while self.parser.consume_token(&Token::Period) {
            name.push('.');
            name.push_str(&self.identifier()?);
        }
        Ok(name.to_lowercase())
    }

    pub(super) fn setting_value(&mut self) -> Result<String, ParseError> {
        let sign = if self.parser.consume_token(&Token::Minus) {
            "-"
        } else {
            let _ = self.parser.consume_token(&Token::Plus);
            ""
        };
        let value = match &self.parser.peek_token_ref().token {
            Token::Number(text, _) => format!("{sign}{text}"),
            _ if sign == "-" => return self.unexpected(),
            Token::Word(word) if word.quote_style.is_some() => word.value.clone(),
            Token::Word(word) => word.value.to_lowercase(),
            token => match text_of(token) {
                Some(text) => text.to_owned(),
                None => return self.unexpected(),
            },
        };
        self.parser.next_token();
        Ok(value)
    }

    pub(super) fn setting_or_all(&mut self) -> Result<Option<String>, ParseError> {
        if self.word("ALL") {
            return Ok(None);
        }
        let name = if self.words(&["TIME", "ZONE"]) {
            "timezone".to_owned()
        } else if self.words(&["TRANSACTION", "ISOLATION", "LEVEL"]) {
            "transaction_isolation".to_owned()
        } else if self.words(&["SESSION", "AUTHORIZATION"]) {
            "session_authorization".to_owned()
        } else {
            self.setting_name()?
        };
        Ok(Some(name))
    }

    /// PREPARE, its first word already read.
    fn prepare(&mut self, tokens: &[TokenWithSpan]) -> Result<Statement, ParseError> {
        let name = self.identifier()?;
        let mut types = Vec::new();
        if self.parser.consume_token(&Token::LParen) {
            loop {
                types.push(type_or_reference(&self.parser.parse_data_type()?)?);
                if !self.parser.consume_token(&Token::Comma) {
                    break;
                }
            }
            self.parser.expect_token(&Token::RParen)?;
        }
        self.expect_word("AS")?;
        let statement = self.inner_statement(tokens)?;
        match statement {
            _ if statement.is_query_or_dml() => Ok(Statement::Prepare { name, types, statement: Arc::new(statement) }),
            _ => Err(Error::syntax("PREPARE takes a query, INSERT, UPDATE or DELETE").into()),
        }
    }

    /// The statement that follows in the same text.
    pub(super) fn inner_statement(&mut self, tokens: &[TokenWithSpan]) -> Result<Statement, ParseError> {
        // Neither can contain the other, and parsing on would recurse without a limit.
        if self.peek_word("EXPLAIN") || self.peek_word("PREPARE") {
            return self.unexpected();
        }
        let start = self.parser.peek_token_ref().span.start;
        let rest =
            tokens.iter().position(|token| token.span.start == start).map_or(&tokens[tokens.len()..], |n| &tokens[n..]);
        if let Some(refusal) = super::unsupported::by_first_words(rest) {
            return Err(refusal.into());
        }
        self.statement(rest)
    }

    /// EXECUTE, its first word already read.
    pub(super) fn execute(&mut self) -> Result<Statement, ParseError> {
        let name = self.identifier()?;
        let mut arguments = Vec::new();
        if self.parser.consume_token(&Token::LParen) {
            loop {
                arguments.push(self.parser.parse_expr()?);
                if !self.parser.consume_token(&Token::Comma) {
                    break;
                }
            }
            self.parser.expect_token(&Token::RParen)?;
        }
        Ok(Statement::Execute { name, arguments, into: None })
    }

    fn discard(&mut self) -> Result<Statement, ParseError> {
        for what in ["ALL", "PLANS", "SEQUENCES", "TEMP", "TEMPORARY"] {
            if self.word(what) {
                return Ok(Statement::Discard(what));
            }
        }
        self.unexpected()
    }

    /// VACUUM or ANALYZE with all the options that PostgreSQL takes; the word is already read.
    fn maintenance(&mut self, command: &'static str) -> Result<Statement, ParseError> {
        let (mut analyze, mut waits) = (command == "ANALYZE", true);
        let in_parentheses = self.parser.consume_token(&Token::LParen);
        loop {
            if self.word("ANALYZE") || self.word("ANALYSE") {
                analyze = true;
            } else if in_parentheses && self.word("SKIP_LOCKED") {
                waits = self.word("FALSE") || self.word("OFF");
            } else if ["FULL", "FREEZE", "VERBOSE"].iter().any(|word| self.word(word)) {
                continue;
            } else if !in_parentheses || self.parser.consume_token(&Token::RParen) {
                break;
            } else if self.parser.next_token().token == Token::EOF {
                return self.unexpected();
            }
        }
        let mut tables = Vec::new();
        while !self.at_end() {
            let (table, mut columns) = (self.table_name()?, Vec::new());
            if self.parser.peek_token_ref().token == Token::LParen {
                columns.extend(self.names_in_parentheses()?.into_iter().map(|(name, _)| name));
            }
            tables.push((table, columns));
            if !self.parser.consume_token(&Token::Comma) {
                break;
            }
        }
        let tables = super::Maintenance { tables, waits };
        if !analyze {
            return Ok(Statement::Vacuum(tables));
        }
        Ok(Statement::Ddl(Box::new(Ddl { tag: command, concurrently: false, change: Change::Analyze(tables) })))
    }
}
