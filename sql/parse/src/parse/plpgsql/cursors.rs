//! OPEN, FETCH and MOVE, and the arguments of bound cursors.

use std::collections::HashMap;

use super::{BodyParser, Direction, Slot, SqlId, StatementKind, TypeClass, error};
use crate::error::Error;

impl BodyParser<'_> {
    pub(super) fn scroll(&mut self) -> Result<Option<bool>, Error> {
        if self.eat("no") {
            return self.expect("scroll").map(|()| Some(false));
        }
        Ok(self.eat("scroll").then_some(true))
    }

    pub(super) fn cursor_variable(&mut self) -> Result<Slot, Error> {
        let position = self.position();
        let resolved = self.resolve(&self.dotted_name()).ok_or_else(|| self.unknown_variable())?;
        let simple = self.peek_variable().filter(|(_, length)| !self.ahead(*length).is("["));
        let (slot, length) =
            simple.ok_or_else(|| error("42804", "cursor variable must be a simple variable", position))?;
        let variable = &self.variables[resolved.0];
        if variable.class != TypeClass::Cursor {
            let message = format!("variable \"{}\" must be of type cursor or refcursor", variable.name);
            return Err(error("42804", message, position));
        }
        self.next += length;
        Ok(slot)
    }

    /// Positional and named arguments, in the order of the cursor's declaration.
    pub(super) fn cursor_arguments(&mut self, cursor: Slot) -> Result<Vec<SqlId>, Error> {
        let name = self.variables[cursor].name.clone();
        let declared = self.variables[cursor].cursor.iter().flat_map(|bound| &bound.arguments);
        let names: Vec<String> = declared.map(|slot| self.variables[*slot].name.clone()).collect();
        let refuse = |message: String, position| Err(Error::syntax(message).at(position));
        match (names.is_empty(), self.peek_is("(")) {
            (true, false) => return Ok(Vec::new()),
            (true, true) => return refuse(format!("cursor \"{name}\" has no arguments"), self.position()),
            (false, false) => return refuse(format!("cursor \"{name}\" has arguments"), self.position()),
            (false, true) => self.next += 1,
        }
        let ordinals: HashMap<&str, usize> = names.iter().map(String::as_str).zip(0..).collect();
        let mut values = vec![None; names.len()];
        for count in 1..=names.len() {
            let (position, mut ordinal) = (self.position(), count - 1);
            if self.ahead(1).is(":=") {
                let argument = self.name()?;
                let Some(named) = ordinals.get(argument.as_str()) else {
                    return refuse(format!("cursor \"{name}\" has no argument named \"{argument}\""), position);
                };
                ordinal = *named;
                self.next += 1;
            }
            if values[ordinal].is_some() {
                let parameter = &names[ordinal];
                let message =
                    format!("value for parameter \"{parameter}\" of cursor \"{name}\" specified more than once");
                return refuse(message, position);
            }
            values[ordinal] = Some(self.expression(&[")", ","])?);
            match (count == names.len(), self.peek_is(")")) {
                (false, true) => return refuse(format!("not enough arguments for cursor \"{name}\""), self.position()),
                (true, false) => return refuse(format!("too many arguments for cursor \"{name}\""), self.position()),
                _ => self.next += 1,
            }
        }
        Ok(values.into_iter().flatten().collect())
    }

    pub(super) fn open(&mut self) -> Result<StatementKind, Error> {
        let cursor = self.cursor_variable()?;
        if self.variables[cursor].cursor.is_some() {
            return Ok(StatementKind::OpenBound { cursor, arguments: self.cursor_arguments(cursor)? });
        }
        let scroll = self.scroll()?;
        if !self.eat("for") {
            return Err(self.near("syntax error, expected \"FOR\""));
        }
        Ok(StatementKind::Open { cursor, scroll, query: self.query(";")? })
    }

    fn direction(&mut self) -> Result<Direction, Error> {
        use Direction::*;
        const ENDS: &[&str] = &["from", "in"];
        let fixed = [("next", Next), ("prior", Prior), ("first", First), ("last", Last), ("all", ForwardAll)];
        let direction = if let Some(direction) = self.choice(&fixed) {
            direction
        } else if let Some(count) = self.expression_after("absolute", ENDS)? {
            Absolute(count)
        } else if let Some(count) = self.expression_after("relative", ENDS)? {
            Relative(count)
        } else if let Some(forward) = self.choice(&[("forward", true), ("backward", false)]) {
            match (forward, self.eat("all"), self.peek_is_any(ENDS)) {
                (true, true, _) => ForwardAll,
                (false, true, _) => BackwardAll,
                (true, _, true) => Next,
                (false, _, true) => Prior,
                (true, ..) => Forward(self.expression(ENDS)?),
                (false, ..) => Backward(self.expression(ENDS)?),
            }
        } else if self.peek_variable().is_some() {
            return Ok(Next);
        } else if self.peek_is_any(ENDS) {
            Next
        } else {
            Forward(self.expression(ENDS)?)
        };
        if self.eat("from") || self.eat("in") { Ok(direction) } else { Err(self.near("expected FROM or IN")) }
    }

    pub(super) fn fetch_or_move(&mut self) -> Result<StatementKind, Error> {
        use Direction::*;
        let position = self.position();
        let is_move = self.one_of(&[("fetch", false), ("move", true)])?;
        let (direction, cursor) = (self.direction()?, self.cursor_variable()?);
        if is_move {
            return Ok(StatementKind::Move { cursor, direction });
        }
        self.expect("into")?;
        let targets = self.targets()?;
        if matches!(direction, Forward(_) | Backward(_) | ForwardAll | BackwardAll) {
            return Err(error("0A000", "FETCH statement cannot return multiple rows", position));
        }
        Ok(StatementKind::Fetch { cursor, direction, targets })
    }
}
