//! Tests of parsing a child's response.

use std::time::Duration;

use super::*;

fn parse(line: &str) -> Result<Outcome, String> {
    outcome(line.as_bytes(), &RequestId::at(7), Some(&"out".into()))
}

/// Parses a response that has the right offset, and these fields.
fn parse_fields(fields: &str) -> Result<Outcome, String> {
    parse(&format!(r#"{{"offset":7,{fields}}}"#))
}

#[test]
fn parses_each_outcome() {
    let seconds = Duration::from_secs;
    for (fields, expected) in [
        (r#""outcome":"done""#, Outcome::Done),
        (r#""outcome":"done","error":null"#, Outcome::Done),
        (r#""outcome":"skip""#, Outcome::Skip),
        (
            r#""outcome":"overloaded""#,
            Outcome::Failed(Failure::overloaded("the child is overloaded")),
        ),
        (
            r#""outcome":"overloaded","after":"2s","error":"quota""#,
            Outcome::Failed(Failure::overloaded_for(seconds(2), "quota")),
        ),
        (
            r#""outcome":"postpone","after":"1m""#,
            Outcome::Postpone(seconds(60)),
        ),
        (
            r#""outcome":"retry""#,
            Outcome::Failed(RETRY_REQUESTED.into()),
        ),
        (
            r#""outcome":"retry","after":"5s""#,
            Outcome::Failed(Failure::retry_after(seconds(5), RETRY_REQUESTED)),
        ),
        (
            r#""outcome":"retry","error":"busy""#,
            Outcome::Failed("busy".into()),
        ),
        (
            r#""outcome":"retry","after":"5s","error":"busy""#,
            Outcome::Failed(Failure::retry_after(seconds(5), "busy")),
        ),
        (
            r#""outcome":"dead-letter""#,
            Outcome::Failed(Failure::dead_letter(DEFAULT_ERROR_TEXT)),
        ),
        (
            r#""outcome":"dead-letter","error":"no order""#,
            Outcome::Failed(Failure::dead_letter("no order")),
        ),
        (
            r#""outcome":"stop","error":"no key""#,
            Outcome::Failed(Failure::stop("no key")),
        ),
    ] {
        assert_eq!(parse_fields(fields), Ok(expected), "{fields}");
    }
}

#[test]
fn request_needs_an_outcome() {
    let request = r#""topic":"t","partition":3,"timestamp":1,"attempt":2,"key":{"hex":"ff"},"value":null,"headers":[["a",null]]"#;
    assert!(parse_fields(request).unwrap_err().contains(EXPECTED));
    let completed = format!(r#"{request},"outcome":"done""#);
    assert_eq!(parse_fields(&completed), Ok(Outcome::Done));
}

#[test]
fn response_must_match_the_request() {
    for line in [
        r#"{"outcome":"done","offset":6}"#,
        r#"{"outcome":"done","offset":7,"topic":"u"}"#,
        r#"{"outcome":"done","offset":7,"partition":2}"#,
        r#"{"outcome":"done","offset":7,"attempt":1}"#,
        r#"{"outcome":"retry","offset":6}"#,
    ] {
        let error = parse(line).unwrap_err();
        assert!(error.contains("t/3/7, attempt 2"), "{line}: {error}");
    }
}

#[test]
fn parses_outputs_with_default_topic() {
    let line = r#"{"offset":7,"outcome":"done","outputs":[{"key":"k","value":{"hex":"00ff"},
        "headers":[["a","1"],["a",null]],"partition":3,"timestamp":7},{"topic":"t"}]}"#;
    let first = Output::to("out")
        .key("k")
        .value([0x00, 0xff])
        .header("a", "1")
        .null_header("a")
        .partition(3)
        .timestamp(7);
    assert_eq!(parse(line), Ok(Outcome::Send(vec![first, Output::to("t")])));
    assert_eq!(
        parse_fields(r#""outcome":"done","outputs":[]"#),
        Ok(Outcome::Send(Vec::new()))
    );
    let nowhere = outcome(
        br#"{"offset":7,"outcome":"done","outputs":[{}]}"#,
        &RequestId::at(7),
        None,
    );
    assert!(nowhere.unwrap_err().contains("--output"));
}

#[test]
fn invalid_response_shows_the_form() {
    for line in [
        "",
        "fine",
        "ok",
        "done",
        "skip",
        "{}",
        r#"{"ok":true}"#,
        r#"{"offset":7}"#,
        r#"{"outcome":"done"}"#,
        r#"{"offset":null,"outcome":"done"}"#,
        r#"{"offset":7,"error":"busy"}"#,
        r#"{"offset":7,"outcome":"done","ok":true}"#,
        "[]",
        "7",
        r#""ok""#,
        "{",
        r#"{"offset":7,"outcome":"fine"}"#,
        r#"{"offset":7,"outcom":"retry"}"#,
        r#"{"offset":7,"outcome":"done","outcome":"skip"}"#,
    ] {
        let error = parse(line).unwrap_err();
        assert!(error.contains(EXPECTED), "{line}: {error}");
    }
    for fields in [
        r#""outcome":"done","after":"5s""#,
        r#""outcome":"retry","after":"5""#,
        r#""outcome":"done","error":"x""#,
        r#""outcome":"retry","outputs":[{}]"#,
        r#""outcome":"skip","outputs":[{}]"#,
        r#""outcome":"done","outputs":[{"key":{"hex":"0"}}]"#,
    ] {
        assert!(parse_fields(fields).is_err(), "{fields}");
    }
}

/// A child may echo the request or a part of it, so quoting the response would leak record data into the logs.
#[test]
fn errors_do_not_quote_the_response() {
    for line in [
        "marked",
        r#"{"marked":1}"#,
        r#"{"outcome":"marked"}"#,
        r#"{"offset":7,"outcome":"retry","after":"marked"}"#,
        r#"{"offset":"marked"}"#,
        r#"{"offset":7,"outcome":"done","topic":"marked"}"#,
        r#"{"offset":7,"outcome":"done","outputs":[{"value":{"hex":"marked"}}]}"#,
        r#"{"outputs":[{"marked":1}]}"#,
        r#"{"outputs":"marked"}"#,
    ] {
        let error = parse(line).unwrap_err();
        assert!(!error.contains("marked"), "{line}: {error}");
    }
}

#[test]
fn long_response_is_truncated_when_quoted() {
    assert_eq!(quote_start(b"a\xff\"b"), "the response \"a\u{fffd}\\\"b\"");
    let long = quote_start("\u{e9}".repeat(1_000).as_bytes());
    assert!(long.contains("begins with"), "{long}");
    assert_eq!(
        long.chars().filter(|&it| it == '\u{e9}').count(),
        MAX_QUOTED_CHARS
    );
}
