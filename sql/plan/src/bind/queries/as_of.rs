//! Planning with AS OF SYSTEM TIME: the timestamp of a clause, and tables as they were at that time.
//!
//! The session finds the snapshot of each clause before the statement is planned. Such a plan serves one execution.

use std::sync::Arc;

use sqlparser::ast;

use crate::bind::binder::Binder;
use crate::bind::level::Relation;
use crate::bind::mode::BindMode;
use crate::bind::name_scope::Clause;
use crate::bind::names::as_table;
use crate::bind::privileges::PrivilegeScope;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, parse_interval, parse_timestamptz};
use crate::logical::expression::{Expr, Scope};
use crate::logical::query::BoundSource;
use crate::parse::TableName;
use crate::parse::ddl::RelationKind;
use crate::storage::{AsOfTarget, HistoricalSnapshot};
use crate::types::{Category, Type};
use crate::value::{Interval, USECS_PER_SEC, Value};
use crate::virtual_tables::Resolved;

/// How far a client's clock may be ahead. A later time most likely has the wrong time zone, and must not silently
/// select the newest epoch.
const CLOCK_SKEW_MAX: i64 = 5 * USECS_PER_SEC;

impl Binder<'_> {
    /// The value of a clause, as a `bigint`, a `timestamptz`, an `interval` or the text of one of them.
    ///
    /// # Errors
    /// 42804 for other types; 0A000 for what needs the database.
    pub fn bind_as_of(&mut self, as_of_expr: &ast::Expr) -> Result<Expr, Error> {
        let needed = self.init_plans.len() + self.sequences.len();
        let typed = self.in_scope(Clause::AsOf, |binder| binder.expression(as_of_expr))?;
        let ty = match &typed.ty {
            ty if ty.is_integer() => Type::Int64,
            Type::Date | Type::Timestamp(_) | Type::TimestampTz(_) => Type::TimestampTz(None),
            Type::Interval(_) => Type::INTERVAL,
            ty if *ty == Type::Unknown || ty.category() == Category::String => Type::Text,
            other => {
                let message =
                    format!("AS OF SYSTEM TIME requires an epoch number, a timestamp or an interval, not type {other}");
                return Err(self.locate(Error::new(SqlState::DATATYPE_MISMATCH, message), as_of_expr));
            }
        };
        if typed.expr.is_relational() || self.init_plans.len() + self.sequences.len() > needed {
            return Err(self.locate(
                Error::unsupported(
                    "a subquery in AS OF SYSTEM TIME",
                    "Run the subquery first, and pass its result as a constant or parameter.",
                ),
                as_of_expr,
            ));
        }
        self.coerce(typed, &ty, CastContext::Implicit)
    }

    /// The table of a name within the scope of an AS OF SYSTEM TIME clause; `None` for other names.
    pub(crate) fn as_of_source(&mut self, name: &TableName) -> Result<Option<(BoundSource, Relation)>, Error> {
        let Some(as_of) = self.snapshot_at(name.position).cloned() else { return Ok(None) };
        let present = self.resolve_in(self.catalog, name)?;
        if present.and_then(|found| self.catalog.table_by_id(found.oid())).is_some_and(|table| table.is_temporary()) {
            let refusal = Error::unsupported("AS OF SYSTEM TIME for a temporary table", "It keeps no history.");
            return Err(self.locate_at(refusal, name.position));
        }
        let catalog = as_of.catalog();
        let found = self.resolve_in(&catalog, name)?;
        if matches!(found, Some(Resolved::System(_) | Resolved::Stored(RelationKind::Sequence, _))) {
            let hint = "Use BEGIN AS OF SYSTEM TIME to query the historical catalog.";
            let refusal = Error::unsupported("AS OF SYSTEM TIME for a system table or a sequence", hint);
            return Err(self.locate_at(refusal, name.position));
        }
        let table = as_table(&catalog, found, name)
            .map_err(|error| error.with_detail("The name was looked up at the epoch selected by AS OF SYSTEM TIME."))?;
        let mut relation = self.relation_for_read(table, None, PrivilegeScope::Columns);
        // Properties that are derived from its id are looked up in the current catalog.
        let now = self.catalog.table_by_id(table.id);
        if now.is_none_or(|now| (&now.columns, &now.primary_key) != (&table.columns, &table.primary_key)) {
            relation.table = 0;
        }
        let mode = BindMode { as_of: Some(as_of.clone()), ..self.mode.clone() };
        let mut source = self.in_mode(mode, |binder| binder.stored_source(table, Some(as_of)))?;
        if let BoundSource::Table(access) = &mut source {
            access.policies = self.as_of_policy_filter(table)?;
        }
        Ok(Some((source, relation)))
    }

    /// A CTE is bound once, where it is defined (`made`). So it reads the snapshot that applies there, and not the one
    /// where it is `used`.
    pub(crate) fn refuse_other_as_of(&self, made: Option<u32>, used: Option<u32>) -> Result<(), Error> {
        if self.snapshot_at(made).map(std::ptr::from_ref) == self.snapshot_at(used).map(std::ptr::from_ref) {
            return Ok(());
        }
        let what = "referencing a WITH query under a different AS OF SYSTEM TIME than its definition";
        Err(self.locate_at(Error::unsupported(what, "Move AS OF SYSTEM TIME into the WITH query."), used))
    }

    /// The snapshot of the innermost clause that applies at a position.
    fn snapshot_at(&self, position: Option<u32>) -> Option<&Arc<dyn HistoricalSnapshot>> {
        if self.mode.as_of.is_some() {
            return self.mode.as_of.as_ref();
        }
        let clauses = self.mode.positions.as_of().iter().zip(self.as_of_snapshots);
        let around = clauses.filter(|(clause, _)| position.is_some_and(|position| clause.scope.contains(&position)));
        around.max_by_key(|(clause, _)| clause.scope.start).map(|(_, as_of)| as_of)
    }
}

/// Evaluates the bound value of a clause at `now`.
///
/// # Errors
/// 22004 for NULL, 22007 for a text that is not a valid value, 22023 for a time in the future.
pub fn evaluate_as_of(
    as_of_expr: &Expr,
    scope: &Scope<'_>,
    now: i64,
    format: &FormatSettings,
) -> Result<AsOfTarget, Error> {
    let future = || {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, "AS OF SYSTEM TIME is in the future").with_hint(
            "An interval must be negative. A timestamp without a time zone is read in the session's time zone.",
        )
    };
    let time = |time: i64| if time > now + CLOCK_SKEW_MAX { Err(future()) } else { Ok(AsOfTarget::Time(time)) };
    let ago = |interval: &Interval| match interval.span() {
        1.. => Err(future()),
        _ => interval.add_to_timestamptz(now, &format.time_zone).map(AsOfTarget::Time),
    };
    let epoch = |number: i64| {
        let negative = || Error::new(SqlState::INVALID_PARAMETER_VALUE, "epoch number must not be negative");
        u64::try_from(number).map(AsOfTarget::Epoch).map_err(|_| negative().with_hint("For an interval write '-10 s'."))
    };
    match as_of_expr.eval(scope, &[])? {
        Value::Int64(number) => epoch(number),
        Value::TimestampTz(at) => time(at),
        Value::Interval(interval) => ago(&interval),
        Value::Text(text) => {
            if let Ok(number) = text.trim().parse() {
                epoch(number)
            } else if let Ok(at) = parse_timestamptz(&text, format) {
                time(at)
            } else if let Ok(interval) = parse_interval(&text, format.interval_style) {
                ago(&interval)
            } else {
                let message = format!("\"{text}\" is not a valid epoch number, timestamp or interval");
                Err(Error::new(SqlState::INVALID_DATETIME_FORMAT, message))
            }
        }
        _ => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "AS OF SYSTEM TIME must not be NULL")),
    }
}
