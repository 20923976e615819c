//! The nodes of a tree that the batch executor runs.
//!
//! That executor rewrites the tree, so only its root and its leaves are measured, and the estimates of the operators
//! between them are those of their inputs.

use super::deeper;
use super::describe::{Described, Describer, Field, name_at, output, row_width, sort, unnamed};
use super::node::PlanNode;
use super::operators::{recursive_union, set_operation, work_table};
use crate::plan::estimate::Estimate;
use crate::plan::expression::Expr;
use crate::plan::relational::{JoinKind, Node};

impl Describer<'_> {
    pub(super) fn batch_tree(&mut self, tree: &Node) -> Described {
        let (mut node, row) = match tree {
            Node::Rows(plan) => return self.select(plan),
            Node::Project { input, output: columns } => {
                let (mut node, row) = deeper(|| self.batch_tree(input));
                let row = self.project(columns.iter().map(|(expr, ty)| (expr, ty)), &row);
                if self.verbose {
                    output(&mut node, &row);
                }
                self.adopt(&mut node);
                return (node, row);
            }
            _ => deeper(|| self.batch_operator(tree)),
        };
        let inputs = || node.children.iter().map(|child| child.node.estimate);
        let is_one_row = matches!(tree, Node::Group { keys, .. } if keys.is_empty());
        node.estimate = Estimate {
            rows: if is_one_row { 1.0 } else { inputs().map(|input| input.rows).fold(0.0, f64::max) },
            startup: inputs().map(|input| input.startup).sum(),
            total: inputs().map(|input| input.total).sum(),
        };
        (node.is_batch, node.width) = (true, row_width(&row));
        self.adopt(&mut node);
        (node, row)
    }

    /// The tree of a subquery or of LATERAL, which sees `row` as its outer row.
    pub(super) fn batch_subquery(&mut self, tree: &Node, row: &[Field]) -> Described {
        self.outer.push(row.to_vec());
        let described = self.batch_tree(tree);
        self.outer.pop();
        described
    }

    fn batch_operator(&mut self, tree: &Node) -> Described {
        match tree {
            Node::Rows(_) | Node::Project { .. } => self.batch_tree(tree),
            Node::With { input, .. } => self.batch_tree(input),
            Node::Filter { input, conditions } => {
                let (input, row) = self.batch_tree(input);
                let mut node = PlanNode::new("Result", "Filter rows").over([input]);
                node.detail("Filter", self.conjunction(conditions, &row));
                (node, row)
            }
            Node::Join { left, right, kind, on } => {
                let (left, right) = (self.batch_tree(left), self.batch_tree(right));
                self.batch_join(left, right, *kind, on, false)
            }
            Node::Lateral { left, right, kind, on } => {
                let left = self.batch_tree(left);
                let right = self.batch_subquery(right, &left.1);
                self.batch_join(left, right, *kind, on, true)
            }
            Node::Expand { input, arrays } => {
                let input = self.batch_tree(input);
                self.expand(input, arrays.iter().map(|(array, _)| array))
            }
            Node::Group { input, keys, sets, aggregates, groupings } => {
                let (input, keys) = (self.batch_tree(input), Vec::from_iter(keys.iter().map(|(key, ty)| (key, ty))));
                self.group(input, &keys, aggregates, sets.as_ref().map(Vec::len), groupings)
            }
            Node::Window { input, calls } => {
                let input = self.batch_tree(input);
                self.window(input, calls)
            }
            Node::Distinct { input, on } => {
                let (input, mut row) = self.batch_tree(input);
                let count = on.as_ref().map_or(0, |(count, _)| *count);
                let keys: Vec<String> = (0..count).map(|place| name_at(&row, place)).collect();
                let title =
                    if keys.is_empty() { "Distinct".to_owned() } else { format!("Distinct on {}", keys.join(", ")) };
                row.drain(..count.min(row.len()));
                (PlanNode::new("Unique", title).over([input]), row)
            }
            Node::Sort { input, keys } => {
                let (input, row) = self.batch_tree(input);
                (sort(keys, &row).over([input]), row)
            }
            Node::Limit { input, limit, offset, .. } => {
                let (input, row) = self.batch_tree(input);
                (self.limit(limit.as_ref(), offset.as_ref()).over([input]), row)
            }
            Node::Set { kind, all, left, right } => {
                let ((left, row), (right, _)) = (self.batch_tree(left), self.batch_tree(right));
                (set_operation(*kind, *all).over([left, right]), row)
            }
            Node::Recursive { first, step, all, .. } => {
                let ((first, row), (step, _)) = (self.batch_tree(first), self.batch_tree(step));
                (recursive_union(*all).over([first, step]), row)
            }
            Node::Work { types, .. } => {
                let field = |(place, ty)| Field::new(format!("work.{}", unnamed(place)), ty);
                (work_table(), types.iter().enumerate().map(field).collect())
            }
        }
    }

    fn batch_join(
        &mut self,
        left: Described,
        right: Described,
        kind: JoinKind,
        on: &[Expr],
        is_lateral: bool,
    ) -> Described {
        let title = match kind {
            JoinKind::Inner if is_lateral => "Lateral join".to_owned(),
            JoinKind::Inner if on.is_empty() => "Cross join".to_owned(),
            JoinKind::Inner => "Join".to_owned(),
            _ if is_lateral => format!("{kind:?} lateral join"),
            _ => format!("{kind:?} join"),
        };
        let node_type = if on.is_empty() { "Nested Loop" } else { "Hash Join" };
        let mut node = PlanNode::new(node_type, title).with("Join Type", format!("{kind:?}")).over([left.0, right.0]);
        let row = [left.1, right.1].concat();
        if !on.is_empty() {
            node.detail("Join Filter", self.conjunction(on, &row));
        }
        (node, row)
    }
}
