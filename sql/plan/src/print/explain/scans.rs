//! The nodes of table accesses: their keys, placement, locks, and the work that is pushed down to the replicas.

use super::describe::{Described, Describer, Field, name_at};
use super::node::PlanNode;
use crate::catalog::{Distribution, IndexPlacement};
use crate::key::{SLOTS, slot};
use crate::logical::conditions::KeyValues;
use crate::logical::expression::Expr;
use crate::physical::access::{Access, Path, RangePath};
use crate::physical::index_path::IndexPath;
use crate::physical::pushdown::{conditions, pushdown};
use crate::physical::select::SelectPlan;
use crate::storage::{IfLocked, Placement, RowLock};
use crate::types::Type;
use crate::value::Value;

/// The conditions that bound a path.
#[derive(Default)]
struct KeyConditions {
    shown: Vec<String>,
    is_correlated: bool,
}

impl KeyConditions {
    fn add_to(self, node: &mut PlanNode) {
        node.is_lookup |= self.is_correlated;
        if !self.shown.is_empty() {
            node.labelled("Key", "Index Cond", self.shown.join(" AND "));
        }
    }
}

/// How a lock differs from that of an UPDATE.
pub(super) fn lock_options(lock: RowLock) -> String {
    let if_locked = match lock.if_locked {
        IfLocked::Wait => "",
        IfLocked::Skip => "; SKIP LOCKED",
        IfLocked::Fail => "; NOWAIT",
    };
    format!("{}{if_locked}", if lock.is_shared() { "; shared" } else { "" })
}

/// The columns of an access, without the name of their table.
pub(super) fn own_row(access: &Access) -> Vec<Field> {
    let columns = access.columns.iter().map(|position| &access.table.columns[*position]);
    let key = access.with_key.then(|| Field::new("(row key)", &Type::Bytea));
    columns.map(|column| Field::new(column.name.as_str(), &column.ty)).chain(key).collect()
}

impl Describer<'_> {
    /// The node of an access, without its `filter`.
    pub(super) fn scan(&mut self, access: &Access, filter: &[Expr]) -> Described {
        let table = &access.table;
        // As in PostgreSQL, further uses of a name are numbered.
        let (alias, target) = match self.scans.iter().filter(|scan| scan.table.name == table.name).count() {
            0 => (table.name.clone(), table.name.clone()),
            earlier => (format!("{}_{earlier}", table.name), format!("{0} {0}_{earlier}", table.name)),
        };
        let mut node = match &access.path {
            Path::Keys(columns) => self.point_gets(access, columns, &target),
            Path::Range(range) => self.range_scan(access, range, &target),
            Path::Index(path) => self.index_scan(access, path, &target),
            Path::Union(paths) => self.index_union(access, paths, &target),
        };
        if let Some(lock) = access.lock {
            let is_by_key = matches!(access.path, Path::Keys(_));
            let locked = if is_by_key { "the keys" } else { "the matching rows, rechecked after locking" };
            node.detail("Locks", format!("{locked}{}", lock_options(lock)));
        }
        let number = self.register_scan(access, filter);
        node.scan = Some(number);
        let mut row = own_row(access);
        for (field, position) in row.iter_mut().zip(&access.columns) {
            field.origin = Some((number, *position));
        }
        let row = self.qualified(&alias, row);
        let node = node.with("Relation Name", table.name.as_str()).with("Schema", &*table.schema.name);
        (node.with("Alias", alias), row)
    }

    /// Adds the filter of a plan over a table, and the other work that is done where the rows are read.
    pub(super) fn scan_filter(&mut self, node: &mut PlanNode, plan: &SelectPlan, access: &Access) {
        let row = own_row(access);
        let pushed = pushdown(plan, self.context.grid_semantics(), &mut |_| Some(Value::Null));
        if self.is_joined_at_replicas(plan) {
            return self.filter(node, conditions(&plan.filter), &row);
        }
        let (remote, local) = conditions(&plan.filter).split_at(pushed.as_ref().map_or(0, |pushed| pushed.conditions));
        if !remote.is_empty() {
            node.labelled("Filter (at the replicas)", "Replica Filter", self.conjunction(remote, &row));
        }
        if let Some(pushed) = pushed {
            if pushed.groups {
                node.line("Partial aggregate (at the replicas)", "Replica Aggregate", true);
            } else {
                let columns: Vec<String> = pushed.projection.iter().map(|ordinal| name_at(&row, *ordinal)).collect();
                let shown = if columns.is_empty() { "none".to_owned() } else { columns.join(", ") };
                node.line(format!("Columns (from the replicas): {shown}"), "Replica Columns", columns);
            }
            if pushed.top_n {
                node.line("Top-N sort (at the replicas)", "Replica Top-N", true);
            }
            if plan.limit.is_some() && plan.is_streaming() && local.is_empty() && !remote.is_empty() {
                node.line("Limit (at the replicas)", "Replica Limit", true);
            }
        }
        self.filter(node, local, &row);
    }

    fn key_value(&mut self, value: &Expr, key: &mut KeyConditions) -> String {
        value.walk(&mut |part| key.is_correlated |= matches!(part, Expr::Argument(_)));
        self.show(value, &[])
    }

    fn compare(&mut self, column: &str, operator: &str, value: &Expr, key: &mut KeyConditions) {
        let value = self.key_value(value, key);
        key.shown.push(format!("{column} {operator} {value}"));
    }

    fn equality(&mut self, column: &str, values: &KeyValues, key: &mut KeyConditions) {
        let shown = values.expressions().iter().map(|value| self.key_value(value, key)).collect::<Vec<_>>().join(", ");
        key.shown.push(match values {
            KeyValues::One(_) => format!("{column} = {shown}"),
            KeyValues::List(_) => format!("{column} IN ({shown})"),
            KeyValues::Array(_) => format!("{column} = ANY ({shown})"),
        });
    }

    fn point_gets(&mut self, access: &Access, columns: &[KeyValues], target: &str) -> PlanNode {
        let (table, mut key) = (&access.table, KeyConditions::default());
        let is_single = columns.iter().all(|column| matches!(column, KeyValues::One(_)));
        let title = format!("{} on {target}", if is_single { "Point get" } else { "Point gets" });
        let mut node = by_primary_key(access, title);
        for (position, values) in table.key_columns().iter().zip(columns) {
            self.equality(&table.columns[*position].name, values, &mut key);
        }
        key.add_to(&mut node);
        let hashed = table.hash_columns().iter().map(|column| {
            let ordinal = table.key_columns().iter().position(|key| key == column)?;
            if let KeyValues::One(value) = &columns[ordinal] { Some(value) } else { None }
        });
        node.detail("Placement", placement(access, hashed.collect()));
        node
    }

    fn range_scan(&mut self, access: &Access, range: &RangePath, target: &str) -> PlanNode {
        let (table, mut key) = (&access.table, KeyConditions::default());
        let name = |ordinal: usize| table.columns[table.key_columns()[ordinal]].name.as_str();
        for (ordinal, value) in range.prefix.iter().enumerate() {
            self.compare(name(ordinal), "=", value, &mut key);
        }
        for (bound, operators) in [(&range.lower, [">", ">="]), (&range.upper, ["<", "<="])] {
            if let Some((value, inclusive)) = bound {
                self.compare(name(range.prefix.len()), operators[usize::from(*inclusive)], value, &mut key);
            }
        }
        let order = match (access.ordered, access.reverse) {
            (true, true) => " in descending key order",
            (true, false) => " in key order",
            _ => "",
        };
        let mut node = match (key.shown.is_empty(), access.ordered) {
            (true, false) => PlanNode::new("Seq Scan", format!("Scan on {target}")),
            (true, true) => by_primary_key(access, format!("Scan on {target}{order}")),
            (false, _) => by_primary_key(access, format!("Range scan on {target}{order}")),
        };
        key.add_to(&mut node);
        node.detail("Placement", placement(access, range.slot.as_ref().map(|slot| slot.iter().collect())));
        if access.limited {
            node.line("Stops reading at the LIMIT", "Stops At Limit", true);
        }
        node
    }

    fn index_scan(&mut self, access: &Access, path: &IndexPath, target: &str) -> PlanNode {
        let index = &path.bound.index;
        let (node_type, kind) = match (index.is_row_index(), path.covering) {
            (true, _) => ("Index Scan", "Range scans"),
            _ if index.is_inverted() => ("Bitmap Heap Scan", "Inverted index scan"),
            _ if path.skipped > 0 => ("Index Scan", "Index skip scan"),
            (_, true) => ("Index Only Scan", "Index only scan"),
            _ => ("Index Scan", "Index scan"),
        };
        let order = match (access.ordered, access.reverse) {
            (true, true) => " backwards",
            (true, false) => " in index order",
            _ => "",
        };
        let mut node = PlanNode::new(node_type, format!("{kind} on {target} using {}{order}", index.name))
            .with("Scan Direction", scan_direction(access))
            .with("Index Name", index.name.as_str());
        self.index_key(access, path).add_to(&mut node);
        node.detail("Placement", index_placement(access, path));
        node
    }

    fn index_union(&mut self, access: &Access, paths: &[IndexPath], target: &str) -> PlanNode {
        let (mut node, mut branches) =
            (PlanNode::new("Bitmap Heap Scan", format!("Index union on {target}")), Vec::new());
        for path in paths {
            let key = self.index_key(access, path);
            node.is_lookup |= key.is_correlated;
            branches.push(format!(
                "{} ({}): {}",
                path.bound.index.name,
                index_placement(access, path),
                key.shown.join(" AND ")
            ));
        }
        node.details.extend(branches.iter().map(|branch| format!("Key in {branch}")));
        node.with("Index Conds", branches)
    }

    fn index_key(&mut self, access: &Access, path: &IndexPath) -> KeyConditions {
        let columns = access.table.columns.iter();
        let row: Vec<Field> = columns.map(|column| Field::new(column.name.as_str(), &column.ty)).collect();
        let parts: Vec<String> = path.bound.keys.iter().map(|part| self.show(part, &row)).collect();
        let mut key = KeyConditions::default();
        for search in &path.search {
            search.condition.walk(&mut |part| key.is_correlated |= matches!(part, Expr::Argument(_)));
            key.shown.push(self.show(&search.condition, &row));
        }
        for (values, part) in path.equal.iter().zip(&parts) {
            match values {
                Some(values) => self.equality(part, values, &mut key),
                None => key.shown.push(format!("{part} IS NULL")),
            }
        }
        let Some(rest @ [next, ..]) = parts.get(path.skipped + path.equal.len()..) else { return key };
        for (bound, more, operators) in
            [(&path.lower, &path.lower_rest, [">", ">="]), (&path.upper, &path.upper_rest, ["<", "<="])]
        {
            let Some((value, inclusive)) = bound else { continue };
            if more.is_empty() {
                self.compare(next, operators[usize::from(*inclusive)], value, &mut key);
            } else {
                let values: Vec<_> = [value].into_iter().chain(more).map(|it| self.key_value(it, &mut key)).collect();
                let columns = rest[..values.len().min(rest.len())].join(", ");
                key.shown.push(format!("({columns}) {} ({})", operators[1], values.join(", ")));
            }
        }
        if let Some((pattern, kind)) = &path.pattern {
            self.compare(next, kind.operator(), pattern, &mut key);
        }
        key
    }
}

fn by_primary_key(access: &Access, title: String) -> PlanNode {
    let mut node = PlanNode::new("Index Scan", title).with("Scan Direction", scan_direction(access));
    node.fields.extend(access.table.row_index().map(|index| ("Index Name", index.name.as_str().into())));
    node
}

fn scan_direction(access: &Access) -> &'static str {
    if access.reverse { "Backward" } else { "Forward" }
}

fn index_placement(access: &Access, path: &IndexPath) -> String {
    let (table, index) = (&access.table, &path.bound.index);
    // Placeholder values suffice to show whether the values determine the slot.
    let values: Vec<Value> = path.equal.iter().map(|values| values.as_ref().map(|_| 0).into()).collect();
    let ordinal = match Placement::of_entries(table, index, &values) {
        _ if table.home.is_some() => "home",
        Ok(Placement::Slot(_)) if matches!(index.placement, Some(IndexPlacement::Home(_))) => "one slot",
        Ok(Placement::Slot(_)) => "one slot for each key",
        Ok(Placement::Duplicate) => "any replica set",
        _ => "all replica sets",
    };
    format!("{}, {ordinal}", if index.is_global(table) { "global" } else { "local" })
}

/// Where the rows are, as far as it can be known without the parameters.
fn placement(access: &Access, hashed: Option<Vec<&Expr>>) -> String {
    match (&access.table.distribution, hashed) {
        _ if access.table.home.is_some() => "home".to_owned(),
        (Distribution::Duplicate, _) => "any replica set".to_owned(),
        (Distribution::Hash(_), Some(values)) => {
            let constants: Option<Vec<&Value>> =
                values.iter().map(|value| if let Expr::Constant(value) = value { Some(value) } else { None }).collect();
            match constants.map(slot) {
                Some(Ok(slot)) => format!("slot {slot} of {SLOTS}"),
                _ => "one slot, determined at execution".to_owned(),
            }
        }
        _ => "all replica sets".to_owned(),
    }
}
