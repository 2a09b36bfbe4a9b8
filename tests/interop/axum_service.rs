//! The example `axum_service` serves its probes and the admin API, and shuts down at a signal.

use std::fs;

use keyway_tests::command::{Running, example_path};
use keyway_tests::world::WAIT_TIMEOUT;
use keyway_tests::{count, wait};
use tempfile::NamedTempFile;

const TOKEN: &str = "0123456789abcdef";

struct Service {
    process: Running,
    log: NamedTempFile,
    url: String,
}

impl Service {
    /// Starts the example, and waits until it is ready and only its stuck key is left.
    fn start() -> Self {
        let [log, token] = [(); 2].map(|()| NamedTempFile::new().expect("a temporary file"));
        fs::write(&token, TOKEN).expect("a writable file");
        let process = Running::program_logged(
            &example_path("axum_service"),
            &[token.path().to_str().expect("a UTF-8 path")],
            log.reopen().expect("the path exists"),
        );
        let url = wait::until("three records, and readiness", WAIT_TIMEOUT, || {
            let text = log_with_charges(&log, 3)?;
            let url = text.lines().find(|line| line.starts_with("http://"))?;
            let ready = minreq::get(format!("{url}ready")).with_timeout(30).send();
            (ready.ok()?.status_code == 200).then(|| url.to_owned())
        });
        Self { process, log, url }
    }
}

fn log_with_charges(log: &NamedTempFile, charges: usize) -> Option<String> {
    let text = fs::read_to_string(log).ok()?;
    count::exactly(text.matches("charged").count(), charges).then_some(text)
}

#[test]
fn engine_and_server_stop_together() {
    for signal in ["TERM", "INT"] {
        let service = Service::start();
        service.process.signal(signal);
        assert!(service.process.join(WAIT_TIMEOUT).success());
    }
}

#[test]
fn operator_frees_the_stuck_key() {
    let service = Service::start();
    let url = |path: &str| format!("{}{path}", service.url);
    let send = |request: minreq::Request, token: &str| {
        let request = request.with_header("Authorization", format!("Bearer {token}"));
        request.with_timeout(30).send().expect("a response")
    };
    wait::until("the error in the status", WAIT_TIMEOUT, || {
        let status = send(minreq::get(url("status")), TOKEN);
        status.as_str().ok()?.contains("is declined").then_some(())
    });
    for (token, status) in [("wrong", 401), (TOKEN, 200)] {
        let response = send(minreq::post(url("give-up/orders/0/3")), token);
        assert_eq!(response.status_code, status);
    }
    wait::until("the key's next record", WAIT_TIMEOUT, || {
        log_with_charges(&service.log, 4)
    });
}
