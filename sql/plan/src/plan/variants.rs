//! Chooses the plan for the parameter values of one execution.
//!
//! A statement's generic plan serves all values for which its assumptions hold. Other values get a *variant*: a plan
//! that was optimized for them, and that serves all similar values too. The variants belong to the generic plan, and
//! are dropped with it.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_budget::RetainedMemory;

use super::Plan;
use crate::context::EvalContext;
use crate::error::Error;
use crate::logical::assumptions::TOLERANCE;
use crate::logical::expression::Scope;
use crate::settings::PlanCacheMode;
use crate::value::Value;

/// The maximum number of variants of one statement.
const VARIANTS_MAX: usize = 16;

/// The parameter values that a plan is made for.
#[derive(Clone, Copy, Debug, Default)]
pub enum PlanFor<'a> {
    /// All values: the generic plan.
    #[default]
    AnyValues,
    /// These values, and all that the optimizer cannot tell from them.
    ValuesLike(&'a [Value]),
    /// Only these values. The plan must not be cached.
    OnlyValues(&'a [Value]),
}

/// The variants of a generic plan, the most recently used first.
#[derive(Debug, Default)]
pub(crate) struct Variants(Mutex<Vec<(Arc<Plan>, RetainedMemory)>>);

impl Plan {
    /// Whether [`Plan::for_values`] may choose another plan than this generic one.
    pub fn depends_on_values(&self, mode: PlanCacheMode) -> bool {
        match mode {
            PlanCacheMode::Auto => !self.assumptions.is_empty(),
            PlanCacheMode::ForceGeneric => false,
            PlanCacheMode::ForceCustom => !self.parameters.is_empty(),
        }
    }

    /// The plan to run instead of this generic one. `is_current` tells whether a plan of the statement is still valid,
    /// and `make` plans the statement again.
    ///
    /// # Errors
    /// Those of `make`.
    pub fn for_values(
        self: Arc<Plan>,
        values: &[Value],
        mode: PlanCacheMode,
        context: &dyn EvalContext,
        is_current: &dyn Fn(&Plan) -> bool,
        make: &dyn Fn(PlanFor<'_>) -> Result<Plan, Error>,
    ) -> Result<Arc<Plan>, Error> {
        // The caller reports missing values.
        if !self.depends_on_values(mode) || values.len() < self.parameters.len() {
            return Ok(self);
        }
        if mode == PlanCacheMode::ForceCustom {
            return make(PlanFor::OnlyValues(values)).map(Arc::new);
        }
        if let Some(plan) = self.cached_for(&Scope { parameters: values, ..Scope::of(context) }, is_current) {
            return Ok(plan);
        }
        let (variant, memory) = RetainedMemory::of(|| make(PlanFor::ValuesLike(values)).map(Arc::new));
        let variant = variant?;
        let is_memory_short = quorate_budget::is_memory_short();
        let mut variants = self.variants.0.lock();
        variants.truncate(if is_memory_short { 0 } else { VARIANTS_MAX - 1 });
        variants.insert(0, (variant.clone(), memory));
        Ok(variant)
    }

    /// A variant whose assumptions hold in `scope`, or else this plan if its own do.
    fn cached_for(self: &Arc<Plan>, scope: &Scope<'_>, is_current: &dyn Fn(&Plan) -> bool) -> Option<Arc<Plan>> {
        let mut variants = self.variants.0.lock();
        // Many conditions give more combinations than can be kept. Coarser estimates then cost less than planning.
        let tolerance = if variants.len() < VARIANTS_MAX { TOLERANCE } else { TOLERANCE * TOLERANCE };
        let fits = |plan: &Plan| plan.assumptions.iter().all(|assumption| assumption.holds(scope, tolerance));
        if let Some(at) = variants.iter().position(|(variant, _)| fits(variant)) {
            if is_current(&variants[at].0) {
                variants[..=at].rotate_right(1);
                return Some(variants[0].0.clone());
            }
            variants.remove(at);
        }
        fits(self).then(|| self.clone())
    }
}
