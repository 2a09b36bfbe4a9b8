//! Deserializes setting values. Each may be a string or a number, since environment variables are always strings.

use std::time::Duration;

use serde::{Deserialize, Deserializer, de};

use crate::config::limits::Rate;
use crate::config::units::{adaptive, boolean, durations, key_selector, numbers, sizes};
use keyway_core::{Adaptive, Exhausted};
use keyway_offsets::KeySelector;
use keyway_rider::MapFormat;

/// A value that accepts the same spellings as the `keyway` command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Parsed<T>(pub(super) T);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Bytes(pub(super) usize);

/// Bytes per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ByteRate(pub(super) u64);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Fraction(pub(super) f64);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or a number")]
enum Scalar {
    Text(String),
    Number(f64),
}

impl Scalar {
    fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
        }
    }
}

/// Implements `Deserialize` for each type with the given parser.
macro_rules! impl_parsed {
    ($($value:ty: $read:expr,)+) => {$(
        impl<'de> Deserialize<'de> for Parsed<$value> {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                parse(&Scalar::deserialize(from)?.into_text(), $read)
            }
        }
    )+};
}

impl_parsed! {
    u32: numbers::count,
    f64: |text| text.trim().parse().map_err(|_| "expected a number".to_owned()),
    Rate: numbers::rate,
    Duration: durations::duration,
    Bytes: |text| sizes::bytes(text).map(Bytes),
    ByteRate: |text| sizes::bytes_per_second(text).map(ByteRate),
    Fraction: |text| sizes::share(text).map(Fraction),
    Exhausted: exhausted,
    MapFormat: map_format,
    KeySelector: key_selector,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected true or false")]
enum Flag {
    Bool(bool),
    Number(u8),
    Text(String),
}

impl Flag {
    fn into_text(self) -> String {
        match self {
            Self::Bool(flag) => flag.to_string(),
            Self::Number(number) => number.to_string(),
            Self::Text(text) => text,
        }
    }
}

impl<'de> Deserialize<'de> for Parsed<bool> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        parse(&Flag::deserialize(from)?.into_text(), boolean)
    }
}

impl<'de> Deserialize<'de> for Parsed<Adaptive> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        parse(&Flag::deserialize(from)?.into_text(), adaptive)
    }
}

fn parse<T, E: de::Error>(text: &str, read: fn(&str) -> Result<T, String>) -> Result<Parsed<T>, E> {
    let error = |reason| E::custom(format!("invalid value `{text}`: {reason}"));
    read(text).map(Parsed).map_err(error)
}

fn map_format(text: &str) -> Result<MapFormat, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "compact" => Ok(MapFormat::Compact),
        "java" => Ok(MapFormat::Java),
        _ => Err("expected `compact` or `java`".to_owned()),
    }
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
        _ => Err("expected `hold`, `skip`, `dead-letter` or `stop`".to_owned()),
    }
}
