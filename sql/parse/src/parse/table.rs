//! Which statement of DDL it is; DROP, TRUNCATE and the names of tables.

use sqlparser::ast;

use super::ddl::{Change, Ddl, Names, RelationKind};
use super::names::TableName;
use super::qualified::{check_parts, follows_database};
use super::{ParseError, Positions, Reader, fold};
use crate::error::Error;
use crate::keywords;

/// Each kind of relation with the tags of ALTER and DROP.
const KINDS: [(RelationKind, &str, &str); 5] = [
    (RelationKind::Table, "ALTER TABLE", "DROP TABLE"),
    (RelationKind::Index, "ALTER INDEX", "DROP INDEX"),
    (RelationKind::Sequence, "ALTER SEQUENCE", "DROP SEQUENCE"),
    (RelationKind::View, "ALTER VIEW", "DROP VIEW"),
    (RelationKind::MaterializedView, "ALTER MATERIALIZED VIEW", "DROP MATERIALIZED VIEW"),
];

impl Ddl {
    /// The kind that ALTER VIEW or ALTER MATERIALIZED VIEW requires of its target. ALTER TABLE accepts both.
    pub fn altered_view_kind(&self) -> Option<RelationKind> {
        KINDS[3..].iter().find(|(_, tag, _)| *tag == self.tag).map(|(kind, ..)| *kind)
    }
}

impl Reader<'_> {
    /// Consumes the words for a kind of relation, if they come next.
    pub(super) fn relation_kind(&mut self) -> Option<RelationKind> {
        self.kind_with_tags().map(|(kind, ..)| kind)
    }

    fn kind_with_tags(&mut self) -> Option<(RelationKind, &'static str, &'static str)> {
        KINDS.into_iter().find(|(kind, ..)| self.words(&Vec::from_iter(kind.word().split(' '))))
    }

    /// A statement that changes the catalog, its `first` word already read.
    pub(super) fn ddl(&mut self, first: &str) -> Result<Ddl, ParseError> {
        if let Some(kind) = matches!(first, "CREATE" | "ALTER" | "DROP").then(|| self.text_search_kind()).flatten() {
            let (tag, change) = self.text_search_statement(first, kind)?;
            return Ok(Ddl { tag, concurrently: false, change });
        }
        let mut concurrently = false;
        let or_replace = first == "CREATE" && self.words(&["OR", "REPLACE"]);
        let (tag, change) = match first {
            "CREATE" | "ALTER" | "DROP" if self.peek_routine() => self.routine_statement(first, or_replace)?,
            "CREATE" | "ALTER" | "DROP" if self.peek_word("TRIGGER") || self.peek_word("CONSTRAINT") => {
                self.trigger_statement(first, or_replace)?
            }
            "CREATE" if self.peek_view() => self.create_view(or_replace)?,
            _ if or_replace => return Err(Error::unsupported("CREATE OR REPLACE for this kind of object", "").into()),
            "CREATE" | "ALTER" | "DROP" if self.word("POLICY") => self.policy_statement(first)?,
            "CREATE" | "ALTER" | "DROP" if self.word("PUBLICATION") => self.publication_statement(first)?,
            "CREATE" | "ALTER" | "DROP" if self.word("COLLATION") => self.collation_statement(first)?,
            "CREATE" | "DROP" if self.word("CAST") => self.cast_statement(first)?,
            "REFRESH" => ("REFRESH MATERIALIZED VIEW", self.refresh()?),
            "CREATE" | "ALTER" | "DROP" if self.word("SCHEMA") => self.schema_statement(first)?,
            "CREATE" | "ALTER" | "DROP" if self.peek_word("TYPE") || self.peek_word("DOMAIN") => {
                self.type_statement(first)?
            }
            "CREATE" | "ALTER" | "DROP" if self.word("EXTENSION") => self.extension_statement(first)?,
            "COMMENT" => ("COMMENT", self.comment()?),
            "CREATE" => match self.create_relation()? {
                Some(created) => created,
                None => return self.create_index(),
            },
            "TRUNCATE" => ("TRUNCATE TABLE", self.truncate()?),
            _ => match self.kind_with_tags() {
                None => return self.unexpected(),
                Some((kind, tag, _)) if first == "ALTER" => (tag, self.alter(kind)?),
                Some((kind, _, tag)) => {
                    concurrently = kind == RelationKind::Index && self.word("CONCURRENTLY");
                    let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::table_name)?);
                    (tag, Change::Drop { kind, names, if_exists, cascade: self.cascade() })
                }
            },
        };
        Ok(Ddl { tag, concurrently, change })
    }

    fn truncate(&mut self) -> Result<Change, ParseError> {
        self.word("TABLE");
        let named = self.list(|reader| {
            let named = (reader.word("ONLY"), reader.table_name()?);
            let _ = reader.parser.consume_token(&sqlparser::tokenizer::Token::Mul);
            Ok(named)
        })?;
        let only = (0..named.len()).filter(|at| named[*at].0).collect();
        let names = named.into_iter().map(|(_, name)| name).collect();
        let restart_identity = !self.words(&["CONTINUE", "IDENTITY"]) && self.words(&["RESTART", "IDENTITY"]);
        Ok(Change::Truncate { names, only, restart_identity, cascade: self.cascade() })
    }

    /// `[CASCADE | RESTRICT]`
    pub(super) fn cascade(&mut self) -> bool {
        !self.word("RESTRICT") && self.word("CASCADE")
    }

    /// `(a, b)`
    pub(super) fn names_in_parentheses(&mut self) -> Result<Names, ParseError> {
        let name = |reader: &mut Self| {
            let position = reader.position();
            Ok((reader.identifier()?, position))
        };
        self.in_parentheses(|reader| reader.list(name))
    }

    /// `[schema.]table`
    pub(super) fn table_name(&mut self) -> Result<TableName, ParseError> {
        let name = self.parser.parse_object_name(false)?;
        Ok(TableName::new(&name, self.positions)?)
    }
}

impl TableName {
    /// Stands for the schema that is named like the session's database, which the parser does not know here. No
    /// identifier contains this character.
    pub const SCHEMA_OF_DATABASE: &str = "\0";

    /// The table in `[schema.]table.column` or `[schema.]table.*`, given without the last part.
    ///
    /// # Errors
    /// As [`TableName::new`].
    pub fn of_column(table: &ast::ObjectName, positions: &Positions) -> Result<TableName, Error> {
        let mut name = TableName::new(table, positions)?;
        if matches!(&table.0[..], [only] if only.as_ident().is_some_and(follows_database)) {
            name.schema = Some(TableName::SCHEMA_OF_DATABASE.to_owned());
        }
        Ok(name)
    }

    /// The name with [`TableName::SCHEMA_OF_DATABASE`] replaced.
    pub fn in_database(&self, database: &str) -> TableName {
        let known = |schema: &str| if schema == TableName::SCHEMA_OF_DATABASE { database } else { schema }.to_owned();
        TableName { schema: self.schema.as_deref().map(known), ..self.clone() }
    }

    /// # Errors
    /// 0A000 for a name in another database, 42601 for an invalid name.
    pub fn new(name: &ast::ObjectName, positions: &Positions) -> Result<TableName, Error> {
        let parts: Option<Vec<&ast::Ident>> = name.0.iter().map(|part| part.as_ident()).collect();
        let parts = parts.ok_or_else(|| Error::syntax(format!("{name} is not a valid table name")))?;
        let position = parts.first().and_then(|first| positions.at(first.span.start));
        if let Some(word) =
            parts.first().filter(|part| part.quote_style.is_none() && !keywords::can_name_a_table(&part.value))
        {
            let error = Error::syntax(format!("syntax error at or near \"{}\"", word.value));
            return Err(match position {
                Some(position) => error.at(position),
                None => error,
            });
        }
        let mut names: Vec<String> = parts.into_iter().map(fold).collect();
        check_parts(&names, 2).map_err(|error| error.located(position))?;
        let name = names.pop().unwrap_or_default();
        Ok(TableName { schema: names.pop(), name, position })
    }
}
