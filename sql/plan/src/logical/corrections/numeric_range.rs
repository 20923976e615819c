//! Finds the operations whose result may have more than the 38 digits that `numeric` had at feature level 2.
//!
//! Declared precisions bound the digits of columns, and each operation gives a bound for its result.

use super::Analysis;
use crate::functions::BinaryOp;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::types::{NUMERIC_MAX_DIGITS, Type};
use crate::value::{Numeric, Value};

/// A quotient has at most this many significant digits, unless the scale of an operand demands more.
const QUOTIENT_DIGITS: u32 = 24;

/// Upper bounds for the digits of a number before and after the point.
#[derive(Clone, Copy)]
struct Digits {
    whole: u32,
    scale: u32,
}

impl Digits {
    fn of_type(ty: &Type) -> Option<Digits> {
        let (whole, scale) = match ty {
            Type::Int16 => (5, 0),
            Type::Int32 => (10, 0),
            Type::Int64 => (19, 0),
            Type::Numeric(Some((precision, scale))) => (i32::from(*precision) - i32::from(*scale), i32::from(*scale)),
            _ => return None,
        };
        Some(Digits { whole: whole.max(0) as u32, scale: scale.max(0) as u32 })
    }

    fn of_number(number: &Numeric) -> Digits {
        Digits { whole: number.digits().1.max(0) as u32, scale: number.scale().into() }
    }

    fn max(self, other: Digits) -> Digits {
        Digits { whole: self.whole.max(other.whole), scale: self.scale.max(other.scale) }
    }

    fn with_carry(self) -> Digits {
        Digits { whole: self.whole + 1, ..self }
    }

    fn fit(self) -> bool {
        self.whole + self.scale <= NUMERIC_MAX_DIGITS
    }
}

fn is_numeric(ty: &Type) -> bool {
    matches!(ty, Type::Numeric(_))
}

impl Analysis<'_> {
    /// Whether the operation at the top of `expr` may have given another result, or an error, with 38 digits.
    pub(super) fn may_exceed_38_digits(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Constant(value @ (Value::Numeric(_) | Value::Array(_))) => has_long_number(value),
            Expr::Binary(binary) if is_numeric(&binary.0.result) => match binary.0.op {
                // A remainder is no longer than one of its operands.
                BinaryOp::Modulo => false,
                BinaryOp::Divide => !self.digits(&binary.1).zip(self.digits(&binary.2)).is_some_and(|(a, b)| {
                    Digits { whole: a.whole + b.scale, scale: a.scale.max(b.scale) }.with_carry().fit()
                }),
                BinaryOp::Add | BinaryOp::Subtract | BinaryOp::Multiply | BinaryOp::Power => {
                    self.digits(expr).is_none()
                }
                _ => false,
            },
            Expr::Cast(cast) => self.cast_may_differ(&cast.0.from, &cast.0.to, &cast.1),
            Expr::Function(function, arguments) => match (&function.name[..], &arguments[..]) {
                (_, [operand]) if function.is_cast() => {
                    self.cast_may_differ(&function.arguments[0], &function.result, operand)
                }
                ("round" | "trunc", [_, _]) => self.digits(expr).is_none(),
                ("sqrt" | "exp" | "ln" | "log" | "log10" | "power" | "pow" | "div" | "factorial" | "to_number", _) => {
                    is_numeric(&function.result)
                }
                ("width_bucket", _) => function.arguments.iter().any(is_numeric),
                _ => false,
            },
            _ => false,
        }
    }

    fn cast_may_differ(&self, from: &Type, to: &Type, operand: &Expr) -> bool {
        match (from.element().unwrap_or(from), to.element().unwrap_or(to)) {
            // A number too small for `real` became 0.
            (Type::Numeric(_), Type::Float4) => self.is_long(operand),
            (from, to) => is_numeric(to) && !is_numeric(from) && !from.is_integer(),
        }
    }

    /// The bounds for an integer or a `numeric`; `None` if they are unknown or above 38 digits.
    fn digits(&self, expr: &Expr) -> Option<Digits> {
        let digits = match expr {
            Expr::Constant(Value::Numeric(number)) => Digits::of_number(number),
            Expr::Constant(Value::Null) => Digits { whole: 0, scale: 0 },
            Expr::Constant(value) => Digits::of_number(&value.as_i64()?.into()),
            Expr::Column(ordinal) => Digits::of_type(self.columns.get(*ordinal)?)?,
            Expr::Cast(cast) => Digits::of_type(&cast.0.to).or_else(|| self.digits(&cast.1))?,
            Expr::Unary(unary) if is_numeric(&unary.0.result) => self.digits(&unary.1)?,
            Expr::Binary(binary) if is_numeric(&binary.0.result) => {
                let (a, b) = (self.digits(&binary.1)?, self.digits(&binary.2)?);
                match binary.0.op {
                    BinaryOp::Add | BinaryOp::Subtract => a.max(b).with_carry(),
                    BinaryOp::Modulo => a.max(b),
                    BinaryOp::Multiply => Digits { whole: a.whole + b.whole, scale: a.scale + b.scale },
                    BinaryOp::Divide => {
                        Digits { whole: a.whole + b.scale, scale: (a.scale + b.whole + QUOTIENT_DIGITS).max(b.scale) }
                    }
                    _ => return None,
                }
            }
            Expr::Binary(binary) => Digits::of_type(&binary.0.result)?,
            Expr::Function(function, arguments) if is_numeric(&function.result) => {
                let rounded = |operand, scale| Some(Digits { scale, ..self.digits(operand)?.with_carry() });
                match (&function.name[..], &arguments[..]) {
                    ("abs", [operand]) => self.digits(operand)?,
                    ("round" | "trunc" | "ceil" | "ceiling" | "floor", [operand]) => rounded(operand, 0)?,
                    ("round" | "trunc", [operand, Expr::Constant(Value::Int32(scale))]) => {
                        rounded(operand, u32::try_from(*scale).unwrap_or(0))?
                    }
                    _ => return None,
                }
            }
            Expr::Function(function, _) => Digits::of_type(&function.result)?,
            Expr::Coalesce(operands) | Expr::MinMax { operands, .. } => {
                let none = Digits { whole: 0, scale: 0 };
                operands.iter().try_fold(none, |most, operand| Some(most.max(self.digits(operand)?)))?
            }
            _ => return None,
        };
        digits.fit().then_some(digits)
    }
}

fn has_long_number(value: &Value) -> bool {
    match value {
        Value::Numeric(number) => number.feature_level() >= feature_level::LONG_NUMERICS,
        Value::Array(array) => array.values().iter().any(has_long_number),
        _ => false,
    }
}
