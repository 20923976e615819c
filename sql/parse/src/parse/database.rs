//! CREATE DATABASE, DROP DATABASE, and the forms of ALTER DATABASE that change the grid and not a catalog.
//!
//! Options that can have only one effect here (ENCODING, TABLESPACE, STRATEGY) are validated and dropped.

use sqlparser::tokenizer::Token;

use super::roles::RoleName;
use super::{ParseError, Reader, Statement};
use crate::error::{Error, SqlState};

/// PostgreSQL's server encodings by their codes, without punctuation. Only UTF8 is supported.
const ENCODINGS: &str = "sqlascii eucjp euccn euckr euctw eucjis2004 utf8 muleinternal latin1 latin2 latin3 latin4 \
    latin5 latin6 latin7 latin8 latin9 latin10 win1256 win1258 win866 win874 koi8r win1251 win1252 iso88595 iso88596 \
    iso88597 iso88598 win1250 win1253 win1254 win1255 win1257 koi8u";

/// A statement about the database `name`.
#[derive(Clone, Debug)]
pub struct DatabaseStatement {
    pub name: String,
    pub action: DatabaseAction,
}

#[derive(Clone, Debug)]
pub enum DatabaseAction {
    Create(CreateDatabase),
    Drop { if_exists: bool, force: bool },
    Rename(String),
    Alter(DatabaseOptions),
}

/// The options of CREATE DATABASE; `None` where the default applies.
#[derive(Clone, Debug, Default)]
pub struct CreateDatabase {
    pub owner: Option<RoleName>,
    pub template: Option<String>,
    /// LC_COLLATE or LOCALE.
    pub collate: Option<String>,
    /// LC_CTYPE or LOCALE.
    pub ctype: Option<String>,
    /// Whether LOCALE_PROVIDER is `icu`.
    pub uses_icu: Option<bool>,
    /// ICU_LOCALE, or LOCALE under that provider.
    pub icu_locale: Option<String>,
    /// STEMMERS: 15 or 18.
    pub stemmers: Option<u32>,
    pub options: DatabaseOptions,
}

/// The options that ALTER DATABASE can change too; `None` for those that are not given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseOptions {
    /// -1 for no limit.
    pub connection_limit: Option<i32>,
    pub is_template: Option<bool>,
    pub allows_connections: Option<bool>,
    /// Whether SEQUENCES is `ordered`.
    pub has_ordered_sequences: Option<bool>,
    /// Whether PLACEMENT is `auto`.
    pub has_auto_placement: Option<bool>,
}

impl DatabaseStatement {
    /// Its command tag.
    pub fn tag(&self) -> &'static str {
        match self.action {
            DatabaseAction::Create(_) => "CREATE DATABASE",
            DatabaseAction::Drop { .. } => "DROP DATABASE",
            DatabaseAction::Rename(_) | DatabaseAction::Alter(_) => "ALTER DATABASE",
        }
    }
}

fn statement(name: String, action: DatabaseAction) -> Statement {
    Statement::Database(Box::new(DatabaseStatement { name, action }))
}

/// One `name [=] value`.
struct WrittenOption {
    name: String,
    /// `None` for DEFAULT.
    value: Option<String>,
    position: Option<u32>,
}

impl WrittenOption {
    fn locate(&self, error: Error) -> Error {
        match self.position {
            Some(position) => error.at(position),
            None => error,
        }
    }

    fn unknown(&self) -> Error {
        self.locate(Error::syntax(format!("option \"{}\" not recognized", self.name)))
    }

    fn boolean(&self, default: bool) -> Result<bool, Error> {
        match self.value.as_deref().map(str::to_lowercase).as_deref() {
            None => Ok(default),
            Some("true" | "on" | "1") => Ok(true),
            Some("false" | "off" | "0") => Ok(false),
            Some(_) => Err(Error::syntax(format!("{} requires a Boolean value", self.name))),
        }
    }

    fn is_ordered(&self) -> Result<bool, Error> {
        match self.value.as_deref().map(str::to_lowercase).as_deref() {
            None | Some("ordered") => Ok(true),
            Some("per_instance") => Ok(false),
            Some(other) => Err(invalid(format!("invalid value for option \"sequences\": \"{other}\""))
                .with_hint("Valid values are \"ordered\" and \"per_instance\".")),
        }
    }

    fn is_auto(&self) -> Result<bool, Error> {
        match self.value.as_deref().map(str::to_lowercase).as_deref() {
            None | Some("hash") => Ok(false),
            Some("auto") => Ok(true),
            Some(other) => Err(invalid(format!("invalid value for option \"placement\": \"{other}\""))
                .with_hint("Valid values are \"hash\" and \"auto\".")),
        }
    }

    fn connection_limit(&self) -> Result<i32, Error> {
        match self.value.as_deref().map_or(Ok(-1), str::parse) {
            Ok(limit @ -1..) => Ok(limit),
            Ok(limit) => Err(invalid(format!("invalid connection limit: {limit}"))),
            Err(_) => Err(Error::syntax("connection_limit requires an integer value")),
        }
    }
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

impl DatabaseOptions {
    fn set(&mut self, option: &WrittenOption) -> Result<(), Error> {
        match option.name.as_str() {
            "connection_limit" => self.connection_limit = Some(option.connection_limit()?),
            "is_template" => self.is_template = Some(option.boolean(false)?),
            "allow_connections" => self.allows_connections = Some(option.boolean(true)?),
            "sequences" => self.has_ordered_sequences = Some(option.is_ordered()?),
            "placement" => self.has_auto_placement = Some(option.is_auto()?),
            "tablespace" => option.value.as_deref().map_or(Ok(()), check_tablespace)?,
            _ => return Err(option.unknown()),
        }
        Ok(())
    }
}

/// Lower case without punctuation, as PostgreSQL compares the names of encodings.
fn simplified(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

fn check_encoding(written: &str) -> Result<(), Error> {
    let (mut known, name) = (ENCODINGS.split(' '), simplified(written));
    let (found, form) = match written.parse::<i64>() {
        Ok(code) => (usize::try_from(code).ok().and_then(|code| known.nth(code)), "code"),
        Err(_) if name == "unicode" => return Ok(()),
        Err(_) => (known.find(|known| *known == name), "name"),
    };
    match found {
        Some("utf8") => Ok(()),
        Some(_) => Err(Error::unsupported(format_args!("encoding {written}"), "Use ENCODING 'UTF8'.")),
        None => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{written} is not a valid encoding {form}"))),
    }
}

fn check_tablespace(name: &str) -> Result<(), Error> {
    match name {
        "pg_default" => Ok(()),
        "pg_global" => Err(invalid("pg_global cannot be used as default tablespace".to_owned())),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("tablespace \"{name}\" does not exist"))),
    }
}

/// The language of a locale such as `en_US.UTF-8`; `None` for the C locales.
fn language_of(locale: &str) -> Result<Option<&str>, Error> {
    let (base, encoding) = locale.split_once('.').unwrap_or((locale, ""));
    let is_utf8 = encoding.eq_ignore_ascii_case("utf-8") || encoding.eq_ignore_ascii_case("utf8");
    let is_code = |part: &str| (2..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_alphabetic());
    match base.split_once('_') {
        None if matches!(locale, "C" | "POSIX") || (base == "C" && is_utf8) => Ok(None),
        Some((language, territory)) if is_code(language) && is_code(territory) && is_utf8 => Ok(Some(language)),
        _ => Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("invalid locale name: \"{locale}\""))
            .with_hint("Use C, POSIX, C.UTF-8, or a name such as en_US.UTF-8.")),
    }
}

fn stemmers_of(value: &str) -> Result<u32, Error> {
    value.parse().ok().filter(|number| matches!(number, 15 | 18)).ok_or_else(|| {
        invalid(format!("invalid value for option \"stemmers\": \"{value}\""))
            .with_hint("Use 15 for the word stems of PostgreSQL 15 to 17, or 18.")
    })
}

/// Refuses the locales under which PostgreSQL would give other results.
fn check_locale(create: &CreateDatabase) -> Result<(), Error> {
    create.collate.as_deref().map(language_of).transpose()?;
    // These languages have case rules of their own for the letter i.
    if let Some(ctype) = &create.ctype
        && matches!(language_of(ctype)?, Some("tr" | "az" | "crh" | "ku" | "tt"))
    {
        return Err(Error::unsupported(format_args!("LC_CTYPE \"{ctype}\""), "Use C.UTF-8."));
    }
    Ok(())
}

impl Reader<'_> {
    /// The rest of CREATE DATABASE.
    pub(super) fn create_database(&mut self) -> Result<Statement, ParseError> {
        let (name, mut create, mut locale) = (self.database_name()?, CreateDatabase::default(), None);
        let (mut provider, mut builtin) = (None, None);
        for option in self.database_options()? {
            match (option.name.as_str(), option.value.clone()) {
                ("owner", value) => create.owner = value.map(RoleName::Named),
                ("template", value) => create.template = value,
                ("locale", value) => locale = value,
                ("lc_collate", value) => create.collate = value,
                ("lc_ctype", value) => create.ctype = value,
                ("encoding" | "strategy" | "locale_provider" | "icu_rules" | "collation_version" | "oid", None) => {}
                ("encoding", Some(value)) => check_encoding(&value).map_err(|error| option.locate(error))?,
                ("strategy", Some(value)) if ["wal_log", "file_copy"].contains(&&*value.to_lowercase()) => {}
                ("strategy", Some(value)) => {
                    return Err(invalid(format!("invalid create database strategy \"{value}\""))
                        .with_hint("Valid strategies are \"wal_log\" and \"file_copy\".")
                        .into());
                }
                ("locale_provider", Some(value)) if ["libc", "icu", "builtin"].contains(&&*value.to_lowercase()) => {
                    provider = Some(value.to_lowercase());
                }
                ("locale_provider", Some(value)) => {
                    let message = format!("unrecognized locale provider: {value}");
                    return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message).into());
                }
                ("stemmers", value) => create.stemmers = value.as_deref().map(stemmers_of).transpose()?,
                ("icu_locale", value) => create.icu_locale = value,
                ("builtin_locale", value) => builtin = value,
                (name @ ("icu_rules" | "collation_version" | "oid"), Some(_)) => {
                    return Err(Error::unsupported(format_args!("option \"{name}\""), "Leave it out.").into());
                }
                _ => create.options.set(&option)?,
            }
        }
        create.uses_icu = provider.as_ref().map(|provider| provider == "icu");
        match provider.as_deref() {
            Some("icu") => {
                create.icu_locale = create.icu_locale.or_else(|| locale.clone());
                // A language tag is not a valid name for the other two.
                locale = locale.filter(|name| language_of(name).is_ok());
                // ICU classifies all of Unicode, regardless of LC_CTYPE.
                if create.ctype.as_ref().or(locale.as_ref()).is_some_and(|name| name == "C" || name == "POSIX") {
                    create.ctype = Some("C.UTF-8".to_owned());
                }
            }
            // All its locales sort by bytes.
            Some("builtin") => {
                let is_ascii = builtin.as_ref().or(locale.as_ref()).is_some_and(|name| name == "C");
                (create.collate, create.ctype) =
                    (Some("C".to_owned()), Some(if is_ascii { "C" } else { "C.UTF-8" }.to_owned()));
            }
            _ => {}
        }
        (create.collate, create.ctype) = (create.collate.or_else(|| locale.clone()), create.ctype.or(locale));
        check_locale(&create)?;
        Ok(statement(name, DatabaseAction::Create(create)))
    }

    /// The rest of DROP DATABASE.
    pub(super) fn drop_database(&mut self) -> Result<Statement, ParseError> {
        let (if_exists, name) = (self.words(&["IF", "EXISTS"]), self.database_name()?);
        let force = self.word("WITH") || self.peek_parenthesis();
        if force {
            self.in_parentheses(|reader| reader.list(|reader| reader.expect_word("FORCE")))?;
        }
        Ok(statement(name, DatabaseAction::Drop { if_exists, force }))
    }

    /// The rest of ALTER DATABASE `name`, except for OWNER TO and settings.
    pub(super) fn alter_database(&mut self, name: String) -> Result<Statement, ParseError> {
        if self.words(&["RENAME", "TO"]) {
            return Ok(statement(name, DatabaseAction::Rename(self.database_name()?)));
        }
        if self.peek_word("REFRESH") {
            return Err(Error::unsupported(
                "REFRESH COLLATION VERSION",
                "Indexes record the version of their collation. REINDEX renews it.",
            )
            .into());
        }
        let mut options = DatabaseOptions::default();
        self.database_options()?.iter().try_for_each(|option| options.set(option))?;
        Ok(statement(name, DatabaseAction::Alter(options)))
    }

    fn database_name(&mut self) -> Result<String, ParseError> {
        if matches!(self.parser.peek_token_ref().token, Token::Word(_)) { self.identifier() } else { self.unexpected() }
    }

    fn database_options(&mut self) -> Result<Vec<WrittenOption>, ParseError> {
        let mut options: Vec<WrittenOption> = Vec::new();
        self.word("WITH");
        while !self.at_end() {
            let position = self.position();
            let is_limit = self.words(&["CONNECTION", "LIMIT"]);
            let name = if is_limit { "connection_limit".to_owned() } else { self.database_name()? };
            let _ = self.parser.consume_token(&Token::Eq);
            let value = match self.parser.peek_token_ref().token {
                _ if self.peek_word("DEFAULT") => self.identifier().map(|_| None)?,
                Token::Word(_) => Some(self.identifier()?),
                _ => Some(self.setting_value()?),
            };
            let option = WrittenOption { name, value, position };
            if options.iter().any(|earlier| earlier.name == option.name) {
                return Err(option.locate(Error::syntax("conflicting or redundant options")).into());
            }
            options.push(option);
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    fn action(text: &str) -> Result<DatabaseAction, Error> {
        match &*parse(text)?[0].statement {
            Statement::Database(statement) => Ok(statement.action.clone()),
            other => panic!("{text} was parsed as {other:?}"),
        }
    }

    #[test]
    fn options_are_read_in_any_order_and_spelling() {
        use rand::seq::SliceRandom as _;
        use rand::{RngExt as _, SeedableRng as _};

        let mut options = [
            ("OWNER", "\"Ann\""),
            ("template", "Shop"),
            ("ENCODING", "'utf-8'"),
            ("LOCALE", "'C.UTF-8'"),
            ("LC_CTYPE", "'C'"),
            ("CONNECTION LIMIT", "-1"),
            ("TABLESPACE", "DEFAULT"),
            ("STRATEGY", "FILE_COPY"),
            ("LOCALE_PROVIDER", "libc"),
            ("IS_TEMPLATE", "true"),
        ];
        for seed in 0..200 {
            let mut random = rand::rngs::StdRng::seed_from_u64(seed);
            options.shuffle(&mut random);
            let written = options.map(|(name, value)| [name, value].join(if random.random() { " = " } else { " " }));
            let text = format!("CREATE DATABASE d {} {}", if random.random() { "WITH" } else { "" }, written.join(" "));
            let Ok(DatabaseAction::Create(create)) = action(&text) else { panic!("{text} was refused") };
            assert!(matches!(&create.owner, Some(RoleName::Named(name)) if name == "Ann"), "{text}");
            let names = [&create.template, &create.collate, &create.ctype].map(Option::as_deref);
            assert_eq!(names, [Some("shop"), Some("C.UTF-8"), Some("C")], "{text}");
            assert_eq!((create.options.connection_limit, create.options.is_template), (Some(-1), Some(true)), "{text}");
        }
    }

    #[test]
    fn bad_options_get_the_sqlstates_of_postgresql() {
        for (options, code) in [
            ("foo = 1", "42601"),
            ("owner a owner b", "42601"),
            ("owner", "42601"),
            ("encoding 'foo'", "42704"),
            ("encoding 99", "42704"),
            ("encoding 'LATIN1'", "0A000"),
            ("lc_ctype 'xx'", "42809"),
            ("locale 'en_US'", "42809"),
            ("lc_ctype 'tr_TR.utf8'", "0A000"),
            ("tablespace fast", "42704"),
            ("tablespace pg_global", "22023"),
            ("strategy none", "22023"),
            ("connection limit -2", "22023"),
            ("connection limit 'a'", "42601"),
            ("is_template 7", "42601"),
            ("locale_provider foo", "42P17"),
            ("icu_rules '&a < b'", "0A000"),
        ] {
            let error = action(&format!("create database d {options}")).expect_err(options);
            assert_eq!(error.code.to_string(), code, "{options}");
        }
        for options in ["encoding 6", "encoding = 'unicode'", "lc_ctype 'en_US.utf8'"] {
            action(&format!("create database d {options}")).expect(options);
        }
    }

    #[test]
    fn drop_database_force_requires_parentheses() {
        for text in ["drop database if exists d (force)", "DROP DATABASE IF EXISTS d WITH (FORCE)"] {
            assert!(matches!(action(text), Ok(DatabaseAction::Drop { if_exists: true, force: true })), "{text}");
        }
        action("drop database d with force").expect_err("a syntax error");
    }
}
