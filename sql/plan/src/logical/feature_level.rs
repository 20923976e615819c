//! The feature level that an expression needs: binaries below it could not bind or evaluate the expression.

use super::expression::{Comparison, Expr};
use crate::cast::Cast;

/// The level of the first release, which every binary supports.
const BASE: u32 = 1;
/// Numerics of more than 38 digits.
pub(crate) const LONG_NUMERICS: u32 = 3;
/// Interval literals with a precision, or in a syntax that level 2 rejects.
pub(crate) const INTERVAL_SYNTAX: u32 = 3;
/// `ARRAY[…]::type[]` casts each item, so the items need no common type.
pub(crate) const ARRAY_ITEM_CASTS: u32 = 3;
pub(crate) const ICU_COLLATIONS: u32 = 3;
/// Other spellings of the names of collations.
pub(crate) const COLLATION_ALIASES: u32 = 4;
/// The SQL/JSON functions and `JSON_TABLE`.
pub(crate) const SQL_JSON: u32 = 4;
/// `json_build_object` returns `json`, and is converted where the expression needs text.
pub(crate) const JSON_OBJECT_AS_TEXT: u32 = 4;
/// The system column `xmin`.
pub(crate) const ROW_VERSIONS: u32 = 4;
/// Replicas apply ORDER BY with LIMIT during a scan.
pub(crate) const TOP_N_PUSHDOWN: u32 = 4;
/// Replicas run joins.
pub(crate) const JOIN_PUSHDOWN: u32 = 5;
/// Views and policies pin the OIDs of `regproc` and similar literals, which lower levels would print as numbers.
pub(crate) const PINNED_OBJECT_LITERALS: u32 = 5;
/// The row of a child table is converted to the row type of its parent.
pub(crate) const PARENT_ROW_CASTS: u32 = 5;
/// A sort key with an aggregate or a window function matches the same expression in a list of DISTINCT.
pub(crate) const REPEATED_CALLS: u32 = 5;
/// A row is compared with `SELECT *` or a volatile subquery, or by any operator with ANY or ALL.
pub(crate) const ROW_SUBQUERIES: u32 = 5;
/// ROWS FROM, TABLESAMPLE, GROUP BY DISTINCT and BETWEEN SYMMETRIC.
pub(crate) const MORE_CLAUSES: u32 = 5;
/// GROUPING refers to the keys of an outer query.
pub(crate) const OUTER_GROUPING: u32 = 5;
/// A locking clause applies to the tables of a subquery.
pub(crate) const SUBQUERY_LOCKS: u32 = 5;
/// A set-returning function is a grouping key, or an argument of another one.
pub(crate) const SET_RETURNING_STAGES: u32 = 5;
/// A later source of a join refers to a source before the comma that precedes the join.
pub(crate) const LATERAL_ACROSS_JOINS: u32 = 5;

fn of_cast(cast: &Cast) -> u32 {
    cast.from.feature_level().max(cast.to.feature_level())
}

fn of_comparison(comparison: &Comparison) -> u32 {
    comparison.cast.iter().map(of_cast).fold(comparison.op.feature_level, u32::max)
}

impl Expr {
    /// The first feature level whose binaries have all of its types, operators and functions.
    pub(crate) fn feature_level(&self) -> u32 {
        let mut level = BASE;
        self.walk(&mut |part| {
            level = level.max(match part {
                Expr::Constant(value) => value.feature_level(),
                Expr::Unary(unary) => unary.0.argument.feature_level(),
                Expr::Binary(binary) => binary.0.feature_level,
                Expr::Function(function, _) => function.feature_level.max(function.result.feature_level()),
                Expr::Cast(cast) => of_cast(&cast.0),
                Expr::Quantified(quantified) => quantified.op.feature_level,
                Expr::In { list, .. } => list.iter().map(of_comparison).max().unwrap_or(BASE),
                Expr::CaseOf { branches, .. } => {
                    branches.iter().map(|(when, _)| of_comparison(when)).max().unwrap_or(BASE)
                }
                Expr::NullIf(both) => of_comparison(&both.1),
                Expr::Array(element, _) => element.clone().array().feature_level(),
                _ => BASE,
            });
        });
        level
    }
}
