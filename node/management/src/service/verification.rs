//! The reply of `dbVerify`, built from the collected hashes. A copy without a hash counts as different; a witness has
//! no rows to compare.

use quorate_proto::admin as pb;

use super::port::SetHashes;
use crate::model::{Database, Millis, Model};

/// Interprets the hashes of a database's replicas.
pub(super) fn verification(model: &Model, database: &Database, hashes: &[SetHashes], now: Millis) -> pb::DbVerifyReply {
    let replica_sets: Vec<pb::SetVerification> = database
        .sets
        .iter()
        .zip(1..)
        .map(|(set, number)| {
            let found = hashes.iter().find(|hashes| hashes.set == set.id);
            let elements: Vec<pb::ElementVerification> = model
                .copies(set)
                .map(|member| {
                    let instance = &model.instances[&member.instance];
                    let result = found.and_then(|found| found.hashes.get(&member.number));
                    let (hash, message) = match result {
                        Some(Ok(hash)) => (hash.clone(), String::new()),
                        Some(Err(why)) => (String::new(), why.clone()),
                        // A message about the whole set appears once.
                        None => (String::new(), String::new()),
                    };
                    pb::ElementVerification {
                        number: member.number,
                        host: instance.spec.host.clone(),
                        instance: instance.spec.name.clone(),
                        hash,
                        message,
                    }
                })
                .collect();
            let first = &elements[0].hash;
            let identical = !first.is_empty() && elements.iter().all(|element| element.hash == *first);
            pb::SetVerification {
                number,
                index: found.map_or(0, |found| found.index),
                identical,
                resumed_rows: found.map_or(0, |found| found.resumed_rows),
                message: found.map_or_else(|| "not compared".to_owned(), |found| found.message.clone()),
                elements,
            }
        })
        .collect();
    pb::DbVerifyReply {
        database: database.name.clone(),
        as_of_ms: now,
        identical: replica_sets.iter().all(|set| set.identical),
        replica_sets,
        ..Default::default()
    }
}
