//! The filter of a table in a pushdown plan: its key filters, then its conditions in their order.

use super::columns::{Columns, CurrentRow, DecodedColumns};
use super::kernel::{Miss, Predicate};
use super::key_filter::ColumnFilter;
use crate::error::Error;
use crate::logical::conditions::conjuncts;
use crate::logical::expression::Expr;
use crate::physical::pushdown_expr::PushdownExpr;
use crate::row::RowView;

pub(super) struct Filter {
    join_keys: Vec<ColumnFilter>,
    /// A row is not tested further once one of them is not true, which row-level security relies on.
    conditions: Vec<Condition>,
}

struct Condition {
    expr: Expr,
    kernel: Option<Predicate>,
    /// Decoded before `expr` is evaluated.
    columns: Columns,
}

impl Filter {
    /// `key_filters` are the encoded ones that follow a plan.
    pub(super) fn new(
        filter: Option<PushdownExpr>,
        key_filters: &[u8],
        decoded: &mut DecodedColumns<'_>,
    ) -> Result<Filter, Error> {
        let (compiler, mut conditions) = (decoded.compiler, Vec::new());
        for expr in conjuncts(filter.map(PushdownExpr::expr).transpose()?) {
            let kernel = compiler.predicate(&expr);
            let columns = if kernel.is_some() { decoded.missing([&expr]) } else { decoded.add([&expr]) }?;
            conditions.push(Condition { expr, kernel, columns });
        }
        Ok(Filter { join_keys: ColumnFilter::decode_all(key_filters, compiler)?, conditions })
    }

    /// Applies the key filters, and the conditions up to the first that no kernel decides. Returns the number of those
    /// conditions, or `None` if the row fails. Most rows end here, without the state that expressions need.
    #[inline(always)]
    pub(super) fn apply_kernels(&self, row: &RowView<'_>) -> Option<usize> {
        if !self.join_keys.iter().all(|filter| filter.passes(row)) {
            return None;
        }
        for (decided, condition) in self.conditions.iter().enumerate() {
            match condition.kernel.as_ref().map(|kernel| kernel.eval(row)) {
                Some(Ok(true)) => {}
                Some(Ok(false) | Err(Miss::Null)) => return None,
                Some(Err(Miss::Fallback)) | None => return Some(decided),
            }
        }
        Some(self.conditions.len())
    }

    /// Whether a row passes the conditions that follow the first `decided`.
    #[inline]
    pub(super) fn passes_rest(&self, decided: usize, row: &mut CurrentRow<'_>) -> Result<bool, Error> {
        for Condition { expr, kernel, columns } in &self.conditions[decided..] {
            let holds = match kernel.as_ref().map_or(Err(Miss::Fallback), |kernel| kernel.eval(&row.stored)) {
                Ok(holds) => holds,
                Err(Miss::Null) => false,
                Err(Miss::Fallback) => {
                    row.decode(columns)?;
                    expr.holds(&row.scope, row.values)?
                }
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
