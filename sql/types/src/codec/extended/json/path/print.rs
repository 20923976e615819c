//! The canonical text of a path.

use std::fmt::{self, Display, Formatter};

use super::{Expr, LAST_LEVEL, Precedence, Predicate, Step};
use crate::extended::json::{Kind, Quoted};

pub(super) fn path(is_strict: bool, expr: &Expr) -> String {
    // PostgreSQL parenthesizes an outermost operator.
    format!("{}{}", if is_strict { "strict " } else { "" }, Operand(expr, Precedence::Primary))
}

trait Syntax: Display {
    /// `None` for a form that never needs parentheses as an operand.
    fn precedence(&self) -> Option<Precedence>;
}

/// An operand of an operator with the given precedence.
struct Operand<'a, T>(&'a T, Precedence);

impl<T: Syntax> Display for Operand<'_, T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.0.precedence().is_some_and(|own| own <= self.1) { write!(f, "({})", self.0) } else { self.0.fmt(f) }
    }
}

fn binary<T: Syntax>(f: &mut Formatter<'_>, symbol: &str, operands: &[T; 2], precedence: Precedence) -> fmt::Result {
    write!(f, "{} {symbol} {}", Operand(&operands[0], precedence), Operand(&operands[1], precedence))
}

impl Syntax for Expr {
    fn precedence(&self) -> Option<Precedence> {
        match self {
            Expr::Plus(_) | Expr::Minus(_) => Some(Precedence::Sign),
            Expr::Arithmetic(op, _) => Some(op.precedence()),
            Expr::Predicate(predicate) => predicate.precedence(),
            _ => None,
        }
    }
}

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Expr::Root => f.write_str("$"),
            Expr::Current => f.write_str("@"),
            Expr::Last => f.write_str("last"),
            Expr::Variable(name) => write!(f, "${}", Quoted(name)),
            Expr::Literal(literal) => literal.root().fmt(f),
            Expr::Chain(head, steps) => {
                let needs_parentheses = match &**head {
                    Expr::Literal(literal) => literal.root().kind() == Kind::Number,
                    Expr::Predicate(_) => true,
                    other => other.precedence().is_some(),
                };
                if needs_parentheses { write!(f, "({head})") } else { head.fmt(f) }?;
                steps.iter().try_for_each(|step| step.fmt(f))
            }
            Expr::Plus(operand) => write!(f, "+{}", Operand(&**operand, Precedence::Sign)),
            Expr::Minus(operand) => write!(f, "-{}", Operand(&**operand, Precedence::Sign)),
            Expr::Arithmetic(op, operands) => binary(f, op.symbol(), operands, op.precedence()),
            Expr::Predicate(predicate) => predicate.fmt(f),
        }
    }
}

impl Syntax for Predicate {
    fn precedence(&self) -> Option<Precedence> {
        match self {
            Predicate::Or(_) => Some(Precedence::Or),
            Predicate::And(_) => Some(Precedence::And),
            Predicate::Compare(..) | Predicate::StartsWith(_) | Predicate::LikeRegex(..) => {
                Some(Precedence::Comparison)
            }
            Predicate::Not(_) | Predicate::IsUnknown(_) | Predicate::Exists(_) => None,
        }
    }
}

impl Display for Predicate {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Predicate::And(operands) => binary(f, "&&", operands, Precedence::And),
            Predicate::Or(operands) => binary(f, "||", operands, Precedence::Or),
            Predicate::Not(operand) => write!(f, "!({operand})"),
            Predicate::IsUnknown(operand) => write!(f, "({operand}) is unknown"),
            Predicate::Exists(operand) => write!(f, "exists ({operand})"),
            Predicate::Compare(op, operands) => binary(f, op.symbol(), operands, Precedence::Comparison),
            Predicate::StartsWith(operands) => binary(f, "starts with", operands, Precedence::Comparison),
            Predicate::LikeRegex(subject, pattern, flags) => {
                write!(f, "{} like_regex {}", Operand(subject, Precedence::Primary), Quoted(pattern))?;
                if flags.is_empty() { Ok(()) } else { write!(f, " flag \"{flags}\"") }
            }
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let level = |level: u32| if level == LAST_LEVEL { "last".to_owned() } else { level.to_string() };
        match self {
            Step::Key(key) => write!(f, ".{}", Quoted(key)),
            Step::AnyKey => f.write_str(".*"),
            Step::AnyElement => f.write_str("[*]"),
            Step::Subscripts(ranges) => {
                for (n, (from, to)) in ranges.iter().enumerate() {
                    write!(f, "{}{from}", if n == 0 { '[' } else { ',' })?;
                    to.iter().try_for_each(|to| write!(f, " to {to}"))?;
                }
                f.write_str("]")
            }
            Step::Descendants(0, LAST_LEVEL) => f.write_str(".**"),
            Step::Descendants(first, last) if first == last => write!(f, ".**{{{}}}", level(*first)),
            Step::Descendants(first, last) => write!(f, ".**{{{} to {}}}", level(*first), level(*last)),
            Step::Filter(predicate) => write!(f, "?({predicate})"),
            Step::Method(method) => write!(f, ".{}()", method.symbol()),
            Step::Decimal(precision, None) => write!(f, ".decimal({precision})"),
            Step::Decimal(precision, Some(scale)) => write!(f, ".decimal({precision},{scale})"),
            Step::DateTime(None) => f.write_str(".datetime()"),
            Step::DateTime(Some(template)) => write!(f, ".datetime({})", Quoted(template)),
        }
    }
}
