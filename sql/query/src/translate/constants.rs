//! Constants. Wide ones do not become literals of the engine's plan.
//!
//! The engine hashes and copies a literal hundreds of times while it plans, which no cancel interrupts, and fills batches with it whatever their
//! [width](crate::width).

use super::*;
use crate::width::is_wide;

impl Translator {
    /// What an expression is for all rows. What fails is left for the rows that need it.
    pub(super) fn value_of(&self, expr: &Expr) -> Option<Value> {
        if expr.uses_columns() || expr.is_volatile() { None } else { expr.eval(&self.shared.scope(), &[]).ok() }
    }

    /// Whether an expression is a wide value for all rows.
    pub(super) fn is_wide(&self, expr: &Expr) -> bool {
        self.value_of(expr).is_some_and(|value| is_wide(&value))
    }

    /// A value in the engine's plan.
    pub(super) fn literal(&self, value: Value, ty: &Type) -> Result<EngineExpr, Error> {
        if !is_wide(&value) {
            return Ok(EngineExpr::Literal(scalar(&value, ty)?, None));
        }
        let function = Compiled::constant(value, ty.clone(), self.shared.clone());
        Ok(EngineExpr::ScalarFunction(ScalarFunction::new_udf(function, vec![lit(true)])))
    }

    /// A comparison with wide constants, these worked out; `None` for any other expression. Compiled, it needs no copy of them for each row.
    pub(super) fn wide_comparison(&self, expr: &Expr) -> Option<Expr> {
        let is_wide = match expr {
            Expr::Binary(binary) if binary.0.op.is_comparison() => self.is_wide(&binary.1) || self.is_wide(&binary.2),
            Expr::In { list, .. } => list.iter().any(|one| self.is_wide(&one.value)),
            _ => false,
        };
        let mut comparison = is_wide.then(|| expr.clone())?;
        comparison.rewrite(&mut |part| self.value_of(part).map(Expr::Constant));
        Some(comparison)
    }
}
