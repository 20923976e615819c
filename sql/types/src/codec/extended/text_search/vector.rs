//! `tsvector`: a sorted set of lexemes, each with the positions at which it occurs in a document.

use std::cmp::Ordering;
use std::fmt::Write as _;

use bytes::{BufMut, BytesMut};

use super::scanner::Scanner;
use super::{MAX_LEXEME_BYTES, MAX_TOTAL_BYTES, Reader, is_space, write_quoted};
use crate::error::{Error, SqlState};
use crate::extended::Encoding;
use crate::format::FormatSettings;
use crate::types::{Extended, Type};
use crate::value::Datum;

/// The most positions that one lexeme keeps.
const MAX_POSITIONS: usize = 256;

/// The number of a word in its document, with a weight. Positions order by number first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(u16);

impl Position {
    /// The highest number. All later words share it.
    pub const MAX: usize = 16383;

    /// A position with a weight from 0 (D) to 3 (A).
    pub fn new(number: usize, weight: u8) -> Position {
        Position(((number.min(Position::MAX) as u16) << 2) | u16::from(weight & 3))
    }

    /// The number of the word.
    pub fn number(self) -> usize {
        usize::from(self.0 >> 2)
    }

    /// The weight, from 0 (D) to 3 (A).
    pub fn weight(self) -> u8 {
        (self.0 & 3) as u8
    }

    /// The weight as a letter.
    pub fn letter(self) -> char {
        char::from(b'D' - self.weight())
    }

    /// The weight that a letter stands for.
    pub fn weight_of(letter: char) -> Option<u8> {
        "DCBA".find(letter.to_ascii_uppercase()).map(|weight| weight as u8)
    }
}

/// One entry of a [`TsVector`].
#[derive(Clone, Copy, Debug)]
pub struct Lexeme<'a> {
    /// The normalized word.
    pub text: &'a str,
    /// Its positions in ascending order. A stripped lexeme has none.
    pub positions: &'a [Position],
}

/// A value of type `tsvector`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TsVector {
    texts: String,
    positions: Vec<Position>,
    /// For each lexeme, where it ends in `texts` and in `positions`.
    ends: Vec<(u32, u32)>,
    /// The bytes that PostgreSQL needs for the texts and positions. Its limit and its order depend on them.
    size: usize,
}

impl TsVector {
    /// A vector of lexemes in any order. The positions of equal lexemes are merged.
    ///
    /// # Errors
    /// 54000 if a lexeme or the vector is too long.
    pub fn new<T: AsRef<str>>(entries: impl IntoIterator<Item = (T, Vec<Position>)>) -> Result<TsVector, Error> {
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.sort_by(|a, b| a.0.as_ref().cmp(b.0.as_ref()));
        let mut vector = TsVector::default();
        for group in entries.chunk_by(|a, b| a.0.as_ref() == b.0.as_ref()) {
            let mut positions: Vec<Position> = group.iter().flat_map(|entry| &entry.1).copied().collect();
            positions.sort_unstable_by_key(|position| (position.number(), 3 - position.weight()));
            positions.dedup_by_key(|position| position.number());
            positions.truncate(MAX_POSITIONS);
            vector.push(group[0].0.as_ref(), &positions)?;
        }
        Ok(vector)
    }

    /// Appends a lexeme that sorts after all others.
    fn push(&mut self, text: &str, positions: &[Position]) -> Result<(), Error> {
        let too_long = |subject: &str, bytes: usize, limit: usize| {
            let message = format!("{subject} ({bytes} bytes, max {limit} bytes)");
            Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        };
        if text.len() > MAX_LEXEME_BYTES {
            return too_long("word is too long", text.len(), MAX_LEXEME_BYTES);
        }
        self.size += text.len();
        if !positions.is_empty() {
            self.size = self.size.next_multiple_of(2) + 2 + 2 * positions.len();
        }
        if self.size > MAX_TOTAL_BYTES {
            return too_long("string is too long for tsvector", self.size, MAX_TOTAL_BYTES);
        }
        self.texts.push_str(text);
        self.positions.extend_from_slice(positions);
        self.ends.push((self.texts.len() as u32, self.positions.len() as u32));
        Ok(())
    }

    fn lexeme(&self, index: usize) -> Lexeme<'_> {
        let (start, end) = (index.checked_sub(1).map_or((0, 0), |before| self.ends[before]), self.ends[index]);
        Lexeme {
            text: &self.texts[start.0 as usize..end.0 as usize],
            positions: &self.positions[start.1 as usize..end.1 as usize],
        }
    }

    /// The lexemes, in the order of their bytes.
    pub fn lexemes(&self) -> impl ExactSizeIterator<Item = Lexeme<'_>> {
        (0..self.ends.len()).map(|index| self.lexeme(index))
    }

    /// The lexeme that equals `text`, or with `is_prefix` all that begin with it.
    pub fn find<'a>(&'a self, text: &'a str, is_prefix: bool) -> impl Iterator<Item = Lexeme<'a>> {
        let (mut low, mut high) = (0, self.ends.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.lexeme(middle).text < text { low = middle + 1 } else { high = middle }
        }
        let following = (low..self.ends.len()).map(|index| self.lexeme(index));
        following.take_while(move |found| if is_prefix { found.text.starts_with(text) } else { found.text == text })
    }

    /// PostgreSQL's order: by size, then by lexemes. More, later and heavier positions sort first.
    fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        key.put_u32((self.size + 4 * self.ends.len()) as u32);
        key.put_u32(self.ends.len() as u32);
        for lexeme in self.lexemes() {
            key.put_u8(lexeme.positions.is_empty().into());
            key.put_slice(lexeme.text.as_bytes());
            key.put_u8(0);
            key.put_u16(!(lexeme.positions.len() as u16));
            lexeme.positions.iter().for_each(|position| key.put_u16(!position.0));
        }
        key
    }
}

impl PartialOrd for TsVector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TsVector {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl Datum for TsVector {
    fn ty(&self) -> Type {
        Extended::TsVector.ty()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.size + size_of_val(&self.ends[..])
    }
}

/// Reads the list after the colon, such as `1,5A`.
fn parse_positions(scanner: &mut Scanner<'_>) -> Result<Vec<Position>, Error> {
    let mut positions = Vec::new();
    loop {
        let digits = scanner.take_while(|c| c.is_ascii_digit());
        if digits.is_empty() {
            return Err(scanner.syntax_error());
        }
        let number = digits.parse().unwrap_or(Position::MAX);
        if number == 0 {
            return Err(scanner.error("wrong position info"));
        }
        let mut weight = 0;
        for c in scanner.take_while(|c| c != ',' && !is_space(c)).chars().filter(|c| !c.is_ascii_digit()) {
            let given = if c == '*' { Some(3) } else { Position::weight_of(c) };
            weight = given.filter(|_| weight == 0).ok_or_else(|| scanner.syntax_error())?;
        }
        positions.push(Position::new(number, weight));
        if !scanner.eat(',') {
            return Ok(positions);
        }
    }
}

impl Encoding for TsVector {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let (mut scanner, mut entries) = (Scanner::new(text, "tsvector"), Vec::new());
        scanner.skip_spaces();
        while !scanner.rest.is_empty() {
            let word = scanner.word(|_| false)?;
            entries.push((word, if scanner.eat(':') { parse_positions(&mut scanner)? } else { Vec::new() }));
            scanner.skip_spaces();
        }
        TsVector::new(entries)
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        let mut text = String::new();
        for lexeme in self.lexemes() {
            text.extend((!text.is_empty()).then_some(' '));
            write_quoted(lexeme.text, &mut text);
            for (n, position) in lexeme.positions.iter().enumerate() {
                let separator = if n == 0 { ':' } else { ',' };
                write!(text, "{separator}{}", position.number()).expect("a string takes any text");
                text.extend((position.weight() > 0).then(|| position.letter()));
            }
        }
        out.put_slice(text.as_bytes());
    }

    fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        let mut reader = Reader { bytes, type_name: "tsvector" };
        let (mut vector, mut positions) = (TsVector::default(), Vec::<Position>::new());
        let (mut previous, mut is_sorted) = ("", true);
        for _ in 0..reader.u32()? {
            let text = reader.lexeme()?;
            positions.clear();
            for _ in 0..reader.u16()? {
                let position = Position(reader.u16()?.rotate_left(2));
                if position.number() <= positions.last().map_or(0, |last| last.number()) {
                    return Err(reader.invalid("the positions of a lexeme do not ascend from 1"));
                }
                positions.push(position);
            }
            if positions.len() > MAX_POSITIONS {
                return Err(reader.invalid("a lexeme has more than 256 positions"));
            }
            vector.push(text, &positions)?;
            is_sorted &= previous < text;
            previous = text;
        }
        reader.finish()?;
        if is_sorted { Ok(vector) } else { TsVector::new(vector.lexemes().map(|it| (it.text, it.positions.to_vec()))) }
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u32(self.ends.len() as u32);
        for lexeme in self.lexemes() {
            out.put_slice(lexeme.text.as_bytes());
            out.put_u8(0);
            out.put_u16(lexeme.positions.len() as u16);
            lexeme.positions.iter().for_each(|position| out.put_u16(position.0.rotate_right(2)));
        }
        Ok(())
    }

    fn read_key(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        let (mut reader, mut vector) = (Reader { bytes, type_name: "tsvector" }, TsVector::default());
        reader.u32()?;
        for _ in 0..reader.u32()? {
            reader.u8()?;
            let (text, count) = (reader.lexeme()?, !reader.u16()?);
            let positions = (0..count).map(|_| reader.u16().map(|bits| Position(!bits)));
            vector.push(text, &positions.collect::<Result<Vec<_>, _>>()?)?;
        }
        reader.finish().map(|()| vector)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend(self.sort_key());
        Ok(())
    }
}
