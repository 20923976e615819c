//! Deferred constraints: which ones a transaction lets wait, and the doubts that have to be cleared before it commits.

use std::collections::{BTreeMap, BTreeSet};

use super::StatementContext;
use super::integrity::{Doubt, admit_kept};
use crate::catalog::Catalog;
use crate::context::EvalContext as _;
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::Timing;
use crate::storage::Transaction;

/// What SET CONSTRAINTS has said; `true` is DEFERRED.
#[derive(Clone, Debug, Default)]
struct Modes {
    all: Option<bool>,
    by_id: BTreeMap<u32, bool>,
}

#[derive(Debug, Default)]
pub(crate) struct Deferred {
    modes: Modes,
    /// Cleared ones stay, since going back to a savepoint may take back what cleared them.
    doubts: Vec<Doubt>,
    /// Values in them.
    kept: usize,
    /// Places in `doubts`: each is either open, or among those that were cleared, in that order.
    open: BTreeSet<usize>,
    cleared: Vec<usize>,
}

/// What a savepoint brings back.
pub(crate) struct DeferredMark {
    modes: Modes,
    doubts: usize,
    kept: usize,
    cleared: usize,
}

impl Deferred {
    pub(super) fn defers(&self, doubt: &Doubt, catalog: &Catalog) -> bool {
        let timing = doubt.constraint(catalog).map(|(_, constraint)| constraint.timing()).unwrap_or_default();
        let said = self.modes.by_id.get(&doubt.constraint).copied().or(self.modes.all);
        timing != Timing::NotDeferrable && said.unwrap_or(timing == Timing::InitiallyDeferred)
    }

    pub(super) fn keep(&mut self, doubt: Doubt) -> Result<(), Error> {
        self.kept += doubt.values.len();
        self.open.insert(self.doubts.len());
        self.doubts.push(doubt);
        admit_kept(self.kept)
    }

    /// Returns to the state at the start of a transaction. Most transactions never leave it.
    pub(crate) fn reset(&mut self) {
        let Deferred { modes: Modes { all, by_id }, doubts, kept: _, open: _, cleared: _ } = self;
        // The other fields describe `doubts`, whose memory a rollback to a savepoint keeps.
        if all.is_some() || !by_id.is_empty() || doubts.capacity() > 0 {
            *self = Deferred::default();
        }
    }

    pub(crate) fn has_doubts(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether a constraint is still to be checked.
    pub(super) fn doubts(&self, constraint: u32) -> bool {
        self.open.iter().any(|at| self.doubts[*at].constraint == constraint)
    }

    fn clear(&mut self, places: Vec<usize>) {
        self.cleared.extend(places.into_iter().filter(|at| self.open.remove(at)));
    }

    pub(crate) fn mark(&self) -> DeferredMark {
        DeferredMark {
            modes: self.modes.clone(),
            doubts: self.doubts.len(),
            kept: self.kept,
            cleared: self.cleared.len(),
        }
    }

    pub(crate) fn restore(&mut self, mark: &DeferredMark) {
        self.doubts.truncate(mark.doubts);
        self.open.extend(self.cleared.drain(mark.cleared.min(self.cleared.len())..));
        drop(self.open.split_off(&mark.doubts));
        (self.modes, self.kept) = (mark.modes.clone(), mark.kept);
    }
}

/// SET CONSTRAINTS; no names are ALL. Errors: 42704, 42809, and what does not hold of the constraints that may not wait any more.
pub(crate) async fn set_constraints(
    names: &[TableName],
    deferred: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if names.is_empty() {
        context.deferred().modes = Modes { all: Some(deferred), by_id: BTreeMap::new() };
    }
    let (catalog, path) = (&context.catalog, context.search_path()?);
    for TableName { schema, name, .. } in names {
        path.require_usage(catalog, schema.as_deref())?;
        let schemas = schema.clone().map_or_else(|| path.effective(catalog, true), |schema| vec![schema]);
        let mut found =
            schemas.iter().filter_map(|schema| Some(catalog.constraints_named(catalog.schema(schema)?.id, name)));
        let named = found.find(|named| !named.is_empty()).unwrap_or_default();
        if named.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("constraint \"{name}\" does not exist")));
        }
        if deferred && named.iter().any(|constraint| constraint.timing() == Timing::NotDeferrable) {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("constraint \"{name}\" is not deferrable")));
        }
        context.deferred().modes.by_id.extend(named.iter().map(|constraint| (constraint.id(), deferred)));
    }
    clear_doubts(false, context, transaction).await
}

/// Looks at `all` doubts, or at those that may not wait. Errors: 23503, 23505.
pub(crate) async fn clear_doubts(
    all: bool,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    // Those about one constraint together, since looking for children may take a scan.
    let mut due: BTreeMap<(u32, bool), Doubt> = BTreeMap::new();
    let mut places = Vec::new();
    {
        let deferred = context.deferred();
        for (at, doubt) in deferred.open.iter().map(|at| (*at, &deferred.doubts[*at])) {
            if !all && deferred.defers(doubt, &context.catalog) {
                continue;
            }
            places.push(at);
            let joined =
                due.entry((doubt.constraint, doubt.of_parent)).or_insert(Doubt { values: Vec::new(), ..*doubt });
            joined.values.extend_from_slice(&doubt.values);
        }
    }
    for mut doubt in due.into_values() {
        doubt.narrow(context, transaction).await?;
        doubt.refuse(false, context, transaction).await?;
    }
    context.deferred().clear(places);
    Ok(())
}
