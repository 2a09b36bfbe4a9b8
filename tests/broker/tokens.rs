//! A cluster that requires tokens (OAUTHBEARER). Each client of the engine has one as soon as it needs it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use keyway::group::{Group, OpenTransactions};
use keyway::{Builder, CommitMode, OauthToken};
use keyway_tests::cluster::{ADMIN, Cluster, Config};
use keyway_tests::wait;

use crate::SOON;
use crate::transactions::{Pipeline, assert_each_once, end, start};

/// An unsigned token for `{"sub":"reader","iat":1,"exp":4102444800}`, which Kafka accepts for trying tokens out.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJyZWFkZXIiLCJpYXQiOjEsImV4cCI6NDEwMjQ0NDgwMH0.";

/// A cluster that accepts tokens and passwords. Only the test's own client uses a password.
const WITH_TOKENS: Config<'static> = Config {
    nodes: 1,
    properties: &[
        (
            "listener.security.protocol.map",
            "PLAINTEXT:SASL_PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "OAUTHBEARER,PLAIN"),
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

/// Fails if the producer gets its token only after the step that needs it: nothing is committed. Here that step would
/// last an hour. By default it costs 10 s for each new producer.
#[test]
fn outputs_are_written_without_a_wait_for_the_producers_token() {
    let cluster = Cluster::with(WITH_TOKENS);
    let modes = [
        CommitMode::Transactional(Duration::from_millis(100)),
        CommitMode::Periodic(Duration::from_millis(100)),
    ];
    for mode in modes {
        let pipeline = Pipeline::on(&cluster, 2);
        pipeline.add(10, 0..100);
        let asked = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&asked);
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
        let engine = start(with_tokens(pipeline.copying()));
        wait::until("all committed", SOON, || {
            (pipeline.committed() == 100).then_some(())
        });
        assert_each_once(&pipeline.settled_outputs(), 100);
        assert!(asked.load(Ordering::Relaxed) >= 2, "consumer and producer");
        end(&engine);

        // Somebody beside the group needs one, too.
        let mut client = cluster.client();
        client.set("group.id", &pipeline.group);
        client.set("sasl.mechanism", "OAUTHBEARER");
        let provider = || async { Ok::<_, String>(token()) };
        let transactions = OpenTransactions::WaitFor;
        let group = Group::open_with_tokens(&client, SOON, transactions, provider);
        let commits = group.and_then(|group| group.commits()).expect("commits");
        assert_eq!(commits.len(), 2);
    }
}
