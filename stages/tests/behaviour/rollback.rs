//! Rollback: a record that runs again sees the state from before it, and a commit includes only the records that it
//! completes.

use crate::model::assert_is_fold_of_complete_records;
use crate::words::*;

#[test]
fn rejected_output_is_counted_once() {
    let mut test = application_of(joining_stage()).test();
    test.reject_outputs_to("texts")
        .send_words("a", "w X y keep Z")
        .send_words("b", "v")
        .advance(SECOND * 3);
    assert_eq!([test.state_of("a"), test.state_of("b")], ["w", "v"]);
    test.reject_outputs_to("nothing").advance(SECOND * 60);
    assert_eq!(test.emitted_texts(), ["wX", "wXyZ"]);
    assert_eq!(test.state_of("a"), "wXyZ");
}

#[test]
fn dead_lettered_record_leaves_no_state() {
    let mut test = application_of(joining_stage().configure(dead_letter_after(1))).test();
    test.reject_outputs_to("texts")
        .send_words("a", "w X y")
        .advance(SECOND * 3);
    assert_eq!(test.state_of("a"), "wy");
}

#[test]
fn dependent_error_is_rolled_back() {
    let mut test = application_of(joining_stage().configure(dead_letter_after(1))).test();
    test.reject_outputs_to("texts")
        .send_words("a", "X first")
        .advance(SECOND * 3);
    assert_eq!(test.state_of("a"), "first");
    assert_eq!(test.engine(STAGE).dead_letters().len(), 1);
}

#[test]
fn rejected_state_fails_its_record() {
    let mut test = application_of(joining_stage().configure(dead_letter_after(1))).test();
    test.engine(STAGE).refuse_outputs_where(|output| {
        output.topic == STATE.name() && output.value.as_ref().is_some_and(|value| value.len() > 15)
    });
    test.send_words("a", "X LARGE keep")
        .advance(SECOND * 3)
        .send_words("a", "Y")
        .advance(SECOND * 3);
    assert_eq!(test.emitted_texts(), ["X", "XY"]);
    assert_eq!(test.engine(STAGE).dead_letters().len(), 1);
}

#[test]
fn aborted_state_commits_with_next_transaction() {
    let mut test = application_of(joining_stage()).test();
    test.run().engine(STAGE).abort_transactions(2);
    test.send_words("a", "X y")
        .advance(SECOND * 10)
        .crash(STAGE);
    assert_eq!(
        test.send_words("a", "Z").run().emitted_texts(),
        ["X", "XyZ"]
    );
}

/// Rejections create more holes than fit into the map, so some finished records stay out of the transaction.
#[test]
fn partial_transaction_has_matching_state() {
    let mut test =
        application_of(joining_stage().configure(|engine| engine.metadata_limit(64))).test();
    let mut random = fastrand::Rng::with_seed(1);
    let mut sent = 0;
    for _ in 0..1_000 {
        if random.bool() {
            test.send_words("refused", "X");
        } else {
            test.send_words("a", "y");
            sent += 1;
        }
    }
    test.reject_outputs_to("texts")
        .run_uncommitted()
        .advance(SECOND / 2);
    let (done, committed) = (
        test.engine(STAGE).order_of("a").len(),
        test.state_of("a").len(),
    );
    assert!(
        0 < committed && committed < done,
        "only part of the finished records must be committed, but {committed} of {done} are"
    );
    assert_is_fold_of_complete_records(&mut test);
    test.reject_outputs_to("nothing").advance(SECOND * 10);
    assert_eq!(test.state_of("a").len(), sent);
    assert_is_fold_of_complete_records(&mut test);
}

/// Without a backoff between the revoke's empty transactions, the test clock would never reach its timeout.
#[test]
fn causal_revoke_ends_despite_rejection() {
    let mut test = application_of(joining_stage())
        .causal(Default::default())
        .test();
    test.run()
        .reject_outputs_to("texts")
        .send_words("a", "X")
        .send_words("b", "y")
        .run();
    test.engine(STAGE).revoke("words", 0).assign("words", 0);
    assert_eq!([test.state_of("a"), test.state_of("b")], ["", "y"]);
    test.reject_outputs_to("nothing").advance(SECOND * 5);
    assert_eq!([test.state_of("a"), test.state_of("b")], ["X", "y"]);
}
