//! Converts between decimal text and Avro's decimals, exactly and at any precision.

use std::fmt;

use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;

/// The max number of digits of a decimal that is written, on either side of its point. PostgreSQL has up to 131,072.
const MAX_DIGITS: u64 = 1 << 17;

/// A decimal in a payload: `unscaled / 10^scale`.
#[derive(Clone, Copy)]
pub(super) struct Decimal<'a> {
    /// Big-endian two's complement.
    pub(super) unscaled: &'a [u8],
    pub(super) scale: i64,
}

impl Decimal<'_> {
    /// Returns what the text counts against the budget. Converting takes quadratic time, so the cost is quadratic too:
    /// the default budget allows about 200,000 digits.
    pub(super) fn cost(self) -> usize {
        let bytes = self.unscaled.len();
        let zeros = usize::try_from(self.scale.unsigned_abs()).unwrap_or(usize::MAX);
        bytes.saturating_mul(3 + bytes / 256).saturating_add(zeros)
    }

    /// Returns the number if it has no fraction digits and fits.
    pub(super) fn integer(self) -> Option<i128> {
        self.small_unscaled().filter(|_| self.scale == 0)
    }

    fn small_unscaled(self) -> Option<i128> {
        let sign = if is_negative(self.unscaled) { -1 } else { 0 };
        let shift_in = |number: i128, byte: &u8| Some(number.checked_mul(256)? | i128::from(*byte));
        self.unscaled.iter().try_fold(sign, shift_in)
    }
}

/// Writes all digits, without an exponent.
impl fmt::Display for Decimal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = match self.small_unscaled() {
            Some(small) => small.to_string(),
            None => BigInt::from_signed_bytes_be(self.unscaled).to_string(),
        };
        let (sign, digits) = number.split_at(usize::from(number.starts_with('-')));
        let places = self.scale.unsigned_abs() as usize;
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
        match self.scale {
            ..=0 if digits == "0" => f.write_str("0"),
            ..=0 => write!(f, "{number}{}", "0".repeat(places)),
            _ if whole.is_empty() => write!(
                f,
                "{sign}0.{}{fraction}",
                "0".repeat(places - fraction.len())
            ),
            _ => write!(f, "{sign}{whole}.{fraction}"),
        }
    }
}

/// A decimal that is to be written.
pub(super) struct Parsed {
    /// Big-endian two's complement.
    pub(super) unscaled: Vec<u8>,
    pub(super) scale: i64,
    /// The number of digits of `unscaled`.
    pub(super) precision: u64,
    /// False if the scale has dropped digits other than zero.
    pub(super) is_exact: bool,
}

/// Parses a number, at the given `scale` or else at its own.
pub(super) fn parse(text: &str, scale: Option<u32>) -> Option<Parsed> {
    let is_bounded = |digits: i64| digits.unsigned_abs() <= MAX_DIGITS;
    let text = Some(text).filter(|text| text.len() as u64 <= 2 * MAX_DIGITS)?;
    let number: BigDecimal = text.parse().ok()?;
    let own_scale = number.fractional_digit_count();
    let scale = scale.map_or(own_scale.max(0), i64::from);
    let scaled = (is_bounded(own_scale) && is_bounded(scale)).then(|| number.with_scale(scale))?;
    Some(Parsed {
        precision: scaled.digits(),
        is_exact: scaled == number,
        unscaled: scaled.into_bigint_and_exponent().0.to_signed_bytes_be(),
        scale,
    })
}

/// Extends two's complement bytes to `size`; `None` if they are longer.
pub(super) fn sign_extend(unscaled: &[u8], size: usize) -> Option<Vec<u8>> {
    let sign = if is_negative(unscaled) { 0xff } else { 0 };
    Some([&vec![sign; size.checked_sub(unscaled.len())?], unscaled].concat())
}

fn is_negative(unscaled: &[u8]) -> bool {
    unscaled.first() >= Some(&0x80)
}
