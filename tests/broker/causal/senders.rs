//! A running pipeline of plain services gets `stamp_outputs` by rolling deploys, and a causal reader then keeps its order.
//!
//! ```text
//!   orders --> enriched --> invoices --> mails        a record's key is its customer, and its value its request
//! ```

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use keyway::{Builder, Causal, Engine, Failure, Keyway, Output, Record};
use keyway_tests::cluster::Cluster;
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;

const PARTITIONS: i32 = 4;
const CUSTOMERS: u32 = 50;

/// The records that the reader has finished, each as its topic's index and its request.
type Shown = Arc<Mutex<Vec<(usize, u32)>>>;

struct Shop {
    cluster: &'static Cluster,
    topics: [String; 4],
}

impl Shop {
    fn start(&self, group: &str, configure: impl FnOnce(Builder) -> Builder) -> Engine {
        let builder = Keyway::builder(self.cluster.client())
            .group(format!("{}.{group}", self.topics[0]))
            .property("heartbeat.interval.ms", "300");
        let keyway = configure(builder).build().expect("valid");
        keyway.start().expect("started")
    }

    fn service(&self, step: usize, stamps: bool) -> Engine {
        let to = self.topics[step + 1].clone();
        self.start(&format!("service-{step}"), |builder| {
            let builder = builder
                .topics([&self.topics[step]])
                .handler(move |record: &Record| Output::copy_of(record, to.as_str()));
            if stamps {
                builder.stamp_outputs()
            } else {
                builder
            }
        })
    }

    /// Starts a reader that can't process the order of this request.
    fn reader(&self, shown: &Shown, malformed: u32) -> Engine {
        let (topics, shown) = (self.topics.clone(), Arc::clone(shown));
        let show = move |record: &Record| {
            let step = topics.iter().position(|it| it == record.topic());
            let record = (step.expect("a topic"), request_of(record.value()));
            if record == (0, malformed) {
                return Err(Failure::give_up("malformed"));
            }
            shown.lock().expect("no panic").push(record);
            Ok(())
        };
        self.start("reader", |builder| {
            let builder = builder.topics(&self.topics).causal(Causal::default());
            builder.handler(show)
        })
    }

    fn order(&self, requests: Range<u32>) {
        let order = |it: u32| (None, Some((it % CUSTOMERS).to_string()), it.to_string());
        self.cluster.produce(&self.topics[0], requests.map(order));
    }

    fn until_mailed(&self, requests: u32) {
        wait::until("the mails", STEP_TIMEOUT, || {
            let mails = self.cluster.read(&self.topics[3]);
            let mailed =
                BTreeSet::from_iter(mails.iter().map(|it| request_of(it.value.as_deref())));
            count::exactly(mailed.len(), requests as usize).then_some(())
        });
    }
}

fn request_of(value: Option<&[u8]>) -> u32 {
    let text = String::from_utf8_lossy(value.expect("a value"));
    text.parse().expect("a number")
}

fn stop(engine: &Engine) {
    engine.stop(STEP_TIMEOUT);
    wait::until_ended(engine, STEP_TIMEOUT).expect("no error");
}

#[test]
fn rolling_deploy_turns_stamps_on() {
    let cluster = Cluster::start();
    let topics = ["orders", "enriched", "invoices", "mails"].map(|name| cluster.unique(name));
    for topic in &topics {
        cluster.create_topic(topic, PARTITIONS, &[]);
    }
    let shop = Shop { cluster, topics };
    let mut services = [0, 1, 2].map(|step| shop.service(step, false));
    let mut ordered = 0;
    let mut order = |count| {
        shop.order(ordered..ordered + count);
        ordered += count;
        ordered
    };
    shop.until_mailed(order(50));
    // Downstream first, so that a stamping service also reads unstamped records.
    for step in [2, 0, 1] {
        let new = shop.service(step, true);
        wait::until("the new member's partitions", STEP_TIMEOUT, || {
            (!new.status().partitions.is_empty()).then_some(())
        });
        order(50);
        stop(&std::mem::replace(&mut services[step], new));
    }
    let first_stamped = order(0);
    shop.until_mailed(first_stamped);
    let (malformed, end) = (first_stamped + 100, order(500));
    shop.until_mailed(end);

    let shown = Shown::default();
    let readers = [(); 2].map(|()| shop.reader(&shown, malformed));
    let is_blocked =
        |request: u32| request >= malformed && (request - malformed).is_multiple_of(CUSTOMERS);
    let free = (0..end).filter(|request| !is_blocked(*request));
    let expected =
        BTreeSet::from_iter(free.flat_map(|request| (0..4).map(move |step| (step, request))));
    wait::until("all records of the other keys", STEP_TIMEOUT, || {
        let shown = BTreeSet::from_iter(shown.lock().expect("no panic").iter().copied());
        count::at_least(shown.len(), expected.len()).then_some(())
    });
    readers.iter().chain(&services).for_each(stop);
    let mut done = BTreeSet::new();
    for &(step, request) in shown.lock().expect("no panic").iter() {
        let has_cause = step == 0 || done.contains(&(step - 1, request));
        assert!(
            has_cause || request < first_stamped,
            "step {step} of {request} came first"
        );
        done.insert((step, request));
    }
    assert_eq!(done, expected);
}
