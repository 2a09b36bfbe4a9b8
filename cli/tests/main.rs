//! Tests the real `keyway` binary, one module per subject. They share one test program, since each program has to be
//! linked with librdkafka and OpenSSL.
//!
//! The binary runs as a child process, so these tests use the wall clock. A run that processes a known number of
//! records ends with `--records`. `--until-idle` is for runs that leave records incomplete, or that must show that
//! nothing more arrives.

#![allow(clippy::unwrap_used)]

mod batches;
mod broken_child;
mod causes;
mod common;
mod config;
#[path = "../../tests/src/count.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with other test programs")]
mod count;
mod environment;
mod exec;
#[path = "../../tests/src/exec_child.rs"]
#[allow(unreachable_pub, reason = "shared with other test programs")]
mod exec_child;
mod exhaustion;
mod extra_lines;
mod filters;
mod group;
mod guards;
mod handler_errors;
mod headers;
mod http;
mod http_connections;
mod http_library;
mod http_outages;
mod http_server;
mod http_statuses;
mod http_streams;
mod idle;
mod kafka_options;
mod key_schemas;
mod line_separators;
mod login;
mod man_pages;
mod metadata;
mod option_values;
#[cfg(target_os = "linux")]
mod orphans;
mod passed_headers;
mod record;
mod redaction;
mod released;
mod requests;
mod run;
mod shutdown;
mod stderr;
mod top;
mod topics;
#[cfg(feature = "otel")]
mod traces;
mod unavailable;
