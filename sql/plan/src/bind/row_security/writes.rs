//! The policies of a table that is written.
//!
//! UPDATE and DELETE pass over the existing rows that they may not change. For ON CONFLICT and MERGE such a row is an
//! error. A statement that reads columns of its target must also satisfy the SELECT policies, for old and new rows.

use super::{PolicyClause, RelationPolicies, Requirement};
use crate::bind::binder::Binder;
use crate::catalog::{Table, permission_denied};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::{Body, FunctionSig, Volatility};
use crate::logical::conditions::same;
use crate::logical::expression::Expr;
use crate::logical::statement::{BoundCheck, BoundUpsert, CheckStage, RowAction};
use crate::parse::ddl::PolicyCommand::{self, Delete, Insert, Select, Update};
use crate::types::Type;
use crate::value::Value;

/// The policies of UPDATE, DELETE or MERGE.
#[derive(Default)]
pub(crate) struct WritePolicies {
    /// The conjuncts that limit the existing rows.
    pub filter: Vec<Expr>,
    /// The conditions for new rows.
    pub checks: Vec<BoundCheck>,
    /// For MERGE: expressions over the target row that are true, or fail if the action is not allowed.
    pub guards: Vec<(RowAction, Expr)>,
}

fn violation(row: &str, policy: Option<&str>, clause: &str, table: &Table) -> String {
    let name = policy.map(|name| format!(" \"{name}\"")).unwrap_or_default();
    format!("{row} row violates row-level security policy{name}{clause} for table \"{}\"", table.name)
}

/// From a condition and a message to true, or to that error.
fn require(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    match arguments[0] {
        Value::Bool(true) => Ok(Value::Bool(true)),
        _ => Err(permission_denied(arguments[1].as_str().unwrap_or_default())),
    }
}

impl<'t> RelationPolicies<'t> {
    /// The requirements of a command, followed by those of SELECT if the statement `reads` the table's columns.
    fn with_select(
        &mut self,
        binder: &mut Binder<'_>,
        (command, clause): (PolicyCommand, PolicyClause),
        reads: bool,
    ) -> Result<Vec<Requirement<'t>>, Error> {
        let mut all = self.requirements(binder, command, clause)?;
        if reads {
            for requirement in self.requirements(binder, Select, PolicyClause::Using)? {
                if !all.iter().any(|(known, _)| same(known, &requirement.0)) {
                    all.push(requirement);
                }
            }
        }
        Ok(all)
    }

    /// The checks of the rows that INSERT or UPDATE produces.
    fn checks(
        &mut self,
        binder: &mut Binder<'_>,
        command: PolicyCommand,
        reads: bool,
    ) -> Result<Vec<BoundCheck>, Error> {
        let stage = if command == Insert { CheckStage::BeforeInsert } else { CheckStage::BeforeUpdate };
        let all = self.with_select(binder, (command, PolicyClause::Check), reads)?;
        let check = |(condition, policy)| {
            let error = permission_denied(violation("new", policy, "", self.table));
            BoundCheck { condition, error, shows_row: false, stage }
        };
        Ok(all.into_iter().map(check).collect())
    }

    /// An expression that is true if `command` may change an existing row, and fails otherwise.
    fn guard(
        &mut self,
        binder: &mut Binder<'_>,
        command: PolicyCommand,
        reads: bool,
        row: &str,
    ) -> Result<Expr, Error> {
        let all = self.with_select(binder, (command, PolicyClause::Using), reads)?;
        let required = |(condition, policy)| {
            let function =
                FunctionSig::new("require_policy", vec![Type::Bool, Type::Text], Type::Bool, Body::Code(require));
            // Volatile, so that it is not evaluated early where its condition is a constant.
            let function = FunctionSig { strict: false, volatility: Volatility::Volatile, ..function };
            let message = Value::text(violation(row, policy, " (USING expression)", self.table));
            Expr::Function(Box::new(function), vec![condition, Expr::Constant(message)])
        };
        Ok(Expr::And(all.into_iter().map(required).collect()))
    }
}

impl Binder<'_> {
    /// Whether the UPDATE, DELETE or MERGE of the current level names a column of its target.
    fn reads_target(&self) -> bool {
        self.level.relations[0].referenced.as_ref().is_some_and(|named| !named.positions().is_empty())
    }

    /// The checks of an INSERT, whose ON CONFLICT and RETURNING clauses have added the needs from `first_privilege` on.
    /// Makes DO UPDATE fail for a row that it may not change.
    pub(crate) fn insert_policies(
        &mut self,
        table: &Table,
        upsert: Option<&mut BoundUpsert>,
        first_privilege: usize,
    ) -> Result<Vec<BoundCheck>, Error> {
        let Some(mut policies) = self.relation_policies(table)? else { return Ok(Vec::new()) };
        let reads = self.dependencies.required_privileges[first_privilege..]
            .iter()
            .any(|privilege| privilege.names_target_columns());
        let mut checks = policies.checks(self, Insert, reads)?;
        if let Some(upsert) = upsert.filter(|upsert| upsert.new_row.is_some()) {
            let guard = policies.guard(self, Update, reads, "new")?;
            upsert.filter = Some(match upsert.filter.take() {
                None => guard,
                Some(filter) => {
                    let branch = if filter.is_leakproof() { (filter, guard) } else { (guard, filter) };
                    Expr::Case { branches: vec![branch], otherwise: Box::new(Expr::boolean(false)) }
                }
            });
            checks.extend(policies.checks(self, Update, reads)?);
        }
        Ok(checks)
    }

    /// The policies of an UPDATE or DELETE whose clauses are all bound.
    pub(crate) fn change_policies(&mut self, table: &Table, is_update: bool) -> Result<WritePolicies, Error> {
        let Some(mut policies) = self.relation_policies(table)? else { return Ok(WritePolicies::default()) };
        let (command, reads) = (if is_update { Update } else { Delete }, self.reads_target());
        let filter = policies.filter(self, &[command, Select][..=usize::from(reads)])?;
        let checks = if is_update { policies.checks(self, Update, reads)? } else { Vec::new() };
        Ok(WritePolicies { filter, checks, guards: Vec::new() })
    }

    /// The policies of a MERGE whose clauses are all bound.
    pub(crate) fn merge_policies(
        &mut self,
        table: &Table,
        actions: &[RowAction],
        returns: bool,
    ) -> Result<WritePolicies, Error> {
        let mut all = WritePolicies::default();
        let Some(mut policies) = self.relation_policies(table)? else { return Ok(all) };
        let reads = self.reads_target();
        if reads {
            all.filter = policies.filter(self, &[Select])?;
        }
        if actions.contains(&RowAction::Update) {
            all.guards.push((RowAction::Update, policies.guard(self, Update, false, "target")?));
            all.checks = policies.checks(self, Update, reads)?;
        }
        if actions.contains(&RowAction::Delete) {
            all.guards.push((RowAction::Delete, policies.guard(self, Delete, false, "target")?));
        }
        if actions.contains(&RowAction::Insert) {
            all.checks.extend(policies.checks(self, Insert, reads && returns)?);
        }
        Ok(all)
    }

    /// 0A000 if policies limit the table of a COPY FROM. A missing privilege is reported first.
    pub(crate) fn refuse_copy_with_policies(&mut self, table: &Table) -> Result<(), Error> {
        let Some(found) = self.relation_policies(table).transpose() else { return Ok(()) };
        let rights = self.context.rights()?;
        self.dependencies
            .required_privileges
            .iter()
            .try_for_each(|privilege| privilege.check(&rights, self.catalog))?;
        found?;
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "COPY FROM not supported with row-level security")
            .with_hint("Use INSERT statements instead."))
    }
}
