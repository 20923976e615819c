//! Regional spellings of numbers and dates. A spelling that is not recognized here is left to the server.

use tokio_postgres::types::Type;

use super::DateOrder;
use crate::tables::Column;

/// The column types that CSV handling distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Integer,
    /// `numeric` and floats.
    Fraction,
    /// Dates and timestamps.
    Date,
    /// Booleans and times, which spreadsheets have too.
    Native,
    /// Other types that have no blank value.
    NeverBlank,
    Text,
}

impl Kind {
    pub(super) fn of(column: &Column) -> Kind {
        match Type::from_oid(column.base_oid).unwrap_or(Type::TEXT) {
            Type::INT2 | Type::INT4 | Type::INT8 => Kind::Integer,
            Type::NUMERIC | Type::FLOAT4 | Type::FLOAT8 => Kind::Fraction,
            Type::DATE | Type::TIMESTAMP | Type::TIMESTAMPTZ => Kind::Date,
            Type::BOOL | Type::TIME => Kind::Native,
            Type::UUID | Type::INTERVAL | Type::JSON | Type::JSONB | Type::INET | Type::CIDR => Kind::NeverBlank,
            ty if matches!(ty.kind(), tokio_postgres::types::Kind::Array(_)) => Kind::NeverBlank,
            _ => Kind::Text,
        }
    }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a number is spelled the same in every region.
pub(super) fn is_whole(text: &str) -> bool {
    is_digits(text.strip_prefix('-').unwrap_or(text))
}

/// The SQL spelling of a number with the decimal mark `mark`, or `None` if the text is no such number.
pub(super) fn number(text: &str, mark: char) -> Option<String> {
    let text = text.trim();
    let negated = text.strip_prefix(['-', '−']).or_else(|| text.strip_suffix('-'));
    let (sign, text) = match negated.or_else(|| text.strip_prefix('(')?.strip_suffix(')')) {
        Some(text) => ("-", text),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (mantissa, exponent) = text.split_at(text.find(['e', 'E']).unwrap_or(text.len()));
    let (whole, fraction) = mantissa.split_once(mark).unwrap_or((mantissa, ""));
    let has_exponent = || exponent[1..].parse::<i32>().is_ok();
    if !is_digits(fraction) || (whole.is_empty() && fraction.is_empty()) || !(exponent.is_empty() || has_exponent()) {
        return None;
    }
    let whole = match whole.chars().find(|letter| !letter.is_ascii_digit()) {
        None => whole.to_owned(),
        Some(separator @ ('.' | ',' | ' ' | '\'' | '’' | '\u{a0}' | '\u{202f}' | '\u{2009}'))
            if exponent.is_empty() =>
        {
            let groups = Vec::from_iter(whole.split(separator));
            let [first, middle @ .., last] = &groups[..] else { return None };
            // India groups by two above the thousands.
            let is_regular = |size| first.len() <= size && middle.iter().all(|group| group.len() == size);
            let is_grouped = last.len() == 3 && (is_regular(3) || (separator == ',' && is_regular(2)));
            let starts_well = first.starts_with(|digit| matches!(digit, '1'..='9'));
            Some(groups.concat()).filter(|digits| is_grouped && starts_well && is_digits(digits))?
        }
        Some(_) => return None,
    };
    Some(format!("{sign}{whole}{}{fraction}{exponent}", if fraction.is_empty() { "" } else { "." }))
}

/// Removes a fraction of zeros, which pandas writes for an integer column with NULLs.
pub(super) fn integer(number: &str) -> &str {
    match number.split_once('.') {
        Some((whole, zeros)) if zeros.bytes().all(|digit| digit == b'0') => whole,
        _ => number,
    }
}

/// The evidence that one date gives about the order of a file's dates.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DateOrderHint {
    /// The order does not affect it.
    None,
    Only(DateOrder),
    /// Several orders give different dates.
    Ambiguous {
        fits_month_first: bool,
    },
    /// A spreadsheet's count of days, whose origin the file does not state.
    Serial,
}

/// Whether dots separate the fields of a date. The dot in a time such as `10:30:00.5` does not count.
pub(super) fn is_dotted(text: &str) -> bool {
    text.split([' ', ',']).any(|word| word.split_once('.').is_some_and(|(day, _)| !day.is_empty() && is_digits(day)))
}

pub(super) fn date_order_hint(text: &str) -> DateOrderHint {
    let text = text.trim();
    let (days, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    if days.len() == 5 && is_digits(days) && is_digits(fraction) {
        return DateOrderHint::Serial;
    }
    // The date may follow a weekday or a time.
    let hint = |word: &str| {
        let mut parts = word.splitn(3, ['/', '.', '-']);
        let mut small = || parts.next().filter(|part| part.len() <= 2 && is_digits(part))?.parse::<u8>().ok();
        let (first, second) = (small()?, small()?);
        let year_digits = parts.next()?.bytes().take_while(u8::is_ascii_digit).count();
        Some(match (first, second) {
            _ if year_digits == 0 => return None,
            (..=12, 13..) => DateOrderHint::Only(DateOrder::Mdy),
            _ if year_digits <= 2 => DateOrderHint::Ambiguous { fits_month_first: first <= 12 },
            (13.., ..=12) => DateOrderHint::Only(DateOrder::Dmy),
            _ if first == second || first > 12 => DateOrderHint::None,
            _ => DateOrderHint::Ambiguous { fits_month_first: true },
        })
    };
    // Spaces may separate the fields too, as in `1. 2. 2024`.
    let spaced = || {
        let fields = text.split([' ', ',', '/', '.', '-']).filter(|field| !field.is_empty() && !field.contains(':'));
        hint(&Vec::from_iter(fields.take(3)).join("/"))
    };
    text.split([' ', ',']).find_map(hint).or_else(spaced).unwrap_or(DateOrderHint::None)
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn a_number_reads_the_same_in_every_regional_spelling() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..5000 {
            let (whole, cents) =
                ((rng.random::<u64>() >> rng.random_range(0..64)).to_string(), rng.random_range(0..100));
            let styles = [('.', ""), ('.', ","), ('.', "'"), (',', ""), (',', "."), (',', "\u{a0}")];
            let (mark, separator) = *styles.choose(&mut rng).unwrap();
            let groups = whole.as_bytes().rchunks(3).rev().map(|group| str::from_utf8(group).unwrap());
            let text = format!("-{}{mark}{cents:02}", Vec::from_iter(groups).join(separator));
            assert_eq!(number(&text, mark), Some(format!("-{whole}.{cents:02}")), "{text}");
            assert_eq!(number(&text, if mark == '.' { ',' } else { '.' }), None, "{text}");
        }
        for text in ["", "-", ".", "1,23,4", "0,123", "1 2", "1e", "NaN", "12 kg", "1,234,56", "--1", "1é"] {
            assert_eq!(number(text, '.'), None, "{text}");
        }
    }
}
