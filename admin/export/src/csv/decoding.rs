//! Streams a file as UTF-8. Invalid input is an error, never a replacement character.

use std::io::{self, BufRead, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::Error;

const BUFFER_BYTES: usize = 1 << 16;

/// Selects the encoding by a file's first bytes and the user's label. Legacy encodings cannot be told apart reliably.
pub(super) fn detect(start: &[u8], label: Option<&str>) -> Result<&'static Encoding, Error> {
    let invalid = |why: &str| Err(Error::Invalid(why.to_owned()));
    match (start, Encoding::for_bom(start), label) {
        ([0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..], ..) => invalid("UTF-32 is not supported; save it as UTF-8"),
        ([b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..], ..) => {
            invalid("the file is a workbook or a ZIP archive; save the sheet as CSV")
        }
        ([0x1f, 0x8b, ..], ..) => invalid("the file is compressed with gzip; unpack it first"),
        (_, Some((encoding, _)), _) => Ok(encoding),
        (_, None, Some(label)) => Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
            Error::Invalid(format!("-encoding {label:?} is unknown; examples are windows-1252, shift_jis and utf-16le"))
        }),
        ([1..=0xff, 0, ..], ..) => Ok(UTF_16LE),
        ([0, 1..=0xff, ..], ..) => Ok(UTF_16BE),
        _ => Ok(UTF_8),
    }
}

/// A reader of UTF-8. It delivers all text before an invalid byte, and then fails with `InvalidData`.
pub(super) struct Utf8Reader<R> {
    input: R,
    decoder: Decoder,
    buffer: Vec<u8>,
    unread: std::ops::Range<usize>,
    has_ended: bool,
    is_malformed: bool,
}

impl<R: BufRead> Utf8Reader<R> {
    pub(super) fn new(input: R, encoding: &'static Encoding) -> Self {
        let (decoder, buffer) = (encoding.new_decoder_with_bom_removal(), vec![0; BUFFER_BYTES]);
        Utf8Reader { input, decoder, buffer, unread: 0..0, has_ended: false, is_malformed: false }
    }
}

impl<R: BufRead> BufRead for Utf8Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty() && !self.has_ended {
            if self.is_malformed {
                let why = format!(
                    "the text is not valid {}; name the file's encoding, as in -encoding windows-1252",
                    self.decoder.encoding().name()
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            let input = self.input.fill_buf()?;
            let is_last = input.is_empty();
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(input, &mut self.buffer, is_last);
            self.input.consume(read);
            self.unread = 0..written;
            self.is_malformed = matches!(result, DecoderResult::Malformed(..));
            self.has_ended = is_last && result == DecoderResult::InputEmpty;
        }
        Ok(&self.buffer[self.unread.clone()])
    }

    fn consume(&mut self, amount: usize) {
        self.unread.start += amount;
    }
}

impl<R: BufRead> Read for Utf8Reader<R> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(output)?;
        self.consume(length);
        Ok(length)
    }
}
