//! HTTP connections and their TLS, for the registry and for the `keyway` command.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use keyway::__private::certificates::{self, TRUSTSTORE_TO_PEM, keystore_to_pem};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// What marks an encrypted key in a PEM file: in PKCS #8, and in OpenSSL's traditional format.
const ENCRYPTED_KEY_MARKERS: [&str; 2] = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];

/// Opens `http` and `https` connections.
pub type Connector = HttpsConnector<HttpConnector>;

/// The PEM files of a TLS client.
#[derive(Clone, Debug, Default)]
pub struct TlsFiles {
    /// The trusted certificates. Default: the system's.
    pub ca: Option<PathBuf>,
    /// The client's certificate chain.
    pub certificate: Option<PathBuf>,
    /// The client's private key. Default: in the certificate's file.
    pub key: Option<PathBuf>,
}

/// What is wrong with one of the [`TlsFiles`]. The text follows the name of its setting.
#[derive(Debug)]
pub enum TlsError {
    /// About [`TlsFiles::ca`].
    Ca(String),
    /// About [`TlsFiles::certificate`].
    Certificate(String),
    /// About [`TlsFiles::key`].
    Key(String),
}

/// Creates a connector. Without `files` it trusts nothing, and so needs no certificates on the machine.
///
/// # Errors
/// If a file can't be used.
pub fn connector(files: Option<&TlsFiles>) -> Result<Connector, TlsError> {
    connector_with(files, |problem| Err(TlsError::Key(problem.to_owned())))
}

/// Like [`connector`]. If the client's key is of an unsupported kind and `on_unsupported_key` accepts that, the connector has
/// no client certificate.
pub(crate) fn connector_with(
    files: Option<&TlsFiles>,
    on_unsupported_key: impl FnOnce(&str) -> Result<(), TlsError>,
) -> Result<Connector, TlsError> {
    let builder = ClientConfig::builder_with_provider(certificates::crypto_provider())
        .with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| TlsError::Ca(format!("can't be used: {error}")))?;
    let config = match files {
        None => builder
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth(),
        Some(files) => {
            let builder = builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(Verifier::load(files.ca.as_deref())?));
            match ClientCertificate::load(files) {
                Ok(Some(certificate)) => builder.with_client_cert_resolver(Arc::new(certificate)),
                Ok(None) => builder.with_no_client_auth(),
                Err(IdentityError::UnsupportedKey(problem)) => {
                    on_unsupported_key(problem)?;
                    builder.with_no_client_auth()
                }
                Err(IdentityError::Invalid(error)) => return Err(error),
            }
        }
    };
    let mut tcp = HttpConnector::new();
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp.set_nodelay(true);
    tcp.enforce_http(false);
    Ok(HttpsConnectorBuilder::new()
        .with_tls_config(config)
        .https_or_http()
        .enable_http1()
        .wrap_connector(tcp))
}

/// Formats an error with its chain of sources.
pub fn format_error_chain(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source());
    sources.fold(error.to_string(), |text, source| {
        format!("{text}: {source}")
    })
}

/// Returns the text of a PEM file. `jks_conversion` has the commands for a JKS file in its place.
fn read_pem(path: &Path, jks_conversion: &str) -> Result<String, String> {
    let bytes = certificates::read_file(path).map_err(|error| format!("can't be read: {error}"))?;
    if certificates::is_jks(&bytes) {
        return Err(format!(
            "names a JKS file: convert it with {jks_conversion}"
        ));
    }
    certificates::pem_text(&bytes)
}

/// The error omits the parser's, which may quote a key.
fn read_certificates(
    path: &Path,
    jks_conversion: &str,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = read_pem(path, jks_conversion)?;
    match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err("must name a PEM file with certificates".to_owned()),
    }
}

/// Verifies as usual, and also accepts a server whose own certificate is trusted, as OpenSSL does. `openssl req -x509` marks
/// a self-signed certificate as a CA, and webpki rejects that for a server.
#[derive(Debug)]
struct Verifier {
    /// Read for each handshake, so that a renewed CA needs no restart. `None` for the system's store.
    ca: Option<PathBuf>,
    /// Used while the file is being replaced.
    last_valid: Mutex<Arc<TrustStore>>,
}

impl Verifier {
    fn load(ca: Option<&Path>) -> Result<Self, TlsError> {
        let trusted = match ca {
            Some(path) => read_certificates(path, TRUSTSTORE_TO_PEM).map_err(TlsError::Ca)?,
            None => certificates::system_certificates()
                .map_err(|error| TlsError::Ca(format!("is not set, and {error}")))?,
        };
        Ok(Self {
            ca: ca.map(Path::to_owned),
            last_valid: Mutex::new(Arc::new(TrustStore::new(trusted)?)),
        })
    }

    fn last_valid(&self) -> MutexGuard<'_, Arc<TrustStore>> {
        self.last_valid
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn store(&self) -> Arc<TrustStore> {
        Arc::clone(&self.last_valid())
    }

    fn reload(&self) {
        // A pipe can be read only once.
        let file = self.ca.as_deref().filter(|path| path.is_file());
        let current = file.and_then(|path| read_certificates(path, TRUSTSTORE_TO_PEM).ok());
        let renewed = current.filter(|current| *current != self.store().trusted);
        if let Some(Ok(store)) = renewed.map(TrustStore::new) {
            *self.last_valid() = Arc::new(store);
        }
    }
}

#[derive(Debug)]
struct TrustStore {
    webpki: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl TrustStore {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let webpki = WebPkiServerVerifier::builder_with_provider(
            Arc::new(roots),
            certificates::crypto_provider(),
        )
        .build();
        let webpki = webpki.map_err(|_| {
            TlsError::Ca(
                "must name a PEM file with the server's CA: no CA certificates were found"
                    .to_owned(),
            )
        })?;
        Ok(Self { webpki, trusted })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.reload();
        let store = self.store();
        match store
            .webpki
            .verify_server_cert(certificate, intermediates, name, ocsp, now)
        {
            // webpki has checked the validity period by then.
            Err(Error::InvalidCertificate(CertificateError::Other(other)))
                if matches!(
                    other.0.downcast_ref(),
                    Some(webpki::Error::CaUsedAsEndEntity)
                ) =>
            {
                if !store.trusted.contains(certificate) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.store()
            .webpki
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.store()
            .webpki
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.store().webpki.supported_verify_schemes()
    }
}

/// A client certificate that is read for each handshake, so that a renewed one needs no restart.
#[derive(Debug)]
struct ClientCertificate {
    certificate: PathBuf,
    key: PathBuf,
    /// Used while the files are being replaced.
    last_valid: Mutex<Arc<CertifiedKey>>,
}

/// Why a client certificate can't be used.
enum IdentityError {
    Invalid(TlsError),
    /// A key that other clients can use. The text follows the name of its setting.
    UnsupportedKey(&'static str),
}

impl From<TlsError> for IdentityError {
    fn from(error: TlsError) -> Self {
        Self::Invalid(error)
    }
}

impl ClientCertificate {
    fn load(files: &TlsFiles) -> Result<Option<Self>, IdentityError> {
        let certificate = match (&files.certificate, &files.key) {
            (Some(certificate), _) => certificate.clone(),
            (None, Some(_)) => {
                return Err(TlsError::Certificate(
                    "is missing: a key needs its certificate".to_owned(),
                )
                .into());
            }
            (None, None) => return Ok(None),
        };
        let key = files.key.clone().unwrap_or_else(|| certificate.clone());
        let last_valid = Mutex::new(read_identity(&certificate, &key)?);
        Ok(Some(Self {
            certificate,
            key,
            last_valid,
        }))
    }
}

fn read_identity(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, IdentityError> {
    // This comes first, since the headers of an encrypted key also make the certificates in its file unreadable.
    let key = match read_key(key) {
        Err(error @ IdentityError::UnsupportedKey(_)) => return Err(error),
        key => key,
    };
    let chain =
        read_certificates(certificate, &keystore_to_pem()).map_err(TlsError::Certificate)?;
    let key = certificates::crypto_provider().key_provider.load_private_key(key?).map_err(|_| {
        IdentityError::UnsupportedKey(
            "must name a key of a supported type: RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
        )
    })?;
    check_key_matches(&chain[0], &*key)?;
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// rustls's own check rejects the X.509 version 1 that `openssl x509 -req` issues. webpki parses that only as a trust anchor.
fn check_key_matches(
    certificate: &CertificateDer<'_>,
    key: &dyn SigningKey,
) -> Result<(), TlsError> {
    let parsed = webpki::anchor_from_trusted_cert(certificate).map_err(|error| {
        TlsError::Certificate(format!("must name a valid X.509 certificate: {error}"))
    })?;
    // An anchor has the public key without its DER header.
    match key.public_key() {
        Some(public) if !public.ends_with(&parsed.subject_public_key_info) => Err(TlsError::Key(
            "can't be used with the certificate, which it does not match: use the key of the first certificate in the chain".to_owned(),
        )),
        _ => Ok(()),
    }
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, IdentityError> {
    let text = read_pem(path, &keystore_to_pem()).map_err(TlsError::Key)?;
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        if ENCRYPTED_KEY_MARKERS.iter().any(|marker| text.contains(marker)) {
                IdentityError::UnsupportedKey(
                                "must name a PEM file with an unencrypted private key: decrypt it with `openssl pkey`",
                            )
                } else {
                TlsError::Key("must name a PEM file with an unencrypted private key".to_owned()).into()
                }
    })
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        // A pipe can be read only once.
        let are_files = self.certificate.is_file() && self.key.is_file();
        let current = are_files
            .then(|| read_identity(&self.certificate, &self.key).ok())
            .flatten();
        let mut last_valid = self
            .last_valid
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = current {
            *last_valid = current;
        }
        Some(Arc::clone(&last_valid))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
