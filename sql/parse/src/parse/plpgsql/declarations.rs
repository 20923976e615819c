//! The DECLARE section of a block.

use sqlparser::tokenizer::Token;

use super::{BodyParser, BoundCursor, Slot, TypeClass, Variable, VariableType, error};
use crate::error::Error;
use crate::parse::adapter::dialect::QuorateDialect;
use crate::parse::adapter::{grammar_error, strings, token_checks, tokenize};
use crate::parse::type_references::type_or_reference;
use crate::parse::{Positions, START, data_type, qualified, unexpected};

/// More lexemes than any type name has. The library nests a type once for each pair of brackets.
const MAX_TYPE_LEXEMES: usize = 100;

impl BodyParser<'_> {
    /// Reads up to BEGIN, and returns the variables that the block initializes.
    pub(super) fn declarations(&mut self) -> Result<Vec<Slot>, Error> {
        let mut slots = Vec::new();
        if !self.eat("declare") {
            return Ok(slots);
        }
        while !self.peek_is("begin") {
            if self.peek_is("<<") {
                return Err(Error::syntax("block label must be placed before DECLARE, not after").at(self.position()));
            }
            if !self.eat("declare") {
                slots.extend(self.declaration()?);
                self.expect(";")?;
            }
        }
        Ok(slots)
    }

    fn new_name(&mut self) -> Result<String, Error> {
        if self.peek().name().is_some_and(|name| self.namespace.local(self.scope, name).is_some()) {
            return Err(self.near("duplicate declaration"));
        }
        let (position, name) = (self.position(), self.name()?);
        if self.resolve(&[&name]).is_some() {
            self.shadowing.push((name.clone(), position));
        }
        Ok(name)
    }

    fn declaration(&mut self) -> Result<Option<Slot>, Error> {
        let line = self.peek().line;
        let name = self.new_name()?;
        if self.eat("alias") {
            self.expect("for")?;
            let (slot, length) = self.peek_variable().ok_or_else(|| match self.dotted_name().join(".") {
                name if name.is_empty() => self.near("syntax error"),
                name => error("42704", format!("variable \"{name}\" does not exist"), self.position()),
            })?;
            self.next += length;
            self.namespace.add(&mut self.scope, &name, slot);
            return Ok(None);
        }
        if self.peek_is_any(&["no", "scroll", "cursor"]) {
            let cursor = Some(self.scoped(Some(&name), Self::bound_cursor)?);
            let variable = Variable::new(&name, VariableType::Refcursor, TypeClass::Cursor, line);
            return Ok(Some(self.declare(Variable { cursor, ..variable })));
        }
        let constant = self.eat("constant");
        let (ty, class) = self.variable_type()?;
        let mut variable = Variable { constant, ..Variable::new(&name, ty, class, line) };
        if self.eat("collate") {
            variable.collation.push(self.name()?);
            while self.eat(".") {
                variable.collation.push(self.name()?);
            }
        }
        let position = self.position();
        variable.not_null = self.eat("not");
        if variable.not_null {
            self.expect("null")?;
        }
        if self.eat_assignment() || self.eat("default") {
            variable.default = Some(self.expression(&[";"])?);
        } else if variable.not_null {
            let message = format!("variable \"{name}\" must have a default value, since it's declared NOT NULL");
            return Err(error("22004", message, position));
        }
        Ok(Some(self.declare(variable)))
    }

    fn bound_cursor(&mut self) -> Result<BoundCursor, Error> {
        let scroll = self.scroll()?;
        self.expect("cursor")?;
        let mut arguments = Vec::new();
        if self.eat("(") {
            arguments = self.list(|parser| {
                let line = parser.peek().line;
                let name = parser.new_name()?;
                let (ty, class) = parser.variable_type()?;
                Ok(parser.declare(Variable::new(&name, ty, class, line)))
            })?;
            self.expect(")")?;
        }
        if !self.eat("is") {
            self.expect("for")?;
        }
        Ok(BoundCursor { scroll, arguments, query: self.static_query(";")? })
    }

    fn variable_type(&mut self) -> Result<(VariableType, TypeClass), Error> {
        let parts = self.dotted_name();
        let length = (2 * parts.len()).saturating_sub(1);
        if length > 0 && self.ahead(length).is("%") {
            let owned = |parts: &[&str]| parts.iter().map(|part| (*part).to_owned()).collect::<Vec<_>>();
            let copied = match self.resolve(&parts) {
                _ if self.ahead(length + 1).is("rowtype") => (VariableType::RowOf(owned(&parts)), TypeClass::Composite),
                Some((slot, used)) => {
                    let class = if used == parts.len() { self.variables[slot].class } else { TypeClass::Unknown };
                    (VariableType::OfVariable(slot, owned(&parts[used..])), class)
                }
                None if parts.len() == 1 => return Err(self.unknown_variable()),
                None => (VariableType::OfColumn(owned(&parts)), TypeClass::Unknown),
            };
            self.next += length + 1;
            self.one_of(&[("type", ()), ("rowtype", ())])?;
            let mut is_array = self.eat("array");
            while self.eat("[") {
                self.next += usize::from(self.peek().text.starts_with(|first: char| first.is_ascii_digit()));
                self.expect("]")?;
                is_array = true;
            }
            return Ok(if is_array { (VariableType::ArrayOf(Box::new(copied.0)), TypeClass::Scalar) } else { copied });
        }
        let pseudo = match parts[..] {
            _ if self.ahead(length).is("[") => None,
            ["record"] | ["pg_catalog", "record"] => Some((VariableType::Record, TypeClass::Composite)),
            ["refcursor"] | ["pg_catalog", "refcursor"] => Some((VariableType::Refcursor, TypeClass::Cursor)),
            _ => None,
        };
        if let Some(pseudo) = pseudo {
            self.next += length;
            return Ok(pseudo);
        }
        let ends = [";", "collate", "not", "=", ":=", "default", ",", ")"];
        if self.peek_is_any(&ends) {
            return Err(self.near("missing data type declaration"));
        }
        let position = self.position();
        let first = self.skip_to(&ends, "type")?;
        if self.next - first > MAX_TYPE_LEXEMES {
            return Err(error("54001", "the type name is too long", position));
        }
        named_type(self.text_from(first), self.signature.database).map_err(|mut error| {
            error.position = Some(position + error.position.map_or(0, |at| at.saturating_sub(1)));
            error
        })
    }
}

fn named_type(text: &str, database: Option<&str>) -> Result<(VariableType, TypeClass), Error> {
    let text = strings::join_lines(text)?;
    let positions = Positions::new(&text);
    let mut tokens = tokenize(&text, START, &positions)?;
    if let Some(database) = database {
        qualified::remove_database(&mut tokens, database);
    }
    token_checks::refuse_excessive_reparsing(&tokens)?;
    let dialect = QuorateDialect::new(tokens.len());
    let mut parser = dialect.parser(tokens);
    let written = match parser.parse_data_type() {
        Ok(written) => written,
        Err(error) => return Err(grammar_error(&error, &parser.into_tokens(), &positions)),
    };
    if parser.peek_token_ref().token != Token::EOF {
        return Err(unexpected(parser.peek_token_ref(), &positions));
    }
    let class = if data_type(&written).is_ok() { TypeClass::Scalar } else { TypeClass::Unknown };
    Ok((VariableType::Named(type_or_reference(&written)?), class))
}
