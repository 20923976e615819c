//! How an index of each access method is stored: as a B-tree, as an inverted index, or not at all.
//!
//! The choice follows from the descriptor alone, so it is part of the on-disk format and must never change.

use super::{Index, IndexKey, OperatorClass, Role};
use crate::catalog::{Catalog, SearchPath};
use crate::error::{Error, SqlState};
use crate::key;
use crate::keywords::quote_ident;
use crate::parse::ddl::AccessMethod;
use crate::types::{Category, Extended, Type};

/// The terms that an inverted index extracts from one of its columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermKind {
    /// Each scalar with its path, and the top-level keys.
    Jsonb,
    /// Each scalar with its path.
    JsonbPaths,
    /// The keys and the pairs of an `hstore`.
    Pairs,
    /// The elements of an array.
    Elements,
    /// The lexemes of a `tsvector`.
    Lexemes,
    /// The trigrams of a text.
    Trigrams,
    /// The interval key of a range.
    Interval,
    /// The value itself.
    Scalar,
}

impl IndexKey {
    /// The name of its operator class without the options, unless it has the default class.
    pub fn class_name(&self) -> Option<&str> {
        self.class.as_deref()?.split(' ').next()
    }

    fn has_trigrams(&self) -> bool {
        matches!(self.class_name(), Some("gin_trgm_ops" | "gist_trgm_ops"))
    }

    /// Whether it has a built-in range type. Only those have interval keys.
    fn is_range(&self) -> bool {
        self.ty.extended().is_some() && self.ty.category() == Category::Range
    }

    /// Whether a B-tree can serve the operators that a BRIN, GiST or SP-GiST index on it is made for.
    fn has_useful_order(&self) -> bool {
        let is_network = matches!(self.ty.extended(), Some(Extended::Inet | Extended::Cidr));
        let is_extent = matches!(self.ty.category(), Category::Range | Category::Multirange | Category::Geometric);
        !is_network && !is_extent && self.ty.extended() != Some(Extended::TsQuery)
    }
}

impl Index {
    /// Whether a row has one entry per term, and not one in all. An index that stores nothing counts as inverted.
    pub fn is_inverted(&self) -> bool {
        match self.method.kind {
            _ if self.role == Role::Exclusion => false,
            AccessMethod::Btree | AccessMethod::Hash => false,
            // A release that gives the vector methods entries must record that in the descriptor.
            AccessMethod::Gin | AccessMethod::Hnsw | AccessMethod::IvfFlat => true,
            _ if self.has_interval_keys && matches!(&self.keys[..], [only] if only.is_range()) => false,
            AccessMethod::Brin | AccessMethod::Gist | AccessMethod::SpGist => {
                let needs_terms = |part: &IndexKey| {
                    part.has_trigrams()
                        || part.ty.element().is_some()
                        || matches!(part.ty.extended(), Some(Extended::TsVector | Extended::TsQuery | Extended::Hstore))
                        || !key::is_supported(&part.ty)
                };
                self.keys.iter().any(needs_terms) || !self.keys.first().is_some_and(IndexKey::has_useful_order)
            }
        }
    }

    /// The terms of a part of an inverted index; `None` if the part has no entries.
    pub fn term_kind(&self, part: &IndexKey) -> Option<TermKind> {
        match &part.ty {
            _ if self.method.kind.is_for_vectors() => None,
            Type::Text | Type::Varchar(_) if part.has_trigrams() => Some(TermKind::Trigrams),
            _ if part.has_trigrams() => None,
            Type::Extended(Extended::TsVector, _) => Some(TermKind::Lexemes),
            Type::Extended(Extended::Jsonb, _) if part.class_name() == Some("jsonb_path_ops") => {
                Some(TermKind::JsonbPaths)
            }
            Type::Extended(Extended::Jsonb, _) => Some(TermKind::Jsonb),
            Type::Extended(Extended::Hstore, _) => Some(TermKind::Pairs),
            Type::Array(_) => Some(TermKind::Elements),
            _ if self.has_interval_keys && part.is_range() => Some(TermKind::Interval),
            _ => (self.method.kind == AccessMethod::Gin || part.has_useful_order()).then_some(TermKind::Scalar),
        }
    }

    /// Whether interval keys would serve its definition.
    pub fn suits_interval_keys(&self) -> bool {
        // Long numbers may all have one position. A constraint on one range can check its neighbours in value order.
        let mut compared = self.keys.iter().zip(&self.exclusion).filter(|(_, operator)| operator.symbol != "=");
        if let (Some((only, _)), None) = (compared.next(), compared.next())
            && only.ty.extended() == Some(Extended::NumRange)
        {
            return false;
        }
        matches!(self.method.kind, AccessMethod::Brin | AccessMethod::Gist | AccessMethod::SpGist)
            && self.keys.iter().any(IndexKey::is_range)
    }

    /// The part of a B-tree that is in the order of its interval keys, and not in that of its values. It is the first
    /// range; in an exclusion constraint, the first key after those with `=`, if that is a range with `&&`.
    pub fn interval_part(&self) -> Option<usize> {
        if !self.has_interval_keys || self.is_inverted() {
            return None;
        }
        if self.role != Role::Exclusion {
            return self.keys.iter().position(IndexKey::is_range);
        }
        let at = self.exclusion.iter().position(|operator| operator.symbol != "=")?;
        (self.exclusion[at].symbol == "&&" && self.keys[at].is_range()).then_some(at)
    }

    /// Whether it is only a definition, without entries.
    pub fn stores_nothing(&self) -> bool {
        self.is_inverted() && self.keys.iter().all(|part| self.term_kind(part).is_none())
    }

    /// The operator class of a part; `None` for a btree index.
    pub fn operator_class(&self, part: &IndexKey) -> Option<OperatorClass> {
        let method = Some(self.method.kind).filter(|method| *method != AccessMethod::Btree)?;
        OperatorClass::of_key(method, part)
    }
}

impl Catalog {
    /// A copy of an index for printing: the classes of extensions outside the search path have their schema.
    pub fn with_visible_classes(&self, index: &Index, path: &SearchPath<'_>) -> Index {
        let qualified = |part: &IndexKey| {
            let (class, extension) = (part.class.as_ref()?, self.extension(index.operator_class(part)?.extension?)?);
            let is_visible = path.effective(self, true).iter().any(|schema| schema == extension.schema_name());
            (!is_visible).then(|| format!("{}.{class}", quote_ident(extension.schema_name())))
        };
        let shown =
            |part: &IndexKey| IndexKey { class: qualified(part).or_else(|| part.class.clone()), ..part.clone() };
        Index { keys: index.keys.iter().map(shown).collect(), ..index.clone() }
    }

    /// Checks the class of a part of an index that is not a btree, and returns the text to store: none for the default.
    ///
    /// # Errors
    /// 42704, 42804.
    pub fn stored_operator_class(&self, method: AccessMethod, part: &IndexKey) -> Result<Option<String>, Error> {
        let (method_name, ty) = (method.name(), part.ty.plain_name());
        let default = OperatorClass::defaults(method, &part.ty).next();
        let (class, missing) = match part.class_name() {
            Some(name) => (
                OperatorClass::named(method, name),
                format!("operator class \"{name}\" does not exist for access method \"{method_name}\""),
            ),
            None => {
                (default, format!("data type {ty} has no default operator class for access method \"{method_name}\""))
            }
        };
        let missing = Error::new(SqlState::UNDEFINED_OBJECT, missing);
        let Some(class) = class else {
            return Err(missing.with_hint("Name an operator class for this type, or use another index method."));
        };
        if let Some(extension) = class.extension.filter(|name| self.extension(name).is_none()) {
            return Err(missing.with_hint(format!("Run CREATE EXTENSION {extension} first.")));
        }
        if !class.accepts(&part.ty) {
            let message = format!("operator class \"{}\" does not accept data type {ty}", class.name);
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        Ok(part.class.clone().filter(|written| Some(class) != default || written != class.name))
    }
}
