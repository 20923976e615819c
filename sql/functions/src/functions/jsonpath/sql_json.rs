//! The functions behind `JSON_EXISTS`, `JSON_QUERY`, `JSON_VALUE` and `JSON_TABLE`. The binder calls them.

use super::evaluate::{self, Evaluator, Flow, Stop};
use super::{Context, Result};
use crate::cast::{CastContext, cast, resolve_cast};
use crate::error::{Error, SqlState};
use crate::extended::json::path::JsonPath;
use crate::extended::json::{Builder, Jsonb, Kind, Node};
use crate::functions::json::populate::convert_document;
use crate::functions::json::root;
use crate::functions::registry::definition::{Definition, typed};
use crate::functions::{Body, FunctionSig, Volatility};
use crate::types::{Extended, Type};
use crate::value::{Row, Value};

const SEVERAL_ITEMS: SqlState = SqlState::new("22034");
const NO_ITEM: SqlState = SqlState::new("22035");
const SCALAR_REQUIRED: SqlState = SqlState::new("2203F");

macro_rules! declare {
    ($($ty:literal)*) => {
        &[$(typed(concat!("quorate_json_query(jsonb, jsonpath, jsonb, int4, ", $ty, ", ", $ty, ") -> ", $ty), query)
            .non_strict()),*]
    };
}

/// Replicas find a function by its declaration, so calls with these result types can be pushed down.
pub(in crate::functions) const DEFINITIONS: &[Definition] = declare!("text" "jsonb" "bool" "int4" "int8" "numeric");

/// The behavior of a call of [`json_query_function`]. A call passes the sum of its options. Their numbers are pushed
/// down, and must not change.
#[derive(Clone, Copy)]
pub enum JsonQueryOption {
    /// `JSON_EXISTS` instead of `JSON_QUERY`.
    Exists = 1,
    /// `JSON_VALUE` instead of `JSON_QUERY`.
    Scalar = 2,
    /// Several items are put into an array.
    WrapSeveral = 4,
    /// A single item is put into an array.
    WrapOne = 8,
    /// OMIT QUOTES.
    OmitQuotes = 16,
    /// ERROR ON EMPTY.
    FailIfEmpty = 32,
    /// ERROR ON ERROR.
    FailOnError = 64,
}

fn signature(name: &str, arguments: Vec<Type>, result: Type, body: Body) -> FunctionSig {
    FunctionSig { strict: false, feature_level: 4, ..FunctionSig::new(name, arguments, result, body) }
}

/// Whether every session reads the text of a value of this type alike.
fn is_session_independent(ty: &Type) -> bool {
    match (ty.element(), ty.fields()) {
        (Some(element), _) => is_session_independent(element),
        (_, Some(fields)) => fields.iter().all(|field| is_session_independent(&field.ty)),
        _ => resolve_cast(&Type::Unknown, ty, CastContext::Assignment).is_ok_and(|cast| cast.is_immutable()),
    }
}

/// The function that returns a value of `ty` for a SQL/JSON query. Its arguments are the document, the path, the
/// variables, the [options](JsonQueryOption), and the results ON EMPTY and ON ERROR.
pub fn json_query_function(ty: &Type) -> FunctionSig {
    let arguments = vec![Type::JSONB, Extended::JsonPath.ty(), Type::JSONB, Type::Int32, ty.base(), ty.base()];
    let volatility = if is_session_independent(ty) { Volatility::Immutable } else { Volatility::Stable };
    FunctionSig { volatility, ..signature("quorate_json_query", arguments, ty.clone(), Body::Typed(query)) }
}

/// The function behind `JSON_TABLE`, which returns an array of `row`. Its arguments are the document, the variables,
/// ERROR ON ERROR, and then the depth and the path of each row path, in textual order. A row has the variables, and for
/// each path the item and its ordinal. Both are NULL for a path that is not an ancestor of the row.
pub fn json_table_function(paths: usize, row: Type) -> FunctionSig {
    let of_paths = std::iter::repeat_n([Type::Int32, Extended::JsonPath.ty()], paths).flatten();
    let arguments = [Type::JSONB, Type::JSONB, Type::Bool].into_iter().chain(of_paths).collect();
    signature("quorate_json_table", arguments, row.array(), Body::Typed(table))
}

fn evaluator<'a>(
    context: Context<'a>,
    [document, variables]: [&'a Value; 2],
    path: &JsonPath,
) -> Result<Evaluator<'a>> {
    Ok(Evaluator::new(context, root(document)?, Some(root(variables)?), path.is_strict))
}

fn items(evaluator: &Evaluator<'_>, path: &JsonPath) -> Flow<Vec<Jsonb>> {
    let mut items = Vec::new();
    evaluator.expr(&path.expr, evaluator.scope(), &mut |item| evaluate::keep(&mut items, item))?;
    Ok(items)
}

/// Separates a value that does not fit its type from a failure of the session.
fn conversion(result: Result<Value>) -> Flow<Value> {
    result
        .map_err(|error| if matches!(error.code.class(), "22" | "42") { Stop::Data(error) } else { Stop::Fatal(error) })
}

fn read(context: Context<'_>, text: &str, ty: &Type) -> Flow<Value> {
    conversion(cast(context, Value::text(text), &Type::Unknown, ty, CastContext::Assignment))
}

fn scalar(context: Context<'_>, items: &[Jsonb], ty: &Type) -> Flow<Value> {
    const MESSAGE: &str = "JSON path expression in JSON_VALUE must return single scalar item";
    let [item] = items else { return Err(Stop::data(SEVERAL_ITEMS, MESSAGE)) };
    let node = item.root();
    let truth = node.as_bool().map(|truth| if truth { "t" } else { "f" });
    match node.as_str().or(node.as_number()).or(truth) {
        None if node.kind() == Kind::Null => Ok(Value::Null),
        None => Err(Stop::data(SCALAR_REQUIRED, MESSAGE)),
        Some(_) if matches!(*ty, Type::JSON | Type::JSONB) => conversion(convert_document(context, node, ty)),
        Some(text) => read(context, text, ty),
    }
}

fn document(context: Context<'_>, node: Node<'_>, ty: &Type, omits_quotes: bool) -> Flow<Value> {
    match node.as_str() {
        Some(text) if omits_quotes => read(context, text, ty),
        None if omits_quotes => read(context, &node.to_string(), ty),
        _ => conversion(convert_document(context, node, ty)),
    }
}

fn query(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    if a[..3].iter().any(Value::is_null) {
        return Ok(Value::Null);
    }
    let has = |option: JsonQueryOption| a[3].as_i64().unwrap_or(0) & option as i64 != 0;
    let (path, ty) = (a[1].datum::<JsonPath>()?, &function.result);
    let evaluator = evaluator(context, [&a[0], &a[2]], path)?;
    let result = || {
        if has(JsonQueryOption::Exists) {
            return evaluator.exists(&path.expr, evaluator.scope()).map(Value::Bool);
        }
        match &items(&evaluator, path)?[..] {
            [] if has(JsonQueryOption::FailIfEmpty) => {
                Err(Error::new(NO_ITEM, "no SQL/JSON item found for specified path").into())
            }
            [] => Ok(a[4].clone()),
            items if has(JsonQueryOption::Scalar) => scalar(context, items, ty),
            [item] if !has(JsonQueryOption::WrapOne) => {
                document(context, item.root(), ty, has(JsonQueryOption::OmitQuotes))
            }
            items if has(JsonQueryOption::WrapSeveral) => {
                let array = Builder::build(|out| {
                    out.open(Kind::Array)?;
                    items.iter().try_for_each(|item| out.node(item.root()))?;
                    out.close()
                })?;
                document(context, array.root(), ty, false)
            }
            _ => {
                let message = "JSON path expression in JSON_QUERY must return single item when no wrapper is requested";
                let hint = "Use the WITH WRAPPER clause to wrap SQL/JSON items into an array.";
                Err(Stop::Data(Error::new(SEVERAL_ITEMS, message).with_hint(hint)))
            }
        }
    };
    match result() {
        Ok(value) => Ok(value),
        Err(Stop::Fatal(error)) => Err(error),
        Err(Stop::Data(error)) if has(JsonQueryOption::FailOnError) => Err(error),
        Err(Stop::Data(_) | Stop::Found) => Ok(a[5].clone()),
    }
}

/// The rows of `JSON_TABLE` while they are made.
struct TableRows<'a> {
    context: Context<'a>,
    variables: &'a Value,
    fails_on_error: bool,
    /// Each path with its depth, in preorder.
    paths: Vec<(i64, &'a JsonPath)>,
    current: Row,
    rows: Vec<Row>,
}

impl TableRows<'_> {
    /// Adds the rows of the path with this index. The parser limits the depth of the recursion.
    fn add(&mut self, index: usize, document: &Value) -> Result<()> {
        let (depth, path) = self.paths[index];
        let found = match items(&evaluator(self.context, [document, self.variables], path)?, path) {
            Ok(found) => found,
            Err(Stop::Fatal(error)) => return Err(error),
            Err(Stop::Data(error)) if self.fails_on_error => return Err(error),
            Err(Stop::Data(_) | Stop::Found) => Vec::new(),
        };
        let below = (index + 1..self.paths.len()).take_while(|at| self.paths[*at].0 > depth);
        let nested = Vec::from_iter(below.filter(|at| self.paths[*at].0 == depth + 1));
        let own = 1 + 2 * index..3 + 2 * index;
        for (number, item) in (1..).zip(found.into_iter().map(Value::of)) {
            crate::cancel::check_interrupt()?;
            self.current[own.clone()].clone_from_slice(&[item.clone(), Value::Int32(number)]);
            let before = self.rows.len();
            nested.iter().try_for_each(|at| self.add(*at, &item))?;
            if self.rows.len() == before {
                quorate_budget::check()?;
                self.rows.push(self.current.clone());
            }
        }
        self.current[own].fill(Value::Null);
        Ok(())
    }
}

fn table(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    if a.iter().any(Value::is_null) {
        return Ok(function.rows([]));
    }
    let paths = a[3..].chunks(2).map(|pair| Ok((pair[0].as_i64().unwrap_or(0), pair[1].datum::<JsonPath>()?)));
    let paths = paths.collect::<Result<Vec<_>>>()?;
    let current = [a[1].clone()].into_iter().chain(std::iter::repeat_n(Value::Null, 2 * paths.len())).collect();
    let mut made =
        TableRows { context, variables: &a[1], fails_on_error: a[2].is_true()?, paths, current, rows: Vec::new() };
    made.add(0, &a[0])?;
    Ok(function.rows(made.rows))
}
