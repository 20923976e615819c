//! Evaluates the arguments of EXECUTE, and compares the settings that its literals depend on.

use super::context::StatementContext;
use super::query::evaluate;
use crate::bind::binder::Binder;
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::parse::{Positions, Statement};
use crate::types::Type;
use crate::value::Value;

/// The values for the parameters of the statement that EXECUTE names. A literal of a user-defined type stays text.
pub(crate) async fn argument_values(
    execute: &Statement,
    parameters: &[Type],
    positions: &Positions,
    context: &StatementContext,
) -> Result<Vec<Value>, Error> {
    let Statement::Execute { name, arguments, .. } = execute else {
        return Err(Error::internal("the statement is not EXECUTE"));
    };
    if arguments.len() != parameters.len() {
        let detail = format!("Expected {} parameters but got {}.", parameters.len(), arguments.len());
        let message = format!("wrong number of parameters for prepared statement \"{name}\"");
        return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_detail(detail));
    }
    let mut values = Vec::with_capacity(arguments.len());
    for (argument, ty) in arguments.iter().zip(parameters) {
        let expr = Binder::new(&context.catalog, context, positions, &[]).execute_argument(argument, ty)?;
        values.push(evaluate::without_transaction(&expr, context).await?);
    }
    Ok(values)
}

/// Whether literals of dates and times mean the same under both settings.
pub(crate) fn reads_dates_alike(a: &FormatSettings, b: &FormatSettings) -> bool {
    (&a.time_zone, a.date_order, a.interval_style) == (&b.time_zone, b.date_order, b.interval_style)
}
