//! Which conditions may be checked before an operator merges equal values.
//!
//! Some types have equal values that can be told apart, such as `1.0` and `1.00`. Grouping, DISTINCT ON, windows and
//! set operations treat them as one. A condition below such an operator must keep all of them or none.

use super::Optimizer;
use super::rel::Columns;
use crate::functions::{BinaryFn, BinaryOp, COLLATION_KEY};
use crate::key;
use crate::logical::assumptions;
use crate::logical::expression::Expr;
use crate::types::{Category, Extended, Type};
use crate::value::Value;

/// Whether equal values of a type are identical.
pub(super) fn has_one_form(ty: &Type) -> bool {
    use Extended::{Cidr, DateRange, Hstore, Inet, Int4Range, Int8Range, Ltree, TsRange, TsTzRange, TsVector};
    let ty = ty.element().unwrap_or(ty);
    key::is_exact(ty)
        || matches!(
            ty.extended(),
            Some(Cidr | DateRange | Hstore | Inet | Int4Range | Int8Range | Ltree | TsRange | TsTzRange | TsVector)
        )
}

/// Whether an operator has the same result for equal operands.
fn respects_equality(function: &BinaryFn) -> bool {
    function.op.is_comparison() || matches!(function.op.symbol(), "@>" | "<@" | "&&" | "?" | "?|" | "?&")
}

/// Whether a pattern match on a `bpchar`, which sees trailing blanks, has the same result with any number of them. It
/// does if the pattern requires a character that is not a blank, and accepts anything after it.
fn ignores_trailing_blanks(function: &BinaryFn, pattern: &Expr) -> bool {
    fn is_literal(character: char) -> bool {
        character.is_alphanumeric() || matches!(character, '-' | '/' | ':' | '@')
    }
    let test: fn(&str) -> bool = match (&function.left, function.op) {
        (Type::Char(_), BinaryOp::Like) => |like| like.strip_suffix('%').is_some_and(|it| it.ends_with(is_literal)),
        (Type::Char(_), BinaryOp::Match) => {
            |regex| regex.strip_prefix('^').is_some_and(|it| it.chars().all(is_literal))
        }
        _ => return false,
    };
    let subject = format!("trailing blanks for {:?}", function.op);
    assumptions::is_known_to_satisfy(pattern, &subject, move |pattern: &Value| pattern.as_str().is_some_and(test))
}

/// Whether `operand` is one of `columns`, perhaps in a conversion that keeps equal values equal.
fn is_one_of(operand: &Expr, columns: &Columns) -> bool {
    let is_number = |ty: &Type| ty.category() == Category::Numeric;
    match operand {
        Expr::Column(id) => columns.contains(id),
        Expr::Cast(cast) if is_number(&cast.0.from) && is_number(&cast.0.to) => is_one_of(&cast.1, columns),
        // This cast drops the trailing blanks that equality ignores.
        Expr::Cast(cast) if matches!((&cast.0.from, &cast.0.to), (Type::Char(_), Type::Text)) => {
            is_one_of(&cast.1, columns)
        }
        Expr::Function(function, arguments) if function.name == COLLATION_KEY => is_one_of(&arguments[0], columns),
        _ => false,
    }
}

impl Optimizer<'_, '_> {
    /// Whether `condition` has the same result for rows that are equal in the `merged` columns.
    pub(super) fn treats_equal_values_alike(&self, condition: &Expr, merged: &Columns) -> bool {
        let mut inexact = &self.uses([condition]) & merged;
        inexact.retain(|id| !has_one_form(&self.columns[*id].ty));
        let (mut uses, mut safe_uses) = (0, 0);
        condition.walk(&mut |part| {
            let operands = match part {
                Expr::Column(_) => {
                    uses += usize::from(!self.uses([part]).is_disjoint(&inexact));
                    return;
                }
                Expr::Binary(binary) if respects_equality(&binary.0) => vec![&binary.1, &binary.2],
                Expr::Binary(binary)
                    if is_one_of(&binary.1, &inexact) && ignores_trailing_blanks(&binary.0, &binary.2) =>
                {
                    vec![&binary.1]
                }
                Expr::Quantified(any) if respects_equality(&any.op) => vec![&any.operand, &any.array],
                Expr::IsNull { operand, .. } => vec![&**operand],
                Expr::In { operand, list, .. } => {
                    let is_plain =
                        list.iter().flat_map(|item| &item.cast).all(|it| it.to.category() == Category::Numeric);
                    list.iter().map(|item| &item.value).chain(is_plain.then_some(&**operand)).collect()
                }
                _ => return,
            };
            safe_uses += operands.into_iter().filter(|operand| is_one_of(operand, &inexact)).count();
        });
        uses == safe_uses
    }
}
