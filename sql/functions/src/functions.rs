//! Operators, functions and aggregates: their resolution and evaluation.
//!
//! The binder calls [`resolve_unary`], [`resolve_binary`], [`resolve_function`] or [`resolve_aggregate`] once for each
//! expression. The result has the types to which the arguments must be cast ([`crate::cast`]), the result type and a
//! function pointer. Overload resolution follows PostgreSQL (see [`registry`]). `Type::Unknown` stands for literals and
//! parameters whose type is inferred from the context.
//!
//! AND, OR, NOT, COALESCE and CASE are not functions, because they do not evaluate all their arguments. See [`logic`].

pub mod aggregate;
pub mod cast;
pub mod logic;
pub mod trigram;

mod acl_items;
mod arithmetic;
mod arrays;
mod ascii_regex;
mod bits;
mod calls;
mod catalog;
mod collation;
mod comparisons;
mod connection;
mod date_make;
mod date_parts;
mod dates;
mod definitions;
mod describe;
mod enums;
mod extensions;
mod fuzzy_match;
mod hashes;
mod hstore;
mod hypothetical_set;
mod input_checks;
mod json;
mod jsonpath;
mod large_objects;
mod ltree;
mod math;
mod money;
mod network;
mod numeric_format;
mod object_names;
mod operator_list;
mod operators;
mod ordered_set;
mod partitions;
mod pattern;
mod points;
mod privileges;
mod ranges;
mod record_images;
mod records;
mod reg;
mod regexp;
mod registry;
mod replication;
mod routines;
mod row_versions;
mod sample;
mod scalar_casts;
mod sequences;
mod server;
mod sessions;
mod sizes;
mod statistics;
mod strings;
mod system;
mod text_search;
mod text_search_objects;
mod time_format;
mod timetz;
mod unaccent;
mod user_types;
mod uuids;
mod vectors;
mod views;
mod xml;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::context::EvalContext;
use crate::error::Error;
use crate::types::Type;
use crate::value::{Array, Row, Value};

pub use aggregate::{
    Accumulator, AggregateSig, ResolvedAggregate, is_aggregate, list_aggregate, resolve_aggregate,
    resolve_aggregate_call,
};
pub use arrays::subscript_function;
pub use calls::{ResolvedCall, is_function, resolve_call, resolve_function};
pub use collation::{
    COLLATION_KEY, ascii_case_mapping, collated_case_mapping, collation_key, has_collated_strings,
    value_of_collation_key,
};
pub use comparisons::require_comparable;
pub use connection::address_as_text;
pub use date_parts::extract;
pub use hypothetical_set::hypothetical_function;
pub use input_checks::IS_JSON;
pub use json::json_array_of_rows;
pub use jsonpath::sql_json::{JsonQueryOption, json_query_function, json_table_function};
pub use large_objects::is_large_object_function;
pub use operator_list::ListedOperator;
pub use operators::{operator_extension, operator_oid, resolve_binary, resolve_unary};
pub use pattern::{like, like_insensitive, regex_matches};
pub use points::point_coordinate;
pub use ranges::construct_range;
pub use records::{ROW_CONSTRUCTOR, field_selector, record_null_test, row_constructor};
pub use reg::{SupportFunction, io_function, regproc, support_function, support_functions};
pub use regexp::{is_postgres_regex, regex_is_unchanged, rust_regex};
pub use registry::{
    Argument, Bindings, Call, ChosenOverload, Declared, Overload, OverloadParameter, Parameter, Procedure, Pseudo,
    choose_routine, listed, listed_operators, overloads, procedure_by_oid, undefined_function,
};
pub use replication::changes_replication;
pub use routines::{parameter_default, routine_signature, standard_body, trigger_action};
pub use row_versions::{key_of_address, row_address, written_xmin, xmin_of_address};
pub use system::{SUPPORT_TYPES, format_type, quote_literal};
pub use text_search::{check_dictionary, is_built_in_config, vector_of_texts};
pub use text_search_objects::{
    DEFAULT_PARSER, config_named, dictionaries, text_search_name, text_search_oid, token_dictionaries, token_type,
};
pub use user_types::{domain_check, domain_type_of, domain_violation, user_type_name};

/// The most characters, bytes or similar steps of a few nanoseconds between two calls of `check_interrupt`. A long call
/// yields the CPU only there, so a larger value delays other statements.
const STEPS_PER_CHECK: usize = 1 << 12;

/// Whether a function may return different results for the same arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volatility {
    /// The result never changes, so a call may be folded during planning.
    Immutable,
    /// The result is constant within a statement, so a call may be folded at execution.
    Stable,
    /// The result may change with every call.
    Volatile,
}

/// The operators with two operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BinaryOp {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Modulo,
    /// `^`
    Power,
    /// `=`
    Equal,
    /// `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterEqual,
    /// `||`
    Concat,
    /// `LIKE`
    Like,
    /// `NOT LIKE`
    NotLike,
    /// `ILIKE`
    ILike,
    /// `NOT ILIKE`
    NotILike,
    /// `~`
    Match,
    /// `!~`
    NotMatch,
    /// `~*`
    MatchInsensitive,
    /// `!~*`
    NotMatchInsensitive,
    /// `&`
    BitAnd,
    /// `|`
    BitOr,
    /// `#`
    BitXor,
    /// `<<`
    ShiftLeft,
    /// `>>`
    ShiftRight,
    /// `AT TIME ZONE`: the zone is the right operand
    AtTimeZone,
    /// Any other operator. The planner knows nothing about it.
    Other(Symbol),
}

/// The symbol of an operator, padded with zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Symbol([u8; 7]);

impl BinaryOp {
    /// The operator with this symbol; `None` if the symbol is longer than that of any built-in operator.
    pub fn from_symbol(symbol: &str) -> Option<BinaryOp> {
        use BinaryOp as B;
        const NAMED: &[BinaryOp] = &[
            B::Add,
            B::Subtract,
            B::Multiply,
            B::Divide,
            B::Modulo,
            B::Power,
            B::Equal,
            B::NotEqual,
            B::Less,
            B::LessEqual,
            B::Greater,
            B::GreaterEqual,
            B::Concat,
            B::Like,
            B::NotLike,
            B::ILike,
            B::NotILike,
            B::Match,
            B::NotMatch,
            B::MatchInsensitive,
            B::NotMatchInsensitive,
            B::BitAnd,
            B::BitOr,
            B::BitXor,
            B::ShiftLeft,
            B::ShiftRight,
        ];
        NAMED.iter().copied().find(|op| op.symbol() == symbol).or_else(|| {
            let mut bytes = [0; 7];
            bytes.get_mut(..symbol.len())?.copy_from_slice(symbol.as_bytes());
            Some(BinaryOp::Other(Symbol(bytes)))
        })
    }

    /// The symbol in PostgreSQL, such as `~~` for LIKE.
    pub fn symbol(&self) -> &str {
        match self {
            BinaryOp::Other(Symbol(bytes)) => std::str::from_utf8(bytes).unwrap_or("?").trim_end_matches('\0'),
            BinaryOp::Add => "+",
            BinaryOp::Subtract => "-",
            BinaryOp::Multiply => "*",
            BinaryOp::Divide => "/",
            BinaryOp::Modulo => "%",
            BinaryOp::Power => "^",
            BinaryOp::Equal => "=",
            BinaryOp::NotEqual => "<>",
            BinaryOp::Less => "<",
            BinaryOp::LessEqual => "<=",
            BinaryOp::Greater => ">",
            BinaryOp::GreaterEqual => ">=",
            BinaryOp::Concat => "||",
            BinaryOp::Like => "~~",
            BinaryOp::NotLike => "!~~",
            BinaryOp::ILike => "~~*",
            BinaryOp::NotILike => "!~~*",
            BinaryOp::Match => "~",
            BinaryOp::NotMatch => "!~",
            BinaryOp::MatchInsensitive => "~*",
            BinaryOp::NotMatchInsensitive => "!~*",
            BinaryOp::BitAnd => "&",
            BinaryOp::BitOr => "|",
            BinaryOp::BitXor => "#",
            BinaryOp::ShiftLeft => "<<",
            BinaryOp::ShiftRight => ">>",
            BinaryOp::AtTimeZone => "AT TIME ZONE",
        }
    }

    /// Whether it is one of the six comparisons.
    pub fn is_comparison(self) -> bool {
        self.commuted().is_some()
    }

    /// The comparison with its operands swapped: `a < b` is `b > a`. `None` for other operators.
    pub fn commuted(self) -> Option<BinaryOp> {
        Some(match self {
            BinaryOp::Equal | BinaryOp::NotEqual => self,
            BinaryOp::Less => BinaryOp::Greater,
            BinaryOp::LessEqual => BinaryOp::GreaterEqual,
            BinaryOp::Greater => BinaryOp::Less,
            BinaryOp::GreaterEqual => BinaryOp::LessEqual,
            _ => return None,
        })
    }
}

/// The operators with one operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UnaryOp {
    /// `+`
    Plus,
    /// `-`
    Minus,
    /// `~`
    BitNot,
    /// `@`: absolute value
    Abs,
    /// `|/`: square root
    SquareRoot,
}

impl UnaryOp {
    /// The symbol in PostgreSQL.
    pub fn symbol(self) -> &'static str {
        match self {
            UnaryOp::Plus => "+",
            UnaryOp::Minus => "-",
            UnaryOp::BitNot => "~",
            UnaryOp::Abs => "@",
            UnaryOp::SquareRoot => "|/",
        }
    }
}

/// The code of a unary operator. The argument has the resolved type and is not NULL.
pub type UnaryEval = fn(&dyn EvalContext, &Value) -> Result<Value, Error>;
/// The code of a binary operator. The arguments have the resolved types, and only `||` of arrays accepts NULL.
pub type BinaryEval = fn(&dyn EvalContext, &Value, &Value) -> Result<Value, Error>;
/// The code of a function. The arguments have the resolved types. A strict function never gets NULL.
pub type FunctionEval = fn(&dyn EvalContext, &[Value]) -> Result<Value, Error>;
/// Like [`FunctionEval`], for code that needs the resolved types of its arguments or result.
pub type TypedEval = fn(&dyn EvalContext, &FunctionSig, &[Value]) -> Result<Value, Error>;

/// A unary operator, resolved for its operand type.
#[derive(Clone, Debug)]
pub struct UnaryFn {
    /// Which operator.
    pub op: UnaryOp,
    /// The type to cast the operand to.
    pub argument: Type,
    /// The type of the result.
    pub result: Type,
    /// Code.
    pub eval: UnaryEval,
}

impl UnaryFn {
    /// Applies the operator. NULL gives NULL.
    ///
    /// # Errors
    /// The operator's own errors, such as 22003.
    #[inline]
    pub fn call(&self, context: &dyn EvalContext, argument: &Value) -> Result<Value, Error> {
        if argument.is_null() { Ok(Value::Null) } else { (self.eval)(context, argument) }
    }
}

/// A binary operator, resolved for its operand types. All operators are strict, except `||` of arrays.
#[derive(Clone, Debug)]
pub struct BinaryFn {
    /// Which operator.
    pub op: BinaryOp,
    /// The type to cast the left operand to.
    pub left: Type,
    /// The type to cast the right operand to.
    pub right: Type,
    /// The type of the result.
    pub result: Type,
    /// Whether it depends on settings such as the time zone.
    pub volatility: Volatility,
    /// The first feature level whose binaries have it.
    pub feature_level: u32,
    /// Code.
    pub eval: BinaryEval,
}

impl BinaryFn {
    /// Applies the operator. NULL on either side gives NULL.
    ///
    /// # Errors
    /// The operator's own errors, such as 22012.
    #[inline]
    pub fn call(&self, context: &dyn EvalContext, left: &Value, right: &Value) -> Result<Value, Error> {
        if left.is_null() || right.is_null() { Ok(Value::Null) } else { (self.eval)(context, left, right) }
    }
}

/// A function, resolved for its argument types.
#[derive(Clone, Debug)]
pub struct FunctionSig {
    /// Its name.
    pub name: String,
    /// The types to cast the arguments to: one for each argument given.
    pub arguments: Vec<Type>,
    /// The type of the result. A set-returning function returns an array of its rows.
    pub result: Type,
    /// Whether its result may change for the same arguments.
    pub volatility: Volatility,
    /// Whether NULL for any argument gives NULL without a call.
    pub strict: bool,
    /// Whether it may wait for other instances, so that the executor has to await it.
    pub may_wait: bool,
    /// Whether the last argument is an array whose elements are the variadic arguments.
    pub spreads_array: bool,
    /// The first feature level whose binaries have it.
    pub feature_level: u32,
    /// The implementation.
    pub body: Body,
}

/// The implementation of a function.
#[derive(Clone, Debug)]
pub enum Body {
    /// Code
    Code(FunctionEval),
    /// Code that gets the signature too
    Typed(TypedEval),
    /// A cast written as a function: `date(x)`
    Cast(Arc<dyn Conversion>),
    /// Returns its only argument if that is valid
    Check(Arc<dyn Validator>),
}

/// Constraints that the binder has compiled.
pub trait Validator: std::fmt::Debug + Send + Sync {
    /// Checks a value, which may be NULL.
    ///
    /// # Errors
    /// A constraint violation, or an error from evaluating a constraint.
    fn validate(&self, context: &dyn EvalContext, value: &Value) -> Result<(), Error>;
}

/// A resolved cast. [`Body`] holds it as a trait object because casts depend on the registry of all functions.
pub trait Conversion: std::fmt::Debug + Send + Sync {
    /// As [`cast::Cast::apply`].
    ///
    /// # Errors
    /// If the target type cannot represent the value.
    fn convert(&self, context: &dyn EvalContext, value: Value) -> Result<Value, Error>;

    /// The result of [`cast::Cast::with_iso_dates`], and whether that cast is immutable.
    fn to_iso_dates(&self) -> (Arc<dyn Conversion>, bool);
}

impl FunctionSig {
    /// An immutable, strict function that binaries before feature level 3 lack.
    pub fn new(name: &str, arguments: Vec<Type>, result: Type, body: Body) -> FunctionSig {
        FunctionSig {
            name: name.to_owned(),
            arguments,
            result,
            volatility: Volatility::Immutable,
            strict: true,
            may_wait: false,
            spreads_array: false,
            feature_level: 3,
            body,
        }
    }

    /// The result of a set-returning function with these values as its rows.
    pub fn set(&self, values: Vec<Value>) -> Value {
        Array::new(self.result.element().unwrap_or(&self.result).base(), values).into()
    }

    /// The result of a set-returning function whose rows are records.
    pub fn rows(&self, rows: impl IntoIterator<Item = Row>) -> Value {
        let ty = self.result.element().unwrap_or(&self.result);
        self.set(rows.into_iter().map(|row| Value::record(ty.clone(), row)).collect())
    }

    /// Whether its code reads the signature, and so can produce whichever record type the query defines.
    pub fn is_typed(&self) -> bool {
        matches!(self.body, Body::Typed(_))
    }

    /// Whether it is a cast written as a function.
    pub fn is_cast(&self) -> bool {
        matches!(self.body, Body::Cast(_))
    }

    /// The function for an index or a generated column: a cast such as `text(date)` writes dates in ISO style.
    pub fn with_iso_dates(self) -> FunctionSig {
        let Body::Cast(cast) = &self.body else { return self };
        let (cast, is_immutable) = cast.to_iso_dates();
        let volatility = if is_immutable { Volatility::Immutable } else { self.volatility };
        FunctionSig { volatility, body: Body::Cast(cast), ..self }
    }

    /// Calls it.
    ///
    /// # Errors
    /// The function's own errors.
    pub fn call(&self, context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
        if self.strict && arguments.iter().any(Value::is_null) {
            return Ok(Value::Null);
        }
        let spread;
        let arguments = match arguments {
            [fixed @ .., Value::Array(array)] if self.spreads_array => {
                spread = [fixed, array.values()].concat();
                &spread[..]
            }
            // `format` takes a NULL array as no arguments. The other variadic functions return NULL.
            [fixed @ .., Value::Null] if self.spreads_array && self.name == "format" => fixed,
            [.., Value::Null] if self.spreads_array => return Ok(Value::Null),
            _ => arguments,
        };
        match &self.body {
            Body::Code(eval) => eval(context, arguments),
            Body::Typed(eval) => eval(context, self, arguments),
            Body::Cast(cast) => cast.convert(context, arguments[0].clone()),
            Body::Check(validator) => validator.validate(context, &arguments[0]).map(|()| arguments[0].clone()),
        }
    }
}

#[cfg(test)]
mod tests;
