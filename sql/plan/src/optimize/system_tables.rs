//! Row estimates and costs of system tables, built whole or through a [`SystemLookup`].

use super::Optimizer;
use super::build::{PhysicalPlan, ROW};
use super::rel::Id;
use super::selectivity::{Distribution, Estimator};
use crate::logical::expression::Expr;
use crate::physical::estimate::Estimate;
use crate::physical::select::{SelectPlan, Source};
use crate::physical::system_lookup::SystemLookup;
use crate::virtual_tables::{Growth, Key, VirtualTable};

/// The costs of building one row, and of finding the objects for one value.
const BUILD: f64 = 2.0;
const SEEK: f64 = 5.0;
/// Plans are made for at least this many objects, because a cached plan stays in use while the catalog grows.
const OBJECTS_MIN: f64 = 1000.0;
/// The rows of a table that does not grow with the catalog.
const FIXED_ROWS: f64 = 100.0;
/// The distinct values of a column that is not a lookup column: mostly kinds, flags and column numbers.
const OTHER_DISTINCT: f64 = 10.0;

/// The lookup of a plan that reads a system table.
pub(super) fn lookup_of(plan: &SelectPlan) -> Option<SystemLookup<'_>> {
    let Source::Virtual(table, wanted) = &plan.source else { return None };
    SystemLookup::of(*table, wanted, plan.filter.as_ref()?)
}

impl Optimizer<'_, '_> {
    fn objects(&self) -> f64 {
        (self.binder.catalog.object_count() as f64).max(OBJECTS_MIN)
    }

    fn schemas(&self) -> f64 {
        self.binder.catalog.schema_count().max(1) as f64
    }

    fn system_rows(&self, table: VirtualTable) -> f64 {
        match table.growth() {
            _ if table.is_empty() => 1.0,
            Growth::Fixed => FIXED_ROWS,
            Growth::PerSchema => self.schemas() + crate::catalog::SYSTEM_SCHEMAS.len() as f64,
            Growth::PerObject(rows) => self.objects() * f64::from(rows),
        }
    }

    /// The distinct values of a column, by its position in the table.
    fn system_distinct(&self, table: VirtualTable, column: usize) -> f64 {
        match (table.growth(), table.key(column)) {
            (Growth::PerObject(_), None) => OTHER_DISTINCT,
            (_, Some(Key::SchemaOid | Key::SchemaName)) => self.schemas(),
            (_, Some(Key::OwnerOid | Key::OwnerName | Key::ReferencedOid | Key::ReferencedName)) => self.objects(),
            _ => self.system_rows(table),
        }
    }

    /// Sets the distributions of `ids`, which are the `wanted` columns of a table.
    pub(super) fn describe_system_columns(&mut self, table: VirtualTable, wanted: &[usize], ids: &[Id]) {
        for (column, id) in wanted.iter().zip(ids) {
            self.columns[*id].distribution = Distribution::with_distinct(self.system_distinct(table, *column));
        }
    }

    /// The estimate of a system table after a filter over its `wanted` columns.
    pub(super) fn system_estimate(&self, table: VirtualTable, wanted: &[usize], filter: Option<&Expr>) -> Estimate {
        if table.is_empty() {
            return Estimate { rows: 1.0, startup: 0.0, total: ROW };
        }
        let all = self.system_rows(table);
        let conditions = match filter {
            Some(Expr::And(parts)) => &parts[..],
            other => other.map_or(&[][..], std::slice::from_ref),
        };
        let column = |ordinal: usize| Distribution::with_distinct(self.system_distinct(table, wanted[ordinal]));
        let estimator = Estimator { context: self.binder.context, column: &column };
        let fraction =
            |lookup: &SystemLookup<'_>| lookup.total(&|column, _| 1.0 / self.system_distinct(table, column)).min(1.0);
        // Conditions on lookup columns usually name the same object, so only the most selective one counts.
        let (mut by_lookup, mut others) = (1.0f64, 1.0);
        for condition in conditions {
            match SystemLookup::of(table, wanted, condition) {
                Some(lookup) => by_lookup = by_lookup.min(fraction(&lookup)),
                None => others *= estimator.all(std::slice::from_ref(condition)),
            }
        }
        let cost = match filter.and_then(|filter| SystemLookup::of(table, wanted, filter)) {
            Some(lookup) => {
                let seeks = lookup.total(&|_, _| 1.0);
                // A lookup builds all rows of the objects that it finds.
                let least = if let Growth::PerObject(rows) = table.growth() { seeks * f64::from(rows) } else { 0.0 };
                seeks * SEEK + (all * fraction(&lookup)).max(least) * BUILD
            }
            None => all * BUILD,
        };
        // All rows are built before the first is returned.
        Estimate { rows: all * by_lookup * others, startup: cost, total: cost }
    }

    /// Corrects the estimate of a filtered leaf, if that is a system table.
    pub(super) fn with_system_estimate(&self, mut leaf: PhysicalPlan) -> PhysicalPlan {
        if let Source::Virtual(table, wanted) = &leaf.plan.source {
            let estimate = self.system_estimate(*table, wanted, leaf.plan.filter.as_ref());
            (leaf.plan.estimates.source, leaf.plan.estimates.result) = (estimate, estimate);
        }
        leaf
    }
}
