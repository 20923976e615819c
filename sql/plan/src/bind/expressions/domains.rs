//! Binds the constraints of domains. They are checked wherever a value of a domain, or a record with a field of one, is
//! made, and for every row that is written.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::name_scope::Clause;
use crate::bind::state::ParameterDomains;
pub use crate::bind::typed_expr::Declaration;
use crate::catalog::{Object, Table};
use crate::error::{Error, SqlState};
use crate::functions::{Volatility, domain_type_of};
use crate::logical::domains::{Constraints, Domain};
use crate::logical::expression::Expr;
use crate::logical::init_plan::Timing;
use crate::logical::routine_call::Callee;
use crate::parse::type_references::by_oid;
use crate::types::Type;
use crate::value::Value;

/// The types with which a statement must be bound again, so that its parameters keep their domains.
pub(crate) fn declared_types(
    types: impl IntoIterator<Item = Option<Type>>,
    domains: &ParameterDomains,
) -> Vec<Option<Type>> {
    let declared = |(index, ty): (usize, Option<Type>)| domains.get(&index).copied().map(by_oid).or(ty);
    types.into_iter().enumerate().map(declared).collect()
}

/// The domains that have been bound for one check, by id.
type Bound = BTreeMap<u32, Arc<Domain>>;

impl Binder<'_> {
    fn bind_domain(&self, id: u32, bound: &mut Bound) -> Result<Arc<Domain>, Error> {
        if self.mode.binds_domain_check {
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
    fn tracked_constraints(
        &mut self,
        bind: impl FnOnce(&Self, &mut Bound) -> Result<Constraints, Error>,
    ) -> Result<Constraints, Error> {
        let (catalog, mut bound) = (self.catalog, Bound::new());
        let constraints = bind(self, &mut bound)?;
        self.depend_on_rows(bound.keys().flat_map(|id| catalog.domain_chain(*id)).map(|domain| domain.shape.id));
        self.dependencies.routines.extend(bound.values().flat_map(|domain| &domain.routines).cloned());
        Ok(constraints)
    }

    /// An expression that gives `value`, which has the domain's base type, or fails if that violates a constraint.
    pub(crate) fn checked_by_domain(&mut self, value: Expr, ty: &Type, id: u32) -> Result<Expr, Error> {
        let constraints = self.tracked_constraints(|binder, bound| {
            Ok(Constraints { domain: Some(binder.bind_domain(id, bound)?), ..Constraints::default() })
        })?;
        Ok(constraints.enforced(value, ty))
    }

    /// Makes the statement check a parameter against its domain first, whether or not any row needs the value.
    pub(crate) fn check_parameter(&mut self, index: usize, ty: &Type, id: u32) -> Result<(), Error> {
        self.parameter_domains.insert(index, id);
        let checked = self.checked_by_domain(Expr::Parameter(index), ty, id)?;
        if !matches!(checked, Expr::Parameter(_)) {
            self.run_first(checked, Timing::Required);
        }
        Ok(())
    }

    /// Checks the result of a routine against its domain, and against the domains of its output parameters.
    pub(crate) fn with_checked_result(
        &mut self,
        value: Expr,
        (ty, domain): (&Type, Option<u32>),
        outputs: &[Option<u32>],
        is_set: bool,
    ) -> Result<Expr, Error> {
        let constraints =
            self.tracked_constraints(|binder, bound| match ty.fields().filter(|_| outputs.len() > 1) {
                Some(fields) => {
                    binder.constraints_of_fields(fields.iter().map(|it| &it.ty).zip(outputs.iter().copied()), bound)
                }
                None => binder.constraints(ty, domain, bound),
            })?;
        Ok(constraints.enforced_on(value, &if is_set { ty.clone().array() } else { ty.clone() }, is_set))
    }

    /// Checks the fields of a new record, or of the records in a new array, against their domains.
    pub(crate) fn with_checked_fields(&mut self, value: Expr, ty: &Type) -> Result<Expr, Error> {
        if ty.element().unwrap_or(ty).fields().is_none() || matches!(value, Expr::Constant(Value::Null)) {
            return Ok(value);
        }
        Ok(self.tracked_constraints(|binder, bound| binder.constraints(ty, None, bound))?.enforced(value, ty))
    }

    /// Checks the rows of a function against the types and domains of its column definition list.
    pub(crate) fn with_checked_columns<'t>(
        &mut self,
        set: Expr,
        row: &Type,
        columns: impl Iterator<Item = (&'t Type, Option<u32>)>,
    ) -> Result<Expr, Error> {
        let constraints = self.tracked_constraints(|binder, bound| binder.constraints_of_fields(columns, bound))?;
        Ok(constraints.enforced(set, &row.clone().array()))
    }

    /// Handles the functions whose result depends on the domain of their first argument, which has the type `ty`.
    pub(crate) fn with_domain_of_argument(
        &mut self,
        name: &str,
        call: TypedExpr,
        (ty, declaration): (Type, Declaration),
    ) -> Result<TypedExpr, Error> {
        let returns_set = match (name, declaration) {
            ("pg_typeof", Declaration::Domain(id)) => {
                let Expr::Function(_, mut arguments) = call.expr else { return Ok(call) };
                arguments.push(Expr::Constant(Value::Oid(id)));
                self.dependencies.shows_catalog = true;
                return Ok(TypedExpr::new(Expr::Function(Box::new(domain_type_of(ty)), arguments), call.ty));
            }
            ("json_populate_record" | "jsonb_populate_record", _) => false,
            ("json_populate_recordset" | "jsonb_populate_recordset", _) => true,
            _ => return Ok(call),
        };
        // A stored expression must stay valid when a domain is created later.
        if declaration == Declaration::Unknown && !self.mode.binds_stored_text && self.is_base_of_domain(&ty) {
            return Err(Error::unsupported(
                format_args!("{name} with a first argument that may be of a domain over {ty}"),
                "Cast the argument to the domain or to the composite type.",
            ));
        }
        let constraints =
            self.tracked_constraints(|binder, bound| binder.constraints(&ty, declaration.domain(), bound))?;
        if !returns_set {
            return Ok(TypedExpr { declaration, ..TypedExpr::new(constraints.enforced(call.expr, &call.ty), call.ty) });
        }
        Ok(TypedExpr::new(constraints.enforced_on(call.expr, &call.ty, true), call.ty))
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
        let mut binder = self.for_table(domain, Clause::Check);
        binder.mode.binds_domain_check = true;
        binder.stored_condition(text)
    }

    /// Expressions over a whole row that fail if a column, or a field within it, violates its domain.
    pub(crate) fn domain_checks(&self, table: &Table) -> Result<Vec<(usize, Expr)>, Error> {
        let columns = table.columns.iter().map(|column| (&column.ty, column.domain));
        let checked = self.constraints_of_fields(columns, &mut Bound::new())?.fields.into_iter();
        Ok(checked.map(|(at, column)| (at, column.enforced(Expr::Column(at), &table.columns[at].ty))).collect())
    }
}
