//! Expressions of the SQL engine as functions of the relational one.
//!
//! What both mean in the same way (columns, AND, comparisons of plain types) is translated, so that the optimizer can work with it. Everything else stays
//! what it is, compiled, and becomes a function of the columns that it uses: one set of operators, casts and functions, whichever engine runs.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::Result as EngineResult;
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::exec::StatementContext;
use quorate_sql::plan::expression::{Expr, Scope, Slot};
use quorate_sql::types::Type;
use quorate_sql::value::Value;

use crate::column::{ColumnBuilder, ColumnReader, data_type, key};
use crate::error::to_engine;
use crate::width::Width;

/// What all expressions of one execution are evaluated with.
pub struct Shared {
    /// The session and the statement.
    pub context: StatementContext,
    /// Values of the parameters.
    pub parameters: Vec<Value>,
    /// What was worked out first.
    pub slots: Vec<Slot>,
    /// The values of outer rows, if the query is correlated.
    pub arguments: Vec<Slot>,
    /// Nobody wants the result any more. A join may be in the middle of millions of pairs, and notices when it comes to a compiled condition; conditions
    /// that the engine evaluates itself take a fraction of the time.
    pub ended: AtomicBool,
    /// How large batches may be.
    pub width: Width,
}

impl Shared {
    /// For evaluation.
    pub fn scope(&self) -> Scope<'_> {
        Scope { context: &self.context, parameters: &self.parameters, slots: &self.slots, arguments: &self.arguments }
    }
}

/// Functions are told apart by number: each is made for one place of one execution.
static NUMBER: AtomicU64 = AtomicU64::new(1);

fn number() -> u64 {
    NUMBER.fetch_add(1, Ordering::Relaxed)
}

/// A compiled expression over some columns.
pub struct Compiled {
    number: u64,
    name: String,
    expr: Expr,
    arguments: Vec<Type>,
    result: Type,
    shared: Arc<Shared>,
    signature: Signature,
}

impl Compiled {
    /// The function that evaluates `expr`, whose columns are its arguments by position.
    pub fn function(expr: Expr, arguments: Vec<Type>, result: Type, shared: Arc<Shared>) -> Arc<ScalarUDF> {
        let volatility = if expr.is_volatile() { Volatility::Volatile } else { Volatility::Immutable };
        Self::with_volatility(volatility, expr, arguments, result, shared)
    }

    /// The function of one boolean that always gives `value`. The engine takes it for volatile, or it would make a literal of it.
    pub fn constant(value: Value, ty: Type, shared: Arc<Shared>) -> Arc<ScalarUDF> {
        Self::with_volatility(Volatility::Volatile, Expr::Constant(value), vec![Type::Bool], ty, shared)
    }

    fn with_volatility(
        volatility: Volatility,
        expr: Expr,
        arguments: Vec<Type>,
        result: Type,
        shared: Arc<Shared>,
    ) -> Arc<ScalarUDF> {
        let number = number();
        let signature = Signature::new(TypeSignature::VariadicAny, volatility);
        let name = format!("expression{number}");
        Arc::new(ScalarUDF::new_from_impl(Compiled { number, name, expr, arguments, result, shared, signature }))
    }
}

impl fmt::Debug for Compiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compiled").field("number", &self.number).field("expr", &self.expr).finish_non_exhaustive()
    }
}

impl PartialEq for Compiled {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Compiled {}

impl Hash for Compiled {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.number.hash(state);
    }
}

impl ScalarUDFImpl for Compiled {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(data_type(&self.result))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let evaluate = || -> Result<ColumnarValue, Error> {
            let rows = args.number_rows;
            let columns = readers(&args.args, &self.arguments, rows)?;
            let mut out = ColumnBuilder::new(&self.result, rows);
            let scope = self.shared.scope();
            let mut row = Vec::with_capacity(columns.len());
            for n in 0..rows {
                if self.shared.ended.load(Ordering::Relaxed) {
                    return Err(Error::new(SqlState::QUERY_CANCELED, "the query has ended"));
                }
                row.clear();
                for column in &columns {
                    row.push(column.value(n)?);
                }
                let value = self.expr.eval(&scope, &row)?;
                self.shared.width.admit(&value)?;
                out.push(&value)?;
            }
            Ok(ColumnarValue::Array(out.finish()))
        };
        evaluate().map_err(to_engine)
    }
}

fn readers(args: &[ColumnarValue], types: &[Type], rows: usize) -> Result<Vec<ColumnReader>, Error> {
    args.iter()
        .zip(types)
        .map(|(arg, ty)| {
            let array = arg.to_array(rows).map_err(crate::error::from_engine)?;
            ColumnReader::new(array, ty)
        })
        .collect()
}

/// The order-preserving key of a value.
#[derive(Debug)]
pub struct Key {
    name: String,
    ty: Type,
    signature: Signature,
}

impl Key {
    /// The function for values of this type.
    pub fn function(ty: &Type) -> Arc<ScalarUDF> {
        let signature = Signature::new(TypeSignature::VariadicAny, Volatility::Immutable);
        Arc::new(ScalarUDF::new_from_impl(Key { name: format!("key of {ty}"), ty: ty.clone(), signature }))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.ty == other.ty
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.ty.hash(state);
    }
}

impl ScalarUDFImpl for Key {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(DataType::Binary)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let evaluate = || -> Result<ColumnarValue, Error> {
            let columns = readers(&args.args, std::slice::from_ref(&self.ty), args.number_rows)?;
            let mut out = ColumnBuilder::new(&Type::Bytea, args.number_rows);
            let mut bytes = Vec::new();
            for n in 0..args.number_rows {
                match columns[0].value(n)? {
                    Value::Null => out.push(&Value::Null)?,
                    value => {
                        bytes.clear();
                        key(&value, &mut bytes)?;
                        out.push(&Value::bytes(&bytes[..]))?;
                    }
                }
            }
            Ok(ColumnarValue::Array(out.finish()))
        };
        evaluate().map_err(to_engine)
    }
}

/// What the values of several columns are together, as bytes: the same where none of the values is distinct from its counterpart, and never NULL.
///
/// Joins by it need no equality of their own for NULL. The engine has one, but applies it to conditions that it adds to a join later, too.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    signature: Signature,
}

impl Identity {
    /// The function, for any columns.
    pub fn function() -> Arc<ScalarUDF> {
        let signature = Signature::new(TypeSignature::VariadicAny, Volatility::Immutable);
        Arc::new(ScalarUDF::new_from_impl(Identity { signature }))
    }
}

impl ScalarUDFImpl for Identity {
    fn name(&self) -> &'static str {
        "identity"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(DataType::Binary)
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        Ok(Arc::new(Field::new(self.name(), DataType::Binary, false)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(&args.args)?;
        let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
        let rows = RowConverter::new(fields)?.convert_columns(&columns)?;
        Ok(ColumnarValue::Array(Arc::new(rows.try_into_binary()?)))
    }
}
