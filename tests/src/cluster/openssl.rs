//! Disables OpenSSL's cleanup at exit, which crashes a test program whose Kafka clients still run.
//!
//! Keyway does the same, but only the first user of OpenSSL can. Here that is a cluster's admin client, which is never dropped.
#![allow(unsafe_code, reason = "rdkafka has no call for this")]

use std::ffi::{c_int, c_void};
use std::ptr;

unsafe extern "C" {
    fn OPENSSL_init_crypto(options: u64, settings: *const c_void) -> c_int;
}

/// `OPENSSL_INIT_NO_ATEXIT` in OpenSSL's `crypto.h`.
const NO_ATEXIT: u64 = 0x0008_0000;

pub(super) fn disable_atexit_cleanup() {
    // SAFETY: may be called at any time and from any thread; no settings are given.
    unsafe { OPENSSL_init_crypto(NO_ATEXIT, ptr::null()) };
}
