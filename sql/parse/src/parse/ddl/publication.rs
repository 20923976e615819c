//! CREATE, ALTER and DROP PUBLICATION, and REPLICA IDENTITY.

use serde::{Deserialize, Serialize};
use sqlparser::tokenizer::Token;

use super::{Change, Names};
use crate::error::Error;
use crate::parse::roles::RoleName;
use crate::parse::{ParseError, Reader, TableName};

#[derive(Clone, Debug)]
pub enum PublicationStatement {
    /// Without `objects`, it is FOR ALL TABLES.
    Create {
        name: String,
        objects: Option<PublishedObjects>,
        options: Vec<(String, Option<String>)>,
    },
    Alter(String, PublicationAction),
    Drop {
        names: Vec<String>,
        if_exists: bool,
    },
}

#[derive(Clone, Debug)]
pub enum PublicationAction {
    Add(PublishedObjects),
    Set(PublishedObjects),
    Drop(PublishedObjects),
    SetOptions(Vec<(String, Option<String>)>),
    Owner(RoleName),
    Rename(String),
}

#[derive(Clone, Debug, Default)]
pub struct PublishedObjects {
    pub tables: Vec<PublishedTable>,
    /// `None` for CURRENT_SCHEMA.
    pub schemas: Vec<Option<String>>,
}

#[derive(Clone, Debug)]
pub struct PublishedTable {
    pub name: TableName,
    pub only: bool,
    /// None for all.
    pub columns: Names,
    pub filter: Option<String>,
}

/// The columns by which a change names its old row; `I` names an index. Stored in the catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaIdentity<I> {
    /// The columns of the primary key.
    #[default]
    Default,
    Full,
    Nothing,
    Index(I),
}

impl<I> ReplicaIdentity<I> {
    /// `relreplident`.
    pub fn letter(&self) -> &'static str {
        match self {
            ReplicaIdentity::Default => "d",
            ReplicaIdentity::Full => "f",
            ReplicaIdentity::Nothing => "n",
            ReplicaIdentity::Index(_) => "i",
        }
    }
}

impl Reader<'_> {
    /// The rest of a statement that begins with `first` and PUBLICATION, with its command tag.
    pub(in crate::parse) fn publication_statement(
        &mut self,
        first: &str,
    ) -> Result<(&'static str, Change), ParseError> {
        let (tag, statement) = match first {
            "CREATE" => {
                let name = self.identifier()?;
                let objects = match self.word("FOR") {
                    true if self.words(&["ALL", "TABLES"]) => None,
                    true => Some(self.published_objects()?),
                    false => Some(PublishedObjects::default()),
                };
                let options = self.word("WITH").then(|| self.publication_options()).transpose()?.unwrap_or_default();
                ("CREATE PUBLICATION", PublicationStatement::Create { name, objects, options })
            }
            "ALTER" => {
                ("ALTER PUBLICATION", PublicationStatement::Alter(self.identifier()?, self.publication_action()?))
            }
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::identifier)?);
                // Only its own lists depend on a publication.
                self.cascade();
                ("DROP PUBLICATION", PublicationStatement::Drop { names, if_exists })
            }
        };
        Ok((tag, Change::Publication(statement)))
    }

    fn publication_action(&mut self) -> Result<PublicationAction, ParseError> {
        Ok(if self.word("ADD") {
            PublicationAction::Add(self.published_objects()?)
        } else if self.word("DROP") {
            PublicationAction::Drop(self.published_objects()?)
        } else if self.words(&["OWNER", "TO"]) {
            PublicationAction::Owner(self.role_name()?)
        } else if self.words(&["RENAME", "TO"]) {
            PublicationAction::Rename(self.identifier()?)
        } else {
            self.expect_word("SET")?;
            match self.peek_parenthesis() {
                true => PublicationAction::SetOptions(self.publication_options()?),
                false => PublicationAction::Set(self.published_objects()?),
            }
        })
    }

    fn publication_options(&mut self) -> Result<Vec<(String, Option<String>)>, ParseError> {
        let option = |reader: &mut Self| {
            let name = reader.identifier()?;
            Ok((name, reader.parser.consume_token(&Token::Eq).then(|| reader.setting_value()).transpose()?))
        };
        self.in_parentheses(|reader| reader.list(option))
    }

    /// An item without a keyword is of the same kind as the one before it.
    fn published_objects(&mut self) -> Result<PublishedObjects, ParseError> {
        let (mut objects, mut is_table) = (PublishedObjects::default(), None);
        self.list(|reader| {
            if reader.words(&["TABLES", "IN", "SCHEMA"]) {
                is_table = Some(false);
            } else if reader.word("TABLE") {
                is_table = Some(true);
            }
            match is_table {
                Some(true) => objects.tables.push(reader.published_table()?),
                Some(false) if reader.word("CURRENT_SCHEMA") => objects.schemas.push(None),
                Some(false) => objects.schemas.push(Some(reader.identifier()?)),
                None => {
                    let detail = "One of TABLE or TABLES IN SCHEMA must be specified before a standalone table or \
                                  schema name.";
                    return Err(Error::syntax("invalid publication object list").with_detail(detail).into());
                }
            }
            Ok(())
        })?;
        Ok(objects)
    }

    fn published_table(&mut self) -> Result<PublishedTable, ParseError> {
        let (only, name) = (self.word("ONLY"), self.table_name()?);
        let _ = !only && self.parser.consume_token(&Token::Mul);
        let columns = self.peek_parenthesis().then(|| self.names_in_parentheses()).transpose()?.unwrap_or_default();
        let filter = self.word("WHERE").then(|| self.in_parentheses(Self::stored_expression)).transpose()?;
        Ok(PublishedTable { name, only, columns, filter })
    }

    /// The rest of REPLICA IDENTITY.
    pub(in crate::parse) fn replica_identity(&mut self) -> Result<ReplicaIdentity<String>, ParseError> {
        Ok(if self.word("DEFAULT") {
            ReplicaIdentity::Default
        } else if self.word("FULL") {
            ReplicaIdentity::Full
        } else if self.word("NOTHING") {
            ReplicaIdentity::Nothing
        } else {
            ["USING", "INDEX"].iter().try_for_each(|word| self.expect_word(word))?;
            ReplicaIdentity::Index(self.identifier()?)
        })
    }
}
