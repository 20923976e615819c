//! The syntax trees of statements about functions and procedures, and the properties that the catalog stores as parsed.

use serde::{Deserialize, Serialize};

use crate::parse::roles::RoleName;
use crate::parse::{SetValue, TableName};
use crate::types::Type;

/// A statement about routines.
#[derive(Clone, Debug)]
pub enum RoutineStatement {
    Create(Box<CreateRoutine>),
    CreateAggregate(Box<CreateAggregate>),
    CreateOperator(Box<CreateOperator>),
    Alter(RoutineName, RoutineAction),
    Drop { names: Vec<RoutineName>, if_exists: bool, cascade: bool },
}

/// CREATE FUNCTION or CREATE PROCEDURE.
#[derive(Clone, Debug)]
pub struct CreateRoutine {
    pub name: TableName,
    pub kind: RoutineKind,
    pub or_replace: bool,
    /// The columns of RETURNS TABLE come last.
    pub parameters: Vec<ParameterDefinition>,
    /// `None` without RETURNS, and for RETURNS TABLE.
    pub result: Option<WrittenType>,
    pub returns_set: bool,
    pub language: Language,
    pub body: RoutineBody,
    pub options: RoutineOptions,
}

/// Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineKind {
    Function,
    Procedure,
    Aggregate,
    /// A binary operator, named by its symbol.
    Operator,
}

impl RoutineKind {
    /// As messages name it.
    pub fn word(self) -> &'static str {
        ["function", "procedure", "aggregate", "operator"][self as usize]
    }

    /// Whether a statement that names the kind `written`, or ROUTINE for `None`, may mean a routine of this kind.
    pub fn is_named_by(self, written: Option<RoutineKind>) -> bool {
        match (self, written) {
            (RoutineKind::Aggregate, Some(RoutineKind::Function)) => true,
            (_, Some(written)) => self == written,
            (_, None) => self != RoutineKind::Operator,
        }
    }
}

/// Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Language {
    Sql,
    Plpgsql,
}

impl Language {
    /// `pg_language.lanname`.
    pub fn name(self) -> &'static str {
        if self == Language::Sql { "sql" } else { "plpgsql" }
    }

    /// `pg_language.oid`.
    pub fn oid(self) -> u32 {
        if self == Language::Sql { 14 } else { 13_500 }
    }
}

/// The code of a routine, as it was written. Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineBody {
    /// The string after AS.
    Text(String),
    /// The expression after RETURN.
    Return(String),
    /// The statements of BEGIN ATOMIC, without semicolons. Any of them may be `RETURN expression`.
    Atomic(Vec<String>),
}

/// A parameter as it was written.
#[derive(Clone, Debug)]
pub struct ParameterDefinition {
    pub name: Option<String>,
    /// `None` stands for IN.
    pub mode: Option<ParameterMode>,
    pub ty: WrittenType,
    pub default: Option<String>,
}

/// Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParameterMode {
    In,
    Out,
    InOut,
    Variadic,
    /// A column of RETURNS TABLE.
    Table,
}

impl ParameterMode {
    /// Whether the caller passes a value.
    pub fn is_input(self) -> bool {
        !matches!(self, ParameterMode::Out | ParameterMode::Table)
    }

    /// Whether it is a column of the result.
    pub fn is_output(self) -> bool {
        !matches!(self, ParameterMode::In | ParameterMode::Variadic)
    }

    /// Its keyword.
    pub fn word(self) -> &'static str {
        ["IN", "OUT", "INOUT", "VARIADIC", "TABLE"][self as usize]
    }
}

/// A type in a signature as it was written.
#[derive(Clone, Debug)]
pub enum WrittenType {
    /// A built-in type, or a reference that the catalog resolves.
    Named(Type),
    Pseudo(PseudoType),
    /// `table.column%TYPE`
    OfColumn(TableName, String),
}

/// The pseudo-types that [`Type`] lacks; it has `void` and `record`. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PseudoType {
    Trigger,
    AnyElement,
    AnyArray,
    AnyNonArray,
    AnyEnum,
    AnyRange,
    AnyCompatible,
    AnyCompatibleArray,
    AnyCompatibleNonArray,
    AnyCompatibleRange,
}

impl PseudoType {
    /// Each with its name and OID, in the order of the variants.
    pub const ALL: [(PseudoType, &str, u32); 10] = [
        (PseudoType::Trigger, "trigger", 2279),
        (PseudoType::AnyElement, "anyelement", 2283),
        (PseudoType::AnyArray, "anyarray", 2277),
        (PseudoType::AnyNonArray, "anynonarray", 2776),
        (PseudoType::AnyEnum, "anyenum", 3500),
        (PseudoType::AnyRange, "anyrange", 3831),
        (PseudoType::AnyCompatible, "anycompatible", 5077),
        (PseudoType::AnyCompatibleArray, "anycompatiblearray", 5078),
        (PseudoType::AnyCompatibleNonArray, "anycompatiblenonarray", 5079),
        (PseudoType::AnyCompatibleRange, "anycompatiblerange", 5080),
    ];

    /// The pseudo-type with this name.
    pub fn named(name: &str) -> Option<PseudoType> {
        Self::ALL.into_iter().find(|entry| entry.1 == name).map(|entry| entry.0)
    }

    /// The pseudo-type with this OID.
    pub fn from_oid(oid: u32) -> Option<PseudoType> {
        Self::ALL.into_iter().find(|entry| entry.2 == oid).map(|entry| entry.0)
    }

    /// `pg_type.typname`.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// `pg_type.oid`.
    pub fn oid(self) -> u32 {
        Self::ALL[self as usize].2
    }

    /// Whether an argument of type `input` determines this polymorphic type.
    pub fn follows_from(self, input: PseudoType) -> bool {
        let is_compatible = |ty: PseudoType| ty.name().starts_with("anycompatible");
        match self {
            PseudoType::AnyRange | PseudoType::AnyCompatibleRange => input == self,
            _ => input != PseudoType::Trigger && is_compatible(self) == is_compatible(input),
        }
    }
}

/// Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineVolatility {
    Immutable,
    Stable,
    Volatile,
}

/// PARALLEL, which has no effect. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Parallel {
    Safe,
    Restricted,
    Unsafe,
}

/// The options that CREATE and ALTER share; `None` for those that are not given.
#[derive(Clone, Debug, Default)]
pub struct RoutineOptions {
    pub volatility: Option<RoutineVolatility>,
    pub is_strict: Option<bool>,
    pub is_leakproof: Option<bool>,
    pub is_security_definer: Option<bool>,
    pub parallel: Option<Parallel>,
    pub cost: Option<f32>,
    pub rows: Option<f32>,
    pub settings: Vec<SettingClause>,
}

/// A SET or RESET clause.
#[derive(Clone, Debug)]
pub enum SettingClause {
    /// [`SetValue::Default`] removes the setting.
    Set(String, SetValue),
    FromCurrent(String),
    ResetAll,
}

/// An existing routine as a statement names it.
#[derive(Clone, Debug)]
pub struct RoutineName {
    pub name: TableName,
    /// `None` for ROUTINE.
    pub kind: Option<RoutineKind>,
    /// `None` without parentheses; the name must then be unique.
    pub parameters: Option<Vec<ParameterDefinition>>,
}

/// The action of ALTER FUNCTION, PROCEDURE or ROUTINE.
#[derive(Clone, Debug)]
pub enum RoutineAction {
    Rename(String),
    SetSchema(String),
    Owner(RoleName),
    Options(RoutineOptions),
}

/// CREATE AGGREGATE.
#[derive(Clone, Debug)]
pub struct CreateAggregate {
    pub name: TableName,
    pub or_replace: bool,
    pub parameters: Vec<ParameterDefinition>,
    /// SFUNC.
    pub transition: TableName,
    /// STYPE.
    pub state: WrittenType,
    /// INITCOND.
    pub initial: Option<String>,
    /// FINALFUNC.
    pub finalizer: Option<TableName>,
    /// FINALFUNC_EXTRA.
    pub has_extra_arguments: bool,
    pub parallel: Parallel,
    /// The options that only tune PostgreSQL.
    pub hints: Vec<String>,
}

/// CREATE OPERATOR.
#[derive(Clone, Debug)]
pub struct CreateOperator {
    /// The operator's symbol, and perhaps its schema.
    pub name: TableName,
    pub operands: [WrittenType; 2],
    pub function: TableName,
    /// The options that only tune PostgreSQL.
    pub hints: Vec<String>,
}
