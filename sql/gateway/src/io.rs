//! One client's socket with its two buffers.
//!
//! Answers collect in one buffer and go out in one write, when all messages that the client has sent so far are dealt with, or above
//! [`OUTPUT_BYTES_MAX`], which is also the backpressure of large results. A statement that has to wait lets the finished answers before it go first.
//!
//! The stream is shared with the gateway's watch over clients that hang up while their statement runs; all reading and writing is here, that through TLS too.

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

/// Answers are written out above this size even while more are made.
pub const OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// Room made for one read.
const READ_BYTES: usize = 8 * 1024;
/// A buffer that has grown beyond this is given back when it is empty.
const RETAINED_BYTES_MAX: usize = 256 * 1024;

/// Why a session ends.
#[derive(Debug)]
pub enum Close {
    /// The client left: Terminate, the end of its stream, or an error of the socket.
    Disconnected,
    /// The gateway ends it; the client is told why.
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

/// By default a client whose host has died is noticed within two minutes.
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
    /// Where answers are written.
    pub output: BytesMut,
    /// The client waits for what is in `output`.
    pub flush_wanted: bool,
    message_bytes_max: usize,
    keep_alive: KeepAlive,
}

impl Io {
    /// Wraps a socket; `input` is what was already read from it.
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

    /// Brings the socket in line with the session's settings.
    pub fn keep_alive(&mut self, wanted: KeepAlive) -> io::Result<()> {
        if std::mem::replace(&mut self.keep_alive, wanted) == wanted {
            Ok(())
        } else {
            set_keep_alive(&self.stream, wanted)
        }
    }

    /// The next message that is already here.
    pub fn next_buffered(&mut self) -> Result<Option<Frame>, Close> {
        message::next_frame(&mut self.input, self.message_bytes_max).map_err(Close::Fatal)
    }

    /// The next message. Before it waits for the client, everything it waits for is written. May be dropped at any point.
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

    /// The client has sent more without waiting for answers.
    pub(crate) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// The bytes that were received and not yet taken as messages.
    pub(crate) fn unread(&self) -> &[u8] {
        &self.input
    }

    /// A Sync has been received already and is next.
    pub fn sync_follows(&self) -> bool {
        message::sync_follows(&self.input)
    }

    /// Runs a statement. If it has to wait while the client waits for finished answers, those go out first.
    ///
    /// The work is boxed: it takes kilobytes, which every future around it would hold, and copy for every message.
    pub fn drive<'a, F: Future + 'a>(&'a mut self, work: F) -> impl Future<Output = F::Output> + 'a {
        let mut work = Box::pin(work);
        let mut flushed = !self.flush_wanted;
        std::future::poll_fn(move |context| match work.as_mut().poll(context) {
            Poll::Pending if !flushed => {
                flushed = true;
                // A full socket or an error of it shows again when the rest is written.
                let _ = self.write_some();
                Poll::Pending
            }
            poll => poll,
        })
    }

    /// Writes all answers out.
    pub async fn flush(&mut self) -> Result<(), Close> {
        std::future::poll_fn(|context| self.poll_flush(context)).await
    }

    /// Writes the answers out if they have become too many to hold.
    pub async fn flush_if_large(&mut self) -> Result<(), Close> {
        if self.output.len() >= OUTPUT_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    /// [`Io::flush`] without looking at the session's end: for the last words.
    pub async fn flush_at_end(&mut self) -> io::Result<()> {
        while !self.write_some()? {
            self.stream.writable().await?;
        }
        self.encryption.iter_mut().for_each(|encryption| encryption.send_close_notify());
        self.write_some().map(drop)
    }

    /// Says that nothing more comes, and forgets what the client sends until it hangs up. Closing a socket with something unread takes back what was
    /// written.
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

    /// Writes what the socket takes; true when nothing is left.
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
        /// The wait may also be dropped, for a notification.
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
            // What TLS has decrypted does not make the socket ready.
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

/// A socket as TLS reads and writes it: nothing waits.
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

/// As [`Io::write_some`].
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

/// Adds to `input` what can be decrypted of all that was read; whether there was any.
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
