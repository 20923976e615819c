//! Round trips of random descriptors, and their behaviour on unknown fields and damage.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::catalog::testing::table;
use crate::catalog::{
    Address, CastDefinition, DictionaryTemplate, Estimate, PinnedName, PinnedNames, Policy, Role, RoutineParameter,
    SignatureType, TextSearchDefinition, Trigger, Updatability, View,
};
use crate::corrections::Semantics;
use crate::parse::ddl;
use crate::parse::ddl::{Action, Generated, SequenceOptions, Timing};
use crate::parse::privileges::{ObjectKind, Privileges};

fn text(rng: &mut StdRng) -> String {
    (0..rng.random_range(0..4)).map(|_| ['a', 'ä', '"'][rng.random_range(0..3)]).collect()
}

fn optional_text(rng: &mut StdRng) -> Option<String> {
    rng.random_bool(0.5).then(|| text(rng))
}

fn semantics(rng: &mut StdRng) -> Semantics {
    if rng.random() { Semantics::CURRENT } else { Semantics::default() }
}

fn acl(rng: &mut StdRng) -> Acl {
    let column = rng.random_bool(0.5).then_some(0);
    let grants = vec![AclItem {
        grantee: optional_text(rng),
        grantor: optional_text(rng),
        grantable: Privileges::SELECT,
        column,
        privileges: Privileges::SELECT | Privileges::USAGE,
    }];
    let withheld = grants.first().map(|first: &AclItem| first.privileges).unwrap_or_default();
    Acl { owner: optional_text(rng), grants, withheld }
}

fn index(rng: &mut StdRng) -> Index {
    let key = IndexKey {
        order: Default::default(),
        indexed: optional_text(rng).map_or(Indexed::Column(1), Indexed::Expression),
        ty: Type::Numeric(Some((10, -2))),
        descending: rng.random(),
        nulls_first: rng.random(),
        class: optional_text(rng),
    };
    Index {
        temporal_role: None,
        is_newer_than_snapshot: false,
        placement: None,
        has_interval_keys: false,
        id: rng.random(),
        storage_id: rng.random(),
        name: text(rng),
        role: Role::Unique,
        unique: rng.random(),
        nulls_not_distinct: rng.random(),
        timing: Timing::InitiallyDeferred,
        global: rng.random(),
        keys: vec![key],
        include: vec![1, 0],
        predicate: optional_text(rng),
        building: rng.random(),
        statistics: None,
        semantics: semantics(rng),
        replaces: rng.random_bool(0.5).then_some(0),
        exclusion: Vec::from_iter(
            optional_text(rng).map(|symbol| crate::catalog::ExclusionOperator { symbol, position: 0 }),
        ),
        method: crate::parse::ddl::IndexMethod {
            kind: crate::parse::ddl::AccessMethod::ALL[rng.random_range(0..6)],
            options: optional_text(rng).map(|value| ("fastupdate".to_owned(), value)).into_iter().collect(),
        },
    }
}

fn random_table(rng: &mut StdRng) -> Table {
    let mut new = table(rng.random(), &text(rng));
    (new.storage_id, new.version, new.acl) = (rng.random(), rng.random(), acl(rng));
    new.distribution = [new.distribution, Distribution::RowId, Distribution::Duplicate][rng.random_range(0..3)].clone();
    let column = &mut new.columns[1];
    (column.default, column.missing, column.semantics) = (optional_text(rng), optional_text(rng), semantics(rng));
    column.generated = rng.random_bool(0.5).then_some(Generated::IdentityAlways);
    new.indexes.push(index(rng));
    let (name, expression) = (text(rng), text(rng));
    new.checks.push(Check {
        id: rng.random(),
        name,
        expression,
        valid: rng.random(),
        semantics: semantics(rng),
        is_unenforced: false,
    });
    new.foreign_keys.push(ForeignKey {
        is_unenforced: false,
        id: rng.random(),
        name: text(rng),
        columns: vec![1, 0],
        parent: rng.random(),
        referenced: vec![4, 2],
        index: rng.random(),
        match_full: rng.random(),
        on_update: Action::Cascade,
        on_delete: Action::SetNull,
        set_on_delete: vec![1],
        timing: Timing::InitiallyImmediate,
        valid: rng.random(),
    });
    new.references.push(Reference {
        child: rng.random(),
        foreign_key: rng.random(),
        referenced: vec![0],
        is_unenforced: false,
    });
    new.shadow_table = optional_text(rng).map(|using| ShadowTable {
        storage_id: rng.random(),
        column: 1,
        ty: Type::Int64,
        using,
        indexes: vec![index(rng)],
        semantics: semantics(rng),
        placement: None,
    });
    new
}

fn with_triggers_and_policies(mut table: Table, rng: &mut StdRng) -> Table {
    table.triggers.push(Trigger {
        id: rng.random(),
        name: text(rng),
        time: ddl::TriggerTime::After,
        events: vec![ddl::TriggerEvent::Update],
        columns: vec![1],
        for_each_row: rng.random(),
        constraint: Some(Timing::InitiallyDeferred),
        referenced: Some(rng.random()),
        old_table: optional_text(rng),
        new_table: optional_text(rng),
        condition: optional_text(rng),
        function: rng.random(),
        arguments: vec![text(rng)],
        state: ddl::TriggerState::Replica,
    });
    table.policies.push(Policy {
        id: rng.random(),
        name: text(rng),
        is_permissive: rng.random(),
        command: ddl::PolicyCommand::Update,
        roles: vec![text(rng)],
        using: Some(crate::catalog::PolicyCondition {
            text: text(rng),
            names: PinnedNames { database: text(rng), ..Default::default() },
            table: PinnedName { name: text(rng), oid: rng.random(), ..Default::default() },
            has_subquery: rng.random(),
        }),
        check: optional_text(rng).map(|text| crate::catalog::PolicyCondition { text, ..Default::default() }),
    });
    table.view = Some(
        View {
            query: text(rng),
            names: PinnedNames {
                has_inet_addresses: rng.random(),
                database: text(rng),
                relations: vec![PinnedName { qualifier: Some(text(rng)), oid: rng.random(), ..Default::default() }],
                ..Default::default()
            }
            .into(),
            updatability: Updatability::Through { table: rng.random(), columns: vec![None, Some(3)] },
            is_materialized: rng.random(),
            is_populated: rng.random(),
            check_option: Some(ddl::CheckOption::Local),
            security_barrier: Some(rng.random()),
            security_invoker: None,
            option_order: vec!["check_option".to_owned(), "security_barrier".to_owned()],
        }
        .into(),
    );
    (table.row_security, table.forces_row_security, table.is_unlogged) = rng.random();
    table.options.extend(table.is_unlogged.then(|| "fillfactor=70".to_owned()));
    table.disabled_foreign_keys = vec![rng.random()];
    table.indexes.iter_mut().for_each(|index| index.temporal_role = rng.random_bool(0.5).then_some(Role::Unique));
    table.indexes.iter_mut().for_each(|index| index.has_interval_keys = rng.random());
    table.checks.iter_mut().for_each(|check| check.is_unenforced = rng.random());
    table.foreign_keys.iter_mut().for_each(|key| key.is_unenforced = rng.random());
    table.references.iter_mut().for_each(|reference| reference.is_unenforced = rng.random());
    for part in [Part::Query, Part::Trigger(rng.random()), Part::Policy(rng.random())] {
        table.set_uses(part, [Address { object: rng.random(), part: Part::Column(3) }]);
    }
    table
}

fn random_routine(schema: &Schema, rng: &mut StdRng) -> Routine {
    let parameter = RoutineParameter {
        name: optional_text(rng),
        mode: ddl::ParameterMode::InOut,
        ty: SignatureType::Defined(rng.random()),
        default: optional_text(rng),
    };
    Routine {
        id: rng.random(),
        name: text(rng),
        schema: schema.reference(),
        acl: acl(rng),
        comments: schema.comments.clone(),
        kind: ddl::RoutineKind::Procedure,
        composition: None,
        parameters: vec![parameter],
        result: SignatureType::BuiltIn(Type::Record(None)),
        returns_set: rng.random(),
        language: ddl::Language::Plpgsql,
        body: ddl::RoutineBody::Atomic(vec![text(rng)]),
        names: vec![PinnedNames { routine: text(rng), ..Default::default() }.into()],
        volatility: ddl::RoutineVolatility::Stable,
        is_strict: rng.random(),
        is_leakproof: rng.random(),
        is_security_definer: rng.random(),
        parallel: ddl::Parallel::Restricted,
        cost: Estimate(rng.random()),
        rows: Estimate(rng.random()),
        settings: vec![(text(rng), text(rng))],
        uses: vec![Address::whole(rng.random())],
    }
}

fn random_objects(rng: &mut StdRng) -> [ObjectDescriptor; 4] {
    let parts = [Part::Whole, Part::Column(0), Part::Index(rng.random()), Part::Constraint(rng.random())];
    let comments = Comments::from(parts.map(|part| (part, text(rng))));
    let defaults = vec![(ObjectKind::Sequence, acl(rng))];
    let schema = Schema { id: rng.random(), name: text(rng).into(), acl: acl(rng), defaults, comments };
    let steps =
        SequenceParams { increment: -3, min: i64::MIN, max: rng.random(), cycle: rng.random(), cache: rng.random() };
    let sequence = Sequence {
        start: rng.random(),
        params: steps,
        owner: rng.random_bool(0.5).then_some((1000, 3)),
        counter: rng.random(),
        first: rng.random(),
        is_unlogged: rng.random(),
        acl: acl(rng),
        schema: schema.reference(),
        ..Sequence::new(rng.random(), text(rng), &SequenceOptions::default()).unwrap()
    };
    let table = Table { schema: schema.reference(), comments: schema.comments.clone(), ..random_table(rng) };
    let (routine, table) = (Box::new(random_routine(&schema, rng)), with_triggers_and_policies(table, rng));
    [
        ObjectDescriptor::Schema(schema),
        ObjectDescriptor::Sequence(sequence),
        ObjectDescriptor::Table(table),
        ObjectDescriptor::Routine(routine),
    ]
}

#[test]
fn every_kind_of_object_survives_its_descriptor_and_unknown_fields() {
    let mut rng = StdRng::seed_from_u64(3);
    for object in (0..300).flat_map(|_| random_objects(&mut rng)) {
        let mut row = object.encode(2);
        assert_eq!(ObjectDescriptor::feature_level_of(&row), 3);
        assert_eq!(ObjectDescriptor::decode(&row).as_ref(), Ok(&object));
        // Field 15, a varint.
        row.extend([15 << 3, 1]);
        assert_eq!(ObjectDescriptor::decode(&row), Ok(object));
    }
}

#[test]
fn ranges_casts_and_text_search_objects_survive_their_descriptors_and_need_level_5() {
    let mut rng = StdRng::seed_from_u64(5);
    for _ in 0..100 {
        let rng = &mut rng;
        let mut shape = Table { acl: acl(rng), ..Table::new(rng.random(), &text(rng)) };
        (shape.columns, shape.layout) = (table(1, "t").columns[..1].to_vec(), table(1, "t").layout[..1].to_vec());
        let (source, target) = (SignatureType::Defined(rng.random()), SignatureType::BuiltIn(Type::JSONB));
        let function = rng.random_bool(0.5).then(|| rng.random());
        let definition = CastDefinition { source, target, function, scope: ddl::CastScope::Assignment };
        let comments = Comments::from([(Part::Whole, text(rng))]);
        let cast = UserCast { id: rng.random(), acl: Acl::default(), comments: comments.clone(), definition };
        let types = [TypeKind::Range(rng.random()), TypeKind::Multirange]
            .map(|kind| ObjectDescriptor::Type(TypeDefinition { shape: shape.clone(), kind }));
        let text_search = [
            TextSearchDefinition::Configuration([(rng.random(), vec![rng.random(), rng.random()])].into()),
            TextSearchDefinition::Dictionary(DictionaryTemplate::Snowball, vec![(text(rng), text(rng))]),
        ];
        let text_search = text_search.map(|definition| {
            let (id, name, schema, comments) = (rng.random(), text(rng), SchemaName::default(), comments.clone());
            ObjectDescriptor::TextSearch(TextSearchObject { id, name, schema, acl: acl(rng), comments, definition })
        });
        for object in types.into_iter().chain(text_search).chain([ObjectDescriptor::Cast(cast)]) {
            let row = object.encode(5);
            assert_eq!(ObjectDescriptor::feature_level_to_use(&row), 5);
            assert_eq!(ObjectDescriptor::decode(&row), Ok(object));
        }
    }
}

#[test]
fn a_table_with_a_home_or_on_the_move_has_a_row_kind_that_earlier_releases_refuse() {
    let hashed = Table { is_pinned: true, ..table(1000, "t") };
    let at_home = Table { home: Some(4095), ..table(1000, "t") };
    let duplicated = Table { distribution: Distribution::Duplicate, ..hashed.clone() };
    let moving = |to: &Table| Table {
        shadow_table: Some(ShadowTable::moving_to(to.clone(), Default::default(), true)),
        ..hashed.clone()
    };
    assert_eq!(ObjectDescriptor::Table(hashed.clone()).encode(4)[0], DESCRIPTOR);
    for table in [moving(&at_home), moving(&hashed), moving(&duplicated), at_home] {
        let object = ObjectDescriptor::Table(table);
        let row = object.encode(1);
        assert_eq!((row[0], ObjectDescriptor::feature_level_to_use(&row)), (10, 4));
        assert_eq!(ObjectDescriptor::decode(&row), Ok(object));
    }
}

#[test]
fn a_truncated_descriptor_is_refused() {
    for object in random_objects(&mut StdRng::seed_from_u64(4)) {
        let row = object.encode(3);
        assert!((0..row.len()).all(|length| ObjectDescriptor::decode(&row[..length]).is_err()));
    }
}
