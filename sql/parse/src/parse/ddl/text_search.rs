//! CREATE, ALTER and DROP for text search configurations and dictionaries.

use sqlparser::tokenizer::Token;

use super::Change;
use crate::error::{Error, SqlState};
use crate::parse::roles::RoleName;
use crate::parse::{ParseError, Reader, TableName};

/// The kinds of text search objects that users can create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextSearchKind {
    Configuration,
    Dictionary,
}

impl TextSearchKind {
    /// Its name in messages.
    pub fn noun(self) -> &'static str {
        match self {
            TextSearchKind::Configuration => "text search configuration",
            TextSearchKind::Dictionary => "text search dictionary",
        }
    }
}

/// The options of a dictionary. One without a value is to be removed.
pub type DictionaryOptions = Vec<(String, Option<String>)>;

/// A statement about text search configurations or dictionaries.
#[derive(Clone, Debug)]
pub enum TextSearchStatement {
    CreateConfiguration { name: TableName, source: ConfigurationSource },
    CreateDictionary { name: TableName, template: TableName, options: DictionaryOptions },
    Alter(TextSearchKind, TableName, TextSearchAction),
    Drop { kind: TextSearchKind, names: Vec<TableName>, if_exists: bool, cascade: bool },
}

/// The option of CREATE TEXT SEARCH CONFIGURATION.
#[derive(Clone, Debug)]
pub enum ConfigurationSource {
    Parser(TableName),
    Copy(TableName),
}

/// The change that ALTER makes.
#[derive(Clone, Debug)]
pub enum TextSearchAction {
    Rename(String),
    Owner(RoleName),
    SetSchema(String),
    Options(DictionaryOptions),
    /// With the names of the token types. None stands for all.
    Mapping(Vec<String>, MappingChange),
}

/// A change of the dictionaries for some token types.
#[derive(Clone, Debug)]
pub enum MappingChange {
    Add(Vec<TableName>),
    Set(Vec<TableName>),
    Replace { old: TableName, new: TableName },
    Drop { if_exists: bool },
}

impl Reader<'_> {
    /// Consumes TEXT SEARCH CONFIGURATION or TEXT SEARCH DICTIONARY, if that comes next.
    pub(in crate::parse) fn text_search_kind(&mut self) -> Option<TextSearchKind> {
        let kinds = [TextSearchKind::Configuration, TextSearchKind::Dictionary];
        kinds.into_iter().find(|kind| self.words(&Vec::from_iter(kind.noun().split(' '))))
    }

    /// The rest of a statement that begins with `first` and the words for `kind`.
    pub(in crate::parse) fn text_search_statement(
        &mut self,
        first: &str,
        kind: TextSearchKind,
    ) -> Result<(&'static str, Change), ParseError> {
        let (tags, statement) = match first {
            "CREATE" => {
                let statement = match (self.table_name()?, kind) {
                    (name, TextSearchKind::Dictionary) => self.new_dictionary(name)?,
                    (name, _) => {
                        TextSearchStatement::CreateConfiguration { name, source: self.configuration_source()? }
                    }
                };
                (["CREATE TEXT SEARCH CONFIGURATION", "CREATE TEXT SEARCH DICTIONARY"], statement)
            }
            "ALTER" => {
                let statement = TextSearchStatement::Alter(kind, self.table_name()?, self.text_search_action(kind)?);
                (["ALTER TEXT SEARCH CONFIGURATION", "ALTER TEXT SEARCH DICTIONARY"], statement)
            }
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::table_name)?);
                let statement = TextSearchStatement::Drop { kind, names, if_exists, cascade: self.cascade() };
                (["DROP TEXT SEARCH CONFIGURATION", "DROP TEXT SEARCH DICTIONARY"], statement)
            }
        };
        Ok((tags[usize::from(kind == TextSearchKind::Dictionary)], Change::TextSearch(statement)))
    }

    /// The name of an object as the value of an option, where it may also be a string.
    fn option_name(&mut self) -> Result<TableName, ParseError> {
        let position = self.position();
        let mut name = TableName { schema: None, name: self.setting_value()?, position };
        if self.parser.consume_token(&Token::Period) {
            name.schema = Some(std::mem::replace(&mut name.name, self.setting_value()?));
        }
        Ok(name)
    }

    fn configuration_source(&mut self) -> Result<ConfigurationSource, ParseError> {
        let mut source = None;
        self.definition(|reader, option| {
            let given = match &option[..] {
                "parser" => ConfigurationSource::Parser(reader.option_name()?),
                "copy" => ConfigurationSource::Copy(reader.option_name()?),
                _ => {
                    let message = format!("text search configuration parameter \"{option}\" not recognized");
                    return Err(Error::syntax(message).into());
                }
            };
            match source.replace(given) {
                Some(_) => Err(Error::syntax("cannot specify both PARSER and COPY options").into()),
                None => Ok(()),
            }
        })?;
        Ok(source.ok_or_else(|| Error::new(SqlState::INVALID_OBJECT_DEFINITION, "text search parser is required"))?)
    }

    fn option_value(&mut self) -> Result<Option<String>, ParseError> {
        let is_absent = matches!(self.parser.peek_token_ref().token, Token::Comma | Token::RParen);
        (!is_absent).then(|| self.setting_value()).transpose()
    }

    fn new_dictionary(&mut self, name: TableName) -> Result<TextSearchStatement, ParseError> {
        let (mut template, mut options) = (None, Vec::new());
        self.definition(|reader, option| {
            match &option[..] {
                "template" => template = Some(reader.option_name()?),
                _ => options.push((option, reader.option_value()?)),
            }
            Ok(())
        })?;
        let missing = || Error::new(SqlState::INVALID_OBJECT_DEFINITION, "text search template is required");
        Ok(TextSearchStatement::CreateDictionary { name, template: template.ok_or_else(missing)?, options })
    }

    fn text_search_action(&mut self, kind: TextSearchKind) -> Result<TextSearchAction, ParseError> {
        if self.words(&["RENAME", "TO"]) {
            self.identifier().map(TextSearchAction::Rename)
        } else if self.words(&["OWNER", "TO"]) {
            self.role_name().map(TextSearchAction::Owner)
        } else if self.words(&["SET", "SCHEMA"]) {
            self.identifier().map(TextSearchAction::SetSchema)
        } else if kind == TextSearchKind::Configuration {
            self.mapping_change()
        } else {
            let mut options = Vec::new();
            self.definition(|reader, option| reader.option_value().map(|value| options.push((option, value))))?;
            Ok(TextSearchAction::Options(options))
        }
    }

    fn token_types(&mut self) -> Result<Vec<String>, ParseError> {
        self.expect_word("FOR")?;
        self.list(Self::identifier)
    }

    fn dictionary_list(&mut self) -> Result<Vec<TableName>, ParseError> {
        self.expect_word("WITH")?;
        self.list(Self::table_name)
    }

    fn mapping_change(&mut self) -> Result<TextSearchAction, ParseError> {
        if self.words(&["ADD", "MAPPING"]) {
            return Ok(TextSearchAction::Mapping(self.token_types()?, MappingChange::Add(self.dictionary_list()?)));
        }
        if self.words(&["DROP", "MAPPING"]) {
            let change = MappingChange::Drop { if_exists: self.words(&["IF", "EXISTS"]) };
            return Ok(TextSearchAction::Mapping(self.token_types()?, change));
        }
        self.expect_word("ALTER")?;
        self.expect_word("MAPPING")?;
        let tokens = if self.peek_word("REPLACE") { Vec::new() } else { self.token_types()? };
        if !self.word("REPLACE") {
            return Ok(TextSearchAction::Mapping(tokens, MappingChange::Set(self.dictionary_list()?)));
        }
        let old = self.table_name()?;
        self.expect_word("WITH")?;
        Ok(TextSearchAction::Mapping(tokens, MappingChange::Replace { old, new: self.table_name()? }))
    }
}
