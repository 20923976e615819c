//! Evaluation of path expressions and accessors.
//!
//! Items stream depth-first into a sink, as views of the document. The order matters: lax mode stops at the first item
//! that proves existence, and silent mode keeps the items before an error. Recursion follows the path, whose height
//! the parser limits, and never the document.

use std::cell::Cell;

use super::{Context, SINGLETON_REQUIRED};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::extended::json::path::{Arithmetic, Expr, LAST_LEVEL, Method, Step};
use crate::extended::json::{Builder, Jsonb, Kind, Node};
use crate::value::Numeric;

const INVALID_SUBSCRIPT: SqlState = SqlState::new("22033");
pub(super) const ARRAY_NOT_FOUND: SqlState = SqlState::new("22039");
const MEMBER_NOT_FOUND: SqlState = SqlState::new("2203A");
const NUMBER_NOT_FOUND: SqlState = SqlState::new("2203B");
pub(super) const OBJECT_NOT_FOUND: SqlState = SqlState::new("2203C");

/// Why a sequence ends early.
pub(super) enum Stop {
    /// The sink needs no more items.
    Found,
    /// The data does not fit the path. Predicates and silent mode suppress this.
    Data(Error),
    Fatal(Error),
}

impl Stop {
    pub fn data(code: SqlState, message: impl Into<String>) -> Stop {
        Stop::Data(Error::new(code, message))
    }

    /// An error of numeric arithmetic, which can also be interrupted or run out of memory.
    pub fn numeric(error: Error) -> Stop {
        if error.code.class() == "22" { Stop::Data(error) } else { Stop::Fatal(error) }
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Fatal(error)
    }
}

pub(super) type Flow<T = ()> = Result<T, Stop>;
pub(super) type Sink<'s> = &'s mut dyn FnMut(Node<'_>) -> Flow;

/// The meaning of `@` and `last` at some point of a path.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    current: Node<'a>,
    last: i64,
    /// Whether a missing key or element gives no item instead of an error: in lax mode, and after `.**`.
    is_lenient: bool,
}

impl Scope<'_> {
    /// The result of an accessor that does not fit the item.
    pub fn mismatch(self, code: SqlState, message: impl std::fmt::Display) -> Flow {
        if self.is_lenient { Ok(()) } else { Err(Stop::data(code, message.to_string())) }
    }
}

pub(super) struct Evaluator<'a> {
    pub context: Context<'a>,
    pub root: Node<'a>,
    /// `None` for the operators, where every variable is null.
    pub variables: Option<Node<'a>>,
    pub is_strict: bool,
    /// The number of computed objects that `.keyvalue()` has identified.
    pub computed_objects: Cell<u64>,
    work: Cell<u64>,
}

/// Appends a copy of an item.
pub(super) fn keep(items: &mut Vec<Jsonb>, item: Node<'_>) -> Flow {
    let growth = if items.len() == items.capacity() { 4 * size_of_val(&items[..]) } else { 0 };
    quorate_budget::admit(item.size() + growth).map_err(Error::from)?;
    items.push(item.into());
    Ok(())
}

pub(super) fn emit_number(text: &str, sink: Sink<'_>) -> Flow {
    sink(Builder::build(|out| out.number(text)).map_err(Stop::numeric)?.root())
}

fn single_number(items: &[Jsonb]) -> Option<&str> {
    if let [only] = items { only.root().as_number() } else { None }
}

fn children(node: Node<'_>) -> impl Iterator<Item = Node<'_>> {
    node.elements().chain(node.members().map(|(_, value)| value))
}

impl<'a> Evaluator<'a> {
    pub fn new(context: Context<'a>, root: Node<'a>, variables: Option<Node<'a>>, is_strict: bool) -> Evaluator<'a> {
        Evaluator { context, root, variables, is_strict, computed_objects: Cell::new(0), work: Cell::new(0) }
    }

    /// The scope of the whole path.
    pub fn scope(&self) -> Scope<'a> {
        Scope { current: self.root, last: 0, is_lenient: !self.is_strict }
    }

    /// Counts a unit of work, and checks for an interrupt now and then.
    pub fn tick(&self) -> Flow {
        self.work.set(self.work.get() + 1);
        if self.work.get().is_multiple_of(256) { Ok(check_interrupt()?) } else { Ok(()) }
    }

    pub fn expr(&self, expr: &Expr, scope: Scope<'_>, sink: Sink<'_>) -> Flow {
        self.tick()?;
        match expr {
            Expr::Root => sink(self.root),
            Expr::Current => sink(scope.current),
            Expr::Last => emit_number(&scope.last.to_string(), sink),
            Expr::Variable(name) => sink(self.variable(name)?),
            Expr::Literal(literal) => sink(literal.root()),
            Expr::Chain(head, steps) => self.expr(head, scope, &mut |item| self.steps(steps, item, scope, sink)),
            Expr::Plus(operand) => self.signed('+', operand, scope, sink),
            Expr::Minus(operand) => self.signed('-', operand, scope, sink),
            Expr::Arithmetic(op, operands) => self.arithmetic(*op, operands, scope, sink),
            Expr::Predicate(predicate) => sink(self.predicate(predicate, scope)?.map_or(Node::NULL, Node::boolean)),
        }
    }

    fn variable(&self, name: &str) -> Result<Node<'a>, Error> {
        self.variables.map_or(Some(Node::NULL), |variables| variables.field(name)).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_OBJECT, format!("could not find jsonpath variable \"{name}\""))
        })
    }

    /// Whether an expression gives any item. Strict mode evaluates all of it, to find errors.
    pub fn exists(&self, expr: &Expr, scope: Scope<'_>) -> Flow<bool> {
        if let (Expr::Plus(operand) | Expr::Minus(operand), false) = (expr, self.is_strict) {
            // PostgreSQL skips the operands that are not numbers here.
            return Ok(self.operand(operand, scope, true)?.iter().any(|item| item.root().kind() == Kind::Number));
        }
        let mut exists = false;
        let flow = self.expr(expr, scope, &mut |_| {
            exists = true;
            if self.is_strict { Ok(()) } else { Err(Stop::Found) }
        });
        match flow {
            Ok(()) | Err(Stop::Found) => Ok(exists),
            Err(error) => Err(error),
        }
    }

    /// The items of an operand. If `unwraps`, lax mode replaces arrays by their elements.
    pub fn operand(&self, expr: &Expr, scope: Scope<'_>, unwraps: bool) -> Flow<Vec<Jsonb>> {
        let mut items = Vec::new();
        // No operator looks into a container, so an empty one saves the copy.
        let mut add = |item: Node<'_>| keep(&mut items, if item.kind().is_scalar() { item } else { Node::EMPTY_ARRAY });
        self.expr(expr, scope, &mut |item| match item.kind() {
            Kind::Array if unwraps && !self.is_strict => item.elements().try_for_each(&mut add),
            _ => add(item),
        })?;
        Ok(items)
    }

    fn signed(&self, sign: char, operand: &Expr, scope: Scope<'_>, sink: Sink<'_>) -> Flow {
        for item in self.operand(operand, scope, true)? {
            self.tick()?;
            let Some(number) = item.root().as_number() else {
                let message = format!("operand of unary jsonpath operator {sign} is not a numeric value");
                return Err(Stop::data(NUMBER_NOT_FOUND, message));
            };
            match (sign, number.strip_prefix('-')) {
                ('+', _) => sink(item.root()),
                (_, Some(positive)) => emit_number(positive, sink),
                (_, None) => emit_number(&format!("-{number}"), sink),
            }?;
        }
        Ok(())
    }

    fn arithmetic(&self, op: Arithmetic, operands: &[Expr; 2], scope: Scope<'_>, sink: Sink<'_>) -> Flow {
        let (left, right) = (self.operand(&operands[0], scope, true)?, self.operand(&operands[1], scope, true)?);
        emit_number(&compute(op, &left, &right)?, sink)
    }

    fn steps(&self, steps: &[Step], item: Node<'_>, scope: Scope<'_>, sink: Sink<'_>) -> Flow {
        self.tick()?;
        let Some((step, rest)) = steps.split_first() else { return sink(item) };
        let takes_arrays = matches!(
            step,
            Step::AnyElement | Step::Subscripts(_) | Step::Descendants(..) | Step::Method(Method::Type | Method::Size)
        );
        let later = Scope { is_lenient: scope.is_lenient || matches!(step, Step::Descendants(..)), ..scope };
        let next: Sink<'_> = &mut |item| self.steps(rest, item, later, sink);
        if self.is_strict || takes_arrays || item.kind() != Kind::Array {
            return self.step(step, item, scope, next);
        }
        for element in item.elements() {
            self.tick()?;
            self.step(step, element, scope, next)?;
        }
        Ok(())
    }

    fn step(&self, step: &Step, item: Node<'_>, scope: Scope<'_>, next: Sink<'_>) -> Flow {
        let misapplied = |code: SqlState, accessor: &str, wanted: &str| {
            scope.mismatch(code, format_args!("jsonpath {accessor} accessor can only be applied to an {wanted}"))
        };
        match (step, item.kind()) {
            (Step::Key(key), Kind::Object) => match item.field(key) {
                Some(value) => next(value),
                None => scope.mismatch(MEMBER_NOT_FOUND, format_args!("JSON object does not contain key \"{key}\"")),
            },
            (Step::Key(_), _) => misapplied(MEMBER_NOT_FOUND, "member", "object"),
            (Step::AnyKey, Kind::Object) | (Step::AnyElement, Kind::Array) => children(item).try_for_each(next),
            (Step::AnyKey, _) => misapplied(OBJECT_NOT_FOUND, "wildcard member", "object"),
            (Step::AnyElement, _) if self.is_strict => misapplied(ARRAY_NOT_FOUND, "wildcard array", "array"),
            (Step::AnyElement, _) => next(item),
            (Step::Subscripts(_), kind) if self.is_strict && kind != Kind::Array => {
                misapplied(ARRAY_NOT_FOUND, "array", "array")
            }
            (Step::Subscripts(ranges), _) => self.subscripts(ranges, item, scope, next),
            (Step::Descendants(first, last), _) => self.descendants(*first, *last, item, next),
            (Step::Filter(predicate), _) => match self.predicate(predicate, Scope { current: item, ..scope })? {
                Some(true) => next(item),
                _ => Ok(()),
            },
            (Step::Method(method), _) => self.method(*method, item, scope, next),
            (Step::Decimal(precision, scale), _) => {
                let ty = crate::types::Type::from_name("numeric", &[(*precision).into(), scale.unwrap_or(0).into()])?;
                emit_number(&self.number_as(Method::Decimal, item, &ty)?, next)
            }
            (Step::DateTime(_), _) => Err(Stop::Fatal(Error::unsupported(
                "the jsonpath method .datetime()",
                "Extract the string, and cast it to a date or time type.",
            ))),
        }
    }

    /// Lax mode treats any other item as an array of one element.
    fn subscripts(&self, ranges: &[(Expr, Option<Expr>)], item: Node<'_>, scope: Scope<'_>, next: Sink<'_>) -> Flow {
        let last = if item.kind() == Kind::Array { item.count() as i64 - 1 } else { 0 };
        for (from, to) in ranges {
            let from = self.subscript(from, Scope { last, ..scope })?;
            let to = to.as_ref().map_or(Ok(from), |to| self.subscript(to, Scope { last, ..scope }))?;
            if from < 0 || from > to || to > last {
                scope.mismatch(INVALID_SUBSCRIPT, "jsonpath array subscript is out of bounds")?;
            }
            for index in from.max(0)..=to.min(last) {
                next(item.element(index as usize).unwrap_or(item))?;
            }
        }
        Ok(())
    }

    fn subscript(&self, expr: &Expr, scope: Scope<'_>) -> Flow<i64> {
        let invalid = |problem: &str| Stop::data(INVALID_SUBSCRIPT, format!("jsonpath array subscript is {problem}"));
        let items = self.operand(expr, scope, false)?;
        let number = single_number(&items).ok_or_else(|| invalid("not a single numeric value"))?;
        let whole = number.split_once('.').map_or(number, |(whole, _)| whole);
        whole.parse::<i32>().map(i64::from).map_err(|_| invalid("out of integer range"))
    }

    /// The values from level `first` to level `last` in preorder. `{last}` alone selects the scalars below the item.
    fn descendants(&self, first: u32, last: u32, item: Node<'_>, next: Sink<'_>) -> Flow {
        if first == 0 {
            next(item)?;
        }
        let mut open = Vec::from_iter((last > 0).then(|| children(item)));
        while let Some(siblings) = open.last_mut() {
            self.tick()?;
            let Some(node) = siblings.next() else {
                open.pop();
                continue;
            };
            let (level, is_scalar) = (open.len() as u32, node.kind().is_scalar());
            if level >= first || (first == LAST_LEVEL && last == LAST_LEVEL && is_scalar) {
                next(node)?;
            }
            if level < last && !is_scalar {
                open.push(children(node));
            }
        }
        Ok(())
    }
}

fn compute(op: Arithmetic, left: &[Jsonb], right: &[Jsonb]) -> Flow<String> {
    let number = |items: &[Jsonb], side: &str| match single_number(items) {
        Some(number) => Numeric::parse(number).map_err(Stop::numeric),
        None => {
            let message = format!("{side} operand of jsonpath operator {} is not a single numeric value", op.symbol());
            Err(Stop::data(SINGLETON_REQUIRED, message))
        }
    };
    let (left, right) = (number(left, "left")?, number(right, "right")?);
    let result = match op {
        Arithmetic::Add => left.add(&right),
        Arithmetic::Subtract => left.sub(&right),
        Arithmetic::Multiply => left.mul(&right),
        Arithmetic::Divide => left.div(&right),
        Arithmetic::Modulo => left.rem(&right),
    };
    Ok(result.map_err(Stop::numeric)?.to_string())
}
