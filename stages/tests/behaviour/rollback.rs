//! A record that runs again finds the state as it was before it, and a commit holds only the records that it completes.

use crate::model::assert_is_fold_of_complete_records;
use crate::words::*;

#[test]
fn a_record_with_a_refused_output_counts_once_and_so_do_those_behind_it() {
    let mut test = alone(joining()).test();
    test.refuse("texts")
        .say("a", "w X y keep Z")
        .say("b", "v")
        .advance(SECOND * 3);
    assert_eq!([test.text("a"), test.text("b")], ["w", "v"]);
    test.refuse("nothing").advance(SECOND * 60);
    assert_eq!(test.texts(), ["wX", "wXyZ"]);
    assert_eq!(test.text("a"), "wXyZ");
}

#[test]
fn a_refused_record_that_never_runs_again_leaves_the_state() {
    let mut test = alone(joining().configure(dead_after(1))).test();
    test.refuse("texts").say("a", "w X y").advance(SECOND * 3);
    assert_eq!(test.text("a"), "wy");
}

#[test]
fn an_error_that_came_of_a_refused_record_is_taken_back() {
    let mut test = alone(joining().configure(dead_after(1))).test();
    test.refuse("texts").say("a", "X first").advance(SECOND * 3);
    assert_eq!(test.text("a"), "first");
    assert_eq!(test.engine(STAGE).dead_letters().len(), 1);
}

#[test]
fn a_state_that_the_broker_refuses_fails_the_record_that_made_it() {
    let mut test = alone(joining().configure(dead_after(1))).test();
    test.engine(STAGE).refuse_outputs_where(|output| {
        output.topic == STATE.name() && output.value.as_ref().is_some_and(|value| value.len() > 15)
    });
    test.say("a", "X LARGE keep")
        .advance(SECOND * 3)
        .say("a", "Y")
        .advance(SECOND * 3);
    assert_eq!(test.texts(), ["X", "XY"]);
    assert_eq!(test.engine(STAGE).dead_letters().len(), 1);
}

#[test]
fn the_state_of_an_aborted_transaction_goes_with_the_next() {
    let mut test = alone(joining()).test();
    test.run().engine(STAGE).abort_transactions(2);
    test.say("a", "X y").advance(SECOND * 10).crash(STAGE);
    assert_eq!(test.say("a", "Z").run().texts(), ["X", "XyZ"]);
}

/// Refusals make more holes than the map has room for, so records that are done stay out of the transaction.
#[test]
fn a_partial_transaction_has_the_state_of_the_records_that_it_covers() {
    let mut test = alone(joining().configure(|engine| engine.metadata_limit(64))).test();
    let mut random = fastrand::Rng::with_seed(1);
    let mut sent = 0;
    for _ in 0..1_000 {
        if random.bool() {
            test.say("refused", "X");
        } else {
            test.say("a", "y");
            sent += 1;
        }
    }
    test.refuse("texts").run_uncommitted().advance(SECOND / 2);
    let (done, committed) = (test.engine(STAGE).order_of("a").len(), test.text("a").len());
    assert!(0 < committed && committed < done, "{committed} of {done}");
    assert_is_fold_of_complete_records(&mut test);
    test.refuse("nothing").advance(SECOND * 10);
    assert_eq!(test.text("a").len(), sent);
    assert_is_fold_of_complete_records(&mut test);
}

/// Without a pause between the empty transactions of the revoke, the test's clock would never reach its end.
#[test]
fn in_causal_mode_a_revoke_ends_while_state_waits_behind_a_refused_output() {
    let mut test = alone(joining()).causal(Default::default()).test();
    test.run().refuse("texts").say("a", "X").say("b", "y").run();
    test.engine(STAGE).revoke("words", 0).assign("words", 0);
    assert_eq!(test.text("b"), "");
    test.refuse("nothing").advance(SECOND * 5);
    assert_eq!([test.text("a"), test.text("b")], ["X", "y"]);
}
