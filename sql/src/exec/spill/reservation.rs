//! Decides when an operator has to spill.
//!
//! An operator may use up to its work memory. A hash table may also borrow from the memory that the instance's queries
//! share, because spilling is more expensive for a hash table than for a sort. Both hash tables and sorts spill earlier
//! if the session comes close to its own limit, so a plan with many operators does not fail.

use std::sync::Arc;

use super::SpoolSpace;
use crate::scratch::{MemoryLoan, Scratch};

/// Memory is granted in steps of this size. The first step is granted even if memory is scarce.
const STEP_BYTES: usize = 256 << 10;

/// The limits and the temporary space of the plan that an operator belongs to.
pub(crate) trait SpillContext {
    /// Whether the plan may spill at all.
    fn may_spill(&self) -> bool;
    /// The bytes that an operator may hold before it spills, unless it can borrow more.
    fn spill_threshold(&self) -> usize;
    /// Whether the session has set its work memory, which rules out borrowing.
    fn has_fixed_work_memory(&self) -> bool;
    fn scratch(&self) -> &Arc<Scratch>;
    fn spool_space(&self) -> &Arc<SpoolSpace>;
}

/// The limits and the temporary space of work that belongs to no plan.
pub(crate) struct StatementSpace {
    scratch: Arc<Scratch>,
    spools: Arc<SpoolSpace>,
    work_memory: usize,
}

impl StatementSpace {
    pub(crate) fn new(scratch: Arc<Scratch>, work_memory: usize) -> StatementSpace {
        StatementSpace { spools: SpoolSpace::new(scratch.clone(), work_memory), scratch, work_memory }
    }

    /// The limits and the space of a plan, for work that cannot borrow them.
    pub(crate) fn like(plan: &impl SpillContext) -> StatementSpace {
        let (scratch, spools) = (plan.scratch().clone(), plan.spool_space().clone());
        StatementSpace { scratch, spools, work_memory: plan.spill_threshold() }
    }
}

impl SpillContext for StatementSpace {
    fn may_spill(&self) -> bool {
        true
    }

    fn spill_threshold(&self) -> usize {
        self.work_memory
    }

    fn has_fixed_work_memory(&self) -> bool {
        false
    }

    fn scratch(&self) -> &Arc<Scratch> {
        &self.scratch
    }

    fn spool_space(&self) -> &Arc<SpoolSpace> {
        &self.spools
    }
}

/// The memory of one operator.
pub(crate) struct Reservation {
    granted: usize,
    /// The number of reservations that share the operator's work memory equally.
    parts: usize,
    may_borrow: bool,
    loan: Option<MemoryLoan>,
}

impl Reservation {
    pub(crate) fn for_hash_table() -> Reservation {
        Reservation { granted: 0, parts: 1, may_borrow: true, loan: None }
    }

    /// A reservation for one of `parts` sorts that share an operator's work memory.
    pub(super) fn for_sort(parts: usize) -> Reservation {
        Reservation { granted: 0, parts, may_borrow: false, loan: None }
    }

    /// Whether the operator may hold this many bytes in total.
    #[inline]
    pub(crate) fn fits(&mut self, held: usize, context: &impl SpillContext) -> bool {
        held <= self.granted || self.grow(held, context)
    }

    fn grow(&mut self, held: usize, context: &impl SpillContext) -> bool {
        let (scratch, wanted) = (context.scratch(), held.next_multiple_of(STEP_BYTES));
        if !context.may_spill() || !scratch.has_disk() {
            self.granted = wanted;
            return true;
        }
        // Growing a hash table, or sorting, briefly needs extra memory in proportion to `held`.
        if held > STEP_BYTES && quorate_budget::admit(held / 2).is_err() {
            self.granted = STEP_BYTES.min(self.granted);
            return false;
        }
        let share = context.spill_threshold() / self.parts;
        if held <= share {
            self.granted = wanted.min(share);
            return true;
        }
        let is_lent = self.may_borrow
            && !context.has_fixed_work_memory()
            && self.loan.get_or_insert_with(|| MemoryLoan::new(scratch.clone())).grow_to(wanted - share);
        if is_lent {
            self.granted = wanted;
        }
        is_lent
    }
}
