//! Expressions that are evaluated on the stored bytes of a row, without values, allocation or dynamic calls.
//!
//! A kernel covers the comparisons and the arithmetic of integers, dates, timestamps, `numeric`s whose coefficients fit
//! in 64 bits, strings and UUIDs. It never fails. For a row in which anything is unusual, such as an overflow, a NaN or
//! a column that was added later, it returns [`Miss::Fallback`], and the expression itself is evaluated. Results and
//! errors are therefore exactly those of [`Expr`].
//!
//! Reading a column or a constant is always inlined, because a call would cost more than the read.

use std::cmp::Ordering;

use crate::functions::{BinaryFn, BinaryOp};
use crate::logical::expression::Expr;
use crate::row::{Field, Location, RowCodec, RowView, stored_decimal, stored_integer};
use crate::types::Type;
use crate::value::{Numeric, USECS_PER_DAY, Value};

/// The dates that are certainly within the range of timestamps.
const TIMESTAMP_DAYS: std::ops::Range<i64> = -2_000_000..100_000_000;
/// Earlier releases round a product with a larger scale, and their gateways expect that of all replicas.
const SCALE_MAX: u8 = 38;
/// Longer strings are left to the general LIKE, which checks for interrupts.
const LIKE_BYTES_MAX: usize = 4096;
/// The longest list of values other than integers that a kernel searches.
const COMPARED_ITEMS_MAX: usize = 32;
/// The powers of ten that fit in 64 bits.
const POWERS_OF_TEN: [i64; 19] = {
    let (mut powers, mut exponent) = ([1; 19], 1);
    while exponent < powers.len() {
        powers[exponent] = 10 * powers[exponent - 1];
        exponent += 1;
    }
    powers
};

/// Why a kernel has no result for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Miss {
    /// The result is NULL.
    Null,
    /// The expression must be evaluated.
    Fallback,
}

type Outcome<T> = Result<T, Miss>;

/// Types whose values are stored and compared alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Class {
    Integer,
    Date,
    Timestamp,
    TimestampTz,
    Numeric,
    Text,
    Char,
    Uuid,
}

impl Class {
    pub(super) fn of(ty: &Type) -> Option<Class> {
        Some(match ty {
            Type::Int16 | Type::Int32 | Type::Int64 => Class::Integer,
            Type::Date => Class::Date,
            Type::Timestamp(_) => Class::Timestamp,
            Type::TimestampTz(_) => Class::TimestampTz,
            Type::Numeric(_) => Class::Numeric,
            Type::Text | Type::Varchar(_) => Class::Text,
            Type::Char(_) => Class::Char,
            Type::Uuid => Class::Uuid,
            _ => return None,
        })
    }

    /// A value that is stored as an integer: its class and its number.
    pub(super) fn integer(value: &Value) -> Option<(Class, i64)> {
        Some(match value {
            Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => (Class::Integer, value.as_i64()?),
            Value::Date(days) => (Class::Date, i64::from(*days)),
            Value::Timestamp(micros) => (Class::Timestamp, *micros),
            Value::TimestampTz(micros) => (Class::TimestampTz, *micros),
            _ => return None,
        })
    }

    /// A value that compares as its stored bytes do: its class and those bytes.
    pub(super) fn bytes(value: &Value) -> Option<(Class, &[u8])> {
        Some(match value {
            Value::Text(text) => (Class::Text, text.as_bytes()),
            Value::Char(text) => (Class::Char, text.trim_end_matches(' ').as_bytes()),
            Value::Uuid(uuid) => (Class::Uuid, uuid.as_bytes()),
            _ => return None,
        })
    }
}

#[inline(always)]
fn stored<'a>(row: &RowView<'a>, location: Location) -> Outcome<&'a [u8]> {
    match row.field(location) {
        Field::Stored(bytes) => Ok(bytes),
        Field::Null => Err(Miss::Null),
        Field::Unavailable => Err(Miss::Fallback),
    }
}

/// An integer, a date or a timestamp.
#[derive(Clone, Debug)]
pub(super) enum Integer {
    Column(Location),
    Constant(i64),
    DateToTimestamp(Box<Integer>),
    /// With the largest value of the result's type.
    Arithmetic(BinaryOp, Box<(Integer, Integer)>, i64),
}

impl Integer {
    #[inline(always)]
    fn eval(&self, row: &RowView<'_>) -> Outcome<i64> {
        match self {
            Integer::Column(location) => stored_integer(stored(row, *location)?).ok_or(Miss::Fallback),
            Integer::Constant(value) => Ok(*value),
            _ => self.compute(row),
        }
    }

    #[inline(never)]
    fn compute(&self, row: &RowView<'_>) -> Outcome<i64> {
        let result = match self {
            Integer::Column(_) | Integer::Constant(_) => None,
            Integer::DateToTimestamp(date) => {
                Some(date.eval(row)?).filter(|days| TIMESTAMP_DAYS.contains(days)).map(|days| days * USECS_PER_DAY)
            }
            Integer::Arithmetic(op, operands, max) => {
                let (left, right) = (operands.0.eval(row)?, operands.1.eval(row)?);
                let result = match op {
                    BinaryOp::Add => left.checked_add(right),
                    BinaryOp::Subtract => left.checked_sub(right),
                    BinaryOp::Multiply => left.checked_mul(right),
                    BinaryOp::Divide => left.checked_div(right),
                    _ => left.checked_rem(right),
                };
                result.filter(|result| (-max - 1..=*max).contains(result))
            }
        };
        result.ok_or(Miss::Fallback)
    }
}

/// A `numeric`, as its coefficient and scale.
#[derive(Clone, Debug)]
pub(super) enum Decimal {
    Column(Location),
    Constant(i64, u8),
    Integer(Integer),
    Arithmetic(BinaryOp, Box<(Decimal, Decimal)>),
}

/// Two coefficients at their common scale, and that scale.
#[inline(always)]
fn aligned(left: (i64, u8), right: (i64, u8)) -> Option<(i64, i64, u8)> {
    let scaled = |coefficient: i64, digits: u8| coefficient.checked_mul(*POWERS_OF_TEN.get(usize::from(digits))?);
    Some(match left.1.cmp(&right.1) {
        Ordering::Equal => (left.0, right.0, left.1),
        Ordering::Less => (scaled(left.0, right.1 - left.1)?, right.0, right.1),
        Ordering::Greater => (left.0, scaled(right.0, left.1 - right.1)?, left.1),
    })
}

impl Decimal {
    #[inline(always)]
    fn eval(&self, row: &RowView<'_>) -> Outcome<(i64, u8)> {
        match self {
            Decimal::Column(location) => stored_decimal(stored(row, *location)?).ok_or(Miss::Fallback),
            Decimal::Constant(coefficient, scale) => Ok((*coefficient, *scale)),
            _ => self.compute(row),
        }
    }

    #[inline(never)]
    fn compute(&self, row: &RowView<'_>) -> Outcome<(i64, u8)> {
        let (op, operands) = match self {
            Decimal::Column(_) | Decimal::Constant(..) => return Err(Miss::Fallback),
            Decimal::Integer(integer) => return Ok((integer.eval(row)?, 0)),
            Decimal::Arithmetic(op, operands) => (op, operands),
        };
        let (left, right) = (operands.0.eval(row)?, operands.1.eval(row)?);
        let result = match op {
            BinaryOp::Multiply => {
                left.0.checked_mul(right.0).zip(left.1.checked_add(right.1).filter(|scale| *scale <= SCALE_MAX))
            }
            BinaryOp::Add => aligned(left, right).and_then(|(a, b, scale)| Some((a.checked_add(b)?, scale))),
            _ => aligned(left, right).and_then(|(a, b, scale)| Some((a.checked_sub(b)?, scale))),
        };
        result.ok_or(Miss::Fallback)
    }
}

/// A string or a UUID.
#[derive(Clone, Debug)]
pub(super) enum Bytes {
    Column(Location),
    Constant(Box<[u8]>),
}

impl Bytes {
    #[inline(always)]
    fn eval<'a>(&'a self, row: &RowView<'a>) -> Outcome<&'a [u8]> {
        match self {
            Bytes::Column(location) => stored(row, *location),
            Bytes::Constant(bytes) => Ok(bytes),
        }
    }
}

/// The result of a comparison operator if its left operand is less, equal and greater.
#[derive(Clone, Copy, Debug)]
pub(super) struct AcceptedOrderings([bool; 3]);

impl AcceptedOrderings {
    fn of(op: BinaryOp) -> Option<AcceptedOrderings> {
        Some(AcceptedOrderings(match op {
            BinaryOp::Less => [true, false, false],
            BinaryOp::LessEqual => [true, true, false],
            BinaryOp::Equal => [false, true, false],
            BinaryOp::NotEqual => [true, false, true],
            BinaryOp::GreaterEqual => [false, true, true],
            BinaryOp::Greater => [false, false, true],
            _ => return None,
        }))
    }

    #[inline]
    fn has(self, ordering: Ordering) -> bool {
        self.0[(ordering as i8 + 1) as usize]
    }
}

/// A condition.
#[derive(Clone, Debug)]
pub(super) enum Predicate {
    Integers(AcceptedOrderings, Integer, Integer),
    Decimals(AcceptedOrderings, Decimal, Decimal),
    Bytes(AcceptedOrderings, Bytes, Bytes),
    EqualBytes(Bytes, Bytes),
    /// The list is sorted.
    InIntegers(Integer, Vec<i64>),
    /// The parts of a pattern between its percent signs.
    Like(Bytes, Vec<Box<[u8]>>),
    IsNull(Location),
    Boolean(Location),
    Not(Box<Predicate>),
    /// OR if the deciding value is true, AND if it is false.
    Logic(bool, Vec<Predicate>),
}

impl Predicate {
    pub(super) fn eval(&self, row: &RowView<'_>) -> Outcome<bool> {
        Ok(match self {
            Predicate::Integers(accepts, left, right) => accepts.has(left.eval(row)?.cmp(&right.eval(row)?)),
            Predicate::Decimals(accepts, left, right) => {
                let (left, right, _) = aligned(left.eval(row)?, right.eval(row)?).ok_or(Miss::Fallback)?;
                accepts.has(left.cmp(&right))
            }
            Predicate::Bytes(accepts, left, right) => accepts.has(left.eval(row)?.cmp(right.eval(row)?)),
            Predicate::EqualBytes(left, right) => left.eval(row)? == right.eval(row)?,
            Predicate::InIntegers(operand, list) => list.binary_search(&operand.eval(row)?).is_ok(),
            Predicate::Like(text, parts) => match text.eval(row)? {
                text if text.len() > LIKE_BYTES_MAX => return Err(Miss::Fallback),
                text => like(text, parts),
            },
            Predicate::IsNull(location) => match stored(row, *location) {
                Err(Miss::Fallback) => return Err(Miss::Fallback),
                field => field.is_err(),
            },
            Predicate::Boolean(location) => stored(row, *location)? != [0],
            Predicate::Not(operand) => !operand.eval(row)?,
            Predicate::Logic(deciding, operands) => {
                let mut result = Ok(!deciding);
                for operand in operands {
                    match operand.eval(row) {
                        Ok(value) if value != *deciding => {}
                        Err(Miss::Null) => result = Err(Miss::Null),
                        decided => return decided,
                    }
                }
                return result;
            }
        })
    }

    fn negated_if(self, negated: bool) -> Predicate {
        if negated { Predicate::Not(Box::new(self)) } else { self }
    }
}

/// Matches bytes, which in UTF-8 is the same as matching characters.
fn like(text: &[u8], parts: &[Box<[u8]>]) -> bool {
    let [first, middle @ .., last] = parts else { return parts.first().is_some_and(|whole| **whole == *text) };
    let Some(mut rest) = text.strip_prefix(&**first).and_then(|rest| rest.strip_suffix(&**last)) else { return false };
    for part in middle {
        let [head, .., tail] = **part else {
            match part.first().map_or(Some(0), |only| Some(rest.iter().position(|byte| byte == only)? + 1)) {
                Some(end) => rest = &rest[end..],
                None => return false,
            }
            continue;
        };
        let is_part = |window: &[u8]| (window[0] == head) & (window[part.len() - 1] == tail) && *window == **part;
        match rest.windows(part.len()).position(is_part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    true
}

/// The argument of an aggregate.
#[derive(Clone, Debug)]
pub(super) enum Scalar {
    Int32(Integer),
    Int64(Integer),
    Numeric(Decimal),
}

impl Scalar {
    #[inline]
    pub(super) fn eval(&self, row: &RowView<'_>) -> Outcome<Value> {
        match self {
            Scalar::Int32(integer) => i32::try_from(integer.eval(row)?).map(Value::Int32).or(Err(Miss::Fallback)),
            Scalar::Int64(integer) => integer.eval(row).map(Value::Int64),
            Scalar::Numeric(decimal) => {
                let (coefficient, scale) = decimal.eval(row)?;
                Numeric::new(coefficient.into(), scale).map(Value::Numeric).or(Err(Miss::Fallback))
            }
        }
    }
}

/// Makes kernels for expressions over some columns of a table. Each method returns `None` if there is no kernel.
pub(super) struct Compiler<'a> {
    pub codec: &'a RowCodec,
    /// The stored ordinal of each column that expressions see.
    pub stored_ordinals: &'a [usize],
}

impl Compiler<'_> {
    fn located(&self, expr: &Expr) -> Option<(Location, &Type)> {
        let Expr::Column(index) = expr else { return None };
        let ordinal = *self.stored_ordinals.get(*index)?;
        Some((self.codec.locate(ordinal), self.codec.layout().nth(ordinal)?.0))
    }

    pub(super) fn column(&self, expr: &Expr, class: Class) -> Option<Location> {
        self.located(expr).filter(|(_, ty)| Class::of(ty) == Some(class)).map(|(location, _)| location)
    }

    pub(super) fn scalar(&self, expr: &Expr) -> Option<Scalar> {
        let ty = match expr {
            Expr::Binary(binary) => &binary.0.result,
            Expr::Cast(cast) => &cast.0.to,
            _ => self.located(expr)?.1,
        };
        match ty {
            Type::Int32 => self.integer(expr, Class::Integer).map(Scalar::Int32),
            Type::Int64 => self.integer(expr, Class::Integer).map(Scalar::Int64),
            Type::Numeric(_) => self.decimal(expr).map(Scalar::Numeric),
            _ => None,
        }
    }

    fn integer(&self, expr: &Expr, class: Class) -> Option<Integer> {
        match (expr, class) {
            (Expr::Constant(value), _) => {
                Class::integer(value).filter(|(own, _)| *own == class).map(|(_, value)| Integer::Constant(value))
            }
            (Expr::Cast(cast), Class::Integer) => match (&cast.0.from, &cast.0.to) {
                (Type::Int16, Type::Int32) | (Type::Int16 | Type::Int32, Type::Int64) => self.integer(&cast.1, class),
                _ => None,
            },
            (Expr::Binary(binary), Class::Integer) => {
                use BinaryOp::{Add, Divide, Modulo, Multiply, Subtract};
                let (op, left, right) = &**binary;
                let max = match (op.op, &op.result) {
                    (Add | Subtract | Multiply | Divide | Modulo, Type::Int32) => i32::MAX.into(),
                    (Add | Subtract | Multiply | Divide | Modulo, Type::Int64) => i64::MAX,
                    _ => return None,
                };
                let operands = (self.integer(left, class)?, self.integer(right, class)?);
                Some(Integer::Arithmetic(op.op, Box::new(operands), max))
            }
            _ => self.column(expr, class).map(Integer::Column),
        }
    }

    fn decimal(&self, expr: &Expr) -> Option<Decimal> {
        match expr {
            Expr::Constant(Value::Numeric(number)) => {
                let (coefficient, scale) = number.inline_parts()?;
                Some(Decimal::Constant(coefficient.try_into().ok()?, scale))
            }
            Expr::Cast(cast) => match (Class::of(&cast.0.from)?, &cast.0.to) {
                (Class::Integer, Type::Numeric(None)) => self.integer(&cast.1, Class::Integer).map(Decimal::Integer),
                (Class::Numeric, Type::Numeric(None)) => self.decimal(&cast.1),
                _ => None,
            },
            Expr::Binary(binary) if matches!(binary.0.op, BinaryOp::Add | BinaryOp::Subtract | BinaryOp::Multiply) => {
                Some(Decimal::Arithmetic(binary.0.op, Box::new((self.decimal(&binary.1)?, self.decimal(&binary.2)?))))
            }
            _ => self.column(expr, Class::Numeric).map(Decimal::Column),
        }
    }

    fn bytes(&self, expr: &Expr, class: Class) -> Option<Bytes> {
        match expr {
            Expr::Constant(value) => {
                Class::bytes(value).filter(|(own, _)| *own == class).map(|(_, bytes)| Bytes::Constant(bytes.into()))
            }
            // The cast from `character` drops the padding, which is not stored.
            Expr::Cast(cast) if class == Class::Text && cast.0.to == Type::Text => match Class::of(&cast.0.from)? {
                from @ (Class::Text | Class::Char) => self.bytes(&cast.1, from),
                _ => None,
            },
            _ => self.column(expr, class).map(Bytes::Column),
        }
    }

    pub(super) fn predicate(&self, expr: &Expr) -> Option<Predicate> {
        let all = |operands: &[Expr]| operands.iter().map(|operand| self.predicate(operand)).collect::<Option<_>>();
        match expr {
            Expr::And(operands) => Some(Predicate::Logic(false, all(operands)?)),
            Expr::Or(operands) => Some(Predicate::Logic(true, all(operands)?)),
            Expr::Not(operand) => Some(self.predicate(operand)?.negated_if(true)),
            Expr::IsNull { operand, negated } => {
                let (location, _) = self.located(operand).filter(|(_, ty)| !ty.is_record())?;
                Some(Predicate::IsNull(location).negated_if(*negated))
            }
            Expr::Binary(binary) if matches!(binary.0.op, BinaryOp::Like | BinaryOp::NotLike) => {
                let Expr::Constant(Value::Text(pattern)) = &binary.2 else { return None };
                if pattern.contains(['_', '\\']) || Class::of(&binary.0.left) != Some(Class::Text) {
                    return None;
                }
                let parts = pattern.split('%').map(|part| part.as_bytes().into()).collect();
                let like = Predicate::Like(self.bytes(&binary.1, Class::Text)?, parts);
                Some(like.negated_if(binary.0.op == BinaryOp::NotLike))
            }
            Expr::Binary(binary) => self.comparison(&binary.0, &binary.1, &binary.2),
            Expr::In { operand, list, negated } => {
                let items = list.iter().map(|item| match (&item.cast, &item.value) {
                    (None, Expr::Constant(_)) => self.comparison(&item.op, operand, &item.value),
                    (Some(cast), Expr::Constant(_)) => {
                        let operand = Expr::Cast(Box::new((cast.clone(), (**operand).clone())));
                        self.comparison(&item.op, &operand, &item.value)
                    }
                    _ => None,
                });
                Some(self.any(operand, items.collect::<Option<_>>()?).negated_if(*negated))
            }
            Expr::Quantified(any) if !any.all => {
                let Expr::Constant(Value::Array(array)) = &any.array else { return None };
                // The general evaluator searches a long list by hash, where a kernel would compare every item.
                if array.values().len() > COMPARED_ITEMS_MAX && self.integer(&any.operand, Class::Integer).is_none() {
                    return None;
                }
                let item = |value: &Value| self.comparison(&any.op, &any.operand, &Expr::Constant(value.clone()));
                // Without an item, the operand would not be evaluated.
                let items = array.values().iter().map(item).collect::<Option<Vec<_>>>().filter(|it| !it.is_empty())?;
                Some(self.any(&any.operand, items).negated_if(any.negated))
            }
            _ => self.located(expr).filter(|(_, ty)| **ty == Type::Bool).map(|(at, _)| Predicate::Boolean(at)),
        }
    }

    /// The OR of comparisons of `operand` with constants.
    fn any(&self, operand: &Expr, items: Vec<Predicate>) -> Predicate {
        let constant = |item: &Predicate| match item {
            Predicate::Integers(AcceptedOrderings([false, true, false]), _, Integer::Constant(value)) => Some(*value),
            _ => None,
        };
        match (self.integer(operand, Class::Integer), items.iter().map(constant).collect::<Option<Vec<i64>>>()) {
            (Some(operand), Some(mut list)) => {
                list.sort_unstable();
                Predicate::InIntegers(operand, list)
            }
            _ => Predicate::Logic(true, items),
        }
    }

    fn comparison(&self, op: &BinaryFn, left: &Expr, right: &Expr) -> Option<Predicate> {
        let accepts = AcceptedOrderings::of(op.op)?;
        let date = |expr: &Expr| Some(Integer::DateToTimestamp(Box::new(self.integer(expr, Class::Date)?)));
        Some(match (Class::of(&op.left)?, Class::of(&op.right)?) {
            (Class::Date, Class::Timestamp) => {
                Predicate::Integers(accepts, date(left)?, self.integer(right, Class::Timestamp)?)
            }
            (Class::Timestamp, Class::Date) => {
                Predicate::Integers(accepts, self.integer(left, Class::Timestamp)?, date(right)?)
            }
            (class, other) if class != other => return None,
            (Class::Numeric, _) => Predicate::Decimals(accepts, self.decimal(left)?, self.decimal(right)?),
            (class @ (Class::Text | Class::Char | Class::Uuid), _) => {
                let (left, right) = (self.bytes(left, class)?, self.bytes(right, class)?);
                match op.op {
                    BinaryOp::Equal => Predicate::EqualBytes(left, right),
                    _ => Predicate::Bytes(accepts, left, right),
                }
            }
            (class, _) => Predicate::Integers(accepts, self.integer(left, class)?, self.integer(right, class)?),
        })
    }
}
