//! Functions in FROM, and set-returning functions in a select list.
//!
//! A set is an array expression whose elements are the rows. Only `generate_series` is produced incrementally.

use sqlparser::ast::{self, FunctionArg};

use super::from::rename;
use super::set_returning::elements_in;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::calls::{Arguments, is_set_returning};
use crate::bind::expressions::collation::Collation;
use crate::bind::expressions::routine_lookup::{FunctionName, Resolution};
use crate::bind::level::{Level, Relation};
use crate::bind::name_scope::Clause;
use crate::cast::{CastContext, common_type};
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, is_aggregate, overloads, resolve_binary};
use crate::logical::conditions::same;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::relational::Node;
use crate::logical::series::SeriesPlan;
use crate::parse::ddl::RoutineKind;
use crate::parse::fold;
use crate::parse::query_clauses::rows_from_item;
use crate::types::{Field, Type};
use crate::value::Value;

/// The rows of one function call.
struct SrfCall {
    array: Expr,
    element: Type,
}

/// A function in FROM as it is written.
struct FromCall<'a> {
    called: &'a FunctionName,
    arguments: &'a [FunctionArg],
    /// Its column definition list, which may be empty.
    definitions: &'a [ast::TableAliasColumnDef],
}

/// 42601 unless a function with this result takes a column definition list.
fn check_definitions_allowed(result: &Type) -> Result<(), Error> {
    let refused = |message: &str| Err(Error::syntax(message));
    match result {
        Type::Record(None) => Ok(()),
        Type::Record(Some(_)) => refused("a column definition list is redundant for a function with OUT parameters"),
        ty if ty.is_record() => {
            refused("a column definition list is redundant for a function returning a named composite type")
        }
        _ => refused("a column definition list is only allowed for functions returning \"record\""),
    }
}

/// Gives a built-in function that returns plain `record` the columns that the query defines for it.
fn define_columns(set: &mut SrfCall, fields: Vec<Field>) -> Result<(), Error> {
    check_definitions_allowed(&set.element)?;
    let ty = Type::record(fields);
    match &mut set.array {
        Expr::Function(function, _) if is_set_returning(&function.name) => function.result = ty.clone().array(),
        Expr::Array(element, single) if matches!(&single[..], [Expr::Function(function, _)] if function.is_typed()) => {
            if let [Expr::Function(function, _)] = &mut single[..] {
                function.result = ty.clone();
            }
            *element = ty.clone();
        }
        _ => {
            return Err(Error::unsupported(
                "a column definition list for this function",
                "Cast its rows to a composite type.",
            ));
        }
    }
    set.element = ty;
    Ok(())
}

impl Binder<'_> {
    /// A function in FROM, and whether its result is a scalar. Its arguments may refer to the relations on its left.
    pub(crate) fn function_source(
        &mut self,
        called: &FunctionName,
        arguments: &[FunctionArg],
        alias: Option<&ast::TableAlias>,
        with_ordinality: bool,
    ) -> Result<(BoundSource, Relation, bool), Error> {
        let call = FromCall { called, arguments, definitions: &[] };
        self.functions_source(&[call], alias, with_ordinality)
    }

    /// ROWS FROM, whose functions are the arguments of a marker.
    pub(crate) fn rows_from(
        &mut self,
        items: &[FunctionArg],
        alias: Option<&ast::TableAlias>,
        with_ordinality: bool,
    ) -> Result<(BoundSource, Relation, bool), Error> {
        self.require_level_to_store(feature_level::MORE_CLAUSES, "ROWS FROM")?;
        let items: Option<Vec<_>> = items.iter().map(rows_from_item).collect();
        let items = items.filter(|items| !items.is_empty());
        let items = items.ok_or_else(|| Error::syntax("ROWS FROM takes a list of function calls"))?;
        let names = items.iter().map(|item| self.called_name(item.name)).collect::<Result<Vec<_>, _>>()?;
        let calls = items.iter().zip(&names);
        let calls =
            calls.map(|(item, called)| FromCall { called, arguments: item.arguments, definitions: &item.columns });
        self.functions_source(&calls.collect::<Vec<_>>(), alias, with_ordinality)
    }

    /// The sets of one call, each with the name of its OUT parameter and its collation. `unnest` gives one for each
    /// array. If `inlined` is given, it gets the body of a function that can be inlined.
    fn sets_of_call(
        &mut self,
        &FromCall { called, arguments, definitions }: &FromCall<'_>,
        mut inlined: Option<&mut Option<(Node, Expr)>>,
    ) -> Result<Vec<(SrfCall, Option<String>, Collation)>, Error> {
        let name = called.name.as_str();
        let arguments = self.arguments(arguments)?;
        if !self.level.srf_calls.is_empty() {
            let message = "set-returning functions must appear at top level of FROM";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let calls: Vec<Arguments> = match name {
            "unnest" if arguments.values.len() > 1 => {
                inlined = None;
                arguments.values.into_iter().map(|array| vec![array].into()).collect()
            }
            _ => vec![arguments],
        };
        let has_types = calls.len() == 1 && !definitions.is_empty();
        let columns = has_types.then(|| self.column_definitions(definitions)).transpose()?;
        let defined = columns.as_ref().map(|columns| Vec::from_iter(columns.iter().map(|(field, _)| field.clone())));
        let mut sets = Vec::with_capacity(calls.len());
        for arguments in calls {
            let collation = Collation::of_all(&arguments.values);
            let (mut set, out_column) = match self.resolve_routine(called, arguments, RoutineKind::Function)? {
                Resolution::BuiltIn(arguments) => {
                    let mut set = self.function_rows(name, arguments)?;
                    defined.clone().map_or(Ok(()), |fields| define_columns(&mut set, fields))?;
                    // The named columns of `unnest(tsvector)` do not apply to `unnest` of an array.
                    let mut declarations = overloads(name).iter().filter(|it| it.columns.len() == 1);
                    (set, declarations.find_map(|it| it.columns.first()?.name).map(str::to_owned))
                }
                Resolution::Routine(mut bound) => {
                    if let Some(fields) = defined.clone() {
                        check_definitions_allowed(&bound.call.result_type)?;
                        bound.call = bound.call.returning(Type::record(fields));
                    }
                    let out_column = bound.call.routine.outputs().next().and_then(|output| output.name.clone());
                    if let Some(inlined) = inlined.take().filter(|_| !has_types) {
                        *inlined = self.inlined_function(&bound)?;
                    }
                    let returns_set = bound.call.routine.returns_set;
                    let TypedExpr { expr, ty, .. } = self.result_of_call(bound)?;
                    let array = if returns_set { expr } else { Expr::Array(ty.clone(), vec![expr]) };
                    (SrfCall { array, element: ty }, out_column)
                }
            };
            if let Some(columns) = &columns {
                let declared = columns.iter().map(|(field, domain)| (&field.ty, *domain));
                set.array = self.with_checked_columns(set.array, &set.element, declared)?;
            }
            if set.element == Type::RECORD {
                return Err(Error::syntax("a column definition list is required for functions returning \"record\""));
            }
            sets.push((set, out_column, collation));
        }
        Ok(sets)
    }

    /// The rows of one or more functions side by side. The shorter sets are padded with NULLs.
    fn functions_source(
        &mut self,
        calls: &[FromCall<'_>],
        alias: Option<&ast::TableAlias>,
        with_ordinality: bool,
    ) -> Result<(BoundSource, Relation, bool), Error> {
        self.level = Level::new(None, Clause::From);
        let definitions = alias.map_or(&[][..], |alias| &alias.columns);
        let has_types = definitions.iter().any(|column| column.data_type.is_some());
        if has_types && !matches!(calls, [FromCall { definitions: [], .. }]) {
            return Err(Error::syntax("ROWS FROM takes one column definition list after each function")
                .with_hint("Write the list inside the parentheses of ROWS FROM."));
        }
        let (mut found, mut inlined) = (Vec::with_capacity(calls.len()), None);
        for call in calls {
            let call = FromCall { definitions: if has_types { definitions } else { call.definitions }, ..*call };
            let sets = self.sets_of_call(&call, (calls.len() == 1 && !with_ordinality).then_some(&mut inlined))?;
            found.extend(sets.into_iter().map(|set| (&call.called.name, set)));
        }
        let name = calls.first().map_or("", |call| &call.called.name);
        let alias_name = alias.map(|alias| fold(&alias.name)).filter(|name| !name.is_empty());
        let shared_name = alias_name.as_ref().filter(|_| found.len() == 1);
        let (mut sets, mut names, mut collations) = (Vec::new(), Vec::new(), Vec::new());
        for (name, (set, out_column, collation)) in found {
            names.push(out_column.unwrap_or_else(|| shared_name.unwrap_or(name).clone()));
            sets.push(set);
            collations.push(collation);
        }
        let is_scalar = matches!(&sets[..], [set] if !set.element.is_record()) && !with_ordinality;
        let mut input = Node::Rows(Box::new(BoundQuery::one_row()));
        if with_ordinality {
            // Counting the rows must not call a routine again.
            if sets.iter().any(|set| set.array.must_await()) {
                let computed = |(ordinal, set): (usize, &mut SrfCall)| {
                    (std::mem::replace(&mut set.array, Expr::Column(ordinal)), set.element.clone().array())
                };
                input = Node::Project {
                    input: Box::new(input),
                    output: sets.iter_mut().enumerate().map(computed).collect(),
                };
            }
            let array = self.ordinality(sets.iter().map(|set| set.array.clone()).collect(), &Type::Int64)?;
            sets.push(SrfCall { array, element: Type::Int64 });
            names.push("ordinality".to_owned());
        }

        let mut columns: Vec<(String, TypedExpr)> = Vec::new();
        let mut collations = collations.into_iter();
        for (ordinal, (set, name)) in (input.types().len()..).zip(sets.iter().zip(names)) {
            let collation = collations.next().unwrap_or_default().for_result_type(&set.element);
            let value = inlined.as_ref().map_or(Expr::Column(ordinal), |(_, value)| value.clone());
            let row = TypedExpr { collation, ..TypedExpr::new(value, set.element.clone()) };
            match set.element.fields() {
                Some(_) => {
                    let fields = self.nameable_fields(&set.element).into_iter();
                    columns.extend(fields.map(|(name, n)| (name, self.collated_field(&row, n))));
                }
                None => columns.push((name, row)),
            }
        }
        let mut relation = Relation::of_columns(alias_name.unwrap_or_else(|| name.to_owned()), &columns);
        rename(&mut relation, alias)?;
        if let Some(set) = sets.first() {
            relation.referenced = self.record_row_type(&set.element, !definitions.is_empty())?;
        }
        for set in sets.iter().skip(1) {
            self.record_row_type(&set.element, true)?;
        }
        if let Some((rows, _)) = inlined {
            let output = columns.into_iter().map(|(_, value)| (value.expr, value.ty)).collect();
            let rows = Node::Project { input: Box::new(rows), output };
            return Ok((BoundSource::Relational(Box::new(rows)), relation, is_scalar));
        }
        let source = match sets.pop() {
            Some(SrfCall { array: Expr::Series(series), .. }) if is_scalar && !series.is_relational() => {
                BoundSource::Series(series)
            }
            Some(set) if is_scalar && !set.array.is_relational() => {
                BoundSource::Unnest(Box::new(set.array), set.element)
            }
            last => {
                let arrays = sets.into_iter().chain(last).map(|set| (set.array, set.element)).collect();
                let input = Box::new(Node::ProjectSet { input: Box::new(input), arrays });
                let output = columns.into_iter().map(|(_, value)| (value.expr, value.ty)).collect();
                BoundSource::Relational(Box::new(Node::Project { input, output }))
            }
        };
        Ok((source, relation, is_scalar))
    }

    /// The columns of a column definition list, each with its domain.
    fn column_definitions(
        &mut self,
        definitions: &[ast::TableAliasColumnDef],
    ) -> Result<Vec<(Field, Option<u32>)>, Error> {
        let mut fields: Vec<(Field, Option<u32>)> = Vec::with_capacity(definitions.len());
        for definition in definitions {
            let name = fold(&definition.name);
            let written =
                definition.data_type.as_ref().ok_or_else(|| Error::syntax(format!("column \"{name}\" has no type")))?;
            if fields.iter().any(|(field, _)| field.name == name) {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column name \"{name}\" specified more than once"),
                ));
            }
            let (ty, domain) = self.type_and_domain(written)?;
            fields.push((Field::new(name, ty), domain));
        }
        Ok(fields)
    }

    /// A set-returning function in a select list.
    pub(crate) fn set_returning(&mut self, name: &str, arguments: Arguments) -> Result<TypedExpr, Error> {
        self.check_srf_call(arguments.values.iter().map(|argument| &argument.expr))?;
        let SrfCall { array, element } = self.function_rows(name, arguments)?;
        Ok(self.element_of(array, element))
    }

    /// 0A000 unless a set-returning function may be called here with these arguments.
    pub(crate) fn check_srf_call<'e>(&self, arguments: impl IntoIterator<Item = &'e Expr>) -> Result<(), Error> {
        self.level.scope.clause.check_srf_allowed()?;
        if arguments.into_iter().any(|argument| !elements_in(argument).is_empty()) {
            self.require_level_to_store(feature_level::SET_RETURNING_STAGES, "nesting set-returning functions")?;
        }
        Ok(())
    }

    /// The current element of a set in the select list.
    pub(crate) fn element_of(&mut self, array: Expr, element: Type) -> TypedExpr {
        let sets = &mut self.level.srf_calls;
        let earlier = sets.iter().position(|(other, _)| !array.is_volatile() && same(other, &array));
        let index = earlier.unwrap_or_else(|| {
            sets.push((array, element.clone()));
            sets.len() - 1
        });
        TypedExpr::new(Expr::Element(index), element)
    }

    /// The rows of a call. A function that does not return a set gives one row.
    fn function_rows(&mut self, name: &str, mut arguments: Arguments) -> Result<SrfCall, Error> {
        if name == "grouping" {
            return Err(Error::syntax("GROUPING is not allowed in FROM"));
        }
        if is_aggregate(name) {
            return Err(Error::new(
                SqlState::GROUPING_ERROR,
                "aggregate functions are not allowed in functions in FROM",
            ));
        }
        if !is_set_returning(name) {
            let value = self.named_call(name, arguments)?;
            let TypedExpr { expr, ty, .. } = self.resolve_unknown(value)?;
            return Ok(SrfCall { array: Expr::Array(ty.clone(), vec![expr]), element: ty });
        }
        let array = match (name, arguments.values.len()) {
            ("generate_series", 2 | 3) if arguments.is_positional() => {
                let start = arguments.values.remove(0);
                let (array, element) = self.series(start, arguments.values)?;
                return Ok(SrfCall { array, element });
            }
            ("unnest", 1) if arguments.values[0].ty == Type::Unknown => {
                return Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, "function unnest(unknown) is not unique")
                    .with_hint("Cast the argument to an array type or to tsvector."));
            }
            ("unnest", 1) if arguments.values[0].ty.category() == crate::types::Category::Array => {
                self.vector_as_array(arguments.values.remove(0))?
            }
            _ => self.call_with(name, arguments)?,
        };
        let Type::Array(element) = array.ty else { return Err(Error::internal(format!("{name} returned no set"))) };
        Ok(SrfCall { array: array.expr, element: *element })
    }

    /// The numbers of the elements of the longest of some arrays.
    fn ordinality(&mut self, arrays: Vec<Expr>, ty: &Type) -> Result<Expr, Error> {
        // The type of the elements does not matter for counting them.
        let counts =
            arrays.into_iter().map(|array| self.call("cardinality", vec![TypedExpr::new(array, Type::Text.array())]));
        let counts = counts.collect::<Result<Vec<_>, _>>()?;
        let stop = self.named_call("greatest", counts.into())?;
        let stop = self.coerce(stop, ty, CastContext::Implicit)?;
        self.count_to(stop, ty)
    }

    /// The numbers from 1.
    fn count_to(&mut self, stop: Expr, ty: &Type) -> Result<Expr, Error> {
        let one = if *ty == Type::Int64 { Value::Int64(1) } else { Value::Int32(1) };
        let one = Expr::Constant(one);
        let add = resolve_binary(BinaryOp::Add, ty, ty)?;
        Ok(Expr::Series(Box::new(SeriesPlan { start: one.clone(), stop, step: one, add, ty: ty.clone() })))
    }

    fn series(&mut self, start: TypedExpr, rest: Vec<TypedExpr>) -> Result<(Expr, Type), Error> {
        let mut rest = rest.into_iter();
        let stop = rest.next().ok_or_else(|| Error::internal("generate_series was counted wrong"))?;
        let step = rest.next();
        let ends = vec![start.ty.clone(), stop.ty.clone()];
        let numeric = ends
            .iter()
            .chain(step.as_ref().map(|step| &step.ty))
            .all(|ty| ty.is_integer() || matches!(ty, Type::Numeric(_) | Type::Unknown));
        let (ty, step) = if numeric {
            let mut types = ends;
            types.extend(step.as_ref().map(|step| step.ty.clone()));
            let ty = match common_type("generate_series", &types)? {
                Type::Int16 | Type::Text => Type::Int32,
                other => other.base(),
            };
            let step = step.unwrap_or(TypedExpr::new(Expr::Constant(Value::Int32(1)), Type::Int32));
            let step = self.coerce(step, &ty, CastContext::Implicit)?;
            (ty, TypedExpr::new(step, Type::Unknown))
        } else {
            let ty = match common_type("generate_series", &ends)? {
                // Of the two that would do, PostgreSQL prefers this one.
                _ if ends.iter().all(|ty| *ty == Type::Unknown) => Type::TimestampTz(None),
                Type::Timestamp(_) => Type::Timestamp(None),
                Type::Date | Type::TimestampTz(_) => Type::TimestampTz(None),
                other => {
                    let message = format!("function generate_series({other}, {other}) does not exist");
                    return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message));
                }
            };
            let Some(step) = step else {
                let message = format!("function generate_series({ty}, {ty}) does not exist");
                return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message)
                    .with_hint("Give an interval as the third argument."));
            };
            let step = self.coerce(step, &Type::INTERVAL, CastContext::Implicit)?;
            (ty, TypedExpr::new(step, Type::INTERVAL))
        };
        let step_type = if matches!(step.ty, Type::Unknown) { ty.clone() } else { step.ty.clone() };
        let add = resolve_binary(BinaryOp::Add, &ty, &step_type)?;
        let start = self.coerce(start, &ty, CastContext::Implicit)?;
        let stop = self.coerce(stop, &ty, CastContext::Implicit)?;
        Ok((Expr::Series(Box::new(SeriesPlan { start, stop, step: step.expr, add, ty: ty.clone() })), ty))
    }
}
