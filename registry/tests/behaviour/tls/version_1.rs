//! Client certificates of X.509 version 1, which servers on OpenSSL and Java accept.

use rcgen::PublicKeyData;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerified;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::*;

/// A self-signed certificate from OpenSSL 3.0's `openssl x509 -req`, and its key. rcgen issues only version 3.
const PEM: &[u8] = include_bytes!("version_1.pem");

/// Accepts only [`PEM`], which webpki can't verify.
#[derive(Debug)]
struct Pinned;

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        assert_eq!(*certificate, CertificateDer::from_pem_slice(PEM).unwrap());
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("expected TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = KeyPair::try_from(&PrivateKeyDer::from_pem_slice(PEM).unwrap()).unwrap();
        let algorithms =
            rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(
            message,
            &key.subject_public_key_info().into(),
            signature,
            &algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

#[test]
fn certificate_works_only_with_its_key() {
    let server = Identity::valid();
    let (url, ca, own) = (
        server.serve_with(Arc::new(Pinned)),
        server.file(),
        saved(PEM),
    );
    let with_key = |key| client(&url, &[("ca", &ca), ("certificate", &own), ("key", key)]);
    assert_eq!(read(&with_key(&own).unwrap()), Ok(21));
    let error = with_key(&ca).unwrap_err().to_string();
    assert!(error.contains("does not match"), "{error}");
}
