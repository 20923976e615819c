//! The nodes of the physical operators, and of the subplans in their expressions.

use super::describe::{Described, Describer, Field, detached, name_at, own_columns};
use super::expressions::membership;
use super::grow_stack;
use super::node::PlanNode;
use crate::logical::expression::Expr;
use crate::logical::relational::{SetKind, WindowCall};
use crate::physical::join_filter::{column_of, reaches_scan};
use crate::physical::operator::{
    CorrelatedPlan, HashJoin, JoinSide, JoinType, Materialize, NestedLoop, Operator, Segments, Subplan, SubplanExpr,
    SubplanKind,
};
use crate::physical::select::{SelectPlan, Source};

fn join(node_type: &'static str, method: &str, join_type: JoinType) -> PlanNode {
    let name = format!("{join_type:?}");
    let title = match join_type {
        JoinType::Inner => format!("{method} join"),
        _ => format!("{method} {} join", name.to_lowercase()),
    };
    PlanNode::new(node_type, title).with("Join Type", name)
}

fn joined(outer: Vec<Field>, inner: Vec<Field>, join_type: JoinType) -> Vec<Field> {
    if matches!(join_type, JoinType::Semi | JoinType::Anti) { outer } else { [outer, inner].concat() }
}

pub(super) fn set_operation(kind: SetKind, all: bool) -> PlanNode {
    let node = PlanNode::new("SetOp", format!("{kind:?}{}", if all { " all" } else { "" }));
    match kind {
        SetKind::Union => PlanNode { node_type: "Append", ..node },
        _ => node.with("Command", format!("{kind:?}{}", if all { " All" } else { "" })),
    }
}

pub(super) fn recursive_union(all: bool) -> PlanNode {
    PlanNode::new("Recursive Union", if all { "Recursive union all" } else { "Recursive union" })
}

pub(super) fn work_table() -> PlanNode {
    PlanNode::new("WorkTable Scan", "Work table of the previous iteration")
}

fn names_at(row: &[Field], ordinals: &[usize]) -> Vec<String> {
    ordinals.iter().map(|ordinal| name_at(row, *ordinal)).collect()
}

impl Describer<'_> {
    /// The input of an incremental sort or grouping, if `plan` reads its chunks.
    pub(super) fn chunked_input(&mut self, plan: &SelectPlan) -> Option<Described> {
        let Source::Operator(operator) = &plan.source else { return None };
        let Operator::WorkTable(argument) = &**operator else { return None };
        self.chunks.remove(argument)
    }

    /// The node of the operator that is the source of `plan`.
    pub(super) fn operator(&mut self, operator: &Operator, plan: &SelectPlan) -> Described {
        match operator {
            Operator::NestedLoop(join) => self.nested_loop(join),
            Operator::HashJoin(join) => self.hash_join(join),
            Operator::Materialize(materialize) => self.materialize(materialize),
            Operator::Shared(shared) => {
                let (input, row) = self.select(&shared.input);
                (PlanNode::new("Materialize", "Shared result").with_inputs([input]), row)
            }
            Operator::With(with) => {
                let ctes = Vec::from_iter(with.ctes.iter().map(|cte| self.cte(cte)));
                let (input, row) = self.select(&with.input);
                let mut node = PlanNode::new("Result", "With correlated CTEs").with_inputs([input]);
                node.children.splice(..0, ctes);
                (node, row)
            }
            Operator::Segments(segments) => self.segments(segments),
            Operator::Subplans(subplans) => {
                let (input, mut row) = self.select(&subplans.input);
                let values: Vec<String> = subplans.values.iter().map(|value| self.computed(value, &row)).collect();
                row.extend(values.into_iter().map(Field::untyped));
                (PlanNode::new("Result", "Evaluate subplans").with_inputs([input]), row)
            }
            Operator::Append(plans) => self.combined(set_operation(SetKind::Union, true), plans),
            Operator::MergeAppend(merge) => self.combined(PlanNode::new("Merge Append", "Merge union"), &merge.plans),
            Operator::Partitions(scan) => {
                let (node_type, verb) =
                    if scan.order.is_empty() { ("Append", "Append") } else { ("Merge Append", "Merge") };
                self.combined(
                    PlanNode::new(node_type, format!("{verb} partitions of {}", scan.table.name)),
                    &scan.plans,
                )
            }
            Operator::SetOperation(set) => {
                let kind = if set.intersect { SetKind::Intersect } else { SetKind::Except };
                self.combined(set_operation(kind, set.all), [&set.left, &set.right])
            }
            Operator::Recursive(recursive) => {
                let names = recursive.first.columns.iter();
                let row = names.map(|column| Field::new(format!("work.{}", column.name), &column.ty)).collect();
                let (first, first_row) = self.select(&recursive.first);
                self.work_tables.insert(recursive.work_table, row);
                let step = self.select(&recursive.step).0;
                (recursive_union(recursive.all).with_inputs([first, step]), detached(first_row))
            }
            Operator::WorkTable(argument) => {
                (work_table(), self.work_tables.get(argument).cloned().unwrap_or_else(|| own_columns(plan)))
            }
            Operator::ProjectSet(expand) => {
                let input = self.select(&expand.input);
                self.project_set(input, &expand.arrays)
            }
            Operator::Window(window) => {
                let input = self.select(&window.input);
                self.window(input, &window.calls)
            }
            Operator::Unique(unique) => {
                let (input, row) = self.select(&unique.input);
                let title = format!("Distinct on {}", names_at(&row, &unique.keys).join(", "));
                (PlanNode::new("Unique", title).with_inputs([input]), detached(row))
            }
            Operator::LimitWithTies(limit) => {
                let (input, row) = self.select(&limit.input);
                let mut node = self.limit(Some(&limit.limit), limit.offset.as_ref()).with_inputs([input]);
                node.title += " with ties";
                (node, detached(row))
            }
        }
    }

    /// `node` over several plans, with the column names of the first.
    fn combined<'p>(&mut self, node: PlanNode, plans: impl IntoIterator<Item = &'p SelectPlan>) -> Described {
        let (inputs, rows): (Vec<_>, Vec<_>) = plans.into_iter().map(|plan| self.select(plan)).unzip();
        (node.with_inputs(inputs), detached(rows.into_iter().next().unwrap_or_default()))
    }

    pub(super) fn project_set<'e>(
        &mut self,
        (input, mut row): Described,
        arrays: impl IntoIterator<Item = &'e Expr>,
    ) -> Described {
        let arrays: Vec<String> = arrays.into_iter().map(|array| self.show(array, &row)).collect();
        let node = PlanNode::new("ProjectSet", format!("Unnest {}", arrays.join(", "))).with_inputs([input]);
        row.extend(arrays.iter().map(|array| Field::untyped(format!("unnest({array})"))));
        (node, row)
    }

    pub(super) fn window(&mut self, (input, row): Described, calls: &[WindowCall]) -> Described {
        let results: Vec<Field> = calls.iter().map(|call| Field::new(self.window_call(call, &row), &call.ty)).collect();
        let node = PlanNode::new("WindowAgg", format!("Window functions: {}", calls.len())).with_inputs([input]);
        (node, [detached(row), results].concat())
    }

    fn correlated(&mut self, correlated: &CorrelatedPlan, outer: &[Field]) -> Described {
        self.arguments.extend(correlated.arguments.iter().map(|(number, ordinal)| (*number, name_at(outer, *ordinal))));
        self.select(&correlated.plan)
    }

    fn nested_loop(&mut self, plan: &NestedLoop) -> Described {
        let (outer, outer_row) = self.select(&plan.outer);
        let (inner, inner_row) = self.correlated(&plan.inner, &outer_row);
        let node = join("Nested Loop", if inner.is_lookup { "Lookup" } else { "Nested loop" }, plan.join_type);
        (node.with_inputs([outer, inner]), joined(outer_row, inner_row, plan.join_type))
    }

    fn hash_join(&mut self, plan: &HashJoin) -> Described {
        let ((outer, outer_row), (inner, inner_row)) = (self.select(&plan.outer), self.select(&plan.inner));
        // An index only helps on a side whose unmatched rows are not returned.
        if !matches!(plan.join_type, JoinType::Right | JoinType::Full) {
            self.suggest_for_join(&plan.inner_keys, &inner_row, outer.estimate.rows);
        }
        if matches!(plan.join_type, JoinType::Inner | JoinType::Right | JoinType::Semi) {
            self.suggest_for_join(&plan.outer_keys, &outer_row, inner.estimate.rows);
        }
        let mut node = join("Hash Join", "Hash", plan.join_type).with_inputs([outer, inner]);
        self.hash_condition(&mut node, (&plan.outer_keys, &outer_row), (&plan.inner_keys, &inner_row));
        if let Some(condition) = &plan.condition {
            node.detail("Join Filter", self.show(condition, &[&outer_row[..], &inner_row].concat()));
        }
        if let Some(side) = plan.filtered {
            let (input, keys, row) = match side {
                JoinSide::Outer => (&plan.outer, &plan.outer_keys, &outer_row),
                JoinSide::Inner => (&plan.inner, &plan.inner_keys, &inner_row),
            };
            let keys = keys.iter().filter(|key| column_of(key).is_some_and(|ordinal| reaches_scan(input, ordinal)));
            node.detail("Key Filter", keys.map(|key| self.show(key, row)).collect::<Vec<_>>().join(", "));
        }
        (node, joined(outer_row, inner_row, plan.join_type))
    }

    /// Each side is its keys, and the row that they refer to.
    fn hash_condition(&mut self, node: &mut PlanNode, left: (&[Expr], &[Field]), right: (&[Expr], &[Field])) {
        let equality = |(a, b)| format!("({} = {})", self.show(a, left.1), self.show(b, right.1));
        let equalities: Vec<String> = left.0.iter().zip(right.0).map(equality).collect();
        if !equalities.is_empty() {
            node.detail("Hash Cond", equalities.join(" AND "));
        }
    }

    fn materialize(&mut self, plan: &Materialize) -> Described {
        let (input, row) = self.select(&plan.input);
        self.suggest_for_join(&plan.keys, &row, 1.0);
        let mut node =
            PlanNode { is_lookup: false, ..PlanNode::new("Materialize", "Materialize").with_inputs([input]) };
        self.hash_condition(&mut node, (&plan.keys, &row), (&plan.values, &[]));
        (node, row)
    }

    fn segments(&mut self, plan: &Segments) -> Described {
        let (input, row) = self.select(&plan.input);
        let keys = names_at(&row, &plan.keys);
        self.chunks.insert(plan.work_table, (input, detached(row)));
        let (mut node, row) = self.select(&plan.body);
        if let Some(keys) = node.title.strip_prefix("Sort by ") {
            (node.node_type, node.title) = ("Incremental Sort", format!("Incremental sort by {keys}"));
        }
        node.line(format!("Presorted Key: {}", keys.join(", ")), "Presorted Key", keys);
        (node, row)
    }

    /// An expression with subplans.
    pub(super) fn computed(&mut self, value: &SubplanExpr, row: &[Field]) -> String {
        let all = |this: &mut Self, parts: &[SubplanExpr]| -> Vec<String> {
            parts.iter().map(|part| grow_stack(|| this.computed(part, row))).collect()
        };
        match value {
            SubplanExpr::Plain(expr) => self.show(expr, row),
            SubplanExpr::Subplan(subplan) => self.computed_subplan(subplan, row),
            SubplanExpr::Over { inputs, expr } => {
                let row: Vec<Field> =
                    row.iter().cloned().chain(all(self, inputs).into_iter().map(Field::untyped)).collect();
                self.show(expr, &row)
            }
            SubplanExpr::Let { input, value } => {
                let row = [row, &[Field::untyped(self.computed(input, row))]].concat();
                self.computed(value, &row)
            }
            SubplanExpr::And(parts) if parts.len() == 1 => all(self, parts).concat(),
            SubplanExpr::And(parts) => format!("({})", all(self, parts).join(" AND ")),
            SubplanExpr::Or(parts) => format!("({})", all(self, parts).join(" OR ")),
            SubplanExpr::Coalesce(parts) => format!("COALESCE({})", all(self, parts).join(", ")),
            SubplanExpr::Case { branches, otherwise } => {
                let mut shown = "CASE".to_owned();
                for (when, then) in branches {
                    shown += &format!(" WHEN {} THEN {}", self.computed(when, row), self.computed(then, row));
                }
                format!("{shown} ELSE {} END", self.computed(otherwise, row))
            }
        }
    }

    fn computed_subplan(&mut self, subplan: &Subplan, row: &[Field]) -> String {
        let name = self.subplan(|this| this.correlated(&subplan.query, row).0);
        match &subplan.kind {
            SubplanKind::Scalar => format!("({name})"),
            SubplanKind::Exists => format!("EXISTS ({name})"),
            SubplanKind::Array(_) => format!("ARRAY({name})"),
            SubplanKind::In(members) => {
                let operands: Vec<String> = members.iter().map(|(operand, _)| self.computed(operand, row)).collect();
                membership(&operands, &name)
            }
        }
    }
}
