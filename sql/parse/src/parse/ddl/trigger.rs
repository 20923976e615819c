//! CREATE, ALTER and DROP TRIGGER, and enabling triggers.

use serde::{Deserialize, Serialize};
use sqlparser::tokenizer::Token;

use super::{AlterOperation, Change, Timing};
use crate::error::{Error, SqlState};
use crate::parse::{ParseError, Reader, TableName};

/// The action of a statement on the trigger that it names.
#[derive(Clone, Debug)]
pub enum TriggerAction {
    Create(Box<CreateTrigger>),
    Rename(String),
    Drop { if_exists: bool },
}

/// CREATE TRIGGER, without the names of the trigger and its table.
#[derive(Clone, Debug)]
pub struct CreateTrigger {
    pub or_replace: bool,
    pub time: TriggerTime,
    pub events: Vec<TriggerEvent>,
    /// UPDATE OF.
    pub columns: Vec<String>,
    pub for_each_row: bool,
    /// Of a constraint trigger.
    pub constraint: Option<Timing>,
    /// FROM, of a constraint trigger.
    pub referenced: Option<TableName>,
    pub old_table: Option<String>,
    pub new_table: Option<String>,
    pub condition: Option<String>,
    pub function: TableName,
    pub arguments: Vec<String>,
}

/// Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerTime {
    Before,
    After,
    InsteadOf,
}

impl TriggerTime {
    /// As SQL writes it.
    pub fn words(self) -> &'static str {
        ["BEFORE", "AFTER", "INSTEAD OF"][self as usize]
    }
}

/// In the order in which PostgreSQL prints them. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TriggerEvent {
    Insert,
    Delete,
    Update,
    Truncate,
}

impl TriggerEvent {
    /// Its keyword.
    pub fn word(self) -> &'static str {
        ["INSERT", "DELETE", "UPDATE", "TRUNCATE"][self as usize]
    }
}

/// The values of `session_replication_role` under which a trigger fires. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerState {
    /// `origin` and `local`.
    Origin,
    Replica,
    Always,
    Disabled,
}

/// The triggers that ENABLE or DISABLE TRIGGER names.
#[derive(Clone, Debug)]
pub enum TriggerSelection {
    Named(String),
    /// This includes the checks and actions of foreign keys.
    All,
    User,
}

impl Reader<'_> {
    /// The rest of a statement that begins with `first`, at `[CONSTRAINT] TRIGGER`, with its command tag.
    pub(in crate::parse) fn trigger_statement(
        &mut self,
        first: &str,
        or_replace: bool,
    ) -> Result<(&'static str, Change), ParseError> {
        let is_constraint = first == "CREATE" && self.word("CONSTRAINT");
        self.expect_word("TRIGGER")?;
        let (if_exists, name) = (first == "DROP" && self.words(&["IF", "EXISTS"]), self.identifier()?);
        if first == "CREATE" {
            let (table, create) = self.create_trigger(is_constraint, or_replace)?;
            return Ok((
                "CREATE TRIGGER",
                Change::Trigger { table, name, action: TriggerAction::Create(Box::new(create)) },
            ));
        }
        self.expect_word("ON")?;
        let table = self.table_name()?;
        let (tag, action) = if first == "DROP" {
            // Nothing depends on a trigger.
            self.cascade();
            ("DROP TRIGGER", TriggerAction::Drop { if_exists })
        } else if self.words(&["RENAME", "TO"]) {
            ("ALTER TRIGGER", TriggerAction::Rename(self.identifier()?))
        } else {
            return self.unexpected();
        };
        Ok((tag, Change::Trigger { table, name, action }))
    }

    fn create_trigger(
        &mut self,
        is_constraint: bool,
        or_replace: bool,
    ) -> Result<(TableName, CreateTrigger), ParseError> {
        if is_constraint && or_replace {
            return Err(Error::unsupported("CREATE OR REPLACE CONSTRAINT TRIGGER", "").into());
        }
        let time = if self.word("AFTER") {
            TriggerTime::After
        } else if !is_constraint && self.word("BEFORE") {
            TriggerTime::Before
        } else if !is_constraint && self.words(&["INSTEAD", "OF"]) {
            TriggerTime::InsteadOf
        } else {
            return self.unexpected();
        };
        let (mut events, mut columns) = (Vec::new(), Vec::new());
        while events.is_empty() || self.word("OR") {
            let all = [TriggerEvent::Insert, TriggerEvent::Delete, TriggerEvent::Update, TriggerEvent::Truncate];
            let Some(event) = all.into_iter().find(|event| self.word(event.word())) else { return self.unexpected() };
            if events.contains(&event) {
                return Err(Error::syntax("duplicate trigger events specified").into());
            }
            if event == TriggerEvent::Update && self.word("OF") {
                columns = self.list(Self::identifier)?;
            }
            events.push(event);
        }
        events.sort();
        self.expect_word("ON")?;
        let table = self.table_name()?;
        let referenced = (is_constraint && self.word("FROM")).then(|| self.table_name()).transpose()?;
        let constraint = is_constraint.then(|| self.timing()).transpose()?;
        let [old_table, new_table] =
            if !is_constraint && self.word("REFERENCING") { self.transition_tables()? } else { [None, None] };
        let for_each_row = self.words(&["FOR", "EACH", "ROW"]) || self.words(&["FOR", "ROW"]);
        if !for_each_row {
            if is_constraint {
                return self.unexpected();
            }
            let _ = self.words(&["FOR", "EACH", "STATEMENT"]) || self.words(&["FOR", "STATEMENT"]);
        }
        let condition = self.word("WHEN").then(|| self.in_parentheses(Self::stored_expression)).transpose()?;
        self.expect_word("EXECUTE")?;
        if !self.word("PROCEDURE") {
            self.expect_word("FUNCTION")?;
        }
        let (function, arguments) = (self.function_name()?, self.optional_list(Self::trigger_argument)?);
        Ok((
            table,
            CreateTrigger {
                or_replace,
                time,
                events,
                columns,
                for_each_row,
                constraint,
                referenced,
                old_table,
                new_table,
                condition,
                function,
                arguments,
            },
        ))
    }

    fn trigger_argument(&mut self) -> Result<String, ParseError> {
        match self.parser.peek_token_ref().token {
            Token::Minus | Token::Plus => self.unexpected(),
            _ => self.setting_value(),
        }
    }

    /// The names of the old and the new table, after REFERENCING.
    fn transition_tables(&mut self) -> Result<[Option<String>; 2], ParseError> {
        let mut names = [None, None];
        while let Some((at, word)) = ["OLD", "NEW"].into_iter().enumerate().find(|(_, word)| self.word(word)) {
            if self.peek_word("ROW") {
                return Err(Error::unsupported(
                    "ROW variable naming in the REFERENCING clause",
                    "Use OLD TABLE or NEW TABLE for naming transition tables.",
                )
                .into());
            }
            self.expect_word("TABLE")?;
            self.word("AS");
            if names[at].replace(self.identifier()?).is_some() {
                return Err(Error::new(
                    SqlState::INVALID_OBJECT_DEFINITION,
                    format!("{word} TABLE cannot be specified multiple times"),
                )
                .into());
            }
        }
        if names == [None, None] { self.unexpected() } else { Ok(names) }
    }

    /// The action of ALTER TABLE that enables or disables triggers, if it comes next.
    pub(in crate::parse) fn trigger_operation(&mut self) -> Result<Option<AlterOperation>, ParseError> {
        let forms: [(&[&str], _); 4] = [
            (&["ENABLE", "TRIGGER"], TriggerState::Origin),
            (&["ENABLE", "REPLICA", "TRIGGER"], TriggerState::Replica),
            (&["ENABLE", "ALWAYS", "TRIGGER"], TriggerState::Always),
            (&["DISABLE", "TRIGGER"], TriggerState::Disabled),
        ];
        let Some((_, state)) = forms.into_iter().find(|(words, _)| self.words(words)) else { return Ok(None) };
        let selection = if self.word("ALL") {
            TriggerSelection::All
        } else if self.word("USER") {
            TriggerSelection::User
        } else {
            TriggerSelection::Named(self.identifier()?)
        };
        Ok(Some(AlterOperation::SetTriggerState(selection, state)))
    }
}
