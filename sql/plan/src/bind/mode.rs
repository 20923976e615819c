//! The modes of the binder: which kind of text it is binding, and on whose behalf.
//!
//! A new binder's mode is set before it binds anything. After that only `Binder::in_mode` changes it, for the duration
//! of a closure, so an error leaves no mode behind. Subqueries, CTEs and views inherit every field that is not changed
//! on the way to them.

use std::sync::Arc;

use super::privileges::CheckedAs;
use crate::catalog::PinnedNames;
use crate::logical::expression::{Expr, RelationRows};
use crate::parse::Positions;
use crate::parse::plpgsql::VariableConflict;
use crate::response::Column;
use crate::storage::HistoricalSnapshot;
use crate::types::Type;
use crate::value::Value;

/// The settings under which a part of a statement is bound.
#[derive(Clone, Default)]
pub(crate) struct BindMode<'a> {
    /// Maps the locations of the text to error positions.
    pub(crate) positions: &'a Positions,
    /// The variables of the routine that contains the statement. Stored text does not see them.
    pub(crate) variables: Option<&'a dyn Variables>,
    /// In the query of an inlined function: the arguments of its call. Stored text does not see them.
    pub(crate) inlined: Option<Arc<InlinedArguments>>,
    /// The objects that the names of a stored query referred to when it was created.
    pub(crate) pinned: Option<Arc<PinnedNames>>,
    /// The role whose privileges apply to the relations that are named here.
    pub(crate) checked_as: CheckedAs,
    /// Replaces the current user in `security_invoker` views: the owner, for REFRESH.
    pub(crate) invoker: Option<CheckedAs>,
    /// The snapshot of the view that is being expanded under AS OF SYSTEM TIME.
    pub(crate) as_of: Option<Arc<dyn HistoricalSnapshot>>,
    /// The text is a stored expression from the catalog, so an earlier release may have written it.
    pub(crate) binds_stored_text: bool,
    /// The text is the constraint of a domain.
    pub(crate) binds_domain_check: bool,
    /// The query is that of a new materialized view, and must mean what its stored text will.
    pub(crate) fills_materialized_view: bool,
    /// The plan will not run, so views are treated as tables.
    pub(crate) is_describe_only: bool,
    /// Resolved names go into `Binder::recorded`, to be pinned.
    pub(crate) records_names: bool,
    /// Literals and references go into `Binder::recorded`, for the text to be rewritten.
    pub(crate) records_literals: bool,
    /// In the RETURNING clause of an INSERT: the value of `xmax`.
    pub(crate) returned_xmax: Option<Expr>,
    /// In the RETURNING clause of an UPDATE.
    pub(crate) returns_updated_rows: bool,
    /// A whole row is bound for its fields, which then have the names of the column aliases.
    pub(crate) selects_fields: bool,
    /// In a subquery that is bound for one column of a row comparison.
    pub(crate) is_in_compared_subquery: bool,
    /// In a key of ORDER BY or DISTINCT ON, whose aggregates and window functions may repeat earlier ones.
    pub(crate) is_in_sort_key: bool,
    /// In the default of a column, or in a partition bound.
    pub(crate) is_in_default: bool,
}

/// The input parameters of an inlined function.
pub(crate) struct InlinedArguments {
    /// The name that may qualify them.
    pub(super) routine: String,
    pub(super) names: Vec<Option<String>>,
    /// They refer to no row, so they are valid at every level of the query.
    pub(super) values: Vec<(Expr, Type)>,
    /// The collation of the call.
    pub(super) collation: Option<Arc<str>>,
}

/// The variables that one statement can see, each known by its slot.
pub trait Variables: Sync {
    /// The slot of the variable that a folded name begins with, and the number of parts that name it: two with a
    /// label. `$1` is a name too.
    fn resolve(&self, parts: &[String]) -> Option<(usize, usize)>;
    /// The current type. For a record this includes its fields, unless it has not been assigned.
    fn ty(&self, slot: usize) -> Type;
    /// The id of its domain, if it is declared with one.
    fn domain(&self, _slot: usize) -> Option<u32> {
        None
    }
    /// The name in its COLLATE clause, if it is declared with one.
    fn declared_collation(&self, _slot: usize) -> Option<&str> {
        None
    }
    /// The collation that the other string variables take from the arguments of the call.
    fn call_collation(&self) -> Option<&Arc<str>> {
        None
    }
    /// The current value.
    fn value(&self, slot: usize) -> Value;
    /// A field of a record, by its ordinal.
    fn field(&self, slot: usize, ordinal: usize) -> Value {
        match self.value(slot) {
            Value::Record(record) => record.values().get(ordinal).cloned().unwrap_or(Value::Null),
            _ => Value::Null,
        }
    }
    /// The meaning of a name that is both a variable and a column.
    fn conflict(&self) -> VariableConflict {
        VariableConflict::UseColumn
    }
    /// The in-memory relation with this name. It hides a table, and a CTE hides it.
    fn relation(&self, _name: &str) -> Option<NamedRelation> {
        None
    }
    /// Whether the statement names every user-defined object with its schema, as in an SQL-standard body.
    fn has_qualified_names(&self) -> bool {
        false
    }
    /// The meaning of the statement's names, if it is part of an SQL-standard body that has recorded them.
    fn pinned_names(&self) -> Option<&Arc<PinnedNames>> {
        None
    }
    /// Whether the statement is bound only to check it, and to find the objects that it names.
    fn is_only_checked(&self) -> bool {
        false
    }
    /// Reports that the search path led to `schema` for the unqualified name at this position.
    fn found_on_path(&self, _position: Option<u32>, _schema: &str) {}
}

/// Rows that statements can read by name, such as a trigger's transition table.
#[derive(Clone, Debug)]
pub struct NamedRelation {
    pub columns: Arc<[Column]>,
    pub rows: Arc<dyn RelationRows>,
}
