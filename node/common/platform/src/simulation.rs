//! The interface that a simulator implements. A server never installs one.

use std::cell::Cell;
use std::fmt::Debug;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// A boxed future.
pub type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The operating system of the simulated process that is running.
pub trait Simulator: Sync {
    /// Opens a TCP connection to `HOST:PORT`.
    fn connect(&self, address: &str) -> Pending<io::Result<Box<dyn SimulatedSocket>>>;
    /// Listens on `HOST:PORT`.
    fn listen(&self, address: &str) -> io::Result<Box<dyn SimulatedListener>>;
    /// Completes when the host's disk would have finished one operation.
    fn disk_delay(&self) -> Pending<()>;
    /// Gives the process no CPU for `time`, from the end of its current step.
    fn suspend(&self, time: Duration);
    /// See [`boot_id`](crate::boot_id).
    fn boot_id(&self) -> String;
}

/// One end of a simulated TCP connection. Dropping it closes the connection.
pub trait SimulatedSocket: Debug + Send + Sync {
    /// Ready when a read would not fail with `WouldBlock`.
    fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<()>;
    /// Ready when a write would not fail with `WouldBlock`.
    fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<()>;
    /// Copies received bytes without consuming them.
    fn try_peek(&self, buffer: &mut [u8]) -> io::Result<usize>;
    /// A non-blocking read.
    fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize>;
    /// A non-blocking write.
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize>;
    /// As `shutdown(2)`.
    fn shutdown(&self, how: Shutdown);
    /// Whether the peer's FIN or reset has arrived.
    fn is_read_closed(&self) -> bool;
    /// The address of this end.
    fn local_addr(&self) -> SocketAddr;
    /// The address of the other end.
    fn peer_addr(&self) -> SocketAddr;
}

/// A simulated listening socket.
pub trait SimulatedListener: Debug + Send + Sync {
    /// The next established connection.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<Box<dyn SimulatedSocket>>;
    /// The address that it listens on.
    fn local_addr(&self) -> SocketAddr;
}

thread_local! {
    static INSTALLED: Cell<Option<&'static dyn Simulator>> = const { Cell::new(None) };
}

/// Makes the calling thread use `simulator`, or the real operating system again.
pub fn install(simulator: Option<&'static dyn Simulator>) {
    INSTALLED.set(simulator);
}

pub(crate) fn installed() -> Option<&'static dyn Simulator> {
    INSTALLED.get()
}

/// Waits for one operation of the simulated disk. Completes at once outside a simulation.
pub async fn disk_delay() {
    if let Some(delay) = installed().map(Simulator::disk_delay) {
        delay.await;
    }
}
