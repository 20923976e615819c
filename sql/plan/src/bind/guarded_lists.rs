//! Keeps the subquery of `IN` or `NOT IN` from running if a condition without columns excludes all rows.
//!
//! Such a subquery is an InitPlan, which runs before the first row. It gets the other condition as a filter of its own.
//! Its result then differs only where the whole `WHERE` is not true anyway.

use super::binder::Binder;
use crate::logical::conditions::is_row_independent;
use crate::logical::expression::Expr;
use crate::logical::init_plan::BoundInitPlan;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;
use crate::response::Column;
use crate::types::Type;

/// The number of the InitPlan with whose elements `condition` compares a row.
fn compared_list(condition: &mut Expr) -> Option<&mut usize> {
    let any = match condition {
        Expr::Not(operand) => return compared_list(operand),
        Expr::Quantified(any) if any.operand.uses_columns() => any,
        _ => return None,
    };
    let array = match &mut any.array {
        Expr::Cast(cast) => &mut cast.1,
        array => array,
    };
    if let Expr::InitPlan(number) = array { Some(number) } else { None }
}

impl Binder<'_> {
    /// Guards the lists among the conjuncts of a `WHERE`. Those that become semi joins must have done so already.
    pub(crate) fn guard_lists(&mut self, conjuncts: &mut [Expr]) {
        if self.init_plans.is_empty() {
            return;
        }
        // A subquery evaluates its conditions later than the list, when a routine may have changed a setting.
        if !self.outer.is_empty() && conjuncts.iter_mut().any(|it| compared_list(it).is_some()) {
            for guard in conjuncts.iter_mut().filter(|it| is_row_independent(it) && !it.is_immutable()) {
                let output = vec![std::mem::replace(guard, Expr::InitPlan(self.init_plans.len()))];
                let one_row =
                    BoundQuery::of_source(BoundSource::OneRow, [Column::plain("?column?", Type::Bool)].into());
                self.init_plans.push(BoundInitPlan::Scalar(Box::new(BoundQuery { output, ..one_row })));
            }
        }
        let guards = Vec::from_iter(conjuncts.iter().filter(|it| is_row_independent(it)).cloned());
        for number in conjuncts.iter_mut().filter(|_| !guards.is_empty()).filter_map(compared_list) {
            match std::mem::replace(&mut self.init_plans[*number], BoundInitPlan::Unused) {
                BoundInitPlan::List(query, result) if !query.is_volatile() && !query.locks_rows() => {
                    let columns = query.columns.clone();
                    let guarded = Node::Filter { input: Box::new(query.into_node()), conditions: guards.clone() };
                    // InitPlans run in order, and the guards may read later ones.
                    *number = self.init_plans.len();
                    self.init_plans.push(BoundInitPlan::List(Box::new(BoundQuery::of_node(guarded, columns)), result));
                }
                other => self.init_plans[*number] = other,
            }
        }
    }
}
