//! Errors in the login options. `tests/broker/oauth` logs in on a real broker.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::common::server::ServerProcess;
use crate::common::{closed_port, keyway, run_stderr, temp_file};
use crate::http::certificate;

#[test]
fn incomplete_login_says_what_is_missing() {
    for (options, expected) in [
        (
            "-Xsasl.mechanism=OAUTHBEARER",
            "pass --oauth-token-file or --oauth-token-command",
        ),
        (
            "-Xsasl.oauthbearer.method=oidc",
            "`sasl.oauthbearer.token.endpoint.url` is missing",
        ),
        (
            "-Xsasl.oauthbearer.token.endpoint.url=http://h -Xsasl.oauthbearer.client.id=a",
            "`sasl.oauthbearer.client.secret` is missing",
        ),
        (
            "-Xsasl.mechanism=PLAIN --oauth-token-file f",
            "another mechanism is set",
        ),
        (
            "-Xsasl.oauthbearer.extensions=a --oauth-token-file f",
            "is a list like",
        ),
    ] {
        for command in [
            "run -t t",
            "config check -t t",
            "group inspect",
            "dead-letters list -t t",
            "top",
        ] {
            let (code, stderr) =
                run_stderr(&format!("{command} -b 127.0.0.1:1 -G g {options}"), &[]);
            assert!(
                code == Some(2) && stderr.contains(expected),
                "{command} {options}: {stderr}"
            );
        }
    }
}

#[test]
fn jaas_password_may_contain_anything() {
    let file = temp_file(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n\
         username=\\\"ann\\\" password=\"a #b;c=\";\n",
    );
    let (code, stderr) = run_stderr(
        "config check -b 127.0.0.1:1 -G g -t t --handler noop --config",
        &[file.path().to_str().unwrap()],
    );
    assert_eq!(code, Some(0), "{stderr}");
}

#[test]
fn unused_login_properties_are_warned_about() {
    for (login, property) in [
        ("", "sasl.oauthbearer.scope"),
        ("", "sasl.oauthbearer.audience"),
        ("", "sasl.oauthbearer.extensions"),
        ("", "https.ca.location"),
        ("--oauth-token-file f", "sasl.oauthbearer.client.secret"),
        (
            "--oauth-token-command c",
            "sasl.oauthbearer.token.endpoint.url",
        ),
        ("--oauth-token-file f", "sasl.password"),
        (
            "-Xsasl.oauthbearer.token.endpoint.url=file:f",
            "sasl.oauthbearer.client.id",
        ),
    ] {
        let (_, stderr) = run_stderr(
            &format!(
                "config check -b 127.0.0.1:1 -G g -t t --handler noop {login} -X{property}=hunter2"
            ),
            &[],
        );
        assert!(
            stderr.contains(&format!("`{property}` has no effect without"))
                && !stderr.contains("hunter2"),
            "{property}: {stderr}"
        );
    }
}

/// A broker that rejects a certificate closes the connection, which is all that a client sees of a closed port too.
#[test]
fn renewed_certificate_fails_the_liveness_probe() {
    let der = std::fs::read(certificate("localhost.key")).unwrap();
    let identity = format!(
        "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n{}",
        BASE64_STANDARD.encode(der),
        std::fs::read_to_string(certificate("localhost.pem")).unwrap()
    );
    let (keystore, (_port, broker)) = (temp_file(&identity), closed_port());
    let run = ServerProcess::spawn(
        keyway(&format!("run -b {broker} -G g -t t --handler noop -Xsecurity.protocol=ssl -Xssl.keystore.type=PEM"))
            .arg(format!("-Xssl.keystore.location={}", keystore.path().display())),
    );
    run.wait_for_status("/live", true);
    std::fs::write(&keystore, identity + "\n").unwrap();
    run.wait_for_status("/live", false);
    let (code, response) = run.send_request("GET /live", &[], "");
    assert!(
        code == 503 && response.contains("restart the process to load it"),
        "{response}"
    );
    run.wait_for_log("the file of a TLS certificate, key or CA has changed");
}
