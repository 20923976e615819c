//! DROP for the kinds of objects that users cannot create here.
//!
//! Migrations and dumps drop such objects with IF EXISTS, which must succeed if there is none.

use super::{Change, Ddl};
use crate::parse::{ParseError, Reader, Statement, TableName};

/// A kind of object that a system catalog lists by name.
#[derive(Clone, Copy, Debug)]
pub struct CatalogKind {
    /// Its name in messages.
    pub noun: &'static str,
    pub catalog: &'static str,
    /// The prefix of the catalog's column names.
    pub prefix: &'static str,
}

/// An object of a kind of which only built-in ones exist, or none.
#[derive(Clone, Debug)]
pub enum FixedObject {
    Named(CatalogKind, TableName),
    /// An operator class or family, with its access method.
    OfMethod(CatalogKind, TableName, String),
    Rule {
        name: String,
        table: TableName,
    },
    ForeignTable(TableName),
}

/// The command tag, which is also the statement's first words, and the fields of [`CatalogKind`].
const NAMED_KINDS: &[[&str; 4]] = &[
    ["DROP ACCESS METHOD", "access method", "pg_am", "am"],
    ["DROP CONVERSION", "conversion", "pg_conversion", "con"],
    ["DROP EVENT TRIGGER", "event trigger", "pg_event_trigger", "evt"],
    ["DROP FOREIGN DATA WRAPPER", "foreign-data wrapper", "pg_foreign_data_wrapper", "fdw"],
    ["DROP LANGUAGE", "language", "pg_language", "lan"],
    ["DROP OPERATOR CLASS", "operator class", "pg_opclass", "opc"],
    ["DROP OPERATOR FAMILY", "operator family", "pg_opfamily", "opf"],
    ["DROP SERVER", "server", "pg_foreign_server", "srv"],
    ["DROP TEXT SEARCH PARSER", "text search parser", "pg_ts_parser", "prs"],
    ["DROP TEXT SEARCH TEMPLATE", "text search template", "pg_ts_template", "tmpl"],
];

type ReadObjects<'r> = fn(&mut Reader<'r>) -> Result<Vec<FixedObject>, ParseError>;

impl<'r> Reader<'r> {
    /// The rest of a statement that begins with DROP; `None`, with nothing read, if it drops another kind of object.
    pub(in crate::parse) fn drop_fixed_objects(&mut self) -> Result<Option<Statement>, ParseError> {
        let mut begins = |tag: &str| self.words(&Vec::from_iter(tag.split(' ').skip(1)));
        let others: [(&str, ReadObjects<'r>); 2] = [
            ("DROP RULE", Self::rule_object),
            ("DROP FOREIGN TABLE", |reader| reader.list(|reader| reader.table_name().map(FixedObject::ForeignTable))),
        ];
        let (tag, if_exists, objects) = if let Some((tag, read)) = others.into_iter().find(|(tag, _)| begins(tag)) {
            (tag, self.words(&["IF", "EXISTS"]), read(self)?)
        } else if let Some(&[tag, noun, catalog, prefix]) = NAMED_KINDS.iter().find(|[tag, ..]| begins(tag)) {
            let (kind, if_exists) = (CatalogKind { noun, catalog, prefix }, self.words(&["IF", "EXISTS"]));
            let objects = if tag.starts_with("DROP OPERATOR") {
                let name = self.table_name()?;
                self.expect_word("USING")?;
                vec![FixedObject::OfMethod(kind, name, self.identifier()?)]
            } else {
                self.list(|reader| Ok(FixedObject::Named(kind, reader.table_name()?)))?
            };
            (tag, if_exists, objects)
        } else {
            return Ok(None);
        };
        self.cascade();
        let change = Change::DropFixed { objects, if_exists };
        Ok(Some(Statement::Ddl(Box::new(Ddl { tag, concurrently: false, change }))))
    }

    fn rule_object(&mut self) -> Result<Vec<FixedObject>, ParseError> {
        let name = self.identifier()?;
        self.expect_word("ON")?;
        Ok(vec![FixedObject::Rule { name, table: self.table_name()? }])
    }
}
