//! Prints stored expressions as PostgreSQL does: with the types of literals, implicit casts, and its parentheses. Tools
//! compare such text to detect schema changes.
//!
//! Dumps and `ALTER COLUMN … TYPE` read the text again, so it must mean the same. Forms that are not known here are
//! printed as they were written.

use sqlparser::ast::{self, BinaryOperator, FunctionArguments, UnaryOperator};

use super::query::Layout;
use crate::bind::binder::{Binder, TypedExpr, strip_parentheses};
use crate::bind::expressions::domains::Declaration;
use crate::bind::expressions::operators::{all_of, binary_operator, like_operator};
use crate::bind::expressions::records::row_items;
use crate::bind::name_scope::Clause;
use crate::bind::writes::triggers::trigger_level;
use crate::cast::{CastContext, resolve_cast};
use crate::catalog::definition::qualified_name;
use crate::catalog::{Extension, Table};
use crate::format::{FormatSettings, decode_text, to_text};
use crate::functions::{BinaryFn, BinaryOp, listed_operators, overloads, resolve_binary};
use crate::keywords::quote_ident;
use crate::logical::expression::Expr;
use crate::parse::sql_json::json_form;
use crate::parse::{fold, parse_expression};
use crate::types::{Category, Extended, Type};
use crate::value::Value;

/// Each level binds what is below it again, so deeper ones are printed as they were written.
const DEPTH_MAX: usize = 64;

/// The precedence of a printed expression's top operator.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Precedence {
    Lowest,
    Or,
    And,
    Operator,
    Sum,
    Product,
    Atom,
}

pub(crate) type PrintedExpr = (String, Precedence);

pub(crate) struct Printer<'a> {
    pub(crate) binder: Binder<'a>,
    pub(crate) pretty: bool,
    /// Set for the query of a view, in which no form may be printed as it was written.
    pub(crate) layout: Option<Layout>,
    /// The expression belongs to a domain, whose only column is the keyword VALUE.
    pub(crate) is_of_domain: bool,
    pub(crate) depth: usize,
}

impl Binder<'_> {
    /// See [`crate::context::CatalogInfo::deparse`].
    pub fn deparse(&self, table: &Table, text: &str, ty: Option<&Type>, pretty: bool) -> Option<String> {
        let is_of_domain = self.catalog.type_definition(table.id).is_some();
        let mut printer =
            Printer { binder: self.for_table(table, Clause::Check), pretty, layout: None, is_of_domain, depth: 0 };
        let expr = parse_expression(text).ok()?;
        let piece = match ty {
            Some(ty) if printer.bind(&expr)?.ty == Type::Unknown => printer.converted(&expr, ty),
            _ => printer.piece(&expr),
        };
        Some(printer.parenthesize(piece?, Precedence::Lowest))
    }

    /// See [`crate::context::CatalogInfo::deparse_trigger_condition`].
    pub fn deparse_trigger_condition(&self, table: &Table, text: &str, pretty: bool) -> Option<String> {
        let mut binder = self.for_table(table, Clause::TriggerCondition);
        binder.level = trigger_level(table);
        let mut printer = Printer { binder, pretty, layout: None, is_of_domain: false, depth: 0 };
        let piece = printer.converted(&parse_expression(text).ok()?, &Type::Bool)?;
        Some(printer.parenthesize(piece, Precedence::Lowest))
    }
}

fn constant(binder: &Binder<'_>, value: &Value, ty: &Type) -> PrintedExpr {
    let settings = FormatSettings::default();
    if let Some(name) = object_name(binder, value, ty) {
        return (format!("'{}'::{ty}", name.replace('\'', "''")), Precedence::Atom);
    }
    // Words are left as they are stored: a default of an earlier release may be 'now', which is read anew each time.
    let is_time = ty.category() == Category::DateTime;
    let settings = if is_time { binder.context.format() } else { &settings };
    let read = value
        .as_str()
        .filter(|text| !is_time || !text.contains(|letter: char| letter.is_alphabetic() && letter != 'T'))
        .and_then(|text| decode_text(text, &ty.base(), settings).ok());
    let value = read.as_ref().unwrap_or(value);
    let (text, name) = (to_text(value, settings), type_name(binder, ty));
    let text = match value {
        Value::Null => format!("NULL::{name}"),
        Value::Bool(truth) => truth.to_string(),
        Value::Int32(0..) => text,
        Value::Numeric(_) if text.contains('.') && !text.starts_with('-') && ty.modifier() < 0 => text,
        _ => format!("'{}'::{name}", text.replace('\'', "''")),
    };
    (text, Precedence::Atom)
}

/// The session's name for the object that a literal of `regclass` or a similar type names.
fn object_name(binder: &Binder<'_>, literal: &Value, ty: &Type) -> Option<String> {
    let read =
        || resolve_cast(&Type::Unknown, ty, CastContext::Explicit).ok()?.apply(binder.context, literal.clone()).ok();
    let oid = || if let Value::Oid(oid) = read()? { Some(oid) } else { None };
    let text = literal.as_str();
    match ty {
        Type::Regclass => binder.context.relation_name(text?.parse().ok().or_else(oid)?),
        Type::Regtype => {
            let oid = oid()?;
            match binder.catalog.type_by_oid(oid) {
                Some(found) => Some(binder.catalog.visible_type_name(&binder.context.search_path().ok()?, found)),
                None => Some(Type::from_oid(oid)?.regtype_name()),
            }
        }
        Type::Extended(Extended::Regconfig | Extended::Regdictionary, _) => {
            let oid =
                crate::cast::cast(binder.context, text.and_then(|_| read())?, ty, &Type::Oid, CastContext::Implicit);
            let Ok(Value::Oid(oid)) = oid else { return None };
            crate::functions::text_search_name(binder.context, binder.catalog.text_search_object(oid)?.kind(), oid)
        }
        Type::Extended(Extended::Regproc | Extended::Regprocedure, _) => {
            text.and_then(|_| read()).map(|routine| to_text(&routine, &FormatSettings::default()))
        }
        _ => None,
    }
}

fn type_name(binder: &Binder<'_>, ty: &Type) -> String {
    // Without quotes, `bit` means `bit(1)`.
    if *ty == Extended::Bit.ty() { "\"bit\"".to_owned() } else { binder.visible_type_name(ty) }
}

/// The extension that provides the overload of a function for these argument types.
fn extension_of_call(name: &str, arguments: &[Type]) -> Option<&'static str> {
    let types = || arguments.iter().map(Type::oid);
    overloads(name).iter().find(|it| it.parameters.iter().map(|parameter| parameter.ty.oid()).eq(types()))?.extension()
}

/// The type that PostgreSQL's operators take for values of this one.
pub(crate) fn operand_type(ty: &Type) -> Type {
    if let Type::Varchar(_) = ty { Type::Text } else { ty.base() }
}

impl Printer<'_> {
    pub(crate) fn bind(&mut self, expr: &ast::Expr) -> Option<TypedExpr> {
        self.binder.expression(expr).ok()
    }

    /// `None` unless the operator is user-defined.
    fn defined_operator(&mut self, left: &ast::Expr, op: &BinaryOperator, right: &ast::Expr) -> Option<PrintedExpr> {
        if !self.binder.catalog.has_routines() {
            return None;
        }
        let operands = [self.bind(left)?, self.bind(right)?];
        let call = self.binder.find_operator(op, operands.each_ref()).ok()??.call;
        let (left, right) =
            (self.converted(left, &call.argument_types[0])?, self.converted(right, &call.argument_types[1])?);
        let (routine, path) = (&call.routine, self.binder.context.search_path().ok()?);
        let symbol = match self.binder.catalog.routine_is_visible(&path, routine) {
            true => routine.name.clone(),
            false => format!("OPERATOR({}.{})", crate::keywords::quote_ident(&routine.schema.name), routine.name),
        };
        Some((
            format!(
                "{} {symbol} {}",
                self.parenthesize(left, Precedence::Atom),
                self.parenthesize(right, Precedence::Atom)
            ),
            Precedence::Operator,
        ))
    }

    /// As an operand of what needs at least this rank.
    pub(crate) fn parenthesize(&self, (text, precedence): PrintedExpr, least: Precedence) -> String {
        if precedence == Precedence::Atom || (self.pretty && precedence >= least) { text } else { format!("({text})") }
    }

    pub(crate) fn operand(&mut self, expr: &ast::Expr, least: Precedence) -> Option<String> {
        self.piece(expr).map(|piece| self.parenthesize(piece, least))
    }

    fn cast(&self, piece: PrintedExpr, ty: &Type) -> PrintedExpr {
        let (text, name) = (self.parenthesize(piece, Precedence::Atom), type_name(&self.binder, ty));
        (if self.pretty { format!("{text}::{name}") } else { format!("({text})::{name}") }, Precedence::Atom)
    }

    /// With the conversion to `ty` that it gets unasked.
    pub(crate) fn converted(&mut self, expr: &ast::Expr, ty: &Type) -> Option<PrintedExpr> {
        match self.bind(expr)? {
            TypedExpr { expr: Expr::Constant(value), ty: Type::Unknown, .. } if *ty == Type::Unknown => {
                let quoted = value.as_str().map(|text| format!("'{}'", text.replace('\'', "''")));
                Some((quoted.unwrap_or_else(|| "NULL".to_owned()), Precedence::Atom))
            }
            TypedExpr { expr: Expr::Constant(value), ty: Type::Unknown, .. } => {
                Some(constant(&self.binder, &value, &ty.base()))
            }
            // Operators and functions take the base type of a domain.
            TypedExpr { declaration: Declaration::Domain(_), .. } if *ty != Type::Unknown => {
                self.piece(expr).map(|piece| self.cast(piece, &ty.base()))
            }
            TypedExpr { ty: own, .. }
                if own.same_base(ty) || (own.is_integer() && ty.is_integer()) || *ty == Type::Unknown =>
            {
                self.piece(expr)
            }
            _ => self.piece(expr).map(|piece| self.cast(piece, &ty.base())),
        }
    }

    /// One of several expressions that get a common type. Unlike operators, these also convert between integers.
    pub(crate) fn unified(&mut self, expr: &ast::Expr, ty: &Type) -> Option<String> {
        let own = self.bind(expr)?.ty;
        let piece = match own.is_integer() && !own.same_base(ty) && self.layout.is_some() {
            true => self.piece(expr).map(|piece| self.cast(piece, &ty.base()))?,
            false => self.converted(expr, ty)?,
        };
        Some(self.parenthesize(piece, Precedence::Lowest))
    }

    fn array(&mut self, items: &[ast::Expr], ty: &Type) -> Option<PrintedExpr> {
        let has_subarrays = items.iter().any(|item| self.bind(item).is_some_and(|item| item.ty.element().is_some()));
        let ty = if has_subarrays && ty.element().is_none() { &ty.clone().array() } else { ty };
        let items = items.iter().map(|item| self.unified(item, ty)).collect::<Option<Vec<_>>>()?;
        Some((format!("ARRAY[{}]", items.join(", ")), Precedence::Atom))
    }

    /// The items of an array constructor, if none has a type of its own.
    fn literal_items<'e>(&mut self, expr: &'e ast::Expr) -> Option<&'e [ast::Expr]> {
        let ast::Expr::Array(array) = strip_parentheses(expr) else { return None };
        array
            .elem
            .iter()
            .all(|item| self.bind(item).is_some_and(|it| it.ty == Type::Unknown))
            .then_some(&array.elem[..])
    }

    pub(crate) fn list<'e>(&mut self, items: impl Iterator<Item = (&'e ast::Expr, &'e Type)>) -> Option<String> {
        let items =
            items.map(|(item, ty)| self.converted(item, ty).map(|piece| self.parenthesize(piece, Precedence::Lowest)));
        Some(items.collect::<Option<Vec<_>>>()?.join(", "))
    }

    pub(crate) fn piece(&mut self, expr: &ast::Expr) -> Option<PrintedExpr> {
        if self.layout.is_some() {
            return crate::parse::depth::with_statement_stack(|| self.query_piece(strip_parentheses(expr)));
        }
        self.depth += 1;
        let piece = if self.depth < DEPTH_MAX { self.expression_node(strip_parentheses(expr)) } else { None };
        self.depth -= 1;
        piece
    }

    pub(crate) fn expression_node(&mut self, expr: &ast::Expr) -> Option<PrintedExpr> {
        use ast::Expr as E;

        if let Some(items) = row_items(expr) {
            return Some((
                format!("ROW({})", self.list(items.iter().zip(std::iter::repeat(&Type::Unknown)))?),
                Precedence::Atom,
            ));
        }
        let TypedExpr { expr: bound, ty, .. } = self.bind(expr)?;
        let test = |printer: &mut Self, operand, words| {
            Some((format!("{} IS {words}", printer.operand(operand, Precedence::Atom)?), Precedence::Operator))
        };
        if let E::Cast { expr: operand, data_type, .. } = expr
            && let Some(domain) = self.binder.visible_domain_name(data_type)
        {
            let text = self.converted(operand, &ty).map(|piece| self.parenthesize(piece, Precedence::Atom))?;
            return Some((
                if self.pretty { format!("{text}::{domain}") } else { format!("({text})::{domain}") },
                Precedence::Atom,
            ));
        }
        let is_of_trigger = self.binder.level.scope.clause == Clause::TriggerCondition;
        Some(match (expr, &bound) {
            (E::CompoundIdentifier(parts), Expr::Column(_)) if is_of_trigger => {
                (Vec::from_iter(parts.iter().map(|part| quote_ident(&fold(part)))).join("."), Precedence::Atom)
            }
            (E::QualifiedWildcard(name, _), _) if is_of_trigger => {
                (format!("{}.*", fold(name.0.last()?.as_ident()?)), Precedence::Atom)
            }
            (E::Identifier(name), _) if is_of_trigger && ty.is_record() => {
                (format!("{}.*", fold(name)), Precedence::Atom)
            }
            (E::IsDistinctFrom(left, right), _) if is_of_trigger => self.distinct(left, right)?,
            (E::IsNotDistinctFrom(left, right), _) if is_of_trigger => {
                let piece = self.distinct(left, right)?;
                (format!("NOT {}", self.parenthesize(piece, Precedence::Operator)), Precedence::And)
            }
            (E::Identifier(_), Expr::Column(_)) if self.is_of_domain => ("VALUE".to_owned(), Precedence::Atom),
            (E::Identifier(name), Expr::Column(_)) => (quote_ident(&fold(name)), Precedence::Atom),
            (E::Value(_) | E::Interval(_) | E::UnaryOp { .. }, Expr::Constant(value)) => {
                constant(&self.binder, value, if ty == Type::Unknown { &Type::Text } else { &ty })
            }
            (E::TypedString(typed), _) if ty.modifier() >= 0 => {
                constant(&self.binder, &Value::text(typed.value.value.clone().into_string()?), &ty)
            }
            (E::TypedString(typed), _) => self.converted(&E::Value(typed.value.clone()), &ty)?,
            (E::Interval(interval), _) => self.converted(&interval.value, &ty)?,
            (E::Cast { expr: operand, .. }, _) if matches!(strip_parentheses(operand), E::Array(array) if array.elem.is_empty()) => {
                (format!("ARRAY[]::{}", self.binder.visible_type_name(&ty)), Precedence::Atom)
            }
            // A cast of the whole array would convert from text, which is not immutable for every type.
            (E::Cast { expr: operand, .. }, _) if ty.modifier() < 0 && self.literal_items(operand).is_some() => {
                let items = self.literal_items(operand)?;
                match ty.element() {
                    Some(element) => self.array(items, element)?,
                    None => self.piece(operand).map(|piece| self.cast(piece, &ty))?,
                }
            }
            (E::Cast { expr: operand, .. }, _) => match self.bind(operand)? {
                TypedExpr { expr: Expr::Constant(value), ty: Type::Unknown, .. } => constant(&self.binder, &value, &ty),
                own if own.ty == ty && !matches!(own.declaration, Declaration::Domain(_)) => self.piece(operand)?,
                _ => self.piece(operand).map(|piece| self.cast(piece, &ty))?,
            },
            (E::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right }, _) => {
                let precedence = if *op == BinaryOperator::And { Precedence::And } else { Precedence::Or };
                let first = match strip_parentheses(left) {
                    E::BinaryOp { op: before, .. } if before == op => self.piece(left)?.0,
                    _ => self.condition(left, precedence)?,
                };
                (format!("{first} {op} {}", self.condition(right, precedence)?), precedence)
            }
            (E::BinaryOp { left, op, right }, _) => match self.defined_operator(left, op, right) {
                Some(piece) => piece,
                None => self.binary(left, binary_operator(op).ok()?, right)?,
            },
            (
                E::Like { negated, expr: text, pattern, .. } | E::ILike { negated, expr: text, pattern, .. },
                Expr::Binary(_),
            ) => {
                let op = like_operator(matches!(expr, E::ILike { .. }), *negated);
                self.binary(text, binary_operator(op).ok()?, pattern)?
            }
            (E::Between { expr, negated: false, low, high }, _) => {
                let (low, high) =
                    (self.binary(expr, BinaryOp::GreaterEqual, low)?, self.binary(expr, BinaryOp::LessEqual, high)?);
                (
                    format!(
                        "{} AND {}",
                        self.parenthesize(low, Precedence::And),
                        self.parenthesize(high, Precedence::And)
                    ),
                    Precedence::And,
                )
            }
            (E::In { expr, target: ast::InTarget::List(list), negated, .. }, _) if row_items(expr).is_none() => {
                self.in_list(expr, list, *negated)?
            }
            (E::AnyOp { left, right, .. } | E::AllOp { left, right, .. }, Expr::Quantified(any)) => {
                self.quantified(left, &any.op, any.all, right)?
            }
            (E::Like { expr, pattern, .. } | E::ILike { expr, pattern, .. }, Expr::Quantified(any)) => {
                self.quantified(expr, &any.op, any.all, all_of(pattern).unwrap_or(pattern))?
            }
            (E::Array(array), _) => self.array(&array.elem, ty.element()?)?,
            (E::UnaryOp { op: UnaryOperator::Not, expr }, _) => {
                (format!("NOT {}", self.condition(expr, Precedence::Operator)?), Precedence::And)
            }
            (E::UnaryOp { op, expr }, _) => {
                (format!("{op} {}", self.operand(expr, Precedence::Atom)?), Precedence::Operator)
            }
            (E::IsNull(operand), _) => test(self, operand, "NULL")?,
            (E::IsNotNull(operand), _) => test(self, operand, "NOT NULL")?,
            (E::IsTrue(operand), _) => (self.condition(operand, Precedence::Atom)? + " IS TRUE", Precedence::Operator),
            (E::IsFalse(operand), _) => {
                (self.condition(operand, Precedence::Atom)? + " IS FALSE", Precedence::Operator)
            }
            (E::Function(call), _) => (self.call(call, &bound, &ty)?, Precedence::Atom),
            _ if self.layout.is_some() => return None,
            _ => self.as_in_query(expr).unwrap_or_else(|| (expr.to_string(), Precedence::Lowest)),
        })
    }

    pub(crate) fn binary(&mut self, left: &ast::Expr, op: BinaryOp, right: &ast::Expr) -> Option<PrintedExpr> {
        let function = resolve_binary(op, &self.bind(left)?.ty, &self.bind(right)?.ty).ok()?;
        let mut side = |side: &ast::Expr, ty: &Type| {
            let own = self.bind(side)?.ty;
            // PostgreSQL concatenates text with any other type, without a cast.
            let is_as_written = op == BinaryOp::Concat
                && *ty == Type::Text
                && own != Type::Unknown
                && own.category() != Category::String;
            if is_as_written && self.layout.is_some() {
                self.piece(side)
            } else {
                self.converted(side, &operand_type(ty))
            }
        };
        let (left, right) = (side(left, &function.left)?, side(right, &function.right)?);
        let (precedence, on_left, on_right) = match op {
            BinaryOp::Add | BinaryOp::Subtract => (Precedence::Sum, Precedence::Sum, Precedence::Product),
            BinaryOp::Multiply | BinaryOp::Divide | BinaryOp::Modulo => {
                (Precedence::Product, Precedence::Product, Precedence::Atom)
            }
            _ => (Precedence::Operator, Precedence::Atom, Precedence::Atom),
        };
        let symbol = self.operator_symbol(&function);
        Some((
            format!("{} {symbol} {}", self.parenthesize(left, on_left), self.parenthesize(right, on_right)),
            precedence,
        ))
    }

    /// `left op ANY (array)` or `left op ALL (array)`.
    fn quantified(&mut self, left: &ast::Expr, op: &BinaryFn, is_all: bool, array: &ast::Expr) -> Option<PrintedExpr> {
        let left = if op.left.is_record() { self.piece(left)? } else { self.converted(left, &operand_type(&op.left))? };
        let array = match self.bind(array)?.ty {
            Type::Unknown => self.converted(array, &operand_type(&op.right).array())?,
            _ => self.piece(array)?,
        };
        let (left, array) = (self.parenthesize(left, Precedence::Atom), self.parenthesize(array, Precedence::Lowest));
        Some((
            format!("{left} {} {} ({array})", self.operator_symbol(op), if is_all { "ALL" } else { "ANY" }),
            Precedence::Lowest,
        ))
    }

    /// The schema of an extension, unless the search path includes it.
    fn hidden_schema(&self, extension: Option<&str>) -> Option<String> {
        let schema = self.binder.catalog.extension(extension?)?.schema_name();
        let path = self.binder.context.search_path().ok()?.effective(self.binder.catalog, true);
        (!path.iter().any(|searched| searched == schema)).then(|| schema.to_owned())
    }

    /// The qualified name of an extension's function that the search path does not find.
    pub(crate) fn qualified_function(&self, name: &str, arguments: &[Type]) -> Option<String> {
        Some(qualified_name(&self.hidden_schema(extension_of_call(name, arguments))?, name))
    }

    pub(crate) fn operator_symbol(&self, function: &BinaryFn) -> String {
        let wanted = (function.op.symbol(), function.left.oid(), function.right.oid());
        let listed = listed_operators().iter().find(|it| (it.name, it.left, it.right) == wanted);
        self.operator_name(wanted.0, listed.and_then(|it| it.extension))
    }

    /// Without its schema, PostgreSQL would take an extension's operator for the one on `text`.
    fn operator_name(&self, symbol: &str, extension: Option<&str>) -> String {
        self.hidden_schema(extension)
            .map_or_else(|| symbol.to_owned(), |schema| format!("OPERATOR({}.{symbol})", quote_ident(&schema)))
    }

    /// IS DISTINCT FROM. PostgreSQL compares two row constructors field by field.
    fn distinct(&mut self, left: &ast::Expr, right: &ast::Expr) -> Option<PrintedExpr> {
        let is_plain = |items: &[ast::Expr]| !items.iter().any(|it| matches!(it, ast::Expr::QualifiedWildcard(..)));
        if let (Some(left), Some(right)) = (row_items(left), row_items(right))
            && left.len() > 1
            && is_plain(&left)
            && is_plain(&right)
        {
            let pairs = left
                .iter()
                .zip(right.iter())
                .map(|(left, right)| self.distinct(left, right).map(|piece| self.parenthesize(piece, Precedence::Or)));
            return Some((pairs.collect::<Option<Vec<_>>>()?.join(" OR "), Precedence::Or));
        }
        let (left_type, right_type) = (self.bind(left)?.ty, self.bind(right)?.ty);
        let (left, right) = if left_type.is_record() || right_type.is_record() {
            (self.piece(left)?, self.piece(right)?)
        } else {
            let equal = resolve_binary(BinaryOp::Equal, &left_type, &right_type).ok()?;
            (self.converted(left, &operand_type(&equal.left))?, self.converted(right, &operand_type(&equal.right))?)
        };
        let (left, right) = (self.parenthesize(left, Precedence::Atom), self.parenthesize(right, Precedence::Atom));
        Some((format!("{left} IS DISTINCT FROM {right}"), Precedence::Operator))
    }

    fn in_list(&mut self, operand: &ast::Expr, list: &[ast::Expr], negated: bool) -> Option<PrintedExpr> {
        if let [one] = list {
            return self.binary(operand, if negated { BinaryOp::NotEqual } else { BinaryOp::Equal }, one);
        }
        let types =
            std::iter::once(operand).chain(list).map(|item| Some(self.bind(item)?.ty)).collect::<Option<Vec<_>>>()?;
        let common = crate::cast::common_type("IN", &types).ok()?.base();
        let compared = operand_type(&common);
        let mut array = self.array(list, &common)?;
        if compared != common {
            array = self.cast(array, &Type::Array(Box::new(compared.clone())));
        }
        let operand = self.converted(operand, &compared)?;
        let (symbol, quantifier) = if negated { ("<>", "ALL") } else { ("=", "ANY") };
        let symbol = self.operator_name(symbol, Extension::of_type(&compared));
        Some((
            format!("{} {symbol} {quantifier} ({})", self.parenthesize(operand, Precedence::Atom), array.0),
            Precedence::Lowest,
        ))
    }

    /// Whether a call with the name of an SQL/JSON function means a user-defined one.
    pub(crate) fn calls_routine(&self, call: &ast::Function, bound: &Expr) -> bool {
        self.binder.called_routine(call, bound).is_some()
    }

    fn call(&mut self, call: &ast::Function, bound: &Expr, result: &Type) -> Option<String> {
        if let Some(form) = json_form(call).filter(|_| !self.calls_routine(call, bound)) {
            return self.json_call(form, call);
        }
        let name = fold(call.name.0.last()?.as_ident()?);
        let FunctionArguments::List(list) = &call.args else { return Some(name.to_uppercase()) };
        let routine = self.binder.called_routine(call, bound);
        let positional = list.args.iter().map(|argument| match argument {
            ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => Some(expr),
            _ => None,
        });
        let Some(arguments) = positional.collect::<Option<Vec<_>>>().map(Vec::into_iter) else {
            return Some(call.to_string().replace("VARIADIC => ", "VARIADIC "));
        };
        if let Some((name, types)) = routine {
            return Some(format!("{name}({})", self.list(arguments.zip(&types))?));
        }
        let untyped = std::iter::repeat(&Type::Unknown);
        Some(match bound {
            _ if matches!(&name[..], "current_time" | "current_timestamp" | "localtime" | "localtimestamp") => {
                format!("{}({})", name.to_uppercase(), self.list(arguments.zip(untyped))?)
            }
            // In an ICU collation these two are bound as a function of one sort key.
            Expr::Function(function, _) if !matches!(&name[..], "greatest" | "least") => {
                let name = self.qualified_function(&name, &function.arguments).unwrap_or_else(|| quote_ident(&name));
                format!("{name}({})", self.list(arguments.zip(&function.arguments))?)
            }
            _ if matches!(&name[..], "coalesce" | "nullif" | "greatest" | "least") => {
                format!("{}({})", name.to_uppercase(), self.list(arguments.zip(std::iter::repeat(result)))?)
            }
            // Binding has replaced the call, so the types of its parameters are not known.
            _ => format!("{}({})", quote_ident(&name), self.list(arguments.zip(untyped))?),
        })
    }
}
