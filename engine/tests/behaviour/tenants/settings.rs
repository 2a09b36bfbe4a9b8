//! The lanes of records, changes of the settings, and the combinations that `build` rejects.

use std::sync::{Arc, Mutex};

use keyway::hooks::Stored;
use keyway::testing::TestRecord;
use keyway::{
    Builder, Causal, CommitMode, KeySelector, MapFormat, Observer, Ordering, Rate, Record, Route,
    StopReason, Tenants,
};

use super::service::{Fault, Service, by_prefix};
use crate::status_helpers::problem_kinds;
use crate::world::{Gate, SECOND, base_builder, engine};

fn by_header() -> Tenants {
    Tenants::by(KeySelector::Header("tenant".into()))
}

#[test]
fn tenant_has_at_most_its_lanes_in_flight() {
    for (has_key, has_tenant, running) in [
        (true, true, 4),
        (false, true, 4),
        (true, false, 50),
        (false, false, 100),
    ] {
        let builder = Gate::default().builder().concurrency(200);
        let mut engine = engine(builder.tenants(by_header().lanes(4)));
        for number in 0..100 {
            let mut record = TestRecord::new("t", 0);
            if has_key {
                record = record.key((number % 50).to_string());
            }
            if has_tenant {
                record = record.header("tenant", "acme");
            }
            engine.feed_record(record);
        }
        assert_eq!(engine.run().running(), running);
    }
}

#[test]
fn key_that_changes_its_tenant_is_reported() {
    let mut engine = engine(base_builder().handler(|_: &Record| ()).tenants(by_header()));
    for tenant in ["one", "other"] {
        engine.feed_record(TestRecord::new("t", 0).key("k").header("tenant", tenant));
    }
    assert_eq!(
        problem_kinds(engine.advance(2 * SECOND)),
        ["order_conflict"]
    );
}

#[test]
fn other_lanes_cant_resume_a_deferred_tenant() {
    let service = Service::default();
    let mut engine = engine(service.builder(None));
    service.break_keys("big", Fault::Fails);
    service.feed(&mut engine, "big", 10_000, 5_000);
    service.feed(&mut engine, "quiet", 10, 10);
    engine.advance(10 * SECOND);
    let changed = service.builder(None).tenants(by_prefix().lanes(8));
    engine.restart_as(changed).expect("valid").run();
    let Some(Err(reason @ StopReason::DeferredKeys { .. })) = engine.ended() else {
        panic!("{:?}", engine.ended());
    };
    assert!(
        reason.to_string().contains("16 lanes per tenant"),
        "{reason}"
    );

    service.heal();
    engine.restart_as(service.builder(None)).expect("valid");
    service.assert_all_done(&mut engine);
}

#[test]
fn commit_completes_nothing_above_a_deferred_lane() {
    /// Whether the last commit completes offset 1,000, for a key of each tenant.
    #[derive(Clone, Default)]
    struct Answers(Arc<Mutex<[bool; 2]>>);
    impl Observer for Answers {
        fn stored(&self, commit: &Stored<'_>) {
            let answers = [
                commit.is_complete_for(1_000, Some(b"big/0")),
                commit.is_complete_for(1_000, Some(b"quiet/0")),
            ];
            *self.0.lock().expect("not poisoned") = answers;
        }
    }
    let (service, answers) = (Service::default(), Answers::default());
    let mut engine = engine(service.builder(None).observer(answers.clone()));
    service.break_keys("big", Fault::Fails);
    service.feed(&mut engine, "big", 10_000, 1);
    service.feed(&mut engine, "quiet", 1, 1);
    assert!(engine.advance(20 * SECOND).ended().is_none());
    assert_eq!(service.remaining("quiet"), 0);
    assert_eq!(*answers.0.lock().expect("not poisoned"), [false; 2]);
}

#[test]
fn conflicts_are_rejected() {
    let builder = || base_builder().handler(|_: &Record| ()).tenants(by_header());
    let transactional = || builder().commit_mode(CommitMode::Transactional(SECOND));
    let keyed = Route::keyed(|_| Ok(0), |_: &mut i32, _| ());
    let cases: [(Builder, &str); 15] = [
        (
            builder().order_by(KeySelector::KeyPrefix("/".into())),
            "order_by",
        ),
        (builder().lane_by(Record::offset), "lane_by"),
        (builder().ordering(Ordering::Unordered), "ordering"),
        (builder().prepare(|_, _| ()), "prepare"),
        (transactional().commit_outputs(|_| Ok(())), "commit_outputs"),
        (builder().route(keyed), "keyed"),
        (builder().latest_wins(), "latest_wins"),
        (builder().causal(Causal::default()), "causal"),
        (
            builder()
                .batch_handler(|_: Vec<Record>| ())
                .batch_same_lane(true),
            "batch_same_lane",
        ),
        (builder().map_format(MapFormat::Java), "Java"),
        (builder().defer_keys(false), "defer_keys"),
        (builder().tenants(by_header().lanes(0)), "lanes"),
        (builder().tenants(by_header().lanes(65_536)), "lanes"),
        (
            builder().tenants(by_header().rate(Rate::per_second(0))),
            "a minute",
        ),
        (
            builder().tenants(Tenants::by(KeySelector::Header("".into()))),
            "header name",
        ),
    ];
    for (builder, hint) in cases {
        let error = builder.build().expect_err(hint).to_string();
        assert!(error.contains("tenants") && error.contains(hint), "{error}");
    }
}
