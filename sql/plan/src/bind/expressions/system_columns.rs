//! The system columns `ctid`, `tableoid`, `xmin` and `xmax`. They are expressions over a row's columns and its key.

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::Level;
use crate::bind::name_scope::Clause;
use crate::bind::privileges::ReferencedColumns;
use crate::catalog::Table;
use crate::context::EvalContext;
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};
use crate::extended::tid::Tid;
use crate::functions::{BinaryOp, Body, FunctionSig, Volatility, key_of_address, written_xmin, xmin_of_address};
use crate::key::STORAGE_ID_LENGTH;
use crate::logical::conditions::is_row_independent;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::types::{Extended, Type};
use crate::value::Value;
use quorate_sql_catalog::row_identifiers::FIRST_TID;

/// The name of the function from a table's [`key_space`] and a row's key to its `ctid`.
const ROW_IDENTIFIER: &str = "row_identifier";
/// The name of the function from a `ctid` to a part of the row's key.
pub(crate) const KEY_OF_CTID: &str = "row_key";
/// The name of the function from a cursor to the key of its current row, or to a part of it.
pub(crate) const CURRENT_KEY: &str = "current_of";

pub(crate) fn stable_call(name: &str, arguments: Vec<(Expr, Type)>, result: Type, body: Body) -> TypedExpr {
    let (arguments, types) = arguments.into_iter().unzip();
    let function =
        FunctionSig { volatility: Volatility::Stable, ..FunctionSig::new(name, types, result.clone(), body) };
    TypedExpr::new(Expr::Function(Box::new(function), arguments), result)
}

fn identify(context: &dyn EvalContext, row: &[Value]) -> Result<Value, Error> {
    let identifiers = context.row_identifiers().ok_or_else(|| Error::unsupported("ctid in this place", ""))?;
    quorate_budget::check()?;
    Ok(Value::of(identifiers.lock().identify(row)))
}

/// From a `tid`, a [`key_space`] and an ordinal to that part of the row's key; NULL if the table has no such row.
fn key_part(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let (tid, ordinal) = (*arguments[0].datum::<Tid>()?, arguments[2].as_i64().unwrap_or(0) as usize);
    let part = context.row_identifiers().and_then(|identifiers| {
        identifiers.lock().row(tid).filter(|row| row[0] == arguments[1])?.get(ordinal).cloned()
    });
    Ok(part.unwrap_or(Value::Null))
}

/// Names the table and the form of its keys. Unlike the storage id, it stays the same when the table is moved.
fn key_space(table: &Table) -> Value {
    let columns = table.key_columns().iter().map(|position| &table.columns[*position]);
    let parts = columns.flat_map(|column| [column.id as u32, column.ty.base().oid()]);
    Value::bytes(Vec::from_iter(std::iter::once(table.id).chain(parts).flat_map(u32::to_be_bytes)))
}

/// From the key of a row to the part that a move of its table keeps.
fn without_storage_id(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    match &arguments[0] {
        Value::Bytes(key) => Ok(Value::bytes(key.get(STORAGE_ID_LENGTH..).unwrap_or_default())),
        _ => Err(Error::internal("a row came without its key")),
    }
}

/// The key of a row, from the column in which its scan gives a key or, if the statement reads `xmin`, an address.
pub(crate) fn row_key(ordinal: usize, reads_xmin: bool) -> Expr {
    let column = Expr::Column(ordinal);
    if reads_xmin { Expr::Function(Box::new(key_of_address()), vec![column]) } else { column }
}

/// The version of a row, from the column in which its scan gives an address.
pub(crate) fn row_xmin(ordinal: usize) -> (Expr, Type) {
    (Expr::Function(Box::new(xmin_of_address()), vec![Expr::Column(ordinal)]), Extended::Xid.ty())
}

impl Level {
    fn ctid(&mut self, relation: usize, table: &Table, reads_xmin: bool, position: Option<u32>) -> TypedExpr {
        let mut row = vec![(Expr::Constant(key_space(table)), Type::Bytea)];
        for column in table.key_columns().iter().filter(|_| !table.needs_row_key()) {
            row.push((
                Expr::Column(self.column_ordinal(relation, *column, position)),
                table.columns[*column].ty.base(),
            ));
        }
        if table.needs_row_key() {
            self.relations[relation].referenced.iter().for_each(|named| named.record(0..table.columns.len()));
            let mut key = row_key(self.key_ordinal(relation), reads_xmin);
            // The rows of different partitions or children may differ only in their storage ids.
            if !table.is_partitioned() && !table.has_children() {
                key = stable_call("row_id", vec![(key, Type::Bytea)], Type::Bytea, Body::Code(without_storage_id)).expr;
            }
            row.push((key, Type::Bytea));
        }
        stable_call(ROW_IDENTIFIER, row, Extended::Tid.ty(), Body::Code(identify))
    }

    /// `leaf` computes it from the whole row of a partitioned table.
    fn tableoid(&mut self, relation: usize, leaf: Option<Expr>) -> TypedExpr {
        let own = self.relations[relation].system_oid.unwrap_or(self.relations[relation].table);
        let mut oid = leaf.unwrap_or(Expr::Constant(Value::Oid(own)));
        oid.map_columns(&mut |column| self.hidden_ordinal(relation, column, None));
        if self.nullable.contains(&relation) {
            let branches = vec![(Expr::Column(self.presence_ordinal(relation)), oid)];
            oid = Expr::Case { branches, otherwise: Box::new(Expr::Constant(Value::Null)) };
        }
        // A bare constant would be taken for a literal.
        TypedExpr::new(Expr::Coalesce(vec![oid]), Type::Oid)
    }
}

impl Binder<'_> {
    /// The system column that a name means in the level `distance` further out; `None` if it means none.
    pub(crate) fn system_column(
        &mut self,
        distance: usize,
        alias: Option<&String>,
        name: &str,
        position: Option<u32>,
    ) -> Result<Option<TypedExpr>, Error> {
        if !matches!(name, "ctid" | "tableoid" | "xmax" | "xmin" | "cmin" | "cmax") {
            return Ok(None);
        }
        let outer = self.outer.len() - distance;
        let level = self.outer.get_mut(outer).unwrap_or(&mut self.level);
        let is_candidate = |at: &usize| {
            let relation = &level.relations[*at];
            let is_view = self.catalog.table_by_id(relation.table).is_some_and(|table| !table.has_storage());
            (relation.referenced.is_some() || (matches!(name, "tableoid" | "xmin") && relation.system_oid.is_some()))
                && !is_view
                && !level.is_behind_alias(*at)
                && alias.is_none_or(|alias| relation.alias == *alias)
        };
        let relation = match level.nameable(alias.is_some()).filter(is_candidate).collect::<Vec<_>>()[..] {
            [] => return Ok(None),
            [relation] => relation,
            _ => {
                let message = format!("column reference \"{name}\" is ambiguous");
                return Err(Error::new(SqlState::AMBIGUOUS_COLUMN, message).located(position));
            }
        };
        let (found, is_returning) = (&level.relations[relation], level.scope.clause == Clause::Returning);
        found.referenced.iter().for_each(ReferencedColumns::record_system_column);
        // A historical snapshot may have other columns.
        let is_same = |table: &Table| {
            table.columns.iter().map(|it| it.number()).eq(found.columns.iter().map(|it| it.number).filter(|it| *it > 0))
        };
        let table = self.catalog.table_by_id(found.table).filter(|table| is_same(table));
        match (name, table, &self.mode.returned_xmax) {
            _ if level.row_versions.contains(&relation) && !matches!(name, "ctid" | "tableoid") => {
                Err(Error::unsupported(format_args!("the system column {name} of OLD or NEW"), "").located(position))
            }
            // The current bounds need not be those of the snapshot.
            ("tableoid", Some(table), _)
                if (table.is_partitioned() || table.has_children()) && !self.as_of_snapshots.is_empty() =>
            {
                let feature = "tableoid of a parent table with AS OF SYSTEM TIME";
                Err(Error::unsupported(feature, "Use BEGIN AS OF SYSTEM TIME.").located(position))
            }
            ("tableoid", Some(table), _) if table.has_children() => {
                if is_returning {
                    let feature = "tableoid of a table with children in RETURNING";
                    return Err(Error::unsupported(feature, "Name the child table instead.").located(position));
                }
                let key = (Expr::Column(level.key_ordinal(relation)), Type::Bytea);
                Ok(Some(super::tableoid::child_table_oid(self.catalog, table, key)))
            }
            ("tableoid", ..) => {
                let leaf =
                    table.filter(|table| table.is_partitioned()).map(|table| self.leaf_oid(table)).transpose()?;
                Ok(Some(self.outer.get_mut(outer).unwrap_or(&mut self.level).tableoid(relation, leaf)))
            }
            ("ctid", Some(table), _) if !table.needs_row_key() || !is_returning => {
                Ok(Some(level.ctid(relation, table, self.reads_xmin, position)))
            }
            // Tools select it to notice changes of an object. No transaction wrote these rows.
            ("xmin", ..) if found.system_oid.is_some() => {
                Ok(Some(TypedExpr::new(Expr::Coalesce(vec![Expr::Constant(Value::Null)]), Type::Oid)))
            }
            ("xmin", ..) if self.context.grid_semantics() < Semantics::of_level(feature_level::ROW_VERSIONS) => {
                let hint = "Finalize the upgrade with quorate-admin gridUpgrade -finalize.";
                Err(Error::unsupported("the system column xmin below feature level 4", hint).located(position))
            }
            ("xmin", _, xmax)
                if is_returning && relation == 0 && (xmax.is_some() || self.mode.returns_updated_rows) =>
            {
                Ok(Some(TypedExpr::new(Expr::Function(Box::new(written_xmin()), Vec::new()), Extended::Xid.ty())))
            }
            ("xmin", Some(_), _) if !(is_returning && relation == 0) && found.overlay.is_none() => {
                self.reads_xmin = true;
                let (xmin, ty) = row_xmin(level.key_ordinal(relation));
                Ok(Some(TypedExpr::new(xmin, ty)))
            }
            ("xmax", _, Some(xmax)) if is_returning && distance == 0 => {
                Ok(Some(TypedExpr::new(xmax.clone(), Type::Int64)))
            }
            _ => {
                let hint = "Identify rows by a primary key, and keep a version number in a column.";
                Err(Error::unsupported(format_args!("the system column {name} in this place"), hint).located(position))
            }
        }
    }

    /// Turns each conjunct `ctid = value` into a condition on the row's key, which an access path can use. An upper
    /// bound gets a condition without columns, so that a range of blocks below all values reads nothing.
    pub(crate) fn look_up_by_ctid(&mut self, condition: &mut Expr) -> Result<(), Error> {
        let (function, row, tid) = match condition {
            Expr::And(conjuncts) => return conjuncts.iter_mut().try_for_each(|it| self.look_up_by_ctid(it)),
            Expr::Binary(binary) if binary.0.op == BinaryOp::Equal => match (&binary.1, &binary.2) {
                (Expr::Function(function, row), tid) | (tid, Expr::Function(function, row))
                    if function.name == ROW_IDENTIFIER && is_row_independent(tid) && !tid.is_relational() =>
                {
                    (function, row, tid)
                }
                _ => return Ok(()),
            },
            Expr::Binary(binary) if matches!(binary.0.op, BinaryOp::Less | BinaryOp::LessEqual) => {
                let (_, ctid, bound) = &**binary;
                if matches!(ctid, Expr::Function(function, _) if function.name == ROW_IDENTIFIER)
                    && is_row_independent(bound)
                    && !bound.is_relational()
                {
                    let [bound, first] = [bound.clone(), Expr::Constant(Value::of(FIRST_TID))]
                        .map(|tid| TypedExpr::new(tid, Extended::Tid.ty()));
                    let is_reached = self.binary(BinaryOp::GreaterEqual, bound, first)?.expr;
                    *condition = Expr::And(vec![is_reached, condition.clone()]);
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        let mut conjuncts = Vec::new();
        for (ordinal, (column, ty)) in row.iter().zip(&function.arguments).enumerate().skip(1) {
            let ordinal = (Expr::Constant(Value::Int64(ordinal as i64)), Type::Int64);
            let arguments = vec![(tid.clone(), Extended::Tid.ty()), (row[0].clone(), Type::Bytea), ordinal];
            let part = stable_call(KEY_OF_CTID, arguments, ty.clone(), Body::Code(key_part));
            conjuncts.push(self.binary(BinaryOp::Equal, TypedExpr::new(column.clone(), ty.clone()), part)?.expr);
        }
        *condition = Expr::And(conjuncts);
        Ok(())
    }
}
