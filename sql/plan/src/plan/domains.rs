//! The constraints of domains. They are checked wherever a value of a domain, or a record with a field of one, is made,
//! and for every row that is written.
//!
//! A check is one function call that returns its argument, so the operand is evaluated once.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::binder::{Binder, Typed};
use super::expression::{Expr, Scope};
use super::init_calls::Timing;
use super::name_scope::Clause;
use super::routine_call::Callee;
use crate::cancel::check_interrupt;
use crate::catalog::{Object, Routine, Table};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::{Validator, Volatility, domain_check, domain_type_of, domain_violation};
use crate::parse::type_references::by_oid;
use crate::types::Type;
use crate::value::Value;

/// Whether PostgreSQL would give an expression a domain as its type. Here, its type is always the base type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declaration {
    /// Not known. Only casts, parameters, columns and fields of composite types keep track.
    Unknown,
    /// It is not of a domain.
    Plain,
    /// The id of its domain.
    Domain(u32),
}

impl Declaration {
    pub(super) fn of(domain: Option<u32>) -> Declaration {
        domain.map_or(Declaration::Plain, Declaration::Domain)
    }

    pub(super) fn domain(self) -> Option<u32> {
        if let Declaration::Domain(id) = self { Some(id) } else { None }
    }
}

/// The ids of the domains that parameters were declared with, by the index of the parameter.
pub(super) type ParameterDomains = BTreeMap<usize, u32>;

/// The types with which a statement must be bound again, so that its parameters keep their domains.
pub(super) fn declared_types(
    types: impl IntoIterator<Item = Option<Type>>,
    domains: &ParameterDomains,
) -> Vec<Option<Type>> {
    let declared = |(index, ty): (usize, Option<Type>)| domains.get(&index).copied().map(by_oid).or(ty);
    types.into_iter().enumerate().map(declared).collect()
}

/// The constraints of a domain and of those that it is based on.
struct Domain {
    id: u32,
    not_null: bool,
    /// Names and conditions, in the order in which they are checked.
    checks: Vec<(String, Expr)>,
    volatility: Volatility,
    /// The routines that the checks call.
    routines: Vec<Arc<Routine>>,
}

/// Plans are compared by their debug form, in which a domain may occur thousands of times.
impl fmt::Debug for Domain {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Domain({})", self.id)
    }
}

/// The constraints on a value and on its parts.
#[derive(Debug, Default)]
struct Constraints {
    domain: Option<Arc<Domain>>,
    /// The constraints of a record's fields, by position. For an array, they apply to each record in it.
    fields: Vec<(usize, Constraints)>,
}

impl Constraints {
    fn is_empty(&self) -> bool {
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
    fn enforced(self, value: Expr, ty: &Type) -> Expr {
        self.enforced_on(value, ty, false)
    }

    /// `is_set`: `value` is an array of the values to check.
    fn enforced_on(self, value: Expr, ty: &Type, is_set: bool) -> Expr {
        if self.is_empty() {
            return value;
        }
        let (volatility, must_await) = (self.volatility(), self.must_await());
        let check = DomainCheck { constraints: Arc::new(self), is_set };
        if must_await {
            return Callee::Domain(check).over(vec![value]);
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
    pub(super) fn volatility(&self) -> Volatility {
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

/// The domains that have been bound for one check, by id.
type Bound = BTreeMap<u32, Arc<Domain>>;

impl Binder<'_> {
    fn bind_domain(&self, id: u32, bound: &mut Bound) -> Result<Arc<Domain>, Error> {
        if self.binds_domain_check {
            return Err(Error::unsupported(
                "a cast to a domain in the constraint of a domain",
                "Cast to its base type.",
            ));
        }
        if let Some(known) = bound.get(&id) {
            return Ok(known.clone());
        }
        let chain: Vec<_> = self.catalog.domain_chain(id).collect();
        if chain.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {id} does not exist")));
        }
        let (mut checks, mut volatility, mut routines) = (Vec::new(), Volatility::Immutable, Vec::new());
        for domain in chain.iter().rev() {
            for check in &domain.shape.checks {
                let condition = self.domain_condition(&domain.shape, &check.expression)?;
                if condition.is_volatile() {
                    volatility = Volatility::Volatile;
                } else if !condition.is_immutable() {
                    volatility = volatility.max(Volatility::Stable);
                }
                condition.walk(&mut |part| {
                    if let Expr::Call(callee, _) = part
                        && let Callee::Routine(call) = &**callee
                    {
                        routines.push(call.routine.clone());
                    }
                });
                checks.push((check.name.clone(), condition));
            }
        }
        let not_null = chain.iter().any(|domain| domain.shape.columns[0].not_null);
        let domain = Arc::new(Domain { id, not_null, checks, volatility, routines });
        bound.insert(id, domain.clone());
        Ok(domain)
    }

    /// The constraints on a value of type `ty` that is declared with `domain`.
    fn constraints(&self, ty: &Type, domain: Option<u32>, bound: &mut Bound) -> Result<Constraints, Error> {
        let fields = self.catalog.field_domains(ty.element().unwrap_or(ty));
        let parts = self.constraints_of_fields(fields, bound)?;
        Ok(Constraints { domain: domain.map(|id| self.bind_domain(id, bound)).transpose()?, ..parts })
    }

    fn constraints_of_fields<'t>(
        &self,
        declared: impl Iterator<Item = (&'t Type, Option<u32>)>,
        bound: &mut Bound,
    ) -> Result<Constraints, Error> {
        let mut fields = Vec::new();
        for (position, (ty, domain)) in declared.enumerate() {
            let field = self.constraints(ty, domain, bound)?;
            if !field.is_empty() {
                fields.push((position, field));
            }
        }
        Ok(Constraints { domain: None, fields })
    }

    /// Binds constraints, and makes the plan rely on their domains, including those that have no constraint yet.
    fn relied_constraints(
        &mut self,
        bind: impl FnOnce(&Self, &mut Bound) -> Result<Constraints, Error>,
    ) -> Result<Constraints, Error> {
        let (catalog, mut bound) = (self.catalog, Bound::new());
        let constraints = bind(self, &mut bound)?;
        self.rely_on_rows(bound.keys().flat_map(|id| catalog.domain_chain(*id)).map(|domain| domain.shape.id));
        self.routines.extend(bound.values().flat_map(|domain| &domain.routines).cloned());
        Ok(constraints)
    }

    /// An expression that gives `value`, which has the domain's base type, or fails if that violates a constraint.
    pub(super) fn checked_by_domain(&mut self, value: Expr, ty: &Type, id: u32) -> Result<Expr, Error> {
        let constraints = self.relied_constraints(|binder, bound| {
            Ok(Constraints { domain: Some(binder.bind_domain(id, bound)?), ..Constraints::default() })
        })?;
        Ok(constraints.enforced(value, ty))
    }

    /// Makes the statement check a parameter against its domain first, whether or not any row needs the value.
    pub(super) fn check_parameter(&mut self, index: usize, ty: &Type, id: u32) -> Result<(), Error> {
        self.parameter_domains.insert(index, id);
        let checked = self.checked_by_domain(Expr::Parameter(index), ty, id)?;
        if !matches!(checked, Expr::Parameter(_)) {
            self.run_first(checked, Timing::Required);
        }
        Ok(())
    }

    /// Checks the result of a routine against its domain, and against the domains of its output parameters.
    pub(super) fn with_checked_result(
        &mut self,
        value: Expr,
        (ty, domain): (&Type, Option<u32>),
        outputs: &[Option<u32>],
        is_set: bool,
    ) -> Result<Expr, Error> {
        let constraints = self.relied_constraints(|binder, bound| match ty.fields().filter(|_| outputs.len() > 1) {
            Some(fields) => {
                binder.constraints_of_fields(fields.iter().map(|it| &it.ty).zip(outputs.iter().copied()), bound)
            }
            None => binder.constraints(ty, domain, bound),
        })?;
        Ok(constraints.enforced_on(value, &if is_set { ty.clone().array() } else { ty.clone() }, is_set))
    }

    /// Checks the fields of a new record, or of the records in a new array, against their domains.
    pub(super) fn with_checked_fields(&mut self, value: Expr, ty: &Type) -> Result<Expr, Error> {
        if ty.element().unwrap_or(ty).fields().is_none() || matches!(value, Expr::Constant(Value::Null)) {
            return Ok(value);
        }
        Ok(self.relied_constraints(|binder, bound| binder.constraints(ty, None, bound))?.enforced(value, ty))
    }

    /// Checks the rows of a function against the types and domains of its column definition list.
    pub(super) fn with_checked_columns<'t>(
        &mut self,
        set: Expr,
        row: &Type,
        columns: impl Iterator<Item = (&'t Type, Option<u32>)>,
    ) -> Result<Expr, Error> {
        let constraints = self.relied_constraints(|binder, bound| binder.constraints_of_fields(columns, bound))?;
        Ok(constraints.enforced(set, &row.clone().array()))
    }

    /// Handles the functions whose result depends on the domain of their first argument, which has the type `ty`.
    pub(super) fn with_domain_of_argument(
        &mut self,
        name: &str,
        call: Typed,
        (ty, declaration): (Type, Declaration),
    ) -> Result<Typed, Error> {
        let returns_set = match (name, declaration) {
            ("pg_typeof", Declaration::Domain(id)) => {
                let Expr::Function(_, mut arguments) = call.expr else { return Ok(call) };
                arguments.push(Expr::Constant(Value::Oid(id)));
                self.shows_catalog = true;
                return Ok(Typed::new(Expr::Function(Box::new(domain_type_of(ty)), arguments), call.ty));
            }
            ("json_populate_record" | "jsonb_populate_record", _) => false,
            ("json_populate_recordset" | "jsonb_populate_recordset", _) => true,
            _ => return Ok(call),
        };
        // A stored expression must stay valid when a domain is created later.
        if declaration == Declaration::Unknown && !self.binds_stored_text && self.is_base_of_domain(&ty) {
            return Err(Error::unsupported(
                format_args!("{name} with a first argument that may be of a domain over {ty}"),
                "Cast the argument to the domain or to the composite type.",
            ));
        }
        let constraints =
            self.relied_constraints(|binder, bound| binder.constraints(&ty, declaration.domain(), bound))?;
        if !returns_set {
            return Ok(Typed { declaration, ..Typed::new(constraints.enforced(call.expr, &call.ty), call.ty) });
        }
        Ok(Typed::new(constraints.enforced_on(call.expr, &call.ty, true), call.ty))
    }

    fn is_base_of_domain(&self, ty: &Type) -> bool {
        let Type::User(user) = ty else { return false };
        self.catalog.dependent_objects(user.oid).any(|object| {
            matches!(object, Object::Type(it) if it.domain_value().is_some_and(|value| value.ty.same_base(ty)))
        })
    }

    /// The check of a domain, over a row that has only the value.
    ///
    /// # Errors
    /// Any error from binding the check expression.
    pub fn domain_condition(&self, domain: &Table, text: &str) -> Result<Expr, Error> {
        let mut binder = self.over(domain, Clause::Check);
        binder.binds_domain_check = true;
        binder.stored_condition(text)
    }

    /// Expressions over a whole row that fail if a column, or a field within it, violates its domain.
    pub(super) fn domain_checks(&self, table: &Table) -> Result<Vec<(usize, Expr)>, Error> {
        let columns = table.columns.iter().map(|column| (&column.ty, column.domain));
        let checked = self.constraints_of_fields(columns, &mut Bound::new())?.fields.into_iter();
        Ok(checked.map(|(at, column)| (at, column.enforced(Expr::Column(at), &table.columns[at].ty))).collect())
    }
}
