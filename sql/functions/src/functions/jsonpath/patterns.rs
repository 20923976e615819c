//! Validation of the `like_regex` patterns in a path. The parser cannot do it, because it is in a lower crate than
//! the regular expression engine.

use super::predicates::regex_flags;
use super::{Context, Result};
use crate::extended::json::path::{Expr, JsonPath, Predicate, Step};
use crate::functions::regexp;
use crate::value::Value;

/// Fails with 2201B if the value is a `jsonpath` with an invalid pattern.
pub(in crate::functions) fn check_patterns(context: Context<'_>, value: &Value) -> Result<()> {
    value.datum::<JsonPath>().map_or(Ok(()), |path| check_expr(context, &path.expr))
}

fn check_expr(context: Context<'_>, expr: &Expr) -> Result<()> {
    match expr {
        Expr::Root | Expr::Current | Expr::Last | Expr::Variable(_) | Expr::Literal(_) => Ok(()),
        Expr::Chain(head, steps) => {
            check_expr(context, head)?;
            steps.iter().try_for_each(|step| check_step(context, step))
        }
        Expr::Plus(operand) | Expr::Minus(operand) => check_expr(context, operand),
        Expr::Arithmetic(_, operands) => operands.iter().try_for_each(|operand| check_expr(context, operand)),
        Expr::Predicate(predicate) => check_predicate(context, predicate),
    }
}

fn check_step(context: Context<'_>, step: &Step) -> Result<()> {
    match step {
        Step::Subscripts(ranges) => {
            let mut bounds = ranges.iter().flat_map(|(from, to)| std::iter::once(from).chain(to));
            bounds.try_for_each(|bound| check_expr(context, bound))
        }
        Step::Filter(predicate) => check_predicate(context, predicate),
        _ => Ok(()),
    }
}

fn check_predicate(context: Context<'_>, predicate: &Predicate) -> Result<()> {
    match predicate {
        Predicate::And(operands) | Predicate::Or(operands) => {
            operands.iter().try_for_each(|operand| check_predicate(context, operand))
        }
        Predicate::Not(operand) | Predicate::IsUnknown(operand) => check_predicate(context, operand),
        Predicate::Exists(operand) => check_expr(context, operand),
        Predicate::Compare(_, operands) | Predicate::StartsWith(operands) => {
            operands.iter().try_for_each(|operand| check_expr(context, operand))
        }
        Predicate::LikeRegex(subject, pattern, flags) => {
            check_expr(context, subject)?;
            regexp::is_postgres_match(context.ctype(), "", pattern, &regex_flags(flags)).map(drop)
        }
    }
}
