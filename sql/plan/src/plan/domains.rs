//! The constraints of domains, which are checked by every cast to a domain and for every row that is written.

use super::binder::Binder;
use super::expression::Expr;
use super::name_scope::Clause;
use super::volatile::is_volatile;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::functions::domain_check;
use crate::value::Value;

/// The most nodes that copies of the operand may add to an expression. Nested casts multiply them.
const MAX_COPIED_NODES: usize = 20_000;

impl Binder<'_> {
    /// An expression that gives `value`, or fails if that violates a constraint of the domain.
    pub(super) fn checked_by_domain(&self, value: Expr, id: u32) -> Result<Expr, Error> {
        if self.binds_domain_check {
            return Err(Error::unsupported(
                "a cast to a domain in the constraint of a domain",
                "Cast to its base type.",
            ));
        }
        let chain: Vec<_> = self.catalog.domain_chain(id).collect();
        let Some((shape, column)) = chain.first().and_then(|it| Some((&it.shape, it.domain_value()?))) else {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {id} does not exist")));
        };
        let mut conditions = Vec::new();
        if chain.iter().any(|domain| domain.shape.columns[0].not_null) {
            conditions.push((Value::Null, Expr::IsNull { operand: Box::new(Expr::Column(0)), negated: true }));
        }
        for domain in chain.iter().rev() {
            for check in &domain.shape.checks {
                conditions.push((Value::text(&*check.name), self.domain_condition(&domain.shape, &check.expression)?));
            }
        }
        if conditions.is_empty() {
            return Ok(value);
        }
        // Each use of VALUE evaluates the operand again.
        if is_volatile(&value) {
            let hint = "Compute the value in a subquery, and cast its column.";
            return Err(Error::unsupported("a cast of a volatile expression to a domain with constraints", hint));
        }
        let (mut size, mut uses) = (0, 0);
        value.walk(&mut |_| size += 1);
        conditions.iter().for_each(|(_, it)| it.walk(&mut |part| uses += usize::from(matches!(part, Expr::Column(_)))));
        if size > 1 && size * uses > MAX_COPIED_NODES {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the operand of a cast to a domain is too large"));
        }
        let function = domain_check(column.ty.clone(), conditions.len());
        let mut arguments = vec![value.clone(), Expr::Constant(Value::Oid(shape.id))];
        for (name, mut condition) in conditions {
            condition.rewrite(&mut |part| matches!(part, Expr::Column(_)).then(|| value.clone()));
            arguments.extend([Expr::Constant(name), condition]);
        }
        Ok(Expr::Function(Box::new(function), arguments))
    }

    /// The check of a domain, over a row that has only the value.
    ///
    /// # Errors
    /// Those of binding it.
    pub fn domain_condition(&self, domain: &Table, text: &str) -> Result<Expr, Error> {
        let mut binder = self.over(domain, Clause::Check);
        binder.binds_domain_check = true;
        binder.stored_condition(text)
    }

    /// Expressions over a whole row that fail if a column violates its domain.
    pub(super) fn domain_checks(&self, table: &Table) -> Result<Vec<Expr>, Error> {
        let domains =
            table.columns.iter().enumerate().filter_map(|(position, column)| Some((position, column.domain?)));
        let mut checks = domains
            .map(|(position, domain)| self.checked_by_domain(Expr::Column(position), domain))
            .collect::<Result<Vec<_>, _>>()?;
        checks.retain(|check| !matches!(check, Expr::Column(_)));
        Ok(checks)
    }
}
