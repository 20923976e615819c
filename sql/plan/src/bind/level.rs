//! One level of a query while it is bound: its relations, their used columns, and the aggregates and windows found so
//! far.

use std::ops::Range;
use std::sync::Arc;

use sqlparser::ast;

use super::name_scope::{Clause, NameScope};
use super::privileges::ReferencedColumns;
use super::typed_expr::{Collation, Declaration, TypedExpr};
use crate::error::{Error, SqlState};
use crate::logical::expression::Expr;
use crate::logical::query::TableToLock;
use crate::logical::relational::{AggregateCall, WindowCall};
use crate::response::Column;
use crate::storage::RowLock;
use crate::types::Type;

/// A column that a query can name.
#[derive(Clone, Debug)]
pub struct RelationColumn {
    /// The name.
    pub name: String,
    /// The type.
    pub ty: Type,
    /// The column's number in its table, from 1; 0 if it is not one of a table.
    pub number: i16,
    /// The name of its collation, unless that is the default.
    pub collation: Option<Arc<str>>,
    /// Whether it is of a domain.
    pub declaration: Declaration,
}

impl From<(String, Type)> for RelationColumn {
    fn from((name, ty): (String, Type)) -> RelationColumn {
        RelationColumn { name, ty, number: 0, collation: None, declaration: Declaration::Unknown }
    }
}

impl From<&Column> for RelationColumn {
    fn from(column: &Column) -> RelationColumn {
        let declaration = column.domain.map_or(Declaration::Unknown, Declaration::Domain);
        RelationColumn {
            collation: column.collation.clone(),
            declaration,
            ..(column.name.clone(), column.ty.clone()).into()
        }
    }
}

/// A subquery refers to an aggregate of an enclosing query as the column at this ordinal plus the aggregate's number,
/// until that query's grouping is bound.
pub(crate) const OUTER_AGGREGATES: usize = usize::MAX / 2;
/// The same for its calls of GROUPING.
pub(crate) const OUTER_GROUPINGS: usize = usize::MAX / 4 * 3;

/// An item of FROM.
#[derive(Clone, Debug)]
pub struct Relation {
    /// The name by which columns may be qualified.
    pub alias: String,
    /// The schema by which the name may be qualified; `None` once there is an alias.
    pub schema: Option<String>,
    /// The table's id, or 0.
    pub table: u32,
    /// All columns.
    pub columns: Vec<RelationColumn>,
    /// The referenced columns, if they require a privilege.
    pub referenced: Option<ReferencedColumns>,
    /// Its columns have the names that stored text knows. Those that were added to the table later have none.
    pub is_pinned: bool,
    /// The `tableoid` of a system table.
    pub system_oid: Option<u32>,
    /// Set if it is a view that is written or locked. `columns` are then those of the base table, without names.
    pub overlay: Option<Overlay>,
    /// Set for a subquery or view that a locking clause applies to. Hidden columns have the rows of these tables.
    pub tables_to_lock: Option<Vec<TableToLock>>,
}

/// The columns of a view over a relation that has the rows of the base table.
#[derive(Clone, Debug)]
pub struct Overlay {
    pub(crate) columns: Vec<RelationColumn>,
    /// Over the base table's row.
    pub(crate) values: Vec<Expr>,
    /// The columns of lower layers whose privileges a read of any column needs.
    pub(crate) reads: Vec<(ReferencedColumns, Vec<usize>)>,
    /// The conditions of each layer, the lowest first, and whether that layer is a security barrier.
    pub(super) conditions: Vec<(Vec<Expr>, bool)>,
}

/// The `number` of the hidden column that is true in every row of its relation.
const PRESENCE: i16 = -1;
/// The `number` of the hidden column with the key of a table's rows.
const ROW_KEY: i16 = -2;

/// The column number of an added column in the work table. `*` skips it there.
pub(crate) const UNEXPANDED: i16 = -3;

impl RelationColumn {
    /// A result column with its name, type and collation.
    pub(crate) fn as_result(&self) -> Column {
        let (collation, domain) = (self.collation.clone(), self.declaration.domain());
        Column { collation, domain, ..Column::plain(self.name.clone(), self.ty.clone()) }
    }

    pub(crate) fn is_presence(&self) -> bool {
        self.number == PRESENCE
    }
}

impl Relation {
    /// The columns that names refer to. Hidden ones have no name.
    pub(crate) fn shown_columns(&self) -> &[RelationColumn] {
        self.overlay.as_ref().map_or(&self.columns, |overlay| &overlay.columns)
    }

    /// The indexes of the shown columns that `relation.*` expands to.
    pub(crate) fn visible_columns(&self) -> Vec<usize> {
        let columns = self.shown_columns();
        (0..columns.len()).filter(|column| !columns[*column].name.is_empty()).collect()
    }
}

/// A column of a level's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsedColumn {
    /// The relation, by its index in FROM.
    pub relation: usize,
    /// The column in it.
    pub column: usize,
    /// Where it was first named, for errors.
    pub position: Option<u32>,
}

/// A column that JOIN ... USING or NATURAL JOIN merges from two.
#[derive(Clone, Debug)]
pub struct MergedColumn {
    /// The name.
    pub name: String,
    /// Its value.
    pub expr: Expr,
    /// The type of both sides.
    pub ty: Type,
    /// The merged collation of both sides.
    pub collation: Collation,
    /// The columns that it replaces. An unqualified name refers to it, and `*` returns it once.
    pub hides: Vec<Star>,
    /// The two columns that are compared.
    pub sides: [Star; 2],
    /// The relations of its join.
    pub relations: std::ops::Range<usize>,
    /// The column whose value it has without a conversion, if there is one.
    pub origin: Option<Star>,
}

/// A column of `*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Star {
    /// A relation's.
    Column {
        /// The relation, by its index in FROM.
        relation: usize,
        /// The column in it.
        column: usize,
    },
    /// A column made by USING, by its index in [`Level::merged`].
    Merged(usize),
    /// One of a join with an alias.
    Joined {
        /// The alias, by its index in [`Level::join_aliases`].
        join: usize,
        /// The column in it.
        column: usize,
    },
}

/// The name of a join, and those of its columns.
#[derive(Clone, Debug)]
pub(crate) struct JoinAlias {
    pub(crate) name: String,
    pub(crate) relations: Range<usize>,
    pub(crate) columns: Vec<(String, Star)>,
    /// False for the alias after USING, which only qualifies the merged columns.
    pub(crate) hides_relations: bool,
    /// The names and schemas of the relations inside it, then those of the aliases inside it.
    pub(super) hidden: Vec<(String, Option<String>)>,
}

/// One query level.
#[derive(Debug)]
pub struct Level {
    /// FROM, from left to right.
    pub relations: Vec<Relation>,
    /// Of the expression that is being bound.
    pub(crate) scope: NameScope,
    /// The row that expressions see holds these columns, in this order.
    pub used: Vec<UsedColumn>,
    /// The relations of FROM that refer to others on their left.
    pub lateral: Vec<usize>,
    /// The relations for which an outer join may supply NULLs.
    pub nullable: Vec<usize>,
    /// The relations that are calls of a function with a scalar result. Their whole row is that value.
    pub scalar_functions: Vec<usize>,
    /// The names after FOR UPDATE OF or FOR SHARE OF, or `None` for a clause without OF, each with its lock.
    pub(crate) locked: Vec<(Option<String>, RowLock)>,
    /// Columns made by USING.
    pub merged: Vec<MergedColumn>,
    /// The aliases of joins, inner ones first.
    pub(crate) join_aliases: Vec<JoinAlias>,
    /// The columns that `*` expands to.
    pub star: Vec<Star>,
    /// WINDOW.
    pub named_windows: Vec<ast::NamedWindowDefinition>,
    /// Aggregates found so far.
    pub aggregates: Vec<AggregateCall>,
    /// Window functions found so far.
    pub windows: Vec<WindowCall>,
    /// Set-returning functions found so far: their arrays, with the type of the elements.
    pub srf_calls: Vec<(Expr, Type)>,
    /// Whether GROUPING was found.
    pub grouping: bool,
    /// The arguments of its calls of GROUPING that are written in subqueries.
    pub(crate) groupings_in_subqueries: Vec<Vec<Expr>>,
    /// Whether FROM is certain to give no rows.
    pub is_always_empty: bool,
    /// The relations for the old and the new row of RETURNING, which come last.
    pub(crate) row_versions: std::ops::Range<usize>,
    /// Whether the first relation is the target of MERGE.
    pub(crate) is_of_merge: bool,
}

impl Level {
    /// A level whose expressions are in `clause` unless another scope is entered.
    pub fn new(relation: Option<Relation>, clause: Clause) -> Level {
        let relations: Vec<Relation> = relation.into_iter().collect();
        let columns = relations.first().map(Relation::visible_columns).unwrap_or_default();
        Level {
            scope: clause.into(),
            star: columns.into_iter().map(|column| Star::Column { relation: 0, column }).collect(),
            named_windows: Vec::new(),
            relations,
            used: Vec::new(),
            lateral: Vec::new(),
            nullable: Vec::new(),
            scalar_functions: Vec::new(),
            locked: Vec::new(),
            merged: Vec::new(),
            join_aliases: Vec::new(),
            aggregates: Vec::new(),
            windows: Vec::new(),
            srf_calls: Vec::new(),
            grouping: false,
            groupings_in_subqueries: Vec::new(),
            is_always_empty: false,
            row_versions: 0..0,
            is_of_merge: false,
        }
    }

    /// The column that a name means here; `None` if there is none.
    ///
    /// # Errors
    /// 42702 for a name that several relations have.
    pub(crate) fn find(
        &mut self,
        qualifier: Option<(Option<&String>, &String)>,
        name: &str,
        position: Option<u32>,
    ) -> Result<Option<TypedExpr>, Error> {
        Ok(self.find_star(qualifier, name)?.map(|star| self.typed(star, position)))
    }

    /// As [`Level::find`], without using the column.
    pub(crate) fn find_star(
        &self,
        qualifier: Option<(Option<&String>, &String)>,
        name: &str,
    ) -> Result<Option<Star>, Error> {
        let found = self.candidates(qualifier, name)?;
        if qualifier.is_none() {
            // The latest merged column of a name replaces the earlier ones. Others may belong to relations that are not
            // visible here.
            let stands_for_all = |merged: &MergedColumn| {
                merged.name == name && !found.is_empty() && found.iter().all(|column| merged.hides.contains(column))
            };
            if let Some(merged) = self.merged.iter().rposition(stands_for_all) {
                return Ok(Some(Star::Merged(merged)));
            }
        }
        match found[..] {
            [] => Ok(None),
            [star] => Ok(Some(star)),
            _ => Err(Error::new(SqlState::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))),
        }
    }

    /// The visible columns with this name, before USING merges any.
    pub(crate) fn candidates(
        &self,
        qualifier: Option<(Option<&String>, &String)>,
        name: &str,
    ) -> Result<Vec<Star>, Error> {
        let (mut found, mut tables) = (Vec::new(), 0);
        for relation in self.nameable(qualifier.is_some()) {
            let candidate = &self.relations[relation];
            let is_meant = qualifier.is_none_or(|(schema, table)| {
                candidate.alias == *table && schema.is_none_or(|schema| candidate.schema.as_ref() == Some(schema))
            });
            if is_meant && !self.is_behind_alias(relation) {
                let columns = candidate.shown_columns().iter().enumerate().filter(|(_, column)| column.name == name);
                found.extend(columns.map(|(column, _)| Star::Column { relation, column }));
                tables += 1;
            }
        }
        for (join, alias) in self.visible_aliases() {
            if qualifier.map_or(alias.hides_relations, |(schema, table)| schema.is_none() && alias.name == *table) {
                found.extend(self.joined_columns(join).into_iter().filter(|star| self.star_name(*star) == name));
                tables += 1;
            }
        }
        match qualifier {
            Some((_, table)) if tables > 1 => Err(ambiguous_table(table)),
            _ => Ok(found),
        }
    }

    pub(crate) fn star_name(&self, star: Star) -> &str {
        match star {
            Star::Column { relation, column } => &self.relations[relation].shown_columns()[column].name,
            Star::Merged(merged) => &self.merged[merged].name,
            Star::Joined { join, column } => &self.join_aliases[join].columns[column].0,
        }
    }

    /// Whether `*` leaves it out.
    pub(crate) fn is_unexpanded(&self, star: Star) -> bool {
        matches!(star, Star::Column { relation, column }
            if self.relations[relation].shown_columns()[column].number == UNEXPANDED)
    }

    /// The value and type of a column.
    pub(crate) fn typed(&mut self, star: Star, position: Option<u32>) -> TypedExpr {
        match star {
            Star::Column { relation, column } => {
                let found = &self.relations[relation].shown_columns()[column];
                let (ty, collation) = (found.ty.clone(), Collation::of_column(found.collation.as_ref()));
                let declaration = found.declaration;
                TypedExpr { collation, declaration, ..TypedExpr::new(self.value(relation, column, position), ty) }
            }
            Star::Merged(merged) => {
                let MergedColumn { expr, ty, collation, .. } = &self.merged[merged];
                TypedExpr { collation: collation.clone(), ..TypedExpr::new(expr.clone(), ty.clone()) }
            }
            Star::Joined { join, column } => self.typed(self.join_aliases[join].columns[column].1, position),
        }
    }

    /// The relations that names may refer to, by their indexes in FROM.
    pub(crate) fn visible(&self) -> std::ops::Range<usize> {
        self.scope.relations.clone().unwrap_or(0..self.relations.len() - self.row_versions.len())
    }

    /// As [`Level::visible`]. A reference that `has_relation_name` may also mean a row version of RETURNING.
    pub(crate) fn nameable(&self, has_relation_name: bool) -> impl Iterator<Item = usize> + use<> {
        self.visible().chain(if has_relation_name { self.row_versions.clone() } else { 0..0 })
    }

    pub(crate) fn is_visible(&self, schema: Option<&String>, alias: &str) -> bool {
        self.nameable(true)
            .map(|ordinal| &self.relations[ordinal])
            .any(|relation| relation.alias == alias && (schema.is_none() || relation.schema.as_ref() == schema))
            || (schema.is_none() && self.join_named(alias).is_some())
    }

    /// The value of a shown column.
    pub(crate) fn value(&mut self, relation: usize, column: usize, position: Option<u32>) -> Expr {
        let Relation { overlay: Some(overlay), referenced: named, .. } = &self.relations[relation] else {
            return Expr::Column(self.column_ordinal(relation, column, position));
        };
        named.iter().for_each(|named| named.record([column]));
        overlay.reads.iter().for_each(|(named, columns)| named.record(columns.iter().copied()));
        let mut value = overlay.values[column].clone();
        value.map_columns(&mut |base| self.hidden_ordinal(relation, base, position));
        if self.row_versions.contains(&relation) && !matches!(value, Expr::Column(_)) {
            let branches = vec![(Expr::Column(self.presence_ordinal(relation)), value)];
            return Expr::Case { branches, otherwise: Box::new(crate::logical::conditions::null()) };
        }
        value
    }

    /// The table's id and the column's number that a result reports for the column at this ordinal.
    pub(crate) fn origin(&self, ordinal: usize) -> (u32, i16) {
        let (relation, column) = self.column_at(ordinal);
        let is_it = |value: &Expr| matches!(value, Expr::Column(base) if *base == self.used[ordinal].column);
        let number = match &relation.overlay {
            Some(overlay) => overlay.values.iter().position(is_it).map_or(0, |shown| overlay.columns[shown].number),
            None => column.number,
        };
        if number > 0 { (relation.table, number) } else { (0, 0) }
    }

    /// The ordinal of a column in the rows. The column is added if it is not used yet.
    pub fn column_ordinal(&mut self, relation: usize, column: usize, position: Option<u32>) -> usize {
        self.relations[relation].referenced.iter().for_each(|named| named.record([column]));
        self.hidden_ordinal(relation, column, position)
    }

    /// The same for a column that is needed to find or lock rows, and whose values the user learns nothing of.
    pub(crate) fn hidden_ordinal(&mut self, relation: usize, column: usize, position: Option<u32>) -> usize {
        let known = self.used.iter().position(|used| (used.relation, used.column) == (relation, column));
        known.unwrap_or_else(|| {
            self.used.push(UsedColumn { relation, column, position });
            self.used.len() - 1
        })
    }

    /// The ordinal of the key of a table's rows. Only a tree of operators can provide it.
    pub(crate) fn key_ordinal(&mut self, relation: usize) -> usize {
        let column = self.key_column(relation);
        self.hidden_ordinal(relation, column, None)
    }

    /// The hidden column for the key, which directly follows those of the table.
    fn key_column(&mut self, relation: usize) -> usize {
        let relation = &mut self.relations[relation];
        let column = relation.columns.iter().take_while(|column| column.number >= 0).count();
        if relation.columns.len() == column {
            relation.columns.push(RelationColumn { number: ROW_KEY, ..(String::new(), Type::Bytea).into() });
        }
        column
    }

    /// Whether the column at this ordinal is the key of a table's rows.
    pub(crate) fn is_key(&self, ordinal: usize) -> bool {
        self.column_at(ordinal).1.number == ROW_KEY
    }

    pub(crate) fn uses_key(&self) -> bool {
        (0..self.used.len()).any(|ordinal| self.is_key(ordinal))
    }

    /// The ordinal of a hidden column that is NULL only where an outer join found no row of the relation.
    pub(crate) fn presence_ordinal(&mut self, relation: usize) -> usize {
        self.key_column(relation);
        let columns = &mut self.relations[relation].columns;
        let column = columns.iter().position(RelationColumn::is_presence).unwrap_or_else(|| {
            columns.push(RelationColumn { number: PRESENCE, ..(String::new(), Type::Bool).into() });
            columns.len() - 1
        });
        self.hidden_ordinal(relation, column, None)
    }

    /// Makes the rows hold all columns of the first relation in their order, before any other use.
    pub fn use_all(&mut self) {
        let columns = self.relations.first().map_or(0, |relation| relation.columns.len());
        self.used = (0..columns).map(|column| UsedColumn { relation: 0, column, position: None }).collect();
    }

    /// The columns used of one relation.
    pub fn used_columns_of(&self, relation: usize) -> Vec<usize> {
        self.used.iter().filter(|used| used.relation == relation).map(|used| used.column).collect()
    }

    /// The column at an ordinal of the rows, and its relation.
    pub fn column_at(&self, ordinal: usize) -> (&Relation, &RelationColumn) {
        let used = self.used[ordinal];
        let relation = &self.relations[used.relation];
        (relation, &relation.columns[used.column])
    }
}

/// 42P09.
pub(crate) fn ambiguous_table(name: &str) -> Error {
    Error::new(SqlState::AMBIGUOUS_ALIAS, format!("table reference \"{name}\" is ambiguous"))
}
