//! Ends the instance if the serving runtime stalls while the consensus runtime continues.
//!
//! Only the consensus runtime sends heartbeats, so other instances would not notice, and the replica sets that this one
//! leads would be unavailable. Exiting is the only remedy that needs nothing from the stalled runtime: other leaders
//! are elected, and the supervisor restarts the instance.
//!
//! The watchdog counts ticks of the consensus runtime instead of time, because a suspended or slow process or machine
//! delays both runtimes. A serving thread that is computing is not stalled either: a costly statement ends by itself,
//! and must not end one instance after another as its client retries it.

use std::time::Duration;

use tokio::runtime::Handle;

/// The name of the threads that serve sessions and transactions.
pub const SERVING_THREADS: &str = "sql";

/// The length of a tick.
const TICK: Duration = quorate_raft::IDLE_TICK.saturating_mul(2);

/// This many ticks without progress are a stall: 10 s, where a loaded machine needs a tenth of a second.
const TICKS_MAX: u32 = 17;

/// Watches the serving runtime. Must run on the consensus runtime.
pub async fn watch(serving: Handle) {
    wait_for_stall(&serving, TICK, TICKS_MAX, || is_runnable(SERVING_THREADS)).await;
    quorate_raft::fatal(
        "sessions and transactions were not served for 10 s although Raft kept running: the SQL threads are blocked",
    );
}

/// Whether a thread of this name is running or waiting for a CPU. True if the system does not report it.
fn is_runnable(name: &str) -> bool {
    let Ok(threads) = std::fs::read_dir("/proc/self/task") else { return true };
    let running = format!(" ({name}) R ");
    threads
        .flatten()
        .any(|thread| std::fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| stat.contains(&running)))
}

/// Completes when the runtime has not run an empty task for `ticks_max` consecutive ticks, and had no runnable thread
/// at the end of any of them.
async fn wait_for_stall(serving: &Handle, tick: Duration, ticks_max: u32, is_runnable: impl Fn() -> bool) {
    loop {
        let mut task = serving.spawn(async {});
        let mut ticks = 0;
        while tokio::time::timeout(tick, &mut task).await.is_err() {
            ticks = if is_runnable() { 0 } else { ticks + 1 };
            if ticks == ticks_max {
                return;
            }
        }
        quorate_raft::aligned_tick(tick).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::time::Instant;

    use futures::poll;
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    /// A runtime that makes progress only within `block_on`.
    fn serving() -> Runtime {
        Builder::new_current_thread().build().expect("a runtime")
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_detected_by_ticks_and_not_by_elapsed_time() {
        let serving = serving();
        let handle = serving.handle().clone();
        let mut watch = pin!(wait_for_stall(&handle, TICK, 3, || false));
        for _ in 0..3 {
            assert!(poll!(&mut watch).is_pending());
            // As if the process were suspended for a day, which counts as one tick.
            tokio::time::advance(Duration::from_secs(86_400)).await;
        }
        assert!(poll!(&mut watch).is_ready());
        std::thread::spawn(move || drop(serving)).join().expect("dropped");
    }

    #[tokio::test(start_paused = true)]
    async fn a_runtime_is_stalled_when_its_threads_block_but_not_while_they_compute() {
        let serving = Builder::new_multi_thread().worker_threads(1).thread_name("watched").build().expect("a runtime");
        let ((begin, begun), (go_on, told)) = (mpsc::channel(), mpsc::channel());
        serving.spawn(async move {
            begin.send(()).expect("the test waits");
            while told.try_recv() == Err(mpsc::TryRecvError::Empty) {
                std::hint::spin_loop();
            }
            told.recv()
        });
        begun.recv().expect("it has begun");
        let handle = serving.handle().clone();
        let mut watch = pin!(wait_for_stall(&handle, TICK, TICKS_MAX, || is_runnable("watched")));
        assert!(tokio::time::timeout(TICK * TICKS_MAX * 3, &mut watch).await.is_err());
        go_on.send(()).expect("it listens");
        let began = Instant::now();
        while tokio::time::timeout(TICK, &mut watch).await.is_err() {
            assert!(began.elapsed() < Duration::from_secs(30), "a thread that waits is taken for one that computes");
        }
        serving.shutdown_background();
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_runtime_is_not_stalled() {
        let serving = serving();
        let handle = serving.handle().clone();
        let mut watch = pin!(wait_for_stall(&handle, TICK, 3, || false));
        for _ in 0..10 {
            assert!(poll!(&mut watch).is_pending());
            tokio::time::advance(TICK).await;
            assert!(poll!(&mut watch).is_pending());
            tokio::time::advance(TICK).await;
            let run = || serving.block_on(tokio::task::yield_now());
            std::thread::scope(|scope| scope.spawn(run).join()).expect("it ran");
            assert!(poll!(&mut watch).is_pending());
            tokio::time::advance(TICK).await;
        }
        std::thread::spawn(move || drop(serving)).join().expect("dropped");
    }
}
