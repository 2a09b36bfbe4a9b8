//! Events from the CloudEvents SDK's Kafka binding reach its HTTP binding unchanged, in binary and in structured mode.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use keyway_tests::cluster::Cluster;
use keyway_tests::command::run_json;
use keyway_tests::peers;
use serde_json::Value;

#[test]
fn sdk_receives_what_it_sent() {
    let cluster = Cluster::start();
    let (brokers, topic) = (cluster.bootstrap(), cluster.unique("events"));
    cluster.create_topic(&topic, 1, &[]);
    let mut service = peers::script("cloud_events.py")
        .args([brokers, &topic])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the interpreter is installed");
    let mut lines = BufReader::new(service.stdout.take().expect("a pipe"))
        .lines()
        .map_while(Result::ok);
    let url = format!("http://127.0.0.1:{}/", lines.next().expect("the port"));

    // Without the option, only the structured events are accepted.
    for (option, accepted) in [("--content-type record", 4), ("--pass-headers ce_*", 8)] {
        let group = cluster.unique("group");
        let line = format!(
            "run -b {brokers} -G {group} -t {topic} --handler {url} --ordering unordered --until-idle 1s --retry 1 {option}"
        );
        let run = run_json(&Vec::from_iter(line.split(' ')));
        assert_eq!(run.json["records"], accepted, "{run:?}");
    }

    drop(service.stdin.take());
    let events: Value = serde_json::from_str(&lines.next().expect("the events")).expect("JSON");
    service.wait().expect("the service exits");
    assert_eq!(events["received"], events["sent"]);
}
