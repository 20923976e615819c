//! The patterns of `to_char` and `to_number` for numbers: their parts, and the combinations that are refused.

use crate::error::Error;
use crate::functions::time_format::take_text;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Part {
    /// `9`
    Digit,
    /// `0`
    Zero,
    /// `.` and `D`
    Point,
    /// `,` and `G`
    Group,
    /// `MI`: a minus or a blank
    Minus,
    /// `PL`: a plus or a blank
    Plus,
    /// `SG`: a plus or a minus
    Sign,
    /// `RN`
    Roman,
    /// `TH` or `th`
    Ordinal { upper_case: bool },
    /// Text that is copied.
    Literal(String),
}

/// Where `S` puts the sign: next to the first digit or the last.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Anchor {
    Before,
    After,
}

#[derive(Default)]
pub(super) struct Pattern {
    pub parts: Vec<Part>,
    /// Digits before the point.
    pub whole_digits: usize,
    /// Digits after the point.
    pub fraction_digits: usize,
    /// Digits after `V`; `None` without one.
    pub shift: Option<usize>,
    pub has_point: bool,
    /// The position, from 0, of the first `0` before the point.
    pub first_zero: Option<usize>,
    /// The number of digits up to and including the last `0`.
    pub zeros_end: usize,
    /// `FM`: no padding.
    pub fill_mode: bool,
    /// `S`
    pub anchored_sign: Option<Anchor>,
    /// `MI` or `SG`
    pub has_minus: bool,
    /// `PL` or `SG`
    has_plus: bool,
    /// `PR`
    pub angle_brackets: bool,
    /// `EEEE`
    pub scientific: bool,
    /// `RN` (true) or `rn` (false)
    pub roman_upper_case: Option<bool>,
    /// The number of digits before `S`.
    digits_before_sign: usize,
}

/// The keywords, each listed before its own prefixes. They are written all in upper case or all in lower case.
const KEYWORDS: &[&str] =
    &[",", ".", "0", "9", "B", "C", "D", "EEEE", "FM", "G", "L", "MI", "PL", "PR", "RN", "SG", "SP", "S", "TH", "V"];

fn refuse_if(is_refused: bool, message: &str) -> Result<(), Error> {
    if is_refused { Err(Error::syntax(message.to_owned())) } else { Ok(()) }
}

impl Pattern {
    pub(super) fn parse(text: &str) -> Result<Pattern, Error> {
        let (mut pattern, mut rest) = (Pattern::default(), text);
        while !rest.is_empty() {
            let found = KEYWORDS.iter().find_map(|&keyword| {
                let head = rest.get(..keyword.len()).filter(|head| head.eq_ignore_ascii_case(keyword))?;
                (head == keyword || head == keyword.to_ascii_lowercase()).then_some((keyword, head == keyword))
            });
            match found {
                Some((keyword, upper_case)) => {
                    pattern.add(keyword, upper_case)?;
                    rest = &rest[keyword.len()..];
                }
                None => pattern.push_text(&take_text(&mut rest)),
            }
        }
        if pattern.anchored_sign == Some(Anchor::Before) && pattern.digits_before_sign == pattern.all_whole_digits() {
            pattern.anchored_sign = Some(Anchor::After);
        }
        Ok(pattern)
    }

    /// Digits before the point, including those after `V`.
    pub(super) fn all_whole_digits(&self) -> usize {
        self.whole_digits + self.shift.unwrap_or(0)
    }

    fn push_text(&mut self, text: &str) {
        match self.parts.last_mut() {
            Some(Part::Literal(before)) => before.push_str(text),
            _ => self.parts.push(Part::Literal(text.to_owned())),
        }
    }

    fn add(&mut self, keyword: &str, upper_case: bool) -> Result<(), Error> {
        const V_AND_POINT: &str = "cannot use \"V\" and decimal point together";
        refuse_if(self.scientific && keyword == "EEEE", "cannot use \"EEEE\" twice")?;
        refuse_if(self.scientific, "\"EEEE\" must be the last pattern used")?;
        let has_sign = self.anchored_sign.is_some();
        let has_other_sign = self.has_minus || self.has_plus;
        match keyword {
            "9" | "0" if self.angle_brackets => {
                return Err(Error::syntax(format!("\"{keyword}\" must be ahead of \"PR\"")));
            }
            "9" => {
                match &mut self.shift {
                    Some(shift) => *shift += 1,
                    None if self.has_point => self.fraction_digits += 1,
                    None => self.whole_digits += 1,
                }
                self.parts.push(Part::Digit);
            }
            "0" => {
                if self.has_point {
                    self.fraction_digits += 1;
                } else {
                    self.first_zero.get_or_insert(self.whole_digits);
                    self.whole_digits += 1;
                }
                self.zeros_end = self.whole_digits + self.fraction_digits;
                self.parts.push(Part::Zero);
            }
            "." | "D" => {
                refuse_if(self.has_point, "multiple decimal points")?;
                refuse_if(self.shift.is_some(), V_AND_POINT)?;
                self.has_point = true;
                self.parts.push(Part::Point);
            }
            "V" => {
                refuse_if(self.has_point, V_AND_POINT)?;
                self.shift.get_or_insert(0);
            }
            "S" => {
                refuse_if(has_sign, "cannot use \"S\" twice")?;
                let message = "cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together";
                refuse_if(has_other_sign || self.angle_brackets, message)?;
                self.anchored_sign = Some(if self.has_point { Anchor::After } else { Anchor::Before });
                self.digits_before_sign = self.whole_digits;
            }
            "MI" | "PL" | "SG" => {
                refuse_if(has_sign, &format!("cannot use \"S\" and \"{keyword}\" together"))?;
                self.has_minus |= keyword != "PL";
                self.has_plus |= keyword != "MI";
                self.parts.push(match keyword {
                    "MI" => Part::Minus,
                    "PL" => Part::Plus,
                    _ => Part::Sign,
                });
            }
            "PR" => {
                refuse_if(has_sign || has_other_sign, "cannot use \"PR\" and \"S\"/\"PL\"/\"MI\"/\"SG\" together")?;
                self.angle_brackets = true;
            }
            "EEEE" => {
                let has_other = self.fill_mode || self.angle_brackets || self.roman_upper_case.is_some();
                if has_other || has_sign || has_other_sign || self.shift.is_some() {
                    return Err(Error::syntax("\"EEEE\" is incompatible with other formats")
                        .with_detail("\"EEEE\" may only be used together with digit and decimal point patterns."));
                }
                self.scientific = true;
            }
            "RN" => {
                self.roman_upper_case = Some(upper_case);
                self.parts.push(Part::Roman);
            }
            "," | "G" => self.parts.push(Part::Group),
            "TH" => self.parts.push(Part::Ordinal { upper_case }),
            // The C locale has no currency symbol.
            "L" => self.push_text(" "),
            "FM" => self.fill_mode = true,
            // PostgreSQL accepts `B`, `C` and `SP`, and writes nothing for them.
            _ => {}
        }
        Ok(())
    }

    /// Whether a positive number has no place for a sign before its first digit.
    pub(super) fn omits_plus(&self) -> bool {
        self.fill_mode && self.anchored_sign.is_none() && !self.has_plus
    }
}
