//! Errors in the login options. `tests/broker/oauth` logs in on a real broker.

use crate::common::{run_stderr, temp_file};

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
        "config check -b 127.0.0.1:1 -G g -t t --config",
        &[file.path().to_str().unwrap()],
    );
    assert_eq!(code, Some(0), "{stderr}");
}
