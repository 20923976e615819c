//! COMMENT ON.

use sqlparser::tokenizer::Token;

use super::{Change, CommentTarget};
use crate::error::Error;
use crate::parse::adapter::strings::text_of;
use crate::parse::{ParseError, Reader, TableName, fold, is_word};

impl Reader<'_> {
    /// The rest of a statement that begins with COMMENT.
    pub(in crate::parse) fn comment(&mut self) -> Result<Change, ParseError> {
        self.expect_word("ON")?;
        let target = self.comment_target()?;
        self.expect_word("IS")?;
        if self.word("NULL") {
            return Ok(Change::Comment(target, None));
        }
        let Some(text) = text_of(&self.parser.peek_token_ref().token).map(str::to_owned) else {
            return self.unexpected();
        };
        self.parser.next_token();
        Ok(Change::Comment(target, Some(text).filter(|text| !text.is_empty())))
    }

    fn comment_target(&mut self) -> Result<CommentTarget, ParseError> {
        if let Some(kind) = self.relation_kind() {
            Ok(CommentTarget::Relation(kind, self.table_name()?))
        } else if self.peek_routine() {
            let kind = self.routine_kind();
            Ok(CommentTarget::Routine(self.routine_name(kind)?))
        } else if self.peek_word("TRIGGER") || self.peek_word("POLICY") {
            let target = if self.peek_word("TRIGGER") { CommentTarget::Trigger } else { CommentTarget::Policy };
            self.parser.next_token();
            let name = self.identifier()?;
            self.expect_word("ON")?;
            Ok(target(self.table_name()?, name))
        } else if self.word("DATABASE") {
            Ok(CommentTarget::Database(self.identifier()?))
        } else if self.words(&["LARGE", "OBJECT"]) {
            Ok(CommentTarget::LargeObject(self.large_object()?))
        } else if self.word("SCHEMA") {
            Ok(CommentTarget::Schema(self.identifier()?))
        } else if self.peek_word("TYPE") || self.peek_word("DOMAIN") {
            let is_domain = !self.word("TYPE") && self.word("DOMAIN");
            Ok(CommentTarget::Type(self.type_name(is_domain)?))
        } else if self.word("EXTENSION") {
            Ok(CommentTarget::Extension(self.identifier()?))
        } else if self.word("PUBLICATION") {
            Ok(CommentTarget::Publication(self.identifier()?))
        } else if self.word("COLLATION") {
            Ok(CommentTarget::Collation(self.table_name()?))
        } else if self.word("CAST") {
            Ok(CommentTarget::Cast(self.cast_types()?))
        } else if let Some(kind) = self.text_search_kind() {
            Ok(CommentTarget::TextSearch(kind, self.table_name()?))
        } else if self.word("COLUMN") {
            let mut table = self.parser.parse_object_name(false)?;
            let Some(column) = table.0.pop().filter(|_| !table.0.is_empty()).and_then(|part| part.as_ident().map(fold))
            else {
                return Err(Error::syntax("column name must be qualified").into());
            };
            Ok(CommentTarget::Column(TableName::of_column(&table, self.positions)?, column))
        } else if self.word("CONSTRAINT") {
            let name = self.identifier()?;
            self.expect_word("ON")?;
            if self.peek_word("DOMAIN") && !is_word(self.parser.peek_nth_token_ref(1), "IS") {
                self.parser.next_token();
                return Ok(CommentTarget::DomainConstraint(self.type_name(true)?, name));
            }
            Ok(CommentTarget::Constraint(self.table_name()?, name))
        } else if let Token::Word(kind) = &self.parser.peek_token_ref().token {
            let hint = "Relations, their parts, routines, schemas, databases, types and extensions can have comments.";
            Err(Error::unsupported(format_args!("COMMENT ON {}", kind.value.to_uppercase()), hint).into())
        } else {
            self.unexpected()
        }
    }
}
