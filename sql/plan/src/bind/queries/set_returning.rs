//! The stages that expand the set-returning functions of a select list or of GROUP BY.
//!
//! As in PostgreSQL, the calls of one nesting depth advance together, the innermost first, and those of grouping keys
//! run before the grouping. Until its stage is built, the result of a call is an [`Expr::Element`].

use std::collections::BTreeMap;

use crate::logical::expression::Expr;
use crate::logical::relational::Node;
use crate::types::Type;

/// The array and the element type of each call, by the number of its element. A call reads only lower numbers.
pub(crate) type SrfCalls = BTreeMap<usize, (Expr, Type)>;

/// The numbers of the calls that `expr` reads directly.
pub(super) fn elements_in(expr: &Expr) -> Vec<usize> {
    let mut numbers = Vec::new();
    expr.walk(&mut |part| {
        if let Expr::Element(number) = part {
            numbers.push(*number);
        }
    });
    numbers
}

/// The calls among `all` that `exprs` read at any depth. `adapt` may first change the arguments of each.
pub(super) fn calls_read_by<'e>(
    exprs: impl IntoIterator<Item = &'e Expr>,
    all: &[(Expr, Type)],
    mut adapt: impl FnMut(&mut Expr),
) -> SrfCalls {
    let (mut calls, mut pending) = (SrfCalls::new(), Vec::from_iter(exprs.into_iter().flat_map(elements_in)));
    while let Some(number) = pending.pop() {
        calls.entry(number).or_insert_with(|| {
            let (mut array, element) = all[number].clone();
            adapt(&mut array);
            pending.extend(elements_in(&array));
            (array, element)
        });
    }
    calls
}

/// Expands the rows of `node` by `calls`, and makes `readers` refer to the new columns.
pub(super) fn project_sets(mut node: Node, mut calls: SrfCalls, readers: &mut [Expr]) -> Node {
    while !calls.is_empty() {
        let (innermost, rest): (SrfCalls, SrfCalls) =
            calls.into_iter().partition(|(_, (array, _))| elements_in(array).is_empty());
        assert!(!innermost.is_empty(), "the calls that a call reads are among the calls");
        calls = rest;
        let ordinals: BTreeMap<usize, usize> = innermost.keys().copied().zip(node.types().len()..).collect();
        for reader in readers.iter_mut().chain(calls.values_mut().map(|(array, _)| array)) {
            reader.rewrite(&mut |part| match part {
                Expr::Element(number) => ordinals.get(number).copied().map(Expr::Column),
                _ => None,
            });
        }
        node = Node::ProjectSet { input: Box::new(node), arrays: innermost.into_values().collect() };
    }
    node
}
