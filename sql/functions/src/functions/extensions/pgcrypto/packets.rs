//! The framing of OpenPGP packets (RFC 4880, section 4).

/// Appends a packet in the new format.
pub(super) fn write(tag: u8, body: &[u8], out: &mut Vec<u8>) {
    out.push(0xC0 | tag);
    match body.len() {
        length @ 0..192 => out.push(length as u8),
        length @ 192..8384 => out.extend((length as u16 - 192 + (192 << 8)).to_be_bytes()),
        length => out.extend([0xFF].into_iter().chain((length as u32).to_be_bytes())),
    }
    out.extend_from_slice(body);
}

fn take_number(input: &mut &[u8], bytes: usize) -> Option<usize> {
    Some(input.split_off(..bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

/// Takes the tag and the body of a packet in either format. `None` if the input is malformed.
pub(super) fn take(input: &mut &[u8]) -> Option<(u8, Vec<u8>)> {
    let first = *input.split_off_first().filter(|first| **first & 0x80 != 0)?;
    if first & 0x40 == 0 {
        let length = if first & 3 == 3 { input.len() } else { take_number(input, 1 << (first & 3))? };
        return Some(((first >> 2) & 0x0F, input.split_off(..length)?.to_vec()));
    }
    let mut body = Vec::new();
    loop {
        let (length, is_last) = match take_number(input, 1)? {
            length @ 0..192 => (length, true),
            high @ 192..224 => (((high - 192) << 8) + take_number(input, 1)? + 192, true),
            255 => (take_number(input, 4)?, true),
            power => (1 << (power & 0x1F), false),
        };
        body.extend_from_slice(input.split_off(..length)?);
        if is_last {
            return Some((first & 0x3F, body));
        }
    }
}
