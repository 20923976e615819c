//! References to types that only a catalog can resolve, in statements and in stored expressions.
//!
//! A reference is a [`UserType`] without an array type. It has either a name or an OID, and never gets into a plan or
//! into the catalog. Stored expressions name a user-defined type with its schema, and an extension's type or function
//! without one, so they do not depend on the search path.

use std::sync::Arc;

use sqlparser::ast::{self, ArrayElemTypeDef, DataType};

use super::syntax;
use super::{data_type, fold, parse_expression, stored};
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::types::{Extended, Type, UserKind, UserType};

fn reference(oid: u32, schema: String, name: String, modifier: u32) -> Type {
    Type::User(Arc::new(UserType { oid, array_oid: modifier, schema, name, kind: UserKind::Enum(Vec::new()) }))
}

/// A reference to the type with this OID.
pub fn by_oid(oid: u32) -> Type {
    reference(oid, String::new(), String::new(), 0)
}

/// The schema, if one was written, and the name of a reference by name or of an array of one.
pub fn name_of(ty: &Type) -> Option<(Option<&str>, &str)> {
    match ty.element().unwrap_or(ty) {
        Type::User(user) if user.oid == 0 => Some(((!user.schema.is_empty()).then_some(&user.schema), &user.name)),
        _ => None,
    }
}

/// The modifier of a reference by name, such as the 3 of `vector(3)`. It is stored instead of the array type's OID.
pub fn modifier_of(ty: &Type) -> Option<u32> {
    match ty.element().unwrap_or(ty) {
        Type::User(user) if user.oid == 0 => Some(user.array_oid).filter(|modifier| *modifier > 0),
        _ => None,
    }
}

/// The modifier of an extension's type, if `name` is that of one which takes a modifier.
fn extension_modifier(name: &ast::ObjectName, modifiers: &[ast::TypeModifier]) -> Option<Result<u32, Error>> {
    let last = fold(name.0.last()?.as_ident()?);
    Extended::ALL.iter().find(|kind| kind.name() == last)?.max_dimensions()?;
    let modifiers: Vec<i64> = modifiers.iter().map(|it| it.to_string().parse().ok()).collect::<Option<_>>()?;
    Some(Type::from_name(&last, &modifiers).map(|ty| ty.modifier().cast_unsigned()))
}

fn element_mut(mut written: &mut DataType) -> &mut DataType {
    loop {
        match written {
            DataType::Array(ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _)) => {
                written = element;
            }
            element => return element,
        }
    }
}

fn element(mut written: &DataType) -> &DataType {
    while let DataType::Array(ArrayElemTypeDef::SquareBracket(inner, _) | ArrayElemTypeDef::Qualified(inner, _)) =
        written
    {
        written = inner;
    }
    written
}

/// The location of the name of a type that the library does not know.
pub fn type_start(written: &DataType) -> Option<sqlparser::tokenizer::Location> {
    match element(written) {
        DataType::Custom(name, _) => Some(name.0.first()?.as_ident()?.span.start),
        _ => None,
    }
}

/// The built-in type that `written` names, or else a reference to be resolved in the catalog.
///
/// # Errors
/// As [`data_type()`], except for unknown names.
pub fn type_or_reference(written: &DataType) -> Result<Type, Error> {
    // A user's type may be named `cstring`.
    let needs_catalog = |kind: Extended| kind.extension().is_some() || kind == Extended::Cstring;
    match data_type(written) {
        Ok(ty) if ty.element().unwrap_or(&ty).extended().is_some_and(needs_catalog) => {}
        Err(error) if error.code == SqlState::UNDEFINED_OBJECT => {}
        other => return other,
    }
    let modifier = match element(written) {
        DataType::Custom(name, modifiers) if !modifiers.is_empty() => {
            extension_modifier(name, modifiers).transpose()?
        }
        _ => None,
    };
    let mut parts = match element(written) {
        DataType::Custom(name, modifiers) if modifiers.is_empty() || modifier.is_some() => {
            name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect()
        }
        // The library takes some names for types of other dialects.
        other => match other.to_string() {
            name if name.contains(['(', ' ', '<']) => return data_type(written),
            name => vec![name.to_lowercase()],
        },
    };
    let is_array =
        matches!(written, DataType::Array(ArrayElemTypeDef::SquareBracket(..) | ArrayElemTypeDef::Qualified(..)));
    let name = parts.pop().unwrap_or_default();
    let ty = reference(0, parts.pop().unwrap_or_default(), name, modifier.unwrap_or(0));
    Ok(if is_array { ty.array() } else { ty })
}

/// A name in a stored expression that the catalog may define.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    /// A function, or else a type.
    pub is_function: bool,
    pub schema: Option<&'a str>,
    pub name: &'a str,
}

/// Replaces the names of functions and of types that are not built in, where `replacement` gives SQL text for them.
pub fn with_names(text: &str, mut replacement: impl FnMut(Name<'_>) -> Option<String>) -> String {
    with_names_replaced(text, &mut replacement)
}

/// Returns whether `replacement` has another name for the type.
fn replace_type(written: &mut DataType, replacement: &mut dyn FnMut(Name<'_>) -> Option<String>) -> bool {
    let Ok(ty) = type_or_reference(written) else { return false };
    let new = name_of(&ty).and_then(|(schema, name)| replacement(Name { is_function: false, schema, name }));
    let (Some(new), element) = (new, element_mut(written)) else { return false };
    let modifiers = if let DataType::Custom(_, modifiers) = element { std::mem::take(modifiers) } else { Vec::new() };
    *element = DataType::Custom(vec![ast::Ident::new(new)].into(), modifiers);
    true
}

/// Not generic, so that callers do not compile the tree's destructor.
fn with_names_replaced(text: &str, replacement: &mut dyn FnMut(Name<'_>) -> Option<String>) -> String {
    let Some(Ok(mut expr)) = text.contains([':', '(']).then(|| parse_expression(text)) else { return text.to_owned() };
    let mut has_changed = false;
    syntax::rewrite_expressions(&mut expr, &mut |part| match part {
        ast::Expr::Cast { data_type, .. } | ast::Expr::TypedString(ast::TypedString { data_type, .. }) => {
            has_changed |= replace_type(data_type, replacement);
        }
        ast::Expr::Function(call) => {
            if let ast::FunctionArguments::List(list) = &mut call.args
                && let Some(ast::FunctionArgumentClause::JsonReturningClause(clause)) = list.clauses.last_mut()
            {
                has_changed |= replace_type(&mut clause.data_type, replacement);
            }
            let parts: Vec<String> = call.name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect();
            if let Some((name, schema)) = parts.split_last()
                && let schema = schema.last().map(String::as_str)
                && let Some(new) = replacement(Name { is_function: true, schema, name })
            {
                call.name = vec![ast::Ident::new(new)].into();
                has_changed = true;
            }
        }
        _ => {}
    });
    if has_changed { stored::text(expr) } else { text.to_owned() }
}

/// A type as a stored expression names it.
pub fn stored_name(ty: &Type) -> String {
    match ty {
        Type::Array(element) => format!("{}[]", stored_name(element)),
        Type::User(user) => format!("{}.{}", quote_ident(&user.schema), quote_ident(&user.name)),
        other => other.to_string(),
    }
}

/// The type or reference that a text names, as in a cast.
pub fn of_text(written: &str) -> Option<Type> {
    match &parse_expression(&format!("NULL::{written}")).ok()? {
        ast::Expr::Cast { expr, data_type, .. } if matches!(**expr, ast::Expr::Value(_)) => {
            type_or_reference(data_type).ok()
        }
        _ => None,
    }
}
