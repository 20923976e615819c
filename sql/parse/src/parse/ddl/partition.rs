//! The clauses of partitioned tables: PARTITION BY, PARTITION OF, ATTACH PARTITION and DETACH PARTITION.

use sqlparser::tokenizer::Token;

use super::{ColumnDefinition, ConstraintDefinition, IndexElement};
use crate::error::{Error, SqlState};
use crate::parse::{ParseError, Reader, TableName};
use crate::types::Type;

/// How rows are assigned to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionStrategy {
    Range,
    List,
    Hash,
}

impl PartitionStrategy {
    /// Its name in lower case. The first letter is `pg_partitioned_table.partstrat`.
    pub fn word(self) -> &'static str {
        match self {
            PartitionStrategy::Range => "range",
            PartitionStrategy::List => "list",
            PartitionStrategy::Hash => "hash",
        }
    }
}

/// PARTITION BY.
#[derive(Clone, Debug)]
pub struct PartitionBy {
    pub strategy: PartitionStrategy,
    pub keys: Vec<IndexElement>,
}

/// PARTITION OF.
#[derive(Clone, Debug)]
pub struct PartitionOf {
    pub parent: TableName,
    /// The options for columns of the parent. They have no type.
    pub columns: Vec<ColumnDefinition>,
    pub bound: PartitionBound<String>,
}

/// One column of a range bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeLimit<V> {
    MinValue,
    Value(V),
    MaxValue,
}

/// FOR VALUES or DEFAULT. `V` is an expression as written, or its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionBound<V> {
    Default,
    List(Vec<V>),
    /// `from` is inclusive, and `to` is exclusive.
    Range {
        from: Vec<RangeLimit<V>>,
        to: Vec<RangeLimit<V>>,
    },
    Hash {
        modulus: u32,
        remainder: u32,
    },
}

/// The actions of ALTER TABLE and ALTER INDEX that concern partitions.
#[derive(Clone, Debug)]
pub enum PartitionAction {
    /// The word ONLY before the table's name. It is the first action, and keeps the others from the partitions.
    Only,
    Attach(TableName, PartitionBound<String>),
    /// With whether CONCURRENTLY was written.
    Detach(TableName, bool),
    AttachIndex(TableName),
}

impl super::Change {
    /// The parent table, if this is DETACH PARTITION CONCURRENTLY.
    pub fn detaches_concurrently(&self) -> Option<&TableName> {
        let Self::AlterTable { name, operations, .. } = self else { return None };
        matches!(operations[..], [.., super::AlterOperation::Partition(PartitionAction::Detach(_, true))])
            .then_some(name)
    }
}

impl Reader<'_> {
    /// Reads PARTITION BY if it comes next.
    pub(in crate::parse) fn partition_by(&mut self) -> Result<Option<PartitionBy>, ParseError> {
        if !self.words(&["PARTITION", "BY"]) {
            return Ok(None);
        }
        let word = self.identifier()?;
        let all = [PartitionStrategy::Range, PartitionStrategy::List, PartitionStrategy::Hash];
        let strategy = all.into_iter().find(|strategy| strategy.word() == word).ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized partitioning strategy \"{word}\""))
        })?;
        let keys = self.index_elements()?;
        if keys.iter().any(|key| key.descending || key.nulls_first) {
            return Err(Error::syntax("a partition key cannot have a sort order").into());
        }
        Ok(Some(PartitionBy { strategy, keys }))
    }

    /// Reads PARTITION OF if it comes next, and adds the constraints in it to `constraints`.
    pub(in crate::parse) fn partition_of(
        &mut self,
        constraints: &mut Vec<ConstraintDefinition>,
    ) -> Result<Option<PartitionOf>, ParseError> {
        if !self.words(&["PARTITION", "OF"]) {
            return Ok(None);
        }
        let (parent, columns) = (self.table_name()?, self.options_of_columns(constraints)?);
        Ok(Some(PartitionOf { parent, columns, bound: self.partition_bound()? }))
    }

    /// The optional list after PARTITION OF or OF, whose columns have no types.
    pub(in crate::parse) fn options_of_columns(
        &mut self,
        constraints: &mut Vec<ConstraintDefinition>,
    ) -> Result<Vec<super::ColumnDefinition>, ParseError> {
        let mut columns = Vec::new();
        let element = |reader: &mut Self| {
            match reader.constraint()? {
                Some(constraint) => constraints.push(constraint),
                None => {
                    let (position, name) = (reader.position(), reader.identifier()?);
                    reader.words(&["WITH", "OPTIONS"]);
                    columns.push(reader.column_options((name, position), Type::Unknown, None, constraints)?);
                }
            }
            Ok(())
        };
        if self.peek_parenthesis() {
            self.in_parentheses(|reader| reader.list(element))?;
        }
        Ok(columns)
    }

    /// Reads ATTACH PARTITION or DETACH PARTITION of a table if it comes next.
    pub(in crate::parse) fn partition_action(&mut self) -> Result<Option<PartitionAction>, ParseError> {
        if self.words(&["ATTACH", "PARTITION"]) {
            return Ok(Some(PartitionAction::Attach(self.table_name()?, self.partition_bound()?)));
        }
        if !self.words(&["DETACH", "PARTITION"]) {
            return Ok(None);
        }
        let partition = self.table_name()?;
        if self.peek_word("FINALIZE") {
            let hint = "DETACH PARTITION is atomic, so none is ever left pending.";
            return Err(Error::unsupported("DETACH PARTITION ... FINALIZE", hint).into());
        }
        Ok(Some(PartitionAction::Detach(partition, self.word("CONCURRENTLY"))))
    }

    fn partition_bound(&mut self) -> Result<PartitionBound<String>, ParseError> {
        if self.word("DEFAULT") {
            return Ok(PartitionBound::Default);
        }
        self.expect_word("FOR")?;
        self.expect_word("VALUES")?;
        if self.word("IN") {
            return Ok(PartitionBound::List(self.in_parentheses(|reader| reader.list(Self::stored_expression))?));
        }
        if self.word("WITH") {
            return self.hash_bound();
        }
        let mut limits = |word| {
            self.expect_word(word)?;
            self.in_parentheses(|reader| reader.list(Self::range_limit))
        };
        Ok(PartitionBound::Range { from: limits("FROM")?, to: limits("TO")? })
    }

    fn range_limit(&mut self) -> Result<RangeLimit<String>, ParseError> {
        Ok(if self.word("MINVALUE") {
            RangeLimit::MinValue
        } else if self.word("MAXVALUE") {
            RangeLimit::MaxValue
        } else {
            RangeLimit::Value(self.stored_expression()?)
        })
    }

    fn hash_bound(&mut self) -> Result<PartitionBound<String>, ParseError> {
        let option = |reader: &mut Self| {
            let name = reader.identifier()?;
            let Token::Number(digits, _) = &reader.parser.peek_token_ref().token else { return reader.unexpected() };
            let Ok(number) = digits.parse::<i32>() else { return reader.unexpected() };
            reader.parser.advance_token();
            Ok((name, number.unsigned_abs()))
        };
        let options = self.in_parentheses(|reader| reader.list(option))?;
        if let Some((name, _)) = options.iter().find(|(name, _)| name != "modulus" && name != "remainder") {
            return Err(Error::syntax(format!("unrecognized hash partition bound specification \"{name}\"")).into());
        }
        let value = |wanted: &str| match Vec::from_iter(options.iter().filter(|(name, _)| name == wanted))[..] {
            [] => Err(Error::syntax(format!("{wanted} for hash partition must be specified"))),
            [(_, number)] => Ok(*number),
            _ => {
                let message = format!("{wanted} for hash partition provided more than once");
                Err(Error::new(SqlState::DUPLICATE_OBJECT, message))
            }
        };
        Ok(PartitionBound::Hash { modulus: value("modulus")?, remainder: value("remainder")? })
    }
}
