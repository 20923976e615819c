//! Reads scripts and COPY data from a file, a program or standard input.
//!
//! A byte order mark is dropped, and UTF-16 that has one becomes UTF-8. All other bytes are returned as they are.

use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

use bytes::{Buf as _, BytesMut};
use encoding_rs::{Decoder, DecoderResult, Encoding};
use tokio::io::{AsyncRead, AsyncReadExt as _};

const READ_BYTES: usize = 64 * 1024;
const BYTE_ORDER_MARKS: [&[u8]; 3] = [b"\xEF\xBB\xBF", b"\xFF\xFE", b"\xFE\xFF"];

enum Decoding {
    /// The first bytes have not been read.
    Undecided,
    Bytes,
    Utf8,
    Utf16(Decoder),
}

/// A stream of lines or bytes.
pub struct Source {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    decoding: Decoding,
    buffer: BytesMut,
    has_ended: bool,
    pub(crate) path: Option<PathBuf>,
    /// The number of the last line that was returned.
    pub(crate) line_number: u64,
    pub(crate) bytes_read: u64,
    /// The size of a regular file.
    pub(crate) size: Option<u64>,
}

impl Source {
    /// Any stream.
    pub fn new(reader: impl AsyncRead + Send + Unpin + 'static) -> Source {
        Source {
            reader: Box::new(reader),
            decoding: Decoding::Undecided,
            buffer: BytesMut::new(),
            has_ended: false,
            path: None,
            line_number: 0,
            bytes_read: 0,
            size: None,
        }
    }

    pub(crate) async fn file(path: &Path) -> Result<Source> {
        let file = tokio::fs::File::open(path).await?;
        let metadata = file.metadata().await?;
        if metadata.is_dir() {
            return Err(ErrorKind::IsADirectory.into());
        }
        Ok(Source {
            path: Some(path.to_owned()),
            size: metadata.is_file().then_some(metadata.len()),
            ..Source::new(file)
        })
    }

    /// Whether a byte order mark has shown that the bytes returned are UTF-8.
    pub(crate) fn is_unicode(&self) -> bool {
        matches!(self.decoding, Decoding::Utf8 | Decoding::Utf16(_))
    }

    /// A line with its line end (LF, CRLF or CR), which may be part of a string or of COPY data. The last line may have
    /// none.
    pub(crate) async fn next_line(&mut self) -> Result<Option<BytesMut>> {
        let mut searched = 0;
        let length = loop {
            let end = memchr::memchr2(b'\n', b'\r', &self.buffer[searched..]).map(|at| searched + at);
            match end.map(|at| (at, &self.buffer[at..])) {
                Some((at, [b'\r', b'\n', ..])) => break at + 2,
                Some((at, [b'\n', ..] | [_, _, ..])) => break at + 1,
                _ if self.has_ended => break self.buffer.len(),
                _ => searched = end.unwrap_or(self.buffer.len()),
            }
            self.fill().await?;
        };
        self.line_number += u64::from(length > 0);
        Ok((length > 0).then(|| self.buffer.split_to(length)))
    }

    /// The next bytes, however many are at hand.
    pub(crate) async fn next_chunk(&mut self) -> Result<Option<BytesMut>> {
        while self.buffer.is_empty() && !self.has_ended {
            self.fill().await?;
        }
        Ok((!self.buffer.is_empty()).then(|| self.buffer.split()))
    }

    async fn fill(&mut self) -> Result<()> {
        let mut input = BytesMut::with_capacity(READ_BYTES);
        loop {
            self.has_ended = self.reader.read_buf(&mut input).await? == 0;
            let may_be_mark = || BYTE_ORDER_MARKS.iter().any(|mark| mark.starts_with(&input));
            if self.has_ended || !matches!(self.decoding, Decoding::Undecided) || !may_be_mark() {
                break;
            }
        }
        self.bytes_read += input.len() as u64;
        if matches!(self.decoding, Decoding::Undecided) {
            let mark = Encoding::for_bom(&input);
            input.advance(mark.map_or(0, |(_, length)| length));
            self.decoding = match mark {
                None => Decoding::Bytes,
                Some((encoding, _)) if encoding == encoding_rs::UTF_8 => Decoding::Utf8,
                Some((encoding, _)) => Decoding::Utf16(encoding.new_decoder_without_bom_handling()),
            };
        }
        let Decoding::Utf16(decoder) = &mut self.decoding else {
            self.buffer.unsplit(input);
            return Ok(());
        };
        let capacity = decoder.max_utf8_buffer_length_without_replacement(input.len()).unwrap_or_default();
        let mut text = String::with_capacity(capacity);
        if decoder.decode_to_string_without_replacement(&input, &mut text, self.has_ended).0
            != DecoderResult::InputEmpty
        {
            let message = format!("the input is not valid {}. Save it as UTF-8", decoder.encoding().name());
            return Err(Error::new(ErrorKind::InvalidData, message));
        }
        self.buffer.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_script_gives_its_lines_and_then_ends() {
        let lines = ["one\r\n", "\n", "two 🦀\r", "\r", "\r\n", "three"];
        let marked = format!("\u{feff}{}", lines.concat());
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for script in
            [lines.concat().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), marked.clone().into_bytes()]
        {
            for capacity in 1..8 {
                let ((mut writer, reader), script) = (tokio::io::duplex(capacity), script.clone());
                tokio::spawn(async move { writer.write_all(&script).await });
                let mut source = Source::new(reader);
                for expected in lines.map(|line| Some(line.as_bytes())).into_iter().chain([None]) {
                    assert_eq!(source.next_line().await.unwrap().as_deref(), expected, "reads of {capacity} bytes");
                }
            }
        }
    }
}
