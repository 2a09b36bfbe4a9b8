//! The `parsley.causes` header of outputs and dead letters. Each message has exactly one such header, and only the
//! engine sets it. The same goes for `keyway.lineage`, if the message has one.

use std::sync::Arc;

use keyway_causal::{HEADER, LINEAGE_HEADER, is_reserved};

use crate::api::output::PackedOutput;
use crate::api::record::Message;
use crate::kafka::{ClientError, NotWritten, Outgoing, RawHeader};

/// The value of the `parsley.causes` header for an outgoing record; `None` without causal delivery.
pub(crate) type Stamp = Option<Arc<[u8]>>;

/// Calls `send` with an output and the headers that the engine adds. `of` is the input record that produced it.
///
/// # Errors
/// When the application has set a reserved header: the output can never be sent.
#[inline]
pub(crate) fn send_stamped<T>(
    output: &PackedOutput<'_>,
    of: Option<&Message>,
    stamp: Option<&[u8]>,
    send: impl FnOnce(&Outgoing<'_>) -> Result<T, NotWritten>,
) -> Result<T, NotWritten> {
    let ((message, headers), lineage) = (output.unpack(), output.lineage_header(stamp));
    let copied = stamp.and_then(|_| of?.raw_header(HEADER));
    let mut headers = with_causes_header(headers, stamp, copied).map_err(|name| {
        NotWritten::message_error(ClientError::reserved_header(&name), output.topic)
    })?;
    headers.extend(
        lineage
            .as_deref()
            .map(|lineage| (LINEAGE_HEADER.as_bytes(), Some(lineage))),
    );
    send(&Outgoing {
        headers: &headers,
        ..message
    })
}

/// Returns the headers with the causes header `stamp` added, replacing one that was `copied` from the input record.
/// A lineage is removed, since it belongs to another stamp. Without a `stamp` the headers are unchanged.
///
/// # Errors
/// The name of a reserved header that the application has set.
fn with_causes_header<'m>(
    mut headers: Vec<RawHeader<'m>>,
    stamp: Option<&'m [u8]>,
    copied: Option<&[u8]>,
) -> Result<Vec<RawHeader<'m>>, String> {
    let Some(stamp) = stamp else {
        return Ok(headers);
    };
    headers.retain(|(name, value)| {
        // A header copied from the input record does not count as set by the application.
        let is_copied = *name == HEADER.as_bytes() && copied.is_some() && *value == copied;
        !is_copied && *name != LINEAGE_HEADER.as_bytes()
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

    const INPUT_CAUSES: &[u8] = b"\x01\x01own";
    const OUTPUT_CAUSES: &[u8] = b"\x01\x00";

    #[test]
    fn headers_unchanged_without_stamp() {
        let headers = vec![(&b"parsley.causes"[..], Some(INPUT_CAUSES)), (b"a", None)];
        assert_eq!(with_causes_header(headers.clone(), None, None), Ok(headers));
    }

    #[test]
    fn stamp_replaces_copied_header() {
        let headers = vec![(HEADER.as_bytes(), Some(INPUT_CAUSES)), (&b"a"[..], None)];
        assert_eq!(
            with_causes_header(headers, Some(OUTPUT_CAUSES), Some(INPUT_CAUSES)),
            Ok(vec![
                (&b"a"[..], None),
                (HEADER.as_bytes(), Some(OUTPUT_CAUSES))
            ])
        );
    }

    #[test]
    fn reserved_header_is_rejected() {
        for name in ["parsley.causes", "parsley.other"] {
            let headers = vec![(name.as_bytes(), Some(&b"x"[..]))];
            assert_eq!(
                with_causes_header(headers, Some(OUTPUT_CAUSES), Some(INPUT_CAUSES)),
                Err(name.to_owned())
            );
        }
    }
}
