//! The bound constraints of domains.
//!
//! A check is one function call that returns its argument, so the operand is evaluated once.

use std::fmt;
use std::sync::Arc;

use super::expression::{Expr, Scope};
use super::routine_call::Callee;
use crate::cancel::check_interrupt;
use crate::catalog::Routine;
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::{Validator, Volatility, domain_check, domain_violation};
use crate::types::Type;
use crate::value::Value;

/// The constraints of a domain and of those that it is based on.
pub(crate) struct Domain {
    pub(crate) id: u32,
    pub(crate) not_null: bool,
    /// Names and conditions, in the order in which they are checked.
    pub(crate) checks: Vec<(String, Expr)>,
    pub(crate) volatility: Volatility,
    /// The routines that the checks call.
    pub(crate) routines: Vec<Arc<Routine>>,
}

/// Plans are compared by their debug form, in which a domain may occur thousands of times.
impl fmt::Debug for Domain {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Domain({})", self.id)
    }
}

/// The constraints on a value and on its parts.
#[derive(Debug, Default)]
pub(crate) struct Constraints {
    pub(crate) domain: Option<Arc<Domain>>,
    /// The constraints of a record's fields, by position. For an array, they apply to each record in it.
    pub(crate) fields: Vec<(usize, Constraints)>,
}

impl Constraints {
    pub(crate) fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.domain.as_ref().is_none_or(|it| !it.not_null && it.checks.is_empty())
    }

    fn volatility(&self) -> Volatility {
        let own = self.domain.as_ref().map_or(Volatility::Immutable, |domain| domain.volatility);
        self.fields.iter().map(|(_, field)| field.volatility()).fold(own, Volatility::max)
    }

    fn validate_fields(&self, context: &dyn EvalContext, value: &Value) -> Result<(), Error> {
        match value {
            _ if self.fields.is_empty() => Ok(()),
            Value::Array(array) => array.values().iter().try_for_each(|element| {
                check_interrupt()?;
                self.validate_fields(context, element)
            }),
            Value::Record(record) => self.fields.iter().try_for_each(|(position, field)| {
                field.validate(context, record.values().get(*position).unwrap_or(&Value::Null))
            }),
            _ => Ok(()),
        }
    }

    /// An expression that gives `value`, or fails if that violates a constraint.
    pub(crate) fn enforced(self, value: Expr, ty: &Type) -> Expr {
        self.enforced_on(value, ty, false)
    }

    /// `is_set`: `value` is an array of the values to check.
    pub(crate) fn enforced_on(self, value: Expr, ty: &Type, is_set: bool) -> Expr {
        if self.is_empty() {
            return value;
        }
        let (volatility, must_await) = (self.volatility(), self.must_await());
        let check = DomainCheck { constraints: Arc::new(self), is_set };
        if must_await {
            return Callee::Domain(check).call_with(vec![value]);
        }
        Expr::Function(Box::new(domain_check(ty.clone(), volatility, Arc::new(check))), vec![value])
    }

    fn must_await(&self) -> bool {
        self.domain.as_ref().is_some_and(|domain| domain.checks.iter().any(|(_, check)| check.must_await()))
            || self.fields.iter().any(|(_, field)| field.must_await())
    }

    /// Lists what `validate` would check, in the same order.
    fn list<'a>(&'a self, value: &'a Value, conditions: &mut Vec<DomainCondition<'a>>) {
        let records = if let Value::Array(array) = value { array.values() } else { std::slice::from_ref(value) };
        for record in records.iter().filter_map(|it| if let Value::Record(record) = it { Some(record) } else { None }) {
            for (position, field) in &self.fields {
                field.list(record.values().get(*position).unwrap_or(&Value::Null), conditions);
            }
        }
        if let Some(domain) = &self.domain {
            let checks = domain.not_null.then_some(None).into_iter().chain(domain.checks.iter().map(Some));
            conditions.extend(checks.map(|check| DomainCondition { domain: domain.id, check, value }));
        }
    }
}

impl Validator for Constraints {
    fn validate(&self, context: &dyn EvalContext, value: &Value) -> Result<(), Error> {
        self.validate_fields(context, value)?;
        let Some(domain) = &self.domain else { return Ok(()) };
        if domain.not_null && value.is_null() {
            return Err(domain_violation(context, domain.id, None));
        }
        for (name, condition) in &domain.checks {
            if condition.value(&Scope::of(context), std::slice::from_ref(value))?.as_bool()? == Some(false) {
                return Err(domain_violation(context, domain.id, Some(name)));
            }
        }
        Ok(())
    }
}

/// Applies constraints to a value, or to each row of a set.
#[derive(Clone, Debug)]
pub struct DomainCheck {
    constraints: Arc<Constraints>,
    is_set: bool,
}

/// One constraint of a domain, and the value that must satisfy it.
pub struct DomainCondition<'a> {
    /// The id of the domain.
    pub domain: u32,
    /// The name of a check, and its condition over a row that has only the value. `None` for NOT NULL.
    pub check: Option<&'a (String, Expr)>,
    pub value: &'a Value,
}

impl DomainCheck {
    pub(crate) fn volatility(&self) -> Volatility {
        self.constraints.volatility()
    }

    fn rows<'a>(&self, value: &'a Value) -> &'a [Value] {
        match value {
            _ if !self.is_set => std::slice::from_ref(value),
            Value::Array(rows) => rows.values(),
            _ => &[],
        }
    }

    /// The constraints to check for `value`, in order.
    pub fn conditions<'a>(&'a self, value: &'a Value) -> Vec<DomainCondition<'a>> {
        let mut conditions = Vec::new();
        self.rows(value).iter().for_each(|row| self.constraints.list(row, &mut conditions));
        conditions
    }
}

impl Validator for DomainCheck {
    fn validate(&self, context: &dyn EvalContext, value: &Value) -> Result<(), Error> {
        let mut rows = self.rows(value).iter();
        rows.try_for_each(|row| check_interrupt().and_then(|()| self.constraints.validate(context, row)))
    }
}
