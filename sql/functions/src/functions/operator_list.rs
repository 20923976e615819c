//! The operators of the registry as `pg_operator` and `regoperator` show them.
//!
//! The registry declares only `=` for each pair of comparable types. The list has all six comparisons.

use super::{Declared, Procedure};
use crate::catalog::{Catalog, Extension, oids};

/// Each comparison with its commutator and its negator, in the order of the B-tree strategy numbers.
const COMPARISONS: [(&str, &str, &str); 6] =
    [("<", ">", ">="), ("<=", ">=", ">"), ("=", "=", "<>"), (">=", "<=", "<"), (">", "<", "<="), ("<>", "<>", "=")];

/// A built-in operator.
#[derive(Clone, Copy, Debug)]
pub struct ListedOperator {
    /// Its symbol.
    pub name: &'static str,
    /// The OID of the left operand's type; 0 for a prefix operator.
    pub left: u32,
    /// The OID of the right operand's type.
    pub right: u32,
    /// The OID of the result's type.
    pub result: u32,
    /// The extension that provides it.
    pub extension: Option<&'static str>,
}

impl ListedOperator {
    /// The operators that one declaration provides.
    pub(super) fn all_of(procedure: &Procedure) -> Vec<ListedOperator> {
        match procedure.name {
            "=" => COMPARISONS.map(|(name, ..)| ListedOperator::new(name, procedure)).into(),
            name => vec![ListedOperator::new(name, procedure)],
        }
    }

    fn new(name: &'static str, procedure: &Procedure) -> ListedOperator {
        let mut operands = procedure.parameters.iter().rev().map(|parameter| parameter.ty.oid());
        let of_operand = procedure.parameters.iter().find_map(|parameter| match &parameter.ty {
            Declared::Exact(ty) => Extension::of_type(ty),
            Declared::Pseudo(_) => None,
        });
        let (right, left) = (operands.next().unwrap_or(0), operands.next().unwrap_or(0));
        let extension = procedure.extension().or(of_operand);
        ListedOperator { name, left, right, result: procedure.result.oid(), extension }
    }

    /// Its OID, which depends only on its symbol and operand types.
    pub fn oid(&self) -> u32 {
        oids::function(&[self.name.as_bytes(), &self.left.to_be_bytes(), &self.right.to_be_bytes()].concat())
    }

    /// Whether it exists in a database.
    pub fn is_installed(&self, catalog: &Catalog) -> bool {
        self.extension.is_none_or(|name| catalog.extension(name).is_some())
    }

    /// The OIDs of the commutator and the negator of a comparison.
    pub fn commutator_and_negator(&self) -> Option<(u32, u32)> {
        let (_, commutator, negator) = COMPARISONS.into_iter().find(|(name, ..)| *name == self.name)?;
        let commutator = ListedOperator { name: commutator, left: self.right, right: self.left, ..*self };
        Some((commutator.oid(), ListedOperator { name: negator, ..*self }.oid()))
    }

    /// Its strategy number in a B-tree operator family.
    pub fn btree_strategy(&self) -> Option<i16> {
        (1..=5).zip(COMPARISONS).find_map(|(strategy, (name, ..))| (name == self.name).then_some(strategy))
    }
}
