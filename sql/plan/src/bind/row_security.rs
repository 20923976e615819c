//! Row-level security: which policies apply to a relation of a statement, and their bound conditions.
//!
//! The conditions that limit the visible rows belong to the table's [`BoundScan`](crate::logical::query::BoundScan),
//! not to a filter, so no rewrite rule can separate them from the table. The optimizer puts them in front of all other
//! conditions when it chooses the access path.

pub(crate) mod as_of;
pub(crate) mod definition;
pub(crate) mod writes;

use std::sync::Arc;

use super::binder::Binder;
use super::privileges::CheckedAs;
use crate::catalog::{Policy, PolicyCondition, Rights, Table, permission_denied};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::logical::conditions::{conjuncts, same};
use crate::logical::expression::Expr;
use crate::parse::ddl::PolicyCommand;
use crate::table_statistics::TableStatistics;

/// The ways in which a plan depends on row-level security.
#[derive(Clone, Default)]
pub(crate) struct PolicyUse {
    /// The session's rights, if a table of the plan has row-level security.
    rights: Option<Arc<Rights>>,
    /// Whether policies limit any table of the plan.
    pub(crate) is_applied: bool,
}

impl std::fmt::Debug for PolicyUse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "policies for {:?}", self.rights.as_ref().map(|rights| &rights.user))
    }
}

impl PolicyUse {
    /// Whether the same policies apply with these rights. Any change of a role counts, since it may own a view.
    pub(crate) fn is_valid_for(&self, now: &Rights) -> bool {
        self.rights.as_ref().is_none_or(|then| {
            (&then.user, then.is_superuser) == (&now.user, now.is_superuser) && Arc::ptr_eq(&then.roles, &now.roles)
        })
    }

    /// Whether the setting `row_security` still lets the plan run.
    pub(crate) fn is_allowed(&self, context: &dyn EvalContext) -> bool {
        !self.is_applied || !is_switched_off(context)
    }
}

fn is_switched_off(context: &dyn EvalContext) -> bool {
    context.setting("row_security").is_some_and(|value| value == "off")
}

/// Whether policies hide rows of a table from the current user. The table may be an earlier version.
pub(crate) fn hides_rows(context: &dyn EvalContext, table: &Table) -> bool {
    let present = context.catalog().and_then(|catalog| catalog.table_by_id(table.id)).map_or(table, |it| &**it);
    let hides =
        |it: &Table| it.row_security && context.rights().ok().is_none_or(|rights| it.enforces_policies(&rights));
    // A partition may be read through any of its ancestors.
    hides(present) || context.catalog().is_some_and(|catalog| catalog.ancestors_of(present).any(|it| hides(it)))
}

/// The statistics of a table, without values if it [hides rows](hides_rows): estimates would reveal them.
pub(crate) fn visible_statistics(context: &dyn EvalContext, table: &Table) -> Option<Arc<TableStatistics>> {
    let statistics = context.table_statistics(table)?;
    Some(if hides_rows(context, table) { Arc::new(statistics.without_values()) } else { statistics })
}

/// The clause of a policy to apply.
#[derive(Clone, Copy, PartialEq)]
enum PolicyClause {
    Using,
    /// WITH CHECK, or USING for a policy without one.
    Check,
}

impl PolicyClause {
    fn of(self, policy: &Policy) -> Option<&PolicyCondition> {
        policy.check.as_ref().filter(|_| self == PolicyClause::Check).or(policy.using.as_ref())
    }
}

/// A condition over whole rows, with the name of the restrictive policy that it comes from.
type Requirement<'t> = (Expr, Option<&'t str>);

/// The policies of one relation of a statement.
struct RelationPolicies<'t> {
    table: &'t Table,
    /// The role whose privileges count in subqueries.
    role: CheckedAs,
    /// The policies that name the role.
    policies: Vec<&'t Policy>,
    /// Each condition is bound once, so that its uncorrelated subqueries run once.
    bound: Vec<(&'t PolicyCondition, Expr)>,
}

impl<'t> RelationPolicies<'t> {
    /// The conditions that a row must meet for a command: any permissive policy, and then each restrictive one.
    fn requirements(
        &mut self,
        binder: &mut Binder<'_>,
        command: PolicyCommand,
        clause: PolicyClause,
    ) -> Result<Vec<Requirement<'t>>, Error> {
        let (permissive, restrictive): (Vec<_>, Vec<_>) = (self.policies.iter().copied())
            .filter(|policy| policy.command == PolicyCommand::All || policy.command == command)
            .filter_map(|policy| Some((policy, clause.of(policy)?)))
            .partition(|(policy, _)| policy.is_permissive);
        let mut alternatives = Vec::with_capacity(permissive.len());
        for (policy, condition) in permissive.into_iter().rev() {
            alternatives.push(self.condition(binder, policy, condition)?);
        }
        let any = match alternatives.len() {
            0 => return Ok(vec![(Expr::boolean(false), None)]),
            1 => alternatives.remove(0),
            _ => Expr::Or(alternatives),
        };
        let mut all = vec![(any, None)];
        for (policy, condition) in restrictive {
            all.push((self.condition(binder, policy, condition)?, Some(policy.name.as_str())));
        }
        Ok(all)
    }

    /// The conjuncts that an existing row must meet to be visible to all of `commands`.
    fn filter(&mut self, binder: &mut Binder<'_>, commands: &[PolicyCommand]) -> Result<Vec<Expr>, Error> {
        let mut filter: Vec<Expr> = Vec::new();
        for command in commands {
            for (condition, _) in self.requirements(binder, *command, PolicyClause::Using)? {
                for part in conjuncts(Some(condition)) {
                    if !same(&part, &Expr::boolean(true)) && !filter.iter().any(|known| same(known, &part)) {
                        filter.push(part);
                    }
                }
            }
        }
        Ok(filter)
    }

    fn condition(
        &mut self,
        binder: &mut Binder<'_>,
        policy: &Policy,
        condition: &'t PolicyCondition,
    ) -> Result<Expr, Error> {
        if let Some((_, bound)) = self.bound.iter().find(|(known, _)| std::ptr::eq(*known, condition)) {
            return Ok(bound.clone());
        }
        let (table, depth) = (self.table, binder.views.open.len());
        if policy.conditions().any(|it| it.has_subquery) {
            if binder.views.open.contains(&table.id) {
                let message = format!("infinite recursion detected in policy for relation \"{}\"", table.name);
                return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
            binder.count_expansion()?;
            binder.views.open.push(table.id);
        }
        // A function may read the policy's own table, which a subquery must not.
        let keeps_calls = std::mem::replace(&mut binder.views.keeps_calls, true);
        let bound = binder.stored_policy(table, condition, self.role.clone());
        binder.views.keeps_calls = keeps_calls;
        binder.views.open.truncate(depth);
        let bound = bound?;
        self.bound.push((condition, bound.clone()));
        Ok(bound)
    }
}

impl Binder<'_> {
    /// The policies for a table that is named here; `None` if they do not limit it.
    ///
    /// # Errors
    /// 42501 if they do, and `row_security` is off.
    fn relation_policies<'t>(&mut self, table: &'t Table) -> Result<Option<RelationPolicies<'t>>, Error> {
        if !table.row_security || self.mode.is_describe_only {
            return Ok(None);
        }
        let base = self.written_view(table).and_then(|view| Some(view.layers.last()?.role.clone()));
        let role = match base.unwrap_or_else(|| self.mode.checked_as.clone()) {
            CheckedAs::Caller => CheckedAs::Invoker,
            other => other,
        };
        let current = self.context.rights()?;
        self.dependencies.names.policies.rights = Some(current.clone());
        let of_owner = role.rights(&current)?;
        let rights = of_owner.as_ref().unwrap_or(&current);
        if !table.enforces_policies(rights) {
            return Ok(None);
        }
        if is_switched_off(self.context) {
            let mut error = permission_denied(format!(
                "query would be affected by row-level security policy for table \"{}\"",
                table.name
            ));
            let hint = "To disable the policy for the table's owner, use ALTER TABLE NO FORCE ROW LEVEL SECURITY.";
            error.hint = rights.owns(&table.acl).then(|| hint.to_owned());
            return Err(error);
        }
        self.dependencies.names.policies.is_applied = true;
        let policies = table.policies.iter().filter(|policy| policy.applies_to(rights)).collect();
        Ok(Some(RelationPolicies { table, role, policies, bound: Vec::new() }))
    }

    /// The conjuncts over whole rows that limit which rows of a table are visible to all of `commands`.
    pub(crate) fn policy_filter(&mut self, table: &Table, commands: &[PolicyCommand]) -> Result<Vec<Expr>, Error> {
        self.relation_policies(table)?.map_or(Ok(Vec::new()), |mut policies| policies.filter(self, commands))
    }
}
