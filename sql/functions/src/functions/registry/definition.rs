//! How a built-in function, operator, cast or aggregate is declared.
//!
//! A declaration is a signature in PostgreSQL's terms and the code behind it:
//!
//! ```text
//! function("lpad(text, int4, fill text = x) -> text", pad)             a named parameter with a default
//! function("concat(variadic any) -> text", concat).stable().non_strict()
//! typed("array_fill(anyelement, int4[]) -> anyarray", fill)            the code needs the resolved types
//! typed("json_each(json) -> setof (key text, value json)", each)       returns `FunctionSig::rows`
//! operator("->>(jsonb, text) -> text", field_text)
//! cast("jsonb -> int4", CastContext::Explicit, to_integer)
//! collecting("percentile_disc(float8 order by anyelement) -> anyelement", percentile)
//! ```
//!
//! Types are written as in `pg_type.typname`, with `[]` for arrays. A default is a literal without quotes and commas.
//! Everything is immutable and strict unless marked otherwise.

use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::aggregate::MakeAccumulator;
use crate::functions::{BinaryEval, FunctionEval, TypedEval, UnaryEval, Volatility};
use crate::types::Type;
use crate::value::Value;

/// The context of a cast. Each variant allows all casts that the earlier ones allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    /// In an expression, without a written cast.
    Implicit,
    /// Storing into a column.
    Assignment,
    /// `CAST(x AS t)`, `x::t`.
    Explicit,
}

/// The code of a declared cast. It gets a value that is not NULL, and the target type with its modifier.
pub type CastEval = fn(&dyn EvalContext, &Value, &Type) -> Result<Value, Error>;

/// The code of a built-in.
#[derive(Clone, Copy, Debug)]
pub(in crate::functions) enum Implementation {
    Function(FunctionEval),
    Typed(TypedEval),
    Operator(BinaryEval),
    Prefix(UnaryEval),
    Cast(CastContext, CastEval),
    Aggregate(MakeAccumulator),
    Collecting(TypedEval),
}

/// The declaration of a built-in.
#[derive(Clone, Copy, Debug)]
pub(in crate::functions) struct Definition {
    pub signature: &'static str,
    pub implementation: Implementation,
    pub volatility: Volatility,
    pub strict: bool,
    pub extension: Option<&'static str>,
    pub reads_catalog: bool,
}

const fn define(signature: &'static str, implementation: Implementation) -> Definition {
    let volatility = Volatility::Immutable;
    Definition { signature, implementation, volatility, strict: true, extension: None, reads_catalog: false }
}

/// A function. It gets variadic arguments one by one. A set-returning one returns its rows as an array.
pub(in crate::functions) const fn function(signature: &'static str, eval: FunctionEval) -> Definition {
    define(signature, Implementation::Function(eval))
}

/// A function that also gets its signature, with polymorphic types resolved.
pub(in crate::functions) const fn typed(signature: &'static str, eval: TypedEval) -> Definition {
    define(signature, Implementation::Typed(eval))
}

/// A binary operator. Comparisons need no declaration: every comparable type has them.
pub(in crate::functions) const fn operator(signature: &'static str, eval: BinaryEval) -> Definition {
    define(signature, Implementation::Operator(eval))
}

/// A prefix operator.
pub(in crate::functions) const fn prefix(signature: &'static str, eval: UnaryEval) -> Definition {
    define(signature, Implementation::Prefix(eval))
}

/// A cast from or to an extended type. Casts through text, from and to the string types, need no declaration.
pub(in crate::functions) const fn cast(signature: &'static str, context: CastContext, eval: CastEval) -> Definition {
    define(signature, Implementation::Cast(context, eval))
}

/// An aggregate with a running state.
pub(in crate::functions) const fn aggregate(signature: &'static str, make: MakeAccumulator) -> Definition {
    define(signature, Implementation::Aggregate(make))
}

/// An aggregate that is computed from all of its input at once.
///
/// The code gets the direct arguments of an ordered-set aggregate, then an array with one element for each input row,
/// in order and including NULLs. An element is a record if several arguments are aggregated. No rows give NULL.
pub(in crate::functions) const fn collecting(signature: &'static str, finish: TypedEval) -> Definition {
    define(signature, Implementation::Collecting(finish))
}

/// The same declarations, each of which exists only after CREATE EXTENSION.
pub(in crate::functions) const fn of_extension<const N: usize>(
    name: &'static str,
    mut definitions: [Definition; N],
) -> [Definition; N] {
    let mut at = 0;
    while at < N {
        definitions[at] = definitions[at].extension(name);
        at += 1;
    }
    definitions
}

impl Definition {
    /// The result depends on the session or the statement.
    pub const fn stable(self) -> Definition {
        Definition { volatility: Volatility::Stable, ..self }
    }

    /// The result may differ in every call.
    pub const fn volatile(self) -> Definition {
        Definition { volatility: Volatility::Volatile, ..self }
    }

    /// The code is also called with NULL arguments. Operators and casts are always strict.
    pub const fn non_strict(self) -> Definition {
        Definition { strict: false, ..self }
    }

    /// Makes the function available only after CREATE EXTENSION.
    pub const fn extension(self, name: &'static str) -> Definition {
        Definition { extension: Some(name), ..self }
    }

    /// The result depends on the catalog, which the statement must therefore validate.
    pub const fn reads_catalog(self) -> Definition {
        Definition { reads_catalog: true, ..self.stable() }
    }
}
