//! What clients did and saw: operations with their begin, end and outcome, recorded from many tasks at once.

use std::sync::Mutex;

use quorate_torture::history::Clock;
pub use quorate_torture::history::{Operation, Outcome};

/// Collects operations on one clock.
#[derive(Debug)]
pub struct Recorder<T> {
    clock: Clock,
    operations: Mutex<Vec<Operation<T>>>,
}

impl<T> Default for Recorder<T> {
    fn default() -> Self {
        Recorder { clock: Clock::default(), operations: Mutex::new(Vec::new()) }
    }
}

impl<T> Recorder<T> {
    /// The time to give as `begin` later. To be taken before the request is sent.
    pub fn now(&self) -> u64 {
        self.clock.now()
    }

    /// Records an operation that ends now.
    pub fn record(&self, begin: u64, what: T, outcome: Outcome) {
        let end = self.now();
        self.operations.lock().expect("no holder panics").push(Operation { what, begin, end, outcome });
    }

    /// How many operations have ended so.
    pub fn count(&self, outcome: Outcome) -> usize {
        let operations = self.operations.lock().expect("no holder panics");
        operations.iter().filter(|operation| operation.outcome == outcome).count()
    }

    /// All operations so far.
    pub fn take(&self) -> Vec<Operation<T>> {
        std::mem::take(&mut self.operations.lock().expect("no holder panics"))
    }
}
