//! Binding of expressions: literals, columns, operators, CASE, IN, BETWEEN and the like.

use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::calls::is_built_json;
use super::collation::{Collation, key_of};
use super::domains::Declaration;
use super::literals::{coalesce_to_empty, number, text_of};
use super::records::row_items;
use super::user_casts::is_exact_parameter;
use crate::bind::binder::{Binder, TypedExpr, strip_parentheses};
use crate::bind::writes::values::{constant_array, distinct_runs};
use crate::cast::{CastContext, common_type, resolve_cast};
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, UnaryOp, record_null_test, resolve_binary, resolve_unary};
use crate::logical::expression::{Comparison, Expr, Quantified, SpecialForm};
use crate::logical::routine_call::Callee;
use crate::parse::long_list;
use crate::types::Type;
use crate::value::Value;

impl Binder<'_> {
    /// Binds an expression.
    ///
    /// # Errors
    /// Unknown names, mismatched types and unsupported forms, each with its SQLSTATE and, where known, its position.
    pub fn expression(&mut self, expr: &ast::Expr) -> Result<TypedExpr, Error> {
        self.recurse(|binder| binder.deriving_collation(|binder| binder.expression_node(expr)))
            .map_err(|error| if error.position.is_some() { error } else { self.locate(error, expr) })
    }

    fn expression_node(&mut self, expr: &ast::Expr) -> Result<TypedExpr, Error> {
        match expr {
            ast::Expr::Nested(inner) => self.expression_node(inner),
            // The word is not reserved here, so a column or a variable keeps this name.
            ast::Expr::Identifier(ident)
                if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("system_user") =>
            {
                match self.column(std::slice::from_ref(ident)) {
                    Err(error) if error.code == SqlState::UNDEFINED_COLUMN || self.mode.is_in_default => {
                        self.call("system_user", Vec::new())
                    }
                    column => column,
                }
            }
            ast::Expr::Identifier(ident) => match niladic_function(ident) {
                Some(name) if self.level.relations.is_empty() || self.column(std::slice::from_ref(ident)).is_err() => {
                    self.named_call(name, Vec::new().into())
                }
                _ => self.column(std::slice::from_ref(ident)),
            },
            ast::Expr::CompoundIdentifier(parts) => {
                self.column(parts).or_else(|error| self.row_attribute(parts, error))
            }
            ast::Expr::Value(value) => {
                let literal = self.literal(&value.value)?;
                Ok(TypedExpr { at: self.position_of_expr(expr), ..literal })
            }
            ast::Expr::BinaryOp { left, op: BinaryOperator::And, right } => self.and_or(left, right, true),
            ast::Expr::BinaryOp { left, op: BinaryOperator::Or, right } => self.and_or(left, right, false),
            ast::Expr::BinaryOp { left, op: BinaryOperator::Overlaps, right } => self.overlaps(left, right),
            ast::Expr::BinaryOp { left, op, right } => {
                let comparison = binary_operator(op).ok().filter(|op| op.is_comparison());
                if let Some(op) = comparison
                    && let ast::Expr::Subquery(query) = strip_parentheses(right)
                    && let Some(items) = row_items(left)
                    && self.has_several_columns(query)?
                {
                    let left = self.row_values(&items)?;
                    let right = self.compared_row(query, left.len())?;
                    return self.row_comparison(op, left.into_iter().zip(right).collect());
                }
                if let Some(op) = comparison
                    && let Some(pairs) = self.row_pairs(left, right)?
                {
                    return self.row_comparison(op, pairs);
                }
                let (left, right) = (self.expression(left)?, self.expression(right)?);
                self.any_operator(op, left, right)
            }
            ast::Expr::UnaryOp { op, expr } => self.unary(*op, expr),
            ast::Expr::IsNull(operand) => self.is_null(operand, false),
            ast::Expr::IsNotNull(operand) => self.is_null(operand, true),
            ast::Expr::IsTrue(operand) => self.is_truth(operand, true, false),
            ast::Expr::IsNotTrue(operand) => self.is_truth(operand, true, true),
            ast::Expr::IsFalse(operand) => self.is_truth(operand, false, false),
            ast::Expr::IsNotFalse(operand) => self.is_truth(operand, false, true),
            ast::Expr::IsUnknown(operand) => {
                let operand = self.bind_truth(operand, "IS UNKNOWN")?;
                Ok(TypedExpr::new(Expr::IsNull { operand: Box::new(operand), negated: false }, Type::Bool))
            }
            ast::Expr::IsNotUnknown(operand) => {
                let operand = self.bind_truth(operand, "IS NOT UNKNOWN")?;
                Ok(TypedExpr::new(Expr::IsNull { operand: Box::new(operand), negated: true }, Type::Bool))
            }
            ast::Expr::IsDistinctFrom(left, right) => self.distinct(left, right, false),
            ast::Expr::IsNotDistinctFrom(left, right) => self.distinct(left, right, true),
            ast::Expr::Between { expr, negated, low, high } => self.between(expr, *negated, low, high),
            ast::Expr::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                self.in_list(expr, list, *negated)
            }
            ast::Expr::Like { negated, any: false, expr, pattern, escape_char } => {
                self.like(expr, pattern, escape_char.as_deref(), *negated, false)
            }
            ast::Expr::ILike { negated, any: false, expr, pattern, escape_char } => {
                self.like(expr, pattern, escape_char.as_deref(), *negated, true)
            }
            ast::Expr::Like { negated, any: true, expr, pattern, escape_char: None } => {
                self.quantified(expr, like_operator(false, *negated), pattern, false)
            }
            ast::Expr::ILike { negated, any: true, expr, pattern, escape_char: None } => {
                self.quantified(expr, like_operator(true, *negated), pattern, false)
            }
            ast::Expr::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            ast::Expr::Cast {
                kind: ast::CastKind::Cast | ast::CastKind::DoubleColon, expr, data_type: target, ..
            } => {
                let operand = match strip_parentheses(expr) {
                    ast::Expr::Array(array) => {
                        let ty = self.type_named(target)?;
                        self.array(array, Some(&ty))?
                    }
                    _ => self.expression(expr)?,
                };
                self.cast_to(operand, target)
            }
            ast::Expr::TypedString(typed) => {
                let literal = TypedExpr { at: self.position_of_expr(expr), ..self.literal(&typed.value.value)? };
                // Unlike in a cast, `bit` and `char` without a length do not mean a length of 1 here.
                if matches!(
                    typed.data_type,
                    ast::DataType::Bit(None) | ast::DataType::Char(None) | ast::DataType::Character(None)
                ) {
                    let ty = self.type_named(&typed.data_type)?.base();
                    return Ok(TypedExpr::new(self.coerce(literal, &ty, CastContext::Explicit)?, ty));
                }
                self.cast_to(literal, &typed.data_type)
            }
            ast::Expr::Interval(interval) => self.interval(interval),
            ast::Expr::AtTimeZone { timestamp, time_zone } => {
                let (timestamp, zone) = (self.expression(timestamp)?, self.expression(time_zone)?);
                self.binary(BinaryOp::AtTimeZone, timestamp, zone)
            }
            ast::Expr::AnyOp { left, compare_op, right, .. } => self.quantified(left, compare_op, right, false),
            ast::Expr::AllOp { left, compare_op, right } => self.quantified(left, compare_op, right, true),
            ast::Expr::Array(array) => self.array(array, None),
            ast::Expr::Collate { expr, collation } => self.collate(expr, collation),
            _ => self.call_form(expr),
        }
    }

    /// `left op right` with operands that are bound already.
    ///
    /// # Errors
    /// 42883, 42725, and the errors of parsing a literal.
    pub fn binary(&mut self, op: BinaryOp, left: TypedExpr, right: TypedExpr) -> Result<TypedExpr, Error> {
        let function = match self.installed_operator(op, &left.ty, &right.ty) {
            Err(_) if is_built_json(&left) || is_built_json(&right) => {
                let (left, right) = (self.built_json_as_text(left)?, self.built_json_as_text(right)?);
                return self.binary(op, left, right);
            }
            // PostgreSQL finds this ambiguous, but the releases accepted it.
            Err(_) if op == BinaryOp::Concat && [&left.ty, &right.ty].contains(&&Type::InternalChar) => {
                let mut as_text = |side| {
                    Ok::<_, Error>(TypedExpr::new(self.coerce(side, &Type::Text, CastContext::Assignment)?, Type::Text))
                };
                let (left, right) = (as_text(left)?, as_text(right)?);
                return self.binary(op, left, right);
            }
            Err(error) => {
                let fits = |types: &[Type], is_cast: &[bool]| {
                    resolve_binary(op, &types[0], &types[1]).is_ok_and(|found| {
                        let mut operands = [&found.left, &found.right].into_iter().zip(types).zip(is_cast);
                        operands.all(|((parameter, ty), is_cast)| !is_cast || is_exact_parameter(parameter, ty))
                    })
                };
                let types = self.implicit_targets(&[left.ty.clone(), right.ty.clone()], &fits).ok_or(error)?;
                let (left, right) = (self.implicitly_cast(left, &types[0])?, self.implicitly_cast(right, &types[1])?);
                return self.binary(op, left, right);
            }
            Ok(function) => function,
        };
        self.refuse_order_as_text(op, &left.ty, &right.ty)?;
        let order = self.order_of_comparison(op, [&left, &right], &function.left)?;
        // || takes anything on one side, which is then converted as for storing into text.
        let context = if op == BinaryOp::Concat { CastContext::Assignment } else { CastContext::Implicit };
        let mut left = self.coerce(left, &function.left, context)?;
        let mut right = self.coerce(right, &function.right, context)?;
        self.set_operand_syntax(op, &mut right, &function.right)?;
        if let Some(order) = order {
            (left, right) = (key_of(left, &function.left, &order), key_of(right, &function.right, &order));
        }
        match (op, &function.left, &function.right) {
            (BinaryOp::Concat, Type::Array(_), Type::Array(_)) => {}
            (BinaryOp::Concat, Type::Array(element), _) => left = coalesce_to_empty(left, element),
            (BinaryOp::Concat, _, Type::Array(element)) => right = coalesce_to_empty(right, element),
            _ => {}
        }
        let ty = function.result.clone();
        Ok(TypedExpr::new(Expr::Binary(Box::new((function, left, right))), ty))
    }

    /// `(start, end) OVERLAPS (start, end)`
    fn overlaps(&mut self, left: &ast::Expr, right: &ast::Expr) -> Result<TypedExpr, Error> {
        let [left, right] = [("left", left), ("right", right)].map(|(side, period)| {
            let wrong = || Error::syntax(format!("wrong number of parameters on {side} side of OVERLAPS expression"));
            row_items(period).filter(|items| items.len() == 2).ok_or_else(wrong)
        });
        let (left, right) = (left?, right?);
        self.call_unbound("overlaps", &[&left[0], &left[1], &right[0], &right[1]])
    }

    /// AND and OR of any length without recursion along their left side.
    fn and_or(&mut self, left: &ast::Expr, right: &ast::Expr, and: bool) -> Result<TypedExpr, Error> {
        let wanted = if and { BinaryOperator::And } else { BinaryOperator::Or };
        let mut operands = vec![right];
        let mut rest = left;
        while let ast::Expr::BinaryOp { left, op, right } = rest {
            if *op != wanted {
                break;
            }
            operands.push(right);
            rest = left;
        }
        operands.push(rest);
        let clause = if and { "AND" } else { "OR" };
        let bound = operands
            .into_iter()
            .rev()
            .map(|operand| self.bind_truth(operand, clause))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(TypedExpr::new(if and { Expr::And(bound) } else { Expr::Or(bound) }, Type::Bool))
    }

    fn bind_truth(&mut self, operand: &ast::Expr, clause: &str) -> Result<Expr, Error> {
        let typed = self.expression(operand)?;
        self.condition(typed, clause).map_err(|error| self.locate(error, operand))
    }

    fn unary(&mut self, op: UnaryOperator, operand: &ast::Expr) -> Result<TypedExpr, Error> {
        if op == UnaryOperator::Not {
            let operand = self.bind_truth(operand, "NOT")?;
            return Ok(TypedExpr::new(Expr::Not(Box::new(operand)), Type::Bool));
        }
        // The sign belongs to the number: -9223372036854775808 is a bigint.
        if let (UnaryOperator::Minus, ast::Expr::Value(value)) = (op, operand)
            && let ast::Value::Number(text, _) = &value.value
        {
            return number(&format!("-{text}"));
        }
        let op = match op {
            UnaryOperator::Plus => UnaryOp::Plus,
            UnaryOperator::Minus => UnaryOp::Minus,
            UnaryOperator::BitwiseNot => UnaryOp::BitNot,
            UnaryOperator::PGAbs => UnaryOp::Abs,
            UnaryOperator::PGSquareRoot => UnaryOp::SquareRoot,
            UnaryOperator::PGPrefixFactorial => return self.call_unbound("tsquery_not", &[operand]),
            UnaryOperator::PGCubeRoot => return self.call_unbound("cbrt", &[operand]),
            other => return Err(Error::unsupported(format_args!("the operator {other}"), "")),
        };
        let operand = self.expression(operand)?;
        let function = resolve_unary(op, &operand.ty)?;
        let operand = self.coerce(operand, &function.argument, CastContext::Implicit)?;
        let ty = function.result.clone();
        Ok(TypedExpr::new(Expr::Unary(Box::new((function, operand))), ty))
    }

    fn is_null(&mut self, operand: &ast::Expr, negated: bool) -> Result<TypedExpr, Error> {
        let operand = self.expression(operand)?;
        let operand = self.resolve_unknown(operand)?;
        if operand.ty.is_record() {
            let test = record_null_test(operand.ty, negated);
            return Ok(TypedExpr::new(Expr::Function(Box::new(test), vec![operand.expr]), Type::Bool));
        }
        Ok(TypedExpr::new(Expr::IsNull { operand: Box::new(operand.expr), negated }, Type::Bool))
    }

    fn is_truth(&mut self, operand: &ast::Expr, truth: bool, negated: bool) -> Result<TypedExpr, Error> {
        let clause = match (truth, negated) {
            (true, false) => "IS TRUE",
            (true, true) => "IS NOT TRUE",
            (false, false) => "IS FALSE",
            (false, true) => "IS NOT FALSE",
        };
        let operand = self.bind_truth(operand, clause)?;
        Ok(TypedExpr::new(Expr::IsTruth { operand: Box::new(operand), truth, negated }, Type::Bool))
    }

    fn distinct(&mut self, left: &ast::Expr, right: &ast::Expr, negated: bool) -> Result<TypedExpr, Error> {
        if let Some(pairs) = self.row_pairs(left, right)? {
            let tests = pairs.into_iter().map(|(left, right)| Ok(self.distinct_values(left, right, negated)?.expr));
            let tests = tests.collect::<Result<_, Error>>()?;
            return Ok(TypedExpr::new(if negated { Expr::And(tests) } else { Expr::Or(tests) }, Type::Bool));
        }
        let (left, right) = (self.expression(left)?, self.expression(right)?);
        self.distinct_values(left, right, negated)
    }

    fn distinct_values(&mut self, left: TypedExpr, right: TypedExpr, negated: bool) -> Result<TypedExpr, Error> {
        // A bare NULL needs no equality operator, which `json` lacks.
        for (null, other) in [(&left, &right), (&right, &left)] {
            if matches!(null, TypedExpr { expr: Expr::Constant(Value::Null), ty: Type::Unknown, .. })
                && !other.ty.is_comparable()
            {
                let operand = Box::new(other.expr.clone());
                return Ok(TypedExpr::new(Expr::IsNull { operand, negated: !negated }, Type::Bool));
            }
        }
        // The equality operator determines whether the two can be compared, and how each is converted. Both must then
        // have the same type.
        let equal = resolve_binary(BinaryOp::Equal, &left.ty, &right.ty)?;
        let ty = common_type("IS DISTINCT FROM", &[equal.left, equal.right])?;
        let left = self.coerce(left, &ty, CastContext::Implicit)?;
        let right = self.coerce(right, &ty, CastContext::Implicit)?;
        Ok(TypedExpr::new(Expr::Distinct { operands: Box::new((left, right)), negated }, Type::Bool))
    }

    fn between(
        &mut self,
        operand: &ast::Expr,
        negated: bool,
        low: &ast::Expr,
        high: &ast::Expr,
    ) -> Result<TypedExpr, Error> {
        let operand = self.expression(operand)?;
        let (low, high) = (self.expression(low)?, self.expression(high)?);
        let (first, second) =
            if negated { (BinaryOp::Less, BinaryOp::Greater) } else { (BinaryOp::GreaterEqual, BinaryOp::LessEqual) };
        let first = self.binary(first, operand.clone(), low)?;
        // A parameter whose type the first comparison has resolved must not be treated as unknown again.
        let operand = self.refresh_parameter_type(operand);
        let second = self.binary(second, operand, high)?;
        let both = vec![first.expr, second.expr];
        Ok(TypedExpr::new(if negated { Expr::Or(both) } else { Expr::And(both) }, Type::Bool))
    }

    fn refresh_parameter_type(&self, typed: TypedExpr) -> TypedExpr {
        match typed.expr {
            Expr::Parameter(n) if matches!(typed.ty, Type::Unknown) => {
                TypedExpr { ty: self.parameters[n].clone().unwrap_or(Type::Unknown), ..typed }
            }
            _ => typed,
        }
    }

    /// The comparison `operand op value`, the operand to be given at evaluation.
    fn comparison(&mut self, op: BinaryOp, operand: &TypedExpr, value: TypedExpr) -> Result<Comparison, Error> {
        let function = self.installed_operator(op, &operand.ty, &value.ty)?;
        let value = self.coerce(value, &function.right, CastContext::Implicit)?;
        let cast = resolve_cast(&operand.ty, &function.left, CastContext::Implicit)?;
        Ok(Comparison { op: function, cast: (!cast.is_identity()).then_some(cast), value })
    }

    fn in_list(&mut self, operand: &ast::Expr, list: &[ast::Expr], negated: bool) -> Result<TypedExpr, Error> {
        if row_items(operand).is_some() {
            return self.row_in_list(operand, list, negated);
        }
        let mut operand = self.expression(operand)?;
        let mut values = self.list_items(list)?;
        // A long list of constants becomes `= ANY (array)`, which takes far less memory and is searched by hash.
        if long_list::is_long(list)
            && let Ok(ty) = common_type("IN", &distinct_runs([&operand].into_iter().chain(&values).map(|v| &v.ty)))
            && ty.element().is_none()
        {
            let ty = ty.base();
            let converted = values.into_iter().map(|value| self.coerce(value, &ty, CastContext::Implicit));
            match constant_array(&ty, converted.collect::<Result<_, _>>()?) {
                Ok(array) => {
                    let array = TypedExpr::new(array, Type::Array(Box::new(ty)));
                    return self.quantified_array(BinaryOp::Equal, operand, array, false, negated);
                }
                Err(converted) => {
                    values = converted.into_iter().map(|value| TypedExpr::new(value, ty.clone())).collect()
                }
            }
        }
        if matches!(operand.ty, Type::Unknown) {
            let types: Vec<Type> = values.iter().map(|value| value.ty.clone()).collect();
            let ty = common_type("IN", &types)?;
            operand = TypedExpr::new(self.coerce(operand, &ty, CastContext::Implicit)?, ty);
        }
        let list = self
            .with_common_list_type(&operand.ty, values)?
            .into_iter()
            .map(|value| self.comparison(BinaryOp::Equal, &operand, value))
            .collect::<Result<_, _>>()?;
        Ok(TypedExpr::new(Expr::In { operand: Box::new(operand.expr), list, negated }, Type::Bool))
    }

    /// Gives the untyped items of an IN list the common type of the operand and of the items that use no column.
    fn with_common_list_type(&mut self, operand: &Type, values: Vec<TypedExpr>) -> Result<Vec<TypedExpr>, Error> {
        let fixed = values.iter().filter(|value| !value.expr.uses_columns()).map(|value| &value.ty);
        let common = common_type("IN", &distinct_runs([operand].into_iter().chain(fixed)));
        // The `=` of `regclass` and its relatives is that of `oid`, which cannot read names.
        let has_names = (matches!(operand, Type::Regclass | Type::Regtype) || operand.is_named_oid())
            && values.len() > 1
            && values.iter().any(is_name_literal);
        if has_names {
            self.require_open_level_to_store(5, "a list of object names after IN")?;
        }
        let Some(ty) = common.ok().filter(|ty| has_names || !ty.same_base(operand)).map(|ty| ty.base()) else {
            return Ok(values);
        };
        let typed = |value: TypedExpr| match value.ty {
            Type::Unknown => Ok(TypedExpr::new(self.coerce(value, &ty, CastContext::Implicit)?, ty.clone())),
            _ => Ok(value),
        };
        values.into_iter().map(typed).collect()
    }

    /// The corresponding items of two row constructors; `None` unless both operands are row constructors.
    fn row_pairs(&mut self, left: &ast::Expr, right: &ast::Expr) -> Result<Option<Vec<(TypedExpr, TypedExpr)>>, Error> {
        let Some(left) = row_items(left) else { return Ok(None) };
        let Some(right) = row_items(right) else { return Ok(None) };
        let (left, right) = (self.row_values(&left)?, self.row_values(&right)?);
        if left.len() != right.len() {
            return Err(Error::syntax("unequal number of entries in row expressions"));
        }
        Ok(Some(left.into_iter().zip(right).collect()))
    }

    /// `(a, b) op (c, d)`: equality column by column, order as in a dictionary.
    pub(super) fn row_comparison(
        &mut self,
        op: BinaryOp,
        pairs: Vec<(TypedExpr, TypedExpr)>,
    ) -> Result<TypedExpr, Error> {
        if pairs.is_empty() {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot compare rows of zero length"));
        }
        match op {
            BinaryOp::Equal | BinaryOp::NotEqual => {
                let parts = pairs
                    .into_iter()
                    .map(|(left, right)| Ok(self.binary(op, left, right)?.expr))
                    .collect::<Result<Vec<_>, Error>>()?;
                Ok(TypedExpr::new(if op == BinaryOp::Equal { Expr::And(parts) } else { Expr::Or(parts) }, Type::Bool))
            }
            BinaryOp::Less | BinaryOp::LessEqual | BinaryOp::Greater | BinaryOp::GreaterEqual => {
                let strict =
                    if matches!(op, BinaryOp::Less | BinaryOp::LessEqual) { BinaryOp::Less } else { BinaryOp::Greater };
                self.lengthen_chain(pairs.len())?;
                let mut result: Option<Expr> = None;
                for (left, right) in pairs.into_iter().rev() {
                    let here =
                        self.binary(if result.is_none() { op } else { strict }, left.clone(), right.clone())?.expr;
                    result = Some(match result {
                        None => here,
                        Some(rest) => {
                            let (left, right) = (self.refresh_parameter_type(left), self.refresh_parameter_type(right));
                            let equal = self.binary(BinaryOp::Equal, left, right)?.expr;
                            Expr::Or(vec![here, Expr::And(vec![equal, rest])])
                        }
                    });
                }
                Ok(TypedExpr::new(result.unwrap_or(Expr::boolean(false)), Type::Bool))
            }
            _ => Err(Error::unsupported("this operator between rows", "Compare the columns one by one.")),
        }
    }

    fn row_in_list(&mut self, left: &ast::Expr, list: &[ast::Expr], negated: bool) -> Result<TypedExpr, Error> {
        let mut parts = Vec::with_capacity(list.len());
        for row in long_list::items(list) {
            let row = row?;
            let equal = match self.row_pairs(left, &row)? {
                Some(pairs) => self.row_comparison(BinaryOp::Equal, pairs)?,
                None => {
                    let (left, right) = (self.expression(left)?, self.expression(&row)?);
                    self.binary(BinaryOp::Equal, left, right)?
                }
            };
            parts.push(equal.expr);
        }
        let any = Expr::Or(parts);
        Ok(TypedExpr::new(if negated { Expr::Not(Box::new(any)) } else { any }, Type::Bool))
    }

    fn like(
        &mut self,
        text: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        negated: bool,
        insensitive: bool,
    ) -> Result<TypedExpr, Error> {
        if escape.is_none()
            && let Some(patterns) = all_of(pattern)
        {
            return self.quantified(text, like_operator(insensitive, negated), patterns, true);
        }
        let (text, pattern) = (self.expression(text)?, self.expression(pattern)?);
        let op = binary_operator(like_operator(insensitive, negated))?;
        let Some(escape) = escape else { return self.binary(op, text, pattern) };
        let literal = if let ast::Expr::Value(escape) = escape { text_of(&escape.value) } else { None };
        let function = resolve_binary(op, &text.ty, &pattern.ty)?;
        let Some(escape) = literal.filter(|_| function.left.is_string()) else {
            let pattern = if function.right == Type::Bytea {
                TypedExpr::new(self.coerce(pattern, &Type::Bytea, CastContext::Implicit)?, Type::Bytea)
            } else {
                pattern
            };
            let arguments = vec![pattern, self.expression(escape)?];
            let pattern = self.call("like_escape", arguments)?;
            return self.binary(op, text, pattern);
        };
        let mut characters = escape.chars();
        let escape = match (characters.next(), characters.next()) {
            (escape, None) => escape,
            _ => {
                return Err(Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
                    .with_hint("Escape string must be empty or one character."));
            }
        };
        let text = self.coerce(text, &function.left, CastContext::Implicit)?;
        let pattern = self.coerce(pattern, &function.right, CastContext::Implicit)?;
        Ok(TypedExpr::new(
            Expr::Special(SpecialForm::Like { operands: Box::new((text, pattern)), escape, insensitive, negated }),
            Type::Bool,
        ))
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        conditions: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
    ) -> Result<TypedExpr, Error> {
        let sets = self.level.srf_calls.len();
        let operand = match operand {
            Some(operand) => {
                let operand = self.expression(operand)?;
                Some(self.resolve_unknown(operand)?)
            }
            None => None,
        };
        let mut results = Vec::with_capacity(conditions.len() + 1);
        let mut plain = Vec::new();
        let mut compared = Vec::new();
        for branch in conditions {
            match &operand {
                Some(operand) => {
                    let value = self.expression(&branch.condition)?;
                    compared.push(self.comparison(BinaryOp::Equal, operand, value)?);
                }
                None => plain.push(self.bind_truth(&branch.condition, "CASE/WHEN")?),
            }
            results.push(self.expression(&branch.result)?);
        }
        results.push(match otherwise {
            Some(otherwise) => self.expression(otherwise)?,
            None => TypedExpr::new(Expr::Constant(Value::Null), Type::Unknown),
        });
        self.operand_collation = Collation::of_all(&results);
        // The type of ELSE counts first.
        let declaration = Declaration::of_all(&results);
        results.rotate_right(1);
        let (mut results, ty) = self.coerce_to_common_type("CASE", results)?;
        results.rotate_left(1);
        if self.level.srf_calls.len() > sets {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "set-returning functions are not allowed in CASE"));
        }
        let otherwise = Box::new(results.pop().expect("the ELSE was pushed above"));
        let expr = match operand {
            Some(operand) => Expr::CaseOf {
                operand: Box::new(operand.expr),
                branches: compared.into_iter().zip(results).collect(),
                otherwise,
            },
            None => Expr::Case { branches: plain.into_iter().zip(results).collect(), otherwise },
        };
        Ok(TypedExpr { declaration, ..TypedExpr::new(expr, ty) })
    }

    /// Converts all to their common type.
    ///
    /// # Errors
    /// 42804 if there is none.
    pub fn coerce_to_common_type(&mut self, context: &str, values: Vec<TypedExpr>) -> Result<(Vec<Expr>, Type), Error> {
        let types: Vec<Type> = values.iter().map(|value| value.ty.clone()).collect();
        let ty = common_type(context, &types)?;
        let values =
            values.into_iter().map(|value| self.coerce(value, &ty, CastContext::Implicit)).collect::<Result<_, _>>()?;
        Ok((values, ty))
    }

    fn quantified(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        all: bool,
    ) -> Result<TypedExpr, Error> {
        let is_in = *op == if all { BinaryOperator::NotEq } else { BinaryOperator::Eq };
        let op = binary_operator(op)?;
        if let (Some(items), ast::Expr::Subquery(query)) = (row_items(left), strip_parentheses(right))
            && ((is_in && items.len() == 1) || self.has_several_columns(query)?)
        {
            if is_in {
                return self.in_subquery(left, query, all);
            }
            let values = self.row_values(&items)?;
            return self.quantified_row(values, op, query, all);
        }
        let operand = self.expression(left)?;
        if let ast::Expr::Subquery(query) = strip_parentheses(right) {
            let (init_plan, element) = self.list_subquery(query)?;
            let list =
                TypedExpr { collation: self.operand_collation.clone(), ..TypedExpr::new(init_plan, element.array()) };
            return self.compare_with_subquery(op, operand, list, all, false);
        }
        let array = self.expression(right)?;
        self.quantified_array(op, operand, array, all, false)
    }

    /// The ICU collation in which `op` compares operands as type `ty`.
    fn order_of_comparison(
        &self,
        op: BinaryOp,
        operands: [&TypedExpr; 2],
        ty: &Type,
    ) -> Result<Option<std::sync::Arc<str>>, Error> {
        if is_ordering(op) { self.order_of(&Collation::of_all(operands), ty) } else { Ok(None) }
    }

    /// As [`Self::quantified_array`], for the `list` of a subquery. Its InitPlan may spill, because the statement
    /// cannot use the list otherwise, and the casts and functions that the planner applies convert each element alone.
    pub(super) fn compare_with_subquery(
        &mut self,
        op: BinaryOp,
        operand: TypedExpr,
        list: TypedExpr,
        all: bool,
        negated: bool,
    ) -> Result<TypedExpr, Error> {
        let number = match &list.expr {
            Expr::InitPlan(number) => Some(*number),
            Expr::Call(callee, _) if let Callee::Subquery { init_plans, .. } = &**callee => init_plans.last().copied(),
            _ => None,
        };
        let mut comparison = self.quantified_array(op, operand, list, all, negated)?;
        if let Expr::Quantified(any) = &mut comparison.expr
            && let Some(result) = number.and_then(|number| self.init_plans[number].list_result())
        {
            result.may_spill = is_converted_list(&any.array);
            if let Expr::Cast(cast) = &any.array
                && is_list(&cast.1)
                && !Quantified::is_relabeling(&cast.0)
            {
                (result.cast, any.array) = (Some(Box::new(cast.0.clone())), cast.1.clone());
            }
        }
        Ok(comparison)
    }

    /// `operand op ANY (array)` with both sides bound.
    ///
    /// # Errors
    /// 42809 if the right side is not an array, 42883 if the operator does not exist.
    pub fn quantified_array(
        &mut self,
        op: BinaryOp,
        operand: TypedExpr,
        array: TypedExpr,
        all: bool,
        negated: bool,
    ) -> Result<TypedExpr, Error> {
        let array = self.vector_as_array(array)?;
        let element = match &array.ty {
            Type::Array(element) => (**element).clone(),
            Type::Unknown => Type::Unknown,
            _ => {
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, "op ANY/ALL (array) requires array on right side"));
            }
        };
        let function = self.installed_operator(op, &operand.ty, &element)?;
        if !matches!(function.result, Type::Bool) {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires operator to yield boolean",
            ));
        }
        let order = self.order_of_comparison(op, [&operand, &array], &function.left)?;
        let mut operand = self.coerce(operand, &function.left, CastContext::Implicit)?;
        let ty = Type::Array(Box::new(function.right.clone()));
        let mut array = self.coerce(array, &ty, CastContext::Implicit)?;
        self.set_operand_syntax(op, &mut array, &ty)?;
        if let Some(order) = order {
            (operand, array) = (key_of(operand, &function.left, &order), key_of(array, &ty, &order));
        }
        Ok(TypedExpr::new(
            Expr::Quantified(Box::new(Quantified { op: function, operand, array, all, negated })),
            Type::Bool,
        ))
    }
}

/// Whether the array of a comparison with a subquery is that subquery's result itself.
fn is_list(array: &Expr) -> bool {
    match array {
        Expr::Call(callee, _) => matches!(**callee, Callee::Subquery { .. }),
        other => matches!(other, Expr::InitPlan(_)),
    }
}

/// As [`is_list`], but built-in casts and functions may convert the result.
fn is_converted_list(array: &Expr) -> bool {
    match array {
        Expr::Cast(cast) => is_converted_list(&cast.1),
        Expr::Function(_, arguments) => arguments.first().is_some_and(is_converted_list),
        other => is_list(other),
    }
}

/// Whether a value is an untyped string that is no number.
fn is_name_literal(value: &TypedExpr) -> bool {
    value.ty == Type::Unknown
        && matches!(&value.expr, Expr::Constant(Value::Text(text)) if text.trim().parse::<i64>().is_err())
}

fn is_ordering(op: BinaryOp) -> bool {
    matches!(op, BinaryOp::Less | BinaryOp::LessEqual | BinaryOp::Greater | BinaryOp::GreaterEqual)
}

/// Functions that SQL writes without parentheses and the library reads as names.
fn niladic_function(ident: &ast::Ident) -> Option<&'static str> {
    const NAMES: &[&str] =
        &["current_schema", "current_role", "current_catalog", "current_user", "session_user", "user"];
    if ident.quote_style.is_some() {
        return None;
    }
    NAMES.iter().find(|name| ident.value.eq_ignore_ascii_case(name)).copied()
}

/// LIKE in its four forms, as an operator.
pub(crate) fn like_operator(insensitive: bool, negated: bool) -> &'static BinaryOperator {
    match (insensitive, negated) {
        (false, false) => &BinaryOperator::PGLikeMatch,
        (false, true) => &BinaryOperator::PGNotLikeMatch,
        (true, false) => &BinaryOperator::PGILikeMatch,
        (true, true) => &BinaryOperator::PGNotILikeMatch,
    }
}

/// The array or query of `ALL (…)` after LIKE, which the library parses as a function.
pub(crate) fn all_of(pattern: &ast::Expr) -> Option<&ast::Expr> {
    let ast::Expr::Function(function) = pattern else { return None };
    let ([ast::ObjectNamePart::Identifier(name)], ast::FunctionArguments::List(list)) =
        (&function.name.0[..], &function.args)
    else {
        return None;
    };
    let is_all = name.quote_style.is_none() && name.value.eq_ignore_ascii_case("all");
    match &list.args[..] {
        [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(array))] if is_all => Some(array),
        _ => None,
    }
}

pub(crate) fn binary_operator(op: &BinaryOperator) -> Result<BinaryOp, Error> {
    let symbol = match op {
        BinaryOperator::Eq => return Ok(BinaryOp::Equal),
        BinaryOperator::Plus => return Ok(BinaryOp::Add),
        // `OPERATOR(pg_catalog.=)`
        BinaryOperator::PGCustomBinaryOperator(parts) => {
            crate::parse::qualified::check_parts(parts, 2)?;
            parts.last().cloned().unwrap_or_default()
        }
        other => other.to_string(),
    };
    if symbol.contains(char::is_alphabetic) {
        return Err(Error::unsupported(format_args!("the operator {symbol}"), ""));
    }
    BinaryOp::from_symbol(if symbol == "!=" { "<>" } else { &symbol })
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {symbol}")))
}
