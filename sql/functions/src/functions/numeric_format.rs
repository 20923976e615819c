//! `to_char` and `to_number` for numbers: the patterns `9 0 . , D G S MI PL SG PR L FM EEEE V TH RN` and quoted text.

mod pattern;

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::arithmetic::as_numeric;
use crate::value::{Numeric, Value, mismatch};
use pattern::{Anchor, Part, Pattern};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// `to_char(number, pattern)`
pub(super) fn to_char(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let mut pattern = Pattern::parse(a[1].as_str().ok_or_else(|| mismatch("text", &a[1]))?)?;
    let float = match &a[0] {
        Value::Float4(value) => Some((f64::from(*value), f32::DIGITS)),
        Value::Float8(value) => Some((*value, f64::DIGITS)),
        _ => None,
    };
    if pattern.scientific {
        return Ok(Value::text(match (float, &a[0]) {
            (Some((value, _)), _) => scientific_float(value, &pattern),
            (None, Value::Int32(value)) => scientific_float(f64::from(*value), &pattern),
            (None, other) => scientific(&as_numeric(other)?, &pattern),
        }));
    }
    let text = match (pattern.roman_upper_case, float) {
        (Some(upper_case), Some((value, _))) => roman(value.round_ties_even() as i64, upper_case),
        (Some(upper_case), None) => roman(as_numeric(&a[0])?.to_i64().unwrap_or(0), upper_case),
        (None, Some((value, significant))) => float_text(value, significant as usize, &mut pattern),
        (None, None) => numeric_text(&as_numeric(&a[0])?, &pattern),
    };
    Writer::new(&pattern, &text).write().map(Value::text)
}

/// The number, shifted by `V` and rounded to the pattern's digits.
fn numeric_text(number: &Numeric, pattern: &Pattern) -> String {
    if !number.is_finite() {
        return number.to_string();
    }
    let (digits, point) = number.digits();
    let places = pattern.fraction_digits;
    let digits = round_digits(&digits, i64::from(point) + (pattern.shift.unwrap_or(0) + places) as i64);
    let sign = if number.signum() < 0 && !digits.is_empty() { "-" } else { "" };
    format!("{sign}{}", with_point(digits, places))
}

/// The integer nearest to `0.digits * 10^length`, halves rounded up; empty for zero.
fn round_digits(digits: &str, length: i64) -> String {
    let Some(length) = usize::try_from(length).ok().filter(|_| !digits.is_empty()) else { return String::new() };
    let (kept, dropped) = digits.split_at(length.min(digits.len()));
    if dropped < "5" {
        return kept.to_owned() + &"0".repeat(length - kept.len());
    }
    let mut rounded = kept.trim_end_matches('9').to_owned();
    let carries = kept.len() - rounded.len();
    let last = rounded.pop().map_or(b'0', |digit| digit as u8);
    rounded.push(char::from(last + 1));
    rounded + &"0".repeat(carries)
}

/// Puts a point before the last `places` digits, with at least one digit in front of it.
fn with_point(mut digits: String, places: usize) -> String {
    digits.insert_str(0, &"0".repeat((places + 1).saturating_sub(digits.len())));
    if places > 0 {
        digits.insert(digits.len() - places, '.');
    }
    digits
}

/// As [`numeric_text`] for a float, whose exact value is rounded half to even. Fractional digits beyond the type's
/// `significant` digits are removed from the pattern.
fn float_text(value: f64, significant: usize, pattern: &mut Pattern) -> String {
    let value = value * 10f64.powf(pattern.shift.unwrap_or(0) as f64);
    let text = |value: f64, places: usize| match value {
        f64::INFINITY => "Infinity".to_owned(),
        f64::NEG_INFINITY => "-Infinity".to_owned(),
        _ => format!("{value:.places$}"),
    };
    pattern.fraction_digits = pattern.fraction_digits.min(significant.saturating_sub(text(value.abs(), 0).len()));
    text(value, pattern.fraction_digits)
}

/// Writes a number's text through a pattern. Each digit and the point of the pattern is one position.
struct Writer<'a> {
    pattern: &'a Pattern,
    is_negative: bool,
    /// Without its sign; all `#` if the pattern has too few digits.
    number: String,
    /// Positions before the number's first digit.
    padding: usize,
    /// In fill mode, the index in `number` after which zeros are left out.
    last_shown: Option<usize>,
    /// A sign, or a blank in its place, is still to be written before the first digit.
    sign_pending: bool,
    /// A closing bracket or a trailing sign follows this many positions.
    end: usize,
    /// The next position of the pattern, and the next index in `number`.
    position: usize,
    index: usize,
    /// The last position showed a digit, so a group separator is shown too.
    after_digit: bool,
    out: String,
}

impl<'a> Writer<'a> {
    fn new(pattern: &'a Pattern, text: &str) -> Writer<'a> {
        let (is_negative, number) = text.strip_prefix('-').map_or((false, text), |number| (true, number));
        let (places, length) = (pattern.all_whole_digits(), number.find('.').unwrap_or(number.len()));
        let number = if length > places && pattern.roman_upper_case.is_none() {
            format!("{}.{}", "#".repeat(places), "#".repeat(pattern.fraction_digits))
        } else {
            number.to_owned()
        };
        let padding = places.saturating_sub(length);
        let last_shown = (pattern.fill_mode && pattern.has_point && number.contains('.')).then(|| {
            let demanded = pattern.zeros_end.saturating_sub(padding).min(number.len() - 1);
            demanded.max(number.trim_end_matches('0').len() - 1)
        });
        let sign_pending = !pattern.has_minus && (is_negative || !pattern.omits_plus());
        let positions = places + pattern.fraction_digits + usize::from(pattern.has_point);
        let end = positions.saturating_sub(usize::from(!sign_pending && padding == 0));
        let (position, index, after_digit, out) = (0, 0, false, String::new());
        Writer {
            pattern,
            is_negative,
            number,
            padding,
            last_shown,
            sign_pending,
            end,
            position,
            index,
            after_digit,
            out,
        }
    }

    fn write(mut self) -> Result<String> {
        let pattern = self.pattern;
        let is_roman = pattern.roman_upper_case.is_some();
        for part in &pattern.parts {
            match part {
                Part::Digit | Part::Zero | Part::Point if is_roman => {}
                Part::Digit | Part::Zero | Part::Point => {
                    // As in PostgreSQL, the output ends at a position for which the number has no character.
                    if !self.write_position(part) {
                        break;
                    }
                }
                Part::Group => self.push_or_pad(self.after_digit.then_some(',')),
                Part::Minus => self.push_or_pad(self.is_negative.then_some('-')),
                Part::Plus => self.push_or_pad((!self.is_negative).then_some('+')),
                Part::Sign => self.out.push(self.sign()),
                Part::Roman if pattern.fill_mode => self.out.push_str(&self.number),
                Part::Roman => self.out.push_str(&format!("{:>15}", self.number)),
                Part::Ordinal { .. }
                    if is_roman || self.is_negative || pattern.has_point || self.number.starts_with('#') => {}
                Part::Ordinal { .. } if !self.number.ends_with(|last: char| last.is_ascii_digit()) => {
                    let message = format!("\"{}\" is not a number", self.number);
                    return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
                }
                Part::Ordinal { upper_case: true } => self.out.push_str(&ordinal(&self.number).to_ascii_uppercase()),
                Part::Ordinal { upper_case: false } => self.out.push_str(ordinal(&self.number)),
                Part::Literal(text) => self.out.push_str(text),
            }
        }
        Ok(self.out)
    }

    fn sign(&self) -> char {
        if self.is_negative { '-' } else { '+' }
    }

    /// Pushes `shown`, or a blank in its place unless in fill mode.
    fn push_or_pad(&mut self, shown: Option<char>) {
        self.out.extend(shown.or((!self.pattern.fill_mode).then_some(' ')));
    }

    /// Whether the number had a character for the position.
    fn write_position(&mut self, part: &Part) -> bool {
        let pattern = self.pattern;
        let is_padding = self.position < self.padding;
        let is_zero_padding = pattern.first_zero.is_some_and(|first| first <= self.position);
        // The zero of `0.5` is shown only if the pattern asks for it, or if no fraction follows.
        let is_leading_zero = pattern.first_zero.is_none() && self.index == 0 && self.number.starts_with("0.");
        let has_no_fraction = self.last_shown.is_some_and(|last| self.number.as_bytes()[last] == b'.');
        if self.sign_pending && (!is_padding || is_zero_padding) && (!is_leading_zero || has_no_fraction) {
            self.write_leading_sign();
        }
        self.after_digit = false;
        if is_padding {
            self.push_or_pad(is_zero_padding.then_some('0'));
            self.after_digit = is_zero_padding;
        } else {
            let is_dropped = self.last_shown.is_some_and(|last| self.index > last) && *part != Part::Zero;
            match self.number.as_bytes().get(self.index).copied() {
                Some(b'.') => self.out.push('.'),
                _ if is_dropped => {}
                _ if is_leading_zero => self.push_or_pad(has_no_fraction.then_some('0')),
                Some(digit) => {
                    self.out.push(char::from(digit));
                    self.after_digit = true;
                }
                None => return false,
            }
            self.index = (self.index + 1).min(self.number.len());
        }
        self.position += 1;
        if self.position == self.end {
            self.write_trailing_sign();
        }
        true
    }

    fn has_brackets(&self) -> bool {
        self.pattern.angle_brackets && (self.is_negative || !self.pattern.fill_mode)
    }

    fn write_leading_sign(&mut self) {
        match self.pattern.anchored_sign {
            Some(Anchor::After) => return,
            Some(Anchor::Before) => self.out.push(self.sign()),
            None if self.has_brackets() => self.out.push(if self.is_negative { '<' } else { ' ' }),
            None => self.push_or_pad(self.is_negative.then_some('-')),
        }
        self.sign_pending = false;
    }

    fn write_trailing_sign(&mut self) {
        if self.has_brackets() && !self.sign_pending {
            self.out.push(if self.is_negative { '>' } else { ' ' });
        } else if self.pattern.anchored_sign == Some(Anchor::After) {
            self.out.push(self.sign());
        }
    }
}

pub(super) fn ordinal(number: &str) -> &'static str {
    let last = number.bytes().last().unwrap_or(b'0');
    let teen = number.len() > 1 && number.as_bytes()[number.len() - 2] == b'1';
    match (last, teen) {
        (b'1', false) => "st",
        (b'2', false) => "nd",
        (b'3', false) => "rd",
        _ => "th",
    }
}

/// The output of `EEEE` for NaN and the infinities.
fn scientific_overflow(pattern: &Pattern) -> String {
    format!(" {}.{}", "#".repeat(pattern.whole_digits), "#".repeat(pattern.fraction_digits + 4))
}

fn scientific_float(value: f64, pattern: &Pattern) -> String {
    if !value.is_finite() {
        return scientific_overflow(pattern);
    }
    // The exact value of a double has fewer digits than this, and `format!` takes no precision above 65,535.
    let places = pattern.fraction_digits.min(1000);
    let text = format!("{:.places$e}", value.abs());
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, zeros) =
        (if value.is_sign_negative() { '-' } else { ' ' }, "0".repeat(pattern.fraction_digits - places));
    format!("{sign}{mantissa}{zeros}e{:+03}", exponent.parse::<i32>().unwrap_or(0))
}

fn scientific(number: &Numeric, pattern: &Pattern) -> String {
    if !number.is_finite() {
        return scientific_overflow(pattern);
    }
    let ((digits, point), places) = (number.digits(), pattern.fraction_digits);
    let exponent = if digits.is_empty() { 0 } else { point - 1 };
    // A carry into one more digit stays there (10.0e+01), as in PostgreSQL.
    let mantissa = with_point(round_digits(&digits, places as i64 + 1), places);
    let sign = if number.signum() < 0 { '-' } else { ' ' };
    format!("{sign}{mantissa}e{exponent:+03}")
}

fn roman(number: i64, upper_case: bool) -> String {
    const NUMERALS: [(i64, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    let mut out = String::new();
    match number {
        mut rest @ 1..=3999 => {
            for (value, numeral) in NUMERALS {
                while rest >= value {
                    out.push_str(numeral);
                    rest -= value;
                }
            }
        }
        _ => out = "#".repeat(15),
    }
    if upper_case { out } else { out.to_ascii_lowercase() }
}

/// `to_number(text, pattern)`: the digits, sign and point found in the text, at the scale of the pattern.
pub(super) fn to_number(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let input = a[0].as_str().ok_or_else(|| mismatch("text", &a[0]))?;
    let pattern = Pattern::parse(a[1].as_str().ok_or_else(|| mismatch("text", &a[1]))?)?;
    let (whole_places, fraction_places) = (pattern.whole_digits, pattern.fraction_digits);
    let negative = input.contains('-') || (pattern.angle_brackets && input.contains('<'));
    let (mut whole, mut fraction, mut after_point) = (String::new(), String::new(), false);
    for c in input.chars() {
        match c {
            '0'..='9' if after_point && fraction.len() < fraction_places => fraction.push(c),
            '0'..='9' if !after_point && whole.len() < whole_places => whole.push(c),
            '.' if pattern.has_point => after_point = true,
            _ => {}
        }
    }
    if whole.is_empty() && fraction.is_empty() {
        return Err(Error::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type numeric: \"{input}\""),
        ));
    }
    let number = Numeric::parse(&format!("{whole}.{fraction}"))?;
    Ok(Value::Numeric(if negative { number.neg() } else { number }))
}
