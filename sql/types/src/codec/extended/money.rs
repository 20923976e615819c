//! Values of `money`: a whole number of cents, read and printed as PostgreSQL does in the locale `C`.

use bytes::{BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::input::exactly;
use crate::types::{Extended, Type};
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Money], Codec::of::<Money>())];

/// An amount in cents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Money(pub i64);

impl Datum for Money {
    fn ty(&self) -> Type {
        Extended::Money.ty()
    }
}

fn after_currency(text: &str) -> &str {
    let text = text.trim_ascii_start();
    text.strip_prefix('$').unwrap_or(text).trim_ascii_start()
}

/// The cents in digits with a decimal point and any commas. Further decimals round. `None` on overflow.
fn cents(whole: &str, decimals: &str) -> Option<i128> {
    let mut decimals = decimals.bytes().filter(u8::is_ascii_digit).chain(std::iter::repeat(b'0'));
    let mut digits = whole.bytes().filter(u8::is_ascii_digit).chain(decimals.by_ref().take(2));
    let cents = digits.try_fold(0_i128, |cents, digit| cents.checked_mul(10)?.checked_add((digit - b'0').into()))?;
    cents.checked_add(i128::from(decimals.next() >= Some(b'5')))
}

impl Encoding for Money {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let signed = after_currency(text);
        let unsigned = after_currency(signed.strip_prefix(['-', '(', '+']).unwrap_or(signed));
        let end_of_digits = |text: &str| text.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(text.len());
        let (whole, rest) = unsigned.split_at(end_of_digits(unsigned));
        let (decimals, rest) = rest.strip_prefix('.').map_or(("", rest), |rest| rest.split_at(end_of_digits(rest)));
        if !rest.chars().all(|c| c.is_ascii_whitespace() || ")-+$".contains(c)) {
            let message = format!("invalid input syntax for type money: \"{text}\"");
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
        }
        let sign = if signed.starts_with(['-', '(']) || rest.contains('-') { -1 } else { 1 };
        cents(whole, decimals).and_then(|cents| i64::try_from(cents * sign).ok()).map(Money).ok_or_else(|| {
            Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("value \"{text}\" is out of range for type money"))
        })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(if self.0 < 0 { b"-$" } else { b"$" });
        let whole = (self.0.unsigned_abs() / 100).to_string();
        for (at, digit) in whole.bytes().enumerate() {
            if at > 0 && (whole.len() - at).is_multiple_of(3) {
                out.put_u8(b',');
            }
            out.put_u8(digit);
        }
        out.put_slice(format!(".{:02}", self.0.unsigned_abs() % 100).as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Ok(Money(i64::from_be_bytes(exactly(bytes, ty)?)))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_i64(self.0);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Ok(Money(Self::receive(bytes, ty)?.0 ^ i64::MIN))
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        Money(self.0 ^ i64::MIN).store(out)
    }
}
