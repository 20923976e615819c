//! Prints the functions and tests that the SQL standard writes with keywords, such as `TRIM(BOTH … FROM …)`.

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use crate::bind::binder::TypedExpr;
use crate::bind::expressions::operators::like_operator;
use crate::bind::expressions::records::row_items;
use crate::functions::{BinaryOp, resolve_binary};
use crate::logical::expression::Expr;
use crate::print::definitions::{Precedence, PrintedExpr, Printer, operand_type};
use crate::types::{Category, Type};

impl Printer<'_> {
    /// `None` for other forms.
    pub(super) fn keyword_call(&mut self, expr: &ast::Expr) -> Option<PrintedExpr> {
        use ast::Expr as E;

        let text = match expr {
            E::AtTimeZone { timestamp, time_zone } => {
                let time = self.typed_operand(timestamp, &Type::TimestampTz(None))?;
                format!("({time} AT TIME ZONE {})", self.typed_operand(time_zone, &Type::Text)?)
            }
            E::IsNormalized { expr, form, negated } => {
                let form = form.as_ref().map_or_else(String::new, |form| format!("{form} "));
                let text = format!("({} IS {form}NORMALIZED)", self.typed_operand(expr, &Type::Text)?);
                return Some(if *negated {
                    (format!("NOT {text}"), Precedence::And)
                } else {
                    (text, Precedence::Atom)
                });
            }
            E::IsJson { expr, kind, unique_keys, negated } => {
                let kind = kind.filter(|kind| *kind != ast::JsonPredicateType::Value).map(|kind| format!(" {kind}"));
                let keys = unique_keys
                    .filter(|keys| *keys == ast::JsonKeyUniqueness::WithUniqueKeys)
                    .map(|it| format!(" {it}"));
                let clauses = String::from_iter(kind.into_iter().chain(keys));
                let text = format!("({} IS JSON{clauses})", self.typed_operand(expr, &Type::Text)?);
                return Some(if *negated {
                    (format!("NOT {text}"), Precedence::And)
                } else {
                    (text, Precedence::Atom)
                });
            }
            E::Overlay { expr: text, overlay_what, overlay_from, overlay_for } => {
                let ty = self.bind(expr)?.ty;
                let (text, new) = (self.literal_as(text, &ty)?, self.literal_as(overlay_what, &ty)?);
                let from = self.literal_as(overlay_from, &Type::Int32)?;
                format!("OVERLAY({text} PLACING {new} FROM {from}{})", self.after(" FOR ", overlay_for.as_deref())?)
            }
            E::Position { expr: part, r#in: text } => {
                let types = [self.bind(part)?.ty, self.bind(text)?.ty];
                let ty = types.into_iter().find(|ty| !is_textual(ty)).unwrap_or(Type::Text);
                format!("POSITION(({}) IN ({}))", self.literal_as(part, &ty)?, self.literal_as(text, &ty)?)
            }
            E::Substring { expr: text, substring_from, substring_for, special, shorthand } => {
                let TypedExpr { expr: call, ty, .. } = self.bind(expr)?;
                let (from, count) = (substring_from.as_deref(), substring_for.as_deref());
                let is_pattern =
                    matches!(&call, Expr::Function(function, _) if function.arguments.get(1) == Some(&Type::Text));
                if *special || *shorthand || (is_pattern && count.is_none()) {
                    let rest = if is_pattern { Type::Text } else { Type::Int32 };
                    let arguments =
                        [(&**text, &ty)].into_iter().chain(from.into_iter().chain(count).map(|it| (it, &rest)));
                    format!(
                        "{}({})",
                        if *shorthand && !is_pattern { "substr" } else { "\"substring\"" },
                        self.list(arguments)?
                    )
                } else if let (true, Some(pattern), Some(escape)) = (is_pattern, from, count) {
                    let (text, pattern) = (self.literal_as(text, &ty)?, self.literal_as(pattern, &Type::Text)?);
                    format!("SUBSTRING({text} SIMILAR {pattern} ESCAPE {})", self.literal_as(escape, &Type::Text)?)
                } else {
                    let text = self.literal_as(text, &ty)?;
                    let from = if from.is_some() { self.after(" FROM ", from)? } else { " FROM 1".to_owned() };
                    format!("SUBSTRING({text}{from}{})", self.after(" FOR ", count)?)
                }
            }
            E::Trim { expr: text, trim_where, trim_what, trim_characters } => {
                let (ty, side) = (self.bind(expr)?.ty, trim_where.unwrap_or(ast::TrimWhereField::Both));
                let removed = match trim_what.as_deref().or(trim_characters.iter().flatten().next()) {
                    Some(removed) => self.literal_as(removed, &ty)? + " ",
                    None => String::new(),
                };
                format!("TRIM({side} {removed}FROM {})", self.literal_as(text, &ty)?)
            }
            E::Ceil { expr: number, .. } | E::Floor { expr: number, .. } => {
                let (name, ty) = (if matches!(expr, E::Ceil { .. }) { "ceil" } else { "floor" }, self.bind(expr)?.ty);
                format!("{name}({})", self.unified(number, &ty)?)
            }
            E::SimilarTo { negated, expr, pattern, escape_char } => {
                let op = if *negated { "!~" } else { "~" };
                return self.escaped(expr, op, "similar_to_escape", pattern, escape_char.as_deref());
            }
            E::Like { negated, expr: text, pattern, escape_char: Some(escape), .. }
            | E::ILike { negated, expr: text, pattern, escape_char: Some(escape), .. } => {
                let op = like_operator(matches!(expr, E::ILike { .. }), *negated).to_string();
                return self.escaped(text, &op, "like_escape", pattern, Some(escape));
            }
            E::IsDistinctFrom(left, right) | E::IsNotDistinctFrom(left, right) if row_items(left).is_none() => {
                let equal = resolve_binary(BinaryOp::Equal, &self.bind(left)?.ty, &self.bind(right)?.ty).ok()?;
                let (left, right) = (self.operand_as(left, &equal.left)?, self.operand_as(right, &equal.right)?);
                let piece = (format!("{left} IS DISTINCT FROM {right}"), Precedence::Operator);
                return Some(match expr {
                    E::IsDistinctFrom(..) => piece,
                    _ => (format!("NOT {}", self.parenthesize(piece, Precedence::Operator)), Precedence::And),
                });
            }
            _ => return None,
        };
        Some((text, Precedence::Atom))
    }

    /// A match with a pattern that `function` translates first.
    fn escaped(
        &mut self,
        text: &ast::Expr,
        op: &str,
        function: &str,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
    ) -> Option<PrintedExpr> {
        let ty = if self.bind(text)?.ty == Type::Bytea { Type::Bytea } else { Type::Text };
        let arguments = self.list(std::iter::once(pattern).chain(escape).map(|it| (it, &ty)))?;
        Some((format!("{} {op} {function}({arguments})", self.operand_as(text, &ty)?), Precedence::Operator))
    }

    fn operand_as(&mut self, expr: &ast::Expr, ty: &Type) -> Option<String> {
        let piece = if ty.is_record() { self.piece(expr)? } else { self.converted(expr, &operand_type(ty))? };
        Some(self.parenthesize(piece, Precedence::Atom))
    }

    /// The parser has turned the keyword of the form into a literal.
    pub(super) fn normalize(&mut self, arguments: &[FunctionArg]) -> Option<String> {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(text)) = arguments.first()? else { return None };
        let form =
            arguments.get(1).map_or_else(String::new, |form| format!(", {form}").replace('\'', "").to_uppercase());
        Some(format!("NORMALIZE({}{form})", self.literal_as(text, &Type::Text)?))
    }

    fn typed_operand(&mut self, expr: &ast::Expr, ty: &Type) -> Option<String> {
        if self.bind(expr)?.ty == Type::Unknown {
            self.literal_as(expr, ty)
        } else {
            self.operand(expr, Precedence::Atom)
        }
    }

    /// An optional integer after its keyword.
    fn after(&mut self, keyword: &str, number: Option<&ast::Expr>) -> Option<String> {
        number.map_or(Some(String::new()), |it| Some(keyword.to_owned() + &self.literal_as(it, &Type::Int32)?))
    }
}

fn is_textual(ty: &Type) -> bool {
    *ty == Type::Unknown || ty.category() == Category::String
}
