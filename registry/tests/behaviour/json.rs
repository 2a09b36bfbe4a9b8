//! JSON Schema: all valid JSON is passed on, within the limits.

use keyway::decode::Decode;
use keyway_registry::Registry;
use serde::Deserialize;

use crate::server::Server;
use crate::{framed, to_json};

fn registry() -> Registry {
    Server::start().register(1, "JSON", "{}", &[]).client()
}

#[test]
fn valid_json_is_passed_on() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Order {
        id: i32,
    }

    let registry = registry();
    for member in [
        r#""a":"hi \ud83d""#,
        r#""a":["\ude42\ud83d\n"]"#,
        r#""a":{"\ud83d":1}"#,
        r#""a":1e999"#,
    ] {
        let text = format!(r#"{{{member},"id":7}}"#);
        let bytes = framed(1, text.as_bytes());
        assert_eq!(to_json(&registry, &bytes), Ok(text));
        assert_eq!(registry.json_schema().decode(&bytes), Ok(Order { id: 7 }));
    }
}

#[test]
fn invalid_json_is_rejected() {
    let registry = registry();
    for text in [
        &b""[..],
        b"{} x",
        b"[1,]",
        b"]",
        b"\"\\ud8\"",
        b"\"\\x\"",
        b"\"\xff\"",
        b"\"\n\"",
        b"\"a\\",
    ] {
        let error = to_json(&registry, &framed(1, text)).unwrap_err();
        assert!(error.contains("not valid JSON"), "{error}");
    }
}

#[test]
fn limits_are_exact() {
    let nested = |depth| {
        framed(
            1,
            format!(r#"{}"\"[{{"{}"#, "[".repeat(depth), "]".repeat(depth)).as_bytes(),
        )
    };
    assert!(to_json(&registry(), &nested(64)).is_ok());
    assert!(
        to_json(&registry(), &nested(65))
            .unwrap_err()
            .contains("deeper than 64")
    );

    let bytes = framed(1, br#"{"ab": [-1.5e+3, null, "\u00e9\\\ud83d\ude42"]}"#);
    let size = 6 * 32 + "abé\\🙂".len();
    assert!(to_json(&registry().max_decoded_bytes(size), &bytes).is_ok());
    assert!(
        to_json(&registry().max_decoded_bytes(size - 1), &bytes)
            .unwrap_err()
            .contains("larger than")
    );
}
