//! Patterns of names that an ordered map can be searched for without visiting all its entries.

use rpds::RedBlackTreeMapSync;

/// A map by schema id, name and a number.
type NameMap<V> = RedBlackTreeMapSync<(u32, String, u32), V>;

/// A name, or the beginning of names, in which single characters may be unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamePattern {
    /// `None` matches any one character.
    chars: Vec<Option<char>>,
    /// Anything may follow.
    is_prefix: bool,
}

impl NamePattern {
    /// Matches only `name`.
    pub fn exact(name: &str) -> NamePattern {
        NamePattern { chars: name.chars().map(Some).collect(), is_prefix: false }
    }

    /// Matches at least the names that a LIKE pattern matches; `None` if its beginning restricts nothing.
    pub fn of_like(pattern: &str) -> Option<NamePattern> {
        let (mut rest, mut chars) = (pattern.chars(), Vec::new());
        while let Some(next) = rest.next() {
            chars.push(match next {
                '%' => return NamePattern::prefix(chars),
                '_' => None,
                '\\' => Some(rest.next()?),
                other => Some(other),
            });
        }
        Some(NamePattern { chars, is_prefix: false })
    }

    /// Matches the names that a regular expression matches, if that is `^text` or `^(text)$`. The text may contain `.`
    /// and end with `.*` or `$`.
    pub fn of_regex(pattern: &str) -> Option<NamePattern> {
        let body = pattern.strip_prefix('^')?;
        let group = body.strip_prefix('(').and_then(|body| body.strip_suffix(")$"));
        let (mut rest, mut chars) = (group.unwrap_or(body).chars(), Vec::new());
        loop {
            match rest.as_str() {
                "" if group.is_none() => return NamePattern::prefix(chars),
                ".*" | ".*$" => return NamePattern::prefix(chars),
                "" | "$" => return Some(NamePattern { chars, is_prefix: false }),
                _ => {}
            }
            chars.push(match rest.next()? {
                '.' => None,
                '\\' => Some(rest.next().filter(char::is_ascii_punctuation)?),
                other if "^$*+?|()[]{}".contains(other) => return None,
                other => Some(other),
            });
        }
    }

    fn prefix(chars: Vec<Option<char>>) -> Option<NamePattern> {
        chars.iter().any(Option::is_some).then_some(NamePattern { chars, is_prefix: true })
    }

    /// Whether it matches names of any length.
    pub fn is_prefix(&self) -> bool {
        self.is_prefix
    }

    /// The name, if it matches only one.
    pub fn as_exact(&self) -> Option<String> {
        if self.is_prefix { None } else { self.chars.iter().copied().collect() }
    }

    /// Whether it matches `name`.
    pub fn matches(&self, name: &str) -> bool {
        let mut rest = name.chars();
        self.chars.iter().all(|wanted| rest.next().is_some_and(|found| wanted.is_none_or(|wanted| wanted == found)))
            && (self.is_prefix || rest.next().is_none())
    }

    /// The numbers and values of the entries with a matching name, in all schemas. It seeks once for each schema, and
    /// at an unknown character once for each character that occurs there.
    pub(crate) fn search<V: Copy>(&self, map: &NameMap<V>) -> Vec<(u32, V)> {
        let schema_from = |id: u32| map.range((id, String::new(), 0)..).next().map(|((schema, ..), _)| *schema);
        let schemas = std::iter::successors(schema_from(0), |id| schema_from(id.checked_add(1)?));
        let mut pending: Vec<_> = schemas.map(|schema| (schema, String::new(), &self.chars[..])).collect();
        let mut found = Vec::new();
        while let Some((schema, mut prefix, mut rest)) = pending.pop() {
            while let [Some(next), after @ ..] = rest {
                prefix.push(*next);
                rest = after;
            }
            let from = |start: String| {
                let entries = map.range((schema, start, 0)..);
                entries.take_while(|((own, name, _), _)| *own == schema && name.starts_with(&prefix))
            };
            let [_, after @ ..] = rest else {
                let entries = from(prefix.clone()).take_while(|((_, name, _), _)| self.is_prefix || *name == prefix);
                found.extend(entries.map(|((.., number), value)| (*number, *value)));
                continue;
            };
            let char_from = |least: char| from(format!("{prefix}{least}")).next()?.0.1[prefix.len()..].chars().next();
            let occurring = std::iter::successors(char_from('\0'), |last| char_from((*last..=char::MAX).nth(1)?));
            pending.extend(occurring.map(|next| (schema, format!("{prefix}{next}"), after)));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_search_finds_exactly_the_matching_names() {
        let mut rng = StdRng::seed_from_u64(6);
        let mut word = |letters: &[char]| -> String {
            (0..rng.random_range(0..5)).map(|_| letters[rng.random_range(0..letters.len())]).collect()
        };
        let names = (0..300).map(|number| ((number % 3 * 7, word(&['a', 'b', '_', 'é', char::MAX]), number), ()));
        let map: NameMap<()> = names.collect();
        for _ in 0..500 {
            let Some(pattern) = NamePattern::of_like(&word(&['a', 'é', '_', '%', '\\'])) else { continue };
            let mut found: Vec<u32> = pattern.search(&map).into_iter().map(|(number, ())| number).collect();
            let mut expected: Vec<u32> = map.keys().filter(|key| pattern.matches(&key.1)).map(|key| key.2).collect();
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected, "{pattern:?}");
        }
    }
}
