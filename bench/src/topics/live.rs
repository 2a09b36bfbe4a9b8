//! Live questions and answers whose causes cross members. This process produces them, and the contender posts them to a
//! service of this process. So a record can be stuck, in any build of the contender.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use keyway::causality::{HEADER, TopicId};
use keyway_tests::benchmarks;
use keyway_tests::cluster::{Cluster, send_blocking};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord};

use super::causes::{RecordPosition, latest_causes};
use super::{create_empty, flush, key_of};
use crate::http;
use crate::service::RecordingService;

const RECORDS_PER_SECOND: u64 = 1_000;

/// The time between two bursts of the producer.
const TICK: Duration = Duration::from_millis(5);

/// A question names the answers of half a second ago. That is longer than two steps between members, so the group keeps up.
const QUESTION_LAG: u64 = RECORDS_PER_SECOND / 2;

/// The records that exist at the start beside a stuck cause. Half of them wait for it.
const STUCK_BACKLOG: u64 = 10_000;

const KEYS: u64 = 10_000;

/// Calls `run` with the names of two new topics and the service's port, and produces until it returns.
///
/// Each answer names the latest questions. If `is_stuck`, the first question never finishes, so all answers wait. The other
/// questions then have no causes, and keep finishing on both members.
pub(crate) fn with_live_causes<T>(
    cluster: &Cluster,
    is_stuck: bool,
    run: impl FnOnce(String, u16) -> T,
) -> T {
    let names = ["questions", "answers"].map(|name| create_empty(cluster, name, &[]));
    let producer = benchmarks::producer_config(cluster)
        .set("linger.ms", "1")
        .create();
    let traffic = Traffic {
        producer: producer.expect("a producer"),
        ids: names.each_ref().map(|name| cluster.topic_id(name)),
        names,
        is_stuck,
    };
    let service = RecordingService::start(is_stuck.then(|| key_of(0, KEYS)));
    let backlog = if is_stuck { STUCK_BACKLOG } else { 1 };
    (0..backlog).for_each(|number| traffic.send(number));
    flush(&traffic.producer);
    let result = thread::scope(|scope| {
        let ((_stop, stopped), traffic, service) = (mpsc::channel::<()>(), &traffic, &service);
        scope.spawn(move || {
            let (mut next, mut start) = (backlog, Instant::now());
            while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                // Records that arrive while the members join would be a backlog.
                if service.count() == 0 {
                    start = Instant::now();
                }
                let due = backlog + start.elapsed().as_millis() as u64 * RECORDS_PER_SECOND / 1_000;
                (next..due).for_each(|number| traffic.send(number));
                next = next.max(due);
                traffic.producer.poll(Duration::ZERO);
            }
        });
        run(traffic.names.join(","), service.port())
    });
    flush(&traffic.producer);
    for name in &traffic.names {
        cluster.delete_topic(name);
    }
    result
}

struct Traffic {
    producer: BaseProducer,
    names: [String; 2],
    ids: [TopicId; 2],
    is_stuck: bool,
}

impl Traffic {
    fn send(&self, number: u64) {
        let (location, key) = (RecordPosition::of(number), key_of(number, KEYS));
        let value = http::order_json(number, &key, &mut fastrand::Rng::with_seed(number));
        let lag = match (location.topic, self.is_stuck) {
            (0, true) => u64::MAX,
            (0, false) => QUESTION_LAG,
            _ => 0,
        };
        let stamp = latest_causes(number, lag, self.ids).encode();
        let header = Header {
            key: HEADER,
            value: Some(&stamp),
        };
        let record = BaseRecord::to(&self.names[location.topic])
            .partition(location.partition as i32)
            .key(&key)
            .payload(&value)
            .headers(OwnedHeaders::new().insert(header));
        send_blocking(&self.producer, record);
    }
}
