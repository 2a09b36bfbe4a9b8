//! Commits: each partition has its own result, and a commit without a response is in doubt.

use super::*;
use crate::kafka::native::PartitionList;
use crate::kafka::{ClientError, CommitCode, CommitOffset, CommitResponse, DeniedWhat, NotSent};
use crate::testing::mock::{MockFault, MockRequest};

/// An injected broker fault, and the expected result.
type FaultCase = (MockFault, fn(&CommitCode) -> bool);

fn offset(partition: i32, offset: i64, metadata: &str) -> CommitOffset<'_> {
    CommitOffset {
        tp: tp(partition),
        offset,
        leader_epoch: None,
        metadata,
    }
}

fn commit(member: &Consumer, offsets: &[CommitOffset<'_>]) -> CommitResponse {
    member.group.commit(offsets, WAIT_TIMEOUT, || true)
}

fn codes(response: CommitResponse) -> Vec<CommitCode> {
    match response {
        CommitResponse::Responded(results) => {
            results.into_iter().map(|result| result.code).collect()
        }
        other => panic!("no response: {other:?}"),
    }
}

#[test]
fn commit_round_trips_with_metadata() {
    let broker = broker(3);
    broker.produce_numbered(TOPIC, 1, 0, 1).expect("produced");
    let mut member = Consumer::reading(&broker);
    member.until_records(1);
    let epoch = member.records[0].leader_epoch();
    assert!(epoch.is_some());
    let offsets = [
        CommitOffset {
            leader_epoch: epoch,
            ..offset(1, 101, "bAAK5gMA")
        },
        offset(0, 7, ""),
    ];
    assert_eq!(
        codes(commit(&member, &offsets)),
        [CommitCode::Success, CommitCode::Success]
    );

    let partitions = [tp(0), tp(1), tp(2)];
    let committed = member
        .group
        .committed(&partitions, WAIT_TIMEOUT)
        .expect("a response");
    assert_eq!(
        committed
            .iter()
            .map(|(tp, _)| tp.clone())
            .collect::<Vec<_>>(),
        partitions
    );
    assert_eq!(
        committed[1].1.as_ref().expect("no error").leader_epoch,
        epoch
    );
    let of = |partition: usize| {
        committed[partition]
            .1
            .as_ref()
            .expect("no error of the partition")
    };
    assert_eq!(
        (of(0).offset, of(0).metadata.as_slice()),
        (Some(7), &b""[..])
    );
    assert_eq!(
        (of(1).offset, of(1).metadata.as_slice()),
        (Some(101), &b"bAAK5gMA"[..])
    );
    assert_eq!(of(2).offset, None);
}

#[test]
fn non_utf8_metadata_round_trips() {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    let foreign = b"\xff\x00\xfe\x80";
    let mut list = PartitionList::with_capacity(1);
    list.push(TOPIC, 0, 5, None, foreign).expect("pushed");
    let response = member
        .group
        .commit_list(&list, [tp(0)].iter(), WAIT_TIMEOUT, || true);
    assert_eq!(codes(response), [CommitCode::Success]);

    let committed = member
        .group
        .committed(&[tp(0)], WAIT_TIMEOUT)
        .expect("a response");
    assert_eq!(committed[0].1.as_ref().expect("no error").metadata, foreign);
}

#[test]
fn partitions_fail_independently() {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    // The mock broker gives an error to every partition after the first that has one.
    let missing = TopicPartition::new("zzz", 4);
    let offsets = [
        CommitOffset {
            tp: missing,
            ..offset(0, 1, "")
        },
        offset(0, 9, "x"),
    ];
    let codes = codes(commit(&member, &offsets));
    assert!(
        matches!(&codes[0], CommitCode::Denied(DeniedWhat::MissingTopic(topic), _) if topic == "zzz"),
        "{codes:?}"
    );
    assert_eq!(codes[1], CommitCode::Success);
}

#[test]
fn error_codes_are_classified() {
    let broker = broker(1);
    let cases: [FaultCase; 7] = [
        (MockFault::RebalanceInProgress, |code| {
            matches!(code, CommitCode::Retry(_))
        }),
        (MockFault::StaleMember, |code| {
            matches!(code, CommitCode::Retry(_))
        }),
        // librdkafka declares the assignment lost after a heartbeat, not after a commit.
        (MockFault::FencedMember, |code| {
            matches!(code, CommitCode::Lost(_))
        }),
        (MockFault::MetadataTooLarge, |code| {
            matches!(code, CommitCode::TooLarge(_))
        }),
        (MockFault::GroupDenied, |code| {
            matches!(code, CommitCode::Denied(..))
        }),
        (MockFault::TopicDenied, |code| {
            matches!(code, CommitCode::Denied(..))
        }),
        (MockFault::Unknown, |code| {
            matches!(code, CommitCode::Other(_))
        }),
    ];
    let member = Consumer::reading(&broker);
    for (fault, expected) in cases {
        broker.fail_requests(MockRequest::OffsetCommit, &[fault]);
        let codes = codes(commit(&member, &[offset(0, 1, "")]));
        assert!(expected(&codes[0]), "{fault:?}: {codes:?}");
    }
    assert_eq!(
        codes(commit(&member, &[offset(0, 2, "")])),
        [CommitCode::Success]
    );
}

#[test]
fn membership_errors_lose_the_assignment() {
    let cases: [FaultCase; 2] = [
        (MockFault::IllegalGeneration, |code| {
            matches!(code, CommitCode::Drop(_))
        }),
        (MockFault::UnknownMember, |code| {
            matches!(code, CommitCode::Lost(_))
        }),
    ];
    for (fault, expected) in cases {
        let broker = broker(1);
        let mut member = Consumer::reading(&broker);
        broker.fail_requests(MockRequest::OffsetCommit, &[fault]);
        let codes = codes(commit(&member, &[offset(0, 1, "")]));
        assert!(expected(&codes[0]), "{fault:?}: {codes:?}");

        member.until("the lost assignment", |member| {
            member.events.contains(&SourceEvent::Lost(vec![tp(0)]))
        });
        // No commit is possible until the lost partitions are unassigned.
        let response = commit(&member, &[offset(0, 2, "")]);
        assert!(
            matches!(
                response,
                CommitResponse::NotSent(NotSent::AssignmentLost | NotSent::NotAMember)
            ),
            "{response:?}"
        );
    }
}

#[test]
fn fenced_static_member_is_fatal() {
    let broker = broker(1);
    let mut config = properties(&broker);
    config.set("group.instance.id", "i");
    let mut member = Consumer::open(&config);
    member.take_assignment(|_| 0);
    broker.fail_requests(MockRequest::OffsetCommit, &[MockFault::FencedInstance]);
    let codes = codes(commit(&member, &[offset(0, 1, "")]));
    assert!(matches!(codes[0], CommitCode::Lost(_)), "{codes:?}");
    member.until("the fatal error", |member| {
        let fatal =
            |event: &SourceEvent| matches!(event, SourceEvent::Error(ClientError::Fatal { .. }));
        member.events.iter().any(fatal)
    });
}

#[test]
fn commit_reports_older_one_in_flight() {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    broker
        .set_round_trip(1, Duration::from_secs(1))
        .expect("a broker");
    let older = member
        .group
        .commit(&[offset(0, 1, "")], Duration::from_millis(50), || true);
    assert_eq!(older, CommitResponse::TimedOut(None));
    let later = commit(&member, &[offset(0, 2, "")]);
    assert_eq!(later, CommitResponse::OlderInDoubt);
    broker.set_round_trip(1, Duration::ZERO).expect("a broker");
    // The older request completed first, on the same connection.
    assert_eq!(
        codes(commit(&member, &[offset(0, 3, "")])),
        [CommitCode::Success]
    );
}

#[test]
fn commit_times_out_without_broker() {
    let broker = broker(1);
    let mut config = properties(&broker);
    // A request lost with the connection stays in doubt, as do later ones, until librdkafka gives up on it. That takes
    // less time than this test waits.
    config.set("socket.timeout.ms", "5000");
    let mut member = Consumer::open(&config);
    member.take_assignment(|_| 0);
    broker.broker_down(1).expect("down");
    let response = member
        .group
        .commit(&[offset(0, 1, "")], Duration::from_millis(300), || true);
    assert!(
        matches!(response, CommitResponse::TimedOut(_)),
        "{response:?}"
    );
    let result = member.group.committed(&[tp(0)], Duration::from_millis(300));
    assert!(
        result.as_ref().is_err_and(ClientError::is_transient),
        "{result:?}"
    );

    broker.broker_up(1).expect("up");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let response = commit(&member, &[offset(0, 2, "")]);
        if codes_or_none(&response) == Some(vec![CommitCode::Success]) {
            break;
        }
        assert!(Instant::now() < deadline, "never stored: {response:?}");
    }
    // The first request may be stored late, so either offset may be there.
    let committed = member
        .group
        .committed(&[tp(0)], WAIT_TIMEOUT)
        .expect("a response");
    assert!(matches!(
        committed[0].1.as_ref().expect("no error").offset,
        Some(1 | 2)
    ));
}

fn codes_or_none(response: &CommitResponse) -> Option<Vec<CommitCode>> {
    match response {
        CommitResponse::Responded(results) => {
            Some(results.iter().map(|r| r.code.clone()).collect())
        }
        _ => None,
    }
}

/// Without the lock in [`Source::unassign`], the partition could be unassigned between the guard and the submission.
/// Then a member that no longer owns it would commit.
#[test]
fn unassign_waits_for_commit_submission() {
    /// Long enough for an unassign that takes no lock to complete: librdkafka's main thread responds in microseconds.
    const UNASSIGN_WAIT: Duration = Duration::from_millis(300);
    let broker = broker(1);
    let mut member = Consumer::reading(&broker);
    let group = member.group.clone();
    let (inside, is_inside) = crossbeam_channel::bounded(1);
    let (unassigned_tx, unassigned_rx) = crossbeam_channel::bounded(1);
    let committer = std::thread::spawn(move || {
        let mut changed = false;
        let response = group.commit(&[offset(0, 5, "")], WAIT_TIMEOUT, || {
            inside.send(()).expect("the test is waiting");
            changed = unassigned_rx.recv_timeout(UNASSIGN_WAIT).is_ok();
            true
        });
        (response, changed)
    });
    is_inside.recv().expect("the guard is called");
    member.source.unassign(&[tp(0)]).expect("unassigned");
    let _ = unassigned_tx.send(());
    let (response, changed) = committer.join().expect("no panic");
    assert!(!changed, "the assignment changed while the guard ran");
    assert_eq!(codes(response), [CommitCode::Success]);
}

#[test]
fn commit_requires_ownership() {
    let broker = broker(1);
    // Delay the broker's responses, so that the client can't join the group.
    broker.set_round_trip(1, WAIT_TIMEOUT).expect("a broker");
    let mut member = Consumer::open(&properties(&broker));
    // Not in the group yet. A commit would be a non-member's, and the coordinator would accept it.
    assert_eq!(
        commit(&member, &[offset(0, 1, "")]),
        CommitResponse::NotSent(NotSent::NotAMember)
    );
    broker.set_round_trip(1, Duration::ZERO).expect("a broker");
    member.take_assignment(|_| 0);
    let rejected = member
        .group
        .commit(&[offset(0, 1, "")], WAIT_TIMEOUT, || false);
    assert_eq!(rejected, CommitResponse::NotSent(NotSent::Guard));

    let group = member.group.clone();
    let committed = group.committed(&[tp(0)], WAIT_TIMEOUT).expect("a response");
    assert_eq!(committed[0].1.as_ref().expect("no error").offset, None);
    drop(member);
    let closed = group.commit(&[offset(0, 1, "")], WAIT_TIMEOUT, || true);
    assert_eq!(closed, CommitResponse::NotSent(NotSent::Closed));
}

#[test]
fn topic_with_nul_byte_is_rejected() {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    let offsets = [CommitOffset {
        tp: TopicPartition::new("a\0b", 0),
        ..offset(0, 1, "")
    }];
    assert!(matches!(
        commit(&member, &offsets),
        CommitResponse::NotSent(NotSent::Refused(_))
    ));
}

#[test]
fn fetch_error_is_not_empty_metadata() {
    let broker = broker(1);
    let member = Consumer::reading(&broker);
    assert_eq!(
        codes(commit(&member, &[offset(0, 1, "text")])),
        [CommitCode::Success]
    );
    broker.fail_requests(MockRequest::OffsetFetch, &[MockFault::GroupDenied]);
    let result = member.group.committed(&[tp(0)], WAIT_TIMEOUT);
    let denied = match result {
        Ok(committed) => matches!(&committed[0].1, Err(ClientError::Denied { .. })),
        Err(error) => matches!(error, ClientError::Denied { .. }),
    };
    assert!(denied, "the error is reported");
}

/// A client that is destroyed before then looks for no coordinator, and spins until the session timeout.
#[test]
fn close_waits_for_a_pending_commit() {
    use crate::kafka::close::{CloseState, UNSUBSCRIBE_TIMEOUT};
    use crate::kafka::{LeaveOutcome, StaticMember};

    let broker = broker(1);
    let mut member = Consumer::open(properties(&broker).set("session.timeout.ms", "300000"));
    member.take_assignment(|_| 0);
    broker.broker_down(1).expect("down");
    let response = member
        .group
        .commit(&[offset(0, 1, "")], Duration::from_millis(300), || true);
    assert!(
        matches!(response, CommitResponse::TimedOut(_)),
        "{response:?}"
    );
    let watch = member.source.close_watch();
    let outcome = member.source.leave(
        UNSUBSCRIBE_TIMEOUT + Duration::from_secs(1),
        StaticMember::Stays,
    );
    assert_eq!(outcome, LeaveOutcome::Unfinished);
    broker.broker_up(1).expect("up");
    assert_eq!(watch.wait(WAIT_TIMEOUT), CloseState::Closed);
}
