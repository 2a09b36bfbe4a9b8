//! Requests that pass through three services: an order, its payment and its shipment. In a saga, the shipment also closes
//! the order. The services are simulated, so every run has the same logs.

use keyway_causal::{CausalClock, Channel, HEADER, LINEAGE_HEADER, Lineage, Position};
use keyway_tests::benchmarks;
use keyway_tests::cluster::{Cluster, send_blocking};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;

use super::{PARTITIONS, create_empty, flush, value_of};

const CUSTOMERS: u64 = 1_000;

/// How many new requests arrive while a service handles one.
const REQUESTS_PER_STEP: usize = 2;

/// The last record of a request.
struct Written {
    channel: Channel,
    position: Position,
    headers: Vec<(&'static str, Vec<u8>)>,
    customer: u64,
}

/// Fills the three topics with requests of `steps` records each. Returns their names, separated by commas.
pub(super) fn fill(cluster: &Cluster, steps: usize, records: u64) -> String {
    let names = ["orders", "payments", "shipments"].map(|name| create_empty(cluster, name, &[]));
    let ids = names.each_ref().map(|name| cluster.topic_id(name));
    let producer = benchmarks::producer(cluster);
    let mut random = fastrand::Rng::with_seed(1);
    let mut ends = [[0; PARTITIONS as usize]; 3];
    let mut services: [CausalClock; 3] = Default::default();
    let mut requests: Vec<Written> = Vec::new();
    let count = records as usize / steps;
    let schedule = (0..count + steps * REQUESTS_PER_STEP).flat_map(|now| {
        (0..steps).filter_map(move |step| Some((now.checked_sub(step * REQUESTS_PER_STEP)?, step)))
    });
    for (number, (request, step)) in (0..).zip(schedule.filter(|(request, _)| *request < count)) {
        let topic = step % names.len();
        let (headers, customer) = match requests.get(request) {
            Some(input) => (
                output_headers(&mut services[step - 1], input),
                input.customer,
            ),
            None => (Vec::new(), random.u64(..CUSTOMERS)),
        };
        // Orders are keyed by customer. Payments and shipments have keys of their own.
        let key = if topic == 0 { customer } else { request as u64 };
        let partition =
            fastrand::Rng::with_seed(key * 3 + topic as u64).usize(..PARTITIONS as usize);
        let add = |all: OwnedHeaders, (key, value): &(&str, Vec<u8>)| {
            all.insert(Header {
                key,
                value: Some(value),
            })
        };
        let (key, value) = (key.to_string(), value_of(number));
        let record = BaseRecord::to(&names[topic])
            .partition(partition as i32)
            .key(&key)
            .payload(&value);
        send_blocking(
            &producer,
            record.headers(headers.iter().fold(OwnedHeaders::new(), add)),
        );
        let written = Written {
            channel: Channel::new(ids[topic], partition as u32).expect("the partition is valid"),
            position: Position::new(ends[topic][partition]).expect("the offset is valid"),
            headers,
            customer,
        };
        ends[topic][partition] += 1;
        match requests.get_mut(request) {
            Some(last) => *last = written,
            None => requests.push(written),
        }
    }
    flush(&producer);
    names.join(",")
}

/// Returns the headers that the engine writes with `write_lineage`: a stamp of all that the service has read, and the
/// lineage of this input.
fn output_headers(service: &mut CausalClock, input: &Written) -> Vec<(&'static str, Vec<u8>)> {
    let headers = Vec::from_iter(
        input
            .headers
            .iter()
            .map(|(name, value)| (*name, Some(&value[..]))),
    );
    let mut lineage = Lineage::default();
    lineage
        .add_input(input.channel, input.position, &headers)
        .expect("the stamp is valid");
    service
        .observe(input.channel, input.position, headers)
        .expect("the stamp is valid");
    let stamp = service.stamp();
    let lineage = lineage.encode(&stamp).expect("few ancestors");
    vec![(HEADER, stamp), (LINEAGE_HEADER, lineage)]
}
