//! Locks the rows of pipelined statements together, before the first of them runs.
//!
//! Statements qualify only if they are consecutive, and each locks one row by primary key and can wait for nothing
//! else. Whenever the transaction waits for a lock, it then holds only locks that it would also hold without
//! pipelining. After an error, only the end of the transaction releases the locks of statements that never ran. A block
//! with savepoints can survive an error, so it locks nothing in advance.

use std::sync::Arc;

use bytes::Bytes;

use super::parameters::decoded;
use super::prepared::Prepared;
use super::{Execution, Session};
use crate::catalog::{Role, Table};
use crate::context::SessionInfo as _;
use crate::error::Error;
use crate::exec::statement::authorize;
use crate::exec::{Run, StatementContext};
use crate::key;
use crate::logical::conditions::KeyValues;
use crate::logical::expression::{Expr, Scope};
use crate::logical::target::{BoundIndex, Target};
use crate::physical::access::Path;
use crate::physical::statement::{Body, ChangePlan, InsertPlan, InsertSource};
use crate::plan::Plan;
use crate::storage::{Isolation, Placement, RowLock, Transaction};
use crate::value::Value;

/// A statement that the client has already sent, with its parameters.
pub type PipelinedStatement = (Arc<Prepared>, Vec<Value>);

impl Session {
    /// [`Session::execute`], when the client has already sent the `following` statements.
    ///
    /// # Errors
    /// The errors of executing `statement`, as with [`Session::execute`].
    pub async fn execute_pipelined(
        &mut self,
        statement: &Arc<Prepared>,
        parameters: Vec<Value>,
        then_sync: bool,
        following: Vec<PipelinedStatement>,
    ) -> Result<Execution, Error> {
        self.pipelined = self.savepoints.is_empty().then(|| following.into());
        let execution = self.execute(statement, parameters, then_sync).await;
        self.pipelined = None;
        execution
    }
}

impl Prepared {
    /// Whether the statement locks a single row that can be locked in advance, according to its last plan.
    pub fn locks_one_row(&self) -> bool {
        self.compiled
            .as_ref()
            .and_then(|compiled| compiled.last_plan())
            .is_some_and(|plan| single_locked_row(&plan).is_some())
    }
}

/// Locks the rows of the running statement and of the `following` ones, up to the first that does not qualify.
pub(super) async fn lock_ahead(
    run: &Run,
    following: &[PipelinedStatement],
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let context = &run.context;
    let Some(first) =
        locked_key(&run.plan, &run.parameters, context).filter(|_| !transaction.table_locks().involves_ddl())
    else {
        return Ok(());
    };
    let (mut keys, rights, path) = (vec![first], context.rights()?, context.search_path()?);
    let is_delete = |plan: &Plan| matches!(&plan.body, Body::Change(change) if !change.is_update());
    let mut deletes = is_delete(&run.plan);
    for (statement, parameters) in following {
        let plan = statement.compiled.as_ref().and_then(|compiled| compiled.valid_plan(&context.catalog, &path));
        // Errors are left for the statement itself to report.
        if let Some(plan) = plan
            && authorize(&plan, &rights, false, context).await.is_ok()
            && let Ok(parameters) = decoded(parameters, &plan.parameters, &context.format)
            && let Some(key) = locked_key(&plan, &parameters, context)
        {
            keys.push(key);
            deletes |= is_delete(&plan);
        } else {
            break;
        }
    }
    transaction.row_locks().lock_ahead(&keys, RowLock::for_change(deletes).strength).await
}

/// The only key that a statement locks, if it is known before the statement runs.
fn locked_key(plan: &Plan, parameters: &[Value], context: &StatementContext) -> Option<(Placement, Bytes)> {
    let is_serializable = context.settings.isolation() == Isolation::Serializable;
    // A serializable INSERT takes no lock.
    let (table, columns) =
        single_locked_row(plan).filter(|_| !(is_serializable && matches!(plan.body, Body::Insert(_))))?;
    let scope = Scope { parameters, ..Scope::of(context) };
    let value = |column: &&Expr| column.eval(&scope, &[]).ok().filter(|value| !value.is_null());
    let values = columns.iter().map(value).collect::<Option<Vec<Value>>>()?;
    let key = key::encode_key(table.storage_id, values.iter()).ok()?;
    key::check_length(key.len(), format_args!("a primary key")).ok()?;
    Some((Placement::of_key(table, &key).ok()?, key))
}

/// The table and the primary key of the row, if the statement locks one row and nothing else.
fn single_locked_row(plan: &Plan) -> Option<(&Table, Vec<&Expr>)> {
    let is_plain = plan.effects.is_plain_change() && !plan.effects.calls_routines;
    if !is_plain || !plan.init_plans.is_empty() || plan.analyze.is_some() {
        return None;
    }
    let (target, key) = match &plan.body {
        Body::Insert(insert) => (&insert.target, inserted_key(insert)?),
        Body::Change(change) => (&change.target, changed_key(change)?),
        _ => return None,
    };
    let is_direct = !target.needs_preparation() && target.shadow_target.is_none();
    (is_direct && key.iter().all(|column| is_constant_or_parameter(column))).then_some((&*target.table, key))
}

fn inserted_key(insert: &InsertPlan) -> Option<Vec<&Expr>> {
    let (InsertSource::Rows(rows), target) = (&insert.source, &*insert.target) else { return None };
    let has_other_locks = rows.count() != 1 || insert.upsert.is_some() || unique_indexes(target).next().is_some();
    if has_other_locks || target.table.primary_key.is_none() {
        return None;
    }
    let value = |column: &usize| rows.row(0).nth(*column).filter(|_| !is_generated(target, *column));
    target.table.key_columns().iter().map(value).collect()
}

fn changed_key(change: &ChangePlan) -> Option<Vec<&Expr>> {
    let (Path::Keys(columns), None, target) = (&change.access.path, &change.source_query, &*change.target) else {
        return None;
    };
    // Unique keys that change are locked, and so are the rows that referential actions reach.
    let has_other_locks = match &change.new_row {
        None => unique_indexes(target).next().is_some() || !target.table.references.is_empty(),
        Some(new_row) => {
            let stays = |column: &usize| {
                matches!(new_row[*column], Expr::Column(old) if old == *column) && !is_generated(target, *column)
            };
            let is_unaffected = |index: &BoundIndex| {
                let keys_stay = index.keys.iter().all(|key| matches!(key, Expr::Column(column) if stays(column)));
                keys_stay && index.predicate.is_none() && index.included.is_none()
            };
            !(target.table.key_columns().iter().all(stays) && unique_indexes(target).all(is_unaffected))
        }
    };
    if has_other_locks {
        return None;
    }
    columns.iter().map(|column| if let KeyValues::One(value) = column { Some(value) } else { None }).collect()
}

fn unique_indexes(target: &Target) -> impl Iterator<Item = &BoundIndex> {
    target.indexes.iter().filter(|bound| bound.index.unique && bound.index.role != Role::Anchor)
}

fn is_generated(target: &Target, column: usize) -> bool {
    target.generated.iter().any(|(generated, _)| *generated == column)
}

/// Whether the value consists of constants and parameters, and so does not depend on when it is evaluated.
fn is_constant_or_parameter(value: &Expr) -> bool {
    let mut is_fixed = true;
    value.walk(&mut |part| is_fixed &= matches!(part, Expr::Constant(_) | Expr::Parameter(_) | Expr::Cast(_)));
    is_fixed
}
