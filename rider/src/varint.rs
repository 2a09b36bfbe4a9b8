//! Varints (unsigned LEB128). Only the minimal encoding is accepted.
//!
//! Values have at most 31 bits in a causes header, and up to 63 in a causal shard.

/// The payload bits in each byte.
const BITS_PER_BYTE: u32 = 7;

/// The continuation bit.
pub const CONTINUATION_BIT: u8 = 0x80;

/// The error from reading a varint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The bytes end before the number does.
    Truncated,
    /// The number ends with a zero byte, so there is a shorter form.
    Nonminimal,
    /// The number has more than `BITS` bits. Dropping the extra bits would give one number two encodings.
    Overflow,
}

/// Reads a number of at most `BITS` bits. Returns it with the bytes that follow.
#[inline]
pub fn read<const BITS: u32>(bytes: &[u8]) -> Result<(u64, &[u8]), Error> {
    match *bytes {
        [byte, ref rest @ ..] if byte < CONTINUATION_BIT => Ok((byte.into(), rest)),
        // Two-byte varints are common enough for a fast path.
        [low, high @ 1..CONTINUATION_BIT, ref rest @ ..] => {
            let number = u64::from(low & !CONTINUATION_BIT) | u64::from(high) << BITS_PER_BYTE;
            Ok((number, rest))
        }
        _ => read_long::<BITS>(bytes),
    }
}

#[inline]
fn read_long<const BITS: u32>(bytes: &[u8]) -> Result<(u64, &[u8]), Error> {
    let mut number = 0;
    let mut rest = bytes;
    let mut shift = 0;
    loop {
        let (&byte, tail) = rest.split_first().ok_or(Error::Truncated)?;
        rest = tail;
        // The last byte may hold only the remaining bits, and no continuation bit.
        let bits_left = BITS - shift;
        if bits_left <= BITS_PER_BYTE && u32::from(byte) >= 1 << bits_left {
            return Err(Error::Overflow);
        }
        number |= u64::from(byte & !CONTINUATION_BIT) << shift;
        if byte < CONTINUATION_BIT {
            return match byte {
                0 if shift > 0 => Err(Error::Nonminimal),
                _ => Ok((number, rest)),
            };
        }
        shift += BITS_PER_BYTE;
    }
}

/// Appends `number`.
#[inline]
pub fn write(mut number: u64, to: &mut Vec<u8>) {
    while number >= CONTINUATION_BIT.into() {
        to.push(number as u8 | CONTINUATION_BIT);
        number >>= BITS_PER_BYTE;
    }
    to.push(number as u8);
}

/// Returns the number of bytes that [`write()`] appends.
#[inline]
pub const fn len(number: u64) -> usize {
    // Zero takes a byte as well.
    let bits = u64::BITS - (number | 1).leading_zeros();
    bits.div_ceil(BITS_PER_BYTE) as usize
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode_to_vec(number: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(number, &mut bytes);
        bytes
    }

    #[test]
    fn encoding_matches_reference() {
        for (number, bytes) in [
            (0, &[0][..]),
            (127, &[0x7f]),
            (128, &[0x80, 0x01]),
            (300, &[0xac, 0x02]),
            ((1 << 31) - 1, &[0xff, 0xff, 0xff, 0xff, 0x07]),
        ] {
            assert_eq!(encode_to_vec(number), bytes);
            assert_eq!(read::<31>(bytes), Ok((number, &[][..])));
        }
    }

    #[test]
    fn invalid_encodings_are_rejected() {
        for (bytes, error) in [
            (&[][..], Error::Truncated),
            (&[0x80], Error::Truncated),
            (&[0x80, 0x80, 0x80, 0x80], Error::Truncated),
            (&[0x80, 0x00], Error::Nonminimal),
            (&[0x85, 0x80, 0x80, 0x80, 0x00], Error::Nonminimal),
            (&[0x80, 0x80, 0x80, 0x80, 0x08], Error::Overflow),
            (&[0x85, 0x80, 0x80, 0x80, 0x10], Error::Overflow),
            (&[0x85, 0x80, 0x80, 0x80, 0x80, 0x00], Error::Overflow),
        ] {
            assert_eq!(read::<31>(bytes), Err(error), "{bytes:02x?}");
        }
    }

    #[test]
    fn max_value_takes_nine_bytes() {
        let max = i64::MAX.unsigned_abs();
        assert_eq!((encode_to_vec(max).len(), len(max)), (9, 9));
        assert_eq!(read::<63>(&encode_to_vec(max)), Ok((max, &[][..])));
        assert_eq!(read::<63>(&encode_to_vec(max + 1)), Err(Error::Overflow));
    }

    proptest! {
        #[test]
        fn round_trips_in_both_directions(
            number in any::<u64>(), bits in 0..64_u32, bytes in proptest::collection::vec(any::<u8>(), 0..12),
        ) {
            let number = number >> bits;
            prop_assert_eq!(encode_to_vec(number).len(), len(number));
            prop_assert_eq!(read::<63>(&encode_to_vec(number)).is_ok(), number >> 63 == 0);
            prop_assert_eq!(read::<31>(&encode_to_vec(number)).is_ok(), number >> 31 == 0);
            for (number, rest) in [read::<31>(&bytes), read::<63>(&bytes)].into_iter().flatten() {
                prop_assert_eq!([&encode_to_vec(number)[..], rest].concat(), bytes.clone());
            }
        }
    }
}
