//! UNION, INTERSECT and EXCEPT.

use super::*;

impl Translator {
    pub(super) fn set(&mut self, kind: SetKind, all: bool, left: &Node, right: &Node) -> Result<Relation, Error> {
        let (left, right) = (self.node(left)?, self.node(right)?);
        if left.domain.is_empty() && right.domain.is_empty() {
            return self.combined(kind, all, exact(left)?, exact(right)?);
        }
        // What a row is for is a part of it.
        let whole = self.domain_types()?.len();
        let (left, right) = (self.carried_first(left)?, self.carried_first(right)?);
        Ok(self.combined(kind, all, left, right)?.carrying(whole))
    }

    fn combined(&mut self, kind: SetKind, all: bool, left: Relation, right: Relation) -> Result<Relation, Error> {
        let types = left.types.clone();
        if kind == SetKind::Union {
            // The same names on both sides: the engine drops an empty side, and then looks for the names of the first in what is left.
            let names = left.plan.schema().columns().into_iter().map(|column| column.name);
            let columns = right.plan.schema().columns().into_iter().map(EngineExpr::Column);
            let renamed: Vec<EngineExpr> = columns.zip(names).map(|(column, name)| column.alias(name)).collect();
            let plan = build(start(left.plan).union(build(start(right.plan).project(renamed))?))?;
            let union = self.renamed(plan, types)?;
            return if all { Ok(union) } else { self.distinct(union) };
        }
        // Rows of the left side with, or without, an equal one on the right; with ALL the n-th of equal rows goes with the n-th.
        let side = |this: &mut Self, side: Relation| -> Result<(Relation, Vec<String>), Error> {
            let side = if all { side } else { this.distinct(side)? };
            let width = side.columns.len();
            let keys: Vec<(EngineExpr, Type)> = side
                .columns
                .iter()
                .zip(&side.types)
                .map(|(name, ty)| (comparable(column(name), ty), if is_keyed(ty) { Type::Bytea } else { ty.clone() }))
                .collect();
            let (side, mut keys) = this.extended(side, keys)?;
            if !all {
                return Ok((side, keys));
            }
            let by = |name: &String| {
                let place = side.columns.iter().position(|column| column == name).unwrap_or(width);
                (Expr::Column(place), side.types[place].clone())
            };
            let call = WindowCall {
                function: WindowFunction::RowNumber,
                arguments: Vec::new(),
                filter: None,
                partition_by: keys.iter().map(by).collect(),
                order_by: Vec::new(),
                frame: Frame::up_to_current(FrameUnit::Rows),
                ty: Type::Int64,
            };
            let width = side.columns.len();
            let numbered = this.windowed(side, width, &call)?;
            keys.extend(numbered.columns.last().cloned());
            Ok((numbered, keys))
        };
        let width = types.len();
        let (left, left_keys) = side(self, left)?;
        let (right, right_keys) = side(self, right)?;
        let kind = if kind == SetKind::Intersect { JoinType::LeftSemi } else { JoinType::LeftAnti };
        let same = dependent::same_values(&left_keys, &right_keys).unwrap_or_else(|| lit(true));
        let plan = build(start(left.plan).join_on(right.plan, kind, [same]))?;
        let columns = left.columns[..width].to_vec();
        let shown: Vec<EngineExpr> = columns.iter().map(|name| column(name)).collect();
        Ok(Relation { plan: build(start(plan).project(shown))?, columns, types, domain: Vec::new() })
    }
}
