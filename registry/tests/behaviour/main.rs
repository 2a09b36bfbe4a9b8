//! The codecs against a fake registry on loopback. `tests/interop` has a real one, with Confluent's serializers.

#![allow(clippy::unwrap_used)]

mod avro;
#[path = "../../../tests/src/count.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with other test programs")]
mod count;
mod enums;
mod events;
mod framing;
mod json;
mod lookups;
mod nesting;
mod protobuf;
mod references;
mod released;
mod server;
mod tls;
mod warnings;
mod writing;

use std::time::Duration;

use keyway::testing::{TestEngine, TestRecord};
use keyway::{ClientConfig, Keyway, Record};

/// Returns a payload in the wire format.
fn framed(id: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, id], payload].concat()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap()
        .block_on(future)
}

fn to_json(registry: &keyway_registry::Registry, bytes: &[u8]) -> Result<String, String> {
    block_on(registry.to_json(bytes, None)).map_err(|error| {
        assert!(!error.is_unavailable(), "{error}");
        error.into()
    })
}

/// Returns the record as a handler gets it. Its topic must be `t`, `a` or `b`.
fn received(record: TestRecord) -> Record {
    let (sender, receiver) = std::sync::mpsc::channel();
    let builder = Keyway::builder(ClientConfig::new())
        .group("g")
        .topics(["t", "a", "b"])
        .handler(move |record: &Record| sender.send(record.clone()).unwrap());
    let mut engine = TestEngine::new(builder).unwrap();
    for topic in ["t", "a", "b"] {
        engine.assign(topic, 0);
    }
    engine.feed_record(record);
    engine.advance(Duration::from_secs(1));
    receiver.try_recv().unwrap()
}
