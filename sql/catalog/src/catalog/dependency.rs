//! The dependency graph, which decides RESTRICT and CASCADE and is shown as `pg_depend`.
//!
//! The edges of an object follow from its definition, so they cannot disagree with it, and rows of earlier releases
//! have them too. Only the edges that binding reveals are stored beside the definition ([`Table::uses`]).
//! The catalog indexes the edges between different objects in both directions.

use super::{Address, Catalog, Constraint, IndexKey, Object, Part, Table, TypeKind, UNACCENT};
use crate::parse::stored;

/// An edge of the graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency {
    pub dependent: Address,
    pub referenced: Address,
    pub kind: DependencyKind,
}

/// The effect on the dependent when the referenced object is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyKind {
    /// Dropping needs CASCADE.
    Normal,
    /// The dependent is dropped too, and can also be dropped alone.
    Automatic,
    /// The dependent is dropped too, and cannot be dropped alone.
    Internal,
}

use DependencyKind::{Automatic, Internal, Normal};

impl Catalog {
    /// All edges that start at an object or one of its parts.
    pub fn dependencies(&self, object: &Object) -> Vec<Dependency> {
        let mut edges = self.references_of(object);
        if let Object::Table(table) = object {
            edges.extend(edges_to_own_parts(table));
        }
        edges
    }

    /// The edges that lead from other objects to this object or one of its parts.
    pub fn dependents(&self, id: u32) -> Vec<Dependency> {
        let edges = self.dependent_objects(id).flat_map(|object| self.references_of(object));
        edges.filter(|edge| edge.referenced.object == id).collect()
    }

    /// The other objects that depend on this one, in the order of their ids. For a schema, these are its contents.
    pub fn dependent_objects(&self, id: u32) -> impl Iterator<Item = &Object> {
        self.referrers.range((id, 0)..=(id, u32::MAX)).filter_map(|(_, dependent)| self.object(*dependent))
    }

    /// The edges of an object that may lead to other objects.
    pub(super) fn references_of(&self, object: &Object) -> Vec<Dependency> {
        let mut edges = Vec::new();
        let mut add = |part, referenced, kind| {
            edges.push(Dependency { dependent: Address { object: object.id(), part }, referenced, kind });
        };
        if let Some(schema) = object.schema() {
            add(Part::Whole, Address::whole(schema.id), Normal);
        }
        match object {
            Object::Schema(_) | Object::Extension(_) | Object::Publication(_) | Object::Collation(_) => {}
            Object::Cast(cast) => {
                let types = [&cast.definition.source, &cast.definition.target];
                let types = types.into_iter().filter_map(|ty| Some(ty.definition(self)?.object.id()));
                types.chain(cast.definition.function).for_each(|id| add(Part::Whole, Address::whole(id), Normal));
            }
            Object::TextSearch(it) => {
                let dictionaries = it.dictionaries().filter(|oid| self.text_search_object(*oid).is_some());
                let extension = self.extension(UNACCENT).filter(|_| it.needs_unaccent()).map(|extension| extension.id);
                std::collections::BTreeSet::from_iter(dictionaries.chain(extension))
                    .into_iter()
                    .for_each(|id| add(Part::Whole, Address::whole(id), Normal));
            }
            Object::Routine(routine) if routine.is_range_constructor() => {
                add(Part::Whole, Address::whole(routine.result.oid()), Internal);
            }
            Object::Routine(routine) => {
                let types = routine.parameters.iter().map(|parameter| &parameter.ty).chain([&routine.result]);
                let types = types.filter_map(|ty| Some(Address::whole(ty.definition(self)?.object.id())));
                std::collections::BTreeSet::from_iter(types.chain(routine.uses.iter().copied()))
                    .into_iter()
                    .for_each(|used| add(Part::Whole, used, Normal));
            }
            Object::Type(definition) if definition.kind == TypeKind::Multirange => {
                add(Part::Whole, Address::whole(definition.shape.columns[0].ty.oid()), Internal);
            }
            Object::Type(definition) => {
                let has_one_value = definition.domain_value().is_some() || definition.is_of_ranges();
                self.shape_references(&definition.shape, has_one_value, add)
            }
            Object::Sequence(sequence) => {
                if let Some((table, column)) = sequence.owner {
                    let kind = if self.identity_of(sequence).is_some() { Internal } else { Automatic };
                    add(Part::Whole, Address { object: table, part: Part::Column(column) }, kind);
                }
            }
            Object::Table(table) => {
                self.shape_references(table, false, &mut add);
                table.parent.iter().for_each(|parent| add(Part::Whole, Address::whole(parent.table), Automatic));
                table.inheritance.parents.iter().for_each(|parent| add(Part::Whole, Address::whole(*parent), Normal));
                for membership in &table.memberships {
                    let own = Part::Membership(membership.id);
                    add(own, Address::whole(membership.publication), Automatic);
                    for id in membership.used_columns(table) {
                        add(own, Address { object: table.id, part: Part::Column(id) }, Normal);
                    }
                }
                for trigger in &table.triggers {
                    let own = Part::Trigger(trigger.id);
                    if trigger.built_in().is_none() {
                        add(own, Address::whole(trigger.function), Normal);
                    }
                    trigger.referenced.into_iter().for_each(|other| add(own, Address::whole(other), Automatic));
                    trigger
                        .columns
                        .iter()
                        .for_each(|id| add(own, Address { object: table.id, part: Part::Column(*id) }, Normal));
                }
                for key in &table.foreign_keys {
                    let index = self.link(table.id, key.id).ok().map(|link| Part::Index(link.visible_index().0));
                    for part in index.into_iter().chain(key.referenced.iter().copied().map(Part::Column)) {
                        add(Part::Constraint(key.id), Address { object: key.parent, part }, Normal);
                    }
                }
            }
        }
        edges
    }

    /// The edges from columns and expressions. A domain or a range as a whole depends on the type of its one column.
    fn shape_references(&self, shape: &Table, has_one_value: bool, mut add: impl FnMut(Part, Address, DependencyKind)) {
        shape.uses.iter().for_each(|(part, used)| add(*part, *used, Normal));
        let types = shape.columns.iter().map(|column| (column, column.domain.or_else(|| self.provider_of(&column.ty))));
        let converting = shape.shadow_table.iter().filter(|new| new.placement.is_none());
        let new_type = converting.map(|new| (&shape.columns[new.column], self.provider_of(&new.ty)));
        for (column, provider) in types.chain(new_type) {
            let part = if has_one_value { Part::Whole } else { Part::Column(column.id) };
            provider.into_iter().for_each(|id| add(part, Address::whole(id), Normal));
        }
        for column in &shape.columns {
            let part = if has_one_value { Part::Whole } else { Part::Column(column.id) };
            self.collation_address(column.collation.as_deref()).into_iter().for_each(|it| add(part, it, Normal));
        }
        for key in shape.partitioning.iter().flat_map(|partitioning| &partitioning.keys) {
            self.collation_address(key.order.written.as_deref())
                .into_iter()
                .for_each(|it| add(Part::Whole, it, Normal));
        }
        let defaults =
            shape.columns.iter().filter_map(|column| Some((Part::Default(column.id), column.default.as_ref()?)));
        let checks = shape.checks.iter().map(|check| (Part::Constraint(check.id), &check.expression));
        for (part, text) in defaults.chain(checks) {
            self.relations_in(text).for_each(|relation| add(part, relation, Normal));
            self.providers_in(text).into_iter().for_each(|id| add(part, Address::whole(id), Normal));
        }
        for index in &shape.indexes {
            let extensions =
                index.keys.iter().filter_map(|part| self.extension(index.operator_class(part)?.extension?));
            extensions.for_each(|extension| add(Part::Index(index.id), Address::whole(extension.id), Normal));
            let collations = index.keys.iter().filter_map(|key| self.collation_address(key.order.written.as_deref()));
            collations.for_each(|collation| add(Part::Index(index.id), collation, Normal));
            for text in index.keys.iter().filter_map(IndexKey::expression).chain(index.predicate.as_deref()) {
                let providers = self.providers_in(text).into_iter();
                providers.for_each(|id| add(Part::Index(index.id), Address::whole(id), Normal));
            }
        }
    }

    /// The existing relations that a stored expression names.
    fn relations_in(&self, text: &str) -> impl Iterator<Item = Address> + use<'_> {
        let address =
            |(schema, name): (String, String)| self.relation_address(self.relation(self.schema(&schema)?.id, &name)?.1);
        stored::relations(text).into_iter().filter_map(address)
    }
}

fn edges_to_own_parts(table: &Table) -> Vec<Dependency> {
    let mut edges = Vec::new();
    let address = |part| Address { object: table.id, part };
    let mut add = |from, to, kind| edges.push(Dependency { dependent: address(from), referenced: address(to), kind });
    table.view.iter().for_each(|_| add(Part::Query, Part::Whole, Internal));
    table.triggers.iter().for_each(|trigger| add(Part::Trigger(trigger.id), Part::Whole, Automatic));
    table.policies.iter().for_each(|policy| add(Part::Policy(policy.id), Part::Whole, Automatic));
    table.memberships.iter().for_each(|membership| add(Part::Membership(membership.id), Part::Whole, Automatic));
    for column in table.columns.iter().filter(|column| column.default.is_some()) {
        let kind = if column.generated.is_some() { Internal } else { Automatic };
        add(Part::Default(column.id), Part::Column(column.id), kind);
    }
    for index in table.visible_indexes().filter(|index| !index.is_constraint()) {
        for (_, column) in table.columns.iter().enumerate().filter(|(position, _)| index.uses(table, *position)) {
            add(Part::Index(index.id), Part::Column(column.id), Automatic);
        }
    }
    for constraint in table.constraints() {
        let own = Part::Constraint(constraint.id());
        constraint.columns(table).into_iter().for_each(|id| add(own, Part::Column(id), Automatic));
        if let Constraint::Key(index) = &constraint {
            add(Part::Index(index.id), own, Internal);
        }
    }
    edges
}
