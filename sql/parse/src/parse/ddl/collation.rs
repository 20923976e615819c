//! CREATE, ALTER and DROP COLLATION.

use super::Change;
use crate::error::{Error, SqlState};
use crate::parse::roles::RoleName;
use crate::parse::{ParseError, Reader, TableName, collation_name};

/// A statement about user-defined collations.
#[derive(Clone, Debug)]
pub enum CollationStatement {
    Create { name: TableName, if_not_exists: bool, source: CollationSource },
    Alter(TableName, CollationAction),
    Drop { names: Vec<TableName>, if_exists: bool, cascade: bool },
}

/// The order of a new collation.
#[derive(Clone, Debug)]
pub enum CollationSource {
    IcuLocale(String),
    /// The name of the collation after FROM.
    Copy(String),
}

/// The change that ALTER COLLATION makes.
#[derive(Clone, Debug)]
pub enum CollationAction {
    Rename(String),
    Owner(RoleName),
    SetSchema(String),
    RefreshVersion,
}

impl Reader<'_> {
    /// The rest of a statement that begins with `first` and COLLATION.
    pub(in crate::parse) fn collation_statement(&mut self, first: &str) -> Result<(&'static str, Change), ParseError> {
        let (tag, statement) = match first {
            "CREATE" => {
                let (if_not_exists, name) = (self.words(&["IF", "NOT", "EXISTS"]), self.table_name()?);
                let source = match self.word("FROM") {
                    true => CollationSource::Copy(collation_name(&self.parser.parse_object_name(false)?)?),
                    false => self.collation_options()?,
                };
                ("CREATE COLLATION", CollationStatement::Create { name, if_not_exists, source })
            }
            "ALTER" => ("ALTER COLLATION", CollationStatement::Alter(self.table_name()?, self.collation_action()?)),
            _ => {
                let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::table_name)?);
                ("DROP COLLATION", CollationStatement::Drop { names, if_exists, cascade: self.cascade() })
            }
        };
        Ok((tag, Change::Collation(statement)))
    }

    fn collation_options(&mut self) -> Result<CollationSource, ParseError> {
        let (mut locale, mut is_icu, mut is_deterministic) = (None, false, true);
        self.definition(|reader, option| {
            match &option[..] {
                "locale" => locale = Some(reader.setting_value()?),
                "provider" => is_icu = reader.setting_value()?.eq_ignore_ascii_case("icu"),
                "deterministic" => is_deterministic = reader.boolean()?,
                // Only the provider `libc` reads the first two, and a dump records the version.
                "lc_collate" | "lc_ctype" | "version" => drop(reader.setting_value()?),
                "rules" => return Err(Error::unsupported("a collation with RULES", "").into()),
                _ => return Err(Error::syntax(format!("collation attribute \"{option}\" not recognized")).into()),
            }
            Ok(())
        })?;
        if !is_icu {
            let hint = "Write PROVIDER = icu, with a locale such as 'en-US'.";
            return Err(Error::unsupported("a collation of the operating system", hint).into());
        }
        if !is_deterministic {
            let hint = "To compare without regard to case, use the type citext.";
            return Err(Error::unsupported("a nondeterministic collation", hint).into());
        }
        let missing = || Error::new(SqlState::INVALID_OBJECT_DEFINITION, "parameter \"locale\" must be specified");
        Ok(CollationSource::IcuLocale(locale.ok_or_else(missing)?))
    }

    fn collation_action(&mut self) -> Result<CollationAction, ParseError> {
        if self.words(&["RENAME", "TO"]) {
            self.identifier().map(CollationAction::Rename)
        } else if self.words(&["OWNER", "TO"]) {
            self.role_name().map(CollationAction::Owner)
        } else if self.words(&["SET", "SCHEMA"]) {
            self.identifier().map(CollationAction::SetSchema)
        } else if self.words(&["REFRESH", "VERSION"]) {
            Ok(CollationAction::RefreshVersion)
        } else {
            self.unexpected()
        }
    }
}
