//! The last release's examples and the Rust code of its manual, which `tests/broker/upgrade/rust_code.rs` collects.
//!
//! Each is a private module of this library, so the compiler checks it and generates no code.

#![allow(warnings, unsafe_code)]

include!(env!("KEYWAY_RELEASED_CODE"));
