//! Environment variables: alternative spellings, unknown names and empty values.

use serde_json::Value;

use crate::common::{Run, keyway, run_json, run_stderr, temp_file, unresponsive_port};
use crate::exec_child;

/// Runs a `keyway config` subcommand with these variables, and with `text` as the config file if given.
fn run_config(arguments: &str, variables: &[(&str, &str)], text: Option<&str>) -> (i32, Value) {
    let mut command = keyway(&format!("config {arguments} --json"));
    let file = text.map(temp_file);
    if let Some(file) = &file {
        command.arg("--file").arg(file.path());
    }
    run_json(command.envs(variables.iter().copied()))
}

/// Returns the warnings of a `config check` that passes.
fn config_warnings(arguments: &str, variables: &[(&str, &str)], text: Option<&str>) -> Vec<String> {
    let (_port, address) = unresponsive_port();
    let arguments = format!("check -G g -t t -b {address} {arguments}");
    let (code, checked) = run_config(&arguments, variables, text);
    assert_eq!(code, 0, "{checked}");
    let checks = checked["checks"].as_array().unwrap().iter();
    let unsure = checks.filter(|check| check["result"] == "unsure");
    unsure
        .map(|check| check["detail"].as_str().unwrap().to_owned())
        .collect()
}

#[track_caller]
fn assert_values(shown: &Value, expected: &[(&str, &str)]) {
    for (name, value) in expected {
        let found = shown.pointer(&format!("/{name}/value"));
        assert_eq!(found, Some(&(*value).into()), "{name}: {shown}");
    }
}

#[test]
fn removed_option_names_its_upgrade_step() {
    let (code, stderr) = run_stderr("run --pipeline-outputs", &[]);
    assert_eq!(code, Some(2));
    assert!(stderr.contains("delete it"), "{stderr}");

    let (code, checked) = run_config("check", &[], Some("pipeline_outputs = true"));
    assert_ne!(code, 0);
    assert!(checked.to_string().contains("delete it"), "{checked}");

    let variables = [("KEYWAY_PIPELINE_OUTPUTS", "true")];
    let warnings = config_warnings("--handler noop", &variables, None);
    assert!(warnings.concat().contains("delete it"), "{warnings:?}");
}

#[test]
fn table_names_work_as_variables() {
    let variables = [
        ("KEYWAY_HANDLER_URL", "http://api/orders"),
        ("KEYWAY_DEAD_LETTERS_TOPIC", "dead"),
        ("KEYWAY_RETRY_UP_TO", "5m"),
        ("KEYWAY_KAFKA_SASL_PASSWORD", "hunter2"),
        ("KEYWAY_KAFKA_CLIENT_ID", "me"),
        ("KEYWAY_DEFAULT_HANDLER_CONCURRENCY", "3"),
    ];
    let (_, shown) = run_config("show", &variables, Some("[handler]\nexec = 'cat'"));
    assert_values(
        &shown,
        &[
            ("options/handler", "http://api/***"),
            ("options/dead-letter", "dead"),
            ("options/retry", "1s,2,5m,5"),
            ("options/concurrency", "3"),
            ("kafka/sasl.password", "***"),
            ("kafka/client.id", "me"),
        ],
    );
}

#[test]
fn strict_retries_in_each_spelling() {
    for (variables, file) in [
        (&[("KEYWAY_RETRY_STRICT", "true")][..], "retry = 3"),
        (&[], "retry = 3\nretry-strict = true"),
        (&[], "[retry]\nattempts = 3\nstrict = true"),
    ] {
        let (_, shown) = run_config("show", variables, Some(file));
        assert_values(&shown, &[("options/retry-strict", "true")]);
    }
}

#[test]
fn conflicting_spellings_are_reported() {
    let url = ("KEYWAY_HANDLER_URL", "http://api/");
    let (code, shown) = run_config("show", &[url, ("KEYWAY_HANDLER_EXEC", "cat")], None);
    assert!(
        code == 2 && shown.to_string().contains("keep one"),
        "{shown}"
    );
    assert_eq!(
        config_warnings("", &[url, ("KEYWAY_HANDLER", "exec:cat")], None),
        ["KEYWAY_HANDLER_URL is ignored, because KEYWAY_HANDLER is set"]
    );
}

#[test]
fn interpolated_variables_set_nothing_else() {
    let variables = [("KEYWAY_HANDLER_URL", "api"), ("KEYWAY_PATH", "orders")];
    let text = "[handler]\nurl = 'http://${KEYWAY_HANDLER_URL}/${KEYWAY_PATH}'";
    assert_eq!(
        config_warnings("--content-type json", &variables, Some(text)),
        [""; 0]
    );
}

#[test]
fn empty_handler_is_bad_input() {
    for variable in [("KEYWAY_HANDLER", ""), ("KEYWAY_HANDLER_URL", " \n")] {
        let mut run = keyway("run --brokers mock --generate 1,1,1 --records 1");
        let output = run.envs([variable]).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(&format!("{} is empty", variable.0)));
        // A handler that is set elsewhere still applies.
        assert_eq!(
            config_warnings("--handler noop", &[variable], None),
            [""; 0]
        );
        let text = Some("handler = 'exec:cat'");
        assert_eq!(config_warnings("", &[variable], text), [""; 0]);
    }
}

#[test]
fn empty_variables_warn_if_commits_change() {
    let variables = [("KEYWAY_DEAD_LETTER", ""), ("KEYWAY_RATE", "")];
    let found = config_warnings("--handler exec:cat", &variables, None);
    assert!(
        matches!(&found[..], [only] if only.starts_with("KEYWAY_DEAD_LETTER is empty")),
        "{found:?}"
    );
    let found = config_warnings("--handler exec:cat --dead-letter dead", &variables, None);
    assert_eq!(found, [""; 0]);
}

#[test]
fn empty_output_or_exactly_once_is_bad_input() {
    for (name, option) in [
        ("KEYWAY_OUTPUT", "--output out"),
        ("KEYWAY_EXACTLY_ONCE", "--exactly-once"),
    ] {
        let mut run = keyway("run --brokers mock --generate 1,1,1 --records 1 --handler noop");
        let output = run.env(name, "").output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(&format!("{name} is empty")), "{stderr}");
        let options = format!("--handler noop {option}");
        assert_eq!(config_warnings(&options, &[(name, "")], None), [""; 0]);
    }
}

#[test]
fn handler_is_required() {
    let (_port, address) = unresponsive_port();
    let (code, checked) = run_config(&format!("check -G g -t t -b {address}"), &[], None);
    assert!(
        code == 2 && checked.to_string().contains("--handler is missing"),
        "{checked}"
    );
    assert_eq!(
        run_config("show", &[], None).1["options"].get("handler"),
        None
    );
    for intended in ["--handler noop", "--output out"] {
        assert_eq!(config_warnings(intended, &[], None), [""; 0]);
    }
}

#[test]
fn unknown_variables_warn() {
    for (variable, advice) in [
        ("KEYWAY_HANDLER_URI", "mean KEYWAY_HANDLER_URL?"),
        ("KEYWAY_OUTPUT_TOPIC", "mean KEYWAY_OUTPUT?"),
        ("KEYWAY_URL", "mean KEYWAY_HANDLER_URL?"),
        ("KEYWAY_DEFAULT_GRACES", "mean KEYWAY_DEFAULT_GRACE?"),
        ("KEYWAY_KAFKA_SASL_PASWORD", "no property \"sasl.pasword\""),
        ("KEYWAY_FLAVOUR", "no option"),
    ] {
        let found = config_warnings("--handler noop", &[(variable, "hunter2")], None);
        let is_expected =
            |it: &str| it.starts_with(variable) && it.contains(advice) && !it.contains("hunter2");
        assert!(
            matches!(&found[..], [only] if is_expected(only)),
            "{found:?}"
        );
    }
}

#[test]
fn kubernetes_service_links_are_ignored() {
    let links = [
        "KEYWAY_PORT",
        "KEYWAY_SERVICE_HOST",
        "KEYWAY_SERVICE_PORT_HTTP",
        "KEYWAY_KAFKA_PORT_9092_TCP_ADDR",
        "KEYWAY_HANDLER_PORT",
    ];
    let variables = links.map(|name| (name, "1"));
    assert_eq!(config_warnings("--handler noop", &variables, None), [""; 0]);
}

#[test]
fn values_are_trimmed() {
    let variables = [
        ("GROUP", "billing\n"),
        ("HOST", "kafka\r\n"),
        ("BLANK", "\n"),
        ("KEYWAY_OUTPUT", "out "),
    ];
    let text = "group = '${GROUP}'\nbrokers = '${HOST}:9092'\ndead-letter = \"dead\\n\"\nrate = '${BLANK:5/s}'\n\
        [kafka]\nclient.id = ' me '";
    let (_, shown) = run_config("show", &variables, Some(text));
    assert_values(
        &shown,
        &[
            ("options/group", "billing"),
            ("options/brokers", "kafka:9092"),
            ("options/dead-letter", "dead"),
            ("options/rate", "5/s"),
            ("options/output", "out"),
            ("kafka/client.id", "me"),
        ],
    );
}

#[test]
fn children_get_no_secret() {
    let (seen, password) = (temp_file(""), temp_file("x"));
    let (folder, name) = password.path().to_str().unwrap().rsplit_once('/').unwrap();
    let file = temp_file(format!(
        "[handler]\nheaders = ['Authorization: ${{TOKEN}}', 'X-Key: {{env:API_KEY}} ${{HOME}}']\n\
         [kafka]\n'ssl.key.password' = '${{KEY_PASSWORD}}'\n'sasl.username' = '${{ACCOUNT}}'\n\
         'sasl.password' = {{ file = '${{SECRETS}}/{name}' }}"
    ));
    let secrets = [
        "KEYWAY_X_SASL_PASSWORD",
        // These two are overridden.
        "KEYWAY_KAFKA_SASL_PASSWORD",
        "KEYWAY_DEFAULT_X_SASL_PASSWORD",
        "KEY_PASSWORD",
        "TOKEN",
        "API_KEY",
    ];
    let kept = [
        ("ACCOUNT", "ann"),
        ("SECRETS", folder),
        ("HOME", folder),
        ("KEYWAY_X_CLIENT_ID", "me"),
        ("DATABASE_PASSWORD", "own"),
    ];
    let mut command = keyway("");
    command
        .envs(secrets.map(|name| (name, "hunter2")))
        .envs(kept)
        .env("KEYWAY_FILE", file.path());
    let handler = exec_child::handler(&format!(
        "env > {}; {}",
        seen.path().display(),
        exec_child::COMPLETE_ALL
    ));
    Run::from_command(
        &mut command,
        &["--handler", &handler],
        "--generate 1,1,1 --records 1",
    )
    .success();
    let variables = std::fs::read_to_string(seen.path()).unwrap();
    assert_eq!(variables.lines().find(|it| it.contains("hunter2")), None);
    for (name, value) in kept {
        assert!(variables.contains(&format!("{name}={value}\n")), "{name}");
    }
}
