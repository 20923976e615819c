//! Expressions as the catalog keeps them: SQL text that names columns and relations, and is rewritten when those are
//! renamed.
//!
//! A relation in stored text never depends on the search path: a name without a schema is in `public`.
//!
//! Every such text was parsed before it was stored. One that cannot be parsed is treated here as naming nothing, and
//! binding it reports the corruption.

use std::collections::HashSet;

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

pub use super::identifiers::{identifiers, name_parts};
use super::syntax::{self, DeepCopy, RewriteEvent, Walk, WalkEvent};
use super::{Marker, Positions, fold, parse_expression};
use crate::keywords::quote_ident;
use crate::types::Type;

/// The schema of a relation that stored text names without one.
const IMPLIED_SCHEMA: &str = "public";

/// The stored text of an expression.
pub fn text(mut expr: ast::Expr) -> String {
    syntax::rewrite_expressions(&mut expr, &mut respell);
    syntax::rewrite(&mut expr, &mut |node| match node {
        RewriteEvent::Value(literal) => requote_string(literal),
        // The library does not escape quotes in names reliably either.
        RewriteEvent::AfterOperands(ast::Expr::Identifier(name)) if name.quote_style.is_some() => {
            (name.quote_style, name.value) = (None, format!("\"{}\"", name.value.replace('"', "\"\"")));
        }
        _ => {}
    });
    expr.to_string()
}

/// Respells the forms that release 83fbcf3 would reject or read differently. Its instances evaluate stored expressions
/// too while a grid is being upgraded.
fn respell(expr: &mut ast::Expr) {
    match expr {
        // It ignores LEADING and TRAILING in `TRIM(LEADING a, 'x')`.
        ast::Expr::Trim { trim_where: Some(_), trim_what: what @ None, trim_characters, .. } => {
            *what = trim_characters.take_if(|list| list.len() == 1).and_then(|mut list| list.pop()).map(Box::new);
        }
        // It ignores the word ARRAY in `CAST(a AS int ARRAY)`.
        ast::Expr::Cast { data_type: ast::DataType::Array(form), .. } => {
            if let ast::ArrayElemTypeDef::Qualified(element, _) = form {
                *form = ast::ArrayElemTypeDef::SquareBracket(Box::new(element.deep_copy()), None);
            }
        }
        ast::Expr::TypedString(typed) if super::sql_json::is_type(typed) => {}
        ast::Expr::TypedString(ast::TypedString {
            data_type: data_type @ ast::DataType::Custom(..), value, ..
        }) => {
            let (data_type, literal) = (data_type.deep_copy(), Box::new(ast::Expr::Value(value.clone())));
            *expr = ast::Expr::Cast { kind: ast::CastKind::DoubleColon, expr: literal, data_type, format: None };
        }
        _ => {}
    }
}

/// Writes constants without an E prefix. In a plain constant the library takes two adjacent quotes for one that is
/// already escaped, so such constants get the prefix, as do those with control characters.
fn requote_string(literal: &mut ast::ValueWithSpan) {
    if let ast::Value::EscapedStringLiteral(text) | ast::Value::SingleQuotedString(text) = &mut literal.value {
        let text = std::mem::take(text);
        literal.value = match text.contains("''") || text.contains("\\'") || text.contains(char::is_control) {
            true => ast::Value::EscapedStringLiteral(text),
            false => ast::Value::SingleQuotedString(text),
        };
    }
}

fn rewritten(stored: &str, change: &mut dyn FnMut(&mut ast::Expr)) -> String {
    let Ok(mut expr) = parse_expression(stored) else { return stored.to_owned() };
    syntax::rewrite_expressions(&mut expr, change);
    text(expr)
}

/// Whether an expression in parentheses is the whole row: `t.*`, or the name `row`.
fn is_whole_row(mut expr: &ast::Expr, row: Option<&str>) -> bool {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    match expr {
        ast::Expr::Identifier(name) => row == Some(&fold(name)),
        other => matches!(other, ast::Expr::QualifiedWildcard(..)),
    }
}

/// Removes the table's name from `t.a`, `t.a[1]`, `(t).a` and `(t.*).a`. Returns whether it had one.
fn unqualify(part: &mut ast::Expr, row: Option<&str>) -> bool {
    let column = |name: &ast::Ident| ast::Expr::Identifier(ast::Ident::with_quote('"', fold(name)));
    let field = |access: &ast::AccessExpr| match access {
        ast::AccessExpr::Dot(ast::Expr::Identifier(name)) if !Marker::AllFields.is_name(name) => Some(column(name)),
        _ => None,
    };
    match part {
        ast::Expr::CompoundIdentifier(names) => {
            let Some(name) = names.last() else { return false };
            *part = column(name);
        }
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            // The parser leaves the qualifiers of a subscripted column in the chain.
            let most = match &**root {
                ast::Expr::Identifier(_) => access_chain.len(),
                other => usize::from(is_whole_row(other, row)),
            };
            let mut names = Vec::from_iter(access_chain.iter().take(most).map_while(field));
            access_chain.drain(..names.len());
            let Some(name) = names.pop() else { return false };
            match access_chain.first() {
                None => *part = name,
                Some(ast::AccessExpr::Dot(_)) => **root = ast::Expr::Nested(Box::new(name)),
                Some(ast::AccessExpr::Subscript(_)) => **root = name,
            }
        }
        _ => return false,
    }
    true
}

/// Removes the table's name before columns, and replaces each column for which `new_name` has a name. The names of
/// fields are not columns. Text that needs no change is returned as it is.
///
/// `row` is the name that means the whole row: that of the table, unless a column has it. On its own it is reported
/// like a column.
pub fn with_columns(stored: &str, row: Option<&str>, new_name: &mut dyn FnMut(&str) -> Option<String>) -> String {
    with_columns_replaced(stored, row, &mut |name| new_name(name).map(quoted))
}

fn quoted(name: String) -> ast::Expr {
    ast::Expr::Identifier(ast::Ident::with_quote('"', name))
}

fn with_columns_replaced(
    stored: &str,
    row: Option<&str>,
    replacement: &mut dyn FnMut(&str) -> Option<ast::Expr>,
) -> String {
    let Ok(mut expr) = parse_expression(stored) else { return stored.to_owned() };
    // The library represents a field's name as an expression, which only its position distinguishes from a column.
    let (mut fields, mut has_changed) = (HashSet::new(), false);
    syntax::rewrite(&mut expr, &mut |node| {
        let RewriteEvent::BeforeOperands(part) = node else { return };
        if fields.remove(&std::ptr::from_ref(part)) {
            return;
        }
        has_changed |= unqualify(part, row);
        match part {
            ast::Expr::Identifier(name) => {
                if let Some(new) = replacement(&fold(name)) {
                    (*part, has_changed) = (new, true);
                }
            }
            ast::Expr::CompoundFieldAccess { access_chain, .. } => {
                fields.extend(access_chain.iter().filter_map(|access| match access {
                    ast::AccessExpr::Dot(field) => Some(std::ptr::from_ref(field)),
                    ast::AccessExpr::Subscript(_) => None,
                }));
            }
            _ => {}
        }
    });
    if has_changed { text(expr) } else { stored.to_owned() }
}

/// Without the table's name before its columns, so that the table can be renamed. See [`with_columns`] for `row`.
pub fn unqualified(stored: &str, row: Option<&str>) -> String {
    with_columns(stored, row, &mut |_| None)
}

/// With the whole row, which the text may call `row`, named after `table`. If a column hides that name, the row is
/// written `(table.*)`.
pub fn with_row_of(stored: &str, row: Option<&str>, table: &str, is_hidden: bool) -> String {
    let whole_row = || match is_hidden {
        true => {
            let name = vec![ast::Ident::with_quote('"', table)].into();
            ast::Expr::Nested(Box::new(ast::Expr::QualifiedWildcard(name, AttachedToken::empty())))
        }
        false => quoted(table.to_owned()),
    };
    with_wildcards_of(&with_columns_replaced(stored, row, &mut |name| (row == Some(name)).then(whole_row)), table)
}

/// With the new name of its table in `table.*`.
fn with_wildcards_of(stored: &str, table: &str) -> String {
    let mut has_changed = false;
    let new = rewritten(stored, &mut |part| {
        let mut rename = |name: &mut ast::ObjectName| {
            (*name, has_changed) = (vec![ast::Ident::new(quote_ident(table))].into(), true);
        };
        match part {
            ast::Expr::QualifiedWildcard(name, _) => rename(name),
            ast::Expr::Function(ast::Function { args: FunctionArguments::List(list), .. }) => {
                for argument in &mut list.args {
                    if let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name))
                    | FunctionArg::Named { arg: FunctionArgExpr::QualifiedWildcard(name), .. } = argument
                    {
                        rename(name);
                    }
                }
            }
            _ => {}
        }
    });
    if has_changed { new } else { stored.to_owned() }
}

/// With the start of `substr` cast to `integer` if it may be untyped, so that all feature levels read it as a number.
pub fn with_typed_positions(stored: &str) -> String {
    rewritten(stored, &mut |part| {
        if let ast::Expr::Substring { shorthand: true, substring_from, .. } = part
            && let Some(expr) = substring_from.take_if(|start| is_bare_literal(&start.to_string()))
        {
            let (kind, data_type) = (ast::CastKind::DoubleColon, ast::DataType::Integer(None));
            *substring_from = Some(Box::new(ast::Expr::Cast { kind, expr, data_type, format: None }));
        }
    })
}

/// The columns that it names, each once. See [`with_columns`] for `row`.
pub fn columns(stored: &str, row: Option<&str>) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    with_columns(stored, row, &mut |name| {
        if names.iter().all(|known| known != name) {
            names.push(name.to_owned());
        }
        None
    });
    names
}

/// The column that a part of a trigger's condition selects from OLD or NEW: `new.a`, `new.a[1]` or `(new).a`.
fn row_field(part: &mut ast::Expr) -> Option<&mut ast::Ident> {
    match part {
        ast::Expr::CompoundIdentifier(names) => names.get_mut(1),
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            let mut row = &**root;
            while let ast::Expr::Nested(inner) = row {
                row = inner;
            }
            match (row, access_chain.first_mut()?) {
                (
                    ast::Expr::Identifier(_) | ast::Expr::QualifiedWildcard(..),
                    ast::AccessExpr::Dot(ast::Expr::Identifier(name)),
                ) => Some(name),
                _ => None,
            }
        }
        _ => None,
    }
}

/// As [`columns`], for the condition of a trigger. A column may be listed more than once.
pub fn row_fields(stored: &str) -> Vec<String> {
    let mut names = Vec::new();
    rewritten(stored, &mut |part| names.extend(row_field(part).map(|name| fold(name))));
    names
}

/// As [`with_columns`], for the condition of a trigger, which qualifies columns with OLD or NEW.
pub fn with_row_fields(stored: &str, new_name: &dyn Fn(&str) -> Option<String>) -> String {
    rewritten(stored, &mut |part| {
        if let Some(column) = row_field(part)
            && let Some(new) = new_name(&fold(column))
        {
            *column = ast::Ident::new(quote_ident(&new));
        }
    })
}

/// Whether it contains a subquery.
pub fn has_subquery(stored: &str) -> bool {
    let Ok(expr) = parse_expression(stored) else { return false };
    let mut found = false;
    expr.walk(&mut |node| found |= matches!(node, WalkEvent::Query(_)));
    found
}

/// With the string constant, function name or field name at a position of the text, from 1, replaced where
/// `replacement` has one. Names are SQL text.
pub fn with_replacements(stored: &str, replacement: &dyn Fn(u32) -> Option<String>) -> String {
    with_casts_and_replacements(stored, &|_, _| None, replacement)
}

/// As [`with_replacements`]. `cast` gets the position of a call and the index of an argument, and gives the name of the
/// type to cast that argument to.
pub fn with_casts_and_replacements(
    stored: &str,
    cast: &dyn Fn(u32, usize) -> Option<String>,
    replacement: &dyn Fn(u32) -> Option<String>,
) -> String {
    let positions = Positions::new(stored);
    let at = |name: &ast::Ident| positions.at(name.span.start);
    rewritten(stored, &mut |part| match part {
        ast::Expr::Value(literal) | ast::Expr::TypedString(ast::TypedString { value: literal, .. }) => {
            if let Some(text) = positions.at(literal.span.start).and_then(replacement) {
                literal.value = ast::Value::SingleQuotedString(text);
            }
        }
        ast::Expr::CompoundFieldAccess { access_chain, .. } => {
            for access in access_chain {
                if let ast::AccessExpr::Dot(ast::Expr::Identifier(field)) = access
                    && let Some(name) = at(field).and_then(replacement)
                {
                    *field = ast::Ident::new(name);
                }
            }
        }
        ast::Expr::Function(call) => {
            let Some(position) = call.name.0.first().and_then(|first| at(first.as_ident()?)) else { return };
            if let Some(name) = replacement(position) {
                call.name = vec![ast::Ident::new(name)].into();
            }
            if let FunctionArguments::List(list) = &mut call.args {
                for (index, argument) in list.args.iter_mut().enumerate() {
                    cast(position, index).into_iter().for_each(|ty| cast_argument(argument, ty));
                }
            }
        }
        _ => {}
    })
}

fn cast_argument(argument: &mut FunctionArg, ty: String) {
    let (FunctionArg::Unnamed(value)
    | FunctionArg::Named { arg: value, .. }
    | FunctionArg::ExprNamed { arg: value, .. }) = argument;
    if let FunctionArgExpr::Expr(value) = value {
        let expr = Box::new(std::mem::replace(value, ast::Expr::value(ast::Value::Null)));
        let data_type = ast::DataType::Custom(vec![ast::Ident::new(ty)].into(), Vec::new());
        *value = ast::Expr::Cast { kind: ast::CastKind::Cast, expr, data_type, format: None };
    }
}

/// The name of an index column over this expression.
pub fn column_name(stored: &str) -> String {
    parse_expression(stored).ok().and_then(|expr| super::column_name(&expr)).unwrap_or_else(|| "expr".to_owned())
}

/// Whether it is the call of a function, which needs no parentheses in an index.
pub fn is_call(stored: &str) -> bool {
    matches!(parse_expression(stored), Ok(ast::Expr::Function(_)))
}

/// Whether it is a string constant alone, which is of whatever type it is read as.
pub fn is_bare_literal(stored: &str) -> bool {
    let Ok(mut expr) = parse_expression(stored) else { return false };
    while let ast::Expr::Nested(inner) = expr {
        expr = *inner;
    }
    matches!(expr, ast::Expr::Value(literal) if literal.value.clone().into_string().is_some())
}

fn function_name(call: &ast::Function) -> Option<String> {
    call.name.0.last()?.as_ident().map(fold)
}

/// The string by which stored text names a relation.
pub fn relation_literal(schema: &str, name: &str) -> String {
    if schema == IMPLIED_SCHEMA { quote_ident(name) } else { format!("{}.{}", quote_ident(schema), quote_ident(name)) }
}

/// The schema and name that such a string means.
pub fn relation_in(literal: &str) -> (String, String) {
    let mut parts = name_parts(literal);
    let name = parts.pop().unwrap_or_default();
    (parts.pop().unwrap_or_else(|| IMPLIED_SCHEMA.to_owned()), name)
}

/// The default expression that calls `nextval` for a sequence.
pub fn next_value_of(schema: &str, sequence: &str) -> String {
    format!("nextval('{}'::regclass)", relation_literal(schema, sequence).replace('\'', "''"))
}

fn is_regclass(ty: &ast::DataType) -> bool {
    super::data_type(ty) == Ok(Type::Regclass)
}

fn string_of(literal: &mut ast::ValueWithSpan) -> Option<&mut String> {
    match &mut literal.value {
        ast::Value::SingleQuotedString(text) | ast::Value::EscapedStringLiteral(text) => Some(text),
        _ => None,
    }
}

/// The string by which a cast to `regclass` or a call of a sequence function names a relation. Each string belongs to
/// one node only, so a visit of all nodes rewrites it once.
fn relation_string(part: &mut ast::Expr) -> Option<&mut String> {
    let mut operand = match part {
        ast::Expr::TypedString(typed) if is_regclass(&typed.data_type) => return string_of(&mut typed.value),
        ast::Expr::Cast { expr, data_type, .. } if is_regclass(data_type) => &mut **expr,
        ast::Expr::Function(call) => {
            function_name(call).filter(|name| matches!(name.as_str(), "nextval" | "currval" | "setval"))?;
            let FunctionArguments::List(list) = &mut call.args else { return None };
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = list.args.first_mut()? else { return None };
            argument
        }
        _ => return None,
    };
    loop {
        operand = match operand {
            ast::Expr::Cast { data_type, .. } if !super::data_type(data_type).is_ok_and(|ty| ty.is_string()) => {
                return None;
            }
            ast::Expr::Cast { expr, .. } | ast::Expr::Nested(expr) => expr,
            ast::Expr::Value(literal) => return string_of(literal),
            _ => return None,
        };
    }
}

type Replacement<'a> = dyn FnMut(&str) -> Option<String> + 'a;

/// Replaces each string that names a relation, where `replacement` has one for it. Returns whether any changed.
pub fn replace_relations(expr: &mut ast::Expr, replacement: &mut Replacement<'_>) -> bool {
    let mut has_changed = false;
    syntax::rewrite_expressions(expr, &mut |part| {
        if let Some(name) = relation_string(part)
            && let Some(new) = replacement(name).filter(|new| new != name)
        {
            (*name, has_changed) = (new, true);
        }
    });
    has_changed
}

/// As [`replace_relations`], for text.
pub fn with_relations(stored: &str, mut replacement: impl FnMut(&str) -> Option<String>) -> String {
    with_relations_replaced(stored, &mut replacement)
}

/// Not generic, so that callers do not compile the tree's destructor.
fn with_relations_replaced(stored: &str, replacement: &mut Replacement<'_>) -> String {
    // Most expressions contain no string, and need not be parsed.
    let Some(Ok(mut expr)) = stored.contains('\'').then(|| parse_expression(stored)) else { return stored.to_owned() };
    if replace_relations(&mut expr, replacement) { text(expr) } else { stored.to_owned() }
}

/// The schema and name of each relation that it names.
pub fn relations(stored: &str) -> Vec<(String, String)> {
    let mut names = Vec::new();
    with_relations(stored, |literal| {
        names.push(relation_in(literal));
        None
    });
    names
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn stored_text_avoids_forms_that_the_previous_release_reads_differently() {
        for (written, stored) in [
            ("trim(leading from a, 'x')", "TRIM(LEADING 'x' FROM a)"),
            ("trim(trailing from a)", "TRIM(TRAILING a)"),
            ("cast(a as int array)", "CAST(a AS INT[])"),
            ("name 'x'", "'x'::name"),
        ] {
            assert_eq!(text(parse_expression(written).expect("parses")), stored);
        }
    }

    #[test]
    fn old_qualified_columns_are_distinguished_from_fields() {
        let stored = "t.a[i] + public.t.b[1] + (t).c + (p).x + (q).r[j].t";
        assert_eq!(columns(stored, Some("t")), ["a", "i", "b", "c", "p", "q", "j"]);
        assert_eq!(unqualified("t.a[1] > (t).c", Some("t")), r#""a"[1] > "c""#);
        assert_eq!(columns("(t).c", None), ["t"]);
    }

    #[test]
    fn stored_text_survives_a_rename_to_any_name() {
        let mut rng = StdRng::seed_from_u64(16);
        for _ in 0..500 {
            let length = rng.random_range(1..6);
            let name: String =
                (0..length).filter_map(|_| ['a', 'B', '\'', '"', '.', ' ', '\\', 'ä'].choose(&mut rng)).collect();
            let check = with_columns("x > y AND 'x''''' <> x", None, &mut |old| (old == "x").then(|| name.clone()));
            let check = with_columns(&check, None, &mut |old| (old == "y").then(|| "z".to_owned()));
            assert_eq!(columns(&check, None), [name.as_str(), "z"], "{check}");
            assert_eq!(relations(&next_value_of("public", &name)), [("public".to_owned(), name.clone())]);
            let default = with_relations("nextval('s') + currval('public.s'::regclass)", |_| {
                Some(relation_literal(&name, &name))
            });
            assert_eq!(relations(&default), vec![(name.clone(), name); 2], "{default}");
        }
    }
}
