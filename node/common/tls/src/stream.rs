//! A connection with or without TLS. Writers must flush, because TLS may buffer data that the socket has not accepted.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use quorate_platform::Socket;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

/// The state of TLS for a caller that reads and writes the socket itself.
pub type Encryption = rustls::Connection;

/// A connection.
#[derive(Debug)]
pub enum Stream {
    /// Not encrypted.
    Plain(Socket),
    /// After its handshake.
    Tls(Box<TlsStream<Socket>>),
}

impl<S: Into<Socket>> From<S> for Stream {
    fn from(socket: S) -> Stream {
        Stream::Plain(socket.into())
    }
}

impl Stream {
    pub(crate) fn tls(stream: impl Into<TlsStream<Socket>>) -> Stream {
        Stream::Tls(Box::new(stream.into()))
    }

    /// Its socket.
    pub fn socket(&mut self) -> &mut Socket {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => stream.get_mut().0,
        }
    }

    /// Moves the socket to the caller's runtime.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        self.socket().move_to_current_runtime()
    }

    /// Its socket, and its TLS state including any buffered input.
    pub fn into_parts(self) -> (Socket, Option<Box<Encryption>>) {
        let (socket, encryption) = match self {
            Stream::Plain(socket) => return (socket, None),
            Stream::Tls(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (socket, encryption) = stream.into_inner();
                    (socket, encryption.into())
                }
                TlsStream::Server(stream) => {
                    let (socket, encryption) = stream.into_inner();
                    (socket, encryption.into())
                }
            },
        };
        (socket, Some(Box::new(encryption)))
    }
}

macro_rules! either {
    ($stream:expr, $method:ident($($argument:expr),*)) => {
        match $stream.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Stream::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_read(context, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        either!(self, poll_write(context, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_shutdown(context))
    }
}
