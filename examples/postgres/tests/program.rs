//! The example as a user runs it.

use std::process::Command;

use keyway_tests::postgres::Postgres;

use crate::schema::Schema;

/// Returns the exit code and all output.
fn run(url: Option<&str>) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_postgres-ledger"));
    command.env_remove("DATABASE_URL");
    command.envs(url.map(|url| ("DATABASE_URL", url)));
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

#[test]
fn demonstration_succeeds_and_cleans_up() {
    let server = Postgres::shared();
    let (code, output) = run(Some(&server.url(server.port())));
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("100 of 100 balances"), "{output}");
    assert!(!output.contains(server.password()));
    let schemas = "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'keyway%'";
    assert!(Schema::create(server).query(schemas).is_empty());
}

#[test]
fn missing_database_is_explained_without_password() {
    let server = Postgres::dedicated();
    let (url, password) = (server.url(server.port()), server.password());
    let fails = |url: Option<&str>, cause: &str| {
        let (code, output) = run(url);
        assert_eq!(code, Some(1), "{output}");
        assert!(
            output.contains(cause) && output.contains("docker run"),
            "{output}"
        );
        assert!(!output.contains(password), "{output}");
    };
    fails(None, "is not set");
    fails(Some(&format!("x{url}?sslmode=disable")), "not a valid URL");
    fails(Some(&url.replace('@', "x@")), "authentication failed");
    server.crash();
    fails(Some(&url), "error connecting");
}
