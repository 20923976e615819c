//! The locale of the source database, and the options of `CREATE DATABASE` that come closest to it.

use crate::session::literal;

/// The default collation of a database that does not sort by bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Collation {
    /// A language tag.
    Icu(String),
    /// A locale of the operating system.
    System(String),
}

impl Collation {
    pub(crate) fn name(&self) -> &str {
        let (Collation::Icu(name) | Collation::System(name)) = self;
        name
    }
}

/// `None` leaves an option at the target's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Locale {
    pub(crate) ctype: Option<String>,
    pub(crate) collation: Option<Collation>,
    /// `STEMMERS 18`.
    pub(crate) has_newer_stemmers: bool,
}

impl Locale {
    /// The options of `CREATE DATABASE`, each after a space.
    pub(crate) fn options(&self) -> String {
        let ctype = self.ctype.as_ref().map(|name| format!(" LC_CTYPE {}", literal(name)));
        let collation = self.collation.as_ref().map(|collation| match collation {
            Collation::Icu(tag) => format!(" LOCALE_PROVIDER icu ICU_LOCALE {}", literal(tag)),
            Collation::System(name) => format!(" LC_COLLATE {}", literal(name)),
        });
        let stemmers = self.has_newer_stemmers.then(|| " STEMMERS 18".to_owned());
        ctype.into_iter().chain(collation).chain(stemmers).collect()
    }

    /// This locale, and then its substitutes from the best to the target's default.
    pub(crate) fn choices(&self) -> Vec<Locale> {
        let root = self.collation.as_ref().map(|_| Collation::Icu("und".to_owned()));
        let mut collations = vec![self.collation.clone(), root, None];
        collations.dedup();
        let with = |collation: Option<Collation>| {
            [self.ctype.clone(), None].map(|ctype| Locale { ctype, collation: collation.clone(), ..*self })
        };
        let mut choices = Vec::from_iter(collations.into_iter().flat_map(with));
        if self.has_newer_stemmers {
            choices.extend(Locale { has_newer_stemmers: false, ..self.clone() }.choices());
        }
        choices
    }

    /// The names of collations in PostgreSQL that sort like a new database with this locale, from the closest on.
    pub(crate) fn collations_in_postgres(&self) -> Vec<String> {
        let Some(collation) = &self.collation else { return vec!["C".to_owned()] };
        let tag = collation.name().split(['.', '@']).next().unwrap_or_default().replace('_', "-");
        let language = tag.split('-').next().unwrap_or_default();
        Vec::from([&tag, language, "und"].map(|tag| format!("{tag}-x-icu")))
    }

    /// The differences that users will notice in a database with the locale `chosen`.
    pub(crate) fn warnings(&self, chosen: &Locale) -> Vec<String> {
        let order = self.collation.as_ref().and_then(|own| {
            let difference = match &chosen.collation {
                None => {
                    "the new database sorts by bytes, so \"Z\" comes before \"a\". Add an ICU collation to the \
                    columns or queries whose order matters"
                }
                Some(other) if other != own => "the new database sorts in Unicode's default order",
                Some(Collation::System(_)) => {
                    "the new database by ICU's rules for that language. Texts that differ in \
                    punctuation or symbols may come in another order"
                }
                Some(Collation::Icu(_)) => return None,
            };
            Some(format!("the source sorts text by the collation {}, and {difference}.", own.name()))
        });
        let ctype = self.ctype.as_ref().filter(|_| chosen.ctype.is_none()).map(|name| {
            format!("LC_CTYPE {name} is not available, so upper, lower and ILIKE will follow Unicode's default rules.")
        });
        order.into_iter().chain(ctype).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_locale_is_checked_in_the_order_of_icu() {
        let locale = Locale { collation: Some(Collation::System("sv_SE.UTF-8".to_owned())), ..Locale::default() };
        assert_eq!(locale.collations_in_postgres(), ["sv-SE-x-icu", "sv-x-icu", "und-x-icu"]);
    }

    #[test]
    fn the_collation_falls_back_last_and_every_fallback_warns() {
        let own = Locale {
            ctype: Some("tr_TR.utf8".to_owned()),
            collation: Some(Collation::Icu("tr".to_owned())),
            has_newer_stemmers: false,
        };
        let choices = own.choices();
        assert_eq!(choices[0].options(), " LC_CTYPE 'tr_TR.utf8' LOCALE_PROVIDER icu ICU_LOCALE 'tr'");
        assert_eq!(choices[1].options(), " LOCALE_PROVIDER icu ICU_LOCALE 'tr'");
        assert_eq!(choices.last().unwrap().options(), "");
        assert_eq!(Vec::from_iter(choices.iter().map(|chosen| own.warnings(chosen).len())), [0, 1, 1, 2, 1, 2]);
        let newer = Locale { has_newer_stemmers: true, ..own }.choices();
        assert!(newer[..6].iter().all(|choice| choice.options().ends_with(" STEMMERS 18")));
        assert_eq!(newer[6..], choices);
    }
}
