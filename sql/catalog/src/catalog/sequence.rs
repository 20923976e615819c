//! The definitions of sequences. Their counters are not transactional: see `sequences` in the executor.

use serde::{Deserialize, Serialize};

use crate::error::{Error, SqlState};
use crate::parse::ddl::SequenceOptions;
use crate::types::Type;

/// A sequence. Its serde form is the frozen format of feature level 2: skip new fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    /// Its `oid`, which never changes.
    pub id: u32,
    pub name: String,
    pub ty: Type,
    pub start: i64,
    pub params: SequenceParams,
    /// Counts the changes of its options.
    pub version: u32,
    /// The ids of the table and the column with which it is dropped.
    pub owner: Option<(u32, usize)>,
    /// Identifies the counter's row. RESTART switches to a new counter, so that it can be rolled back. The value is
    /// random, because the ids of a rolled-back transaction are reused while its counter rows remain.
    pub counter: u128,
    /// The counter's initial value, and whether that value is already used.
    pub first: (i64, bool),
    /// Declared UNLOGGED. Only the catalogs show it: storage is the same.
    #[serde(skip)]
    pub is_unlogged: bool,
    #[serde(skip)]
    pub acl: super::Acl,
    #[serde(skip)]
    pub schema: super::SchemaName,
    #[serde(skip)]
    pub comments: super::Comments,
}

/// The parameters that determine the next value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceParams {
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    pub cycle: bool,
    /// The fewest values that a gateway reserves at once.
    pub cache: i64,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn bounds(ty: &Type) -> Result<(i64, i64), Error> {
    match ty {
        Type::Int16 => Ok((i16::MIN.into(), i16::MAX.into())),
        Type::Int32 => Ok((i32::MIN.into(), i32::MAX.into())),
        Type::Int64 => Ok((i64::MIN, i64::MAX)),
        _ => Err(invalid("sequence type must be smallint, integer, or bigint")),
    }
}

impl Sequence {
    /// Without an owner. Errors: 22023.
    pub fn new(id: u32, name: String, options: &SequenceOptions) -> Result<Sequence, Error> {
        let steps = SequenceParams { increment: 1, min: 1, max: i64::MAX, cycle: false, cache: 1 };
        let mut sequence = Sequence {
            id,
            name,
            ty: Type::Int64,
            start: 1,
            params: steps,
            version: 0,
            owner: None,
            is_unlogged: false,
            counter: 0,
            first: (1, false),
            acl: Default::default(),
            schema: Default::default(),
            comments: Default::default(),
        };
        let (min, max) = (options.min.flatten(), options.max.flatten());
        let end = if options.increment.unwrap_or(1) > 0 { min.unwrap_or(1) } else { max.unwrap_or(-1) };
        let (start, restart) = (options.start.or(Some(end)), Some(options.restart.flatten()));
        sequence.alter(&SequenceOptions { min: Some(min), max: Some(max), start, restart, ..options.clone() })?;
        Ok(sequence)
    }

    /// Its name with its schema, quoted as `setval` needs it.
    pub fn qualified_name(&self) -> String {
        super::schema::qualified_name(&self.schema.name, &self.name)
    }

    /// Applies all options but the owner. Errors: 22023.
    pub fn alter(&mut self, options: &SequenceOptions) -> Result<(), Error> {
        let (was_least, was_most) = bounds(&self.ty)?;
        self.ty = options.ty.clone().unwrap_or(self.ty.clone());
        let (least, most) = bounds(&self.ty)?;
        self.version += 1;
        let old = self.params;
        let increment = options.increment.unwrap_or(old.increment);
        let (no_min, no_max) = if increment > 0 { (1, most) } else { (least, -1) };
        // Bounds that were the old type's limits become the new type's.
        let min = options.min.map_or(if old.min == was_least { least } else { old.min }, |min| min.unwrap_or(no_min));
        let max = options.max.map_or(if old.max == was_most { most } else { old.max }, |max| max.unwrap_or(no_max));
        let cache = options.cache.unwrap_or(old.cache);
        if increment == 0 {
            return Err(invalid("INCREMENT must not be zero"));
        }
        if let Some((word, bound)) =
            [("MAXVALUE", max), ("MINVALUE", min)].iter().find(|(_, bound)| !(least..=most).contains(bound))
        {
            return Err(invalid(format!("{word} ({bound}) is out of range for sequence data type {}", self.ty)));
        }
        if min >= max {
            return Err(invalid(format!("MINVALUE ({min}) must be less than MAXVALUE ({max})")));
        }
        if cache < 1 {
            return Err(invalid(format!("CACHE ({cache}) must be greater than zero")));
        }
        self.params = SequenceParams { increment, min, max, cycle: options.cycle.unwrap_or(old.cycle), cache };
        self.start = self.check_bounds("START", options.start.unwrap_or(self.start))?;
        if let Some(restart) = options.restart {
            self.first = (self.check_bounds("RESTART", restart.unwrap_or(self.start))?, false);
            self.counter = rand::random();
        }
        Ok(())
    }

    /// `value`, or 22023 if it is out of bounds.
    pub fn check_bounds(&self, word: &str, value: i64) -> Result<i64, Error> {
        match self.params {
            SequenceParams { min, .. } if value < min => {
                Err(invalid(format!("{word} value ({value}) cannot be less than MINVALUE ({min})")))
            }
            SequenceParams { max, .. } if value > max => {
                Err(invalid(format!("{word} value ({value}) cannot be greater than MAXVALUE ({max})")))
            }
            _ => Ok(value),
        }
    }
}
