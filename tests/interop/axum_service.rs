//! The example `axum_service` serves its probes, and shuts down at a signal.

use std::fs;

use keyway_tests::command::{Running, example_path};
use keyway_tests::world::WAIT_TIMEOUT;
use keyway_tests::{count, wait};

#[test]
fn engine_and_server_stop_together() {
    for signal in ["TERM", "INT"] {
        let log = tempfile::NamedTempFile::new().expect("a temporary file");
        let service = Running::program_logged(
            &example_path("axum_service"),
            &[],
            log.reopen().expect("the path exists"),
        );
        wait::until("three records, and readiness", WAIT_TIMEOUT, || {
            let text = fs::read_to_string(&log)
                .ok()
                .filter(|text| count::exactly(text.matches("charged").count(), 3))?;
            let url = text.lines().find(|line| line.starts_with("http://"))?;
            (minreq::get(format!("{url}ready"))
                .with_timeout(30)
                .send()
                .ok()?
                .status_code
                == 200)
                .then_some(())
        });
        service.signal(signal);
        assert!(service.join(WAIT_TIMEOUT).success());
    }
}
