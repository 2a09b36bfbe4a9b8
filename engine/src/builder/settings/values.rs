//! The values of settings. Each may be a text or a number, since environment variables have only texts.

use std::time::Duration;

use serde::{Deserialize, Deserializer, de};

use crate::units::{durations, numbers, sizes};
use crate::{Exhausted, Rate};

/// A value in the spellings of the `keyway` command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Written<T>(pub(super) T);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Bytes(pub(super) usize);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Share(pub(super) f64);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a text or a number")]
enum Scalar {
    Text(String),
    Number(f64),
}

/// Names the function that reads each type.
macro_rules! read_by {
    ($($value:ty: $read:expr,)+) => {$(
        impl<'de> Deserialize<'de> for Written<$value> {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                written(from, $read)
            }
        }
    )+};
}

read_by! {
    u32: numbers::count,
    f64: |text| text.trim().parse().map_err(|_| "a number".to_owned()),
    Rate: numbers::rate,
    Duration: durations::duration,
    Bytes: |text| sizes::bytes(text).map(Bytes),
    Share: |text| sizes::share(text).map(Share),
    Exhausted: exhausted,
}

fn written<'de, D: Deserializer<'de>, T>(
    from: D,
    read: fn(&str) -> Result<T, String>,
) -> Result<Written<T>, D::Error> {
    let text = match Scalar::deserialize(from)? {
        Scalar::Text(text) => text,
        Scalar::Number(number) => number.to_string(),
    };
    let refused = |fault| de::Error::custom(format!("invalid value `{text}`: {fault}"));
    read(&text).map(Written).map_err(refused)
}

fn exhausted(text: &str) -> Result<Exhausted, String> {
    match text
        .to_ascii_lowercase()
        .replace(['-', '_', ' '], "")
        .as_str()
    {
        "hold" => Ok(Exhausted::Hold),
        "skip" => Ok(Exhausted::Skip),
        "deadletter" => Ok(Exhausted::DeadLetter),
        "stop" => Ok(Exhausted::Stop),
        _ => Err("hold, skip, dead-letter or stop".to_owned()),
    }
}
