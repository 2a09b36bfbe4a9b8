//! The customers, and the services that each turn one step of a request into the next.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use keyway::{Causal, Engine, Keyway, Output, Record};
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::{benchmarks, wait};
use rdkafka::producer::{BaseProducer, BaseRecord};

use super::{CONCURRENCY, Saga, Senders, Step, micros_since, start_pair, stop_all};
use crate::topics::{create_empty, flush};

const CUSTOMERS: u64 = 1_000;

pub(super) struct Services<'c> {
    pub(super) cluster: &'c Cluster,
    pub(super) saga: Saga,
    pub(super) topics: [String; 3],
    pub(super) started_at: Instant,
    engines: Vec<Engine>,
}

impl<'c> Services<'c> {
    pub(super) fn start(cluster: &'c Cluster, saga: Saga) -> Self {
        let topics = ["orders", "payments", "shipments"].map(|it| create_empty(cluster, it, &[]));
        let started_at = Instant::now();
        let service = |place: u64| {
            let to: Arc<str> = topics[(place as usize + 1) % 3].as_str().into();
            let builder = Keyway::builder(cluster.client())
                .group(cluster.unique("service"))
                .topics([&topics[place as usize]])
                .concurrency(CONCURRENCY)
                .async_handler(move |record: Record| {
                    let (input, to) = (Step::decode(record.value()), Arc::clone(&to));
                    async move {
                        tokio::time::sleep(saga.call_time(place, input.number)).await;
                        // The payment service also reads the closings.
                        (input.number % 4 == place).then(|| next_step(input, to, started_at))
                    }
                });
            let builder = match saga.senders {
                Senders::Plain => builder,
                Senders::StampOutputs => builder.stamp_outputs(),
                Senders::PerKey => builder.causal(Causal::default().per_key()),
                Senders::WholeStamps => builder.causal(Causal::default()),
            };
            start_pair(builder, 1)
        };
        let engines = (0..saga.steps() - 1).flat_map(service).collect();
        Self {
            cluster,
            saga,
            topics,
            started_at,
            engines,
        }
    }

    fn requests(&self) -> u64 {
        u64::from(self.saga.rate) * u64::from(self.saga.seconds) / self.saga.steps()
    }

    /// Sends the orders as a Poisson process. Returns the number of records that they lead to, themselves included.
    pub(super) fn send_requests(&self) -> u64 {
        let mut config = benchmarks::producer_config(self.cluster);
        config.set("linger.ms", "1");
        config.set("partitioner", "murmur2_random");
        let producer: BaseProducer = config.create().expect("a producer");
        let mean_gap = self.saga.steps() as f64 / f64::from(self.saga.rate);
        let (mut random, mut due) = (fastrand::Rng::with_seed(1), Instant::now());
        for request in 0..self.requests() {
            due += Duration::from_secs_f64(-mean_gap * (1.0 - random.f64()).ln());
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let order = Step {
                number: 4 * request,
                customer: random.u64(..CUSTOMERS),
                sent_at: micros_since(self.started_at),
            };
            let (key, value) = (order.customer.to_string(), order.encode());
            let record = BaseRecord::to(&self.topics[0]).key(&key).payload(&value);
            send_blocking(&producer, record);
            producer.poll(Duration::ZERO);
        }
        flush(&producer);
        self.requests() * self.saga.steps()
    }

    /// Stops the services once all requests are finished, or after this time. Returns the number of records in the topics.
    pub(super) fn stop(&self, within: Duration) -> u64 {
        let written = || {
            let ends = self
                .topics
                .iter()
                .flat_map(|it| self.cluster.end_offsets(it));
            ends.sum::<i64>() as u64
        };
        let all = self.requests() * self.saga.steps();
        let deadline = Instant::now() + within;
        wait::try_until(within, || {
            (written() >= all || Instant::now() >= deadline).then_some(())
        });
        stop_all(&self.engines);
        written()
    }
}

/// Orders and closings are keyed by their customer. Payments and shipments have keys of their own.
fn next_step(input: Step, to: Arc<str>, started_at: Instant) -> Output {
    let step = Step {
        number: input.number + 1,
        sent_at: micros_since(started_at),
        ..input
    };
    let key = match step.number % 4 {
        3 => step.customer,
        _ => step.number,
    };
    Output::to(to).key(key.to_string()).value(step.encode())
}
