//! Functions and operators that evaluate a `jsonpath`.

mod evaluate;
mod methods;
mod patterns;
mod predicates;
pub(super) mod sql_json;

pub(super) use patterns::check_patterns;

use self::evaluate::{Evaluator, Flow, Sink, Stop};
use super::FunctionSig;
use super::json::root;
use super::registry::definition::{Definition, function, operator, typed};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::json::path::JsonPath;
use crate::extended::json::{Builder, Kind, Node};
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

macro_rules! signature {
    ($name:literal, $result:literal) => {
        concat!($name, "(target jsonb, path jsonpath, vars jsonb = {}, silent bool = false) -> ", $result)
    };
}

pub(super) const DEFINITIONS: &[Definition] = &[
    operator("@?(jsonb, jsonpath) -> bool", |context, a, b| Query::silent(context, a, b)?.exists()),
    operator("@@(jsonb, jsonpath) -> bool", |context, a, b| Query::silent(context, a, b)?.matches()),
    function("jsonb_path_exists_opr(jsonb, jsonpath) -> bool", |context, a| {
        Query::silent(context, &a[0], &a[1])?.exists()
    }),
    function("jsonb_path_match_opr(jsonb, jsonpath) -> bool", |context, a| {
        Query::silent(context, &a[0], &a[1])?.matches()
    }),
    function(signature!("jsonb_path_exists", "bool"), |context, a| Query::new(context, a)?.exists()),
    function(signature!("jsonb_path_match", "bool"), |context, a| Query::new(context, a)?.matches()),
    typed(signature!("jsonb_path_query", "setof jsonb"), query),
    function(signature!("jsonb_path_query_array", "jsonb"), query_array),
    function(signature!("jsonb_path_query_first", "jsonb"), query_first),
    // These differ only in `.datetime()`.
    function(signature!("jsonb_path_exists_tz", "bool"), |context, a| Query::new(context, a)?.exists()).stable(),
    function(signature!("jsonb_path_match_tz", "bool"), |context, a| Query::new(context, a)?.matches()).stable(),
    typed(signature!("jsonb_path_query_tz", "setof jsonb"), query).stable(),
    function(signature!("jsonb_path_query_array_tz", "jsonb"), query_array).stable(),
    function(signature!("jsonb_path_query_first_tz", "jsonb"), query_first).stable(),
];

const SINGLETON_REQUIRED: SqlState = SqlState::new("22038");

/// The arguments of a call.
struct Query<'a> {
    evaluator: Evaluator<'a>,
    path: &'a JsonPath,
    is_silent: bool,
}

impl<'a> Query<'a> {
    fn new(context: Context<'a>, a: &'a [Value]) -> Result<Query<'a>> {
        let (path, variables) = (a[1].datum::<JsonPath>()?, root(&a[2])?);
        if variables.kind() != Kind::Object {
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "\"vars\" argument is not an object")
                .with_hint("Pass each variable as a member of an object."));
        }
        let evaluator = Evaluator::new(context, root(&a[0])?, Some(variables), path.is_strict);
        Ok(Query { evaluator, path, is_silent: a[3].is_true()? })
    }

    /// The form of the operators, which have no variables.
    fn silent(context: Context<'a>, target: &'a Value, path: &'a Value) -> Result<Query<'a>> {
        let path = path.datum::<JsonPath>()?;
        Ok(Query { evaluator: Evaluator::new(context, root(target)?, None, path.is_strict), path, is_silent: true })
    }

    /// Passes each item to `sink`. In silent mode, an error in the data ends the sequence.
    fn run(&self, sink: Sink<'_>) -> Result<()> {
        self.outcome(self.evaluator.expr(&self.path.expr, self.evaluator.scope(), sink)).map(drop)
    }

    /// `None` for a suppressed error.
    fn outcome<T>(&self, flow: Flow<T>) -> Result<Option<T>> {
        match flow {
            Ok(value) => Ok(Some(value)),
            Err(Stop::Data(error)) if !self.is_silent => Err(error),
            Err(Stop::Fatal(error)) => Err(error),
            Err(Stop::Data(_) | Stop::Found) => Ok(None),
        }
    }

    fn exists(&self) -> Result<Value> {
        Ok(self.outcome(self.evaluator.exists(&self.path.expr, self.evaluator.scope()))?.into())
    }

    fn matches(&self) -> Result<Value> {
        let (mut count, mut last) = (0_usize, None);
        self.run(&mut |item| {
            count += 1;
            last = matches!(item.kind(), Kind::Bool | Kind::Null).then(|| item.as_bool());
            Ok(())
        })?;
        match last {
            Some(truth) if count == 1 => Ok(truth.into()),
            _ if self.is_silent => Ok(Value::Null),
            _ => Err(Error::new(SINGLETON_REQUIRED, "single boolean result is expected")),
        }
    }
}

fn query(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let mut items = Vec::new();
    Query::new(context, a)?.run(&mut |item| evaluate::keep(&mut items, item))?;
    Ok(function.set(items.into_iter().map(Value::of).collect()))
}

fn query_array(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let array = Builder::build(|out| {
        out.open(Kind::Array)?;
        Query::new(context, a)?.run(&mut |item| Ok(out.node(item)?))?;
        out.close()
    });
    array.map(Value::of)
}

fn query_first(context: Context<'_>, a: &[Value]) -> Result<Value> {
    // An error in a later item counts too.
    let mut first = None;
    Query::new(context, a)?.run(&mut |item: Node<'_>| {
        first.get_or_insert_with(|| Value::from(item));
        Ok(())
    })?;
    Ok(first.unwrap_or(Value::Null))
}
