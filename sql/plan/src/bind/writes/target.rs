//! Binds the indexes, checks and generated columns of a table that is written.

use std::sync::Arc;

use crate::bind::binder::Binder;
use crate::bind::name_scope::Clause;
use crate::cast::CastContext;
use crate::catalog::{Index, Table};
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::target::{BoundIndex, ShadowTarget, Target, codec};
use crate::parse::ddl::Indexed;
use crate::row::RowCodec;
use crate::types::Type;

impl<'a> Binder<'a> {
    /// Binds with the index's own semantics, because binding evaluates casts of constants.
    pub fn bound_index(&self, table: &Table, index: &Index) -> Result<BoundIndex, Error> {
        index.semantics.apply(|| self.bind_index(table, index))
    }

    pub(crate) fn bind_index(&self, table: &Table, index: &Index) -> Result<BoundIndex, Error> {
        let mut correction = None;
        let keys = index.keys.iter().map(|part| match &part.indexed {
            Indexed::Column(id) => Ok(Expr::Column(table.position(*id))),
            Indexed::Expression(text) => {
                let mut binder = self.for_table(table, Clause::Index);
                let key = binder.stored(text)?;
                correction = correction.or_else(|| binder.correction_since(index.semantics, &key.expr));
                // A literal such as `1e300` was a double at feature level 2, and the index keeps that key type.
                match (&key.ty, &part.ty) {
                    (Type::Numeric(_), Type::Float8) => binder.coerce(key, &part.ty, CastContext::Implicit),
                    _ => Ok(key.expr),
                }
            }
        });
        let keys = keys.collect::<Result<Vec<_>, Error>>()?;
        let predicate = index.predicate.as_ref().map(|text| {
            let mut binder = self.for_table(table, Clause::Index);
            let condition = binder.stored_condition(text)?;
            correction = correction.or_else(|| binder.correction_since(index.semantics, &condition));
            Ok::<_, Error>(condition)
        });
        let predicate = predicate.transpose()?;
        Ok(BoundIndex {
            index: index.clone(),
            keys,
            predicate,
            binder_correction: correction,
            included: (!index.include.is_empty())
                .then(|| RowCodec::new(index.include.iter().map(|id| table.layout[*id].clone()))),
        })
    }

    pub fn target(&self, table: Arc<Table>) -> Result<Arc<Target>, Error> {
        let triggers = self.bound_triggers(&table)?;
        let indexes = table.indexes.iter().map(|index| self.bound_index(&table, index)).collect::<Result<_, _>>()?;
        // A check that is not enforced is bound too, because DDL relies on that to find one that has become invalid.
        let checks = table.checks.iter().map(|check| {
            let condition = self.for_table(&table, Clause::Check).stored_condition(&check.expression)?;
            Ok::<_, Error>(if check.is_unenforced { Expr::boolean(true) } else { condition })
        });
        let mut generated = Vec::new();
        for (position, column) in table.columns.iter().enumerate() {
            if let Some(text) = column.generation() {
                generated.push((position, self.for_table(&table, Clause::Generation).stored_value(text, column)?));
            }
        }
        let shadow_target = table.shadow_table.as_ref().map(|shadow_table| {
            let mut new = shadow_table.table(&table);
            new.checks.retain(|check| check.valid);
            new.triggers.clear();
            let conversion = shadow_table.placement.is_none().then(|| {
                self.for_table(&table, Clause::Generation)
                    .stored_value(&shadow_table.using, &new.columns[shadow_table.column])
            });
            let conversion = conversion.transpose()?.map(|value| (shadow_table.column, value));
            self.target(Arc::new(new)).map(|target| ShadowTarget {
                target,
                conversion,
                semantics: shadow_table.semantics,
            })
        });
        let (checks, domain_checks) = (checks.collect::<Result<Vec<_>, _>>()?, self.domain_checks(&table)?);
        Ok(Arc::new(Target {
            must_await: checks.iter().chain(domain_checks.iter().map(|(_, check)| check)).any(Expr::must_await),
            shadow_target: shadow_target.transpose()?,
            codec: codec(&table),
            indexes,
            checks,
            domain_checks,
            generated,
            triggers,
            partition_constraint: self.partition_constraint(&table)?,
            routing: None,
            table,
        }))
    }
}
