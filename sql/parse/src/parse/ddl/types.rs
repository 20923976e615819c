//! CREATE, ALTER and DROP for types, domains and extensions.

use sqlparser::tokenizer::Token;

use super::{Change, ColumnDefinition, ConstraintDefinition, Rule, Timing, ValueSource};
use crate::error::{Error, SqlState};
use crate::parse::adapter::strings::text_of;
use crate::parse::roles::RoleName;
use crate::parse::type_references::type_or_reference;
use crate::parse::{ParseError, Reader, TableName};

/// The name by which the constraints of a domain refer to its value.
pub const DOMAIN_VALUE: &str = "value";

/// The name of an existing type.
#[derive(Clone, Debug)]
pub struct TypeName {
    pub name: TableName,
    /// The statement has the keyword DOMAIN, so the type must be a domain.
    pub is_domain: bool,
}

/// A statement about types or extensions.
#[derive(Clone, Debug)]
pub enum TypeStatement {
    Create(TableName, NewType),
    Alter(TypeName, TypeAction),
    Drop { names: Vec<TypeName>, if_exists: bool, cascade: bool },
    CreateExtension { name: String, if_not_exists: bool, schema: Option<String>, version: Option<String> },
    DropExtensions { names: Vec<String>, if_exists: bool, cascade: bool },
}

/// The definition in CREATE TYPE or CREATE DOMAIN.
#[derive(Clone, Debug)]
pub enum NewType {
    Enum(Vec<String>),
    Composite(Vec<ColumnDefinition>),
    /// The column [`DOMAIN_VALUE`], and checks.
    Domain(ColumnDefinition, Vec<ConstraintDefinition>),
    Range(Box<NewRange>),
}

/// The options of CREATE TYPE AS RANGE.
#[derive(Clone, Debug)]
pub struct NewRange {
    /// The type and the collation of the bounds.
    pub subtype: ColumnDefinition,
    pub multirange: Option<TableName>,
    /// SUBTYPE_DIFF is given. It only tunes PostgreSQL's GiST indexes.
    pub has_difference: bool,
}

/// The action of ALTER TYPE or ALTER DOMAIN.
#[derive(Clone, Debug)]
pub enum TypeAction {
    Rename(String),
    SetSchema(String),
    Owner(RoleName),
    Labels(LabelChange),
    Domain(DomainChange),
    /// With whether every change has CASCADE, which extends it to typed tables.
    Attributes(Vec<AttributeChange>, bool),
}

/// A change of a composite type's attributes.
#[derive(Clone, Debug)]
pub enum AttributeChange {
    Add(ColumnDefinition),
    Drop { name: String, if_exists: bool },
    SetType(ColumnDefinition),
    Rename { from: String, to: String },
}

/// A change of an enum's labels.
#[derive(Clone, Debug)]
pub enum LabelChange {
    /// Without a neighbor the label comes last.
    Add {
        label: String,
        if_not_exists: bool,
        neighbor: Option<String>,
        is_before: bool,
    },
    Rename {
        from: String,
        to: String,
    },
}

/// A change of a domain's default or constraints.
#[derive(Clone, Debug)]
pub enum DomainChange {
    Default(Option<String>),
    NotNull(bool),
    AddCheck(ConstraintDefinition),
    DropCheck { name: String, if_exists: bool },
    RenameCheck { from: String, to: String },
    ValidateCheck(String),
}

fn require_check(constraint: &ConstraintDefinition) -> Result<(), Error> {
    let kind = match constraint.rule {
        Rule::NotNull(_) => "NOT NULL",
        Rule::Check(_) if constraint.is_unenforced => "NOT ENFORCED",
        Rule::Check(_) if constraint.timing == Timing::NotDeferrable => return Ok(()),
        Rule::Check(_) => return Err(Error::unsupported("a deferrable constraint on a domain", "")),
        Rule::PrimaryKey { .. } | Rule::PrimaryKeyUsingIndex(_) => "primary key",
        Rule::Exclude(..) | Rule::TemporalKey { .. } => "exclusion",
        Rule::Unique(_) | Rule::UniqueUsingIndex(_) => "unique",
        Rule::ForeignKey(_) => "foreign key",
    };
    Err(Error::syntax(format!("{kind} constraints not possible for domains")))
}

impl Reader<'_> {
    /// The rest of a statement that begins with `first` and TYPE or DOMAIN, with its command tag.
    pub(in crate::parse) fn type_statement(&mut self, first: &str) -> Result<(&'static str, Change), ParseError> {
        let is_domain = !self.word("TYPE") && self.word("DOMAIN");
        let (tags, statement) = match first {
            "CREATE" => {
                let name = self.table_name()?;
                let definition = if is_domain { self.new_domain()? } else { self.new_type()? };
                (["CREATE TYPE", "CREATE DOMAIN"], TypeStatement::Create(name, definition))
            }
            "ALTER" => {
                let name = self.type_name(is_domain)?;
                (["ALTER TYPE", "ALTER DOMAIN"], TypeStatement::Alter(name, self.type_action(is_domain)?))
            }
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(|it| it.type_name(is_domain))?);
                (["DROP TYPE", "DROP DOMAIN"], TypeStatement::Drop { names, if_exists, cascade: self.cascade() })
            }
        };
        Ok((tags[usize::from(is_domain)], Change::Type(statement)))
    }

    pub(in crate::parse) fn type_name(&mut self, is_domain: bool) -> Result<TypeName, ParseError> {
        Ok(TypeName { name: self.table_name()?, is_domain })
    }

    fn new_type(&mut self) -> Result<NewType, ParseError> {
        let hint = "Enums, composite types, ranges and domains can be created.";
        if self.at_end() || self.peek_parenthesis() {
            return Err(Error::unsupported("CREATE TYPE for a base or shell type", hint).into());
        }
        self.expect_word("AS")?;
        if self.word("RANGE") {
            return self.new_range().map(|range| NewType::Range(Box::new(range)));
        }
        if self.word("ENUM") {
            return self.optional_list(Self::label).map(NewType::Enum);
        }
        let attribute = |reader: &mut Self| {
            let (position, name) = (reader.position(), reader.identifier()?);
            let attribute = reader.plain_column(name, position)?;
            Ok(ColumnDefinition { collation: reader.byte_order()?, ..attribute })
        };
        self.optional_list(attribute).map(NewType::Composite)
    }

    fn new_range(&mut self) -> Result<NewRange, ParseError> {
        let (mut subtype, mut collation, mut multirange, mut difference) = (None, None, None, None);
        self.definition(|reader, option| {
            let is_duplicate = match &option[..] {
                "subtype" => subtype.replace(reader.plain_column(DOMAIN_VALUE.to_owned(), None)?).is_some(),
                "collation" => collation.replace(reader.table_name()?.name).is_some(),
                "multirange_type_name" => multirange.replace(reader.table_name()?).is_some(),
                "subtype_diff" => difference.replace(reader.function_name()?).is_some(),
                "canonical" | "subtype_opclass" => {
                    let feature = format!("a range type with {}", option.to_uppercase());
                    return Err(Error::unsupported(feature, "Omit the option.").into());
                }
                _ => return Err(Error::syntax(format!("type attribute \"{option}\" not recognized")).into()),
            };
            if is_duplicate { Err(Error::syntax("conflicting or redundant options").into()) } else { Ok(()) }
        })?;
        let subtype = subtype.ok_or_else(|| Error::syntax("type attribute \"subtype\" is required"))?;
        let subtype = ColumnDefinition { collation, ..subtype };
        Ok(NewRange { subtype, multirange, has_difference: difference.is_some() })
    }

    /// A list in parentheses that may be empty.
    pub(in crate::parse) fn optional_list<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T, ParseError>,
    ) -> Result<Vec<T>, ParseError> {
        if self.parser.consume_tokens(&[Token::LParen, Token::RParen]) {
            return Ok(Vec::new());
        }
        self.in_parentheses(|reader| reader.list(item))
    }

    fn label(&mut self) -> Result<String, ParseError> {
        let Some(label) = text_of(&self.parser.peek_token_ref().token).map(str::to_owned) else {
            return self.unexpected();
        };
        self.parser.next_token();
        Ok(label)
    }

    /// A column with the type that comes next.
    fn plain_column(&mut self, name: String, position: Option<u32>) -> Result<ColumnDefinition, ParseError> {
        let ty = type_or_reference(&self.parser.parse_data_type()?)?;
        Ok(ColumnDefinition { name, position, ty, collation: None, not_null: false, value_source: None })
    }

    /// The name in a COLLATE clause, which must be that of the byte order or the default.
    fn byte_order(&mut self) -> Result<Option<String>, ParseError> {
        let name = self.word("COLLATE").then(|| self.table_name()).transpose()?.map(|name| name.name);
        if name.as_deref().is_some_and(|name| !matches!(name, "C" | "POSIX" | "default")) {
            let hint = "Set the collation on the column or the expression.";
            return Err(Error::unsupported("a collation in a domain or composite type", hint).into());
        }
        Ok(name)
    }

    fn new_domain(&mut self) -> Result<NewType, ParseError> {
        self.word("AS");
        let (mut value, mut checks) = (self.plain_column(DOMAIN_VALUE.to_owned(), None)?, Vec::new());
        let mut not_null = None;
        loop {
            value.collation = self.byte_order()?.or(value.collation);
            let name = self.constraint_name()?;
            if self.peek_word("NOT") || self.peek_word("NULL") {
                let written = self.word("NOT");
                self.expect_word("NULL")?;
                if *not_null.get_or_insert(written) != written {
                    return Err(Error::syntax("conflicting NULL/NOT NULL constraints").into());
                }
            } else if self.peek_word("DEFAULT") {
                let default: Option<ValueSource> = self.value_source()?;
                if std::mem::replace(&mut value.value_source, default).is_some() {
                    return Err(Error::syntax("multiple default expressions").into());
                }
            } else if let Some(rule) = self.rule(Some(Vec::new()))? {
                let check = ConstraintDefinition::plain(name, rule);
                require_check(&check)?;
                checks.push(check);
            } else if name.is_some() {
                return self.unexpected();
            } else {
                value.not_null = not_null == Some(true);
                return Ok(NewType::Domain(value, checks));
            }
        }
    }

    fn type_action(&mut self, is_domain: bool) -> Result<TypeAction, ParseError> {
        Ok(if self.words(&["RENAME", "TO"]) {
            TypeAction::Rename(self.identifier()?)
        } else if self.words(&["SET", "SCHEMA"]) {
            TypeAction::SetSchema(self.identifier()?)
        } else if self.words(&["OWNER", "TO"]) {
            TypeAction::Owner(self.role_name()?)
        } else if is_domain {
            TypeAction::Domain(self.domain_change()?)
        } else if self.words(&["RENAME", "ATTRIBUTE"]) {
            let from = self.identifier()?;
            self.expect_word("TO")?;
            let to = self.identifier()?;
            TypeAction::Attributes(vec![AttributeChange::Rename { from, to }], self.cascade())
        } else if let Some(change) = self.label_change()? {
            TypeAction::Labels(change)
        } else {
            let changes = self.list(|reader| Ok((reader.attribute_change()?, reader.cascade())))?;
            let cascade = changes.iter().all(|(_, cascade)| *cascade);
            TypeAction::Attributes(changes.into_iter().map(|(change, _)| change).collect(), cascade)
        })
    }

    fn attribute_change(&mut self) -> Result<AttributeChange, ParseError> {
        let mut change = if self.words(&["ADD", "ATTRIBUTE"]) {
            let name = self.identifier()?;
            AttributeChange::Add(self.plain_column(name, None)?)
        } else if self.words(&["DROP", "ATTRIBUTE"]) {
            AttributeChange::Drop { if_exists: self.words(&["IF", "EXISTS"]), name: self.identifier()? }
        } else if self.words(&["ALTER", "ATTRIBUTE"]) {
            let name = self.identifier()?;
            self.words(&["SET", "DATA"]);
            self.expect_word("TYPE")?;
            AttributeChange::SetType(self.plain_column(name, None)?)
        } else {
            return self.unexpected();
        };
        if let AttributeChange::Add(column) | AttributeChange::SetType(column) = &mut change {
            column.collation = self.byte_order()?;
        }
        Ok(change)
    }

    fn label_change(&mut self) -> Result<Option<LabelChange>, ParseError> {
        if self.words(&["ADD", "VALUE"]) {
            let (if_not_exists, label) = (self.words(&["IF", "NOT", "EXISTS"]), self.label()?);
            let is_before = self.word("BEFORE");
            let neighbor = (is_before || self.word("AFTER")).then(|| self.label()).transpose()?;
            Ok(Some(LabelChange::Add { label, if_not_exists, neighbor, is_before }))
        } else if self.words(&["RENAME", "VALUE"]) {
            let from = self.label()?;
            self.expect_word("TO")?;
            Ok(Some(LabelChange::Rename { from, to: self.label()? }))
        } else {
            Ok(None)
        }
    }

    fn domain_change(&mut self) -> Result<DomainChange, ParseError> {
        Ok(if self.words(&["SET", "DEFAULT"]) {
            DomainChange::Default(Some(self.stored_expression()?))
        } else if self.words(&["DROP", "DEFAULT"]) {
            DomainChange::Default(None)
        } else if self.words(&["SET", "NOT", "NULL"]) {
            DomainChange::NotNull(true)
        } else if self.words(&["DROP", "NOT", "NULL"]) {
            DomainChange::NotNull(false)
        } else if self.words(&["DROP", "CONSTRAINT"]) {
            let (if_exists, name) = (self.words(&["IF", "EXISTS"]), self.identifier()?);
            // Nothing depends on a domain's constraint.
            self.cascade();
            DomainChange::DropCheck { name, if_exists }
        } else if self.words(&["RENAME", "CONSTRAINT"]) {
            let from = self.identifier()?;
            self.expect_word("TO")?;
            DomainChange::RenameCheck { from, to: self.identifier()? }
        } else if self.words(&["VALIDATE", "CONSTRAINT"]) {
            DomainChange::ValidateCheck(self.identifier()?)
        } else {
            self.expect_word("ADD")?;
            let Some(check) = self.constraint()? else { return self.unexpected() };
            require_check(&check)?;
            DomainChange::AddCheck(check)
        })
    }

    /// The rest of a statement that begins with `first` and EXTENSION, with its command tag.
    pub(in crate::parse) fn extension_statement(&mut self, first: &str) -> Result<(&'static str, Change), ParseError> {
        match first {
            "CREATE" => Ok(("CREATE EXTENSION", Change::Type(self.new_extension()?))),
            "ALTER" => Err(Error::unsupported("ALTER EXTENSION", "Each extension has one built-in version.").into()),
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::identifier)?);
                let statement = TypeStatement::DropExtensions { names, if_exists, cascade: self.cascade() };
                Ok(("DROP EXTENSION", Change::Type(statement)))
            }
        }
    }

    fn new_extension(&mut self) -> Result<TypeStatement, ParseError> {
        let (if_not_exists, name) = (self.words(&["IF", "NOT", "EXISTS"]), self.identifier()?);
        let (mut schema, mut version) = (None, None);
        self.word("WITH");
        loop {
            let is_duplicate = if self.word("SCHEMA") {
                schema.replace(self.identifier()?).is_some()
            } else if self.word("VERSION") {
                version.replace(self.text()?).is_some()
            } else if self.word("CASCADE") {
                // No built-in extension requires another.
                false
            } else {
                return Ok(TypeStatement::CreateExtension { name, if_not_exists, schema, version });
            };
            if is_duplicate {
                return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options").into());
            }
        }
    }
}
