//! The wire format of a peer connection. Sizes are in bytes, and integers are big-endian.
//!
//! - The caller sends a *hello*: preface (4), wire version (2), connection class (1), grid id (16), its instance (4),
//!   its incarnation, which counts its starts (4), and the called instance (4).
//! - The called side responds with its wire version (2), the length of a refusal (2) and the refusal's text. A length
//!   of 0 accepts the connection.
//! - Then both sides send *frames*: length of the rest (4), kind (1), service (1), call number (8) and the message.

use std::io;
use std::task::Poll;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use uuid::Uuid;

use super::{Class, Identity, MESSAGE_BYTES_MAX, PREFACE, WIRE_VERSION};
use crate::types::InstanceId;

const HEADER_BYTES: usize = 10;

/// The class byte of a connection for a single call from a non-member (see `non_members`).
pub(super) const CLASS_SINGLE_CALL: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Request = 0,
    Response = 1,
    Refusal = 2,
    /// Requests a [`Kind::Pong`], to detect a hung peer.
    Ping = 3,
    Pong = 4,
}

impl Kind {
    fn decode(byte: u8) -> Result<Self, io::Error> {
        Ok(match byte {
            0 => Self::Request,
            1 => Self::Response,
            2 => Self::Refusal,
            3 => Self::Ping,
            4 => Self::Pong,
            other => return Err(io::Error::new(io::ErrorKind::InvalidData, format!("frame of unknown kind {other}"))),
        })
    }
}

#[derive(Debug)]
pub(super) struct Frame {
    pub kind: Kind,
    pub service: u8,
    pub call: u64,
    pub message: Bytes,
}

impl Frame {
    pub(super) fn put(&self, out: &mut BytesMut) {
        out.put_u32((HEADER_BYTES + self.message.len()) as u32);
        out.put_u8(self.kind as u8);
        out.put_u8(self.service);
        out.put_u64(self.call);
        out.put_slice(&self.message);
    }

    /// Takes a whole frame from the front of `buffer`, if there is one.
    pub(super) fn take(buffer: &mut BytesMut) -> Result<Option<Self>, io::Error> {
        Self::take_up_to(MESSAGE_BYTES_MAX, buffer)
    }

    /// Reads a frame whose message has at most `max` bytes. Any further bytes stay in `buffer`.
    pub(super) async fn read(
        stream: &mut (impl AsyncRead + Unpin),
        buffer: &mut BytesMut,
        max: usize,
    ) -> Result<Self, io::Error> {
        loop {
            if let Some(frame) = Self::take_up_to(max, buffer)? {
                return Ok(frame);
            }
            fill(stream, buffer).await?;
        }
    }

    /// Whether the first frame in `buffer` is a request to `service`. `None` if too few bytes have arrived to tell.
    pub(super) fn begins_request(buffer: &BytesMut, service: u8) -> Option<bool> {
        Some(*buffer.get(4)? == Kind::Request as u8 && *buffer.get(5)? == service)
    }

    fn take_up_to(max: usize, buffer: &mut BytesMut) -> Result<Option<Self>, io::Error> {
        if buffer.len() < 4 {
            return Ok(None);
        }
        let length = u32::from_be_bytes([buffer[0], buffer[1], buffer[2], buffer[3]]) as usize;
        if !(HEADER_BYTES..=max + HEADER_BYTES).contains(&length) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("frame of {length} bytes")));
        }
        if buffer.len() < 4 + length {
            buffer.reserve(4 + length - buffer.len());
            return Ok(None);
        }
        buffer.advance(4);
        let mut frame = buffer.split_to(length).freeze();
        let kind = Kind::decode(frame.get_u8())?;
        let service = frame.get_u8();
        let call = frame.get_u64();
        Ok(Some(Self { kind, service, call, message: frame }))
    }
}

/// Reads more bytes into `buffer`. The end of the stream is an error.
pub(super) async fn fill(stream: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> Result<(), io::Error> {
    match stream.read_buf(buffer).await? {
        0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")),
        _ => Ok(()),
    }
}

/// The initial capacity of a read buffer.
pub(super) const READ_BYTES: usize = 64 << 10;
/// The free capacity that a read buffer must have before each read.
pub(super) const READ_RESERVE: usize = 16 << 10;

/// A write buffer counts as full at this size.
const WRITE_BYTES: usize = 256 << 10;

/// Collects outgoing frames, so that all ready frames share one write.
#[derive(Default)]
pub(super) struct WriteBuffer {
    bytes: BytesMut,
    /// Whether the TLS layer may still be buffering written bytes.
    is_unflushed: bool,
}

impl WriteBuffer {
    pub(super) fn put(&mut self, frame: &Frame) {
        frame.put(&mut self.bytes);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && !self.is_unflushed
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the caller should stop adding frames until some are written.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= WRITE_BYTES
    }

    /// Writes some of the buffered bytes. Safe to cancel.
    pub(super) async fn write(&mut self, stream: &mut (impl AsyncWrite + Unpin)) -> Result<(), io::Error> {
        if !self.bytes.is_empty() && stream.write_buf(&mut self.bytes).await? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        if self.bytes.is_empty() {
            if self.bytes.capacity() > 4 * WRITE_BYTES {
                self.bytes = BytesMut::new();
            }
            self.is_unflushed = true;
            stream.flush().await?;
            self.is_unflushed = false;
        }
        Ok(())
    }
}

/// Lets other ready tasks run first, so that their frames share the next write. Does nothing on a runtime with several
/// threads, where yielding would wake another thread.
pub(super) async fn yield_to_ready_tasks() {
    let mut must_yield = tokio::runtime::Handle::current().metrics().num_workers() == 1;
    // Yield by hand, because tokio's `yield_now` would also make the runtime poll the sockets.
    std::future::poll_fn(|context| {
        if !std::mem::take(&mut must_yield) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The first message that a caller sends.
#[derive(Debug)]
pub(super) struct Hello {
    pub class: u8,
    pub from: Identity,
    pub to: InstanceId,
}

impl Hello {
    pub(super) fn class(class: Class) -> u8 {
        match class {
            Class::Consensus => 0,
            Class::Bulk => 1,
        }
    }

    pub(super) async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> Result<(), io::Error> {
        let mut out = BytesMut::with_capacity(HELLO_BYTES);
        out.put_slice(PREFACE);
        out.put_u16(WIRE_VERSION);
        out.put_u8(self.class);
        out.put_slice(self.from.grid.as_bytes());
        out.put_u32(self.from.instance);
        out.put_u32(self.from.incarnation);
        out.put_u32(self.to);
        stream.write_all(&out).await
    }

    /// Reads a hello. The inner error is the caller's wire version, if this binary does not support it.
    pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<Result<Self, u16>, io::Error> {
        let mut preface = [0; 4];
        stream.read_exact(&mut preface).await?;
        if &preface != PREFACE {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "not a peer of this kind"));
        }
        let version = stream.read_u16().await?;
        if version != WIRE_VERSION {
            return Ok(Err(version));
        }
        let class = stream.read_u8().await?;
        let mut grid = [0; 16];
        stream.read_exact(&mut grid).await?;
        let instance = stream.read_u32().await?;
        let incarnation = stream.read_u32().await?;
        let to = stream.read_u32().await?;
        Ok(Ok(Self { class, from: Identity { grid: Uuid::from_bytes(grid), instance, incarnation }, to }))
    }
}

/// The length of a hello in this wire version, including the preface.
pub const HELLO_BYTES: usize = 35;

/// Whether `first` may be the beginning of a hello, with more bytes needed before it can be answered.
pub fn is_partial_hello(first: &[u8]) -> bool {
    let Some(rest) = first.strip_prefix(PREFACE) else { return PREFACE.starts_with(first) };
    rest.first_chunk().is_none_or(|version| u16::from_be_bytes(*version) == WIRE_VERSION && first.len() < HELLO_BYTES)
}

pub(super) async fn write_hello_response(
    stream: &mut (impl AsyncWrite + Unpin),
    refusal: Option<&str>,
) -> Result<(), io::Error> {
    let text = refusal.unwrap_or_default().as_bytes();
    let mut out = BytesMut::with_capacity(4 + text.len());
    out.put_u16(WIRE_VERSION);
    out.put_u16(text.len() as u16);
    out.put_slice(text);
    stream.write_all(&out).await
}

/// Reads the response to a hello. A refusal becomes a `PermissionDenied` error with the peer's text.
pub(super) async fn read_hello_response(stream: &mut (impl AsyncRead + Unpin)) -> Result<(), io::Error> {
    let version = stream.read_u16().await?;
    let length = stream.read_u16().await?;
    let mut text = vec![0; usize::from(length)];
    stream.read_exact(&mut text).await?;
    if length > 0 {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, String::from_utf8_lossy(&text).into_owned()));
    }
    if version != WIRE_VERSION {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("it speaks wire version {version}")));
    }
    Ok(())
}
