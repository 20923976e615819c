//! Bound statements. A *whole row* has all columns of its table, in the table's order.

use std::sync::Arc;

use super::expression::Expr;
use super::query::BoundQuery;
use super::target::{BoundIndex, Target};
use crate::error::Error;
use crate::format::copy::CopyOptions;
use crate::parse::Statement;
use crate::response::Column;
use crate::types::Type;

/// A statement whose names and types are resolved.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "there is one for each statement, and most are queries")]
pub enum BoundStatement {
    Select(BoundQuery),
    Insert(Box<BoundInsert>),
    /// UPDATE or DELETE.
    Change(Box<BoundChange>),
    Merge(Box<BoundMerge>),
    /// COPY FROM STDIN.
    CopyIn(Box<CopyInPlan>),
    /// COPY TO STDOUT, with the id of its table unless it copies a query.
    CopyOut(Box<BoundQuery>, CopyOptions, Option<u32>),
    /// A statement that the session or the catalog runs.
    Utility(Arc<Statement>),
}

/// INSERT.
#[derive(Clone, Debug)]
pub struct BoundInsert {
    pub target: Arc<Target>,
    pub source: BoundInsertSource,
    /// Whether the source reads the table that gets its rows.
    pub reads_target: bool,
    pub upsert: Option<BoundUpsert>,
    /// The conditions for each new row, whether it is inserted or updated.
    pub checks: Vec<BoundCheck>,
    pub returning: Option<Returning>,
}

/// The rows to insert.
#[derive(Clone, Debug)]
pub enum BoundInsertSource {
    /// VALUES or DEFAULT VALUES.
    Rows(InsertRows),
    /// A query, and the whole row as expressions over its output.
    Query(Box<BoundQuery>, Vec<Expr>),
}

/// ON CONFLICT.
#[derive(Clone, Debug)]
pub struct BoundUpsert {
    pub arbiters: Vec<BoundIndex>,
    /// DO UPDATE: the whole new row, over the old one followed by `excluded`.
    pub new_row: Option<Vec<Expr>>,
    /// Its WHERE, over the same.
    pub filter: Option<Expr>,
}

/// UPDATE or DELETE.
#[derive(Clone, Debug)]
pub struct BoundChange {
    pub target: Arc<Target>,
    pub rows: ChangedRows,
    /// UPDATE: the whole new row over the old one. `None` for DELETE.
    pub new_row: Option<Vec<Expr>>,
    /// The name of the cursor of WHERE CURRENT OF.
    pub cursor: Option<Expr>,
    pub checks: Vec<BoundCheck>,
    pub returning: Option<Returning>,
}

/// The rows that UPDATE or DELETE changes.
#[derive(Clone, Debug)]
pub enum ChangedRows {
    /// The rows that pass these conditions, which are over whole rows.
    Filtered(Vec<Expr>),
    /// The rows that a query finds. Its columns are the whole old row, for UPDATE the whole new one, the other columns
    /// of RETURNING, and last the row's key if [`Table::needs_row_key`](crate::catalog::Table::needs_row_key).
    FromQuery(Box<BoundQuery>),
}

/// MERGE.
#[derive(Clone, Debug)]
pub struct BoundMerge {
    pub target: Arc<Target>,
    /// Its columns are the whole old row, the whole new row, the index of the WHEN clause that applies or NULL, the
    /// other columns of RETURNING, and last the old row's key if
    /// [`Table::needs_row_key`](crate::catalog::Table::needs_row_key).
    pub rows: BoundQuery,
    /// By WHEN clause.
    pub actions: Vec<RowAction>,
    pub checks: Vec<BoundCheck>,
    pub returning: Option<Returning>,
}

/// A condition of a policy or a view that new rows must meet.
#[derive(Clone, Debug)]
pub struct BoundCheck {
    /// Over the whole row. NULL counts as false.
    pub condition: Expr,
    pub error: Error,
    /// Whether the error's detail may show the row.
    pub shows_row: bool,
    pub stage: CheckStage,
}

impl BoundStatement {
    /// The columns of a query or of RETURNING.
    pub(crate) fn columns(&self) -> Option<Arc<[Column]>> {
        let returning = match self {
            BoundStatement::Select(query) => return Some(query.columns.clone()),
            BoundStatement::Insert(insert) => insert.returning.as_ref(),
            BoundStatement::Change(change) => change.returning.as_ref(),
            BoundStatement::Merge(merge) => merge.returning.as_ref(),
            _ => None,
        };
        returning.map(|returning| returning.columns.clone())
    }
}

/// The kind of a WHEN clause's action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowAction {
    /// INSERT.
    Insert,
    /// UPDATE.
    Update,
    /// DELETE.
    Delete,
    /// DO NOTHING.
    Nothing,
}

/// The rows of `INSERT … VALUES`. The defaults of omitted columns are held once, not once for each row.
#[derive(Clone, Debug)]
pub struct InsertRows {
    /// One entry for each column of the table.
    pub(crate) columns: Vec<ColumnSource>,
    /// The given values, row after row, `width` in each.
    pub(crate) values: Vec<Expr>,
    pub(crate) width: usize,
    pub(crate) count: usize,
}

#[derive(Clone, Debug)]
pub(crate) enum ColumnSource {
    /// The value at this ordinal of the row.
    Given(usize),
    Default(Expr),
}

impl InsertRows {
    /// The one row of DEFAULT VALUES.
    pub(crate) fn of_defaults(defaults: Vec<Expr>) -> InsertRows {
        let columns = defaults.into_iter().map(ColumnSource::Default).collect();
        InsertRows { columns, values: Vec::new(), width: 0, count: 1 }
    }

    /// The number of rows.
    pub fn count(&self) -> usize {
        self.count
    }

    /// All given values and defaults.
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.row(0).chain(&self.values[self.width..])
    }

    /// The expressions of one whole row, in the table's column order.
    pub fn row(&self, row: usize) -> impl Iterator<Item = &Expr> {
        self.columns.iter().map(move |column| match column {
            ColumnSource::Given(ordinal) => &self.values[row * self.width + ordinal],
            ColumnSource::Default(default) => default,
        })
    }
}

/// The rows that a [`BoundCheck`] is for, and when it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckStage {
    /// A policy for inserted rows: after BEFORE triggers, and before the table's constraints.
    BeforeInsert,
    /// The same for updated rows.
    BeforeUpdate,
    /// The check option of a view: for all new rows, after the constraints.
    AfterWrite,
}

/// RETURNING.
#[derive(Clone, Debug)]
pub struct Returning {
    /// Over the whole row, followed by the columns that it needs of other relations.
    pub output: Vec<Expr>,
    /// Where the old and then the new version of the row follow, if it needs them. Each is a whole row and the value
    /// true, or as many NULLs.
    pub versions_at: Option<usize>,
    /// The types of the row that `output` is over.
    pub input: Vec<Type>,
    /// The columns of the result.
    pub columns: Arc<[Column]>,
}

/// COPY FROM STDIN.
#[derive(Clone, Debug)]
pub struct CopyInPlan {
    /// Into this table.
    pub target: Arc<Target>,
    /// The columns that a line has, as positions in the table.
    pub columns: Vec<usize>,
    /// Values of all columns that a line does not have. The others have NULL, unless the option DEFAULT is given.
    pub defaults: Vec<Expr>,
    /// The format of the lines.
    pub options: CopyOptions,
    /// WHERE, over a whole row.
    pub filter: Option<Expr>,
}
