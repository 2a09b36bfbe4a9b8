//! Tests the real command, with a file for each subject. They are one program, since each further one would have to be
//! linked with librdkafka and OpenSSL.

#![allow(clippy::unwrap_used)]

mod blocks;
mod causes;
mod common;
mod config;
mod ending;
mod exec;
mod group;
mod guards;
mod habits;
mod http;
mod lacks;
mod manual;
mod markers;
mod metadata;
mod record;
mod released;
mod run;
mod served;
mod top;
mod topics;
#[cfg(feature = "otel")]
mod traces;
mod values;
