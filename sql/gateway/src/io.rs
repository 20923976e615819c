//! A client's socket with its input and output buffers.
//!
//! Responses accumulate in one buffer. It is flushed in one write when all received messages have been processed, or
//! when it exceeds [`OUTPUT_BYTES_MAX`], which also provides backpressure for large results. When a statement blocks,
//! the completed responses before it are sent first.
//!
//! The socket is shared with the registry, which detects clients that disconnect during a statement. All reads and
//! writes, including those through TLS, happen here.

use std::future::Future;
use std::io::{self, BufRead as _, Write as _};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use quorate_platform::Socket;
use quorate_sql::error::Error;
use quorate_sql::settings::KeepAlive;
use quorate_tls::Encryption;

use crate::message::{self, Frame};
use crate::registry::{EndReason, SessionHandle};

/// The output buffer is flushed at this size, even in the middle of a result.
pub const OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// The buffer space reserved for one read.
const READ_BYTES: usize = 8 * 1024;
/// A buffer that has grown beyond this size is freed once it is empty.
const RETAINED_BYTES_MAX: usize = 256 * 1024;

/// Why a session ends.
#[derive(Debug)]
pub enum Close {
    /// The client disconnected: Terminate, end of stream or a socket error.
    Disconnected,
    /// The gateway ends the session and sends this error.
    Fatal(Error),
}

impl From<io::Error> for Close {
    fn from(error: io::Error) -> Close {
        tracing::debug!(%error, "client connection failed");
        Close::Disconnected
    }
}

impl From<EndReason> for Close {
    fn from(end_reason: EndReason) -> Close {
        Close::Fatal(end_reason.error())
    }
}

/// Configures TCP keepalive. The defaults detect a dead client host within two minutes.
pub(crate) fn set_keep_alive(stream: &Socket, wanted: KeepAlive) -> io::Result<()> {
    let or = |value: u32, default: u32| if value == 0 { default } else { value };
    let keep_alive = socket2::TcpKeepalive::new()
        .with_time(Duration::from_secs(or(wanted.idle, 60).into()))
        .with_interval(Duration::from_secs(or(wanted.interval, 10).into()))
        .with_retries(or(wanted.count, 6));
    stream.set_keepalive(&keep_alive)
}

/// Socket and buffers.
pub struct Io {
    stream: Arc<Socket>,
    encryption: Option<Box<Encryption>>,
    handle: Arc<SessionHandle>,
    input: BytesMut,
    /// The buffer for responses.
    pub output: BytesMut,
    /// The client is waiting for the contents of `output`.
    pub flush_wanted: bool,
    message_bytes_max: usize,
    keep_alive: KeepAlive,
}

impl Io {
    /// Wraps a socket. `input` holds the bytes already read from it.
    pub fn new(
        (stream, encryption): (Arc<Socket>, Option<Box<Encryption>>),
        handle: Arc<SessionHandle>,
        input: BytesMut,
        message_bytes_max: usize,
    ) -> Io {
        Io {
            stream,
            encryption,
            handle,
            input,
            output: BytesMut::with_capacity(READ_BYTES),
            flush_wanted: false,
            message_bytes_max,
            keep_alive: KeepAlive::default(),
        }
    }

    /// Applies the session's keepalive settings to the socket if they have changed.
    pub fn keep_alive(&mut self, wanted: KeepAlive) -> io::Result<()> {
        if std::mem::replace(&mut self.keep_alive, wanted) == wanted {
            Ok(())
        } else {
            set_keep_alive(&self.stream, wanted)
        }
    }

    /// Returns the next message if it is completely buffered.
    pub fn next_buffered(&mut self) -> Result<Option<Frame>, Close> {
        message::next_frame(&mut self.input, self.message_bytes_max).map_err(Close::Fatal)
    }

    /// Returns the next message. Flushes the responses that the client is waiting for before it blocks. Cancel-safe.
    pub async fn next(&mut self) -> Result<Frame, Close> {
        loop {
            self.handle.check()?;
            if let Some(frame) = self.next_buffered()? {
                return Ok(frame);
            }
            if self.flush_wanted {
                self.flush().await?;
                self.flush_wanted = false;
            }
            self.fill().await?;
        }
    }

    /// Whether the client has sent more input without waiting for responses.
    pub(crate) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// The received bytes that have not been consumed as messages yet.
    pub(crate) fn unread(&self) -> &[u8] {
        &self.input
    }

    /// Whether the next buffered message is a Sync.
    pub fn sync_follows(&self) -> bool {
        message::sync_follows(&self.input)
    }

    /// Runs a statement. If it blocks while the client is waiting for completed responses, those are sent first.
    ///
    /// `work` is boxed because it is kilobytes large. Every enclosing future would otherwise contain it and copy it for
    /// each message.
    pub fn drive<'a, F: Future + 'a>(&'a mut self, work: F) -> impl Future<Output = F::Output> + 'a {
        let mut work = Box::pin(work);
        let mut flushed = !self.flush_wanted;
        std::future::poll_fn(move |context| match work.as_mut().poll(context) {
            Poll::Pending if !flushed => {
                flushed = true;
                // A full socket or a socket error recurs when the rest is written.
                let _ = self.write_some();
                Poll::Pending
            }
            poll => poll,
        })
    }

    /// Writes all buffered responses.
    pub async fn flush(&mut self) -> Result<(), Close> {
        std::future::poll_fn(|context| self.poll_flush(context)).await
    }

    /// Flushes if the output buffer has reached [`OUTPUT_BYTES_MAX`].
    pub async fn flush_if_large(&mut self) -> Result<(), Close> {
        if self.output.len() >= OUTPUT_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Like [`Io::flush`], but ignores that the session must end. Used for the final message.
    pub async fn flush_at_end(&mut self) -> io::Result<()> {
        while !self.write_some()? {
            self.stream.writable().await?;
        }
        self.encryption.iter_mut().for_each(|encryption| encryption.send_close_notify());
        self.write_some().map(drop)
    }

    /// Shuts down the write side, and discards input until the client disconnects. Closing a socket with unread input
    /// resets the connection, so the client could lose the output.
    pub async fn drain(&mut self) -> io::Result<()> {
        self.stream.shut_down(std::net::Shutdown::Write)?;
        loop {
            self.stream.readable().await?;
            self.input.clear();
            self.input.reserve(READ_BYTES);
            match self.stream.try_read_buf(&mut self.input) {
                Ok(0) => return Ok(()),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Close>> {
        loop {
            if self.write_some()? {
                if self.output.capacity() > RETAINED_BYTES_MAX {
                    self.output = BytesMut::with_capacity(READ_BYTES);
                }
                return Poll::Ready(Ok(()));
            }
            if let Poll::Ready(end_reason) = self.handle.poll_end_reason(context) {
                return Poll::Ready(Err(end_reason.into()));
            }
            ready!(self.stream.poll_write_ready(context))?;
        }
    }

    /// Writes as much as the socket accepts. Returns whether the buffer is now empty.
    fn write_some(&mut self) -> io::Result<bool> {
        if let Some(encryption) = &mut self.encryption {
            return write_encrypted(encryption, &self.stream, &mut self.output);
        }
        while !self.output.is_empty() {
            match self.stream.try_write(&self.output) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => self.output.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.output.clear();
        Ok(true)
    }

    /// Waits for bytes from the client.
    async fn fill(&mut self) -> Result<(), Close> {
        if self.input.is_empty() && self.input.capacity() > RETAINED_BYTES_MAX {
            self.input = BytesMut::new();
        }
        self.input.reserve(READ_BYTES);
        /// A guard, because the wait is cancelled when a notification arrives.
        struct Waiting<'a>(&'a mut Io);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.handle.busy();
            }
        }
        self.handle.idle();
        let waiting = Waiting(self);
        std::future::poll_fn(|context| waiting.0.poll_fill(context)).await
    }

    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Close>> {
        loop {
            if let Poll::Ready(end_reason) = self.handle.poll_end_reason(context) {
                return Poll::Ready(Err(end_reason.into()));
            }
            // Data that TLS has already buffered does not make the socket readable.
            if let Some(encryption) = &mut self.encryption
                && take_decrypted(encryption, &mut self.input)?
            {
                return Poll::Ready(Ok(()));
            }
            ready!(self.stream.poll_read_ready(context))?;
            let read = match &mut self.encryption {
                Some(encryption) => encryption.read_tls(&mut NonBlocking(&self.stream)),
                None => self.stream.try_read_buf(&mut self.input),
            };
            match read {
                Ok(0) => return Poll::Ready(Err(Close::Disconnected)),
                Ok(_) if self.encryption.is_some() => {}
                Ok(_) => return Poll::Ready(Ok(())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
    }
}

/// Adapts a socket to the non-blocking `Read` and `Write` that TLS uses.
struct NonBlocking<'a>(&'a Socket);

impl io::Read for NonBlocking<'_> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(room)
    }
}

impl io::Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// [`Io::write_some`] for a TLS connection.
fn write_encrypted(encryption: &mut Encryption, stream: &Socket, output: &mut BytesMut) -> io::Result<bool> {
    loop {
        while encryption.wants_write() {
            match encryption.write_tls(&mut NonBlocking(stream)) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        if output.is_empty() {
            output.clear();
            return Ok(true);
        }
        match encryption.writer().write(output)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            taken => output.advance(taken),
        }
    }
}

/// Decrypts the received data and appends it to `input`. Returns whether there was any.
fn take_decrypted(encryption: &mut Encryption, input: &mut BytesMut) -> io::Result<bool> {
    let state = encryption.process_new_packets().map_err(io::Error::other)?;
    let (mut reader, mut left) = (encryption.reader(), state.plaintext_bytes_to_read());
    if left == 0 && state.peer_has_closed() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    while left > 0 {
        let piece = reader.fill_buf()?;
        let length = piece.len();
        input.extend_from_slice(piece);
        reader.consume(length);
        left -= length;
    }
    Ok(state.plaintext_bytes_to_read() > 0)
}
