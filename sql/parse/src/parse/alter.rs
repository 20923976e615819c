//! ALTER TABLE, ALTER INDEX and ALTER SEQUENCE.

use sqlparser::tokenizer::Token;

use super::ddl::{
    AlterOperation, Change, ColumnChange, Generated, PartitionAction, RelationKind, SequenceOptions, TypeChange,
};
use super::privileges::OwnerTarget;
use super::type_references::type_or_reference;
use super::{ParseError, Reader};
use crate::error::Error;

/// First words of actions that PostgreSQL has and this does not.
const REFUSED: &[&str] =
    &["ATTACH", "CLUSTER", "DEPENDS", "DETACH", "DISABLE", "ENABLE", "FORCE", "NO", "RESET", "SET"];

impl Reader<'_> {
    /// Parses the rest of the statement after ALTER and the kind of relation.
    pub(super) fn alter(&mut self, kind: RelationKind) -> Result<Change, ParseError> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        let only = self.word("ONLY");
        let name = self.table_name()?;
        let _ = !only && self.parser.consume_token(&Token::Mul);
        if self.words(&["RENAME", "TO"]) {
            return Ok(Change::Rename { name, if_exists, to: self.table_name()?.name });
        }
        if self.words(&["OWNER", "TO"]) {
            return Ok(Change::Owner(OwnerTarget::Relation { name, if_exists }, self.role_name()?));
        }
        if kind != RelationKind::Index && self.words(&["SET", "SCHEMA"]) {
            return Ok(Change::SetSchema { kind, name, if_exists, to: self.identifier()? });
        }
        if kind == RelationKind::Sequence
            && let Some(is_unlogged) = self.logging_action()
        {
            let options = SequenceOptions { is_unlogged: Some(is_unlogged), ..Default::default() };
            return Ok(Change::AlterSequence { name, if_exists, options });
        }
        if kind == RelationKind::Index && self.word("ALTER") {
            self.word("COLUMN");
            if !(1..=i64::from(i16::MAX)).contains(&self.bigint()?) {
                let message = format!("column number must be in range from 1 to {}", i16::MAX);
                return Err(Error::new(crate::error::SqlState::INVALID_PARAMETER_VALUE, message).into());
            }
            if !self.column_storage_action()? {
                return self.unexpected();
            }
            let operations = vec![AlterOperation::Ignored { column: None }];
            return Ok(Change::AlterTable { name, if_exists, operations });
        }
        if matches!(kind, RelationKind::Index | RelationKind::Sequence) && self.storage_action()? {
            return Ok(Change::AlterTable {
                name,
                if_exists,
                operations: vec![AlterOperation::Ignored { column: None }],
            });
        }
        let action = match kind {
            RelationKind::Table => self.partition_action()?,
            RelationKind::Index if self.words(&["ATTACH", "PARTITION"]) => {
                Some(PartitionAction::AttachIndex(self.table_name()?))
            }
            _ => None,
        };
        if let Some(action) = action {
            return Ok(Change::AlterTable { name, if_exists, operations: vec![AlterOperation::Partition(action)] });
        }
        match kind {
            RelationKind::Table | RelationKind::View | RelationKind::MaterializedView => {
                let mut operations = Vec::from_iter(only.then_some(AlterOperation::Partition(PartitionAction::Only)));
                operations.extend(self.list(Self::alter_operation)?);
                Ok(Change::AlterTable { name, if_exists, operations })
            }
            RelationKind::Index if self.peek_word("DISTRIBUTE") => {
                let by = if self.words(&["DISTRIBUTE", "BY", "DEFAULT"]) { None } else { self.distribution()? };
                Ok(Change::AlterTable { name, if_exists, operations: vec![AlterOperation::DistributeIndex(by)] })
            }
            RelationKind::Index => self.refuse_action("ALTER INDEX"),
            RelationKind::Sequence if self.at_end() || self.peek_word("SET") => self.refuse_action("ALTER SEQUENCE"),
            RelationKind::Sequence => Ok(Change::AlterSequence { name, if_exists, options: self.sequence_options()? }),
        }
    }

    fn refuse_action<T>(&mut self, command: &str) -> Result<T, ParseError> {
        if self.peek_word("OWNER") {
            return Err(Error::unsupported(
                "OWNER TO combined with other actions",
                "Run OWNER TO as a separate statement.",
            )
            .into());
        }
        let Some(first) = REFUSED.iter().find(|word| self.word(word)) else { return self.unexpected() };
        let feature = match &self.parser.peek_token_ref().token {
            Token::Word(second) => format!("{command} {first} {}", second.value.to_uppercase()),
            _ => format!("{command} {first}"),
        };
        Err(Error::unsupported(feature, "Leave it out.").into())
    }

    fn alter_operation(&mut self) -> Result<AlterOperation, ParseError> {
        Ok(if self.word("ADD") {
            if let Some(constraint) = self.constraint()? {
                return Ok(AlterOperation::AddConstraint(constraint));
            }
            self.word("COLUMN");
            let (if_not_exists, mut constraints) = (self.words(&["IF", "NOT", "EXISTS"]), Vec::new());
            AlterOperation::AddColumn { column: self.column(&mut constraints)?, constraints, if_not_exists }
        } else if self.word("DROP") {
            let of_constraint = !self.word("COLUMN") && self.word("CONSTRAINT");
            let (if_exists, name, cascade) = (self.words(&["IF", "EXISTS"]), self.identifier()?, self.cascade());
            match of_constraint {
                true => AlterOperation::DropConstraint { name, if_exists, cascade },
                false => AlterOperation::DropColumn { name, if_exists, cascade },
            }
        } else if self.word("RENAME") {
            let of_constraint = !self.word("COLUMN") && self.word("CONSTRAINT");
            let from = self.identifier()?;
            self.expect_word("TO")?;
            match of_constraint {
                true => AlterOperation::RenameConstraint { from, to: self.identifier()? },
                false => AlterOperation::AlterColumn(from, ColumnChange::Rename(self.identifier()?)),
            }
        } else if self.words(&["VALIDATE", "CONSTRAINT"]) {
            AlterOperation::ValidateConstraint(self.identifier()?)
        } else if self.words(&["ALTER", "CONSTRAINT"]) {
            let (name, first, start) = (self.identifier()?, self.enforcement(), self.parser.index());
            let timing = self.timing()?;
            let timing = (self.parser.index() > start).then_some(timing);
            AlterOperation::AlterConstraint { name, timing, is_enforced: first.or_else(|| self.enforcement()) }
        } else if self.word("ALTER") {
            self.word("COLUMN");
            let column = self.identifier()?;
            if let Some(options) = self.column_parameters()? {
                return Ok(AlterOperation::SetColumnOptions(column, options));
            }
            if self.column_storage_action()? {
                return Ok(AlterOperation::Ignored { column: Some(column) });
            }
            if !self.word("TYPE") && !self.words(&["SET", "DATA", "TYPE"]) {
                return Ok(AlterOperation::AlterColumn(column, self.column_change()?));
            }
            let ty = type_or_reference(&self.parser.parse_data_type()?)?;
            AlterOperation::AlterType(TypeChange {
                column,
                ty,
                collation: self.collation()?,
                using: self.word("USING").then(|| self.stored_expression()).transpose()?,
            })
        } else if let Some(operation) = self.trigger_operation()?.or_else(|| self.row_security_operation()) {
            operation
        } else if let Some(operation) = self.view_operation()? {
            operation
        } else if let Some(is_unlogged) = self.logging_action() {
            AlterOperation::SetUnlogged(is_unlogged)
        } else if let Some(options) = self.parameter_action()? {
            AlterOperation::SetOptions(options)
        } else if self.words(&["REPLICA", "IDENTITY"]) {
            AlterOperation::ReplicaIdentity(self.replica_identity()?)
        } else if self.word("INHERIT") {
            AlterOperation::Inherit(self.table_name()?)
        } else if self.words(&["NO", "INHERIT"]) {
            AlterOperation::NoInherit(self.table_name()?)
        } else if self.word("OF") {
            AlterOperation::OfType(Some(self.type_name(false)?))
        } else if self.words(&["NOT", "OF"]) {
            AlterOperation::OfType(None)
        } else if self.words(&["DISTRIBUTE", "BY", "DEFAULT"]) {
            AlterOperation::Distribute(None)
        } else if self.words(&["DISTRIBUTE", "BY", "HASH"]) {
            let columns = self.peek_parenthesis().then(|| self.names_in_parentheses()).transpose()?;
            AlterOperation::Distribute(Some(super::ddl::DistributeBy::Hash(columns.unwrap_or_default())))
        } else if let Some(by) = self.distribution()? {
            AlterOperation::Distribute(Some(by))
        } else if self.words(&["CLUSTER", "ON"]) {
            AlterOperation::ClusterOn(self.identifier()?)
        } else if self.storage_action()? {
            AlterOperation::Ignored { column: None }
        } else {
            return self.refuse_action("ALTER TABLE");
        })
    }

    fn column_change(&mut self) -> Result<ColumnChange, ParseError> {
        Ok(if self.words(&["SET", "DEFAULT"]) {
            ColumnChange::Default(Some(self.stored_expression()?))
        } else if self.words(&["DROP", "DEFAULT"]) {
            ColumnChange::Default(None)
        } else if self.words(&["SET", "NOT", "NULL"]) {
            ColumnChange::NotNull(true)
        } else if self.words(&["DROP", "NOT", "NULL"]) {
            ColumnChange::NotNull(false)
        } else if self.words(&["SET", "EXPRESSION", "AS"]) {
            ColumnChange::SetExpression(self.in_parentheses(Self::stored_expression)?)
        } else if self.words(&["DROP", "IDENTITY"]) {
            ColumnChange::DropIdentity { if_exists: self.words(&["IF", "EXISTS"]) }
        } else if self.words(&["DROP", "EXPRESSION"]) {
            ColumnChange::DropExpression { if_exists: self.words(&["IF", "EXISTS"]) }
        } else if self.word("ADD") {
            let Some((generated, options)) = self.identity()? else { return self.unexpected() };
            ColumnChange::AddIdentity(generated, options)
        } else if self.peek_word("SET") || self.peek_word("RESTART") {
            self.identity_change()?
        } else {
            return self.refuse_action("ALTER COLUMN");
        })
    }

    fn identity_change(&mut self) -> Result<ColumnChange, ParseError> {
        let (mut generated, mut options) = (None, SequenceOptions::default());
        while self.peek_word("RESTART") || self.word("SET") {
            if self.words(&["GENERATED", "ALWAYS"]) {
                generated = Some(Generated::IdentityAlways);
            } else if self.words(&["GENERATED", "BY", "DEFAULT"]) {
                generated = Some(Generated::IdentityByDefault);
            } else if !self.sequence_option(&mut options)? {
                self.parser.prev_token();
                return self.refuse_action("ALTER COLUMN");
            }
        }
        Ok(ColumnChange::SetIdentity(generated, options))
    }
}
