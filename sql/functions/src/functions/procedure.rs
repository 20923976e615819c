//! A built-in function as `pg_proc` describes it. Its OID is [`crate::catalog::oids::function`] of its place in [`super::listed`].

use super::Volatility;
use crate::types::Type;

/// A built-in function.
pub struct Procedure {
    /// Its name.
    pub name: &'static str,
    /// The types of its arguments; `None` for any type.
    pub arguments: Vec<Option<Type>>,
    /// The type of its result; `None` if the arguments decide it.
    pub result: Option<Type>,
    /// `f` for a function, `a` for an aggregate.
    pub kind: &'static str,
    /// How often it may answer differently.
    pub volatility: Volatility,
    /// Whether NULL for any argument gives NULL.
    pub strict: bool,
}

impl Procedure {
    /// The types of the arguments, as `pg_get_function_arguments` gives them.
    pub fn argument_list(&self) -> String {
        self.arguments.iter().map(type_name).collect::<Vec<_>>().join(", ")
    }

    /// The type of the result, as `pg_get_function_result` gives it.
    pub fn result_name(&self) -> String {
        type_name(&self.result)
    }
}

fn type_name(ty: &Option<Type>) -> String {
    ty.as_ref().map_or_else(|| "\"any\"".to_owned(), Type::plain_name)
}
