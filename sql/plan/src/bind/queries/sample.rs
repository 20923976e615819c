//! TABLESAMPLE. The sample is a condition of the scan, so replicas apply it before rows are sent.
//!
//! Rows are not stored in pages, so SYSTEM chooses each row on its own, like BERNOULLI.

use sqlparser::ast::{self, TableSampleMethod, TableSampleModifier, TableSampleSeedModifier};

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::name_scope::Clause;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::query::BoundSource;
use crate::types::Type;

/// The method, the percentage and the seed; `None` for the syntax of another dialect.
pub(crate) fn sample_parts(sample: &ast::TableSampleKind) -> Option<(&'static str, &ast::Expr, Option<ast::Expr>)> {
    let ast::TableSampleKind::AfterTableAlias(sample) = sample else { return None };
    let method = match sample.name? {
        TableSampleMethod::Bernoulli => "bernoulli",
        TableSampleMethod::System => "system",
        _ => return None,
    };
    let quantity = sample.quantity.as_ref().filter(|it| it.parenthesized && it.unit.is_none())?;
    let is_standard = (sample.modifier == TableSampleModifier::TableSample && sample.offset.is_none())
        && sample.seed.iter().all(|seed| seed.modifier == TableSampleSeedModifier::Repeatable);
    let seed = sample.seed.as_ref().map(|seed| ast::Expr::Value(seed.value.clone()));
    is_standard.then_some((method, &quantity.value, seed))
}

impl Binder<'_> {
    /// Restricts the scan of a table to a sample.
    pub(super) fn apply_sample(
        &mut self,
        source: &mut BoundSource,
        sample: &ast::TableSampleKind,
    ) -> Result<(), Error> {
        self.require_level_to_store(feature_level::MORE_CLAUSES, "TABLESAMPLE")?;
        let Some((_, percentage, seed)) = sample_parts(sample) else {
            let hint = "Write TABLESAMPLE BERNOULLI (percentage) [REPEATABLE (seed)], or SYSTEM in place of BERNOULLI.";
            return Err(Error::unsupported("this form of TABLESAMPLE", hint));
        };
        let scan = match source {
            BoundSource::Table(scan) if scan.table.view.as_ref().is_none_or(|view| view.is_materialized) => scan,
            _ => {
                let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        };
        let mut arguments = vec![self.sample_argument(percentage)?];
        if let Some(seed) = seed {
            arguments.push(self.sample_argument(&seed)?);
            let table = &scan.table;
            let is_hashed = |column: &crate::catalog::Column| {
                table.primary_key.as_ref().is_none_or(|key| key.columns.contains(&column.id))
            };
            // A function takes at most 100 arguments, and a variadic parameter at least one.
            let hashed = Vec::from_iter((0..table.columns.len()).filter(|at| is_hashed(&table.columns[*at])).take(90));
            // Samples with many seeds would reveal the values.
            self.require_column_privilege(table, crate::parse::privileges::Privileges::SELECT, &hashed);
            let values = hashed.iter().map(|at| TypedExpr::new(Expr::Column(*at), table.columns[*at].ty.clone()));
            arguments.extend(values.chain([TypedExpr::new(Expr::boolean(true), Type::Bool)]));
        }
        scan.policies.push(self.call("quorate_in_sample", arguments)?.expr);
        Ok(())
    }

    fn sample_argument(&mut self, written: &ast::Expr) -> Result<TypedExpr, Error> {
        let value = self.in_scope(Clause::From.with_relations(0..0), |binder| binder.expression(written))?;
        let expr = self.coerce(value, &Type::Float8, CastContext::Assignment)?;
        let mut is_correlated = false;
        expr.walk(&mut |part| is_correlated |= matches!(part, Expr::Outer { .. } | Expr::Element(_)));
        if is_correlated || expr.is_relational() || expr.is_volatile() {
            let hint = "Use a constant or a parameter.";
            return Err(Error::unsupported("an argument of TABLESAMPLE that varies within a statement", hint));
        }
        Ok(TypedExpr::new(expr, Type::Float8))
    }
}
