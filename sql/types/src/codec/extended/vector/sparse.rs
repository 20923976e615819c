//! `sparsevec`: the elements that are not zero, by ascending index, and the number of dimensions.
//!
//! The sort key has a sign tag, an index and a value for each element, and then a tag between the two signs with the
//! number of dimensions. It therefore orders as the dense form does.

use std::cmp::Ordering;
use std::fmt::Write as _;
use std::hash::{Hash, Hasher};

use bytes::{Buf as _, BufMut as _, BytesMut};

use super::{
    check_dimensions, check_finite, check_modifier, data_error, element_of_key, key_of, malformed, parse_element,
    write_element,
};
use crate::error::{Error, SqlState};
use crate::extended::Encoding;
use crate::format::FormatSettings;
use crate::format::input::invalid;
use crate::types::{Extended, Type};
use crate::value::{Datum, Value};

const KIND: Extended = Extended::SparseVec;
const MAX_ELEMENTS: usize = 16_000;

const NEGATIVE: u8 = 0;
const END: u8 = 1;
const POSITIVE: u8 = 2;

/// A value of type `sparsevec`.
#[derive(Clone, Debug, PartialEq)]
pub struct SparseVector {
    dimensions: u32,
    /// From 0.
    indexes: Vec<u32>,
    elements: Vec<f32>,
}

impl SparseVector {
    /// From elements in any order, each with its index from 0.
    ///
    /// # Errors
    /// 22000 for an index that is repeated or out of bounds and for an element that is not finite, 54000.
    pub fn new(dimensions: usize, mut pairs: Vec<(u32, f32)>) -> Result<SparseVector, Error> {
        check_dimensions(dimensions, KIND)?;
        pairs.retain(|(_, element)| *element != 0.0);
        pairs.sort_unstable_by_key(|(index, _)| *index);
        if pairs.len() > MAX_ELEMENTS {
            let message = format!("sparsevec cannot have more than {MAX_ELEMENTS} non-zero elements");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if pairs.last().is_some_and(|(index, _)| *index as usize >= dimensions) {
            return Err(data_error("sparsevec index out of bounds".to_owned()));
        }
        if pairs.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(data_error("sparsevec indices must not contain duplicates".to_owned()));
        }
        let (indexes, elements): (_, Vec<f32>) = pairs.into_iter().unzip();
        check_finite(&elements, KIND).map(|()| SparseVector { dimensions: dimensions as u32, indexes, elements })
    }

    /// The number of its dimensions.
    pub fn dimensions(&self) -> usize {
        self.dimensions as usize
    }

    /// The elements that are not zero.
    pub fn elements(&self) -> &[f32] {
        &self.elements
    }

    /// The same, each with its index.
    pub fn pairs(&self) -> impl Iterator<Item = (u32, f32)> {
        self.indexes.iter().copied().zip(self.elements.iter().copied())
    }

    /// All elements.
    ///
    /// # Errors
    /// 54000 if a value of type `kind` cannot have this many elements.
    pub fn to_dense(&self, kind: Extended) -> Result<Vec<f32>, Error> {
        check_dimensions(self.dimensions(), kind)?;
        let mut dense = vec![0.0; self.dimensions()];
        self.pairs().for_each(|(index, element)| dense[index as usize] = element);
        Ok(dense)
    }

    fn keys(&self) -> impl Iterator<Item = (u8, u32, u32)> {
        let key = |(index, element): (u32, f32)| match element < 0.0 {
            true => (NEGATIVE, index, key_of(element)),
            false => (POSITIVE, !index, key_of(element)),
        };
        self.pairs().map(key).chain([(END, self.dimensions, 0)])
    }
}

impl Eq for SparseVector {}

impl PartialOrd for SparseVector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SparseVector {
    fn cmp(&self, other: &Self) -> Ordering {
        self.keys().cmp(other.keys())
    }
}

impl Hash for SparseVector {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.keys().for_each(|key| key.hash(state));
    }
}

impl Datum for SparseVector {
    fn ty(&self) -> Type {
        KIND.ty()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + 8 * self.elements.len()
    }

    fn fit(&self, modifier: u32, _: bool) -> Result<Option<Value>, Error> {
        check_modifier(self.dimensions(), modifier)
    }
}

impl Encoding for SparseVector {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let integer = |part: &str| part.trim_ascii().parse::<i64>().map_err(|_| malformed(text, KIND));
        let parts = text.trim_ascii().strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let parts = parts.and_then(|(list, rest)| Some((list.trim_ascii(), rest.trim_ascii().strip_prefix('/')?)));
        let (list, dimensions) = parts.ok_or_else(|| malformed(text, KIND))?;
        let pair = |part: &str| {
            let (index, element) = part.split_once(':').ok_or_else(|| malformed(text, KIND))?;
            let index = u32::try_from(integer(index)?.saturating_sub(1)).unwrap_or(u32::MAX);
            Ok((index, parse_element(element, text, KIND)?))
        };
        let pairs = list.split(',').filter(|_| !list.is_empty()).map(pair).collect::<Result<_, Error>>()?;
        SparseVector::new(usize::try_from(integer(dimensions)?).unwrap_or(0), pairs)
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_u8(b'{');
        for (at, (index, element)) in self.pairs().enumerate() {
            write!(out, "{}{}:", if at == 0 { "" } else { "," }, index + 1).expect("a buffer grows");
            write_element(element, out);
        }
        write!(out, "}}/{}", self.dimensions).expect("a buffer grows");
    }

    fn receive(mut bytes: &[u8], _: &Type) -> Result<Self, Error> {
        let dimensions = match (bytes.try_get_u32(), bytes.try_get_u32(), bytes.try_get_u32()) {
            (Ok(dimensions), Ok(count), Ok(0)) if bytes.len() as u64 == u64::from(count) * 8 => dimensions,
            _ => return Err(invalid("incorrect binary data format for type sparsevec")),
        };
        let (indexes, elements) = bytes.split_at(bytes.len() / 2);
        let pairs = indexes.as_chunks().0.iter().zip(elements.as_chunks().0);
        let pairs = pairs.map(|(index, element)| (u32::from_be_bytes(*index), f32::from_be_bytes(*element)));
        SparseVector::new(dimensions as usize, pairs.collect())
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        let header = [self.dimensions, self.indexes.len() as u32, 0];
        header.iter().chain(&self.indexes).for_each(|number| out.put_u32(*number));
        self.elements.iter().for_each(|element| out.put_f32(*element));
        Ok(())
    }

    fn read_key(mut bytes: &[u8], _: &Type) -> Result<Self, Error> {
        let mut pairs = Vec::new();
        loop {
            match (bytes.try_get_u8(), bytes.try_get_u32(), bytes.try_get_u32()) {
                (Ok(NEGATIVE), Ok(index), Ok(key)) => pairs.push((index, element_of_key(key))),
                (Ok(POSITIVE), Ok(index), Ok(key)) => pairs.push((!index, element_of_key(key))),
                (Ok(END), Ok(dimensions), Ok(_)) => return SparseVector::new(dimensions as usize, pairs),
                _ => return Err(Error::corrupted("the key of a sparsevec is truncated")),
            }
        }
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        for (tag, index, element) in self.keys() {
            out.push(tag);
            out.extend([index, element].into_iter().flat_map(u32::to_be_bytes));
        }
        Ok(())
    }
}
