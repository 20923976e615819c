//! Columns and constraints, as CREATE TABLE and ALTER TABLE write them.

use sqlparser::ast::ColumnOption;
use sqlparser::tokenizer::Token;

use super::ddl::{
    AccessMethod, Action, ColumnDefinition, ConstraintDefinition, ForeignKeyDefinition, IndexDefinition, IndexElement,
    IndexMethod, Indexed, Names, Rule, Timing, ValueSource,
};
use super::type_references::type_or_reference;
use super::{ParseError, Reader, is_word, stored};
use crate::error::Error;
use crate::types::Type;

fn ascending(column: String) -> IndexElement {
    IndexElement {
        indexed: Indexed::Column(column),
        collation: None,
        class: None,
        descending: false,
        nulls_first: false,
    }
}

impl Reader<'_> {
    /// A column; the constraints written at it are added to `constraints`.
    pub(super) fn column(
        &mut self,
        constraints: &mut Vec<ConstraintDefinition>,
    ) -> Result<ColumnDefinition, ParseError> {
        let position = self.position();
        let name = self.identifier()?;
        let written = self.parser.parse_data_type()?;
        let (ty, value_source) = match written.to_string().to_lowercase().trim_matches('"') {
            "smallserial" | "serial2" => (Type::Int16, Some(ValueSource::Serial)),
            "serial" | "serial4" => (Type::Int32, Some(ValueSource::Serial)),
            "bigserial" | "serial8" => (Type::Int64, Some(ValueSource::Serial)),
            _ => (type_or_reference(&written).map_err(|error| error.located(position))?, None),
        };
        self.column_options((name, position), ty, value_source, constraints)
    }

    /// The rest of a column definition after its name and type.
    pub(super) fn column_options(
        &mut self,
        (name, position): (String, Option<u32>),
        ty: Type,
        mut value_source: Option<ValueSource>,
        constraints: &mut Vec<ConstraintDefinition>,
    ) -> Result<ColumnDefinition, ParseError> {
        let (mut not_null, mut collation) = (false, None);
        loop {
            let constraint = self.constraint_name()?;
            if self.words(&["NOT", "NULL"]) {
                not_null = true;
                let rule = Rule::NotNull(name.clone());
                let definition = self.with_attributes(constraint, rule)?;
                if definition.name.is_some() {
                    constraints.push(definition);
                }
            } else if let Some(new) = self.value_source()? {
                if value_source.replace(new).is_some() {
                    let message = format!("multiple default values specified for column \"{name}\"");
                    return Err(Error::syntax(message).located(position).into());
                }
            } else if let Some(rule) = self.rule(Some(vec![(name.clone(), position)]))? {
                constraints.push(self.with_attributes(constraint, rule)?);
            } else if let Some(name) = self.collation()? {
                collation = Some(name);
            } else if !self.word("NULL") && !self.column_storage()? {
                return match constraint {
                    Some(_) => self.unexpected(),
                    None => Ok(ColumnDefinition { name, position, ty, collation, not_null, value_source }),
                };
            }
        }
    }

    pub(super) fn value_source(&mut self) -> Result<Option<ValueSource>, ParseError> {
        if self.peek_word("DEFAULT") {
            // The library knows that NOT NULL ends the expression here.
            let Some(ColumnOption::Default(default)) = self.parser.parse_optional_column_option()? else {
                return self.unexpected();
            };
            return Ok(Some(ValueSource::Default(stored::text(default))));
        }
        if let Some((generated, options)) = self.identity()? {
            return Ok(Some(ValueSource::Identity(generated, Box::new(options))));
        }
        if !self.words(&["GENERATED", "ALWAYS", "AS"]) {
            return Ok(None);
        }
        let expression = self.in_parentheses(Self::stored_expression)?;
        // A virtual column is stored too: its expression is immutable, so every result is the same.
        let _ = self.word("STORED") || self.word("VIRTUAL");
        Ok(Some(ValueSource::Stored(expression)))
    }

    /// Reads COLLATE if it comes next.
    pub(super) fn collation(&mut self) -> Result<Option<String>, ParseError> {
        if !self.word("COLLATE") {
            return Ok(None);
        }
        Ok(Some(super::collation_name(&self.parser.parse_object_name(false)?)?))
    }

    /// A constraint of a table, if one comes next.
    pub(super) fn constraint(&mut self) -> Result<Option<ConstraintDefinition>, ParseError> {
        let name = self.constraint_name()?;
        if self.words(&["NOT", "NULL"]) {
            let rule = Rule::NotNull(self.identifier()?);
            return self.with_attributes(name, rule).map(Some);
        }
        if self.word("EXCLUDE") {
            if self.peek_word("USING") || self.peek_parenthesis() {
                let rule = self.exclusion()?;
                return self.with_attributes(name, rule).map(Some);
            }
            self.parser.prev_token();
        }
        if let Some(rule) = self.temporal_key()? {
            return self.with_attributes(name, rule).map(Some);
        }
        match self.rule(None)? {
            Some(rule) => self.with_attributes(name, rule).map(Some),
            None if name.is_some() => self.unexpected(),
            None => Ok(None),
        }
    }

    /// `{PRIMARY KEY | UNIQUE} (a, b WITHOUT OVERLAPS)`, if it comes next.
    fn temporal_key(&mut self) -> Result<Option<Rule>, ParseError> {
        if !self.peek_word("PRIMARY") && !self.peek_word("UNIQUE") {
            return Ok(None);
        }
        // Peeking takes time in proportion to the distance.
        let token = |n: usize| self.parser.token_at(self.parser.index() + n);
        let ahead = (0..).map(token);
        let last =
            ahead.take_while(|token| !matches!(token.token, Token::RParen | Token::EOF)).count().saturating_sub(2);
        let has = |n, word| is_word(token(last + n), word);
        if !has(0, "WITHOUT") || !has(1, "OVERLAPS") {
            return Ok(None);
        }
        let is_primary = self.words(&["PRIMARY", "KEY"]);
        if !is_primary && !self.word("UNIQUE") {
            return Ok(None);
        }
        if self.nulls_not_distinct() {
            return Err(
                Error::unsupported("NULLS NOT DISTINCT with WITHOUT OVERLAPS", "Make the columns NOT NULL.").into()
            );
        }
        let names = self.in_parentheses(|reader| {
            let names = reader.list(Self::identifier)?;
            if reader.words(&["WITHOUT", "OVERLAPS"]) { Ok(names) } else { reader.unexpected() }
        })?;
        if names.len() < 2 {
            return Err(Error::syntax("constraint using WITHOUT OVERLAPS needs at least two columns").into());
        }
        let (keys, include) = (names.into_iter().map(ascending).collect(), self.include()?);
        self.constraint_storage()?;
        let method = IndexMethod { kind: AccessMethod::Gist, options: Vec::new() };
        Ok(Some(Rule::TemporalKey {
            is_primary,
            index: IndexDefinition { method, keys, include, ..Default::default() },
        }))
    }

    pub(super) fn constraint_name(&mut self) -> Result<Option<String>, ParseError> {
        self.word("CONSTRAINT").then(|| self.identifier()).transpose()
    }

    /// The rule of a constraint. `column` is the column whose definition contains it.
    pub(super) fn rule(&mut self, column: Option<Names>) -> Result<Option<Rule>, ParseError> {
        let at_column = column.is_some();
        let columns = |reader: &mut Self| column.map_or_else(|| reader.names_in_parentheses(), Ok);
        Ok(Some(if self.words(&["PRIMARY", "KEY"]) {
            if !at_column && self.words(&["USING", "INDEX"]) {
                return Ok(Some(Rule::PrimaryKeyUsingIndex(self.identifier()?)));
            }
            let columns =
                if at_column { columns(self)? } else { self.in_parentheses(|reader| reader.list(Self::key_column))? };
            let include = self.include()?;
            self.constraint_storage()?;
            Rule::PrimaryKey { columns, include }
        } else if !at_column && self.words(&["UNIQUE", "USING", "INDEX"]) {
            Rule::UniqueUsingIndex(self.identifier()?)
        } else if self.word("UNIQUE") {
            let nulls_not_distinct = self.nulls_not_distinct();
            let keys = columns(self)?.into_iter().map(|(name, _)| ascending(name)).collect();
            let include = self.include()?;
            self.constraint_storage()?;
            Rule::Unique(IndexDefinition { unique: true, nulls_not_distinct, keys, include, ..Default::default() })
        } else if self.word("CHECK") {
            Rule::Check(self.in_parentheses(Self::stored_expression)?)
        } else if (at_column && self.peek_word("REFERENCES")) || (!at_column && self.words(&["FOREIGN", "KEY"])) {
            let columns = columns(self)?;
            Rule::ForeignKey(self.references(columns)?)
        } else {
            return Ok(None);
        }))
    }

    /// A column of a primary key. A sort order is accepted and has no effect, since rows can be read in either
    /// direction.
    fn key_column(&mut self) -> Result<(String, Option<u32>), ParseError> {
        let position = self.position();
        match self.index_element()?.indexed {
            Indexed::Column(name) => Ok((name, position)),
            Indexed::Expression(text) => Err(Error::syntax(format!("{text} is not a column")).into()),
        }
    }

    fn references(&mut self, columns: Names) -> Result<ForeignKeyDefinition, ParseError> {
        self.expect_word("REFERENCES")?;
        let parent = self.table_name()?;
        let referenced = if self.peek_parenthesis() { self.names_in_parentheses()? } else { Names::new() };
        if self.words(&["MATCH", "PARTIAL"]) {
            return Err(Error::unsupported("MATCH PARTIAL", "Use MATCH SIMPLE or MATCH FULL.").into());
        }
        let match_full = !self.words(&["MATCH", "SIMPLE"]) && self.words(&["MATCH", "FULL"]);
        let (mut on_update, mut on_delete, mut set_on_delete) = (None, None, Names::new());
        loop {
            if on_update.is_none() && self.words(&["ON", "UPDATE"]) {
                on_update = Some(self.action()?);
            } else if on_delete.is_none() && self.words(&["ON", "DELETE"]) {
                on_delete = Some(self.action()?);
                if matches!(on_delete, Some(Action::SetNull | Action::SetDefault)) && self.peek_parenthesis() {
                    set_on_delete = self.names_in_parentheses()?;
                }
            } else {
                break;
            }
        }
        let (on_update, on_delete) = (on_update.unwrap_or(Action::NoAction), on_delete.unwrap_or(Action::NoAction));
        Ok(ForeignKeyDefinition { columns, parent, referenced, match_full, on_update, on_delete, set_on_delete })
    }

    fn action(&mut self) -> Result<Action, ParseError> {
        let all = [Action::NoAction, Action::Restrict, Action::Cascade, Action::SetNull, Action::SetDefault];
        let found = all.into_iter().find(|action| self.words(&action.words().split(' ').collect::<Vec<_>>()));
        found.map_or_else(|| self.unexpected(), Ok)
    }

    fn with_attributes(&mut self, name: Option<String>, rule: Rule) -> Result<ConstraintDefinition, ParseError> {
        let (mut is_no_inherit, mut valid, mut timing, mut is_enforced) = (false, true, Timing::NotDeferrable, None);
        // The attributes may come in any order.
        loop {
            let start = self.parser.index();
            is_no_inherit = is_no_inherit || self.words(&["NO", "INHERIT"]);
            valid = valid && !self.words(&["NOT", "VALID"]);
            is_enforced = is_enforced.or_else(|| self.enforcement());
            if timing == Timing::NotDeferrable {
                timing = self.timing()?;
            }
            if self.parser.index() == start {
                break;
            }
        }
        let is_unenforced = is_enforced == Some(false);
        let (feature, hint) = match (&rule, timing != Timing::NotDeferrable, valid) {
            _ if is_unenforced && !matches!(rule, Rule::Check(_) | Rule::ForeignKey(_)) => {
                ("NOT ENFORCED on a constraint other than a check or a foreign key", "Leave it out.")
            }
            (Rule::PrimaryKey { .. } | Rule::PrimaryKeyUsingIndex(_), true, _) => {
                ("a DEFERRABLE primary key", "Use NOT NULL and UNIQUE ... DEFERRABLE.")
            }
            (Rule::UniqueUsingIndex(_), true, _) => ("DEFERRABLE with USING INDEX", "Name the columns."),
            (Rule::Check(_), true, _) => ("a DEFERRABLE check constraint", "Leave DEFERRABLE out."),
            (Rule::NotNull(_), ..) if is_no_inherit => {
                ("NO INHERIT on a NOT NULL constraint", "Use a NO INHERIT check.")
            }
            (Rule::NotNull(_), true, _) | (Rule::NotNull(_), _, false) => {
                ("DEFERRABLE or NOT VALID on a NOT NULL constraint", "Use CHECK (column IS NOT NULL) NOT VALID.")
            }
            (Rule::Exclude(..), _, false) => ("NOT VALID on an exclusion constraint", "Leave it out."),
            (
                Rule::PrimaryKey { .. }
                | Rule::PrimaryKeyUsingIndex(_)
                | Rule::Unique(_)
                | Rule::UniqueUsingIndex(_)
                | Rule::TemporalKey { .. },
                _,
                false,
            ) => ("NOT VALID on a primary key or unique constraint", "Leave it out."),
            _ => return Ok(ConstraintDefinition { name, rule, timing, valid, is_no_inherit, is_unenforced }),
        };
        Err(Error::unsupported(feature, hint).into())
    }

    /// `[[NOT] ENFORCED]`
    pub(super) fn enforcement(&mut self) -> Option<bool> {
        self.word("ENFORCED").then_some(true).or_else(|| self.words(&["NOT", "ENFORCED"]).then_some(false))
    }

    /// `[[NOT] DEFERRABLE] [INITIALLY DEFERRED | INITIALLY IMMEDIATE]`, in either order.
    pub(super) fn timing(&mut self) -> Result<Timing, ParseError> {
        let deferrable = |reader: &mut Self| {
            reader.word("DEFERRABLE").then_some(true).or_else(|| reader.words(&["NOT", "DEFERRABLE"]).then_some(false))
        };
        let first = deferrable(self);
        let deferred = !self.words(&["INITIALLY", "IMMEDIATE"]) && self.words(&["INITIALLY", "DEFERRED"]);
        match (first.or_else(|| deferrable(self)), deferred) {
            (Some(false), true) => {
                Err(Error::syntax("constraint declared INITIALLY DEFERRED must be DEFERRABLE").into())
            }
            (_, true) => Ok(Timing::InitiallyDeferred),
            (Some(true), false) => Ok(Timing::InitiallyImmediate),
            (_, false) => Ok(Timing::NotDeferrable),
        }
    }

    pub(super) fn stored_expression(&mut self) -> Result<String, ParseError> {
        Ok(stored::text(self.parser.parse_expr()?))
    }
}

impl Action {
    /// As SQL writes it.
    pub fn words(self) -> &'static str {
        match self {
            Action::NoAction => "NO ACTION",
            Action::Restrict => "RESTRICT",
            Action::Cascade => "CASCADE",
            Action::SetNull => "SET NULL",
            Action::SetDefault => "SET DEFAULT",
        }
    }
}
