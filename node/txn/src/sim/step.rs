//! The steps of a transaction in a script, and how their results are printed.

use std::error::Error;
use std::iter::from_fn;
use std::time::Duration;

use bytes::Bytes;
use goldenscript::Command;

use crate::clock::Timestamp;
use crate::coordinator::{IfHeld, KeyCheck, LockParams, LockResult, RangeMerge, ScanRange, Transaction, TxnError};
use crate::protocol::{LockMode, SetId, Span};

/// The result of a step. `txn` is `None` if the transaction has ended.
pub(super) struct StepResult {
    pub(super) txn: Option<Transaction>,
    pub(super) text: String,
    pub(super) committed: Option<Timestamp>,
}

pub(super) enum Step {
    Get(Vec<String>),
    Lock(Vec<String>),
    LockSets {
        keys: Vec<String>,
        if_held: IfHeld,
    },
    LockRows {
        keys: Vec<String>,
        mode: LockMode,
    },
    Check([String; 2]),
    /// A new key, a parent row and its entry.
    LockAndCheck([String; 3]),
    /// As `LockAndCheck`, but the check is released instead of used.
    LockAndRelease([String; 3]),
    Guard(String),
    LockRange(SetId),
    Unlock(u64),
    ViewThenLock([String; 2]),
    Scan {
        set: SetId,
        reverse: bool,
        rows: u32,
    },
    Ranges {
        ranges: Vec<String>,
        reverse: bool,
        rows: u32,
    },
    Counters,
    Put {
        writes: Vec<(String, Option<String>)>,
        insert: bool,
    },
    Savepoint(u64),
    Release(u64),
    RollBackTo(u64),
    /// A partial snapshot of these sets, or a global one if the list is empty.
    GlobalSnapshot(Vec<SetId>),
    Validate,
    Commit,
    Rollback,
}

impl Step {
    pub(super) fn parse(command: &Command) -> Result<Step, Box<dyn Error>> {
        let mut args = command.consume_args();
        let words = Vec::from_iter(from_fn(|| args.next_pos().map(str::to_owned)));
        let pairs = from_fn(|| args.next_key()).map(|(key, value)| (key.to_owned(), Some(value.to_owned())));
        Ok(match command.name.as_str() {
            "get" => Step::Get(words),
            "lock" => Step::Lock(words),
            "lock-sets" => Step::LockSets {
                if_held: if words.contains(&"abort".to_owned()) { IfHeld::Abort } else { IfHeld::Wait },
                keys: words.into_iter().filter(|word| word != "abort").collect(),
            },
            "for-update" => Step::LockRows { keys: words, mode: LockMode::Removal },
            "for-key-share" => Step::LockRows { keys: words, mode: LockMode::KeyShare },
            "check" => Step::Check(words.try_into().map_err(|_| "which row and which entry?")?),
            "lock-and-check" => Step::LockAndCheck(words.try_into().map_err(|_| "which key, row and entry?")?),
            "lock-and-release" => Step::LockAndRelease(words.try_into().map_err(|_| "which key, row and entry?")?),
            "for-share" => Step::LockRows { keys: words, mode: LockMode::Shared },
            "lock-table" => Step::LockRange(parse_set(words.first().ok_or("which set?")?)?),
            "guard" => Step::Guard(words.first().ok_or("which key?")?.clone()),
            "back-and-unlock" => Step::Unlock(words.first().ok_or("which number?")?.parse()?),
            "view-then-lock" => Step::ViewThenLock(words.try_into().map_err(|_| "which two keys?")?),
            "scan" => Step::Scan {
                set: parse_set(words.first().ok_or("which set?")?)?,
                reverse: words.contains(&"reverse".to_owned()),
                rows: command.consume_args().take_key("rows").map(str::parse).transpose()?.unwrap_or(100),
            },
            "ranges" => Step::Ranges {
                reverse: words.contains(&"reverse".to_owned()),
                ranges: words.into_iter().filter(|word| word != "reverse").collect(),
                rows: command.consume_args().take_key("rows").map(str::parse).transpose()?.unwrap_or(100),
            },
            "counters" => Step::Counters,
            "put" => Step::Put { writes: pairs.collect(), insert: false },
            "insert" => Step::Put { writes: pairs.collect(), insert: true },
            "delete" => Step::Put { writes: words.into_iter().map(|key| (key, None)).collect(), insert: false },
            "savepoint" => Step::Savepoint(words.first().ok_or("which number?")?.parse()?),
            "release" => Step::Release(words.first().ok_or("which number?")?.parse()?),
            "back" => Step::RollBackTo(words.first().ok_or("which number?")?.parse()?),
            "snapshot" => Step::GlobalSnapshot(words.iter().map(|set| parse_set(set)).collect::<Result<_, _>>()?),
            "validate" => Step::Validate,
            "commit" => Step::Commit,
            "rollback" => Step::Rollback,
            other => return Err(format!("unknown step {other}").into()),
        })
    }

    pub(super) async fn run(self, mut txn: Transaction) -> StepResult {
        let result = match self {
            Step::Commit => {
                let (text, committed) = match txn.commit().await {
                    Ok(Some(at)) => ("committed".into(), Some(at)),
                    Ok(None) => ("ended".into(), None),
                    Err(error) => (describe(&error), None),
                };
                return StepResult { txn: None, text, committed };
            }
            Step::Rollback => {
                txn.rollback();
                return StepResult { txn: None, text: String::new(), committed: None };
            }
            other => other.work(&mut txn).await,
        };
        let text = result.unwrap_or_else(|error| describe(&error));
        StepResult { txn: Some(txn), text, committed: None }
    }

    async fn work(self, txn: &mut Transaction) -> Result<String, TxnError> {
        let mut text = Vec::new();
        match self {
            Step::Get(keys) => {
                for key in keys {
                    let value = txn.get(set_of(&key), &[Bytes::from(key.clone())]).await?;
                    text.push(row(&key, value[0].as_ref()));
                }
            }
            Step::Lock(keys) => {
                for key in keys {
                    let value = txn.lock_get(set_of(&key), &[Bytes::from(key.clone())]).await?;
                    text.push(row(&key, value[0].as_ref()));
                }
            }
            Step::LockSets { keys, if_held } => {
                let of_set = |keys: &[String]| (set_of(&keys[0]), keys.iter().cloned().map(Bytes::from).collect());
                let batch: Vec<_> = keys.chunk_by(|a, b| set_of(a) == set_of(b)).map(of_set).collect();
                let values = txn.lock_sets(&batch, LockMode::Exclusive, if_held).await?.values;
                text.extend(keys.iter().zip(values.iter().flatten()).map(|(key, value)| row(key, value.as_ref())));
            }
            Step::LockRows { keys, mode } => {
                for key in keys {
                    let params = LockParams { mode, existing_only: true, is_explicit: true, ..LockParams::default() };
                    if let [LockResult::Value(value)] =
                        &txn.lock(set_of(&key), &[Bytes::from(key.clone())], params).await?[..]
                    {
                        text.push(row(&key, value.as_ref()));
                    }
                }
            }
            Step::Check([parent, entry]) => {
                let check =
                    KeyCheck { set: set_of(&parent), rows: vec![parent.into()], reads: vec![entry.clone().into()] };
                text.push(row(&entry, txn.check_keys(&[check]).await?[0][0].as_ref()));
            }
            Step::LockAndCheck([key, parent, entry]) => {
                let set = set_of(&key);
                let check = KeyCheck { set, rows: vec![parent.into()], reads: vec![entry.clone().into()] };
                txn.announce_checks(vec![check.clone()]);
                let stored = txn.lock_get(set, &[Bytes::from(key.clone())]).await?;
                text.push(row(&key, stored[0].as_ref()));
                if stored[0].is_none() {
                    text.push(row(&entry, txn.check_keys(&[check]).await?[0][0].as_ref()));
                }
            }
            Step::LockAndRelease([key, parent, entry]) => {
                let set = set_of(&key);
                txn.announce_checks(vec![KeyCheck { set, rows: vec![parent.into()], reads: vec![entry.into()] }]);
                txn.lock_get(set, &[key.into()]).await?;
                txn.release_checks_ahead().await?;
            }
            Step::LockRange(set) => {
                let name = b'A' + set as u8 - 1;
                txn.lock_range_explicitly(set, Span::prefix(vec![name].into()), LockMode::Shared).await?;
            }
            Step::Guard(key) => txn.guard(&[(set_of(&key), vec![key.into()])]).await?,
            Step::Unlock(number) => {
                txn.roll_back_to(number)?;
                txn.unlock_since_savepoint().await?;
            }
            Step::ViewThenLock([seen, locked]) => {
                let mut view = txn.read_view();
                let value = txn.get_in(&mut view, set_of(&seen), &[Bytes::from(seen.clone())]).await?;
                text.push(row(&seen, value[0].as_ref()));
                view.validate().await?;
                tokio::time::sleep(Duration::from_secs(1)).await;
                let params = LockParams { read_view: Some(&view), ..LockParams::default() };
                if let [LockResult::Value(value)] =
                    &txn.lock(set_of(&locked), &[Bytes::from(locked.clone())], params).await?[..]
                {
                    text.push(row(&locked, value.as_ref()));
                }
            }
            Step::Scan { set, reverse, rows } => {
                let name = b'A' + set as u8 - 1;
                let (start, end) = (Bytes::from(vec![name]), Bytes::from(vec![name + 1]));
                let range = ScanRange {
                    start,
                    end,
                    reverse,
                    rows_max: rows,
                    bytes_max: 1 << 20,
                    pushdown: None,
                    predicate: None,
                };
                let page = txn.scan(set, &range).await?;
                let name = |key: &Bytes| String::from_utf8_lossy(key).into_owned();
                text.extend(page.rows.iter().map(|(key, value)| row(&name(key), Some(value))));
                text.extend(page.resume.map(|_| "…".to_owned()));
                if text.is_empty() {
                    text.push("(none)".into());
                }
            }
            Step::Ranges { ranges, reverse, rows } => {
                let range = |prefix: String| {
                    let (sets, start) =
                        if prefix == "all" { (vec![1, 2], String::new()) } else { (vec![set_of(&prefix)], prefix) };
                    (sets, Bytes::from(start.clone())..Bytes::from(start + "~"))
                };
                let mut merge = RangeMerge::new(ranges.into_iter().map(range).collect(), reverse, rows);
                while let Some(batch) = merge.next_batch() {
                    merge.add(txn.read_batch(None, &batch).await?);
                }
                for range in merge.finish() {
                    let rows = range.rows.iter().map(|(key, value)| row(&String::from_utf8_lossy(key), Some(value)));
                    let words: Vec<String> = rows.chain((!range.complete).then(|| "…".to_owned())).collect();
                    text.push(format!("[{}]", words.join(" ")));
                }
            }
            Step::Counters => {
                let counters = txn.take_read_counters();
                text.push(format!(
                    "rows={} round_trips={} sets={:?}",
                    counters.rows, counters.round_trips, counters.sets
                ));
            }
            Step::Put { writes, insert } => {
                for (key, value) in writes {
                    // `x*2000` stands for `x` repeated 2,000 times.
                    let value = value.map(|v| match v.split_once('*') {
                        Some((letter, times)) => letter.repeat(times.parse().expect("a number")),
                        None => v,
                    });
                    txn.put(set_of(&key), Bytes::from(key), value.map(Bytes::from), insert).await?;
                }
                txn.await_staging().await?;
            }
            Step::Savepoint(number) => txn.savepoint(number),
            Step::Release(number) => txn.release(number),
            Step::RollBackTo(number) => txn.roll_back_to(number)?,
            Step::GlobalSnapshot(sets) => {
                let is_taken = if sets.is_empty() {
                    txn.take_global_snapshot(&[1, 2]).await?
                } else {
                    txn.take_partial_snapshot(&sets).await?
                };
                text.push(if is_taken { "snapshot" } else { "no snapshot" }.into());
            }
            Step::Validate => txn.validate().await?,
            Step::Commit | Step::Rollback => unreachable!("these consume the transaction"),
        }
        Ok(text.join(" "))
    }
}

fn set_of(key: &str) -> SetId {
    parse_set(key).expect("scripts name keys of A and B")
}

fn row(key: &str, value: Option<&Bytes>) -> String {
    let value = value.map_or("-".into(), |v| {
        let text = String::from_utf8_lossy(v).into_owned();
        if text.len() > 20 { format!("({} bytes)", text.len()) } else { text }
    });
    format!("{key}={value}")
}

fn describe(error: &TxnError) -> String {
    let name = |key: &Bytes| String::from_utf8_lossy(key).into_owned();
    match error {
        TxnError::Retry { cause, key, .. } => {
            format!("40001 {cause:?}{}", key.as_ref().map(|key| format!(" over {}", name(key))).unwrap_or_default())
        }
        TxnError::Duplicate { key } => format!("23505 {}", name(key)),
        TxnError::Unavailable { set } => format!("58000 set {}", if *set == 1 { "A" } else { "B" }),
        TxnError::Busy { .. } => "55P03".into(),
        TxnError::Unknown { .. } => "40003".into(),
        TxnError::Limit(what) => format!("54000 {what}"),
        TxnError::EpochGone => "72000".into(),
        TxnError::Cancelled => "57P01".into(),
        TxnError::Fatal(what) => format!("XX000 {what}"),
    }
}

pub(super) fn parse_set(name: &str) -> Result<SetId, Box<dyn Error>> {
    match name.as_bytes() {
        [letter @ b'A'..=b'B', ..] => Ok(SetId::from(letter - b'A') + 1),
        _ => Err(format!("{name} is in no set").into()),
    }
}
