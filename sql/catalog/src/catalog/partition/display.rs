//! Partition keys, bounds and constraints as SQL text.

use crate::catalog::{BoundValue, Catalog, PartitionKey, Table};
use crate::format::{FormatSettings, to_text};
use crate::key;
use crate::keywords::quote_ident;
use crate::parse::ddl::{Indexed, PartitionBound, RangeLimit};
use crate::parse::stored;
use crate::types::Type;

type Bound = PartitionBound<BoundValue>;

fn joined(items: impl IntoIterator<Item = String>, separator: &str) -> String {
    Vec::from_iter(items).join(separator)
}

impl PartitionKey {
    /// Its type in `table`. A column's enum type may have gained or renamed labels.
    pub fn type_in<'t>(&'t self, table: &'t Table) -> &'t Type {
        match self.source {
            Indexed::Column(id) => &table.layout[id],
            Indexed::Expression(_) => &self.ty,
        }
    }

    /// The column's name or the expression, which `show` prints.
    pub fn text(&self, table: &Table, show: &dyn Fn(&str) -> String) -> String {
        match &self.source {
            Indexed::Column(id) => quote_ident(&table.column_by_id(*id).name).to_string(),
            Indexed::Expression(text) if stored::is_call(text) => show(text),
            Indexed::Expression(text) => format!("({})", show(text)),
        }
    }

    fn literal(&self, table: &Table, value: &BoundValue, format: &FormatSettings) -> String {
        if value.is_null() {
            return "NULL".to_owned();
        }
        let ty = self.type_in(table);
        let decoded = self.order.decode(&mut &value.encoded[..], ty).ok().filter(|_| key::is_exact(ty));
        let text = decoded.map_or_else(|| value.text.clone(), |value| to_text(&value, format));
        let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
        match ty {
            Type::Bool => text.starts_with('t').to_string(),
            Type::Int32 if is_unsigned => text,
            Type::Numeric(_) if is_unsigned && text.contains('.') => text,
            _ => format!("'{}'", text.replace('\'', "''")),
        }
    }
}

impl Table {
    /// The text after PARTITION BY; `None` if it is not partitioned. `show` prints a stored expression.
    pub fn partition_key_text(&self, show: &dyn Fn(&str) -> String) -> Option<String> {
        let partitioning = self.partitioning.as_ref()?;
        let keys = joined(partitioning.keys.iter().map(|key| key.text(self, show) + &key.order.clause()), ", ");
        Some(format!("{} ({keys})", partitioning.strategy.word().to_uppercase()))
    }

    fn partition_keys(&self) -> &[PartitionKey] {
        self.partitioning.as_ref().map_or(&[], |partitioning| &partitioning.keys)
    }

    /// One end of a range bound of this partitioned table, in parentheses.
    pub fn range_text(&self, limits: &[RangeLimit<BoundValue>], format: &FormatSettings) -> String {
        let limit = |(limit, key): (&RangeLimit<BoundValue>, &PartitionKey)| match limit {
            RangeLimit::MinValue => "MINVALUE".to_owned(),
            RangeLimit::MaxValue => "MAXVALUE".to_owned(),
            RangeLimit::Value(value) => key.literal(self, value, format),
        };
        format!("({})", joined(limits.iter().zip(self.partition_keys()).map(limit), ", "))
    }

    /// The conjuncts that select the rows of a bound. `guards` adds the tests for NULL.
    fn bound_conditions(&self, bound: &Bound, guards: bool, format: &FormatSettings) -> Vec<String> {
        let keys = self.partition_keys();
        let names = Vec::from_iter(keys.iter().map(|key| key.text(self, &str::to_owned)));
        let mut all = Vec::from_iter(names.iter().filter(|_| guards).map(|name| format!("{name} IS NOT NULL")));
        match bound {
            Bound::Hash { modulus, remainder } => {
                let names = names.join(", ");
                return vec![format!("satisfies_hash_partition('{}'::oid, {modulus}, {remainder}, {names})", self.id)];
            }
            Bound::List(values) => {
                let literals = values.iter().filter(|it| !it.is_null()).map(|it| keys[0].literal(self, it, format));
                let (name, literals) = (&names[0], Vec::from_iter(literals));
                let among = (!literals.is_empty()).then(|| format!("{name} IN ({})", literals.join(", ")));
                if values.iter().any(BoundValue::is_null) {
                    return vec![format!("({})", joined([format!("{name} IS NULL")].into_iter().chain(among), " OR "))];
                }
                all.extend(among);
            }
            Bound::Range { from, to } => {
                let compare = |at: usize, op: &str, value| {
                    format!("{} {op} {}", names[at], keys[at].literal(self, value, format))
                };
                let mut first = 0;
                while let (true, RangeLimit::Value(value)) = (from[first] == to[first], &from[first])
                    && first + 1 < keys.len()
                {
                    all.push(compare(first, "=", value));
                    first += 1;
                }
                for (limits, ops) in [(from, [">", ">="]), (to, ["<", "<="])] {
                    let (mut arms, mut equal) = (Vec::new(), Vec::new());
                    for (at, limit) in limits.iter().enumerate().skip(first) {
                        let RangeLimit::Value(value) = limit else { break };
                        let is_inclusive = match limits.get(at + 1) {
                            None | Some(RangeLimit::MinValue) => ops[0] == ">",
                            Some(RangeLimit::MaxValue) => ops[0] == "<",
                            Some(RangeLimit::Value(_)) => false,
                        };
                        let last = compare(at, ops[usize::from(is_inclusive)], value);
                        arms.push(joined(equal.iter().cloned().chain([last]), " AND "));
                        equal.push(compare(at, "=", value));
                    }
                    all.extend((!arms.is_empty()).then(|| format!("({})", arms.join(" OR "))));
                }
            }
            Bound::Default => {
                let others = self.partitions().iter().map(|it| &it.bound).filter(|it| **it != Bound::Default);
                let (mut listed, mut ranges) = (Vec::new(), Vec::new());
                for other in others {
                    match other {
                        Bound::List(values) => listed.extend_from_slice(values),
                        _ => ranges.push(self.bound_conditions(other, false, format)),
                    }
                }
                listed.sort_by(|a, b| a.encoded.cmp(&b.encoded));
                if !listed.is_empty() {
                    all = self.bound_conditions(&Bound::List(listed), true, format);
                } else if ranges.is_empty() {
                    return Vec::new();
                } else if ranges.iter().all(|range| !range.is_empty()) {
                    all.push(format!("({})", joined(ranges.iter().map(|range| range.join(" AND ")), " OR ")));
                }
                return vec![format!("NOT ({})", all.join(" AND "))];
            }
        }
        all
    }
}

impl Catalog {
    fn bound_of(&self, table: &Table) -> Option<(&Table, &Bound)> {
        let parent = self.parent_of(table)?;
        Some((parent, &parent.partitions().iter().find(|partition| partition.table == table.id)?.bound))
    }

    /// FOR VALUES or DEFAULT of a partition; `None` for other tables.
    pub fn partition_bound_text(&self, table: &Table, format: &FormatSettings) -> Option<String> {
        let (parent, bound) = self.bound_of(table)?;
        Some(match bound {
            Bound::Default => "DEFAULT".to_owned(),
            Bound::List(values) => {
                let key = parent.partition_keys().first()?;
                format!("FOR VALUES IN ({})", joined(values.iter().map(|it| key.literal(parent, it, format)), ", "))
            }
            Bound::Range { from, to } => {
                format!("FOR VALUES FROM {} TO {}", parent.range_text(from, format), parent.range_text(to, format))
            }
            Bound::Hash { modulus, remainder } => format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})"),
        })
    }

    /// The conjuncts of the condition that the rows of a partition meet, those of its ancestors first.
    pub fn partition_conditions(&self, table: &Table, format: &FormatSettings) -> Vec<String> {
        let Some((parent, bound)) = self.bound_of(table) else { return Vec::new() };
        [self.partition_conditions(parent, format), parent.bound_conditions(bound, true, format)].concat()
    }
}
