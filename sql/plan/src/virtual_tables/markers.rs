//! Markers that carry the distribution of a table or an index through `pg_dump`.
//!
//! PostgreSQL accepts no unknown clause or storage parameter, but it accepts any comment. `pg_description` therefore
//! shows a marker as the last line of the comment, and COMMENT applies it and stores only the rest. A marker is matched
//! against the table's columns, and never parsed as SQL.

use crate::catalog::definition::column_list;
use crate::catalog::{Distribution, HOME_SLOT, IndexPlacement, Part, Role, SLOTS, Table};
use crate::keywords::quote_ident;

const START: &str = "[quorate: ";
const HASH: &str = "DISTRIBUTE BY HASH (";
const HOME: &str = "DISTRIBUTE BY HOME (";
const LEADING: &str = "HASH OF LEADING COLUMNS (";

/// A property that PostgreSQL's syntax cannot express.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Marker {
    /// DUPLICATE.
    Duplicate,
    /// DISTRIBUTE BY HASH or BY REFERENCE, with the positions of the hashed columns.
    Hash(Vec<usize>),
    /// DISTRIBUTE BY HOME, with the slot.
    Home(u16),
    /// A GLOBAL index.
    Global,
    /// ALTER INDEX … DISTRIBUTE BY HASH, with the number of leading columns.
    Leading(usize),
    /// The default. It follows a user's comment whose last line would otherwise be read as a marker.
    Default,
}

impl Marker {
    /// The marker of a table or of one of its indexes; `None` for the default.
    pub fn of(table: &Table, part: Part) -> Option<Marker> {
        match (part, &table.distribution) {
            (Part::Whole, distribution) if table.home.is_some() => {
                // DISTRIBUTE BY REFERENCE pins too, but its table has only followed its parent.
                let is_chosen = table.is_pinned
                    && !matches!(distribution, Distribution::Hash(columns) if *columns != table.declared_key());
                table.home.filter(|slot| is_chosen || *slot != HOME_SLOT).map(Marker::Home)
            }
            (Part::Whole, Distribution::Duplicate) => Some(Marker::Duplicate),
            (Part::Whole, Distribution::Hash(columns))
                if (table.is_pinned && table.view.is_none()) || *columns != table.declared_key() =>
            {
                Some(Marker::Hash(columns.clone()))
            }
            (Part::Index(id), _) => table.index(id).and_then(|index| match index.placement {
                Some(IndexPlacement::Hash(parts)) => Some(Marker::Leading(parts)),
                Some(IndexPlacement::Home(slot)) => Some(Marker::Home(slot)),
                None => (index.global && matches!(index.role, Role::Plain | Role::Unique)).then_some(Marker::Global),
            }),
            _ => None,
        }
    }

    /// The marker that `pg_description` shows after the stored comment.
    pub(super) fn shown(table: &Table, part: Part) -> Option<Marker> {
        Marker::of(table, part).or_else(|| {
            let comment = table.comments.get(&part)?;
            // Without a primary key, a restore leaves such a comment as it is.
            let is_inert = part == Part::Whole && table.primary_key.is_none() && awaits_key(table, comment);
            split_marker(table, comment).filter(|_| !is_inert).map(|_| Marker::Default)
        })
    }

    /// A comment with this marker as its last line.
    pub(super) fn append_to(&self, comment: Option<&str>, table: &Table) -> String {
        let words = match self {
            Marker::Duplicate => "DUPLICATE".to_owned(),
            Marker::Home(slot) => format!("{HOME}{slot})"),
            Marker::Global => "GLOBAL".to_owned(),
            Marker::Leading(parts) => format!("{LEADING}{parts})"),
            Marker::Default => "DEFAULT".to_owned(),
            Marker::Hash(columns) => {
                let ids = Vec::from_iter(columns.iter().map(|position| table.columns[*position].id));
                format!("{HASH}{})", column_list(table, &ids))
            }
        };
        comment.map_or_else(|| format!("{START}{words}]"), |comment| format!("{comment}\n{START}{words}]"))
    }
}

/// The positions of the distinct columns in `a, "B")`.
fn columns(table: &Table, mut list: &str) -> Option<Vec<usize>> {
    let mut found = Vec::new();
    while !list.is_empty() {
        let (position, rest) = table.columns.iter().enumerate().find_map(|(position, column)| {
            let rest = list.strip_prefix(&quote_ident(&column.name))?;
            Some((position, if rest == ")" { "" } else { rest.strip_prefix(", ").filter(|rest| !rest.is_empty())? }))
        })?;
        found.push(Some(position).filter(|position| !found.contains(position))?);
        list = rest;
    }
    Some(found).filter(|found| !found.is_empty())
}

/// The number in `7)`, if it is below the number of slots and it is written as a dump writes it.
fn slot(text: &str) -> Option<u16> {
    let digits = text.strip_suffix(')')?;
    digits.parse().ok().filter(|slot: &u16| *slot < SLOTS && slot.to_string() == digits)
}

/// Whether a comment ends with a hash marker, followed by any number of DEFAULT markers. Its last marker is applied
/// when the table gets its primary key.
pub fn awaits_key(table: &Table, mut comment: &str) -> bool {
    loop {
        match split_marker(table, comment) {
            Some((Some(rest), Marker::Default)) => comment = rest,
            other => return matches!(other, Some((_, Marker::Hash(_)))),
        }
    }
}

/// Splits a comment on a table or one of its indexes into the user's text and a valid marker, if it ends with one.
pub fn split_marker<'a>(table: &Table, comment: &'a str) -> Option<(Option<&'a str>, Marker)> {
    let (text, words) = comment.strip_suffix(']')?.rsplit_once(START)?;
    let text = if text.is_empty() { None } else { Some(text.strip_suffix('\n')?) };
    let marker = match words {
        "DUPLICATE" => Marker::Duplicate,
        "GLOBAL" => Marker::Global,
        _ if words.starts_with(LEADING) => Marker::Leading(slot(&words[LEADING.len()..])?.into()),
        "DEFAULT" if text.is_some() => Marker::Default,
        _ => match words.strip_prefix(HOME) {
            Some(rest) => Marker::Home(slot(rest)?),
            None => Marker::Hash(columns(table, words.strip_prefix(HASH)?)?),
        },
    };
    Some((text, marker))
}
