//! The builder of an index leaves time to those who write meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::executor::block_on;
use futures::future::BoxFuture;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Timer;

use super::faulty_storage::{FaultyDatabase, yield_turn};
use super::{run, session, session_with};

#[derive(Default)]
struct Pauses(AtomicU64);

impl Timer for Pauses {
    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(yield_turn())
    }
}

/// How often a build pauses if others commit so much at each of its turns.
fn pauses_beside(others: u64) -> u64 {
    let (memory, pauses) = (MemoryDatabase::new(), Arc::<Pauses>::default());
    let rows: Vec<String> = (0..1000).map(|id| format!("({id})")).collect();
    let table = format!("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES {}", rows.join(", "));
    block_on(run(&mut session(memory.clone()), &table)).unwrap();
    let commits = Arc::<AtomicU64>::default();
    let gateway = FaultyDatabase { memory, fault: None, commits: commits.clone() };
    let mut builder = session_with(gateway, pauses.clone());
    let mut building = Box::pin(run(&mut builder, "CREATE INDEX ON t ((-id))"));
    while building.as_mut().now_or_never().map(Result::unwrap).is_none() {
        commits.fetch_add(others, Ordering::Relaxed);
    }
    pauses.0.load(Ordering::Relaxed)
}

#[test]
fn an_index_build_pauses_only_while_others_write() {
    // Whole rounds of the gateway's luck, so that it loses the same answers.
    let (alone, beside_others) = (pauses_beside(0), pauses_beside(61));
    assert!(alone == 0 && beside_others >= 5, "{alone} pauses alone, {beside_others} beside others");
}
