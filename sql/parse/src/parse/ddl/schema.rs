//! CREATE, ALTER and DROP SCHEMA.

use sqlparser::tokenizer::Token;

use super::{Change, Ddl, SchemaElement, TriggerAction};
use crate::error::{Error, SqlState};
use crate::parse::privileges::OwnerTarget;
use crate::parse::{ParseError, Reader, Statement, is_word, parse, unexpected};

/// The elements run by kind, so that one can use an object that is written later. `None` for other statements.
fn rank(change: &Change) -> Option<u8> {
    Some(match change {
        Change::CreateSequence { .. } => 0,
        Change::CreateTable(create) if create.query.is_none() => 1,
        Change::CreateView(create) if !create.is_materialized => 2,
        Change::CreateIndex { .. } => 3,
        Change::Trigger { action: TriggerAction::Create { .. }, .. } => 4,
        Change::Grant(_) => 5,
        _ => return None,
    })
}

impl Reader<'_> {
    /// The rest of a statement that begins with `first` and SCHEMA, with its command tag.
    pub(in crate::parse) fn schema_statement(&mut self, first: &str) -> Result<(&'static str, Change), ParseError> {
        Ok(match first {
            "CREATE" => ("CREATE SCHEMA", self.create_schema()?),
            "ALTER" => ("ALTER SCHEMA", self.alter_schema()?),
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::identifier)?);
                ("DROP SCHEMA", Change::DropSchemas { names, if_exists, cascade: self.cascade() })
            }
        })
    }

    fn create_schema(&mut self) -> Result<Change, ParseError> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let name = (!self.peek_word("AUTHORIZATION")).then(|| self.identifier()).transpose()?;
        let owner = self.word("AUTHORIZATION").then(|| self.role_name()).transpose()?;
        let elements = self.schema_elements()?;
        if if_not_exists && !elements.is_empty() {
            let message = "CREATE SCHEMA IF NOT EXISTS cannot include schema elements";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).into());
        }
        Ok(Change::CreateSchema { name, if_not_exists, owner, elements })
    }

    /// The statements inside CREATE SCHEMA, in the order in which they run.
    fn schema_elements(&mut self) -> Result<Vec<SchemaElement>, ParseError> {
        let mut elements = Vec::new();
        while self.peek_word("CREATE") || self.peek_word("GRANT") {
            let (start, first) = (self.position(), self.parser.next_token());
            if is_word(&first, "CREATE") && self.peek_word("SCHEMA") {
                return Err(unexpected(&first, self.positions).into());
            }
            // Both words are reserved. Within an element they only occur in GRANT, or as a label after AS or a period.
            let mut last = first.clone();
            while !self.at_end() {
                let is_inside = matches!(last.token, Token::Comma | Token::Period)
                    || ["GRANT", "WITH", "AS"].iter().any(|word| is_word(&last, word));
                if !is_inside && (self.peek_word("CREATE") || self.peek_word("GRANT")) {
                    break;
                }
                last = self.parser.next_token();
            }
            let offset = start.map_or(0, |start| start - 1);
            let parsed = parse(&self.written_since(start)).map_err(|error| SchemaElement::locate(offset, error))?;
            let ranked = match parsed.first().map(|it| &*it.statement) {
                Some(Statement::Ddl(ddl)) => rank(&ddl.change).map(|rank| (rank, Ddl::clone(ddl))),
                _ => None,
            };
            let (rank, statement) = ranked.ok_or_else(|| unexpected(&first, self.positions))?;
            elements.push((rank, SchemaElement { statement, offset }));
        }
        elements.sort_by_key(|(rank, _)| *rank);
        Ok(elements.into_iter().map(|(_, element)| element).collect())
    }

    fn alter_schema(&mut self) -> Result<Change, ParseError> {
        let name = self.identifier()?;
        if self.words(&["RENAME", "TO"]) {
            Ok(Change::RenameSchema { name, to: self.identifier()? })
        } else if self.words(&["OWNER", "TO"]) {
            Ok(Change::Owner(OwnerTarget::Schema(name), self.role_name()?))
        } else {
            self.unexpected()
        }
    }
}
