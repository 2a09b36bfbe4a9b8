//! The header `parsley.causes` of outputs and dead letters: exactly one, and set by the engine alone.

use std::sync::Arc;

use keyway_causal::{HEADER, is_reserved};

use crate::kafka::{ClientError, NotWritten, RawHeader};
use crate::output::Output;
use crate::record::Message;

/// The value of the header `parsley.causes` for a record that is sent; `None` without causal delivery.
pub(crate) type Stamp = Option<Arc<[u8]>>;

/// Returns the headers of an output as they are sent. `of` is the record that it answers.
///
/// # Errors
/// When the application has set a reserved header: the output can never be sent.
pub(crate) fn output_headers<'m>(
    output: &'m Output,
    of: Option<&'m Message>,
    stamp: Option<&'m [u8]>,
) -> Result<Vec<RawHeader<'m>>, NotWritten> {
    let copied = stamp.and_then(|_| of?.raw_header(HEADER));
    stamped(output.raw_headers(), stamp, copied).map_err(|name| {
        NotWritten::of_the_message(ClientError::reserved_header(&name), output.topic())
    })
}

/// Returns the headers with the stamp, in place of a stamp that was `copied` from the record they answer. Without a stamp they
/// stay as they are.
///
/// # Errors
/// The name of a reserved header that the application has set.
fn stamped<'m>(
    mut headers: Vec<RawHeader<'m>>,
    stamp: Option<&'m [u8]>,
    copied: Option<&[u8]>,
) -> Result<Vec<RawHeader<'m>>, String> {
    let Some(stamp) = stamp else {
        return Ok(headers);
    };
    headers.retain(|(name, value)| {
        // A copied header was not set by the application.
        *name != HEADER.as_bytes() || copied.is_none() || *value != copied
    });
    let reserved = headers.iter().find(|(name, _)| is_reserved(name));
    if let Some((name, _)) = reserved {
        return Err(String::from_utf8_lossy(name).into_owned());
    }
    headers.push((HEADER.as_bytes(), Some(stamp)));
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &[u8] = b"\x01\x01own";
    const STAMP: &[u8] = b"\x01\x00";

    #[test]
    fn without_a_stamp_headers_stay_as_they_are() {
        let headers = vec![(&b"parsley.causes"[..], Some(OWN)), (b"a", None)];
        assert_eq!(stamped(headers.clone(), None, None), Ok(headers));
    }

    #[test]
    fn a_copied_header_is_replaced_by_the_stamp() {
        let headers = vec![(HEADER.as_bytes(), Some(OWN)), (&b"a"[..], None)];
        assert_eq!(
            stamped(headers, Some(STAMP), Some(OWN)),
            Ok(vec![(&b"a"[..], None), (HEADER.as_bytes(), Some(STAMP))])
        );
    }

    #[test]
    fn an_application_sets_no_reserved_header() {
        for name in ["parsley.causes", "parsley.other"] {
            let headers = vec![(name.as_bytes(), Some(&b"x"[..]))];
            assert_eq!(
                stamped(headers, Some(STAMP), Some(OWN)),
                Err(name.to_owned())
            );
        }
    }
}
