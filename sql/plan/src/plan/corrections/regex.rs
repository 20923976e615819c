//! Recognizes the uses of regular expressions whose results may differ from those of feature level 2.

use crate::functions::{BinaryOp, regex_is_unchanged};
use crate::plan::expression::Expr;
use crate::types::Type;
use crate::value::Value;

/// Whether the operation at the top of `expr` is one.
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
