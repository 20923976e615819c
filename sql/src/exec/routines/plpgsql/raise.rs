//! Raising and catching errors: RAISE, ASSERT, EXCEPTION and GET DIAGNOSTICS.

use super::Interpreter;
use super::call_stack::{Position, call_stack};
use super::control::Flow;
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::parse::plpgsql::{
    Block, Diagnostic, Exceptions, Handler, Raise, RaiseLevel, RaiseOption, SqlId, Target, condition_codes,
};
use crate::response::NoticeMessage;
use crate::types::Type;
use crate::value::Value;

const NO_ACTIVE_HANDLER: SqlState = SqlState::new("0Z002");

/// An error whose handler is running.
pub(super) struct CaughtError {
    error: Error,
    /// The position in this routine at which the error arose.
    position: Position,
    /// The CONTEXT lines of this routine and its callers at that time.
    call_stack: String,
}

/// The SQLSTATE that `USING ERRCODE` names.
fn code_named(name: &str) -> Result<SqlState, Error> {
    let is_code = name.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
    let code = SqlState::parse(name).filter(|_| is_code).or_else(|| condition_codes(name).next());
    code.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized exception condition \"{name}\"")))
}

/// The severity of a check that `plpgsql.extra_errors` or `plpgsql.extra_warnings` switches on.
pub(super) fn extra_check(context: &StatementContext, name: &str) -> Option<&'static str> {
    let is_on = |setting: &str| {
        let checks = context.settings.get(setting).unwrap_or_default();
        checks.split(',').any(|check| [name, "all"].iter().any(|it| it.eq_ignore_ascii_case(check.trim())))
    };
    let levels = [("plpgsql.extra_errors", "ERROR"), ("plpgsql.extra_warnings", "WARNING")];
    levels.into_iter().find(|(setting, _)| is_on(setting)).map(|(_, severity)| severity)
}

impl Interpreter<'_, '_> {
    /// Runs the body of a block in a subtransaction.
    pub(super) async fn with_handlers(&mut self, block: &Block, exceptions: &Exceptions) -> Result<Flow, Error> {
        let subtransaction = self.invocation.begin_subtransaction();
        self.subtransactions += 1;
        let result = self.statements(&block.body).await;
        self.subtransactions -= 1;
        let mut error = match result {
            Ok(flow) => {
                self.invocation.release(subtransaction);
                return Ok(flow);
            }
            Err(error) => error,
        };
        let catches = |handler: &&Handler| handler.conditions.iter().any(|condition| condition.matches(error.code));
        let Some(handler) = exceptions.handlers.iter().find(catches).filter(|_| self.invocation.may_catch(&error))
        else {
            return Err(error);
        };
        self.invocation.roll_back(subtransaction, &mut error).await?;
        self.state.values[exceptions.sqlstate] = Value::text(error.code.as_str());
        self.state.values[exceptions.sqlerrm] = Value::text(&*error.message);
        self.caught.push(CaughtError { error, position: self.location.position(), call_stack: call_stack() });
        let result = self.statements(&handler.body).await;
        self.caught.pop();
        result
    }

    /// The error of `RAISE;`, which is reported at its original position.
    pub(super) fn reraise(&self) -> Error {
        let Some(caught) = self.caught.last() else {
            return Error::new(
                NO_ACTIVE_HANDLER,
                "RAISE without parameters cannot be used outside an exception handler",
            );
        };
        self.location.set(caught.position.clone());
        caught.error.clone()
    }

    pub(super) async fn raise(&mut self, raise: &Raise) -> Result<(), Error> {
        let mut message = None;
        if let Some((first, pieces)) = raise.format.as_deref().and_then(<[String]>::split_first) {
            let mut text = first.clone();
            for (argument, piece) in raise.arguments.iter().zip(pieces) {
                text.push_str(self.text(*argument).await?.as_deref().unwrap_or("<NULL>"));
                text.push_str(piece);
            }
            message = Some(text);
        }
        let (severity, default_code) = match raise.level {
            RaiseLevel::Debug => ("DEBUG", "00000"),
            RaiseLevel::Log => ("LOG", "00000"),
            RaiseLevel::Info => ("INFO", "00000"),
            RaiseLevel::Notice => ("NOTICE", "00000"),
            RaiseLevel::Warning => ("WARNING", "01000"),
            RaiseLevel::Exception => ("ERROR", "P0001"),
        };
        let mut error = Error::raised(SqlState::new(default_code), "");
        let mut condition = raise.condition.as_ref().map(|(name, _)| name.clone());
        for (option, value) in &raise.options {
            let Some(text) = self.text(*value).await? else {
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "RAISE statement option cannot be null"));
            };
            let (name, field) = match option {
                RaiseOption::Errcode => ("ERRCODE", &mut condition),
                RaiseOption::Message => ("MESSAGE", &mut message),
                RaiseOption::Detail => ("DETAIL", &mut error.detail),
                RaiseOption::Hint => ("HINT", &mut error.hint),
                RaiseOption::Column => ("COLUMN", &mut error.column),
                RaiseOption::Constraint => ("CONSTRAINT", &mut error.constraint),
                RaiseOption::Datatype => ("DATATYPE", &mut error.data_type),
                RaiseOption::Table => ("TABLE", &mut error.table),
                RaiseOption::Schema => ("SCHEMA", &mut error.schema),
            };
            if field.replace(text).is_some() {
                return Err(Error::syntax(format!("RAISE option already specified: {name}")));
            }
        }
        let code = match &raise.condition {
            Some((_, code)) => Some(*code),
            None => condition.as_deref().map(code_named).transpose()?,
        };
        error.code = code.filter(|code| *code != SqlState::SUCCESSFUL_COMPLETION).unwrap_or(error.code);
        error.message = message.or(condition).unwrap_or_else(|| error.code.to_string());
        self.report(severity, error)
    }

    /// Fails for the severity `ERROR`, and sends a notice for any other.
    pub(super) fn report(&self, severity: &'static str, error: Error) -> Result<(), Error> {
        if severity == "ERROR" {
            return Err(error);
        }
        if !self.invocation.context().settings.shows_notice(severity) {
            return Ok(());
        }
        self.invocation.notice(NoticeMessage { severity, fields: error.with_context(call_stack()) })
    }

    /// Runs the extra check `strict_multi_assignment`, if it is on: the numbers of sources and targets must be equal.
    pub(super) fn check_width(&self, sources: usize, targets: usize) -> Result<(), Error> {
        if sources == targets {
            return Ok(());
        }
        let Some(severity) = extra_check(self.invocation.context(), "strict_multi_assignment") else { return Ok(()) };
        let setting = if severity == "ERROR" { "extra_errors" } else { "extra_warnings" };
        let message = "number of source and target fields in assignment does not match";
        let error = Error::new(SqlState::DATATYPE_MISMATCH, message)
            .with_detail(format!("strict_multi_assignment check of {setting} is active."))
            .with_hint("Make sure the query returns the exact list of columns.");
        self.report(severity, error)
    }

    pub(super) async fn assert(&mut self, condition: SqlId, message: Option<SqlId>) -> Result<(), Error> {
        let is_checked = self.invocation.context().settings.get("plpgsql.check_asserts").is_none_or(|it| it == "on");
        if !is_checked || self.holds(condition).await? {
            return Ok(());
        }
        let message = if let Some(message) = message { self.text(message).await? } else { None };
        Err(Error::raised(SqlState::new("P0004"), message.as_deref().unwrap_or("assertion failed")))
    }

    pub(super) async fn get_diagnostics(&mut self, stacked: bool, items: &[(Target, Diagnostic)]) -> Result<(), Error> {
        if stacked && self.caught.is_empty() {
            let message = "GET STACKED DIAGNOSTICS cannot be used outside an exception handler";
            return Err(Error::new(NO_ACTIVE_HANDLER, message));
        }
        for (target, item) in items {
            let (value, ty) = match item {
                Diagnostic::RowCount => (Value::Int64(self.row_count as i64), Type::Int64),
                Diagnostic::Context => (Value::text(call_stack()), Type::Text),
                item => {
                    (Value::text(self.caught.last().and_then(|it| it.field(*item)).unwrap_or_default()), Type::Text)
                }
            };
            self.assign_target(target, value, &ty).await?;
        }
        Ok(())
    }
}

impl CaughtError {
    fn field(&self, item: Diagnostic) -> Option<String> {
        let error = &self.error;
        match item {
            Diagnostic::ExceptionContext => error.clone().with_context(&self.call_stack).context.take(),
            Diagnostic::ExceptionDetail => error.detail.clone(),
            Diagnostic::ExceptionHint => error.hint.clone(),
            Diagnostic::ReturnedSqlstate => Some(error.code.to_string()),
            Diagnostic::ColumnName => error.column.clone(),
            Diagnostic::ConstraintName => error.constraint.clone(),
            Diagnostic::DatatypeName => error.data_type.clone(),
            Diagnostic::MessageText => Some(error.message.clone()),
            Diagnostic::TableName => error.table.clone(),
            Diagnostic::SchemaName => error.schema.clone(),
            Diagnostic::RowCount | Diagnostic::Context => None,
        }
    }
}
