//! `\copy`, and the data of `COPY … FROM STDIN`.
//!
//! Invariant: a COPY commits only if all of its data was read, and the program that wrote the data has succeeded.

use std::process::Stdio;

use bytes::BytesMut;
use futures::FutureExt as _;

use super::Shell;
use super::commands::expand_home;
use super::statement::{CHUNK_BYTES, Exchange, Mode};
use crate::copy_command::{CopyCommand, Place};
use crate::error::Error;
use crate::output::Destination;
use crate::source::Source;
use crate::terminal::Line;
use crate::{encoding, lexer, program};

/// The origin of COPY data.
pub(super) enum CopyInput {
    /// The lines after the statement, up to `\.`.
    Inline,
    /// The lines of standard input, up to `\.`.
    Standard,
    /// A whole file, or the output of a program.
    Stream { name: String, source: Box<Source>, child: Option<Box<tokio::process::Child>> },
}

fn is_end_marker(line: &[u8]) -> bool {
    matches!(line, b"\\." | b"\\.\n" | b"\\.\r\n" | b"\\.\r")
}

/// Whether the server takes the data of a COPY for UTF-8.
fn reads_utf8(statement: &str, client_encoding: &str) -> bool {
    let tokens = Vec::from_iter(lexer::significant(statement));
    let option = tokens.windows(2).find(|pair| pair[0].is("encoding") && !pair[1].is_one_of(", ) from"));
    let named = option.map(|pair| pair[1].text.replace(|c: char| !c.is_ascii_alphanumeric(), "").to_ascii_uppercase());
    named.map_or(encoding::is_utf8(client_encoding), |name| matches!(&*name, "UTF8" | "UNICODE" | "SQLASCII"))
}

async fn open_input(place: Place) -> Result<CopyInput, Error> {
    let (name, source, child) = match place {
        Place::Inline => return Ok(CopyInput::Inline),
        Place::Standard => return Ok(CopyInput::Standard),
        Place::File(name) => {
            let source = Source::file(&expand_home(&name)).await.map_err(Error::io(&name))?;
            (name, source, None)
        }
        Place::Program(line) => {
            let mut command = tokio::process::Command::from(program::command(&line));
            let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(Error::io(&line))?;
            let output = child.stdout.take().expect("the output was requested as a pipe");
            (line, Source::new(output), Some(Box::new(child)))
        }
    };
    Ok(CopyInput::Stream { name, source: Box::new(source), child })
}

async fn read_stream(
    source: &mut Source,
    child: Option<&mut tokio::process::Child>,
) -> std::io::Result<Option<BytesMut>> {
    let chunk = source.next_chunk().await?;
    if let (None, Some(child)) = (&chunk, child) {
        program::check_status(child.wait().await?)?;
    }
    Ok(chunk)
}

/// Reads lines up to the size of a chunk. Returns whether the data has ended too.
async fn read_lines(source: &mut Source) -> std::io::Result<(BytesMut, bool)> {
    let mut chunk = BytesMut::with_capacity(CHUNK_BYTES + 1024);
    while chunk.len() < CHUNK_BYTES {
        match source.next_line().await? {
            Some(line) if !is_end_marker(&line) => chunk.extend_from_slice(&line),
            _ => return Ok((chunk, true)),
        }
    }
    Ok((chunk, false))
}

pub(super) async fn skip_data_block(source: &mut Source) -> std::io::Result<()> {
    while !read_lines(source).await?.1 {}
    Ok(())
}

impl Shell {
    /// `\copy`.
    pub(super) async fn copy(&mut self, line: &str) -> Result<(), Error> {
        let CopyCommand { statement, is_from, place } = CopyCommand::parse(line)?;
        if is_from {
            let input = open_input(place).await?;
            return self.execute_with(&statement, Mode::Print, input).await.map(drop);
        }
        let destination = match place {
            Place::Inline => None,
            Place::File(name) => Some(Destination::file_for_result(&expand_home(&name))?),
            Place::Program(line) => Some(Destination::program(&line, true)?),
            Place::Standard => {
                let redirected = self.output.redirected.take();
                let result = self.execute(&statement, Mode::Print).await;
                self.output.redirected = redirected;
                return result.map(drop);
            }
        };
        self.execute_into(&statement, destination).await
    }

    /// Runs a statement whose rows may have a destination of their own.
    pub(super) async fn execute_into(&mut self, text: &str, destination: Option<Destination>) -> Result<(), Error> {
        self.output.once = destination;
        let result = self.execute(text, Mode::Print).await;
        if let Some(destination) = self.output.once.as_mut().filter(|_| result.is_ok()) {
            destination.write(&[]);
        }
        let closed = self.output.once.take().map_or(Ok(()), Destination::close);
        result.and(closed)
    }

    fn is_typing_data(&self, input: &CopyInput) -> bool {
        self.terminal.is_some()
            && (matches!(input, CopyInput::Standard) || (matches!(input, CopyInput::Inline) && self.files.is_empty()))
    }

    /// Sends the data of one COPY. It stops early if the server refuses a row.
    pub(super) async fn copy_in(&mut self, is_binary: bool, exchange: &mut Exchange<'_>) -> Result<(), Error> {
        let is_typed = self.is_typing_data(&exchange.copy_input);
        if is_typed {
            self.output.print("Enter data to be copied followed by a newline.\n");
            self.output.print("End with a backslash and a period on a line by itself.\n");
        }
        let mut has_ended = false;
        while !has_ended && exchange.error.is_none() {
            let read =
                if is_typed { self.read_typed_data(exchange).await } else { self.read_data(is_binary, exchange).await };
            let chunk = match read {
                Ok(_) if self.monitor.is_interrupted() => Err(Error::Invalid("COPY was canceled".to_owned())),
                read => read,
            };
            match chunk {
                Ok((chunk, is_last)) => {
                    has_ended = is_last;
                    self.send_data(&chunk, exchange).await?;
                }
                Err(error) => exchange.error = Some(error),
            }
        }
        if !matches!(exchange.copy_input, CopyInput::Stream { .. }) {
            self.unread_data_blocks = self.unread_data_blocks.saturating_sub(1);
        }
        // A server that has already refused the COPY ignores this message.
        let failure = exchange.error.as_ref().map(|_| "the client has stopped sending");
        self.connection()?.copy_end(failure).await?;
        // If the script goes on, it must not take the rest of the data for statements.
        let skips = !is_typed && !self.variables.is_on("ON_ERROR_STOP");
        let skips = skips && !matches!(exchange.copy_input, CopyInput::Stream { .. });
        while skips && !has_ended && !self.monitor.is_interrupted() {
            has_ended = self.read_data(is_binary, exchange).await.map_or(true, |(_, is_last)| is_last);
        }
        Ok(())
    }

    async fn send_data(&mut self, chunk: &[u8], exchange: &mut Exchange<'_>) -> Result<(), Error> {
        if let Some(connection) = self.connection.as_mut().filter(|_| !chunk.is_empty()) {
            self.monitor.attend(&mut exchange.progress, &mut self.output, connection.copy_data(chunk)).await?;
        }
        // The end of the query follows an error, and is left for the caller.
        while exchange.error.is_none()
            && let Some(event) = self.connection()?.next().now_or_never().transpose()?.flatten()
        {
            self.on_event(event, exchange);
        }
        Ok(())
    }

    /// The next piece of data, and whether it is the last.
    async fn read_data(&mut self, is_binary: bool, exchange: &mut Exchange<'_>) -> Result<(BytesMut, bool), Error> {
        let reads_utf8 = is_binary || reads_utf8(exchange.text, self.client_encoding());
        let (name, source, child, is_whole) = match &mut exchange.copy_input {
            CopyInput::Stream { name, source, child } => (name.as_str(), &mut **source, child.as_deref_mut(), true),
            CopyInput::Standard => ("standard input", &mut self.input, None, is_binary),
            CopyInput::Inline => ("COPY data", self.files.last_mut().unwrap_or(&mut self.input), None, is_binary),
        };
        let reading = async {
            if !is_whole {
                return read_lines(source).await;
            }
            Ok(read_stream(source, child).await?.map_or((BytesMut::new(), true), |chunk| (chunk, false)))
        };
        let read = self.monitor.attend(&mut exchange.progress, &mut self.output, reading).await;
        (exchange.progress.bytes, exchange.progress.total_bytes) = (source.bytes_read, source.size);
        if source.is_unicode() && !reads_utf8 {
            let message = "it has a byte order mark, so COPY needs the encoding UTF8";
            return Err(Error::Invalid(format!("{name}: {message}")));
        }
        read.map_err(Error::io(name))
    }

    /// Reads all lines before any is sent, so that none is taken for a statement after an error.
    async fn read_typed_data(&mut self, exchange: &mut Exchange<'_>) -> Result<(BytesMut, bool), Error> {
        let mut data = BytesMut::new();
        self.output.erase_progress();
        while let Some(terminal) = &mut self.terminal {
            match terminal.next_line(">> ".to_owned(), None).await.map_err(Error::io("the terminal"))? {
                Line::Text(line) if !is_end_marker(line.as_bytes()) => data.extend_from_slice(line.as_bytes()),
                Line::Interrupted => return Err(Error::Invalid("COPY was canceled".to_owned())),
                _ => break,
            }
        }
        exchange.progress.postpone();
        Ok((data, true))
    }
}
