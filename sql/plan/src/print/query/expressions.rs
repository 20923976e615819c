//! Prints the expressions of a query. The forms that table expressions have too are in [`crate::print::definitions`].

use sqlparser::ast::{self, AccessExpr, BinaryOperator, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::direction;
use crate::bind::binder::{TypedExpr, strip_parentheses};
use crate::bind::expressions::records::{is_all_fields, row_items};
use crate::catalog::definition::qualified_name;
use crate::functions::{BinaryOp, overloads};
use crate::keywords::quote_ident;
use crate::logical::expression::Expr;
use crate::parse::sql_json::{has_json_clauses, json_form};
use crate::parse::syntax::{self, DeepCopy, RewriteEvent};
use crate::parse::{FrameExclusion, Marker, fold, long_list};
use crate::print::definitions::{Precedence, PrintedExpr, Printer};
use crate::types::Type;

fn raw(text: String) -> ast::Expr {
    ast::Expr::Identifier(ast::Ident::new(text))
}

fn parts_of(name: &ast::ObjectName) -> Vec<ast::Ident> {
    name.0.iter().filter_map(|part| part.as_ident().cloned()).collect()
}

/// The query of `(SELECT …)::type`.
fn cast_subquery(expr: &ast::Expr) -> Option<&ast::Query> {
    let ast::Expr::Cast { expr, .. } = strip_parentheses(expr) else { return None };
    if let ast::Expr::Subquery(query) = strip_parentheses(expr) { Some(query) } else { None }
}

impl Printer<'_> {
    pub(crate) fn query_piece(&mut self, expr: &ast::Expr) -> Option<PrintedExpr> {
        use ast::Expr as E;

        crate::cancel::check_interrupt().ok()?;
        // A subquery brings its own parentheses, and the pretty form adds more where it is an operand.
        let of_subquery = if self.pretty { Precedence::Operator } else { Precedence::Atom };
        let negate = |printer: &Self, piece: PrintedExpr, negated: bool| match negated {
            true => (format!("NOT {}", printer.parenthesize(piece, Precedence::Operator)), Precedence::And),
            false => piece,
        };
        if let Some(items) = row_items(expr) {
            return Some((format!("ROW({})", self.row_list(&items)?), Precedence::Atom));
        }
        Some(match expr {
            E::Identifier(name) => (self.name_reference(expr, std::slice::from_ref(name))?, Precedence::Atom),
            E::CompoundIdentifier(parts) => (self.name_reference(expr, parts)?, Precedence::Atom),
            E::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(number), .. }) => {
                (number.clone(), Precedence::Atom)
            }
            E::QualifiedWildcard(name, _) => (self.whole_row(&parts_of(name))?, Precedence::Atom),
            E::CompoundFieldAccess { root, access_chain } => (self.access_chain(root, access_chain)?, Precedence::Atom),
            E::Subquery(query) => (self.subquery(query, false)?, of_subquery),
            E::Exists { subquery, negated } => {
                let text = format!("(EXISTS {})", self.subquery(subquery, false)?);
                negate(self, (text, of_subquery), *negated)
            }
            E::In { expr, target: ast::InTarget::Subquery(query), negated, .. } => {
                let text = format!("({} IN {})", self.compared(expr)?, self.subquery(query, false)?);
                negate(self, (text, of_subquery), *negated)
            }
            E::AnyOp { left, compare_op, right, .. } | E::AllOp { left, compare_op, right } => {
                let word = if matches!(expr, E::AnyOp { .. }) { "ANY" } else { "ALL" };
                if let E::Subquery(query) = &**right {
                    let is_in = word == "ANY" && *compare_op == BinaryOperator::Eq;
                    let op = if is_in { "IN".to_owned() } else { format!("{compare_op} {word}") };
                    return Some((
                        format!("({} {op} {})", self.compared(left)?, self.subquery(query, false)?),
                        of_subquery,
                    ));
                }
                let bound = self.bind(expr)?.expr;
                let symbol = match &bound {
                    Expr::Quantified(any) => self.operator_symbol(&any.op),
                    _ => compare_op.to_string(),
                };
                let (left, right) = match bound {
                    // Without the cast, it would be read as a comparison with each row of the subquery.
                    Expr::Quantified(any) if cast_subquery(right).is_some() => {
                        let query = cast_subquery(right)?;
                        let ty = self.binder.visible_type_name(&any.op.right.clone().array());
                        (
                            self.converted(left, &any.op.left).map(|it| self.parenthesize(it, Precedence::Atom))?,
                            format!("({})::{ty}", self.subquery(query, false)?),
                        )
                    }
                    Expr::Quantified(any) => (
                        self.converted(left, &any.op.left).map(|piece| self.parenthesize(piece, Precedence::Atom))?,
                        self.literal_as(right, &any.op.right.clone().array())?,
                    ),
                    _ => (self.untyped(left, Precedence::Atom)?, self.untyped(right, Precedence::Lowest)?),
                };
                (format!("{left} {symbol} {word} ({right})"), Precedence::Lowest)
            }
            E::In { expr: operand, target: ast::InTarget::List(list), negated, .. }
                if row_items(operand).is_some() || long_list::is_long(list) =>
            {
                let items = long_list::items(list).map(|item| self.untyped(&*item.ok()?, Precedence::Lowest));
                let items = items.collect::<Option<Vec<_>>>()?.join(", ");
                (
                    format!("{} {}IN ({items})", self.compared(operand)?, if *negated { "NOT " } else { "" }),
                    Precedence::Lowest,
                )
            }
            E::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                let precedence = if *op == BinaryOperator::And { Precedence::And } else { Precedence::Or };
                let (mut operands, mut first) = (vec![&**right], &**left);
                while let E::BinaryOp { left, op: before, right } = strip_parentheses(first)
                    && before == op
                {
                    operands.push(right);
                    first = left;
                }
                let operands = std::iter::once(first).chain(operands.into_iter().rev());
                let operands =
                    operands.map(|operand| self.condition(operand, precedence)).collect::<Option<Vec<_>>>()?;
                (operands.join(&format!(" {op} ")), precedence)
            }
            E::BinaryOp { left, op: BinaryOperator::Overlaps, right } => {
                (format!("({} OVERLAPS {})", self.compared(left)?, self.compared(right)?), Precedence::Atom)
            }
            E::BinaryOp { left, op, right } if row_items(left).is_some() && row_items(right).is_some() => {
                (format!("{} {op} {}", self.compared(left)?, self.compared(right)?), Precedence::Lowest)
            }
            E::Between { expr, negated: true, low, high } => {
                let (low, high) =
                    (self.binary(expr, BinaryOp::Less, low)?, self.binary(expr, BinaryOp::Greater, high)?);
                (
                    format!(
                        "{} OR {}",
                        self.parenthesize(low, Precedence::Or),
                        self.parenthesize(high, Precedence::Or)
                    ),
                    Precedence::Or,
                )
            }
            E::Case { operand, conditions, else_result, .. } => {
                let ty = self.bind(expr)?.ty;
                (self.case(operand.as_deref(), conditions, else_result.as_deref(), &ty)?, Precedence::Atom)
            }
            E::Function(call) => (self.function(expr, call)?, Precedence::Atom),
            E::Extract { field, expr, .. } => {
                let field = field.to_string().to_lowercase();
                (format!("EXTRACT({field} FROM {})", self.untyped(expr, Precedence::Lowest)?), Precedence::Atom)
            }
            _ => {
                return self
                    .keyword_call(expr)
                    .or_else(|| self.expression_node(expr))
                    .or_else(|| self.with_printed_operands(expr));
            }
        })
    }

    /// Prints a form in the parser's spelling.
    fn with_printed_operands(&mut self, expr: &ast::Expr) -> Option<PrintedExpr> {
        let mut copy = expr.deep_copy();
        let (mut is_operand, mut is_printed) = (false, true);
        syntax::rewrite(&mut copy, &mut |node| {
            if let RewriteEvent::BeforeOperands(part) = node
                && std::mem::replace(&mut is_operand, true)
                && is_printed
            {
                match self.untyped(part, Precedence::Atom) {
                    Some(text) => *part = raw(text),
                    None => is_printed = false,
                }
            }
        });
        is_printed.then(|| (copy.to_string(), Precedence::Lowest))
    }

    /// An operand whose type the context decides, so that a literal must stay without one.
    pub(super) fn untyped(&mut self, expr: &ast::Expr, least: Precedence) -> Option<String> {
        match self.bind(expr) {
            Some(TypedExpr { expr: Expr::Constant(value), ty: Type::Unknown, .. }) => {
                Some(value.as_str().map_or_else(|| "NULL".to_owned(), |text| format!("'{}'", text.replace('\'', "''"))))
            }
            _ => self.operand(expr, least),
        }
    }

    /// An expression that has the type `ty` if it is a literal without one.
    pub(super) fn literal_as(&mut self, expr: &ast::Expr, ty: &Type) -> Option<String> {
        let piece = if self.bind(expr)?.ty == Type::Unknown { self.converted(expr, ty) } else { self.piece(expr) };
        Some(self.parenthesize(piece?, Precedence::Lowest))
    }

    pub(crate) fn condition(&mut self, expr: &ast::Expr, least: Precedence) -> Option<String> {
        match strip_parentheses(expr) {
            ast::Expr::Value(_) => self.literal_as(expr, &Type::Bool),
            _ => self.operand(expr, least),
        }
    }

    pub(super) fn plain_list(&mut self, items: &[ast::Expr]) -> Option<String> {
        Some(items.iter().map(|item| self.untyped(item, Precedence::Lowest)).collect::<Option<Vec<_>>>()?.join(", "))
    }

    /// One side of a comparison that may be between rows.
    fn compared(&mut self, operand: &ast::Expr) -> Option<String> {
        match row_items(operand) {
            Some(items) if items.len() > 1 => Some(format!("({})", self.row_list(&items)?)),
            _ => self.untyped(operand, Precedence::Atom),
        }
    }

    pub(super) fn row_list(&mut self, items: &[ast::Expr]) -> Option<String> {
        let mut texts = Vec::new();
        for item in items {
            let is_record = matches!(item, ast::Expr::QualifiedWildcard(..)) && self.bind(item)?.ty.is_record();
            if is_record || is_all_fields(item) {
                texts.extend(self.fields(item)?.into_iter().map(|(_, text)| text));
            } else {
                let text = self.untyped(item, Precedence::Lowest)?;
                texts.push(self.unexpanded(item, text)?);
            }
        }
        Some(texts.join(", "))
    }

    /// The names and texts of the fields that `(record).*` expands to.
    pub(super) fn fields(&mut self, expr: &ast::Expr) -> Option<Vec<(String, String)>> {
        let (ty, record) = (self.bind(expr)?.ty, self.operand(expr, Precedence::Lowest)?);
        let fields = ty.fields()?;
        let field = |(name, at): (String, usize)| (name, format!("({record}).{}", quote_ident(&fields[at].name)));
        Some(self.binder.nameable_fields(&ty).into_iter().map(field).collect())
    }

    /// The text and the result name of a reference to a column; `None` for any other expression.
    pub(super) fn column_reference(&mut self, expr: &ast::Expr) -> Option<(String, String)> {
        let names = match strip_parentheses(expr) {
            ast::Expr::Identifier(name) => vec![fold(name)],
            ast::Expr::CompoundIdentifier(parts) => parts.iter().map(fold).collect(),
            _ => return None,
        };
        let (name, qualifiers) = names.split_last()?;
        let qualifier = qualifiers.split_last().map(|(table, rest)| (rest.last(), table));
        for depth in (0..=self.binder.outer.len()).rev() {
            let level = self.binder.outer.get(depth).unwrap_or(&self.binder.level);
            if let Some(column) = level.find_star(qualifier, name).ok()? {
                let (text, name) = self.layout().levels.get(depth)?.reference(column)?;
                let is_bare = self.layout().is_of_policy && self.binder.outer.is_empty();
                return Some((if is_bare { quote_ident(&name) } else { text }, name));
            }
        }
        None
    }

    /// A column, a system column, a whole row, or a function that is written without parentheses.
    fn name_reference(&mut self, expr: &ast::Expr, parts: &[ast::Ident]) -> Option<String> {
        if let Some((text, _)) = self.column_reference(expr) {
            return Some(text);
        }
        if let Some(text) = self.parameter(parts).filter(|_| self.binder.relation_column(parts).is_err()) {
            return Some(text);
        }
        let (last, qualifier) = parts.split_last()?;
        match fold(last) {
            name if name == "ctid" || name == "tableoid" => {
                Some(if qualifier.is_empty() { name } else { format!("{}.{name}", self.item_name(qualifier)?) })
            }
            name => Some(self.whole_row(parts).unwrap_or_else(|| name.to_uppercase())),
        }
    }

    fn whole_row(&self, name: &[ast::Ident]) -> Option<String> {
        self.item_name(name).map(|item| item + ".*").or_else(|| self.parameter(name))
    }

    /// An item of a select list, of VALUES or of ROW. A cast keeps a whole row from being expanded there.
    pub(super) fn list_item(&mut self, expr: &ast::Expr, ty: &Type) -> Option<String> {
        let text = self.literal_as(expr, ty)?;
        self.unexpanded(expr, text)
    }

    fn unexpanded(&mut self, expr: &ast::Expr, text: String) -> Option<String> {
        if !text.ends_with(".*") || self.piece(expr)?.1 != Precedence::Atom {
            return Some(text);
        }
        let ty = self.bind(expr)?.ty;
        Some(format!("{text}::{}", self.binder.visible_type_name(&ty)))
    }

    fn access_chain(&mut self, root: &ast::Expr, mut chain: &[AccessExpr]) -> Option<String> {
        let mut value = root.deep_copy();
        // The parser leaves the qualifiers of a subscripted column in the chain.
        if let ast::Expr::Identifier(first) = root {
            let mut parts = vec![first.clone()];
            while let [AccessExpr::Dot(ast::Expr::Identifier(part)), rest @ ..] = chain {
                parts.push(part.clone());
                chain = rest;
            }
            value = ast::Expr::CompoundIdentifier(parts);
        }
        let mut text = self.operand(&value, Precedence::Lowest)?;
        let mut is_bare = self.column_reference(&value).is_some();
        for (at, access) in chain.iter().enumerate() {
            match access {
                AccessExpr::Dot(ast::Expr::Identifier(name)) if Marker::AllFields.is_name(name) => {}
                AccessExpr::Dot(ast::Expr::Identifier(name)) => {
                    let root = Box::new(ast::Expr::Nested(Box::new(value.deep_copy())));
                    let ty = self
                        .bind(&ast::Expr::CompoundFieldAccess {
                            root,
                            access_chain: chain[..at].iter().map(DeepCopy::deep_copy).collect(),
                        })?
                        .ty;
                    let (name, fields) = (fold(name), self.binder.nameable_fields(&ty));
                    let present = fields.iter().find(|(own, _)| *own == name).and_then(|(_, at)| ty.fields()?.get(*at));
                    text = format!("({text}).{}", quote_ident(present.map_or(&name, |field| &field.name)));
                }
                AccessExpr::Dot(_) => return None,
                AccessExpr::Subscript(subscript) => {
                    let mut bound = |it: Option<&ast::Expr>| {
                        it.map_or(Some(String::new()), |it| self.untyped(it, Precedence::Lowest))
                    };
                    let inside = match subscript {
                        ast::Subscript::Index { index } => bound(Some(index))?,
                        ast::Subscript::Slice { lower_bound, upper_bound, .. } => {
                            format!("{}:{}", bound(lower_bound.as_ref())?, bound(upper_bound.as_ref())?)
                        }
                    };
                    text = if is_bare { format!("{text}[{inside}]") } else { format!("({text})[{inside}]") };
                }
            }
            is_bare = true;
        }
        Some(text)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        branches: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
        ty: &Type,
    ) -> Option<String> {
        let (mut text, mut compared) = (self.line("CASE", 0, 4, 0), Type::Bool);
        if let Some(operand) = operand {
            text += &format!(" {}", self.operand(operand, Precedence::Lowest)?);
            compared = self.bind(operand)?.ty;
            if matches!(compared, Type::Varchar(_) | Type::Unknown) {
                compared = Type::Text;
            }
        }
        let result = |printer: &mut Self, it| printer.unified(it, ty);
        for ast::CaseWhen { condition, result: value } in branches {
            text += &self.line("WHEN ", 0, 0, 0);
            text += &format!("{} THEN {}", self.literal_as(condition, &compared)?, result(self, value)?);
        }
        let null = ast::Expr::value(ast::Value::Null);
        text += &(self.line("ELSE ", 0, 0, 0) + &result(self, otherwise.unwrap_or(&null))?);
        Some(text + &self.line("END", -4, 0, 0))
    }

    /// The current name of a called function.
    fn callee(&self, written: &ast::ObjectName) -> Option<String> {
        let parts = Vec::from_iter(parts_of(written).iter().map(fold));
        let (name, schema) = parts.split_last().map(|(name, rest)| (name, rest.last().map(String::as_str)))?;
        let (catalog, path) = (self.binder.catalog, self.binder.context.search_path().ok()?);
        let routines = self.binder.pinned_routines(schema, name).unwrap_or_default();
        Some(match routines.first().filter(|_| schema.is_some() || overloads(name).is_empty()) {
            Some(it) if catalog.routine_is_visible(&path, it) && overloads(&it.name).is_empty() => {
                quote_ident(&it.name)
            }
            Some(it) => qualified_name(&it.schema.name, &it.name),
            None => quote_ident(name),
        })
    }

    /// The arguments of a call whose parameters have these types, as far as they are known.
    fn arguments(&mut self, arguments: &[FunctionArg], types: &[Type]) -> Option<String> {
        let is_positional = arguments.iter().all(|argument| matches!(argument, FunctionArg::Unnamed(_)));
        let types = if is_positional && types.len() == arguments.len() { types } else { &[] };
        let mut texts = Vec::new();
        for (at, argument) in arguments.iter().enumerate() {
            let (prefix, value) = match argument {
                FunctionArg::Unnamed(value) => (String::new(), value),
                FunctionArg::Named { name, arg, .. } if Marker::Variadic.is_name(name) => ("VARIADIC ".to_owned(), arg),
                FunctionArg::Named { name, arg, .. } => (format!("{} => ", quote_ident(&fold(name))), arg),
                FunctionArg::ExprNamed { .. } => return None,
            };
            let text = match (value, types.get(at).filter(|ty| !ty.is_record() && **ty != Type::Unknown)) {
                (FunctionArgExpr::Expr(value), Some(ty)) => {
                    self.converted(value, ty).map(|it| self.parenthesize(it, Precedence::Lowest))?
                }
                (FunctionArgExpr::Expr(value), None) => self.untyped(value, Precedence::Lowest)?,
                (FunctionArgExpr::QualifiedWildcard(name), _) => self.whole_row(&parts_of(name))?,
                _ => "*".to_owned(),
            };
            texts.push(prefix + &text);
        }
        Some(texts.join(", "))
    }

    pub(super) fn table_function(&mut self, name: &ast::ObjectName, arguments: &[FunctionArg]) -> Option<String> {
        if crate::parse::query_clauses::is_rows_from_call(name) {
            let items = arguments.iter().map(|argument| self.rows_from_item(argument));
            return Some(format!("ROWS FROM({})", items.collect::<Option<Vec<_>>>()?.join(", ")));
        }
        let plain = fold(name.0.last()?.as_ident()?);
        if has_json_clauses(arguments) {
            return Some(format!("JSON_TABLE({})", self.json_arguments(arguments)?));
        }
        let is_keyword = matches!(&plain[..], "coalesce" | "nullif" | "greatest" | "least");
        let callee = if is_keyword { plain.to_uppercase() } else { self.callee(name)? };
        Some(format!("{callee}({})", self.arguments(arguments, &[])?))
    }

    fn rows_from_item(&mut self, argument: &FunctionArg) -> Option<String> {
        let item = crate::parse::query_clauses::rows_from_item(argument)?;
        let call = self.table_function(item.name, item.arguments)?;
        let columns = item.columns.iter().map(|column| {
            let name = crate::keywords::quote_ident(&fold(&column.name));
            Some(format!("{name} {}", self.written_type(column.data_type.as_ref()?)?))
        });
        let columns = columns.collect::<Option<Vec<_>>>()?;
        Some(if columns.is_empty() { call } else { format!("{call} AS ({})", columns.join(", ")) })
    }

    fn function(&mut self, expr: &ast::Expr, call: &ast::Function) -> Option<String> {
        if let Some(form) = json_form(call)
            && let bound = self.bind(expr)?.expr
            && !self.calls_routine(call, &bound)
        {
            return self.json_call(form, call);
        }
        let name = fold(call.name.0.last()?.as_ident()?);
        let list = match &call.args {
            FunctionArguments::None => return Some(name.to_uppercase()),
            FunctionArguments::Subquery(query) => return Some(name.to_uppercase() + &self.subquery(query, false)?),
            FunctionArguments::List(list) => list,
        };
        if name == "normalize" && call.name.0.len() == 1 {
            return self.normalize(&list.args);
        }
        // `LIKE ALL (…)` is parsed as a call, and cannot be bound alone.
        let Some(TypedExpr { expr: bound, ty, .. }) = self.bind(expr) else {
            return Some(format!("{}({})", name.to_uppercase(), self.arguments(&list.args, &[])?));
        };
        let (callee, types) = match (&name[..], &bound) {
            ("coalesce" | "greatest" | "least", _) => {
                let texts = list.args.iter().map(|argument| match argument {
                    FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => self.unified(value, &ty),
                    _ => None,
                });
                return Some(format!("{}({})", name.to_uppercase(), texts.collect::<Option<Vec<_>>>()?.join(", ")));
            }
            // They take arguments of any type, so literals get none.
            ("concat" | "json_build_object" | "jsonb_build_object" | "json_build_array" | "jsonb_build_array", _) => {
                (self.callee(&call.name)?, Vec::new())
            }
            ("concat_ws" | "format", _) if !list.args.is_empty() => {
                let rest = std::iter::repeat_n(Type::Unknown, list.args.len() - 1);
                (self.callee(&call.name)?, std::iter::once(Type::Text).chain(rest).collect())
            }
            ("percentile_cont" | "percentile_disc", _) if ty.element().is_none() => (name, vec![Type::Float8]),
            ("nullif", Expr::NullIf(both)) => {
                (name.to_uppercase(), vec![both.1.op.left.clone(), both.1.op.right.clone()])
            }
            ("grouping" | "current_time" | "current_timestamp" | "localtime" | "localtimestamp", _) => {
                (name.to_uppercase(), Vec::new())
            }
            (_, Expr::Function(function, _)) if function.name == name => {
                let callee = self.qualified_function(&name, &function.arguments).or_else(|| self.callee(&call.name))?;
                (callee, function.arguments.clone())
            }
            (_, Expr::Call(..)) => {
                if let Some(text) = self.overloaded_call(call, &list.args, &bound) {
                    return Some(text);
                }
                let (found, types) = self.binder.called_routine(call, &bound).unzip();
                // The expressions of a table have no pinned names.
                let found = found.filter(|_| self.binder.mode.pinned.is_none());
                (found.or_else(|| self.callee(&call.name))?, types.unwrap_or_default())
            }
            (_, Expr::Aggregate(at)) if call.within_group.is_empty() => {
                (self.callee(&call.name)?, self.binder.level.aggregates[*at].function.arguments.clone())
            }
            _ => (self.callee(&call.name)?, Vec::new()),
        };
        let is_distinct = list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
        let mut text =
            format!("{callee}({}{}", if is_distinct { "DISTINCT " } else { "" }, self.arguments(&list.args, &types)?);
        for clause in &list.clauses {
            let ast::FunctionArgumentClause::OrderBy(keys) = clause else { return None };
            text += &format!(" {}", self.order_by(keys)?);
        }
        text.push(')');
        if !call.within_group.is_empty() {
            text += &format!(" WITHIN GROUP ({})", self.order_by(&call.within_group)?);
        }
        self.with_filter_and_window(text, call)
    }

    pub(super) fn with_filter_and_window(&mut self, mut text: String, call: &ast::Function) -> Option<String> {
        if let Some(filter) = &call.filter {
            text += &format!(" FILTER (WHERE {})", self.condition(filter, Precedence::Lowest)?);
        }
        Some(match &call.over {
            None => text,
            Some(ast::WindowType::NamedWindow(name)) => format!("{text} OVER {}", quote_ident(&fold(name))),
            Some(ast::WindowType::WindowSpec(window)) => format!("{text} OVER {}", self.window(window)?),
        })
    }

    /// The call of a routine that has overloads, with the casts between integers that select it; otherwise `None`.
    fn overloaded_call(&mut self, call: &ast::Function, arguments: &[FunctionArg], bound: &Expr) -> Option<String> {
        let parts = Vec::from_iter(parts_of(&call.name).iter().map(fold));
        let (name, schema) = parts.split_last().map(|(name, rest)| (name, rest.last().map(String::as_str)))?;
        let pinned = self.binder.pinned_routines(schema, name)?;
        let catalog = self.binder.catalog;
        pinned.iter().find(|it| catalog.routines_in(it.schema.id, &it.name).any(|other| other.id != it.id))?;
        let (callee, types) = (self.callee(&call.name)?, self.binder.called_routine(call, bound)?.1);
        let mut texts = Vec::new();
        for (at, argument) in arguments.iter().enumerate() {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument else { return None };
            texts.push(match types.get(at)? {
                ty if ty.is_record() || *ty == Type::Unknown => self.untyped(value, Precedence::Lowest)?,
                ty => self.unified(value, ty)?,
            });
        }
        Some(format!("{callee}({})", texts.join(", ")))
    }

    fn inner_key(&mut self, key: &ast::Expr) -> Option<String> {
        let text = self.operand(key, Precedence::Lowest)?;
        Some(self.key_text(key, text))
    }

    pub(super) fn order_by(&mut self, keys: &[ast::OrderByExpr]) -> Option<String> {
        let keys = keys.iter().map(|key| Some(self.inner_key(&key.expr)? + &direction(key)?));
        Some(format!("ORDER BY {}", keys.collect::<Option<Vec<_>>>()?.join(", ")))
    }

    pub(super) fn window(&mut self, window: &ast::WindowSpec) -> Option<String> {
        let mut parts = Vec::from_iter(window.window_name.iter().map(|name| quote_ident(&fold(name))));
        let (exclusion, partition_by) = FrameExclusion::split(&window.partition_by);
        if !partition_by.is_empty() {
            let keys = partition_by.iter().map(|key| self.inner_key(key)).collect::<Option<Vec<_>>>()?;
            parts.push(format!("PARTITION BY {}", keys.join(", ")));
        }
        if !window.order_by.is_empty() {
            parts.push(self.order_by(&window.order_by)?);
        }
        if let Some(frame) = &window.window_frame {
            let mut bound = |bound: &ast::WindowFrameBound| match bound {
                ast::WindowFrameBound::Preceding(Some(it)) => {
                    Some(self.untyped(it, Precedence::Lowest)? + " PRECEDING")
                }
                ast::WindowFrameBound::Following(Some(it)) => {
                    Some(self.untyped(it, Precedence::Lowest)? + " FOLLOWING")
                }
                other => Some(other.to_string()),
            };
            parts.push(match &frame.end_bound {
                Some(end) => format!("{} BETWEEN {} AND {}", frame.units, bound(&frame.start_bound)?, bound(end)?),
                None => format!("{} {}", frame.units, bound(&frame.start_bound)?),
            });
        }
        parts.extend(match exclusion {
            FrameExclusion::NoOthers => None,
            FrameExclusion::CurrentRow => Some("EXCLUDE CURRENT ROW".to_owned()),
            FrameExclusion::Group => Some("EXCLUDE GROUP".to_owned()),
            FrameExclusion::Ties => Some("EXCLUDE TIES".to_owned()),
        });
        Some(format!("({})", parts.join(" ")))
    }

    /// The current name of a type that the text names.
    pub(super) fn written_type(&mut self, written: &ast::DataType) -> Option<String> {
        let ty = self.binder.type_named(written).ok()?;
        Some(self.binder.visible_domain_name(written).unwrap_or_else(|| self.binder.visible_type_name(&ty)))
    }
}
