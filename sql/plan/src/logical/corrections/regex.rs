//! Recognizes the uses of regular expressions whose results may differ from those of earlier feature levels.

use crate::format::{FormatSettings, to_text};
use crate::functions::{BinaryOp, FunctionSig, is_postgres_regex, regex_is_unchanged};
use crate::logical::expression::Expr;
use crate::types::Type;
use crate::value::Value;

/// Whether the operation at the top of `expr` has a pattern that level 3 refuses; `None` if that depends on the rows.
pub(crate) fn has_rust_pattern(expr: &Expr) -> Option<bool> {
    let is_refused = |pattern: &Expr, flags: &str| {
        let Expr::Constant(value) = pattern else { return None };
        let patterns = if let Value::Array(array) = value { array.values() } else { std::slice::from_ref(value) };
        let mut patterns = patterns.iter().filter(|pattern| !pattern.is_null());
        Some(patterns.any(|pattern| !is_postgres_regex(&to_text(pattern, &FormatSettings::default()), flags)))
    };
    match expr {
        Expr::Binary(binary) if is_regex_operator(binary.0.op) => is_refused(&binary.2, ""),
        Expr::Quantified(any) if is_regex_operator(any.op.op) => is_refused(&any.array, ""),
        Expr::Function(function, arguments) => match regex_flags(function, arguments) {
            Some(flags) => is_refused(&arguments[1], constant(&flags)?),
            None if function.name == "substring" && function.arguments[1] == Type::Text => None,
            None => Some(false),
        },
        _ => Some(false),
    }
}

/// Whether the operation at the top of `expr` may have another result than at level 2.
pub(super) fn may_differ(expr: &Expr) -> bool {
    match expr {
        Expr::Binary(binary) => operator_may_differ(binary.0.op, constant(&binary.2)),
        Expr::Quantified(any) => operator_may_differ(any.op.op, None),
        Expr::Function(function, arguments) => {
            let has_pattern = function.arguments.get(1) == Some(&Type::Text);
            let flags = match &function.name[..] {
                "substring" if has_pattern && arguments.len() == 3 => return true,
                "substring" if has_pattern => None,
                "regexp_like" | "regexp_match" => arguments.get(2),
                "regexp_replace" => arguments.get(3).filter(|flags| constant(flags) != Some("g")),
                "regexp_count" => arguments.get(3),
                "regexp_substr" => arguments.get(4),
                "regexp_instr" => arguments.get(5),
                _ => return false,
            };
            flags.is_some() || pattern_may_differ(constant(&arguments[1]), function.name != "regexp_like")
        }
        _ => false,
    }
}

fn constant(expr: &Expr) -> Option<&str> {
    if let Expr::Constant(Value::Text(text)) = expr { Some(text) } else { None }
}

fn operator_may_differ(op: BinaryOp, pattern: Option<&str>) -> bool {
    match op {
        BinaryOp::Match | BinaryOp::NotMatch => pattern_may_differ(pattern, false),
        // Level 2 folded more characters: `k` matched the Kelvin sign.
        BinaryOp::MatchInsensitive | BinaryOp::NotMatchInsensitive => true,
        _ => false,
    }
}

fn pattern_may_differ(pattern: Option<&str>, uses_positions: bool) -> bool {
    pattern.is_none_or(|pattern| !regex_is_unchanged(pattern, uses_positions))
}

/// Whether the right operand is a regular expression. `~` has no other meaning between two operands.
pub(crate) fn is_regex_operator(op: BinaryOp) -> bool {
    matches!(op, BinaryOp::Match | BinaryOp::NotMatch | BinaryOp::MatchInsensitive | BinaryOp::NotMatchInsensitive)
}

/// The flags of a function whose second argument is a regular expression; `None` for other functions.
pub(crate) fn regex_flags(function: &FunctionSig, arguments: &[Expr]) -> Option<Expr> {
    let required = match &function.name[..] {
        "substring" if function.arguments == [Type::Text, Type::Text] => 2,
        "regexp_replace" => 3,
        name if name.starts_with("regexp_") => 2,
        _ => return None,
    };
    let flags = arguments.iter().zip(&function.arguments).skip(required).find(|(_, ty)| **ty == Type::Text);
    Some(flags.map_or_else(no_flags, |(flags, _)| flags.clone()))
}

fn no_flags() -> Expr {
    Expr::Constant(Value::text(""))
}
