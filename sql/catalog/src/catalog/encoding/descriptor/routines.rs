//! The messages and conversions for routines, triggers, policies, views and stored dependency edges.
//!
//! The rules for tags are those of [`super::messages`].

use super::{narrow_all, pack, part_of, part_tag, read_all, unpack, widen_all};
use crate::catalog::{
    Acl, Address, Comments, Estimate, Part, PinnedNames, Policy, PolicyCondition, Routine, RoutineParameter,
    SchemaName, Trigger, View,
};
use crate::error::Error;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RoutineMessage {
    #[prost(bytes = "vec", tag = "1")]
    kind: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    parameters: Vec<ParameterMessage>,
    #[prost(bytes = "vec", tag = "3")]
    result: Vec<u8>,
    #[prost(bool, tag = "4")]
    returns_set: bool,
    #[prost(bytes = "vec", tag = "5")]
    language: Vec<u8>,
    #[prost(bytes = "vec", tag = "6")]
    body: Vec<u8>,
    #[prost(bytes = "vec", tag = "7")]
    volatility: Vec<u8>,
    #[prost(bool, tag = "8")]
    is_strict: bool,
    #[prost(bool, tag = "9")]
    is_leakproof: bool,
    #[prost(bool, tag = "10")]
    is_security_definer: bool,
    #[prost(bytes = "vec", tag = "11")]
    parallel: Vec<u8>,
    #[prost(float, tag = "12")]
    cost: f32,
    #[prost(float, tag = "13")]
    rows: f32,
    #[prost(bytes = "vec", tag = "14")]
    settings: Vec<u8>,
    #[prost(message, repeated, tag = "15")]
    uses: Vec<EdgeMessage>,
    #[prost(message, repeated, tag = "16")]
    names: Vec<PinnedNames>,
    #[prost(bytes = "vec", optional, tag = "17")]
    composition: Option<Vec<u8>>,
}

pub(super) fn routine_message(it: &Routine) -> RoutineMessage {
    RoutineMessage {
        kind: pack(&it.kind),
        parameters: it.parameters.iter().map(parameter_message).collect(),
        result: pack(&it.result),
        returns_set: it.returns_set,
        language: pack(&it.language),
        body: pack(&it.body),
        names: it.names.iter().map(|names| PinnedNames::clone(names)).collect(),
        volatility: pack(&it.volatility),
        is_strict: it.is_strict,
        is_leakproof: it.is_leakproof,
        is_security_definer: it.is_security_definer,
        parallel: pack(&it.parallel),
        cost: it.cost.0,
        rows: it.rows.0,
        settings: pack(&it.settings),
        composition: it.composition.as_ref().map(pack),
        uses: it.uses.iter().map(|used| edge_message(&(Part::Whole, *used))).collect(),
    }
}

pub(super) fn read_routine(
    stored: RoutineMessage,
    id: u32,
    name: String,
    schema: SchemaName,
    acl: Acl,
    comments: Comments,
) -> Result<Routine, Error> {
    Ok(Routine {
        id,
        name,
        schema,
        acl,
        comments,
        kind: unpack(&stored.kind)?,
        parameters: read_all(stored.parameters, read_parameter)?,
        result: unpack(&stored.result)?,
        returns_set: stored.returns_set,
        language: unpack(&stored.language)?,
        body: unpack(&stored.body)?,
        names: stored.names.into_iter().map(Into::into).collect(),
        volatility: unpack(&stored.volatility)?,
        is_strict: stored.is_strict,
        is_leakproof: stored.is_leakproof,
        is_security_definer: stored.is_security_definer,
        parallel: unpack(&stored.parallel)?,
        cost: Estimate(stored.cost),
        rows: Estimate(stored.rows),
        settings: unpack(&stored.settings)?,
        composition: stored.composition.as_deref().map(unpack).transpose()?,
        uses: read_all(stored.uses, |edge| Ok(read_edge(edge)?.1))?,
    })
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ParameterMessage {
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(bytes = "vec", tag = "2")]
    mode: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    ty: Vec<u8>,
    #[prost(string, optional, tag = "4")]
    default_text: Option<String>,
}

pub(super) fn parameter_message(it: &RoutineParameter) -> ParameterMessage {
    ParameterMessage { name: it.name.clone(), mode: pack(&it.mode), ty: pack(&it.ty), default_text: it.default.clone() }
}

pub(super) fn read_parameter(stored: ParameterMessage) -> Result<RoutineParameter, Error> {
    Ok(RoutineParameter {
        name: stored.name,
        mode: unpack(&stored.mode)?,
        ty: unpack(&stored.ty)?,
        default: stored.default_text,
    })
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TriggerMessage {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bytes = "vec", tag = "3")]
    time: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    events: Vec<u8>,
    #[prost(uint32, repeated, tag = "5")]
    columns: Vec<u32>,
    #[prost(bool, tag = "6")]
    for_each_row: bool,
    #[prost(bytes = "vec", tag = "7")]
    constraint: Vec<u8>,
    #[prost(uint32, optional, tag = "8")]
    referenced: Option<u32>,
    #[prost(string, optional, tag = "9")]
    old_table: Option<String>,
    #[prost(string, optional, tag = "10")]
    new_table: Option<String>,
    #[prost(string, optional, tag = "11")]
    condition: Option<String>,
    #[prost(uint32, tag = "12")]
    function: u32,
    #[prost(string, repeated, tag = "13")]
    arguments: Vec<String>,
    #[prost(bytes = "vec", tag = "14")]
    state: Vec<u8>,
}

pub(super) fn trigger_message(it: &Trigger) -> TriggerMessage {
    TriggerMessage {
        id: it.id,
        name: it.name.clone(),
        time: pack(&it.time),
        events: pack(&it.events),
        columns: narrow_all(&it.columns),
        for_each_row: it.for_each_row,
        constraint: pack(&it.constraint),
        referenced: it.referenced,
        old_table: it.old_table.clone(),
        new_table: it.new_table.clone(),
        condition: it.condition.clone(),
        function: it.function,
        arguments: it.arguments.clone(),
        state: pack(&it.state),
    }
}

pub(super) fn read_trigger(stored: TriggerMessage) -> Result<Trigger, Error> {
    Ok(Trigger {
        id: stored.id,
        name: stored.name,
        time: unpack(&stored.time)?,
        events: unpack(&stored.events)?,
        columns: widen_all(&stored.columns),
        for_each_row: stored.for_each_row,
        constraint: unpack(&stored.constraint)?,
        referenced: stored.referenced,
        old_table: stored.old_table,
        new_table: stored.new_table,
        condition: stored.condition,
        function: stored.function,
        arguments: stored.arguments,
        state: unpack(&stored.state)?,
    })
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PolicyMessage {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bool, tag = "3")]
    is_permissive: bool,
    #[prost(bytes = "vec", tag = "4")]
    command: Vec<u8>,
    #[prost(string, repeated, tag = "5")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "6")]
    using: Option<PolicyCondition>,
    #[prost(message, optional, tag = "7")]
    check: Option<PolicyCondition>,
}

pub(super) fn policy_message(it: &Policy) -> PolicyMessage {
    PolicyMessage {
        id: it.id,
        name: it.name.clone(),
        is_permissive: it.is_permissive,
        command: pack(&it.command),
        roles: it.roles.clone(),
        using: it.using.clone(),
        check: it.check.clone(),
    }
}

pub(super) fn read_policy(stored: PolicyMessage) -> Result<Policy, Error> {
    Ok(Policy {
        id: stored.id,
        name: stored.name,
        is_permissive: stored.is_permissive,
        command: unpack(&stored.command)?,
        roles: stored.roles,
        using: stored.using,
        check: stored.check,
    })
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ViewMessage {
    #[prost(string, tag = "1")]
    query: String,
    #[prost(bool, tag = "2")]
    is_materialized: bool,
    #[prost(bool, tag = "3")]
    is_populated: bool,
    #[prost(bytes = "vec", tag = "4")]
    check_option: Vec<u8>,
    #[prost(bool, optional, tag = "5")]
    security_barrier: Option<bool>,
    #[prost(bool, optional, tag = "6")]
    security_invoker: Option<bool>,
    #[prost(message, optional, tag = "7")]
    names: Option<PinnedNames>,
    #[prost(bytes = "vec", tag = "8")]
    updatability: Vec<u8>,
    #[prost(string, repeated, tag = "9")]
    option_order: Vec<String>,
}

pub(super) fn view_message(it: &View) -> ViewMessage {
    ViewMessage {
        query: it.query.clone(),
        names: Some(PinnedNames::clone(&it.names)),
        updatability: pack(&it.updatability),
        is_materialized: it.is_materialized,
        is_populated: it.is_populated,
        check_option: pack(&it.check_option),
        security_barrier: it.security_barrier,
        security_invoker: it.security_invoker,
        option_order: it.option_order.clone(),
    }
}

pub(super) fn read_view(stored: ViewMessage) -> Result<View, Error> {
    Ok(View {
        query: stored.query,
        names: stored.names.unwrap_or_default().into(),
        updatability: unpack(&stored.updatability)?,
        is_materialized: stored.is_materialized,
        is_populated: stored.is_populated,
        check_option: unpack(&stored.check_option)?,
        security_barrier: stored.security_barrier,
        security_invoker: stored.security_invoker,
        option_order: stored.option_order,
    })
}

/// An edge from a part of the object to a part of `object`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct EdgeMessage {
    #[prost(uint32, tag = "1")]
    from_kind: u32,
    #[prost(uint32, tag = "2")]
    from_id: u32,
    #[prost(uint32, tag = "3")]
    object: u32,
    #[prost(uint32, tag = "4")]
    to_kind: u32,
    #[prost(uint32, tag = "5")]
    to_id: u32,
}

pub(super) fn edge_message((from, to): &(Part, Address)) -> EdgeMessage {
    let ((from_kind, from_id), (to_kind, to_id)) = (part_tag(*from), part_tag(to.part));
    EdgeMessage { from_kind, from_id, object: to.object, to_kind, to_id }
}

pub(super) fn read_edge(stored: EdgeMessage) -> Result<(Part, Address), Error> {
    let to = Address { object: stored.object, part: part_of(stored.to_kind, stored.to_id)? };
    Ok((part_of(stored.from_kind, stored.from_id)?, to))
}
