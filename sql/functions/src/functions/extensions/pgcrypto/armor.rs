//! OpenPGP's ASCII armor: Base64 between two lines, with a checksum (RFC 4880, section 6).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Result, failed};

/// The bytes of a line of 76 characters.
const LINE_BYTES: usize = 57;

fn checksum(data: &[u8]) -> String {
    let step = |crc: u32, _| if crc & 0x80_0000 == 0 { crc << 1 } else { (crc << 1) ^ 0x186_4CFB };
    let crc = data.iter().fold(0xB7_04CE, |crc, byte| (0..8).fold(crc ^ (u32::from(*byte) << 16), step));
    STANDARD.encode(&crc.to_be_bytes()[1..])
}

pub(super) fn armor(data: &[u8]) -> String {
    let lines = String::from_iter(data.chunks(LINE_BYTES).map(|line| STANDARD.encode(line) + "\n"));
    format!("-----BEGIN PGP MESSAGE-----\n\n{lines}={}\n-----END PGP MESSAGE-----\n", checksum(data))
}

pub(super) fn dearmor(text: &str) -> Result<Vec<u8>> {
    let read = || {
        let mut lines = text.lines().map(str::trim_end).skip_while(|line| !line.starts_with("-----BEGIN"));
        // Headers end at an empty line.
        lines.find(|line| line.is_empty())?;
        let mut encoded = String::new();
        let expected = loop {
            match lines.next()? {
                line if line.starts_with('=') && line.len() == 5 => break &line[1..],
                line => encoded += line,
            }
        };
        let data = STANDARD.decode(encoded).ok()?;
        (lines.next()?.starts_with("-----END") && checksum(&data) == expected).then_some(data)
    };
    read().ok_or_else(|| failed("Corrupt ascii-armor"))
}
