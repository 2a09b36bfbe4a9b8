//! Runs `operations` at tiny sizes, on a real broker.

use std::process::Command;

use keyway_tests::cluster::Cluster;
use keyway_tests::{command, listeners};

#[test]
fn every_row_is_verified_and_printed() {
    let mut bench = Command::new(env!("CARGO_BIN_EXE_keyway-bench"));
    bench
        .args(["operations", "--quick"])
        .env("KEYWAY_CLUSTER", "env")
        .env("KEYWAY_BROKERS", Cluster::start().bootstrap())
        .env("KEYWAY_COMMAND", command::keyway());
    let output = listeners::output(&mut bench).expect("the binary was built");
    let [table, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{table}{errors}");

    let mut rows = Vec::new();
    for line in table.lines().filter(|line| line.starts_with("| `")) {
        let cells = Vec::from_iter(line.split_terminator('|').skip(1).map(str::trim));
        assert_eq!(cells.len(), 8, "{line}");
        for connections in &cells[6..] {
            assert!(connections.parse::<u32>().is_ok_and(|it| it > 0), "{line}");
        }
        rows.push(cells[0].trim_matches('`'));
    }
    rows.dedup();
    assert_eq!(
        rows.join(" "),
        "group-list replay-one-key replay-many-keys restore exec-json exec-binary idle"
    );
}
