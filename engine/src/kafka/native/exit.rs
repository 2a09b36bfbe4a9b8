//! Workarounds for OpenSSL's `atexit` cleanup.
//!
//! OpenSSL frees memory when the process exits, and again for each thread that ends. Clients are destroyed in the
//! background, so librdkafka's threads may end at the same moment. That causes a double free, and the process aborts
//! after finishing its work. The operating system reclaims the memory without that cleanup.
//!
//! Only the first user of OpenSSL can disable it. So an engine also waits for its clients' threads (`scope.rs`).

use std::ffi::{c_int, c_void};
use std::sync::Once;

unsafe extern "C" {
    fn OPENSSL_init_crypto(options: u64, settings: *const c_void) -> c_int;
    fn OPENSSL_thread_stop();
}

/// `OPENSSL_INIT_NO_ATEXIT` in OpenSSL's `crypto.h`.
const NO_ATEXIT: u64 = 0x0008_0000;

/// Disables OpenSSL's cleanup at exit. Has no effect if the application has already used OpenSSL.
pub(super) fn disable_atexit_cleanup() {
    static INIT: Once = Once::new();
    INIT.call_once(|| {
        // SAFETY: may be called at any time and from any thread; no settings are given.
        unsafe { OPENSSL_init_crypto(NO_ATEXIT, std::ptr::null()) };
    });
}

/// Frees this thread's OpenSSL state now, so that the thread's end can't race with the cleanup. Any caller of librdkafka
/// may have such state, since `rd_jitter` takes each thread's seed from OpenSSL.
pub(in crate::kafka) fn free_thread_state() {
    // SAFETY: may be called on any thread, also before OpenSSL is initialized. A later call creates new state.
    unsafe { OPENSSL_thread_stop() };
}
