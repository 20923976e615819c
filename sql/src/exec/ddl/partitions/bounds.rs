//! Checks partition keys, and evaluates and checks partition bounds.

use std::sync::Arc;

use super::{invalid_definition, invalid_table, partitioning_of};
use crate::bind::name_scope::Clause;
use crate::catalog::{BoundValue, PartitionKey, Partitioning, Table, check_key_types, range_end};
use crate::error::{Error, SqlState};
use crate::exec::ddl::Editor;
use crate::exec::query::evaluate::without_transaction;
use crate::format::{FormatSettings, to_text};
use crate::parse::ddl::{IndexElement, Indexed, PartitionBound, PartitionBy, PartitionStrategy, RangeLimit};
use crate::virtual_tables::operator_class_name;

impl Editor<'_> {
    pub(in crate::exec::ddl) fn set_partition_key(&self, table: &mut Table, by: &PartitionBy) -> Result<(), Error> {
        self.require_descriptors("a partitioned table")?;
        if by.strategy == PartitionStrategy::List && by.keys.len() > 1 {
            return Err(invalid_definition("cannot use \"list\" partition strategy with more than one column"));
        }
        let keys = by.keys.iter().map(|key| self.partition_key(table, by.strategy, key));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        check_key_types("a partition key", keys.iter().map(|key| &key.ty))?;
        table.partitioning = Some(Arc::new(Partitioning { strategy: by.strategy, keys, partitions: Vec::new() }));
        Ok(())
    }

    fn partition_key(
        &self,
        table: &Table,
        strategy: PartitionStrategy,
        key: &IndexElement,
    ) -> Result<PartitionKey, Error> {
        let (source, ty, used) = match &key.indexed {
            Indexed::Column(name) => {
                let message = format!("column \"{name}\" named in partition key does not exist");
                let position = table.column(name).ok_or_else(|| Error::new(SqlState::UNDEFINED_COLUMN, message))?;
                (Indexed::Column(table.columns[position].id), table.columns[position].ty.clone(), vec![position])
            }
            Indexed::Expression(text) => {
                let text = self.context.binder().to_store(table, Clause::Index, text)?;
                let text = crate::parse::stored::with_typed_positions(&text);
                let mut binder = self.context.binder().for_table(table, Clause::Index);
                let typed = binder.stored(&text).and_then(|typed| binder.resolve_unknown(typed))?;
                if !typed.expr.is_immutable() {
                    return Err(invalid_definition("functions in partition key expression must be marked IMMUTABLE"));
                }
                if !typed.expr.uses_columns() {
                    return Err(invalid_definition("cannot use constant expression as partition key"));
                }
                if binder.uses().iter().any(|used| used.object != table.id) {
                    let feature = "a user-defined function or type in a partition key expression";
                    return Err(Error::unsupported(feature, "Store the value in a column, and partition by that."));
                }
                (Indexed::Expression(text), typed.ty, typed.expr.columns())
            }
        };
        for column in used.into_iter().map(|position| &table.columns[position]) {
            if column.generation().is_some() {
                return Err(invalid_definition("cannot use generated column in partition key")
                    .with_detail(format!("Column \"{}\" is a generated column.", column.name)));
            }
            if column.collation.as_deref().is_some_and(|name| !crate::parse::is_byte_order(name))
                && strategy == PartitionStrategy::Range
                && self.context.database.default_collation().is_none()
            {
                let hint = "Declare the column without COLLATE. Ranges of text are in byte order.";
                return Err(Error::unsupported("range partitioning by a column with an ICU collation", hint));
            }
        }
        if let Some(class) = key.class.clone().map(|class| operator_class_name(class, &ty)).transpose()?.flatten() {
            return Err(Error::unsupported(format_args!("operator class {class} in a partition key"), "Leave it out."));
        }
        if strategy == PartitionStrategy::Hash && !Partitioning::can_hash(&ty) {
            let hint = "Use an integer, text, bytea, uuid, boolean, date or timestamp key.";
            return Err(Error::unsupported(format_args!("hash partitioning by type {ty}"), hint));
        }
        let mut order = self.declared_order(key.collation.clone())?;
        if strategy == PartitionStrategy::Range {
            order.collation = self.key_collation(table, &source, &order)?;
            if order.collation.is_none() && self.is_collated(table, &source, &order)? {
                let feature = format!("range partitioning by type {ty} in an ICU collation");
                return Err(Error::unsupported(feature, "Use text, or add COLLATE \"C\" to the key."));
            }
        }
        Ok(PartitionKey { source, ty, order })
    }

    /// Evaluates the bound of the new partition `name`. It must suit the key of `parent` and overlap no other bound.
    pub(super) async fn evaluate_bound(
        &mut self,
        parent: &Table,
        name: &str,
        written: &PartitionBound<String>,
    ) -> Result<PartitionBound<BoundValue>, Error> {
        let partitioning = partitioning_of(parent)?;
        let bound = match (partitioning.strategy, written) {
            (PartitionStrategy::Hash, PartitionBound::Default) => {
                return Err(invalid_table("a hash-partitioned table may not have a default partition"));
            }
            (_, PartitionBound::Default) => PartitionBound::Default,
            (PartitionStrategy::List, PartitionBound::List(texts)) => {
                let mut values: Vec<BoundValue> = Vec::new();
                for text in texts {
                    let value = self.bound_value(parent, &partitioning.keys[0], text).await?;
                    values.extend(values.iter().all(|known| known.encoded != value.encoded).then_some(value));
                }
                PartitionBound::List(values)
            }
            (PartitionStrategy::Range, PartitionBound::Range { from, to }) => {
                let (from, to) =
                    (self.range_limits(parent, "FROM", from).await?, self.range_limits(parent, "TO", to).await?);
                if range_end(&from) >= range_end(&to) {
                    let [from, to] = [&from, &to].map(|limits| parent.range_text(limits, &self.context.format));
                    return Err(invalid_definition(format!("empty range bound specified for partition \"{name}\""))
                        .with_detail(format!(
                            "Specified lower bound {from} is greater than or equal to upper bound {to}."
                        )));
                }
                PartitionBound::Range { from, to }
            }
            (PartitionStrategy::Hash, &PartitionBound::Hash { modulus, remainder }) => {
                check_modulus(partitioning, modulus, remainder)?;
                PartitionBound::Hash { modulus, remainder }
            }
            (strategy, _) => {
                return Err(invalid_table(format!("invalid bound specification for a {} partition", strategy.word())));
            }
        };
        let Some(other) = partitioning.overlapping(&bound).map(|id| self.table(id).name) else { return Ok(bound) };
        let conflict =
            if bound == PartitionBound::Default { "conflicts with existing default" } else { "would overlap" };
        Err(invalid_definition(format!("partition \"{name}\" {conflict} partition \"{other}\"")))
    }

    async fn range_limits(
        &mut self,
        parent: &Table,
        word: &str,
        written: &[RangeLimit<String>],
    ) -> Result<Vec<RangeLimit<BoundValue>>, Error> {
        let keys = &partitioning_of(parent)?.keys;
        if written.len() != keys.len() {
            return Err(invalid_table(format!("{word} must specify exactly one value per partitioning column")));
        }
        if let Some(pair) =
            written.windows(2).find(|pair| !matches!(pair[0], RangeLimit::Value(_)) && pair[0] != pair[1])
        {
            let limit = if pair[0] == RangeLimit::MinValue { "MINVALUE" } else { "MAXVALUE" };
            let message = format!("every bound following {limit} must also be {limit}");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let mut limits = Vec::with_capacity(keys.len());
        for (limit, key) in written.iter().zip(keys) {
            limits.push(match limit {
                RangeLimit::MinValue => RangeLimit::MinValue,
                RangeLimit::MaxValue => RangeLimit::MaxValue,
                RangeLimit::Value(text) => match self.bound_value(parent, key, text).await? {
                    value if value.is_null() => return Err(invalid_definition("cannot specify NULL in range bound")),
                    value => RangeLimit::Value(value),
                },
            });
        }
        Ok(limits)
    }

    async fn bound_value(&mut self, parent: &Table, key: &PartitionKey, text: &str) -> Result<BoundValue, Error> {
        let name = key.text(parent, &str::to_owned);
        let expr = self.context.binder().default_expression(text, &name, key.type_in(parent))?;
        let value = without_transaction(&expr, &self.context).await?;
        Ok(BoundValue {
            encoded: BoundValue::encode(&value, &key.order)?,
            text: to_text(&value, &FormatSettings::default()),
        })
    }
}

fn check_modulus(partitioning: &Partitioning, modulus: u32, remainder: u32) -> Result<(), Error> {
    if modulus == 0 {
        return Err(invalid_table("modulus for hash partition must be an integer value greater than zero"));
    }
    if remainder >= modulus {
        return Err(invalid_table("remainder for hash partition must be less than modulus"));
    }
    let fits = |other: u32| modulus.is_multiple_of(other) || other.is_multiple_of(modulus);
    let mut bounds = partitioning.partitions.iter().map(|partition| &partition.bound);
    if bounds.any(|bound| matches!(bound, PartitionBound::Hash { modulus: other, .. } if !fits(*other))) {
        return Err(invalid_definition("every hash partition modulus must be a factor of the next larger modulus"));
    }
    Ok(())
}
