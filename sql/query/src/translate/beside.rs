//! `FROM t, unnest(t.tags)`: a function in FROM that refers to the relations on its left expands their rows, as it would in a select list.
//!
//! As a subquery with a domain ([`super::dependent`]) each of its values would carry the whole array, to be joined by it.

use quorate_sql::plan::select::Source;

use super::*;

/// The inner join of `left` with `right`, which refers to it, as a tree without a join; `None` unless `right` is made of sets of values alone.
pub(super) fn beside(left: &Node, right: &Node) -> Option<Node> {
    let types = left.types();
    let kept = || types.iter().cloned().enumerate().map(|(place, ty)| (Expr::Column(place), ty));
    let moved = |expr: &Expr| {
        let mut expr = (!expr.has_subquery()).then(|| expr.clone())?;
        expr.rewrite(&mut |part| match *part {
            Expr::Column(place) => Some(Expr::Column(types.len() + place)),
            Expr::Outer { levels: 1, place } => Some(Expr::Column(place)),
            Expr::Outer { levels, place } => Some(Expr::Outer { levels: levels - 1, place }),
            _ => None,
        });
        Some(expr)
    };
    let all_moved = |exprs: &[(Expr, Type)]| -> Option<Vec<_>> {
        exprs.iter().map(|(expr, ty)| Some((moved(expr)?, ty.clone()))).collect()
    };
    Some(match right {
        Node::Filter { input, conditions } => Node::Filter {
            conditions: conditions.iter().map(moved).collect::<Option<_>>()?,
            input: Box::new(beside(left, input)?),
        },
        Node::Project { input, output } => {
            Node::Project { output: kept().chain(all_moved(output)?).collect(), input: Box::new(beside(left, input)?) }
        }
        Node::Expand { input, arrays } => {
            let output = kept().chain(constants_of(input)?).collect();
            let input = Box::new(Node::Project { input: Box::new(left.clone()), output });
            Node::Expand { input, arrays: all_moved(arrays)? }
        }
        _ => return None,
    })
}

/// The columns of what is just one row of constants.
fn constants_of(node: &Node) -> Option<impl Iterator<Item = (Expr, Type)>> {
    let Node::Rows(plan) = node else { return None };
    let is_plain = matches!(plan.source, Source::OneRow)
        && (plan.filter.is_none() && plan.grouping.is_none() && plan.limit.is_none() && plan.offset.is_none())
        && plan.output.iter().all(|expr| matches!(expr, Expr::Constant(_)));
    is_plain.then(|| plan.output.iter().cloned().zip(plan.columns.iter().map(|column| column.ty.clone())))
}
