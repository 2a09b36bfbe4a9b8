//! Generates `docs/status.png`: the status page of `keyway run` after one key has failed for a minute. Needs Chromium.

use std::time::{Duration, Instant};
use std::{fs, thread};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyway::testing::MockBroker;
use keyway_tests::browser::Browser;
use keyway_tests::cluster;
use keyway_tests::exec_child;
use keyway_tests::http_process::HttpProcess;
use rdkafka::producer::{BaseProducer, BaseRecord};
use serde_json::json;

const PICTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/status.png");
const PARTITIONS: i32 = 4;
const CUSTOMERS: i32 = 1_000;
/// Long enough for the page to draw graphs and to rate the failure as severe.
const TRAFFIC_DURATION: Duration = Duration::from_secs(80);
const HANDLER: &str = r#"while read -r line; do case $line in
    *poison*) respond retry '"error":"the bank answered 500"';; *) respond done;; esac; done"#;

fn main() -> anyhow::Result<()> {
    let broker = MockBroker::start(1)?;
    broker.create_topic("orders", PARTITIONS)?;
    let options = format!(
        "run --brokers {} --group billing --topic orders --retry 10 --dead-letter orders.dead --log-keys -X client.id=billing-1",
        broker.bootstrap()
    );
    let handler = exec_child::handler(HANDLER);
    let options: Vec<_> = options.split(' ').chain(["--handler", &handler]).collect();
    let served = HttpProcess::command(&options);

    let url = served.url();
    let picture = thread::spawn(move || {
        thread::sleep(TRAFFIC_DURATION);
        let browser = Browser::start();
        let size = json!({"width": 1180, "height": 830, "deviceScaleFactor": 1, "mobile": false});
        browser.devtools("Emulation.setDeviceMetricsOverride", &size);
        browser.devtools("Emulation.setScrollbarsHidden", &json!({"hidden": true}));
        browser.open(&url);
        browser.until_shown("body", "customer-17");
        browser.devtools("Page.captureScreenshot", &json!({}))
    });

    // The mock broker returns one batch per fetch, so small batches would make the member lag.
    let producer: BaseProducer = cluster::client(&broker.bootstrap())
        .set("linger.ms", "200")
        .create()?;
    let began = Instant::now();
    for order in (0..).take_while(|_| !picture.is_finished()) {
        let customer = order % CUSTOMERS;
        let key = format!("customer-{customer}");
        let value = if order == CUSTOMERS + 17 {
            "poison"
        } else {
            "order"
        };
        let record = BaseRecord::to("orders").key(&key).payload(value);
        producer.send(record).map_err(|(error, _)| error)?;
        producer.poll(Duration::ZERO);
        let next = Duration::from_millis(4) * order.unsigned_abs();
        thread::sleep(next.saturating_sub(began.elapsed()));
    }
    let picture = picture.join().expect("the screenshot is taken");
    let png = STANDARD
        .decode(picture["data"].as_str().expect("image data"))
        .expect("Base64");
    Ok(fs::write(PICTURE, png)?)
}
