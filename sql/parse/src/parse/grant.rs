//! GRANT, REVOKE, ALTER DEFAULT PRIVILEGES, and the statements about ownership.

use sqlparser::tokenizer::Token;

use super::ddl::{Change, Ddl, RoutineKind};
use super::privileges::{Grant, ObjectKind, Objects, OwnerTarget, Privileges};
use super::roles::RoleName;
use super::{ParseError, Reader, Statement};
use crate::error::{Error, SqlState};

pub(super) fn ddl(tag: &'static str, change: Change) -> Statement {
    Statement::Ddl(Box::new(Ddl { tag, concurrently: false, change }))
}

impl Reader<'_> {
    /// GRANT or REVOKE, its first word already read.
    pub(super) fn grant(&mut self, is_grant: bool) -> Result<Statement, ParseError> {
        let ahead = (self.parser.index()..).map(|at| self.parser.token_at(at));
        if !ahead.take_while(|token| token.token != Token::EOF).any(|token| super::is_word(token, "ON")) {
            return self.membership(is_grant);
        }
        let grant = self.privileges_on(is_grant, Self::objects)?;
        Ok(ddl(if is_grant { "GRANT" } else { "REVOKE" }, Change::Grant(grant)))
    }

    /// Parses the rest of ALTER DEFAULT PRIVILEGES.
    pub(super) fn default_privileges(&mut self) -> Result<Statement, ParseError> {
        let (mut of, mut schemas) = (vec![RoleName::Current], Vec::new());
        loop {
            if self.words(&["FOR", "ROLE"]) || self.words(&["FOR", "USER"]) {
                of = self.list(Self::role_name)?;
            } else if self.words(&["IN", "SCHEMA"]) {
                schemas = self.list(Self::identifier)?;
            } else {
                break;
            }
        }
        let is_grant = self.word("GRANT");
        if !is_grant {
            self.expect_word("REVOKE")?;
        }
        let grant = self.privileges_on(is_grant, |reader| {
            if !reader.word("SCHEMAS") {
                return Ok(reader.plural_kind()?.map_or(Objects::Nothing, |kind| Objects::Future(kind, of, schemas)));
            }
            if !schemas.is_empty() {
                let message = "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS";
                return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message).into());
            }
            Ok(Objects::Future(ObjectKind::Schema, of, schemas))
        })?;
        Ok(ddl("ALTER DEFAULT PRIVILEGES", Change::Grant(grant)))
    }

    /// Parses the rest of REASSIGN.
    pub(super) fn reassign_owned(&mut self) -> Result<Statement, ParseError> {
        ["OWNED", "BY"].iter().try_for_each(|word| self.expect_word(word))?;
        let from = self.list(Self::role_name)?;
        self.expect_word("TO")?;
        Ok(ddl("REASSIGN OWNED", Change::Owner(OwnerTarget::By(from), self.role_name()?)))
    }

    /// Parses the rest of ALTER LARGE OBJECT.
    pub(super) fn alter_large_object(&mut self) -> Result<Statement, ParseError> {
        let target = OwnerTarget::LargeObject(self.large_object()?);
        ["OWNER", "TO"].iter().try_for_each(|word| self.expect_word(word))?;
        Ok(ddl("ALTER LARGE OBJECT", Change::Owner(target, self.role_name()?)))
    }

    /// The OID of a large object.
    pub(super) fn large_object(&mut self) -> Result<u32, ParseError> {
        let Token::Number(text, _) = &self.parser.peek_token_ref().token else { return self.unexpected() };
        let oid = text.parse().map_err(|_| match text.bytes().all(|digit| digit.is_ascii_digit()) {
            true => Error::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("value \"{text}\" is out of range for type oid"),
            ),
            false => Error::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                format!("invalid input syntax for type oid: \"{text}\""),
            ),
        })?;
        self.parser.next_token();
        Ok(oid)
    }

    /// Parses the rest of DROP OWNED BY.
    pub(super) fn drop_owned(&mut self) -> Result<Statement, ParseError> {
        Ok(ddl("DROP OWNED", Change::DropOwned { roles: self.list(Self::role_name)?, cascade: self.cascade() }))
    }

    fn privileges_on(
        &mut self,
        is_grant: bool,
        objects: impl FnOnce(&mut Self) -> Result<Objects, ParseError>,
    ) -> Result<Grant, ParseError> {
        let mut grant_option = !is_grant && self.words(&["GRANT", "OPTION", "FOR"]);
        let privileges = self.list(Self::privilege)?;
        self.expect_word("ON")?;
        let on = objects(self)?;
        self.expect_word(if is_grant { "TO" } else { "FROM" })?;
        let grantees = self.list(|reader| {
            reader.word("GROUP");
            reader.role_name()
        })?;
        grant_option |= is_grant && self.words(&["WITH", "GRANT", "OPTION"]);
        let granted_by = self.words(&["GRANTED", "BY"]).then(|| self.role_name()).transpose()?;
        Ok(Grant { is_grant, privileges, on, grantees, grant_option, granted_by, cascade: !is_grant && self.cascade() })
    }

    fn privilege(&mut self) -> Result<(Option<Privileges>, Vec<String>), ParseError> {
        let mut privilege = None;
        if self.word("ALL") {
            self.word("PRIVILEGES");
        } else {
            let word = self.identifier()?;
            let unknown = || Error::syntax(format!("unrecognized privilege type \"{word}\""));
            privilege = Some(Privileges::named(&word).ok_or_else(unknown)?);
        }
        let columns = self.peek_parenthesis().then(|| self.in_parentheses(|reader| reader.list(Self::identifier)));
        Ok((privilege, columns.transpose()?.unwrap_or_default()))
    }

    fn objects(&mut self) -> Result<Objects, ParseError> {
        const OTHERS: [&str; 2] = ["LANGUAGE", "TABLESPACE"];
        // A table may be called so.
        let is_kind = ["TO", "FROM"].iter().all(|word| !super::is_word(self.parser.peek_nth_token_ref(1), word))
            && matches!(self.parser.peek_nth_token_ref(1).token, Token::Word(_));
        if is_kind && self.word("ALL") {
            let routines = [("FUNCTIONS", RoutineKind::Function), ("PROCEDURES", RoutineKind::Procedure)]
                .into_iter()
                .find_map(|(word, kind)| self.peek_word(word).then_some(kind));
            let kind = self.plural_kind()?;
            ["IN", "SCHEMA"].iter().try_for_each(|word| self.expect_word(word))?;
            let schemas = self.list(Self::identifier)?;
            Ok(match kind {
                Some(ObjectKind::Function) => Objects::AllRoutines(routines, schemas),
                Some(kind) => Objects::All(kind, schemas),
                None => Objects::Nothing,
            })
        } else if is_kind && self.peek_routine() && !self.peek_word("OPERATOR") {
            let kind = self.routine_kind();
            self.list(|reader| reader.routine_name(kind)).map(Objects::Routines)
        } else if self.words(&["LARGE", "OBJECT"]) {
            self.list(Self::large_object).map(Objects::LargeObjects)
        } else if is_kind && self.word("SCHEMA") {
            self.list(Self::identifier).map(Objects::Schemas)
        } else if is_kind && self.word("DATABASE") {
            self.identifier().map(Objects::Database)
        } else if is_kind && (self.peek_word("TYPE") || self.peek_word("DOMAIN")) {
            let is_domain = !self.word("TYPE") && self.word("DOMAIN");
            self.list(|reader| reader.type_name(is_domain)).map(Objects::Types)
        } else if let Some(other) = OTHERS.iter().find(|word| is_kind && self.peek_word(word)) {
            Err(Error::unsupported(
                format_args!("a privilege on a {}", other.to_lowercase()),
                "Only built-in objects of this kind exist, and every role may use them.",
            )
            .into())
        } else {
            let _ = is_kind && (self.word("TABLE") || self.word("SEQUENCE"));
            self.list(Self::table_name).map(Objects::Relations)
        }
    }

    fn plural_kind(&mut self) -> Result<Option<ObjectKind>, ParseError> {
        if self.word("TABLES") {
            Ok(Some(ObjectKind::Table))
        } else if self.word("SEQUENCES") {
            Ok(Some(ObjectKind::Sequence))
        } else if ["FUNCTIONS", "PROCEDURES", "ROUTINES"].iter().any(|word| self.word(word)) {
            Ok(Some(ObjectKind::Function))
        } else if self.word("TYPES") {
            Ok(None)
        } else {
            self.unexpected()
        }
    }
}
