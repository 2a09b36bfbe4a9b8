//! Removes the rider from already committed offset metadata, so that a group can switch to a program that does not
//! support riders.
//!
//! ```text
//!     Base64( 58 | length | rider | inner )  -->  Base64( inner )       inner byte for byte, even if it is not a valid map
//! ```
//!
//! The map is not re-encoded, so a map that a later release wrote is preserved. Dense text stays dense.

use keyway_offsets::text::Alphabet;

use crate::envelope::{self, EnvelopeFault};

/// Returns the metadata string `text` without its rider, or `None` if it has no envelope, and so no rider. The rest of the
/// text is not validated.
///
/// # Errors
/// If the envelope can't be parsed, so that the start of its map is unknown.
#[doc(alias = "scrub")]
pub fn without_rider(text: &[u8]) -> Result<Option<String>, EnvelopeFault> {
    let alphabet = Alphabet::of(text);
    let Ok(payload) = alphabet.read(text) else {
        return Ok(None);
    };
    if !envelope::is_envelope(&payload) {
        return Ok(None);
    }
    let (_, inner) = envelope::open(&payload)?;
    Ok(Some(alphabet.write(inner)))
}
