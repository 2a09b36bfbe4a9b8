//! The stored form of a record's outputs: a JSON array, with bytes in base64. Unknown fields are ignored.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use keyway::__private::{parts_of, restore_header};
use keyway::{Failure, Output};
use serde::{Deserialize, Serialize};

/// The parser's error would quote the outputs.
const DAMAGED: &str =
    "the record's stored outputs are damaged: repair or delete its row in receipt_outputs";

#[derive(Serialize, Deserialize)]
struct StoredOutput {
    topic: String,
    partition: Option<i32>,
    timestamp: Option<i64>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
}

impl StoredOutput {
    fn new(output: &Output) -> Self {
        let (parts, text) = (parts_of(output), |bytes| BASE64_STANDARD.encode(bytes));
        Self {
            topic: parts.topic.to_owned(),
            partition: parts.partition,
            timestamp: parts.timestamp,
            key: parts.key.map(text),
            value: parts.value.map(text),
            headers: Vec::from_iter(
                parts
                    .headers
                    .into_iter()
                    .map(|(name, value)| (text(name), value.map(text))),
            ),
        }
    }

    fn into_output(self) -> Result<Output, base64::DecodeError> {
        let bytes = |text: String| BASE64_STANDARD.decode(text);
        let mut output = Output::to(self.topic);
        if let Some(partition) = self.partition {
            output = output.partition(partition);
        }
        if let Some(millis) = self.timestamp {
            output = output.timestamp(millis);
        }
        if let Some(key) = self.key {
            output = output.key(bytes(key)?);
        }
        if let Some(value) = self.value {
            output = output.value(bytes(value)?);
        }
        for (name, value) in self.headers {
            output = restore_header(output, bytes(name)?, value.map(bytes).transpose()?);
        }
        Ok(output)
    }
}

pub(crate) fn encode(outputs: &[Output]) -> Result<String, Failure> {
    Ok(serde_json::to_string(&Vec::from_iter(
        outputs.iter().map(StoredOutput::new),
    ))?)
}

pub(crate) fn decode(text: &str) -> Result<Vec<Output>, Failure> {
    let stored: Vec<StoredOutput> = serde_json::from_str(text).map_err(|_| DAMAGED)?;
    let outputs: Result<_, _> = stored.into_iter().map(StoredOutput::into_output).collect();
    outputs.map_err(|_| DAMAGED.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VECTOR: &str = concat!(
        r#"[{"topic":"a","partition":null,"timestamp":null,"key":null,"value":null,"headers":[]},"#,
        r#"{"topic":"b","partition":3,"timestamp":7,"key":"","value":"AP8=","headers":[["aA==",""],["aA==",null]]}]"#
    );

    #[test]
    fn stored_form_is_stable() {
        let full = Output::to("b")
            .partition(3)
            .timestamp(7)
            .key("")
            .value([0, 255]);
        let outputs = vec![Output::to("a"), full.header("h", "").null_header("h")];
        assert_eq!(encode(&outputs).as_deref(), Ok(VECTOR));
        assert_eq!(decode(VECTOR), Ok(outputs));
    }

    #[test]
    fn replay_keeps_its_origin() {
        let replay = restore_header(Output::to("t"), "keyway.origin".into(), Some("to=t".into()));
        let decoded = encode(&[replay])
            .and_then(|text| decode(&text))
            .expect("valid");
        assert_eq!(parts_of(&decoded[0]).headers.len(), 1);
    }

    #[test]
    fn damage_is_reported_without_contents() {
        let truncated = (0..VECTOR.len()).map(|length| VECTOR[..length].to_owned());
        for text in truncated.chain([VECTOR.replace("AP8=", "private!")]) {
            assert_eq!(decode(&text), Err(DAMAGED.into()));
        }
    }
}
