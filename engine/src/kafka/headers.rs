//! A record's headers, read in place from the fetched batch.
//!
//! ```text
//!   count | ( length of name | name | length of value, -1 for null | value ) * count
//! ```
//!
//! Numbers are zigzag varints, as everywhere in Kafka's record format 2.
//!
//! librdkafka's own functions copy each header to a new allocation, and allocate even for records without headers.
//! Using them would slow down the member thread.

/// Wire-format headers that are known to be complete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WireHeaders<'r> {
    count: usize,
    /// The header bytes after the header count.
    rest: &'r [u8],
}

/// A header's name, and its value or null.
pub(crate) type NamedValue<'r> = (&'r [u8], Option<&'r [u8]>);

impl<'r> WireHeaders<'r> {
    /// Checks that the bytes are complete headers; `None` if not.
    pub(super) fn parse(mut bytes: &'r [u8]) -> Option<Self> {
        let count = usize::try_from(read_varint(&mut bytes)?).ok()?;
        let headers = Self { count, rest: bytes };
        let mut cursor = headers;
        // Each header takes at least two bytes, so a bogus count ends the loop when the bytes run out.
        for _ in 0..count {
            cursor.next()?;
        }
        Some(headers)
    }

    /// Removes and returns the next header.
    #[inline]
    pub(super) fn next(&mut self) -> Option<NamedValue<'r>> {
        self.count = self.count.checked_sub(1)?;
        let name = read_bytes(&mut self.rest)??;
        Some((name, read_bytes(&mut self.rest)?))
    }
}

/// Reads a length-prefixed byte string; `Some(None)` for null.
#[inline]
fn read_bytes<'r>(bytes: &mut &'r [u8]) -> Option<Option<&'r [u8]>> {
    let length = read_varint(bytes)?;
    if length == -1 {
        return Some(None);
    }
    let (read_bytes, rest) = bytes.split_at_checked(usize::try_from(length).ok()?)?;
    *bytes = rest;
    Some(Some(read_bytes))
}

/// Reads a zigzag varint.
#[inline]
fn read_varint(bytes: &mut &[u8]) -> Option<i32> {
    let mut zigzag = 0;
    for shift in (0..u32::BITS).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        zigzag |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((zigzag >> 1) as i32 ^ -((zigzag & 1) as i32));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    fn parsed(bytes: &[u8]) -> Option<Vec<NamedValue<'_>>> {
        let mut headers = WireHeaders::parse(bytes)?;
        Some(iter::from_fn(|| headers.next()).collect())
    }

    #[test]
    fn parses_names_values_and_nulls() {
        assert_eq!(parsed(&[0]), Some(vec![]));
        let bytes = [6, 2, b'a', 4, b'x', 0, 2, b'b', 0, 4, 0xff, b'c', 1];
        let headers: [NamedValue<'_>; 3] =
            [(b"a", Some(b"x\0")), (b"b", Some(b"")), (b"\xffc", None)];
        assert_eq!(parsed(&bytes).expect("three"), headers);
        let long = [&[2, 2, b'a', 0x80, 0x02][..], &[7; 128]].concat();
        assert_eq!(parsed(&long), Some(vec![(&b"a"[..], Some(&[7; 128][..]))]));
    }

    #[test]
    fn malformed_headers_are_rejected() {
        let whole = [4, 2, b'a', 2, b'x', 2, b'b', 1];
        assert!(parsed(&whole).is_some());
        for end in 0..whole.len() {
            assert_eq!(parsed(&whole[..end]), None, "{end}");
        }
        for bytes in [
            &[1][..],                              // -1 headers
            &[2, 1, 1],                            // a name that is null
            &[2, 3, 1],                            // a name of -2 bytes
            &[0xfe, 0xff, 0xff, 0xff, 0x0f],       // 2^31 - 1 headers
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0x0f], // a number of six bytes
            &[2, 0xfe, 0xff, 0xff, 0xff, 0x0f, 1], // a name of 2^31 - 1 bytes
        ] {
            assert_eq!(parsed(bytes), None, "{bytes:02x?}");
        }
    }
}
