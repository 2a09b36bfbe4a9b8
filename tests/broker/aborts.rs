//! Transactions that are not completed: another producer takes over their id, their timeout expires, the broker refuses
//! their content, or their member has to give back partitions.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::Duration;

use keyway::{CommitMode, Output, Record};
use keyway_tests::checker::outputs::{Moment, judge};
use keyway_tests::cluster::Cluster;
use keyway_tests::member_process::MemberProcess;
use keyway_tests::wait;
use tokio::sync::watch;

use crate::transactions::{Pipeline, assert_each_once, end, start};
use crate::{SOON, coin};

/// Tries to find a transaction while it is open.
const TRIES: usize = 20;

impl Pipeline<'_> {
    /// Waits a short time for an open transaction. If there is none, the next records start another one.
    fn is_met_open(&self) -> bool {
        let is_open = || self.cluster.is_in_a_transaction(&self.out).then_some(());
        wait::try_until(Duration::from_secs(1), is_open).is_some()
    }

    /// Returns the number of aborted outputs, which only a reader of uncommitted data sees.
    fn aborted(&self) -> usize {
        let committed = self.settled_outputs().len();
        self.cluster.read_uncommitted(&self.out).len() - committed
    }
}

/// Known pain 31. Times out if `revoke_wait` is a minute: the second member gets its partitions too late.
#[test]
fn who_joins_gets_its_share_while_handlers_hold_records_and_transactions_go_on() {
    let pipeline = Pipeline::on(Cluster::start(), 4);
    pipeline.add(40, 0..400);
    let held = Arc::new(RwLock::new(()));
    let hold = held.write().expect("nobody has it");
    let (to, gate) = (pipeline.out.clone(), Arc::clone(&held));
    let first = pipeline
        .builder()
        .concurrency(8)
        .revoke_wait(Duration::from_secs(1))
        .handler(move |record: &Record| {
            // One key of each partition.
            if matches!(
                record.key(),
                Some(b"key-0" | b"key-1" | b"key-2" | b"key-3")
            ) {
                drop(gate.read());
            }
            Output::copy_of(record, to.as_str())
        });
    let first = start(first);
    wait::until("all but what is held", SOON, || {
        (first.status().completed == 360).then_some(())
    });
    assert_each_once(&pipeline.settled_outputs(), 360);

    let second = start(pipeline.copying());
    wait::until("what was held of its partitions", SOON, || {
        (second.status().completed == 20).then_some(())
    });
    assert_eq!(first.status().running, 4, "its handlers still hold records");
    assert_each_once(&pipeline.settled_outputs(), 380);
    pipeline.add(40, 400..800);
    wait::until("what came meanwhile", SOON, || {
        (pipeline.outputs().len() >= 380 + 380).then_some(())
    });

    drop(hold);
    wait::until("all of it", SOON, || {
        (pipeline.committed() == 800).then_some(())
    });
    end(&second);
    end(&first);
    assert_each_once(&pipeline.settled_outputs(), 800);
}

/// Known pain 30. Fails with 500 records that are neither committed nor written if a transaction without a definite
/// answer counts as committed.
#[test]
fn a_member_whose_id_is_taken_over_goes_on_and_writes_each_output_once() {
    let pipeline = Pipeline::on(Cluster::start(), 2);
    let id = pipeline.cluster.unique("id");
    let to = pipeline.out.clone();
    let engine = pipeline
        .builder()
        .property("transactional.id", &id)
        // One transaction after the other for as long as there are records, so that one is open whenever it is fenced.
        .commit_mode(CommitMode::Transactional(Duration::from_millis(1)))
        .concurrency(1)
        .handler(move |record: &Record| {
            thread::sleep(Duration::from_millis(1));
            Output::copy_of(record, to.as_str())
        });
    let engine = start(engine);
    let mut records = 0;
    for _ in 0..TRIES {
        pipeline.add(50, records..records + 1_000);
        records += 1_000;
        pipeline.cluster.take_over(&id);
        wait::until("all complete", SOON, || {
            (engine.status().completed == records as u64).then_some(())
        });
        if pipeline.aborted() > 0 {
            break;
        }
    }
    assert!(pipeline.aborted() > 0, "no transaction was met open");
    assert_eq!(pipeline.committed(), records as i64);
    assert_each_once(&pipeline.settled_outputs(), records);
    end(&engine);
}

/// Known pain 30. Fails with 468 committed records without outputs if an aborted transaction counts as committed
/// (mutant `AbortIsStored`).
#[test]
fn what_was_in_a_transaction_that_has_expired_is_written_once_by_the_next() {
    let cluster = Cluster::strict();
    let pipeline = Pipeline::on(cluster, 2);
    let mut member = MemberProcess::start(&[
        format!("brokers={}", cluster.bootstrap()),
        format!("group={}", pipeline.group),
        format!("topic={}", pipeline.topic),
        format!("output={}", pipeline.out),
        "transactional=true".to_owned(),
        "interval=1".to_owned(),
        "work=1000".to_owned(),
        "concurrency=2".to_owned(),
        "property.transaction.timeout.ms=1000".to_owned(),
        // It stays a member all the time.
        "property.session.timeout.ms=60000".to_owned(),
    ]);
    let completed = |member: &mut MemberProcess, records: usize| {
        member.until("all complete", SOON, |status| {
            status["completed"] == records && status["uncommitted"] == 0
        });
    };
    let (mut records, mut has_expired) = (0, false);
    for _ in 0..TRIES {
        pipeline.add(50, records..records + 1_000);
        records += 1_000;
        if pipeline.is_met_open() {
            member.pause();
            // Whether it still was open when its member stood still.
            has_expired = cluster.is_in_a_transaction(&pipeline.out);
            wait::until("the end of its time", SOON, || {
                (!cluster.is_in_a_transaction(&pipeline.out)).then_some(())
            });
            member.resume();
        }
        completed(&mut member, records);
        // A transaction that was committed just before the pause looks open, too, until its markers are written.
        has_expired = has_expired && pipeline.aborted() > 0;
        if has_expired {
            break;
        }
    }
    assert!(has_expired, "no transaction was met open");
    member.stop();
    assert!(
        pipeline.aborted() > 0,
        "what expired is there, for who looks"
    );
    judged(&pipeline, records);
}

/// Asserts that each output is there once, in the order of its key, and covered by a commit. The members write the name
/// of the record into each output.
fn judged(pipeline: &Pipeline<'_>, records: usize) {
    let (cluster, topic) = (pipeline.cluster, &pipeline.topic);
    let inputs: BTreeMap<_, _> = cluster
        .read(topic)
        .into_iter()
        .map(|input| {
            (
                (input.partition, input.offset),
                input.key.unwrap_or_default(),
            )
        })
        .collect();
    assert_eq!(inputs.len(), records);
    let committed = cluster.committed(&pipeline.group, topic);
    judge(
        &inputs,
        &pipeline.settled_outputs(),
        &committed,
        Moment::End,
    )
    .unwrap_or_else(|verdict| panic!("{verdict}"));
}

/// Known pain 34. Fails with outputs that were written eleven times if the engine does not find the limit with empty
/// transactions.
#[test]
fn a_map_too_long_for_the_broker_is_met_once_and_no_output_is_written_without_its_map() {
    const RECORDS: usize = 12_000;
    let cluster = Cluster::strict();
    let pipeline = Pipeline::on(cluster, 1);
    pipeline.add(RECORDS, 0..RECORDS);
    let (below, open) = watch::channel(0);
    let to = pipeline.out.clone();
    let engine = start(pipeline.builder().concurrency(8_000).async_handler(
        move |record: Record| {
            let (mut open, to) = (open.clone(), to.clone());
            async move {
                let offset = record.offset();
                if coin(offset) {
                    let is_open = |below: &i64| offset < *below;
                    open.wait_for(is_open).await.expect("the test goes on");
                }
                Output::copy_of(&record, to)
            }
        },
    ));
    wait::until("a lower limit", SOON, || {
        let limit = engine.status().metadata_limit;
        (1..4_096).contains(&limit).then_some(())
    });
    for next in [3_000, 6_000, 9_000, RECORDS as i64] {
        below.send_replace(next);
        wait::until("the lowest records", SOON, || {
            (pipeline.committed() >= next).then_some(())
        });
        let committed = cluster.committed(&pipeline.group, &pipeline.topic);
        let chars = committed[0].metadata.len();
        assert!(chars <= 512, "{chars} characters");
    }
    end(&engine);
    assert_each_once(&pipeline.settled_outputs(), RECORDS);
    // What a refused transaction had written is there a second time, aborted.
    let mut written = BTreeMap::<_, usize>::new();
    for output in cluster.read_uncommitted(&pipeline.out) {
        *written.entry(output.value).or_default() += 1;
    }
    let most = written.values().max();
    assert_eq!(most, Some(&2), "one transaction was refused, and no other");
}
