//! Runs the server's own SQL statements inside a client's statement.
//!
//! Each runs like the body of a superuser's SECURITY DEFINER function whose search path has only `pg_catalog`, so no
//! object of a user can take part in it.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;

use super::{Invocation, NestedStatement};
use crate::bind::variables::RoutineScope;
use crate::catalog::Routine;
use crate::error::Error;
use crate::exec::context::{StatementContext, Variant};
use crate::parse::parse;
use crate::planner::sql_routine::Parameters;
use crate::storage::Transaction;
use crate::types::Type;
use crate::value::{Row, Value};

static ROUTINE: LazyLock<Arc<Routine>> = LazyLock::new(|| {
    let settings = vec![("search_path".to_owned(), "pg_catalog, pg_temp".to_owned())];
    Arc::new(Routine { is_security_definer: true, settings, ..Routine::built_in(0, "internal", Type::Void) })
});

/// A session's statements by their text. Only those with parameters are kept, because the others contain values.
type Statements = Mutex<HashMap<String, Arc<NestedStatement>>>;

fn type_of(value: &Value) -> Result<Type, Error> {
    Ok(match value {
        Value::Bool(_) => Type::Bool,
        Value::Int32(_) => Type::Int32,
        Value::Int64(_) => Type::Int64,
        Value::Oid(_) => Type::Oid,
        Value::Bytes(_) => Type::Bytea,
        Value::Array(array) => array.element_type().clone().array(),
        _ => return Err(Error::internal("an internal statement has a parameter of an unexpected type")),
    })
}

pub(super) async fn run(
    sql: &str,
    values: Row,
    shares_snapshot: bool,
    caller: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Row>, Error> {
    let mut invocation = Invocation::of_routine(&ROUTINE, caller, transaction)?;
    invocation.context.nesting.is_internal = true;
    invocation.context.nesting.shares_snapshot = shares_snapshot;
    let statements = invocation.compiled(&ROUTINE, Variant::of_trigger(0), || Ok(Statements::default()))?;
    let cached = statements.lock().get(sql).cloned();
    let statement = match cached {
        Some(statement) => statement,
        None => {
            let parsed = parse(sql)?.pop().ok_or_else(|| Error::internal("an internal statement is empty"))?;
            let statement = Arc::new(NestedStatement::new(parsed));
            statements.lock().extend((!values.is_empty()).then(|| (sql.to_owned(), statement.clone())));
            statement
        }
    };
    let types = values.iter().map(type_of).collect::<Result<Vec<_>, _>>()?;
    let scope = RoutineScope { variables: &Parameters::new(&ROUTINE, &types, &values), result: None };
    Ok(invocation.execute(&statement, scope, None).await?.rows)
}
