//! The names that PostgreSQL generates for expressions: for output columns without an alias, and for index columns.

use sqlparser::ast::{self, SelectItem, SetExpr};

use super::fold;
use crate::types::Type;

/// `None` if the expression suggests none.
pub fn column_name(expr: &ast::Expr) -> Option<String> {
    strong_name(expr).or_else(|| weak_name(expr))
}

fn strong_name(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Identifier(ident) => Some(fold(ident)),
        ast::Expr::CompoundIdentifier(parts) => parts.last().map(fold),
        ast::Expr::Nested(inner) | ast::Expr::Collate { expr: inner, .. } => strong_name(inner),
        ast::Expr::Function(function) => function.name.0.last().and_then(|part| part.as_ident()).map(fold),
        ast::Expr::Cast { expr, .. } => strong_name(expr),
        ast::Expr::Case { else_result: Some(otherwise), .. } => strong_name(otherwise),
        ast::Expr::Exists { negated: false, .. } => Some("exists".to_owned()),
        ast::Expr::Extract { .. } => Some("extract".to_owned()),
        ast::Expr::Substring { shorthand, .. } => Some(if *shorthand { "substr" } else { "substring" }.to_owned()),
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                ast::AccessExpr::Dot(field) => Some(field),
                ast::AccessExpr::Subscript(_) => None,
            });
            strong_name(field.unwrap_or(root))
        }
        ast::Expr::Overlay { .. } => Some("overlay".to_owned()),
        ast::Expr::IsNormalized { negated: false, .. } => Some("is_normalized".to_owned()),
        ast::Expr::Position { .. } => Some("position".to_owned()),
        ast::Expr::Ceil { .. } => Some("ceil".to_owned()),
        ast::Expr::Floor { .. } => Some("floor".to_owned()),
        ast::Expr::BinaryOp { op: ast::BinaryOperator::Overlaps, .. } => Some("overlaps".to_owned()),
        ast::Expr::AtTimeZone { .. } => Some("timezone".to_owned()),
        ast::Expr::Trim { trim_where, .. } => Some(
            match trim_where {
                Some(ast::TrimWhereField::Leading) => "ltrim",
                Some(ast::TrimWhereField::Trailing) => "rtrim",
                _ => "btrim",
            }
            .to_owned(),
        ),
        ast::Expr::Array(_) => Some("array".to_owned()),
        ast::Expr::Tuple(_) => Some("row".to_owned()),
        ast::Expr::Subquery(query) => first_name(&query.body),
        _ => None,
    }
}

/// The name of a query's first column, if the query's text determines it.
fn first_name(body: &SetExpr) -> Option<String> {
    match body {
        SetExpr::Select(select) => match select.projection.first() {
            Some(SelectItem::ExprWithAlias { alias, .. }) => Some(fold(alias)),
            Some(SelectItem::UnnamedExpr(expr)) => column_name(expr),
            _ => None,
        },
        SetExpr::SetOperation { left, .. } => first_name(left),
        SetExpr::Query(query) => first_name(&query.body),
        SetExpr::Values(_) => Some("column1".to_owned()),
        _ => None,
    }
}

fn weak_name(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Cast { data_type, .. } => type_name(data_type),
        ast::Expr::TypedString(typed) => type_name(&typed.data_type),
        ast::Expr::Interval(_) => Some("interval".to_owned()),
        ast::Expr::Case { .. } => Some("case".to_owned()),
        ast::Expr::Nested(inner) => weak_name(inner),
        ast::Expr::CompoundFieldAccess { root, access_chain }
            if access_chain.iter().all(|access| matches!(access, ast::AccessExpr::Subscript(_))) =>
        {
            weak_name(root)
        }
        _ => None,
    }
}

/// The column name of a cast. An array type gives the name of its element type.
fn type_name(data_type: &ast::DataType) -> Option<String> {
    match super::type_references::type_or_reference(data_type).ok()? {
        Type::Array(element) => Some(element.internal_name()),
        ty => Some(ty.internal_name()),
    }
}
