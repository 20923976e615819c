//! A parsed [`Definition`]: its parameters and result, as overload resolution and `pg_proc` see them.

use std::fmt;

use super::definition::{Definition, Implementation};
use crate::catalog::oids;
use crate::functions::Volatility;
use crate::types::{Category, Field, Type};

/// A pseudo-type that stands for several types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Pseudo {
    Any,
    Record,
    Element,
    Array,
    NonArray,
    Enum,
    Range,
    Compatible,
    CompatibleArray,
    CompatibleNonArray,
    CompatibleRange,
    Multirange,
}

const PSEUDO_TYPES: &[(Pseudo, &str, u32)] = &[
    (Pseudo::Any, "any", 2276),
    (Pseudo::Record, "record", 2249),
    (Pseudo::Element, "anyelement", 2283),
    (Pseudo::Array, "anyarray", 2277),
    (Pseudo::NonArray, "anynonarray", 2776),
    (Pseudo::Enum, "anyenum", 3500),
    (Pseudo::Range, "anyrange", 3831),
    (Pseudo::Compatible, "anycompatible", 5077),
    (Pseudo::CompatibleArray, "anycompatiblearray", 5078),
    (Pseudo::CompatibleNonArray, "anycompatiblenonarray", 5079),
    (Pseudo::CompatibleRange, "anycompatiblerange", 5080),
    (Pseudo::Multirange, "anymultirange", 4537),
];

/// The declared type of a parameter or result.
#[derive(Clone, Debug, PartialEq)]
pub enum Declared {
    /// This type, without a modifier.
    Exact(Type),
    /// A type that the arguments determine.
    Pseudo(Pseudo),
}

impl Declared {
    fn parse(name: &str) -> Option<Declared> {
        match PSEUDO_TYPES.iter().find(|entry| entry.1 == name) {
            Some((pseudo, ..)) => Some(Declared::Pseudo(*pseudo)),
            None => Type::from_name(name, &[]).ok().map(|ty| Declared::Exact(ty.base())),
        }
    }

    /// `pg_type.oid`
    pub fn oid(&self) -> u32 {
        match self {
            Declared::Exact(ty) => ty.oid(),
            Declared::Pseudo(pseudo) => PSEUDO_TYPES[*pseudo as usize].2,
        }
    }

    pub(super) fn is(&self, ty: &Type) -> bool {
        matches!(self, Declared::Exact(own) if own.same_base(ty))
    }

    pub(super) fn category(&self) -> Category {
        if let Declared::Exact(ty) = self { ty.category() } else { Category::Pseudo }
    }

    pub(super) fn is_preferred(&self) -> bool {
        matches!(self, Declared::Exact(ty) if ty.is_preferred())
    }
}

impl fmt::Display for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Declared::Exact(ty) => f.write_str(&ty.plain_name()),
            Declared::Pseudo(Pseudo::Any) => f.write_str("\"any\""),
            Declared::Pseudo(pseudo) => f.write_str(PSEUDO_TYPES[*pseudo as usize].1),
        }
    }
}

/// A parameter, or an output column.
#[derive(Clone, Debug)]
pub struct Parameter {
    /// Its name, if it has one.
    pub name: Option<&'static str>,
    /// Its type.
    pub ty: Declared,
    /// The literal that an omitted argument stands for.
    pub default: Option<&'static str>,
}

impl Parameter {
    fn parse(text: &'static str) -> Option<Parameter> {
        let (text, default) = text.split_once(" =").map_or((text, None), |(text, value)| (text, Some(value.trim())));
        let (name, ty) = text.split_once(' ').map_or((None, text), |(name, ty)| (Some(name), ty));
        Some(Parameter { name, ty: Declared::parse(ty)?, default })
    }

    fn parse_list(text: &'static str) -> Option<Vec<Parameter>> {
        let items = text.split(", ").flat_map(|item| item.split("order by ")).map(str::trim);
        items
            .filter(|item| !item.is_empty())
            .map(|item| Parameter::parse(item.trim_start_matches("variadic ")))
            .collect()
    }
}

/// A built-in function, operator, cast or aggregate.
#[derive(Clone, Debug)]
pub struct Procedure {
    /// Its name, or an operator's symbol.
    pub name: &'static str,
    /// Its parameters.
    pub parameters: Vec<Parameter>,
    /// Whether the last parameter takes one or more arguments.
    pub is_variadic: bool,
    /// The number of parameters before WITHIN GROUP, for an ordered-set aggregate.
    pub direct_parameters: Option<usize>,
    /// The type of the result, or of each row of a set.
    pub result: Declared,
    /// The output columns, if it declares any.
    pub columns: Vec<Parameter>,
    /// Whether it returns a set.
    pub returns_set: bool,
    /// The first feature level whose binaries have it.
    pub feature_level: u32,
    pub(in crate::functions) definition: Definition,
}

impl Procedure {
    /// `None` for a malformed signature.
    pub(super) fn parse(definition: Definition, feature_level: u32) -> Option<Procedure> {
        let (head, result) = definition.signature.rsplit_once(" -> ")?;
        let (name, list) = match definition.implementation {
            Implementation::Cast(..) => ("", head),
            _ => head.strip_suffix(')')?.split_once('(')?,
        };
        let (returns_set, result) = result.strip_prefix("setof ").map_or((false, result), |result| (true, result));
        let columns = match result.strip_prefix('(') {
            Some(columns) => Parameter::parse_list(columns.strip_suffix(')')?)?,
            None => Vec::new(),
        };
        let result = match &columns[..] {
            [] => Declared::parse(result)?,
            [only] => only.ty.clone(),
            _ => Declared::Pseudo(Pseudo::Record),
        };
        let direct_parameters = match list.split_once("order by ") {
            Some((direct, _)) => Some(Parameter::parse_list(direct)?.len()),
            None => None,
        };
        Some(Procedure {
            name,
            parameters: Parameter::parse_list(list)?,
            is_variadic: list.contains("variadic "),
            direct_parameters,
            result,
            columns,
            returns_set,
            feature_level,
            definition,
        })
    }

    /// Its OID, which depends only on its name and parameter types.
    pub fn oid(&self) -> u32 {
        let types = self.parameters.iter().flat_map(|parameter| parameter.ty.oid().to_be_bytes());
        oids::function(&self.name.bytes().chain(types).collect::<Vec<u8>>())
    }

    /// Whether it is an aggregate.
    pub fn is_aggregate(&self) -> bool {
        matches!(self.definition.implementation, Implementation::Aggregate(_) | Implementation::Collecting(_))
    }

    /// Whether a user-defined routine of this name takes precedence, unless the search path lists `pg_catalog`.
    /// Existing databases may define their own versions of functions that release 0.3 and PostgreSQL 15 lack.
    pub fn yields_to_routines(&self) -> bool {
        self.feature_level > 3 && self.extension().is_none() && !self.name.starts_with("pg_")
    }

    /// Whether it came later than its extension. A database may have its own version in the extension's schema.
    pub fn is_newer_than_extension(&self) -> bool {
        self.feature_level > 4 && self.extension() == Some("pgcrypto")
    }

    /// Whether it is a scalar or set-returning function.
    pub fn is_function(&self) -> bool {
        matches!(self.definition.implementation, Implementation::Function(_) | Implementation::Typed(_))
    }

    /// Whether its result may change for the same arguments.
    pub fn volatility(&self) -> Volatility {
        self.definition.volatility
    }

    /// Whether a NULL argument gives NULL without a call.
    pub fn is_strict(&self) -> bool {
        self.definition.strict && !self.is_aggregate()
    }

    /// The extension that provides it.
    pub fn extension(&self) -> Option<&'static str> {
        self.definition.extension
    }

    /// Whether its result depends on the catalog.
    pub fn reads_catalog(&self) -> bool {
        self.definition.reads_catalog
    }

    /// The parameters, as `pg_get_function_arguments` prints them.
    pub fn argument_list(&self) -> String {
        let describe = |(n, parameter): (usize, &Parameter)| {
            let variadic = if self.is_variadic && n + 1 == self.parameters.len() { "VARIADIC " } else { "" };
            format!("{variadic}{}{}", parameter.name.map_or_else(String::new, |name| format!("{name} ")), parameter.ty)
        };
        self.parameters.iter().enumerate().map(describe).collect::<Vec<_>>().join(", ")
    }

    /// The result, as `pg_get_function_result` prints it.
    pub fn result_name(&self) -> String {
        format!("{}{}", if self.returns_set { "SETOF " } else { "" }, self.result)
    }

    /// The result type, given a way to resolve pseudo-types. A set is an array of its rows.
    pub(super) fn result_type(&self, resolve: impl Fn(&Declared) -> Option<Type>) -> Option<Type> {
        let field = |column: &Parameter| Some(Field::new(column.name?, resolve(&column.ty)?));
        let row = match self.columns.len() {
            0 | 1 => resolve(&self.result)?,
            _ => Type::record(self.columns.iter().map(field).collect::<Option<_>>()?),
        };
        Some(if self.returns_set { row.array() } else { row })
    }
}
