//! Converts the rows of a statement inside a routine to one value each: the routine's result, or a variable's value.

use super::binder::{Binder, TypedExpr};
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::row_constructor;
use crate::logical::expression::Expr;
use crate::response::Column;
use crate::types::{Field, Type};

/// The rule by which a row becomes a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultRule {
    /// The last statement of an SQL function: a single column is the value, or else the columns are its fields.
    Function,
    /// The last statement of an SQL procedure: the columns are always the fields.
    Procedure,
    /// PL/pgSQL: the single column is converted by an assignment cast, or else through text.
    Assignment,
}

/// The type that rows are converted to.
#[derive(Clone, Debug)]
pub struct ResultType {
    pub ty: Type,
    /// The domain whose constraints the value must satisfy.
    pub domain: Option<u32>,
    /// The same for the first fields of an anonymous record.
    pub field_domains: Vec<Option<u32>>,
    pub rule: ResultRule,
}

impl ResultType {
    /// For an assignment to a variable.
    pub fn assigned(ty: Type, domain: Option<u32>) -> ResultType {
        ResultType { ty, domain, field_domains: Vec::new(), rule: ResultRule::Assignment }
    }

    fn mismatch(&self, detail: impl Into<String>) -> Error {
        let message = format!("return type mismatch in function declared to return {}", self.ty.plain_name());
        Error::new(SqlState::new("42P13"), message).with_detail(detail)
    }

    /// The error for a last statement that returns no rows.
    pub fn no_rows_error(&self) -> Error {
        self.mismatch("Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.")
    }
}

impl Binder<'_> {
    /// The expression that makes a value of a row with these columns.
    pub(crate) fn routine_result(&mut self, result: &ResultType, columns: Option<&[Column]>) -> Result<Expr, Error> {
        let columns = columns.ok_or_else(|| result.no_rows_error())?;
        let value = match (columns, result.rule) {
            ([only], ResultRule::Function | ResultRule::Assignment) if self.can_assign(&only.ty, &result.ty) => {
                self.assigned_column(0, only, &result.ty)?
            }
            ([only], ResultRule::Assignment) => {
                let (text, base) = (self.assigned_column(0, only, &Type::Text)?, result.ty.base());
                let read = self.coerce(TypedExpr::new(text, Type::Text), &base, CastContext::Explicit)?;
                self.coerce(TypedExpr::new(read, base), &result.ty, CastContext::Assignment)?
            }
            (_, ResultRule::Assignment) => {
                return Err(Error::syntax(format!("query returned {} columns", columns.len())));
            }
            _ if result.ty.is_record() => self.result_row(result, columns)?,
            ([only], _) => return Err(result.mismatch(format!("Actual return type is {}.", only.ty.plain_name()))),
            _ => return Err(result.mismatch("Final statement must return exactly one column.")),
        };
        self.within_domain(value, &result.ty, result.domain)
    }

    fn result_row(&mut self, result: &ResultType, columns: &[Column]) -> Result<Expr, Error> {
        let Some(fields) = result.ty.fields() else {
            let ty = Type::record(columns.iter().map(|column| Field::new(&column.name, column.ty.clone())).collect());
            return Ok(Expr::Function(Box::new(row_constructor(ty)), (0..columns.len()).map(Expr::Column).collect()));
        };
        let mut values = Vec::with_capacity(fields.len());
        for (ordinal, column) in columns.iter().enumerate() {
            let field =
                fields.get(ordinal).ok_or_else(|| result.mismatch("Final statement returns too many columns."))?;
            if !self.can_assign(&column.ty, &field.ty) {
                let (found, wanted, number) = (column.ty.plain_name(), field.ty.plain_name(), ordinal + 1);
                let detail = format!("Final statement returns {found} instead of {wanted} at column {number}.");
                return Err(result.mismatch(detail));
            }
            let value = self.assigned_column(ordinal, column, &field.ty)?;
            values.push(self.within_domain(value, &field.ty, result.field_domains.get(ordinal).copied().flatten())?);
        }
        if values.len() < fields.len() {
            return Err(result.mismatch("Final statement returns too few columns."));
        }
        let row = Expr::Function(Box::new(row_constructor(result.ty.clone())), values);
        // A value of its field's domain needs no check, which would hide the columns from the optimizer.
        let mut fields = self.catalog.field_domains(&result.ty).zip(columns);
        let is_checked = fields.all(|((ty, domain), column)| {
            (*ty == column.ty && domain == column.domain) && ty.element().unwrap_or(ty).fields().is_none()
        });
        drop(fields);
        if is_checked { Ok(row) } else { self.with_checked_fields(row, &result.ty) }
    }

    fn assigned_column(&mut self, ordinal: usize, column: &Column, ty: &Type) -> Result<Expr, Error> {
        self.coerce(TypedExpr::new(Expr::Column(ordinal), column.ty.clone()), ty, CastContext::Assignment)
    }

    fn within_domain(&mut self, value: Expr, ty: &Type, domain: Option<u32>) -> Result<Expr, Error> {
        let (Some(id), catalog) = (domain, self.catalog) else { return Ok(value) };
        self.depend_on_rows(catalog.domain_chain(id).map(|domain| domain.shape.id));
        self.checked_by_domain(value, ty, id)
    }
}
