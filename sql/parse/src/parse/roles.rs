//! CREATE, ALTER and DROP ROLE, and membership. A password becomes its verifier here, and is not passed on.

use sqlparser::tokenizer::Token;

use super::adapter::strings::text_of;
pub use super::names::RoleName;
use super::{ParseError, Reader, Statement};
use crate::error::{Error, SqlState};

/// A password verifier: `SCRAM-SHA-256$iterations:salt$stored key:server key`. It is never logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    /// Of PBKDF2.
    pub iterations: u32,
    /// See RFC 5802, as for the keys.
    pub salt: Vec<u8>,
    /// StoredKey.
    pub stored_key: [u8; 32],
    /// ServerKey.
    pub server_key: [u8; 32],
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Verifier")
    }
}

impl Verifier {
    /// From PostgreSQL's text of one.
    pub fn read(text: &str) -> Option<Verifier> {
        use base64::prelude::{BASE64_STANDARD, Engine as _};

        let (salting, keys) = text.strip_prefix("SCRAM-SHA-256$").filter(|_| text.len() < 256)?.split_once('$')?;
        let ((iterations, salt), (stored, server)) = (salting.split_once(':')?, keys.split_once(':')?);
        let key = |text: &str| BASE64_STANDARD.decode(text).ok()?.try_into().ok();
        let (iterations, salt) =
            (iterations.parse().ok().filter(|count| *count > 0)?, BASE64_STANDARD.decode(salt).ok()?);
        Some(Verifier { iterations, salt, stored_key: key(stored)?, server_key: key(server)? })
    }

    /// That text.
    pub fn text(&self) -> String {
        use base64::prelude::{BASE64_STANDARD, Engine as _};

        let [salt, stored, server] =
            [&self.salt[..], &self.stored_key, &self.server_key].map(|bytes| BASE64_STANDARD.encode(bytes));
        format!("SCRAM-SHA-256${}:{salt}${stored}:{server}", self.iterations)
    }

    /// A new one for a password.
    pub fn of(password: &str) -> Verifier {
        Verifier::read(&quorate_password::verifier(password)).expect("the library writes this form")
    }
}

/// A statement that changes the grid's roles.
#[derive(Clone, Debug)]
pub struct RoleStatement {
    /// Its command tag.
    pub tag: &'static str,
    pub change: RoleChange,
}

#[derive(Clone, Debug)]
pub enum RoleChange {
    /// A default setting of this role in all databases. The grid's option decides, so the parser never returns it.
    Setting(String, super::SetDefault),
    Create(String, RoleOptions),
    Alter(RoleName, RoleOptions),
    Drop {
        names: Vec<String>,
        if_exists: bool,
    },
    /// GRANT or REVOKE. With `admin`, REVOKE takes away only the option.
    Membership {
        is_grant: bool,
        roles: Vec<String>,
        members: Vec<RoleName>,
        admin: bool,
    },
}

/// The options of a role; `None` for those that are not given.
#[derive(Clone, Debug, Default)]
pub struct RoleOptions {
    pub superuser: Option<bool>,
    pub creates_roles: Option<bool>,
    pub login: Option<bool>,
    pub inherits: Option<bool>,
    pub creates_databases: Option<bool>,
    pub bypasses_row_security: Option<bool>,
    pub replicates: Option<bool>,
    /// `Some(None)` for -1, which is no limit.
    pub connection_limit: Option<Option<u32>>,
    pub verifier: Option<Option<Verifier>>,
    pub valid_until: Option<String>,
    pub in_roles: Vec<String>,
    /// Each with ADMIN OPTION or not.
    pub members: Vec<(RoleName, bool)>,
}

fn statement(tag: &'static str, change: RoleChange) -> Statement {
    Statement::Role(Box::new(RoleStatement { tag, change }))
}

impl Reader<'_> {
    pub(super) fn role_name(&mut self) -> Result<RoleName, ParseError> {
        Ok(if self.word("CURRENT_USER") || self.word("CURRENT_ROLE") {
            RoleName::Current
        } else if self.word("SESSION_USER") {
            RoleName::Session
        } else {
            Some(self.identifier()?).filter(|name| name != "public").map_or(RoleName::Public, RoleName::Named)
        })
    }

    /// Parses the rest of the statement after CREATE.
    pub(super) fn create_role(&mut self) -> Result<Statement, ParseError> {
        let is_user = self.peek_word("USER");
        self.parser.next_token();
        let (name, mut options) = (self.identifier()?, self.role_options(true)?);
        if name.starts_with("pg_") || ["public", "none", ""].contains(&&*name) {
            return Err(Error::new(SqlState::RESERVED_NAME, format!("role name \"{name}\" is reserved")).into());
        }
        options.login.get_or_insert(is_user);
        Ok(statement("CREATE ROLE", RoleChange::Create(name, options)))
    }

    /// Parses the rest of ALTER ROLE after the name.
    pub(super) fn alter_role(&mut self, name: RoleName) -> Result<Statement, ParseError> {
        if self.peek_word("RENAME") {
            return Err(Error::unsupported(
                "renaming a role",
                "Create a new role, and transfer the objects with REASSIGN OWNED.",
            )
            .into());
        }
        Ok(statement("ALTER ROLE", RoleChange::Alter(name, self.role_options(false)?)))
    }

    /// Parses the rest of the statement after DROP.
    pub(super) fn drop_role(&mut self) -> Result<Statement, ParseError> {
        self.parser.next_token();
        let (if_exists, names) = (self.words(&["IF", "EXISTS"]), self.list(Self::identifier)?);
        Ok(statement("DROP ROLE", RoleChange::Drop { names, if_exists }))
    }

    /// Parses the rest of a GRANT or REVOKE of roles.
    pub(super) fn membership(&mut self, is_grant: bool) -> Result<Statement, ParseError> {
        let only_option = !is_grant && self.words(&["ADMIN", "OPTION", "FOR"]);
        let roles = self.list(Self::identifier)?;
        self.expect_word(if is_grant { "TO" } else { "FROM" })?;
        let members = self.list(Self::role_name)?;
        let admin = if is_grant { self.words(&["WITH", "ADMIN", "OPTION"]) } else { only_option };
        // The grantor of a membership is not recorded.
        if self.words(&["GRANTED", "BY"]) {
            self.role_name()?;
        }
        if !is_grant {
            self.cascade();
        }
        Ok(statement(
            if is_grant { "GRANT ROLE" } else { "REVOKE ROLE" },
            RoleChange::Membership { is_grant, roles, members, admin },
        ))
    }

    fn role_options(&mut self, is_new: bool) -> Result<RoleOptions, ParseError> {
        let mut options = RoleOptions::default();
        self.word("WITH");
        while !self.at_end() {
            let flags = [
                ("SUPERUSER", &mut options.superuser),
                ("CREATEROLE", &mut options.creates_roles),
                ("CREATEDB", &mut options.creates_databases),
                ("BYPASSRLS", &mut options.bypasses_row_security),
                ("REPLICATION", &mut options.replicates),
                ("LOGIN", &mut options.login),
                ("INHERIT", &mut options.inherits),
            ];
            if let Some((word, flag)) =
                flags.into_iter().find(|(word, _)| self.peek_word(word) || self.peek_word(&format!("NO{word}")))
            {
                if flag.replace(self.peek_word(word)).is_some() {
                    return Err(Error::syntax("conflicting or redundant options").into());
                }
                self.parser.next_token();
            } else if self.word("PASSWORD") || self.words(&["ENCRYPTED", "PASSWORD"]) {
                options.verifier = Some(if self.word("NULL") { None } else { self.password()? });
            } else if self.words(&["VALID", "UNTIL"]) {
                options.valid_until = Some(self.text()?);
            } else if is_new && (self.words(&["IN", "ROLE"]) || self.words(&["IN", "GROUP"])) {
                options.in_roles.extend(self.list(Self::identifier)?);
            } else if is_new && (self.peek_word("ROLE") || self.peek_word("ADMIN")) {
                let admin = self.peek_word("ADMIN");
                self.parser.next_token();
                options.members.extend(self.list(Self::role_name)?.into_iter().map(|member| (member, admin)));
            } else if self.words(&["CONNECTION", "LIMIT"]) {
                // The usual error would quote a string, which may be a misplaced password.
                let limit: i32 = (self.setting_value()?.parse())
                    .map_err(|_| Error::syntax("CONNECTION LIMIT requires an integer value"))?;
                if limit < -1 {
                    let message = format!("invalid connection limit: {limit}");
                    return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).into());
                }
                if options.connection_limit.replace(limit.try_into().ok()).is_some() {
                    return Err(Error::syntax("conflicting or redundant options").into());
                }
            } else if text_of(&self.parser.peek_token_ref().token).is_some() {
                // The usual error would quote it.
                return Err(Error::syntax("a string in role options must follow PASSWORD or VALID UNTIL").into());
            } else {
                return self.unexpected();
            }
        }
        Ok(options)
    }

    /// `None` for the empty one, as in PostgreSQL.
    fn password(&mut self) -> Result<Option<Verifier>, ParseError> {
        let token: Token = self.parser.next_token().token;
        // The usual error would quote it.
        let text = text_of(&token).ok_or_else(|| Error::syntax("the password must be a string in single quotes"))?;
        if text.len() == 35
            && text.strip_prefix("md5").is_some_and(|hash| hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
        {
            return Err(Error::unsupported(
                "an MD5 password hash",
                "Specify the plain-text password or a SCRAM-SHA-256 verifier.",
            )
            .into());
        }
        Ok((!text.is_empty()).then(|| Verifier::read(text).unwrap_or_else(|| Verifier::of(text))))
    }
}
