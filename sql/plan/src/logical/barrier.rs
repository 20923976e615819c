//! Security barriers: a statement's own conditions must not see the rows that a view or a policy hides.
//!
//! Only leakproof conditions, which reveal nothing through errors or side effects, are evaluated before the trusted
//! ones. They include comparisons with keys, so that indexes still serve them.

use super::conditions::has_same_key_encoding;
use super::expression::Expr;
use super::query::{BoundQuery, BoundSource};
use crate::cast::Cast;
use crate::functions::BinaryFn;
use crate::types::{Category, Extended, Type};
use crate::value::Value;

impl BoundQuery {
    /// The same rows behind a barrier. The query must not refer to outer rows.
    ///
    /// A barrier is `OFFSET NULL`. It skips no row, and stops conditions as every OFFSET does, except where the
    /// optimizer checks [`is_barrier`].
    pub(crate) fn behind_barrier(self) -> BoundQuery {
        let (columns, all) = (self.columns.to_vec(), (0..self.columns.len()).collect());
        let source = BoundSource::Subquery(Box::new(self), all);
        BoundQuery { offset: Some(Expr::Constant(Value::Null)), ..BoundQuery::of_rows(source, Vec::new(), columns) }
    }
}

/// Whether this LIMIT and OFFSET are a barrier.
pub(crate) fn is_barrier(limit: Option<&Expr>, offset: Option<&Expr>) -> bool {
    matches!((limit, offset), (None, Some(Expr::Constant(Value::Null))))
}

/// The conjuncts of both lists, such that an untrusted one can leak nothing about a row that fails a trusted one.
pub fn guarded(trusted: Vec<Expr>, untrusted: Vec<Expr>) -> Vec<Expr> {
    if trusted.is_empty() {
        return untrusted;
    }
    let (mut conditions, leaky): (Vec<_>, Vec<_>) = untrusted.into_iter().partition(Expr::is_leakproof);
    if !leaky.is_empty() {
        // The plain copies of the trusted conditions are for access paths.
        conditions.extend(trusted.iter().filter(|it| !it.is_volatile() && !it.is_relational()).cloned());
        let branches = vec![(Expr::And(trusted), Expr::And(leaky))];
        conditions.push(Expr::Case { branches, otherwise: Box::new(Expr::boolean(false)) });
        return conditions;
    }
    conditions.extend(trusted);
    conditions
}

fn is_basic_type(ty: &Type) -> bool {
    matches!(ty, Type::Bool | Type::Bytea | Type::Uuid | Type::Oid)
        || matches!(ty.category(), Category::Numeric | Category::String | Category::DateTime | Category::Timespan)
        || matches!(ty.category(), Category::Network | Category::BitString | Category::Enum)
        || matches!(ty, Type::Extended(Extended::Ltree, _))
}

fn never_fails(op: &BinaryFn) -> bool {
    let is_instant = |ty: &Type| matches!(ty, Type::Date | Type::Timestamp(_) | Type::TimestampTz(_));
    let is_alike = has_same_key_encoding(&op.left, &op.right) || (is_instant(&op.left) && is_instant(&op.right));
    op.op.is_comparison() && is_alike && is_basic_type(&op.left)
}

fn is_widening(cast: &Cast) -> bool {
    matches!(
        (&cast.from, &cast.to),
        (Type::Int16, Type::Int32)
            | (Type::Int16 | Type::Int32, Type::Int64)
            | (Type::Varchar(_) | Type::Char(_), Type::Text)
    )
}

impl Expr {
    /// Whether evaluating it reveals nothing about the row besides its result.
    pub fn is_leakproof(&self) -> bool {
        match self {
            Expr::Column(_) | Expr::Outer { .. } => true,
            _ if !self.uses_columns() => !self.is_volatile(),
            Expr::And(parts) | Expr::Or(parts) | Expr::Coalesce(parts) => parts.iter().all(Expr::is_leakproof),
            Expr::Not(operand) | Expr::IsNull { operand, .. } | Expr::IsTruth { operand, .. } => operand.is_leakproof(),
            Expr::Binary(binary) => never_fails(&binary.0) && binary.1.is_leakproof() && binary.2.is_leakproof(),
            Expr::Cast(cast) => is_widening(&cast.0) && cast.1.is_leakproof(),
            Expr::In { operand, list, .. } => {
                operand.is_leakproof()
                    && list.iter().all(|it| {
                        never_fails(&it.op) && it.cast.as_ref().is_none_or(is_widening) && it.value.is_leakproof()
                    })
            }
            Expr::Quantified(any) => never_fails(&any.op) && any.operand.is_leakproof() && any.array.is_leakproof(),
            _ => false,
        }
    }
}
