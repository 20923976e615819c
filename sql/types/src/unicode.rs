//! Character classes and case mappings of Unicode 17, whatever tables the compiler has.
//!
//! Index entries and `citext` keys contain their results, and instances of two releases must agree on them. So code
//! whose results can be stored uses these functions instead of the methods of `char` and `str`. They hide the
//! characters that later versions have added. Adopting those needs a [correction](crate::corrections).

/// The version of Unicode that these functions follow.
pub const VERSION: &str = "17.0";

/// The ranges of the later characters that the standard library gives a class, a case or a role in case mapping.
#[rustfmt::skip]
const LATER: &[(u32, u32)] = &[
    (0x558, 0x558), (0x58B, 0x58C), (0x5C8, 0x5C9), (0xB53, 0xB54), (0x1ADE, 0x1ADF), (0x1AEC, 0x1AF0),
    (0x208F, 0x208F), (0x209D, 0x209F), (0xA7DD, 0xA7DD), (0xA7E2, 0xA7E2), (0xAB6C, 0xAB6D), (0x107BB, 0x107BF),
    (0x10EC9, 0x10ECF), (0x10ED9, 0x10EEE), (0x10EF0, 0x10EF9), (0x11B0A, 0x11B0A), (0x11DF0, 0x11DF1),
    (0x1246F, 0x1246F), (0x12475, 0x1247F), (0x12550, 0x12686), (0x18CD6, 0x18CDA), (0x18D1F, 0x18D20),
    (0x18E00, 0x19191), (0x191A0, 0x191D2), (0x1B123, 0x1B128), (0x1B168, 0x1B168), (0x1D127, 0x1D128),
    (0x1D25B, 0x1D25C), (0x1D6A6, 0x1D6A6), (0x1DF1F, 0x1DF24), (0x1DF2B, 0x1DF81), (0x1DF90, 0x1DF96),
    (0x1DFCD, 0x1DFFF), (0x2B81E, 0x2B81E), (0x3D000, 0x3FC3F),
];

fn is_known(c: char) -> bool {
    let code = u32::from(c);
    c.is_ascii() || LATER.get(LATER.partition_point(|(_, last)| *last < code)).is_none_or(|(first, _)| code < *first)
}

/// As [`char::is_alphabetic`].
pub fn is_alphabetic(c: char) -> bool {
    c.is_alphabetic() && is_known(c)
}

/// As [`char::is_numeric`].
pub fn is_numeric(c: char) -> bool {
    c.is_numeric() && is_known(c)
}

/// As [`char::is_alphanumeric`].
pub fn is_alphanumeric(c: char) -> bool {
    c.is_alphanumeric() && is_known(c)
}

/// As [`char::is_lowercase`].
pub fn is_lowercase(c: char) -> bool {
    c.is_lowercase() && is_known(c)
}

/// As [`char::is_uppercase`].
pub fn is_uppercase(c: char) -> bool {
    c.is_uppercase() && is_known(c)
}

/// An old letter may have got a partner among the later characters.
fn known_mapping(c: char, mapping: impl Iterator<Item = char> + Clone) -> impl Iterator<Item = char> {
    let applies = c.is_ascii() || (is_known(c) && mapping.clone().all(is_known));
    mapping.take_while(move |_| applies).chain((!applies).then_some(c))
}

/// As [`char::to_lowercase`].
pub fn lowercase(c: char) -> impl Iterator<Item = char> {
    known_mapping(c, c.to_lowercase())
}

/// As [`char::to_uppercase`].
pub fn uppercase(c: char) -> impl Iterator<Item = char> {
    known_mapping(c, c.to_uppercase())
}

/// As [`str::to_lowercase`].
pub fn lowercase_text(mut text: &str) -> String {
    // The case of `Σ` depends on its word, which an unassigned character ends.
    let mut lower = String::new();
    while let Some((at, later)) = text.char_indices().find(|(_, c)| !is_known(*c)) {
        lower += &text[..at].to_lowercase();
        lower.push(later);
        text = &text[at + later.len_utf8()..];
    }
    if lower.is_empty() { text.to_lowercase() } else { lower + &text.to_lowercase() }
}

/// As [`str::to_uppercase`].
pub fn uppercase_text(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_uppercase() } else { text.chars().flat_map(uppercase).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected hash is that of the standard library of Rust 1.95. If a new compiler changes the result, add the
    /// characters of its Unicode version to `LATER`.
    #[test]
    fn every_character_has_the_results_of_unicode_17() {
        let results = ('\0'..=char::MAX).flat_map(|c| {
            let flags =
                [is_alphabetic, is_numeric, is_alphanumeric, is_lowercase, is_uppercase].map(|is| u8::from(is(c)));
            let mut text = format!("{flags:?}");
            text.extend(lowercase(c).chain(uppercase(c)));
            text += &uppercase_text(&format!("a{c}"));
            text += &lowercase_text(&format!("A{c}Σ"));
            text += &lowercase_text(&format!("AΣ{c}a"));
            text.into_bytes()
        });
        let fnv =
            results.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        assert_eq!(fnv, 0x0e00_b252_9ba6_a8ce);
    }
}
