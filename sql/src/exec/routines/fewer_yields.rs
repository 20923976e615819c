//! Keeps the running time of deeply recursive routines linear in their depth.
//!
//! A future that yields is polled again through every level above it, so recursion that yields at each level would take
//! quadratic time. A deeply nested call therefore continues at once after a yield, until its time slice ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::task::AtomicWaker;

const TIME_SLICE: Duration = Duration::from_millis(10);

#[derive(Default)]
struct WakeSignal {
    is_woken: AtomicBool,
    /// The caller's waker, registered only while the future is suspended.
    outer: AtomicWaker,
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.outer.wake();
    }
}

pub(super) fn with_fewer_yields<'a, T: 'a>(mut future: BoxFuture<'a, T>) -> impl Future<Output = T> + Send + 'a {
    let signal = Arc::new(WakeSignal::default());
    let waker = Waker::from(signal.clone());
    std::future::poll_fn(move |context| {
        // An inner call's time slice begins later than those of the outer calls, so when it ends, theirs have ended
        // too.
        let began = Instant::now();
        loop {
            signal.is_woken.store(false, Ordering::SeqCst);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready() {
                return polled;
            }
            if signal.is_woken.load(Ordering::SeqCst) && began.elapsed() < TIME_SLICE {
                continue;
            }
            signal.outer.register(context.waker());
            if signal.is_woken.load(Ordering::SeqCst) {
                signal.outer.wake();
            }
            return polled;
        }
    })
}
