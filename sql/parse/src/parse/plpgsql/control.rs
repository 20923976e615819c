//! Blocks, branches, loops and the statements that leave them.

use super::lexer::Kind;
use super::{
    Block, BodyParser, Branch, Condition, Enclosing, Exceptions, Handler, LoopKind, MAX_DEPTH, Query, Slot, SqlId,
    Statement, StatementKind, TypeClass, Variable, VariableType, error,
};
use crate::error::Error;
use crate::types::Type;

/// The stack that one level of statements needs, with its embedded SQL.
const STACK_PER_LEVEL: usize = 1 << 20;

impl BodyParser<'_> {
    /// Statements up to the word that ends or divides the enclosing construct.
    fn statements(&mut self) -> Result<Vec<Statement>, Error> {
        if self.depth == MAX_DEPTH {
            let message = format!("PL/pgSQL statements are nested more than {MAX_DEPTH} levels deep");
            return Err(error("54001", message, self.position()).with_hint("Move inner blocks into a function."));
        }
        self.depth += 1;
        let mut body = Vec::new();
        while !self.peek_is_any(&["end", "else", "elsif", "elseif", "when", "exception"]) || self.peek_assignment() {
            quorate_budget::check()?;
            body.extend(stacker::maybe_grow(STACK_PER_LEVEL, 4 * STACK_PER_LEVEL, || self.statement())?);
        }
        self.depth -= 1;
        Ok(body)
    }

    pub(super) fn label(&mut self) -> Result<Option<String>, Error> {
        if !self.eat("<<") {
            return Ok(None);
        }
        let label = self.name()?;
        self.expect(">>")?;
        Ok(Some(label))
    }

    /// Closes the innermost block or loop, after its END or END LOOP.
    fn end_label(&mut self) -> Result<(), Error> {
        let label = self.enclosing.pop().and_then(|enclosing| enclosing.label);
        if !self.peek_name() {
            return Ok(());
        }
        let (position, end) = (self.position(), self.name()?);
        let message = match label {
            Some(label) if label == end => return Ok(()),
            Some(label) => format!("end label \"{end}\" differs from block's label \"{label}\""),
            None => format!("end label \"{end}\" specified for unlabeled block"),
        };
        Err(Error::syntax(message).at(position))
    }

    pub(super) fn block(&mut self, label: Option<String>) -> Result<Block, Error> {
        self.enclosing.push(Enclosing { label: label.clone(), is_loop: false });
        self.scoped(label.as_deref(), |parser| {
            let variables = parser.declarations()?;
            let line = parser.peek().line;
            parser.expect("begin")?;
            let body = parser.statements()?;
            let exceptions =
                parser.eat("exception").then(|| parser.scoped(label.as_deref(), Self::exceptions)).transpose()?;
            parser.expect("end")?;
            parser.end_label()?;
            Ok(Block { line, variables, body, exceptions })
        })
    }

    fn exceptions(&mut self) -> Result<Exceptions, Error> {
        let [sqlstate, sqlerrm] = ["sqlstate", "sqlerrm"].map(|name| {
            let variable = Variable::new(name, VariableType::Named(Type::Text), TypeClass::Scalar, self.peek().line);
            self.declare(Variable { constant: true, ..variable })
        });
        let mut handlers = Vec::new();
        while handlers.is_empty() || self.peek_is("when") {
            self.expect("when")?;
            let mut conditions = Vec::new();
            while conditions.is_empty() || self.eat("or") {
                if self.peek().name() == Some("others") {
                    self.next += 1;
                    conditions.push(Condition::Others);
                } else {
                    conditions.extend(self.condition()?.1.into_iter().map(Condition::Code));
                }
            }
            self.expect("then")?;
            handlers.push(Handler { conditions, body: self.statements()? });
        }
        Ok(Exceptions { sqlstate, sqlerrm, handlers })
    }

    fn branch(&mut self, condition: SqlId) -> Result<Branch, Error> {
        self.expect("then")?;
        Ok(Branch { condition, body: self.statements()? })
    }

    fn otherwise(&mut self, construct: &str) -> Result<Option<Vec<Statement>>, Error> {
        let body = self.eat("else").then(|| self.statements()).transpose()?;
        self.expect("end")?;
        self.expect(construct)?;
        Ok(body)
    }

    pub(super) fn if_statement(&mut self) -> Result<StatementKind, Error> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.eat("elsif") || self.eat("elseif") {
            let condition = self.expression(&["then"])?;
            branches.push(self.branch(condition)?);
        }
        Ok(StatementKind::If { branches, otherwise: self.otherwise("if")?.unwrap_or_default() })
    }

    pub(super) fn case_statement(&mut self) -> Result<StatementKind, Error> {
        let value = (!self.peek_is("when")).then(|| self.expression(&["when"])).transpose()?;
        self.scoped(None, |parser| {
            let name = format!("__Case__Variable_{}__", parser.variables.len());
            let variable = Variable::new(&name, VariableType::OfValue, TypeClass::Unknown, parser.peek().line);
            let subject = value.map(|value| (parser.declare(variable), value));
            let mut branches = Vec::new();
            while parser.eat("when") {
                let condition = if subject.is_some() { parser.case_test(&name) } else { parser.expression(&["then"]) };
                branches.push(parser.branch(condition?)?);
            }
            Ok(StatementKind::Case { subject, branches, otherwise: parser.otherwise("case")? })
        })
    }

    pub(super) fn loop_statement(&mut self, label: Option<String>) -> Result<StatementKind, Error> {
        self.enclosing.push(Enclosing { label: label.clone(), is_loop: true });
        self.scoped(label.as_deref(), |parser| {
            let kind = if parser.eat("for") {
                parser.for_head()?
            } else if parser.eat("foreach") {
                parser.foreach_head()?
            } else {
                parser.expression_after("while", &["loop"])?.map_or(LoopKind::Endless, LoopKind::While)
            };
            parser.expect("loop")?;
            let body = parser.statements()?;
            parser.expect("end")?;
            parser.expect("loop")?;
            parser.end_label()?;
            Ok(StatementKind::Loop { kind, body })
        })
    }

    fn for_head(&mut self) -> Result<LoopKind, Error> {
        let (start, position) = (self.next, self.position());
        // Only the words after IN show whether a single name is a new variable or an existing one.
        let name = if self.ahead(1).is("in") { Some(self.name()?) } else { None };
        let mut targets = if name.is_none() { self.targets()? } else { Vec::new() };
        self.expect("in")?;
        let declare = |parser: &mut Self, ty, class, what: &str| -> Result<Slot, Error> {
            let name = name.as_deref().ok_or_else(|| {
                Error::syntax(format!("{what} FOR loop must have only one target variable")).at(position)
            })?;
            let line = parser.lexemes[start].line;
            Ok(parser.declare(Variable::new(name, ty, class, line)))
        };
        let is_cursor = |(slot, _): &(Slot, usize)| self.variables[*slot].class == TypeClass::Cursor;
        let query = if self.peek_is("execute") {
            self.query("loop")?
        } else if let Some((cursor, length)) = self.peek_variable().filter(is_cursor) {
            if self.variables[cursor].cursor.is_none() {
                return Err(Error::syntax("cursor FOR loop must use a bound cursor variable").at(self.position()));
            }
            self.next += length;
            let arguments = self.cursor_arguments(cursor)?;
            let record = declare(self, VariableType::Record, TypeClass::Composite, "cursor")?;
            return Ok(LoopKind::Cursor { record, cursor, arguments });
        } else {
            let after_in = self.position();
            let reverse = self.eat("reverse");
            let first = self.skip_to(&["loop", ".."], "statement")?;
            if self.peek_is("..") {
                let from = self.expression_from(first)?;
                self.expect("..")?;
                let to = self.expression(&["loop", "by"])?;
                let step = self.expression_after("by", &["loop"])?;
                let variable = declare(self, VariableType::Named(Type::Int32), TypeClass::Scalar, "integer")?;
                return Ok(LoopKind::Integers { variable, reverse, from, to, step });
            }
            if reverse {
                return Err(Error::syntax("cannot specify REVERSE in query FOR loop").at(after_in));
            }
            Query::Static(self.query_from(first)?)
        };
        if let Some(name) = &name {
            let Some((slot, _)) = self.resolve(&[name]) else {
                let message = "loop variable of loop over rows must be a record variable or list of scalar variables";
                let code = if matches!(query, Query::Static(_)) { "42601" } else { "42804" };
                return Err(error(code, message, position));
            };
            self.check_assignable(slot, position)?;
            targets.push(super::Target { slot, field: None });
        }
        Ok(LoopKind::Rows { targets, query })
    }

    fn foreach_head(&mut self) -> Result<LoopKind, Error> {
        if self.dotted_name().len() == 1 && self.peek_variable().is_none() && !self.ahead(1).is(",") {
            let message = "loop variable of FOREACH must be a known variable or list of variables";
            return Err(Error::syntax(message).at(self.position()));
        }
        let targets = self.targets()?;
        let mut slice = 0;
        if self.eat("slice") {
            let first = self.next;
            while self.peek().kind == Kind::Other && self.peek().text.bytes().all(|byte| byte.is_ascii_digit()) {
                self.next += 1;
            }
            let number = (self.next > first).then(|| self.text_from(first).parse().ok()).flatten();
            slice = number.ok_or_else(|| self.near("syntax error"))?;
        }
        self.expect("in")?;
        self.expect("array")?;
        Ok(LoopKind::Array { targets, slice, array: self.expression(&["loop"])? })
    }

    pub(super) fn exit_statement(&mut self) -> Result<StatementKind, Error> {
        let start = self.position();
        let is_continue = self.one_of(&[("exit", false), ("continue", true)])?;
        let position = self.position();
        let label = self.peek_name().then(|| self.name()).transpose()?;
        let is_target =
            |enclosing: &Enclosing| if label.is_some() { enclosing.label == label } else { enclosing.is_loop };
        let target = self.enclosing.iter().rev().enumerate().find(|(_, enclosing)| is_target(enclosing));
        let (message, position) = match (target.map(|(levels, target)| (levels, target.is_loop)), label) {
            (Some((_, false)), Some(label)) if is_continue => {
                (format!("block label \"{label}\" cannot be used in CONTINUE"), position)
            }
            (Some((levels, _)), _) => {
                let condition = self.expression_after("when", &[";"])?;
                return Ok(StatementKind::Exit { is_continue, levels, condition });
            }
            // The routine's name labels a block around the whole body.
            (None, Some(label)) if label == self.signature.name && !is_continue => {
                let (levels, condition) = (self.enclosing.len() - 1, self.expression_after("when", &[";"])?);
                return Ok(StatementKind::Exit { is_continue, levels, condition });
            }
            (None, Some(label)) => (
                format!("there is no label \"{label}\" attached to any block or loop enclosing this statement"),
                position,
            ),
            (None, None) if is_continue => ("CONTINUE cannot be used outside a loop".to_owned(), start),
            (None, None) => ("EXIT cannot be used outside a loop, unless it has a label".to_owned(), start),
        };
        Err(Error::syntax(message).at(position))
    }
}
