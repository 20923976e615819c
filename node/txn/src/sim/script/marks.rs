//! Tests marks ([`Transaction::mark`]), which let a transaction read its own writes as of an earlier point. The
//! expected results come from a copy of all rows at each mark. Savepoints, staged writes and spilled images are
//! covered too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_spill::MemorySpace;

use super::{Script, SimFaults};
use crate::coordinator::{Options, ScanRange, Transaction, TxnError};
use crate::rng::Rng;

#[derive(Clone, Default)]
struct State {
    rows: BTreeMap<Bytes, Bytes>,
    written_keys: Vec<Bytes>,
}

/// The key of a row in table 0 or 1. The test's marks cover only table 0.
fn key(table: u8, row: usize) -> Bytes {
    vec![b'k', b'k', b'k', table, row as u8].into()
}

async fn scan(txn: &mut Transaction, reverse: bool) -> Result<Vec<(Bytes, Bytes)>, TxnError> {
    let (start, end) = (key(0, 0), key(0, 255));
    let mut range = ScanRange { start, end, reverse, rows_max: 3, bytes_max: 1 << 20, pushdown: None, predicate: None };
    let mut rows = Vec::new();
    loop {
        let page = txn.scan(1, &range).await?;
        rows.extend(page.rows);
        let Some(resume) = page.resume else { break };
        *(if reverse { &mut range.end } else { &mut range.start }) = resume;
    }
    if reverse {
        rows.reverse();
    }
    Ok(rows)
}

/// Compares reads as of a mark with the model. Returns false if the mark is no longer usable.
async fn compare(txn: &mut Transaction, (number, then): &(u64, State), now: &State, rng: &Rng) -> bool {
    txn.read_as_of(Some(*number));
    let rows = match scan(txn, rng.chance(50)).await {
        Err(TxnError::Limit(_)) => return false,
        rows => rows.unwrap(),
    };
    assert_eq!(rows, then.rows.clone().into_iter().filter(|(key, _)| key[3] == 0).collect::<Vec<_>>());
    let keys = [key(0, rng.below(12)), key(1, rng.below(12))];
    let expected = [then.rows.get(&keys[0]).cloned(), now.rows.get(&keys[1]).cloned()];
    assert_eq!(txn.get(1, &keys).await.unwrap(), expected);
    assert_eq!(
        txn.written_since(*number, &keys[0]).unwrap(),
        now.written_keys[then.written_keys.len()..].contains(&keys[0])
    );
    true
}

#[test]
fn reads_as_of_marks_agree_with_copies() {
    let script = Script::new(&SimFaults::default());
    script.advance_time(1000);
    let (mut committed, mut outcomes) = (BTreeMap::new(), BTreeSet::new());
    script.runtime.block_on(async {
        for seed in 0..200 {
            let options = Options { detects_deadlocks: true, lock_sessions: true, ..Options::default() };
            let (rng, mut txn) = (Rng::new(seed), script.gateways[0].1.begin(options));
            let has_disk = seed % 4 != 0;
            let space = MemorySpace::with_capacity(if has_disk { usize::MAX } else { 0 });
            let mut now = State { rows: committed.clone(), written_keys: Vec::new() };
            let (mut marks, mut savepoints) = (Vec::<(u64, State)>::new(), Vec::<(u64, State)>::new());
            for number in 1..120 {
                match rng.below(100) {
                    0..50 => {
                        let key = key(rng.below(2) as u8, rng.below(12));
                        let value = rng.chance(70).then(|| Bytes::from(number.to_string()));
                        txn.put(1, key.clone(), value.clone(), false).await.unwrap();
                        now.rows.remove(&key);
                        now.rows.extend(value.map(|value| (key.clone(), value)));
                        now.written_keys.push(key);
                    }
                    50..56 => {
                        txn.mark(number, vec![key(0, 0).slice(..4)], space.clone());
                        marks.push((number, now.clone()));
                    }
                    56..61 if !marks.is_empty() => txn.drop_mark(marks.remove(rng.below(marks.len())).0),
                    61..67 => {
                        txn.savepoint(number);
                        savepoints.push((number, now.clone()));
                    }
                    67..73 => savepoints.pop().into_iter().for_each(|(savepoint, _)| txn.release(savepoint)),
                    73..80 => {
                        if let Some((savepoint, then)) = savepoints.last()
                            && txn.roll_back_to(*savepoint).is_ok()
                        {
                            now = then.clone();
                            marks.extract_if(.., |mark| mark.0 > *savepoint).for_each(|mark| txn.drop_mark(mark.0));
                        }
                    }
                    _ if !marks.is_empty() => {
                        let is_usable = compare(&mut txn, &marks[rng.below(marks.len())], &now, &rng).await;
                        outcomes.insert((has_disk, is_usable));
                        txn.read_as_of(None);
                    }
                    _ => {}
                }
            }
            txn.commit().await.unwrap();
            committed = now.rows;
        }
    });
    assert_eq!(Vec::from_iter(outcomes), [(false, false), (false, true), (true, true)], "only a full disk loses marks");
}
