//! SQL types: names, OIDs, type modifiers and categories.
//!
//! A [`Type`] carries its modifier (`numeric(10,2)`, `char(84)`), since values are coerced to it on assignment and it
//! goes over the wire. [`Type::base`] leaves the modifier out; operators and functions are resolved on base types.

mod extended;
mod interval;
mod ranges;
mod stored;
mod user;

use std::fmt;
use std::sync::Arc;

pub use extended::Extended;
pub use interval::{IntervalFields, IntervalModifier};
pub use ranges::default_multirange_name;
pub use user::{EnumLabel, Field, UserKind, UserType};

use crate::corrections::Correction;
use crate::error::{Error, SqlState};

/// The most digits of an inline `numeric`, and of any `numeric` at feature level 2.
pub const NUMERIC_MAX_DIGITS: u32 = 38;
/// The largest precision, and the largest absolute scale, that a `numeric` can be declared with.
pub const NUMERIC_MAX_PRECISION: i64 = 1000;
/// The largest `n` of `bit(n)` and `bit varying(n)`.
pub const MAX_BITS: u32 = 83_886_080;
/// The largest `n` of `varchar(n)` and `char(n)`.
pub const MAX_CHARACTERS: u32 = 10_485_760;

/// A SQL type with its modifier.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Type {
    /// `boolean`
    Bool,
    /// `smallint`
    Int16,
    /// `integer`
    Int32,
    /// `bigint`
    Int64,
    /// `real`
    Float4,
    /// `double precision`
    Float8,
    /// `numeric`, with precision and scale if it was declared with any.
    Numeric(Option<(u16, i16)>),
    /// `character(n)`, blank-padded; `None` is `bpchar` without a length.
    Char(Option<u32>),
    /// `character varying(n)`
    Varchar(Option<u32>),
    /// `text`
    Text,
    /// `bytea`
    Bytea,
    /// `date`
    Date,
    /// `time without time zone`, with digits of a second (0 to 6)
    Time(Option<u8>),
    /// `timestamp without time zone`, with digits of a second (0 to 6)
    Timestamp(Option<u8>),
    /// `timestamp with time zone`, with digits of a second (0 to 6)
    TimestampTz(Option<u8>),
    /// `interval`
    Interval(IntervalModifier),
    /// `uuid`
    Uuid,
    /// `"char"`: one byte, used by PostgreSQL's catalog
    InternalChar,
    /// `name`: text of at most 63 bytes
    Name,
    /// `oid`
    Oid,
    /// `regclass`: the OID of a relation, written as its name
    Regclass,
    /// `regtype`: the OID of a type, written as its name
    Regtype,
    /// `unknown`: a string literal or parameter whose type is inferred from the context
    Unknown,
    /// `void`: what a function without a result returns
    Void,
    /// `record`: an anonymous row, with its fields if all values of the expression have the same ones
    Record(Option<Arc<Vec<Field>>>),
    /// An array with any number of dimensions. Only internal lists have arrays as their elements.
    Array(Box<Type>),
    /// Another built-in type, with its length or precision
    Extended(Extended, Option<u32>),
    /// An enum, or a composite, range or multirange type that the database defines
    User(Arc<UserType>),
}

/// PostgreSQL's type categories, which steer overload resolution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// Arrays
    Array,
    /// Boolean
    Boolean,
    /// Date and time
    DateTime,
    /// Numbers and OIDs
    Numeric,
    /// Pseudo-types
    Pseudo,
    /// Strings
    String,
    /// Interval
    Timespan,
    /// Types that are alone in their kind (`bytea`, `uuid`)
    User,
    /// Literals of unknown type
    Unknown,
    /// `"char"`
    Internal,
    /// `inet` and `cidr`
    Network,
    /// `bit` and `bit varying`
    BitString,
    /// Ranges
    Range,
    /// Multiranges, which PostgreSQL lists among the ranges
    Multirange,
    /// `money`, which PostgreSQL lists among the numbers
    Money,
    /// `point`
    Geometric,
    /// Enums
    Enum,
    /// Composite types
    Composite,
}

/// The base types, each with its OID, its array's OID and its names. `format_type` prints the first name, and the
/// others are aliases.
const TABLE: &[(Type, u32, u32, &[&str])] = &[
    (Type::Bool, 16, 1000, &["boolean", "bool"]),
    (Type::Bytea, 17, 1001, &["bytea"]),
    (Type::InternalChar, 18, 1002, &["\"char\""]),
    (Type::Name, 19, 1003, &["name"]),
    (Type::Int64, 20, 1016, &["bigint", "int8", "xid8"]),
    (Type::Int16, 21, 1005, &["smallint", "int2"]),
    (Type::Int32, 23, 1007, &["integer", "int", "int4"]),
    (Type::Text, 25, 1009, &["text"]),
    (Type::Oid, 26, 1028, &["oid"]),
    (Type::Float4, 700, 1021, &["real", "float4"]),
    (Type::Float8, 701, 1022, &["double precision", "float8", "float"]),
    (Type::Unknown, 705, 0, &["unknown"]),
    (Type::Char(None), 1042, 1014, &["character", "bpchar", "char"]),
    (Type::Varchar(None), 1043, 1015, &["character varying", "varchar", "char varying"]),
    (Type::Date, 1082, 1182, &["date"]),
    (Type::Time(None), 1083, 1183, &["time without time zone", "time"]),
    (Type::Timestamp(None), 1114, 1115, &["timestamp without time zone", "timestamp"]),
    (Type::TimestampTz(None), 1184, 1185, &["timestamp with time zone", "timestamptz"]),
    (Type::INTERVAL, 1186, 1187, &["interval"]),
    (Type::Numeric(None), 1700, 1231, &["numeric", "decimal", "dec"]),
    (Type::Regclass, 2205, 2210, &["regclass"]),
    (Type::Regtype, 2206, 2211, &["regtype"]),
    (Type::RECORD, 2249, 2287, &["record"]),
    (Type::Void, 2278, 0, &["void"]),
    (Type::Uuid, 2950, 2951, &["uuid"]),
];

impl Type {
    /// `interval` without a modifier.
    pub const INTERVAL: Type = Type::Interval(IntervalModifier::NONE);
    /// `record` with unknown fields.
    pub const RECORD: Type = Type::Record(None);
    /// `json`
    pub const JSON: Type = Extended::Json.ty();
    /// `jsonb`
    pub const JSONB: Type = Extended::Jsonb.ty();

    /// All built-in types other than arrays, without modifiers.
    pub fn built_in() -> impl Iterator<Item = Type> {
        TABLE.iter().map(|(ty, ..)| ty.clone()).chain(Extended::ALL.iter().map(|kind| kind.ty()))
    }

    /// An array of this type.
    pub fn array(self) -> Type {
        Type::Array(Box::new(self))
    }

    /// An anonymous record with these fields.
    pub fn record(fields: Vec<Field>) -> Type {
        Type::Record(Some(Arc::new(fields)))
    }

    /// The same type without its modifier. Arrays lose that of their elements.
    pub fn base(&self) -> Type {
        match self {
            Type::Numeric(_) => Type::Numeric(None),
            Type::Char(_) => Type::Char(None),
            Type::Varchar(_) => Type::Varchar(None),
            Type::Time(_) => Type::Time(None),
            Type::Timestamp(_) => Type::Timestamp(None),
            Type::TimestampTz(_) => Type::TimestampTz(None),
            Type::Interval(_) => Type::INTERVAL,
            Type::Record(_) => Type::RECORD,
            Type::Extended(kind, _) => kind.ty(),
            Type::Array(element) => element.base().array(),
            other => other.clone(),
        }
    }

    /// Whether both are the same type, ignoring modifiers.
    pub fn same_base(&self, other: &Type) -> bool {
        match (self, other) {
            (Type::Array(a), Type::Array(b)) => a.same_base(b),
            (Type::Extended(a, _), Type::Extended(b, _)) => a == b,
            (Type::User(a), Type::User(b)) => a.oid == b.oid,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// The OIDs of the type and of its array type, and its built-in names.
    fn entry(&self) -> (u32, u32, &'static [&'static str]) {
        match self {
            Type::Extended(kind, _) => (kind.properties().oid, kind.properties().array_oid, kind.properties().names),
            Type::User(user) => (user.oid, user.array_oid, &[]),
            Type::Array(element) => (element.entry().1, 0, &[]),
            _ => {
                let found = TABLE.iter().find(|(ty, ..)| ty.same_base(self));
                found.map(|(_, oid, array, names)| (*oid, *array, *names)).expect("every other type is in the table")
            }
        }
    }

    /// PostgreSQL's OID of the type; 0 for an array of a type that has no array type.
    pub fn oid(&self) -> u32 {
        self.entry().0
    }

    /// The built-in type with this OID, without a modifier.
    pub fn from_oid(oid: u32) -> Option<Type> {
        let of = |ty: &Type, scalar: u32, array: u32| match oid {
            0 => None,
            _ if oid == scalar => Some(ty.clone()),
            _ => (oid == array).then(|| ty.clone().array()),
        };
        TABLE.iter().find_map(|(ty, scalar, array, _)| of(ty, *scalar, *array)).or_else(|| {
            Extended::ALL.iter().find_map(|kind| of(&kind.ty(), kind.properties().oid, kind.properties().array_oid))
        })
    }

    /// The type with this OID and `atttypmod`.
    pub fn from_oid_and_modifier(oid: u32, modifier: i32) -> Option<Type> {
        let base = Type::from_oid(oid)?;
        if modifier < 0 {
            return Some(base);
        }
        Some(match base {
            Type::Numeric(_) => {
                let packed = modifier - 4;
                let scale = ((packed & 0x7ff) ^ 1024) - 1024;
                Type::Numeric(Some(((packed >> 16) as u16, scale as i16)))
            }
            Type::Char(_) => Type::Char(Some(u32::try_from(modifier - 4).ok()?)),
            Type::Varchar(_) => Type::Varchar(Some(u32::try_from(modifier - 4).ok()?)),
            Type::Time(_) => Type::Time(u8::try_from(modifier).ok()),
            Type::Timestamp(_) => Type::Timestamp(u8::try_from(modifier).ok()),
            Type::TimestampTz(_) => Type::TimestampTz(u8::try_from(modifier).ok()),
            Type::Interval(_) => Type::Interval(IntervalModifier::unpack(modifier)),
            Type::Extended(kind @ (Extended::Bit | Extended::VarBit | Extended::TimeTz), _) => {
                Type::Extended(kind, u32::try_from(modifier).ok())
            }
            Type::Extended(kind, _) if kind.max_dimensions().is_some() => {
                Type::Extended(kind, u32::try_from(modifier).ok())
            }
            Type::Array(element) => Type::from_oid_and_modifier(element.oid(), modifier)?.array(),
            other => other,
        })
    }

    /// `atttypmod`: the modifier as PostgreSQL packs it, -1 for none.
    pub fn modifier(&self) -> i32 {
        match self {
            Type::Numeric(Some((precision, scale))) => {
                ((i32::from(*precision) << 16) | (i32::from(*scale) & 0x7ff)) + 4
            }
            Type::Char(Some(n)) | Type::Varchar(Some(n)) => *n as i32 + 4,
            Type::Time(Some(digits)) | Type::Timestamp(Some(digits)) | Type::TimestampTz(Some(digits)) => {
                i32::from(*digits)
            }
            Type::Interval(modifier) => modifier.pack(),
            Type::Extended(_, Some(n)) => *n as i32,
            Type::Array(element) => element.modifier(),
            _ => -1,
        }
    }

    /// `pg_type.typlen`: bytes of a value, -1 if it varies. Goes into row descriptions.
    pub fn length(&self) -> i16 {
        match self {
            Type::Bool | Type::InternalChar => 1,
            Type::Int16 => 2,
            Type::Int32 | Type::Float4 | Type::Date | Type::Oid | Type::Regclass | Type::Regtype | Type::Void => 4,
            Type::Int64 | Type::Float8 | Type::Time(_) | Type::Timestamp(_) | Type::TimestampTz(_) => 8,
            Type::Interval(_) | Type::Uuid => 16,
            Type::Extended(kind, _) => kind.properties().length,
            Type::User(_) if self.enum_labels().is_some() => 4,
            Type::Name => 64,
            Type::Unknown => -2,
            _ => -1,
        }
    }

    /// `pg_type.typname`: `int4`, `_text`.
    pub fn internal_name(&self) -> String {
        match self {
            Type::Array(element) => format!("_{}", element.internal_name()),
            Type::InternalChar => "char".to_owned(),
            Type::Numeric(_) => "numeric".to_owned(),
            Type::Varchar(_) => "varchar".to_owned(),
            Type::Time(_) => "time".to_owned(),
            Type::Timestamp(_) => "timestamp".to_owned(),
            Type::Extended(kind, _) => kind.properties().names[0].to_owned(),
            Type::User(user) => user.name.clone(),
            scalar => {
                let names = scalar.entry().2;
                (*names.get(1).filter(|_| !matches!(scalar, Type::Int32)).unwrap_or(names.last().expect("has a name")))
                    .to_owned()
            }
        }
    }

    /// The type of a column or cast, by any of its names in lower case (`int4`, `double precision`, `pg_catalog.text`,
    /// `integer[]`) and its modifiers as written. A plain `character` is `character(1)`, as SQL has it.
    ///
    /// # Errors
    /// 42704 for an unknown name, 22023 for a modifier out of bounds, 42601 for one that the type does not take.
    pub fn from_name(name: &str, modifiers: &[i64]) -> Result<Type, Error> {
        let element = name.trim_end_matches("[]");
        let bare = element.strip_prefix("pg_catalog.").unwrap_or(element);
        let array = bare.starts_with('_').then(|| Type::from_scalar_name(bare.trim_start_matches('_'), modifiers));
        if let Some(Ok(ty)) = array {
            return Ok(ty.array());
        }
        if element.len() < name.len() {
            Type::from_scalar_name(bare, modifiers).map(Type::array)
        } else {
            Type::from_scalar_name(name, modifiers)
        }
    }

    fn from_scalar_name(name: &str, modifiers: &[i64]) -> Result<Type, Error> {
        let bare = name.strip_prefix("pg_catalog.").unwrap_or(name);
        if bare == "float" && !modifiers.is_empty() {
            return match modifiers {
                [1..=24] => Ok(Type::Float4),
                [25..=53] => Ok(Type::Float8),
                [bits] if *bits < 1 => Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    "precision for type float must be at least 1 bit",
                )),
                _ => Err(Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    "precision for type float must be less than 54 bits",
                )),
            };
        }
        if let Some(fields) = bare.strip_prefix("interval ").and_then(IntervalFields::from_name) {
            return Type::Interval(IntervalModifier { fields: Some(fields), digits: None })
                .with_modifiers(bare, modifiers);
        }
        let extended =
            || Extended::ALL.iter().find(|kind| kind.properties().names.contains(&bare)).map(|kind| kind.ty());
        let base = TABLE
            .iter()
            .find(|(_, _, _, names)| names.contains(&bare))
            .map(|(ty, ..)| ty.clone())
            .or_else(extended)
            .ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist")))?;
        base.with_modifiers(bare, modifiers)
    }

    fn with_modifiers(self, name: &str, modifiers: &[i64]) -> Result<Type, Error> {
        let bad = |message: String| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        match (&self, modifiers) {
            (Type::Char(_), []) if name != "bpchar" => Ok(Type::Char(Some(1))),
            (Type::Extended(Extended::Bit, _), []) => Ok(Type::Extended(Extended::Bit, Some(1))),
            (_, []) => Ok(self),
            (Type::Extended(kind @ (Extended::Bit | Extended::VarBit), _), [length]) => match u32::try_from(*length) {
                Ok(length @ 1..=MAX_BITS) => Ok(Type::Extended(*kind, Some(length))),
                _ if *length < 1 => bad(format!("length for type {} must be at least 1", self.internal_name())),
                _ => bad(format!("length for type {} cannot exceed {MAX_BITS}", self.internal_name())),
            },
            (Type::Extended(kind, _), [dimensions]) if kind.max_dimensions().is_some() => {
                match (u32::try_from(*dimensions), kind.max_dimensions().unwrap_or(0)) {
                    _ if *dimensions < 1 => bad(format!("dimensions for type {name} must be at least 1")),
                    (Ok(dimensions), max) if dimensions <= max => Ok(Type::Extended(*kind, Some(dimensions))),
                    (_, max) => bad(format!("dimensions for type {name} cannot exceed {max}")),
                }
            }
            (Type::Numeric(_), [precision, rest @ ..]) if rest.len() <= 1 => {
                let max = NUMERIC_MAX_PRECISION;
                let scale = rest.first().copied().unwrap_or(0);
                if !(1..=max).contains(precision) {
                    return bad(format!("NUMERIC precision {precision} must be between 1 and {max}"));
                }
                if !(-max..=max).contains(&scale) {
                    return bad(format!("NUMERIC scale {scale} must be between -{max} and {max}"));
                }
                Ok(Type::Numeric(Some((*precision as u16, scale as i16))))
            }
            (Type::Numeric(_), _) => bad("invalid NUMERIC type modifier".to_owned()),
            (Type::Char(_) | Type::Varchar(_), [length]) => {
                let short = if matches!(self, Type::Char(_)) { "char" } else { "varchar" };
                match u32::try_from(*length) {
                    Ok(length @ 1..=MAX_CHARACTERS) if short == "char" => Ok(Type::Char(Some(length))),
                    Ok(length @ 1..=MAX_CHARACTERS) => Ok(Type::Varchar(Some(length))),
                    _ if *length < 1 => bad(format!("length for type {short} must be at least 1")),
                    _ => bad(format!("length for type {short} cannot exceed {MAX_CHARACTERS}")),
                }
            }
            (
                Type::Time(_)
                | Type::Timestamp(_)
                | Type::TimestampTz(_)
                | Type::Interval(_)
                | Type::Extended(Extended::TimeTz, _),
                [digits],
            ) => {
                if *digits < 0 {
                    return bad(format!("{}({digits}) precision must not be negative", self.family_name()));
                }
                let digits = Some((*digits).min(6) as u8);
                Ok(match self {
                    Type::Time(_) => Type::Time(digits),
                    Type::Timestamp(_) => Type::Timestamp(digits),
                    Type::Interval(modifier) => Type::Interval(IntervalModifier { digits, ..modifier }),
                    Type::Extended(kind, _) => Type::Extended(kind, digits.map(u32::from)),
                    _ => Type::TimestampTz(digits),
                })
            }
            _ => Err(Error::syntax(format!("type modifier is not allowed for type \"{name}\""))),
        }
    }

    fn family_name(&self) -> &'static str {
        match self {
            Type::Timestamp(_) | Type::TimestampTz(_) => "TIMESTAMP",
            Type::Interval(_) => "INTERVAL",
            _ => "TIME",
        }
    }

    /// The category, as in `pg_type.typcategory`.
    pub fn category(&self) -> Category {
        match self {
            Type::Bool => Category::Boolean,
            Type::Int16 | Type::Int32 | Type::Int64 | Type::Float4 | Type::Float8 | Type::Numeric(_) => {
                Category::Numeric
            }
            Type::Oid | Type::Regclass | Type::Regtype => Category::Numeric,
            Type::Char(_) | Type::Varchar(_) | Type::Text | Type::Name => Category::String,
            Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::TimestampTz(_) => Category::DateTime,
            Type::Interval(_) => Category::Timespan,
            Type::Bytea | Type::Uuid => Category::User,
            Type::InternalChar => Category::Internal,
            Type::Unknown => Category::Unknown,
            Type::Void | Type::Record(_) => Category::Pseudo,
            Type::Extended(kind, _) => kind.properties().category,
            Type::User(user) => user.category(),
            Type::Array(_) => Category::Array,
        }
    }

    /// Whether the type is preferred in its category when PostgreSQL has to choose.
    pub fn is_preferred(&self) -> bool {
        matches!(
            self,
            Type::Bool
                | Type::Float8
                | Type::Oid
                | Type::Text
                | Type::TimestampTz(_)
                | Type::Interval(_)
                | Type::Extended(Extended::Inet | Extended::VarBit, _)
        )
    }

    /// Whether it is one of the string types whose values [`Value::as_str`](crate::value::Value::as_str) reads.
    pub fn is_string(&self) -> bool {
        matches!(self, Type::Char(_) | Type::Varchar(_) | Type::Text | Type::Name)
    }

    /// Whether it is `smallint`, `integer` or `bigint`.
    pub fn is_integer(&self) -> bool {
        matches!(self, Type::Int16 | Type::Int32 | Type::Int64)
    }

    /// Whether a table column may have it.
    pub fn is_storable(&self) -> bool {
        match self {
            Type::Unknown | Type::Void | Type::Record(_) | Type::Extended(Extended::Cstring, _) => false,
            Type::Extended(..) => !self.is_named_oid(),
            Type::Array(element) => element.is_storable() && !matches!(**element, Type::Array(_)),
            _ => true,
        }
    }

    /// Whether SQL can compare, sort and index its values.
    pub fn is_comparable(&self) -> bool {
        match self {
            Type::Void => false,
            Type::Extended(kind, _) => kind.is_comparable(),
            Type::Array(element) => element.is_comparable(),
            _ => self.fields().unwrap_or_default().iter().all(|field| field.ty.is_comparable()),
        }
    }

    /// The first feature level whose binaries all know the type.
    pub fn feature_level(&self) -> u32 {
        match self {
            Type::Numeric(Some((precision, scale))) if *precision > 38 || scale.unsigned_abs() > 38 => 3,
            Type::Interval(modifier) if *modifier != IntervalModifier::NONE => 3,
            Type::Extended(kind, _) => kind.feature_level(),
            Type::User(_) if self.bound_type().is_some() => 5,
            Type::User(_) | Type::Record(_) => 3,
            Type::Array(element) if element.element().is_some() => 3,
            Type::Array(element) => element.feature_level(),
            _ => 1,
        }
    }

    /// Whether it is `record` or a composite type.
    pub fn is_record(&self) -> bool {
        matches!(self, Type::Record(_)) || self.fields().is_some()
    }

    /// The fields of a composite type, or of an anonymous record if they are known.
    pub fn fields(&self) -> Option<&[Field]> {
        match self {
            Type::Record(fields) => fields.as_ref().map(|fields| &fields[..]),
            Type::User(user) => match &user.kind {
                UserKind::Composite(fields) => Some(fields),
                _ => None,
            },
            _ => None,
        }
    }

    /// The labels of an enum, in order.
    pub fn enum_labels(&self) -> Option<&[EnumLabel]> {
        let Type::User(user) = self else { return None };
        if let UserKind::Enum(labels) = &user.kind { Some(labels) } else { None }
    }

    /// Whether its values are [`NamedOid`](crate::extended::reg::NamedOid)s.
    pub fn is_named_oid(&self) -> bool {
        self.extended().is_some_and(|kind| kind != Extended::Regconfig) && self.category() == Category::Numeric
    }

    /// Whether its values may be, or contain, bare OIDs whose text is a name that only the catalog knows.
    pub fn is_named_by_catalog(&self) -> bool {
        // A record can nest far deeper than the stack allows.
        let mut pending = Vec::new();
        let mut next = Some(self);
        while let Some(ty) = next.map(|ty| ty.element().unwrap_or(ty)) {
            if matches!(ty, Type::Regclass | Type::Regtype | Type::Extended(Extended::Regconfig, _))
                || (ty.is_record() && ty.fields().is_none())
            {
                return true;
            }
            pending.extend(ty.fields().unwrap_or_default().iter().map(|field| &field.ty));
            next = pending.pop();
        }
        false
    }

    /// The extended type that it is, if any.
    pub fn extended(&self) -> Option<Extended> {
        if let Type::Extended(kind, _) = self { Some(*kind) } else { None }
    }

    /// The element type of an array.
    pub fn element(&self) -> Option<&Type> {
        match self {
            Type::Array(element) => Some(element),
            _ => None,
        }
    }
}

/// `format_type(oid, typmod)`: `character varying(20)`, `timestamp(3) without time zone`, `integer[]`.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Array(element) => write!(f, "{element}[]"),
            Type::Numeric(Some((precision, scale))) => write!(f, "numeric({precision},{scale})"),
            Type::Char(None) => f.write_str("bpchar"),
            Type::Char(Some(n)) => write!(f, "character({n})"),
            Type::Varchar(Some(n)) => write!(f, "character varying({n})"),
            Type::Time(Some(digits)) => write!(f, "time({digits}) without time zone"),
            Type::Timestamp(Some(digits)) => write!(f, "timestamp({digits}) without time zone"),
            Type::TimestampTz(Some(digits)) => write!(f, "timestamp({digits}) with time zone"),
            Type::Interval(modifier) => write!(f, "interval{modifier}"),
            Type::Extended(Extended::TimeTz, Some(digits)) => write!(f, "time({digits}) with time zone"),
            Type::Extended(kind, length) => {
                let names = kind.properties().names;
                f.write_str(names[names.len() - 1])?;
                length.iter().try_for_each(|length| write!(f, "({length})"))
            }
            Type::User(user) => f.write_str(&user.display_name()),
            scalar => f.write_str(scalar.entry().2[0]),
        }
    }
}

impl Type {
    /// The name that `regtype` prints: without a modifier, and `character` for `bpchar`.
    pub fn regtype_name(&self) -> String {
        if !Correction::TypeNames.is_active() {
            return self.to_string();
        }
        self.element().map_or_else(|| self.plain_name(), |element| format!("{}[]", element.plain_name()))
    }

    /// The name as it appears in error messages, without modifier: `character varying`, `character`.
    pub fn plain_name(&self) -> String {
        match self {
            Type::Char(_) => "character".to_owned(),
            other => other.base().to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oids_and_modifiers_round_trip() {
        for (ty, oid, array, _) in TABLE {
            assert_eq!(Type::from_oid(*oid).as_ref(), Some(ty));
            assert_eq!(ty.oid(), *oid);
            if *array != 0 {
                assert_eq!(Type::from_oid(*array), Some(Type::Array(Box::new(ty.clone()))));
            }
        }
        for ty in [
            Type::Numeric(Some((10, 2))),
            Type::Numeric(Some((38, -3))),
            Type::Char(Some(84)),
            Type::Varchar(Some(20)),
            Type::Timestamp(Some(3)),
            Type::TimestampTz(Some(0)),
            Type::Time(Some(6)),
            Type::Text,
        ] {
            assert_eq!(Type::from_oid_and_modifier(ty.oid(), ty.modifier()), Some(ty));
        }
        assert_eq!(Type::Numeric(Some((10, 2))).modifier(), 655_366);
        assert_eq!(Type::Char(Some(84)).modifier(), 88);
        assert_eq!(Type::from_oid(0), None);
    }

    #[test]
    fn type_names_match_format_type() {
        let name = |name: &str, modifiers: &[i64]| Type::from_name(name, modifiers).map(|ty| ty.to_string());
        assert_eq!(name("int4", &[]).as_deref(), Ok("integer"));
        assert_eq!(name("pg_catalog.int8", &[]).as_deref(), Ok("bigint"));
        assert_eq!(name("decimal", &[8, 3]).as_deref(), Ok("numeric(8,3)"));
        assert_eq!(name("decimal", &[8]).as_deref(), Ok("numeric(8,0)"));
        assert_eq!(name("char", &[]).as_deref(), Ok("character(1)"));
        assert_eq!(name("bpchar", &[]).as_deref(), Ok("bpchar"));
        assert_eq!(name("\"char\"", &[]).as_deref(), Ok("\"char\""));
        assert_eq!(name("varchar", &[7]).as_deref(), Ok("character varying(7)"));
        assert_eq!(name("float", &[20]).as_deref(), Ok("real"));
        assert_eq!(name("float", &[]).as_deref(), Ok("double precision"));
        assert_eq!(name("timestamptz", &[2]).as_deref(), Ok("timestamp(2) with time zone"));
        assert_eq!(name("text[]", &[]).as_deref(), Ok("text[]"));
        assert_eq!(name("_int4", &[]).as_deref(), Ok("integer[]"));
    }

    #[test]
    fn internal_names_match_pg_type() {
        let expected = [
            ("boolean", "bool"),
            ("bigint", "int8"),
            ("smallint", "int2"),
            ("int", "int4"),
            ("real", "float4"),
            ("float8", "float8"),
            ("bpchar", "bpchar"),
            ("varchar", "varchar"),
            ("timestamptz", "timestamptz"),
            ("timestamp", "timestamp"),
            ("time", "time"),
            ("numeric", "numeric"),
            ("text", "text"),
            ("\"char\"", "char"),
            ("uuid", "uuid"),
            ("text[]", "_text"),
        ];
        for (name, internal) in expected {
            assert_eq!(Type::from_name(name, &[]).map(|ty| ty.internal_name()).as_deref(), Ok(internal));
        }
    }

    #[test]
    fn bad_names_and_modifiers_are_refused() {
        let code =
            |name: &str, modifiers: &[i64]| Type::from_name(name, modifiers).map_err(|e| e.code.as_str().to_owned());
        assert_eq!(code("txet", &[]), Err("42704".to_owned()));
        assert_eq!(code("numeric", &[1001]), Err("22023".to_owned()));
        assert_eq!(code("numeric", &[5, 1001]), Err("22023".to_owned()));
        assert_eq!(code("varchar", &[0]), Err("22023".to_owned()));
        assert_eq!(code("integer", &[4]), Err("42601".to_owned()));
        assert_eq!(code("varchar", &[10_485_760]), Ok(Type::Varchar(Some(10_485_760))));
        assert_eq!(code("varchar", &[10_485_761]), Err("22023".to_owned()));
    }
}
