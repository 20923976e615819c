//! A precedence-climbing parser for SQL/JSON paths.

use super::lexer::{Lexer, Token};
use super::{Arithmetic, Comparison, Expr, LAST_LEVEL, MAX_HEIGHT, Method, Precedence, Predicate, Step};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::extended::json::{Builder, Node};
use crate::unicode;

/// The canonical text needs at most two levels of recursion for each level of the tree.
const MAX_RECURSION: usize = 2 * MAX_HEIGHT + 2;

/// Returns whether the mode is strict, and the expression.
pub(super) fn parse(text: &str) -> Result<(bool, Expr), Error> {
    quorate_budget::admit(text.len().saturating_mul(64))?;
    let mut lexer = Lexer::new(text);
    let token = lexer.next_token()?;
    if token == Token::End {
        return Err(Error::invalid_input("jsonpath", text));
    }
    let mut parser = Parser { lexer, token, recursion: 0, filters: 0, subscripts: 0 };
    let is_strict = !parser.accept("lax")? && parser.accept("strict")?;
    let tree = parser.expression(Precedence::None)?;
    if parser.token == Token::End { Ok((is_strict, *tree.expr)) } else { Err(parser.unexpected()) }
}

#[cold]
fn too_complex() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "jsonpath is too complex")
        .with_detail(format!("Up to {MAX_HEIGHT} operators and accessors can be nested or chained."))
        .with_hint("Split the path into several.")
}

/// An expression, and the depth of recursion that evaluating it takes.
struct Tree {
    expr: Box<Expr>,
    height: usize,
}

impl Tree {
    /// A node above operands of this height.
    fn new(expr: Expr, operands: usize) -> Result<Tree, Error> {
        if operands < MAX_HEIGHT { Ok(Tree { expr: Box::new(expr), height: operands + 1 }) } else { Err(too_complex()) }
    }

    fn predicate(predicate: Predicate, operands: usize) -> Result<Tree, Error> {
        Tree::new(Expr::Predicate(Box::new(predicate)), operands)
    }

    fn followed_by(self, step: Step, step_height: usize) -> Result<Tree, Error> {
        let (head, mut steps) = match *self.expr {
            Expr::Chain(head, steps) => (head, steps),
            other => (Box::new(other), Vec::new()),
        };
        steps.push(step);
        let operands = self.height.max(steps.len() + step_height);
        Tree::new(Expr::Chain(head, steps), operands)
    }
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    token: Token<'a>,
    recursion: usize,
    /// The number of enclosing filters, which allow `@`.
    filters: usize,
    /// The number of enclosing subscripts, which allow `last`.
    subscripts: usize,
}

impl<'a> Parser<'a> {
    fn advance(&mut self) -> Result<Token<'a>, Error> {
        let next = self.lexer.next_token()?;
        Ok(std::mem::replace(&mut self.token, next))
    }

    fn unexpected(&self) -> Error {
        self.lexer.error("syntax error")
    }

    /// Whether the current token is this symbol or keyword.
    fn is(&self, wanted: &str) -> bool {
        match &self.token {
            Token::Symbol(symbol) => *symbol == wanted,
            Token::Word(word) => word.starts_with(unicode::is_alphabetic) && word.eq_ignore_ascii_case(wanted),
            _ => false,
        }
    }

    fn accept(&mut self, wanted: &str) -> Result<bool, Error> {
        if self.is(wanted) { self.advance().map(|_| true) } else { Ok(false) }
    }

    fn require(&mut self, wanted: &str) -> Result<(), Error> {
        if self.accept(wanted)? { Ok(()) } else { Err(self.unexpected()) }
    }

    fn string(&mut self) -> Result<String, Error> {
        let Token::String(text) = &mut self.token else { return Err(self.unexpected()) };
        let text = std::mem::take(text);
        self.advance().map(|_| text)
    }

    fn value(&self, tree: Tree) -> Result<Expr, Error> {
        if matches!(*tree.expr, Expr::Predicate(_)) { Err(self.unexpected()) } else { Ok(*tree.expr) }
    }

    fn condition(&self, tree: Tree) -> Result<Box<Predicate>, Error> {
        if let Expr::Predicate(predicate) = *tree.expr { Ok(predicate) } else { Err(self.unexpected()) }
    }

    /// The precedence of the current token as a binary operator.
    fn precedence(&self) -> Precedence {
        match self.token {
            Token::Symbol("||") => Precedence::Or,
            Token::Symbol("&&") => Precedence::And,
            Token::Symbol(symbol) if Comparison::from_symbol(symbol).is_some() => Precedence::Comparison,
            Token::Symbol(symbol) => Arithmetic::from_symbol(symbol).map_or(Precedence::None, Arithmetic::precedence),
            _ if self.is("starts") || self.is("like_regex") => Precedence::Comparison,
            _ => Precedence::None,
        }
    }

    /// An expression whose operators bind more tightly than `floor`.
    fn expression(&mut self, floor: Precedence) -> Result<Tree, Error> {
        if self.recursion == MAX_RECURSION {
            return Err(too_complex());
        }
        check_interrupt()?;
        self.recursion += 1;
        let mut left = self.operand()?;
        while self.precedence() > floor {
            left = if let Token::Symbol(symbol) = self.token {
                let precedence = self.precedence();
                self.advance()?;
                let right = self.expression(precedence)?;
                self.binary(symbol, left, right)
            } else {
                self.string_predicate(left)
            }?;
        }
        self.recursion -= 1;
        Ok(left)
    }

    fn binary(&self, symbol: &str, left: Tree, right: Tree) -> Result<Tree, Error> {
        let height = left.height.max(right.height);
        if let Some(op) = Arithmetic::from_symbol(symbol) {
            return Tree::new(Expr::Arithmetic(op, Box::new([self.value(left)?, self.value(right)?])), height);
        }
        if let Some(op) = Comparison::from_symbol(symbol) {
            return Tree::predicate(Predicate::Compare(op, [self.value(left)?, self.value(right)?]), height);
        }
        let operands = Box::new([*self.condition(left)?, *self.condition(right)?]);
        Tree::predicate(if symbol == "&&" { Predicate::And(operands) } else { Predicate::Or(operands) }, height)
    }

    /// `starts with` or `like_regex`.
    fn string_predicate(&mut self, left: Tree) -> Result<Tree, Error> {
        let (height, subject) = (left.height, self.value(left)?);
        if self.accept("starts")? {
            self.require("with")?;
            if !matches!(self.token, Token::String(_) | Token::Variable(_)) {
                return Err(self.unexpected());
            }
            return Tree::predicate(Predicate::StartsWith([subject, *self.atom()?.expr]), height);
        }
        self.require("like_regex")?;
        let pattern = self.string()?;
        let flags = if self.accept("flag")? { self.string()? } else { String::new() };
        if let Some(unknown) = flags.chars().find(|flag| !"ismxq".contains(*flag)) {
            return Err(Error::syntax("invalid input syntax for type jsonpath")
                .with_detail(format!("Unrecognized flag character \"{unknown}\" in LIKE_REGEX predicate.")));
        }
        if flags.contains('x') && !flags.contains('q') {
            return Err(Error::unsupported("the \"x\" flag of like_regex", "Remove the whitespace from the pattern."));
        }
        let flags = "ismxq".chars().filter(|flag| flags.contains(*flag)).collect();
        Tree::predicate(Predicate::LikeRegex(subject, pattern, flags), height)
    }

    fn parenthesized(&mut self) -> Result<Tree, Error> {
        self.require("(")?;
        let inner = self.expression(Precedence::None)?;
        self.require(")").map(|()| inner)
    }

    fn operand(&mut self) -> Result<Tree, Error> {
        match self.token {
            Token::Symbol("+" | "-") => self.signed(),
            Token::Symbol("!") => self.negation(),
            Token::Symbol("(") => self.parenthesized().and_then(|inner| self.after_parentheses(inner)),
            _ if self.is("exists") => self.exists(),
            _ => self.atom().and_then(|atom| self.accessors(atom)),
        }
    }

    fn signed(&mut self) -> Result<Tree, Error> {
        let is_minus = self.advance()? == Token::Symbol("-");
        let operand = self.expression(Precedence::Sign)?;
        self.apply_sign(is_minus, operand)
    }

    fn apply_sign(&self, is_minus: bool, operand: Tree) -> Result<Tree, Error> {
        if let Expr::Literal(literal) = &*operand.expr
            && let Some(number) = literal.root().as_number()
        {
            if !is_minus {
                return Ok(operand);
            }
            let negated = number.strip_prefix('-').map_or_else(|| format!("-{number}"), str::to_owned);
            return Tree::new(Expr::Literal(Builder::build(|out| out.number(&negated))?), 0);
        }
        let (height, operand) = (operand.height, Box::new(self.value(operand)?));
        Tree::new(if is_minus { Expr::Minus(operand) } else { Expr::Plus(operand) }, height)
    }

    fn negation(&mut self) -> Result<Tree, Error> {
        self.advance()?;
        let operand = if self.is("exists") { self.exists() } else { self.parenthesized() }?;
        let height = operand.height;
        Tree::predicate(Predicate::Not(self.condition(operand)?), height)
    }

    fn exists(&mut self) -> Result<Tree, Error> {
        self.advance()?;
        let operand = self.parenthesized()?;
        let height = operand.height;
        Tree::predicate(Predicate::Exists(self.value(operand)?), height)
    }

    fn after_parentheses(&mut self, inner: Tree) -> Result<Tree, Error> {
        if !self.accept("is")? {
            return self.accessors(inner);
        }
        self.require("unknown")?;
        let height = inner.height;
        Tree::predicate(Predicate::IsUnknown(self.condition(inner)?), height)
    }

    fn atom(&mut self) -> Result<Tree, Error> {
        let expr = match &self.token {
            Token::Symbol("$") => Expr::Root,
            Token::Symbol("@") if self.filters > 0 => Expr::Current,
            Token::Symbol("@") => return Err(Error::syntax("@ is not allowed in root expressions")),
            Token::Variable(name) => Expr::Variable(name.clone()),
            Token::String(text) => Expr::Literal(Builder::build(|out| out.string(text))?),
            Token::Number(text) => {
                let number = Builder::build(|out| out.number(text))?;
                // An exponent makes the number much longer than its input.
                quorate_budget::admit(number.root().size())?;
                Expr::Literal(number)
            }
            Token::Word(word) if word == "null" => Expr::Literal(Node::NULL.into()),
            Token::Word(word) if word == "true" || word == "false" => {
                Expr::Literal(Node::boolean(word == "true").into())
            }
            _ if self.is("last") && self.subscripts > 0 => Expr::Last,
            _ if self.is("last") => return Err(Error::syntax("LAST is allowed only in array subscripts")),
            _ => return Err(self.unexpected()),
        };
        self.advance()?;
        Tree::new(expr, 0)
    }

    fn accessors(&mut self, mut tree: Tree) -> Result<Tree, Error> {
        loop {
            let (step, height) = match self.token {
                Token::Symbol(".") => self.member().map(|step| (step, 0)),
                Token::Symbol("[") => self.subscripts(),
                Token::Symbol("?") => self.filter(),
                _ => return Ok(tree),
            }?;
            tree = tree.followed_by(step, height)?;
        }
    }

    fn filter(&mut self) -> Result<(Step, usize), Error> {
        self.advance()?;
        self.filters += 1;
        let condition = self.parenthesized()?;
        self.filters -= 1;
        let height = condition.height;
        Ok((Step::Filter(*self.condition(condition)?), height))
    }

    fn subscripts(&mut self) -> Result<(Step, usize), Error> {
        self.advance()?;
        if self.accept("*")? {
            return self.require("]").map(|()| (Step::AnyElement, 0));
        }
        self.subscripts += 1;
        let (mut ranges, mut height) = (Vec::new(), 0);
        while ranges.is_empty() || self.accept(",")? {
            let from = self.subscript(&mut height)?;
            ranges.push((from, if self.accept("to")? { Some(self.subscript(&mut height)?) } else { None }));
        }
        self.subscripts -= 1;
        self.require("]").map(|()| (Step::Subscripts(ranges), height))
    }

    fn subscript(&mut self, height: &mut usize) -> Result<Expr, Error> {
        let tree = self.expression(Precedence::None)?;
        *height = tree.height.max(*height);
        self.value(tree)
    }

    /// The accessors that begin with a dot.
    fn member(&mut self) -> Result<Step, Error> {
        self.advance()?;
        if self.accept("*")? {
            return Ok(Step::AnyKey);
        }
        if self.accept("**")? {
            if !self.accept("{")? {
                return Ok(Step::Descendants(0, LAST_LEVEL));
            }
            let first = self.level()?;
            let last = if self.accept("to")? { self.level()? } else { first };
            return self.require("}").map(|()| Step::Descendants(first, last));
        }
        let Token::Word(name) = &self.token else { return self.string().map(Step::Key) };
        let name = name.clone();
        self.advance()?;
        if !self.accept("(")? {
            return Ok(Step::Key(name));
        }
        let step = match Method::from_symbol(&name) {
            Some(Method::Decimal) if !self.is(")") => {
                Step::Decimal(self.integer()?, if self.accept(",")? { Some(self.integer()?) } else { None })
            }
            Some(method) => Step::Method(method),
            None if ["date", "time", "time_tz", "timestamp", "timestamp_tz"].contains(&&*name.to_ascii_lowercase()) => {
                let hint = "Extract the string, and cast it to a date or time type.";
                return Err(Error::unsupported(format_args!("the jsonpath method .{name}()"), hint));
            }
            None if !name.eq_ignore_ascii_case("datetime") => return Err(self.unexpected()),
            None => Step::DateTime(if self.is(")") { None } else { Some(self.string()?) }),
        };
        self.require(")").map(|()| step)
    }

    fn integer(&mut self) -> Result<i32, Error> {
        let is_negative = !self.accept("+")? && self.accept("-")?;
        let number = if let Token::Number(digits) = self.token { digits.parse::<i32>().ok() } else { None };
        let number = number.ok_or_else(|| self.unexpected())?;
        self.advance().map(|_| if is_negative { -number } else { number })
    }

    fn level(&mut self) -> Result<u32, Error> {
        let level = match self.token {
            Token::Number(digits) => digits.parse::<i32>().ok().map(i32::unsigned_abs),
            _ => self.is("last").then_some(LAST_LEVEL),
        };
        let level = level.ok_or_else(|| self.unexpected())?;
        self.advance().map(|_| level)
    }
}
