//! Classifies fetch errors that make part of a partition unreadable, with the remedy for each.
//!
//! librdkafka keeps its position and fetches the same offset again, so nothing is skipped. The codes are the decoding
//! errors of `rdkafka_msgset_reader.c`, and those of a broker that can't serve the records.

use crate::kafka::ClientError;

const NO_ZSTD_REMEDY: &str = "The records are compressed with zstd, which this program is built without: build it with Keyway's feature `zstd`";

const UNSUPPORTED_FORMAT_REMEDY: &str = "The records use a format that this program's librdkafka does not support: build it with a newer librdkafka";

const CORRUPT_RECORDS_REMEDY: &str = "The records are damaged. To skip them, stop the group and run `keyway group complete` for their offsets";

const TOO_LARGE_REMEDY: &str = "Raise `receive.message.max.bytes`";

const BROKER_ERROR_REMEDY: &str = "See the log of the partition's leader for the cause";

/// Returns the remedy for an error which means that a partition's next records can't be read; `None` for any other
/// error.
pub(crate) fn remedy(error: &ClientError) -> Option<&'static str> {
    let (ClientError::Transient { code, text } | ClientError::Fatal { code, text }) = error else {
        return None;
    };
    Some(match code.name.as_str() {
        // The text names the codec by its number in a batch, which is 4 for zstd.
        "_NOT_IMPLEMENTED" if text.contains("(codec 0x4)") => NO_ZSTD_REMEDY,
        "_NOT_IMPLEMENTED" | "UNSUPPORTED_COMPRESSION_TYPE" | "UNSUPPORTED_VERSION" => {
            UNSUPPORTED_FORMAT_REMEDY
        }
        "_BAD_COMPRESSION" | "_BAD_MSG" | "INVALID_MSG" => CORRUPT_RECORDS_REMEDY,
        "MSG_SIZE_TOO_LARGE" | "INVALID_MSG_SIZE" => TOO_LARGE_REMEDY,
        "UNKNOWN" => BROKER_ERROR_REMEDY,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::ErrorCode;

    fn error(name: &str, text: &str) -> ClientError {
        ClientError::Fatal {
            code: ErrorCode {
                number: 0,
                name: name.to_owned(),
            },
            text: text.to_owned(),
        }
    }

    #[test]
    fn only_zstd_names_the_missing_feature() {
        let text =
            |codec| format!("Decompression (codec {codec}) of message at 5 of 77 bytes failed");
        let remedy = |codec| remedy(&error("_NOT_IMPLEMENTED", &text(codec)));
        assert_eq!(remedy("0x4"), Some(NO_ZSTD_REMEDY));
        assert_eq!(remedy("0x5"), Some(UNSUPPORTED_FORMAT_REMEDY));
    }

    #[test]
    fn other_errors_have_no_remedy() {
        assert_eq!(remedy(&error("_FATAL", "")), None);
        assert_eq!(remedy(&ClientError::Closed), None);
    }
}
