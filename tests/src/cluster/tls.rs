//! A cluster that accepts clients over TLS only, with a user and a password (SCRAM-SHA-512), as managed clusters do.
#![allow(
    unsafe_code,
    reason = "rdkafka's admin client has no call for users and their passwords"
)]

use std::ffi::{CStr, CString};
use std::ptr;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rdkafka::admin::{AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka_sys::{self as sys, rd_kafka_ScramMechanism_t as Scram};

use super::{Backend, Cluster, Config, WAIT_TIMEOUT, backend};

/// Client properties of the user that a [`TlsCluster`] knows. The client has to trust the cluster's certificate as
/// well.
pub const USER: [(&str, &str); 4] = [
    ("security.protocol", "SASL_SSL"),
    ("sasl.mechanism", "SCRAM-SHA-512"),
    ("sasl.username", "keyway"),
    ("sasl.password", "a password of this test"),
];

/// A certificate authority. Each one is new, so no machine trusts it yet.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    /// Creates a new authority.
    #[allow(clippy::new_without_default, reason = "each authority is unique")]
    pub fn new() -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, "an authority of keyway-tests");
        let key = KeyPair::generate().expect("key generation succeeds");
        let pem = params.self_signed(&key).expect("valid parameters").pem();
        let issuer = Issuer::new(params, key);
        Authority { issuer, pem }
    }

    /// Returns the authority's certificate in PEM, for clients that have to trust it: as the value of `ssl.ca.pem`, or
    /// as a file of a system's store.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Issues a certificate for these names and addresses. Returns it with its key, both in PEM.
    pub fn issue(&self, names: &[&str]) -> [String; 2] {
        let names = names.iter().map(|name| (*name).to_owned());
        let params = CertificateParams::new(names.collect::<Vec<_>>()).expect("names are ASCII");
        let key = KeyPair::generate().expect("key generation succeeds");
        let certificate = params
            .signed_by(&key, &self.issuer)
            .expect("valid parameters");
        [certificate.pem(), key.serialize_pem()]
    }
}

/// A TLS cluster, with its certificate authority.
pub struct TlsCluster {
    /// The cluster. Its own client trusts the certificate and has all permissions.
    pub cluster: Cluster,
    /// The authority that issued the cluster's certificate, which is valid for 127.0.0.1 and for no host name.
    pub authority: Authority,
}

impl TlsCluster {
    /// Starts one node.
    pub fn start() -> TlsCluster {
        TlsCluster::by(backend::for_dedicated_cluster())
    }

    /// Starts one node like [`start`](Self::start), on the given backend.
    pub fn by(backend: Backend) -> TlsCluster {
        TlsCluster::with_client_auth(backend, "none")
    }

    /// Starts one node that also requires a client certificate of its authority.
    pub fn mutual() -> TlsCluster {
        TlsCluster::with_client_auth(backend::for_dedicated_cluster(), "required")
    }

    fn with_client_auth(backend: Backend, client_auth: &str) -> TlsCluster {
        let authority = Authority::new();
        // A property must fit on one line, and PEM allows any white space between its parts.
        let one_line = |pem: &str| pem.lines().collect::<Vec<_>>().join(" ");
        let [certificate, key] = authority.issue(&["127.0.0.1"]).map(|pem| one_line(&pem));
        let trusted = one_line(authority.pem());
        let properties = [
            (
                "listener.security.protocol.map",
                "PLAINTEXT:SASL_SSL,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
            ),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.certificate.chain", &certificate),
            ("ssl.keystore.key", &key),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.certificates", &trusted),
            ("listener.name.plaintext.ssl.client.auth", client_auth),
            // A new cluster has no SCRAM user, so the client that creates the first one uses PLAIN.
            (
                "sasl.enabled.mechanisms",
                "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
            ),
            (
                "listener.name.plaintext.scram-sha-256.sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            ),
            (
                "listener.name.plaintext.scram-sha-512.sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            ),
            (
                "listener.name.plaintext.plain.sasl.jaas.config",
                "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"secret\";",
            ),
        ];
        let mut client = vec![
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", "admin"),
            ("sasl.password", "secret"),
            ("ssl.ca.pem", authority.pem()),
        ];
        let [certificate, key] = &authority.issue(&["admin"]);
        if client_auth == "required" {
            client.extend([
                ("ssl.certificate.pem", &**certificate),
                ("ssl.key.pem", key),
            ]);
        }
        let cluster = Cluster::by(
            backend,
            Config {
                nodes: 1,
                properties: &properties,
                client: &client,
            },
        );
        let [_, _, (_, username), (_, password)] = USER;
        cluster.set_scram_password(username, password);
        TlsCluster { cluster, authority }
    }

    /// Gives the broker a certificate of another authority. Its connections stay open.
    pub fn renew_certificate(&self, authority: &Authority) {
        let [certificate, key] = authority.issue(&["127.0.0.1"]);
        let config = AlterConfig::new(ResourceSpecifier::Broker(1))
            .set(
                "listener.name.plaintext.ssl.keystore.certificate.chain",
                &certificate,
            )
            .set("listener.name.plaintext.ssl.keystore.key", &key);
        let options = AdminOptions::new().request_timeout(Some(WAIT_TIMEOUT));
        let results =
            crate::blocking::wait_for(self.cluster.admin.alter_configs([&config], &options));
        for result in results.expect("a response") {
            result.expect("the broker accepts the certificate");
        }
    }
}

impl Cluster {
    /// Sets a user's password for SCRAM-SHA-512, and creates the user if it is new.
    pub fn set_scram_password(&self, username: &str, password: &str) {
        self.set_password(Scram::RD_KAFKA_SCRAM_MECHANISM_SHA_512, username, password);
    }

    /// Sets a user's password for SCRAM-SHA-256.
    pub fn set_scram_256_password(&self, username: &str, password: &str) {
        self.set_password(Scram::RD_KAFKA_SCRAM_MECHANISM_SHA_256, username, password);
    }

    fn set_password(&self, mechanism: Scram, username: &str, password: &str) {
        let name = CString::new(username).expect("no zero byte in a name");
        // SAFETY: the strings are alive and passed with their lengths; a null salt is generated. Destroyed below, once.
        let known = unsafe {
            sys::rd_kafka_UserScramCredentialUpsertion_new(
                name.as_ptr(),
                mechanism,
                // The minimum number of iterations that a broker accepts.
                4096,
                password.as_ptr(),
                password.len(),
                ptr::null(),
                0,
            )
        };
        let mut all = [known];
        self.admin_request(
            "the user's password",
            // SAFETY: live pointers, and an array of one, which is copied.
            |client, queue| unsafe {
                sys::rd_kafka_AlterUserScramCredentials(
                    client,
                    all.as_mut_ptr(),
                    1,
                    ptr::null(),
                    queue,
                );
            },
            // SAFETY: the event is the response to the request above, and owns everything that is read from it.
            |event| unsafe {
                let response = sys::rd_kafka_event_AlterUserScramCredentials_result(event);
                let mut count = 0;
                let of_users =
                    sys::rd_kafka_AlterUserScramCredentials_result_responses(response, &mut count);
                assert_eq!(count, 1, "one response per user");
                let error =
                    sys::rd_kafka_AlterUserScramCredentials_result_response_error(*of_users);
                // Success is reported as an error with code 0 and no text.
                let is_one = !error.is_null() && sys::rd_kafka_error_code(error) as i32 != 0;
                let text = || CStr::from_ptr(sys::rd_kafka_error_string(error));
                is_one.then(|| text().to_string_lossy().into_owned())
            },
        );
        // SAFETY: the credential was created above, and the request uses its own copy.
        unsafe { sys::rd_kafka_UserScramCredentialAlteration_destroy(known) };
    }
}
