//! A real cluster that requires OAUTHBEARER tokens. Each of the engine's clients gets a token before it needs one.

mod command;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use keyway::group::{Group, OpenTransactions};
use keyway::{Builder, Causal, CommitMode, OauthToken};
use keyway_tests::cluster::{ADMIN, Cluster, Config};
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;
use crate::transactions::{Pipeline, assert_each_once, drain_and_wait, start};

/// An unsecured JWT for `{"sub":"reader","iat":1,"exp":4102444800}`, which Kafka accepts for testing.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJyZWFkZXIiLCJpYXQiOjEsImV4cCI6NDEwMjQ0NDgwMH0.";

/// A cluster that accepts tokens and passwords. Only the test's own client uses a password.
const OAUTH_CLUSTER_CONFIG: Config<'static> = Config {
    nodes: 1,
    properties: &[
        (
            "listener.security.protocol.map",
            "PLAINTEXT:SASL_PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "OAUTHBEARER,PLAIN"),
        // With this, a connection ends when its token expires, unless the client re-authenticates (KIP-368).
        (
            "listener.name.plaintext.oauthbearer.connections.max.reauth.ms",
            "3600000",
        ),
        (
            "listener.name.plaintext.oauthbearer.sasl.jaas.config",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
        ),
        (
            "listener.name.plaintext.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"secret\";",
        ),
    ],
    client: &ADMIN,
};

fn token() -> OauthToken {
    OauthToken {
        value: TOKEN.to_owned(),
        principal: "reader".to_owned(),
        lifetime_ms: 4_102_444_800_000,
        extensions: Vec::new(),
    }
}

/// If the producer got its token only after the blocking call that needs it, nothing would be committed. That call
/// would take an hour here, and by default 10 s for each new producer.
#[test]
fn producer_gets_its_token_without_delay() {
    let cluster = Cluster::with(OAUTH_CLUSTER_CONFIG);
    let modes = [
        CommitMode::Transactional(Duration::from_millis(100)),
        CommitMode::Periodic(Duration::from_millis(100)),
    ];
    for mode in modes {
        let pipeline = Pipeline::on(&cluster, 2);
        pipeline.produce_range(10, 0..100);
        let token_requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&token_requests);
        let with_tokens = |builder: Builder| {
            builder
                .property("sasl.mechanism", "OAUTHBEARER")
                .commit_mode(mode)
                .commit_timeout(Duration::from_secs(3_600))
                .oauth_token(move || {
                    count.fetch_add(1, Ordering::Relaxed);
                    async { Ok::<_, String>(token()) }
                })
        };
        let engine = start(with_tokens(pipeline.copying_builder()));
        wait::until("all records are committed", STEP_TIMEOUT, || {
            count::exactly(pipeline.committed(), 100).then_some(())
        });
        assert_each_once(&pipeline.outputs(), 100);
        assert!(
            token_requests.load(Ordering::Relaxed) >= 2,
            "both consumer and producer request a token"
        );
        drain_and_wait(&engine);

        // The admin client needs a token, too.
        let mut client = cluster.client();
        client.set("group.id", &pipeline.group);
        client.set("sasl.mechanism", "OAUTHBEARER");
        let provider = || async { Ok::<_, String>(token()) };
        let transactions = OpenTransactions::WaitFor;
        let group = Group::open_with_tokens(&client, STEP_TIMEOUT, transactions, provider);
        let commits = group.and_then(|group| group.commits()).expect("commits");
        assert_eq!(commits.len(), 2);
    }
}

/// The first member's commits have no shards, so the second can send only after it has reread the topic.
#[test]
fn frontier_rebuild_uses_the_token_provider() {
    let cluster = Cluster::with(OAUTH_CLUSTER_CONFIG);
    for (partitions, records) in [(1, 1), (3, 40)] {
        let pipeline = Pipeline::on(&cluster, partitions);
        let copy_until = |builder: Builder, total: usize| {
            let engine = start(builder);
            wait::until("all records are committed", STEP_TIMEOUT, || {
                count::exactly(pipeline.committed(), total).then_some(())
            });
            drain_and_wait(&engine);
        };
        let builder = || {
            pipeline
                .copying_builder()
                .commit_mode(CommitMode::Periodic(Duration::from_millis(100)))
                .property("sasl.mechanism", "OAUTHBEARER")
                .oauth_token(|| async { Ok::<_, String>(token()) })
        };
        pipeline.produce_range(10, 0..records);
        copy_until(builder(), records);

        pipeline.produce_range(10, records..2 * records);
        let rebuilding = Causal::default().rebuild_lost_frontier();
        copy_until(builder().causal(rebuilding), 2 * records);
        assert_each_once(&pipeline.outputs(), 2 * records);
    }
}
