//! The cryptography of the HTTP clients in `keyway-registry` and `keyway-otel`.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the process's default provider for rustls, or else that of the cargo features. It installs none, so that
/// the program can still choose.
#[allow(deprecated, reason = "ring is the user's choice")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    let of_features = cfg_select! {
        feature = "__aws-lc-rs" => rustls::crypto::aws_lc_rs::default_provider,
        feature = "__ring" => rustls::crypto::ring::default_provider,
        _ => compile_error!("turn on the feature `aws-lc-rs` or `ring` of keyway-registry or keyway-otel"),
    };
    CryptoProvider::get_default().map_or_else(|| Arc::new(of_features()), Arc::clone)
}
