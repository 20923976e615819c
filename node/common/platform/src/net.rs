//! TCP sockets, real or simulated. The methods behave like those of tokio's types with the same names.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd as _;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use bytes::BytesMut;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use crate::simulation::{SimulatedListener, SimulatedSocket, installed};

/// A TCP connection.
#[derive(Debug)]
pub enum Socket {
    /// A socket of the operating system.
    Real(TcpStream),
    /// A socket of the installed simulator.
    Simulated(Box<dyn SimulatedSocket>),
}

impl From<TcpStream> for Socket {
    fn from(stream: TcpStream) -> Socket {
        Socket::Real(stream)
    }
}

impl Socket {
    /// Connects to `HOST:PORT`, with Nagle's algorithm off.
    pub async fn connect(address: impl AsRef<str>) -> io::Result<Socket> {
        if let Some(connecting) = installed().map(|simulator| simulator.connect(address.as_ref())) {
            return connecting.await.map(Socket::Simulated);
        }
        let stream = TcpStream::connect(address.as_ref()).await?;
        stream.set_nodelay(true)?;
        Ok(Socket::Real(stream))
    }

    /// The address of this end.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Socket::Real(stream) => stream.local_addr(),
            Socket::Simulated(socket) => Ok(socket.local_addr()),
        }
    }

    /// The address of the other end.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Socket::Real(stream) => stream.peer_addr(),
            Socket::Simulated(socket) => Ok(socket.peer_addr()),
        }
    }

    /// Sets `TCP_NODELAY`.
    pub fn set_nodelay(&self, is_on: bool) -> io::Result<()> {
        match self {
            Socket::Real(stream) => stream.set_nodelay(is_on),
            Socket::Simulated(_) => Ok(()),
        }
    }

    /// Turns TCP keepalive on. A simulated socket sends no probes.
    pub fn set_keepalive(&self, keepalive: &TcpKeepalive) -> io::Result<()> {
        match self {
            Socket::Real(stream) => SockRef::from(stream).set_tcp_keepalive(keepalive),
            Socket::Simulated(_) => Ok(()),
        }
    }

    /// Shuts down one or both directions.
    pub fn shut_down(&self, how: Shutdown) -> io::Result<()> {
        match self {
            Socket::Real(stream) => SockRef::from(stream).shutdown(how)?,
            Socket::Simulated(socket) => socket.shutdown(how),
        }
        Ok(())
    }

    /// Registers the socket with the caller's runtime instead of its former one.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        if let Socket::Real(stream) = self {
            *stream = TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?;
        }
        Ok(())
    }

    /// Whether the peer is known to have closed its end. Makes no system call.
    pub fn is_read_closed(&self) -> bool {
        match self {
            Socket::Real(stream) => {
                let ready = pin!(stream.ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
                matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
            }
            Socket::Simulated(socket) => socket.is_read_closed(),
        }
    }

    /// Ready when a read may succeed.
    #[inline]
    pub fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Socket::Real(stream) => stream.poll_read_ready(context),
            Socket::Simulated(socket) => socket.poll_read_ready(context).map(Ok),
        }
    }

    /// Ready when a write may succeed.
    #[inline]
    pub fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Socket::Real(stream) => stream.poll_write_ready(context),
            Socket::Simulated(socket) => socket.poll_write_ready(context).map(Ok),
        }
    }

    /// Waits until a read may succeed.
    pub async fn readable(&self) -> io::Result<()> {
        poll_fn(|context| self.poll_read_ready(context)).await
    }

    /// Waits until a write may succeed.
    pub async fn writable(&self) -> io::Result<()> {
        poll_fn(|context| self.poll_write_ready(context)).await
    }

    /// Waits for bytes, and copies them without consuming them.
    pub async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Real(stream) => stream.peek(buffer).await,
            Socket::Simulated(socket) => self.readable().await.and_then(|()| socket.try_peek(buffer)),
        }
    }

    /// A non-blocking read.
    #[inline]
    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Real(stream) => read_once(stream, buffer.len(), || stream.try_read(buffer)),
            Socket::Simulated(socket) => socket.try_read(buffer),
        }
    }

    /// A non-blocking read into the spare capacity of `buffer`.
    #[inline]
    pub fn try_read_buf(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        let filled = buffer.len();
        match self {
            Socket::Real(stream) => read_once(stream, buffer.capacity() - filled, || stream.try_read_buf(buffer)),
            Socket::Simulated(socket) => {
                buffer.resize(buffer.capacity(), 0);
                let read = socket.try_read(&mut buffer[filled..]);
                buffer.truncate(filled + read.as_ref().unwrap_or(&0));
                read
            }
        }
    }

    /// A non-blocking write.
    #[inline]
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Real(stream) => stream.try_write(bytes),
            Socket::Simulated(socket) => socket.try_write(bytes),
        }
    }

    /// A non-blocking write of several buffers.
    pub fn try_write_vectored(&self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Socket::Real(stream) => stream.try_write_vectored(buffers),
            Socket::Simulated(socket) => socket.try_write(first_nonempty(buffers)),
        }
    }
}

fn first_nonempty<'a>(buffers: &'a [IoSlice<'_>]) -> &'a [u8] {
    buffers.iter().find(|buffer| !buffer.is_empty()).map_or(&[], |buffer| buffer)
}

/// A read that returns less than `capacity` has emptied the socket. Clearing the readiness at once saves the system
/// call that would only report `WouldBlock`.
#[inline]
fn read_once(stream: &TcpStream, capacity: usize, read: impl FnOnce() -> io::Result<usize>) -> io::Result<usize> {
    let mut short = None;
    let result = stream.try_io(Interest::READABLE, || {
        let count = read()?;
        if count > 0 && count < capacity {
            short = Some(count);
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(count)
    });
    short.map_or(result, Ok)
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Real(stream) => Pin::new(stream).poll_read(context, buffer),
            Socket::Simulated(socket) => {
                ready!(socket.poll_read_ready(context));
                // Bounded, because the bytes are zeroed first.
                let read = socket.try_read(buffer.initialize_unfilled_to(buffer.remaining().min(8 << 10)));
                Poll::Ready(read.map(|count| buffer.advance(count)))
            }
        }
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Real(stream) => Pin::new(stream).poll_write(context, bytes),
            Socket::Simulated(socket) => socket.poll_write_ready(context).map(|()| socket.try_write(bytes)),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Real(stream) => Pin::new(stream).poll_write_vectored(context, buffers),
            simulated => Pin::new(simulated).poll_write(context, first_nonempty(buffers)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        matches!(self, Socket::Real(_))
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Real(stream) => Pin::new(stream).poll_shutdown(context),
            simulated => Poll::Ready(simulated.shut_down(Shutdown::Write)),
        }
    }
}

/// A listening TCP socket.
#[derive(Debug)]
pub enum Listener {
    /// A socket of the operating system.
    Real(TcpListener),
    /// A socket of the installed simulator.
    Simulated(Box<dyn SimulatedListener>),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Listener {
        Listener::Real(listener)
    }
}

impl Listener {
    /// Listens on `HOST:PORT`, in the caller's runtime.
    pub fn bind(address: &str) -> io::Result<Listener> {
        if let Some(simulator) = installed() {
            return simulator.listen(address).map(Listener::Simulated);
        }
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener).map(Listener::Real)
    }

    /// Registers the socket with the caller's runtime instead of its former one.
    pub fn move_to_current_runtime(self) -> io::Result<Listener> {
        match self {
            Listener::Real(listener) => TcpListener::from_std(listener.into_std()?).map(Listener::Real),
            simulated => Ok(simulated),
        }
    }

    /// The address that it listens on.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Listener::Real(listener) => listener.local_addr(),
            Listener::Simulated(listener) => Ok(listener.local_addr()),
        }
    }

    /// The next connection and its peer's address.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Listener::Real(listener) => listener.accept().await.map(|(stream, from)| (stream.into(), from)),
            Listener::Simulated(listener) => {
                let socket = poll_fn(|context| listener.poll_accept(context)).await;
                let from = socket.peer_addr();
                Ok((Socket::Simulated(socket), from))
            }
        }
    }
}
