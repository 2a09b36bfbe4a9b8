//! Events from the CloudEvents SDK's Kafka binding reach its HTTP binding unchanged, in binary and in structured mode.

use keyway_tests::cluster::Cluster;
use keyway_tests::command::run_json;
use keyway_tests::peers;

#[test]
fn sdk_receives_what_it_sent() {
    let cluster = Cluster::start();
    let (brokers, topic) = (cluster.bootstrap(), cluster.unique("events"));
    cluster.create_topic(&topic, 1, &[]);
    let printed = peers::with_service("cloud_events.py", &[brokers, &topic], |url| {
        // Without the option, only the structured events are accepted.
        for (option, accepted) in [("--content-type record", 4), ("--pass-headers ce_*", 8)] {
            let group = cluster.unique("group");
            let line = format!(
                "run -b {brokers} -G {group} -t {topic} --handler {url} --ordering unordered --until-idle 1s --retry 1 {option}"
            );
            let run = run_json(&Vec::from_iter(line.split(' ')));
            assert_eq!(run.json["records"], accepted, "{run:?}");
        }
    });
    assert_eq!(printed[0]["received"], printed[0]["sent"]);
}
