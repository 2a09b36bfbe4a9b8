//! Tests the documented JSON of `keyway causes`.

use serde_json::{Value, json};

use crate::common::{assert_error, keyway, output, run_json, run_line, run_lines};

const FIRST_TOPIC_ID: &str = "00000000000000000000000000000001";
const SECOND_TOPIC_ID: &str = "00000000000000000000000000000002";

/// A causal header in hex. Its causes are partition 0 up to offset 17 and partition 3 up to 99 of one topic, and
/// partition 5 up to 7 of another.
const CAUSAL_HEADER_HEX: &str = "01020000000000000000000000000000000102000000000000000011030000000000000063\
                      0000000000000000000000000000000201050000000000000007";

fn header_topics() -> Value {
    json!([
        {"id": FIRST_TOPIC_ID, "partitions": [[0, 17], [3, 99]]},
        {"id": SECOND_TOPIC_ID, "partitions": [[5, 7]]},
    ])
}

fn decode_causes(line: &Value) -> Value {
    run_line("causes decode", line)
}

#[test]
fn decodes_header() {
    let expected = json!({"ok": true, "present": true, "topics": header_topics()});
    assert_eq!(decode_causes(&json!({"hex": CAUSAL_HEADER_HEX})), expected);
    let headers = json!([
        ["trace", null],
        ["parsley.causes", CAUSAL_HEADER_HEX],
        ["parsley.cause", "ff"]
    ]);
    assert_eq!(decode_causes(&json!({"headers": headers})), expected);
    assert_eq!(
        run_json(keyway("causes decode").arg(CAUSAL_HEADER_HEX)),
        (0, expected)
    );
}

#[test]
fn decodes_lineage() {
    let stamp = "01010101010101010101010101010101010102000000000000000064030000000000000007";
    let lineage = "015a2a3684711bef3f010004";
    let (code, response) = run_json(keyway("causes decode").args([stamp, "--lineage", lineage]));
    let ancestor = json!({"id": "01".repeat(16), "partition": 0, "offset": 98, "prefix": false});
    assert_eq!(
        (code, &response["lineage"]),
        (0, &json!({"ancestors": [ancestor]}))
    );
    let copied = json!([
        ["parsley.causes", CAUSAL_HEADER_HEX],
        ["keyway.lineage", lineage]
    ]);
    let response = decode_causes(&json!({"headers": copied}));
    assert_eq!(response["topics"], header_topics());
    assert!(
        response["lineage"]["ignored"]
            .to_string()
            .contains("another stamp")
    );
}

#[test]
fn empty_header_differs_from_absent() {
    let none = json!({"ok": true, "present": true, "topics": []});
    assert_eq!(decode_causes(&json!({"hex": "0100"})), none);
    let absent = json!({"ok": true, "present": false, "topics": []});
    for headers in [
        json!([]),
        json!([["Parsley.causes", "ff"], ["parsley.causes ", null]]),
    ] {
        assert_eq!(decode_causes(&json!({"headers": headers})), absent);
    }
}

#[test]
fn malformed_header_errors() {
    assert_error(&decode_causes(&json!({"hex": null})), "null_value");
    assert_error(
        &decode_causes(&json!({"headers": [["parsley.causes", null]]})),
        "null_value",
    );
    let twice = json!([["parsley.causes", "0100"], ["parsley.causes", "0100"]]);
    assert_error(
        &decode_causes(&json!({"headers": twice})),
        "duplicate_header",
    );
    for (hex, name) in [
        ("", "truncated"),
        ("02", "version"),
        ("010000", "trailing"),
        ("018000", "varint_nonminimal"),
        ("018080808008", "varint_overflow"),
    ] {
        assert_error(&decode_causes(&json!({"hex": hex})), name);
        assert_error(
            &decode_causes(&json!({"headers": [["parsley.causes", hex]]})),
            name,
        );
    }
    let (code, response) = run_json(keyway("causes decode").arg("01"));
    assert_eq!(code, 2);
    assert_error(&response, "truncated");
}

/// Decodes and encodes the test vectors of the reference implementation.
#[test]
fn reference_vectors() {
    let file: Value = serde_json::from_str(include_str!("../../causal/tests/causes.json")).unwrap();
    let vectors = file["vectors"].as_array().unwrap();
    let lines: Vec<String> = vectors
        .iter()
        .map(|vector| json!({"hex": vector["hex"]}).to_string())
        .collect();
    let responses = run_lines("causes decode --lines", lines.join("\n").as_bytes());
    assert_eq!(responses.len(), 54);
    for (vector, response) in vectors.iter().zip(&responses) {
        if vector["ok"] == true {
            let pair = |pair: &Value| json!([pair["p"], pair["pos"]]);
            let topic = |topic: &Value| {
                let partitions = topic["partitions"].as_array().unwrap();
                json!({"id": topic["topic_id_hex"], "partitions": partitions.iter().map(pair).collect::<Value>()})
            };
            let topics: Value = vector["decoded"]
                .as_array()
                .unwrap()
                .iter()
                .map(topic)
                .collect();
            assert_eq!(
                response,
                &json!({"ok": true, "present": true, "topics": topics})
            );
            let encoded = run_line("causes encode", &json!({"topics": topics}));
            assert_eq!(encoded, json!({"ok": true, "hex": vector["hex"]}));
        } else {
            assert_error(response, vector["error"].as_str().unwrap());
        }
    }
    for case in file["header_cases"].as_array().unwrap() {
        let response = decode_causes(&json!({"headers": case["headers"]}));
        match case["result"].as_str().unwrap() {
            "error" => assert_error(&response, case["error"].as_str().unwrap()),
            result => assert_eq!(response["present"], result == "decoded", "{case}"),
        }
    }
}

#[test]
fn encoding_ignores_topic_order() {
    let expected = json!({"ok": true, "hex": CAUSAL_HEADER_HEX});
    assert_eq!(
        run_line("causes encode", &json!({"topics": header_topics()})),
        expected
    );
    let other = json!([
        {"id": SECOND_TOPIC_ID, "partitions": [[5, 7]]},
        {"id": FIRST_TOPIC_ID, "partitions": [[3, 99], [0, 17]]},
    ]);
    assert_eq!(
        run_line("causes encode", &json!({"topics": other})),
        expected
    );
    let options = format!(
        "causes encode --cause {FIRST_TOPIC_ID}:3:99 --cause {SECOND_TOPIC_ID}:5:7 --cause {FIRST_TOPIC_ID}:0:17"
    );
    assert_eq!(run_json(&mut keyway(&options)), (0, expected));
    let none = json!({"ok": true, "hex": "0100"});
    assert_eq!(run_line("causes encode", &json!({"topics": []})), none);
    assert_eq!(run_json(&mut keyway("causes encode")), (0, none));
}

#[test]
fn invalid_causes_are_bad_input() {
    for (id, partitions) in [
        (&"0".repeat(32)[..], json!([[0, 1]])),
        ("1", json!([[0, 1]])),
        (FIRST_TOPIC_ID, json!([])),
        (FIRST_TOPIC_ID, json!([[0, 1], [0, 1]])),
        (FIRST_TOPIC_ID, json!([[0, -1]])),
        (FIRST_TOPIC_ID, json!([[0, i64::MAX]])),
        (FIRST_TOPIC_ID, json!([[1_u64 << 31, 1]])),
        (FIRST_TOPIC_ID, json!([[-1, 1]])),
        (FIRST_TOPIC_ID, json!([[0]])),
        (FIRST_TOPIC_ID, json!([[0, 1.5]])),
        (FIRST_TOPIC_ID, json!(null)),
    ] {
        let topics = json!([{"id": id, "partitions": partitions}]);
        assert_error(
            &run_line("causes encode", &json!({"topics": topics})),
            "bad_input",
        );
    }
    let max = json!([{"id": FIRST_TOPIC_ID, "partitions": [[i32::MAX, i64::MAX - 1]]}]);
    assert_eq!(
        run_line("causes encode", &json!({"topics": max}))["ok"],
        true
    );
}

#[test]
fn malformed_request_is_bad_input() {
    for line in [
        json!({}),
        json!({"hex": 7}),
        json!({"hex": "0"}),
        json!({"hex": "zz"}),
        json!({"hex": "0100", "headers": []}),
        json!({"hex": null, "headers": []}),
        json!({"headers": null}),
        json!({"headers": [["a"]]}),
        json!({"headers": [["a", "0"]]}),
        json!(["0100"]),
        json!("0100"),
    ] {
        assert_error(&decode_causes(&line), "bad_input");
    }
    for line in [
        json!({}),
        json!({"topics": null}),
        json!({"topics": [{"id": FIRST_TOPIC_ID}]}),
    ] {
        assert_error(&run_line("causes encode", &line), "bad_input");
    }
}

#[test]
fn lines_mode_keeps_order_and_exits_0() {
    let input = format!(
        "{{\"hex\":\"0100\"}}\nnonsense\n{{\"hex\":\"\"}}\n{{\"hex\":\"{CAUSAL_HEADER_HEX}\"}}"
    );
    let responses = run_lines("causes decode --lines", input.as_bytes());
    assert_eq!(responses.len(), 4);
    assert_eq!(responses[0]["topics"], json!([]));
    assert_error(&responses[1], "bad_input");
    assert_error(&responses[2], "truncated");
    assert_eq!(responses[3]["topics"], header_topics());
}

#[test]
fn bad_usage_exits_with_2() {
    for arguments in [
        "causes",
        "causes decode",
        "causes decode --lines 0100",
        "causes encode --lines --cause a:0:1",
        "causes encode 0100",
    ] {
        let output = output(arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments}");
        assert!(output.stdout.is_empty(), "{arguments}");
    }
    for cause in [
        "a",
        "a:0",
        "a:0:1",
        "a:0:1:2",
        &format!("{FIRST_TOPIC_ID}:x:1"),
        &format!("{FIRST_TOPIC_ID}:0:-1"),
    ] {
        let (code, response) = run_json(&mut keyway(&format!("causes encode --cause {cause}")));
        assert_eq!(code, 2);
        assert_error(&response, "bad_input");
    }
}
