//! Learns why OpenSSL rejects a broker's certificate. librdkafka's error is the same for every cause, and blames the CA.

use std::ffi::{c_char, c_int, c_void};

use rdkafka::config::NativeClientConfig;
use rdkafka_sys::{self as sys, rd_kafka_t};

use super::callbacks::Callbacks;
use super::raw;

/// The facility under which librdkafka logs each rejection by the callback, before the handshake's own error.
pub(super) const LOG_FACILITY: &str = "SSLCERTVRFY";

const X509_V_OK: c_int = 0;
const X509_V_ERR_HOSTNAME_MISMATCH: c_int = 62;
const X509_V_ERR_IP_ADDRESS_MISMATCH: c_int = 64;

/// Sets the callback, unless certificates are not verified.
///
/// # Safety
/// The configuration's opaque pointer is that of the client's [`Callbacks`].
pub(super) unsafe fn install(native: &NativeClientConfig) {
    let is_verified = native.get("enable.ssl.certificate.verification");
    if is_verified.is_ok_and(|value| value == "true") {
        // SAFETY: a live configuration.
        unsafe { sys::rd_kafka_conf_set_ssl_cert_verify_cb(native.ptr(), Some(on_verified)) };
    }
}

/// Returns OpenSSL's own result, so that exactly the same certificates are accepted.
unsafe extern "C" fn on_verified(
    _rk: *mut rd_kafka_t,
    broker: *const c_char,
    _broker_id: i32,
    x509_error: *mut c_int,
    _depth: c_int,
    _certificate: *const c_char,
    _certificate_size: usize,
    _text: *mut c_char,
    _text_size: usize,
    opaque: *mut c_void,
) -> c_int {
    // SAFETY: librdkafka passes back the pointer of `install_log`, and a C string and a code that live during the call.
    let (callbacks, broker, error) = unsafe {
        (
            &*opaque.cast::<Callbacks>(),
            raw::owned(broker),
            *x509_error,
        )
    };
    let is_wrong_name = matches!(
        error,
        X509_V_ERR_HOSTNAME_MISMATCH | X509_V_ERR_IP_ADDRESS_MISMATCH
    );
    callbacks
        .advice
        .record_certificate(broker.unwrap_or_default(), is_wrong_name);
    c_int::from(error == X509_V_OK)
}
