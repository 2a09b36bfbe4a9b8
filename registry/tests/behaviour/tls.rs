//! TLS: private CAs, self-signed servers and client certificates. The command's HTTP handler shares this setup.

mod version_1;

use std::fs;
use std::sync::Arc;

use keyway::ClientConfig;
use keyway::decode::Decode;
use keyway_registry::__private::{self, TlsError, TlsFiles};
use keyway_registry::{Registry, SetupError};
use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::server::Server;
use crate::{framed, warnings};

struct Identity {
    params: CertificateParams,
    certificate: Certificate,
    key: KeyPair,
}

impl Identity {
    /// Creates a self-signed CA certificate, like `openssl req -x509`.
    fn authority(host: &str, until_year: i32) -> Self {
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        params
            .distinguished_name
            .push(DnType::CommonName, "authority");
        let key = KeyPair::generate().unwrap();
        Self {
            certificate: params.self_signed(&key).unwrap(),
            params,
            key,
        }
    }

    fn valid() -> Self {
        Self::authority("127.0.0.1", 4000)
    }

    fn issue(&self) -> Self {
        let (params, key) = (
            CertificateParams::new(["127.0.0.1".to_owned()]).unwrap(),
            KeyPair::generate().unwrap(),
        );
        let certificate = params
            .signed_by(&key, &Issuer::from_params(&self.params, &self.key))
            .unwrap();
        Self {
            params,
            certificate,
            key,
        }
    }

    fn pem(&self) -> String {
        self.certificate.pem() + &self.key.serialize_pem()
    }

    fn file(&self) -> NamedTempFile {
        saved(self.pem())
    }

    /// Starts a registry with this certificate, which may demand one from `client_authority`.
    fn serve(&self, client_authority: Option<&Self>) -> String {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier =
            client_authority.map_or_else(WebPkiClientVerifier::no_client_auth, |authority| {
                let mut roots = RootCertStore::empty();
                roots.add(authority.certificate.der().clone()).unwrap();
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
                    .build()
                    .unwrap()
            });
        self.serve_with(verifier)
    }

    fn serve_with(&self, verifier: Arc<dyn ClientCertVerifier>) -> String {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap();
        let key = self.key.serialize_der().try_into().unwrap();
        let config = config
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![self.certificate.der().clone()], key);
        let config = Arc::new(config.unwrap());
        let server = Server::with_transport(move |stream| {
            StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), stream)
        });
        server
            .register(1, "AVRO", json!("int"), &[])
            .url
            .replace("http:", "https:")
    }
}

fn saved(contents: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, contents).unwrap();
    file
}

fn client(url: &str, ssl: &[(&str, &NamedTempFile)]) -> Result<Registry, SetupError> {
    let mut config = ClientConfig::new();
    for (name, file) in ssl {
        config.set(
            format!("schema.registry.ssl.{name}.location"),
            file.path().to_str().unwrap(),
        );
        config.set(format!("schema.registry.ssl.{name}.type"), "PEM");
    }
    Registry::from_properties(config.set("schema.registry.url", url))
}

/// Returns the first result that is not "has not responded", which a busy machine may cause.
fn read(registry: &Registry) -> Result<i32, String> {
    let mut results = std::iter::repeat_with(|| {
        registry
            .avro()
            .decode(&framed(1, &[42]))
            .map_err(String::from)
    });
    results
        .find(|result| {
            !result
                .as_ref()
                .is_err_and(|error| error.contains("has not responded"))
        })
        .unwrap()
}

#[test]
fn server_must_be_trusted() {
    let (authority, other) = (Identity::valid(), Identity::valid());
    let (expired, misnamed) = (
        Identity::authority("127.0.0.1", 2020),
        Identity::authority("localhost", 4000),
    );
    for (server, trusted, expected) in [
        (&authority.issue(), &authority, None),
        (&authority, &authority, None),
        (&authority.issue(), &other, Some("invalid peer certificate")),
        (&authority, &other, Some("UnknownIssuer")),
        (&expired, &expired, Some("expired")),
        (&misnamed, &misnamed, Some("not valid for name")),
    ] {
        let result = read(&client(&server.serve(None), &[("ca", &trusted.file())]).unwrap());
        match expected {
            None => assert_eq!(result, Ok(21)),
            Some(words) => assert!(
                result.as_ref().is_err_and(|error| error.contains(words)),
                "{result:?}"
            ),
        }
    }
}

#[test]
fn client_certificate_follows_its_file() {
    let authority = Identity::valid();
    let (url, ca, own) = (
        authority.issue().serve(Some(&authority)),
        authority.file(),
        authority.issue().file(),
    );
    assert!(read(&client(&url, &[("ca", &ca)]).unwrap()).is_err());
    for ssl in [
        &[("ca", &ca), ("certificate", &own), ("key", &own)][..],
        &[("truststore", &ca), ("keystore", &own)],
    ] {
        assert_eq!(read(&client(&url, ssl).unwrap()), Ok(21));
    }
    let rotated = Identity::valid().issue().file();
    let registry = client(&url, &[("ca", &ca), ("certificate", &rotated)]).unwrap();
    assert!(read(&registry).is_err());
    fs::write(&rotated, authority.issue().pem()).unwrap();
    crate::lookups::until(|| read(&registry) == Ok(21));
}

#[test]
fn ca_follows_its_file() {
    let (authority, other) = (Identity::valid(), Identity::valid());
    let url = authority.issue().serve(None);
    for (loaded, renewed, is_trusted) in [
        (&other, authority.pem(), true),
        (&authority, other.pem(), false),
        // A file that is being replaced changes nothing.
        (&authority, String::new(), true),
        (&other, String::new(), false),
    ] {
        let ca = loaded.file();
        let registry = client(&url, &[("ca", &ca)]).unwrap();
        fs::write(&ca, renewed).unwrap();
        assert_eq!(read(&registry).ok(), is_trusted.then_some(21));
    }
}

#[test]
fn bad_file_names_its_property() {
    let (one, other, empty) = (
        Identity::valid().file(),
        Identity::valid().file(),
        NamedTempFile::new().unwrap(),
    );
    for (ssl, expected) in [
        (&[("ca", &empty)][..], "ca.location` must name a PEM file"),
        (
            &[("ca", &one), ("key", &one)],
            "certificate.location` is missing",
        ),
        (
            &[("ca", &one), ("certificate", &one), ("key", &empty)],
            "key.location` must name",
        ),
        (
            &[("ca", &one), ("certificate", &one), ("key", &other)],
            "key.location` can't be used with",
        ),
    ] {
        let error = client("https://127.0.0.1:1", ssl).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn unsupported_key_is_skipped() {
    let authority = Identity::valid();
    let (ca, own) = (authority.file(), authority.issue());
    let open = authority.issue().serve(None);
    let mutual = authority.issue().serve(Some(&authority));
    let logged = |words| {
        warnings::with("no client certificate is sent")
            .pop()
            .is_some_and(|line| line.contains(words))
    };
    // Neither is decrypted or parsed, so the keys' contents don't matter.
    for (label, headers, words) in [
        ("ENCRYPTED PRIVATE KEY", "", "decrypt it"),
        ("PRIVATE KEY", "", "supported type"),
        (
            "RSA PRIVATE KEY",
            "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n",
            "decrypt it",
        ),
    ] {
        let file = NamedTempFile::new().unwrap();
        let key = format!("-----BEGIN {label}-----\n{headers}MAA=\n-----END {label}-----\n");
        fs::write(&file, key).unwrap();
        let (certificate, keystore) = (own.file(), own.file());
        fs::write(
            &keystore,
            own.certificate.pem() + &fs::read_to_string(&file).unwrap(),
        )
        .unwrap();
        for ssl in [
            &[("ca", &ca), ("certificate", &certificate), ("key", &file)][..],
            &[("ca", &ca), ("keystore", &keystore)],
        ] {
            assert_eq!(read(&client(&open, ssl).unwrap()), Ok(21), "{label}");
            assert!(logged(words), "{label}");
            assert!(read(&client(&mutual, ssl).unwrap()).is_err());
        }
        // The command's own options ask for a certificate explicitly.
        let files = TlsFiles {
            ca: Some(ca.path().into()),
            certificate: Some(certificate.path().into()),
            key: Some(file.path().into()),
        };
        assert!(matches!(
            __private::connector(Some(&files)),
            Err(TlsError::Key(_))
        ));
    }
}

#[test]
fn pem_variants_are_loaded_and_reloaded() {
    let (authority, other) = (Identity::valid(), Identity::valid());
    let url = authority.issue().serve(Some(&authority));
    for separator in ["\r\n", "\r"] {
        let variant = |pem: String| format!("\u{feff}{}", pem.replace('\n', separator));
        let (ca, own) = (other.file(), other.issue().file());
        let open = || client(&url, &[("ca", &ca), ("certificate", &own)]).unwrap();
        let earlier = open();
        fs::write(&ca, variant(other.pem() + &authority.pem())).unwrap();
        fs::write(&own, variant(authority.issue().pem())).unwrap();
        assert_eq!(read(&earlier), Ok(21), "{separator:?}");
        assert_eq!(read(&open()), Ok(21), "{separator:?}");
    }
}

#[test]
fn hidden_ca_is_rejected() {
    let ca = saved(Identity::valid().pem() + "\u{feff}" + &Identity::valid().pem());
    let error = client("https://127.0.0.1:1", &[("ca", &ca)]).unwrap_err();
    assert!(error.to_string().contains("more BEGIN marks"), "{error}");
}

#[test]
fn jks_gets_its_conversion() {
    let (pem, jks) = (
        Identity::valid().file(),
        saved(b"\xfe\xed\xfe\xed\0\0\0\x02"),
    );
    let url = "https://127.0.0.1:1";
    for (ssl, command) in [
        (&[("ca", &jks)][..], "keytool -list -rfc"),
        (
            &[("ca", &pem), ("certificate", &jks)],
            "keytool -importkeystore",
        ),
    ] {
        let error = client(url, ssl).unwrap_err().to_string();
        assert!(error.contains(command), "{error}");
    }
    warnings::collect();
    let logged = || warnings::with("keytool -importkeystore").len();
    assert_eq!(logged(), 0);
    let mut config = ClientConfig::new();
    config.set(
        "schema.registry.ssl.ca.location",
        pem.path().to_str().unwrap(),
    );
    config.set(
        "schema.registry.ssl.keystore.location",
        jks.path().to_str().unwrap(),
    );
    Registry::from_properties(config.set("schema.registry.url", url)).unwrap();
    assert_eq!(logged(), 1);
}
