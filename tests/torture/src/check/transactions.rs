//! Infers the order of writes from the reads of transactions over lists and registers.
//!
//! No value is written twice to a key, so each identifies its writer. A list reveals the whole order of its versions.
//! For a register, only this is known: empty comes first, and a transaction's write follows the version that it read.
//! Only the reads of acknowledged transactions are trusted. One with an unknown outcome counts as committed once one of
//! its writes was seen.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::cycles::Dependency::{ReadWrite, WriteRead, WriteWrite};
use super::cycles::{Dependencies, StatementId};
use super::{Anomalies, Model};
use crate::history::{Operation, Outcome, acknowledged};

/// The kind of a step. A history has appends or writes, not both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    /// A read of a list or a register.
    #[serde(rename = "r")]
    Read,
    /// To a register.
    #[serde(rename = "w")]
    Write,
    /// To a list.
    #[serde(rename = "append")]
    Append,
}

/// The value that a step wrote or read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Datum {
    /// No row, or not read yet.
    Nothing,
    /// A written value, or the content of a register.
    One(i64),
    /// The content of a list.
    List(Vec<i64>),
}

impl Datum {
    /// Its values.
    pub fn values(&self) -> &[i64] {
        match self {
            Datum::Nothing => &[],
            Datum::One(value) => std::slice::from_ref(value),
            Datum::List(values) => values,
        }
    }
}

/// One step of a transaction, on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step(pub Verb, pub i64, pub Datum);

/// One SQL statement of a transaction.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Statement {
    /// The number of steps that it performed.
    pub steps: usize,
    /// Its snapshot was taken no sooner than this many nanoseconds after the transaction's begin.
    pub after: u64,
}

/// A transaction as the checker sees it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transaction<'a> {
    /// In the order in which they were performed.
    pub steps: &'a [Step],
    /// The statements that performed the first steps. Each further step counts as a statement of its own, which can
    /// only hide anomalies.
    pub statements: &'a [Statement],
}

impl Transaction<'_> {
    fn all_statements(self) -> impl Iterator<Item = Statement> {
        let recorded: usize = self.statements.iter().map(|statement| statement.steps).sum();
        self.statements.iter().copied().chain((recorded..self.steps.len()).map(|_| Statement { steps: 1, after: 0 }))
    }
}

/// All operations on one key.
#[derive(Default)]
struct Key<'a> {
    /// The writer of each value.
    writers: BTreeMap<i64, StatementId>,
    /// The last value that each transaction wrote.
    final_values: HashMap<usize, i64>,
    /// Each read, with the values that it saw.
    reads: Vec<(StatementId, &'a [i64])>,
    is_list: bool,
}

/// Judges a history.
pub fn check(history: &[Operation<Transaction<'_>>], model: Model, found: &mut Anomalies) {
    let mut keys: BTreeMap<i64, Key<'_>> = BTreeMap::new();
    for (at, operation) in history.iter().enumerate() {
        let statements = operation.what.all_statements().enumerate();
        let places =
            statements.flat_map(|(number, statement)| std::iter::repeat_n(StatementId(at, number), statement.steps));
        for (Step(verb, key, datum), place) in operation.what.steps.iter().zip(places) {
            let key = keys.entry(*key).or_default();
            key.is_list |= *verb == Verb::Append;
            if let (Verb::Append | Verb::Write, Datum::One(value)) = (verb, datum) {
                key.writers.insert(*value, place);
                key.final_values.insert(at, *value);
            } else if operation.outcome == Outcome::Ok {
                key.reads.push((place, datum.values()));
            }
        }
    }
    acknowledged(history).for_each(|(at, transaction)| check_within(at, transaction.steps, model, found));
    let sent = |at: usize| history[at].what.all_statements().map(|statement| statement.after).collect();
    let seen = keys.values().flat_map(|key| {
        key.reads.iter().flat_map(|(_, seen)| seen.iter()).filter_map(|value| Some(key.writers.get(value)?.0))
    });
    let seen = seen.filter(|writer| history[*writer].outcome == Outcome::Unknown);
    let committed = acknowledged(history).map(|(at, _)| at).chain(seen).collect();
    let mut checker =
        Checker { history, committed, model, dependencies: Dependencies::of(history, model, sent), found };
    for (name, key) in &keys {
        if checker.reads_are_committed(*name, key) {
            if key.is_list { checker.order_list(*name, key) } else { checker.order_register(*name, key) }
        }
    }
    checker.dependencies.find_cycles(checker.found);
}

/// A transaction sees its own earlier reads and writes, and not its later writes.
fn check_within(at: usize, steps: &[Step], model: Model, found: &mut Anomalies) {
    // For each key: the known end of its value, and whether that is the whole value.
    let mut known: HashMap<i64, (Vec<i64>, bool)> = HashMap::new();
    for (place, Step(verb, key, datum)) in steps.iter().enumerate() {
        let ((end, whole), values) = (known.entry(*key).or_default(), datum.values());
        let is_foreseen = |later: &Step| {
            later.0 != Verb::Read && later.1 == *key && later.2.values().iter().any(|value| values.contains(value))
        };
        if *verb == Verb::Read
            && (!values.ends_with(end) || (*whole && values != end) || steps[place..].iter().any(is_foreseen))
        {
            found.record(
                "internal",
                format!("A transaction read {values:?} from key {key}, against its own other steps."),
                [at],
            );
        }
        match verb {
            Verb::Append => end.extend(values),
            // Others may change a row until this transaction has written it.
            Verb::Read if model == Model::ReadCommitted && end.is_empty() => {}
            Verb::Read | Verb::Write => (*end, *whole) = (values.to_vec(), true),
        }
    }
}

struct Checker<'a> {
    history: &'a [Operation<Transaction<'a>>],
    /// Acknowledged transactions, and those of unknown outcome with a write that was seen under any key.
    committed: HashSet<usize>,
    model: Model,
    dependencies: Dependencies,
    found: &'a mut Anomalies,
}

impl Checker<'_> {
    /// Checks that every value read from a key was committed, and adds the write-read edges.
    fn reads_are_committed(&mut self, name: i64, key: &Key<'_>) -> bool {
        for &(reader, seen) in &key.reads {
            for (place, value) in seen.iter().enumerate() {
                let writer = key.writers.get(value).copied();
                let (anomaly, what) = match writer {
                    None => ("garbage", "nobody wrote it"),
                    Some(writer) if self.history[writer.0].outcome == Outcome::Refused => {
                        ("G1a", "its writer was refused")
                    }
                    Some(_) if seen[..place].contains(value) => ("duplicate", "it stood in the list before"),
                    Some(writer) if place + 1 < seen.len() || writer.0 == reader.0 => continue,
                    Some(writer) if key.final_values[&writer.0] != *value => {
                        ("G1b", "its writer went on to write another value there")
                    }
                    Some(writer) => {
                        self.dependencies.add(writer, WriteRead, reader, (name, *value));
                        continue;
                    }
                };
                self.found.record(
                    anomaly,
                    format!("{value} was read from key {name}, though {what}."),
                    writer.into_iter().chain([reader]).map(|place| place.0),
                );
                return false;
            }
        }
        true
    }

    fn order_list(&mut self, name: i64, key: &Key<'_>) {
        let Some(&(witness, longest)) = key.reads.iter().max_by_key(|(_, seen)| seen.len()) else { return };
        if let Some((reader, seen)) = key.reads.iter().find(|(_, seen)| !longest.starts_with(seen)) {
            let text = format!("Key {name} was read as {seen:?} and as {longest:?}: neither grew from the other.");
            return self.found.record("incompatible-order", text, [reader.0, witness.0]);
        }
        // A committed value that was never seen comes after all that were.
        let is_unseen = |value: &i64| self.committed.contains(&key.writers[value].0) && !longest.contains(value);
        let unseen: Vec<i64> = key.writers.keys().copied().filter(is_unseen).collect();
        let writes = longest.iter().zip(1..).map(|(value, length)| (key.writers[value], WriteWrite, length));
        let reads = key.reads.iter().map(|(reader, seen)| (*reader, ReadWrite, seen.len()));
        for (from, dependency, length) in writes.chain(reads) {
            for next in longest.get(length..=length).unwrap_or(&unseen) {
                self.dependencies.add(from, dependency, key.writers[next], (name, *next));
            }
        }
    }

    fn order_register(&mut self, name: i64, key: &Key<'_>) {
        let writer_of = |seen: &[i64]| seen.first().map(|value| key.writers[value].0);
        let external = || {
            key.reads
                .iter()
                .map(|(reader, seen)| (*reader, writer_of(seen)))
                .filter(|(reader, of)| Some(reader.0) != *of)
        };
        // Versions are known by their writers here, the empty one by none.
        let mut successors: HashMap<Option<usize>, Vec<usize>> = HashMap::new();
        let last_write = |writer: usize| key.writers[&key.final_values[&writer]];
        for (StatementId(reader, _), version) in
            external().filter(|(reader, _)| key.final_values.contains_key(&reader.0))
        {
            let known = successors.entry(version).or_default();
            if let Some(rival) = known.iter().find(|rival| **rival != reader)
                && self.model != Model::ReadCommitted
            {
                let text = format!("Two transactions read the same version of key {name}, and both replaced it.");
                self.found.record("lost-update", text, [*rival, reader]);
            }
            known.push(reader);
            if let Some(writer) = version {
                self.dependencies.add(
                    last_write(writer),
                    WriteWrite,
                    last_write(reader),
                    (name, key.final_values[&reader]),
                );
            }
        }
        let committed = key.writers.values().map(|place| place.0).filter(|writer| self.committed.contains(writer));
        successors.insert(None, committed.collect());
        for (reader, version) in external() {
            for next in successors.get(&version).into_iter().flatten() {
                self.dependencies.add(reader, ReadWrite, last_write(*next), (name, key.final_values[next]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    type Recorded = Operation<(Vec<Step>, Vec<Statement>)>;

    fn find_anomalies(history: &[Recorded], model: Model) -> Anomalies {
        let mut found = Anomalies::default();
        let history =
            history.iter().map(|done| done.with(Transaction { steps: &done.what.0, statements: &done.what.1 }));
        check(&history.collect::<Vec<_>>(), model, &mut found);
        found
    }

    /// `ax1` appends 1 to x, `wx1` writes it, and `rx12` reads 1 and 2. `|` separates overlapping transactions, and `;`
    /// precedes those that begin later. `!` marks a refused one, and `?` an unknown outcome. `+` joins the reads of one
    /// statement.
    fn check_notation(text: &str, model: Model) -> Anomalies {
        find_anomalies(&parse(text), model)
    }

    fn parse(text: &str) -> Vec<Recorded> {
        let step = |word: &str| {
            let [verb, key, digits @ ..] = word.as_bytes() else { return None };
            let (key, values) =
                (i64::from(*key), digits.iter().map(|digit| i64::from(digit - b'0')).collect::<Vec<_>>());
            Some(match verb {
                b'r' => Step(Verb::Read, key, Datum::List(values)),
                b'w' => Step(Verb::Write, key, Datum::One(values[0])),
                _ => Step(Verb::Append, key, Datum::One(values[0])),
            })
        };
        let transaction = |text: &str, time: u64| {
            let marked =
                [('!', Outcome::Refused), ('?', Outcome::Unknown)].into_iter().find(|(mark, _)| text.contains(*mark));
            let outcome = marked.map_or(Outcome::Ok, |(_, outcome)| outcome);
            let statements = text.split(' ').filter(|word| word.len() > 1);
            let statements = statements.map(|word| Statement { steps: word.split('+').count(), after: 0 }).collect();
            let what = (text.split([' ', '+']).filter_map(step).collect(), statements);
            Operation { what, begin: 2 * time, end: 2 * time + 1, outcome }
        };
        text.split(';')
            .zip(0..)
            .flat_map(|(some, time)| some.split('|').map(move |one| transaction(one, time)))
            .collect()
    }

    #[test]
    fn each_anomaly_gets_its_name() {
        for (history, names) in [
            ("ax1 ay1 | ax2 ay2 | rx12 | ry21", "G0"),
            ("ax1 ! ; rx1", "G1a"),
            ("wx1 ! ; rx1", "G1a"),
            ("ax1 ax2 | rx1", "G1b"),
            ("wx1 wx2 | rx1", "G1b"),
            ("ax1 ry1 | ay1 rx1", "G1c"),
            ("ax1 ay1 | rx1 ry", "G-single"),
            ("wx1 wy1 | rx1 ry", "G-single"),
            ("rx ax1 | rx ax2 | rx12", "G-single"),
            ("rx ay1 | ry ax1", "G2-item"),
            ("wx1 | wy1 | rx1 ry | rx ry1", "G-nonadjacent"),
            ("ax1 ; ax2 ; rx21", "G0-realtime"),
            ("rx1 ; ax1", "G1c-realtime"),
            ("ax1 ; rx", "G-single-realtime"),
            ("wx1 ; rx1 wx2 ; rx1", "G-single-realtime"),
            ("ax1 ? ; rx1 ; rx", "G-single-realtime"),
            ("wx1 ; rx1 wx2 | rx1 wx3", "lost-update G2-item"),
            ("ax1 | ax2 | rx1 | rx2", "incompatible-order"),
            ("ax1 ; rx11", "duplicate"),
            ("ax1 ; rx17", "garbage"),
            ("ax1 rx", "internal"),
            ("rx1 ax1", "internal"),
            ("ax1 ay1 ? ; rx1 ry", "G-single"),
            ("ax1 ? ; rx ; rx1", ""),
            ("ax1 ! ; wy1 ? ; rx ry", ""),
        ] {
            assert_eq!(check_notation(history, Model::Serializable).names(), names, "{history}");
        }
    }

    #[test]
    fn the_weaker_models_allow_their_own_anomalies_and_no_others() {
        for (history, snapshot_isolation, read_committed) in [
            ("ax1 ay1 | ax2 ay2 | rx12 | ry21", "G0", "G0"),
            ("ax1 ! ; rx1", "G1a", "G1a"),
            ("ax1 ax2 | rx1", "G1b", "G1b"),
            ("ax1 ry1 | ay1 rx1", "G1c", "G1c"),
            // Write skew, and the read-only anomaly of Fekete et al.
            ("rx ay1 | ry ax1", "", ""),
            ("rx ry ax1 | ry ay1 | rx+ry1", "", ""),
            // Read skew and a non-repeatable read.
            ("ax1 ay1 | rx ry1", "G-single", ""),
            ("ax1 | rx rx1", "internal G-single", ""),
            // A statement sees part of a transaction, or less than the statement before it.
            ("ax1 ay1 | rx+ry1", "G-single", "G-monotonic"),
            ("ax1 ay1 | rx1 ry", "G-single", "G-monotonic"),
            ("ax1 | rx1 rx", "internal G-single", "G-monotonic"),
            ("ax1 ay1 | ax2 ry | rx12", "G-single", "G-monotonic"),
            ("ax1 ; rx", "G-single-realtime", "G-monotonic-realtime"),
            // A transaction of unknown outcome commits in part, or as a whole and late.
            ("ax1 ay1 ? ; rx1 ; ry", "G-single-realtime", "G-monotonic-realtime"),
            ("wx1 wy1 ? ; rx1+ry", "G-single", "G-monotonic"),
            ("ax1 ay1 ? ; ry ; rx1", "", ""),
            // A long fork.
            ("wx1 | wy1 | rx1+ry | rx+ry1", "G-nonadjacent", "G-nonadjacent"),
            ("wx1 | wy1 | ry rx1 | rx ry1", "G-nonadjacent", ""),
            // An update is lost between two statements, or within one.
            ("wx1 ; rx1 wx2 | rx1 wx3", "lost-update", ""),
            ("rx ax1 | rx ax2 | rx12", "G-single", ""),
            ("ax1 | ax2 ; rx2", "G-single-realtime", "G-monotonic-realtime"),
            // A row changes although the transaction has written it.
            ("ax2 rx2 rx12 | ax1", "internal incompatible-order", "internal incompatible-order"),
        ] {
            assert_eq!(check_notation(history, Model::RepeatableRead).names(), snapshot_isolation, "{history}");
            assert_eq!(check_notation(history, Model::ReadCommitted).names(), read_committed, "{history}");
        }
    }

    #[test]
    fn read_committed_needs_a_new_snapshot_for_each_statement() {
        let mut history = parse("ax1 | ry rx");
        (history[1].what.1[1].after, history[1].end) = (5, 9);
        assert_eq!(find_anomalies(&history, Model::RepeatableRead).names(), "");
        assert_eq!(find_anomalies(&history, Model::ReadCommitted).names(), "G-monotonic-realtime");
    }

    #[test]
    fn snapshot_isolation_needs_the_snapshot_of_the_first_statement() {
        let mut history = parse("ax1 | rx");
        assert_eq!(find_anomalies(&history, Model::RepeatableRead).names(), "");
        (history[1].what.1[0].after, history[1].end) = (5, 9);
        assert_eq!(find_anomalies(&history, Model::RepeatableRead).names(), "G-single-realtime");
    }

    #[test]
    fn the_shortest_cycle_is_shown_regardless_of_real_time_edges() {
        let Anomalies(found) = check_notation("ax1 ; rx1 ay1 ; ry1 ay2 ; ry12 ; rz ; rx", Model::Serializable);
        assert_eq!(found[0].operations, [0, 5]);
        assert!(found[0].reasons[0].starts_with("real time") && found[0].reasons[1].starts_with("rw"), "{found:?}");
    }

    /// Transactions take effect one after the other, each within its own time; one of them may read an old state.
    fn serial(seed: u64, verb: Verb, stale: bool) -> Vec<Recorded> {
        let (mut rng, mut state, mut value) = (StdRng::seed_from_u64(seed), vec![Vec::new(); 4], 0);
        let mut transaction = |time: u64| {
            let is_stale = stale && time == 150;
            let mut own = if is_stale { vec![Vec::new(); 4] } else { state.clone() };
            let mut what = Vec::new();
            for _ in 0..rng.random_range(1..5) {
                let key = rng.random_range(0..4);
                value += 1;
                if is_stale || rng.random() {
                    what.push(Step(Verb::Read, key as i64, Datum::List(own[key].clone())));
                } else {
                    own[key].retain(|_| verb == Verb::Append);
                    own[key].push(value);
                    what.push(Step(verb, key as i64, Datum::One(value)));
                }
            }
            let outcome = if is_stale {
                Outcome::Ok
            } else {
                [Outcome::Ok, Outcome::Ok, Outcome::Refused, Outcome::Unknown][rng.random_range(0..4)]
            };
            if !is_stale && (outcome == Outcome::Ok || (outcome == Outcome::Unknown && rng.random())) {
                state = own;
            }
            let begin = time - rng.random_range(0..10);
            Operation {
                what: (what, Vec::new()),
                begin,
                end: if outcome == Outcome::Ok { time + rng.random_range(0..10) } else { begin },
                outcome,
            }
        };
        (10..160).map(&mut transaction).collect()
    }

    #[test]
    fn serial_histories_pass_and_one_stale_read_fails() {
        for (seed, verb) in (0..40).zip([Verb::Append, Verb::Write].into_iter().cycle()) {
            for (model, stale) in [
                (Model::Serializable, "G-single"),
                (Model::RepeatableRead, "G-single"),
                (Model::ReadCommitted, "G-monotonic"),
            ] {
                assert_eq!(find_anomalies(&serial(seed, verb, false), model).names(), "", "seed {seed}");
                assert!(find_anomalies(&serial(seed, verb, true), model).names().contains(stale), "seed {seed}");
            }
        }
    }
}
