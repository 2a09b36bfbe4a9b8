//! Tests release 0.1.1 (commit `11a9988`), with what it stored in `stored/0.1.1/`.
//!
//! Each ignored test `write_*` wrote one of those files: see README.md.

pub mod engine;
pub mod maps;
pub mod stages;

use std::path::Path;

use serde_json::Value;

/// Reads a file with one JSON value on each line.
fn stored(name: &str) -> Vec<Value> {
    stored_by("0.1.1", name)
}

pub fn stored_by(release: &str, name: &str) -> Vec<Value> {
    let text = crate::stored::text_of(&crate::stored::file(&format!("{release}/{name}")));
    let parse = |line| serde_json::from_str(line).expect("JSON");
    text.lines().map(parse).collect()
}

fn store(name: &str, lines: impl IntoIterator<Item = Value>) {
    store_for("0.1.1", name, lines);
}

pub fn store_for(release: &str, name: &str, lines: impl IntoIterator<Item = Value>) {
    let folder = std::env::var("KEYWAY_STORED").expect("a folder to write to");
    let folder = Path::new(&folder).join(release);
    std::fs::create_dir_all(&folder).expect("a writable folder");
    let text: String = lines.into_iter().map(|line| format!("{line}\n")).collect();
    std::fs::write(folder.join(name), text).expect("a writable file");
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns `None` for null.
pub fn unhex(value: &Value) -> Option<Vec<u8>> {
    let text = value.as_str()?;
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hex");
    Some((0..text.len()).step_by(2).map(byte).collect())
}
