//! `--lines`: one request per line and one response for each, in order.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::process::ExitCode;

use encoding_rs::UTF_8;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::response::{self, CodecError};
use crate::output::exit;

/// The max length of a line. It holds the hexadecimal digits of any record within a broker's default `socket.request.max.bytes`
/// of 100 MiB.
const MAX_LINE_BYTES: usize = 256 << 20;

/// Responds on stdout to each request on stdin, until EOF.
pub(super) fn serve<Q: DeserializeOwned, A: Serialize>(
    codec: impl Fn(Q) -> Result<A, CodecError>,
) -> ExitCode {
    match respond_to_lines(
        io::stdin().lock(),
        io::stdout().lock(),
        MAX_LINE_BYTES,
        codec,
    ) {
        Ok(()) => exit::SUCCESS,
        Err(error) => response::report_write_error(&error),
    }
}

fn respond_to_lines<Q: DeserializeOwned, A: Serialize>(
    input: impl Read,
    output: impl Write,
    max_line_bytes: usize,
    codec: impl Fn(Q) -> Result<A, CodecError>,
) -> io::Result<()> {
    let mut input = BufReader::new(input);
    let mut output = BufWriter::new(output);
    let mut line = Vec::new();
    let limit = max_line_bytes as u64 + 1;
    while input.by_ref().take(limit).read_until(b'\n', &mut line)? > 0 {
        if line.len() > max_line_bytes && !line.ends_with(b"\n") {
            let detail = format!(
                "the line has more than {max_line_bytes} bytes: send one JSON object a line"
            );
            response::write(&mut output, &Err::<A, _>(CodecError::bad_input(detail)))?;
            // Flush first: the rest of the line may never arrive.
            output.flush()?;
            input.skip_until(b'\n')?;
        } else {
            response::write(&mut output, &request(&line).and_then(&codec))?;
        }
        line.clear();
        // Flush, so that an interactive client gets each response before it sends the next request.
        if input.buffer().is_empty() {
            output.flush()?;
        }
    }
    output.flush()
}

fn request<Q: DeserializeOwned>(line: &[u8]) -> Result<Q, CodecError> {
    // Concatenated files have a byte order mark on later lines too.
    let (line, is_malformed) = UTF_8.decode_with_bom_removal(line);
    if is_malformed || line.contains('\0') {
        return Err(CodecError::bad_input(
            "the line is not UTF-8 text: convert UTF-16 and other encodings first",
        ));
    }
    // Serde would accept an array for a struct, but the contract allows objects only.
    if !line.trim_ascii_start().starts_with('{') {
        return Err(CodecError::bad_input("the line is not a JSON object"));
    }
    serde_json::from_str(&line).map_err(CodecError::bad_input)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    struct TestRequest {
        n: i64,
    }

    fn responses(input: &[u8]) -> Vec<String> {
        let mut output = Vec::new();
        respond_to_lines(input, &mut output, 32, |request: TestRequest| {
            Ok(request.n + 1)
        })
        .unwrap();
        let output = String::from_utf8(output).unwrap();
        output.lines().map(str::to_owned).collect()
    }

    #[test]
    fn one_response_per_line_in_order() {
        let responses = responses(b"{\"n\":1}\nnonsense\n{\"n\":3}\r\n\n{\"n\":5}");
        assert_eq!(responses.len(), 5);
        assert_eq!(
            (&*responses[0], &*responses[2], &*responses[4]),
            ("2", "4", "6")
        );
        for line in [1, 3] {
            assert!(responses[line].starts_with(r#"{"ok":false,"error":"bad_input","detail":"#));
        }
    }

    #[test]
    fn oversized_line_gets_one_error() {
        let padded = |length: usize| format!("{:length$}\n", r#"{"n":1}"#);
        let input = [32, 33, 50_000, 7].map(padded).concat();
        let responses = responses(input.as_bytes());
        assert_eq!(
            (responses.len(), &*responses[0], &*responses[3]),
            (4, "2", "2")
        );
        for response in &responses[1..3] {
            assert!(response.contains("more than 32 bytes"), "{response}");
        }
    }

    #[test]
    fn byte_order_mark_is_skipped() {
        let input = "\u{feff}{\"n\":1}\r\n\u{feff}{\"n\":2}";
        assert_eq!(responses(input.as_bytes()), ["2", "3"]);
        assert!(responses(b"\xff\xfe{\0}\0")[0].contains("UTF-16"));
    }

    #[test]
    fn only_objects_are_requests() {
        for line in [
            "[1]",
            "1",
            "null",
            "\"n\"",
            "",
            "{",
            "{}",
            "{\"n\":1} x",
            "{\"n\":1,\"n\":2}",
            "{\"n\":1.0}",
        ] {
            let response = &responses(format!("{line}\n").as_bytes())[0];
            assert!(response.contains("\"bad_input\""), "{line}: {response}");
        }
        assert!(responses(b"{\"n\":\"\xff\"}\n")[0].contains("not UTF-8"));
        assert!(responses(b"").is_empty());
    }
}
