//! Writes a history in the format of Jepsen's checkers, Elle and Knossos: an invocation and a completion for each
//! operation, ordered by time.

use std::collections::HashMap;
use std::io::{self, Write};

use serde_json::Value;

use crate::history::{Outcome, Record};

/// Collects the events of a history.
#[derive(Default)]
pub struct Edn {
    events: Vec<(u64, String)>,
    /// Each client's current process. An unknown outcome ends a process, since that operation never completes.
    processes: HashMap<usize, usize>,
    begun: usize,
}

impl Edn {
    /// The next line of the history.
    pub fn add(&mut self, record: &Record<Value>) {
        let process = *self.processes.entry(record.client).or_insert_with(|| {
            self.begun += 1;
            self.begun - 1
        });
        let (kind, shown) = match record.operation.outcome {
            // An operation that changed its kind, such as a compare-and-set that missed, has failed in Jepsen's terms.
            Outcome::Ok if record.operation.what["f"] == record.request["f"] => ("ok", &record.operation.what),
            Outcome::Ok | Outcome::Refused => ("fail", &record.request),
            Outcome::Unknown => {
                self.processes.remove(&record.client);
                ("info", &record.request)
            }
        };
        for (time, kind, what) in
            [(record.operation.begin, "invoke", &record.request), (record.operation.end, kind, shown)]
        {
            let (f, value) = (text(&what["f"]), text(&what["value"]));
            self.events.push((time, format!(":type :{kind}, :process {process}, :f {f}, :value {value}")));
        }
    }

    /// Writes one map per line.
    pub fn write(mut self, mut to: impl Write) -> io::Result<()> {
        self.events.sort_by_key(|(time, _)| *time);
        for (index, (time, event)) in self.events.iter().enumerate() {
            writeln!(to, "{{:index {index}, :time {time}, {event}}}")?;
        }
        to.flush()
    }
}

/// A value in EDN. Words become keywords.
pub fn text(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::String(word) if !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase() || c == '-') => {
            format!(":{word}")
        }
        Value::Array(items) => format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(" ")),
        Value::Object(fields) => {
            let pair = |(name, value): (&String, _)| format!("{} {}", text(&name.as_str().into()), text(value));
            format!("{{{}}}", fields.iter().map(pair).collect::<Vec<_>>().join(", "))
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_are_in_the_order_of_time_and_an_unknown_outcome_ends_its_process() {
        let mut edn = Edn::default();
        for (client, begin, end, outcome) in [(7, 2, 3, "unknown"), (7, 4, 5, "refused"), (8, 1, 6, "ok")] {
            let what = |seen| json!({"f": "txn", "value": [["r", 1, seen], ["append", 1, 3]]});
            let line = json!({"client": client, "gateway": 1, "begin": begin, "end": end, "outcome": outcome, "statements": [],
                "request": what(Value::Null), "what": what(json!([1, 2]))});
            edn.add(&serde_json::from_value(line).unwrap());
        }
        let mut written = Vec::new();
        edn.write(&mut written).unwrap();
        assert_eq!(
            String::from_utf8(written).unwrap(),
            "{:index 0, :time 1, :type :invoke, :process 2, :f :txn, :value [[:r 1 nil] [:append 1 3]]}
{:index 1, :time 2, :type :invoke, :process 0, :f :txn, :value [[:r 1 nil] [:append 1 3]]}
{:index 2, :time 3, :type :info, :process 0, :f :txn, :value [[:r 1 nil] [:append 1 3]]}
{:index 3, :time 4, :type :invoke, :process 1, :f :txn, :value [[:r 1 nil] [:append 1 3]]}
{:index 4, :time 5, :type :fail, :process 1, :f :txn, :value [[:r 1 nil] [:append 1 3]]}
{:index 5, :time 6, :type :ok, :process 2, :f :txn, :value [[:r 1 [1 2]] [:append 1 3]]}
"
        );
    }
}
