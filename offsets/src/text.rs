//! The text encodings of a commit's offset metadata, which holds a map and an optional rider.
//!
//! ```text
//!     metadata = Base64( magic:1 | body )      standard alphabet, written with padding: Java's forms
//!              | dense( version:1 | body )     15 bits a character, see below: the compact form
//! ```
//!
//! The decoder accepts Base64 with full padding or with none.
//!
//! The broker counts characters, not bytes. So 15-bit characters carry two and a half times as much as Base64. This
//! module's free functions handle Base64 only; [`Alphabet`] has the same functions for both alphabets.

mod dense;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use crate::error::TextFault;

/// The alphabet of a text. Base64 is ASCII and dense text has no ASCII, so the first character distinguishes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Alphabet {
    /// Six bits a character.
    Base64,
    /// 15 bits per character: CJK ideographs, Yi and Hangul syllables.
    ///
    /// Each takes three bytes of UTF-8 and one UTF-16 unit, which is what the broker counts.
    Dense,
}

impl Alphabet {
    /// Detects the alphabet of `text` from its first character. Any text that is not dense is treated as Base64.
    pub fn of(text: &[u8]) -> Self {
        if dense::starts_with_dense_char(text) {
            Self::Dense
        } else {
            Self::Base64
        }
    }

    /// Returns the number of characters for `bytes` bytes.
    pub const fn chars_of(self, bytes: usize) -> usize {
        match self {
            Self::Base64 => chars_of(bytes),
            Self::Dense => dense::chars_of(bytes),
        }
    }

    /// Returns the maximum number of bytes that encode to at most `chars` characters.
    pub const fn bytes_within(self, chars: usize) -> usize {
        match self {
            Self::Base64 => bytes_within(chars),
            Self::Dense => dense::bytes_within(chars),
        }
    }

    /// Encodes `bytes`. Empty input gives an empty text.
    pub fn write(self, bytes: &[u8]) -> String {
        match self {
            Self::Base64 => write(bytes),
            Self::Dense => dense::write(bytes),
        }
    }

    /// Decodes `text`.
    ///
    /// # Errors
    /// If the text has characters outside this alphabet, or an invalid ending.
    pub fn read(self, text: &[u8]) -> Result<Vec<u8>, TextFault> {
        match self {
            Self::Base64 => read(text),
            Self::Dense => dense::read(text),
        }
    }
}

/// Returns the number of characters for `bytes` bytes.
pub const fn chars_of(bytes: usize) -> usize {
    bytes.div_ceil(3).saturating_mul(4)
}

/// Returns the maximum number of bytes that encode to at most `chars` characters.
pub const fn bytes_within(chars: usize) -> usize {
    chars / 4 * 3
}

/// Encodes `bytes` as Base64. Empty input gives an empty text.
pub fn write(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes Base64 `text`.
///
/// # Errors
/// If it is not Base64.
pub fn read(text: &[u8]) -> Result<Vec<u8>, TextFault> {
    let engine = if text.last() == Some(&b'=') {
        STANDARD
    } else {
        STANDARD_NO_PAD
    };
    engine.decode(text).map_err(|error| match error {
        base64::DecodeError::InvalidByte(position, byte) => TextFault::Byte { position, byte },
        base64::DecodeError::InvalidLength(_) => TextFault::Length { chars: text.len() },
        base64::DecodeError::InvalidLastSymbol {
            offset: position,
            symbol: byte,
            ..
        } => TextFault::LastSymbol { position, byte },
        base64::DecodeError::InvalidPadding => TextFault::Padding,
    })
}
