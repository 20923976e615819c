//! The options of sequences and identity columns, which may come in any order.

use sqlparser::tokenizer::Token;

use super::data_type::data_type;
use super::ddl::{Generated, SequenceOptions};
use super::{ParseError, Reader, TableName, fold};
use crate::error::Error;
use crate::format::{FormatSettings, decode_text};
use crate::types::Type;

impl Reader<'_> {
    /// `GENERATED {ALWAYS | BY DEFAULT} AS IDENTITY [(options)]`, if it comes next.
    pub(super) fn identity(&mut self) -> Result<Option<(Generated, SequenceOptions)>, ParseError> {
        let generated = if self.words(&["GENERATED", "ALWAYS", "AS", "IDENTITY"]) {
            Generated::IdentityAlways
        } else if self.words(&["GENERATED", "BY", "DEFAULT", "AS", "IDENTITY"]) {
            Generated::IdentityByDefault
        } else {
            return Ok(None);
        };
        let options = self.peek_parenthesis().then(|| self.in_parentheses(Self::sequence_options)).transpose()?;
        Ok(Some((generated, options.unwrap_or_default())))
    }

    pub(super) fn sequence_options(&mut self) -> Result<SequenceOptions, ParseError> {
        let mut options = SequenceOptions::default();
        while self.sequence_option(&mut options)? {}
        Ok(options)
    }

    /// Reads one option, if one comes next.
    pub(super) fn sequence_option(&mut self, options: &mut SequenceOptions) -> Result<bool, ParseError> {
        let position = self.position();
        let repeated = if self.word("AS") {
            options.ty.replace(data_type(&self.parser.parse_data_type()?)?).is_some()
        } else if self.word("INCREMENT") {
            self.word("BY");
            options.increment.replace(self.bigint()?).is_some()
        } else if self.word("MINVALUE") {
            options.min.replace(Some(self.bigint()?)).is_some()
        } else if self.words(&["NO", "MINVALUE"]) {
            options.min.replace(None).is_some()
        } else if self.word("MAXVALUE") {
            options.max.replace(Some(self.bigint()?)).is_some()
        } else if self.words(&["NO", "MAXVALUE"]) {
            options.max.replace(None).is_some()
        } else if self.word("START") {
            self.word("WITH");
            options.start.replace(self.bigint()?).is_some()
        } else if self.word("RESTART") {
            let given = self.word("WITH")
                || matches!(self.parser.peek_token_ref().token, Token::Number(..) | Token::Minus | Token::Plus);
            options.restart.replace(given.then(|| self.bigint()).transpose()?).is_some()
        } else if self.word("CACHE") {
            options.cache.replace(self.bigint()?).is_some()
        } else if self.word("CYCLE") {
            options.cycle.replace(true).is_some()
        } else if self.words(&["NO", "CYCLE"]) {
            options.cycle.replace(false).is_some()
        } else if self.words(&["OWNED", "BY"]) {
            options.owned_by.replace(self.owner()?).is_some()
        } else if self.words(&["SEQUENCE", "NAME"]) {
            options.name.replace(self.table_name()?).is_some()
        } else {
            return Ok(false);
        };
        if repeated {
            return Err(Error::syntax("conflicting or redundant options").located(position).into());
        }
        Ok(true)
    }

    fn owner(&mut self) -> Result<Option<(TableName, String)>, ParseError> {
        if self.word("NONE") {
            return Ok(None);
        }
        let mut table = self.parser.parse_object_name(false)?;
        match table.0.pop().and_then(|column| column.as_ident().map(fold)) {
            Some(column) if !table.0.is_empty() => Ok(Some((TableName::of_column(&table, self.positions)?, column))),
            _ => Err(Error::syntax("invalid OWNED BY option")
                .with_hint("Specify OWNED BY table.column or OWNED BY NONE.")
                .into()),
        }
    }

    pub(super) fn bigint(&mut self) -> Result<i64, ParseError> {
        let negative = !self.parser.consume_token(&Token::Plus) && self.parser.consume_token(&Token::Minus);
        let Token::Number(digits, _) = &self.parser.peek_token_ref().token else { return self.unexpected() };
        let text = if negative { format!("-{digits}") } else { digits.clone() };
        let Some(number) = decode_text(&text, &Type::Int64, &FormatSettings::default())?.as_i64() else {
            return self.unexpected();
        };
        self.parser.next_token();
        Ok(number)
    }
}
