//! Queries for state that only the instances have: their sessions and the activity of their elements.
//!
//! Unlike the status, which the management group records, this state is fetched on demand. The active manager queries
//! all instances concurrently. An instance that is down or times out is listed as silent, and the other responses are
//! still returned.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures::future::join_all;
use quorate_proto::{Message as _, admin as pb};

use super::messages::{InstanceRequest, InstanceResponse, TransactionLocks};
use super::port::{Port, PortError};
use crate::commands::Refused;
use crate::model::disconnect::Progress;
use crate::model::{Database, Instance, InstanceNumber, Model};

/// The timeout for an instance's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for ending a session, which waits for a commit in progress and then 2 s for a client that does not read
/// its final message. It also covers scanning the end of a log.
const END_SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A transaction that is prepared for this long, and has no session, is shown as in doubt. Outcomes usually arrive
/// within a few milliseconds.
const IN_DOUBT_MS: u64 = 1000;

/// The response size limit of a client that states none.
const RESPONSE_BYTES_DEFAULT: u32 = 4 << 20;

/// The size reserved for one instance's note that sessions are omitted.
const NOTE_BYTES: usize = 512;

fn existing<'a>(model: &'a Model, name: &str) -> Result<&'a Database, PortError> {
    if model.grid.is_none() {
        return Err(PortError::Refused(Refused::NoGrid));
    }
    model.database(name).ok_or_else(|| PortError::Refused(Refused::NoDatabase(name.to_owned())))
}

fn unreachable_instance(instance: &Instance, reason: String) -> pb::Silence {
    pb::Silence { host: instance.spec.host.clone(), instance: instance.spec.name.clone(), reason, left_out: 0 }
}

/// Queries an instance, unless it is down.
pub(crate) async fn query(
    port: &dyn Port,
    instance: &Instance,
    request: InstanceRequest,
) -> Result<InstanceResponse, String> {
    if !instance.up {
        return Err(format!("down: {}", instance.message));
    }
    query_even_if_down(port, instance, request).await
}

/// Queries all instances, including those that the possibly stale model marks as down. Returns the responses, and the
/// instances that did not respond.
pub async fn query_all<'m>(
    port: &dyn Port,
    model: &'m Model,
    request: &InstanceRequest,
) -> (Vec<(&'m Instance, InstanceResponse)>, Vec<pb::Silence>) {
    let asked = model
        .instances
        .values()
        .map(|instance| async move { (instance, query_even_if_down(port, instance, request.clone()).await) });
    let (mut responses, mut silent) = (Vec::new(), Vec::new());
    for (instance, response) in join_all(asked).await {
        match response {
            Ok(response) => responses.push((instance, response)),
            Err(reason) => silent.push(unreachable_instance(instance, reason)),
        }
    }
    (responses, silent)
}

async fn query_even_if_down(
    port: &dyn Port,
    instance: &Instance,
    request: InstanceRequest,
) -> Result<InstanceResponse, String> {
    let limit = if matches!(request, InstanceRequest::EndTransaction { .. } | InstanceRequest::SurvivingCopies { .. }) {
        END_SESSION_TIMEOUT
    } else {
        RESPONSE_TIMEOUT
    };
    match tokio::time::timeout(limit, port.query_instance(instance.number, request)).await {
        Ok(response) => response,
        Err(_) => Err(format!("no answer within {} s", limit.as_secs())),
    }
}

/// The sessions of a database on all instances.
pub async fn connections(port: &dyn Port, model: &Model, name: &str) -> Result<pb::DbConnectionsReply, PortError> {
    existing(model, name)?;
    let asked = model.instances.values().map(|instance| async move {
        (instance, query(port, instance, InstanceRequest::Sessions { database: name.to_owned() }).await)
    });
    let mut reply = pb::DbConnectionsReply { database: name.to_owned(), as_of_ms: port.now_ms(), ..Default::default() };
    for (instance, response) in join_all(asked).await {
        match response {
            Ok(InstanceResponse::Sessions(sessions)) => reply.connections.extend(sessions.into_iter().map(|session| {
                let transaction = match session.transaction.as_str() {
                    "" => String::new(),
                    here => format!("{}.{here}", instance.number),
                };
                let (host, name) = (instance.spec.host.clone(), instance.spec.name.clone());
                pb::Connection { host, instance: name, transaction, ..session }
            })),
            Ok(other) => reply.silent.push(unreachable_instance(instance, format!("unexpected answer {other:?}"))),
            Err(reason) => reply.silent.push(unreachable_instance(instance, reason)),
        }
    }
    Ok(reply)
}

/// Adds the leaders' lock information to the sessions of a database, and adds the transactions that no longer have a
/// session.
pub async fn with_locks(
    port: &dyn Port,
    model: &Model,
    mut reply: pb::DbConnectionsReply,
) -> Result<pb::DbConnectionsReply, PortError> {
    let database = existing(model, &reply.database)?.number;
    let data = model.instances.values().filter(|instance| instance.spec.data);
    let asked = data
        .map(|instance| async move { (instance, query(port, instance, InstanceRequest::Locks { database }).await) });
    let mut locks = Vec::new();
    for (instance, response) in join_all(asked).await {
        match response {
            Ok(InstanceResponse::Locks(reported)) => locks.extend(reported),
            Ok(other) => reply.silent.push(unreachable_instance(instance, format!("unexpected answer {other:?}"))),
            // The instance is already listed if it did not return its sessions either.
            Err(reason) => {
                let new = unreachable_instance(instance, reason);
                let named = |known: &pb::Silence| (&known.host, &known.instance) == (&new.host, &new.instance);
                if !reply.silent.iter().any(named) {
                    reply.silent.push(new);
                }
            }
        }
    }
    merge(&mut reply.connections, &locks, model);
    Ok(reply)
}

/// See [`with_locks`].
fn merge(sessions: &mut Vec<pb::Connection>, locks: &[TransactionLocks], model: &Model) {
    let mut names: BTreeMap<u64, String> = BTreeMap::new();
    for session in sessions.iter().filter(|session| session.transaction_id != 0) {
        names.insert(session.transaction_id, session.transaction.clone());
    }
    // A waiting transaction always has a session, so an unknown one that only waits is just beginning or ending. A
    // prepared transaction without a session is normal at first: leaders are queried after the sessions, and learn
    // outcomes after the clients.
    let in_doubt = |lock: &&TransactionLocks| lock.prepared_ms.is_some_and(|ms| ms >= IN_DOUBT_MS);
    for lock in locks.iter().filter(in_doubt) {
        if let Entry::Vacant(name) = names.entry(lock.transaction) {
            name.insert(lock.transaction.to_string());
            let spec = model.instances.get(&lock.gateway).map(|instance| instance.spec.clone());
            sessions.push(pb::Connection {
                host: spec.as_ref().map(|spec| spec.host.clone()).unwrap_or_default(),
                instance: spec.map(|spec| spec.name).unwrap_or_default(),
                state: "in doubt".to_owned(),
                transaction_id: lock.transaction,
                ..Default::default()
            });
        }
    }
    let name = |txn: &u64| names.get(txn).cloned().unwrap_or_else(|| txn.to_string());
    // There may be tens of thousands of both.
    let mut own: HashMap<u64, Vec<&TransactionLocks>> = HashMap::new();
    let mut blocks: HashMap<u64, BTreeSet<u64>> = HashMap::new();
    for lock in locks {
        own.entry(lock.transaction).or_default().push(lock);
        for holder in &lock.waits_for {
            blocks.entry(*holder).or_default().insert(lock.transaction);
        }
    }
    for session in sessions.iter_mut().filter(|session| session.transaction_id != 0) {
        let (mut sets, mut waits_for) = (BTreeSet::new(), BTreeSet::new());
        for lock in own.get(&session.transaction_id).into_iter().flatten() {
            if lock.holds {
                sets.insert(lock.replica_set);
            }
            if lock.prepared_ms.is_some() && session.process_id != 0 {
                "committing".clone_into(&mut session.state);
            }
            waits_for.extend(&lock.waits_for);
        }
        session.replica_sets = sets.into_iter().collect();
        session.waits_for = waits_for.iter().map(name).collect();
        session.blocks = blocks.get(&session.transaction_id).into_iter().flatten().map(name).collect();
    }
}

/// Omits sessions from a reply that exceeds `most` bytes (0: the default limit), and notes how many per instance.
/// Sessions in a transaction are omitted last.
pub(crate) fn truncate(mut reply: pb::DbConnectionsReply, most: u32) -> pb::DbConnectionsReply {
    let most = if most == 0 { RESPONSE_BYTES_DEFAULT } else { most } as usize;
    if reply.encoded_len() <= most {
        return reply;
    }
    let sessions = std::mem::take(&mut reply.connections);
    let instances: BTreeSet<(&str, &str)> = sessions.iter().map(|s| (&*s.host, &*s.instance)).collect();
    let mut bytes_left = most.saturating_sub(reply.encoded_len() + instances.len() * NOTE_BYTES);
    let mut fits = vec![false; sessions.len()];
    for in_transaction in [true, false] {
        for (session, fits) in sessions.iter().zip(&mut fits) {
            // With its field's number and length.
            let bytes = session.encoded_len() + 8;
            if (session.transaction.is_empty() && session.transaction_id == 0) != in_transaction && bytes <= bytes_left
            {
                bytes_left -= bytes;
                *fits = true;
            }
        }
    }
    let mut left_out: BTreeMap<(String, String), u32> = BTreeMap::new();
    for (session, fits) in sessions.into_iter().zip(fits) {
        if fits {
            reply.connections.push(session);
        } else {
            *left_out.entry((session.host, session.instance)).or_default() += 1;
        }
    }
    reply.silent.extend(left_out.into_iter().map(|((host, instance), left_out)| {
        let reason = format!("{left_out} of its sessions are left out, as the list would be too long");
        pb::Silence { host, instance, reason, left_out }
    }));
    reply
}

/// The live details of a database's elements, with their recorded state.
pub(crate) async fn details(port: &dyn Port, model: &Model, name: &str) -> Result<pb::DbDetailsReply, PortError> {
    let database = existing(model, name)?.number;
    let witnesses = |number| model.elements_of(database).any(|element| element.instance == number);
    let hosts = model.instances.values().filter(|instance| instance.spec.data || witnesses(instance.number));
    let asked = hosts
        .map(|instance| async move { (instance, query(port, instance, InstanceRequest::Elements { database }).await) });
    let mut reply = pb::DbDetailsReply { database: name.to_owned(), as_of_ms: port.now_ms(), ..Default::default() };
    let mut reported: BTreeMap<u64, pb::ElementDetails> = BTreeMap::new();
    for (instance, response) in join_all(asked).await {
        match response {
            Ok(InstanceResponse::Elements(elements)) => {
                reported.extend(elements.into_iter().map(|element| (element.number, element)));
            }
            Ok(other) => reply.silent.push(unreachable_instance(instance, format!("unexpected answer {other:?}"))),
            Err(reason) => reply.silent.push(unreachable_instance(instance, reason)),
        }
    }
    reply.elements = model
        .elements_of(database)
        .map(|element| {
            let spec = &model.instances[&element.instance].spec;
            pb::ElementDetails {
                number: element.number,
                host: spec.host.clone(),
                instance: spec.name.clone(),
                recorded: element.status.as_str().to_owned(),
                ..reported.remove(&element.number).unwrap_or_default()
            }
        })
        .collect();
    Ok(reply)
}

/// Rolls a transaction back by ending its session. It is named as in `Connection.transaction`, or by its id, as errors
/// and `txid_current()` give it.
pub(crate) async fn roll_back(
    port: &dyn Port,
    model: &Model,
    name: &str,
    transaction: &str,
) -> Result<pb::XactRollbackReply, PortError> {
    existing(model, name)?;
    let absent = || PortError::Refused(Refused::NoTransaction { name: name.to_owned(), id: transaction.to_owned() });
    let by_id = match transaction.parse::<u64>() {
        Ok(id) if id != 0 => {
            connections(port, model, name).await?.connections.into_iter().find(|s| s.transaction_id == id)
        }
        _ => None,
    };
    let named = by_id.as_ref().map_or(transaction, |session| &session.transaction);
    let numbers: Option<Vec<u64>> = named.split('.').map(|number| number.parse().ok()).collect();
    let Some([instance, incarnation, process_id, count]) = numbers.as_deref() else { return Err(absent()) };
    let known = InstanceNumber::try_from(*instance).ok().and_then(|instance| model.instances.get(&instance));
    let (Some(instance), Ok(process_id), Ok(incarnation)) =
        (known, i32::try_from(*process_id), u32::try_from(*incarnation))
    else {
        return Err(absent());
    };
    let request =
        InstanceRequest::EndTransaction { database: name.to_owned(), incarnation, process_id, transaction: *count };
    match query(port, instance, request).await {
        Ok(InstanceResponse::Ended(true)) => {
            Ok(pb::XactRollbackReply { database: name.to_owned(), transaction: transaction.to_owned() })
        }
        Ok(InstanceResponse::Ended(false)) => Err(absent()),
        Ok(other) => Err(PortError::Failed(format!("unexpected answer {other:?}"))),
        Err(reason) => Err(PortError::Failed(format!("instance {} was not reached: {reason}", instance.full_name()))),
    }
}

/// The progress of the newest request to disconnect a database's sessions.
pub(crate) fn disconnect_status(model: &Model, name: &str, now: i64) -> Result<pb::DbDisconnectStatusReply, PortError> {
    let database = existing(model, name)?;
    let reply = pb::DbDisconnectStatusReply {
        database: name.to_owned(),
        as_of_ms: now,
        overall: "Defined".to_owned(),
        ..Default::default()
    };
    let Some(request) = &database.disconnect else { return Ok(reply) };
    let instances = request.instances.iter().filter_map(|(number, progress)| {
        let instance = model.instances.get(number)?;
        let (status, at_ms, sessions, message) = match progress {
            Progress::Disconnecting if instance.up => ("Disconnecting", 0, 0, String::new()),
            Progress::Disconnecting => {
                ("Disconnecting", 0, 0, "its instance is down, and is not waited for".to_owned())
            }
            Progress::Disconnected { sessions: Some(sessions), at_ms } => {
                ("Disconnected", *at_ms, *sessions, String::new())
            }
            Progress::Disconnected { sessions: None, at_ms } => {
                ("Disconnected", *at_ms, 0, "its sessions ended with their process".to_owned())
            }
        };
        Some(pb::InstanceDisconnect {
            host: instance.spec.host.clone(),
            instance: instance.spec.name.clone(),
            status: status.to_owned(),
            at_ms,
            sessions,
            message,
        })
    });
    Ok(pb::DbDisconnectStatusReply {
        overall: if request.is_complete(model) { "Complete" } else { "Disconnecting" }.to_owned(),
        mode: request.mode.as_str().to_owned(),
        since_ms: request.since_ms,
        sequence: request.number,
        instances: instances.collect(),
        ..reply
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sessions with the longest texts that they may have; every tenth is in a transaction.
    fn many_sessions(sessions: u32) -> pb::DbConnectionsReply {
        let session = |number: u32| pb::Connection {
            host: "h".repeat(63),
            instance: format!("instance{}", number % 3),
            process_id: number as i32,
            user: "u".repeat(63),
            application_name: "a".repeat(63),
            client: "[2001:db8:85a3:1234:5678:8a2e:370:7334]:65535".to_owned(),
            state: "idle in transaction (aborted)".to_owned(),
            transaction: if number.is_multiple_of(10) { format!("1023.262143.{number}.99999") } else { String::new() },
            ..Default::default()
        };
        pb::DbConnectionsReply { connections: (1..=sessions).map(session).collect(), ..Default::default() }
    }

    #[test]
    fn a_long_session_list_is_complete_or_marked_as_truncated() {
        let all = many_sessions(25_000);
        assert_eq!(truncate(all.clone(), quorate_proto::RESPONSE_BYTES_MAX), all);
        let cut = truncate(all.clone(), 0);
        assert!(cut.encoded_len() <= 4 << 20, "{}", cut.encoded_len());
        assert!(cut.encoded_len() > 4_100_000, "no more is left out than has to be: {}", cut.encoded_len());
        assert_eq!(cut.connections.iter().filter(|session| !session.transaction.is_empty()).count(), 2500);
        assert!(cut.connections.is_sorted_by_key(|session| session.process_id));
        let left_out: u32 = cut.silent.iter().map(|silence| silence.left_out).sum();
        assert_eq!((cut.silent.len(), cut.connections.len() + left_out as usize), (3, 25_000));
        assert!(cut.silent[0].reason.starts_with(&format!("{} of its sessions", cut.silent[0].left_out)));
        // Nothing fits, and the reply still counts the omitted sessions.
        assert_eq!(truncate(all, 1).silent.iter().map(|silence| silence.left_out).sum::<u32>(), 25_000);
    }

    #[test]
    fn a_response_without_the_newest_fields_is_decoded() {
        let old = r#"{"sessions":[{"process_id":7,"user":"ann"}]}"#;
        let session = pb::Connection { process_id: 7, user: "ann".to_owned(), ..Default::default() };
        assert_eq!(
            serde_json::from_str::<InstanceResponse>(old).expect("understood"),
            InstanceResponse::Sessions(vec![session])
        );
    }
}
