//! Checkers that several workloads share. Each tests the clients' observations against one guarantee, and is itself
//! tested with histories that it must reject.

pub mod cycles;
mod model;
pub mod register;
pub mod transactions;

pub use model::Model;

/// Something that the [`Model`] forbids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The anomaly's name, from the literature if it has one: `G1a`, `G-single-realtime`.
    pub name: String,
    /// A one-sentence description.
    pub text: String,
    /// The operations that show it, by their indexes in the history.
    pub operations: Vec<usize>,
    /// For a cycle: why each of the operations comes before the next, and the last before the first.
    pub reasons: Vec<String>,
}

/// The anomalies of a history: for each name the example with the fewest operations.
#[derive(Debug, Default)]
pub struct Anomalies(pub Vec<Anomaly>);

impl Anomalies {
    /// Records an anomaly that is not a cycle.
    pub fn record(&mut self, name: &str, text: impl Into<String>, operations: impl IntoIterator<Item = usize>) {
        self.add(Anomaly {
            name: name.to_owned(),
            text: text.into(),
            operations: operations.into_iter().collect(),
            reasons: Vec::new(),
        });
    }

    fn add(&mut self, new: Anomaly) {
        match self.0.iter_mut().find(|known| known.name == new.name) {
            Some(known) if new.operations.len() < known.operations.len() => *known = new,
            Some(_) => {}
            None => self.0.push(new),
        }
    }

    /// Their names, with blanks between them.
    #[cfg(test)]
    pub(crate) fn names(&self) -> String {
        self.0.iter().map(|anomaly| anomaly.name.as_str()).collect::<Vec<_>>().join(" ")
    }
}
